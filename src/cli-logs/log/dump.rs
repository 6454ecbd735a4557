//! `log dump`: prints the contents of a segment or an index, as text or JSON.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use futures_lite::future::block_on;
use jiff::tz::TimeZone;
use serde::Serialize;

use crate::inspect::backlog::{BacklogView, SegmentView, markers};
use crate::inspect::cannot_read;
use ringmain_base::text::{counted, grouped};
use ringmain_base::{Offset, ShardId, TimestampMs};
use ringmain_client::record_json::PrintedRecord;
use ringmain_command::output::{Output, append_json, print_json, print_line, print_lines};
use ringmain_command::when::show_time;
use ringmain_command::{Column, Failure, Listing, print_notice};
use ringmain_engine::partition::producers::read_snapshot;
use ringmain_protocol::batch::{BatchHeader, Compression};
use ringmain_protocol::contents::{BatchContents, RecordContents};
use ringmain_storage::aborted::decode_aborted;
use ringmain_storage::backlog::BACKLOG_DIR;
use ringmain_storage::batch_view::BatchFault;
use ringmain_storage::checkpoint::core_dir;
use ringmain_storage::index::{OFFSET_ENTRY_BYTES, OffsetEntry, TIME_ENTRY_BYTES, TimeEntry};
use ringmain_storage::log::scan::Found;
use ringmain_storage::names::{FileKind, parse_file_name};
use ringmain_storage::salvage::ASIDE_PREFIX;

/// Print a segment (.log), index (.index, .timeindex), aborted transaction index (.txnindex) or
/// producer snapshot (.snapshot).
#[derive(Debug, Args)]
#[command(after_help = "\
Also reads Apache Kafka's files. An active segment may end in preallocated space. Records
that are in the backlog of the segment's data directory are read from there. In JSON, records of
transactions have `maybe_aborted`, and `ringmain produce` refuses them until that field is removed.

Examples:
  ringmain log dump orders-0/00000000000000000000.log
  ringmain log dump orders-0/00000000000000000000.log --batches     # without the records
  ringmain log dump orders-0/00000000000000000000.index
  ringmain log dump orders-0/*.log --json | jq -c .records[] | ringmain produce rescued --json")]
pub struct DumpArgs {
    /// Files in a partition directory, such as 00000000000000000000.log
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Print batch headers only
    #[arg(long)]
    batches: bool,
    /// Start at the batch containing this offset
    #[arg(long, value_name = "OFFSET")]
    from: Option<i64>,
    /// Print JSON: one object per batch, or a list of entries
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &DumpArgs) -> Result<(), Failure> {
    let (mut damaged, mut backlog) = (0, BacklogView::empty());
    for file in &args.files {
        let name = file.file_name().and_then(|name| name.to_str());
        let aside = name.and_then(|it| it.strip_prefix(ASIDE_PREFIX)?.split_once('.'));
        let name = aside.map(|it| it.1).or(name);
        let (base, kind) = name.and_then(parse_file_name).ok_or_else(|| {
            Failure::usage(format!(
                "{} is no file of a log; give one such as 00000000000000000000.log, .index, .timeindex, .txnindex or .snapshot",
                file.display()
            ))
        })?;
        let unreadable = |error: io::Error| cannot_read(file, error);
        if args.files.len() > 1 && !args.json {
            print_line(&format!("{}:", file.display()))?;
        }
        if kind == FileKind::Log {
            let segment = open_segment(file, &mut backlog).map_err(unreadable)?;
            damaged += dump_segment(args, file, &segment)?;
            continue;
        }
        let bytes = std::fs::read(file).map_err(unreadable)?;
        match kind {
            FileKind::Log => {}
            FileKind::OffsetIndex => dump_offsets(args, base, &bytes)?,
            FileKind::TimeIndex => dump_times(args, base, &bytes)?,
            FileKind::Snapshot => dump_snapshot(args, file, &bytes)?,
            FileKind::TransactionIndex => dump_aborted(args, file, &bytes)?,
        }
    }
    if damaged == 0 {
        return Ok(());
    }
    Err(Failure::run(format!(
        "{} left out; `ringmain log verify` tells whether that is damage",
        match damaged {
            1 => "one place was".to_owned(),
            _ => format!("{damaged} places were"),
        }
    )))
}

/// A batch in the JSON output. Its records have the format of `consume --json`.
#[derive(Debug, Serialize)]
struct PrintedBatch<'a> {
    position: u64,
    size_bytes: usize,
    first_offset: i64,
    last_offset: i64,
    record_count: i32,
    max_timestamp: i64,
    compression: &'static str,
    leader_epoch: i32,
    producer_id: i64,
    producer_epoch: i16,
    base_sequence: i32,
    is_transactional: bool,
    /// `commit` or `abort` for the marker that ends a transaction.
    marker: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    records: Option<Vec<PrintedRecord<'a>>>,
}

/// The state for printing one segment.
struct SegmentDump<'a> {
    args: &'a DumpArgs,
    /// From the folder's name, for JSON.
    topic: String,
    partition: i32,
    output: Output,
    zone: TimeZone,
}

/// `backlog` caches the backlog of the last segment that needed one.
fn open_segment(path: &Path, backlog: &mut BacklogView) -> io::Result<SegmentView> {
    let path = path.canonicalize()?;
    let folder = path.parent().unwrap_or(&path);
    let data_dir = folder.parent().unwrap_or(folder);
    if backlog.dir != data_dir.join(BACKLOG_DIR) && !markers(folder)?.is_empty() {
        let result;
        (*backlog, result) = BacklogView::read(data_dir);
        if let Err(error) = result {
            print_notice(&error.to_string());
        }
    }
    block_on(backlog.folder(folder)?.open(&path))
}

/// Returns the number of positions without a valid batch.
fn dump_segment(args: &DumpArgs, path: &Path, segment: &SegmentView) -> Result<u64, Failure> {
    let folder = path
        .canonicalize()
        .ok()
        .and_then(|path| Some(path.parent()?.file_name()?.to_str()?.to_owned()));
    let folder = folder.unwrap_or_default();
    let (topic, partition) = folder.rsplit_once('-').unwrap_or((&folder, ""));
    let mut dump = SegmentDump {
        args,
        topic: topic.to_owned(),
        partition: partition.parse().unwrap_or(0),
        output: Output::new(),
        zone: TimeZone::system(),
    };
    let end = block_on(dump.walk(path, segment));
    dump.output.flush()?;
    let Some(what) = segment.missing_backlog() else {
        return end;
    };
    print_notice(&format!("{}: {what}", path.display()));
    Ok(end?.max(1))
}

impl SegmentDump<'_> {
    async fn walk(&mut self, path: &Path, segment: &SegmentView) -> Result<u64, Failure> {
        let unreadable = |error: io::Error| cannot_read(path, error);
        let (size_bytes, mut scanner) = (segment.size_bytes, segment.walk());
        let (mut position, mut damaged) = (0, 0);
        loop {
            let found = scanner.batch_at(position, None).await.map_err(unreadable)?;
            let fault = match found {
                Found::End => return Ok(damaged),
                Found::Batch(batch) => {
                    let is_wanted = self
                        .args
                        .from
                        .is_none_or(|from| batch.last_offset().0 >= from);
                    if is_wanted {
                        self.print(position, Bytes::copy_from_slice(batch.bytes()))?;
                    }
                    position += batch.len() as u64;
                    continue;
                }
                Found::Bad(fault) => fault,
            };
            self.output.flush()?;
            let is_blank = scanner.is_blank_at(position).await.map_err(unreadable)?;
            if is_blank && !segment.may_have_hole_at(position) {
                let rest = grouped(size_bytes - position);
                if !self.args.json {
                    print_line(&format!(
                        "at byte {position}: {rest} bytes of reserved space, not written yet"
                    ))?;
                }
                let data_dir = path.parent().and_then(Path::parent);
                if data_dir.is_some_and(|dir| core_dir(dir, ShardId(0)).is_dir()) {
                    print_notice(
                        "newer records may be in the broker's commit log only, until it is stopped or started again",
                    );
                }
                return Ok(damaged);
            }
            damaged += 1;
            // If only a batch's contents are corrupt, its length still leads to the next batch.
            let header = scanner.header_at(position).await.map_err(unreadable)?;
            let len = match (&fault, header) {
                (BatchFault::Checksum { .. }, Found::Batch(batch)) => Some(batch.len() as u64),
                _ => None,
            };
            let next_span = segment.next_span(position);
            let left_out = match (len, next_span) {
                (Some(_), _) => "that batch is".to_owned(),
                (None, Some(next)) => format!("the bytes up to {next} are"),
                (None, None) => "the rest of the file is".to_owned(),
            };
            print_notice(&format!(
                "{} has no sound batch at byte {position}: {fault}; {left_out} left out{}",
                path.display(),
                segment.origin(position)
            ));
            let Some(next) = len.map(|len| position + len).or(next_span) else {
                return Ok(damaged);
            };
            position = next;
        }
    }

    fn print(&mut self, position: u64, bytes: Bytes) -> Result<(), Failure> {
        let contents = BatchContents::read(&bytes)
            .map_err(|error| Failure::run(format!("the batch at byte {position}: {error}")))?;
        let records: Vec<RecordContents<'_>> = match self.args.batches {
            true => Vec::new(),
            false => contents
                .records()
                .collect::<Result<_, _>>()
                .map_err(|error| Failure::run(format!("the batch at byte {position}: {error}")))?,
        };
        let marker = marker(&contents);
        if self.args.json {
            let is_transactional = contents.header.attributes.is_transactional();
            let printed = records
                .iter()
                // Omit a transaction marker's control record, since it cannot be produced.
                .filter(|_| marker.is_none())
                .map(|record| PrintedRecord::new(&self.topic, self.partition, record))
                .map(|record| record.maybe_aborted(is_transactional));
            let mut batch = printed_batch(position, &contents.header, marker);
            batch.records = (!self.args.batches).then(|| printed.collect());
            append_json(self.output.buffer(), &batch).map_err(Failure::run)?;
            self.output.buffer().push(b'\n');
        } else {
            let line = batch_line(position, &contents.header, marker, &self.zone);
            let buffer = self.output.buffer();
            let _ = writeln!(buffer, "{line}");
            if marker.is_none() {
                for record in &records {
                    let _ = writeln!(buffer, "{}", record_line(record, &self.zone));
                }
            }
        }
        self.output.write_if_full()
    }
}

fn printed_batch<'a>(
    position: u64,
    header: &BatchHeader,
    marker: Option<&'static str>,
) -> PrintedBatch<'a> {
    PrintedBatch {
        position,
        size_bytes: header.total_bytes,
        first_offset: header.base_offset.0,
        last_offset: header.last_offset().0,
        record_count: header.record_count,
        max_timestamp: header.max_timestamp.0,
        compression: compression_name(header),
        leader_epoch: header.leader_epoch.0,
        producer_id: header.producer_id.0,
        producer_epoch: header.producer_epoch.0,
        base_sequence: header.base_sequence,
        is_transactional: header.attributes.is_transactional(),
        marker,
        records: None,
    }
}

/// Returns a control batch's type. The key of its only record holds a version and a type (KIP-98).
fn marker(contents: &BatchContents) -> Option<&'static str> {
    if !contents.header.attributes.is_control() {
        return None;
    }
    let first = contents.records().next()?.ok()?;
    Some(match first.key {
        Some([_, _, 0, 0, ..]) => "abort",
        Some([_, _, 0, 1, ..]) => "commit",
        _ => "control",
    })
}

fn compression_name(header: &BatchHeader) -> &'static str {
    match header.attributes.compression() {
        Some(Compression::None) => "none",
        Some(Compression::Gzip) => "gzip",
        Some(Compression::Snappy) => "snappy",
        Some(Compression::Lz4) => "lz4",
        Some(Compression::Zstd) => "zstd",
        None => "unknown",
    }
}

fn batch_line(
    position: u64,
    header: &BatchHeader,
    marker: Option<&'static str>,
    zone: &TimeZone,
) -> String {
    let (first, last) = (header.base_offset, header.last_offset());
    let mut line = if first == last {
        format!("offset {first}")
    } else {
        format!("offsets {first} to {last}")
    };
    line.push_str(&format!(
        " at byte {position}: {}, {} bytes, {}",
        match marker {
            Some(marker) => format!("{marker} marker"),
            None => counted(header.record_count.max(0) as u64, "record"),
        },
        header.total_bytes,
        show_time(header.max_timestamp, zone),
    ));
    if header.attributes.compression() != Some(Compression::None) {
        line.push_str(&format!(", {}", compression_name(header)));
    }
    if header.leader_epoch.0 > 0 {
        line.push_str(&format!(", leader epoch {}", header.leader_epoch));
    }
    if header.has_producer() {
        line.push_str(&format!(
            ", producer {} epoch {} from sequence {}",
            header.producer_id, header.producer_epoch.0, header.base_sequence
        ));
    }
    if header.attributes.is_transactional() {
        line.push_str(", in a transaction");
    }
    line
}

fn record_line(record: &RecordContents<'_>, zone: &TimeZone) -> String {
    let mut line = format!(
        "  {}  {}  ",
        record.offset,
        show_time(record.timestamp, zone)
    );
    if let Some(key) = record.key {
        line.push_str(&format!("{} = ", quoted(Some(key))));
    }
    line.push_str(&quoted(record.value));
    for (name, value) in record.headers.iter() {
        let name = String::from_utf8_lossy(name);
        line.push_str(&format!("  {}={}", name.escape_debug(), quoted(value)));
    }
    line
}

/// Quotes and escapes bytes. Long values are truncated, since the JSON output has them in full.
fn quoted(bytes: Option<&[u8]>) -> String {
    const BYTES_SHOWN: usize = 200;
    let Some(bytes) = bytes else {
        return "null".to_owned();
    };
    let shown = &bytes[..bytes.len().min(BYTES_SHOWN)];
    let mut text = String::from("\"");
    for chunk in shown.utf8_chunks() {
        text.extend(chunk.valid().escape_debug());
        for byte in chunk.invalid() {
            text.push_str(&format!("\\x{byte:02x}"));
        }
    }
    text.push('"');
    if bytes.len() > BYTES_SHOWN {
        text.push_str(&format!("... ({} bytes)", grouped(bytes.len() as u64)));
    }
    text
}

#[derive(Debug, Serialize)]
struct PrintedOffsetEntry {
    offset: i64,
    position: i32,
}

fn dump_offsets(args: &DumpArgs, base: Offset, bytes: &[u8]) -> Result<(), Failure> {
    let (entries, _) = bytes.as_chunks::<OFFSET_ENTRY_BYTES>();
    let entries: Vec<PrintedOffsetEntry> = entries
        .iter()
        .map(OffsetEntry::read)
        // A broker preallocates the index file, so entries with position zero are padding.
        .take_while(|entry| entry.position != 0)
        .map(|entry| PrintedOffsetEntry {
            offset: base.plus(entry.relative.into()).0,
            position: entry.position,
        })
        .filter(|entry| args.from.is_none_or(|from| entry.offset >= from))
        .collect();
    if args.json {
        return print_json(&entries);
    }
    let mut listing = Listing::new(&[Column::Number("OFFSET"), Column::Number("POSITION")]);
    for entry in &entries {
        listing.row([entry.offset.to_string(), entry.position.to_string()]);
    }
    print_lines(&listing.text())
}

#[derive(Debug, Serialize)]
struct PrintedTimeEntry {
    timestamp: i64,
    offset: i64,
}

fn dump_times(args: &DumpArgs, base: Offset, bytes: &[u8]) -> Result<(), Failure> {
    let (entries, _) = bytes.as_chunks::<TIME_ENTRY_BYTES>();
    let entries: Vec<PrintedTimeEntry> = entries
        .iter()
        .map(TimeEntry::read)
        .take_while(|entry| entry.timestamp != TimestampMs(0))
        .map(|entry| PrintedTimeEntry {
            timestamp: entry.timestamp.0,
            offset: base.plus(entry.relative.into()).0,
        })
        .filter(|entry| args.from.is_none_or(|from| entry.offset >= from))
        .collect();
    if args.json {
        return print_json(&entries);
    }
    let zone = TimeZone::system();
    let mut listing = Listing::new(&[
        Column::Number("TIMESTAMP"),
        Column::Text("TIME"),
        Column::Number("OFFSET"),
    ]);
    for entry in &entries {
        listing.row([
            entry.timestamp.to_string(),
            show_time(TimestampMs(entry.timestamp), &zone),
            entry.offset.to_string(),
        ]);
    }
    print_lines(&listing.text())
}

#[derive(Debug, Serialize)]
struct PrintedAborted {
    producer_id: i64,
    first_offset: i64,
    last_offset: i64,
    last_stable_offset: i64,
}

fn dump_aborted(args: &DumpArgs, file: &Path, bytes: &[u8]) -> Result<(), Failure> {
    let aborted = decode_aborted(bytes)
        .map_err(|reason| Failure::run(format!("{}: {reason}", file.display())))?;
    let aborted: Vec<PrintedAborted> = aborted
        .iter()
        .map(|one| PrintedAborted {
            producer_id: one.producer_id.0,
            first_offset: one.first_offset.0,
            last_offset: one.last_offset.0,
            last_stable_offset: one.last_stable_offset.0,
        })
        .filter(|one| args.from.is_none_or(|from| one.last_offset >= from))
        .collect();
    if args.json {
        return print_json(&aborted);
    }
    let mut listing = Listing::new(&[
        Column::Number("PRODUCER"),
        Column::Number("FIRST OFFSET"),
        Column::Number("MARKER"),
        Column::Number("LAST STABLE OFFSET"),
    ]);
    for one in &aborted {
        listing.row([
            one.producer_id.to_string(),
            one.first_offset.to_string(),
            one.last_offset.to_string(),
            one.last_stable_offset.to_string(),
        ]);
    }
    print_lines(&listing.text())
}

#[derive(Debug, Serialize)]
struct PrintedProducer {
    producer_id: i64,
    producer_epoch: i16,
    last_sequence: i32,
    last_offset: i64,
    timestamp: i64,
    /// The first offset of the producer's open transaction.
    transaction_first_offset: Option<i64>,
}

fn dump_snapshot(args: &DumpArgs, file: &Path, bytes: &[u8]) -> Result<(), Failure> {
    let snapshot = read_snapshot(bytes)
        .map_err(|error| Failure::run(format!("{}: {error}", file.display())))?;
    let entries: Vec<PrintedProducer> = snapshot
        .producers
        .iter()
        .map(|entry| PrintedProducer {
            producer_id: entry.producer_id.0,
            producer_epoch: entry.epoch.0,
            last_sequence: entry.batch.last_sequence,
            last_offset: entry.batch.last_offset.0,
            timestamp: entry.batch.timestamp.0,
            transaction_first_offset: Some(entry.transaction_first_offset.0)
                .filter(|offset| *offset >= 0),
        })
        .collect();
    if args.json {
        return print_json(&entries);
    }
    let zone = TimeZone::system();
    let mut listing = Listing::new(&[
        Column::Number("PRODUCER"),
        Column::Number("EPOCH"),
        Column::Number("SEQUENCE"),
        Column::Number("OFFSET"),
        Column::Text("TIME"),
        Column::Number("TRANSACTION FROM"),
    ]);
    for entry in &entries {
        let transaction = entry.transaction_first_offset;
        listing.row([
            entry.producer_id.to_string(),
            entry.producer_epoch.to_string(),
            entry.last_sequence.to_string(),
            entry.last_offset.to_string(),
            show_time(TimestampMs(entry.timestamp), &zone),
            transaction.map_or("-".to_owned(), |offset| offset.to_string()),
        ]);
    }
    print_lines(&listing.text())
}

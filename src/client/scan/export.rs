//! Reads chosen records whole, as the JSON lines of `consume --json`. Returns all of them or fails.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, Write};
use std::time::{Duration, Instant};

use bytes::BufMut;

use super::{SCAN_TIME_MAX, Scan, Span, Visitor};
use crate::ClientError;
use crate::record_json::PrintedRecord;
use ringmain_base::memory::Shortage;
use ringmain_protocol::contents::RecordContents;

const EXPORT_TIME_MAX: Duration = Duration::from_secs(20);
/// Limits the total size of all lines.
const EXPORT_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("partition {partition} cannot be read: {reason}")]
    Unreadable { partition: i32, reason: String },
    #[error(
        "partition {partition} has no committed record at offset {offset}; it may have been deleted or compacted, so read the records again"
    )]
    Gone { partition: i32, offset: i64 },
    #[error(
        "the records exceed {} MiB as JSON; export fewer, or use `ringmain consume --json`", EXPORT_BYTES_MAX >> 20
    )]
    TooLarge,
    #[error(
        "the records were not read within {EXPORT_TIME_MAX:?}; export fewer, or use `ringmain consume --json`"
    )]
    TooSlow,
    #[error(transparent)]
    Memory(#[from] Shortage),
}

/// One partition's part of an export.
struct Export {
    span: Span,
    /// The offsets that have no line yet.
    wanted: BTreeSet<i64>,
    lines: Vec<Vec<u8>>,
    failure: Option<ExportError>,
}

impl Visitor for Export {
    fn span(&mut self) -> &mut Span {
        &mut self.span
    }

    fn visit(&mut self, scan: &mut Scan<'_>, record: &RecordContents<'_>) -> bool {
        if self.wanted.remove(&record.offset.0) {
            let printed =
                PrintedRecord::new(&scan.topic.name, self.span.position.partition, record);
            let Ok(line) = line_within(&printed, EXPORT_BYTES_MAX - scan.exported_bytes) else {
                self.failure = Some(ExportError::TooLarge);
                return false;
            };
            scan.exported_bytes += line.len();
            if let Err(shortage) = scan.reserve(scan.batch_bytes_max, scan.exported_bytes) {
                self.failure = Some(shortage.into());
                return false;
            }
            self.lines.push(line);
        }
        true
    }
}

/// Fails as soon as the line exceeds `bytes_max`: escapes can make it six times the size of the record.
fn line_within(record: &PrintedRecord<'_>, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut writer = Vec::new().limit(bytes_max).writer();
    serde_json::to_writer(&mut writer, record)?;
    writer.write_all(b"\n")?;
    Ok(writer.into_inner().into_inner())
}

impl Scan<'_> {
    /// Returns a line for each distinct partition and offset. The filter does not apply.
    ///
    /// The partitions are interleaved as in `records`, but each partition's lines are in offset order, so that a copy
    /// ends with the same value for each key.
    pub fn export(mut self, records: &[(i32, i64)]) -> Result<Vec<u8>, ExportError> {
        let deadline = Instant::now() + EXPORT_TIME_MAX;
        let mut pending = self.plan_export(records)?;
        let mut lines: BTreeMap<i32, VecDeque<Vec<u8>>> = BTreeMap::new();
        while !pending.is_empty() {
            if Instant::now() >= deadline {
                return Err(ExportError::TooSlow);
            }
            // The limits of a page apply to each round.
            (self.budget.bytes, self.budget.deadline) = (0, Instant::now() + SCAN_TIME_MAX);
            self.round(&mut pending)?;
            if let Some(failure) = pending.iter_mut().find_map(|it| it.failure.take()) {
                return Err(failure);
            }
            for export in &mut pending {
                let partition = export.span.position.partition;
                let taken = export.lines.drain(..);
                lines.entry(partition).or_default().extend(taken);
                self.skip_to_next(export)?;
            }
            pending.retain(|it| !it.wanted.is_empty());
        }
        let mut all = Vec::with_capacity(self.exported_bytes);
        let mut seen = BTreeSet::new();
        let distinct = records.iter().filter(|it| seen.insert(**it));
        for line in distinct.filter_map(|(partition, _)| lines.get_mut(partition)?.pop_front()) {
            all.extend_from_slice(&line);
        }
        Ok(all)
    }

    fn plan_export(&mut self, records: &[(i32, i64)]) -> Result<Vec<Export>, ExportError> {
        let ranges = self.ranges();
        let mut exports: BTreeMap<i32, Export> = BTreeMap::new();
        for &(partition, offset) in records {
            let partitions = &self.topic.partitions;
            let partition_index = partitions.binary_search_by_key(&partition, |it| it.index);
            let has_offset = |partition_index: &usize| matches!(ranges.get(*partition_index), Some(Some((start, end))) if (*start..*end).contains(&offset));
            let Some(partition_index) = partition_index.ok().filter(has_offset) else {
                return Err(self.why_missing(partition, offset));
            };
            let export = exports.entry(partition).or_insert_with(|| Export {
                span: self.span(partition_index, offset, offset),
                wanted: BTreeSet::new(),
                lines: Vec::new(),
                failure: None,
            });
            export.wanted.insert(offset);
            export.span.position.offset = export.span.position.offset.min(offset);
            export.span.end = export.span.end.max(offset + 1);
        }
        Ok(exports.into_values().collect())
    }

    /// Fails if the last round has passed a wanted offset, or could not read the partition.
    fn skip_to_next(&mut self, export: &mut Export) -> Result<(), ExportError> {
        let span = &mut export.span;
        let Some(&next) = export.wanted.first() else {
            return Ok(());
        };
        let partition = span.position.partition;
        if next < span.position.offset || (span.is_closed && self.errors.contains_key(&partition)) {
            return Err(self.why_missing(partition, next));
        }
        if next > span.position.offset {
            *span = self.span(span.partition_index, next, span.end);
        }
        Ok(())
    }

    fn why_missing(&mut self, partition: i32, offset: i64) -> ExportError {
        match self.errors.remove(&partition) {
            Some(reason) => ExportError::Unreadable { partition, reason },
            None => ExportError::Gone { partition, offset },
        }
    }
}

//! `ringmain produce`: sends each line of standard input as a record.

mod encoding;
mod input;
mod lines;

use std::io::{self, BufReader, IsTerminal};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use clap::{Args, ValueEnum};
use encoding_rs::Encoding;
use indicatif::ProgressBar;
use serde::Serialize;

use self::encoding::{Encoders, SchemaArgs};
use self::input::{Defaults, InputError, LineFormat, send_lines};
use self::lines::{Decoding, parse_encoding};
use ringmain_base::TimestampMs;
use ringmain_base::text::counted;
use ringmain_client::producer::{Producer, ProducerOptions, Report};
use ringmain_command::Failure;
use ringmain_command::interrupt::on_signal;
use ringmain_command::options::{
    CompressionArg, ConnectArgs, parse_acks, parse_pair, parse_separator,
};
use ringmain_command::output::{print_json, print_line};
use ringmain_command::progress::{is_watched, print_notice, style};
use ringmain_command::when::parse_time;

/// Standard input is read in pieces of this size, in bytes.
const INPUT_BUFFER_BYTES: usize = 256 << 10;

/// Send each line of standard input as a record.
#[derive(Debug, Args)]
#[command(after_help = "\
Exits when the input ends and all records are acknowledged, and prints the record count. With
--acks all the producer is idempotent: retries create no duplicates.

Examples:
  echo hello | ringmain produce orders
  ringmain produce orders < lines.txt
  echo 'user-7:paid' | ringmain produce orders --key-separator :
  echo '{\"key\":\"user-7\",\"value\":null}' | ringmain produce users --format json
  ringmain consume orders --read-committed --json | ringmain produce copy --json
  ringmain consume orders --read-committed --json | ringmain produce wider --json --repartition
  echo '{\"id\":7}' | ringmain produce orders --registry localhost:8081

Lines end with LF, CRLF or CR. A byte order mark is removed, and UTF-16 that has one is converted
to UTF-8. Use --raw for binary data.

With --format json each line is an object with any of key, value, headers, partition and timestamp,
as `ringmain consume --json` prints it:
  {\"key\":\"a\",\"value\":\"b\",\"headers\":[{\"key\":\"h\",\"value\":\"1\"}],\"timestamp\":1796119200000}
A string is stored as its text, {\"base64\":\"/wA=\"} as those bytes, and any other JSON as written.
Headers can also be a map: {\"h\":\"1\"}. The output of `kcat -C -J` is valid input too.

With --registry each value is JSON, and is encoded with the latest schema of the subject
TOPIC-value. Keys are encoded only with --key-schema. The output of `consume --json --registry`
keeps its schemas.")]
pub struct ProduceArgs {
    /// Destination topic; create it with `ringmain topic create`
    topic: String,
    /// Input format: each line is a value (text) or a JSON object (json)
    #[arg(long, value_enum, value_name = "FORMAT")]
    format: Option<FormatArg>,
    /// Split each line into key and value at this separator, and skip blank lines; '\t' is a tab
    #[arg(long, short = 'K', value_name = "TEXT", value_parser = parse_separator)]
    key_separator: Option<String>,
    /// Split lines at LF only and keep all other bytes, including CR and a byte order mark
    #[arg(long)]
    raw: bool,
    /// Convert input without a byte order mark from this encoding, such as windows-1252 or utf-16le
    #[arg(long, value_name = "NAME", value_parser = parse_encoding, conflicts_with = "raw")]
    encoding: Option<&'static Encoding>,
    /// Key for records that have none
    #[arg(long, short, conflicts_with = "key_separator")]
    key: Option<String>,
    /// Header to add to every record; can be repeated
    #[arg(long, short = 'H', value_name = "NAME=VALUE", value_parser = parse_pair)]
    header: Vec<(String, String)>,
    /// Destination partition [default: by key hash as in Kafka; records without a key are spread]
    #[arg(long, short, value_name = "NUMBER", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Ignore the partition field of JSON input and choose the partition by key
    #[arg(long, conflicts_with = "partition")]
    repartition: bool,
    /// Record timestamp, such as 2026-12-01T10:00 or -1h [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    timestamp: Option<TimestampMs>,
    /// Compression codec
    #[arg(long, short = 'z', value_enum, default_value = "none")]
    compression: CompressionArg,
    /// Required acknowledgements: all (in-sync replicas), 1 (leader), 0 (none)
    #[arg(long, default_value = "all", value_parser = parse_acks, allow_hyphen_values = true)]
    acks: i16,
    /// Read JSON input (unless --format is set) and print the summary as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    schemas: SchemaArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum FormatArg {
    Text,
    Json,
}

/// The event that ends [`wait`].
enum End {
    Input(Result<(), InputError>),
    Signal(i32),
}

pub fn run(args: ProduceArgs) -> Result<(), Failure> {
    let format = line_format(&args)?;
    let has_tags = matches!(format, LineFormat::Json { .. });
    let encoders = Encoders::new(&args.schemas, &args.topic, &args.connect, has_tags)?;
    let mut cluster = args.connect.connect()?;
    let wanted = args.partition.as_ref().map(std::slice::from_ref);
    let topic = cluster.led_topic(&args.topic, wanted)?;
    let options = ProducerOptions {
        acks: args.acks,
        compression: args.compression.compression(),
        timeout: args.connect.timeout,
    };
    let producer = Arc::new(Producer::start(cluster, &topic, options)?);
    if io::stdin().is_terminal() && is_watched() {
        print_notice("each line is a record; Ctrl-D ends");
    }
    let defaults = Defaults {
        key: args.key,
        headers: args.header,
        partition: args.partition,
        timestamp: args.timestamp,
    };
    let decoding = match args.raw {
        true => Decoding::Raw,
        false => Decoding::Text(args.encoding),
    };
    let read_bytes = Arc::new(AtomicU64::new(0));
    let (ends, ended) = channel();
    let on_end = ends.clone();
    on_signal(move |signal| drop(on_end.send(End::Signal(signal))))?;
    let (sending, counter) = (Arc::clone(&producer), Arc::clone(&read_bytes));
    thread::spawn(move || {
        let input = BufReader::with_capacity(INPUT_BUFFER_BYTES, io::stdin());
        let result = send_lines(
            input, decoding, &format, encoders, &defaults, &sending, &counter,
        );
        // The command may have ended by a signal.
        let _ = ends.send(End::Input(result));
    });
    let end = wait(&ended, &producer, &read_bytes);
    let report = producer.close();
    let outcome = Outcome {
        topic: args.topic,
        acks: args.acks,
        report,
    };
    let printed = match args.json {
        true => print_json(&outcome.json()),
        false => Ok(()),
    };
    outcome.finish(end, args.json).and(printed)
}

fn line_format(args: &ProduceArgs) -> Result<LineFormat, Failure> {
    let default = if args.json {
        FormatArg::Json
    } else {
        FormatArg::Text
    };
    match (args.format.unwrap_or(default), &args.key_separator) {
        (FormatArg::Json, Some(_)) => Err(Failure::usage(
            "--key-separator is for lines of text; in JSON the key is a field",
        )),
        (_, Some(separator)) if separator.is_empty() => {
            Err(Failure::usage("--key-separator must not be empty"))
        }
        (FormatArg::Json, None) => Ok(LineFormat::Json {
            repartition: args.repartition,
        }),
        (FormatArg::Text, _) if args.repartition => Err(Failure::usage(
            "--repartition is for JSON input; lines of text are always partitioned by key",
        )),
        (FormatArg::Text, separator) => Ok(LineFormat::Text {
            key_separator: separator.clone(),
        }),
    }
}

/// Waits until the input ends or the producer fails, and shows progress on a terminal.
fn wait(ended: &Receiver<End>, producer: &Producer, read_bytes: &AtomicU64) -> End {
    const DRAW_EVERY: Duration = Duration::from_millis(200);
    let bar = progress_bar();
    loop {
        match ended.recv_timeout(DRAW_EVERY) {
            Ok(end) => {
                bar.finish_and_clear();
                return end;
            }
            // The input may be idle for a long time, so check the producer here.
            Err(RecvTimeoutError::Timeout) if producer.has_failed() => {
                bar.finish_and_clear();
                return End::Input(Err(InputError::Stopped));
            }
            Err(RecvTimeoutError::Timeout) => {
                bar.set_position(read_bytes.load(Ordering::Relaxed));
                bar.set_message(counted(producer.acknowledged(), "record"));
            }
            // Both senders were dropped without sending, so the input thread has panicked.
            Err(RecvTimeoutError::Disconnected) => return End::Input(Err(InputError::Stopped)),
        }
    }
}

/// The bar is shown only if standard error is a terminal and standard input is not.
fn progress_bar() -> ProgressBar {
    if !is_watched() || io::stdin().is_terminal() {
        return ProgressBar::hidden();
    }
    // A file's size is known, a pipe's is not.
    let size = std::fs::metadata(Path::new("/dev/stdin"))
        .ok()
        .filter(std::fs::Metadata::is_file)
        .map(|file| file.len());
    let (bar, template) = match size {
        Some(size) => (
            ProgressBar::new(size),
            "{wide_bar} {decimal_bytes}/{decimal_total_bytes} {decimal_bytes_per_sec} {msg}",
        ),
        None => (
            ProgressBar::no_length(),
            "{spinner} {decimal_bytes} {decimal_bytes_per_sec} {msg}",
        ),
    };
    bar.with_style(style(template))
}

/// The final state of the command.
struct Outcome {
    topic: String,
    acks: i16,
    report: Report,
}

#[derive(Debug, Serialize)]
struct JsonReport<'a> {
    topic: &'a str,
    /// With acks=0, the number of records sent.
    acknowledged: u64,
    unacknowledged: usize,
    /// The first and last line of each range of input lines that was read but not acknowledged.
    unacknowledged_lines: Vec<(u64, u64)>,
    partitions: Vec<JsonPartition>,
}

#[derive(Debug, Serialize)]
struct JsonPartition {
    partition: i32,
    records: u64,
    first_offset: Option<i64>,
    last_offset: Option<i64>,
}

impl Outcome {
    fn json(&self) -> JsonReport<'_> {
        let partitions = self.report.partitions.iter().map(|it| JsonPartition {
            partition: it.partition,
            records: it.records,
            first_offset: it.offsets.map(|(first, _)| first),
            last_offset: it.offsets.map(|(_, last)| last),
        });
        JsonReport {
            topic: &self.topic,
            acknowledged: self.report.acknowledged,
            unacknowledged: self.report.unacknowledged.len(),
            unacknowledged_lines: consecutive_ranges(&self.report.unacknowledged),
            partitions: partitions.collect(),
        }
    }

    fn finish(mut self, end: End, is_reported: bool) -> Result<(), Failure> {
        let failure = self
            .report
            .failure
            .take()
            .map(|failure| match failure.place {
                Some(line) => format!("line {line}: {}", failure.error),
                None => failure.error.to_string(),
            });
        let reason = match (&end, failure) {
            (_, Some(reason)) => reason,
            (End::Input(Err(error)), None) => error.to_string(),
            (End::Signal(signal), None) => {
                if self.report.unacknowledged.is_empty() {
                    print_notice(&self.success());
                    return Err(Failure::Signal(*signal));
                }
                "interrupted".to_owned()
            }
            (End::Input(Ok(())), None) if is_reported => return Ok(()),
            (End::Input(Ok(())), None) => return print_line(&self.success()),
        };
        let is_read_whole = matches!(end, End::Input(Ok(())));
        Err(Failure::run(format!(
            "{reason}; {}",
            self.loss(is_read_whole)
        )))
    }

    /// `3 records acknowledged, partition 0, offsets 4 to 6`
    fn success(&self) -> String {
        let records = counted(self.report.acknowledged, "record");
        let place = match &self.report.partitions[..] {
            [] => String::new(),
            [only] => match only.offsets {
                Some((first, last)) if first == last => {
                    format!(": partition {}, offset {first}", only.partition)
                }
                Some((first, last)) => {
                    format!(": partition {}, offsets {first} to {last}", only.partition)
                }
                None => format!(" to partition {}", only.partition),
            },
            several => format!(" in {} partitions", several.len()),
        };
        match self.acks {
            0 => format!("{records} sent{place}; with --acks 0 nobody tells whether they arrived"),
            _ => format!("{records} acknowledged{place}"),
        }
    }

    /// Describes which lines were acknowledged and which were not, so that the user can send the rest.
    fn loss(&self, is_read_whole: bool) -> String {
        const RANGES_SHOWN: usize = 5;
        let mut text = format!(
            "{} acknowledged",
            counted(self.report.acknowledged, "record")
        );
        let lost = consecutive_ranges(&self.report.unacknowledged);
        if !lost.is_empty() {
            let shown = lost
                .iter()
                .take(RANGES_SHOWN)
                .map(|(first, last)| match first == last {
                    true => first.to_string(),
                    false => format!("{first}-{last}"),
                });
            let shown: Vec<String> = shown.collect();
            let count = counted(self.report.unacknowledged.len() as u64, "record");
            text.push_str(&format!(", {count} not: lines {}", shown.join(",")));
            if lost.len() > RANGES_SHOWN {
                text.push_str(" and more (--json lists them)");
            }
        }
        if !is_read_whole {
            let next = self.report.last_input_position + 1;
            text.push_str(&format!("; nothing was sent from line {next} on"));
        }
        text
    }
}

/// Groups ascending numbers into ranges of consecutive ones, as (first, last).
fn consecutive_ranges(numbers: &[u64]) -> Vec<(u64, u64)> {
    numbers
        .chunk_by(|a, b| a + 1 == *b)
        .filter_map(|chunk| Some((*chunk.first()?, *chunk.last()?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_reported_as_ranges() {
        assert_eq!(consecutive_ranges(&[]), []);
        assert_eq!(
            consecutive_ranges(&[3, 4, 5, 7, 9, 10]),
            [(3, 5), (7, 7), (9, 10)]
        );
    }
}

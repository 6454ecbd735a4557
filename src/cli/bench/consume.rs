//! `bench consume`: reads a topic and throws the records away, looking only at the framing and at
//! the headers of batches to learn the next offsets.
//!
//! Each connection is one thread. Its partitions are dealt to `--in-flight` lanes, each with one
//! fetch at a time, so that the broker has the next request while we look at a response.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use clap::Args;
use hdrhistogram::Histogram;

use super::TargetArgs;
use super::fetcher::Fetcher;
use super::fetching::{Cursor, Fetched, read_fetch_response};
use super::histogram::{nanoseconds, new_histogram};
use super::load::{Goal, Load, drive};
use super::produce::{seconds, share_partitions};
use super::report::Report;
use super::request::connect_options;
use crate::cli::Failure;
use crate::cli::units::{parse_bytes, show_bytes};
use crate::client::topics::{EARLIEST, LATEST, all_of};
use crate::client::{Client, Cluster};

/// Empty responses of a lane in a row before we believe that nothing comes any more.
const EMPTY_RESPONSES_MAX: u32 = 60;

#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  ringmain bench consume                         # read the whole topic once
  ringmain bench consume --loops 5 --json
  ringmain bench consume --bytes 10GiB --connections 2 --fetch-bytes 4MiB")]
pub struct ConsumeArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    /// Maximum size of a fetch response, across all partitions.
    #[arg(long, value_name = "BYTES", default_value = "1MiB", value_parser = parse_bytes)]
    fetch_bytes: u64,
    /// In-flight fetch requests per connection, at most one per partition.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=1024))]
    in_flight: u16,
    /// Read the topic this many times [default: 1, or until --bytes or --seconds is reached].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    loops: Option<u32>,
    /// Stop after this many bytes of record batches, rereading the topic if necessary.
    #[arg(long, value_parser = parse_bytes)]
    bytes: Option<u64>,
    /// Stop after this many seconds.
    #[arg(long, value_name = "SECONDS")]
    seconds: Option<f64>,
    /// Warm-up time, excluded from the results.
    #[arg(long, value_name = "SECONDS", default_value_t = 0.0)]
    warm_up_seconds: f64,
}

/// `network_limit` is what the network can do, in MB/s, if that was measured.
pub fn run(args: &ConsumeArgs, network_limit: Option<f64>) -> Result<Report, Failure> {
    if !(1..=1 << 30).contains(&args.fetch_bytes) {
        return Err(Failure::usage("--fetch-bytes must be from 1 to 1GiB"));
    }
    let goal = Goal {
        bytes: args.bytes,
        requests: None,
        time: args
            .seconds
            .map(|value| seconds(value, "seconds"))
            .transpose()?,
        warm_up: seconds(args.warm_up_seconds, "warm-up-seconds")?,
    };
    let readers = connect(args)?;
    let broker = args.target.find_broker();
    let outcome =
        drive(readers, &goal, broker, args.bytes, Reader::read_until_over).map_err(Failure::run)?;
    let title = format!(
        "consume: {} records of `{}` in fetches of up to {}, {} connections x {} in flight",
        outcome.records,
        args.target.topic,
        show_bytes(args.fetch_bytes),
        args.target.connections,
        args.in_flight,
    );
    let mut report = Report::new("consume", title);
    report.add_throughput(outcome.records, outcome.bytes, &outcome.usage);
    let mut latency = new_histogram();
    for histogram in &outcome.results {
        // The bounds are the same, so that nothing is out of range.
        let _ = latency.add(histogram);
    }
    report.add_latency("latency of a fetch", "latency_ms", &latency);
    report.add_bottleneck(&outcome.bottleneck(None, network_limit));
    report.set("fetch_bytes", args.fetch_bytes);
    report.set("connections", args.target.connections);
    report.set("in_flight", args.in_flight);
    Ok(report)
}

fn connect(args: &ConsumeArgs) -> Result<Vec<Reader>, Failure> {
    let options = connect_options();
    let name = &args.target.topic;
    let topic = Cluster::connect(&args.target.bootstrap, &options)?
        .find_topic(name)?
        .ok_or_else(|| {
            Failure::run(format!(
                "there is no topic `{name}`; fill it with `ringmain bench produce --topic {name}`"
            ))
        })?;
    let connections = usize::from(args.target.connections).min(topic.partitions.len().max(1));
    let endless = args.bytes.is_some() || args.seconds.is_some();
    let loops = args.loops.unwrap_or(if endless { u32::MAX } else { 1 });
    let mut readers = Vec::with_capacity(connections);
    for (leader, partitions) in share_partitions(&topic, connections).map_err(Failure::run)? {
        let mut client = Client::connect(&leader, &options)?;
        let mut offsets = |time| {
            client
                .list_offsets(name, &partitions, time, false)
                .and_then(all_of)
        };
        let (first, end) = (offsets(EARLIEST)?, offsets(LATEST)?);
        let cursors: Vec<Cursor> = partitions
            .iter()
            .filter_map(|index| Cursor::new(*index, *first.get(index)?, *end.get(index)?, loops))
            .collect();
        let lanes = usize::from(args.in_flight).min(cursors.len());
        let mut dealt: Vec<Lane> = (0..lanes).map(|_| Lane::default()).collect();
        for (position, cursor) in cursors.into_iter().enumerate() {
            dealt[position % lanes].cursors.push(cursor);
        }
        readers.push(Reader {
            fetcher: Fetcher::new(client, name, args.fetch_bytes as i32)?,
            lanes: dealt,
        });
    }
    if readers.iter().all(|reader| reader.lanes.is_empty()) {
        return Err(Failure::run(format!(
            "topic `{name}` is empty; fill it with `ringmain bench produce --topic {name}`"
        )));
    }
    Ok(readers)
}

/// Partitions that are fetched together, one request at a time.
#[derive(Debug, Default)]
struct Lane {
    cursors: Vec<Cursor>,
    empty_responses: u32,
}

/// One connection.
#[derive(Debug)]
struct Reader {
    fetcher: Fetcher,
    lanes: Vec<Lane>,
}

/// A fetch on its way.
#[derive(Debug)]
struct Asked {
    lane: usize,
    correlation_id: i32,
    since: Instant,
    counts: bool,
}

impl Reader {
    fn read_until_over(mut self, load: &Load) -> Result<Histogram<u64>, String> {
        let mut latency = new_histogram();
        let mut asked: VecDeque<Asked> = VecDeque::new();
        let mut next_correlation_id = 0_i32;
        let mut frame = Vec::new();
        let mut idle: VecDeque<usize> = (0..self.lanes.len()).collect();
        loop {
            while let Some(lane) = idle.pop_front() {
                let cursors = &mut self.lanes[lane].cursors;
                if cursors.is_empty() {
                    continue;
                }
                let Some(counts) = load.next_request() else {
                    continue;
                };
                // Another partition comes first each time: each gets its share of a full response.
                cursors.rotate_left(1);
                self.fetcher.ask(next_correlation_id, cursors)?;
                asked.push_back(Asked {
                    lane,
                    correlation_id: next_correlation_id,
                    since: Instant::now(),
                    counts,
                });
                next_correlation_id = next_correlation_id.wrapping_add(1);
            }
            let Some(answered) = asked.pop_front() else {
                return Ok(latency);
            };
            let len = self.fetcher.read_frame(&mut frame)?;
            let fetched = self.take_response(&answered, &frame[..len])?;
            if answered.counts {
                latency.saturating_record(nanoseconds(answered.since.elapsed()));
                load.add(fetched.records, fetched.bytes);
            }
            idle.push_back(answered.lane);
        }
    }

    fn take_response(&mut self, answered: &Asked, frame: &[u8]) -> Result<Fetched, String> {
        let lane = &mut self.lanes[answered.lane];
        let mut by_index: BTreeMap<i32, &mut Cursor> = lane
            .cursors
            .iter_mut()
            .map(|cursor| (cursor.partition, cursor))
            .collect();
        let address = &self.fetcher.address;
        let fetched = read_fetch_response(frame, self.fetcher.version, &mut by_index, |_, _| {})
            .map_err(|error| format!("the response of {address} is unreadable: {error}"))?;
        if fetched.correlation_id != answered.correlation_id {
            return Err(format!("{address} answered out of order"));
        }
        if let Some(refusal) = fetched.refusal {
            return Err(refusal);
        }
        lane.empty_responses = match fetched.records {
            0 => lane.empty_responses + 1,
            _ => 0,
        };
        if lane.empty_responses > EMPTY_RESPONSES_MAX {
            return Err(format!(
                "{address} sends no records although there should be some; if a batch is larger than --fetch-bytes, raise it"
            ));
        }
        lane.cursors.retain(|cursor| !cursor.is_done());
        Ok(fetched)
    }
}

//! `bench consume`: reads a topic and discards the records. It parses only the framing and the batch headers, to find
//! the next offsets.
//!
//! A connection's partitions are spread over `--in-flight` lanes, each with one fetch in flight, so that the broker
//! already has the next request while a response is parsed.

use clap::Args;
use hdrhistogram::Histogram;

use super::TargetArgs;
use super::fetcher::FetchShape;
use super::fetching::Cursor;
use super::load::{Goal, Load, drive};
use super::produce::{seconds, share_disjointly};
use super::receiver::Receiver;
use super::report::Report;
use super::target::Target;
use ringmain_base::time::nanoseconds;
use ringmain_base::units::{parse_bytes, parse_seconds, show_bytes};
use ringmain_client::topics::{EARLIEST, LATEST};
use ringmain_command::Failure;
use ringmain_io::bench_disk::new_histogram;

/// The run fails if a lane gets more consecutive empty responses than this.
const EMPTY_RESPONSES_MAX: u32 = 60;

#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  ringmain bench consume                         # read the whole topic once
  ringmain bench consume --loops 5 --json
  ringmain bench consume --bytes 10GiB --connections 2 --fetch-bytes 4MiB")]
pub struct ConsumeArgs {
    #[command(flatten)]
    pub target: TargetArgs,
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
    #[arg(long, value_name = "SECONDS", value_parser = parse_seconds)]
    seconds: Option<f64>,
    /// Warm-up time, excluded from the results.
    #[arg(long, value_name = "SECONDS", default_value_t = 0.0, value_parser = parse_seconds)]
    warm_up_seconds: f64,
}

/// `network_limit` is the network's capacity in MB/s, if it was measured.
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
        drive(readers, &goal, broker, args.bytes, read_until_over).map_err(Failure::run)?;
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
        // The histograms have the same bounds, so this cannot fail.
        let _ = latency.add(histogram);
    }
    report.add_latency("latency of a fetch", "latency_ms", &latency);
    report.add_retries(outcome.retries, outcome.lost_connections);
    report.add_bottleneck(&outcome.bottleneck(None, network_limit));
    report.set("fetch_bytes", args.fetch_bytes);
    report.set("connections", args.target.connections);
    report.set("in_flight", args.in_flight);
    Ok(report)
}

fn connect(args: &ConsumeArgs) -> Result<Vec<Receiver>, Failure> {
    let name = &args.target.topic;
    let (target, mut cluster) = Target::connect(&args.target)?;
    cluster.find_topic(name)?.ok_or_else(|| {
        Failure::run(format!(
            "there is no topic `{name}`; fill it with `ringmain bench produce --topic {name}`"
        ))
    })?;
    let first = target.offsets(EARLIEST).map_err(Failure::run)?;
    let end = target.offsets(LATEST).map_err(Failure::run)?;
    let topic = target.await_leaders().map_err(Failure::run)?;
    let endless = args.bytes.is_some() || args.seconds.is_some();
    let loops = args.loops.unwrap_or(if endless { u32::MAX } else { 1 });
    let mut readers = Vec::new();
    for partitions in share_disjointly(&topic, args.target.connections.into()) {
        let cursors: Vec<Cursor> = partitions
            .iter()
            .filter_map(|index| Cursor::new(*index, *first.get(index)?, *end.get(index)?, loops))
            .collect();
        if cursors.is_empty() {
            continue;
        }
        let shape = FetchShape {
            topic: name.clone(),
            fetch_bytes: args.fetch_bytes as i32,
            lanes_max: args.in_flight.into(),
        };
        readers.push(Receiver::connect(&target, &topic, cursors, shape).map_err(Failure::run)?);
    }
    if readers.is_empty() {
        return Err(Failure::run(format!(
            "topic `{name}` is empty; fill it with `ringmain bench produce --topic {name}`"
        )));
    }
    Ok(readers)
}

pub fn read_until_over(mut receiver: Receiver, load: &Load) -> Result<Histogram<u64>, String> {
    let mut latency = new_histogram();
    loop {
        receiver.send(load, load.next_request())?;
        if !receiver.is_busy() || load.has_failed() {
            return Ok(latency);
        }
        let Some(response) = receiver.receive(load, None, |_, _, _| {})? else {
            continue;
        };
        if response.empty_responses > EMPTY_RESPONSES_MAX {
            return Err("the broker sends no records although there should be some; if a batch is larger than --fetch-bytes, raise it".to_owned());
        }
        if response.attempt.counts {
            latency.saturating_record(nanoseconds(response.attempt.due.elapsed()));
            load.add(response.fetched.records, response.fetched.bytes);
        }
    }
}

//! `bench produce`: sends one record batch, encoded before the run, again and again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use kafka_protocol::messages::ApiKey;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};

use super::TargetArgs;
use super::load::{Goal, drive};
use super::pipeline::Workload;
use super::report::Report;
use super::router::Router;
use super::sender::{Pace, Sender, Timing};
use super::skew::Turns;
use super::target::Target;
use crate::base::TimestampMs;
use crate::base::compact::CollectCompact;
use crate::cli::Failure;
use crate::cli::options::{CompressionArg, parse_acks};
use crate::cli::units::{parse_bytes, show_bytes};
use crate::client::topics::LATEST;
use crate::client::{Cluster, TopicInfo};
use crate::protocol::builder::BatchBuilder;

#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  ringmain bench produce                                         # 2 GiB, fsync before each ack
  ringmain bench produce --seconds 30 --warm-up-seconds 5 --connections 2
  ringmain bench produce --rate 5000 --batch-bytes 16KiB --seconds 60
  ringmain bench produce --batch-bytes 1 --in-flight 1 --records 10000   # one record at a time
  ringmain bench produce --partitions 100 --skew 1               # hot partitions
  ringmain bench produce --acks 0 --compression lz4 --json")]
pub struct ProduceArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    /// Number of partitions, if the topic has to be created.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(i32).range(1..))]
    pub(super) partitions: i32,
    /// Size of each record's value.
    #[arg(long, value_name = "BYTES", default_value = "1KiB", value_parser = parse_bytes)]
    record_size: u64,
    /// Maximum batch size before compression; a batch holds at least one record.
    #[arg(long, value_name = "BYTES", default_value = "256KiB", value_parser = parse_bytes)]
    pub(super) batch_bytes: u64,
    /// Batches per request, each for a different partition.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1024))]
    batches_per_request: u16,
    /// In-flight requests per connection.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(super) in_flight: u16,
    /// Required acknowledgements: -1 or all (in-sync replicas), 1 (leader), 0 (none).
    #[arg(long, default_value = "-1", allow_hyphen_values = true, value_parser = parse_acks)]
    pub(super) acks: i16,
    /// Compression codec.
    #[arg(long, value_enum, default_value = "none")]
    compression: CompressionArg,
    /// Stop after this many bytes of record batches [default: 2GiB, unless --seconds or --records
    /// is set].
    #[arg(long, value_parser = parse_bytes)]
    pub(super) bytes: Option<u64>,
    /// Stop after this many seconds.
    #[arg(long, value_name = "SECONDS")]
    pub(super) seconds: Option<f64>,
    /// Stop after this many records.
    #[arg(long)]
    pub(super) records: Option<u64>,
    /// Warm-up time, excluded from the results.
    #[arg(long, value_name = "SECONDS", default_value_t = 0.0)]
    pub(super) warm_up_seconds: f64,
    /// Records per second, sent on a fixed schedule without waiting for responses. Latency is then
    /// measured from the scheduled send time.
    #[arg(long, value_name = "RECORDS")]
    pub(super) rate: Option<f64>,
    /// Zipf exponent of the load across partitions: partition N gets 1/(N+1)^SKEW of partition 0's
    /// load. 0 is uniform; 1 models hot keys.
    #[arg(long, default_value_t = 0.0, value_parser = parse_skew)]
    skew: f64,
}

fn parse_skew(text: &str) -> Result<f64, String> {
    let skew = text.parse().ok();
    skew.filter(|skew| (0.0..=10.0).contains(skew))
        .ok_or_else(|| "give a number from 0 to 10".to_owned())
}

/// A length of time from seconds, refused where it makes no sense.
pub(super) fn seconds(value: f64, option: &str) -> Result<Duration, Failure> {
    Duration::try_from_secs_f64(value).map_err(|_| {
        Failure::usage(format!(
            "--{option} {value}: give a number of seconds of 0 or more"
        ))
    })
}

/// `network_limit` is what the network can do, in MB/s, if that was measured.
pub fn run(args: &ProduceArgs, network_limit: Option<f64>) -> Result<Report, Failure> {
    let prepared = prepare(args)?;
    let broker = args.target.find_broker();
    let expected = prepared.bytes_expected();
    let shape = prepared.shape;
    let senders = prepared.senders;
    let outcome = drive(
        senders,
        &prepared.goal,
        broker,
        expected,
        Sender::send_until_over,
    )
    .map_err(Failure::run)?;

    let title = format!(
        "produce: {} {}",
        outcome.records,
        args.circumstances(&shape)
    );
    let mut report = Report::new("produce", title);
    report.add_throughput(outcome.records, outcome.bytes, &outcome.usage);
    let timing = Timing::sum(&outcome.results);
    report.add_latency("latency", "latency_ms", &timing.latency);
    if args.rate.is_some() {
        report.add_latency("sent late by", "send_lateness_ms", &timing.lateness);
    }
    report.add_retries(outcome.retries, outcome.lost_connections);
    report.add_bottleneck(&outcome.bottleneck(args.rate, network_limit));
    args.describe(&shape, &mut report);
    Ok(report)
}

/// All that is there before the first request.
pub(super) struct Prepared {
    pub target: Arc<Target>,
    pub topic: TopicInfo,
    pub senders: Vec<Sender>,
    pub goal: Goal,
    pub shape: RequestShape,
}

impl Prepared {
    /// For the progress line.
    pub fn bytes_expected(&self) -> Option<u64> {
        let requests = self.goal.requests?;
        Some(requests.saturating_mul(self.shape.request_bytes()))
    }
}

/// What each request carries.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestShape {
    batch_bytes: u64,
    batch_records: u64,
    batches: u64,
}

impl RequestShape {
    fn request_bytes(&self) -> u64 {
        self.batch_bytes * self.batches
    }

    fn request_records(&self) -> u64 {
        self.batch_records * self.batches
    }
}

/// Builds the batch, makes the topic if it is missing, and connects.
pub(super) fn prepare(args: &ProduceArgs) -> Result<Prepared, Failure> {
    let (batch, batch_records) = build_batch(args).map_err(Failure::usage)?;
    let shape = RequestShape {
        batch_bytes: batch.len() as u64,
        batch_records,
        batches: args.batches_per_request.into(),
    };
    if args.skew > 0.0 && args.batches_per_request > 1 {
        return Err(Failure::usage(
            "--skew goes with one batch a request; leave out --batches-per-request",
        ));
    }
    let goal = goal(args, &shape)?;
    let pace = args.pace(&shape).map_err(Failure::usage)?;
    let (target, cluster) = Target::connect(&args.target)?;
    let topic = ensure_topic(&target, cluster, args.partitions)?;
    let senders = connect(args, &target, &topic, &batch, &shape, pace).map_err(Failure::run)?;
    Ok(Prepared {
        target,
        topic,
        senders,
        goal,
        shape,
    })
}

impl ProduceArgs {
    /// Behind the number of records, for a title.
    pub(super) fn circumstances(&self, shape: &RequestShape) -> String {
        format!(
            "records of {} in batches of {}, {} a request, {} connections x {} in flight, acks {}, {:?}",
            show_bytes(self.record_size),
            show_bytes(shape.batch_bytes),
            self.batches_per_request,
            self.target.connections,
            self.in_flight,
            self.acks,
            self.compression.compression(),
        )
    }

    /// The same for programs.
    pub(super) fn describe(&self, shape: &RequestShape, report: &mut Report) {
        report.set("record_size_bytes", self.record_size);
        report.set("batch_bytes", shape.batch_bytes);
        report.set("batch_records", shape.batch_records);
        report.set("acks", self.acks);
        report.set("connections", self.target.connections);
        report.set("in_flight", self.in_flight);
        report.set("skew", self.skew);
        report.set("rate", self.rate);
    }

    /// Time from one request to the next, of all connections together.
    fn pace(&self, shape: &RequestShape) -> Result<Option<Duration>, String> {
        let Some(rate) = self.rate else {
            return Ok(None);
        };
        Duration::try_from_secs_f64(shape.request_records() as f64 / rate)
            .ok()
            .filter(|interval| !interval.is_zero())
            .map(Some)
            .ok_or_else(|| format!("--rate {rate}: give a number of records above 0"))
    }
}

fn goal(args: &ProduceArgs, shape: &RequestShape) -> Result<Goal, Failure> {
    let open_ended = args.bytes.is_none() && args.seconds.is_none() && args.records.is_none();
    let bytes = if open_ended {
        Some(2 << 30)
    } else {
        args.bytes
    };
    let by_bytes = bytes.map(|bytes| bytes.div_ceil(shape.request_bytes()));
    let by_records = args
        .records
        .map(|records| records.div_ceil(shape.request_records()));
    let time = args
        .seconds
        .map(|value| seconds(value, "seconds"))
        .transpose()?;
    Ok(Goal {
        bytes: None,
        requests: by_bytes.into_iter().chain(by_records).min(),
        time,
        warm_up: seconds(args.warm_up_seconds, "warm-up-seconds")?,
    })
}

/// The one batch, and how many records are in it.
fn build_batch(args: &ProduceArgs) -> Result<(Bytes, u64), String> {
    const BATCH_BYTES_MAX: u64 = 100 << 20;
    let largest = args.batch_bytes.max(args.record_size);
    if largest > BATCH_BYTES_MAX {
        return Err(format!(
            "batches of {} are beyond what brokers take; use at most {} for --batch-bytes and --record-size",
            show_bytes(largest),
            show_bytes(BATCH_BYTES_MAX)
        ));
    }
    let now = TimestampMs::now();
    let mut builder = BatchBuilder::new(now);
    let mut random = Xoshiro256PlusPlus::seed_from_u64(0);
    let mut value = record_value(args.record_size as usize, &mut random);
    let header_bytes = builder.size_bytes();
    loop {
        builder.push(now, None, Some(&value), &[]);
        let record_bytes = (builder.size_bytes() - header_bytes) / builder.record_count() as usize;
        if (builder.size_bytes() + record_bytes + 4) as u64 > args.batch_bytes {
            break;
        }
        value = record_value(args.record_size as usize, &mut random);
    }
    let count = builder.record_count() as u64;
    Ok((builder.build(args.compression.compression()), count))
}

/// Text of which compression takes away about half: random digits between repeated words.
fn record_value(len: usize, random: &mut Xoshiro256PlusPlus) -> Vec<u8> {
    let mut value = Vec::with_capacity(len + 32);
    while value.len() < len {
        let reading = random.next_u64();
        value.extend_from_slice(format!("{{\"reading\":\"{reading:016x}\"}}").as_bytes());
    }
    value.truncate(len);
    value
}

/// Connects all producers, each to the leaders of its share of the partitions.
fn connect(
    args: &ProduceArgs,
    target: &Arc<Target>,
    topic: &TopicInfo,
    batch: &Bytes,
    request: &RequestShape,
    pace: Option<Duration>,
) -> Result<Vec<Sender>, String> {
    let batches = usize::from(args.batches_per_request);
    let connections = usize::from(args.target.connections);
    let shares = share_partitions(topic, connections);
    let mut senders = Vec::with_capacity(connections);
    for (position, mut partitions) in shares.into_iter().enumerate() {
        if args.skew > 0.0 {
            // Each connection has the same popular partitions.
            partitions = topic.partitions.iter().map(|it| it.index).collect();
        }
        if partitions.len() < batches {
            return Err(format!(
                "a connection has {} partitions for requests of {batches} batches; use fewer --connections, or a topic of more --partitions",
                partitions.len()
            ));
        }
        let turns = match args.skew {
            0.0 => Turns::in_order(partitions.len()),
            exponent => Turns::by_zipf(&partitions, exponent)?,
        };
        let requests = (0..partitions.len()).map(|turn| {
            let first = turn * batches;
            (first..first + batches)
                .map(|index| partitions[index % partitions.len()])
                .collect()
        });
        senders.push(Sender {
            router: Router::connect(target, topic, &partitions)?,
            workload: Workload {
                topic: topic.name.clone(),
                acks: args.acks,
                batch: batch.clone(),
                requests: requests.collect(),
            },
            turns,
            in_flight_max: usize::from(args.in_flight),
            request_records: request.request_records(),
            request_bytes: request.request_bytes(),
            pace: pace.map(|interval| Pace {
                interval: interval * args.target.connections.into(),
                offset: interval * position as u32,
            }),
            flights: None,
        });
    }
    Ok(senders)
}

/// The topic's partitions; creates the topic and waits until it has leaders.
fn ensure_topic(
    target: &Target,
    mut cluster: Cluster,
    partitions: i32,
) -> Result<TopicInfo, Failure> {
    if cluster.find_topic(&target.topic)?.is_none() {
        target.create(partitions).map_err(Failure::run)?;
        // Kafka names a new partition's leader before that broker has created the log. Waiting for
        // offsets keeps this out of the latencies, and with acks 0 from dropping batches unnoticed.
        if cluster.home().offers(ApiKey::ListOffsets) {
            target.offsets(LATEST).map_err(Failure::run)?;
        }
    }
    target.await_leaders().map_err(Failure::run)
}

/// The partitions of up to `consumers` consumers, each partition exactly once.
pub(super) fn share_disjointly(topic: &TopicInfo, consumers: usize) -> BTreeSet<Vec<i32>> {
    share_partitions(topic, consumers)
        .into_iter()
        .collect_compact()
}

/// Each worker's partitions, of a topic that has all its leaders: disjoint while they last, and of
/// a single leader if there are enough workers.
pub(super) fn share_partitions(topic: &TopicInfo, connections: usize) -> Vec<Vec<i32>> {
    let mut by_leader: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in &topic.partitions {
        if let Some(leader) = &partition.leader {
            by_leader.entry(leader).or_default().push(partition.index);
        }
    }
    let mut leaders: Vec<_> = by_leader.into_values().collect();
    if connections < leaders.len() {
        leaders = vec![topic.partitions.iter().map(|it| it.index).collect()];
    }
    (0..connections)
        .map(|connection| {
            let all = &leaders[connection % leaders.len()];
            let rank = connection / leaders.len();
            let peers = (connections - 1 - connection % leaders.len()) / leaders.len() + 1;
            if peers >= all.len() {
                vec![all[rank % all.len()]]
            } else {
                all.iter().copied().skip(rank).step_by(peers).collect()
            }
        })
        .collect()
}

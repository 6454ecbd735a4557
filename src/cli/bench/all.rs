//! `bench all`: the limits of disk and network, then what a running broker makes of them.
//!
//! Each part is one of the other commands with the options that a person would give it, so that
//! every figure can be had again alone.

use std::path::Path;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use serde_json::{Value, json};

use super::limit::{DiskLimit, NetworkLimit, share_warning};
use super::report::Report;
use super::{TargetArgs, consume, disk, end_to_end, net, produce, save};
use crate::cli::options::parse_address;
use crate::cli::output::{is_watched, tell};
use crate::cli::units::{parse_bytes, parse_seconds, show_bytes};
use crate::cli::{Failure, bad_command_line};
use crate::client::{ClientError, Cluster};

#[derive(Debug, Clone, Args)]
#[command(
    mut_arg("connections", |arg| arg.default_value("4")),
    mut_arg("topic", |arg| arg
        .default_value("ringmain-bench-all")
        .help("Topic to use. A missing topic is created with 8 partitions and deleted afterwards")),
    after_help = "\
Throughput is compared with the disk's sequential write rate or with network throughput. Latency is
compared with a 4 KiB write and fsync plus a 1 KiB network round trip. These hardware limits are
measured in the same run. Kernel counters identify the bottleneck: load generator CPU, broker CPU,
network or disk.

For a remote broker, run `ringmain bench net --serve` on its host and pass --net. Measure its disk
on that host with `ringmain bench disk`.

Examples:
  ringmain bench all
  ringmain bench all --save                    # keep the hardware limits for the console
  ringmain bench all --bytes 10GiB --rate 20000 --json
  ringmain bench all --bootstrap 10.0.0.7:9092 --net 10.0.0.7:5210"
)]
pub struct AllArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    /// Directory on the broker's disk [default: the data directory of a local broker].
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Address of `ringmain bench net --serve` on the broker's host [default: loopback for a local
    /// broker].
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    net: Option<String>,
    /// Bytes to write and read in the disk and broker throughput tests.
    #[arg(long, default_value = "2GiB", value_parser = parse_bytes)]
    bytes: u64,
    /// Records per second in the end-to-end test.
    #[arg(long, value_name = "RECORDS", default_value_t = 1_000.0)]
    rate: f64,
    /// Duration of the end-to-end test; each timed hardware test takes a tenth of it.
    #[arg(long, value_name = "SECONDS", default_value_t = 10.0, value_parser = parse_seconds)]
    seconds: f64,
    /// Save the disk and network limits in the broker's data directory, where its console finds them.
    #[arg(long)]
    save: bool,
}

pub fn run(args: &AllArgs) -> Result<Report, Failure> {
    produce::seconds(args.target.retry_seconds, "retry-seconds")?;
    let topic = &args.target.topic;
    let mut cluster = args.target.connect()?;
    let is_new = cluster.find_topic(topic)?.is_none();
    let measured = measure(args, &mut cluster);
    if is_new {
        // The connection may have been closed for its long silence.
        let deleted = args
            .target
            .connect()
            .and_then(|mut cluster| cluster.controller()?.delete_topic(topic, 30_000));
        if let (Ok(_), Err(error)) = (&measured, deleted) {
            tell(&format!("topic `{topic}` is left behind: {error}"));
        }
    }
    measured
}

fn measure(args: &AllArgs, cluster: &mut Cluster) -> Result<Report, Failure> {
    let limits = Limits::measure(args, cluster)?;
    let network = limits.network.as_ref().map(|it| it.receive);
    let network_label = limits
        .network
        .as_ref()
        .map_or("network", NetworkLimit::label);
    let bytes = args.bytes.to_string();
    let words = [
        "--partitions",
        "8",
        "--batch-bytes",
        "1MiB",
        "--bytes",
        &bytes,
    ];
    announce("produce");
    let produced = produce::run(&on_target(args, &words)?, network)?;
    announce("consume");
    let consumed = consume::run(&on_target(args, &["--bytes", &bytes])?, network)?;
    announce("end-to-end");
    let (rate, seconds) = (args.rate.to_string(), args.seconds.to_string());
    let words = [
        "--rate",
        &rate,
        "--seconds",
        &seconds,
        "--warm-up-seconds",
        "1",
    ];
    let delivered = end_to_end::run(&on_target(args, &words)?, network)?;

    let throughput = |what: &str, report: &Report, limit: Option<f64>, of| Row {
        what: what.to_owned(),
        found: report.number("/megabytes_per_second").unwrap_or(0.0),
        unit: "MB/s",
        limit,
        limit_of: of,
        bottleneck: report.text("/bottleneck/text"),
    };
    let latency = |percentile: &str| Row {
        what: format!("end to end, {} records/s, {percentile}", args.rate),
        found: delivered
            .number(&format!("/end_to_end_ms/{percentile}"))
            .unwrap_or(0.0),
        unit: "ms",
        limit: limits.latency(percentile),
        limit_of: "flush + round trip",
        bottleneck: delivered.text("/bottleneck/text"),
    };
    let rows = [
        throughput(
            "produce, 1 MiB batches, acks all",
            &produced,
            limits.disk_limit.as_ref().map(|it| it.write),
            "disk write",
        ),
        throughput("consume", &consumed, network, network_label),
        latency("p50"),
        latency("p99"),
    ];
    let title = format!(
        "all: {}, {}",
        args.target.bootstrap(),
        show_bytes(args.bytes)
    );
    let mut report = Report::new("all", title);
    report.show_cells(["", "found", "limit", "share", "bottleneck"].map(str::to_owned));
    for row in &rows {
        report.show_cells(row.cells());
        if let Some(warning) = row.share().and_then(share_warning) {
            tell(&format!("warning: {}: {warning}", row.what));
        }
    }
    for (label, key) in [
        ("retries", "/retries"),
        ("lost connections", "/lost_connections"),
    ] {
        let parts = [&produced, &consumed, &delivered];
        let count: f64 = parts.iter().filter_map(|part| part.number(key)).sum();
        if count > 0.0 {
            report.show(label, count.to_string());
        }
    }
    report.set("results", rows.iter().map(Row::json).collect::<Vec<_>>());
    report.include("end_to_end", delivered);
    report.include("produce", produced);
    report.include("consume", consumed);
    for (key, part) in [("disk", limits.disk), ("net", limits.net)] {
        if let Some(part) = part {
            report.include(key, part);
        }
    }
    Ok(report)
}

/// Says what comes next to a person who waits.
fn announce(part: &str) {
    if is_watched() {
        tell(&format!("measuring {part}"));
    }
}

/// The options of another command as if they had been typed: all others have their defaults.
fn typed<T: Args + FromArgMatches>(words: &[&str]) -> Result<T, Failure> {
    let command = T::augment_args(Command::new("bench").no_binary_name(true));
    let parse = |matches: ArgMatches| T::from_arg_matches(&matches);
    let parsed = command.try_get_matches_from(words).and_then(parse);
    parsed.map_err(bad_command_line)
}

/// The same with the broker and the topic of this run.
fn on_target<T: Args + FromArgMatches>(args: &AllArgs, words: &[&str]) -> Result<T, Failure> {
    let target = &args.target;
    let connections = target.connections.to_string();
    let retry_seconds = target.retry_seconds.to_string();
    let pid = target.broker_pid.map(|pid| pid.to_string());
    let mut all = vec!["--bootstrap", target.bootstrap(), "--topic", &target.topic];
    all.extend(["--connections", &connections]);
    all.extend(["--retry-seconds", &retry_seconds]);
    all.extend(pid.iter().flat_map(|pid| ["--broker-pid", pid]));
    all.extend(
        target
            .config
            .path()
            .iter()
            .flat_map(|path| ["--command-config", path]),
    );
    all.extend(words);
    typed(&all)
}

/// The first data directory of a broker, if it tells.
fn dir_of(cluster: &mut Cluster) -> Result<Option<String>, ClientError> {
    let dirs = cluster.home().log_dirs()?;
    Ok(dirs.and_then(|dirs| dirs.paths.into_iter().next()))
}

/// What the machine can do; nothing of what cannot be measured from here.
struct Limits {
    disk: Option<Report>,
    net: Option<Report>,
    disk_limit: Option<DiskLimit>,
    network: Option<NetworkLimit>,
}

impl Limits {
    fn measure(args: &AllArgs, cluster: &mut Cluster) -> Result<Self, Failure> {
        let is_here = args.target.find_broker().is_some();
        let budget = produce::seconds(args.seconds, "seconds")?;
        let dir = match &args.data_dir {
            Some(dir) => Some(dir.clone()),
            None if is_here => dir_of(cluster)?,
            None => None,
        };
        let save_in = dir.clone().filter(|_| args.save);
        match &save_in {
            Some(dir) => save::check_data_dir(Path::new(dir))?,
            None if args.save => {
                return Err(Failure::usage(
                    "--save: the broker's data directory is not known; run this on its host, and give --data-dir",
                ));
            }
            None => {}
        }
        let measure_disk = |dir: String| {
            announce("the disk");
            disk::find_limit(Path::new(&dir), args.bytes, budget, &|_| {})
        };
        let disk = dir
            .filter(|dir| args.data_dir.is_some() || Path::new(dir).is_dir())
            .map(measure_disk)
            .transpose()?;
        let (disk_limit, disk) = disk.unzip();
        announce("the network");
        let (network, net) =
            net::find_limit(args.target.bootstrap(), args.net.as_deref(), budget / 2)?;
        if let Some(dir) = save_in.as_deref().map(Path::new) {
            disk_limit.iter().try_for_each(|it| save::disk(it, dir))?;
            if let Some(limit) = &network {
                save::network(limit, dir)?;
            }
        }
        Ok(Self {
            disk,
            net,
            disk_limit,
            network,
        })
    }

    /// Milliseconds of a small write that is flushed, and of a round trip.
    fn latency(&self, percentile: &str) -> Option<f64> {
        let flush = format!("/write_and_flush_4096_ms/{percentile}");
        let trip = format!("/round_trip_ms/{percentile}");
        Some(self.disk.as_ref()?.number(&flush)? + self.net.as_ref()?.number(&trip)?)
    }
}

/// A result beside its limit.
#[derive(Debug)]
struct Row {
    what: String,
    found: f64,
    /// `MB/s`, of which more is better, or `ms`, of which less is.
    unit: &'static str,
    limit: Option<f64>,
    limit_of: &'static str,
    bottleneck: String,
}

impl Row {
    fn share(&self) -> Option<f64> {
        let limit = self.limit?;
        let share = match self.unit {
            "ms" => limit / self.found,
            _ => self.found / limit,
        };
        share.is_finite().then_some(share)
    }

    fn cells(&self) -> [String; 5] {
        let show = |value: f64| match self.unit {
            "ms" => format!("{value:.3} ms"),
            unit => format!("{value:.0} {unit}"),
        };
        let unknown = || "not measured".to_owned();
        let limit = |limit| format!("{}: {}", self.limit_of, show(limit));
        [
            self.what.clone(),
            show(self.found),
            self.limit.map_or_else(unknown, limit),
            self.share()
                .map_or_else(String::new, |share| format!("{:.0} %", share * 100.0)),
            self.bottleneck.clone(),
        ]
    }

    fn json(&self) -> Value {
        json!({
            "what": self.what,
            "found": self.found,
            "unit": self.unit,
            "limit": self.limit,
            "limit_of": self.limit_of,
            "share": self.share(),
            "bottleneck": self.bottleneck,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_the_better_the_nearer_it_is_to_one() {
        let row = |found, unit, limit| Row {
            what: "a".to_owned(),
            found,
            unit,
            limit,
            limit_of: "disk",
            bottleneck: "b".to_owned(),
        };
        assert_eq!(row(50.0, "MB/s", Some(100.0)).share(), Some(0.5));
        assert_eq!(row(0.5, "ms", Some(0.1)).share(), Some(0.2));
        assert_eq!(row(0.0, "ms", Some(0.1)).share(), None);
        let cells = row(50.0, "MB/s", Some(100.0)).cells();
        assert_eq!(cells, ["a", "50 MB/s", "disk: 100 MB/s", "50 %", "b"]);
        let cells = row(0.5, "ms", None).cells();
        assert_eq!(cells, ["a", "0.500 ms", "not measured", "", "b"]);
    }
}

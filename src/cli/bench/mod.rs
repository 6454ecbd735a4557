//! `ringmain bench`: what this machine's disk and network can do, and what a broker makes of it.
//!
//! Reading order: [`produce`] with [`workload`], [`sender`], [`skew`] and [`request`] (encoded once, sent often), [`consume`]
//! with [`fetcher`] and [`fetching`], [`end_to_end`] (both, with [`flights`] between them), [`disk`]
//! and [`net`] (each measures a [`limit`], which [`save`] stores), [`all`], then what they share: [`load`] (duration and progress),
//! [`meter`] (processor time of both sides), [`resources`] (who was busy), [`histogram`] and [`report`].
//! Producers (over a [`pipeline`] per broker) and consumers ([`receiver`]) follow the leaders of the
//! [`target`] topic through a [`router`]. [`scale`] runs `produce` against scratch brokers, [`compare`] reads
//! saved results, and [`page`] writes `--report`.
//!
//! Deliberately absent: the ordinary client's batching. The generator sends the same bytes again
//! and again, so that a broker is measured and not the client.

mod all;
mod compare;
mod consume;
mod disk;
mod disk_report;
mod end_to_end;
mod fetcher;
mod fetching;
mod flights;
mod histogram;
mod host;
mod limit;
mod load;
mod meter;
mod net;
mod net_traffic;
mod page;
mod pipeline;
mod produce;
mod receiver;
mod report;
mod request;
mod resources;
mod results;
mod router;
mod save;
mod scale;
mod sender;
mod skew;
mod target;
mod workload;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::Failure;
use crate::base::units::parse_seconds;
use crate::client::{ClientError, Cluster, broker_settings};
use crate::command::client_config::CommandConfigArgs;
use crate::config::io::IO_BACKEND;
use crate::io::backend;
pub use all::AllArgs;
pub use consume::ConsumeArgs;
pub use disk::DiskArgs;
pub use end_to_end::EndToEndArgs;
pub use net::NetArgs;
use page::{Page, PageArgs};
pub use produce::ProduceArgs;
use report::Report;

/// Benchmark a broker, or this machine's disk and network.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain bench produce --bytes 10GiB               # throughput, with fsync before acknowledgement
  ringmain bench produce --rate 5000 --seconds 60    # latency at a fixed rate
  ringmain bench consume --loops 3 --json
  ringmain bench end-to-end --rate 20000 --partitions 100 --histogram out.hgrm
  ringmain bench disk --data-dir /var/lib/ringmain   # disk throughput and fsync latency
  ringmain bench net                                 # loopback throughput and latency
  ringmain bench all                                 # compare the broker with the hardware limits
  ringmain bench all --report run.html               # the same, and a page with charts
  ringmain bench scale --cores 0-15                  # throughput on 1, 2, 4, 8 and 16 cores
  ringmain bench compare kafka.json ringmain.json    # two results of --json")]
pub struct BenchArgs {
    #[command(subcommand)]
    command: BenchCommand,
}

#[derive(Debug, Subcommand)]
enum BenchCommand {
    /// Measure produce throughput and latency.
    Produce(ProduceArgs),
    /// Measure fetch throughput and latency.
    Consume(ConsumeArgs),
    /// Measure producer-to-consumer latency at a fixed rate.
    EndToEnd(EndToEndArgs),
    /// Measure direct I/O throughput and fsync latency.
    Disk(DiskArgs),
    /// Measure TCP throughput and round-trip time, over loopback or to another host.
    Net(NetArgs),
    /// Run all benchmarks, compare them with the hardware limits and report the bottleneck.
    All(AllArgs),
    /// Measure how throughput and CPU per record scale with the number of cores.
    Scale(scale::ScaleArgs),
    /// Compare two saved results, with their spread.
    Compare(compare::CompareArgs),
}

/// Options of both halves of the load generator.
#[derive(Debug, Clone, Args)]
struct TargetArgs {
    /// Broker address [default: 127.0.0.1:9092].
    #[arg(
        long,
        visible_alias = "bootstrap-server",
        value_name = "HOST:PORT",
        env = "RINGMAIN_BOOTSTRAP"
    )]
    bootstrap: Option<String>,
    #[command(flatten)]
    config: CommandConfigArgs,
    /// Topic to use; `produce` creates it if it is missing, with the cluster's default replication factor.
    #[arg(long, default_value = "ringmain-bench")]
    topic: String,
    /// Number of connections, each on its own thread. A thread whose partitions have several
    /// leaders connects to each of them.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1024))]
    connections: u16,
    /// How long to retry a request after a retriable error or a lost connection; 0 disables retries.
    #[arg(long, value_name = "SECONDS", default_value_t = 60.0, value_parser = parse_seconds)]
    retry_seconds: f64,
    /// Broker process ID, for reporting CPU time [default: found by port for a local broker].
    #[arg(long, value_name = "PID")]
    broker_pid: Option<u32>,
    #[command(flatten)]
    output: OutputArgs,
}

impl TargetArgs {
    fn bootstrap(&self) -> &str {
        self.config.bootstrap(self.bootstrap.as_deref())
    }

    fn connect(&self) -> Result<Cluster, ClientError> {
        let connector = self.config.connector(request::connect_options());
        Cluster::connect_with(self.bootstrap(), &connector)
    }

    /// Of the brokers that tell; both names if they differ.
    fn io_backend(&self) -> Option<String> {
        let mut cluster = self.connect().ok()?;
        let info = cluster.metadata(Some(&[])).ok()?;
        let mut names = BTreeSet::new();
        names.extend(
            broker_settings::find(&cluster, &info.brokers, &[IO_BACKEND])
                .into_iter()
                .map(|it| it.value),
        );
        names
            .into_iter()
            .reduce(|all, name| format!("{all}, {name}"))
    }

    /// The broker's process, if it runs here.
    fn find_broker(&self) -> Option<u32> {
        self.broker_pid
            .or_else(|| meter::find_listener(self.bootstrap()))
    }
}

/// Where the figures go.
#[derive(Debug, Clone, Args)]
struct OutputArgs {
    /// Print one JSON object instead of a table.
    #[arg(long)]
    json: bool,
    /// Write latencies in HdrHistogram's .hgrm format, in milliseconds. Additional histograms are
    /// written to NAME.KIND.hgrm.
    #[arg(long, value_name = "FILE")]
    histogram: Option<PathBuf>,
    #[command(flatten)]
    page: PageArgs,
}

/// Runs a benchmark and prints its report.
pub fn run(args: BenchArgs) -> Result<(), Failure> {
    match &args.command {
        BenchCommand::Produce(args) => measure_broker(&args.target, &|| produce::run(args, None)),
        BenchCommand::Consume(args) => measure_broker(&args.target, &|| consume::run(args, None)),
        BenchCommand::EndToEnd(args) => {
            measure_broker(args.target(), &|| end_to_end::run(args, None))
        }
        BenchCommand::Disk(args) => measure(&args.output, &|| {
            Ok(disk::run(args)?.with_io_backend(Some(backend::current().to_string())))
        }),
        BenchCommand::Net(args) => measure(&args.output, &|| {
            Ok(net::run(args)?.with_io_backend(Some("blocking sockets".to_owned())))
        }),
        BenchCommand::All(args) => measure_broker(&args.target, &|| all::run(args)),
        BenchCommand::Scale(args) => scale::run(args),
        BenchCommand::Compare(args) => compare::run(args),
    }
}

fn measure_broker(
    target: &TargetArgs,
    run: &dyn Fn() -> Result<Report, Failure>,
) -> Result<(), Failure> {
    measure(&target.output, &|| {
        Ok(run()?.with_io_backend(target.io_backend()))
    })
}

fn measure(output: &OutputArgs, run: &dyn Fn() -> Result<Report, Failure>) -> Result<(), Failure> {
    output.page.check()?;
    let mut report = run()?;
    report.set("host", serde_json::json!(host::this_host()));
    let printed = report.print(output).map_err(Failure::run);
    output.page.write(|| Page::of(&report))?;
    printed
}

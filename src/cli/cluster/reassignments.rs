//! `ringmain cluster reassignments`: the reassignments in progress, whichever client started them.

use clap::Args;
use serde_json::json;

use crate::reassign::report::running_text;
use crate::reassign::throttle::{self, Rate};
use crate::reassign::{elect, submit, watch};
use ringmain_base::text::counted;
use ringmain_client::Cluster;
use ringmain_client::reassignment_progress::progress;
use ringmain_command::output::{print_json, print_lines};
use ringmain_command::{ConnectArgs, Failure};

/// List, watch, throttle or cancel running replica moves.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain cluster reassignments
  ringmain cluster reassignments --throttle 200MB --watch
  ringmain cluster reassignments --cancel --throttle off")]
pub(super) struct ReassignmentsArgs {
    /// Show progress until the moves end, then elect their preferred leaders
    #[arg(long)]
    watch: bool,
    /// Return the moving partitions to their former replicas
    #[arg(long, conflicts_with = "watch")]
    cancel: bool,
    /// Only the moves of this topic
    #[arg(long)]
    topic: Option<String>,
    /// Set the throttle for all present and future moves, such as 50MB; `off` removes it
    #[arg(long, value_name = "RATE", value_parser = throttle::parse)]
    throttle: Option<Rate>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub fn run(args: &ReassignmentsArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    let mut running = cluster.with_failover(|it| {
        it.home()
            .sync_metadata()
            .and_then(|()| it.home().reassignments())
    })?;
    if let Some(topic) = &args.topic {
        cluster.topic(topic)?;
        running.retain(|(name, _), _| name == topic);
    }
    if args.cancel {
        args.connect.target(&mut cluster).announce();
        submit(
            &mut cluster,
            &running.keys().map(|it| (it, None)).collect::<Vec<_>>(),
        )?;
    }
    if let Some(rate) = args.throttle {
        throttle::set(&mut cluster, rate)?;
    }
    if args.watch {
        watch::wait(&mut cluster, &running)?;
        watch::verify(&mut cluster, &running)?;
        elect(&mut cluster, &running.keys().cloned().collect::<Vec<_>>())?;
    }
    let brokers = cluster.with_failover(Cluster::live_brokers)?;
    let moves = progress(&cluster, &brokers, &running);
    let rate = throttle::get(&mut cluster)?;
    let ended = args
        .cancel
        .then_some("cancelled")
        .or(args.watch.then_some("finished"));
    if args.json {
        return print_json(
            &json!({ "state": ended.unwrap_or("running"), "moves": moves, "throttle_bytes_per_s": rate }),
        );
    }
    let text = ended.map_or_else(
        || running_text(&moves),
        |how| format!("{} {how}", counted(moves.len() as u64, "move")),
    );
    print_lines(&format!("{text}\nthrottle: {rate}"))
}

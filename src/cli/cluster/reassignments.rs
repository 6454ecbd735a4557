//! `ringmain cluster reassignments`: the reassignments in progress, whichever client started them.

use clap::Args;
use serde_json::json;

use super::admin::locate;
use crate::reassign::report::{add_goals, balancing_text, running_text};
use crate::reassign::throttle::{self, Rate};
use crate::reassign::{elect, submit, watch};
use ringmain_base::text::counted;
use ringmain_client::Cluster;
use ringmain_client::configs::Resource;
use ringmain_client::reassignment_progress::progress;
use ringmain_command::output::{print_json, print_lines};
use ringmain_command::{ConnectArgs, Failure};
use ringmain_config::rebalance::PAUSED;

/// List, watch, throttle or cancel running replica moves, or pause the automatic ones.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain cluster reassignments
  ringmain cluster reassignments --throttle 200MB --watch
  ringmain cluster reassignments --cancel --throttle off
  ringmain cluster reassignments --pause")]
pub(super) struct ReassignmentsArgs {
    /// Show progress until the moves end, then elect their preferred leaders
    #[arg(long)]
    watch: bool,
    /// Return the moving partitions to their former replicas. Automatic moves start again unless you --pause
    #[arg(long, conflicts_with = "watch")]
    cancel: bool,
    /// Only the moves of this topic
    #[arg(long)]
    topic: Option<String>,
    /// Set the throttle for all present and future moves, such as 50MB; `off` removes it
    #[arg(long, value_name = "RATE", value_parser = throttle::parse)]
    throttle: Option<Rate>,
    /// Stop the cluster's automatic moves until --resume. Other moves go on
    #[arg(long)]
    pause: bool,
    /// Continue the automatic moves
    #[arg(long, conflicts_with = "pause")]
    resume: bool,
    /// Address of a broker's admin HTTP server, which tells the goals of automatic moves [default: the
    /// broker's host, at its configured port]
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub fn run(args: &ReassignmentsArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    if args.pause || args.resume {
        set_paused(&mut cluster, args.pause)?;
    }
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
            None,
        )?;
    }
    if let Some(rate) = args.throttle {
        throttle::set(&mut cluster, rate)?;
    }
    let measure = |cluster: &mut Cluster| -> Result<_, Failure> {
        let info = cluster.with_failover(|it| it.info())?;
        Ok(progress(cluster, &info, &running))
    };
    let mut moves = measure(&mut cluster)?;
    if args.watch {
        let awaited = running.iter().zip(&moves).map(|((name, change), it)| {
            let (change, is_automatic) = (change.clone(), it.is_automatic);
            (
                name.clone(),
                watch::Awaited {
                    change,
                    is_automatic,
                },
            )
        });
        watch::wait(&mut cluster, awaited.collect())?.verify()?;
        elect(&mut cluster, &running.keys().cloned().collect::<Vec<_>>())?;
        moves = measure(&mut cluster)?;
    }
    if args.watch || args.cancel {
        moves.iter_mut().for_each(|it| it.outlook = None);
    }
    let admin = match locate(args.admin.as_deref(), &args.connect, &mut cluster) {
        Err(_) if args.admin.is_none() => None,
        located => located?,
    };
    let balancing = admin.and_then(|(_, status)| status.cluster?.balancing);
    balancing.iter().for_each(|it| add_goals(&mut moves, it));
    let rate = throttle::get(&mut cluster)?;
    let ended = args
        .cancel
        .then_some("cancelled")
        .or(args.watch.then_some("finished"));
    if args.json {
        return print_json(
            &json!({ "state": ended.unwrap_or("running"), "moves": moves, "throttle_bytes_per_s": rate, "balancing": balancing }),
        );
    }
    let text = ended.map_or_else(
        || running_text(&moves),
        |how| format!("{} {how}", counted(moves.len() as u64, "move")),
    );
    let automatic = balancing.map_or_else(String::new, |it| format!("\n{}", balancing_text(&it)));
    print_lines(&format!("{text}\nthrottle: {rate}{automatic}"))
}

fn set_paused(cluster: &mut Cluster, is_paused: bool) -> Result<(), Failure> {
    if cluster.broker_setting(PAUSED)?.is_none() {
        return Err(Failure::run("these brokers have no automatic moves"));
    }
    // A stored key would keep a node of an earlier release from changing the cluster's settings.
    let value = is_paused.then_some("true");
    Ok(cluster.with_failover(|it| it.home().set_config(Resource::BrokerDefault, PAUSED, value))?)
}

//! `ringmain topic alter`.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::{Value, json};

use super::replication_factor;
use crate::config::ineffective_settings::warn_of_topic_settings;
use crate::config::placement::warn_of_topic;
use crate::reassign::MoveArgs;
use ringmain_base::compact::CollectCompact;
use ringmain_base::text::counted;
use ringmain_client::configs::ConfigChange;
use ringmain_client::{Cluster, TopicInfo};
use ringmain_command::Failure;
use ringmain_command::options::{ConnectArgs, distinct, parse_topic_setting};
use ringmain_command::output::{print_json, print_line};

/// Change the settings or replication factor of topics, or add partitions.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain topic alter orders --config retention.ms=86400000
  ringmain topic alter orders --unset retention.ms      # back to the default
  ringmain topic alter orders --config ringmain.pool=fast    # run it on that pool's cores
  ringmain topic alter orders --partitions 24
  ringmain topic alter orders users --replication-factor 3 --throttle 50MB

The partition count can only increase. Adding partitions can change which partition a key maps
to. Several topics are changed in turn, up to the first failure; --json then prints an array.")]
pub(super) struct AlterArgs {
    /// Names of topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// New total number of partitions
    #[arg(long, short, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Setting to change; can be repeated
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = parse_topic_setting)]
    config: Vec<(String, String)>,
    /// Setting to reset to its default; can be repeated
    #[arg(long, value_name = "NAME")]
    unset: Vec<String>,
    /// New number of replicas of each partition; waits until they are copied
    #[arg(long, short, alias = "replicas", value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..), conflicts_with_all = ["partitions", "config", "unset"])]
    replication_factor: Option<u16>,
    #[command(flatten)]
    moves: MoveArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub(super) fn run(args: &AlterArgs) -> Result<(), Failure> {
    let names = distinct(&args.topics);
    if let Some(factor) = args.replication_factor {
        let mut cluster = args.connect.connect()?;
        if !args.moves.dry_run {
            args.connect.target(&mut cluster).announce();
        }
        return replication_factor::change(&mut cluster, &names, factor.into(), &args.moves);
    }
    if args.moves.dry_run || args.moves.throttle.is_some() || args.moves.allow_fewer_racks {
        return Err(Failure::usage(
            "--dry-run, --throttle and --allow-fewer-racks need --replication-factor",
        ));
    }
    let set = args.config.iter().cloned();
    let set = set.map(|(name, value)| ConfigChange::Set(name, value));
    let unset = args.unset.iter().cloned().map(ConfigChange::Unset);
    let changes: Vec<ConfigChange> = set.chain(unset).collect();
    if changes.is_empty() && args.partitions.is_none() {
        return Err(Failure::usage(
            "nothing to change; give --config NAME=VALUE, --unset NAME, --partitions COUNT or --replication-factor COUNT",
        ));
    }
    let mut cluster = args.connect.connect()?;
    // A misspelled name changes no topic.
    let topics = names.iter().map(|it| cluster.topic(it));
    let topics = topics.collect::<Result<Vec<_>, _>>()?;
    args.connect.target(&mut cluster).announce();
    // Change all topics even if stdout has been closed.
    let (mut printed, mut altered) = (Ok(()), Vec::new());
    let result: Result<(), Failure> = topics.iter().try_for_each(|topic| {
        let done = alter(args, &mut cluster, topic, &changes)?;
        altered.push(args.json_of(topic));
        if !args.moves.json && printed.is_ok() {
            printed = print_line(&format!("topic `{}`: {done}", topic.name));
        }
        Ok(())
    });
    if !altered.is_empty() {
        warn_of_topic_settings(&mut cluster, &args.config);
    }
    if args.moves.json {
        printed = match args.topics.len() {
            1 => altered.iter().try_for_each(print_json),
            _ => print_json(&altered),
        };
    }
    result.and(printed)
}

/// Returns what was done.
fn alter(
    args: &AlterArgs,
    cluster: &mut Cluster,
    topic: &TopicInfo,
    changes: &[ConfigChange],
) -> Result<String, Failure> {
    let (name, mut done) = (&topic.name, Vec::new());
    if !changes.is_empty() {
        cluster.controller()?.alter_topic_configs(name, changes)?;
        warn_of_topic(cluster, topic, &args.config);
        done.push(format!(
            "changed {}",
            counted(changes.len() as u64, "setting")
        ));
    }
    if let Some(count) = args.partitions {
        let controller = cluster.controller()?;
        controller
            .create_partitions(name, count, args.connect.timeout_ms(), false)
            .map_err(|error| match done.is_empty() {
                true => Failure::from(error),
                false => Failure::run(format!("{error}; its settings were changed")),
            })?;
        cluster.await_metadata(name, |partitions| partitions >= count as usize);
        done.push(format!("made it {}", counted(count as u64, "partition")));
    }
    Ok(done.join(", "))
}

impl AlterArgs {
    fn json_of(&self, topic: &TopicInfo) -> Value {
        json!({
            "name": topic.name,
            "partition_count": self.partitions.map_or(topic.partitions.len(), |it| it as usize),
            "set": self.config.iter().cloned().collect_compact::<BTreeMap<_, _>>(),
            "unset": self.unset,
        })
    }
}

//! `ringmain config`: the settings of running brokers, and of groups.

mod client_metrics;
mod get;
pub(super) mod ineffective_settings;
mod log_level;
pub(super) mod placement;

use std::collections::BTreeMap;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde_json::json;

use super::controllers::ControllerArgs;
use super::topic::joined;
use ringmain_base::compact::CollectCompact;
use ringmain_client::broker_configs::Scope;
use ringmain_client::configs::{ConfigChange, ConfigSource};
use ringmain_client::{BrokerInfo, Cluster};
use ringmain_command::options::{ConnectArgs, distinct, parse_broker_setting};
use ringmain_command::output::{print_json, print_line};
use ringmain_command::{Failure, print_notice};
use ringmain_config::families::identity;
use ringmain_config::levels::is_cluster_only;
use ringmain_config::per_core::node_wide_key;
use ringmain_config::units::plain_broker_value;

/// Show and change the settings of running brokers, and of groups.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain config get                              # all settings that are not at their default
  ringmain config get log.retention.ms
  ringmain config set log.retention.ms=1d          # the default for all brokers
  ringmain config set max.connections=5000 --broker 2
  ringmain config set share.record.lock.duration.ms=45s --group workers
  ringmain config unset log.retention.ms
  ringmain config log-level ringmain.storage=debug
  ringmain config client-metrics all --metrics '*' # have clients push their metrics

A broker's own value overrides the cluster default, which overrides its configuration file. For
topic settings, see `ringmain topic alter`.")]
pub(super) struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    Get(get::GetArgs),
    Set(SetArgs),
    Unset(UnsetArgs),
    LogLevel(log_level::LogLevelArgs),
    ClientMetrics(client_metrics::ClientMetricsArgs),
}

/// Change dynamic settings of one broker or group, or the default for all brokers.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain config set log.retention.ms=1d message.max.bytes=4MiB
  ringmain config set max.connections=5000 --broker 2
  ringmain config set ringmain.core.0-3.poll.us=50 --broker 2
  ringmain config set ringmain.pool.fast.cores=2-3 ringmain.pool.fast.listeners=FAST
  ringmain config set consumer.session.timeout.ms=55s --group billing

The changes apply together, without a restart, and are stored in the cluster's metadata. Sizes and
times take units. `ringmain.core.LIST.` can precede poll.us, tail.cache.bytes, direct.bytes,
network.in.bytes, coordinator.bytes and producer.state.bytes.")]
struct SetArgs {
    /// Settings to change
    #[arg(required = true, value_name = "NAME=VALUE", value_parser = parse_broker_setting)]
    settings: Vec<(String, String)>,
    #[command(flatten)]
    target: TargetArgs,
}

/// Remove dynamic settings of one broker or group, or the default for all brokers.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain config unset log.retention.ms
  ringmain config unset max.connections --broker 2
  ringmain config unset consumer.session.timeout.ms --group billing
  ringmain config unset max.connections --broker 2 --bootstrap-controller 10.0.0.1:9093")]
struct UnsetArgs {
    /// Settings to remove
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Debug, Args)]
struct TargetArgs {
    /// Change only this broker [default: the cluster default]
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Change this consumer group or share group, which need not exist yet
    #[arg(long, conflicts_with = "broker", value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    controllers: ControllerArgs,
}

pub fn run(args: ConfigArgs) -> Result<(), Failure> {
    match args.command {
        ConfigCommand::Get(args) => get::run(&args),
        ConfigCommand::Set(args) if args.target.group.is_some() => {
            alter(&args.target, &plain_group_values(&args.settings)?, &[])
        }
        ConfigCommand::Set(args) => alter(&args.target, &args.settings, &[]),
        ConfigCommand::Unset(args) => alter(&args.target, &[], &distinct(&args.names)),
        ConfigCommand::LogLevel(args) => log_level::run(&args),
        ConfigCommand::ClientMetrics(args) => client_metrics::run(&args),
    }
}

/// A group's setting takes the units of the broker setting that it overrides.
fn plain_group_values(settings: &[(String, String)]) -> Result<Vec<(String, String)>, Failure> {
    let plain = |(name, value): &(String, String)| {
        let plain = plain_broker_value(&format!("group.{name}"), value).map_err(|it| {
            Failure::usage(format!("invalid value '{name}={value}': {}", it.reason))
        })?;
        Ok((name.clone(), plain))
    };
    settings.iter().map(plain).collect()
}

/// Returns the live brokers, or only the one with the given id. With `--bootstrap-controller`, returns voters instead.
/// Also returns the selected nodes that are down.
fn select_brokers(
    cluster: &mut Cluster,
    id: Option<i32>,
) -> Result<(Vec<BrokerInfo>, Vec<i32>), Failure> {
    let mut brokers = cluster.live_brokers()?;
    if let Some(id) = id {
        let live: Vec<i32> = brokers.iter().map(|it| it.id).collect();
        if !live.contains(&id) {
            let live = joined(&live);
            return Err(Failure::run(match cluster.uses_controllers() {
                true => format!(
                    "node {id} is none of the voters ({live}), so only it can show its settings; use --bootstrap"
                ),
                false => {
                    format!("broker {id} is unknown or not running; the live brokers are {live}")
                }
            }));
        }
        brokers.retain(|it| it.id == id);
    }
    // Controllers also list the voters that are down.
    if cluster.uses_controllers() {
        let (mut live, mut down) = (Vec::new(), Vec::new());
        for voter in brokers {
            match cluster.broker(&voter.address) {
                Ok(_) => live.push(voter),
                Err(error) if id.is_some() => return Err(error.into()),
                Err(_) => down.push(voter.id),
            }
        }
        return Ok((live, down));
    }
    match id {
        Some(_) => Ok((brokers, Vec::new())),
        None => Ok((brokers, cluster.fenced_brokers()?)),
    }
}

/// Fails if any node was down. Called after the command has done its work on the other nodes.
fn require_none_down(down: &[i32]) -> Result<(), Failure> {
    match down {
        [] => Ok(()),
        _ => Err(Failure::run(format!(
            "the nodes that are down were left out: {}; --broker selects a single node",
            joined(down)
        ))),
    }
}

fn alter(args: &TargetArgs, set: &[(String, String)], unset: &[&str]) -> Result<(), Failure> {
    let mut cluster = args.controllers.connect(&args.connect)?;
    // The active controller accepts changes for any node, whether or not the node is running.
    let brokers = match cluster.uses_controllers() {
        true => Vec::new(),
        false => select_brokers(&mut cluster, args.broker)?.0,
    };
    let own = args.broker.map(|id| {
        brokers.first().cloned().unwrap_or_else(|| BrokerInfo {
            id,
            address: cluster.home().address().to_owned(),
            rack: None,
        })
    });
    let (scope, target) = match (&own, &args.group) {
        (Some(own), _) => (Scope::Broker(own), format!("for broker {}", own.id)),
        (None, Some(group)) => (Scope::Group(group), format!("for group `{group}`")),
        (None, None) => (Scope::ClusterDefault, "as cluster default".to_owned()),
    };
    // Brokers accept the removal of any name, so a typo would look like a success.
    let stored = match cluster.uses_controllers() && own.is_some() {
        true => None,
        false => Some(cluster.broker_configs(scope)?),
    };
    let is_stored = |name: &str| {
        // A broker does not describe a value of its own that has no effect.
        (own.is_some() && is_cluster_only(name))
            || stored.as_ref().is_none_or(|stored| {
                (stored.iter())
                    .any(|it| identity(&it.name) == identity(name) && it.source == scope.source())
            })
    };
    let (removed, absent): (Vec<&str>, Vec<&str>) = unset.iter().partition(|it| is_stored(it));

    let changes: Vec<ConfigChange> = set
        .iter()
        .map(|(name, value)| ConfigChange::Set(name.clone(), value.clone()))
        .chain(
            unset
                .iter()
                .map(|name| ConfigChange::Unset((*name).to_owned())),
        )
        .collect();
    args.connect.target(&mut cluster).announce();
    let altered = cluster.alter_broker_configs(scope, &changes);
    match scope {
        Scope::Group(_) => ineffective_settings::warn_of_group_settings(
            &mut cluster,
            set,
            &args.connect.config.profile_option(),
        ),
        _ => ineffective_settings::warn_of_broker_settings(&mut cluster, set, altered.is_ok()),
    }
    altered?;
    cluster.await_broker_configs(scope, &brokers, &changes);

    let option = (args.group.as_ref()).map_or(String::new(), |it| format!(" --group {it}"));
    for name in absent {
        print_notice(&format!(
            "`{name}` was not set {target}; `ringmain config get{option}` shows where each value comes from"
        ));
    }
    if stored.is_none() && !unset.is_empty() {
        print_notice("a controller does not tell whether a name was set, so check its spelling");
    }
    let names: Vec<&str> = set.iter().map(|(name, _)| name.as_str()).collect();
    if !names.is_empty() && !brokers.is_empty() && args.group.is_none() {
        warn_of_overrides(&mut cluster, &brokers, &names, scope);
        placement::warn_of_brokers(&mut cluster, &brokers, &names);
    }
    if !names.is_empty() && cluster.uses_controllers() && matches!(scope, Scope::ClusterDefault) {
        print_notice(
            "a broker's own value overrides this default, and a controller does not tell which have one",
        );
    }
    if args.json {
        let set: BTreeMap<_, _> = set.iter().cloned().collect_compact();
        return print_json(&match &args.group {
            Some(group) => json!({ "group": group, "set": set, "unset": removed }),
            None => json!({ "broker": args.broker, "set": set, "unset": removed }),
        });
    }
    print_line(&match (names.is_empty(), removed.is_empty()) {
        (false, _) => format!("set `{}` {target}", names.join("`, `")),
        (true, false) => format!("unset `{}` {target}", removed.join("`, `")),
        (true, true) => "nothing to unset".to_owned(),
    })
}

/// Names the brokers and cores on which a new value has no effect.
fn warn_of_overrides(
    cluster: &mut Cluster,
    brokers: &[BrokerInfo],
    names: &[&str],
    scope: Scope<'_>,
) {
    for broker in brokers {
        let id = broker.id;
        let configs = match cluster.broker_configs(Scope::Broker(broker)) {
            Ok(configs) => configs,
            // The change itself has succeeded, so only warn.
            Err(error) => {
                return print_notice(&format!(
                    "cannot check broker {id} for its own values: {error}"
                ));
            }
        };
        for key in configs.iter().map(|it| &it.name) {
            if node_wide_key(key).is_some_and(|it| names.contains(&it)) {
                print_notice(&format!(
                    "on broker {id}, `{key}` still decides for its cores"
                ));
            }
        }
        let own = configs
            .iter()
            .filter(|it| it.source == ConfigSource::Broker && it.source != scope.source());
        for name in own
            .map(|it| it.name.as_str())
            .filter(|it| names.contains(it))
        {
            print_notice(&format!(
                "broker {id} keeps its own value; remove it with `ringmain config unset {name} --broker {id}`"
            ));
        }
    }
}

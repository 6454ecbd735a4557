//! `ringmain config get`.

use std::collections::BTreeMap;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde::Serialize;

use super::{require_none_down, select_brokers};
use crate::controllers::ControllerArgs;
use crate::topic::joined;
use ringmain_base::compact::CollectCompact;
use ringmain_client::broker_configs::Scope;
use ringmain_client::configs::{ConfigSource, DescribedConfig};
use ringmain_command::output::{print_json, print_line, print_lines};
use ringmain_command::{Column, ConnectArgs, Failure, Listing};
use ringmain_config::families::identity;
use ringmain_config::per_core::node_wide_key;

/// How similar a known name must be to be suggested for an unknown one (Jaro-Winkler).
const SIMILARITY_MIN: f64 = 0.9;

/// Show the settings of the brokers or of a group, and where each value comes from.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain config get                              # all settings that are not at their default
  ringmain config get --all --broker 2
  ringmain config get --cluster-default
  ringmain config get --group workers --all
  ringmain config get message.max.bytes --json | jq -r '.[0].value'

Brokers with the same value share a row. SOURCE is group, broker or cluster-default for a dynamic
value, static for the configuration file and command line, default, or overridden if the same setting
in milliseconds is in effect. DYNAMIC says whether `ringmain config set` can change the setting.")]
pub(super) struct GetArgs {
    /// Settings to show [default: those that are not at their default]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Show all settings, including defaults
    #[arg(long, conflicts_with = "names")]
    all: bool,
    /// Only this broker [default: all brokers]
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Show the stored cluster defaults instead of the values in effect
    #[arg(long, conflicts_with = "broker")]
    cluster_default: bool,
    /// Show the settings of this consumer group or share group
    #[arg(long, conflicts_with_all = ["broker", "cluster_default"], value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    controllers: ControllerArgs,
}

#[derive(Debug, Serialize)]
struct Row<'a> {
    name: &'a str,
    /// None if it is unset or sensitive.
    value: Option<&'a str>,
    source: &'static str,
    is_dynamic: bool,
    is_sensitive: bool,
    /// Empty with `--cluster-default` and `--group`.
    brokers: &'a [i32],
}

/// Each distinct setting and value, with the brokers that have it.
type Settings = BTreeMap<DescribedConfig, Vec<i32>>;

pub fn run(args: &GetArgs) -> Result<(), Failure> {
    let (settings, down) = describe(args)?;
    print(args, &settings).and(require_none_down(&down))
}

fn print(args: &GetArgs, settings: &Settings) -> Result<(), Failure> {
    let is_known = |name: &&String| {
        settings
            .keys()
            .any(|it| identity(&it.name) == identity(name))
    };
    if let Some(name) = args.names.iter().find(|it| !is_known(it)) {
        return Err(Failure::run(not_found(args, name, settings)));
    }
    let rows: Vec<Row<'_>> = settings
        .iter()
        .filter(|(config, _)| match args.names.is_empty() {
            true => args.all || (config.source != ConfigSource::Default && !is_overridden(config)),
            false => args
                .names
                .iter()
                .any(|it| identity(it) == identity(&config.name)),
        })
        .map(|(config, brokers)| Row {
            name: &config.name,
            value: config.value.as_deref(),
            source: source_name(config),
            is_dynamic: !config.is_read_only,
            is_sensitive: config.is_sensitive,
            brokers,
        })
        .collect();
    if args.json {
        return print_json(&rows);
    }
    if rows.is_empty() {
        return print_line(match args.cluster_default {
            true => "no cluster default is set",
            false => "all settings have their defaults; --all shows them",
        });
    }
    if args.group.is_some() {
        let mut listing = Listing::new(&["NAME", "SOURCE", "VALUE"].map(Column::Text));
        for row in rows {
            listing.row([row.name, row.source, row.value.unwrap_or("-")]);
        }
        return print_lines(&listing.text());
    }
    // The value is last because it can be long.
    let mut listing =
        Listing::new(&["NAME", "BROKERS", "SOURCE", "DYNAMIC", "VALUE"].map(Column::Text));
    for row in rows {
        let dynamic = if row.is_dynamic { "yes" } else { "no" };
        let absent = if row.is_sensitive { "(hidden)" } else { "-" };
        listing.row([
            row.name,
            &joined(row.brokers),
            row.source,
            dynamic,
            row.value.unwrap_or(absent),
        ]);
    }
    print_lines(&listing.text())
}

/// Also returns the nodes that are down.
fn describe(args: &GetArgs) -> Result<(Settings, Vec<i32>), Failure> {
    let mut cluster = args.controllers.connect(&args.connect)?;
    let group = args.group.as_deref().map(Scope::Group);
    if let Some(scope) = group.or(args.cluster_default.then_some(Scope::ClusterDefault)) {
        let configs = cluster.broker_configs(scope)?;
        let settings = configs.into_iter().map(|it| (it, Vec::new()));
        return Ok((settings.collect_compact(), Vec::new()));
    }
    let mut settings = Settings::new();
    let (brokers, down) = select_brokers(&mut cluster, args.broker)?;
    for broker in brokers {
        for config in cluster.broker_configs(Scope::Broker(&broker))? {
            settings.entry(config).or_default().push(broker.id);
        }
    }
    Ok((settings, down))
}

fn not_found(args: &GetArgs, name: &str, settings: &Settings) -> String {
    if node_wide_key(name).is_some() {
        return format!(
            "`{name}` is not set; `ringmain cluster status --cores` shows the values in effect on each core"
        );
    }
    if args.cluster_default {
        return format!(
            "`{name}` has no cluster default; `ringmain config get {name}` shows the value in effect"
        );
    }
    let nearest = settings
        .keys()
        .map(|it| (strsim::jaro_winkler(&it.name, name), &it.name))
        .filter(|(similarity, _)| *similarity >= SIMILARITY_MIN)
        .max_by(|a, b| a.0.total_cmp(&b.0));
    let (kind, option) = match &args.group {
        Some(group) => ("group", format!("--group {group} ")),
        None => ("broker", String::new()),
    };
    let advice = match nearest {
        Some((_, nearest)) => format!("did you mean `{nearest}`?"),
        None => format!("`ringmain config get {option}--all` lists them"),
    };
    format!("there is no {kind} setting `{name}`; {advice}")
}

/// If `log.retention.ms` is set dynamically, Ringmain also reports the dynamic source for `log.retention.hours`,
/// together with a value that is no longer in effect.
fn is_overridden(config: &DescribedConfig) -> bool {
    matches!(
        config.source,
        ConfigSource::Broker | ConfigSource::ClusterDefault
    ) && config.is_read_only
        && [".hours", ".minutes"]
            .iter()
            .any(|unit| config.name.ends_with(unit))
}

fn source_name(config: &DescribedConfig) -> &'static str {
    match config.source {
        _ if is_overridden(config) => "overridden",
        ConfigSource::Topic => "topic",
        ConfigSource::Group => "group",
        ConfigSource::Broker => "broker",
        ConfigSource::ClusterDefault => "cluster-default",
        ConfigSource::Static => "static",
        ConfigSource::Default => "default",
        ConfigSource::Unknown => "unknown",
    }
}

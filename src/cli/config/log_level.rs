//! `ringmain config log-level`.

use std::collections::BTreeMap;

use clap::Args;
use serde::Serialize;

use super::{require_none_down, select_brokers};
use crate::controllers::ControllerArgs;
use crate::topic::joined;
use ringmain_client::broker_configs::Scope;
use ringmain_client::configs::ConfigChange;
use ringmain_command::options::{ConnectArgs, distinct, parse_pair};
use ringmain_command::output::{print_json, print_lines};
use ringmain_command::{Column, Failure, Listing};

/// Show or change the log levels of running brokers.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain config log-level
  ringmain config log-level ringmain.storage=debug --broker 2
  ringmain config log-level --unset ringmain.storage

The levels are trace, debug, info, warn, error and fatal. A change lasts until the broker restarts.")]
pub(super) struct LogLevelArgs {
    /// Levels to set
    #[arg(value_name = "LOGGER=LEVEL", value_parser = parse_pair)]
    levels: Vec<(String, String)>,
    /// Let a logger inherit its level again; may be repeated
    #[arg(long, value_name = "LOGGER")]
    unset: Vec<String>,
    /// Only this broker [default: all brokers]
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    controllers: ControllerArgs,
}

#[derive(Debug, Serialize)]
struct Row {
    logger: String,
    level: String,
    brokers: Vec<i32>,
}

pub fn run(args: &LogLevelArgs) -> Result<(), Failure> {
    let set = args.levels.iter();
    let set = set.map(|(logger, level)| ConfigChange::Set(logger.clone(), level.to_uppercase()));
    let unset = distinct(&args.unset).into_iter().map(str::to_owned);
    let changes: Vec<ConfigChange> = set.chain(unset.map(ConfigChange::Unset)).collect();

    let mut cluster = args.controllers.connect(&args.connect)?;
    let mut levels = BTreeMap::<_, Vec<i32>>::new();
    let (brokers, down) = select_brokers(&mut cluster, args.broker)?;
    for broker in brokers {
        if !changes.is_empty() {
            cluster.alter_broker_configs(Scope::Loggers(&broker), &changes)?;
        }
        for config in cluster.broker_configs(Scope::Loggers(&broker))? {
            let key = (config.name, config.value.unwrap_or_default());
            levels.entry(key).or_default().push(broker.id);
        }
    }
    let rows = levels.into_iter().map(|((logger, level), brokers)| Row {
        logger,
        level,
        brokers,
    });
    if args.json {
        return print_json(&rows.collect::<Vec<_>>()).and(require_none_down(&down));
    }
    let mut listing = Listing::new(&["LOGGER", "BROKERS", "LEVEL"].map(Column::Text));
    for row in rows {
        listing.row([row.logger, joined(&row.brokers), row.level]);
    }
    print_lines(&listing.text()).and(require_none_down(&down))
}

//! The BROKER_LOGGER resource (KIP-412): this node's log levels. They are not stored.

use std::collections::BTreeSet;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use tracing::level_filters::LevelFilter;

use super::{Refusal, invalid_request};
use crate::broker::errors::{ResponseError, text};
use ringmain_base::NodeId;
use ringmain_base::compact::CollectCompact;
use ringmain_base::text::shortened;
use ringmain_config::alter::{Change, Operation, checked_operations};
use ringmain_observability::logging::levels::{self, LEVELS, Loggers, ROOT};

const DYNAMIC_BROKER_LOGGER_CONFIG: i8 = 6;

/// Validated level changes.
pub(super) struct LevelChanges {
    loggers: &'static Loggers,
    levels: Vec<(String, Option<LevelFilter>)>,
}

impl LevelChanges {
    pub(super) fn apply(&self) {
        self.loggers.change(&self.levels);
    }
}

fn loggers_of(node: NodeId, name: &str) -> Result<&'static Loggers, Refusal> {
    if name != node.to_string() {
        return invalid_request(format!(
            "Each node serves its own loggers only. This is node {node}, but the request names `{}`.",
            shortened(name)
        ));
    }
    match levels::loggers() {
        Some(loggers) => Ok(loggers),
        None => invalid_request("The program that embeds this broker controls its log.".to_owned()),
    }
}

pub(super) fn describe(node: NodeId, resource: DescribeConfigsResource) -> DescribeConfigsResult {
    let result = match configs(node, &resource) {
        Ok(configs) => DescribeConfigsResult::default().with_configs(configs),
        Err(Refusal { code, message }) => DescribeConfigsResult::default()
            .with_error_code(code.code())
            .with_error_message(Some(message)),
    };
    result
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name)
}

fn configs(
    node: NodeId,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, Refusal> {
    let mut levels = loggers_of(node, &resource.resource_name)?.list();
    if let Some(keys) = resource
        .configuration_keys
        .as_ref()
        .filter(|it| !it.is_empty())
    {
        let keys: BTreeSet<&str> = keys.iter().map(|key| key.as_str()).collect_compact();
        levels.retain(|logger, _| keys.contains(logger.as_str()));
    }
    let configs = levels.iter().map(|(logger, level)| {
        DescribeConfigsResourceResult::default()
            .with_name(text(logger))
            .with_value(Some(text(level)))
            .with_config_source(DYNAMIC_BROKER_LOGGER_CONFIG)
    });
    Ok(configs.collect())
}

pub(super) fn check(node: NodeId, name: &str, changes: &[Change]) -> Result<LevelChanges, Refusal> {
    let operations = checked_operations(changes)?;
    let loggers = loggers_of(node, name)?;
    let known = loggers.list();
    let mut levels = Vec::new();
    for (logger, operation) in operations {
        let level = match operation {
            Operation::Append(_) | Operation::Subtract(_) => {
                return invalid_request("A log level can only be set or deleted.".to_owned());
            }
            _ if !known.contains_key(logger) => {
                let names: Vec<String> = known.into_keys().collect();
                let message = format!(
                    "There is no logger `{}`; the loggers are {}.",
                    shortened(logger),
                    names.join(", ")
                );
                return Err(Refusal::new(ResponseError::InvalidConfig, &message));
            }
            Operation::Set(level) => Some(parse_level(level)?),
            Operation::Delete if logger == ROOT => {
                let message = "The root logger's level cannot be deleted; set another one.";
                return invalid_request(message.to_owned());
            }
            Operation::Delete => None,
        };
        levels.push((logger.to_owned(), level));
    }
    Ok(LevelChanges { loggers, levels })
}

fn parse_level(name: &str) -> Result<LevelFilter, Refusal> {
    let found = LEVELS.iter().find(|(it, _)| *it == name);
    found.map(|(_, level)| *level).ok_or_else(|| {
        let names = LEVELS.map(|(name, _)| name).join(", ");
        let message = format!(
            "`{}` is not a log level; use one of {names}.",
            shortened(name)
        );
        Refusal::new(ResponseError::InvalidConfig, &message)
    })
}

//! The settings whose value in force is not the one that some nodes have themselves.

use serde::{Deserialize, Serialize};

use crate::controller::node_files::stored_file;
use crate::controller::retention_files::{NodeRetention, unreported_brokers};
use crate::image::{ELECTION_SETTINGS, MetadataImage, Overrides};
use ringmain_base::NodeId;
use ringmain_config::BrokerSettings;
use ringmain_config::levels::BALANCING_SETTINGS;
use ringmain_config::retention::{RETENTION_SETTINGS, RetentionSetting};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DifferingSetting {
    pub name: String,
    pub in_force: String,
    pub cause: Cause,
    /// What the nodes have themselves. A node whose value does not count is left out.
    pub values: Vec<NodesValue>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The nodes' files differ.
    Files,
    /// The value comes from a node that has left.
    FormerNode,
    /// A node runs a release that does not report the setting.
    EarlierRelease,
    /// Per-broker values are stored. Only those are listed.
    PerBroker,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodesValue {
    /// `None` if it is unknown.
    pub value: Option<String>,
    pub nodes: Vec<i32>,
}

type Values = Vec<(NodeId, Option<String>)>;

/// `in_force` are the [`layers_in_force`](super::layers_in_force) on this node.
pub fn find(image: &MetadataImage, in_force: &BrokerSettings) -> Vec<DifferingSetting> {
    let Some(common) = image.election_defaults() else {
        return Vec::new();
    };
    let mut found = Vec::new();
    let stored = |node| Some((node, NodeRetention::stored(common, node)?));
    let known: Vec<_> = image.nodes().filter_map(stored).collect();
    for setting in &RETENTION_SETTINGS {
        let value = setting.value_of(in_force);
        let per_broker = per_broker(image, |it| setting.value_in(it));
        // Beside a cluster default, a per-broker value is worth a report even if it is the one in force.
        let default = setting.value_in(image.broker_default_overrides());
        let cause = if has_other(&per_broker, default.as_ref().unwrap_or(&value)) {
            Some((Cause::PerBroker, per_broker))
        } else if default.is_none() {
            of_retention_files(image, common, &known, setting, &value)
        } else {
            None
        };
        found.extend(cause.map(|it| differing(setting.name, value, it)));
    }
    for name in ELECTION_SETTINGS.into_iter().chain(BALANCING_SETTINGS) {
        let value = printed(in_force, name);
        let value_in =
            |entries: &Overrides| printed(&BrokerSettings::from_static(entries.clone()), name);
        let per_broker = per_broker(image, |it| it.contains_key(name).then(|| value_in(it)));
        if has_other(&per_broker, &value) {
            found.push(differing(name, value, (Cause::PerBroker, per_broker)));
        } else if ELECTION_SETTINGS.contains(&name)
            && !image.broker_default_overrides().contains_key(name)
        {
            let files = election_files(image, common, name).into_iter();
            let values = Vec::from_iter(files.map(|(node, it)| (node, Some(value_in(&it)))));
            if has_other(&values, &value) {
                found.push(differing(name, value, (Cause::Files, values)));
            }
        }
    }
    found
}

fn of_retention_files(
    image: &MetadataImage,
    common: &Overrides,
    known: &[(NodeId, NodeRetention)],
    setting: &RetentionSetting,
    in_force: &str,
) -> Option<(Cause, Values)> {
    let mut values = Values::new();
    for (node, retention) in known {
        let if_unset = image.broker(*node).map(|_| setting.default_value());
        let value = retention.value(setting).or(if_unset);
        values.extend(value.map(|it| (*node, Some(it))));
    }
    let safest = setting.safest(values.iter().filter_map(|it| it.1.clone()));
    let unreported: Values = unreported_brokers(image, common)
        .map(|it| (it, None))
        .collect();
    let is_suspended =
        in_force == setting.cautious_default() && in_force != setting.default_value();
    let cause = match safest {
        Some(safest) if safest == in_force => {
            has_other(&values, in_force).then_some(Cause::Files)?
        }
        _ if is_suspended && !unreported.is_empty() => Cause::EarlierRelease,
        Some(_) if unreported.is_empty() => Cause::FormerNode,
        _ => return None,
    };
    values.extend(unreported);
    Some((cause, values))
}

/// The known files of each role in which some file has the setting.
fn election_files(
    image: &MetadataImage,
    common: &Overrides,
    name: &str,
) -> Vec<(NodeId, Overrides)> {
    let files = image
        .nodes()
        .filter_map(|it| Some((it, stored_file(common, it)?)));
    let roles: (Vec<_>, Vec<_>) = files.partition(|it| image.broker(it.0).is_some());
    let roles = [roles.0, roles.1].into_iter();
    let roles = roles.filter(|files| files.iter().any(|it| it.1.contains_key(name)));
    roles.flatten().collect()
}

fn per_broker(image: &MetadataImage, value_in: impl Fn(&Overrides) -> Option<String>) -> Values {
    let value = |node| Some((node, Some(value_in(image.broker_overrides(node))?)));
    image.nodes().filter_map(value).collect()
}

fn has_other(values: &Values, in_force: &str) -> bool {
    values.iter().any(|it| it.1.as_deref() != Some(in_force))
}

fn printed(settings: &BrokerSettings, name: &str) -> String {
    settings
        .value(name)
        .map_or_else(String::new, |it| it.to_string())
}

fn differing(name: &str, in_force: String, (cause, of_nodes): (Cause, Values)) -> DifferingSetting {
    let mut values: Vec<NodesValue> = Vec::new();
    for (node, value) in of_nodes {
        match values.iter_mut().find(|it| it.value == value) {
            Some(same) => same.nodes.push(node.0),
            None => values.push(NodesValue {
                value,
                nodes: vec![node.0],
            }),
        }
    }
    DifferingSetting {
        name: name.to_owned(),
        in_force,
        cause,
        values,
    }
}

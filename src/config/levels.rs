//! The dynamic broker settings that have no effect when they are set for one node.

use super::families::setting_of;
use super::rebalance::{
    DISK_PERCENT_MAX, LEADER_RACKS, MODE, NODE_MOVES_MAX, NODE_TIMEOUT, PAUSED,
};
use super::retention::RETENTION_SETTINGS;
use super::table::Support;

/// The broker settings that elections depend on. All nodes of a cluster take them from the metadata.
pub const ELECTION_SETTINGS: [&str; 3] = [
    "log.flush.interval.messages",
    "min.insync.replicas",
    "unclean.leader.election.enable",
];

/// The settings with which the active controller plans automatic moves. Its file counts for all nodes.
pub const BALANCING_SETTINGS: [&str; 6] = [
    DISK_PERCENT_MAX,
    LEADER_RACKS,
    MODE,
    NODE_MOVES_MAX,
    NODE_TIMEOUT,
    PAUSED,
];

/// What a node is, as far as that decides which of its own settings have an effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeKind {
    SingleNode,
    BrokerOfCluster,
    DedicatedController,
}

/// Whether all nodes of a cluster use one value of this setting.
pub fn is_cluster_only(name: &str) -> bool {
    ELECTION_SETTINGS.contains(&name)
        || BALANCING_SETTINGS.contains(&name)
        || RETENTION_SETTINGS.iter().any(|it| it.name == name)
}

impl NodeKind {
    /// Why `key` cannot be set for one node of this kind, or `None` if it can.
    pub fn refusal(self, key: &str) -> Option<String> {
        let setting = setting_of(key)?;
        let is_balancing = BALANCING_SETTINGS.contains(&key);
        let needs_default = match self {
            // A single node also places replicas on its own disks.
            Self::SingleNode => is_balancing && key != DISK_PERCENT_MAX,
            Self::BrokerOfCluster | Self::DedicatedController => is_cluster_only(key),
        };
        if needs_default {
            let of_topic = match is_balancing && key != LEADER_RACKS {
                true => "",
                false => ", or on a topic",
            };
            return Some(format!(
                "{key} must be the same on all brokers; set it as the default for all brokers{of_topic}."
            ));
        }
        // An inert setting is accepted at every level, with a warning.
        let is_for_brokers = setting.support == Support::Effective
            && !setting.name.starts_with("ssl.")
            && !setting.name.starts_with("sasl.");
        (self == Self::DedicatedController && is_for_brokers).then(|| {
            format!(
                "{key} has no effect on a dedicated controller; set it for a broker, or as the default for all brokers."
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_accepted_for_one_node_only_where_it_has_an_effect() {
        use NodeKind::*;
        for (key, expected) in [
            (MODE, [false, false, false]),
            (LEADER_RACKS, [false, false, false]),
            (DISK_PERCENT_MAX, [true, false, false]),
            ("log.retention.ms", [true, false, false]),
            ("min.insync.replicas", [true, false, false]),
            ("ringmain.rebalance.throttled.rate", [true, true, false]),
            ("ringmain.core.0.poll.us", [true, true, false]),
            ("listener.name.a.ssl.keystore.location", [true, true, true]),
            ("num.replica.fetchers", [true, true, true]),
        ] {
            let kinds = [SingleNode, BrokerOfCluster, DedicatedController];
            assert_eq!(kinds.map(|it| it.refusal(key).is_none()), expected, "{key}");
        }
    }

    #[test]
    fn the_lists_name_only_settings() {
        let retention = RETENTION_SETTINGS.map(|it| it.name);
        for name in [&ELECTION_SETTINGS[..], &BALANCING_SETTINGS, &retention].concat() {
            assert!(setting_of(name).is_some(), "{name}");
        }
    }
}

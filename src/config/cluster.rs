//! The settings of the metadata quorum and of replication.
//!
//! A node is clustered if `controller.quorum.voters` names another node, if it has [bootstrap
//! servers](super::bootstrap), or if it is a dedicated controller. Otherwise it opens no controller listener and the
//! rules for peers do not apply, so Kafka's single-node files work unchanged.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::bootstrap;
use super::endpoint::Endpoint;
use super::error::Problem;
use super::layers::BrokerSettings;
use super::listeners::{
    PROTOCOL_MAP, client_listener_index, client_listeners, controller_listener,
    implicit_controller_listener, security_protocol,
};
use super::security::SecurityProtocol;
use ringmain_base::NodeId;
use ringmain_base::versions::{METADATA_LEVELS, VersionRange};

#[cfg(test)]
mod tests;

pub(super) const VOTERS: &str = "controller.quorum.voters";
pub const CORDONED: &str = "ringmain.cordoned";
const SELECTOR: &str = "replica.selector.class";
const RACK_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
const PROTOCOL: &str = "security.inter.broker.protocol";
const ROLES: &str = "process.roles";
const HEARTBEAT: &str = "broker.heartbeat.interval.ms";
const SESSION: &str = "broker.session.timeout.ms";
const ELECTION: &str = "controller.quorum.election.timeout.ms";
const LAG: &str = "replica.lag.time.max.ms";
const SOCKET: &str = "replica.socket.timeout.ms";
const CHECKPOINT: &str = "replica.high.watermark.checkpoint.interval.ms";

/// Shorter timers would keep a core busy.
const TIMER_MS_MIN: u64 = 10;
/// Keeps sums of durations from overflowing.
const TIMER_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Fixed at startup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterConfig {
    /// In the configured order; empty on a single node. Once a cluster has formed, the metadata log determines the
    /// voters.
    pub voters: Vec<(NodeId, Endpoint)>,
    /// Empty on a single node, and if `voters` is set.
    pub bootstrap_servers: Vec<Endpoint>,
    /// `None` on a single node.
    pub controller_listener: Option<ControllerListener>,
    /// False on a dedicated controller, which has no shards and no client listeners.
    pub has_broker_role: bool,
    /// An index into `BrokerConfig::client_listeners`; 0 if there are none.
    pub inter_broker_listener: usize,
    /// The metadata levels that this release supports. Not a setting.
    pub metadata_levels: VersionRange,
    pub heartbeat_interval: Duration,
    pub session_timeout: Duration,
    pub election_timeout: Duration,
    /// `None` does not move leadership back to preferred replicas.
    pub leader_rebalance_interval: Option<Duration>,
    pub controlled_shutdown: bool,
    /// Whether leaders send consumers to a follower in their rack.
    pub has_rack_selector: bool,
    pub replica_lag_max: Duration,
    pub replica_socket_timeout: Duration,
    pub replica_fetch_backoff: Duration,
    pub high_watermark_checkpoint_interval: Duration,
    pub replica_fetch_bytes_max: usize,
    pub replica_fetch_response_bytes_max: usize,
    pub internal_topics: InternalTopics,
}

/// The replication settings of the coordinators' internal topics, given enough brokers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InternalTopics {
    pub offsets_replicas: usize,
    pub transactions_replicas: usize,
    pub transactions_min_in_sync: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControllerListener {
    pub bind: Endpoint,
    /// Where peers connect. For a voter it is its entry in the voter list.
    pub advertised: Endpoint,
}

impl ClusterConfig {
    pub fn is_clustered(&self) -> bool {
        self.controller_listener.is_some()
    }

    /// Whether this node is its own only bootstrap server, and so forms a cluster by itself.
    pub fn is_standalone(&self) -> bool {
        let own = self.controller_listener.as_ref();
        own.is_some_and(|own| self.bootstrap_servers == std::slice::from_ref(&own.advertised))
    }

    /// Fills in the port of a controller listener that `listeners` leaves out.
    pub fn set_bound_controller_port(&mut self, port: u16) {
        if let Some(own) = self
            .controller_listener
            .as_mut()
            .filter(|it| it.bind.port == 0)
        {
            (own.bind.port, own.advertised.port) = (port, port);
        }
    }

    /// The name of the setting through which this node finds the quorum, for messages.
    pub fn quorum_setting(&self) -> &'static str {
        match self.bootstrap_servers.is_empty() {
            true => VOTERS,
            false => bootstrap::SERVERS,
        }
    }

    pub(super) fn from_settings(settings: &BrokerSettings, node: NodeId) -> Result<Self, Problem> {
        let reader = settings.reader();
        let millis = |key| {
            Duration::from_millis(reader.limit(key).unwrap_or(0).max(TIMER_MS_MIN)).min(TIMER_MAX)
        };
        let rebalance =
            Duration::from_secs(reader.unsigned("leader.imbalance.check.interval.seconds"));
        if settings
            .static_entries
            .get(CORDONED)
            .is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
        {
            return Err(Problem::unusable(
                CORDONED,
                "is kept in the cluster's metadata; remove the key and use `ringmain cluster decommission`",
            ));
        }
        let joins_one_voter = joins_one_voter(settings, node);
        let config = Self {
            voters: voters(settings, joins_one_voter)?,
            bootstrap_servers: match joins_one_voter {
                true => Vec::new(),
                false => bootstrap::servers(settings)?,
            },
            controller_listener: None,
            has_broker_role: has_broker_role(settings),
            inter_broker_listener: 0,
            metadata_levels: METADATA_LEVELS,
            heartbeat_interval: millis(HEARTBEAT),
            session_timeout: millis(SESSION),
            election_timeout: millis(ELECTION),
            leader_rebalance_interval: reader
                .boolean("auto.leader.rebalance.enable")
                .then_some(rebalance.min(TIMER_MAX)),
            controlled_shutdown: reader.boolean("controlled.shutdown.enable"),
            has_rack_selector: has_rack_selector(settings)?,
            replica_lag_max: millis(LAG),
            replica_socket_timeout: millis(SOCKET),
            replica_fetch_backoff: millis("replica.fetch.backoff.ms"),
            high_watermark_checkpoint_interval: millis(CHECKPOINT),
            replica_fetch_bytes_max: reader.unsigned("replica.fetch.max.bytes"),
            replica_fetch_response_bytes_max: reader.unsigned("replica.fetch.response.max.bytes"),
            internal_topics: InternalTopics {
                offsets_replicas: reader.unsigned("offsets.topic.replication.factor"),
                transactions_replicas: reader.unsigned("transaction.state.log.replication.factor"),
                transactions_min_in_sync: reader.unsigned("transaction.state.log.min.isr"),
            },
        };
        match config.clone().with_listeners(settings, node) {
            // These errors arise only with security settings, where the node must not fall back to running alone.
            Err(
                problem @ Problem::Unusable {
                    key: PROTOCOL_MAP | PROTOCOL,
                    ..
                },
            ) => Err(problem),
            // For compatibility, such a file runs as a single node even if its other cluster settings are invalid.
            Err(_)
                if bootstrap::lists_only_itself(settings)
                    && config.voters.is_empty()
                    && config.has_broker_role
                    && has_controller_role(settings) =>
            {
                Ok(Self {
                    bootstrap_servers: Vec::new(),
                    ..config
                })
            }
            result => result,
        }
    }

    fn with_listeners(mut self, settings: &BrokerSettings, node: NodeId) -> Result<Self, Problem> {
        let listener = if !self.voters.is_empty() {
            let own = self.voters.iter().find(|(id, _)| *id == node);
            check_role(settings, VOTERS, node, own.is_some())?;
            implicit_controller_listener(settings)
                .unwrap_or_else(|| controller_listener(settings, own.map(|(_, address)| address)))
        } else if !self.bootstrap_servers.is_empty() {
            let own = bootstrap::own_entry(settings, &self.bootstrap_servers);
            check_role(settings, bootstrap::SERVERS, node, own.is_some())?;
            implicit_controller_listener(settings)
                .unwrap_or_else(|| bootstrap::listener(settings, own))
        } else if !self.has_broker_role {
            let listener = bootstrap::listener_of_only_voter(settings)?;
            self.bootstrap_servers = vec![listener.advertised.clone()];
            Ok(listener)
        } else {
            return Ok(self);
        };
        check_timers(settings)?;
        self.controller_listener = Some(listener?);
        if self.has_broker_role {
            self.inter_broker_listener = inter_broker_listener(settings)?;
        }
        Ok(self)
    }
}

/// Whether the voter list has exactly one voter, which is not this node, and the bootstrap servers name no other node.
pub(super) fn joins_one_voter(settings: &BrokerSettings, node: NodeId) -> bool {
    let [entry] = &settings.reader().list(VOTERS)[..] else {
        return false;
    };
    let id = entry
        .split_once('@')
        .and_then(|(id, _)| id.trim().parse().ok());
    let is_other = id.is_some_and(|id| NodeId(id) != node) || !has_controller_role(settings);
    is_other && !entry.is_empty() && bootstrap::lists_only_itself(settings)
}

fn voters(
    settings: &BrokerSettings,
    joins_one_voter: bool,
) -> Result<Vec<(NodeId, Endpoint)>, Problem> {
    let reader = settings.reader();
    let entries = reader.list(VOTERS);
    if entries.len() < 2 && !joins_one_voter {
        return Ok(Vec::new());
    }
    let mut voters: Vec<(NodeId, Endpoint)> = Vec::new();
    for entry in &entries {
        let sentence = match parse_voter(entry) {
            None => format!(
                "expects ID@HOST:PORT such as 1@10.0.0.1:9093, found `{}`",
                entry.escape_debug()
            ),
            Some((id, address)) if address.is_wildcard() || address.port == 0 => format!(
                "gives node {id} the address `{address}`, which no node can connect to; name its host and port"
            ),
            Some((id, _)) if voters.iter().any(|(other, _)| *other == id) => {
                format!("names node {id} twice; give each node its own `node.id`")
            }
            Some((_, address)) if voters.iter().any(|(_, other)| *other == address) => {
                format!("names {address} twice; give each node its own address")
            }
            Some(voter) => {
                voters.push(voter);
                continue;
            }
        };
        return Err(Problem::unusable(VOTERS, sentence));
    }
    Ok(voters)
}

/// Formats the voters as a value of `controller.quorum.voters`.
pub fn format_voters(voters: &[(NodeId, Endpoint)]) -> String {
    let entries = voters.iter().map(|(id, address)| format!("{id}@{address}"));
    entries.collect::<Vec<_>>().join(",")
}

pub(super) fn parse_voter(entry: &str) -> Option<(NodeId, Endpoint)> {
    let (id, address) = entry.split_once('@')?;
    let id = id.parse().ok().filter(|id| *id >= 0)?;
    Some((NodeId(id), address.parse().ok()?))
}

pub(super) fn has_controller_role(settings: &BrokerSettings) -> bool {
    let roles = settings.reader().list(ROLES);
    roles.is_empty() || roles.iter().any(|role| role == "controller")
}

pub(super) fn has_broker_role(settings: &BrokerSettings) -> bool {
    let roles = settings.reader().list(ROLES);
    roles.is_empty() || roles.iter().any(|role| role == "broker")
}

fn check_role(
    settings: &BrokerSettings,
    list: &'static str,
    node: NodeId,
    is_listed: bool,
) -> Result<(), Problem> {
    if !is_listed || has_controller_role(settings) {
        return Ok(());
    }
    let remedy = match list {
        VOTERS => "choose another `node.id`",
        _ => "remove this node from the list",
    };
    let sentence = format!(
        "names this node ({node}), but `{ROLES}` has no `controller`; add that role, or {remedy}"
    );
    Err(Problem::unusable(list, sentence))
}

fn has_rack_selector(settings: &BrokerSettings) -> Result<bool, Problem> {
    match settings.reader().text(SELECTOR).as_deref() {
        None | Some("") => Ok(false),
        Some(RACK_SELECTOR) => Ok(true),
        Some(_) => Err(Problem::unusable(
            SELECTOR,
            format!("can only be `{RACK_SELECTOR}`: Java classes cannot be loaded"),
        )),
    }
}

fn check_timers(settings: &BrokerSettings) -> Result<(), Problem> {
    let reader = settings.reader();
    for key in [HEARTBEAT, SESSION, ELECTION, LAG, SOCKET, CHECKPOINT] {
        if reader.limit(key).unwrap_or(0) < TIMER_MS_MIN {
            return Err(Problem::unusable(
                key,
                format!("has to be {TIMER_MS_MIN} or more"),
            ));
        }
    }
    let (heartbeat, session) = (reader.integer(HEARTBEAT), reader.integer(SESSION));
    if session <= heartbeat {
        let sentence = format!(
            "({session}) has to be more than `{HEARTBEAT}` ({heartbeat}), or healthy brokers would be fenced"
        );
        return Err(Problem::unusable(SESSION, sentence));
    }
    Ok(())
}

pub(super) fn inter_broker_listener(settings: &BrokerSettings) -> Result<usize, Problem> {
    const NAME: &str = "inter.broker.listener.name";
    let reader = settings.reader();
    let wanted = reader
        .text(PROTOCOL)
        .and_then(|it| SecurityProtocol::from_name(&it));
    let wanted = wanted.unwrap_or_default();
    let listeners = client_listeners(settings)?;
    let protocol = |index: usize| security_protocol(settings, &listeners[index].name);
    if let Some(name) = reader.text(NAME) {
        let index = client_listener_index(settings, NAME, &name)?;
        if settings.is_explicit(PROTOCOL) && protocol(index) != wanted {
            let sentence = format!(
                "is {wanted}, but `{NAME}` names a listener of protocol {}; set only one of the two",
                protocol(index)
            );
            return Err(Problem::unusable(PROTOCOL, sentence));
        }
        return Ok(index);
    }
    let matching: Vec<usize> = (0..listeners.len())
        .filter(|it| protocol(*it) == wanted)
        .collect();
    // Kafka takes the listener that is named after the protocol. Clusters without security have always used the first.
    if wanted == SecurityProtocol::Plaintext && matching.len() == listeners.len() {
        return Ok(0);
    }
    match matching
        .iter()
        .find(|it| listeners[**it].name == wanted.name())
    {
        Some(index) => Ok(*index),
        None if !settings.is_explicit(PROTOCOL) => Ok(0),
        None => matching.first().copied().ok_or_else(|| {
            let sentence = format!(
                "is {wanted}, but no client listener has that protocol; add one to `listeners`"
            );
            Problem::unusable(PROTOCOL, sentence)
        }),
    }
}

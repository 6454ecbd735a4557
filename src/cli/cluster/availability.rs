//! Which nodes are down, and whether there is a controller, for the text of `ringmain cluster status`.
//!
//! Metadata omits a fenced broker, and keeps listing a dead one until the controller has fenced it, which never happens
//! without a quorum. Without admin HTTP, the command uses the Kafka protocol, where any request may be denied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::ResponseError::{NotController, NotLeaderOrFollower, RequestTimedOut};

use super::Report;
use super::replication::Replication;
use ringmain_base::compact::CollectCompact;
use ringmain_client::{Client, ClientError, Cluster, ClusterInfo, TopicInfo};
use ringmain_status::cluster::{BrokerRow, BrokerState, lacks_spare_replica};

/// A controller that takes longer counts as absent.
const TIMEOUT: Duration = Duration::from_secs(5);
const MIN_IN_SYNC: &str = "min.insync.replicas";
const TOPICS_PER_REQUEST: usize = 500;

#[derive(Debug, Default)]
pub(super) struct Availability {
    /// The fenced brokers and their addresses. Kafka before 4.0 does not report the addresses.
    pub fenced: BTreeMap<i32, Option<String>>,
    /// The unfenced brokers that do not respond, with the reason.
    pub unreachable: BTreeMap<i32, String>,
    /// The brokers that respond to other nodes, but not to this host, with the reason.
    pub unreachable_from_here: BTreeMap<i32, String>,
    /// The nodes that have responded, plus the uncontacted nodes that the controller lists as active.
    pub running: BTreeSet<i32>,
    pub lacks_controller: bool,
    pub under_min_isr_partitions: Vec<String>,
    pub no_spare_replica_topics: Vec<String>,
}

impl Availability {
    /// `uncontacted` are the brokers that are not fenced and to which this command does not connect.
    pub fn of(replication: &Replication, uncontacted: &[BrokerRow]) -> Self {
        let fenced = replication.fenced_brokers.iter();
        let lacks_controller = replication.quorum.controller.is_none();
        let controllers = replication.dedicated_controllers.iter();
        let active = controllers.filter(|it| it.state == BrokerState::Active);
        let active = active
            .map(|it| it.id)
            .chain(uncontacted.iter().map(|it| it.id));
        Self {
            fenced: fenced
                .map(|it| (it.id, Some(it.address.clone())))
                .collect_compact(),
            // Only a controller can record that a node is down.
            running: active.filter(|_| !lacks_controller).collect_compact(),
            lacks_controller,
            under_min_isr_partitions: replication.under_min_isr_partitions.clone(),
            no_spare_replica_topics: replication.no_spare_replica_topics.clone(),
            ..Self::default()
        }
    }

    /// `failed` are the brokers to which this command could not connect.
    pub fn find(
        cluster: &Cluster,
        home: &str,
        info: &ClusterInfo,
        report: &Report,
        mut failed: BTreeMap<i32, ClientError>,
    ) -> Self {
        let mut found = match (&report.replication, &report.node) {
            (Some(replication), _) => Self::of(replication, &[]),
            // A standalone node.
            (None, Some(_)) => Self::default(),
            (None, None) => connect_separately(cluster, home).map_or_else(
                |_| Self::default(),
                |mut it| Self::query_broker(&mut it, info),
            ),
        };
        for id in info.brokers.iter().map(|it| it.id) {
            if found.fenced.contains_key(&id) {
                continue;
            }
            // This host may have no route to a node that the others reach.
            let is_reached_by_peer = report.reported.as_ref().is_some_and(|problems| {
                let mut problems = problems.iter().filter(|it| it.node_id == Some(id));
                !problems.any(|it| matches!(&*it.kind, "node_unreachable" | "node_down"))
            });
            match failed.remove(&id).map(|it| reason(&it)) {
                Some(reason) if !is_reached_by_peer => drop(found.unreachable.insert(id, reason)),
                reason => {
                    found
                        .unreachable_from_here
                        .extend(reason.map(|it| (id, it)));
                    found.running.insert(id);
                }
            }
        }
        found
    }

    fn query_broker(client: &mut Client, info: &ClusterInfo) -> Self {
        let partitions = info.topics.iter().flat_map(|it| &it.partitions);
        let replicas = partitions.flat_map(|it| &it.replicas);
        let absent = replicas.filter(|id| info.broker(**id).is_none());
        let mut fenced: BTreeMap<_, _> = absent.map(|id| (*id, None)).collect_compact();
        let registered = client.registered_brokers().unwrap_or_default().into_iter();
        fenced.extend(
            registered
                .filter(|it| it.is_fenced)
                .map(|it| (it.id, Some(it.address))),
        );
        let under_min_isr_partitions = under_min_isr(client, info);
        let no_spare_replica_topics = without_spare_replica(client, info);
        // Last, because the connection is lost if it times out.
        let lacks_controller = match client.describe_quorum() {
            Ok(quorum) => quorum.controller < 0,
            Err(ClientError::Timeout { .. }) => true,
            Err(ClientError::Refused { code, .. }) => {
                [RequestTimedOut, NotController, NotLeaderOrFollower]
                    .iter()
                    .any(|it| it.code() == code)
            }
            Err(_) => info.controller.is_none(),
        };
        Self {
            fenced,
            lacks_controller,
            under_min_isr_partitions,
            no_spare_replica_topics,
            ..Self::default()
        }
    }

    pub fn is_down(&self, id: i32) -> bool {
        self.fenced.contains_key(&id) || self.unreachable.contains_key(&id)
    }
}

/// Opens a separate connection for requests that a broker forwards to the controller. Without a quorum, such a request
/// blocks all later ones on its connection to Kafka.
pub(super) fn connect_separately(cluster: &Cluster, home: &str) -> Result<Client, ClientError> {
    let timeout = TIMEOUT.min(cluster.options().timeout);
    cluster.connector().with_timeout(timeout).connect(home)
}

/// Formats the error without the client's advice, which is about `--bootstrap`.
fn reason(error: &ClientError) -> String {
    match error {
        ClientError::Connect { source, .. } | ClientError::Lost { source, .. } => {
            source.to_string()
        }
        ClientError::Timeout { after, .. } => format!("no response within {after:?}"),
        ClientError::Resolve { reason, .. } => reason.clone(),
        other => other.to_string(),
    }
}

/// Leaves out the topics whose settings the user may not describe.
pub(super) fn under_min_isr(client: &mut Client, info: &ClusterInfo) -> Vec<String> {
    let lacking = |topic: &TopicInfo| -> Vec<(i32, usize)> {
        let led = topic.partitions.iter().filter(|it| it.leader.is_some());
        let lacking = led.filter(|it| it.in_sync.len() < it.replicas.len());
        lacking.map(|it| (it.index, it.in_sync.len())).collect()
    };
    let topics = info.topics.iter().map(|it| (&*it.name, lacking(it)));
    let topics: BTreeMap<_, _> = topics.filter(|it| !it.1.is_empty()).collect_compact();
    let names: Vec<&str> = topics.keys().copied().collect();
    let mut found = Vec::new();
    for (topic, min) in min_in_sync(client, &names) {
        let lacking = topics.get(&*topic).into_iter().flatten();
        let below = lacking.filter(|it| it.1 < min);
        found.extend(below.map(|(index, _)| format!("{topic}-{index}")));
    }
    found
}

/// Leaves out the same topics as [`under_min_isr`].
pub(super) fn without_spare_replica(client: &mut Client, info: &ClusterInfo) -> Vec<String> {
    let fewest_replicas = |topic: &TopicInfo| {
        let counts = topic.partitions.iter().map(|it| it.replicas.len());
        counts.filter(|it| *it > 1).min()
    };
    let topics = (info.topics.iter()).filter_map(|it| Some((&*it.name, fewest_replicas(it)?)));
    let topics: BTreeMap<_, _> = topics.collect_compact();
    let names: Vec<&str> = topics.keys().copied().collect();
    let mut found = min_in_sync(client, &names);
    found.retain(|(topic, min)| {
        (topics.get(&**topic)).is_some_and(|replicas| lacks_spare_replica(*replicas, *min))
    });
    found.into_iter().map(|(topic, _)| topic).collect()
}

/// Each topic's configured `min.insync.replicas`, if the user may describe it.
fn min_in_sync(client: &mut Client, topics: &[&str]) -> Vec<(String, usize)> {
    let mut found = Vec::new();
    for names in topics.chunks(TOPICS_PER_REQUEST) {
        let described = client.describe_topics_configs(names, Some(&[MIN_IN_SYNC]));
        for (topic, configs) in described.unwrap_or_default() {
            let config = configs
                .into_iter()
                .flatten()
                .find(|it| it.name == MIN_IN_SYNC);
            let min: Option<usize> = config.and_then(|it| it.value?.parse().ok());
            found.extend(min.map(|it| (topic, it)));
        }
    }
    found
}

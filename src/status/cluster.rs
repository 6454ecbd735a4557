//! The quorum, brokers and replication as this node knows them, for `/v1/status`, `/metrics` and the console.

use std::collections::BTreeMap;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::{MetricType, gauge::ConstGauge};
use prometheus_client::registry::Registry;
use serde::{Deserialize, Serialize};

use super::balancing::BalancingStatus;
use super::state::AdminState;
use ringmain_base::NodeId;
use ringmain_base::compact::SortCompact;
use ringmain_cluster::MetadataImage;
use ringmain_cluster::controller::internal_topics::Shortfall;
use ringmain_cluster::image::NO_LEADER;
use ringmain_cluster::settings::differences::DifferingSetting;
use ringmain_config::Endpoint;
use ringmain_engine::shard::ReplicaLag;
use ringmain_observability::registry::append_text;

/// Partitions are named as `topic-0`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ClusterStatus {
    pub quorum: QuorumSummary,
    pub brokers: Vec<BrokerStatus>,
    /// The addresses are those of the controller listeners. A controller that is down, starting or stopping counts as
    /// fenced.
    pub dedicated_controllers: Vec<BrokerStatus>,
    pub under_replicated_partitions: Vec<String>,
    pub under_min_isr_partitions: Vec<String>,
    pub leaderless_partitions: Vec<String>,
    pub single_copy_topics: Vec<String>,
    /// See [`lacks_spare_replica`]. Releases up to 0.5.0 do not send it.
    #[serde(default)]
    pub no_spare_replica_topics: Vec<String>,
    /// 0.3.0 and 0.4.0 do not send it.
    #[serde(default)]
    pub short_internal_topics: Vec<Shortfall>,
    /// Releases up to 0.5.0 do not send it.
    #[serde(default)]
    pub differing_settings: Vec<DifferingSetting>,
    pub cordoned_brokers: Vec<i32>,
    /// 0.3.0 and 0.4.0 do not send it.
    #[serde(default, with = "super::balancing::in_node_status")]
    pub balancing: Option<BalancingStatus>,
    pub(crate) reassigning_partitions: Vec<String>,
    /// This node's replicas that are outside their ISR.
    pub own_replicas_out_of_sync: Vec<String>,
    /// The followers that are behind in partitions that this node leads, the furthest first.
    pub replica_lag: Vec<FollowerLag>,
    #[serde(skip)]
    own: OwnCounts,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct QuorumSummary {
    pub controller: Option<i32>,
    pub term: u64,
    pub voters: Vec<i32>,
    pub learners: Vec<i32>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BrokerStatus {
    pub id: i32,
    pub address: String,
    pub state: BrokerState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BrokerState {
    Active,
    ShuttingDown,
    Fenced,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FollowerLag {
    pub partition: String,
    pub follower: i32,
    pub records: u64,
}

/// A line of `ringmain cluster status`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BrokerRow {
    pub id: i32,
    pub address: String,
    pub rack: Option<String>,
    /// The number of partitions that the broker leads, and of replicas that it holds.
    pub leads: usize,
    pub holds: usize,
}

impl BrokerRow {
    /// Returns a row for each unfenced broker, as in a Metadata response.
    pub fn all(image: &MetadataImage) -> Vec<Self> {
        let partitions = || image.topics().flat_map(|it| &it.partitions);
        let brokers = image.brokers().filter(|it| !it.fenced);
        let rows = brokers.map(|broker| Self {
            id: broker.id.0,
            address: Endpoint {
                host: broker.host.clone(),
                port: broker.port,
            }
            .to_string(),
            rack: broker.rack.clone(),
            leads: partitions().filter(|it| it.leader == broker.id).count(),
            holds: image.replica_count(broker.id),
        });
        rows.collect()
    }
}

/// Counts only the partitions that this node leads, so that the metrics of all nodes add up.
#[derive(Debug, Clone, Default)]
struct OwnCounts {
    is_controller: bool,
    under_replicated: usize,
    under_min_isr: usize,
    lag_max: BTreeMap<NodeId, u64>,
}

/// Whether a partition is replicated, and yet takes no writes with `acks=all` while any one replica is down.
pub fn lacks_spare_replica(replicas: usize, min_in_sync: usize) -> bool {
    replicas > 1 && replicas <= min_in_sync
}

/// Why a partition has no leader although the broker of its sole replica runs.
pub fn why_sole_replica_is_offline(broker: i32) -> String {
    format!("its only replica is damaged or on a failed disk; see the log of broker {broker}")
}

const UNCLEAN_ELECTION: &str =
    "set the topic's unclean.leader.election.enable=true, which loses records";

/// Why a partition has no leader, and which brokers to start. `down` are its replicas that are not available.
pub fn why_leaderless(replicas: &[i32], in_sync: &[i32], down: &[i32]) -> String {
    let list = |brokers: &[i32]| {
        let brokers: Vec<String> = brokers.iter().map(ToString::to_string).collect();
        brokers.join(", ")
    };
    let alive = replicas.iter().filter(|replica| !down.contains(replica));
    let alive: Vec<i32> = alive.copied().collect();
    // With eligible leader replicas (KIP-966), the ISR can be empty.
    let awaited = if in_sync.is_empty() { down } else { in_sync };
    if awaited.is_empty() {
        format!(
            "no replica is known to have all records; unless an election follows shortly, {UNCLEAN_ELECTION}"
        )
    } else if alive.is_empty() {
        format!(
            "none of its replicas is there; start broker {}",
            list(replicas)
        )
    } else {
        format!(
            "only broker {} is there, and was not in sync; start broker {}. Only if that cannot be done, {UNCLEAN_ELECTION}",
            list(&alive),
            list(awaited)
        )
    }
}

impl ClusterStatus {
    /// A single node counts as its own controller.
    pub fn of(state: &AdminState, image: &MetadataImage) -> Self {
        let node = state.node_id();
        let quorum = state.quorum().unwrap_or_else(|| QuorumSummary {
            controller: Some(node.0),
            voters: vec![node.0],
            ..QuorumSummary::default()
        });
        Self {
            short_internal_topics: state.short_internal_topics(image),
            differing_settings: state.differing_settings(image),
            balancing: Some(BalancingStatus::of(image, &state.rebalance_config())),
            ..Self::new(node, image, quorum, &[])
        }
    }

    pub(super) fn new(
        node: NodeId,
        image: &MetadataImage,
        quorum: QuorumSummary,
        lag: &[ReplicaLag],
    ) -> Self {
        let brokers = image.brokers().map(|broker| BrokerStatus {
            id: broker.id.0,
            address: Endpoint {
                host: broker.host.clone(),
                port: broker.port,
            }
            .to_string(),
            state: match image.registration(broker.id) {
                _ if broker.fenced => BrokerState::Fenced,
                Some(it) if it.is_shutting_down => BrokerState::ShuttingDown,
                _ => BrokerState::Active,
            },
        });
        let controllers = image.dedicated_controllers().map(|(id, it)| BrokerStatus {
            id: id.0,
            address: it.inter_broker.to_string(),
            state: match image.is_in_service(id) {
                true => BrokerState::Active,
                false => BrokerState::Fenced,
            },
        });
        let mut status = Self {
            quorum,
            brokers: brokers.collect(),
            dedicated_controllers: controllers.collect(),
            cordoned_brokers: image
                .brokers()
                .filter(|it| image.is_cordoned(it.id))
                .map(|it| it.id.0)
                .collect(),
            ..Self::default()
        };
        status.own.is_controller = status.quorum.controller == Some(node.0);
        status.add_partitions(node, image);
        for &ReplicaLag {
            key,
            follower,
            records,
        } in lag
        {
            let most = status.own.lag_max.entry(follower).or_default();
            *most = records.max(*most);
            if let Some(topic) = image.topic_by_id(key.topic_id).filter(|_| records > 0) {
                let partition = format!("{}-{}", topic.name, key.partition);
                status.replica_lag.push(FollowerLag {
                    partition,
                    follower: follower.0,
                    records,
                });
            }
        }
        status
            .replica_lag
            .sort_compact_by_key(|lag| std::cmp::Reverse(lag.records));
        status
    }

    fn add_partitions(&mut self, node: NodeId, image: &MetadataImage) {
        for topic in image.topics() {
            if topic.partitions.iter().any(|it| it.replicas.len() == 1) {
                self.single_copy_topics.push(topic.name.to_string());
            }
            let mut lacks_spare = false;
            for (index, partition) in (0..).zip(&topic.partitions) {
                let name = || format!("{}-{index}", topic.name);
                let reassignment = image.reassignment(topic.key(index));
                let replicas = reassignment.map_or(&partition.replicas, |it| &it.original);
                let min_in_sync = image.min_in_sync(topic.key(index));
                lacks_spare |= lacks_spare_replica(replicas.len(), min_in_sync);
                if reassignment.is_some() {
                    self.reassigning_partitions.push(name());
                }
                if partition.replicas.contains(&node) && !partition.isr.contains(&node) {
                    self.own_replicas_out_of_sync.push(name());
                }
                let own = usize::from(partition.leader == node);
                if partition.leader == node {
                    for follower in partition.replicas.iter().filter(|it| **it != node) {
                        self.own.lag_max.entry(*follower).or_default();
                    }
                }
                if partition.leader == NO_LEADER
                    || image.has_offline_leader(topic.key(index), partition)
                {
                    self.leaderless_partitions.push(name());
                } else if partition.isr.len() < replicas.len() {
                    self.under_replicated_partitions.push(name());
                    self.own.under_replicated += own;
                    if partition.isr.len() < min_in_sync {
                        self.under_min_isr_partitions.push(name());
                        self.own.under_min_isr += own;
                    }
                }
            }
            if lacks_spare {
                self.no_spare_replica_topics.push(topic.name.to_string());
            }
        }
    }

    pub fn brokers_in(&self, state: BrokerState) -> impl Iterator<Item = &BrokerStatus> {
        self.brokers.iter().filter(move |it| it.state == state)
    }

    pub(crate) fn fenced_controllers(&self) -> impl Iterator<Item = &BrokerStatus> {
        let controllers = self.dedicated_controllers.iter();
        controllers.filter(|it| it.state == BrokerState::Fenced)
    }

    pub fn append_metrics(self, text: &mut String) {
        let mut registry = Registry::with_prefix("ringmain");
        registry.register_collector(Box::new(self));
        append_text(text, &registry);
    }
}

impl Collector for ClusterStatus {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let (quorum, own) = (&self.quorum, &self.own);
        let gauges = [
            (
                "quorum_controller_id",
                "Node id of the controller; -1 if this node knows none",
                i64::from(quorum.controller.unwrap_or(-1)),
            ),
            (
                "quorum_is_controller",
                "1 on the controller, otherwise 0",
                own.is_controller.into(),
            ),
            (
                "quorum_term",
                "Raft term; it rises with each controller election",
                quorum.term as i64,
            ),
            (
                "quorum_voters",
                "Voters of the metadata quorum",
                quorum.voters.len() as i64,
            ),
            (
                "active_brokers",
                "Brokers that are neither fenced nor shutting down",
                self.brokers_in(BrokerState::Active).count() as i64,
            ),
            (
                "fenced_brokers",
                "Brokers that the controller takes to be down",
                self.brokers_in(BrokerState::Fenced).count() as i64,
            ),
            (
                "fenced_controllers",
                "Dedicated controllers that are down, starting or stopping",
                self.fenced_controllers().count() as i64,
            ),
            (
                "under_replicated_partitions",
                "Partitions led by this node with a replica outside the ISR",
                own.under_replicated as i64,
            ),
            (
                "under_min_isr_partitions",
                "Partitions led by this node whose ISR is below min.insync.replicas",
                own.under_min_isr as i64,
            ),
            (
                "leaderless_partitions",
                "Partitions of the cluster without a leader",
                self.leaderless_partitions.len() as i64,
            ),
            (
                "single_copy_topics",
                "Topics of the cluster with only one replica",
                self.single_copy_topics.len() as i64,
            ),
        ];
        for (name, help, value) in gauges {
            ConstGauge::new(value).encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Gauge,
            )?)?;
        }
        (self.balancing.iter()).try_for_each(|it| it.encode(&mut encoder))?;
        let help = "The most offsets that a follower has yet to flush, over the partitions led by this node";
        let mut family =
            encoder.encode_descriptor("replica_lag_records_max", help, None, MetricType::Gauge)?;
        for (follower, records) in &own.lag_max {
            ConstGauge::new(*records)
                .encode(family.encode_family(&[("follower", follower.to_string())])?)?;
        }
        Ok(())
    }
}

/// Returns each node's leader and replica counts.
pub fn leaders_and_replicas(image: &MetadataImage) -> BTreeMap<NodeId, (usize, usize)> {
    let mut counts: BTreeMap<NodeId, (usize, usize)> = BTreeMap::new();
    for partition in image.topics().flat_map(|topic| &topic.partitions) {
        counts.entry(partition.leader).or_default().0 += 1;
        for replica in &partition.replicas {
            counts.entry(*replica).or_default().1 += 1;
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_base::TopicId;
    use ringmain_cluster::{MetadataRecord, PartitionImage};
    use ringmain_engine::shard::messages::PartitionKey;

    #[test]
    fn a_replicated_topic_needs_more_replicas_than_its_minimum_in_each_partition() {
        for (replicas, min_in_sync, is_listed) in [
            (&[1][..], 1, false),
            (&[1], 2, false),
            (&[2], 1, false),
            (&[2], 2, true),
            (&[2], 3, true),
            (&[3], 2, false),
            (&[3], 3, true),
            (&[3, 2, 2, 3], 2, true),
        ] {
            let partition = |count: &i32| PartitionImage::new((1..=*count).map(NodeId).collect());
            let record = MetadataRecord::TopicCreated {
                id: TopicId::random(),
                name: "t".into(),
                partitions: replicas.iter().map(partition).collect(),
                overrides: [("min.insync.replicas".to_owned(), min_in_sync.to_string())].into(),
            };
            let image = MetadataImage::empty("c").with([&record]).unwrap();
            let status = ClusterStatus::new(NodeId(1), &image, QuorumSummary::default(), &[]);
            assert_eq!(
                status.no_spare_replica_topics,
                Vec::from_iter(is_listed.then_some("t")),
                "{replicas:?} {min_in_sync}"
            );
        }
    }

    #[test]
    fn lists_cover_the_cluster_and_gauges_what_the_node_leads() {
        let topic_id = TopicId::random();
        let partitions = [&[1, 2, 3][..], &[1, 2], &[2], &[]].map(|isr| PartitionImage {
            replicas: [1, 2, 3].map(NodeId).into(),
            ..PartitionImage::new(isr.iter().copied().map(NodeId).collect())
        });
        let overrides = [("min.insync.replicas".to_owned(), "2".to_owned())].into();
        let record = MetadataRecord::TopicCreated {
            id: topic_id,
            name: "t".into(),
            partitions: partitions.into(),
            overrides,
        };
        let image = MetadataImage::empty("c").with([&record]).unwrap();
        let lag = [(1, 7), (0, 0)].map(|(partition, records)| ReplicaLag {
            key: PartitionKey {
                topic_id,
                partition,
            },
            follower: NodeId(3),
            records,
        });
        let status = ClusterStatus::new(NodeId(1), &image, QuorumSummary::default(), &lag);
        assert_eq!(status.under_replicated_partitions, ["t-1", "t-2"]);
        assert_eq!(status.under_min_isr_partitions, ["t-2"]);
        assert_eq!(status.leaderless_partitions, ["t-3"]);
        assert_eq!(status.replica_lag.len(), 1);
        let mut text = String::new();
        status.append_metrics(&mut text);
        for line in [
            "quorum_controller_id -1",
            "under_replicated_partitions 1",
            "under_min_isr_partitions 0",
            "replica_lag_records_max{follower=\"3\"} 7",
        ] {
            assert!(
                text.contains(&format!("\nringmain_{line}\n")),
                "{line}: {text}"
            );
        }
    }
}

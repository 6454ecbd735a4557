//! The cluster, topics and settings of one run.

use super::balancing::BalancingPlan;
use ringmain_base::NodeId;
use ringmain_config::TopicConfig;
use ringmain_engine::partition::fetch_plan::PIPELINED_BYTES_MIN;
use ringmain_engine::replica_manager::coordinators::groups::OFFSETS_TOPIC;
use ringmain_engine::replica_manager::coordinators::transactions::TRANSACTIONS_TOPIC;
use ringmain_io::sim_disk::SimRandom;

#[derive(Debug, Clone)]
pub struct Plan {
    pub seed: u64,
    pub node_count: i32,
    /// Per node: 1 or 2.
    pub disk_count: u16,
    /// Each startup chooses these four at random, unless a scenario needs a value.
    pub shard_count: Option<u16>,
    pub direct_bytes: Option<usize>,
    pub checkpoint_interval_ms: Option<u64>,
    pub tier_cache_bytes: Option<usize>,
    /// Each begins with one partition.
    pub topics: Vec<Topic>,
    pub min_in_sync: usize,
    /// Committed records may then be lost, so the checks that need them are disabled.
    pub allows_unclean_election: bool,
    /// Above 1, records survive a kill but no power loss.
    pub flush_messages: u64,
    pub flush_ms_max: u64,
    pub replica_lag_ms_max: u64,
    pub fetch_bytes_max: usize,
    /// Configurable because no simulated response reaches the broker's threshold.
    pub pipelined_bytes_min: usize,
    /// Whether leadership returns to the preferred replicas.
    pub returns_leaders: bool,
    /// Whether nodes verify all their logs every few seconds.
    pub scrubs: bool,
    /// Followers are then notified of each commit immediately, for their consumers.
    pub has_rack_selector: bool,
    /// The percentage of ticks after which a core has no memory for another producer.
    pub full_producer_state_percent: u64,
    /// How much later than the other nodes the first leaders learn of their topics.
    pub topics_late_ms: u64,
    /// Applies to all topics that clients write to.
    pub is_tiered: bool,
    /// Without it, only DeleteRecords moves the log start of a topic with [`Cleanup::Delete`].
    pub has_retention: bool,
    /// Without it, nothing moves automatically.
    pub balancing: Option<BalancingPlan>,
}

#[derive(Debug, Clone)]
pub struct Topic {
    pub name: String,
    pub cleanup: Cleanup,
    pub replicas: Vec<NodeId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cleanup {
    Never,
    /// By retention and DeleteRecords.
    Delete,
    Compact,
    /// A coordinator's log: compacted, and rewritten by the coordinator.
    Internal,
}

pub fn pick<T: Copy>(random: &mut SimRandom, choices: &[T]) -> T {
    choices[random.below(choices.len() as u64) as usize]
}

impl Plan {
    pub fn random(seed: u64) -> Self {
        let random = &mut SimRandom::new(!seed);
        let node_count = pick(random, &[3, 3, 5]);
        let place = |random: &mut SimRandom| -> Vec<NodeId> {
            let first = random.below(node_count as u64) as i32;
            let factor = pick(random, &[2, 3, 3, 3, 3, node_count]);
            (first..first + factor)
                .map(|index| NodeId(1 + index % node_count))
                .collect()
        };
        let topics = (1..=pick(random, &[1, 2, 2])).map(|number| Topic {
            name: format!("t{number}"),
            replicas: place(random),
            cleanup: pick(random, &[Cleanup::Never, Cleanup::Delete, Cleanup::Compact]),
        });
        let mut plan = Self {
            seed,
            node_count,
            disk_count: 1,
            shard_count: None,
            direct_bytes: None,
            checkpoint_interval_ms: None,
            tier_cache_bytes: None,
            topics: topics.collect(),
            min_in_sync: pick(random, &[1, 2, 2]),
            allows_unclean_election: random.percent(10),
            flush_messages: if random.percent(10) { 20 } else { 1 },
            flush_ms_max: pick(random, &[2, 10, 30]),
            replica_lag_ms_max: pick(random, &[600, 1_200, 3_000]),
            fetch_bytes_max: pick(random, &[1, 1_000, 100_000]),
            returns_leaders: random.percent(40),
            scrubs: pick(random, &[false, true]),
            pipelined_bytes_min: pick(random, &[1, 300, PIPELINED_BYTES_MIN]),
            full_producer_state_percent: pick(random, &[0, 0, 25]),
            topics_late_ms: pick(random, &[0, 0, 400, 1_000]),
            has_rack_selector: seed % 4 < 2,
            is_tiered: false,
            has_retention: true,
            balancing: None,
        };
        if random.percent(50) {
            plan.add_coordinators(|| place(random));
        }
        plan.disk_count = pick(random, &[1, 1, 2]);
        plan
    }

    pub fn add_coordinators(&mut self, mut place: impl FnMut() -> Vec<NodeId>) {
        self.topics
            .extend([OFFSETS_TOPIC, TRANSACTIONS_TOPIC].map(|name| Topic {
                name: name.to_owned(),
                cleanup: Cleanup::Internal,
                replicas: place(),
            }));
    }

    pub fn has_coordinators(&self) -> bool {
        self.topics.iter().any(|it| it.cleanup == Cleanup::Internal)
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.node_count).map(NodeId)
    }

    pub fn cleanup_of(&self, topic: &str) -> Cleanup {
        self.topics
            .iter()
            .find(|it| it.name == topic)
            .expect("a planned topic")
            .cleanup
    }

    /// Overrides the metadata's `config`, which does not allow segments this small.
    pub fn config_of(&self, topic: &str, config: TopicConfig) -> TopicConfig {
        let cleanup = self.cleanup_of(topic);
        let mut config = TopicConfig {
            segment_bytes: match cleanup {
                Cleanup::Never | Cleanup::Delete if self.is_tiered => 700,
                Cleanup::Never | Cleanup::Internal => 6_000,
                Cleanup::Delete | Cleanup::Compact => 2_000,
            },
            index_interval_bytes: 300,
            file_delete_delay_ms: self.seed % 2,
            min_cleanable_dirty_ratio: 0.0,
            // A coordinator that loads its log must not miss a marker.
            delete_retention_ms: if cleanup == Cleanup::Internal {
                86_400_000
            } else {
                0
            },
            retention_ms: self.has_retention.then_some(4_000),
            retention_bytes: self.has_retention.then_some(4_000),
            flush_messages: self.flush_messages,
            ..config
        };
        config.cleanup_policy.compact = matches!(cleanup, Cleanup::Compact | Cleanup::Internal);
        config.cleanup_policy.delete = cleanup == Cleanup::Delete;
        config
    }
}

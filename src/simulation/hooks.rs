//! Small limits for a broker's shards, and their events for the checks.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::Bytes;

use super::broker::{Broker, Replica};
use super::mirroring::eras::MirrorEnd;
use super::records::{Record, decode};
use super::share_members::LOADED;
use ringmain_base::{Offset, PartitionKey, ShardId};
use ringmain_cluster::{MetadataImage, TopicImage};
use ringmain_config::share::{OffsetReset, ShareConfig};
use ringmain_config::tier::TierConfig;
use ringmain_config::{BrokerConfig, TopicConfig};
use ringmain_engine::partition::replica::follower::FetchError;
use ringmain_engine::partition::replication::FetchOutcome;
use ringmain_engine::partition::tier::TieringSettings;
use ringmain_engine::replica_manager::hooks::{Hooks, ReplicaEvent};
use ringmain_engine::replica_manager::startup::StoreSetup;
use ringmain_storage::backlog::BacklogSetup;
use ringmain_storage::changed::Reader;

/// The hooks of one shard.
pub struct SimHooks {
    broker: Weak<Broker>,
    /// The records of the batch that is being appended.
    producing: RefCell<Vec<Record>>,
    /// The mirror that is being appended to, before the append.
    mirroring: RefCell<MirrorEnd>,
    /// The responses that followers are applying.
    applying: RefCell<BTreeMap<PartitionKey, Applying>>,
}

struct Applying {
    replica: Replica,
    outcome: FetchOutcome,
    committed_prefix: Option<Offset>,
}

impl SimHooks {
    pub fn new(broker: &Rc<Broker>) -> Self {
        Self {
            broker: Rc::downgrade(broker),
            producing: RefCell::default(),
            mirroring: RefCell::default(),
            applying: RefCell::default(),
        }
    }

    fn broker(&self) -> Rc<Broker> {
        self.broker.upgrade().expect("a broker outlives its shards")
    }

    fn check_applied(&self, applied: Applying, result: &Result<(), FetchError>) {
        let broker = self.broker();
        let (world, node, replica) = (&broker.world, broker.node, applied.replica);
        match (result, applied.outcome) {
            (Ok(()), FetchOutcome::Diverged(_)) if !replica.is_diverged() => {
                world.trace.count(node, "truncation");
                world.check_truncation(node, &replica, applied.committed_prefix);
            }
            (Ok(()), FetchOutcome::Reset { .. }) => world.trace.count(node, "reset"),
            (_, FetchOutcome::Tiered { .. }) => {
                world.trace.count(node, "follower sent to the tier")
            }
            (Err(FetchError::Failed(reason)), _) => {
                world.trace.count(node, "failed fetch");
                world
                    .trace
                    .log(node, format_args!("fetch failed: {reason}"));
            }
            _ => {}
        }
    }
}

impl Hooks for SimHooks {
    fn topic_config(&self, broker: &BrokerConfig, topic: &TopicImage) -> TopicConfig {
        let config = TopicConfig::from_overrides(&broker.topic_defaults, &topic.overrides);
        self.broker().world.plan.config_of(&topic.name, config)
    }

    fn pipelined_bytes_min(&self) -> usize {
        self.broker().world.plan.pipelined_bytes_min
    }

    fn adjust_stores(&self, setup: &mut StoreSetup) {
        let world = &self.broker().world;
        setup.backlog = |_, _, _, _, _| BacklogSetup::SIMULATED;
        setup.core_config.tail_cache_bytes = world.pick(&[1_000, 100_000]);
        setup.core_config.direct_bytes =
            (world.plan.direct_bytes).unwrap_or_else(|| world.pick(&[400, 9_000]));
        // The small size gives pages of two entries, and saves entries early.
        setup.budgets.index_cache = setup.core_config.tail_cache_bytes;
    }

    fn adjust_tiering(&self, settings: &mut TieringSettings) {
        let world = &self.broker().world;
        *settings = TieringSettings {
            task_interval: Duration::from_millis(700),
            sweep_interval: Duration::from_millis(1_500),
            sweep_delay: Duration::from_millis(world.pick(&[0, 500])),
            backoff_max: Duration::from_millis(400),
            range_bytes: world.pick(&[1, 400, 10_000]),
            cache_bytes: (world.plan.tier_cache_bytes)
                .unwrap_or_else(|| world.pick(&[1_000, 100_000])),
        };
    }

    fn reach(&self, path: &'static str) {
        let broker = self.broker();
        broker.world.trace.count(broker.node, path);
    }

    fn round_ended(&self, shard: ShardId, image: &MetadataImage) {
        let shards = self.broker().shards();
        for store in shards
            .iter()
            .filter(|it| it.id() == shard)
            .flat_map(|it| it.replicas().stores())
        {
            for (key, replica) in store.logs.online() {
                let is_due = store.storage.changed.is_marked(Reader::Replication, key);
                assert!(
                    is_due || replica.is_sole_replica() || replica.is_idle(image),
                    "a replica has work to do and gets no tick: {key:?}"
                );
            }
        }
    }

    /// Nodes differ in what they retain and copy.
    fn tier_config(&self, config: &BrokerConfig, topic: &TopicImage) -> Option<TierConfig> {
        let world = &self.broker().world;
        let number = world.plan.seed + config.node_id.0 as u64;
        (world.plan.is_tiered && !world.is_internal(topic.key(0))).then(|| TierConfig {
            local_retention_bytes: Some([0, 1, 1_000][number as usize % 3]),
            copy_lag_ms: Some(0),
            upload_delay_ms_max: world.plan.seed.is_multiple_of(4).then_some(300),
            skips_uploaded: number.is_multiple_of(2),
            ..TierConfig::default()
        })
    }

    fn share_config(&self, config: ShareConfig) -> ShareConfig {
        ShareConfig {
            locks_max: 20,
            lock_ms: 3_000,
            deliveries_max: i16::MAX,
            offset_reset: OffsetReset::Earliest,
            ..config
        }
    }

    fn commit_timeout(&self) -> Duration {
        Duration::from_secs(3)
    }

    /// Alternate incarnations never rewrite their logs, and rely on compaction.
    fn rewrite_bytes_min(&self) -> u64 {
        [3_000, u64::MAX][self.broker().incarnation.0 as usize % 2]
    }

    /// Refreshes would hide a change that fails to mark its replica.
    fn refreshes_per_second(&self) -> usize {
        0
    }

    fn observe(&self, key: PartitionKey, event: ReplicaEvent<'_>) {
        let broker = self.broker();
        let (world, node, replica) = (&broker.world, broker.node, broker.replica(key));
        let count = |event| world.trace.count(node, event);
        match event {
            ReplicaEvent::Changing => {}
            ReplicaEvent::Ticked => {
                broker.ticked.borrow_mut().insert(key);
                return;
            }
            ReplicaEvent::Closing => {
                world.observe(&broker);
                (broker.closing.borrow_mut()).insert(key, replica.filter(|it| it.is_leader()));
            }
            ReplicaEvent::Producing(batch) => {
                let records = decode(Bytes::copy_from_slice(batch)).0;
                world
                    .history(key)
                    .expire_producer(&replica.unwrap(), records[0].producer.id);
                return *self.producing.borrow_mut() = records;
            }
            ReplicaEvent::Produced(produced) if produced.record_count == 0 => {
                return count("retry recognized");
            }
            ReplicaEvent::Produced(produced) => {
                let (leader, records) = (replica.unwrap(), self.producing.take());
                let (base, contents) = (produced.base_offset, records.iter().map(|it| it.content));
                let (epoch, mut history) = (leader.leader_epoch(), world.history(key));
                history.check_unfenced(epoch);
                history.appended(epoch, base, records[0].producer, contents);
                return history.keep_batches(&leader, base);
            }
            ReplicaEvent::Fetched(outcome) => {
                let Some(replica) = replica else { return };
                let has_diverged = matches!(outcome, FetchOutcome::Diverged(_));
                let applying = Applying {
                    committed_prefix: has_diverged
                        .then(|| world.committed_prefix(&replica))
                        .flatten(),
                    outcome: outcome.clone(),
                    replica,
                };
                return drop(self.applying.borrow_mut().insert(key, applying));
            }
            ReplicaEvent::FetchApplied(result) => {
                let applied = self.applying.borrow_mut().remove(&key);
                return applied
                    .into_iter()
                    .for_each(|it| self.check_applied(it, result));
            }
            ReplicaEvent::ShareStateLoaded => count(LOADED),
            ReplicaEvent::Mirroring => {
                let Some(replica) = replica else { return };
                self.mirroring.replace(MirrorEnd::of(&replica));
            }
            ReplicaEvent::Mirrored { is_seal } => {
                let Some(replica) = replica else { return };
                (world.history(key)).appended_mirrored(&replica, self.mirroring.take(), is_seal);
            }
            ReplicaEvent::ShareStartSaving(start) => assert!(
                replica.is_none_or(|it| world.has_accepted(it.earliest_offset()..start)),
                "a record was skipped"
            ),
            ReplicaEvent::Offline(reason) => world.check_offline(node, key, reason),
            ReplicaEvent::Unassigned => {
                broker.unassigned.borrow_mut().insert(key);
                count("replica dropped");
            }
            // It may have compacted with records that the cut has removed.
            ReplicaEvent::Rebuilding
                if replica.as_ref().is_some_and(|it| {
                    let history = world.history_of(it);
                    let is_compacted = history.era.is_over && it.log().gaps_below() > Offset::ZERO;
                    it.is_diverged() && (is_compacted || history.has_missed_cut(it))
                }) =>
            {
                count("rebuild after a cut")
            }
            ReplicaEvent::Rebuilding => {
                assert!(
                    replica.is_none_or(|it| !it.is_diverged())
                        || world.trace.count_of("foreign disk") > 0,
                    "node {node} takes its replica for one of another history"
                );
                assert!(
                    world.has_damaged_segment(node, key)
                        || world.trace.count_of("offline replica") > 0,
                    "node {node} rebuilds an intact replica"
                );
            }
            ReplicaEvent::SetAside => {
                world.machine(node).damaged.borrow_mut().remove(&key);
                count("rebuild");
            }
            ReplicaEvent::Expired { below, is_leader } => {
                if is_leader {
                    count("retention");
                    // A replica that is being closed is no longer observed.
                    let mut history = world.history(key);
                    history.log_start = history.log_start.max(below);
                }
            }
            ReplicaEvent::Compacted
                if replica.as_ref().is_some_and(|it| it.dropped_below().0 > 0) =>
            {
                count("tombstone or marker dropped")
            }
            ReplicaEvent::Compacted => count("compaction"),
            ReplicaEvent::MovedToDisk if world.is_internal(key) => {
                count("disk move of a coordinator")
            }
            ReplicaEvent::MovedToDisk => count("disk move"),
            ReplicaEvent::Appended(base, batch) => {
                let (epoch, (records, _)) =
                    (replica.unwrap().leader_epoch(), decode(batch.clone()));
                let contents = records.iter().map(|record| record.content);
                return (world.history(key)).appended(epoch, base, records[0].producer, contents);
            }
            ReplicaEvent::MarkerAppended(marker) => {
                return world
                    .history(key)
                    .appended_marker(&replica.unwrap(), marker);
            }
        }
        world.observe(&broker);
    }
}

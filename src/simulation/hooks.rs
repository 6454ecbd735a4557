//! Small segments for a broker's replica managers, and their events for the checks.

use std::time::Duration;

use super::records::decode;
use super::runtime::running_broker;
use ringmain_base::PartitionKey;
use ringmain_cluster::TopicImage;
use ringmain_config::share::{OffsetReset, ShareConfig};
use ringmain_config::tier::TierConfig;
use ringmain_config::{BrokerConfig, TopicConfig};
use ringmain_engine::replica_manager::hooks::{Hooks, ReplicaEvent};

pub struct SimHooks;

impl Hooks for SimHooks {
    fn topic_config(&self, _: &BrokerConfig, topic: &TopicImage) -> TopicConfig {
        running_broker().world.plan.config_of(&topic.name)
    }

    /// Nodes differ in what they retain and copy.
    fn tier_config(&self, config: &BrokerConfig, topic: &TopicImage) -> Option<TierConfig> {
        let world = &running_broker().world;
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
        [3_000, u64::MAX][running_broker().incarnation.0 as usize % 2]
    }

    /// Refreshes would hide a change that fails to mark its replica.
    fn refreshes_per_second(&self) -> usize {
        0
    }

    fn observe(&self, key: PartitionKey, event: ReplicaEvent<'_>) {
        let broker = running_broker();
        let (world, node, replica) = (&broker.world, broker.node, broker.replica(key));
        let count = |event| world.trace.count(node, event);
        match event {
            ReplicaEvent::Changing => {}
            ReplicaEvent::Offline(reason) => world.check_offline(node, key, reason),
            ReplicaEvent::Unassigned => {
                broker.unassigned.borrow_mut().insert(key);
                count("replica dropped");
            }
            ReplicaEvent::Rebuilding => {
                assert!(
                    replica.is_none_or(|it| !it.is_diverged())
                        || world.trace.count_of("foreign disk") > 0,
                    "node {node} takes its replica for one of another history"
                );
                assert!(
                    world.machine(node).damaged.get().is_some()
                        || world.trace.count_of("offline replica") > 0,
                    "node {node} rebuilds an intact replica"
                );
            }
            ReplicaEvent::SetAside => {
                world.machine(node).damaged.take();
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
            ReplicaEvent::HandoverFailed => count("failed handover"),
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
            ReplicaEvent::Rewritten => count("coordinator log rewritten"),
        }
        world.observe(&broker);
    }
}

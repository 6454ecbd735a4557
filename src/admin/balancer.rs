//! Keeps partitions on the cores where they belong: those that are pinned on theirs, the others so that no
//! core is busy while another is idle.
//!
//! Every interval the time that each core was busy is shared out among its partitions by what they did, and
//! [`plan`] says what should move. A partition that moved rests for a while, whatever it costs.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{debug, info, warn};

use super::state::{AdminState, MovedPartition};
use crate::base::ShardId;
use crate::cluster::MetadataImage;
use crate::cluster::balance::{CoreLoad, plan};
use crate::config::{BrokerConfig, PinnedPartition};
use crate::observability::ShardActivity;
use crate::shard::coordinators::OFFSETS_TOPIC;
use crate::shard::coordinators::transactions::TRANSACTIONS_TOPIC;
use crate::shard::messages::{Cost, PartitionKey, ShardCosts};
use crate::shard::{ShardsHandle, broker_config};

/// A pin that could not be followed is tried again after as long.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A partition that moved stays for so many intervals.
const REST_INTERVALS: u32 = 30;

/// What an append or a read takes of a core's time, and what a byte of it does. Only their ratio counts:
/// the core's time is measured.
const CALL_PICOSECONDS: u64 = 12_000_000;
const BYTE_PICOSECONDS: u64 = 600;

/// Held while a partition moves. Whoever stops the shards takes it for good.
pub type MoveTurn = Arc<Mutex<()>>;

pub struct Balancer {
    pub shards: ShardsHandle,
    pub state: AdminState,
    pub config: Arc<BrokerConfig>,
    pub turn: MoveTurn,
}

/// What is remembered between two looks.
#[derive(Default)]
struct Memory {
    activity: Vec<ShardActivity>,
    moved_at: HashMap<PartitionKey, Instant>,
    /// Why partitions stay that should move, as far as it was logged.
    obstacles: HashMap<PartitionKey, String>,
    /// Pins to cores that the broker does not run on, as far as it was logged.
    pins_without_core: BTreeSet<PinnedPartition>,
}

impl Balancer {
    /// Begins when clients are served, and runs until it is dropped.
    pub async fn run(self) {
        loop {
            let changed = self.state.changed();
            if self.state.is_serving() {
                break;
            }
            changed.await;
        }
        let mut config = Arc::clone(&self.config);
        let mut memory = Memory::default();
        let mut looked_at = Instant::now();
        loop {
            let changed = self.state.changed();
            let image = self.state.image();
            if let Ok(in_force) = broker_config(&image, &self.config) {
                config = Arc::new(in_force);
            }
            let are_all_there = self.follow_pins(&image, &config, &mut memory).await;
            let next_look = config
                .placement_interval
                .map(|interval| looked_at + interval);
            if let Some(interval) = config.placement_interval
                && next_look.is_some_and(|at| at <= Instant::now())
            {
                looked_at = Instant::now();
                self.even_out(&image, &config, interval, &mut memory).await;
                continue;
            }
            let look = async {
                match next_look {
                    Some(at) => sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            let retry = async {
                match are_all_there {
                    true => std::future::pending().await,
                    false => sleep(RETRY_PAUSE).await,
                }
            };
            tokio::select! {
                () = changed => {}
                () = look => {}
                () = retry => {}
            }
        }
    }

    /// False where a pinned partition is not on its core yet.
    async fn follow_pins(
        &self,
        image: &MetadataImage,
        config: &BrokerConfig,
        memory: &mut Memory,
    ) -> bool {
        let mut are_all_there = true;
        for pinned in &config.pinned_partitions {
            let topic = image.topic(&pinned.topic);
            let topic = topic.filter(|topic| {
                topic
                    .partition(pinned.partition)
                    .is_some_and(|it| it.replicas.contains(&config.node_id))
            });
            let shards = self.state.metrics().shards();
            let to = shards.iter().find(|shard| shard.core() == pinned.core);
            let Some(to) = to else {
                if memory.pins_without_core.insert(pinned.clone()) {
                    let cores: Vec<usize> = shards.iter().map(|shard| shard.core()).collect();
                    warn!(
                        partition = format!("{}-{}", pinned.topic, pinned.partition),
                        core = pinned.core,
                        ?cores,
                        "a pin in ringmain.placement.pinned has no effect: the broker does not run on that core; choose one of its cores"
                    );
                }
                continue;
            };
            // The topic may come later.
            let Some(topic) = topic else {
                continue;
            };
            let key = PartitionKey {
                topic_id: topic.id,
                partition: pinned.partition,
            };
            let to = ShardId(to.shard());
            if self.state.owner_of(key) != to {
                let reason = "it is pinned";
                are_all_there &= self.move_partition(image, key, to, reason, memory).await;
            }
        }
        are_all_there
    }

    async fn even_out(
        &self,
        image: &MetadataImage,
        config: &BrokerConfig,
        interval: Duration,
        memory: &mut Memory,
    ) {
        let shards = self.state.metrics().shards();
        let activity: Vec<ShardActivity> = shards.iter().map(|shard| shard.activity()).collect();
        let former = std::mem::replace(&mut memory.activity, activity.clone());
        let costs = self.shards.take_costs().await;
        if former.len() != activity.len() || costs.len() != activity.len() {
            return; // the first look
        }
        let rest = interval * REST_INTERVALS;
        memory.moved_at.retain(|_, at| at.elapsed() < rest);
        let exists = |key: &PartitionKey| image.topic_by_id(key.topic_id).is_some();
        memory.obstacles.retain(|key, _| exists(key));
        let may_move = |key: &PartitionKey| {
            let topic = image.topic_by_id(key.topic_id);
            topic.is_some_and(|topic| {
                let is_pinned = config.pinned_partitions.iter().any(|it| {
                    *it.topic == *topic.name
                        && it.partition == key.partition
                        && shards.iter().any(|shard| shard.core() == it.core)
                });
                let has_coordinator = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].contains(&&*topic.name);
                !is_pinned && !has_coordinator && !memory.moved_at.contains_key(key)
            })
        };
        let loads: Vec<_> = (former.iter().zip(&activity).zip(costs))
            .map(|((former, now), costs)| load(former, now, costs, may_move))
            .collect();
        let busy: Vec<f64> = loads.iter().map(|core| 100.0 * core.busy).collect();
        for advice in plan(loads) {
            let reason = format!(
                "core {} was busy for {:.0} % of the time and core {} for {:.0} %; it took {:.0} %",
                shards[advice.from].core(),
                busy[advice.from],
                shards[advice.to].core(),
                busy[advice.to],
                100.0 * advice.share,
            );
            let to = ShardId(shards[advice.to].shard());
            self.move_partition(image, advice.partition, to, &reason, memory)
                .await;
        }
    }

    /// True where the partition is there.
    async fn move_partition(
        &self,
        image: &MetadataImage,
        key: PartitionKey,
        to: ShardId,
        reason: &str,
        memory: &mut Memory,
    ) -> bool {
        let _turn = self.turn.lock().await;
        let from = self.state.owner_of(key);
        let topic = image.topic_by_id(key.topic_id);
        let topic = topic.map_or_else(Default::default, |topic| topic.name.to_string());
        let partition = format!("{topic}-{}", key.partition);
        let shards = self.state.metrics().shards();
        let core_of = |shard: ShardId| shards.get(usize::from(shard.0)).map_or(0, |it| it.core());
        let (from_core, to_core) = (core_of(from), core_of(to));
        match self.shards.move_partition(key, from, to).await {
            Ok(pause) => {
                info!(
                    partition,
                    from_core,
                    to_core,
                    ?pause,
                    reason,
                    "a partition moved to another core"
                );
                let moved = MovedPartition::new(partition, from_core, to_core, reason, pause);
                self.state.note_move(key, to, moved);
                memory.moved_at.insert(key, Instant::now());
                memory.obstacles.remove(&key);
                true
            }
            Err(problem) if self.state.image().topic_by_id(key.topic_id).is_none() => {
                debug!(problem, "a partition that is gone does not move");
                true
            }
            Err(problem) => {
                if memory.obstacles.get(&key) != Some(&problem) {
                    warn!(
                        partition,
                        from_core,
                        to_core,
                        reason,
                        problem,
                        "a partition stays on its core for now"
                    );
                    memory.obstacles.insert(key, problem);
                }
                false
            }
        }
    }
}

/// What a core did between two looks.
fn load(
    former: &ShardActivity,
    now: &ShardActivity,
    costs: ShardCosts,
    may_move: impl Fn(&PartitionKey) -> bool,
) -> CoreLoad<PartitionKey> {
    let grown = |of: fn(&ShardActivity) -> u64| of(now).saturating_sub(of(former)) as f64;
    // Others had the core while there was work: more is done elsewhere.
    let busy = grown(|it| it.busy_ns) + grown(|it| it.delayed_ns);
    let all = busy + grown(|it| it.polling_ns) + grown(|it| it.parked_ns);
    let busy = if all > 0.0 { busy / all } else { 0.0 };
    let weight = |cost: &Cost| {
        (cost.calls * CALL_PICOSECONDS).saturating_add(cost.bytes * BYTE_PICOSECONDS) as f64
    };
    let total: f64 = costs.partitions.iter().map(|(_, cost)| weight(cost)).sum();
    let partitions = costs.partitions.iter();
    let partitions = partitions.filter(|(key, _)| may_move(key));
    CoreLoad {
        busy,
        partitions: partitions
            .map(|(key, cost)| (*key, busy * weight(cost) / total.max(1.0)))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::TopicId;
    use crate::observability::ShardMetrics;

    #[test]
    fn a_core_s_time_is_shared_out_by_what_its_partitions_did() {
        let key = |partition| PartitionKey {
            topic_id: TopicId::ZERO,
            partition,
        };
        let former = ShardMetrics::new(0, 0).activity();
        let now = ShardActivity {
            busy_ns: 500,
            delayed_ns: 100,
            polling_ns: 50,
            parked_ns: 350,
            ..former
        };
        let costs = ShardCosts {
            shard: ShardId(0),
            partitions: vec![
                (
                    key(0),
                    Cost {
                        calls: 10,
                        bytes: 0,
                    },
                ),
                // As much again in bytes.
                (
                    key(1),
                    Cost {
                        calls: 10,
                        bytes: 200_000,
                    },
                ),
                (
                    key(2),
                    Cost {
                        calls: 10,
                        bytes: 0,
                    },
                ),
            ],
        };
        let load = load(&former, &now, costs, |key| key.partition != 2);
        assert_eq!(load.busy, 0.6);
        let shares: Vec<_> = load
            .partitions
            .iter()
            .map(|(key, share)| (key.partition, (share * 100.0).round()))
            .collect();
        assert_eq!(shares, [(0, 15.0), (1, 30.0)]);
    }
}

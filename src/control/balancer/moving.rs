//! Executes the balancer's moves, as one set per source core.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ringmain_base::log::{debug, info, warn};
use tokio::time::Instant;

use super::{Balancer, BalancerState};
use ringmain_base::{PartitionKey, ShardId};
use ringmain_status::state::MovedPartition;

/// The most partitions that move at once. Each needs an fsync, and the clients of all of them wait meanwhile.
pub(super) const MOVES_AT_A_TIME: usize = 128;

pub(super) struct Move {
    pub key: PartitionKey,
    pub to: ShardId,
    pub reason: Arc<str>,
    /// A routine move does not wait for compaction, and is logged only at debug level.
    pub is_routine: bool,
}

impl Balancer {
    /// Returns the partitions that could not be moved.
    pub(super) async fn execute_moves(
        &self,
        moves: &[Move],
        memory: &mut BalancerState,
    ) -> BTreeSet<PartitionKey> {
        let mut stayed = BTreeSet::new();
        if moves.is_empty() {
            return stayed;
        }
        let _turn = self.turn.lock().await;
        let mut sets = BTreeMap::<ShardId, Vec<&Move>>::new();
        for planned in moves {
            let from = self.state.owner_of(planned.key);
            if from != planned.to {
                sets.entry(from).or_default().push(planned);
            }
        }
        let mut handovers = Vec::new();
        for (from, set) in &sets {
            let awaits_maintenance = set.iter().any(|it| !it.is_routine);
            let owners = set.iter().map(|it| (it.key, it.to)).collect();
            handovers.push(
                self.shards
                    .move_partitions(*from, owners, awaits_maintenance),
            );
        }
        let handovers = join_all(handovers).await;
        for ((from, set), handover) in sets.into_iter().zip(handovers) {
            for planned in set {
                let outcome = match &handover {
                    Some(it) => it
                        .refused
                        .get(&planned.key)
                        .map_or(Ok(it.pause), |it| Err(it.to_string())),
                    None => Err("the node is stopping".to_owned()),
                };
                if !self.record(from, planned, outcome, memory) {
                    stayed.insert(planned.key);
                }
            }
        }
        stayed
    }

    /// Returns true if the partition has moved or no longer exists.
    fn record(
        &self,
        from: ShardId,
        planned: &Move,
        outcome: Result<Duration, String>,
        memory: &mut BalancerState,
    ) -> bool {
        let (image, key, reason) = (self.state.image(), planned.key, &*planned.reason);
        let Some(topic) = image.topic_by_id(key.topic_id) else {
            return true;
        };
        let partition = format!("{}-{}", topic.name, key.partition);
        let (from_core, to_core) = (self.core_of(from), self.core_of(planned.to));
        match &outcome {
            _ if planned.is_routine => {
                debug!(
                    partition,
                    from_core,
                    to_core,
                    reason,
                    ?outcome,
                    "a move between cores has ended"
                )
            }
            Ok(pause) => {
                info!(
                    partition,
                    from_core,
                    to_core,
                    ?pause,
                    reason,
                    "a partition moved to another core"
                );
                memory.moved_at.insert(key, Instant::now());
            }
            Err(problem) if memory.obstacles.get(&key) != Some(problem) => {
                warn!(
                    partition,
                    from_core, to_core, reason, problem, "a partition stays on its core for now"
                );
                memory.obstacles.insert(key, problem.clone());
            }
            Err(_) => {}
        }
        let Ok(pause) = outcome else { return false };
        let moved = MovedPartition::new(partition, from_core, to_core, reason, pause);
        self.state.note_move(key, planned.to, moved);
        memory.obstacles.remove(&key);
        true
    }

    pub(super) fn core_of(&self, shard: ShardId) -> usize {
        self.state
            .metrics()
            .shards()
            .get(usize::from(shard.0))
            .map_or(0, |it| it.core())
    }
}

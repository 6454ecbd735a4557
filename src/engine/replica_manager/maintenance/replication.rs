//! The periodic round over a core's replicas: ISR changes for leaders, fetchers and log starts for followers. It skips
//! idle replicas until they change.
//!
//! A leader is idle once its ISR is current, no request waits, and no replica could join. A follower is idle once it is
//! in sync and flushed. All replicas get ticks when the brokers change, a leader falls silent, or the quorum is
//! missing.

use std::collections::BTreeMap;
use std::time::Duration;

use ringmain_base::log::warn;

use crate::replica_manager::{Replica, ReplicaManager};
use ringmain_base::id_map::IdMap;
use ringmain_base::time::monotonic_now;
use ringmain_base::{NodeId, Offset, PartitionKey};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::reports::IsrChange;
use ringmain_config::cluster::ClusterConfig;
use ringmain_io::executor;
use ringmain_io::local::{Permit, Semaphore};
use ringmain_storage::changed::Reader;
use ringmain_storage::log_manager::Slot;

const CHECKPOINT_RETRY_PAUSE: Duration = Duration::from_secs(5);

/// What the task that runs the rounds remembers from one to the next.
pub(crate) struct Rounds {
    saving_log_starts: Semaphore,
    image: Option<MetadataImage>,
    /// The leader of each follower replica.
    leaders: IdMap<PartitionKey, NodeId>,
    follower_counts: BTreeMap<NodeId, usize>,
}

impl Rounds {
    pub fn new() -> Self {
        Self {
            saving_log_starts: Semaphore::new(1),
            image: None,
            leaders: IdMap::default(),
            follower_counts: BTreeMap::new(),
        }
    }

    /// The nodes that this core fetches from, as of the last round.
    pub fn followed_leaders(&self) -> Vec<NodeId> {
        let followed = self.follower_counts.iter().filter(|(_, count)| **count > 0);
        followed.map(|(leader, _)| *leader).collect()
    }

    fn set_leader(&mut self, key: PartitionKey, leader: Option<NodeId>) {
        let former = match leader {
            Some(leader) => {
                *self.follower_counts.entry(leader).or_default() += 1;
                self.leaders.insert(key, leader)
            }
            None => self.leaders.remove(&key),
        };
        if let Some(count) = former.and_then(|it| self.follower_counts.get_mut(&it)) {
            *count -= 1;
        }
    }
}

impl ReplicaManager {
    /// Returns the changes that the leaders propose. First calls `visit` with each replicated partition of the round,
    /// and the node that it should fetch from. After a change of the brokers, the round covers all partitions.
    pub(crate) async fn tick_replication(
        &self,
        rounds: &mut Rounds,
        image: &MetadataImage,
        config: &ClusterConfig,
        mut visit: impl FnMut(&Replica, Option<NodeId>),
    ) -> Vec<IsrChange> {
        let (mut isr_changes, mut log_starts) = (Vec::new(), Vec::new());
        let former = rounds.image.replace(image.clone());
        if former.is_some_and(|it| !image.has_same_brokers_and_defaults(&it)) {
            self.tick_all_next();
        }
        for key in self.stores().take_changed(Reader::Replication) {
            executor::yield_if_needed().await;
            let replica = self.get(key).ok().filter(|it| !it.is_sole_replica());
            let leader = replica
                .as_ref()
                .filter(|it| !it.is_leader())
                .and_then(|it| it.leader());
            rounds.set_leader(key, leader);
            let Some(replica) = replica else { continue };
            replica.set_announces_commits(config.has_rack_selector);
            visit(&replica, leader);
            isr_changes.extend(replica.tick(image, config.replica_lag_max, monotonic_now()));
            match replica.is_idle(image) {
                true => replica.pause_ticks(),
                false => self.stores().mark_changed(Reader::Replication, key),
            }
            if leader.is_some() {
                log_starts.extend(replica.follow_log_start().map(|start| (replica, start)));
            }
        }
        if !log_starts.is_empty()
            && let Some(permit) = rounds.saving_log_starts.try_acquire(1)
        {
            executor::spawn_local(self.clone().save_log_starts(log_starts, permit)).detach();
        }
        isr_changes
    }

    /// Makes the next round visit the idle replicas too.
    pub fn tick_all_next(&self) {
        for store in self.stores() {
            store
                .storage
                .changed
                .keep(Reader::Replication, store.logs.keys());
        }
    }

    /// The replicas with records that they or their followers have not flushed.
    pub(crate) fn lagging(&self) -> Vec<Replica> {
        let lags = |slot: &Slot<Replica>| match slot {
            Slot::Online(it) => it.is_flushing() || it.follower_lags().iter().any(|lag| lag.1 > 0),
            Slot::Offline(_) => false,
        };
        let found = self
            .stores()
            .iter()
            .flat_map(|it| it.logs.matching(Reader::Lag, lags));
        found.filter_map(|(key, _)| self.get(key).ok()).collect()
    }

    async fn save_log_starts(self, starts: Vec<(Replica, Offset)>, _permit: Permit) {
        let keys: Vec<_> = starts
            .iter()
            .map(|(partition, _)| partition.key())
            .collect();
        match self.schedule_segment_deletion(&keys).await {
            Ok(()) => starts
                .iter()
                .for_each(|(partition, start)| partition.log_start_saved(*start)),
            Err(error) => {
                warn!(%error, "cannot write the checkpoint with the followers' log starts; retrying");
                executor::sleep(CHECKPOINT_RETRY_PAUSE).await;
            }
        }
    }
}

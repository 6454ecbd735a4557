//! Fetching from followers (KIP-392): which replica the leader prefers, and when a follower serves consumers.

use super::role_state::Role;
use super::{Partition, PartitionRead, ReadInfo, SharedFile};
use crate::partition::PartitionError;
use crate::partition::state::Isolation;
use ringmain_base::{LeaderEpoch, NodeId, Offset};
use ringmain_io::disk::Disk;
use ringmain_storage::log::FirstBatch;

impl<D: Disk> Partition<D> {
    /// Sets whether a leader sends each new high watermark immediately, instead of with the next records or tick.
    pub(crate) fn set_announces_commits(&self, is_enabled: bool) {
        self.replication
            .announces_commits
            .set(is_enabled && self.is_leader());
    }

    /// On the leader: the in-sync follower among `candidates` that has `offset` and is furthest ahead.
    pub(crate) fn preferred_read_replica(
        &self,
        offset: Offset,
        leader_epoch: LeaderEpoch,
        candidates: &[NodeId],
    ) -> Option<(NodeId, ReadInfo)> {
        let (replication, state) = (self.replication.state.borrow(), self.state.borrow());
        // Any follower can read what the leader has only in the object store.
        let offset = match state.tier() {
            Some(tier) if offset >= state.earliest_offset() => offset.max(tier.end.offset),
            _ => offset,
        };
        let range = state
            .fetch_range(leader_epoch, offset, Isolation::HighWatermark)
            .ok()?;
        let Role::Leader(leadership) = &replication.role else {
            return None;
        };
        let (node, _) = leadership
            .readable_followers(offset, replication.flush.ticked_at())
            .filter(|(node, _)| {
                candidates.contains(node) && state.assignment().in_sync.contains(node)
            })
            .max_by_key(|(_, flushed)| *flushed)?;
        Some((node, ReadInfo::of(&range)))
    }

    /// [`Partition::read`] on a follower, up to its own high watermark. `is_debugging` is for a tool that compares
    /// replicas, which also reads from one that is out of sync or cut off.
    pub async fn read_on_follower(
        &self,
        offset: Offset,
        leader_epoch: LeaderEpoch,
        isolation: Isolation,
        bytes_max: usize,
        first: FirstBatch,
        is_debugging: bool,
    ) -> Result<PartitionRead<SharedFile<D>>, PartitionError> {
        let committed = self.check_serving(leader_epoch, is_debugging)?;
        let current = self.leader_epoch();
        if self.log_end() < offset && offset <= committed {
            return Err(PartitionError::OffsetNotAvailable { current });
        }
        let range = self.state.borrow().local_range(offset, isolation)?;
        // DeleteRecords has not waited for a follower that is unaware of its removal from the ISR.
        if let Role::Follower(following) = &self.replication.state.borrow().role
            && following.is_deleted_on_leader(offset)
            && !is_debugging
        {
            return Err(PartitionError::NotLeader);
        }
        let recheck = || {
            self.check_serving(current, is_debugging)?;
            // A log reset also drops the aborted transactions.
            let is_intact =
                self.log_start() <= offset && range.high_watermark <= self.high_watermark();
            is_intact.then_some(()).ok_or(PartitionError::NotLeader)
        };
        self.read_range(range, isolation, bytes_max, (first, true), recheck)
            .await
    }

    /// Returns the leader's high watermark if this follower is in the ISR and its last fetch succeeded.
    pub(super) fn check_serving(
        &self,
        claimed: LeaderEpoch,
        is_debugging: bool,
    ) -> Result<Offset, PartitionError> {
        let state = self.state.borrow();
        state.check_leader_epoch(claimed)?;
        match &self.replication.state.borrow().role {
            _ if is_debugging => Some(state.high_watermark()),
            Role::Follower(following) if state.is_in_sync() => following.matched_high_watermark,
            _ => None,
        }
        .ok_or(PartitionError::NotLeader)
    }
}

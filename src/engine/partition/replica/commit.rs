//! Waits until the ISR has replicated the leader's changes.
//!
//! **Invariant:** a batch that has reached its log fails only with a code that clients take as "possibly persisted".
//! `AppendFailure` keeps the two cases apart.

use std::time::Duration;

use super::Partition;
use super::role_state::Role;
use crate::partition::PartitionError;
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_io::disk::Disk;
use ringmain_storage::error::LogError;

/// What a request waits for. It remains valid if the replica moves to another core.
#[derive(Debug, Clone, Copy)]
pub struct CommitWait {
    pub target: CommitTarget,
    /// The wait fails in any other epoch, where other records may have these offsets.
    pub leader_epoch: LeaderEpoch,
    /// Measured by the clock of [`Partition::tick`]. Without a deadline, the wait also continues while the ISR is too
    /// small.
    pub deadline: Option<Duration>,
}

#[derive(Debug, Clone, Copy)]
pub enum CommitTarget {
    /// Records below the offset are committed.
    Records(Offset),
    /// Like `Records`, but also fsynced even if `flush.messages` relaxes flushing. Followers fsync transaction markers
    /// and internal topics.
    SyncedRecords(Offset),
    /// Every follower that a clean election can choose has saved this log start.
    LogStart(Offset),
}

/// The change may still be committed after any of these but [`PartitionError::Busy`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommitError {
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error("the in-sync replicas did not acknowledge within the request's timeout")]
    TimedOut,
    #[error(
        "the records were appended, but fewer replicas than min.insync.replicas are in sync now"
    )]
    IsrTooSmall,
    /// Wait again on the replica's new core.
    #[error("the partition moved to another core")]
    Moved,
}

/// Why a produced batch is not acknowledged. Clients act on the difference, so each variant has its own error codes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AppendFailure {
    /// This attempt has not reached the log.
    #[error(transparent)]
    NotStored(PartitionError),
    /// The batch has reached the log, or may have. It may yet be committed, here or by another leader.
    #[error("the batch may be stored, but that is not confirmed: {0}")]
    MayBeStored(CommitError),
}

impl From<CommitError> for PartitionError {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::Partition(error) => error,
            CommitError::TimedOut | CommitError::IsrTooSmall | CommitError::Moved => {
                PartitionError::NotLeader
            }
        }
    }
}

impl<D: Disk> Partition<D> {
    /// Creates a wait in the current epoch. There must be no await between the append and this call.
    pub fn commit_wait(&self, target: CommitTarget, deadline: Option<Duration>) -> CommitWait {
        CommitWait {
            target,
            leader_epoch: self.leader_epoch(),
            deadline,
        }
    }

    pub async fn wait_for(&self, wait: CommitWait) -> Result<(), CommitError> {
        let (CommitTarget::Records(end)
        | CommitTarget::SyncedRecords(end)
        | CommitTarget::LogStart(end)) = wait.target;
        self.wait_durable(end, wait.leader_epoch).await?;
        if matches!(wait.target, CommitTarget::SyncedRecords(_))
            && self.config.borrow().flush_messages > 1
        {
            self.while_leading(wait.leader_epoch, self.log.flush_through(end))
                .await?;
        }
        // A sole replica's log start is confirmed too, because a reassignment may add followers in this epoch.
        if self.is_sole_replica()
            && !matches!(wait.target, CommitTarget::LogStart(_))
            && self.check_leadership(wait.leader_epoch).is_ok()
        {
            return Ok(());
        }
        self.replication
            .waiters
            .wait(end.0, || self.outcome_of(wait))
            .await
    }

    /// Waits with a relative timeout, for callers without a clock. The timeout begins at the next tick, since the last
    /// tick may be long ago.
    pub(super) async fn wait_at_most(
        &self,
        target: CommitTarget,
        timeout: Duration,
    ) -> Result<(), CommitError> {
        let after = |time: Duration| Some(self.replication.state.borrow().flush.ticked_at() + time);
        let wait = self.commit_wait(target, after(Duration::from_nanos(1)));
        match self.wait_for(wait).await {
            Err(CommitError::TimedOut) => {
                let deadline = after(timeout);
                self.wait_for(CommitWait { deadline, ..wait }).await
            }
            outcome => outcome,
        }
    }

    /// Resolves when this replica alone has flushed what it appended below `end` in `leader_epoch` (`acks=1`).
    pub async fn wait_durable(
        &self,
        end: Offset,
        leader_epoch: LeaderEpoch,
    ) -> Result<(), PartitionError> {
        self.while_leading(leader_epoch, self.log.wait_durable(end))
            .await
    }

    /// Waits for `flush`, but fails if leadership is lost, because a former leader may truncate the awaited records.
    async fn while_leading(
        &self,
        leader_epoch: LeaderEpoch,
        flush: impl Future<Output = Result<(), LogError>>,
    ) -> Result<(), PartitionError> {
        let flush = async { flush.await.map_err(PartitionError::from) };
        if self.is_sole_replica() {
            return flush.await;
        }
        let is_deposed = || {
            self.check_leadership(leader_epoch)
                .err()
                .map(|_| Err(PartitionError::NotLeader))
        };
        futures_lite::future::or(self.replication.waiters.wait(i64::MAX, is_deposed), flush).await
    }

    pub(in crate::partition) fn outcome_of(
        &self,
        wait: CommitWait,
    ) -> Option<Result<(), CommitError>> {
        if self.replication.has_moved.get() {
            return Some(Err(CommitError::Moved));
        }
        let (mut replication, state) = (self.replication.state.borrow_mut(), self.state.borrow());
        let leadership = match &mut replication.role {
            Role::Leader(leadership) if state.check_leader_epoch(wait.leader_epoch).is_ok() => {
                leadership
            }
            _ => return Some(Err(PartitionError::NotLeader.into())),
        };
        let is_reached = match wait.target {
            CommitTarget::Records(end) | CommitTarget::SyncedRecords(end) => {
                state.high_watermark() >= end
            }
            // Another node has led since the deletion, and this replica has copied its log again.
            CommitTarget::LogStart(start)
                if state.log_start().max(state.earliest_offset()) < start =>
            {
                return Some(Err(PartitionError::NotLeader.into()));
            }
            CommitTarget::LogStart(start) => leadership.confirm_log_start(&state, start),
        };
        if is_reached {
            return Some(Ok(()));
        }
        if replication.is_cut_off {
            return Some(Err(PartitionError::NotLeader.into()));
        }
        // Each tick wakes the waiter, which requests the next tick here.
        self.replication.changed.mark();
        if replication.flush.ticked_at() >= wait.deadline? {
            return Some(Err(CommitError::TimedOut));
        }
        drop((replication, state));
        let enough_replicas = match wait.target {
            CommitTarget::Records(_) | CommitTarget::SyncedRecords(_) => self.check_in_sync(),
            CommitTarget::LogStart(start) => self.check_eligible_leaders(start),
        };
        enough_replicas.err().map(|_| Err(CommitError::IsrTooSmall))
    }

    /// Fails if a replica in the ELR lacks the log start `start`. That replica is probably down, and its election would
    /// bring the deleted records back.
    pub(super) fn check_eligible_leaders(&self, start: Offset) -> Result<(), PartitionError> {
        let (replication, state) = (self.replication.state.borrow(), self.state.borrow());
        match &replication.role {
            Role::Leader(leadership) if leadership.eligible_leader_lacks(start) => {
                Err(PartitionError::NotEnoughReplicas {
                    in_sync: state.assignment().in_sync.len(),
                    required: state.min_in_sync(),
                })
            }
            _ => Ok(()),
        }
    }
}

//! Waiting for the ISR, on whichever core has the partition.

use std::rc::Rc;
use std::time::Duration;

use crate::partition::replica::commit::{CommitError, CommitTarget, CommitWait};
use crate::partition::replica::flush_times::FlushTime;
use crate::partition::{Partition, PartitionError, Produced};
use crate::shard::calls::{Lane, PartitionCall, Replies};
use crate::shard::core::Shard;
use crate::shard::messages::{PartitionKey, ShardDisk};
use ringmain_base::limits::COMMIT_WAIT_MAX;
use ringmain_base::time::monotonic_now;
use ringmain_base::{LeaderEpoch, Offset};

/// Returns the time at which a request with this timeout stops waiting for followers.
pub(crate) fn deadline_after(timeout_ms: i32) -> Duration {
    monotonic_now()
        + Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)).min(COMMIT_WAIT_MAX)
}

/// A batch in its leader's log, not yet acknowledged.
pub(crate) struct AppendedBatch {
    pub partition: Rc<Partition<ShardDisk>>,
    pub produced: Produced,
    pub leader_epoch: LeaderEpoch,
    /// Set only if the batch also has to reach followers.
    pub(crate) flushed_ns: Option<FlushTime>,
}

impl AppendedBatch {
    pub(crate) fn commit_wait(&self, deadline: Duration) -> CommitWait {
        CommitWait {
            target: CommitTarget::Records(self.produced.last_offset.next()),
            leader_epoch: self.leader_epoch,
            deadline: Some(deadline),
        }
    }
}

/// Waits for the ISR on whichever core has the partition.
#[derive(Clone)]
pub(crate) struct AwaitCommit;

impl PartitionCall for AwaitCommit {
    const LANE: Lane = Lane::Commit;
    type Item = (PartitionKey, CommitWait);
    type Reply = Result<(), CommitError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.0
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        let waits: Vec<_> = items
            .into_iter()
            .map(|(key, wait)| (shard.replicas().get(key), wait))
            .collect();
        Box::pin(async move {
            let mut replies = Vec::with_capacity(waits.len());
            for (partition, wait) in waits {
                replies.push(async { partition?.wait_for(wait).await }.await);
            }
            replies
        })
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping.into())
    }
}

impl Shard {
    pub(crate) async fn wait_for_commit(
        self: &Rc<Self>,
        partition: &Partition<ShardDisk>,
        wait: CommitWait,
    ) -> Result<(), CommitError> {
        match partition.wait_for(wait).await {
            Err(CommitError::Moved) => Box::pin(self.wait_on_owner(partition.key(), wait)).await,
            outcome => outcome,
        }
    }

    /// Resolves when the followers in the ISR have saved the log start that DeleteRecords has set on the leader.
    pub(crate) async fn wait_for_log_start(
        self: &Rc<Self>,
        key: PartitionKey,
        start: Offset,
        deadline: Duration,
    ) -> Result<(), CommitError> {
        let wait = CommitWait {
            target: CommitTarget::LogStart(start),
            leader_epoch: LeaderEpoch::UNKNOWN,
            deadline: Some(deadline),
        };
        self.wait_on_owner(key, wait).await
    }

    async fn wait_on_owner(
        self: &Rc<Self>,
        key: PartitionKey,
        wait: CommitWait,
    ) -> Result<(), CommitError> {
        loop {
            match self.call_one(AwaitCommit, (key, wait)).await {
                Err(CommitError::Moved) => {}
                outcome => return outcome,
            }
        }
    }
}

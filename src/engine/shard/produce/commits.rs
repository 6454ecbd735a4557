//! A batch between its append and its commit.

use std::rc::Rc;
use std::time::Duration;

use crate::partition::replica::commit::{CommitTarget, CommitWait};
use crate::partition::replica::flush_times::FlushTime;
use crate::partition::{Partition, Produced};
use crate::shard::messages::ShardDisk;
use ringmain_base::LeaderEpoch;
use ringmain_base::limits::COMMIT_WAIT_MAX;
use ringmain_base::time::monotonic_now;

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

//! Waiting for the ISR, on whichever core has the partition.

use std::rc::Rc;
use std::time::Duration;

use crate::partition::replica::commit::{CommitError, CommitTarget, CommitWait};
use crate::partition::{Partition, PartitionError};
use crate::shard::calls::{Lane, PartitionCall, Replies};
use crate::shard::messages::{PartitionKey, ShardDisk};
use crate::shard::replication::Peers;
use ringmain_base::{LeaderEpoch, Offset};

/// Waits for the ISR on whichever core has the partition.
#[derive(Clone)]
pub(crate) struct AwaitCommit;

impl PartitionCall for AwaitCommit {
    const LANE: Lane = Lane::Commit;
    type Receiver = Peers;
    type Item = (PartitionKey, CommitWait);
    type Reply = Result<(), CommitError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.0
    }

    fn start(self, peers: &Rc<Peers>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        let waits: Vec<_> = items
            .into_iter()
            .map(|(key, wait)| (peers.replicas.get(key), wait))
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

impl Peers {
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

    /// Resolves when all electable followers have saved the log start that DeleteRecords has set on the leader.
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
            match self.mailbox.call_one(AwaitCommit, (key, wait)).await {
                Err(CommitError::Moved) => {}
                outcome => return outcome,
            }
        }
    }
}

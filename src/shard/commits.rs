//! The calls of clients that change a log and wait for the ISR: Produce and DeleteRecords.

use std::rc::Rc;
use std::time::Duration;

use super::calls::{Lane, PartitionCall, Replies};
use super::core::Shard;
use super::messages::{PartitionKey, ProduceItem, ShardDisk};
use crate::base::limits::COMMIT_WAIT_MAX;
use crate::base::time::monotonic_now;
use crate::base::{LeaderEpoch, Offset, TimestampMs};
use crate::coordinator::Text;
use crate::io::runtime::RealRuntime;
use crate::observability::request_trace::{AppendTimes, now_ns};
use crate::partition::admission::FirstBatch;
use crate::partition::replica::commit::{CommitError, CommitTarget, CommitWait};
use crate::partition::replica::flush_times::FlushTime;
use crate::partition::{Partition, PartitionError, Produced};
use crate::replica_manager::Store;

/// When a request with this timeout stops waiting for followers.
pub(crate) fn deadline_after(timeout_ms: i32) -> Duration {
    monotonic_now()
        + Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)).min(COMMIT_WAIT_MAX)
}

/// Appends batches, and replies when they are acknowledged.
#[derive(Clone)]
pub(crate) struct Produce {
    pub transactional_id: Option<Text>,
    pub deadline: Duration,
    /// Earlier batches of these producers, which were refused because this node did not know their partition yet.
    pub refused: Vec<FirstBatch>,
}

pub(crate) struct ProduceReply {
    pub result: Result<Produced, CommitError>,
    /// Of the whole call, on its last reply, if a batch has reached its log.
    pub times: Option<AppendTimes>,
}

impl PartitionCall for Produce {
    const LANE: Lane = Lane::Client;
    type Item = ProduceItem;
    type Reply = ProduceReply;

    fn key(item: &ProduceItem) -> PartitionKey {
        item.key
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<ProduceItem>) -> Replies<Self::Reply> {
        let started_ns = now_ns();
        for first in self
            .refused
            .into_iter()
            .filter(|first| shard.owner_of(first.key) == shard.id())
        {
            let mut admission = shard.replicas().admission();
            admission.refused_early(first, TimestampMs::now());
        }
        let count = items.len();
        let requires_all = items.iter().any(|item| item.requires_all);
        // With several disks, a slow one delays only the requests that write to it.
        let keys: Option<Vec<PartitionKey>> =
            (shard.replicas().stores().len() > 1).then(|| items.iter().map(Self::key).collect());
        let appending = match self.transactional_id {
            None => shard.append_all(items.into_iter().map(Ok)),
            Some(id) => shard.place_transactional(id, items),
        };
        let shard = Rc::clone(shard);
        Box::pin(async move {
            let batches = appending.appended().await.unwrap_or_default();
            let has_appended = batches.iter().any(Result::is_ok);
            let mut flushed_ns: Option<u64> = None;
            let mut replies = Vec::with_capacity(count);
            for batch in batches {
                let acknowledged = async {
                    let batch = batch?;
                    let end = batch.produced.last_offset.next();
                    if requires_all {
                        let wait = CommitWait {
                            target: CommitTarget::Records(end),
                            leader_epoch: batch.leader_epoch,
                            deadline: Some(self.deadline),
                        };
                        let committed = shard.wait_for_commit(&batch.partition, wait).await;
                        let flushed = batch.flushed_ns.map(|time| time.get());
                        flushed_ns = flushed_ns.max(flushed.filter(|time| *time > 0));
                        committed?;
                    } else {
                        batch
                            .partition
                            .wait_durable(end, batch.leader_epoch)
                            .await?;
                    }
                    Ok(batch.produced)
                };
                replies.push(ProduceReply {
                    result: acknowledged.await,
                    times: None,
                });
            }
            replies.resize_with(count, Self::stopping);
            let replication_ns = flushed_ns.map(|flushed_ns| now_ns().saturating_sub(flushed_ns));
            // A producer that hears nothing sends no more than fits its share of the memory for requests.
            let is_used = |store: &Store<RealRuntime>| {
                let has = |key: &PartitionKey| store.logs.get(*key).is_some();
                keys.as_ref().is_none_or(|keys| keys.iter().any(has))
            };
            shard.replicas().wait_for_room(is_used).await;
            if let Some(last) = replies.last_mut().filter(|_| has_appended) {
                last.times = Some(AppendTimes {
                    started_ns,
                    ended_ns: now_ns(),
                    replication_ns,
                });
            }
            replies
        })
    }

    fn stopping() -> Self::Reply {
        ProduceReply {
            result: Err(PartitionError::Stopping.into()),
            times: None,
        }
    }
}

/// A batch in its leader's log, not yet acknowledged.
pub(super) struct AppendedBatch {
    pub partition: Rc<Partition<ShardDisk>>,
    pub produced: Produced,
    pub leader_epoch: LeaderEpoch,
    /// Only where followers have to get it too.
    pub flushed_ns: Option<FlushTime>,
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
    pub(super) async fn wait_for_commit(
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

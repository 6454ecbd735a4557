//! The calls that look up offsets and other state of partitions, and the one that moves log starts.

use std::rc::Rc;

use super::calls::{Lane, PartitionCall, Replies, replies_now};
use super::core::Shard;
use super::events;
use super::messages::{EpochQuestion, OffsetQuestion, PartitionKey, ShardDisk};
use super::partitions::Partitions;
use crate::base::Offset;
use crate::io::executor;
use crate::partition::{EpochEnd, ListedOffset, Partition, PartitionError};

#[derive(Clone)]
pub(crate) struct ListOffsets;

impl PartitionCall for ListOffsets {
    const LANE: Lane = Lane::Request;
    type Item = OffsetQuestion;
    type Reply = Result<ListedOffset, PartitionError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.key
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        let partitions = shard.partitions().clone();
        Box::pin(async move {
            let mut replies = Vec::with_capacity(items.len());
            for it in items {
                replies.push(match partitions.get(it.key) {
                    Ok(partition) => {
                        let listed = partition.list_offset(
                            it.timestamp,
                            it.version,
                            it.leader_epoch,
                            it.isolation,
                        );
                        partitions
                            .unless_stalled(it.key, listed)
                            .await
                            .and_then(|it| it)
                    }
                    Err(error) => Err(error),
                });
                executor::yield_if_needed().await;
            }
            replies
        })
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping)
    }
}

#[derive(Clone)]
pub(crate) struct EndOfEpochs;

impl PartitionCall for EndOfEpochs {
    const LANE: Lane = Lane::Request;
    type Item = EpochQuestion;
    type Reply = Result<EpochEnd, PartitionError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.key
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        replies_now(items.into_iter().map(|it| {
            let partition = shard.partitions().get(it.key)?;
            partition.end_of_epoch(it.current_epoch, it.asked_epoch)
        }))
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping)
    }
}

/// Reads one property of each partition.
#[derive(Clone)]
pub(crate) struct Inspect<T>(pub fn(&Partition<ShardDisk>) -> T);

impl<T: Clone + Send + 'static> PartitionCall for Inspect<T> {
    const LANE: Lane = Lane::Request;
    type Item = PartitionKey;
    type Reply = Result<T, PartitionError>;

    fn key(item: &Self::Item) -> PartitionKey {
        *item
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        let inspect = |key| shard.partitions().get(key).map(|it| self.0(&it));
        replies_now(items.into_iter().map(inspect))
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping)
    }
}

/// Moves log starts up; `None` means up to the high watermark. Replies when that survives a crash.
#[derive(Clone)]
pub(crate) struct DeleteRecords;

impl PartitionCall for DeleteRecords {
    const LANE: Lane = Lane::Request;
    type Item = (PartitionKey, Option<Offset>);
    type Reply = Result<Offset, PartitionError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.0
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        Box::pin(delete_records(shard.partitions().clone(), items))
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping)
    }
}

async fn delete_records(
    partitions: Partitions,
    questions: Vec<(PartitionKey, Option<Offset>)>,
) -> Vec<Result<Offset, PartitionError>> {
    let mut answers = Vec::with_capacity(questions.len());
    let mut moved = Vec::new();
    for (key, before) in questions {
        let partition = partitions.get(key);
        let answer = partition.and_then(|partition| {
            partition.check_writable()?;
            partition.check_deletable()?;
            let from = partition.log_start();
            let start = partition.delete_records(before)?;
            events::log_delete_records(&partitions, key, from, start);
            moved.push(key);
            Ok(start)
        });
        answers.push(answer);
        executor::yield_if_needed().await;
    }
    if moved.is_empty() {
        return answers;
    }
    if let Err(error) = partitions.give_up_segments(&moved).await {
        let failed = PartitionError::Storage(format!("cannot write the checkpoint: {error}"));
        return answers
            .into_iter()
            .map(|answer| answer.and(Err(failed.clone())))
            .collect();
    }
    answers
}

//! Calls that look up offsets and other partition state, and the call that advances log starts.

use std::rc::Rc;
use std::time::Duration;

use super::calls::{Lane, PartitionCall, Replies, all_of, replies_now};
use super::core::Shard;
use super::messages::{EpochEndQuery, ListOffsetsQuery, PartitionKey, ShardDisk};
use crate::partition::{EpochEnd, ListedOffset, Partition, PartitionError, StorageError};
use crate::replica_manager::events;
use ringmain_base::Offset;
use ringmain_base::time::monotonic_now;
use ringmain_io::executor;

#[derive(Clone)]
pub struct ListOffsets;

impl PartitionCall for ListOffsets {
    const LANE: Lane = Lane::Request;
    type Receiver = Shard;
    type Item = ListOffsetsQuery;
    type Reply = Result<ListedOffset, PartitionError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.key
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        let partitions = shard.replicas().clone();
        Box::pin(async move {
            let mut replies = Vec::with_capacity(items.len());
            for ListOffsetsQuery { key, request: it } in items {
                replies.push(match partitions.get(key) {
                    Ok(partition) => {
                        let listed = partition.find_offset(
                            it.timestamp,
                            it.version,
                            it.leader_epoch,
                            it.isolation,
                        );
                        partitions
                            .unless_stalled(key, listed)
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

/// [`ListOffsets`] for searches that need the object store. The reply is `None` if a search exceeds this timeout.
#[derive(Clone)]
pub(crate) struct SearchTiers(pub Duration);

impl PartitionCall for SearchTiers {
    const LANE: Lane = Lane::Tier;
    type Receiver = Shard;
    type Item = ListOffsetsQuery;
    type Reply = Result<Option<ListedOffset>, PartitionError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.key
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        let deadline = monotonic_now().saturating_add(self.0);
        let search = |it: ListOffsetsQuery| {
            let (shard, partition) = (Rc::clone(shard), shard.replicas().get(it.key));
            executor::spawn_local(async move {
                let (partition, tiering) = (partition?, shard.tiering().map(Rc::as_ref));
                let found = partition.search_tiers(tiering, it.request, deadline);
                shard.replicas().unless_stalled(it.key, found).await?
            })
        };
        all_of(items.into_iter().map(search).collect())
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping)
    }
}

#[derive(Clone)]
pub struct EndOfEpochs;

impl PartitionCall for EndOfEpochs {
    const LANE: Lane = Lane::Request;
    type Receiver = Shard;
    type Item = EpochEndQuery;
    type Reply = Result<EpochEnd, PartitionError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.key
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        replies_now(items.into_iter().map(|it| {
            let partition = shard.replicas().get(it.key)?;
            partition.end_of_epoch(it.current_epoch, it.requested_epoch)
        }))
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping)
    }
}

/// [`EndOfEpochs`] after waiting at most this long for the manifest, which has the epochs of remote records.
#[derive(Clone)]
pub(crate) struct EndOfRemoteEpochs(pub Duration);

impl PartitionCall for EndOfRemoteEpochs {
    const LANE: Lane = Lane::Tier;
    type Receiver = Shard;
    type Item = EpochEndQuery;
    type Reply = Result<EpochEnd, PartitionError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.key
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        let deadline = monotonic_now().saturating_add(self.0);
        let find = |it: EpochEndQuery| {
            let shard = Rc::clone(shard);
            executor::spawn_local(async move {
                if let Some(tiering) = shard.tiering() {
                    let partition = shard.replicas().get(it.key)?;
                    partition.wait_for_epochs(&tiering.cache, deadline).await;
                }
                // The partition may have moved to another core meanwhile.
                let partition = shard.replicas().get(it.key)?;
                partition.end_of_epoch(it.current_epoch, it.requested_epoch)
            })
        };
        all_of(items.into_iter().map(find).collect())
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
    type Receiver = Shard;
    type Item = PartitionKey;
    type Reply = Result<T, PartitionError>;

    fn key(item: &Self::Item) -> PartitionKey {
        *item
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        let inspect = |key| shard.replicas().get(key).map(|it| self.0(&it));
        replies_now(items.into_iter().map(inspect))
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping)
    }
}

/// Advances log starts; `None` means up to the high watermark. Replies when the change is durable.
#[derive(Clone)]
pub struct DeleteRecords;

impl PartitionCall for DeleteRecords {
    const LANE: Lane = Lane::Request;
    type Receiver = Shard;
    type Item = (PartitionKey, Option<Offset>);
    type Reply = Result<Offset, PartitionError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.0
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        Box::pin(delete_records(Rc::clone(shard), items))
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping)
    }
}

async fn delete_records(
    shard: Rc<Shard>,
    requests: Vec<(PartitionKey, Option<Offset>)>,
) -> Vec<Result<Offset, PartitionError>> {
    // Concurrently, so that tiered partitions share a commit.
    let mut deletions = Vec::with_capacity(requests.len());
    for &(key, before) in &requests {
        let shard = Rc::clone(&shard);
        deletions.push(executor::spawn_local(async move {
            let partition = shard.replicas().get(key)?;
            partition.check_writable()?;
            partition.check_deletable(before)?;
            let (from, tiering) = (partition.earliest_offset(), shard.tiering().map(Rc::as_ref));
            let start = partition.delete_records_with(tiering, before).await?;
            events::log_delete_records(shard.replicas(), key, from, start);
            Ok::<_, PartitionError>(start)
        }));
        executor::yield_if_needed().await;
    }
    let (answers, partitions) = (all_of(deletions).await, shard.replicas());
    let moved = requests.iter().zip(&answers).filter(|(_, it)| it.is_ok());
    let moved: Vec<_> = moved.map(|((key, _), _)| *key).collect();
    if moved.is_empty() {
        return answers;
    }
    if let Err(error) = partitions.schedule_segment_deletion(&moved).await {
        let failed = PartitionError::Storage(StorageError::Checkpoint(error.to_string()));
        return answers
            .into_iter()
            .map(|answer| answer.and(Err(failed.clone())))
            .collect();
    }
    answers
}

//! The reads of consumers, on the cores that own the partitions.

use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::poll_once;

use super::calls::{Lane, PartitionCall, Replies};
use super::core::Shard;
use super::messages::{PartitionKey, ReadItem, SharedExtent, SharedFile};
use crate::partition::PartitionError;
use crate::partition::consumers::limits::is_worth_reading;
use crate::partition::consumers::subscriptions::{Notifier, Slot, Subscriber};
use crate::replica_manager::reads::ReadReplicas;
use ringmain_base::limits::{FETCH_LOOKUPS_AT_A_TIME, PIPE_BYTES, SPLICED_BYTES_MIN};
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_io::disk::Extent;
use ringmain_io::executor::{self, TimedOut};
use ringmain_io::local::join_all;
use ringmain_io::ring::across_threads;
use ringmain_storage::log::FirstBatch;

pub(crate) type PartitionRead = crate::partition::replica::PartitionRead<SharedFile>;
type ReadResult = Result<PartitionRead, PartitionError>;

/// The number of a call's partitions whose batches are looked up on the disk concurrently.
const LOOKUPS_AT_A_TIME: usize = 32;
/// After this many lookups have found only a batch above their limit, the call reads no further partition.
const EMPTY_LOOKUPS_MAX: usize = 8;

/// Reads partitions in order, within the sum of their grants.
#[derive(Clone, Copy)]
pub struct Read {
    /// If set, any replica serves the read, in sync or not.
    pub(crate) is_debugging: bool,
    pub wanted: Wanted,
    /// No partition loads more than this from the object store for one read.
    pub(crate) response_bytes_max: usize,
}

#[derive(Clone, Copy)]
pub enum Wanted {
    /// A first batch that needs a copy larger than `copied_bytes_max` is omitted, because no budget would account for
    /// it on its way to the caller.
    Records {
        copied_bytes_max: usize,
        /// If set, the first partition's records stay in their file if there are many, and are not limited by their
        /// grant.
        is_memory_short: bool,
    },
    /// The replies report the available bytes, until `up_to` are found.
    Sizes { up_to: u64 },
    /// No records. The replies report which partitions still wait for the object store.
    Loads,
}

#[derive(Clone)]
pub struct GrantedRead {
    pub(crate) item: ReadItem,
    /// The epoch of the record before the item's offset; negative if the client sends none.
    pub last_fetched_epoch: LeaderEpoch,
    pub(crate) granted_bytes: usize,
    /// Its first batch is returned even if it exceeds the limits (KIP-74).
    pub at_least_one: bool,
    /// Notified of the partition's first change after the read has begun.
    pub(crate) notifier: Notifier,
}

impl PartitionCall for Read {
    const LANE: Lane = Lane::Read;
    type Receiver = Shard;
    type Item = GrantedRead;
    type Reply = ReadResult;

    fn key(read: &GrantedRead) -> PartitionKey {
        read.item.key
    }

    fn start(self, shard: &Rc<Shard>, reads: Vec<GrantedRead>) -> Replies<ReadResult> {
        let shard = Rc::clone(shard);
        match self.wanted {
            Wanted::Records { .. } => Box::pin(async move { self.read_all(&shard, reads).await }),
            Wanted::Sizes { up_to } => {
                Box::pin(async move { self.measure_all(&shard, reads, up_to).await })
            }
            Wanted::Loads => Box::pin(async move { self.poll_loads(&shard, reads).await }),
        }
    }

    fn stopping() -> ReadResult {
        Err(PartitionError::Stopping)
    }
}

/// Finds the file ranges of later reads, without reading anything.
#[derive(Clone, Copy)]
pub(crate) struct Locate;

pub(crate) struct ReadStart {
    pub key: PartitionKey,
    pub offset: Offset,
    pub bytes_max: u64,
}

impl PartitionCall for Locate {
    const LANE: Lane = Lane::Read;
    type Receiver = Shard;
    type Item = ReadStart;
    type Reply = Option<SharedExtent>;

    fn key(start: &ReadStart) -> PartitionKey {
        start.key
    }

    fn start(self, shard: &Rc<Shard>, starts: Vec<ReadStart>) -> Replies<Self::Reply> {
        let shard = Rc::clone(shard);
        Box::pin(async move {
            let locate = async |it: &ReadStart| {
                let partition = shard.replicas().get(it.key).ok()?;
                let extent = partition.log().extent_from(it.offset, it.bytes_max);
                let extent = std::pin::pin!(extent);
                shard.replicas().unless_stalled(it.key, extent).await.ok()?
            };
            join_all(starts.iter().map(locate)).await
        })
    }

    fn stopping() -> Self::Reply {
        None
    }
}

fn bytes_of(result: &ReadResult) -> usize {
    result.as_ref().map_or(0, |it| it.bytes as usize)
}

impl Read {
    /// A read that waits for the disk reserves its part of the byte limit, and the next read starts concurrently.
    async fn read_all(self, shard: &Shard, reads: Vec<GrantedRead>) -> Vec<ReadResult> {
        let limit: usize = reads.iter().map(|it| it.granted_bytes).sum();
        let first_grant = reads
            .first()
            .filter(|it| it.at_least_one)
            .map_or(0, |it| it.granted_bytes);
        let (mut read_bytes, mut empty_lookups) = (0, 0);
        let mut replies: Vec<ReadResult> = Vec::with_capacity(reads.len());
        let mut reads = reads.into_iter().peekable();
        // The future is large, so reads from memory reuse one allocation.
        let mut spare = None;
        while reads.peek().is_some() {
            let (mut lookups, mut reserved_bytes) = (Vec::new(), 0);
            while lookups.len() < LOOKUPS_AT_A_TIME {
                // Until the first partition has records, its grant is kept for it or for its successor.
                let empty_first = replies.first().filter(|it| bytes_of(it) == 0);
                let withheld_bytes = empty_first.map_or(0, |_| first_grant);
                let remaining_bytes =
                    limit.saturating_sub(read_bytes + reserved_bytes + withheld_bytes);
                // If the first partition waits for the object store, a limit of one byte starts the other partitions'
                // loads too.
                let bytes_min = usize::from(
                    matches!(empty_first, Some(Ok(it)) if it.is_loading) && empty_lookups == 0,
                );
                let may_start = |it: &GrantedRead| {
                    lookups.is_empty()
                        || (it.item.bytes_max <= remaining_bytes
                            && lookups.len() < FETCH_LOOKUPS_AT_A_TIME)
                };
                let Some(read) = reads.next_if(may_start) else {
                    break;
                };
                let is_read = is_worth_reading(read.item.bytes_max, remaining_bytes, limit)
                    && empty_lookups < EMPTY_LOOKUPS_MAX;
                let bytes_max =
                    read.item
                        .bytes_max
                        .min(if is_read { remaining_bytes } else { bytes_min });
                let is_first = read.at_least_one;
                let future = self.read(shard, read, bytes_max);
                let mut reading = match spare.take() {
                    None => Box::pin(future),
                    Some(mut boxed) => {
                        std::pin::Pin::set(&mut boxed, future);
                        boxed
                    }
                };
                if let Some(reply) = poll_once(&mut reading).await {
                    read_bytes += bytes_of(&reply);
                    replies.push(reply);
                    spare = Some(reading);
                } else {
                    reserved_bytes += if is_first { 0 } else { bytes_max };
                    let index = replies.len();
                    lookups.push(async move { (index, reading.await) });
                    replies.push(Self::stopping());
                }
                executor::yield_if_needed().await;
            }
            for (index, reply) in join_all(lookups.into_iter()).await {
                read_bytes += bytes_of(&reply);
                empty_lookups += usize::from(reply.as_ref().is_ok_and(|it| it.bytes == 0));
                replies[index] = reply;
            }
        }
        (shard.metrics()).count_fetch_reads(replies.len() as u64, read_bytes as u64);
        replies
    }

    async fn measure_all(
        self,
        shard: &Shard,
        reads: Vec<GrantedRead>,
        mut missing_bytes: u64,
    ) -> Vec<ReadResult> {
        let mut replies = Vec::with_capacity(reads.len());
        for read in reads {
            let mut item = read.item;
            let mut reply = self.read(shard, read, 0).await;
            if let Ok(found) = &mut reply
                && found.has_more
                && missing_bytes > 0
            {
                item.bytes_max = item.bytes_max.min(missing_bytes as usize);
                let bytes = shard.measure_replica(&item, self.is_debugging).await;
                found.bytes = bytes.unwrap_or(missing_bytes);
                missing_bytes = missing_bytes.saturating_sub(found.bytes);
            }
            replies.push(reply);
            executor::yield_if_needed().await;
        }
        shard.metrics().count_fetch_reads(replies.len() as u64, 0);
        replies
    }

    async fn poll_loads(self, shard: &Shard, reads: Vec<GrantedRead>) -> Vec<ReadResult> {
        let mut replies = Vec::with_capacity(reads.len());
        for read in reads {
            // A limit of one byte fits no batch, but starts the next load.
            replies.push(self.read(shard, read, 1).await);
            executor::yield_if_needed().await;
        }
        replies
    }

    async fn read(self, shard: &Shard, read: GrantedRead, bytes_max: usize) -> ReadResult {
        let (mut item, partitions) = (read.item, shard.replicas());
        item.bytes_max = item.bytes_max.min(self.response_bytes_max);
        let partition = partitions.get(item.key)?;
        partition.subscribe(read.notifier);
        let last_fetched = read.last_fetched_epoch;
        let find_divergence = || match last_fetched {
            LeaderEpoch(..0) => Ok(None),
            _ => shard.find_divergence(&partition, &item, last_fetched, self.is_debugging),
        };
        if let Some(diverged) = find_divergence()? {
            return Ok(diverged);
        }
        let is_from_file = read.at_least_one
            && matches!(
                self.wanted,
                Wanted::Records {
                    is_memory_short: true,
                    ..
                }
            )
            && !partition.is_remote(item.offset)
            && partition.log().has_written(item.offset, SPLICED_BYTES_MIN);
        let (bytes_max, first) = match is_from_file {
            true => (
                bytes_max.max(item.bytes_max.min(PIPE_BYTES)),
                FirstBatch::FromFile,
            ),
            false => (bytes_max, read.at_least_one.into()),
        };
        let reading = shard.read_replica(&partition, &item, bytes_max, first, self.is_debugging);
        let found = (partitions.unless_stalled(item.key, std::pin::pin!(reading))).await??;
        // The log may have changed during the read.
        if let Some(diverged) = find_divergence()? {
            return Ok(diverged);
        }
        Ok(match self.wanted {
            Wanted::Records {
                copied_bytes_max, ..
            } if read.at_least_one && copied_bytes(&found) > copied_bytes_max => PartitionRead {
                needed_bytes: found.bytes as usize,
                ..PartitionRead::empty(found.info, item.isolation, true)
            },
            Wanted::Records { .. } | Wanted::Sizes { .. } | Wanted::Loads => found,
        })
    }
}

/// Returns the bytes of a read that are not shared with a cache.
fn copied_bytes(found: &PartitionRead) -> usize {
    let own = found.extents.iter().map(|extent| match extent {
        Extent::Memory(bytes) if bytes.is_unique() => bytes.len(),
        Extent::Memory(_) | Extent::File { .. } => 0,
    });
    own.sum()
}

impl Shard {
    /// Parks a fetch until one of its partitions has changed.
    pub(crate) async fn wait_for_changes(
        &self,
        subscriber: &Subscriber,
        timeout: Duration,
        key_of: impl FnOnce(Slot) -> Option<PartitionKey>,
    ) -> Result<(), TimedOut> {
        let _parked = self.mailbox().count_as_parked();
        let woken_by = executor::timeout(timeout, across_threads(subscriber.changed())).await?;
        if (woken_by.and_then(key_of)).is_some_and(|it| self.owner_of(it) != self.id()) {
            self.metrics().count_cross_core_message();
        }
        Ok(())
    }
}

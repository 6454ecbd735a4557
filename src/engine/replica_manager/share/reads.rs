//! A share-partition's log reads. Members take a few hundred records at a time, so the rest of a read is cached for the
//! next fetch, and disk reads use read-ahead.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;

use super::ShareHost;
use super::hosting::{Hosted, isolation};
use crate::partition::share::batches::Batches;
use crate::partition::state::Isolation;
use crate::partition::{PartitionError, StorageError};
use crate::replica_manager::reads::{ReadItem, ReadReplicas};
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_config::share::ShareConfig;
use ringmain_coordinator::memory::{Charge, MemoryBudget};
use ringmain_io::shard_disk::ShardDisk;
use ringmain_storage::AbortedTransaction;

/// The bounds of one read, whose size follows from the records that are wanted. A larger batch is read whole.
const READ_BYTES_MIN: usize = 16 << 10;
const READ_BYTES_MAX: usize = 4 << 20;
/// A disk read covers this many fetches, and at least [`READ_AHEAD_BYTES_MIN`].
const READ_AHEAD_FETCHES: usize = 4;
const READ_AHEAD_BYTES_MIN: usize = 1 << 20;
/// The cache limit for all share-partitions of a core. Beyond it, each fetch does its own read.
const CACHED_BYTES_MAX: usize = 32 << 20;

pub(super) struct ReadCacheBudget(Rc<MemoryBudget>);

impl Default for ReadCacheBudget {
    fn default() -> Self {
        Self(MemoryBudget::new(CACHED_BYTES_MAX))
    }
}

#[derive(Default)]
pub(super) struct Reads {
    cached: RefCell<Option<(Rc<Found>, Charge)>>,
    bytes_per_record: Cell<Option<usize>>,
    /// The last read was from the disk.
    is_cold: Cell<bool>,
}

/// The result of a read at `from`.
pub(super) struct Found {
    pub batches: Batches,
    pub(crate) has_more: bool,
    from: Offset,
    reads_committed: bool,
}

/// The remainder of a fetch's limits.
#[derive(Clone, Copy)]
pub(super) struct Wanted {
    pub records: usize,
    pub bytes_max: usize,
    pub at_least_one: bool,
}

pub(super) struct ReadBatches {
    pub bytes: Bytes,
    pub(crate) has_more: bool,
    aborted: Vec<AbortedTransaction>,
    is_cold: bool,
}

impl Reads {
    /// Drops the cached batches if they are of no use from `next` on.
    pub fn advance(&self, next: Offset, config: &ShareConfig) {
        self.cached.borrow_mut().take_if(|(it, _)| {
            it.batches.end() <= Some(next) || it.reads_committed != config.reads_committed
        });
    }

    pub fn forget(&self) {
        self.cached.take();
    }
}

impl Hosted {
    /// Returns batches that begin at or before `from`. They may exceed the requested limits.
    pub(crate) async fn find_batches<C: ShareHost>(
        &self,
        shard: &C,
        from: Offset,
        wanted: Wanted,
        config: &ShareConfig,
    ) -> Result<Rc<Found>, PartitionError> {
        let (reads, budget) = (&self.reads, &shard.shares().read_cache_budget.0);
        reads.advance(from, config);
        let cached = reads.cached.borrow().as_ref().map(|(it, _)| Rc::clone(it));
        // A redelivery from below the cached batches does not evict them.
        let may_cache = cached.is_none();
        if let Some(cached) = cached.filter(|it| it.from <= from) {
            return Ok(cached);
        }
        let bytes_per_record = reads.bytes_per_record.get().unwrap_or(128);
        let bytes = (wanted.records + wanted.records / 4).saturating_mul(bytes_per_record);
        let bytes = bytes
            .clamp(READ_BYTES_MIN, READ_BYTES_MAX)
            .min(wanted.bytes_max);
        let ahead = (bytes * READ_AHEAD_FETCHES).clamp(READ_AHEAD_BYTES_MIN, READ_BYTES_MAX);
        let goes_ahead = may_cache && reads.is_cold.get() && budget.has_capacity(2 * ahead);
        let bytes = if goes_ahead { ahead } else { bytes };
        let read = self
            .read(shard, from, isolation(config), bytes, wanted.at_least_one)
            .await?;
        let batches = Batches::parse(read.bytes, &read.aborted);
        let batches = batches.map_err(|error| StorageError::Corrupt(error.to_string()))?;
        reads.is_cold.set(read.is_cold);
        reads
            .bytes_per_record
            .update(|it| batches.bytes_per_offset().or(it));
        let memory_bytes = batches.memory_bytes();
        let found = Rc::new(Found {
            batches,
            has_more: read.has_more,
            from,
            reads_committed: config.reads_committed,
        });
        if may_cache && budget.has_capacity(memory_bytes) {
            let mut charge = Charge::new(budget);
            charge.set(memory_bytes);
            *reads.cached.borrow_mut() = Some((Rc::clone(&found), charge));
        }
        Ok(found)
    }

    /// The bytes from `offset` on, up to `enough`. An error counts as enough, so that the acquisition reports it.
    pub(crate) async fn measure<C: ShareHost>(
        &self,
        shard: &C,
        offset: Offset,
        isolation: Isolation,
        enough: usize,
    ) -> usize {
        let item = self.read_item(offset, isolation, enough);
        let bytes = shard.measure_replica(&item, false).await;
        bytes.map_or(enough, |it| it as usize)
    }

    /// Reads whole batches into memory, from either tier.
    pub async fn read<C: ShareHost>(
        &self,
        shard: &C,
        offset: Offset,
        isolation: Isolation,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<ReadBatches, PartitionError> {
        let item = self.read_item(offset, isolation, bytes_max);
        let read = async {
            let partition = shard.replicas().get(item.key)?;
            let mut read = shard
                .read_replica(&partition, &item, bytes_max, at_least_one.into(), false)
                .await?;
            let is_cold = read.check.is_some()
                || (read.bytes > 0
                    && !partition.is_remote(offset)
                    && partition
                        .log()
                        .cached_bytes(offset..offset.next())
                        .is_none());
            let bytes = read.take_batches::<ShardDisk>().await;
            // Without a scan, only the next read of the segment would notice the damage.
            let bytes = bytes.inspect_err(|_| partition.log().suspect(offset))?;
            Ok(ReadBatches {
                bytes,
                has_more: read.has_more,
                aborted: read.aborted.unwrap_or_default(),
                is_cold,
            })
        };
        shard.replicas().unless_stalled(self.key, read).await?
    }

    fn read_item(&self, offset: Offset, isolation: Isolation, bytes_max: usize) -> ReadItem {
        ReadItem {
            key: self.key,
            offset,
            bytes_max,
            // The epoch may rise during a read. Callers check the leadership with `Self::replica`.
            leader_epoch: LeaderEpoch::UNKNOWN,
            isolation,
        }
    }
}

//! Reads a replica's committed batches for consumers.

use bytes::Bytes;

use super::{Partition, SharedFile};
use crate::partition::epochs::EpochEnd;
use crate::partition::error::{PartitionError, StorageError};
use crate::partition::state::{FetchRange, Isolation};
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_io::disk::{Disk, DiskFile, Extent};
use ringmain_storage::AbortedTransaction;
use ringmain_storage::batch_check::BatchCheck;
use ringmain_storage::log::FirstBatch;

/// The partition offsets that a read returns with its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadInfo {
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
    pub log_start_offset: Offset,
}

impl ReadInfo {
    pub(super) fn of(range: &FetchRange) -> Self {
        Self {
            high_watermark: range.high_watermark,
            last_stable_offset: range.last_stable_offset,
            log_start_offset: range.log_start,
        }
    }
}

/// The result of a read.
#[derive(Debug)]
pub struct PartitionRead<S> {
    pub extents: Vec<Extent<S>>,
    /// See [`ReadOutcome::check`](ringmain_storage::ReadOutcome::check).
    pub(crate) check: Option<Box<BatchCheck>>,
    pub bytes: u64,
    /// Whether a size limit or the end of a file cut the read short.
    pub(crate) has_more: bool,
    pub info: ReadInfo,
    /// Aborted transactions that have records here, by first offset; for read_committed only.
    pub aborted: Option<Vec<AbortedTransaction>>,
    /// How many offsets the read covers from the requested offset.
    pub records: u64,
    /// Whether the records are being loaded from the object store or the backlog.
    pub(crate) is_loading: bool,
    /// The monotonic time at which the load began, if a fetch should wait for it even though the fetch has other
    /// records.
    pub(crate) awaited_since: Option<std::time::Duration>,
    /// The size of a first batch that was left out, because the reader has no memory for it.
    pub needed_bytes: usize,
    /// Set if nothing was read because the reader's log diverges from this log after that point. Boxed, since it is
    /// rare.
    pub(crate) diverging_epoch: Option<Box<EpochEnd>>,
}

impl<S> PartitionRead<S> {
    pub fn empty(info: ReadInfo, isolation: Isolation, has_more: bool) -> Self {
        Self {
            extents: Vec::new(),
            check: None,
            bytes: 0,
            has_more,
            info,
            aborted: (isolation == Isolation::Committed).then(Vec::new),
            records: 0,
            is_loading: false,
            awaited_since: None,
            needed_bytes: 0,
            diverging_epoch: None,
        }
    }

    /// Takes the extents, reads them into memory, and verifies the batches that come from files.
    pub(crate) async fn take_batches<D: Disk<File: DiskFile<Shared = S>>>(
        &mut self,
    ) -> Result<Bytes, StorageError> {
        let mut extents = std::mem::take(&mut self.extents);
        let bytes = match extents.len() {
            1 => extents.remove(0).bytes::<D::File>().await,
            _ => bytes_of::<D>(extents).await,
        };
        let bytes = bytes.map_err(|error| {
            self.check.iter().for_each(|it| it.fail());
            StorageError::Read(error.to_string())
        })?;
        if let Some(check) = self.check.take() {
            let checked = check.check_all(&bytes);
            checked.map_err(|fault| StorageError::Corrupt(fault.to_string()))?;
        }
        Ok(bytes)
    }
}

impl<D: Disk> Partition<D> {
    /// Reads committed records from `offset` on, as whole batches. They total at most `bytes_max`, unless `first`
    /// allows a larger first batch.
    pub async fn read_on_leader(
        &self,
        offset: Offset,
        leader_epoch: LeaderEpoch,
        isolation: Isolation,
        bytes_max: usize,
        first: FirstBatch,
    ) -> Result<PartitionRead<SharedFile<D>>, PartitionError> {
        let range = self.leader_range(offset, leader_epoch, isolation)?;
        let recheck = || self.check_leadership(leader_epoch);
        self.read_range(range, isolation, bytes_max, (first, true), recheck)
            .await
    }

    fn leader_range(
        &self,
        offset: Offset,
        leader_epoch: LeaderEpoch,
        isolation: Isolation,
    ) -> Result<FetchRange, PartitionError> {
        // The consumer may have read from a newer leader, and must not reset its offset.
        if self.is_cut_off() && offset > self.log_end() {
            return Err(PartitionError::NotLeader);
        }
        (self.state.borrow()).fetch_range(leader_epoch, offset, isolation)
    }

    /// `recheck` checks after the read that the replica may still serve the records.
    pub(super) async fn read_range(
        &self,
        range: FetchRange,
        isolation: Isolation,
        bytes_max: usize,
        (first, may_load): (FirstBatch, bool),
        recheck: impl Fn() -> Result<(), PartitionError>,
    ) -> Result<PartitionRead<SharedFile<D>>, PartitionError> {
        let info = ReadInfo::of(&range);
        let lists_aborted = isolation == Isolation::Committed;
        if range.from >= range.until || (bytes_max == 0 && first == FirstBatch::WithinLimit) {
            return Ok(PartitionRead::empty(
                info,
                isolation,
                range.from < range.until,
            ));
        }
        let from = self.skip_gap(range.from)?.unwrap_or(range.from);
        if from >= range.until {
            return Ok(self.read_past_gap(&range, isolation));
        }
        // A read skips empty batches, and must not reach the next gap that way.
        let next_gap = self.log.gaps().into_iter().find(|it| it.start > from);
        let visible_end = next_gap.map_or(range.until, |it| it.start.min(range.until));
        let found = self
            .log
            .read_records(from, bytes_max as u64, visible_end, first, may_load)
            .await;
        // A former leader may have truncated meanwhile, and a move removes the aborted transactions from this replica.
        recheck()?;
        if self.replication.has_moved.get() {
            return Err(PartitionError::NotLeader);
        }
        let found = found?;
        let until = found.end.min(visible_end);
        let aborted = lists_aborted.then(|| {
            let producers = &self.replayed.borrow().producers;
            producers.transactions().aborted_within(from, until)
        });
        self.count_cost(found.len);
        Ok(PartitionRead {
            bytes: found.len,
            has_more: found.has_more || visible_end < range.until,
            extents: found.extents,
            check: found.check,
            info,
            aborted,
            records: u64::try_from(until.0.saturating_sub(range.from.0)).unwrap_or(0),
            is_loading: found.is_loading,
            awaited_since: None,
            needed_bytes: 0,
            diverging_epoch: None,
        })
    }

    /// Reads committed batches from `offset` on into memory, like [`Partition::read`]. Returns nothing at the log end.
    pub(crate) async fn read_into_memory(
        &self,
        offset: Offset,
        bytes_max: usize,
    ) -> Result<Bytes, PartitionError> {
        let isolation = Isolation::HighWatermark;
        let epoch = LeaderEpoch::UNKNOWN;
        let range = self.leader_range(offset, epoch, isolation)?;
        let recheck = || self.check_leadership(epoch);
        let read = self.read_range(
            range,
            isolation,
            bytes_max,
            (FirstBatch::AnySize, false),
            recheck,
        );
        Ok(read.await?.take_batches::<D>().await?)
    }
}

pub(in crate::partition) async fn bytes_of<D: Disk>(
    extents: Vec<Extent<SharedFile<D>>>,
) -> std::io::Result<Bytes> {
    let mut bytes = Vec::new();
    for extent in extents {
        bytes.extend_from_slice(&extent.bytes::<D::File>().await?);
    }
    Ok(bytes.into())
}

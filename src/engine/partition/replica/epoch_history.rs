//! A replica's leader epochs. Their file is written with checkpoints; recovery adds those of the batches that
//! it scans.
//!
//! The file is also saved before a compaction or a move. A lost file is rebuilt from the batches, without the epochs in
//! compaction gaps or before the log start.

use std::io;

use super::{Partition, bytes_of};
use crate::partition::LeaderEpochs;
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_io::disk::Disk;
use ringmain_storage::high_watermarks::SavedOffset;
use ringmain_storage::partition_files::{LEADER_EPOCH_CHECKPOINT, place_file};
use ringmain_storage::{BatchView, DerivedState};

const READ_BYTES: u64 = 1 << 20;

impl<D: Disk> Partition<D> {
    /// The epoch of `offset - 1`, for an offset from the log start to the LEO; else unknown.
    pub fn epoch_before(&self, offset: Offset) -> LeaderEpoch {
        let epoch = self.replayed.borrow().epochs.epoch_at(offset.plus(-1));
        epoch
            .filter(|_| (self.log_start()..=self.log_end()).contains(&offset))
            .unwrap_or(LeaderEpoch::UNKNOWN)
    }

    /// Assigns `epoch` to the records from the LEO on.
    pub(crate) fn begin_epoch(&self, epoch: LeaderEpoch) {
        self.replayed
            .borrow_mut()
            .epochs
            .assign(epoch, self.log.log_end_offset());
    }

    pub(crate) fn high_watermark_to_save(&self) -> SavedOffset {
        let offset = self.high_watermark();
        SavedOffset {
            epoch_before: self.epoch_before(offset),
            offset,
        }
    }

    /// Restores the high watermark of a replica without a role. Does nothing if the log has since been truncated below
    /// `saved`. A truncation shows in that the preceding offset no longer has the saved epoch.
    pub(crate) fn restore_high_watermark(&self, saved: SavedOffset) {
        if saved.epoch_before != LeaderEpoch::UNKNOWN
            && self.epoch_before(saved.offset) == saved.epoch_before
        {
            self.state.borrow_mut().leader_committed(saved.offset);
        }
    }

    /// Makes the epochs and their file agree with a log that was just recovered.
    pub(super) async fn recover_epochs(
        &self,
        disk: &D,
        has_file: bool,
        current: LeaderEpoch,
    ) -> io::Result<()> {
        let end = self.log_end();
        if !has_file && end == Offset::ZERO {
            // Write the expected epoch now, which usually saves the first checkpoint one flush per new partition.
            let mut expected = LeaderEpochs::new();
            expected.assign(current, end);
            let text = expected.encode();
            place_file(
                disk,
                self.log.dir(),
                LEADER_EPOCH_CHECKPOINT,
                text.as_bytes(),
            )
            .await?;
            self.replayed.borrow_mut().epochs_saved(&text);
        } else if !has_file {
            let epochs = self.epochs_of_batches().await?;
            self.replayed.borrow_mut().epochs = epochs;
        } else if self.epoch_before(end) > LeaderEpoch(0) {
            // A killed process may have replaced the file without syncing the directory.
            disk.sync_dir(self.log.dir()).await?;
        }
        self.replayed.borrow_mut().epochs.truncate_from_end(end);
        self.log.save_epochs().await
    }

    /// Compaction may have removed an epoch's first batches, or whole epochs. So an epoch starts right after the batch
    /// before it. With a later start, a follower's diverged records of the previous epoch would pass for this log's.
    /// If the start is too early, a follower that ends in between is copied again, and such a consumer goes back.
    async fn epochs_of_batches(&self) -> io::Result<LeaderEpochs> {
        let mut epochs = LeaderEpochs::new();
        let (mut next, end) = (self.log_start(), self.log_end());
        while next < end {
            if let Some(gap) = self.log.gap_at(next) {
                next = gap.end;
                continue;
            }
            let from = next;
            let found = self
                .log
                .read(from, READ_BYTES, end, true)
                .await
                .map_err(io::Error::other)?;
            let bytes = bytes_of::<D>(found.extents).await?;
            let mut rest = &bytes[..];
            while let Ok(batch) = BatchView::header(rest) {
                let start = match epochs.latest() {
                    Some(_) => next.min(batch.base_offset()),
                    None => batch.base_offset(),
                };
                epochs.observe(batch.leader_epoch(), start, batch.last_offset());
                next = batch.last_offset().next();
                rest = rest.get(batch.len()..).unwrap_or_default();
            }
            if next <= from {
                return Err(io::Error::other(format!(
                    "no batch is found at offset {from}"
                )));
            }
        }
        Ok(epochs)
    }
}

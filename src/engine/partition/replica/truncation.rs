//! Truncates a follower's log to where it matches its leader's, or resets it.

use std::io;

use bytes::Bytes;

use super::Partition;
use crate::partition::LeaderEpochs;
use crate::partition::derived_state::Replayed;
use crate::partition::state::LogRange;
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_cluster::reports::LogEnd;
use ringmain_io::disk::Disk;
use ringmain_storage::BatchView;
use ringmain_storage::log::Cut;

impl<D: Disk> Partition<D> {
    /// Durably removes the records from `end` on. A batch that contains `end` is removed entirely. Must not be
    /// cancelled.
    pub(crate) async fn truncate_to(&self, end: Offset, now: TimestampMs) -> io::Result<()> {
        if end < self.log_start() {
            let reason = format!(
                "cannot truncate to {end}, below the log start {}",
                self.log_start()
            );
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }
        if end >= self.log_end() {
            return Ok(());
        }
        self.note_truncated_batches(end, now);
        let cut = Cut::Prefix {
            end,
            epochs: self.replayed.borrow().epochs.entries().to_vec(),
            keeps_extents: end < self.high_watermark(),
        };
        let blank = || self.replayed.borrow().without_producers(now);
        self.log
            .truncate(cut, blank, || self.handle_truncation(end), now)
            .await
    }

    /// Durably continues the log at `until`, after a gap of records from `epoch`. Must not be cancelled.
    pub(super) async fn skip_to(
        &self,
        until: Offset,
        epoch: LeaderEpoch,
        now: TimestampMs,
    ) -> io::Result<()> {
        let from = self.log_end();
        let (mut epochs, was_mirror) = {
            let replayed = self.replayed.borrow();
            (replayed.epochs.clone(), replayed.was_mirror)
        };
        epochs.truncate_from_end(from);
        epochs.assign(epoch, from);
        let cut = Cut::Gap {
            until,
            epochs: epochs.encode(),
        };
        let blank = || Replayed::new(epochs, now).of_mirror(was_mirror);
        self.log
            .truncate(cut, blank, || self.handle_truncation(from), now)
            .await
    }

    /// Like [`Self::reset_with`], without producers.
    pub(crate) async fn reset_to(
        &self,
        start: Offset,
        epoch_before: LeaderEpoch,
        now: TimestampMs,
    ) -> io::Result<()> {
        let start = LogEnd {
            epoch: epoch_before,
            offset: start,
        };
        self.reset_with(start, None, None, now).await
    }

    /// Empties the log, which then begins at `start`, durably. `snapshot` holds the producer state at `start`, or after
    /// `first_batch`. Must not be cancelled.
    pub(in crate::partition) async fn reset_with(
        &self,
        start: LogEnd,
        first_batch: Option<Bytes>,
        snapshot: Option<Vec<u8>>,
        now: TimestampMs,
    ) -> io::Result<()> {
        let (epoch_before, start) = (start.epoch, start.offset);
        if !(0..i64::MAX).contains(&start.0) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("a log cannot start at {start}"),
            ));
        }
        let mut epochs = LeaderEpochs::new();
        epochs.assign(epoch_before, start.plus(-1));
        if let Some(Ok(batch)) = first_batch.as_deref().map(BatchView::header) {
            epochs.assign(batch.leader_epoch(), batch.base_offset());
        }
        let was_mirror = self.replayed.borrow().was_mirror;
        self.note_truncated_batches(Offset::ZERO, now);
        let cut = Cut::Reset {
            start,
            epochs: epochs.encode(),
            first_batch,
            snapshot,
        };
        self.log
            .truncate(
                cut,
                || Replayed::new(epochs, now).of_mirror(was_mirror),
                || self.handle_truncation(Offset::ZERO),
                now,
            )
            .await
    }

    fn handle_truncation(&self, kept_below: Offset) {
        let range = LogRange {
            start: self.log.log_start_offset(),
            end: self.log.log_end_offset(),
        };
        let mut replayed = self.replayed.borrow_mut();
        replayed.finish_replay(range.end);
        // The snapshot that recovery wrote may contain expired producers.
        self.log.renew_snapshot();
        replayed.epochs.truncate_from_end(range.end);
        let start = self.log.lowest_recoverable_start();
        replayed.producers.forget_aborted_below(start);
        let open = replayed.producers.transactions().open();
        self.state
            .borrow_mut()
            .truncated(range, kept_below.min(range.end), open);
        self.notify_consumers();
    }
}

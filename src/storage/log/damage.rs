//! The damage that a [scan](super::verify) has found in a segment, and how reads avoid serving it.
//!
//! | Damage | A read of those offsets |
//! |---|---|
//! | CRC, length or base offset; a read error | fails; reads before it end there, and later offsets are served |
//! | only the leader epoch | gets the batch from memory, with the epoch that the log's history has for it |
//!
//! A consumer's read from a file is checked in the same way, whether or not the range has been scanned. The owner checks
//! a small one. A large one comes with a [`BatchCheck`] for whoever reads its extents. Once such a check has failed, the
//! owner checks all reads of that segment.
//!
//! **Invariant:** no read from a file returns a batch in which a scan has found damage. All replicas are scrubbed,
//! including a partition's only one.

use std::ops::Range;

use bytes::Bytes;

use super::segment::Segment;
use super::{Log, LogInner};
use crate::backlog::segment::OpenFile;
use crate::batch_check::{BatchCheck, OffsetSequence};
use crate::{BatchFault, BatchView, DerivedState, ReadError};
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_io::disk::{Disk, DiskFile};
use ringmain_protocol::batch::assign;

/// The owning core reads and checks a consumer's range up to this size. Larger ranges may be spliced, and are read as
/// fast as their socket accepts them.
pub(super) const CHECKED_READ_BYTES_MAX: u64 = 64 << 10;

/// The size limit of reads from a segment in which a reader's check has failed, since the owner copies them.
pub(super) const DISTRUSTED_READ_BYTES_MAX: u64 = 1 << 20;

/// Consecutive batches of a segment.
#[derive(Debug, Clone)]
pub(super) struct Damage {
    pub bytes: Range<u64>,
    pub offsets: Range<Offset>,
    pub fault: Fault,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fault {
    Unreadable(String),
    WrongEpoch,
}

impl<F: DiskFile> Segment<F> {
    /// Returns the damage at `offset`, or the first damage after it.
    pub(super) fn damage_from(&self, offset: Offset) -> Option<Damage> {
        let all = self.damage.borrow();
        all.iter().find(|it| offset < it.offsets.end).cloned()
    }

    /// Returns a position from which a scan reaches `offset` without crossing a damaged header.
    pub(super) fn position_behind_damage(&self, offset: Offset) -> u64 {
        let all = self.damage.borrow();
        let before = all.iter().rfind(|it| it.offsets.end <= offset);
        before.map_or(0, |it| it.bytes.end)
    }
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Whether a stored batch contradicts the log's history of leader epochs.
    pub fn has_wrong_epoch(&self, batch: &BatchView<'_>) -> bool {
        self.inner.corrected_epoch(batch).is_some()
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Returns the epoch according to the epoch history, if the batch has a different one.
    pub(super) fn corrected_epoch(&self, batch: &BatchView<'_>) -> Option<LeaderEpoch> {
        let listed = self.derived.borrow().epoch_at(batch.last_offset());
        listed.filter(|it| *it != batch.leader_epoch() && batch.records_count() > 0)
    }

    /// Below this offset, batches may have offset gaps between them. A compacted log may have lost the compaction
    /// checkpoint that records this offset.
    pub(super) fn possible_gaps_below(&self) -> Offset {
        let state = self.state.borrow();
        match state.compaction.gaps_below {
            Offset::ZERO if state.config.is_compacted => state.active().base,
            known => known,
        }
    }

    fn offsets_below(&self, end: Offset) -> OffsetSequence {
        OffsetSequence {
            next: None,
            gaps_below: self.possible_gaps_below(),
            end,
        }
    }

    /// Returns the check for `size_bytes` of batches with these offsets.
    pub(super) fn check_for(
        &self,
        segment: &Segment<D::File>,
        size_bytes: u64,
        offsets: Range<Offset>,
    ) -> BatchCheck {
        let epochs = self.derived.borrow().epochs_in(offsets.start, offsets.end);
        let (sequence, flag) = (self.offsets_below(offsets.end), &segment.failed_check);
        BatchCheck::new(size_bytes, sequence, epochs, flag.clone())
    }

    /// Reads the batches in `range`, which end at or below `end`, and corrects their epochs. Returns the batches before
    /// the first damaged one, and the offset after them.
    ///
    /// # Errors
    /// The first batch is damaged.
    pub(super) async fn read_checked(
        &self,
        segment: &Segment<D::File>,
        open: &OpenFile<D::File>,
        range: Range<u64>,
        end: Offset,
    ) -> Result<(Bytes, Offset), ReadError> {
        let len = (range.end - range.start) as usize;
        let read = open.read_at(range.start, len).await;
        let mut bytes = self.map_read_error(segment, read)?.into_vec();
        // Bytes that are missing from a shortened file count as damage.
        bytes.resize(len, 0);
        self.check_batches(segment, range.start, bytes, end)
    }

    /// Like [`read_checked`](Self::read_checked), for bytes that were already read at `position`.
    pub(super) fn check_batches(
        &self,
        segment: &Segment<D::File>,
        position: u64,
        mut bytes: Vec<u8>,
        end: Offset,
    ) -> Result<(Bytes, Offset), ReadError> {
        let len = bytes.len();
        let (mut at, mut offsets) = (0, self.offsets_below(end));
        // Where the previous batch begins, and the offset before it, if a gap may explain its base offset.
        let mut unconfirmed = None;
        while at < len {
            let before = (at, offsets.next);
            let checked = BatchView::whole(&bytes[at..])
                .and_then(|batch| offsets.advance(&batch).map(|()| batch));
            let batch = match checked {
                Ok(batch) => batch,
                Err(fault) => {
                    let is_overlap = matches!(fault, BatchFault::BaseOffset { expected, found } if found < expected);
                    let (at, Some(next)) = unconfirmed.filter(|_| is_overlap).unwrap_or(before)
                    else {
                        return Err(self.corrupt(segment, position, fault));
                    };
                    self.suspect(segment.base);
                    bytes.truncate(at);
                    return Ok((bytes.into(), next));
                }
            };
            let may_follow_gap = before.1 != Some(batch.base_offset());
            unconfirmed =
                (may_follow_gap && batch.base_offset() < offsets.gaps_below).then_some(before);
            let (base, batch_len) = (batch.base_offset(), batch.len());
            if let Some(epoch) = self.corrected_epoch(&batch) {
                assign(&mut bytes[at..], base, epoch);
                if segment
                    .damage_from(base)
                    .is_none_or(|it| base < it.offsets.start)
                {
                    self.suspect(segment.base);
                }
            }
            at += batch_len;
        }
        Ok((bytes.into(), end))
    }
}

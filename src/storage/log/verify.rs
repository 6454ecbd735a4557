//! Finds damage in an open log. A failed read only makes a segment suspect, because reads also fail when files are
//! replaced or descriptors run out. A scan of the segment decides.

use std::io;
use std::ops::Range;

use super::scan::Found;
use super::segment::Segment;
use super::{Condition, Log, LogInner};
use crate::error::is_unreadable;
use crate::{DerivedState, ReadError};
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_io::disk::Disk;
use ringmain_io::scheduler::IoClass;

/// A scan pauses after so many bytes, and a smaller segment counts as this large.
const STEP_BYTES: u64 = 128 << 10;

/// Kept in memory only. It moves with the log between cores.
#[derive(Debug, Clone, Default)]
pub(super) struct Integrity {
    suspect: Option<Offset>,
    /// See [`Log::suspect_files`].
    pub(super) are_files_suspect: bool,
    /// The base of the last damaged segment.
    pub(super) damaged: Option<Offset>,
    /// See [`Log::check_segment_ends`].
    pub(super) ends_checked_below: Offset,
    is_broken: bool,
    /// See [`Log::abandon`].
    pub(super) is_abandoned: bool,
    /// What the current pass of the scrubber has yet to verify.
    pub(super) unscrubbed: Range<Offset>,
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Asks for a scan of the segment with this offset.
    #[doc(hidden)]
    pub fn suspect(&self, offset: Offset) {
        self.inner.suspect(offset);
    }

    /// Asks for [`Log::check_files`].
    #[doc(hidden)]
    pub fn suspect_files(&self) {
        self.inner.state.borrow_mut().integrity.are_files_suspect = true;
        self.inner.core.changed.mark(self.inner.identity.key());
    }

    #[doc(hidden)]
    pub fn are_files_suspect(&self) -> bool {
        self.inner.state.borrow().integrity.are_files_suspect
    }

    #[doc(hidden)]
    pub fn unscrubbed(&self) -> Range<Offset> {
        self.inner.state.borrow().integrity.unscrubbed.clone()
    }

    #[doc(hidden)]
    pub fn set_unscrubbed(&self, offsets: Range<Offset>) {
        self.inner.state.borrow_mut().integrity.unscrubbed = offsets;
    }

    #[doc(hidden)]
    pub fn has_suspect(&self) -> bool {
        self.inner.state.borrow().integrity.suspect.is_some()
    }

    #[doc(hidden)]
    pub fn take_suspect(&self) -> Option<Offset> {
        self.inner.state.borrow_mut().integrity.suspect.take()
    }

    /// Whether a scan has found damage in a segment that the log still has, or one is missing.
    #[doc(hidden)]
    pub fn is_damaged(&self) -> bool {
        self.has_gaps() || self.damaged_segment().is_some()
    }

    /// The offsets of the segment in which a scan has found damage, while the log has it.
    #[doc(hidden)]
    pub fn damaged_segment(&self) -> Option<Range<Offset>> {
        let state = self.inner.state.borrow();
        let base = state.integrity.damaged?;
        let next = state.segments.partition_point(|it| it.base <= base);
        let segment = &state.segments[next.checked_sub(1)?];
        let end = state.segments.get(next).map_or(state.log_end, |it| it.base);
        (!segment.is_missing.get()).then_some(base..end)
    }

    /// Whether the log is closed because it could not be recovered after a truncation.
    #[doc(hidden)]
    pub fn is_broken(&self) -> bool {
        self.inner.state.borrow().integrity.is_broken
    }

    /// Scans the segment with this offset, and returns the base of the next one unless the log is damaged or closed. No
    /// batch has an epoch above `epoch_max` at the time of the call; `None` leaves epochs unchecked. `pace` is awaited with the bytes that were read.
    #[doc(hidden)]
    pub async fn verify_segment(
        &self,
        offset: Offset,
        epoch_max: Option<LeaderEpoch>,
        pace: &impl AsyncFn(u64),
    ) -> Option<Offset> {
        let inner = &self.inner;
        let (segment, next) = {
            let state = inner.state.borrow();
            if state.is_closed() || self.damaged_segment().is_some() {
                return None;
            }
            let next = state
                .segments
                .partition_point(|it| it.base <= offset)
                .max(1);
            (
                state.segments[next - 1].clone(),
                state.segments.get(next).map(|it| it.base),
            )
        };
        if segment.is_missing.get() {
            return next;
        }
        let scanned = inner.scan(&segment, epoch_max, pace).await;
        if scanned.is_err() {
            inner.explain_failed_read(&segment).await;
        }
        match scanned {
            Ok(()) => {}
            Err(_) if inner.has_given_up(&segment) || segment.is_missing.get() => {}
            Err(ReadError::Io { file, source })
                if source.kind() != io::ErrorKind::NotFound && !is_unreadable(&source) =>
            {
                ringmain_base::log::warn!(file = %file.display(), error = %source, "cannot verify a segment");
            }
            Err(error) => {
                ringmain_base::log::error!(%error, "a replica is damaged; it serves what it can. If another in-sync replica can lead, it is rebuilt; otherwise `ringmain cluster status` says what to do");
                inner.state.borrow_mut().integrity.damaged = Some(segment.base);
                inner.core.changed.mark(inner.identity.key());
            }
        }
        next
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    pub(super) fn suspect(&self, offset: Offset) {
        self.state.borrow_mut().integrity.suspect = Some(offset);
        self.core.changed.mark(self.identity.key());
    }

    /// The error for a bad batch. Its segment becomes suspect.
    pub(super) fn corrupt(
        &self,
        segment: &Segment<D::File>,
        position: u64,
        reason: impl ToString,
    ) -> ReadError {
        self.suspect(segment.base);
        ReadError::Corrupt {
            file: self.segment_path(segment),
            position,
            reason: reason.to_string(),
        }
    }

    /// For a flushed log whose files no longer match its state.
    pub(super) fn mark_broken(&self, error: &io::Error) {
        ringmain_base::log::error!(dir = %self.dir.display(), %error, "a replica cannot be recovered after its truncation; it is offline until it is rebuilt");
        {
            let mut state = self.state.borrow_mut();
            state.condition = Condition::Closed;
            state.integrity.is_broken = true;
        }
        self.core.changed.mark(self.identity.key());
        self.durable_waiters.wake_all();
        self.progress_waiters.wake_all();
    }

    fn has_given_up(&self, segment: &Segment<D::File>) -> bool {
        segment.is_doomed.get() || self.state.borrow().is_closed()
    }

    /// The CRC covers neither a batch's base offset nor its epoch.
    async fn scan(
        &self,
        segment: &Segment<D::File>,
        epoch_max: Option<LeaderEpoch>,
        pace: &impl AsyncFn(u64),
    ) -> Result<(), ReadError> {
        let (size_bytes, end) = (segment.written_bytes.get(), self.written_end(segment));
        if !segment.exists.get() || end <= segment.base {
            return Ok(());
        }
        let gaps_below = self.state.borrow().compaction.gaps_below;
        let follows =
            |next: Offset, base: Offset| base == next || (next..=gaps_below).contains(&base);
        let open = self.open_for_reading(segment).await?;
        let is_urgent = || self.is_awaited();
        let account = (self.core.disk.scheduler()).account(IoClass::Scrubbing, &is_urgent);
        let mut scanner = open.walk(size_bytes).scheduled(account);
        let (mut position, mut paced, mut next, mut epoch) =
            (0, 0, segment.base, LeaderEpoch::UNKNOWN);
        while !self.has_given_up(segment) {
            let batch = match self.looked_at(segment, scanner.batch_at(position, None).await)? {
                Found::Batch(batch) if follows(next, batch.base_offset()) => batch,
                Found::End if follows(next, end) => break,
                Found::Bad(fault) => return Err(self.corrupt(segment, position, fault)),
                found => {
                    if matches!(found, Found::End) {
                        self.note_short_segment(segment, next).await;
                        if self.written_end(segment) == next {
                            break;
                        }
                    }
                    return Err(self.corrupt(
                        segment,
                        position,
                        format!("offset {next} is missing"),
                    ));
                }
            };
            if let Some(epoch_max) = epoch_max.filter(|_| batch.records_count() > 0) {
                if !(epoch..=epoch_max).contains(&batch.leader_epoch()) {
                    return Err(self.corrupt(
                        segment,
                        position,
                        "the leader epoch is out of order",
                    ));
                }
                epoch = batch.leader_epoch();
            }
            next = batch.last_offset().next();
            position += batch.len() as u64;
            if position - paced >= STEP_BYTES {
                pace(position - paced).await;
                paced = position;
            }
        }
        pace(STEP_BYTES).await;
        Ok(())
    }
}

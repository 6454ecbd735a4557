//! Retention by time and by size.

use std::io;
use std::rc::Rc;

use super::scan::Found;
use super::segment::Segment;
use super::{Log, LogInner, LogState};
use crate::derived::DerivedState;
use crate::error::ReadError;
use crate::index::paged::Ends;
use ringmain_base::{Offset, TimestampMs};
use ringmain_io::disk::{Disk, DiskFile};

/// A log's retention limits. `None` means no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Retention {
    /// `retention.ms`, measured from a segment's max timestamp.
    pub ms: Option<u64>,
    /// `retention.bytes`: a segment is deleted if at least this much remains without it.
    pub bytes: Option<u64>,
}

/// What a segment's age counts from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Age {
    /// The segment's max timestamp.
    Records,
    /// The earlier of the max timestamp and the last append, so that a future timestamp cannot pin the local copy of
    /// tiered records.
    Local,
}

/// The records that have expired, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiry {
    /// The log start offset at the time of the check.
    pub from: Offset,
    pub below: Offset,
    /// The total size of the expired segments.
    pub bytes: u64,
    /// Which limits were exceeded. A segment that exceeds both counts as expired by size.
    pub by_size: bool,
    pub by_time: bool,
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Finds the offset below which records have expired, by Kafka's rules: whole segments, oldest first, with
    /// nothing at or beyond `visible_end`. A segment that is missing, or too damaged to determine its age, expires with
    /// a later segment. If the whole log has expired, a new segment is rolled. The caller advances the log start to the
    /// result.
    pub async fn expiry(
        &self,
        retention: Retention,
        visible_end: Offset,
        now: TimestampMs,
    ) -> io::Result<Expiry> {
        self.expiry_by(Age::Records, retention, visible_end, now)
            .await
    }

    pub async fn expiry_by(
        &self,
        age: Age,
        retention: Retention,
        visible_end: Offset,
        now: TimestampMs,
    ) -> io::Result<Expiry> {
        let _guard = self.inner.maintenance.acquire(1).await;
        let mut expired = Expiry {
            from: self.log_start_offset(),
            below: self.log_start_offset(),
            bytes: 0,
            by_size: false,
            by_time: false,
        };
        if self.inner.state.borrow().is_closed() {
            return Ok(expired); // the files may be another core's by now
        }
        let segments: Vec<_> = self.inner.state.borrow().segments.iter().cloned().collect();
        let mut excess_bytes = retention
            .bytes
            .map_or(0, |kept_bytes| self.size_bytes().saturating_sub(kept_bytes));
        for (nth, segment) in segments.iter().enumerate() {
            if segment.is_missing.get() {
                continue;
            }
            let size_bytes = segment.size_bytes.get();
            let is_too_much = retention.bytes.is_some() && excess_bytes >= size_bytes;
            let is_too_old = match retention.ms {
                Some(ms) if !is_too_much => {
                    let cutoff = TimestampMs(now.0.saturating_sub_unsigned(ms));
                    let is_older = match self.inner.is_older(segment, cutoff).await {
                        Err(error) if is_damage(&error) && nth + 1 < segments.len() => continue,
                        is_older => is_older?,
                    };
                    is_older
                        || (age == Age::Local && self.inner.last_append(segment).await? < cutoff)
                }
                _ => false,
            };
            // Appends may have come meanwhile.
            let end = segments
                .get(nth + 1)
                .map_or_else(|| self.log_end_offset(), |next| next.base);
            let is_whole = segment.size_bytes.get() == size_bytes && size_bytes > 0;
            if !(is_too_much || is_too_old) || !is_whole || end > visible_end {
                break;
            }
            if nth + 1 == segments.len() {
                self.roll(now).await?;
            }
            excess_bytes = excess_bytes.saturating_sub(size_bytes);
            if end > expired.below {
                expired.below = end;
                expired.bytes += size_bytes;
                expired.by_size |= is_too_much;
                expired.by_time |= is_too_old;
            }
        }
        Ok(expired)
    }

    /// Rolls a new segment. Resolves when the previous segment is fully flushed and the new file exists. That file's
    /// name records the log end offset if all other segments are deleted.
    async fn roll(&self, now: TimestampMs) -> io::Result<()> {
        let base = self.begin_roll(now);
        self.inner
            .wait_for(|state| state.flushed.segment_base >= base)
            .await
    }

    /// Returns the new segment's base offset.
    pub(super) fn begin_roll(&self, now: TimestampMs) -> Offset {
        let inner = &self.inner;
        let base = {
            let mut state = inner.state.borrow_mut();
            state.begin_segment(inner.derived.borrow().encode_snapshot(), now);
            state.log_end
        };
        inner.wake_writer();
        base
    }

    /// The lowest log start that recovery can find. A crash undoes a log start that is not in a checkpoint yet.
    pub fn lowest_recoverable_start(&self) -> Offset {
        let state = self.inner.state.borrow();
        let first = state.segments.front();
        first.map_or(Offset::ZERO, |it| it.base.min(state.log_start))
    }

    /// Whether any segment is entirely below the log start.
    pub fn has_old_segments(&self) -> bool {
        let state = self.inner.state.borrow();
        let second = state.segments.get(1);
        second.is_some_and(|second| second.base <= state.log_start)
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Returns the max timestamp of a segment's records, or the time of its last append if no record has a timestamp.
    pub(super) async fn greatest_timestamp(
        self: &Rc<Self>,
        segment: &Rc<Segment<D::File>>,
    ) -> Result<TimestampMs, ReadError> {
        if let Some(known) = segment.greatest_timestamp.get() {
            return Ok(known);
        }
        let is_final = segment.base < self.state.borrow().flushed.segment_base;
        self.confirm_max_timestamp(segment).await;
        let greatest = match self.max_timestamp_of(segment).await? {
            Some((greatest, _)) if greatest.0 >= 0 => greatest,
            _ => self.map_read_error(segment, self.last_append(segment).await)?,
        };
        if segment.index.borrow().ends == Ends::Unconfirmed {
            // The check has failed, so the segment may have newer records than its index knows.
            return Ok(greatest.max(self.map_read_error(segment, self.last_append(segment).await)?));
        }
        if is_final {
            segment.greatest_timestamp.set(Some(greatest));
        }
        Ok(greatest)
    }

    /// Whether all records of a segment are older than `cutoff`. Those whose timestamp does not
    /// [tell their age](TimestampMs::tells_age) count from the segment's last append.
    pub(super) async fn is_older(
        self: &Rc<Self>,
        segment: &Rc<Segment<D::File>>,
        cutoff: TimestampMs,
    ) -> io::Result<bool> {
        let newest = self.greatest_timestamp(segment).await;
        Ok(newest.map_err(io::Error::other)? < cutoff
            && (segment.has_untimed.get() == Some(false)
                || self.last_append(segment).await? < cutoff
                || !self.has_untimed(segment).await?))
    }

    async fn has_untimed(&self, segment: &Segment<D::File>) -> io::Result<bool> {
        if let Some(known) = segment.has_untimed.get() {
            return Ok(known);
        }
        let open = self
            .open_for_reading(segment)
            .await
            .map_err(io::Error::other)?;
        let mut scanner = open.walk(segment.written_bytes.get());
        let (mut position, mut found) = (0, false);
        while !found && let Found::Batch(batch) = scanner.header_at(position).await? {
            if self.state.borrow().is_closed() {
                return Ok(true); // a deletion of the log is waiting for this scan
            }
            found = batch.records_count() > 0 && !batch.max_timestamp().tells_age();
            position += batch.len() as u64;
        }
        // An append may have come meanwhile.
        found |= segment.has_untimed.get() == Some(true);
        segment.has_untimed.set(Some(found));
        Ok(found)
    }

    /// When the segment got its last batch, or a later time.
    pub(super) async fn last_append(&self, segment: &Segment<D::File>) -> io::Result<TimestampMs> {
        let time = match segment.last_append.get() {
            None if segment.exists.get() => {
                self.core.disk.modified(&self.segment_path(segment)).await?
            }
            known => known,
        };
        Ok(time.unwrap_or(segment.created))
    }

    /// Stores the time of the last append as the modification time of a finished file that may have records without
    /// timestamps. Write-back, trimming and compaction happen after the append, and would reset the file's age.
    pub(super) async fn save_last_append(&self, segment: &Segment<D::File>) {
        let (None | Some(true), Some(time)) =
            (segment.has_untimed.get(), segment.last_append.get())
        else {
            return;
        };
        let path = self.segment_path(segment);
        if let Err(error) = self.core.disk.set_modified(&path, time).await {
            ringmain_base::log::warn!(file = %path.display(), %error, "cannot set the modification time; after a restart the segment may be retained longer");
        }
    }
}

pub(super) fn is_damage(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|it| it.downcast_ref());
    matches!(cause, Some(ReadError::Corrupt { .. }))
}

impl<F: DiskFile> LogState<F> {
    /// Directs further appends to a new segment. `snapshot` is the derived state at this point.
    pub(super) fn begin_segment(&mut self, snapshot: Vec<u8>, now: TimestampMs) {
        self.commit.deferring.is_rolling = self.active().backlog.has_marker();
        let segment = Segment::new(self.log_end, now);
        *segment.snapshot.borrow_mut() = Some(snapshot);
        self.segments.push_back(Rc::new(segment));
    }
}

//! Finds damage in an open log. A failed read only makes a segment suspect, because reads also fail when files are
//! replaced or descriptors run out. A scan of the segment decides, and notes the [damage](super::damage).

use std::io;
use std::ops::Range;
use std::rc::Rc;

use super::damage::{Damage, Fault};
use super::locate::Locator;
use super::scan::Found;
use super::scrub::Scrub;
use super::segment::Segment;
use super::{Condition, Log, LogInner};
use crate::backlog::demand::VOLUME_OPERATION_BYTES;
use crate::error::is_unreadable;
use crate::index::search::Target;
use crate::partition_files::LEADER_EPOCH_CHECKPOINT;
use crate::{DerivedState, ReadError};
use ringmain_base::limits::DISK_BLOCK_BYTES;
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_io::disk::{Disk, OpenMode};
use ringmain_io::scheduler::IoClass;

/// A scan pauses after this many bytes. A smaller segment is charged as this size.
const STEP_BYTES: u64 = 128 << 10;

/// After this many damaged ranges, the rest of a segment counts as unreadable.
const DAMAGES_MAX: usize = 1024;

/// Which part of a segment a scan reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ScanScope {
    Whole,
    /// From the given offset on. The scan advances the log's [scrub position](super::scrub).
    Scrub,
}

/// What is known of a log's damage. It moves with the log between cores.
#[derive(Debug, Clone, Default)]
pub(super) struct Integrity {
    suspect: Option<Offset>,
    /// See [`Log::suspect_files`].
    pub(super) are_files_suspect: bool,
    /// Some segment may have damage.
    has_had_damage: bool,
    /// See [`Log::check_segment_ends`].
    pub(super) ends_checked_below: Offset,
    is_broken: bool,
    /// See [`Log::abandon`].
    pub(super) is_abandoned: bool,
    pub(super) scrub: Scrub,
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Requests a scan of the segment with this offset.
    pub fn suspect(&self, offset: Offset) {
        self.inner.suspect(offset);
    }

    /// Requests a call of [`Log::check_files`].
    pub fn suspect_files(&self) {
        self.inner.state.borrow_mut().integrity.are_files_suspect = true;
        self.inner.core.changed.mark(self.inner.identity.key());
    }

    pub fn are_files_suspect(&self) -> bool {
        self.inner.state.borrow().integrity.are_files_suspect
    }

    pub fn has_suspect(&self) -> bool {
        self.inner.state.borrow().integrity.suspect.is_some()
    }

    /// Also returns `None` if the segment is already known to be partly unreadable, since every read that hits the
    /// damage reports it again.
    pub fn take_suspect(&self) -> Option<Offset> {
        let mut state = self.inner.state.borrow_mut();
        let offset = state.integrity.suspect.take()?;
        let segment = state.segments.iter().rfind(|it| it.base <= offset);
        let is_unreadable = |it: &Damage| it.fault != Fault::WrongEpoch;
        let is_known = segment.is_some_and(|it| it.damage.borrow().iter().any(is_unreadable));
        (!is_known).then_some(offset)
    }

    /// Whether a scan has found damage in a segment that the log still has, or one is missing.
    pub fn is_damaged(&self) -> bool {
        self.has_gaps() || self.damaged_segments().is_some()
    }

    /// The offsets from the first to the last segment in which a scan has found damage above the log start.
    pub fn damaged_segments(&self) -> Option<Range<Offset>> {
        let state = self.inner.state.borrow();
        if !state.integrity.has_had_damage {
            return None;
        }
        let is_damaged = |it: &Rc<Segment<D::File>>| {
            !it.is_missing.get() && it.damage_from(state.log_start).is_some()
        };
        let first = state.segments.iter().find(|it| is_damaged(it))?;
        let next = state.segments.iter().rposition(is_damaged)? + 1;
        Some(first.base..state.segments.get(next).map_or(state.log_end, |it| it.base))
    }

    /// Whether the log is closed because it could not be recovered after a truncation.
    pub fn is_broken(&self) -> bool {
        self.inner.state.borrow().integrity.is_broken
    }

    /// Scans the segment with this offset, and returns the next segment's base offset unless the log is closed.
    /// `epoch_max` is the highest epoch that a batch can have at the time of the call, or `None` for a log that may
    /// come from another cluster. `pace` is awaited with the bytes that were read.
    pub async fn verify_segment(
        &self,
        offset: Offset,
        epoch_max: Option<LeaderEpoch>,
        pace: &impl AsyncFn(u64),
    ) -> Option<Offset> {
        self.scan_segment(offset, ScanScope::Whole, epoch_max, pace)
            .await
    }

    pub(super) async fn scan_segment(
        &self,
        offset: Offset,
        scope: ScanScope,
        epoch_max: Option<LeaderEpoch>,
        pace: &impl AsyncFn(u64),
    ) -> Option<Offset> {
        let inner = &self.inner;
        let (segment, next) = {
            let state = inner.state.borrow();
            if state.is_closed() {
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
        let from = match scope {
            ScanScope::Whole => None,
            ScanScope::Scrub => inner.find_place(&segment, offset).await,
        };
        let from = from.unwrap_or(Place {
            position: 0,
            offset: segment.base,
        });
        let scanned = inner.scan(&segment, (from, scope), epoch_max, pace).await;
        if !scanned.as_ref().is_ok_and(Vec::is_empty) {
            inner.explain_failed_read(&segment).await;
        }
        match scanned {
            _ if inner.has_given_up(&segment) || segment.is_missing.get() => {}
            Ok(found) => {
                let mut all = segment.damage.borrow().clone();
                all.retain(|it| it.bytes.start < from.position);
                all.extend(found);
                inner.note_damage(&segment, all);
            }
            Err(error) => ringmain_base::log::warn!(%error, "cannot verify a segment"),
        }
        next
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    pub(super) fn suspect(&self, offset: Offset) {
        self.state.borrow_mut().integrity.suspect = Some(offset);
        self.core.changed.mark(self.identity.key());
    }

    /// Returns the error for a bad batch, and marks its segment as suspect.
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

    /// Closes a flushed log whose files no longer match its state.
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
        segment.is_pending_deletion.get() || self.state.borrow().is_closed()
    }

    fn note_damage(&self, segment: &Segment<D::File>, found: Vec<Damage>) {
        let known_count = segment.damage.borrow().len();
        if let Some(first) = found.first().filter(|_| found.len() > known_count) {
            let error = ReadError::Corrupt {
                file: self.segment_path(segment),
                position: first.bytes.start,
                reason: match &first.fault {
                    Fault::Unreadable(reason) => reason.clone(),
                    Fault::WrongEpoch => {
                        format!("the leader epoch differs from that in {LEADER_EPOCH_CHECKPOINT}")
                    }
                },
            };
            ringmain_base::log::error!(%error, offset = %first.offsets.start, places = found.len(), "a replica is damaged; it serves what it can. If another in-sync replica can lead, it is rebuilt; otherwise `ringmain cluster status` says what to do");
        }
        if known_count > 0 || !found.is_empty() {
            self.state.borrow_mut().integrity.has_had_damage = true;
            self.core.changed.mark(self.identity.key());
        }
        segment.damage.replace(found);
    }

    /// Returns the place at which a scan can begin in the middle of a segment, if a batch begins there.
    async fn find_place(&self, segment: &Segment<D::File>, offset: Offset) -> Option<Place> {
        if offset <= segment.base || !segment.damage.borrow().is_empty() {
            return None;
        }
        let open = self.open_for_reading(segment).await.ok()?;
        let batch = Locator::new(self, segment, &open)
            .find(offset)
            .await
            .ok()??;
        let position = batch.start;
        (batch.base_offset >= offset).then_some(Place { position, offset })
    }

    /// Returns all damage in the written part of the segment, from a place on.
    ///
    /// # Errors
    /// A read failed for a reason other than damage to the file.
    async fn scan(
        &self,
        segment: &Segment<D::File>,
        (at, scope): (Place, ScanScope),
        epoch_max: Option<LeaderEpoch>,
        pace: &impl AsyncFn(u64),
    ) -> Result<Vec<Damage>, ReadError> {
        let end = Place {
            position: segment.written_bytes.get(),
            offset: self.written_end(segment),
        };
        if !segment.exists.get() || end.offset <= segment.base {
            return Ok(Vec::new());
        }
        let mut scan = Scan {
            at,
            scope,
            end,
            epoch_max,
            found: Vec::new(),
        };
        while scan.at.offset < end.offset {
            let reason = match self.scan_intact(segment, &mut scan, pace).await {
                Ok(None) => break,
                Ok(Some(reason)) => reason,
                Err(error) if error.kind() == io::ErrorKind::NotFound || is_unreadable(&error) => {
                    error.to_string()
                }
                Err(source) => {
                    let file = self.segment_path(segment);
                    return Err(ReadError::Io { file, source });
                }
            };
            let next = match scan.found.len() < DAMAGES_MAX {
                true => self.next_intact(segment, scan.at, end, pace).await,
                false => None,
            };
            scan.pass(next.unwrap_or(end), Fault::Unreadable(reason));
        }
        pace(STEP_BYTES).await;
        Ok(scan.found)
    }

    /// Scans to the end, or to a batch that cannot be served, in which case it returns the reason. The CRC covers
    /// neither a batch's base offset nor its epoch.
    async fn scan_intact(
        &self,
        segment: &Segment<D::File>,
        scan: &mut Scan,
        pace: &impl AsyncFn(u64),
    ) -> io::Result<Option<String>> {
        // Followers accept gaps only where the leader knows of a compaction.
        let gaps_below = match scan.epoch_max {
            Some(_) => self.state.borrow().compaction.gaps_below,
            None => self.possible_gaps_below(),
        };
        let follows =
            |next: Offset, base: Offset| base == next || (next..=gaps_below).contains(&base);
        let open = segment
            .open(&self.core, &self.dir, OpenMode::Existing)
            .await?;
        let is_urgent = || self.is_awaited();
        let account = (self.core.disk.scheduler()).account(IoClass::Scrubbing, &is_urgent);
        let mut scanner = open.walk(scan.end.position).scheduled(account);
        open.take_run_reads();
        let (mut paced, mut epoch) = (scan.at.position, LeaderEpoch::UNKNOWN);
        // Where the last batch begins, if only a gap explains its base offset.
        let mut unconfirmed = None;
        while !self.has_given_up(segment) {
            let next = scan.at.offset;
            let batch = match scanner.batch_at(scan.at.position, None).await? {
                Found::Batch(batch)
                    if follows(next, batch.base_offset())
                        && batch.last_offset() < scan.end.offset =>
                {
                    batch
                }
                Found::End if follows(next, scan.end.offset) => break,
                Found::Bad(fault) => return Ok(Some(fault.to_string())),
                Found::Batch(batch) => {
                    if let Some(before) = unconfirmed.filter(|_| batch.base_offset() < next) {
                        scan.at = before;
                    }
                    return Ok(Some(format!("offset {next} is missing")));
                }
                Found::End => {
                    self.note_short_segment(segment, next).await;
                    let is_gap = self.written_end(segment) == next;
                    return Ok((!is_gap).then(|| format!("offset {next} is missing")));
                }
            };
            let behind = Place {
                position: scan.at.position + batch.len() as u64,
                offset: batch.last_offset().next(),
            };
            if self.corrected_epoch(&batch).is_some() {
                scan.pass(behind, Fault::WrongEpoch);
                unconfirmed = None;
            } else {
                if let Some(epoch_max) = scan.epoch_max.filter(|_| batch.records_count() > 0) {
                    if !(epoch..=epoch_max).contains(&batch.leader_epoch()) {
                        return Ok(Some("the leader epoch is out of order".to_owned()));
                    }
                    epoch = batch.leader_epoch();
                }
                unconfirmed = (batch.base_offset() > next).then_some(scan.at);
                scan.at = behind;
            }
            if behind.position - paced >= STEP_BYTES {
                // Damage is noted only at the end of the scan, so a scan that resumes must find it again.
                if scan.scope == ScanScope::Scrub && scan.found.is_empty() {
                    let unscrubbed = &mut self.state.borrow_mut().integrity.scrub.unscrubbed;
                    unscrubbed.start = behind.offset.min(unscrubbed.end.plus(-1));
                }
                // Each run in the backlog costs one I/O operation, however small it is.
                let run_bytes = open.take_run_reads() * VOLUME_OPERATION_BYTES;
                pace((behind.position - paced).max(run_bytes)).await;
                paced = behind.position;
            }
        }
        Ok(None)
    }

    /// Finds an intact batch after the damaged one, using the damaged batch's length or else the index. Records can
    /// look like batches, so the bytes in between are not searched.
    async fn next_intact(
        &self,
        segment: &Segment<D::File>,
        damaged: Place,
        end: Place,
        pace: &impl AsyncFn(u64),
    ) -> Option<Place> {
        let opened = segment.open(&self.core, &self.dir, OpenMode::Existing);
        let open = opened.await.ok()?;
        let (mut tried, mut reach) = (damaged.position, damaged.position);
        let mut candidate = match open.look(end.position).header_at(tried).await {
            Ok(Found::Batch(header)) => Some(tried + header.len() as u64),
            _ => None,
        };
        while !self.has_given_up(segment) {
            if let Some(position) = candidate {
                pace(STEP_BYTES).await;
                if let Ok(Found::Batch(batch)) =
                    open.look(end.position).batch_at(position, None).await
                    && damaged.offset < batch.base_offset()
                    && batch.last_offset() < end.offset
                {
                    let offset = batch.base_offset();
                    return Some(Place { position, offset });
                }
            }
            if reach >= end.position {
                break;
            }
            reach += ((reach - damaged.position) / 8).max(DISK_BLOCK_BYTES as u64);
            let search = self.search_index(segment, Target::Position(reach)).await;
            candidate = search
                .ok()?
                .hit
                .map(|it| it.position)
                .filter(|it| *it > tried);
            tried = candidate.unwrap_or(tried);
        }
        None
    }
}

/// A boundary between two batches of a segment.
#[derive(Debug, Clone, Copy)]
struct Place {
    position: u64,
    offset: Offset,
}

/// A scan in progress.
struct Scan {
    at: Place,
    scope: ScanScope,
    end: Place,
    epoch_max: Option<LeaderEpoch>,
    found: Vec<Damage>,
}

impl Scan {
    /// Records the batches up to `until` as damaged, and continues from there.
    fn pass(&mut self, until: Place, fault: Fault) {
        let from = std::mem::replace(&mut self.at, until);
        let is_full = self.found.len() >= DAMAGES_MAX;
        match self.found.last_mut() {
            Some(last) if last.fault == fault && (last.bytes.end == from.position || is_full) => {
                (last.bytes.end, last.offsets.end) = (until.position, until.offset);
            }
            _ => self.found.push(Damage {
                bytes: from.position..until.position,
                offsets: from.offset..until.offset,
                fault,
            }),
        }
    }
}

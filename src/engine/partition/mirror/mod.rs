//! The rules by which a mirror partition follows its source: where to fetch, what to append, and when to stop.
//!
//! **Invariant:** nothing is appended unless the source was seen to have this log's last batch, since the last time
//! that either side's leader or the connection changed. Where the source has deleted or compacted that batch, only
//! offsets can be compared.
//!
//! **Invariant:** a mirror is a prefix of the source's log, apart from leader epochs, empty batches that fill gaps,
//! compaction, and the aborts of a failover. Only a [reversal](reversal) truncates a log to match the source.

pub mod comparison;
pub mod drain;
pub mod losses;
pub mod replica;
pub mod reversal;
#[cfg(test)]
mod tests;

use bytes::{Bytes, BytesMut};

use comparison::{BatchMatch, Fingerprint};
use ringmain_base::limits::MIRROR_GAP_OFFSETS_MAX;
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_cluster::links::{FirstCopy, Stop};
use ringmain_protocol::batch::{self, Attributes, Compression, LOG_OVERHEAD_BYTES, MAGIC};
use ringmain_storage::BatchView;

const MAGIC_AT: usize = 16;
/// Limited, because control batches are decoded on the partition's core. A transaction marker has 78 bytes.
const CONTROL_BATCH_BYTES_MAX: usize = 1024;
/// An uninterrupted copy may lag by this long, however short `delete.retention.ms` is.
const CATCH_UP_MS_MIN: i64 = 10_000;

/// The end of the mirror leader's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MirrorPosition {
    pub leader_epoch: LeaderEpoch,
    pub log_start: Offset,
    pub end: Offset,
    /// `None` if the log is empty, or ends with a filler.
    pub last: Option<Fingerprint>,
    /// Whether the log has never had a record and, as far as this leader knows, has never caught up.
    pub is_blank: bool,
}

/// What the metadata says about the partition.
#[derive(Debug, Clone, Copy, Default)]
pub struct MirrorRules {
    /// `delete.retention.ms`, if the topic is compacted.
    pub tombstone_retention_ms: Option<i64>,
    pub may_skip: bool,
    /// The mirror does not follow a log start of its source up to this offset.
    pub kept_below: Offset,
    pub first_copy: FirstCopy,
    /// See [`ringmain_cluster::links::Mirror::since_ms`].
    pub since_ms: i64,
}

/// The source's response to a `read_uncommitted` fetch. Nothing in it is trusted.
#[derive(Debug)]
pub struct SourceRead {
    /// When the fetch was sent. The response may be that old if this process was paused.
    pub asked: TimestampMs,
    pub log_start: Offset,
    pub high_watermark: Offset,
    pub batches: BytesMut,
}

/// An append for the leader, valid only if it still leads in this epoch and its log ends at `from`.
#[derive(Debug, Clone)]
pub struct MirrorAppend {
    pub leader_epoch: LeaderEpoch,
    pub from: Offset,
    /// Complete, validated batches in ascending order, stamped with `leader_epoch`. There may be gaps before and
    /// between them.
    pub batches: Bytes,
    /// The log end afterwards.
    pub end: Offset,
    /// The source has deleted the offsets from `from` up to here.
    pub missed_until: Offset,
    pub(crate) source_start: Offset,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(transparent)]
    Stop(#[from] Stop),
    /// Retriable: the source may send a valid batch later.
    #[error("the source's batch for offset {0} is refused: {1}")]
    Invalid(Offset, String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    /// Fetch the last batch again.
    Compare,
    /// The source's high watermark is below our log end. Find out whether its log end is too.
    Probe,
    Copy,
    /// Fetch from the source's log start, which is above our end.
    Jump(Offset),
}

/// One leader's progress in one partition. It assumes that each append succeeds; make a new one if one fails.
#[derive(Debug, Clone)]
pub struct Cursor {
    position: MirrorPosition,
    next: Next,
    /// Everything that the source had at this time has been copied, or the copy began at this time.
    caught_up_ms: i64,
    /// The next catch-up target: the source's high watermark at a later time, and that time.
    goal: Option<(Offset, i64)>,
    is_uninterrupted: bool,
    has_caught_up: bool,
    /// No offset from here on was skipped.
    gapless_from: Offset,
}

impl Cursor {
    pub fn new(position: MirrorPosition, rules: &MirrorRules) -> Self {
        let mut cursor = Self {
            position,
            next: Next::Copy,
            caught_up_ms: rules.since_ms,
            goal: None,
            is_uninterrupted: false,
            has_caught_up: false,
            gapless_from: position.end,
        };
        cursor.interrupt();
        cursor
    }

    /// To be called for a new connection, and for a new leader epoch at the source.
    pub fn interrupt(&mut self) {
        self.is_uninterrupted = false;
        self.next = match self.position.last {
            Some(_) if !flaw!(NoSourceComparison) => Next::Compare,
            _ => Next::Copy,
        };
    }

    pub fn position(&self) -> &MirrorPosition {
        &self.position
    }

    /// Whether the source is known to have what this log has.
    pub fn is_following(&self) -> bool {
        self.next == Next::Copy && self.is_uninterrupted
    }

    /// Once a first copy has caught up, returns the high watermark beyond which no failure can make the mirror skip
    /// records again. When the mirror reaches it, the caller must persist the end of the first copy before the next
    /// append. With that order, no crash lets a mirror skip records after it was seen to equal its source.
    pub fn first_copy_ends_at(&self, rules: &MirrorRules) -> Option<Offset> {
        (rules.first_copy == FirstCopy::Running && self.has_caught_up).then_some(self.gapless_from)
    }

    pub fn fetch_offset(&self) -> Offset {
        match self.next {
            Next::Compare => self.position.end.plus(-1),
            Next::Probe | Next::Copy => self.position.end,
            Next::Jump(start) => start,
        }
    }

    pub fn handle_appended(&mut self, log_start: Offset) {
        self.position.log_start = log_start;
    }

    /// Handles OFFSET_OUT_OF_RANGE, given the log start that the source has reported since.
    pub fn handle_out_of_range(
        &mut self,
        source_start: Offset,
        rules: &MirrorRules,
    ) -> Result<(), Stop> {
        let end = self.position.end;
        if source_start <= self.fetch_offset() {
            return Err(Stop::Truncated { end });
        }
        let is_first_copy = match rules.first_copy {
            FirstCopy::Unknown => self.position.is_blank,
            FirstCopy::Running => !self.has_caught_up,
            FirstCopy::Done => false,
        };
        self.next = match source_start > end {
            false => Next::Copy,
            true if is_first_copy || rules.may_skip => Next::Jump(source_start),
            true => return Err(Stop::Outrun { end, source_start }),
        };
        Ok(())
    }

    pub fn handle_read(
        &mut self,
        read: SourceRead,
        rules: &MirrorRules,
        now: TimestampMs,
    ) -> Result<Option<MirrorAppend>, Refusal> {
        let SourceRead {
            asked,
            log_start,
            high_watermark,
            mut batches,
        } = read;
        let from = self.position.end;
        if self.next == Next::Probe {
            self.next = Next::Compare;
            return Ok(None);
        }
        if self.next == Next::Compare {
            let Some(first) = next_batch(&batches, from)? else {
                if high_watermark < from {
                    self.next = Next::Probe;
                }
                return Ok(None);
            };
            let known_bytes = self.compare(&first, rules)?;
            drop(batches.split_to(known_bytes));
            self.next = Next::Copy;
        }
        let start = self.fetch_offset();
        if start.0 - from.0 > MIRROR_GAP_OFFSETS_MAX {
            return Err(gap_too_large(from));
        }
        // The records before a gap are deleted here too, so their tombstones are not missed.
        let leaves_gap = start > from;
        let begins_anew = self.position.is_blank || rules.may_skip || leaves_gap;
        if begins_anew {
            (self.caught_up_ms, self.goal) = (asked.0, None);
        }
        let lag_checked_at = if begins_anew { asked } else { now };
        let accepted_bytes = self.accept(&mut batches, rules, lag_checked_at)?;
        batches.truncate(accepted_bytes);
        let missed_until = match BatchView::header(&batches) {
            Ok(first) => first.base_offset().min(start),
            // A batch may begin below the log start, so the gap's end is not known yet.
            Err(_) if start > from && high_watermark > start => return Ok(None),
            Err(_) => start,
        };
        if missed_until > self.position.end {
            (self.position.end, self.position.last) = (missed_until, None);
        }
        (self.next, self.is_uninterrupted) = (Next::Copy, true);
        self.note_progress(high_watermark, asked);
        let end = self.position.end;
        self.position.is_blank &= high_watermark > end;
        self.has_caught_up |= high_watermark <= end;
        if leaves_gap {
            self.gapless_from = start;
        }
        let log_start = match log_start <= rules.kept_below {
            true => log_start.min(self.position.log_start),
            false => log_start,
        };
        let starts_later = self.position.log_start < log_start && log_start <= end;
        Ok((end > from || starts_later).then(|| MirrorAppend {
            leader_epoch: self.position.leader_epoch,
            from,
            batches: batches.freeze(),
            end,
            missed_until,
            source_start: log_start,
        }))
    }

    /// Compares our last batch with the source's first batch at that offset. Returns how many of the fetched bytes we
    /// already have.
    fn compare(&self, first: &BatchView<'_>, rules: &MirrorRules) -> Result<usize, Stop> {
        let Some(last) = self.position.last else {
            return Ok(0);
        };
        let is_compacted = rules.tombstone_retention_ms.is_some();
        let theirs = Fingerprint::of(first);
        if is_compacted && (theirs.base_offset > last.last_offset || theirs.is_filler()) {
            let is_known = theirs.last_offset <= last.last_offset;
            return Ok(if is_known { first.len() } else { 0 });
        }
        match last.match_with(&theirs) {
            BatchMatch::Same => Ok(first.len()),
            BatchMatch::Compacted if is_compacted => Ok(first.len()),
            BatchMatch::Compacted | BatchMatch::Different => Err(Stop::Diverged {
                offset: last.base_offset,
            }),
        }
    }

    /// Stamps the batches that may be appended, and returns their total length. An invalid batch causes an error only
    /// if it is the first.
    fn accept(
        &mut self,
        batches: &mut [u8],
        rules: &MirrorRules,
        now: TimestampMs,
    ) -> Result<usize, Refusal> {
        let mut length = 0;
        loop {
            let (next, len) = match self.check_next(&batches[length..], rules, now) {
                Ok(Some(next)) => next,
                Err(refusal) if length == 0 => return Err(refusal),
                Ok(None) | Err(_) => return Ok(length),
            };
            let position = &mut self.position;
            batch::assign(
                &mut batches[length..],
                next.base_offset,
                position.leader_epoch,
            );
            position.end = next.last_offset.next();
            position.last = Some(next).filter(|it| !it.is_filler());
            position.is_blank &= next.is_filler();
            length += len;
        }
    }

    fn check_next(
        &self,
        bytes: &[u8],
        rules: &MirrorRules,
        now: TimestampMs,
    ) -> Result<Option<(Fingerprint, usize)>, Refusal> {
        let end = self.position.end;
        let Some(batch) = next_batch(bytes, end)? else {
            return Ok(None);
        };
        let next = Fingerprint::of(&batch);
        if next.last_offset < end || (next.base_offset < end && !next.is_filler()) {
            return Err(Stop::Diverged { offset: end }.into());
        }
        if next.base_offset.0 - end.0 > MIRROR_GAP_OFFSETS_MAX {
            return Err(gap_too_large(end));
        }
        let shows_compaction = next.base_offset > end || next.has_removed_records();
        let allowed_ms = rules
            .tombstone_retention_ms
            .map(|it| match self.is_uninterrupted {
                true => it.max(CATCH_UP_MS_MIN),
                false => it,
            });
        let behind_ms = now.0.saturating_sub(self.caught_up_ms);
        if shows_compaction && allowed_ms.is_some_and(|it| behind_ms > it) {
            return Err(Stop::Compacted { offset: end }.into());
        }
        Ok(Some((next, batch.len())))
    }

    fn note_progress(&mut self, high_watermark: Offset, asked: TimestampMs) {
        let end = self.position.end;
        if let Some((_, at_ms)) = self.goal.take_if(|(goal, _)| *goal <= end) {
            self.caught_up_ms = at_ms;
        }
        if high_watermark <= end {
            self.caught_up_ms = asked.0;
        } else {
            self.goal.get_or_insert((high_watermark, asked.0));
        }
    }
}

/// Validates and returns the first batch, or `None` if it is truncated, as the last batch of a response may be
/// (KIP-74).
pub(crate) fn next_batch(bytes: &[u8], due: Offset) -> Result<Option<BatchView<'_>>, Refusal> {
    let invalid = |reason: String| Err(Refusal::Invalid(due, reason));
    let Some(&[.., a, b, c, d]) = bytes
        .get(MAGIC_AT)
        .and(bytes.first_chunk::<LOG_OVERHEAD_BYTES>())
    else {
        return Ok(None);
    };
    if let Some(reason) = explain_old_format(bytes) {
        return invalid(format!("it has {reason}"));
    }
    let length = i64::from(i32::from_be_bytes([a, b, c, d]));
    if length > (bytes.len() - LOG_OVERHEAD_BYTES) as i64 {
        return Ok(None);
    }
    let batch = match BatchView::whole(bytes) {
        Ok(batch) => batch,
        Err(fault) => return invalid(fault.to_string()),
    };
    let (base, last, count) = (
        batch.base_offset(),
        batch.last_offset(),
        batch.records_count(),
    );
    if base < Offset::ZERO
        || last.0 > i64::MAX / 2
        || !(0..=last.0 - base.0 + 1).contains(&count.into())
    {
        return invalid(format!(
            "it has {count} records at offsets {base} to {last}"
        ));
    }
    let attributes = Attributes(batch.attributes());
    match attributes.compression() {
        None => invalid("its compression is unknown".to_owned()),
        Some(codec)
            if attributes.is_control()
                && (codec != Compression::None || batch.len() > CONTROL_BATCH_BYTES_MAX) =>
        {
            invalid("it is a control batch, and no marker".to_owned())
        }
        Some(_) => Ok(Some(batch)),
    }
}

/// Returns an explanation if the first batch, which may be truncated, has an unsupported message format.
pub fn explain_old_format(bytes: &[u8]) -> Option<String> {
    let magic = bytes.get(MAGIC_AT).filter(|it| **it < MAGIC as u8)?;
    Some(format!(
        "message format {magic}, from before Kafka 0.11, which a link cannot copy; delete those records at the source (in a compacted topic, write their keys again and wait for compaction), or exclude the topic and copy it with a client"
    ))
}

fn gap_too_large(end: Offset) -> Refusal {
    let reason = format!("it is more than {MIRROR_GAP_OFFSETS_MAX} offsets further");
    Refusal::Invalid(end, reason)
}

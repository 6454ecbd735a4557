//! When compaction is due. None of the reasons needs an append, so a quiet log is compacted too.
//!
//! | reason | what happens |
//! |---|---|
//! | the active segment is older than `segment.ms` or `max.compaction.lag.ms` | it is rolled |
//! | the dirty segments exceed `min.cleanable.dirty.ratio` or `max.compaction.lag.ms` | all segments are rewritten |
//! | tombstones have outlived `delete.retention.ms` | the clean segments are rewritten |

use std::io;
use std::ops::ControlFlow;

use super::{Candidate, CompactionRules};
use crate::derived::DerivedState;
use crate::log::retention::is_damage;
use crate::log::scan::Found;
use crate::log::segment::Segment;
use crate::log::{Log, LogInner};
use ringmain_base::{Offset, TimestampMs};
use ringmain_io::disk::{Disk, DiskFile};
use ringmain_protocol::batch::BatchHeader;

/// Expired tombstones wait for later ones for up to 1/N of `delete.retention.ms`, because each pass rewrites the log.
const TOMBSTONE_WAIT_PART: i64 = 4;

/// A summary of tombstones that have a delete horizon. The default stands for none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::log) struct Tombstones {
    earliest_horizon: TimestampMs,
    latest_horizon: TimestampMs,
    /// The offset after the last batch with one of them.
    end: Offset,
}

impl Default for Tombstones {
    fn default() -> Self {
        Self {
            earliest_horizon: TimestampMs(i64::MAX),
            latest_horizon: TimestampMs(i64::MIN),
            end: Offset::ZERO,
        }
    }
}

impl Tombstones {
    /// Adds a batch that has tombstones.
    pub(super) fn note(&mut self, batch: &[u8]) {
        if let Ok(header) = BatchHeader::parse(batch)
            && header.attributes.has_delete_horizon()
        {
            self.add(Self {
                earliest_horizon: header.base_timestamp,
                latest_horizon: header.base_timestamp,
                end: header.next_offset(),
            });
        }
    }

    fn add(&mut self, other: Self) {
        self.earliest_horizon = self.earliest_horizon.min(other.earliest_horizon);
        self.latest_horizon = self.latest_horizon.max(other.latest_horizon);
        self.end = self.end.max(other.end);
    }

    pub(super) fn are_due(self, delete_retention_ms: i64, now: TimestampMs) -> bool {
        let expired_for_ms = now.0.saturating_sub(self.earliest_horizon.0);
        expired_for_ms >= 0
            && (self.latest_horizon <= now
                || expired_for_ms >= delete_retention_ms / TOMBSTONE_WAIT_PART)
    }
}

impl<F: DiskFile> Segment<F> {
    /// When the segment got its first batch, which has the timestamp `stamped`. The timestamp counts only if the batch is
    /// from before the log was opened. Returns `None` if it is then missing or in the future.
    fn written_since(&self, stamped: Option<TimestampMs>) -> Option<TimestampMs> {
        let stamped = stamped.filter(|it| (0..=self.created.0).contains(&it.0));
        self.first_append.get().or(stamped)
    }
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Rolls the active segment if it has records and is old enough, and waits until it is flushed.
    pub(super) async fn roll_if_old(
        &self,
        rules: &CompactionRules,
        now: TimestampMs,
    ) -> io::Result<()> {
        let active = self.inner.state.borrow().active().clone();
        let is_old = |since: TimestampMs| now.0.saturating_sub(since.0) >= self.config().segment_ms;
        let stamped = active.index.borrow().recent.first_timestamp();
        let is_due = match active.written_since(stamped) {
            Some(since) => is_old(since),
            // Records of an unknown age count as overdue. Otherwise each restart would extend the maximum lag.
            None => rules.max_lag_ms != i64::MAX || is_old(active.created),
        };
        if is_due
            && active.size_bytes.get() > 0
            && !self.refuses_appends()
            && self.close_segment(active.base, now).await
        {
            (self.inner)
                .wait_for(|state| state.flushed.segment_base > active.base)
                .await?;
            // Compaction leaves a segment alone while its indexes are being saved.
            self.inner.wait_for(|_| !active.is_saving()).await?;
        }
        Ok(())
    }

    /// Whether the dirty segments are large or old enough.
    pub(super) async fn is_due(
        &self,
        rules: &CompactionRules,
        clean: &[Candidate<D::File>],
        dirty: &[Candidate<D::File>],
        now: TimestampMs,
    ) -> io::Result<bool> {
        let bytes = |candidates: &[Candidate<D::File>]| -> u64 {
            let sizes = candidates.iter().map(|one| one.segment.size_bytes.get());
            sizes.sum()
        };
        let (clean_bytes, dirty_bytes) = (bytes(clean), bytes(dirty));
        let Some(first) = dirty.first().filter(|_| dirty_bytes > 0) else {
            return Ok(false);
        };
        if dirty_bytes as f64 > rules.min_dirty_ratio * (clean_bytes + dirty_bytes) as f64 {
            return Ok(true);
        }
        if rules.max_lag_ms == i64::MAX {
            return Ok(false);
        }
        let open = self.inner.open_for_reading(&first.segment).await;
        let open = open.map_err(io::Error::other)?;
        let size_bytes = first.segment.size_bytes.get();
        let mut scanner = open.look(size_bytes);
        let Found::Batch(oldest) = scanner.header_at(0).await? else {
            return Ok(false);
        };
        let is_overdue = |since: TimestampMs| now.0.saturating_sub(since.0) >= rules.max_lag_ms;
        let stamped = oldest.max_timestamp();
        let written_since = first.segment.written_since(Some(stamped));
        Ok(is_overdue(stamped) || written_since.is_none_or(is_overdue))
    }

    /// Sums up the tombstones of the compacted segments, except for segments with one at or above `removable_below`.
    pub(super) async fn removable_tombstones(
        &self,
        candidates: &[Candidate<D::File>],
        removable_below: Offset,
    ) -> io::Result<Tombstones> {
        let dirty_from = self.inner.state.borrow().compaction.dirty_from;
        let mut all = Tombstones::default();
        for candidate in candidates.iter().filter(|it| it.segment.base < dirty_from) {
            let tombstones = self.inner.tombstones_of(candidate, dirty_from).await?;
            // A refilled gap lowers `dirty_from`, and a pass for tombstones does not touch what lies above it.
            if tombstones.end <= removable_below.min(dirty_from) {
                all.add(tombstones);
            }
        }
        Ok(all)
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Returns a segment's tombstones below `dirty_from`. A segment from before the log was opened is read for that, once.
    async fn tombstones_of(
        &self,
        candidate: &Candidate<D::File>,
        dirty_from: Offset,
    ) -> io::Result<Tombstones> {
        if let Some(known) = candidate.segment.tombstones.get() {
            return Ok(known);
        }
        let mut found = Tombstones::default();
        let noting = async |batch: &[u8], last_offset: Offset| {
            if last_offset >= dirty_from {
                return Ok(ControlFlow::Break(()));
            }
            let attributes = BatchHeader::parse(batch)
                .map_err(io::Error::other)?
                .attributes;
            // A batch keeps its delete horizon after its tombstones are gone.
            if attributes.has_delete_horizon() && !attributes.is_control() {
                let has_tombstones = self.core.with_contents(batch, |_, contents| {
                    let mut records = contents.records().map_while(Result::ok);
                    Ok(records.any(|record| record.value.is_none()))
                });
                if has_tombstones.await.unwrap_or(false) {
                    found.note(batch);
                }
            }
            Ok(ControlFlow::Continue(()))
        };
        let scanned = self.visit_batches(candidate, noting).await;
        match &scanned {
            Ok(()) => candidate.segment.tombstones.set(Some(found)),
            // The segment cannot be rewritten, so reading it again in each pass would gain nothing.
            Err(error) if is_damage(error) => {
                (candidate.segment.tombstones).set(Some(Tombstones::default()));
            }
            Err(_) => {}
        }
        scanned.map(|()| found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_tombstones_wait_a_limited_time_for_later_ones() {
        let expiring = |earliest, latest| Tombstones {
            earliest_horizon: TimestampMs(earliest),
            latest_horizon: TimestampMs(latest),
            end: Offset(1),
        };
        let first_due = |it: Tombstones| (0..2_000).find(|now| it.are_due(400, TimestampMs(*now)));
        assert_eq!(first_due(Tombstones::default()), None);
        assert_eq!(first_due(expiring(500, 500)), Some(500));
        assert_eq!(first_due(expiring(500, 550)), Some(550));
        assert_eq!(first_due(expiring(500, 900)), Some(600));
    }
}

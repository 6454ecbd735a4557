//! The progress of one mirror partition that this node leads: the source's end offset, and whether the copy advances.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::source_metadata::CopyFailure;
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_cluster::links::Stop;

/// An older observation of the source's end offset does not prove that a mirror is caught up.
const OBSERVATION_AGE_MAX: Duration = Duration::from_secs(5);
/// A partition that is not caught up and copies nothing for this long is stalled.
pub(super) const STALL_TIME: Duration = Duration::from_secs(10);
/// How long sealing waits for a final read of the source's end offset, so that a failover can report what it loses.
const SEAL_WAIT_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Default)]
pub(super) struct Progress {
    pub source: Option<SourceOffsets>,
    /// The address of the source's leader, and the topic. `None` if the source's end cannot be read or would mean nothing.
    pub probe: Option<(Arc<str>, Arc<str>)>,
    /// When [`super::source_offsets`] last asked for the end, with or without success.
    pub probed: Option<Instant>,
    /// Why the partition is not assigned to a fetcher.
    pub unassigned: Option<CopyFailure>,
    pub copy_failure: Option<CopyFailure>,
    /// A stop that is not in the metadata yet.
    pub stop: Option<(LeaderEpoch, Stop)>,
    pub has_skipped: bool,
    /// When the partition last got no batches from a fetch in which an earlier partition got some.
    pub queued: Option<Instant>,
    /// The high watermark, and when it last advanced or was known to equal the source's.
    advanced: Option<(Option<Offset>, Instant)>,
    seal_due: Option<Instant>,
}

/// The source's log start and end offsets, observed between `asked` and `received`.
#[derive(Debug, Clone, Copy)]
pub(super) struct SourceOffsets {
    pub start: Offset,
    pub end: Offset,
    pub asked: Instant,
    pub received: Instant,
}

impl Progress {
    /// Returns by how many offsets the source has grown.
    pub fn handle_observation(&mut self, mut new: SourceOffsets) -> u64 {
        let former = self.source.unwrap_or(new);
        // Of two requests that overlap, either may have been served first.
        if new.asked < former.received {
            new.end = new.end.max(former.end);
            new.asked = new.asked.max(former.asked);
        }
        self.source = Some(new);
        (new.end.0 - former.end.0).max(0).unsigned_abs()
    }

    /// Returns a lower bound of the lag of a mirror with this high watermark. Returns 0 only while the source responds.
    pub fn lag(&self, high_watermark: Offset, now: Instant) -> Option<u64> {
        let source = self.source?;
        let lag = (source.end.0 - high_watermark.max(source.start).0).max(0);
        (lag > 0 || self.is_source_responding(now)).then_some(lag.unsigned_abs())
    }

    /// Whether the source's end was seen recently, and no attempt has failed since.
    pub fn is_source_responding(&self, now: Instant) -> bool {
        self.source.is_some_and(|it| {
            self.probed <= Some(it.received) && now < it.asked + OBSERVATION_AGE_MAX
        })
    }

    /// `offset` is `None` if the replica does not report it. Returns whether the high watermark has changed.
    pub fn handle_high_watermark(&mut self, offset: Option<Offset>, now: Instant) -> bool {
        let has_moved = self.advanced.is_none_or(|(former, _)| former != offset);
        if has_moved || offset.and_then(|it| self.lag(it, now)) == Some(0) {
            self.advanced = Some((offset, now));
        }
        has_moved
    }

    /// Waiting behind other partitions is not a stall while they advance. `any_moved` is when any partition last
    /// advanced.
    pub fn is_stalled(&self, any_moved: Option<Instant>, now: Instant) -> bool {
        let active = self.advanced.map(|it| it.1).max(self.queued.min(any_moved));
        active.is_some_and(|it| now >= it + STALL_TIME)
    }

    /// Returns whether the partition can be sealed. The first call requests a final read of the source's end offset.
    pub fn poll_seal(&mut self, now: Instant) -> bool {
        let due = *self.seal_due.get_or_insert(now);
        !self.awaits_probe() || now >= due + SEAL_WAIT_MAX
    }

    pub fn awaits_probe(&self) -> bool {
        self.probe.is_some() && self.probed < self.seal_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observation(end: i64, asked: Instant, received: Instant) -> SourceOffsets {
        SourceOffsets {
            start: Offset::ZERO,
            end: Offset(end),
            asked,
            received,
        }
    }

    fn clock() -> impl Fn(u64) -> Instant {
        let start = Instant::now();
        move |second| start + Duration::from_secs(second)
    }

    #[test]
    fn a_lag_of_zero_needs_a_recent_source_end_offset_and_no_failure_since() {
        let at = clock();
        for row in [
            (9, 0, 4, Some(0)),
            (9, 0, 5, None),
            (9, 1, 1, None),
            (7, 1, 60, Some(2)),
        ] {
            let (high_watermark, probed, now, expected) = row;
            let mut progress = Progress::default();
            progress.handle_observation(observation(9, at(0), at(0)));
            progress.probed = Some(at(probed));
            assert_eq!(
                progress.lag(Offset(high_watermark), at(now)),
                expected,
                "{row:?}"
            );
        }
    }

    #[test]
    fn only_a_later_request_lowers_the_sources_end() {
        let (at, mut progress) = (clock(), Progress::default());
        for (end, asked, received, lag) in [(9, 0, 2, 9), (8, 1, 3, 9), (7, 4, 5, 7)] {
            progress.handle_observation(observation(end, at(asked), at(received)));
            assert_eq!(progress.lag(Offset::ZERO, at(received)), Some(lag));
        }
    }

    #[test]
    fn a_partition_is_stalled_unless_it_is_caught_up_moves_or_waits_for_others_that_move() {
        let at = clock();
        for row in [
            (Some(9), 5, None, 9, true),
            (None, 5, None, 9, true),
            (Some(5), 5, None, 0, false),
            (Some(9), 6, None, 0, false),
            (Some(9), 5, Some(9), 9, false),
            (Some(9), 5, Some(9), 0, true),
        ] {
            let (source_end, high_watermark, queued, any_moved, expected) = row;
            let mut progress = Progress::default();
            progress.handle_high_watermark(Some(Offset(5)), at(0));
            progress.source = source_end.map(|it| observation(it, at(9), at(9)));
            progress.queued = queued.map(&at);
            progress.handle_high_watermark(Some(Offset(high_watermark)), at(10));
            assert_eq!(
                progress.is_stalled(Some(at(any_moved)), at(10)),
                expected,
                "{row:?}"
            );
        }
    }
}

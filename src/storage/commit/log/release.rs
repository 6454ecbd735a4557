//! The schedule for releasing full commit files: how far the logs should have got, how many of them release at once,
//! and how long commits wait for them. It does no I/O and reads no clock; [`recycling`](super::recycling) follows it.
//!
//! A parameter named `files` is the amount committed since the release became necessary, in units of files.
//!
//! If two files took over a second to fill, or the disk is a volume, a release is *spread out*: its fsyncs are
//! distributed over the time in which the other two files fill. If commits would fill those long before the release
//! ends, each commit group is delayed a little, so that no append waits for the whole release.

use std::time::Duration;

use super::files;

/// This many full files are released together, so that a log writes and flushes once for all of them.
pub(super) const RELEASED_FILES_MIN: usize = files::FILE_COUNT / 2;

/// The number of logs that release their entries concurrently.
pub(super) const RELEASED_AT_A_TIME: usize = 4;

/// A spread-out release should end by the time this many of the two remaining files are full. The rest is the time for
/// a checkpoint, which needs a smaller fraction of a file if a file takes `SLOW_FILE_TICKS` to fill.
const SPREAD_FILES: f64 = 1.5;
const SLOWLY_SPREAD_FILES: f64 = 1.75;
const SLOW_FILE_TICKS: u32 = 4;

/// A release waits for credit only until it is this many files behind schedule.
pub(super) const BEHIND_FILES_MAX: f64 = 0.15;

/// Commits that are more than this many files ahead of the release are throttled, if the release needs at least
/// `AWAITED_TIME_MIN` more.
const AHEAD_FILES_MAX: f64 = 0.2;
const AWAITED_TIME_MIN: Duration = Duration::from_millis(300);
const GROUP_DELAY_MAX: Duration = Duration::from_millis(200);

/// The number of steps of a spread-out release, unless it falls behind. The logs in one step share a commit of the file
/// system's journal.
const SPREAD_STEPS: usize = 400;
const SPREAD_AT_A_TIME_MAX: usize = 32;

/// The release that is in progress, or the last one.
#[derive(Debug, Default)]
pub(super) struct Release {
    /// The time spent in the release's steps. `None` once all logs have released their entries.
    busy: Option<Duration>,
    needs_group: bool,
    /// The fraction of logs that have released their entries.
    part: f64,
    /// The logs release their entries in step with the commits, instead of all at once.
    is_spread: bool,
    is_slow: bool,
    /// How long the last file took to fill.
    file_ticks: u32,
}

impl Release {
    /// Records that a file took `ticks` to fill.
    pub(crate) fn note_full_file(&mut self, ticks: u32, is_limited: bool) {
        // If two files fill within a tick, a checkpoint needs the time that spreading would take.
        let former_ticks = std::mem::replace(&mut self.file_ticks, ticks);
        self.is_spread = ticks.saturating_add(former_ticks) > 1 || is_limited;
        if self.busy.is_none() || ticks < SLOW_FILE_TICKS - 1 {
            self.is_slow = ticks >= SLOW_FILE_TICKS;
        }
    }

    pub(crate) fn begin(&mut self) {
        self.busy = Some(Duration::ZERO);
    }

    /// Records that `left` of `count` logs have yet to release their entries.
    pub(crate) fn note_progress(&mut self, left: usize, count: usize) {
        self.part = 1.0 - left as f64 / count as f64;
    }

    pub(crate) fn note_step(&mut self, took: Duration) {
        if let Some(busy) = &mut self.busy {
            *busy += took;
        }
    }

    pub fn end(&mut self) {
        self.busy = None;
    }

    /// Records whether a log's release waits for the next commit group.
    pub(crate) fn set_needs_group(&mut self, needs_group: bool) {
        self.needs_group = needs_group;
    }

    pub(crate) fn wants_spreading(&self) -> bool {
        self.is_spread
    }

    /// Whether commits may soon block on the release. One that is not spread out should end before the next file is
    /// full, which leaves one whole file to spare.
    pub(crate) fn is_late(&self, files: f64, is_spread: bool) -> bool {
        let span = if is_spread { self.spread_files() } else { 0.75 };
        files > 0.25 + span * self.part
    }

    /// Returns how many files a spread-out release is behind schedule. The result is negative if it is ahead.
    pub(crate) fn behind_files(&self, files: f64) -> f64 {
        files - self.spread_files() * self.part
    }

    /// Returns how many of the `count` logs take part in the next step of a spread-out release.
    pub(crate) fn spread_step(&self, files: f64, count: usize) -> usize {
        let behind = (files - BEHIND_FILES_MAX) / self.spread_files() - self.part;
        let due = (behind * count as f64) as usize;
        (due.max(count.div_ceil(SPREAD_STEPS))).min(SPREAD_AT_A_TIME_MAX)
    }

    /// Whether a release is in progress that does not itself wait for the next commit group.
    pub(crate) fn may_delay(&self) -> bool {
        self.busy.is_some() && !self.needs_group
    }

    /// Returns how long to delay a commit group so that the free files last until a slow release ends. Otherwise
    /// appends would fill them, and then stall for the rest of the release. `group_files` is the group's size.
    pub fn delay(&self, files: f64, group_files: f64) -> Duration {
        let Some(busy) = self.busy.filter(|_| self.part > 0.0) else {
            return Duration::ZERO;
        };
        let needed = busy.mul_f64((1.0 - self.part) / self.part);
        if files < AHEAD_FILES_MAX + self.spread_files() * self.part || needed < AWAITED_TIME_MIN {
            return Duration::ZERO;
        }
        let free_files = (files::FILE_COUNT - RELEASED_FILES_MIN) as f64 - files;
        let share = group_files / free_files.max(group_files).max(f64::EPSILON);
        needed.mul_f64(share).min(GROUP_DELAY_MAX)
    }

    fn spread_files(&self) -> f64 {
        match self.is_slow {
            true => SLOWLY_SPREAD_FILES,
            false => SPREAD_FILES,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP_FILES: f64 = 1.0 / 64.0;

    /// Returns the longest wait of an append during a release that takes `release_time`. Without delays, a file fills
    /// in half a second.
    fn longest_wait(release_time: Duration) -> Duration {
        let (mut now, mut files, mut longest) = (Duration::ZERO, 0.0, Duration::ZERO);
        while now < release_time {
            let release = Release {
                busy: Some(now),
                part: now.div_duration_f64(release_time),
                ..Release::default()
            };
            let wait = match files + GROUP_FILES > 2.0 {
                true => release_time - now,
                false => release.delay(files, GROUP_FILES),
            };
            (files, longest) = (files + GROUP_FILES, longest.max(wait));
            now += wait + Duration::from_secs_f64(GROUP_FILES / 2.0);
        }
        longest
    }

    #[test]
    fn commits_wait_a_little_each_for_a_slow_release_and_not_for_a_fast_one() {
        assert_eq!(longest_wait(Duration::from_millis(600)), Duration::ZERO);
        for seconds in [2, 5, 15] {
            let wait = longest_wait(Duration::from_secs(seconds));
            assert!(wait <= AWAITED_TIME_MIN, "{seconds}: {wait:?}");
        }
    }
}

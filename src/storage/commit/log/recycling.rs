//! Releases the full files of a commit log for reuse. The participating logs write their entries to their segments, and
//! a checkpoint records the release.

use std::collections::HashSet;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::future::yield_now;

use super::{CommitLog, CommitMember, FileInUse, Lane, files};
use ringmain_base::compact::SortCompact;
use ringmain_io::disk::{Disk, local_task};
use ringmain_io::local::oneshot;

/// This many full files are released together, so that a log writes and flushes once for all of them.
const RELEASED_FILES_MIN: usize = files::FILE_COUNT / 2;

/// The number of logs that release their entries concurrently.
const RELEASED_AT_A_TIME: usize = 4;

/// A spread-out release should end by the time this many of the two remaining files are full. The rest is the time for
/// a checkpoint, which needs a smaller fraction of a file if a file takes `SLOW_FILE_TICKS` to fill.
const SPREAD_FILES: f64 = 1.5;
const SLOWLY_SPREAD_FILES: f64 = 1.75;
const SLOW_FILE_TICKS: u32 = 4;

/// A release waits for credit only until it is this many files behind schedule.
const BEHIND_FILES_MAX: f64 = 0.15;

/// Commits that are more than this many files ahead of the release are throttled, if the release needs at least
/// `AWAITED_TIME_MIN` more.
const AHEAD_FILES_MAX: f64 = 0.2;
const AWAITED_TIME_MIN: Duration = Duration::from_millis(300);
const GROUP_DELAY_MAX: Duration = Duration::from_millis(200);
const DELAY_STEP: Duration = Duration::from_millis(2);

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
    pub fn note_full_file(&mut self, ticks: u32, is_limited: bool) {
        // If two files fill within a tick, a checkpoint needs the time that spreading would take.
        let former_ticks = std::mem::replace(&mut self.file_ticks, ticks);
        self.is_spread = ticks.saturating_add(former_ticks) > 1 || is_limited;
        if self.busy.is_none() || ticks < SLOW_FILE_TICKS - 1 {
            self.is_slow = ticks >= SLOW_FILE_TICKS;
        }
    }

    /// Returns how long to delay a commit group so that the free files last until a slow release ends. Otherwise
    /// appends would fill them, and then stall for the rest of the release. `files` is the amount committed since the
    /// release became necessary, and `group_files` the group's size, both in units of files.
    fn delay(&self, files: f64, group_files: f64) -> Duration {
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

/// The inputs for estimating the cost of recycling.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    /// Commit groups written to the commit files since startup.
    pub groups: u64,
    /// The bytes of those groups, without padding.
    pub entry_bytes: u64,
    /// The sum of the numbers of logs in those groups, each capped at `COMMIT_WIDTH_MAX`.
    pub widths: u64,
    /// Each time this many bytes are written, every participating log may need an fsync.
    pub recycled_bytes: u64,
    /// The largest number of logs in any file in use. Some of them may have left the core.
    pub members: usize,
}

impl<D: Disk> CommitLog<D> {
    pub fn usage(&self) -> Usage {
        let state = self.state.borrow();
        let members = state.files.iter().map(|it| it.members.len());
        Usage {
            groups: state.lane(Lane::Commit).last_sequence,
            entry_bytes: state.entry_bytes,
            widths: state.widths,
            recycled_bytes: RELEASED_FILES_MIN as u64 * self.file_bytes,
            members: members.max().unwrap_or(0),
        }
    }

    pub(super) fn start_releasing(self: &Rc<Self>) {
        {
            let mut state = self.state.borrow_mut();
            if state.files.len() <= RELEASED_FILES_MIN
                || state.is_stopping
                || state.has_failed
                || std::mem::replace(&mut state.is_releasing, true)
            {
                return;
            }
        }
        let this = self.clone();
        (self.spawn)(local_task(async move {
            let result = this.release_files().await;
            let (is_stopping, is_first_failure) = {
                let mut state = this.state.borrow_mut();
                state.is_releasing = false;
                let failed_before = std::mem::replace(&mut state.release_failed, result.is_err());
                (state.is_stopping, result.is_err() && !failed_before)
            };
            if let Err(error) = &result {
                // `retry` tries again. Until then, appends may have to wait.
                if is_first_failure {
                    ringmain_base::log::warn!(%error, "a commit file cannot be used again yet");
                }
                this.notify_waiting_members();
            }
            if result.is_ok() || is_stopping {
                this.freed.notify_all();
            }
        }));
    }

    /// Whether commits may soon block on segment writes, so that those writes must bypass the I/O scheduler. A release
    /// that is not spread out should end before the next file is full, which leaves one whole file to spare.
    pub(crate) fn is_recycling_urgent(&self) -> bool {
        let state = self.state.borrow();
        let span = match self.is_release_spread() {
            true => state.release.spread_files(),
            false => 0.75,
        };
        let is_behind = self.files_since_release() > 0.25 + span * state.release.part;
        is_behind || state.is_stopping || self.is_overloaded()
    }

    /// Whether logs release their entries in step with the commits.
    pub(crate) fn is_release_spread(&self) -> bool {
        let state = self.state.borrow();
        state.release.is_spread && state.pace.is_on && !state.is_stopping && !state.has_failed
    }

    /// Whether a spread-out release is in progress or is writing its checkpoint.
    pub(crate) fn is_releasing_evenly(&self) -> bool {
        self.is_release_spread() && self.state.borrow().is_releasing
    }

    fn spread_files(&self) -> f64 {
        self.state.borrow().release.spread_files()
    }

    /// The amount committed, in files, since the full files became ready for release.
    fn files_since_release(&self) -> f64 {
        let state = self.state.borrow();
        // The end of a file stays unused, which must not make the result jump.
        let usable_bytes = self.file_bytes - self.group_bytes_max as u64;
        let part = state.lane(Lane::Commit).position as f64 / usable_bytes as f64;
        (state.files.len() - 1) as f64 + part.min(1.0) - RELEASED_FILES_MIN as f64
    }

    /// Whether logs are queued to create their backlog markers. They have priority while a file is free, since a log
    /// that defers writes has nothing left to release.
    fn is_changing_route(&self) -> bool {
        let state = self.state.borrow();
        state.pace.has_marker_requests
            && state.backlog.has_file()
            && self.files_since_release() < 1.0
    }

    /// Records that a log's release waits for the next commit group, so that the group is not delayed.
    pub(crate) fn note_logging_again(&self) {
        self.state.borrow_mut().release.needs_group = true;
    }

    /// Throttles a group of the commit lane. The [delay](Release::delay) shrinks as the release progresses.
    pub(super) async fn wait_for_release(&self) {
        let must_wait = |waited: &Duration| {
            let state = self.state.borrow();
            let bytes = (state.lane(Lane::Commit).arrived_bytes).min(self.group_bytes_max);
            let group_files = bytes as f64 / self.file_bytes as f64;
            state.release.busy.is_some()
                && !state.release.needs_group
                && *waited < state.release.delay(self.files_since_release(), group_files)
                && !self.is_changing_route()
        };
        if must_wait(&Duration::ZERO) {
            let pauses = async {
                for _ in (0..u32::MAX)
                    .map(|it| it * DELAY_STEP)
                    .take_while(must_wait)
                {
                    self.disk.scheduler().pause(DELAY_STEP).await;
                }
            };
            Box::pin(self.stall(pauses)).await;
        }
        self.state.borrow_mut().release.needs_group = false;
    }

    /// Resolves when commits have advanced enough for the release to continue beyond the fraction `part`, or at the
    /// next tick.
    async fn wait_for_commits(&self, part: f64) {
        let ticks = self.state.borrow().ticks_in_file;
        while self.is_release_spread()
            && !self.is_out_of_capacity()
            && self.state.borrow().ticks_in_file <= ticks
        {
            let behind_files = match self.is_changing_route() {
                true => f64::NEG_INFINITY,
                false => self.files_since_release() - self.spread_files() * part,
            };
            let has_debt = self.state.borrow().pace.has_debt();
            if behind_files >= if has_debt { BEHIND_FILES_MAX } else { 0.0 } {
                break;
            }
            self.state.borrow_mut().pace.is_release_due = behind_files >= 0.0;
            self.advanced.notified().await;
        }
        self.state.borrow_mut().pace.is_release_due = false;
    }

    /// Retries a failed write of a commit group, or a failed release of files.
    pub fn retry(self: &Rc<Self>) {
        self.state.borrow_mut().is_retried = true;
        if self.is_write_stuck() {
            self.freed.notify_all();
        }
        let all_are_used = self.state.borrow().files.len() == self.files.len();
        if all_are_used {
            self.start_releasing();
        }
    }

    /// Releases all files except the one being written, if at least half of the files are full.
    async fn release_files(self: &Rc<Self>) -> io::Result<()> {
        while let Some(full) = self.full_files() {
            let mut failure = None;
            let (count, mut rest) = (full.members.len(), &full.members[..]);
            self.state.borrow_mut().release.busy = Some(Duration::ZERO);
            while !rest.is_empty() {
                let part = 1.0 - rest.len() as f64 / count as f64;
                self.state.borrow_mut().release.part = part;
                self.wait_for_commits(part).await;
                let step = match self.is_release_spread() {
                    true => {
                        let behind = (self.files_since_release() - BEHIND_FILES_MAX)
                            / self.spread_files()
                            - part;
                        let due = (behind * count as f64) as usize;
                        (due.max(count.div_ceil(SPREAD_STEPS))).min(SPREAD_AT_A_TIME_MAX)
                    }
                    false => RELEASED_AT_A_TIME,
                };
                let some;
                (some, rest) = rest.split_at(step.min(rest.len()));
                let began = Instant::now();
                for result in self.release_some(some, full.number).await {
                    failure = failure.or(result.err());
                }
                if let Some(busy) = &mut self.state.borrow_mut().release.busy {
                    *busy += began.elapsed();
                }
                yield_now().await;
            }
            self.state.borrow_mut().release.busy = None;
            let is_stopping = self.state.borrow().is_stopping;
            let result = match failure {
                None if is_stopping => return Ok(()),
                None => (self.before_reuse)(full.last_sequence).await,
                Some(error) => Err(error),
            };
            result?;
            let mut state = self.state.borrow_mut();
            if state.is_stopping {
                // Logs may have been rejected for good. If a file were freed, a checkpoint would wait for their commit
                // group.
                return Ok(());
            }
            state.files.retain(|file| file.number > full.number);
            self.freed.notify_all();
        }
        Ok(())
    }

    /// Returns the files to release, merged into one. Returns `None` if too few are full yet, or if the commit log is
    /// stopping, since logs that were rejected then are never asked to fill a group again.
    fn full_files(&self) -> Option<FileInUse> {
        let state = self.state.borrow();
        let full = state.files.len().checked_sub(1)?;
        if full < RELEASED_FILES_MIN || state.is_stopping {
            return None;
        }
        let newest = state.files.get(full - 1)?;
        let mut known = HashSet::new();
        let members = state.files.range(..full).flat_map(|file| &file.members);
        let members = members.filter(|member| known.insert(Rc::as_ptr(member).cast::<()>()));
        // Use the same order each time, so that each log has a whole cycle's batches when it is released.
        let mut members: Vec<_> = members.cloned().collect();
        members.sort_compact_by_key(|it| it.key());
        Some(FileInUse {
            number: newest.number,
            last_sequence: newest.last_sequence,
            members,
        })
    }

    async fn release_some(
        &self,
        members: &[Rc<dyn CommitMember>],
        number: u64,
    ) -> Vec<io::Result<()>> {
        let mut receivers = Vec::with_capacity(members.len());
        for member in members {
            let (sender, receiver) = oneshot();
            let released = Rc::clone(member).release(number);
            (self.spawn)(local_task(async move {
                let _ = sender.send(released.await);
            }));
            receivers.push(receiver);
        }
        let mut results = Vec::with_capacity(receivers.len());
        for receiver in receivers {
            results.push(
                receiver
                    .await
                    .map_err(io::Error::other)
                    .and_then(|result| result),
            );
        }
        results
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

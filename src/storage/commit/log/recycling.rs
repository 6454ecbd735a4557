//! Releases the full files of a commit log for reuse. The participating logs write their entries to their segments, and
//! a checkpoint records the release.
//!
//! Segments are fsynced individually. `syncfs` is faster, but delays commit groups and waits for other programs'
//! writes.

use std::collections::HashSet;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::future::yield_now;

use super::release::{BEHIND_FILES_MAX, RELEASED_AT_A_TIME, RELEASED_FILES_MIN};
use super::{CommitLog, CommitMember, FileInUse, Lane};
use ringmain_base::compact::SortCompact;
use ringmain_io::disk::{Disk, local_task};
use ringmain_io::local::oneshot;

const DELAY_STEP: Duration = Duration::from_millis(2);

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

    /// Whether commits may soon block on segment writes, so that those writes must bypass the I/O scheduler.
    pub(crate) fn is_recycling_urgent(&self) -> bool {
        let state = self.state.borrow();
        let is_behind =
            (state.release).is_late(self.files_since_release(), self.is_release_spread());
        is_behind || state.is_stopping || self.is_overloaded()
    }

    /// Whether logs release their entries in step with the commits.
    pub(crate) fn is_release_spread(&self) -> bool {
        let state = self.state.borrow();
        state.release.wants_spreading()
            && state.pace.is_on
            && !state.is_stopping
            && !state.has_failed
    }

    /// Whether a spread-out release is in progress or is writing its checkpoint.
    pub(crate) fn is_releasing_evenly(&self) -> bool {
        self.is_release_spread() && self.state.borrow().is_releasing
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
        self.state.borrow_mut().release.set_needs_group(true);
    }

    /// Throttles a group of the commit lane. The delay shrinks as the release progresses.
    pub(super) async fn wait_for_release(&self) {
        let must_wait = |waited: &Duration| {
            let state = self.state.borrow();
            let bytes = (state.lane(Lane::Commit).arrived_bytes).min(self.group_bytes_max);
            let group_files = bytes as f64 / self.file_bytes as f64;
            state.release.may_delay()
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
        self.state.borrow_mut().release.set_needs_group(false);
    }

    /// Resolves when commits have advanced enough for the release to continue, or at the next tick.
    async fn wait_for_commits(&self) {
        let ticks = self.state.borrow().ticks_in_file;
        while self.is_release_spread()
            && !self.is_out_of_capacity()
            && self.state.borrow().ticks_in_file <= ticks
        {
            let behind_files = match self.is_changing_route() {
                true => f64::NEG_INFINITY,
                false => (self.state.borrow().release).behind_files(self.files_since_release()),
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
            self.state.borrow_mut().release.begin();
            while !rest.is_empty() {
                (self.state.borrow_mut().release).note_progress(rest.len(), count);
                self.wait_for_commits().await;
                let step = match self.is_release_spread() {
                    true => {
                        (self.state.borrow().release).spread_step(self.files_since_release(), count)
                    }
                    false => RELEASED_AT_A_TIME,
                };
                let some;
                (some, rest) = rest.split_at(step.min(rest.len()));
                let began = Instant::now();
                for result in self.release_some(some, full.number).await {
                    failure = failure.or(result.err());
                }
                self.state.borrow_mut().release.note_step(began.elapsed());
                yield_now().await;
            }
            self.state.borrow_mut().release.end();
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

//! Paces staging, which writes logged batches to their segments, so that it is spread evenly over a core's commits.
//!
//! Evenly loaded logs all fill a write at the same moment, and writing them at once would exceed a volume's limit. So
//! the logs queue for credit, which each commit earns. This needs no clock, and the cores of a disk add up to an even
//! flow.

use std::collections::VecDeque;
use std::rc::Rc;

use super::{CommitLog, CommitMember};
use ringmain_io::disk::Disk;

/// The credit for ten committed bytes. The surplus drains the queue. While a release is waiting, the credit is one
/// higher.
const CREDIT_PER_TEN_BYTES: i64 = 11;

/// Writes that skip the queue are charged afterwards, up to this debt.
const DEBT_BYTES_MAX: i64 = 1 << 20;

/// The credit per tick, so that the queue drains at any load.
const TICK_CREDIT_BYTES: i64 = 256 << 10;

#[derive(Default)]
pub(super) struct Pace {
    /// Whether the disk has small commits or a limit, as of the last group.
    pub is_on: bool,
    /// Credit does not accumulate: between calls this is zero or negative.
    credit_bytes: i64,
    queue: VecDeque<Rc<dyn CommitMember>>,
    /// Whether a log has queued to create its backlog marker since the queue was last empty.
    pub has_marker_requests: bool,
    pub has_groups_since_tick: bool,
    /// A release of commit files is waiting for credit, and has priority over the queue.
    pub is_release_due: bool,
}

impl Pace {
    pub fn has_debt(&self) -> bool {
        self.credit_bytes < 0
    }

    pub fn clear(&mut self) {
        self.queue.clear();
    }
}

impl<D: Disk> CommitLog<D> {
    /// Whether logs must [queue](Self::queue_for_staging) before staging.
    pub(crate) fn is_paced(&self) -> bool {
        self.state.borrow().pace.is_on
    }

    /// Queues a log. [`CommitMember::stage`] is called once there is credit for it.
    pub(crate) fn queue_for_staging(&self, member: Rc<dyn CommitMember>) {
        self.state.borrow_mut().pace.queue.push_back(member);
    }

    /// Queues a log that will create its backlog marker and start to defer writes.
    pub(crate) fn queue_for_marker(&self, member: Rc<dyn CommitMember>) {
        self.state.borrow_mut().pace.has_marker_requests = true;
        self.queue_for_staging(member);
    }

    /// Charges a write that skipped the queue.
    pub(crate) fn charge_staging(&self, bytes: usize) {
        let credit = &mut self.state.borrow_mut().pace.credit_bytes;
        *credit = (*credit - bytes as i64).max(-DEBT_BYTES_MAX);
    }

    /// Stages all queued logs at once. Used when appends wait for memory, and so earn no credit.
    pub(crate) fn stage_all_queued(&self) {
        let queue = std::mem::take(&mut self.state.borrow_mut().pace.queue);
        for member in queue {
            member.stage();
        }
    }

    /// Called after a commit group of either lane is written.
    pub(super) fn pace_after_group(&self, bytes: usize, has_small_commits: bool) {
        let is_on = has_small_commits || self.is_limited();
        let tenths = {
            let pace = &mut self.state.borrow_mut().pace;
            (pace.is_on, pace.has_groups_since_tick) = (is_on, true);
            CREDIT_PER_TEN_BYTES + i64::from(pace.is_release_due)
        };
        self.earn(bytes as i64 * tenths / 10);
    }

    /// Must be called once a second.
    pub(crate) fn tick_pace(&self) {
        {
            let state = &mut *self.state.borrow_mut();
            state.pace.is_on &= std::mem::take(&mut state.pace.has_groups_since_tick);
            state.ticks_in_file = state.ticks_in_file.saturating_add(1);
        }
        self.earn(TICK_CREDIT_BYTES);
    }

    fn earn(&self, bytes: i64) {
        self.advanced.notify_all();
        if !self.is_paced() {
            return self.stage_all_queued();
        }
        let mut credit_bytes = self.state.borrow().pace.credit_bytes + bytes;
        let next = || self.state.borrow_mut().pace.queue.pop_front();
        while credit_bytes > 0
            && !self.state.borrow().pace.is_release_due
            && let Some(member) = next()
        {
            credit_bytes -= member.stage() as i64;
        }
        let pace = &mut self.state.borrow_mut().pace;
        pace.credit_bytes = credit_bytes.clamp(-DEBT_BYTES_MAX, 0);
        pace.has_marker_requests &= !pace.queue.is_empty();
    }
}

//! Spreads a core's writes from the commit log to the segments evenly over its commits.
//!
//! Evenly loaded logs have enough for a write at the same moment, and all at once would exceed a volume's limit. So they
//! queue for credit, which each commit earns. No clock is needed, and the cores of a disk add up to an even flow.

use std::collections::VecDeque;
use std::rc::Rc;

use super::{CommitLog, CommitMember};
use ringmain_io::disk::Disk;

/// The credit for ten committed bytes. The surplus shortens the queue. A release that waits gets one more.
const CREDIT_PER_TEN_BYTES: i64 = 11;

/// Writes that skip the queue are paid for afterwards, up to this.
const DEBT_BYTES_MAX: i64 = 1 << 20;

/// Of each tick, so that the queue ends at any load.
const TICK_CREDIT_BYTES: i64 = 256 << 10;

#[derive(Default)]
pub(super) struct Pace {
    /// Whether the disk has small commits or a limit, as of the last group.
    pub is_on: bool,
    /// Nothing is saved up: it is zero or a debt between two calls.
    credit_bytes: i64,
    queue: VecDeque<Rc<dyn CommitMember>>,
    /// Whether a member has queued for its marker since the queue was last empty.
    pub has_marker_requests: bool,
    pub has_groups_since_tick: bool,
    /// The release of commit files waits for credit, and goes before the queue.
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
    /// Whether members are to [queue](Self::queue_for_staging).
    pub(crate) fn is_paced(&self) -> bool {
        self.state.borrow().pace.is_on
    }

    /// Calls [`CommitMember::stage`] when it is the member's turn.
    pub(crate) fn queue_for_staging(&self, member: Rc<dyn CommitMember>) {
        self.state.borrow_mut().pace.queue.push_back(member);
    }

    /// The same for one that will then begin to defer.
    pub(crate) fn queue_for_marker(&self, member: Rc<dyn CommitMember>) {
        self.state.borrow_mut().pace.has_marker_requests = true;
        self.queue_for_staging(member);
    }

    /// For a write that has not waited in the queue.
    pub(crate) fn charge_staging(&self, bytes: usize) {
        let credit = &mut self.state.borrow_mut().pace.credit_bytes;
        *credit = (*credit - bytes as i64).max(-DEBT_BYTES_MAX);
    }

    /// For when appends wait for memory, and so earn nothing.
    pub(crate) fn stage_all_queued(&self) {
        let queue = std::mem::take(&mut self.state.borrow_mut().pace.queue);
        for member in queue {
            member.stage();
        }
    }

    /// A group of either lane is written.
    pub(super) fn pace_after_group(&self, bytes: usize, has_small_commits: bool) {
        let is_on = has_small_commits || self.is_limited();
        let tenths = {
            let pace = &mut self.state.borrow_mut().pace;
            (pace.is_on, pace.has_groups_since_tick) = (is_on, true);
            CREDIT_PER_TEN_BYTES + i64::from(pace.is_release_due)
        };
        self.earn(bytes as i64 * tenths / 10);
    }

    /// Due once a second.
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

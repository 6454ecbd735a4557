//! Cores write a file back together if its partitions are spread over several cores, as after a restart of a packed
//! node. Otherwise each core would read all of the file's [blocks](super::blocks) at a different time.
//!
//! The first core waits briefly for the others. If readers are waiting, it invites the other cores, which may have no
//! reason of their own to start. After that, no core reads ahead of the blocks that the slowest core still needs. All
//! waits are bounded.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_lite::future::yield_now;

use super::{Backlog, BacklogFile};
use ringmain_base::sync::lock;
use ringmain_io::scheduler::Scheduler;

const POLL_TIME: Duration = Duration::from_millis(2);
/// The other cores check once a second.
const JOIN_POLLS_MAX: usize = 600;
const STEP_POLLS_MAX: usize = 200;

const INVITATIONS_KEPT: usize = 64;

#[derive(Debug)]
pub(super) struct Progress {
    span_count: usize,
    /// The core has loaded, or is done with, all blocks that it needs below this position.
    loaded_until: AtomicU64,
}

/// A core that writes a file back.
pub(crate) struct Participant {
    file: Arc<BacklogFile>,
    own: Arc<Progress>,
    pub is_first: bool,
}

impl Participant {
    /// `span_count` is the number of spans that the core has in the file, at least one.
    pub fn join(file: &Arc<BacklogFile>, span_count: usize) -> Self {
        let own = Arc::new(Progress {
            span_count,
            loaded_until: AtomicU64::new(0),
        });
        let all = &mut *lock(&file.participants);
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(&own));
        Self {
            file: Arc::clone(file),
            own,
            is_first: all.len() == 1,
        }
    }

    fn all(&self) -> Vec<Arc<Progress>> {
        let all = lock(&self.file.participants);
        all.iter().filter_map(Weak::upgrade).collect()
    }

    fn joined_spans(&self) -> usize {
        self.all().iter().map(|it| it.span_count).sum()
    }

    /// Whether the file has spans of cores that have not joined.
    pub fn lacks_others(&self) -> bool {
        self.joined_spans() < self.file.span_count()
    }

    /// Estimates the number of participating cores, as the ratio of all participants' spans to this core's.
    pub fn core_count(&self) -> usize {
        self.joined_spans() / self.own.span_count
    }

    /// Returns what [`core_count`](Self::core_count) would be if all cores had joined.
    pub fn core_count_max(&self) -> usize {
        self.file.span_count().div_ceil(self.own.span_count)
    }

    /// Must be called before the first window is loaded.
    pub async fn wait_for_others(&self, scheduler: &Scheduler, is_urgent: impl Fn() -> bool) {
        let is_ready = || !self.lacks_others() || is_urgent();
        poll_until(scheduler, JOIN_POLLS_MAX, is_ready).await;
    }

    /// Resolves when all participants have loaded the blocks below `position`, which this core is about to drop.
    pub async fn wait_until_loaded(
        &self,
        position: u64,
        scheduler: &Scheduler,
        is_urgent: impl Fn() -> bool,
    ) {
        let has_loaded = |it: &Arc<Progress>| it.loaded_until.load(Relaxed) >= position;
        let is_ready = || self.all().iter().all(has_loaded) || is_urgent();
        poll_until(scheduler, STEP_POLLS_MAX, is_ready).await;
    }

    pub fn note_loaded(&self, until: u64) {
        self.own.loaded_until.store(until, Relaxed);
    }
}

/// Counts polls instead of reading a clock, so that simulations are deterministic.
async fn poll_until(scheduler: &Scheduler, polls_max: usize, is_ready: impl Fn() -> bool) {
    for _ in (0..polls_max).take_while(|_| !is_ready()) {
        scheduler.pause(POLL_TIME).await;
        yield_now().await;
    }
}

/// The last files that a core has asked the others to write back.
#[derive(Debug, Default)]
pub(super) struct Invitations {
    count: u64,
    /// The newest first.
    files: VecDeque<Weak<BacklogFile>>,
}

impl Backlog {
    pub(crate) fn invite(&self, file: &Arc<BacklogFile>) {
        let invitations = &mut self.state().invitations;
        invitations.count += 1;
        invitations.files.truncate(INVITATIONS_KEPT - 1);
        invitations.files.push_front(Arc::downgrade(file));
    }

    /// Returns the total number of invitations, and the files of the invitations after the first `seen`.
    pub(super) fn invitations_after(&self, seen: u64) -> (u64, Vec<Arc<BacklogFile>>) {
        let Invitations { count, files } = &self.state().invitations;
        let new = files.iter().take((count - seen) as usize);
        (*count, new.filter_map(Weak::upgrade).collect())
    }
}

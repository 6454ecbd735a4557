//! Cores write a file back together if its partitions are on several, as after a restart of a packed node. Each would
//! otherwise read all its [blocks](super::blocks) at another time.
//!
//! The first core waits a moment for the others. If readers wait for it, it invites them, since they may have no reason of
//! their own. Then none reads further ahead than the blocks that the slowest has yet to take. All waits are bounded.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_lite::future::yield_now;

use super::{Backlog, BacklogFile};
use ringmain_base::sync::lock;
use ringmain_io::scheduler::Scheduler;

const POLL_TIME: Duration = Duration::from_millis(2);
/// The others look once a second.
const JOIN_POLLS_MAX: usize = 600;
const STEP_POLLS_MAX: usize = 200;

const INVITATIONS_KEPT: usize = 64;

#[derive(Debug)]
pub(super) struct Progress {
    span_count: usize,
    /// It has the blocks that it needs below this position, or is done with them.
    loaded_until: AtomicU64,
}

/// A core that writes a file back.
pub(crate) struct Participant {
    file: Arc<BacklogFile>,
    own: Arc<Progress>,
    pub is_first: bool,
}

impl Participant {
    /// With the number of spans that the core has in the file, at least one.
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

    /// Whether the file has spans that no participant has.
    pub fn lacks_others(&self) -> bool {
        self.joined_spans() < self.file.span_count()
    }

    /// How many times this core's spans all participants have.
    pub fn core_count(&self) -> usize {
        self.joined_spans() / self.own.span_count
    }

    /// The same if all had joined.
    pub fn core_count_max(&self) -> usize {
        self.file.span_count().div_ceil(self.own.span_count)
    }

    /// Due before the first window is loaded.
    pub async fn wait_for_others(&self, scheduler: &Scheduler, is_urgent: impl Fn() -> bool) {
        let is_ready = || !self.lacks_others() || is_urgent();
        poll_until(scheduler, JOIN_POLLS_MAX, is_ready).await;
    }

    /// Resolves when all have loaded the blocks below `position`, which this core is about to drop.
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

/// It reads no clock, so that a simulation repeats itself.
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

    /// The number of all invitations, and the files of those after the first `seen`.
    pub(super) fn invitations_after(&self, seen: u64) -> (u64, Vec<Arc<BacklogFile>>) {
        let Invitations { count, files } = &self.state().invitations;
        let new = files.iter().take((count - seen) as usize);
        (*count, new.filter_map(Weak::upgrade).collect())
    }
}

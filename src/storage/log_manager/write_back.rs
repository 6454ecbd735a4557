//! Decides when a core writes its backlog back, and does so oldest file first, so that files become free one by one.
//!
//! | when | which files |
//! |---|---|
//! | the disk is not overloaded, or is short of space | all; beside large appends or fetches, one step per tick |
//! | less than half of the reserve is free | only the node's oldest |
//! | otherwise | those up to the last one with records of a deleted partition, or with expired records that are old or many |

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use super::{LogManager, ManagedLog};
use crate::backlog::Backlog;
use crate::error::is_full;
use crate::log::Cursor;
use ringmain_base::TimestampMs;
use ringmain_io::disk::{Disk, local_task};
use ringmain_io::local::join_all;

/// Logs that are written back at the same time.
const LOGS_AT_A_TIME: usize = 2;

/// Beside small commits, whose fsyncs would wait behind a larger step's.
const SCHEDULED_STEP_BYTES: u32 = 1 << 20;

/// A log writes and fsyncs once for its runs in so many files of each core.
const FILES_AT_A_TIME: u64 = 4;

/// A pass ends after so many rounds, so that the next one takes in the logs that got markers meanwhile.
const ROUNDS_MAX: usize = 256;

/// After a crash, startup scans the runs behind the last checkpoint. One is due after so many files.
const FILES_PER_CHECKPOINT: u64 = 4;

#[derive(Default)]
pub(super) struct WriteBack {
    runs: Cell<bool>,
    has_failed: Cell<bool>,
    checkpoint_runs: Cell<bool>,
    /// The core's deferred bytes at the last checkpoint for their sake.
    checkpointed_bytes: Cell<u64>,
}

impl<D: Disk, L: ManagedLog<D>> LogManager<D, L> {
    pub(super) fn tick_backlog(self: &Rc<Self>, now: TimestampMs) {
        let (storage, own) = (&self.storage, &self.write_back);
        let (Some(commit_log), backlog) = (storage.commit_log(), &storage.backlog) else {
            return;
        };
        backlog.tick(
            now,
            commit_log.is_overloaded(),
            storage.segment_writes().bytes,
        );
        commit_log.tick_backlog(self.due_through());
        if backlog.needs_upkeep() {
            let backlog = Rc::clone(backlog);
            (storage.spawn)(local_task(async move { backlog.keep_up().await }));
        }
        let unchecked_bytes = backlog.deferred_bytes.get() - own.checkpointed_bytes.get();
        if unchecked_bytes > FILES_PER_CHECKPOINT * backlog.file_bytes()
            && !own.checkpoint_runs.replace(true)
        {
            own.checkpointed_bytes.set(backlog.deferred_bytes.get());
            let this = Rc::clone(self);
            (storage.spawn)(local_task(async move {
                // The periodic checkpoint reports failures.
                let _ = this.write_checkpoint().await;
                this.write_back.checkpoint_runs.set(false);
            }));
        }
        if backlog.has_markers.get() && !own.runs.replace(true) {
            (storage.spawn)(local_task(Rc::clone(self).run_write_back()));
        }
    }

    /// The number of the last file that is written back whatever the load.
    fn forced_through(&self) -> u64 {
        match self.storage.is_short_of_space() {
            true => u64::MAX,
            false => self.storage.backlog.node().map_or(0, Backlog::due_through),
        }
    }

    /// The number of the last file that is to be written back now.
    fn due_through(&self) -> u64 {
        let backlog = &self.storage.backlog;
        // A failed disk has none.
        match self.storage.commit_log().is_some() && backlog.has_time() {
            true => u64::MAX,
            false => self.forced_through(),
        }
    }

    /// The same, as far as there is space. A file is free only when all its logs are written back, so those that are
    /// ahead, on this core or another, must not take the space that the oldest file needs.
    fn writable_through(&self) -> u64 {
        let node = self.storage.backlog.node();
        let node = node.filter(|_| self.storage.is_reserve_half_used());
        node.and_then(Backlog::oldest_in_use)
            .unwrap_or_else(|| self.due_through())
    }

    async fn run_write_back(self: Rc<Self>) {
        let result = self.write_back_due().await;
        let own = &self.write_back;
        if let (false, Err(error)) = (own.has_failed.replace(result.is_err()), result) {
            ringmain_base::log::warn!(%error, "cannot write records back from the backlog; they stay there, and it is tried again every second");
        }
        own.runs.set(false);
    }

    /// One pass over the logs. What fails is passed over, so that it keeps only its own files.
    async fn write_back_due(&self) -> io::Result<()> {
        let backlog = &self.storage.backlog;
        let logs = self.online().into_iter().map(|(_, it)| it.log().clone());
        let logs = logs.filter(|log| log.has_markers());
        let mut logs: Vec<_> = logs.map(|log| (log, Cursor::default())).collect();
        backlog.has_markers.set(!logs.is_empty());
        let mut result = Ok(());
        let (has_stepped, is_over) = (Cell::new(false), Cell::new(false));
        for _ in 0..ROUNDS_MAX {
            let due = self.writable_through();
            let next = logs
                .iter()
                .filter_map(|(log, at)| log.next_write_back(*at, due));
            let Some(oldest) = next.min().filter(|_| !is_over.get()) else {
                break;
            };
            let mut steps = logs.iter_mut().filter_map(|(log, cursor)| {
                // On a full disk, each file has to make room for the next.
                let further = match self.storage.is_short_of_space() || oldest == 0 {
                    true => 0,
                    false => FILES_AT_A_TIME * u64::from(self.setup.shard_count) - 1,
                };
                // The load may come back during a round.
                let through = oldest.saturating_add(further).min(self.writable_through());
                let file = log.next_write_back(*cursor, through)?;
                let is_scheduled = self.storage.disk.scheduler().piece_bytes().is_some();
                let is_optional = file > self.forced_through();
                if is_optional && !is_scheduled && backlog.is_busy() && has_stepped.replace(true) {
                    is_over.set(true);
                    return None;
                }
                let bytes_max = (is_scheduled && !self.storage.is_short_of_space())
                    .then_some(SCHEDULED_STEP_BYTES);
                Some(async move {
                    let result;
                    (*cursor, result) = log.write_back(*cursor, through, bytes_max).await;
                    result
                })
            });
            loop {
                let some = steps.by_ref().take(LOGS_AT_A_TIME);
                let results = join_all(some).await;
                if results.is_empty() {
                    break;
                }
                for step in results {
                    match step {
                        Err(error) if is_full(&error) => return Err(error),
                        step => result = result.and(step),
                    }
                }
                self.storage.check_space(&self.setup.data_dir, 0).await;
            }
            backlog.keep_up().await;
            (self.setup.yield_point)().await;
        }
        result
    }
}

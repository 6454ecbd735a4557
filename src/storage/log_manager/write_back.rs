//! Decides when a core writes its backlog back. It does so oldest file first, so that files become free one by one.
//!
//! | when | which files |
//! |---|---|
//! | readers wait for small runs | theirs, before any other |
//! | the disk is not overloaded, or is short of space | all; beside large appends or fetches, 8 MiB a second |
//! | less than half of the reserve is free | only the node's oldest |
//! | otherwise | those up to the last one with records of a deleted partition, or with expired records that are old or many |
//!
//! Write-back of all files begins after three seconds without overload. For a deleted topic's records it begins within
//! two seconds, or within ten minutes after a restart or if those records were already written back. For expired
//! records it begins after ten minutes, or after three seconds if over a quarter of the backlog has expired.
//!
//! If a partition of the oldest file cannot be written back while less than half of the reserve is free, write-back
//! stops until there is space. A clean stop writes nothing back.

mod pass;

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use super::{LogManager, ManagedLog};
use crate::backlog::{Backlog, BacklogFile};
use crate::error::is_full;
use crate::log::Cursor;
use pass::Pass;
use ringmain_base::TimestampMs;
use ringmain_io::disk::{Disk, local_task};
use ringmain_io::local::join_all;

/// The step size while small commits are running, whose fsyncs would queue behind a larger step.
const SCHEDULED_STEP_BYTES: u32 = 1 << 20;

/// The write-back per tick while large appends or fetches keep the disk busy.
const BUSY_BYTES_MAX: u64 = 8 << 20;

/// After a crash, startup scans the runs after the last checkpoint. So a core writes a checkpoint after this many
/// backlog files.
const FILES_PER_CHECKPOINT: u64 = 4;

/// On a volume, checkpoints and indexes are saved within this many of the node's backlog files. Recovery has memory for
/// two more.
const FILES_PER_VOLUME_CHECKPOINT: u64 = 2;
const FILES_PER_VOLUME_INDEX: u64 = 3;
const RECOVERY_FILES: u64 = FILES_PER_VOLUME_INDEX + 2;

/// The number of logs whose indexes or backlog markers are handled together, so that they share file system journal
/// commits.
const LOGS_AT_A_TIME: usize = 8;

/// The index saves of one tick are spread over this time, in at least this many steps if there are enough of them.
const INDEX_SAVES_TIME: Duration = Duration::from_millis(800);
const INDEX_SAVE_STEPS: usize = 16;

#[derive(Default)]
pub(super) struct WriteBack {
    runs: Cell<bool>,
    has_failed: Cell<bool>,
    /// What may be written back although the disk is busy.
    allowed_bytes: Cell<u64>,
    checkpoint_runs: Cell<bool>,
    /// The deferred bytes of the core and of the node at the last checkpoint that the backlog triggered.
    checkpointed_bytes: Cell<[u64; 2]>,
    saves_indexes: Cell<bool>,
}

impl<D: Disk, L: ManagedLog<D>> LogManager<D, L> {
    pub(super) fn tick_backlog(self: &Rc<Self>, now: TimestampMs) {
        let (storage, own) = (&self.storage, &self.write_back);
        let (Some(commit_log), backlog) = (storage.commit_log(), &storage.backlog) else {
            return;
        };
        storage.disk.scheduler().tick();
        backlog.tick(
            now,
            commit_log.is_overloaded(),
            storage.segment_writes().bytes,
        );
        commit_log.tick_backlog(self.due_through());
        if backlog.needs_maintenance() {
            let backlog = Rc::clone(backlog);
            (storage.spawn)(local_task(async move { backlog.maintain_files().await }));
        }
        (own.allowed_bytes).update(|it| (it + BUSY_BYTES_MAX).min(backlog.file_bytes()));
        self.bound_recovery(commit_log.is_limited());
        if backlog.has_markers.get() {
            self.start_write_back();
        }
    }

    /// Must be called before the core opens its logs.
    pub(super) fn allow_recovery_blocks(&self) {
        // The first core contributes the memory for the files that all cores share.
        let files = if self.setup.shard.0 == 0 {
            RECOVERY_FILES
        } else {
            1
        };
        if let Some(node) = self
            .storage
            .backlog
            .node()
            .filter(|_| self.storage.commit_log().is_none())
        {
            node.allow_recovery_bytes(files * self.setup.backlog.file_bytes);
        }
    }

    /// Must be called when all cores have opened their logs.
    pub(super) fn start_backlog(self: &Rc<Self>) {
        let (backlog, this) = (&self.storage.backlog, Rc::downgrade(self));
        backlog.node().inspect(|it| it.end_recovery());
        backlog.on_demand(Box::new(move || {
            this.upgrade().inspect(Self::start_write_back);
        }));
    }

    /// Saves checkpoints and indexes, so that few runs are left for a startup to scan.
    fn bound_recovery(self: &Rc<Self>, is_limited: bool) {
        let (storage, own) = (&self.storage, &self.write_back);
        let backlog = &storage.backlog;
        let totals = [
            backlog.deferred_bytes.get(),
            backlog.node().map_or(0, Backlog::deferred_bytes),
        ];
        let [of_core, of_node] = [0, 1].map(|it| totals[it] - own.checkpointed_bytes.get()[it]);
        let is_due = of_core > FILES_PER_CHECKPOINT * backlog.file_bytes()
            || (is_limited
                && of_core > 0
                && of_node > FILES_PER_VOLUME_CHECKPOINT * backlog.file_bytes());
        if is_due && !own.checkpoint_runs.replace(true) {
            own.checkpointed_bytes.set(totals);
            let this = Rc::clone(self);
            (storage.spawn)(local_task(async move {
                // The periodic checkpoint reports failures.
                let _ = this.write_checkpoint().await;
                this.write_back.checkpoint_runs.set(false);
            }));
        }
        if is_limited && backlog.has_markers.get() && !own.saves_indexes.replace(true) {
            (storage.spawn)(local_task(Rc::clone(self).save_due_indexes(totals[1])));
        }
    }

    async fn save_due_indexes(self: Rc<Self>, deferred_bytes: u64) {
        let period_bytes = FILES_PER_VOLUME_INDEX * self.storage.backlog.file_bytes();
        let logs = self.online().into_iter();
        let saves = logs.filter_map(|it| it.1.log().due_index_save(deferred_bytes, period_bytes));
        let mut saves = saves.collect::<Vec<_>>().into_iter();
        let step_len = (saves.len().div_ceil(INDEX_SAVE_STEPS)).clamp(1, LOGS_AT_A_TIME);
        let steps = saves.len().div_ceil(step_len) as u32;
        for _ in 0..steps {
            join_all(saves.by_ref().take(step_len)).await;
            self.storage
                .disk
                .scheduler()
                .pause(INDEX_SAVES_TIME / steps)
                .await;
        }
        self.write_back.saves_indexes.set(false);
    }

    fn start_write_back(self: &Rc<Self>) {
        if !self.write_back.runs.replace(true) {
            (self.storage.spawn)(local_task(Rc::clone(self).run_write_back()));
        }
    }

    /// Returns the number of the last file that is written back regardless of load.
    fn forced_through(&self) -> u64 {
        match self.storage.is_short_of_space() {
            true => u64::MAX,
            false => self.storage.backlog.node().map_or(0, Backlog::due_through),
        }
    }

    /// The number of the last file that is to be written back now.
    fn due_through(&self) -> u64 {
        let backlog = &self.storage.backlog;
        // A failed disk has no commit log.
        match self.storage.commit_log().is_some() && backlog.has_time() {
            true => u64::MAX,
            false => self.forced_through(),
        }
    }

    /// Like [`due_through`](Self::due_through), but limited by free space. A file is freed only when all its logs are
    /// written back, so logs that are ahead, on any core, must not use the space that the oldest file needs.
    fn writable_through(&self) -> u64 {
        let node = self.storage.backlog.node();
        let node = node.filter(|_| self.storage.is_reserve_half_used());
        node.and_then(Backlog::oldest_in_use)
            .unwrap_or_else(|| self.due_through())
    }

    /// Whether the core's oldest file should be written back now. If so, charges it to the write-back allowance.
    fn take_if_due(&self, file: &BacklogFile) -> bool {
        if file.number > self.writable_through() {
            return false;
        }
        let is_scheduled = self.storage.disk.scheduler().piece_bytes().is_some();
        if file.number <= self.forced_through() || is_scheduled || !self.storage.backlog.is_busy() {
            return true;
        }
        let allowed_bytes = &self.write_back.allowed_bytes;
        let needed_bytes = file.size_bytes().min(self.storage.backlog.file_bytes());
        let left = allowed_bytes.get().checked_sub(needed_bytes);
        left.inspect(|it| allowed_bytes.set(*it)).is_some()
    }

    async fn run_write_back(self: Rc<Self>) {
        let (backlog, own) = (&self.storage.backlog, &self.write_back);
        let result = match self.take_steps_that_are_always_due().await {
            Err(error) if is_full(&error) => Err(error),
            first => first.and(Pass::run(&self).await),
        };
        if let (false, Err(error)) = (own.has_failed.replace(result.is_err()), result) {
            ringmain_base::log::warn!(%error, "cannot write records back from the backlog; they stay there, and it is tried again every second");
        }
        own.runs.set(false);
        for file in backlog.wanted_files() {
            if own.has_failed.get() {
                file.note_failed_write_back();
            }
            backlog.end_demand(&file);
        }
    }

    /// Removes unused backlog markers, and completes the segments that compaction waits for.
    async fn take_steps_that_are_always_due(&self) -> io::Result<()> {
        let storage = &self.storage;
        let logs = self.online().into_iter().map(|(_, it)| it.log().clone());
        let mut logs: Vec<_> = logs.filter(|log| log.has_markers()).collect();
        storage.backlog.has_markers.set(!logs.is_empty());
        logs.retain(|log| log.has_write_back_step(Cursor::default(), 0));
        let mut result = Ok(());
        for some in logs.chunks(LOGS_AT_A_TIME) {
            let steps = some.iter().map(async |log| {
                let (mut cursor, mut result) = (Cursor::default(), Ok(()));
                while log.has_write_back_step(cursor, 0) && !result.as_ref().is_err_and(is_full) {
                    let is_scheduled = storage.disk.scheduler().piece_bytes().is_some();
                    let bytes_max = is_scheduled.then_some(SCHEDULED_STEP_BYTES);
                    let step;
                    (cursor, step) = log.write_back(cursor, 0, bytes_max).await;
                    result = result.and(step);
                    storage.check_space(&self.setup.data_dir, 0).await;
                }
                result
            });
            result = join_all(steps).await.into_iter().fold(result, Result::and);
            storage.backlog.maintain_files().await;
        }
        result
    }
}

//! The files of the backlog lane. While the disk is overloaded, one file is being written and the next is kept ready.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use super::writing::Seal;
use super::{CommitLog, CommitMember, Lane, LoggedRun, State};
use crate::backlog::table::Table;
use crate::backlog::{BacklogFile, CoreBacklog};
use crate::commit::pressure::Pressure;
use ringmain_io::disk::{Disk, local_task};

pub(super) struct BacklogFiles<D: Disk> {
    core: Option<Rc<CoreBacklog<D>>>,
    pub pressure: Pressure,
    pub file_bytes: u64,
    /// The number of runs in the current file, including those in flight.
    pub runs: usize,
    current: Option<(Arc<BacklogFile>, Rc<D::File>)>,
    next: Option<(Arc<BacklogFile>, Rc<D::File>)>,
    is_creating: bool,
    /// The last attempt to create a file failed or hit a limit. The next attempt waits for a tick.
    is_refused: bool,
    creation_failed: bool,
}

impl<D: Disk> BacklogFiles<D> {
    pub fn new() -> Self {
        Self {
            core: None,
            pressure: Pressure::new(Instant::now()),
            file_bytes: 0,
            runs: 0,
            current: None,
            next: None,
            is_creating: false,
            is_refused: false,
            creation_failed: false,
        }
    }

    fn is_forced(&self) -> bool {
        (self.core.as_ref()).is_some_and(|it| it.is_overload_forced.get())
    }

    pub fn has_file(&self) -> bool {
        self.current.is_some()
    }

    /// Counts `runs` more runs, and returns the file and log id for their commit group.
    pub fn target(&mut self, runs: usize) -> Option<(Rc<D::File>, u64)> {
        self.runs += runs;
        let (file, handle) = self.current.as_ref()?;
        Some((Rc::clone(handle), file.id))
    }
}

impl<D: Disk> State<D> {
    fn is_overloaded(&self) -> bool {
        self.advice.writes_once || self.backlog.pressure.is_overloaded() || self.backlog.is_forced()
    }
}

impl<D: Disk> CommitLog<D> {
    /// Opens the backlog lane, unless the backlog's files are too small for it.
    pub(crate) fn use_backlog(&self, core: Rc<CoreBacklog<D>>) {
        let files = &mut self.state.borrow_mut().backlog;
        files.file_bytes = core.file_bytes();
        files.core = Some(core).filter(|_| files.file_bytes >= self.group_bytes_max as u64);
    }

    /// Whether the disk is the bottleneck.
    pub fn is_overloaded(&self) -> bool {
        self.state.borrow().is_overloaded()
    }

    /// Whether the disk is a volume whose limit is known.
    pub fn is_limited(&self) -> bool {
        self.state.borrow().advice.is_limited
    }

    /// Whether runs of any size belong in the backlog. Only the volume's limits decide this, because changing the route
    /// of all logs is too expensive for a transient overload.
    pub(crate) fn wants_small_runs(&self) -> bool {
        let state = self.state.borrow();
        state.advice.writes_once || (state.advice.is_limited && state.backlog.is_forced())
    }

    /// Whether the backlog lane accepts runs. Under overload, this also starts creating the next file if none is ready.
    pub(crate) fn takes_runs(self: &Rc<Self>) -> bool {
        let mut state = self.state.borrow_mut();
        if !state.is_overloaded() || state.is_stopping {
            return false;
        }
        let files = &mut state.backlog;
        let has_file = files.current.is_some();
        if files.next.is_none()
            && !(files.is_creating || files.is_refused)
            && let Some(core) = files.core.clone()
        {
            files.is_creating = true;
            drop(state);
            (self.spawn)(local_task(self.clone().create_backlog_file(core)));
        }
        has_file
    }

    async fn create_backlog_file(self: Rc<Self>, core: Rc<CoreBacklog<D>>) {
        let created = core.create_file().await;
        let files = &mut self.state.borrow_mut().backlog;
        files.is_creating = false;
        let failed_before = std::mem::replace(&mut files.creation_failed, created.is_err());
        match created {
            Ok(Some((file, handle))) => {
                let slot = match files.current {
                    None => &mut files.current,
                    Some(_) => &mut files.next,
                };
                *slot = Some((file, Rc::new(handle)));
            }
            Err(error) if !failed_before => {
                ringmain_base::log::warn!(%error, "cannot create a backlog file; records are written to their segments instead");
                files.is_refused = true;
            }
            Ok(None) | Err(_) => files.is_refused = true,
        }
    }

    /// If no next file is ready, the waiting logs fall back to the commit lane.
    pub(super) fn change_full_backlog_file(&self) {
        if !self.has_capacity(&self.state.borrow(), Lane::Backlog) {
            self.finish_backlog_file();
            self.start_backlog_maintenance();
        }
    }

    /// The lane must have no write in flight.
    fn finish_backlog_file(&self) {
        let mut state = self.state.borrow_mut();
        let lane = state.lane_mut(Lane::Backlog);
        (lane.position, lane.last_sequence, lane.flushed_sequence) = (0, 0, 0);
        // The run table seals the file.
        lane.seal = Seal::Done;
        let files = &mut state.backlog;
        files.runs = 0;
        let finished = std::mem::replace(&mut files.current, files.next.take());
        let node = files.core.as_ref().and_then(|core| core.node());
        if let (Some((file, _)), Some(node)) = (finished, node) {
            node.finish_file(file);
        }
    }

    fn start_backlog_maintenance(&self) {
        let core = self.state.borrow().backlog.core.clone();
        if let Some(core) = core.filter(|core| core.needs_maintenance()) {
            (self.spawn)(local_task(async move { core.maintain_files().await }));
        }
    }

    /// Finishes the lane's files, so that they can be removed once they are written back. Finishes all files if the
    /// overload is over or the commit log is stopping, and otherwise those up to `due_through`.
    pub(crate) fn tick_backlog(&self, due_through: u64) {
        let mut state = self.state.borrow_mut();
        state.backlog.pressure.advance(Instant::now());
        state.advice = self.disk.scheduler().advice();
        state.backlog.is_refused = false;
        let is_needed = state.is_overloaded() && !state.is_stopping;
        // After a failure a file may have groups beyond its table.
        while state.lane(Lane::Backlog).is_idle()
            && !state.has_failed
            && (state.backlog.current.as_ref())
                .is_some_and(|(file, _)| !is_needed || file.number <= due_through)
        {
            drop(state);
            self.finish_backlog_file();
            state = self.state.borrow_mut();
        }
    }

    /// Adds the runs of a flushed commit group, which ends at `end`, to the file's run table, and notifies their logs.
    pub(super) fn commit_runs(&self, runs: Vec<(Rc<dyn CommitMember>, LoggedRun)>, end: u64) {
        let Some((file, _)) = self.state.borrow().backlog.current.clone() else {
            return;
        };
        if let Table::Memory(table) = &mut *file.table() {
            table.groups_end = end as u32;
            runs.iter().for_each(|(_, it)| table.add(it.marker, it.run));
        }
        for (member, run) in runs {
            member.run_committed(&file, run);
        }
    }
}

//! Finds the runs of a span, through a core's cache of open backlog files and their run tables.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::{FutureExt, LocalBoxFuture, Shared, WeakShared};

use super::blocks::Place;
use super::segment::{FindRuns, Piece};
use super::table::{RunTable, Table};
use super::{Backlog, BacklogFile, CoreBacklog, MarkerId, Span};
use crate::commit::log::LocalResult;
use ringmain_io::disk::{Disk, DiskFile};

/// Per core. A run table takes 100 KiB with runs of 16 KiB, and 1 MiB at most with the smallest.
pub(super) const OPEN_FILES_MAX: usize = 16;

struct OpenBacklogFile<F: DiskFile> {
    number: u64,
    file: Rc<F>,
    /// The table of a sealed file, loaded on first use.
    table: RefCell<Option<RunTable>>,
    is_used: Cell<bool>,
}

/// Yields `None` after an error.
type Load<F> = LocalBoxFuture<'static, Option<Rc<OpenBacklogFile<F>>>>;

pub(super) struct OpenFiles<F: DiskFile> {
    /// Loads in progress, by file number.
    loads: RefCell<BTreeMap<u64, WeakShared<Load<F>>>>,
    /// The least recently used first.
    files: RefCell<VecDeque<Rc<OpenBacklogFile<F>>>>,
}

impl<F: DiskFile> Default for OpenFiles<F> {
    fn default() -> Self {
        Self {
            loads: RefCell::default(),
            files: RefCell::default(),
        }
    }
}

impl<F: DiskFile> OpenFiles<F> {
    fn get(&self, number: u64) -> Option<Rc<OpenBacklogFile<F>>> {
        let mut files = self.files.borrow_mut();
        let at = files.iter().rposition(|it| it.number == number)?;
        let open = files.remove(at)?;
        open.is_used.set(true);
        files.push_back(Rc::clone(&open));
        Some(open)
    }

    fn insert(&self, number: u64, file: F) -> Rc<OpenBacklogFile<F>> {
        let open = Rc::new(OpenBacklogFile {
            number,
            file: Rc::new(file),
            table: RefCell::new(None),
            is_used: Cell::new(true),
        });
        let mut files = self.files.borrow_mut();
        if files.len() == OPEN_FILES_MAX {
            files.pop_front();
        }
        files.push_back(Rc::clone(&open));
        open
    }

    /// Closes the files that were not used since the last call, because another core may have removed them.
    pub fn close_idle(&self) {
        self.files.borrow_mut().retain(|it| it.is_used.take());
    }

    pub fn close_all(&self) {
        self.files.take();
    }

    pub fn close(&self, number: u64) {
        self.files.borrow_mut().retain(|it| it.number != number);
    }
}

impl<F: DiskFile> OpenBacklogFile<F> {
    /// Calls `query` with the run table. Returns `None` if the table must be loaded first.
    fn with_table<T>(&self, file: &BacklogFile, query: impl FnOnce(&RunTable) -> T) -> Option<T> {
        if let Some(table) = &*self.table.borrow() {
            return Some(query(table));
        }
        match &*file.table() {
            Table::Memory(table) => Some(query(table)),
            Table::Disk { .. } => None,
        }
    }
}

/// Keeps backlog files from being removed during a read, since their spans may be written back meanwhile.
pub(crate) struct Reading<D: Disk> {
    core: Rc<CoreBacklog<D>>,
    pub(super) spans: Vec<Span>,
}

impl<D: Disk> Drop for Reading<D> {
    fn drop(&mut self) {
        if let Some(node) = self.core.node() {
            self.spans.iter().for_each(|it| node.remove_user(&it.file));
        }
    }
}

impl<D: Disk> FindRuns<D::File> for CoreBacklog<D> {
    fn pieces(
        self: Rc<Self>,
        id: MarkerId,
        spans: Vec<Span>,
        range: Range<u64>,
    ) -> LocalResult<Vec<Piece<D::File>>> {
        let reading = self.retain_files_of(spans);
        Box::pin(async move {
            let Reading { core, spans } = &reading;
            let (mut at, mut pieces) = (range.start, Vec::new());
            for span in spans {
                let (start, end) = (at.max(span.start.into()), range.end.min(span.end.into()));
                if start >= end {
                    continue;
                }
                pieces.extend(Piece::in_segment(at..start));
                let part = start as u32..end as u32;
                let (file, places) = core.locate(id, &span.file, part).await?;
                if let Some(node) = core.node() {
                    node.load_for_recovery(&span.file, &*file, &places).await;
                }
                pieces.extend(places.into_iter().map(|(position, len)| Piece {
                    backlog_file: Some((Rc::clone(&file), Arc::clone(&span.file))),
                    position,
                    len,
                }));
                at = end;
            }
            pieces.extend(Piece::in_segment(at..range.end));
            Ok(pieces)
        })
    }
}

type Located<F> = (Rc<F>, Vec<Place>);

impl<D: Disk> CoreBacklog<D> {
    /// The spans must belong to a segment at the time of the call.
    pub(crate) fn retain_files_of(self: &Rc<Self>, spans: Vec<Span>) -> Reading<D> {
        spans.iter().for_each(|it| it.file.add_user());
        let core = Rc::clone(self);
        Reading { core, spans }
    }

    /// Returns the file ranges that hold a range of a span, one per run.
    pub(crate) async fn locate(
        self: &Rc<Self>,
        id: MarkerId,
        file: &Arc<BacklogFile>,
        range: Range<u32>,
    ) -> io::Result<Located<D::File>> {
        let node = self.node().ok_or(io::ErrorKind::NotFound)?;
        let mut open = self.open_files.get(file.number);
        loop {
            let query = |table: &RunTable| table.locate(id, range.clone());
            if let Some(open) = &open
                && let Some(places) = open.with_table(file, query)
            {
                let places = places.ok_or_else(|| {
                    let reason = format!(
                        "{} is damaged: it lacks the segment's bytes {range:?}",
                        node.path(file).display()
                    );
                    io::Error::new(io::ErrorKind::InvalidData, reason)
                })?;
                return Ok((Rc::clone(&open.file), places));
            }
            open = match self.shared_load(file).await {
                None => Some(self.load(node, file).await?),
                loaded => loaded,
            };
        }
    }

    /// The partitions of a fetch need the same table at the same time, so any of them can drive the shared load. A lock
    /// would not work, because a reader may not be polled while its peer reads nothing.
    fn shared_load(self: &Rc<Self>, file: &Arc<BacklogFile>) -> Shared<Load<D::File>> {
        let mut loads = self.open_files.loads.borrow_mut();
        loads.retain(|_, it| it.upgrade().is_some_and(|it| it.peek().is_none()));
        if let Some(load) = loads.get(&file.number).and_then(WeakShared::upgrade) {
            return load;
        }
        let (this, own) = (Rc::clone(self), Arc::clone(file));
        let load = async move { this.load(this.node()?, &own).await.ok() };
        let load = load.boxed_local().shared();
        loads.extend(load.downgrade().map(|it| (file.number, it)));
        load
    }

    async fn load(
        &self,
        node: &Backlog,
        file: &Arc<BacklogFile>,
    ) -> io::Result<Rc<OpenBacklogFile<D::File>>> {
        let open = match self.open_files.get(file.number) {
            Some(open) => open,
            None => {
                let handle = self.disk.open_unique(&node.path(file)).await?;
                let known = self.open_files.get(file.number);
                known.unwrap_or_else(|| self.open_files.insert(file.number, handle))
            }
        };
        let (position, len) = match *file.table() {
            Table::Disk { position, len } if open.table.borrow().is_none() => (position, len),
            _ => return Ok(open),
        };
        if let Some(table) = RunTable::read(&*open.file, position, len).await? {
            open.table.replace(Some(table));
            return Ok(open);
        }
        ringmain_base::log::warn!(file = %node.path(file).display(), "the run table of a backlog file is damaged; rebuilding it");
        let (mut table, damage) = RunTable::scan(&*open.file, file.id).await?;
        // A shorter table would hide the lost runs from the next startup.
        let is_whole = damage.is_none() && table.groups_end == position;
        table.groups_end = position;
        open.table.replace(Some(table.clone()));
        let known = &mut *file.table();
        if is_whole && matches!(known, Table::Disk { .. }) {
            *known = Table::Memory(table);
            file.add_user();
            node.finish_file(Arc::clone(file));
        }
        Ok(open)
    }
}

//! Opens segments as the broker sees them: with the records that are only in the backlog.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use futures_lite::future::block_on;

use ringmain_base::{Offset, ShardId};
use ringmain_io::disk::{Disk, DiskFile, OpenMode};
use ringmain_io::read_only_disk::{ReadingDisk, ReadingFile};
use ringmain_storage::backlog::segment::{OpenFile, SegmentBacklog, parse_marker_name};
use ringmain_storage::backlog::startup::BacklogReader;
use ringmain_storage::backlog::write_back::segments_with_runs;
use ringmain_storage::backlog::{BACKLOG_DIR, Backlog, CoreBacklog};
use ringmain_storage::checkpoint;
use ringmain_storage::commit::ReplayError;
use ringmain_storage::log::scan::Scanner;
use ringmain_storage::names::{FileKind, parse_file_name};

/// The backlog of one data directory.
#[derive(Clone)]
pub(crate) struct BacklogView {
    pub dir: PathBuf,
    core: Rc<CoreBacklog<ReadingDisk>>,
}

impl BacklogView {
    /// An empty view, for folders without backlog markers.
    pub fn empty() -> Self {
        Self {
            dir: PathBuf::new(),
            core: CoreBacklog::new(ReadingDisk),
        }
    }

    /// Returns whatever could be read, even after an error.
    pub fn read(data_dir: &Path) -> (Self, Result<(), Arc<ReplayError>>) {
        let reader = BacklogReader::new(data_dir, 1);
        let checkpoints = block_on(checkpoint::read_all(&ReadingDisk, data_dir));
        let generation = checkpoints.map_or(0, |it| it.generation);
        let result = block_on(reader.read(&ReadingDisk, ShardId(0), generation));
        let core = CoreBacklog::new(ReadingDisk);
        core.attach(reader.backlog());
        let dir = data_dir.join(BACKLOG_DIR);
        (Self { dir, core }, result)
    }

    pub fn node(&self) -> Option<&Backlog> {
        self.core.node()
    }

    pub fn folder(&self, folder: &Path) -> io::Result<FolderView> {
        let files = block_on(ReadingDisk.list_files(folder))?;
        let markers = files.iter().filter_map(|(name, _)| parse_marker_name(name));
        let mut marked: BTreeMap<_, _> = markers.map(|(base, _)| (base, Rc::default())).collect();
        if let Some(node) = self.core.node() {
            let segments = segments_with_runs(node, &files).into_iter();
            marked.extend(segments.map(|(base, _, runs)| (base, Rc::new(runs))));
        }
        let names = files.iter().filter_map(|(name, _)| parse_file_name(name));
        let bases = names.filter_map(|(base, kind)| (kind == FileKind::Log).then_some(base));
        Ok(FolderView {
            backlog: self.clone(),
            marked,
            last: bases.max(),
        })
    }
}

/// Returns the backlog markers in a partition's folder.
pub(crate) fn markers(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let names = block_on(ReadingDisk.list_dir(folder))?.into_iter();
    let markers = names.filter(|name| parse_marker_name(name).is_some());
    Ok(markers.map(|name| folder.join(name)).collect())
}

/// A partition's folder.
pub(crate) struct FolderView {
    backlog: BacklogView,
    /// The segments with backlog markers, by base offset.
    marked: BTreeMap<Offset, Rc<SegmentBacklog>>,
    last: Option<Offset>,
}

impl FolderView {
    pub fn has_marker(&self, base: Offset) -> bool {
        self.marked.contains_key(&base)
    }

    pub async fn open(&self, path: &Path) -> io::Result<SegmentView> {
        let name = path.file_name().and_then(|name| name.to_str());
        let base = name.and_then(parse_file_name).map(|(base, _)| base);
        let marked = base.and_then(|base| self.marked.get(&base));
        let runs = marked.cloned().unwrap_or_default();
        let file = ReadingDisk.open(path, OpenMode::Existing).await?;
        Ok(SegmentView {
            size_bytes: file.size().await?.max(runs.end().into()),
            has_marker: marked.is_some(),
            is_last: base == self.last,
            file: OpenFile::new(file, Rc::clone(&runs), self.backlog.core.clone()),
            runs,
            backlog: self.backlog.clone(),
        })
    }
}

pub(crate) struct SegmentView {
    /// The last segment's file may be shorter.
    pub size_bytes: u64,
    has_marker: bool,
    is_last: bool,
    file: OpenFile<ReadingFile>,
    runs: Rc<SegmentBacklog>,
    backlog: BacklogView,
}

impl SegmentView {
    pub fn walk(&self) -> Scanner<'_, ReadingFile> {
        self.file.walk(self.size_bytes)
    }

    pub fn bytes_in_backlog(&self) -> u64 {
        self.runs.bytes()
    }

    /// Whether the backlog has bytes at or after `position`, so that the segment cannot end there.
    pub fn has_runs_from(&self, position: u64) -> bool {
        position < u64::from(self.runs.end())
    }

    /// Whether zeros at `position` are missing records rather than preallocated space.
    pub fn may_have_hole_at(&self, position: u64) -> bool {
        self.has_runs_from(position)
            || (self.has_marker && !(self.is_last && self.backlog.dir.is_dir()))
    }

    /// Returns the start of the first span (a segment range held in one backlog file) after `position`. A batch begins
    /// there.
    pub fn next_span(&self, position: u64) -> Option<u64> {
        let spans = self.runs.spans.borrow();
        let mut starts = spans.iter().map(|span| u64::from(span.start));
        starts.find(|start| *start > position)
    }

    /// Returns a warning if the segment has a backlog marker, but there is no backlog folder next to its partition's
    /// folder.
    pub fn missing_backlog(&self) -> Option<String> {
        (self.has_marker && !self.backlog.dir.is_dir()).then(|| {
            format!(
                "some of its records are in the backlog, and {} is missing. Restore that folder; before you copy a partition's folder alone, run `ringmain log write-back` on its data directory",
                self.backlog.dir.display()
            )
        })
    }

    /// Returns a message suffix that says where the bytes at `position` are stored; empty without a backlog marker or a
    /// backlog.
    pub fn origin(&self, position: u64) -> String {
        let spans = self.runs.spans.borrow();
        let mut spans = spans.iter();
        let span = spans.find(|it| (u64::from(it.start)..it.end.into()).contains(&position));
        match span.zip(self.backlog.core.node()) {
            Some((span, node)) => {
                format!(" (these bytes are in {})", node.path(&span.file).display())
            }
            None if self.has_marker && self.backlog.dir.is_dir() => format!(
                " (the segment has a backlog marker, so a file of {} may be missing)",
                self.backlog.dir.display()
            ),
            None => String::new(),
        }
    }
}

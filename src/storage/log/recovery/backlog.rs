//! Recovery of segments that have runs in the backlog. The rest of recovery reads them like any other.

use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::rc::Rc;

use super::Recovery;
use crate::backlog::segment::{SegmentBacklog, marker_name};
use crate::backlog::{MarkerId, Span};
use crate::derived::DerivedState;
use crate::error::OpenError;
use crate::index::paged::PagedIndex;
use crate::log::segment::Segment;
use crate::names::FileKind;
use ringmain_base::Offset;
use ringmain_io::disk::{Disk, DiskFile, OpenMode};

/// Where the spans of a backlog marker come from.
pub(in crate::log) enum Spans {
    Startup,
    /// From a log that is reopened after a truncation. Includes its saved indexes, keyed by their segments' offset
    /// ranges.
    Inherited(
        HashMap<MarkerId, Vec<Span>>,
        HashMap<Range<Offset>, PagedIndex>,
    ),
}

impl<D: Disk, S: DerivedState> Recovery<'_, D, S> {
    /// Gives each segment its spans. Afterwards no file is shorter than its runs, so that later segments may be created.
    pub(super) async fn attach_runs(&mut self, source: &Spans) -> Result<(), OpenError> {
        for (base, id) in self.folder.markers.clone() {
            let Some(size_bytes) = self.folder.logs.get(&base).copied() else {
                continue;
            };
            let spans = match (source, self.core.backlog.node()) {
                (Spans::Inherited(spans, _), _) => spans.get(&id).cloned().unwrap_or_default(),
                (Spans::Startup, Some(node)) => node.found(id),
                (Spans::Startup, None) => {
                    let reason = "it has records in the backlog, which was not read";
                    return self.io(Err(io::Error::other(reason)));
                }
            };
            let is_last = self.last_base() == Some(base);
            let backlog = SegmentBacklog::found(id, spans, size_bytes, is_last);
            let end = u64::from(backlog.end());
            if end > size_bytes {
                let path = self.path(base, FileKind::Log);
                let file = self.io(self.core.disk.open(&path, OpenMode::Existing).await)?;
                self.io(file.truncate(end).await)?;
                self.folder.logs.insert(base, end);
            }
            if end > 0 {
                self.backlogs.insert(base, Rc::new(backlog));
            }
        }
        for (base, _) in &self.folder.markers {
            if matches!(source, Spans::Startup) && !self.backlogs.contains_key(base) {
                // No run was logged yet, or the backlog files are gone. Rebuilding the index finds the holes.
                self.folder.offset_indexes.remove(base);
            }
        }
        Ok(())
    }

    /// Makes the size of the last segment file durable if the segment has runs. Must be called before a later segment
    /// file is created, because that size then limits the runs.
    pub(super) async fn secure_last_size(&self) -> Result<(), OpenError> {
        let Some(base) = self.last_base().filter(|it| self.backlogs.contains_key(it)) else {
            return Ok(());
        };
        let path = self.path(base, FileKind::Log);
        let file = self.io(self.core.disk.open(&path, OpenMode::Existing).await)?;
        self.io(file.sync_data().await)
    }

    pub(super) fn segment_with_runs(&self, base: Offset, size_bytes: u64) -> Segment<D::File> {
        let mut segment = Segment::rolled(base, self.now, size_bytes);
        if let Some(backlog) = self.backlogs.get(&base) {
            segment.backlog = Rc::clone(backlog);
        }
        segment
    }

    fn marker_of(&self, base: Offset) -> Option<MarkerId> {
        self.backlogs.get(&base)?.marker.get().id()
    }

    /// Call this only when the segments are known to be complete.
    pub(super) async fn remove_unused_markers(&self) -> Result<(), OpenError> {
        let markers = self.folder.markers.iter();
        let unused = markers.filter(|(base, id)| self.marker_of(*base) != Some(*id));
        let paths: Vec<_> = unused
            .map(|(base, id)| self.dir.join(marker_name(*base, *id)))
            .collect();
        if paths.is_empty() {
            return Ok(());
        }
        self.io(self.core.disk.remove_files(paths).await)?;
        self.io(self.core.disk.sync_dir(self.dir).await)
    }

    /// Called once the log is open. It takes over the spans that it uses, and the others are released.
    pub(super) fn claim_runs(&self, source: Spans) {
        let Some(node) = self.core.backlog.node() else {
            return;
        };
        let offered = match source {
            Spans::Inherited(spans, _) => spans,
            Spans::Startup => {
                node.note_opened(self.dir);
                let markers = self.folder.markers.iter();
                markers.map(|(_, id)| (*id, node.claim(*id))).collect()
            }
        };
        let kept =
            (self.backlogs.values()).filter_map(|it| Some((it.marker.get().id()?, it.end())));
        let kept: HashMap<MarkerId, u32> = kept.collect();
        for (id, spans) in offered {
            node.release_beyond(spans, kept.get(&id).copied().unwrap_or(0));
        }
        let has_markers = &self.core.backlog.has_markers;
        has_markers.set(has_markers.get() || !kept.is_empty());
    }
}

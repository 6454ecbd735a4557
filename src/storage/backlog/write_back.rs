//! Copies runs into their segment's file. It repeats the same bytes at the same positions, so it may be interrupted anywhere.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

use super::segment::{OpenFile, SegmentBacklog, marker_name, parse_marker_name};
use super::{Backlog, CoreBacklog, MarkerId, Release};
use crate::base::Offset;
use crate::base::limits::DISK_BLOCK_BYTES;
use crate::io::blocks::BlockPool;
use crate::io::disk::{Disk, DiskFile, OpenMode};
use crate::io::local::{Gate, Semaphore};
use crate::storage::names::{FileKind, file_name, is_folder_aside, parse_file_name};

const BLOCK: u64 = DISK_BLOCK_BYTES as u64;

/// What one read and one write take.
const PIECE_BYTES: u64 = 1 << 20;

/// A segment to be written back.
pub(crate) struct Target<'a, D: Disk> {
    pub disk: &'a D,
    pub path: &'a Path,
    pub open: &'a OpenFile<D::File>,
    /// The segment's bytes below it are final. Appends may rewrite the block that it falls into.
    pub written_bytes: u64,
    /// Held by whoever writes that block.
    pub last_block: &'a Semaphore,
    pub pool: &'a BlockPool,
    /// Reads wait for it.
    pub gate: Gate,
}

impl<D: Disk> Target<'_, D> {
    /// Writes the blocks that a range touches, without an fsync, and returns where that ends. The file never grows beyond
    /// `written_bytes`: the size of a rolled segment's file says where it ends.
    pub async fn copy(&self, range: Range<u64>) -> io::Result<u64> {
        let mut position = range.start - range.start % BLOCK;
        let end = range.end.next_multiple_of(BLOCK).min(self.written_bytes);
        while position < end {
            let len = (end - position).min(PIECE_BYTES) as usize;
            self.gate.pass().await;
            let bytes = self.open.read_at(position, len).await?;
            let bytes = bytes.get(..len).ok_or(io::ErrorKind::UnexpectedEof)?;
            let (blocks, rest) = bytes.split_at(len - len % DISK_BLOCK_BYTES);
            if let Some(blocks) = self.pool.padded(blocks) {
                let file = self.open.file();
                file.write_pieces_at(vec![blocks], position).await?;
            }
            position += len as u64;
            if !rest.is_empty() {
                let _turn = self.last_block.acquire(1).await;
                let start = position - rest.len() as u64;
                self.disk.write_into(self.path, start, rest).await?;
            }
        }
        Ok(end)
    }
}

/// The segments of a folder that have runs, with the sizes of their own files. `files` is the folder's listing.
pub(crate) fn segments_with_runs(
    node: &Backlog,
    files: &[(String, u64)],
) -> Vec<(Offset, u64, SegmentBacklog)> {
    let logs = files
        .iter()
        .filter_map(|(name, size_bytes)| match parse_file_name(name)? {
            (base, FileKind::Log) => Some((base, *size_bytes)),
            _ => None,
        });
    let logs: BTreeMap<Offset, u64> = logs.collect();
    let markers = files.iter().filter_map(|(name, _)| parse_marker_name(name));
    let segments = markers.filter_map(|(base, id)| {
        let size_bytes = *logs.get(&base)?;
        let is_last = logs.keys().next_back() == Some(&base);
        let backlog = SegmentBacklog::found(id, node.found(id), size_bytes, is_last);
        (backlog.end() > 0).then_some((base, size_bytes, backlog))
    });
    segments.collect()
}

impl<D: Disk> CoreBacklog<D> {
    /// Completes the segments of all folders whose logs are not open, as those of offline partitions and those that were
    /// put aside. Then releases the runs that no folder needs. Due when all cores have opened their logs, and before
    /// any folder is renamed.
    ///
    /// # Errors
    /// The first failure. The runs concerned stay in the backlog.
    pub async fn complete_unopened(self: &Rc<Self>) -> io::Result<()> {
        let Some(node) = self.node() else {
            return Ok(());
        };
        let opened = std::mem::take(&mut node.state().opened);
        if node.state().found.is_empty() {
            return Ok(());
        }
        let (mut result, mut needed) = (Ok(()), HashSet::new());
        for name in self.disk.list_dir(&node.data_dir).await? {
            let dir = node.data_dir.join(&name);
            if opened.contains(&dir) || dir == node.dir() || is_folder_aside(&name, "-delete") {
                continue;
            }
            let files = match self.disk.list_files(&dir).await {
                Err(error) if is_no_partition(&name, &error) => continue,
                files => files?,
            };
            for (base, size_bytes, backlog) in segments_with_runs(node, &files) {
                let Some(id) = backlog.marker.get().id() else {
                    continue;
                };
                // The runs are not released yet: a copy of the folder has the same marker.
                if let Err(error) = self.complete(&dir, base, size_bytes, id, backlog).await {
                    needed.insert(id);
                    result = result.and(Err(error));
                }
            }
        }
        let found = &mut std::mem::take(&mut node.state().found);
        for (_, spans) in found.extract_if(|id, _| !needed.contains(id)) {
            node.release(spans, Release::Expired);
        }
        node.state().found = std::mem::take(found);
        result
    }

    async fn complete(
        self: &Rc<Self>,
        dir: &Path,
        base: Offset,
        size_bytes: u64,
        id: MarkerId,
        backlog: SegmentBacklog,
    ) -> io::Result<()> {
        let (disk, path) = (&self.disk, &dir.join(file_name(base, FileKind::Log)));
        let file = disk.open(path, OpenMode::Existing).await?;
        let (spans, end) = (backlog.spans.borrow().clone(), backlog.end());
        if size_bytes < end.into() {
            file.truncate(end.into()).await?;
        }
        let target = Target {
            disk,
            path,
            open: &OpenFile::new(file, Rc::new(backlog), self.clone()),
            written_bytes: size_bytes.max(end.into()),
            last_block: &Semaphore::new(1),
            pool: &BlockPool::new(2 * PIECE_BYTES as usize),
            gate: Gate::opened(),
        };
        let mut result = Ok(());
        for span in spans {
            // One unreadable run does not keep the others out.
            result = result.and(
                target
                    .copy(span.start.into()..span.end.into())
                    .await
                    .map(drop),
            );
            self.written_back_bytes
                .update(|bytes| bytes + u64::from(span.end - span.start));
        }
        target.open.file().sync_data().await?;
        result?;
        disk.remove_file(&dir.join(marker_name(base, id))).await?;
        disk.sync_dir(dir).await
    }
}

/// Whether a listing failed because the entry is a file, is gone, or is the file system's own.
fn is_no_partition(name: &str, error: &io::Error) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound};
    name == "lost+found" || matches!(error.kind(), NotADirectory | NotFound)
}

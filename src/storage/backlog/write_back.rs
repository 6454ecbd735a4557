//! Copies runs into their segment file. The copy is idempotent, so it may be interrupted at any point.
//!
//! CRCs and the order of offsets are verified, but leader epochs are not.
//!
//! **Invariant:** an open log verifies the bytes of a run before it releases that run.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

use super::files::FREE_RESERVES_MIN;
use super::segment::{OpenFile, SegmentBacklog, marker_name, parse_marker_name};
use super::{Backlog, CoreBacklog, MarkerId};
use crate::log::RESERVE_PART;
use crate::names::{FileKind, file_name, parse_file_name};
use ringmain_base::Offset;
use ringmain_base::limits::DISK_BLOCK_BYTES;
use ringmain_io::blocks::BlockPool;
use ringmain_io::disk::{Disk, DiskFile, OpenMode};
use ringmain_io::local::Semaphore;
use ringmain_io::scheduler::Account;

const BLOCK: u64 = DISK_BLOCK_BYTES as u64;

/// The size of one read and one write, unless the I/O scheduler asks for less.
const PIECE_BYTES: u64 = 1 << 20;

/// A segment to be written back.
pub struct Target<'a, D: Disk> {
    pub disk: &'a D,
    pub path: &'a Path,
    pub open: &'a OpenFile<D::File>,
    /// The segment's bytes below this position are final. Appends may rewrite the block that contains the position.
    pub written_bytes: u64,
    /// Held while writing the block that contains `written_bytes`.
    pub(crate) last_block: &'a Semaphore,
    pub pool: &'a BlockPool,
    pub account: Account<'a>,
    /// The runs are in memory, so reading them needs no I/O scheduler permit.
    pub(crate) is_loaded: bool,
}

/// The remainder of the block in which a copy ended. It was written too, so the next copy need not read or write that
/// block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LastBlock {
    start: u64,
    /// The bytes were not verified when they were written.
    checksum: u32,
}

impl<D: Disk> Target<'_, D> {
    /// Writes the blocks that a range touches, without an fsync, and returns the end position. The file never grows
    /// beyond `written_bytes`, because the file size defines the end of a rolled segment. `check` is called with each
    /// piece and its position before the write.
    pub async fn copy(
        &self,
        range: Range<u64>,
        check: &mut dyn FnMut(u64, &[u8]) -> io::Result<()>,
    ) -> io::Result<u64> {
        let mut position = range.start - range.start % BLOCK;
        let end = range.end.next_multiple_of(BLOCK).min(self.written_bytes);
        let last_block = &self.open.backlog().last_block;
        let remember = |position: u64, bytes: &[u8]| {
            let rest = bytes
                .get((range.end - position) as usize..)
                .unwrap_or_default();
            last_block.set(
                (!rest.is_empty() && end.is_multiple_of(BLOCK)).then(|| LastBlock {
                    start: range.end,
                    checksum: crc32c::crc32c(rest),
                }),
            );
        };
        if let Some(known) = last_block.take().filter(|it| it.start == range.start) {
            let len = (position + BLOCK - known.start) as usize;
            let bytes = self.open.read_at(known.start, len).await?;
            if crc32c::crc32c(&bytes) == known.checksum && bytes.len() == len {
                check(known.start, &bytes)?;
                position += BLOCK;
                if position == end {
                    remember(known.start, &bytes);
                }
            }
        }
        while position < end {
            let piece_bytes = || (self.account.piece_bytes()).map_or(PIECE_BYTES, |it| it as u64);
            let len = (end - position).min(piece_bytes()) as usize;
            let io_permit = match self.is_loaded {
                true => None,
                false => Some(self.account.read(len).await),
            };
            let bytes = self.open.read_at(position, len).await?;
            drop(io_permit);
            // Small commits may have begun during the read.
            let len = len.min(piece_bytes() as usize);
            let bytes = bytes.get(..len).ok_or(io::ErrorKind::UnexpectedEof)?;
            check(position, bytes)?;
            let _guard = self.account.write(len).await;
            let (blocks, rest) = bytes.split_at(len - len % DISK_BLOCK_BYTES);
            if let Some(blocks) = self.pool.padded(blocks) {
                let file = self.open.file();
                file.write_pieces_at(vec![blocks], position).await?;
            }
            if position + len as u64 == end && position <= range.end {
                remember(position, bytes);
            }
            position += len as u64;
            if !rest.is_empty() {
                let _guard = self.last_block.acquire(1).await;
                let start = position - rest.len() as u64;
                let file = self.open.file();
                self.disk.write_into(file, self.path, start, rest).await?;
            }
        }
        Ok(end)
    }
}

/// The segments of a folder that have runs, with the sizes of their own files. `files` is the folder's listing.
pub fn segments_with_runs(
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

/// On whose behalf the segments of unopened logs are completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Completion {
    /// A command that has verified the segments and the free space.
    Verified,
    /// Startup, and only with ample space. The segments lose their offset indexes, so that they are verified if they
    /// are ever opened.
    Startup { reserve_bytes: u64 },
}

impl<D: Disk> CoreBacklog<D> {
    /// Completes the segments of all folders whose logs are neither open nor [awaited](super::unclaimed). Call this
    /// after all cores have opened their logs, and before any folder is renamed.
    ///
    /// # Errors
    /// Returns the first failure. The affected runs stay in the backlog.
    pub async fn complete_unopened(self: &Rc<Self>, completion: Completion) -> io::Result<()> {
        let Some(node) = self.node() else {
            return Ok(());
        };
        let awaited = node.state().unclaimed.awaited_markers();
        let (mut segments, mut needed_bytes) = (Vec::new(), 0);
        for (dir, files) in self.unopened_folders(node).await? {
            for (base, size_bytes, backlog) in segments_with_runs(node, &files) {
                if let Some(id) = backlog.marker.get().id().filter(|it| !awaited.contains(it)) {
                    needed_bytes += backlog.bytes();
                    segments.push((dir.clone(), base, size_bytes, id, backlog));
                }
            }
        }
        if let Completion::Startup { reserve_bytes } = completion
            && !segments.is_empty()
        {
            let space = self.disk.space(&node.data_dir).await?;
            let reserve_bytes = reserve_bytes.min(space.total_bytes / RESERVE_PART);
            if space.free_bytes < FREE_RESERVES_MIN * reserve_bytes + needed_bytes {
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        let mut result = Ok(());
        for (dir, base, size_bytes, id, backlog) in segments {
            if completion != Completion::Verified {
                let index = dir.join(file_name(base, FileKind::OffsetIndex));
                self.disk.remove_files(vec![index]).await?;
                self.disk.sync_dir(&dir).await?;
            }
            // The runs are not released yet, because a copy of the folder would have the same backlog marker.
            result = result.and(self.complete(&dir, base, size_bytes, id, backlog).await);
        }
        result
    }

    pub(crate) async fn complete(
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
            account: Account::unscheduled(),
            is_loaded: false,
        };
        let mut result = Ok(());
        for span in spans {
            // An unreadable run does not prevent the write-back of the others.
            result = result.and(
                target
                    .copy(span.start.into()..span.end.into(), &mut |_, _| Ok(()))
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

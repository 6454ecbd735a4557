//! Decides how long spliced pages stay in the page cache: until no other reader of their partition is behind them.
//!
//! ```text
//!   partition   |  dropped  |  kept for B  |  not read yet
//!                           B              A
//! ```
//!
//! A partition is a directory, whose files are ordered by name. A reader is a connection. When several readers start
//! together, the later ones are not yet known at the first one's reads, so a new reader's pages are kept for a grace
//! period. After that, a single reader retains only the pages that its socket may still reference.
//!
//! A grace period for every drop would make one reader hold gigabytes.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsStr;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use ringmain_base::limits::CACHED_BEHIND_READER_BYTES;

#[cfg(test)]
mod tests;

/// The unit of eviction. It is the largest folio, because the kernel does not drop part of one.
const BLOCK_BYTES: u64 = 2 << 20;

/// The kernel skips pages that a slow reader's socket still references, so each drop also retries this many earlier
/// bytes.
const RETRIED_BYTES: u64 = 4 * CACHED_BEHIND_READER_BYTES;

/// How long after a reader's start other readers may still join.
pub(super) const GRACE: Duration = Duration::from_secs(2);

/// A reader that has read nothing for this long has paused, or has reached the tail cache.
pub(super) const READER_IDLE_MAX: Duration = Duration::from_secs(5);

/// How long a block waits for a reader that is far behind.
const KEPT_MAX: Duration = Duration::from_secs(60);

/// After this idle time all of a file's pages are dropped, including the kernel's readahead and pages that a socket
/// referenced at the first attempt.
const FILE_IDLE_MAX: Duration = Duration::from_secs(30);

/// `F` is a handle of a file.
pub(super) struct SharedPages<F> {
    bytes_max: u64,
    /// The total size of all blocks.
    bytes: u64,
    partitions: HashMap<PathBuf, Partition<F>>,
}

struct Partition<F> {
    readers: HashMap<SocketAddr, Reader>,
    files: BTreeMap<Rc<OsStr>, CachedFile<F>>,
}

struct Reader {
    file: Rc<OsStr>,
    /// The end of its last read.
    position: u64,
    started_at: Instant,
    read_at: Instant,
}

struct CachedFile<F> {
    handle: F,
    /// Keyed by start position.
    blocks: BTreeMap<u64, Block>,
    read_at: Instant,
}

struct Block {
    /// The end of the bytes read. The readahead after it is left for a reader that returns.
    end: u64,
    /// The block stays cached until then in any case.
    grace_until: Instant,
    /// The block stays cached until then if a reader is behind it.
    kept_until: Instant,
}

impl<F: Clone> SharedPages<F> {
    /// Keeps at most `bytes_max` for other readers, and half of it for readers that may never come.
    pub fn new(bytes_max: u64) -> Self {
        Self {
            bytes_max,
            bytes: 0,
            partitions: HashMap::new(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Returns the readers that share a partition with another reader, or have cached pages ahead of them.
    pub fn sharing_readers(&self) -> impl Iterator<Item = SocketAddr> {
        self.partitions
            .values()
            .flat_map(|Partition { readers, files }| {
                let mut backwards = files.iter().rev();
                let kept_end = backwards
                    .find_map(|(name, it)| Some((&**name, it.blocks.last_key_value()?.1.end)));
                let shares = move |it: &Reader| {
                    readers.len() > 1 || Some((&*it.file, it.position)) < kept_end
                };
                readers
                    .iter()
                    .filter(move |it| shares(it.1))
                    .map(|it| *it.0)
            })
    }

    /// Forgets a closed connection, which would otherwise keep its successor on splices.
    pub fn remove_reader(&mut self, reader: SocketAddr) {
        for partition in self.partitions.values_mut() {
            partition.readers.remove(&reader);
        }
    }

    /// `reader` has read the file at `path` up to `position`. Returns the file's name and the reader's start.
    fn advance(
        &mut self,
        reader: SocketAddr,
        path: &Path,
        position: u64,
        now: Instant,
    ) -> Option<(Rc<OsStr>, Instant)> {
        let name = Rc::<OsStr>::from(path.file_name()?);
        let partition = self.partitions.entry(path.parent()?.to_owned());
        let Partition { readers, .. } = partition.or_insert_with(|| Partition {
            readers: HashMap::new(),
            files: BTreeMap::new(),
        });
        let started_at = readers.get(&reader).map_or(now, |it| it.started_at);
        let moved = Reader {
            file: Rc::clone(&name),
            position,
            started_at,
            read_at: now,
        };
        readers.insert(reader, moved);
        Some((name, started_at))
    }

    /// Like [`Self::record`], for a read that bypasses the page cache.
    pub fn record_direct(&mut self, reader: SocketAddr, path: &Path, end: u64, now: Instant) {
        self.advance(reader, path, end, now);
    }

    /// `reader` has read `range` of the file at `path`.
    pub fn record(
        &mut self,
        reader: SocketAddr,
        path: &Path,
        handle: F,
        range: Range<u64>,
        now: Instant,
    ) {
        let advanced = self.advance(reader, path, range.end, now);
        let partition = path.parent().and_then(|dir| self.partitions.get_mut(dir));
        let Some(((name, started_at), Partition { files, .. })) = advanced.zip(partition) else {
            return;
        };
        let file = files.entry(name).or_insert_with(|| CachedFile {
            handle: handle.clone(),
            blocks: BTreeMap::new(),
            read_at: now,
        });
        // The file may have been opened again.
        (file.handle, file.read_at) = (handle, now);
        let first = range.start - range.start % BLOCK_BYTES;
        for start in (first..range.end).step_by(BLOCK_BYTES as usize) {
            let block = file.blocks.entry(start).or_insert_with(|| {
                self.bytes += BLOCK_BYTES;
                Block {
                    end: start,
                    grace_until: now,
                    kept_until: now,
                }
            });
            block.end = block.end.max(range.end.min(start + BLOCK_BYTES));
            // Over the limit the newest blocks are dropped, because a reader that is behind needs the oldest first.
            if self.bytes <= self.bytes_max {
                block.kept_until = now + KEPT_MAX;
            }
            if self.bytes <= self.bytes_max / 2 {
                block.grace_until = block.grace_until.max(started_at + GRACE);
            }
        }
    }

    /// Removes and returns the ranges to drop. `None` means the whole file.
    pub fn take_unneeded(&mut self, now: Instant) -> Vec<(F, Option<Range<u64>>)> {
        let mut unneeded = Vec::new();
        self.partitions.retain(|_, Partition { readers, files }| {
            readers.retain(|_, reader| now < reader.read_at + READER_IDLE_MAX);
            let hindmost = readers.values().map(|it| (&*it.file, it.position)).min();
            files.retain(|name, file| {
                let mut kept_end = 0;
                file.blocks.retain(|&start, block| {
                    let is_awaited = hindmost.is_some_and(|place| place < (&**name, block.end));
                    let in_socket = start..block.end + CACHED_BEHIND_READER_BYTES;
                    let is_sending =
                        |it: &Reader| in_socket.contains(&it.position) && it.file == *name;
                    let stays = now < block.grace_until
                        || (is_awaited && now < block.kept_until)
                        || readers.values().any(is_sending);
                    if stays {
                        kept_end = start + BLOCK_BYTES;
                    } else {
                        self.bytes -= BLOCK_BYTES;
                        let retried = if is_awaited { 0 } else { RETRIED_BYTES };
                        let from = start.saturating_sub(retried).max(kept_end);
                        unneeded.push((file.handle.clone(), Some(from..block.end)));
                    }
                    stays
                });
                let is_idle = file.blocks.is_empty() && now >= file.read_at + FILE_IDLE_MAX;
                if is_idle {
                    unneeded.push((file.handle.clone(), None));
                }
                !is_idle
            });
            !files.is_empty() || !readers.is_empty()
        });
        unneeded
    }
}

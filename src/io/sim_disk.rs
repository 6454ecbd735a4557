//! An in-memory disk for tests, deterministic for a seed. It tracks what a program sees separately from what would
//! survive a power loss:
//!
//! - each sector of a write that no completed flush covers may be lost or kept, independently;
//! - a flush empties the device's cache, so it also covers completed writes of other files, if they overwrote blocks
//!   that were already written and flushed with their own file;
//! - a write to a preallocated block may read as zeros until its own file is flushed: any flush takes its data to the
//!   device, but not the metadata that marks the block as written;
//! - an unflushed size change (by a write, preallocation or truncation) may revert;
//! - any subset of a directory's changes that no [`sync_dir`](Disk::sync_dir) covers may be lost;
//! - an operation yields a random number of times, so operations in flight complete in any order.
//!
//! It can fail or crash at the n-th operation, fail reads from the n-th on, fill up, and lie about flushes. Two writes
//! in flight to the same block are a bug in the caller, and panic.
//!
//! It has the kernel's limits on the pieces and bytes of one write, and on the length of a name.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::{pending, yield_now};
use rand::{Rng, SeedableRng};
use rand_xoshiro::SplitMix64;
use rustix::io::Errno;

use super::disk::{Disk, DiskFile, OpenMode, Space};
use super::splice::SpliceSource;
use super::transfer::write_all_pieces;
use image::{ChangeKind, Dir, File, Inode, NameChanges, ROOT, SimState, apply, names, set_name};
use ringmain_base::limits::{
    CALL_BYTES_MAX, CALL_PIECES_MAX, DISK_BLOCK_BYTES, FILE_NAME_BYTES_MAX,
};

mod image;

#[cfg(test)]
mod tests;

/// The message of an injected read error.
pub const UNREADABLE: &str = "injected: unreadable";

/// The most times that an operation yields.
const DELAY_TURNS_MAX: u64 = 3;

/// A small generator (SplitMix64) whose sequence for a seed never changes.
#[derive(Debug, Clone)]
pub struct SimRandom(SplitMix64);

impl SimRandom {
    pub fn new(seed: u64) -> Self {
        Self(SplitMix64::seed_from_u64(seed))
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number below `bound`, which must not be zero.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.next_u64() % bound
    }

    pub fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }
}

/// Clones refer to the same disk.
#[derive(Debug, Clone)]
pub struct SimDisk {
    state: Arc<Mutex<SimState>>,
}

impl SimDisk {
    pub fn new(seed: u64) -> Self {
        Self::with_inodes(seed, vec![Inode::Dir(Dir::default())])
    }

    fn with_inodes(seed: u64, inodes: Vec<Inode>) -> Self {
        #[cfg(any(test, feature = "testing"))]
        ringmain_base::testing::use_small_limits();
        Self {
            state: Arc::new(Mutex::new(SimState {
                random: SimRandom::new(seed),
                inodes,
                next_change: 0,
                operations: 0,
                crash_at: None,
                crashed: false,
                piece_bytes: None,
                faults: BTreeMap::new(),
                reads: 0,
                cached_writes: 0,
                read_bytes: 0,
                failing_reads: 0..0,
                completions: 0,
                reached: 0,
                flushes_reach_others: true,
                capacity_bytes: None,
                copies_on_write: false,
                free_bytes: u64::MAX,
                flushes_lie: false,
                writes_lie: false,
                loses_all_unflushed: false,
                held_flushes: None,
                fetched_bytes: BTreeMap::new(),
                open_files: Arc::default(),
                open_files_peak: 0,
            })),
        }
    }

    fn lock(&self) -> MutexGuard<'_, SimState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of modifications and flushes so far.
    pub fn operations(&self) -> u64 {
        self.lock().operations
    }

    /// The power fails while the `operation`-th operation is in flight: it and all later ones never
    /// complete.
    pub fn crash_at(&self, operation: u64) {
        self.lock().crash_at = Some(operation);
    }

    /// Makes background work use pieces of this size, as it does during small commits.
    pub fn set_piece_bytes(&self, bytes: Option<usize>) {
        self.lock().piece_bytes = bytes;
    }

    pub fn has_crashed(&self) -> bool {
        self.lock().crashed
    }

    /// The `operation`-th operation fails with `kind` and changes nothing.
    pub fn fail_at(&self, operation: u64, kind: io::ErrorKind) {
        self.lock().faults.insert(operation, kind);
    }

    /// Reads of files and of directories, so far.
    pub fn reads(&self) -> u64 {
        self.lock().reads
    }

    pub fn cached_writes(&self) -> u64 {
        self.lock().cached_writes
    }

    /// What reads of files have taken from the device so far, in bytes of whole blocks.
    #[cfg(any(test, feature = "testing"))]
    pub fn read_bytes(&self) -> u64 {
        self.lock().read_bytes
    }

    /// The most files that were open at one time.
    #[cfg(any(test, feature = "testing"))]
    pub fn open_files_peak(&self) -> usize {
        self.lock().open_files_peak
    }

    /// Makes `count` reads of files and directories fail, from the `first`-th on, as on a bad sector.
    pub fn fail_reads(&self, first: u64, count: u64) {
        self.lock().failing_reads = first..first.saturating_add(count);
    }

    /// Makes a flush cover only its own file, as if each file were on its own device.
    pub fn flush_each_file_alone(&self) {
        self.lock().flushes_reach_others = false;
    }

    /// Limits the total size of all files.
    pub fn set_capacity(&self, capacity_bytes: Option<u64>) {
        self.lock().capacity_bytes = capacity_bytes;
    }

    /// Lets overwrites fail on a full disk too, as on btrfs, or on XFS after a reflink copy.
    #[cfg(any(test, feature = "testing"))]
    pub fn set_copies_on_write(&self, copies: bool) {
        self.lock().copies_on_write = copies;
    }

    /// What [`Disk::space`] reports until the next crash or kill. Writes do not depend on it.
    #[cfg(any(test, feature = "testing"))]
    pub fn report_free_bytes(&self, bytes: u64) {
        self.lock().free_bytes = bytes;
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn forget_fetches(&self) {
        self.lock().fetched_bytes.clear();
    }

    /// Returns the total size of all files, as counted for [`set_capacity`](Self::set_capacity).
    pub fn used_bytes(&self) -> u64 {
        self.lock().used_bytes()
    }

    /// Reports writes as complete while they stay in flight until the next flush has begun. This models a program that
    /// flushes before its writes have completed. Used to test the tests.
    pub fn complete_writes_early(&self) {
        self.lock().writes_lie = true;
    }

    /// From now on a flush completes only when its handle from [`Self::take_held_flushes`] is dropped.
    #[cfg(any(test, feature = "testing"))]
    pub fn hold_flushes(&self) {
        self.lock().held_flushes = Some(Vec::new());
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn take_held_flushes(&self) -> Vec<flume::Sender<()>> {
        self.lock()
            .held_flushes
            .as_mut()
            .map(std::mem::take)
            .unwrap_or_default()
    }

    /// Makes flushes report success without making anything durable. Used to test the tests.
    pub fn lie_about_flushes(&self) {
        self.lock().flushes_lie = true;
    }

    /// Makes the next power loss keep nothing that no flush has covered, whatever its seed is.
    pub fn lose_all_unflushed(&self) {
        let mut state = self.lock();
        (state.loses_all_unflushed, state.flushes_reach_others) = (true, false);
    }

    /// Returns the disk after a power loss. `seed` selects which non-durable data survives.
    pub fn crash(&self, seed: u64) -> Self {
        let mut state = self.lock();
        state.crashed = true;
        let mut random = SimRandom::new(seed);
        // Some crashes lose nearly all, some nearly nothing, most are in between.
        let kept_percent = match state.loses_all_unflushed {
            true => 0,
            false => [0, 10, 50, 90, 100][random.below(5) as usize],
        };
        let reached = state.reached;
        let inodes = state
            .inodes
            .iter()
            .map(|inode| match inode {
                Inode::Dir(dir) => Inode::Dir(dir.after_crash(&mut random, kept_percent)),
                Inode::File(file) => {
                    Inode::File(file.after_crash(&mut random, kept_percent, reached))
                }
            })
            .collect();
        Self::with_inodes(random.next_u64(), inodes)
    }

    /// Returns the disk after the process is killed but the machine keeps running. Completed operations survive, and
    /// those in flight may or may not.
    pub fn kill(&self, seed: u64) -> Self {
        let mut state = self.lock();
        state.crashed = true;
        let completion = state.next_completion();
        let mut random = SimRandom::new(seed);
        let inodes = state
            .inodes
            .iter()
            .map(|inode| match inode {
                Inode::Dir(dir) => Inode::Dir(Dir {
                    current: dir.current.clone(),
                    durable: dir.durable.clone(),
                    unsynced: dir.unsynced.clone(),
                }),
                Inode::File(file) => {
                    let mut current = file.current.clone();
                    let mut unflushed = file.unflushed.clone();
                    unflushed.retain(|change| change.is_complete() || random.percent(50));
                    for change in &mut unflushed {
                        if !change.is_complete() {
                            apply(&change.kind, &mut current);
                            change.completion = Some(completion);
                        }
                    }
                    Inode::File(File {
                        current,
                        durable: file.durable.clone(),
                        written: file.written.clone(),
                        unflushed,
                    })
                }
            })
            .collect();
        let disk = Self::with_inodes(random.next_u64(), inodes);
        {
            let mut after = disk.lock();
            after.next_change = state.next_change;
            after.completions = state.completions;
            after.reached = state.reached;
        }
        disk
    }

    /// Corrupts bytes of a file, bypassing the disk's interface.
    pub fn damage(&self, path: &Path, position: usize, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.lock();
        let inode = state.find(path)?;
        let file = state.file(inode)?;
        for image in [&mut file.current, &mut file.durable] {
            let end = position + bytes.len();
            if image.len() < end {
                image.resize(end, 0);
            }
            image[position..end].copy_from_slice(bytes);
        }
        Ok(())
    }

    /// Counts and starts an operation; `issue` records its possible effects. Resolves when it has completed on the
    /// device.
    async fn operate<T>(
        &self,
        issue: impl FnOnce(&mut SimState) -> io::Result<T>,
    ) -> io::Result<T> {
        let (issued, turns) = {
            let mut state = self.lock();
            state.operations += 1;
            let operation = state.operations;
            let fault = state.faults.remove(&operation);
            let issued = match fault {
                Some(kind) => Err(io::Error::new(kind, "injected")),
                None if state.crashed => Err(io::ErrorKind::BrokenPipe.into()),
                None => issue(&mut state),
            };
            if state.crash_at == Some(operation) {
                state.crashed = true;
            }
            (issued, state.random.below(DELAY_TURNS_MAX + 1))
        };
        self.pass(turns).await;
        issued
    }

    /// Yields `turns` times. Never returns after a crash.
    async fn pass(&self, turns: u64) {
        for _ in 0..turns {
            yield_now().await;
        }
        if self.has_crashed() {
            pending::<()>().await;
        }
    }

    /// Reads a file or a directory, or returns an injected error.
    async fn read<T>(&self, read: impl FnOnce(&mut SimState) -> io::Result<T>) -> io::Result<T> {
        let fails = {
            let mut state = self.lock();
            state.reads += 1;
            state.failing_reads.contains(&state.reads)
        };
        self.inspect_state(|state| match fails {
            true => Err(io::Error::other(UNREADABLE)),
            false => read(state),
        })
        .await
    }

    async fn inspect_state<T>(
        &self,
        inspect_state: impl FnOnce(&mut SimState) -> io::Result<T>,
    ) -> io::Result<T> {
        let turns = {
            let mut state = self.lock();
            state.random.below(DELAY_TURNS_MAX + 1)
        };
        self.pass(turns).await;
        inspect_state(&mut self.lock())
    }

    async fn change_file(&self, inode: usize, kind: ChangeKind) -> io::Result<()> {
        let id = self
            .operate(|state| {
                state.check_capacity(inode, &kind)?;
                let id = state.next_change;
                state.next_change += 1;
                let lies = state.writes_lie;
                state.file(inode)?.issue(id, kind, lies);
                Ok(id)
            })
            .await?;
        let mut state = self.lock();
        let completion = (!state.writes_lie).then(|| state.next_completion());
        state.file(inode)?.complete(id, completion);
        Ok(())
    }

    async fn flush(&self, inode: usize) -> io::Result<()> {
        let (covered, reached) = self
            .operate(|state| {
                let reached = state.completions;
                let completion = state.next_completion();
                let file = state.file(inode)?;
                let covered: BTreeSet<u64> = file
                    .unflushed
                    .iter()
                    .filter(|change| change.is_complete())
                    .map(|change| change.id)
                    .collect();
                file.complete_late(completion);
                Ok((covered, reached))
            })
            .await?;
        let held = self.lock().held_flushes.as_mut().map(|held| {
            let (handle, released) = flume::bounded(0);
            held.push(handle);
            released
        });
        if let Some(released) = held {
            let _ = released.recv_async().await;
            self.pass(0).await;
        }
        let mut state = self.lock();
        if !state.flushes_lie {
            state.file(inode)?.make_durable(&covered);
            if state.flushes_reach_others {
                state.reached = state.reached.max(reached);
            }
        }
        Ok(())
    }

    async fn change_dir(&self, dir: usize, changes: NameChanges) -> io::Result<()> {
        if (changes.iter()).any(|(name, _)| name.len() > FILE_NAME_BYTES_MAX) {
            return Err(Errno::NAMETOOLONG.into());
        }
        self.operate(|state| {
            let id = state.next_change;
            state.next_change += 1;
            let dir = state.dir(dir)?;
            for (name, inode) in &changes {
                set_name(&mut dir.current, name, *inode);
            }
            dir.unsynced.push((id, changes));
            Ok(())
        })
        .await
    }

    async fn open_inode(&self, path: &Path, mode: OpenMode) -> io::Result<usize> {
        match (self.inspect_state(|state| state.find(path)).await, mode) {
            (Err(error), OpenMode::Create) if error.kind() == io::ErrorKind::NotFound => {
                let (dir, name) = self.lock().parent(path)?;
                let inode = self.lock().add(Inode::File(File::default()));
                self.change_dir(dir, vec![(name, Some(inode))]).await?;
                Ok(inode)
            }
            (found, _) => found,
        }
    }
}

fn files_in(state: &mut SimState, path: &Path) -> io::Result<Vec<(String, u64)>> {
    let inode = state.find(path)?;
    let entries = state.dir(inode)?.current.clone().into_iter();
    let size_of = |(name, inode)| Some((name, state.file(inode).ok()?.current.len() as u64));
    Ok(entries.filter_map(size_of).collect())
}

impl Disk for SimDisk {
    type File = SimFile;

    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<SimFile> {
        let inode = self.open_inode(path, mode).await?;
        let mut state = self.lock();
        state.file(inode)?;
        let descriptor = Arc::new(Descriptor {
            _counted: Arc::clone(&state.open_files),
        });
        let count = Arc::strong_count(&state.open_files) - 1;
        state.open_files_peak = state.open_files_peak.max(count);
        Ok(SimFile {
            disk: self.clone(),
            _descriptor: descriptor,
            inode,
            is_shared: false,
        })
    }

    async fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        self.read(|state| {
            let inode = state.find(path)?;
            Ok(state.dir(inode)?.current.keys().cloned().collect())
        })
        .await
    }

    async fn list_files(&self, path: &Path) -> io::Result<Vec<(String, u64)>> {
        self.read(|state| files_in(state, path)).await
    }

    fn scheduler(&self) -> crate::scheduler::Scheduler {
        crate::scheduler::Scheduler::fixed(self.lock().piece_bytes)
    }

    async fn poll_files(&self, path: &Path) -> io::Result<Vec<(String, u64)>> {
        files_in(&mut self.lock(), path)
    }

    /// The space is unlimited unless a test injects a full device.
    async fn space(&self, _path: &Path) -> io::Result<Space> {
        Ok(Space {
            total_bytes: u64::MAX,
            free_bytes: self.lock().free_bytes,
            ..Space::default()
        })
    }

    async fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut dir = ROOT;
        for name in names(path) {
            let known = self.lock().dir(dir)?.current.get(&name).copied();
            dir = match known {
                Some(inode) => inode,
                None => {
                    let inode = self.lock().add(Inode::Dir(Dir::default()));
                    self.change_dir(dir, vec![(name, Some(inode))]).await?;
                    inode
                }
            };
        }
        Ok(())
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (inode, from_dir, from_name, to_dir, to_name) = {
            let mut state = self.lock();
            let inode = state.find(from)?;
            let (from_dir, from_name) = state.parent(from)?;
            let (to_dir, to_name) = state.parent(to)?;
            (inode, from_dir, from_name, to_dir, to_name)
        };
        if from_dir != to_dir {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.change_dir(from_dir, vec![(from_name, None), (to_name, Some(inode))])
            .await
    }

    async fn remove_file(&self, path: &Path) -> io::Result<()> {
        let (dir, name) = {
            let mut state = self.lock();
            let inode = state.find(path)?;
            state.file(inode)?;
            state.parent(path)?
        };
        self.change_dir(dir, vec![(name, None)]).await
    }

    async fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let (inode, names, parent, name) = {
            let mut state = self.lock();
            let inode = state.find(path)?;
            let names: Vec<String> = state.dir(inode)?.current.keys().cloned().collect();
            let (parent, name) = state.parent(path)?;
            (inode, names, parent, name)
        };
        // One by one, as on a real file system, so a crash can leave some of them.
        for name in names {
            self.change_dir(inode, vec![(name, None)]).await?;
        }
        self.change_dir(parent, vec![(name, None)]).await
    }

    async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let (inode, covered) = self
            .operate(|state| {
                let inode = state.find(path)?;
                let dir = state.dir(inode)?;
                let covered: BTreeSet<u64> = dir.unsynced.iter().map(|(id, _)| *id).collect();
                Ok((inode, covered))
            })
            .await?;
        let mut state = self.lock();
        if state.flushes_lie {
            return Ok(());
        }
        let dir = state.dir(inode)?;
        for (_, changes) in dir.unsynced.iter().filter(|(id, _)| covered.contains(id)) {
            for (name, inode) in changes {
                set_name(&mut dir.durable, name, *inode);
            }
        }
        dir.unsynced.retain(|(id, _)| !covered.contains(id));
        Ok(())
    }

    async fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.read(|state| {
            let inode = state.find(path)?;
            let bytes = state.file(inode)?.current.clone();
            state.read_bytes += bytes.len().next_multiple_of(DISK_BLOCK_BYTES) as u64;
            Ok(bytes)
        })
        .await
    }

    async fn write_file(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        let inode = self.open_inode(path, OpenMode::Create).await?;
        let write = ChangeKind::Write {
            position: 0,
            bytes: contents.to_vec(),
        };
        self.change_file(inode, write).await?;
        self.change_file(inode, ChangeKind::Size(contents.len() as u64))
            .await?;
        self.flush(inode).await
    }

    async fn write_into(
        &self,
        _file: &SimFile,
        path: &Path,
        position: u64,
        bytes: &[u8],
    ) -> io::Result<()> {
        let file = self.open(path, OpenMode::Existing).await?;
        let bytes = bytes.to_vec();
        file.change(ChangeKind::Write { position, bytes }).await
    }

    async fn settle(&self) {
        yield_now().await;
    }
}

#[derive(Debug)]
struct Descriptor {
    _counted: Arc<()>,
}

/// An open file of a [`SimDisk`].
#[derive(Debug, Clone)]
pub struct SimFile {
    disk: SimDisk,
    /// Counts as one open file, together with its clones.
    _descriptor: Arc<Descriptor>,
    inode: usize,
    /// Whether the handle came from an extent: what it reads may be spliced to a socket.
    is_shared: bool,
}

impl SimFile {
    /// Bytes that are read `for_consumer` must never change afterwards.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn for_reader(&self, for_consumer: bool) -> Self {
        Self {
            is_shared: for_consumer,
            ..self.clone()
        }
    }

    /// Reads extents as a follower does. A follower checks their CRCs, so unlike a consumer's they may be truncated
    /// later.
    #[cfg(any(test, feature = "testing"))]
    pub async fn read_as_follower(extents: Vec<super::disk::Extent<Self>>) -> io::Result<Bytes> {
        use super::disk::Extent;
        let mut all = Vec::new();
        for extent in extents {
            match extent {
                Extent::Memory(bytes) => all.extend_from_slice(&bytes),
                Extent::File {
                    file,
                    position,
                    len,
                } => {
                    let file = file.for_reader(false);
                    all.extend(file.read_at(position, len as usize).await?);
                }
            }
        }
        Ok(all.into())
    }

    /// One pwritev(2).
    async fn write_vectored(&self, pieces: Vec<Bytes>, position: u64) -> io::Result<usize> {
        if pieces.len() > CALL_PIECES_MAX {
            return Err(Errno::INVAL.into());
        }
        let mut bytes = pieces.concat();
        bytes.truncate(CALL_BYTES_MAX);
        let len = bytes.len();
        self.write_at(Rc::new(bytes), position).await?;
        Ok(len)
    }

    /// Applies a change, which must leave fetched bytes as they are (see [`super::splice`]).
    async fn change(&self, change: ChangeKind) -> io::Result<()> {
        let is_harmless = self.disk.lock().keeps_fetched_bytes(self.inode, &change)?;
        assert!(is_harmless, "bytes changed after they were fetched");
        self.disk.change_file(self.inode, change).await
    }
}

impl DiskFile for SimFile {
    type Buffer = Vec<u8>;
    type Bytes = Vec<u8>;
    type Shared = SimFile;

    fn allocate(&self, len: usize) -> Vec<u8> {
        // Arbitrary contents, to expose a caller that forgets to fill the buffer.
        vec![0xa5; len]
    }

    async fn write_at(&self, buffer: Rc<Vec<u8>>, position: u64) -> io::Result<()> {
        assert_eq!(position % DISK_BLOCK_BYTES as u64, 0, "unaligned position");
        assert_eq!(buffer.len() % DISK_BLOCK_BYTES, 0, "unaligned length");
        let write = ChangeKind::Write {
            position,
            bytes: buffer.to_vec(),
        };
        self.change(write).await
    }

    /// Reports no time, so that a seed does not depend on the host's speed.
    async fn write_durably_at(
        &self,
        buffer: Rc<Vec<u8>>,
        len: usize,
        position: u64,
    ) -> io::Result<Duration> {
        self.write_at(Rc::new(buffer[..len].to_vec()), position)
            .await?;
        self.sync_data().await?;
        Ok(Duration::ZERO)
    }

    async fn write_pieces_at(&self, pieces: Vec<Bytes>, position: u64) -> io::Result<()> {
        for piece in &pieces {
            assert_eq!(piece.len() % DISK_BLOCK_BYTES, 0, "unaligned length");
            let address = piece.as_ptr() as usize;
            assert_eq!(address % DISK_BLOCK_BYTES, 0, "unaligned memory");
        }
        let write = async |pieces, at| self.write_vectored(pieces, at).await;
        write_all_pieces(&pieces, position, write).await
    }

    async fn write_cached_at(&self, pieces: Vec<Bytes>, position: u64) -> io::Result<()> {
        self.disk.lock().cached_writes += 1;
        self.write_pieces_at(pieces, position).await
    }

    async fn read_at(&self, position: u64, len: usize) -> io::Result<Vec<u8>> {
        self.disk
            .read(|state| {
                let current = &state.file(self.inode)?.current;
                let start = (position as usize).min(current.len());
                let end = start.saturating_add(len).min(current.len());
                let bytes = current[start..end].to_vec();
                let blocks = end.div_ceil(DISK_BLOCK_BYTES) - start / DISK_BLOCK_BYTES;
                state.read_bytes += (blocks * DISK_BLOCK_BYTES) as u64;
                if self.is_shared {
                    let fetched = state.fetched_bytes.entry(self.inode).or_default();
                    match fetched.last_mut() {
                        Some(last) if (last.start..=last.end).contains(&start) => {
                            last.end = end.max(last.end);
                        }
                        _ => fetched.push(start..end),
                    }
                }
                Ok(bytes)
            })
            .await
    }

    async fn sync_data(&self) -> io::Result<()> {
        self.disk.flush(self.inode).await
    }

    async fn preallocate(&self, len: u64) -> io::Result<()> {
        let size_bytes = self.size().await?;
        let change = ChangeKind::Size(len.max(size_bytes));
        self.disk.change_file(self.inode, change).await
    }

    async fn truncate(&self, len: u64) -> io::Result<()> {
        self.change(ChangeKind::Size(len)).await
    }

    async fn size(&self) -> io::Result<u64> {
        self.disk
            .inspect_state(|state| Ok(state.file(self.inode)?.current.len() as u64))
            .await
    }

    fn share(&self) -> io::Result<SimFile> {
        Ok(Self {
            is_shared: true,
            ..self.clone()
        })
    }

    fn splice_source(_shared: &SimFile) -> Option<SpliceSource> {
        None
    }

    fn from_shared(shared: &SimFile) -> io::Result<Self> {
        Ok(shared.clone())
    }
}

//! The backlog: batches that are not yet in their segments. While the disk is the bottleneck, a core appends runs of
//! batches to sequential *backlog files* instead of its commit log, and defers the writes to their segments. The
//! backlog then holds the only copy.
//!
//! ```text
//!   segment file   [== written ==][....... hole .......][= direct =][... hole
//!                                  |  span   |  span   |             | span
//!   backlog files          [ run ][ run ]..  [ run ].. [ run ] table
//! ```
//! - A *run* is the consecutive batches of one segment in one commit group. The *run table* at the end of a file says where
//!   each belongs ([`table`]).
//! - A *span* is a range of a segment whose runs are all in one file. Memory holds spans, and run tables are read on demand.
//! - A segment with runs has a *backlog marker* beside it: an empty file whose name contains the random id that its
//!   runs carry. Removing the backlog marker invalidates the runs, so deletion, truncation and compaction never modify
//!   a backlog file.
//! - A read uses the runs where they exist, and the segment file for the rest ([`segment`]). [`write_back`] fills the
//!   holes. It reads small runs in large [`blocks`], and prioritises a file if readers [`demand`] it. Cores that have
//!   partitions in the same file write it back in lockstep ([`sharing`]).
//!
//! Invariants:
//! - A run on disk whose backlog marker exists has the right bytes for its position, up to the end of its segment.
//! - A segment releases a span only when the bytes are fsynced in the segment file, or durably deleted.
//! - A file is removed when it has no users. A span that is dropped without a [release](Backlog::release) keeps its
//!   file until the next startup.
//! - No log opens with a hole that no span fills ([`missing`]), and no run is released merely because it is
//!   [`unclaimed`].

pub(crate) mod blocks;
pub(crate) mod demand;
mod expired;
mod files;
pub mod missing;
mod reading;
pub mod segment;
pub(crate) mod sharing;
pub mod startup;
pub(crate) mod table;
mod unclaimed;
pub(crate) mod verifier;
pub mod write_back;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use crate::inventory::{InventoryEntry, RequiredFile};
use expired::PartlyExpired;
pub use files::CoreBacklog;
use missing::Mismatches;
use ringmain_base::TimestampMs;
use ringmain_base::compact::SortCompact;
use table::Table;
use unclaimed::Unclaimed;

/// The folder of the backlog files in a data directory.
pub const BACKLOG_DIR: &str = "backlog";

/// The memory of a span in the index, with the spare capacity of its segment's list.
const SPAN_INDEX_BYTES: u64 = 2 * size_of::<Span>() as u64;
/// The memory of a file in the index, with an allowance for its entries in the lists of [`State`].
const FILE_INDEX_BYTES: u64 = size_of::<BacklogFile>() as u64 + 256;

/// Identifies the runs of one segment. The low 16 bits are the log's truncation count; the rest is random.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MarkerId(pub u64);

impl MarkerId {
    pub fn new(truncations: u32) -> Self {
        Self((rand::random::<u64>() << u16::BITS) | u64::from(truncations as u16))
    }

    /// Whether no truncation can have invalidated this id's runs, given the log's truncation count. Release 0.2.0 chose
    /// all bits at random.
    pub(crate) fn follows(self, truncations: u32) -> bool {
        truncations == 0 || self.0 as u16 == truncations as u16
    }
}

/// A core's backlog settings.
#[derive(Debug, Clone, Copy)]
pub struct BacklogSetup {
    /// The limit on the total size of the node's backlog files. 0 disables new files.
    pub bytes_max: u64,
    /// No new file is created while the files and spans of the data directory take this much memory. Files that exist
    /// at startup are opened regardless.
    pub(crate) index_bytes_max: u64,
    pub file_bytes: u64,
    /// How long a file may hold expired records before its other records are written back regardless of load.
    pub(crate) expired_ms_max: i64,
    /// Raises the data directory's format, so that releases without backlog support refuse it. Blocks.
    pub(crate) raise_format: fn(&Path) -> io::Result<()>,
}

impl BacklogSetup {
    /// A span takes 16 bytes of memory, and a crash leaves one file per core to be scanned.
    const FILE_BYTES_MAX: u64 = 128 << 20;

    /// Write-back on a full disk needs free space for one file, which the commit log's reserve provides.
    pub fn new(
        bytes_max: u64,
        index_bytes_max: u64,
        commit_log_bytes: u64,
        shard_count: u16,
        raise_format: fn(&Path) -> io::Result<()>,
    ) -> Self {
        let share_bytes = bytes_max / (4 * u64::from(shard_count.max(1)));
        let file_bytes = Self::FILE_BYTES_MAX.min(commit_log_bytes / 2);
        Self {
            bytes_max,
            index_bytes_max,
            file_bytes: file_bytes.min(share_bytes.max(4 << 20)),
            expired_ms_max: 10 * 60 * 1000,
            raise_format,
        }
    }
}

#[cfg(any(test, feature = "testing"))]
impl BacklogSetup {
    /// For commit logs of about 100 KiB.
    pub const SIMULATED: Self = Self {
        bytes_max: u64::MAX,
        index_bytes_max: u64::MAX,
        file_bytes: 64 << 10,
        expired_ms_max: 4_000,
        raise_format: |_| Ok(()),
    };
}

/// A backlog file, which partitions on any core may use.
#[derive(Debug)]
pub struct BacklogFile {
    /// Ascending in the order of creation.
    pub number: u64,
    /// The log id in the file's commit groups. Random, so that records cannot imitate a commit group or a run table.
    pub id: u64,
    size_bytes: AtomicU64,
    /// Reference count: spans, reads in progress, and the task that writes or seals the file.
    users: AtomicUsize,
    span_count: AtomicUsize,
    participants: Mutex<Vec<Weak<sharing::Progress>>>,
    has_expired_runs: AtomicBool,
    is_pinned: AtomicBool,
    /// Set before the entry is added to the inventory.
    entry: OnceLock<InventoryEntry>,
    expired_bytes: AtomicU64,
    table: Mutex<Table>,
    blocks: Mutex<blocks::Blocks>,
    is_from_earlier_run: bool,
    /// The number of small runs that readers have requested since the file's last write-back.
    small_reads: AtomicU64,
    /// If set, readers do not wait for another write-back attempt.
    has_failed_write_back: AtomicBool,
}

impl BacklogFile {
    /// Describes an existing file found at startup.
    fn found(number: u64, id: u64, size_bytes: u64) -> Arc<Self> {
        Arc::new(Self {
            is_from_earlier_run: true,
            ..Self::new(number, id, size_bytes)
        })
    }

    fn new(number: u64, id: u64, size_bytes: u64) -> Self {
        Self {
            number,
            id,
            size_bytes: AtomicU64::new(size_bytes),
            users: AtomicUsize::new(1),
            span_count: AtomicUsize::new(0),
            participants: Mutex::default(),
            has_expired_runs: AtomicBool::new(false),
            is_pinned: AtomicBool::new(false),
            entry: OnceLock::new(),
            expired_bytes: AtomicU64::new(0),
            table: Mutex::new(Table::new()),
            blocks: Mutex::default(),
            is_from_earlier_run: false,
            small_reads: AtomicU64::new(0),
            has_failed_write_back: AtomicBool::new(false),
        }
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.size_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn span_count(&self) -> usize {
        self.span_count.load(Ordering::Relaxed)
    }

    pub(crate) fn note_failed_write_back(&self) {
        self.has_failed_write_back.store(true, Ordering::Relaxed);
    }

    pub(crate) fn name(&self) -> String {
        format!("{:020}-{:016x}.log", self.number, self.id)
    }

    /// Creates the file's inventory entry, which the caller must add to the inventory.
    fn list(&self, generation: u64, size_bytes: u64) -> InventoryEntry {
        let file = RequiredFile::Backlog {
            number: self.number,
            id: self.id,
            size_bytes,
        };
        *self
            .entry
            .get_or_init(|| InventoryEntry { generation, file })
    }

    /// Whether [`unclaimed`] runs keep the file alive, even if all other runs are written back.
    pub(crate) fn is_pinned(&self) -> bool {
        self.is_pinned.load(Ordering::Relaxed)
    }

    /// Returns the file's number and id.
    pub(crate) fn parse_name(name: &str) -> Option<(u64, u64)> {
        let (number, id) = name.strip_suffix(".log")?.split_once('-')?;
        let (number, id) = (number.parse().ok()?, u64::from_str_radix(id, 16).ok()?);
        (name == format!("{number:020}-{id:016x}.log")).then_some((number, id))
    }

    pub fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The caller must already hold a reference in `users`.
    fn add_user(&self) {
        self.users.fetch_add(1, Ordering::Relaxed);
    }
}

/// A range of a segment whose runs are in one file. Cloning a span does not increment the file's user count.
#[derive(Debug, Clone)]
pub struct Span {
    pub file: Arc<BacklogFile>,
    pub start: u32,
    pub end: u32,
}

/// Why a span is no longer needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    WrittenBack,
    /// Removed by retention or truncation. The file's other runs may expire soon too, which would save their
    /// write-back.
    Expired,
    Deleted,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BacklogUsage {
    pub bytes: u64,
    pub files: u64,
    pub spans: u64,
    /// The records of deleted logs, in files that will be removed without an operator.
    pub deleted_bytes: u64,
}

/// The backlog files of a data directory. Its lock is taken per file and per tick, never per batch.
#[derive(Debug)]
pub struct Backlog {
    data_dir: PathBuf,
    spans: AtomicUsize,
    /// Files up to this number are written back regardless of load.
    due_through: AtomicU64,
    /// Totals of all cores since startup: bytes written as runs, and bytes that fetches read from disk for segments
    /// with runs.
    deferred_bytes: AtomicU64,
    read_bytes: AtomicU64,
    recovery_blocks: Mutex<blocks::RecoveryBlocks>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    last_number: u64,
    bytes: u64,
    files: u64,
    /// The numbers of the files that have users.
    in_use: BTreeSet<u64>,
    /// The numbers of the files that cannot be freed because they hold a corrupt batch.
    damaged: BTreeSet<u64>,
    unclaimed: Unclaimed,
    mismatches: Mismatches,
    invitations: sharing::Invitations,
    /// Full files without a run table on disk. The list counts as a user of each file.
    unsealed: Vec<Arc<BacklogFile>>,
    unused: Vec<Arc<BacklogFile>>,
    /// Files with expired runs, and the time when they were first seen.
    expiring: VecDeque<(Arc<BacklogFile>, Option<TimestampMs>)>,
    /// Expired bytes in the `expiring` files, as of the last tick.
    expired_bytes: u64,
    /// The records of deleted logs in each file that is not yet removed, by its number.
    deleted_bytes: BTreeMap<u64, u64>,
}

impl State {
    /// Whether the file keeps users whatever is written back.
    fn is_stuck(&self, number: u64) -> bool {
        self.in_use.contains(&number)
            && (self.unclaimed.pinned.contains_key(&number)
                || self.mismatches.is_shortened(number)
                || self.damaged.contains(&number))
    }
}

impl Backlog {
    fn new(data_dir: &Path) -> Self {
        Self {
            data_dir: data_dir.to_owned(),
            spans: AtomicUsize::new(0),
            due_through: AtomicU64::new(0),
            deferred_bytes: AtomicU64::new(0),
            read_bytes: AtomicU64::new(0),
            recovery_blocks: Mutex::default(),
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn dir(&self) -> PathBuf {
        self.data_dir.join(BACKLOG_DIR)
    }

    pub fn path(&self, file: &BacklogFile) -> PathBuf {
        self.dir().join(file.name())
    }

    pub fn usage(&self) -> BacklogUsage {
        let state = self.state();
        let deleted = state.deleted_bytes.iter();
        let deleted = deleted.filter(|(number, _)| !state.is_stuck(**number));
        BacklogUsage {
            bytes: state.bytes,
            files: state.files,
            spans: self.spans.load(Ordering::Relaxed) as u64,
            deleted_bytes: deleted.map(|(_, bytes)| bytes).sum(),
        }
    }

    /// The total of all cores since startup, as of their last ticks.
    pub(crate) fn deferred_bytes(&self) -> u64 {
        self.deferred_bytes.load(Ordering::Relaxed)
    }

    /// Registers a new file, whose only user is the caller. Returns `None` if a limit is reached.
    fn begin_file(&self, setup: &BacklogSetup) -> Option<Arc<BacklogFile>> {
        let mut state = self.state();
        let bytes = state.bytes.saturating_add(setup.file_bytes);
        let spans = self.spans.load(Ordering::Relaxed) as u64;
        if bytes > setup.bytes_max
            || spans * SPAN_INDEX_BYTES + state.files * FILE_INDEX_BYTES >= setup.index_bytes_max
            || expired::stops_new_files(state.expired_bytes, state.bytes, setup.file_bytes)
        {
            return None;
        }
        state.last_number = state.last_number.checked_add(1)?;
        state.bytes = bytes;
        state.files += 1;
        let (number, id) = (state.last_number, rand::random());
        state.in_use.insert(number);
        Some(Arc::new(BacklogFile::new(number, id, setup.file_bytes)))
    }

    /// Takes over the caller's reference to a file that gets no more commit groups, and holds it until the file is
    /// sealed.
    pub(crate) fn finish_file(&self, file: Arc<BacklogFile>) {
        self.state().unsealed.push(file);
    }

    /// The caller must hold a reference to the file.
    pub(crate) fn new_span(&self, file: &Arc<BacklogFile>, start: u32, end: u32) -> Span {
        file.add_user();
        self.spans.fetch_add(1, Ordering::Relaxed);
        file.span_count.fetch_add(1, Ordering::Relaxed);
        let file = Arc::clone(file);
        Span { file, start, end }
    }

    pub fn release(&self, spans: impl IntoIterator<Item = Span>, why: Release) {
        for Span { file, start, end } in spans {
            let bytes = u64::from(end - start);
            if why != Release::WrittenBack {
                file.expired_bytes.fetch_add(bytes, Ordering::Relaxed);
            }
            if why == Release::Deleted {
                *self.state().deleted_bytes.entry(file.number).or_default() += bytes;
            }
            self.spans.fetch_sub(1, Ordering::Relaxed);
            file.span_count.fetch_sub(1, Ordering::Relaxed);
            self.note_unneeded(&file, why);
            self.remove_user(&file);
        }
    }

    /// Releases the parts of `spans` beyond `kept_bytes` of their segment. The log has taken over the parts below.
    pub(crate) fn release_beyond(&self, spans: Vec<Span>, kept_bytes: u32) {
        for span in spans {
            if span.start >= kept_bytes {
                self.release([span], Release::Expired);
            } else if span.end > kept_bytes {
                self.note_unneeded(&span.file, Release::Expired);
            }
        }
    }

    /// Records that some runs of the file no longer belong to any span.
    pub(crate) fn note_unneeded(&self, file: &Arc<BacklogFile>, why: Release) {
        match why {
            Release::Deleted => drop(self.due_through.fetch_max(file.number, Ordering::Relaxed)),
            // A run that was written back counts as expired, because a later deletion would not find its copy in this
            // file.
            _ if file.has_expired_runs.swap(true, Ordering::Relaxed) => {}
            Release::Expired | Release::WrittenBack => {
                self.state().expiring.push_back((Arc::clone(file), None));
            }
        }
    }

    fn remove_user(&self, file: &Arc<BacklogFile>) {
        if file.users.fetch_sub(1, Ordering::AcqRel) == 1 {
            let mut state = self.state();
            state.in_use.remove(&file.number);
            state.unused.push(Arc::clone(file));
        }
    }

    /// The number of the oldest file that has users, and that write-back can free.
    pub(crate) fn oldest_in_use(&self) -> Option<u64> {
        let state = self.state();
        state.in_use.iter().copied().find(|it| !state.is_stuck(*it))
    }

    /// Records that write-back of these spans stops at corrupt data.
    pub(crate) fn note_damage(&self, spans: &[Span]) {
        self.state()
            .damaged
            .extend(spans.iter().map(|it| it.file.number));
    }

    /// Whether write-back would free more space than it takes.
    pub fn has_deleted_records(&self) -> bool {
        let oldest = self.oldest_in_use();
        oldest.is_some_and(|it| it <= self.due_through()) || self.state().expired_bytes > 0
    }

    pub(crate) fn due_through(&self) -> u64 {
        self.due_through.load(Ordering::Relaxed)
    }

    /// Schedules write-back of the files that have held expired runs for too long, or hold too many.
    fn tick(&self, now: TimestampMs, expired_ms_max: i64) {
        let state = &mut *self.state();
        let expiring = &mut state.expiring;
        for (_, since) in expiring.iter_mut().rev().take_while(|it| it.1.is_none()) {
            *since = Some(now);
        }
        while let Some((file, Some(since))) = expiring.front_mut()
            && since.clamp_and_age_ms(now) >= expired_ms_max
        {
            if file.users.load(Ordering::Relaxed) > 0 {
                self.due_through.fetch_max(file.number, Ordering::Relaxed);
            }
            expiring.pop_front();
        }
        expiring.retain(|(file, _)| file.users.load(Ordering::Relaxed) > 0);
        let files = expiring.iter_mut().filter_map(|(file, since)| {
            (since.as_mut()?.clamp_and_age_ms(now) >= expired::GRACE_MS).then(|| PartlyExpired {
                number: file.number,
                size_bytes: file.size_bytes.load(Ordering::Relaxed),
                expired_bytes: file.expired_bytes.load(Ordering::Relaxed),
            })
        });
        let mut files: Vec<_> = files.collect();
        files.sort_compact_by_key(|file| file.number);
        state.expired_bytes = files.iter().map(|file| file.expired_bytes).sum();
        if let Some(number) = expired::due_through(&files, state.bytes) {
            self.due_through.fetch_max(number, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_file_is_begun_while_the_index_fills_its_memory() {
        let setup = BacklogSetup::new(u64::MAX, 1 << 20, 8 << 20, 1, |_| Ok(()));
        let backlog = Backlog::new(Path::new("/data"));
        let file = backlog.begin_file(&setup).unwrap();
        let mut spans = Vec::from_iter((0..32_000).map(|_| backlog.new_span(&file, 0, 1)));
        assert!(backlog.begin_file(&setup).is_some());
        spans.extend((0..1_000).map(|_| backlog.new_span(&file, 0, 1)));
        assert!(backlog.begin_file(&setup).is_none());
        backlog.release(spans, Release::WrittenBack);
        let files = (0..10_000).map_while(|_| backlog.begin_file(&setup));
        assert!((1_000..4_096).contains(&files.count()), "files count too");
    }

    #[test]
    fn deleted_records_do_not_count_while_a_damaged_neighbour_keeps_their_file() {
        let backlog = Backlog::new(Path::new("/data"));
        let [damaged, sound] =
            [(); 2].map(|()| backlog.begin_file(&BacklogSetup::SIMULATED).unwrap());
        let neighbour = [backlog.new_span(&damaged, 0, 7)];
        let deleted = [
            backlog.new_span(&damaged, 0, 100),
            backlog.new_span(&sound, 100, 120),
        ];
        backlog.remove_user(&damaged);
        backlog.release(deleted, Release::Deleted);
        assert_eq!(backlog.usage().deleted_bytes, 120);
        backlog.note_damage(&neighbour);
        assert_eq!(backlog.usage().deleted_bytes, 20);
        backlog.release(neighbour, Release::Deleted);
        assert_eq!(backlog.usage().deleted_bytes, 127);
    }
}

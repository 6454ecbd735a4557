//! Caches blocks of backlog files in memory, so that small runs do not need one read each.
//!
//! Write-back and recovery load the blocks. A block stays cached while either holds it, and meanwhile serves all cores.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use tokio::sync::OnceCell;

use super::demand::VOLUME_OPERATION_BYTES;
use super::table::Table;
use super::{Backlog, BacklogFile};
use ringmain_base::sync::lock;
use ringmain_io::disk::DiskFile;
use ringmain_io::local::join_all;
use ringmain_io::ring::across_threads;
use ringmain_io::scheduler::{Account, PIECE_BYTES};

pub(crate) const BLOCK_BYTES: u64 = PIECE_BYTES as u64;

/// Reading a whole block pays off if it saves at least this many reads.
const RUNS_PER_BLOCK_MIN: usize = (BLOCK_BYTES / VOLUME_OPERATION_BYTES) as usize;

#[derive(Debug, Default)]
pub(crate) struct Block {
    /// Shorter than a block if the file's commit groups ended within the block when it was read.
    bytes: OnceCell<Bytes>,
    is_kept_for_recovery: AtomicBool,
}

/// Keyed by the block's index in the file.
pub(super) type Blocks = BTreeMap<u64, Weak<Block>>;

/// The position in the backlog file, and the length, of part of a run.
pub(crate) type Place = (u64, u64);

fn indexes((position, len): Place) -> Range<u64> {
    position / BLOCK_BYTES..(position + len).div_ceil(BLOCK_BYTES)
}

/// Returns, in order, the blocks that are cheaper to read whole than range by range, assuming that `core_count` cores
/// have similar ranges. If `are_shared` with readers, also returns the blocks that the ranges mostly fill.
pub(crate) fn dense_blocks(places: &[Place], core_count: usize, are_shared: bool) -> Vec<u64> {
    let mut blocks = BTreeMap::<u64, (usize, u64)>::new();
    for &place in places {
        for index in indexes(place) {
            let (count, bytes) = blocks.entry(index).or_default();
            (*count, *bytes) = (*count + 1, *bytes + part_in(index, place).len() as u64);
        }
    }
    blocks.retain(|_, (count, bytes)| {
        *count * core_count >= RUNS_PER_BLOCK_MIN
            || (are_shared && *bytes * core_count as u64 >= BLOCK_BYTES / 2)
    });
    blocks.into_keys().collect()
}

/// Returns the part of a file range that lies in block `index`, relative to the block's start.
fn part_in(index: u64, (position, len): Place) -> Range<usize> {
    let at = |it: u64| it.saturating_sub(index * BLOCK_BYTES).min(BLOCK_BYTES) as usize;
    at(position)..at(position + len)
}

impl BacklogFile {
    /// Visits the bytes of a file range, as far as they are in memory. Returns whether all of them are.
    fn visit_loaded(&self, place: Place, mut visit: impl FnMut(&[u8])) -> bool {
        indexes(place).all(|index| {
            let block = lock(&self.blocks).get(&index).and_then(Weak::upgrade);
            let part = part_in(index, place);
            let bytes = block.as_ref().and_then(|it| it.bytes.get()?.get(part));
            bytes.map(&mut visit).is_some()
        })
    }

    pub(crate) fn is_loaded(&self, place: Place) -> bool {
        self.visit_loaded(place, |_| {})
    }

    /// Appends the bytes of a file range to `into`, if all of them are in memory.
    pub(super) fn copy_loaded(&self, place: Place, into: &mut Vec<u8>) -> bool {
        let len = into.len();
        let is_loaded = self.visit_loaded(place, |bytes| into.extend_from_slice(bytes));
        if !is_loaded {
            into.truncate(len);
        }
        is_loaded
    }

    /// Reads a block, unless it is in memory. Other cores may wait for the future, so it must be polled until it ends.
    pub(crate) async fn load_block<F: DiskFile>(
        &self,
        handle: &F,
        index: u64,
        account: &Account<'_>,
    ) -> io::Result<Arc<Block>> {
        let block = {
            let blocks = &mut *lock(&self.blocks);
            blocks
                .get(&index)
                .and_then(Weak::upgrade)
                .unwrap_or_else(|| {
                    while let Some(first) = blocks.first_entry()
                        && first.get().strong_count() == 0
                    {
                        first.remove();
                    }
                    let block = Arc::default();
                    blocks.insert(index, Arc::downgrade(&block));
                    block
                })
        };
        let read = async || {
            // Only bytes that were flushed before the read are immutable.
            let groups_end = match &*self.table() {
                Table::Memory(table) => table.groups_end,
                Table::Disk { position, .. } => *position,
            };
            let position = index * BLOCK_BYTES;
            let len = u64::from(groups_end)
                .saturating_sub(position)
                .min(BLOCK_BYTES) as usize;
            let _guard = account.read(len).await;
            let bytes = handle.read_at(position, len).await?;
            io::Result::Ok(Bytes::copy_from_slice(&bytes))
        };
        across_threads(block.bytes.get_or_try_init(read)).await?;
        Ok(block)
    }
}

/// The blocks that recovery has read. Each log scans its newest runs, which for all logs are in the same few files.
#[derive(Debug, Default)]
pub(super) struct RecoveryBlocks {
    held: Vec<Arc<Block>>,
    /// How many more blocks may be loaded; 0 after startup.
    remaining_blocks: u64,
}

impl Backlog {
    /// Until [`end_recovery`](Self::end_recovery), allows scans of small runs to load `bytes` more bytes of blocks.
    pub(crate) fn allow_recovery_bytes(&self, bytes: u64) {
        lock(&self.recovery_blocks).remaining_blocks += bytes / BLOCK_BYTES;
    }

    pub(crate) fn end_recovery(&self) {
        *lock(&self.recovery_blocks) = RecoveryBlocks::default();
    }

    /// During startup, loads and retains the blocks of a read that covers several small runs. Errors are left for the
    /// read itself to report.
    pub(super) async fn load_for_recovery<F: DiskFile>(
        &self,
        file: &BacklogFile,
        handle: &F,
        places: &[Place],
    ) {
        let is_small = |it: &&Place| it.1 <= VOLUME_OPERATION_BYTES;
        if places.iter().filter(is_small).count() < 2 * RUNS_PER_BLOCK_MIN
            || lock(&self.recovery_blocks).remaining_blocks == 0
        {
            return;
        }
        let absent = places
            .iter()
            .filter(|it| is_small(it) && !file.is_loaded(**it));
        let mut absent: Vec<u64> = absent.copied().flat_map(indexes).collect();
        absent.dedup();
        for some in absent.chunks(RUNS_PER_BLOCK_MIN) {
            if lock(&self.recovery_blocks).remaining_blocks == 0 {
                return;
            }
            let account = Account::unscheduled();
            let loads = some.iter().map(|it| file.load_block(handle, *it, &account));
            for block in join_all(loads).await.into_iter().flatten() {
                let kept = &mut *lock(&self.recovery_blocks);
                if kept.remaining_blocks > 0 && !block.is_kept_for_recovery.swap(true, Relaxed) {
                    kept.remaining_blocks -= 1;
                    kept.held.push(block);
                }
            }
        }
    }
}

//! The tail cache: the newest batches in memory, with one budget for all logs of a core.
//!
//! ```text
//!   chunk        [..|batch|batch      |batch|     free     ]
//!   segment  ... | block | block | block | block | block |
//! ```
//! Each batch is copied here once from its request frame, after the log's previous batch. A *chunk* holds batches of
//! one segment with the same block layout as the file, so that they can be written without another copy.
//!
//! A chunk may be evicted, oldest first across the core, once all its batches are written to the device. Until then it
//! stays regardless of the budget; the logs bound their unwritten bytes themselves.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;

use ringmain_base::compact::SortCompact;
use ringmain_base::limits::DISK_BLOCK_BYTES;
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_io::blocks::{BlockBuffer, BlockPool};

#[cfg(test)]
mod tests;

const BLOCK: u64 = DISK_BLOCK_BYTES as u64;

/// The memory overhead of a chunk, and of each batch's entry.
const CHUNK_OVERHEAD_BYTES: usize = 192;
const BATCH_OVERHEAD_BYTES: usize = size_of::<TailBatch>();

/// The most unevictable chunks that one eviction skips.
const PASSED_OVER_MAX: usize = 16;

/// How much one [`TailCache::trim`] copies, which bounds the pause of the core.
const MOVED_BYTES_MAX: usize = 4 << 20;

/// A range smaller than 1/N of its chunk is copied instead of shared, because sharing would keep the whole chunk alive.
const SHARED_PART: usize = 2;

/// Where a batch is.
#[derive(Debug, Clone)]
pub struct TailBatch {
    pub base_offset: Offset,
    pub last_offset: Offset,
    pub chunk: Rc<Chunk>,
    /// The position in the segment file.
    pub position: u64,
    pub len: u32,
    pub leader_epoch: LeaderEpoch,
    /// The number of the commit file that has the batch; 0 if none.
    pub logged_in: u64,
}

impl TailBatch {
    /// The batch's range in the segment file.
    pub fn range(&self) -> Range<u64> {
        self.position..self.position + u64::from(self.len)
    }

    /// Calls `look` with the batch's bytes, without a copy. Returns `None` if the batch was evicted.
    pub fn look<T>(&self, look: impl FnOnce(&[u8]) -> T) -> Option<T> {
        self.chunk.look(self.range(), look)
    }
}

/// Memory with batches of one segment.
#[derive(Debug)]
pub struct Chunk {
    pub segment_base: Offset,
    /// Where its first block is in the segment's file.
    first_block: u64,
    /// `None` once the chunk is evicted.
    memory: RefCell<Option<BlockBuffer>>,
    /// The bytes charged to the budget.
    charge: Cell<usize>,
    /// Where its last batch ends in the segment's file.
    end: Cell<u64>,
    /// The end of the last batch that is written to the device.
    written_end: Cell<u64>,
}

impl Chunk {
    pub(crate) fn is_evicted(&self) -> bool {
        self.memory.borrow().is_none()
    }

    fn capacity(&self) -> usize {
        let memory = self.memory.borrow();
        memory.as_ref().map_or(0, BlockBuffer::capacity)
    }

    /// Records that the batches up to position `end` in the segment file are written. The chunk may be evicted once all
    /// its batches are.
    pub(crate) fn mark_written(&self, end: u64) {
        self.written_end.set(end);
    }

    fn in_memory(&self, range: &Range<u64>) -> Range<usize> {
        let at = |position: u64| position.saturating_sub(self.first_block) as usize;
        at(range.start)..at(range.end)
    }

    /// Calls `look` with a range of the segment, if the chunk has all of it.
    pub fn look<T>(&self, range: Range<u64>, look: impl FnOnce(&[u8]) -> T) -> Option<T> {
        let memory = self.memory.borrow();
        memory.as_ref()?.get(self.in_memory(&range)).map(look)
    }

    /// Returns a range of the segment as owned bytes. A small range is copied, and a large range shared.
    pub fn bytes(&self, range: Range<u64>) -> Option<Bytes> {
        let range = self.in_memory(&range);
        let memory = self.memory.borrow();
        let memory = memory.as_ref()?;
        if range.len() < memory.capacity() / SHARED_PART {
            return memory.get(range).map(Bytes::copy_from_slice);
        }
        memory.share(range)
    }

    /// Like [`bytes`](Self::bytes), but never copies. The result keeps the whole chunk in memory, even after its
    /// eviction.
    pub fn share(&self, range: Range<u64>) -> Option<Bytes> {
        let memory = self.memory.borrow();
        memory.as_ref()?.share(self.in_memory(&range))
    }

    /// Appends a batch, if it directly follows the others in the segment and fits.
    fn push(&self, segment_base: Offset, position: u64, batch: &[u8]) -> bool {
        let is_next = self.segment_base == segment_base && self.end.get() == position;
        let is_pushed = is_next
            && self
                .memory
                .borrow_mut()
                .as_mut()
                .is_some_and(|memory| memory.push(batch));
        if is_pushed {
            self.end.set(position + batch.len() as u64);
        }
        is_pushed
    }
}

/// The budget of a core's tails.
#[derive(Debug)]
pub struct TailCache {
    budget_bytes: Cell<usize>,
    used_bytes: Cell<usize>,
    pool: BlockPool,
    /// Oldest first; the chunks are the logs' own.
    order: RefCell<VecDeque<Rc<Chunk>>>,
}

impl TailCache {
    pub fn new(budget_bytes: usize) -> Self {
        Self {
            budget_bytes: Cell::new(budget_bytes),
            used_bytes: Cell::new(0),
            pool: BlockPool::new(budget_bytes),
            order: RefCell::default(),
        }
    }

    /// Evicts what no longer fits. Unwritten batches are evicted once they are written.
    pub fn resize(&self, budget_bytes: usize) {
        self.pool.resize(budget_bytes);
        self.step_towards_size(budget_bytes);
    }

    /// Like [`Self::resize`], for a budget that holds only until the next step. The pool keeps its size.
    pub fn step_towards_size(&self, budget_bytes: usize) {
        self.budget_bytes.set(budget_bytes);
        self.evict();
    }

    /// Returns unused memory to the kernel. Must be called periodically.
    ///
    /// After a resize, a few chunks could pin huge pages of the pool's former region until they are evicted, which
    /// under a light load is never. So those chunks are moved, beginning with the emptiest pages.
    pub fn trim(&self) {
        if self.pool.has_sparse_pages() {
            let order = self.order.borrow();
            let mut pinning = Vec::from_iter(order.iter().filter_map(|chunk| {
                let page_use = self.pool.sparse_page_use(chunk.memory.borrow().as_ref()?)?;
                Some((page_use, chunk))
            }));
            pinning.sort_compact_by_key(|(page_use, _)| *page_use);
            let mut moved_bytes = 0;
            for (_, chunk) in pinning {
                if moved_bytes >= MOVED_BYTES_MAX {
                    break;
                }
                if let Some(memory) = &mut *chunk.memory.borrow_mut() {
                    *memory = self.pool.moved(memory);
                    moved_bytes += memory.capacity();
                }
            }
        }
        self.pool.trim();
    }

    pub fn budget_bytes(&self) -> usize {
        self.budget_bytes.get()
    }

    /// Memory for blocks that are written.
    pub fn pool(&self) -> &BlockPool {
        &self.pool
    }

    /// The bytes charged for all chunks. A released chunk still counts a little until it reaches the front of the
    /// queue.
    pub fn used_bytes(&self) -> usize {
        self.used_bytes.get()
    }

    /// Copies a batch into `last`, the log's newest chunk, or into a new chunk. A new chunk has capacity for twice the
    /// contents of `last`, up to `chunk_bytes_max`. A batch of at least half that limit gets its own chunk.
    pub fn insert(
        &self,
        last: Option<&Rc<Chunk>>,
        segment_base: Offset,
        position: u64,
        batch: &[u8],
        chunk_bytes_max: usize,
    ) -> Rc<Chunk> {
        let is_large = batch.len() >= chunk_bytes_max / 2;
        if let Some(last) = last
            && !is_large
            && self.push(last, segment_base, position, batch)
        {
            return Rc::clone(last);
        }
        let used = last.map_or(0, |last| last.end.get() - last.first_block);
        let doubled = (2 * used as usize).min(chunk_bytes_max);
        // If unevictable chunks exceed the budget, allocate no spare capacity.
        let budget_bytes = self.budget_bytes.get();
        let is_crowded = self.used_bytes.get() > budget_bytes + budget_bytes / 8;
        let len = match is_large || is_crowded {
            true => batch.len(),
            false => batch
                .len()
                .max(doubled.saturating_sub((position % BLOCK) as usize)),
        };
        let chunk = self.begin(segment_base, position, len);
        self.push(&chunk, segment_base, position, batch);
        self.evict();
        chunk
    }

    /// Creates an empty chunk with capacity for `len` bytes from `position` on.
    fn begin(&self, segment_base: Offset, position: u64, len: usize) -> Rc<Chunk> {
        let skip = position % BLOCK;
        let memory = self.pool.buffer(skip as usize, len);
        let charge = memory.capacity() + CHUNK_OVERHEAD_BYTES;
        self.used_bytes.set(self.used_bytes.get() + charge);
        let chunk = Rc::new(Chunk {
            segment_base,
            first_block: position - skip,
            memory: RefCell::new(Some(memory)),
            charge: Cell::new(charge),
            end: Cell::new(position),
            written_end: Cell::new(position),
        });
        self.order.borrow_mut().push_back(Rc::clone(&chunk));
        chunk
    }

    fn push(&self, chunk: &Chunk, segment_base: Offset, position: u64, batch: &[u8]) -> bool {
        let is_pushed = chunk.push(segment_base, position, batch);
        if is_pushed {
            chunk.charge.set(chunk.charge.get() + BATCH_OVERHEAD_BYTES);
            let used_bytes = self.used_bytes.get();
            self.used_bytes.set(used_bytes + BATCH_OVERHEAD_BYTES);
        }
        is_pushed
    }

    /// Moves the last `count` batches of an idle log into a right-sized chunk, if they use little of the chunk that
    /// they pin. No write of them may be in flight.
    pub(crate) fn pack(&self, tail: &mut VecDeque<TailBatch>, count: usize) {
        let from = tail.len().saturating_sub(count);
        let (Some(first), Some(last)) = (tail.get(from), tail.back()) else {
            return;
        };
        let segment_base = first.chunk.segment_base;
        if last.chunk.segment_base != segment_base {
            return;
        }
        let (start, end) = (first.position, last.range().end);
        let packed_bytes = end.next_multiple_of(BLOCK) - (start - start % BLOCK);
        if (last.chunk.capacity() as u64) < 2 * packed_bytes {
            return;
        }
        let packed = self.begin(segment_base, start, (end - start) as usize);
        let is_whole = tail.range(from..).all(|batch| {
            let push = |bytes: &[u8]| self.push(&packed, segment_base, batch.position, bytes);
            batch.look(push) == Some(true)
        });
        if !is_whole {
            self.release_chunk(&packed);
            return;
        }
        let before = from.checked_sub(1).and_then(|at| tail.get(at));
        let before = before.map(|batch| Rc::clone(&batch.chunk));
        for batch in tail.range_mut(from..) {
            let former = std::mem::replace(&mut batch.chunk, Rc::clone(&packed));
            former.mark_written(former.end.get());
            if before
                .as_ref()
                .is_none_or(|before| !Rc::ptr_eq(before, &former))
            {
                // The old chunk no longer has any batches.
                self.release_chunk(&former);
            }
        }
        self.evict();
    }

    /// Frees the batches of a log that is truncated or deleted. All batches of a chunk are freed together.
    pub fn release(&self, batches: impl IntoIterator<Item = TailBatch>) {
        for batch in batches {
            self.release_chunk(&batch.chunk);
        }
        self.evict();
    }

    fn release_chunk(&self, chunk: &Chunk) {
        if chunk.memory.borrow_mut().take().is_some() {
            let charge = chunk.charge.replace(CHUNK_OVERHEAD_BYTES);
            self.give_back(charge - CHUNK_OVERHEAD_BYTES);
        }
    }

    fn give_back(&self, bytes: usize) {
        let used_bytes = self.used_bytes.get();
        self.used_bytes.set(used_bytes.saturating_sub(bytes));
    }

    /// Evicts the oldest written chunks until the budget holds.
    pub(crate) fn evict(&self) {
        let mut order = self.order.borrow_mut();
        let mut passed_over = 0;
        while let Some(chunk) = order.front() {
            let released = chunk.is_evicted();
            if !released && self.used_bytes.get() <= self.budget_bytes.get() {
                break;
            }
            if released || chunk.written_end == chunk.end {
                self.release_chunk(chunk);
                self.give_back(CHUNK_OVERHEAD_BYTES);
                order.pop_front();
            } else if passed_over < PASSED_OVER_MAX {
                passed_over += 1;
                order.rotate_left(1);
            } else {
                break;
            }
        }
    }

    /// Returns a range of a segment, whose batches are in `chunks`, as whole blocks to write, plus the contents of the
    /// last block if it is partial. Only blocks that no single chunk has in full are copied. `head` is the data before
    /// the range in its first block.
    pub(crate) fn blocks(
        &self,
        chunks: &[Rc<Chunk>],
        head: Vec<u8>,
        byte_range: Range<u64>,
    ) -> Option<(Vec<Bytes>, Vec<u8>)> {
        let mut pieces = Vec::with_capacity(2 * chunks.len() + 1);
        // The part of a block that is known, up to `at`.
        let mut block = head;
        let mut at = byte_range.start;
        for chunk in chunks {
            if at == byte_range.end {
                break;
            }
            let end = chunk.end.get().min(byte_range.end);
            if !block.is_empty() {
                let missing = (DISK_BLOCK_BYTES - block.len()) as u64;
                let known_end = end.min(at + missing);
                chunk.look(at..known_end, |bytes| block.extend_from_slice(bytes))?;
                at = known_end;
                if block.len() == DISK_BLOCK_BYTES {
                    pieces.push(self.pool.padded(&block)?);
                    block.clear();
                }
            }
            let whole_end = end - end % BLOCK;
            if whole_end > at {
                pieces.push(chunk.share(at..whole_end)?);
                at = whole_end;
            }
            chunk.look(at..end, |bytes| block.extend_from_slice(bytes))?;
            at = end;
        }
        pieces.extend(self.pool.padded(&block));
        Some((pieces, block))
    }
}

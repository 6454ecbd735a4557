//! Aligned memory for direct writes, which readers can share.
//!
//! A direct write pins its memory page by page, so buffers come from a per-core region of huge pages. Small buffers,
//! and those that do not fit the region, come from the heap.
#![allow(unsafe_code)]

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::cell::{Cell, OnceCell, RefCell};
use std::fmt;
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use offset_allocator::{Allocation, Allocator};
use rustix::mm::{Advice, MapFlags, ProtFlags};

use ringmain_base::limits::{DISK_BLOCK_BYTES, PREFETCH_BYTES_PER_CORE_MAX};

mod streaming;
#[cfg(test)]
mod tests;

/// A smaller buffer would gain less from the region than its allocation there costs.
const POOLED_BYTES_MIN: usize = 64 << 10;

/// Larger copies bypass the CPU cache.
const STREAMED_BYTES_MIN: usize = 32 << 10;

const HUGE_PAGE_BYTES: usize = 2 << 20;
const HUGE_PAGE_BLOCKS: usize = HUGE_PAGE_BYTES / DISK_BLOCK_BYTES;

/// A page of a retired region is *sparse* if fewer of its blocks are in use. Its free blocks are never used again.
const DENSE_PAGE_BLOCKS_MIN: usize = HUGE_PAGE_BLOCKS / 8 * 7;

/// Huge pages that one call returns to the kernel. Each takes tens of microseconds.
const TRIMMED_AT_A_TIME: usize = 64;

/// Enables transparent huge pages for this process, only in ranges that request them with `madvise`. The allocator's
/// feature `no_thp` disables them for the whole process.
pub fn allow_advised_huge_pages() {
    const EXCEPT_ADVISED: libc::c_ulong = 1 << 1;
    const UNUSED: libc::c_ulong = 0;
    let set = |is_disabled: libc::c_ulong, flags: libc::c_ulong| {
        // SAFETY: it changes an attribute of the process and reads no memory.
        unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, is_disabled, flags, UNUSED, UNUSED) == 0 }
    };
    // Linux 6.18 and newer.
    if set(1, EXCEPT_ADVISED) {
        return;
    }
    let policy = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    if policy.is_ok_and(|policy| policy.contains("[madvise]")) {
        set(0, UNUSED);
    }
}

/// A core's pool of aligned blocks. Its buffers may be read and dropped on any thread.
pub struct BlockPool {
    bytes_max: Cell<usize>,
    /// Mapped on first use; `None` if that failed.
    region: RefCell<OnceCell<Option<Arc<Region>>>>,
    /// Regions from before a resize. Each is unmapped when its last block is freed.
    retired: RefCell<Vec<Weak<Region>>>,
}

impl fmt::Debug for BlockPool {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { bytes_max, .. } = self;
        formatter
            .debug_struct("BlockPool")
            .field("bytes_max", &bytes_max.get())
            .finish_non_exhaustive()
    }
}

impl BlockPool {
    /// Creates a pool of at most `bytes_max` bytes of huge pages.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max: Cell::new(bytes_max),
            region: RefCell::default(),
            retired: RefCell::default(),
        }
    }

    /// New blocks come from a region of this size, and the present region is retired unless it has that size already.
    /// The owner of a long-lived buffer must [move](Self::moved) it if it [pins a sparse page](Self::sparse_page_use).
    pub fn resize(&self, bytes_max: usize) {
        let former = self.bytes_max.replace(bytes_max);
        if former.div_ceil(HUGE_PAGE_BYTES) == bytes_max.div_ceil(HUGE_PAGE_BYTES) {
            return;
        }
        if let Some(Some(region)) = self.region.take().get() {
            self.retired.borrow_mut().push(Arc::downgrade(region));
        }
    }

    /// Whether any buffer pins a sparse page of a retired region.
    pub fn has_sparse_pages(&self) -> bool {
        let is_sparse = |page: &HugePage| (1..DENSE_PAGE_BLOCKS_MIN).contains(&page.used_blocks);
        let retired = self.retired.borrow();
        let mut regions = retired.iter().filter_map(Weak::upgrade);
        regions.any(|it| it.allocations().pages.iter().any(is_sparse))
    }

    /// If a buffer of this pool pins sparse pages of a retired region, returns the blocks in use in the emptiest one.
    pub fn sparse_page_use(&self, buffer: &BlockBuffer) -> Option<usize> {
        let Memory::Pooled(blocks) = &*buffer.memory else {
            return None;
        };
        if let Some(Some(region)) = self.region.borrow().get()
            && Arc::ptr_eq(region, &blocks.region)
        {
            return None;
        }
        let mut allocations = blocks.region.allocations();
        let pages = allocations.pages_of(blocks.allocation, blocks.count);
        let used_blocks = pages.map(|(page, _)| page.used_blocks).min();
        used_blocks.filter(|it| *it < DENSE_PAGE_BLOCKS_MIN)
    }

    /// Returns a copy of the buffer in new memory, with the same capacity and positions.
    pub fn moved(&self, buffer: &BlockBuffer) -> BlockBuffer {
        let skip = buffer.filled.start;
        let mut copy = self.buffer(skip, buffer.capacity - skip);
        copy.push(buffer.get(buffer.filled.clone()).unwrap_or_default());
        copy
    }

    /// The size of the huge pages that have not been returned to the kernel, including those of retired regions.
    pub fn resident_bytes(&self) -> usize {
        let current = self.region.borrow().get().cloned().flatten();
        let retired = self.retired.borrow();
        let regions = retired.iter().filter_map(Weak::upgrade).chain(current);
        let count = |region: Arc<Region>| {
            let allocations = region.allocations();
            allocations.pages.iter().filter(|it| it.is_resident).count()
        };
        regions.map(count).sum::<usize>() * HUGE_PAGE_BYTES
    }

    /// Allocates whole blocks with space for `len` bytes, starting at byte `skip`.
    pub fn buffer(&self, skip: usize, len: usize) -> BlockBuffer {
        let count = (skip + len).div_ceil(DISK_BLOCK_BYTES).max(1);
        let pooled = (count * DISK_BLOCK_BYTES >= POOLED_BYTES_MIN)
            .then(|| self.take(count))
            .flatten();
        let memory = match pooled {
            Some(blocks) => Memory::Pooled(blocks),
            None => Memory::Heap(HeapBlocks::new(count)),
        };
        BlockBuffer {
            start: memory.start(),
            capacity: count * DISK_BLOCK_BYTES,
            memory: Arc::new(memory),
            filled: skip..skip,
        }
    }

    /// Returns a copy that is zero-padded to whole blocks, or `None` if `bytes` is empty.
    pub fn padded(&self, bytes: &[u8]) -> Option<Bytes> {
        let mut buffer = self.buffer(0, bytes.len());
        buffer.push(bytes);
        buffer.push(&[0; DISK_BLOCK_BYTES][..buffer.remaining() % DISK_BLOCK_BYTES]);
        buffer.share(0..bytes.len().next_multiple_of(DISK_BLOCK_BYTES))
    }

    /// Returns unused huge pages to the kernel, unless there was an allocation since the last call, which suggests that
    /// more will follow.
    pub fn trim(&self) {
        if let Some(Some(region)) = self.region.borrow().get() {
            region.trim();
        }
        let mut retired = self.retired.borrow_mut();
        retired.retain(|region| region.upgrade().inspect(|it| it.trim()).is_some());
    }

    fn take(&self, count: usize) -> Option<PooledBlocks> {
        let cell = self.region.borrow();
        let region = cell.get_or_init(|| Region::new(self.bytes_max.get()));
        region.as_ref()?.take(count)
    }
}

/// Blocks in huge pages that their owner may overwrite.
pub(crate) struct HugeBlocks(PooledBlocks);

thread_local! {
    /// For the direct reads of responses.
    static READ_POOL: BlockPool = BlockPool::new(PREFETCH_BYTES_PER_CORE_MAX + (8 << 20));
}

/// See [`BlockPool::trim`].
pub fn trim_read_pool() {
    READ_POOL.with(BlockPool::trim);
}

impl HugeBlocks {
    /// Like [`Self::new`], but from the read pool. Returns `None` for less than two blocks.
    pub fn for_read(len: usize) -> Option<Self> {
        let count = Some(len / DISK_BLOCK_BYTES).filter(|it| *it > 1)?;
        READ_POOL.with(|pool| pool.take(count)).map(Self)
    }

    /// As [`Self::new`], in a region that holds nothing else. `None` if that cannot be mapped.
    pub fn in_own_region(len: usize) -> Option<Self> {
        // The allocator rounds a request up to its size class, and every power of two is one.
        let region = Region::new(len.checked_next_power_of_two()?)?;
        region.take(len / DISK_BLOCK_BYTES).map(Self)
    }

    /// `len` must be whole blocks. Returns `None` if the thread's pool is full.
    pub fn new(len: usize) -> Option<Self> {
        /// Sized for the commit groups of both lanes.
        const POOL_BYTES: usize = 8 << 20;
        thread_local!(static POOL: BlockPool = BlockPool::new(POOL_BYTES));
        let is_pooled = len >= POOLED_BYTES_MIN;
        let blocks = is_pooled.then(|| POOL.with(|pool| pool.take(len / DISK_BLOCK_BYTES)));
        blocks.flatten().map(Self)
    }

    pub fn bytes(&self) -> &[u8] {
        let len = self.0.count * DISK_BLOCK_BYTES;
        // SAFETY: this value owns the blocks, and an anonymous mapping is initialised.
        unsafe { std::slice::from_raw_parts(self.0.start().as_ptr(), len) }
    }

    pub fn bytes_mut(&mut self) -> &mut [u8] {
        let len = self.0.count * DISK_BLOCK_BYTES;
        // SAFETY: as above, and the borrow is exclusive.
        unsafe { std::slice::from_raw_parts_mut(self.0.start().as_ptr(), len) }
    }
}

impl fmt::Debug for HugeBlocks {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "HugeBlocks({})", self.0.count)
    }
}

/// An append-only buffer of whole blocks. Appended bytes never change, so they can be shared while more are appended.
pub struct BlockBuffer {
    start: NonNull<u8>,
    capacity: usize,
    memory: Arc<Memory>,
    /// Only bytes after this range are written.
    filled: Range<usize>,
}

impl fmt::Debug for BlockBuffer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            capacity, filled, ..
        } = self;
        formatter
            .debug_struct("BlockBuffer")
            .field("capacity", capacity)
            .field("filled", filled)
            .finish_non_exhaustive()
    }
}

impl BlockBuffer {
    /// The size of all its blocks, in bytes.
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// Returns how many bytes can still be appended.
    pub fn remaining(&self) -> usize {
        self.capacity - self.filled.end
    }

    /// Appends the bytes. Returns false, and changes nothing, if they do not fit.
    pub fn push(&mut self, bytes: &[u8]) -> bool {
        if bytes.len() > self.remaining() {
            return false;
        }
        // SAFETY: the bytes fit, and no reference exists to the memory after the filled part.
        unsafe {
            let target = self.start.as_ptr().add(self.filled.end);
            if bytes.len() < STREAMED_BYTES_MIN {
                target.copy_from_nonoverlapping(bytes.as_ptr(), bytes.len());
            } else {
                streaming::copy(bytes, target);
            }
        }
        self.filled.end += bytes.len();
        true
    }

    fn has(&self, range: &Range<usize>) -> bool {
        self.filled.start <= range.start && range.start <= range.end && range.end <= self.filled.end
    }

    /// Returns a filled range. Positions count from the start of the first block.
    pub fn get(&self, range: Range<usize>) -> Option<&[u8]> {
        self.has(&range).then(|| {
            // SAFETY: the range is filled, and is not written any more.
            unsafe {
                let start = self.start.as_ptr().add(range.start);
                std::slice::from_raw_parts(start, range.len())
            }
        })
    }

    /// Like [`Self::get`], but returns shared bytes, without copying. A block-aligned range can be used for a direct
    /// write.
    pub fn share(&self, range: Range<usize>) -> Option<Bytes> {
        let memory = Arc::clone(&self.memory);
        (self.has(&range) && !range.is_empty()).then(|| Bytes::from_owner(Filled { memory, range }))
    }
}

/// A part of a [`BlockBuffer`] that is filled.
struct Filled {
    memory: Arc<Memory>,
    range: Range<usize>,
}

impl AsRef<[u8]> for Filled {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: the range was filled before this value was created, and is never written again.
        unsafe {
            let start = self.memory.start().as_ptr().add(self.range.start);
            std::slice::from_raw_parts(start, self.range.len())
        }
    }
}

enum Memory {
    Pooled(PooledBlocks),
    Heap(HeapBlocks),
}

impl Memory {
    fn start(&self) -> NonNull<u8> {
        match self {
            Self::Pooled(blocks) => blocks.start(),
            Self::Heap(blocks) => blocks.start,
        }
    }
}

/// Heap-allocated blocks with arbitrary contents.
#[derive(Debug)]
pub(super) struct HeapBlocks {
    start: NonNull<u8>,
    layout: Layout,
}

// SAFETY: this value owns its memory, as a vector does.
unsafe impl Send for HeapBlocks {}
// SAFETY: nothing is read or written through a shared reference to it.
unsafe impl Sync for HeapBlocks {}

impl HeapBlocks {
    /// Allocates at least one block.
    pub fn new(count: usize) -> Self {
        let layout = Layout::array::<Block>(count.max(1))
            .unwrap_or_else(|_| panic!("{count} blocks are more than memory can be"));
        // SAFETY: the layout is at least one block in size.
        let start = unsafe { alloc(layout) };
        let start = NonNull::new(start).unwrap_or_else(|| handle_alloc_error(layout));
        Self { start, layout }
    }

    /// The owner must read only bytes that it or the kernel has written.
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: this value owns the blocks.
        unsafe { std::slice::from_raw_parts(self.start.as_ptr(), self.layout.size()) }
    }

    pub fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: as above, and the borrow is exclusive.
        unsafe { std::slice::from_raw_parts_mut(self.start.as_ptr(), self.layout.size()) }
    }
}

impl Drop for HeapBlocks {
    fn drop(&mut self) {
        // SAFETY: the memory was allocated with this layout.
        unsafe { dealloc(self.start.as_ptr(), self.layout) };
    }
}

#[repr(C, align(4096))]
struct Block([u8; DISK_BLOCK_BYTES]);

const _: () = assert!(align_of::<Block>() == DISK_BLOCK_BYTES);
const _: () = assert!(size_of::<Block>() == DISK_BLOCK_BYTES);

/// Blocks of a region, which are freed on drop.
struct PooledBlocks {
    region: Arc<Region>,
    allocation: Allocation,
    count: usize,
}

impl PooledBlocks {
    fn start(&self) -> NonNull<u8> {
        let at = self.allocation.offset as usize * DISK_BLOCK_BYTES;
        // SAFETY: the allocator returns only offsets within the region.
        unsafe { self.region.start.add(at) }
    }
}

impl Drop for PooledBlocks {
    fn drop(&mut self) {
        let mut allocations = self.region.allocations();
        allocations.allocator.free(self.allocation);
        for (page, blocks) in allocations.pages_of(self.allocation, self.count) {
            page.used_blocks = page.used_blocks.saturating_sub(blocks);
        }
    }
}

/// A memory mapping from which blocks are allocated.
struct Region {
    mapping: NonNull<u8>,
    mapped_bytes: usize,
    /// The first huge page of the mapping.
    start: NonNull<u8>,
    allocations: Mutex<Allocations>,
}

// SAFETY: each block has one owner at a time, and the allocator's state is behind a mutex.
unsafe impl Send for Region {}
// SAFETY: as above.
unsafe impl Sync for Region {}

struct Allocations {
    /// In blocks.
    allocator: Allocator,
    pages: Vec<HugePage>,
    has_given_since_trim: bool,
}

#[derive(Default, Clone)]
struct HugePage {
    used_blocks: usize,
    is_resident: bool,
}

impl Allocations {
    /// The pages that an allocation of `count` blocks overlaps, each with the number of those blocks that it has.
    fn pages_of(
        &mut self,
        allocation: Allocation,
        count: usize,
    ) -> impl Iterator<Item = (&mut HugePage, usize)> {
        let start = allocation.offset as usize;
        let end = start + count;
        let indexes = start / HUGE_PAGE_BLOCKS..end.div_ceil(HUGE_PAGE_BLOCKS);
        let pages = self.pages.get_mut(indexes.clone()).unwrap_or_default();
        let overlap = move |index: usize| {
            end.min((index + 1) * HUGE_PAGE_BLOCKS) - start.max(index * HUGE_PAGE_BLOCKS)
        };
        pages.iter_mut().zip(indexes.map(overlap))
    }
}

impl Region {
    fn new(bytes_max: usize) -> Option<Arc<Self>> {
        let len = bytes_max.checked_next_multiple_of(HUGE_PAGE_BYTES)?;
        let count = u32::try_from(len / DISK_BLOCK_BYTES).ok()?;
        // Each allocation leaves at most one gap after it. Smaller allocations than `POOLED_BYTES_MIN` can fail before
        // the region is full.
        let allocations_max = 2 * count / (POOLED_BYTES_MIN / DISK_BLOCK_BYTES) as u32 + 2;
        let mapped_bytes = len.checked_add(HUGE_PAGE_BYTES)?;
        let access = ProtFlags::READ | ProtFlags::WRITE;
        let flags = MapFlags::PRIVATE | MapFlags::NORESERVE;
        // SAFETY: a new mapping at an address that the kernel chooses.
        let mapping = unsafe {
            rustix::mm::mmap_anonymous(std::ptr::null_mut(), mapped_bytes, access, flags).ok()?
        };
        let mapping = NonNull::new(mapping.cast::<u8>())?;
        let skip = mapping.as_ptr().align_offset(HUGE_PAGE_BYTES);
        let region = Self {
            mapping,
            mapped_bytes,
            // SAFETY: the mapping is one huge page larger than the used part.
            start: unsafe { mapping.add(skip) },
            allocations: Mutex::new(Allocations {
                allocator: Allocator::with_max_allocs(count, allocations_max),
                pages: vec![HugePage::default(); len / HUGE_PAGE_BYTES],
                has_given_since_trim: false,
            }),
        };
        let start = region.start.as_ptr().cast();
        // Failure is harmless: the region also works without huge pages.
        // SAFETY: the advice does not change the memory's contents.
        let _ = unsafe { rustix::mm::madvise(start, len, Advice::LinuxHugepage) };
        Some(Arc::new(region))
    }

    fn allocations(&self) -> std::sync::MutexGuard<'_, Allocations> {
        self.allocations
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn take(self: &Arc<Self>, count: usize) -> Option<PooledBlocks> {
        let mut allocations = self.allocations();
        let allocation = allocations.allocator.allocate(u32::try_from(count).ok()?)?;
        allocations.has_given_since_trim = true;
        for (page, blocks) in allocations.pages_of(allocation, count) {
            page.used_blocks += blocks;
            page.is_resident = true;
        }
        drop(allocations);
        Some(PooledBlocks {
            region: Arc::clone(self),
            allocation,
            count,
        })
    }

    fn trim(&self) {
        let mut allocations = self.allocations();
        if std::mem::take(&mut allocations.has_given_since_trim) {
            return;
        }
        let unused = |(_, page): &(usize, &mut HugePage)| page.is_resident && page.used_blocks == 0;
        let pages = allocations.pages.iter_mut().enumerate();
        for (index, page) in pages.filter(unused).take(TRIMMED_AT_A_TIME) {
            // SAFETY: the page is in the region, and cannot be allocated while the lock is held.
            let result = unsafe {
                let start = self.start.as_ptr().add(index * HUGE_PAGE_BYTES);
                rustix::mm::madvise(start.cast(), HUGE_PAGE_BYTES, Advice::LinuxDontNeed)
            };
            page.is_resident = result.is_err();
        }
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        // SAFETY: the region owns the mapping, and none of its blocks is still allocated. An error is ignored.
        let _ = unsafe { rustix::mm::munmap(self.mapping.as_ptr().cast(), self.mapped_bytes) };
    }
}

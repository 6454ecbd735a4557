//! Memory that direct writes are made from, shared with whoever else needs the bytes.
//!
//! A direct write pins its memory page by page, so that it lies in huge pages, in a region of the
//! core's own. Small pieces, and what finds no room there, come from the heap.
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

/// What a smaller piece of memory would gain is less than what its place in the region costs.
const POOLED_BYTES_MIN: usize = 64 << 10;

/// What is larger does not go through the processor's cache.
const STREAMED_BYTES_MIN: usize = 32 << 10;

const HUGE_PAGE_BYTES: usize = 2 << 20;

/// Huge pages that one call gives back to the system: each takes some ten microseconds.
const TRIMMED_AT_A_TIME: usize = 64;

/// Has the kernel give this process huge pages where it asks for them, and only there: the
/// allocator's feature `no_thp` refuses them for the whole process.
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

/// A core's memory for blocks. What it gave out may be read and dropped on any thread.
pub struct BlockPool {
    bytes_max: Cell<usize>,
    /// Made when it is first used; nothing where that failed.
    region: RefCell<OnceCell<Option<Arc<Region>>>>,
    /// Regions of a former size. Each is unmapped with its last block.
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
    /// A pool of at most so many bytes of huge pages.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max: Cell::new(bytes_max),
            region: RefCell::default(),
            retired: RefCell::default(),
        }
    }

    /// New blocks come from a region of this size. Those that are in use stay where they are.
    pub fn resize(&self, bytes_max: usize) {
        self.bytes_max.set(bytes_max);
        if let Some(Some(region)) = self.region.take().get() {
            self.retired.borrow_mut().push(Arc::downgrade(region));
        }
    }

    /// Room for `len` bytes from the byte `skip` on, in whole blocks.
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

    /// A copy in whole blocks, with zeros up to the last one's end. Nothing where the bytes are none.
    pub fn padded(&self, bytes: &[u8]) -> Option<Bytes> {
        let mut buffer = self.buffer(0, bytes.len());
        buffer.push(bytes);
        buffer.push(&[0; DISK_BLOCK_BYTES][..buffer.room() % DISK_BLOCK_BYTES]);
        buffer.share(0..bytes.len().next_multiple_of(DISK_BLOCK_BYTES))
    }

    /// Gives huge pages that nobody uses back to the system, unless some were taken since the last
    /// call: then more will be.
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

/// Blocks in huge pages that their owner may write again.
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
    /// As [`Self::new`], from a pool of its own, and from two blocks on.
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

    /// `len` is whole blocks. `None` where the thread's pool has no room.
    pub fn new(len: usize) -> Option<Self> {
        /// The commit groups of both lanes.
        const POOL_BYTES: usize = 8 << 20;
        thread_local!(static POOL: BlockPool = BlockPool::new(POOL_BYTES));
        let is_pooled = len >= POOLED_BYTES_MIN;
        let blocks = is_pooled.then(|| POOL.with(|pool| pool.take(len / DISK_BLOCK_BYTES)));
        blocks.flatten().map(Self)
    }

    pub fn bytes(&self) -> &[u8] {
        let len = self.0.count * DISK_BLOCK_BYTES;
        // SAFETY: the blocks are its own, and an anonymous mapping is initialised.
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

/// Whole blocks that are filled from front to back. What was put there stays as it is, so that it can
/// be shared while more comes.
pub struct BlockBuffer {
    start: NonNull<u8>,
    capacity: usize,
    memory: Arc<Memory>,
    /// Only what is behind it is written.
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
    /// Bytes of all its blocks.
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// How many bytes may be put behind the others.
    pub fn room(&self) -> usize {
        self.capacity - self.filled.end
    }

    /// Puts the bytes behind the others. False, and nothing done, where there is no room.
    pub fn push(&mut self, bytes: &[u8]) -> bool {
        if bytes.len() > self.room() {
            return false;
        }
        // SAFETY: there is room, and nobody has a reference to what is behind the filled part.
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

    /// Some of what it was filled with, by the place in its blocks.
    pub fn get(&self, range: Range<usize>) -> Option<&[u8]> {
        self.has(&range).then(|| {
            // SAFETY: the range is filled, and is not written any more.
            unsafe {
                let start = self.start.as_ptr().add(range.start);
                std::slice::from_raw_parts(start, range.len())
            }
        })
    }

    /// The same, to be kept; none of it is copied. It may be written directly where it begins and ends
    /// at a block's edge.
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
        // SAFETY: the buffer was filled there before this was made, and is not written there again.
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

/// Blocks of the heap; their contents are arbitrary.
#[derive(Debug)]
pub(super) struct HeapBlocks {
    start: NonNull<u8>,
    layout: Layout,
}

// SAFETY: the memory is its own, as a vector's is.
unsafe impl Send for HeapBlocks {}
// SAFETY: nothing is read or written by a reference to it.
unsafe impl Sync for HeapBlocks {}

impl HeapBlocks {
    /// At least one.
    pub fn new(count: usize) -> Self {
        let layout = Layout::array::<Block>(count.max(1))
            .unwrap_or_else(|_| panic!("{count} blocks are more than memory can be"));
        // SAFETY: the layout is of one block at least.
        let start = unsafe { alloc(layout) };
        let start = NonNull::new(start).unwrap_or_else(|| handle_alloc_error(layout));
        Self { start, layout }
    }

    /// Its owner reads only what it, or the kernel, has written.
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: the blocks are its own.
        unsafe { std::slice::from_raw_parts(self.start.as_ptr(), self.layout.size()) }
    }

    pub fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: as above, and the borrow is exclusive.
        unsafe { std::slice::from_raw_parts_mut(self.start.as_ptr(), self.layout.size()) }
    }
}

impl Drop for HeapBlocks {
    fn drop(&mut self) {
        // SAFETY: it was allocated so.
        unsafe { dealloc(self.start.as_ptr(), self.layout) };
    }
}

#[repr(C, align(4096))]
struct Block([u8; DISK_BLOCK_BYTES]);

const _: () = assert!(align_of::<Block>() == DISK_BLOCK_BYTES);
const _: () = assert!(size_of::<Block>() == DISK_BLOCK_BYTES);

/// Blocks of a region, given back when they are dropped.
struct PooledBlocks {
    region: Arc<Region>,
    allocation: Allocation,
    count: usize,
}

impl PooledBlocks {
    fn start(&self) -> NonNull<u8> {
        let at = self.allocation.offset as usize * DISK_BLOCK_BYTES;
        // SAFETY: the allocator knows of the region's blocks only.
        unsafe { self.region.start.add(at) }
    }
}

impl Drop for PooledBlocks {
    fn drop(&mut self) {
        let mut places = self.region.places();
        places.allocator.free(self.allocation);
        for page in places.pages_of(self.allocation, self.count) {
            page.users = page.users.saturating_sub(1);
        }
    }
}

/// Mapped memory whose blocks are given out.
struct Region {
    mapping: NonNull<u8>,
    mapped_bytes: usize,
    /// The first huge page of the mapping.
    start: NonNull<u8>,
    places: Mutex<Places>,
}

// SAFETY: the region gives out each block to one owner at a time; its places are locked.
unsafe impl Send for Region {}
// SAFETY: as above.
unsafe impl Sync for Region {}

struct Places {
    /// In blocks.
    allocator: Allocator,
    pages: Vec<HugePage>,
    has_given_since_trim: bool,
}

#[derive(Default, Clone)]
struct HugePage {
    /// Allocations that have a part of it.
    users: u32,
    is_resident: bool,
}

impl Places {
    fn pages_of(
        &mut self,
        allocation: Allocation,
        count: usize,
    ) -> impl Iterator<Item = &mut HugePage> {
        const BLOCKS: usize = HUGE_PAGE_BYTES / DISK_BLOCK_BYTES;
        let first = allocation.offset as usize;
        let pages = first / BLOCKS..(first + count).div_ceil(BLOCKS);
        self.pages.get_mut(pages).unwrap_or_default().iter_mut()
    }
}

impl Region {
    fn new(bytes_max: usize) -> Option<Arc<Self>> {
        let len = bytes_max.checked_next_multiple_of(HUGE_PAGE_BYTES)?;
        let count = u32::try_from(len / DISK_BLOCK_BYTES).ok()?;
        // Each leaves at most one gap behind it. Of smaller ones than this, the region refuses some while it has room.
        let allocations_max = 2 * count / (POOLED_BYTES_MIN / DISK_BLOCK_BYTES) as u32 + 2;
        let mapped_bytes = len.checked_add(HUGE_PAGE_BYTES)?;
        let access = ProtFlags::READ | ProtFlags::WRITE;
        let flags = MapFlags::PRIVATE | MapFlags::NORESERVE;
        // SAFETY: a new mapping at a place of the kernel's choice.
        let mapping = unsafe {
            rustix::mm::mmap_anonymous(std::ptr::null_mut(), mapped_bytes, access, flags).ok()?
        };
        let mapping = NonNull::new(mapping.cast::<u8>())?;
        let skip = mapping.as_ptr().align_offset(HUGE_PAGE_BYTES);
        let region = Self {
            mapping,
            mapped_bytes,
            // SAFETY: the mapping has a huge page more than is used.
            start: unsafe { mapping.add(skip) },
            places: Mutex::new(Places {
                allocator: Allocator::with_max_allocs(count, allocations_max),
                pages: vec![HugePage::default(); len / HUGE_PAGE_BYTES],
                has_given_since_trim: false,
            }),
        };
        let start = region.start.as_ptr().cast();
        // Without huge pages it works too.
        // SAFETY: the advice leaves what the memory holds as it is.
        let _ = unsafe { rustix::mm::madvise(start, len, Advice::LinuxHugepage) };
        Some(Arc::new(region))
    }

    fn places(&self) -> std::sync::MutexGuard<'_, Places> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(self: &Arc<Self>, count: usize) -> Option<PooledBlocks> {
        let mut places = self.places();
        let allocation = places.allocator.allocate(u32::try_from(count).ok()?)?;
        places.has_given_since_trim = true;
        for page in places.pages_of(allocation, count) {
            page.users += 1;
            page.is_resident = true;
        }
        drop(places);
        Some(PooledBlocks {
            region: Arc::clone(self),
            allocation,
            count,
        })
    }

    fn trim(&self) {
        let mut places = self.places();
        if std::mem::take(&mut places.has_given_since_trim) {
            return;
        }
        let unused = |(_, page): &(usize, &mut HugePage)| page.is_resident && page.users == 0;
        let pages = places.pages.iter_mut().enumerate();
        for (index, page) in pages.filter(unused).take(TRIMMED_AT_A_TIME) {
            // SAFETY: the page is in the region, and while the places are locked nobody gets it.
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
        // SAFETY: the mapping is the region's own, and nobody has blocks of it any more. What the
        // call answers changes nothing.
        let _ = unsafe { rustix::mm::munmap(self.mapping.as_ptr().cast(), self.mapped_bytes) };
    }
}

//! The buffers of a measurement.
//!
//! A device is faster with pages that are physically adjacent, since it gets fewer segments. Whether ordinary pages
//! are is chance, and a virtual disk's rate can double with it.

use std::io;
use std::ptr::NonNull;
use std::sync::LazyLock;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};
use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous, munmap};

use super::PIECE_BYTES_MAX;
use crate::base::limits::DISK_BLOCK_BYTES;

/// Aligned as direct I/O wants it.
#[derive(Clone, Copy)]
#[repr(C, align(4096))]
pub(super) struct Block(pub [u8; DISK_BLOCK_BYTES]);

/// Bytes that a device can neither compress nor recognise as zeros.
static RANDOM: LazyLock<Vec<Block>> = LazyLock::new(|| {
    let mut blocks = vec![Block([0; DISK_BLOCK_BYTES]); PIECE_BYTES_MAX / DISK_BLOCK_BYTES];
    let mut random = Xoshiro256PlusPlus::seed_from_u64(rand::random());
    for block in &mut blocks {
        random.fill_bytes(&mut block.0);
    }
    blocks
});

/// A new mapping, filled with random bytes.
pub(super) struct Memory {
    start: NonNull<Block>,
    len_bytes: usize,
}

impl Memory {
    pub fn new(len_bytes: usize, has_huge_pages: bool) -> io::Result<Self> {
        let access = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: a new mapping at a place of the kernel's choice.
        let start =
            unsafe { mmap_anonymous(std::ptr::null_mut(), len_bytes, access, MapFlags::PRIVATE)? };
        if has_huge_pages {
            // Without huge pages it works too.
            // SAFETY: the advice leaves what the memory holds as it is.
            let _ = unsafe { madvise(start, len_bytes, Advice::LinuxHugepage) };
        }
        let start = NonNull::new(start.cast()).ok_or(io::ErrorKind::OutOfMemory)?;
        let mut memory = Self { start, len_bytes };
        // Pages are adjacent only if they are first touched in ascending order, and one large copy may run backwards.
        for (block, random) in memory.blocks().iter_mut().zip(RANDOM.iter().cycle()) {
            *std::hint::black_box(block) = *random;
        }
        Ok(memory)
    }

    pub fn blocks(&mut self) -> &mut [Block] {
        let len = self.len_bytes / DISK_BLOCK_BYTES;
        // SAFETY: the mapping is page-aligned, initialised and this long, and `self` is borrowed exclusively.
        unsafe { std::slice::from_raw_parts_mut(self.start.as_ptr(), len) }
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        // SAFETY: no borrow outlives `self`, and a transfer returns only after all its completions.
        let _ = unsafe { munmap(self.start.as_ptr().cast(), self.len_bytes) };
    }
}

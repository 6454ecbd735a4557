//! The buffers of a measurement: huge pages, from the allocator of the broker's own I/O buffers.
//!
//! A device is faster with physically contiguous pages, because it gets fewer scatter-gather segments. Ordinary pages
//! are contiguous only by chance, which can change a virtual disk's rate by a factor of two.

use std::io;
use std::sync::LazyLock;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};

use super::PIECE_BYTES_MAX;
use crate::blocks::HugeBlocks;
use ringmain_base::limits::DISK_BLOCK_BYTES;

/// Aligned for direct I/O.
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

/// Filled with random bytes, so no transfer pays for a page fault.
pub(super) struct Memory(HugeBlocks);

impl Memory {
    pub fn new(len_bytes: usize) -> io::Result<Self> {
        let blocks = HugeBlocks::in_own_region(len_bytes).ok_or(io::ErrorKind::OutOfMemory)?;
        let mut memory = Self(blocks);
        // On a host without huge pages, pages are adjacent only if they are first touched in ascending order, and one
        // large copy may run backwards.
        for (block, random) in memory.blocks().iter_mut().zip(RANDOM.iter().cycle()) {
            *std::hint::black_box(block) = *random;
        }
        Ok(memory)
    }

    pub fn blocks(&mut self) -> &mut [Block] {
        // SAFETY: any bytes are a valid block.
        let (_, blocks, _) = unsafe { self.0.bytes_mut().align_to_mut::<Block>() };
        blocks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_of_any_length_starts_at_a_huge_page() {
        for count in [1, 512, 513, 17 * 512] {
            let mut memory = Memory::new(count * DISK_BLOCK_BYTES).unwrap();
            let blocks = memory.blocks();
            assert_eq!(
                (blocks.len(), blocks.as_ptr().addr() % (2 << 20)),
                (count, 0)
            );
        }
    }
}

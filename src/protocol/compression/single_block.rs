//! Decodes single-block Zstandard and LZ4 frames, which clients send at their default batch size, in one call into a
//! thread-local buffer. Setting up a streaming decoder costs too much for so little data.
//!
//! The streaming decoders define what is valid. This path accepts only frames that they would decode to the same bytes
//! and consider portable. Everything else, including errors, falls back to them, at a cost of at most one block.

use std::cell::RefCell;

use zstd::zstd_safe::DCtx;

use crate::batch::Compression;

const ZSTD_BLOCK_BYTES_MAX: usize = 128 << 10;
const LZ4_BLOCK_BYTES_MAX: usize = 64 << 10;

/// Thread-local state, reused between batches. Neither part grows, because a context allocates buffers only for
/// streaming.
struct Scratch {
    zstd: Option<DCtx<'static>>,
    plain: Box<[u8]>,
}

thread_local! {
    static SCRATCH: RefCell<Scratch> = RefCell::new(Scratch {
        zstd: None,
        plain: vec![0; ZSTD_BLOCK_BYTES_MAX].into(),
    });
}

/// Calls `read` with the decompressed bytes of `packed`, 1 to `plain_bytes_max` of them. `None` if `packed` must be
/// streamed.
pub(crate) fn with_single_block<T>(
    compression: Compression,
    packed: &[u8],
    plain_bytes_max: u64,
    read: impl FnOnce(&[u8]) -> T,
) -> Option<T> {
    let decode = match compression {
        Compression::Zstd => Scratch::decode_zstd,
        Compression::Lz4 => Scratch::decode_lz4,
        Compression::None | Compression::Gzip | Compression::Snappy => return None,
    };
    SCRATCH.with(|scratch| {
        let mut scratch = scratch.try_borrow_mut().ok()?;
        let plain = decode(&mut scratch, packed)?;
        (1..=plain_bytes_max)
            .contains(&(plain.len() as u64))
            .then(|| read(plain))
    })
}

impl Scratch {
    fn decode_zstd<'a>(&'a mut self, packed: &'a [u8]) -> Option<&'a [u8]> {
        let plain = &mut self.plain[..zstd_block_bytes_max(packed)?];
        if self.zstd.is_none() {
            self.zstd = DCtx::try_create();
        }
        // Each call starts from a clean state, even if the previous one failed.
        let len = self.zstd.as_mut()?.decompress(plain, packed).ok()?;
        plain.get(..len)
    }

    fn decode_lz4<'a>(&'a mut self, packed: &'a [u8]) -> Option<&'a [u8]> {
        // Independent blocks of up to 64 KiB, no optional fields, and the matching header checksum.
        const HEADER: [u8; 7] = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
        const END_MARK: [u8; 4] = [0; 4];
        const UNCOMPRESSED: u32 = 1 << 31;
        let blocks = packed.strip_prefix(&HEADER)?.strip_suffix(&END_MARK)?;
        let (length, block) = blocks.split_first_chunk()?;
        let length = u32::from_le_bytes(*length);
        if (length & !UNCOMPRESSED) as usize != block.len() || block.len() > LZ4_BLOCK_BYTES_MAX {
            return None;
        }
        if length & UNCOMPRESSED != 0 {
            return Some(block);
        }
        // Which blocks liblz4 accepts depends on the output capacity, so this uses the capacity of its frame decoder.
        let output_capacity = Some(LZ4_BLOCK_BYTES_MAX as i32);
        let len = lz4::block::decompress_to_buffer(block, output_capacity, &mut self.plain).ok()?;
        self.plain.get(..len)
    }
}

/// Returns the block's maximum decoded size, if `packed` is exactly one Zstandard frame with one data block. libzstd
/// checks the window size, and blocks against it, only when it streams.
///
/// ```text
/// magic 4 | flags 1 | [window 1] | [content size 1 to 8] | block header 3 | block | [empty block 3] | [checksum 4]
/// ```
fn zstd_block_bytes_max(packed: &[u8]) -> Option<usize> {
    const DICTIONARY: u8 = 3;
    const CHECKSUM: u8 = 1 << 2;
    const SINGLE_SEGMENT: u8 = 1 << 5;
    /// 128 MiB, the most that a streaming decoder accepts.
    const WINDOW_MAX: u8 = 17 << 3;
    const LAST_BLOCK: u32 = 1;
    const RUN_LENGTH_BLOCK: u32 = 1;
    /// Ends the frame of an encoder that was flushed before it was closed, as Java's is.
    const EMPTY_LAST_BLOCK: [u8; 3] = [1, 0, 0];

    let [0x28, 0xb5, 0x2f, 0xfd, flags, ref rest @ ..] = *packed else {
        return None;
    };
    let (window_bytes, size_bytes, rest) = match (flags & (SINGLE_SEGMENT | DICTIONARY), rest) {
        // The window is the content size, which libzstd always checks.
        (SINGLE_SEGMENT, _) => (usize::MAX, [1, 2, 4, 8], rest),
        // Rounded down to a power of two.
        (0, [window @ ..=WINDOW_MAX, rest @ ..]) => (1024 << (window >> 3), [0, 2, 4, 8], rest),
        _ => return None,
    };
    let blocks = rest.get(size_bytes[usize::from(flags >> 6)]..)?;
    let (&[low, middle, high], rest) = blocks.split_first_chunk()?;
    let block_header = u32::from_le_bytes([low, middle, high, 0]);
    let mut rest = match (block_header >> 1) & 3 {
        RUN_LENGTH_BLOCK => rest.get(1..)?,
        _ => rest.get((block_header >> 3) as usize..)?,
    };
    if block_header & LAST_BLOCK == 0 {
        rest = rest.strip_prefix(&EMPTY_LAST_BLOCK)?;
    }
    let checksum_bytes = if flags & CHECKSUM == 0 { 0 } else { 4 };
    (rest.len() == checksum_bytes).then_some(window_bytes.min(ZSTD_BLOCK_BYTES_MAX))
}

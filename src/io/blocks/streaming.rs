//! Copies that do not go through the processor's cache (non-temporal stores).
//!
//! An ordinary store first reads its target into the cache, which evicts other data. Both are wasted on memory that is
//! written once and read much later.
//!
//! Large batches are copied this way at append, while the source is still cached, because the disk reads them next.
//! Checksumming in the same pass would still wait for memory.

/// Copies `source` to `target`, which is not in the cache afterwards.
///
/// # Safety
/// `target` is valid for writes of as many bytes as the source has, and does not overlap it.
#[cfg(target_arch = "x86_64")]
pub unsafe fn copy(source: &[u8], target: *mut u8) {
    use std::arch::x86_64::{__m128i, _mm_loadu_si128, _mm_sfence, _mm_stream_si128};

    /// A cache line: four words of 16 bytes.
    const LINE: usize = 64;

    let (head, rest) = source.split_at(target.align_offset(LINE).min(source.len()));
    let (lines, end) = rest.as_chunks::<LINE>();
    // SAFETY: each part has the same offset in the target as in the source, and the lines are aligned to the target's
    // cache lines. The fence precedes any other access to the target.
    unsafe {
        target.copy_from_nonoverlapping(head.as_ptr(), head.len());
        let mut at = target.add(head.len());
        for line in lines {
            let from: *const __m128i = line.as_ptr().cast();
            let to: *mut __m128i = at.cast();
            let first = _mm_loadu_si128(from);
            let second = _mm_loadu_si128(from.add(1));
            let third = _mm_loadu_si128(from.add(2));
            let fourth = _mm_loadu_si128(from.add(3));
            _mm_stream_si128(to, first);
            _mm_stream_si128(to.add(1), second);
            _mm_stream_si128(to.add(2), third);
            _mm_stream_si128(to.add(3), fourth);
            at = at.add(LINE);
        }
        at.copy_from_nonoverlapping(end.as_ptr(), end.len());
        _mm_sfence();
    }
}

/// An ordinary copy, for architectures other than x86-64.
///
/// # Safety
/// `target` is valid for writes of `source.len()` bytes, and does not overlap `source`.
#[cfg(not(target_arch = "x86_64"))]
pub unsafe fn copy(source: &[u8], target: *mut u8) {
    // SAFETY: guaranteed by the caller.
    unsafe { target.copy_from_nonoverlapping(source.as_ptr(), source.len()) };
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_copy_writes_exactly_its_target_range() {
        const CAPACITY: usize = 400;
        let source: Vec<u8> = (0..CAPACITY).map(|at| (at % 251) as u8 + 1).collect();
        for skip in 0..65 {
            for len in [0, 1, 15, 63, 64, 65, 127, 128, 300] {
                let mut target = vec![0; CAPACITY];
                let piece = &source[skip / 2..skip / 2 + len];
                // SAFETY: the target is large enough for `skip` and the piece.
                unsafe { super::copy(piece, target.as_mut_ptr().add(skip)) };
                assert_eq!(target[skip..skip + len], *piece, "{len} bytes at {skip}");
                let beside = target[..skip].iter().chain(&target[skip + len..]);
                assert!(
                    beside.copied().all(|byte| byte == 0),
                    "{len} bytes at {skip}"
                );
            }
        }
    }
}

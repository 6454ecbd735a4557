//! Memory that the kernel may read or fill while an operation is in flight.
#![allow(unsafe_code)]

use std::rc::Rc;

use bytes::Bytes;

/// Memory whose address does not change when its owner is moved.
///
/// # Safety
/// Until the value is dropped or accessed mutably, the pointer and the length stay the same and
/// valid for reads, wherever the value is moved.
pub(crate) unsafe trait StableBytes: 'static {
    fn stable_bytes(&self) -> (*const u8, usize);
}

/// [`StableBytes`] that the kernel may write.
///
/// # Safety
/// As [`StableBytes`], valid for writes.
pub(crate) unsafe trait StableBytesMut: StableBytes {
    fn stable_bytes_mut(&mut self) -> (*mut u8, usize);
}

// SAFETY: the bytes are on the heap; moving the owner does not move them.
unsafe impl StableBytes for Vec<u8> {
    fn stable_bytes(&self) -> (*const u8, usize) {
        (self.as_ptr(), self.len())
    }
}

// SAFETY: as above, and a vector owns its bytes exclusively.
unsafe impl StableBytesMut for Vec<u8> {
    fn stable_bytes_mut(&mut self) -> (*mut u8, usize) {
        (self.as_mut_ptr(), self.len())
    }
}

// SAFETY: the bytes are on the heap or static, and immutable.
unsafe impl StableBytes for Bytes {
    fn stable_bytes(&self) -> (*const u8, usize) {
        (self.as_ptr(), self.len())
    }
}

// SAFETY: a shared value does not move, so its bytes do not either.
unsafe impl<T: StableBytes> StableBytes for Rc<T> {
    fn stable_bytes(&self) -> (*const u8, usize) {
        (**self).stable_bytes()
    }
}

/// The buffers of a vectored write, with their `iovec`s.
pub(super) struct Gathered<B> {
    pub buffers: Vec<B>,
    pub slices: Vec<libc::iovec>,
}

impl<B: StableBytes> Gathered<B> {
    pub fn new(buffers: Vec<B>) -> Self {
        let slice = |buffer: &B| {
            let (start, len) = buffer.stable_bytes();
            libc::iovec {
                iov_base: start.cast_mut().cast(),
                iov_len: len,
            }
        };
        let slices = buffers.iter().map(slice).collect();
        Self { buffers, slices }
    }
}

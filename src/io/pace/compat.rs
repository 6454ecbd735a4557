//! The released functions, which act on the throttle of a node with one disk.

use std::time::Duration;

use super::ONLY_DISK;

/// Resolves when so many bytes may be read for a reply.
#[deprecated(note = "each disk has its own throttle")]
pub async fn before_read(bytes: usize) {
    ONLY_DISK.before_read(bytes).await;
}

/// So many bytes were written, flushed or not.
#[deprecated(note = "each disk has its own throttle")]
pub fn written(bytes: usize) {
    ONLY_DISK.written(bytes);
}

/// A write of so many bytes took so long with its flush.
#[deprecated(note = "each disk has its own throttle")]
pub fn flushed(bytes: usize, took: Duration) {
    ONLY_DISK.flushed(bytes, took);
}

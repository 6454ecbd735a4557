//! How long the allocator keeps freed memory.
//!
//! The allocator is mimalloc, because glibc grows a thread's heap with an `mprotect` for each page.
#![allow(unsafe_code)]

use std::ffi::c_long;

use libmimalloc_sys::{mi_option_set, mi_option_t};

/// `mi_option_purge_delay` of mimalloc.h, which the bindings do not name.
const PURGE_DELAY: mi_option_t = 15;

/// By default freed memory is kept for a second, in which a burst of large requests frees over 100 MiB.
const SMALL_NODE_PURGE_DELAY_MS: c_long = 10;
const SMALL_NODE_BYTES: u64 = 2 << 30;

/// On a small node, makes the allocator return freed memory to the kernel sooner. A large node retains it to avoid page
/// faults.
pub fn fit_to(memory_bytes: u64) {
    if memory_bytes < SMALL_NODE_BYTES {
        // SAFETY: the call stores a value that is valid for this option, and the allocator rereads it at each use.
        unsafe { mi_option_set(PURGE_DELAY, SMALL_NODE_PURGE_DELAY_MS) };
    }
}

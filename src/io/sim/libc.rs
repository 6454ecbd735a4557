//! Virtual clocks and seeded random bytes, for the C library's `clock_gettime` and `getrandom`.
//!
//! A test binary that defines these two symbols gives them to the standard library and to all dependencies. So
//! `Instant`, `SystemTime`, UUIDs and the keys of hash tables follow the seed, and no code can forget to use a hook.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::sync::LazyLock;
use std::time::Duration;

use ringmain_base::time::monotonic_now;

use crate::sim_disk::SimRandom;

/// The wall clock at the start of a simulation.
pub const WALL_CLOCK_START: Duration = Duration::from_secs(1_000);

// None of these has a destructor, since the allocator reads the clock too.
thread_local! {
    /// The monotonic clock and the wall clock. `None` outside a simulation.
    static CLOCKS: Cell<Option<(Duration, Duration)>> = const { Cell::new(None) };
    static ENTROPY: Cell<u64> = const { Cell::new(0) };
}

/// The monotonic clock's value at which [`monotonic_now`] is zero, whichever thread has called that first.
static ORIGIN: LazyLock<Duration> = LazyLock::new(|| {
    let far = Duration::from_secs(1 << 32);
    CLOCKS.set(Some((far, far)));
    far - monotonic_now()
});

pub(super) fn set_time(now: Option<Duration>) {
    CLOCKS.set(now.map(|now| (*ORIGIN + now, WALL_CLOCK_START + now)));
}

pub(super) fn seed(seed: u64) {
    ENTROPY.set(seed);
    rand::rng().reseed().expect("the system has random bytes");
}

/// # Safety
/// As for `clock_gettime`.
pub unsafe fn read_clock(clock: c_int, time: *mut c_void) -> c_int {
    let now = match (CLOCKS.get(), clock) {
        (Some((now, _)), libc::CLOCK_MONOTONIC) | (Some((_, now)), libc::CLOCK_REALTIME) => now,
        // SAFETY: the caller's arguments are passed on.
        _ => return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as c_int,
    };
    let now = libc::timespec {
        tv_sec: now.as_secs() as _,
        tv_nsec: now.subsec_nanos().into(),
    };
    // SAFETY: the caller provides a `timespec`.
    unsafe { time.cast::<libc::timespec>().write(now) };
    0
}

/// # Safety
/// As for `getrandom`.
pub unsafe fn fill_random(buffer: *mut c_void, len: usize) -> isize {
    // A call for no bytes must change nothing: the crate `getrandom` makes one, once in each process.
    for at in 0..len {
        let random = SimRandom::new(ENTROPY.get()).next_u64();
        ENTROPY.set(random);
        // SAFETY: the caller provides `len` bytes.
        unsafe { buffer.cast::<u8>().add(at).write(random as u8) };
    }
    len as isize
}

/// Replaces the C library's clocks and random bytes in this binary. Random bytes are then predictable on all threads, so
/// it is only for test binaries.
#[macro_export]
macro_rules! intercept_libc {
    () => {
        #[unsafe(no_mangle)]
        unsafe extern "C" fn clock_gettime(
            clock: ::std::ffi::c_int,
            time: *mut ::std::ffi::c_void,
        ) -> ::std::ffi::c_int {
            // SAFETY: the contract is the same.
            unsafe { $crate::sim::libc::read_clock(clock, time) }
        }

        #[unsafe(no_mangle)]
        unsafe extern "C" fn getrandom(
            buffer: *mut ::std::ffi::c_void,
            len: usize,
            _flags: ::std::ffi::c_uint,
        ) -> isize {
            // SAFETY: the contract is the same.
            unsafe { $crate::sim::libc::fill_random(buffer, len) }
        }
    };
}

//! The scheduling of threads that must not delay the executors.
#![allow(unsafe_code)]

const SLICE_NS: u64 = 100_000;

/// Gives the calling thread, and those that it starts, a low priority and the shortest time slice. Linux lets even a
/// low-priority thread finish its slice of several milliseconds; a custom length is accepted from 6.12 on.
pub fn run_in_background(niceness: i32) {
    let attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: libc::SCHED_OTHER as u32,
        sched_flags: 0,
        sched_nice: niceness,
        sched_priority: 0,
        sched_runtime: SLICE_NS,
        sched_deadline: 0,
        sched_period: 0,
    };
    // A sandbox may deny either call. The thread then competes as before.
    let _ = rustix::process::setpriority_process(None, niceness);
    // SAFETY: the kernel only reads `attributes`, which states its own size.
    unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
}

//! A seccomp filter may kill the caller instead of returning an error, as systemd's does by default. So a child process
//! tries io_uring first.
#![allow(unsafe_code)]

use rustix::io::retry_on_intr;
use rustix::process::{Pid, WaitOptions, waitpid};

pub(super) fn kills_for_io_uring() -> bool {
    const NONE: libc::c_long = 0;
    const INVALID: libc::c_long = -1;
    // SAFETY: the call takes no memory.
    if unsafe { libc::prctl(libc::PR_GET_SECCOMP) } <= 0 {
        return false;
    }
    // SAFETY: the child makes only system calls, whose arguments the kernel refuses, and runs no destructor.
    let child = unsafe {
        let child = libc::fork();
        if child == 0 {
            libc::prctl(libc::PR_SET_DUMPABLE, NONE);
            for call in [
                libc::SYS_io_uring_setup,
                libc::SYS_io_uring_enter,
                libc::SYS_io_uring_register,
            ] {
                libc::syscall(call, INVALID, NONE, NONE, NONE, NONE, NONE);
            }
            libc::_exit(0);
        }
        child
    };
    Pid::from_raw(child.max(0))
        .and_then(|child| retry_on_intr(|| waitpid(Some(child), WaitOptions::empty())).ok()?)
        .is_some_and(|(_, status)| status.terminating_signal() == Some(libc::SIGSYS))
}

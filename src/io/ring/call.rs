//! A system call on a file, which either backend can carry out.
#![allow(unsafe_code)]

use std::ffi::c_char;
use std::io;
use std::os::fd::RawFd;

use io_uring::types::{Fd, FsyncFlags};
use io_uring::{opcode, squeue};
use rustix::io::Errno;

use crate::features::is_unsupported;

/// A new file may be read and written as the umask allows.
const FILE_MODE: libc::mode_t = 0o666;

/// Owns nothing: the caller must keep the descriptors and the memory valid until it completes. A position of `u64::MAX`
/// means the descriptor's current offset.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Call {
    Read {
        fd: RawFd,
        start: *mut u8,
        len: u32,
        position: u64,
    },
    Write {
        fd: RawFd,
        start: *const u8,
        len: u32,
        position: u64,
        is_durable: bool,
    },
    WriteVectored {
        fd: RawFd,
        slices: *const libc::iovec,
        count: u32,
        position: u64,
    },
    SyncData(RawFd),
    SyncAll(RawFd),
    Splice {
        from: RawFd,
        position: Option<i64>,
        to: RawFd,
        len: u32,
    },
    Open {
        path: *const c_char,
        flags: i32,
    },
    Allocate {
        fd: RawFd,
        len: u64,
    },
}

// SAFETY: the pointers are only ever passed to the kernel.
unsafe impl Send for Call {}

impl Call {
    pub fn entry(self) -> squeue::Entry {
        match self {
            Self::Read {
                fd,
                start,
                len,
                position,
            } => opcode::Read::new(Fd(fd), start, len)
                .offset(position)
                .build(),
            Self::Write {
                fd,
                start,
                len,
                position,
                is_durable,
            } => opcode::Write::new(Fd(fd), start, len)
                .offset(position)
                .rw_flags(if is_durable { libc::RWF_DSYNC } else { 0 })
                .build(),
            Self::WriteVectored {
                fd,
                slices,
                count,
                position,
            } => opcode::Writev::new(Fd(fd), slices, count)
                .offset(position)
                .build(),
            Self::SyncData(fd) => opcode::Fsync::new(Fd(fd))
                .flags(FsyncFlags::DATASYNC)
                .build(),
            Self::SyncAll(fd) => opcode::Fsync::new(Fd(fd)).build(),
            Self::Splice {
                from,
                position,
                to,
                len,
            } => opcode::Splice::new(Fd(from), position.unwrap_or(-1), Fd(to), -1, len)
                .flags(libc::SPLICE_F_MOVE)
                .build(),
            Self::Open { path, flags } => opcode::OpenAt::new(Fd(libc::AT_FDCWD), path)
                .flags(flags)
                .mode(FILE_MODE)
                .build(),
            Self::Allocate { fd, len } => opcode::Fallocate::new(Fd(fd), len).build(),
        }
    }

    /// Blocks. The result is that of io_uring: a count, a descriptor, or a negated errno.
    ///
    /// # Safety
    /// The call's descriptors must stay open, and its memory valid, until this returns.
    pub unsafe fn execute(self) -> i32 {
        // SAFETY: guaranteed by the caller; the other pointers are to local variables.
        unsafe {
            match self {
                Self::Read {
                    fd,
                    start,
                    len,
                    position,
                } => positioned(
                    position,
                    |at| libc::pread(fd, start.cast(), len as usize, at),
                    || libc::read(fd, start.cast(), len as usize),
                ),
                Self::Write {
                    fd,
                    start,
                    len,
                    position,
                    is_durable,
                } => {
                    let slice = libc::iovec {
                        iov_base: start.cast_mut().cast(),
                        iov_len: len as usize,
                    };
                    let plain = Self::WriteVectored {
                        fd,
                        slices: &slice,
                        count: 1,
                        position,
                    };
                    if !is_durable {
                        return plain.execute();
                    }
                    let written = retried(|| {
                        libc::pwritev2(fd, &slice, 1, position.cast_signed(), libc::RWF_DSYNC)
                    });
                    if written >= 0 || !is_unsupported(Errno::from_raw_os_error(-written)) {
                        return written;
                    }
                    // Emulated kernels lack the call or its flag.
                    match (plain.execute(), Self::SyncData(fd).execute()) {
                        (0.., failure @ ..0) => failure,
                        (written, _) => written,
                    }
                }
                Self::WriteVectored {
                    fd,
                    slices,
                    count,
                    position,
                } => positioned(
                    position,
                    |at| libc::pwritev(fd, slices, count.cast_signed(), at),
                    || libc::writev(fd, slices, count.cast_signed()),
                ),
                Self::SyncData(fd) => retried(|| libc::fdatasync(fd) as isize),
                Self::SyncAll(fd) => retried(|| libc::fsync(fd) as isize),
                Self::Splice {
                    from,
                    mut position,
                    to,
                    len,
                } => {
                    let none = std::ptr::null_mut();
                    let at = position.as_mut().map_or(none, std::ptr::from_mut);
                    retried(|| libc::splice(from, at, to, none, len as usize, libc::SPLICE_F_MOVE))
                }
                Self::Open { path, flags } => {
                    retried(|| libc::open(path, flags, FILE_MODE) as isize)
                }
                Self::Allocate { fd, len } => {
                    retried(|| libc::fallocate(fd, 0, 0, len.cast_signed()) as isize)
                }
            }
        }
    }
}

/// Like io_uring, ignores the position of a pipe or a socket.
fn positioned(
    position: u64,
    at: impl Fn(i64) -> isize,
    at_own_position: impl Fn() -> isize,
) -> i32 {
    (position != u64::MAX)
        .then(|| retried(|| at(position.cast_signed())))
        .filter(|result| *result != -libc::ESPIPE)
        .unwrap_or_else(|| retried(at_own_position))
}

fn retried(call: impl Fn() -> isize) -> i32 {
    loop {
        // Linux transfers less than 2 GiB in one call.
        if let result @ 0.. = call() {
            return result as i32;
        }
        match io::Error::last_os_error().raw_os_error() {
            Some(libc::EINTR) => {}
            errno => return -errno.unwrap_or(libc::EIO),
        }
    }
}

//! Startup checks of the machine's capabilities. Each failure is a one-line message with its remedy.

use std::{fs, io};

use io_uring::{IoUring, Probe, opcode};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::memlock::{self, RingSize};
use super::ring::uring;

mod seccomp;
#[cfg(test)]
mod tests;

/// The oldest long-term kernel that has all that the io_uring backend needs, as (major, minor). Older ones may have backports.
pub const KERNEL_VERSION_MIN: (u32, u32) = (6, 1);

/// The least lockable memory with which glommio starts, in bytes. Many executors need more.
pub(crate) const MEMLOCK_BYTES_MIN: u64 = 512 * 1024;

/// The operations that the runtime and the splicer submit.
const OPERATIONS: &[(&str, u8)] = &[
    ("NOP", opcode::Nop::CODE),
    ("READV", opcode::Readv::CODE),
    ("WRITEV", opcode::Writev::CODE),
    ("FSYNC", opcode::Fsync::CODE),
    ("READ_FIXED", opcode::ReadFixed::CODE),
    ("WRITE_FIXED", opcode::WriteFixed::CODE),
    ("POLL_ADD", opcode::PollAdd::CODE),
    ("POLL_REMOVE", opcode::PollRemove::CODE),
    ("SENDMSG", opcode::SendMsg::CODE),
    ("RECVMSG", opcode::RecvMsg::CODE),
    ("TIMEOUT", opcode::Timeout::CODE),
    ("TIMEOUT_REMOVE", opcode::TimeoutRemove::CODE),
    ("ACCEPT", opcode::Accept::CODE),
    ("ASYNC_CANCEL", opcode::AsyncCancel::CODE),
    ("LINK_TIMEOUT", opcode::LinkTimeout::CODE),
    ("CONNECT", opcode::Connect::CODE),
    ("FALLOCATE", opcode::Fallocate::CODE),
    ("OPENAT", opcode::OpenAt::CODE),
    ("CLOSE", opcode::Close::CODE),
    ("STATX", opcode::Statx::CODE),
    ("READ", opcode::Read::CODE),
    ("WRITE", opcode::Write::CODE),
    ("SEND", opcode::Send::CODE),
    ("RECV", opcode::Recv::CODE),
    ("SPLICE", opcode::Splice::CODE),
    ("FADVISE", opcode::Fadvise::CODE),
];

#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error("the io_uring of kernel {found} is too old: Linux {}.{} or newer is needed", KERNEL_VERSION_MIN.0, KERNEL_VERSION_MIN.1)]
    KernelTooOld { found: String },
    #[error(
        "io_uring is not available in this kernel: use one built with CONFIG_IO_URING, or, in a container, a seccomp profile that allows io_uring_setup, io_uring_enter and io_uring_register (docker run --security-opt seccomp=unconfined)"
    )]
    IoUringMissing,
    #[error(
        "io_uring is switched off by the sysctl kernel.io_uring_disabled={value}: run `sysctl -w kernel.io_uring_disabled=0`"
    )]
    IoUringDisabled { value: String },
    #[error(
        "io_uring is forbidden to this process: in a container use a seccomp profile that allows io_uring_setup, io_uring_enter and io_uring_register (docker run --security-opt seccomp=unconfined); under systemd check SystemCallFilter="
    )]
    IoUringForbidden,
    #[error("io_uring does not work here: {source}")]
    IoUringBroken { source: io::Error },
    #[error(
        "this kernel's io_uring lacks the operations {}: use a stock kernel {}.{} or newer",
        .names.join(", "), KERNEL_VERSION_MIN.0, KERNEL_VERSION_MIN.1
    )]
    OperationsMissing { names: Vec<&'static str> },
    #[error(
        "only {} KiB of memory may be locked and {} KiB are needed: raise it with `ulimit -l unlimited` (shell), LimitMEMLOCK=infinity (systemd) or --ulimit memlock=-1 (docker)",
        .limit_bytes / 1024, MEMLOCK_BYTES_MIN / 1024
    )]
    MemlockTooSmall { limit_bytes: u64 },
}

/// Checks that the executors can run on io_uring here: its system calls, flags and operations, and lockable memory
/// (whose soft limit is raised to the hard one where that helps).
///
/// # Errors
/// The first missing capability.
pub fn probe_io_uring() -> Result<(), ProbeError> {
    // First, since the kernel may charge the probe's own ring.
    let has_memlock = check_memlock();
    match working_ring() {
        Ok(ring) => has_memlock.and_then(|()| memlock::check_limit(&ring).map_err(explain_setup)),
        Err(broken @ ProbeError::IoUringBroken { .. }) => has_memlock.and(Err(broken)),
        Err(error) => Err(error),
    }
}

/// `6.1.0-18-amd64` → (6, 1).
pub fn parse_release(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release
        .split(|c: char| !c.is_ascii_digit())
        .map(str::parse::<u32>);
    let major = numbers.next()?.ok()?;
    let minor = numbers.next()?.ok()?;
    Some((major, minor))
}

fn check_memlock() -> Result<(), ProbeError> {
    let limit = raise_to_hard_limit(Resource::Memlock, MEMLOCK_BYTES_MIN);
    match limit {
        Some(limit_bytes) if limit_bytes < MEMLOCK_BYTES_MIN => {
            Err(ProbeError::MemlockTooSmall { limit_bytes })
        }
        _ => Ok(()),
    }
}

fn working_ring() -> Result<IoUring, ProbeError> {
    if seccomp::kills_for_io_uring() {
        return Err(ProbeError::IoUringForbidden);
    }
    let ring = uring::build(RingSize::new(8, 16)).map_err(|error| match error.raw_os_error() {
        Some(libc::EINVAL) => too_old(),
        _ => explain_setup(error),
    })?;
    let features = ring.params();
    if !(features.is_feature_nodrop()
        && features.is_feature_ext_arg()
        && features.is_feature_skip_cqe_on_success())
    {
        return Err(too_old());
    }
    // A filter may allow one of the three system calls and not the others.
    ring.submit().map_err(explain_setup)?;
    let mut probe = Probe::new();
    ring.submitter()
        .register_probe(&mut probe)
        .map_err(explain_setup)?;
    let names: Vec<_> = OPERATIONS
        .iter()
        .filter(|(_, code)| !probe.is_supported(*code))
        .map(|(name, _)| *name)
        .collect();
    if names.is_empty() {
        Ok(ring)
    } else {
        Err(ProbeError::OperationsMissing { names })
    }
}

/// For a kernel that lacks a flag or a feature, whatever version it claims.
fn too_old() -> ProbeError {
    let found = rustix::system::uname()
        .release()
        .to_string_lossy()
        .into_owned();
    ProbeError::KernelTooOld { found }
}

fn explain_setup(source: io::Error) -> ProbeError {
    match source.raw_os_error() {
        Some(libc::ENOSYS) => ProbeError::IoUringMissing,
        Some(libc::EPERM | libc::EACCES) => {
            let value = fs::read_to_string("/proc/sys/kernel/io_uring_disabled")
                .map(|text| text.trim().to_owned())
                .unwrap_or_default();
            // If the file is missing or contains 0, the cause is a seccomp filter.
            if value.is_empty() || value == "0" {
                ProbeError::IoUringForbidden
            } else {
                ProbeError::IoUringDisabled { value }
            }
        }
        _ => ProbeError::IoUringBroken {
            source: memlock::explain(source),
        },
    }
}

/// Raises the soft limit of open files to the hard limit. Returns the resulting limit, `None` for "unlimited". If the
/// kernel refuses, the limit is unchanged.
pub fn raise_open_files_limit() -> Option<u64> {
    raise_to_hard_limit(Resource::Nofile, u64::MAX)
}

/// Raises the soft limit on the size of files. A write beyond it then fails with EFBIG, instead of ending the process.
#[allow(unsafe_code)]
pub fn raise_file_size_limit() {
    raise_to_hard_limit(Resource::Fsize, u64::MAX);
    // SAFETY: no handler is installed.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
}

/// As [`raise_open_files_limit`], for lockable memory, in bytes.
pub(super) fn raise_memlock_limit() -> Option<u64> {
    raise_to_hard_limit(Resource::Memlock, u64::MAX)
}

/// Raises the soft limit to the hard one unless it is `enough` already.
fn raise_to_hard_limit(resource: Resource, enough: u64) -> Option<u64> {
    let limit = getrlimit(resource);
    let current = limit.current?;
    if current >= enough || limit.maximum == Some(current) {
        return Some(current);
    }
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    match setrlimit(resource, raised) {
        Ok(()) => limit.maximum,
        Err(_) => Some(current),
    }
}

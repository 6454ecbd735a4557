//! Locked memory. Some kernels, such as 6.18, charge every io_uring's queues to the user's RLIMIT_MEMLOCK, usually 8 MiB, unless
//! the process has CAP_IPC_LOCK. Each executor has glommio's three rings and our own, which is sized to the limit.

use std::io;
use std::sync::OnceLock;

use io_uring::IoUring;
use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous, munmap};
use rustix::param::page_size;

use super::probe::MEMLOCK_BYTES_MIN;
use super::ring::uring;

/// Entries of each of glommio's rings. They carry only timers and wakeups; this many fit a 4 KiB page.
pub(super) const RUNTIME_RING_ENTRIES: u32 = 64;

/// The least memory that glommio registers with each of its rings, in bytes. It counts as locked until
/// [`unregister_runtime_buffers`].
pub(super) const RUNTIME_BUFFER_BYTES: usize = 64 << 10;

const RUNTIME_RINGS: u64 = 3;

/// Largest first. A smaller ring does not limit concurrency, but costs more system calls in a burst: a full submission
/// queue is submitted early, and the kernel buffers the completions that overflow.
const RING_SIZES: [RingSize; 3] = [
    RingSize::new(256, 4096),
    RingSize::new(128, 1024),
    RingSize::new(64, 512),
];

/// The executors of this process, and the size of their rings.
static PLANNED: OnceLock<(usize, RingSize)> = OnceLock::new();

/// Entries of a ring's two queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RingSize {
    pub submissions: u32,
    pub completions: u32,
}

impl RingSize {
    pub const fn new(submissions: u32, completions: u32) -> Self {
        Self {
            submissions,
            completions,
        }
    }

    /// The kernel maps the 64-byte submission entries, and separately a header with the 16-byte completion entries
    /// and the submissions' 4-byte indexes.
    fn locked_bytes(self, page_bytes: u64) -> u64 {
        const HEADER_BYTES_MAX: u64 = 1024;
        let (submissions, completions) = (u64::from(self.submissions), u64::from(self.completions));
        (64 * submissions).next_multiple_of(page_bytes)
            + (HEADER_BYTES_MAX + 16 * completions + 4 * submissions).next_multiple_of(page_bytes)
    }
}

/// Includes the buffers of the one executor that is starting.
fn total_bytes(executors: usize, size: RingSize, page_bytes: u64) -> u64 {
    let runtime = RingSize::new(RUNTIME_RING_ENTRIES, 2 * RUNTIME_RING_ENTRIES);
    let each = RUNTIME_RINGS * runtime.locked_bytes(page_bytes) + size.locked_bytes(page_bytes);
    executors as u64 * each + RUNTIME_RINGS * RUNTIME_BUFFER_BYTES as u64
}

/// The largest size that leaves half of the limit to the user's other processes, or else the smallest.
fn choose(executors: usize, limit_bytes: Option<u64>, page_bytes: u64) -> RingSize {
    let fits = |size: &RingSize| {
        limit_bytes.is_none_or(|limit| total_bytes(executors, *size, page_bytes) <= limit / 2)
    };
    let [.., smallest] = RING_SIZES;
    RING_SIZES.into_iter().find(fits).unwrap_or(smallest)
}

/// Returns the lowest limit, in bytes, with which this many executors start on any kernel.
pub fn needed_bytes(executors: usize) -> u64 {
    let [.., smallest] = RING_SIZES;
    total_bytes(executors, smallest, page_size() as u64).max(MEMLOCK_BYTES_MIN)
}

/// Raises the limit as far as allowed, and sizes the executors' rings to fit it. Only the first call has an effect.
pub(super) fn plan(executors: usize) {
    let size = choose(
        executors,
        super::probe::raise_memlock_limit(),
        page_size() as u64,
    );
    let _ = PLANNED.set((executors, size));
}

pub(super) fn planned_executors() -> usize {
    PLANNED.get().map_or(1, |(executors, _)| *executors).max(1)
}

/// Fails unless the planned rings fit beside what the user's other processes have locked. `probe` has no buffers.
#[allow(unsafe_code)]
pub(super) fn check_limit(probe: &IoUring) -> io::Result<()> {
    if rustix::process::getrlimit(rustix::process::Resource::Memlock)
        .current
        .is_none()
    {
        return Ok(());
    }
    // Buffers are charged to the same limit as rings, but are released at once.
    let page_bytes = page_size() as u64;
    let bytes = total_bytes(planned_executors(), ring_size(), page_bytes);
    let access = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: a new mapping. It is shared so that it merges with no other, and so is not in a huge page, which would be
    // charged in full.
    let page = unsafe { mmap_anonymous(std::ptr::null_mut(), 1, access, MapFlags::SHARED)? };
    let buffer = libc::iovec {
        iov_base: page,
        iov_len: 1,
    };
    // Each buffer is charged one page, although all refer to the same page.
    let buffers = vec![buffer; bytes.div_ceil(page_bytes) as usize];
    // SAFETY: no operation uses the buffers, and nothing else uses the mapping.
    let (registered, _) = unsafe {
        (
            probe.submitter().register_buffers(&buffers),
            munmap(page, 1),
        )
    };
    if registered.is_ok() {
        return probe.submitter().unregister_buffers();
    }
    // If as many bytes of rings fit, this kernel does not charge them.
    let [size, ..] = RING_SIZES;
    let rings = (0..bytes.div_ceil(size.locked_bytes(page_bytes))).map(|_| uring::build(size));
    rings.collect::<io::Result<Vec<IoUring>>>().map(drop)
}

pub(super) fn ring_size() -> RingSize {
    PLANNED.get().map_or(RING_SIZES[0], |(_, size)| *size)
}

/// Adds the [remedy](shortage) to the error of a ring that could not be created.
pub(super) fn explain(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::OutOfMemory => io::Error::new(error.kind(), shortage()),
        _ => error,
    }
}

/// Returns the advice for the operator when creating a ring fails with ENOMEM.
pub(super) fn shortage() -> String {
    let executors = planned_executors();
    let Some(limit) = rustix::process::getrlimit(rustix::process::Resource::Memlock).current else {
        return "the kernel has no memory for an io_uring".to_owned();
    };
    format!(
        "not enough locked memory for io_uring: {executors} shard(s) need {} KiB, and all processes of this user share a \
         limit of {} KiB; raise it with `ulimit -l unlimited` (shell), LimitMEMLOCK=infinity (systemd) or --ulimit \
         memlock=-1 (docker), or use fewer --cores",
        needed_bytes(executors) / 1024,
        limit / 1024
    )
}

/// Whether [`unregister_runtime_buffers`] is useful. Older kernels do not charge rings, so the buffers displace
/// nothing, and unregistering them there takes an RCU grace period.
pub(super) fn may_charge_rings() -> bool {
    let release = rustix::system::uname();
    super::probe::parse_release(&release.release().to_string_lossy()).is_none_or(|it| it >= (6, 12))
}

/// Unlocks the buffers that glommio registered for this executor. Only glommio's direct files would use them, and they
/// take more locked memory than all the rings. glommio has no option for this and hides its ring descriptors, so those
/// are found by the buffers' address. If that fails, the buffers stay locked. Using them would save no CPU.
#[allow(unsafe_code)]
pub(super) fn unregister_runtime_buffers() {
    const IORING_UNREGISTER_BUFFERS: libc::c_uint = 1;
    let address = glommio::allocate_dma_buffer(1).as_bytes().as_ptr().addr();
    let entries = std::fs::read_dir("/proc/self/fd").into_iter().flatten();
    for entry in entries.flatten() {
        let is_ring = std::fs::read_link(entry.path())
            .is_ok_and(|it| it.as_os_str() == "anon_inode:[io_uring]");
        if is_ring
            && let Ok(descriptor) = entry.file_name().to_string_lossy().parse::<libc::c_int>()
            && let Ok(info) = std::fs::read_to_string(format!("/proc/self/fdinfo/{descriptor}"))
            && registers(&info, address)
        {
            let no_argument = std::ptr::null::<libc::c_void>();
            // SAFETY: the ring is this thread's, so the descriptor stays open. The call references no memory.
            unsafe {
                libc::syscall(
                    libc::SYS_io_uring_register,
                    descriptor,
                    IORING_UNREGISTER_BUFFERS,
                    no_argument,
                    0,
                );
            }
        }
    }
}

/// Whether a ring's fdinfo lists a buffer, as `0: 0x7f3c40000000/65536`, that contains the address.
fn registers(fdinfo: &str, address: usize) -> bool {
    let buffer = |line: &str| {
        let (start, len) = line.split_once(": 0x")?.1.split_once('/')?;
        let start = usize::from_str_radix(start, 16).ok()?;
        Some(start..start.checked_add(len.parse().ok()?)?)
    };
    fdinfo
        .lines()
        .filter_map(buffer)
        .any(|it| it.contains(&address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rings_shrink_to_the_limit() {
        // Executors, limit in KiB; completion entries, KiB locked.
        let rows = [
            (2, Some(8192), 4096, 408),
            (36, Some(8192), 4096, 4080),
            (64, Some(8192), 1024, 3520),
            (192, Some(8192), 512, 7872),
            (192, None, 4096, 20_928),
            (1, Some(512), 1024, 244),
        ];
        for (executors, limit_kib, completions, locked_kib) in rows {
            let size = choose(executors, limit_kib.map(|it: u64| it << 10), 4096);
            let found = (size.completions, total_bytes(executors, size, 4096) >> 10);
            assert_eq!(
                found,
                (completions, locked_kib),
                "{executors} in {limit_kib:?}"
            );
        }
    }

    #[test]
    fn a_ring_is_recognised_by_its_buffer() {
        let fdinfo =
            "SqMask:\t0x3f\nUserFiles:\t0\nUserBufs:\t1\n    0: 0x7f0000/65536\nPollList:\n";
        assert!(registers(fdinfo, 0x7f_1000));
        assert!(!registers(fdinfo, 0x80_0000));
        assert!(!registers("UserBufs:\t0\n", 0x7f_1000));
    }
}

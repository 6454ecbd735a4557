//! A per-executor pool of pipes for splicing files to sockets.
//!
//! The kernel limits an unprivileged user's pipe pages (`fs.pipe-user-pages-soft`, 16,384 by default). Beyond the limit
//! it does not enlarge pipes, and gives a new one only two pages. So pipes are few, and a response that gets none
//! copies its bytes instead.

use std::cell::{Cell, RefCell};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::pipe::{PipeFlags, fcntl_setpipe_size, pipe_with};

use ringmain_base::limits::{
    IDLE_PIPES_PER_EXECUTOR_MAX, PIPE_BYTES, PIPES_PER_EXECUTOR_MAX, PIPES_PER_PROCESS_MAX,
};

static PIPES_OF_PROCESS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static PIPES_OF_EXECUTOR: Cell<usize> = const { Cell::new(0) };
    static IDLE: RefCell<Vec<Pipe>> = const { RefCell::new(Vec::new()) };
}

/// An empty pipe of [`PIPE_BYTES`]. Dropping it closes it and discards its contents.
#[derive(Debug)]
pub struct Pipe(Rc<Ends>);

#[derive(Debug)]
struct Ends {
    reader: OwnedFd,
    writer: OwnedFd,
    _share: Share,
}

/// The read end, which keeps the pipe open.
#[derive(Debug, Clone)]
pub struct PipeReader(Rc<Ends>);

/// The write end, which keeps the pipe open.
#[derive(Debug, Clone)]
pub struct PipeWriter(Rc<Ends>);

impl AsFd for PipeReader {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.reader.as_fd()
    }
}

impl AsFd for PipeWriter {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.writer.as_fd()
    }
}

impl Pipe {
    /// Takes a pipe from this executor's pool, or opens one. Returns `None` if too many are in use, or if the kernel
    /// refuses the full size.
    pub fn take() -> Option<Self> {
        let idle = IDLE.with_borrow_mut(Vec::pop);
        idle.or_else(Self::open)
    }

    /// Whether half of this executor's pipes are free, and a quarter of the process's.
    pub(super) fn has_spare_pipes() -> bool {
        let idle = IDLE.with_borrow(Vec::len);
        PIPES_OF_EXECUTOR.get() - idle < PIPES_PER_EXECUTOR_MAX / 2
            && PIPES_OF_PROCESS.load(Ordering::Relaxed) - idle < PIPES_PER_PROCESS_MAX / 4 * 3
    }

    fn open() -> Option<Self> {
        let share = Share::take()?;
        // Blocking, so that a splice in the ring waits on a full pipe instead of failing.
        let (reader, writer) = pipe_with(PipeFlags::CLOEXEC).ok()?;
        let granted_bytes = fcntl_setpipe_size(&writer, PIPE_BYTES).ok()?;
        (granted_bytes >= PIPE_BYTES).then(|| {
            Self(Rc::new(Ends {
                reader,
                writer,
                _share: share,
            }))
        })
    }

    pub fn reader(&self) -> PipeReader {
        PipeReader(self.0.clone())
    }

    pub fn writer(&self) -> PipeWriter {
        PipeWriter(self.0.clone())
    }

    /// Returns the pipe to the pool. The caller must be sure that it is empty, and otherwise drop it.
    pub(crate) fn put_back(self) {
        // Pipes are pooled only while at most half of the process's limit is open, so that other executors can still
        // open some.
        let are_spare = PIPES_OF_PROCESS.load(Ordering::Relaxed) <= PIPES_PER_PROCESS_MAX / 2;
        IDLE.with_borrow_mut(|idle| {
            if are_spare && idle.len() < IDLE_PIPES_PER_EXECUTOR_MAX {
                idle.push(self);
            }
        });
    }
}

/// Counts a pipe until it is closed.
#[derive(Debug)]
struct Share;

impl Share {
    fn take() -> Option<Self> {
        let of_executor = PIPES_OF_EXECUTOR.get();
        if of_executor >= PIPES_PER_EXECUTOR_MAX {
            return None;
        }
        let counted =
            PIPES_OF_PROCESS.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |count| {
                (count < PIPES_PER_PROCESS_MAX).then_some(count + 1)
            });
        counted.ok()?;
        PIPES_OF_EXECUTOR.set(of_executor + 1);
        Some(Self)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        PIPES_OF_PROCESS.fetch_sub(1, Ordering::Relaxed);
        let _ = PIPES_OF_EXECUTOR.try_with(|count| count.set(count.get().saturating_sub(1)));
    }
}

/// Pipes of this executor that are open, idle ones included.
#[cfg(test)]
pub(crate) fn open_pipes() -> usize {
    PIPES_OF_EXECUTOR.get()
}

//! Keeps calls in flight on the process's backend, without an executor.

use std::io;
use std::time::Duration;

use io_uring::IoUring;

use super::DEPTH_MAX;
use crate::backend;
use crate::ring::Call;
use crate::thread_pool::ThreadPool;
use ringmain_config::io::IoBackend;

/// A call's key and result.
type Completion = (usize, i32);

pub(super) enum Queue {
    Uring(Box<IoUring>),
    Threads {
        threads: ThreadPool,
        in_flight: usize,
        completions: (flume::Sender<Completion>, flume::Receiver<Completion>),
    },
}

impl Queue {
    pub fn new() -> io::Result<Self> {
        Ok(match backend::current() {
            IoBackend::IoUring => Self::Uring(Box::new(IoUring::new(DEPTH_MAX as u32)?)),
            IoBackend::Epoll => Self::Threads {
                threads: ThreadPool::new("disk", 0),
                in_flight: 0,
                completions: flume::unbounded(),
            },
        })
    }

    /// # Safety
    /// The descriptors and memory that the call references must stay valid until it completes.
    pub unsafe fn push(&mut self, key: usize, call: Call) {
        match self {
            Self::Uring(ring) => {
                // SAFETY: guaranteed by the caller.
                let pushed = unsafe { ring.submission().push(&call.entry().user_data(key as u64)) };
                assert!(pushed.is_ok(), "no more is in flight than the queue holds");
            }
            Self::Threads {
                threads,
                in_flight,
                completions,
            } => {
                let completions = completions.0.clone();
                let job = move || {
                    // SAFETY: guaranteed by the caller.
                    let _ = completions.send((key, unsafe { call.execute() }));
                };
                *in_flight += 1;
                threads.submit(*in_flight, Box::new(job));
            }
        }
    }

    /// Submits the pushed calls, waits for a completion, and reports all available completions.
    pub fn wait(&mut self, mut report: impl FnMut(usize, i32)) {
        match self {
            Self::Uring(ring) => {
                // The kernel fails this only for a temporary lack of memory.
                while let Err(error) = ring.submit_and_wait(1) {
                    if error.kind() != io::ErrorKind::Interrupted {
                        std::thread::sleep(Duration::from_millis(1));
                    }
                }
                ring.completion()
                    .for_each(|it| report(it.user_data() as usize, it.result()));
            }
            Self::Threads {
                in_flight,
                completions: (_, completions),
                ..
            } => {
                for (key, result) in completions.iter().take(1).chain(completions.try_iter()) {
                    *in_flight -= 1;
                    report(key, result);
                }
            }
        }
    }
}

//! How many threads all pools of the process may have, under `pids.max` and `ulimit -u`.

use std::path::Path;
use std::sync::{LazyLock, Mutex};

use rustix::process::{Resource, getrlimit};

use crate::{cgroup, memlock};
use ringmain_base::sync::lock;

/// Reserved for the quorum, admin HTTP, the object store, cluster links and commands in the same container. The pools'
/// first threads may take half of them.
const RESERVED_THREADS: usize = 32;

/// The typical number for an executor with one disk. Every pool must get one thread before any gets a second.
const POOLS_PER_EXECUTOR: usize = 8;

static BUDGET: LazyLock<Mutex<Budget>> = LazyLock::new(|| {
    let of_user = getrlimit(Resource::Nproc).current.map(|it| it as usize);
    let free = cgroup::free_pids(Path::new("/")).into_iter().chain(of_user);
    let free = free.min().unwrap_or(usize::MAX);
    Mutex::new(Budget::new(free, memlock::planned_executors()))
});

#[derive(Debug, PartialEq, Eq)]
struct Budget {
    threads: usize,
    /// The part of `threads` available to pools that already have a thread.
    additional: usize,
}

impl Budget {
    fn new(free_threads: usize, executors: usize) -> Self {
        let free = free_threads.saturating_sub(executors);
        let spare = free.saturating_sub(RESERVED_THREADS + POOLS_PER_EXECUTOR * executors);
        Self {
            threads: free - RESERVED_THREADS.min(free) / 2,
            // With several disks there are more pools.
            additional: spare / 4 * 3,
        }
    }
}

/// A permit for one thread, released on drop.
pub(super) struct ThreadPermit {
    is_additional: bool,
}

impl ThreadPermit {
    pub fn take(is_additional: bool) -> Option<Self> {
        let mut budget = lock(&BUDGET);
        *budget = Budget {
            threads: budget.threads.checked_sub(1)?,
            additional: budget.additional.checked_sub(is_additional.into())?,
        };
        Some(Self { is_additional })
    }
}

impl Drop for ThreadPermit {
    fn drop(&mut self) {
        let mut budget = lock(&BUDGET);
        budget.threads += 1;
        budget.additional += usize::from(self.is_additional);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_threads_and_the_reserve_come_before_additional_threads() {
        for (free, executors, threads, additional) in [
            (0, 1, 0, 0),
            (21, 1, 10, 0),
            (90, 2, 72, 30),
            (90, 32, 42, 0),
        ] {
            assert_eq!(
                Budget::new(free, executors),
                Budget {
                    threads,
                    additional
                }
            );
        }
    }
}

//! tokio runtimes that survive a refused thread. `spawn_blocking` panics if it can start no thread and its pool has none.
//! If the pool has one, the work waits for it. So these pools start with threads, and keep them.

use std::time::Duration;
use std::{io, thread};

use tokio::runtime::{Builder, Runtime};

use crate::thread_pool::Job;

/// One thread may be occupied for long, by a DNS lookup or by the wait for the shards.
const BLOCKING_THREADS_MIN: usize = 2;

const FOREVER: Duration = Duration::from_secs(u32::MAX as u64);

/// `workers` is the number of threads that `builder` starts itself.
pub fn build(builder: &mut Builder, workers: usize) -> io::Result<Runtime> {
    check_threads(workers + BLOCKING_THREADS_MIN).map_err(|error| {
        let advice = "raise the limit on processes (pids.max, ulimit -u)";
        io::Error::other(format!("cannot start a thread: {error}; {advice}"))
    })?;
    let runtime = builder.enable_all().thread_keep_alive(FOREVER).build()?;
    start_together(BLOCKING_THREADS_MIN, |job| runtime.spawn_blocking(job));
    Ok(runtime)
}

/// Returns an error, instead of tokio's panic, if the thread limit is too low from the start.
fn check_threads(count: usize) -> io::Result<()> {
    let threads = start_together(count, |job| thread::Builder::new().spawn(job));
    threads
        .into_iter()
        .try_for_each(|it| it.map(|thread| drop(thread.join())))
}

/// Starts empty jobs, none of which ends before the last was started.
fn start_together<T>(count: usize, start: impl Fn(Job) -> T) -> Vec<T> {
    let (_starting, started) = flume::bounded::<()>(0);
    let waits = std::iter::repeat_n(started, count);
    waits
        .map(|it| start(Box::new(move || _ = it.recv())))
        .collect()
}

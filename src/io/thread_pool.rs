//! Threads that one executor starts on demand for blocking jobs. They inherit its CPU affinity, and end with the pool.

mod budget;

use std::cell::Cell;
use std::{io, thread};

use rustix::process::{getpriority_process, setpriority_process};

use budget::ThreadPermit;

pub(super) type Job = Box<dyn FnOnce() + Send>;

/// The owner bounds the number of threads, by its number of jobs in progress.
pub(super) struct ThreadPool {
    name: &'static str,
    nice_increment: i32,
    queue: (flume::Sender<Job>, flume::Receiver<Job>),
    threads: Cell<usize>,
}

impl ThreadPool {
    pub fn new(name: &'static str, nice_increment: i32) -> Self {
        Self {
            name,
            nice_increment,
            queue: flume::unbounded(),
            threads: Cell::new(0),
        }
    }

    /// Starts another thread if there are fewer than `threads_wanted`. If the pool has none and cannot start one, the
    /// job runs inline.
    pub fn submit(&self, threads_wanted: usize, job: Job) {
        match self.grow(threads_wanted) {
            // Cannot fail: `self` holds a receiver.
            true => drop(self.queue.0.send(job)),
            false => job(),
        }
    }

    /// Returns whether the pool has a thread afterwards.
    pub fn grow(&self, threads_wanted: usize) -> bool {
        if self.threads.get() < threads_wanted {
            match self.spawn() {
                Ok(()) => self.threads.update(|threads| threads + 1),
                Err(error) => super::features::THREADS.note_refusal(&error),
            }
        }
        self.threads.get() > 0
    }

    fn spawn(&self) -> io::Result<()> {
        let permit = ThreadPermit::take(self.threads.get() > 0)
            .ok_or_else(|| io::Error::other("the remaining ones are reserved"))?;
        let (jobs, nice_increment) = (self.queue.1.clone(), self.nice_increment);
        let thread = thread::Builder::new().name(self.name.into());
        let run = move || {
            serve(&jobs, nice_increment);
            drop(permit);
        };
        thread.spawn(run).map(drop)
    }
}

fn serve(jobs: &flume::Receiver<Job>, nice_increment: i32) {
    if nice_increment != 0 {
        // On Linux this applies to the calling thread only. Where it is denied, the thread competes as an equal.
        let _ = getpriority_process(None)
            .and_then(|nice| setpriority_process(None, nice + nice_increment));
    }
    for job in jobs {
        job();
    }
}

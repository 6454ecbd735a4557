//! Threads for CPU-heavy work that cannot yield, such as one call into a compression library.
//!
//! Each executor starts its own on demand. They inherit its CPU affinity, so the broker stays within `--cores`,
//! and run at a lower priority, so the kernel preempts them for the executor. They end with the executor.

use std::any::Any;
use std::cell::Cell;
use std::time::{Duration, Instant};

use super::executor::spawn_local;
use super::local::{Semaphore, oneshot};
use super::ring::across_threads;
use super::thread_pool::{Job, ThreadPool};
use ringmain_base::limits::WORKER_THREADS_PER_LANE_MAX;

/// Beside a saturated executor, one worker gets a quarter of the core.
const NICE_INCREMENT: i32 = 5;

/// Each lane has its own threads, so that a job of a millisecond never waits behind one of a minute.
#[derive(Debug, Clone, Copy)]
pub enum Lane {
    /// Produced batches that take a fraction of a second.
    Short,
    /// All other produced batches, and key store validation.
    Long,
    /// Stored batches: compaction, and searches by timestamp.
    Storage,
    /// Clients' TLS handshakes, and their log-ins with Kerberos or a delegation token.
    Handshake,
    /// Handshakes that may be with other nodes.
    PeerHandshake,
    /// Matching subscriptions to client metrics, and decoding what clients push.
    ClientMetrics,
}

struct Workers {
    /// One for each job in progress. Callers wait here, where a cancelled one leaves no work behind.
    permits: Semaphore,
    threads: ThreadPool,
}

/// The time in which an executor had a job in progress.
#[derive(Clone, Copy)]
struct Occupancy {
    jobs: isize,
    time: Duration,
    updated_at: Instant,
}

thread_local! {
    static OCCUPANCY: Cell<Occupancy> = Cell::new(Occupancy {
        jobs: 0,
        time: Duration::ZERO,
        updated_at: Instant::now(),
    });
    static LANES: [Workers; 6] = std::array::from_fn(|_| Workers {
        permits: Semaphore::new(WORKER_THREADS_PER_LANE_MAX),
        threads: ThreadPool::new("worker", NICE_INCREMENT),
    });
}

/// Runs `work` on a worker thread of this executor, or on the executor itself if no thread can be started.
pub async fn run<T: Send + 'static>(lane: Lane, work: impl FnOnce() -> T + Send + 'static) -> T {
    let output = run_boxed(lane, Box::new(move || Box::new(work()))).await;
    *output.downcast().expect("the output of this job")
}

type Output = Box<dyn Any + Send>;

async fn run_boxed(lane: Lane, work: Box<dyn FnOnce() -> Output + Send>) -> Output {
    #[cfg(feature = "testing")]
    if let Some(executor) = super::sim::current() {
        return executor.run_job(work).await;
    }
    let permit = LANES
        .with(|lanes| lanes[lane as usize].permits.acquire(1))
        .await;
    let (sender, receiver) = flume::bounded(1);
    LANES.with(|lanes| lanes[lane as usize].submit(Box::new(move || drop(sender.send(work())))));
    count_jobs(1);
    // The permit is held until the job ends, even if the caller is cancelled.
    let (done, result) = oneshot();
    spawn_local(async move {
        if let Ok(output) = across_threads(receiver.recv_async()).await {
            let _ = done.send(output);
        }
        count_jobs(-1);
        drop(permit);
    })
    .detach();
    result.await.expect("a worker thread panicked")
}

/// The jobs of this executor that wait for a thread.
pub fn backlog(lane: Lane) -> usize {
    LANES.with(|lanes| lanes[lane as usize].permits.waiters())
}

/// Returns the total time in which this executor had a job in progress.
pub fn occupied_time() -> Duration {
    count_jobs(0);
    OCCUPANCY.get().time
}

fn count_jobs(change: isize) {
    let (mut occupancy, now) = (OCCUPANCY.get(), Instant::now());
    if occupancy.jobs > 0 {
        occupancy.time += now - occupancy.updated_at;
    }
    occupancy.jobs += change;
    occupancy.updated_at = now;
    OCCUPANCY.set(occupancy);
}

impl Workers {
    fn submit(&self, job: Job) {
        let in_progress = self.permits.capacity() - self.permits.free();
        self.threads.submit(in_progress, job);
    }
}

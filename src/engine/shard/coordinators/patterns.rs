//! Matches a client's pattern against many names without blocking the core.

use std::time::{Duration, Instant};

use ringmain_base::limits::{PATTERN_MATCH_MS_MAX, PATTERNS_MATCHED_AT_A_TIME};
use ringmain_io::executor;
use ringmain_io::local::Semaphore;
use ringmain_protocol::pattern::{Pattern, PatternError, Subject};

/// How long matching runs before it yields to the core's other tasks and I/O.
const SLICE: Duration = Duration::from_micros(500);

/// The number of NFA states that may be visited between two clock checks.
const STEPS_PER_CHECK: usize = 50_000;

thread_local! {
    static PERMITS: Semaphore = Semaphore::new(PATTERNS_MATCHED_AT_A_TIME);
}

/// The items whose whole name matches, in their order.
pub(crate) async fn filter<T>(
    pattern: &str,
    subject: Subject,
    items: impl IntoIterator<Item = T>,
    name_of: impl Fn(&T) -> &str,
) -> Result<Vec<T>, PatternError> {
    let _permit = PERMITS.with(|permits| permits.acquire(1)).await;
    // Compiling does not yield, so a queue of patterns must not compile back to back.
    executor::yield_to_ring().await;
    let mut slice = Slice::start(Duration::from_millis(PATTERN_MATCH_MS_MAX));
    let mut pattern = Pattern::compile(pattern, subject)?;
    let piece_bytes = STEPS_PER_CHECK.div_ceil(pattern.steps_per_byte_max());
    let mut matching = Vec::new();
    for item in items {
        let mut search = pattern.search()?;
        for piece in name_of(&item).as_bytes().chunks(piece_bytes) {
            slice.yield_if_over().await?;
            search.advance(piece)?;
        }
        if search.finish()? {
            matching.push(item);
        }
    }
    Ok(matching)
}

struct Slice {
    started: Instant,
    /// The thread's processor time at which the whole match has used up its limit.
    cpu_deadline: Duration,
}

impl Slice {
    fn start(cpu_left: Duration) -> Self {
        Self {
            started: Instant::now(),
            cpu_deadline: executor::thread_cpu_time() + cpu_left,
        }
    }

    async fn yield_if_over(&mut self) -> Result<(), PatternError> {
        if self.started.elapsed() >= SLICE {
            let cpu_left = self.cpu_deadline.checked_sub(executor::thread_cpu_time());
            executor::yield_to_ring().await;
            *self = Self::start(cpu_left.ok_or(PatternError::TooSlow)?);
        }
        Ok(())
    }
}

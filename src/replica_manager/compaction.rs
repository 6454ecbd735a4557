//! Compaction of a shard's partitions.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;
use tracing::{info, warn};

use super::partitions::Partitions;
use crate::base::TimestampMs;
use crate::io::executor;
use crate::io::ring::across_threads;
use crate::storage::{CompactionPace, KEY_BYTES};

/// A compaction that waits for its share of the disk looks as often whether it is still wanted.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Each compaction rewrites all that is clean already, so with a small table it would never catch up. Where the buffer
/// is too small for all shards, they take turns.
const TABLE_BYTES_MIN: usize = 16 << 20;

/// The deduplication buffer is lent in so many parts, whatever its size.
const BUFFER_PARTS: u32 = 1 << 16;

/// Compacts again and again what is due, until the task is dropped: each time through all partitions,
/// `log.cleaner.threads` of them at a time.
pub async fn keep_compact(partitions: Partitions, shard_count: usize, share: Arc<DiskShare>) {
    let mut passes = Vec::new();
    loop {
        let config = partitions.config();
        executor::sleep(Duration::from_millis(config.cleaner_backoff_ms.max(1))).await;
        let config = partitions.config();
        share.set_rate(config.cleaner_io_max_bytes_per_second);
        passes.retain(|pass: &Pass| !pass.has_ended.get());
        if passes.len() >= config.cleaner_threads {
            continue;
        }
        let key_bytes = config.cleaner_key_bytes();
        let tables = tables(key_bytes, shard_count * config.cleaner_threads);
        let table = Table {
            keys_max: (key_bytes / KEY_BYTES / tables as usize).max(1),
            parts: BUFFER_PARTS / tables,
            share: Arc::clone(&share),
        };
        let has_ended = Rc::new(Cell::new(false));
        let pass = compact_all(partitions.clone(), table, Rc::clone(&has_ended));
        passes.push(Pass {
            has_ended,
            _task: executor::spawn_local(pass),
        });
    }
}

/// How many compactions of all shards run at a time.
fn tables(key_bytes: usize, wanted: usize) -> u32 {
    let tables = wanted.min(key_bytes / TABLE_BYTES_MIN).max(1);
    u32::try_from(tables).map_or(BUFFER_PARTS, |it| it.min(BUFFER_PARTS))
}

/// One compaction's part of the deduplication buffer.
struct Table {
    keys_max: usize,
    parts: u32,
    share: Arc<DiskShare>,
}

/// A task that goes through all partitions; it ends with this.
struct Pass {
    has_ended: Rc<Cell<bool>>,
    _task: executor::Task<()>,
}

/// What another pass is at work on is left alone.
async fn compact_all(partitions: Partitions, table: Table, has_ended: Rc<Cell<bool>>) {
    for (key, partition) in partitions.online() {
        let parts = if partition.log().config().is_compacted {
            table.parts
        } else {
            0
        };
        let _memory = across_threads(table.share.buffer.acquire_many(parts)).await;
        match partition.compact(table.keys_max, TimestampMs::now()).await {
            Ok(None) => {}
            Ok(Some(compacted)) => info!(topic_id = %key.topic_id, partition = key.partition,
                segments = compacted.segments, bytes_before = compacted.read_bytes,
                bytes_after = compacted.written_bytes, "compacted"),
            Err(error) => warn!(%error, topic_id = %key.topic_id, partition = key.partition,
                "cannot compact a partition; it is tried again later"),
        }
        executor::yield_if_needed().await;
    }
    has_ended.set(true);
}

/// What the compaction of all cores together may read and write (`log.cleaner.io.max.bytes.per.second`), and
/// the memory that it shares.
pub struct DiskShare {
    debt: Mutex<Debt>,
    buffer: Semaphore,
}

struct Debt {
    bytes_per_second: f64,
    /// Bytes that were read or written and whose time is not over.
    bytes: f64,
    at: Instant,
}

impl Default for DiskShare {
    fn default() -> Self {
        Self {
            debt: Mutex::new(Debt {
                bytes_per_second: f64::MAX,
                bytes: 0.0,
                at: Instant::now(),
            }),
            buffer: Semaphore::new(BUFFER_PARTS as usize),
        }
    }
}

impl DiskShare {
    fn with<T>(&self, change: impl FnOnce(&mut Debt) -> T) -> T {
        change(&mut self.debt.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Holds at once, also for who waits already.
    pub fn set_rate(&self, bytes_per_second: f64) {
        self.with(|debt| {
            debt.pay(Instant::now());
            // Kafka has no lower limit for it.
            debt.bytes_per_second = bytes_per_second.max(1.0);
        });
    }

    /// What the logs of a core ask.
    pub fn pace(self: &Arc<Self>) -> CompactionPace {
        let share = Arc::clone(self);
        Rc::new(move |bytes| {
            let wait = share.with(|debt| debt.take(bytes, Instant::now()));
            Box::pin(async move {
                if wait > Duration::ZERO {
                    executor::sleep(wait.min(PAUSE_MAX)).await;
                }
                wait <= PAUSE_MAX
            })
        })
    }
}

impl Debt {
    fn pay(&mut self, now: Instant) {
        let seconds = now.saturating_duration_since(self.at).as_secs_f64();
        self.bytes = (self.bytes - seconds * self.bytes_per_second).max(0.0);
        self.at = now;
    }

    /// How long it takes until all that was read and written is paid for.
    fn take(&mut self, bytes: u64, now: Instant) -> Duration {
        self.pay(now);
        self.bytes += bytes as f64;
        let seconds = self.bytes / self.bytes_per_second;
        // Less than a timer is worth waiting for stays a debt.
        match Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX) {
            wait if wait < Duration::from_millis(1) => Duration::ZERO,
            wait => wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_shards_take_turns_with_the_buffer() {
        let found =
            [(115, 2), (115, 64), (8, 64), (0, 1)].map(|(mib, wanted)| tables(mib << 20, wanted));
        assert_eq!(found, [2, 7, 1, 1]);
    }

    #[test]
    fn compaction_waits_for_its_share_of_the_disk() {
        let start = Instant::now();
        let mut debt = Debt {
            bytes_per_second: 1000.0,
            bytes: 0.0,
            at: start,
        };
        let second = Duration::from_secs(1);
        assert_eq!(debt.take(2000, start), 2 * second);
        assert_eq!(
            debt.take(500, start + second),
            3 * second / 2,
            "of two cores"
        );
        assert_eq!(debt.take(0, start + 3 * second), Duration::ZERO);
        assert_eq!(
            debt.take(1000, start + 9 * second),
            second,
            "rest is not saved"
        );
        debt.bytes_per_second = f64::MAX;
        assert_eq!(debt.take(u64::MAX, start + 9 * second), Duration::ZERO);
    }
}

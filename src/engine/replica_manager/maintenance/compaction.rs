//! Compaction of a shard's partitions.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringmain_base::log::{info, warn};
use tokio::sync::Semaphore;

use crate::replica_manager::ReplicaManager;
use crate::replica_manager::hooks::ReplicaEvent;
use ringmain_base::sync::lock;
use ringmain_base::time::monotonic_now;
use ringmain_base::token_bucket::TokenBucket;
use ringmain_io::executor;
use ringmain_io::executor::Task;
use ringmain_io::ring::across_threads;
use ringmain_storage::{CompactionThrottle, KEY_BYTES};

/// How often a throttled compaction checks whether it has been cancelled.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Each compaction rewrites all the already clean data, so with a small table it would never catch up. If the buffer is
/// too small for all shards, fewer compact at a time.
const TABLE_BYTES_MIN: usize = 16 << 20;

/// The deduplication buffer is divided into this many permits, whatever its size.
const BUFFER_PARTS: u32 = 1 << 16;

/// Runs compaction periodically until the task is dropped. Each pass covers all partitions, and up to
/// `log.cleaner.threads` passes run at a time.
pub(crate) async fn run_compaction(
    partitions: ReplicaManager,
    shard_count: usize,
    share: Arc<DiskShare>,
) {
    let mut passes = Vec::new();
    loop {
        let config = partitions.config();
        executor::sleep(Duration::from_millis(config.cleaner_backoff_ms.max(1))).await;
        let config = partitions.config();
        share.set_rate_at(config.cleaner_io_max_bytes_per_second, monotonic_now());
        passes.retain(|pass: &Pass| !pass.has_ended.get());
        if passes.len() >= config.cleaner_threads {
            continue;
        }
        let key_bytes = config.cleaner_key_bytes;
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

/// Returns the number of concurrent compactions across all shards.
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

/// A task that compacts all partitions once. Dropping this cancels it.
struct Pass {
    has_ended: Rc<Cell<bool>>,
    _task: Task<()>,
}

/// Skips partitions that another pass is compacting.
async fn compact_all(partitions: ReplicaManager, table: Table, has_ended: Rc<Cell<bool>>) {
    for (key, partition) in partitions.online() {
        let parts = if partition.log().config().is_compacted {
            table.parts
        } else {
            0
        };
        let _memory = across_threads(table.share.buffer.acquire_many(parts)).await;
        let compacted = partition
            .compact(table.keys_max, partitions.time_range())
            .await;
        if let Ok(Some(_)) = compacted {
            partitions.observe(key, ReplicaEvent::Compacted);
        }
        match compacted {
            Ok(None) => {}
            Ok(Some(compacted)) => {
                info!(topic_id = %key.topic_id, partition = key.partition,
                    segments = compacted.segments, bytes_before = compacted.read_bytes,
                    bytes_after = compacted.written_bytes, "compacted")
            }
            Err(error) => {
                warn!(%error, topic_id = %key.topic_id, partition = key.partition,
                    "cannot compact a partition; it is tried again later")
            }
        }
        executor::yield_if_needed().await;
    }
    has_ended.set(true);
}

/// The I/O throttle (`log.cleaner.io.max.bytes.per.second`) and the memory that the compactions of all cores share.
pub struct DiskShare {
    /// The token bucket and its rate in bytes per second.
    throttle: Mutex<(TokenBucket, f64)>,
    buffer: Semaphore,
}

impl Default for DiskShare {
    fn default() -> Self {
        Self {
            throttle: Mutex::new((TokenBucket::new(Duration::ZERO), f64::MAX)),
            buffer: Semaphore::new(BUFFER_PARTS as usize),
        }
    }
}

impl DiskShare {
    fn set_rate_at(&self, bytes_per_second: f64, now: Duration) {
        self.charge(0, now);
        // Kafka has no lower limit for it.
        lock(&self.throttle).1 = bytes_per_second.max(1.0);
    }

    fn charge(&self, bytes: u64, now: Duration) -> Duration {
        let (bucket, rate) = &mut *lock(&self.throttle);
        bucket.charge(bytes, Some(*rate), now)
    }

    pub(crate) fn pace_on(self: &Arc<Self>) -> CompactionThrottle {
        let share = Arc::clone(self);
        Rc::new(move |bytes| {
            let wait = share.charge(bytes, monotonic_now());
            Box::pin(async move {
                // A wait too short for a timer is carried over as debt.
                if wait >= Duration::from_millis(1) {
                    executor::sleep(wait.min(PAUSE_MAX)).await;
                }
                wait <= PAUSE_MAX
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_shards_share_a_limited_number_of_tables() {
        let found =
            [(115, 2), (115, 64), (8, 64), (0, 1)].map(|(mib, wanted)| tables(mib << 20, wanted));
        assert_eq!(found, [2, 7, 1, 1]);
    }
}

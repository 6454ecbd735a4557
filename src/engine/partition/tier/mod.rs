//! Tiered storage: pure functions for retention and garbage collection, and the [`Tiering`] that one core's replicas
//! share. A replica's steps are in `replica`, `rolling`, `uploading` and [`remote_reads`].
//!
//! ```text
//!   log start           local start        tier end      LSO    LEO
//!       |                    |                 |           |      |
//!       [======= objects of the manifest ======]
//!                            [============ local segments ========]
//! ```
//!
//! - **Invariant:** a replica deletes local records only below the tier end of its image.
//! - **Invariant:** the tier is contiguous, and holds only committed records of decided transactions.
//! - **Invariant:** an object is deleted only if a committed manifest with a higher stamp does not list it, or, after
//!   `tier claim`, one that was committed after the object was seen. Nothing is deleted while there is another writer.
//!
//! **Invariant:** no replica leads unless its log reaches the tier end.
//!
//! **Invariant:** a replica deletes uploaded records only after it has read a manifest. Apart from the rule for objects
//! above, only the deletion of a topic, or turning its tiering off, deletes objects.

pub mod remote_reads;
pub(super) mod replica;
mod rolling;
mod uploading;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use ringmain_base::log::warn;

use super::replication::ReplicaId;
use super::{Partition, TimeRange};
use ringmain_base::time::monotonic_now;
use ringmain_base::{Offset, TimestampMs};
use ringmain_cluster::controller::tiers::TierCommit;
use ringmain_io::disk::Disk;
use ringmain_io::executor;
use ringmain_io::local::Semaphore;
use ringmain_observability::rate_limit::RateLimit;
use ringmain_storage::Retention;
use ringmain_storage::log::Expiry;
use ringmain_storage::log_manager::PartitionKey;
use ringmain_tier::cache::{Cache, CacheHost};
use ringmain_tier::keys::{MANIFEST, Stamp};
use ringmain_tier::manifest::Manifest;
use ringmain_tier::store::StoreError;
use ringmain_tier::writers::Access;

/// The most concurrent uploads per core.
const UPLOADS_MAX: usize = 4;

/// The environment that tiering runs in: a shard, or the simulation.
pub trait TierHost: CacheHost {
    /// `None` until the process has registered.
    fn own_id(&self) -> Option<ReplicaId>;
    /// Returns a number that increases with each call on the node.
    fn next_serial(&self) -> u64;
    /// After `Ok`, the replicas have an image that shows whether the commit was accepted. After an error, it may still
    /// be accepted at any time.
    async fn commit(&self, commit: TierCommit) -> Result<(), String>;
    fn access(&self) -> Access;
    /// The time for retention.
    fn time_range(&self) -> TimeRange;
    /// Resolves once the access is more than [`Access::Read`].
    async fn writable(&self);
    /// Whether the node may add keys to a partition. If not, a later call may succeed.
    fn request_upload(&self) -> bool;
    /// Whether keys that were listed before this call cannot be another writer's.
    async fn may_delete(&self, cluster_id: &str) -> Result<bool, StoreError>;
    /// Reports in the node's health why the partition's uploads have stopped. `None` clears the report.
    fn set_blocked(&self, key: PartitionKey, reason: Option<String>);
    /// Applies the current image to the replica again.
    async fn assign_role(&self, key: PartitionKey);
    fn log_expiry(&self, key: PartitionKey, expiry: &Expiry);
}

#[derive(Debug, Clone, Copy)]
pub struct TieringSettings {
    /// The interval between checks of retention and of idle segments.
    pub task_interval: Duration,
    /// The interval between garbage sweeps while nothing changes.
    pub sweep_interval: Duration,
    /// The delay from a change to the sweep for its garbage, which replicas with an older image may still read.
    pub sweep_delay: Duration,
    pub backoff_max: Duration,
    /// The most bytes that one request reads, unless a single batch is larger.
    pub range_bytes: u64,
    pub cache_bytes: usize,
}

pub struct Tiering<H> {
    pub host: Rc<H>,
    pub settings: TieringSettings,
    pub cache: Cache<H>,
    uploads: Semaphore,
    running: RefCell<BTreeSet<PartitionKey>>,
    failures: RateLimit<3, 30>,
}

impl<H: TierHost> Tiering<H> {
    pub fn new(host: H, settings: TieringSettings) -> Rc<Self> {
        let host = Rc::new(host);
        Rc::new(Self {
            cache: Cache::new(Rc::clone(&host), settings.cache_bytes),
            host,
            settings,
            uploads: Semaphore::new(UPLOADS_MAX),
            running: RefCell::default(),
            failures: RateLimit::new(),
        })
    }

    /// Starts a task for the replica's pending object store work, or returns the time until its next work.
    pub(crate) fn start_work<D: Disk>(
        self: &Rc<Self>,
        replica: &Rc<Partition<D>>,
        access: Access,
        on_end: impl FnOnce() + 'static,
    ) -> Option<Duration> {
        let (key, now) = (replica.key(), monotonic_now());
        let due = replica.tier_work_at(now, TimestampMs::now(), access)?;
        if due > now {
            return Some(due - now);
        }
        if !self.running.borrow_mut().insert(key) {
            return None;
        }
        let (this, replica) = (Rc::clone(self), Rc::clone(replica));
        executor::spawn_local(async move {
            loop {
                let result = replica.do_tier_work(&this).await;
                let now = monotonic_now();
                replica.end_tier_work(result.is_ok(), now, &this.settings);
                if let Err(reason) = &result
                    && this.failures.admit_at(now).is_some()
                {
                    warn!(dir = %replica.log().dir().display(), reason, "tiered storage cannot go on with a partition; retrying");
                }
                let due = || replica.tier_work_at(now, TimestampMs::now(), this.host.access());
                if result != Ok(true) || due().is_none_or(|due| due > now) {
                    break;
                }
                executor::yield_to_ring().await;
            }
            this.running.borrow_mut().remove(&key);
            on_end();
        }).detach();
        None
    }
}

/// Consecutive remote records, which expire together.
#[derive(Debug, Clone, Copy)]
struct Span {
    pub end: Offset,
    pub bytes: u64,
    pub aged_from: i64,
}

/// Returns what retention expires of `spans`, oldest first, as in Kafka. `local_bytes` is the size of the later records
/// that are not uploaded.
fn expiry(
    start: Offset,
    spans: &[Span],
    local_bytes: u64,
    retention: Retention,
    now: TimestampMs,
) -> Expiry {
    let sizes = spans.iter().map(|it| it.bytes);
    let mut left_bytes = sizes.fold(local_bytes, u64::saturating_add);
    let mut expired = Expiry {
        from: start,
        below: start,
        bytes: 0,
        by_size: false,
        by_time: false,
    };
    for span in spans {
        left_bytes = left_bytes.saturating_sub(span.bytes);
        let by_size = retention.bytes.is_some_and(|kept| left_bytes >= kept);
        let by_time =
            (retention.ms).is_some_and(|ms| span.aged_from < now.0.saturating_sub_unsigned(ms));
        if !by_size && !by_time {
            break;
        }
        expired.below = span.end;
        expired.bytes = expired.bytes.saturating_add(span.bytes);
        expired.by_size |= by_size;
        expired.by_time |= !by_size;
    }
    expired
}

/// Classifies the listed keys of one partition.
#[derive(Debug)]
struct Garbage {
    committed: Option<Stamp>,
    /// A replaced manifest, which replicas with an older image may still read.
    spared: Option<Stamp>,
    /// An attempt uploads at most one object, so a stamp identifies the object.
    live_objects: BTreeSet<Stamp>,
    /// Keys that no later manifest can list: its objects either come from the committed manifest or have its own,
    /// higher stamp.
    pub deletable: Vec<String>,
    /// Whether there are objects of later attempts. A new manifest makes them deletable.
    pub has_uncommitted: bool,
}

impl Garbage {
    pub fn new(committed: Option<&Manifest>, spared: Option<Stamp>) -> Self {
        let objects = committed.into_iter().flat_map(|it| &it.objects);
        Self {
            committed: committed.map(|it| it.stamp),
            spared,
            live_objects: objects.map(|it| it.stamp).collect(),
            deletable: Vec::new(),
            has_uncommitted: false,
        }
    }

    pub fn consider(&mut self, key: String) {
        let Some(stamp) = Stamp::of_key(&key) else {
            return;
        };
        let is_object = key.ends_with(".log") || key.ends_with(".meta");
        if (is_object && self.live_objects.contains(&stamp))
            || (key.ends_with(MANIFEST) && [self.committed, self.spared].contains(&Some(stamp)))
        {
            return;
        }
        match (self.committed).is_some_and(|it| stamp < it || flaw!(DeleteUncommittedObjects)) {
            true => self.deletable.push(key),
            false => self.has_uncommitted = true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_gives_up_a_prefix_and_keeps_at_least_its_bytes() {
        let spans = [(10, 50), (20, 900), (30, 70)].map(|(end, aged_from)| Span {
            end: Offset(end),
            bytes: 100,
            aged_from,
        });
        // Milliseconds, bytes, local bytes, and the new log start.
        for row in [
            (None, None, 0, 3),
            (Some(950), None, 0, 3),
            (Some(500), None, 0, 10),
            (Some(99), None, 0, 30),
            (None, Some(201), 0, 3),
            (None, Some(200), 0, 10),
            (None, Some(200), 100, 20),
            (Some(500), Some(100), 0, 30),
        ] {
            let (ms, bytes, local_bytes, below) = row;
            let retention = Retention { ms, bytes };
            let found = expiry(
                Offset(3),
                &spans,
                local_bytes,
                retention,
                TimestampMs(1_000),
            );
            assert_eq!(found.below, Offset(below), "{row:?}");
        }
    }
}

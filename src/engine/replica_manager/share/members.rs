//! Acquisitions, acknowledgements and releases, on the core that leads the partitions.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use super::hosting::{HOSTED_BYTES, Hosted, isolation};
use super::reads::Wanted;
use super::{ShareError, ShareHost};
use crate::partition::PartitionError;
use crate::partition::consumers::subscriptions::Notifier;
use crate::partition::share::sessions::SessionEnd;
use crate::partition::share::window::{AcknowledgeError, Demand, Holder, is_suspect};
use ringmain_base::time::monotonic_now;
use ringmain_base::{Offset, PartitionKey};
use ringmain_config::share::ShareConfig;
use ringmain_coordinator::Text;
use ringmain_io::executor;
use ringmain_protocol::share::{Acknowledgement, AcquiredRange};

/// The limit on reads of one partition in one call. If they only skip aborted records, a wakeup continues the scan.
const READS_MAX: usize = 8;

/// How long a fetch waits for the lease of the partition that is first in the rotation, beyond the time of a write. A
/// slow member's acknowledgements renew only the lease of its last partition, which would otherwise always be served.
const LEASE_WAIT_MARGIN: Duration = Duration::from_millis(250);

/// Locks records of the partitions, in their order and within one budget.
#[derive(Clone)]
pub struct Acquire {
    pub group: Text,
    pub demand: Demand,
    /// If set, nothing is locked: the call only checks whether this many bytes are available.
    pub bytes_min: Option<usize>,
    /// The response's first batch may exceed it.
    pub bytes_max: usize,
    /// The memory reserved for the response. Not even a first batch may exceed it.
    pub reserved_bytes: usize,
    /// A partition keeps its place in the rotation, so later partitions are skipped.
    pub is_held_up: bool,
    /// When the request arrived, or was last woken by new records.
    pub asked_at: Duration,
    /// When a partition was last added to the session. The group may have been reset just before.
    pub session_grown_at: Duration,
    pub session_end: SessionEnd,
}

#[derive(Debug, Default)]
pub struct Acquired {
    pub records: Vec<Bytes>,
    pub ranges: Vec<AcquiredRange>,
    /// The bytes that count towards [`Acquire::bytes_min`].
    pub(crate) measured_bytes: usize,
    /// There may be records as soon as the coordinator or the object store has responded.
    pub is_pending: bool,
    /// The partition waits only for the coordinator, so a response that is not full should wait for it.
    pub(crate) is_imminent: bool,
    /// The size of a first batch that exceeds [`Acquire::reserved_bytes`].
    pub needed_bytes: usize,
    /// The partition has records, and waits only for its lease or for memory.
    pub(crate) keeps_position: bool,
    /// The expected time until its lease is renewed, if it waits for that.
    pub(crate) lease_wait: Duration,
    /// The partition returned no records, and will notify the member.
    pub is_watched: bool,
    /// The partition has no more records, and need not be called again until it notifies the member.
    pub(crate) is_quiet: bool,
    /// Its next records are [suspects](is_suspect). Either they end the response, or they wait for an empty response.
    pub(crate) has_suspects: bool,
}

impl Acquired {
    pub fn bytes(&self) -> usize {
        self.records.iter().map(Bytes::len).sum()
    }

    pub fn count(&self) -> i64 {
        self.ranges.iter().map(AcquiredRange::count).sum()
    }
}

impl Acquire {
    pub async fn run<C: ShareHost>(
        mut self,
        shard: Rc<C>,
        keys: Vec<(PartitionKey, Notifier)>,
    ) -> Vec<Result<Acquired, ShareError>> {
        let config = shard.share_config(&self.group);
        let mut replies = Vec::with_capacity(keys.len());
        for (key, notifier) in keys {
            let reply = match self.is_satisfied() || self.is_held_up {
                true => Ok(Acquired::default()),
                false => self.acquire(&shard, key, notifier, &config).await,
            };
            reply.iter().for_each(|it| self.deduct(it));
            replies.push(reply);
            executor::yield_if_needed().await;
        }
        replies
    }

    pub(crate) fn is_satisfied(&self) -> bool {
        self.demand.records_max <= 0
            || self.bytes_min == Some(0)
            || self.session_end.is_set()
            || (self.bytes_max == 0 && self.demand.has_records)
    }

    pub(crate) fn deduct(&mut self, acquired: &Acquired) {
        self.demand.records_max -= acquired.count();
        if acquired.has_suspects && !acquired.ranges.is_empty() {
            self.demand.records_max = 0;
        }
        self.bytes_max = self.bytes_max.saturating_sub(acquired.bytes());
        self.bytes_min = self
            .bytes_min
            .map(|it| it.saturating_sub(acquired.measured_bytes));
        self.demand.has_records |= !acquired.records.is_empty();
        self.is_held_up |= !self.demand.has_records && acquired.keeps_position;
    }

    async fn acquire<C: ShareHost>(
        &self,
        shard: &Rc<C>,
        key: PartitionKey,
        notifier: Notifier,
        config: &ShareConfig,
    ) -> Result<Acquired, ShareError> {
        let leading_since = shard.leading(key)?.leading_since();
        let (host, shard) = (shard, &**shard);
        let hosted = match shard
            .shares()
            .get(&self.group, key)
            .filter(|it| it.leading_since == leading_since)
        {
            Some(hosted) => hosted,
            None if !shard.shares().budget.has_capacity(HOSTED_BYTES) => {
                return Err(ShareError::NoMemory);
            }
            None => Hosted::start(host, (self.group.clone(), key), leading_since, None),
        };
        hosted.used_at.set(monotonic_now());
        let mut acquired = Acquired::default();
        let outcome = self
            .acquire_from(shard, &hosted, &notifier, config, &mut acquired)
            .await;
        acquired.is_quiet = outcome.is_ok()
            && !acquired.is_pending
            && !acquired.is_watched
            && hosted.with(shard, |_| ()).is_some()
            && !hosted.has_records(shard);
        if acquired.is_quiet {
            hosted.watch(shard);
            hosted.waiting.add(notifier);
            acquired.is_watched = acquired.ranges.is_empty();
            return Ok(acquired);
        }
        // Locked records must be delivered, even if a later step has failed.
        if !acquired.ranges.is_empty() || acquired.is_watched {
            hosted.wake_next(shard);
            return Ok(acquired);
        }
        outcome?;
        // A watched partition counts as empty, and would lose its chance to be first in a response.
        if acquired.has_suspects {
            return Ok(acquired);
        }
        match hosted.end.borrow().clone() {
            // The share-partition was reset, and the next call reloads it.
            Some(ShareError::Acknowledge(_)) => {
                notifier.notify();
            }
            Some(error) => return Err(error),
            None => hosted.waiting.add(notifier),
        }
        acquired.is_watched = true;
        Ok(acquired)
    }

    async fn acquire_from<C: ShareHost>(
        &self,
        shard: &C,
        hosted: &Hosted,
        notifier: &Notifier,
        config: &ShareConfig,
        acquired: &mut Acquired,
    ) -> Result<(), ShareError> {
        let _reading = hosted.reading.acquire(1).await;
        // Subscribe before reading the log end, so that no commit is missed.
        hosted.watch(shard);
        let mut demand = self.demand;
        // Without memory the window does not grow. Its records are still redelivered.
        let full;
        let config = match shard.shares().budget.has_capacity(1) {
            true => config,
            false => {
                demand.is_exact = true;
                full = ShareConfig {
                    locks_max: 1,
                    ..config.clone()
                };
                &full
            }
        };
        // The end of the batches that records were acquired from. The response's batches must be in ascending order.
        let mut sent_end: Option<Offset> = None;
        for _ in 0..READS_MAX {
            let replica = hosted.replica(shard)?;
            hosted.expire(shard, &replica, config);
            let next = hosted.with(shard, |it| {
                let next = it.window.next_offset(config);
                let may_follow = |next: &Offset| {
                    sent_end.is_none_or(|end| end <= *next && it.window.delivery_count(*next) == 0)
                };
                let next = next.filter(may_follow);
                it.is_current(self.session_grown_at, self.asked_at)
                    .then_some(next)
            });
            let Some(next) = next.flatten() else {
                acquired.is_imminent = hosted.is_about_to_deliver(shard);
                acquired.is_pending = true;
                return Ok(());
            };
            let Some(from) = next else {
                return Ok(());
            };
            hosted.reads.advance(from, config);
            if from >= replica.visible_end(isolation(config)) {
                return Ok(());
            }
            let starts_with_suspect = || {
                let count = hosted.with(shard, |it| it.window.delivery_count(from));
                count.is_some_and(|it| is_suspect(it, config))
            };
            if demand.has_records && starts_with_suspect() {
                acquired.has_suspects = true;
                return Ok(());
            }
            if let Some(enough) = self.bytes_min {
                // The queue would wake the member for the existing records, so the member subscribes to commits
                // instead.
                replica.subscribe(notifier.clone());
                acquired.is_watched = true;
                acquired.measured_bytes =
                    Box::pin(hosted.measure(shard, from, isolation(config), enough)).await;
                return Ok(());
            }
            if hosted.with(shard, |it| it.may_deliver(self.asked_at, monotonic_now())) != Some(true)
            {
                acquired.lease_wait = hosted.write_time.get().min(config.write_timeout);
                acquired.keeps_position =
                    monotonic_now() < self.asked_at + acquired.lease_wait + LEASE_WAIT_MARGIN;
                acquired.is_imminent = hosted.is_about_to_deliver(shard);
                acquired.is_pending = true;
                return Ok(());
            }
            let wanted = Wanted {
                records: demand.records_max.min(config.locks_max) as usize,
                bytes_max: self.bytes_max.saturating_sub(acquired.bytes()),
                at_least_one: !demand.has_records,
            };
            // Reads are boxed, so that an idle member's call is small.
            let found = match Box::pin(hosted.find_batches(shard, from, wanted, config)).await {
                Err(PartitionError::OffsetOutOfRange { .. })
                    if from < replica.earliest_offset() =>
                {
                    continue;
                }
                found => found?,
            };
            let spans = found
                .batches
                .within(from, wanted.bytes_max, wanted.at_least_one);
            hosted.replica(shard)?;
            if spans.is_empty() || self.session_end.is_set() {
                acquired.is_pending = found.has_more;
                return Ok(());
            }
            let first_bytes = found.batches.first_bytes(from);
            if first_bytes > self.reserved_bytes {
                (acquired.needed_bytes, acquired.keeps_position) = (first_bytes, true);
                return Ok(());
            }
            let ranges = hosted.with(shard, |it| {
                let start = it.window.start();
                let ranges = it
                    .window
                    .acquire(from, spans, demand, monotonic_now(), config);
                if it.window.start() != start {
                    it.request_write();
                }
                ranges
            });
            let ranges = ranges.unwrap_or_default();
            let Some(count_max) = ranges.iter().map(|it| it.delivery_count).max() else {
                continue;
            };
            sent_end = spans.last().map(|it| it.offsets.end);
            acquired.records.extend(found.batches.select(&ranges));
            acquired.ranges.extend(ranges);
            acquired.has_suspects = is_suspect(count_max - 1, config);
            demand.has_records = true;
            demand.records_max = self.demand.records_max - acquired.count();
            // The window may have limited a redelivery on purpose.
            if demand.records_max <= 0 || count_max > 1 || acquired.bytes() >= self.bytes_max {
                return Ok(());
            }
        }
        notifier.clone().notify();
        acquired.is_pending = true;
        Ok(())
    }
}

/// Applies acknowledgements immediately, and replies when they are committed.
#[derive(Clone)]
pub struct Acknowledge(pub Text, pub Holder);

impl Acknowledge {
    pub fn apply<C: ShareHost>(
        self,
        shard: &C,
        items: Vec<(PartitionKey, Vec<Acknowledgement>)>,
    ) -> impl Future<Output = Vec<Result<(), ShareError>>> + use<C> {
        let (config, now) = (shard.share_config(&self.0), monotonic_now());
        let apply = |(key, ranges): (PartitionKey, Vec<Acknowledgement>)| -> Result<_, ShareError> {
            let replica = shard.leading(key)?;
            let hosted = shard.shares().get(&self.0, key);
            let hosted = hosted.filter(|it| it.leading_since == replica.leading_since());
            let hosted = hosted.ok_or(AcknowledgeError::NotAcquired)?;
            hosted.used_at.set(now);
            hosted.expire(shard, &replica, &config);
            let serial = hosted.with(shard, |it| {
                let applied = it.window.acknowledge(self.1, &ranges, now, &config);
                applied.map(|()| it.request_write())
            });
            hosted.wake_next(shard);
            Ok((hosted, serial.ok_or(AcknowledgeError::NotAcquired)??))
        };
        let applied: Vec<_> = items.into_iter().map(apply).collect();
        let deadline = now + config.write_timeout;
        async move {
            let mut replies = Vec::with_capacity(applied.len());
            for applied in applied {
                replies.push(match applied {
                    Ok((hosted, serial)) => {
                        let left = deadline.saturating_sub(monotonic_now());
                        let committed = executor::timeout(left, hosted.wait_committed(serial));
                        committed.await.unwrap_or(Err(ShareError::TimedOut))
                    }
                    Err(error) => Err(error),
                });
            }
            replies
        }
    }
}

impl Hosted {
    pub(crate) async fn wait_committed(&self, serial: u64) -> Result<(), ShareError> {
        loop {
            let committed = self.committed.notified();
            if self
                .state
                .borrow()
                .as_ref()
                .is_some_and(|it| it.is_committed(serial))
            {
                return Ok(());
            }
            if let Some(error) = self.end.borrow().clone() {
                return Err(error);
            }
            committed.await;
        }
    }
}

/// Releases the locks of a session that has ended. It shares the lane of [`Acknowledge`], so it cannot overtake one.
#[derive(Clone)]
pub(crate) struct Release(pub Text, pub Holder);

impl Release {
    pub fn apply<C: ShareHost>(&self, shard: &C, key: PartitionKey) {
        if let Some(hosted) = shard.shares().get(&self.0, key) {
            let config = shard.share_config(&self.0);
            hosted.with(shard, |it| {
                (it.window.release_all(self.1, &config)).then(|| it.request_write())
            });
            hosted.wake_next(shard);
        }
    }
}

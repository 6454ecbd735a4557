//! What members ask of the cores that lead their partitions.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use super::ShareError;
use super::hosting::{HOSTED_BYTES, Hosted, isolation};
use crate::base::Offset;
use crate::base::time::monotonic_now;
use crate::config::share::ShareConfig;
use crate::coordinator::Text;
use crate::io::disk::Disk;
use crate::io::executor;
use crate::partition::PartitionError;
use crate::partition::share::batches::Batches;
use crate::partition::share::sessions::SessionEnd;
use crate::partition::share::window::{AcknowledgeError, Demand, Holder};
use crate::partition::state::Isolation;
use crate::protocol::share::{Acknowledgement, AcquiredRange};
use crate::shard::calls::{Lane, PartitionCall, Replies, replies_now};
use crate::shard::core::Shard;
use crate::shard::messages::{PartitionKey, ReadItem, ShardDisk, Watcher};
use crate::shard::partitions::wake;
use crate::storage::AbortedTransaction;

/// The bounds of one read, whose size follows from the records that are wanted. A larger batch is read whole.
const READ_BYTES_MIN: usize = 16 << 10;
const READ_BYTES_MAX: usize = 4 << 20;
/// Reads of one partition in one call. More are needed only to pass aborted records, and a wakeup continues that.
const READS_MAX: usize = 8;

/// Locks records of the partitions, in their order and within one budget.
#[derive(Clone)]
pub(crate) struct Acquire {
    pub group: Text,
    pub demand: Demand,
    pub bytes_max: usize,
    /// Whether the response has no batch yet: then one may exceed `bytes_max`.
    pub is_first: bool,
    /// Is woken when a partition that had nothing for it may have, until [`StopWaiting`].
    pub watcher: Watcher,
    /// When the request arrived, or was last woken by new records.
    pub asked_at: Duration,
    /// The group was not reset after this.
    pub session_grown_at: Duration,
    pub session_end: SessionEnd,
}

#[derive(Debug, Default)]
pub(crate) struct Acquired {
    pub records: Vec<Bytes>,
    pub ranges: Vec<AcquiredRange>,
    /// There may be records as soon as the coordinator or the object store has answered.
    pub is_pending: bool,
    /// The watcher is registered.
    pub is_watched: bool,
}

impl Acquired {
    pub fn bytes(&self) -> usize {
        self.records.iter().map(Bytes::len).sum()
    }

    pub fn count(&self) -> i64 {
        self.ranges.iter().map(AcquiredRange::count).sum()
    }
}

impl PartitionCall for Acquire {
    const LANE: Lane = Lane::Read;
    type Item = PartitionKey;
    type Reply = Result<Acquired, ShareError>;

    fn key(key: &PartitionKey) -> PartitionKey {
        *key
    }

    fn start(mut self, shard: &Rc<Shard>, keys: Vec<PartitionKey>) -> Replies<Self::Reply> {
        let shard = Rc::clone(shard);
        Box::pin(async move {
            let config = shard.share_config(&self.group);
            let mut replies = Vec::with_capacity(keys.len());
            for key in keys {
                let reply = match self.is_satisfied() {
                    true => Ok(Acquired::default()),
                    false => self.acquire(&shard, key, &config).await,
                };
                reply.iter().for_each(|it| self.deduct(it));
                replies.push(reply);
                executor::yield_if_needed().await;
            }
            replies
        })
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping.into())
    }
}

impl Acquire {
    pub fn is_satisfied(&self) -> bool {
        self.demand.records_max <= 0
            || self.session_end.has_come()
            || (self.bytes_max == 0 && !self.is_first)
    }

    pub fn deduct(&mut self, acquired: &Acquired) {
        self.demand.records_max -= acquired.count();
        self.bytes_max = self.bytes_max.saturating_sub(acquired.bytes());
        self.is_first &= acquired.records.is_empty();
    }

    async fn acquire(
        &self,
        shard: &Rc<Shard>,
        key: PartitionKey,
        config: &ShareConfig,
    ) -> Result<Acquired, ShareError> {
        let leader_epoch = shard.writable(key, false)?.leader_epoch();
        let hosted = match shard
            .shares()
            .get(&self.group, key)
            .filter(|it| it.leader_epoch == leader_epoch)
        {
            Some(hosted) => hosted,
            None if !shard.coordinator_budget().has_room(HOSTED_BYTES) => {
                let reason = "ringmain.coordinator.bytes has no room for another share-partition";
                return Err(PartitionError::Storage(reason.to_owned()).into());
            }
            None => Hosted::start(shard, (self.group.clone(), key), leader_epoch, None),
        };
        hosted.used_at.set(monotonic_now());
        let mut acquired = self.acquire_from(shard, &hosted, config).await?;
        match hosted.end.borrow().clone() {
            // It was reset, and the next call loads it again.
            Some(ShareError::Acknowledge(_)) => wake(shard.router(), self.watcher),
            Some(error) if acquired.ranges.is_empty() => return Err(error),
            _ => {}
        }
        if acquired.ranges.is_empty() {
            let mut waiting = hosted.waiting.borrow_mut();
            if !waiting.contains(&self.watcher) {
                waiting.push_back(self.watcher);
            }
            acquired.is_watched = true;
        }
        Ok(acquired)
    }

    async fn acquire_from(
        &self,
        shard: &Shard,
        hosted: &Hosted,
        config: &ShareConfig,
    ) -> Result<Acquired, ShareError> {
        let pending = || {
            Ok(Acquired {
                is_pending: true,
                ..Acquired::default()
            })
        };
        let _reading = hosted.reading.acquire(1).await;
        // Before the log's end is looked at, so that no commit is missed.
        hosted.watch(shard);
        // Without memory the window does not grow. Its records are still redelivered.
        let full;
        let config = match shard.coordinator_budget().has_room(1) {
            true => config,
            false => {
                full = ShareConfig {
                    locks_max: 1,
                    ..config.clone()
                };
                &full
            }
        };
        for _ in 0..READS_MAX {
            let replica = hosted.replica(shard)?;
            hosted.expire(shard, &replica, config);
            let checked = hosted.with(shard, |it| {
                (
                    it.confirm_since(self.session_grown_at),
                    it.window.next_offset(config),
                )
            });
            let Some((true, next)) = checked else {
                return pending();
            };
            let Some(from) = next.filter(|it| *it < replica.visible_end(isolation(config))) else {
                return Ok(Acquired::default());
            };
            if hosted.with(shard, |it| it.may_deliver(self.asked_at, monotonic_now())) != Some(true)
            {
                return pending();
            }
            let wanted = self.demand.records_max.min(config.locks_max) as usize;
            let bytes_max = (wanted + wanted / 4).saturating_mul(hosted.bytes_per_record.get());
            let bytes_max = bytes_max
                .clamp(READ_BYTES_MIN, READ_BYTES_MAX)
                .min(self.bytes_max);
            let read = match hosted
                .read(shard, from, isolation(config), bytes_max, self.is_first)
                .await
            {
                Err(PartitionError::OffsetOutOfRange { .. })
                    if from < replica.earliest_offset() =>
                {
                    continue;
                }
                read => read?,
            };
            if read.bytes.is_empty() {
                return Ok(Acquired {
                    is_pending: read.has_more,
                    ..Acquired::default()
                });
            }
            let batches = Batches::parse(read.bytes, &read.aborted);
            let batches = batches.map_err(|error| PartitionError::Storage(error.to_string()))?;
            hosted
                .bytes_per_record
                .update(|it| batches.bytes_per_offset().unwrap_or(it).max(1));
            hosted.replica(shard)?;
            if self.session_end.has_come() {
                return Ok(Acquired::default());
            }
            let ranges = hosted.with(shard, |it| {
                let start = it.window.start();
                let ranges =
                    it.window
                        .acquire(from, &batches.spans, self.demand, monotonic_now(), config);
                if it.window.start() != start {
                    it.request_write();
                }
                ranges
            });
            if let Some(ranges) = ranges.filter(|it| !it.is_empty()) {
                return Ok(Acquired {
                    records: batches.select(&ranges),
                    ranges,
                    ..Acquired::default()
                });
            }
        }
        wake(shard.router(), self.watcher);
        pending()
    }
}

pub(super) struct ReadBatches {
    pub bytes: Bytes,
    aborted: Vec<AbortedTransaction>,
    pub has_more: bool,
}

impl Hosted {
    /// Whole batches in memory, from either tier.
    pub async fn read(
        &self,
        shard: &Shard,
        offset: Offset,
        isolation: Isolation,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<ReadBatches, PartitionError> {
        let item = ReadItem {
            key: self.key,
            offset,
            bytes_max,
            leader_epoch: self.leader_epoch,
            isolation,
        };
        let read = async {
            let read = shard
                .read_replica(&item, bytes_max, at_least_one, false)
                .await?
                .read;
            let mut parts = Vec::with_capacity(read.extents.len());
            for extent in read.extents {
                let bytes = extent.bytes::<<ShardDisk as Disk>::File>().await;
                parts.push(bytes.map_err(|error| PartitionError::Storage(error.to_string()))?);
            }
            Ok(ReadBatches {
                bytes: if parts.len() == 1 {
                    parts.remove(0)
                } else {
                    parts.concat().into()
                },
                aborted: read.aborted.unwrap_or_default(),
                has_more: read.has_more,
            })
        };
        shard.partitions().unless_stalled(self.key, read).await?
    }
}

/// Ends a member's wait. It may have been woken for records that it leaves to the next.
#[derive(Clone)]
pub(crate) struct StopWaiting(pub Text, pub Watcher);

impl PartitionCall for StopWaiting {
    const LANE: Lane = Lane::Read;
    type Item = PartitionKey;
    type Reply = ();

    fn key(key: &PartitionKey) -> PartitionKey {
        *key
    }

    fn start(self, shard: &Rc<Shard>, keys: Vec<PartitionKey>) -> Replies<()> {
        replies_now(keys.into_iter().map(|key| {
            if let Some(hosted) = shard.shares().get(&self.0, key) {
                hosted.waiting.borrow_mut().retain(|it| *it != self.1);
                hosted.wake_next(shard);
            }
        }))
    }

    fn stopping() {}
}

/// Applies acknowledgements at once, and replies when they are committed.
#[derive(Clone)]
pub(crate) struct Acknowledge(pub Text, pub Holder);

impl PartitionCall for Acknowledge {
    const LANE: Lane = Lane::Client;
    type Item = (PartitionKey, Vec<Acknowledgement>);
    type Reply = Result<(), ShareError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.0
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        let (config, now) = (shard.share_config(&self.0), monotonic_now());
        let apply = |(key, ranges): Self::Item| -> Result<_, ShareError> {
            let replica = shard.writable(key, false)?;
            let hosted = shard.shares().get(&self.0, key);
            let hosted = hosted.filter(|it| it.leader_epoch == replica.leader_epoch());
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
        Box::pin(async move {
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
        })
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping.into())
    }
}

impl Hosted {
    pub async fn wait_committed(&self, serial: u64) -> Result<(), ShareError> {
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

impl PartitionCall for Release {
    const LANE: Lane = Lane::Client;
    type Item = PartitionKey;
    type Reply = ();

    fn key(key: &PartitionKey) -> PartitionKey {
        *key
    }

    fn start(self, shard: &Rc<Shard>, keys: Vec<PartitionKey>) -> Replies<()> {
        let config = shard.share_config(&self.0);
        replies_now(keys.into_iter().map(|key| {
            if let Some(hosted) = shard.shares().get(&self.0, key) {
                hosted.with(shard, |it| {
                    it.window
                        .release_all(self.1, &config)
                        .then(|| it.request_write())
                });
                hosted.wake_next(shard);
            }
        }))
    }

    fn stopping() {}
}

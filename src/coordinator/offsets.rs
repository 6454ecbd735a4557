//! A group's committed offset for each partition, and its expiry.
//!
//! An offset that is part of a transaction is *pending* until the transaction ends. The offset that was written to the
//! log last wins, not the one whose transaction committed last:
//! ```text
//!   log     pending 5 (A) . pending 7 (B) . 8 . pending 9 (A) . commit of B . commit of A
//!   known   -               -               8   8               8             9
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use super::messages::{FetchedTopic, TopicPartitions};
use super::records::CommittedOffset;
use super::{GroupError, Text};
use ringmain_base::{PartitionIndex, ProducerId, ProducerSession, TimestampMs, TopicId};
use ringmain_protocol::marker::TransactionResult;

/// An offset's memory overhead, excluding its metadata.
pub(crate) const OFFSET_OVERHEAD_BYTES: usize = 160;
const TOPIC_OVERHEAD_BYTES: usize = 120;

/// The offsets of one group.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Offsets {
    by_topic: BTreeMap<Text, BTreeMap<PartitionIndex, Known>>,
    pending_count: usize,
    bytes: usize,
}

/// The committed and pending offsets of one partition. There is always at least one.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Known {
    committed: Option<CommittedOffset>,
    /// In log order; all are newer than `committed`.
    pending: Vec<Pending>,
    /// The id of the topic that the offsets were committed for. Earlier releases stored none.
    topic_id: Option<TopicId>,
    /// The coordinator's age at the last record, in seconds, rounded up.
    written_at_seconds: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pending {
    pub producer: ProducerSession,
    pub offset: CommittedOffset,
}

impl Known {
    fn bytes(&self) -> usize {
        let pending = self.pending.iter().map(|it| &it.offset);
        self.committed.iter().chain(pending).map(bytes_of).sum()
    }
}

/// Since when an offset counts as unused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnusedSince {
    Commit,
    Time(TimestampMs),
}

impl Offsets {
    pub fn is_empty(&self) -> bool {
        self.by_topic.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn known(&self, topic: &str, partition: PartitionIndex) -> Option<&Known> {
        self.by_topic.get(topic)?.get(&partition)
    }

    /// The committed offset of a partition.
    pub fn get(&self, topic: &str, partition: PartitionIndex) -> Option<&CommittedOffset> {
        self.known(topic, partition)?.committed.as_ref()
    }

    /// The id of the topic that the partition's offsets were committed for, if the log has it.
    pub(crate) fn topic_id(&self, topic: &str, partition: PartitionIndex) -> Option<TopicId> {
        self.known(topic, partition)?.topic_id
    }

    /// [`Self::topic_id`] of all partitions that have an offset, in order.
    pub(crate) fn topic_ids(
        &self,
    ) -> impl Iterator<Item = (&Text, PartitionIndex, Option<TopicId>)> {
        self.by_topic.iter().flat_map(|(topic, partitions)| {
            let partitions = partitions.iter();
            partitions.map(move |(partition, known)| (topic, *partition, known.topic_id))
        })
    }

    /// [`Self::topic_ids`] of one topic.
    pub(crate) fn topic_ids_of(
        &self,
        topic: &str,
    ) -> impl Iterator<Item = (PartitionIndex, Option<TopicId>)> {
        let partitions = self.by_topic.get(topic).into_iter().flatten();
        partitions.map(|(partition, known)| (*partition, known.topic_id))
    }

    pub(crate) fn has_topic(&self, topic: &str) -> bool {
        self.by_topic.contains_key(topic)
    }

    /// The offset that was written last, with its transaction if it is pending.
    pub fn newest(
        &self,
        topic: &str,
        partition: PartitionIndex,
    ) -> Option<(&CommittedOffset, Option<ProducerSession>)> {
        let known = self.known(topic, partition)?;
        match known.pending.last() {
            Some(pending) => Some((&pending.offset, Some(pending.producer))),
            None => Some((known.committed.as_ref()?, None)),
        }
    }

    /// The timestamp for a commit: `now`, unless a pending offset is from a clock that was ahead. [`Self::insert`]
    /// would otherwise treat the pending offset as the later one.
    pub(crate) fn commit_time(
        &self,
        topic: &str,
        partition: PartitionIndex,
        now: TimestampMs,
    ) -> TimestampMs {
        let known = self.has_pending().then(|| self.known(topic, partition));
        let pending = known.flatten().into_iter().flat_map(|it| &it.pending);
        pending.map(|it| it.offset.committed_at).fold(now, Ord::max)
    }

    /// Whether the partition has a committed or pending offset.
    pub fn knows(&self, topic: &str, partition: PartitionIndex) -> bool {
        self.known(topic, partition).is_some()
    }

    /// All partitions that have an offset, in order, with their committed and pending offsets.
    pub fn iter(
        &self,
    ) -> impl Iterator<Item = (&Text, PartitionIndex, Option<&CommittedOffset>, &[Pending])> {
        self.by_topic.iter().flat_map(|(topic, partitions)| {
            let partitions = partitions.iter();
            partitions.map(move |(partition, known)| {
                let committed = known.committed.as_ref();
                (topic, *partition, committed, known.pending.as_slice())
            })
        })
    }

    pub fn topics(&self) -> impl Iterator<Item = &Text> {
        self.by_topic.keys()
    }

    /// Changes a partition's entry, and removes it if it becomes empty.
    fn change(&mut self, topic: &Text, partition: PartitionIndex, act: impl FnOnce(&mut Known)) {
        if !self.by_topic.contains_key(topic) {
            self.bytes += TOPIC_OVERHEAD_BYTES + topic.len();
        }
        let partitions = self.by_topic.entry(topic.clone()).or_default();
        let known = partitions.entry(partition).or_default();
        self.bytes -= known.bytes();
        self.pending_count -= known.pending.len();
        act(known);
        self.pending_count += known.pending.len();
        self.bytes += known.bytes();
        if known.committed.is_none() && known.pending.is_empty() {
            partitions.remove(&partition);
        }
        if partitions.is_empty() {
            self.by_topic.remove(topic);
            self.bytes -= TOPIC_OVERHEAD_BYTES + topic.len();
        }
    }

    /// Applies an offset record at the coordinator's `age`. It replaces the offsets of another topic of the same name.
    pub fn replay(
        &mut self,
        (topic, partition): (&Text, PartitionIndex),
        topic_id: Option<TopicId>,
        offset: CommittedOffset,
        transaction: Option<ProducerSession>,
        age: Duration,
    ) {
        let ids = self.topic_id(topic, partition).zip(topic_id);
        if ids.is_some_and(|(former, new)| former != new) {
            self.remove(topic, partition);
        }
        match transaction {
            Some(producer) => self.insert_pending(topic, partition, Pending { producer, offset }),
            None => self.insert(topic, partition, offset),
        }
        let partitions = self.by_topic.get_mut(topic);
        if let Some(known) = partitions.and_then(|it| it.get_mut(&partition)) {
            let seconds = age.as_millis().div_ceil(1000);
            known.topic_id = topic_id;
            known.written_at_seconds = u32::try_from(seconds).unwrap_or(u32::MAX);
        }
    }

    /// Commits an offset, and drops older pending offsets. Newer pending offsets are kept: they may come first in the
    /// log if a crash interrupted its rewrite.
    pub fn insert(&mut self, topic: &Text, partition: PartitionIndex, offset: CommittedOffset) {
        self.change(topic, partition, |known| {
            let is_later = |it: &Pending| it.offset.committed_at > offset.committed_at;
            known.pending.retain(is_later);
            known.committed = Some(offset);
        });
    }

    /// Adds an offset that takes effect when its transaction is committed.
    pub fn insert_pending(&mut self, topic: &Text, partition: PartitionIndex, pending: Pending) {
        self.change(topic, partition, |known| {
            let producer = pending.producer.id;
            known.pending.retain(|it| it.producer.id != producer);
            known.pending.push(pending);
        });
    }

    pub fn has_pending(&self) -> bool {
        self.pending_count > 0
    }

    /// Commits or discards the pending offsets of a producer whose transaction has ended.
    pub fn end_transaction(&mut self, producer: ProducerId, result: TransactionResult) {
        let place = |known: &Known| {
            known
                .pending
                .iter()
                .position(|it| it.producer.id == producer)
        };
        let mut ended = Vec::new();
        for (topic, partitions) in &self.by_topic {
            let places = partitions
                .iter()
                .filter_map(|(partition, known)| Some((*partition, place(known)?)));
            ended.extend(places.map(|(partition, place)| (topic.clone(), partition, place)));
        }
        for (topic, partition, place) in ended {
            self.change(&topic, partition, |known| match result {
                TransactionResult::Abort => drop(known.pending.remove(place)),
                TransactionResult::Commit => {
                    // Older pending offsets are superseded, whatever the outcome of their transactions.
                    let last = known.pending.drain(..=place).next_back();
                    known.committed = last.map(|pending| pending.offset);
                }
            });
        }
    }

    pub fn remove(&mut self, topic: &Text, partition: PartitionIndex) {
        self.change(topic, partition, |known| *known = Known::default());
    }

    /// Returns the offsets of the requested partitions, or of all if none are named. With `must_be_stable`, an offset
    /// that may still change is an error (KIP-447).
    pub fn fetch(
        &self,
        topics: Option<Vec<TopicPartitions>>,
        must_be_stable: bool,
    ) -> Vec<FetchedTopic> {
        let fetch_one = |partition, known: Option<&Known>| {
            let offset = match known {
                Some(known) if must_be_stable && !known.pending.is_empty() => {
                    Err(GroupError::Unstable)
                }
                known => Ok(known.and_then(|known| known.committed.clone())),
            };
            (partition, offset)
        };
        let Some(topics) = topics else {
            let all = self.by_topic.iter().map(|(topic, partitions)| {
                let committed = partitions.iter().filter(|it| it.1.committed.is_some());
                FetchedTopic {
                    topic: topic.clone(),
                    partitions: committed
                        .map(|(it, known)| fetch_one(*it, Some(known)))
                        .collect(),
                }
            });
            return all.filter(|topic| !topic.partitions.is_empty()).collect();
        };
        let known = |requested: TopicPartitions| {
            let partitions = requested.partitions.into_iter();
            let find = |partition| fetch_one(partition, self.known(&requested.topic, partition));
            FetchedTopic {
                partitions: partitions.map(find).collect(),
                topic: requested.topic,
            }
        };
        topics.into_iter().map(known).collect()
    }

    /// The offsets that were unused for `retention_ms`, except those of topics in use and those that a transaction may
    /// replace.
    pub fn expired(
        &self,
        now: TimestampMs,
        retention_ms: i64,
        unused_since: UnusedSince,
        is_in_use: impl Fn(&str) -> bool,
    ) -> Vec<(Text, PartitionIndex)> {
        self.select(is_in_use, |offset, _| match offset.expires_at {
            Some(expires_at) => now >= expires_at,
            None => {
                let since = match unused_since {
                    UnusedSince::Commit => offset.committed_at,
                    UnusedSince::Time(since) => since,
                };
                now.0.saturating_sub(since.0) >= retention_ms
            }
        })
    }

    /// Like [`Self::expired`], by the coordinator's `age` instead of stored times. The group was in use until the age
    /// `used_until`.
    pub(crate) fn expired_by_age(
        &self,
        age: Duration,
        retention_ms: i64,
        used_until: Duration,
        is_in_use: impl Fn(&str) -> bool,
    ) -> Vec<(Text, PartitionIndex)> {
        self.select(is_in_use, |offset, written_at| {
            let (since, retention_ms) = match offset.expires_at {
                Some(at) => (written_at, at.0.saturating_sub(offset.committed_at.0)),
                None => (written_at.max(used_until), retention_ms),
            };
            age.saturating_sub(since).as_millis() as i128 >= retention_ms.into()
        })
    }

    /// `is_expired` gets an offset, and the coordinator's age when it was written.
    fn select(
        &self,
        is_in_use: impl Fn(&str) -> bool,
        is_expired: impl Fn(&CommittedOffset, Duration) -> bool,
    ) -> Vec<(Text, PartitionIndex)> {
        let mut expired = Vec::new();
        for (topic, partitions) in &self.by_topic {
            if is_in_use(topic) {
                continue;
            }
            for (partition, known) in partitions {
                let written_at = Duration::from_secs(known.written_at_seconds.into());
                let settled = known
                    .committed
                    .as_ref()
                    .filter(|_| known.pending.is_empty());
                if settled.is_some_and(|offset| is_expired(offset, written_at)) {
                    expired.push((topic.clone(), *partition));
                }
            }
        }
        expired
    }
}

fn bytes_of(offset: &CommittedOffset) -> usize {
    OFFSET_OVERHEAD_BYTES + offset.metadata.len()
}

//! The names of objects, below the prefix of `ringmain.tier.url`.
//!
//! ```text
//! CLUSTER_ID/TOPIC_ID/PARTITION/STAMP/BASE.log     batches, as in a segment file
//! CLUSTER_ID/TOPIC_ID/PARTITION/STAMP/BASE.meta    their index, aborted transactions and producers
//! CLUSTER_ID/TOPIC_ID/PARTITION/STAMP/manifest     all objects of the partition
//! CLUSTER_ID/TOPIC_ID/PARTITION/STAMP/claimed      empty; the leader is to delete the uploads that its metadata lacks
//! ```

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::manifest::Object;
use ringmain_base::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use ringmain_storage::log_manager::PartitionKey;

pub const MANIFEST: &str = "manifest";
pub const CLAIMED: &str = "claimed";

/// Names one attempt of a leader to change the manifest, so no key is written twice. A commit needs a higher stamp than
/// the one before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Stamp {
    /// The topic's generation. It rises when tiering is switched off, and with a restore.
    pub generation: u32,
    pub leader_epoch: LeaderEpoch,
    /// A sole replica keeps its leader epoch over a restart.
    pub broker_epoch: i64,
    pub serial: u64,
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (generation, serial) = (self.generation, self.serial);
        write!(
            f,
            "{generation}-{}-{}-{serial}",
            self.leader_epoch, self.broker_epoch
        )
    }
}

impl Stamp {
    /// `None` for a key that no leader has written.
    pub fn of_key(key: &str) -> Option<Self> {
        let mut numbers = key.rsplit('/').nth(1)?.splitn(4, '-');
        Some(Self {
            generation: numbers.next()?.parse().ok()?,
            leader_epoch: LeaderEpoch(numbers.next()?.parse().ok()?),
            broker_epoch: numbers.next()?.parse().ok()?,
            serial: numbers.next()?.parse().ok()?,
        })
    }
}

pub fn partition_of_key(key: &str) -> Option<PartitionIndex> {
    key.rsplit('/').nth(2)?.parse().ok()
}

/// The base offset of a `.log` or `.meta` object.
pub fn base_of_key(key: &str) -> Option<Offset> {
    let name = key.rsplit('/').next()?;
    let base = name.strip_suffix(".log").or(name.strip_suffix(".meta"))?;
    base.parse()
        .ok()
        .map(Offset)
        .filter(|it| *it >= Offset::ZERO)
}

/// A topic from which another one was restored. Its objects are read in place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Origin {
    pub cluster_id: String,
    pub topic_id: TopicId,
    /// The generation of the origin's objects.
    pub generation: u32,
    /// Whether its objects may be deleted.
    pub is_adopted: bool,
}

impl Origin {
    pub fn prefix(&self) -> String {
        topic_prefix(&self.cluster_id, self.topic_id)
    }
}

pub fn topic_prefix(cluster_id: &str, topic_id: TopicId) -> String {
    format!("{cluster_id}/{topic_id}")
}

/// Where the objects of one partition are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    pub cluster_id: Arc<str>,
    pub key: PartitionKey,
    pub generation: u32,
    /// Ordered by generation.
    pub origins: Vec<Origin>,
}

impl Place {
    pub fn manifest_key(&self, stamp: Stamp) -> String {
        format!("{}/{MANIFEST}", self.folder(stamp))
    }

    pub fn claimed_key(&self, stamp: Stamp) -> String {
        format!("{}/{CLAIMED}", self.folder(stamp))
    }

    /// `None` for a key of another generation: one that is being deleted, or that an origin began after the restore.
    pub fn stamp_of(&self, key: &str) -> Option<Stamp> {
        let stamp = Stamp::of_key(key)?;
        let mut origins = self.origins.iter();
        let is_current = stamp.generation == self.generation
            || origins.any(|it| it.generation == stamp.generation);
        (is_current && key.starts_with(&self.folder(stamp))).then_some(stamp)
    }

    /// Whether the key is of the current generation, and so not an origin's.
    pub fn is_own(&self, key: &str) -> bool {
        self.stamp_of(key)
            .is_some_and(|it| it.generation == self.generation)
    }

    pub fn log_key(&self, object: &Object) -> String {
        format!("{}/{:020}.log", self.folder(object.stamp), object.base.0)
    }

    pub fn meta_key(&self, object: &Object) -> String {
        format!("{}/{:020}.meta", self.folder(object.stamp), object.base.0)
    }

    /// The partition's own prefix, and those of the origins that are `wanted`.
    pub fn prefixes(&self, wanted: impl Fn(&Origin) -> bool) -> Vec<String> {
        let origins = self.origins.iter().filter(|it| wanted(it));
        let own = topic_prefix(&self.cluster_id, self.key.topic_id);
        let topics = origins.map(Origin::prefix).chain([own]);
        topics
            .map(|topic| format!("{topic}/{}", self.key.partition))
            .collect()
    }

    fn folder(&self, stamp: Stamp) -> String {
        let mut origins = self.origins.iter();
        let topic = match origins.find(|it| it.generation == stamp.generation) {
            Some(origin) => origin.prefix(),
            None => topic_prefix(&self.cluster_id, self.key.topic_id),
        };
        format!("{topic}/{}/{stamp}", self.key.partition)
    }
}

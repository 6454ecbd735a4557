//! Cluster links and their mirrors in the metadata image.
//!
//! ```text
//!   Copying --promote--> Draining --caught up--> Sealed --all leaders have reported--> Promoted
//!    ^ `------------------failover----------------^                                     |
//!    `--cut-- Fenced <--------------reverse, also of an ordinary topic------------------'
//! ```

pub mod reversal;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use reversal::{Cutover, REVERSAL_LEVEL, Reversal};
use ringmain_base::shared_map::SharedMap;
use ringmain_base::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};
use ringmain_config::client::SentProperties;
use ringmain_storage::log_manager::PartitionKey;

/// The first promotion raises a partition's leader epoch to this value, which no mirror reaches by elections. So a batch's
/// epoch alone shows, on every replica and in every recovery, whether a link or a client wrote it. See [`reversal`].
pub const PROMOTED_EPOCH: LeaderEpoch = LeaderEpoch(1_000_000_000);

/// The user's configuration of a link.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkSpec {
    /// `HOST:PORT[,HOST:PORT...]`
    pub source: String,
    pub client: SentProperties,
    pub topics: NameFilter,
    pub groups: NameFilter,
    pub copies_acls: bool,
    pub copies_quotas: bool,
    /// For all nodes together.
    pub throttle_bytes_per_second: Option<u64>,
    pub replication_factor: Option<i16>,
}

/// Patterns that match whole names. Without `include`, all names are included.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NameFilter {
    pub include: Vec<String>,
    pub exclude: Vec<String>,
}

impl NameFilter {
    pub const PATTERNS_MAX: usize = 1000;

    /// The pattern that matches only this topic. Of a topic name's characters, only the dot is special.
    pub(crate) fn literal(topic: &str) -> String {
        topic.replace('.', "\\.")
    }

    /// Does nothing if the filter is full.
    pub(crate) fn add_exclusion(&mut self, pattern: String) {
        let has_capacity = self.include.len() + self.exclude.len() < Self::PATTERNS_MAX;
        if has_capacity && !self.exclude.contains(&pattern) {
            self.exclude.push(pattern);
        }
    }

    /// Replaces each list that `changes` has.
    pub fn alter(&mut self, changes: Self) {
        if !changes.include.is_empty() {
            self.include = changes.include;
        }
        if !changes.exclude.is_empty() {
            self.exclude = changes.exclude;
            self.exclude.retain(|it| !it.is_empty());
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Link {
    pub spec: LinkSpec,
    pub source_cluster_id: String,
    /// Promotion of all topics was requested, so the link ends with its last mirror.
    pub is_closing: bool,
    /// Topics that were promoted or aborted, and are not mirrored again.
    pub released: BTreeSet<String>,
    /// Digests of the ACLs and quota entities that were copied from the source; the link removes no others. Once ACLs
    /// have been copied, the set also has the digest of the source's cluster id.
    pub copied_security: BTreeSet<u64>,
}

impl Link {
    /// Returns the topic filter after [`NameFilter::alter`]. Aborted topics stay excluded.
    pub fn altered_topics(&self, changes: NameFilter) -> NameFilter {
        let mut filter = self.spec.topics.clone();
        filter.alter(changes);
        let released = self.released.iter().map(|it| NameFilter::literal(it));
        for pattern in released.filter(|it| self.spec.topics.exclude.contains(it)) {
            filter.add_exclusion(pattern);
        }
        filter
    }
}

/// A topic that a link has created or taken over. This state lasts as long as the topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mirror {
    /// `None` once the link is deleted.
    pub link: Option<String>,
    /// Zero if the source has no topic ids.
    pub source_id: TopicId,
    pub phase: Phase,
    /// The mirror's creation time, or a later time up to which all partitions have committed the source's records.
    /// Records that the source had compacted by then do not count as missed.
    pub since_ms: i64,
    pub stops: BTreeMap<PartitionIndex, Stop>,
    pub skipping: Skipping,
    pub seals: BTreeMap<PartitionIndex, Seal>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reversal: Option<Box<Reversal>>,
}

/// The partitions that may skip records that they have missed. A first copy is recorded here because it must outlive
/// restarts and elections, and timestamps cannot tell it from an idle mirror.
///
/// It is stored as one list: the indexes of `once`, -1 if `first_copy` is known, and `-2 - index` for each partition in
/// `first_copy`. Release 0.2.0 rejects a new field, but preserves and ignores negative numbers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<i32>", into = "Vec<i32>")]
pub struct Skipping {
    /// Set by `link resume --skip`.
    pub once: BTreeSet<PartitionIndex>,
    /// The partitions that have never caught up. They skip deleted records, but not a missed tombstone.
    /// `None` in a mirror that 0.2.0 has created.
    pub first_copy: Option<BTreeSet<PartitionIndex>>,
}

/// Whether a partition has yet to catch up for the first time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FirstCopy {
    /// Treated as `Running` while the log has never had a record.
    #[default]
    Unknown,
    /// Records that the source deletes meanwhile are skipped, since a link created later would lack them too.
    Running,
    Done,
}

impl Skipping {
    pub fn first_copy_of(&self, partition: PartitionIndex) -> FirstCopy {
        match &self.first_copy {
            None => FirstCopy::Unknown,
            Some(running) if running.contains(&partition) => FirstCopy::Running,
            Some(_) => FirstCopy::Done,
        }
    }
}

impl From<Vec<i32>> for Skipping {
    fn from(stored: Vec<i32>) -> Self {
        let running = stored
            .iter()
            .copied()
            .filter(|it| *it < -1)
            .map(|it| -2 - it);
        Self {
            once: stored.iter().copied().filter(|it| *it >= 0).collect(),
            first_copy: stored.contains(&-1).then(|| running.collect()),
        }
    }
}

impl From<Skipping> for Vec<i32> {
    fn from(skipping: Skipping) -> Self {
        let mut stored = Self::new();
        if let Some(running) = skipping.first_copy {
            stored.extend(running.into_iter().rev().map(|it| -2 - it));
            stored.push(-1);
        }
        stored.extend(skipping.once);
        stored
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Phase {
    /// The topic is about to become a mirror. It accepts only transaction markers, and nothing in it is deleted.
    Fenced,
    Copying,
    /// Mirrors of one `request` are sealed together.
    Draining {
        request: i64,
        /// Groups that are active in this cluster need not have the source's offsets.
        #[serde(default)]
        keeps_local_offsets: bool,
    },
    Sealed,
    /// Partitions that are added later have never been mirrors.
    Promoted {
        partitions: PartitionIndex,
    },
}

impl Phase {
    pub(crate) fn promoted(partitions: usize) -> Self {
        let partitions = PartitionIndex::try_from(partitions).unwrap_or(PartitionIndex::MAX);
        Self::Promoted { partitions }
    }
}

/// Why a partition is copied no further until `link resume`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Stop {
    #[error(
        "the source has truncated its log below offset {end}, where this copy ends; keep the copy with `link failover --topic`, or delete the topic here to copy it again"
    )]
    Truncated { end: Offset },
    #[error(
        "the source has other records at offset {offset} than this copy; keep the copy with `link failover --topic`, or delete the topic here to copy it again"
    )]
    Diverged { offset: Offset },
    #[error(
        "the source has deleted offsets {end} to {} before they were copied; `link resume --skip` goes on behind them", .source_start.plus(-1)
    )]
    Outrun { end: Offset, source_start: Offset },
    #[error(
        "the source has compacted offset {offset} while this copy was behind for longer than delete.retention.ms, so a tombstone or a transaction's marker may be missed; raise that setting at the source and delete the topic here to copy it again, or accept it with `link resume --skip`"
    )]
    Compacted { offset: Offset },
}

/// A leader's confirmation that a partition accepts no more batches, and that its whole log is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seal {
    pub leader_epoch: LeaderEpoch,
    /// The end offset of the copied records. The transaction markers of the aborted transactions follow it.
    pub end: Offset,
    pub aborted_transactions: u32,
    /// The source's high watermark, as the leader last saw it.
    pub source_end: Option<Offset>,
    /// The CRC of the batch before `end`. A reversal compares it after retention or compaction has removed the batch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_crc: Option<u32>,
    /// The first offset of the aborted transactions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aborted_from: Option<Offset>,
}

impl Mirror {
    pub fn new(link: &str, source_id: TopicId, now: TimestampMs) -> Self {
        Self {
            link: Some(link.to_owned()),
            source_id,
            phase: Phase::Copying,
            since_ms: now.0,
            stops: BTreeMap::new(),
            skipping: Skipping::default(),
            seals: BTreeMap::new(),
            reversal: None,
        }
    }

    /// The last cutover, if the topic has ever been reversed.
    pub fn cutover(&self) -> Option<&Cutover> {
        self.reversal.as_ref()?.cutover.as_ref()
    }

    /// See [`Cutover::kept_below`].
    pub fn kept_below(&self, partition: PartitionIndex) -> Offset {
        let kept = self.cutover().and_then(|it| it.kept_below.get(&partition));
        kept.copied().unwrap_or_default()
    }

    /// How many of the topic's `partitions` were created as mirrors.
    pub(crate) fn first_mirrored(&self, partitions: usize) -> PartitionIndex {
        match (&self.reversal, self.phase) {
            (Some(reversal), _) => reversal.first_mirrored,
            (None, Phase::Promoted { partitions }) => partitions,
            (None, _) => PartitionIndex::try_from(partitions).unwrap_or(PartitionIndex::MAX),
        }
    }

    /// Whether the mirror accepts batches from the source.
    pub fn is_fetching(&self) -> bool {
        matches!(self.phase, Phase::Copying | Phase::Draining { .. })
    }

    /// The id of the drain request, if the mirror is draining.
    pub fn drain_request(&self) -> Option<i64> {
        match self.phase {
            Phase::Draining { request, .. } => Some(request),
            _ => None,
        }
    }

    pub fn is_promoted(&self) -> bool {
        matches!(self.phase, Phase::Promoted { .. })
    }
}

/// As the metadata log stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum LinkChange {
    LinkReplaced { name: String, link: Box<Link> },
    LinkRemoved(String),
    MirrorReplaced { id: TopicId, mirror: Mirror },
}

impl LinkChange {
    pub(crate) fn level(&self) -> u16 {
        let has_evidence = |it: &Seal| it.last_crc.is_some() || it.aborted_from.is_some();
        match self {
            Self::MirrorReplaced { mirror, .. }
                if mirror.reversal.is_some() || mirror.seals.values().any(has_evidence) =>
            {
                REVERSAL_LEVEL
            }
            _ => 2,
        }
    }
}

/// Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Links {
    links: Arc<BTreeMap<String, Arc<Link>>>,
    mirrors: SharedMap<TopicId, Arc<Mirror>>,
}

impl Links {
    pub fn get(&self, name: &str) -> Option<&Arc<Link>> {
        self.links.get(name)
    }

    /// Ordered by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&String, &Arc<Link>)> {
        self.links.iter()
    }

    pub fn mirror(&self, topic: TopicId) -> Option<&Mirror> {
        self.mirrors.get(&topic).map(|it| &**it)
    }

    /// The topic's mirror, unless it is promoted.
    pub fn unpromoted(&self, topic: TopicId) -> Option<&Mirror> {
        self.mirror(topic).filter(|it| !it.is_promoted())
    }

    pub fn mirrors_of(&self, link: &str) -> impl Iterator<Item = (TopicId, &Mirror)> {
        let mirrors = self.mirrors.iter().map(|(id, mirror)| (*id, &**mirror));
        mirrors.filter(move |(_, it)| it.link.as_deref() == Some(link))
    }

    /// Whether the partition's batches below [`PROMOTED_EPOCH`] come from a link.
    pub fn began_as_mirror(&self, key: PartitionKey) -> bool {
        (self.mirror(key.topic_id)).is_some_and(|it| key.partition < it.first_mirrored(usize::MAX))
    }

    /// Whether the partition is a mirror, or was one at its topic's last promotion.
    pub fn was_mirror(&self, key: PartitionKey) -> bool {
        self.mirror(key.topic_id).is_some_and(|it| match it.phase {
            Phase::Promoted { partitions } => key.partition < partitions,
            _ => true,
        })
    }

    /// Whether the link copies nothing any more.
    pub fn has_ended(&self, name: &str) -> bool {
        self.get(name).is_none_or(|it| it.is_closing)
            && !self.mirrors_of(name).any(|(_, it)| it.is_fetching())
    }

    pub(super) fn apply(&mut self, change: &LinkChange) {
        match change {
            LinkChange::LinkReplaced { name, link } => {
                Arc::make_mut(&mut self.links).insert(name.clone(), Arc::new(Link::clone(link)));
            }
            LinkChange::LinkRemoved(name) => drop(Arc::make_mut(&mut self.links).remove(name)),
            LinkChange::MirrorReplaced { id, mirror } => {
                self.mirrors.insert(*id, Arc::new(mirror.clone()));
            }
        }
    }

    pub(super) fn forget_topic(&mut self, id: TopicId) {
        self.mirrors.remove(&id);
    }

    /// The changes that rebuild these links on an image with the same topics and no links.
    pub(super) fn to_changes(&self) -> impl Iterator<Item = LinkChange> {
        let links = self.iter().map(|(name, link)| LinkChange::LinkReplaced {
            name: name.clone(),
            link: Box::new(Link::clone(link)),
        });
        let mirrors = self.mirrors.iter();
        links.chain(mirrors.map(|(id, mirror)| LinkChange::MirrorReplaced {
            id: *id,
            mirror: Mirror::clone(mirror),
        }))
    }
}

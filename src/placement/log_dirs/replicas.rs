//! The map from a node's replicas to its directories, and the choice of a directory for a new replica.
//!
//! A replica that is reassigned to other nodes keeps its entry until the next startup. If it returns, it must go to the
//! core that dropped it (`storage::log_manager::unassigned`).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::DirIndex;
use ringmain_base::placement::shard_of;
use ringmain_base::shared_map::SharedMap;
use ringmain_base::{NodeId, PartitionIndex, TopicId};
use ringmain_cluster::{MetadataImage, TopicImage};
use ringmain_storage::log_manager::PartitionKey;

/// For each topic, the directory of each partition.
pub(crate) type Rows = BTreeMap<TopicId, Vec<Option<DirIndex>>>;

/// Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Rows", into = "Rows")]
pub struct ReplicaDirs {
    topics: SharedMap<TopicId, Arc<Vec<Option<DirIndex>>>>,
    totals: Counts<DirIndex>,
}

impl From<Rows> for ReplicaDirs {
    fn from(rows: Rows) -> Self {
        let mut replicas = Self::default();
        replicas.apply(rows);
        replicas
    }
}

impl From<ReplicaDirs> for Rows {
    fn from(replicas: ReplicaDirs) -> Self {
        replicas.changes_since(&ReplicaDirs::default())
    }
}

/// A directory that may get a new replica.
#[derive(Debug, Clone, Copy)]
pub struct Candidate {
    pub dir: DirIndex,
    /// The same for directories that share a file system.
    pub file_system: usize,
    pub shard_count: u16,
    /// A full directory is chosen only if all are full.
    pub is_full: bool,
    /// It is chosen only if all are at least nearly full.
    pub is_nearly_full: bool,
    pub free_bytes: u64,
}

/// Partitions of one topic.
pub(crate) type Unplaced = (Arc<TopicImage>, Vec<PartitionIndex>);

impl ReplicaDirs {
    pub fn get(&self, key: PartitionKey) -> Option<DirIndex> {
        let partitions = self.topics.get(&key.topic_id)?;
        *partitions.get(usize::try_from(key.partition).ok()?)?
    }

    pub fn set(&mut self, key: PartitionKey, dir: DirIndex) {
        let Ok(index) = usize::try_from(key.partition) else {
            return;
        };
        let partitions = Arc::make_mut(self.topics.get_or_default(key.topic_id));
        partitions.resize(partitions.len().max(index + 1), None);
        if let Some(former) = partitions[index].replace(dir) {
            self.totals.remove(former);
        }
        self.totals.add(dir);
    }

    pub(crate) fn remove_topic(&mut self, topic: TopicId) {
        let row = self.topics.remove(&topic).unwrap_or_default();
        row.iter()
            .flatten()
            .for_each(|dir| self.totals.remove(*dir));
    }

    /// The rows that differ. A removed topic has an empty row.
    pub fn changes_since(&self, former: &Self) -> Rows {
        let changes = self
            .topics
            .differences(&former.topics, |old, new| old == new);
        let rows = changes
            .into_iter()
            .map(|(topic, _, row)| (topic, row.map(|it| it.to_vec()).unwrap_or_default()));
        rows.collect()
    }

    /// Applies the result of [`Self::changes_since`].
    pub(crate) fn apply(&mut self, changes: Rows) {
        for (topic, row) in changes {
            self.remove_topic(topic);
            row.iter().flatten().for_each(|dir| self.totals.add(*dir));
            if !row.is_empty() {
                self.topics.insert(topic, Arc::new(row));
            }
        }
    }

    pub fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.topics.iter().map(|(topic, _)| *topic)
    }

    pub fn iter(&self) -> impl Iterator<Item = (PartitionKey, DirIndex)> {
        self.topics().flat_map(|topic| self.of_topic(topic))
    }

    pub fn of_topic(&self, topic_id: TopicId) -> impl Iterator<Item = (PartitionKey, DirIndex)> {
        let partitions = self
            .topics
            .get(&topic_id)
            .into_iter()
            .flat_map(|it| it.iter());
        (0..).zip(partitions).filter_map(move |(partition, dir)| {
            let key = PartitionKey {
                topic_id,
                partition,
            };
            Some((key, (*dir)?))
        })
    }

    /// Gives each replica the directory that `change` returns, or none.
    pub fn remap(&mut self, change: impl Fn(PartitionKey, DirIndex) -> Option<DirIndex>) {
        for (key, dir) in std::mem::take(self).iter() {
            if let Some(dir) = change(key, dir) {
                self.set(key, dir);
            }
        }
    }

    /// The replicas that `image` assigns to the node and that need a directory. A replica that stays assigned keeps its
    /// directory even if that has failed, because in another it would come back empty.
    pub(crate) fn unplaced(
        &self,
        former: &MetadataImage,
        image: &MetadataImage,
        node: NodeId,
        has_failed: impl Fn(DirIndex) -> bool,
    ) -> Vec<Unplaced> {
        let needs_dir = |key: &PartitionKey| match self.get(*key) {
            _ if image.is_assigned_elsewhere(*key, node) => false,
            None => true,
            Some(dir) => has_failed(dir) && former.is_assigned_elsewhere(*key, node),
        };
        let topics = image.topics_changed_since(former).map(|topic| {
            let keys = topic.keys().filter(needs_dir);
            (Arc::clone(topic), keys.map(|it| it.partition).collect())
        });
        topics.filter(|it: &Unplaced| !it.1.is_empty()).collect()
    }

    /// Among the directories with a core that the replica may run on, and that are not nearly full, picks the file
    /// system and then the directory with the fewest replicas of its topic. Ties go to the directory in which its core
    /// has the fewest replicas of the topic, then to the file system and the directory with the fewest replicas, then to
    /// the one with the most free space.
    pub fn place(
        &mut self,
        unplaced: &[Unplaced],
        candidates: &[Candidate],
        fits_pools: impl Fn(&TopicImage, PartitionIndex, DirIndex) -> bool,
    ) {
        for (topic, partitions) in unplaced {
            let core_of = |key: PartitionKey, it: &Candidate| {
                let position = shard_of(key.topic_id, key.partition, it.shard_count);
                (it.dir, position.0)
            };
            let (mut of_dir, mut of_core) = (Counts::default(), Counts::default());
            for (key, dir) in self.of_topic(topic.id) {
                if let Some(candidate) = candidates.iter().find(|it| it.dir == dir) {
                    of_dir.add(dir);
                    of_core.add(core_of(key, candidate));
                }
            }
            for key in partitions.iter().map(|it| topic.key(*it)) {
                let best = candidates.iter().min_by_key(|it| {
                    let on_file_system = |counts: &Counts<DirIndex>| -> usize {
                        let alike = candidates
                            .iter()
                            .filter(|other| other.file_system == it.file_system);
                        alike.map(|it| counts.get(it.dir)).sum()
                    };
                    (
                        it.is_full,
                        !fits_pools(topic, key.partition, it.dir),
                        it.is_nearly_full,
                        on_file_system(&of_dir),
                        of_dir.get(it.dir),
                        of_core.get(core_of(key, it)),
                        on_file_system(&self.totals),
                        self.totals.get(it.dir),
                        Reverse(it.free_bytes),
                    )
                });
                if let Some(best) = best {
                    of_dir.add(best.dir);
                    of_core.add(core_of(key, best));
                    self.set(key, best.dir);
                }
            }
        }
    }
}

/// No count is zero.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Counts<K>(BTreeMap<K, usize>);

impl<K> Default for Counts<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> Counts<K> {
    fn add(&mut self, key: K) {
        *self.0.entry(key).or_default() += 1;
    }

    fn remove(&mut self, key: K) {
        if let Some(count) = self.0.remove(&key).filter(|count| *count > 1) {
            self.0.insert(key, count - 1);
        }
    }

    fn get(&self, key: K) -> usize {
        self.0.get(&key).copied().unwrap_or(0)
    }
}

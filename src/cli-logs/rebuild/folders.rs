//! What the partition folders of a node say about its topics, and about the directory of each replica.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use ringmain_base::compact::SortCompact;
use ringmain_base::{LeaderEpoch, NodeId, PartitionIndex, PartitionKey, TopicId};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::controller::validate_topic_name;
use ringmain_cluster::store::{MetadataFiles, RealFiles, io_error};
use ringmain_placement::log_dirs::{DirIndex, ReplicaDirs};
use ringmain_storage::names::parse_partition_folder;
use ringmain_storage::partition_files::{
    LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA, decode_leader_epochs, decode_partition_metadata,
};

/// A folder with a higher number is refused: it is more likely a dated copy than a partition.
const PARTITION_INDEX_MAX: PartitionIndex = 100_000;

pub struct FoundTopic {
    pub name: String,
    pub id: TopicId,
    /// By partition. `None` for one without a folder.
    pub last_epochs: Vec<Option<LeaderEpoch>>,
}

pub(super) struct Folders {
    ids: BTreeMap<String, TopicId>,
    by_key: BTreeMap<PartitionKey, Folder>,
}

struct Folder {
    dir: DirIndex,
    path: PathBuf,
    topic: String,
    partition: PartitionIndex,
    /// `None` if its `partition.metadata` cannot be read.
    id: Option<TopicId>,
}

impl Folders {
    /// Finds the folders of the topics in `image`. Without an image, finds those of every topic for which a folder has
    /// an id.
    pub fn find<'a>(
        dirs: impl Iterator<Item = &'a Path>,
        image: Option<&MetadataImage>,
    ) -> Result<Self, String> {
        let mut all = Vec::new();
        for (index, dir) in (0..).map(DirIndex).zip(dirs) {
            let names = RealFiles.list_dir(dir);
            let names = names.map_err(|error| io_error("list", dir, error).to_string())?;
            all.extend(names.iter().filter_map(|it| Folder::read(index, dir, it)));
        }
        all.sort_compact_by_key(|it| it.id.is_none());
        let mut ids = BTreeMap::new();
        for topic in image.iter().flat_map(|it| it.topics()) {
            ids.insert(topic.name.to_string(), topic.id);
        }
        let mut by_key = BTreeMap::<PartitionKey, Folder>::new();
        for folder in all {
            if let (None, Some(id)) = (image, folder.id)
                && *ids.entry(folder.topic.clone()).or_insert(id) != id
            {
                return Err(format!(
                    "the folders of `{}` have different topic ids in {PARTITION_METADATA}; move those of the deleted topic away",
                    folder.topic
                ));
            }
            let known = ids.get(&folder.topic).copied();
            if known.is_none() && image.is_none() && folder.has_records() {
                return Err(format!(
                    "{} has records, but no readable {PARTITION_METADATA}; put that file back, or move the folder away",
                    folder.path.display()
                ));
            }
            let Some(topic_id) = known.filter(|id| folder.id.is_none_or(|it| it == *id)) else {
                continue;
            };
            let key = PartitionKey {
                topic_id,
                partition: folder.partition,
            };
            match image {
                Some(image) if image.partition(key).is_none() => continue,
                None if key.partition > PARTITION_INDEX_MAX => {
                    let path = folder.path.display();
                    return Err(format!("{path} has too high a number; move it away"));
                }
                _ => {}
            }
            if let Some(other) = by_key.get(&key) {
                if folder.id.is_none() {
                    continue;
                }
                return Err(format!(
                    "{} and {} are the same partition; move the older one away",
                    other.path.display(),
                    folder.path.display()
                ));
            }
            by_key.insert(key, folder);
        }
        Ok(Self { ids, by_key })
    }

    /// A replica that the map lacks would begin empty in any directory, and could be elected.
    pub fn check_complete(&self, image: &MetadataImage, node: NodeId) -> Result<(), String> {
        for topic in image.topics() {
            for (key, partition) in topic.keys().zip(&topic.partitions) {
                if partition.replicas.contains(&node) && !self.by_key.contains_key(&key) {
                    return Err(format!(
                        "no directory has the folder {}-{}; give all of `log.dirs`",
                        topic.name, key.partition
                    ));
                }
            }
        }
        Ok(())
    }

    pub fn replica_dirs(&self) -> ReplicaDirs {
        let mut replicas = ReplicaDirs::default();
        for (key, folder) in &self.by_key {
            replicas.set(*key, folder.dir);
        }
        replicas
    }

    /// Ordered by name. `stored` may list partitions beyond a topic's last folder.
    pub fn topics(&self, stored: Option<&ReplicaDirs>) -> Vec<FoundTopic> {
        let mut counts = BTreeMap::<TopicId, PartitionIndex>::new();
        let stored = stored.iter().flat_map(|it| it.iter()).map(|(key, _)| key);
        for key in self.by_key.keys().copied().chain(stored) {
            let count = counts.entry(key.topic_id).or_default();
            *count = (*count).max(key.partition + 1);
        }
        let topics = self.ids.iter().map(|(name, &topic_id)| {
            let last_epoch = |partition| {
                let key = PartitionKey {
                    topic_id,
                    partition,
                };
                self.by_key.get(&key).map(Folder::last_epoch)
            };
            FoundTopic {
                name: name.clone(),
                id: topic_id,
                last_epochs: (0..counts[&topic_id]).map(last_epoch).collect(),
            }
        });
        topics.collect()
    }
}

impl Folder {
    fn read(dir: DirIndex, dir_path: &Path, name: &str) -> Option<Self> {
        let (topic, partition) = parse_partition_folder(name)?;
        let path = dir_path.join(name);
        let text = fs::read_to_string(path.join(PARTITION_METADATA)).unwrap_or_default();
        (path.is_dir() && validate_topic_name(topic).is_ok()).then(|| Self {
            dir,
            path,
            topic: topic.to_owned(),
            partition,
            id: decode_partition_metadata(&text).ok(),
        })
    }

    /// Also true if that cannot be determined.
    fn has_records(&self) -> bool {
        let names = RealFiles.list_dir(&self.path).ok();
        names.is_none_or(|all| all.iter().any(|it| it.ends_with(".log")))
    }

    fn last_epoch(&self) -> LeaderEpoch {
        let text = fs::read_to_string(self.path.join(LEADER_EPOCH_CHECKPOINT)).unwrap_or_default();
        let epochs = decode_leader_epochs(&text).unwrap_or_default();
        epochs.last().map_or(LeaderEpoch(0), |(epoch, _)| *epoch)
    }
}

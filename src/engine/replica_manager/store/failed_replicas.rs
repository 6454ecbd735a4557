//! The replicas in failed directories that a shard is responsible for.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use ringmain_base::{NodeId, PartitionKey, ShardId, TopicId};
use ringmain_cluster::MetadataImage;
use ringmain_observability::ShardMetrics;
use ringmain_placement::log_dirs::assignment::Assignment;
use ringmain_placement::log_dirs::failure::name_of;
use ringmain_placement::log_dirs::{DirIndex, LogDirs};

#[derive(Default)]
pub(crate) struct FailedReplicas {
    /// With their names.
    replicas: BTreeMap<PartitionKey, (DirIndex, String)>,
    /// `None` while no directory has failed.
    scan: Option<FailureScan>,
}

/// The inputs that the [`FailedReplicas`] were derived from.
struct FailureScan {
    /// The failure reason of each failed directory.
    reasons: BTreeMap<DirIndex, String>,
    rebuild_count: u64,
    assignment: Assignment,
}

impl FailedReplicas {
    pub fn contains(&self, key: PartitionKey) -> bool {
        self.replicas.contains_key(&key)
    }

    pub fn iter(&self) -> impl Iterator<Item = (PartitionKey, DirIndex)> {
        self.replicas.iter().map(|(key, (dir, _))| (*key, *dir))
    }

    /// While the set of failed directories is unchanged, it reads only changed topics.
    pub fn update(
        &mut self,
        dirs: &Arc<LogDirs>,
        image: &MetadataImage,
        (node, shard): (NodeId, ShardId),
        metrics: &ShardMetrics,
    ) {
        let reasons: BTreeMap<DirIndex, String> = dirs
            .iter()
            .filter_map(|(at, dir)| Some((at, dir.offline_reason()?)))
            .collect();
        let last = self.scan.take();
        if reasons.is_empty() {
            for (_, name) in take(&mut self.replicas).values() {
                metrics.partition_not_offline(name);
            }
            return;
        }
        let (rebuild_count, homes) = (dirs.rebuild_count(), dirs.homes());
        let assignment = Assignment {
            image: image.clone(),
            replicas: Arc::clone(&homes.replicas),
        };
        let (mut failed, mut former) = (take(&mut self.replicas), BTreeMap::new());
        let mut topics: Vec<TopicId> = Vec::new();
        match last.filter(|it| it.reasons == reasons && it.rebuild_count == rebuild_count) {
            Some(last) => {
                for topic in assignment.topics_changed_since(&last.assignment) {
                    let placed = last.assignment.replicas.of_topic(topic);
                    former.extend(placed.filter_map(|(key, _)| failed.remove_entry(&key)));
                    topics.push(topic);
                }
            }
            None => {
                former.append(&mut failed);
                topics.extend(homes.replicas.topics());
            }
        }
        for (key, index) in topics.iter().flat_map(|it| homes.replicas.of_topic(*it)) {
            if let Some(reason) = reasons.get(&index)
                && homes.home_of(key) == shard
                && let Some((_, partition)) = image.partition(key)
                && partition.replicas.contains(&node)
            {
                let known = former.remove(&key).map(|(_, name)| name);
                let name = known.unwrap_or_else(|| {
                    let name = name_of(image, key);
                    metrics.partition_offline(&name, reason);
                    name
                });
                failed.insert(key, (index, name));
            }
        }
        for (_, name) in former.values() {
            metrics.partition_not_offline(name);
        }
        self.replicas = failed;
        self.scan = Some(FailureScan {
            reasons,
            rebuild_count,
            assignment,
        });
    }
}

//! The status of each directory, for operators and for the planner.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use super::{DirIndex, LogDir, LogDirs};
use ringmain_base::NodeId;
use ringmain_cluster::MetadataImage;
use ringmain_cluster::planner::{Dir, FileSystems};
use ringmain_config::BrokerConfig;
use ringmain_protocol::dir_details::{DirDetails, FailedMove, ReassigningReplica};

static BOOT_ID: LazyLock<Option<String>> = LazyLock::new(|| {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(text.trim().to_owned()).filter(|it| !it.is_empty())
});

impl LogDir {
    /// A failed directory has no capacity.
    pub(super) fn load(&self, config: &BrokerConfig) -> Dir {
        let space = self.space().filter(|_| self.failure().is_none());
        let is_open = !config.disks.cordoned.contains(&self.path);
        let load = space.map(|it| Dir {
            released_bytes: self.removals.since(it.freed),
            ..Dir::new(it.total_bytes, it.reserved_bytes, it.free_bytes, is_open)
        });
        load.unwrap_or_default()
    }
}

impl LogDirs {
    /// By [`DirIndex`], so forgotten directories are included. `config` has the effective settings.
    pub fn file_systems(&self, config: &BrokerConfig) -> FileSystems {
        let dirs = self.dirs.iter().map(LogDir::latest);
        let described = dirs.map(|dir| {
            let space = dir.space().filter(|_| dir.failure().is_none());
            let size_bytes = space.map(|it| it.total_bytes);
            (dir.load(config), dir.device_number.zip(size_bytes))
        });
        FileSystems::new(&Vec::from_iter(described))
    }

    /// The replicas in one directory whose partitions are being reassigned.
    pub fn reassigning(
        self: &Arc<Self>,
        image: &MetadataImage,
        node: NodeId,
        dir: DirIndex,
    ) -> Vec<ReassigningReplica> {
        let homes = self.homes();
        let replicas = image.reassignments().filter_map(|(key, running)| {
            let (topic, partition) = image.partition(key)?;
            let is_here = partition.replicas.contains(&node) && homes.dir_of(key) == Some(dir);
            is_here.then(|| ReassigningReplica {
                topic: topic.name.to_string(),
                partition: key.partition,
                is_automatic: running.automatic.is_some(),
                activity: self.copies.activity(key),
            })
        });
        replicas.collect()
    }

    /// In the order of the directories. `config` has the effective settings.
    pub fn details(
        self: &Arc<Self>,
        image: &MetadataImage,
        config: &BrokerConfig,
    ) -> Vec<DirDetails> {
        let (homes, cordoned) = (self.homes(), config.disks.cordoned.clone());
        let details = self.iter().map(|(index, dir)| {
            (
                index,
                DirDetails {
                    id: dir.id.clone(),
                    device: dir.device_number,
                    boot_id: dir.device_number.and_then(|_| BOOT_ID.clone()),
                    holds_metadata: dir.has_metadata,
                    is_cordoned: cordoned.contains(&dir.path),
                    is_full: dir.space().is_some_and(|it| it.is_full),
                    reserved_bytes: dir.space().map_or(0, |it| it.reserved_bytes),
                    released_bytes: dir.load(config).released_bytes,
                    failure: dir.failure().map(str::to_owned),
                    ..DirDetails::default()
                },
            )
        });
        let mut details: BTreeMap<_, _> = details.collect();
        let mut failures = self.moves.failures();
        for topic in image.topics() {
            for (key, assigned) in topic.keys().zip(&topic.partitions) {
                if let Some(details) = homes.dir_of(key).and_then(|it| details.get_mut(&it))
                    && assigned.replicas.contains(&config.node_id)
                {
                    details.replica_count += 1;
                    let failed = failures.remove(&key).map(|reason| FailedMove {
                        partition: format!("{}-{}", topic.name, key.partition),
                        reason,
                    });
                    details.failed_moves.extend(failed);
                }
            }
        }
        details.into_values().collect()
    }
}

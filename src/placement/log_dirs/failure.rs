//! The consequences of a failed directory: whether the node can keep running, and when its replicas may restart empty.
//!
//! ```text
//!   failed --forget--> its replicas are out of ISR and ELR --> forgotten --> replaced, if an empty disk is at its path
//! ```
//! **Invariant:** a replica keeps its failed directory in the map until a committed image [releases](is_released) it.
//! In any other directory it would be opened empty, and could be elected.
//!
//! **Invariant:** a replica of a failed directory is opened elsewhere only once it has left the ISR and the ELR.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use futures_lite::future::{FutureExt, or, pending};

use super::{DirIndex, Homes, LogDir, LogDirs};
use ringmain_base::NodeId;
use ringmain_cluster::MetadataImage;
use ringmain_io::device::Device;
use ringmain_storage::log_manager::PartitionKey;

/// Resolves with `other`, or when one of the disks has stalled, resumed or failed since this call.
pub fn or_disk_change<'a>(
    other: impl Future<Output = ()>,
    devices: impl Iterator<Item = &'a Arc<Device>>,
) -> impl Future<Output = ()> {
    let changes = devices.fold(pending().boxed(), |any, it| or(any, it.changed()).boxed());
    or(other, changes)
}

/// Whether no other node is known to have all committed records.
pub fn is_last_copy(image: &MetadataImage, key: PartitionKey, node: NodeId) -> bool {
    let isr = image.partition(key).map_or(&[][..], |(_, it)| &it.isr);
    !isr.iter().any(|it| *it != node && image.is_active(*it))
}

/// Whether the controller has yet to act on the replica's failure. The controller does nothing for a sole replica.
pub fn is_unconfirmed(image: &MetadataImage, key: PartitionKey, node: NodeId) -> bool {
    let partition = image.partition(key);
    partition.is_some_and(|(_, it)| it.replicas.len() > 1 && it.isr.contains(&node))
}

/// Whether the replica may be opened empty.
pub fn is_released(image: &MetadataImage, key: PartitionKey, node: NodeId) -> bool {
    let (partition, states) = (image.partition(key), image.replica_states(key));
    partition.is_none_or(|(_, it)| it.replicas.len() == 1)
        || states.is_some_and(|it| it.awaits_rebuild(node))
}

/// Returns a name such as `topic-0`.
pub fn name_of(image: &MetadataImage, key: PartitionKey) -> String {
    let topic = image.topic_by_id(key.topic_id).map_or("", |it| &it.name);
    format!("{topic}-{}", key.partition)
}

impl Homes {
    /// The replicas in a directory that `image` assigns to the node.
    pub fn replicas_in(
        &self,
        dir: DirIndex,
        image: &MetadataImage,
        node: NodeId,
    ) -> Vec<PartitionKey> {
        let is_assigned = |key| {
            let partition = image.partition(key);
            partition.is_some_and(|(_, it)| it.replicas.contains(&node))
        };
        let all = self.replicas.iter();
        let own = all.filter(|(key, it)| *it == dir && is_assigned(*key));
        own.map(|(key, _)| key).collect()
    }
}

impl LogDir {
    /// The error message for the directory's replicas, if it has failed.
    pub fn offline_reason(&self) -> Option<String> {
        let (path, reason) = (self.path.display(), self.failure()?);
        Some(format!("its data directory {path} has failed: {reason}"))
    }

    /// Whether the disk is currently unresponsive, but has not failed yet.
    pub fn is_stalled(&self) -> bool {
        self.failure().is_none() && self.device.is_stalled()
    }

    /// Whether the directory's records must be reported to the controller as permanently lost.
    pub fn is_lost(&self) -> bool {
        self.is_lost.load(SeqCst)
    }

    pub fn set_lost(&self, is_lost: bool) {
        self.is_lost.store(is_lost, SeqCst);
    }

    pub(super) fn is_forgotten(&self) -> bool {
        self.is_forgotten.load(SeqCst)
    }
}

impl LogDirs {
    pub fn has_failures(&self) -> bool {
        self.iter().any(|(_, dir)| dir.failure().is_some())
    }

    /// Includes forgotten directories.
    pub fn has_had_failures(&self) -> bool {
        self.dirs.iter().any(|dir| dir.failure().is_some())
    }

    /// Returns the reason if the node must stop.
    pub fn fatal_failure(&self) -> Option<String> {
        let is_last = self.online().next().is_none();
        self.iter().find_map(|(_, dir)| {
            let (path, reason) = (dir.path.display(), dir.failure()?);
            let which = match dir.has_metadata {
                true => "which has the metadata",
                false => is_last.then_some("and every other one")?,
            };
            Some(format!(
                "the data directory {path}, {which}, has failed ({reason}); check the disk, then start the broker again"
            ))
        })
    }

    /// Takes a failed directory and its replicas, which must be released, out of the map. Blocks.
    pub fn forget_dir(&self, dir: DirIndex) -> io::Result<()> {
        let is_forgotten = &self.get(dir).is_forgotten;
        is_forgotten.store(true, SeqCst);
        let updated = self.update(|replicas| replicas.remap(|_, it| (it != dir).then_some(it)));
        updated.inspect_err(|_| is_forgotten.store(false, SeqCst))
    }

    /// Replaces a forgotten directory with a new one.
    pub fn replace(&self, dir: DirIndex, new: LogDir) {
        let former = self.get(dir);
        assert!(former.is_forgotten());
        assert!(former.successor.set(Box::new(new)).is_ok());
        self.replaced.notify_waiters();
    }

    /// Rises when replicas that were unplaced or in a forgotten directory are given a directory, and must be opened.
    pub fn rebuild_count(&self) -> u64 {
        self.rebuild_count.load(SeqCst)
    }

    pub fn count_rebuild(&self) {
        self.rebuild_count.fetch_add(1, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::{DirSpace, ReplicaDirs, file};
    use super::*;
    use ringmain_base::{ShardId, TopicId};
    use ringmain_cluster::store::RealFiles;
    use ringmain_config::{BrokerConfig, BrokerSettings};

    fn dir(id: &str, has_metadata: bool) -> LogDir {
        let path = format!("/{id}").into();
        LogDir::new(id.to_owned(), path, has_metadata, vec![ShardId(0)])
    }

    #[test]
    fn a_node_needs_its_metadata_and_one_directory() {
        for (with_metadata, failed, expected) in [
            (0, &[1][..], None),
            (0, &[0], Some("/a, which has the metadata")),
            (2, &[0], None),
            (2, &[0, 1], Some("/a, and every other one")),
        ] {
            let all = vec![dir("a", with_metadata == 0), dir("b", false)];
            let dirs = LogDirs::several(all, 1, "/".into(), ReplicaDirs::default());
            for index in failed {
                dirs.get(DirIndex(*index)).fail("broken".to_owned());
            }
            let fatal = dirs.fatal_failure();
            let is_expected = |it: &String| expected.is_some_and(|text| it.contains(text));
            assert_eq!(fatal.is_some(), expected.is_some(), "{failed:?}");
            assert!(fatal.iter().all(is_expected), "{fatal:?}");
        }
    }

    #[test]
    fn the_stored_map_drops_a_forgotten_directory_and_takes_its_replacement() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join("metadata")).unwrap();
        let (topic_id, mut replicas) = (TopicId::random(), ReplicaDirs::default());
        let key = |partition| PartitionKey {
            topic_id,
            partition,
        };
        (0..3).for_each(|it| replicas.set(key(it.into()), DirIndex(it)));
        let all = vec![dir("a", true), dir("b", false), dir("c", false)];
        let dirs = Arc::new(LogDirs::several(all, 1, home.path().to_owned(), replicas));
        let stored = || {
            let stored = file::read(&RealFiles, home.path()).unwrap();
            let id = |it: DirIndex| stored.directories[usize::from(it.0)].id.as_str();
            let ids = [0, 1, 2].map(|it| stored.replicas.get(key(it)).map_or("-", id));
            (stored.directories.len(), ids.concat())
        };
        dirs.get(DirIndex(1)).fail("broken".to_owned());
        dirs.forget_dir(DirIndex(1)).unwrap();
        assert_eq!(stored(), (2, "a-c".to_owned()));
        assert!(!dirs.has_failures());
        // A report names a replica's directory by its index.
        dirs.get(DirIndex(2)).set_space(Some(DirSpace {
            total_bytes: 9,
            ..DirSpace::default()
        }));
        let settings = BrokerSettings::from_static(Default::default());
        let loads = dirs
            .file_systems(&BrokerConfig::from_settings(settings).unwrap())
            .dirs;
        assert_eq!(
            Vec::from_iter(loads.iter().map(|it| it.total_bytes)),
            [0, 0, 9]
        );

        dirs.replace(DirIndex(1), dir("d", false));
        dirs.update(|it| it.set(key(1), DirIndex(1))).unwrap();
        assert_eq!(stored(), (3, "adc".to_owned()));
        assert_eq!(dirs.online().count(), 3);
    }
}

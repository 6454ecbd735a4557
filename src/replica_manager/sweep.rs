//! What a stop in the middle of a deletion leaves behind, put away before the shards start.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use tracing::{info, warn};

use crate::base::{NodeId, TopicId};
use crate::cluster::MetadataImage;
use crate::storage::core_folders;
use crate::storage::log_manager::PartitionKey;
use crate::storage::log_manager::damaged::key_of_copy;
use crate::storage::names::{folder_aside, is_folder_aside, parse_partition_folder};
use crate::storage::partition_files::{PARTITION_METADATA, decode_partition_metadata};

/// The name under which a folder is put aside whose topic does not exist.
pub fn stray_name(folder: &str) -> String {
    folder_aside(folder, uuid::Uuid::new_v4(), "-stray")
}

/// Removes folders that were marked for deletion, and puts folders aside whose topic the metadata
/// does not know: their name may be needed, and their records are not ours to drop.
///
/// # Errors
/// The data directory cannot be read.
pub fn sweep_data_dir(data_dir: &Path, image: &MetadataImage) -> io::Result<()> {
    core_folders::migrate_legacy(data_dir)?;
    for entry in std::fs::read_dir(data_dir)? {
        let path = entry?.path();
        let Some(name) = path.file_name().and_then(|name| name.to_str()) else {
            continue;
        };
        if !path.is_dir() {
            continue;
        }
        if is_folder_aside(name, "-delete") || is_profile_folder(name) {
            info!(dir = %path.display(), "removing what a deletion left behind");
            if let Err(error) = std::fs::remove_dir_all(&path) {
                warn!(dir = %path.display(), %error, "cannot remove a deleted partition");
            }
            continue;
        }
        let Some(topic_id) = topic_id_in(&path) else {
            continue;
        };
        if name.ends_with("-stray")
            || key_of_copy(name).is_some()
            || image.topic_by_id(topic_id).is_some()
        {
            continue;
        }
        let aside = path.with_file_name(stray_name(name));
        warn!(dir = %path.display(), aside = %aside.display(),
            "a folder belongs to a topic that does not exist; it is put aside, remove it when it is not needed");
        std::fs::rename(&path, &aside)?;
    }
    Ok(())
}

/// Marks for deletion the replicas that the shards had no time to drop: those of `deleted` topics, and those that were
/// reassigned to other nodes.
pub(crate) fn mark_dropped(
    data_dir: &Path,
    image: &MetadataImage,
    deleted: &BTreeSet<TopicId>,
    node: NodeId,
) -> io::Result<()> {
    for entry in std::fs::read_dir(data_dir)? {
        let path = entry?.path();
        if let Some(name) = path.file_name().and_then(|name| name.to_str())
            && let Some((topic, index)) = parse_partition_folder(name)
            && let Some(id) = topic_id_in(&path)
            && (deleted.contains(&id)
                || image.topic(topic).is_some_and(|it| {
                    it.id == id && image.is_assigned_elsewhere(it.key(index), node)
                }))
        {
            let marked = folder_aside(name, uuid::Uuid::new_v4(), "-delete");
            std::fs::rename(&path, data_dir.join(marked))?;
            std::fs::File::open(data_dir)?.sync_all()?;
        }
    }
    Ok(())
}

/// The folders of the replicas that the node has by `image`.
pub(crate) fn replica_folders(
    data_dir: &Path,
    image: &MetadataImage,
    node: NodeId,
) -> io::Result<Vec<(PartitionKey, PathBuf)>> {
    let mut folders = Vec::new();
    for entry in std::fs::read_dir(data_dir)? {
        let path = entry?.path();
        if let Some(name) = path.file_name().and_then(|name| name.to_str())
            && let Some((topic, index)) = parse_partition_folder(name)
            && let Some(topic) = image.topic(topic)
            && (topic.partition(index)).is_some_and(|it| it.replicas.contains(&node))
            && topic_id_in(&path) == Some(topic.id)
        {
            folders.push((topic.key(index), path));
        }
    }
    Ok(folders)
}

fn topic_id_in(folder: &Path) -> Option<TopicId> {
    let text = std::fs::read_to_string(folder.join(PARTITION_METADATA)).ok()?;
    decode_partition_metadata(&text).ok()
}

/// `profile.PID-delete`, which a killed `ringmain tune profile` of an earlier release left behind.
fn is_profile_folder(name: &str) -> bool {
    let id = name
        .strip_prefix("profile.")
        .and_then(|it| it.strip_suffix("-delete"));
    id.is_some_and(|id| id.parse::<u32>().is_ok())
}

//! Startup of a cluster's node with a damaged commit log. Any replica of the core may lack acknowledged records, so
//! each gets the empty file `incomplete`, which keeps it offline. What can still be read goes into the replicas'
//! folders before the commit log is overwritten.

use std::collections::HashSet;
use std::io;
use std::path::Path;

use super::{PartitionKey, StartupScan};
use crate::BatchView;
use crate::checkpoint::{MergedCheckpoint, PartitionCheckpoint};
use crate::commit::ReplayError;
use crate::commit::format::EntryKind;
use crate::commit::replay::salvaged::Remains;
use crate::error::{SALVAGE_ADVICE, is_unreadable};
use crate::names::{FileKind, file_name};
use crate::partition_files::{PARTITION_METADATA, encode_partition_metadata, replace_file};
use crate::truncation::{tag_checkpoint, untag_checkpoint};
use ringmain_io::disk::Disk;

/// The file is empty, or lists missing backlog files and backlog markers, one per line. It is removed once they are
/// restored.
pub const INCOMPLETE: &str = "incomplete";
/// A folder with a segment of the batches that were logged after the damage. `log salvage` reads them.
pub(crate) const AFTER_DAMAGE: &str = "after-damage";

/// Why a replica with the file [`INCOMPLETE`] is offline.
pub fn offline_reason(dir: &Path) -> String {
    format!(
        "a commit log or backlog file was damaged, so acknowledged records may be missing. The replica is rebuilt once another one leads. \
         If there is no other copy, stop the node and {SALVAGE_ADVICE}, with `--last-copy {}`",
        dir.file_name()
            .unwrap_or("TOPIC-PARTITION".as_ref())
            .display()
    )
}

/// `None` if the error does not show damage.
pub(super) fn describe(error: &ReplayError) -> Option<String> {
    match error {
        ReplayError::Damaged {
            file,
            position,
            reason,
        } => Some(format!(
            "the commit log {} is damaged at byte {position}: {reason}",
            file.display()
        )),
        ReplayError::Io { source, .. } if is_unreadable(source) => Some(error.to_string()),
        ReplayError::Io { .. } | ReplayError::Unknown { .. } => None,
    }
}

/// Marks the core's `replicas`, durably.
pub(super) async fn recover<D: Disk>(
    disk: &D,
    data_dir: &Path,
    mut checkpoints: MergedCheckpoint,
    replicas: &[(PartitionKey, String)],
    damage: &str,
) -> io::Result<StartupScan> {
    ringmain_base::log::error!(
        replicas = replicas.len(),
        "{damage}; the replicas that it may hold are offline until they are rebuilt"
    );
    let ids: HashSet<_> = replicas
        .iter()
        .map(|(key, _)| (key.topic_id, key.partition))
        .collect();
    let remains = Remains::read(disk, data_dir, &checkpoints, |topic_id, partition| {
        ids.contains(&(topic_id, partition))
    })
    .await?;
    for (key, folder) in replicas {
        let (id, dir) = ((key.topic_id, key.partition), data_dir.join(folder));
        disk.create_dir_all(&dir).await?;
        // Without `partition.metadata`, the folder would outlive its topic.
        if !disk
            .list_dir(&dir)
            .await?
            .iter()
            .any(|name| name == PARTITION_METADATA)
        {
            let text = encode_partition_metadata(key.topic_id);
            replace_file(disk, &dir, PARTITION_METADATA, text.as_bytes()).await?;
        }
        let mut batches = Vec::new();
        for entry in remains
            .after_damage
            .partitions
            .get(&id)
            .into_iter()
            .flatten()
        {
            if let EntryKind::Inline(bytes) = &entry.kind {
                batches.extend_from_slice(bytes);
            }
        }
        if let Ok(first) = BatchView::header(&batches) {
            let (dir, name) = (
                dir.join(AFTER_DAMAGE),
                file_name(first.base_offset(), FileKind::Log),
            );
            disk.create_dir_all(&dir).await?;
            replace_file(disk, &dir, &name, &batches).await?;
        }
        replace_file(disk, &dir, INCOMPLETE, &[]).await?;
        if let Some(checkpoint) = checkpoints.partitions.get_mut(&id) {
            *checkpoint = without_commit_log(checkpoint.clone());
        }
    }
    disk.sync_dir(data_dir).await?;
    Ok(StartupScan {
        checkpoints,
        logged: remains.before_damage,
    })
}

/// Lowers the checkpoint to what the segments hold, so that the replica opens if the operator accepts the loss.
fn without_commit_log(checkpoint: PartitionCheckpoint) -> PartitionCheckpoint {
    let (truncations, mut checkpoint) = untag_checkpoint(checkpoint);
    checkpoint.durable_offset = checkpoint.flushed_offset;
    checkpoint
        .snapshot
        .take_if(|(offset, _)| *offset > checkpoint.flushed_offset);
    tag_checkpoint(truncations, checkpoint)
}

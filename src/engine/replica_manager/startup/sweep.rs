//! Cleans up after deletions that a shutdown or crash interrupted, before the shards start.
//!
//! A replica's folder on another disk than the map names is an outdated copy, and is renamed to `-stray`. If it is the
//! only folder, it may have been moved by hand, and startup is refused. The exception is a replicated partition for
//! which the named directory has recorded no segment: a crash can lose such a new folder, so recovery creates it again.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringmain_base::log::{info, warn};

use crate::partition::flaw;
use ringmain_base::{NodeId, TopicId};
use ringmain_cluster::MetadataImage;
use ringmain_io::folders::{Folders, RealFolders};
use ringmain_placement::log_dirs::{DirIndex, LogDir, LogDirs, ReplicaDirs};
use ringmain_storage::dropped::{DROPPED_BELOW, NEXT_DROPPED_BELOW};
use ringmain_storage::log_manager::PartitionKey;
use ringmain_storage::log_manager::damaged::key_of_copy;
use ringmain_storage::names::{
    folder_aside, is_folder_aside, parse_file_name, parse_partition_folder,
};
use ringmain_storage::partition_files::{
    COMPACTION_CHECKPOINT, LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA, decode_partition_metadata,
};
use ringmain_storage::truncation::{PENDING_TRUNCATION, STAGED_SUFFIX, TRUNCATION};
use ringmain_storage::{core_folders, lost};

/// Returns the name under which the folder of a nonexistent topic is set aside.
pub(crate) fn stray_name(folder: &str) -> String {
    folder_aside(folder, uuid::Uuid::new_v4(), "-stray")
}

/// Removes folders that were marked for deletion, and sets aside folders whose topic is not in the metadata: their
/// names may be needed, but their records must not be deleted.
pub fn sweep_data_dir(data_dir: &Path, image: &MetadataImage) -> io::Result<()> {
    core_folders::migrate_legacy(data_dir)?;
    sweep::<RealFolders>(data_dir, image)
}

/// [`sweep_data_dir`] for a directory in the current layout.
pub fn sweep<F: Folders>(data_dir: &Path, image: &MetadataImage) -> io::Result<()> {
    for name in &F::list(data_dir)? {
        let path = data_dir.join(name);
        if !F::is_dir(&path) {
            continue;
        }
        if is_folder_aside(name, "-delete") || is_profile_folder(name) {
            info!(dir = %path.display(), "removing what a deletion left behind");
            if let Err(error) = F::remove_dir_all(&path) {
                warn!(dir = %path.display(), %error, "cannot remove a deleted partition");
            }
            continue;
        }
        let Some(topic_id) = topic_id_in::<F>(&path) else {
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
        F::rename(&path, &aside)?;
    }
    Ok(())
}

/// Marks for deletion the replicas that the shards had no time to drop: those of `deleted` topics, and those that were
/// reassigned to other nodes.
pub fn mark_dropped<F: Folders>(
    data_dir: &Path,
    image: &MetadataImage,
    deleted: &BTreeSet<TopicId>,
    node: NodeId,
) -> io::Result<()> {
    for name in &F::list(data_dir)? {
        let path = data_dir.join(name);
        if let Some((topic, index)) = parse_partition_folder(name)
            && let Some(id) = topic_id_in::<F>(&path)
            && (deleted.contains(&id)
                || image.topic(topic).is_some_and(|it| {
                    it.id == id && image.is_assigned_elsewhere(it.key(index), node)
                }))
        {
            let marked = folder_aside(name, uuid::Uuid::new_v4(), "-delete");
            F::rename(&path, &data_dir.join(marked))?;
            F::sync_dir(data_dir)?;
        }
    }
    Ok(())
}

/// Puts aside the partition folders without `partition.metadata` that no replica will open. A crash during a replica's
/// creation leaves one, which would block moves to its directory.
pub fn put_unowned_aside<F: Folders>(
    dirs: &Arc<LogDirs>,
    dir: DirIndex,
    image: &MetadataImage,
    node: NodeId,
) -> io::Result<()> {
    let (data_dir, homes) = (&dirs.get(dir).path, dirs.homes());
    for name in &F::list(data_dir)? {
        let Some((topic, index)) = parse_partition_folder(name) else {
            continue;
        };
        let is_owned = image.topic(topic).is_some_and(|topic| {
            (topic.partition(index)).is_some_and(|it| it.replicas.contains(&node))
                && homes.dir_of(topic.key(index)).is_none_or(|it| it == dir)
        });
        let path = data_dir.join(name);
        if is_owned || !F::list(&path).is_ok_and(|files| is_unfinished(&files)) {
            continue;
        }
        let aside = path.with_file_name(stray_name(name));
        match F::rename(&path, &aside) {
            Ok(()) => warn!(dir = %path.display(), aside = %aside.display(),
                "a folder has no {PARTITION_METADATA} and belongs to no replica; it is put aside, remove it when it is not needed"),
            Err(error) => warn!(dir = %path.display(), %error,
                "cannot put a folder aside that belongs to no replica"),
        }
    }
    Ok(())
}

/// A folder that has only foreign files belongs to another program.
fn is_unfinished(files: &[String]) -> bool {
    // Until a folder's first fsync, a crash may keep any of its files, also under their temporary names.
    const NAMES: [&str; 7] = [
        PARTITION_METADATA,
        LEADER_EPOCH_CHECKPOINT,
        COMPACTION_CHECKPOINT,
        TRUNCATION,
        PENDING_TRUNCATION,
        DROPPED_BELOW,
        NEXT_DROPPED_BELOW,
    ];
    let is_ours = |file: &String| {
        let file = file
            .trim_end_matches(".tmp")
            .trim_end_matches(STAGED_SUFFIX);
        NAMES.contains(&file) || parse_file_name(file).is_some()
    };
    files.iter().all(|it| it != PARTITION_METADATA)
        && (files.is_empty() || files.iter().any(is_ours))
}

/// Returns the folders of the replicas that `image` assigns to the node.
fn replica_folders<F: Folders>(
    data_dir: &Path,
    image: &MetadataImage,
    node: NodeId,
) -> io::Result<Vec<(PartitionKey, PathBuf)>> {
    let mut folders = Vec::new();
    for name in &F::list(data_dir)? {
        let path = data_dir.join(name);
        if let Some((topic, index)) = parse_partition_folder(name)
            && let Some(topic) = image.topic(topic)
            && (topic.partition(index)).is_some_and(|it| it.replicas.contains(&node))
            && topic_id_in::<F>(&path) == Some(topic.id)
        {
            folders.push((topic.key(index), path));
        }
    }
    Ok(folders)
}

fn topic_id_in<F: Folders>(folder: &Path) -> Option<TopicId> {
    let text = String::from_utf8(F::read(&folder.join(PARTITION_METADATA)).ok()?).ok()?;
    decode_partition_metadata(&text).ok()
}

/// `profile.PID-delete`, which a killed `ringmain tune profile` of an earlier release left behind.
fn is_profile_folder(name: &str) -> bool {
    let id = name
        .strip_prefix("profile.")
        .and_then(|it| it.strip_suffix("-delete"));
    id.is_some_and(|id| id.parse::<u32>().is_ok())
}

/// Compares the map with the folders. Returns the folders that are second copies of a replica.
///
/// A replica that was recreated while its former disk was absent leaves such a copy. The copy may be the only folder,
/// because a crash can lose the new folder until it has a segment. Recovery then recreates the new folder.
pub(crate) fn reconcile<F: Folders>(
    dirs: &[LogDir],
    replicas: &mut ReplicaDirs,
    image: &MetadataImage,
    node: NodeId,
) -> Result<Vec<(DirIndex, PathBuf)>, String> {
    let mut found: BTreeMap<PartitionKey, Vec<(DirIndex, PathBuf)>> = BTreeMap::new();
    for (index, dir) in (0..).map(DirIndex).zip(dirs) {
        let image = image.clone();
        let folders = attempt::<F, _>(dir, move |path| replica_folders::<F>(path, &image, node));
        for (key, folder) in folders.into_iter().flatten() {
            found.entry(key).or_default().push((index, folder));
        }
    }
    let (mut strays, mut durable) = (Vec::new(), BTreeMap::new());
    for (key, mut copies) in found {
        let home = replicas.get(key).unwrap_or(copies[0].0);
        replicas.set(key, home);
        let dir = &dirs[usize::from(home.0)];
        let mut is_required = || {
            let keys = durable
                .entry(home)
                .or_insert_with(|| durable_folders::<F>(dir));
            is_folder_required(image, key, keys.as_ref())
        };
        if dir.failure().is_none() && copies.iter().all(|(at, _)| *at != home) && is_required() {
            return Err(format!(
                "{} belongs in {}, whose commit log may have its newest records. No partition was changed; move the \
                 folder back, and then use `ringmain disk move` or `ringmain disk drain`",
                copies[0].1.display(),
                dir.path.display()
            ));
        }
        copies.retain(|(at, _)| *at != home);
        strays.extend(copies);
    }
    Ok(strays)
}

/// Whether the replica's folder must exist in its mapped directory, given that directory's [`lost::durable_folders`].
/// If so and it is missing, a folder elsewhere was moved by hand. With relaxed flushing, the durable set omits recent
/// writes, so a sole replica's only folder is never treated as an old copy.
pub fn is_folder_required(
    image: &MetadataImage,
    key: PartitionKey,
    durable: Option<&BTreeSet<PartitionKey>>,
) -> bool {
    let is_sole = image
        .partition(key)
        .is_some_and(|(_, it)| it.replicas.len() == 1);
    is_sole || durable.is_none_or(|it| it.contains(&key)) || flaw!(NewFolderRequired)
}

fn durable_folders<F: Folders>(dir: &LogDir) -> Option<BTreeSet<PartitionKey>> {
    attempt::<F, _>(dir, |path| {
        let read = async |disk: &F::Reader| lost::durable_folders(disk, path).await;
        Ok(F::with_reader(path, read))
    })?
}

/// Runs blocking work in one of several directories. Returns `None` if the directory has failed, earlier or during this
/// work.
pub fn attempt<F: Folders, T: Send + 'static>(
    dir: &LogDir,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Option<T> {
    let path = dir.path.clone();
    let output = F::run_on(&dir.device, &dir.path.join(".lock"), move || work(&path));
    let failed = |error: &io::Error| {
        dir.fail(error.to_string());
    };
    output.and_then(|it| it).inspect_err(failed).ok()
}

/// Must be called with the result of [`reconcile`], once the map is durable.
pub fn put_second_copies_aside<F: Folders>(dirs: &LogDirs, copies: Vec<(DirIndex, PathBuf)>) {
    for (index, folder) in copies {
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        let aside = folder.with_file_name(stray_name(&name));
        warn!(dir = %folder.display(), aside = %aside.display(),
            "this replica lies in another data directory; its old copy is put aside, remove it when it is not needed");
        attempt::<F, _>(dirs.get(index), move |_| F::rename(&folder, &aside));
    }
}

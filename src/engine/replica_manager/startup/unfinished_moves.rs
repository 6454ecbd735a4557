//! Finishes or restarts the moves between directories that the last run left (`storage::dir_moves`).

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use ringmain_base::log::info;

use super::sweep::{attempt, reconcile};
use ringmain_base::NodeId;
use ringmain_cluster::MetadataImage;
use ringmain_io::folders::Folders;
use ringmain_placement::log_dirs::failure::is_last_copy;
use ringmain_placement::log_dirs::{DirIndex, LogDir, LogDirs, ReplicaDirs};
use ringmain_storage::dir_moves::{Listing, Repair, key_of_future, plan_repairs, stray_of};
use ringmain_storage::log_manager::PartitionKey;
use ringmain_storage::truncation::TRUNCATION;

/// Brings the folders and the stored map into agreement, and requests the interrupted moves again. Also returns the
/// second copies of replicas, which are to be put aside once the map is saved.
pub fn recover_dirs<F: Folders>(
    dirs: Vec<LogDir>,
    shard_count: u16,
    metadata_dir: PathBuf,
    mut replicas: ReplicaDirs,
    image: &MetadataImage,
    node: NodeId,
) -> Result<(LogDirs, Vec<(DirIndex, PathBuf)>), String> {
    keep_partial_copies::<F>(&dirs, &replicas, image, node);
    let resumed = settle::<F>(&dirs, &replicas, image);
    let copies = reconcile::<F>(&dirs, &mut replicas, image, node)?;
    let dirs = LogDirs::several(dirs, shard_count, metadata_dir, replicas);
    for (key, target) in resumed {
        if let Some(topic) = image.topic_by_id(key.topic_id) {
            dirs.moves.resume(topic, key.partition, target);
        }
    }
    Ok((dirs, copies))
}

/// Sets aside partial copies of replicas whose only complete copy is in a failed directory. [`settle`] would delete
/// them.
fn keep_partial_copies<F: Folders>(
    dirs: &[LogDir],
    replicas: &ReplicaDirs,
    image: &MetadataImage,
    node: NodeId,
) {
    let at_risk = replicas.iter().filter(|(key, dir)| {
        dirs[usize::from(dir.0)].failure().is_some() && is_last_copy(image, *key, node)
    });
    let at_risk: BTreeSet<PartitionKey> = at_risk.map(|(key, _)| key).collect();
    if at_risk.is_empty() {
        return;
    }
    for dir in dirs {
        let at_risk = at_risk.clone();
        attempt::<F, _>(dir, move |dir| {
            for name in list::<F>(dir)?.names {
                let future = dir.join(&name);
                if key_of_future(&name).is_some_and(|key| at_risk.contains(&key))
                    && !F::list(&future)?.is_empty()
                {
                    F::rename(&future, &stray_of(&future))?;
                }
            }
            Ok(())
        });
    }
}

/// Returns the moves to restart, with their targets. An error fails its directory.
pub fn settle<F: Folders>(
    dirs: &[LogDir],
    replicas: &ReplicaDirs,
    image: &MetadataImage,
) -> Vec<(PartitionKey, DirIndex)> {
    let locate = |key: PartitionKey| {
        let (topic, _) = image.partition(key)?;
        let dir = &dirs[usize::from(replicas.get(key)?.0)];
        let folder = format!("{}-{}", topic.name, key.partition);
        Some((dir.path.clone(), folder))
    };
    // The later steps of a plan rely on the earlier ones, so a failure needs another plan.
    'planning: loop {
        let online = dirs.iter().filter(|dir| dir.failure().is_none());
        let listings: Vec<_> = online
            .filter_map(|dir| attempt::<F, _>(dir, list::<F>))
            .collect();
        let mut resumed = Vec::new();
        for repair in plan_repairs(&listings, locate) {
            let (Repair::Rename(path, _) | Repair::RemoveFile(path) | Repair::Resume(_, path)) =
                &repair;
            let at = dirs.iter().position(|it| path.parent() == Some(&it.path));
            let at = at.expect("repairs are in the listed directories");
            if let Repair::Resume(key, _) = &repair {
                resumed.push((*key, DirIndex(at as u16)));
            }
            if attempt::<F, _>(&dirs[at], move |dir| carry_out::<F>(&repair, dir)).is_none() {
                continue 'planning;
            }
        }
        return resumed;
    }
}

fn carry_out<F: Folders>(repair: &Repair, dir: &Path) -> io::Result<()> {
    match repair {
        Repair::Rename(from, to) => {
            info!(from = %from.display(), to = %to.display(), "renaming a folder of an interrupted move");
            F::rename(from, to)?;
        }
        Repair::RemoveFile(path) => F::remove_file(path)?,
        Repair::Resume(_, path) => F::create_dir(path)?,
    }
    F::sync_dir(dir)
}

fn list<F: Folders>(dir: &Path) -> io::Result<Listing> {
    let (mut names, mut sealed) = (BTreeSet::new(), BTreeSet::new());
    for name in F::list(dir)? {
        if key_of_future(&name).is_some()
            && F::list(&dir.join(&name))?.iter().any(|it| it == TRUNCATION)
        {
            sealed.insert(name.clone());
        }
        names.insert(name);
    }
    // A killed process may have left a rename that is not durable, and deleting the original relies on that rename.
    F::sync_dir(dir)?;
    Ok(Listing {
        dir: dir.to_owned(),
        names,
        sealed,
    })
}

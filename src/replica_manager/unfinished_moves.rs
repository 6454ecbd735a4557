//! Finishes or restarts the moves between directories that the last run left (`storage::dir_moves`).

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use tracing::info;

use super::preparing::attempt;
use crate::base::NodeId;
use crate::cluster::MetadataImage;
use crate::cluster::log_dirs::failure::is_last_copy;
use crate::cluster::log_dirs::{DirIndex, LogDir, ReplicaDirs};
use crate::storage::dir_moves::{Listing, Repair, key_of_future, plan_repairs, stray_of};
use crate::storage::log_manager::PartitionKey;
use crate::storage::truncation::TRUNCATION;

/// Puts aside what was copied of last copies whose directory has failed. [`settle`] would delete it.
pub(super) fn keep_partial_copies(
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
        attempt(dir, move |dir| {
            for name in list(dir)?.names {
                let future = dir.join(&name);
                if key_of_future(&name).is_some_and(|key| at_risk.contains(&key))
                    && fs::read_dir(&future)?.next().is_some()
                {
                    fs::rename(&future, stray_of(&future))?;
                }
            }
            Ok(())
        });
    }
}

/// Returns the moves that begin again, with their targets. An error fails its directory.
pub(super) fn settle(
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
        let listings: Vec<_> = online.filter_map(|dir| attempt(dir, list)).collect();
        let mut resumed = Vec::new();
        for repair in plan_repairs(&listings, locate) {
            let (Repair::Rename(path, _) | Repair::RemoveFile(path) | Repair::Resume(_, path)) =
                &repair;
            let at = dirs.iter().position(|it| path.parent() == Some(&it.path));
            let at = at.expect("repairs are in the listed directories");
            if let Repair::Resume(key, _) = &repair {
                resumed.push((*key, DirIndex(at as u16)));
            }
            if attempt(&dirs[at], move |dir| carry_out(&repair, dir)).is_none() {
                continue 'planning;
            }
        }
        return resumed;
    }
}

fn carry_out(repair: &Repair, dir: &Path) -> io::Result<()> {
    match repair {
        Repair::Rename(from, to) => {
            info!(from = %from.display(), to = %to.display(), "renaming a folder of an interrupted move");
            fs::rename(from, to)?;
        }
        Repair::RemoveFile(path) => fs::remove_file(path)?,
        Repair::Resume(_, path) => fs::create_dir(path)?,
    }
    File::open(dir)?.sync_all()
}

fn list(dir: &Path) -> io::Result<Listing> {
    let (mut names, mut sealed) = (BTreeSet::new(), BTreeSet::new());
    for entry in fs::read_dir(dir)? {
        let Ok(name) = entry?.file_name().into_string() else {
            continue;
        };
        if key_of_future(&name).is_some() && dir.join(&name).join(TRUNCATION).try_exists()? {
            sealed.insert(name.clone());
        }
        names.insert(name);
    }
    // A killed process may have left a rename that is not durable, and the original is deleted on the strength of it.
    File::open(dir)?.sync_all()?;
    Ok(Listing {
        dir: dir.to_owned(),
        names,
        sealed,
    })
}

//! Classifies each configured directory, and rejects a list that could lose data. Writes nothing.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ringmain_base::log::warn;

use super::{HeldDirs, Listed, Locks};
use ringmain_cluster::directory_check::{check_directory, check_further_directory, resolve};
use ringmain_cluster::identity::{
    DataDirectoryError, IDENTITY_FILE_NAME, Identity, SEVERAL_DIRS_FORMAT_VERSION,
    is_one_of_several, read_identity_file,
};
use ringmain_cluster::store::{RealFiles, has_records, read_image};
use ringmain_config::BrokerConfig;
use ringmain_io::device::within;
use ringmain_io::shortage::retry_blocking;
use ringmain_placement::log_dirs::absolute;
use ringmain_placement::log_dirs::file::{self, KnownDir, StoredDirs};
use ringmain_placement::log_dirs::survey::{Content, Role, survey};
use ringmain_storage::names::parse_partition_folder;

/// The contents found at a path.
enum DirContents {
    Blank,
    Unreadable(String),
    Ours {
        identity: Identity,
        is_one_of_several: bool,
        has_metadata: bool,
        has_replicas: bool,
    },
}

pub(super) fn inspect(config: &BrokerConfig) -> Result<HeldDirs, String> {
    let paths = config.log_dirs();
    if let [path] = paths.as_slice()
        && !is_one_of_several(path)
        && !needs_metadata_log_dir(config, path)
    {
        return Ok(HeldDirs {
            metadata_dir: path.clone(),
            listed: vec![Listed {
                path: path.clone(),
                content: Content::Metadata,
                role: Role::New,
            }],
            stored: None,
            locks: Locks::default(),
            io_timeout: config.disks.io_timeout,
        });
    }
    inspect_several(config, paths).map_err(|problem| format!("{problem}. Nothing was changed"))
}

/// With one directory in `log.dirs`, `metadata.log.dir` counts only for a node that is or was a dedicated controller.
fn needs_metadata_log_dir(config: &BrokerConfig, log_dir: &Path) -> bool {
    let is_ours = |dir: &Path| dir.join(IDENTITY_FILE_NAME).exists();
    config.disks.metadata_dir.clone().is_some_and(|wanted| {
        !is_ours(log_dir) && (!config.cluster.has_broker_role || is_ours(&wanted))
    })
}

fn inspect_several(config: &BrokerConfig, mut paths: Vec<PathBuf>) -> Result<HeldDirs, String> {
    let count = paths.len();
    let start_inspection = |path: &PathBuf| {
        let (path, config) = (path.clone(), config.clone());
        within(config.disks.io_timeout, move || look(&path, &config))
    };
    // First, so that nothing else touches a disk that hangs.
    let inspections: Vec<_> = paths.iter().map(start_inspection).collect();
    let responsive = |paths: &[PathBuf]| -> Vec<PathBuf> {
        let all = paths.iter().enumerate();
        let responds = |at: usize| inspections.get(at).is_none_or(Result::is_ok);
        all.filter(|(at, _)| responds(*at))
            .map(|(_, it)| it.clone())
            .collect()
    };
    let wanted = config.disks.metadata_dir.clone().map(|wanted| {
        let mut listed = paths.iter().zip(&inspections);
        let listed =
            listed.position(|(it, look)| *it == wanted || (look.is_ok() && is_same(it, &wanted)));
        listed.unwrap_or_else(|| {
            paths.push(wanted);
            count
        })
    });
    check_apart(&responsive(&paths[..count]))?;
    let all_responsive = responsive(&paths);
    let mut inspections = inspections.into_iter();
    let mut seen = Vec::new();
    for (index, path) in paths.iter().enumerate() {
        // Unless it is needed, `metadata.log.dir` may be anything, such as Kafka's.
        if index == count && seen.iter().any(DirContents::has_metadata) {
            break;
        }
        let look = inspections.next().unwrap_or_else(|| start_inspection(path));
        seen.push(look.unwrap_or_else(|error| Ok(DirContents::Unreadable(error.to_string())))?);
    }
    let at = find_metadata(&paths, &seen, wanted)?;
    if at == count {
        check_apart(&all_responsive)?;
    }
    let metadata_dir = paths[at].clone();
    if wanted.is_some_and(|wanted| wanted != at) {
        warn!(dir = %metadata_dir.display(), "`metadata.log.dir` has no effect: the metadata stays where it is");
    }
    let stored = match &seen[at] {
        DirContents::Ours {
            is_one_of_several: true,
            ..
        } => Some(file::read(&RealFiles, &metadata_dir)?),
        _ => None,
    };
    let content_of = |(index, seen): (usize, &DirContents)| match seen {
        _ if index == at => Content::Metadata,
        DirContents::Blank => Content::Blank,
        DirContents::Unreadable(reason) => Content::Unreadable(reason.clone()),
        DirContents::Ours {
            identity,
            has_replicas,
            ..
        } => Content::Data {
            id: identity.directory_id.clone(),
            has_replicas: *has_replicas,
        },
    };
    let contents = seen[..count].iter().enumerate().map(content_of);
    let texts = paths.iter().map(|it| absolute(it));
    let texts = texts.map(|it| it.to_string_lossy().into_owned());
    let contents: Vec<_> = texts.zip(contents).collect();
    let roles = match (&stored, &seen[at]) {
        (Some(stored), DirContents::Ours { identity, .. }) => {
            let counts = replica_counts(stored, &metadata_dir, identity);
            survey(&contents, &stored.directories, &counts)?
        }
        (
            _,
            DirContents::Ours {
                identity,
                has_replicas: true,
                ..
            },
        ) if at == count => {
            let only = KnownDir {
                id: identity.directory_id.clone(),
                path: metadata_dir.to_string_lossy().into_owned(),
                has_metadata: true,
            };
            survey(&contents, &[only], &[1])?
        }
        _ => survey(&contents, &[], &[])?,
    };
    let listed = paths.into_iter().zip(contents).zip(roles);
    let listed = listed.map(|((path, (_, content)), role)| Listed {
        path,
        content,
        role,
    });
    Ok(HeldDirs {
        metadata_dir,
        listed: listed.collect(),
        stored,
        locks: Locks::default(),
        io_timeout: config.disks.io_timeout,
    })
}

impl DirContents {
    fn has_metadata(&self) -> bool {
        matches!(self, Self::Ours { has_metadata, .. } if *has_metadata)
    }
}

fn is_same(one: &Path, other: &Path) -> bool {
    let inode = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    resolved(one) == resolved(other) || inode(one).is_some_and(|it| Some(it) == inode(other))
}

fn resolved(path: &Path) -> PathBuf {
    resolve(path).unwrap_or_else(|_| path.to_owned())
}

pub fn check_apart(paths: &[PathBuf]) -> Result<(), String> {
    for (index, one) in paths.iter().enumerate() {
        for other in &paths[..index] {
            let (shown, other_shown) = (one.display(), other.display());
            if is_same(one, other) {
                return Err(format!(
                    "`log.dirs` has the same directory twice, as {other_shown} and as {shown}; list it once"
                ));
            }
            for (inner, outer) in [(one, other), (other, one)] {
                if resolved(inner).starts_with(resolved(outer)) {
                    return Err(format!(
                        "the data directory {} is inside {}; choose directories that are beside each other",
                        inner.display(),
                        outer.display()
                    ));
                }
            }
        }
    }
    Ok(())
}

/// An I/O error does not prevent startup, because the disk may have failed.
fn look(path: &Path, config: &BrokerConfig) -> Result<DirContents, String> {
    let names = retry_blocking(|| fs::read_dir(path)).and_then(|entries| {
        let names = entries.map(|entry| Ok(entry?.file_name()));
        names.collect::<std::io::Result<Vec<_>>>()
    });
    let names = match names {
        Ok(names) => names,
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        Err(error) => return Ok(DirContents::Unreadable(error.to_string())),
    };
    let found = match read_identity_file(&RealFiles, path) {
        Ok(found) => found,
        Err(DataDirectoryError::Io { error, .. }) => {
            return Ok(DirContents::Unreadable(error.to_string()));
        }
        Err(DataDirectoryError::Unreadable { reason, .. }) => {
            return Ok(DirContents::Unreadable(format!(
                "its ringmain.json is damaged ({reason}), and `ringmain cluster rebuild-metadata` can rewrite it"
            )));
        }
        Err(error) => return Err(for_log_dirs(&error)),
    };
    check_further_directory(path).map_err(|error| for_log_dirs(&error))?;
    let Some((identity, format)) = found else {
        return Ok(DirContents::Blank);
    };
    if identity.node_id != config.node_id {
        return Err(format!(
            "the data directory {} is of node {}, but node.id is {}; take it out of `log.dirs`, or correct node.id",
            path.display(),
            identity.node_id,
            config.node_id
        ));
    }
    let mut names = names.iter().filter_map(|it| it.to_str());
    let has_replicas = names.any(|name| parse_partition_folder(name).is_some());
    let is_one_of_several = format == SEVERAL_DIRS_FORMAT_VERSION;
    Ok(DirContents::Ours {
        identity,
        is_one_of_several,
        has_metadata: !is_one_of_several || has_records(path).unwrap_or(false),
        has_replicas,
    })
}

/// Returns the index of the directory that has the metadata, or will get it.
fn find_metadata(
    paths: &[PathBuf],
    seen: &[DirContents],
    wanted: Option<usize>,
) -> Result<usize, String> {
    let ours = || {
        seen.iter().enumerate().filter_map(|(at, seen)| match seen {
            DirContents::Ours { identity, .. } => Some((at, identity)),
            _ => None,
        })
    };
    let Some((at, owner)) = ours().find(|(at, _)| seen[*at].has_metadata()) else {
        if let Some((at, _)) = ours().find(|(at, _)| file::path_in(&paths[*at]).exists()) {
            // This is the metadata directory, and only its `quorum.log` is missing.
            check_directory(&paths[at]).map_err(|it| for_log_dirs(&it))?;
        }
        if let Some((at, _)) = ours().next() {
            let unreadable = paths.iter().zip(seen).find_map(|(path, seen)| match seen {
                DirContents::Unreadable(reason) => Some(format!(" ({}: {reason})", path.display())),
                _ => None,
            });
            return Err(format!(
                "{} is one of several directories of this node, and none that is configured has the metadata{}; mount \
                 that disk, and list it in `log.dirs` or as `metadata.log.dir`. If it is lost for good: on a single \
                 node, restore its metadata/ from a backup, or run `ringmain cluster rebuild-metadata` on the remaining \
                 directories. In a cluster, run that with `--member` if only metadata/ is lost. Otherwise move their \
                 contents aside: the node then copies from the others, and loses the partitions that only it held",
                paths[at].display(),
                unreadable.unwrap_or_default()
            ));
        }
        let at = wanted.unwrap_or(0);
        return match &seen[at] {
            DirContents::Unreadable(reason) => Err(format!(
                "the directory {} cannot be used: {reason}; correct that, or choose another",
                paths[at].display()
            )),
            _ => Ok(at),
        };
    };
    for (other, identity) in ours().filter(|(other, _)| *other != at) {
        let (path, other_path) = (paths[at].display(), paths[other].display());
        if identity.cluster_id != owner.cluster_id {
            return Err(format!(
                "the data directory {other_path} is of the cluster {}, and {path} of the cluster {}; take the foreign \
                 one out of `log.dirs`",
                identity.cluster_id, owner.cluster_id
            ));
        }
        if seen[other].has_metadata() {
            return Err(format!(
                "both {path} and {other_path} have this node's metadata; take the older one out of `log.dirs`"
            ));
        }
    }
    Ok(at)
}

/// Returns the replica count of each known directory. The map also has replicas that have left the node since its last
/// startup.
fn replica_counts(stored: &StoredDirs, metadata_dir: &Path, identity: &Identity) -> Vec<usize> {
    let image = read_image(metadata_dir, &identity.cluster_id).ok();
    let mut counts = vec![0; stored.directories.len()];
    for (key, dir) in stored.replicas.iter() {
        let is_here = image.as_ref().is_none_or(|image| {
            let partition = image.partition(key);
            partition.is_some_and(|(_, it)| it.replicas.contains(&identity.node_id))
        });
        counts[usize::from(dir.0)] += usize::from(is_here);
    }
    counts
}

/// Rewrites the error's advice: for a single directory it suggests `--data-dir`, which would replace the whole list.
pub(super) fn for_log_dirs(error: &DataDirectoryError) -> String {
    let text = error.to_string().replace("Nothing was changed; ", "");
    text.replace("with --data-dir", "in `log.dirs`")
}

//! Finds what `log salvage` works on: a stopped node's data directories, and the replicas of each.

use std::fs::File;
use std::path::{Path, PathBuf};

use super::holder::holder;
use ringmain_base::{Offset, PartitionKey};
use ringmain_cluster::identity::{Identity, is_one_of_several, lock_checked, read_identity};
use ringmain_cluster::store::{RealFiles, read_image};
use ringmain_cluster::{MetadataImage, TopicImage};
use ringmain_command::{Failure, print_notice, require_owner};
use ringmain_engine::shard::coordinators::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use ringmain_placement::log_dirs::file;
use ringmain_storage::log_manager::damaged::key_of_copy;
use ringmain_storage::names::parse_partition_folder;
use ringmain_storage::partition_files::{PARTITION_METADATA, decode_partition_metadata};
use ringmain_storage::salvage::{Peers, Replica, SEGMENT_OFFSETS_MAX};

/// The `--last-copy` value that selects every partition.
const ALL: &str = "all";

pub(crate) struct DataDir {
    pub path: PathBuf,
    pub replicas: Vec<Replica>,
}

/// `last_copies` names the partitions that have no intact replica on another node. `copies` are copies of partition
/// folders to take records from.
pub(crate) fn find_replicas(
    dirs: &[PathBuf],
    last_copies: &[String],
    copies: &[PathBuf],
) -> Result<(MetadataImage, Vec<DataDir>), Failure> {
    let mut given: Vec<(&PathBuf, Identity)> = Vec::new();
    for dir in dirs {
        let identity = identity_of(dir)?;
        if given.iter().all(|it| it.1 != identity) {
            given.push((dir, identity));
        }
    }
    let Some((metadata_dir, own)) = given.iter().find(|it| it.0.join("metadata").is_dir()) else {
        return Err(Failure::usage(format!(
            "{} has no metadata/, which says what it should hold; of a node with several data directories, also give the one that has",
            dirs[0].display()
        )));
    };
    let is_foreign = |it: &Identity| (it.node_id, &it.cluster_id) != (own.node_id, &own.cluster_id);
    if let Some((other, _)) = given.iter().find(|it| is_foreign(&it.1)) {
        return Err(Failure::usage(format!(
            "{} and {} are of different nodes; salvage one node at a time",
            metadata_dir.display(),
            other.display()
        )));
    }
    let image = read_image(metadata_dir, &own.cluster_id).map_err(Failure::run)?;
    let map = is_one_of_several(metadata_dir).then(|| file::read(&RealFiles, metadata_dir));
    let map = map.transpose().map_err(Failure::run)?;
    if let Some(all) = map
        .as_ref()
        .map(|it| it.directories.len())
        .filter(|it| *it > given.len())
    {
        print_notice(&format!(
            "this node has {all} data directories; only those that you give are examined"
        ));
    }
    // Without an entry in the map, a replica has no folder yet.
    let is_in = |key, dir: &PathBuf, identity: &Identity| match &map {
        None => dir == *metadata_dir,
        Some(map) => (map.replicas.get(key))
            .and_then(|home| map.directories.get(usize::from(home.0)))
            .is_some_and(|home| match home.has_metadata {
                true => dir == *metadata_dir,
                false => home.id == identity.directory_id,
            }),
    };
    let copies = copies.iter().map(|it| Ok((key_of(it, &image)?, it)));
    let copies: Vec<_> = copies.collect::<Result<_, Failure>>()?;
    let replica_of = |topic: &TopicImage, key: PartitionKey| {
        let partition = topic.partition(key.partition)?;
        let nodes = &partition.replicas;
        let folder = format!("{}-{}", topic.name, key.partition);
        let own_copies = copies.iter().filter(|it| it.0 == key);
        nodes.contains(&own.node_id).then(|| Replica {
            key,
            peers: match last_copies.iter().any(|it| *it == folder || it == ALL) {
                _ if nodes.len() == 1 => Peers::None,
                true => Peers::GivenUp,
                false => Peers::MayBeWhole,
            },
            skipped_offsets: skipped_offsets(&image, topic),
            leader_epoch: partition.leader_epoch,
            consumed_below: Offset::ZERO,
            uploaded_below: image.tier(key).map(|it| it.end.offset).unwrap_or_default(),
            copies: own_copies.map(|it| it.1.clone()).collect(),
            folder,
        })
    };
    let mut found = Vec::new();
    for (dir, identity) in &given {
        let mut replicas = Vec::new();
        for topic in image.topics() {
            let keys = topic.keys().filter(|key| is_in(*key, dir, identity));
            replicas.extend(keys.filter_map(|key| replica_of(topic, key)));
        }
        let path = dir.to_path_buf();
        found.push(DataDir { path, replicas });
    }
    let replicas = || found.iter().flat_map(|it| &it.replicas);
    let is_unknown = |name: &&String| *name != ALL && replicas().all(|it| it.folder != **name);
    let unused = copies
        .iter()
        .find(|it| replicas().all(|own| own.key != it.0));
    let unused = unused.map(|it| it.1.display().to_string());
    match last_copies.iter().find(is_unknown).cloned().or(unused) {
        None => Ok((image, found)),
        Some(name) => Err(Failure::usage(format!(
            "these directories have no replica of {name}; name one such as orders-0, and give its data directory"
        ))),
    }
}

fn skipped_offsets(image: &MetadataImage, topic: &TopicImage) -> i64 {
    match &*topic.name {
        // No client keeps offsets into these two topics. An empty batch signals the loss to the transaction
        // coordinator.
        OFFSETS_TOPIC => 0,
        TRANSACTIONS_TOPIC => 1,
        // The cluster link copies the same records to the same offsets again.
        _ if image.links().unpromoted(topic.id).is_some() => 0,
        _ => SEGMENT_OFFSETS_MAX,
    }
}

/// Locks the directory, which keeps a broker from starting until the result is dropped.
pub(crate) fn lock(dir: &Path) -> Result<File, Failure> {
    require_owner(dir)?;
    let lock = lock_checked(dir).map_err(Failure::run)?;
    // A killed broker may have left writes that are not durable, and their other copy is about to be removed.
    rustix::fs::syncfs(&lock).map_err(Failure::run)?;
    Ok(lock)
}

fn identity_of(dir: &Path) -> Result<Identity, Failure> {
    let Some(identity) = read_identity(dir).map_err(Failure::run)? else {
        return Err(Failure::usage(format!(
            "{} has no ringmain.json; give the broker's data directory, not a partition's folder",
            dir.display()
        )));
    };
    match holder(dir) {
        None => Ok(identity),
        Some(holder) => Err(Failure::run(format!(
            "{holder} runs on {}; stop it first",
            dir.display()
        ))),
    }
}

/// Returns the partition of a folder, even one that was renamed to `-damaged` or `-stray`.
fn key_of(folder: &Path, image: &MetadataImage) -> Result<PartitionKey, Failure> {
    let name = folder.file_name().unwrap_or_default().to_string_lossy();
    let stray = name
        .strip_suffix("-stray")
        .and_then(|it| it.rsplit_once('.'));
    let name = stray.map_or(&*name, |it| it.0);
    let text = std::fs::read_to_string(folder.join(PARTITION_METADATA));
    let topic_id = text.ok().and_then(|it| decode_partition_metadata(&it).ok());
    let named = parse_partition_folder(name).zip(topic_id);
    let named = named.map(|((_, partition), topic_id)| PartitionKey {
        topic_id,
        partition,
    });
    let key = key_of_copy(name).or(named);
    key.filter(|it| image.partition(*it).is_some()).ok_or_else(|| {
        Failure::usage(format!(
            "{} is no folder of a partition of this cluster; give one that is named like orders-0 and has its {PARTITION_METADATA}",
            folder.display()
        ))
    })
}

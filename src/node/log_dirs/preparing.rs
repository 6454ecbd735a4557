//! Brings the directories' identities, the map of replicas and the folders up to date with the configuration and the
//! metadata. After a crash at any step, the next startup still succeeds.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use ringmain_base::log::{info, warn};

use super::{HeldDirs, Listed};
use ringmain_base::{ShardId, TopicId};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::identity::{
    BACKLOG_FORMAT_VERSION, Identity, SEVERAL_DIRS_FORMAT_VERSION, write_identity,
};
use ringmain_cluster::store::{RealFiles, remedy_for};
use ringmain_config::{BrokerConfig, format_cores};
use ringmain_engine::replica_manager::startup::sweep::{
    attempt, mark_dropped, put_second_copies_aside, put_unowned_aside, sweep_data_dir,
};
use ringmain_engine::replica_manager::startup::unfinished_moves;
use ringmain_engine::shard::broker_config;
use ringmain_io::device::within;
use ringmain_io::disk::Space;
use ringmain_io::folders::RealFolders;
use ringmain_io::mounts::mount_of;
use ringmain_io::topology::Topology;
use ringmain_placement::log_dirs::binding::bind;
use ringmain_placement::log_dirs::survey::{Content, Role};
use ringmain_placement::log_dirs::{
    DirIndex, DirSpace, LogDir, LogDirs, ReplicaDirs, ballast_of, file,
};
use ringmain_storage::checkpoint::core_dir;
use ringmain_storage::error::is_full;
use ringmain_storage::log_manager::PartitionKey;

/// What a node knows when it has joined its cluster.
pub(crate) struct Joined<'a> {
    /// The identity of the metadata directory.
    pub identity: Identity,
    pub image: &'a MetadataImage,
    pub deleted_topics: &'a BTreeSet<TopicId>,
    /// The core of each shard.
    pub cores: &'a [usize],
    pub config: &'a BrokerConfig,
}

impl HeldDirs {
    pub(crate) fn prepare(&self, joined: &Joined) -> Result<Arc<LogDirs>, String> {
        let node = joined.identity.node_id;
        self.release_ballast();
        let dirs = match self.listed.as_slice() {
            [only] if only.content == Content::Metadata => self.prepare_single(joined)?,
            _ => self.prepare_several(joined)?,
        };
        for (index, dir) in dirs.online() {
            let all = Arc::clone(&dirs);
            let (image, deleted) = (joined.image.clone(), joined.deleted_topics.clone());
            let sweep = move |path: &Path| {
                mark_dropped::<RealFolders>(path, &image, &deleted, node)
                    .and_then(|()| sweep_data_dir(path, &image))
                    .and_then(|()| put_unowned_aside::<RealFolders>(&all, index, &image, node))
            };
            match dirs.has_map() {
                true => attempt::<RealFolders, _>(dir, sweep).unwrap_or(()),
                false => sweep(&dir.path)
                    .map_err(|error| cannot("read the data directory", &dir.path, error))?,
            }
        }
        Ok(dirs)
    }

    /// Ignores errors. The first write that needs the disk reports them.
    fn release_ballast(&self) {
        for listed in self.listed.iter().filter(|it| !it.has_failed()) {
            let ballast = ballast_of(&listed.path, 0);
            if let Ok(Ok(true)) = within(self.io_timeout, move || ballast.release_for_startup()) {
                warn!(dir = %listed.path.display(),
                    "the disk is full, so the startup uses the space of its ballast file; delete topics or other files");
            }
        }
    }

    /// Whether the stored map names exactly the listed directories.
    fn are_all_known(&self) -> bool {
        let stored = self.stored.as_ref();
        stored.is_some_and(|it| it.directories.len() == self.listed.len())
            && self.listed.iter().all(|it| it.role != Role::New)
    }

    /// A node that is back to one directory needs no replica map, so releases without multi-disk support can open it
    /// again.
    fn prepare_single(&self, joined: &Joined) -> Result<Arc<LogDirs>, String> {
        let (path, identity) = (&self.metadata_dir, &joined.identity);
        if self.stored.is_some() {
            // The last move off the other directories may be committed, and its folder not renamed yet.
            let dir = [LogDir::new(String::new(), path.clone(), true, Vec::new())];
            let dir = dir.map(|it| it.with_timeout(joined.config));
            unfinished_moves::settle::<RealFolders>(
                &dir,
                &self.known_replicas(joined),
                joined.image,
            );
            if let Some(reason) = dir[0].failure() {
                return Err(cannot("use", path, io::Error::other(reason)));
            }
            write_identity(&RealFiles, path, identity, BACKLOG_FORMAT_VERSION)
                .map_err(|error| error.to_string())?;
            // Only format 4 reads the map, so a failed removal is harmless.
            let _ = fs::remove_file(file::path_in(path));
        }
        let (id, shard_count) = (identity.directory_id.clone(), joined.cores.len() as u16);
        let dirs = LogDirs::single(id, path.clone(), device_of(path), shard_count);
        Ok(Arc::new(dirs))
    }

    fn prepare_several(&self, joined: &Joined) -> Result<Arc<LogDirs>, String> {
        let (identity, image) = (&joined.identity, joined.image);
        let (dirs, strays) = unfinished_moves::recover_dirs::<RealFolders>(
            self.bind_cores(joined),
            joined.cores.len() as u16,
            self.metadata_dir.clone(),
            self.known_replicas(joined),
            image,
            identity.node_id,
        )?;
        let dirs = Arc::new(dirs);
        let map_path = file::path_in(&self.metadata_dir);
        let raise = |path: &Path, directory_id: &str| {
            let identity = Identity {
                directory_id: directory_id.to_owned(),
                ..identity.clone()
            };
            write_identity(&RealFiles, path, &identity, SEVERAL_DIRS_FORMAT_VERSION)
                .map_err(|error| error.to_string())
        };
        // Write the identities first: a directory that is in the map but has no identity would count as failed. The map
        // takes effect once the metadata directory has format 4.
        for (listed, (_, dir)) in self.listed.iter().zip(dirs.iter()) {
            if listed.role == Role::New && listed.content == Content::Blank {
                raise(&dir.path, &dir.id)?;
            }
        }
        match dirs.update(|_| ()) {
            // The next startup would derive the same map from the stored one.
            Err(error) if is_full(&error) && self.are_all_known() => {
                // A killed process may not have flushed its last line.
                let _ = fs::File::open(&map_path).and_then(|it| it.sync_data());
            }
            saved => saved.map_err(|error| cannot("write", &map_path, error))?,
        }
        if self.stored.is_none() {
            raise(&self.metadata_dir, &identity.directory_id)?;
        }
        put_second_copies_aside::<RealFolders>(&dirs, strays);
        announce(&dirs, joined.cores);
        let in_force = broker_config(image, joined.config);
        dirs.place_new(
            &MetadataImage::empty(""),
            image,
            in_force.as_ref().unwrap_or(joined.config),
        )
        .map_err(|error| cannot("write", &map_path, error))?;
        Ok(dirs)
    }

    fn bind_cores(&self, joined: &Joined) -> Vec<LogDir> {
        let topology = Topology(Path::new("/sys"));
        let usable = self.listed.iter().filter(|it| !it.has_failed());
        let devices: Vec<_> = usable.map(|it| (&it.path, device_of(&it.path))).collect();
        warn_of_shared_disks(topology, &devices);
        let node_of_core = |core: &usize| {
            topology
                .node_of_core(*core)
                .filter(|_| joined.config.unpinned_shards.is_none())
        };
        let core_nodes: Vec<_> = joined.cores.iter().map(node_of_core).collect();
        let disk_nodes = devices
            .iter()
            .map(|(_, it)| topology.node_of_device((*it)?));
        let mut bound = bind(&core_nodes, &disk_nodes.collect::<Vec<_>>()).into_iter();
        let known = self.stored.as_ref().map_or(&[][..], |it| &it.directories);
        let dir_of = |listed: &Listed| {
            let id = match (&listed.content, &listed.role) {
                (Content::Metadata, _) => joined.identity.directory_id.clone(),
                (_, Role::Known(at) | Role::Failed { known: at, .. }) => known[*at].id.clone(),
                (Content::Data { id, .. }, Role::New) => id.clone(),
                (_, Role::New) => TopicId::random().to_string(),
            };
            let (path, has_metadata) = (listed.path.clone(), listed.content == Content::Metadata);
            if let Role::Failed { reason, .. } = &listed.role {
                let dir = LogDir::new(id, path, has_metadata, Vec::new());
                dir.fail(reason.clone());
                return dir;
            }
            let dir = LogDir::new(id, path, has_metadata, bound.next().unwrap_or_default());
            let dir = dir.with_timeout(joined.config);
            let device = attempt::<RealFolders, _>(&dir, |path| Ok(device_of(path))).flatten();
            let dir = dir.on_device(device);
            dir.set_space(
                attempt::<RealFolders, _>(&dir, |path| Ok(Space::of(path).ok()))
                    .flatten()
                    .map(|it| DirSpace {
                        total_bytes: it.total_bytes,
                        free_bytes: it.free_bytes,
                        reserved_bytes: it.reserved_bytes,
                        ..DirSpace::default()
                    }),
            );
            dir
        };
        self.listed.iter().map(dir_of).collect()
    }

    /// Returns the previous run's map with this run's directory indexes, without the replicas that have left the node.
    fn known_replicas(&self, joined: &Joined) -> ReplicaDirs {
        let is_gone = |key: PartitionKey| {
            joined.deleted_topics.contains(&key.topic_id)
                || (joined.image).is_assigned_elsewhere(key, joined.identity.node_id)
        };
        let find = |is_it: &dyn Fn(&Listed) -> bool| {
            let position = self.listed.iter().position(is_it)?;
            Some(DirIndex(position as u16))
        };
        if let Some(stored) = &self.stored {
            let mut replicas = stored.replicas.clone();
            replicas.remap(|key, dir| {
                let known = usize::from(dir.0);
                let dir = find(&|it| {
                    matches!(it.role, Role::Known(at) | Role::Failed { known: at, .. } if at == known)
                });
                dir.filter(|_| !is_gone(key))
            });
            return replicas;
        }
        // A node that had one directory has all its replicas there, even if some exist only in the commit logs.
        let mut replicas = ReplicaDirs::default();
        if let Some(dir) = find(&|it| it.content == Content::Metadata)
            && core_dir(&self.metadata_dir, ShardId(0)).exists()
        {
            let keys = joined.image.topics().flat_map(|topic| topic.keys());
            keys.filter(|key| !is_gone(*key))
                .for_each(|key| replicas.set(key, dir));
        }
        replicas
    }
}

/// The device number of the path's file system. On btrfs, `stat` gives each subvolume its own, although they share their
/// space, so the number comes from the mount table.
pub(super) fn device_of(path: &Path) -> Option<rustix::fs::Dev> {
    let own = rustix::fs::stat(path).ok()?.st_dev;
    let of_btrfs = || {
        let mount = mount_of(path).filter(|it| it.fs_type == "btrfs")?;
        let (major, minor) = mount.majmin.split_once(':')?;
        Some(rustix::fs::makedev(
            major.parse().ok()?,
            minor.parse().ok()?,
        ))
    };
    Some(of_btrfs().unwrap_or(own))
}

fn warn_of_shared_disks(topology: Topology, devices: &[(&PathBuf, Option<rustix::fs::Dev>)]) {
    let known = devices.iter().filter_map(|(path, device)| {
        let device = (*device)?;
        Some((path, device, topology.disks_of(device)))
    });
    let known: Vec<_> = known.collect();
    for (index, (path, device, disks)) in known.iter().enumerate() {
        let mut earlier = known[..index].iter();
        if let Some((other, ..)) = earlier.find(|it| it.1 == *device || !it.2.is_disjoint(disks)) {
            warn!(
                "the data directories {} and {} are on the same device, so they share its speed and fail together; \
                 check that the disks are mounted, or list one directory for each",
                other.display(),
                path.display()
            );
        }
    }
}

fn announce(dirs: &Arc<LogDirs>, cores: &[usize]) {
    let homes = dirs.homes();
    for (index, dir) in dirs.online() {
        let replicas = homes.replicas.iter().filter(|it| it.1 == index).count();
        let (path, id) = (dir.path.display(), &dir.id);
        let own = dir.shards.iter().map(|it| cores[usize::from(it.0)]);
        let cores = format_cores(&own.collect::<Vec<_>>());
        info!(dir = %path, id, replicas, cores, "using a data directory");
    }
}

fn cannot(action: &str, path: &Path, error: io::Error) -> String {
    let remedy = remedy_for(&error);
    format!("cannot {action} {}: {error}{remedy}", path.display())
}

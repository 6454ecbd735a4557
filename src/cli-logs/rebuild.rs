//! Rewrites the metadata files of a stopped node that are missing or damaged, from what its directories still hold.
//!
//! | File | Rebuilt from | Lost |
//! |---|---|---|
//! | `ringmain.json` | The other two | Nothing |
//! | `metadata/replica-dirs` | Where the partition folders are | Nothing |
//! | `metadata/quorum.log` | The partition folders, as the topics of a single node | All but the topics' names, ids and partitions |
//!
//! They are written in this order and each by a rename, so an interrupted run can be repeated.

mod folders;

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use folders::Folders;
pub use folders::FoundTopic;
use ringmain_base::{NodeId, ShardId, TopicId};
use ringmain_cluster::controller::recovery::rebuilt_topic;
use ringmain_cluster::directory_check::check_incomplete_directory;
use ringmain_cluster::identity::{
    BACKLOG_FORMAT_VERSION, DATA_FORMAT_VERSION, DataDirectoryError, IDENTITY_FILE_NAME, Identity,
    SEVERAL_DIRS_FORMAT_VERSION, lock_checked, read_identity_file, write_identity,
};
use ringmain_cluster::quorum::{ONLY_VOTER_REMEDY, directory, file as quorum_file};
use ringmain_cluster::store::{MetadataFiles, RealFiles, StoreError, has_records, io_error};
use ringmain_cluster::{BrokerImage, MetadataImage, MetadataRecord};
use ringmain_placement::log_dirs::absolute;
use ringmain_placement::log_dirs::file::{self as map_file, KnownDir, MapWrite, StoredDirs};
use ringmain_storage::checkpoint::core_dir;
use ringmain_storage::error::is_unreadable;
use ringmain_tier::writers::WRITER_FILE_NAME;

/// The plan of the files to write. It holds the directories' locks.
pub struct Rebuild {
    /// The directory with the metadata comes first.
    dirs: Vec<Dir>,
    map: Option<StoredDirs>,
    metadata: Option<(MetadataImage, Vec<FoundTopic>)>,
    /// A member of a cluster gets an empty `quorum.log`, which it then repairs from the controller's.
    needs_empty_log: bool,
    _locks: Vec<File>,
}

struct Dir {
    path: PathBuf,
    identity: Identity,
    /// The format to write, unless its `ringmain.json` stays.
    new_format: Option<u32>,
}

/// A directory with its identity and format, if `ringmain.json` can be read.
type Found = (PathBuf, Option<(Identity, u32)>);

impl Rebuild {
    /// Changes no file but the locks. `paths` are all directories of the node, at least one. `is_member` says that it
    /// belongs to a cluster of several nodes.
    pub fn plan(paths: &[PathBuf], is_member: bool) -> Result<Self, String> {
        let found = paths.iter().map(|it| look(it));
        let mut found = found.collect::<Result<Vec<_>, _>>()?;
        put_metadata_first(&mut found)?;
        let locks = paths.iter().map(|it| lock_checked(it));
        let locks = locks.collect::<Result<_, _>>();
        let locks = locks.map_err(|error| error.to_string())?;
        let home = found[0].0.clone();
        let has_map = found.len() > 1 || is_one_of_several(&found[0]);
        let stored = map_file::read(&RealFiles, &home).ok().filter(|_| has_map);
        let dirs = identify(found, has_map, stored.as_ref())?;
        let node = dirs[0].identity.node_id;
        let image = read_metadata(&home, &dirs[0].identity.cluster_id)?;
        let mut this = Self {
            dirs,
            map: None,
            metadata: None,
            needs_empty_log: is_member && !quorum_file::path_in(&home).exists(),
            _locks: locks,
        };
        if let Some(stored) = &stored {
            this.check_all_known(stored)?;
        }
        let lacks_map = has_map && stored.is_none();
        if (image.is_some() || is_member) && !lacks_map {
            return Ok(this);
        }
        let folders = Folders::find(this.dirs.iter().map(|it| &*it.path), image.as_ref())?;
        match &image {
            Some(image) => folders.check_complete(image, node)?,
            None if is_member => {}
            None => this.metadata = Some(this.rebuilt_metadata(&folders, stored.as_ref())?),
        }
        if lacks_map {
            this.map = Some(StoredDirs {
                directories: this.known_dirs(),
                replicas: folders.replica_dirs(),
            });
        }
        Ok(this)
    }

    pub fn identity(&self) -> &Identity {
        &self.dirs[0].identity
    }

    /// The files that [`Self::apply`] writes.
    pub fn files(&self) -> Vec<PathBuf> {
        let home = &self.dirs[0].path;
        let changed = self.dirs.iter().filter(|it| it.new_format.is_some());
        changed
            .map(|it| it.path.join(IDENTITY_FILE_NAME))
            .chain(self.map.as_ref().map(|_| map_file::path_in(home)))
            .chain(
                (self.metadata.is_some() || self.needs_empty_log)
                    .then(|| quorum_file::path_in(home)),
            )
            .collect()
    }

    /// `None` if `quorum.log` is not rebuilt.
    pub fn topics(&self) -> Option<&[FoundTopic]> {
        self.metadata.as_ref().map(|(_, topics)| topics.as_slice())
    }

    /// Keeps each damaged file as `NAME.damaged`. `random` must differ for each call.
    pub fn apply(self, random: u64) -> Result<(), String> {
        let Dir {
            path: home,
            identity: own,
            ..
        } = &self.dirs[0];
        let failed = |path: &Path, error: io::Error| io_error("write", path, error).to_string();
        let metadata = home.join("metadata");
        (RealFiles.create_dir_all(&metadata))
            .and_then(|()| RealFiles.sync_dir(home))
            .map_err(|error| failed(&metadata, error))?;
        let put_aside =
            |path: PathBuf| match RealFiles.rename(&path, &path.with_added_extension("damaged")) {
                Err(error) if error.kind() != ErrorKind::NotFound => Err(failed(&path, error)),
                _ => Ok(()),
            };
        for dir in &self.dirs {
            if let Some(format) = dir.new_format {
                if read_identity_file(&RealFiles, &dir.path).is_err() {
                    put_aside(dir.path.join(IDENTITY_FILE_NAME))?;
                }
                write_identity(&RealFiles, &dir.path, &dir.identity, format)
                    .map_err(|error| error.to_string())?;
            }
        }
        if let Some(map) = &self.map {
            let text = serde_json::to_string(map).map_err(|error| error.to_string())? + "\n";
            put_aside(map_file::path_in(home))?;
            map_file::write(&RealFiles, home, &MapWrite::Whole(text))
                .map_err(|error| failed(&map_file::path_in(home), error))?;
        }
        if self.needs_empty_log {
            let path = quorum_file::path_in(home);
            (File::create_new(&path).and_then(|_| RealFiles.sync_dir(&metadata)))
                .map_err(|error| failed(&path, error))?;
        }
        if let Some((image, _)) = self.metadata {
            put_aside(quorum_file::path_in(home))?;
            directory::create_rebuilt(home, own.node_id, image, random)
                .map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn rebuilt_metadata(
        &self,
        folders: &Folders,
        stored: Option<&StoredDirs>,
    ) -> Result<(MetadataImage, Vec<FoundTopic>), String> {
        let writer = self.dirs[0].path.join(WRITER_FILE_NAME);
        if writer.exists() {
            return Err(format!(
                "this node has used an object store, whose objects rebuilt metadata would not list; restore tiered topics \
                 on a new node with `ringmain tier restore`. If no topic is tiered, remove {} and run this again",
                writer.display()
            ));
        }
        if let Some(stored) = stored {
            self.check_all_given(stored)?;
        }
        let own = self.identity();
        let topics = folders.topics(stored.map(|it| &it.replicas));
        let has_cores = |dir: &Dir| core_dir(&dir.path, ShardId(0)).exists();
        if topics.is_empty() && !self.dirs.iter().any(has_cores) {
            return Err(format!(
                "no directory has a broker's files to rebuild the metadata from. {ONLY_VOTER_REMEDY}. If it is a single \
                 node, give all of `log.dirs` or, if it has never served, empty them"
            ));
        }
        let records = topics
            .iter()
            .map(|it| rebuilt_topic(it.id, &it.name, &it.last_epochs, own.node_id));
        // A placeholder keeps the node the leader until its registration, which replaces the address.
        let broker = MetadataRecord::BrokerRegistered(BrokerImage {
            id: own.node_id,
            host: "localhost".to_owned(),
            port: 0,
            rack: None,
            fenced: false,
        });
        let records = Vec::from_iter(records.chain([broker]));
        let image = MetadataImage::empty(&own.cluster_id).with(&records);
        let image = image.map_err(|error| {
            format!("{error}; move copies of partition folders out of the data directories")
        })?;
        Ok((image, topics))
    }

    fn check_all_known(&self, stored: &StoredDirs) -> Result<(), String> {
        let is_known =
            |dir: &&Dir| (stored.directories.iter()).any(|it| it.id == dir.identity.directory_id);
        match self.dirs[1..].iter().find(|it| !is_known(it)) {
            Some(unknown) => Err(format!(
                "metadata/replica-dirs does not list {}. If an earlier rebuild left it out, move the files that \
                 that run wrote in metadata/ away, and run this again. If the node has given it up, leave it out",
                unknown.path.display()
            )),
            None => Ok(()),
        }
    }

    fn check_all_given(&self, stored: &StoredDirs) -> Result<(), String> {
        let is_given = |known: &KnownDir| {
            known.has_metadata || (self.dirs.iter()).any(|it| it.identity.directory_id == known.id)
        };
        let mut used =
            (stored.replicas.iter()).map(|(_, it)| &stored.directories[usize::from(it.0)]);
        match used.find(|it| !is_given(it)) {
            Some(absent) => Err(format!(
                "{} has partitions of this node too; add it to the command or, if it is lost, remove {}",
                absent.path,
                map_file::path_in(&self.dirs[0].path).display()
            )),
            None => Ok(()),
        }
    }

    fn known_dirs(&self) -> Vec<KnownDir> {
        let known = self.dirs.iter().enumerate().map(|(at, dir)| KnownDir {
            id: dir.identity.directory_id.clone(),
            path: absolute(&dir.path).to_string_lossy().into_owned(),
            has_metadata: at == 0,
        });
        known.collect()
    }
}

fn look(path: &Path) -> Result<Found, String> {
    check_incomplete_directory(path).map_err(|error| error.to_string())?;
    let identity = match read_identity_file(&RealFiles, path) {
        Err(DataDirectoryError::Unreadable { .. }) => None,
        read => read.map_err(|error| error.to_string())?,
    };
    let has_quorum = quorum_file::path_in(path).exists();
    if identity.is_none() && !has_quorum && !core_dir(path, ShardId(0)).exists() {
        return Err(format!(
            "{} has no files of Ringmain; give the node's `log.dirs`",
            path.display()
        ));
    }
    if !has_quorum && has_records(path).unwrap_or(false) {
        return Err(format!(
            "{} has metadata of format 1, which this command cannot repair; restore it from a backup. To rebuild it \
             from the partition folders instead, move the files in metadata/ away and run this again",
            path.display()
        ));
    }
    Ok((path.to_owned(), identity))
}

fn is_one_of_several((path, identity): &Found) -> bool {
    match identity {
        Some((_, format)) => *format == SEVERAL_DIRS_FORMAT_VERSION,
        None => map_file::path_in(path).exists(),
    }
}

fn put_metadata_first(found: &mut [Found]) -> Result<(), String> {
    let has_metadata = |it: &Found| it.0.join("metadata").is_dir();
    found.sort_by_key(|it| !has_metadata(it));
    match &*found {
        [first, second, ..] if has_metadata(second) => Err(format!(
            "both {} and {} have metadata/; give the directories of one node, each once",
            first.0.display(),
            second.0.display()
        )),
        [first, ..] if has_metadata(first) => Ok(()),
        [only @ (_, Some(_))] if !is_one_of_several(only) => Ok(()),
        _ => Err("no directory has metadata/; add the one that has it. If that is lost, create an empty \
                  directory `metadata` in the one that is to hold it"
            .to_owned()),
    }
}

/// If no file names the node and its cluster, it becomes node 1 of a new one.
fn identify(
    found: Vec<Found>,
    has_map: bool,
    stored: Option<&StoredDirs>,
) -> Result<Vec<Dir>, String> {
    let random_id = || TopicId::random().to_string();
    let registered = directory::registered_identity(&found[0].0);
    let intact = found.iter().find_map(|it| it.1.as_ref());
    let owner = intact.map(|it| &it.0).or(registered.as_ref());
    let (node_id, cluster_id) = owner.map_or_else(
        || (NodeId(1), random_id()),
        |it| (it.node_id, it.cluster_id.clone()),
    );
    let mut dirs: Vec<Dir> = Vec::new();
    for (path, intact) in found {
        let text = absolute(&path).to_string_lossy().into_owned();
        let directory_id = match (&intact, stored, &registered) {
            (Some((identity, _)), ..) => identity.directory_id.clone(),
            (None, _, Some(identity)) if dirs.is_empty() => identity.directory_id.clone(),
            (None, Some(stored), _) if !dirs.is_empty() => {
                let known = stored.directories.iter().find(|it| it.path == text);
                known.map(|it| it.id.clone()).ok_or_else(|| {
                    format!("metadata/replica-dirs does not list {text}; give the path of the node's last run")
                })?
            }
            (None, ..) => random_id(),
        };
        let identity = Identity {
            node_id,
            cluster_id: cluster_id.clone(),
            directory_id,
        };
        let is_copy = (dirs.iter()).any(|it| it.identity == identity);
        if is_copy || intact.as_ref().is_some_and(|it| it.0 != identity) {
            return Err(format!(
                "{text} is a copy, or of another node; give the directories of one node, each once"
            ));
        }
        let former = intact.map(|(_, format)| format);
        let format = match has_map {
            true => SEVERAL_DIRS_FORMAT_VERSION,
            false => former.map_or(BACKLOG_FORMAT_VERSION, |it| it.max(DATA_FORMAT_VERSION)),
        };
        dirs.push(Dir {
            path,
            identity,
            new_format: (former != Some(format)).then_some(format),
        });
    }
    Ok(dirs)
}

/// `None` if the metadata is missing or damaged.
fn read_metadata(home: &Path, cluster_id: &str) -> Result<Option<MetadataImage>, String> {
    match directory::read_image(&RealFiles, home, cluster_id) {
        Ok(image) => Ok(Some(image)),
        Err(StoreError::Damaged { .. } | StoreError::Inconsistent { .. }) => Ok(None),
        Err(StoreError::Io { error, .. })
            if error.kind() == ErrorKind::NotFound || is_unreadable(&error) =>
        {
            Ok(None)
        }
        Err(error) => Err(error.to_string()),
    }
}

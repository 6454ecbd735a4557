//! `log verify`: checks that all records of a data directory, or of one partition, are readable, and that a starting
//! broker would find them.
//!
//! The effects of a crash are not damage if the next start can recover from them: batches that are only in a commit
//! log, and a torn tail that was never acknowledged. Records in the backlog count as part of their segments.
//!
//! Reading order: [`folder`] (one partition), [`durable_state`] (its acknowledged offsets), [`report`].

mod durable_state;
mod folder;
mod missing;
mod node_dirs;
mod report;

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

use futures_lite::future::block_on;
use indicatif::ProgressBar;

use super::backlog::{BacklogView, markers};
use super::cannot_read;
use super::holder::holder;
use super::segment::Finding;
use durable_state::DurableState;
use node_dirs::NodeDirs;
pub(crate) use report::Findings;
use ringmain_base::compact::SortCompact;
use ringmain_base::placement::shard_of;
use ringmain_base::{PartitionIndex, ShardId, TopicId};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::identity::{IDENTITY_FILE_NAME, is_one_of_several, read_identity};
use ringmain_cluster::store::read_image;
use ringmain_command::Failure;
use ringmain_io::read_only_disk::ReadingDisk;
use ringmain_storage::checkpoint::{self, core_dir};
use ringmain_storage::commit::files::file_paths;
use ringmain_storage::commit::{ReplayError, replay};
use ringmain_storage::core_folders;
use ringmain_storage::names::{FileKind, parse_file_name, parse_partition_folder};
use ringmain_storage::partition_files::{PARTITION_METADATA, decode_partition_metadata};

enum Kind {
    /// A Ringmain data directory.
    Ringmain,
    /// An Apache Kafka log directory: partition folders, and other files that are not read.
    Kafka,
    Partition,
}

/// `given` must not be empty. `progress` creates the bar that counts the bytes read.
pub(crate) fn run(given: &[PathBuf], progress: fn() -> ProgressBar) -> Result<Findings, Failure> {
    let mut dirs: Vec<(&PathBuf, Kind, Option<PathBuf>)> = Vec::new();
    for dir in given {
        let kind = kind(dir)?;
        let canonical = dir.canonicalize().ok();
        if dirs.iter().any(|it| it.0.canonicalize().ok() == canonical) {
            continue;
        }
        let data_dir = match kind {
            Kind::Partition => canonical.and_then(|path| Some(path.parent()?.to_owned())),
            Kind::Ringmain | Kind::Kafka => Some(dir.clone()),
        };
        refuse_beside_broker(data_dir.as_deref())?;
        dirs.push((dir, kind, data_dir));
    }
    let mut verification = Verification::new(&given[0], progress());
    verification.find_node(given)?;
    for (dir, kind, data_dir) in &dirs {
        verification.backlog = BacklogView::empty();
        verification.bar.reset();
        match kind {
            Kind::Ringmain => verification.data_dir(dir),
            Kind::Kafka => verification.foreign_dir(dir),
            Kind::Partition => verification.lone_partition(dir, data_dir.as_deref()),
        }
        .map_err(|error| cannot_read(dir, error))?;
        // A broker may have been started meanwhile.
        refuse_beside_broker(data_dir.as_deref())?;
    }
    verification.found.dirs = dirs.into_iter().map(|it| it.0.clone()).collect();
    Ok(verification.finish())
}

/// Verifies the segments with backlog markers, and returns how many of their bytes are in the backlog.
pub(super) fn marked_segments(dir: &Path, bar: ProgressBar) -> Result<u64, Failure> {
    let mut verification = Verification::new(dir, bar);
    verification.is_only_marked = true;
    let read = verification.data_dir(dir);
    verification.bar.finish_and_clear();
    read.map_err(|error| cannot_read(dir, error))?;
    match verification.findings.iter().find(|it| it.is_damage) {
        None => Ok(verification.found.bytes_in_backlog),
        Some(damage) => Err(Failure::run(format!(
            "{}: {}. Nothing was changed; `ringmain log verify` lists all damage",
            damage.file.display(),
            damage.what
        ))),
    }
}

fn refuse_beside_broker(data_dir: Option<&Path>) -> Result<(), Failure> {
    let Some((dir, holder)) = data_dir.and_then(|dir| Some((dir, holder(dir)?))) else {
        return Ok(());
    };
    Err(Failure::run(format!(
        "{holder} runs on {}; stop it first, what it writes meanwhile would look like damage",
        dir.display()
    )))
}

fn kind(dir: &Path) -> Result<Kind, Failure> {
    let entries = std::fs::read_dir(dir).map_err(|error| cannot_read(dir, error))?;
    let names: Vec<String> = entries
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect();
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    if has(IDENTITY_FILE_NAME) || core_dir(dir, ShardId(0)).is_dir() {
        Ok(Kind::Ringmain)
    } else if has("meta.properties") {
        Ok(Kind::Kafka)
    } else if names.iter().any(|name| parse_file_name(name).is_some()) || has(PARTITION_METADATA) {
        Ok(Kind::Partition)
    } else {
        Err(Failure::run(format!(
            "{} is neither a data directory nor a partition's folder; give the --data-dir of the broker, or a folder such as orders-0 in it",
            dir.display()
        )))
    }
}

struct Verification {
    found: Findings,
    findings: Vec<Finding>,
    bar: ProgressBar,
    backlog: BacklogView,
    /// Set for a node with several data directories, if the one with its metadata is among the arguments.
    node: Option<NodeDirs>,
    /// If set, reads only the segments with backlog markers, and the last segment of their partitions.
    is_only_marked: bool,
}

impl Verification {
    fn new(dir: &Path, bar: ProgressBar) -> Self {
        Self {
            found: Findings {
                dir: dir.to_owned(),
                ..Findings::default()
            },
            findings: Vec::new(),
            bar,
            backlog: BacklogView::empty(),
            node: None,
            is_only_marked: false,
        }
    }

    fn add(&mut self, file: &Path, position: Option<u64>, what: impl ToString, is_damage: bool) {
        self.findings.push(Finding {
            file: file.to_owned(),
            position,
            what: what.to_string(),
            is_damage,
        });
    }

    fn data_dir(&mut self, dir: &Path) -> io::Result<()> {
        let image = self.metadata(dir);
        let mut durable_states = self.durable_states(dir);
        self.read_backlog(dir);
        let mut folders = partition_folders(dir)?;
        let unmarked = self.missing_from_backlog(dir, &folders, &durable_states, image.as_ref())?;
        let is_only_marked = self.is_only_marked;
        if is_only_marked {
            folders.retain(|(it, ..)| {
                unmarked.contains(it) || !markers(it).is_ok_and(|it| it.is_empty())
            });
        }
        self.bar.set_length(log_bytes(&folders));
        for (folder, topic, index) in folders {
            let topic_id = self.topic_of(&folder, &topic, image.as_ref());
            if let Some(id) = topic_id
                && let Some(home) = self.home_elsewhere(dir, id, index)
            {
                self.misplaced(&folder, Path::new(&home), id, index);
                continue;
            }
            let promise = topic_id.and_then(|id| durable_states.of.remove(&(id, index)));
            let promise = promise.unwrap_or_else(|| DurableState::none(durable_states.are_whole));
            self.is_only_marked = is_only_marked && !unmarked.contains(&folder);
            self.partition(&folder, Some(promise))?;
        }
        if is_only_marked {
            return Ok(());
        }
        let node = read_identity(dir).ok().flatten().map(|it| it.node_id);
        // The remaining partitions have no folder.
        for ((topic_id, index), promise) in durable_states.of {
            let topic = image.as_ref().and_then(|image| image.topic_by_id(topic_id));
            let Some(topic) = topic else { continue };
            if topic
                .partition(index)
                .zip(node)
                .is_some_and(|(it, node)| !it.replicas.contains(&node))
                || self.home_elsewhere(dir, topic_id, index).is_some()
            {
                continue;
            }
            let folder = dir.join(format!("{}-{index}", topic.name));
            if let Some(lost) = promise.lost_without_segments() {
                let what =
                    format!("it is missing, with the records {lost}; restore it from a backup");
                self.add(&folder, None, what, true);
            }
        }
        Ok(())
    }

    fn lone_partition(&mut self, folder: &Path, data_dir: Option<&Path>) -> io::Result<()> {
        if let Some(data_dir) = data_dir
            && !markers(folder)?.is_empty()
        {
            self.read_backlog(data_dir);
        }
        self.partition(folder, None)
    }

    fn read_backlog(&mut self, data_dir: &Path) {
        let result;
        (self.backlog, result) = BacklogView::read(data_dir);
        match result.as_ref().map_err(|error| &**error) {
            Ok(()) => {}
            Err(ReplayError::Damaged {
                file,
                position,
                reason,
            }) => {
                let what = format!("{reason}; restore the file from a backup");
                self.add(file, Some(*position), what, true);
            }
            Err(error) => self.add(&self.backlog.dir.clone(), None, error, true),
        }
    }

    /// Reads the metadata image, for the topics that the broker knows.
    fn metadata(&mut self, dir: &Path) -> Option<MetadataImage> {
        let path = dir.join(IDENTITY_FILE_NAME);
        let identity = match read_identity(dir) {
            Ok(Some(identity)) => identity,
            Ok(None) => {
                let what = "it is missing: the broker refuses to start without it; restore the file from a backup, or run `ringmain cluster rebuild-metadata`";
                self.add(&path, None, what, true);
                return None;
            }
            Err(error) => {
                self.add(&path, None, error, true);
                return None;
            }
        };
        let path = dir.join("metadata");
        if !path.is_dir() && is_one_of_several(dir) {
            return self.metadata_elsewhere(dir);
        }
        if !path.is_dir() {
            let what = "it is missing: the broker would know no topic, and refuses to start; restore it from a backup, or on a single node run `ringmain cluster rebuild-metadata`";
            self.add(&path, None, what, true);
            return None;
        }
        read_image(dir, &identity.cluster_id)
            .map_err(|error| self.add(&path, None, error, true))
            .ok()
    }

    /// Returns the topic for which the broker would open the folder, and reports any mismatch with it.
    fn topic_of(
        &mut self,
        folder: &Path,
        topic: &str,
        image: Option<&MetadataImage>,
    ) -> Option<TopicId> {
        let path = folder.join(PARTITION_METADATA);
        let text = std::fs::read_to_string(&path);
        let written = text
            .as_ref()
            .ok()
            .map(|text| decode_partition_metadata(text));
        let Some(image) = image else {
            return written?.ok();
        };
        let known = image.topic(topic).map(|topic| topic.id);
        match (known, written) {
            (Some(known), Some(Ok(written))) if written != known => {
                let what = format!(
                    "it belongs to topic id {written}, and {topic} has the id {known}: the next start takes the partition offline. Move the folder to where it belongs, and restore this one"
                );
                self.add(&path, None, what, true);
            }
            (Some(known), Some(Err(error))) => {
                let what = format!(
                    "{error}: the next start takes the partition offline. Write two lines into it: `version: 0` and `topic_id: {known}`"
                );
                self.add(&path, None, what, true);
            }
            (Some(_), Some(Ok(_))) => {}
            (Some(_), None) => {
                self.add(
                    &path,
                    None,
                    "it is missing; the next start writes it",
                    false,
                );
            }
            (None, written) => {
                let what = "it belongs to no topic that metadata/ knows, and the next start puts it aside. If the topic was deleted, remove the folder; otherwise restore metadata/ from a backup";
                self.add(folder, None, what, true);
                return written?.ok();
            }
        }
        known
    }

    /// Collects each partition's state from the checkpoints and commit logs.
    fn durable_states(&mut self, dir: &Path) -> DurableStates {
        let mut durable_states = DurableStates::default();
        let checkpoints = match block_on(checkpoint::read_all(&ReadingDisk, dir)) {
            Ok(checkpoints) => checkpoints,
            Err(error) => {
                self.add(dir, None, error, true);
                return durable_states;
            }
        };
        let core_dirs = expected_core_dirs(dir);
        let cores = u16::try_from(core_dirs.len()).unwrap_or(u16::MAX);
        self.missing_commit_files(&core_dirs);
        let missing = core_dirs.into_iter();
        let missing = missing.filter(|core| !checkpoints.released_groups.contains_key(core));
        let missing = missing.map(|core| (core.join("checkpoint"), "it is missing".to_owned()));
        let mut unknown = checkpoints.damaged.clone();
        unknown.extend(missing.filter(|(file, _)| !file.exists()));
        durable_states.are_whole = unknown.is_empty();
        for (file, reason) in unknown {
            let what = format!(
                "{reason}; its partitions are scanned whole at the next start, and records that were deleted singly may be there again"
            );
            self.add(&file, None, what, false);
        }
        // Only one core's commit log is in memory at a time, unless the number of cores has changed.
        for shard in (0..cores).map(ShardId) {
            let starts_here = |topic_id, partition| shard_of(topic_id, partition, cores) == shard;
            let read = replay::read_all(&ReadingDisk, dir, &checkpoints, shard, cores, starts_here);
            match block_on(read) {
                Ok(logged) => {
                    for (key, entries) in logged.partitions {
                        let none = || DurableState::none(durable_states.are_whole);
                        let promise = durable_states.of.entry(key).or_insert_with(none);
                        if promise.is_empty() {
                            promise.log(&entries);
                        }
                    }
                }
                Err(error) => {
                    self.add(dir, None, error, true);
                    break;
                }
            }
        }
        for (key, checkpoint) in checkpoints.partitions {
            let none = || DurableState::none(durable_states.are_whole);
            let promise = durable_states.of.entry(key).or_insert_with(none);
            promise.checkpoint = Some(checkpoint);
        }
        durable_states
    }

    /// Reports missing commit log files. At startup, only a checkpoint could show what a missing file held.
    fn missing_commit_files(&mut self, core_dirs: &[PathBuf]) {
        let files = core_dirs.iter().flat_map(|core| file_paths(core));
        for file in files.filter(|file| !file.exists()) {
            let what = "it is missing, and may have been the only one with acknowledged records; restore it from a backup";
            self.add(&file, None, what, true);
        }
    }

    fn foreign_dir(&mut self, dir: &Path) -> io::Result<()> {
        let folders = partition_folders(dir)?;
        self.bar.set_length(log_bytes(&folders));
        for (folder, ..) in folders {
            self.partition(&folder, None)?;
        }
        Ok(())
    }
}

#[derive(Default)]
struct DurableStates {
    of: HashMap<(TopicId, PartitionIndex), DurableState>,
    /// Whether the checkpoints of all cores could be read.
    are_whole: bool,
}

/// Returns the folders that are named like partitions, each with its topic and partition index.
fn partition_folders(dir: &Path) -> io::Result<Vec<(PathBuf, String, PartitionIndex)>> {
    let mut folders = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        if let Some((topic, index)) = name.and_then(parse_partition_folder)
            && path.is_dir()
            && !core_folders::is_legacy_core(&path)?
        {
            folders.push((path.clone(), topic.to_owned(), index));
        }
    }
    folders.sort_compact();
    Ok(folders)
}

/// The folders of shards 0 to N-1, where N is the number of core folders found.
fn expected_core_dirs(dir: &Path) -> Vec<PathBuf> {
    let found = block_on(checkpoint::core_dirs(&ReadingDisk, dir)).unwrap_or_default();
    let folder_of = |shard| {
        let existing = found
            .iter()
            .find(|it| core_folders::shard_of(it) == Some(shard));
        existing.cloned().unwrap_or_else(|| core_dir(dir, shard))
    };
    (0..=u16::MAX)
        .take(found.len())
        .map(ShardId)
        .map(folder_of)
        .collect()
}

/// Returns the total bytes to read.
fn log_bytes(folders: &[(PathBuf, String, PartitionIndex)]) -> u64 {
    let entries = folders
        .iter()
        .flat_map(|(folder, ..)| std::fs::read_dir(folder));
    let entries = entries.flatten().flatten();
    let is_log = |name: &str| matches!(parse_file_name(name), Some((_, FileKind::Log)));
    let logs = entries.filter(|entry| entry.file_name().to_str().is_some_and(is_log));
    logs.map(|log| log.metadata().map_or(0, |it| it.len()))
        .sum()
}

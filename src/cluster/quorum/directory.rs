//! The quorum's part of a data directory: its first start, the migration from format 1, and reading it offline.
//!
//! A migration writes the old image as the snapshot of a quorum of one, switches `ringmain.json` to format 2 by a
//! rename, and removes the old files. After a crash it starts again, or finishes the removal.
//!
//! A first start writes `ringmain.json` and then `quorum.log`. The empty file `first-start` exists meanwhile, and
//! distinguishes a crash between the two from a lost `quorum.log`.

use std::io::ErrorKind;
use std::path::Path;

use raft::prelude::{Entry, EntryType};
use ringmain_base::log::info;

use super::file::{Contents, QuorumFile, path_in};
use super::log::RaftLog;
use super::state::{RaftId, State};
use super::{QuorumError, QuorumSettings};
use crate::controller::recovery::EPOCH_GAP;
use crate::identity::{
    DATA_FORMAT_VERSION, Identity, read_identity_file, read_identity_on, write_identity,
};
use crate::image::MetadataImage;
use crate::store::files::publish_file;
use crate::store::{
    MetadataFiles, RealFiles, SnapshotPolicy, StoreError, has_records, io_error, recover_format_1,
};
use ringmain_base::{NodeId, TopicId};
use ringmain_config::cluster::ClusterConfig;
use ringmain_storage::names::parse_file_name;

const FIRST_START_FILE_NAME: &str = "first-start";

/// The files of a node that belongs to a cluster.
pub(super) struct Stored<F: MetadataFiles> {
    pub identity: Identity,
    pub file: QuorumFile<F>,
}

/// `None` for an empty directory, and after a first start that was interrupted. A migration uses `new_id`.
pub(super) fn open<F: MetadataFiles + Clone>(
    files: &F,
    settings: &QuorumSettings,
    new_id: RaftId,
) -> Result<Option<(Stored<F>, Contents)>, QuorumError> {
    let Some((identity, format)) = read_identity_on(files, &settings.data_dir)? else {
        return Ok(None);
    };
    if format < DATA_FORMAT_VERSION {
        migrate(files, settings, &identity, new_id)?;
    }
    let path = path_in(&settings.data_dir);
    let bytes = match files.read(&path) {
        Err(error)
            if error.kind() == ErrorKind::NotFound
                && format_1_files(files, &settings.data_dir).is_empty() =>
        {
            return match is_first_start(files, &settings.data_dir) {
                true => Ok(None),
                false => Err(QuorumError::Missing(path)),
            };
        }
        read => read.map_err(|error| io_error("read", &path, error))?,
    };
    let contents = decode(&path, &bytes, &identity.cluster_id)?;
    end_first_start(files, &settings.data_dir)?;
    // A killed process may have left the switch to format 2 unflushed.
    files
        .sync_dir(&settings.data_dir)
        .map_err(|error| io_error("flush", &settings.data_dir, error))?;
    for name in format_1_files(files, &settings.data_dir) {
        let old = path.with_file_name(name);
        files
            .remove(&old)
            .map_err(|error| io_error("remove", &old, error))?;
    }
    let file = QuorumFile::open(files, path, &bytes, &contents, settings.policy)?;
    Ok(Some((Stored { identity, file }, contents)))
}

pub(super) fn create<F: MetadataFiles>(
    files: &F,
    settings: &QuorumSettings,
    identity: Identity,
    id: RaftId,
    log: &RaftLog,
) -> Result<Stored<F>, QuorumError> {
    let directory = settings.data_dir.join("metadata");
    files
        .create_dir_all(&directory)
        .map_err(|error| io_error("create", &directory, error))?;
    let known = read_identity_file(files, &settings.data_dir)?;
    if known.is_none() {
        let marker = settings.data_dir.join(FIRST_START_FILE_NAME);
        publish_file(files, &marker, &[]).map_err(|error| io_error("write", &marker, error))?;
    }
    let format = known
        .map_or(0, |(_, format)| format)
        .max(DATA_FORMAT_VERSION);
    write_identity(files, &settings.data_dir, &identity, format)?;
    let file = QuorumFile::create(files, path_in(&settings.data_dir), id, log, settings.policy)?;
    end_first_start(files, &settings.data_dir)?;
    Ok(Stored { identity, file })
}

fn is_first_start(files: &impl MetadataFiles, data_dir: &Path) -> bool {
    files.read(&data_dir.join(FIRST_START_FILE_NAME)).is_ok()
}

fn end_first_start(files: &impl MetadataFiles, data_dir: &Path) -> Result<(), StoreError> {
    let marker = data_dir.join(FIRST_START_FILE_NAME);
    match files.remove(&marker) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => (removed.and_then(|()| files.sync_dir(data_dir)))
            .map_err(|error| io_error("remove", &marker, error)),
    }
}

/// Refuses a node that has lost its `quorum.log` and lists no other node to copy it from. Changes no file.
pub fn check_metadata_exists(data_dir: &Path, cluster: &ClusterConfig) -> Result<(), QuorumError> {
    let is_lost = cluster.is_standalone()
        && is_migrated(&RealFiles, data_dir)
        && !has_records(data_dir).unwrap_or(true)
        && !is_first_start(&RealFiles, data_dir);
    match is_lost {
        true => Err(QuorumError::Missing(path_in(data_dir))),
        false => Ok(()),
    }
}

/// A quorum of one with a [rebuilt](ringmain_cli_logs::rebuild) image. Its history conflicts with that of any cluster, so a member
/// that was rebuilt by mistake is [refused](super::divergence).
pub fn create_rebuilt(
    data_dir: &Path,
    node: NodeId,
    image: MetadataImage,
    random: u64,
) -> Result<(), StoreError> {
    let id = random.max(1);
    let mut state = State::founded(id, node, image);
    state.advance(state.index + 1, EPOCH_GAP.into(), Some(random));
    let (log, policy) = (RaftLog::new(state), SnapshotPolicy::default());
    QuorumFile::create(&RealFiles, path_in(data_dir), id, &log, policy).map(drop)
}

fn migrate<F: MetadataFiles + Clone>(
    files: &F,
    settings: &QuorumSettings,
    identity: &Identity,
    id: RaftId,
) -> Result<(), QuorumError> {
    let path = path_in(&settings.data_dir);
    // Without the old files, an old `ringmain.json` was restored into a directory that is migrated already.
    if !format_1_files(files, &settings.data_dir).is_empty() || files.open(&path).is_err() {
        let image = recover_format_1(files, &settings.data_dir, &identity.cluster_id)?;
        QuorumFile::create(
            files,
            path,
            id,
            &RaftLog::new(State::founded(id, settings.node, image)),
            settings.policy,
        )?;
    }
    write_identity(files, &settings.data_dir, identity, DATA_FORMAT_VERSION)?;
    info!(
        "migrated the data directory to format {DATA_FORMAT_VERSION}; earlier releases cannot open it any more"
    );
    Ok(())
}

fn format_1_files(files: &impl MetadataFiles, data_dir: &Path) -> Vec<String> {
    let mut names = files
        .list_dir(&data_dir.join("metadata"))
        .unwrap_or_default();
    names.retain(|name| parse_file_name(name).is_some());
    names
}

/// Whether the metadata is in the quorum's file, and not in the files of format 1.
pub(crate) fn is_migrated(files: &impl MetadataFiles, data_dir: &Path) -> bool {
    matches!(
        read_identity_on(files, data_dir),
        Ok(Some((_, DATA_FORMAT_VERSION)))
    )
}

/// Whether the directory belongs to a node that is the only member of its cluster. Changes no file.
pub fn is_single_node(data_dir: &Path) -> bool {
    let Ok(Some((identity, format))) = read_identity_on(&RealFiles, data_dir) else {
        return false;
    };
    if format < DATA_FORMAT_VERSION {
        return true;
    }
    let path = path_in(data_dir);
    let bytes = RealFiles.read(&path).ok();
    let contents = bytes.and_then(|it| decode(&path, &it, &identity.cluster_id).ok());
    contents.is_some_and(|Contents { id, log, .. }| {
        let is_normal = |entry: &Entry| entry.entry_type == EntryType::EntryNormal;
        log.state.membership.nodes.keys().eq([&id]) && log.unapplied().iter().all(is_normal)
    })
}

/// The identity that the node last registered with, if the metadata can be read.
pub fn registered_identity(data_dir: &Path) -> Option<Identity> {
    let path = path_in(data_dir);
    let Contents { id, log, .. } = Contents::decode(&path, &RealFiles.read(&path).ok()?).ok()?;
    let node_id = *log.state.membership.nodes.get(&id)?;
    let cluster_id = log.state.image.cluster_id().to_string();
    let image = read_image(&RealFiles, data_dir, &cluster_id).ok()?;
    let directory_id = match image.registration(node_id) {
        Some(registration) => registration.directory_id.clone(),
        None => TopicId::random().to_string(),
    };
    Some(Identity {
        node_id,
        cluster_id,
        directory_id,
    })
}

/// Returns the image that startup would load, without changing any file.
pub fn read_image(
    files: &impl MetadataFiles,
    data_dir: &Path,
    cluster_id: &str,
) -> Result<MetadataImage, StoreError> {
    let path = path_in(data_dir);
    let bytes = files
        .read(&path)
        .map_err(|error| io_error("read", &path, error))?;
    let log = decode(&path, &bytes, cluster_id)?.log;
    let mut state = log.state.clone();
    for entry in log
        .unapplied()
        .iter()
        .filter(|it| it.index <= log.hard_state.commit && it.entry_type == EntryType::EntryNormal)
    {
        state
            .apply(&entry.data)
            .map_err(|reason| StoreError::Inconsistent {
                path: path.clone(),
                reason,
            })?;
    }
    Ok(MetadataImage::clone(&state.image))
}

pub(super) fn decode(path: &Path, bytes: &[u8], cluster_id: &str) -> Result<Contents, StoreError> {
    let contents = Contents::decode(path, bytes)?;
    let found = contents.log.state.image.cluster_id();
    if **found != *cluster_id {
        return Err(StoreError::OtherCluster {
            path: path.to_owned(),
            expected: cluster_id.to_owned(),
            found: found.to_string(),
        });
    }
    Ok(contents)
}

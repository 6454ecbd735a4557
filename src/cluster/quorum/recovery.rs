//! Makes a stopped node the only voter of its quorum, after a majority of the voters was lost for good.
//!
//! The node takes a new Raft id, so nothing that is meant for the former quorum reaches it. The other nodes join it as
//! learners, and the former voters among them are promoted. One that has entries which the survivor lacks is
//! [refused](super::divergence).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::file::{QuorumFile, path_in};
use super::log::RaftLog;
use super::ready::apply_entry;
use super::state::{Membership, RaftId, State};
use super::{QuorumError, directory, raw_node};
use crate::controller::recovery::{EPOCH_GAP, RecoveryPlan};
use crate::identity::Identity;
use crate::image::MetadataImage;
use crate::store::files::publish_file;
use crate::store::{MetadataFiles, SnapshotPolicy, io_error};
use ringmain_base::NodeId;
use ringmain_base::compact::CollectCompact;

/// The metadata of a stopped node, with all entries of its log applied: the lost voters may have committed any of them.
pub struct Survivor {
    node: NodeId,
    /// The file was copied from another node.
    is_copy: bool,
    path: PathBuf,
    /// The file as it was read.
    bytes: Vec<u8>,
    state: State,
    /// The highest term that the node has seen.
    term: u64,
}

impl Survivor {
    /// Changes no file. The caller holds the directory's lock.
    pub fn read(
        files: &impl MetadataFiles,
        data_dir: &Path,
        identity: &Identity,
    ) -> Result<Self, QuorumError> {
        let path = path_in(data_dir);
        let bytes = files
            .read(&path)
            .map_err(|error| io_error("read", &path, error))?;
        let contents = directory::decode(&path, &bytes, &identity.cluster_id)?;
        let entries = contents.log.unapplied().to_vec();
        let owner = contents.log.state.membership.nodes.get(&contents.id);
        let is_copy = owner.is_some_and(|it| *it != identity.node_id);
        let mut raft = raw_node(contents.id, contents.log)?;
        for entry in &entries {
            apply_entry(&mut raft, entry)?;
        }
        Ok(Self {
            node: identity.node_id,
            is_copy,
            path,
            bytes,
            state: raft.store().state.clone(),
            term: raft.raft.term,
        })
    }

    pub fn image(&self) -> &MetadataImage {
        &self.state.image
    }

    /// The term and index of the last entry. Of several survivors, the one with the greatest value is the most up to
    /// date.
    pub fn last_entry(&self) -> (u64, u64) {
        (self.state.term, self.state.index)
    }

    pub fn voters(&self) -> BTreeSet<NodeId> {
        let membership = &self.state.membership;
        let voters = membership.voters.union(&membership.outgoing);
        voters
            .filter_map(|id| membership.nodes.get(id).copied())
            .collect_compact()
    }

    /// Whether the node can start as it is.
    pub fn is_only_voter(&self) -> bool {
        !self.is_copy && self.voters() == [self.node].into()
    }

    /// Where [`Survivor::recover`] keeps the former file.
    pub fn backup_path(&self) -> PathBuf {
        self.path.with_added_extension("before-recovery")
    }

    /// Replaces the file in one rename. `random` must differ for each call.
    pub fn recover(
        self,
        files: &impl MetadataFiles,
        plan: &RecoveryPlan,
        random: u64,
    ) -> Result<(), QuorumError> {
        let id: RaftId = random.max(1);
        let (voters, backup) = (self.voters(), self.backup_path());
        let mut state = self.state;
        let image = state.image.with_entries(&plan.entries);
        state.image = Arc::new(image.map_err(|it| QuorumError::Unreadable(it.to_string()))?);
        state.membership = Membership::of_one(id, self.node);
        state.recovery.count = state.recovery.count.saturating_add(1);
        state.recovery.former_voters.extend(voters);
        state.advance(
            state.index + 1,
            self.term + u64::from(EPOCH_GAP),
            Some(random),
        );
        publish_file(files, &backup, &self.bytes)
            .map_err(|error| io_error("write", &backup, error))?;
        let log = RaftLog::new(state);
        QuorumFile::create(files, self.path, id, &log, SnapshotPolicy::default())?;
        Ok(())
    }
}

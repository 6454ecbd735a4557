//! Processes Raft's `Ready`: flush, then send and apply.
//!
//! **Invariant:** the commit index is flushed before an entry is applied. Startup puts folders aside that its image does
//! not know, so that image must be at least as new as any that the shards have seen.

use std::time::Duration;

use raft::RawNode;
use raft::prelude::{Entry, EntryType, MessageType};
use ringmain_base::log::{info, warn};

use super::file::{QuorumFile, path_in};
use super::log::RaftLog;
use super::messages::{Body, RaftMessage};
use super::state::{Applied, MembershipChange, State, proposal_id};
use super::{Outcome, Quorum, QuorumError, damage, directory};
use crate::identity::Identity;
use crate::store::MetadataFiles;

/// How long a deleted or replaced secret stays in the file. Changes within this time share one snapshot, and followers
/// get their entries before the leader drops them.
pub(super) const SECRET_SNAPSHOT_DELAY: Duration = Duration::from_secs(2);
/// The pause after a full disk has refused that snapshot.
const SECRET_SNAPSHOT_RETRY_DELAY: Duration = Duration::from_secs(30);

impl<F: MetadataFiles> Quorum<F> {
    pub(super) fn process_ready(&mut self) -> Result<(), QuorumError> {
        if !self.raft.has_ready() {
            return Ok(());
        }
        let applied_before = self.state().index;
        while self.raft.has_ready() {
            let mut ready = self.raft.ready();
            let mut hard_state = self.raft.raft.hard_state();
            if let Some(last) = ready.entries().last().filter(|_| !self.is_clustered()) {
                // On a single node the flush of an entry is its commit.
                hard_state.commit = last.index;
            }
            if ready.snapshot().is_empty() {
                self.save(hard_state, ready.entries())?;
            } else {
                let mut log = RaftLog::new(
                    State::decode(&ready.snapshot().data).map_err(QuorumError::Unreadable)?,
                );
                log.hard_state = hard_state;
                log.append(ready.entries());
                self.membership_index = log.state.index;
                *self.raft.mut_store() = log;
                self.write_snapshot()?;
                self.proposals
                    .overtaken(self.image().version(), Outcome::Unknown);
            }
            self.send_raft(ready.take_messages());
            self.send_raft(ready.take_persisted_messages());
            self.apply(ready.take_committed_entries())?;
            let mut light = self.raft.advance(ready);
            self.save(self.raft.raft.hard_state(), &[])?;
            self.send_raft(light.take_messages());
            self.apply(light.take_committed_entries())?;
            self.raft.advance_apply();
        }
        self.announce_leader();
        let applied_count = self.raft.store().applied_count();
        if self.state().index > applied_before
            && self
                .stored
                .as_ref()
                .is_some_and(|it| it.file.is_snapshot_due(applied_count))
        {
            self.write_snapshot_if_it_fits()?;
        }
        Ok(())
    }

    /// Replaces the file once it has held a deleted or replaced secret for [`SECRET_SNAPSHOT_DELAY`]. A restart applies
    /// the file's entries again, and so schedules this again.
    pub(super) fn drop_discarded_secrets(&mut self) -> Result<(), QuorumError> {
        if self.secret_snapshot_at.is_some_and(|it| it <= self.now) {
            self.secret_snapshot_at = Some(self.now + SECRET_SNAPSHOT_RETRY_DELAY);
            self.write_snapshot_if_it_fits()?;
        }
        Ok(())
    }

    fn write_snapshot_if_it_fits(&mut self) -> Result<(), QuorumError> {
        match self.write_snapshot() {
            Err(QuorumError::Store(error)) if error.is_refusal() => {
                warn!(%error, "no metadata snapshot was written");
                Ok(())
            }
            written => written,
        }
    }

    fn save(
        &mut self,
        hard_state: raft::prelude::HardState,
        entries: &[Entry],
    ) -> Result<(), QuorumError> {
        let log = self.raft.mut_store();
        if hard_state == log.hard_state && entries.is_empty() {
            return Ok(());
        }
        // An empty node has only a term to lose, and takes another Raft id if it restarts.
        if let Some(stored) = &mut self.stored {
            stored.file.append(&hard_state, entries)?;
            self.saved_at = self.now;
        }
        log.hard_state = hard_state;
        log.append(entries);
        Ok(())
    }

    /// The first snapshot makes an empty directory a member of the image's cluster.
    pub(super) fn write_snapshot(&mut self) -> Result<(), QuorumError> {
        let id = self.id();
        if let Some(stored) = &mut self.stored {
            stored.file = QuorumFile::create(
                &self.files,
                path_in(&self.settings.data_dir),
                id,
                self.raft.store(),
                self.settings.policy,
            )?;
        } else {
            let known = self
                .rejoining
                .take()
                .inspect(|_| damage::save_damaged_copy(&self.files, &self.settings.data_dir));
            let identity = known.unwrap_or_else(|| Identity {
                node_id: self.settings.node,
                cluster_id: self.image().cluster_id().to_string(),
                directory_id: self.new_uuid(),
            });
            self.stored = Some(directory::create(
                &self.files,
                &self.settings,
                identity,
                id,
                self.raft.store(),
            )?);
        }
        self.raft.mut_store().compact();
        self.secret_snapshot_at = None;
        Ok(())
    }

    fn send_raft(&mut self, messages: Vec<raft::prelude::Message>) {
        for message in messages {
            if message.msg_type == MessageType::MsgSnapshot {
                self.snapshots_sent.insert(message.to, self.now);
            }
            if let Some(message) = RaftMessage::new(&message) {
                self.send(message.to, Body::Raft(Box::new(message)));
            }
        }
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), QuorumError> {
        for entry in entries {
            match apply_entry(&mut self.raft, &entry)? {
                Effect::None => {}
                Effect::MembershipChanged => {
                    self.membership_index = entry.index;
                    let members = &self.raft.store().state.membership.nodes;
                    self.contacts.retain(|id, _| members.contains_key(id));
                }
                Effect::ProposalApplied(proposal) => {
                    if proposal.discards_secret {
                        let due = self.now + SECRET_SNAPSHOT_DELAY;
                        self.secret_snapshot_at.get_or_insert(due);
                    }
                    self.proposals.settle(proposal.id, Outcome::Applied);
                    self.proposals
                        .overtaken(self.image().version(), Outcome::Conflict);
                }
            }
        }
        Ok(())
    }

    fn announce_leader(&mut self) {
        let term = self.raft.raft.term;
        let Some(leader) = self
            .leader()
            .filter(|leader| (*leader, term) != (self.announced.0, self.announced.1))
        else {
            return;
        };
        self.announced = (leader, term, self.now);
        self.contacts.clear();
        self.voter_change = None;
        if self.is_clustered() {
            info!(
                controller = self.node_of(leader).map(|node| node.0),
                term, "controller elected"
            );
        }
    }
}

pub(super) enum Effect {
    None,
    MembershipChanged,
    ProposalApplied(Applied),
}

pub(super) fn apply_entry(
    raft: &mut RawNode<RaftLog>,
    entry: &Entry,
) -> Result<Effect, QuorumError> {
    let effect = if entry.entry_type == EntryType::EntryNormal {
        let applied = raft.mut_store().state.apply(&entry.data);
        let proposal = applied.map_err(QuorumError::Unreadable)?;
        proposal.map_or(Effect::None, Effect::ProposalApplied)
    } else {
        let change: MembershipChange = postcard::from_bytes(&entry.context)
            .map_err(|error| QuorumError::Unreadable(error.to_string()))?;
        match raft.apply_conf_change(&change.to_raft()) {
            Ok(conf) => {
                raft.mut_store().state.membership.follow(&change, conf);
                Effect::MembershipChanged
            }
            // A change that Raft refuses is refused on all nodes.
            Err(_) => Effect::None,
        }
    };
    let state = &mut raft.mut_store().state;
    state.advance(entry.index, entry.term, proposal_id(entry));
    Ok(effect)
}

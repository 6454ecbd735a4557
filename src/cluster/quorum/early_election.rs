//! An election that does not wait for the timeout, because the leader's port refuses connections.
//!
//! A slow leader's port still accepts them. One node's mistake starts no election either: a pre-vote needs a majority
//! that has lost the leader too.

use std::time::Duration;

use super::Quorum;
use crate::store::MetadataFiles;
use ringmain_config::Endpoint;

/// The voters campaign this many ticks apart, so that they do not split the vote.
const TICKS_BETWEEN_CANDIDATES: u32 = 3;

pub(super) struct EarlyElection {
    /// The dead leader's term.
    term: u64,
    starts_at: Duration,
}

impl<F: MetadataFiles> Quorum<F> {
    /// Called when nothing listens at `address`. The caller must call [`Quorum::poll`] afterwards.
    pub(crate) fn handle_connection_refused(&mut self, address: &Endpoint) {
        for peer in self.peers.values_mut().filter(|it| it.address == *address) {
            peer.refused_at = Some(self.now);
        }
        if self.leader_address() != Some(address) {
            return;
        }
        // Forgets the leader, as a restart would: only a node without a leader responds to candidates.
        let leader = std::mem::take(&mut self.raft.raft.leader_id);
        let voters = self.state().membership.voters.iter();
        let rank = voters
            .filter(|id| **id != leader)
            .position(|id| *id == self.id());
        self.early_election = rank.map(|rank| EarlyElection {
            term: self.raft.raft.term,
            starts_at: self.now + rank as u32 * TICKS_BETWEEN_CANDIDATES * self.tick_period(),
        });
        self.campaign_early();
    }

    /// The listeners that have recently refused a connection, and whose nodes have sent nothing since.
    pub(crate) fn closed_listeners(&self) -> impl Iterator<Item = &Endpoint> {
        let is_recent = move |at| self.now <= at + self.settings.cluster.election_timeout;
        let peers = self.peers.values();
        peers
            .filter(move |it| it.refused_at.is_some_and(is_recent))
            .map(|it| &it.address)
    }

    /// Called on each tick, since the other voters may notice later. After an election timeout, Raft's own timer takes
    /// over.
    pub(super) fn campaign_early(&mut self) {
        let Some(EarlyElection { term, starts_at }) = self.early_election else {
            return;
        };
        if term != self.raft.raft.term
            || self.leader().is_some()
            || self.now > starts_at + self.settings.cluster.election_timeout
        {
            self.early_election = None;
        } else if self.now >= starts_at && self.raft.raft.promotable() {
            // Raft ignores a campaign that is not possible now.
            let _ = self.raft.campaign();
        }
    }
}

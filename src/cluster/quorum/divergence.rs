//! Keeps nodes apart whose [histories](super::history) differ, and stops those that the quorum has left behind.
//!
//! Every message carries its sender's [`Position`]. A node that finds a conflict drops the message and notifies the
//! sender, so the two neither vote for nor follow each other. The node exits once a majority of its voters work in a
//! quorum without it, or as soon as it reaches a node that was [recovered](super::recovery) without its entries.
//!
//! Of two conflicting histories, the one with more quorum recoveries wins.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringmain_base::log::error;
use serde::{Deserialize, Serialize};

use super::history::History;
use super::messages::{Body, Message};
use super::state::{RaftId, proposal_id};
use super::{MEMBERS_MAX, Quorum, QuorumError};
use crate::addressing::Destination;
use crate::image::MetadataImage;
use crate::store::MetadataFiles;
use ringmain_base::NodeId;
use ringmain_base::compact::CollectCompact;

/// A conflict further back is found by the node that is ahead, which has its whole history to compare with.
const TERMS_PER_MESSAGE: usize = 3;
/// A peer's report stays valid for this many election timeouts.
const REPORT_TIMEOUTS: u32 = 4;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Position {
    /// How often the sender's quorum was recovered.
    recoveries: u32,
    /// Whether the sender has a leader, and has applied an entry of its term.
    has_quorum: bool,
    /// Empty if the sender has no metadata.
    history: History,
    /// A fingerprint of the image at the end of the history. It reveals a conflict within a term whose first proposal
    /// is unknown.
    fingerprint: u64,
}

#[derive(Default)]
pub(super) struct Reports {
    /// The last report of each peer.
    by_peer: BTreeMap<RaftId, Report>,
}

struct Report {
    node: NodeId,
    at: Duration,
    applied: u64,
    has_quorum: bool,
    has_diverged: bool,
}

impl<F: MetadataFiles> Quorum<F> {
    pub(super) fn position(&self) -> Position {
        Position {
            recoveries: self.state().recovery.count,
            has_quorum: self.has_quorum(),
            history: self.state().history.last_terms(TERMS_PER_MESSAGE),
            fingerprint: fingerprint(self.image()),
        }
    }

    /// Returns whether the message may be handled, or an error if this node must exit.
    pub(super) fn check_history(&mut self, message: &Message) -> Result<bool, QuorumError> {
        let Message { from, body, .. } = message;
        let Some(identity) = self.identity() else {
            return Ok(true);
        };
        if (from.cluster_id.as_ref()).is_some_and(|it| *it != identity.cluster_id) {
            return Ok(true);
        }
        let Some(position) = &message.position else {
            return Ok(false);
        };
        let Some((applied, _)) = position.history.end() else {
            return Ok(true);
        };
        // A recovered copy that contacts this node, as when a backup is tested, must not disturb this cluster.
        let is_call = matches!(body, Body::Join { .. } | Body::Discover { .. } | Body::Echo);
        let own = &self.state().recovery;
        let is_recovered_later = position.recoveries > own.count;
        if is_call && is_recovered_later {
            return Ok(false);
        }
        let is_second_recovery = matches!(body, Body::Diverged { .. })
            && position.recoveries == own.count
            && !own.former_voters.is_empty()
            && self.is_sole_voter();
        let has_diverged = match body {
            Body::Diverged { to } => *to == self.id(),
            _ if self.conflicts_with(position) => {
                self.send_to(
                    Destination::of(from.node, from.address.clone()),
                    Body::Diverged { to: from.id },
                );
                true
            }
            _ => false,
        };
        let earlier = self.reports.by_peer.get(&from.id);
        let was_known = earlier.is_some_and(|it| it.has_diverged && self.is_recent_report(it));
        // A sender that is far ahead shows no conflict in its message, so a known divergence still applies.
        if was_known && !has_diverged {
            return Ok(false);
        }
        let report = Report {
            node: from.node,
            at: self.now,
            applied,
            has_quorum: position.has_quorum,
            has_diverged,
        };
        self.record_report(from.id, report);
        if !has_diverged {
            return Ok(true);
        }
        if self.raft.raft.leader_id == from.id && !self.is_leader() {
            self.raft.raft.leader_id = raft::INVALID_ID;
        }
        if is_recovered_later {
            return Err(QuorumError::LeftOutOfRecovery(from.node));
        }
        if is_second_recovery {
            return Err(QuorumError::RecoveredTwice(from.node));
        }
        if self.is_outvoted() {
            return Err(QuorumError::Diverged);
        }
        if !was_known {
            error!(node = %from.node, "another node has a different metadata history and is ignored; see its log");
        }
        Ok(false)
    }

    /// Whether a running voter has committed entries beyond `last_index`. A candidate with such a log could win an
    /// election only after a restore, and would then discard the newest copy.
    pub(super) fn lacks_committed_entries(&self, last_index: u64) -> bool {
        let membership = &self.state().membership;
        self.recent_reports().any(|it| {
            !it.has_diverged && it.applied > last_index && membership.voter_of(it.node).is_some()
        })
    }

    /// Describes a divergence, for a node without a leader.
    pub(super) fn divergence_problem(&self) -> Option<String> {
        let diverged = self.recent_reports().filter(|it| it.has_diverged);
        let nodes: BTreeSet<String> = diverged
            .map(|it| format!("node {}", it.node))
            .collect_compact();
        (!nodes.is_empty()).then(|| {
            format!(
                "waiting for a quorum: this node's metadata history differs from that of {}, as after restoring copies of \
                 different ages. If the others have a quorum, start this node empty. Otherwise start the other voters, or \
                 run `ringmain cluster recover` on the copy to keep and start the rest empty",
                Vec::from_iter(nodes).join(" and ")
            )
        })
    }

    fn has_quorum(&self) -> bool {
        self.leader().is_some() && self.state().term == self.raft.raft.term
    }

    fn conflicts_with(&self, theirs: &Position) -> bool {
        let (state, log) = (self.state(), self.raft.store());
        let mut with_unapplied = state.history.last_terms(1);
        for entry in log.unapplied() {
            with_unapplied.record(entry.index, entry.term, proposal_id(entry));
        }
        // A leader has all entries of its own term.
        let exceeds_own_term = theirs.history.end().is_some_and(|(index, term)| {
            self.is_leader() && term == self.raft.raft.term && index > log.last()
        });
        let has_other_image = theirs.history.end() == state.history.end()
            && theirs.fingerprint != fingerprint(&state.image);
        state.history.conflicts_with(&theirs.history)
            || has_other_image
            || with_unapplied.has_other_leader_than(&theirs.history)
            || exceeds_own_term
            || (theirs.has_quorum && theirs.recoveries < state.recovery.count)
    }

    fn is_outvoted(&self) -> bool {
        let membership = &self.state().membership;
        let opponents: BTreeSet<NodeId> = self
            .recent_reports()
            .filter(|it| it.has_diverged && it.has_quorum)
            .map(|it| it.node)
            .filter(|node| membership.voter_of(*node).is_some())
            .collect_compact();
        !self.has_quorum() && 2 * opponents.len() > membership.voters.len()
    }

    fn is_recent_report(&self, report: &Report) -> bool {
        self.now <= report.at + REPORT_TIMEOUTS * self.settings.cluster.election_timeout
    }

    fn recent_reports(&self) -> impl Iterator<Item = &Report> {
        let reports = self.reports.by_peer.values();
        reports.filter(|it| self.is_recent_report(it))
    }

    fn record_report(&mut self, id: RaftId, report: Report) {
        if self.reports.by_peer.len() >= 2 * MEMBERS_MAX {
            let members = &self.raft.store().state.membership.nodes;
            self.reports
                .by_peer
                .retain(|id, _| members.contains_key(id));
        }
        self.reports.by_peer.insert(id, report);
    }
}

/// Each start of a node registers a random incarnation, and a restore starts nodes.
fn fingerprint(image: &MetadataImage) -> u64 {
    let registrations = image.registrations().map(|(_, it)| it);
    registrations.fold(image.version() as u64, |sum, it| sum ^ it.incarnation.0)
}

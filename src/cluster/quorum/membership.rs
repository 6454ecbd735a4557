//! The leader's membership changes. Every node joins as a learner. The first voters are promoted when they have caught
//! up. Later, a learner is promoted automatically only if it was a voter before its disk was wiped, or before the
//! quorum was recovered.

use ringmain_base::log::{info, warn};

use super::messages::Sender;
use super::state::{MembershipChange, RaftId, encode};
use super::{MEMBERS_MAX, Quorum};
use crate::store::MetadataFiles;
use ringmain_base::NodeId;

/// A learner may be this many entries behind and still be promoted.
const PROMOTION_LAG_MAX: u64 = 8;
/// A learner without a registration is removed after this many election timeouts of silence.
const DEPARTURE_TIMEOUTS: u32 = 10;

impl<F: MetadataFiles> Quorum<F> {
    /// Transfers leadership to the most up-to-date voter that `may_lead`. Returns false if there is none.
    pub(crate) fn transfer_leadership(&mut self, may_lead: impl Fn(NodeId) -> bool) -> bool {
        let voters = self.state().membership.voters.iter().copied();
        let successor = voters
            .filter(|id| {
                *id != self.id() && !self.is_silent(*id) && self.node_of(*id).is_some_and(&may_lead)
            })
            .max_by_key(|id| self.matched(*id));
        if let Some(successor) = successor
            && self.is_leader()
            && self.raft.raft.lead_transferee.is_none()
        {
            self.raft.transfer_leader(successor);
        }
        successor.is_some()
    }

    /// Takes a step towards making the sender a learner. Returns why it cannot become one.
    pub(super) fn admit(&mut self, from: &Sender) -> Option<String> {
        let membership = &self.raft.store().state.membership;
        if !self.is_leader() || from.id == 0 || membership.nodes.contains_key(&from.id) {
            return None;
        }
        let (node, timeout) = (from.node, self.settings.cluster.election_timeout);
        let holder = membership
            .nodes
            .iter()
            .find(|(id, holds)| **holds == node && !self.is_silent(**id));
        if let Some((&holder, _)) = holder {
            let claim = self
                .joining
                .claims
                .entry(node)
                .or_insert((from.id, self.now));
            if claim.0 != from.id {
                *claim = (from.id, self.now);
            }
            // A wiped node that restarts quickly is not a duplicate, because its former Raft id sends no more messages.
            let is_duplicate = holder == self.raft.raft.id
                || self.peers.get(&holder).is_some_and(|it| {
                    it.last_seen_at > claim.1 + self.settings.cluster.session_timeout + timeout
                });
            return is_duplicate.then(|| format!("duplicate node id: node.id {node} is in use by a running node with another data directory; give each node its own node.id"));
        }
        let abandoned = membership.learners().find(|(_, holds)| *holds == node);
        let change = match abandoned {
            Some((id, _)) => MembershipChange::RemoveLearner(id),
            None if membership.nodes.len() >= MEMBERS_MAX => {
                return Some(format!("a cluster has at most {MEMBERS_MAX} nodes"));
            }
            None => MembershipChange::AddLearner(from.id, node),
        };
        if self.may_append() && membership.outgoing.is_empty() {
            if abandoned.is_none() {
                info!(%node, "adding a learner to the quorum");
            }
            self.propose_change(&change);
        }
        None
    }

    /// Removes a silent learner that was unregistered, never registered, or whose node has come back with another disk.
    /// If it still runs, it asks to join again.
    pub(super) fn remove_departed_learner(&mut self) {
        let membership = &self.state().membership;
        if !self.may_append() || !self.is_formed() || !membership.outgoing.is_empty() {
            return;
        }
        let has_successor = |node: &NodeId| {
            membership
                .nodes
                .iter()
                .any(|(id, it)| it == node && !self.is_silent(*id))
        };
        let departed = membership.learners().find(|(id, node)| {
            self.is_silent_for(*id, DEPARTURE_TIMEOUTS)
                && (self.image().registration(*node).is_none() || has_successor(node))
        });
        if let Some((id, node)) = departed {
            info!(%node, "removing a silent learner from the quorum");
            self.propose_change(&MembershipChange::RemoveLearner(id));
        }
    }

    pub(super) fn change_membership(&mut self) {
        if self.is_leader() && !self.raft.raft.promotable() {
            // This node was elected while its removal was in the log. raft-rs would let it keep leading.
            let term = self.raft.raft.term;
            self.raft.raft.become_follower(term, raft::INVALID_ID);
        }
        if !self.may_append() {
            return;
        }
        if !self.state().membership.outgoing.is_empty() {
            return self.propose_change(&MembershipChange::LeaveJoint);
        }
        self.promote_learners();
        if self.may_append() {
            self.continue_voter_change();
        }
    }

    fn promote_learners(&mut self) {
        let membership = &self.state().membership;
        let is_due = |(id, node): &(RaftId, NodeId)| {
            let is_wanted = match membership.voter_of(*node) {
                Some(former) => self.is_silent(former),
                None if self.is_formed() => self.state().recovery.former_voters.contains(node),
                None => self.listed_address(*node).is_some(),
            };
            is_wanted
                && !self.dial_only_brokers.contains(node)
                && self.matched(*id) > self.state().index.saturating_sub(PROMOTION_LAG_MAX)
                && !self.is_silent(*id)
        };
        let (promote, nodes): (Vec<RaftId>, Vec<NodeId>) =
            membership.learners().filter(is_due).unzip();
        // The first voters are promoted together: two of three would be less available than one.
        if promote.is_empty() || (!self.is_formed() && promote.len() < self.other_voters().count())
        {
            return;
        }
        let remove = nodes
            .iter()
            .filter_map(|node| membership.voter_of(*node))
            .collect();
        info!(nodes = ?nodes.iter().map(|node| node.0).collect::<Vec<_>>(), "promoting learners to voters");
        self.propose_change(&MembershipChange::EnterJoint { promote, remove });
    }

    pub(super) fn propose_change(&mut self, change: &MembershipChange) {
        if let Err(error) = self
            .raft
            .propose_conf_change(encode(change), change.to_raft())
        {
            warn!(%error, "cannot change the quorum's members now");
        }
    }

    pub(super) fn matched(&self, id: RaftId) -> u64 {
        self.raft
            .raft
            .prs()
            .get(id)
            .map_or(0, |progress| progress.matched)
    }

    fn is_silent(&self, id: RaftId) -> bool {
        self.is_silent_for(id, 2)
    }

    /// Only a leader receives regular messages from the others, so silence is counted from the election.
    fn is_silent_for(&self, id: RaftId, election_timeouts: u32) -> bool {
        let elected_at = self.announced.2;
        let last_seen_at = self
            .peers
            .get(&id)
            .map_or(elected_at, |peer| peer.last_seen_at.max(elected_at));
        id != self.id()
            && self.now > last_seen_at + election_timeouts * self.settings.cluster.election_timeout
    }
}

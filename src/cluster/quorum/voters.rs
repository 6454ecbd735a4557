//! Adding and removing one voter on request. A removed voter stays a learner.
//!
//! A majority of the new voters must respond *after* the request has arrived, and have all entries committed until
//! then.
//! So a node that has just failed does not count.

use std::time::Duration;

use ringmain_base::log::info;

use super::Quorum;
use super::requests::Call;
use super::state::{MembershipChange, RaftId};
use crate::store::MetadataFiles;
use ringmain_base::NodeId;
use ringmain_base::compact::SortCompact;

/// The voters have this many election timeouts to respond.
pub(crate) const VOTER_CHECK_TIMEOUTS: u32 = 4;

/// The one request that the leader is checking.
#[derive(Clone, Copy)]
pub(super) struct VoterChange {
    caller: RaftId,
    call: Call,
    node: NodeId,
    is_voter: bool,
    arrived_at: Duration,
    committed: u64,
}

impl<F: MetadataFiles> Quorum<F> {
    pub(super) fn begin_voter_change(
        &mut self,
        caller: RaftId,
        call: Call,
        node: NodeId,
        is_voter: bool,
    ) {
        // A retry that was sent before the rejection arrived must not take effect.
        if let Some((id, reason)) = self.refused_voter_change.clone()
            && id == call.id
        {
            return self.respond(caller, id, Err(reason));
        }
        self.voter_change.get_or_insert(VoterChange {
            caller,
            call,
            node,
            is_voter,
            arrived_at: self.now,
            committed: self.raft.raft.raft_log.committed,
        });
    }

    /// Takes one step if no other change is in progress. A retry of the call then finds the change done.
    pub(super) fn continue_voter_change(&mut self) {
        // A delayed duplicate of a call must not undo a later change.
        let Some(change) = self
            .voter_change
            .take()
            .filter(|it| it.call.applied >= self.membership_index)
        else {
            return;
        };
        let node = change.node;
        if self.state().membership.voter_of(node).is_some() == change.is_voter {
            return self.respond(change.caller, change.call.id, Ok(()));
        }
        let deadline =
            change.arrived_at + VOTER_CHECK_TIMEOUTS * self.settings.cluster.election_timeout;
        match self.check_voter_change(&change) {
            Err(_) if self.is_clustered() && self.now < deadline => {
                self.voter_change = Some(change)
            }
            Err(reason) => {
                self.refused_voter_change = Some((change.call.id, reason.clone()));
                self.respond(change.caller, change.call.id, Err(reason));
            }
            Ok(id) if change.is_voter => {
                info!(%node, "adding a voter");
                self.propose_change(&MembershipChange::EnterJoint {
                    promote: vec![id],
                    remove: Vec::new(),
                });
            }
            Ok(id) if id == self.id() => {
                info!("handing over the controller role before this voter is removed");
                let voters = self.state().membership.voters.iter().copied();
                let successor = voters
                    .filter(|it| *it != id && self.unavailability(*it, &change).is_none())
                    .max_by_key(|it| self.matched(*it));
                if let Some(successor) = successor {
                    self.raft.transfer_leader(successor);
                }
            }
            Ok(id) => {
                info!(%node, "removing a voter");
                self.propose_change(&MembershipChange::AddLearner(id, node));
            }
        }
    }

    /// Returns the member's Raft id if its role may change.
    fn check_voter_change(&self, change: &VoterChange) -> Result<RaftId, String> {
        let (membership, node) = (&self.state().membership, change.node);
        let mut voters = membership.voters.clone();
        let member = if let Some(id) = membership.voter_of(node) {
            voters.remove(&id);
            id
        } else {
            let id = self.check_candidate(change)?;
            voters.insert(id);
            id
        };
        if voters.is_empty() {
            return Err(format!(
                "node {node} is the last voter; add another one first"
            ));
        }
        let mut problems: Vec<String> = voters
            .iter()
            .filter_map(|id| self.unavailability(*id, change))
            .collect();
        if 2 * problems.len() < voters.len() {
            return Ok(member);
        }
        problems.sort_compact();
        Err(format!(
            "the quorum would be lost, with only {} of {} voters available ({}); first start or remove the unavailable voters",
            voters.len() - problems.len(),
            voters.len(),
            problems.join(", ")
        ))
    }

    fn check_candidate(&self, change: &VoterChange) -> Result<RaftId, String> {
        let node = change.node;
        // A node that has lost its disk has two Raft ids, until the former one is removed.
        let Some((id, _)) = self
            .state()
            .membership
            .learners()
            .filter(|(_, it)| *it == node)
            .max_by_key(|(id, _)| self.peers.get(id).map(|it| it.last_seen_at))
        else {
            return Err(format!(
                "node {node} has not joined the cluster; start it with this cluster's controller.quorum.voters or controller.quorum.bootstrap.servers"
            ));
        };
        if self.dial_only_brokers.contains(&node) {
            return Err(format!(
                "node {node} accepts no connections from other nodes, so it cannot vote; give it the role `controller` first"
            ));
        }
        let problem = self.unavailability(id, change).or_else(|| {
            (!self.image().is_in_service(node))
                .then(|| format!("node {node} is not an active broker or controller"))
        });
        problem.map_or(Ok(id), |it| {
            Err(format!("{it}; try again when it is running and ready"))
        })
    }

    /// Why the quorum cannot rely on this member.
    fn unavailability(&self, id: RaftId, change: &VoterChange) -> Option<String> {
        let node = self.node_of(id)?;
        let has_responded = self
            .contacts
            .get(&id)
            .is_some_and(|it| it.responded_at > change.arrived_at);
        let lag = change.committed.saturating_sub(self.matched(id));
        if id != self.id() && !has_responded {
            Some(format!("node {node} does not respond"))
        } else if self
            .image()
            .registration(node)
            .is_some_and(|it| it.is_shutting_down)
        {
            Some(format!("node {node} is stopping"))
        } else {
            (lag > 0).then(|| format!("node {node} is {lag} metadata entries behind"))
        }
    }
}

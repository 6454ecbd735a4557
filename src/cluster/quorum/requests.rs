//! An operator's requests to the quorum's leader. The sending node retries until it gets a response, so they survive a
//! change of leader.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Quorum;
use super::messages::Body;
use super::state::RaftId;
use crate::store::MetadataFiles;
use ringmain_base::NodeId;
use ringmain_base::compact::SortCompact;
use ringmain_config::Endpoint;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuorumRequest {
    Describe,
    /// Succeeds without a change if the node already has that role.
    SetVoter {
        node: NodeId,
        is_voter: bool,
    },
}

/// The quorum after the request, or why the request is refused.
pub(crate) type QuorumResponse = Result<QuorumDescription, String>;

/// Offsets count Raft entries.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct QuorumDescription {
    pub leader: NodeId,
    pub term: u64,
    pub high_watermark: u64,
    /// By node id.
    pub members: Vec<MemberDescription>,
}

/// The leader knows nothing of a member's progress until it has responded in this term.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MemberDescription {
    pub node: NodeId,
    pub is_voter: bool,
    pub directory_id: Option<String>,
    pub address: Option<Endpoint>,
    pub log_end_offset: Option<u64>,
    pub since_response: Option<Duration>,
    pub since_caught_up: Option<Duration>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Call {
    pub id: u64,
    pub request: QuorumRequest,
    /// The caller's applied index.
    pub applied: u64,
}

/// When a member last responded to this leader.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Contact {
    pub responded_at: Duration,
    /// When the member last responded with all committed entries.
    caught_up_at: Option<Duration>,
}

impl<F: MetadataFiles> Quorum<F> {
    /// Sends a request once. The caller must call [`Quorum::poll`] afterwards.
    pub(crate) fn call_leader(&mut self, id: u64, request: QuorumRequest) {
        let call = Call {
            id,
            request,
            applied: self.state().index,
        };
        if self.is_leader() {
            self.handle_call(self.id(), call);
        } else if let Some(leader) = self.leader() {
            self.send(leader, Body::Call(call));
        }
    }

    /// Returns the responses with their call ids. A retried call may get several.
    pub(crate) fn take_responses(&mut self) -> Vec<(u64, QuorumResponse)> {
        std::mem::take(&mut self.responses)
    }

    pub(super) fn handle_call(&mut self, from: RaftId, call: Call) {
        if self.controller_term().is_none() {
            return;
        }
        match call.request {
            QuorumRequest::Describe => self.respond(from, call.id, Ok(())),
            QuorumRequest::SetVoter { node, is_voter } => {
                self.begin_voter_change(from, call, node, is_voter)
            }
        }
    }

    pub(super) fn respond(&mut self, to: RaftId, call: u64, result: Result<(), String>) {
        let response = result.map(|()| self.describe());
        if to == self.id() {
            self.responses.push((call, response));
        } else {
            self.send(to, Body::Response { call, response });
        }
    }

    pub(super) fn record_contact(&mut self, id: RaftId) {
        if !self.is_leader() || !self.state().membership.nodes.contains_key(&id) {
            return;
        }
        let has_caught_up = self.matched(id) >= self.raft.raft.raft_log.committed;
        let contact = self.contacts.entry(id).or_default();
        contact.responded_at = self.now;
        if has_caught_up {
            contact.caught_up_at = Some(self.now);
        }
    }

    fn describe(&self) -> QuorumDescription {
        let membership = &self.state().membership;
        let own = Contact {
            responded_at: self.now,
            caught_up_at: Some(self.now),
        };
        let describe = |(id, node): (&RaftId, &NodeId)| {
            let contact = if *id == self.id() {
                Some(&own)
            } else {
                self.contacts.get(id)
            };
            MemberDescription {
                node: *node,
                is_voter: membership.voters.contains(id),
                directory_id: self
                    .image()
                    .registration(*node)
                    .map(|it| it.directory_id.clone()),
                address: self.address_of(*id).cloned(),
                log_end_offset: contact.map(|_| self.matched(*id)),
                since_response: contact.map(|it| self.now - it.responded_at),
                since_caught_up: contact.and_then(|it| Some(self.now - it.caught_up_at?)),
            }
        };
        let mut members: Vec<_> = membership.nodes.iter().map(describe).collect();
        members.sort_compact_by_key(|it| (it.node, !it.is_voter));
        QuorumDescription {
            leader: self.settings.node,
            term: self.raft.raft.term,
            high_watermark: self.raft.raft.raft_log.committed,
            members,
        }
    }
}

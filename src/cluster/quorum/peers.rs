//! The other nodes' addresses, and sending to them.
//!
//! A member is identified by its Raft id, which is stored with its data, and its messages carry its current address. So
//! it may move. A copy of its directory has the same id, and differs from a move only in that the first process keeps
//! sending messages.

use std::collections::BTreeMap;
use std::time::Duration;

use super::joining::REPLY_AGE_MAX;
use super::messages::{Body, Message, Refusal, Sender};
use super::state::RaftId;
use super::{MEMBERS_MAX, Quorum};
use crate::addressing::{Destination, Greeting};
use crate::store::MetadataFiles;
use ringmain_base::NodeId;
use ringmain_base::compact::SortCompact;
use ringmain_config::Endpoint;

/// A node of this cluster, or an empty node, from which a message was received.
pub(super) struct Peer {
    pub node: NodeId,
    pub address: Endpoint,
    pub last_seen_at: Duration,
    /// When its port last refused a connection, if that was after its last message.
    pub refused_at: Option<Duration>,
}

/// Members that send from a new address, with the times of their first and last messages from there.
pub(super) type Moves = BTreeMap<(RaftId, Endpoint), (Duration, Duration)>;

impl<F: MetadataFiles> Quorum<F> {
    pub(crate) fn greeting(&self) -> Greeting {
        let own = self.settings.cluster.controller_listener.as_ref();
        Greeting {
            node: self.settings.node,
            cluster_id: self.known_identity().map(|it| it.cluster_id.clone()),
            address: own.map(|it| it.advertised.clone()),
        }
    }

    /// The voters with their controller listeners. Until the quorum has formed, these are the listed voters.
    pub(crate) fn voters(&self) -> Vec<(NodeId, Endpoint)> {
        if !self.is_formed() {
            return self.listed_voters().to_vec();
        }
        let voter = |id: &RaftId| Some((self.node_of(*id)?, self.address_of(*id)?.clone()));
        let mut voters: Vec<_> = self
            .state()
            .membership
            .voters
            .iter()
            .filter_map(voter)
            .collect();
        voters.sort_compact();
        voters
    }

    pub(super) fn node_of(&self, id: RaftId) -> Option<NodeId> {
        self.state()
            .membership
            .nodes
            .get(&id)
            .copied()
            .or_else(|| Some(self.peers.get(&id)?.node))
    }

    pub(super) fn listed_address(&self, node: NodeId) -> Option<&Endpoint> {
        self.listed_voters()
            .iter()
            .find(|(id, _)| *id == node)
            .map(|(_, address)| address)
    }

    pub(super) fn address_of(&self, id: RaftId) -> Option<&Endpoint> {
        let node = self.node_of(id)?;
        self.peers
            .get(&id)
            .map(|peer| &peer.address)
            .or_else(|| self.listed_address(node))
            .or_else(|| self.registered_address(node))
    }

    pub(super) fn registered_address(&self, node: NodeId) -> Option<&Endpoint> {
        self.image().registration(node)?.controller.as_ref()
    }

    /// Whether the configuration or the metadata has the node at this address.
    fn is_expected_at(&self, node: NodeId, address: &Endpoint) -> bool {
        self.listed_address(node) == Some(address)
            || self.registered_address(node) == Some(address)
            || self.settings.cluster.bootstrap_servers.contains(address)
    }

    /// Returns the reason if the address that a member gives is not, or not yet, accepted.
    ///
    /// Two processes with one Raft id could vote twice. So an unexpected address is accepted only after the former
    /// address has been silent for two election timeouts. If the former address still sends after that time, the sender
    /// is a copy.
    pub(super) fn refusal_for_move(&mut self, from: &Sender) -> Option<Refusal> {
        let (node, address, now) = (from.node, &from.address, self.now);
        let own = self.settings.cluster.controller_listener.as_ref();
        let former = match own.filter(|_| from.id == self.id()) {
            Some(own) => Some((own.advertised.clone(), now)),
            None => (self.peers.get(&from.id)).map(|it| (it.address.clone(), it.last_seen_at)),
        };
        if former.as_ref().is_some_and(|(at, _)| at == address) {
            return None;
        }
        let silence_timeout = 2 * self.settings.cluster.election_timeout;
        let live = former.filter(|(_, last_seen_at)| now <= *last_seen_at + silence_timeout);
        let is_contested = live
            .as_ref()
            .is_some_and(|(at, _)| from.id == self.id() || self.is_expected_at(node, at));
        if self.is_expected_at(node, address) && !is_contested {
            return None;
        }
        let moves = &mut self.joining.moves;
        moves.retain(|_, (_, last)| now <= *last + silence_timeout.max(REPLY_AGE_MAX));
        if moves.len() >= 2 * MEMBERS_MAX {
            moves.pop_first();
        }
        let heard = moves
            .entry((from.id, address.clone()))
            .or_insert((now, now));
        heard.1 = now;
        let decided_at = heard.0 + silence_timeout;
        match live {
            None if now > decided_at => None,
            Some((other, last_seen_at)) if last_seen_at > decided_at => Some(Refusal {
                reason: format!(
                    "duplicate node id: the processes at {address} and {other} run on copies of the data directory of node {node}; give each node its own node.id and an empty directory"
                ),
                is_final: true,
            }),
            _ => Some(Refusal {
                reason: format!(
                    "node {node} has moved to {address}, which counts once its former address has been silent for {silence_timeout:?}"
                ),
                is_final: false,
            }),
        }
    }

    pub(super) fn heard(&mut self, from: &Sender) {
        // A stale entry would make a later move to this address look old.
        let moves = &mut self.joining.moves;
        moves.retain(|(id, at), _| *id != from.id || *at != from.address);
        if self.peers.len() >= 2 * MEMBERS_MAX {
            let members = &self.raft.store().state.membership.nodes;
            self.peers.retain(|id, _| members.contains_key(id));
        }
        self.peers.insert(
            from.id,
            Peer {
                node: from.node,
                address: from.address.clone(),
                last_seen_at: self.now,
                refused_at: None,
            },
        );
    }

    pub(super) fn send(&mut self, to: RaftId, body: Body) {
        if let Some((node, address)) = self.node_of(to).zip(self.address_of(to).cloned()) {
            self.send_to(Destination::of(node, address), body);
        }
    }

    pub(super) fn send_to(&mut self, to: impl Into<Destination>, body: Body) {
        let Some(own) = &self.settings.cluster.controller_listener else {
            return;
        };
        let from = Sender {
            id: self.id(),
            node: self.settings.node,
            address: own.advertised.clone(),
            metadata_level: self.image().metadata_level(),
            cluster_id: self.known_identity().map(|it| it.cluster_id.clone()),
        };
        let position = Some(self.position());
        self.outbox.push((
            to.into(),
            Message {
                from,
                body,
                position,
                clock: None,
            },
        ));
    }
}

//! Where the other nodes are, and sending to them.

use std::time::Duration;

use super::messages::{Body, Message, Sender};
use super::state::RaftId;
use super::{MEMBERS_MAX, Quorum};
use crate::base::NodeId;
use crate::cluster::store::MetadataFiles;
use crate::config::Endpoint;

/// A node of this cluster, or an empty one, that was heard.
pub(super) struct Peer {
    pub node: NodeId,
    pub address: Endpoint,
    pub heard_at: Duration,
    /// When its port last refused a connection, if that was later.
    pub refused_at: Option<Duration>,
}

impl<F: MetadataFiles> Quorum<F> {
    /// With their controller listeners. Until the quorum has formed, these are the listed voters.
    pub fn voters(&self) -> Vec<(NodeId, Endpoint)> {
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
        voters.sort();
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
            .or_else(|| self.image().registration(node)?.controller.as_ref())
    }

    pub(super) fn heard(&mut self, from: &Sender) {
        if self.peers.len() >= 2 * MEMBERS_MAX {
            let members = &self.raft.store().state.membership.nodes;
            self.peers.retain(|id, _| members.contains_key(id));
        }
        self.peers.insert(
            from.id,
            Peer {
                node: from.node,
                address: from.address.clone(),
                heard_at: self.now,
                refused_at: None,
            },
        );
    }

    pub(super) fn send(&mut self, to: RaftId, body: Body) {
        if let Some(address) = self.address_of(to).cloned() {
            self.send_to(address, body);
        }
    }

    pub(super) fn send_to(&mut self, address: Endpoint, body: Body) {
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
            address,
            Message {
                from,
                body,
                position,
            },
        ));
    }
}

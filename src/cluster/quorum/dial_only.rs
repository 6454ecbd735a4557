//! Dial-only brokers, which accept no connections from other nodes. They receive messages only from the controllers
//! that they dial.

use std::collections::{BTreeMap, BTreeSet};

use super::Quorum;
use crate::store::MetadataFiles;
use ringmain_base::NodeId;
use ringmain_config::Endpoint;

impl<F: MetadataFiles> Quorum<F> {
    /// The addresses from which a dial-only broker takes messages, each with the expected node. While it has a leader,
    /// these are only the voters and the leader, because the configuration may name addresses that the cluster no
    /// longer uses.
    pub(crate) fn controller_addresses(&self) -> BTreeMap<Endpoint, Option<NodeId>> {
        // The broker gets no messages from followers, so only a follower's registration shows that it has moved.
        let voters = self.voters().into_iter().map(|(node, address)| {
            let address = self.registered_address(node).cloned().unwrap_or(address);
            (node, address)
        });
        let leader = self.leader_node().zip(self.leader_address().cloned());
        let known = voters.chain(leader);
        let known = known.filter(|(node, _)| *node != self.settings.node);
        let mut addresses = BTreeMap::new();
        if self.is_settled() {
            addresses.extend(known.map(|(node, address)| (address, Some(node))));
        } else {
            // The nodes may have taken each other's addresses.
            let nodes = known.chain(self.join_targets()).map(|(_, address)| address);
            let servers = self.settings.cluster.bootstrap_servers.iter().cloned();
            addresses.extend(nodes.chain(servers).map(|address| (address, None)));
        }
        addresses
    }

    /// Checks the Raft id, so it is false for a voter with a replaced disk that is still a learner.
    pub(crate) fn is_voter(&self) -> bool {
        let membership = &self.state().membership;
        membership.voters.contains(&self.id()) || membership.outgoing.contains(&self.id())
    }

    pub(super) fn is_dial_only(&self) -> bool {
        self.dial_only_brokers.contains(&self.settings.node)
    }

    /// The dial-only brokers that this node currently sends to, and this node if it is dial-only.
    pub(crate) fn dial_only_brokers(&self) -> &BTreeSet<NodeId> {
        &self.dial_only_brokers
    }

    pub(crate) fn set_dial_only_brokers(&mut self, nodes: BTreeSet<NodeId>) {
        self.dial_only_brokers = nodes;
    }
}

//! Brokers that accept no connections from other nodes. They hear only the controllers that they dial.

use std::collections::BTreeSet;

use super::Quorum;
use crate::store::MetadataFiles;
use ringmain_base::NodeId;
use ringmain_config::Endpoint;

impl<F: MetadataFiles> Quorum<F> {
    /// Where such a broker takes messages from: the configured addresses, and the voters that it has learned of there.
    /// The addresses of other brokers are not among them.
    pub fn controller_addresses(&self) -> BTreeSet<Endpoint> {
        let mut addresses = BTreeSet::new();
        addresses.extend(self.settings.cluster.bootstrap_servers.iter().cloned());
        addresses.extend(self.nodes_to_ask().into_iter().map(|(_, address)| address));
        addresses.extend(self.leader_address().cloned());
        addresses
    }

    /// The brokers of that kind that this node now sends to.
    pub fn dial_only_brokers(&self) -> &BTreeSet<NodeId> {
        &self.dial_only_brokers
    }

    pub fn set_dial_only_brokers(&mut self, nodes: BTreeSet<NodeId>) {
        self.dial_only_brokers = nodes;
    }
}

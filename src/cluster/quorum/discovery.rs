//! Finding the quorum through `controller.quorum.bootstrap.servers`, which gives addresses but no node ids.
//!
//! A node without a leader asks each server for its identity. It then [joins](super::joining) through the servers that
//! are members of a formed quorum. If none is and all have replied, their ids and addresses replace
//! `controller.quorum.voters`, and the cluster forms by the rules for that list.
//!
//! **Invariant:** a server counts as a first voter only if it advertises the address that it is listed by. Otherwise a
//! load balancer or a name with several addresses could show different nodes different voters, and found two clusters.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Quorum;
use super::joining::{REPLY_AGE_MAX, printable};
use super::messages::{Body, Sender};
use crate::addressing::Destination;
use crate::store::MetadataFiles;
use ringmain_base::NodeId;
use ringmain_config::Endpoint;

#[derive(Default)]
pub(super) struct Discovery {
    /// The last reply from each bootstrap server.
    servers: BTreeMap<Endpoint, Server>,
    /// Empty unless all servers have replied and can form a new cluster.
    first_voters: Vec<(NodeId, Endpoint)>,
}

struct Server {
    node: NodeId,
    advertised: Endpoint,
    /// Whether it belongs to a formed quorum.
    is_member: bool,
    replied_at: Duration,
}

impl<F: MetadataFiles> Quorum<F> {
    pub(super) fn uses_discovery(&self) -> bool {
        !self.settings.cluster.bootstrap_servers.is_empty()
    }

    /// `controller.quorum.voters` or, until the quorum has formed, the discovered first voters.
    pub(super) fn listed_voters(&self) -> &[(NodeId, Endpoint)] {
        match self.uses_discovery() && !self.is_formed() {
            true => &self.discovery.first_voters,
            false => &self.settings.cluster.voters,
        }
    }

    /// The other nodes of a formed quorum that have replied.
    pub(super) fn discovered_members(&self) -> impl Iterator<Item = (NodeId, Endpoint)> {
        self.discovery
            .servers
            .values()
            .filter(|it| it.is_member && self.is_recent(it) && !self.is_this_node(it))
            .map(|it| (it.node, it.advertised.clone()))
    }

    pub(super) fn other_server_count(&self) -> usize {
        self.other_servers().count()
    }

    pub(super) fn discover(&mut self) {
        for address in self.settings.cluster.bootstrap_servers.clone() {
            self.send_to(address.clone(), Body::Discover { address });
        }
    }

    pub(super) fn handle_discover(&mut self, from: &Sender, address: Endpoint) {
        let reply = Body::DiscoverReply {
            to: from.id,
            address,
            is_formed: self.is_formed(),
        };
        self.send_to(Destination::of(from.node, from.address.clone()), reply);
    }

    pub(super) fn handle_discover_reply(
        &mut self,
        from: Sender,
        address: Endpoint,
        is_formed: bool,
    ) {
        if !self.settings.cluster.bootstrap_servers.contains(&address) {
            return;
        }
        let server = Server {
            node: from.node,
            advertised: from.address,
            is_member: is_formed,
            replied_at: self.now,
        };
        self.discovery.servers.insert(address, server);
        let servers = &self.discovery.servers;
        let can_form = servers.len() == self.settings.cluster.bootstrap_servers.len()
            && servers.values().all(|it| !it.is_member)
            && self.obstacle_to_forming().is_none();
        let voters = servers.iter().map(|(at, it)| (it.node, at.clone()));
        self.discovery.first_voters = match can_form {
            true => voters.collect(),
            false => Vec::new(),
        };
    }

    /// Why this node has found neither a formed quorum nor the first voters.
    pub(super) fn discovery_problems(&self) -> Vec<String> {
        let Some(own) = &self.settings.cluster.controller_listener else {
            return Vec::new();
        };
        if !self.discovery.first_voters.is_empty() || self.discovered_members().next().is_some() {
            return Vec::new();
        }
        let has_replied = |address| {
            let server = self.discovery.servers.get(address);
            server.is_some_and(|it| self.is_recent(it))
        };
        let silent = self.other_servers().filter(|it| !has_replied(*it));
        let silent: Vec<String> = silent
            .map(|it| format!("{it}{}", self.dial_failure(it.clone().into())))
            .collect();
        let silence = (!silent.is_empty()).then(|| {
            format!(
                "no answer from {} in controller.quorum.bootstrap.servers; each must be running, have a list of bootstrap servers or of several voters, and reach this node at {}",
                silent.join(", "),
                own.advertised
            )
        });
        let obstacle = self.obstacle_to_forming().filter(|_| !self.is_formed());
        let obstacle = obstacle.map(|it| printable(&it));
        silence.into_iter().chain(obstacle).collect()
    }

    /// Why the servers that have replied cannot be the first voters.
    fn obstacle_to_forming(&self) -> Option<String> {
        let mut addresses = BTreeMap::new();
        for (address, server) in &self.discovery.servers {
            let (node, advertised) = (server.node, &server.advertised);
            if advertised != address {
                return Some(format!(
                    "node {node} answers at {address} but advertises {advertised}; to form a new cluster, \
                     controller.quorum.bootstrap.servers must list each node by its advertised address"
                ));
            }
            if let Some(other) = addresses.insert(node, address) {
                return Some(format!(
                    "duplicate node id: the processes at {other} and {address} have node.id {node}; give each node its own node.id"
                ));
            }
        }
        let servers = &self.settings.cluster.bootstrap_servers;
        // A quorum forms from at least two voters.
        (servers.len() == 1 && addresses.len() == 1).then(|| {
            format!(
                "the node at {} has not formed a cluster yet; if this node is one of its first voters, give both the same list",
                servers[0]
            )
        })
    }

    fn other_servers(&self) -> impl Iterator<Item = &Endpoint> {
        let cluster = &self.settings.cluster;
        let own = cluster.controller_listener.as_ref();
        let servers = cluster.bootstrap_servers.iter();
        servers.filter(move |it| own.is_none_or(|own| own.advertised != **it))
    }

    fn is_this_node(&self, server: &Server) -> bool {
        let own = self.settings.cluster.controller_listener.as_ref();
        own.is_some_and(|it| it.advertised == server.advertised)
    }

    fn is_recent(&self, server: &Server) -> bool {
        self.now <= server.replied_at + REPLY_AGE_MAX
    }
}

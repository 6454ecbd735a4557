//! The connections of the console and the schema registry: to their own node through a socket pair, and to other nodes'
//! inter-broker listeners with this node's credentials.
//!
//! This file distinguishes hung nodes from slow ones. [`handshake`] opens a connection, [`clients`], [`queries`] and
//! [`forwarding`] use it, and [`pool`] keeps it for the next request. Everything except [`Nodes::query_all`] blocks.

mod clients;
mod forwarding;
mod handshake;
mod pool;
mod queries;

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ringmain_base::log::warn;
use ringmain_io::tasks::spawn;

use pool::Pool;
use ringmain_base::NodeId;
use ringmain_base::sync::lock;
use ringmain_client::Cluster;
use ringmain_client::stream::Stream;
use ringmain_config::{BrokerConfig, Endpoint};
use ringmain_engine::net::console_link::{Hello, Purpose, User};
use ringmain_engine::net::peer::PeerError;
use ringmain_engine::shard::connections::ConsoleLink;
use ringmain_observability::rate_limit::RateLimit;
use ringmain_security::node::NodeSecurity;
use ringmain_status::AdminState;

/// A node that takes longer to respond is probed on a new connection.
const PROBE_AFTER: Duration = Duration::from_millis(500);
/// After a node fails a probe, requests to it fail immediately for this long.
const FAILED_PROBE_TTL: Duration = Duration::from_secs(3);
/// After a node passes a probe, it is not probed again for this long.
const PASSED_PROBE_TTL: Duration = Duration::from_secs(1);
/// The capacity of each channel between the shards and the console.
const CHANNEL_CAPACITY: usize = 64;

pub struct Nodes {
    state: AdminState,
    security: Arc<NodeSecurity>,
    own_id: NodeId,
    /// The address as it appears in the metadata.
    own_address: String,
    is_clustered: bool,
    own_shards: flume::Sender<(OwnedFd, User)>,
    /// When each node was last probed, and whether it responded.
    probes: Mutex<BTreeMap<NodeId, (Instant, bool)>>,
    clients: Pool<User, Cluster>,
    query_streams: Pool<NodeId, Stream>,
    registry_streams: Pool<NodeId, Stream>,
}

impl Nodes {
    pub fn start(
        state: AdminState,
        security: Arc<NodeSecurity>,
        config: &BrokerConfig,
        advertised: &[Endpoint],
    ) -> (Arc<Self>, ConsoleLink) {
        let cluster = config.cluster.clone();
        let (own_shards, connections) = flume::bounded(CHANNEL_CAPACITY);
        let (queries, received) = flume::bounded(CHANNEL_CAPACITY);
        spawn(queries::serve(state.clone(), received));
        let nodes = Arc::new(Self {
            state,
            security,
            own_id: config.node_id,
            own_address: advertised[cluster.inter_broker_listener].to_string(),
            is_clustered: cluster.is_clustered(),
            own_shards,
            probes: Mutex::default(),
            clients: Pool::default(),
            query_streams: Pool::default(),
            registry_streams: Pool::default(),
        });
        let this = Arc::clone(&nodes);
        spawn(async move {
            loop {
                tokio::time::sleep(pool::IDLE_MAX / 2).await;
                this.clients.close_idle(Instant::now());
                this.query_streams.close_idle(Instant::now());
                this.registry_streams.close_idle(Instant::now());
            }
        });
        let link = ConsoleLink {
            listener: cluster.inter_broker_listener,
            connections,
            queries,
            registry: None,
        };
        (nodes, link)
    }

    pub(crate) fn own_id(&self) -> NodeId {
        self.own_id
    }

    /// Returns another node's address, or an error if the node is known to be unreachable.
    fn endpoint(&self, node: NodeId) -> Result<Endpoint, String> {
        let image = self.state.image();
        let is_unfenced = image.broker(node).is_some_and(|it| !it.fenced);
        let Some(registration) = image.registration(node).filter(|_| is_unfenced) else {
            return Err(format!(
                "node {node} is down or cut off from the controller; start it, or read its log"
            ));
        };
        match self.last_probe(node, FAILED_PROBE_TTL) {
            Some(false) => Err(silent(node)),
            _ => Ok(registration.inter_broker.clone()),
        }
    }

    fn connect(&self, node: NodeId, purpose: Purpose) -> Result<Stream, String> {
        let endpoint = self.endpoint(node)?;
        let hello = Hello {
            cluster_id: self.state.image().cluster_id().to_string(),
            to: node,
            purpose,
        };
        handshake::connect(&endpoint, &self.security, &hello)
            .map_err(|error| self.failed(node, &error))
    }

    /// Waits up to `limit` for input. Fails early if the node fails a probe.
    fn await_response(&self, node: NodeId, stream: &Stream, limit: Duration) -> Result<(), String> {
        let started = Instant::now();
        let is_remote = node != self.own_id;
        if is_remote && !stream.has_input() {
            self.endpoint(node)?;
        }
        while !stream.wait_for_input(PROBE_AFTER) {
            if started.elapsed() >= limit {
                return Err(format!(
                    "node {node} has not responded within {limit:?}; try again"
                ));
            }
            if is_remote {
                self.probe(node)?;
            }
        }
        Ok(())
    }

    fn probe(&self, node: NodeId) -> Result<(), String> {
        let endpoint = self.endpoint(node)?;
        if self.last_probe(node, PASSED_PROBE_TTL).is_none() {
            handshake::greet(&endpoint, &self.security).map_err(|it| self.failed(node, &it))?;
            lock(&self.probes).insert(node, (Instant::now(), true));
        }
        Ok(())
    }

    /// Remembers a timeout, and returns the message for the user.
    fn failed(&self, node: NodeId, error: &PeerError) -> String {
        if handshake::is_timeout(error) {
            lock(&self.probes).insert(node, (Instant::now(), false));
            return silent(node);
        }
        static WARNINGS: RateLimit<1, 1> = RateLimit::new();
        // Pages that work around a missing node do not show why it is missing.
        if !matches!(error, PeerError::Io(_)) && WARNINGS.allows() {
            warn!(%node, %error, "the console or the schema registry cannot use another node");
        }
        match error {
            PeerError::Refused(reason) => format!("node {node} cannot be asked: {reason:.500}"),
            error => format!("node {node} cannot be reached: {error}"),
        }
    }

    fn last_probe(&self, node: NodeId, age_max: Duration) -> Option<bool> {
        let (at, has_responded) = *lock(&self.probes).get(&node)?;
        (at.elapsed() < age_max).then_some(has_responded)
    }
}

fn silent(node: NodeId) -> String {
    format!("node {node} does not respond; check its process, its host and the network")
}

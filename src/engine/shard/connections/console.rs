//! Serves the consoles of this node and of others: Kafka requests on behalf of a user, and queries for statistics.
//! Schema registries forward their requests the same way.
//!
//! **Invariant:** a console connection's principal is fixed when it opens, and only a peer with ClusterAction and Alter
//! on the cluster can name one.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringmain_base::log::debug;

use super::Connections;
use super::session::{Established, File};
use crate::net::connection::serve_frames;
use crate::net::console_link::{
    self, FORWARDED_BYTES_MAX, Hello, PREAMBLE_BYTES, Purpose, REQUEST_BYTES_MAX, User,
};
use crate::net::frame_reader::FrameReader;
use crate::net::peer::{self, PeerError, PeerReader};
use crate::net::peer_login::{self, PeerLoginError};
use crate::net::transport::Transport;
use crate::net::{ConnectionContext, Service};
use crate::shard::connections::Clients;
use crate::shard::registry_link::RegistryLink;
use ringmain_config::schema_registry;
use ringmain_io::executor;
use ringmain_io::ring::across_threads;
use ringmain_io::socket::Socket;
use ringmain_security::acl::{Caller, Operation};
use ringmain_security::node::advice_on_node_rights;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The shards' ends of their channels with the node's console.
#[derive(Clone)]
pub struct ConsoleLink {
    /// The index of the listener whose addresses the console gets in metadata.
    pub listener: usize,
    /// Non-blocking ends of socket pairs. Whichever shard receives one serves it.
    pub connections: flume::Receiver<(OwnedFd, User)>,
    pub queries: flume::Sender<StatsQuery>,
    /// `None` if this node runs no schema registry.
    pub registry: Option<Arc<RegistryLink>>,
}

/// Another node's query for the main thread, and the sender for its response. Both are JSON.
pub type StatsQuery = (String, flume::Sender<Result<String, String>>);

/// Consoles bound their own connections, and are exempt from the client connection limits, because they are needed most
/// when those limits are reached.
pub(in crate::shard) struct ConsoleServer<S> {
    pub connections: Rc<Connections<S>>,
    pub service: Rc<S>,
    pub link: ConsoleLink,
}

impl<S: Service<File>> ConsoleServer<S> {
    /// Serves this node's console, while this core is in no pool.
    pub async fn accept_local(self: Rc<Self>) {
        let clients = &self.connections.clients;
        clients.peers.registered.pass().await;
        loop {
            let changed = clients.view.layout_changed.notified();
            if clients
                .view
                .layout()
                .pool_of_shard(clients.mailbox.id())
                .is_some()
            {
                changed.await;
                continue;
            }
            let changed = async {
                changed.await;
                None
            };
            let next = async { Some(across_threads(self.link.connections.recv_async()).await) };
            let (descriptor, user) = match futures_lite::future::or(changed, next).await {
                Some(Ok(connection)) => connection,
                Some(Err(_)) => return,
                None => continue,
            };
            let Ok(socket) = Socket::attach(descriptor.into(), SocketAddr::new(user.address, 0))
            else {
                continue;
            };
            let transport = Transport::plain(Rc::new(socket));
            executor::spawn_local(Rc::clone(&self).serve(transport, Purpose::Kafka(user))).detach();
        }
    }

    /// Admits a connection on the inter-broker listener whose first byte marks it as a console's.
    pub async fn accept_remote(self: Rc<Self>, established: Established) {
        let (clients, mut transport) = (&self.connections.clients, established.transport);
        let admitted = admit(clients, &self.link, &mut transport, &established.principal);
        let admitted = executor::timeout(HANDSHAKE_TIMEOUT, admitted).await;
        match admitted.unwrap_or(Err(PeerError::TimedOut)) {
            Ok(purpose) => executor::spawn_local(self.serve(transport, purpose)).detach(),
            Err(error) => {
                if matches!(error, PeerError::Login(PeerLoginError::Refused(_))) {
                    clients.metrics.count_failed_authentication();
                }
                debug!(peer = %transport.socket().peer(), %error, "a console's connection ended in its handshake");
                transport.shutdown();
            }
        }
    }

    async fn serve(self: Rc<Self>, transport: Transport, purpose: Purpose) {
        let (connections, socket) = (&self.connections, Rc::clone(transport.socket()));
        let (id, unsent) = connections.admit(&socket, None);
        let reason = match purpose {
            Purpose::Kafka(user) => {
                let context = ConnectionContext {
                    peer: SocketAddr::new(user.address, 0),
                    principal: user.principal.into(),
                };
                let budget = connections.budget.clone();
                let reader = FrameReader::over(transport, connections.frame_bytes_max, budget);
                let served = serve_frames(reader, context, Rc::clone(&self.service), unsent);
                served.await.to_string()
            }
            Purpose::Stats => {
                let Err(error) = relay(&transport, &self.link.queries, REQUEST_BYTES_MAX).await;
                error.to_string()
            }
            Purpose::Registry => match &self.link.registry {
                Some(registry) => {
                    let Err(error) =
                        relay(&transport, &registry.forwarded, FORWARDED_BYTES_MAX).await;
                    error.to_string()
                }
                None => "this node runs no schema registry".to_owned(),
            },
        };
        debug!(peer = %socket.peer(), reason, "a console's connection ended");
        socket.shutdown();
        connections.open.borrow_mut().remove(&id);
    }
}

async fn relay(
    transport: &Transport,
    queries: &flume::Sender<StatsQuery>,
    query_bytes_max: usize,
) -> Result<std::convert::Infallible, PeerError> {
    let mut reader = PeerReader::new(transport, query_bytes_max);
    loop {
        let (query, _) = reader.next::<String>().await?;
        let (sender, response) = flume::bounded(1);
        let response = match queries.try_send((query, sender)) {
            Ok(()) => across_threads(response.recv_async())
                .await
                .map_err(|_| PeerError::Closed)?,
            Err(_) => Err("it has too many queries waiting; try again".to_owned()),
        };
        peer::send(transport, &response).await?;
    }
}

async fn admit(
    clients: &Clients,
    link: &ConsoleLink,
    transport: &mut Transport,
    certified: &str,
) -> Result<Purpose, PeerError> {
    let theirs = console_link::parse_preamble(&transport.read_exact(PREAMBLE_BYTES).await?)
        .ok_or(PeerError::Malformed("wrong preamble"))?;
    transport
        .write_all_gathered(&[&console_link::preamble()])
        .await?;
    console_link::VERSIONS.negotiate(theirs)?;
    let (security, address) = (&clients.security, transport.socket().peer().ip());
    let caller = |principal| Caller { principal, address };
    let listener = security.inter_broker();
    let principal = peer_login::admit(transport, security, listener, caller(certified)).await?;
    let (hello, _) = PeerReader::new(transport, REQUEST_BYTES_MAX)
        .next::<Hello>()
        .await?;
    let verdict = check(clients, link, &hello, caller(&principal));
    peer::send(transport, &verdict).await?;
    verdict.map_err(PeerError::Refused)?;
    Ok(hello.purpose)
}

fn check(
    clients: &Clients,
    link: &ConsoleLink,
    hello: &Hello,
    caller: Caller<'_>,
) -> Result<(), String> {
    let (image, node) = (clients.view.image(), clients.replicas.config().node_id);
    if *hello.cluster_id != **image.cluster_id() || hello.to != node {
        return Err(format!(
            "its address is that of node {node} of cluster {}; check advertised.listeners",
            image.cluster_id()
        ));
    }
    // A principal that may alter ACLs can grant itself any permission, so it gains nothing by impersonation.
    if matches!(hello.purpose, Purpose::Kafka(_) | Purpose::Registry)
        && !clients
            .security
            .authorize_on_cluster(caller, "console", Operation::Alter)
    {
        return Err(format!(
            "{} lacks Alter on the cluster, which a node needs to act for a user; {}",
            caller.principal,
            advice_on_node_rights(caller.principal)
        ));
    }
    if matches!(hello.purpose, Purpose::Registry) && link.registry.is_none() {
        return Err(format!(
            "node {node} runs no schema registry; set `{}` on it",
            schema_registry::LISTEN
        ));
    }
    Ok(())
}

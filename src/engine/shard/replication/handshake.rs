//! The handshake of an inter-broker connection, in which each side verifies the other's identity.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::or;
use ringmain_base::log::{debug, warn};

use super::messages::{Hello, Purpose};
use super::{PEER_CONNECTIONS_PER_CORE_MAX, requests, session};
use crate::net::dialing::first_success;
use crate::net::peer::{self, PeerError, PeerReader};
use crate::net::peer_login::{self, PeerLoginError};
use crate::net::transport::{Detached, Transport};
use crate::shard::replication::Peers;
use ringmain_base::{NodeId, ShardId};
use ringmain_io::executor;
use ringmain_io::socket::Socket;
use ringmain_security::acl::Caller;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
const HELLO_BYTES_MAX: usize = 4096;

/// Returns the connection and its protocol version.
pub(super) async fn connect(
    peers: &Peers,
    to: NodeId,
    purpose: Purpose,
) -> Result<(Transport, u16), PeerError> {
    let image = peers.replicas.image();
    let (from, registration) = peers
        .replicas
        .own_id()
        .zip(image.registration(to))
        .ok_or(PeerError::Closed)?;
    let hello = Hello {
        cluster_id: image.cluster_id().to_string(),
        from,
        to,
        shard: peers.mailbox.id().0,
        purpose,
    };
    let (endpoint, hello) = (&registration.inter_broker, &hello);
    let attempt = |address| async move {
        let (transport, version) = peer::connect(endpoint, address, &peers.security).await?;
        let pool = own_pool(peers).unwrap_or_default();
        let head = peer::encode(hello, pool.len() as u64)?;
        transport
            .write_all_gathered(&[&head[..], pool.as_bytes()])
            .await?;
        // A PLAINTEXT listener sends its verdict on the log-in only if it refuses.
        if transport.peek().await? == Some(peer_login::REFUSED) {
            return Err(PeerError::Refused(peer_login::PLAINTEXT_REFUSAL.to_owned()));
        }
        let (response, _) = PeerReader::new(&transport, HELLO_BYTES_MAX)
            .next::<Result<(), String>>()
            .await?;
        response.map_err(PeerError::Refused)?;
        Ok((transport, version))
    };
    within_timeout(async {
        let addresses = peer::look_up(endpoint).await?;
        let connected = first_success(addresses, attempt, executor::sleep).await;
        connected.map_err(|errors| {
            // An error from the server is more informative than a closed port.
            let is_from_server = |error: &PeerError| !matches!(error, PeerError::Io(_));
            errors
                .into_iter()
                .max_by_key(is_from_server)
                .unwrap_or(PeerError::Closed)
        })
    })
    .await
}

fn own_pool(peers: &Peers) -> Option<String> {
    let layout = peers.view.layout();
    layout
        .pool_name(layout.pool_of_shard(peers.mailbox.id()))
        .map(str::to_owned)
}

/// Resolves when `node` has registered again since this call, because an earlier connection leads to its former
/// process, which may be hung with its sockets open. Also resolves when this core's pool has changed, because `node`
/// chooses the serving core by that pool.
pub(super) fn restarted(
    peers: &Rc<Peers>,
    node: NodeId,
) -> impl Future<Output = Result<Infallible, PeerError>> + use<> {
    let epoch_on = move |peers: &Peers| peers.view.image().registration(node).map(|it| it.epoch);
    let (peers, first) = (Rc::clone(peers), epoch_on(peers));
    let pool = own_pool(&peers);
    async move {
        while epoch_on(&peers) == first && own_pool(&peers) == pool {
            peers.image_changed.notified().await;
        }
        Err(PeerError::Closed)
    }
}

/// A node's inter-broker address, for messages.
pub(super) fn address_of(peers: &Peers, node: NodeId) -> String {
    peers
        .view
        .image()
        .registration(node)
        .map(|it| it.inter_broker.to_string())
        .unwrap_or_default()
}

/// Admits a connection whose first byte marks it as a peer's, reads its hello, and passes it to the shard that will
/// serve it.
pub(crate) async fn accept_peer(peers: &Peers, mut transport: Transport, principal: &str) {
    let socket = Rc::clone(transport.socket());
    let passed = within_timeout(async {
        let version = peer::accept(&transport).await?;
        let (security, address) = (&peers.security, socket.peer().ip());
        let caller = Caller { principal, address };
        peer_login::admit(&mut transport, security, security.inter_broker(), caller).await?;
        debug!(version, "accepted a broker's connection");
        let (hello, pool) = PeerReader::new(&transport, HELLO_BYTES_MAX)
            .next::<Hello>()
            .await?;
        let detached = transport.detach()?;
        let owner = serving_shard(peers, &hello, &pool);
        let pool = pool.to_vec();
        let job = move |peers: &Rc<Peers>| {
            executor::spawn_local(serve(Rc::clone(peers), detached, hello, pool)).detach()
        };
        peers
            .mailbox
            .run_on(owner, job)
            .map_err(|_| PeerError::Closed)
    });
    if let Err(error) = passed.await {
        if matches!(error, PeerError::Login(PeerLoginError::Refused(_))) {
            peers.metrics.count_failed_authentication();
        }
        close(peers, &socket, &error);
    }
}

fn serving_shard(peers: &Peers, hello: &Hello, pool: &[u8]) -> ShardId {
    let listener = peers.security.inter_broker().name();
    let chosen = peers
        .view
        .layout()
        .shard_for_peer(listener, hello.shard, pool);
    let chosen = chosen.unwrap_or(ShardId(hello.shard % peers.mailbox.shard_count()));
    match hello.purpose {
        Purpose::Fetch { .. } => peers.view.layout().host_of(chosen),
        Purpose::Requests => chosen,
    }
}

async fn serve(peers: Rc<Peers>, detached: Detached, hello: Hello, pool: Vec<u8>) {
    let Ok(transport) = detached.attach() else {
        return;
    };
    let socket = transport.socket();
    let place = peers.connection_permits.try_acquire(1);
    let serving = async {
        let response = check(&peers, &hello, place.is_some());
        peer::send(&transport, &response).await?;
        response.map_err(PeerError::Refused)?;
        socket.detect_dead_peer(peers.replicas.config().cluster.replica_socket_timeout)?;
        match hello.purpose {
            Purpose::Fetch {
                partition_bytes_max,
                response_bytes_max,
            } => {
                session::serve(
                    &peers,
                    &transport,
                    session::Serve::new(hello.from, partition_bytes_max, response_bytes_max),
                )
                .await
            }
            Purpose::Requests => requests::serve(&peers, &transport).await,
        }
    };
    let stopping = async {
        peers.stopping.pass().await;
        Err(PeerError::Closed)
    };
    // If the serving core changes, close; the peer reconnects. While a change is being published, the accepting core's
    // choice stands.
    let misplaced = async {
        loop {
            peers.view.layout_changed.notified().await;
            if serving_shard(&peers, &hello, &pool) != peers.mailbox.id() {
                return Err(PeerError::Closed);
            }
        }
    };
    let Err(error) = or(serving, or(stopping, misplaced)).await;
    close(&peers, socket, &error);
}

fn check(peers: &Peers, hello: &Hello, has_permit: bool) -> Result<(), String> {
    let (image, node) = (peers.view.image(), peers.replicas.config().node_id);
    let (from, to) = (hello.from.node, hello.to);
    if *hello.cluster_id != **image.cluster_id() {
        return Err(format!(
            "node {from} is of cluster {:.32}, but this address is of cluster {}; check advertised.listeners",
            hello.cluster_id,
            image.cluster_id()
        ));
    }
    if to != node {
        return Err(format!(
            "node {from} looks for node {to}, but this address is node {node}; check advertised.listeners of node {to}"
        ));
    }
    if !has_permit {
        return Err(format!(
            "a core of node {node} serves {PEER_CONNECTIONS_PER_CORE_MAX} connections of brokers already"
        ));
    }
    Ok(())
}

fn close(peers: &Peers, socket: &Socket, error: &PeerError) {
    socket.shutdown();
    if !matches!(error, PeerError::Closed | PeerError::Io(_)) && peers.refusals.allows() {
        warn!(peer = %socket.peer(), %error, "closing a connection on the inter-broker listener");
    } else {
        debug!(peer = %socket.peer(), %error, "a broker's connection ended");
    }
}

async fn within_timeout<T>(
    step: impl Future<Output = Result<T, PeerError>>,
) -> Result<T, PeerError> {
    executor::timeout(HANDSHAKE_TIMEOUT, step)
        .await
        .unwrap_or(Err(PeerError::TimedOut))
}

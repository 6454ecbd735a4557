//! How a connection between brokers begins: each side makes sure whom it has reached.

use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::or;
use tracing::{debug, warn};

use super::messages::{Hello, Purpose};
use super::{PEER_CONNECTIONS_PER_CORE_MAX, requests, session};
use crate::base::{NodeId, ShardId};
use crate::io::executor;
use crate::io::socket::Socket;
use crate::net::peer::{self, PeerError, PeerReader};
use crate::shard::core::Shard;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
const HELLO_BYTES_MAX: usize = 4096;

pub(super) async fn connect(
    shard: &Shard,
    to: NodeId,
    purpose: Purpose,
) -> Result<Rc<Socket>, PeerError> {
    let image = shard.partitions().image();
    let (from, registration) = shard
        .partitions()
        .own_id()
        .zip(image.registration(to))
        .ok_or(PeerError::Closed)?;
    let hello = Hello {
        cluster_id: image.cluster_id().to_string(),
        from,
        to,
        shard: shard.id().0,
        purpose,
    };
    within_timeout(async {
        let socket = peer::connect(&registration.inter_broker).await?;
        peer::send(&socket, &hello).await?;
        let (response, _) = PeerReader::new(&socket, HELLO_BYTES_MAX)
            .next::<Result<(), String>>()
            .await?;
        response.map_err(PeerError::Refused)?;
        Ok(socket)
    })
    .await
}

/// A node's inter-broker address, for messages.
pub(super) fn address_of(shard: &Shard, node: NodeId) -> String {
    shard
        .image()
        .registration(node)
        .map(|it| it.inter_broker.to_string())
        .unwrap_or_default()
}

/// Reads the hello of a connection that began like a peer's, and passes it to the shard that is to serve it.
pub(crate) async fn accept_peer(shard: &Shard, socket: Socket) {
    let socket = Rc::new(socket);
    let passed = within_timeout(async {
        let version = peer::accept(&socket).await?;
        debug!(version, "accepted a broker's connection");
        let (hello, _) = PeerReader::new(&socket, HELLO_BYTES_MAX)
            .next::<Hello>()
            .await?;
        let descriptor = socket.as_fd().try_clone_to_owned()?;
        let owner = ShardId(hello.shard % shard.shard_count());
        let job = move |shard: &Rc<Shard>| {
            executor::spawn_local(serve(Rc::clone(shard), descriptor, hello)).detach()
        };
        shard.run_on(owner, job).map_err(|_| PeerError::Closed)
    });
    if let Err(error) = passed.await {
        close(shard, &socket, &error);
    }
}

async fn serve(shard: Rc<Shard>, descriptor: OwnedFd, hello: Hello) {
    // It fails only for a connection that has ended.
    let Ok(socket) = Socket::new(descriptor).map(Rc::new) else {
        return;
    };
    let place = shard.peers().places.try_acquire(1);
    let serving = async {
        let response = check(&shard, &hello, place.is_some());
        peer::send(&socket, &response).await?;
        response.map_err(PeerError::Refused)?;
        socket.detect_dead_peer(shard.partitions().config().cluster().replica_socket_timeout)?;
        match hello.purpose {
            Purpose::Fetch {
                partition_bytes_max,
                response_bytes_max,
            } => {
                session::serve(
                    &shard,
                    &socket,
                    session::Serve::new(hello.from, partition_bytes_max, response_bytes_max),
                )
                .await
            }
            Purpose::Requests => requests::serve(&shard, &socket).await,
        }
    };
    let stopping = async {
        shard.peers().stopping.pass().await;
        Err(PeerError::Closed)
    };
    let Err(error) = or(serving, stopping).await;
    close(&shard, &socket, &error);
}

fn check(shard: &Shard, hello: &Hello, has_place: bool) -> Result<(), String> {
    let (image, node) = (shard.image(), shard.partitions().config().node_id);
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
    if !has_place {
        return Err(format!(
            "a core of node {node} serves {PEER_CONNECTIONS_PER_CORE_MAX} connections of brokers already"
        ));
    }
    Ok(())
}

fn close(shard: &Shard, socket: &Socket, error: &PeerError) {
    socket.shutdown();
    if !matches!(error, PeerError::Closed | PeerError::Io(_)) && shard.peers().refusals.allows() {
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

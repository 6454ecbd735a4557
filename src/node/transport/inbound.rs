//! The controller listener.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::io;
use std::mem::discriminant;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::frame::{self, BODY_BYTES_MAX, FrameError};
use super::secure::{self, Stream};
use super::{HANDSHAKE_TIMEOUT, IDLE_MAX, LogLimit, PeerEvent, configure};
use crate::net::handshake_thread::HandshakeThread;
use crate::security::node::NodeSecurity;

/// Each peer needs one. Further ones are closed. As many again may be in their handshake.
const CONNECTIONS_MAX: usize = 256;
/// Larger frames share one memory budget. Heartbeats and votes never wait for it.
const SMALL_FRAME_BYTES_MAX: u32 = 64 << 10;
/// While all places for handshakes are taken, one of this age makes way.
const CROWDED_TIME_MAX: Duration = Duration::from_secs(1);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Runs until it is dropped. A listener with TLS needs `thread`.
pub(in crate::node) async fn accept<M: DeserializeOwned + Send + 'static>(
    listener: TcpListener,
    events: mpsc::Sender<PeerEvent<M>>,
    security: Arc<NodeSecurity>,
    thread: Option<HandshakeThread>,
    count_failed_login: impl Fn(),
) {
    let runtime = thread
        .as_ref()
        .map_or_else(Handle::current, |it| it.runtime().clone());
    let budget = Arc::new(Semaphore::new(BODY_BYTES_MAX));
    let (mut handshakes, mut connections) = (JoinSet::new(), JoinSet::new());
    // Oldest first. Strangers can crowd out each other, but no peer that was admitted.
    let mut pending: VecDeque<(Instant, AbortHandle)> = VecDeque::new();
    let mut accept_log = LogLimit::default();
    let mut close_logs: HashMap<_, LogLimit> = HashMap::new();
    loop {
        let (peer, error) = tokio::select! {
            accepted = listener.accept() => {
                match accepted {
                    Ok((socket, peer)) => {
                        pending.retain(|(_, task)| !task.is_finished());
                        let is_full = pending.len() >= CONNECTIONS_MAX;
                        if is_full && let Some((_, oldest)) = pending.pop_front_if(|it| it.0.elapsed() >= CROWDED_TIME_MAX) {
                            oldest.abort();
                        }
                        if pending.len() < CONNECTIONS_MAX {
                            let admitted = admit(socket, peer, Arc::clone(&security));
                            let task = handshakes.spawn_on(async move { (peer, admitted.await) }, &runtime);
                            pending.push_back((Instant::now(), task));
                        }
                    }
                    Err(error) => {
                        if accept_log.allows() {
                            warn!(%error, "the controller listener cannot accept connections");
                        }
                        sleep(ACCEPT_BACKOFF).await;
                    }
                }
                continue;
            }
            Some(ended) = handshakes.join_next() => match ended {
                Ok((peer, Ok(stream))) => {
                    if connections.len() < CONNECTIONS_MAX {
                        let received = receive(stream, Arc::clone(&budget), events.clone());
                        connections.spawn(async move { (peer, received.await) });
                    } else if accept_log.allows() {
                        warn!(%peer, "the controller listener is at its limit of {CONNECTIONS_MAX} connections");
                    }
                    continue;
                }
                Ok((peer, Err(error))) => (peer, error),
                Err(_aborted) => continue,
            },
            Some(Ok((peer, Err(error)))) = connections.join_next() => (peer, error),
        };
        if matches!(error, FrameError::Tls(_) | FrameError::Login(_)) {
            count_failed_login();
        }
        let is_ordinary = matches!(error, FrameError::Io(_));
        if !is_ordinary && close_logs.entry(discriminant(&error)).or_default().allows() {
            warn!(%peer, "closed a connection to the controller listener: {error}");
        } else {
            debug!(%peer, %error, "a connection to the controller listener ended");
        }
    }
}

async fn admit(
    socket: TcpStream,
    peer: SocketAddr,
    security: Arc<NodeSecurity>,
) -> Result<Stream, FrameError> {
    configure(&socket)?;
    let admitted = secure::admit(socket, peer.ip().to_canonical(), &security);
    let (stream, version) = timeout(HANDSHAKE_TIMEOUT, admitted)
        .await
        .map_err(io::Error::from)??;
    debug!(version, "accepted a controller connection");
    Ok(stream)
}

async fn receive<M: DeserializeOwned>(
    mut stream: Stream,
    budget: Arc<Semaphore>,
    events: mpsc::Sender<PeerEvent<M>>,
) -> Result<Infallible, FrameError> {
    loop {
        let next = async {
            let length = frame::read_length(&mut stream).await?;
            let _permit = match length > SMALL_FRAME_BYTES_MAX {
                true => budget.acquire_many(length).await.ok(),
                false => None,
            };
            let message = frame::read_message(&mut stream, length).await?;
            let sent = events.send(PeerEvent::Message(message)).await;
            sent.map_err(|_| FrameError::Io(io::Error::other("the node is stopping")))
        };
        timeout(2 * IDLE_MAX, next)
            .await
            .map_err(io::Error::from)??;
    }
}

//! The controller listener.

use std::collections::HashMap;
use std::io;
use std::mem::discriminant;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ringmain_base::log::{debug, warn};
use serde::de::DeserializeOwned;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::frame::{self, BODY_BYTES_MAX, FrameError};
use super::reverse::{self, ReverseConnection};
use super::secure::{self, Dialer, Stream};
use super::{HANDSHAKE_TIMEOUT, IDLE_MAX, LogLimit, PeerEvent, configure};
use ringmain_cluster::addressing::Greeting;
use ringmain_engine::net::admission::Ticket;
use ringmain_engine::net::duplex::Duplex;
use ringmain_engine::net::handshake_thread::HandshakeThread;
use ringmain_engine::net::incoming::{self, Incoming};
use ringmain_security::node::NodeSecurity;

/// Each peer needs one connection. Connections beyond the limit are closed. A connection counts from its first message
/// on.
const CONNECTIONS_MAX: usize = 256;
/// Larger frames share one memory budget. Heartbeats and votes never wait for it.
const SMALL_FRAME_BYTES_MAX: u32 = 64 << 10;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A connection that speaks Kafka's protocol.
pub struct KafkaClient {
    pub stream: Box<dyn Duplex>,
    /// The bytes already read from the stream.
    pub start: [u8; 8],
    /// The principal from the client's certificate.
    pub principal: String,
    pub peer: SocketAddr,
    pub ticket: Ticket,
}

/// Runs until it is dropped. A listener with TLS needs `thread`.
pub(crate) async fn accept<M: DeserializeOwned + Send + 'static>(
    listener: TcpListener,
    events: mpsc::Sender<PeerEvent<M>>,
    own: watch::Receiver<Greeting>,
    security: Arc<NodeSecurity>,
    thread: Option<HandshakeThread>,
    clients: mpsc::Sender<KafkaClient>,
    count_failed_login: impl Fn(),
) {
    let runtime = thread
        .as_ref()
        .map_or_else(Handle::current, |it| it.runtime().clone());
    let budget = Arc::new(Semaphore::new(BODY_BYTES_MAX));
    let (mut handshakes, mut connections) = (JoinSet::new(), JoinSet::new());
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut incoming = Incoming::new(listener, security.controller().name(), usize::MAX);
    let accept_log = LogLimit::default();
    let mut close_logs: HashMap<_, LogLimit> = HashMap::new();
    loop {
        let (peer, error) = tokio::select! {
            accepted = incoming.accept() => {
                match accepted {
                    Ok((socket, peer, ticket)) => {
                        let (own, security) = (own.borrow().clone(), Arc::clone(&security));
                        let admitted = async move {
                            let stream = unless_evicted(&ticket, admit(socket, peer, &ticket, own, security)).await;
                            (peer, stream.map(|stream| (stream, ticket)))
                        };
                        handshakes.spawn_on(admitted, &runtime);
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
                Ok((peer, Ok(((stream, Dialer::KafkaClient { start, principal }), ticket)))) => {
                    match clients.try_send(KafkaClient { stream, start, principal, peer, ticket }) {
                        Ok(()) => continue,
                        Err(_) => (peer, FrameError::KafkaClient(start)),
                    }
                }
                Ok((peer, Ok(((stream, Dialer::Node { version }), ticket)))) => {
                    debug!(version, "accepted a controller connection");
                    let received = receive(stream, version, ticket, Arc::clone(&slots), Arc::clone(&budget), events.clone());
                    connections.spawn(async move { (peer, received.await) });
                    continue;
                }
                Ok((peer, Err(error))) => (peer, error),
                Err(_aborted) => continue,
            },
            Some(ended) = connections.join_next() => match ended {
                Ok((peer, Err(error))) => (peer, error),
                _ => continue,
            },
        };
        if matches!(error, FrameError::Tls(_) | FrameError::Login(_)) {
            count_failed_login();
        }
        if matches!(&error, FrameError::Io(error) if error.kind() == io::ErrorKind::QuotaExceeded)
            && accept_log.allows()
        {
            warn!(%peer, "the controller listener is at its limit of {CONNECTIONS_MAX} connections");
        }
        // A controller dials a broker whose reverse connection is missing, to learn whether its process has ended.
        let is_ordinary = matches!(error, FrameError::Io(_) | FrameError::DialOnly);
        if !is_ordinary && close_logs.entry(discriminant(&error)).or_default().allows() {
            warn!(%peer, "closed a connection to the controller listener: {error}");
        } else {
            debug!(%peer, %error, "a connection to the controller listener ended");
        }
    }
}

async fn unless_evicted<T>(
    ticket: &Ticket,
    work: impl Future<Output = Result<T, FrameError>>,
) -> Result<T, FrameError> {
    let result = ticket.eviction.or(work).await;
    result.unwrap_or_else(|| Err(io::Error::other("evicted for a new connection").into()))
}

async fn admit(
    socket: TcpStream,
    peer: SocketAddr,
    ticket: &Ticket,
    own: Greeting,
    security: Arc<NodeSecurity>,
) -> Result<(Stream, Dialer), FrameError> {
    ticket.set_waiting();
    configure(&socket)?;
    let admitted = async {
        if security.controller().protocol().has_tls() {
            incoming::wait_for_handshake(&socket, ticket).await;
        }
        secure::admit(socket, peer.ip().to_canonical(), &own, &security).await
    };
    timeout(HANDSHAKE_TIMEOUT, admitted)
        .await
        .map_err(io::Error::from)?
}

/// The connection keeps its ticket until its first message: without authentication, the preamble proves nothing.
async fn receive<M: DeserializeOwned>(
    mut stream: Stream,
    version: u16,
    ticket: Ticket,
    slots: Arc<Semaphore>,
    budget: Arc<Semaphore>,
    events: mpsc::Sender<PeerEvent<M>>,
) -> Result<(), FrameError> {
    let length = unless_evicted(&ticket, unless_idle(frame::read_length(&mut stream))).await?;
    if length == reverse::MARKER && version >= reverse::VERSION {
        let connection =
            unless_evicted(&ticket, unless_idle(ReverseConnection::read(stream))).await?;
        return pass_on(&events, PeerEvent::Reverse(connection)).await;
    }
    let first = forward_body(&mut stream, length, &budget, &events);
    unless_evicted(&ticket, unless_idle(first)).await?;
    drop(ticket);
    let _slot = slots
        .try_acquire()
        .map_err(|_| io::Error::from(io::ErrorKind::QuotaExceeded))?;
    loop {
        forward(&mut stream, &budget, &events).await?;
    }
}

/// Passes on the next message.
pub(super) async fn forward<M: DeserializeOwned>(
    stream: &mut Stream,
    budget: &Semaphore,
    events: &mpsc::Sender<PeerEvent<M>>,
) -> Result<(), FrameError> {
    unless_idle(async {
        let length = frame::read_length(stream).await?;
        forward_body(stream, length, budget, events).await
    })
    .await
}

async fn forward_body<M: DeserializeOwned>(
    stream: &mut Stream,
    length: u32,
    budget: &Semaphore,
    events: &mpsc::Sender<PeerEvent<M>>,
) -> Result<(), FrameError> {
    let _permit = match length > SMALL_FRAME_BYTES_MAX {
        true => budget.acquire_many(length).await.ok(),
        false => None,
    };
    let message = frame::read_message(stream, length).await?;
    pass_on(events, PeerEvent::Message(message)).await
}

async fn pass_on<M>(
    events: &mpsc::Sender<PeerEvent<M>>,
    event: PeerEvent<M>,
) -> Result<(), FrameError> {
    let sent = events.send(event).await;
    sent.map_err(|_| FrameError::Io(io::Error::other("the node is stopping")))
}

async fn unless_idle<T>(
    work: impl Future<Output = Result<T, FrameError>>,
) -> Result<T, FrameError> {
    timeout(2 * IDLE_MAX, work).await.map_err(io::Error::from)?
}

//! The connections of admin HTTP: their limits, and TLS with a client listener's certificates.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderValue, header};
use axum::middleware::Next;
use axum::response::Response;
use axum::serve::{IncomingStream, Listener};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, Sleep, sleep, timeout};

use super::login::VIA;
use crate::net::duplex::{self, Duplex};
use crate::net::handshake_thread::HandshakeThread;
use crate::security::ANONYMOUS;
use crate::security::listener::ListenerSecurity;

/// Further ones wait in the backlog, so that strangers cannot take the descriptors that Kafka clients need.
const CONNECTIONS_MAX: usize = 128;
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);
/// A connection on which nothing was sent for so long is closed.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The same while all connections are taken, so that idle ones do not keep a probe waiting.
const CROWDED_SILENCE_MAX: Duration = Duration::from_secs(1);

/// The other end of a connection.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    pub address: SocketAddr,
    /// According to its certificate.
    pub principal: Arc<str>,
    /// Whether a handler is running. The connection's silence is then the server's own.
    is_waiting: Arc<AtomicBool>,
    connections: Arc<Semaphore>,
}

impl Peer {
    fn new(address: SocketAddr, principal: &str, connections: Arc<Semaphore>) -> Self {
        Self {
            address,
            principal: principal.into(),
            is_waiting: Arc::default(),
            connections,
        }
    }

    /// For a handler that reads the request's body: silence meanwhile is the client's.
    pub async fn receiving<T>(&self, body: impl Future<Output = T>) -> T {
        self.is_waiting.store(false, Ordering::Relaxed);
        let body = body.await;
        self.is_waiting.store(true, Ordering::Relaxed);
        body
    }
}

/// Keeps the connection open until the handler has responded. Handlers bound their own time.
pub(super) async fn keep_open(
    ConnectInfo(peer): ConnectInfo<Peer>,
    request: Request,
    next: Next,
) -> Response {
    peer.is_waiting.store(true, Ordering::Relaxed);
    let mut response = next.run(request).await;
    peer.is_waiting.store(false, Ordering::Relaxed);
    if peer.connections.available_permits() == 0 {
        // Otherwise busy clients would keep a probe in the backlog for ever.
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
    }
    response
}

impl Connected<IncomingStream<'_, HttpListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, HttpListener>) -> Self {
        stream.remote_addr().clone()
    }
}

type Established = (Box<dyn Duplex>, Peer);

pub(super) struct HttpListener {
    socket: TcpListener,
    security: Arc<ListenerSecurity>,
    permits: Arc<Semaphore>,
    handshakes: JoinSet<Option<(Established, OwnedSemaphorePermit)>>,
    /// `None` without TLS.
    thread: Option<HandshakeThread>,
}

impl HttpListener {
    pub fn new(socket: TcpListener, security: Arc<ListenerSecurity>) -> io::Result<Self> {
        let thread = security.protocol().has_tls().then(HandshakeThread::spawn);
        Ok(Self {
            socket,
            security,
            permits: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            handshakes: JoinSet::new(),
            thread: thread.transpose()?,
        })
    }
}

impl Listener for HttpListener {
    type Io = Connection;
    type Addr = Peer;

    async fn accept(&mut self) -> (Connection, Peer) {
        loop {
            let accepted = async {
                let permit = Arc::clone(&self.permits).acquire_owned().await;
                (permit, Listener::accept(&mut self.socket).await)
            };
            tokio::select! {
                (Ok(permit), (socket, address)) = accepted => {
                    let established = establish(socket, address, Arc::clone(&self.security), Arc::clone(&self.permits));
                    let established = async move { Some((established.await?, permit)) };
                    match &self.thread {
                        Some(thread) => self.handshakes.spawn_on(established, thread.runtime()),
                        None => self.handshakes.spawn(established),
                    };
                }
                Some(ended) = self.handshakes.join_next() => {
                    if let Ok(Some(((stream, peer), permit))) = ended {
                        return (Connection::new(stream, &peer, permit), peer);
                    }
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<Peer> {
        Ok(Peer::new(
            self.socket.local_addr()?,
            ANONYMOUS,
            Arc::clone(&self.permits),
        ))
    }
}

async fn establish(
    socket: TcpStream,
    address: SocketAddr,
    listener: Arc<ListenerSecurity>,
    connections: Arc<Semaphore>,
) -> Option<Established> {
    let accepted = duplex::accept(socket, address.ip().to_canonical(), &listener, VIA);
    let (stream, principal) = timeout(HANDSHAKE_TIME_MAX, accepted).await.ok()?.ok()?;
    Some((stream, Peer::new(address, &principal, connections)))
}

pub(super) struct Connection {
    stream: Box<dyn Duplex>,
    /// Only what the server sends moves it, so a request that trickles in does not.
    silent_since: Instant,
    next_check: Pin<Box<Sleep>>,
    is_waiting: Arc<AtomicBool>,
    permit: OwnedSemaphorePermit,
}

impl Connection {
    fn new(stream: Box<dyn Duplex>, peer: &Peer, permit: OwnedSemaphorePermit) -> Self {
        Self {
            stream,
            silent_since: Instant::now(),
            next_check: Box::pin(sleep(CROWDED_SILENCE_MAX)),
            is_waiting: Arc::clone(&peer.is_waiting),
            permit,
        }
    }

    fn until_deadline<T>(
        &mut self,
        context: &mut Context<'_>,
        poll: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        while poll.is_pending() && self.next_check.as_mut().poll(context).is_ready() {
            let now = Instant::now();
            let silence_max = match self.permit.semaphore().available_permits() {
                0 => CROWDED_SILENCE_MAX,
                _ => SILENCE_MAX,
            };
            if self.is_waiting.load(Ordering::Relaxed) {
                self.silent_since = now;
            } else if now - self.silent_since >= silence_max {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            self.next_check.as_mut().reset(now + CROWDED_SILENCE_MAX);
        }
        poll
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.until_deadline(context, poll)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(context, bytes);
        if poll.is_ready() {
            self.silent_since = Instant::now();
        }
        self.until_deadline(context, poll)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_flush(context);
        self.until_deadline(context, poll)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_shutdown(context);
        self.until_deadline(context, poll)
    }
}

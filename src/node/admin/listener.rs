//! The connections of admin HTTP and of the schema registry: their limits, and TLS with a client listener's certificates.
//!
//! Every connection has a slot in the listener's [`Admission`]. That is enough for probes. Any other request may hold a
//! large body or response, so its connection also needs one of fewer request slots, and keeps it until it closes.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::serve::{IncomingStream, Listener};
use ringmain_base::log::warn;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, Sleep, sleep, timeout};

use ringmain_engine::net::admission::{Admission, Ticket};
use ringmain_engine::net::duplex::{self, Duplex};
use ringmain_engine::net::handshake_thread::HandshakeThread;
use ringmain_engine::net::incoming::{self, Incoming};
use ringmain_security::listener::ListenerSecurity;

const REQUEST_SLOTS: usize = 128;
/// What a connection without a request slot may send for one response: headers with the largest token.
const HEAD_BYTES_MAX: usize = 96 << 10;
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);
/// A connection on which nothing was sent for so long is closed.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const ACCEPT_BACKOFF: Duration = Duration::from_secs(1);

/// The other end of a connection.
#[derive(Clone)]
pub(crate) struct Peer {
    pub address: SocketAddr,
    /// According to its certificate.
    pub principal: Arc<str>,
    /// See [`HttpListener::with_optional_tls`].
    pub has_skipped_tls: bool,
    slots: Arc<Slots>,
}

impl std::fmt::Debug for Peer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}", self.address)
    }
}

/// What one connection holds.
struct Slots {
    connection: Ticket,
    request: OnceLock<Ticket>,
    requests: Arc<Admission>,
    /// Whether a handler is running. The connection's silence is then the server's own.
    is_busy: AtomicBool,
}

impl Slots {
    fn tickets(&self) -> impl Iterator<Item = &Ticket> {
        [&self.connection].into_iter().chain(self.request.get())
    }

    fn is_busy(&self) -> bool {
        self.is_busy.load(Ordering::Relaxed)
    }

    fn set_busy(&self) {
        self.is_busy.store(true, Ordering::Relaxed);
        self.tickets().for_each(Ticket::set_busy);
    }

    fn set_waiting(&self) {
        self.is_busy.store(false, Ordering::Relaxed);
        self.tickets().for_each(Ticket::set_waiting);
    }
}

impl Peer {
    /// For a handler that reads the request's body: silence meanwhile is the client's.
    pub async fn receiving<T>(&self, body: impl Future<Output = T>) -> T {
        self.slots.set_waiting();
        let body = body.await;
        self.slots.set_busy();
        body
    }

    /// Keeps the connection open until the handler has responded. Handlers bound their own time.
    pub async fn serving(
        &self,
        is_probe: bool,
        handler: Pin<Box<dyn Future<Output = Response> + Send + '_>>,
        refusal: &(dyn Fn() -> Response + Sync),
    ) -> Response {
        let slots = &self.slots;
        if !is_probe && slots.request.get().is_none() {
            // It can be evicted meanwhile, so that queued requests leave room for probes.
            let (address, eviction) =
                (self.address.ip().to_canonical(), &slots.connection.eviction);
            let admitted = slots.requests.admit(address, eviction.clone(), sleep);
            let Some(ticket) = eviction.or(admitted).await else {
                return closing(refusal());
            };
            slots.request.get_or_init(|| ticket);
        }
        slots.set_busy();
        let response = handler.await;
        slots.set_waiting();
        // Otherwise clients that are never silent would keep their slots for ever.
        match slots.tickets().any(Ticket::is_contended) {
            true => closing(response),
            false => response,
        }
    }
}

pub(super) async fn keep_open(
    ConnectInfo(peer): ConnectInfo<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let is_probe = matches!(request.uri().path(), "/healthz" | "/readyz");
    let text = "too many connections; try again\n";
    let refusal = || (StatusCode::SERVICE_UNAVAILABLE, text).into_response();
    peer.serving(is_probe, Box::pin(next.run(request)), &refusal)
        .await
}

fn closing(mut response: Response) -> Response {
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(header::CONNECTION, close);
    response
}

impl Connected<IncomingStream<'_, HttpListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, HttpListener>) -> Self {
        stream.remote_addr().clone()
    }
}

pub(crate) struct HttpListener {
    /// What logs call it.
    name: &'static str,
    incoming: Incoming,
    security: Arc<ListenerSecurity>,
    requests: Arc<Admission>,
    handshakes: JoinSet<Option<(Box<dyn Duplex>, Peer)>>,
    /// `None` without TLS.
    thread: Option<HandshakeThread>,
    is_tls_optional: bool,
}

impl HttpListener {
    pub fn new(
        socket: TcpListener,
        security: Arc<ListenerSecurity>,
        name: &'static str,
    ) -> io::Result<Self> {
        let thread = security.protocol().has_tls().then(HandshakeThread::spawn);
        Ok(Self {
            name,
            incoming: Incoming::new(socket, name),
            security,
            requests: Admission::new(name, REQUEST_SLOTS),
            handshakes: JoinSet::new(),
            thread: thread.transpose()?,
            is_tls_optional: false,
        })
    }

    /// Also takes plain HTTP on a port with TLS, for probes and stop hooks, which have no certificate. The routes must
    /// refuse all else to a [`Peer`] that has skipped TLS.
    pub fn with_optional_tls(self) -> Self {
        Self {
            is_tls_optional: true,
            ..self
        }
    }

    fn start_handshake(&mut self, socket: TcpStream, address: SocketAddr, ticket: Ticket) {
        let (security, requests) = (Arc::clone(&self.security), Arc::clone(&self.requests));
        let (name, is_tls_optional) = (self.name, self.is_tls_optional);
        let established = async move {
            ticket.set_waiting();
            let mut has_skipped_tls = false;
            let handshake = async {
                let mut security = security;
                if security.protocol().has_tls() {
                    incoming::wait_for_handshake(&socket, &ticket).await;
                    has_skipped_tls = is_tls_optional && begins_with_method(&socket).await;
                }
                if has_skipped_tls {
                    security = Arc::new(ListenerSecurity::plaintext());
                }
                duplex::accept(socket, address.ip().to_canonical(), &security, name).await
            };
            let handshake = ticket.eviction.or(timeout(HANDSHAKE_TIME_MAX, handshake));
            let (stream, principal) = handshake.await?.ok()?.ok()?;
            ticket.set_waiting();
            let slots = Arc::new(Slots {
                connection: ticket,
                request: OnceLock::new(),
                requests,
                is_busy: AtomicBool::new(false),
            });
            let principal = principal.into();
            Some((
                stream,
                Peer {
                    address,
                    principal,
                    has_skipped_tls,
                    slots,
                },
            ))
        };
        match &self.thread {
            Some(thread) => self.handshakes.spawn_on(established, thread.runtime()),
            None => self.handshakes.spawn(established),
        };
    }
}

/// No TLS record begins with a letter.
async fn begins_with_method(socket: &TcpStream) -> bool {
    let mut first = [0];
    socket.peek(&mut first).await.is_ok() && first[0].is_ascii_uppercase()
}

impl Listener for HttpListener {
    type Io = Connection;
    type Addr = Peer;

    async fn accept(&mut self) -> (Connection, Peer) {
        loop {
            tokio::select! {
                biased;
                Some(ended) = self.handshakes.join_next() => {
                    if let Ok(Some((stream, peer))) = ended {
                        return (Connection::new(stream, Arc::clone(&peer.slots)), peer);
                    }
                }
                accepted = self.incoming.accept() => match accepted {
                    Ok((socket, address, ticket)) => self.start_handshake(socket, address, ticket),
                    Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                    Err(error) => {
                        warn!(%error, "{} cannot accept connections", self.name);
                        sleep(ACCEPT_BACKOFF).await;
                    }
                },
            }
        }
    }

    /// A [`Peer`] stands for a connection.
    fn local_addr(&self) -> io::Result<Peer> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

pub(crate) struct Connection {
    stream: Box<dyn Duplex>,
    slots: Arc<Slots>,
    /// Only what the server sends moves it, so a request that trickles in does not.
    silent_since: Instant,
    /// Since then.
    received_bytes: usize,
    next_check: Pin<Box<Sleep>>,
    /// `None` once it has resolved.
    evicted: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Connection {
    fn new(stream: Box<dyn Duplex>, slots: Arc<Slots>) -> Self {
        let eviction = slots.connection.eviction.clone();
        Self {
            stream,
            slots,
            silent_since: Instant::now(),
            received_bytes: 0,
            next_check: Box::pin(sleep(SILENCE_MAX)),
            evicted: Some(Box::pin(async move { eviction.wait().await })),
        }
    }

    fn until_deadline<T>(
        &mut self,
        context: &mut Context<'_>,
        poll: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if poll.is_ready() {
            return poll;
        }
        self.evicted
            .take_if(|it| it.as_mut().poll(context).is_ready());
        if self.evicted.is_none() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        while self.next_check.as_mut().poll(context).is_ready() {
            let now = Instant::now();
            if self.slots.is_busy() {
                self.silent_since = now;
            } else if now - self.silent_since >= SILENCE_MAX {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            let deadline = self.silent_since + SILENCE_MAX;
            self.next_check.as_mut().reset(deadline);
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
        if self.received_bytes > HEAD_BYTES_MAX && self.slots.request.get().is_none() {
            return Poll::Ready(Err(io::ErrorKind::InvalidData.into()));
        }
        let before = buffer.filled().len();
        let poll = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.received_bytes += buffer.filled().len() - before;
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
            (self.silent_since, self.received_bytes) = (Instant::now(), 0);
            if !self.slots.is_busy() {
                self.slots.set_waiting();
            }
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

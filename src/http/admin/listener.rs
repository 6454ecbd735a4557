//! The connections of admin HTTP and of the schema registry: their limits, and TLS with a client listener's certificates.
//!
//! Every connection has a slot in the listener's [`Admission`]. That is enough for probes. Any other request may hold a
//! large body or response, so its connection also needs one of fewer request slots, and keeps it until it closes.
//! Large headers, bodies and responses have a lease on the node's [`HttpMemory`].

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::serve::{IncomingStream, Listener};
use futures_lite::StreamExt;
use ringmain_base::log::warn;
use ringmain_base::memory::Shortage;
use ringmain_base::sync::lock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, Sleep, sleep, timeout};

use ringmain_engine::net::admission::{Admission, Ticket};
use ringmain_engine::net::duplex::{self, Duplex};
use ringmain_engine::net::handshake_thread::HandshakeThread;
use ringmain_engine::net::incoming::{self, Incoming};
use ringmain_security::listener::ListenerSecurity;
use ringmain_status::http_memory::{HttpMemory, Lease, SMALL_BYTES, Use};

const REQUEST_SLOTS: usize = 128;
/// The most that a connection may send per request, excluding the body. Fits headers with the largest token.
const HEAD_BYTES_MAX: usize = 96 << 10;
/// The limit of one socket read. hyper's buffer grows whenever a read fills it, and never shrinks.
const READ_BYTES_MAX: usize = 16 << 10;
/// The buffers of a connection without large headers.
const CONNECTION_BYTES: usize = 2 * READ_BYTES_MAX;
/// The time that a client has to send or receive a large body while other requests wait for memory.
const CONTENDED_TRANSFER_TIME_MAX: Duration = Duration::from_secs(3);
const CONTENTION_CHECK_INTERVAL: Duration = Duration::from_millis(250);
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);
/// A connection is closed if the server has sent nothing on it for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_BACKOFF: Duration = Duration::from_secs(1);

/// The other end of a connection.
#[derive(Clone)]
pub(crate) struct Peer {
    pub address: SocketAddr,
    /// The principal from the client's certificate.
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

/// The slots and memory leases of one connection.
struct Slots {
    connection: Ticket,
    request: OnceLock<Ticket>,
    requests: Arc<Admission>,
    /// Whether a handler is running. That time does not count as client inactivity.
    is_busy: AtomicBool,
    is_receiving: AtomicBool,
    memory: Arc<HttpMemory>,
    /// The lease for the request body, held until the handler has responded.
    body: Mutex<Option<Arc<Lease>>>,
    transfer: Mutex<Transfer>,
}

/// The most recent wait for the client to send or receive a body.
struct Transfer {
    since: Instant,
    /// Alive only while a large body is in transfer.
    lease: Weak<Lease>,
}

/// Releases a response's memory when hyper has written it.
struct LeasedBytes {
    bytes: Bytes,
    _lease: Arc<Lease>,
}

impl AsRef<[u8]> for LeasedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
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

    fn begin_transfer(&self, lease: Option<&Arc<Lease>>) {
        *lock(&self.transfer) = Transfer {
            since: Instant::now(),
            lease: lease.map(Arc::downgrade).unwrap_or_default(),
        };
        self.set_waiting();
    }

    async fn send(&self, response: Response) -> Response {
        lock(&self.body).take();
        let length = response.body().size_hint().exact().unwrap_or(0) as usize;
        if length <= READ_BYTES_MAX {
            self.begin_transfer(None);
            return response;
        }
        let lease = Arc::new(self.memory.charge(length));
        self.begin_transfer(Some(&lease));
        // A body of a known length is in memory, and is not copied here.
        let (head, body) = response.into_parts();
        let bytes = LeasedBytes {
            bytes: to_bytes(body, length).await.unwrap_or_default(),
            _lease: lease,
        };
        Response::from_parts(head, Bytes::from_owner(bytes).into())
    }
}

impl Peer {
    /// Waits for memory for `copies` copies of the body, and holds it until the handler has responded.
    pub async fn admit_body(
        &self,
        body: Body,
        bytes_max: usize,
        copies: usize,
    ) -> Result<Body, Shortage> {
        let length = body.size_hint().upper().unwrap_or(u64::MAX);
        let bytes = copies * length.min(bytes_max as u64) as usize;
        if bytes <= SMALL_BYTES {
            return Ok(body);
        }
        match self.slots.memory.admit(Use::Body, bytes).await {
            Ok(lease) => {
                *lock(&self.slots.body) = Some(Arc::new(lease));
                Ok(body)
            }
            Err(shortage) => {
                // Drain the body. Otherwise a client that is still sending gets a TCP reset instead of the error
                // response.
                let mut chunks = body.into_data_stream();
                let discarded = async { while let Some(Ok(_)) = chunks.next().await {} };
                let _ = self.receiving(timeout(IDLE_TIMEOUT, discarded)).await;
                Err(shortage)
            }
        }
    }

    /// Wraps a handler's read of the request body, so that the wait counts as client inactivity.
    pub async fn receiving<T>(&self, body: impl Future<Output = T>) -> T {
        let slots = &self.slots;
        slots.begin_transfer(lock(&slots.body).as_ref());
        slots.is_receiving.store(true, Ordering::Relaxed);
        let body = body.await;
        slots.is_receiving.store(false, Ordering::Relaxed);
        slots.set_busy();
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
            // The connection can be evicted while it waits, so that queued requests do not lock out probes.
            let (address, eviction) =
                (self.address.ip().to_canonical(), &slots.connection.eviction);
            let admitted = slots.requests.admit(address, eviction.clone(), sleep);
            let Some(ticket) = eviction.or(admitted).await else {
                return closing(refusal());
            };
            slots.request.get_or_init(|| ticket);
        }
        slots.set_busy();
        let response = slots.send(handler.await).await;
        // Otherwise clients that are never idle would keep their slots forever.
        match slots.tickets().any(Ticket::is_contended) {
            true => closing(response),
            false => response,
        }
    }
}

pub(super) async fn serve_with_slot(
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
    /// The listener's name in log messages.
    name: &'static str,
    incoming: Incoming,
    security: Arc<ListenerSecurity>,
    requests: Arc<Admission>,
    memory: Arc<HttpMemory>,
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
        memory: Arc<HttpMemory>,
    ) -> io::Result<Self> {
        let connections_max =
            (memory.budgets.connections / CONNECTION_BYTES).max(REQUEST_SLOTS * 3 / 2);
        let thread = security.protocol().has_tls().then(HandshakeThread::spawn);
        Ok(Self {
            name,
            incoming: Incoming::new(socket, name, connections_max),
            memory,
            security,
            requests: Admission::new(name, REQUEST_SLOTS),
            handshakes: JoinSet::new(),
            thread: thread.transpose()?,
            is_tls_optional: false,
        })
    }

    /// Also accepts plain HTTP on a TLS port, for probes and stop hooks, which have no certificate. The routes must
    /// reject all other requests from a [`Peer`] that has skipped TLS.
    pub fn with_optional_tls(self) -> Self {
        Self {
            is_tls_optional: true,
            ..self
        }
    }

    fn start_handshake(&mut self, socket: TcpStream, address: SocketAddr, ticket: Ticket) {
        let (security, requests) = (Arc::clone(&self.security), Arc::clone(&self.requests));
        let (name, is_tls_optional) = (self.name, self.is_tls_optional);
        let memory = Arc::clone(&self.memory);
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
                is_receiving: AtomicBool::new(false),
                memory,
                body: Mutex::default(),
                transfer: Mutex::new(Transfer {
                    since: Instant::now(),
                    lease: Weak::new(),
                }),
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

    /// Unsupported, because a [`Peer`] represents a connection.
    fn local_addr(&self) -> io::Result<Peer> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

pub(crate) struct Connection {
    stream: Box<dyn Duplex>,
    slots: Arc<Slots>,
    /// Only writes by the server reset this, so a request that trickles in still times out.
    silent_since: Instant,
    /// Bytes received since `silent_since`, excluding a body.
    received_bytes: usize,
    headers: Lease,
    next_check: Pin<Box<Sleep>>,
    /// `None` once it has resolved.
    evicted: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Connection {
    fn new(stream: Box<dyn Duplex>, slots: Arc<Slots>) -> Self {
        let eviction = slots.connection.eviction.clone();
        Self {
            stream,
            headers: slots.memory.lease(Use::Headers),
            slots,
            silent_since: Instant::now(),
            received_bytes: 0,
            next_check: Box::pin(sleep(IDLE_TIMEOUT)),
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
        loop {
            let Some(check_at) = self.next_check_at(Instant::now()) else {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            };
            if self.next_check.is_elapsed() || check_at < self.next_check.deadline() {
                self.next_check.as_mut().reset(check_at);
            }
            if self.next_check.as_mut().poll(context).is_pending() {
                return poll;
            }
        }
    }

    /// Returns `None` if the client has timed out.
    fn next_check_at(&self, now: Instant) -> Option<Instant> {
        if self.slots.is_busy() {
            return Some(now + IDLE_TIMEOUT);
        }
        let transfer = lock(&self.slots.transfer);
        let deadline = self.silent_since.max(transfer.since) + IDLE_TIMEOUT;
        if transfer.lease.strong_count() == 0 {
            return (now < deadline).then_some(deadline);
        }
        let is_in_the_way =
            now >= transfer.since + CONTENDED_TRANSFER_TIME_MAX && self.slots.memory.has_waiters();
        (now < deadline && !is_in_the_way).then_some(now + CONTENTION_CHECK_INTERVAL)
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Lease twice the size, because the buffer doubles as it grows.
        let fits = self.received_bytes <= READ_BYTES_MAX
            || self.received_bytes <= HEAD_BYTES_MAX
                && self.headers.try_hold(2 * self.received_bytes);
        if !fits {
            return Poll::Ready(Err(io::ErrorKind::InvalidData.into()));
        }
        let length = buffer.remaining().min(READ_BYTES_MAX);
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(length));
        let poll = Pin::new(&mut self.stream).poll_read(context, &mut part);
        let length = part.filled().len();
        buffer.advance(length);
        if !self.slots.is_busy() && !self.slots.is_receiving.load(Ordering::Relaxed) {
            self.received_bytes += length;
        }
        self.until_deadline(context, poll)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    /// Otherwise hyper copies each response into a buffer that the connection keeps.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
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

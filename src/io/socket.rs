//! TCP on an executor: listeners that share a port, and streams that read into uninitialised
//! memory and write gathered pieces.

mod kernel;

use std::cell::Cell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use rustix::net;
use rustix::pipe::{SpliceFlags, splice};

use super::pipe::PipeReader;
#[cfg(feature = "testing")]
use super::sim::{Process, SimListener, SimStream};
use kernel::{KernelListener, KernelStream};
use ringmain_config::network::NetworkLimits;

/// Defines a type for an object of the kernel, which in builds for tests may be a [simulated](super::sim) one.
macro_rules! backend {
    ($(#[$attribute:meta])* $name:ident: $kernel:ty, $simulated:ty) => {
        $(#[$attribute])*
        enum $name {
            Kernel($kernel),
            #[cfg(feature = "testing")]
            Simulated($simulated),
        }
    };
}

backend!(#[derive(Debug)] Bound: OwnedFd, SimListener);
backend!(Listening: KernelListener, SimListener);
backend!(#[derive(Debug)] Detached: OwnedFd, SimStream);
backend!(Stream: KernelStream, SimStream);

/// Calls a method that both kinds of stream have.
macro_rules! stream {
    ($socket:ident.$($call:tt)*) => {
        match &$socket.stream {
            Stream::Kernel(it) => it.$($call)*,
            #[cfg(feature = "testing")]
            Stream::Simulated(it) => it.$($call)*,
        }
    };
}

/// Connections that the kernel may hold between two calls of `accept`.
pub const LISTEN_BACKLOG: i32 = 4096;

/// Picks a free port for port 0, and finds out whether a port is taken: listeners that share a
/// port (SO_REUSEPORT) would silently join another broker's.
///
/// Blocks for up to two seconds if the port is taken: the kernel tears down a killed process's rings asynchronously,
/// and they hold its sockets until then.
pub fn probe_address(address: SocketAddr) -> io::Result<SocketAddr> {
    const PAUSE: Duration = Duration::from_millis(50);
    const TRIES: usize = 40;
    for _ in 1..TRIES {
        match std::net::TcpListener::bind(address) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => std::thread::sleep(PAUSE),
            bound => return bound?.local_addr(),
        }
    }
    std::net::TcpListener::bind(address)?.local_addr()
}

/// A listening socket of one shard, not yet on its executor. All shards bind the same address;
/// the kernel spreads new connections over them.
#[derive(Debug)]
pub struct BoundListener(Bound);

impl BoundListener {
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        #[cfg(feature = "testing")]
        if super::sim::is_active() {
            return Ok(Self(Bound::Simulated(SimListener::bind(address))));
        }
        kernel::listen(address).map(|it| Self(Bound::Kernel(it)))
    }

    /// Closes the connections that wait to be accepted.
    pub fn close_pending(&self) {
        match &self.0 {
            Bound::Kernel(socket) => _ = (0..LISTEN_BACKLOG).all(|_| net::accept(socket).is_ok()),
            #[cfg(feature = "testing")]
            Bound::Simulated(listener) => listener.close_pending(),
        }
    }

    /// Sets the buffer sizes that connections inherit, and this listener's share of the backlog.
    pub fn limited(self, limits: &NetworkLimits, listeners: usize) -> io::Result<Self> {
        match &self.0 {
            Bound::Kernel(socket) => apply_limits(socket, limits, listeners)?,
            #[cfg(feature = "testing")]
            Bound::Simulated(_) => {}
        }
        Ok(self)
    }

    /// Registers the listener with the calling executor.
    ///
    /// # Errors
    /// The executor has no ring for it.
    pub fn into_listener(self) -> io::Result<Listener> {
        Ok(Listener(match self.0 {
            Bound::Kernel(socket) => Listening::Kernel(KernelListener::new(socket)?),
            #[cfg(feature = "testing")]
            Bound::Simulated(listener) => Listening::Simulated(listener),
        }))
    }
}

fn apply_limits(
    socket: &impl std::os::fd::AsFd,
    limits: &NetworkLimits,
    listeners: usize,
) -> io::Result<()> {
    if let Some(bytes) = limits.send_buffer_bytes {
        net::sockopt::set_socket_send_buffer_size(socket, bytes)?;
    }
    if let Some(bytes) = limits.receive_buffer_bytes {
        net::sockopt::set_socket_recv_buffer_size(socket, bytes)?;
    }
    if let Some(backlog) = limits.listen_backlog {
        // The kernel picks the listener by hash, so with many cores a small share would overflow at once.
        let share = backlog.div_ceil(listeners).max(backlog.min(25));
        net::listen(socket, share.try_into().unwrap_or(i32::MAX))?;
    }
    Ok(())
}

/// A listening socket on its executor.
pub struct Listener(Listening);

impl Listener {
    /// The next connection. Fails with EMFILE and the like when the process is out of descriptors;
    /// the listener stays usable.
    pub async fn accept(&self) -> io::Result<Socket> {
        match &self.0 {
            Listening::Kernel(listener) => {
                let (stream, peer) = listener.accept().await?;
                Ok(Socket::new(Stream::Kernel(stream), peer))
            }
            #[cfg(feature = "testing")]
            Listening::Simulated(listener) => {
                let stream = listener.accept().await;
                let peer = stream.peer();
                Ok(Socket::new(Stream::Simulated(stream), peer))
            }
        }
    }
}

/// A connection that belongs to no executor, and can be sent to any. It stays open while a handle or a [`Socket`] exists.
#[derive(Debug)]
pub struct SocketHandle(Detached);

/// Takes any connected, non-blocking stream socket, such as one end of a socket pair.
impl From<OwnedFd> for SocketHandle {
    fn from(descriptor: OwnedFd) -> Self {
        Self(Detached::Kernel(descriptor))
    }
}

/// A connected socket. Reading and writing may be awaited at the same time by two tasks, one each.
pub struct Socket {
    stream: Stream,
    peer: SocketAddr,
    moved_at: Cell<Instant>,
    low_water: Cell<usize>,
    /// The reader is in the middle of a large frame.
    expects_more: Cell<bool>,
    is_shut_down: Cell<bool>,
    /// Bytes that were received but unread at the last check.
    unread: Cell<u64>,
    send_queue_bytes: Cell<usize>,
    /// While a write is blocked: the bytes in the kernel's send queue at the last check, and when that value was first
    /// seen.
    blocked: Cell<Option<(Option<usize>, Instant)>>,
}

impl Socket {
    /// Connects to another node. The caller must apply a timeout.
    pub async fn connect(address: SocketAddr) -> io::Result<Self> {
        #[cfg(feature = "testing")]
        if let Some(process) = Process::current() {
            let stream = Box::pin(SimStream::connect(&process, address)).await?;
            return Ok(Self::new(Stream::Simulated(stream), address));
        }
        let stream = KernelStream::connect(address).await?;
        Ok(Self::new(Stream::Kernel(stream), address))
    }

    /// Makes the kernel close the connection if the peer's host acknowledges nothing for `timeout`, even while idle.
    pub fn detect_dead_peer(&self, timeout: Duration) -> io::Result<()> {
        stream!(self.detect_dead_peer(timeout))
    }

    /// Returns the next byte without consuming it, or `None` at EOF.
    pub async fn peek(&self) -> io::Result<Option<u8>> {
        loop {
            self.readable().await?;
            if let Some(byte) = stream!(self.try_peek())? {
                return Ok(byte);
            }
        }
    }

    fn readable(&self) -> impl Future<Output = io::Result<()>> {
        poll_fn(|context| stream!(self.poll_readable(context)))
    }

    /// Registers a connection from `peer` with the calling executor.
    pub fn attach(handle: SocketHandle, peer: SocketAddr) -> io::Result<Self> {
        let stream = match handle.0 {
            Detached::Kernel(descriptor) => Stream::Kernel(KernelStream::new(descriptor)?),
            #[cfg(feature = "testing")]
            Detached::Simulated(stream) => Stream::Simulated(stream),
        };
        Ok(Self::new(stream, peer))
    }

    /// Fails without a free descriptor.
    pub fn duplicate(&self) -> io::Result<SocketHandle> {
        Ok(SocketHandle(match &self.stream {
            Stream::Kernel(stream) => Detached::Kernel(stream.duplicate()?),
            #[cfg(feature = "testing")]
            Stream::Simulated(stream) => Detached::Simulated(stream.clone()),
        }))
    }

    fn new(stream: Stream, peer: SocketAddr) -> Self {
        Self {
            stream,
            peer,
            moved_at: Cell::new(Instant::now()),
            low_water: Cell::new(1),
            expects_more: Cell::new(false),
            is_shut_down: Cell::new(false),
            unread: Cell::new(0),
            send_queue_bytes: Cell::new(usize::MAX),
            blocked: Cell::new(None),
        }
    }

    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Returns when bytes were last read, written or seen to arrive. Initially that is when the peer connected.
    pub fn moved_at(&self) -> Instant {
        // Unread bytes count too, because the reader may be waiting for more.
        let unread = self.unread_bytes();
        if self.unread.replace(unread) < unread {
            self.moved_at.set(Instant::now());
        }
        self.moved_at.get()
    }

    /// Appends up to `limit` bytes to `buffer`. Returns zero at EOF. Never grows the buffer beyond `len + limit`.
    pub async fn read_into(&self, buffer: &mut BytesMut, limit: usize) -> io::Result<usize> {
        buffer.reserve(limit);
        loop {
            self.readable().await?;
            if let Some(count) = self.try_read_into(buffer, limit)? {
                return Ok(count);
            }
        }
    }

    /// Reads up to `limit` bytes, without holding a buffer while it waits. The result is empty at EOF.
    pub async fn read_chunk(&self, limit: usize) -> io::Result<BytesMut> {
        loop {
            self.readable().await?;
            let mut buffer = BytesMut::with_capacity(limit);
            if self.try_read_into(&mut buffer, limit)?.is_some() {
                return Ok(buffer);
            }
        }
    }

    fn try_read_into(&self, buffer: &mut BytesMut, limit: usize) -> io::Result<Option<usize>> {
        let count = stream!(self.try_read(buffer, limit))?;
        if count.is_some() {
            self.moved_at.set(Instant::now());
        }
        Ok(count)
    }

    /// Sets how many bytes must be available before a waiting reader is woken; initially one. EOF always wakes it.
    pub fn set_low_water(&self, bytes: usize) {
        self.set_low_water_with_buffered(bytes, 0);
    }

    /// Like [`Self::set_low_water`], if up to `buffered` of those bytes may already have been read.
    pub fn set_low_water_with_buffered(&self, bytes: usize, buffered: usize) {
        self.expects_more.set(bytes > 1);
        let bytes = bytes.saturating_sub(buffered).max(1);
        if self.low_water.replace(bytes) != bytes {
            stream!(self.set_low_water(bytes));
        }
    }

    /// Limits the unsent bytes that the kernel buffers. Bytes in flight do not count, so a high-latency connection
    /// keeps its throughput.
    pub fn limit_send_queue(&self, bytes: usize) {
        if self.send_queue_bytes.replace(bytes) != bytes {
            stream!(self.limit_send_queue(bytes));
        }
    }

    pub fn send_queue_bytes(&self) -> usize {
        self.send_queue_bytes.get()
    }

    /// Returns how long the peer has accepted no byte of a blocked write, as observed by calls of this function. `None`
    /// if no write is blocked.
    pub fn stalled_for(&self) -> Option<Duration> {
        let (known, since) = self.blocked.get()?;
        let queued = self.queued_bytes();
        if known == Some(queued) {
            return Some(since.elapsed());
        }
        self.blocked.set(Some((Some(queued), Instant::now())));
        Some(Duration::ZERO)
    }

    /// Returns the bytes that were written but not yet acknowledged by the peer.
    pub fn queued_bytes(&self) -> usize {
        stream!(self.queued_bytes())
    }

    /// Whether the reader is in the middle of a large frame, and too few bytes have arrived to continue.
    pub fn is_short_of_bytes(&self) -> bool {
        self.expects_more.get() && self.unread_bytes() < self.low_water.get() as u64
    }

    fn unread_bytes(&self) -> u64 {
        stream!(self.unread_bytes())
    }

    /// Resolves when the peer has closed its side, or the connection is broken. Only for the reading task, while it is
    /// not reading. Data received before that can still be read.
    pub async fn ended(&self) {
        poll_fn(|context| stream!(self.poll_ended(context))).await;
    }

    /// Resolves when sending is no longer possible; a half-closed peer may still read. Only for the reading task, while
    /// it is not reading.
    pub async fn broken(&self) {
        if !self.is_shut_down() {
            poll_fn(|context| stream!(self.poll_broken(context))).await;
        }
    }

    /// Resolves when the socket is writable again, after a write that would have blocked.
    pub async fn wait_until_writable(&self) -> io::Result<()> {
        self.blocked.set(Some((None, self.moved_at.get())));
        let result = stream!(self.writable().await);
        self.blocked.set(None);
        result
    }

    /// Writes all pieces, gathered into as few system calls as the kernel takes. Resolves when the
    /// kernel has the bytes.
    pub async fn write_all_gathered(&self, pieces: &[&[u8]]) -> io::Result<()> {
        let mut rest = GatherCursor { pieces, skip: 0 };
        while rest.advance(0) {
            match self.send_gathered(&rest) {
                Ok(sent) => {
                    rest.advance(sent);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.wait_until_writable().await?;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn send_gathered(&self, rest: &GatherCursor<'_>) -> io::Result<usize> {
        const SLICES_MAX: usize = 64;
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let mut count = 0;
        for (slot, piece) in slices.iter_mut().zip(rest.pieces) {
            let skip = if count == 0 { rest.skip } else { 0 };
            *slot = IoSlice::new(&piece[skip..]);
            count += 1;
        }
        self.try_write(&slices[..count])
    }

    /// Fails with `WouldBlock` if the send queue is full.
    pub fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let sent = stream!(self.try_write(slices))?;
        self.moved_at.set(Instant::now());
        Ok(sent)
    }

    /// Splices bytes from a pipe into the send queue without waiting. `more` means that further bytes follow soon.
    ///
    /// # Errors
    /// `WouldBlock` if the queue is full.
    pub(crate) fn splice_from(
        &self,
        pipe: &PipeReader,
        len: usize,
        more: bool,
    ) -> io::Result<usize> {
        let mut flags = SpliceFlags::NONBLOCK | SpliceFlags::MOVE;
        flags.set(SpliceFlags::MORE, more);
        let moved = match &self.stream {
            Stream::Kernel(stream) => splice(pipe, None, stream, None, len, flags)?,
            #[cfg(feature = "testing")]
            Stream::Simulated(_) => unreachable!("a simulated file is no source of splices"),
        };
        self.moved_at.set(Instant::now());
        Ok(moved)
    }

    /// Ends both directions: a pending read or write on another task returns.
    pub fn shutdown(&self) {
        self.is_shut_down.set(true);
        stream!(self.shutdown());
    }

    /// Whether [`Self::ended`] would resolve at once. No task may be reading.
    #[cfg(feature = "testing")]
    pub fn has_ended(&self) -> bool {
        let context = std::task::Context::from_waker(std::task::Waker::noop());
        stream!(self.poll_ended(&context)).is_ready()
    }

    /// Ends only the direction to the peer, as a simulated client may.
    #[cfg(feature = "testing")]
    pub fn half_close(&self) {
        match &self.stream {
            Stream::Kernel(stream) => _ = net::shutdown(stream, net::Shutdown::Write),
            Stream::Simulated(stream) => stream.finish_writing(),
        }
    }

    /// Whether this side has shut the socket down.
    pub fn is_shut_down(&self) -> bool {
        self.is_shut_down.get()
    }
}

/// What is left of a list of pieces to write.
struct GatherCursor<'a> {
    pieces: &'a [&'a [u8]],
    /// Bytes of the first piece that were written already.
    skip: usize,
}

impl GatherCursor<'_> {
    /// Advances by `written` bytes and drops finished pieces. Returns false when nothing is left.
    fn advance(&mut self, mut written: usize) -> bool {
        while let Some(first) = self.pieces.first() {
            let left = first.len() - self.skip;
            if written < left {
                self.skip += written;
                return true;
            }
            written -= left;
            self.skip = 0;
            self.pieces = &self.pieces[1..];
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn descriptor_of(listener: BoundListener) -> OwnedFd {
        match listener.0 {
            Bound::Kernel(descriptor) => descriptor,
            #[cfg(feature = "testing")]
            Bound::Simulated(_) => unreachable!(),
        }
    }

    #[test]
    fn a_gather_cursor_counts_off_partial_writes_and_empty_pieces() {
        let pieces: [&[u8]; 4] = [b"", b"abc", b"", b"de"];
        let mut cursor = GatherCursor {
            pieces: &pieces,
            skip: 0,
        };
        assert!(cursor.advance(0));
        assert!(cursor.advance(2));
        assert_eq!(&cursor.pieces[0][cursor.skip..], b"c");
        assert!(cursor.advance(1));
        assert_eq!(&cursor.pieces[0][cursor.skip..], b"de");
        assert!(!cursor.advance(2));
    }

    #[test]
    fn connections_inherit_the_configured_buffer_sizes() {
        let limits = NetworkLimits {
            send_buffer_bytes: Some(20_000),
            receive_buffer_bytes: Some(30_000),
            ..NetworkLimits::from_settings(&Default::default())
        };
        let bound = BoundListener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener =
            std::net::TcpListener::from(descriptor_of(bound.limited(&limits, 1).unwrap()));
        listener.set_nonblocking(false).unwrap();
        let _client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, _) = listener.accept().unwrap();
        // Linux doubles the values to allow for its bookkeeping.
        assert_eq!(net::sockopt::socket_send_buffer_size(&accepted), Ok(40_000));
        assert_eq!(net::sockopt::socket_recv_buffer_size(&accepted), Ok(60_000));
    }

    #[test]
    fn a_taken_port_is_noticed_although_listeners_may_share_it() {
        let first = BoundListener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let first = descriptor_of(first);
        let address: SocketAddr = net::getsockname(&first).unwrap().try_into().unwrap();
        assert!(BoundListener::bind(address).is_ok());
        assert_eq!(
            probe_address(address).unwrap_err().kind(),
            io::ErrorKind::AddrInUse
        );
    }
}

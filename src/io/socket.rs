//! TCP on an executor: listeners that share a port, and streams that read into uninitialised
//! memory and write gathered pieces.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::{BufMut, BytesMut};
use rustix::io::Errno;
use rustix::net::{
    self, AddressFamily, RecvFlags, SendAncillaryBuffer, SendFlags, SocketFlags, SocketType,
    ipproto,
};
use rustix::pipe::{SpliceFlags, splice};

use super::pipe::PipeReader;
use super::ring::{self, Watch};
use ringmain_base::limits::CALL_PIECES_MAX;
use ringmain_config::network::NetworkLimits;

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
pub struct BoundListener(OwnedFd);

impl BoundListener {
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = tcp_socket(address)?;
        // Accepted connections inherit it. Otherwise their lingering sockets would keep a restarted broker from binding
        // its port.
        net::sockopt::set_socket_reuseaddr(&socket, true)?;
        net::sockopt::set_socket_reuseport(&socket, true)?;
        net::bind(&socket, &address)?;
        net::listen(&socket, LISTEN_BACKLOG)?;
        Ok(Self(socket))
    }

    /// Closes the connections that wait to be accepted.
    pub fn close_pending(&self) {
        for _ in 0..LISTEN_BACKLOG {
            if net::accept(&self.0).is_err() {
                return;
            }
        }
    }

    /// Sets the buffer sizes that connections inherit, and this listener's share of the backlog.
    pub fn limited(self, limits: &NetworkLimits, listeners: usize) -> io::Result<Self> {
        if let Some(bytes) = limits.send_buffer_bytes {
            net::sockopt::set_socket_send_buffer_size(&self.0, bytes)?;
        }
        if let Some(bytes) = limits.receive_buffer_bytes {
            net::sockopt::set_socket_recv_buffer_size(&self.0, bytes)?;
        }
        if let Some(backlog) = limits.listen_backlog {
            // The kernel picks the listener by hash, so with many cores a small share would overflow at once.
            let share = backlog.div_ceil(listeners).max(backlog.min(25));
            net::listen(&self.0, share.try_into().unwrap_or(i32::MAX))?;
        }
        Ok(self)
    }

    /// Registers the listener with the calling executor.
    ///
    /// # Errors
    /// The executor has no ring for it.
    pub fn into_listener(self) -> io::Result<Listener> {
        let descriptor = Rc::new(self.0);
        Ok(Listener {
            watch: Watch::new(ring::current()?, Rc::clone(&descriptor)),
            descriptor,
        })
    }
}

fn tcp_socket(address: SocketAddr) -> io::Result<OwnedFd> {
    let family = if address.is_ipv6() {
        AddressFamily::INET6
    } else {
        AddressFamily::INET
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(net::socket_with(
        family,
        SocketType::STREAM,
        flags,
        Some(ipproto::TCP),
    )?)
}

/// A listening socket on its executor.
pub struct Listener {
    descriptor: Rc<OwnedFd>,
    watch: Watch,
}

impl Listener {
    /// The next connection. Fails with EMFILE and the like when the process is out of descriptors;
    /// the listener stays usable.
    pub async fn accept(&self) -> io::Result<Socket> {
        loop {
            poll_fn(|context| self.watch.poll_readable(context)).await?;
            let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
            match net::accept_with(&self.descriptor, flags) {
                Ok(accepted) => return Socket::new(accepted),
                Err(Errno::WOULDBLOCK) => self.watch.note_empty(),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        // The ring releases the socket a little later, and no client must connect until then.
        let _ = net::shutdown(&self.descriptor, net::Shutdown::Both);
    }
}

/// A connected socket. Reading and writing may be awaited at the same time by two tasks, one each.
pub struct Socket {
    descriptor: Rc<OwnedFd>,
    watch: Watch,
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
    blocked: Cell<Option<(Option<libc::c_int>, Instant)>>,
}

impl Socket {
    /// Connects to another node. The caller must apply a timeout.
    pub async fn connect(address: SocketAddr) -> io::Result<Self> {
        let descriptor = tcp_socket(address)?;
        match net::connect(&descriptor, &address) {
            Ok(()) | Err(Errno::INPROGRESS) => {}
            Err(error) => return Err(error.into()),
        }
        let socket = Self::with_peer(descriptor, address)?;
        socket.wait_until_writable().await?;
        net::sockopt::socket_error(&socket)??;
        Ok(socket)
    }

    /// Makes the kernel close the connection if the peer's host acknowledges nothing for `timeout`, even while idle.
    pub fn detect_dead_peer(&self, timeout: Duration) -> io::Result<()> {
        const PROBE_INTERVAL: Duration = Duration::from_secs(2);
        net::sockopt::set_socket_keepalive(self, true)?;
        net::sockopt::set_tcp_keepidle(self, PROBE_INTERVAL)?;
        net::sockopt::set_tcp_keepintvl(self, PROBE_INTERVAL)?;
        let timeout_ms = timeout.as_millis().min(i32::MAX as u128) as u32;
        Ok(net::sockopt::set_tcp_user_timeout(self, timeout_ms)?)
    }

    /// Returns the next byte without consuming it, or `None` at EOF.
    pub async fn peek(&self) -> io::Result<Option<u8>> {
        loop {
            poll_fn(|context| self.watch.poll_readable(context)).await?;
            let mut byte = [0];
            match net::recv(self, &mut byte, RecvFlags::DONTWAIT | RecvFlags::PEEK) {
                Ok((count, _)) => return Ok((count > 0).then_some(byte[0])),
                Err(Errno::WOULDBLOCK) => self.watch.note_empty(),
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Registers a connected, non-blocking socket with the calling executor.
    pub fn new(descriptor: OwnedFd) -> io::Result<Self> {
        let peer = net::getpeername(&descriptor)?;
        let mut peer: SocketAddr = peer.ok_or(io::ErrorKind::NotConnected)?.try_into()?;
        // An IPv6 listener also accepts IPv4 clients.
        peer.set_ip(peer.ip().to_canonical());
        Self::with_peer(descriptor, peer)
    }

    fn with_peer(descriptor: OwnedFd, peer: SocketAddr) -> io::Result<Self> {
        net::sockopt::set_tcp_nodelay(&descriptor, true)?;
        Self::of_pair(descriptor, peer)
    }

    /// Like [`Self::new`], for any stream socket, such as one end of a socket pair that represents a connection from
    /// `peer`.
    pub fn of_pair(descriptor: OwnedFd, peer: SocketAddr) -> io::Result<Self> {
        let descriptor = Rc::new(descriptor);
        Ok(Self {
            watch: Watch::new(ring::current()?, Rc::clone(&descriptor)),
            descriptor,
            peer,
            moved_at: Cell::new(Instant::now()),
            low_water: Cell::new(1),
            expects_more: Cell::new(false),
            is_shut_down: Cell::new(false),
            unread: Cell::new(0),
            send_queue_bytes: Cell::new(usize::MAX),
            blocked: Cell::new(None),
        })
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
            poll_fn(|context| self.watch.poll_readable(context)).await?;
            if let Some(count) = self.try_read_into(buffer, limit)? {
                return Ok(count);
            }
        }
    }

    /// Reads up to `limit` bytes, without holding a buffer while it waits. The result is empty at EOF.
    pub async fn read_chunk(&self, limit: usize) -> io::Result<BytesMut> {
        loop {
            poll_fn(|context| self.watch.poll_readable(context)).await?;
            let mut buffer = BytesMut::with_capacity(limit);
            if self.try_read_into(&mut buffer, limit)?.is_some() {
                return Ok(buffer);
            }
        }
    }

    fn try_read_into(&self, buffer: &mut BytesMut, limit: usize) -> io::Result<Option<usize>> {
        let spare = buffer.spare_capacity_mut();
        let spare_len = spare.len().min(limit);
        match net::recv(self, &mut spare[..spare_len], RecvFlags::DONTWAIT) {
            Ok((_, count)) => {
                if count < spare_len {
                    self.watch.note_drained();
                }
                self.moved_at.set(Instant::now());
                // SAFETY: recv(2) wrote `count` bytes, at most `spare_len`.
                unsafe { buffer.advance_mut(count) };
                return Ok(Some(count));
            }
            Err(Errno::WOULDBLOCK) => self.watch.note_empty(),
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(None)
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
            self.advise(libc::SOL_SOCKET, libc::SO_RCVLOWAT, bytes);
        }
    }

    /// Limits the unsent bytes that the kernel buffers. Bytes in flight do not count, so a high-latency connection
    /// keeps its throughput.
    pub fn limit_send_queue(&self, bytes: usize) {
        if self.send_queue_bytes.replace(bytes) != bytes {
            self.advise(libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, bytes);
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
    pub fn queued_bytes(&self) -> libc::c_int {
        let mut queued: libc::c_int = 0;
        // SAFETY: the kernel writes one integer (SIOCOUTQ in tcp(7)).
        unsafe { libc::ioctl(self.descriptor.as_raw_fd(), libc::TIOCOUTQ, &raw mut queued) };
        queued
    }

    /// Sets an option without which the socket still works.
    fn advise(&self, level: libc::c_int, option: libc::c_int, bytes: usize) {
        let value = libc::c_int::try_from(bytes).unwrap_or(libc::c_int::MAX);
        // SAFETY: the kernel reads `value` and no more.
        unsafe {
            libc::setsockopt(
                self.descriptor.as_raw_fd(),
                level,
                option,
                (&raw const value).cast(),
                size_of_val(&value) as libc::socklen_t,
            )
        };
    }

    /// Whether the reader is in the middle of a large frame, and too few bytes have arrived to continue.
    pub fn is_short_of_bytes(&self) -> bool {
        self.expects_more.get() && self.unread_bytes() < self.low_water.get() as u64
    }

    fn unread_bytes(&self) -> u64 {
        rustix::io::ioctl_fionread(&self.descriptor).unwrap_or(0)
    }

    /// Resolves when the peer has closed its side, or the connection is broken. Only for the reading task, while it is
    /// not reading. Data received before that can still be read.
    pub async fn ended(&self) {
        poll_fn(|context| self.watch.poll_ended(context)).await;
    }

    /// Resolves when sending is no longer possible; a half-closed peer may still read. Only for the reading task, while
    /// it is not reading.
    pub async fn broken(&self) {
        if !self.is_shut_down() {
            poll_fn(|context| self.watch.poll_broken(context)).await;
        }
    }

    /// Resolves when the socket is writable again, after a write that would have blocked.
    pub async fn wait_until_writable(&self) -> io::Result<()> {
        self.watch.note_full();
        self.blocked.set(Some((None, self.moved_at.get())));
        let result = poll_fn(|context| self.watch.poll_writable(context)).await;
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
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        let mut control = SendAncillaryBuffer::default();
        let slices = &slices[..slices.len().min(CALL_PIECES_MAX)];
        let sent = net::sendmsg(self.as_fd(), slices, &mut control, flags)?;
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
        let moved = splice(pipe, None, self, None, len, flags)?;
        self.moved_at.set(Instant::now());
        Ok(moved)
    }

    /// Ends both directions: a pending read or write on another task returns.
    pub fn shutdown(&self) {
        self.is_shut_down.set(true);
        let _ = net::shutdown(self.as_fd(), net::Shutdown::Both);
    }

    /// Whether this side has shut the socket down.
    pub fn is_shut_down(&self) -> bool {
        self.is_shut_down.get()
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor.as_fd()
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
        let listener = std::net::TcpListener::from(bound.limited(&limits, 1).unwrap().0);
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
        let address: SocketAddr = net::getsockname(&first.0).unwrap().try_into().unwrap();
        assert!(BoundListener::bind(address).is_ok());
        assert_eq!(
            probe_address(address).unwrap_err().kind(),
            io::ErrorKind::AddrInUse
        );
    }
}

//! The system calls behind a [`Socket`](super::Socket) and its listener.
#![allow(unsafe_code)]

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use rustix::io::Errno;
use rustix::net::{
    self, AddressFamily, RecvFlags, SendAncillaryBuffer, SendFlags, SocketFlags, SocketType,
    ipproto,
};

use super::LISTEN_BACKLOG;
use crate::ring::{self, Watch};
use ringmain_base::limits::CALL_PIECES_MAX;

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

pub(super) fn listen(address: SocketAddr) -> io::Result<OwnedFd> {
    let socket = tcp_socket(address)?;
    // Accepted connections inherit it. Otherwise their lingering sockets would keep a restarted broker from binding its
    // port.
    net::sockopt::set_socket_reuseaddr(&socket, true)?;
    net::sockopt::set_socket_reuseport(&socket, true)?;
    net::bind(&socket, &address)?;
    net::listen(&socket, LISTEN_BACKLOG)?;
    Ok(socket)
}

pub(super) struct KernelListener(KernelStream);

impl KernelListener {
    pub fn new(descriptor: OwnedFd) -> io::Result<Self> {
        KernelStream::new(descriptor).map(Self)
    }

    /// Also returns the peer's address.
    pub async fn accept(&self) -> io::Result<(KernelStream, SocketAddr)> {
        let accepted = loop {
            poll_fn(|context| self.0.poll_readable(context)).await?;
            match net::accept_with(&self.0, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK) {
                Err(Errno::WOULDBLOCK) => self.0.watch.note_empty(),
                accepted => break accepted?,
            }
        };
        let peer = net::getpeername(&accepted)?;
        let mut peer: SocketAddr = peer.ok_or(io::ErrorKind::NotConnected)?.try_into()?;
        // An IPv6 listener also accepts IPv4 clients.
        peer.set_ip(peer.ip().to_canonical());
        net::sockopt::set_tcp_nodelay(&accepted, true)?;
        Ok((KernelStream::new(accepted)?, peer))
    }
}

impl Drop for KernelListener {
    fn drop(&mut self) {
        // The ring releases the socket a little later, and no client must connect until then.
        self.0.shutdown();
    }
}

/// A non-blocking socket that is registered with the calling executor.
pub(super) struct KernelStream {
    descriptor: Rc<OwnedFd>,
    watch: Watch,
}

impl KernelStream {
    pub fn new(descriptor: OwnedFd) -> io::Result<Self> {
        let descriptor = Rc::new(descriptor);
        Ok(Self {
            watch: Watch::new(ring::current()?, Rc::clone(&descriptor)),
            descriptor,
        })
    }

    pub async fn connect(address: SocketAddr) -> io::Result<Self> {
        let descriptor = tcp_socket(address)?;
        match net::connect(&descriptor, &address) {
            Ok(()) | Err(Errno::INPROGRESS) => {}
            Err(error) => return Err(error.into()),
        }
        net::sockopt::set_tcp_nodelay(&descriptor, true)?;
        let stream = Self::new(descriptor)?;
        stream.writable().await?;
        net::sockopt::socket_error(&stream)??;
        Ok(stream)
    }

    pub fn duplicate(&self) -> io::Result<OwnedFd> {
        self.descriptor.try_clone()
    }

    pub fn detect_dead_peer(&self, timeout: Duration) -> io::Result<()> {
        const PROBE_INTERVAL: Duration = Duration::from_secs(2);
        net::sockopt::set_socket_keepalive(self, true)?;
        net::sockopt::set_tcp_keepidle(self, PROBE_INTERVAL)?;
        net::sockopt::set_tcp_keepintvl(self, PROBE_INTERVAL)?;
        let timeout_ms = timeout.as_millis().min(i32::MAX as u128) as u32;
        Ok(net::sockopt::set_tcp_user_timeout(self, timeout_ms)?)
    }

    pub fn poll_readable(&self, context: &Context<'_>) -> Poll<io::Result<()>> {
        self.watch.poll_readable(context)
    }

    pub fn poll_ended(&self, context: &Context<'_>) -> Poll<()> {
        self.watch.poll_ended(context)
    }

    pub fn poll_broken(&self, context: &Context<'_>) -> Poll<()> {
        self.watch.poll_broken(context)
    }

    /// Only after a write that would have blocked.
    pub async fn writable(&self) -> io::Result<()> {
        self.watch.note_full();
        poll_fn(|context| self.watch.poll_writable(context)).await
    }

    /// `None` if the call must be repeated.
    fn received<T>(&self, result: Result<T, Errno>) -> io::Result<Option<T>> {
        match result {
            Ok(output) => return Ok(Some(output)),
            Err(Errno::WOULDBLOCK) => self.watch.note_empty(),
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(None)
    }

    pub fn try_peek(&self) -> io::Result<Option<Option<u8>>> {
        let mut byte = [0];
        let peeked = net::recv(self, &mut byte, RecvFlags::DONTWAIT | RecvFlags::PEEK);
        self.received(peeked.map(|(count, _)| (count > 0).then_some(byte[0])))
    }

    pub fn try_read(&self, buffer: &mut BytesMut, limit: usize) -> io::Result<Option<usize>> {
        let spare = buffer.spare_capacity_mut();
        let spare_len = spare.len().min(limit);
        let read = net::recv(self, &mut spare[..spare_len], RecvFlags::DONTWAIT);
        let Some(count) = self.received(read.map(|(_, count)| count))? else {
            return Ok(None);
        };
        if count < spare_len {
            self.watch.note_drained();
        }
        // SAFETY: recv(2) wrote `count` bytes, at most `spare_len`.
        unsafe { buffer.advance_mut(count) };
        Ok(Some(count))
    }

    pub fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        let mut control = SendAncillaryBuffer::default();
        let slices = &slices[..slices.len().min(CALL_PIECES_MAX)];
        Ok(net::sendmsg(self, slices, &mut control, flags)?)
    }

    pub fn set_low_water(&self, bytes: usize) {
        self.advise(libc::SOL_SOCKET, libc::SO_RCVLOWAT, bytes);
    }

    pub fn limit_send_queue(&self, bytes: usize) {
        self.advise(libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, bytes);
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

    pub fn queued_bytes(&self) -> usize {
        let mut queued: libc::c_int = 0;
        // SAFETY: the kernel writes one integer (SIOCOUTQ in tcp(7)).
        unsafe { libc::ioctl(self.descriptor.as_raw_fd(), libc::TIOCOUTQ, &raw mut queued) };
        queued as usize
    }

    pub fn unread_bytes(&self) -> u64 {
        rustix::io::ioctl_fionread(self).unwrap_or(0)
    }

    pub fn shutdown(&self) {
        let _ = net::shutdown(self, net::Shutdown::Both);
    }
}

impl AsFd for KernelStream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor.as_fd()
    }
}

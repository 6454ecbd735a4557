//! The bytes of a connection: a plain socket, or TLS over one.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::BytesMut;

use super::tls::{TlsSession, TlsStream};
use ringmain_io::socket::{Socket, SocketHandle};

/// Clones share the connection. One task may read while another writes.
#[derive(Clone)]
pub struct Transport {
    socket: Rc<Socket>,
    tls: Option<Rc<TlsStream>>,
}

/// A connection in transit to another core.
pub struct Detached {
    handle: SocketHandle,
    /// Saved, because a socket that was reset no longer reports its peer address.
    peer: SocketAddr,
    tls: Option<TlsSession>,
}

impl Transport {
    pub fn plain(socket: Rc<Socket>) -> Self {
        Self { socket, tls: None }
    }

    pub fn new(socket: Rc<Socket>, tls: Option<TlsSession>) -> Self {
        let tls = tls.map(|session| Rc::new(TlsStream::new(session)));
        Self { socket, tls }
    }

    /// The socket, for connection-level operations. Reads and writes must go through `self`.
    pub(crate) fn socket(&self) -> &Rc<Socket> {
        &self.socket
    }

    /// The socket, if bytes may be spliced into it.
    pub(crate) fn splice_target(&self) -> Option<&Rc<Socket>> {
        self.tls.is_none().then_some(&self.socket)
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.tls.is_some()
    }

    /// As [`Socket::read_into`].
    pub(crate) async fn read_into(&self, buffer: &mut BytesMut, limit: usize) -> io::Result<usize> {
        match &self.tls {
            None => self.socket.read_into(buffer, limit).await,
            Some(tls) => tls.read_into(&self.socket, buffer, limit).await,
        }
    }

    /// Reads exactly `len` bytes, and never reads ahead.
    pub(crate) async fn read_exact(&self, len: usize) -> io::Result<BytesMut> {
        let mut bytes = BytesMut::new();
        while bytes.len() < len {
            let missing = len - bytes.len();
            if self.read_into(&mut bytes, missing).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(bytes)
    }

    /// As [`Socket::peek`].
    pub(crate) async fn peek(&self) -> io::Result<Option<u8>> {
        match &self.tls {
            None => self.socket.peek().await,
            Some(tls) => tls.peek(&self.socket).await,
        }
    }

    /// As [`Socket::set_low_water`].
    pub(crate) fn set_low_water(&self, bytes: usize) {
        if let Some(tls) = &self.tls {
            tls.low_water.set(bytes);
        }
        if self.tls.is_none() || bytes == 1 {
            self.socket.set_low_water(bytes);
        }
    }

    /// As [`Socket::limit_send_queue`]. Also limits the encrypted bytes that TLS buffers.
    pub(crate) fn limit_send_queue(&self, bytes: usize) {
        self.socket.limit_send_queue(bytes);
        if let Some(tls) = &self.tls {
            tls.limit_send_queue(bytes);
        }
    }

    /// As [`Socket::write_all_gathered`].
    pub(crate) async fn write_all_gathered(&self, pieces: &[&[u8]]) -> io::Result<()> {
        match &self.tls {
            None => self.socket.write_all_gathered(pieces).await,
            Some(tls) => tls.write_all_gathered(&self.socket, pieces).await,
        }
    }

    /// As [`Socket::shutdown`].
    pub(crate) fn shutdown(&self) {
        if let Some(tls) = &self.tls {
            tls.close(&self.socket);
        }
        self.socket.shutdown();
    }

    /// Fails if the transport has a clone.
    pub(crate) fn detach(self) -> io::Result<Detached> {
        let handle = self.socket.duplicate()?;
        self.detach_as(handle)
    }

    /// Like [`Self::detach`], but the caller supplies the duplicate of the socket's descriptor.
    pub(crate) fn detach_as(self, handle: SocketHandle) -> io::Result<Detached> {
        let tls = self.tls.map(Rc::try_unwrap).transpose();
        let tls = tls.map_err(|_| io::Error::other("the connection is still in use"))?;
        Ok(Detached {
            handle,
            peer: self.socket.peer(),
            tls: tls.map(TlsStream::into_session),
        })
    }
}

impl Detached {
    /// Attaches the connection to the current executor. Fails only if the executor has no ring.
    pub(crate) fn attach(self) -> io::Result<Transport> {
        let socket = Socket::attach(self.handle, self.peer)?;
        Ok(Transport::new(Rc::new(socket), self.tls))
    }
}

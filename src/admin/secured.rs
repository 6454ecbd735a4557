//! The connections of a secured admin HTTP server: TLS with a client listener's certificates, and limits.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, Sleep, sleep, timeout};

use super::guard::VIA;
use crate::net::duplex::{self, Duplex};
use crate::net::handshake_thread::HandshakeThread;
use crate::security::ANONYMOUS;
use crate::security::listener::ListenerSecurity;

/// Further ones wait in the backlog, so that strangers cannot take the descriptors that Kafka clients need.
const CONNECTIONS_MAX: usize = 128;
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);
/// A connection on which nothing was sent for so long is closed.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The other end of a connection.
#[derive(Debug, Clone)]
pub(super) struct Peer {
    pub address: SocketAddr,
    /// According to its certificate.
    pub principal: Arc<str>,
}

impl Connected<IncomingStream<'_, SecuredListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, SecuredListener>) -> Self {
        stream.remote_addr().clone()
    }
}

type Established = (Box<dyn Duplex>, Peer);

pub(super) struct SecuredListener {
    socket: TcpListener,
    security: Arc<ListenerSecurity>,
    permits: Arc<Semaphore>,
    handshakes: JoinSet<Option<(Established, OwnedSemaphorePermit)>>,
    thread: HandshakeThread,
}

impl SecuredListener {
    pub fn new(socket: TcpListener, security: Arc<ListenerSecurity>) -> io::Result<Self> {
        Ok(Self {
            socket,
            security,
            permits: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            handshakes: JoinSet::new(),
            thread: HandshakeThread::spawn()?,
        })
    }
}

impl Listener for SecuredListener {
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
                    let established = establish(socket, address, Arc::clone(&self.security));
                    self.handshakes.spawn_on(async move { Some((established.await?, permit)) }, self.thread.runtime());
                }
                Some(ended) = self.handshakes.join_next() => {
                    if let Ok(Some(((stream, peer), _permit))) = ended {
                        let deadline = Box::pin(sleep(SILENCE_MAX));
                        return (Connection { stream, deadline, _permit }, peer);
                    }
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<Peer> {
        Ok(Peer {
            address: self.socket.local_addr()?,
            principal: ANONYMOUS.into(),
        })
    }
}

async fn establish(
    socket: TcpStream,
    address: SocketAddr,
    listener: Arc<ListenerSecurity>,
) -> Option<Established> {
    let accepted = duplex::accept(socket, address.ip().to_canonical(), &listener, VIA);
    let (stream, principal) = timeout(HANDSHAKE_TIME_MAX, accepted).await.ok()?.ok()?;
    let principal = principal.into();
    Some((stream, Peer { address, principal }))
}

pub(super) struct Connection {
    stream: Box<dyn Duplex>,
    /// Only what the server sends moves it, so a request that trickles in does not.
    deadline: Pin<Box<Sleep>>,
    _permit: OwnedSemaphorePermit,
}

impl Connection {
    fn until_deadline<T>(
        &mut self,
        context: &mut Context<'_>,
        poll: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        match poll {
            Poll::Pending => self
                .deadline
                .as_mut()
                .poll(context)
                .map(|()| Err(io::ErrorKind::TimedOut.into())),
            ready => ready,
        }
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
            self.deadline.as_mut().reset(Instant::now() + SILENCE_MAX);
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

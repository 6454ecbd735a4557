//! Accepts the connections of a tokio listener, subject to [`Admission`].

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use rustix::net::RecvFlags;
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;

use super::admission::{Admission, Eviction, Ticket};
use ringmain_io::open_files::{control_connections_max, process_limit};
use ringmain_io::socket::LISTEN_BACKLOG;

pub struct Incoming {
    listener: TcpListener,
    admission: Arc<Admission>,
    /// Accepted, and waiting for its ticket.
    next: Option<(TcpStream, SocketAddr)>,
}

impl Incoming {
    /// Holds at most `connections_max` connections, or fewer if the limit on open files is low.
    pub fn new(listener: TcpListener, name: &str, connections_max: usize) -> Self {
        // The standard library's accept backlog is short, and a client that overflows it retries only after a second. A
        // failure to enlarge it is harmless.
        let _ = rustix::net::listen(&listener, LISTEN_BACKLOG);
        let capacity = control_connections_max(process_limit()).min(connections_max);
        Self {
            listener,
            admission: Admission::new(name, capacity),
            next: None,
        }
    }

    /// Cancel-safe. The ticket is busy until the connection's task calls [`Ticket::set_waiting`], so that a lagging thread
    /// slows accepting instead of using up its clients' grace periods.
    pub async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr, Ticket)> {
        let peer = match &self.next {
            Some((_, peer)) => *peer,
            None => self.next.insert(self.listener.accept().await?).1,
        };
        let (address, eviction) = (peer.ip().to_canonical(), Eviction::default());
        let ticket = self.admission.admit(address, eviction, tokio::time::sleep);
        let ticket = ticket.await;
        ticket.set_busy();
        let (socket, _) = self.next.take().expect("it was accepted above");
        Ok((socket, peer, ticket))
    }
}

/// Resolves when the client's first TLS record has arrived and its address is next in the handshake queue. A client
/// that stalls within that record never joins the queue, so it does not delay a health probe from the same address.
pub async fn wait_for_handshake(socket: &TcpStream, ticket: &Ticket) {
    // Errors are ignored here, because the handshake reports them.
    while let Ok(ready) = socket.ready(Interest::READABLE).await {
        let peeked = socket.try_io(Interest::READABLE, || peek_record(socket));
        let is_partial = peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        if !is_partial || ready.is_read_closed() {
            break;
        }
    }
    ticket.wait_for_handshake(let_cheap_work_run()).await;
}

/// Fails with `WouldBlock` if the socket holds only the start of a TLS handshake record (RFC 8446, 5.1).
fn peek_record(socket: &TcpStream) -> io::Result<()> {
    const HANDSHAKE: u8 = 22;
    let mut header = [0_u8; 5];
    rustix::net::recv(socket, &mut header, RecvFlags::PEEK)?;
    let [kind, _, _, high, low] = header;
    let record_bytes = header.len() as u64 + u64::from(u16::from_be_bytes([high, low]));
    match kind == HANDSHAKE && rustix::io::ioctl_fionread(socket)? < record_bytes {
        true => Err(io::ErrorKind::WouldBlock.into()),
        false => Ok(()),
    }
}

/// Yields, so that new connections, evictions and later handshake steps, which come from other threads, run before a
/// signature operation.
async fn let_cheap_work_run() {
    const YIELDS_MAX: usize = 64;
    for _ in 0..YIELDS_MAX {
        tokio::task::yield_now().await;
        if Handle::current().metrics().global_queue_depth() == 0 {
            return;
        }
    }
}

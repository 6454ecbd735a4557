//! Opens a connection to the controller listener of one node, at whichever address of its name that node answers.

use std::future::pending;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::frame::FrameError;
use super::secure::{self, Stream};
use super::{HANDSHAKE_TIMEOUT, PEER_TIMEOUT, configure};
use ringmain_base::NodeId;
use ringmain_cluster::addressing::{Destination, Greeting};
use ringmain_engine::net::dialing::first_success;
use ringmain_security::node::NodeSecurity;

/// How often the name of an open connection is looked up again.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Dialer {
    pub to: Destination,
    pub own: watch::Receiver<Greeting>,
    pub security: Arc<NodeSecurity>,
}

pub(super) struct Connection {
    pub stream: Stream,
    pub address: SocketAddr,
    pub version: u16,
    pub node: NodeId,
}

impl Dialer {
    pub async fn connect(&self) -> Result<Connection, FrameError> {
        self.connect_to_any(self.look_up().await?).await
    }

    /// Resolves with a new connection once the name no longer resolves to `current`, and the node responds at its new
    /// address.
    ///
    /// The process at the old address may hang with its socket open.
    pub async fn follow_name(&self, current: SocketAddr) -> Connection {
        if self.to.address.host.parse::<IpAddr>().is_ok() {
            return pending().await;
        }
        loop {
            sleep(LOOKUP_INTERVAL).await;
            if let Ok(addresses) = self.look_up().await
                && !addresses.contains(&current)
                && let Ok(connection) = self.connect_to_any(addresses).await
            {
                return connection;
            }
        }
    }

    /// No timeout: lookups cannot be cancelled, and would pile up.
    async fn look_up(&self) -> io::Result<Vec<SocketAddr>> {
        let name = self.to.address.clone();
        tokio::task::spawn_blocking(move || name.resolve_all()).await?
    }

    async fn connect_to_any(&self, addresses: Vec<SocketAddr>) -> Result<Connection, FrameError> {
        let connected = first_success(addresses, |address| self.connect_to(address), sleep).await;
        connected.map_err(|errors| {
            let error = errors.into_iter().max_by_key(significance);
            error.unwrap_or_else(|| FrameError::Io(ErrorKind::AddrNotAvailable.into()))
        })
    }

    async fn connect_to(&self, address: SocketAddr) -> Result<Connection, FrameError> {
        let socket = timeout(PEER_TIMEOUT, TcpStream::connect(address))
            .await
            .map_err(io::Error::from)??;
        if socket.local_addr()? == address {
            // TCP connects a socket to itself if it is given the unused port that it dials. Free that port at once.
            rustix::net::sockopt::set_socket_linger(&socket, Some(Duration::ZERO))
                .map_err(io::Error::from)?;
            return Err(FrameError::Io(ErrorKind::ConnectionRefused.into()));
        }
        configure(&socket)?;
        let opened = secure::open(socket, &self.to.address.host, &self.security);
        let (stream, version, greeting) = timeout(HANDSHAKE_TIMEOUT, opened)
            .await
            .map_err(io::Error::from)??;
        let checked = self.to.check(&self.own.borrow(), &greeting);
        checked.map_err(FrameError::WrongNode)?;
        Ok(Connection {
            stream,
            address,
            version,
            node: greeting.node,
        })
    }
}

/// Ranks errors, to choose the one that is reported for all addresses of a name. A refused connection fences the node,
/// so it is chosen only if the node cannot be at any of the other addresses.
fn significance(error: &FrameError) -> u8 {
    match error {
        FrameError::Io(error) => match error.kind() {
            ErrorKind::ConnectionRefused => 1,
            ErrorKind::TimedOut | ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => 2,
            // Such as an IPv6 address on a host without IPv6.
            _ => 0,
        },
        FrameError::WrongNode(_) => 3,
        _ => 4,
    }
}

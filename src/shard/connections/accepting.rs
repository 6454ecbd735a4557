//! From a listener's socket to a connection that is served: limits, TLS, broker or client, log-in.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::{debug, info, warn};

use super::pending::{Pending, PendingPermit};
use super::session::{Established, File, Session, establish, login_budget};
use super::{Connections, ConsoleServer};
use crate::config::security::SecurityProtocol;
use crate::io::executor;
use crate::io::socket::{Listener, Socket, is_out_of_files};
use crate::io::workers::{self, Lane};
use crate::net::connection::serve_frames;
use crate::net::frame_reader::FrameReader;
use crate::net::{
    ConnectionContext, ConnectionUnsent, FrameError, RequestBudget, Service, console_link, peer,
};
use crate::observability::request_log;
use crate::security::listener::ListenerSecurity;
use crate::security::quota::buckets::CONNECTION_DELAY_MAX;
use crate::shard::replication::accept_peer;

/// On the inter-broker listener, a connection that sends nothing for so long is a client's.
const UNDECIDED_TIME_MAX: Duration = Duration::from_secs(1);

/// One listener on one core. All listeners share the limits of `connections`.
pub(in crate::shard) struct Acceptor<S> {
    connections: Rc<Connections<S>>,
    service: Rc<S>,
    security: Arc<ListenerSecurity>,
    pending: Rc<Pending>,
    login_budget: RequestBudget,
    console: Option<Rc<ConsoleServer<S>>>,
}

impl<S: Service<File>> Acceptor<S> {
    pub fn new(
        connections: Rc<Connections<S>>,
        service: Rc<S>,
        security: Arc<ListenerSecurity>,
        console: Option<Rc<ConsoleServer<S>>>,
    ) -> Rc<Self> {
        Rc::new(Self {
            connections,
            service,
            security,
            pending: Pending::new(),
            login_budget: login_budget(),
            console,
        })
    }

    pub async fn run(self: Rc<Self>, listener: Listener, takes_peers: bool) {
        /// After a failure such as EMFILE: time for connections to close.
        const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);
        let lane = if takes_peers {
            Lane::PeerHandshake
        } else {
            Lane::Handshake
        };
        loop {
            if self.security.protocol().has_tls() {
                wait_for_workers(lane).await;
            }
            match listener.accept().await {
                Ok(socket) => {
                    let (this, socket) = (Rc::clone(&self), Rc::new(socket));
                    let is_secured = self.security.protocol() != SecurityProtocol::Plaintext;
                    let pending = match takes_peers || is_secured {
                        true => Some(self.pending.enter(&socket).await),
                        false => None,
                    };
                    if takes_peers {
                        executor::spawn_local(this.accept_peer_or_client(socket, pending)).detach();
                    } else {
                        this.accept_client(socket, None, pending).await;
                    }
                    // Others have their turn while a thousand connect.
                    executor::yield_if_needed().await;
                }
                Err(error) if error.kind() == io::ErrorKind::NotConnected => {}
                Err(error) => {
                    if is_out_of_files(&error) {
                        self.connections.warn_of_open_files(&error.to_string());
                        self.connections.close_most_silent();
                    } else {
                        warn!(%error, "cannot accept a connection");
                    }
                    executor::sleep(PAUSE_AFTER_FAILURE).await;
                }
            }
        }
    }

    /// Tells a broker from a client by the first byte. The clients' limits must not keep a broker out, so a client that
    /// they would keep waiting is closed.
    async fn accept_peer_or_client(
        self: Rc<Self>,
        socket: Rc<Socket>,
        pending: Option<PendingPermit>,
    ) {
        let shard = Rc::clone(&self.connections.shard);
        // Before the handshake, whose cost the rate is to bound. Without TLS, it applies to clients only.
        let pending = match self.security.protocol().has_tls() {
            true => match self.pace_address(&socket, pending).await {
                Ok(pending) => pending,
                Err(OverRate) => return socket.shutdown(),
            },
            false => pending,
        };
        let Some(established) = establish(
            &self.security,
            &socket,
            Lane::PeerHandshake,
            shard.metrics(),
        )
        .await
        else {
            return socket.shutdown();
        };
        match executor::timeout(UNDECIDED_TIME_MAX, established.transport.peek()).await {
            Ok(Ok(Some(byte))) if byte == peer::MAGIC[0] => {
                return accept_peer(&shard, established).await;
            }
            Ok(Ok(Some(byte))) if byte == console_link::MAGIC[0] => {
                return match self.console.clone() {
                    Some(console) => console.accept_remote(established).await,
                    None => socket.shutdown(),
                };
            }
            Ok(Err(_)) => return socket.shutdown(),
            _ => {}
        }
        let accepted = self.accept_client(socket, Some(established), pending);
        if executor::timeout(UNDECIDED_TIME_MAX, accepted)
            .await
            .is_err()
        {
            shard.metrics().connection_rejected();
        }
    }

    /// Waits while the node's connection limits ask for it.
    async fn accept_client(
        self: Rc<Self>,
        socket: Rc<Socket>,
        established: Option<Established>,
        pending: Option<PendingPermit>,
    ) {
        let connections = Rc::clone(&self.connections);
        let Some(permit) = connections
            .places
            .connection_quotas
            .admit(socket.peer().ip())
            .await
        else {
            connections.shard.metrics().connection_rejected();
            return socket.shutdown();
        };
        let (id, unsent) = connections.admit(&socket, Some(permit));
        executor::spawn_local(async move {
            connections.shard.metrics().connection_opened();
            self.serve(&socket, established, pending, unsent).await;
            socket.shutdown();
            connections.open.borrow_mut().remove(&id);
            connections.shard.metrics().connection_closed();
        })
        .detach();
    }

    async fn serve(
        &self,
        socket: &Rc<Socket>,
        established: Option<Established>,
        pending: Option<PendingPermit>,
        unsent: Rc<ConnectionUnsent>,
    ) {
        let (connections, peer) = (&self.connections, socket.peer());
        let shard = &connections.shard;
        let pending = match &established {
            Some(it) if it.transport.is_encrypted() => pending,
            _ => match self.pace_address(socket, pending).await {
                Ok(pending) => pending,
                Err(OverRate) => return,
            },
        };
        let established = match established {
            Some(established) => Some(established),
            None => establish(&self.security, socket, Lane::Handshake, shard.metrics()).await,
        };
        let Some(Established {
            transport,
            principal,
        }) = established
        else {
            return;
        };
        let mut context = ConnectionContext { peer, principal };
        let session = Session::new(
            Rc::clone(&self.service),
            Rc::clone(shard),
            &self.security,
            socket,
        );
        let frame_bytes_max = self.security.current().login_frame_bytes_max;
        let mut reader = FrameReader::over(transport, frame_bytes_max, self.login_budget.clone());
        if let Err(reason) = session.log_in(&mut reader, &mut context, &unsent).await {
            debug!(%peer, reason, "closing a connection that has not logged in");
            return reader.transport().shutdown();
        }
        drop(pending);
        reader.set_limits(connections.frame_bytes_max, connections.budget.clone());
        match serve_frames(reader, context, Rc::new(session), unsent).await {
            FrameError::Closed => debug!(%peer, "connection closed"),
            // Clients end so, too: thousands of them would fill the log.
            FrameError::Io(error) if error.kind() == io::ErrorKind::ConnectionReset => {
                debug!(%peer, "connection reset");
            }
            end @ (FrameError::Length { .. } | FrameError::NoMemory { .. }) => {
                // Its header was never read, so its API is unknown.
                connections.shard.metrics().count_error(-1);
                request_log::invalid(peer, &end.to_string());
            }
            end @ FrameError::ClosedInFrame => request_log::invalid(peer, &end.to_string()),
            end => info!(%peer, reason = %end, "closed a connection"),
        }
    }

    /// Applies the `connection_creation_rate` of the client's address. A connection that is to be closed gives up its
    /// place at once.
    async fn pace_address(
        &self,
        socket: &Socket,
        pending: Option<PendingPermit>,
    ) -> Result<Option<PendingPermit>, OverRate> {
        let (shard, address) = (&self.connections.shard, socket.peer().ip());
        let Some(rate) = shard.security_image().quotas.connection_rate(address) else {
            return Ok(pending);
        };
        let buckets = shard.security().quota_buckets();
        let Some(delay) = buckets.admit_connection(address, rate, Instant::now()) else {
            drop(pending);
            shard.metrics().connection_rejected();
            // Slows a client that would connect again at once.
            executor::sleep(CONNECTION_DELAY_MAX).await;
            return Err(OverRate);
        };
        if !delay.is_zero() {
            executor::sleep(delay).await;
        }
        Ok(pending)
    }
}

struct OverRate;

/// Leaves new connections in the backlog while many handshakes wait. Otherwise, in a storm, all would time out together.
async fn wait_for_workers(lane: Lane) {
    const WAITING_HANDSHAKES_MAX: usize = 32;
    const PAUSE: Duration = Duration::from_millis(2);
    // Lets the connection that was just accepted join the queue.
    executor::yield_to_ring().await;
    while workers::backlog(lane) > WAITING_HANDSHAKES_MAX {
        executor::sleep(PAUSE).await;
    }
}

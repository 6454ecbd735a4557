//! Accepts connections: applies limits, runs TLS, distinguishes brokers from clients, and authenticates.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringmain_base::log::{debug, warn};

use super::moving::Client;
use super::session::{Established, File, Session, establish, login_budget};
use super::{Connections, ConsoleServer};
use crate::net::admission::{Admission, Eviction, Ticket};
use crate::net::frame_reader::FrameReader;
use crate::net::{ConnectionContext, ConnectionUnsent, RequestBudget, Service, console_link, peer};
use crate::shard::replication::accept_peer;
use ringmain_base::ShardId;
use ringmain_base::time::monotonic_now;
use ringmain_config::security::SecurityProtocol;
use ringmain_io::executor;
use ringmain_io::local::Semaphore;
use ringmain_io::shortage::{is_out_of_files, request_file_release};
use ringmain_io::socket::{Listener, Socket};
use ringmain_io::workers::{self, Lane};
use ringmain_placement::affinity::Affinity;
use ringmain_security::listener::ListenerSecurity;
use ringmain_security::quota::buckets::CONNECTION_DELAY_MAX;

/// On the inter-broker listener, a connection that sends nothing for this long is treated as a client.
const UNDECIDED_TIME_MAX: Duration = Duration::from_secs(1);

/// One listener on one core. All listeners share the limits of `connections`.
pub(in crate::shard) struct Acceptor<S> {
    pub(super) connections: Rc<Connections<S>>,
    pub(super) service: Rc<S>,
    pub(super) security: Arc<ListenerSecurity>,
    /// Admission control for connections that have not authenticated yet.
    pub(super) admission: Arc<Admission>,
    /// Held by the next TLS handshake to go to the workers.
    next_handshake: Semaphore,
    login_budget: RequestBudget,
    console: Option<Rc<ConsoleServer<S>>>,
    /// Whether it is the inter-broker listener.
    takes_peers: bool,
}

impl<S: Service<File>> Acceptor<S> {
    pub fn new(
        connections: Rc<Connections<S>>,
        service: Rc<S>,
        security: Arc<ListenerSecurity>,
        console: Option<Rc<ConsoleServer<S>>>,
        takes_peers: bool,
    ) -> Rc<Self> {
        Rc::new(Self {
            admission: Admission::new(security.name(), connections.pending_connections_max()),
            next_handshake: Semaphore::new(1),
            connections,
            service,
            security,
            login_budget: login_budget(),
            console,
            takes_peers,
        })
    }

    pub async fn run(self: Rc<Self>, listener: Listener) {
        /// Gives connections time to close after a failure such as EMFILE.
        const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);
        let (acceptors, this) = (&self.connections.clients.acceptors, Rc::downgrade(&self));
        acceptors.register(self.security.name(), this);
        let mut turn = usize::from(self.connections.clients.mailbox.id().0);
        loop {
            match listener.accept().await {
                Ok(socket) => {
                    turn = turn.wrapping_add(1);
                    if !self.pass_on(&socket, turn).await {
                        Rc::clone(&self).open(Rc::new(socket), None).await;
                    }
                    // Let other tasks run during a connection storm.
                    executor::yield_if_needed().await;
                }
                Err(error) if error.kind() == io::ErrorKind::NotConnected => {}
                Err(error) => {
                    if is_out_of_files(&error) {
                        self.connections.warn_of_open_files(&error.to_string());
                        self.connections.close_idlest();
                        request_file_release();
                    } else {
                        warn!(%error, "cannot accept a connection");
                    }
                    executor::sleep(PAUSE_AFTER_FAILURE).await;
                }
            }
        }
    }

    /// Starts serving a socket that has not been read from. Waits while the connection limits require it. `packed_core` is
    /// the packed core that accepted the socket for this host core.
    pub(super) async fn open(self: Rc<Self>, socket: Rc<Socket>, packed_core: Option<ShardId>) {
        if self.takes_peers {
            let ticket = self.admit(&socket).await;
            executor::spawn_local(self.accept_peer_or_client(socket, ticket, packed_core)).detach();
        } else if self.security.protocol() != SecurityProtocol::Plaintext {
            let ticket = self.admit(&socket).await;
            self.accept_client(socket, None, Some(ticket), packed_core)
                .await;
        } else {
            self.accept_client(socket, None, None, packed_core).await;
        }
    }

    async fn admit(&self, socket: &Socket) -> Ticket {
        let (address, eviction) = (socket.peer().ip(), Eviction::default());
        self.admission
            .admit(address, eviction, executor::sleep)
            .await
    }

    /// The client limits must not lock a broker out, so a client that they would keep waiting is closed.
    async fn accept_peer_or_client(
        self: Rc<Self>,
        socket: Rc<Socket>,
        ticket: Ticket,
        packed_core: Option<ShardId>,
    ) {
        let clients = Rc::clone(&self.connections.clients);
        let identified = Box::pin(self.accept_unless_client(&socket, &ticket));
        let established = match ticket.eviction.or(identified).await {
            Some(Some(established)) => established,
            Some(None) => return,
            None => return socket.shutdown(),
        };
        let accepted = self.accept_client(socket, Some(established), Some(ticket), packed_core);
        if executor::timeout(UNDECIDED_TIME_MAX, accepted)
            .await
            .is_err()
        {
            clients.metrics.connection_rejected();
        }
    }

    /// Distinguishes a broker or a console from a client by the first byte. Returns the connection if it is a client's.
    async fn accept_unless_client(
        &self,
        socket: &Rc<Socket>,
        ticket: &Ticket,
    ) -> Option<Established> {
        let (clients, connection_limit) = (
            &self.connections.clients,
            &self.connections.connection_limit,
        );
        let _place = connection_limit.take();
        // Checked before the handshake, whose cost these limits bound. Without TLS, they apply to clients only.
        let _permit = if self.security.protocol().has_tls() {
            let permit = connection_limit
                .connection_quotas
                .admit_unidentified(socket.peer().ip());
            if permit.is_none() {
                clients.metrics.connection_rejected();
            }
            if permit.is_none() || self.throttle_address(socket).await.is_err() {
                socket.shutdown();
                return None;
            }
            permit
        } else {
            None
        };
        let Some(established) = self
            .establish(socket, Lane::PeerHandshake, Some(ticket))
            .await
        else {
            socket.shutdown();
            return None;
        };
        let first = executor::timeout(UNDECIDED_TIME_MAX, established.transport.peek()).await;
        match first {
            Ok(Ok(Some(byte))) if byte == peer::MAGIC[0] => {
                accept_peer(
                    &clients.peers,
                    established.transport,
                    &established.principal,
                )
                .await
            }
            Ok(Ok(Some(byte))) if byte == console_link::MAGIC[0] => match self.console.clone() {
                Some(console) => console.accept_remote(established).await,
                None => socket.shutdown(),
            },
            Ok(Err(_)) => socket.shutdown(),
            _ => return Some(established),
        }
        None
    }

    /// Waits while the connection limits of the node or the listener require it.
    async fn accept_client(
        self: Rc<Self>,
        socket: Rc<Socket>,
        established: Option<Established>,
        ticket: Option<Ticket>,
        packed_core: Option<ShardId>,
    ) {
        let connections = Rc::clone(&self.connections);
        let Some(permit) = connections
            .connection_limit
            .connection_quotas
            .admit(self.security.name(), socket.peer().ip())
            .await
        else {
            connections.clients.metrics.connection_rejected();
            return socket.shutdown();
        };
        let (id, unsent) = connections.admit(&socket, Some(permit));
        executor::spawn_local(async move {
            connections.clients.metrics.connection_opened();
            let login = Box::pin(self.log_in(&socket, established, ticket.as_ref(), &unsent));
            let logged_in = match &ticket {
                Some(ticket) => ticket.eviction.or(login).await.flatten(),
                None => login.await,
            };
            let Some((mut reader, context, session)) = logged_in else {
                return connections.close_client(id, &socket);
            };
            drop(ticket);
            reader.set_limits(connections.frame_bytes_max, connections.budget.clone());
            let client = Client {
                id,
                reader,
                context,
                session: Rc::new(session),
                unsent,
                affinity: match (packed_core, connections.clients.mailbox.id()) {
                    (Some(packed_core), host) => {
                        Affinity::on_host(packed_core, host, monotonic_now())
                    }
                    (None, here) => Affinity::new(here, monotonic_now()),
                },
            };
            // A separate task, so that the connection's future does not retain memory for the login state.
            executor::spawn_local(self.serve(client)).detach();
        })
        .detach();
    }

    /// Runs TLS and SASL, if the listener has them. Returns `None` if the connection has to be closed.
    async fn log_in(
        &self,
        socket: &Rc<Socket>,
        established: Option<Established>,
        ticket: Option<&Ticket>,
        unsent: &Rc<ConnectionUnsent>,
    ) -> Option<(FrameReader, ConnectionContext, Session<S>)> {
        let peer = socket.peer();
        if !established
            .as_ref()
            .is_some_and(|it| it.transport.is_encrypted())
        {
            self.throttle_address(socket).await.ok()?;
        }
        let Established {
            transport,
            principal,
        } = match established {
            Some(established) => established,
            None => self.establish(socket, Lane::Handshake, ticket).await?,
        };
        let mut context = ConnectionContext { peer, principal };
        let session = Session::new(
            Rc::clone(&self.service),
            Rc::clone(&self.connections.clients),
            &self.security,
            socket,
        );
        let frame_bytes_max = self.security.current().login_frame_bytes_max;
        let mut reader = FrameReader::over(transport, frame_bytes_max, self.login_budget.clone());
        if let Err(reason) = session.log_in(&mut reader, &mut context, unsent).await {
            debug!(%peer, reason, "closing a connection that has not logged in");
            reader.transport().shutdown();
            return None;
        }
        Some((reader, context, session))
    }

    async fn establish(
        &self,
        socket: &Rc<Socket>,
        lane: Lane,
        ticket: Option<&Ticket>,
    ) -> Option<Established> {
        let turn = async {
            if let Some(ticket) = ticket {
                ticket.wait_for_handshake(self.wait_for_workers(lane)).await;
            }
        };
        let metrics = &self.connections.clients.metrics;
        establish(&self.security, socket, lane, turn, metrics).await
    }

    /// Holds new handshakes back while many wait for a worker. Otherwise, in a storm, all would time out together.
    async fn wait_for_workers(&self, lane: Lane) {
        const WAITING_HANDSHAKES_MAX: usize = 16;
        const PAUSE: Duration = Duration::from_millis(2);
        let _next = self.next_handshake.acquire(1).await;
        while workers::backlog(lane) > WAITING_HANDSHAKES_MAX {
            executor::sleep(PAUSE).await;
        }
    }

    /// Applies the `connection_creation_rate` of the client's address.
    async fn throttle_address(&self, socket: &Socket) -> Result<(), OverRate> {
        let (clients, address) = (&self.connections.clients, socket.peer().ip());
        let Some(rate) = clients
            .view
            .security_image()
            .quotas
            .connection_rate(address)
        else {
            return Ok(());
        };
        let buckets = clients.security.quota_buckets();
        let Some(delay) = buckets.admit_connection(address, rate, Instant::now()) else {
            clients.metrics.connection_rejected();
            // Slows down a client that would reconnect immediately.
            executor::sleep(CONNECTION_DELAY_MAX).await;
            return Err(OverRate);
        };
        if !delay.is_zero() {
            executor::sleep(delay).await;
        }
        Ok(())
    }
}

struct OverRate;

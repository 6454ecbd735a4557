//! Serves a client's connection after authentication, and moves it to the core that [`Affinity`] selects.
//!
//! The old core stops reading between two requests and sends all responses. Only then does the new core resume reading,
//! so requests keep their order. The connection keeps its permits from the node's limits throughout. A core that cannot
//! take the connection sends it back; a stopped core drops it, which closes it.
//!
//! Every core accepts on every listener. A core outside the listener's core pool forwards the socket before reading
//! from it. A packed core likewise forwards it to its host core.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::{Rc, Weak};
use std::time::Duration;

use ringmain_base::log::{debug, info};

use super::accepting::Acceptor;
use super::sasl::SaslLogin;
use super::session::{File, Session};
use super::{Connection, Slot};
use crate::net::connection::{ServiceState, serve_until_paused};
use crate::net::frame_reader::{DetachedReader, FrameReader};
use crate::net::{ConnectionContext, ConnectionUnsent, FrameError, Service};
use crate::partition::flaw;
use crate::shard::calls::{Lane, Pending};
use crate::shard::connections::Clients;
use ringmain_base::ShardId;
use ringmain_io::executor;
use ringmain_io::socket::{Socket, SocketHandle};
use ringmain_observability::request_log;
use ringmain_placement::affinity::{Affinity, Position};

/// A connection that has logged in, on the core that serves it.
pub(super) struct Client<S> {
    /// The key among this core's open connections.
    pub id: u64,
    pub reader: FrameReader,
    pub context: ConnectionContext,
    pub session: Rc<Session<S>>,
    pub unsent: Rc<ConnectionUnsent>,
    pub(crate) affinity: Affinity,
}

/// A connection in transit between two cores.
pub(super) struct Moving {
    listener: String,
    /// The core to return to if the connection is refused. `None` while it is returning.
    fallback: Option<ShardId>,
    /// The connection may not stay on its old core, so it is never refused. Its client opens new fetch sessions if
    /// necessary.
    is_evicted: bool,
    reader: DetachedReader,
    principal: String,
    login: Option<SaslLogin>,
    muted_for: Option<Duration>,
    service: ServiceState,
    affinity: Affinity,
    slot: Slot,
}

/// The resources for a move. If any is unavailable, the connection stays.
struct Departure {
    to: ShardId,
    handle: SocketHandle,
    login: Option<SaslLogin>,
    service: ServiceState,
}

/// An [`Acceptor`] without the type of its service.
pub(super) trait Adopt {
    /// Returns the connection if it is refused.
    fn adopt(self: Rc<Self>, moving: Box<Moving>) -> Option<Box<Moving>>;

    /// As [`Acceptor::open`]. Returns false if the packed core has to keep the socket.
    fn open_passed(self: Rc<Self>, socket: Socket, packed_core: Option<ShardId>) -> Pending<bool>;
}

/// The acceptors of one core, by the name of their listener.
#[derive(Default)]
pub(in crate::shard) struct Acceptors(RefCell<BTreeMap<String, Weak<dyn Adopt>>>);

impl Acceptors {
    pub(super) fn register(&self, listener: &str, acceptor: Weak<dyn Adopt>) {
        self.0.borrow_mut().insert(listener.to_owned(), acceptor);
    }

    fn get(&self, listener: &str) -> Option<Rc<dyn Adopt>> {
        self.0.borrow().get(listener)?.upgrade()
    }
}

impl<S: Service<File>> Acceptor<S> {
    /// Forwards the socket to this core's host core, and returns true if another core has taken it. If this core is
    /// outside the listener's pool, `turn` picks a core of the pool to stand in for it. Waits for the other core, so
    /// that its limits also slow this core's accepts.
    pub(super) async fn pass_on(&self, socket: &Socket, turn: usize) -> bool {
        let (clients, listener) = (&self.connections.clients, self.security.name());
        let layout = clients.view.layout();
        let pool = layout.pool_of_listener(listener);
        let own = match layout.shards_of(pool) {
            _ if layout.pool_of_shard(clients.mailbox.id()) == pool => clients.mailbox.id(),
            shards => shards[turn % shards.len()],
        };
        // At the limit, a core closes its idlest connections to admit new ones, and a host core has the most active
        // ones.
        let may_move = self.connections.may_move && !self.connections.connection_limit.is_reached();
        let host = layout.host_of(own);
        (may_move && host != own && self.pass_to(host, socket, Some(own)).await)
            || (own != clients.mailbox.id() && self.pass_to(own, socket, None).await)
    }

    async fn pass_to(&self, to: ShardId, socket: &Socket, packed_core: Option<ShardId>) -> bool {
        let (clients, listener) = (&self.connections.clients, self.security.name());
        let Ok(handle) = socket.duplicate() else {
            return false;
        };
        let (listener, peer) = (listener.to_owned(), socket.peer());
        let open = move |clients: &Rc<Clients>| -> Pending<bool> {
            let acceptor = clients.acceptors.get(&listener);
            Box::pin(async move {
                let Some((acceptor, socket)) = acceptor.zip(Socket::attach(handle, peer).ok())
                else {
                    return false;
                };
                acceptor.open_passed(socket, packed_core).await
            })
        };
        let callee = clients.mailbox.callee(to, Lane::Request);
        callee.await.call(open, || false).await
    }

    /// Resolves when the connection has ended, or has left this core.
    pub(super) async fn serve(self: Rc<Self>, mut client: Client<S>) {
        let (id, socket) = (client.id, Rc::clone(client.reader.transport().socket()));
        self.connections.watch_for_revocation(id, &client.session);
        let end = loop {
            let (unsent, affinity) = (&client.unsent, &mut client.affinity);
            let served = serve_until_paused(
                &mut client.reader,
                &client.context,
                Rc::clone(&client.session),
                unsent,
                |now| self.destination(id, affinity, unsent, now),
            );
            let to = match served.await {
                Ok(to) => to,
                Err(end) => break end,
            };
            if let Some(departure) = self.prepare(&client, to) {
                match self.depart(client, departure) {
                    Ok(()) => return,
                    Err(end) => break end,
                }
            }
        };
        let peer = socket.peer();
        match end {
            FrameError::Closed => debug!(%peer, "connection closed"),
            // Clients also disconnect this way, and thousands of them would flood the log.
            FrameError::Io(error) if error.kind() == io::ErrorKind::ConnectionReset => {
                debug!(%peer, "connection reset");
            }
            end @ (FrameError::Length { .. } | FrameError::NoMemory { .. }) => {
                // The request's header was never read, so its API is unknown.
                self.connections.clients.metrics.count_error(-1);
                request_log::invalid(peer, &end.to_string());
            }
            end @ FrameError::ClosedInFrame => request_log::invalid(peer, &end.to_string()),
            end => info!(%peer, reason = %end, "closed a connection"),
        }
        self.connections.close_client(id, &socket);
    }

    fn destination(
        &self,
        id: u64,
        affinity: &mut Affinity,
        unsent: &ConnectionUnsent,
        now: Duration,
    ) -> Option<ShardId> {
        let (clients, usage) = (&self.connections.clients, unsent.usage());
        let layout = clients.view.layout();
        let at = Position {
            layout: &layout,
            listener_pool: layout.pool_of_listener(self.security.name()),
            here: clients.mailbox.id(),
        };
        if !affinity.may_stay(at, &usage.bytes()) {
            return affinity.evict(at, id as usize, now);
        }
        if let Some(to) = affinity.follow_accepting_core(at) {
            return Some(to);
        }
        if !self.connections.may_move
            || !affinity.is_window_complete(at, usage.requests(), &usage.bytes(), now)
        {
            return None;
        }
        let busy_percent = |of| clients.mailbox.address(of).busy_percent();
        affinity.end_window(at, &usage.take(), busy_percent, now)
    }

    /// Returns `None` during a re-authentication, without a free descriptor, or if the service refuses the move.
    fn prepare(&self, client: &Client<S>, to: ShardId) -> Option<Departure> {
        let socket = client.reader.transport().socket();
        if socket.is_shut_down() || client.session.is_authenticating() {
            return None;
        }
        // At the limit, a core admits a new connection by closing one of its own, so it has to keep them.
        if self.connections.connection_limit.is_reached() {
            return None;
        }
        Some(Departure {
            to,
            handle: socket.duplicate().ok()?,
            login: client.session.login(),
            // Last, because it takes the state out of the service.
            service: self.service.detach_connection(&client.unsent)?,
        })
    }

    fn depart(&self, client: Client<S>, departure: Departure) -> Result<(), FrameError> {
        let (clients, to) = (&self.connections.clients, departure.to);
        let mut reader = client.reader.detach(departure.handle)?;
        if flaw!(MoveWithoutReadAhead) {
            reader.drop_read_ahead();
        }
        let connection = self.connections.open.borrow_mut().remove(&client.id);
        let layout = clients.view.layout();
        let from_pool = layout.pool_of_shard(clients.mailbox.id());
        let moving = Moving {
            is_evicted: from_pool != layout.pool_of_listener(self.security.name())
                && from_pool != layout.pool_of_shard(to),
            listener: self.security.name().to_owned(),
            fallback: Some(clients.mailbox.id()),
            reader,
            principal: client.context.principal.to_string(),
            login: departure.login,
            muted_for: client.unsent.muted_for(),
            service: departure.service,
            affinity: client.affinity,
            slot: connection.ok_or(FrameError::Closed)?.slot,
        };
        debug!(peer = %client.context.peer, from = %clients.mailbox.id(), %to, "moving a connection to another core");
        clients.metrics.connection_departed();
        clients.replicas.reach("connection moved");
        send(clients, to, Box::new(moving));
        Ok(())
    }
}

fn send(clients: &Clients, to: ShardId, moving: Box<Moving>) {
    // Each connection has one such job at most.
    let _ = clients.mailbox.run_on(to, move |clients: &Rc<Clients>| {
        let refused = match clients.acceptors.get(&moving.listener) {
            Some(acceptor) => acceptor.adopt(moving),
            None => Some(moving),
        };
        if let Some(mut moving) = refused
            && let Some(fallback) = moving.fallback.take()
        {
            send(clients, fallback, moving);
        }
    });
}

impl<S: Service<File>> Adopt for Acceptor<S> {
    fn open_passed(self: Rc<Self>, socket: Socket, packed_core: Option<ShardId>) -> Pending<bool> {
        Box::pin(async move {
            // A login storm needs the admission slots of all cores.
            let is_taken = packed_core.is_none() || !self.admission.is_half_full();
            if is_taken {
                self.open(Rc::new(socket), packed_core).await;
            }
            is_taken
        })
    }

    fn adopt(self: Rc<Self>, mut moving: Box<Moving>) -> Option<Box<Moving>> {
        let (connections, clients) = (&self.connections, &self.connections.clients);
        let unsent = ConnectionUnsent::new(Rc::clone(clients.unsent()));
        let is_returning = moving.fallback.is_none();
        let is_attached = self.service.attach_connection(&unsent, &mut moving.service);
        if !is_attached && !is_returning && !moving.is_evicted {
            return Some(moving);
        }
        let moving = *moving;
        let budget = connections.budget.clone();
        let reader = moving.reader.attach(connections.frame_bytes_max, budget);
        // This fails only on an executor that is shutting down.
        let reader = reader.ok()?;
        let socket = Rc::clone(reader.transport().socket());
        let context = ConnectionContext {
            peer: socket.peer(),
            principal: moving.principal.into(),
        };
        let service = Rc::clone(&self.service);
        let session = Session::new(service, Rc::clone(clients), &self.security, &socket);
        if let Some(login) = moving.login {
            session.resume(&context.principal, login);
        }
        if let Some(duration) = moving.muted_for {
            unsent.mute(duration);
        }
        // Before the task starts, so that a shutdown finds it.
        let id = connections.insert(Connection {
            socket,
            unsent: Rc::clone(&unsent),
            slot: moving.slot,
        });
        clients.metrics.connection_arrived(!is_returning);
        let client = Client {
            id,
            reader,
            context,
            session: Rc::new(session),
            unsent,
            affinity: moving.affinity,
        };
        executor::spawn_local(self.serve(client)).detach();
        None
    }
}

//! Serves a client's connection after its log-in, and moves it to the core that [`Affinity`] names.
//!
//! The old core stops reading between two requests and sends all responses. Only then does the new core read on, so
//! requests keep their order. The connection keeps its place in the node's limits throughout. A core that cannot take
//! it sends it back, and one that has stopped drops it, which closes it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::{Rc, Weak};
use std::time::Duration;

use tracing::{debug, info};

use super::accepting::Acceptor;
use super::sasl::SaslLogin;
use super::session::{File, Session};
use super::{Connection, Slot};
use crate::base::ShardId;
use crate::cluster::affinity::Affinity;
use crate::io::executor;
use crate::net::connection::{ServiceState, serve_until_paused};
use crate::net::frame_reader::{DetachedReader, FrameReader};
use crate::net::{ConnectionContext, ConnectionUnsent, FrameError, Service};
use crate::observability::request_log;
use crate::shard::core::Shard;

/// A connection that has logged in, on the core that serves it.
pub(super) struct Client<S> {
    /// Among the open connections of this core.
    pub id: u64,
    pub reader: FrameReader,
    pub context: ConnectionContext,
    pub session: Rc<Session<S>>,
    pub unsent: Rc<ConnectionUnsent>,
    pub affinity: Affinity,
}

/// A connection between two cores.
pub(super) struct Moving {
    listener: String,
    /// Where it goes if it is refused. `None` on that way back.
    fallback: Option<ShardId>,
    reader: DetachedReader,
    principal: String,
    login: Option<SaslLogin>,
    muted_for: Option<Duration>,
    service: ServiceState,
    affinity: Affinity,
    slot: Slot,
}

/// What a move needs that may be unavailable, in which case the connection stays.
struct Departure {
    to: ShardId,
    descriptor: OwnedFd,
    login: Option<SaslLogin>,
    service: ServiceState,
}

/// An [`Acceptor`] without the type of its service.
pub(super) trait Adopt {
    /// Returns the connection if it is refused.
    fn adopt(self: Rc<Self>, moving: Box<Moving>) -> Option<Box<Moving>>;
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
    /// Resolves when the connection has ended, or has left this core.
    pub(super) async fn serve(self: Rc<Self>, mut client: Client<S>) {
        let (id, socket) = (client.id, Rc::clone(client.reader.transport().socket()));
        let end = loop {
            let (unsent, affinity) = (&client.unsent, &mut client.affinity);
            let served = serve_until_paused(
                &mut client.reader,
                &client.context,
                Rc::clone(&client.session),
                unsent,
                |now| self.destination(affinity, unsent, now),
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
            // Clients end so, too: thousands of them would fill the log.
            FrameError::Io(error) if error.kind() == io::ErrorKind::ConnectionReset => {
                debug!(%peer, "connection reset");
            }
            end @ (FrameError::Length { .. } | FrameError::NoMemory { .. }) => {
                // Its header was never read, so its API is unknown.
                self.connections.shard.metrics().count_error(-1);
                request_log::invalid(peer, &end.to_string());
            }
            end @ FrameError::ClosedInFrame => request_log::invalid(peer, &end.to_string()),
            end => info!(%peer, reason = %end, "closed a connection"),
        }
        self.connections.close_client(id, &socket);
    }

    fn destination(
        &self,
        affinity: &mut Affinity,
        unsent: &ConnectionUnsent,
        now: Duration,
    ) -> Option<ShardId> {
        let (shard, usage) = (&self.connections.shard, unsent.usage());
        if !self.connections.may_move || !affinity.is_window_complete(usage.requests(), now) {
            return None;
        }
        let busy_percent = |of| shard.router().address(of).busy_percent();
        affinity.end_window(shard.id(), &usage.take(), busy_percent, now)
    }

    /// `None` during a re-authentication, without a free descriptor, or if the service objects.
    fn prepare(&self, client: &Client<S>, to: ShardId) -> Option<Departure> {
        let socket = client.reader.transport().socket();
        if socket.is_shut_down() || client.session.is_authenticating() {
            return None;
        }
        // At the limit a core makes room for a new connection by closing one of its own, so it has to keep them.
        if self.connections.places.are_taken() {
            return None;
        }
        Some(Departure {
            to,
            descriptor: socket.as_fd().try_clone_to_owned().ok()?,
            login: client.session.login(),
            // Last, because it takes the state out of the service.
            service: self.service.detach_connection(&client.unsent)?,
        })
    }

    fn depart(&self, client: Client<S>, departure: Departure) -> Result<(), FrameError> {
        let (shard, to) = (&self.connections.shard, departure.to);
        let reader = client.reader.detach(departure.descriptor)?;
        let connection = self.connections.open.borrow_mut().remove(&client.id);
        let moving = Moving {
            listener: self.security.name().to_owned(),
            fallback: Some(shard.id()),
            reader,
            principal: client.context.principal.to_string(),
            login: departure.login,
            muted_for: client.unsent.muted_for(),
            service: departure.service,
            affinity: client.affinity,
            slot: connection.ok_or(FrameError::Closed)?.slot,
        };
        debug!(peer = %client.context.peer, from = %shard.id(), %to, "moving a connection to another core");
        shard.metrics().connection_departed();
        send(shard, to, Box::new(moving));
        Ok(())
    }
}

fn send(shard: &Shard, to: ShardId, moving: Box<Moving>) {
    // Each connection has one such job at most.
    let _ = shard.run_on(to, move |shard| {
        let refused = match shard.acceptors().get(&moving.listener) {
            Some(acceptor) => acceptor.adopt(moving),
            None => Some(moving),
        };
        if let Some(mut moving) = refused
            && let Some(fallback) = moving.fallback.take()
        {
            send(shard, fallback, moving);
        }
    });
}

impl<S: Service<File>> Adopt for Acceptor<S> {
    fn adopt(self: Rc<Self>, mut moving: Box<Moving>) -> Option<Box<Moving>> {
        let (connections, shard) = (&self.connections, &self.connections.shard);
        let unsent = ConnectionUnsent::new(Rc::clone(shard.unsent()));
        let is_returning = moving.fallback.is_none();
        let is_attached = self.service.attach_connection(&unsent, &mut moving.service);
        if !is_attached && !is_returning {
            return Some(moving);
        }
        let moving = *moving;
        let budget = connections.budget.clone();
        let reader = moving.reader.attach(connections.frame_bytes_max, budget);
        // It fails only on an executor that is ending.
        let reader = reader.ok()?;
        let socket = Rc::clone(reader.transport().socket());
        let context = ConnectionContext {
            peer: socket.peer(),
            principal: moving.principal.into(),
        };
        let service = Rc::clone(&self.service);
        let session = Session::new(service, Rc::clone(shard), &self.security, &socket);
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
        shard.metrics().connection_arrived(!is_returning);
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

//! The connections of this shard: accepted, served, moved to another shard, closed.

mod accepting;
mod console;
mod moving;
mod revoked_sessions;
mod sasl;
mod session;
mod stalled;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ringmain_base::log::{debug, info, warn};

use super::base::Base;
use super::mailbox::Mailbox;
use super::messages::ShardDisk;
use super::metadata_view::MetadataView;
use super::replication::Peers;
use crate::net::connection_quotas::{ConnectionPermit, ConnectionQuotas};
use crate::net::request_quotas::RequestQuotas;
use crate::net::{ConnectionUnsent, CoreUnsent, RequestBudget, Service};
use crate::replica_manager::ReplicaManager;
use ringmain_base::limits::FRAME_BUDGET_WAIT_MS_MAX;
use ringmain_config::network::{ConnectionLimits, NetworkLimits};
use ringmain_config::{BrokerConfig, BrokerSettings};
use ringmain_io::disk::Disk;
use ringmain_io::executor;
use ringmain_io::socket::{Listener, Socket};
use ringmain_observability::ShardMetrics;
use ringmain_observability::rate_limit::RateLimit;
use ringmain_observability::request_trace::RequestObserver;
use ringmain_security::node::NodeSecurity;

pub(super) use accepting::Acceptor;
pub(super) use console::ConsoleServer;
pub use console::{ConsoleLink, StatsQuery};
use moving::Acceptors;
pub use sasl::{Handled, SaslSession, Verdict};

/// What all connections of a shard share, whatever their listener.
pub struct Clients {
    mailbox: Rc<Mailbox>,
    view: Rc<MetadataView>,
    peers: Rc<Peers>,
    replicas: ReplicaManager,
    metrics: Arc<ShardMetrics>,
    security: Arc<NodeSecurity>,
    acceptors: Acceptors,
    request_observer: Rc<RequestObserver>,
    request_budget: RequestBudget,
    unsent: Rc<CoreUnsent>,
}

impl Clients {
    pub(super) fn new(base: &Base, peers: &Rc<Peers>) -> Rc<Self> {
        let Base {
            mailbox,
            view,
            replicas,
            metrics,
            security,
        } = base.clone();
        let slow = replicas.config().observability.slow_request_threshold;
        Rc::new(Self {
            acceptors: Acceptors::default(),
            request_observer: Rc::new(RequestObserver::new(Arc::clone(&metrics), slow)),
            request_budget: RequestBudget::new(replicas.budgets().requests),
            unsent: Rc::new(CoreUnsent::new(replicas.budgets().responses)),
            mailbox,
            view,
            peers: Rc::clone(peers),
            replicas,
            metrics,
            security,
        })
    }

    pub(crate) fn request_observer(&self) -> &Rc<RequestObserver> {
        &self.request_observer
    }

    /// Returns the budget for the request bytes that this core holds.
    pub(crate) fn request_budget(&self) -> &RequestBudget {
        &self.request_budget
    }

    /// Returns the memory accounting for this core's unsent replies.
    pub(crate) fn unsent(&self) -> &Rc<CoreUnsent> {
        &self.unsent
    }
}

/// The limit on the process's connections, across all shards. Clones share their state.
#[derive(Clone)]
pub struct ConnectionSlots {
    taken: Arc<AtomicUsize>,
    count: usize,
    pub(super) connection_quotas: Arc<ConnectionQuotas>,
    request_quotas: RequestQuotas,
}

impl ConnectionSlots {
    /// Enforces the configured limits in addition to `count`. Blocks to resolve host names.
    pub(super) fn with_settings(count: usize, settings: &BrokerSettings) -> Self {
        let limits = ConnectionLimits::from_settings(settings);
        for (key, reason) in &limits.ignored {
            warn!("ignoring a value of `{key}`: {reason}");
        }
        let connection_quotas = Arc::new(ConnectionQuotas::new(limits));
        connection_quotas.resolve_host_names();
        Self {
            taken: Arc::default(),
            count,
            connection_quotas,
            request_quotas: RequestQuotas::new(&NetworkLimits::from_settings(settings)),
        }
    }

    fn is_reached(&self) -> bool {
        self.taken.load(Ordering::Relaxed) >= self.count
    }

    fn take(&self) -> ConnectionSlot {
        self.taken.fetch_add(1, Ordering::Relaxed);
        ConnectionSlot(Arc::clone(&self.taken))
    }
}

/// One connection's permit, released on drop.
struct ConnectionSlot(Arc<AtomicUsize>);

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

struct Connection {
    socket: Rc<Socket>,
    unsent: Rc<ConnectionUnsent>,
    slot: Slot,
}

/// A connection's permits from the node's limits.
struct Slot {
    _place: ConnectionSlot,
    /// `None` for a console's connection.
    _permit: Option<ConnectionPermit>,
}

/// The connections that this shard serves.
pub struct Connections<S> {
    clients: Rc<Clients>,
    frame_bytes_max: usize,
    may_move: bool,
    budget: RequestBudget,
    connection_limit: ConnectionSlots,
    /// Excludes connections that have been told to close.
    open: RefCell<BTreeMap<u64, Connection>>,
    sasl_sessions: RefCell<Vec<revoked_sessions::RevocableSession<S>>>,
    next_id: Cell<u64>,
    open_files_warnings: RateLimit<1, 10>,
}

impl<S: Service<<ShardDisk as Disk>::File>> Connections<S> {
    pub fn new(
        clients: Rc<Clients>,
        config: &BrokerConfig,
        connection_limit: ConnectionSlots,
    ) -> Rc<Self> {
        Rc::new(Self {
            budget: clients
                .request_budget()
                .within(connection_limit.request_quotas.clone()),
            clients,
            frame_bytes_max: config.socket_request_max_bytes,
            may_move: config.placement.moves_connections,
            connection_limit,
            open: RefCell::default(),
            sasl_sessions: RefCell::default(),
            next_id: Cell::new(0),
            open_files_warnings: RateLimit::new(),
        })
    }

    /// Returns the limit on one listener's unauthenticated connections on this core. They take at most half of the
    /// descriptors, and their buffers are in proportion to the memory for requests.
    fn pending_connections_max(&self) -> usize {
        const BYTES_PER_CONNECTION: usize = 32 << 10;
        let by_memory = (self.budget.capacity_bytes() / BYTES_PER_CONNECTION).clamp(1024, 4096);
        let by_files =
            self.connection_limit.count / 2 / usize::from(self.clients.mailbox.shard_count());
        by_memory.min(by_files.max(32))
    }

    /// Registers a new connection. If the limit is reached, first closes other connections.
    fn admit(
        &self,
        socket: &Rc<Socket>,
        permit: Option<ConnectionPermit>,
    ) -> (u64, Rc<ConnectionUnsent>) {
        if self.connection_limit.is_reached() {
            self.warn_of_open_files("all places are taken");
            self.close_idlest();
        }
        let unsent = ConnectionUnsent::new(Rc::clone(self.clients.unsent()));
        let id = self.insert(Connection {
            socket: Rc::clone(socket),
            unsent: Rc::clone(&unsent),
            slot: Slot {
                _place: self.connection_limit.take(),
                _permit: permit,
            },
        });
        (id, unsent)
    }

    fn insert(&self, connection: Connection) -> u64 {
        let id = self.next_id.replace(self.next_id.get() + 1);
        self.open.borrow_mut().insert(id, connection);
        id
    }

    fn close_client(&self, id: u64, socket: &Socket) {
        socket.shutdown();
        self.open.borrow_mut().remove(&id);
        self.clients.metrics.connection_closed();
    }

    pub(crate) fn close_all(&self) {
        for connection in self.open.borrow().values() {
            connection.socket.shutdown();
        }
    }

    /// Closes the connections that have been idle longest; clients reconnect when they need to. Closes several at a
    /// time, because finding them requires a full scan.
    fn close_idlest(&self) {
        const SHARE_DIVISOR: usize = 64;
        let mut open = self.open.borrow_mut();
        let mut silent: Vec<(Instant, u64)> = open
            .iter()
            .map(|(id, connection)| (connection.socket.moved_at(), *id))
            .collect();
        let count = silent.len().div_ceil(SHARE_DIVISOR);
        if count < silent.len() {
            silent.select_nth_unstable(count);
        }
        for (_, id) in &silent[..count] {
            if let Some(connection) = open.remove(id) {
                connection.socket.shutdown();
            }
        }
    }

    /// Closes connections that have been idle for `idle_max`.
    pub(crate) async fn close_idle(self: Rc<Self>, idle_max: Duration) {
        const CHECKS: u32 = 10;
        const PAUSE_MIN: Duration = Duration::from_millis(10);
        loop {
            executor::sleep((idle_max / CHECKS).max(PAUSE_MIN)).await;
            let is_idle = |it: &mut Connection| it.socket.moved_at().elapsed() > idle_max;
            let mut open = self.open.borrow_mut();
            for (_, idle) in open.extract_if(.., |_, connection| is_idle(connection)) {
                debug!(peer = %idle.socket.peer(), "closing an idle connection");
                idle.socket.shutdown();
            }
        }
    }

    /// Closes connections that have stalled partway through a large request, while other connections wait for its
    /// memory.
    pub(crate) async fn free_requests(self: Rc<Self>) {
        const CHECK_INTERVAL: Duration = Duration::from_secs(1);
        /// Short enough that waiting connections get the memory before they time out.
        const SILENCE_MAX: Duration = Duration::from_millis(FRAME_BUDGET_WAIT_MS_MAX / 2);
        let budget = self.budget.clone();
        loop {
            executor::tick(CHECK_INTERVAL).await;
            if !budget.is_short() {
                continue;
            }
            let is_stuck = |it: &mut Connection| {
                it.socket.is_short_of_bytes() && it.socket.moved_at().elapsed() > SILENCE_MAX
            };
            let mut open = self.open.borrow_mut();
            for (_, stuck) in open.extract_if(.., |_, connection| is_stuck(connection)) {
                info!(peer = %stuck.socket.peer(), "closing a connection that does not go on with its request: others need the memory");
                stuck.socket.shutdown();
            }
        }
    }

    fn warn_of_open_files(&self, reason: &str) {
        if self.open_files_warnings.allows() {
            warn!(
                reason,
                connections_max = self.connection_limit.count,
                "too many connections: those that were silent for the longest time are closed; raise the limit of open files (ulimit -n)"
            );
        }
    }
}

/// Resolves when this process has registered. If that takes long, connections are closed meanwhile, so that clients try
/// another node instead of waiting or using stale metadata.
pub(super) async fn refuse_until_registered(listener: &Listener, clients: &Clients) {
    const BACKLOG_WAIT: Duration = Duration::from_secs(1);
    let refuse = async {
        loop {
            executor::sleep(BACKLOG_WAIT).await;
            while let Ok(socket) = listener.accept().await {
                socket.shutdown();
                executor::yield_if_needed().await;
            }
        }
    };
    futures_lite::future::or(clients.peers.registered.pass(), refuse).await;
}

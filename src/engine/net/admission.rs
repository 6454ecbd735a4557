//! Limits a listener's unauthenticated connections, so that silent sockets cannot lock out other clients.
//!
//! The accept backlog is first in, first out, so a listener that stops accepting delays all addresses equally. A full
//! listener therefore evicts a connection instead, which `policy` chooses. The same code runs on the shards and on
//! tokio.
//!
//! A fixed limit for each address would refuse clients behind NAT.

mod policy;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures_lite::future::or;
use ringmain_base::log::warn;
use ringmain_base::sync::lock;
use tokio::sync::SetOnce;

use policy::{ConnectionId, Decision, Policy};
use ringmain_observability::rate_limit::RateLimit;

const RETRY_INTERVAL: Duration = Duration::from_millis(5);

type Queue = tokio::sync::Mutex<()>;

pub struct Admission {
    /// The listener's name, for log messages.
    listener: String,
    state: Mutex<State>,
    /// Queues the callers of [`Self::admit`], so that only the first one retries.
    queue: Queue,
}

struct State {
    policy: Policy,
    next_id: ConnectionId,
    evictions: HashMap<ConnectionId, (IpAddr, Eviction)>,
    /// Each address's handshake queue, with the number of tickets that share it.
    handshake_queues: HashMap<IpAddr, (usize, Arc<Queue>)>,
    warnings: RateLimit<1, 10>,
}

/// Signals that a connection must close. Clones share the signal.
#[derive(Clone, Default)]
pub struct Eviction(Arc<SetOnce<()>>);

impl Eviction {
    pub async fn wait(&self) {
        self.0.wait().await;
    }

    /// Runs `work`, or drops it and returns `None` when the connection is evicted.
    pub async fn or<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let evicted = async {
            self.wait().await;
            None
        };
        or(async { Some(work.await) }, evicted).await
    }
}

/// A connection's slot, which is free again when this is dropped.
pub struct Ticket {
    admission: Arc<Admission>,
    id: ConnectionId,
    address: IpAddr,
    handshake_queue: Arc<Queue>,
    pub eviction: Eviction,
}

impl Admission {
    pub fn new(listener: &str, capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            listener: listener.to_owned(),
            state: Mutex::new(State {
                policy: Policy::new(capacity),
                next_id: 0,
                evictions: HashMap::new(),
                handshake_queues: HashMap::new(),
                warnings: RateLimit::new(),
            }),
            queue: Queue::default(),
        })
    }

    /// Waits, with the runtime's `sleep`, until a slot is free or a connection can be evicted. Cancel-safe.
    pub async fn admit<F: Future<Output = ()>>(
        self: &Arc<Self>,
        address: IpAddr,
        eviction: Eviction,
        sleep: impl Fn(Duration) -> F,
    ) -> Ticket {
        let _first = self.queue.lock().await;
        loop {
            if let Some(ticket) = self.try_admit(address, &eviction, Instant::now()) {
                return ticket;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    pub(crate) fn is_half_full(&self) -> bool {
        self.lock().policy.is_half_full()
    }

    fn try_admit(
        self: &Arc<Self>,
        address: IpAddr,
        eviction: &Eviction,
        now: Instant,
    ) -> Option<Ticket> {
        let mut state = self.lock();
        let victim = match state.policy.decide(now) {
            Decision::Defer => return None,
            Decision::Admit => None,
            Decision::Evict(id) => {
                state.policy.evict(id, now);
                state.evictions.remove(&id)
            }
        };
        let id = state.next_id;
        state.next_id += 1;
        state.policy.insert(id, address, now);
        state.evictions.insert(id, (address, eviction.clone()));
        let (tickets, queue) = state.handshake_queues.entry(address).or_default();
        *tickets += 1;
        let handshake_queue = Arc::clone(queue);
        if let Some((address, _)) = &victim
            && state.warnings.allows()
        {
            warn!(listener = self.listener.as_str(), %address,
                "too many connections are silent or have not logged in: closing some to accept new ones");
        }
        drop(state);
        if let Some((_, eviction)) = victim {
            let _ = eviction.0.set(());
        }
        Some(Ticket {
            admission: Arc::clone(self),
            id,
            address,
            handshake_queue,
            eviction: eviction.clone(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl Ticket {
    /// Whether all of the listener's slots are taken.
    pub fn is_contended(&self) -> bool {
        self.admission.lock().policy.is_full()
    }

    /// Marks the connection as busy: the server is processing a request, so the connection is not evicted.
    pub fn set_busy(&self) {
        self.admission.lock().policy.set_waiting(self.id, None);
    }

    /// Marks the connection as waiting for the client, starting now.
    pub fn set_waiting(&self) {
        let now = Some(Instant::now());
        self.admission.lock().policy.set_waiting(self.id, now);
    }

    /// Waits until a TLS handshake may start. Only one connection per address waits for `capacity` at a time, so
    /// addresses are served round-robin: a thousand handshakes from one address delay another address no more than a
    /// single one does. The grace period then restarts, so queued handshakes are evicted before those that have already
    /// cost a signature.
    pub(crate) async fn wait_for_handshake(&self, capacity: impl Future<Output = ()>) {
        let _first = self.handshake_queue.lock().await;
        capacity.await;
        self.set_waiting();
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut state = self.admission.lock();
        state.policy.remove(self.id);
        state.evictions.remove(&self.id);
        if let Entry::Occupied(mut queue) = state.handshake_queues.entry(self.address) {
            queue.get_mut().0 -= 1;
            if queue.get().0 == 0 {
                queue.remove();
            }
        }
    }
}

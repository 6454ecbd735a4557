//! Enforces the node's connection limits. Shared by all cores, and used only when a connection
//! opens or closes.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tracing::warn;

use crate::config::network::ConnectionLimits;
use crate::io::executor;
use crate::io::ring::across_threads;
use crate::observability::rate_limit::RateLimit;

/// An address may have this many unidentified connections even if its limit is lower, since it may be a node's.
const UNIDENTIFIED_PER_IP_MIN: usize = 16;

pub(crate) struct ConnectionQuotas {
    state: Mutex<State>,
    /// Signalled when a connection closes or the limits change.
    changed: Notify,
    /// Admits the cores' waiting connections in order of arrival.
    queue: tokio::sync::Mutex<()>,
}

/// Counts a connection as open until it is dropped.
pub(crate) struct ConnectionPermit {
    quotas: Arc<ConnectionQuotas>,
    address: IpAddr,
}

/// Counts a connection as unidentified until it is dropped.
pub(crate) struct UnidentifiedPermit {
    quotas: Arc<ConnectionQuotas>,
    address: IpAddr,
}

struct State {
    limits: ConnectionLimits,
    /// The overrides that were given by host name.
    resolved: BTreeMap<IpAddr, usize>,
    open: usize,
    open_by_address: HashMap<IpAddr, usize>,
    /// Connections that may be a node's or a client's. They do not count as open.
    unidentified_by_address: HashMap<IpAddr, usize>,
    /// A token bucket that holds one second's worth of new connections.
    tokens: f64,
    refilled_at: Instant,
    /// By setting.
    warnings: HashMap<&'static str, RateLimit<1, 10>>,
}

#[derive(Debug, PartialEq, Eq)]
enum Exceeded {
    PerIp,
    Total,
    Rate { wait: Duration },
}

impl ConnectionQuotas {
    pub(crate) fn new(limits: ConnectionLimits) -> Self {
        Self {
            state: Mutex::new(State::new(limits, Instant::now())),
            changed: Notify::new(),
            queue: tokio::sync::Mutex::new(()),
        }
    }

    /// Applies to new connections. Returns whether [`Self::resolve_host_names`] has to follow.
    pub(crate) fn set_limits(&self, limits: ConnectionLimits) -> bool {
        let mut state = self.lock();
        let names_changed = state.limits.by_host_name != limits.by_host_name;
        state.limits = limits;
        drop(state);
        self.changed.notify_waiters();
        names_changed
    }

    /// Blocks on DNS, so it must not run on an executor.
    pub(crate) fn resolve_host_names(&self) {
        let names = self.lock().limits.by_host_name.clone();
        let mut resolved = BTreeMap::new();
        for (host, limit) in &names {
            match (host.as_str(), 0).to_socket_addrs() {
                Ok(found) => resolved.extend(found.map(|it| (it.ip().to_canonical(), *limit))),
                Err(error) => warn!(host, %error,
                    "ignoring a host in max.connections.per.ip.overrides that does not resolve; use its IP address"),
            }
            if self.lock().limits.by_host_name != names {
                return;
            }
        }
        let mut state = self.lock();
        if state.limits.by_host_name == names {
            state.resolved = resolved;
        }
    }

    /// Waits while the node is at its connection count or rate limit. Returns `None` if the address
    /// is at its own limit: the connection must then be closed.
    pub(crate) async fn admit(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        let _first_in_line = across_threads(self.queue.lock()).await;
        loop {
            let changed = self.changed.notified();
            let Err(exceeded) = self.lock().open(address, Instant::now()) else {
                let quotas = Arc::clone(self);
                return Some(ConnectionPermit { quotas, address });
            };
            self.warn(&exceeded, address);
            match exceeded {
                Exceeded::PerIp => return None,
                Exceeded::Total => across_threads(changed).await,
                Exceeded::Rate { wait } => executor::sleep(wait).await,
            }
        }
    }

    /// For a connection that only its TLS handshake can show to be a node's. Returns `None` if the address has as many
    /// of those as its limit: the connection must then be closed.
    pub(crate) fn admit_unidentified(
        self: &Arc<Self>,
        address: IpAddr,
    ) -> Option<UnidentifiedPermit> {
        let mut state = self.lock();
        let limit = state.limit_of(address).max(UNIDENTIFIED_PER_IP_MIN);
        let count = state.unidentified_by_address.entry(address).or_default();
        if *count >= limit {
            drop(state);
            self.warn(&Exceeded::PerIp, address);
            return None;
        }
        *count += 1;
        let quotas = Arc::clone(self);
        Some(UnidentifiedPermit { quotas, address })
    }

    fn warn(&self, exceeded: &Exceeded, address: IpAddr) {
        let (setting, action) = match exceeded {
            Exceeded::PerIp => ("max.connections.per.ip or its override", "rejecting"),
            Exceeded::Total => ("max.connections", "delaying"),
            Exceeded::Rate { .. } => ("max.connection.creation.rate", "delaying"),
        };
        if self.lock().warnings.entry(setting).or_default().allows() {
            warn!(%address, "{action} new connections: {setting} is reached");
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.quotas.lock().close(self.address);
        self.quotas.changed.notify_waiters();
    }
}

impl Drop for UnidentifiedPermit {
    fn drop(&mut self) {
        decrement(
            &mut self.quotas.lock().unidentified_by_address,
            self.address,
        );
    }
}

impl State {
    fn new(limits: ConnectionLimits, now: Instant) -> Self {
        Self {
            tokens: limits.per_second.into(),
            limits,
            resolved: BTreeMap::new(),
            open: 0,
            open_by_address: HashMap::new(),
            unidentified_by_address: HashMap::new(),
            refilled_at: now,
            warnings: HashMap::new(),
        }
    }

    fn limit_of(&self, address: IpAddr) -> usize {
        let limit = self.limits.by_address.get(&address);
        *limit
            .or(self.resolved.get(&address))
            .unwrap_or(&self.limits.per_ip)
    }

    fn open(&mut self, address: IpAddr, now: Instant) -> Result<(), Exceeded> {
        if *self.open_by_address.get(&address).unwrap_or(&0) >= self.limit_of(address) {
            return Err(Exceeded::PerIp);
        }
        if self.open >= self.limits.total {
            return Err(Exceeded::Total);
        }
        let rate = f64::from(self.limits.per_second);
        let elapsed = now.saturating_duration_since(self.refilled_at);
        self.tokens = (self.tokens + elapsed.as_secs_f64() * rate).min(rate);
        self.refilled_at = now;
        if self.tokens < 1.0 {
            let wait = Duration::from_secs_f64((1.0 - self.tokens) / rate);
            return Err(Exceeded::Rate { wait });
        }
        self.tokens -= 1.0;
        self.open += 1;
        *self.open_by_address.entry(address).or_default() += 1;
        Ok(())
    }

    fn close(&mut self, address: IpAddr) {
        self.open -= 1;
        decrement(&mut self.open_by_address, address);
    }
}

fn decrement(counts: &mut HashMap<IpAddr, usize>, address: IpAddr) {
    if let Entry::Occupied(mut count) = counts.entry(address) {
        *count.get_mut() -= 1;
        if *count.get() == 0 {
            count.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::BrokerSettings;

    #[test]
    fn addresses_count_separately_and_rejections_do_not_use_up_the_rate() {
        let limits = ConnectionLimits {
            per_ip: 1,
            per_second: 2,
            ..ConnectionLimits::from_settings(&BrokerSettings::default())
        };
        let [a, b, c] = [1, 2, 3].map(|last| IpAddr::from([127, 0, 0, last]));
        let start = Instant::now();
        let mut state = State::new(limits, start);
        let now = start + Duration::from_secs(60);
        assert_eq!(state.open(a, now), Ok(()));
        assert_eq!(state.open(a, now), Err(Exceeded::PerIp));
        assert_eq!(state.open(b, now), Ok(()));
        let wait = Duration::from_millis(500);
        assert_eq!(state.open(c, now), Err(Exceeded::Rate { wait }));
        assert_eq!(state.open(c, now + wait), Ok(()));
        for address in [a, b, c] {
            state.close(address);
        }
        assert_eq!((state.open, state.open_by_address.len()), (0, 0));
    }
}

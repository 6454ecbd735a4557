//! Enforces the connection limits of the node and its listeners. Shared by all cores, and used only when a
//! connection opens or closes.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use ringmain_base::log::warn;
use ringmain_base::sync::lock;
use tokio::sync::Notify;

use ringmain_config::network::ConnectionLimits;
use ringmain_config::security::LISTENER_PREFIX;
use ringmain_io::executor;
use ringmain_io::ring::across_threads;
use ringmain_observability::rate_limit::RateLimit;

/// An address may have this many unidentified connections even if its limit is lower, since it may belong to a node.
const UNIDENTIFIED_PER_IP_MIN: usize = 16;

const PER_IP_SETTING: &str = "max.connections.per.ip or its override";

pub struct ConnectionQuotas {
    state: Mutex<State>,
    /// Signalled when a connection closes or the limits change.
    changed: Notify,
    /// Admits the cores' waiting connections in order of arrival.
    queue: tokio::sync::Mutex<()>,
}

/// Counts a connection as open until it is dropped.
pub struct ConnectionPermit {
    quotas: Arc<ConnectionQuotas>,
    listener: String,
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
    node: Usage,
    /// Keyed by lower-case name. Includes listeners without limits, since limits may be set later.
    listeners: HashMap<String, ListenerState>,
    open_by_address: HashMap<IpAddr, usize>,
    /// Connections that may be a node's or a client's. They do not count as open.
    unidentified_by_address: HashMap<IpAddr, usize>,
    /// Keyed by setting name.
    warnings: HashMap<String, RateLimit<1, 10>>,
}

#[derive(Default)]
struct ListenerState {
    usage: Usage,
    /// Only the first of the listener's waiting connections joins the node's queue, so a listener at its limit delays
    /// no other listener.
    queue: Arc<tokio::sync::Mutex<()>>,
}

/// The connections of the node, or of one listener.
#[derive(Default)]
struct Usage {
    open: usize,
    /// The tokens taken from a token bucket that holds one second's worth of new connections.
    spent_tokens: f64,
    refilled_at: Option<Instant>,
}

#[derive(Debug, PartialEq, Eq)]
enum Exceeded {
    PerIp,
    Listener(Limit),
    Node(Limit),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Limit {
    Total,
    Rate { wait: Duration },
}

impl ConnectionQuotas {
    pub fn new(limits: ConnectionLimits) -> Self {
        Self {
            state: Mutex::new(State::new(limits)),
            changed: Notify::new(),
            queue: tokio::sync::Mutex::new(()),
        }
    }

    /// Sets the limits for new connections. Returns whether the caller must then call [`Self::resolve_host_names`].
    pub fn set_limits(&self, limits: ConnectionLimits) -> bool {
        let mut state = self.lock();
        let names_changed = state.limits.by_host_name != limits.by_host_name;
        state.limits = limits;
        drop(state);
        self.changed.notify_waiters();
        names_changed
    }

    /// Blocks on DNS, so it must not run on an executor.
    pub fn resolve_host_names(&self) {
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

    /// Waits while the node or the listener is at its connection count or rate limit. Returns `None` if the address
    /// is at its own limit: the connection must then be closed.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        listener: &str,
        address: IpAddr,
    ) -> Option<ConnectionPermit> {
        let listener = listener.to_ascii_lowercase();
        let queue = self.lock().queue_of(&listener);
        let _first_of_listener = across_threads(queue.lock()).await;
        let mut first_of_node = None;
        loop {
            if first_of_node.is_none() {
                first_of_node = Some(across_threads(self.queue.lock()).await);
            }
            let changed = self.changed.notified();
            let opened = self.lock().open(&listener, address, Instant::now());
            let (prefix, limit) = match opened {
                Ok(()) => {
                    let quotas = Arc::clone(self);
                    return Some(ConnectionPermit {
                        quotas,
                        listener,
                        address,
                    });
                }
                Err(Exceeded::PerIp) => {
                    self.warn("rejecting", PER_IP_SETTING, address);
                    return None;
                }
                Err(Exceeded::Listener(limit)) => {
                    first_of_node = None;
                    (format!("{LISTENER_PREFIX}{listener}."), limit)
                }
                Err(Exceeded::Node(limit)) => (String::new(), limit),
            };
            self.warn("delaying", &(prefix + limit.setting()), address);
            match limit {
                Limit::Total => across_threads(changed).await,
                Limit::Rate { wait } => executor::sleep(wait).await,
            }
        }
    }

    /// Admits a connection that only its TLS handshake can identify as a node's. Returns `None` if the address is at
    /// its limit of such connections: the connection must then be closed.
    pub(crate) fn admit_unidentified(
        self: &Arc<Self>,
        address: IpAddr,
    ) -> Option<UnidentifiedPermit> {
        let mut state = self.lock();
        let limit = state.limit_of(address).max(UNIDENTIFIED_PER_IP_MIN);
        let count = state.unidentified_by_address.entry(address).or_default();
        if *count >= limit {
            drop(state);
            self.warn("rejecting", PER_IP_SETTING, address);
            return None;
        }
        *count += 1;
        let quotas = Arc::clone(self);
        Some(UnidentifiedPermit { quotas, address })
    }

    fn warn(&self, action: &str, setting: &str, address: IpAddr) {
        if self
            .lock()
            .warnings
            .entry(setting.to_owned())
            .or_default()
            .allows()
        {
            warn!(%address, "{action} new connections: {setting} is reached");
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.quotas.lock().close(&self.listener, self.address);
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
    fn new(limits: ConnectionLimits) -> Self {
        Self {
            limits,
            resolved: BTreeMap::new(),
            node: Usage::default(),
            listeners: HashMap::new(),
            open_by_address: HashMap::new(),
            unidentified_by_address: HashMap::new(),
            warnings: HashMap::new(),
        }
    }

    fn limit_of(&self, address: IpAddr) -> usize {
        let limit = self.limits.by_address.get(&address);
        *limit
            .or(self.resolved.get(&address))
            .unwrap_or(&self.limits.per_ip)
    }

    fn open(&mut self, listener: &str, address: IpAddr, now: Instant) -> Result<(), Exceeded> {
        if *self.open_by_address.get(&address).unwrap_or(&0) >= self.limit_of(address) {
            return Err(Exceeded::PerIp);
        }
        let limits = &self.limits;
        let own = limits
            .by_listener
            .get(listener)
            .copied()
            .unwrap_or_default();
        let usage = &mut self.listeners.entry(listener.to_owned()).or_default().usage;
        usage
            .check(
                own.total.unwrap_or(usize::MAX),
                own.per_second.unwrap_or(u32::MAX),
                now,
            )
            .map_err(Exceeded::Listener)?;
        self.node
            .check(limits.total, limits.per_second, now)
            .map_err(Exceeded::Node)?;
        for usage in [usage, &mut self.node] {
            usage.open += 1;
            usage.spent_tokens += 1.0;
        }
        *self.open_by_address.entry(address).or_default() += 1;
        Ok(())
    }

    fn close(&mut self, listener: &str, address: IpAddr) {
        self.node.open -= 1;
        if let Some(listener) = self.listeners.get_mut(listener) {
            listener.usage.open -= 1;
        }
        decrement(&mut self.open_by_address, address);
    }

    fn queue_of(&mut self, listener: &str) -> Arc<tokio::sync::Mutex<()>> {
        Arc::clone(&self.listeners.entry(listener.to_owned()).or_default().queue)
    }
}

impl Usage {
    /// Whether one more connection is within the limits.
    fn check(&mut self, total: usize, per_second: u32, now: Instant) -> Result<(), Limit> {
        if self.open >= total {
            return Err(Limit::Total);
        }
        let rate = f64::from(per_second);
        let elapsed = now.saturating_duration_since(self.refilled_at.replace(now).unwrap_or(now));
        self.spent_tokens = (self.spent_tokens - elapsed.as_secs_f64() * rate).clamp(0.0, rate);
        let missing = self.spent_tokens + 1.0 - rate;
        if missing > 0.0 {
            let wait = Duration::from_secs_f64(missing / rate);
            return Err(Limit::Rate { wait });
        }
        Ok(())
    }
}

impl Limit {
    fn setting(self) -> &'static str {
        match self {
            Self::Total => "max.connections",
            Self::Rate { .. } => "max.connection.creation.rate",
        }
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
    use ringmain_config::BrokerSettings;

    #[test]
    fn addresses_count_separately_and_rejections_do_not_use_up_the_rate() {
        let limits = ConnectionLimits {
            per_ip: 1,
            per_second: 2,
            ..ConnectionLimits::from_settings(&BrokerSettings::default())
        };
        let [a, b, c] = [1, 2, 3].map(|last| IpAddr::from([127, 0, 0, last]));
        let mut state = State::new(limits);
        let start = Instant::now();
        assert_eq!(state.open("in", a, start), Ok(()));
        state.close("in", a);
        let now = start + Duration::from_secs(60);
        assert_eq!(state.open("in", a, now), Ok(()));
        assert_eq!(state.open("in", a, now), Err(Exceeded::PerIp));
        assert_eq!(state.open("in", b, now), Ok(()));
        let wait = Duration::from_millis(500);
        assert_eq!(
            state.open("in", c, now),
            Err(Exceeded::Node(Limit::Rate { wait }))
        );
        assert_eq!(state.open("in", c, now + wait), Ok(()));
        for address in [a, b, c] {
            state.close("in", address);
        }
        assert_eq!((state.node.open, state.open_by_address.len()), (0, 0));
    }

    #[test]
    fn a_listeners_limits_apply_in_addition_to_the_nodes() {
        let entries = [
            ("max.connections", "3"),
            ("listener.name.few.max.connections", "1"),
            ("listener.name.many.max.connections", "9"),
            ("listener.name.slow.max.connection.creation.rate", "1"),
        ];
        let entries = entries.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let settings = BrokerSettings::from_static(entries.into());
        let mut state = State::new(ConnectionLimits::from_settings(&settings));
        let (address, now) = (IpAddr::from([127, 0, 0, 1]), Instant::now());
        let wait = Duration::from_secs(1);
        for (listener, second) in [
            ("few", Exceeded::Listener(Limit::Total)),
            ("slow", Exceeded::Listener(Limit::Rate { wait })),
            ("many", Exceeded::Node(Limit::Total)),
        ] {
            assert_eq!(state.open(listener, address, now), Ok(()), "{listener}");
            assert_eq!(state.open(listener, address, now), Err(second));
        }
        for listener in ["few", "slow"] {
            state.close(listener, address);
            assert_eq!(state.open(listener, address, now + wait), Ok(()));
        }
    }
}

//! Decides which connection is closed when a listener is full. Pure: the time is an argument.
//!
//! It is one that has been silent for long, or else the oldest of the address with the most slots.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// A client that has kept a full listener waiting for this long is closed first, unless one address has most slots.
const STALL_TIME_MAX: Duration = Duration::from_secs(3);
/// No connection is evicted before its grace period ends. A new connection may have to wait for a whole period.
const GRACE_MAX: Duration = Duration::from_millis(250);
/// The grace period during a flood, so that a listener of any size can take 5,000 connections a second from its backlog.
const GRACE_PER_SLOT: Duration = Duration::from_micros(200);
/// A flood begins when evictions reach half of the slot count without a pause of this length, and ends with such a
/// pause.
const FLOOD_PAUSE: Duration = Duration::from_secs(1);

pub(super) type ConnectionId = u64;

/// The time at which the server began to wait for a connection's client.
type Wait = (Instant, ConnectionId);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Admit,
    /// Admit after closing this connection.
    Evict(ConnectionId),
    /// Retry soon. New connections stay in the accept backlog.
    Defer,
}

/// The connections of one listener. Each is either waiting, or busy: the server is working on its request. Busy ones are
/// never evicted.
pub(super) struct Policy {
    capacity: usize,
    connections: HashMap<ConnectionId, (IpAddr, Option<Instant>)>,
    waiting: BTreeSet<Wait>,
    waiting_by_address: HashMap<IpAddr, BTreeSet<Wait>>,
    /// For each address, how many connections are waiting and the longest wait. The largest number comes first.
    ranking: BTreeSet<(Reverse<usize>, Wait)>,
    /// The time of the last eviction, and the number of evictions since the last pause.
    evicted: Option<(Instant, usize)>,
}

impl Policy {
    pub fn new(capacity: usize) -> Self {
        Self {
            capacity,
            connections: HashMap::new(),
            waiting: BTreeSet::new(),
            waiting_by_address: HashMap::new(),
            ranking: BTreeSet::new(),
            evicted: None,
        }
    }

    pub fn is_half_full(&self) -> bool {
        self.connections.len() >= self.capacity / 2
    }

    pub fn is_full(&self) -> bool {
        self.connections.len() >= self.capacity
    }

    /// Decides how to handle a new connection. Its address is ignored, so a health probe is admitted even from an
    /// address that is flooding the listener.
    pub fn decide(&self, now: Instant) -> Decision {
        if !self.is_full() {
            return Decision::Admit;
        }
        let waited = |since| now.saturating_duration_since(since);
        let most = self.ranking.first().map_or(0, |(Reverse(count), _)| *count);
        if let Some(&(since, id)) = self.waiting.first()
            && most <= self.capacity / 2
            && waited(since) >= STALL_TIME_MAX
        {
            return Decision::Evict(id);
        }
        // The server is the bottleneck, and frees slots as it responds.
        if self.waiting.len() < self.capacity / 2 {
            return Decision::Defer;
        }
        let grace = self.grace(now);
        let mut within_grace = 0;
        for &(Reverse(count), (since, id)) in &self.ranking {
            if waited(since) >= grace {
                return Decision::Evict(id);
            }
            // These addresses will soon yield enough slots, so do not evict a slow client at another address.
            within_grace += count;
            if within_grace >= self.capacity / 4 {
                break;
            }
        }
        Decision::Defer
    }

    /// The grace period, which shrinks only during a flood. A burst of logins is not a flood, even if it fills a small
    /// listener.
    fn grace(&self, now: Instant) -> Duration {
        if self.recent_evictions(now) < self.capacity / 2 {
            return GRACE_MAX;
        }
        let slots = u32::try_from(self.capacity).unwrap_or(u32::MAX);
        (GRACE_PER_SLOT * slots).min(GRACE_MAX)
    }

    fn recent_evictions(&self, now: Instant) -> usize {
        let recent = self.evicted.filter(|(at, _)| now < *at + FLOOD_PAUSE);
        recent.map_or(0, |(_, count)| count)
    }

    /// Carries out [`Decision::Evict`].
    pub fn evict(&mut self, id: ConnectionId, now: Instant) {
        self.evicted = Some((now, self.recent_evictions(now) + 1));
        self.remove(id);
    }

    /// Adds a connection in the waiting state.
    pub fn insert(&mut self, id: ConnectionId, address: IpAddr, now: Instant) {
        self.connections.insert(id, (address, None));
        self.set_waiting(id, Some(now));
    }

    pub fn remove(&mut self, id: ConnectionId) {
        self.set_waiting(id, None);
        self.connections.remove(&id);
    }

    /// `None` marks the connection as busy. Does nothing if the connection was removed.
    pub fn set_waiting(&mut self, id: ConnectionId, since: Option<Instant>) {
        let Some((address, current)) = self.connections.get_mut(&id) else {
            return;
        };
        let rank = |waits: &BTreeSet<Wait>| Some((Reverse(waits.len()), *waits.first()?));
        let waits = self.waiting_by_address.entry(*address).or_default();
        if let Some(rank) = rank(waits) {
            self.ranking.remove(&rank);
        }
        if let Some(before) = std::mem::replace(current, since) {
            waits.remove(&(before, id));
            self.waiting.remove(&(before, id));
        }
        if let Some(since) = since {
            waits.insert((since, id));
            self.waiting.insert((since, id));
        }
        if let Some(rank) = rank(waits) {
            self.ranking.insert(rank);
        } else {
            self.waiting_by_address.remove(address);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::net::Ipv4Addr;

    use super::*;

    fn address(number: u64) -> IpAddr {
        Ipv4Addr::from_bits(number as u32).into()
    }

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn a_full_listener_evicts_from_the_address_with_most_waiting_connections() {
        use Decision::{Admit, Defer, Evict};
        // Groups of (address, connections, milliseconds waited or busy). Ids count up from 0.
        type Group = (u64, u64, Option<u64>);
        let table: [(&[Group], Decision); 8] = [
            (&[(1, 999, Some(9000))], Admit),
            (&[(1, 1, Some(2000)), (2, 999, Some(200))], Evict(1)),
            (&[(1, 1, Some(2000)), (2, 999, Some(199))], Defer),
            (&[(1, 1, Some(9000)), (2, 999, Some(200))], Evict(1)),
            (
                &[(1, 1, Some(3000)), (2, 500, Some(200)), (3, 499, Some(200))],
                Evict(0),
            ),
            (&[(1, 600, None), (1, 400, Some(2000))], Defer),
            (&[(1, 999, None), (1, 1, Some(3000))], Evict(999)),
            (
                &[(1, 700, None), (2, 1, Some(900)), (3, 299, Some(500))],
                Defer,
            ),
        ];
        let start = Instant::now();
        let now = start + ms(10_000);
        for (groups, expected) in table {
            let (mut policy, mut next_id) = (Policy::new(1000), 0);
            // During a flood.
            policy.evicted = Some((now, 500));
            for &(from, count, waited) in groups {
                for id in next_id..next_id + count {
                    policy.insert(id, address(from), start);
                    policy.set_waiting(id, waited.map(|it| now - ms(it)));
                }
                next_id += count;
            }
            assert_eq!(policy.decide(now), expected, "{groups:?}");
            (0..next_id).for_each(|id| policy.remove(id));
            assert!(policy.ranking.is_empty() && policy.waiting_by_address.is_empty());
        }
    }

    #[test]
    fn the_grace_period_of_a_small_listener_shrinks_only_during_a_flood() {
        let (mut policy, start) = (Policy::new(100), Instant::now());
        (0..100).for_each(|id| policy.insert(id, address(1), start));
        assert_eq!(policy.decide(start + ms(249)), Decision::Defer);

        let flooded = start + ms(250);
        for id in 0..100 {
            assert_eq!(policy.decide(flooded), Decision::Evict(id));
            policy.evict(id, flooded);
            policy.insert(100 + id, address(1), flooded);
        }
        assert_eq!(policy.decide(flooded + ms(19)), Decision::Defer);
        assert_eq!(policy.decide(flooded + ms(20)), Decision::Evict(100));

        let later = flooded + FLOOD_PAUSE;
        (100..200).for_each(|id| policy.set_waiting(id, Some(later)));
        assert_eq!(policy.decide(later + ms(249)), Decision::Defer);
    }

    /// Simulates silent sockets from `addresses` addresses, numbered from 1, that reconnect as soon as they are closed.
    /// After a second, clients connect from `from` and take `login_ms` to log in. Asserts that no client is evicted,
    /// and returns their longest time in the accept backlog.
    fn flood(capacity: usize, addresses: u64, clients: u64, from: u64, login_ms: u64) -> u64 {
        const SILENT: u64 = 3000;
        let (mut policy, start) = (Policy::new(capacity), Instant::now());
        let mut backlog: VecDeque<u64> = (0..SILENT).collect();
        let mut logins = VecDeque::new();
        let mut longest_ms = 0;
        for time in 0..3000 {
            if time == 1000 {
                backlog.extend(SILENT..SILENT + clients);
            }
            while let Some((_, id)) = logins.pop_front_if(|(end, _)| *end <= time) {
                policy.remove(id);
            }
            while let Some(&id) = backlog.front() {
                match policy.decide(start + ms(time)) {
                    Decision::Defer => break,
                    Decision::Admit => {}
                    Decision::Evict(victim) => {
                        assert!(victim < SILENT, "a client was evicted at {time} ms");
                        policy.evict(victim, start + ms(time));
                        backlog.push_back(victim);
                    }
                }
                backlog.pop_front();
                let mut source = 1 + id % addresses;
                if id >= SILENT {
                    (source, longest_ms) = (from, time - 1000);
                    logins.push_back((time + login_ms, id));
                }
                policy.insert(id, address(source), start + ms(time));
            }
        }
        assert!(backlog.iter().all(|id| *id < SILENT));
        longest_ms
    }

    #[test]
    fn clients_get_in_while_silent_sockets_reconnect() {
        for row in [
            (1024, 1, 1, 0, 1500),
            (1024, 1, 1, 1, 150),
            (1024, 5, 1, 0, 1500),
            (1024, 3000, 1, 0, 150),
            (256, 1, 1, 1, 40),
            (2048, 1, 1000, 0, 1500),
            (2048, 30, 1000, 0, 20),
        ] {
            let (capacity, addresses, clients, from, login_ms) = row;
            let longest_ms = flood(capacity, addresses, clients, from, login_ms);
            assert!(longest_ms < 800, "{row:?}: {longest_ms} ms");
        }
    }
}

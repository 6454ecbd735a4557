//! Chooses the core that serves a client's connection. Pure; times are monotonic.
//!
//! A connection moves to the core that owns most of its produce and fetch bytes, which saves a call between cores for
//! each request. Many connections of one partition can overload its owner with their sockets and TLS, so a connection
//! avoids a busy core, and returns from a saturated one to the core that accepted it.
//!
//! On a [packed](super::packing) node, a new connection starts on the host core of the core that accepted it, and an
//! existing connection with several owners moves there. Both move back when the node spreads. Only packing judges a
//! host core's load.
//!
//! All these moves stay within a core pool, or among the ordinary cores. A pooled listener's connections never leave
//! their pool. Any other connection runs in a pool for as long as all of its bytes belong to that pool's partitions.

use std::time::Duration;

use super::pools::{CoreLayout, PoolIndex};
use ringmain_base::ShardId;

/// The minimum duration of a traffic window, and its minimum number of requests with records. With fewer requests, a
/// producer that picks partitions at random would seem to have one owner.
const WINDOW_MIN: Duration = Duration::from_millis(250);
const WINDOW_REQUESTS_MIN: u32 = 32;

/// A window whose bytes all belong to one pool is also complete after this long, so that slow clients reach their pool.
const POOL_WINDOW_MAX: Duration = Duration::from_secs(1);

/// The pause between two attempts to move a connection off a core that it may not use. Each attempt drains its
/// pipeline.
const EVICTION_PAUSE: Duration = Duration::from_secs(1);

/// The percentage of a window's bytes that makes a core the connection's owner.
const OWNED_PERCENT_MIN: u128 = 80;

/// Consecutive windows that must agree on a move. For a move to an owner, each earlier attempt doubles the number.
const WINDOWS_MIN: u32 = 2;
const DOUBLINGS_MAX: u32 = 10;
/// Earlier attempts are forgotten after this long without one.
const BACKOFF_RESET: Duration = Duration::from_secs(1800);

/// An owner this busy takes a connection only from a core that is about as busy.
const BUSY_PERCENT: u8 = 70;
const EVEN_GAP_PERCENT: u8 = 20;

/// A core this busy returns a connection to the accepting core, if that is less busy by the gap.
const SATURATED_PERCENT: u8 = 90;
const RETURN_GAP_PERCENT: u8 = 40;

/// A connection's current core and its listener's pool.
#[derive(Clone, Copy)]
pub struct Position<'a> {
    pub layout: &'a CoreLayout,
    pub listener_pool: PoolIndex,
    pub here: ShardId,
}

impl Position<'_> {
    fn pool(self) -> PoolIndex {
        self.layout.pool_of_shard(self.here)
    }

    fn pools_of(self, bytes: &[u64]) -> impl Iterator<Item = PoolIndex> {
        let owners = bytes.iter().zip(0..).filter(|(bytes, _)| **bytes > 0);
        owners.map(move |(_, shard)| self.layout.pool_of_shard(ShardId(shard)))
    }

    /// Returns the pool that owns all the bytes, if the connection is on an ordinary core.
    fn traffic_pool(self, bytes: &[u64]) -> PoolIndex {
        if self.layout.pools().is_empty() || self.pool().is_some() {
            return None;
        }
        let mut pools = self.pools_of(bytes);
        let first = pools.next()??;
        pools.all(|it| it == Some(first)).then_some(first)
    }
}

/// The affinity state of one connection, which moves with the connection.
#[derive(Debug, Clone, Copy)]
pub struct Affinity {
    accepted_by: ShardId,
    window_start: Duration,
    /// The destination that the last windows agree on, and their number.
    streak: Option<(ShardId, u32)>,
    attempts: u32,
    attempted_at: Duration,
    has_joined_pool: bool,
    /// The host core on which packing has put the connection.
    packed_on: Option<ShardId>,
    /// Whether the connection is on `packed_on` because the accepting core was packed onto that core.
    is_on_host: bool,
    /// The number of packed cores during the last window.
    packed_cores: usize,
    evicted_at: Option<Duration>,
}

impl Affinity {
    pub fn new(accepted_by: ShardId, now: Duration) -> Self {
        Self {
            accepted_by,
            window_start: now,
            streak: None,
            attempts: 0,
            attempted_at: now,
            has_joined_pool: false,
            packed_on: None,
            is_on_host: false,
            packed_cores: 0,
            evicted_at: None,
        }
    }

    /// For a connection that a packed core has passed to its host core.
    pub fn on_host(accepted_by: ShardId, host: ShardId, now: Duration) -> Self {
        Self {
            packed_on: Some(host),
            is_on_host: true,
            ..Self::new(accepted_by, now)
        }
    }

    /// Called before each request. If the accepting core is no longer packed onto this core, returns the core to move
    /// to, because the accepting core takes its budgets with it.
    pub fn follow_accepting_core(&mut self, at: Position<'_>) -> Option<ShardId> {
        if !self.is_on_host {
            return None;
        }
        let (to, is_there) = (
            at.layout.host_of(self.accepted_by),
            self.packed_on == Some(at.here),
        );
        self.is_on_host = is_there && to == at.here;
        if !is_there || to == at.here || at.layout.pool_of_shard(to) != at.pool() {
            return None;
        }
        if to != self.accepted_by {
            (self.packed_on, self.is_on_host) = (Some(to), true);
        }
        Some(to)
    }

    /// Called before each request. `bytes` has the current window's bytes for each owner.
    pub fn may_stay(&mut self, at: Position<'_>, bytes: &[u64]) -> bool {
        let pool = at.pool();
        let is_at_home = pool == at.listener_pool;
        self.has_joined_pool = self.has_joined_pool
            && !is_at_home
            && at.listener_pool.is_none()
            && at.pools_of(bytes).all(|it| it == pool);
        is_at_home || self.has_joined_pool
    }

    /// Returns the destination of a connection that may not stay. `spread` must differ between connections.
    pub fn evict(&mut self, at: Position<'_>, spread: usize, now: Duration) -> Option<ShardId> {
        if self.evicted_at.is_some_and(|at| now < at + EVICTION_PAUSE) {
            return None;
        }
        let shards = at.layout.shards_of(at.listener_pool);
        self.accepted_by = shards[spread % shards.len()];
        (self.evicted_at, self.window_start, self.streak) = (Some(now), now, None);
        Some(self.accepted_by)
    }

    pub fn is_window_complete(
        &self,
        at: Position<'_>,
        requests: u32,
        bytes: &[u64],
        now: Duration,
    ) -> bool {
        (requests >= WINDOW_REQUESTS_MIN && now >= self.window_start + WINDOW_MIN)
            || (now >= self.window_start + POOL_WINDOW_MAX && at.traffic_pool(bytes).is_some())
    }

    /// Ends a window, with its `bytes` for each owner. Returns the core to which the connection should move now. That
    /// counts as an attempt, whether or not the move succeeds.
    pub fn end_window(
        &mut self,
        at: Position<'_>,
        bytes: &[u64],
        busy_percent: impl Fn(ShardId) -> u8,
        now: Duration,
    ) -> Option<ShardId> {
        self.window_start = now;
        if at.layout.hosts_packed_cores(at.here) {
            self.packed_on = Some(at.here);
            self.is_on_host =
                self.accepted_by != at.here && at.layout.host_of(self.accepted_by) == at.here;
        }
        let former = std::mem::replace(&mut self.packed_cores, at.layout.hosts().len());
        if now >= self.attempted_at + BACKOFF_RESET || former != self.packed_cores {
            self.attempts = 0;
        }
        let streak = self.streak.take();
        let (to, windows_min) = self.destination(at, bytes, busy_percent)?;
        let to_pool = at.layout.pool_of_shard(to);
        let is_entering = to_pool != at.pool();
        let agrees =
            |former| former == to || (is_entering && at.layout.pool_of_shard(former) == to_pool);
        let windows = 1 + streak.filter(|it| agrees(it.0)).map_or(0, |it| it.1);
        if windows < windows_min {
            self.streak = Some((to, windows));
            return None;
        }
        self.attempts = (self.attempts + 1).min(DOUBLINGS_MAX);
        self.attempted_at = now;
        if is_entering {
            (self.has_joined_pool, self.evicted_at) = (true, None);
        }
        Some(to)
    }

    /// Returns the core that this window favours, and how many consecutive windows must agree.
    fn destination(
        &self,
        at: Position<'_>,
        bytes: &[u64],
        busy_percent: impl Fn(ShardId) -> u8,
    ) -> Option<(ShardId, u32)> {
        if let pool @ Some(_) = at.traffic_pool(bytes) {
            let owner = main_owner(bytes).filter(|it| busy_percent(*it) < BUSY_PERCENT);
            let shards = at.layout.shards_of(pool).iter().copied();
            let to = owner.or_else(|| shards.min_by_key(|it| busy_percent(*it)))?;
            return Some((to, WINDOWS_MIN << self.attempts));
        }
        let is_in_reach = |shard| at.layout.pool_of_shard(shard) == at.pool();
        let busy_here = busy_percent(at.here);
        if busy_here >= SATURATED_PERCENT && !at.layout.hosts_packed_cores(at.here) {
            // A connection that moved into a pool was accepted outside it.
            let shards = at.layout.shards_of(at.pool()).iter().copied();
            let back = Some(self.accepted_by).filter(|it| is_in_reach(*it));
            let back = back.or_else(|| shards.min_by_key(|it| busy_percent(*it)))?;
            if busy_here.saturating_sub(busy_percent(back)) >= RETURN_GAP_PERCENT {
                return Some((back, WINDOWS_MIN));
            }
        }
        if main_owner(bytes).is_none()
            && (self.packed_on == Some(at.here) || at.layout.host_of(at.here) != at.here)
        {
            let to = at.layout.host_of(self.accepted_by);
            return (to != at.here && is_in_reach(to)).then_some((to, 1 << self.attempts));
        }
        let owner = main_owner(bytes).filter(|it| *it != at.here && is_in_reach(*it))?;
        let busy = busy_percent(owner);
        let has_capacity = at.layout.hosts_packed_cores(owner)
            || busy < BUSY_PERCENT
            || busy.saturating_sub(busy_here) <= EVEN_GAP_PERCENT;
        has_capacity.then_some((owner, WINDOWS_MIN << self.attempts))
    }
}

fn main_owner(bytes: &[u64]) -> Option<ShardId> {
    let total: u128 = bytes.iter().copied().map(u128::from).sum();
    let (most, shard) = bytes.iter().zip(0..).max()?;
    (total > 0 && u128::from(*most) * 100 >= total * OWNED_PERCENT_MIN).then_some(ShardId(shard))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pools::tests::layout;

    fn at(layout: &CoreLayout, here: ShardId) -> Position<'_> {
        Position {
            layout,
            listener_pool: layout.pool_of_listener("CLIENT"),
            here,
        }
    }

    #[test]
    fn a_connection_with_several_owners_follows_its_core_to_a_host_and_back() {
        let (spread, packed) = (
            layout(&[]),
            layout(&[]).with_hosts([(ShardId(2), ShardId(0))].into()),
        );
        let mut affinity = Affinity::new(ShardId(2), Duration::ZERO);
        for (layout, here, bytes, to) in [
            (&spread, 2, [1, 1, 1], None),
            (&packed, 2, [2, 1, 0], Some(0)),
            (&packed, 0, [2, 1, 0], None),
            (&spread, 0, [1, 1, 1], Some(2)),
            (&spread, 2, [1, 1, 1], None),
        ] {
            let found = affinity.end_window(at(layout, ShardId(here)), &bytes, |_| 30, WINDOW_MIN);
            assert_eq!(found, to.map(ShardId));
        }
    }

    #[test]
    fn a_host_that_seems_busy_takes_and_keeps_connections_until_the_node_spreads() {
        let spread = layout(&[]);
        let packed = layout(&[]).with_hosts([(ShardId(2), ShardId(0))].into());
        let (host, guest, busy) = (ShardId(0), ShardId(2), |it: ShardId| {
            [100, 0, 0][usize::from(it.0)]
        });
        let window =
            |it: &mut Affinity, here| it.end_window(at(&packed, here), &[1], busy, WINDOW_MIN);
        let mut older = Affinity::new(guest, Duration::ZERO);
        assert_eq!(
            [guest; 2].map(|it| window(&mut older, it)),
            [None, Some(host)]
        );
        assert_eq!([host; 8].map(|it| window(&mut older, it)), [None; 8]);
        for mut it in [older, Affinity::on_host(guest, host, Duration::ZERO)] {
            assert_eq!(it.follow_accepting_core(at(&packed, host)), None);
            assert_eq!(it.follow_accepting_core(at(&spread, host)), Some(guest));
            // A failed move is not retried at each request.
            assert_eq!(it.follow_accepting_core(at(&spread, host)), None);
        }
    }

    /// Runs a connection that shard 0 accepted. `window` gives the bytes by owner and how busy each shard is, from the
    /// window's number and the connection's shard. Returns the moves as window and destination.
    fn moves(windows: u32, window: impl Fn(u32, u16) -> ([u64; 3], [u8; 3])) -> Vec<(u32, u16)> {
        let mut here = ShardId(0);
        let mut affinity = Affinity::new(here, Duration::ZERO);
        let (mut moves, layout) = (Vec::new(), layout(&[]));
        for number in 1..=windows {
            let (bytes, busy) = window(number, here.0);
            let busy = |shard: ShardId| busy[usize::from(shard.0)];
            if let Some(to) =
                affinity.end_window(at(&layout, here), &bytes, busy, WINDOW_MIN * number)
            {
                here = to;
                moves.push((number, to.0));
            }
        }
        moves
    }

    #[test]
    fn a_connection_moves_once_to_an_owner_of_four_fifths_that_has_capacity() {
        for (what, bytes, busy, expected) in [
            ("80 %", [10, 10, 80], [0; 3], &[(2, 2)][..]),
            ("79 %", [11, 10, 79], [0; 3], &[]),
            ("local", [100, 0, 0], [0; 3], &[]),
            ("no bytes", [0; 3], [0; 3], &[]),
            ("huge", [1, u64::MAX, 1], [0; 3], &[(2, 1)]),
            ("a busy owner", [0, 1, 0], [30, 70, 0], &[]),
            ("both busy", [0, 1, 0], [85, 100, 0], &[(2, 1)]),
            ("saturated where accepted", [1, 0, 0], [100, 0, 0], &[]),
        ] {
            assert_eq!(moves(100, |_, _| (bytes, busy)), expected, "{what}");
        }
    }

    #[test]
    fn a_window_needs_both_time_and_requests() {
        let affinity = Affinity::new(ShardId(0), Duration::ZERO);
        let layout = layout(&[("pool.p.cores", "7")]);
        let is_complete = |requests, bytes: &[u64], now| {
            affinity.is_window_complete(at(&layout, ShardId(0)), requests, bytes, now)
        };
        assert!(is_complete(WINDOW_REQUESTS_MIN, &[1], WINDOW_MIN));
        assert!(!is_complete(WINDOW_REQUESTS_MIN - 1, &[1], BACKOFF_RESET));
        assert!(!is_complete(u32::MAX, &[1], WINDOW_MIN / 2));
        // Except a window whose bytes all belong to one pool.
        assert!(is_complete(1, &[0, 0, 0, 1], POOL_WINDOW_MAX));
        assert!(!is_complete(2, &[1, 0, 0, 1], POOL_WINDOW_MAX));
    }

    /// As [`moves`], where the shards 2 and 3 are a pool and the connection begins on `start`.
    fn moves_beside_pool(
        listeners: &str,
        start: u16,
        window: impl Fn(u32) -> ([u64; 4], [u8; 4]),
    ) -> Vec<(u32, u16)> {
        let layout = layout(&[("pool.p.cores", "6-7"), ("pool.p.listeners", listeners)]);
        let mut here = ShardId(start);
        let mut affinity = Affinity::new(here, Duration::ZERO);
        let mut moves = Vec::new();
        for number in 1..=20 {
            let ((bytes, busy), at, now) = (window(number), at(&layout, here), WINDOW_MIN * number);
            let to = match affinity.may_stay(at, &bytes) {
                true => affinity.end_window(at, &bytes, |it| busy[usize::from(it.0)], now),
                false => affinity.evict(at, 1, now),
            };
            moves.extend(to.map(|to| (number, to.0)));
            here = to.unwrap_or(here);
        }
        moves
    }

    #[test]
    fn only_a_pools_own_traffic_and_listeners_run_on_its_cores() {
        let (idle, full) = ([0; 4], [0, 0, 100, 100]);
        for (what, listeners, start, bytes, busy, expected) in [
            ("its bytes", "", 0, [0, 0, 0, 9], idle, &[(2, 3)][..]),
            ("on two owners", "", 0, [0, 0, 5, 5], idle, &[(2, 2)]),
            ("a busy pool", "", 0, [0, 0, 9, 0], full, &[(2, 2)]),
            (
                "a busy owner",
                "",
                0,
                [0, 0, 9, 0],
                [0, 0, 80, 0],
                &[(2, 3)],
            ),
            ("99 % its bytes", "", 0, [1, 0, 0, 99], idle, &[]),
            ("a neighbour", "", 2, [0, 9, 0, 0], idle, &[(1, 1)]),
            ("no bytes", "", 2, [0; 4], idle, &[(1, 1)]),
            (
                "a saturated neighbour",
                "",
                2,
                [0, 9, 0, 0],
                [100, 100, 0, 0],
                &[(1, 1)],
            ),
            ("its listener", "CLIENT", 0, [9, 0, 0, 0], full, &[(1, 3)]),
            ("within it", "CLIENT", 3, [0, 0, 9, 0], idle, &[(2, 2)]),
        ] {
            let found = moves_beside_pool(listeners, start, |_| (bytes, busy));
            assert_eq!(found, expected, "{what}");
        }
    }

    #[test]
    fn a_connection_leaves_a_pool_on_other_traffic_and_takes_longer_to_return() {
        let bytes = |number| [0, u64::from(number == 5), 0, 1000];
        let found = moves_beside_pool("", 0, |number| (bytes(number), [0; 4]));
        assert_eq!(found, [(2, 3), (5, 1), (9, 3)]);
    }

    #[test]
    fn an_eviction_that_fails_is_tried_again_after_a_pause() {
        let layout = layout(&[("pool.p.cores", "7")]);
        let mut affinity = Affinity::new(ShardId(3), Duration::ZERO);
        let times = [Duration::ZERO, EVICTION_PAUSE / 2, EVICTION_PAUSE];
        let attempts = times.map(|now| affinity.evict(at(&layout, ShardId(3)), 0, now));
        assert_eq!(attempts, [Some(ShardId(0)), None, Some(ShardId(0))]);
    }

    #[test]
    fn a_connection_stops_following_an_owner_that_keeps_changing() {
        let changing_every = |period: u32| {
            moves(4000, |number, _| match (number - 1) / period % 2 {
                0 => ([0, 1, 0], [0; 3]),
                _ => ([0, 0, 1], [0; 3]),
            })
        };
        assert_eq!(changing_every(1), []);
        assert_eq!(changing_every(8), [(2, 1), (12, 2), (24, 1)]);
    }

    #[test]
    fn a_connection_that_saturates_its_owner_returns_and_tries_ever_more_rarely() {
        let found = moves(600, |_, here| match here {
            0 => ([0, 1, 0], [30, 40, 0]),
            _ => ([0, 1, 0], [0, 100, 0]),
        });
        let (windows, shards): (Vec<_>, Vec<_>) = found.into_iter().unzip();
        assert_eq!(windows, [2, 4, 12, 14, 46, 48, 176, 178]);
        assert_eq!(shards, [1, 0, 1, 0, 1, 0, 1, 0]);
    }

    #[test]
    fn the_backoff_ends_after_a_long_stay() {
        let found = moves(10_000, |number, _| match number {
            ..=9_000 => ([0, 1, 0], [0; 3]),
            _ => ([0, 0, 1], [0; 3]),
        });
        assert_eq!(found, [(2, 1), (9_002, 2)]);
    }
}

//! Which core should serve a client's connection. Pure; times are monotonic.
//!
//! A connection moves to the core that owns most of its produce and fetch bytes, which saves a call between cores for
//! each request. Many connections of one partition can overload its owner with their sockets and TLS, so a connection
//! avoids a busy core, and returns from a saturated one to the core that accepted it.

use std::time::Duration;

use crate::base::ShardId;

/// Traffic is judged in windows that last this long and have this many requests with records, at least. With fewer
/// requests, a producer that picks partitions at random would seem to have one owner.
const WINDOW_MIN: Duration = Duration::from_millis(250);
const WINDOW_REQUESTS_MIN: u32 = 32;

/// The share of a window's bytes that makes a core the connection's owner.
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

/// The state of one connection. It moves with it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Affinity {
    accepted_by: ShardId,
    window_start: Duration,
    /// The destination that the last windows agree on, and their number.
    streak: Option<(ShardId, u32)>,
    attempts: u32,
    attempted_at: Duration,
}

impl Affinity {
    pub fn new(accepted_by: ShardId, now: Duration) -> Self {
        Self {
            accepted_by,
            window_start: now,
            streak: None,
            attempts: 0,
            attempted_at: now,
        }
    }

    pub fn is_window_complete(&self, requests: u32, now: Duration) -> bool {
        requests >= WINDOW_REQUESTS_MIN && now >= self.window_start + WINDOW_MIN
    }

    /// Ends a window, whose `bytes` are by owner. Returns where the connection should move now; that counts as an
    /// attempt, whatever comes of it.
    pub fn end_window(
        &mut self,
        here: ShardId,
        bytes: &[u64],
        busy_percent: impl Fn(ShardId) -> u8,
        now: Duration,
    ) -> Option<ShardId> {
        self.window_start = now;
        if now >= self.attempted_at + BACKOFF_RESET {
            self.attempts = 0;
        }
        let streak = self.streak.take();
        let (to, windows_min) = self.destination(here, bytes, busy_percent)?;
        let windows = 1 + streak.filter(|it| it.0 == to).map_or(0, |it| it.1);
        if windows < windows_min {
            self.streak = Some((to, windows));
            return None;
        }
        self.attempts = (self.attempts + 1).min(DOUBLINGS_MAX);
        self.attempted_at = now;
        Some(to)
    }

    /// Where one window would put the connection, and how many have to agree.
    fn destination(
        &self,
        here: ShardId,
        bytes: &[u64],
        busy_percent: impl Fn(ShardId) -> u8,
    ) -> Option<(ShardId, u32)> {
        let busy_here = busy_percent(here);
        if busy_here >= SATURATED_PERCENT
            && busy_here.saturating_sub(busy_percent(self.accepted_by)) >= RETURN_GAP_PERCENT
        {
            return Some((self.accepted_by, WINDOWS_MIN));
        }
        let owner = main_owner(bytes).filter(|owner| *owner != here)?;
        let busy = busy_percent(owner);
        let has_capacity =
            busy < BUSY_PERCENT || busy.saturating_sub(busy_here) <= EVEN_GAP_PERCENT;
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

    /// Runs a connection that shard 0 accepted. `window` gives the bytes by owner and how busy each shard is, from the
    /// window's number and the connection's shard. Returns the moves as window and destination.
    fn moves(windows: u32, window: impl Fn(u32, u16) -> ([u64; 3], [u8; 3])) -> Vec<(u32, u16)> {
        let mut here = ShardId(0);
        let mut affinity = Affinity::new(here, Duration::ZERO);
        let mut moves = Vec::new();
        for number in 1..=windows {
            let (bytes, busy) = window(number, here.0);
            let busy = |shard: ShardId| busy[usize::from(shard.0)];
            if let Some(to) = affinity.end_window(here, &bytes, busy, WINDOW_MIN * number) {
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
        assert!(affinity.is_window_complete(WINDOW_REQUESTS_MIN, WINDOW_MIN));
        assert!(!affinity.is_window_complete(WINDOW_REQUESTS_MIN - 1, BACKOFF_RESET));
        assert!(!affinity.is_window_complete(u32::MAX, WINDOW_MIN / 2));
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

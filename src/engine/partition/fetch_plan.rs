//! Decides when a follower fetches. Each partition has one outstanding fetch, which is sent again after its response is
//! applied. The follower also reports its progress after each flush.

use std::time::Duration;

use super::replication::Position;
use ringmain_base::LeaderEpoch;

/// The broker's value for [`FetchSettings::pipelined_bytes_min`].
pub const PIPELINED_BYTES_MIN: usize = 64 << 10;
/// The first backoff after a failure. The usual cause is that the leader has not yet learned of its election.
const BACKOFF_MIN: Duration = Duration::from_millis(5);

#[derive(Debug, Clone, Copy)]
pub struct FetchSettings {
    /// `replica.fetch.backoff.ms`.
    pub backoff_max: Duration,
    /// After a smaller response, the next fetch waits for the flush, so that it shares a message with the progress
    /// report.
    pub pipelined_bytes_min: usize,
}

impl FetchSettings {
    /// Returns the backoff before reconnecting. The time that the failed connection `lasted` is first subtracted from
    /// the `previous` backoff.
    pub fn reconnect_backoff(&self, previous: Duration, lasted: Duration) -> Duration {
        self.doubled(previous.saturating_sub(lasted))
    }

    fn doubled(&self, backoff: Duration) -> Duration {
        (2 * backoff).min(self.backoff_max).max(BACKOFF_MIN)
    }
}

/// The fetch state for one partition and one leader node.
#[derive(Debug, Default)]
pub struct FetchPlan {
    /// The leader epoch of the fetch that is outstanding.
    fetching: Option<LeaderEpoch>,
    sent: Option<Position>,
    backoff: Duration,
    is_backing_off: bool,
}

/// What to send with the follower's position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Update {
    Fetch,
    Progress,
}

/// A response that the replica has applied.
#[derive(Debug, Clone, Copy)]
pub struct Applied {
    /// The leader epoch of the corresponding fetch.
    pub leader_epoch: LeaderEpoch,
    pub batch_bytes: usize,
    pub is_ok: bool,
    /// The replica's position after applying the response.
    pub position: Option<Position>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// Poll now.
    Fetch,
    /// Do not poll. The flush wakes the partition; if it hangs, the next tick does.
    AwaitFlush,
    /// Poll now to report progress, and call [`FetchPlan::handle_retry_due`] after this time.
    RetryAfter(Duration),
    /// The response does not belong to the outstanding fetch.
    Ignore,
}

impl FetchPlan {
    /// Returns the update to send to the leader, if any. `passes_throttle` is called only if a fetch would be sent.
    pub fn poll(
        &mut self,
        position: Position,
        passes_throttle: impl FnOnce() -> bool,
    ) -> Option<Update> {
        let has_changed = self.sent.replace(position) != Some(position);
        let epoch = Some(position.leader_epoch);
        if self.fetching != epoch && !self.is_backing_off && passes_throttle() {
            self.fetching = epoch;
            return Some(Update::Fetch);
        }
        has_changed.then_some(Update::Progress)
    }

    pub fn handle_applied(&mut self, applied: Applied, settings: &FetchSettings) -> Next {
        if self.fetching != Some(applied.leader_epoch) {
            return Next::Ignore;
        }
        self.fetching = None;
        if !applied.is_ok {
            self.backoff = settings.doubled(self.backoff);
            self.is_backing_off = true;
            return Next::RetryAfter(self.backoff);
        }
        self.backoff = Duration::ZERO;
        let is_small = (1..settings.pipelined_bytes_min).contains(&applied.batch_bytes);
        match applied.position {
            Some(position) if is_small && position.flushed < position.end.offset => {
                Next::AwaitFlush
            }
            _ => Next::Fetch,
        }
    }

    /// Ends the backoff. The caller must poll afterwards.
    pub fn handle_retry_due(&mut self) {
        self.is_backing_off = false;
    }

    /// Forgets the outstanding fetch. The caller must poll once there is a new connection.
    pub fn handle_disconnected(&mut self) {
        self.fetching = None;
    }
}

#[cfg(test)]
mod tests {
    use super::Update::{Fetch, Progress};
    use super::*;
    use crate::partition::replication::Need;
    use ringmain_base::Offset;
    use ringmain_cluster::reports::LogEnd;

    const SETTINGS: FetchSettings = FetchSettings {
        backoff_max: ms(30),
        pipelined_bytes_min: 100,
    };

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// The log ends at offset 9.
    fn position(epoch: i32, flushed: i64) -> Position {
        Position {
            leader_epoch: LeaderEpoch(epoch),
            end: LogEnd {
                epoch: LeaderEpoch(0),
                offset: Offset(9),
            },
            flushed: Offset(flushed),
            saved_log_start: Offset::ZERO,
            watermarks: None,
            copy_began_at: None,
            need: Need::Batches,
        }
    }

    /// With a fetch outstanding in epoch 1, flushed up to offset 5.
    fn fetching() -> FetchPlan {
        let mut plan = FetchPlan::default();
        assert_eq!(plan.poll(position(1, 5), || true), Some(Fetch));
        plan
    }

    fn respond(plan: &mut FetchPlan, is_ok: bool) -> Next {
        let applied = Applied {
            leader_epoch: LeaderEpoch(1),
            batch_bytes: 0,
            is_ok,
            position: None,
        };
        plan.handle_applied(applied, &SETTINGS)
    }

    #[test]
    fn one_fetch_is_outstanding_and_progress_is_always_reported() {
        let events = |plan: &mut FetchPlan, names: &[&str]| {
            for name in names {
                match *name {
                    "answered" | "failed" => _ = respond(plan, *name == "answered"),
                    "retry due" => plan.handle_retry_due(),
                    "disconnected" => plan.handle_disconnected(),
                    other => unreachable!("{other}"),
                }
            }
        };
        // Events, leader epoch, flushed offset, the throttle's result if it may be called, and the update.
        for row in [
            (&[][..], 1, 5, None, None),
            (&[], 1, 9, None, Some(Progress)),
            (&[], 2, 5, Some(true), Some(Fetch)),
            (&["answered"], 1, 5, Some(true), Some(Fetch)),
            (&["answered"], 1, 5, Some(false), None),
            (&["answered"], 1, 9, Some(false), Some(Progress)),
            (&["disconnected"], 1, 5, Some(true), Some(Fetch)),
            (&["failed"], 1, 5, None, None),
            (&["failed"], 2, 5, None, Some(Progress)),
            (&["failed", "disconnected"], 1, 5, None, None),
            (&["failed", "retry due"], 1, 5, Some(true), Some(Fetch)),
        ] {
            let (names, epoch, flushed, throttle, expected) = row;
            let mut plan = fetching();
            events(&mut plan, names);
            let throttle = || throttle.unwrap_or_else(|| panic!("the throttle is asked: {row:?}"));
            let position = position(epoch, flushed);
            assert_eq!(plan.poll(position, throttle), expected, "{row:?}");
            assert_eq!(plan.poll(position, || false), None, "{row:?}");
        }
    }

    #[test]
    fn only_a_small_append_waits_for_its_flush() {
        // The response's epoch, bytes and success, the flushed offset afterwards, and the result.
        for row in [
            (1, 1, true, Some(5), Next::AwaitFlush),
            (1, 99, true, Some(5), Next::AwaitFlush),
            (1, 100, true, Some(5), Next::Fetch),
            (1, 0, true, Some(5), Next::Fetch),
            (1, 99, true, Some(9), Next::Fetch),
            (1, 99, true, None, Next::Fetch),
            (1, 99, false, Some(5), Next::RetryAfter(ms(5))),
            (0, 99, true, Some(9), Next::Ignore),
            (0, 99, false, Some(9), Next::Ignore),
        ] {
            let (epoch, batch_bytes, is_ok, flushed, expected) = row;
            let applied = Applied {
                leader_epoch: LeaderEpoch(epoch),
                batch_bytes,
                is_ok,
                position: flushed.map(|flushed| position(1, flushed)),
            };
            let next = fetching().handle_applied(applied, &SETTINGS);
            assert_eq!(next, expected, "{row:?}");
        }
    }

    #[test]
    fn the_backoff_doubles_up_to_its_limit_until_a_fetch_succeeds() {
        let mut plan = fetching();
        for pause_ms in [Some(5), Some(10), Some(20), Some(30), None, Some(5)] {
            let expected = pause_ms.map_or(Next::Fetch, |it| Next::RetryAfter(ms(it)));
            assert_eq!(respond(&mut plan, pause_ms.is_none()), expected);
            plan.handle_retry_due();
            assert_eq!(plan.poll(position(1, 5), || true), Some(Fetch));
        }
    }

    #[test]
    fn a_connection_that_lasted_shortens_the_pause_before_the_next() {
        // The previous backoff, the connection's lifetime, and the next backoff.
        for row in [
            (0, 0, 5),
            (10, 0, 20),
            (20, 0, 30),
            (30, 22, 16),
            (30, 99, 5),
        ] {
            let backoff = SETTINGS.reconnect_backoff(ms(row.0), ms(row.1));
            assert_eq!(backoff, ms(row.2), "{row:?}");
        }
    }
}

//! Decides whether a core's disk has time for write-back that nothing forces.

use std::time::Duration;

/// Write-back waits for so many ticks without overload, in which the core moved less than so many bytes each.
const QUIET_TICKS_MIN: u32 = 3;
const QUIET_BYTES_MAX: u64 = 64 << 20;

/// So many commit groups in a tick are a steady load. So are fewer that took this long: write-back can slow a load down until
/// it never reaches that count.
const STEADY_GROUPS_MIN: u64 = 100;
const STEADY_WRITE_TIME_MIN: Duration = Duration::from_millis(250);

/// Each group of a steady load would wait behind write-back, so every core of that disk takes only so many bytes per tick.
const TRICKLE_BYTES: u64 = 2 << 20;

/// Requests queue for as long as write-back runs. With larger steps, it would take the bytes of several ticks at once.
const TRICKLE_STEP_BYTES: u32 = 1 << 20;

/// Forced write-back counts against the limit too, but only so much of it is paid for later.
const DEBT_BYTES_MAX: u64 = 16 << 20;

/// A steady load throttles for so many ticks, because a core may tick twice between two ticks of another.
const THROTTLED_TICKS: u32 = 2;

/// What a core's commit log has written since startup.
#[derive(Debug, Clone, Copy, Default)]
pub struct Commits {
    pub groups: u64,
    pub write_time: Duration,
}

/// What a core has done since startup.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Totals {
    pub commits: Commits,
    /// Written to segments by appends, and fetched from the backlog.
    pub moved_bytes: u64,
    pub written_back_bytes: u64,
    /// The ticks with a [steady](Slack::is_steady) load, of all cores of the disk, including this tick.
    pub steady_ticks: u64,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Slack {
    at_tick: Totals,
    quiet_ticks: u32,
    throttled_ticks_left: u32,
    /// Under a steady load, write-back stops at this total.
    limit: Option<u64>,
}

impl Slack {
    pub fn tick(&mut self, totals: Totals, is_overloaded: bool) {
        let is_busy = totals.moved_bytes - self.at_tick.moved_bytes > QUIET_BYTES_MAX;
        self.quiet_ticks = match is_overloaded || is_busy {
            true => 0,
            false => self.quiet_ticks.saturating_add(1),
        };
        self.throttled_ticks_left = match totals.steady_ticks > self.at_tick.steady_ticks {
            true => THROTTLED_TICKS,
            false => self.throttled_ticks_left.saturating_sub(1),
        };
        // A step may pass the limit, and the next ticks pay for it. Nothing is saved up.
        let paid = (self.limit.unwrap_or(u64::MAX)).min(totals.written_back_bytes);
        let paid = paid.max(totals.written_back_bytes.saturating_sub(DEBT_BYTES_MAX));
        self.limit = (self.throttled_ticks_left > 0).then(|| paid + TRICKLE_BYTES);
        self.at_tick = totals;
    }

    /// Whether this core has had a steady load since the last tick.
    pub fn is_steady(&self, commits: Commits) -> bool {
        let before = self.at_tick.commits;
        commits.groups - before.groups >= STEADY_GROUPS_MIN
            || commits.write_time >= before.write_time + STEADY_WRITE_TIME_MIN
    }

    pub fn throttled_step_bytes(&self) -> Option<u32> {
        self.limit.map(|_| TRICKLE_STEP_BYTES)
    }

    pub fn allows_write_back(&self, commits: Commits, written_back_bytes: u64) -> bool {
        self.quiet_ticks >= QUIET_TICKS_MIN
            && match self.limit {
                Some(limit) => written_back_bytes < limit,
                None => !self.is_steady(commits),
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commits(groups: u64, micros_each: u64) -> Commits {
        let write_time = Duration::from_micros(groups * micros_each);
        Commits { groups, write_time }
    }

    /// The mebibytes that steps of ten write back in so many ticks, at most a hundred per tick.
    fn written_back(ticks: u32, load: Commits, moved_bytes: u64, is_overloaded: bool) -> u64 {
        let (mut slack, mut totals) = (Slack::default(), Totals::default());
        for _ in 0..ticks {
            totals.commits.groups += load.groups;
            totals.commits.write_time += load.write_time;
            totals.moved_bytes += moved_bytes;
            totals.steady_ticks += u64::from(slack.is_steady(totals.commits));
            slack.tick(totals, is_overloaded);
            for _ in 0..10 {
                if slack.allows_write_back(totals.commits, totals.written_back_bytes) {
                    totals.written_back_bytes += 10 << 20;
                }
            }
        }
        totals.written_back_bytes >> 20
    }

    #[test]
    fn write_back_runs_when_idle_trickles_beside_small_appends_and_stops_under_load() {
        let light = commits(10, 5_000);
        assert_eq!(written_back(2, Commits::default(), 0, false), 0);
        assert_eq!(written_back(52, light, 1 << 20, false), 5_000);
        assert_eq!(written_back(52, commits(3_000, 20), 1 << 20, false), 100);
        assert_eq!(written_back(52, light, 100 << 20, false), 0);
        assert_eq!(written_back(52, light, 0, true), 0);
    }

    #[test]
    fn few_groups_that_wait_for_the_disk_throttle_write_back() {
        assert_eq!(written_back(52, commits(70, 13_000), 1 << 20, false), 100);
    }

    #[test]
    fn a_load_that_begins_between_two_ticks_stops_write_back_at_once() {
        let mut slack = Slack::default();
        (0..3).for_each(|_| slack.tick(Totals::default(), false));
        assert!(slack.allows_write_back(commits(STEADY_GROUPS_MIN - 1, 20), 1 << 30));
        assert!(!slack.allows_write_back(commits(STEADY_GROUPS_MIN, 20), 1 << 30));
        assert!(!slack.allows_write_back(commits(10, 25_000), 1 << 30));
    }

    #[test]
    fn throttled_write_back_resumes_soon_after_a_large_forced_one() {
        let (mut slack, mut totals) = (Slack::default(), Totals::default());
        let mut tick = |written_back_bytes| {
            totals.steady_ticks += 1;
            totals.written_back_bytes = written_back_bytes;
            slack.tick(totals, false);
            slack.allows_write_back(totals.commits, written_back_bytes)
        };
        assert_eq!([0; 3].map(&mut tick), [false, false, true]);
        assert_eq!((1..100).find(|_| tick(10 << 30)), Some(9));
    }

    #[test]
    fn an_idle_core_is_throttled_until_the_load_of_another_has_ended() {
        let (mut slack, mut totals) = (Slack::default(), Totals::default());
        (0..3).for_each(|_| slack.tick(totals, false));
        let is_unthrottled = [0, 1, 1, 3, 3, 3].map(|steady_ticks| {
            totals.steady_ticks = steady_ticks;
            slack.tick(totals, false);
            let is_unthrottled = slack.allows_write_back(totals.commits, TRICKLE_BYTES);
            assert_eq!(slack.throttled_step_bytes().is_none(), is_unthrottled);
            is_unthrottled
        });
        assert_eq!(is_unthrottled, [true, false, false, false, false, true]);
    }
}

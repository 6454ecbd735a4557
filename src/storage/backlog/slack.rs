//! Decides whether a core's disk has time for write-back that nothing forces.

/// Write-back waits for so many ticks without overload, in which the core moved less than so many bytes each.
const QUIET_TICKS_MIN: u32 = 3;
const QUIET_BYTES_MAX: u64 = 64 << 20;

/// So many commit groups in a tick are a steady load. Each of them would wait behind write-back, which then takes only so
/// many bytes per tick: under a hundredth of a disk's time.
const STEADY_GROUPS_MIN: u64 = 100;
const TRICKLE_BYTES: u64 = 2 << 20;

/// What a core has done since startup.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Totals {
    pub groups: u64,
    /// Written to segments by appends, and fetched from the backlog.
    pub moved_bytes: u64,
    pub written_back_bytes: u64,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Slack {
    at_tick: Totals,
    quiet_ticks: u32,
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
        // A step may pass the limit, and the next ticks pay for it. Nothing is saved up.
        let paid = (self.limit.unwrap_or(u64::MAX)).min(totals.written_back_bytes);
        self.limit = self.is_steady(totals.groups).then(|| paid + TRICKLE_BYTES);
        self.at_tick = totals;
    }

    fn is_steady(&self, groups: u64) -> bool {
        groups - self.at_tick.groups >= STEADY_GROUPS_MIN
    }

    pub fn allows_write_back(&self, groups: u64, written_back_bytes: u64) -> bool {
        self.quiet_ticks >= QUIET_TICKS_MIN
            && match self.limit {
                Some(limit) => written_back_bytes < limit,
                None => !self.is_steady(groups),
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The mebibytes that steps of ten write back in so many ticks, at most a hundred per tick.
    fn written_back(ticks: u32, groups: u64, moved_bytes: u64, is_overloaded: bool) -> u64 {
        let (mut slack, mut totals) = (Slack::default(), Totals::default());
        for _ in 0..ticks {
            totals.groups += groups;
            totals.moved_bytes += moved_bytes;
            slack.tick(totals, is_overloaded);
            for _ in 0..10 {
                if slack.allows_write_back(totals.groups, totals.written_back_bytes) {
                    totals.written_back_bytes += 10 << 20;
                }
            }
        }
        totals.written_back_bytes >> 20
    }

    #[test]
    fn write_back_runs_when_idle_trickles_beside_small_appends_and_stops_under_load() {
        assert_eq!(written_back(2, 0, 0, false), 0);
        assert_eq!(written_back(52, 10, 1 << 20, false), 5_000);
        assert_eq!(written_back(52, 3_000, 1 << 20, false), 100);
        assert_eq!(written_back(52, 10, 100 << 20, false), 0);
        assert_eq!(written_back(52, 10, 0, true), 0);
    }

    #[test]
    fn a_load_that_begins_between_two_ticks_stops_write_back_at_once() {
        let mut slack = Slack::default();
        (0..3).for_each(|_| slack.tick(Totals::default(), false));
        assert!(slack.allows_write_back(STEADY_GROUPS_MIN - 1, 1 << 30));
        assert!(!slack.allows_write_back(STEADY_GROUPS_MIN, 1 << 30));
    }
}

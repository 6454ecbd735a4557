//! How fast a replica is being copied, or what the copy waits for.
//!
//! Each broker measures its own replicas with a [`Meter`]. The controller, the commands and the console all judge those
//! measurements with [`Transfer::pace`], so that they agree.

use std::fmt;
use std::time::Duration;

use ringmain_protocol::dir_details::{ReplicaActivity, Throttling};

/// A rate is the mean over one to two of these windows.
const WINDOW: Duration = Duration::from_secs(10);
const MEASURED_AFTER: Duration = Duration::from_secs(2);
/// A copy that has received nothing for this long is stalled, unless a throttle explains it.
const STALL_SECONDS: u64 = 5;
/// The same limit if the leader is known to be damaged.
const DAMAGE_SECONDS: u64 = 2;
/// For each copy that waits at a throttle, about this many bytes may pass before the last one gets its turn.
const TURN_BYTES: u64 = 8 << 20;

/// Turns the readings of a replica's counter of appended bytes into a rate.
#[derive(Debug, Clone, Copy)]
pub struct Meter {
    /// The readings at the start of the former and of the present window.
    windows: [(Duration, u64); 2],
    last: (Duration, u64),
    appended_at: Duration,
}

impl Meter {
    pub fn new(now: Duration, total_bytes: u64) -> Self {
        Self {
            windows: [(now, total_bytes); 2],
            last: (now, total_bytes),
            appended_at: now,
        }
    }

    pub fn record(&mut self, now: Duration, total_bytes: u64) {
        if total_bytes < self.last.1 {
            *self = Self::new(now, total_bytes);
        } else if total_bytes > self.last.1 {
            self.appended_at = now;
        }
        self.last = (now, total_bytes);
        if now >= self.windows[1].0 + WINDOW {
            self.windows = [self.windows[1], self.last];
        }
    }

    /// Sets only the rate and the idle time.
    pub fn activity(&self) -> ReplicaActivity {
        let ((since, base), (now, total)) = (self.windows[0], self.last);
        let elapsed = now.saturating_sub(since);
        let rate = || ((total - base) as f64 / elapsed.as_secs_f64()).ceil() as u64;
        ReplicaActivity {
            bytes_per_second: (elapsed >= MEASURED_AFTER).then(rate),
            idle_seconds: now.saturating_sub(self.appended_at).as_secs(),
            ..ReplicaActivity::default()
        }
    }
}

/// The copy of a partition to one new replica.
#[derive(Debug, Clone, Copy)]
pub struct Transfer {
    /// Its id and its measurement. `None` if the partition has no leader.
    pub leader: Option<(i32, ReplicaActivity)>,
    pub destination: i32,
    pub is_up: bool,
    pub is_full: bool,
    /// The default if the destination has not reported any.
    pub activity: ReplicaActivity,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pace {
    pub bytes_per_second: u64,
    /// By how much the copy is faster than the partition's producers. Never 0.
    pub gain_per_second: u64,
}

/// Why the end of a move cannot be estimated. The numbers are node ids. The most serious cause sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    DiskSpace(i32),
    Leader,
    Node(i32),
    Damage(i32),
    Stalled(i32),
    Resume,
    Throttle,
    Producers,
    /// All new replicas are in sync, but the old ones cannot be removed yet.
    InSyncReplicas,
    /// A move between a node's disks has not begun, since only a few run at a time.
    Turn,
    Measurement,
}

impl Transfer {
    pub fn pace(&self) -> Result<Pace, Wait> {
        let (own, node) = (self.activity, self.destination);
        let (leader, source) = self.leader.ok_or(Wait::Leader)?;
        let throttlings = [own.throttling, source.throttling].into_iter().flatten();
        let limit = throttlings.clone().map(|it| it.bytes_per_second).min();
        let share = throttlings.map(fair_share).min();
        let turn_seconds = share.map_or(0, |it| TURN_BYTES / it);
        match () {
            () if !self.is_up => return Err(Wait::Node(node)),
            () if self.is_full => return Err(Wait::DiskSpace(node)),
            () if own.is_paused => return Err(Wait::Resume),
            () if limit == Some(0) => return Err(Wait::Throttle),
            () if source.is_damaged && own.idle_seconds >= DAMAGE_SECONDS => {
                return Err(Wait::Damage(leader));
            }
            () if own.idle_seconds >= STALL_SECONDS + turn_seconds => {
                return Err(Wait::Stalled(node));
            }
            () => {}
        }
        // Under a low throttle, a copy gets a whole fetch at once and then nothing for longer than the meter's window.
        let bytes_per_second = match (own.bytes_per_second, share.zip(limit)) {
            (Some(measured), Some((share, limit))) => measured.max(share).min(limit),
            (None, Some((share, _))) => share,
            (Some(0) | None, None) => return Err(Wait::Measurement),
            (Some(measured), None) => measured,
        };
        match bytes_per_second.saturating_sub(source.bytes_per_second.unwrap_or(0)) {
            0 => Err(Wait::Producers),
            gain_per_second => Ok(Pace {
                bytes_per_second,
                gain_per_second,
            }),
        }
    }
}

fn fair_share(throttling: Throttling) -> u64 {
    (throttling.bytes_per_second / throttling.copies.max(1)).max(1)
}

impl Wait {
    /// Whether the copy is stopped by a fault of its own, so that other copies should go ahead.
    pub fn is_fault(self) -> bool {
        match self {
            Self::DiskSpace(_) | Self::Leader | Self::Node(_) => true,
            Self::Damage(_) | Self::Stalled(_) => true,
            Self::Resume | Self::Throttle | Self::Producers => false,
            Self::InSyncReplicas | Self::Turn | Self::Measurement => false,
        }
    }

    /// As in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::DiskSpace(_) => "disk_space",
            Self::Leader => "leader",
            Self::Node(_) => "node",
            Self::Damage(_) => "damage",
            Self::Stalled(_) => "stalled",
            Self::Resume => "resume",
            Self::Throttle => "throttle",
            Self::Producers => "producers",
            Self::InSyncReplicas => "in_sync_replicas",
            Self::Turn => "turn",
            Self::Measurement => "measurement",
        }
    }
}

/// A phrase whose subject is the move.
impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiskSpace(node) => write!(f, "waits for space on the full disk of node {node}"),
            Self::Leader => f.write_str("waits for a leader to copy from"),
            Self::Node(node) => write!(f, "waits for node {node}, which does not respond"),
            Self::Damage(node) => write!(
                f,
                "waits for the repair of a damaged or missing segment on node {node}"
            ),
            Self::Stalled(node) => write!(
                f,
                "waits for node {node}, which copies nothing; see the nodes' logs"
            ),
            Self::Resume => f.write_str("waits for `ringmain cluster reassignments --resume`"),
            Self::Throttle => f.write_str("waits for a throttle above 0"),
            Self::Producers => {
                f.write_str("waits for a higher rate: producers write faster than it copies")
            }
            Self::InSyncReplicas => {
                f.write_str("waits for enough of its replicas to be in sync and intact")
            }
            Self::Turn => f.write_str("waits for the node's earlier moves between disks"),
            Self::Measurement => f.write_str("waits for a measurement of its rate"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_meter_forgets_old_appends_and_counts_the_idle_time() {
        let mut meter = Meter::new(Duration::ZERO, 500);
        let mut at = |second, total_bytes| {
            meter.record(Duration::from_secs(second), total_bytes);
            let activity = meter.activity();
            (activity.bytes_per_second, activity.idle_seconds)
        };
        assert_eq!(at(1, 600), (None, 0));
        assert_eq!(at(2, 700), (Some(100), 0));
        assert_eq!(at(10, 700), (Some(20), 8));
        assert_eq!(at(20, 700), (Some(0), 18));
        assert_eq!(at(21, 0), (None, 0));
    }

    #[test]
    fn a_copy_has_a_pace_or_waits_for_something() {
        let at = |rate, idle_seconds| ReplicaActivity {
            bytes_per_second: Some(rate),
            idle_seconds,
            ..ReplicaActivity::default()
        };
        let throttled = |bytes_per_second, copies| ReplicaActivity {
            throttling: Some(Throttling {
                bytes_per_second,
                copies,
            }),
            ..at(0, 0)
        };
        let (quiet, unknown) = (at(0, 99), ReplicaActivity::default());
        let damaged = ReplicaActivity {
            is_damaged: true,
            ..quiet
        };
        for (source, own, expected) in [
            (quiet, at(900, 0), Ok(900)),
            (at(400, 0), at(900, 0), Ok(500)),
            (at(900, 0), at(900, 0), Err(Wait::Producers)),
            (unknown, unknown, Err(Wait::Measurement)),
            (quiet, at(900, 5), Err(Wait::Stalled(2))),
            (damaged, at(900, 0), Ok(900)),
            (damaged, at(900, 2), Err(Wait::Damage(1))),
            (throttled(1_000, 1), at(500_000, 1), Ok(1_000)),
            (throttled(1_000, 2), at(0, 900), Ok(500)),
            (throttled(1_000, 2), at(750, 0), Ok(750)),
            (throttled(10 << 20, 2), at(0, 9), Err(Wait::Stalled(2))),
            (throttled(0, 1), at(0, 900), Err(Wait::Throttle)),
        ] {
            let transfer = Transfer {
                leader: Some((1, source)),
                destination: 2,
                is_up: true,
                is_full: false,
                activity: own,
            };
            let gain = transfer.pace().map(|it| it.gain_per_second);
            assert_eq!(gain, expected, "{transfer:?}");
        }
    }
}

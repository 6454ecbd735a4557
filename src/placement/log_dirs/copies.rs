//! What this node measures of its replicas of the partitions that are being reassigned. The shards' throttles and a
//! monitor write it. DescribeLogDirs and the reports to the controller read it.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use ringmain_base::sync::lock;
use ringmain_base::{NodeId, PartitionKey};
use ringmain_cluster::balancing::progress::Meter;
use ringmain_protocol::dir_details::{ReplicaActivity, Throttling};

/// How often a throttle says which copies it holds back, and how often the monitor reads the replicas.
pub const INTERVAL: Duration = Duration::from_secs(1);
/// A throttle's statement is valid for this long.
const HELD_AGE_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub struct Copies {
    replicas: Mutex<BTreeMap<PartitionKey, Measured>>,
    /// By partition and follower: the throttle that has held the copy back, and when.
    held: Mutex<BTreeMap<(PartitionKey, NodeId), (HeldBy, Duration)>>,
}

/// One of the node's four throttles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct HeldBy {
    pub is_sending: bool,
    pub is_automatic: bool,
    pub bytes_per_second: u64,
}

/// The state of a replica at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    pub key: PartitionKey,
    pub leader: NodeId,
    pub is_paused: bool,
    /// The log end offset, and the bytes that the replica has received in total. `None` if it is not open.
    pub position: Option<(i64, u64)>,
    pub is_damaged: bool,
}

#[derive(Debug)]
struct Measured {
    last: Reading,
    meter: Meter,
    throttling: Option<Throttling>,
}

impl Copies {
    /// Records that these copies have spent most of the last [`INTERVAL`] waiting at a throttle.
    pub fn record_held(
        &self,
        keys: impl Iterator<Item = PartitionKey>,
        follower: NodeId,
        throttle: HeldBy,
        now: Duration,
    ) {
        lock(&self.held).extend(keys.map(|key| ((key, follower), (throttle, now))));
    }

    /// Takes a reading of each replica whose partition is being reassigned, and forgets all others.
    pub fn record(&self, readings: &[Reading], now: Duration) {
        let throttlings = self.throttlings(now);
        let replicas = &mut *lock(&self.replicas);
        let mut former = std::mem::take(replicas);
        for &reading in readings {
            let former = former.remove(&reading.key);
            let known = former.as_ref().and_then(|it| it.last.position);
            // A replica may receive the same batches again and again, and fail to append them.
            let has_moved = |it: &(i64, u64)| known.is_none_or(|known| known.0 != it.0);
            let position = reading.position.filter(has_moved).or(known);
            // The time that a copy has spent paused or without a leader must not count as a stall afterwards.
            let phase = |it: &Reading| (it.leader, it.is_paused);
            let former = former.filter(|it| phase(&it.last) == phase(&reading));
            // The counter of a replica that the node has had before does not begin at 0.
            let former = former.filter(|_| known.is_some() == position.is_some());
            let total = position.map_or(0, |it| it.1);
            let mut meter = former.map_or(Meter::new(now, total), |it| it.meter);
            meter.record(now, total);
            let measured = Measured {
                last: Reading {
                    position,
                    ..reading
                },
                meter,
                throttling: throttlings.get(&reading.key).copied(),
            };
            replicas.insert(reading.key, measured);
        }
    }

    fn throttlings(&self, now: Duration) -> BTreeMap<PartitionKey, Throttling> {
        let mut held = lock(&self.held);
        held.retain(|_, (_, at)| now <= *at + HELD_AGE_MAX);
        let mut counts = [[0; 2]; 2];
        for (throttle, _) in held.values() {
            counts[usize::from(throttle.is_sending)][usize::from(throttle.is_automatic)] += 1;
        }
        let throttlings = held.iter().map(|((key, _), (throttle, _))| {
            let throttling = Throttling {
                bytes_per_second: throttle.bytes_per_second,
                copies: counts[usize::from(throttle.is_sending)]
                    [usize::from(throttle.is_automatic)],
            };
            (*key, throttling)
        });
        throttlings.collect()
    }

    /// The default until the replica's first reading.
    pub fn activity(&self, key: PartitionKey) -> ReplicaActivity {
        let replicas = lock(&self.replicas);
        let activity = replicas.get(&key).map(|it| ReplicaActivity {
            throttling: it.throttling,
            is_damaged: it.last.is_damaged,
            is_paused: it.last.is_paused,
            ..it.meter.activity()
        });
        activity.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_base::TopicId;

    #[test]
    fn only_appends_are_progress_a_pause_is_no_stall_and_a_throttle_expires() {
        let key = |partition| PartitionKey {
            topic_id: TopicId::ZERO,
            partition,
        };
        let copies = Copies::default();
        let read = |second, is_paused| {
            let reading = Reading {
                key: key(0),
                leader: NodeId(1),
                is_paused,
                position: Some((7, 1_000 * second)),
                is_damaged: false,
            };
            copies.record(&[reading], Duration::from_secs(second));
            let activity = copies.activity(key(0));
            (
                activity.idle_seconds,
                activity.throttling.map(|it| it.copies),
            )
        };
        let throttle = HeldBy {
            is_sending: false,
            is_automatic: true,
            bytes_per_second: 1_000,
        };
        copies.record_held((0..2).map(key), NodeId(2), throttle, Duration::ZERO);
        assert_eq!(read(1, true), (0, Some(2)));
        assert_eq!(read(60, true), (59, None));
        assert_eq!(read(61, false), (0, None));
    }
}

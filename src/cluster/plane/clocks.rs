//! The cluster's time: the median of the nodes' wall clocks, or the earlier of the two in the middle. So a minority of
//! clocks cannot move it forward.
//!
//! Every message of the quorum has its sender's clock. The quorum's leader hears from all nodes and takes the median,
//! which the others adopt from its messages. A delay in the network only makes a clock seem earlier.
//!
//! Each clock is kept as its *origin*: its time minus this node's monotonic time. So the cluster's time advances
//! without messages, and a step of this node's clock does not move it.

use std::collections::BTreeMap;
use std::time::Duration;

use ringmain_base::compact::SortCompact;
use ringmain_base::log::warn;

use super::ControlPlane;
use crate::quorum::Message;
use crate::reports::ClockReading;
use crate::store::MetadataFiles;
use ringmain_base::{NodeId, TimestampMs};

/// The clock of a node that has been silent for longer does not count.
const READING_AGE_MAX: Duration = Duration::from_secs(10);
/// A sole voter whose other nodes stay away for this long after its start goes by its own clock.
const FIRST_READING_WAIT_MAX: Duration = Duration::from_secs(300);
/// A larger difference from the cluster's time is logged, and so is a longer wait for it.
const UNREPORTED_MS_MAX: i64 = 60_000;

#[derive(Debug, Default)]
pub(super) struct Clocks {
    own: Option<i64>,
    cluster: Option<i64>,
    /// With the time of each node's last message. `None` for a release that does not send its clock.
    others: BTreeMap<NodeId, (Option<i64>, Duration)>,
    has_warned: bool,
}

impl<F: MetadataFiles> ControlPlane<F> {
    /// Takes this node's wall clock at the monotonic time `now`, and returns the cluster's time. That is unknown until
    /// the node has heard from another one, if it has any. Must be called after each tick.
    pub fn cluster_time(&mut self, now: Duration, own: TimestampMs) -> Option<TimestampMs> {
        self.clocks.own = Some(origin_of(own.0, now));
        let node = self.settings.node;
        let is_alone = !self.settings.cluster.is_clustered()
            || (self.quorum.is_leader() && self.image().registrations().all(|it| it.0 == node));
        if is_alone || self.quorum.is_leader() {
            self.clocks.take_median(is_alone, now);
        }
        self.clocks.warn_once(now);
        self.clocks.cluster.map(|it| TimestampMs(time_of(it, now)))
    }

    pub(super) fn record_clock(&mut self, message: &Message) {
        let image = self.quorum.image();
        let sender = message.sender_in(image.cluster_id());
        if let Some(node) = sender.filter(|it| *it != self.settings.node) {
            if self.quorum.leader_node() == Some(node) {
                self.clocks.follow(message.clock, self.now);
            } else if image.registration(node).is_some() {
                self.clocks.record(node, message.clock, self.now);
            }
        }
    }
}

impl Clocks {
    pub(super) fn reading(&self, now: Duration) -> Option<ClockReading> {
        Some(ClockReading {
            own_ms: time_of(self.own?, now),
            cluster_ms: self.cluster.map(|it| time_of(it, now)),
        })
    }

    fn record(&mut self, node: NodeId, reading: Option<ClockReading>, now: Duration) {
        let origin = reading.map(|it| origin_of(it.own_ms, now));
        self.others.insert(node, (origin, now));
    }

    /// Adopts the cluster's time from the leader. Under a leader of an earlier release, each node has only its own.
    fn follow(&mut self, reading: Option<ClockReading>, now: Duration) {
        let origin = match reading {
            Some(reading) => reading.cluster_ms.map(|it| origin_of(it, now)),
            None => self.own,
        };
        self.cluster = origin.or(self.cluster);
    }

    /// A leader that hears from none of the other nodes keeps the time that it last knew.
    fn take_median(&mut self, is_alone: bool, now: Duration) {
        self.others
            .retain(|_, (_, at)| now <= *at + READING_AGE_MAX);
        let has_given_up = self.cluster.is_none() && now >= FIRST_READING_WAIT_MAX;
        if is_alone || has_given_up || !self.others.is_empty() {
            let others = self.others.values().filter_map(|it| it.0);
            let mut origins: Vec<i64> = others.chain(self.own).collect();
            origins.sort_compact();
            self.cluster = origins.get(origins.len().saturating_sub(1) / 2).copied();
        }
    }

    fn warn_once(&mut self, now: Duration) {
        let ahead_ms = (self.own.zip(self.cluster)).map(|(own, it)| own.saturating_sub(it));
        let is_notable = ahead_ms.map_or(time_of(0, now), i64::saturating_abs) > UNREPORTED_MS_MAX;
        if !std::mem::replace(&mut self.has_warned, is_notable) && is_notable {
            match ahead_ms {
                Some(ahead_ms) => warn!(
                    ahead_ms,
                    "this node's clock differs from the cluster's; records and offsets expire by the earlier of the two. Synchronize the clocks"
                ),
                None => warn!(
                    "no other node has told its time; nothing expires by this node's clock until one does"
                ),
            }
        }
    }
}

fn origin_of(time_ms: i64, now: Duration) -> i64 {
    time_ms.saturating_sub(time_of(0, now))
}

fn time_of(origin: i64, now: Duration) -> i64 {
    origin.saturating_add(i64::try_from(now.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(5);
    const RIGHT: i64 = 1_800_000_000_000;
    const AHEAD: i64 = RIGHT + 31_536_000_000;
    const BEHIND: i64 = 0;

    fn clocks(own_ms: i64) -> Clocks {
        Clocks {
            own: Some(origin_of(own_ms, NOW)),
            ..Clocks::default()
        }
    }

    fn leader(own_ms: i64, others: &[Option<i64>]) -> Clocks {
        let mut leader = clocks(own_ms);
        for (node, own_ms) in (2..).zip(others) {
            let reading = own_ms.and_then(|it| clocks(it).reading(NOW));
            leader.record(NodeId(node), reading, NOW);
        }
        leader.take_median(false, NOW);
        leader
    }

    #[test]
    fn a_leader_that_never_hears_from_the_others_takes_its_own_time_at_last() {
        let mut lone = leader(RIGHT, &[]);
        assert_eq!(cluster_ms(&lone, NOW), None);
        lone.take_median(false, FIRST_READING_WAIT_MAX);
        assert_eq!(cluster_ms(&lone, NOW), Some(RIGHT));
    }

    fn cluster_ms(clocks: &Clocks, now: Duration) -> Option<i64> {
        clocks.reading(now)?.cluster_ms
    }

    #[test]
    fn one_wrong_clock_does_not_move_the_clusters_time_forward() {
        // The leader's clock, the other nodes' clocks (none from an earlier release), and the cluster's time.
        let rows: [(i64, &[Option<i64>], _); 10] = [
            (AHEAD, &[], None),
            (AHEAD, &[Some(RIGHT)], Some(RIGHT)),
            (RIGHT, &[Some(AHEAD)], Some(RIGHT)),
            (AHEAD, &[Some(RIGHT), Some(RIGHT)], Some(RIGHT)),
            (RIGHT, &[Some(AHEAD), Some(RIGHT)], Some(RIGHT)),
            (BEHIND, &[Some(RIGHT), Some(RIGHT)], Some(RIGHT)),
            (RIGHT, &[Some(i64::MIN), Some(i64::MAX)], Some(RIGHT)),
            (RIGHT, &[Some(BEHIND)], Some(BEHIND)),
            (AHEAD, &[None, Some(RIGHT)], Some(RIGHT)),
            (RIGHT, &[None, None], Some(RIGHT)),
        ];
        for row @ (own_ms, others, expected) in rows {
            let (leader, mut follower) = (leader(own_ms, others), clocks(AHEAD));
            follower.follow(leader.reading(NOW), NOW);
            let found = [&leader, &follower].map(|it| cluster_ms(it, NOW));
            assert_eq!(found, [expected; 2], "{row:?}");
        }
    }

    #[test]
    fn a_step_while_the_others_are_silent_does_not_move_the_clusters_time() {
        let mut leader = leader(RIGHT, &[Some(RIGHT)]);
        let later = NOW + Duration::from_secs(60);
        leader.own = Some(origin_of(AHEAD, later));
        leader.take_median(false, later);
        assert_eq!(cluster_ms(&leader, later), Some(RIGHT + 60_000));
        leader.take_median(true, later);
        assert_eq!(cluster_ms(&leader, later), Some(AHEAD));
    }

    #[test]
    fn under_a_leader_of_an_earlier_release_a_node_has_its_own_time() {
        let mut follower = clocks(RIGHT);
        follower.follow(None, NOW);
        assert_eq!(cluster_ms(&follower, NOW), Some(RIGHT));
    }
}

//! What the balancer remembers between rounds. None of it is stored: under a new controller, every wait starts again.
//!
//! A new controller cannot tell how long a node was silent, and waiting again is the safe error.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::Observation;
use crate::controller::stop_permit::StopPermit;
use crate::image::MetadataImage;
use crate::image::balancing::Hold;
use crate::planner::{Goal, Obstacle};
use ringmain_base::compact::CollectCompact;
use ringmain_base::{NodeId, PartitionKey};
use ringmain_config::rebalance::RebalanceConfig;

/// An outage ends after this many node timeouts, since its nodes are then unlikely to return.
const OUTAGE_TIMEOUTS: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Timers {
    image: Option<Arc<MetadataImage>>,
    /// The nodes that have replicas and are fenced or unregistered, each with the time since when it is silent.
    down_since: BTreeMap<NodeId, Duration>,
    /// Those of them that count as gone for good, and so no longer as part of an outage.
    written_off: BTreeSet<NodeId>,
    /// The partitions that have a replica that is unusable or on a node that is down, and since when they have only one
    /// in sync.
    alone_since: BTreeMap<PartitionKey, Duration>,
    outage_at: Duration,
    pub is_outage: bool,
    /// When a node was last down or has restarted.
    disturbed_at: Duration,
    /// The same, without the nodes that are written off.
    unsteady_at: Duration,
    user_move_at: Option<Duration>,
    moved_at: BTreeMap<PartitionKey, Duration>,
    /// When an automatic move ended without a change.
    cancelled_at: BTreeMap<PartitionKey, Duration>,
    /// The partitions that the last round has changed.
    pub submitted: BTreeSet<PartitionKey>,
    permit: Option<(StopPermit, Duration)>,
    /// The directories that have passed the limit, and are not yet relieved.
    pub nearly_full: BTreeSet<(NodeId, usize)>,
}

/// The replicas from before any running reassignment.
fn settled_replicas(image: &MetadataImage, key: PartitionKey) -> Option<&Vec<NodeId>> {
    let running = image.reassignment(key).map(|it| &it.original);
    running.or_else(|| Some(&image.partition(key)?.1.replicas))
}

/// The nodes whose repair a controller has begun or found blocked.
fn nodes_under_repair(image: &MetadataImage) -> BTreeSet<NodeId> {
    let blocked = image.balancing().blocked.iter();
    let blocked = blocked.filter_map(|it| it.node.filter(|_| it.goal == Goal::Repair));
    let repairs = image
        .automatic_moves()
        .filter(|it| it.2.goal == Goal::Repair);
    let replaced = repairs.flat_map(|(_, running, _)| {
        (running.original.iter().copied()).filter(move |it| !running.target.contains(it))
    });
    blocked.map(NodeId).chain(replaced).collect_compact()
}

impl Timers {
    pub fn advance(&mut self, seen: &Observation, config: &RebalanceConfig) {
        self.follow_nodes(seen, config);
        self.follow_last_copies(seen);
        self.follow_moves(seen, config);
        self.follow_disks(seen, config);
        if let Some(permit) = StopPermit::last_in(&seen.image) {
            self.permit.take_if(|it| it.0 != permit);
            self.permit.get_or_insert((permit, seen.now));
        }
        self.image = Some(Arc::clone(&seen.image));
    }

    fn follow_nodes(&mut self, seen: &Observation, config: &RebalanceConfig) {
        let (image, now) = (&*seen.image, seen.now);
        let holders = image
            .replica_counts()
            .filter(|it| it.1 > 0)
            .map(|it| it.0.1);
        let down = holders.filter(|node| image.broker(*node).is_none_or(|it| it.fenced));
        let since = |node| {
            seen.heard_at
                .get(&node)
                .or(self.down_since.get(&node))
                .copied()
        };
        self.down_since = down
            .map(|it| (it, since(it).unwrap_or(now)))
            .collect_compact();
        // The death of the controller must not make an outage of itself and a node that died long ago.
        if self.image.is_none() && image.balancing().hold != Some(Hold::Outage) {
            self.written_off = nodes_under_repair(image);
        }
        self.written_off
            .retain(|it| self.down_since.contains_key(it));
        let down = self.down_since.iter();
        let long_down = down.filter(|it| now >= *it.1 + config.node_timeout * OUTAGE_TIMEOUTS);
        self.written_off.extend(long_down.map(|it| *it.0));
        self.is_outage = self.has_outage(image);
        if self.is_outage {
            self.outage_at = now;
        }
        let dead = self.overdue(now, config, true);
        self.written_off.extend(dead.into_iter().map(NodeId));
        let epoch = |image: &MetadataImage, node| image.registration(node).map(|it| it.epoch);
        let has_restarted =
            |node| (self.image.as_ref()).is_none_or(|it| epoch(it, node) != epoch(image, node));
        let has_restart = image.brokers().any(|it| has_restarted(it.id));
        if has_restart || !self.down_since.is_empty() {
            self.disturbed_at = now;
        }
        if has_restart || self.down_since.len() > self.written_off.len() {
            self.unsteady_at = now;
        }
    }

    fn follow_last_copies(&mut self, seen: &Observation) {
        let former = std::mem::take(&mut self.alone_since);
        if self.down_since.is_empty() && !seen.image.has_unusable_replicas() {
            return;
        }
        for topic in seen.image.topics() {
            for (key, partition) in topic.keys().zip(&topic.partitions) {
                let is_down = |it: &NodeId| self.down_since.contains_key(it);
                if partition.isr.len() <= 1
                    && (partition.replicas.iter().any(is_down)
                        || !seen.image.unusable_replicas(key).is_empty())
                {
                    let since = former.get(&key).copied().unwrap_or(seen.now);
                    self.alone_since.insert(key, since);
                }
            }
        }
    }

    /// The partitions that have been down to one copy for the node timeout, and are not getting another.
    pub fn last_copies(&self, seen: &Observation, config: &RebalanceConfig) -> Vec<PartitionKey> {
        let is_copied = |key: &PartitionKey| {
            seen.image.reassignment(*key).is_some_and(|running| {
                (running.target.iter()).any(|it| running.adds(*it) && seen.image.is_active(*it))
            })
        };
        let alone = self.alone_since.iter();
        let overdue = alone.filter(|it| seen.now >= *it.1 + config.node_timeout);
        Vec::from_iter(overdue.map(|it| *it.0).filter(|it| !is_copied(it)))
    }

    /// Whether several brokers are down, and they are over a quarter of all or a whole rack. Brokers that the operator
    /// has given up, that are written off, or that are down and empty, do not count.
    fn has_outage(&self, image: &MetadataImage) -> bool {
        let mut racks = BTreeMap::<_, (usize, usize)>::new();
        let counts = |node| !image.is_cordoned(node) && !self.written_off.contains(&node);
        for broker in image.brokers().filter(|it| counts(it.id)) {
            let is_down = self.down_since.contains_key(&broker.id);
            let (down, all) = racks.entry(&broker.rack).or_default();
            *down += usize::from(is_down);
            *all += usize::from(is_down || !broker.fenced);
        }
        let (down, all) = (racks.values()).fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        (down > 1 && 4 * down > all) || racks.values().any(|(down, all)| *down > 1 && down == all)
    }

    fn follow_moves(&mut self, seen: &Observation, config: &RebalanceConfig) {
        let (image, now) = (&*seen.image, seen.now);
        let submitted = std::mem::take(&mut self.submitted);
        self.moved_at
            .retain(|_, at| now < *at + config.resting_time());
        (self.cancelled_at).retain(|_, at| now < *at + config.destination_timeout());
        if image.reassignments().any(|it| it.1.automatic.is_none()) {
            self.user_move_at = Some(now);
        }
        let Some(former) = &self.image else { return };
        let changes = image.partitions_changed_since(former);
        for key in changes.iter().flat_map(|it| it.keys()) {
            let Some((old, new)) = settled_replicas(former, key).zip(settled_replicas(image, key))
            else {
                continue;
            };
            let was_automatic = (former.reassignment(key)).is_some_and(|it| it.automatic.is_some());
            if new.iter().any(|it| !old.contains(it)) {
                self.moved_at.insert(key, now);
            } else if was_automatic && image.reassignment(key).is_none() {
                self.cancelled_at.insert(key, now);
            }
            if old != new && !was_automatic && !submitted.contains(&key) {
                self.user_move_at = Some(now);
            }
        }
    }

    fn follow_disks(&mut self, seen: &Observation, config: &RebalanceConfig) {
        let former = std::mem::take(&mut self.nearly_full);
        for (node, report) in seen.loads.iter().filter(|it| seen.image.is_active(*it.0)) {
            for (index, dir) in report.dirs.iter().enumerate() {
                let limit = match former.contains(&(*node, index)) {
                    true => config.disk.relieved(),
                    false => config.disk.max,
                };
                self.nearly_full
                    .extend(dir.exceeds(limit).then_some((*node, index)));
            }
        }
    }

    /// Zero for a node that is up.
    pub fn down_for(&self, node: NodeId, now: Duration) -> Duration {
        (self.down_since.get(&node)).map_or(Duration::ZERO, |since| now.saturating_sub(*since))
    }

    /// The nodes that have been down for the timeout. With `after_outage`, only the time since the last outage counts.
    pub fn overdue(
        &self,
        now: Duration,
        config: &RebalanceConfig,
        after_outage: bool,
    ) -> BTreeSet<i32> {
        let start = self.outage_at * u32::from(after_outage);
        let down = self.down_since.iter();
        let overdue = down.filter(|(_, since)| now >= start.max(**since) + config.node_timeout);
        overdue.map(|(node, _)| node.0).collect_compact()
    }

    pub fn is_permit_held(&self, seen: &Observation) -> bool {
        (self.permit).is_some_and(|(it, at)| it.holds(&seen.image, seen.now.saturating_sub(at)))
    }

    /// Whether no node has restarted or been down for long enough, apart from those that are written off.
    pub fn are_nodes_steady(&self, now: Duration, config: &RebalanceConfig) -> bool {
        now >= self.unsteady_at + config.settling_time()
    }

    /// Whether nodes and users have left the cluster alone for long enough.
    pub fn is_settled(&self, now: Duration, config: &RebalanceConfig) -> bool {
        now >= self.disturbed_at + config.settling_time()
            && (self.user_move_at).is_none_or(|at| now >= at + config.resting_time())
    }

    pub fn pin_of(&self, key: PartitionKey) -> Option<Obstacle> {
        let cancelled = self
            .cancelled_at
            .get(&key)
            .map(|_| Obstacle::RecentlyCancelled);
        cancelled.or(self.moved_at.get(&key).map(|_| Obstacle::RecentlyMoved))
    }
}

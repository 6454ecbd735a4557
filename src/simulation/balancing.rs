//! Automatic moves: drives them as `control::rebalancing` does, and checks every one that an image has.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use super::broker::Broker;
use super::settings::SESSION_TIMEOUT;
use super::world::World;
use ringmain_base::{NodeId, PartitionKey};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::balancing::Balancer;
use ringmain_cluster::balancing::reports::{LoadReport, ReplicaLoad, Reporter};
use ringmain_cluster::plane::Event;
use ringmain_cluster::planner::{Dir, Goal};

pub const NODE_TIMEOUT: Duration = Duration::from_secs(6);
/// Simulated logs have a few kilobytes, which the planner would count as empty.
const SIZE_FACTOR: u64 = 1_000;
const DISK_BYTES: u64 = 10 << 30;

#[derive(Debug, Clone)]
pub struct BalancingPlan {
    pub mode: &'static str,
    /// Node ids are dealt out to them in turn.
    pub rack_count: i32,
    /// A node whose disk other files fill, and to what percentage.
    pub crowded: (NodeId, u64),
}

impl BalancingPlan {
    pub fn rack_of(&self, node: NodeId) -> String {
        format!("rack-{}", node.0 % self.rack_count)
    }

    pub fn rack_count_of(&self, nodes: &[NodeId]) -> usize {
        BTreeSet::from_iter(nodes.iter().map(|it| self.rack_of(*it))).len()
    }

    pub fn has_room(&self, node: NodeId, goal: Goal) -> bool {
        node != self.crowded.0 || self.crowded.1 < if goal == Goal::Repair { 90 } else { 75 }
    }
}

/// Since when each is absent, and its longest such time before.
pub type Absences = BTreeMap<Absent, (Option<Duration>, Duration)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Absent {
    Node(NodeId),
    SecondCopy(PartitionKey),
}

impl Broker {
    pub fn start_balancing(self: &Rc<Self>) {
        let Some(plan) = self.world.plan.balancing.clone() else {
            return;
        };
        let config = self.config.rebalance;
        self.spawn(async move |this| {
            let mut reporter = Reporter::default();
            while !this.is_closing.get() {
                let report = reporter.report(this.world.clock.now(), this.measure(&plan));
                this.handle(Event::Load(report));
                this.process
                    .sleep(config.interval().as_millis() as u64)
                    .await;
            }
        });
        self.spawn(async move |this| {
            let (mut balancer, control) = (Balancer::default(), &this.control.handle);
            loop {
                if let Ok(Some(seen)) = control.observe_load().await
                    && let Some(round) = balancer.decide(&seen, &config)
                {
                    // A large plan takes time, in which the cluster changes.
                    this.process
                        .sleep(this.world.pick(&[0, 0, 50, 1_000]))
                        .await;
                    let _ = control.balance(round).await;
                }
                this.process
                    .sleep(balancer.pause(&config).as_millis() as u64)
                    .await;
            }
        });
    }

    fn measure(&self, plan: &BalancingPlan) -> LoadReport {
        let replicas = Vec::from_iter(self.replicas().iter().map(|it| ReplicaLoad {
            key: it.key(),
            dir: 0,
            size_bytes: it.size_bytes() * SIZE_FACTOR,
            written: 0,
            read: 0,
        }));
        let percent = plan.crowded.1 * u64::from(plan.crowded.0 == self.node);
        let used_bytes =
            DISK_BYTES / 100 * percent + replicas.iter().map(|it| it.size_bytes).sum::<u64>();
        LoadReport {
            dirs: vec![Dir::new(
                DISK_BYTES,
                0,
                DISK_BYTES.saturating_sub(used_bytes),
                true,
            )],
            replicas,
            ..LoadReport::default()
        }
    }
}

impl World {
    /// `former` is the newest image before `image`.
    pub fn check_automatic_moves(
        &self,
        node: NodeId,
        former: &MetadataImage,
        image: &MetadataImage,
    ) {
        let Some(plan) = &self.plan.balancing else {
            return;
        };
        let (mut absences, now) = (self.absences.borrow_mut(), self.clock.now());
        let nodes = image.brokers().map(|it| (Absent::Node(it.id), it.fenced));
        let partitions = image.topics().flat_map(|it| it.keys().zip(&it.partitions));
        let copies = partitions.map(|(key, it)| (Absent::SecondCopy(key), it.isr.len() <= 1));
        for (subject, is_absent) in nodes.chain(copies) {
            let (since, longest) = absences.entry(subject).or_default();
            *longest = since.map_or(*longest, |it| (now - it).max(*longest));
            *since = is_absent.then(|| since.unwrap_or(now));
        }
        let mut incoming = BTreeMap::<NodeId, usize>::new();
        for (key, running, automatic) in image.automatic_moves() {
            let (original, target, goal) = (&running.original, &running.target, automatic.goal);
            let before = former.reassignment(key);
            assert!(
                before.is_none_or(|it| it.automatic.is_some()),
                "a user's reassignment is touched: {before:?} is now {running:?}"
            );
            // Only the second copy of a partition that was down to one may cost a rack.
            let is_alone =
                |it: &MetadataImage| it.partition(key).is_some_and(|it| it.1.isr.len() <= 1);
            let racks_before = plan.rack_count_of(before.map_or(original, |it| &it.target));
            let is_rescue = goal == Goal::Repair && (is_alone(former) || is_alone(image));
            assert!(
                target.len() == original.len()
                    && (is_rescue
                        || plan.rack_count_of(target)
                            >= racks_before.min(plan.rack_count_of(original))),
                "an automatic move lowers durability: {running:?}"
            );
            for added in target.iter().filter(|it| running.adds(**it)) {
                let count = incoming.entry(*added).or_default();
                let partition = image.partition(key).unwrap().1;
                *count += usize::from(partition.leader.0 > 0 && !partition.isr.contains(added));
                // A move that was waiting may resume beside later ones.
                assert!(
                    *count <= 2
                        || image
                            .automatic_moves()
                            .all(|it| former.reassignment(it.0).is_some()),
                    "node {added} gets too many copies at once"
                );
                assert!(
                    plan.has_room(*added, goal),
                    "a move fills node {added}: {running:?}"
                );
            }
            // The controller counts from the last heartbeat, which comes before the fencing.
            let is_long = |it: Absent| absences[&it].1 + 2 * SESSION_TIMEOUT >= NODE_TIMEOUT;
            // A replica may become usable again while the move that replaces it runs.
            let is_unusable = |it: &NodeId| {
                before.is_some_and(|running| !running.target.contains(it))
                    || former.unusable_replicas(key).contains(it)
                    || image.unusable_replicas(key).contains(it)
            };
            let is_dead = |it: &NodeId| {
                is_long(Absent::Node(*it)) || (is_long(Absent::SecondCopy(key)) && is_unusable(it))
            };
            let mut removed = original.iter().filter(|it| !target.contains(it));
            assert!(
                goal != Goal::Repair || target == original || removed.any(is_dead),
                "a node is repaired that was not down for long: {running:?}"
            );
            if before.is_none() {
                self.trace.count(node, goal.name());
            }
        }
    }
}

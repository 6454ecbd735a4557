//! Automatic repair and balancing: decides when the [`planner`](crate::planner)'s moves start and end.
//!
//! ```text
//!   brokers --reports--> controller --Observation--> Balancer --Round--> a command, which `round` checks again
//! ```
//!
//! The balancer is pure, and runs beside the quorum's thread, so that a plan never delays an election.
//!
//! **Invariant:** it changes only partitions without a reassignment, and reassignments that it has marked as its own.

pub mod progress;
pub mod reports;
mod round;
mod survey;
#[cfg(test)]
mod tests;
mod timers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::controller::stop_permit::StopPermit;
use crate::image::balancing::{Automatic, BALANCING_LEVEL, BalancingState, Hold};
use crate::image::{MetadataImage, NO_LEADER, Reassignment};
use crate::planner::{self, Goal, Goals, Plan};
use progress::{Pace, Transfer, Wait};
use reports::LoadReport;
use ringmain_base::compact::CollectCompact;
use ringmain_base::{NodeId, PartitionKey};
use ringmain_config::rebalance::{Mode, RebalanceConfig};
pub use round::Round;
use round::Step;
use survey::Survey;
use timers::Timers;

/// The most automatic copies in the cluster at a time.
pub const MOVES_MAX: usize = 50;
/// The most partitions whose replicas one round reorders.
const REORDERS_MAX: usize = 500;
/// While copies run, their end is noticed within this time.
const BUSY_INTERVAL: Duration = Duration::from_millis(200);
/// A report counts for this many intervals: two of the slowest reports may be lost.
const REPORT_INTERVALS_MAX: u32 = 3 * (reports::INTERVALS_MAX + 1);

/// What the active controller knows. Times are on its clock, which starts with its term.
#[derive(Debug)]
pub struct Observation {
    pub term: u64,
    pub now: Duration,
    pub image: Arc<MetadataImage>,
    /// The last heartbeat of each registered node.
    pub heard_at: BTreeMap<NodeId, Duration>,
    /// The last report of each broker's current process.
    pub loads: BTreeMap<NodeId, Arc<LoadReport>>,
    pub reported_at: BTreeMap<NodeId, Duration>,
}

#[derive(Debug, Default)]
pub struct Balancer {
    term: u64,
    timers: Timers,
    /// When the goals were last checked, and the automatic moves that were running then.
    checked: Option<(Duration, BTreeSet<PartitionKey>)>,
    /// The version of the last image whose leader racks needed nothing.
    ordered_in: Option<i64>,
    /// When a plan last found nothing to improve, and whether it looked at more than the rack spread.
    balanced_at: Option<(Duration, bool)>,
    is_busy: bool,
}

impl Balancer {
    /// How long to wait before the next call of [`Self::decide`].
    pub fn pause(&self, config: &RebalanceConfig) -> Duration {
        match self.is_busy {
            true => BUSY_INTERVAL.min(config.interval()),
            false => config.interval(),
        }
    }

    /// The result must be applied or refused before the next call.
    pub fn decide(&mut self, seen: &Observation, config: &RebalanceConfig) -> Option<Round> {
        if seen.term != self.term {
            *self = Self {
                term: seen.term,
                ..Self::default()
            };
        }
        let (image, has_submitted) = (&*seen.image, !self.timers.submitted.is_empty());
        let running: BTreeSet<_> = image.automatic_moves().map(|it| it.0).collect_compact();
        let is_due = |(at, former): &(Duration, BTreeSet<_>)| {
            has_submitted || *former != running || seen.now >= *at + config.interval() / 2
        };
        if !self.checked.as_ref().is_none_or(is_due) {
            return None;
        }
        self.checked = Some((seen.now, running.clone()));
        self.timers.advance(seen, config);
        let mode = image.balancing_mode();
        let mut steps = self.cancellations(seen, config, mode);
        let state = match steps.is_empty() {
            true => self.plan(seen, config, mode, &mut steps),
            false => image.balancing().clone(),
        };
        self.timers.submitted = steps.iter().map(|it| it.key).collect_compact();
        let is_copying = copies(seen).iter().any(RunningCopy::holds_slots);
        self.is_busy = !steps.is_empty() || (is_copying && !config.is_paused);
        let is_supported = image.supports_metadata_level(BALANCING_LEVEL);
        // Reports alone must not end downgrades while the mode is off.
        let may_report = mode != Mode::Off || *image.balancing() != BalancingState::default();
        let state = Some(state).filter(|it| is_supported && may_report && it != image.balancing());
        let nearly_full = nearly_full_brokers(seen, config);
        let nearly_full =
            Some(nearly_full).filter(|it| is_supported && *it != image.nearly_full_brokers());
        (state.is_some() || nearly_full.is_some() || !steps.is_empty()).then(|| Round {
            steps,
            running,
            permit: StopPermit::last_in(image),
            state,
            nearly_full,
        })
    }

    /// Gives up the copies that cannot end or are no longer wanted. One that is in sync stays, unless all the replicas
    /// that a repair replaces are in sync again.
    fn cancellations(&self, seen: &Observation, config: &RebalanceConfig, mode: Mode) -> Vec<Step> {
        let image = &*seen.image;
        let steps = image
            .automatic_moves()
            .filter_map(|(key, running, automatic)| {
                let (
                    isr,
                    Reassignment {
                        original, target, ..
                    },
                ) = (&image.partition(key)?.1.isr, running);
                let mut leaving = Vec::from_iter(original.iter().filter(|it| !target.contains(it)));
                let has_returned =
                    automatic.goal == Goal::Repair && leaving.iter().all(|it| isr.contains(it));
                let is_given_up = |node: NodeId| {
                    has_returned
                        || !isr.contains(&node)
                            && (mode == Mode::Off || self.has_failed(seen, config, key, node))
                };
                let mut kept = target.clone();
                for node in kept
                    .iter_mut()
                    .filter(|it| running.adds(**it) && is_given_up(**it))
                {
                    let rack = |node: NodeId| image.broker(node).map(|it| &it.rack);
                    let alike = leaving.iter().position(|it| rack(**it) == rack(*node));
                    *node = **leaving.get(alike.unwrap_or(0))?;
                    leaving.retain(|it| **it != *node);
                }
                if leaving.is_empty() {
                    kept.clone_from(original);
                }
                (kept != *target && round::can_cancel(image, key))
                    .then(|| Step::new(image, key, kept, automatic))
            });
        steps.collect()
    }

    /// Whether the node is no longer a destination for the partition.
    fn has_failed(
        &self,
        seen: &Observation,
        config: &RebalanceConfig,
        key: PartitionKey,
        node: NodeId,
    ) -> bool {
        let dir = seen.loads.get(&node).and_then(|report| {
            let own = report.replicas.iter().find(|it| it.key == key)?;
            report.dirs.get(usize::from(own.dir))
        });
        self.timers.down_for(node, seen.now) > config.destination_timeout()
            || seen.image.is_cordoned(node)
            || seen.image.is_disk_full(node)
            || seen.image.unusable_replicas(key).contains(&node)
            || dir.is_some_and(|it| it.exceeds(config.disk.repair()))
    }

    /// Why no copy at all may start. An outage is not among these reasons, since it lets some repairs through.
    fn hold(&self, seen: &Observation, config: &RebalanceConfig) -> Option<Hold> {
        let age_max = config.interval() * REPORT_INTERVALS_MAX;
        let has_reported =
            |node| (seen.reported_at.get(&node)).is_some_and(|at| seen.now <= *at + age_max);
        let mut brokers = seen.image.brokers().map(|it| it.id);
        match () {
            () if config.is_paused => Some(Hold::Paused),
            () if self.timers.is_permit_held(seen) => Some(Hold::StopPermit),
            () if brokers.any(|it| seen.image.is_active(it) && !has_reported(it)) => {
                Some(Hold::AwaitsReports)
            }
            () => None,
        }
    }

    /// Adds the steps to take now. Surveys the cluster only if a goal may be violated.
    fn plan(
        &mut self,
        seen: &Observation,
        config: &RebalanceConfig,
        mode: Mode,
        steps: &mut Vec<Step>,
    ) -> BalancingState {
        let (image, now, timers) = (&*seen.image, seen.now, &self.timers);
        let hold = self.hold(seen, config);
        let may_rescue = mode != Mode::Off && hold.is_none();
        let may_copy = may_rescue && !timers.is_outage;
        let hold = match timers.is_outage && !config.is_paused {
            true => Some(Hold::Outage),
            false => hold,
        };
        let overdue = |is_allowed: bool, after_outage| match is_allowed {
            true => timers.overdue(now, config, after_outage),
            false => BTreeSet::new(),
        };
        let has_unusable = (timers.last_copies(seen, config).into_iter())
            .any(|key| !image.unusable_replicas(key).is_empty());
        let is_needed = has_unusable
            || !timers.overdue(now, config, false).is_empty()
            || !timers.nearly_full.is_empty();
        let goals = Goals {
            dead_nodes: overdue(may_copy, true),
            silent_nodes: overdue(may_rescue, false),
            replaces_unusable: may_rescue && has_unusable,
            spreads: may_copy && has_several_racks(image) && timers.are_nodes_steady(now, config),
            balances: may_copy && mode == Mode::Continuous && timers.is_settled(now, config),
        };
        let optimizes = goals.spreads || goals.balances;
        let is_balanced = (self.balanced_at).is_some_and(|(at, has_balanced)| {
            now < at + config.settling_time() && (has_balanced || !goals.balances)
        });
        let has_racks = || {
            image
                .topics()
                .any(|it| !image.leader_racks(&it.overrides).is_empty())
        };
        let is_ordered = self.ordered_in == Some(image.version()) || !has_racks();
        let hold = hold.filter(|_| is_needed && mode != Mode::Off);
        if is_ordered
            && !(may_copy && is_needed)
            && goals.silent_nodes.is_empty()
            && !goals.replaces_unusable
            && (is_balanced || !optimizes)
            && image.automatic_moves().next().is_none()
        {
            self.ordered_in = Some(image.version());
            let mut blocked = image.balancing().blocked.clone();
            blocked.retain(|it| match it.goal {
                Goal::LeaderRack => has_racks(),
                Goal::RackSpread => goals.spreads,
                _ => false,
            });
            return BalancingState {
                hold,
                blocked,
                ..BalancingState::default()
            };
        }
        let survey = Survey::take(seen, timers, config, may_copy);
        let plan = planner::automatic(&survey.layout, &goals);
        let is_done = plan.moves.is_empty() && image.automatic_moves().next().is_none();
        self.ordered_in = is_done.then(|| image.version());
        self.balanced_at = (is_done && optimizes).then_some((now, goals.balances));
        let copies = copies(seen);
        let state = round::estimate(seen, (&survey, &plan), &copies, config);
        if !config.is_paused {
            steps.extend(round::rate_changes(image, &survey, config));
            steps.extend(starts(image, (&survey, &plan), &copies, config));
        }
        BalancingState {
            hold,
            blocked: plan.blocked,
            ..state
        }
    }
}

/// A destination of an automatic move that is not in sync yet.
struct RunningCopy {
    key: PartitionKey,
    leader: NodeId,
    destination: NodeId,
    pace: Result<Pace, Wait>,
}

impl RunningCopy {
    /// Whether it counts towards the limits on concurrent copies. A copy that is stuck must not hold up the rest.
    fn holds_slots(&self) -> bool {
        !self.pace.is_err_and(Wait::is_fault)
    }
}

/// The copies of one partition are adjacent.
fn copies(seen: &Observation) -> Vec<RunningCopy> {
    let (image, mut copies) = (&*seen.image, Vec::new());
    for (key, running, _) in image.automatic_moves() {
        let Some((_, partition)) = image.partition(key) else {
            continue;
        };
        let activity = |node| {
            let report = seen.loads.get(&node);
            (report.and_then(|it| it.copies.replicas.get(&key).copied())).unwrap_or_default()
        };
        let leader = partition.leader;
        let added = running.target.iter().copied();
        for destination in added.filter(|it| running.adds(*it) && !partition.isr.contains(it)) {
            let transfer = Transfer {
                leader: (leader != NO_LEADER).then(|| (leader.0, activity(leader))),
                destination: destination.0,
                is_up: image.is_active(destination),
                is_full: image.is_disk_full(destination),
                activity: activity(destination),
            };
            copies.push(RunningCopy {
                key,
                leader,
                destination,
                pace: transfer.pace(),
            });
        }
    }
    copies
}

fn has_several_racks(image: &MetadataImage) -> bool {
    let mut racks = image.brokers().map(|it| &it.rack);
    (racks.next()).is_some_and(|first| racks.any(|it| it != first))
}

/// The brokers that have no space for new partitions. One stays so until a move could go there, or while it does not
/// report.
fn nearly_full_brokers(seen: &Observation, config: &RebalanceConfig) -> BTreeSet<NodeId> {
    let former = seen.image.nearly_full_brokers();
    let is_nearly_full = |node: &NodeId| {
        let (was, limits) = (former.contains(node), config.disk);
        seen.loads.get(node).map_or(was, |report| {
            let mut open = report.dirs.iter().filter(|it| it.takes_replicas).peekable();
            let limit = if was {
                limits.destination()
            } else {
                limits.max
            };
            open.peek().is_some() && open.all(|it| it.exceeds(limit))
        })
    };
    (seen.image.brokers().map(|it| it.id).filter(is_nearly_full)).collect_compact()
}

/// The planned moves that the limits allow now.
fn starts(
    image: &MetadataImage,
    (survey, plan): (&Survey, &Plan),
    copies: &[RunningCopy],
    config: &RebalanceConfig,
) -> Vec<Step> {
    let (mut busy, mut count, mut reorders) = (BTreeMap::<i32, usize>::new(), 0, 0);
    let active = Vec::from_iter(copies.iter().filter(|it| it.holds_slots()));
    for of_move in active.chunk_by(|one, other| one.key == other.key) {
        let destinations = of_move.iter().map(|it| it.destination);
        for node in destinations.chain([of_move[0].leader]) {
            *busy.entry(node.0).or_default() += 1;
        }
        count += 1;
    }
    let mut steps = Vec::new();
    for planned in &plan.moves {
        let partition = &survey.layout.partitions[planned.index];
        let added = (planned.target.iter().copied()).filter(|it| !partition.replicas.contains(it));
        let nodes = added.clone().chain(partition.leader);
        if added.clone().next().is_none() {
            reorders += 1;
            if reorders > REORDERS_MAX {
                continue;
            }
        } else if count < MOVES_MAX
            && (nodes.clone()).all(|it| busy.get(&it).is_none_or(|it| *it < config.node_moves_max))
        {
            count += 1;
            nodes.for_each(|it| *busy.entry(it).or_default() += 1);
            // The plan assumes that copies spread over a node's disks. The next plan counts this one in full.
            let has_disks = |it: &i32| {
                let dirs = survey.layout.nodes[it].dirs.iter();
                dirs.filter(|it| it.takes_replicas).count() > 1
            };
            busy.extend(
                added
                    .filter(has_disks)
                    .map(|it| (it, config.node_moves_max)),
            );
        } else {
            continue;
        }
        let automatic = Automatic {
            goal: planned.goal,
            extra_rate: survey.extra_rate(planned.index, &planned.target, planned.goal, config),
        };
        let target = planned.target.iter().copied().map(NodeId).collect();
        steps.push(Step::new(
            image,
            survey.keys[planned.index],
            target,
            automatic,
        ));
    }
    steps
}

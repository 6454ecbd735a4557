//! The changes of one round, and the command that applies those that still hold.
//!
//! The quorum's thread drops a step whose partition has changed. It drops all steps if another automatic move or a
//! permit to stop has appeared.

use std::collections::{BTreeMap, BTreeSet};

use super::progress::Wait;
use super::survey::Survey;
use super::{Observation, RunningCopy};
use crate::controller::draft::{Drafts, PartitionDraft};
use crate::controller::elect_leaders;
use crate::controller::reassign::check_cancellation;
use crate::controller::stop_permit::StopPermit;
use crate::entries::MetadataEntry;
use crate::image::MetadataImage;
use crate::image::balancing::{Automatic, BalancingState};
use crate::planner::Plan;
use crate::reports::SharedReports;
use ringmain_base::{NodeId, PartitionKey};
use ringmain_config::rebalance::RebalanceConfig;

/// A running copy's extra rate follows its producers once it is off by a quarter, and by this many bytes per second.
const RATE_CHANGE_MIN: u64 = 64 << 10;

#[derive(Debug, Clone)]
pub struct Round {
    pub(super) steps: Vec<Step>,
    /// The automatic moves and the permit to stop that the balancer has seen.
    pub(super) running: BTreeSet<PartitionKey>,
    pub(super) permit: Option<StopPermit>,
    /// Each is `None` if it has not changed.
    pub(super) state: Option<BalancingState>,
    pub(super) nearly_full: Option<BTreeSet<NodeId>>,
}

/// Starts, reorders or cancels by its target, or only changes the rate of a running copy.
#[derive(Debug, Clone)]
pub(super) struct Step {
    pub key: PartitionKey,
    /// The step is dropped if the partition has changed since.
    partition_epoch: Option<i32>,
    pub target: Vec<NodeId>,
    automatic: Automatic,
}

impl Step {
    pub fn new(
        image: &MetadataImage,
        key: PartitionKey,
        target: Vec<NodeId>,
        automatic: Automatic,
    ) -> Self {
        Self {
            key,
            partition_epoch: image.partition(key).map(|it| it.1.partition_epoch),
            target,
            automatic,
        }
    }
}

impl Round {
    /// A round may come late, or from a former controller. It then starts nothing that could exceed the limits.
    pub fn decide(
        &self,
        image: &MetadataImage,
        reports: &SharedReports,
    ) -> (Drafts, Vec<MetadataEntry>) {
        let is_current = StopPermit::last_in(image) == self.permit
            && image
                .automatic_moves()
                .all(|it| self.running.contains(&it.0));
        let (mut drafts, steps) = (Drafts::default(), self.steps.iter());
        for step in steps.filter(|_| is_current) {
            let (key, target) = (step.key, &step.target);
            let Some((topic, partition)) = image.partition(key) else {
                continue;
            };
            let takes_it = |node: &NodeId| {
                partition.replicas.contains(node)
                    || (image.is_active(*node)
                        && !image.is_cordoned(*node)
                        && !image.is_disk_full(*node))
            };
            if Some(partition.partition_epoch) != step.partition_epoch
                || !target.iter().all(takes_it)
            {
                continue;
            }
            let mut draft = PartitionDraft::new(image, key, topic, partition);
            draft.reassign_automatically(target, step.automatic);
            let is_reorder =
                image.reassignment(key).is_none() && draft.replica_states.reassignment.is_none();
            if is_reorder
                && let Some(leader) =
                    elect_leaders::preferred(image, key, &draft.partition, reports)
            {
                draft.elect(leader);
            }
            drafts.insert(key, draft);
        }
        let state = self
            .state
            .clone()
            .filter(|it| is_current && it != image.balancing());
        let state = state.map(|it| MetadataEntry::BalancingSet(Box::new(it)));
        let nearly_full = self
            .nearly_full
            .as_ref()
            .and_then(|it| image.set_nearly_full(it));
        (drafts, state.into_iter().chain(nearly_full).collect())
    }
}

pub(super) fn can_cancel(image: &MetadataImage, key: PartitionKey) -> bool {
    image.partition(key).is_some_and(|(topic, partition)| {
        check_cancellation(&PartitionDraft::new(image, key, topic, partition)).is_ok()
    })
}

pub(super) fn rate_changes(
    image: &MetadataImage,
    survey: &Survey,
    config: &RebalanceConfig,
) -> Vec<Step> {
    let changes = image
        .automatic_moves()
        .filter_map(|(key, running, former)| {
            let index = survey.index_of(key)?;
            let extra_rate = survey.extra_rate(
                index,
                &survey.layout.partitions[index].replicas,
                former.goal,
                config,
            );
            let automatic = Automatic {
                extra_rate,
                ..former
            };
            (extra_rate.abs_diff(former.extra_rate) > RATE_CHANGE_MIN.max(former.extra_rate / 4))
                .then(|| Step::new(image, key, running.target.clone(), automatic))
        });
    changes.collect()
}

/// Sums up the running and planned copies.
pub(super) fn estimate(
    seen: &Observation,
    (survey, plan): (&Survey, &Plan),
    copies: &[RunningCopy],
    config: &RebalanceConfig,
) -> BalancingState {
    let partitions = &survey.layout.partitions;
    let running = seen
        .image
        .automatic_moves()
        .filter_map(|(key, running, _)| {
            let added = running.target.iter().filter(|it| running.adds(**it));
            Some((survey.index_of(key)?, Vec::from_iter(added.map(|it| it.0))))
        });
    let planned = plan.moves.iter().map(|it| {
        let added =
            (it.target.iter().copied()).filter(|id| !partitions[it.index].replicas.contains(id));
        (it.index, added.collect())
    });
    // The bytes that each node has to send, and to receive.
    let (mut state, mut bytes_of) = (BalancingState::default(), BTreeMap::<_, u64>::new());
    for (index, added) in running.chain(planned).filter(|it| !it.1.is_empty()) {
        state.pending_partitions += 1;
        for node in added {
            let bytes = partitions[index].missing_bytes(node);
            state.pending_bytes = state.pending_bytes.saturating_add(bytes);
            for side in [(partitions[index].leader, false), (Some(node), true)] {
                let sum = bytes_of.entry(side).or_default();
                *sum = sum.saturating_add(bytes);
            }
        }
    }
    let is_waiting = |it: &RunningCopy| it.pace.is_err_and(|it| it != Wait::Measurement);
    // A move that has nothing left to copy waits for other replicas to be in sync.
    let copying = BTreeSet::from_iter(copies.iter().map(|it| it.key));
    let awaits_replicas = (seen.image.automatic_moves()).any(|it| !copying.contains(&it.0));
    if config.is_paused || awaits_replicas || copies.iter().any(is_waiting) {
        return state;
    }
    let seconds = bytes_of.into_iter().map(|((node, receives), bytes)| {
        let node = NodeId(node?);
        let own = copies.iter().filter(|it| match receives {
            true => it.destination == node,
            false => it.leader == node,
        });
        let throttle = seen.loads.get(&node).and_then(|it| it.copies.throttle);
        let limit = config.rate.min(throttle.unwrap_or(u64::MAX));
        let rate = measured_rate(own).map_or(limit, |it| it.min(limit));
        (rate > 0).then(|| bytes.div_ceil(rate).max(1))
    });
    let seconds: Option<Vec<u64>> = seconds.collect();
    state.seconds_left = seconds.into_iter().flatten().max().unwrap_or(0);
    state
}

/// By how much these copies together outrun their producers. One that is not measured yet counts as an average one.
fn measured_rate<'a>(copies: impl Iterator<Item = &'a RunningCopy> + Clone) -> Option<u64> {
    let gains = (copies.clone()).filter_map(|it| Some(it.pace.ok()?.gain_per_second));
    let sum = gains.clone().fold(0, u64::saturating_add);
    (sum.saturating_mul(copies.count() as u64)).checked_div(gains.count() as u64)
}

//! The group epoch, and the target assignment for it.
//!
//! A change only raises the epoch. The work over all members is left to the assignment, which runs with a later request
//! if the last one was less than the *assignment interval* ago. So a join costs the same in a group of any size.
//!
//! A new or newly loaded group is assigned at once. Until its next assignment, a changed group is `Assigning`:
//! newcomers have no partitions, and consumers give up only topics that they no longer read or may not describe.

use std::time::Duration;

use super::{Assignment, EpochGroup, GroupEpoch, GroupProtocol, GroupRecord};
use crate::Text;
use crate::group::EventContext;
use crate::notices::{Rebalance, RebalanceReason};
use ringmain_base::TimestampMs;

/// As in Kafka, a new group is in this epoch, with an empty assignment. Its first member raises it.
const INITIAL_EPOCH: i32 = 1;

impl<P: GroupProtocol> EpochGroup<P> {
    pub(crate) fn next_epoch(
        &mut self,
        context: &mut EventContext<'_>,
        reason: RebalanceReason,
        member: Option<&Text>,
    ) {
        let epoch = GroupEpoch {
            epoch: self.epoch.epoch.max(INITIAL_EPOCH).saturating_add(1),
            ..self.epoch
        };
        self.store(context, GroupRecord::Epoch(Some(epoch)));
        self.unreported = Some(Box::new(Rebalance {
            group: context.group.clone(),
            protocol: P::KIND.name(),
            generation: self.epoch.epoch,
            members: self.members.len(),
            reason,
            member: member.cloned(),
        }));
    }

    pub(crate) fn take_rebalance(&mut self) -> Option<Rebalance> {
        self.unreported.take().map(|it| *it)
    }

    /// The epoch of the members' targets.
    pub(crate) fn current_target_epoch(&self) -> i32 {
        self.target_epoch.max(INITIAL_EPOCH)
    }

    pub(crate) fn awaits_assignment(&self) -> bool {
        self.epoch.epoch > self.target_epoch
    }

    pub(crate) fn is_assignment_due(&self, now: TimestampMs, interval: Duration) -> bool {
        // Uses the absolute difference, so that a clock that is set back does not stall the group.
        let has_passed = |at: TimestampMs| Duration::from_millis(now.0.abs_diff(at.0)) >= interval;
        self.awaits_assignment() && self.assigned_at.is_none_or(has_passed)
    }

    pub(crate) fn store_topics_hash(&mut self, context: &mut EventContext<'_>, topics_hash: i64) {
        if topics_hash != self.epoch.topics_hash {
            let epoch = GroupEpoch {
                topics_hash,
                ..self.epoch
            };
            self.store(context, GroupRecord::Epoch(Some(epoch)));
        }
    }

    /// Stores the assignor's result for the current epoch. `targets` are in the order of the members.
    pub(crate) fn store_targets(
        &mut self,
        context: &mut EventContext<'_>,
        targets: Vec<Assignment<P::Key>>,
    ) {
        // The first member of an empty group need not wait for the interval.
        self.assigned_at = Some(context.now).filter(|_| !self.members.is_empty());
        let changed = self.members.iter().zip(targets);
        let changed = changed.filter(|((_, member), target)| *member.target != *target);
        for (id, target) in Vec::from_iter(changed.map(|((id, _), it)| (id.clone(), it))) {
            self.store(context, GroupRecord::Target(id, Some(target.into())));
        }
        self.store(context, GroupRecord::TargetEpoch(Some(self.epoch.epoch)));
    }
}

//! The way of one member from what it has to what it is to have.
//!
//! ```text
//!              has to give up partitions            has given them up
//!   Stable ------------------------------> Revoking -----------------> Stable, in the target's epoch
//!     ^                                                     |
//!     |   others have given up what it is to have           |  others still have some of it
//!     `-------------------------------------------- Waiting <'
//! ```
//! A partition is assigned only when nobody else has it. So no two members ever own the same one.

use super::partitions::Partitions;
use ringmain_base::{PartitionIndex, TopicId};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Phase {
    #[default]
    Stable,
    /// It has to give up partitions before it comes into the next epoch.
    Revoking,
    /// It is in its epoch, and some of its partitions are still with others.
    Waiting,
}

/// What a member has, as the log says it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Current {
    pub epoch: i32,
    /// A member that missed the answer with its epoch comes back with this one.
    pub previous_epoch: i32,
    pub phase: Phase,
    pub assigned: Partitions,
    /// What the member has to give up.
    pub revoking: Partitions,
}

impl Current {
    pub fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.phase == Phase::Stable && self.epoch == target_epoch
    }

    /// What the member has, or has yet to give up.
    pub(super) fn held(&self) -> impl Iterator<Item = (TopicId, PartitionIndex)> {
        self.assigned.iter().chain(self.revoking.iter())
    }

    /// The next step towards a target, or the same where there is none yet. `owned` is what the member
    /// says to have, if it does.
    pub fn next(
        &self,
        target_epoch: i32,
        target: &Partitions,
        owned: Option<&Partitions>,
        is_free: impl Fn(TopicId, PartitionIndex) -> bool,
    ) -> Self {
        // Within an epoch, a target can only lose topics.
        if self.is_reconciled_to(target_epoch) && self.assigned.is_subset_of(target) {
            return self.clone();
        }
        // Who does not say what it has, still has it all.
        let has_given_up = |revoking: &Partitions| {
            revoking.is_empty() || owned.is_some_and(|owned| owned.is_disjoint_from(revoking))
        };
        if self.phase == Phase::Revoking && !has_given_up(&self.revoking) {
            return self.clone();
        }
        let mut assigned = self.assigned.filter(|topic, it| target.contains(topic, it));
        let revoking = self
            .assigned
            .filter(|topic, it| !target.contains(topic, it));
        if !has_given_up(&revoking) {
            let (epoch, previous_epoch) = match self.phase {
                // It gave up what the former target took, and the next one takes more.
                Phase::Revoking if self.epoch < target_epoch => (self.epoch + 1, self.epoch),
                _ => (self.epoch, self.previous_epoch),
            };
            return Self {
                epoch,
                previous_epoch,
                phase: Phase::Revoking,
                assigned,
                revoking,
            };
        }
        let missing = target.filter(|topic, it| !assigned.contains(topic, it));
        let free = missing.filter(&is_free);
        let phase = match free.len() == missing.len() {
            true => Phase::Stable,
            false => Phase::Waiting,
        };
        assigned.extend(free.iter());
        let previous_epoch = match self.epoch == target_epoch {
            true => self.previous_epoch,
            false => self.epoch,
        };
        Self {
            epoch: target_epoch,
            previous_epoch,
            phase,
            assigned,
            revoking: Partitions::default(),
        }
    }
}

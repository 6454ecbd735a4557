//! Reconciles one member's current assignment with its target assignment.
//!
//! ```text
//!              must revoke partitions              has revoked them
//!   Stable ------------------------------> Revoking -----------------> Stable, in the target's epoch
//!     ^                                                     |
//!     |   others have released its target partitions        |  others still own some of them
//!     `-------------------------------------------- Waiting <'
//! ```
//! A partition is assigned only when no other member owns it. So no two members ever own the same partition.

use super::partitions::Partitions;
use ringmain_base::{PartitionIndex, TopicId};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Phase {
    #[default]
    Stable,
    /// The member must revoke partitions before it enters the next epoch.
    Revoking,
    /// The member is in the target epoch, but other members still own some of its partitions.
    Waiting,
}

/// A member's current assignment, as stored in the log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Current {
    pub epoch: i32,
    /// A member that missed the response with its new epoch sends this epoch.
    pub previous_epoch: i32,
    pub phase: Phase,
    pub assigned: Partitions,
    /// The partitions pending revocation.
    pub(crate) revoking: Partitions,
}

impl Current {
    pub(crate) fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.phase == Phase::Stable && self.epoch == target_epoch
    }

    /// The assigned partitions and those pending revocation.
    pub(super) fn held(&self) -> impl Iterator<Item = (TopicId, PartitionIndex)> {
        self.assigned.iter().chain(self.revoking.iter())
    }

    /// Returns the next state towards the target, or the same state if no step is possible yet. `owned` has the
    /// partitions that the member reports, if it does.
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
        // A member that does not report its partitions is assumed to still own them all.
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
                // The member has revoked what the previous target required, and the new target requires more.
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

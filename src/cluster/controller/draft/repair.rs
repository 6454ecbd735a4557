//! How a partition changes for replicas that are damaged or on a full disk.

use super::{PartitionDraft, ReplicaChange};
use crate::image::{NO_LEADER, ReplicaStates};
use ringmain_base::NodeId;

impl PartitionDraft {
    /// Leaves leadership to the in-sync replicas that have disk space, if there are any. The ISR keeps its minimum
    /// size: below that, a new leader could neither expose the last committed records nor load a coordinator.
    pub(crate) fn avoid_full_disks(&mut self, is_full: impl Fn(NodeId) -> bool) {
        let (full, mut isr): (Vec<NodeId>, Vec<NodeId>) =
            self.partition.isr.iter().partition(|node| is_full(**node));
        if full.is_empty() || isr.is_empty() {
            return;
        }
        if full.contains(&self.partition.leader) {
            self.set_leader(NO_LEADER);
        }
        let missing = self.min_in_sync().saturating_sub(isr.len());
        isr.extend(full.into_iter().take(missing));
        self.set_isr(|node| isr.contains(&node));
    }

    /// Marks replicas on one full disk of several as offline, so that their leader does not add them to an ISR that
    /// does not need them. The image has no other field for this. Emptied replicas are exempt, because offline and
    /// emptied means awaiting a rebuild.
    pub(crate) fn hold_out_of_isr(&mut self, is_unwritable: impl Fn(NodeId) -> bool) {
        if self.partition.isr.len() < self.min_in_sync() {
            return;
        }
        let (partition, states) = (&self.partition, &mut self.replica_states);
        let is_offline = |node: &NodeId| {
            states.offline.contains(node)
                || (is_unwritable(*node)
                    && !partition.isr.contains(node)
                    && !states.emptied.contains(node))
        };
        let offline = partition.replicas.iter().copied().filter(is_offline);
        states.offline = offline.collect();
    }

    /// Starts a [rebuild](ReplicaStates::awaits_rebuild) of each offline replica that can be copied from an intact
    /// leader.
    pub(crate) fn begin_rebuilds(
        &mut self,
        former: &ReplicaStates,
        can_copy: impl Fn(NodeId) -> bool,
    ) {
        for node in self.replica_states.offline.clone() {
            if can_copy(node) {
                self.disqualify(node);
            }
            if self.replica_states.awaits_rebuild(node) && !former.awaits_rebuild(node) {
                self.set_leader(self.partition.leader);
                self.replica_change = Some(ReplicaChange::RebuildStarted);
            }
        }
    }
}

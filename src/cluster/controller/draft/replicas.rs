//! How a reassignment changes a partition's replicas: new replicas are added first, and old ones are removed when the
//! new ones are in sync.
//!
//! Old replicas go once all added ones are in sync and the target meets `min.insync.replicas`. A lower replication
//! factor needs the whole target in sync. A cancellation is a reassignment back.

use super::{PartitionDraft, ReplicaChange};
use crate::image::balancing::Automatic;
use crate::image::{NO_LEADER, Reassignment};
use ringmain_base::NodeId;

impl PartitionDraft {
    /// The replicas from before any running reassignment.
    pub(crate) fn original_replicas(&self) -> &[NodeId] {
        self.replica_states
            .reassignment
            .as_ref()
            .map_or(&self.partition.replicas, |it| &it.original)
    }

    /// Whether the replica has every committed record.
    pub fn is_complete(&self, node: NodeId) -> bool {
        self.partition.isr.contains(&node) || self.replica_states.eligible.contains(&node)
    }

    pub(super) fn min_in_sync(&self) -> usize {
        self.configured_min_in_sync
            .min(self.original_replicas().len())
            .max(1)
    }

    /// Starts a reassignment, or changes the target of the running one. Replicas that were only in the former target
    /// stay until the end if they are complete. Without a leader they all stay, because any may be the last copy.
    pub fn reassign(&mut self, target: Vec<NodeId>) {
        let original = self.original_replicas().to_vec();
        let removing = self.partition.replicas.iter().filter(|node| {
            !target.contains(node)
                && (original.contains(node)
                    || self.is_complete(**node)
                    || self.partition.leader == NO_LEADER)
        });
        let replicas = target.iter().chain(removing).copied().collect();
        self.replica_states.reassignment = Some(Reassignment {
            original,
            target,
            automatic: None,
        });
        self.set_replicas(replicas, |_| false);
        self.replica_change = Some(ReplicaChange::ReassignmentStarted);
        // Only the active controller knows which replicas are damaged.
        self.finish_reassignment(|_| false);
    }

    /// Like [`Self::reassign`], for the balancer. With the present target, only the mark changes.
    pub(crate) fn reassign_automatically(&mut self, target: &[NodeId], automatic: Automatic) {
        let running = self.replica_states.reassignment.as_ref();
        if running.is_none_or(|it| it.target != target) {
            self.reassign(target.to_vec());
        }
        if let Some(running) = &mut self.replica_states.reassignment {
            running.automatic = Some(automatic);
        }
        self.goal = Some(automatic.goal);
    }

    /// Does nothing while the partition still needs the replicas outside the target.
    pub(crate) fn finish_reassignment(&mut self, is_intact: impl Fn(NodeId) -> bool) {
        let (partition, configured_min) = (&self.partition, self.configured_min_in_sync);
        let is_ready = |it: &mut Reassignment| {
            let in_sync = it.target.iter().filter(|node| partition.isr.contains(node));
            let required = if it.target.len() == partition.replicas.len() {
                0
            } else if it.target.len() < it.original.len() {
                it.target.len()
            } else {
                configured_min.min(it.target.len())
            };
            (required == 0 || in_sync.clone().any(|node| is_intact(*node)))
                && in_sync.count() >= required
                && it
                    .target
                    .iter()
                    .all(|node| !it.adds(*node) || partition.isr.contains(node))
        };
        if let Some(Reassignment {
            original,
            target,
            automatic,
        }) = self.replica_states.reassignment.take_if(is_ready)
        {
            self.goal = automatic.map(|it| it.goal);
            self.replica_change = Some(if original == target {
                ReplicaChange::ReassignmentCancelled
            } else {
                ReplicaChange::ReassignmentCompleted
            });
            self.set_replicas(target, is_intact);
        }
    }

    fn set_replicas(&mut self, replicas: Vec<NodeId>, is_intact: impl Fn(NodeId) -> bool) {
        let former = std::mem::replace(&mut self.partition.replicas, replicas);
        let (replicas, state) = (&self.partition.replicas, &mut self.replica_states);
        for nodes in [&mut state.crashed, &mut state.offline, &mut state.emptied] {
            nodes.retain(|node| replicas.contains(node));
        }
        state
            .emptied
            .extend(replicas.iter().filter(|node| !former.contains(node)));
        if former.iter().any(|node| !replicas.contains(node)) {
            // A removed replica is deleted. If it is added again, its progress from before must not count.
            self.set_leader(self.partition.leader);
        }
        let isr = self.partition.isr.clone();
        self.set_isr(|node| isr.contains(&node));
        if self.partition.leader == NO_LEADER
            && let Some(&leader) = self.partition.isr.iter().min_by_key(|it| !is_intact(**it))
        {
            self.elect(leader);
        }
    }
}

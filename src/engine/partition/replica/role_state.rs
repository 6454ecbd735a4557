//! The part of a replica's replication state that moves to another core with it. Times are monotonic.

use std::collections::BTreeMap;
use std::time::Duration;

use super::follower::Following;
use super::gaps::LostRecords;
use super::reversing::LinkState;
use crate::partition::admission::truncated::TruncatedBatches;
use crate::partition::leadership::Leadership;
use crate::partition::replication::Watermarks;
use crate::partition::state::PartitionState;
use crate::partition::tier::replica::Tiered;
use ringmain_base::{LeaderEpoch, NodeId, Offset, PartitionKey};
use ringmain_cluster::{MetadataImage, PartitionImage};

#[derive(Debug, Clone, Default)]
pub(in crate::partition) struct RoleState {
    pub role: Role,
    pub image_version: i64,
    pub tenure: Tenure,
    pub last_known_ends: LastKnownEnds,
    pub flush: FlushState,
    pub integrity: Integrity,
    /// See [`crate::partition::cut_off`].
    pub is_cut_off: bool,
    pub link: LinkState,
    /// The watermarks at the last tick that woke the followers' fetches to send them.
    pub announced: Option<Watermarks>,
    /// Set if the topic is tiered and the node has an object store.
    pub tiered: Option<Box<Tiered>>,
}

#[derive(Debug, Clone, Default)]
pub(in crate::partition) enum Role {
    #[default]
    None,
    Leader(Box<Leadership>),
    Follower(Box<Following>),
}

/// The consecutive epochs in which this replica has led.
#[derive(Debug, Clone, Default)]
pub(in crate::partition) struct Tenure {
    /// `None` stands for the current epoch.
    first_epoch: Option<LeaderEpoch>,
    start: (Offset, Duration),
}

impl Tenure {
    pub fn begin(log_end: Offset, now: Duration) -> Self {
        Self {
            first_epoch: None,
            start: (log_end, now),
        }
    }

    /// The replica also leads in the epoch after `former`.
    pub fn extend(&mut self, former: LeaderEpoch) {
        self.first_epoch.get_or_insert(former);
    }

    pub fn first_epoch(&self, current: LeaderEpoch) -> LeaderEpoch {
        self.first_epoch.unwrap_or(current)
    }

    /// The log end at its start, and that time.
    pub fn start(&self) -> (Offset, Duration) {
        self.start
    }
}

/// The last known end offsets of the replicas outside the ISR, from any epoch. Used only to report their lag.
#[derive(Debug, Clone, Default)]
pub(in crate::partition) struct LastKnownEnds(BTreeMap<NodeId, Offset>);

impl LastKnownEnds {
    pub fn get(&self, node: NodeId) -> Option<Offset> {
        self.0.get(&node).copied()
    }

    /// Must be called before `next` takes effect, because a replica that is down reports nothing to later leaders.
    pub fn update(
        &mut self,
        key: PartitionKey,
        (state, role): (&PartitionState, &Role),
        image: &MetadataImage,
        next: &PartitionImage,
    ) {
        let ends = &mut self.0;
        let former = state.assignment();
        for node in former.in_sync.iter().filter(|it| !next.isr.contains(it)) {
            // A follower has no records beyond its leader's.
            let end = match former.leader == Some(*node) {
                true => state.log_end(),
                false => state.high_watermark(),
            };
            ends.insert(*node, end);
        }
        if let Role::Leader(leadership) = role {
            let reported = leadership.reported();
            ends.extend(reported.filter_map(|(node, flushed)| Some((node, flushed?))));
        }
        if let Some(states) = image.replica_states(key) {
            ends.extend(states.emptied.iter().map(|node| (*node, Offset::ZERO)));
        }
        ends.retain(|node, _| next.replicas.contains(node) && !next.isr.contains(node));
        if ends.is_empty() {
            // Frees the empty B-tree's root node.
            ends.clear();
        }
    }
}

/// What the replica has yet to make durable.
#[derive(Debug, Clone, Default)]
pub(in crate::partition) struct FlushState {
    /// The time of the last tick, which is long ago if the replica is idle.
    ticked_at: Duration,
    /// The durable offset at which a pending flush was first seen, and that time.
    pending: Option<(Offset, Duration)>,
    pub saved_log_start: Offset,
    /// With relaxed flushing, a follower reports no flushed offset above this until its next fsync.
    pub fsync_due_from: Option<Offset>,
}

impl FlushState {
    pub fn tick(&mut self, durable: Offset, is_flushing: bool, now: Duration) {
        let unchanged = self.pending.filter(|(from, _)| *from == durable);
        self.pending = is_flushing.then(|| unchanged.unwrap_or((durable, now)));
        self.ticked_at = now;
    }

    pub fn end_ticks(&mut self) {
        self.pending = None;
    }

    pub fn ticked_at(&self) -> Duration {
        self.ticked_at
    }

    /// How long ticks have seen unflushed records without a flush.
    pub fn delay(&self) -> Duration {
        (self.pending).map_or(Duration::ZERO, |(_, since)| {
            self.ticked_at.saturating_sub(since)
        })
    }
}

/// How far the replica's log, and its leader's, can be trusted.
#[derive(Debug, Clone, Default)]
pub(in crate::partition) struct Integrity {
    /// Whether the image says that the replica awaits a rebuild. It may then be emptied, so it must not report
    /// progress.
    pub is_suspended: bool,
    /// The log is from another history of the cluster, so the replica takes no role.
    pub is_diverged: bool,
    /// Whether a leader can lack committed records: after an unclean election, or with relaxed flushing.
    pub may_lose_committed: bool,
    pub truncated_batches: TruncatedBatches,
    pub lost_records: LostRecords,
}

//! A partition's offsets on this node, and the replication progress of its followers.
//!
//! ```text
//! log start ≤ high watermark ≤ durable ≤ log end (LEO)
//!     │              │             │          │
//! ────┴──────────────┴─────────────┴──────────┴──▶ offsets
//!     └─ consumers ──┘             └ in memory ┘
//!        read this
//! ```
//!
//! The high watermark is the smallest flushed offset of the in-sync replicas; with a single replica, the durable
//! offset. It never decreases while the node leads. No offset that this module exposes to consumers is above it.
//!
//! The last stable offset (LSO) is the limit for read_committed consumers: the high watermark, or the first offset of
//! the earliest transaction that is undecided below it.

use std::collections::{BTreeSet, VecDeque};

use ringmain_base::{LeaderEpoch, NodeId, Offset};
use ringmain_cluster::image::tiers::TierState;

use super::error::PartitionError;

#[cfg(test)]
mod tests;

/// The partition's replicas and leader, from the metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    pub leader: Option<NodeId>,
    pub leader_epoch: LeaderEpoch,
    /// In the order of preference.
    pub replicas: Vec<NodeId>,
    pub in_sync: BTreeSet<NodeId>,
}

impl Assignment {
    /// The assignment of a replica that has no role yet.
    pub fn none() -> Self {
        Self {
            leader: None,
            leader_epoch: LeaderEpoch::UNKNOWN,
            replicas: Vec::new(),
            in_sync: BTreeSet::new(),
        }
    }

    /// The assignment of a partition whose only replica is on this node.
    #[cfg(test)]
    pub(crate) fn single(node: NodeId, leader_epoch: LeaderEpoch) -> Self {
        Self {
            leader: Some(node),
            leader_epoch,
            replicas: vec![node],
            in_sync: BTreeSet::from([node]),
        }
    }
}

/// The log's offset range after recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRange {
    pub start: Offset,
    /// Everything below this offset is durable.
    pub end: Offset,
}

/// Another replica's progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Follower {
    node: NodeId,
    flushed: Offset,
}

/// How much a fetch may see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// Consumers, read_uncommitted: below the high watermark.
    HighWatermark,
    /// Consumers, read_committed: below the last stable offset.
    Committed,
    /// Followers: the whole log.
    LogEnd,
}

/// What a fetch at a valid offset may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FetchRange {
    pub from: Offset,
    /// Exclusive. Below `from` if the requested offset is not visible yet.
    pub until: Offset,
    pub log_start: Offset,
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
}

#[derive(Debug, Clone)]
pub struct PartitionState {
    node: NodeId,
    assignment: Assignment,
    /// The log end when this node entered the current epoch.
    epoch_start: Offset,
    log_start: Offset,
    durable: Offset,
    log_end: Offset,
    high_watermark: Offset,
    followers: Vec<Follower>,
    /// The high watermark does not advance while the ISR is smaller than this.
    min_in_sync: usize,
    /// Followers outside the ISR that the high watermark waits for too.
    joining: Vec<NodeId>,
    /// On a follower: the leader's high watermark, from a response that matched this log.
    leader_high_watermark: Offset,
    /// Ordered by first offset. The first one is undecided below the high watermark.
    transactions: VecDeque<Transaction>,
    /// If set, `log_start` is only the local log start.
    tier: Option<Box<TierState>>,
}

#[derive(Debug, Clone, Copy)]
struct Transaction {
    first_offset: Offset,
    /// The offset of the transaction's marker, once it has one.
    marker_offset: Option<Offset>,
}

impl PartitionState {
    /// The state after recovery: what is in the log is durable.
    pub fn new(node: NodeId, assignment: Assignment, log: LogRange) -> Self {
        let mut state = Self {
            node,
            assignment,
            epoch_start: log.end,
            log_start: log.start,
            durable: log.end,
            log_end: log.end,
            high_watermark: log.start,
            followers: Vec::new(),
            min_in_sync: 1,
            joining: Vec::new(),
            leader_high_watermark: Offset::ZERO,
            transactions: VecDeque::new(),
            tier: None,
        };
        state.track_followers();
        state.advance_high_watermark();
        state.assert_invariants();
        state
    }

    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.assignment.leader_epoch
    }

    pub(crate) fn assignment(&self) -> &Assignment {
        &self.assignment
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.assignment.leader == Some(self.node)
    }

    pub(crate) fn is_in_sync(&self) -> bool {
        self.assignment.in_sync.contains(&self.node)
    }

    pub fn log_start(&self) -> Offset {
        self.log_start
    }

    /// The log start that clients see. Records below the local one are in the object store.
    pub(crate) fn earliest_offset(&self) -> Offset {
        match &self.tier {
            Some(tier) if self.log_start <= tier.end.offset => tier.start,
            _ => self.log_start,
        }
    }

    pub(crate) fn tier(&self) -> Option<TierState> {
        self.tier.as_deref().copied()
    }

    pub(crate) fn set_tier(&mut self, tier: Option<TierState>) {
        self.tier = tier.map(Box::new);
    }

    pub(crate) fn epoch_start(&self) -> Offset {
        self.epoch_start
    }

    pub(crate) fn min_in_sync(&self) -> usize {
        self.min_in_sync
    }

    /// The end of the contiguous prefix that is on stable media here.
    pub(crate) fn durable(&self) -> Offset {
        self.durable
    }

    pub(crate) fn log_end(&self) -> Offset {
        self.log_end
    }

    pub(crate) fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The first offset of the earliest transaction that is undecided below the high watermark, or else the high
    /// watermark.
    pub fn last_stable_offset(&self) -> Offset {
        match self.transactions.front() {
            // The transaction's first records may have been deleted.
            Some(first) => first
                .first_offset
                .max(self.log_start.max(self.earliest_offset()))
                .min(self.high_watermark),
            None => self.high_watermark,
        }
    }

    // --- events ------------------------------------------------------------------------------

    /// Records were appended up to `log_end`; not durable yet.
    pub(crate) fn appended(&mut self, log_end: Offset) {
        assert!(log_end >= self.log_end, "an append moved the log end back");
        self.log_end = log_end;
        self.assert_invariants();
    }

    /// The log was truncated or reset, and is flushed. Its records below `kept_below` are unchanged, and `open` has the
    /// first offsets of the transactions without a marker in it.
    pub(crate) fn truncated(
        &mut self,
        log: LogRange,
        kept_below: Offset,
        open: impl Iterator<Item = Offset>,
    ) {
        (self.log_start, self.durable, self.log_end) = (log.start, log.end, log.end);
        self.high_watermark = self.high_watermark.min(kept_below).max(log.start);
        self.leader_high_watermark = self.leader_high_watermark.min(kept_below);
        self.epoch_start = self.epoch_start.min(log.end);
        let uncommitted = self.high_watermark..kept_below;
        self.transactions.retain(|one| {
            one.marker_offset
                .is_some_and(|marker| uncommitted.contains(&marker))
        });
        self.transactions
            .extend(open.map(|first_offset| Transaction {
                first_offset,
                marker_offset: None,
            }));
        self.transactions
            .make_contiguous()
            .sort_by_key(|one| one.first_offset);
        self.assert_invariants();
    }

    /// Records a transaction that begins at `first_offset`, which must be above that of every other transaction.
    pub(crate) fn transaction_began(&mut self, first_offset: Offset) {
        let last = self.transactions.back();
        assert!(last.is_none_or(|last| last.first_offset < first_offset));
        self.transactions.push_back(Transaction {
            first_offset,
            marker_offset: None,
        });
    }

    /// Records the marker of the transaction that began at `first_offset`. It takes effect once it is committed.
    pub(crate) fn transaction_ended(&mut self, first_offset: Offset, marker_offset: Offset) {
        let found = self
            .transactions
            .binary_search_by_key(&first_offset, |one| one.first_offset);
        if let Some(transaction) = found.ok().and_then(|at| self.transactions.get_mut(at)) {
            transaction.marker_offset = Some(marker_offset);
        }
    }

    /// Records that everything below `durable` is fsynced, or only written if the flush settings are relaxed. Returns
    /// the new high watermark, if it moved.
    pub fn flushed(&mut self, durable: Offset) -> Option<Offset> {
        assert!(durable <= self.log_end, "a flush covered what is not there");
        self.durable = self.durable.max(durable);
        self.advance_high_watermark()
    }

    /// Records that a follower has flushed everything below `flushed`. Returns the new high watermark, if it moved.
    pub(crate) fn follower_progressed(&mut self, node: NodeId, flushed: Offset) -> Option<Offset> {
        let follower = self.followers.iter_mut().find(|one| one.node == node)?;
        // The offset comes from the network, so clamp it to our own log.
        follower.flushed = flushed.min(self.log_end);
        self.advance_high_watermark()
    }

    /// Advances the log start to `offset`, or to the high watermark for `None`, for DeleteRecords or retention. Returns
    /// the resulting log start; a lower offset changes nothing.
    ///
    /// # Errors
    /// `OffsetOutOfRange` above the high watermark or below zero.
    pub(crate) fn move_log_start(
        &mut self,
        offset: Option<Offset>,
    ) -> Result<Offset, PartitionError> {
        self.log_start = self.log_start.max(self.check_log_start(offset)?);
        self.assert_invariants();
        Ok(self.log_start)
    }

    /// Validates and returns the offset that [`move_log_start`](Self::move_log_start) would use.
    pub(crate) fn check_log_start(&self, offset: Option<Offset>) -> Result<Offset, PartitionError> {
        let requested = offset.unwrap_or(self.high_watermark);
        if requested > self.high_watermark || requested < Offset::ZERO {
            return Err(PartitionError::OffsetOutOfRange {
                requested,
                log_start: self.earliest_offset(),
                end: self.high_watermark,
            });
        }
        Ok(requested)
    }

    /// Applies a change of leader, epoch, replicas or ISR. Ignores an epoch older than the current one. Returns the new
    /// high watermark, if it moved: a smaller ISR may raise it.
    pub(crate) fn reassigned(&mut self, assignment: Assignment) -> Option<Offset> {
        if assignment.leader_epoch < self.assignment.leader_epoch {
            return None;
        }
        if assignment.leader_epoch > self.assignment.leader_epoch {
            self.epoch_start = self.log_end;
            self.followers.clear();
            self.joining.clear();
            self.leader_high_watermark = Offset::ZERO;
        }
        self.assignment = assignment;
        self.track_followers();
        self.advance_high_watermark()
    }

    /// Takes effect with the next event.
    pub(crate) fn set_min_in_sync(&mut self, count: usize) {
        self.min_in_sync = count;
    }

    /// Returns the new high watermark, if it moved.
    pub(crate) fn set_joining(&mut self, joining: Vec<NodeId>) -> Option<Offset> {
        self.joining = joining;
        self.advance_high_watermark()
    }

    /// Records that the leader, whose log matches this one, has committed everything below `high_watermark`. Returns
    /// the new high watermark, if it moved.
    pub(crate) fn leader_committed(&mut self, high_watermark: Offset) -> Option<Offset> {
        self.leader_high_watermark = high_watermark.min(self.log_end);
        self.advance_high_watermark()
    }

    /// The offset below which records are known to be committed and are flushed here.
    fn committed(&self) -> Offset {
        let in_sync = &self.assignment.in_sync;
        if !self.is_leader() {
            return self.durable.min(self.leader_high_watermark);
        }
        if in_sync.len() < self.min_in_sync && !flaw!(CommitBelowMinIsr) {
            return self.high_watermark;
        }
        self.followers
            .iter()
            .filter(|one| self.awaits(one.node))
            .map(|one| one.flushed)
            .fold(self.durable, Offset::min)
    }

    /// Whether a leader waits for this follower, because it is in the ISR or about to join it.
    pub(crate) fn awaits(&self, node: NodeId) -> bool {
        self.assignment.in_sync.contains(&node) || self.joining.contains(&node)
    }

    fn track_followers(&mut self) {
        let node = self.node;
        let replicas = &self.assignment.replicas;
        self.followers.retain(|one| replicas.contains(&one.node));
        for replica in replicas.iter().filter(|replica| **replica != node) {
            if !self.followers.iter().any(|one| one.node == *replica) {
                self.followers.push(Follower {
                    node: *replica,
                    flushed: Offset::ZERO,
                });
            }
        }
    }

    fn advance_high_watermark(&mut self) -> Option<Offset> {
        let flushed_by_all = self.committed();
        let moved = flushed_by_all > self.high_watermark;
        if moved {
            self.high_watermark = flushed_by_all;
            let is_decided = |one: &Transaction| {
                let marker_offset = one.marker_offset;
                marker_offset.is_some_and(|marker_offset| marker_offset < flushed_by_all)
            };
            while self.transactions.front().is_some_and(is_decided) {
                self.transactions.pop_front();
            }
        }
        self.assert_invariants();
        moved.then_some(self.high_watermark)
    }

    fn assert_invariants(&self) {
        assert!(self.log_start <= self.high_watermark, "log start above HW");
        assert!(self.high_watermark <= self.durable, "HW above durable");
        assert!(self.durable <= self.log_end, "durable above LEO");
    }

    // --- queries -----------------------------------------------------------------------------

    /// Compares a request's leader epoch with ours (KIP-320); -1 skips the check.
    ///
    /// # Errors
    /// `FencedLeaderEpoch` for an older one, `UnknownLeaderEpoch` for a newer one.
    pub(crate) fn check_leader_epoch(&self, claimed: LeaderEpoch) -> Result<(), PartitionError> {
        let current = self.leader_epoch();
        if claimed.0 < 0 || claimed == current {
            Ok(())
        } else if claimed < current {
            Err(PartitionError::FencedLeaderEpoch {
                requested: claimed,
                current,
            })
        } else {
            Err(PartitionError::UnknownLeaderEpoch {
                requested: claimed,
                current,
            })
        }
    }

    /// As [`check_leader_epoch`](Self::check_leader_epoch), and this node must lead.
    pub(crate) fn check_leadership(&self, claimed: LeaderEpoch) -> Result<(), PartitionError> {
        self.check_leader_epoch(claimed)?;
        if self.is_leader() {
            Ok(())
        } else {
            Err(PartitionError::NotLeader)
        }
    }

    /// Returns the range that a fetch may read. An offset between the visible end and the log end is valid and reads
    /// nothing yet. An offset outside the log is an error, on which clients reset their offset.
    pub(crate) fn fetch_range(
        &self,
        claimed: LeaderEpoch,
        offset: Offset,
        isolation: Isolation,
    ) -> Result<FetchRange, PartitionError> {
        self.check_leadership(claimed)?;
        self.local_range(offset, isolation)
    }

    /// [`fetch_range`](Self::fetch_range) in any role.
    pub(crate) fn local_range(
        &self,
        offset: Offset,
        isolation: Isolation,
    ) -> Result<FetchRange, PartitionError> {
        let log_start = self.earliest_offset();
        if offset < self.log_start.max(log_start) || offset > self.log_end {
            return Err(PartitionError::OffsetOutOfRange {
                requested: offset,
                log_start,
                end: self.log_end,
            });
        }
        Ok(FetchRange {
            from: offset,
            until: self.visible_end(isolation),
            log_start,
            high_watermark: self.high_watermark,
            last_stable_offset: self.last_stable_offset(),
        })
    }

    /// The offset after the last one that may be seen.
    pub(crate) fn visible_end(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::HighWatermark => self.high_watermark,
            Isolation::Committed => self.last_stable_offset(),
            Isolation::LogEnd => self.log_end,
        }
    }

    /// A new leader's high watermark may lag behind the former leader's. Until it reaches the epoch's start, the latest
    /// offset is unknown (KIP-207).
    pub(crate) fn check_latest_known(&self, isolation: Isolation) -> Result<(), PartitionError> {
        let lags = self.epoch_start > self.high_watermark && !flaw!(LatestBeforeEpochStart);
        if isolation != Isolation::LogEnd && lags {
            return Err(PartitionError::OffsetNotAvailable {
                current: self.leader_epoch(),
            });
        }
        Ok(())
    }
}

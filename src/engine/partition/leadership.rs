//! What a leader knows of its followers in one leader epoch, and which ISR it wants. Pure; times are monotonic.
//!
//! **Invariant:** once a log start is confirmed to a client, every replica that a clean election can choose has saved it.
//! The leader confirms it only after the ISR, the ELR and the joining followers have, and admits no other follower to the
//! ISR before it has too.

use std::collections::BTreeMap;
use std::time::Duration;

use super::replication::{MarkerSerial, MarkerStamp, Position, ReplicaId};
use super::state::PartitionState;
use ringmain_base::{NodeId, Offset};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::reports::{BrokerEpoch, IsrChange};
use ringmain_storage::log_manager::PartitionKey;

/// The high watermark waits for a follower outside the ISR that lags by less than this. Otherwise, under steady load,
/// the follower could never reach the high watermark.
const JOINING_LAG_MAX: Duration = Duration::from_secs(1);
/// Consumers are not redirected to a follower that lags by more than this.
const READABLE_LAG_MAX: Duration = Duration::from_secs(3);
/// An ISR change is sent again after this time without a newer image.
const RESEND_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone)]
pub(super) struct Leadership {
    key: PartitionKey,
    own: ReplicaId,
    partition_epoch: i32,
    followers: Vec<Follower>,
    /// The ELR.
    eligible_leaders: Vec<NodeId>,
    /// No higher log start has been confirmed to a client, in this epoch or an earlier one.
    confirmed_log_start: Offset,
    /// The pending ISR change, and when it was last sent.
    proposal: Option<(IsrChange, Duration)>,
    /// The highest transaction marker serial number from each coordinator partition.
    markers: BTreeMap<i32, MarkerSerial>,
    /// The leader's LEO while polling is paused.
    paused_at: Option<Offset>,
}

#[derive(Debug, Clone)]
struct Follower {
    node: NodeId,
    progress: Option<Progress>,
    /// The latest time whose leader LEO the follower has flushed; initially the start of the epoch.
    caught_up_at: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Progress {
    broker_epoch: BrokerEpoch,
    flushed: Offset,
    saved_log_start: Offset,
    /// The offset that the follower must flush next, and the time at which it was the leader's LEO.
    target: (Offset, Duration),
    has_caught_up: bool,
}

impl Follower {
    fn flushed(&self) -> Offset {
        self.progress
            .map_or(Offset::ZERO, |progress| progress.flushed)
    }

    fn saved_log_start(&self) -> Offset {
        self.progress
            .map_or(Offset::ZERO, |progress| progress.saved_log_start)
    }

    fn measure(&mut self, log_end: Offset, now: Duration) {
        let Some(progress) = &mut self.progress else {
            return;
        };
        let (target, target_set_at) = progress.target;
        if progress.flushed >= target {
            self.caught_up_at = if progress.flushed >= log_end {
                now
            } else {
                target_set_at
            };
            progress.target = (log_end, now);
            progress.has_caught_up = true;
        }
    }

    fn lag(&self, now: Duration) -> Duration {
        now.saturating_sub(self.caught_up_at)
    }

    /// Returns the follower's progress, if the controller would accept the follower into the ISR.
    fn eligible(&self, key: PartitionKey, image: &MetadataImage) -> Option<Progress> {
        let registered = image.registration(self.node)?.epoch;
        self.progress.filter(|progress| {
            (progress.broker_epoch == registered || flaw!(NoBrokerEpochCheck))
                && image.may_join_isr(key, self.node)
        })
    }
}

impl Leadership {
    /// An earlier leader may have confirmed any log start up to `log_start`, which is this leader's own.
    pub fn new(key: PartitionKey, own: ReplicaId, log_start: Offset) -> Self {
        Self {
            key,
            own,
            partition_epoch: -1,
            followers: Vec::new(),
            eligible_leaders: Vec::new(),
            confirmed_log_start: log_start,
            proposal: None,
            markers: BTreeMap::new(),
            paused_at: None,
        }
    }

    /// Applies a change of the partition's metadata within the same leader epoch.
    pub fn reassigned(
        &mut self,
        replicas: &[NodeId],
        eligible_leaders: Vec<NodeId>,
        partition_epoch: i32,
        now: Duration,
    ) {
        self.resume(now);
        self.eligible_leaders = eligible_leaders;
        if partition_epoch > self.partition_epoch {
            self.partition_epoch = partition_epoch;
            self.proposal = None;
        }
        self.followers
            .retain(|follower| replicas.contains(&follower.node));
        for &node in replicas {
            if node != self.own.node && !self.has_follower(node) {
                self.followers.push(Follower {
                    node,
                    progress: None,
                    caught_up_at: now,
                });
            }
        }
    }

    pub fn has_follower(&self, node: NodeId) -> bool {
        self.followers.iter().any(|follower| follower.node == node)
    }

    /// Records a position that matches the leader's log. Returns how far the follower has flushed.
    pub fn progressed(
        &mut self,
        from: ReplicaId,
        position: &Position,
        log_end: Offset,
        now: Duration,
    ) -> Option<Offset> {
        self.resume(now);
        let follower = self
            .followers
            .iter_mut()
            .find(|follower| follower.node == from.node)?;
        follower
            .progress
            .take_if(|progress| progress.broker_epoch != from.broker_epoch);
        let progress = follower.progress.get_or_insert(Progress {
            broker_epoch: from.broker_epoch,
            flushed: Offset::ZERO,
            saved_log_start: Offset::ZERO,
            target: (log_end, now),
            has_caught_up: false,
        });
        progress.flushed = progress
            .flushed
            .max(position.flushed.min(position.end.offset));
        progress.saved_log_start = progress.saved_log_start.max(position.saved_log_start);
        follower.measure(log_end, now);
        Some(follower.flushed())
    }

    /// The ISR change to send now, if any. Call it regularly, or [`Self::pause`].
    pub fn poll(
        &mut self,
        state: &PartitionState,
        image: &MetadataImage,
        lag_max: Duration,
        now: Duration,
    ) -> Option<IsrChange> {
        self.resume(now);
        for follower in &mut self.followers {
            follower.measure(state.log_end(), now);
        }
        if let Some((change, sent_at)) = &mut self.proposal {
            if now.saturating_sub(*sent_at) < RESEND_INTERVAL {
                return None;
            }
            *sent_at = now;
            return Some(change.clone());
        }
        let is_member = |follower: &Follower| state.assignment().in_sync.contains(&follower.node);
        // Records below the epoch's start may have been committed by an earlier leader.
        let required = state.high_watermark().max(if flaw!(JoinBelowEpochStart) {
            Offset::ZERO
        } else {
            state.epoch_start()
        });
        // In a tiered partition, the local log start and the one that followers are told differ. A follower is sure to
        // reach only the lower one.
        let required_start = (self.confirmed_log_start)
            .min(state.log_start())
            .min(state.earliest_offset());
        let belongs = |follower: &Follower| {
            let may_join = || {
                follower.eligible(self.key, image).is_some_and(|progress| {
                    progress.flushed >= required && progress.saved_log_start >= required_start
                })
            };
            follower.lag(now) <= lag_max && (is_member(follower) || may_join())
        };
        if self
            .followers
            .iter()
            .all(|follower| belongs(follower) == is_member(follower))
        {
            return None;
        }
        let mut isr = vec![(self.own.node, self.own.broker_epoch)];
        for follower in self.followers.iter().filter(|follower| belongs(follower)) {
            isr.push((follower.node, image.registration(follower.node)?.epoch));
        }
        let change = IsrChange {
            key: self.key,
            leader: self.own.node,
            leader_epoch: state.leader_epoch(),
            partition_epoch: self.partition_epoch,
            isr,
        };
        self.proposal = Some((change.clone(), now));
        Some(change)
    }

    /// Whether time alone changes nothing: the ISR has all records, and no other follower is eligible to join it.
    pub fn is_idle(&self, state: &PartitionState, image: &MetadataImage) -> bool {
        let stays = |follower: &Follower| match state.assignment().in_sync.contains(&follower.node)
        {
            true => follower
                .progress
                .is_some_and(|it| it.flushed >= state.log_end()),
            false => follower.eligible(self.key, image).is_none(),
        };
        self.proposal.is_none() && self.followers.iter().all(stays)
    }

    /// Pauses polling. The caller must resume polling promptly after an append.
    pub fn pause(&mut self, log_end: Offset) {
        self.paused_at = Some(log_end);
    }

    /// Makes up for the polls skipped during a pause. Otherwise the whole pause would count as lag after the first
    /// append.
    fn resume(&mut self, now: Duration) {
        if let Some(log_end) = self.paused_at.take() {
            for follower in &mut self.followers {
                follower.measure(log_end, now);
            }
        }
    }

    /// Followers outside the ISR that the high watermark waits for: those about to join, and proposed ones, which the
    /// controller may have admitted already.
    pub fn joining(
        &self,
        state: &PartitionState,
        image: &MetadataImage,
        now: Duration,
    ) -> Vec<NodeId> {
        let is_proposed = |node| {
            self.proposal
                .iter()
                .flat_map(|(change, _)| &change.isr)
                .any(|(member, _)| *member == node)
        };
        let is_close = |follower: &Follower| {
            follower.lag(now) <= JOINING_LAG_MAX
                && follower
                    .eligible(self.key, image)
                    .is_some_and(|progress| progress.has_caught_up)
        };
        self.followers
            .iter()
            .filter(|follower| !state.assignment().in_sync.contains(&follower.node))
            .filter(|follower| {
                (is_proposed(follower.node) || is_close(follower)) && !flaw!(ProposedMembersIgnored)
            })
            .map(|follower| follower.node)
            .collect()
    }

    /// How far each follower has flushed; zero until it reports.
    pub fn flushed(&self) -> impl Iterator<Item = (NodeId, Offset)> {
        self.followers
            .iter()
            .map(|follower| (follower.node, follower.flushed()))
    }

    /// How far each follower has flushed; `None` until it reports.
    pub fn reported(&self) -> impl Iterator<Item = (NodeId, Option<Offset>)> {
        self.followers
            .iter()
            .map(|follower| (follower.node, follower.progress.map(|it| it.flushed)))
    }

    /// The followers that keep up and can serve a consumer at `offset`, with how far each has flushed.
    pub fn readable_followers(
        &self,
        offset: Offset,
        now: Duration,
    ) -> impl Iterator<Item = (NodeId, Offset)> {
        let has_offset = move |it: Progress| (it.saved_log_start..=it.flushed).contains(&offset);
        self.followers
            .iter()
            .filter(move |it| {
                it.lag(now) <= READABLE_LAG_MAX && it.progress.is_some_and(has_offset)
            })
            .map(|it| (it.node, it.flushed()))
    }

    /// Returns whether the log start `start` may be confirmed to a client, because every follower that is electable or
    /// joining has saved it. If so, other followers must save it too before they join the ISR.
    pub fn confirm_log_start(&mut self, state: &PartitionState, start: Offset) -> bool {
        let is_saved = !self.eligible_leader_lacks(start)
            && (self.followers.iter())
                .filter(|follower| state.awaits(follower.node))
                .all(|follower| follower.saved_log_start() >= start);
        if is_saved {
            self.confirmed_log_start = self.confirmed_log_start.max(start);
        }
        is_saved
    }

    /// Whether a replica in the ELR is not known to have saved a log start of at least `start`.
    pub fn eligible_leader_lacks(&self, start: Offset) -> bool {
        self.followers.iter().any(|follower| {
            self.eligible_leaders.contains(&follower.node) && follower.saved_log_start() < start
        })
    }

    /// Returns false for a transaction marker that is a duplicate, or that a later marker has overtaken.
    pub fn admit_marker(&mut self, stamp: MarkerStamp) -> bool {
        let is_new = self
            .markers
            .get(&stamp.coordinator_partition)
            .is_none_or(|highest| *highest < stamp.serial || flaw!(NoMarkerSerial));
        if is_new {
            self.markers
                .insert(stamp.coordinator_partition, stamp.serial);
        }
        is_new
    }
}

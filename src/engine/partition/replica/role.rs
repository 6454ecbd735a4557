//! A replica's role, which follows the metadata image, and its periodic maintenance. Times are monotonic.

use std::cell::{Cell, RefCell};
use std::task::Waker;
use std::time::Duration;

use super::Partition;
use super::flush_times::FlushTimes;
use super::follower::Following;
use super::role_state::{Role, RoleState, Tenure};
use crate::partition::PartitionError;
use crate::partition::consumers::subscriptions::{Notifier, Subscriptions};
use crate::partition::leadership::Leadership;
use crate::partition::replication::ReplicaId;
use crate::partition::state::Assignment;
use ringmain_base::{LeaderEpoch, NodeId, Offset};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::reports::{Incarnation, IsrChange, LogEnd};
use ringmain_io::disk::Disk;
use ringmain_io::local::{Permit, Semaphore};
use ringmain_storage::changed::ChangeFlag;
use ringmain_storage::log_manager::PartitionKey;
use ringmain_storage::waiters::Waiters;

/// With more watchers than this, a tick wakes them all, which drops the watchers of closed connections.
const WATCHERS_MAX: usize = 16;

/// Shared by a replica and the callback of its log.
pub(in crate::partition) struct Replication {
    pub state: RefCell<RoleState>,
    /// Keyed by the high watermark that each waits for.
    pub waiters: Waiters,
    /// Each is woken once: on a leader by an append, on a follower by a flush, on both by a new role.
    watchers: RefCell<Vec<Waker>>,
    consumers: Subscriptions,
    /// Held while a follower changes the log and while the replica moves. The role does not change meanwhile.
    pub edit_lock: Semaphore,
    pub has_moved: Cell<bool>,
    /// Whether a task on this core has taken on the [cut](Partition::cut).
    pub(super) is_cutting: Cell<bool>,
    pub announces_commits: Cell<bool>,
    pub(super) flush_times: FlushTimes,
    pub on_commit: Box<dyn Fn()>,
    /// Marked by every change that the core's periodic work must see. Waking a follower or a consumer also marks it.
    pub changed: ChangeFlag,
}

impl Replication {
    pub fn new(state: RoleState, on_commit: Box<dyn Fn()>, changed: ChangeFlag) -> Self {
        Self {
            state: RefCell::new(state),
            waiters: Waiters::default(),
            watchers: RefCell::default(),
            consumers: Subscriptions::default(),
            edit_lock: Semaphore::new(1),
            has_moved: Cell::new(false),
            is_cutting: Cell::new(false),
            announces_commits: Cell::new(false),
            flush_times: FlushTimes::default(),
            on_commit,
            changed,
        }
    }

    /// Handles the result of a partition state event: the new high watermark, if it moved.
    pub fn committed(&self, high_watermark: Option<Offset>) {
        if let Some(high_watermark) = high_watermark {
            self.changed.mark();
            self.waiters.wake_through(high_watermark.0);
            self.consumers.notify_all();
            (self.on_commit)();
            if self.announces_commits.get() {
                self.wake_watchers();
            }
        }
    }

    pub(crate) fn wake_watchers(&self) {
        self.changed.mark();
        self.watchers.take().into_iter().for_each(Waker::wake);
    }

    pub(crate) fn wake_all(&self) {
        self.changed.mark();
        self.wake_waiting();
    }

    fn wake_waiting(&self) {
        self.waiters.wake_all();
        self.watchers.take().into_iter().for_each(Waker::wake);
        if !flaw!(RoleNotNotified) {
            self.consumers.notify_all();
        }
    }
}

impl<D: Disk> Partition<D> {
    /// Takes the role that `image` assigns to the process `incarnation` of `node`. An image from before that process
    /// registered assigns no role, because a replica that lost an unflushed tail must not write again in the same
    /// epoch. Returns true if the leader epoch changed.
    pub(crate) async fn follow_image(
        &self,
        image: &MetadataImage,
        node: NodeId,
        incarnation: Incarnation,
        now: Duration,
    ) -> bool {
        let key = self.key();
        if self.leader_epoch() == LeaderEpoch::UNKNOWN {
            // A fence holds even before the replica has a role.
            self.replication.state.borrow_mut().link.follow(image, key);
        }
        let registration = image
            .registration(node)
            .filter(|it| it.incarnation == incarnation || flaw!(RoleFromSavedImage));
        let (Some(registration), Some(topic)) = (registration, image.topic_by_id(key.topic_id))
        else {
            return false;
        };
        let Some(partition) = topic
            .partition(key.partition)
            .filter(|it| it.replicas.contains(&node))
        else {
            return false;
        };
        if self.leader_epoch() == LeaderEpoch::UNKNOWN
            && partition.replicas.len() > 1
            && !self.is_diverged()
            && let Some(cause) = self.future_epoch(partition.leader_epoch)
        {
            self.mark_diverged(cause);
        }
        let _lock = match partition.leader_epoch > self.leader_epoch() {
            true => Some(self.lock_edits().await),
            false => None,
        };
        let mut replication = self.replication.state.borrow_mut();
        if image.version() < replication.image_version
            || self.replication.has_moved.get()
            || self.log.is_broken()
            || replication.integrity.is_diverged
        {
            return false;
        }
        replication.image_version = image.version();
        replication.link.follow(image, key);
        replication.integrity.is_suspended = image
            .replica_states(key)
            .is_some_and(|it| it.awaits_rebuild(node))
            && !flaw!(ProgressBeforeRebuild);
        replication.integrity.may_lose_committed = image.may_lose_committed(topic, key);
        if partition.replicas.len() == 1 {
            // A sole replica gets no more ticks.
            replication.flush.end_ticks();
        }
        let RoleState {
            role,
            last_known_ends,
            ..
        } = &mut *replication;
        last_known_ends.update(key, (&self.state.borrow(), role), image, partition);
        self.state.borrow_mut().set_tier(image.tier(key));
        let is_new_epoch = partition.leader_epoch > self.leader_epoch();
        // The replica stays in its former epoch, without a role, until its log has been cut, or reset to the tier end.
        let awaits_cut = self.prepare_cut(&mut replication, image);
        let awaits_reset = is_new_epoch
            && !awaits_cut
            && partition.leader == node
            && self.lacks_tier_end(&replication);
        if let Some(tiered) = &mut replication.tiered {
            tiered.awaits_reset = awaits_reset;
        }
        let (leader, leader_epoch) = match awaits_cut || awaits_reset {
            true => (None, self.leader_epoch()),
            false => (
                Some(partition.leader).filter(|leader| leader.0 >= 0),
                partition.leader_epoch,
            ),
        };
        if is_new_epoch {
            self.replayed.borrow_mut().producers.void_verifications();
            replication.is_cut_off = false;
            // Whatever removed a segment on one node may have done so on all nodes, in which case no replica must be
            // rebuilt.
            if (image.replica_states(key)).is_some_and(|it| !it.offline.is_empty()) {
                self.log.suspect_files();
            }
            let former_epoch = self.leader_epoch();
            // Another node may have led in an epoch that this replica has not seen.
            let keeps_leading = matches!(replication.role, Role::Leader(_))
                && leader == Some(node)
                && leader_epoch.0 == former_epoch.0.saturating_add(1);
            match keeps_leading {
                true => replication.tenure.extend(former_epoch),
                false => replication.tenure = Tenure::begin(self.log_end(), now),
            }
            replication.role = match leader {
                None => Role::None,
                Some(leader) if leader == node => {
                    self.begin_epoch(partition.leader_epoch);
                    Role::Leader(Box::new(Leadership::new(
                        key,
                        ReplicaId {
                            node,
                            broker_epoch: registration.epoch,
                        },
                        self.log_start(),
                    )))
                }
                Some(_) => Role::Follower(Box::new(Following::new(
                    &topic.name,
                    partition.isr.contains(&node),
                ))),
            };
        }
        let assignment = Assignment {
            leader,
            leader_epoch,
            replicas: partition.replicas.clone(),
            in_sync: partition.isr.iter().copied().collect(),
        };
        let mut state = self.state.borrow_mut();
        let is_reassigned = *state.assignment() != assignment;
        state.set_min_in_sync(image.min_in_sync(key));
        let mut moved = state.reassigned(assignment);
        if let Role::Leader(leadership) = &mut replication.role {
            let (replicas, eligible) = (&partition.replicas, image.eligible_leaders(key));
            leadership.reassigned(replicas, eligible, partition.partition_epoch, now);
            let joining = leadership.joining(&state, image, now);
            moved = state.set_joining(joining).or(moved);
        }
        drop((state, replication));
        self.replication.committed(moved);
        match is_new_epoch || is_reassigned {
            true => self.replication.changed.mark(),
            false => self.replication.changed.mark_settings(),
        }
        self.replication.wake_waiting();
        is_new_epoch
    }

    /// Expires waits, sends followers the high watermark, and returns the ISR change to send. Must be called a few
    /// times a second unless the replica [is idle](Self::is_idle).
    pub(crate) fn tick(
        &self,
        image: &MetadataImage,
        lag_max: Duration,
        now: Duration,
    ) -> Option<IsrChange> {
        let watermarks = self.is_leader().then(|| self.watermarks());
        let mut replication = self.replication.state.borrow_mut();
        let mut state = self.state.borrow_mut();
        let durable = state.durable();
        let is_flushing = durable < state.log_end() && !self.log.refuses_appends();
        replication.flush.tick(durable, is_flushing, now);
        let watermarks_changed =
            std::mem::replace(&mut replication.announced, watermarks) != watermarks;
        let (mut change, mut moved) = (None, None);
        if let Role::Leader(leadership) = &mut replication.role {
            change = leadership.poll(&state, image, lag_max, now);
            let joining = leadership.joining(&state, image, now);
            moved = state.set_joining(joining);
        }
        drop((state, replication));
        self.replication.committed(moved);
        self.replication.waiters.wake_all();
        if watermarks_changed || self.replication.watchers.borrow().len() > WATCHERS_MAX {
            self.replication.wake_watchers();
        }
        change
    }

    /// Whether further ticks would do nothing until the replica is marked as changed, or the brokers of `image` change.
    pub fn is_idle(&self, image: &MetadataImage) -> bool {
        let watermarks = self.is_leader().then(|| self.watermarks());
        let (replication, state) = (self.replication.state.borrow(), self.state.borrow());
        let is_role_idle = match &replication.role {
            Role::None => true,
            Role::Leader(leadership) => leadership.is_idle(&state, image),
            Role::Follower(following) => {
                state.is_in_sync()
                    && following.is_idle(state.log_start())
                    && replication.flush.saved_log_start >= state.log_start()
            }
        };
        is_role_idle
            && image.version() >= replication.image_version
            && replication.announced == watermarks
            && !replication.is_cut_off
            && !self.is_flushing()
            && self.replication.edit_lock.free() > 0
    }

    /// Must be called after a tick that leaves the replica idle.
    pub(crate) fn pause_ticks(&self) {
        if let Role::Leader(leadership) = &mut self.replication.state.borrow_mut().role {
            leadership.pause(self.log_end());
        }
    }

    pub(crate) fn is_flushing(&self) -> bool {
        self.state.borrow().durable() < self.log_end()
    }

    /// A cut-off leader accepts no writes, and fails the writes that wait for followers. Returns true if the state
    /// changed.
    pub fn set_cut_off(&self, is_cut_off: bool) -> bool {
        let former = std::mem::replace(
            &mut self.replication.state.borrow_mut().is_cut_off,
            is_cut_off,
        );
        if former != is_cut_off {
            self.replication.waiters.wake_all();
            self.notify_consumers();
        }
        former != is_cut_off
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.replication.state.borrow().is_cut_off
    }

    /// Fails unless this replica leads and is not cut off.
    pub(crate) fn check_writable(&self) -> Result<(), PartitionError> {
        if self.is_cut_off() {
            return Err(PartitionError::NotLeader);
        }
        self.check_leadership(LeaderEpoch::UNKNOWN)
    }

    /// How long ticks have seen unflushed records without a flush.
    pub(crate) fn flush_delay(&self) -> Duration {
        self.replication.state.borrow().flush.delay()
    }

    /// Ends the role of a replica that is deleted or closed, and fails the requests that wait for its followers.
    pub(crate) fn resign(&self) {
        let mut replication = self.replication.state.borrow_mut();
        (replication.role, replication.tiered) = (Role::None, None);
        drop(replication);
        self.replication.wake_all();
    }

    /// Notifies a consumer once, as soon as a read could return a different result.
    pub fn subscribe(&self, notifier: Notifier) {
        self.replication.consumers.add(notifier);
    }

    /// Must be called after every change to the offsets that consumers see, or to whether this replica serves them. The
    /// tiering task also waits for this notification.
    pub(crate) fn notify_consumers(&self) {
        self.replication.changed.mark();
        self.replication.consumers.notify_all();
    }

    pub(in crate::partition) fn wake_watchers(&self) {
        self.replication.wake_watchers();
    }

    /// Wakes `watcher` once, when a leader has something new to send or a follower something to report.
    pub fn watch(&self, watcher: &Waker) {
        let mut watchers = self.replication.watchers.borrow_mut();
        if !watchers.iter().any(|known| known.data() == watcher.data()) {
            watchers.push(watcher.clone());
            if watchers.len() > WATCHERS_MAX {
                self.replication.changed.mark();
            }
        }
    }

    /// While the permit is held, no fetched batch is appended and the leader epoch does not change.
    pub async fn lock_edits(&self) -> Permit {
        let permit = self.replication.edit_lock.acquire(1).await;
        // A follower reports no position meanwhile, and a tick has to wake its fetcher afterwards.
        self.replication.changed.mark();
        permit
    }

    pub fn key(&self) -> PartitionKey {
        PartitionKey {
            topic_id: self.topic_id,
            partition: self.log.identity().partition,
        }
    }

    pub fn is_leader(&self) -> bool {
        self.state.borrow().is_leader()
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.state.borrow().assignment().leader
    }

    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.state.borrow().leader_epoch()
    }

    /// For a leader: the first of the consecutive epochs in which it has led. Removing a follower begins a new epoch,
    /// but does not change this value.
    pub(crate) fn leading_since(&self) -> LeaderEpoch {
        (self.replication.state.borrow().tenure).first_epoch(self.leader_epoch())
    }

    /// For a leader: its log end when it began to lead in this process, and that time. Any higher offset that an
    /// earlier leader handed out was lost.
    pub(crate) fn leading_from(&self) -> (Offset, Duration) {
        self.replication.state.borrow().tenure.start()
    }

    /// Whether the partition is known to have no other replica.
    pub fn is_sole_replica(&self) -> bool {
        self.state.borrow().assignment().replicas.len() == 1
    }

    /// Fails unless this replica is the leader, and its epoch is `claimed` or `claimed` is unknown.
    pub fn check_leadership(&self, claimed: LeaderEpoch) -> Result<(), PartitionError> {
        self.state.borrow().check_leadership(claimed)
    }

    pub fn end(&self) -> LogEnd {
        self.end_at(self.log_end())
    }

    pub(in crate::partition) fn end_at(&self, offset: Offset) -> LogEnd {
        LogEnd {
            epoch: self.epoch_before(offset),
            offset,
        }
    }

    /// See [`Watermarks::removable_below`].
    pub(super) fn removable_below(&self) -> Offset {
        match &self.replication.state.borrow().role {
            _ if self.is_sole_replica() || flaw!(NoTombstoneBound) => Offset(i64::MAX),
            Role::Leader(leadership) => leadership
                .flushed()
                .map(|(_, flushed)| flushed)
                .fold(self.high_watermark(), Offset::min),
            Role::Follower(following) => following.removable_below(),
            Role::None => Offset::ZERO,
        }
    }
}

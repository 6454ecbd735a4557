//! The coordinators of one core: a state machine for each partition of `__consumer_offsets` and `__transaction_state`
//! that the core leads, reloaded in each leader epoch.
//!
//! ```text
//!   request or timer -> machine decides -> records replayed at once, and gathered
//!                                              |
//!                      one batch, one commit <-'   (while it is under way, and until the next turn
//!                              |                    of the core's coordinators, more gather)
//!                      replies that waited
//! ```
//! A machine's state is ahead of the disk by at most one flush. Every reply except a heartbeat's waits until all
//! earlier records are committed, so that no client sees state that a crash could undo.
//!
//! If the log rejects records, or cannot commit them for lack of space, all pending requests fail. The partition is
//! reloaded once everything that its log accepted is committed.
//!
//! Reading order: [`Kind`] (what differs between groups and transactions), [`outbox`] (pending records and replies),
//! [`log`] (replay and rewrite), [`groups`] with their `topics`, transaction markers ([`offset_markers`]) and `shares`,
//! [`transactions`] with their `verification`, `events` (for the event log), [`consumed`] (for salvage).

pub mod consumed;
mod events;
pub mod groups;
mod log;
mod offset_markers;
mod outbox;
mod shares;
mod topics;
pub mod transactions;
pub mod verification;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::hash::Hash;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringmain_base::log::{debug, warn};

use super::{Replica, ReplicaManager};
use crate::partition::replica::commit::CommitTarget;
use crate::partition::{PartitionError, TimeRange, flaw};
use ringmain_base::time::monotonic_now;
use ringmain_base::timers::Timers;
use ringmain_base::{LeaderEpoch, PartitionIndex, ProducerSession, TimestampMs};
use ringmain_cluster::MetadataImage;
use ringmain_coordinator::Text;
use ringmain_coordinator::records::Encoded;
use ringmain_io::disk::local_task;
use ringmain_io::executor;
use ringmain_io::local::{Notify, OneshotReceiver};
use ringmain_protocol::batch::Compression;
use ringmain_protocol::marker::EndMarker;
use ringmain_storage::log_manager::PartitionKey;

use outbox::Outbox;

/// The behaviour that differs between group and transaction coordinators.
pub trait Kind: Sized + 'static {
    /// The internal topic, named as in Kafka.
    const TOPIC: &'static str;
    /// The state machine of one partition.
    type Machine;
    type Event;
    type Record;
    /// What a decision delivers once its records are committed.
    type Output;
    type Timer: Clone + Eq + Hash + Ord;

    /// Creates an empty machine with the current image, if any.
    fn new_machine(&self, image: Option<&Arc<MetadataImage>>) -> Self::Machine;
    /// The decision's records are replayed before the next event.
    /// `age` is the monotonic time since the load began.
    fn decide(
        machine: &mut Self::Machine,
        now: TimestampMs,
        age: Duration,
        event: Self::Event,
    ) -> Decided<Self>;
    fn replay(machine: &mut Self::Machine, record: &Self::Record);
    /// Encodes a replayed record for the log. A group coordinator adds its members' assignment epochs.
    fn encode(machine: &Self::Machine, record: &Self::Record) -> Encoded;
    /// Replays the output of [`Kind::encode`]. `transaction` is the producer of the batch, if it is transactional.
    fn load(
        machine: &mut Self::Machine,
        key: &[u8],
        value: Option<&[u8]>,
        transaction: Option<ProducerSession>,
    ) -> Result<(), String>;
    /// Returns the producer whose transaction includes the record.
    fn transaction(_: &Self::Record) -> Option<ProducerSession> {
        None
    }
    /// Replays a transaction marker, as [`Kind::replay`] does a record.
    fn end_transaction(_: &mut Self::Machine, _: &EndMarker) {}
    /// Called for offsets that are in a missing segment, or that a salvage discarded.
    fn replay_loss(_: &mut Self::Machine) {}
    /// Returns the next id after `id`, and the records that represent its state: see [`log`].
    fn records_after(
        machine: &Self::Machine,
        id: Option<&Text>,
    ) -> Option<(Text, Vec<Self::Record>)>;
    /// Returns the number of groups or transactional ids.
    fn count(machine: &Self::Machine) -> usize;

    /// Called when all records of the partition have been replayed.
    fn loaded(host: &Coordinators<Self>, hosted: &Rc<Hosted<Self>>);
    /// Returns the event for an expired timer.
    fn timeout(timer: Self::Timer) -> Self::Event;
    fn tick_interval(&self) -> Duration;
    /// Decides what has expired. Only a non-empty machine gets this periodic call.
    fn tick(machine: &mut Self::Machine, now: TimeRange, age: Duration) -> Decided<Self>;
    /// Called on each tick, to retry deferred work.
    fn catch_up(_: &Coordinators<Self>, _: &Rc<Hosted<Self>>) {}
    /// Whether the output reveals nothing that a crash could undo, and so need not wait for the commit.
    fn can_skip_commit(output: &Self::Output) -> bool;
    fn deliver(host: &Coordinators<Self>, hosted: &Rc<Hosted<Self>>, output: Self::Output);
    /// Called when the machine is unloaded. Fails its pending requests and those in `outputs`.
    fn abandon(&self, machine: &mut Self::Machine, outputs: Vec<Self::Output>);
    /// Updates the usage metrics after an event.
    fn note_usage(host: &Coordinators<Self>);
}

/// The result of an event.
pub struct Decided<K: Kind> {
    pub records: Vec<K::Record>,
    pub(crate) outputs: Vec<K::Output>,
    /// Delays from now; `None` cancels the timer.
    pub timers: Vec<(K::Timer, Option<Duration>)>,
}

/// The delay before a partition is reloaded.
const RELOAD_PAUSE: Duration = Duration::from_secs(1);

/// The delay before a failed load is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// If a timer is this late, the process was paused, and members' heartbeats may be waiting unread. Timers are then
/// delayed by this time again.
const STALL: Duration = Duration::from_millis(500);

/// Maps a group or transactional id to one of `partition_count` partitions, using Java's `String.hashCode` as Kafka's
/// brokers do.
pub(crate) fn partition_of_group(group: &str, partition_count: usize) -> PartitionIndex {
    let add = |hash: i32, unit: u16| hash.wrapping_mul(31).wrapping_add(i32::from(unit));
    let hash = group.encode_utf16().fold(0, add);
    // Like Kafka's `Utils.abs`, which maps the minimum value to 0.
    let hash = hash.checked_abs().unwrap_or(0);
    let count = i32::try_from(partition_count).unwrap_or(i32::MAX).max(1);
    hash % count
}

/// Cheap to clone; clones share their state.
pub struct Coordinators<K: Kind>(pub(crate) Rc<Inner<K>>);

impl<K: Kind> Clone for Coordinators<K> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

pub struct Inner<K: Kind> {
    kind: K,
    replicas: ReplicaManager,
    write_linger: WriteLinger,
    hosted: RefCell<BTreeMap<PartitionKey, Rc<Hosted<K>>>>,
    timers: RefCell<Timers<TimerKey<K>>>,
    /// Notified when a timer becomes the earliest.
    timers_changed: Notify,
    /// The last applied image; `None` before the start.
    pub image: RefCell<Option<Arc<MetadataImage>>>,
    is_stopped: Cell<bool>,
}

/// A machine's timer, or the partition's tick.
type TimerKey<K> = (PartitionKey, Option<<K as Kind>::Timer>);

/// One partition's coordinator.
pub struct Hosted<K: Kind> {
    key: PartitionKey,
    /// The epoch in which the coordinator was loaded. It appends only in this epoch.
    leader_epoch: LeaderEpoch,
    opened_at: Instant,
    condition: Cell<Condition>,
    pub machine: RefCell<K::Machine>,
    outbox: RefCell<Outbox<K>>,
    is_writing: Cell<bool>,
    /// If set, the next write skips the linger time.
    is_urgent: Cell<bool>,
    is_tick_set: Cell<bool>,
    length: log::Length,
}

impl<K: Kind> Hosted<K> {
    pub fn key(&self) -> PartitionKey {
        self.key
    }

    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// Whether the machine is fully loaded and has not been replaced.
    pub fn is_active(&self) -> bool {
        self.condition.get() == Condition::Active
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Condition {
    Loading,
    Active,
    /// The partition is offline, or this coordinator was replaced.
    Gone,
}

/// Aligns the writes of a core's coordinators, so that many small commits share a flush and its overhead. The first
/// write after an idle period does not wait.
struct WriteLinger {
    pause: Duration,
    last: Cell<Option<Instant>>,
}

impl WriteLinger {
    fn new(pause: Duration) -> Self {
        Self {
            pause,
            last: Cell::new(None),
        }
    }

    async fn next(&self) {
        let now = Instant::now();
        let due = self
            .last
            .get()
            .map_or(now, |last| now.max(last + self.pause));
        if due > now {
            executor::sleep(due - now).await;
        }
        self.last.set(self.last.get().max(Some(due)));
    }
}

impl<K: Kind> Coordinators<K> {
    /// Hosts nothing before [`Coordinators::start`]. `pause` is the minimum interval between writes of this kind of
    /// coordinator.
    pub(crate) fn of_kind(kind: K, replicas: ReplicaManager, pause: Duration) -> Self {
        Self(Rc::new(Inner {
            kind,
            replicas,
            write_linger: WriteLinger::new(pause),
            hosted: RefCell::default(),
            timers: RefCell::default(),
            timers_changed: Notify::new(),
            image: RefCell::default(),
            is_stopped: Cell::new(false),
        }))
    }

    pub fn kind(&self) -> &K {
        &self.0.kind
    }

    fn replica(&self, key: PartitionKey) -> Result<Replica, PartitionError> {
        // A moving partition accepts no appends.
        if self.0.replicas.is_moving(key) {
            return Err(PartitionError::NotLeader);
        }
        self.0.replicas.get(key)
    }

    /// The task may run before this returns.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        executor::spawn_local(local_task(task)).detach();
    }

    /// Loads the coordinators that the image assigns to this core, and follows changes from now on.
    pub fn start(&self, image: Arc<MetadataImage>) {
        *self.0.image.borrow_mut() = Some(Arc::clone(&image));
        self.host(&image);
        self.spawn(self.clone().run_timers());
    }

    /// Ends all coordinators before their partitions close. Pending records are appended, so the
    /// close flushes them; pending requests get NOT_COORDINATOR.
    pub fn stop(&self) {
        self.0.is_stopped.set(true);
        let hosted = self.0.hosted.borrow().clone();
        for hosted in hosted.values() {
            // These records are unacknowledged, so a log that refuses them loses nothing.
            let _ = self.append_outbox(hosted);
            self.abandon(hosted);
        }
    }

    /// Applies a new image, after its partitions were opened. Does nothing before the start.
    fn replace_image(&self, image: &Arc<MetadataImage>) {
        if self.0.image.borrow().is_some() {
            *self.0.image.borrow_mut() = Some(Arc::clone(image));
            self.host(image);
        }
    }

    pub fn hosted(&self, key: PartitionKey) -> Option<Rc<Hosted<K>>> {
        // The partition changes its role shortly before the image is published.
        self.0
            .hosted
            .borrow()
            .get(&key)
            .cloned()
            .filter(|hosted| self.log_of(hosted).is_ok())
    }

    // --- partitions --------------------------------------------------------------------------

    /// Hosts the partitions of the topic that this core leads, and no others.
    fn host(&self, image: &MetadataImage) {
        let mut wanted = BTreeMap::new();
        if let Some(topic) = image.topic(K::TOPIC) {
            for (partition, _) in (0..).zip(&topic.partitions) {
                let key = topic.key(partition);
                if let Ok(replica) = self.replica(key)
                    && replica.check_writable().is_ok()
                {
                    wanted.insert(key, replica.leader_epoch());
                }
            }
        }
        let absent: Vec<Rc<Hosted<K>>> = {
            let mut hosted = self.0.hosted.borrow_mut();
            let absent = hosted.extract_if(.., |key, hosted| {
                wanted.get(key) != Some(&hosted.leader_epoch)
            });
            absent.map(|(_, hosted)| hosted).collect()
        };
        for hosted in absent {
            self.abandon(&hosted);
            K::note_usage(self);
        }
        for (key, leader_epoch) in wanted {
            if !self.0.hosted.borrow().contains_key(&key) {
                self.open(key, leader_epoch);
            }
        }
    }

    /// Returns the coordinator's log, if this node still leads it in the coordinator's epoch.
    fn log_of(&self, hosted: &Hosted<K>) -> Result<Replica, PartitionError> {
        let partition = self.replica(hosted.key)?;
        partition
            .check_leadership(hosted.leader_epoch)
            .map_err(|_| PartitionError::NotLeader)?;
        Ok(partition)
    }

    fn open(&self, key: PartitionKey, leader_epoch: LeaderEpoch) {
        if self.0.is_stopped.get() {
            return;
        }
        let hosted = Rc::new(Hosted {
            key,
            leader_epoch,
            opened_at: Instant::now(),
            condition: Cell::new(Condition::Loading),
            machine: RefCell::new(self.0.kind.new_machine(self.0.image.borrow().as_ref())),
            outbox: RefCell::default(),
            is_writing: Cell::new(false),
            is_urgent: Cell::new(false),
            is_tick_set: Cell::new(false),
            length: log::Length::default(),
        });
        self.0.hosted.borrow_mut().insert(key, Rc::clone(&hosted));
        if self
            .log_of(&hosted)
            .is_ok_and(|partition| partition.log_start() >= partition.log_end())
        {
            // An empty log, as of a new topic, needs no load, so the first clients need not retry.
            hosted.condition.set(Condition::Active);
            return;
        }
        self.spawn(self.clone().load(hosted));
    }

    /// Unloads the coordinator, and fails its pending requests.
    fn abandon(&self, hosted: &Hosted<K>) {
        let was_gone = hosted.condition.replace(Condition::Gone) == Condition::Gone;
        let unsent = std::mem::take(&mut *hosted.outbox.borrow_mut());
        let mut machine = hosted.machine.borrow_mut();
        self.0.kind.abandon(&mut machine, unsent.outputs);
        // If it was already unloaded, the timers may belong to its successor.
        if !was_gone {
            let mut timers = self.0.timers.borrow_mut();
            timers.retain(|(partition, _)| *partition != hosted.key);
        }
    }

    async fn load(self, hosted: Rc<Hosted<K>>) {
        let started = Instant::now();
        match self.replay_log(&hosted).await {
            Ok(record_count) => {
                if hosted.condition.get() != Condition::Loading {
                    return;
                }
                hosted.condition.set(Condition::Active);
                if !flaw!(NoResumeAfterLoad) {
                    K::loaded(&self, &hosted);
                }
                debug!(partition = hosted.key.partition, record_count,
                    known = K::count(&hosted.machine.borrow()), elapsed = ?(Instant::now() - started),
                    "loaded a partition of {}", K::TOPIC);
            }
            Err(_) if self.0.is_stopped.get() || self.log_of(&hosted).is_err() => {}
            Err(reason) => {
                warn!(
                    partition = hosted.key.partition,
                    reason,
                    "a partition of {} cannot be loaded yet",
                    K::TOPIC
                );
                self.reload(&hosted, RETRY_PAUSE);
            }
        }
    }

    // --- events ------------------------------------------------------------------------------

    pub(crate) fn active(&self) -> Vec<Rc<Hosted<K>>> {
        let hosted = self.0.hosted.borrow();
        let active = hosted
            .values()
            .filter(|it| it.condition.get() == Condition::Active);
        active.cloned().collect()
    }

    pub(crate) fn is_loading(&self) -> bool {
        let hosted = self.0.hosted.borrow();
        let is_loading = |it: &Rc<Hosted<K>>| it.condition.get() == Condition::Loading;
        hosted.values().any(is_loading)
    }

    /// Whether the log currently refuses appends.
    fn refuses_appends(&self, key: PartitionKey) -> bool {
        let partition = self.replica(key);
        partition.is_ok_and(|partition| partition.refuses_appends())
    }

    fn handle(&self, hosted: &Rc<Hosted<K>>, event: K::Event) {
        self.decide(hosted, |machine, now, age| {
            K::decide(machine, now, age, event)
        });
    }

    /// Applies the machine's decision.
    fn decide(
        &self,
        hosted: &Rc<Hosted<K>>,
        decide: impl FnOnce(&mut K::Machine, TimestampMs, Duration) -> Decided<K>,
    ) {
        let now = self.0.replicas.time_range().latest;
        let mut machine = hosted.machine.borrow_mut();
        let age = Instant::now() - hosted.opened_at;
        let decided = decide(&mut machine, now, age);
        let mut outbox = hosted.outbox.borrow_mut();
        for record in &decided.records {
            K::replay(&mut machine, record);
            outbox.push(&machine, record, now);
        }
        let is_settled = outbox.batches.is_empty() && !hosted.is_writing.get();
        let mut ready = Vec::new();
        for output in decided.outputs {
            if is_settled || K::can_skip_commit(&output) || flaw!(OutputBeforeCommit) {
                ready.push(output);
            } else {
                outbox.outputs.push(output);
            }
        }
        let must_write = !outbox.batches.is_empty();
        let knows_any = K::count(&machine) > 0;
        drop((machine, outbox));
        for (timer, after) in decided.timers {
            self.set_timer((hosted.key, Some(timer)), after);
        }
        if knows_any && !hosted.is_tick_set.replace(true) {
            self.set_timer((hosted.key, None), Some(self.0.kind.tick_interval()));
        }
        if must_write {
            self.start_writing(hosted);
        }
        K::note_usage(self);
        for output in ready {
            K::deliver(self, hosted, output);
        }
    }

    /// Resolves when all decisions so far are committed.
    fn expect_commit(&self, hosted: &Rc<Hosted<K>>) -> OneshotReceiver<()> {
        let committed = hosted.outbox.borrow_mut().mark();
        self.start_writing(hosted);
        committed
    }

    fn start_writing(&self, hosted: &Rc<Hosted<K>>) {
        if !hosted.is_writing.replace(true) {
            self.spawn(self.clone().write(Rc::clone(hosted)));
        }
    }

    /// Commits the outbox repeatedly until it is empty.
    async fn write(self, hosted: Rc<Hosted<K>>) {
        loop {
            if hosted.outbox.borrow().is_empty() {
                hosted.is_writing.set(false);
                return;
            }
            // Commit waiters alone need no flush, so lingering gains nothing.
            if !hosted.is_urgent.take() && !hosted.outbox.borrow().has_only_marks() {
                self.0.write_linger.next().await;
            }
            if hosted.outbox.borrow().is_empty() {
                continue; // all pending requests have failed meanwhile
            }
            let Ok(partition) = self.append_outbox(&hosted) else {
                return;
            };
            let outbox = std::mem::take(&mut *hosted.outbox.borrow_mut());
            let deadline = monotonic_now() + self.0.replicas.0.hooks.commit_timeout();
            let wait =
                partition.commit_wait(CommitTarget::SyncedRecords(outbox.end), Some(deadline));
            if let Err(error) = partition.wait_for(wait).await {
                hosted.outbox.borrow_mut().outputs.extend(outbox.outputs);
                self.give_up(&hosted, &error);
                return;
            }
            for output in outbox.outputs {
                K::deliver(&self, &hosted, output);
            }
            for mark in outbox.marks {
                // The receiver may have been dropped.
                let _ = mark.send(());
            }
        }
    }

    /// Appends the outbox's batches to the log in memory. If the log rejects them, all pending requests fail.
    fn append_outbox(&self, hosted: &Rc<Hosted<K>>) -> Result<Replica, PartitionError> {
        let batches = std::mem::take(&mut hosted.outbox.borrow_mut().batches);
        let append = || {
            let partition = self.log_of(hosted)?;
            for batch in batches {
                let bytes = batch.build(Compression::None);
                self.note_growth(hosted, bytes.len());
                let end = self.append(hosted.key, bytes)?;
                hosted.outbox.borrow_mut().end = end;
            }
            Ok(partition)
        };
        append().inspect_err(|error| self.give_up(hosted, error))
    }

    fn note_growth(&self, hosted: &Rc<Hosted<K>>, bytes: usize) {
        if hosted
            .length
            .grow(bytes, self.0.replicas.0.hooks.rewrite_bytes_min())
            && !self.0.is_stopped.get()
        {
            self.spawn(self.clone().rewrite(Rc::clone(hosted)));
        }
    }

    fn give_up(&self, hosted: &Hosted<K>, error: &impl std::fmt::Display) {
        if self.0.is_stopped.get() || self.log_of(hosted).is_err() {
            return self.abandon(hosted);
        }
        warn!(%error, partition = hosted.key.partition,
            "records of {} cannot be committed; the partition is loaded again", K::TOPIC);
        self.reload(hosted, RELOAD_PAUSE);
    }

    /// Replaces a coordinator whose state is ahead of its log with a freshly loaded one.
    fn reload(&self, hosted: &Hosted<K>, pause: Duration) {
        self.abandon(hosted);
        let (key, leader_epoch) = (hosted.key, hosted.leader_epoch);
        let this = self.clone();
        self.spawn(async move {
            executor::sleep(pause).await;
            let is_gone = |it: &Rc<Hosted<K>>| {
                it.condition.get() == Condition::Gone && it.leader_epoch == leader_epoch
            };
            if this.0.hosted.borrow().get(&key).is_some_and(is_gone) {
                this.open(key, leader_epoch);
            }
        });
    }

    // --- timers ------------------------------------------------------------------------------

    fn set_timer(&self, key: TimerKey<K>, after: Option<Duration>) {
        let mut timers = self.0.timers.borrow_mut();
        let Some(after) = after else {
            timers.cancel(&key);
            return;
        };
        let due = Instant::now() + after;
        let is_earliest = timers.next().is_none_or(|next| due < next);
        timers.set(key, due);
        drop(timers);
        if is_earliest {
            self.0.timers_changed.notify_all();
        }
    }

    async fn run_timers(self) {
        loop {
            let changed = self.0.timers_changed.notified();
            let now = Instant::now();
            loop {
                let due = self.0.timers.borrow_mut().pop_due(now);
                let Some((partition, timer)) = due else { break };
                self.fire(partition, timer);
                executor::yield_if_needed().await;
            }
            let next = self.0.timers.borrow().next();
            match next {
                Some(at) => {
                    let pause = at.saturating_duration_since(Instant::now());
                    futures_lite::future::or(changed, executor::sleep(pause)).await;
                    if Instant::now() > at + STALL {
                        executor::sleep(STALL).await;
                    }
                }
                None => changed.await,
            }
        }
    }

    fn fire(&self, partition: PartitionKey, timer: Option<K::Timer>) {
        let Some(hosted) = self.hosted(partition).filter(|it| it.is_active()) else {
            return;
        };
        if self.refuses_appends(partition) {
            // The timer's records could not be written, which would fail all pending requests.
            self.set_timer((partition, timer), Some(RELOAD_PAUSE));
            return;
        }
        match timer {
            Some(timer) => self.handle(&hosted, K::timeout(timer)),
            None => {
                hosted.is_tick_set.set(false);
                K::catch_up(self, &hosted);
                let now = self.0.replicas.time_range();
                self.decide(&hosted, |machine, _, age| K::tick(machine, now, age));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_belong_to_the_partitions_that_kafka_gives_them() {
        // From Java: "…".hashCode(), and kafka's Utils.abs of it modulo 50.
        let rows = [
            ("", 0),
            ("a", 47),
            ("my-group", 12),
            ("grüße", 23),
            ("polygenelubricants", 0),
        ];
        for (group, partition) in rows {
            assert_eq!(partition_of_group(group, 50), partition, "{group:?}");
        }
    }
}

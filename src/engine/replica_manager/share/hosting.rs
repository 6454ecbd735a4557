//! One share-partition and its task, which loads and stores it, expires its locks and wakes its members.
//!
//! **Invariant:** locks last while the replica leads in consecutive epochs (`Partition::leading_since`), so a record
//! has at most one holder during that time.
//!
//! **Invariant:** `share.auto.offset.reset` is read from current metadata, and applies only to the partitions that a
//! topic had when the group first used it. The coordinator starts later ones at offset 0.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::or;

use super::reads::Reads;
use super::{ShareError, ShareHost};
use crate::partition::consumers::subscriptions::{Subscriber, Subscription, Subscriptions};
use crate::partition::share::lease::Leased;
use crate::partition::share::window::AcknowledgeError;
use crate::partition::state::Isolation;
use crate::partition::tier::remote_reads::OffsetRequest;
use crate::partition::{Partition, PartitionError};
use crate::replica_manager::Replica;
use crate::replica_manager::hooks::ReplicaEvent;
use ringmain_base::TimestampMs;
use ringmain_base::time::monotonic_now;
use ringmain_base::{LeaderEpoch, Offset, PartitionKey};
use ringmain_config::share::{OffsetReset, ShareConfig};
use ringmain_coordinator::Text;
use ringmain_coordinator::memory::Charge;
use ringmain_coordinator::share::state::{Fence, StateRequest, StateResponse};
use ringmain_io::disk::Disk;
use ringmain_io::executor;
use ringmain_io::local::{Notify, Semaphore};
use ringmain_observability::share::{Counts, GroupCounters};

/// The bytes charged to the coordinators' budget for a share-partition and its task, excluding its runs of record
/// states.
pub(super) const HOSTED_BYTES: usize = 4 << 10;
/// The backoff before a request to the coordinator is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How often leadership and the log start are checked without a request.
const TICK: Duration = Duration::from_secs(1);
/// Fetches stop delaying other partitions' records for a load that takes longer than this.
const LOAD_TIME_EXPECTED: Duration = Duration::from_millis(250);
/// A share-partition with no waiting members is unloaded this long after its last use.
const IDLE_MAX: Duration = Duration::from_secs(300);

pub(super) struct Hosted {
    pub group: Text,
    pub key: PartitionKey,
    /// See [`Partition::leading_since`]. It is above the epochs of all former leaders, so it fences them.
    pub(crate) leading_since: LeaderEpoch,
    /// `None` until it is loaded.
    pub state: RefCell<Option<Leased>>,
    /// The reason why the share-partition has stopped.
    pub end: RefCell<Option<ShareError>>,
    /// Its state has moved to another core. It only finishes the write that acknowledgements on this core wait for.
    has_departed: Cell<bool>,
    /// Held from a read to its acquisition, so that members do not read the same records.
    pub(crate) reading: Semaphore,
    pub reads: Reads,
    started_at: Duration,
    pub(crate) used_at: Cell<Duration>,
    /// How long the last committed write took.
    pub(crate) write_time: Cell<Duration>,
    /// Members that found nothing, the longest waiting first.
    pub waiting: Subscriptions,
    /// Notified when a write was committed, or the share-partition has stopped.
    pub committed: Notify,
    write_requested: Notify,
    /// Notified of the partition's next change, once [`Self::watch`] has subscribed.
    subscriber: Subscriber,
    subscription: RefCell<Option<Subscription>>,
    charge: RefCell<Charge>,
    counters: Arc<GroupCounters>,
}

pub(super) fn isolation(config: &ShareConfig) -> Isolation {
    match config.reads_committed {
        true => Isolation::Committed,
        false => Isolation::HighWatermark,
    }
}

/// Returns `None` while a new leader's high watermark is not yet reliable.
fn known_end(replica: &Partition<impl Disk>, isolation: Isolation) -> Option<Offset> {
    replica.confirmed_high_watermark()?;
    Some(replica.visible_end(isolation))
}

/// Resolves when the shard has all metadata changes that any node has confirmed. That needs the quorum.
async fn await_current_image<C: ShareHost>(shard: &C) {
    if shard.replicas().config().cluster.is_clustered()
        && let Some(control) = shard.shares().control.get()
    {
        while Box::pin(control.await_current_image()).await.is_err() {
            executor::sleep(RETRY_PAUSE).await;
        }
    }
}

impl Hosted {
    /// `state` comes from another core; if it is `None`, the state is loaded from the coordinator.
    pub fn start<C: ShareHost>(
        shard: &Rc<C>,
        (group, key): (Text, PartitionKey),
        leading_since: LeaderEpoch,
        state: Option<Leased>,
    ) -> Rc<Self> {
        let mut charge = Charge::new(&shard.shares().budget);
        charge.set(HOSTED_BYTES);
        let this = Rc::new(Self {
            group: group.clone(),
            key,
            leading_since,
            state: RefCell::new(state),
            end: RefCell::default(),
            has_departed: Cell::new(false),
            reading: Semaphore::new(1),
            reads: Reads::default(),
            started_at: monotonic_now(),
            used_at: Cell::new(monotonic_now()),
            write_time: Cell::default(),
            waiting: Subscriptions::default(),
            committed: Notify::new(),
            write_requested: Notify::new(),
            subscriber: Subscriber::default(),
            subscription: RefCell::default(),
            charge: RefCell::new(charge),
            counters: shard
                .replicas()
                .0
                .metrics
                .node()
                .shares()
                .counters_of(&group),
        });
        shard
            .shares()
            .hosted
            .borrow_mut()
            .insert((group, key), Rc::clone(&this));
        executor::spawn_local(Rc::clone(&this).run(Rc::clone(shard))).detach();
        this
    }

    /// Returns the partition, if this core has led it continuously.
    pub(crate) fn replica<C: ShareHost>(&self, shard: &C) -> Result<Replica, PartitionError> {
        let replica = shard.leading(self.key)?;
        let is_current = replica.leading_since() == self.leading_since && !self.has_departed.get();
        is_current
            .then_some(replica)
            .ok_or(PartitionError::NotLeader)
    }

    /// Runs a function on the loaded state, and starts any work that it has made necessary. Returns `None` before the
    /// load and after the share-partition has stopped.
    pub fn with<C: ShareHost, T>(
        &self,
        shard: &C,
        work: impl FnOnce(&mut Leased) -> T,
    ) -> Option<T> {
        if self.has_departed.get() || self.end.borrow().is_some() {
            return None;
        }
        let mut state = self.state.borrow_mut();
        let leased = state.as_mut()?;
        let outcome = work(leased);
        let (counts, has_unsent) = (leased.window.take_counts(), leased.has_unsent());
        self.charge
            .borrow_mut()
            .set(HOSTED_BYTES + leased.window.bytes());
        drop(state);
        if counts != Counts::default() {
            self.count(shard, &counts);
        }
        if has_unsent {
            self.write_requested.notify_all();
        }
        Some(outcome)
    }

    pub fn count<C: ShareHost>(&self, shard: &C, counts: &Counts) {
        shard.replicas().0.metrics.count_share_records(counts);
        self.counters.add(counts);
    }

    /// Releases expired locks and skips deleted records.
    pub(crate) fn expire<C: ShareHost>(&self, shard: &C, replica: &Replica, config: &ShareConfig) {
        self.with(shard, |it| {
            if it
                .window
                .expire(monotonic_now(), replica.earliest_offset(), config)
            {
                it.request_write();
            }
        });
    }

    /// Makes the next commit to the partition wake a member.
    pub(crate) fn watch<C: ShareHost>(&self, shard: &C) {
        if self.subscription.borrow().is_none()
            && let Ok(replica) = shard.replicas().get(self.key)
        {
            let (subscription, notifier) = self.subscriber.subscribe(0);
            replica.subscribe(notifier);
            self.subscription.replace(Some(subscription));
        }
    }

    /// Wakes one member if there are records for it. That member wakes the next when it has acquired, or leaves.
    pub(crate) fn wake_next<C: ShareHost>(&self, shard: &C) {
        if !self.waiting.is_empty() {
            self.watch(shard);
            if self.has_records(shard) {
                self.waiting.notify_next();
            }
        }
    }

    pub(crate) fn has_records<C: ShareHost>(&self, shard: &C) -> bool {
        let config = shard.share_config(&self.group);
        let next = self
            .state
            .borrow()
            .as_ref()
            .and_then(|it| it.window.next_offset(&config));
        let replica = shard.replicas().get(self.key).ok();
        next.zip(replica)
            .is_some_and(|(next, it)| next < it.visible_end(isolation(&config)))
    }

    /// Whether a share-partition that waits for the coordinator may deliver records as soon as the coordinator
    /// responds.
    pub(crate) fn is_about_to_deliver<C: ShareHost>(&self, shard: &C) -> bool {
        let now = monotonic_now();
        match &*self.state.borrow() {
            Some(leased) => now >= leased.usable_at() && self.has_records(shard),
            None => now < self.started_at + LOAD_TIME_EXPECTED,
        }
    }

    pub(crate) fn depart<C: ShareHost>(&self, shard: &C) -> Option<(Text, LeaderEpoch, Leased)> {
        let state = self.with(shard, |it| it.hand_over());
        self.has_departed.set(true);
        self.write_requested.notify_all();
        self.waiting.notify_all();
        Some((self.group.clone(), self.leading_since, state?))
    }

    async fn run<C: ShareHost>(self: Rc<Self>, shard: Rc<C>) {
        let store = async {
            if let Err(error) = self.load(&*shard).await {
                return error;
            }
            self.waiting.notify_all();
            self.subscriber.interrupt();
            or(self.run_state_writers(&*shard), self.run_archiving(&*shard)).await
        };
        let error = or(store, self.run_maintenance(&*shard)).await;
        let is_refusal = self.state.borrow().is_none();
        *self.end.borrow_mut() = Some(error);
        self.committed.notify_all();
        self.waiting.notify_all();
        if is_refusal {
            // Stay registered briefly, so that woken members see the stop reason and do not reload immediately.
            executor::sleep(RETRY_PAUSE).await;
        }
        let (id, mut hosted) = (
            (self.group.clone(), self.key),
            shard.shares().hosted.borrow_mut(),
        );
        if hosted.get(&id).is_some_and(|it| Rc::ptr_eq(it, &self)) {
            hosted.remove(&id);
        }
    }

    async fn load<C: ShareHost>(&self, shard: &C) -> Result<(), ShareError> {
        if self.state.borrow().is_some() {
            return Ok(());
        }
        // Each attempt has its own fence. Otherwise an attempt that arrives after a reset would let this leader write
        // again.
        let next_fence = || Fence {
            leader_epoch: self.leading_since,
            broker_epoch: shard.replicas().own_id().map_or(0, |it| it.broker_epoch.0),
            load: shard.shares().sessions().next_id(),
        };
        // Read before the load, so that `latest` misses nothing that is produced meanwhile.
        let [stable_end, high_watermark] = {
            let replica = self.replica(shard)?;
            [Isolation::Committed, Isolation::HighWatermark].map(|it| known_end(&replica, it))
        };
        let (fence, stored) = loop {
            let fence = next_fence();
            let request = StateRequest { fence, write: None };
            match shard.access_state(&self.group, self.key, request).await {
                StateResponse::Loaded(stored) => {
                    shard
                        .replicas()
                        .observe(self.key, ReplicaEvent::ShareStateLoaded);
                    break (fence, stored);
                }
                StateResponse::Fenced => return Err(PartitionError::NotLeader.into()),
                StateResponse::UnknownGroup => return Err(ShareError::UnknownGroup),
                StateResponse::Written | StateResponse::Unavailable => {
                    executor::sleep(RETRY_PAUSE).await
                }
            }
        };
        // The group's configs may have been set a moment ago on another node, and the start offset is final.
        if stored.snapshot.is_none() || stored.fence.is_none() {
            await_current_image(shard).await;
        }
        let config = shard.share_config(&self.group);
        let latest = match config.reads_committed {
            true => stable_end,
            false => high_watermark,
        };
        let first_start = loop {
            let found = match &stored.snapshot {
                Some(snapshot) => Some(snapshot.start),
                None => self.first_start(shard, &config, latest).await?,
            };
            match found {
                Some(offset) => break offset,
                None => executor::sleep(RETRY_PAUSE).await,
            }
        };
        // State that a former leader stored above this leader's first offset refers to lost records, whose offsets may
        // have been reused.
        let is_former = |it: Fence| {
            it.leader_epoch < fence.leader_epoch || it.broker_epoch != fence.broker_epoch
        };
        let replica = self.replica(shard)?;
        let log_end = match stored.fence.is_some_and(is_former) {
            true => replica.leading_from().0,
            false => replica.log_end(),
        };
        // The same holds for state from before a reversal, above the records that both clusters shared.
        let image = shard.image();
        let mirror = image.links().mirror(self.key.topic_id);
        let cutover = mirror.and_then(|it| it.cutover());
        let cut = cutover
            .filter(|cutover| (stored.fence).is_some_and(|it| it.leader_epoch < cutover.epoch))
            .and_then(|it| it.cuts.get(&self.key.partition));
        let log_end = cut.map_or(log_end, |it| it.shared_end.min(log_end));
        *self.state.borrow_mut() = Some(Leased::new(
            fence,
            &stored,
            first_start,
            log_end,
            monotonic_now(),
        ));
        Ok(())
    }

    /// Returns the initial start offset according to `share.auto.offset.reset`, or `None` while a new leader's high
    /// watermark, or the object store, is behind.
    async fn first_start<C: ShareHost>(
        &self,
        shard: &C,
        config: &ShareConfig,
        latest: Option<Offset>,
    ) -> Result<Option<Offset>, PartitionError> {
        /// The first version of ListOffsets that waits for the object store.
        const VERSION: i16 = 10;
        let replica = self.replica(shard)?;
        let known_end = known_end(&replica, isolation(config));
        let age_ms = match config.offset_reset {
            OffsetReset::Earliest => return Ok(Some(replica.earliest_offset())),
            OffsetReset::Latest => return Ok(latest.or(known_end)),
            OffsetReset::ByDurationMs(age_ms) => age_ms,
        };
        let request = OffsetRequest {
            timestamp: TimestampMs::now().0.saturating_sub(age_ms).max(0),
            version: VERSION,
            leader_epoch: LeaderEpoch::UNKNOWN,
            isolation: isolation(config),
        };
        let (tiering, deadline) = (shard.tier(), monotonic_now() + 10 * TICK);
        match replica.search_tiers(tiering, request, deadline).await {
            Ok(Some(found)) if found.offset >= Offset::ZERO => Ok(Some(found.offset)),
            Ok(Some(_)) => Ok(known_end),
            Ok(None) | Err(PartitionError::OffsetNotAvailable { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Runs up to four writes concurrently. A write that waited for its predecessor would miss the coordinator's next
    /// flush, which begins when the predecessor completes.
    async fn run_state_writers<C: ShareHost>(&self, shard: &C) -> ShareError {
        let pair = || or(self.run_state_writer(shard), self.run_state_writer(shard));
        or(pair(), pair()).await
    }

    async fn run_state_writer<C: ShareHost>(&self, shard: &C) -> ShareError {
        let mut has_failed = false;
        loop {
            let requested = self.write_requested.notified();
            let is_retry = std::mem::take(&mut has_failed);
            let due = self
                .state
                .borrow_mut()
                .as_mut()
                .filter(|it| is_retry || it.has_unsent())
                .and_then(|it| it.begin_write(monotonic_now()));
            let Some((write, request)) = due else {
                let is_clean = self.state.borrow().as_ref().is_none_or(Leased::is_clean);
                if self.has_departed.get() && is_clean {
                    return PartitionError::NotLeader.into();
                }
                requested.await;
                continue;
            };
            if let Some((_, snapshot)) = &request.write {
                let event = ReplicaEvent::ShareStartSaving(snapshot.start);
                shard.replicas().observe(self.key, event);
            }
            let sent_at = monotonic_now();
            // Boxed, so that an idle share-partition uses no memory for this future.
            match Box::pin(shard.access_state(&self.group, self.key, request)).await {
                StateResponse::Written => {
                    self.write_time.set(monotonic_now().saturating_sub(sent_at));
                    self.state
                        .borrow_mut()
                        .iter_mut()
                        .for_each(|it| it.end_write(write));
                    self.committed.notify_all();
                    self.wake_next(shard);
                }
                StateResponse::Fenced | StateResponse::UnknownGroup => {
                    return AcknowledgeError::NotAcquired.into();
                }
                StateResponse::Loaded(_) | StateResponse::Unavailable => {
                    has_failed = true;
                    executor::sleep(RETRY_PAUSE).await
                }
            }
        }
    }

    /// Runs until leadership is lost or the share-partition is idle.
    async fn run_maintenance<C: ShareHost>(&self, shard: &C) -> ShareError {
        loop {
            let mut has_changed = false;
            self.subscriber.take_changes(|_| has_changed = true);
            self.subscription.borrow_mut().take_if(|_| has_changed);
            let now = monotonic_now();
            match self.replica(shard) {
                Ok(replica) => self.expire(shard, &replica, &shard.share_config(&self.group)),
                Err(_) if self.has_departed.get() || shard.replicas().is_moving(self.key) => {
                    self.waiting.notify_all()
                }
                Err(error) => return error.into(),
            }
            self.wake_next(shard);
            // Waiting members send no calls, so check on their behalf whether the group was reset.
            let has_members = !self.waiting.is_empty();
            if has_members {
                self.with(shard, |it| it.is_current(Duration::ZERO, now));
            }
            let (expiry, usable_at) = match &*self.state.borrow() {
                Some(it) => (it.window.next_expiry(), Some(it.usable_at())),
                None => (None, None),
            };
            if now > self.used_at.get() + TICK {
                self.reads.forget();
            }
            let has_letters = self.with(shard, |it| it.window.archiving().next().is_some());
            let is_in_use = !self.has_departed.get()
                && (has_members || expiry.is_some() || has_letters == Some(true));
            if !is_in_use && now > self.used_at.get() + IDLE_MAX {
                return PartitionError::NotLeader.into();
            }
            let due = [expiry, usable_at]
                .into_iter()
                .flatten()
                .filter(|it| *it >= now)
                .min();
            let pause = due.map_or(TICK, |due| (due - now + Duration::from_millis(1)).min(TICK));
            // Check again after either a change or the timeout.
            let _ = executor::timeout(pause, self.subscriber.changed()).await;
        }
    }
}

//! Limits the bytes per second that a node sends and receives for replicas outside the ISR.
//!
//! All cores share one [`Quota`] for each direction. Each connection has a [`Throttle`], which lets one throttled fetch
//! through at a time, mostly of the same partition, so that reassignments complete one after another.
//! Automatic moves have a quota and a queue of their own, so that they slow no other copy.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::Bound;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;
use std::time::Duration;

use futures_lite::future::or;

use crate::partition::replication::Position;
use crate::shard::messages::PartitionKey;
use crate::shard::replication::Peers;
use ringmain_base::sync::lock;
use ringmain_base::time::monotonic_now;
use ringmain_base::token_bucket::TokenBucket;
use ringmain_base::{NodeId, PartitionIndex, TopicId};
use ringmain_cluster::TopicImage;
use ringmain_config::throttles::Throttles;
use ringmain_io::executor;
use ringmain_io::local::Notify;
use ringmain_placement::log_dirs::copies::{self, HeldBy};

/// The longest wait for a response or for quota before the state is checked again. Unused quota also expires after this
/// time.
const INTERVAL: Duration = Duration::from_millis(100);
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// Charged for a fetch until its size is known, so that the connections do not all start at once.
const DEPOSIT_BYTES: f64 = 1_048_576.0;

/// One grant in this many is round-robin over the waiting partitions, so that a busy partition cannot starve them.
const ROUND_ROBIN_SHARE: u64 = 4;

/// A node's quotas. Clones share them.
#[derive(Clone)]
pub struct ReplicationQuotas {
    pub(super) leader: Arc<Quota>,
    pub(super) follower: Arc<Quota>,
}

impl Default for ReplicationQuotas {
    fn default() -> Self {
        Self {
            leader: Quota::new(|it| it.leader, "leader.replication.throttled.replicas"),
            follower: Quota::new(|it| it.follower, "follower.replication.throttled.replicas"),
        }
    }
}

pub(super) struct Quota {
    rate: fn(&Throttles) -> Option<u64>,
    replicas_setting: &'static str,
    /// For the other copies, and for automatic moves.
    buckets: [Mutex<TokenBucket>; 2],
}

impl Quota {
    fn new(rate: fn(&Throttles) -> Option<u64>, replicas_setting: &'static str) -> Arc<Self> {
        Arc::new(Self {
            rate,
            replicas_setting,
            buckets: [(); 2].map(|()| Mutex::new(TokenBucket::new(INTERVAL))),
        })
    }
}

/// Takes the deposit, or returns when to retry.
fn take_deposit(bucket: &mut TokenBucket, rate: f64, now: Duration) -> Result<(), Duration> {
    match bucket.charge(0, Some(rate), now) {
        _ if rate == 0.0 => return Err(INTERVAL),
        Duration::ZERO => bucket.adjust(DEPOSIT_BYTES),
        wait => return Err(wait.clamp(PAUSE_MIN, INTERVAL)),
    }
    Ok(())
}

/// Refunds the deposit when dropped.
struct Deposit<'a>(&'a Lane);

impl Drop for Deposit<'_> {
    fn drop(&mut self) {
        self.0.bucket().adjust(-DEPOSIT_BYTES);
    }
}

/// The waiting fetches. A replica that has fallen out of its ISR has priority over replicas that are being added.
#[derive(Default)]
struct Queue {
    wakers: BTreeMap<(bool, PartitionKey), Waker>,
    cursor: Option<(bool, PartitionKey)>,
    grants: u64,
}

impl Queue {
    fn pop(&mut self) -> Option<(PartitionKey, Waker)> {
        let mut next = *self.wakers.keys().next()?;
        self.grants += 1;
        if self.grants.is_multiple_of(ROUND_ROBIN_SHARE) {
            let later = (
                Bound::Excluded(self.cursor.unwrap_or(next)),
                Bound::Unbounded,
            );
            next = self.wakers.range(later).next().map_or(next, |(it, _)| *it);
            self.cursor = Some(next);
        }
        Some((next.1, self.wakers.remove(&next)?))
    }
}

/// This node's part of a topic's list of throttled replicas.
enum Listed {
    All,
    Partitions(BTreeSet<PartitionIndex>),
}

impl Listed {
    /// `list` is `*`, or pairs of partition and broker such as `0:1,0:2`.
    fn parse(list: &str, node: NodeId) -> Self {
        if list.trim() == "*" {
            return Self::All;
        }
        let pairs = list
            .split(',')
            .filter_map(|item| item.trim().split_once(':'));
        let own = pairs.filter(|(_, broker)| broker.parse() == Ok(node.0));
        Self::Partitions(own.filter_map(|(index, _)| index.parse().ok()).collect())
    }

    fn contains(&self, partition: PartitionIndex) -> bool {
        match self {
            Self::All => true,
            Self::Partitions(listed) => listed.contains(&partition),
        }
    }
}

pub(super) struct Throttle([Lane; 2]);

impl Throttle {
    pub fn new(peers: &Rc<Peers>, quota: &Arc<Quota>, follower: NodeId) -> Self {
        Self([false, true].map(|is_automatic| Lane::new(peers, quota, follower, is_automatic)))
    }

    /// Whether the fetch may proceed. If not, `waker` is woken when the fetch should retry.
    pub fn admits(&self, key: PartitionKey, position: &Position, waker: &Waker) -> bool {
        // Producers wait for a follower that is about to join the ISR.
        let has_caught_up = position
            .watermarks
            .is_some_and(|it| position.end.offset >= it.high_watermark);
        has_caught_up || self.0.iter().all(|it| it.admits(key, waker))
    }

    /// To be called for each fetch that was admitted.
    pub fn record(&self, key: PartitionKey, bytes: u64) {
        self.0.iter().for_each(|it| it.record(key, bytes));
    }

    /// Lets the waiting fetches through as the quotas allow.
    pub async fn run<E>(&self) -> Result<Infallible, E> {
        or(self.0[0].run(), self.0[1].run()).await
    }
}

/// The fetches of either the automatic moves or the other copies.
struct Lane {
    is_automatic: bool,
    peers: Rc<Peers>,
    quota: Arc<Quota>,
    follower: NodeId,
    waiting: RefCell<Queue>,
    /// Parsed from the image of this version.
    lists: RefCell<(i64, BTreeMap<TopicId, Listed>)>,
    granted: Cell<Option<PartitionKey>>,
    /// The start of the present interval, and how much of it was spent waiting for quota.
    held_for: Cell<(Duration, Duration)>,
    queued: Notify,
    answered: Notify,
}

impl Lane {
    fn new(peers: &Rc<Peers>, quota: &Arc<Quota>, follower: NodeId, is_automatic: bool) -> Self {
        Self {
            is_automatic,
            peers: Rc::clone(peers),
            quota: Arc::clone(quota),
            follower,
            waiting: RefCell::default(),
            lists: RefCell::default(),
            granted: Cell::new(None),
            held_for: Cell::default(),
            queued: Notify::new(),
            answered: Notify::new(),
        }
    }

    fn bucket(&self) -> MutexGuard<'_, TokenBucket> {
        lock(&self.quota.buckets[usize::from(self.is_automatic)])
    }

    fn admits(&self, key: PartitionKey, waker: &Waker) -> bool {
        if self.granted.get() == Some(key) || !self.applies_to(key) {
            return true;
        }
        self.waiting
            .borrow_mut()
            .wakers
            .insert((self.is_added(key), key), waker.clone());
        self.queued.notify_all();
        false
    }

    fn record(&self, key: PartitionKey, bytes: u64) {
        let was_granted = self.granted.get() == Some(key);
        if bytes > 0 && (was_granted || self.applies_to(key)) {
            self.bucket().adjust(bytes as f64);
        }
        if was_granted {
            self.granted.set(None);
            self.answered.notify_all();
        }
    }

    async fn run<E>(&self) -> Result<Infallible, E> {
        let (mut checked_version, mut extra_rate) = (None, None);
        loop {
            let version = self.peers.view.image().version();
            if checked_version.replace(version) != Some(version) {
                extra_rate = None;
                let mut waiting = self.waiting.borrow_mut();
                waiting
                    .wakers
                    .extract_if(.., |(_, key), _| !self.applies_to(*key))
                    .for_each(|(_, waker)| waker.wake());
            }
            if self.waiting.borrow().wakers.is_empty() {
                self.queued.notified().await;
                continue;
            }
            let rate = self.rate(*extra_rate.get_or_insert_with(|| self.extra_rate()));
            let taken = take_deposit(&mut self.bucket(), rate as f64, monotonic_now());
            match taken {
                Ok(()) => self.grant_next(Deposit(self)).await,
                Err(wait) => {
                    self.report_wait(wait, rate);
                    let due_at = monotonic_now() + wait;
                    executor::sleep(wait).await;
                    // A busy core wakes late, and the copies wait for that time too.
                    let late = monotonic_now().saturating_sub(due_at);
                    (self.held_for).update(|(since, waited)| (since, waited + late));
                }
            }
        }
    }

    /// Tells the node's measurements which copies the throttle limits. That takes waits for half of the time, because
    /// the deposits of other connections cause short waits at any rate.
    fn report_wait(&self, wait: Duration, bytes_per_second: u64) {
        let ((since, waited), now) = (self.held_for.get(), monotonic_now());
        let elapsed = now.saturating_sub(since);
        if elapsed < copies::INTERVAL {
            self.held_for.set((since, waited + wait));
            return;
        }
        self.held_for.set((now, wait));
        if 2 * waited >= elapsed {
            let replicas = &self.peers.replicas;
            let throttle = HeldBy {
                is_sending: self.follower != replicas.config().node_id,
                is_automatic: self.is_automatic,
                bytes_per_second,
            };
            let waiting = self.waiting.borrow();
            let keys = waiting.wakers.keys().map(|it| it.1);
            (replicas.log_dirs().copies).record_held(keys, self.follower, throttle, now);
        }
    }

    async fn grant_next(&self, _deposit: Deposit<'_>) {
        let Some((key, waker)) = self.waiting.borrow_mut().pop() else {
            return;
        };
        self.granted.set(Some(key));
        waker.wake();
        // The leader parks a fetch for which it has no data, so there may be no response.
        let _ = executor::timeout(INTERVAL, self.answered.notified()).await;
    }

    fn applies_to(&self, key: PartitionKey) -> bool {
        let image = self.peers.view.image();
        let Some((topic, _)) = image
            .partition(key)
            .filter(|(_, it)| !it.isr.contains(&self.follower))
        else {
            return false;
        };
        let is_automatic = (image.reassignment(key))
            .is_some_and(|it| it.automatic.is_some() && it.adds(self.follower));
        if is_automatic || self.is_automatic {
            return is_automatic == self.is_automatic;
        }
        (self.is_added(key) && self.rates()[1].is_some())
            || (self.is_listed(topic, key.partition) && self.rates()[0].is_some())
    }

    fn is_added(&self, key: PartitionKey) -> bool {
        self.peers
            .view
            .image()
            .reassignment(key)
            .is_some_and(|it| it.adds(self.follower))
    }

    fn is_listed(&self, topic: &TopicImage, partition: PartitionIndex) -> bool {
        let Some(list) = topic.overrides.get(self.quota.replicas_setting) else {
            return false;
        };
        let ((parsed_at, lists), version) = (
            &mut *self.lists.borrow_mut(),
            self.peers.view.image().version(),
        );
        if std::mem::replace(parsed_at, version) != version {
            lists.clear();
        }
        let parse = || Listed::parse(list, self.peers.replicas.config().node_id);
        lists
            .entry(topic.id)
            .or_insert_with(parse)
            .contains(partition)
    }

    fn rate(&self, extra_rate: u64) -> u64 {
        let (config, [listed, reassignment]) = (self.peers.replicas.config(), self.rates());
        let own = match self.is_automatic {
            true if config.rebalance.is_paused => Some(0),
            true => Some(config.rebalance.rate.saturating_add(extra_rate)),
            false => listed,
        };
        own.into_iter()
            .chain(reassignment)
            .min()
            .unwrap_or(u64::MAX)
    }

    /// What this node's automatic moves get on top of their throttle.
    fn extra_rate(&self) -> u64 {
        let (image, node) = (
            self.peers.view.image(),
            self.peers.replicas.config().node_id,
        );
        let own = image.automatic_moves().filter(|(key, running, _)| {
            running.adds(node) || image.partition(*key).is_some_and(|it| it.1.leader == node)
        });
        own.map(|it| it.2.extra_rate).fold(0, u64::saturating_add)
    }

    /// The limits for listed replicas and for reassignments.
    fn rates(&self) -> [Option<u64>; 2] {
        let throttles = &self.peers.replicas.config().throttles;
        [(self.quota.rate)(throttles), throttles.reassignment]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_keeps_its_rate_whatever_the_size_of_responses() {
        for (rate, response) in [(0.0, 1e3), (1e4, 1e2), (1e6, 1e6), (1e6, 5e6), (1e9, 1e6)] {
            let (mut bucket, mut now, mut sent) =
                (TokenBucket::new(INTERVAL), Duration::from_secs(1000), 0.0);
            while now < Duration::from_secs(1100) {
                match take_deposit(&mut bucket, rate, now) {
                    Ok(()) => {
                        bucket.adjust(response - DEPOSIT_BYTES);
                        sent += response;
                    }
                    Err(wait) => now += wait,
                }
            }
            assert!(
                (99.0 * rate..=106.0 * rate).contains(&sent),
                "{sent} at {rate}"
            );
        }
    }

    #[test]
    fn an_old_replica_goes_first_and_none_starves() {
        let mut queue = Queue::default();
        let grants = [(); 8].map(|()| {
            for partition in 0..3 {
                let key = PartitionKey {
                    topic_id: TopicId::ZERO,
                    partition,
                };
                queue
                    .wakers
                    .insert((partition != 2, key), Waker::noop().clone());
            }
            queue.pop().unwrap().0.partition
        });
        assert_eq!(grants, [2, 2, 2, 0, 2, 2, 2, 1]);
    }

    #[test]
    fn replicas_are_listed_by_partition_and_broker() {
        for (list, expected) in [
            ("*", true),
            ("0:2, 1:2", true),
            ("", false),
            ("2:1,11:2,1:22", false),
        ] {
            assert_eq!(
                Listed::parse(list, NodeId(2)).contains(1),
                expected,
                "{list}"
            );
        }
    }
}

//! The requested disk moves between a node's directories. Request handlers add them, and the shards that own the
//! replicas execute them (`replica_manager::dir_moves`). A move survives a restart only through its future folder.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;

use super::DirIndex;
use ringmain_base::sync::lock;
use ringmain_base::token_bucket::TokenBucket;
use ringmain_base::{PartitionIndex, TopicId};
use ringmain_cluster::TopicImage;
use ringmain_cluster::balancing::progress::Meter;
use ringmain_storage::log_manager::PartitionKey;

/// The maximum number of directory preferences for replicas that the node does not have yet. Further replicas are
/// placed as usual.
const PREFERENCES_MAX: usize = 10_000;

/// How long unused throttle capacity accumulates.
const BURST: Duration = Duration::from_millis(100);

/// A copy that has not grown for this long has a rate of 0.
const STALL_SECONDS: u64 = 30;

#[derive(Debug, Default)]
pub struct DirMoves {
    state: Mutex<State>,
    changed: Notify,
    throttle: Mutex<Option<TokenBucket>>,
    /// Held during a core move or a disk move. Shutdown takes it and never releases it.
    pub turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug, Default)]
struct State {
    moves: BTreeMap<PartitionKey, Move>,
    /// Why each replica's last move failed.
    failures: BTreeMap<PartitionKey, String>,
    /// How often replicas have changed their directory in this run.
    completed: HashMap<PartitionKey, u64>,
    completed_total: u64,
    preferences: BTreeMap<(Arc<str>, PartitionIndex), DirIndex>,
}

#[derive(Debug, Clone)]
pub struct Move {
    pub topic: Arc<str>,
    /// The version of a metadata image in which the node had the replica.
    pub image_version: i64,
    /// The target directory; `None` if there no longer is one. For a cancelled move, it is the current directory.
    target: Option<DirIndex>,
    /// The directory that has the replica's future folder.
    pub future_in: Option<DirIndex>,
    pub progress: Option<Progress>,
    meter: Option<Meter>,
    /// The throttle of a move that the node has requested itself, in bytes per second.
    pub automatic_rate: Option<u64>,
    is_claimed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    pub copied_bytes: u64,
    pub offset_lag: u64,
}

impl Move {
    /// The target directory, unless the replica is already there (`current`).
    pub fn destination(&self, current: Option<DirIndex>) -> Option<DirIndex> {
        self.target
            .filter(|target| current.is_some_and(|it| it != *target))
    }
}

impl DirMoves {
    /// Replaces an earlier request. `current` looks the replica up in the node's map.
    pub fn request(
        &self,
        topic: &TopicImage,
        partition: PartitionIndex,
        target: DirIndex,
        image_version: i64,
        current: impl FnOnce() -> Option<DirIndex>,
    ) {
        let (key, state) = (topic.key(partition), &mut *lock(&self.state));
        state.failures.remove(&key);
        (state.preferences).remove(&(Arc::clone(&topic.name), partition));
        // Checked under the lock, because a move that commits concurrently updates the map before it leaves the table.
        if !state.moves.contains_key(&key) && current() == Some(target) {
            return;
        }
        let known = state.moves.entry(key).or_insert_with(|| Move {
            topic: Arc::clone(&topic.name),
            image_version,
            target: None,
            future_in: None,
            progress: None,
            meter: None,
            automatic_rate: None,
            is_claimed: false,
        });
        known.image_version = image_version;
        known.automatic_rate = None;
        if known.target.replace(target) != Some(target) {
            known.progress = None;
        }
        self.changed.notify_waiters();
    }

    /// Resumes a move whose future folder was found at startup.
    pub fn resume(&self, topic: &TopicImage, partition: PartitionIndex, target: DirIndex) {
        self.request(topic, partition, target, i64::MIN, || None);
        self.update(topic.key(partition), |it| it.future_in = Some(target));
    }

    /// A later request takes the move over.
    pub fn mark_automatic(&self, key: PartitionKey, rate: u64) {
        self.update(key, |it| it.automatic_rate = Some(rate));
    }

    pub fn cancel_automatic(&self) {
        let moves = &mut lock(&self.state).moves;
        for it in moves.values_mut().filter(|it| it.automatic_rate.is_some()) {
            it.target = None;
            self.changed.notify_waiters();
        }
    }

    /// Remembers where a replica is to be created.
    pub fn prefer(&self, topic: &str, partition: PartitionIndex, dir: DirIndex) {
        let (preferences, name) = (
            &mut lock(&self.state).preferences,
            (topic.into(), partition),
        );
        if preferences.len() < PREFERENCES_MAX || preferences.contains_key(&name) {
            preferences.insert(name, dir);
        }
    }

    pub(super) fn preferences(&self) -> BTreeMap<(Arc<str>, PartitionIndex), DirIndex> {
        lock(&self.state).preferences.clone()
    }

    pub(super) fn forget_preference(&self, name: &(Arc<str>, PartitionIndex)) {
        lock(&self.state).preferences.remove(name);
    }

    pub fn all(&self) -> BTreeMap<PartitionKey, Move> {
        lock(&self.state).moves.clone()
    }

    /// The measured bytes per second of the moves to one directory, by the partition's name.
    pub fn rates(&self, target: DirIndex, now: Duration) -> BTreeMap<String, u64> {
        let moves = &lock(&self.state).moves;
        let own = moves.iter().filter(|it| it.1.future_in == Some(target));
        let rates = own.filter_map(|(key, it)| {
            let mut meter = it.meter?;
            meter.record(now, it.progress?.copied_bytes);
            let activity = meter.activity();
            let rate = match activity.idle_seconds < STALL_SECONDS {
                true => activity.bytes_per_second?,
                false => 0,
            };
            Some((format!("{}-{}", it.topic, key.partition), rate))
        });
        rates.collect()
    }

    pub fn failures(&self) -> BTreeMap<PartitionKey, String> {
        lock(&self.state).failures.clone()
    }

    pub fn completed_count(&self, key: PartitionKey) -> u64 {
        lock(&self.state).completed.get(&key).copied().unwrap_or(0)
    }

    /// Counts all replicas, including deleted ones.
    pub fn completed_total(&self) -> u64 {
        lock(&self.state).completed_total
    }

    pub(super) fn forget_topic(&self, topic: TopicId) {
        let state = &mut *lock(&self.state);
        state.failures.retain(|key, _| key.topic_id != topic);
        state.completed.retain(|key, _| key.topic_id != topic);
    }

    /// Resolves when, after this call, a move is requested or may have become ready on any core.
    pub fn changed(&self) -> impl Future<Output = ()> {
        self.changed.notified()
    }

    pub fn notify_cores(&self) {
        if !lock(&self.state).moves.is_empty() {
            self.changed.notify_waiters();
        }
    }

    /// Claims the first unclaimed move for which `is_due` is true. Only the claimant touches the move's future folder.
    pub fn claim(&self, is_due: impl Fn(PartitionKey, &Move) -> bool) -> Option<Claim<'_>> {
        let mut state = lock(&self.state);
        let mut moves = state.moves.iter_mut();
        let (key, found) = moves.find(|(key, it)| !it.is_claimed && is_due(**key, it))?;
        found.is_claimed = true;
        Some(Claim {
            moves: self,
            key: *key,
        })
    }

    fn update<T>(&self, key: PartitionKey, change: impl FnOnce(&mut Move) -> T) -> Option<T> {
        lock(&self.state).moves.get_mut(&key).map(change)
    }

    /// Counts copied bytes, and returns how long copies must wait. `rate` is in bytes per second.
    pub fn charge(&self, bytes: u64, rate: Option<u64>, now: Duration) -> Duration {
        let mut bucket = lock(&self.throttle);
        let bucket = bucket.get_or_insert(TokenBucket::new(BURST));
        bucket.charge(bytes, rate.map(|it| it as f64), now)
    }
}

/// The right to work on a move, which stays in the table meanwhile.
pub struct Claim<'a> {
    moves: &'a DirMoves,
    pub key: PartitionKey,
}

impl Claim<'_> {
    pub fn get(&self) -> Move {
        let found = self.moves.update(self.key, |it| it.clone());
        found.expect("only its claimant removes a move")
    }

    pub fn set_future_in(&self, dir: Option<DirIndex>) {
        self.moves.update(self.key, |it| it.future_in = dir);
    }

    pub fn set_progress(&self, progress: Progress, now: Duration) {
        self.moves.update(self.key, |it| {
            let former = it.meter.filter(|_| it.progress.is_some());
            let meter = it
                .meter
                .insert(former.unwrap_or(Meter::new(now, progress.copied_bytes)));
            meter.record(now, progress.copied_bytes);
            it.progress = (it.target == it.future_in).then_some(progress);
        });
    }

    /// The future folder has become the replica.
    pub fn complete(&self) {
        self.set_future_in(None);
        let mut state = lock(&self.moves.state);
        *state.completed.entry(self.key).or_default() += 1;
        state.completed_total += 1;
    }

    /// Abandons the move, unless another target has been requested since. `reason` is shown to the operator.
    pub fn give_up(&self, target: DirIndex, reason: Option<String>) {
        let state = &mut *lock(&self.moves.state);
        if let Some(it) = state.moves.get_mut(&self.key)
            && it.target.take_if(|it| *it == target).is_some()
        {
            state.failures.extend(reason.map(|it| (self.key, it)));
        }
    }

    /// Takes the move out of the table if nothing is left to do.
    pub fn finish(self, current: Option<DirIndex>) {
        let moves = &mut lock(&self.moves.state).moves;
        let is_over = |it: &Move| it.future_in.is_none() && it.destination(current).is_none();
        if moves.get(&self.key).is_some_and(is_over) {
            moves.remove(&self.key);
            // Skips `drop`: the entry is gone, and the key may soon belong to another move.
            std::mem::forget(self);
        }
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.moves.update(self.key, |it| it.is_claimed = false);
    }
}

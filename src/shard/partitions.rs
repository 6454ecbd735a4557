//! The partitions that this shard owns, and who waits for them.

mod dropping;
mod high_watermarks;
mod metrics;
mod moving;
mod offsets_file;
mod producers;
mod repair;
mod roles;
mod settings;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tracing::{error, info, warn};

use super::mailbox::Router;
use super::messages::{Answer, PartitionKey, ShardDisk, Watcher};
use super::removal::Doomed;
use crate::base::{LeaderEpoch, TimestampMs};
use crate::cluster::identity::raise_format_for_backlog;
use crate::cluster::reports::Incarnation;
use crate::cluster::{MetadataImage, TopicImage, placement};
use crate::config::per_core::CoreConfig;
use crate::config::{BrokerConfig, TopicConfig};
use crate::io::disk::{Disk, Space};
use crate::io::executor;
use crate::observability::traffic::CoreTraffic;
use crate::observability::{CommitLogUsage, ShardMetrics};
use crate::partition::admission::Admission;
use crate::partition::repair::Repairs;
use crate::partition::replayed::Replayed;
use crate::partition::{Partition, PartitionError, PartitionSetup};
use crate::storage::backlog::BacklogSetup;
use crate::storage::high_watermarks::{EXPIRED_PRODUCERS, HIGH_WATERMARKS, SavedOffsets};
use crate::storage::log_manager::{LogManager, ManagedLog, ManagerSetup, Slot};
use crate::storage::{CoreStorage, Log};
use offsets_file::OffsetsFile;

pub use crate::storage::log_manager::Found;

impl ManagedLog<ShardDisk> for Rc<Partition<ShardDisk>> {
    type Derived = Replayed;

    fn log(&self) -> &Log<ShardDisk, Replayed> {
        Partition::log(self)
    }
}

/// Cheap to clone; clones are the same.
#[derive(Clone)]
pub struct Partitions(Rc<Inner>);

struct Inner {
    core_config: Cell<CoreConfig>,
    commit_log_bytes: usize,
    storage: Rc<CoreStorage<ShardDisk>>,
    /// In force by the newest image. This core's own copy, so that requests share no reference count with other cores.
    config: RefCell<Arc<BrokerConfig>>,
    /// The image whose topics the slots follow.
    image: RefCell<MetadataImage>,
    router: Rc<Router>,
    metrics: Arc<ShardMetrics>,
    traffic: CoreTraffic,
    logs: Rc<LogManager<ShardDisk, Rc<Partition<ShardDisk>>>>,
    repairs: Repairs<ShardDisk>,
    admission: RefCell<Admission>,
    /// Of this process. Without one, every partition is opened as its own sole leader.
    incarnation: Cell<Option<Incarnation>>,
    /// Replicas that had records, and no folder at startup.
    lost: RefCell<Vec<PartitionKey>>,
    watchers: Watchers,
    /// Files that are to be removed.
    doomed: Doomed,
    high_watermarks: OffsetsFile,
    expired_producers: OffsetsFile,
    /// What that file had, until startup has opened the partitions.
    saved_expiry: RefCell<SavedOffsets>,
}

/// What is kept free of appends beside the size of the commit logs, in bytes: checkpoints, metadata,
/// indexes and folders.
pub const OTHER_RESERVE_BYTES: u64 = 16 << 20;

type Watchers = Rc<RefCell<HashMap<PartitionKey, Vec<Watcher>>>>;

impl Partitions {
    /// Nothing is open yet. `generation` is this run's, greater than any before.
    pub fn new(
        storage: Rc<CoreStorage<ShardDisk>>,
        config: Arc<BrokerConfig>,
        router: Rc<Router>,
        metrics: Arc<ShardMetrics>,
        generation: u64,
    ) -> Self {
        let core_config = config.of_core(metrics.core());
        let mut admission = Admission::default();
        admission.update(0, core_config.producer_state_bytes, TimestampMs::now());
        let commit_logs_bytes = config.commit_log_bytes * u64::from(router.shard_count());
        let setup = ManagerSetup {
            data_dir: config.data_dir.clone(),
            shard: router.shard(),
            shard_count: router.shard_count(),
            placement: placement::shard_of,
            generation,
            commit_log_bytes: config.commit_log_bytes,
            reserve_bytes: commit_logs_bytes.saturating_add(OTHER_RESERVE_BYTES),
            backlog: BacklogSetup::new(
                config.backlog_bytes(),
                config.commit_log_bytes,
                router.shard_count(),
                raise_format_for_backlog,
            ),
            yield_point: || Box::pin(executor::yield_if_needed()),
        };
        let logs = LogManager::new(Rc::clone(&storage), setup);
        Self(Rc::new(Inner {
            repairs: Repairs::new(config.node_id, Rc::clone(&logs)),
            logs,
            storage,
            core_config: Cell::new(core_config),
            commit_log_bytes: config.commit_log_bytes as usize,
            config: RefCell::new(Arc::new(BrokerConfig::clone(&config))),
            image: RefCell::new(MetadataImage::empty("")),
            router,
            metrics,
            traffic: CoreTraffic::default(),
            admission: RefCell::new(admission),
            incarnation: Cell::new(None),
            lost: RefCell::default(),
            watchers: Watchers::default(),
            doomed: Doomed::default(),
            high_watermarks: OffsetsFile::new(HIGH_WATERMARKS),
            expired_producers: OffsetsFile::new(EXPIRED_PRODUCERS),
            saved_expiry: RefCell::default(),
        }))
    }

    /// The broker's settings in force.
    pub fn config(&self) -> Arc<BrokerConfig> {
        Arc::clone(&self.0.config.borrow())
    }

    pub(super) fn topic_name(&self, key: PartitionKey) -> Option<Arc<str>> {
        let image = self.0.image.borrow();
        Some(Arc::clone(&image.topic_by_id(key.topic_id)?.name))
    }

    /// # Errors
    /// The partition is not here, or offline.
    pub fn get(&self, key: PartitionKey) -> Result<Rc<Partition<ShardDisk>>, PartitionError> {
        match self.0.logs.get(key) {
            Some(Slot::Online(partition)) => Ok(partition),
            Some(Slot::Offline(offline)) => Err(PartitionError::Offline {
                reason: offline.reason.clone(),
            }),
            None if self.exists(key) => Err(PartitionError::NotLeader),
            None => Err(PartitionError::NotHere),
        }
    }

    /// How large the file system of the data is.
    ///
    /// # Errors
    /// It does not say.
    pub async fn space(&self) -> io::Result<Space> {
        let data_dir = self.config().data_dir.clone();
        self.0.storage.disk.space(&data_dir).await
    }

    pub(super) fn disk(&self) -> &ShardDisk {
        &self.0.storage.disk
    }

    pub(super) fn logs(&self) -> &Rc<LogManager<ShardDisk, Rc<Partition<ShardDisk>>>> {
        &self.0.logs
    }

    /// Files that are to be removed.
    pub(super) fn doomed(&self) -> &Doomed {
        &self.0.doomed
    }

    /// Whether what is not needed should go now rather than later.
    pub(super) fn is_short_of_space(&self) -> bool {
        self.0.storage.is_short_of_space()
    }

    pub(super) fn online(&self) -> Vec<(PartitionKey, Rc<Partition<ShardDisk>>)> {
        self.0.logs.online()
    }

    // --- metadata ----------------------------------------------------------------------------

    /// Opens what the image adds here, drops what it lacks, passes settings on. `found` is what a
    /// start found on the disk; what it holds of partitions opened here is taken out. Resolves when
    /// requests see the result; files of dropped partitions are removed in the background.
    ///
    /// Only topics that changed are looked at: with thousands of them, each new one would hold up the
    /// core's clients.
    pub async fn apply(&self, image: &MetadataImage, found: &mut Found) {
        let former_id = self.own_id();
        let mut former = self.0.image.replace(image.clone());
        self.drop_deleted(&former, image).await;
        let unassigned = self.unassigned_since(&former, image);
        let has_new_settings = self.follow_settings(image);
        if has_new_settings || self.own_id() != former_id {
            // The defaults or the roles of all topics may have changed.
            former = MetadataImage::empty("");
        }
        let broker = self.config();
        let mut missing = Vec::new();
        let mut changed = Vec::new();
        for topic in image.topics_changed_since(&former) {
            let config = TopicConfig::from_overrides(&broker.topic_defaults, &topic.overrides);
            for (partition, assigned) in (0..).zip(&topic.partitions) {
                let key = PartitionKey {
                    topic_id: topic.id,
                    partition,
                };
                if self.0.router.routes().owner_of(key) != self.0.router.shard()
                    || !assigned.replicas.contains(&broker.node_id)
                {
                    continue;
                }
                changed.push(key);
                match self.0.logs.get(key) {
                    Some(Slot::Online(partition)) => partition.set_config(config.clone()),
                    Some(Slot::Offline(_)) => {}
                    None => missing.push((key, Arc::clone(topic), config.clone())),
                }
            }
        }
        // Elections do not wait for folders.
        self.assign_roles(changed).await;
        if has_new_settings {
            self.follow_core_config().await;
        }
        self.drop_all(unassigned).await;
        let new: Vec<PartitionKey> = missing.iter().map(|(key, ..)| *key).collect();
        self.open_all(missing, found).await;
        self.assign_roles(new).await;
    }

    /// Takes over what was set for the broker while it runs. True where that changed.
    fn follow_settings(&self, image: &MetadataImage) -> bool {
        let present = self.config();
        if present.settings == super::broker_settings(image, &present) {
            return false;
        }
        match super::broker_config(image, &present) {
            Ok(config) => {
                *self.0.config.borrow_mut() = Arc::new(config);
                true
            }
            Err(problems) => {
                let problems: Vec<String> = problems.iter().map(ToString::to_string).collect();
                error!(
                    problems = problems.join("; "),
                    "the broker's settings do not fit each other; those from before stay in force"
                );
                false
            }
        }
    }

    async fn open_all(
        &self,
        missing: Vec<(PartitionKey, Arc<TopicImage>, TopicConfig)>,
        found: &mut Found,
    ) {
        let logs = missing.into_iter().map(|(key, topic, config)| {
            let this = self.clone();
            let folder = format!("{}-{}", topic.name, key.partition);
            let name = folder.clone();
            let open = async move |checkpoint, logged| {
                let mut setup = PartitionSetup {
                    checkpoint,
                    logged,
                    ..this.setup(key, &topic, config, 0)
                };
                let opened = async {
                    setup.identity = this.0.logs.prepare_assigned(key, &setup.dir).await?;
                    this.open(key, setup).await
                };
                opened
                    .await
                    .inspect(|partition| this.producers_recovered(partition))
                    .map(Rc::new)
                    .inspect_err(|reason| this.0.metrics.partition_offline(&name, reason))
            };
            (key, folder, open)
        });
        self.0.logs.open_all(logs, found).await;
    }

    /// What a partition is opened with that has moved so often in this run.
    fn setup(
        &self,
        key: PartitionKey,
        topic: &TopicImage,
        config: TopicConfig,
        moves: u16,
    ) -> PartitionSetup {
        let broker = self.config();
        let listener = CommitListener {
            key,
            watchers: Rc::clone(&self.0.watchers),
            router: Rc::clone(&self.0.router),
            metrics: Arc::clone(&self.0.metrics),
        };
        let image = topic.partition(key.partition);
        PartitionSetup {
            dir: broker
                .data_dir
                .join(format!("{}-{}", topic.name, key.partition)),
            identity: self.0.logs.identity(key, moves),
            node: broker.node_id,
            leader_epoch: image.map_or(LeaderEpoch::UNKNOWN, |image| image.leader_epoch),
            config,
            checkpoint: None,
            logged: Vec::new(),
            on_commit: Box::new(move || listener.wake_all()),
            on_failed: Box::new(super::end_process),
            now: TimestampMs::now(),
        }
    }

    // --- the commit log ---------------------------------------------------------------------

    /// Restores the high watermarks, then [`LogManager::finish_recovery`].
    pub(super) async fn finish_recovery(&self, mut found: Found) -> Result<(), String> {
        found.logged.partitions.retain(|&(topic_id, partition), _| {
            !self.is_assigned_elsewhere(PartitionKey {
                topic_id,
                partition,
            })
        });
        self.0.saved_expiry.take();
        self.restore_high_watermarks().await;
        self.0.logs.finish_recovery(found).await
    }

    /// Writes the first checkpoint of this run beside the one of the last. To be called when all
    /// shards have opened their partitions: what former commit logs held is in flushed segments
    /// then, or [kept](LogManager::keep_carried).
    ///
    /// # Errors
    /// The device failed or is full.
    pub async fn save_first_checkpoint(&self) -> io::Result<()> {
        self.0.logs.save_first_checkpoint().await
    }

    /// Begins a commit log of this run. To be called when all shards have saved their first
    /// checkpoint: of a partition that another core had, nothing else tells then.
    ///
    /// # Errors
    /// The device failed or is full.
    pub async fn start_commit_log(&self) -> io::Result<()> {
        self.check_producer_budget(TimestampMs::now());
        self.0.logs.start_commit_log().await
    }

    /// Resolves when the logs have room in memory for more. What the commit log has may wait for its segments;
    /// beyond that, producers are faster than the device.
    pub(super) async fn wait_for_room(&self) {
        const PAUSE: Duration = Duration::from_millis(1);
        let storage = &self.0.storage;
        let bytes_max = || self.core_config().network_in_bytes + self.0.commit_log_bytes;
        while storage.unwritten_bytes() > bytes_max() && !storage.refuses_appends() {
            // A task of its own: who waits is not polled while a peer reads no replies, and a timer that is due
            // and not polled keeps the executor from waiting in its ring.
            executor::spawn_local(executor::sleep(PAUSE)).await;
        }
    }

    // --- waiting for data --------------------------------------------------------------------

    /// Registers a parked fetch: the next commit to one of the partitions wakes it. Those that are not here
    /// have another owner, or none.
    pub fn watch(&self, watcher: Watcher, keys: impl Iterator<Item = PartitionKey>) {
        let mut watchers = self.0.watchers.borrow_mut();
        for key in keys.filter(|key| self.0.logs.get(*key).is_some()) {
            let waiting = watchers.entry(key).or_default();
            if !waiting.contains(&watcher) {
                waiting.push(watcher);
            }
        }
    }

    pub fn unwatch(&self, watcher: Watcher, keys: &[PartitionKey]) {
        let mut watchers = self.0.watchers.borrow_mut();
        for key in keys {
            if let Some(waiting) = watchers.get_mut(key) {
                waiting.retain(|other| *other != watcher);
                if waiting.is_empty() {
                    watchers.remove(key);
                }
            }
        }
    }

    fn wake_all(&self, key: PartitionKey) {
        let waiting = self.0.watchers.borrow_mut().remove(&key);
        for watcher in waiting.unwrap_or_default() {
            wake(&self.0.router, watcher);
        }
    }

    // --- upkeep ------------------------------------------------------------------------------

    /// Makes a checkpoint of all partitions durable. The work is spread: other tasks run between
    /// the partitions.
    ///
    /// # Errors
    /// The file could not be written; the former one is still in place.
    pub async fn write_checkpoint(&self) -> io::Result<()> {
        self.0.logs.write_checkpoint().await
    }

    /// What is due now and then: flushes that were postponed, writes that had no space, gauges, memory
    /// that nobody uses.
    pub fn tick(&self, now: TimestampMs) {
        let router = &self.0.router;
        let metrics = &self.0.metrics;
        metrics.set_parked_fetches(router.parked_count() as u64);
        self.0.logs.tick(now);
        self.check_producer_budget(now);
        if let Some(commit_log) = self.0.storage.commit_log() {
            let counters = commit_log.counters();
            metrics.set_commit_log(CommitLogUsage {
                groups: counters.groups.get(),
                entries: counters.entries.get(),
                bytes: counters.bytes.get(),
                write_time: counters.write_time.get(),
                used_bytes: commit_log.used_bytes(),
            });
        }
        self.0.storage.tail.pool().trim();
    }

    pub fn expire_producers(&self, now: TimestampMs) {
        let expiration_ms = self.config().producer_id_expiration_ms;
        let expired: usize = self
            .online()
            .iter()
            .map(|(_, partition)| partition.expire_producers(now, expiration_ms))
            .sum();
        if expired > 0 {
            info!(expired, "forgot silent producers");
        }
    }

    /// Has the commit log try again what a full device kept it from; so does the upkeep each second.
    pub fn retry_commit_log(&self) {
        if let Some(commit_log) = self.0.storage.commit_log() {
            commit_log.retry();
        }
    }

    /// Closes all partitions and writes the last checkpoint. True if every log was flushed and closed.
    pub(super) async fn close_all(&self) -> io::Result<bool> {
        // After a failed startup, the core's folder and its partitions may be missing.
        if self.0.storage.commit_log().is_some() {
            self.save_high_watermarks().await;
            self.save_producer_expiry().await;
        }
        Ok(self.0.logs.close().await?.is_empty())
    }

    /// Keeps the background work going until the task is dropped.
    pub async fn keep_up(self, config: Arc<BrokerConfig>) {
        const TICK_MS: u64 = 1000;
        /// The default of Kafka's internal `producer.id.expiration.check.interval.ms`.
        const PRODUCER_EXPIRY_CHECK_MS: u64 = 600_000;
        let mut elapsed_ms = 0_u64;
        let mut next_checkpoint_ms = config.checkpoint_interval_ms;
        let mut next_expiry_ms = PRODUCER_EXPIRY_CHECK_MS;
        loop {
            executor::sleep(Duration::from_millis(TICK_MS)).await;
            elapsed_ms += TICK_MS;
            self.0.storage.check_space(&config.data_dir, 0).await;
            self.tick(TimestampMs::now());
            if elapsed_ms >= next_expiry_ms {
                next_expiry_ms = elapsed_ms + PRODUCER_EXPIRY_CHECK_MS;
                self.expire_producers(TimestampMs::now());
            }
            self.start_saving_producer_expiry();
            if elapsed_ms >= next_checkpoint_ms {
                next_checkpoint_ms = elapsed_ms + config.checkpoint_interval_ms;
                if let Err(error) = self.write_checkpoint().await {
                    warn!(%error, "cannot write the checkpoint; the next start will scan more");
                }
            }
        }
    }
}

/// Wakes the parked fetches of one partition.
struct CommitListener {
    key: PartitionKey,
    watchers: Watchers,
    router: Rc<Router>,
    metrics: Arc<ShardMetrics>,
}

impl CommitListener {
    fn wake_all(&self) {
        self.metrics.count_commit();
        let waiting = {
            let mut watchers = self.watchers.borrow_mut();
            if watchers.is_empty() {
                return;
            }
            watchers.remove(&self.key)
        };
        for watcher in waiting.unwrap_or_default() {
            wake(&self.router, watcher);
        }
    }
}

fn wake(router: &Router, watcher: Watcher) {
    if watcher.shard == router.shard() {
        router.wake(watcher.id);
    } else {
        router
            .address(watcher.shard)
            .answer(Answer::Wake(watcher.id));
    }
}

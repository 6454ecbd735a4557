//! The partitions that this shard owns.

mod compat;
mod dropping;
mod failure;
mod high_watermarks;
mod metrics;
mod moving;
mod offsets_file;
mod postponed;
mod producers;
mod repair;
mod roles;
mod settings;
mod space;
mod store;
mod tiered;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::HashSet;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::zip;
use tracing::{error, info};

use super::mailbox::Router;
use super::messages::{PartitionKey, ShardDisk};
use super::startup::StoreSetup;
use crate::base::{LeaderEpoch, TimestampMs};
use crate::cluster::log_dirs::{DirIndex, LogDirs};
use crate::cluster::reports::Incarnation;
use crate::cluster::{MetadataImage, TopicImage};
use crate::config::per_core::CoreConfig;
use crate::config::{BrokerConfig, TopicConfig};
use crate::io::disk::{Disk, Space, local_task};
use crate::io::error::with_path;
use crate::io::executor;
use crate::io::local::Notify;
use crate::observability::traffic::CoreTraffic;
use crate::observability::{CommitLogUsage, ShardMetrics};
use crate::partition::admission::Admission;
use crate::partition::replayed::Replayed;
use crate::partition::{Partition, PartitionError, PartitionSetup};
use crate::storage::log_manager::{ManagedLog, Slot};
use crate::storage::{CoreStorage, Log};
use failure::FailedReplicas;
pub(super) use store::Store;
use store::StoreList;
use tiered::TieredKeys;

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
    dirs: Arc<LogDirs>,
    stores: StoreList,
    store_added: Notify,
    /// For the store on a disk that replaces a failed one.
    store_setup: OnceCell<StoreSetup>,
    failed: RefCell<FailedReplicas>,
    /// [`LogDirs::rebuild_count`] as of the last image.
    rebuild_count: Cell<u64>,
    /// The next image does what was [`postponed`].
    is_catching_up: Cell<bool>,
    /// In force by the newest image. This core's own copy, so that requests share no reference count with other cores.
    config: RefCell<Arc<BrokerConfig>>,
    /// The image whose topics the slots follow.
    image: RefCell<MetadataImage>,
    router: Rc<Router>,
    metrics: Arc<ShardMetrics>,
    traffic: CoreTraffic,
    admission: RefCell<Admission>,
    /// Of this process. Without one, every partition is opened as its own sole leader.
    incarnation: Cell<Option<Incarnation>>,
    /// Replicas that had records, and no folder at startup.
    lost: RefCell<Vec<PartitionKey>>,
    tiered: TieredKeys,
    watchers: compat::Watchers,
}

/// What is kept free of appends beside the size of the commit logs, in bytes: checkpoints, metadata,
/// indexes and folders.
pub const OTHER_RESERVE_BYTES: u64 = 16 << 20;

/// A replica that is to be opened.
type Missing = (PartitionKey, Arc<TopicImage>, TopicConfig);

impl Partitions {
    /// Nothing is open yet. `generation` is this run's, greater than any before.
    pub fn new(
        storage: Rc<CoreStorage<ShardDisk>>,
        config: Arc<BrokerConfig>,
        router: Rc<Router>,
        metrics: Arc<ShardMetrics>,
        generation: u64,
    ) -> Self {
        let (path, shard_count) = (config.data_dir.clone(), router.shard_count());
        let dirs = Arc::new(LogDirs::single(String::new(), path, shard_count));
        let store = Store::new(
            &dirs,
            DirIndex(0),
            router.shard(),
            storage,
            &config,
            generation,
        );
        Self::with_stores(dirs, vec![store], config, router, metrics)
    }

    pub(super) fn with_stores(
        dirs: Arc<LogDirs>,
        stores: Vec<Rc<Store>>,
        config: Arc<BrokerConfig>,
        router: Rc<Router>,
        metrics: Arc<ShardMetrics>,
    ) -> Self {
        let core_config = config.of_core(metrics.core());
        let mut admission = Admission::default();
        admission.update(0, core_config.producer_state_bytes, TimestampMs::now());
        Self(Rc::new(Inner {
            dirs,
            stores: StoreList::new(stores),
            store_added: Notify::new(),
            store_setup: OnceCell::new(),
            failed: RefCell::default(),
            rebuild_count: Cell::new(0),
            is_catching_up: Cell::new(false),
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
            tiered: TieredKeys::default(),
            watchers: compat::Watchers::default(),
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
        match self.slot(key) {
            Some(Slot::Online(partition)) => Ok(partition),
            Some(Slot::Offline(offline)) => Err(PartitionError::Offline {
                reason: offline.reason.clone(),
            }),
            None if !self.exists(key) => Err(PartitionError::NotHere),
            None => Err(match self.failure_of(key) {
                Some(reason) => PartitionError::Offline { reason },
                None => PartitionError::NotLeader,
            }),
        }
    }

    pub(super) fn notify_consumers(&self, key: PartitionKey) {
        if let Some(Slot::Online(partition)) = self.slot(key) {
            partition.notify_consumers();
        }
    }

    fn slot(&self, key: PartitionKey) -> Option<Slot<Rc<Partition<ShardDisk>>>> {
        self.stores().iter().find_map(|store| store.logs.get(key))
    }

    /// Why the directory of a replica of this node has failed, if it has.
    fn failure_of(&self, key: PartitionKey) -> Option<String> {
        let dir = self.0.dirs.get(self.0.router.routes().dir_of(key)?);
        dir.offline_reason()
            .filter(|_| !self.is_assigned_elsewhere(key))
    }

    /// How large the file system of the data is; of several, the first that this shard uses.
    ///
    /// # Errors
    /// It does not say.
    pub async fn space(&self) -> io::Result<Space> {
        let store = &self.stores()[0];
        store.disk().space(&store.path).await
    }

    pub(crate) fn log_dirs(&self) -> &Arc<LogDirs> {
        &self.0.dirs
    }

    pub(super) fn online(&self) -> Vec<(PartitionKey, Rc<Partition<ShardDisk>>)> {
        let mut online = self.stores()[0].logs.online();
        for store in &self.stores()[1..] {
            online.extend(store.logs.online());
        }
        online
    }

    // --- metadata ----------------------------------------------------------------------------

    /// Opens what the image adds here, drops what it lacks, passes settings on. `found` is what a
    /// start found on the disk; what it holds of partitions opened here is taken out. Resolves when
    /// requests see the result; files of dropped partitions are removed in the background.
    ///
    /// Only topics that changed are looked at: with thousands of them, each new one would hold up the
    /// core's clients.
    pub async fn apply(&self, image: &MetadataImage, found: &mut Found) {
        self.apply_with(image, std::slice::from_mut(found)).await;
    }

    /// [`Self::apply`] with what a startup found for each store.
    pub(super) async fn apply_with(&self, image: &MetadataImage, found: &mut [Found]) {
        let rebuild_count = self.0.dirs.rebuild_count();
        let has_rebuilds = self.0.rebuild_count.replace(rebuild_count) != rebuild_count;
        self.0.router.routes().follow_dirs(&self.0.dirs);
        // A replica of a forgotten directory is opened anew only once its old slot is gone.
        self.give_up_failed_stores();
        let former_id = self.own_id();
        let mut former = self.0.image.replace(image.clone());
        self.drop_deleted(&former, image).await;
        let unassigned = self.unassigned_since(&former, image);
        let has_new_settings = self.follow_settings(image);
        let is_catching_up = self.0.is_catching_up.take();
        if has_new_settings || has_rebuilds || is_catching_up || self.own_id() != former_id {
            // The defaults or the roles of all topics may have changed.
            former = MetadataImage::empty("");
        }
        let broker = self.config();
        let mut missing = Vec::new();
        let mut changed = image.tier_commits_since(&former);
        changed.retain(|key| self.slot(*key).is_some());
        for topic in image.topics_changed_since(&former) {
            tiered::log_missing_store(&broker, topic);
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
                match self.slot(key) {
                    Some(Slot::Online(partition)) => partition.set_config(config.clone()),
                    Some(Slot::Offline(_)) => {}
                    // It is on its way from another disk.
                    None if self.is_moving(key) => {}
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
        // Before any is opened, which may fail and be listed under the same name.
        self.find_failed_replicas();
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

    /// Opens each in the store of its directory. One whose directory has failed stays closed.
    async fn open_all(&self, mut missing: Vec<Missing>, found: &mut [Found]) {
        if missing.is_empty() {
            return;
        }
        let routes = self.0.router.routes();
        let rests = self.for_each_store(|this, store, index| {
            let own = missing.extract_if(.., |(key, ..)| routes.dir_of(*key) == Some(store.dir));
            let own: Vec<_> = own.collect();
            let mut found = found.get_mut(index).map(std::mem::take).unwrap_or_default();
            async move {
                if own.is_empty() || store.has_failed() {
                    return found;
                }
                match store.has_started() && this.0.dirs.has_map() {
                    true => this.open_unless_stalled(&store, own).await,
                    false => this.open_in(&store, own, &mut found).await,
                }
                found
            }
        });
        let rests = rests.await;
        found
            .iter_mut()
            .zip(rests)
            .for_each(|(it, rest)| *it = rest);
    }

    async fn open_unless_stalled(&self, store: &Rc<Store>, missing: Vec<Missing>) {
        let wanted: Vec<PartitionKey> = missing.iter().map(|(key, ..)| *key).collect();
        let mut keys = wanted.clone();
        let (this, own) = (self.clone(), Rc::clone(store));
        let opening = local_task(async move {
            this.open_in(&own, missing, &mut Found::default()).await;
            // During a stall, later images may have taken some away.
            keys.retain(|key| !this.exists(*key) || this.is_assigned_elsewhere(*key));
            if let Some(dropping) = this.drop_from(&own, &keys) {
                dropping.await;
            }
        });
        match store.is_ready() {
            true => store.change_folders(opening).await,
            false => store.postponed.is_behind.set(true),
        }
        if store.postponed.is_behind.get() {
            store.postponed.unopened.borrow_mut().extend(wanted);
        }
    }

    async fn open_in(&self, store: &Rc<Store>, missing: Vec<Missing>, found: &mut Found) {
        let is_unknown = |key: &PartitionKey| {
            let id = (key.topic_id, key.partition);
            !found.checkpoints.partitions.contains_key(&id)
                && !found.logged.partitions.contains_key(&id)
        };
        let keys = missing.iter().map(|(key, ..)| *key);
        let unknown: HashSet<_> = keys.filter(is_unknown).collect();
        let cores = self.0.dirs.get(store.dir).shard_count();
        let has_room = store.has_room_for_replicas(unknown.len(), cores).await;
        let logs = missing.into_iter().map(|(key, topic, config)| {
            let (this, store) = (self.clone(), Rc::clone(store));
            let folder = format!("{}-{}", topic.name, key.partition);
            let name = folder.clone();
            let lacks_room = !has_room && unknown.contains(&key);
            let open = async move |checkpoint, logged| {
                let mut setup = PartitionSetup {
                    checkpoint,
                    logged,
                    ..this.setup(&store, key, &topic, config, 0)
                };
                let opened = async {
                    let is_absent = |error: io::Error| error.kind() == io::ErrorKind::NotFound;
                    if lacks_room
                        && store
                            .disk()
                            .list_dir(&setup.dir)
                            .await
                            .is_err_and(is_absent)
                    {
                        store.postponed.uncreated.borrow_mut().insert(key);
                        return Err(
                            "its disk is full; it is created when there is space".to_owned()
                        );
                    }
                    setup.identity = store.logs.prepare_assigned(key, &setup.dir).await?;
                    this.open(&store, key, setup).await
                };
                let opened = opened.await;
                // The space may have gone since the check.
                if opened.is_err()
                    && store.has_started()
                    && store.storage.check_space(&store.path, 0).await
                {
                    store.postponed.uncreated.borrow_mut().insert(key);
                }
                opened
                    .inspect(|partition| this.producers_recovered(&store, partition))
                    .map(Rc::new)
                    .inspect_err(|reason| this.0.metrics.partition_offline(&name, reason))
            };
            (key, folder, open)
        });
        store.logs.open_all(logs, found).await;
    }

    /// What a partition is opened with that has moved so often in this run.
    fn setup(
        &self,
        store: &Store,
        key: PartitionKey,
        topic: &TopicImage,
        config: TopicConfig,
        moves: u16,
    ) -> PartitionSetup {
        let broker = self.config();
        let metrics = Arc::clone(&self.0.metrics);
        let image = topic.partition(key.partition);
        PartitionSetup {
            dir: store.path.join(format!("{}-{}", topic.name, key.partition)),
            identity: store.logs.identity(key, moves),
            node: broker.node_id,
            leader_epoch: image.map_or(LeaderEpoch::UNKNOWN, |image| image.leader_epoch),
            config,
            checkpoint: None,
            logged: Vec::new(),
            on_commit: Box::new(move || metrics.count_commit()),
            on_failed: store.on_failed(),
            now: TimestampMs::now(),
        }
    }

    // --- the commit log ---------------------------------------------------------------------

    /// Restores the high watermarks, and saves what only the old commit logs hold. `found` is by store.
    pub(super) async fn finish_recovery(&self, mut found: Vec<Found>) -> Result<(), String> {
        let finished = self.for_each_store(|this, store, index| {
            let mut found = std::mem::take(&mut found[index]);
            async move {
                found.logged.partitions.retain(|&(topic_id, partition), _| {
                    let key = PartitionKey {
                        topic_id,
                        partition,
                    };
                    let dir = this.0.router.routes().dir_of(key);
                    !this.is_assigned_elsewhere(key) && dir.is_none_or(|dir| dir == store.dir)
                });
                store.saved_expiry.take();
                this.restore_high_watermarks(&store).await;
                store.or_fail(store.logs.finish_recovery(found).await)
            }
        });
        finished.await.into_iter().collect()
    }

    /// The first error, which names its directory.
    async fn try_each_store<F>(&self, work: impl Fn(Rc<Store>) -> F) -> io::Result<()>
    where
        F: Future<Output = io::Result<()>> + 'static,
    {
        let results = self.for_each_store(|_, store, _| {
            let (path, work) = (store.path.clone(), work(store));
            async move { work.await.map_err(|error| with_path(&path, error)) }
        });
        results.await.into_iter().collect()
    }

    /// Writes the first checkpoint of this run beside the one of the last. To be called when all
    /// shards have opened their partitions: what former commit logs held is in flushed segments
    /// then, or in spill files.
    ///
    /// # Errors
    /// The device failed or is full.
    pub async fn save_first_checkpoint(&self) -> io::Result<()> {
        self.try_each_store(|store| async move {
            store.or_fail(store.logs.save_first_checkpoint().await)
        })
        .await
    }

    /// Begins a commit log of this run. To be called when all shards have saved their first
    /// checkpoint: of a partition that another core had, nothing else tells then.
    ///
    /// # Errors
    /// The device failed or is full.
    pub async fn start_commit_log(&self) -> io::Result<()> {
        self.check_producer_budget(TimestampMs::now());
        self.try_each_store(|store| async move {
            store.or_fail(store.logs.start_commit_log().await)?;
            store.report_need();
            store.adjust_ballast().await;
            Ok(())
        })
        .await?;
        self.give_up_failed_stores();
        self.find_failed_replicas();
        Ok(())
    }

    /// Resolves when the logs have room in memory for more. What the commit log has may wait for its segments;
    /// beyond that, producers are faster than the device. Only the stores for which `is_used` holds are waited for.
    pub(super) async fn wait_for_room(&self, is_used: impl Fn(&Store) -> bool) {
        const PAUSE: Duration = Duration::from_millis(1);
        let bytes_max = || self.core_config().network_in_bytes + self.0.commit_log_bytes;
        let is_behind = |store: &Rc<Store>| {
            let storage = &store.storage;
            storage.unwritten_bytes() > bytes_max()
                && !storage.refuses_appends()
                && !store.has_failed()
                && is_used(store)
        };
        while self.stores().iter().any(is_behind) {
            // A task of its own: who waits is not polled while a peer reads no replies, and a timer that is due
            // and not polled keeps the executor from waiting in its ring.
            executor::spawn_local(executor::sleep(PAUSE)).await;
        }
    }

    // --- upkeep ------------------------------------------------------------------------------

    /// Makes a checkpoint of all partitions durable. The work is spread: other tasks run between
    /// the partitions.
    ///
    /// # Errors
    /// The file could not be written; the former one is still in place.
    pub async fn write_checkpoint(&self) -> io::Result<()> {
        self.try_each_store(|store| async move { store.logs.write_checkpoint().await })
            .await
    }

    /// What is due now and then: flushes that were postponed, writes that had no space, gauges, memory
    /// that nobody uses.
    pub fn tick(&self, now: TimestampMs) {
        self.stores().iter().for_each(|store| store.tick(now));
        self.tick_shared(now);
    }

    /// The part of [`Self::tick`] that belongs to no store.
    fn tick_shared(&self, now: TimestampMs) {
        let metrics = &self.0.metrics;
        metrics.set_parked_fetches(self.0.router.parked_count() as u64);
        crate::io::blocks::trim_read_pool();
        self.check_producer_budget(now);
        let mut usage = CommitLogUsage::default();
        for commit_log in self
            .stores()
            .iter()
            .filter_map(|it| it.storage.commit_log())
        {
            let counters = commit_log.counters();
            usage.groups += counters.groups.get();
            usage.entries += counters.entries.get();
            usage.bytes += counters.bytes.get();
            usage.write_time += counters.write_time.get();
            usage.used_bytes += commit_log.used_bytes();
        }
        metrics.set_commit_log(usage);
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
        for commit_log in self
            .stores()
            .iter()
            .filter_map(|it| it.storage.commit_log())
        {
            commit_log.retry();
        }
    }

    /// Closes all partitions and writes the last checkpoint. True if every log was flushed and closed.
    pub(super) async fn close_all(&self) -> io::Result<bool> {
        let closed = self.for_each_store(|this, store, _| async move {
            // After a failed startup, the core's folder and its partitions may be missing.
            if store.storage.commit_log().is_some() {
                this.save_high_watermarks(&store).await;
                this.save_producer_expiry(&store).await;
            }
            store.logs.close().await
        });
        let mut closed = closed.await.into_iter();
        closed.try_fold(true, |is_clean, unclosed| {
            Ok(unclosed?.is_empty() && is_clean)
        })
    }

    /// Keeps the background work going until the task is dropped.
    pub async fn keep_up(self, config: Arc<BrokerConfig>) {
        /// The default of Kafka's internal `producer.id.expiration.check.interval.ms`.
        const PRODUCER_EXPIRY_CHECK_MS: u64 = 600_000;
        let interval_ms = config.checkpoint_interval_ms;
        let stores = self.keep_each_store(|this, store| this.keep_store_up(store, interval_ms));
        let shared = async {
            let mut since_expiry_ms = 0;
            loop {
                executor::sleep(Duration::from_millis(store::TICK_MS)).await;
                since_expiry_ms += store::TICK_MS;
                self.tick_shared(TimestampMs::now());
                if since_expiry_ms >= PRODUCER_EXPIRY_CHECK_MS {
                    since_expiry_ms = 0;
                    self.expire_producers(TimestampMs::now());
                }
            }
        };
        zip(stores, shared).await;
    }
}

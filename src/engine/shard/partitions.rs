//! The public face of a shard's replica manager.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::or;

use super::mailbox::Router;
use super::messages::{Answer, PartitionKey, ShardCosts, ShardDisk, Watcher};
use crate::partition::consumers::subscriptions::{Subscriber, Subscription};
use crate::partition::{Partition, PartitionError};
use crate::replica_manager::core_moves::Departed;
use crate::replica_manager::hooks::DefaultHooks;
use crate::replica_manager::{ManagerParts, ReplicaManager, Store};
use ringmain_base::{ShardId, TimestampMs};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::log_dirs::{DirIndex, LogDirs};
use ringmain_config::BrokerConfig;
use ringmain_io::disk::{Disk, Space};
use ringmain_io::executor;
use ringmain_io::runtime::RealRuntime;
use ringmain_observability::ShardMetrics;
use ringmain_storage::CoreStorage;
use ringmain_storage::backlog::BacklogSetup;

pub use crate::replica_manager::OTHER_RESERVE_BYTES;
pub use ringmain_storage::log_manager::Found;

pub type Replicas = ReplicaManager<RealRuntime>;

type Watchers = RefCell<HashMap<(Watcher, PartitionKey), (Subscription, executor::Task<()>)>>;

/// The partitions that a shard owns. Cheap to clone; clones are the same.
#[derive(Clone)]
pub struct Partitions {
    pub(super) replicas: Replicas,
    router: Rc<Router>,
    metrics: Arc<ShardMetrics>,
    watchers: Rc<Watchers>,
}

impl Partitions {
    /// Nothing is open yet. `generation` is this run's, greater than any before.
    pub fn new(
        storage: Rc<CoreStorage<ShardDisk>>,
        config: Arc<BrokerConfig>,
        router: Rc<Router>,
        metrics: Arc<ShardMetrics>,
        generation: u64,
    ) -> Self {
        let (path, shard) = (config.data_dir.clone(), router.shard());
        let dirs = Arc::new(LogDirs::single(String::new(), path, router.shard_count()));
        let store = Store::new(
            &dirs,
            DirIndex(0),
            shard,
            storage,
            &config,
            generation,
            BacklogSetup::new,
        );
        let parts = ManagerParts {
            shard,
            dirs,
            routes: Rc::clone(router.routes()),
            metrics: Arc::clone(&metrics),
            hooks: Rc::new(DefaultHooks),
            incarnation: None,
        };
        Self::of(Replicas::new(parts, vec![store], &config), router, metrics)
    }

    pub(super) fn of(replicas: Replicas, router: Rc<Router>, metrics: Arc<ShardMetrics>) -> Self {
        Self {
            replicas,
            router,
            metrics,
            watchers: Rc::default(),
        }
    }

    /// The broker's settings in force.
    pub fn config(&self) -> Arc<BrokerConfig> {
        self.replicas.config()
    }

    /// Fails if the partition is not here, or offline.
    pub fn get(&self, key: PartitionKey) -> Result<Rc<Partition<ShardDisk>>, PartitionError> {
        self.replicas.get(key)
    }

    /// Of the file system of the data; of several, the first that this shard uses.
    pub async fn space(&self) -> io::Result<Space> {
        let store = &self.replicas.stores()[0];
        store.disk().space(&store.path).await
    }

    /// Opens what the image adds here, drops what it lacks, and passes settings on. `found` is what a startup found on the
    /// disk; the partitions that are opened here are taken out of it.
    pub async fn apply(&self, image: &MetadataImage, found: &mut Found) {
        let former = self.replicas.core_config().poll;
        self.replicas
            .apply(image, std::slice::from_mut(found))
            .await;
        let poll = self.replicas.core_config().poll;
        if poll != former {
            executor::set_polling_time(poll);
        }
    }

    /// To be called when all shards have opened their partitions.
    pub async fn save_first_checkpoint(&self) -> io::Result<()> {
        self.replicas.save_first_checkpoint().await
    }

    /// To be called when all shards have saved their first checkpoint.
    pub async fn start_commit_log(&self) -> io::Result<()> {
        self.replicas.start_commit_log().await
    }

    /// Makes a checkpoint of all partitions durable. After an error, the former one is still in place.
    pub async fn write_checkpoint(&self) -> io::Result<()> {
        self.replicas
            .try_each_store(|store| async move { store.logs.write_checkpoint().await })
            .await
    }

    /// Starts postponed flushes and writes, updates gauges, and frees unused memory.
    pub fn tick(&self, now: TimestampMs) {
        self.replicas
            .stores()
            .iter()
            .for_each(|store| store.tick(now));
        self.replicas.tick_shared(now);
        self.publish_parked_fetches();
    }

    pub(super) fn publish_parked_fetches(&self) {
        (self.metrics).set_parked_fetches(self.router.parked_count() as u64);
    }

    /// By `producer.id.expiration.ms`.
    pub fn expire_producers(&self, now: TimestampMs) {
        self.replicas.expire_producers(now);
    }

    /// Has the commit log try again what a full device kept it from.
    pub fn retry_commit_log(&self) {
        self.replicas.retry_commit_log();
    }

    /// Keeps the background work going until the task is dropped.
    pub async fn keep_up(self, config: Arc<BrokerConfig>) {
        let gauge = async {
            loop {
                executor::sleep(Duration::from_secs(1)).await;
                self.publish_parked_fetches();
            }
        };
        or(self.replicas.clone().keep_up(config), gauge).await;
    }

    /// Writes a checkpoint, and has the segments removed that lie below the partitions' starts.
    pub async fn give_up_segments(&self, keys: &[PartitionKey]) -> io::Result<()> {
        self.replicas.give_up_segments(keys).await
    }

    /// Has the checkpoint say that the commit log may hold partitions that started on that shard.
    pub async fn expect_guests(&self, from: ShardId) -> io::Result<()> {
        self.replicas.expect_guests(&[from]).await
    }

    /// Takes a partition out for another shard. Nobody may append to it any more. The error says why it stays.
    pub async fn detach(&self, key: PartitionKey) -> Result<Departed, String> {
        self.replicas.detach(key).await.map_err(|it| it.to_string())
    }

    /// Opens a partition that another shard has taken out, unless it was deleted or reassigned meanwhile.
    pub async fn adopt(&self, departed: Departed) {
        self.replicas.adopt(vec![departed]).await;
    }

    /// What the partitions cost since this was asked last.
    pub fn take_costs(&self) -> ShardCosts {
        let online = self.replicas.online();
        let costs = online.into_iter().map(|(key, it)| (key, it.take_cost()));
        ShardCosts {
            shard: self.router.shard(),
            partitions: costs.filter(|(_, cost)| cost.calls > 0).collect(),
        }
    }

    /// Registers a parked fetch: the next commit to one of the partitions wakes it. Those that are not here
    /// have another owner, or none.
    #[deprecated(note = "the broker's reads subscribe to their partitions")]
    pub fn watch(&self, watcher: Watcher, keys: impl Iterator<Item = PartitionKey>) {
        for partition in keys.filter_map(|key| self.get(key).ok()) {
            let (subscriber, router) = (Subscriber::default(), Rc::clone(&self.router));
            let (subscription, notifier) = subscriber.subscribe(0);
            partition.subscribe(notifier);
            let task = executor::spawn_local(async move {
                subscriber.changed().await;
                match watcher.shard == router.shard() {
                    true => router.wake(watcher.id),
                    false => (router.address(watcher.shard)).answer(Answer::Wake(watcher.id)),
                }
            });
            let mut watchers = self.watchers.borrow_mut();
            watchers.insert((watcher, partition.key()), (subscription, task));
        }
    }

    #[deprecated(note = "the broker's reads subscribe to their partitions")]
    pub fn unwatch(&self, watcher: Watcher, keys: &[PartitionKey]) {
        for key in keys {
            self.watchers.borrow_mut().remove(&(watcher, *key));
        }
    }
}

pub(super) mod tasks {
    use super::{Arc, Partitions};
    use crate::replica_manager::compaction::{self, DiskShare};
    use crate::replica_manager::removal;

    /// Applies retention until the task is dropped. It may wait for writes, which [`Partitions::keep_up`] keeps going.
    pub async fn keep_short(partitions: Partitions) {
        removal::keep_short(partitions.replicas).await;
    }

    /// Compacts what is due until the task is dropped.
    pub async fn keep_compact(partitions: Partitions, shard_count: usize, share: Arc<DiskShare>) {
        compaction::keep_compact(partitions.replicas, shard_count, share).await;
    }
}

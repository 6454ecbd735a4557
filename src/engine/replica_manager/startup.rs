//! Reads what the last run left in a shard's data directories, and creates a log store for each.

pub mod sweep;
pub mod unfinished_moves;

use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use super::maintenance::compaction::DiskShare;
use super::store::BacklogRule;
use super::{ManagerParts, ReplicaManager, Store};
use crate::partition::repair::folders_of;
use ringmain_base::TimestampMs;
use ringmain_base::{PartitionKey, ShardId, TopicId, placement};
use ringmain_cluster::MetadataImage;
use ringmain_config::BrokerConfig;
use ringmain_config::memory::InternalBudgets;
use ringmain_config::per_core::CoreConfig;
use ringmain_io::error::with_path;
use ringmain_io::executor;
use ringmain_io::ring::across_threads;
use ringmain_placement::log_dirs::{DirIndex, LogDirs};
use ringmain_storage::CoreStorage;
use ringmain_storage::log_manager::{StartupReader, StartupScan};

/// A commit log entry has 24 bits for the generation. A clean shutdown writes its run's generation plus one.
const GENERATION_MAX: u64 = (1 << 24) - 1;

/// One reader for each directory, which its shards share.
#[derive(Clone)]
pub struct DirReaders {
    pub dirs: Arc<LogDirs>,
    readers: Vec<Arc<StartupReader>>,
}

/// The budgets are for the whole core, and are divided equally among its log stores.
#[derive(Clone)]
pub struct StoreSetup {
    pub shard: ShardId,
    pub config: Arc<BrokerConfig>,
    pub image: Arc<MetadataImage>,
    pub core_config: CoreConfig,
    pub budgets: InternalBudgets,
    pub open_segments_max: usize,
    pub backlog: BacklogRule,
    pub compaction_share: Arc<DiskShare>,
}

impl DirReaders {
    pub fn new(dirs: Arc<LogDirs>) -> Self {
        let readers = dirs.iter().map(|(_, dir)| {
            let reader = StartupReader::new(&dir.path, dir.shard_count(), placement::shard_of);
            Arc::new(reader)
        });
        Self {
            readers: readers.collect(),
            dirs,
        }
    }

    /// Returns the shard's log stores, and what each has to recover.
    async fn open_stores(
        self,
        setup: StoreSetup,
    ) -> Result<(Vec<Rc<Store>>, Vec<StartupScan>), String> {
        let own = self
            .dirs
            .iter()
            .zip(self.readers)
            .filter_map(|((index, dir), reader)| {
                Some((index, dir.position_of(setup.shard)?, reader))
            });
        let own: Vec<_> = own.collect();
        let (store_count, setup) = (own.len(), Rc::new(setup));
        let start = |(dir, position, reader)| {
            let (dirs, setup) = (Arc::clone(&self.dirs), Rc::clone(&setup));
            executor::spawn_local(async move {
                setup.open(&dirs, dir, position, reader, store_count).await
            })
        };
        let tasks: Vec<_> = own.into_iter().map(start).collect();
        let mut opened = Vec::new();
        for task in tasks {
            opened.push(task.await);
        }
        opened.into_iter().collect()
    }
}

impl StoreSetup {
    async fn open(
        &self,
        dirs: &Arc<LogDirs>,
        dir: DirIndex,
        position: ShardId,
        reader: Arc<StartupReader>,
        store_count: usize,
    ) -> Result<(Rc<Store>, StartupScan), String> {
        let (config, disk) = (&self.config, dirs.disk(dir));
        let replicas = config.cluster.is_clustered().then(|| {
            let (homes, mut replicas) = (dirs.homes(), folders_of(&self.image, config.node_id));
            replicas.retain(|(key, _)| homes.dir_of(*key) == Some(dir));
            replicas
        });
        let found = across_threads(reader.read(&disk, position, replicas)).await;
        let found = found.and_then(|found| match found.generation() < GENERATION_MAX - 1 {
            true => Ok(found),
            false => Err("a checkpoint or commit log has an impossible generation; restore the data directory from a backup".to_owned()),
        });
        let found = match (found, dirs.device(dir)) {
            (Err(reason), Some(device)) => {
                device.fail(&reason);
                StartupScan::default()
            }
            (found, _) => found?,
        };
        let generation = found.generation() + 1;
        let storage = CoreStorage::new(
            disk,
            executor::spawner(),
            self.core_config.tail_cache_bytes / store_count,
            self.budgets.index_cache / store_count,
            (self.open_segments_max / store_count).max(1),
        );
        storage.backlog.attach(reader.backlog());
        drop(reader);
        storage.set_noted_keys_bytes_max(self.budgets.noted_keys / store_count);
        storage.set_direct_bytes_min(self.core_config.direct_bytes);
        storage.set_compaction_throttle(self.compaction_share.pace_on());
        let store = Store::new(
            dirs,
            dir,
            position,
            storage,
            config,
            generation,
            self.backlog,
        );
        store.read_producer_expiry().await;
        Ok((store, found))
    }
}

impl ReplicaManager {
    /// Opens the replicas of the stored image. Commit log entries of `deleted` topics are dropped.
    pub async fn recover(
        parts: ManagerParts,
        readers: DirReaders,
        mut setup: StoreSetup,
        deleted: &BTreeSet<TopicId>,
    ) -> Result<Self, String> {
        let (stores, mut found) = readers.open_stores(setup.clone()).await?;
        let image = std::mem::replace(&mut setup.image, Arc::new(MetadataImage::empty("")));
        let this = Self::new(parts, stores, setup);
        for logged in found.iter_mut().map(|it| &mut it.logged.partitions) {
            logged.retain(|(topic_id, _), _| !deleted.contains(topic_id));
        }
        this.apply(&image, &mut found).await;
        this.finish_recovery(found).await?;
        Ok(this)
    }

    /// Restores the high watermarks, and saves the data that only the old commit logs hold. `found` has one entry per
    /// log store.
    async fn finish_recovery(&self, mut found: Vec<StartupScan>) -> Result<(), String> {
        let finished = self.for_each_store(|this, store, index| {
            let mut found = std::mem::take(&mut found[index]);
            async move {
                found.logged.partitions.retain(|&(topic_id, partition), _| {
                    let key = PartitionKey {
                        topic_id,
                        partition,
                    };
                    let dir = this.0.routes.dir_of(key);
                    !this.is_assigned_elsewhere(key) && dir.is_none_or(|dir| dir == store.dir)
                });
                store.saved_expiry.take();
                this.restore_high_watermarks(&store).await;
                this.restore_scrub_positions(&store).await;
                store.or_fail(store.logs.finish_recovery(found).await)
            }
        });
        finished.await.into_iter().collect()
    }

    /// Runs `work` for each log store. Returns the first error, which names its directory.
    pub(crate) async fn try_each_store<F>(&self, work: impl Fn(Rc<Store>) -> F) -> io::Result<()>
    where
        F: Future<Output = io::Result<()>> + 'static,
    {
        let results = self.for_each_store(|_, store, _| {
            let (path, work) = (store.path.clone(), work(store));
            async move { work.await.map_err(|error| with_path(&path, error)) }
        });
        results.await.into_iter().collect()
    }

    /// Writes this run's first checkpoint beside the last run's. Must be called once all shards have opened their
    /// partitions, when the data of the former commit logs is in flushed segments or in spill files.
    pub async fn save_first_checkpoint(&self) -> io::Result<()> {
        self.try_each_store(|store| async move {
            store.or_fail(store.logs.save_first_checkpoint().await)
        })
        .await
    }

    /// Starts this run's commit log. Must be called once all shards have saved their first checkpoint, because
    /// afterwards those checkpoints are the only record of partitions that another core owned before.
    pub async fn start_commit_log(&self) -> io::Result<()> {
        self.check_producer_budget(TimestampMs::now());
        self.try_each_store(|store| async move {
            store.or_fail(store.logs.start_commit_log().await)?;
            store.report_need();
            store.adjust_ballast().await;
            Ok(())
        })
        .await?;
        self.close_failed_stores();
        self.find_failed_replicas();
        Ok(())
    }

    /// Starts this shard's log store, if it has one, in an empty directory that replaces a forgotten one. With nothing
    /// to recover, it need not wait for the other shards. An error fails the directory.
    pub(crate) async fn add_store(&self, dir: DirIndex, reader: Arc<StartupReader>) {
        let dirs = self.log_dirs();
        let setup = &self.0.store_setup;
        let Some(position) = dirs.get(dir).position_of(setup.shard) else {
            return;
        };
        let setup = StoreSetup {
            core_config: self.core_config(),
            ..setup.clone()
        };
        let count = 1 + self.stores().iter().filter(|it| it.dir != dir).count();
        let started = async {
            let (store, found) = setup.open(dirs, dir, position, reader, count).await?;
            store.logs.finish_recovery(found).await?;
            let logs = &store.logs;
            logs.save_first_checkpoint()
                .await
                .map_err(|it| it.to_string())?;
            logs.start_commit_log().await.map_err(|it| it.to_string())?;
            Ok::<_, String>(store)
        };
        match started.await {
            Ok(store) => self.insert_store(store),
            Err(reason) => {
                dirs.get(dir).fail(reason);
            }
        }
    }
}

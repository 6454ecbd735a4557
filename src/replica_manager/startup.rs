//! Reads what the last run left in a shard's data directories, and makes a store for each.

use std::rc::Rc;
use std::sync::Arc;

use super::compaction::DiskShare;
use super::partitions::{Found, Partitions, Store};
use crate::base::ShardId;
use crate::cluster::log_dirs::{DirIndex, LogDirs};
use crate::cluster::{MetadataImage, placement};
use crate::config::BrokerConfig;
use crate::config::memory::InternalBudgets;
use crate::config::per_core::CoreConfig;
use crate::io::executor;
use crate::io::ring::across_threads;
use crate::partition::repair::folders_of;
use crate::storage::CoreStorage;
use crate::storage::log_manager::StartupReader;

/// A commit log entry has 24 bits for the generation. A clean stop writes the one after its run's.
const GENERATION_MAX: u64 = (1 << 24) - 1;

/// One reader for each directory, which its shards share.
#[derive(Clone)]
pub(super) struct DirReaders {
    pub dirs: Arc<LogDirs>,
    readers: Vec<Arc<StartupReader>>,
}

/// The budgets are the core's. Its stores get equal parts of them.
#[derive(Clone)]
pub(super) struct StoreSetup {
    pub shard: ShardId,
    pub config: Arc<BrokerConfig>,
    pub image: Arc<MetadataImage>,
    pub core_config: CoreConfig,
    pub budgets: InternalBudgets,
    pub open_segments_max: usize,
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

    /// The shard's stores, and what each has to recover.
    ///
    /// # Errors
    /// One line that says what is wrong and what to do.
    pub async fn open_stores(
        self,
        setup: StoreSetup,
    ) -> Result<(Vec<Rc<Store>>, Vec<Found>), String> {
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
    ) -> Result<(Rc<Store>, Found), String> {
        let (config, disk) = (&self.config, dirs.disk(dir));
        let replicas = config.cluster().is_clustered().then(|| {
            let (homes, mut replicas) = (dirs.homes(), folders_of(&self.image, config.node_id));
            replicas.retain(|(key, _)| homes.dir_of(*key) == Some(dir));
            replicas
        });
        let found = across_threads(reader.read(&disk, position, replicas)).await;
        let found = found.and_then(|found| match found.generation() < GENERATION_MAX - 1 {
            true => Ok(found),
            false => Err("a checkpoint or commit log has an impossible generation; restore the data directory from a backup".to_owned()),
        });
        let found = match (found, disk.device()) {
            (Err(reason), Some(device)) => {
                device.fail(&reason);
                Found::default()
            }
            (found, _) => found?,
        };
        let generation = found.generation() + 1;
        let storage = CoreStorage::new(
            disk,
            Rc::new(|task| executor::spawn_local(task).detach()),
            self.core_config.tail_cache_bytes / store_count,
            self.budgets.index_cache / store_count,
            (self.open_segments_max / store_count).max(1),
        );
        storage.backlog.attach(reader.backlog());
        drop(reader);
        storage.set_noted_keys_bytes_max(self.budgets.noted_keys / store_count);
        storage.set_direct_bytes_min(self.core_config.direct_bytes);
        storage.set_compaction_pace(self.compaction_share.pace());
        let store = Store::new(dirs, dir, position, storage, config, generation);
        store.read_producer_expiry().await;
        Ok((store, found))
    }
}

impl Partitions {
    /// Starts this shard's store, if it has one, in an empty directory that replaces a forgotten one. With nothing to
    /// recover, it need not wait for the other shards. An error fails the directory.
    pub(super) async fn add_store(&self, dir: DirIndex, reader: Arc<StartupReader>) {
        let dirs = self.log_dirs();
        let Some(setup) = self.store_setup().get() else {
            return;
        };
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

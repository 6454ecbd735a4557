//! Applies a metadata image, and opens the replicas that it adds.

use std::collections::HashSet;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use crate::partition::PartitionSetup;
use crate::replica_manager::hooks::ReplicaEvent;
use crate::replica_manager::maintenance::tiered;
use crate::replica_manager::{ReplicaManager, Store};
use ringmain_base::TimestampMs;
use ringmain_base::{LeaderEpoch, PartitionKey};
use ringmain_cluster::{MetadataImage, TopicImage};
use ringmain_config::TopicConfig;
use ringmain_io::disk::{Disk, local_task};
use ringmain_io::executor;
use ringmain_storage::log_manager::{Slot, StartupScan};

/// A replica that is to be opened.
type Missing = (PartitionKey, Arc<TopicImage>, TopicConfig);

impl ReplicaManager {
    /// Opens the replicas that the image adds to this core, drops those that it lacks, and applies settings. `found` is
    /// the startup scan of each log store; replicas that are opened here are removed from it. Files of dropped replicas
    /// are removed in the background.
    ///
    /// Visits only changed partitions. Otherwise, with thousands of partitions, each new one would delay the core's
    /// clients.
    pub async fn apply(&self, image: &MetadataImage, found: &mut [StartupScan]) {
        let rebuild_count = self.0.dirs.rebuild_count();
        let has_rebuilds = self.0.applied.set_rebuild_count(rebuild_count);
        self.0.routes.follow_dirs(&self.0.dirs);
        // A replica of a forgotten directory is reopened only once its old slot is gone.
        self.close_failed_stores();
        let former_id = self.own_id();
        let mut former = self.0.applied.replace_image(image);
        self.drop_deleted(&former, image).await;
        let unassigned = self.unassigned_since(&former, image);
        let former_config = self.config();
        let has_new_settings = self.follow_settings(image);
        let has_new_defaults =
            has_new_settings && !self.config().has_same_replica_settings(&former_config);
        let is_catching_up = self.0.applied.take_catch_up();
        if has_new_defaults || has_rebuilds || is_catching_up || self.own_id() != former_id {
            // The defaults or the roles of all topics may have changed.
            former = MetadataImage::empty("");
        }
        let broker = self.config();
        let mut missing = Vec::new();
        let mut changed = Vec::new();
        for partitions in image.partitions_changed_since(&former) {
            let topic = partitions.topic;
            tiered::log_missing_store(&broker, topic);
            let mut config = None;
            for key in partitions.keys() {
                executor::yield_if_needed().await;
                if self.0.routes.owner_of(key) != self.0.shard
                    || image.is_assigned_elsewhere(key, broker.node_id)
                {
                    continue;
                }
                let config = config.get_or_insert_with(|| self.topic_config(topic));
                changed.push(key);
                match self.stores().slot(key) {
                    Some(Slot::Online(partition)) => partition.set_config(config.clone()),
                    Some(Slot::Offline(_)) => {}
                    // The replica is arriving from another disk.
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
        // Runs before any replica is opened, because an open may fail and be listed under the same name.
        self.find_failed_replicas();
        self.open_all(missing, found).await;
        self.assign_roles(new).await;
        self.0.disk_moves_changed.notify_all();
    }

    /// Opens each replica in the log store of its directory. A replica whose directory has failed stays closed.
    pub(crate) async fn open_all(&self, mut missing: Vec<Missing>, found: &mut [StartupScan]) {
        if missing.is_empty() {
            return;
        }
        let routes = &self.0.routes;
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
            this.open_in(&own, missing, &mut StartupScan::default())
                .await;
            // During a stall, later images may have removed some of these replicas.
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

    async fn open_in(&self, store: &Rc<Store>, missing: Vec<Missing>, found: &mut StartupScan) {
        let is_unknown = |key: &PartitionKey| {
            let id = (key.topic_id, key.partition);
            !found.checkpoints.partitions.contains_key(&id)
                && !found.logged.partitions.contains_key(&id)
        };
        let keys = missing.iter().map(|(key, ..)| *key);
        let unknown: HashSet<_> = keys.filter(is_unknown).collect();
        let cores = self.0.dirs.get(store.dir).shard_count();
        let has_room = store.has_space_for_replicas(unknown.len(), cores).await;
        let logs = missing.into_iter().map(|(key, topic, config)| {
            let (this, store) = (self.clone(), Rc::clone(store));
            let folder = format!("{}-{}", topic.name, key.partition);
            let name = folder.clone();
            let is_new = unknown.contains(&key);
            let lacks_space = !has_room && is_new;
            let open = async move |checkpoint, logged| {
                let mut setup = PartitionSetup {
                    checkpoint,
                    logged,
                    ..this.setup(&store, key, &topic, config, 0)
                };
                let opened = async {
                    let is_absent = |error: io::Error| error.kind() == io::ErrorKind::NotFound;
                    if lacks_space
                        && store
                            .disk()
                            .list_dir(&setup.dir)
                            .await
                            .is_err_and(is_absent)
                    {
                        store.postponed.uncreated.borrow_mut().insert(key);
                        return Err("its disk is full; it is created when there is space"
                            .to_owned()
                            .into());
                    }
                    setup.identity = store.logs.prepare_assigned(key, &setup.dir).await?;
                    this.open(&store, key, setup).await
                };
                let opened = opened.await;
                if let Err(failure) = &opened
                    && (store.has_started() || is_new)
                {
                    // The disk may have filled up since the check.
                    let is_full = store.storage.check_space(&store.path, 0).await;
                    if is_full || failure.lacks_space {
                        store.postponed.uncreated.borrow_mut().insert(key);
                    }
                    if !is_full && failure.lacks_space {
                        store.postponed.delay_creation();
                    }
                }
                opened
                    .map_err(|failure| failure.reason)
                    .inspect(|partition| this.producers_recovered(&store, partition))
                    .map(Rc::new)
                    .inspect_err(|reason| {
                        this.0.metrics.partition_offline(&name, reason);
                        this.observe(key, ReplicaEvent::Offline(reason));
                    })
            };
            (key, folder, open)
        });
        store.logs.open_all(logs, found).await;
        self.recheck_failure(store);
    }

    /// Returns the setup for opening a partition, given the number of its moves since startup.
    pub(crate) fn setup(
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
}

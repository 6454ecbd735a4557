//! Runs tiered storage on a shard: its replicas' object store work, their commits, and the state that a restore needs.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::zip;

use super::core::Shard;
use super::messages::PartitionKey;
use crate::partition::TimeRange;
use crate::partition::replication::ReplicaId;
use crate::partition::tier::{TierHost, Tiering, TieringSettings};
use crate::replica_manager::ReplicaManager;
use crate::replica_manager::events;
use ringmain_base::TimestampMs;
use ringmain_base::time::monotonic_now;
use ringmain_cluster::controller::tiers::{TierCommit, TierRequest};
use ringmain_cluster::{ControlHandle, MetadataImage};
use ringmain_config::tier::is_tiered;
use ringmain_io::executor;
use ringmain_io::local::{Notify, OneshotSender, oneshot};
use ringmain_io::ring::across_threads;
use ringmain_observability::tier::Scope;
use ringmain_storage::log::Expiry;
use ringmain_tier::bucket::{Bucket, ShardStore};
use ringmain_tier::cache::CacheHost;
use ringmain_tier::catalog::{self, Progress, SavedOffsets, SavedTier};
use ringmain_tier::keys::Stamp;
use ringmain_tier::rotation::Rotation;
use ringmain_tier::store::StoreError;
use ringmain_tier::writers::Access;

const RANGE_BYTES: u64 = 4 << 20;
const BACKOFF_MAX: Duration = Duration::from_secs(5);
const SWEEP_DELAY_MIN: Duration = Duration::from_secs(1);
const SWEEP_DELAY_MAX: Duration = Duration::from_secs(30);
const COMMITS_PER_REQUEST_MAX: usize = 4096;

/// Ties the shards to their node's object store.
#[derive(Clone)]
pub struct TierLink {
    pub bucket: Bucket,
    pub control: ControlHandle,
}

type Committed = OneshotSender<Result<(), String>>;

pub struct ShardHost {
    store: ShardStore,
    control: ControlHandle,
    partitions: ReplicaManager,
    /// Commits that arrive during one request are batched into the next.
    commits: RefCell<Vec<(TierCommit, Committed)>>,
    commit_added: Notify,
}

impl ShardHost {
    pub(super) fn tiering(link: TierLink, base: &super::base::Base) -> Rc<Tiering<Self>> {
        let config = base.replicas.config();
        let tuning = config.tier;
        let mut settings = TieringSettings {
            task_interval: tuning.task_interval,
            sweep_interval: tuning.sweep_interval,
            sweep_delay: tuning.task_interval.clamp(SWEEP_DELAY_MIN, SWEEP_DELAY_MAX),
            backoff_max: BACKOFF_MAX,
            range_bytes: RANGE_BYTES,
            cache_bytes: config.tier_cache_bytes(base.mailbox.shard_count().into()),
        };
        base.replicas.hooks().adjust_tiering(&mut settings);
        let host = Self {
            store: ShardStore::from(link.bucket),
            control: link.control,
            partitions: base.replicas.clone(),
            commits: RefCell::default(),
            commit_added: Notify::new(),
        };
        Tiering::new(host, settings)
    }

    async fn send_commits(&self) {
        loop {
            let added = self.commit_added.notified();
            let count = self.commits.borrow().len().min(COMMITS_PER_REQUEST_MAX);
            if count == 0 {
                added.await;
                continue;
            }
            let (commits, senders): (Vec<_>, Vec<_>) =
                self.commits.borrow_mut().drain(..count).unzip();
            let request = TierRequest::Commit(commits);
            let result = self.control.change_tiers(request).await;
            let result = result.map_err(|error| format!("cannot commit: {error}"));
            for sender in senders {
                let _ = sender.send(result.clone());
            }
        }
    }
}

impl CacheHost for ShardHost {
    type Store = ShardStore;

    fn store(&self) -> &ShardStore {
        &self.store
    }

    fn wake_fetches(&self, key: PartitionKey) {
        self.partitions.notify_consumers(key);
    }

    fn needs_manifest(&self, key: PartitionKey, stamp: Stamp) -> bool {
        (self.partitions.get(key)).is_ok_and(|it| it.needs_manifest(stamp))
    }

    fn needs_object(&self, key: PartitionKey, stamp: Stamp) -> bool {
        (self.partitions.get(key)).is_ok_and(|it| it.needs_object(stamp))
    }
}

impl TierHost for ShardHost {
    fn own_id(&self) -> Option<ReplicaId> {
        self.partitions.own_id()
    }

    fn time_range(&self) -> TimeRange {
        self.partitions.time_range()
    }

    fn next_serial(&self) -> u64 {
        self.store.next_serial()
    }

    async fn commit(&self, commit: TierCommit) -> Result<(), String> {
        let (sender, committed) = oneshot();
        self.commits.borrow_mut().push((commit, sender));
        self.commit_added.notify_all();
        committed.await.map_err(|_| "the broker is stopping")?
    }

    fn access(&self) -> Access {
        self.store().guard().access()
    }

    async fn writable(&self) {
        across_threads(self.store().guard().writable()).await;
    }

    fn request_upload(&self) -> bool {
        self.store().guard().request_upload()
    }

    async fn may_delete(&self, cluster_id: &str) -> Result<bool, StoreError> {
        self.store().confirm(Access::Delete, cluster_id).await
    }

    fn set_blocked(&self, key: PartitionKey, reason: Option<String>) {
        if reason.is_some() {
            self.partitions.reach("uploads blocked");
        }
        self.store()
            .metrics()
            .set_blocked(Scope::Partition(key), reason);
    }

    async fn assign_role(&self, key: PartitionKey) {
        self.partitions.assign_roles([key]).await;
        self.partitions.reach("leader reset to the tier end");
    }

    fn log_expiry(&self, key: PartitionKey, expiry: &Expiry) {
        self.partitions.reach("remote retention");
        events::log_expiry(&self.partitions, key, expiry);
    }
}

/// Runs until the task is dropped.
pub(super) async fn run_shard_tiering(shard: Rc<Shard>, tiering: Rc<Tiering<ShardHost>>) {
    let poll = shard.replicas().run_tiering(&tiering);
    let host = &tiering.host;
    zip(poll, zip(host.send_commits(), save_progress(&shard, host))).await;
}

/// Saves high watermarks and group offsets whenever they have changed. Also saves them after each sweep interval,
/// because the object store may have lost an object, or its encryption key.
async fn save_progress(shard: &Shard, host: &ShardHost) {
    let tuning = shard.replicas().config().tier;
    let mut saved = BTreeMap::<String, (Rotation, Option<Progress>)>::new();
    let mut cleared_at = monotonic_now();
    loop {
        executor::sleep(tuning.catalog_interval).await;
        if monotonic_now().saturating_sub(cleared_at) >= tuning.sweep_interval {
            saved.clear();
            cleared_at = monotonic_now();
        }
        let image = shard.image();
        if image.tiers().topics.is_empty() {
            continue;
        }
        let mut changed = progress(shard, &image).await;
        // Another core writes the offsets of a coordinator that has left.
        saved.retain(|key, _| changed.iter().any(|it| it.0 == *key));
        changed.retain(|(key, it)| saved.get(key).and_then(|it| it.1.as_ref()) != Some(it));
        let may_overwrite = host.store().confirm(Access::Overwrite, image.cluster_id());
        if changed.is_empty() || may_overwrite.await != Ok(true) {
            continue;
        }
        for (key, progress) in changed {
            let entry = saved.entry(key.clone());
            let (rotation, last) = entry.or_insert_with(|| (Rotation::new(key), None));
            let saving = rotation.save(host.store(), &progress, TimestampMs::now().0);
            // The object store logs the failure. The remaining saves would fail too, and be out of date by then.
            if saving.await.is_err() {
                break;
            }
            *last = Some(progress);
        }
    }
}

/// Returns the progress to save, with the key of each object.
async fn progress(shard: &Shard, image: &MetadataImage) -> Vec<(String, Progress)> {
    let (cluster_id, node) = (image.cluster_id(), shard.replicas().config().node_id);
    let (mut all, mut ends) = (Vec::new(), Progress::default());
    for key in shard.replicas().tiered_keys() {
        if let Some(partition) = shard.replicas().get_tiered(key) {
            let known = (key.topic_id, key.partition, partition.high_watermark());
            ends.high_watermarks.push(known);
            let tier = image.tier(key).filter(|it| it.has_records());
            ends.tiers.extend(tier.map(|it| SavedTier {
                topic_id: key.topic_id,
                partition: key.partition,
                generation: image.tier_place(key).generation,
                start: it.start,
                end: it.end.offset,
            }));
        }
    }
    all.push((catalog::ends_key(cluster_id, node, shard.id()), ends));
    for hosted in shard.coordinators().groups().active() {
        let (mut progress, mut last) = (Progress::default(), None);
        loop {
            let group = hosted.machine.borrow().progress_after(last.as_ref());
            let Some(group) = group else { break };
            for (topic, offsets) in group.offsets.into_iter().filter(|_| !group.is_share) {
                let topic = image.topic(&topic).filter(|it| is_tiered(&it.overrides));
                progress.offsets.extend(topic.map(|it| SavedOffsets {
                    group: group.group.to_string(),
                    topic_id: it.id,
                    offsets,
                }));
            }
            last = Some(group.group);
            executor::yield_if_needed().await;
        }
        if hosted.is_active() {
            let key = catalog::offsets_key(cluster_id, hosted.key().partition);
            all.push((key, progress));
        }
    }
    all
}

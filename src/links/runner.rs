//! One cluster link on one node: the state that its threads share, and the worker thread, which never waits for the
//! source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use ringmain_base::log::{info, warn};

use futures_lite::future::block_on;

use super::fetcher::{self, Assigned, FetcherId};
use super::progress::Progress;
use super::source::{Access, SourceMetadata};
use super::source_metadata::{self, CopyFailure};
use super::status::{self, Rates};
use super::sync::{self, SyncStatus};
use super::verify::Paused;
use super::{LinkHost, source_offsets};
use ringmain_base::Offset;
use ringmain_base::sync::lock;
use ringmain_base::time::monotonic_now;
use ringmain_base::token_bucket::TokenBucket;
use ringmain_cluster::controller::links::LinkCommand;
use ringmain_cluster::controller::schemas;
use ringmain_cluster::links::{Link, Phase, Stop};
use ringmain_cluster::{MetadataImage, TopicImage};
use ringmain_config::{TopicConfig, TopicDefaults};
use ringmain_engine::partition::mirror::MirrorRules;
use ringmain_placement::log_dirs::Homes;
use ringmain_storage::log_manager::PartitionKey;

const TICK: Duration = Duration::from_millis(200);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Runner {
    pub host: LinkHost,
    pub name: String,
    /// The link as it was when the runner started. If the source changes, a new runner is started.
    first: Arc<Link>,
    access: OnceLock<Result<Arc<Access>, String>>,
    shared: Mutex<Shared>,
    woken: Condvar,
    pub paused: Paused,
}

#[derive(Default)]
pub(super) struct Shared {
    has_ended: bool,
    pub directory: Arc<SourceMetadata>,
    pub is_directory_stale: bool,
    /// The topics with a partition that this node copies.
    pub led_topics: Arc<Vec<Arc<str>>>,
    pub assignments: BTreeMap<FetcherId, Arc<Vec<Assigned>>>,
    /// The fetchers that have a thread.
    pub fetchers: BTreeSet<FetcherId>,
    /// The progress of the partitions that this node leads, until they are promoted.
    pub progress: BTreeMap<PartitionKey, Progress>,
    /// This node's part of the rate, in bytes per second.
    pub throttle: Option<(u64, TokenBucket)>,
    pub rates: Rates,
    /// The oldest observation of the source's end offset among the partitions that this node sealed last.
    pub seen_at_seal: Option<Instant>,
    /// When the high watermark of any of its partitions last moved.
    pub moved: Option<Instant>,
    /// Keyed by the subject that has the problem.
    pub problems: BTreeMap<String, String>,
    pub sync: SyncStatus,
}

impl Runner {
    pub fn start(host: LinkHost, name: &str, link: &Arc<Link>) -> Arc<Self> {
        let this = Arc::new(Self {
            host,
            name: name.to_owned(),
            first: Arc::clone(link),
            access: OnceLock::new(),
            shared: Mutex::default(),
            woken: Condvar::new(),
            paused: Paused::default(),
        });
        this.spawn_when_possible("link", Self::work);
        this.spawn_when_possible("link-directory", |it| source_metadata::run(it));
        this.spawn_when_possible("link-ends", |it| source_offsets::run(it));
        this.spawn_when_possible("link-sync", |it| sync::run(it));
        this
    }

    fn spawn_when_possible(self: &Arc<Self>, name: &'static str, run: fn(&Arc<Self>)) {
        const RETRY_INTERVAL: Duration = Duration::from_secs(1);
        if !self.spawn(name, run) {
            let this = Arc::clone(self);
            ringmain_io::tasks::spawn(async move {
                tokio::time::sleep(RETRY_INTERVAL).await;
                this.spawn_when_possible(name, run);
            });
        }
    }

    fn spawn(self: &Arc<Self>, name: &str, run: impl FnOnce(&Arc<Self>) + Send + 'static) -> bool {
        let this = Arc::clone(self);
        let spawned = std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || run(&this));
        let problem = spawned
            .err()
            .map(|it| format!("cannot start a thread: {it}; raise pids.max or `ulimit -u`"));
        let has_started = problem.is_none();
        self.set_problem(name, problem);
        has_started
    }

    pub fn has_source_of(&self, link: &Link) -> bool {
        let (ours, theirs) = (&self.first.spec, &link.spec);
        self.first.source_cluster_id == link.source_cluster_id
            && (&ours.source, &ours.client) == (&theirs.source, &theirs.client)
    }

    pub fn access(&self) -> Result<Arc<Access>, String> {
        let load = || match self.host.is_enabled {
            true => Access::new(&self.first.spec, Some(&self.first.source_cluster_id)),
            false => Err(format!(
                "node {} has ringmain.links.enable=false",
                self.host.state.node_id()
            )),
        };
        self.access.get_or_init(load).clone()
    }

    pub fn shared(&self) -> MutexGuard<'_, Shared> {
        lock(&self.shared)
    }

    pub fn wake(&self, ends: bool) {
        self.shared().has_ended |= ends;
        self.woken.notify_all();
    }

    /// Returns early, with false, once the runner has ended.
    pub fn sleep(&self, time: Duration) -> bool {
        let waited = self
            .woken
            .wait_timeout_while(self.shared(), time, |it| !it.has_ended);
        !waited.unwrap_or_else(PoisonError::into_inner).0.has_ended
    }

    /// Like [`Self::sleep`], but may also return early after a new image or new source metadata.
    pub fn sleep_until_woken(&self, time: Duration) -> bool {
        let waited = self.woken.wait_timeout(self.shared(), time);
        !waited.unwrap_or_else(PoisonError::into_inner).0.has_ended
    }

    /// Logs when a problem begins or ends.
    pub fn set_problem(&self, subject: &str, problem: Option<String>) {
        let (link, problems) = (self.name.as_str(), &mut self.shared().problems);
        match problem {
            Some(problem) => {
                if !problems.contains_key(subject) && !problems.values().any(|it| *it == problem) {
                    warn!(link, problem, "a link cannot go on at present; retrying");
                }
                problems.insert(subject.to_owned(), problem);
            }
            None => {
                if problems.remove(subject).is_some() && problems.is_empty() {
                    info!(link, "a link has no problems any more");
                }
            }
        }
    }

    fn work(self: &Arc<Self>) {
        let mut planned: Option<(i64, Arc<SourceMetadata>, Option<Homes>)> = None;
        let (mut sample_at, mut reported) = (Instant::now(), Vec::new());
        while self.sleep_until_woken(TICK) {
            let (image, directory) = (
                self.host.state.image(),
                Arc::clone(&self.shared().directory),
            );
            let homes = self.host.state.log_dirs().map(|it| it.homes());
            let map = |homes: &Option<Homes>| homes.as_ref().map(|it| Arc::as_ptr(&it.replicas));
            let is_current = (planned.as_ref()).is_some_and(|(version, source, former)| {
                *version == image.version()
                    && Arc::ptr_eq(source, &directory)
                    && map(former) == map(&homes)
            });
            if !is_current {
                self.assign(&image, &directory, homes.as_ref());
                planned = Some((image.version(), directory, homes));
            }
            // Clear the pending stops only now that the assignments treat these partitions as stopped.
            for key in reported.drain(..) {
                self.shared()
                    .progress
                    .entry(key)
                    .and_modify(|it| it.stop = None);
            }
            self.start_fetchers();
            reported = self.report(&image);
            self.seal(&image);
            if Instant::now() >= sample_at {
                sample_at = Instant::now() + SAMPLE_INTERVAL;
                self.shared().rates.sample(Instant::now());
                self.paused.expire(Instant::now());
                status::report_stalls(self, &image);
                status::publish_metrics(self, &image);
            }
        }
        self.host.state.metrics().node().links().remove(&self.name);
    }

    fn assign(&self, image: &MetadataImage, directory: &SourceMetadata, homes: Option<&Homes>) {
        let node = self.host.state.node_id();
        let defaults = self.host.topic_defaults();
        let (mut assignments, mut led) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
        let mut probes = BTreeMap::new();
        let (mut topics, mut leaders) = (BTreeSet::new(), BTreeSet::new());
        for (id, mirror) in image.links().mirrors_of(&self.name) {
            let Some(topic) = image.topic_by_id(id).filter(|_| !mirror.is_promoted()) else {
                continue;
            };
            let tombstone_retention_ms = tombstone_retention_ms(&defaults, topic);
            let is_purged = is_purged_when_read(&defaults, topic);
            for (key, partition) in topic.keys().zip(&topic.partitions) {
                leaders.extend(Some(partition.leader).filter(|it| it.0 >= 0));
                if partition.leader != node {
                    continue;
                }
                led.insert(key, None);
                if has_other_history(image, key) {
                    continue;
                }
                topics.insert(Arc::clone(&topic.name));
                let leader = directory.leader(&topic.name, mirror.source_id, key.partition);
                if let Ok((address, _)) = leader {
                    probes.insert(key, (Arc::<str>::from(address), Arc::clone(&topic.name)));
                }
                if !mirror.is_fetching() || mirror.stops.contains_key(&key.partition) {
                    continue;
                }
                match leader {
                    Ok((address, source_epoch)) => assignments
                        .entry(FetcherId {
                            address: address.to_owned(),
                            dir: homes.and_then(|it| it.dir_of(key)),
                        })
                        .or_default()
                        .push(Assigned {
                            key,
                            topic: Arc::clone(&topic.name),
                            source_id: mirror.source_id,
                            source_epoch,
                            leader_epoch: partition.leader_epoch,
                            skips_once: mirror.skipping.once.contains(&key.partition),
                            rules: MirrorRules {
                                tombstone_retention_ms,
                                may_skip: is_purged
                                    || mirror.skipping.once.contains(&key.partition),
                                first_copy: mirror.skipping.first_copy_of(key.partition),
                                kept_below: match schemas::is_protected(image, &topic.name) {
                                    true => Offset(i64::MAX),
                                    false => mirror.kept_below(key.partition),
                                },
                                since_ms: mirror.since_ms,
                            },
                        }),
                    Err(copy_failure) => drop(led.insert(key, Some(copy_failure))),
                }
            }
        }
        let link = image.links().get(&self.name);
        let share = link.and_then(|it| it.spec.throttle_bytes_per_second);
        let share = share.map(|rate| (rate / leaders.len().max(1) as u64).max(1));
        let (topics, mut shared) = (Vec::from_iter(topics), self.shared());
        if shared.throttle.as_ref().map(|(rate, _)| *rate) != share {
            // The burst allowance lets the time spent in a fetch round earn tokens too.
            let bucket = TokenBucket::empty_at(super::fetcher::RETRY_TIME, monotonic_now());
            shared.throttle = share.map(|rate| (rate, bucket));
        }
        shared.is_directory_stale |= *shared.led_topics != topics
            || led
                .values()
                .flatten()
                .any(|it: &CopyFailure| !it.is_permanent);
        shared.led_topics = Arc::new(topics);
        shared.assignments.clear();
        (shared.assignments).extend(assignments.into_iter().map(|(id, it)| (id, Arc::new(it))));
        shared.progress.retain(|key, _| led.contains_key(key));
        for (key, unassigned) in led {
            let progress = shared.progress.entry(key).or_default();
            if let Some(copy_failure) = unassigned.as_ref().filter(|it| it.is_permanent)
                && progress.unassigned != unassigned
            {
                self.log_stop(image, key, &copy_failure.cause);
                progress.source = None;
            }
            if has_other_history(image, key) {
                progress.source = None;
            }
            progress.unassigned = unassigned;
            progress.probe = probes.remove(&key);
        }
    }

    pub fn log_stop(&self, image: &MetadataImage, key: PartitionKey, cause: &str) {
        let topic = image.topic_by_id(key.topic_id).map(|it| &*it.name);
        warn!(
            link = self.name,
            topic,
            partition = key.partition,
            cause,
            "a mirror partition has stopped"
        );
    }

    fn start_fetchers(self: &Arc<Self>) {
        let missing: Vec<FetcherId> = {
            let mut shared = self.shared();
            let wanted: Vec<FetcherId> = shared.assignments.keys().cloned().collect();
            wanted
                .into_iter()
                .filter(|it| shared.fetchers.insert(it.clone()))
                .collect()
        };
        for id in missing {
            let own = id.clone();
            if !self.spawn("link-fetcher", move |it| fetcher::run(it, &own)) {
                self.shared().fetchers.remove(&id);
            }
        }
    }

    /// Stores the fetchers' stops and skips in the metadata. Returns the partitions whose stops are there now.
    fn report(&self, image: &MetadataImage) -> Vec<PartitionKey> {
        let (mut stops, mut skips) = (Vec::new(), Vec::new());
        for (key, progress) in &mut self.shared().progress {
            stops.extend(progress.stop.map(|(epoch, stop)| (*key, epoch, stop)));
            skips.extend(std::mem::take(&mut progress.has_skipped).then_some(*key));
        }
        if !skips.is_empty() {
            // After a failure, the fetcher reports the skip again.
            let _ = self.host.change(&self.name, LinkCommand::Skipped(skips));
        }
        if stops.is_empty()
            || self
                .host
                .change(&self.name, LinkCommand::Stopped(stops.clone()))
                .is_err()
        {
            return Vec::new();
        }
        for (key, _, stop) in &stops {
            self.log_stop(image, *key, &stop.to_string());
        }
        stops.into_iter().map(|(key, ..)| key).collect()
    }

    /// Failures are retried at the next tick.
    fn seal(&self, image: &MetadataImage) {
        let (node, mut keys) = (self.host.state.node_id(), Vec::new());
        for (id, mirror) in image.links().mirrors_of(&self.name) {
            let Some(topic) = image
                .topic_by_id(id)
                .filter(|_| mirror.phase == Phase::Sealed)
            else {
                continue;
            };
            for (key, partition) in topic.keys().zip(&topic.partitions) {
                let reported = mirror.seals.get(&key.partition).map(|it| it.leader_epoch);
                keys.extend(
                    (partition.leader == node && reported != Some(partition.leader_epoch))
                        .then_some(key),
                );
            }
        }
        let now = Instant::now();
        keys.retain(|key| {
            self.shared()
                .progress
                .entry(*key)
                .or_default()
                .poll_seal(now)
        });
        if keys.is_empty() {
            return;
        }
        let (outcomes, mut seals) = (block_on(self.host.shards.seal(keys.clone())), Vec::new());
        let mut oldest: Option<Instant> = None;
        for (key, outcome) in keys.into_iter().zip(outcomes) {
            let mut shared = self.shared();
            let progress = shared.progress.entry(key).or_default();
            progress.copy_failure = outcome.as_ref().err().map(CopyFailure::transient);
            if let Ok(mut seal) = outcome {
                // A stale end offset of the source does not prove that nothing is lost.
                let is_known = progress.lag(seal.end, now).is_some();
                seal.source_end = progress.source.filter(|_| is_known).map(|it| it.end);
                let seen = progress.source.map(|it| it.asked);
                oldest = oldest.into_iter().chain(seen).min();
                seals.push((key, seal));
            }
        }
        if !seals.is_empty() {
            self.shared().seen_at_seal = oldest;
            let partitions = seals.len();
            if self
                .host
                .change(&self.name, LinkCommand::Sealed(seals))
                .is_ok()
            {
                info!(
                    link = self.name,
                    partitions, "sealed mirror partitions for their promotion"
                );
            }
        }
    }
}

/// Whether the mirror's history differs from the source's, so that comparing offsets no longer gives the lag.
pub(super) fn has_other_history(image: &MetadataImage, key: PartitionKey) -> bool {
    let mirror = image.links().mirror(key.topic_id);
    let stop = mirror.and_then(|it| it.stops.get(&key.partition));
    matches!(stop, Some(Stop::Truncated { .. } | Stop::Diverged { .. }))
}

/// Kafka Streams deletes processed records from its repartition topics, which have no other retention.
pub(super) fn is_purged_when_read(defaults: &TopicDefaults, topic: &TopicImage) -> bool {
    topic.name.ends_with("-repartition") && {
        let config = TopicConfig::from_overrides(defaults, &topic.overrides);
        !config.cleanup_policy.compact && config.retention_ms.or(config.retention_bytes).is_none()
    }
}

/// `None` unless the topic is compacted.
pub(super) fn tombstone_retention_ms(defaults: &TopicDefaults, topic: &TopicImage) -> Option<i64> {
    let config = TopicConfig::from_overrides(defaults, &topic.overrides);
    (config.cleanup_policy.compact)
        .then(|| i64::try_from(config.delete_retention_ms).unwrap_or(i64::MAX))
}

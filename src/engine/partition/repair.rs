//! Self-repair of one core's replicas. The shards and the simulation both run this code. Times are monotonic.
//!
//! 1. The node reports a replica as offline or damaged.
//! 2. Once an intact replica leads, the controller takes it out of the ISR and ELR, in a new leader epoch.
//! 3. The node sees that in its image, moves the folder aside, opens an empty one, and stops reporting the replica.
//! 4. The replica copies the leader's log while its disk has [room], and joins the ISR. The node deletes the damaged
//!    copy.
//!
//! A replica from a divergent history of the cluster is rebuilt the same way, but its folder is left for the operator.
//! A replica that only lacks segments first tries to [copy just those](filling), which needs no intact replica.

mod filling;
mod room;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use ringmain_base::compact::SortCompact;
use ringmain_base::log::{info, warn};

use super::Partition;
use ringmain_base::{LeaderEpoch, NodeId, TimestampMs};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::reports::ReplicaReport;
use ringmain_io::disk::Disk;
use ringmain_observability::rate_limit::RateLimit;
use ringmain_storage::changed::Reader;
use ringmain_storage::log_manager::{LogManager, ManagedLog, PartitionKey, Slot};
use room::{Claims, Rebuilds, Room};

/// A disk counts as full until it has had ample space for this long.
const FULL_DISK_HOLD: Duration = Duration::from_secs(3);
/// On a disk without room, a damaged copy is deleted before its rebuild only if this many replicas are in sync.
const FULL_DISK_REBUILD_ISR_MIN: usize = 2;
/// The minimum time between two rebuilds of one replica.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// After this long, the scrubber sorts the logs again, to include those that have moved from another core.
const SCRUB_ORDER_MS: u64 = 10_000;

pub struct Repairs<D: Disk> {
    node: NodeId,
    logs: Rc<LogManager<D, Rc<Partition<D>>>>,
    /// The replicas that are being rebuilt, each with its damaged copy if it has one.
    copies: RefCell<BTreeMap<PartitionKey, Option<PathBuf>>>,
    rebuilds: RefCell<Rebuilds>,
    /// The diverged replicas. Tracked here, because a failed attempt to move a folder aside closes its replica.
    diverged: RefCell<BTreeSet<PartitionKey>>,
    attempted_at: RefCell<BTreeMap<PartitionKey, Duration>>,
    /// For each replica with a gap, the time since which it has awaited its rebuild without copying any missing
    /// records.
    gap_due_since: RefCell<BTreeMap<PartitionKey, Duration>>,
    full_until: Cell<Option<Duration>>,
    fill_failures: RateLimit<1, 10>,
    /// The time within which the controller receives a node's report and acts on it.
    report_time: Duration,
}

/// The folder names of a node's replicas.
pub(crate) fn folders_of(image: &MetadataImage, node: NodeId) -> Vec<(PartitionKey, String)> {
    let all = image
        .topics()
        .flat_map(|topic| topic.keys().map(move |key| (key, topic)));
    all.filter(|(key, _)| !image.is_assigned_elsewhere(*key, node))
        .map(|(key, topic)| (key, format!("{}-{}", topic.name, key.partition)))
        .collect()
}

impl<D: Disk> Repairs<D>
where
    Rc<Partition<D>>: ManagedLog<D>,
{
    pub fn new(
        node: NodeId,
        logs: Rc<LogManager<D, Rc<Partition<D>>>>,
        claims: Claims,
        report_time: Duration,
    ) -> Self {
        Self {
            node,
            logs,
            copies: RefCell::default(),
            rebuilds: RefCell::new(Rebuilds::new(claims)),
            diverged: RefCell::default(),
            attempted_at: RefCell::default(),
            gap_due_since: RefCell::default(),
            full_until: Cell::new(None),
            fill_failures: RateLimit::default(),
            report_time,
        }
    }

    /// Takes over the damaged copies of earlier runs.
    pub(crate) async fn resume(&self) {
        match self.logs.damaged_copies().await {
            Ok(copies) => {
                let known = copies.iter().map(|(key, copy)| (*key, Some(copy.clone())));
                self.copies.borrow_mut().extend(known);
                for (key, copy) in copies {
                    let bytes = self.folder_bytes(&copy).await;
                    self.rebuilds.borrow_mut().begin(key, bytes);
                }
            }
            Err(error) => {
                warn!(%error, "cannot look for damaged copies; they stay until the next start")
            }
        }
    }

    /// Abandons all replicas, because their disk has failed. Returns them with their folder names. The caller must
    /// report them as offline from now on.
    pub(crate) fn fail(&self, reason: &str) -> Vec<(PartitionKey, String)> {
        self.copies.borrow_mut().clear();
        let give_up = |(key, slot): (_, Slot<Rc<Partition<D>>>)| match slot {
            Slot::Online(replica) => {
                replica.resign();
                let folder = replica.log().dir().file_name().unwrap_or_default();
                (key, folder.to_string_lossy().into_owned())
            }
            Slot::Offline(offline) => (key, offline.folder.clone()),
        };
        self.logs.fail(reason).into_iter().map(give_up).collect()
    }

    /// The replicas that have anything to report or to verify.
    fn unhealthy(&self) -> Vec<(PartitionKey, Slot<Rc<Partition<D>>>)> {
        self.logs.matching(Reader::Health, |slot| {
            let Slot::Online(replica) = slot else {
                return true;
            };
            let log = replica.log();
            log.is_out_of_space()
                || log.is_broken()
                || log.is_damaged()
                || log.has_suspect()
                || log.are_files_suspect()
                || replica.is_diverged()
                || replica.leader().is_none()
        })
    }

    /// Adds the offline, damaged and leaderless replicas, and whether the disk is full.
    pub(crate) fn report(&self, report: &mut ReplicaReport, now: Duration) {
        let storage = self.logs.storage();
        let mut is_full = storage.is_full();
        for (key, slot) in self.unhealthy() {
            let Slot::Online(replica) = slot else {
                report.offline.push(key);
                continue;
            };
            if replica.leader().is_none() {
                report
                    .log_ends
                    .push((key, replica.leader_epoch(), replica.end()));
            }
            let log = replica.log();
            is_full |= log.is_out_of_space();
            let is_offline = log.is_broken() || replica.is_diverged();
            report.offline.extend(is_offline.then_some(key));
            report.damaged.extend(log.is_damaged().then_some(key));
        }
        if is_full || (self.is_disk_full() && storage.is_short_of_space()) {
            self.full_until.set(Some(now + FULL_DISK_HOLD));
        }
        self.full_until
            .update(|until| until.filter(|until| now < *until));
        report.is_disk_full |= self.is_disk_full();
    }

    /// Returns this disk's replicas if it accepts no writes. For nodes with several disks; call it after
    /// [`Self::report`].
    pub(crate) fn unwritable(&self) -> Vec<PartitionKey> {
        if !self.is_disk_full() && !self.logs.storage().is_stalled() {
            return Vec::new();
        }
        self.logs.online().into_iter().map(|it| it.0).collect()
    }

    /// Whether the disk was full at the last report.
    pub fn is_disk_full(&self) -> bool {
        self.full_until.get().is_some()
    }

    /// The number of replicas that are offline, damaged, or not yet back in the ISR after a rebuild.
    pub(crate) fn unrepaired_count(&self, report: &ReplicaReport) -> usize {
        let copies = self.copies.borrow();
        let needs_repair = |key: &&PartitionKey| match self.logs.get(**key) {
            Some(Slot::Online(it)) => {
                it.log().damaged_segments().is_some() || !it.unsettled_gaps().is_empty()
            }
            Some(Slot::Offline(_)) | None => true,
        };
        let reported = (report.offline.iter()).chain(report.damaged.iter().filter(needs_repair));
        copies.len() + reported.filter(|key| !copies.contains_key(key)).count()
    }

    /// Checks the logs whose files are suspect for missing segments. Returns true if any replica has a gap.
    pub(crate) async fn find_gaps(&self, timestamp: TimestampMs) -> bool {
        let mut has_gaps = false;
        for (_, slot) in self.unhealthy() {
            let Slot::Online(replica) = slot else {
                continue;
            };
            if replica.log().are_files_suspect() {
                replica.log().check_files(timestamp).await;
                replica.log().check_segment_ends(async || {}).await;
            }
            has_gaps |= replica.log().has_gaps();
        }
        has_gaps
    }

    /// Verifies the segments in which a read has failed.
    pub(crate) async fn verify_suspects(&self, pace: impl AsyncFn(u64)) {
        for (_, slot) in self.unhealthy() {
            if let Slot::Online(replica) = slot
                && let Some(offset) = replica.log().take_suspect()
            {
                let log = replica.log();
                log.verify_segment(offset, epoch_max(&replica), &pace).await;
            }
        }
    }

    /// Verifies all records currently in the logs, to find damage before a reader does.
    pub async fn scrub(&self, now: fn() -> TimestampMs, pace: impl AsyncFn(u64)) {
        for (_, replica) in self.logs.online() {
            replica.log().begin_scrub();
        }
        self.finish_scrub(now, pace).await;
    }

    /// Finishes the current scrub pass, including one that began on another core.
    pub(crate) async fn finish_scrub(&self, now: fn() -> TimestampMs, pace: impl AsyncFn(u64)) {
        loop {
            let online = self.logs.online().into_iter();
            let turns = online.filter_map(|(key, it)| Some((it.log().scrub_turn()?, key)));
            let mut turns: Vec<_> = turns.collect();
            if turns.is_empty() {
                return;
            }
            turns.sort_compact();
            let sorted_at = now();
            let is_recent = || now().0.abs_diff(sorted_at.0) < SCRUB_ORDER_MS;
            for (_, key) in turns.into_iter().take_while(|_| is_recent()) {
                if let Some(Slot::Online(replica)) = self.logs.get(key)
                    && let log = replica.log()
                    && log.scrub_turn().is_some()
                {
                    log.scrub_segment(epoch_max(&replica), now, &pace).await;
                }
            }
        }
    }

    /// Whether a damaged copy waits to be compared with the rebuilt replica.
    pub(crate) fn has_copy(&self, key: PartitionKey) -> bool {
        self.copies.borrow().get(&key).is_some_and(Option::is_some)
    }

    /// Returns the replicas to rebuild. `image` must contain this process's registration. All replicas must have
    /// applied it, and must apply no newer image until they are [set aside](Self::set_aside).
    pub fn due(&self, image: &MetadataImage, now: Duration) -> Vec<PartitionKey> {
        let mut report = ReplicaReport::default();
        self.report(&mut report, now);
        let mut attempted_at = self.attempted_at.borrow_mut();
        attempted_at.retain(|_, at| now < *at + RETRY_INTERVAL);
        let mut keys = [report.offline, report.damaged].concat();
        keys.retain(|key| {
            !attempted_at.contains_key(key)
                && image
                    .replica_states(*key)
                    .is_some_and(|it| it.awaits_rebuild(self.node))
                && image.partition(*key).is_some_and(|(_, it)| {
                    it.isr.len()
                        >= if report.is_disk_full {
                            FULL_DISK_REBUILD_ISR_MIN
                        } else {
                            1
                        }
                })
        });
        keys.sort_compact();
        keys.dedup();
        // Wait while the other replicas check their files. If they also lack segments, the controller cancels the
        // rebuild.
        let mut due_since = self.gap_due_since.borrow_mut();
        due_since.retain(|key, _| keys.binary_search(key).is_ok());
        keys.retain(|key| {
            !self.has_gaps(*key) || now >= *due_since.entry(*key).or_insert(now) + self.report_time
        });
        keys
    }

    /// Moves the replica's folder aside. Returns true if the caller must reopen the replica, which is then empty. Must
    /// not be cancelled.
    pub(crate) async fn set_aside(&self, key: PartitionKey, topic: &str, now: Duration) -> bool {
        self.attempted_at.borrow_mut().insert(key, now);
        let mut log_bytes = None;
        if let Some(Slot::Online(replica)) = self.logs.get(key) {
            let _lock = replica.lock_edits().await;
            replica.resign();
            log_bytes = Some(replica.log().size_bytes());
            if replica.is_diverged() {
                self.diverged.borrow_mut().insert(key);
            }
        }
        let is_diverged = self.diverged.borrow().contains(&key);
        match self.logs.set_aside(key, topic, is_diverged).await {
            Ok(None) => {
                warn!(
                    topic,
                    partition = key.partition,
                    "rebuilding a replica of another history from its leader"
                );
                self.diverged.borrow_mut().remove(&key);
                self.copies.borrow_mut().entry(key).or_default();
                (self.rebuilds.borrow_mut()).begin(key, log_bytes.unwrap_or(0));
                true
            }
            Ok(Some(copy)) => {
                warn!(topic, partition = key.partition, copy = %copy.display(), "rebuilding a damaged replica from its leader");
                let bytes = match log_bytes {
                    Some(bytes) => bytes,
                    None => self.folder_bytes(&copy).await,
                };
                self.copies.borrow_mut().insert(key, Some(copy));
                self.rebuilds.borrow_mut().begin(key, bytes);
                true
            }
            Err(error) => {
                warn!(topic, partition = key.partition, %error, "cannot put a damaged replica aside; retrying");
                false
            }
        }
    }

    /// An unreadable folder counts as empty. Its rebuild still stops when the disk is short of space.
    async fn folder_bytes(&self, dir: &Path) -> u64 {
        let files = self.logs.storage().disk.list_files(dir).await;
        files.map_or(0, |files| files.iter().map(|it| it.1).sum())
    }

    pub(crate) fn has_rebuilds(&self) -> bool {
        !self.rebuilds.borrow().keys().is_empty()
    }

    /// Decides which rebuilds may copy, and forgets those that are over. `spare_bytes` is `None` without a limit. `image`
    /// is not older than the one given to [`Self::due`].
    pub(crate) fn allot_room(&self, image: &MetadataImage, spare_bytes: Option<i128>) {
        let mut rebuilds = self.rebuilds.borrow_mut();
        for key in rebuilds.keys() {
            let behind = image
                .partition(key)
                .filter(|(_, it)| it.replicas.contains(&self.node) && !it.isr.contains(&self.node));
            let (Some((topic, _)), Some(slot)) = (behind, self.logs.get(key)) else {
                rebuilds.end(key);
                continue;
            };
            let former = rebuilds.room(key);
            let Slot::Online(replica) = slot else {
                rebuilds.claim(key, 0, spare_bytes);
                continue;
            };
            rebuilds.claim(key, replica.log().size_bytes(), spare_bytes);
            match (former, rebuilds.room(key)) {
                (_, Some(Room::Enough)) => replica.wake_watchers(),
                (Some(Room::TooSmall { .. }), _) => {}
                (_, Some(Room::TooSmall { lacking_bytes })) => warn!(
                    topic = &*topic.name,
                    partition = key.partition,
                    lacking_bytes,
                    "the rebuild of a damaged replica waits for disk space"
                ),
                _ => {}
            }
        }
    }

    /// Whether the replica is being rebuilt and must not fetch now. Its watchers are woken when it may go on.
    pub(crate) fn awaits_room(&self, key: PartitionKey) -> bool {
        // The leader's log may be larger than the damaged copy. Writes measure the space more often than the repairs do.
        let room = self.rebuilds.borrow().room(key);
        room.is_some_and(|it| it != Room::Enough || self.logs.storage().is_short_of_space())
    }

    /// The rebuilds that wait for space, each with the bytes that it lacks.
    pub(crate) fn waiting_rebuilds(&self) -> Vec<(PartitionKey, u64)> {
        self.rebuilds.borrow().waiting()
    }

    fn needs_room_of_copy(&self, key: PartitionKey) -> bool {
        self.is_disk_full() || self.rebuilds.borrow().fits_only_without_copy(key)
    }

    /// Deletes the damaged copies that are not needed any more, and returns how many repairs that completes. `image` is
    /// not older than the one given to [`Self::due`].
    pub(crate) async fn release_copies(&self, image: &MetadataImage) -> u64 {
        let (copies, mut repaired) = (self.copies.borrow().clone(), 0);
        for (key, copy) in copies {
            let assigned = image
                .partition(key)
                .filter(|(_, it)| it.replicas.contains(&self.node));
            let Some(copy) = copy else {
                if assigned.is_none_or(|(_, it)| it.isr.contains(&self.node)) {
                    repaired += u64::from(assigned.is_some());
                    self.copies.borrow_mut().remove(&key);
                }
                continue;
            };
            let released = match assigned {
                _ if image
                    .replica_states(key)
                    .is_some_and(|it| it.had_unclean_election) =>
                {
                    self.logs.keep_as_stray(&copy).await
                }
                None => self.logs.discard(&copy).await,
                Some((_, it))
                    if it.isr.contains(&self.node) && self.has_other_records(key, &copy).await =>
                {
                    warn!(copy = %copy.display(), "a rebuilt replica is in sync; its damaged copy is from another history of the cluster, and is kept");
                    repaired += 1;
                    self.logs.keep_as_stray(&copy).await
                }
                Some((_, it)) if it.isr.contains(&self.node) && self.has_gaps(key) => {
                    warn!(copy = %copy.display(), "a rebuilt replica lacks segments as its leader does; its damaged copy is kept for `ringmain log salvage --from`");
                    repaired += 1;
                    self.logs.keep_as_stray(&copy).await
                }
                Some((topic, it)) if it.isr.contains(&self.node) => {
                    info!(
                        topic = &*topic.name,
                        partition = key.partition,
                        "a rebuilt replica is in sync; deleting its damaged copy"
                    );
                    repaired += 1;
                    self.logs.discard(&copy).await
                }
                Some((_, it))
                    if self.needs_room_of_copy(key)
                        && it.isr.len() >= FULL_DISK_REBUILD_ISR_MIN =>
                {
                    warn!(copy = %copy.display(), "deleting a damaged copy to make room for the rebuilt replica");
                    self.logs.discard(&copy).await
                }
                Some(_) => continue,
            };
            if let Err(error) = released
                && error.kind() != io::ErrorKind::NotFound
            {
                warn!(%error, copy = %copy.display(), "a damaged copy stays until the next start");
            }
            self.copies.borrow_mut().remove(&key);
        }
        repaired
    }

    fn has_gaps(&self, key: PartitionKey) -> bool {
        matches!(self.logs.get(key), Some(Slot::Online(it)) if it.log().has_gaps())
    }

    async fn has_other_records(&self, key: PartitionKey, copy: &Path) -> bool {
        match self.logs.get(key) {
            Some(Slot::Online(replica)) => {
                replica
                    .is_contradicted_by(&self.logs.storage().disk, copy)
                    .await
            }
            _ => false,
        }
    }
}

/// The highest leader epoch that a batch can have. A sole replica's folder may have come from another cluster.
fn epoch_max<D: Disk>(replica: &Partition<D>) -> Option<LeaderEpoch> {
    Some(replica.leader_epoch()).filter(|it| it.0 >= 0 && !replica.is_sole_replica())
}

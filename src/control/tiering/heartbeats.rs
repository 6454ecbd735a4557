//! Sends this process's heartbeats to the object store, looks for other writers, and sets what the node may do there.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use ringmain_base::log::{error, info, warn};
use ringmain_io::tasks::spawn_blocking;
use tokio::time::sleep;

use super::writer_file::WriterFile;
use super::{TICK, wait_until};
use ringmain_base::TimestampMs;
use ringmain_base::time::monotonic_now;
use ringmain_cluster::MetadataImage;
use ringmain_config::BrokerConfig;
use ringmain_config::tier::is_tiered;
use ringmain_observability::rate_limit::RateLimit;
use ringmain_observability::tier::Scope;
use ringmain_status::AdminState;
use ringmain_tier::bucket::Bucket;
use ringmain_tier::rotation::Rotation;
use ringmain_tier::store::StoreError;
use ringmain_tier::writers::tracker::Tracker;
use ringmain_tier::writers::{
    Access, HEARTBEAT_INTERVAL_MAX, Heartbeat, Permission, Sighting, WRITER_FILE_NAME, Writer,
    Writers, delete_heartbeats, load_heartbeats, repeat_heartbeat, timeout_of,
};

/// Beyond this many, the sequences of processes without a heartbeat in the object store are dropped.
const SEQUENCES_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Problem {
    #[error(
        "the object store has another writer with this cluster's id (a process of node {}), so this node deletes and \
         overwrites nothing there; see docs/tiering.md#another-writer",
        .0.node
    )]
    OtherWriter(Writer),
    #[error(
        "the object store has another writer: cluster {0} has adopted this cluster's objects and may delete them, \
         so this node changes nothing there and keeps its local records; see docs/tiering.md#adopt-the-objects"
    )]
    Adopted(String),
    #[error(
        "no other broker writes to the directory that this node has created as its object store, so it uploads nothing; \
         mount the directory that all nodes share"
    )]
    Unshared,
    #[error(
        "the heartbeat {0} of a stopped process may not be read, so this node deletes nothing in the object store; allow \
         reading it, or run `ringmain tier claim` if no copy of this cluster has run"
    )]
    Denied(String),
    #[error(
        "the object store refuses writes to the heartbeat {0}, so its process may still run, and this node deletes nothing \
         there; if no copy of this cluster runs, delete all versions of that key"
    )]
    Refused(String),
}

pub struct Heartbeats {
    data_dir: PathBuf,
    interval: Duration,
    file: WriterFile,
    tracker: Tracker,
    /// The last one that was sent.
    last: Option<Heartbeat>,
    /// The key rotation of this process's heartbeat.
    rotation: Option<Rotation>,
    /// The writers whose last heartbeat this process has rewritten as a probe.
    repeated: BTreeSet<Writer>,
    /// The writers for which the object store has rejected that probe, until it succeeds.
    refused: BTreeSet<Writer>,
    /// Since when no other broker has been seen in an object store directory that this node created.
    alone_since: Option<Duration>,
    problem: Option<Problem>,
}

impl Heartbeats {
    /// `image` is the stored image, which has the registrations from before this startup.
    pub(super) fn new(file: WriterFile, config: &BrokerConfig, image: &MetadataImage) -> Self {
        Self {
            data_dir: config.data_dir.clone(),
            interval: (config.tier.catalog_interval).min(HEARTBEAT_INTERVAL_MAX),
            tracker: Tracker::new(&image.tier_writers() | &file.members),
            file,
            last: None,
            rotation: None,
            repeated: BTreeSet::new(),
            refused: BTreeSet::new(),
            alone_since: None,
            problem: None,
        }
    }

    /// Runs from the first tiered topic until the task is dropped.
    pub(super) async fn run(mut self, own: Writer, bucket: &Bucket, state: &AdminState) {
        wait_until(state, |image| {
            let tiers = image.tiers();
            state.is_serving()
                && (!tiers.topics.is_empty()
                    || !tiers.purges.is_empty()
                    || image.topics().any(|it| is_tiered(&it.overrides)))
        })
        .await;
        loop {
            // The object store client logs a failure.
            let _ = self.check(&own, bucket, state).await;
            let reason = self.problem.as_ref().map(Problem::to_string);
            bucket.metrics().set_blocked(Scope::Node, reason);
            let is_waiting = bucket.guard().access() == Access::Read && self.problem.is_none();
            sleep(if is_waiting {
                self.interval.min(TICK)
            } else {
                self.interval
            })
            .await;
        }
    }

    async fn check(
        &mut self,
        own: &Writer,
        bucket: &Bucket,
        state: &AdminState,
    ) -> Result<(), StoreError> {
        let cluster_id = state.image().cluster_id().to_string();
        let mut listed = Writers::list(bucket, &cluster_id).await?;
        if let Some(adopter) = listed.adopters.pop() {
            bucket.guard().set(Permission::default());
            self.set_problem(Some(Problem::Adopted(adopter)));
            return Ok(());
        }
        let image = state.image();
        let mut registered = image.tier_writers();
        registered.insert(own.clone());
        let others = &listed.processes - &registered;
        let heartbeats = load_heartbeats(bucket, &cluster_id, others).await?;
        let (directory, now) = ((own, &self.file.sequences), monotonic_now());
        let verdict = self.tracker.judge(directory, &registered, &heartbeats, now);

        self.file.may_be_unshared &= image.brokers().len() > 1;
        let is_alone =
            self.file.may_be_unshared && listed.processes.iter().all(|it| it.node == own.node);
        self.alone_since = is_alone.then(|| self.alone_since.unwrap_or(now));
        let is_unshared = (self.alone_since).is_some_and(|it| now >= it + timeout_of(self.last));
        let is_silent = verdict.other_writer.is_some()
            && self.last.is_none()
            && !bucket.guard().is_upload_requested();
        let other_writer = verdict.other_writer.map(Problem::OtherWriter);
        let denied = (verdict.denied).map(|it| Problem::Denied(it.key(&cluster_id)));
        let mut problem = (other_writer.or(is_unshared.then_some(Problem::Unshared))).or(denied);

        let mut permission = Permission {
            access: if is_alone {
                Access::Read
            } else {
                verdict.access
            },
            is_silent,
            writers: &listed.processes | &registered,
        };
        let (is_listed, mut is_sent) = (listed.processes.contains(own), false);
        if !is_silent && let Some(heartbeat) = self.next_heartbeat(own, &listed.processes).await {
            is_sent = (self.send(bucket, own.key(&cluster_id), heartbeat, is_listed)).await;
            // Deletions must remain allowed when the object store is full.
            permission.is_silent = !is_sent && !is_listed;
        }
        let mut stopped = verdict.stopped;
        for (writer, seen) in &heartbeats {
            let key = writer.key(&cluster_id);
            let seems_stopped = stopped.contains(writer) || verdict.silent.contains(writer);
            // A rejected probe is specific to the key only while the object store accepts other writes.
            if is_sent && seems_stopped {
                self.probe(bucket, writer, &key, seen).await;
            }
            if seems_stopped && self.refused.contains(writer) {
                stopped.retain(|it| it != writer);
                permission.access = permission.access.min(Access::Overwrite);
                problem.get_or_insert(Problem::Refused(key));
            }
        }
        // The next check repeats a deletion that has failed.
        let deletion = delete_heartbeats(bucket, &cluster_id, &stopped);
        if is_listed && deletion.await.is_ok() {
            permission.writers.retain(|it| !stopped.contains(it));
        }
        self.set_problem(problem);
        bucket.guard().set(permission);
        Ok(())
    }

    /// Returns whether the object store accepted the heartbeat.
    async fn send(
        &mut self,
        bucket: &Bucket,
        key: String,
        heartbeat: Heartbeat,
        is_listed: bool,
    ) -> bool {
        // Other nodes discover this process only by its first key.
        if !is_listed {
            self.rotation = None;
        }
        let rotation = self.rotation.get_or_insert_with(|| Rotation::new(key));
        let saved = rotation.save(bucket, &heartbeat, TimestampMs::now().0);
        saved.await.is_ok()
    }

    /// Checks whether the writer may only appear stopped, because it does not rotate its key and the object store
    /// rejects writes to it.
    async fn probe(&mut self, bucket: &Bucket, writer: &Writer, key: &str, seen: &Sighting) {
        if !self.refused.contains(writer) && (seen.rotates || self.repeated.contains(writer)) {
            return;
        }
        let repeated = repeat_heartbeat(bucket, key.to_owned(), seen, TimestampMs::now().0).await;
        if repeated.is_ok() {
            self.repeated.insert(writer.clone());
            self.refused.remove(writer);
        } else {
            self.refused.insert(writer.clone());
        }
    }

    /// `None` until the data directory names this process. Uploads do not wait for that, since they free a full disk.
    async fn next_heartbeat(
        &mut self,
        own: &Writer,
        listed: &BTreeSet<Writer>,
    ) -> Option<Heartbeat> {
        static FAILURES: RateLimit<1, 300> = RateLimit::new();
        let sequence = self.last.map_or(0, |it| it.sequence) + 1;
        let sequences = &mut self.file.sequences;
        if sequences.len() > SEQUENCES_MAX {
            sequences.retain(|id, _| listed.iter().any(|it| it.incarnation == *id));
        }
        sequences.insert(own.incarnation, sequence);
        self.file.members.clone_from(self.tracker.members());
        let (file, dir) = (self.file.clone(), self.data_dir.clone());
        let durable_sequence = match spawn_blocking(move || file.save(&dir)).await.ok()? {
            Ok(()) => sequence,
            Err(error) => {
                if FAILURES.allows() {
                    warn!(%error, "cannot write {WRITER_FILE_NAME} in the data directory; check that disk");
                }
                self.last?.durable_sequence
            }
        };
        self.last = Some(Heartbeat {
            sequence,
            durable_sequence,
            interval_ms: self.interval.as_millis() as u64,
        });
        self.last
    }

    fn set_problem(&mut self, problem: Option<Problem>) {
        match &problem {
            _ if problem == self.problem => {}
            Some(problem) => error!("{problem}"),
            None => info!("this node uses the object store in full again"),
        }
        self.problem = problem;
    }
}

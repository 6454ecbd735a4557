//! The topic that the search writes to. It takes at most half of the brokers' free space, and is deleted
//! at the end and on Ctrl-C, but not after a kill or a panic.

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;

use super::evidence::Setup;
use ringmain_base::sync::lock;
use ringmain_client::topics::LATEST;
use ringmain_client::{ClientError, NewTopic, TopicInfo};
use ringmain_command::interrupt::{die_of, on_signal};
use ringmain_command::{Failure, print_notice};
use ringmain_loadgen::TargetArgs;
use ringmain_loadgen::target::Target;

const REQUEST_TIMEOUT_MS: i32 = 30_000;

/// The topic's assumed capacity if a broker does not report its free space.
pub(super) const CAPACITY_BYTES_ASSUMED: u64 = 4 << 30;

/// The most disk space that logs, backlogs and preallocation take for each byte of batches.
const SPACE_PER_BYTE: f64 = 1.5;

/// Apache Kafka frees a deleted topic's space after a minute.
const FREEING_TIME_MAX: Duration = Duration::from_secs(90);
/// A topic that cannot be emptied must have capacity for this many steps, each limited to `REUSED_TOPIC_STEP_BYTES_MAX`.
const REUSED_TOPIC_STEPS: u64 = 50;
const REUSED_TOPIC_STEP_BYTES_MAX: u64 = 512 << 20;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct ScratchTopic {
    /// The target options, with this topic's name.
    pub args: TargetArgs,
    partitions: i32,
    /// -1 is the cluster's default.
    replication_factor: i16,
    /// Whether the topic may exist. Locked during creation and deletion, and permanently after a signal.
    exists: Arc<Mutex<bool>>,
    /// Each node's free space at the start.
    free_bytes: Vec<Option<u64>>,
    /// Bytes written since the topic was created.
    written_bytes: u64,
    /// Set if the user may not create or may not delete topics. This topic is then reused for all loads.
    pub(crate) is_reused: bool,
}

impl ScratchTopic {
    /// `fallback` is an existing topic, which is used if the user may not create topics.
    pub fn create(
        args: TargetArgs,
        partitions: i32,
        replication_factor: i16,
        setup: &Setup,
        fallback: Option<&str>,
    ) -> Result<Self, Failure> {
        let mut topic = Self {
            free_bytes: free_bytes(&args, setup)?,
            args,
            partitions,
            replication_factor,
            exists: Arc::default(),
            written_bytes: 0,
            is_reused: false,
        };
        let (args, exists) = (topic.args.clone(), Arc::clone(&topic.exists));
        // Delete on a separate thread, so that a second signal can interrupt a deletion that hangs.
        on_signal(move |signal| {
            thread::spawn(move || {
                let mut exists = lock(&exists);
                if *exists {
                    print_notice(&format!("deleting topic `{}`", args.topic));
                }
                delete_or_warn(&args, &mut exists);
                die_of(signal)
            });
        })?;
        match (topic.create_on_cluster(), fallback) {
            (Err(error), Some(name)) if is_forbidden(&error) => {
                (topic.args.topic, topic.is_reused) = (name.to_owned(), true);
            }
            (created, _) => created?,
        }
        topic.await_logs()?;
        Ok(topic)
    }

    fn create_on_cluster(&self) -> Result<(), ClientError> {
        let configs = [
            ("cleanup.policy", "delete"),
            ("file.delete.delay.ms", "0"),
            ("max.message.bytes", "2097152"),
        ];
        let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let create = |configs: &[(String, String)]| -> Result<(), ClientError> {
            let mut cluster = self.args.connect()?;
            let controller = cluster.controller()?;
            // Before Kafka 2.4 (KIP-464), CreateTopics cannot request the default replication factor.
            let has_default = controller.version(ApiKey::CreateTopics, 4, 4).is_ok();
            let topic = NewTopic {
                name: &self.args.topic,
                partitions: self.partitions,
                replication_factor: match self.replication_factor {
                    -1 if !has_default => 1,
                    factor => factor,
                },
                configs,
            };
            controller.create_topic(&topic, REQUEST_TIMEOUT_MS)
        };
        let mut exists = lock(&self.exists);
        let created = create(&configs).or_else(|error| {
            let refusals = [ResponseError::PolicyViolation, ResponseError::InvalidConfig];
            match error {
                ClientError::Refused { code, .. }
                    if refusals.iter().any(|it| it.code() == code) =>
                {
                    create(&[])
                }
                error => Err(error),
            }
        });
        // A request whose response was lost may have succeeded.
        *exists = !matches!(created, Err(ClientError::Refused { code, .. }) if code != ResponseError::RequestTimedOut.code());
        created
    }

    /// Kafka's metadata names a leader before the leader has created its log.
    fn await_logs(&self) -> Result<(), Failure> {
        let (target, _) = Target::connect(&self.args)?;
        target.offsets(LATEST).map(drop).map_err(Failure::run)
    }

    pub(crate) fn info(&self) -> Result<TopicInfo, Failure> {
        let (target, _) = Target::connect(&self.args)?;
        target.await_leaders().map_err(Failure::run)
    }

    /// Prevents the signal handler from deleting the topic during `act`, because `act` would recreate it.
    pub(crate) fn while_it_exists<T>(&self, act: impl FnOnce() -> T) -> T {
        let _exists = lock(&self.exists);
        act()
    }

    pub(crate) fn step_bytes_max(&self, setup: &Setup) -> u64 {
        match self.is_reused {
            true => REUSED_TOPIC_STEP_BYTES_MAX.min(self.capacity(setup) / REUSED_TOPIC_STEPS),
            false => self.capacity(setup),
        }
    }

    pub(crate) fn is_space_known(&self) -> bool {
        self.free_bytes.iter().all(Option::is_some)
    }

    pub(crate) fn note_written(&mut self, bytes: u64) {
        self.written_bytes += bytes;
    }

    /// The bytes of batches that fit the topic when it is empty.
    pub(crate) fn capacity(&self, setup: &Setup) -> u64 {
        available_bytes(setup, &self.free_bytes, &self.free_bytes, 0)
    }

    /// Returns the bytes of batches that may still be written.
    pub(crate) fn available_bytes(&self, setup: &Setup) -> Result<u64, Failure> {
        let now = free_bytes(&self.args, setup)?;
        Ok(available_bytes(
            setup,
            &self.free_bytes,
            &now,
            self.written_bytes,
        ))
    }

    /// Replaces the topic with an empty one, so that background work left by one load does not slow the next.
    pub fn empty(&mut self) -> Result<(), Failure> {
        if self.written_bytes == 0 || self.is_reused {
            return Ok(());
        }
        let deleted = delete(&self.args, &mut lock(&self.exists));
        self.is_reused = deleted.as_ref().is_err_and(is_forbidden);
        if self.is_reused {
            return Ok(());
        }
        deleted?;
        self.written_bytes = 0;
        let (began, name) = (Instant::now(), self.args.topic.as_str());
        let mut cluster = self.args.connect()?;
        for broker in cluster.live_brokers()? {
            let client = cluster.broker(&broker.address)?;
            while began.elapsed() < FREEING_TIME_MAX
                && client
                    .metadata(Some(&[name]))?
                    .topics
                    .iter()
                    .any(|it| !it.partitions.is_empty())
            {
                thread::sleep(POLL_INTERVAL);
            }
        }
        self.create_on_cluster()?;
        self.await_logs()
    }

    /// Empties the topic if fewer than `wanted_bytes` fit, and returns the bytes that fit afterwards.
    pub(crate) fn ensure_capacity(
        &mut self,
        setup: &Setup,
        wanted_bytes: u64,
        bar: &ProgressBar,
    ) -> Result<u64, Failure> {
        let wanted_bytes = wanted_bytes.min(self.capacity(setup) / 4 * 3);
        let began = Instant::now();
        loop {
            let available_bytes = self.available_bytes(setup)?;
            if available_bytes >= wanted_bytes
                || self.is_reused
                || began.elapsed() > FREEING_TIME_MAX
            {
                return Ok(available_bytes);
            }
            bar.set_message("waiting for the broker to free disk space");
            self.empty()?;
            thread::sleep(POLL_INTERVAL * 5);
        }
    }
}

impl Drop for ScratchTopic {
    fn drop(&mut self) {
        delete_or_warn(&self.args, &mut lock(&self.exists));
    }
}

fn is_forbidden(error: &ClientError) -> bool {
    let refusals = [
        ResponseError::TopicAuthorizationFailed,
        ResponseError::ClusterAuthorizationFailed,
        ResponseError::TopicDeletionDisabled,
        ResponseError::PolicyViolation,
    ];
    matches!(error, ClientError::Refused { code, .. } if refusals.iter().any(|it| it.code() == *code))
}

fn delete(args: &TargetArgs, exists: &mut bool) -> Result<(), ClientError> {
    if *exists {
        match args
            .connect()?
            .controller()?
            .delete_topic(&args.topic, REQUEST_TIMEOUT_MS)
        {
            Err(ClientError::Refused { code, .. })
                if code == ResponseError::UnknownTopicOrPartition.code() => {}
            deleted => deleted?,
        }
    }
    *exists = false;
    Ok(())
}

fn delete_or_warn(args: &TargetArgs, exists: &mut bool) {
    if let Err(error) = delete(args, exists) {
        let topic = &args.topic;
        print_notice(&format!(
            "topic `{topic}` is left behind: {error}; remove it with `ringmain topic delete {topic}`"
        ));
    }
}

/// Returns each node's free space. Any one of its directories may get all partitions, and several may share a disk, so
/// the smallest value counts.
fn free_bytes(args: &TargetArgs, setup: &Setup) -> Result<Vec<Option<u64>>, Failure> {
    let mut cluster = args.connect()?;
    let mut query_free_bytes = |address: &str| {
        let (_, usable) = cluster.broker(address).ok()?.log_dir_space().ok()??;
        usable
            .into_iter()
            .filter_map(|it| u64::try_from(it).ok())
            .min()
    };
    Ok(setup
        .nodes
        .iter()
        .map(|node| query_free_bytes(&node.address))
        .collect())
}

/// Returns the bytes of batches that can be written before some node is down to half of its initial free space.
fn available_bytes(
    setup: &Setup,
    at_start: &[Option<u64>],
    now: &[Option<u64>],
    written_bytes: u64,
) -> u64 {
    let of_node = |at: usize| {
        let Some((at_start, now)) = at_start[at].zip(now[at]) else {
            return CAPACITY_BYTES_ASSUMED.saturating_sub(written_bytes);
        };
        // The nodes of one host may share a disk.
        let host = &setup.nodes[at].remote_host;
        let neighbours = setup.nodes.iter().filter(|it| it.remote_host == *host);
        let copies: f64 = neighbours.map(|it| it.replica_share).sum();
        match copies > 0.0 {
            true => (now.saturating_sub(at_start / 2) as f64 / copies / SPACE_PER_BYTE) as u64,
            false => u64::MAX,
        }
    };
    (0..setup.nodes.len()).map(of_node).min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::all::evidence::NodeSetup;

    #[test]
    fn the_topic_takes_at_most_half_of_the_free_space_with_all_its_replicas() {
        let node = |host: &str| NodeSetup {
            remote_host: Some(host.to_owned()),
            replica_share: 1.0,
            ..NodeSetup::default()
        };
        let unknown = CAPACITY_BYTES_ASSUMED - 7;
        for (hosts, at_start, now, expected) in [
            (["a", "b"], [Some(600); 2], [Some(600); 2], 200),
            (["a", "a"], [Some(600); 2], [Some(600); 2], 100),
            (["a", "b"], [Some(600); 2], [Some(600), Some(330)], 20),
            (["a", "b"], [Some(600); 2], [Some(600), Some(100)], 0),
            (["a", "b"], [None; 2], [None; 2], unknown),
        ] {
            let setup = Setup {
                nodes: hosts.map(node).to_vec(),
                ..Setup::default()
            };
            assert_eq!(
                available_bytes(&setup, &at_start, &now, 7),
                expected,
                "{hosts:?} {now:?}"
            );
        }
    }
}

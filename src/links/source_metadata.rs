//! Tracks the source cluster's leaders for the partitions that this node copies.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;

use super::runner::Runner;
use super::source::{NO_LEADER, Source, SourceMetadata, refusal};
use ringmain_base::TopicId;
use ringmain_client::TopicInfo;

/// The refresh interval while nothing suggests a change.
const INTERVAL_MAX: Duration = Duration::from_secs(30);
/// The refresh intervals after a fetcher has requested a refresh, and after the source has failed.
const INTERVAL_MIN: Duration = Duration::from_millis(250);
const FAILURE_INTERVAL: Duration = Duration::from_secs(2);
const SUBJECT: &str = "metadata";

/// Why a partition is not copied at present.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CopyFailure {
    pub cause: String,
    /// Whether the error needs an operator's action.
    pub is_permanent: bool,
}

impl CopyFailure {
    pub fn transient(cause: impl ToString) -> Self {
        Self {
            cause: cause.to_string(),
            is_permanent: false,
        }
    }

    pub fn permanent(cause: impl ToString) -> Self {
        Self {
            is_permanent: true,
            ..Self::transient(cause)
        }
    }

    pub fn of_code(code: i16) -> Self {
        Self {
            cause: refusal(code),
            is_permanent: code == ResponseError::TopicAuthorizationFailed.code(),
        }
    }
}

impl SourceMetadata {
    /// Returns the source's topic, if it still has the mirrored topic id.
    pub fn mirrored_topic(&self, name: &str, id: TopicId) -> Result<&TopicInfo, CopyFailure> {
        let Some(topic) = self.topic(name) else {
            return Err(CopyFailure::transient(
                "the source has not told about it yet",
            ));
        };
        check_topic(topic, id).map(|()| topic)
    }

    /// The leader's address and its epoch.
    pub fn leader(
        &self,
        name: &str,
        id: TopicId,
        partition: i32,
    ) -> Result<(&str, i32), CopyFailure> {
        let partitions = &self.mirrored_topic(name, id)?.partitions;
        let found = partitions
            .binary_search_by_key(&partition, |it| it.index)
            .ok();
        let leader = found.and_then(|at| partitions[at].leader.as_deref());
        leader
            .zip(self.leader_epoch(name, partition))
            .ok_or_else(|| CopyFailure::transient(NO_LEADER))
    }
}

pub(super) fn check_topic(topic: &TopicInfo, id: TopicId) -> Result<(), CopyFailure> {
    match ResponseError::try_from_code(topic.error_code) {
        Some(ResponseError::UnknownTopicOrPartition) => Err(CopyFailure::permanent(
            "the topic was deleted at the source; keep the copy with `link failover --topic`, or delete it with `link abort --topic`",
        )),
        None | Some(ResponseError::LeaderNotAvailable) if topic.id == id => Ok(()),
        None => Err(CopyFailure::permanent(
            "the topic was deleted and created again at the source; keep the copy with `link failover --topic`, or delete the topic here to copy the new one",
        )),
        Some(_) => Err(CopyFailure::of_code(topic.error_code)),
    }
}

/// Keeps the runner's directory current.
pub(super) fn run(runner: &Runner) {
    let access = match runner.access() {
        Ok(access) => access,
        Err(error) => return runner.set_problem(SUBJECT, Some(error)),
    };
    let (mut source, mut due) = (Source::new(access), Instant::now());
    let mut expiry = due;
    while runner.sleep(INTERVAL_MIN) {
        let (topics, is_stale) = {
            let mut shared = runner.shared();
            (
                Arc::clone(&shared.led_topics),
                std::mem::take(&mut shared.is_directory_stale),
            )
        };
        if topics.is_empty() {
            runner.set_problem(SUBJECT, None);
            continue;
        }
        if !is_stale && Instant::now() < due {
            continue;
        }
        if !is_stale && Instant::now() < expiry && seems_current(runner, &mut source) {
            due = Instant::now() + runner.host.sync_interval;
            continue;
        }
        let names: Vec<&str> = topics.iter().map(|it| &**it).collect();
        match source.metadata(Some(&names)) {
            Ok(directory) => {
                due = Instant::now() + runner.host.sync_interval;
                expiry = Instant::now() + INTERVAL_MAX;
                runner.set_problem(SUBJECT, None);
                runner.shared().directory = Arc::new(directory);
                runner.wake(false);
            }
            Err(error) => {
                runner.set_problem(SUBJECT, Some(error));
                runner.sleep(FAILURE_INTERVAL);
                due = Instant::now();
                expiry = due;
            }
        }
    }
}

/// A former leader rejects requests, unless it is partitioned from its cluster. In that case the other brokers no
/// longer list it.
fn seems_current(runner: &Runner, source: &mut Source) -> bool {
    let (shared, now) = (runner.shared(), Instant::now());
    let are_served = shared
        .progress
        .values()
        .all(|it| it.copy_failure.is_none() && it.is_source_responding(now));
    let directory = Arc::clone(&shared.directory);
    drop(shared);
    are_served && source.has_brokers_of(&directory.info)
}

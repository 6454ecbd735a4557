//! Appends a share-partition's archiving records to the group's dead-letter topic, on any node.
//!
//! They are committed as archiving first, so a new leader repeats an append that may have succeeded.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::hosting::Hosted;
use super::{ShareError, ShareHost};
use crate::base::Offset;
use crate::cluster::controller::NewTopic;
use crate::cluster::{Command, Reply};
use crate::config::TopicConfig;
use crate::config::share::DeadLetterConfig;
use crate::io::runtime::Runtime;
use crate::observability::rate_limit::RateLimit;
use crate::partition::share::dead_letters::{ENABLE, Letters, check_topic};
use crate::partition::share::window::Archiving;
use crate::partition::state::Isolation;

const LOGGER: &str = "ringmain::shard::share::dead_letters";
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const READ_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Appended {
    Committed,
    Retry(String),
    /// The topic will never take these letters.
    Refused(String),
}

impl Hosted {
    pub async fn keep_archiving<C: ShareHost>(&self, shard: &C) -> ShareError {
        let log_limit = RateLimit::<1, 10>::default();
        loop {
            let committed = self.committed.notified();
            let due = self.with(shard, |it| {
                let ranges: Vec<Archiving> = it.window.archiving().collect();
                let offsets = ranges.first()?.offsets.start..ranges.last()?.offsets.end;
                Some((ranges, offsets, it.serial()))
            });
            let Some((ranges, offsets, serial)) = due.flatten() else {
                committed.await;
                continue;
            };
            if let Err(error) = self.wait_committed(serial).await {
                return error;
            }
            let (appended, end) = match &shard.share_config(&self.group).dead_letters {
                Some(config) => {
                    self.send_letters(shard, config, ranges.clone(), offsets.start)
                        .await
                }
                None => (Appended::Committed, None),
            };
            let (group, partition) = (&*self.group, self.key.partition);
            match appended {
                Appended::Retry(reason) => {
                    if log_limit.allows() {
                        warn!(target: LOGGER,
                            group,
                            partition, reason, "cannot write to the dead-letter topic; retrying"
                        );
                    }
                    C::Runtime::sleep(RETRY_PAUSE).await;
                    continue;
                }
                Appended::Refused(reason) if log_limit.allows() => {
                    warn!(target: LOGGER,
                        group,
                        partition,
                        reason,
                        "cannot use the dead-letter topic; records are archived without a dead letter"
                    );
                }
                Appended::Refused(_) | Appended::Committed => {}
            }
            let end = end.unwrap_or(offsets.end);
            self.with(shard, |it| {
                // Records between them may have become archiving meanwhile.
                for range in ranges {
                    it.window
                        .finish_archiving(range.offsets.start..range.offsets.end.min(end));
                }
                it.request_write();
            });
            self.wake_next(shard);
        }
    }

    /// Sends one batch. Returns the offset behind its last record, if it has come so far.
    async fn send_letters<C: ShareHost>(
        &self,
        shard: &C,
        config: &DeadLetterConfig,
        ranges: Vec<Archiving>,
        first: Offset,
    ) -> (Appended, Option<Offset>) {
        let image = shard.image();
        let retry = |reason: &str| (Appended::Retry(format!("{}: {reason}", config.topic)), None);
        if let Err(reason) = check_topic(config, &image) {
            return (
                Appended::Refused(format!("{}: {reason}", config.topic)),
                None,
            );
        }
        let failure = match image.topic(&config.topic) {
            Some(_) => None,
            None => create_topic(shard, &config.topic).await,
        };
        // Somebody else may have created it, without the config.
        let image = shard.image();
        let Some(topic) = image
            .topic(&config.topic)
            .filter(|_| check_topic(config, &image).is_ok())
        else {
            return retry(failure.as_deref().unwrap_or("it is being created"));
        };
        let originals = match config.copies_records {
            false => Bytes::new(),
            true => match self.read_originals(shard, first).await {
                Ok(bytes) => bytes,
                Err(reason) => return retry(&format!("cannot read the records: {reason}")),
            },
        };
        let letters = Letters {
            group: self.group.clone(),
            topic: shard.replicas().topic_name(self.key).unwrap_or_default(),
            partition: self.key.partition,
            ranges,
            originals,
        };
        let broker = shard.replicas().config();
        let bytes_max =
            TopicConfig::from_overrides(&broker.topic_defaults, &topic.overrides).max_message_bytes;
        let now = C::Runtime::timestamp();
        let build = move || letters.build((bytes_max as usize).min(C::DEAD_LETTER_BYTES_MAX), now);
        let (batch, end) = C::Runtime::run_blocking(build).await;
        let index = self.key.partition % topic.partitions.len().max(1) as i32;
        let leader = topic
            .partition(index)
            .map_or(broker.node_id, |it| it.leader);
        let Some(appended) = shard
            .send_dead_letters(leader, topic.key(index), batch)
            .await
        else {
            return retry("its leader is not available");
        };
        (appended, Some(end))
    }

    /// Empty only if compaction has removed them. Records that retention has removed soon leave the window.
    async fn read_originals<C: ShareHost>(
        &self,
        shard: &C,
        first: Offset,
    ) -> Result<Bytes, String> {
        let replica = self.replica(shard).map_err(|it| it.to_string())?;
        if first >= replica.visible_end(Isolation::HighWatermark) {
            return Err("the new leader's high watermark is below them".to_owned());
        }
        let read = self.read(shard, first, Isolation::HighWatermark, READ_BYTES_MAX, true);
        let read = read.await.map_err(|it| it.to_string())?;
        match read.bytes.is_empty() && read.has_more {
            true => Err("waiting for the object store".to_owned()),
            false => Ok(read.bytes),
        }
    }
}

/// Returns why it has failed.
async fn create_topic<C: ShareHost>(shard: &C, name: &str) -> Option<String> {
    let topic = NewTopic {
        configs: vec![(ENABLE.to_owned(), Some("true".to_owned()))],
        ..NewTopic::with_defaults(name)
    };
    let command = Command::create_topics(vec![topic]);
    let failure = match shard.shares().control.get()?.submit(command).await {
        Ok(Reply::TopicsCreated(results)) => results.into_iter().find_map(|it| it.result.err()),
        answer => answer.err(),
    };
    failure.map(|it| it.message)
}

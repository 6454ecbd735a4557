//! Appends a share-partition's archiving records to the group's dead-letter topic, on any node.
//!
//! Records are committed as archiving first, so a new leader repeats an append that may have succeeded. A batch that
//! the topic rejects is split and resent. A dead letter that cannot be written waits, and so do those after it.

use std::time::Duration;

use bytes::Bytes;
use ringmain_base::log::warn;
use serde::{Deserialize, Serialize};

use super::hosting::Hosted;
use super::{ShareError, ShareHost};
use crate::partition::share::dead_letters::{ENABLE, LetterBatch, Letters, check_topic};
use crate::partition::share::window::Archiving;
use crate::partition::state::Isolation;
use ringmain_base::TimestampMs;
use ringmain_base::{NodeId, Offset, PartitionKey};
use ringmain_cluster::controller::NewTopic;
use ringmain_config::TopicConfig;
use ringmain_config::share::DeadLetterConfig;
use ringmain_io::executor;
use ringmain_observability::rate_limit::RateLimit;
use ringmain_observability::share::Counts;

const RETRY_PAUSE: Duration = Duration::from_millis(500);
const READ_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub enum Appended {
    Committed,
    Retry(String),
    /// The topic rejects these records with its present settings.
    Refused(String),
}

/// One pass over the records that were archiving when it began.
struct Round<'a> {
    /// Ascending.
    ranges: Vec<Archiving>,
    /// Records below this offset have been written.
    settled_end: Offset,
    copy_warnings: &'a RateLimit<1, 10>,
}

impl Hosted {
    pub(crate) async fn run_archiving<C: ShareHost>(&self, shard: &C) -> ShareError {
        let retry_warnings = RateLimit::<1, 10>::default();
        let copy_warnings = RateLimit::<1, 10>::default();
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
            let config = shard.share_config(&self.group);
            let Some(config) = &config.dead_letters else {
                self.drop_letters(shard, &ranges);
                self.finish_archiving(shard, &ranges, offsets.end);
                continue;
            };
            let mut round = Round {
                ranges,
                settled_end: offsets.start,
                copy_warnings: &copy_warnings,
            };
            // Boxed, so that a share-partition without dead letters uses no memory for this future.
            let sent = Box::pin(self.send_letters(shard, config, &mut round)).await;
            if round.settled_end > offsets.start {
                self.finish_archiving(shard, &round.ranges, round.settled_end);
            }
            if let Err(reason) = sent {
                let counts = Counts {
                    letter_retries: 1,
                    ..Counts::default()
                };
                self.count(shard, &counts);
                if retry_warnings.allows() {
                    let (group, partition) = (&*self.group, self.key.partition);
                    let topic = shard.replicas().topic_name(self.key).unwrap_or_default();
                    let reason = format!("{}: {reason}", config.topic);
                    warn!(
                        group,
                        topic = &*topic,
                        partition,
                        offset = round.settled_end.0,
                        reason,
                        "cannot write to the dead-letter topic; retrying, and the group does not pass this offset \
                         meanwhile. To do without dead letters, unset the group's errors.deadletterqueue.topic.name"
                    );
                }
                executor::sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Reports the dead letters that were waiting when the group's dead letters were turned off.
    fn drop_letters<C: ShareHost>(&self, shard: &C, ranges: &[Archiving]) {
        let len = |it: &Archiving| it.offsets.end.0.abs_diff(it.offsets.start.0);
        let counts = Counts {
            letters_dropped: ranges.iter().map(len).sum(),
            ..Counts::default()
        };
        self.count(shard, &counts);
        let topic = shard.replicas().topic_name(self.key).unwrap_or_default();
        warn!(
            group = &*self.group,
            topic = &*topic,
            partition = self.key.partition,
            records = counts.letters_dropped,
            "dead letters were turned off; the waiting records are archived without them"
        );
    }

    fn finish_archiving<C: ShareHost>(&self, shard: &C, ranges: &[Archiving], end: Offset) {
        self.with(shard, |it| {
            // Records between the ranges may have become archiving meanwhile.
            for range in ranges {
                it.window
                    .finish_archiving(range.offsets.start..range.offsets.end.min(end));
            }
            it.request_write();
        });
        self.wake_next(shard);
    }

    /// Writes as many of the next dead letters as fit one batch. An error is the reason for a retry.
    async fn send_letters<C: ShareHost>(
        &self,
        shard: &C,
        config: &DeadLetterConfig,
        round: &mut Round<'_>,
    ) -> Result<(), String> {
        check_topic(config, &shard.image())?;
        let (leader, key, batch) = self.prepare_letters(shard, config, round).await?;
        // A stack: the next batch to send is last.
        let mut unsent = vec![batch];
        while let Some(batch) = unsent.pop() {
            let appended = shard
                .send_dead_letters(leader, key, batch.bytes.clone())
                .await;
            match appended.ok_or("its leader is not available")? {
                Appended::Committed => self.settle(shard, round, &batch),
                Appended::Retry(reason) => return Err(reason),
                Appended::Refused(reason) => {
                    let now = TimestampMs::now();
                    let fallbacks = executor::run_blocking(move || batch.fallbacks(now)).await;
                    if fallbacks.is_empty() {
                        return Err(format!(
                            "it refuses even a dead letter with only headers ({reason}); change its \
                             max.message.bytes or its schema validation, or choose another topic"
                        ));
                    }
                    unsent.extend(fallbacks.into_iter().rev());
                }
            }
        }
        Ok(())
    }

    /// Marks the round's next dead letters as written.
    fn settle<C: ShareHost>(&self, shard: &C, round: &mut Round<'_>, batch: &LetterBatch) {
        let Some(last) = batch.offsets.last() else {
            return;
        };
        round.settled_end = last.next();
        let counts = Counts {
            letters_written: batch.offsets.len() as u64,
            ..Counts::default()
        };
        self.count(shard, &counts);
        if let Some(offset) = batch.uncopied.first()
            && round.copy_warnings.allows()
        {
            let topic = shard.replicas().topic_name(self.key).unwrap_or_default();
            warn!(
                group = &*self.group,
                topic = &*topic,
                partition = self.key.partition,
                offset = offset.0,
                "a dead letter has only headers, because its topic does not accept the record's key and value; read \
                 the record at this offset, and check that topic's max.message.bytes and schema validation"
            );
        }
    }

    /// The round's first batch, with the leader and the partition to send it to. Creates the topic if necessary.
    async fn prepare_letters<C: ShareHost>(
        &self,
        shard: &C,
        config: &DeadLetterConfig,
        round: &Round<'_>,
    ) -> Result<(NodeId, PartitionKey, LetterBatch), String> {
        let image = shard.image();
        let failure = match image.topic(&config.topic) {
            Some(_) => None,
            None => create_topic(shard, &config.topic).await,
        };
        // A client or another node may have created the topic, without the config.
        let image = shard.image();
        let Some(topic) = image
            .topic(&config.topic)
            .filter(|_| check_topic(config, &image).is_ok())
        else {
            return Err(failure.unwrap_or_else(|| "it is being created".to_owned()));
        };
        let originals = match config.copies_records {
            false => Bytes::new(),
            true => match self.read_originals(shard, round.settled_end).await {
                Ok(bytes) => bytes,
                Err(reason) => return Err(format!("cannot read the records: {reason}")),
            },
        };
        let broker = shard.replicas().config();
        let settings = TopicConfig::from_overrides(&broker.topic_defaults, &topic.overrides);
        let letters = Letters {
            group: self.group.clone(),
            topic: shard.replicas().topic_name(self.key).unwrap_or_default(),
            partition: self.key.partition,
            ranges: round.ranges.clone(),
            originals,
            is_compacted: settings.cleanup_policy.compact,
        };
        let bytes_max = settings.max_message_bytes;
        let now = TimestampMs::now();
        let build = move || letters.build((bytes_max as usize).min(C::DEAD_LETTER_BYTES_MAX), now);
        let batch = executor::run_blocking(build).await;
        let index = self.key.partition % topic.partitions.len().max(1) as i32;
        let leader = topic
            .partition(index)
            .map_or(broker.node_id, |it| it.leader);
        Ok((leader, topic.key(index), batch))
    }

    /// Returns no records only if compaction has removed them. Records that retention has removed soon leave the
    /// window.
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
            true => Err("they are being loaded".to_owned()),
            false => Ok(read.bytes),
        }
    }
}

/// Returns the reason on failure.
async fn create_topic<C: ShareHost>(shard: &C, name: &str) -> Option<String> {
    let topic = NewTopic {
        configs: vec![(ENABLE.to_owned(), Some("true".to_owned()))],
        ..NewTopic::with_defaults(name)
    };
    let control = shard.shares().control.get()?;
    let failure = match control.create_topics(vec![topic], false).await {
        Ok(results) => results.into_iter().find_map(|it| it.result.err()),
        Err(error) => Some(error),
    };
    failure.map(|it| it.message)
}

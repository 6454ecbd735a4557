//! Conditional appends, for a writer on another thread whose decision depends on the log's content and so needs the log
//! unchanged.
//!
//! A batch is validated before it goes to its owner, which then compares and appends in one synchronous step. Produced
//! batches that are still queued (`appends`) have no offsets yet, and so are ordered after it.

use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

use super::produce::commits::AppendedBatch;
use crate::partition::PartitionError;
use crate::shard::calls::{Lane, PartitionCall, Replies};
use crate::shard::core::Shard;
use crate::shard::handle::ShardsHandle;
use crate::shard::messages::PartitionKey;
use crate::shard::offsets::Inspect;
use ringmain_base::time::monotonic_now;
use ringmain_base::{LeaderEpoch, Offset, TimestampMs, TopicId};
use ringmain_io::{executor, workers};
use ringmain_protocol::ingest::Ingested;
use ringmain_protocol::records::RecordsError;

/// The first version of Produce that allows every codec.
const PRODUCE_VERSION: i16 = 7;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendIfError {
    /// Nothing was appended.
    #[error("this node does not lead the partition in that epoch, or its log ends elsewhere")]
    Conflict,
    /// Nothing was appended: too few replicas are in sync, the topic is a mirror, the disk is full, and so on.
    #[error("{0}")]
    Refused(String),
    /// Nothing was appended.
    #[error("the batch exceeds the topic's max.message.bytes or segment.bytes")]
    TooLarge,
    /// The batch may or may not become committed.
    #[error("{0}")]
    Unknown(String),
}

/// The log state that the writer expects.
#[derive(Clone, Copy)]
struct Expected {
    key: PartitionKey,
    leader_epoch: LeaderEpoch,
    log_end: Offset,
}

impl ShardsHandle {
    /// Appends a batch if this node leads the partition in `leader_epoch`, and its log ends at `log_end`. Resolves when
    /// the batch is committed, as for `acks=all`. Needs no runtime. The caller bounds the number of calls in progress.
    pub async fn append_if(
        &self,
        topic: TopicId,
        partition: i32,
        leader_epoch: i32,
        log_end: i64,
        batch: Bytes,
        timeout: Duration,
    ) -> Result<(), AppendIfError> {
        let expected = Expected {
            key: PartitionKey {
                topic_id: topic,
                partition,
            },
            leader_epoch: LeaderEpoch(leader_epoch),
            log_end: Offset(log_end),
        };
        let outcome = self.start_append_if(expected, batch.into(), timeout);
        outcome.recv_async().await.unwrap_or_else(|_| stopping())
    }

    #[inline(never)]
    fn start_append_if(
        &self,
        expected: Expected,
        batch: BytesMut,
        timeout: Duration,
    ) -> flume::Receiver<Result<(), AppendIfError>> {
        self.spawn(move |shard| {
            Box::pin(async move {
                let appended = shard.append_if(expected, batch, timeout);
                let outcome = executor::timeout(timeout, appended).await;
                outcome.unwrap_or_else(|_| {
                    let message = format!("the write was not committed within {timeout:?}");
                    Err(AppendIfError::Unknown(message))
                })
            })
        })
    }
}

impl Shard {
    async fn append_if(
        &self,
        expected: Expected,
        batch: BytesMut,
        timeout: Duration,
    ) -> Result<(), AppendIfError> {
        let rules = Inspect(|it| it.ingest(PRODUCE_VERSION, TimestampMs::now()));
        let ingest = self
            .mailbox()
            .call_one(rules, expected.key)
            .await
            .map_err(refusal)?;
        let ingested = workers::run(workers::Lane::Short, move || ingest.run(batch)).await;
        let call = AppendIf {
            deadline: monotonic_now().saturating_add(timeout),
        };
        self.mailbox()
            .call_one(call, (expected, ingested.map_err(refusal)?))
            .await
    }

    fn append_expected(
        &self,
        expected: Expected,
        ingested: Ingested,
    ) -> Result<AppendedBatch, AppendIfError> {
        let partition = self
            .peers()
            .writable(expected.key, false)
            .map_err(refusal)?;
        if partition.leader_epoch() != expected.leader_epoch
            || partition.log_end() != expected.log_end
        {
            return Err(AppendIfError::Conflict);
        }
        partition.check_in_sync().map_err(refusal)?;
        self.produce_path()
            .append(expected.key, partition, ingested, TimestampMs::now())
            .map_err(refusal)
    }
}

#[derive(Clone)]
struct AppendIf {
    deadline: Duration,
}

impl PartitionCall for AppendIf {
    const LANE: Lane = Lane::Client;
    type Receiver = Shard;
    type Item = (Expected, Ingested);
    type Reply = Result<(), AppendIfError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.0.key
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        let append = |(expected, ingested)| shard.append_expected(expected, ingested);
        let batches: Vec<_> = items.into_iter().map(append).collect();
        let shard = Rc::clone(shard);
        Box::pin(async move {
            let mut replies = Vec::with_capacity(batches.len());
            for batch in batches {
                replies.push(async { committed(&shard, batch?, self.deadline).await }.await);
            }
            replies
        })
    }

    fn stopping() -> Self::Reply {
        stopping()
    }
}

async fn committed(
    shard: &Rc<Shard>,
    batch: AppendedBatch,
    deadline: Duration,
) -> Result<(), AppendIfError> {
    let waited = shard
        .peers()
        .wait_for_commit(&batch.partition, batch.commit_wait(deadline));
    (waited.await).map_err(|error| AppendIfError::Unknown(error.to_string()))
}

fn stopping() -> Result<(), AppendIfError> {
    Err(AppendIfError::Unknown(PartitionError::Stopping.to_string()))
}

/// Converts an error that occurred before the append.
fn refusal(error: impl Into<PartitionError>) -> AppendIfError {
    match error.into() {
        PartitionError::NotLeader | PartitionError::NotHere => AppendIfError::Conflict,
        PartitionError::Records(RecordsError::TooLarge { .. })
        | PartitionError::LargerThanSegment { .. } => AppendIfError::TooLarge,
        error => AppendIfError::Refused(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::zip;

    use super::*;
    use crate::shard::testing::{Leader, NOW, batch_of, with_leader};
    use ringmain_io::ring::across_threads;
    use ringmain_protocol::batch::Compression;
    use ringmain_protocol::builder::BatchBuilder;

    async fn append(
        leader: &Leader,
        epoch: i32,
        end: i64,
        value: &[u8],
    ) -> Result<(), AppendIfError> {
        let batch = batch_of(BatchBuilder::new(NOW), &[value], Compression::None);
        let (topic, timeout) = (leader.key.topic_id, Duration::from_secs(60));
        across_threads(
            leader
                .handle
                .append_if(topic, 0, epoch, end, batch, timeout),
        )
        .await
    }

    #[test]
    fn a_batch_is_appended_only_in_its_epoch_and_at_its_offset() {
        with_leader(async |leader| {
            assert_eq!(append(&leader, 0, 0, b"a").await, Ok(()));
            assert_eq!(leader.partition.high_watermark(), Offset(1));
            for (epoch, end) in [(0, 0), (0, 2), (1, 1), (-1, 1)] {
                let outcome = append(&leader, epoch, end, b"b").await;
                assert_eq!(outcome, Err(AppendIfError::Conflict), "{epoch} {end}");
            }
            let outcome = append(&leader, 0, 1, &vec![0; 2 << 20]).await;
            assert_eq!(outcome, Err(AppendIfError::TooLarge));
            assert_eq!(leader.partition.log_end(), Offset(1));
        });
    }

    #[test]
    fn of_two_writers_at_one_offset_one_wins() {
        with_leader(async |leader| {
            let both = zip(append(&leader, 0, 0, b"a"), append(&leader, 0, 0, b"b"));
            let outcomes: [_; 2] = both.await.into();
            assert!(outcomes.contains(&Ok(())), "{outcomes:?}");
            assert!(
                outcomes.contains(&Err(AppendIfError::Conflict)),
                "{outcomes:?}"
            );
            assert_eq!(leader.partition.log_end(), Offset(1));
        });
    }
}

//! Writes one record and waits for all in-sync replicas, without a producer id or a thread.

use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiKey, ProduceRequest};

use super::error::is_retriable;
use super::partitioner::partition_of_key;
use super::produce_response::parse_produce_response;
use super::producer::OutgoingRecord;
use super::topics::{EARLIEST, topic_name};
use super::{ClientError, Cluster, TopicInfo};
use ringmain_protocol::batch::Compression;
use ringmain_protocol::builder::BatchBuilder;

impl Cluster {
    /// Returns the record's partition and offset. Never retries: a leader that reports a failure, even the loss of its
    /// leadership, may have stored the record.
    pub fn produce_one(
        &mut self,
        topic: &TopicInfo,
        record: &OutgoingRecord<'_>,
        timeout_ms: i32,
    ) -> Result<(i32, i64), ClientError> {
        let partition = choose_partition(topic, record);
        let mut batch = BatchBuilder::new(record.timestamp);
        batch.push(record.timestamp, record.key, record.value, record.headers);
        let batch = batch.build(Compression::None);
        Ok((
            partition,
            self.produce_batch(topic, partition, batch, timeout_ms)?,
        ))
    }

    /// Returns the batch's first offset. Like [`Cluster::produce_one`], never resends the batch.
    pub fn produce_batch(
        &mut self,
        topic: &TopicInfo,
        partition: i32,
        batch: Bytes,
        timeout_ms: i32,
    ) -> Result<i64, ClientError> {
        let data = PartitionProduceData::default()
            .with_index(partition)
            .with_records(Some(batch));
        let data = TopicProduceData::default()
            .with_name(topic_name(&topic.name))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_transactional_id(None)
            .with_acks(-1)
            .with_timeout_ms(timeout_ms)
            .with_topic_data(vec![data]);
        // Unlike Produce, ListOffsets can safely be retried until a new leader is ready.
        self.offsets(topic, &[partition], EARLIEST, false)?;
        let topic = self.topic(&topic.name)?;
        self.send_to_leader(&topic, partition, &request)
    }

    fn send_to_leader(
        &mut self,
        topic: &TopicInfo,
        partition: i32,
        request: &ProduceRequest,
    ) -> Result<i64, ClientError> {
        let no_leader = || ClientError::no_leader(&topic.name, partition);
        let found = topic.partitions.iter().find(|it| it.index == partition);
        let client = self.broker(
            found
                .and_then(|it| it.leader.as_deref())
                .ok_or_else(no_leader)?,
        )?;
        let version = client.version(ApiKey::Produce, 3, 12)?;
        let (results, _) =
            client.query(ApiKey::Produce, version, request, parse_produce_response)?;
        let result = results.into_iter().next().ok_or_else(no_leader)?;
        if result.error_code == 0 {
            return Ok(result.base_offset);
        }
        let message = result.wrong_record.and_then(|it| it.1).or(result.message);
        let place = format!("partition {partition} of `{}`", topic.name);
        let what = match is_retriable(result.error_code) {
            true => format!("the record may or may not be in {place}"),
            false => format!("cannot write to {place}"),
        };
        Err(ClientError::refused(
            what,
            result.error_code,
            message.as_deref(),
        ))
    }
}

/// Partitions by key, as Kafka's producer does. Without a key, picks any partition that has a leader.
fn choose_partition(topic: &TopicInfo, record: &OutgoingRecord<'_>) -> i32 {
    if let Some(partition) = record.partition {
        return partition;
    }
    let chosen = match record.key {
        Some(key) => topic
            .partitions
            .get(partition_of_key(key, topic.partitions.len())),
        None => {
            let led: Vec<_> = topic
                .partitions
                .iter()
                .filter(|it| it.leader.is_some())
                .collect();
            led.get(rand::random_range(0..led.len().max(1))).copied()
        }
    };
    chosen.map_or(0, |it| it.index)
}

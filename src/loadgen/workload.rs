//! The requests that producers repeat. All batches are encoded before the run, and every connection writes to all
//! partitions.

use std::collections::BTreeMap;

use bytes::Bytes;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};

use super::skew::RequestSelector;
use ringmain_base::TimestampMs;
use ringmain_base::units::show_bytes;
use ringmain_client::TopicInfo;
use ringmain_client::partitioner::partition_of_key;
use ringmain_protocol::batch::Compression;
use ringmain_protocol::builder::BatchBuilder;

/// A keyed load's distinct requests total about this size, and number at most `KEYED_REQUESTS_MAX`.
const KEYED_BYTES: usize = 16 << 20;
const KEYED_REQUESTS_MAX: usize = 16_384;

#[derive(Debug)]
pub struct Workload {
    pub topic: String,
    pub acks: i16,
    pub requests: Vec<Request>,
}

/// All requests of a workload have the same number of records.
#[derive(Debug)]
pub struct Request {
    pub partitions: Vec<i32>,
    batches: Payload,
    /// The total of all batches.
    pub bytes: u64,
}

#[derive(Debug)]
enum Payload {
    Same(Bytes),
    ByPartition(BTreeMap<i32, Bytes>),
}

impl Request {
    /// Empty for a partition that a keyed request does not have.
    pub fn batch(&self, partition: i32) -> Bytes {
        match &self.batches {
            Payload::Same(batch) => batch.clone(),
            Payload::ByPartition(batches) => batches.get(&partition).cloned().unwrap_or_default(),
        }
    }
}

/// The values of the records that fill one batch.
pub(super) struct Records {
    values: Vec<Vec<u8>>,
    /// The batch's uncompressed size.
    bytes: usize,
    time: TimestampMs,
    compression: Compression,
}

impl Records {
    /// Creates at least one record. With `keys`, reserves space for the longest key.
    pub fn new(
        record_size: u64,
        batch_bytes: u64,
        keys: Option<i32>,
        compression: Compression,
    ) -> Result<Self, String> {
        const BATCH_BYTES_MAX: u64 = 100 << 20;
        let largest = batch_bytes.max(record_size);
        if largest > BATCH_BYTES_MAX {
            return Err(format!(
                "batches of {} are beyond what brokers take; use at most {} for --batch-bytes and --record-size",
                show_bytes(largest),
                show_bytes(BATCH_BYTES_MAX)
            ));
        }
        let time = TimestampMs::now();
        let longest_key = keys.map(|keys| key(keys as usize - 1));
        let mut builder = BatchBuilder::new(time);
        let mut random = Xoshiro256PlusPlus::seed_from_u64(0);
        let header_bytes = builder.size_bytes();
        let mut values = Vec::new();
        loop {
            let value = record_value(record_size as usize, &mut random);
            builder.push(time, longest_key.as_deref(), Some(&value), &[]);
            values.push(value);
            let record_bytes = (builder.size_bytes() - header_bytes) / values.len();
            if (builder.size_bytes() + record_bytes + 4) as u64 > batch_bytes {
                return Ok(Self {
                    values,
                    bytes: builder.size_bytes(),
                    time,
                    compression,
                });
            }
        }
    }

    pub fn count(&self) -> u64 {
        self.values.len() as u64
    }

    /// One request per partition, each with the same batch for `batches` partitions, so that all get an equal share.
    /// A request stays with one leader, unless some leader has too few partitions for it.
    pub fn unkeyed_requests(
        &self,
        topic: &TopicInfo,
        batches: usize,
    ) -> Result<Vec<Request>, String> {
        if topic.partitions.len() < batches {
            return Err(format!(
                "the topic has {} partitions for requests of {batches} batches; use fewer --batches-per-request, or a topic of more --partitions",
                topic.partitions.len()
            ));
        }
        let mut builder = BatchBuilder::new(self.time);
        for value in &self.values {
            builder.push(self.time, None, Some(value), &[]);
        }
        let batch = builder.build(self.compression);
        let mut by_leader: BTreeMap<_, Vec<i32>> = BTreeMap::new();
        for partition in &topic.partitions {
            let led = by_leader.entry(&partition.leader).or_default();
            led.push(partition.index);
        }
        let mut groups: Vec<_> = by_leader.into_values().collect();
        if groups.iter().any(|group| group.len() < batches) {
            groups = vec![topic.partitions.iter().map(|it| it.index).collect()];
        }
        // Order by partition, so that the leaders alternate as they do in the topic.
        let mut requests = BTreeMap::new();
        for group in groups {
            for (turn, partition) in group.iter().enumerate() {
                let places = turn * batches..(turn + 1) * batches;
                let request = Request {
                    partitions: places.map(|at| group[at % group.len()]).collect(),
                    batches: Payload::Same(batch.clone()),
                    bytes: (batch.len() * batches) as u64,
                };
                requests.insert(*partition, request);
            }
        }
        Ok(requests.into_values().collect())
    }

    /// Requests that each have these records under keys drawn from `keys`, in the partitions that Kafka's producer
    /// would choose.
    pub fn keyed_requests(&self, partitions: usize, mut keys: RequestSelector) -> Vec<Request> {
        let request = |_| {
            let mut builders = BTreeMap::new();
            for value in &self.values {
                let key = key(keys.take());
                builders
                    .entry(partition_of_key(&key, partitions) as i32)
                    .or_insert_with(|| BatchBuilder::new(self.time))
                    .push(self.time, Some(&key), Some(value), &[]);
            }
            let batches: BTreeMap<i32, Bytes> = builders
                .into_iter()
                .map(|(partition, builder)| (partition, builder.build(self.compression)))
                .collect();
            Request {
                partitions: batches.keys().copied().collect(),
                bytes: batches.values().map(|batch| batch.len() as u64).sum(),
                batches: Payload::ByPartition(batches),
            }
        };
        let count = (KEYED_BYTES / self.bytes).clamp(2, KEYED_REQUESTS_MAX);
        (0..count).map(request).collect()
    }
}

fn key(number: usize) -> Vec<u8> {
    format!("key-{number}").into_bytes()
}

/// Returns text that compresses to about half its size: random digits between repeated words.
fn record_value(len: usize, random: &mut Xoshiro256PlusPlus) -> Vec<u8> {
    let mut value = Vec::with_capacity(len + 32);
    while value.len() < len {
        let reading = random.next_u64();
        value.extend_from_slice(format!("{{\"reading\":\"{reading:016x}\"}}").as_bytes());
    }
    value.truncate(len);
    value
}

//! The records that clients write, as the checks compare them.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;

use ringmain_base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, ProducerSession, TimestampMs};
use ringmain_io::disk::Extent;
use ringmain_io::sim::{AnyFile, AnyShared};
use ringmain_protocol::batch::{Attributes, BatchHeader, Compression};
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::contents::BatchContents;
use ringmain_protocol::marker::{EndMarker, TransactionResult};

pub const NO_PRODUCER: ProducerSession = ProducerSession {
    id: ProducerId::NONE,
    epoch: ProducerEpoch::NONE,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record {
    pub offset: Offset,
    pub epoch: LeaderEpoch,
    pub producer: ProducerSession,
    pub content: Content,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    Data {
        key: u64,
        value: Option<u64>,
        sequence: i32,
        transaction: Option<u64>,
    },
    Marker(TransactionResult),
    /// The hash of a coordinator's record. Only these have no headers.
    Internal(u64),
}

#[derive(Debug, Clone)]
pub struct Batch {
    pub producer: ProducerSession,
    pub sequence: i32,
    /// Its number in the ledger, which each record carries in a header.
    pub transaction: Option<u64>,
    /// For a batch that keeps its timestamp when it is retried. Otherwise it gets the time of each attempt.
    pub created: Option<TimestampMs>,
    pub compression: Compression,
    /// Keys and values. A record without a value is a tombstone.
    pub entries: Vec<(u64, Option<u64>)>,
}

impl Batch {
    pub fn plain(entries: Vec<(u64, Option<u64>)>) -> Self {
        Self {
            producer: NO_PRODUCER,
            sequence: -1,
            transaction: None,
            created: None,
            compression: Compression::None,
            entries,
        }
    }

    pub fn contents(&self) -> impl Iterator<Item = Content> {
        (self.sequence..)
            .zip(&self.entries)
            .map(|(sequence, &(key, value))| Content::Data {
                key,
                value,
                sequence,
                transaction: self.transaction,
            })
    }

    pub fn encode(&self, now: TimestampMs) -> Bytes {
        let now = self.created.unwrap_or(now);
        let attributes = self.transaction.map_or(0, |_| Attributes::TRANSACTIONAL);
        let mut builder = BatchBuilder::new(now)
            .producer(self.producer.id, self.producer.epoch, self.sequence)
            .attributes(attributes);
        let transaction = self.transaction.map(u64::to_be_bytes);
        for (key, value) in &self.entries {
            let value = value.map(|value| value.to_be_bytes().repeat(1 + value as usize % 16));
            builder.push(
                now,
                Some(&key.to_be_bytes()),
                value.as_deref(),
                &[("t", transaction.as_ref().map(|it| &it[..]))],
            );
        }
        builder.build(self.compression)
    }
}

/// Returns the records of whole batches, and the offset after the last batch.
pub fn decode(mut batches: Bytes) -> (Vec<Record>, Offset) {
    let number = |bytes: &[u8]| u64::from_be_bytes(*bytes.first_chunk().expect("eight bytes"));
    let (mut records, mut end) = (Vec::new(), Offset::ZERO);
    while !batches.is_empty() {
        let batch = BatchContents::read(&batches).expect("a log holds valid batches");
        let header = batch.header;
        for record in batch.records().map(Result::unwrap) {
            let content = if header.attributes.is_control() {
                Content::Marker(EndMarker::of(&batch).unwrap().expect("a marker").result)
            } else if record.headers.iter().next().is_none() {
                let hasher = BuildHasherDefault::<DefaultHasher>::default();
                Content::Internal(hasher.hash_one((record.key, record.value)))
            } else {
                Content::Data {
                    key: number(record.key.expect("a key")),
                    value: record.value.map(number),
                    sequence: header.base_sequence
                        + (record.offset.0 - header.base_offset.0) as i32,
                    transaction: record
                        .headers
                        .iter()
                        .find_map(|(_, value)| value.map(number)),
                }
            };
            records.push(Record {
                offset: record.offset,
                epoch: header.leader_epoch,
                producer: header.producer(),
                content,
            });
        }
        end = header
            .base_offset
            .plus(i64::from(header.last_offset_delta))
            .next();
        batches = batches.slice(header.total_bytes..);
    }
    (records, end)
}

/// Drops the part of a batch that a fetch may end with.
pub fn whole_batches(batches: Bytes) -> Bytes {
    let mut end = 0;
    while let Ok(header) = BatchHeader::parse(&batches[end..])
        && end + header.total_bytes <= batches.len()
    {
        end += header.total_bytes;
    }
    batches.slice(..end)
}

/// Like [`decode`], for what a replica returns.
pub async fn read(extents: Vec<Extent<AnyShared>>) -> (Vec<Record>, Offset) {
    let mut bytes = Vec::new();
    for extent in extents {
        bytes.extend_from_slice(&extent.bytes::<AnyFile>().await.expect("a log is readable"));
    }
    decode(bytes.into())
}

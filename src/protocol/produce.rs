//! Produce, versions 3 to 13: our own codec, so that record batches are neither copied nor parsed here. From version 13
//! topics are named by id (KIP-516).

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::frame::{RequestHeader, patch_length, put_response_header};
use super::leader_hints::LeaderHints;
use super::wire::{Reader, WireError, Writer};
use crate::records::RecordError;
use ringmain_base::{Offset, PartitionIndex, TimestampMs, TopicId};

const FLEXIBLE_FROM: i16 = 9;
const TOPIC_IDS_FROM: i16 = 13;

/// How a request names a topic: by name in older versions, by id in newer ones.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TopicRef {
    Name(String),
    Id(TopicId),
}

impl TopicRef {
    pub(super) fn read(
        reader: &mut Reader<'_>,
        flexible: bool,
        by_id: bool,
    ) -> Result<Self, WireError> {
        if by_id {
            Ok(Self::Id(TopicId(reader.read_uuid()?)))
        } else {
            Ok(Self::Name(reader.read_string_lossy(flexible)?.into_owned()))
        }
    }

    pub(super) fn write(&self, buffer: &mut BytesMut, flexible: bool) {
        match self {
            Self::Name(name) => buffer.put_string(name, flexible),
            Self::Id(id) => buffer.put_slice(id.0.as_bytes()),
        }
    }

    pub fn heap_bytes(&self) -> usize {
        match self {
            Self::Name(name) => name.capacity(),
            Self::Id(_) => 0,
        }
    }

    /// The minimum encoded size of a request's topic, in bytes: a length, and an empty array.
    pub(super) const BYTES_MIN: usize = 2;
}

#[derive(Debug, Default)]
pub struct ProduceRequest {
    pub transactional_id: Option<String>,
    pub acks: i16,
    pub timeout_ms: i32,
    pub topics: Vec<ProduceTopic>,
}

#[derive(Debug)]
pub struct ProduceTopic {
    pub topic: TopicRef,
    pub partitions: Vec<ProducePartition>,
}

#[derive(Debug)]
pub struct ProducePartition {
    pub index: PartitionIndex,
    /// The record batches, sliced from the frame; null counts as empty.
    pub records: BytesMut,
}

impl ProduceRequest {
    /// Decodes the request from a frame whose header has been parsed.
    pub fn decode(frame: BytesMut, header: &RequestHeader) -> Result<Self, WireError> {
        let mut request = Self::default();
        request.decode_from(frame, header, &mut Vec::new())?;
        Ok(request)
    }

    /// Like [`Self::decode`], reusing the memory of an earlier request.
    pub fn decode_from(
        &mut self,
        mut frame: BytesMut,
        header: &RequestHeader,
        ranges: &mut Vec<Range<usize>>,
    ) -> Result<(), WireError> {
        frame.advance(header.body_start.min(frame.len()));
        ranges.clear();
        self.read(&frame, header.api_version, ranges)?;
        // The ranges ascend: each batch is cut off the front of what is left.
        let mut cut_bytes = 0;
        let partitions = self.topics.iter_mut().flat_map(|it| &mut it.partitions);
        for (place, (partition, range)) in partitions.zip(&*ranges).enumerate() {
            frame.advance(range.start - cut_bytes);
            partition.records = match place + 1 == ranges.len() {
                true => std::mem::take(&mut frame),
                false => frame.split_to(range.len()),
            };
            partition.records.truncate(range.len());
            cut_bytes = range.end;
        }
        Ok(())
    }

    fn read(
        &mut self,
        body: &[u8],
        version: i16,
        ranges: &mut Vec<Range<usize>>,
    ) -> Result<(), WireError> {
        let flexible = version >= FLEXIBLE_FROM;
        let mut reader = Reader::new(body);
        self.transactional_id = reader
            .read_nullable_string_lossy(flexible)?
            .map(String::from);
        (self.acks, self.timeout_ms) = (reader.read_i16()?, reader.read_i32()?);
        let count = reader.read_count(flexible, TopicRef::BYTES_MIN)?;
        self.topics.truncate(count);
        for place in 0..count {
            if place == self.topics.len() {
                self.topics.push(ProduceTopic {
                    topic: TopicRef::Id(TopicId::ZERO),
                    partitions: Vec::new(),
                });
            }
            let ProduceTopic { topic, partitions } = &mut self.topics[place];
            match topic {
                TopicRef::Name(name) if version < TOPIC_IDS_FROM => {
                    (*reader.read_string_lossy(flexible)?).clone_into(name)
                }
                _ => *topic = TopicRef::read(&mut reader, flexible, version >= TOPIC_IDS_FROM)?,
            }
            partitions.clear();
            for _ in 0..reader.read_count(flexible, 5)? {
                let index = reader.read_i32()?;
                let len = reader.read_bytes_length(flexible)?.unwrap_or(0);
                let start = reader.position();
                reader.take(len)?;
                ranges.push(start..start + len);
                reader.skip_tagged_fields(flexible)?;
                partitions.push(ProducePartition {
                    index,
                    records: BytesMut::new(),
                });
            }
            reader.skip_tagged_fields(flexible)?;
        }
        reader.skip_tagged_fields(flexible)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProduceTopicResponse {
    pub topic: TopicRef,
    pub partitions: Vec<ProducePartitionResponse>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducePartitionResponse {
    pub index: PartitionIndex,
    pub error_code: i16,
    pub base_offset: Offset,
    pub log_append_time: TimestampMs,
    pub log_start_offset: Offset,
    pub record_errors: Vec<RecordError>,
    pub error_message: Option<String>,
}

/// Writes the whole response frame. `buffer` is scratch space.
pub fn encode_response(
    request: &RequestHeader,
    topics: &[ProduceTopicResponse],
    hints: &LeaderHints,
    throttle_ms: i32,
    buffer: &mut BytesMut,
) -> Bytes {
    const CURRENT_LEADER_TAG: u32 = 0;
    let mut places = 0..;
    let version = request.api_version;
    let flexible = version >= FLEXIBLE_FROM;
    buffer.clear();
    put_response_header(buffer, request);
    buffer.put_count(topics.len(), flexible);
    for topic in topics {
        topic.topic.write(buffer, flexible);
        buffer.put_count(topic.partitions.len(), flexible);
        for (partition, place) in topic.partitions.iter().zip(&mut places) {
            put_partition(buffer, partition, version);
            hints.put_leader(buffer, place, CURRENT_LEADER_TAG, flexible);
        }
        buffer.put_no_tags(flexible);
    }
    buffer.put_i32(throttle_ms);
    hints.put_endpoints(buffer, flexible);
    patch_length(buffer, 0);
    Bytes::copy_from_slice(buffer)
}

fn put_partition(buffer: &mut BytesMut, partition: &ProducePartitionResponse, version: i16) {
    let flexible = version >= FLEXIBLE_FROM;
    buffer.put_i32(partition.index);
    buffer.put_i16(partition.error_code);
    buffer.put_i64(partition.base_offset.0);
    buffer.put_i64(partition.log_append_time.0);
    if version >= 5 {
        buffer.put_i64(partition.log_start_offset.0);
    }
    if version >= 8 {
        buffer.put_count(partition.record_errors.len(), flexible);
        for error in &partition.record_errors {
            buffer.put_i32(error.batch_index);
            let own = Some(error.message).filter(|it| !it.is_empty());
            buffer.put_nullable_string(own.or(partition.error_message.as_deref()), flexible);
            buffer.put_no_tags(flexible);
        }
        buffer.put_nullable_string(partition.error_message.as_deref(), flexible);
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
    use kafka_protocol::messages::{self, TopicName, TransactionalId};
    use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;

    fn header(version: i16) -> RequestHeader {
        RequestHeader {
            api_key: 0,
            api_version: version,
            correlation_id: 5,
            client_id: None,
            body_start: 0,
        }
    }

    fn theirs(version: i16, records: &[Vec<u8>]) -> messages::ProduceRequest {
        let partitions = records.iter().zip(0..).map(|(records, index)| {
            PartitionProduceData::default()
                .with_index(index)
                .with_records(Some(Bytes::copy_from_slice(records)))
        });
        let mut topic = TopicProduceData::default().with_partition_data(partitions.collect());
        if version >= TOPIC_IDS_FROM {
            topic.topic_id = Uuid::from_u128(9);
        } else {
            topic.name = TopicName(StrBytes::from_static_str("a-topic"));
        }
        messages::ProduceRequest::default()
            .with_transactional_id(Some(TransactionalId(StrBytes::from_static_str("t"))))
            .with_acks(-1)
            .with_timeout_ms(1500)
            .with_topic_data(vec![topic.clone(), topic])
    }

    proptest! {
        #[test]
        fn requests_of_every_version_are_read_without_losing_a_byte(
            records in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..200), 0..4),
            version in 3_i16..=13,
        ) {
            let mut body = BytesMut::new();
            theirs(version, &records).encode(&mut body, version).unwrap();
            let request = ProduceRequest::decode(body, &header(version)).unwrap();
            prop_assert_eq!(request.acks, -1);
            prop_assert_eq!(request.timeout_ms, 1500);
            prop_assert_eq!(request.transactional_id.as_deref(), Some("t"));
            prop_assert_eq!(request.topics.len(), 2);
            for topic in &request.topics {
                let read: Vec<_> = topic.partitions.iter().map(|part| part.records.to_vec()).collect();
                prop_assert_eq!(&read, &records);
            }
        }

        #[test]
        fn responses_of_every_version_are_what_clients_read(version in 3_i16..=13, offset: i64) {
            let topic = match version {
                TOPIC_IDS_FROM.. => TopicRef::Id(TopicId(Uuid::from_u128(9))),
                _ => TopicRef::Name("a-topic".to_owned()),
            };
            let partition = ProducePartitionResponse {
                index: 3,
                error_code: 87,
                base_offset: Offset(offset),
                log_append_time: TimestampMs(-1),
                log_start_offset: Offset(2),
                record_errors: vec![RecordError { batch_index: 4, message: "no" }, RecordError::with_message_of_batch(5)],
                error_message: Some("all of it".to_owned()),
            };
            let response = [ProduceTopicResponse { topic, partitions: vec![partition] }];
            let mut bytes = encode_response(&header(version), &response, &LeaderHints::default(), 0, &mut BytesMut::new());
            prop_assert_eq!(bytes.get_i32() as usize, bytes.len());
            prop_assert_eq!(bytes.get_i32(), 5);
            if version >= FLEXIBLE_FROM {
                prop_assert_eq!(bytes.get_u8(), 0);
            }
            let read = messages::ProduceResponse::decode(&mut bytes, version).unwrap();
            prop_assert!(bytes.is_empty());
            let partition = &read.responses[0].partition_responses[0];
            prop_assert_eq!(partition.base_offset, offset);
            prop_assert_eq!(partition.error_code, 87);
            if version >= 8 {
                prop_assert_eq!(partition.record_errors[0].batch_index, 4);
                let messages = partition.record_errors.iter().map(|it| it.batch_index_error_message.as_deref());
                prop_assert_eq!(messages.collect::<Vec<_>>(), [Some("no"), Some("all of it")]);
                prop_assert_eq!(partition.error_message.as_deref(), Some("all of it"));
            }
        }

        #[test]
        fn no_body_makes_the_decoder_panic(body: Vec<u8>, version in 3_i16..=13) {
            let _ = ProduceRequest::decode(BytesMut::from(&body[..]), &header(version));
        }
    }
}

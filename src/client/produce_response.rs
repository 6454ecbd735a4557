//! Responses to Produce, versions 3 to 12, and to InitProducerId.

use super::responses::skip_throttle_time;
use ringmain_base::{ProducerEpoch, ProducerId};
use ringmain_protocol::wire::{Reader, WireError};

/// The result for one partition's batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducedPartition {
    pub partition: i32,
    pub error_code: i16,
    /// The offset of the batch's first record; -1 if the broker does not report it.
    pub base_offset: i64,
    /// The first invalid record's index in the batch, and its error message.
    pub(crate) wrong_record: Option<(i32, Option<String>)>,
    pub message: Option<String>,
}

/// Parses a response body, without the header. Also returns the throttle time in milliseconds.
pub fn parse_produce_response(
    body: &[u8],
    version: i16,
) -> Result<(Vec<ProducedPartition>, i32), WireError> {
    let flexible = version >= 9;
    let mut reader = Reader::of_response(body);
    let mut partitions = Vec::new();
    for _ in 0..reader.read_count(flexible, 2)? {
        reader.read_string(flexible)?;
        for _ in 0..reader.read_count(flexible, 22)? {
            partitions.push(read_partition(&mut reader, version)?);
        }
        reader.skip_tagged_fields(flexible)?;
    }
    Ok((partitions, reader.read_i32().unwrap_or(0)))
}

fn read_partition(reader: &mut Reader<'_>, version: i16) -> Result<ProducedPartition, WireError> {
    let flexible = version >= 9;
    let mut produced = ProducedPartition {
        partition: reader.read_i32()?,
        error_code: reader.read_i16()?,
        base_offset: reader.read_i64()?,
        wrong_record: None,
        message: None,
    };
    reader.read_i64()?; // log append time
    if version >= 5 {
        reader.read_i64()?; // log start offset
    }
    if version >= 8 {
        for _ in 0..reader.read_count(flexible, 5)? {
            let index = reader.read_i32()?;
            let message = reader.read_nullable_string(flexible)?;
            reader.skip_tagged_fields(flexible)?;
            if produced.wrong_record.is_none() {
                produced.wrong_record = Some((index, message.map(str::to_owned)));
            }
        }
        let message = reader.read_nullable_string(flexible)?;
        produced.message = message.map(str::to_owned);
    }
    reader.skip_tagged_fields(flexible)?;
    Ok(produced)
}

/// InitProducerId 0 to 4: error code, producer id and epoch.
pub(crate) fn read_producer_id(
    body: &[u8],
    version: i16,
) -> Result<(i16, ProducerId, ProducerEpoch), WireError> {
    let mut reader = skip_throttle_time(body, true)?;
    let code = reader.read_i16()?;
    let id = ProducerId(reader.read_i64()?);
    let epoch = ProducerEpoch(reader.read_i16()?);
    reader.skip_tagged_fields(version >= 2)?;
    Ok((code, id, epoch))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::messages::produce_response::{
        BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse,
    };
    use kafka_protocol::messages::{self, InitProducerIdResponse, ProduceResponse};
    use kafka_protocol::protocol::{Encodable, StrBytes};
    use proptest::prelude::*;

    use super::super::topics::topic_name;
    use super::*;

    #[test]
    fn responses_of_every_version_are_read() {
        for version in 3..=12 {
            let mut refused = PartitionProduceResponse::default()
                .with_index(1)
                .with_error_code(87)
                .with_base_offset(-1);
            if version >= 8 {
                let wrong = BatchIndexAndErrorMessage::default()
                    .with_batch_index(4)
                    .with_batch_index_error_message(Some(StrBytes::from_static_str("no key")));
                refused.record_errors = vec![wrong];
                refused.error_message = Some(StrBytes::from_static_str("one is wrong"));
            }
            let taken = PartitionProduceResponse::default().with_base_offset(70);
            let topic = TopicProduceResponse::default()
                .with_name(topic_name("a-topic"))
                .with_partition_responses(vec![taken, refused]);
            let response = ProduceResponse::default().with_responses(vec![topic]);
            let mut body = BytesMut::new();
            response.encode(&mut body, version).unwrap();
            let (partitions, _) = parse_produce_response(&body, version).unwrap();
            assert_eq!(partitions[0].base_offset, 70, "version {version}");
            assert_eq!(partitions[1].error_code, 87, "version {version}");
            let wrong = (version >= 8).then(|| (4, Some("no key".to_owned())));
            assert_eq!(partitions[1].wrong_record, wrong, "version {version}");
        }
    }

    #[test]
    fn producer_ids_of_every_version_are_read() {
        let response = InitProducerIdResponse::default()
            .with_producer_id(messages::ProducerId(7))
            .with_producer_epoch(2);
        for version in 0..=4 {
            let mut body = BytesMut::new();
            response.encode(&mut body, version).unwrap();
            let read = read_producer_id(&body, version).unwrap();
            assert_eq!(read, (0, ProducerId(7), ProducerEpoch(2)));
        }
    }

    proptest! {
        #[test]
        fn no_bytes_make_a_reader_panic(body: Vec<u8>, version in 3_i16..=12) {
            let _ = parse_produce_response(&body, version);
            let _ = read_producer_id(&body, version);
        }
    }
}

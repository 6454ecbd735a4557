//! Responses to Fetch, versions 4 to 13, read down to record batches.

use std::ops::Range;

use bytes::Bytes;

use ringmain_base::TopicId;
use ringmain_protocol::batch::LOG_OVERHEAD_BYTES;
use ringmain_protocol::wire::{Reader, WireError};

const FLEXIBLE_FROM: i16 = 12;
pub(crate) const TOPIC_IDS_FROM: i16 = 13;
/// The last version that followers refuse. With a later one, a client that names no leader epoch would stay with a
/// former leader, which lags.
pub const LEADER_FETCH_VERSION: i16 = 10;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ParsedFetch {
    /// The top-level error code, or 0.
    pub error_code: i16,
    pub partitions: Vec<FetchedPartition>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedPartition {
    pub partition: i32,
    pub error_code: i16,
    /// Producer id and first offset of each aborted transaction that the records touch.
    pub aborted: Vec<(i64, i64)>,
    /// Where the record batches lie in the response's body.
    pub records: Range<usize>,
}

/// The top-level fields of a response.
#[derive(Debug, Clone, Copy)]
pub struct FetchHead {
    pub throttle_ms: i32,
    pub error_code: i16,
    /// 0 without a session.
    pub session_id: i32,
}

/// A fetched partition's topic and log offsets.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FetchedFrom<'a> {
    /// Empty in the versions with topic ids. In the other versions, `topic_id` is zero.
    pub topic: &'a str,
    pub topic_id: TopicId,
    pub high_watermark: i64,
    pub log_start: i64,
}

/// Parses a response body, without the header.
pub fn parse_fetch_response(body: &[u8], version: i16) -> Result<ParsedFetch, WireError> {
    let mut partitions = Vec::new();
    let head = read_fetch_with(body, version, |_, partition| partitions.push(partition))?;
    Ok(ParsedFetch {
        error_code: head.error_code,
        partitions,
    })
}

/// Passes each partition to the callback, in response order.
pub(crate) fn read_fetch_with<'a>(
    body: &'a [u8],
    version: i16,
    mut take: impl FnMut(FetchedFrom<'a>, FetchedPartition),
) -> Result<FetchHead, WireError> {
    let flexible = version >= FLEXIBLE_FROM;
    let mut reader = Reader::of_response(body);
    let throttle_ms = reader.read_i32()?;
    let (error_code, session_id) = match version {
        7.. => (reader.read_i16()?, reader.read_i32()?),
        _ => (0, 0),
    };
    for _ in 0..reader.read_count(flexible, 2)? {
        let mut from = FetchedFrom::default();
        match version >= TOPIC_IDS_FROM {
            true => from.topic_id = TopicId(reader.read_uuid()?),
            false => from.topic = reader.read_string(flexible)?,
        }
        for _ in 0..reader.read_count(flexible, 22)? {
            let partition = read_partition(&mut reader, version, &mut from)?;
            take(from, partition);
        }
        reader.skip_tagged_fields(flexible)?;
    }
    Ok(FetchHead {
        throttle_ms,
        error_code,
        session_id,
    })
}

fn read_partition(
    reader: &mut Reader<'_>,
    version: i16,
    from: &mut FetchedFrom<'_>,
) -> Result<FetchedPartition, WireError> {
    let flexible = version >= FLEXIBLE_FROM;
    let partition = reader.read_i32()?;
    let error_code = reader.read_i16()?;
    from.high_watermark = reader.read_i64()?;
    reader.read_i64()?; // last stable offset
    if version >= 5 {
        from.log_start = reader.read_i64()?;
    }
    let mut aborted = Vec::new();
    for _ in 0..reader.read_count(flexible, 16)? {
        aborted.push((reader.read_i64()?, reader.read_i64()?));
        reader.skip_tagged_fields(flexible)?;
    }
    if version >= 11 {
        reader.read_i32()?; // preferred read replica
    }
    let len = reader.read_bytes_length(flexible)?.unwrap_or(0);
    let start = reader.position();
    reader.take(len)?;
    reader.skip_tagged_fields(flexible)?;
    Ok(FetchedPartition {
        partition,
        error_code,
        aborted,
        records: start..start + len,
    })
}

/// Splits records into whole batches. Drops a partial batch at the end, which brokers may send (KIP-74).
pub fn whole_batches(mut records: Bytes) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || {
        let length = records.get(8..LOG_OVERHEAD_BYTES)?.try_into().ok()?;
        let length = usize::try_from(i32::from_be_bytes(length)).ok()?;
        let total = length.checked_add(LOG_OVERHEAD_BYTES)?;
        (total <= records.len()).then(|| records.split_to(total))
    })
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::messages::fetch_response::{
        AbortedTransaction, FetchableTopicResponse, PartitionData,
    };
    use kafka_protocol::messages::{FetchResponse, ProducerId};
    use kafka_protocol::protocol::Encodable;
    use proptest::prelude::*;

    use super::super::topics::topic_name;
    use super::*;

    #[test]
    fn records_and_aborted_transactions_of_every_version_are_found() {
        let aborted = AbortedTransaction::default()
            .with_producer_id(ProducerId(8))
            .with_first_offset(5);
        let partition = PartitionData::default()
            .with_partition_index(3)
            .with_aborted_transactions(Some(vec![aborted]))
            .with_records(Some(Bytes::from_static(b"records")));
        let empty = PartitionData::default()
            .with_partition_index(4)
            .with_error_code(1);
        let topic = FetchableTopicResponse::default()
            .with_topic(topic_name("a-topic"))
            .with_partitions(vec![partition, empty]);
        let response = FetchResponse::default().with_responses(vec![topic]);
        for version in 4..=12 {
            let mut body = BytesMut::new();
            response.encode(&mut body, version).unwrap();
            let answer = parse_fetch_response(&body, version).unwrap();
            let [first, second] = &answer.partitions[..] else {
                panic!("version {version}: {answer:?}");
            };
            assert_eq!(&body[first.records.clone()], b"records");
            assert_eq!(first.aborted, [(8, 5)], "version {version}");
            assert_eq!((second.partition, second.error_code), (4, 1));
            assert!(second.records.is_empty());
        }
    }

    #[test]
    fn a_partial_batch_is_dropped() {
        let mut records = vec![0; 20];
        records[11] = 8;
        records.extend_from_slice(&[0; 13]);
        records[31] = 2;
        let lens = |records: Vec<u8>| -> Vec<usize> {
            whole_batches(records.into()).map(|it| it.len()).collect()
        };
        assert_eq!(lens(records.clone()), [20]);
        records.push(0);
        assert_eq!(lens(records.clone()), [20, 14]);
        records[8] = 0xff;
        assert_eq!(lens(records), [0_usize; 0]);
    }

    proptest! {
        #[test]
        fn no_bytes_make_the_reader_panic(body: Vec<u8>, version in 4_i16..=12) {
            let _ = parse_fetch_response(&body, version);
            whole_batches(body.into()).for_each(drop);
        }
    }
}

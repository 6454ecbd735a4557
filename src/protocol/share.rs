//! ShareFetch and ShareAcknowledge, versions 1 and 2 (KIP-932, KIP-1206, KIP-1222). All are flexible. ShareAcknowledge
//! is a ShareFetch without the fetch fields, so both use the same types.

pub mod member;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError::NotLeaderOrFollower;
use kafka_protocol::messages::ApiKey;

use super::frame::{RequestHeader, ResponseFrame, patch_length};
use super::leader_hints::LeaderHints;
use super::wire::{Reader, WireError, Writer};
use ringmain_base::{Offset, PartitionIndex, TopicId};

/// The member epochs that join and leave.
pub const JOINS: i32 = 0;
pub const LEAVES: i32 = -1;

/// The session epochs that open and close a share session.
pub const OPENS_SESSION: i32 = 0;
pub const CLOSES_SESSION: i32 = -1;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareRequest {
    pub group: Option<String>,
    pub member: Option<String>,
    pub session_epoch: i32,
    /// `None` in a ShareAcknowledge.
    pub limits: Option<FetchLimits>,
    pub has_renewals: bool,
    pub partitions: Vec<(TopicId, PartitionIndex, Vec<AcknowledgementBatch>)>,
    pub forgotten: Vec<(TopicId, PartitionIndex)>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FetchLimits {
    pub wait_ms_max: i32,
    pub bytes_min: i32,
    pub bytes_max: i32,
    pub records_max: i32,
    /// 0 rounds `records_max` up to whole batches; 1 does not.
    pub acquire_mode: i8,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcknowledgementBatch {
    pub first: Offset,
    pub last: Offset,
    /// One type for all offsets, or one per offset.
    pub types: Vec<i8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The offset has no record.
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

/// Offsets from `first` through `last`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acknowledgement {
    pub first: Offset,
    pub last: Offset,
    pub kind: AcknowledgeType,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcquiredRange {
    pub first: Offset,
    pub last: Offset,
    pub delivery_count: i16,
}

impl AcquiredRange {
    pub fn count(&self) -> i64 {
        self.last.0 - self.first.0 + 1
    }
}

impl ShareRequest {
    pub fn decode(body: &[u8], api: ApiKey, version: i16) -> Result<Self, WireError> {
        let reader = &mut Reader::new(body);
        let mut request = Self {
            group: reader.read_nullable_string_lossy(true)?.map(String::from),
            member: reader.read_nullable_string_lossy(true)?.map(String::from),
            session_epoch: reader.read_i32()?,
            ..Self::default()
        };
        if api == ApiKey::ShareFetch {
            let mut limits = FetchLimits {
                wait_ms_max: reader.read_i32()?,
                bytes_min: reader.read_i32()?,
                bytes_max: reader.read_i32()?,
                records_max: reader.read_i32()?,
                acquire_mode: 0,
            };
            // BatchSize says how Kafka groups its locks, which no client can see.
            reader.read_i32()?;
            if version >= 2 {
                limits.acquire_mode = reader.read_i8()?;
            }
            request.limits = Some(limits);
        }
        request.has_renewals = version >= 2 && reader.read_bool()?;
        for _ in 0..reader.read_count(true, 18)? {
            let topic = TopicId(reader.read_uuid()?);
            for _ in 0..reader.read_count(true, 6)? {
                let partition = reader.read_i32()?;
                let batches = (0..reader.read_count(true, 18)?).map(|_| read_batch(reader));
                (request.partitions).push((topic, partition, batches.collect::<Result<_, _>>()?));
                reader.skip_tagged_fields(true)?;
            }
            reader.skip_tagged_fields(true)?;
        }
        if api == ApiKey::ShareFetch {
            for _ in 0..reader.read_count(true, 18)? {
                let topic = TopicId(reader.read_uuid()?);
                for _ in 0..reader.read_count(true, 4)? {
                    request.forgotten.push((topic, reader.read_i32()?));
                }
                reader.skip_tagged_fields(true)?;
            }
        }
        reader.skip_tagged_fields(true)?;
        Ok(request)
    }
}

fn read_batch(reader: &mut Reader<'_>) -> Result<AcknowledgementBatch, WireError> {
    let (first, last) = (Offset(reader.read_i64()?), Offset(reader.read_i64()?));
    let count = reader.read_count(true, 1)?;
    let types = reader.take(count)?.iter().map(|it| *it as i8).collect();
    reader.skip_tagged_fields(true)?;
    Ok(AcknowledgementBatch { first, last, types })
}

/// One partition's batches as ranges of one type each.
///
/// # Errors
/// The reason for INVALID_REQUEST.
pub fn acknowledgements(
    batches: &[AcknowledgementBatch],
    has_renewals: bool,
) -> Result<Vec<Acknowledgement>, &'static str> {
    let mut ranges: Vec<Acknowledgement> = Vec::new();
    for batch in batches {
        if batch.first > batch.last
            || batch.first < ranges.last().map_or(Offset::ZERO, |it| it.last)
        {
            return Err("Acknowledgement batches must ascend and must not overlap.");
        }
        let count = batch.types.len() as u64;
        if count != 1 && count != batch.last.0.abs_diff(batch.first.0) + 1 {
            return Err("An acknowledgement batch needs one type, or one for each offset.");
        }
        let mut first = batch.first;
        for same in batch.types.chunk_by(|a, b| a == b) {
            let kind = match same[0] {
                0 => AcknowledgeType::Gap,
                1 => AcknowledgeType::Accept,
                2 => AcknowledgeType::Release,
                3 => AcknowledgeType::Reject,
                4 if has_renewals => AcknowledgeType::Renew,
                _ => {
                    return Err("An acknowledge type is unknown, or a renewal without IsRenewAck.");
                }
            };
            let last = match count {
                1 => batch.last,
                _ => first.plus(same.len() as i64 - 1),
            };
            ranges.push(Acknowledgement { first, last, kind });
            first = last.next();
        }
    }
    Ok(ranges)
}

/// An error code and its message. The default is success.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    pub code: i16,
    pub message: Option<String>,
}

#[derive(Debug, Default)]
pub struct ShareResponse {
    pub status: Status,
    pub lock_ms: i32,
    /// A topic's partitions are adjacent.
    pub partitions: Vec<(TopicId, PartitionIndex, PartitionResponse)>,
    pub hints: LeaderHints,
}

#[derive(Debug, Default)]
pub struct PartitionResponse {
    pub fetch: Status,
    pub acknowledge: Status,
    /// Whole batches.
    pub records: Vec<Bytes>,
    pub acquired: Vec<AcquiredRange>,
}

impl ShareResponse {
    /// The frame in pieces. Records are not copied.
    pub fn encode(&self, header: &RequestHeader) -> Vec<Bytes> {
        let is_fetch = header.api_key == ApiKey::ShareFetch as i16;
        let mut out = ResponseFrame::start(header).buffer;
        out.put_i32(0);
        put_status(&mut out, &self.status);
        if is_fetch || header.api_version >= 2 {
            out.put_i32(self.lock_ms);
        }
        let topics = || self.partitions.chunk_by(|a, b| a.0 == b.0);
        out.put_count(topics().count(), true);
        // The length is written last, so the start stays mutable.
        let mut head = out.split();
        let (mut pieces, mut place) = (vec![Bytes::new()], 0);
        for topic in topics() {
            out.put_slice(topic[0].0.0.as_bytes());
            out.put_count(topic.len(), true);
            for (_, index, partition) in topic {
                out.put_i32(*index);
                if is_fetch {
                    put_status(&mut out, &partition.fetch);
                }
                put_status(&mut out, &partition.acknowledge);
                let leader = self.hints.leaders.get(&place);
                // Clients read the current leader only after an error. Kafka leaves it at zero otherwise.
                let none = if [partition.fetch.code, partition.acknowledge.code]
                    .contains(&NotLeaderOrFollower.code())
                {
                    -1
                } else {
                    0
                };
                out.put_i32(leader.map_or(none, |(node, _)| node.0));
                out.put_i32(leader.map_or(none, |(_, epoch)| epoch.0));
                out.put_no_tags(true);
                if is_fetch {
                    out.put_count(partition.records.iter().map(Bytes::len).sum(), true);
                    if !partition.records.is_empty() {
                        pieces.push(out.split().freeze());
                        pieces.extend_from_slice(&partition.records);
                    }
                    out.put_count(partition.acquired.len(), true);
                    for range in &partition.acquired {
                        out.put_i64(range.first.0);
                        out.put_i64(range.last.0);
                        out.put_i16(range.delivery_count);
                        out.put_no_tags(true);
                    }
                }
                out.put_no_tags(true);
                place += 1;
            }
            out.put_no_tags(true);
        }
        self.hints.put_endpoint_array(&mut out);
        out.put_no_tags(true);
        pieces.push(out.freeze());
        patch_length(&mut head, pieces.iter().map(Bytes::len).sum());
        pieces[0] = head.freeze();
        pieces
    }
}

fn put_status(out: &mut BytesMut, status: &Status) {
    out.put_i16(status.code);
    out.put_nullable_string(status.message.as_deref(), true);
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{
        GroupId, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
        share_fetch_request as theirs,
    };
    use kafka_protocol::protocol::{Decodable, Encodable};
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;

    const TOPIC: TopicId = TopicId(Uuid::from_u128(7));

    fn batch(first: i64, last: i64, types: &[i8]) -> AcknowledgementBatch {
        AcknowledgementBatch {
            first: Offset(first),
            last: Offset(last),
            types: types.to_vec(),
        }
    }

    #[test]
    fn a_request_of_another_codec_is_read_in_both_versions() {
        let acknowledged = theirs::AcknowledgementBatch::default()
            .with_first_offset(3)
            .with_last_offset(4)
            .with_acknowledge_types(vec![1, 2]);
        let partition = theirs::FetchPartition::default()
            .with_partition_index(5)
            .with_acknowledgement_batches(vec![acknowledged]);
        let topic = theirs::FetchTopic::default().with_topic_id(TOPIC.0);
        let forgotten = theirs::ForgottenTopic::default().with_topic_id(TOPIC.0);
        let mut body = Vec::new();
        ShareFetchRequest::default()
            .with_group_id(Some(GroupId("g".into())))
            .with_member_id(Some("m".into()))
            .with_max_records(9)
            .with_topics(vec![topic.with_partitions(vec![partition])])
            .with_forgotten_topics_data(vec![forgotten.with_partitions(vec![6])])
            .encode(&mut body, 1)
            .unwrap();
        let first = ShareRequest::decode(&body, ApiKey::ShareFetch, 1).unwrap();
        assert_eq!(first.partitions, [(TOPIC, 5, vec![batch(3, 4, &[1, 2])])]);
        assert_eq!(first.forgotten, [(TOPIC, 6)]);
        assert_eq!(first.limits.unwrap().records_max, 9);
        // After the two ids and six numbers.
        body.splice(28..28, [1, 1]);
        let second = ShareRequest::decode(&body, ApiKey::ShareFetch, 2).unwrap();
        assert!(second.has_renewals && second.limits.unwrap().acquire_mode == 1);
        assert_eq!(second.partitions, first.partitions);
    }

    #[test]
    fn another_codec_reads_both_responses() {
        let partition = PartitionResponse {
            acknowledge: Status {
                code: 121,
                message: Some("no".to_owned()),
            },
            records: vec![Bytes::from("ab"), Bytes::from("c")],
            acquired: vec![AcquiredRange {
                first: Offset(1),
                last: Offset(2),
                delivery_count: 3,
            }],
            ..PartitionResponse::default()
        };
        let response = ShareResponse {
            lock_ms: 30,
            partitions: vec![
                (TOPIC, 0, partition),
                (TOPIC, 1, PartitionResponse::default()),
            ],
            ..ShareResponse::default()
        };
        let body = |api: ApiKey| {
            let header = RequestHeader::anonymous(api as i16, 1, 0);
            let frame = Bytes::from(response.encode(&header).concat());
            assert_eq!(frame[..4], (frame.len() as u32 - 4).to_be_bytes());
            frame.slice(9..)
        };
        let fetched = ShareFetchResponse::decode(&mut body(ApiKey::ShareFetch), 1).unwrap();
        let partition = &fetched.responses[0].partitions[0];
        assert_eq!(
            (
                fetched.acquisition_lock_timeout_ms,
                partition.acknowledge_error_code
            ),
            (30, 121)
        );
        assert_eq!(partition.records.as_deref(), Some(&b"abc"[..]));
        assert_eq!(partition.acquired_records[0].delivery_count, 3);
        let acknowledged = ShareAcknowledgeResponse::decode(&mut body(ApiKey::ShareAcknowledge), 1);
        let partitions = &acknowledged.unwrap().responses[0].partitions;
        assert_eq!(
            [partitions[0].error_code, partitions[1].error_code],
            [121, 0]
        );
    }

    #[test]
    fn malformed_acknowledgements_are_refused() {
        for batches in [
            vec![batch(2, 1, &[1])],
            vec![batch(-1, 1, &[1])],
            vec![batch(0, 5, &[1]), batch(4, 6, &[1])],
            vec![batch(0, 0, &[])],
            vec![batch(0, 2, &[1, 1])],
            vec![batch(0, 0, &[4])],
            vec![batch(0, i64::MAX, &[5])],
        ] {
            assert!(acknowledgements(&batches, false).is_err(), "{batches:?}");
        }
        let ranges = acknowledgements(&[batch(0, 2, &[1, 1, 4]), batch(3, 9, &[3])], true).unwrap();
        let ranges: Vec<_> = ranges
            .iter()
            .map(|it| (it.first.0, it.last.0, it.kind as i8))
            .collect();
        assert_eq!(ranges, [(0, 1, 1), (2, 2, 4), (3, 9, 3)]);
    }

    proptest! {
        #[test]
        fn no_body_makes_the_decoder_panic(body: Vec<u8>, version in 1_i16..=2) {
            let _ = ShareRequest::decode(&body, ApiKey::ShareFetch, version);
            let _ = ShareRequest::decode(&body, ApiKey::ShareAcknowledge, version);
        }
    }
}

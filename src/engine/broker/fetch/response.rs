//! Assembles a fetch response from extents, and records in the session what was sent.

use std::collections::BTreeMap;

use super::fetch_session::{
    FetchOutcome, FetchPartition, Session, SessionError, TOPIC_ID_VERSION_MIN,
};
use super::part::Found;
use super::{Fetch, Part};
use crate::broker::dispatch::BrokerOutcome;
use crate::broker::errors::{ResponseError, session_code};
use crate::broker::redirects::Redirects;
use crate::net::{Outcome, Reply, ReplyCharge};
use crate::partition::consumers::watch_set::Status;
use crate::partition::flaw;
use crate::partition::state::Isolation;
use crate::shard::messages::{SharedExtent, SharedFile};
use ringmain_base::{Offset, TimestampMs};
use ringmain_io::disk::Extent;
use ringmain_observability::request_log::Refused;
use ringmain_observability::request_trace::RequestTrace;
use ringmain_protocol::fetch::{
    FetchPartitionResponse, FetchResponse, FetchTopicResponse, Piece, TopicRef, encode_response,
};
use ringmain_protocol::frame::RequestHeader;
use ringmain_protocol::leader_hints::{FETCH_HINTS_FROM, LeaderHints};

type Topics = Vec<FetchTopicResponse<Vec<SharedExtent>>>;

impl Fetch {
    pub(super) fn respond(
        mut self,
        header: &RequestHeader,
        mut parts: Vec<Part>,
        charge: &ReplyCharge,
    ) -> Result<BrokerOutcome, SessionError> {
        let (is_incremental, isolation) = (self.open.is_incremental(), self.access.isolation);
        self.with_session(|session| {
            if !is_incremental {
                parts = with_quiet(session, std::mem::take(&mut parts), isolation);
            }
            parts.retain(|part| update_for_response(session, part, is_incremental));
        })?;
        self.count_traffic(&parts, charge);
        let (mut read_replicas, mut diverging_epochs) = (BTreeMap::new(), BTreeMap::new());
        for (place, part) in parts.iter().enumerate() {
            if let Some(node) = part.preferred_replica {
                read_replicas.insert(place, node);
            } else if let Some(common) = part.diverging_epoch() {
                diverging_epochs.insert(place, (common.epoch, common.end_offset));
            }
        }
        let checks = parts.iter_mut().filter_map(Part::take_check).collect();
        let version = header.api_version;
        let topics = self.with_session(|it| by_topic(it, parts, version, charge.trace()))?;
        let broker = &self.broker;
        let (session_id, without_id) =
            (broker.fetch_sessions.borrow_mut()).close(self.open, TimestampMs::now(), rand::random);
        match without_id {
            Some(session) => {
                let cores = broker.shard.connection_cores();
                broker
                    .sessionless_cache
                    .keep(charge.usage(), session, cores);
            }
            None => broker.record_fetch_session(charge.usage(), session_id),
        }
        let codes = topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|it| (&topic.topic, it.partition, it.error_code))
        });
        let hints = (version >= FETCH_HINTS_FROM).then(|| Redirects::new(broker).hints(codes));
        let hints = LeaderHints {
            read_replicas,
            diverging_epochs,
            ..hints.unwrap_or_default()
        };
        let response = FetchResponse {
            error_code: 0,
            session_id,
            topics,
        };
        Ok(Outcome::Reply(Reply {
            checks,
            ..reply_of(header, response, &hints)
        }))
    }

    /// Counted here and not on the owners, because their reads may be left out of the response.
    fn count_traffic(&self, parts: &[Part], charge: &ReplyCharge) {
        let shard = self.broker.shard();
        let delivered = parts.iter().filter(|it| it.bytes() > 0);
        let delivered = delivered.filter_map(|it| Some((it.item?.key, it.read()?)));
        for (key, found) in delivered.clone() {
            shard.replicas().count_traffic(key, |traffic| {
                traffic.out_bytes += found.bytes;
                traffic.out_records += found.records;
            });
            let extents = found.extents.iter();
            let in_memory = extents.filter(|it| matches!(it, Extent::Memory(_)));
            (shard.metrics()).count_fetched_from_memory(in_memory.map(Extent::len).sum());
        }
        let bytes = delivered.map(|(key, found)| (key, found.bytes));
        self.broker.count_usage(charge.usage(), bytes);
    }
}

/// A full response also includes the partitions that were not due.
fn with_quiet(session: &Session, due: Vec<Part>, isolation: Isolation) -> Vec<Part> {
    let mut due = due.into_iter().peekable();
    let part = |slot| {
        let quiet = || Part::of(session, slot, isolation);
        due.next_if(|it| it.slot == slot).unwrap_or_else(quiet)
    };
    session.in_order().into_iter().map(part).collect()
}

/// Returns whether the response includes the partition.
fn update_for_response(session: &mut Session, part: &Part, is_incremental: bool) -> bool {
    let info = part.read().map(|it| it.info);
    let outcome = FetchOutcome {
        high_watermark: info.map_or(Offset::UNKNOWN, |it| it.high_watermark),
        log_start_offset: info.map_or(Offset::UNKNOWN, |it| it.log_start_offset),
        has_records: part.bytes() > 0,
        has_error: info.is_none(),
        has_preferred_replica: part.preferred_replica.is_some(),
        has_diverging_epoch: part.diverging_epoch().is_some(),
    };
    let stays_here = session.partitions[part.slot].stays_here();
    if stays_here && info.map(Status::Quiet) == Some(part.status(session)) {
        session.watch.settle(part.slot);
    }
    session.update_for_response(part.slot, &outcome, is_incremental)
}

/// Groups adjacent partitions of the same topic under one topic entry.
fn by_topic(session: &Session, parts: Vec<Part>, version: i16, trace: &RequestTrace) -> Topics {
    let mut topics = Topics::new();
    for part in parts {
        let partition = &session.partitions[part.slot].request;
        debug_assert!(part.found.is_some(), "its owner was not asked");
        let found = (part.found).unwrap_or(Err(ResponseError::NotLeaderOrFollower));
        let response = partition_response(partition, found.map_err(|it| code_for(version, it)));
        trace.error_of(response.error_code, || Refused {
            topic: partition.topic.as_deref().map(str::to_owned),
            partition: Some(partition.partition),
            reason: None,
        });
        let name = partition.topic.as_deref().unwrap_or_default();
        let last = topics.last_mut().filter(|last| match &last.topic {
            TopicRef::Id(id) => *id == partition.topic_id,
            TopicRef::Name(last) => last == name,
        });
        match last {
            Some(last) => last.partitions.push(response),
            None => topics.push(FetchTopicResponse {
                topic: match version >= TOPIC_ID_VERSION_MIN {
                    true => TopicRef::Id(partition.topic_id),
                    false => TopicRef::Name(name.to_owned()),
                },
                partitions: vec![response],
            }),
        }
    }
    topics
}

pub(super) fn refused(
    header: &RequestHeader,
    error: SessionError,
    trace: &RequestTrace,
) -> BrokerOutcome {
    trace.error(session_code(&error).code());
    let response: FetchResponse<Vec<SharedExtent>> = FetchResponse {
        error_code: session_code(&error).code(),
        session_id: 0,
        topics: Vec::new(),
    };
    Outcome::Reply(reply_of(header, response, &LeaderHints::default()))
}

fn partition_response(
    partition: &FetchPartition,
    found: Found,
) -> FetchPartitionResponse<Vec<SharedExtent>> {
    match found {
        Ok(read) => FetchPartitionResponse {
            partition: partition.partition,
            error_code: 0,
            high_watermark: read.info.high_watermark,
            last_stable_offset: read.info.last_stable_offset,
            log_start_offset: read.info.log_start_offset,
            aborted: read
                .aborted
                .filter(|_| !flaw!(AbortedNotListed))
                .map(|aborted| {
                    let pairs = aborted
                        .iter()
                        .map(|one| (one.producer_id, one.first_offset));
                    pairs.collect()
                }),
            record_bytes: usize::try_from(read.bytes).unwrap_or(usize::MAX),
            records: read.extents,
        },
        Err(code) => FetchPartitionResponse {
            partition: partition.partition,
            error_code: code.code(),
            high_watermark: Offset::UNKNOWN,
            last_stable_offset: Offset::UNKNOWN,
            log_start_offset: Offset::UNKNOWN,
            // Kafka distinguishes null from empty: a partition that was not read has an empty list.
            aborted: is_refused_unread(code).then(Vec::new),
            record_bytes: 0,
            records: Vec::new(),
        },
    }
}

/// Up to version 5, clients do not know KAFKA_STORAGE_ERROR, and would not retry.
fn code_for(version: i16, code: ResponseError) -> ResponseError {
    match code {
        ResponseError::KafkaStorageError if version <= 5 => ResponseError::NotLeaderOrFollower,
        _ => code,
    }
}

fn is_refused_unread(code: ResponseError) -> bool {
    use ResponseError as Code;
    matches!(
        code,
        Code::UnknownTopicOrPartition | Code::UnknownTopicId | Code::TopicAuthorizationFailed
    )
}

fn reply_of(
    header: &RequestHeader,
    response: FetchResponse<Vec<SharedExtent>>,
    hints: &LeaderHints,
) -> Reply<SharedFile> {
    let mut pieces = Vec::new();
    for piece in encode_response(header, response, hints) {
        match piece {
            Piece::Bytes(bytes) => pieces.push(Extent::Memory(bytes)),
            Piece::Records(extents) => pieces.extend(extents),
        }
    }
    Reply::new(pieces)
}

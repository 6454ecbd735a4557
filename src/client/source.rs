//! The read-only requests that a cluster link sends to its source brokers. Each covers many topics.

pub mod session;

use std::collections::BTreeMap;

use bytes::{Buf, BytesMut};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    ApiKey, BrokerId, FetchRequest, GroupId, ListOffsetsRequest, OffsetFetchRequest,
};

use super::connection::Client;
use super::error::ClientError;
use super::fetch_response::{FetchHead, FetchedFrom, TOPIC_IDS_FROM, read_fetch_with};
use super::responses::{read_structs, text};
use super::topics::topic_name;
use ringmain_base::TopicId;
use ringmain_protocol::wire::{Reader, WireError};
use session::FetchSession;

/// The first version with zstd.
const FETCH_VERSION_MIN: i16 = 10;
/// The first version of OffsetFetch for many groups (KIP-709, Kafka 3.0).
const MANY_GROUPS_FROM: i16 = 8;

/// One partition of a fetch.
#[derive(Debug, Clone, Copy)]
pub struct SourceFetch<'a> {
    pub topic: &'a str,
    /// Zero if the source has none.
    pub topic_id: TopicId,
    pub partition: i32,
    /// -1 for any.
    pub leader_epoch: i32,
    pub offset: i64,
}

#[derive(Debug, Clone, Copy)]
pub struct FetchLimits {
    pub wait_ms: i32,
    pub bytes: i32,
    pub partition_bytes: i32,
}

#[derive(Debug)]
pub struct SourceFetched {
    pub error_code: i16,
    pub log_start: i64,
    pub high_watermark: i64,
    pub batches: BytesMut,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceOffset {
    pub topic: String,
    pub partition: i32,
    /// `None` while an open transaction has a pending offset commit.
    pub offset: Option<i64>,
    pub metadata: String,
}

/// All of a group's committed offsets, or an error code.
pub type Committed = Result<Vec<SourceOffset>, i16>;

impl Client {
    /// Fetches `read_uncommitted`. One result for each of `wanted`; `None` if the response lacks it.
    pub fn fetch_from_source(
        &mut self,
        wanted: &[SourceFetch<'_>],
        limits: FetchLimits,
    ) -> Result<Vec<Option<SourceFetched>>, ClientError> {
        let version = self.fetch_version(wanted)?;
        let request = fetch_request(wanted, limits, version);
        Ok(self.send_fetch(&request, version, wanted)?.1)
    }

    /// Like [`Self::fetch_from_source`], but in an incremental fetch session, which omits unchanged partitions on the
    /// wire.
    pub fn fetch_in_session(
        &mut self,
        session: &mut FetchSession,
        wanted: &[SourceFetch<'_>],
        limits: FetchLimits,
    ) -> Result<Vec<Option<SourceFetched>>, ClientError> {
        let version = self.fetch_version(wanted)?;
        loop {
            let request = session.request(wanted, limits, version);
            match self.send_fetch(&request, version, wanted) {
                Ok((head, mut results)) => {
                    session.handle_response(&request, head, wanted, &mut results);
                    return Ok(results);
                }
                // The broker may evict a session at any time. The next request is a full one.
                Err(ClientError::Refused { .. }) if request.session_epoch != 0 => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn fetch_version(&self, wanted: &[SourceFetch<'_>]) -> Result<i16, ClientError> {
        let has_ids = wanted.iter().all(|it| it.topic_id != TopicId::ZERO);
        let version_max = TOPIC_IDS_FROM - i16::from(!has_ids);
        self.version(ApiKey::Fetch, FETCH_VERSION_MIN, version_max)
    }

    fn send_fetch(
        &mut self,
        request: &FetchRequest,
        version: i16,
        wanted: &[SourceFetch<'_>],
    ) -> Result<(FetchHead, Vec<Option<SourceFetched>>), ClientError> {
        let body = self.call(ApiKey::Fetch, version, request)?;
        // The only reference to its buffer, so this copies nothing.
        let read = read_source_fetch(body.into(), version, wanted);
        let (head, results) = read.map_err(|it| self.unreadable(ApiKey::Fetch, it))?;
        match head.error_code {
            0 => Ok((head, results)),
            code => Err(ClientError::refused(
                format!("{} refused a fetch", self.address()),
                code,
                None,
            )),
        }
    }

    /// Returns each partition's offset or error code for a timestamp such as [`super::topics::LATEST`]. Must be sent to
    /// the partitions' leader.
    pub fn source_offsets(
        &mut self,
        wanted: &[(&str, i32)],
        time: i64,
        read_committed: bool,
    ) -> Result<Vec<Result<i64, i16>>, ClientError> {
        let mut by_topic = BTreeMap::<_, Vec<_>>::new();
        for (topic, partition) in wanted {
            let partition = ListOffsetsPartition::default().with_partition_index(*partition);
            by_topic
                .entry(*topic)
                .or_default()
                .push(partition.with_timestamp(time));
        }
        let topics = by_topic.into_iter().map(|(topic, partitions)| {
            ListOffsetsTopic::default()
                .with_name(topic_name(topic))
                .with_partitions(partitions)
        });
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_isolation_level(i8::from(read_committed))
            .with_topics(topics.collect());
        self.call_and_read(ApiKey::ListOffsets, 2, &request, |reader| {
            read_offsets(reader, wanted)
        })
    }

    /// Returns one result for each group. With `must_be_stable`, offsets with a pending transactional commit are
    /// `None`. Must be sent to the groups' coordinator.
    pub fn source_group_offsets(
        &mut self,
        groups: &[&str],
        must_be_stable: bool,
    ) -> Result<Vec<Committed>, ClientError> {
        let version = self.version(ApiKey::OffsetFetch, 7, MANY_GROUPS_FROM)?;
        let request = OffsetFetchRequest::default().with_require_stable(must_be_stable);
        let ids = groups.iter().map(|it| GroupId(text(it)));
        if version < MANY_GROUPS_FROM {
            let results = ids.map(|id| {
                let request = request.clone().with_group_id(id).with_topics(None);
                self.call_and_read(ApiKey::OffsetFetch, version, &request, read_group)
            });
            return results.collect();
        }
        let asked = ids.map(|id| {
            OffsetFetchRequestGroup::default()
                .with_group_id(id)
                .with_topics(None)
        });
        let request = request.with_groups(asked.collect());
        self.call_and_read(ApiKey::OffsetFetch, version, &request, |reader| {
            read_group_offsets(reader, groups)
        })
    }
}

/// Builds a sessionless request.
fn fetch_request(wanted: &[SourceFetch<'_>], limits: FetchLimits, version: i16) -> FetchRequest {
    let topics = wanted.chunk_by(|a, b| a.topic == b.topic).map(|run| {
        let partitions = run.iter().map(|it| {
            FetchPartition::default()
                .with_partition(it.partition)
                .with_current_leader_epoch(it.leader_epoch)
                .with_fetch_offset(it.offset)
                .with_partition_max_bytes(limits.partition_bytes)
        });
        let topic = FetchTopic::default().with_partitions(partitions.collect());
        match version >= TOPIC_IDS_FROM {
            true => topic.with_topic_id(run[0].topic_id.0),
            false => topic.with_topic(topic_name(run[0].topic)),
        }
    });
    FetchRequest::default()
        .with_max_wait_ms(limits.wait_ms)
        .with_min_bytes(1)
        .with_max_bytes(limits.bytes)
        .with_topics(topics.collect())
}

/// Returns a result for each of `wanted`.
pub fn read_source_fetch(
    mut body: BytesMut,
    version: i16,
    wanted: &[SourceFetch<'_>],
) -> Result<(FetchHead, Vec<Option<SourceFetched>>), WireError> {
    let mut indexes = BTreeMap::new();
    indexes.extend(
        wanted
            .iter()
            .enumerate()
            .map(|(index, it)| match version >= TOPIC_IDS_FROM {
                true => (("", it.topic_id, it.partition), index),
                false => ((it.topic, TopicId::ZERO, it.partition), index),
            }),
    );
    let mut found = Vec::new();
    let head = read_fetch_with(&body, version, |from: FetchedFrom<'_>, partition| {
        if let Some(index) = indexes.remove(&(from.topic, from.topic_id, partition.partition)) {
            found.push((index, from.log_start, from.high_watermark, partition));
        }
    })?;
    drop(indexes);
    let mut results: Vec<_> = wanted.iter().map(|_| None).collect();
    let mut position = 0;
    for (index, log_start, high_watermark, partition) in found {
        body.advance(partition.records.start - position);
        position = partition.records.end;
        results[index] = Some(SourceFetched {
            error_code: partition.error_code,
            log_start,
            high_watermark,
            batches: body.split_to(partition.records.len()),
        });
    }
    Ok((head, results))
}

/// ListOffsets 2, after the throttle time.
pub fn read_offsets(
    reader: &mut Reader<'_>,
    wanted: &[(&str, i32)],
) -> Result<Vec<Result<i64, i16>>, WireError> {
    let missing = kafka_protocol::ResponseError::UnknownServerError.code();
    let mut found = BTreeMap::new();
    found.extend(wanted.iter().map(|it| (*it, Err(missing))));
    for _ in 0..reader.read_count(false, 6)? {
        let topic = reader.read_string(false)?;
        for _ in 0..reader.read_count(false, 22)? {
            let (partition, code) = (reader.read_i32()?, reader.read_i16()?);
            reader.read_i64()?; // timestamp
            let offset = reader.read_i64()?;
            if let Some(result) = found.get_mut(&(topic, partition)) {
                *result = match code {
                    0 if offset >= 0 => Ok(offset),
                    0 => Err(missing),
                    _ => Err(code),
                };
            }
        }
    }
    Ok(wanted.iter().map(|it| found[it]).collect())
}

/// OffsetFetch 8, after the throttle time: one result for each of `groups`.
pub fn read_group_offsets(
    reader: &mut Reader<'_>,
    groups: &[&str],
) -> Result<Vec<Committed>, WireError> {
    let missing = kafka_protocol::ResponseError::UnknownServerError.code();
    let found = read_structs(reader, |it| Ok((it.read_string(true)?, read_group(it)?)))?;
    let mut found = BTreeMap::from_iter(found);
    Ok(groups
        .iter()
        .map(|it| found.remove(*it).unwrap_or(Err(missing)))
        .collect())
}

/// OffsetFetch 7 after the throttle time, or one group of version 8 after its name.
fn read_group(reader: &mut Reader<'_>) -> Result<Committed, WireError> {
    let (mut offsets, mut first_code) = (Vec::new(), 0);
    for _ in 0..reader.read_count(true, 3)? {
        let topic = reader.read_string(true)?;
        for _ in 0..reader.read_count(true, 20)? {
            let (partition, offset) = (reader.read_i32()?, reader.read_i64()?);
            reader.read_i32()?; // leader epoch
            let metadata = reader.read_nullable_string(true)?.unwrap_or_default();
            let code = reader.read_i16()?;
            reader.skip_tagged_fields(true)?;
            let is_stable = code != kafka_protocol::ResponseError::UnstableOffsetCommit.code();
            if first_code == 0 && is_stable {
                first_code = code;
            }
            // Limit the topic name's length, because each offset gets a copy.
            if (offset >= 0 || !is_stable)
                && topic.len() <= ringmain_base::limits::TOPIC_NAME_CHARS_MAX
            {
                offsets.push(SourceOffset {
                    topic: topic.to_owned(),
                    partition,
                    offset: is_stable.then_some(offset),
                    metadata: metadata.to_owned(),
                });
            }
        }
        reader.skip_tagged_fields(true)?;
    }
    Ok(match (reader.read_i16()?, first_code) {
        (0, 0) => Ok(offsets),
        (0, code) | (code, _) => Err(code),
    })
}

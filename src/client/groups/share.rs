//! Share group administration. These requests must be sent to the group's coordinator.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::ResponseError::{GroupIdNotFound, UnsupportedVersion};
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, ApiKey, DeleteShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequest, GroupId,
};

use super::{GroupOffsets, id};
use crate::responses::{Status, read_structs, skip_throttle_time};
use crate::topics::topic_name;
use crate::{Client, ClientError};
use ringmain_protocol::wire::{Reader, WireError};

/// The committed offsets of a consumer group, or the start offsets of a share group.
#[derive(Debug, Default)]
pub struct Positions {
    pub offsets: GroupOffsets,
    /// Only for a share group, whose lag excludes the completed records above the start offset.
    pub lags: GroupOffsets,
}

impl Client {
    /// Works for groups of any type.
    pub fn group_positions(&mut self, group: &str) -> Result<Positions, ClientError> {
        const API: ApiKey = ApiKey::DescribeShareGroupOffsets;
        let offsets = self.group_offsets(group)?;
        if !offsets.is_empty() || !self.offers(API) {
            return Ok(Positions {
                offsets,
                ..Positions::default()
            });
        }
        let version = self.version(API, 0, 1)?;
        let body = self.call(API, version, &offsets_request(vec![id(group)]))?;
        let groups =
            read_share_offsets(&body, version).map_err(|source| self.unreadable(API, source))?;
        let Some((_, status, positions)) = groups.into_iter().next() else {
            return Ok(Positions::default());
        };
        status.check(
            &format!("no offsets of group `{group}`"),
            &[GroupIdNotFound, UnsupportedVersion],
        )?;
        Ok(positions)
    }

    /// Sets start offsets of a share group without members, which is created if necessary.
    pub fn reset_share_offsets(
        &mut self,
        group: &str,
        offsets: &GroupOffsets,
    ) -> Result<(), ClientError> {
        let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for ((topic, index), offset) in offsets {
            let partition =
                AlterShareGroupOffsetsRequestPartition::default().with_partition_index(*index);
            topics
                .entry(topic)
                .or_default()
                .push(partition.with_start_offset(*offset));
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            AlterShareGroupOffsetsRequestTopic::default()
                .with_topic_name(topic_name(name))
                .with_partitions(partitions)
        });
        let request = AlterShareGroupOffsetsRequest::default()
            .with_group_id(id(group))
            .with_topics(topics.collect());
        let statuses =
            self.call_and_read(ApiKey::AlterShareGroupOffsets, 0, &request, |reader| {
                read_statuses(reader, |reader| {
                    read_structs(reader, |reader| {
                        reader.read_i32().and_then(|_| Status::read(reader))
                    })
                })
            })?;
        let what = format!("cannot set offsets of share group `{group}`");
        statuses.iter().try_for_each(|it| it.check(&what, &[]))
    }

    pub fn delete_share_offsets(&mut self, group: &str, topic: &str) -> Result<(), ClientError> {
        let topics =
            vec![DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(topic))];
        let request = DeleteShareGroupOffsetsRequest::default()
            .with_group_id(id(group))
            .with_topics(topics);
        let statuses =
            self.call_and_read(ApiKey::DeleteShareGroupOffsets, 0, &request, |reader| {
                read_statuses(reader, |reader| Ok(vec![Status::read(reader)?]))
            })?;
        let what = format!("cannot delete the offsets of share group `{group}` in `{topic}`");
        statuses.iter().try_for_each(|it| it.check(&what, &[]))
    }
}

/// Returns the top-level status, followed by the statuses that `read` parses after each topic's name and id.
fn read_statuses<'a>(
    reader: &mut Reader<'a>,
    read: impl Fn(&mut Reader<'a>) -> Result<Vec<Status>, WireError>,
) -> Result<Vec<Status>, WireError> {
    let own = Status::read(reader)?;
    let topics = read_structs(reader, |reader| {
        reader.read_string(true)?;
        reader.read_uuid()?;
        read(reader)
    })?;
    Ok([own]
        .into_iter()
        .chain(topics.into_iter().flatten())
        .collect())
}

pub(crate) fn offsets_request(ids: Vec<GroupId>) -> DescribeShareGroupOffsetsRequest {
    let group = |id| {
        DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(id)
            .with_topics(None)
    };
    DescribeShareGroupOffsetsRequest::default().with_groups(ids.into_iter().map(group).collect())
}

/// DescribeShareGroupOffsets 0 and 1, by group.
pub(crate) fn read_share_offsets(
    body: &Bytes,
    version: i16,
) -> Result<Vec<(String, Status, Positions)>, WireError> {
    let mut reader = skip_throttle_time(body, true)?;
    read_structs(&mut reader, |reader| {
        let (id, mut positions) = (reader.read_string(true)?.to_owned(), Positions::default());
        read_structs(reader, |reader| {
            let topic = reader.read_string(true)?;
            reader.read_uuid()?;
            read_structs(reader, |reader| {
                let (place, start) = ((topic.to_owned(), reader.read_i32()?), reader.read_i64()?);
                reader.read_i32()?; // leader epoch
                let lag = if version >= 1 { reader.read_i64()? } else { -1 };
                if !Status::read(reader)?.is_error() && start >= 0 {
                    positions
                        .lags
                        .extend((lag >= 0).then(|| (place.clone(), lag)));
                    positions.offsets.insert(place, start);
                }
                Ok(())
            })
        })?;
        Ok((id, Status::read(reader)?, positions))
    })
}

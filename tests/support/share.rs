//! Requests of share groups, and a member that reads partition 0 of one topic.

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, ShareAcknowledgeRequest,
    ShareFetchRequest, ShareGroupHeartbeatRequest, share_acknowledge_request, share_fetch_request,
};
use uuid::Uuid;

use super::calls::{name, text};
use super::groups::group_id;
use super::waiting::wait_for;
use super::wire::Wire;

pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;

/// First offset, last offset, and the type.
pub type Range = (i64, i64, i8);

/// Group, member and session epoch.
pub type Session<'a> = (&'a str, &'a str, i32);

pub fn heartbeat_request(
    group: &str,
    member: &str,
    epoch: i32,
    topic: &str,
) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest::default()
        .with_group_id(group_id(group))
        .with_member_id(text(member))
        .with_member_epoch(epoch)
        .with_subscribed_topic_names((epoch == 0).then(|| vec![name(topic)]))
}

/// Sets the partitions from 0 on.
pub fn reset_request(group: &str, topic: &str, starts: &[i64]) -> AlterShareGroupOffsetsRequest {
    let partitions = starts.iter().zip(0..).map(|(start, index)| {
        AlterShareGroupOffsetsRequestPartition::default()
            .with_partition_index(index)
            .with_start_offset(*start)
    });
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(name(topic))
        .with_partitions(partitions.collect());
    AlterShareGroupOffsetsRequest::default()
        .with_group_id(group_id(group))
        .with_topics(vec![topic])
}

pub fn offsets_request(group: &str) -> DescribeShareGroupOffsetsRequest {
    let group = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group_id(group));
    DescribeShareGroupOffsetsRequest::default().with_groups(vec![group.with_topics(None)])
}

pub fn fetch_request(
    (group, member, epoch): Session<'_>,
    topic: Uuid,
    partition: i32,
) -> ShareFetchRequest {
    let partition = share_fetch_request::FetchPartition::default().with_partition_index(partition);
    let topic = share_fetch_request::FetchTopic::default().with_topic_id(topic);
    ShareFetchRequest::default()
        .with_group_id(Some(group_id(group)))
        .with_member_id(Some(text(member)))
        .with_share_session_epoch(epoch)
        .with_max_wait_ms(20)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_max_records(500)
        .with_batch_size(500)
        .with_topics(vec![topic.with_partitions(vec![partition])])
}

pub fn acknowledge_request(
    (group, member, epoch): Session<'_>,
    topic: Uuid,
    partition: i32,
    ranges: &[Range],
) -> ShareAcknowledgeRequest {
    use share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
    let batches = ranges.iter().map(|&(first, last, kind)| {
        AcknowledgementBatch::default()
            .with_first_offset(first)
            .with_last_offset(last)
            .with_acknowledge_types(vec![kind])
    });
    let partition = AcknowledgePartition::default()
        .with_partition_index(partition)
        .with_acknowledgement_batches(batches.collect());
    let topic = AcknowledgeTopic::default().with_topic_id(topic);
    ShareAcknowledgeRequest::default()
        .with_group_id(Some(group_id(group)))
        .with_member_id(Some(text(member)))
        .with_share_session_epoch(epoch)
        .with_topics(vec![topic.with_partitions(vec![partition])])
}

/// Offsets with their delivery counts.
pub fn acquired(partition: &PartitionData) -> Vec<(i64, i16)> {
    let ranges = partition.acquired_records.iter();
    ranges
        .flat_map(|it| {
            (it.first_offset..=it.last_offset).map(move |offset| (offset, it.delivery_count))
        })
        .collect()
}

/// Only a session: brokers do not ask whether its member is in the group.
pub struct Member {
    pub wire: Wire,
    pub epoch: i32,
    group: String,
    id: String,
    topic: Uuid,
}

impl Member {
    pub fn new(wire: Wire, group: &str, id: &str, topic: Uuid) -> Self {
        Self {
            wire,
            epoch: 0,
            group: group.to_owned(),
            id: id.to_owned(),
            topic,
        }
    }

    /// One fetch, or the partition's error code.
    pub fn fetch(&mut self) -> Result<Vec<(i64, i16)>, i16> {
        let request = fetch_request((&self.group, &self.id, self.epoch), self.topic, 0);
        let response = self.wire.call(1, &request);
        assert_eq!(response.error_code, 0, "{response:?}");
        self.epoch += 1;
        let partition = &response.responses[0].partitions[0];
        match partition.error_code {
            0 => Ok(acquired(partition)),
            code => Err(code),
        }
    }

    /// Fetches until it has at least so many records.
    pub fn take(&mut self, count: usize) -> Vec<(i64, i16)> {
        let mut records = Vec::new();
        wait_for("records of a share group", || {
            records.extend(self.fetch().map_err(|code| format!("error {code}"))?);
            (records.len() >= count)
                .then_some(())
                .ok_or_else(|| format!("{records:?}"))
        });
        records
    }

    /// The error code of the request or of the partition.
    pub fn acknowledge(&mut self, ranges: &[Range]) -> i16 {
        let request =
            acknowledge_request((&self.group, &self.id, self.epoch), self.topic, 0, ranges);
        let response = self.wire.call(1, &request);
        if response.error_code != 0 {
            return response.error_code;
        }
        self.epoch += 1;
        response.responses[0].partitions[0].error_code
    }
}

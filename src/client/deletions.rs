//! DeleteRecords and OffsetDelete. Both succeed or fail per partition.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::{ApiKey, DeleteRecordsRequest, OffsetDeleteRequest};

use super::cluster::{Cluster, by_leader, is_leader_change};
use super::connection::Client;
use super::error::ClientError;
use super::groups::id;
use super::metadata::TopicInfo;
use super::topics::{PerPartition, topic_name};
use ringmain_base::compact::CollectCompact;
use ringmain_protocol::wire::{Reader, WireError};

impl Cluster {
    /// Deletes the records below an offset in each partition, and adds each new start offset to
    /// `starts`. After an error, `starts` has the partitions that succeeded.
    pub fn delete_records(
        &mut self,
        topic: &TopicInfo,
        before: &BTreeMap<i32, i64>,
        timeout_ms: i32,
        starts: &mut BTreeMap<i32, i64>,
    ) -> Result<(), ClientError> {
        self.query_leaders(topic, |cluster, topic| {
            let pending = before.keys().filter(|it| !starts.contains_key(it));
            let pending: Vec<i32> = pending.copied().collect();
            let mut failures = Vec::new();
            for (leader, led) in by_leader(topic, &pending) {
                let offsets = led.iter().map(|it| (*it, before[it]));
                let client = cluster.broker(&leader)?;
                for (partition, start, code) in
                    client.delete_records(&topic.name, offsets, timeout_ms)?
                {
                    match code {
                        0 => drop(starts.insert(partition, start)),
                        _ => failures.push((partition, code)),
                    }
                }
            }
            // Report a leader change first, because only that error is retried.
            if let Some((partition, code)) =
                failures.iter().min_by_key(|it| !is_leader_change(it.1))
            {
                let what = format!(
                    "cannot delete records of partition {partition} of `{}`",
                    topic.name
                );
                return Err(ClientError::refused(what, *code, failure_reason(*code)));
            }
            match before.keys().find(|it| !starts.contains_key(it)) {
                Some(partition) => Err(ClientError::no_leader(&topic.name, *partition)),
                None => Ok(()),
            }
        })
    }
}

/// What an error code means in a DeleteRecords response, which has no messages.
fn failure_reason(code: i16) -> Option<&'static str> {
    match ResponseError::try_from_code(code)? {
        ResponseError::PolicyViolation => Some("the topic's cleanup.policy must include `delete`"),
        ResponseError::NotEnoughReplicas => Some(
            "fewer replicas than min.insync.replicas are in sync, and an absent one could bring the records back; \
             start it or lower that setting, and try again",
        ),
        ResponseError::NotEnoughReplicasAfterAppend | ResponseError::RequestTimedOut => Some(
            "a replica has not confirmed the deletion, so the records may come back; try again until it succeeds",
        ),
        _ => None,
    }
}

impl Client {
    /// Returns partition, new start offset and error code. Must be sent to the partitions' leader.
    fn delete_records(
        &mut self,
        topic: &str,
        before: impl Iterator<Item = (i32, i64)>,
        timeout_ms: i32,
    ) -> Result<Vec<(i32, i64, i16)>, ClientError> {
        let partitions = before.map(|(partition, offset)| {
            DeleteRecordsPartition::default()
                .with_partition_index(partition)
                .with_offset(offset)
        });
        let topic = DeleteRecordsTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(partitions.collect());
        let request = DeleteRecordsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(timeout_ms);
        self.call_and_read(ApiKey::DeleteRecords, 1, &request, |reader| {
            let mut rows = Vec::new();
            for _ in 0..reader.read_count(false, 6)? {
                reader.read_string(false)?;
                for _ in 0..reader.read_count(false, 14)? {
                    rows.push((reader.read_i32()?, reader.read_i64()?, reader.read_i16()?));
                }
            }
            Ok(rows)
        })
    }

    /// Deletes a group's committed offsets in one topic. Must be sent to the group's coordinator.
    pub fn delete_offsets(
        &mut self,
        group: &str,
        topic: &str,
        partitions: &[i32],
    ) -> Result<PerPartition<()>, ClientError> {
        let version = self.version(ApiKey::OffsetDelete, 0, 0)?;
        let partitions = partitions
            .iter()
            .map(|it| OffsetDeleteRequestPartition::default().with_partition_index(*it));
        let request = OffsetDeleteRequest::default()
            .with_group_id(id(group))
            .with_topics(vec![
                OffsetDeleteRequestTopic::default()
                    .with_name(topic_name(topic))
                    .with_partitions(partitions.collect()),
            ]);
        let (code, rows) =
            self.query(ApiKey::OffsetDelete, version, &request, read_offset_delete)?;
        let what = format!("cannot delete offsets of group `{group}` in `{topic}`");
        let check = |code| ClientError::check(what.as_str(), code, None);
        check(code)?;
        Ok(rows
            .into_iter()
            .map(|(partition, code)| (partition, check(code)))
            .collect_compact())
    }
}

/// OffsetDelete 0: the group's error code, and each partition's.
fn read_offset_delete(body: &[u8], _version: i16) -> Result<(i16, Vec<(i32, i16)>), WireError> {
    let mut reader = Reader::of_response(body);
    let code = reader.read_i16()?;
    reader.read_i32()?; // throttle time
    let mut rows = Vec::new();
    for _ in 0..reader.read_count(false, 6)? {
        reader.read_string(false)?;
        for _ in 0..reader.read_count(false, 6)? {
            rows.push((reader.read_i32()?, reader.read_i16()?));
        }
    }
    Ok((code, rows))
}

//! Creates, grows and deletes topics, and lists their offsets and log directories.

use std::collections::BTreeMap;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    ApiKey, BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeLogDirsRequest, ListOffsetsRequest, ProduceRequest, TopicName,
};
use kafka_protocol::protocol::{Encodable, StrBytes};

use super::connection::Client;
use super::disks::read_dirs;
use super::error::ClientError;
use super::produce_response::parse_produce_response;
use super::responses::{read_structs, skip_throttle_time};
use super::source::{FetchLimits, SourceFetch};
use ringmain_base::TopicId;
use ringmain_base::compact::CollectCompact;
use ringmain_protocol::wire::{Reader, WireError};

/// The ListOffsets timestamp for the log start offset.
pub const EARLIEST: i64 = -2;
/// The ListOffsets timestamp for the local log start offset, and the version that introduced it (KIP-405).
pub(super) const EARLIEST_LOCAL: (i64, i16) = (-4, 8);
/// The ListOffsets timestamp for the offset after the last record that consumers may read.
pub const LATEST: i64 = -1;

/// A result for each partition. An offline partition, for example, has an error.
pub type PerPartition<T> = BTreeMap<i32, Result<T, ClientError>>;

/// Collects the results of all partitions, or returns the first error.
pub fn all_of<T>(partitions: PerPartition<T>) -> Result<BTreeMap<i32, T>, ClientError> {
    let partitions = partitions.into_iter();
    partitions
        .map(|(index, found)| found.map(|it| (index, it)))
        .collect()
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NewTopic<'a> {
    pub name: &'a str,
    /// -1 is the broker's default.
    pub partitions: i32,
    /// -1 is the broker's default.
    pub replication_factor: i16,
    pub configs: &'a [(String, String)],
}

impl Client {
    /// Creates a topic. Must be sent to the controller.
    pub fn create_topic(
        &mut self,
        topic: &NewTopic<'_>,
        timeout_ms: i32,
    ) -> Result<(), ClientError> {
        self.send_new_topic(topic, timeout_ms, false)
    }

    /// Checks that the caller may create the topic, write to it and read it. Changes nothing.
    pub fn check_new_topic(
        &mut self,
        topic: &NewTopic<'_>,
        timeout_ms: i32,
    ) -> Result<(), ClientError> {
        self.send_new_topic(topic, timeout_ms, true)?;
        // A broker checks the rights before it finds that no such partition exists.
        let data = TopicProduceData::default()
            .with_name(topic_name(topic.name))
            .with_partition_data(vec![PartitionProduceData::default().with_index(i32::MAX)]);
        let request = (ProduceRequest::default().with_transactional_id(None))
            .with_acks(1)
            .with_topic_data(vec![data]);
        let version = self.version(ApiKey::Produce, 3, 12)?;
        let (written, _) =
            self.query(ApiKey::Produce, version, &request, parse_produce_response)?;
        let wanted = SourceFetch {
            topic: topic.name,
            topic_id: TopicId::ZERO,
            partition: i32::MAX,
            leader_epoch: -1,
            offset: 0,
        };
        let limits = FetchLimits {
            wait_ms: 0,
            bytes: 1,
            partition_bytes: 1,
        };
        let read = self.fetch_from_source(&[wanted], limits)?.pop().flatten();
        let denied = kafka_protocol::ResponseError::TopicAuthorizationFailed.code();
        let codes = [
            ("write to", written.first().map(|it| it.error_code)),
            ("read", read.map(|it| it.error_code)),
        ];
        match codes.iter().find(|it| it.1 == Some(denied)) {
            Some((verb, _)) => {
                let what = format!("cannot {verb} topic `{}`", topic.name);
                Err(ClientError::refused(what, denied, None))
            }
            None => Ok(()),
        }
    }

    fn send_new_topic(
        &mut self,
        topic: &NewTopic<'_>,
        timeout_ms: i32,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let version = self.version(ApiKey::CreateTopics, 2, 4)?;
        let configs = topic.configs.iter().map(|(name, value)| {
            CreatableTopicConfig::default()
                .with_name(StrBytes::from_string(name.clone()))
                .with_value(Some(StrBytes::from_string(value.clone())))
        });
        let creatable = CreatableTopic::default()
            .with_name(topic_name(topic.name))
            .with_num_partitions(topic.partitions)
            .with_replication_factor(topic.replication_factor)
            .with_configs(configs.collect());
        let request = CreateTopicsRequest::default()
            .with_topics(vec![creatable])
            .with_validate_only(validate_only)
            .with_timeout_ms(timeout_ms);
        let what = format!("cannot create topic `{}`", topic.name);
        self.change(ApiKey::CreateTopics, version, &request, &what, |body| {
            read_results(body, false, true)
        })
    }

    /// Deletes a topic with all its records. Must be sent to the controller.
    pub fn delete_topic(&mut self, name: &str, timeout_ms: i32) -> Result<(), ClientError> {
        let version = self.version(ApiKey::DeleteTopics, 1, 5)?;
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![topic_name(name)])
            .with_timeout_ms(timeout_ms);
        let what = format!("cannot delete topic `{name}`");
        self.change(ApiKey::DeleteTopics, version, &request, &what, |body| {
            read_results(body, version >= 4, version >= 5)
        })
    }

    /// Increases a topic's partition count to `count`. Must be sent to the controller.
    pub fn create_partitions(
        &mut self,
        name: &str,
        count: i32,
        timeout_ms: i32,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let version = self.version(ApiKey::CreatePartitions, 0, 3)?;
        let topic = CreatePartitionsTopic::default()
            .with_name(topic_name(name))
            .with_count(count)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![topic])
            .with_validate_only(validate_only)
            .with_timeout_ms(timeout_ms);
        let what = format!("cannot give topic `{name}` {count} partitions");
        self.change(ApiKey::CreatePartitions, version, &request, &what, |body| {
            read_results(body, version >= 2, true)
        })
    }

    /// Sends a request that changes one topic, and checks its single result.
    fn change(
        &mut self,
        api: ApiKey,
        version: i16,
        request: &impl Encodable,
        what: &str,
        read: impl Fn(&[u8]) -> Result<Vec<TopicResult>, WireError>,
    ) -> Result<(), ClientError> {
        let results = self.query(api, version, request, |body, _| read(body))?;
        let (code, message) = results.into_iter().next().unwrap_or_default();
        ClientError::check(what, code, message.as_deref())
    }

    /// Returns each partition's offset for a timestamp in milliseconds, [`EARLIEST`] or [`LATEST`]; -1 if all records
    /// are older. Must be sent to the partitions' leader.
    pub fn list_offsets(
        &mut self,
        topic: &str,
        partitions: &[i32],
        time: i64,
        read_committed: bool,
    ) -> Result<PerPartition<i64>, ClientError> {
        let oldest = if read_committed { 2 } else { 1 };
        let version = match time == EARLIEST_LOCAL.0 {
            true => self.version(ApiKey::ListOffsets, EARLIEST_LOCAL.1, EARLIEST_LOCAL.1)?,
            false => self.version(ApiKey::ListOffsets, oldest, 2)?,
        };
        let partitions = partitions.iter().map(|index| {
            ListOffsetsPartition::default()
                .with_partition_index(*index)
                .with_timestamp(time)
        });
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_isolation_level(i8::from(read_committed))
            .with_topics(vec![
                ListOffsetsTopic::default()
                    .with_name(topic_name(topic))
                    .with_partitions(partitions.collect()),
            ]);
        let rows = self.query(ApiKey::ListOffsets, version, &request, read_list_offsets)?;
        let found = rows.into_iter().map(|(index, code, offset)| match code {
            0 => (index, Ok(offset)),
            _ => {
                let what = format!("no offsets of partition {index} of topic `{topic}`");
                (index, Err(ClientError::refused(what, code, None)))
            }
        });
        Ok(found.collect_compact())
    }

    /// Returns the broker's log directories and partition sizes, or `None` if the broker does not report them.
    pub fn log_dirs(&mut self) -> Result<Option<LogDirs>, ClientError> {
        Ok(self.describe_log_dirs(None)?.map(|(dirs, _)| dirs))
    }

    /// The paths of the directories that the broker reports with an error.
    pub fn failed_log_dirs(&mut self) -> Result<Vec<String>, ClientError> {
        let version = self.version(ApiKey::DescribeLogDirs, 1, 4)?;
        let request = DescribeLogDirsRequest::default().with_topics(Some(Vec::new()));
        let (_, dirs) = self.query(ApiKey::DescribeLogDirs, version, &request, read_dirs)?;
        let failed = dirs.into_iter().filter(|dir| dir.error_code != 0);
        Ok(failed.map(|dir| dir.path).collect())
    }

    /// Returns the directories without their partitions, and each directory's usable bytes (-1 if offline). The list of
    /// usable bytes is empty before Kafka 3.3.
    pub fn log_dir_space(&mut self) -> Result<Option<(LogDirs, Vec<i64>)>, ClientError> {
        self.describe_log_dirs(Some(Vec::new()))
    }

    fn describe_log_dirs(
        &mut self,
        topics: Option<Vec<DescribableLogDirTopic>>,
    ) -> Result<Option<(LogDirs, Vec<i64>)>, ClientError> {
        if !self.offers(ApiKey::DescribeLogDirs) {
            return Ok(None);
        }
        let version = self.version(ApiKey::DescribeLogDirs, 1, 4)?;
        let request = DescribeLogDirsRequest::default().with_topics(topics);
        self.query(ApiKey::DescribeLogDirs, version, &request, read_log_dirs)
            .map(Some)
    }
}

/// The data directories of a broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogDirs {
    pub paths: Vec<String>,
    pub sizes: PartitionSizes,
}

/// Bytes on the disk, by topic and partition.
pub type PartitionSizes = BTreeMap<(String, i32), u64>;

/// An error code and the broker's error message.
type TopicResult = (i16, Option<String>);

pub(super) fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

/// CreateTopics 2 to 4, DeleteTopics 1 to 5, CreatePartitions 0 to 3: throttle time, then for each
/// topic its name, an error code and, in most versions, a message.
fn read_results(
    body: &[u8],
    flexible: bool,
    has_message: bool,
) -> Result<Vec<TopicResult>, WireError> {
    let mut reader = Reader::of_response(body);
    reader.read_i32()?;
    let mut results = Vec::new();
    for _ in 0..reader.read_count(flexible, 3)? {
        reader.read_nullable_string(flexible)?;
        let code = reader.read_i16()?;
        let message = match has_message {
            true => reader.read_nullable_string(flexible)?.map(str::to_owned),
            false => None,
        };
        reader.skip_tagged_fields(flexible)?;
        results.push((code, message));
    }
    Ok(results)
}

/// ListOffsets 1 and 2: (partition, error code, offset).
fn read_list_offsets(body: &[u8], version: i16) -> Result<Vec<(i32, i16, i64)>, WireError> {
    let mut reader = skip_throttle_time(body, version >= 2)?;
    if version == EARLIEST_LOCAL.1 {
        let topics = read_structs(&mut reader, |reader| {
            reader.read_string(true)?;
            read_structs(reader, |reader| {
                let (index, code) = (reader.read_i32()?, reader.read_i16()?);
                reader.read_i64()?; // timestamp
                let offset = reader.read_i64()?;
                reader.read_i32()?; // leader epoch
                Ok((index, code, offset))
            })
        })?;
        return Ok(topics.concat());
    }
    let mut rows = Vec::new();
    for _ in 0..reader.read_count(false, 6)? {
        reader.read_string(false)?;
        for _ in 0..reader.read_count(false, 22)? {
            let index = reader.read_i32()?;
            let code = reader.read_i16()?;
            reader.read_i64()?; // timestamp
            rows.push((index, code, reader.read_i64()?));
        }
    }
    Ok(rows)
}

/// DescribeLogDirs 1 to 4. A directory with an error has no partitions.
pub(super) fn read_log_dirs(body: &[u8], version: i16) -> Result<(LogDirs, Vec<i64>), WireError> {
    let (mut dirs, mut usable) = (LogDirs::default(), Vec::new());
    for dir in read_dirs(body, version)?.1 {
        usable.extend((version >= 4).then(|| dir.usable_bytes.map_or(-1, u64::cast_signed)));
        dirs.paths.push(dir.path);
        dirs.sizes.extend(dir.replicas);
    }
    Ok((dirs, usable))
}

#[cfg(test)]
mod tests;

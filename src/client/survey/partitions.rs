//! Surveys the partition leaders: offsets, sizes, open transactions and records.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    ApiKey, BrokerId, DescribeLogDirsRequest, DescribeProducersRequest, FetchRequest,
    ListOffsetsRequest,
};
use kafka_protocol::protocol::Encodable;

use super::{Found, Gap, Survey, response_of};
use crate::TopicInfo;
use crate::disks::{DescribedDir, read_dirs};
use crate::fetch_response::{LEADER_FETCH_VERSION, parse_fetch_response};
use crate::responses::{read_structs, skip_throttle_time};
use crate::topics::{EARLIEST, EARLIEST_LOCAL, LATEST, read_log_dirs, topic_name};
use crate::transactions::{OpenTransaction, read_producers};
use ringmain_base::compact::CollectCompact;
use ringmain_protocol::dir_details;
use ringmain_protocol::wire::WireError;

/// The fetch size limit per node. A larger first batch is still returned whole.
pub const FETCH_BYTES_MAX: i32 = 4 << 20;

const LOG_DIRS_VERSION: i16 = 4;

/// By topic and partition.
pub type PerTopic<T> = BTreeMap<String, BTreeMap<i32, Found<T>>>;

/// Topics with the partitions that one node leads.
type Led<'a> = Vec<(&'a str, Vec<i32>)>;

/// One node's results, by topic and partition.
type Results<T> = Vec<(String, Vec<(i32, Found<T>)>)>;

/// A timestamp and an offset. Both are -1 where there is no such record.
type Listed = (i64, i64);

#[derive(Debug, Clone, Copy)]
pub struct FetchPosition {
    pub partition: i32,
    pub leader: i32,
    pub offset: i64,
    pub bytes_max: i32,
}

#[derive(Debug)]
pub struct Fetched {
    pub records: Bytes,
    /// Producer id and first offset of each aborted transaction that the records touch.
    pub aborted: Vec<(i64, i64)>,
    /// The size of all records in the node's response, those of other partitions included.
    pub(crate) response_bytes: usize,
}

impl Survey<'_> {
    /// The start and the end of each partition that `topics` lists.
    pub fn ranges(&mut self, topics: &[TopicInfo], read_committed: bool) -> PerTopic<(i64, i64)> {
        let mut ranges = self.offsets(topics, EARLIEST, false);
        let ends = self.offsets(topics, LATEST, read_committed);
        // Both have the same keys.
        let starts = ranges.values_mut().flat_map(BTreeMap::values_mut);
        for (range, end) in starts.zip(ends.into_values().flat_map(BTreeMap::into_values)) {
            let start = range.clone();
            *range = start.and_then(|(_, start)| end.map(|(_, end)| (start, end.max(start))));
        }
        ranges
    }

    /// ListOffsets for a time in milliseconds, or for one of the special times.
    pub fn offsets(
        &mut self,
        topics: &[TopicInfo],
        time: i64,
        read_committed: bool,
    ) -> PerTopic<Listed> {
        let request = |led: Led<'_>| {
            let topics = led.into_iter().map(|(name, partitions)| {
                let partitions = partitions.into_iter().map(|index| {
                    ListOffsetsPartition::default()
                        .with_partition_index(index)
                        .with_timestamp(time)
                });
                ListOffsetsTopic::default()
                    .with_name(topic_name(name))
                    .with_partitions(partitions.collect())
            });
            ListOffsetsRequest::default()
                .with_replica_id(BrokerId(-1))
                .with_isolation_level(i8::from(read_committed))
                .with_topics(topics.collect())
        };
        let version = if time == EARLIEST_LOCAL.0 {
            EARLIEST_LOCAL.1
        } else {
            7
        };
        self.query_leaders(ApiKey::ListOffsets, version, topics, request, |body| {
            read_offsets(body)
        })
    }

    /// The size of each partition on its leader's disk.
    pub fn sizes(&mut self, topics: &[TopicInfo]) -> PerTopic<u64> {
        let request = |led: Led<'_>| {
            let topics = led.into_iter().map(|(name, partitions)| {
                DescribableLogDirTopic::default()
                    .with_topic(topic_name(name))
                    .with_partitions(partitions)
            });
            DescribeLogDirsRequest::default().with_topics(Some(topics.collect()))
        };
        self.query_leaders(
            ApiKey::DescribeLogDirs,
            LOG_DIRS_VERSION,
            topics,
            request,
            |body| {
                let sizes = read_log_dirs(body, LOG_DIRS_VERSION)?.0.sizes.into_iter();
                Ok(sizes
                    .map(|((topic, index), size)| (topic, vec![(index, Ok(size))]))
                    .collect())
            },
        )
    }

    /// The directories of each node, with their details. A node that does not respond is left out.
    pub fn dirs(&mut self) -> BTreeMap<i32, Vec<DescribedDir>> {
        let request = DescribeLogDirsRequest::default()
            .with_topics(None)
            .with_unknown_tagged_field(dir_details::TAG, Bytes::new());
        let requests = self
            .addresses
            .keys()
            .map(|it| (*it, request.clone()))
            .collect();
        let responses = self.query_nodes(
            ApiKey::DescribeLogDirs,
            LOG_DIRS_VERSION,
            requests,
            |body| Ok(read_dirs(body, LOG_DIRS_VERSION)?.1),
        );
        responses
            .into_iter()
            .filter_map(|(node, dirs)| Some((node, dirs.ok()?)))
            .collect_compact()
    }

    pub fn open_writers(&mut self, topics: &[TopicInfo]) -> PerTopic<Vec<OpenTransaction>> {
        let request = |led: Led<'_>| {
            let topics = led.into_iter().map(|(name, partitions)| {
                TopicRequest::default()
                    .with_name(topic_name(name))
                    .with_partition_indexes(partitions)
            });
            DescribeProducersRequest::default().with_topics(topics.collect())
        };
        self.query_leaders(ApiKey::DescribeProducers, 0, topics, request, |body| {
            let results = read_producers(body)?.into_iter().map(|it| {
                (
                    it.topic,
                    vec![(it.partition, Gap::check(it.code, it.writers))],
                )
            });
            Ok(results.collect())
        })
    }

    /// Fetches committed records without waiting. The results are in the order of `positions`, and earlier positions
    /// have priority if the response is full.
    pub fn fetch(&mut self, topic: &str, positions: &[FetchPosition]) -> Vec<Found<Fetched>> {
        let mut wanted: BTreeMap<i32, Vec<FetchPartition>> = BTreeMap::new();
        for position in positions {
            let partition = FetchPartition::default()
                .with_partition(position.partition)
                .with_fetch_offset(position.offset)
                .with_partition_max_bytes(position.bytes_max);
            wanted.entry(position.leader).or_default().push(partition);
        }
        let requests = wanted.into_iter().map(|(node, partitions)| {
            let topic = FetchTopic::default()
                .with_topic(topic_name(topic))
                .with_partitions(partitions);
            let request = FetchRequest::default()
                .with_max_wait_ms(0)
                .with_max_bytes(FETCH_BYTES_MAX)
                .with_isolation_level(1)
                .with_topics(vec![topic]);
            (node, request)
        });
        let requests = requests.collect();
        let mut responses =
            self.query_nodes(ApiKey::Fetch, LEADER_FETCH_VERSION, requests, read_fetched);
        let results = positions
            .iter()
            .map(|it| match response_of(&mut responses, it.leader) {
                Some(Ok(partitions)) => partitions
                    .remove(&it.partition)
                    .unwrap_or(Err(Gap::Omitted)),
                _ => Err(Gap::Node(it.leader)),
            });
        results.collect()
    }

    /// The result has exactly the partitions that `topics` lists.
    fn query_leaders<R: Encodable, T>(
        &mut self,
        api: ApiKey,
        version: i16,
        topics: &[TopicInfo],
        request: impl Fn(Led<'_>) -> R,
        read: impl Fn(&Bytes) -> Result<Results<T>, WireError>,
    ) -> PerTopic<T> {
        let mut led: BTreeMap<i32, Led<'_>> = BTreeMap::new();
        for topic in topics {
            let mut indexes: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
            for partition in topic.partitions.iter().filter(|it| it.leader.is_some()) {
                indexes
                    .entry(partition.leader_id)
                    .or_default()
                    .push(partition.index);
            }
            for (node, indexes) in indexes {
                led.entry(node).or_default().push((&topic.name, indexes));
            }
        }
        let requests = led
            .into_iter()
            .map(|(node, led)| (node, request(led)))
            .collect();
        let mut responses = self.query_nodes(api, version, requests, read);
        let mut all = PerTopic::new();
        for topic in topics {
            let gaps = topic.partitions.iter().map(|it| {
                let gap = match response_of(&mut responses, it.leader_id) {
                    None => Gap::NoLeader,
                    Some(Err(gap)) => gap.clone(),
                    Some(Ok(_)) => Gap::Omitted,
                };
                (it.index, Err(gap))
            });
            all.insert(topic.name.clone(), gaps.collect_compact());
        }
        for (topic, results) in responses.into_iter().flat_map(|it| it.1).flatten() {
            for (index, result) in results {
                if let Some(entry) = all.get_mut(&topic).and_then(|it| it.get_mut(&index)) {
                    *entry = result;
                }
            }
        }
        all
    }
}

/// ListOffsets 7.
fn read_offsets(body: &[u8]) -> Result<Results<Listed>, WireError> {
    let mut reader = skip_throttle_time(body, true)?;
    read_structs(&mut reader, |reader| {
        let topic = reader.read_string(true)?.to_owned();
        let partitions = read_structs(reader, |reader| {
            let (index, code) = (reader.read_i32()?, reader.read_i16()?);
            let listed = (reader.read_i64()?, reader.read_i64()?);
            reader.read_i32()?; // leader epoch
            Ok((index, Gap::check(code, listed)))
        })?;
        Ok((topic, partitions))
    })
}

fn read_fetched(body: &Bytes) -> Result<BTreeMap<i32, Found<Fetched>>, WireError> {
    let partitions = parse_fetch_response(body, LEADER_FETCH_VERSION)?.partitions;
    let response_bytes = partitions.iter().map(|it| it.records.len()).sum();
    let results = partitions.into_iter().map(|it| {
        let fetched = Fetched {
            records: body.slice(it.records),
            aborted: it.aborted,
            response_bytes,
        };
        (it.partition, Gap::check(it.error_code, fetched))
    });
    Ok(results.collect_compact())
}

#[cfg(test)]
mod tests {
    proptest::proptest! {
        #[test]
        fn no_bytes_make_a_reader_panic(body: Vec<u8>) {
            let _ = super::read_offsets(&body);
            let _ = super::read_producers(&body);
        }
    }
}

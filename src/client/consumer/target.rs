//! How a fetch names its topic: by id where possible, so that it never reads a later topic of the same name.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};

use super::{PARTITION_BYTES_MAX, PartitionRange, Reader};
use crate::connection::Client;
use crate::error::ClientError;
use crate::fetch_response::{LEADER_FETCH_VERSION, TOPIC_IDS_FROM};
use crate::topics::topic_name;
use ringmain_base::TopicId;

pub(super) struct Target {
    pub version: i16,
    topic: FetchTopic,
    /// Leader epochs by partition. Followers also serve the Fetch versions with topic ids, so the epoch is needed to
    /// fail a fetch after a leader change.
    epochs: BTreeMap<i32, i32>,
}

impl Target {
    /// `client` is connected to the broker `leader_id`.
    pub fn find(
        client: &mut Client,
        reader: &Reader,
        leader_id: i32,
        ranges: &[PartitionRange],
    ) -> Result<Self, ClientError> {
        let (name, id) = (reader.topic.as_str(), reader.topic_id);
        let by_id = client.version(ApiKey::Fetch, TOPIC_IDS_FROM, TOPIC_IDS_FROM);
        let Some(version) = by_id.ok().filter(|_| id != TopicId::ZERO) else {
            return Ok(Self {
                version: client.version(ApiKey::Fetch, 4, LEADER_FETCH_VERSION)?,
                topic: FetchTopic::default().with_topic(topic_name(name)),
                epochs: BTreeMap::new(),
            });
        };
        let info = client.metadata(Some(&[name]))?;
        // The fetch itself reports an authorization failure.
        let forbidden = ResponseError::TopicAuthorizationFailed.code();
        let is_forbidden = info.topics.iter().any(|it| it.error_code == forbidden);
        let partitions = info.topics.iter().flat_map(|it| &it.partitions);
        let epochs = BTreeMap::from_iter(partitions.clone().map(|it| (it.index, it.leader_epoch)));
        let leaders = BTreeMap::from_iter(partitions.map(|it| (it.index, it.leader_id)));
        for range in ranges.iter().filter(|_| !is_forbidden) {
            let error = match leaders.get(&range.partition) {
                Some(id) if *id == leader_id => continue,
                Some(_) => ResponseError::NotLeaderOrFollower,
                None => ResponseError::UnknownTopicOrPartition,
            };
            let what = format!("cannot read partition {} of `{name}`", range.partition);
            return Err(ClientError::refused(what, error.code(), None));
        }
        Ok(Self {
            version,
            topic: FetchTopic::default().with_topic_id(id.0),
            epochs,
        })
    }

    pub(crate) fn fetch_topic(&self, ranges: &[PartitionRange]) -> FetchTopic {
        let partitions = ranges.iter().map(|range| {
            let epoch = self.epochs.get(&range.partition);
            FetchPartition::default()
                .with_partition(range.partition)
                .with_current_leader_epoch(epoch.map_or(-1, |it| *it))
                .with_fetch_offset(range.next)
                .with_partition_max_bytes(PARTITION_BYTES_MAX)
        });
        self.topic.clone().with_partitions(partitions.collect())
    }
}

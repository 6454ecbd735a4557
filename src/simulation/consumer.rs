//! A read_committed consumer for one partition, with a fetch session, long polls and the validation of its position
//! (KIP-320), as Java's consumer has them.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{ListOffsetsRequest, OffsetForLeaderEpochRequest};

use super::records::Record;
use super::requests::{FETCH_VERSION, fetch_request};
use super::wire::{Client, Outcome, check, text};
use super::world::World;
use ringmain_base::{LeaderEpoch, NodeId, Offset, PartitionKey};

/// `fetch.max.wait.ms`.
const WAIT_MS_MAX: i32 = 400;
pub const EARLIEST: i64 = -2;

struct Session {
    node: NodeId,
    id: i32,
    epoch: i32,
    /// The offset that the broker has for the partition.
    offset: Offset,
}

pub struct Consumer {
    pub client: Client,
    key: PartitionKey,
    pub position: Offset,
    /// The epoch of the record before the position.
    pub epoch: LeaderEpoch,
    /// The leader epoch in which the position is known to be valid.
    validated_in: Option<i32>,
    session: Option<Session>,
}

impl Consumer {
    pub fn new(world: &Rc<World>, key: PartitionKey) -> Self {
        Self {
            client: Client::new(world),
            key,
            position: Offset::ZERO,
            epoch: LeaderEpoch::UNKNOWN,
            validated_in: None,
            session: None,
        }
    }

    pub fn seek(&mut self, position: Offset, epoch: LeaderEpoch) {
        (self.position, self.epoch, self.validated_in) = (position, epoch, None);
    }

    /// One fetch. Returns its records.
    pub async fn poll(&mut self) -> Outcome<Vec<Record>> {
        let node = self.client.leader(self.key).await?;
        let fetched = match self.validate(node).await {
            Ok(()) => self.fetch(node).await,
            Err(error) => Err(error),
        };
        let fetched = match fetched {
            Err(ResponseError::OffsetOutOfRange) => self.reset(node).await.map(|()| Vec::new()),
            fetched => fetched,
        };
        fetched.inspect_err(|error| self.client.note_error(self.key, *error))
    }

    /// `auto.offset.reset=earliest`.
    async fn reset(&mut self, node: NodeId) -> Outcome<()> {
        let earliest = self.client.list_offset(node, self.key, EARLIEST).await?;
        assert!(
            self.position < earliest || self.may_see_truncation(),
            "a consumer is reset from {} to {earliest}",
            self.position
        );
        self.seek(earliest, LeaderEpoch::UNKNOWN);
        Ok(())
    }

    /// A rebuilt epoch file may end an epoch early.
    fn may_see_truncation(&self) -> bool {
        let (world, history) = (&self.client.world, self.client.world.history(self.key));
        world.may_lose_records() || history.may_misplace_epochs() || history.is_after_cut()
    }

    /// Asks each new leader where the epoch of the position ends, and goes back there if the log was truncated.
    async fn validate(&mut self, node: NodeId) -> Outcome<()> {
        let (world, current) = (
            Rc::clone(&self.client.world),
            self.client.leader_epoch(self.key),
        );
        if self.epoch != LeaderEpoch::UNKNOWN && self.validated_in != Some(current) {
            let partition = OffsetForLeaderPartition::default()
                .with_partition(self.key.partition)
                .with_current_leader_epoch(current)
                .with_leader_epoch(self.epoch.0);
            let topic = OffsetForLeaderTopic::default()
                .with_topic(text(&world.topic_name(self.key)))
                .with_partitions(vec![partition]);
            let request = OffsetForLeaderEpochRequest::default()
                .with_replica_id((-1).into())
                .with_topics(vec![topic]);
            let response = self.client.call(node, 4, &request).await?;
            let end = &response.topics[0].partitions[0];
            check(end.error_code)?;
            // The request names the topic, so a successor may have responded.
            if !world.exists(self.key) {
                return Err(ResponseError::UnknownTopicId);
            } else if end.end_offset < 0 {
                return Err(ResponseError::OffsetOutOfRange);
            } else if end.end_offset < self.position.0 {
                assert!(
                    self.may_see_truncation(),
                    "a consumer at {} in epoch {} sees a truncation: {end:?}",
                    self.position,
                    self.epoch
                );
                world.trace.count(node, "consumer follows a truncation");
                self.seek(Offset(end.end_offset), LeaderEpoch(end.leader_epoch));
            }
        }
        self.validated_in = Some(current);
        Ok(())
    }

    async fn fetch(&mut self, node: NodeId) -> Outcome<Vec<Record>> {
        let (world, key, from) = (Rc::clone(&self.client.world), self.key, self.position);
        // After any error, the next fetch opens a new session.
        let session = self.session.take().filter(|it| it.node == node);
        let changed = session
            .as_ref()
            .is_none_or(|it| it.offset != from)
            .then_some((key, from));
        let (id, epoch) = session.map_or((0, 0), |it| (it.id, it.epoch));
        let mut request = fetch_request(changed.as_slice())
            .with_session_id(id)
            .with_session_epoch(epoch)
            .with_min_bytes(1)
            .with_max_wait_ms(WAIT_MS_MAX);
        let leader_epoch = self.client.leader_epoch(key);
        for topic in &mut request.topics {
            topic.partitions[0].current_leader_epoch = leader_epoch;
        }
        let response = self.client.call(node, FETCH_VERSION, &request).await?;
        check(response.error_code)?;
        let mut records = Vec::new();
        for partition in response.responses.iter().flat_map(|it| &it.partitions) {
            (records, self.position) = world.check_fetched((node, key), from, partition)?;
            world.check_none_skipped(key, from..self.position, &records);
            let is_after_cut = world.history(key).is_after_cut();
            if let Some(first) = records.first().filter(|it| it.offset == from)
                && is_after_cut
                && self.epoch != LeaderEpoch::UNKNOWN
            {
                world.check_resumed_after_loss(key, first, self.epoch);
            }
            if self.position > from {
                let last = records
                    .last()
                    .filter(|it| it.offset.next() == self.position);
                self.epoch = last.map_or(LeaderEpoch::UNKNOWN, |it| it.epoch);
            }
        }
        if epoch > 0 {
            world.trace.count(node, "incremental fetch");
        }
        self.session = (response.session_id != 0).then_some(Session {
            node,
            id: response.session_id,
            epoch: epoch + 1,
            offset: from,
        });
        Ok(records)
    }
}

impl Client {
    pub async fn list_offset(
        &mut self,
        node: NodeId,
        key: PartitionKey,
        timestamp: i64,
    ) -> Outcome<Offset> {
        let partition = ListOffsetsPartition::default()
            .with_partition_index(key.partition)
            .with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default()
            .with_name(text(&self.world.topic_name(key)))
            .with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_topics(vec![topic]);
        let response = self.call(node, 9, &request).await?;
        let partition = &response.topics[0].partitions[0];
        check(partition.error_code).map(|()| Offset(partition.offset))
    }
}

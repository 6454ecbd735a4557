//! A read_committed consumer for one partition, with a fetch session and long polls, as Java's `Fetcher` has them.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

use super::requests::{FETCH_VERSION, fetch_request};
use super::wire::{Client, Outcome, check, text};
use super::world::World;
use ringmain_base::{NodeId, Offset, PartitionKey};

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
    session: Option<Session>,
}

impl Consumer {
    pub fn new(world: &Rc<World>, key: PartitionKey) -> Self {
        Self {
            client: Client::new(world),
            key,
            position: Offset::ZERO,
            session: None,
        }
    }

    /// One fetch. An offset that is out of range is reset to the earliest.
    pub async fn poll(&mut self) -> Outcome<()> {
        let node = self.client.leader(self.key).await?;
        let fetched = match self.fetch(node).await {
            Err(ResponseError::OffsetOutOfRange) => {
                let earliest = self.client.list_offset(node, self.key, EARLIEST).await;
                earliest.map(|earliest| {
                    assert!(
                        self.position < earliest || self.client.world.may_lose_records(),
                        "a consumer is reset from {} to {earliest}",
                        self.position
                    );
                    self.position = earliest;
                })
            }
            fetched => fetched,
        };
        fetched.inspect_err(|error| self.client.note_error(self.key, *error))
    }

    async fn fetch(&mut self, node: NodeId) -> Outcome<()> {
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
        let was_damaged = world.may_serve_damage(node, key, from);
        let response = self.client.call(node, FETCH_VERSION, &request).await?;
        check(response.error_code)?;
        for partition in response.responses.iter().flat_map(|it| &it.partitions) {
            let (records, end) = world.check_fetched((node, key), from, was_damaged, partition)?;
            world.check_none_skipped(key, from..end, &records);
            self.position = end;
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
        Ok(())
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

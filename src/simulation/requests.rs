//! Single requests to a partition, and the checks of their responses.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    DeleteRecordsRequest, FetchRequest, IncrementalAlterConfigsRequest, ProduceRequest,
};

use super::invariants::Placement;
use super::records::{Batch, Content, Record, decode, whole_batches};
use super::wire::{CALL_TIMEOUT_MS, Client, Connection, Outcome, check, text};
use super::world::World;
use ringmain_base::{NodeId, Offset, PartitionKey, ProducerId};
use ringmain_protocol::marker::TransactionResult;
use ringmain_storage::AbortedTransaction;

/// How long a broker may wait for its followers.
pub const COMMIT_TIMEOUT_MS: i32 = 2_000;
pub const FETCH_VERSION: i16 = 16;

#[derive(Debug, Clone)]
pub enum Request {
    Produce(Batch, Acks),
    /// Requests with `acks=all` on one connection, which are sent the given milliseconds apart. The response is that of
    /// the last request.
    Pipeline(Vec<Batch>, u64),
    /// With read_committed, from the offset or the log start. The node may be a follower.
    Consume(Offset),
    DeleteRecords(Offset),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    Leader = 1,
    All = -1,
}

/// The offset after the records that were written, read or deleted.
pub type Response = Outcome<Offset>;

/// A request on its way to a node.
pub struct Sent<'a> {
    node: NodeId,
    batches: Vec<(PartitionKey, &'a Batch, Option<Placement>)>,
    acks: Acks,
    version: i16,
}

impl World {
    /// Uses a new client.
    pub async fn call(
        self: &Rc<Self>,
        node: NodeId,
        key: PartitionKey,
        request: Request,
    ) -> Response {
        Client::new(self).request(node, key, request).await
    }

    pub async fn call_leader(self: &Rc<Self>, key: PartitionKey, request: Request) -> Response {
        Client::new(self).request_leader(key, request).await
    }

    /// Sends a request whose response is checked, but not waited for.
    pub fn send_request(self: &Rc<Self>, node: NodeId, key: PartitionKey, request: Request) {
        let this = Rc::clone(self);
        (self.clients).spawn(async move { _ = this.call(node, key, request).await });
    }

    /// The batches are of one producer.
    pub async fn send_batches<'a>(
        &self,
        (connection, node): (&mut Connection, NodeId),
        batches: &[(PartitionKey, &'a Batch)],
        acks: Acks,
    ) -> Outcome<Sent<'a>> {
        let transaction = batches[0]
            .1
            .transaction
            .map(|it| self.ledger.transaction(it));
        // Version 11 is the last in which a producer keeps its epoch across transactions.
        let version = match &transaction {
            Some(it) if !it.has_own_epoch => 11,
            _ => 13,
        };
        let topics = batches.iter().map(|(key, batch)| {
            let partition = PartitionProduceData::default()
                .with_index(key.partition)
                .with_records(Some(batch.encode(self.clock.timestamp())));
            let topic = match version {
                13 => TopicProduceData::default().with_topic_id(key.topic_id.0),
                _ => TopicProduceData::default().with_name(text(&self.topic_name(*key))),
            };
            topic.with_partition_data(vec![partition])
        });
        let id = transaction.map(|it| it.transactional_id.unwrap_or_else(|| "script".into()));
        let request = ProduceRequest::default()
            .with_transactional_id(id.map(|it| text(&it)))
            .with_acks(acks as i16)
            // Either side may time out first.
            .with_timeout_ms(self.pick(&[CALL_TIMEOUT_MS as i32 / 2, COMMIT_TIMEOUT_MS]))
            .with_topic_data(topics.collect());
        let batches = batches
            .iter()
            .map(|&(key, batch)| (key, batch, self.placement(node, key)));
        let batches = batches.collect();
        connection.send(version, &request).await?;
        Ok(Sent {
            node,
            batches,
            acks,
            version,
        })
    }

    /// Checks all acknowledgements, and returns the last. The outer error is the connection's.
    pub async fn receive_ack(
        &self,
        connection: &mut Connection,
        Sent {
            node,
            batches,
            acks,
            version,
        }: Sent<'_>,
    ) -> Outcome<Response> {
        let response = connection.receive::<ProduceRequest>(version).await?;
        let partitions = response
            .responses
            .iter()
            .flat_map(|it| &it.partition_responses);
        assert_eq!(partitions.clone().count(), batches.len());
        let responses =
            batches
                .into_iter()
                .zip(partitions)
                .map(|((key, batch, placement), partition)| {
                    check(partition.error_code)?;
                    let base = Offset(partition.base_offset);
                    if acks == Acks::All {
                        let has_stayed =
                            placement.is_some() && placement == self.placement(node, key);
                        self.check_acknowledged(key, has_stayed, base, batch.contents());
                    }
                    self.trace.count(
                        node,
                        if acks == Acks::All {
                            "acks=all"
                        } else {
                            "acks=1"
                        },
                    );
                    Ok(base.plus(batch.entries.len() as i64))
                });
        Ok(responses
            .reduce(|_, last| last)
            .expect("at least one batch"))
    }

    /// Checks what a read_committed consumer at `from` has got. Returns its records, including those that it skips, and
    /// its next offset.
    pub fn check_fetched(
        &self,
        (node, key): (NodeId, PartitionKey),
        from: Offset,
        partition: &PartitionData,
    ) -> Outcome<(Vec<Record>, Offset)> {
        check(partition.error_code)?;
        let batches = partition.records.clone().unwrap_or_default();
        let (mut records, end) = decode(whole_batches(batches));
        // As a consumer does, this takes the first abort marker for the end of a transaction.
        let aborted = partition.aborted_transactions.iter().flatten().map(|it| {
            let (producer_id, first_offset) =
                (ProducerId(it.producer_id.0), Offset(it.first_offset));
            let is_end = |it: &&Record| {
                (it.producer.id, it.content)
                    == (producer_id, Content::Marker(TransactionResult::Abort))
                    && it.offset >= first_offset
            };
            AbortedTransaction {
                producer_id,
                first_offset,
                last_offset: records.iter().find(is_end).map_or(end, |it| it.offset),
                last_stable_offset: Offset(partition.last_stable_offset),
            }
        });
        let aborted: Vec<_> = aborted.collect();
        records.retain(|record| record.offset >= from);
        self.check_consumed(node, key, &records, &aborted);
        Ok((records, end.max(from)))
    }
}

/// A read_committed fetch without a session, which does not wait.
pub fn fetch_request(positions: &[(PartitionKey, Offset)]) -> FetchRequest {
    let topics = positions.iter().map(|(key, offset)| {
        let partition = FetchPartition::default()
            .with_partition(key.partition)
            .with_fetch_offset(offset.0)
            .with_partition_max_bytes(2_000);
        FetchTopic::default()
            .with_topic_id(key.topic_id.0)
            .with_partitions(vec![partition])
    });
    FetchRequest::default()
        .with_isolation_level(1)
        .with_topics(topics.collect())
}

impl Client {
    pub async fn request_leader(&mut self, key: PartitionKey, request: Request) -> Response {
        let leader = self.leader(key).await?;
        let response = self.request(leader, key, request).await;
        response.inspect_err(|error| self.note_error(key, *error))
    }

    pub async fn request(&mut self, node: NodeId, key: PartitionKey, request: Request) -> Response {
        match request {
            Request::Produce(batch, acks) => self.produce(node, key, &[batch], 0, acks).await,
            Request::Pipeline(batches, gap_ms) => {
                self.timeout_ms = CALL_TIMEOUT_MS + gap_ms * batches.len() as u64;
                self.produce(node, key, &batches, gap_ms, Acks::All).await
            }
            Request::Consume(from) => self.consume(node, key, from).await,
            Request::DeleteRecords(before) => self.delete_records(node, key, before).await,
        }
    }

    async fn produce(
        &mut self,
        node: NodeId,
        key: PartitionKey,
        batches: &[Batch],
        gap_ms: u64,
        acks: Acks,
    ) -> Response {
        let batches: Vec<_> = batches.iter().collect();
        let (mut responses, exchanged) = self.pipeline((node, key), &batches, gap_ms, acks).await;
        exchanged?;
        responses.pop().expect("at least one batch")
    }

    /// Sends the batches `gap_ms` apart. Returns a response for each that was sent, and the connection's error.
    pub async fn pipeline(
        &mut self,
        (node, key): (NodeId, PartitionKey),
        batches: &[&Batch],
        gap_ms: u64,
        acks: Acks,
    ) -> (Vec<Response>, Outcome<()>) {
        let (world, mut responses) = (Rc::clone(&self.world), Vec::new());
        let exchange = async |connection: &mut Connection| {
            let mut in_flight = Vec::new();
            for batch in batches {
                if !in_flight.is_empty() {
                    world.clients.sleep(gap_ms).await;
                }
                responses.push(Err(ResponseError::RequestTimedOut));
                let batch = [(key, *batch)];
                in_flight.push(world.send_batches((connection, node), &batch, acks).await?);
            }
            for (sent, response) in in_flight.into_iter().zip(&mut responses) {
                *response = world.receive_ack(connection, sent).await?;
            }
            Ok(())
        };
        let exchanged = self.with_connection(node, exchange).await;
        (responses, exchanged)
    }

    async fn consume(&mut self, node: NodeId, key: PartitionKey, from: Offset) -> Response {
        let world = Rc::clone(&self.world);
        let remote = || {
            world
                .replica(node, key)
                .map(|it| it.earliest_offset()..it.log_start())
        };
        let from = from.max(remote().map_or(from, |it| it.start));
        let is_remote = || remote().is_some_and(|it| it.contains(&from));
        let was_remote = is_remote();
        let response = self
            .call(node, FETCH_VERSION, &fetch_request(&[(key, from)]))
            .await?;
        check(response.error_code)?;
        let fetched = world.check_fetched((node, key), from, &response.responses[0].partitions[0]);
        assert!(
            !(was_remote && is_remote() && fetched == Err(ResponseError::OffsetOutOfRange)),
            "a consumer of remote records is reset"
        );
        let (records, end) = fetched?;
        let is_follower = world.replica(node, key).is_some_and(|it| !it.is_leader());
        match (was_remote, is_follower) {
            _ if records.is_empty() => {}
            (true, false) => world.trace.count(node, "remote read"),
            (true, true) => world.trace.count(node, "remote read on a follower"),
            (false, true) => world.trace.count(node, "follower read"),
            (false, false) => {}
        }
        Ok(end)
    }

    async fn delete_records(
        &mut self,
        node: NodeId,
        key: PartitionKey,
        before: Offset,
    ) -> Response {
        let partition = DeleteRecordsPartition::default()
            .with_partition_index(key.partition)
            .with_offset(before.0.max(0));
        let topic = DeleteRecordsTopic::default()
            .with_name(text(&self.world.topic_name(key)))
            .with_partitions(vec![partition]);
        let request = DeleteRecordsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(COMMIT_TIMEOUT_MS);
        let response = self.call(node, 2, &request).await?;
        let partition = &response.topics[0].partitions[0];
        check(partition.error_code)?;
        self.world.trace.count(node, "DeleteRecords");
        Ok(Offset(partition.low_watermark))
    }

    /// Changes a setting of the topic, or else the default of all brokers. Without a value, it deletes the setting.
    pub async fn change_setting(
        &mut self,
        node: NodeId,
        topic: Option<&str>,
        name: &str,
        value: Option<&str>,
    ) -> Outcome<()> {
        const TOPIC: i8 = 2;
        const BROKER: i8 = 4;
        let change = AlterableConfig::default()
            .with_name(text(name))
            .with_value(value.map(text))
            .with_config_operation(value.is_none().into());
        let resource = AlterConfigsResource::default()
            .with_resource_type(topic.map_or(BROKER, |_| TOPIC))
            .with_resource_name(text(topic.unwrap_or_default()))
            .with_configs(vec![change]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        check(self.call(node, 1, &request).await?.responses[0].error_code)
    }
}

//! The load: producers of each kind, consumers and DeleteRecords.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use kafka_protocol::messages::FetchRequest;

use super::consumer::Consumer;
use super::plan::Cleanup;
use super::producer::{Library, Producer};
use super::records::Batch;
use super::requests::{Acks, FETCH_VERSION, Request, fetch_request};
use super::topics::CHANGING;
use super::wire::{Client, Connection, Outcome};
use super::world::{CLIENTS, World};
use ringmain_base::{LeaderEpoch, Offset, PartitionKey};

impl World {
    /// Keys fall out of use as time passes, so that no later record hides a wrong last value.
    pub fn random_batch(&self) -> Batch {
        let entry = |_| {
            (
                self.clock.now_ms() / 1_000 + self.below(3),
                self.percent(70).then(|| self.below(1_000_000)),
            )
        };
        Batch::plain((0..=self.below(3)).map(entry).collect())
    }
}

/// Each client's task holds a reference.
pub struct Load {
    pub world: Rc<World>,
    is_stopping: Cell<bool>,
}

impl Load {
    /// Creates a load without clients.
    pub fn new(world: &Rc<World>) -> Rc<Self> {
        Rc::new(Self {
            world: Rc::clone(world),
            is_stopping: Cell::new(false),
        })
    }

    pub fn start(world: &Rc<World>) -> Rc<Self> {
        let load = Self::without_groups(world);
        if world.plan.has_coordinators() {
            load.start_members();
        }
        load
    }

    pub fn without_groups(world: &Rc<World>) -> Rc<Self> {
        let load = Self::new(world);
        world.clients.spawn(Rc::clone(&load).follow_topics());
        world.clients.spawn(Rc::clone(&load).use_all_partitions());
        if world.plan.has_coordinators() {
            load.start_transactional_producers();
        }
        load
    }

    /// Each partition has its clients until it is deleted.
    async fn follow_topics(self: Rc<Self>) {
        let (clients, mut known) = (&self.world.clients, BTreeSet::new());
        while !self.is_stopping.get() {
            for key in self.world.data_keys() {
                if known.insert(key) {
                    clients.spawn(Rc::clone(&self).produce_idempotently(key));
                    clients.spawn(Rc::clone(&self).produce_without_retries(key));
                    clients.spawn(Rc::clone(&self).consume(key));
                    clients.spawn(Rc::clone(&self).misbehave(key));
                    clients.spawn(Rc::clone(&self).consume_from_any_replica(key));
                }
            }
            clients.sleep(100).await;
        }
    }

    /// Each kind of client must succeed again, now that the faults have ended.
    pub fn check_progress(&self) {
        let mut events = vec!["idempotent batch"];
        // Retention may delete faster than a consumer polls.
        if (self.world.plan.topics.iter())
            .any(|it| matches!(it.cleanup, Cleanup::Never | Cleanup::Compact))
        {
            events.push("incremental fetch");
        }
        if self.world.plan.has_coordinators() {
            events.extend(["transaction committed", "offset committed"]);
        }
        let trace = &self.world.trace;
        let before: Vec<_> = events.iter().map(|it| (it, trace.count_of(it))).collect();
        for (event, count) in before {
            self.world
                .run_until(event, || trace.count_of(event) > count);
        }
    }

    pub fn finish(self: Rc<Self>) {
        self.is_stopping.set(true);
        self.world
            .run_until("the clients finish", || Rc::strong_count(&self) == 1);
    }

    /// Returns false if the client must stop.
    pub async fn pause(&self, ms_max: u64) -> bool {
        let world = &self.world;
        world
            .clients
            .sleep(world.below(world.pick(&[20, ms_max, ms_max])))
            .await;
        !self.is_stopping.get()
    }

    async fn produce_without_retries(self: Rc<Self>, key: PartitionKey) {
        let mut client = Client::new(&self.world);
        while self.pause(2_000).await && self.world.exists(key) {
            let request = Request::Produce(self.world.random_batch(), Acks::Leader);
            let _ = client.request_leader(key, request).await;
        }
    }

    async fn produce_idempotently(self: Rc<Self>, key: PartitionKey) {
        let (world, mut running) = (&self.world, None);
        while self.pause(1_500).await && world.exists(key) {
            if running.is_none() {
                let library = world.pick(&[Library::Java, Library::Librdkafka]);
                running = Producer::start(world, key, library).await.ok();
            }
            let Some(producer) = &mut running else {
                continue;
            };
            (0..=world.below(world.pick(&[3, 3, 7])))
                .for_each(|_| producer.push(world.random_batch()));
            producer.flush(world.pick(&[0, 1_000, 5_000])).await;
            if world.history(key).has_expired(producer.id()) || world.percent(15) {
                running = None;
            }
        }
    }

    /// Produces to and fetches from all partitions in one request each, which a node divides among its cores.
    async fn use_all_partitions(self: Rc<Self>) {
        let (world, mut client) = (&self.world, Client::new(&self.world));
        while self.pause(1_500).await {
            let (node, keys) = (world.any_node(), world.data_keys());
            let exchange = async |connection: &mut Connection| -> Outcome<()> {
                let batches: Vec<_> = keys.iter().map(|_| world.random_batch()).collect();
                let batches: Vec<_> = keys.iter().copied().zip(&batches).collect();
                let sent = world
                    .send_batches((connection, node), &batches, Acks::All)
                    .await?;
                let positions: Vec<_> = keys
                    .iter()
                    .map(|it| (*it, world.history(*it).log_start))
                    .collect();
                connection
                    .send(FETCH_VERSION, &fetch_request(&positions))
                    .await?;
                let _ = world.receive_ack(connection, sent).await?;
                let response = connection.receive::<FetchRequest>(FETCH_VERSION).await?;
                for topic in &response.responses {
                    for partition in &topic.partitions {
                        let is_asked = |it: &&(PartitionKey, _)| {
                            (it.0.topic_id.0, it.0.partition)
                                == (topic.topic_id, partition.partition_index)
                        };
                        let &(key, from) = positions
                            .iter()
                            .find(is_asked)
                            .expect("a requested partition");
                        let _ = world.check_fetched((node, key), from, partition);
                    }
                }
                let broker = world.broker(node).filter(|it| it.is_serving.get());
                if broker.is_some_and(|it| {
                    keys.iter()
                        .any(|key| it.owner(*key).id() != it.owner(keys[0]).id())
                }) {
                    world.trace.count(node, "request across cores");
                }
                Ok(())
            };
            let _ = client.with_connection(node, exchange).await;
        }
    }

    /// A consumer may come to a follower in any state, since it keeps its preferred replica for minutes.
    async fn consume_from_any_replica(self: Rc<Self>, key: PartitionKey) {
        let (world, mut position) = (&self.world, Offset::ZERO);
        let mut client = Client::new(world);
        while self.pause(600).await && world.exists(key) {
            let node = world.pick(&world.partition(key).replicas);
            let from = position.plus(-world.pick(&[0, 0, 5, 50]));
            position = client
                .request(node, key, Request::Consume(from))
                .await
                .unwrap_or(position);
        }
    }

    /// Consumes, rewinds occasionally, and deletes some of the records that it has read.
    async fn consume(self: Rc<Self>, key: PartitionKey) {
        let (world, mut consumer) = (&self.world, Consumer::new(&self.world, key));
        // DeleteRecords names its topic, so it might reach a successor.
        let deletes =
            world.history(key).cleanup == Cleanup::Delete && world.topic_name(key) != CHANGING;
        while self.pause(600).await && world.exists(key) {
            let _ = consumer.poll().await;
            if deletes && world.percent(15) {
                let request =
                    Request::DeleteRecords(consumer.position.plus(-world.pick(&[0, 1, 5])));
                let _ = consumer.client.request_leader(key, request).await;
            }
            if world.percent(20) {
                let position = Offset(world.below(consumer.position.0 as u64 + 1) as i64);
                consumer.seek(position, LeaderEpoch::UNKNOWN);
            }
        }
    }

    /// Pipelines requests, and then stalls, half-closes or leaves. What it reads must still be right.
    async fn misbehave(self: Rc<Self>, key: PartitionKey) {
        let world = &self.world;
        while self.pause(5_000).await && world.exists(key) {
            let mut client = Client::new(world);
            client.timeout_ms = world.pick(&[5, 50, 4_000, 4_000]);
            let Ok(node) = client.leader(key).await else {
                continue;
            };
            let exchange = async |connection: &mut Connection| -> Outcome<()> {
                let from = world.history(key).log_start;
                let (fetches, batch) = (1 + world.below(4), world.random_batch());
                for _ in 0..fetches {
                    connection
                        .send(FETCH_VERSION, &fetch_request(&[(key, from)]))
                        .await?;
                }
                let sent = world
                    .send_batches((connection, node), &[(key, &batch)], Acks::All)
                    .await?;
                let event = match world.percent(50) {
                    true => {
                        connection.socket.half_close();
                        "response to a half-closed client"
                    }
                    false => {
                        world.clients.sleep(world.below(3_000)).await;
                        "response to a stalled client"
                    }
                };
                for _ in 0..fetches {
                    let response = connection.receive::<FetchRequest>(FETCH_VERSION).await?;
                    for partition in response.responses.iter().flat_map(|it| &it.partitions) {
                        let _ = world.check_fetched((node, key), from, partition);
                    }
                }
                world.receive_ack(connection, sent).await??;
                world.trace.count(CLIENTS, event);
                Ok(())
            };
            let _ = client.with_connection(node, exchange).await;
        }
    }
}

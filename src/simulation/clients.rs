//! The load: producers of each kind, consumers and DeleteRecords.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use futures_lite::future::zip;

use super::coordinators::{Call, Reply};
use super::plan::Cleanup;
use super::records::Batch;
use super::requests::{Acks, Request, Response};
use super::world::{CLIENTS, World, partition_in};
use ringmain_base::{NodeId, Offset, ProducerSession};
use ringmain_engine::partition::PartitionError;
use ringmain_storage::log_manager::PartitionKey;

/// Attempts per request. After that the producer starts over, with a new epoch or a new id.
pub const ATTEMPTS_MAX: usize = 12;

impl World {
    pub async fn call_leader(self: &Rc<Self>, key: PartitionKey, request: Request) -> Response {
        let leader = self.find_leader(key).ok_or(PartitionError::NotLeader)?;
        self.call(CLIENTS, leader, key, request).await
    }

    pub async fn request_coordinator(
        self: &Rc<Self>,
        topic: &str,
        call: Call,
        may_be_late: bool,
    ) -> Option<Reply> {
        let leader = self.find_leader(self.key_of(topic))?;
        self.call_coordinator((CLIENTS, leader), call, may_be_late)
            .await
    }

    /// Returns the leader according to some node, which may be stale.
    fn find_leader(&self, key: PartitionKey) -> Option<NodeId> {
        let asked = self.broker(NodeId(1 + self.below(self.plan.node_count as u64) as i32));
        let image = asked.map_or_else(|| self.image(), |broker| broker.image());
        Some(self.broker(partition_in(&image, key)?.leader)?.node)
    }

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
        let load = Self::new(world);
        world.clients.spawn(Rc::clone(&load).follow_topics());
        if world.plan.has_coordinators() {
            load.start_transactional_producers();
            load.start_members();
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
                    clients.spawn(Rc::clone(&self).consume_from_any_replica(key));
                }
            }
            clients.sleep(100).await;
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
        while self.pause(2_000).await && self.world.exists(key) {
            let _ = self
                .world
                .call_leader(
                    key,
                    Request::Produce(self.world.random_batch(), Acks::Leader),
                )
                .await;
        }
    }

    async fn produce_idempotently(self: Rc<Self>, key: PartitionKey) {
        let world = &self.world;
        let (mut producer, mut sequence) = (world.ledger.new_producer(), 0);
        while self.pause(1_500).await && self.world.exists(key) {
            let is_new = sequence == 0;
            let mut next = || self.next_batch(producer, &mut sequence, None);
            let is_delivered = if is_new {
                // Only a connection keeps the order of batches whose producer is unknown.
                let batches: Vec<_> = (0..=world.below(3)).map(|_| next()).collect();
                if let Some(second) = batches.get(1).filter(|_| world.percent(30)) {
                    world.overtake_after_failover(key, second.clone());
                }
                let gap_ms = world.pick(&[0, 20, 250]);
                self.retry(key, Request::Pipeline(batches, gap_ms)).await
            } else if world.percent(40) {
                zip(self.deliver(key, next()), self.deliver(key, next())).await == (true, true)
            } else {
                self.deliver(key, next()).await
            };
            if !is_delivered || world.history(key).has_expired(producer.id) || world.percent(15) {
                (producer, sequence) = (world.ledger.new_producer(), 0);
            }
        }
    }

    pub fn next_batch(
        &self,
        producer: ProducerSession,
        sequence: &mut i32,
        transaction: Option<u64>,
    ) -> Batch {
        let batch = Batch {
            producer,
            sequence: *sequence,
            transaction,
            ..self.world.random_batch()
        };
        *sequence += batch.entries.len() as i32;
        batch
    }

    pub async fn deliver(&self, key: PartitionKey, batch: Batch) -> bool {
        self.retry(key, Request::Produce(batch, Acks::All)).await
    }

    async fn retry(&self, key: PartitionKey, request: Request) -> bool {
        for _ in 0..ATTEMPTS_MAX {
            if self.world.call_leader(key, request.clone()).await.is_ok() {
                return true;
            }
            self.pause(600).await;
        }
        false
    }

    /// A consumer may come to a follower in any state, since it keeps its preferred replica for minutes.
    async fn consume_from_any_replica(self: Rc<Self>, key: PartitionKey) {
        let (world, mut position) = (&self.world, Offset::ZERO);
        while self.pause(600).await && self.world.exists(key) {
            let node = world.pick(&world.partition(key).replicas);
            let from = position.plus(-world.pick(&[0, 0, 5, 50]));
            position = world
                .call(CLIENTS, node, key, Request::ConsumeNearby(from))
                .await
                .unwrap_or(position);
        }
    }

    /// Consumes, rewinds occasionally, and deletes some of the records that it has read.
    async fn consume(self: Rc<Self>, key: PartitionKey) {
        let (world, mut position) = (&self.world, Offset::ZERO);
        while self.pause(1_000).await && self.world.exists(key) {
            position = world
                .call_leader(key, Request::Consume(position))
                .await
                .unwrap_or(position);
            if world.history(key).cleanup == Cleanup::Delete && world.percent(15) {
                let _ = world
                    .call_leader(
                        key,
                        Request::DeleteRecords(position.plus(-world.pick(&[0, 1, 5]))),
                    )
                    .await;
            }
            if world.percent(20) {
                position = Offset(world.below(position.0 as u64 + 1) as i64);
            }
        }
    }
}

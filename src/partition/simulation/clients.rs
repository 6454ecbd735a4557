//! The load: producers of each kind, a consumer, DeleteRecords, and a model of the transaction coordinator.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use futures_lite::future::zip;

use super::plan::Cleanup;
use super::records::Batch;
use super::requests::{Acks, Request, Response};
use super::world::{CLIENTS, World, partition_in};
use crate::base::{NodeId, Offset, ProducerEpoch, ProducerId, ProducerSession};
use crate::cluster::reports::BrokerEpoch;
use crate::partition::PartitionError;
use crate::partition::replication::{MarkerSerial, MarkerStamp};
use crate::protocol::marker::{EndMarker, TransactionResult};
use crate::storage::log_manager::PartitionKey;

/// Of one batch. Then its producer starts over, in a new epoch or under a new id.
const ATTEMPTS_MAX: usize = 12;

#[derive(Default)]
pub struct Coordinator {
    transactions: RefCell<Vec<Transaction>>,
    producer_count: Cell<i64>,
    epoch: Cell<i32>,
    marker_count: Cell<u64>,
}

struct Transaction {
    producer: ProducerSession,
    keys: Vec<PartitionKey>,
    result: Option<TransactionResult>,
}

impl Coordinator {
    pub fn new_producer(&self) -> ProducerSession {
        self.producer_count.update(|count| count + 1);
        ProducerSession {
            id: ProducerId(self.producer_count.get()),
            epoch: ProducerEpoch(0),
        }
    }

    pub fn begin(&self, producer: ProducerSession, keys: Vec<PartitionKey>) -> u64 {
        let mut transactions = self.transactions.borrow_mut();
        transactions.push(Transaction {
            producer,
            keys,
            result: None,
        });
        transactions.len() as u64 - 1
    }

    pub fn decide(&self, transaction: u64, result: TransactionResult) {
        self.transactions.borrow_mut()[transaction as usize].result = Some(result);
    }

    pub fn result_of(&self, transaction: u64) -> Option<TransactionResult> {
        self.transactions.borrow()[transaction as usize].result
    }

    pub fn verify(&self, key: PartitionKey, producer: ProducerSession) -> Response {
        let is_ongoing = |it: &Transaction| {
            it.producer == producer && it.result.is_none() && it.keys.contains(&key)
        };
        match self.transactions.borrow().iter().any(is_ongoing) {
            true => Ok(Offset::ZERO),
            false => Err(PartitionError::OutsideTransaction {
                producer_id: producer.id,
            }
            .into()),
        }
    }

    fn fail_over(&self) {
        self.epoch.update(|epoch| epoch + 1);
        self.marker_count.set(0);
    }
}

impl World {
    /// One attempt's request, for the present leader.
    pub fn stamp_marker(
        &self,
        key: PartitionKey,
        producer: ProducerSession,
        result: TransactionResult,
    ) -> Request {
        let Coordinator {
            epoch,
            marker_count,
            ..
        } = &self.coordinator;
        marker_count.update(|count| count + 1);
        let serial = MarkerSerial {
            coordinator_epoch: epoch.get(),
            broker_epoch: BrokerEpoch(0),
            number: marker_count.get(),
        };
        let stamp = MarkerStamp {
            leader_epoch: self.partition(key).leader_epoch,
            coordinator_partition: 0,
            serial,
        };
        Request::Marker(
            EndMarker {
                producer,
                result,
                coordinator_epoch: epoch.get(),
            },
            stamp,
        )
    }

    /// Asks the leader that some node names, which may be a former one.
    pub async fn call_leader(self: &Rc<Self>, key: PartitionKey, request: Request) -> Response {
        let asked = self.broker(NodeId(1 + self.below(self.plan.node_count as u64) as i32));
        let image = asked.map_or_else(|| self.image(), |broker| broker.image());
        let leader = partition_in(&image, key)
            .and_then(|it| self.broker(it.leader))
            .ok_or(PartitionError::NotLeader)?
            .node;
        self.call(CLIENTS, leader, key, request).await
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
    world: Rc<World>,
    is_stopping: Cell<bool>,
}

impl Load {
    pub fn start(world: &Rc<World>) -> Rc<Self> {
        let load = Rc::new(Self {
            world: Rc::clone(world),
            is_stopping: Cell::new(false),
        });
        for key in world.keys() {
            world
                .clients
                .spawn(Rc::clone(&load).produce_idempotently(key));
            world
                .clients
                .spawn(Rc::clone(&load).produce_without_retries(key));
            world.clients.spawn(Rc::clone(&load).consume(key));
            world
                .clients
                .spawn(Rc::clone(&load).consume_from_any_replica(key));
        }
        for _ in 0..world.below(3) {
            world.clients.spawn(Rc::clone(&load).transact());
        }
        load
    }

    pub fn finish(self: Rc<Self>) {
        self.is_stopping.set(true);
        self.world
            .run_until("transactions finish", || Rc::strong_count(&self) == 1);
    }

    /// False when the client is to stop.
    async fn pause(&self, ms_max: u64) -> bool {
        let world = &self.world;
        world
            .clients
            .sleep(world.below(world.pick(&[20, ms_max, ms_max])))
            .await;
        !self.is_stopping.get()
    }

    async fn produce_without_retries(self: Rc<Self>, key: PartitionKey) {
        while self.pause(2_000).await {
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
        let (mut producer, mut sequence) = (world.coordinator.new_producer(), 0);
        while self.pause(1_500).await {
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
                (producer, sequence) = (world.coordinator.new_producer(), 0);
            }
        }
    }

    async fn transact(self: Rc<Self>) {
        let (world, coordinator) = (&self.world, &self.world.coordinator);
        let (mut producer, mut sequences) = (coordinator.new_producer(), BTreeMap::new());
        while self.pause(1_500).await {
            let mut keys: Vec<_> = (0..=world.below(2))
                .map(|_| world.pick(&world.keys()))
                .collect();
            let transaction = coordinator.begin(producer, keys.clone());
            let mut is_delivered = true;
            for &key in &keys {
                let batch = self.next_batch(
                    producer,
                    sequences.entry(key).or_default(),
                    Some(transaction),
                );
                let timeout_ms = world.pick(&[50, 5_000, 5_000, 5_000]);
                is_delivered = is_delivered
                    && world
                        .clients
                        .timeout(timeout_ms, self.deliver(key, batch))
                        .await
                        == Some(true);
                self.pause(400).await;
            }
            if !is_delivered {
                producer.epoch.0 += 1;
                sequences.clear();
            }
            let (result, event) = match is_delivered && world.percent(65) {
                true => (TransactionResult::Commit, "transaction committed"),
                false => (TransactionResult::Abort, "transaction aborted"),
            };
            coordinator.decide(transaction, result);
            keys.dedup();
            for key in keys {
                while world
                    .call_leader(key, world.stamp_marker(key, producer, result))
                    .await
                    .is_err()
                {
                    if world.percent(10) {
                        coordinator.fail_over();
                    }
                    self.pause(400).await;
                }
            }
            world.trace.count(CLIENTS, event);
        }
    }

    fn next_batch(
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

    async fn deliver(&self, key: PartitionKey, batch: Batch) -> bool {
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
        while self.pause(600).await {
            let node = world.pick(&world.partition(key).replicas);
            let from = position.plus(-world.pick(&[0, 0, 5, 50]));
            position = world
                .call(CLIENTS, node, key, Request::ConsumeNearby(from))
                .await
                .unwrap_or(position);
        }
    }

    /// Reads on, goes back now and then, and deletes some of what it has read.
    async fn consume(self: Rc<Self>, key: PartitionKey) {
        let (world, mut position) = (&self.world, Offset::ZERO);
        while self.pause(1_000).await {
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

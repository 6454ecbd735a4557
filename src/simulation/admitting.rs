//! A broker's early batches and its cores' producer admission, driven as `broker` and `shard` drive them.

use std::cell::RefCell;

use super::broker::Broker;
use super::records::Batch;
use super::requests::{Acks, Request};
use super::shard::Replicas;
use super::world::{World, partition_in};
use ringmain_base::limits::PRODUCER_STATE_BYTES;
use ringmain_engine::partition::PartitionError;
use ringmain_engine::partition::admission::Admission;
use ringmain_protocol::batch::BatchHeader;
use ringmain_protocol::produce::TopicRef;
use ringmain_storage::log_manager::PartitionKey;

impl Broker {
    /// Returns the admission state of the partition's owner shard.
    pub fn admission(&self, key: PartitionKey) -> &RefCell<Admission> {
        self.owner(key).replicas.admission_cell()
    }

    /// Recounts a core's producers. At random, they fill its budget until the next tick.
    pub fn update_admission(&self, replicas: &Replicas) {
        let (world, online) = (&self.world, replicas.online());
        let count: usize = online.iter().map(|(_, it)| it.producer_count()).sum();
        let is_full = world.percent(world.plan.full_producer_state_percent);
        let budget_bytes = (count + if is_full { 0 } else { 1_000 }) * PRODUCER_STATE_BYTES;
        let mut admission = replicas.admission();
        if admission.take_refused_count() > 0 {
            world.trace.count(self.node, "producer state full");
        }
        admission.update(count, budget_bytes, world.clock.timestamp());
    }

    /// Routes a batch to its partition's owner, if the partition is in this node's image.
    pub async fn route_batch(&self, key: PartitionKey, batch: &[u8]) -> Result<(), PartitionError> {
        let (early, topic) = (&self.early_batches, TopicRef::Id(key.topic_id));
        let clock = &self.world.clock;
        if partition_in(&self.image(), key).is_none() {
            early.refuse(&topic, key.partition, batch, clock.timestamp());
            return Err(PartitionError::NotHere);
        }
        self.route(key).await;
        if let Some(first) = early.take(&topic, key, batch, clock.timestamp()) {
            self.world.trace.count(self.node, "early batch");
            let admission = self.admission(key);
            admission
                .borrow_mut()
                .refused_early(first, clock.timestamp());
        }
        Ok(())
    }

    /// Returns the error for a batch that has not reached its log.
    pub async fn refuse(
        &self,
        key: PartitionKey,
        batch: &[u8],
        error: PartitionError,
    ) -> PartitionError {
        let replica = self.route(key).await;
        let response = self.admission(key).borrow_mut().refuse(
            key,
            &BatchHeader::parse(batch).expect("a valid batch"),
            |id| replica.is_some_and(|it| it.knows_producer(id)),
            error.clone(),
            self.world.clock.timestamp(),
        );
        if response != error {
            self.world.trace.count(self.node, "sequence gap");
        }
        response
    }
}

impl World {
    /// Sends the leader a new producer's second batch, as if the first were still on its way to a former leader. It
    /// bypasses the network, which might repeat it: a client would retry the first batch before it.
    pub fn overtake_after_failover(&self, key: PartitionKey, batch: Batch) {
        self.on_broker(self.partition(key).leader, 0, move |broker| {
            broker.spawn(async move |this| {
                if this
                    .route(key)
                    .await
                    .is_some_and(|it| it.may_have_failed_over())
                    && partition_in(&this.image(), key).is_some()
                {
                    this.world
                        .trace
                        .count(this.node, "later batch after a failover");
                    let _ = this.serve(key, Request::Produce(batch, Acks::All)).await;
                }
            });
        });
    }
}

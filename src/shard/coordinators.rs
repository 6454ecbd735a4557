//! The coordinators of this shard: `partition::coordinators` on its executor and its partitions. `subscriptions`
//! matches the patterns of consumer groups, and `lag` measures the groups' lag.

mod lag;
mod subscriptions;

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::commits::COMMIT_WAIT_MAX;
use super::mailbox::Router;
use super::messages::PartitionKey;
use super::partitions::Partitions;
use crate::base::limits::OFFSETS_LOG_BYTES_MIN;
use crate::base::time::monotonic_now;
use crate::base::{Offset, TimestampMs};
use crate::config::{GroupsConfig, TransactionsConfig};
use crate::coordinator::MemoryBudget;
use crate::io::disk::LocalTask;
use crate::io::executor;
use crate::observability::ShardMetrics;
use crate::partition::PartitionError;
use crate::partition::coordinators::environment::{Boxed, CoordinatorLog, Environment};
use crate::protocol::marker::EndMarker;

pub use crate::partition::coordinators::{
    Condition, Coordinators, Decided, Hosted, Kind, groups, partition_of_group, transactions,
};
pub use groups::{GroupCoordinators, OFFSETS_TOPIC};
pub(super) use lag::publish_lag;
pub(crate) use subscriptions::{Sender, TakeHeartbeat};
pub use transactions::{TRANSACTIONS_TOPIC, TransactionCoordinators};

impl GroupCoordinators {
    /// Hosts nothing before [`Coordinators::start`].
    pub fn new(
        partitions: Partitions,
        router: Rc<Router>,
        metrics: Arc<ShardMetrics>,
        config: &GroupsConfig,
        budget: Rc<MemoryBudget>,
    ) -> Self {
        let respond = Box::new(move |caller, reply| router.deliver(caller, reply));
        Self::of_groups(
            Box::new(OnShard(partitions)),
            respond,
            metrics,
            config,
            budget,
        )
    }
}

impl TransactionCoordinators {
    /// Hosts nothing before [`Coordinators::start`].
    pub fn new(
        partitions: Partitions,
        _: Rc<Router>,
        metrics: Arc<ShardMetrics>,
        config: &TransactionsConfig,
        budget: Rc<MemoryBudget>,
    ) -> Self {
        Self::of_transactions(Box::new(OnShard(partitions)), metrics, config, budget)
    }
}

pub(super) struct OnShard(pub Partitions);

impl Environment for OnShard {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn timestamp(&self) -> TimestampMs {
        TimestampMs::now()
    }

    fn commit_deadline(&self) -> Duration {
        monotonic_now() + COMMIT_WAIT_MAX
    }

    fn spawn(&self, task: LocalTask) {
        executor::spawn_local(task).detach();
    }

    fn sleep(&self, duration: Duration) -> LocalTask {
        Box::pin(executor::sleep(duration))
    }

    fn yield_if_needed(&self) -> LocalTask {
        Box::pin(executor::yield_if_needed())
    }

    fn log(&self, key: PartitionKey) -> Result<Rc<dyn CoordinatorLog>, PartitionError> {
        // Nobody appends to a partition that moves.
        if self.0.is_moving(key) {
            return Err(PartitionError::NotLeader);
        }
        Ok(self.0.get(key)?)
    }

    fn append(&self, key: PartitionKey, batch: Bytes) -> Result<Offset, PartitionError> {
        self.0
            .get(key)?
            .append_own(batch.into(), TimestampMs::now())
    }

    fn append_marker(
        &self,
        key: PartitionKey,
        marker: &EndMarker,
    ) -> Result<Offset, PartitionError> {
        self.0.get(key)?.end_transaction(marker, TimestampMs::now())
    }

    fn save_log_start(&self, key: PartitionKey) -> Boxed<'_, io::Result<()>> {
        Box::pin(async move { self.0.give_up_segments(&[key]).await })
    }

    fn load_buffer_bytes(&self, topic: &str) -> usize {
        match topic {
            OFFSETS_TOPIC => self.0.config().offsets_load_buffer_bytes(),
            _ => self.0.config().transactions_load_buffer_bytes(),
        }
    }

    fn rewrite_bytes_min(&self) -> u64 {
        OFFSETS_LOG_BYTES_MIN
    }
}

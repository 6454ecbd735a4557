//! The coordinators of this shard: `replica_manager::coordinators` on its executor and its partitions. `subscriptions`
//! matches the patterns of consumer groups, and `lag` measures the groups' lag.

mod lag;
mod subscriptions;

use std::rc::Rc;
use std::sync::Arc;

use super::mailbox::Router;
use super::partitions::Partitions;
use ringmain_config::{GroupsConfig, TransactionsConfig};
use ringmain_coordinator::MemoryBudget;
use ringmain_observability::ShardMetrics;

pub use crate::replica_manager::coordinators::{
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
            Box::new(partitions.replicas),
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
        Self::of_transactions(Box::new(partitions.replicas), metrics, config, budget)
    }
}

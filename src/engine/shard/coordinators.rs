//! The coordinators of this shard: `replica_manager::coordinators` on its executor and its partitions. `subscriptions`
//! matches the patterns of consumer groups, `lag` measures the groups' lag, and `rewinds` takes their offsets
//! back after a loss of records.

mod compat;
mod lag;
mod rewinds;
mod subscriptions;

use std::rc::Rc;
use std::sync::Arc;

use super::mailbox::Router;
use super::partitions::Partitions;
use crate::replica_manager::coordinators as live;
use ringmain_config::GroupsConfig;
use ringmain_coordinator::MemoryBudget;
use ringmain_observability::ShardMetrics;

pub use crate::replica_manager::coordinators::{Condition, partition_of_group};
pub(super) use compat::ReleasedHandles;
pub use compat::{Coordinators, Decided, Hosted, Kind};
pub use groups::{GroupCoordinators, OFFSETS_TOPIC};
pub(super) use lag::publish_lag;
pub(super) use rewinds::{ReadLeaderStarts, keep_rewinding};
pub(crate) use subscriptions::{Sender, TakeHeartbeat};
pub use transactions::{TRANSACTIONS_TOPIC, TransactionCoordinators};

/// The released interface of the group coordinators.
pub mod groups {
    pub use super::compat::GroupCoordinators;
    pub use crate::replica_manager::coordinators::groups::{Groups, OFFSETS_TOPIC};
}

/// The released interface of the transaction coordinators.
pub mod transactions {
    pub use super::compat::{HostedEnding, TransactionCoordinators};
    pub use crate::replica_manager::coordinators::transactions::{
        TRANSACTIONS_TOPIC, Transactions,
    };
}

impl live::groups::GroupCoordinators {
    /// Hosts nothing before [`Self::start`].
    pub(super) fn new(
        partitions: Partitions,
        router: Rc<Router>,
        metrics: Arc<ShardMetrics>,
        config: &GroupsConfig,
        budget: Rc<MemoryBudget>,
    ) -> Self {
        let respond = Box::new(move |caller, reply| router.deliver(caller, reply));
        Self::of_groups(partitions.replicas, respond, metrics, config, budget)
    }
}

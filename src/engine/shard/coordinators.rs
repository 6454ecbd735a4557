//! The coordinators of this shard: `replica_manager::coordinators` on its executor and its partitions. `subscriptions`
//! matches the patterns of consumer groups, `lag` measures the groups' lag, and `rewinds` lowers their committed
//! offsets after a loss of records.

mod lag;
pub mod markers;
pub(crate) mod patterns;
mod rewinds;
mod subscriptions;
pub(crate) mod verification;
pub(crate) mod watermarks;

pub use crate::replica_manager::coordinators::groups::OFFSETS_TOPIC;
pub(crate) use crate::replica_manager::coordinators::partition_of_group;
pub use crate::replica_manager::coordinators::transactions::TRANSACTIONS_TOPIC;
pub(super) use lag::publish_lag;
pub(super) use rewinds::{ReadLeaderStarts, run_rewinds};
pub(crate) use subscriptions::{Sender, TakeHeartbeat};

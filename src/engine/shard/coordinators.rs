//! The coordinators of this shard: `replica_manager::coordinators` on its executor and its partitions. `subscriptions`
//! matches the patterns of consumer groups, `lag` measures the groups' lag, and `rewinds` lowers their committed
//! offsets after a loss of records.

mod lag;
pub mod marker_sender;
pub(crate) mod markers;
pub(crate) mod patterns;
mod requests;
mod rewinds;
mod shares;
mod subscriptions;
pub(crate) mod verification;
pub(crate) mod watermarks;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::base::Base;
use super::mailbox::Mailbox;
use super::metadata_view::MetadataView;
use super::replication::Peers;
use crate::replica_manager::ReplicaManager;
use crate::replica_manager::coordinators::groups::GroupCoordinators;
use crate::replica_manager::coordinators::transactions::TransactionCoordinators;
use ringmain_coordinator::MemoryBudget;
use ringmain_observability::ShardMetrics;

pub use crate::replica_manager::coordinators::groups::OFFSETS_TOPIC;
pub(crate) use crate::replica_manager::coordinators::partition_of_group;
pub use crate::replica_manager::coordinators::transactions::TRANSACTIONS_TOPIC;
pub(super) use lag::publish_lag;
pub(super) use requests::TakeRequest;
pub(super) use rewinds::{ReadLeaderStarts, run_rewinds};
pub(crate) use subscriptions::Sender;

pub struct Coordinators {
    mailbox: Rc<Mailbox>,
    view: Rc<MetadataView>,
    peers: Rc<Peers>,
    replicas: ReplicaManager,
    metrics: Arc<ShardMetrics>,
    groups: GroupCoordinators,
    transactions: TransactionCoordinators,
    budget: Rc<MemoryBudget>,
    /// `offsets.commit.timeout.ms`.
    commit_timeout: Duration,
}

impl Coordinators {
    pub(super) fn new(base: &Base, peers: &Rc<Peers>) -> Rc<Self> {
        let Base {
            mailbox,
            view,
            replicas,
            metrics,
            ..
        } = base.clone();
        let (config, responder) = (replicas.config(), Rc::clone(&mailbox));
        let budget = MemoryBudget::new(replicas.core_config().coordinator_bytes);
        Rc::new(Self {
            groups: GroupCoordinators::of_groups(
                replicas.clone(),
                Box::new(move |caller, reply| responder.deliver(caller, reply)),
                Arc::clone(&metrics),
                &config.groups,
                Rc::clone(&budget),
            ),
            transactions: TransactionCoordinators::of_transactions(
                replicas.clone(),
                Arc::clone(&metrics),
                &config.transactions,
                Rc::clone(&budget),
            ),
            mailbox,
            view,
            peers: Rc::clone(peers),
            replicas,
            metrics,
            budget,
            commit_timeout: config.groups.commit_timeout,
        })
    }

    pub(crate) fn groups(&self) -> &GroupCoordinators {
        &self.groups
    }

    pub fn transactions(&self) -> &TransactionCoordinators {
        &self.transactions
    }

    /// Share-partitions use it too.
    pub(super) fn budget(&self) -> &Rc<MemoryBudget> {
        &self.budget
    }

    pub(super) fn start(&self) {
        self.groups.start(self.view.image());
        self.transactions.start(self.view.image());
    }

    /// Loads and unloads coordinators after a change of the partitions that this core can write to.
    pub(super) fn follow_leadership(&self) {
        let image = self.view.image();
        self.groups.follow(&image);
        self.groups.withdraw_lag(&self.metrics);
        self.transactions.follow(&image);
    }

    pub(super) fn stop(&self) {
        self.groups.stop();
        self.transactions.stop();
    }
}

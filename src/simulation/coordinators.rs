//! A core's group and transaction coordinators, and the requests that reach them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};

use super::broker::Broker;
use super::network::Message;
use super::requests::Request;
use super::runtime::{SimRuntime, running_broker};
use super::shard::{Replicas, Shard};
use super::world::World;
use ringmain_base::{LeaderEpoch, NodeId, ShardId, TopicId, TopicPartition};
use ringmain_cluster::MetadataImage;
use ringmain_config::{BrokerConfig, Overrides};
use ringmain_coordinator::machine::input::Origin;
use ringmain_coordinator::messages::CommitRequest;
use ringmain_coordinator::share::state::{StateRequest, StateResponse};
use ringmain_coordinator::transaction::messages::AddPartitions;
use ringmain_coordinator::transaction::{self, TransactionError};
use ringmain_coordinator::{self as group, Caller, GroupError, MemoryBudget};
use ringmain_engine::partition::PartitionError;
use ringmain_engine::partition::replication::{MarkerOutcome, MarkerSerial, StampedMarker};
use ringmain_engine::replica_manager::coordinators::groups::{GroupCoordinators, OFFSETS_TOPIC};
use ringmain_engine::replica_manager::coordinators::markers::MarkerSender;
use ringmain_engine::replica_manager::coordinators::transactions::{
    TRANSACTIONS_TOPIC, TransactionCoordinators,
};
use ringmain_engine::replica_manager::coordinators::verification::{
    check_coordinator_epoch, check_marker_epochs, coordinator_of, knows_partitions,
};
use ringmain_engine::replica_manager::core::Core;
use ringmain_io::local::{OneshotSender, oneshot};
use ringmain_observability::ShardMetrics;
use ringmain_storage::log_manager::PartitionKey;

pub const SESSION_TIMEOUT_MS: i32 = 2_000;

#[derive(Debug, Clone)]
pub enum Call {
    /// Includes the transaction that an offset commit belongs to.
    Group(group::Request, Option<u64>),
    Transaction(transaction::Request),
    /// From a leader, with the coordinator epoch and the topic id that it knows.
    Verify(LeaderEpoch, TopicId, AddPartitions),
    /// For the only share group, which its first request creates.
    ShareState(PartitionKey, StateRequest),
}

#[derive(Debug, Clone)]
pub enum Reply {
    /// With the coordinator's epoch.
    Group(group::Reply, LeaderEpoch),
    Transaction(transaction::Reply),
    ShareState(StateResponse),
}

pub struct Coordinators {
    pub groups: GroupCoordinators<SimRuntime>,
    pub transactions: TransactionCoordinators<SimRuntime>,
    pub has_cut_off_changed: Cell<bool>,
    callers: Rc<RefCell<BTreeMap<Caller, OneshotSender<group::Reply>>>>,
}

impl Coordinators {
    pub fn new(replicas: &Replicas, metrics: &Arc<ShardMetrics>) -> Self {
        static CONFIG: LazyLock<BrokerConfig> = LazyLock::new(|| {
            let mut config = BrokerConfig::load(Overrides::default()).unwrap().0;
            config.groups.initial_rebalance_delay_ms = 100;
            config.groups.session_timeout_ms_min = SESSION_TIMEOUT_MS;
            config.groups.consumer_session_timeout_ms = SESSION_TIMEOUT_MS;
            config.transactions.abort_interval_ms = 500;
            config
        });
        let callers = Rc::<RefCell<BTreeMap<_, OneshotSender<_>>>>::default();
        let waiting = Rc::clone(&callers);
        let respond = move |caller: Caller, reply: group::Reply| {
            let sender = waiting.borrow_mut().remove(&caller);
            drop(sender.expect("a caller gets one reply").send(reply));
        };
        let budget = MemoryBudget::new(1 << 20);
        Self {
            groups: GroupCoordinators::of_groups(
                replicas.clone(),
                Box::new(respond),
                Arc::clone(metrics),
                &CONFIG.groups,
                Rc::clone(&budget),
            ),
            transactions: TransactionCoordinators::of_transactions(
                replicas.clone(),
                Arc::clone(metrics),
                &CONFIG.transactions,
                budget,
            ),
            has_cut_off_changed: Cell::new(false),
            callers,
        }
    }
}

impl World {
    pub fn topic_partition(&self, key: PartitionKey) -> TopicPartition {
        TopicPartition {
            topic: self.topic_name(key).into(),
            partition: key.partition,
        }
    }

    /// `may_be_late` is for requests that carry their transaction's own epoch. Kafka's protocol does not protect the
    /// others from a late copy, so they are dropped once the caller has stopped waiting.
    pub async fn call_coordinator(
        self: &Rc<Self>,
        (from, to): (NodeId, NodeId),
        call: Call,
        may_be_late: bool,
    ) -> Option<Reply> {
        match self
            .exchange(from, to, |id| Message::Call {
                id,
                call,
                may_be_late,
            })
            .await?
        {
            Message::Reply { reply, .. } => Some(reply),
            _ => None,
        }
    }
}

impl Broker {
    /// Returns `None` if the call is dropped because `is_wanted` has become false.
    pub async fn coordinate(&self, call: Call, is_wanted: impl Fn() -> bool) -> Option<Reply> {
        self.own_id().filter(|_| self.is_serving.get())?;
        let (request, topic_id) = match call {
            Call::Group(request, transaction) => {
                return self.coordinate_group(request, transaction, is_wanted).await;
            }
            Call::ShareState(key, request) => {
                let home = self.world.key_of(OFFSETS_TOPIC);
                let response = self.owner(home).coordinators.groups.decide_share(
                    home,
                    true,
                    move |machine, out| {
                        let id = group::Text::from("share");
                        machine.reset_share_offsets(&id, &[], out)?;
                        Ok(machine.access_share_state(&id, key, request, out))
                    },
                );
                return Some(Reply::ShareState(
                    response.await.unwrap_or(StateResponse::Unavailable),
                ));
            }
            Call::Transaction(request) => (request, None),
            Call::Verify(epoch, topic_id, request) => {
                check_coordinator_epoch(&self.image(), &request.transactional_id, epoch).ok()?;
                (transaction::Request::AddPartitions(request), Some(topic_id))
            }
        };
        let key = is_wanted().then(|| self.world.key_of(TRANSACTIONS_TOPIC))?;
        let transactions = &self.owner(key).coordinators.transactions;
        Some(Reply::Transaction(
            match knows_partitions(
                &Core::image(&**self.owner(key)),
                &request,
                topic_id.as_slice(),
            ) {
                true => transactions.take(key, request).await,
                false => request.refuse(TransactionError::NotAvailable),
            },
        ))
    }

    async fn coordinate_group(
        &self,
        mut request: group::Request,
        transaction: Option<u64>,
        is_wanted: impl Fn() -> bool,
    ) -> Option<Reply> {
        let key = self.world.key_of(OFFSETS_TOPIC);
        while is_wanted() {
            let epoch = self.replica(key)?.leader_epoch();
            let (sender, reply) = oneshot();
            let caller = Caller {
                shard: ShardId(0),
                id: self.world.ledger.next_number(),
            };
            let coordinators = &self.owner(key).coordinators;
            coordinators.callers.borrow_mut().insert(caller, sender);
            coordinators
                .groups
                .take_resolved(key, caller, request.clone(), Origin::Client);
            match (reply.await.ok()?, &mut request) {
                (
                    group::Reply::VerifyTransaction(verification),
                    group::Request::CommitOffsets(CommitRequest {
                        transaction: Some(part),
                        ..
                    }),
                ) => part.verification = Some(verification),
                (reply, _) => return Some(Reply::Group(reply, epoch)),
            }
            if self.verify(key, transaction?).await.is_err() {
                return Some(Reply::Group(
                    request.refuse(GroupError::NotAvailable),
                    epoch,
                ));
            }
        }
        None
    }

    /// Asks the transaction coordinator to verify that this partition is in the transaction, or to add it.
    pub async fn verify(&self, key: PartitionKey, transaction: u64) -> Result<(), PartitionError> {
        let (world, image) = (&self.world, self.image());
        let transaction = world.ledger.transaction(transaction);
        let Some(transactional_id) = transaction.transactional_id else {
            return Ok(());
        };
        let verdict = async {
            let unavailable = TransactionError::NotAvailable;
            let coordinator = coordinator_of(&image, &transactional_id).ok_or(unavailable)?;
            let replica = self.route(key).await.ok_or(unavailable)?;
            check_marker_epochs(
                coordinator,
                &[replica.last_coordinator_epoch(transaction.producer.id)],
            )?;
            let request = AddPartitions {
                transactional_id: transactional_id.clone(),
                producer: transaction.producer,
                partitions: vec![world.topic_partition(key)],
                verify_only: !transaction.has_own_epoch,
            };
            let call = Call::Verify(coordinator.leader_epoch, key.topic_id, request);
            match world
                .call_coordinator((self.node, coordinator.leader), call, true)
                .await
            {
                Some(Reply::Transaction(transaction::Reply::AddPartitions(verdicts))) => {
                    verdicts?[0]
                }
                _ => Err(unavailable),
            }
        };
        verdict
            .await
            .map_err(|error| PartitionError::Unverified(error.to_string()))
    }
}

impl MarkerSender for Shard {
    type Runtime = SimRuntime;
    const MARKERS_PER_MESSAGE_MAX: usize = 2;

    fn transactions(&self) -> &TransactionCoordinators<SimRuntime> {
        &self.coordinators.transactions
    }

    fn image(&self) -> Arc<MetadataImage> {
        Core::image(self)
    }

    fn next_marker_serial(&self, coordinator_epoch: i32) -> MarkerSerial {
        self.replicas.next_marker_serial(coordinator_epoch)
    }

    async fn send(
        self: Rc<Self>,
        leader: NodeId,
        markers: Vec<StampedMarker>,
    ) -> Vec<MarkerOutcome> {
        let (broker, mut outcomes) = (running_broker(), Vec::new());
        for StampedMarker { key, marker, stamp } in markers {
            let response = broker
                .world
                .call(broker.node, leader, key, Request::Marker(marker, stamp))
                .await;
            outcomes.push(MarkerOutcome::of(response.map(drop).map_err(Into::into)));
        }
        outcomes
    }
}

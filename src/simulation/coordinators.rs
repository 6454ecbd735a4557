//! A broker's group and transaction coordinators: their clock and I/O, and the requests that reach them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::{Rc, Weak};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_lite::future::yield_now;

use super::broker::Broker;
use super::network::Message;
use super::records::decode;
use super::requests::Request;
use super::world::World;
use crate::base::{LeaderEpoch, NodeId, Offset, ShardId, TimestampMs, TopicPartition};
use crate::cluster::MetadataImage;
use crate::cluster::reports::BrokerEpoch;
use crate::config::{BrokerConfig, Overrides};
use crate::coordinator::messages::CommitRequest;
use crate::coordinator::share::state::{StateRequest, StateResponse};
use crate::coordinator::transaction::messages::AddPartitions;
use crate::coordinator::transaction::{self, TransactionError};
use crate::coordinator::{self as group, Caller, GroupError, MemoryBudget};
use crate::io::disk::LocalTask;
use crate::io::local::{OneshotSender, oneshot};
use crate::observability::ShardMetrics;
use crate::partition::PartitionError;
use crate::partition::coordinators::environment::{Boxed, CoordinatorLog, Environment};
use crate::partition::coordinators::groups::{GroupCoordinators, OFFSETS_TOPIC};
use crate::partition::coordinators::markers::{MarkerSender, send_markers};
use crate::partition::coordinators::transactions::{TRANSACTIONS_TOPIC, TransactionCoordinators};
use crate::partition::coordinators::verification::{
    check_coordinator_epoch, check_marker_epochs, coordinator_of,
};
use crate::partition::replication::{MarkerOutcome, MarkerSerial, StampedMarker};
use crate::protocol::marker::EndMarker;
use crate::storage::log_manager::PartitionKey;

pub const SESSION_TIMEOUT_MS: i32 = 2_000;

#[derive(Debug, Clone)]
pub enum Call {
    /// With the transaction that a commit is a part of.
    Group(group::Request, Option<u64>),
    Transaction(transaction::Request),
    /// From a leader, with the coordinator epoch that it knows.
    Verify(LeaderEpoch, AddPartitions),
    /// Of the one share group, which its first request creates.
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
    pub groups: GroupCoordinators,
    pub transactions: TransactionCoordinators,
    pub has_cut_off_changed: Cell<bool>,
    callers: Rc<RefCell<BTreeMap<Caller, OneshotSender<group::Reply>>>>,
}

impl Coordinators {
    pub fn new(broker: &Weak<Broker>) -> Self {
        static CONFIG: LazyLock<BrokerConfig> = LazyLock::new(|| {
            let mut config = BrokerConfig::load(Overrides::default()).unwrap().0;
            config.groups.initial_rebalance_delay_ms = 100;
            config.groups.session_timeout_ms_min = SESSION_TIMEOUT_MS;
            config.groups.consumer_session_timeout_ms = SESSION_TIMEOUT_MS;
            config.transactions.abort_interval_ms = 500;
            config
        });
        static METRICS: LazyLock<Arc<ShardMetrics>> =
            LazyLock::new(|| Arc::new(ShardMetrics::new(0, 0)));
        let callers = Rc::<RefCell<BTreeMap<_, OneshotSender<_>>>>::default();
        let waiting = Rc::clone(&callers);
        let respond = move |caller: Caller, reply: group::Reply| {
            let sender = waiting.borrow_mut().remove(&caller);
            drop(sender.expect("a caller gets one reply").send(reply));
        };
        let environment = || Box::new(OnBroker(Weak::clone(broker)));
        let budget = MemoryBudget::new(1 << 20);
        Self {
            groups: GroupCoordinators::of_groups(
                environment(),
                Box::new(respond),
                Arc::clone(&METRICS),
                &CONFIG.groups,
                Rc::clone(&budget),
            ),
            transactions: TransactionCoordinators::of_transactions(
                environment(),
                Arc::clone(&METRICS),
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
    pub fn start_coordinators(self: &Rc<Self>) {
        if self.world.plan.has_coordinators() {
            self.coordinators.groups.start(Arc::new(self.image()));
            self.coordinators.transactions.start(Arc::new(self.image()));
            self.process.spawn(send_markers(Rc::clone(self)));
        }
    }

    pub fn host_coordinators(&self) {
        let image = Arc::new(self.image());
        self.coordinators.groups.follow(&image);
        self.coordinators.transactions.follow(&image);
    }

    /// `None` if the call is dropped, because `is_wanted` has turned false.
    pub async fn coordinate(&self, call: Call, is_wanted: impl Fn() -> bool) -> Option<Reply> {
        let request = match call {
            Call::Group(request, transaction) => {
                return self.coordinate_group(request, transaction, is_wanted).await;
            }
            Call::ShareState(key, request) => {
                let home = self.world.key_of(OFFSETS_TOPIC);
                let response =
                    self.coordinators
                        .groups
                        .decide_share(home, true, move |machine, _| {
                            let id = group::Text::from("share");
                            machine.reset_share_offsets(&id, &[])?;
                            Ok(machine.access_share_state(&id, key, request))
                        });
                return Some(Reply::ShareState(
                    response.await.unwrap_or(StateResponse::Unavailable),
                ));
            }
            Call::Transaction(request) => request,
            Call::Verify(epoch, request) => {
                check_coordinator_epoch(&self.image(), &request.transactional_id, epoch).ok()?;
                transaction::Request::AddPartitions(request)
            }
        };
        let key = is_wanted().then(|| self.world.key_of(TRANSACTIONS_TOPIC))?;
        Some(Reply::Transaction(
            self.coordinators.transactions.take(key, request).await,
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
            self.coordinators
                .callers
                .borrow_mut()
                .insert(caller, sender);
            self.coordinators
                .groups
                .take_resolved(key, caller, request.clone());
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

    /// Asks the transaction's coordinator whether this leader's partition is in it, or has it added.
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
            let call = Call::Verify(coordinator.leader_epoch, request);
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

impl MarkerSender for Broker {
    const MARKERS_PER_MESSAGE_MAX: usize = 2;

    fn transactions(&self) -> &TransactionCoordinators {
        &self.coordinators.transactions
    }

    fn image(&self) -> Arc<MetadataImage> {
        Arc::new(Broker::image(self))
    }

    fn next_marker_serial(&self, coordinator_epoch: i32) -> MarkerSerial {
        MarkerSerial {
            coordinator_epoch,
            broker_epoch: self.own_id().map_or(BrokerEpoch(0), |own| own.broker_epoch),
            number: self.world.ledger.next_number(),
        }
    }

    async fn send(
        self: Rc<Self>,
        leader: NodeId,
        markers: Vec<StampedMarker>,
    ) -> Vec<MarkerOutcome> {
        let mut outcomes = Vec::new();
        for StampedMarker { key, marker, stamp } in markers {
            let response = self
                .world
                .call(self.node, leader, key, Request::Marker(marker, stamp))
                .await;
            outcomes.push(MarkerOutcome::of(response.map(drop).map_err(Into::into)));
        }
        outcomes
    }
}

struct OnBroker(Weak<Broker>);

impl OnBroker {
    fn broker(&self) -> Rc<Broker> {
        self.0.upgrade().expect("its tasks end with the broker")
    }
}

impl Environment for OnBroker {
    fn now(&self) -> Instant {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        *START + self.broker().world.clock.now()
    }

    fn timestamp(&self) -> TimestampMs {
        self.broker().world.clock.timestamp()
    }

    fn commit_deadline(&self) -> Duration {
        self.broker().world.clock.now() + Duration::from_secs(3)
    }

    fn spawn(&self, task: LocalTask) {
        self.broker().process.spawn(task);
    }

    fn sleep(&self, duration: Duration) -> LocalTask {
        let process = Rc::clone(&self.broker().process);
        Box::pin(async move { process.sleep(duration.as_millis() as u64).await })
    }

    fn yield_if_needed(&self) -> LocalTask {
        Box::pin(yield_now())
    }

    fn log(&self, key: PartitionKey) -> Result<Rc<dyn CoordinatorLog>, PartitionError> {
        Ok(self.broker().replica(key).ok_or(PartitionError::NotHere)?)
    }

    fn append(&self, key: PartitionKey, batch: Bytes) -> Result<Offset, PartitionError> {
        let broker = self.broker();
        let replica = broker.replica(key).ok_or(PartitionError::NotHere)?;
        let (base, (records, _)) = (replica.log_end(), decode(batch.clone()));
        let end = replica.append_own(batch.into(), self.timestamp())?;
        let contents = records.iter().map(|record| record.content);
        broker.world.history(key).appended(
            replica.leader_epoch(),
            base,
            records[0].producer,
            contents,
        );
        Ok(end)
    }

    fn append_marker(
        &self,
        key: PartitionKey,
        marker: &EndMarker,
    ) -> Result<Offset, PartitionError> {
        let broker = self.broker();
        let replica = broker.replica(key).ok_or(PartitionError::NotHere)?;
        let end = replica.end_transaction(marker, self.timestamp())?;
        broker.world.history(key).appended_marker(&replica, marker);
        Ok(end)
    }

    fn save_log_start(&self, key: PartitionKey) -> Boxed<'_, io::Result<()>> {
        let broker = self.broker();
        broker.world.observe(&broker);
        broker
            .world
            .trace
            .count(broker.node, "coordinator log rewritten");
        Box::pin(async move {
            if let Some(replica) = broker.replica(key) {
                broker.save_log_start(&replica).await;
            }
            Ok(())
        })
    }

    fn load_buffer_bytes(&self, _: &str) -> usize {
        2_000
    }

    /// Every other process leaves its logs to compaction.
    fn rewrite_bytes_min(&self) -> u64 {
        [3_000, u64::MAX][self.broker().incarnation.0 as usize % 2]
    }
}

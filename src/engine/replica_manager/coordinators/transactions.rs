//! The transaction-specific part of coordinator hosting: delivering replies, and queueing ended transactions for
//! `markers` to send.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use slab::Slab;

use super::{Condition, Coordinators, Decided, Hosted, Kind, events};
use crate::partition::TimeRange;
use crate::replica_manager::ReplicaManager;
use ringmain_base::{ProducerSession, TimestampMs, TopicPartition};
use ringmain_cluster::MetadataImage;
use ringmain_config::TransactionsConfig;
use ringmain_coordinator::records::Encoded;
use ringmain_coordinator::transaction::messages::{
    Caller, Decision, ListedTransaction, Output, PendingMarkers,
};
use ringmain_coordinator::transaction::{
    Event, Record, Reply, Request, TransactionCoordinator, TransactionError, TransactionSettings,
};
use ringmain_coordinator::{MemoryBudget, Text};
use ringmain_io::local::{Notify, OneshotSender, oneshot};
use ringmain_observability::ShardMetrics;
use ringmain_storage::log_manager::PartitionKey;

/// The transaction coordinators' internal topic, named as in Kafka.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The transaction coordinators of this shard.
pub type TransactionCoordinators = Coordinators<Transactions>;

pub struct Transactions {
    metrics: Arc<ShardMetrics>,
    settings: Rc<TransactionSettings>,
    abort_interval: Duration,
    budget: Rc<MemoryBudget>,
    waiting: RefCell<Slab<OneshotSender<Reply>>>,
    endings: RefCell<Vec<HostedPendingMarkers>>,
    markers_added: Notify,
}

/// A transaction whose markers are pending, and the coordinator that tracks their progress.
pub(crate) struct HostedPendingMarkers {
    pub hosted: Rc<Hosted<Transactions>>,
    pub ending: PendingMarkers,
}

impl Transactions {
    fn reply(&self, caller: Caller, reply: Reply) {
        let sender = self.waiting.borrow_mut().try_remove(caller);
        if let Some(sender) = sender {
            // The connection may have closed meanwhile.
            let _ = sender.send(reply);
        }
    }
}

impl Kind for Transactions {
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;
    type Machine = TransactionCoordinator;
    type Event = Event;
    type Record = Record;
    type Output = Output;
    /// A transactional id.
    type Timer = Text;

    fn new_machine(&self, _: Option<&Arc<MetadataImage>>) -> TransactionCoordinator {
        TransactionCoordinator::new(Rc::clone(&self.settings), Rc::clone(&self.budget))
    }

    fn decide(
        machine: &mut TransactionCoordinator,
        now: TimestampMs,
        age: Duration,
        event: Event,
    ) -> Decided<Self> {
        decided(machine.decide(now, age, event))
    }

    fn replay(machine: &mut TransactionCoordinator, record: &Record) {
        machine.replay(record);
    }

    fn encode(_: &TransactionCoordinator, record: &Record) -> Encoded {
        record.encode()
    }

    fn load(
        machine: &mut TransactionCoordinator,
        key: &[u8],
        value: Option<&[u8]>,
        _: Option<ProducerSession>,
    ) -> Result<(), String> {
        if let Some(record) = Record::decode(key, value).map_err(|error| error.to_string())? {
            machine.replay(&record);
        }
        Ok(())
    }

    fn replay_loss(machine: &mut TransactionCoordinator) {
        machine.replay_loss();
    }

    fn records_after(
        machine: &TransactionCoordinator,
        id: Option<&Text>,
    ) -> Option<(Text, Vec<Record>)> {
        let record = machine.record_after(id)?;
        Some((record.transactional_id.clone(), vec![record]))
    }

    fn count(machine: &TransactionCoordinator) -> usize {
        machine.id_count()
    }

    fn loaded(host: &Coordinators<Self>, hosted: &Rc<Hosted<Self>>) {
        host.handle(hosted, Event::Loaded);
        // Otherwise the first tick does it.
        if !host.refuses_appends(hosted.key) {
            host.decide(hosted, |machine, now, age| {
                decided(machine.correct_start_times(now, age))
            });
        }
    }

    fn timeout(id: Text) -> Event {
        Event::Timeout(id)
    }

    fn tick_interval(&self) -> Duration {
        self.abort_interval
    }

    fn tick(machine: &mut Self::Machine, now: TimeRange, age: Duration) -> Decided<Self> {
        let earliest = now.earliest;
        decided(machine.decide(now.latest, age, Event::Tick { earliest }))
    }

    /// Every output waits: a reply may reveal other requests' uncommitted changes, and markers need a durable outcome.
    fn can_skip_commit(_: &Output) -> bool {
        false
    }

    fn deliver(host: &Coordinators<Self>, hosted: &Rc<Hosted<Self>>, output: Output) {
        let kind = host.kind();
        match output {
            Output::Reply(caller, reply) => kind.reply(caller, reply),
            Output::End(ending) => {
                let hosted = Rc::clone(hosted);
                kind.endings
                    .borrow_mut()
                    .push(HostedPendingMarkers { hosted, ending });
                kind.markers_added.notify_all();
            }
        }
    }

    fn abandon(&self, machine: &mut TransactionCoordinator, outputs: Vec<Output>) {
        for output in outputs {
            // An uncommitted transaction outcome is discarded; only replies need an error.
            if let Output::Reply(caller, reply) = output {
                self.reply(caller, reply.into_refusal(TransactionError::NotCoordinator));
            }
        }
        for (caller, reply) in machine.abandon() {
            self.reply(caller, reply);
        }
    }

    fn note_usage(host: &Coordinators<Self>) {
        let metrics = &host.kind().metrics;
        metrics.set_coordinator_bytes(host.kind().budget.used_bytes() as u64);
        let (mut count, mut oldest) = (0, None);
        for hosted in host.0.hosted.borrow().values() {
            let (open, started_at) = hosted.machine.borrow().open_transactions();
            count += open;
            oldest = oldest.into_iter().chain(started_at).min();
        }
        metrics.set_open_transactions(count as u64, oldest);
    }
}

impl Coordinators<Transactions> {
    /// Hosts nothing before [`Coordinators::start`].
    pub fn of_transactions(
        replicas: ReplicaManager,
        metrics: Arc<ShardMetrics>,
        config: &TransactionsConfig,
        budget: Rc<MemoryBudget>,
    ) -> Self {
        let transactions = Transactions {
            metrics,
            settings: Rc::new(settings(config)),
            abort_interval: Duration::from_millis(config.abort_interval_ms),
            budget,
            waiting: RefCell::default(),
            endings: RefCell::default(),
            markers_added: Notify::new(),
        };
        Self::of_kind(transactions, replicas, Duration::ZERO)
    }

    /// Applies a new image, after its partitions were opened.
    pub fn follow(&self, image: &Arc<MetadataImage>) {
        self.replace_image(image);
    }

    /// Handles a request for a transactional id of the partition. Requests are processed in call order.
    pub fn take(&self, key: PartitionKey, request: Request) -> impl Future<Output = Reply> + use<> {
        let refusal = request.refuse(TransactionError::NotCoordinator);
        let (sender, reply) = oneshot();
        let hosted = self.hosted(key);
        let is_read_only = matches!(request, Request::Describe { .. });
        let error = match hosted.as_ref().map(|hosted| hosted.condition.get()) {
            None | Some(Condition::Gone) => Some(TransactionError::NotCoordinator),
            Some(Condition::Loading) => Some(TransactionError::Loading),
            Some(Condition::Active) => {
                let is_refused = !is_read_only && self.refuses_appends(key);
                is_refused.then_some(TransactionError::NotAvailable)
            }
        };
        // Such an EndTxn looks like a retry, and is answered without a write. But unless epochs are bumped, it may end
        // a later transaction that a successor coordinator has begun.
        let is_repeated_end = matches!((&request, &hosted), (Request::End(end), Some(hosted))
            if !hosted.machine.borrow().is_ongoing(&end.transactional_id));
        match (hosted.clone(), error) {
            (Some(hosted), None) => {
                let from = self.kind().waiting.borrow_mut().insert(sender);
                self.handle(&hosted, Event::Request { from, request });
            }
            (_, error) => {
                let error = error.unwrap_or(TransactionError::NotCoordinator);
                let _ = sender.send(request.refuse(error));
            }
        }
        let this = self.clone();
        async move {
            let Ok(reply) = reply.await else {
                return refusal;
            };
            let is_unproven = is_repeated_end && matches!(reply, Reply::End(Ok(_)));
            match hosted.filter(|_| is_unproven || is_final_refusal(&reply)) {
                Some(hosted) if !this.confirm_leadership(&hosted).await => refusal,
                _ => reply,
            }
        }
    }

    /// A deposed coordinator has stale state, and does not know it until a write fails. So this commits a record
    /// that changes nothing: the tombstone of the empty id, which no producer can have.
    async fn confirm_leadership(&self, hosted: &Rc<Hosted<Transactions>>) -> bool {
        match self.log_of(hosted) {
            Ok(log) if log.is_sole_replica() => true,
            Ok(_) if hosted.is_active() => {
                let record = Record {
                    transactional_id: "".into(),
                    value: None,
                };
                let now = TimestampMs::now();
                hosted
                    .outbox
                    .borrow_mut()
                    .push(&hosted.machine.borrow(), &record, now);
                self.expect_commit(hosted).await.is_ok()
            }
            _ => false,
        }
    }

    /// Lists the transactional ids of this shard.
    ///
    /// # Errors
    /// Fails if some ids are not loaded yet.
    pub fn list(&self) -> Result<Vec<ListedTransaction>, TransactionError> {
        if self.is_loading() {
            return Err(TransactionError::Loading);
        }
        let ids = |it: &Rc<Hosted<Transactions>>| it.machine.borrow().list().collect::<Vec<_>>();
        Ok(self.active().iter().flat_map(ids).collect())
    }

    /// Returns the transactions whose outcome has been committed since the last call. Waits for at least one.
    pub(crate) async fn next_pending_markers(&self) -> Vec<HostedPendingMarkers> {
        loop {
            let added = self.kind().markers_added.notified();
            let endings = std::mem::take(&mut *self.kind().endings.borrow_mut());
            if !endings.is_empty() {
                return endings;
            }
            added.await;
        }
    }

    /// Records that the partitions have their marker, or have been deleted.
    pub(crate) fn note_marked(
        &self,
        ending: &HostedPendingMarkers,
        partitions: Vec<TopicPartition>,
    ) {
        if ending.hosted.is_active() && !partitions.is_empty() {
            let marked = Event::Marked {
                transactional_id: ending.ending.transactional_id.clone(),
                producer: ending.ending.producer,
                partitions,
            };
            self.handle(&ending.hosted, marked);
        }
    }
}

fn decided(decision: Decision) -> Decided<Transactions> {
    decision.fencings.into_iter().for_each(events::log_fencing);
    let timers = decision.timers.into_iter();
    Decided {
        records: decision.records,
        outputs: decision.outputs,
        timers: timers
            .map(|(id, after_ms)| (id, after_ms.map(Duration::from_millis)))
            .collect(),
    }
}

/// Whether the producer would abort or close instead of retrying.
fn is_final_refusal(reply: &Reply) -> bool {
    use TransactionError::{Fenced, InvalidMapping, InvalidState};
    match reply {
        Reply::AddPartitions(Ok(verdicts)) => verdicts.iter().any(Result::is_err),
        Reply::AddPartitions(Err(error))
        | Reply::InitProducer(Err(error))
        | Reply::End(Err(error)) => matches!(error, Fenced | InvalidMapping | InvalidState),
        Reply::InitProducer(Ok(_)) | Reply::End(Ok(_)) | Reply::Describe(_) => false,
    }
}

fn settings(config: &TransactionsConfig) -> TransactionSettings {
    TransactionSettings {
        timeout_ms_max: config.timeout_ms_max,
        id_expiration_ms: config.id_expiration_ms,
        expiry_interval_ms: config.expiry_interval_ms,
        retry_backoff_max_ms: config.retry_backoff_max_ms,
    }
}

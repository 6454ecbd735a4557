//! Transaction verification for produced batches (KIP-890). A batch is appended immediately if its transaction is open
//! in the partition, and otherwise once the coordinator has confirmed that the partition is in the transaction.
//!
//! Later batches with the same transactional id queue behind it, so that each partition sees the producer's batches in
//! order.

use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};
use std::rc::{Rc, Weak};

use super::appends::{Appended, Appending};
use crate::shard::produce::ProducePath;

use crate::partition::PartitionError;
use crate::partition::producers::verification::{Guard, TransactionStart};
use crate::shard::messages::{PartitionKey, ProduceItem};
use ringmain_base::{ProducerSession, TimestampMs, TopicPartition};
use ringmain_coordinator::Text;
use ringmain_coordinator::transaction::TransactionError;
use ringmain_coordinator::transaction::messages::AddPartitions;
use ringmain_io::executor;
use ringmain_io::local::{Notify, OneshotSender, oneshot};
use ringmain_protocol::batch::BatchHeader;

/// From this version of Produce, each transaction has its own epoch, and the broker adds the partitions to it.
const OWN_EPOCHS_FROM: i16 = 12;

/// The maximum number of verification attempts for one batch.
const ATTEMPTS_MAX: usize = 3;

/// The batches of one call.
struct Waiting {
    items: Vec<ProduceItem>,
    appended: OneshotSender<Vec<Appended>>,
}

/// The batches that wait for verification, by transactional id. An id has an entry as long as a task drains its queue.
#[derive(Default)]
pub struct PendingVerifications {
    queues: RefCell<HashMap<Text, VecDeque<Waiting>>>,
    /// For each partition, the number of batches that will be appended once a coordinator has responded.
    expected: RefCell<HashMap<PartitionKey, usize>>,
    pub(crate) settled: Notify,
}

impl PendingVerifications {
    /// Whether a batch of the partition waits for a coordinator.
    pub(crate) fn is_expected(&self, key: PartitionKey) -> bool {
        self.expected.borrow().contains_key(&key)
    }

    fn expect(&self, items: &[ProduceItem]) {
        let mut expected = self.expected.borrow_mut();
        for item in items {
            *expected.entry(item.key).or_default() += 1;
        }
    }

    fn settle(&self, keys: &[PartitionKey]) {
        let mut expected = self.expected.borrow_mut();
        for key in keys {
            if let Some(count) = expected.get_mut(key) {
                *count -= 1;
                if *count == 0 {
                    expected.remove(key);
                    self.settled.notify_all();
                }
            }
        }
    }
}

impl ProducePath {
    /// Appends the batches now, or queues them to be appended in order.
    pub(crate) fn append_transactional(
        &self,
        transactional_id: Text,
        items: &mut Vec<ProduceItem>,
    ) -> Appending {
        let now = TimestampMs::now();
        let mut queues = self.pending_verifications.queues.borrow_mut();
        let queue = queues.get_mut(&transactional_id);
        if queue.is_none() && !items.iter().any(|item| self.guard(item, now).is_some()) {
            drop(queues);
            return self.append_all(items.drain(..).map(Ok));
        }
        self.pending_verifications.expect(items);
        let (sender, receiver) = oneshot();
        let waiting = Waiting {
            items: std::mem::take(items),
            appended: sender,
        };
        match queue {
            Some(queue) => queue.push_back(waiting),
            None => {
                queues.insert(transactional_id.clone(), VecDeque::from([waiting]));
                drop(queues); // the task may begin at once
                let path = self.this.clone();
                executor::spawn_local(drain_queue(path, transactional_id)).detach();
            }
        }
        Appending::Later(receiver)
    }

    /// Returns the guard that must be confirmed before the batch may be appended. A malformed batch needs none, because
    /// it is rejected anyway.
    fn guard(&self, item: &ProduceItem, now: TimestampMs) -> Option<(ProducerSession, Guard)> {
        let header = BatchHeader::parse(&item.records).ok()?;
        if !header.attributes.is_transactional() {
            return None;
        }
        let opening = TransactionStart {
            producer: header.producer(),
            first_sequence: header.base_sequence,
            has_own_epoch: item.produce_version >= OWN_EPOCHS_FROM,
        };
        let partition = self.peers.writable(item.key, false).ok()?;
        let guard = partition.begin_verification(opening, now)?;
        let config = self.replicas.config();
        if opening.has_own_epoch || config.transaction_partition_verification_enable {
            return Some((opening.producer, guard));
        }
        // The coordinator need not be called.
        partition.confirm(guard).ok()?;
        None
    }

    /// Verifies the batches with the coordinator if necessary, then appends them.
    async fn append_verified(
        self: &Rc<Self>,
        transactional_id: &Text,
        items: Vec<ProduceItem>,
    ) -> Appending {
        let mut attempts = 0;
        let outcomes = loop {
            attempts += 1;
            let now = TimestampMs::now();
            let guards: Vec<_> = items.iter().map(|item| self.guard(item, now)).collect();
            let epoch_of = |item: &ProduceItem| {
                Ok::<_, PartitionError>(self.peers.writable(item.key, false)?.leader_epoch())
            };
            let epochs: Vec<_> = items.iter().map(epoch_of).collect();
            let verdicts = self.verify(transactional_id, &items, &guards).await;
            let mut verdicts = verdicts.into_iter();
            let mut is_void = false;
            let outcomes = items
                .iter()
                .zip(guards)
                .zip(epochs)
                .map(|((item, guard), epoch)| {
                    let verdict = guard.and_then(|_| verdicts.next());
                    // The need for a guard was determined in that leader epoch.
                    if epoch? != epoch_of(item)? {
                        return Err(PartitionError::NotLeader);
                    }
                    let Some((_, guard)) = guard else {
                        return Ok(());
                    };
                    verdict.unwrap_or(Err(PartitionError::Stopping))?;
                    let partition = self.replicas.get(item.key)?;
                    partition.confirm(guard).inspect_err(|_| is_void = true)
                });
            let outcomes: Vec<Result<(), PartitionError>> = outcomes.collect();
            // A guard is void if the previous transaction's marker reached the partition during the verification.
            if !is_void || attempts == ATTEMPTS_MAX {
                break outcomes;
            }
        };
        let items = items.into_iter().zip(outcomes);
        self.append_all(items.map(|(item, outcome)| match outcome {
            Ok(()) => Ok(item),
            Err(error) => Err(self.refuse(&item, error)),
        }))
    }

    /// Returns the coordinator's verdict for each guard.
    async fn verify(
        self: &Rc<Self>,
        transactional_id: &Text,
        items: &[ProduceItem],
        guards: &[Option<(ProducerSession, Guard)>],
    ) -> Vec<Result<(), PartitionError>> {
        let Some(producer) = guards.iter().flatten().map(|guard| guard.0).next() else {
            return Vec::new();
        };
        let asked = || {
            items
                .iter()
                .zip(guards)
                .filter_map(|(item, guard)| Some((item, (*guard)?)))
        };
        if asked().any(|(_, (other, _))| other != producer) {
            return asked()
                .map(|_| Err(PartitionError::ForeignProducer))
                .collect();
        }
        let image = self.view.image();
        let name_of = |(item, _): (&ProduceItem, _)| {
            let topic = image.topic_by_id(item.key.topic_id)?;
            Some(TopicPartition {
                // Copied, because all cores share the reference count of the name in the image.
                topic: (*topic.name).into(),
                partition: item.key.partition,
            })
        };
        let Some(partitions) = asked().map(name_of).collect::<Option<Vec<_>>>() else {
            let unknown = || {
                Err(PartitionError::Unverified(
                    "the topic is being made".to_owned(),
                ))
            };
            return asked().map(|_| unknown()).collect();
        };
        let has_own_epoch = asked().any(|(item, _)| item.produce_version >= OWN_EPOCHS_FROM);
        let request = AddPartitions {
            transactional_id: transactional_id.clone(),
            producer,
            partitions,
            verify_only: !has_own_epoch,
        };
        let count = request.partitions.len();
        let answers = self.coordinators.verify_partitions(request).await;
        let refusal = |error| Err(verification_error(error, producer));
        match answers {
            Ok(answers) => answers
                .into_iter()
                .map(|answer| answer.or_else(refusal))
                .collect(),
            Err(error) => vec![refusal(error); count],
        }
    }
}

/// Drains the queue of one transactional id, call by call.
async fn drain_queue(path: Weak<ProducePath>, transactional_id: Text) {
    while let Some(path) = path.upgrade() {
        let next = {
            let mut queues = path.pending_verifications.queues.borrow_mut();
            let next = queues
                .get_mut(&transactional_id)
                .and_then(VecDeque::pop_front);
            if next.is_none() {
                queues.remove(&transactional_id);
            }
            next
        };
        let Some(Waiting { items, appended }) = next else {
            return;
        };
        let keys: Vec<PartitionKey> = items.iter().map(|item| item.key).collect();
        let placed = path.append_verified(&transactional_id, items).await;
        path.pending_verifications.settle(&keys);
        if let Ok(result) = placed.appended().await {
            // The connection may have closed; the batches are in the log regardless.
            let _ = appended.send(result);
        }
    }
}

/// Returns the error for the producer. If the coordinator is unavailable, it is an error that producers of all versions
/// retry.
fn verification_error(error: TransactionError, producer: ProducerSession) -> PartitionError {
    use TransactionError as Error;
    match error {
        Error::Loading
        | Error::NotAvailable
        | Error::NotCoordinator
        | Error::Concurrent
        | Error::NeedsProducerId => PartitionError::Unverified(error.to_string()),
        Error::InvalidState | Error::NotInTransaction => PartitionError::OutsideTransaction {
            producer_id: producer.id,
        },
        Error::InvalidMapping | Error::UnknownId | Error::EmptyId | Error::InvalidTimeout => {
            PartitionError::ForeignProducer
        }
        Error::Fenced => PartitionError::ProducerReplaced {
            producer_id: producer.id,
        },
    }
}

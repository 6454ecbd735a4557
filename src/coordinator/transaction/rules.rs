//! The state transitions of one transactional id.
//!
//! ```text
//!   Empty --add--> Ongoing --end--> Prepare --all marked--> Complete --add--> Ongoing ...
//!     ^                                                        |
//!     `--------------------- init: the next epoch -------------'
//! ```
//! When a new producer takes over the id, or the transaction times out, the transaction ends as it would for a client,
//! but in the next epoch. So the previous producer is fenced in every partition that gets the transaction marker.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::TransactionError as Error;
use super::machine::{PARTITION_BYTES, TransactionSettings, id_bytes};
use super::messages::{
    AddPartitions, Caller, Decision, DescribedTransaction, EndTransaction, InitProducer, Output,
    PendingMarkers, Reply, Request,
};
use super::records::{Record, State, Stored};
use crate::Text;
use crate::memory::MemoryBudget;
use crate::notices::{Fencing, FencingReason};
use ringmain_base::{ProducerEpoch, ProducerId, ProducerSession, TimestampMs, TopicPartition};
use ringmain_protocol::marker::TransactionResult::{self, Abort};

/// No producer gets a higher epoch, so that it can always be fenced by the next one.
const EPOCH_MAX: i16 = i16::MAX - 1;

/// The maximum number of requests that wait for one transaction to complete. Further ones get CONCURRENT_TRANSACTIONS
/// at once.
const WAITING_MAX: usize = 16;

/// Kafka's `transaction.version` in which each transaction has an epoch of its own.
const EPOCH_EACH_TRANSACTION: i16 = 2;

/// An id's in-memory state, which is not in the log.
#[derive(Debug, Default)]
pub(super) struct Live {
    /// The current producer's previous epoch, which it sends again if it missed the response.
    last_epoch: Option<ProducerEpoch>,
    /// The partitions that have the transaction marker of the transaction that is being completed.
    marked: BTreeSet<TopicPartition>,
    /// Whether the last producer was reported as fenced, and none has been served since.
    is_fenced: bool,
    /// Lost records may have had higher epochs, which partitions know. So the next producer gets another id.
    pub(crate) is_epoch_uncertain: bool,
    /// The requests that wait for the transaction to complete.
    pub waiting: Vec<(Caller, Request)>,
}

/// The context in which one id handles an event. Decisions update `stored` at once, and reach the runtime afterwards.
pub(super) struct EventContext<'a> {
    pub now: TimestampMs,
    pub settings: &'a TransactionSettings,
    pub budget: &'a MemoryBudget,
    pub id: &'a Text,
    pub stored: Option<Rc<Stored>>,
    pub live: Live,
    pub decision: &'a mut Decision,
}

impl EventContext<'_> {
    pub fn answer(&mut self, from: Caller, request: Request) {
        let reply = match &request {
            Request::InitProducer(request) => {
                self.init(request).map(|it| Reply::InitProducer(Ok(it)))
            }
            Request::AddPartitions(request) => {
                self.add(request).map(|it| Reply::AddPartitions(Ok(it)))
            }
            Request::End(request) => self.end(request).map(|it| Reply::End(Ok(it))),
            Request::Describe { .. } => self.describe().map(|it| Reply::Describe(Ok(it))),
        };
        if reply.is_ok() && !matches!(request, Request::Describe { .. }) {
            self.live.is_fenced = false;
        }
        let reply = match reply {
            Err(Error::Concurrent) if self.may_wait(&request) => return self.wait(from, request),
            reply => reply.unwrap_or_else(|error| request.refuse(error)),
        };
        self.decision.outputs.push(Output::Reply(from, reply));
    }

    // --- requests ----------------------------------------------------------------------------

    fn init(&mut self, request: &InitProducer) -> Result<ProducerSession, Error> {
        if !(1..=self.settings.timeout_ms_max).contains(&request.timeout_ms) {
            return Err(Error::InvalidTimeout);
        }
        let Some(stored) = self.stored.clone() else {
            return self.make(request);
        };
        if request.expected.is_some_and(|it| is_next(&stored, it)) {
            return Err(Error::Concurrent);
        }
        let is_repeated = self.check_expected(&stored, request.expected)?;
        if request.expected.is_none() && !matches!(stored.state, State::Prepare(_)) {
            self.note_fencing(FencingReason::NewProducer);
        }
        match stored.state {
            // A producer with an ongoing transaction knows its current epoch, so this is a delayed duplicate.
            State::Ongoing if is_repeated => return Err(Error::Fenced),
            State::Ongoing => {
                self.abort();
                return self.init(request);
            }
            State::Prepare(_) => return Err(Error::Concurrent),
            State::Empty | State::Complete(_) => {}
        }
        let current = stored.producer;
        let session = if is_repeated && current.epoch.0 <= EPOCH_MAX {
            current
        } else if self.live.is_epoch_uncertain && request.expected.is_none() {
            self.live.last_epoch = None;
            ProducerSession::first(request.new_id.ok_or(Error::NeedsProducerId)?)
        } else {
            self.live.last_epoch = request.expected.map(|_| current.epoch);
            next_session(current, request.new_id)?
        };
        let next = with_producer(&stored, session);
        let previous_id = match request.expected {
            Some(expected) if expected.id == session.id => session.id,
            None if next.previous_id == session.id => ProducerId::NONE,
            _ => next.previous_id,
        };
        self.write(Stored {
            timeout_ms: request.timeout_ms,
            previous_id,
            state: State::Empty,
            partitions: BTreeSet::new(),
            started_at: TimestampMs::NONE,
            client_version: 0,
            ..next
        });
        Ok(session)
    }

    /// Initializes an id that is new or has expired.
    fn make(&mut self, request: &InitProducer) -> Result<ProducerSession, Error> {
        if !self.budget.has_capacity(id_bytes(self.id)) {
            return Err(Error::NotAvailable);
        }
        let producer = ProducerSession::first(request.new_id.ok_or(Error::NeedsProducerId)?);
        self.write(Stored {
            producer,
            previous_id: ProducerId::NONE,
            next_id: ProducerId::NONE,
            timeout_ms: request.timeout_ms,
            state: State::Empty,
            partitions: BTreeSet::new(),
            changed_at: self.now,
            started_at: TimestampMs::NONE,
            client_version: 0,
        });
        Ok(producer)
    }

    /// Checks the producer id and epoch that the request expects. Returns true for a retry, whose producer has already
    /// been given its new epoch and may have missed the response.
    fn check_expected(
        &self,
        stored: &Stored,
        expected: Option<ProducerSession>,
    ) -> Result<bool, Error> {
        let Some(expected) = expected else {
            return Ok(false);
        };
        let was_replaced = expected.id == stored.previous_id && expected.epoch.0 >= EPOCH_MAX;
        if expected == stored.producer {
            Ok(false)
        } else if (expected.id == stored.producer.id || was_replaced)
            && self.live.last_epoch.or(logged_last_epoch(stored)) == Some(expected.epoch)
        {
            Ok(true)
        } else {
            Err(Error::Fenced)
        }
    }

    fn add(&mut self, request: &AddPartitions) -> Result<Vec<Result<(), Error>>, Error> {
        let stored = self.stored.clone().ok_or(Error::InvalidMapping)?;
        check_producer(&stored, request.producer)?;
        if let State::Prepare(_) = stored.state {
            return Err(Error::Concurrent);
        }
        let is_ongoing = stored.state == State::Ongoing;
        let is_in = |partition| is_ongoing && stored.partitions.contains(partition);
        if request.verify_only {
            let answer = |partition| {
                is_in(partition)
                    .then_some(())
                    .ok_or(Error::NotInTransaction)
            };
            return Ok(request.partitions.iter().map(answer).collect());
        }
        let new: Vec<&TopicPartition> = request.partitions.iter().filter(|it| !is_in(it)).collect();
        if !self.budget.has_capacity(PARTITION_BYTES * new.len()) {
            return Err(Error::NotAvailable);
        }
        if !new.is_empty() || !is_ongoing {
            let mut next = Stored {
                state: State::Ongoing,
                ..Stored::clone(&stored)
            };
            if !is_ongoing {
                next.partitions.clear();
                next.started_at = self.now;
            }
            next.partitions.extend(new.into_iter().cloned());
            self.write(next);
        }
        Ok(vec![Ok(()); request.partitions.len()])
    }

    fn end(&mut self, request: &EndTransaction) -> Result<ProducerSession, Error> {
        let stored = self.stored.clone().ok_or(Error::InvalidMapping)?;
        if request.bumps_epoch {
            return self.end_epoch(&stored, request);
        }
        check_producer(&stored, request.producer)?;
        match stored.state {
            State::Ongoing => {
                self.prepare(Stored {
                    state: State::Prepare(request.result),
                    client_version: 0,
                    ..Stored::clone(&stored)
                });
                Ok(stored.producer)
            }
            State::Prepare(result) if result == request.result => Err(Error::Concurrent),
            State::Complete(result) if result == request.result => Ok(stored.producer),
            State::Empty | State::Prepare(_) | State::Complete(_) => Err(Error::InvalidState),
        }
    }

    /// Ends a transaction that has an epoch of its own. The epoch shows whether the request is a retry, or ends the
    /// next transaction, which may have no partitions.
    fn end_epoch(
        &mut self,
        stored: &Stored,
        request: &EndTransaction,
    ) -> Result<ProducerSession, Error> {
        let (requested, current) = (request.producer, stored.producer);
        let is_bumped =
            requested.id == current.id && requested.epoch.0.checked_add(1) == Some(current.epoch.0);
        let is_replaced = requested.id == stored.previous_id
            && requested.epoch.0 == EPOCH_MAX
            && current.epoch.0 == 0;
        // If the last EndTxn did not bump the epoch, a higher epoch means that another producer has taken over.
        let has_moved = stored.client_version == EPOCH_EACH_TRANSACTION;
        let is_repeated = has_moved && (is_bumped || is_replaced);
        if !is_repeated {
            check_producer(stored, requested)?;
        }
        match (stored.state, is_repeated) {
            (State::Empty | State::Ongoing, true) => Err(Error::Fenced),
            // The next transaction is ending before this one's transaction markers are written.
            (State::Prepare(_), false) => Err(Error::Concurrent),
            (State::Prepare(result), true) if result == request.result => Err(Error::Concurrent),
            (State::Complete(result), true) if result == request.result => {
                if current.epoch.0 <= EPOCH_MAX {
                    return Ok(current);
                }
                // The producer was fenced in its last epoch, and needs a new id to continue.
                self.skip(stored, request.new_id)
            }
            (State::Ongoing, false) => {
                let session = next_session(current, request.new_id)?;
                self.live.last_epoch = Some(current.epoch);
                self.prepare(Stored {
                    producer: fenced(current),
                    next_id: match session.id == current.id {
                        true => ProducerId::NONE,
                        false => session.id,
                    },
                    state: State::Prepare(request.result),
                    client_version: EPOCH_EACH_TRANSACTION,
                    ..Stored::clone(stored)
                });
                Ok(session)
            }
            (State::Empty | State::Complete(_), false) if request.result == Abort => {
                self.skip(stored, request.new_id)
            }
            // The transaction timed out, and was aborted meanwhile.
            (State::Prepare(Abort) | State::Complete(Abort), true) => Err(Error::Fenced),
            _ => Err(Error::InvalidState),
        }
    }

    /// Aborts a transaction that has no partitions.
    fn skip(
        &mut self,
        stored: &Stored,
        new_id: Option<ProducerId>,
    ) -> Result<ProducerSession, Error> {
        let session = next_session(stored.producer, new_id)?;
        self.live.last_epoch = Some(stored.producer.epoch);
        self.write(Stored {
            state: State::Complete(Abort),
            partitions: BTreeSet::new(),
            started_at: self.now,
            client_version: EPOCH_EACH_TRANSACTION,
            ..with_producer(stored, session)
        });
        Ok(session)
    }

    fn describe(&self) -> Result<DescribedTransaction, Error> {
        let stored = self.stored.as_ref().ok_or(Error::UnknownId)?;
        let unmarked = stored.partitions.difference(&self.live.marked);
        Ok(DescribedTransaction {
            producer: stored.producer,
            state: stored.state,
            timeout_ms: stored.timeout_ms,
            started_at: stored.started_at,
            partitions: unmarked.cloned().collect(),
        })
    }

    // --- ending a transaction ----------------------------------------------------------------

    /// Reports the fencing of the current producer once, although a takeover raises the epoch for the abort and then
    /// again.
    pub(crate) fn note_fencing(&mut self, reason: FencingReason) {
        if let Some(stored) = &self.stored
            && !std::mem::replace(&mut self.live.is_fenced, true)
        {
            self.decision.fencings.push(Fencing {
                transactional_id: self.id.clone(),
                producer: stored.producer,
                reason,
                aborts_transaction: stored.state == State::Ongoing,
            });
        }
    }

    /// Aborts the ongoing transaction on the producer's behalf, and fences the producer.
    pub fn abort(&mut self) {
        let Some(stored) = self.stored.clone() else {
            return;
        };
        if stored.state == State::Ongoing {
            self.live.last_epoch = Some(stored.producer.epoch);
            self.prepare(Stored {
                producer: fenced(stored.producer),
                state: State::Prepare(Abort),
                client_version: EPOCH_EACH_TRANSACTION,
                ..Stored::clone(&stored)
            });
        }
    }

    fn prepare(&mut self, stored: Stored) {
        self.write(stored);
        self.resume();
    }

    /// Resumes a transaction that is open at the load. An ongoing one gets the rest of its timeout. If the
    /// coordinators' clocks may differ, it gets at most its whole timeout.
    pub(crate) fn take_over(&mut self) {
        match self.stored.clone() {
            Some(stored) if stored.state == State::Ongoing => {
                let timeout_ms = i64::from(stored.timeout_ms);
                let used_ms = self.now.0.saturating_sub(stored.started_at.0);
                let left_ms = match (0..timeout_ms).contains(&used_ms) {
                    true => timeout_ms - used_ms,
                    false => timeout_ms,
                };
                self.set_timer(Some(u64::try_from(left_ms).unwrap_or(0)));
            }
            _ => self.resume(),
        }
    }

    /// Requests the transaction markers for the partitions.
    fn resume(&mut self) {
        let Some(stored) = self.stored.clone() else {
            return;
        };
        let State::Prepare(result) = stored.state else {
            return;
        };
        if stored.partitions.is_empty() {
            return self.complete(&stored, result);
        }
        self.decision.outputs.push(Output::End(PendingMarkers {
            transactional_id: self.id.clone(),
            producer: stored.producer,
            result,
            partitions: stored.partitions.iter().cloned().collect(),
        }));
    }

    pub(crate) fn marked(&mut self, producer: ProducerSession, partitions: Vec<TopicPartition>) {
        let Some(stored) = self.stored.clone() else {
            return;
        };
        if let State::Prepare(result) = stored.state
            && stored.producer == producer
        {
            self.live.marked.extend(partitions);
            if stored.partitions.is_subset(&self.live.marked) {
                self.complete(&stored, result);
            }
        }
    }

    fn complete(&mut self, stored: &Stored, result: TransactionResult) {
        let session = match stored.next_id {
            ProducerId::NONE => stored.producer,
            id => ProducerSession::first(id),
        };
        self.write(Stored {
            next_id: ProducerId::NONE,
            state: State::Complete(result),
            partitions: BTreeSet::new(),
            ..with_producer(stored, session)
        });
        self.set_timer(None);
        for (from, request) in std::mem::take(&mut self.live.waiting) {
            self.answer(from, request);
        }
    }

    // --- waiting requests --------------------------------------------------------------------

    /// Completing a transaction takes a few milliseconds, whereas a rejected client retries much later.
    fn may_wait(&self, request: &Request) -> bool {
        let is_question = matches!(request, Request::AddPartitions(it) if it.verify_only);
        !is_question
            && self.settings.retry_backoff_max_ms > 0
            && self.live.waiting.len() < WAITING_MAX
    }

    fn wait(&mut self, from: Caller, request: Request) {
        if self.live.waiting.is_empty() {
            self.set_timer(Some(self.settings.retry_backoff_max_ms));
        }
        self.live.waiting.push((from, request));
    }

    pub(crate) fn expire_waiting(&mut self) {
        for (from, request) in std::mem::take(&mut self.live.waiting) {
            let refusal = request.refuse(Error::Concurrent);
            self.decision.outputs.push(Output::Reply(from, refusal));
        }
    }

    fn set_timer(&mut self, after_ms: Option<u64>) {
        self.decision.timers.push((self.id.clone(), after_ms));
    }

    fn write(&mut self, stored: Stored) {
        let stored = Rc::new(Stored {
            changed_at: self.now,
            ..stored
        });
        self.live.marked.clear();
        self.stored = Some(Rc::clone(&stored));
        self.decision.records.push(Record {
            transactional_id: self.id.clone(),
            value: Some(stored),
        });
    }
}

/// [`Live::last_epoch`] as far as it follows from the log, so that a new coordinator does not fence a producer whose
/// response was lost.
fn logged_last_epoch(stored: &Stored) -> Option<ProducerEpoch> {
    let is_same_producer =
        stored.previous_id == stored.producer.id || stored.client_version == EPOCH_EACH_TRANSACTION;
    (is_same_producer && stored.producer.epoch.0 > 0)
        .then(|| ProducerEpoch(stored.producer.epoch.0 - 1))
}

fn check_producer(stored: &Stored, producer: ProducerSession) -> Result<(), Error> {
    if is_next(stored, producer) {
        return Err(Error::Concurrent);
    }
    if producer.id != stored.producer.id {
        return Err(Error::InvalidMapping);
    }
    match producer.epoch == stored.producer.epoch {
        true => Ok(()),
        false => Err(Error::Fenced),
    }
}

/// Returns the next epoch, which ends a transaction and fences its producer.
fn fenced(producer: ProducerSession) -> ProducerSession {
    ProducerSession {
        epoch: ProducerEpoch(producer.epoch.0.saturating_add(1)),
        ..producer
    }
}

/// Whether `producer` has the new producer id that takes effect when the transaction completes. The EndTxn response has
/// already given it that id.
fn is_next(stored: &Stored, producer: ProducerSession) -> bool {
    let is_known = matches!(stored.state, State::Prepare(_)) && producer.id != ProducerId::NONE;
    is_known && producer.id == stored.next_id && producer.epoch.0 == 0
}

/// Returns the producer's next epoch, or `new_id` if the epochs of the current id have run out.
fn next_session(
    current: ProducerSession,
    new_id: Option<ProducerId>,
) -> Result<ProducerSession, Error> {
    if current.epoch.0 < EPOCH_MAX {
        return Ok(fenced(current));
    }
    Ok(ProducerSession::first(
        new_id.ok_or(Error::NeedsProducerId)?,
    ))
}

/// Returns `stored` with another producer, and records the replaced producer id.
fn with_producer(stored: &Stored, producer: ProducerSession) -> Stored {
    Stored {
        producer,
        previous_id: match producer.id == stored.producer.id {
            true => stored.previous_id,
            false => stored.producer.id,
        },
        ..Stored::clone(stored)
    }
}

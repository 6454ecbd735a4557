//! All transactional ids of one partition of `__transaction_state`: events in, decisions out.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::rc::Rc;
use std::time::Duration;

use super::messages::{Caller, Decision, Event, ListedTransaction, Output, Reply};
use super::records::{Record, State, Stored};
use super::rules::{EventContext, Live};
use super::{TransactionError, records};
use crate::Text;
use crate::memory::{Charge, MemoryBudget};
use crate::notices::FencingReason;
use ringmain_base::TimestampMs;
use ringmain_base::limits::STRING_BYTES_MAX;

/// The transaction settings, each documented with its Kafka name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionSettings {
    /// `transaction.max.timeout.ms`
    pub timeout_ms_max: i32,
    /// `transactional.id.expiration.ms`
    pub id_expiration_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`
    pub expiry_interval_ms: i64,
    /// `add.partitions.to.txn.retry.backoff.max.ms`: how long a request waits for the previous transaction to complete.
    pub retry_backoff_max_ms: u64,
}

/// The state machine. Its stored state changes only in [`TransactionCoordinator::replay`].
pub struct TransactionCoordinator {
    settings: Rc<TransactionSettings>,
    budget: Rc<MemoryBudget>,
    ids: BTreeMap<Text, Known>,
    /// The ids with open transactions, the oldest first.
    open: BTreeSet<(TimestampMs, Text)>,
    /// The time of the last scan for expired ids.
    expired_at: TimestampMs,
    /// The coordinator's age at the last decision, whose records are replayed at this age.
    age: Duration,
}

/// One transactional id: its stored and in-memory state.
struct Known {
    stored: Rc<Stored>,
    live: Live,
    charge: Charge,
    /// The coordinator's age at the last record, and at the first one of the ongoing transaction.
    changed_at_age: Duration,
    started_at_age: Duration,
}

impl Known {
    fn is_ongoing(&self) -> bool {
        self.stored.state == State::Ongoing
    }
}

/// The memory size of one partition in a transaction.
pub(super) const PARTITION_BYTES: usize = 100;

/// The memory size of a transactional id, including its table entries.
pub(super) fn id_bytes(id: &str) -> usize {
    const OTHER_BYTES: usize = 400;
    OTHER_BYTES + 2 * id.len()
}

impl TransactionCoordinator {
    /// Creates an empty coordinator. The caller must replay the partition's records, and then send [`Event::Loaded`].
    pub fn new(settings: Rc<TransactionSettings>, budget: Rc<MemoryBudget>) -> Self {
        Self {
            settings,
            budget,
            ids: BTreeMap::new(),
            open: BTreeSet::new(),
            expired_at: TimestampMs::NONE,
            age: Duration::ZERO,
        }
    }

    /// Applies a record of the log, whether just appended or being loaded.
    pub fn replay(&mut self, record: &Record) {
        let id = &record.transactional_id;
        if let Some(known) = self.ids.get(id) {
            self.open.remove(&(known.stored.started_at, id.clone()));
        }
        let Some(stored) = &record.value else {
            self.ids.remove(id);
            return;
        };
        if stored.state.is_open() {
            self.open.insert((stored.started_at, id.clone()));
        }
        let known = self.ids.entry(id.clone()).or_insert_with(|| Known {
            stored: Rc::clone(stored),
            live: Live::default(),
            charge: Charge::new(&self.budget),
            changed_at_age: self.age,
            started_at_age: self.age,
        });
        if !known.is_ongoing() {
            known.started_at_age = self.age;
        }
        known.changed_at_age = self.age;
        known.live.is_epoch_uncertain &= known.stored.producer.id == stored.producer.id;
        known.stored = Rc::clone(stored);
        let partitions_bytes = PARTITION_BYTES * stored.partitions.len();
        known.charge.set(id_bytes(id) + partitions_bytes);
    }

    /// Called at a point in the log where records are missing.
    pub fn replay_loss(&mut self) {
        for known in self.ids.values_mut() {
            known.live.is_epoch_uncertain = true;
        }
    }

    /// Handles an event. The caller must replay the decision's records before the next event. `age` is the monotonic
    /// time since the load began.
    pub fn decide(&mut self, now: TimestampMs, age: Duration, event: Event) -> Decision {
        self.age = age;
        let mut out = Decision::default();
        match event {
            Event::Request { from, request } => {
                let id = request.transactional_id().clone();
                if id.is_empty() || id.len() > STRING_BYTES_MAX {
                    let refusal = request.refuse(TransactionError::EmptyId);
                    out.outputs.push(Output::Reply(from, refusal));
                } else {
                    self.context(now, &id, &mut out, |context| context.answer(from, request));
                }
            }
            Event::Marked {
                transactional_id: id,
                producer,
                partitions,
            } => self.context(now, &id, &mut out, |context| {
                context.marked(producer, partitions)
            }),
            Event::Timeout(id) if self.ids.get(&id).is_some_and(Known::is_ongoing) => {
                self.time_out(now, &id, &mut out);
            }
            Event::Timeout(id) => {
                self.context(now, &id, &mut out, |context| context.expire_waiting())
            }
            Event::Loaded => {
                for id in self.open_ids(|_| true) {
                    self.context(now, &id, &mut out, |context| context.take_over());
                }
            }
            Event::Tick { earliest } => self.tick(now, earliest, &mut out),
        }
        out
    }

    /// Runs an action on a transactional id, which need not exist.
    fn context(
        &mut self,
        now: TimestampMs,
        id: &Text,
        out: &mut Decision,
        act: impl FnOnce(&mut EventContext<'_>),
    ) {
        let known = self.ids.get_mut(id);
        let stored = known.as_ref().map(|known| Rc::clone(&known.stored));
        let live = known.map(|known| std::mem::take(&mut known.live));
        let mut context = EventContext {
            now,
            settings: &self.settings,
            budget: &self.budget,
            id,
            stored,
            live: live.unwrap_or_default(),
            decision: out,
        };
        act(&mut context);
        let live = context.live;
        // A new id gets its entry when its record is replayed, and has no in-memory state to keep yet.
        if let Some(known) = self.ids.get_mut(id) {
            known.live = live;
        }
    }

    fn open_ids(&self, is_wanted: impl Fn(&Known) -> bool) -> Vec<Text> {
        let open = self.open.iter();
        let wanted = open.filter(|(_, id)| self.ids.get(id).is_some_and(&is_wanted));
        wanted.map(|(_, id)| id.clone()).collect()
    }

    /// Moves start times that lie in the future to `now`, so that the next coordinator does not grant these
    /// transactions their whole timeout again. This matters because open transactions block consumers. The stored times
    /// of offsets and transactional ids are not corrected, because one slow clock could then expire them.
    pub fn correct_start_times(&mut self, now: TimestampMs, age: Duration) -> Decision {
        self.age = age;
        let newest_first = self.open.iter().rev();
        let future = newest_first.take_while(|(started_at, _)| *started_at > now);
        let corrected = future.filter_map(|(_, id)| {
            let known = self.ids.get(id).filter(|it| it.is_ongoing())?;
            let stored = Stored {
                started_at: now,
                changed_at: now,
                ..Stored::clone(&known.stored)
            };
            Some(Record {
                transactional_id: id.clone(),
                value: Some(Rc::new(stored)),
            })
        });
        Decision {
            records: corrected.collect(),
            ..Decision::default()
        }
    }

    fn time_out(&mut self, now: TimestampMs, id: &Text, out: &mut Decision) {
        self.context(now, id, out, |context| {
            context.note_fencing(FencingReason::TransactionTimeout);
            context.abort();
        });
    }

    fn tick(&mut self, now: TimestampMs, earliest: TimestampMs, out: &mut Decision) {
        // Done first, so that the record of an abort comes after these records.
        out.records
            .extend(self.correct_start_times(now, self.age).records);
        let age = self.age;
        let ms_since = |then: Duration| age.saturating_sub(then).as_millis() as i128;
        let is_late = |known: &Known| {
            let stored = &known.stored;
            let end = stored.started_at.0.saturating_add(stored.timeout_ms.into());
            known.is_ongoing()
                && (end < earliest.0 || ms_since(known.started_at_age) > stored.timeout_ms.into())
        };
        for id in self.open_ids(is_late) {
            self.time_out(now, &id, out);
        }
        // It is negative after the clock was set back.
        let waited_ms = now.0.saturating_sub(self.expired_at.0);
        if (0..self.settings.expiry_interval_ms).contains(&waited_ms) {
            return;
        }
        self.expired_at = now;
        let expiration_ms = self.settings.id_expiration_ms;
        let used_since = earliest.0.saturating_sub(expiration_ms);
        let unused = self.ids.iter().filter(|(_, known)| {
            let stored = &known.stored;
            let is_idle = ms_since(known.changed_at_age) >= expiration_ms.into();
            !stored.state.is_open() && (stored.changed_at.0 <= used_since || is_idle)
        });
        out.records.extend(unused.map(|(id, _)| Record {
            transactional_id: id.clone(),
            value: None,
        }));
    }

    /// Fails all waiting requests, because the partition is unloaded or reloaded.
    pub fn abandon(&mut self) -> Vec<(Caller, Reply)> {
        self.open.clear();
        let ids = std::mem::take(&mut self.ids).into_values();
        let waiting = ids.flat_map(|known| known.live.waiting);
        let refuse = |(from, request): (_, super::Request)| {
            (from, request.refuse(TransactionError::NotCoordinator))
        };
        waiting.map(refuse).collect()
    }

    // --- views -------------------------------------------------------------------------------

    pub fn id_count(&self) -> usize {
        self.ids.len()
    }

    /// How many transactions are open, and when the oldest began.
    pub fn open_transactions(&self) -> (usize, Option<TimestampMs>) {
        let oldest = self.open.first().map(|(started_at, _)| *started_at);
        (self.open.len(), oldest)
    }

    pub fn is_ongoing(&self, transactional_id: &Text) -> bool {
        self.ids
            .get(transactional_id)
            .is_some_and(Known::is_ongoing)
    }

    pub fn list(&self) -> impl Iterator<Item = ListedTransaction> {
        self.ids.iter().map(|(id, known)| ListedTransaction {
            transactional_id: id.clone(),
            producer_id: known.stored.producer.id,
            state: known.stored.state,
            started_at: known.stored.started_at,
        })
    }

    /// Returns the record of the next id after `id` (the first id for `None`). Together, all ids' records are
    /// equivalent to the whole log.
    pub fn record_after(&self, id: Option<&Text>) -> Option<records::Record> {
        let from = id.map_or(Bound::Unbounded, |id| Bound::Excluded(id.clone()));
        let (id, known) = self.ids.range((from, Bound::Unbounded)).next()?;
        Some(Record {
            transactional_id: id.clone(),
            value: Some(Rc::clone(&known.stored)),
        })
    }
}

#[cfg(test)]
mod tests;

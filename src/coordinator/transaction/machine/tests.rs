//! Each step compares the reply, and replays all records so far into a fresh machine, which must reach the same state.

use super::*;
use crate::transaction::messages::{AddPartitions, EndTransaction, InitProducer, PendingMarkers};
use crate::transaction::{Request, TransactionError as Error};
use ringmain_base::{ProducerEpoch, ProducerId, ProducerSession, TopicPartition};
use ringmain_protocol::marker::TransactionResult::{self, Abort, Commit};

mod clocks;

const ID: &str = "tx";
const EXPIRATION_MS: i64 = 1_000_000;

fn settings() -> TransactionSettings {
    TransactionSettings {
        timeout_ms_max: 60_000,
        id_expiration_ms: EXPIRATION_MS,
        expiry_interval_ms: 0,
        retry_backoff_max_ms: 100,
    }
}

fn session(id: i64, epoch: i16) -> ProducerSession {
    ProducerSession {
        id: ProducerId(id),
        epoch: ProducerEpoch(epoch),
    }
}

fn partition(partition: i32) -> TopicPartition {
    TopicPartition {
        topic: "written".into(),
        partition,
    }
}

fn init(expected: Option<ProducerSession>, new_id: i64) -> Request {
    Request::InitProducer(InitProducer {
        transactional_id: ID.into(),
        timeout_ms: 10_000,
        expected,
        new_id: Some(ProducerId(new_id)),
    })
}

fn add(producer: ProducerSession, partitions: &[i32]) -> Request {
    Request::AddPartitions(AddPartitions {
        transactional_id: ID.into(),
        producer,
        partitions: partitions.iter().copied().map(partition).collect(),
        verify_only: false,
    })
}

fn verify(producer: ProducerSession, partitions: &[i32]) -> Request {
    match add(producer, partitions) {
        Request::AddPartitions(request) => Request::AddPartitions(AddPartitions {
            verify_only: true,
            ..request
        }),
        other => other,
    }
}

fn end(producer: ProducerSession, result: TransactionResult, new_id: Option<i64>) -> Request {
    Request::End(EndTransaction {
        transactional_id: ID.into(),
        producer,
        result,
        bumps_epoch: new_id.is_some(),
        new_id: new_id.map(ProducerId),
    })
}

/// EndTxn as clients before KIP-890 send it.
fn end_1(producer: ProducerSession, result: TransactionResult) -> Request {
    end(producer, result, None)
}

fn end_2(producer: ProducerSession, result: TransactionResult) -> Request {
    end(producer, result, Some(99))
}

fn initialized(session: ProducerSession) -> Option<Reply> {
    Some(Reply::InitProducer(Ok(session)))
}

fn ended(session: ProducerSession) -> Option<Reply> {
    Some(Reply::End(Ok(session)))
}

fn not_ended(error: Error) -> Option<Reply> {
    Some(Reply::End(Err(error)))
}

/// A coordinator, its log, its clock, and the transactions whose markers are pending.
struct Scene {
    machine: TransactionCoordinator,
    budget: Rc<MemoryBudget>,
    log: Vec<Record>,
    now: TimestampMs,
    next_caller: Caller,
    endings: Vec<PendingMarkers>,
    /// The replies to requests that had to wait.
    late: Vec<(Caller, Reply)>,
}

impl Scene {
    fn new() -> Self {
        let budget = MemoryBudget::new(1 << 20);
        Self {
            machine: TransactionCoordinator::new(Rc::new(settings()), Rc::clone(&budget)),
            budget,
            log: Vec::new(),
            now: TimestampMs(5_000_000),
            next_caller: 0,
            endings: Vec::new(),
            late: Vec::new(),
        }
    }

    fn handle(&mut self, event: Event) -> Decision {
        let decision = self.machine.decide(self.now, self.machine.age, event);
        for record in &decision.records {
            self.machine.replay(record);
            let (key, value) = record.encode();
            let decoded = Record::decode(&key, value.as_deref());
            self.log.push(decoded.unwrap().unwrap());
        }
        for output in &decision.outputs {
            match output {
                Output::Reply(caller, reply) => self.late.push((*caller, reply.clone())),
                Output::End(ending) => self.endings.push(ending.clone()),
            }
        }
        let fresh = self.replayed(&MemoryBudget::new(1 << 20));
        assert_eq!(known(&fresh), known(&self.machine), "after {decision:#?}");
        assert_eq!(fresh.open, self.machine.open);
        decision
    }

    /// The state that another broker would load from the log.
    fn replayed(&self, budget: &Rc<MemoryBudget>) -> TransactionCoordinator {
        let mut fresh = TransactionCoordinator::new(Rc::new(settings()), Rc::clone(budget));
        for record in &self.log {
            fresh.replay(record);
        }
        fresh
    }

    /// Stops the broker, and loads the log on another one.
    fn restart(&mut self) {
        self.machine = self.replayed(&self.budget);
        self.endings.clear();
        self.handle(Event::Loaded);
    }

    /// Sends a request, and returns its immediate reply, if any.
    fn send(&mut self, request: Request) -> Option<Reply> {
        self.next_caller += 1;
        let from = self.next_caller;
        self.handle(Event::Request { from, request });
        let place = self.late.iter().position(|(to, _)| *to == from)?;
        Some(self.late.remove(place).1)
    }

    /// Makes a producer in epoch 0 of id 1 that has a transaction in partitions 0 and 1.
    fn begun(&mut self) -> ProducerSession {
        let producer = session(1, 0);
        assert_eq!(self.send(init(None, 1)), initialized(producer));
        self.begin(producer);
        producer
    }

    fn begin(&mut self, producer: ProducerSession) {
        let added = Reply::AddPartitions(Ok(vec![Ok(()); 2]));
        assert_eq!(self.send(add(producer, &[0, 1])), Some(added));
    }

    /// Writes the transaction markers of all partitions. Returns each transaction's producer and result.
    fn mark_all(&mut self) -> Vec<(ProducerSession, TransactionResult)> {
        let endings = std::mem::take(&mut self.endings);
        let mark = |ending: PendingMarkers| {
            self.handle(Event::Marked {
                transactional_id: ending.transactional_id,
                producer: ending.producer,
                partitions: ending.partitions,
            });
            (ending.producer, ending.result)
        };
        endings.into_iter().map(mark).collect()
    }

    fn state(&self) -> &'static str {
        let listed = self.machine.list().next();
        listed.map_or("none", |transaction| transaction.state.name())
    }
}

fn known(machine: &TransactionCoordinator) -> Vec<Record> {
    let mut records: Vec<Record> = Vec::new();
    while let Some(record) =
        machine.record_after(records.last().map(|record| &record.transactional_id))
    {
        records.push(record);
    }
    records
}

#[test]
fn a_transaction_is_complete_when_all_partitions_have_their_marker() {
    let mut scene = Scene::new();
    let producer = scene.begun();
    assert_eq!(scene.send(end_1(producer, Commit)), ended(producer));
    assert_eq!(scene.state(), "PrepareCommit");
    let ending = scene.endings.pop().unwrap();
    assert_eq!((ending.producer, ending.result), (producer, Commit));
    assert_eq!(ending.partitions, [partition(0), partition(1)]);
    let mut mark = |partitions: &[i32]| {
        scene.handle(Event::Marked {
            transactional_id: ID.into(),
            producer,
            partitions: partitions.iter().copied().map(partition).collect(),
        });
        scene.state()
    };
    assert_eq!(mark(&[1]), "PrepareCommit");
    assert_eq!(mark(&[1, 7]), "PrepareCommit");
    assert_eq!(mark(&[0]), "CompleteCommit");
    assert_eq!(scene.machine.open_transactions(), (0, None));
    // A client that missed the response retries; the next transaction may begin.
    assert_eq!(scene.send(end_1(producer, Commit)), ended(producer));
    assert_eq!(
        scene.send(end_1(producer, Abort)),
        not_ended(Error::InvalidState)
    );
    scene.begin(producer);
}

#[test]
fn a_transaction_prepared_before_a_crash_gets_all_its_markers() {
    let mut scene = Scene::new();
    let producer = scene.begun();
    scene.restart();
    assert_eq!((scene.state(), scene.endings.len()), ("Ongoing", 0));
    scene.send(end_1(producer, Abort));
    scene.restart();
    assert_eq!(scene.mark_all(), [(producer, Abort)]);
    assert_eq!(scene.state(), "CompleteAbort");
}

#[test]
fn requests_wait_for_the_end_of_the_transaction_before() {
    let mut scene = Scene::new();
    let producer = scene.begun();
    scene.send(end_1(producer, Commit));
    assert_eq!(scene.send(add(producer, &[5])), None);
    assert_eq!(
        scene.send(verify(producer, &[1])),
        Some(Reply::AddPartitions(Err(Error::Concurrent)))
    );
    scene.mark_all();
    let added = Reply::AddPartitions(Ok(vec![Ok(())]));
    assert_eq!(scene.late.pop().unwrap().1, added);
    assert_eq!(scene.state(), "Ongoing");
    // The wait has a timeout.
    scene.send(end_1(producer, Commit));
    assert_eq!(scene.send(add(producer, &[5])), None);
    scene.handle(Event::Timeout(ID.into()));
    let refused = Reply::AddPartitions(Err(Error::Concurrent));
    assert_eq!(scene.late.pop().unwrap().1, refused);
}

#[test]
fn a_new_producer_ends_the_transaction_of_the_one_before_and_fences_it() {
    let mut scene = Scene::new();
    let producer = scene.begun();
    assert_eq!(scene.send(init(None, 2)), None);
    assert_eq!(scene.mark_all(), [(session(1, 1), Abort)]);
    let newer = session(1, 2);
    assert_eq!(Some(scene.late.pop().unwrap().1), initialized(newer));
    for request in [
        add(producer, &[0]),
        end_1(producer, Commit),
        end_2(producer, Abort),
    ] {
        let refusal = request.refuse(Error::Fenced);
        assert_eq!(scene.send(request), Some(refusal));
    }
    let fenced = Reply::InitProducer(Err(Error::Fenced));
    assert_eq!(scene.send(init(Some(producer), 3)), Some(fenced));
    // The fenced producer did no harm.
    scene.begin(newer);
    assert_eq!(
        scene.send(init(Some(producer), 3)).unwrap(),
        Reply::InitProducer(Err(Error::Fenced))
    );
    assert_eq!(scene.state(), "Ongoing");
}

#[test]
fn a_producer_goes_on_after_an_error_in_the_next_epoch() {
    let mut scene = Scene::new();
    scene.send(init(None, 1));
    let before = session(1, 0);
    assert_eq!(
        scene.send(init(Some(before), 2)),
        initialized(session(1, 1))
    );
    // The producer missed the response, and retries.
    assert_eq!(
        scene.send(init(Some(before), 2)),
        initialized(session(1, 1))
    );
    // Another producer has taken over the id.
    assert_eq!(scene.send(init(None, 2)), initialized(session(1, 2)));
    let fenced = Some(Reply::InitProducer(Err(Error::Fenced)));
    assert_eq!(scene.send(init(Some(before), 2)), fenced);
    assert_eq!(scene.send(init(Some(session(8, 2)), 2)), fenced);
    // An id that has expired meanwhile.
    scene.now.0 += EXPIRATION_MS;
    scene.handle(Event::Tick {
        earliest: scene.now,
    });
    assert_eq!(scene.state(), "none");
    assert_eq!(
        scene.send(init(Some(before), 4)),
        initialized(session(4, 0))
    );
}

/// The table of KIP-890: the result of EndTxn in each state of the last transaction, for a retry (with the previous
/// epoch) and for a request that ends the next transaction.
#[test]
fn end_txn_with_epoch_bumps_distinguishes_retries_from_new_requests() {
    let rows = [
        ("Empty", Abort, Err(Error::Fenced), Ok(1)),
        (
            "Empty",
            Commit,
            Err(Error::Fenced),
            Err(Error::InvalidState),
        ),
        ("CompleteAbort", Abort, Ok(0), Ok(1)),
        (
            "CompleteAbort",
            Commit,
            Err(Error::Fenced),
            Err(Error::InvalidState),
        ),
        ("CompleteCommit", Abort, Err(Error::InvalidState), Ok(1)),
        ("CompleteCommit", Commit, Ok(0), Err(Error::InvalidState)),
        (
            "PrepareCommit",
            Abort,
            Err(Error::InvalidState),
            Err(Error::Concurrent),
        ),
        (
            "PrepareAbort",
            Commit,
            Err(Error::Fenced),
            Err(Error::Concurrent),
        ),
    ];
    for (state, result, repeated, next) in rows {
        for (age, expected) in [(1, repeated), (0, next)] {
            let mut scene = Scene::new();
            scene.begun();
            let mut current = session(1, 1);
            let first = if state.ends_with("Commit") {
                Commit
            } else {
                Abort
            };
            assert_eq!(scene.send(end_2(session(1, 0), first)), ended(current));
            if !state.starts_with("Prepare") {
                scene.mark_all();
            }
            if state == "Empty" {
                current = session(1, 2);
                assert_eq!(scene.send(init(None, 2)), initialized(current));
            }
            assert_eq!(scene.state(), state);
            let asking = session(1, current.epoch.0 - age);
            let expected = expected.map(|bump| session(1, current.epoch.0 + bump));
            let row = format!("{state}, {result:?}, {age} epochs ago");
            let answer = scene.send(end_2(asking, result));
            let expected = match expected {
                Err(Error::Concurrent) => None, // it waits
                expected => Some(Reply::End(expected)),
            };
            assert_eq!(answer, expected, "{row}");
        }
    }
}

#[test]
fn a_fenced_producer_does_not_get_the_session_of_an_older_client() {
    let mut scene = Scene::new();
    let fenced = session(1, 0);
    assert_eq!(scene.send(init(None, 1)), initialized(fenced));
    let older = session(1, 1);
    assert_eq!(scene.send(init(None, 2)), initialized(older));
    scene.begin(older);
    assert_eq!(scene.send(end_1(older, Abort)), ended(older));
    scene.mark_all();
    assert_eq!(scene.send(end_2(fenced, Abort)), not_ended(Error::Fenced));
}

#[test]
fn the_first_new_producer_after_lost_records_gets_another_id() {
    let mut scene = Scene::new();
    scene.send(init(None, 1));
    scene.machine.replay_loss();
    assert_eq!(scene.send(init(None, 7)), initialized(session(7, 0)));
    assert_eq!(scene.send(init(None, 8)), initialized(session(7, 1)));
}

#[test]
fn a_producer_whose_epochs_ran_out_gets_another_id() {
    const LAST: i16 = i16::MAX - 1;
    // The epochs run out through the producer's own transactions, and through a new producer.
    let mut scene = Scene::new();
    scene.begun();
    let Some(mut stored) = scene.machine.record_after(None).unwrap().value else {
        panic!("a tombstone");
    };
    Rc::make_mut(&mut stored).producer = session(1, LAST);
    let exhausted = Record {
        transactional_id: ID.into(),
        value: Some(stored),
    };
    scene.log.push(exhausted.clone());
    scene.restart();
    let old = session(1, LAST);
    assert_eq!(scene.send(end(old, Commit, Some(7))), ended(session(7, 0)));
    assert_eq!(scene.mark_all(), [(session(1, i16::MAX), Commit)]);
    assert_eq!(scene.send(end(old, Commit, Some(8))), ended(session(7, 0)));
    scene.begin(session(7, 0));

    // A transaction that timed out is aborted in the last epoch, which no producer gets.
    scene.log.push(exhausted);
    scene.restart();
    scene.now.0 += 10_001;
    scene.handle(Event::Tick {
        earliest: scene.now,
    });
    assert_eq!(scene.mark_all(), [(session(1, i16::MAX), Abort)]);
    assert_eq!(scene.send(end(old, Abort, Some(9))), ended(session(9, 0)));
    assert_eq!(scene.send(end(old, Abort, Some(10))), ended(session(9, 0)));
    scene.begin(session(9, 0));
}

#[test]
fn the_next_transaction_may_begin_and_end_before_the_last_one_is_over() {
    let mut scene = Scene::new();
    let producer = scene.begun();
    let next = session(1, 1);
    assert_eq!(scene.send(end_2(producer, Commit)), ended(next));
    // This transaction has no partitions.
    assert_eq!(scene.send(end_2(next, Abort)), None);
    scene.mark_all();
    assert_eq!(Some(scene.late.pop().unwrap().1), ended(session(1, 2)));

    // The same case, but the producer gets a new id.
    let last = session(1, i16::MAX - 1);
    let Some(mut stored) = scene.machine.record_after(None).unwrap().value else {
        panic!("a tombstone");
    };
    Rc::make_mut(&mut stored).producer = last;
    scene.log.push(Record {
        transactional_id: ID.into(),
        value: Some(stored),
    });
    for request in [
        add(session(7, 0), &[5]),
        end_2(session(7, 0), Abort),
        init(Some(session(7, 0)), 8),
    ] {
        scene.restart();
        scene.begin(last);
        assert_eq!(scene.send(end(last, Commit, Some(7))), ended(session(7, 0)));
        assert_eq!(scene.send(request.clone()), None, "{request:?}");
        scene.mark_all();
        let answer = scene.late.pop().unwrap().1;
        let is_fine = matches!(
            answer,
            Reply::AddPartitions(Ok(_)) | Reply::End(Ok(_)) | Reply::InitProducer(Ok(_))
        );
        assert!(is_fine, "{request:?}: {answer:?}");
        let place = scene.log.iter().position(|record| {
            let stored = record.value.as_ref();
            stored.is_some_and(|stored| stored.producer == last)
        });
        scene.log.truncate(place.unwrap() + 1);
    }
}

#[test]
fn a_producer_id_is_requested_only_when_needed() {
    let mut scene = Scene::new();
    let without = |request| match request {
        Request::InitProducer(request) => Request::InitProducer(InitProducer {
            new_id: None,
            ..request
        }),
        other => other,
    };
    let needed = Reply::InitProducer(Err(Error::NeedsProducerId));
    assert_eq!(scene.send(without(init(None, 0))), Some(needed));
    assert_eq!(scene.send(init(None, 1)), initialized(session(1, 0)));
    assert_eq!(
        scene.send(without(init(None, 0))),
        initialized(session(1, 1))
    );
}

#[test]
fn a_transaction_that_takes_too_long_is_aborted() {
    let mut scene = Scene::new();
    let producer = scene.begun();
    scene.now.0 += 10_000;
    scene.handle(Event::Tick {
        earliest: scene.now,
    });
    assert_eq!(scene.state(), "Ongoing");
    scene.now.0 += 1;
    scene.handle(Event::Tick {
        earliest: scene.now,
    });
    assert_eq!(scene.state(), "PrepareAbort");
    scene.handle(Event::Tick {
        earliest: scene.now,
    });
    assert_eq!(scene.mark_all(), [(session(1, 1), Abort)]);
    assert_eq!(
        scene.send(end_1(producer, Commit)),
        not_ended(Error::Fenced)
    );
    assert_eq!(
        scene.send(end_2(producer, Commit)),
        not_ended(Error::Fenced)
    );
    assert_eq!(scene.send(end_2(producer, Abort)), ended(session(1, 1)));
}

#[test]
fn unused_transactional_ids_expire() {
    let mut scene = Scene::new();
    let producer = scene.begun();
    scene.now.0 += 1;
    scene.send(end_1(producer, Commit));
    scene.now.0 += EXPIRATION_MS;
    scene.handle(Event::Tick {
        earliest: scene.now,
    });
    assert_eq!(scene.state(), "PrepareCommit");
    scene.mark_all();
    scene.now.0 += EXPIRATION_MS - 1;
    scene.handle(Event::Tick {
        earliest: scene.now,
    });
    assert_eq!(scene.state(), "CompleteCommit");
    scene.now.0 += 1;
    scene.handle(Event::Tick {
        earliest: scene.now,
    });
    assert_eq!(scene.state(), "none");
    assert_eq!(scene.budget.used_bytes(), 0);
    let unknown = Reply::AddPartitions(Err(Error::InvalidMapping));
    assert_eq!(scene.send(add(producer, &[0])), Some(unknown));
}

#[test]
fn partitions_are_in_the_transaction_that_they_were_added_to() {
    let mut scene = Scene::new();
    let producer = scene.begun();
    let not_in = Err(Error::NotInTransaction);
    let verified = Reply::AddPartitions(Ok(vec![Ok(()), not_in]));
    assert_eq!(scene.send(verify(producer, &[1, 2])), Some(verified));
    let record_count = scene.log.len();
    scene.begin(producer);
    assert_eq!(scene.log.len(), record_count, "nothing is new");
    scene.send(end_1(producer, Commit));
    scene.mark_all();
    let none = Reply::AddPartitions(Ok(vec![not_in]));
    assert_eq!(scene.send(verify(producer, &[1])), Some(none));
    let other = Reply::AddPartitions(Err(Error::InvalidMapping));
    assert_eq!(scene.send(verify(session(2, 0), &[1])), Some(other));
}

#[test]
fn only_requests_beyond_the_memory_budget_are_rejected() {
    let mut scene = Scene::new();
    let producer = scene.begun();
    let mut charge = Charge::new(&scene.budget);
    charge.set(1 << 20);
    let refused = Reply::AddPartitions(Err(Error::NotAvailable));
    assert_eq!(scene.send(add(producer, &[9])), Some(refused));
    assert_eq!(scene.send(end_1(producer, Commit)), ended(producer));
}

#[test]
fn impossible_requests_are_refused() {
    let mut scene = Scene::new();
    for timeout_ms in [-1, 0, 60_001] {
        let request = Request::InitProducer(InitProducer {
            transactional_id: ID.into(),
            timeout_ms,
            expected: None,
            new_id: None,
        });
        let refusal = request.refuse(Error::InvalidTimeout);
        assert_eq!(scene.send(request), Some(refusal));
    }
    let nameless = Request::Describe {
        transactional_id: "".into(),
    };
    let refusal = nameless.refuse(Error::EmptyId);
    assert_eq!(scene.send(nameless), Some(refusal));
}

#[test]
fn a_new_coordinator_tells_a_repeated_epoch_bump_from_a_replaced_producer() {
    let mut host = Scene::new();
    assert_eq!(host.send(init(None, 1)), initialized(session(1, 0)));
    for _ in 0..2 {
        assert_eq!(
            host.send(init(Some(session(1, 0)), 2)),
            initialized(session(1, 1))
        );
        host.restart();
    }
    assert_eq!(host.send(init(None, 2)), initialized(session(1, 2)));
    host.restart();
    assert_eq!(
        host.send(init(Some(session(1, 1)), 2)),
        Some(Reply::InitProducer(Err(Error::Fenced)))
    );
}

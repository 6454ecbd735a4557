//! The clients that write.

use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};

use super::history::{Outcome, RecordId, Write};
use super::workload::{COMPACTED, EVENTS, PARTITIONS, Worker, locate};
use crate::harness::{TIMEOUT, wait_equal};

type Writer = ThreadedProducer<Worker>;

impl ProducerContext for Worker {
    /// When the record was sent; none in a transaction, where only the outcome counts.
    type DeliveryOpaque = Box<Option<Instant>>;

    fn delivery(&self, result: &DeliveryResult<'_>, sent: Self::DeliveryOpaque) {
        // librdkafka gives no offset if only a later batch's response confirms the record.
        if let Ok(message) = result
            && message.topic() == EVENTS
            && message.offset() >= 0
        {
            self.state().history.acknowledged.push(locate(message));
        }
        match (result, *sent) {
            (Ok(_), Some(sent)) => self.succeeded(sent),
            (Err((error, _)), Some(_)) => self.failed(error),
            (_, None) => {}
        }
    }
}

/// Retries without limit, so every record must arrive.
fn idempotent_producer(worker: &Worker) -> Writer {
    let mut config = worker.config();
    config
        .set("enable.idempotence", "true")
        .set("message.timeout.ms", "0")
        .set("request.timeout.ms", "2000");
    config.create_with_context(worker.clone()).unwrap()
}

fn send(producer: &Writer, id: RecordId, sent: Option<Instant>) -> KafkaResult<()> {
    // Large batches bypass the commit log.
    let padding = if id.1 % 499 == 498 { 300_000 } else { 50 };
    let value = format!("{} {}{}", id.0, id.1, " ".repeat(padding));
    let record = BaseRecord::<(), _, _>::with_opaque_to(EVENTS, Box::new(sent));
    let record = record.partition(id.1 as i32 % PARTITIONS).payload(&value);
    producer.send(record).map_err(|(error, _)| error)
}

pub fn idempotent(worker: &Worker, writer: u32) {
    let producer = idempotent_producer(worker);
    for count in (0..).take_while(|_| worker.pace(20)) {
        let id = (writer, count);
        worker.state().history.writes.push(Write {
            records: vec![id],
            group: None,
            outcome: Outcome::Committed,
        });
        if let Err(error) = send(&producer, id, Some(Instant::now())) {
            return worker.failed(format!("{error}: {:?}", producer.client().fatal_error()));
        }
    }
    wait_equal("unacknowledged records", 0, || producer.in_flight_count());
}

/// Each key is deleted or overwritten once and then left alone, so a missed record stays missed.
pub fn compacted(worker: &Worker) {
    const AGE: u64 = 20;
    let producer = idempotent_producer(worker);
    for count in (AGE..).take_while(|_| worker.pace(100)) {
        for (key, value) in [
            (count, Some("first")),
            (count - AGE, (count % 5 == 0).then_some("second")),
        ] {
            let key = key.to_string();
            let mut record =
                BaseRecord::with_opaque_to(COMPACTED, Box::new(Some(Instant::now()))).key(&key);
            record.payload = value;
            if let Err((error, _)) = producer.send(record) {
                return worker.failed(error);
            }
            match value {
                Some(value) => worker.state().keys.insert(key.into(), value.into()),
                None => worker.state().keys.remove(key.as_bytes()),
            };
        }
    }
    wait_equal("unacknowledged records", 0, || producer.in_flight_count());
}

/// Commits for a new group each time, so that no later commit hides a lost one.
pub fn offsets(worker: &Worker) {
    let mut cluster = worker.connect().unwrap();
    let offsets = [((EVENTS.to_owned(), 0), 1)].into();
    for count in (0..).take_while(|_| worker.pace(200)) {
        let (group, started) = (format!("offsets-{count}"), Instant::now());
        let mut outcome = Outcome::Unknown;
        match cluster.call_coordinator(&group, |it| it.commit_offsets(&group, ("", -1), &offsets)) {
            Ok(()) => {
                outcome = Outcome::Committed;
                worker.succeeded(started);
            }
            Err(error) if error.is_transient() => {}
            Err(error) => worker.failed(error),
        }
        worker.state().history.writes.push(Write {
            records: Vec::new(),
            group: Some(group),
            outcome,
        });
    }
}

/// Commits, aborts, and sometimes leaves a transaction for its successor to abort.
pub fn transactional(worker: &Worker, writer: u32, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed ^ u64::from(writer));
    let mut producer = transactional_producer(worker);
    for number in (0..).take_while(|_| worker.pace(50)) {
        let started = Instant::now();
        let mut write = Write {
            records: (0..4).map(|index| (writer, number * 4 + index)).collect(),
            group: random
                .random_bool(0.4)
                .then(|| format!("{}-{number}", worker.name)),
            outcome: Outcome::Aborted,
        };
        let has_ended = fill(&producer, &write).and_then(|()| match random.random_range(0..50) {
            0 => Ok(false),
            1..12 => retry(|| producer.abort_transaction(TIMEOUT)).map(|()| true),
            _ => {
                write.outcome = Outcome::Unknown;
                retry(|| producer.commit_transaction(TIMEOUT))?;
                write.outcome = Outcome::Committed;
                worker.succeeded(started);
                Ok(true)
            }
        });
        if let Err(error) = &has_ended {
            eprintln!(
                "{} {}: {write:?}: {error}",
                jiff::Timestamp::now(),
                worker.name
            );
        }
        // Nothing fences this producer, and its transactions do not time out.
        if let Some((_, reason)) = producer.client().fatal_error() {
            worker.failed(reason);
        }
        worker.state().history.writes.push(write);
        if has_ended != Ok(true) {
            producer = transactional_producer(worker);
        }
    }
}

fn transactional_producer(worker: &Worker) -> Arc<Writer> {
    let mut config = worker.config();
    config
        .set("transactional.id", &worker.name)
        .set("transaction.timeout.ms", "300000")
        .set("request.timeout.ms", "2000");
    let producer: Writer = config.create_with_context(worker.clone()).unwrap();
    retry(|| producer.init_transactions(TIMEOUT)).expect("a producer id");
    Arc::new(producer)
}

/// Returns once the records are in the log: an earlier abort would drop them in the client.
fn fill(producer: &Arc<Writer>, write: &Write) -> KafkaResult<()> {
    producer.begin_transaction()?;
    write
        .records
        .iter()
        .try_for_each(|id| send(producer, *id, None))?;
    if let Some(group) = &write.group {
        send_offsets(producer, group)?;
    }
    producer.flush(TIMEOUT)
}

/// librdkafka 2.12 looks up a group coordinator again only when some connection goes up or down. If the coordinator is
/// fenced before the client connects, the call ignores its timeout and never returns. So the call runs on its own
/// thread, which keeps the stuck producer while a new producer takes over.
fn send_offsets(producer: &Arc<Writer>, group: &str) -> KafkaResult<()> {
    let limit = TIMEOUT / 3;
    let consumer: BaseConsumer = ClientConfig::new().set("group.id", group).create()?;
    let metadata = consumer.group_metadata().unwrap();
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(EVENTS, 0, Offset::Offset(1))?;
    let producer = Arc::clone(producer);
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let send = || producer.send_offsets_to_transaction(&offsets, &metadata, limit);
        sender.send(retry_for(limit, send))
    });
    let timed_out = Err(KafkaError::Global(RDKafkaErrorCode::OperationTimedOut));
    receiver.recv_timeout(limit).unwrap_or(timed_out)
}

fn retry(call: impl FnMut() -> KafkaResult<()>) -> KafkaResult<()> {
    retry_for(TIMEOUT, call)
}

fn retry_for(limit: Duration, mut call: impl FnMut() -> KafkaResult<()>) -> KafkaResult<()> {
    let end = Instant::now() + limit;
    loop {
        match call() {
            Err(KafkaError::Transaction(error)) if error.is_retriable() && Instant::now() < end => {
                thread::sleep(Duration::from_millis(50));
            }
            result => return result,
        }
    }
}

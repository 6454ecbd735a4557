//! Writes numbered records in transactions, and aborts some of them. Prints each state change as `open`, `committing`,
//! `committed` or `aborted`, with the transaction's name.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseRecord, Producer, ThreadedProducer};
use ringmain_io::sim_disk::SimRandom;

use super::PARTITIONS;
use super::child::{Role, leaving, say};
use super::clients::{self, Deliveries};
use super::support::calls::{LATEST, list_offsets_request};
use super::support::wire::{Wire, decode_response, encode_request};

const TIMEOUT: Duration = Duration::from_secs(10);

pub type Transactional = ThreadedProducer<Deliveries>;

pub fn run(role: &Role) {
    let is_over = leaving();
    let mut random = SimRandom::new(role.seed);
    let mut number = 0;
    loop {
        let deliveries = Deliveries::default();
        let Ok(producer) = begin(role, &deliveries) else {
            continue;
        };
        // Always run at least one transaction, which replaces any that a killed process left open.
        loop {
            number += 1;
            let written = write(role, &producer, &deliveries, &mut random, number);
            if is_over.load(Ordering::Relaxed) && written.is_ok() {
                return;
            }
            if written.is_err() {
                break;
            }
        }
    }
}

/// A producer that has taken over the transactional id.
pub fn begin(role: &Role, deliveries: &Deliveries) -> Result<Transactional, KafkaError> {
    let producer: Transactional = clients::config(&role.bootstrap)
        .set("transactional.id", &role.id)
        .set("transaction.timeout.ms", "600000")
        .set("linger.ms", "1")
        .create_with_context(deliveries.clone())?;
    retry(|| producer.init_transactions(TIMEOUT))?;
    Ok(producer)
}

/// Retries `act` while its error is retriable.
pub fn retry(mut act: impl FnMut() -> Result<(), KafkaError>) -> Result<(), KafkaError> {
    loop {
        match act() {
            Err(KafkaError::Transaction(error)) if error.is_retriable() => {}
            other => return other,
        }
    }
}

fn write(
    role: &Role,
    producer: &Transactional,
    deliveries: &Deliveries,
    random: &mut SimRandom,
    number: usize,
) -> Result<(), KafkaError> {
    let count = 1 + random.below(20) as usize;
    let name = format!("{}.{}.{number}={count}", role.id, role.seed);
    let partitions = 1 + random.below(PARTITIONS as u64) as i32;
    let is_commit = random.below(5) > 0;
    say(&format!("open {name}"));
    deliveries.with(|it| *it = clients::Delivered::default());
    producer.begin_transaction()?;
    let sent = (0..count).try_for_each(|place| {
        let payload = format!("{name}/{place}");
        let record =
            BaseRecord::<(), str, Box<usize>>::with_opaque_to(&role.source, Box::new(place))
                .partition((number + place) as i32 % partitions)
                .payload(&payload);
        producer.send(record).map_err(|(error, _)| error)
    });
    let mut ended = sent;
    if ended.is_ok() && random.below(4) == 0 {
        ended = producer.flush(TIMEOUT);
        // If the broker is down, skip the check this time.
        let _ = check_stable_offsets(role, deliveries);
    }
    if ended.is_ok() && is_commit {
        say(&format!("committing {name}"));
        ended = retry(|| producer.commit_transaction(TIMEOUT));
        if ended.is_ok() {
            say(&format!("committed {name}"));
            return Ok(());
        }
    }
    match ended {
        Err(KafkaError::Transaction(error)) if !error.txn_requires_abort() => {
            return Err(KafkaError::Transaction(error));
        }
        _ => {}
    }
    retry(|| producer.abort_transaction(TIMEOUT))?;
    say(&format!("aborted {name}"));
    Ok(())
}

/// Asserts that no partition's last stable offset has passed the open transaction's records.
fn check_stable_offsets(role: &Role, deliveries: &Deliveries) -> io::Result<()> {
    let acknowledged = deliveries.with(|it| it.acknowledged.clone());
    let mut wire = Wire::try_connect(role.bootstrap.parse().expect("an address"))?;
    for (_, partition, offset) in acknowledged {
        let request = list_offsets_request(&role.source, partition, LATEST).with_isolation_level(1);
        wire.send_frame(&encode_request(7, 1, &request))?;
        let answer = decode_response::<kafka_protocol::messages::ListOffsetsRequest>(
            7,
            1,
            wire.read_frame()?,
        );
        let found = &answer.topics[0].partitions[0];
        assert!(
            found.error_code != 0 || found.offset <= offset,
            "partition {partition} is stable up to {}, but a transaction is open at {offset}",
            found.offset
        );
    }
    Ok(())
}

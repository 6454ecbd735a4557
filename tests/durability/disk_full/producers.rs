//! The responses that idempotent producers get on a full disk.

use rdkafka::producer::{BaseRecord, Producer};

use super::*;
use crate::clients::{self, Deliveries};
use crate::support::calls::{code, produce_ok};
use crate::support::{wait_for, wait_until};

/// Each record needs its own segment.
const RECORD_BYTES: usize = 600_000;
const STORAGE_ERROR: i16 = 56;

fn value(number: usize) -> String {
    format!("{number:09}{}", "x".repeat(RECORD_BYTES))
}

fn stored_numbers(wire: &mut Wire) -> Vec<usize> {
    let batches = fetch_all(wire, "t", 0, 0);
    let values = batches.iter().flat_map(|it| it.values());
    values.map(|it| it[..9].parse().unwrap()).collect()
}

#[test]
#[ignore = "gate"]
fn a_refused_batch_is_not_stored_and_the_next_is_not_out_of_order() {
    if is_skipped("a_refused_batch_is_not_stored_and_the_next_is_not_out_of_order") {
        return;
    }
    let full = Full::start();
    let wire = &mut full.broker.wire();
    create_topic(wire, "t", 1);
    let batch = |number: usize| {
        let batch = Batch::of(&[value(number).as_str()]);
        batch.producer(7, 0, number as i32).build()
    };
    produce_ok(wire, "t", 0, batch(0));
    let ballast = full.fill_up(0);
    let mut refused = 1;
    loop {
        match produce(wire, "t", 0, batch(refused)).error_code {
            code::NONE | code::REQUEST_TIMED_OUT => refused += 1,
            STORAGE_ERROR => break,
            other => panic!("batch {refused} got the error {other}"),
        }
    }
    remove(&ballast);
    wait_until("appends are taken again", || {
        produce(wire, "t", 0, Batch::of(&["999999999"]).build()).error_code == code::NONE
    });
    let mut stored = stored_numbers(wire);
    stored.retain(|it| *it != 999_999_999);
    assert_eq!(stored, (0..refused).collect::<Vec<_>>());
    let next = produce(wire, "t", 0, batch(refused + 1));
    assert_eq!(next.error_code, STORAGE_ERROR);
    produce_ok(wire, "t", 0, batch(refused));
    produce_ok(wire, "t", 0, batch(refused + 1));
}

#[test]
#[ignore = "gate"]
fn an_idempotent_librdkafka_producer_stores_each_record_once() {
    const ROUNDS: usize = 12;
    const RECORDS_PER_ROUND: usize = 10;
    if is_skipped("an_idempotent_librdkafka_producer_stores_each_record_once") {
        return;
    }
    let full = Full::start_on(Kind::Fresh, 200 << 20, CONFIG);
    let wire = &mut full.broker.wire();
    create_topic(wire, "t", 1);
    let (mut config, deliveries) = (
        clients::config(&full.broker.bootstrap()),
        Deliveries::default(),
    );
    config
        .set("enable.idempotence", "true")
        .set("retry.backoff.ms", "1")
        .set("retry.backoff.max.ms", "5");
    let producer = clients::producer(&config, &deliveries);
    for round in 0..ROUNDS {
        let ballast = full.fill_up(0);
        for number in round * RECORDS_PER_ROUND..(round + 1) * RECORDS_PER_ROUND {
            let value = value(number);
            let record = BaseRecord::with_opaque_to("t", Box::new(number)).partition(0);
            clients::send(&producer, record.payload(value.as_bytes()));
        }
        // The producer retries meanwhile, so that it has batches in flight when there is space again.
        std::thread::sleep(Duration::from_millis(200));
        remove(&ballast);
        wait_for("all acknowledgements", || {
            producer.flush(Duration::from_secs(1))
        });
    }
    assert!(full.broker.stderr().contains("the disk is nearly full"));
    assert_eq!(deliveries.with(|it| it.failed.clone()), []);
    let expected: Vec<usize> = (0..ROUNDS * RECORDS_PER_ROUND).collect();
    assert_eq!(stored_numbers(wire), expected);
}

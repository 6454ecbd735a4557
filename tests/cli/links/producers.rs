//! Idempotent producers that keep their ids through a failover.

use std::collections::BTreeSet;

use rdkafka::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use super::*;
use crate::clients::{self, Deliveries};
use crate::support::waiting::TIMEOUT;

fn new_id(broker: &Broker) -> i64 {
    calls::init_producer_id(&mut broker.wire(), 4).producer_id.0
}

/// Reads all values of `t` with librdkafka.
fn values(broker: &Broker) -> Vec<String> {
    let consumer = clients::consumer(&broker.bootstrap(), "t", 1);
    let (count, mut values) = (offset(broker, "t", LATEST) as usize, Vec::new());
    clients::consume(&consumer, count, TIMEOUT, |it| {
        values.push(String::from_utf8_lossy(it.payload().unwrap()).into_owned());
    });
    values
}

fn follow_and_fail_over(pair: &Pair) {
    pair.create("");
    pair.await_copy("t");
    output(&pair.target, "link failover l --yes");
}

#[test]
#[ignore = "gate"]
fn librdkafka_keeps_running_through_a_failover_and_all_that_is_acknowledged_is_stored() {
    let home = temp_dir();
    let standby = || Settings::default().config(SETTINGS).data_dir(home.path());
    let mut pair = Pair {
        source: Settings::default().config(SETTINGS).start(),
        target: standby().start(),
    };
    calls::create_topic(&mut pair.source.wire(), "t", 1);
    let deliveries = Deliveries::default();
    let start = |broker: &Broker| {
        let mut config = clients::config(&broker.bootstrap());
        clients::producer(config.set("enable.idempotence", "true"), &deliveries)
    };
    let send = |producer: &BaseProducer<Deliveries>, values: &[&str]| {
        for value in values {
            let record = BaseRecord::with_opaque_to("t", Box::new(0));
            clients::send(producer, record.payload(value.as_bytes()));
            producer.flush(TIMEOUT).unwrap();
        }
    };
    let (old, address) = (start(&pair.source), pair.source.bootstrap());
    send(&old, &["old 0"]);
    follow_and_fail_over(&pair);
    send(&start(&pair.target), &["new 0", "new 1", "new 2"]);
    // Simulate a DNS change.
    pair.target.stop();
    pair.source.kill();
    let target = standby().listen(&address).start();
    send(&old, &["old 1", "old 2"]);
    assert_eq!(deliveries.acknowledged_count(), 6);
    assert_eq!(
        values(&target),
        ["old 0", "new 0", "new 1", "new 2", "old 1", "old 2"]
    );
}

#[test]
#[ignore = "gate"]
fn no_producer_id_repeats_along_a_chain_of_failovers_and_back() {
    let mut pair = Pair::start(&["t"]);
    let mut idle = Settings::default().config(SETTINGS).start();
    let (mut ids, mut sent) = (Vec::new(), Vec::new());
    for round in 0..3 {
        let before = [&pair.source, &pair.target].map(new_id);
        follow_and_fail_over(&pair);
        let after = [&pair.source, &pair.target].map(new_id);
        ids.extend(before.into_iter().chain(after));
        for id in &ids {
            let value = format!("{id} in round {round}");
            let batch = Batch::of(&[value.as_str()]).timestamp(1_000);
            write(&pair.target, "t", &batch.producer(*id, 0, round));
            sent.push(value);
        }
        assert_eq!(values(&pair.target), sent);
        assert!(after[1] - before[1] >= 1 << 36, "a cached block is used");
        calls::delete_topic(&mut pair.source.wire(), "t");
        std::mem::swap(&mut pair.source, &mut pair.target);
        std::mem::swap(&mut pair.target, &mut idle);
    }
    assert_eq!(BTreeSet::from_iter(&ids).len(), ids.len());
    assert!(ids.iter().all(|it| (1 << 48..1 << 53).contains(it)));
}

#[test]
fn a_promoted_topic_distinguishes_a_retry_from_another_producer_with_the_same_id() {
    let pair = Pair::start(&["t"]);
    let stamped = [("message.timestamp.type", "LogAppendTime")];
    calls::create_topic_with(&mut pair.source.wire(), "stamped", 1, &stamped);
    follow_and_fail_over(&pair);
    for topic in ["t", "stamped"] {
        let first = Batch::of(&["a"])
            .producer(0, 0, 0)
            .timestamp(batch::now_ms());
        assert_eq!([(); 2].map(|()| write(&pair.target, topic, &first)), [0, 0]);
        let other = Batch::of(&["b"])
            .producer(0, 0, 0)
            .timestamp(batch::now_ms() + 1);
        let refused = calls::produce(&mut pair.target.wire(), topic, 0, other.build());
        assert_eq!(
            refused.error_code,
            code::OUT_OF_ORDER_SEQUENCE_NUMBER,
            "{topic}"
        );
    }
}

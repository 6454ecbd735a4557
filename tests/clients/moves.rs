//! Partitions change their core while they are written and read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use kafka_protocol::messages::DeleteTopicsRequest;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use rdkafka::Message;
use rdkafka::producer::{BaseRecord, Producer};

use crate::clients;
use crate::clients::{Deliveries, consume, consumer, producer, send};
use crate::support::batch::Batch;
use crate::support::calls::{
    code, create_topic, create_topic_with, fetch_all, name, pin, produce_ok,
};
use crate::support::{
    Broker, Settings, eventually, lacks_own_process, pair_of_cores, sized, unique_topic,
};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the destination core and the reason for each recently moved partition.
fn moved(broker: &Broker) -> BTreeMap<String, (usize, String)> {
    let (status, body) = broker.admin_get("/v1/status");
    assert_eq!(status, 200, "{body}");
    let status: serde_json::Value = serde_json::from_str(&body).expect("JSON");
    let mut places = BTreeMap::new();
    // Newest first.
    for moved in status["moves"].as_array().expect("a list").iter().rev() {
        let core = moved["to_core"].as_u64().expect("a core") as usize;
        let reason = moved["reason"].as_str().expect("a reason").to_owned();
        places.insert(
            moved["partition"].as_str().expect("a name").to_owned(),
            (core, reason),
        );
    }
    places
}

#[test]
#[ignore = "gate"]
fn partitions_that_move_under_load_lose_nothing_and_keep_the_order() {
    let test = "partitions_that_move_under_load_lose_nothing_and_keep_the_order";
    let Some(cores) = pair_of_cores() else { return };
    if lacks_own_process(test) {
        return;
    }
    const PARTITIONS: usize = 4;
    const PRODUCERS: usize = 3;
    const RECORDS_A_ROUND: usize = 1_500;
    // Every eighth round kills the broker.
    let rounds: usize = sized(10, 24);
    let mut broker = Settings::default()
        .config("ringmain.placement.interval.ms = 0\n")
        .start();
    let bootstrap = broker.bootstrap();
    let topic = unique_topic("moves");
    // Small segments, so that some roll while they move.
    let configs = [("segment.bytes", "1048576")];
    create_topic_with(&mut broker.wire(), &topic, PARTITIONS as i32, &configs);

    let allowed = Arc::new(AtomicUsize::new(0));
    let deliveries = Deliveries::default();
    let producers: Vec<_> = (0..PRODUCERS)
        .map(|number| {
            let producer = producer(
                clients::config(&bootstrap)
                    .set("enable.idempotence", "true")
                    .set("acks", "all")
                    .set("linger.ms", "1")
                    .set("message.timeout.ms", "300000")
                    .set("socket.timeout.ms", "10000"),
                &deliveries,
            );
            let (topic, allowed) = (topic.clone(), Arc::clone(&allowed));
            thread::spawn(move || {
                for record in 0..rounds * RECORDS_A_ROUND {
                    while record >= allowed.load(Ordering::Relaxed) {
                        producer.poll(Duration::from_millis(1));
                    }
                    // Occasionally, a batch large enough for a direct write to its segment.
                    let filling = "x".repeat(if record % 97 == 0 {
                        60_000
                    } else {
                        record % 300
                    });
                    let value = format!("{number} {record:020} {filling}");
                    let to = BaseRecord::with_opaque_to(&topic, Box::new(record))
                        .partition((record % PARTITIONS) as i32)
                        .key(&b"k"[..])
                        .payload(value.as_bytes());
                    send(&producer, to);
                }
                producer.flush(TIMEOUT).expect("all is delivered");
            })
        })
        .collect();
    let reader = {
        let (bootstrap, topic) = (bootstrap.clone(), topic.clone());
        thread::spawn(move || {
            let consumer = consumer(&bootstrap, &topic, PARTITIONS as i32);
            let mut next_offsets = [0; PARTITIONS];
            let mut next: Vec<usize> = (0..PRODUCERS * PARTITIONS)
                .map(|at| at % PARTITIONS)
                .collect();
            let count = PRODUCERS * rounds * RECORDS_A_ROUND;
            consume(&consumer, count, 5 * TIMEOUT, |message| {
                let partition = message.partition() as usize;
                assert_eq!(message.offset(), next_offsets[partition], "of {partition}");
                next_offsets[partition] += 1;
                let value = String::from_utf8_lossy(message.payload().unwrap());
                let mut words = value.split(' ');
                let producer: usize = words.next().unwrap().parse().expect("a number");
                let record: usize = words.next().unwrap().parse().expect("a number");
                let expected = &mut next[producer * PARTITIONS + partition];
                assert_eq!(record, *expected, "of {producer} in {partition}");
                *expected += PARTITIONS;
            });
        })
    };
    for round in 0..rounds {
        allowed.fetch_add(RECORDS_A_ROUND, Ordering::Relaxed);
        let core = cores[round % 2];
        pin(&mut broker.wire(), &topic, &[core; PARTITIONS]);
        if round % 8 == 7 {
            // Kill the broker during the move, or just before or after it.
            thread::sleep(Duration::from_millis(round as u64));
            broker.kill_and_restart();
        }
        eventually("the partitions are on their core", TIMEOUT, || {
            let places = moved(&broker);
            // After a restart, half of the partitions are already on that core.
            places.len() >= PARTITIONS / 2 && places.values().all(|place| place.0 == core)
        });
        assert!(
            moved(&broker)
                .values()
                .all(|place| place.1 == "it is pinned")
        );
    }
    for producer in producers {
        producer.join().expect("the producing thread");
    }
    reader.join().expect("the reading thread");
    deliveries.with(|it| assert!(it.failed.is_empty(), "{:?}", it.failed.first()));
    broker.restart();
    let mut wire = broker.wire();
    let kept = fetch_all(&mut wire, &topic, 0, 0);
    let records: usize = kept.iter().map(|batch| batch.values().len()).sum();
    assert_eq!(records, PRODUCERS * rounds * RECORDS_A_ROUND / PARTITIONS);
}

#[test]
#[ignore = "gate, release"]
fn a_topic_is_deleted_while_its_partitions_move() {
    let Some(cores) = pair_of_cores() else { return };
    let mut broker = Settings::default()
        .config("ringmain.placement.interval.ms = 0\n")
        .start();
    let mut wire = broker.wire();
    let topic = unique_topic("short");
    for round in 0..20 {
        create_topic(&mut wire, &topic, 2);
        let value = format!("{round}");
        for partition in 0..2 {
            assert_eq!(
                produce_ok(&mut wire, &topic, partition, Batch::of(&[&value]).build()),
                0
            );
        }
        pin(&mut wire, &topic, &[cores[round % 2]; 2]);
        for partition in 0..2 {
            let found = fetch_all(&mut wire, &topic, partition, 0);
            assert_eq!(found[0].values(), [value.as_str()]);
        }
        if round == 19 {
            break;
        }
        let state = DeleteTopicState::default().with_name(Some(name(&topic)));
        let request = DeleteTopicsRequest::default()
            .with_topics(vec![state])
            .with_timeout_ms(60_000);
        assert_eq!(wire.call(6, &request).responses[0].error_code, code::NONE);
    }
    broker.restart();
    let found = fetch_all(&mut broker.wire(), &topic, 1, 0);
    assert_eq!(found[0].values(), ["19"]);
}

#[test]
#[ignore = "gate, release, alone"]
fn a_skewed_load_evens_out_by_itself() {
    if pair_of_cores().is_none() || lacks_own_process("a_skewed_load_evens_out_by_itself") {
        return;
    }
    let broker = Settings::default()
        .config("ringmain.placement.interval.ms = 500\n")
        .start();
    let topic = unique_topic("skewed");
    // The broker compresses the incoming batches, which keeps their core busy.
    create_topic_with(
        &mut broker.wire(),
        &topic,
        4,
        &[("compression.type", "gzip")],
    );
    let stop = Arc::new(AtomicBool::new(false));
    // Partitions 0 and 2 begin on the same core.
    let producers = [0, 2, 0, 2].map(|partition| {
        let (mut wire, topic, stop) = (broker.wire(), topic.clone(), Arc::clone(&stop));
        thread::spawn(move || {
            let batch = Batch::sized(50, 10_000).build();
            while !stop.load(Ordering::Relaxed) {
                produce_ok(&mut wire, &topic, partition, batch.clone());
            }
        })
    });
    let busy = [format!("{topic}-0"), format!("{topic}-2")];
    eventually("a partition goes to the idle core", TIMEOUT, || {
        let places = moved(&broker);
        places
            .iter()
            .any(|(partition, (_, reason))| busy.contains(partition) && reason.contains("busy"))
    });
    stop.store(true, Ordering::Relaxed);
    for producer in producers {
        producer.join().expect("a producing thread");
    }
}

#[test]
#[ignore = "gate, release"]
fn a_set_moves_with_the_messages_of_one_partition() {
    let Some(cores) = pair_of_cores() else { return };
    if lacks_own_process("a_set_moves_with_the_messages_of_one_partition") {
        return;
    }
    let broker = Settings::default()
        .config("ringmain.placement.interval.ms = 0\n")
        .start();
    let (mut wire, mut moves) = (broker.wire(), 0);
    let messages = [1, 100].map(|count| {
        let topic = unique_topic("set");
        create_topic(&mut wire, &topic, 2 * count as i32);
        let before = broker.metric("cross_core_messages_total");
        pin(&mut wire, &topic, &vec![cores[0]; 2 * count]);
        moves += count as u64;
        eventually("half of them have moved", TIMEOUT, || {
            broker.metric("partition_moves_total") == moves
        });
        broker.metric("cross_core_messages_total") - before
    });
    // With a slow disk, the partitions may move in several sets.
    assert!((1..=4 * messages[0]).contains(&messages[1]), "{messages:?}");
}

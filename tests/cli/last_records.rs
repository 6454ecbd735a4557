//! Positions and counts in logs that have offsets without records. librdkafka writes and reads them.

use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};

use crate::clients;
use crate::runner::{TIMEOUT, run};
use crate::support::batch::{Batch, now_ms};
use crate::support::calls::{create_topic, create_topic_with, produce_ok};
use crate::support::{Broker, Settings, wait_until};

/// The lines of output, joined by spaces.
fn ringmain(broker: &Broker, line: &str) -> String {
    let ended = run(&broker.bootstrap(), &Vec::from_iter(line.split(' ')), b"").ok();
    Vec::from_iter(ended.text().lines()).join(" ")
}

/// What a `read_committed` consumer gets from the start of `t`.
fn committed_values(broker: &Broker) -> String {
    let mut config = clients::config(&broker.bootstrap());
    config
        .set("isolation.level", "read_committed")
        .set("enable.partition.eof", "true");
    let consumer = clients::consumer_with(config, "t", 0);
    let mut start = TopicPartitionList::new();
    start
        .add_partition_offset("t", 0, Offset::Beginning)
        .unwrap();
    consumer.assign(&start).unwrap();
    let mut values = Vec::new();
    wait_until("the end", || {
        loop {
            match consumer.poll(Duration::from_millis(100)) {
                Some(Ok(it)) => {
                    values.push(String::from_utf8_lossy(it.payload().unwrap()).into_owned())
                }
                other => break matches!(other, Some(Err(KafkaError::PartitionEOF(_)))),
            }
        }
    });
    values.join(" ")
}

#[test]
#[ignore = "gate, release"]
fn the_last_records_of_a_transactional_topic_are_records() {
    let broker = Broker::start();
    create_topic(&mut broker.wire(), "t", 1);
    let mut config = clients::config(&broker.bootstrap());
    let producer: BaseProducer = config.set("transactional.id", "writer").create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    let begin = |values: &[&str]| {
        producer.begin_transaction().unwrap();
        for value in values {
            producer
                .send(BaseRecord::<(), _>::to("t").payload(*value))
                .unwrap();
        }
        producer.flush(TIMEOUT).unwrap();
    };
    for values in [&["a", "b", "c"][..], &["d"], &["e"]] {
        begin(values);
        producer.commit_transaction(TIMEOUT).unwrap();
    }
    // More than the first window of the search.
    begin(&["aborted"; 40]);
    producer.abort_transaction(TIMEOUT).unwrap();
    begin(&["open"]);

    for (options, expected) in [
        ("--from -3", "aborted aborted open"),
        ("--from -3 --read-committed", "c d e"),
        ("--from -4 --until -1 --read-committed", "b c d"),
        ("--from -6 --read-committed", "a b c d e"),
    ] {
        assert_eq!(
            ringmain(&broker, &format!("consume t {options}")),
            expected,
            "{options}"
        );
    }
    let reset = ringmain(&broker, "group reset-offsets g --topic t --to -2 --json");
    assert!(reset.contains(r#""new_offset":4"#), "{reset}");

    for (before, expected, left) in [
        ("-9", "deleted 0 records", "a b c d e"),
        ("-3", "deleted 2 records", "c d e"),
        ("end --dry-run", "would delete up to 4 records", "c d e"),
        ("-1", "deleted 2 records", "e"),
    ] {
        let text = ringmain(
            &broker,
            &format!("topic delete-records t --before {before}"),
        );
        assert!(text.ends_with(expected), "{before}: {text}");
        assert_eq!(committed_values(&broker), left, "{before}");
    }
}

#[test]
fn the_last_records_of_a_compacted_topic_are_records() {
    let broker = Settings::default()
        .config("log.cleaner.backoff.ms = 50\n")
        .start();
    let configs = [
        ("cleanup.policy", "compact,delete"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    let mut wire = broker.wire();
    create_topic_with(&mut wire, "t", 1, &configs);
    let base_ms = now_ms() - 60_000;
    for (index, key) in (0..).zip(["a", "b", "c", "c", "c", "c", "d"]) {
        let batch = Batch::keyed(key, Some(key.into())).timestamp(base_ms + 100 * index);
        produce_ok(&mut wire, "t", 0, batch.build());
    }
    wait_until("compaction", || ringmain(&broker, "consume t") == "a b c d");
    assert_eq!(ringmain(&broker, "consume t --from -3"), "b c d");
    let text = ringmain(&broker, "topic delete-records t --before -2");
    assert!(text.ends_with("deleted 2 records"), "{text}");
    assert_eq!(committed_values(&broker), "c d");
}

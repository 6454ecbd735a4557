//! Reads what is committed.

use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{Message, Offset, TopicPartitionList};

use super::support::calls::{LATEST, list_offsets_request};
use super::support::{Broker, eventually};
use super::{PARTITIONS, TIMEOUT, clients};

/// The values of all committed records of a topic, once no transaction is open there.
pub fn read_all(broker: &Broker, topic: &str) -> Vec<String> {
    let mut wire = broker.wire();
    let mut end = |partition, isolation| {
        let request =
            list_offsets_request(topic, partition, LATEST).with_isolation_level(isolation);
        wire.call(7, &request).topics[0].partitions[0].offset
    };
    for partition in 0..PARTITIONS {
        eventually("the end of all transactions", TIMEOUT, || {
            let (stable, all) = (end(partition, 1), end(partition, 0));
            stable == all && all >= 0
        });
    }
    let consumer: BaseConsumer = clients::config(&broker.bootstrap())
        .set("group.id", "the-judge")
        .set("isolation.level", "read_committed")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("fetch.wait.max.ms", "50")
        .create()
        .expect("a consumer");
    let mut places = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        let place = places.add_partition_offset(topic, partition, Offset::Beginning);
        place.expect("an offset");
    }
    consumer.assign(&places).expect("an assignment");
    let (mut values, mut ended) = (Vec::new(), 0);
    let deadline = Instant::now() + TIMEOUT;
    while ended < PARTITIONS {
        assert!(
            Instant::now() < deadline,
            "{topic} cannot be read to its end"
        );
        match consumer.poll(Duration::from_millis(200)) {
            Some(Ok(record)) => {
                let value = record.payload().expect("a value");
                values.push(String::from_utf8(value.to_vec()).expect("text"));
            }
            Some(Err(KafkaError::PartitionEOF(_))) => ended += 1,
            Some(Err(_)) | None => {}
        }
    }
    values
}

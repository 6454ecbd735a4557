//! A single node whose metadata, or whole directory, is restored from a copy.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use rdkafka::Message;
use rdkafka::producer::{BaseRecord, Producer};

use crate::backlog::start;
use crate::clients::{self, Deliveries};
use crate::support::waiting::TIMEOUT;
use crate::support::{Broker, calls, temp_dir};

pub fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(status.unwrap().success());
}

fn write_with_a_new_producer(broker: &Broker, value: &str) {
    let (deliveries, mut config) = (Deliveries::default(), clients::config(&broker.bootstrap()));
    let producer = clients::producer(config.set("enable.idempotence", "true"), &deliveries);
    let record = BaseRecord::with_opaque_to("t", Box::new(0));
    clients::send(&producer, record.payload(value.as_bytes()));
    producer.flush(TIMEOUT).unwrap();
    assert_eq!(deliveries.acknowledged_count(), 1);
}

#[test]
fn a_new_producers_records_are_stored_after_the_metadata_was_restored() {
    let Some(mut broker) = start("") else { return };
    let (metadata, home) = (&broker.data_dir().join("metadata"), temp_dir());
    let backup = &home.path().join("metadata");
    calls::create_topic(&mut broker.wire(), "t", 1);
    let values = ["before", "after", "restored", "restored again"];
    write_with_a_new_producer(&broker, values[0]);
    broker.stop();
    copy(metadata, backup);
    for value in &values[1..] {
        broker.start_again();
        write_with_a_new_producer(&broker, value);
        broker.stop();
        fs::remove_dir_all(metadata).unwrap();
        copy(backup, metadata);
    }
    broker.start_again();
    let end = calls::list_offsets(&mut broker.wire(), "t", 0, calls::LATEST);
    assert_eq!(end.offset, 4);
    let (reader, mut values) = (
        clients::consumer(&broker.bootstrap(), "t", 1),
        values.iter(),
    );
    clients::consume(&reader, 4, TIMEOUT, |message| {
        assert_eq!(message.payload(), values.next().map(|it| it.as_bytes()));
    });
}

#[test]
#[ignore = "gate"]
fn no_producer_id_returns_with_a_restored_directory() {
    let Some(mut broker) = start("") else { return };
    let (data, home) = (&broker.data_dir().to_owned(), temp_dir());
    let (backup, mut ids) = (&home.path().join("data"), BTreeSet::new());
    let mut take_id_and_kill = |broker: &mut Broker| {
        let id = calls::init_producer_id(&mut broker.wire(), 4).producer_id.0;
        assert!((1 << 48..1 << 53).contains(&id) && ids.insert(id), "{id}");
        broker.kill();
    };
    take_id_and_kill(&mut broker);
    copy(data, backup);
    for _ in 0..3 {
        broker.start_again();
        take_id_and_kill(&mut broker);
        fs::remove_dir_all(data).unwrap();
        copy(backup, data);
    }
}

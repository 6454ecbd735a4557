//! Clients that half-close the connection after their requests, and then read.

use kafka_protocol::messages::MetadataRequest;
use serde_json::json;

use super::support::batch::Batch;
use super::support::calls::{fetch_request, produce_request};
use super::support::groups::join_request;
use super::support::wire::{Outcome, Wire};
use super::table::Table;

pub fn ask(table: &mut Table) {
    let (topic, group) = (&table.topic("half-closed", 2), &table.name("half-closed"));
    let produce = |wire: &mut Wire, acks| {
        wire.send(
            9,
            &produce_request(topic, 0, acks, Batch::of(&["a"]).build()),
        );
    };
    let mut ask = |row: &str, send: &dyn Fn(&mut Wire)| {
        let mut wire = table.broker().wire();
        send(&mut wire);
        wire.finish_writing();
        let mut answered = Vec::new();
        let end = loop {
            match wire.outcome() {
                Outcome::Responded(frame) => answered.push(frame[3]),
                end => break format!("{end:?}"),
            }
        };
        let answer = json!({ "correlation_ids": answered, "end": end });
        let row = format!("half-closed behind {row}");
        table.answers.add("Produce", &row, 9, answer);
    };
    ask("a request", &|wire| produce(wire, -1));
    ask("requests with all acks", &|wire| {
        for acks in [-1, 0, 1, -1] {
            produce(wire, acks);
        }
    });
    ask("a part of the next request", &|wire| {
        produce(wire, -1);
        wire.send_bytes(&[0, 0, 0, 40, 0, 3]).unwrap();
    });
    ask("other requests", &|wire| {
        wire.send(12, &fetch_request(topic, 1, 0).with_max_wait_ms(200));
        wire.send(3, &join_request(group, "", topic));
        wire.send(
            12,
            &MetadataRequest::default().with_topics(Some(Vec::new())),
        );
        produce(wire, -1);
    });
}

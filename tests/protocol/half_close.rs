//! Clients that half-close their connection, and may or may not keep reading.

use kafka_protocol::messages::{FetchRequest, JoinGroupRequest, ProduceRequest};
use rustls::version::{TLS12, TLS13};

use crate::support::batch::Batch;
use crate::support::calls::{create_topic, fetch_request, produce_request};
use crate::support::certificates::Authority;
use crate::support::groups::{find_coordinator, join_request};
use crate::support::wire::{Outcome, Wire};
use crate::support::{Broker, Settings, wait_until};

/// More than a connection may have in flight.
const REQUESTS: usize = 200;

/// The produce responses are queued behind a fetch that would wait for longer than the test does.
fn assert_all_are_answered(mut wire: Wire, topic: &str, end: fn(&mut Wire)) {
    create_topic(&mut wire, topic, 2);
    let fetch = wire.send(12, &fetch_request(topic, 1, 0).with_max_wait_ms(600_000));
    let request = produce_request(topic, 0, -1, Batch::of(&["a"]).build());
    let sent: Vec<i32> = (0..REQUESTS).map(|_| wire.send(9, &request)).collect();
    let last_fetch = wire.send(12, &fetch_request(topic, 1, 0).with_max_wait_ms(600_000));
    end(&mut wire);
    wire.receive::<FetchRequest>(12, fetch);
    for (id, offset) in sent.into_iter().zip(0..) {
        let response = wire.receive::<ProduceRequest>(9, id);
        let produced = &response.responses[0].partition_responses[0];
        assert_eq!((produced.error_code, produced.base_offset), (0, offset));
    }
    wire.receive::<FetchRequest>(12, last_fetch);
    assert_eq!(wire.outcome(), Outcome::Closed);
}

#[test]
fn all_requests_before_a_half_close_are_answered() {
    let broker = Broker::start();
    assert_all_are_answered(broker.wire(), "plain", |it| it.finish_writing());
}

#[test]
fn all_requests_before_a_half_close_are_answered_over_tls() {
    let authority = Authority::create();
    let broker = crate::tls::settings(&authority, "").start();
    for (name, version) in [("tls12", &TLS12), ("tls13", &TLS13)] {
        let connect = || broker.wire().with_tls(authority.client(version, None));
        assert_all_are_answered(connect(), &format!("{name}-fin"), |it| it.finish_writing());
        assert_all_are_answered(connect(), &format!("{name}-both"), |it| {
            it.send_close_notify();
            it.finish_writing();
        });
        let mut wire = connect();
        let request = produce_request(&format!("{name}-fin"), 0, -1, Batch::of(&["a"]).build());
        let id = wire.send(9, &request);
        wire.send_close_notify();
        wire.receive::<ProduceRequest>(9, id);
        assert_eq!(wire.outcome(), Outcome::Closed);
    }
}

#[test]
fn a_join_that_waits_is_answered_after_a_half_close() {
    let config = "group.initial.rebalance.delay.ms = 300\n";
    let broker = Settings::default().config(config).start();
    let mut wire = broker.wire();
    find_coordinator(&mut wire, "late");
    let id = wire.send(3, &join_request("late", "", "none"));
    wire.finish_writing();
    assert_eq!(wire.receive::<JoinGroupRequest>(3, id).generation_id, 1);
    assert_eq!(wire.outcome(), Outcome::Closed);
}

#[test]
fn the_waiting_fetch_of_a_client_that_is_gone_keeps_no_connection() {
    let broker = Broker::start();
    let mut wire = broker.wire();
    create_topic(&mut wire, "idle", 1);
    wire.send(12, &fetch_request("idle", 0, 0).with_max_wait_ms(600_000));
    broker.wait_parked(1);
    drop(wire);
    wait_until("it is closed", || broker.metric("connections") == 0);
}

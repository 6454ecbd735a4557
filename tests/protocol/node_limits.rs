//! Settings that protect a node apply to all of its cores together.

use std::time::{Duration, Instant};

use kafka_protocol::messages::{ApiVersionsRequest, FetchRequest, OffsetCommitRequest};

use crate::support::batch::{Batch, LZ4};
use crate::support::calls::{
    alter_brokers, alter_topic, code, create_topic, fetch_all, fetch_request, pin, produce,
    produce_ok, produce_request,
};
use crate::support::groups::{commit, commit_request, committed, find_coordinator};
use crate::support::wire::{Outcome, Wire, encode_request};
use crate::support::{Broker, Settings, eventually, wait_until};

const TIMEOUT: Duration = Duration::from_secs(20);
const NO_MEMBER: (i32, &str) = (-1, "");

fn start(config: &str) -> Broker {
    Settings::default().config(config).start()
}

/// A new connection with one request sent.
fn connect(broker: &Broker) -> Wire {
    let mut wire = broker.wire();
    // A rejected connection may already be closed.
    let _ = wire.send_frame(&encode_request(0, 0, &ApiVersionsRequest::default()));
    wire
}

fn is_answered(wire: &mut Wire) -> bool {
    wire.read_timeout(TIMEOUT);
    let outcome = wire.outcome();
    assert_ne!(outcome, Outcome::Silent);
    outcome != Outcome::Closed
}

/// Opens `attempts` connections and returns those that are served.
#[track_caller]
fn assert_served(broker: &Broker, attempts: usize, expected: usize) -> Vec<Wire> {
    let mut wires: Vec<_> = (0..attempts).map(|_| connect(broker)).collect();
    wires.retain_mut(is_answered);
    assert_eq!(wires.len(), expected);
    wires
}

fn set(wire: &mut Wire, key: &str, value: &str) {
    assert_eq!(alter_brokers(wire, &[""], key, value), [0], "{key}={value}");
}

#[test]
fn connections_above_the_per_ip_limit_are_closed() {
    let broker = start("max.connections.per.ip = 30");
    let mut wires = assert_served(&broker, 60, 30);
    assert_eq!(broker.metric("connections_rejected_total"), 30);
    wires.truncate(20);
    eventually("ten close", TIMEOUT, || broker.metric("connections") == 20);
    assert_served(&broker, 20, 10);
}

#[test]
fn per_ip_limits_change_at_runtime_and_survive_a_restart() {
    let mut broker = start("");
    let mut admin = broker.wire();
    set(&mut admin, "max.connections.per.ip", "3");
    let _two = assert_served(&broker, 10, 2);
    set(
        &mut admin,
        "max.connections.per.ip.overrides",
        "127.0.0.1:6",
    );
    let _three = assert_served(&broker, 10, 3);
    set(
        &mut admin,
        "max.connections.per.ip.overrides",
        "localhost:7,127.0.0.2:50",
    );
    set(&mut admin, "max.connections.per.ip", "0");
    let _one = assert_served(&broker, 10, 1);
    broker.restart();
    assert_served(&broker, 10, 7);
}

#[test]
fn connections_above_the_node_limit_wait() {
    let mut broker = start("max.connections = 8");
    let mut wires = assert_served(&broker, 8, 8);
    for _ in 0..6 {
        let mut next = connect(&broker);
        assert!(next.is_silent());
        wires.remove(0);
        assert!(is_answered(&mut next));
        wires.push(next);
    }
    let mut next = connect(&broker);
    assert!(next.is_silent());
    set(&mut wires[0], "max.connections", "9");
    assert!(is_answered(&mut next));
    let mut waiting: Vec<_> = (0..4).map(|_| connect(&broker)).collect();
    assert!(waiting.iter_mut().all(Wire::is_silent));
    broker.stop();
}

#[test]
fn connections_above_the_creation_rate_are_delayed() {
    let broker = start("");
    set(&mut broker.wire(), "max.connection.creation.rate", "10");
    let began = Instant::now();
    assert_served(&broker, 31, 31);
    assert!(began.elapsed() >= Duration::from_secs(2));
}

#[test]
fn the_default_limit_of_decompressed_records_changes_at_runtime() {
    let broker = start("max.decompressed.message.bytes = 1000");
    let wire = &mut broker.wire();
    create_topic(wire, "t", 1);
    // Too large to be validated without a worker thread.
    let batch = Batch::sized(1, 3 << 20).compression(LZ4).build();
    let refused = produce(wire, "t", 0, batch.clone());
    assert_eq!(refused.error_code, code::INVALID_RECORD);
    set(wire, "max.decompressed.message.bytes", "4000000");
    assert_eq!(produce_ok(wire, "t", 0, batch), 0);
}

#[test]
fn a_topics_limit_of_decompressed_records_follows_changes_moves_and_restarts() {
    const KEY: &str = "max.decompressed.message.bytes";
    let mut broker = start("ringmain.shards = 2\nringmain.commit.log.bytes = 4194304");
    let codes = |wire: &mut Wire| {
        let batch = Batch::sized(1, 5000).compression(LZ4).build();
        [0, 1].map(|partition| produce(wire, "t", partition, batch.clone()).error_code)
    };
    let wire = &mut broker.wire();
    create_topic(wire, "t", 2);
    assert_eq!(codes(wire), [0; 2]);
    assert_eq!(alter_topic(wire, "t", KEY, "1000"), 0);
    assert_eq!(codes(wire), [code::INVALID_RECORD; 2]);

    pin(wire, "t", &[0, 0]);
    wait_until("a move", || broker.metric("partition_moves_total") > 0);
    assert_eq!(codes(wire), [code::INVALID_RECORD; 2]);

    broker.restart();
    let wire = &mut broker.wire();
    assert_eq!(codes(wire), [code::INVALID_RECORD; 2]);
    assert_eq!(alter_topic(wire, "t", KEY, "6000"), 0);
    assert_eq!(codes(wire), [0; 2]);
}

#[test]
fn unusable_limits_warn_in_a_file_and_are_rejected_at_runtime() {
    const INVALID_REQUEST: i16 = 42;
    let unusable = [
        ("max.connections", "0"),
        ("max.connections.per.ip", "0"),
        ("max.connections.per.ip.overrides", "no-limit"),
    ];
    let from_file = start(
        &unusable
            .map(|(key, value)| format!("{key:?} = {value:?}\n"))
            .concat(),
    );
    set(&mut from_file.wire(), "message.max.bytes", "5000");
    let plain = start("");
    for (key, value) in unusable {
        assert_eq!(
            alter_brokers(&mut plain.wire(), &[""], key, value),
            [INVALID_REQUEST]
        );
        let warning = format!("ignoring a value of `{key}`");
        eventually(&warning, TIMEOUT, || from_file.stderr().contains(&warning));
    }
}

#[test]
#[ignore = "gate"]
fn large_requests_wait_for_the_byte_limit_until_a_stalled_sender_is_closed() {
    let broker = start("queued.max.request.bytes = 150000");
    create_topic(&mut broker.wire(), "t", 1);
    let began = Instant::now();
    // One request takes the whole quota, and the other takes the single permit to exceed it.
    let mut stalled = [broker.wire(), broker.wire()];
    for wire in &mut stalled {
        wire.send_bytes(&100_000_i32.to_be_bytes()).unwrap();
    }
    broker.wait_read(&stalled);
    // Small requests pass, on every core.
    let mut wires = assert_served(&broker, 16, 16);
    let request = produce_request("t", 0, -1, Batch::sized(1, 60_000).build());
    std::thread::scope(|scope| {
        for wire in &mut wires {
            scope.spawn(|| {
                let response = wire.call(9, &request);
                assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
                assert!(began.elapsed() >= Duration::from_secs(5));
            });
        }
    });
    assert!(
        stalled
            .iter_mut()
            .any(|wire| wire.is_closed_within(Duration::from_secs(1)))
    );
}

#[test]
#[ignore = "gate"]
fn large_requests_pass_when_both_the_core_and_the_node_are_short_of_memory() {
    let broker = start(
        "queued.max.request.bytes = 300000
        ringmain.network.in.bytes = 1048576
        socket.request.max.bytes = 1048576",
    );
    create_topic(&mut broker.wire(), "t", 1);
    let batch = Batch::sized(1, 1_000_000).build();
    std::thread::scope(|scope| {
        for _ in 0..24 {
            let (mut wire, batch) = (broker.wire(), &batch);
            scope.spawn(move || [(); 3].map(|()| produce_ok(&mut wire, "t", 0, batch.clone())));
        }
    });
}

#[test]
fn announced_bytes_do_not_use_up_the_byte_limit() {
    let broker = start("queued.max.request.bytes = 104857600");
    let mut slow = [(); 4].map(|()| broker.wire());
    for wire in &mut slow {
        wire.send_bytes(&104_857_600_i32.to_be_bytes()).unwrap();
    }
    broker.wait_read(&slow);
    let mut wire = broker.wire();
    create_topic(&mut wire, "t", 1);
    produce_ok(&mut wire, "t", 0, Batch::sized(1, 500_000).build());
    for wire in &mut slow {
        assert!(!wire.is_closed_within(Duration::from_millis(10)));
    }
}

/// A broker that has just written an offset commit, and the time before which it will not write the next.
fn with_slow_commits(config: &str) -> (Broker, Wire, Instant) {
    let broker = start(&format!(
        "group.coordinator.append.linger.ms = 3000\noffsets.topic.num.partitions = 1\n{config}"
    ));
    let mut wire = broker.wire();
    create_topic(&mut wire, "t", 1);
    find_coordinator(&mut wire, "g");
    let lingers_until = Instant::now() + Duration::from_millis(2990);
    commit(&mut wire, "g", NO_MEMBER, "t", (0, 1));
    (broker, wire, lingers_until)
}

#[test]
fn requests_above_the_queue_limit_wait() {
    let (broker, mut wire, lingers_until) = with_slow_commits("queued.max.requests = 1");
    let received = broker.metric("received_bytes_total");
    let id = wire.send(8, &commit_request("g", NO_MEMBER, "t", &[(0, 2)]));
    eventually("the commit starts", TIMEOUT, || {
        broker.metric("received_bytes_total") > received
    });
    std::thread::scope(|scope| {
        for _ in 0..4 {
            let mut other = connect(&broker);
            scope.spawn(move || {
                assert!(is_answered(&mut other));
                assert!(Instant::now() >= lingers_until, "it overtook the commit");
            });
        }
    });
    wire.receive::<OffsetCommitRequest>(8, id);
}

#[test]
#[ignore = "gate"]
fn a_slow_offset_commit_times_out_with_a_retriable_error() {
    const COORDINATOR_NOT_AVAILABLE: i16 = 15;
    let (_broker, mut wire, _) = with_slow_commits("offsets.commit.timeout.ms = 100");
    assert_eq!(
        commit(&mut wire, "g", NO_MEMBER, "t", (0, 2)),
        COORDINATOR_NOT_AVAILABLE
    );
    eventually("it is written", TIMEOUT, || {
        committed(&mut wire, "g", "t", 0) == (0, 2)
    });
}

#[test]
fn the_smallest_limits_still_serve_clients() {
    let mut broker = start(
        "queued.max.requests = 1
        queued.max.request.bytes = 1
        socket.send.buffer.bytes = 102400
        socket.receive.buffer.bytes = 102400
        offsets.topic.num.partitions = 1
        offsets.load.buffer.size = 1
        metadata.log.max.record.bytes.between.snapshots = 1",
    );
    let (mut wire, mut consumer) = (broker.wire(), broker.wire());
    create_topic(&mut wire, "t", 1);
    find_coordinator(&mut wire, "g");
    let long_poll = fetch_request("t", 0, 0)
        .with_min_bytes(1)
        .with_max_wait_ms(60_000);
    let id = consumer.send(12, &long_poll);
    for offset in 1..=3 {
        produce_ok(&mut wire, "t", 0, Batch::sized(1, 900_000).build());
        assert_eq!(commit(&mut wire, "g", NO_MEMBER, "t", (0, offset)), 0);
    }
    consumer.receive::<FetchRequest>(12, id);
    broker.restart();
    let mut wire = broker.wire();
    assert_eq!(fetch_all(&mut wire, "t", 0, 0).len(), 3);
    eventually("offsets load", TIMEOUT, || {
        committed(&mut wire, "g", "t", 0) == (0, 3)
    });
    let log = std::fs::read(broker.data_dir().join("metadata/quorum.log")).unwrap();
    let log = String::from_utf8_lossy(&log);
    let first_frame = log.split("\u{FFFD}RMF").nth(1).unwrap();
    assert!(
        first_frame.contains("topic-created"),
        "the log begins with a later snapshot"
    );
}

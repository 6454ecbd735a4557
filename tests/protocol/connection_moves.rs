//! A connection moves to the core that owns its traffic, and its client does not notice.

use std::collections::VecDeque;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use kafka_protocol::messages::{FetchRequest, ProduceRequest};
use rdkafka::producer::{BaseRecord, Producer};
use rustls::version::TLS13;

use crate::client_metrics::introduce;
use crate::clients::{self, Deliveries};
use crate::delegation_tokens::{self, NOT_ALLOWED, as_alice};
use crate::quotas;
use crate::sasl::{is_served, log_in};
use crate::support::batch::Batch;
use crate::support::calls::{create_topic, fetch_request, produce_ok, produce_request};
use crate::support::certificates::Authority;
use crate::support::client_metrics::{alter, subscribe};
use crate::support::tokens::Token;
use crate::support::wire::{Wire, encode_request};
use crate::support::{Broker, Settings, poll, wait_for, wait_until};

/// The pause between requests, because a saturated core accepts no moved connection.
const PAUSE: Duration = Duration::from_millis(4);
/// Several times what a first move takes.
const STAY: Duration = Duration::from_secs(2);

const USERS: &str = r#"sasl.enabled.mechanisms = 'PLAIN'
    listener.security.protocol.map = 'CLIENT:PROTOCOL'
    listeners = 'CLIENT://127.0.0.1:0'
    listener.name.client.plain.sasl.jaas.config = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="secret" user_bob="secret";'
    authorizer.class.name = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'
    super.users = 'User:alice'"#;

fn start(config: &str) -> Broker {
    let config = format!("ringmain.shards = 2\nringmain.placement.interval.ms = 0\n{config}");
    Settings::default().config(&config).start()
}

fn by_shard(broker: &Broker, metric: &str) -> [u64; 2] {
    let body = broker.admin_get("/metrics").1;
    [0, 1].map(|shard| {
        let prefix = format!("ringmain_{metric}{{shard=\"{shard}\"");
        let line = body.lines().find(|line| line.starts_with(&prefix));
        let (_, value) = line.expect(&prefix).rsplit_once(' ').unwrap();
        value.parse().unwrap()
    })
}

fn moves(broker: &Broker) -> u64 {
    broker.metric("connection_moves_total")
}

/// Creates the topic `t` with a record in each of two partitions. Returns the partition that the shard of `wire`, the
/// only connection, does not own.
fn remote_partition(broker: &Broker, wire: &mut Wire) -> i32 {
    create_topic(wire, "t", 2);
    produce_ok(wire, "t", 0, Batch::of(&["first"]).build());
    let is_local = by_shard(broker, "appended_records_total") == by_shard(broker, "connections");
    produce_ok(wire, "t", 1, Batch::of(&["first"]).build());
    is_local.into()
}

/// Repeats `step` until a connection has moved.
fn until_moved(broker: &Broker, mut step: impl FnMut()) {
    let before = moves(broker);
    wait_until("a connection moves", || {
        repeat_for(Duration::from_millis(100), &mut step);
        moves(broker) > before
    });
}

fn repeat_for(time: Duration, mut step: impl FnMut()) {
    let began = Instant::now();
    while began.elapsed() < time {
        step();
        sleep(PAUSE);
    }
}

/// An idempotent producer that keeps requests in flight, and sends them in pieces that ignore their boundaries.
struct Pipeline {
    partition: i32,
    sent: i32,
    unsent: Vec<u8>,
    in_flight: VecDeque<i32>,
}

impl Pipeline {
    fn to(partition: i32) -> Self {
        Self {
            partition,
            sent: 0,
            unsent: Vec::new(),
            in_flight: VecDeque::new(),
        }
    }

    fn step(&mut self, wire: &mut Wire) {
        for bytes in [10, 40_000, 300] {
            let batch = Batch::sized(1, bytes).producer(7, 0, self.sent).build();
            let request = produce_request("t", self.partition, -1, batch);
            let frame = encode_request(9, self.sent, &request);
            self.unsent.extend((frame.len() as u32).to_be_bytes());
            self.unsent.extend(frame);
            self.in_flight.push_back(self.sent);
            self.sent += 1;
        }
        let rest = self.unsent.split_off(self.unsent.len() - 100);
        wire.send_bytes(&self.unsent).unwrap();
        self.unsent = rest;
        self.receive(wire, 4);
    }

    fn finish(mut self, wire: &mut Wire) {
        wire.send_bytes(&self.unsent).unwrap();
        self.receive(wire, 0);
    }

    fn receive(&mut self, wire: &mut Wire, left: usize) {
        while self.in_flight.len() > left {
            let number = self.in_flight.pop_front().unwrap();
            let response = wire.receive::<ProduceRequest>(9, number);
            let partition = &response.responses[0].partition_responses[0];
            let expected = (0, i64::from(number) + 1);
            assert_eq!((partition.error_code, partition.base_offset), expected);
        }
    }
}

/// Makes the connection move to the other core and back, with requests in flight.
fn move_twice(broker: &Broker, wire: &mut Wire) {
    let remote = remote_partition(broker, wire);
    let [first, second] = by_shard(broker, "connections");
    for (partition, expected) in [(remote, [second, first]), (1 - remote, [first, second])] {
        let mut pipeline = Pipeline::to(partition);
        until_moved(broker, || pipeline.step(wire));
        pipeline.finish(wire);
        assert_eq!(by_shard(broker, "connections"), expected);
    }
    assert_eq!(by_shard(broker, "connection_moves_total"), [1, 1]);
}

#[test]
#[ignore = "gate, release"]
fn pipelined_requests_keep_their_order_and_the_connection_counts_once() {
    let broker = start("max.connections.per.ip = 1");
    let mut wire = broker.wire();
    move_twice(&broker, &mut wire);
    assert!(!is_served(&mut broker.wire()));
    drop(wire);
    wait_until("it is closed", || broker.metric("connections") == 0);
    assert!(is_served(&mut broker.wire()));
}

#[test]
fn tls_and_the_log_in_move_along() {
    let authority = Authority::create();
    let broker = start(&format!(
        "{}
        connections.max.reauth.ms = 600000
        ssl.keystore.type = 'PEM'
        ssl.keystore.location = '{}'",
        USERS.replace("PROTOCOL", "SASL_SSL"),
        authority.keystore("broker", &[]).display(),
    ));
    let mut wire = broker.wire().with_tls(authority.client(&TLS13, None));
    assert_eq!(log_in(&mut wire, "alice", "secret").error_code, 0);
    move_twice(&broker, &mut wire);
    assert_eq!(log_in(&mut wire, "alice", "secret").error_code, 0);
    assert_eq!(log_in(&mut wire, "bob", "secret").error_code, 58);
}

#[test]
#[ignore = "gate, release"]
fn a_move_does_not_prolong_a_sasl_session() {
    let users = USERS.replace("PROTOCOL", "SASL_PLAINTEXT");
    let broker = start(&format!("{users}\nconnections.max.reauth.ms = 4000"));
    let mut wire = broker.wire();
    log_in(&mut wire, "alice", "secret");
    let remote = remote_partition(&broker, &mut wire);
    let mut renewed_at = Instant::now();
    until_moved(&broker, || {
        // On a slow machine the move may take longer than the session.
        if renewed_at.elapsed() > STAY {
            log_in(&mut wire, "alice", "secret");
            renewed_at = Instant::now();
        }
        produce_ok(&mut wire, "t", remote, Batch::of(&["x"]).build());
    });
    sleep(Duration::from_millis(4100).saturating_sub(renewed_at.elapsed()));
    assert!(!is_served(&mut wire));
}

#[test]
#[ignore = "gate, release"]
fn a_throttled_connection_moves_and_keeps_to_its_quota() {
    const RATE: f64 = 200_000.0;
    let broker = start("quota.window.num = 1");
    quotas::set(&broker, "client-id", "producer_byte_rate", RATE);
    wait_until("it is closed", || broker.metric("connections") == 0);
    let mut wire = broker.wire();
    let remote = remote_partition(&broker, &mut wire);
    let (began, mut bytes) = (Instant::now(), 200_000);
    produce_ok(&mut wire, "t", remote, Batch::sized(1, bytes).build());
    let mut step = || {
        produce_ok(&mut wire, "t", remote, Batch::sized(1, 4000).build());
        bytes += 4000;
    };
    until_moved(&broker, &mut step);
    repeat_for(STAY / 4, &mut step);
    // The burst is one second's worth.
    assert!(bytes as f64 <= RATE * (began.elapsed().as_secs_f64() + 1.0) + 4000.0);
}

/// Reads the first record of a partition again and again, in one fetch session.
fn session_reader(partition: i32) -> impl FnMut(&mut Wire) {
    let (mut id, mut epoch) = (0, 0);
    move |wire| {
        let mut request = fetch_request("t", partition, 0);
        (request.session_id, request.session_epoch) = (id, epoch);
        if epoch > 0 {
            request.topics.clear();
        }
        let response = wire.call(12, &request);
        assert_eq!(response.error_code, 0);
        assert!(response.session_id != 0 && (epoch == 0 || response.session_id == id));
        let records = &response.responses[0].partitions[0].records;
        assert!(records.as_ref().is_some_and(|it| !it.is_empty()));
        (id, epoch) = (response.session_id, epoch + 1);
    }
}

#[test]
#[ignore = "gate, release"]
fn a_fetch_session_moves_along_or_keeps_its_connection_from_a_core_without_a_slot() {
    let broker = start("max.incremental.fetch.session.cache.slots = 2");
    let mut first = broker.wire();
    let remote = remote_partition(&broker, &mut first);
    let mut read = session_reader(remote);
    until_moved(&broker, || read(&mut first));
    read(&mut first);

    let mut second = wait_for("a connection on the other core", || {
        wait_until("others are closed", || broker.metric("connections") == 1);
        let mut wire = broker.wire();
        assert!(is_served(&mut wire));
        let connections = by_shard(&broker, "connections");
        (connections == [1, 1]).then_some(wire).ok_or(connections)
    });
    let mut read_second = session_reader(remote);
    repeat_for(STAY, || read_second(&mut second));
    read(&mut first);
    assert_eq!(moves(&broker), 1);
    wait_until("each core has one", || {
        by_shard(&broker, "connections") == [1, 1]
    });
}

#[test]
#[ignore = "gate, release"]
fn requests_behind_a_parked_fetch_start_and_the_move_waits() {
    let broker = start("");
    let mut wire = broker.wire();
    let remote = remote_partition(&broker, &mut wire);
    let request = produce_request("t", remote, 0, Batch::of(&["x"]).build());
    // One window of traffic, and fewer requests than a connection may have in flight.
    let produce = |wire: &mut Wire| {
        for _ in 0..40 {
            wire.send(9, &request);
            sleep(3 * PAUSE);
        }
    };
    produce(&mut wire);
    let parked = fetch_request("t", 1 - remote, 1).with_max_wait_ms(600_000);
    let parked = wire.send(12, &parked);
    produce(&mut wire);
    wait_until("all are appended", || {
        broker.metric("appended_records_total") == 82
    });
    assert_eq!(moves(&broker), 0);
    let wake = produce_request("t", 1 - remote, 0, Batch::of(&["x"]).build());
    wire.send(9, &wake);
    assert_eq!(wire.receive::<FetchRequest>(12, parked).error_code, 0);
    until_moved(&broker, || {
        wire.send(9, &request);
    });
}

#[test]
#[ignore = "gate, release"]
fn a_connection_stays_if_it_has_two_owners_or_moves_are_off() {
    let off = "ringmain.placement.connections.enable = false";
    for (config, owners) in [("", 2), (off, 1)] {
        let broker = start(config);
        let mut wire = broker.wire();
        let remote = remote_partition(&broker, &mut wire);
        repeat_for(STAY, || {
            for partition in &[remote, 1 - remote][..owners] {
                produce_ok(&mut wire, "t", *partition, Batch::of(&["x"]).build());
            }
        });
        assert_eq!(moves(&broker), 0, "{config}");
    }
}

#[test]
#[ignore = "gate, release"]
fn the_broker_stops_cleanly_while_connections_move() {
    let mut broker = start("");
    remote_partition(&broker, &mut broker.wire());
    scope(|threads| {
        for number in 0..40 {
            let mut wire = broker.wire();
            threads.spawn(move || {
                sleep(Duration::from_millis(20) * number);
                let request = encode_request(12, 1, &fetch_request("t", number as i32 % 2, 0));
                while wire.send_frame(&request).is_ok() && wire.read_frame().is_ok() {
                    sleep(5 * PAUSE);
                }
            });
        }
        let has_moved = poll(Duration::from_secs(60), || {
            (moves(&broker) >= 3).then_some(()).ok_or(())
        });
        let log = broker.stop_and_read_log();
        assert!(has_moved.is_ok() && !log.contains("ERROR"), "{log}");
    });
}

#[test]
#[ignore = "gate, release"]
fn librdkafka_s_idempotent_producer_keeps_its_order_and_its_connection() {
    let broker = start(&USERS.replace("PROTOCOL", "SASL_PLAINTEXT"));
    let mut wire = broker.wire();
    log_in(&mut wire, "alice", "secret");
    create_topic(&mut wire, "t", 2);
    let deliveries = Deliveries::default();
    let producer = clients::producer(
        clients::config(&broker.bootstrap())
            .set("security.protocol", "SASL_PLAINTEXT")
            .set("sasl.mechanism", "PLAIN")
            .set("sasl.username", "alice")
            .set("sasl.password", "secret")
            .set("enable.idempotence", "true")
            .set("linger.ms", "0"),
        &deliveries,
    );
    let mut sent = [0; 2];
    let mut send = |partition: usize| {
        let record = BaseRecord::with_opaque_to("t", Box::new(sent[partition]));
        let record = record.partition(partition as i32).key(&b"k"[..]);
        clients::send(&producer, record.payload(&b"value"[..]));
        producer.poll(Duration::ZERO);
        sent[partition] += 1;
    };
    send(0);
    producer.flush(Duration::from_secs(60)).unwrap();
    let opened = broker.metric("connections_opened_total");
    // The connection may have begun on either partition's core.
    repeat_for(STAY, || send(0));
    until_moved(&broker, || send(1));
    repeat_for(STAY / 10, || send(1));
    producer.flush(Duration::from_secs(60)).unwrap();
    deliveries.with(|it| {
        assert_eq!(it.acknowledged.len(), sent[0] + sent[1], "{:?}", it.failed);
        for (number, _, offset) in &it.acknowledged {
            assert_eq!(*number as i64, *offset);
        }
    });
    assert_eq!(broker.metric("connections_opened_total"), opened);
}

#[test]
#[ignore = "gate"]
fn a_moved_connection_keeps_the_software_that_subscriptions_match() {
    let broker = start("");
    let mut wire = broker.wire();
    introduce(&mut wire);
    alter(
        &mut wire,
        "tests",
        &[
            ("metrics", Some("*")),
            ("match", Some("client_software_name=tests")),
        ],
    );
    let partition = remote_partition(&broker, &mut wire);
    until_moved(&broker, || {
        produce_ok(&mut wire, "t", partition, Batch::sized(1, 40_000).build());
    });
    assert_eq!(subscribe(&mut wire).requested_metrics.len(), 1);
    assert_eq!(subscribe(&mut broker.wire()).requested_metrics.len(), 0);
}

#[test]
fn a_delegation_token_moves_along() {
    let broker = start(delegation_tokens::CONFIG);
    let token = Token::create(&mut as_alice(&broker));
    wait_until("it is closed", || broker.metric("connections") == 0);
    let mut wire = token.session(broker.wire());
    let remote = remote_partition(&broker, &mut wire);
    until_moved(&broker, || {
        produce_ok(&mut wire, "t", remote, Batch::of(&["x"]).build());
    });
    assert_eq!(token.try_managing(&mut wire), [NOT_ALLOWED; 4]);
    assert_eq!(as_alice(&broker).call(2, &token.expiry(-1)).error_code, 0);
    assert!(wire.is_closed_within(Duration::from_secs(20)));
}

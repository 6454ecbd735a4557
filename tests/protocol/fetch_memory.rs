//! Many consumers on a node with little memory.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{DescribeConfigsRequest, FetchRequest};
use kafka_protocol::protocol::Request;
use rustix::process::{Resource, getrlimit, setrlimit};
use rustls::version::TLS13;

use crate::cgroup::Cgroup;
use crate::fetch_costs::{Consumer, LONG_WAIT_MS, TOPIC};
use crate::support::batch::Batch;
use crate::support::calls::{
    FETCH_BY_NAME, create_topic, describe_topic, fetch_request, produce_ok, text,
};
use crate::support::certificates::Authority;
use crate::support::groups;
use crate::support::waiting::TIMEOUT;
use crate::support::wire::Wire;
use crate::support::{Broker, Settings, broker_binary, wait_until};

const MIB: u64 = 1 << 20;
const CLOSED: &str = "does not read its replies";

/// The TOML comment keeps the harness from setting the commit log size.
pub fn config(memory_bytes: u64, shards: usize) -> String {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).unwrap();
    format!(
        "ringmain.memory.bytes = {memory_bytes}\nringmain.shards = {shards}\n# commit.log.bytes is derived"
    )
}

fn fill(wire: &mut Wire, partitions: i32, value_bytes: usize) {
    create_topic(wire, TOPIC, partitions);
    let batch = Batch::sized(1, value_bytes).build();
    for partition in 0..partitions {
        produce_ok(wire, TOPIC, partition, batch.clone());
    }
}

/// Returns consumers whose responses have begun to arrive, and that have read nothing.
fn stalled(count: usize, partitions: i32, connect: impl Fn() -> Wire) -> Vec<Consumer> {
    let new = |number| {
        let mut consumer = Consumer::new(connect(), partitions, number % 2 == 0);
        // Send at once, because a TLS connection that starts no handshake is closed after a while.
        consumer.send(500);
        consumer
    };
    let consumers: Vec<_> = (0..count).map(new).collect();
    consumers.iter().for_each(|it| it.wire.await_response());
    consumers
}

fn catch_up(consumer: &mut Consumer) {
    while consumer.offsets.contains(&0) {
        assert_eq!(consumer.poll(500)[0].error_code, 0);
    }
}

/// Returns the bytes in the broker's socket send buffers, which cgroup v1 does not count.
fn socket_bytes(broker: &Broker) -> u64 {
    let port = format!(":{:04X}", broker.address().port());
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let rows = table
        .lines()
        .map(|it| it.split_whitespace().collect::<Vec<_>>());
    let own = rows.filter(|it| it[1].ends_with(&port));
    own.map(|it| u64::from_str_radix(&it[4][..8], 16).unwrap())
        .sum()
}

#[test]
#[ignore = "gate, release"]
fn a_thousand_lagging_consumers_and_large_producers_fit_a_memory_cap() {
    const CAP_BYTES: u64 = 512 * MIB;
    let group = Cgroup::with_memory(CAP_BYTES);
    let mut settings = Settings::default().config(&config(CAP_BYTES, 2));
    settings
        .wrapper
        .extend(group.iter().flat_map(Cgroup::wrapper));
    let broker = settings.start();
    fill(&mut broker.wire(), 200, 12_000);
    let mut consumers = stalled(1_000, 200, || broker.wire());
    let in_sockets = socket_bytes(&broker);
    let load = "bench produce --topic large --bytes 200MiB --batch-bytes 1000000 --connections 16 --in-flight 8";
    let mut bench = Command::new(broker_binary());
    bench
        .args(load.split(' '))
        .args(["--bootstrap", &broker.bootstrap()]);
    let output = bench.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    catch_up(&mut Consumer::new(broker.wire(), 200, true));
    for consumer in &mut consumers {
        assert_eq!(consumer.receive()[0].error_code, 0);
    }
    consumers.iter_mut().step_by(50).for_each(catch_up);
    let peak = broker.memory_bytes("VmHWM");
    println!(
        "{} MiB, and {} MiB in sockets",
        peak / MIB,
        in_sockets / MIB
    );
    assert!(peak + in_sockets < CAP_BYTES);
}

#[test]
#[ignore = "gate, release"]
fn stalled_tls_consumers_of_old_records_stay_within_the_memory() {
    const MEMORY_BYTES: u64 = 256 * MIB;
    let authority = Authority::create();
    let mut broker = crate::tls::settings(&authority, &config(MEMORY_BYTES, 1)).start();
    let tls = authority.client(&TLS13, None);
    fill(&mut broker.wire().with_tls(tls.clone()), 8, 900_000);
    broker.restart();
    let connect = || broker.wire().with_tls(tls.clone());
    let mut consumers = stalled(400, 8, connect);
    catch_up(&mut Consumer::new(connect(), 8, true));
    let bytes = broker.memory_bytes("VmHWM") + socket_bytes(&broker);
    println!("{} MiB", bytes / MIB);
    assert!(bytes < MEMORY_BYTES);
    for consumer in consumers.iter_mut().step_by(40) {
        assert_eq!(consumer.receive()[0].error_code, 0);
    }
    assert!(!broker.stderr().contains(CLOSED));
}

#[test]
#[ignore = "gate, release"]
fn one_large_batch_reaches_a_thousand_waiting_consumers() {
    let broker = Settings::default().config(&config(512 * MIB, 2)).start();
    let mut producer = broker.wire();
    create_topic(&mut producer, TOPIC, 1);
    let request = fetch_request(TOPIC, 0, 0).with_max_wait_ms(LONG_WAIT_MS);
    let mut consumers: Vec<_> = (0..1_000).map(|_| broker.wire()).collect();
    for consumer in &mut consumers {
        consumer.send(FETCH_BY_NAME, &request);
    }
    broker.wait_parked(1_000);
    produce_ok(&mut producer, TOPIC, 0, Batch::sized(1, 1_000_000).build());
    consumers.iter().for_each(Wire::await_response);
    let first = consumers[0].read_frame().unwrap();
    assert!(first.len() > 1_000_000);
    for consumer in &mut consumers[1..] {
        assert!(consumer.read_frame().unwrap() == first);
    }
    assert!(broker.memory_bytes("VmHWM") < 256 * MIB);
}

#[test]
#[ignore = "gate, release"]
fn stalled_consumers_of_large_batches_are_served_from_files_and_delay_no_others() {
    const CONSUMERS: i32 = 60;
    let config = format!(
        "ringmain.tail.cache.bytes = {}\n{}",
        80 * MIB,
        config(256 * MIB, 1)
    );
    let broker = Settings::default().config(&config).start();
    let mut producer = broker.wire();
    create_topic(&mut producer, TOPIC, CONSUMERS + 1);
    let batch = Batch::sized(1, 900_000).build();
    let mut ask = |partition| {
        produce_ok(&mut producer, TOPIC, partition, batch.clone());
        let mut wire = broker.wire();
        let id = wire.send(FETCH_BY_NAME, &fetch_request(TOPIC, partition, 0));
        wire.await_response();
        (wire, id)
    };
    let consumers: Vec<_> = (0..=CONSUMERS).map(&mut ask).collect();
    // No consumer has read anything. If a fetch had waited for memory, it would be empty, or other connections would be
    // closed.
    for (mut wire, id) in consumers.into_iter().rev() {
        let response = wire.receive::<FetchRequest>(FETCH_BY_NAME, id);
        let records = response.responses[0].partitions[0].records.as_ref();
        assert_eq!(records.unwrap().len(), batch.len());
    }
    assert!(!broker.stderr().contains(CLOSED));
    assert!(broker.metric("fetched_memory_bytes_total") < 10 * MIB);
}

/// Returns a request whose response has about a megabyte.
fn large_listing(wire: &mut Wire) -> DescribeConfigsRequest {
    let resource = |number| {
        let topic = format!("listed-{number}");
        create_topic(wire, &topic, 1);
        DescribeConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text(&topic))
            .with_configuration_keys(None)
    };
    DescribeConfigsRequest::default()
        .with_resources((0..200).map(resource).collect())
        .with_include_synonyms(true)
        .with_include_documentation(true)
}

/// Requests 64 MiB of responses, and reads each at 40 KB/s for `slow_for`, while `work` runs repeatedly. Returns the
/// peak bytes that the broker held.
fn beside_slow_readers<R: Request + Sync>(
    broker: &Broker,
    (version, request): (i16, &R),
    slow_for: Duration,
    mut work: impl FnMut(),
) -> u64 {
    let mut wire = broker.wire();
    wire.send(version, request);
    let response_bytes = wire.read_frame().unwrap().len();
    let slow_until = Instant::now() + slow_for;
    let read_slowly = |mut wire: Wire| {
        // The last reader waits for `slow_for`, and then for the responses to all others.
        wire.read_timeout(TIMEOUT);
        wire.send(version, request);
        let mut response = vec![0; 4 + response_bytes];
        for part in response.chunks_mut(4_000) {
            wire.read_exact(part).unwrap();
            if Instant::now() < slow_until {
                thread::sleep(Duration::from_millis(100));
            }
        }
    };
    let mut held_bytes = 0;
    thread::scope(|scope| {
        for _ in 0..64 * MIB as usize / response_bytes {
            let wire = broker.wire();
            scope.spawn(|| read_slowly(wire));
        }
        while Instant::now() < slow_until {
            work();
            held_bytes = held_bytes.max(broker.metric("unsent_response_bytes"));
            thread::sleep(Duration::from_millis(100));
        }
    });
    println!("{held_bytes} bytes held of responses of {response_bytes}");
    assert!(!broker.stderr().contains(CLOSED));
    held_bytes
}

fn produce_and_fetch(wire: &mut Wire, topic: &str) {
    assert_eq!(describe_topic(wire, topic).error_code, 0);
    let offset = produce_ok(wire, topic, 0, Batch::of(&["a"]).build());
    let response = wire.call(FETCH_BY_NAME, &fetch_request(topic, 0, offset));
    let records = response.responses[0].partitions[0].records.as_ref();
    assert!(!records.unwrap().is_empty());
}

#[test]
#[ignore = "long"]
fn slow_readers_of_large_listings_are_queued_and_block_no_other_client() {
    let broker = Settings::default().config(&config(128 * MIB, 1)).start();
    let mut other = broker.wire();
    let small = large_listing(&mut other);
    let mut large = small.clone();
    let unknown = (0..4).map(|number| text(&format!("{number:030000}")));
    let resource = small.resources[0].clone();
    (large.resources).push(resource.with_configuration_keys(Some(unknown.collect())));
    // Large requests count while they wait.
    for (request, bytes_max) in [(small, 16 * MIB), (large, 24 * MIB)] {
        let work = || produce_and_fetch(&mut other, "listed-0");
        let held_bytes = beside_slow_readers(&broker, (4, &request), Duration::from_secs(8), work);
        assert!((4 * MIB..bytes_max).contains(&held_bytes));
    }
}

#[test]
#[ignore = "gate, release"]
fn slow_readers_of_large_assignments_take_turns_and_stop_no_other_group() {
    let broker = Settings::default().config(&config(256 * MIB, 2)).start();
    let mut member = broker.wire();
    create_topic(&mut member, TOPIC, 1);
    groups::find_coordinator(&mut member, "g");
    let joining = groups::join_request("g", "", TOPIC).with_session_timeout_ms(60_000);
    let joined = groups::join(&mut member, 9, joining);
    let mut request = groups::sync_request(&joined, "g");
    request.assignments[0].assignment = vec![0; 900_000].into();
    assert_eq!(member.call(5, &request).error_code, 0);
    request.assignments.clear();
    let mut rounds = 0;
    let work = || {
        produce_and_fetch(&mut member, TOPIC);
        let (generation, id) = (joined.generation_id, &joined.member_id);
        assert_eq!(groups::heartbeat(&mut member, "g", generation, id), 0);
        rounds += 1;
        groups::sole_member(&mut member, &format!("other-{rounds}"), TOPIC);
    };
    let held_bytes = beside_slow_readers(&broker, (5, &request), Duration::from_secs(14), work);
    assert!((4 * MIB..40 * MIB).contains(&held_bytes));
    assert!(rounds > 1, "they waited for the slow readers");
}

#[test]
#[ignore = "gate, release"]
fn a_full_core_holds_back_large_requests_but_not_producers_and_consumers() {
    let broker = Settings::default().config(&config(128 * MIB, 1)).start();
    let mut other = broker.wire();
    create_topic(&mut other, TOPIC, 1);
    // Its response has no records, and about 300 bytes for each topic.
    let wide = |topics: usize| {
        let topic = |number| fetch_request(&format!("{number:0249}"), 0, 0).topics;
        fetch_request(TOPIC, 0, 0).with_topics((0..topics).flat_map(topic).collect())
    };
    let (request, mut late, mut readers) = (wide(3_500), broker.wire(), Vec::new());
    let id = loop {
        assert!(readers.len() < 20, "the core is never full");
        let mut reader = broker.wire();
        reader.send(FETCH_BY_NAME, &request);
        reader.await_response();
        readers.push(reader);
        let id = late.send(FETCH_BY_NAME, &wide(200));
        if readers.len() < 10 {
            late.read_frame().unwrap();
        } else if late.is_silent() {
            break id;
        }
    };
    produce_ok(&mut other, TOPIC, 0, Batch::sized(1, 100_000).build());
    produce_and_fetch(&mut other, TOPIC);
    for reader in &mut readers {
        assert!(reader.read_frame().unwrap().len() > 1_000_000);
    }
    let response = late.receive::<FetchRequest>(FETCH_BY_NAME, id);
    assert_eq!(response.responses.len(), 200);
}

#[test]
#[ignore = "gate, release"]
fn a_waiting_fetch_ends_when_the_responses_behind_it_take_scarce_memory() {
    let broker = Settings::default().config(&config(128 * MIB, 1)).start();
    let listing = large_listing(&mut broker.wire());
    let fetch = fetch_request("listed-0", 0, 0).with_max_wait_ms(LONG_WAIT_MS);
    let mut wire = broker.wire();
    let fetch_id = wire.send(FETCH_BY_NAME, &fetch.with_max_bytes(1));
    let ids: Vec<_> = (0..20).map(|_| wire.send(4, &listing)).collect();
    let response = wire.receive::<FetchRequest>(FETCH_BY_NAME, fetch_id);
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
    for id in ids {
        assert_eq!(
            wire.receive::<DescribeConfigsRequest>(4, id).results.len(),
            200
        );
    }
}

#[test]
#[ignore = "gate, release"]
fn a_first_batch_that_must_be_copied_comes_while_memory_is_scarce() {
    let broker = Settings::default().config(&config(128 * MIB, 1)).start();
    let mut wire = broker.wire();
    let listing = large_listing(&mut wire);
    // They share the chunks of the tail cache, and each is above the smallest reservation.
    let batch = Batch::sized(1, 30_000).build();
    for _ in 0..40 {
        produce_ok(&mut wire, "listed-0", 0, batch.clone());
    }
    let mut stalled: Vec<_> = (0..30).map(|_| broker.wire()).collect();
    for wire in &mut stalled {
        wire.send(4, &listing);
    }
    broker.wait_read(&stalled);
    wait_until("scarce memory", || {
        broker.metric("unsent_response_bytes") > 4 * MIB
    });
    for offset in 0..40 {
        let response = wire.call(
            FETCH_BY_NAME,
            &fetch_request("listed-0", 0, offset).with_max_bytes(1),
        );
        let records = response.responses[0].partitions[0].records.as_ref();
        assert_eq!(records.unwrap().len(), batch.len());
    }
    assert!(
        broker.metric("fetch_partition_reads_total") > 40,
        "none was left out at first"
    );
}

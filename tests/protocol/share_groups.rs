//! Share groups on one node: locks, durability, limits, transactions and dead letters.

use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{
    CreateAclsRequest, DeleteGroupsRequest, ListGroupsRequest, ShareFetchRequest,
    ShareGroupDescribeRequest,
};
use uuid::Uuid;

use crate::compacted_reads::offsets;
use crate::quotas;
use crate::support::batch::{Batch, now_ms};
use crate::support::calls::{
    alter_brokers, create_topic_with, describe_topic, fetch_all, name, pin, produce_ok,
    produce_request, text,
};
use crate::support::groups::{
    alter_configs_request, commit, find_coordinator, group_id, join_request,
};
use crate::support::share::{
    ACCEPT, GAP, Member, REJECT, RELEASE, RENEW, acknowledge_request, acquired, fetch_request,
    heartbeat_request, reset_request, start_offset,
};
use crate::support::waiting::{wait_equal, wait_for, wait_until};
use crate::support::wire::Wire;
use crate::support::{
    Broker, Settings, broker_binary, pair_of_cores, skip, temp_dir, transactions, two_cores,
};

const GROUP: &str = "workers";
const TOPIC: &str = "jobs";
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const COORDINATOR_NOT_AVAILABLE: i16 = 15;
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const GROUP_AUTHORIZATION_FAILED: i16 = 30;
const INVALID_REQUEST: i16 = 42;
const NON_EMPTY_GROUP: i16 = 68;
const GROUP_ID_NOT_FOUND: i16 = 69;
const INVALID_RECORD_STATE: i16 = 121;

/// Locks outlast any test unless the group says otherwise.
const CONFIG: &str = "group.share.record.lock.duration.ms = 600000\n\
                      group.share.max.record.lock.duration.ms = 600000\n\
                      group.share.min.record.lock.duration.ms = 1000\n";

struct Queue {
    broker: Broker,
    topic: Uuid,
}

impl Queue {
    /// One batch of four records, and a group at offset 0.
    fn start(settings: &str, configs: &[(&str, Option<&str>)]) -> Self {
        let queue = Self::empty(settings, &[]);
        queue.append(&Batch::of(&["a", "b", "c", "d"]));
        queue.configure(GROUP, configs);
        assert_eq!(queue.reset(0), 0);
        queue
    }

    /// A topic without records, and a coordinator without the group.
    fn empty(settings: &str, topic_configs: &[(&str, &str)]) -> Self {
        let broker = Settings::default()
            .config(&format!("{CONFIG}{settings}"))
            .start();
        let wire = &mut broker.wire();
        let topic = create_topic_with(wire, TOPIC, 1, topic_configs);
        find_coordinator(wire, GROUP);
        Self { broker, topic }
    }

    fn append(&self, batch: &Batch) {
        produce_ok(&mut self.broker.wire(), TOPIC, 0, batch.build());
    }

    fn configure(&self, group: &str, configs: &[(&str, Option<&str>)]) {
        let response = self
            .broker
            .wire()
            .call(1, &alter_configs_request(group, configs));
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    }

    fn member(&self, id: &str) -> Member {
        Member::new(self.broker.wire(), GROUP, id, self.topic)
    }

    fn reset(&self, start: i64) -> i16 {
        self.broker
            .wire()
            .call(0, &reset_request(GROUP, TOPIC, &[start]))
            .error_code
    }

    /// A `ringmain` command that must succeed; `line` is split at spaces.
    fn run(&self, line: &str) -> String {
        let output = Command::new(broker_binary())
            .args(line.split(' '))
            .env("RINGMAIN_BOOTSTRAP", self.broker.bootstrap())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn start_offset(&self) -> i64 {
        start_offset(&mut self.broker.wire(), GROUP).expect("a start offset")
    }
}

fn delivered(offsets: &[i64], count: i16) -> Vec<(i64, i16)> {
    offsets.iter().map(|it| (*it, count)).collect()
}

#[test]
fn a_record_has_one_holder_and_a_confirmed_acknowledgement_survives_a_kill() {
    let mut queue = Queue::start("", &[]);
    let (mut one, mut two) = (queue.member("one"), queue.member("two"));
    assert_eq!(one.take(4), delivered(&[0, 1, 2, 3], 1));
    assert_eq!(two.fetch(), Ok(vec![]));
    assert_eq!(
        one.acknowledge(&[(0, 0, ACCEPT), (1, 1, RELEASE), (3, 3, REJECT)]),
        0
    );
    assert_eq!(two.take(1), [(1, 2)]);
    assert_eq!(queue.broker.metric("share_redelivered_records_total"), 1);
    let series = format!("ringmain_share_group_redelivered_records_total{{group=\"{GROUP}\"}} 1\n");
    assert!(queue.broker.admin_get("/metrics").1.contains(&series));

    queue.broker.kill_and_restart();
    find_coordinator(&mut queue.broker.wire(), GROUP);
    assert_eq!(queue.start_offset(), 1);
    let offsets: Vec<i64> = queue
        .member("three")
        .take(2)
        .iter()
        .map(|it| it.0)
        .collect();
    assert_eq!(offsets, [1, 2]);
}

#[test]
fn bad_acknowledgements_change_nothing() {
    let queue = Queue::start("", &[]);
    let (mut one, mut two) = (queue.member("one"), queue.member("two"));
    assert_eq!(two.acknowledge(&[(0, 0, ACCEPT)]), 123, "epoch 0");
    one.take(4);
    assert_eq!(two.fetch(), Ok(vec![]));
    assert_eq!(two.acknowledge(&[(0, 0, ACCEPT)]), INVALID_RECORD_STATE);
    for ranges in [
        &[(0, 2, ACCEPT), (1, 3, ACCEPT)][..],
        &[(0, 0, ACCEPT), (2, 1, ACCEPT)],
        &[(0, 0, ACCEPT), (3, 4, ACCEPT)],
        &[(0, 0, ACCEPT), (1, 1, RENEW)],
    ] {
        assert_eq!(one.acknowledge(ranges), INVALID_REQUEST, "{ranges:?}");
    }
    one.epoch += 1;
    assert_eq!(one.acknowledge(&[(0, 0, ACCEPT)]), 123, "a later epoch");
    one.epoch -= 1;
    assert_eq!(queue.start_offset(), 0);
    assert_eq!(one.acknowledge(&[(0, 3, ACCEPT)]), 0);
    assert_eq!(queue.start_offset(), 4);
}

#[test]
fn a_fetch_waits_for_min_bytes_without_locks() {
    let queue = Queue::start("", &[]);
    let wire = &mut queue.broker.wire();
    let request = |epoch, wait_ms| {
        fetch_request((GROUP, "one", epoch), queue.topic, 0)
            .with_min_bytes(10_000)
            .with_max_wait_ms(wait_ms)
    };
    wire.send(1, &request(0, 600_000));
    queue.broker.wait_parked(1);
    assert_eq!(queue.member("two").take(4), delivered(&[0, 1, 2, 3], 1));
    produce_ok(
        &mut queue.broker.wire(),
        TOPIC,
        0,
        Batch::sized(1, 20_000).build(),
    );
    wire.await_response();

    // When the maximum wait expires, the fetch returns what is available.
    let wire = &mut queue.broker.wire();
    let mut epoch = 0;
    produce_ok(wire, TOPIC, 0, Batch::of(&["f"]).build());
    wait_until("a record", || {
        let response = wire.call(1, &request(epoch, 20));
        epoch += 1;
        let mut partitions = response.responses.iter().flat_map(|it| &it.partitions);
        partitions.any(|it| !it.acquired_records.is_empty())
    });
}

/// No partition runs out of records, and each poll takes two requests.
#[test]
#[ignore = "gate"]
fn a_member_that_acknowledges_explicitly_reads_every_partition_even_if_it_is_slow() {
    let queue = Queue::empty("", &[]);
    let wire = &mut queue.broker.wire();
    let topic = create_topic_with(wire, "pair", 2, &[]);
    for partition in [0, 1] {
        produce_ok(wire, "pair", partition, Batch::of(&["a"]).build());
    }
    let reset = wire.call(0, &reset_request(GROUP, "pair", &[0, 0]));
    assert_eq!(reset.error_code, 0);
    let (mut epoch, mut held) = (0, None::<(i32, i64)>);
    // The slow member's leases end during its work.
    for (work_ms, wanted) in [(0, 5), (600, 1)] {
        let mut counts = [0; 2];
        wait_for("records of both partitions", || {
            if let Some((partition, offset)) = held.take() {
                produce_ok(wire, "pair", partition, Batch::of(&["a"]).build());
                thread::sleep(Duration::from_millis(work_ms));
                let ranges = [(offset, offset, ACCEPT)];
                let request = acknowledge_request((GROUP, "one", epoch), topic, partition, &ranges);
                assert_eq!(
                    wire.call(1, &request).responses[0].partitions[0].error_code,
                    0
                );
                epoch += 1;
            }
            let mut request = fetch_request((GROUP, "one", epoch), topic, 0).with_max_records(1);
            let second = request.topics[0].partitions[0]
                .clone()
                .with_partition_index(1);
            request.topics[0].partitions.push(second);
            let response = wire.call(1, &request);
            assert_eq!(response.error_code, 0);
            epoch += 1;
            for partition in response.responses.iter().flat_map(|it| &it.partitions) {
                if let Some(range) = partition.acquired_records.first() {
                    held = Some((partition.partition_index, range.first_offset));
                    counts[partition.partition_index as usize] += 1;
                }
            }
            counts
                .iter()
                .all(|it| *it >= wanted)
                .then_some(())
                .ok_or(counts)
        });
    }
}

#[test]
#[ignore = "gate"]
fn a_slow_member_gets_the_records_of_all_partitions_in_one_fetch() {
    let queue = Queue::empty("", &[]);
    let wire = &mut queue.broker.wire();
    let topic = create_topic_with(wire, "wide", 40, &[]);
    let reset = wire.call(0, &reset_request(GROUP, "wide", &[0; 40]));
    assert_eq!(reset.error_code, 0);
    let mut epochs = 0..;
    let mut fetch = |wire: &mut Wire, records_max: i32| -> usize {
        let mut request = fetch_request((GROUP, "one", epochs.next().unwrap()), topic, 0);
        let first = request.topics[0].partitions[0].clone();
        let others = (1..40).map(|it| first.clone().with_partition_index(it));
        request.topics[0].partitions.extend(others);
        let response = wire.call(1, &request.with_max_records(records_max));
        let partitions = response.responses.iter().flat_map(|it| &it.partitions);
        partitions.map(|it| acquired(it).len()).sum()
    };
    assert_eq!(fetch(wire, 500), 0);
    for (records_max, expected) in [(500, 400), (250, 250)] {
        // It takes another attempt only if a write stalls for a second.
        wait_equal("the records of one fetch", expected, || {
            for partition in 0..40 {
                produce_ok(wire, "wide", partition, Batch::of(&["a"; 10]).build());
            }
            // All leases end meanwhile.
            thread::sleep(Duration::from_millis(700));
            let first = fetch(wire, records_max);
            let mut total = first;
            wait_equal("all records", 400, || {
                total += fetch(wire, 500);
                total
            });
            first
        });
    }
}

/// Every other record was released once more than its neighbours, and has reached half of the delivery limit.
#[test]
fn released_records_with_alternating_delivery_counts_come_back_together() {
    let queue = Queue::empty("", &[]);
    assert_come_back_in_halves(&mut release_with_alternating_counts(&queue));
}

#[test]
fn records_with_alternating_delivery_counts_come_back_together_after_a_restart() {
    let mut queue = Queue::empty("", &[]);
    release_with_alternating_counts(&queue);
    queue.broker.restart();
    find_coordinator(&mut queue.broker.wire(), GROUP);
    assert_come_back_in_halves(&mut queue.member("two"));
}

fn release_with_alternating_counts(queue: &Queue) -> Member {
    queue.append(&Batch::of(&["a"; 40]));
    assert_eq!(queue.reset(0), 0);
    let mut member = queue.member("one");
    member.take(40);
    let even: Vec<_> = (0..40).step_by(2).map(|it| (it, it, RELEASE)).collect();
    assert_eq!(member.acknowledge(&even), 0);
    member.take(20);
    assert_eq!(member.acknowledge(&[(0, 39, RELEASE)]), 0);
    member.take(40);
    assert_eq!(member.acknowledge(&[(0, 39, RELEASE)]), 0);
    member
}

fn assert_come_back_in_halves(member: &mut Member) {
    for half in [0..20, 20..40] {
        let expected: Vec<_> = half.map(|it| (it, 4 - it as i16 % 2)).collect();
        assert_eq!(member.take(1), expected);
    }
}

/// The member fails on every response with the poison record. Partition 4 gets a new record before each fetch.
#[test]
#[ignore = "gate"]
fn a_poison_record_is_archived_without_records_of_other_partitions() {
    const POISON: (i32, i64) = (1, 1);
    let queue = Queue::empty("", &[]);
    let wire = &mut queue.broker.wire();
    let topic = create_topic_with(wire, "wide", 5, &[]);
    let mut unfinished = Vec::new();
    for partition in 0..4 {
        produce_ok(wire, "wide", partition, Batch::of(&["a"; 4]).build());
        unfinished.extend((0..4).map(|offset| (partition, offset)));
    }
    let reset = wire.call(0, &reset_request(GROUP, "wide", &[0; 5]));
    assert_eq!(reset.error_code, 0);
    let mut epochs = 0..;
    let mut session = || (GROUP, "one", epochs.next().unwrap());
    wait_until("all records are finished", || {
        produce_ok(wire, "wide", 4, Batch::of(&["new"]).build());
        let mut request = fetch_request(session(), topic, 0);
        let first = request.topics[0].partitions[0].clone();
        let others = (1..5).map(|it| first.clone().with_partition_index(it));
        request.topics[0].partitions.extend(others);
        let (response, mut records) = (wire.call(1, &request), Vec::new());
        for it in response.responses.iter().flat_map(|it| &it.partitions) {
            let own = acquired(it).into_iter();
            records.extend(own.map(|(offset, count)| ((it.partition_index, offset), count)));
        }
        let fails = records.iter().any(|it| it.0 == POISON);
        for &((partition, offset), count) in &records {
            assert!(count < 5 || records.len() == 1, "{records:?}");
            let ranges = [(offset, offset, if fails { RELEASE } else { ACCEPT })];
            let response = wire.call(
                1,
                &acknowledge_request(session(), topic, partition, &ranges),
            );
            assert_eq!(response.responses[0].partitions[0].error_code, 0);
            if !fails || count == 5 {
                unfinished.retain(|it| *it != (partition, offset));
            }
        }
        unfinished.is_empty()
    });
    assert_eq!(queue.broker.metric("share_exhausted_records_total"), 1);
}

#[test]
fn the_command_drains_a_topic_right_after_a_restart() {
    let mut queue = Queue::start("", &[]);
    let mut member = queue.member("one");
    member.take(4);
    assert_eq!(member.acknowledge(&[(0, 0, ACCEPT)]), 0);
    queue.broker.kill_and_restart();
    find_coordinator(&mut queue.broker.wire(), GROUP);
    let output = queue.run(&format!("consume {TOPIC} --share-group {GROUP}"));
    assert_eq!(output, "b\nc\nd\n");
}

#[test]
#[ignore = "gate"]
fn added_partitions_are_delivered_from_their_first_record() {
    let queue = Queue::empty("", &[]);
    queue.append(&Batch::of(&["before the group"]));
    let consume = format!("consume {TOPIC} --share-group {GROUP}");
    assert_eq!(queue.run(&consume), "");
    for (added, options) in [(1, ""), (2, " --from -1")] {
        queue.run(&format!("topic alter {TOPIC} --partitions {}", added + 1));
        let batch = Batch::of(&["a", "b"]).build();
        produce_ok(&mut queue.broker.wire(), TOPIC, added, batch);
        assert_eq!(queue.run(&format!("{consume}{options}")), "a\nb\n");
    }
}

/// No request distinguishes a stored feature level from one that is only supported.
#[test]
fn a_refused_heartbeat_does_not_store_the_feature() {
    let queue = Queue::empty("", &[]);
    let is_stored = || {
        let log = fs::read(queue.broker.data_dir().join("metadata/quorum.log")).unwrap();
        String::from_utf8_lossy(&log).contains("share.version")
    };
    let wire = &mut queue.broker.wire();
    find_coordinator(wire, "plain");
    assert_eq!(commit(wire, "plain", (-1, ""), TOPIC, (0, 1)), 0);
    for (group, epoch) in [(GROUP, 3), (GROUP, -1), ("plain", 0)] {
        let response = wire.call(1, &heartbeat_request(group, "one", epoch, TOPIC));
        assert_eq!(response.error_code, GROUP_ID_NOT_FOUND, "{group} {epoch}");
        assert!(!is_stored(), "{group} {epoch}");
    }
    let response = wire.call(1, &heartbeat_request(GROUP, "one", 0, TOPIC));
    assert_eq!(response.error_code, 0);
    assert!(is_stored());
}

/// The Java client does not retry after GROUP_ID_NOT_FOUND.
#[test]
fn a_fetch_gets_no_error_while_the_offsets_topic_is_unknown() {
    let broker = Settings::default().config(CONFIG).start();
    let wire = &mut broker.wire();
    let topic = create_topic_with(wire, TOPIC, 1, &[]);
    let queue = Queue { broker, topic };
    queue.append(&Batch::of(&["a"]));
    let mut member = queue.member("one");
    assert_eq!(member.fetch(), Ok(vec![]));
    assert_eq!(
        describe_topic(wire, "__consumer_offsets").error_code,
        UNKNOWN_TOPIC_OR_PARTITION
    );
    find_coordinator(wire, GROUP);
    assert_eq!(queue.reset(0), 0);
    assert_eq!(member.take(1), [(0, 1)]);
}

#[test]
fn without_memory_a_window_does_not_grow_to_the_end_of_a_batch() {
    let mut queue = Queue::empty(
        "group.share.session.timeout.ms = 600000\ngroup.share.max.session.timeout.ms = 600000\n",
        &[],
    );
    // The budget is per core.
    let cores = two_cores();
    queue.broker.set_cores(cores.split(',').next().unwrap());
    queue.broker.restart();
    let wire = &mut queue.broker.wire();
    find_coordinator(wire, GROUP);
    assert_eq!(queue.reset(0), 0);
    let mut member = queue.member("one");
    wait_equal("a share-partition", Ok(vec![]), || member.fetch());

    // A subscription is charged twice, so this one takes over 1 MiB.
    let names = (0..3000).map(|index| name(&format!("{index:0>200}")));
    let large = heartbeat_request(GROUP, "large", 0, TOPIC)
        .with_subscribed_topic_names(Some(names.collect()));
    assert_eq!(wire.call(1, &large).error_code, 0);
    assert_eq!(
        alter_brokers(wire, &[""], "ringmain.coordinator.bytes", "1048576"),
        [0]
    );
    wait_equal("a full budget", COORDINATOR_NOT_AVAILABLE, || {
        let joined = wire.call(1, &heartbeat_request(GROUP, "probe", 0, TOPIC));
        wire.call(1, &heartbeat_request(GROUP, "probe", -1, TOPIC));
        joined.error_code
    });
    queue.append(&Batch::of(&["a", "b", "c", "d"]));
    assert_eq!(member.take(1), [(0, 1)]);
}

#[test]
fn a_closed_connection_releases_its_records_and_its_session_slot() {
    let queue = Queue::start(
        "group.share.max.size = 1\ngroup.share.max.share.sessions = 1\n",
        &[],
    );
    let mut one = queue.member("one");
    one.take(4);
    let mut two = queue.member("two");
    let opening = fetch_request((GROUP, "two", 0), queue.topic, 0).with_max_records(0);
    assert_eq!(two.wire.call(1, &opening).error_code, 133);
    drop(one);
    wait_equal("a free session", 0, || {
        two.wire.call(1, &opening).error_code
    });
    assert_eq!(two.take(4), delivered(&[0, 1, 2, 3], 2));
}

#[test]
fn a_parked_fetch_responds_when_its_client_closes_its_half() {
    let queue = Queue::start("", &[]);
    let mut one = queue.member("one");
    one.take(4);
    let parked = fetch_request((GROUP, "one", one.epoch), queue.topic, 0).with_max_wait_ms(600_000);
    one.wire.send(1, &parked);
    queue.broker.wait_parked(1);
    one.wire.finish_writing();
    one.wire.read_frame().expect("a response");
    assert_eq!(queue.member("two").take(4), delivered(&[0, 1, 2, 3], 2));
}

#[test]
fn a_fetch_that_waits_for_memory_takes_nothing_once_its_client_has_closed_its_half() {
    const BATCH_BYTES: usize = 12 << 20;
    let queue = Queue::empty(
        &crate::fetch_memory::config(128 << 20, 1),
        &[("max.message.bytes", "20000000")],
    );
    for _ in 0..2 {
        queue.append(&Batch::sized(1, BATCH_BYTES));
    }
    assert_eq!(queue.reset(0), 0);
    let send = |member| {
        let mut wire = queue.broker.wire();
        let request = fetch_request((GROUP, member, 0), queue.topic, 0).with_max_wait_ms(600_000);
        let id = wire.send(1, &request);
        (wire, id)
    };
    // The unread response leaves no memory for the second batch.
    let (mut slow, slow_id) = send("slow");
    slow.await_response();
    let (mut gone, id) = send("gone");
    assert!(gone.is_silent());
    gone.finish_writing();
    let response = gone.receive::<ShareFetchRequest>(1, id);
    let mut partitions = response.responses.iter().flat_map(|it| &it.partitions);
    assert!(partitions.all(|it| it.acquired_records.is_empty()));
    slow.receive::<ShareFetchRequest>(1, slow_id);
    assert_eq!(queue.member("next").take(1), [(1, 1)]);
}

#[test]
fn a_parked_fetch_takes_nothing_once_another_connection_has_closed_its_session() {
    let queue = Queue::start("", &[]);
    let (mut one, mut closer) = (queue.member("one"), queue.member("one"));
    one.take(4);
    let parked = fetch_request((GROUP, "one", one.epoch), queue.topic, 0).with_max_wait_ms(600_000);
    one.wire.send(1, &parked);
    queue.broker.wait_parked(1);
    closer.epoch = -1;
    assert_eq!(closer.acknowledge(&[(0, 0, ACCEPT)]), 0);
    assert_eq!(queue.member("two").take(3), delivered(&[1, 2, 3], 2));
}

#[test]
fn expired_and_rejected_records_reach_the_dead_letter_topic() {
    let configs = [
        ("share.record.lock.duration.ms", Some("1000")),
        ("share.delivery.count.limit", Some("2")),
        ("errors.deadletterqueue.topic.name", Some("dlq.jobs")),
        ("errors.deadletterqueue.copy.record.enable", Some("true")),
    ];
    let queue = Queue::start("", &configs);
    let wire = &mut queue.broker.wire();
    create_topic_with(
        wire,
        "dlq.jobs",
        1,
        &[("errors.deadletterqueue.group.enable", "true")],
    );
    let mut member = queue.member("one");
    assert_eq!(member.take(4), delivered(&[0, 1, 2, 3], 1));
    assert_eq!(member.take(4), delivered(&[0, 1, 2, 3], 2));
    // On a slow machine its lock has expired, with the same result.
    member.acknowledge(&[(0, 0, REJECT)]);
    wait_equal("the start offset", 4, || queue.start_offset());
    let letters: Vec<String> = fetch_all(wire, "dlq.jobs", 0, 0)
        .iter()
        .flat_map(|it| it.values())
        .collect();
    assert_eq!(letters, ["a", "b", "c", "d"]);
    assert_eq!(member.fetch(), Ok(vec![]));
}

#[test]
#[ignore = "gate"]
fn letters_wait_until_their_topic_accepts_them_or_they_are_turned_off() {
    let configs = [
        ("errors.deadletterqueue.topic.name", Some("dlq.jobs")),
        ("errors.deadletterqueue.copy.record.enable", Some("true")),
    ];
    let queue = Queue::start("", &configs);
    queue.append(&Batch::of(&["no key"]).without_keys());
    queue.append(&Batch::of(&["f", "g"]));
    let assert_counts = |written: u64, dropped: u64| {
        let metrics = queue.broker.admin_get("/metrics").1;
        for (kind, count) in [("written", written), ("dropped", dropped)] {
            let name = format!("dead_letters_{kind}_total");
            assert_eq!(queue.broker.metric(&format!("share_{name}")), count);
            let series = format!("share_group_{name}{{group=\"{GROUP}\"}} {count}\n");
            assert!(metrics.contains(&series), "{series}");
        }
    };
    // A retry that began before the last change may still be counted, so this waits for two.
    let assert_waiting = |start: i64| {
        let retries = || queue.broker.metric("share_dead_letter_retries_total");
        let before = retries();
        wait_until("two retries", || retries() >= before + 2);
        assert_eq!(queue.start_offset(), start);
    };
    let mut member = queue.member("one");
    member.take(7);
    assert_eq!(member.acknowledge(&[(0, 4, REJECT)]), 0);
    assert_waiting(0);
    let log = queue.broker.stderr();
    assert!(log.contains("ringmain topic create dlq.jobs -c"), "{log}");

    let wire = &mut queue.broker.wire();
    let settings = [("cleanup.policy", "compact"), ("max.message.bytes", "100")];
    create_topic_with(wire, "dlq.jobs", 1, &settings);
    assert_waiting(0);
    queue.run("topic alter dlq.jobs -c errors.deadletterqueue.group.enable=true");
    assert_waiting(0);
    assert_counts(0, 0);
    queue.run("topic alter dlq.jobs -c max.message.bytes=100000");
    wait_equal("the start offset", 5, || queue.start_offset());
    let letters = fetch_all(wire, "dlq.jobs", 0, 0);
    let values: Vec<String> = letters.iter().flat_map(|it| it.values()).collect();
    assert_eq!(values, ["a", "b", "c", "d", "no key"]);
    let key = letters.last().unwrap().records.last().unwrap().key.clone();
    assert_eq!(key.unwrap(), format!("{TOPIC}:0:4:{GROUP}"));
    assert_counts(5, 0);

    queue.run("topic delete dlq.jobs --yes");
    assert_eq!(member.acknowledge(&[(5, 6, REJECT)]), 0);
    assert_waiting(5);
    queue.run(&format!("topic delete-records {TOPIC} --before 6 --yes"));
    wait_equal("the dropped letters", 1, || {
        queue.broker.metric("share_dead_letters_dropped_total")
    });
    queue.configure(GROUP, &[("errors.deadletterqueue.topic.name", None)]);
    wait_equal("the start offset", 7, || queue.start_offset());
    assert_counts(5, 2);
}

#[test]
fn letters_wait_for_a_topic_that_cannot_be_created_and_retries_are_counted() {
    let queue = Queue::start(
        "errors.deadletterqueue.auto.create.topics.enable = true\n",
        &[("errors.deadletterqueue.topic.name", Some("dlq.jobs"))],
    );
    // The two names collide.
    create_topic_with(&mut queue.broker.wire(), "dlq_jobs", 1, &[]);
    let mut member = queue.member("one");
    member.take(4);
    assert_eq!(member.acknowledge(&[(0, 3, REJECT)]), 0);
    wait_until("a retry", || {
        queue.broker.metric("share_dead_letter_retries_total") > 0
    });
    assert_eq!(queue.start_offset(), 0);
    queue.run("topic delete dlq_jobs --yes");
    wait_equal("the start offset", 4, || queue.start_offset());
    assert_eq!(queue.broker.metric("share_dead_letters_written_total"), 4);
}

fn write_in_transaction(wire: &mut Wire, session: transactions::Session, sequence: i32) {
    const TRANSACTIONAL: i16 = 1 << 4;
    assert_eq!(transactions::add(wire, "writer", session, TOPIC, &[0]), 0);
    let mut batch = Batch::of(&["x"]).producer(session.0, session.1, sequence);
    batch.attributes |= TRANSACTIONAL;
    let request = produce_request(TOPIC, 0, -1, batch.build())
        .with_transactional_id(Some(transactions::transactional_id("writer")));
    let response = wire.call(9, &request);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

#[test]
fn the_command_marks_records_of_transactions_unless_the_group_reads_committed() {
    let queue = Queue::empty("", &[]);
    let wire = &mut queue.broker.wire();
    transactions::find_coordinator(wire, "writer");
    let session = transactions::producer(wire, "writer");
    write_in_transaction(wire, session, 0);
    let end = transactions::end(wire, 3, "writer", session, true);
    assert_eq!(end.error_code, 0);
    for (level, is_marked) in [("read_uncommitted", true), ("read_committed", false)] {
        find_coordinator(wire, level);
        queue.configure(level, &[("share.isolation.level", Some(level))]);
        let line = queue.run(&format!(
            "consume {TOPIC} --share-group {level} --from start -f -n 1 --json"
        ));
        assert_eq!(line.contains("maybe_aborted"), is_marked, "{line}");
    }
}

#[test]
fn read_committed_skips_aborted_records() {
    let queue = Queue::start("", &[("share.isolation.level", Some("read_committed"))]);
    assert_eq!(queue.reset(4), 0);
    let (wire, mut member) = (&mut queue.broker.wire(), queue.member("one"));
    transactions::find_coordinator(wire, "writer");
    let session = transactions::producer(wire, "writer");
    let mut records = Vec::new();
    for (sequence, is_committed) in [(0, false), (1, true)] {
        write_in_transaction(wire, session, sequence);
        records.extend(member.fetch().unwrap());
        assert!(records.iter().all(|it| it.0 == 5), "{records:?}");
        assert_eq!(
            transactions::end(wire, 3, "writer", session, is_committed).error_code,
            0
        );
    }
    // The markers are at 5 and 7.
    records.extend(member.take(3 - records.len()));
    assert_eq!(records, delivered(&[5, 6, 7], 1));
}

#[test]
fn a_reset_needs_an_empty_group_and_reaches_an_idle_leader() {
    let queue = Queue::start("", &[]);
    let wire = &mut queue.broker.wire();
    let joined = wire.call(1, &heartbeat_request(GROUP, "one", 0, TOPIC));
    assert_eq!(
        joined.assignment.unwrap().topic_partitions[0].partitions,
        [0]
    );
    let mut one = queue.member("one");
    one.take(4);
    assert_eq!(one.acknowledge(&[(0, 3, ACCEPT)]), 0);
    let delete = DeleteGroupsRequest::default().with_groups_names(vec![group_id(GROUP)]);
    assert_eq!(
        [queue.reset(2), wire.call(2, &delete).results[0].error_code],
        [NON_EMPTY_GROUP; 2]
    );
    assert_eq!(
        wire.call(1, &heartbeat_request(GROUP, "one", -1, TOPIC))
            .error_code,
        0
    );
    assert_eq!(queue.reset(2), 0);
    assert_eq!(queue.member("two").take(2), delivered(&[2, 3], 1));
    assert_eq!(wire.call(2, &delete).results[0].error_code, 0);
    assert!(
        wire.call(5, &ListGroupsRequest::default())
            .groups
            .is_empty()
    );
}

#[test]
#[ignore = "gate"]
fn a_reset_reaches_a_session_that_has_outlived_its_membership() {
    let queue = Queue::start("", &[]);
    let mut one = queue.member("one");
    one.take(4);
    assert_eq!(one.acknowledge(&[(0, 3, ACCEPT)]), 0);
    assert_eq!(queue.reset(2), 0);
    assert_eq!(one.take(2), delivered(&[2, 3], 1));
}

#[test]
fn a_group_id_has_one_type() {
    let queue = Queue::start("", &[]);
    let wire = &mut queue.broker.wire();
    assert_eq!(
        commit(wire, GROUP, (-1, ""), TOPIC, (0, 1)),
        GROUP_ID_NOT_FOUND
    );
    assert_eq!(wire.call(5, &join_request(GROUP, "", TOPIC)).error_code, 23);
    find_coordinator(wire, "plain");
    assert_eq!(commit(wire, "plain", (-1, ""), TOPIC, (0, 1)), 0);
    assert_eq!(
        wire.call(1, &heartbeat_request("plain", "one", 0, TOPIC))
            .error_code,
        GROUP_ID_NOT_FOUND
    );
    assert_eq!(
        wire.call(0, &reset_request("plain", TOPIC, &[0]))
            .error_code,
        GROUP_ID_NOT_FOUND
    );
    let mut stranger = Member::new(queue.broker.wire(), "plain", "one", queue.topic);
    wait_equal("a refusal", Err(GROUP_ID_NOT_FOUND), || stranger.fetch());
}

#[test]
#[ignore = "gate, release"]
fn locks_move_with_their_partition_to_another_core() {
    let Some(cores) = pair_of_cores() else {
        return skip::unsupported("a move of a share-partition", "it needs two cores");
    };
    let queue = Queue::start("", &[]);
    let (mut one, mut two) = (queue.member("one"), queue.member("two"));
    one.take(4);
    let moves = || queue.broker.metric("partition_moves_total");
    let mut rounds = 0_u32;
    for offset in 0..3 {
        let before = moves();
        wait_until("a move", || {
            // The partition's current core is unknown, so pin it to each core for a while.
            if rounds.is_multiple_of(100) {
                pin(
                    &mut queue.broker.wire(),
                    TOPIC,
                    &[cores[rounds as usize / 100 % 2]],
                );
            }
            rounds += 1;
            moves() > before
        });
        assert_eq!(two.fetch(), Ok(vec![]));
        assert_eq!(one.acknowledge(&[(offset, offset, ACCEPT)]), 0);
    }
    assert_eq!(queue.start_offset(), 3);
}

#[test]
fn read_uncommitted_delivers_open_transactions() {
    let queue = Queue::start("", &[]);
    assert_eq!(queue.reset(4), 0);
    let (wire, mut member) = (&mut queue.broker.wire(), queue.member("one"));
    transactions::find_coordinator(wire, "writer");
    let session = transactions::producer(wire, "writer");
    write_in_transaction(wire, session, 0);
    assert_eq!(member.take(1), [(4, 1)]);
    assert_eq!(
        transactions::end(wire, 3, "writer", session, false).error_code,
        0
    );
    assert_eq!(member.take(1), [(5, 1)], "the marker");
    assert_eq!(member.acknowledge(&[(4, 4, ACCEPT), (5, 5, GAP)]), 0);
    assert_eq!(queue.start_offset(), 6);
}

#[test]
fn the_start_offset_passes_what_compaction_has_removed() {
    let queue = Queue::empty(
        "log.cleaner.backoff.ms = 100\nlog.segment.bytes = 1048576\n",
        &[
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "0"),
        ],
    );
    queue.append(&Batch::of(&["a", "b", "c", "d"]));
    // No two of these fit one segment.
    for key in ["key-1", "key-1", "key-3", "last"] {
        queue.append(&Batch::keyed(key, Some(vec![b'x'; 600_000])));
    }
    let kept = vec![0, 2, 5, 6, 7];
    wait_equal("compaction", kept.clone(), || {
        offsets(&fetch_all(&mut queue.broker.wire(), TOPIC, 0, 0))
    });
    assert_eq!(queue.reset(0), 0);
    let mut member = queue.member("one");
    // Only the member sees the gaps within a batch.
    assert_eq!(member.take(7), delivered(&[0, 1, 2, 3, 5, 6, 7], 1));
    assert_eq!(offsets(&member.batches), kept);
    let ranges = [
        (0, 0, ACCEPT),
        (1, 1, GAP),
        (2, 2, ACCEPT),
        (3, 3, GAP),
        (5, 7, ACCEPT),
    ];
    assert_eq!(member.acknowledge(&ranges), 0);
    assert_eq!(queue.start_offset(), 8);
}

#[test]
fn a_new_group_starts_where_its_config_says() {
    let queue = Queue::empty("", &[]);
    queue.append(&Batch::of(&["old"]).timestamp(now_ms() - 7_200_000));
    queue.append(&Batch::of(&["new"]));
    let wire = &mut queue.broker.wire();
    for (group, config, start) in [
        ("earliest", Some("earliest"), 0),
        ("three-hours", Some("by_duration:PT3H"), 0),
        ("an-hour", Some("by_duration:PT1H"), 1),
        ("default", None, 2),
    ] {
        find_coordinator(wire, group);
        queue.configure(group, &[("share.auto.offset.reset", config)]);
        assert_eq!(
            wire.call(1, &heartbeat_request(group, "one", 0, TOPIC))
                .error_code,
            0
        );
        let mut member = Member::new(queue.broker.wire(), group, "one", queue.topic);
        wait_equal(group, (Ok(()), Some(start)), || {
            (member.fetch().map(drop), start_offset(wire, group))
        });
    }
}

#[test]
fn the_record_limit_is_exact_or_ends_with_a_batch() {
    let queue = Queue::start("", &[]);
    queue.append(&Batch::of(&["e", "f"]));
    let mut member = queue.member("one");
    for (is_exact, expected) in [(true, &[0][..]), (false, &[1, 2, 3]), (true, &[4])] {
        let records = wait_for("records", || match member.fetch_at_most(1, is_exact) {
            Ok(records) if !records.is_empty() => Ok(records),
            other => Err(other),
        });
        assert_eq!(records, delivered(expected, 1));
    }
    assert_eq!(queue.member("two").take(1), [(5, 1)]);
}

#[test]
fn a_renewal_starts_a_lock_again_unless_the_group_forbids_it() {
    let queue = Queue::start("", &[]);
    let (mut one, mut two) = (queue.member("one"), queue.member("two"));
    one.take(4);
    assert_eq!(two.fetch(), Ok(vec![]));
    assert_eq!(two.renew(1), Err(INVALID_RECORD_STATE));
    assert_eq!(one.renew(0), Ok(vec![]));
    // A shorter duration shows which lock was renewed, and leaves the test no deadline to miss.
    queue.configure(GROUP, &[("share.record.lock.duration.ms", Some("1000"))]);
    assert_eq!(one.renew(1), Ok(vec![]));
    assert_eq!(two.take(1), [(1, 2)]);
    queue.configure(GROUP, &[("share.renew.acknowledge.enable", Some("false"))]);
    wait_until("a refusal", || one.renew(2).is_err());
    assert_eq!(one.acknowledge(&[(0, 0, ACCEPT), (3, 3, ACCEPT)]), 0);
}

#[test]
fn a_member_over_its_quota_locks_no_records() {
    let queue = Queue::empty("quota.window.num = 1\n", &[]);
    (0..2).for_each(|_| queue.append(&Batch::sized(1, 200_000)));
    assert_eq!(queue.reset(0), 0);
    quotas::set(&queue.broker, "user", "consumer_byte_rate", 1000.0);
    let (mut one, mut two) = (queue.member("one"), queue.member("two"));
    assert_eq!(one.take(1), [(0, 1)]);
    assert!(one.throttle_ms > 120_000, "{}", one.throttle_ms);
    assert_eq!(two.fetch(), Ok(vec![]));
    assert!(two.throttle_ms > 0);
}

/// The request table compares the other refusals with Kafka's.
#[test]
fn an_open_session_loses_its_rights() {
    const READ: i8 = 3;
    const DENY: i8 = 2;
    let queue = Queue::start(
        "authorizer.class.name = \"org.apache.kafka.metadata.authorizer.StandardAuthorizer\"\n\
         allow.everyone.if.no.acl.found = true\n",
        &[],
    );
    let deny_reading = |resource_type: i8, name: &str| {
        let acl = AclCreation::default()
            .with_resource_type(resource_type)
            .with_resource_name(text(name))
            .with_principal(text("User:ANONYMOUS"))
            .with_host(text("*"))
            .with_operation(READ)
            .with_permission_type(DENY);
        let request = CreateAclsRequest::default().with_creations(vec![acl]);
        assert_eq!(
            queue.broker.wire().call(3, &request).results[0].error_code,
            0
        );
    };
    let mut member = queue.member("one");
    member.take(4);
    deny_reading(2, TOPIC);
    wait_equal("a refusal", Err(TOPIC_AUTHORIZATION_FAILED), || {
        member.fetch()
    });
    assert_eq!(
        member.acknowledge(&[(0, 3, ACCEPT)]),
        TOPIC_AUTHORIZATION_FAILED
    );
    deny_reading(3, GROUP);
    wait_equal("a refusal", GROUP_AUTHORIZATION_FAILED, || {
        member.acknowledge(&[(0, 3, ACCEPT)])
    });
    assert_eq!(queue.broker.metric("share_accepted_records_total"), 0);
}

/// `tests/fixtures/share/record` says what it holds.
#[test]
fn stored_state_of_the_first_format_is_loaded() {
    let fixture = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/fixtures/share/state-1.tar.gz"
    );
    let home = temp_dir();
    let mut tar = Command::new("tar");
    tar.args(["-xzmf", fixture, "-C"]).arg(home.path());
    assert!(tar.status().unwrap().success());
    let config = format!("{CONFIG}errors.deadletterqueue.auto.create.topics.enable = true\n");
    let broker = Settings::default()
        .config(&config)
        .data_dir(&home.path().join("data"))
        .start();
    let wire = &mut broker.wire();
    let topic = describe_topic(wire, TOPIC).topic_id;
    let queue = Queue { broker, topic };
    wait_equal("the start offset", Some(1), || start_offset(wire, GROUP));
    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![group_id(GROUP)]);
    let members = wire.call(1, &request).groups.remove(0).members;
    assert_eq!(members.len(), 1);
    assert_eq!(members[0].client_id.as_str(), "recorder");
    assert_eq!(members[0].assignment.topic_partitions[0].partitions, [0]);

    let mut member = queue.member("one");
    assert_eq!(member.take(2), delivered(&[1, 5], 2));
    assert_eq!(member.acknowledge(&[(1, 1, ACCEPT), (5, 5, ACCEPT)]), 0);
    wait_equal("the start offset", 6, || queue.start_offset());
    let letters = fetch_all(wire, "dlq.jobs", 0, 0);
    let values: Vec<String> = letters.iter().flat_map(|it| it.values()).collect();
    assert_eq!(values, ["rejected", "exhausted"]);
}

#[test]
fn a_first_batch_above_max_bytes_is_delivered_once() {
    let queue = Queue::start("", &[]);
    let request = fetch_request((GROUP, "one", 0), queue.topic, 0).with_max_bytes(1);
    let response = queue
        .broker
        .wire()
        .call(1, &request.with_max_wait_ms(600_000));
    assert_eq!(
        acquired(&response.responses[0].partitions[0]),
        [0, 1, 2, 3].map(|it| (it, 1))
    );
}

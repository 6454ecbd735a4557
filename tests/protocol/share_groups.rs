//! Share groups on one node: locks, durability, limits, transactions and dead letters.

use kafka_protocol::messages::{DeleteGroupsRequest, ListGroupsRequest};
use uuid::Uuid;

use crate::support::batch::Batch;
use crate::support::calls::{create_topic, create_topic_with, fetch_all, pin, produce_ok};
use crate::support::groups::{
    alter_configs_request, commit, find_coordinator, group_id, join_request,
};
use crate::support::share::{
    ACCEPT, Member, REJECT, RELEASE, RENEW, fetch_request, heartbeat_request, offsets_request,
    reset_request,
};
use crate::support::waiting::{wait_equal, wait_until};
use crate::support::{Broker, Settings, pair_of_cores, skip, transactions};

const GROUP: &str = "workers";
const TOPIC: &str = "jobs";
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
        let broker = Settings::default()
            .config(&format!("{CONFIG}{settings}"))
            .start();
        let wire = &mut broker.wire();
        let topic = create_topic(wire, TOPIC, 1);
        produce_ok(wire, TOPIC, 0, Batch::of(&["a", "b", "c", "d"]).build());
        find_coordinator(wire, GROUP);
        assert_eq!(
            wire.call(1, &alter_configs_request(GROUP, configs))
                .responses[0]
                .error_code,
            0
        );
        let queue = Self { broker, topic };
        assert_eq!(queue.reset(0), 0);
        queue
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

    fn start_offset(&self) -> i64 {
        let response = self.broker.wire().call(0, &offsets_request(GROUP));
        response.groups[0].topics[0].partitions[0].start_offset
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

    // When the time is over, it takes what there is.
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

#[test]
fn a_closed_connection_releases_its_records_and_its_place() {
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
fn read_committed_skips_aborted_records() {
    const TRANSACTIONAL: i16 = 1 << 4;
    let queue = Queue::start("", &[("share.isolation.level", Some("read_committed"))]);
    assert_eq!(queue.reset(4), 0);
    let (wire, mut member) = (&mut queue.broker.wire(), queue.member("one"));
    transactions::find_coordinator(wire, "writer");
    let session = transactions::producer(wire, "writer");
    let mut records = Vec::new();
    for (sequence, is_committed) in [(0, false), (1, true)] {
        assert_eq!(transactions::add(wire, "writer", session, TOPIC, &[0]), 0);
        let mut batch = Batch::of(&["x"]).producer(session.0, session.1, sequence);
        batch.attributes |= TRANSACTIONAL;
        produce_ok(wire, TOPIC, 0, batch.build());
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
            // Its core is not known, so each is tried for a while.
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

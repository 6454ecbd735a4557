//! Groups on the wire: the responses in each state, what survives a kill, and the offsets topic.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{
    CreatePartitionsRequest, DeleteGroupsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
    DescribeConfigsRequest, DescribeGroupsRequest, JoinGroupRequest, LeaveGroupRequest,
    ListGroupsRequest, OffsetFetchRequest,
};

use crate::support;
use crate::support::batch::Batch;
use crate::support::calls::{self, create_topic, describe_topic, name, produce, text};
use crate::support::groups::{
    code, commit, commit_request, committed, find_coordinator, group_id, heartbeat, join,
    join_request, sole_member, sync, sync_request,
};
use crate::support::wire::Wire;
use crate::support::{
    Broker, Settings, eventually, lacks_own_process, unique_topic, wait_equal, wait_until,
};

const OFFSETS_TOPIC: &str = "__consumer_offsets";

fn describe(wire: &mut Wire, version: i16, group: &str) -> DescribedGroup {
    let request = DescribeGroupsRequest::default()
        .with_groups(vec![group_id(group)])
        .with_include_authorized_operations(version >= 3);
    wire.call(version, &request).groups.swap_remove(0)
}

fn delete_group(wire: &mut Wire, group: &str) -> i16 {
    let request = DeleteGroupsRequest::default().with_groups_names(vec![group_id(group)]);
    wire.call(2, &request).results[0].error_code
}

fn leave(wire: &mut Wire, group: &str, member: &str) -> i16 {
    let member = MemberIdentity::default().with_member_id(text(member));
    let request = LeaveGroupRequest::default()
        .with_group_id(group_id(group))
        .with_members(vec![member]);
    wire.call(5, &request).members[0].error_code
}

/// Ends a test by checking that its groups are unchanged after a kill.
fn survive_a_kill(mut broker: Broker, topic: &str, groups: &[&str]) {
    if broker.is_foreign() {
        return;
    }
    let known = |broker: &Broker| {
        let mut wire = broker.wire();
        let known = groups.iter().map(|group| {
            find_coordinator(&mut wire, group);
            let offset = committed(&mut wire, group, topic, 0);
            (describe(&mut wire, 5, group), offset)
        });
        known.collect::<Vec<_>>()
    };
    let before = known(&broker);
    broker.kill_and_restart();
    assert_eq!(known(&broker), before);
}

#[test]
fn each_refusal_has_kafkas_code() {
    let broker = Broker::start_without_join_delay();
    let mut wire = broker.wire();
    let group = unique_topic("refusals");
    let topic = &group;
    create_topic(&mut wire, topic, 1);
    let member = sole_member(&mut wire, &group, topic);
    let id = member.member_id.as_str();
    let generation = member.generation_id;

    assert_eq!(heartbeat(&mut wire, &group, generation, id), 0);
    let rows = [
        (generation + 1, id, code::ILLEGAL_GENERATION),
        (generation, "stranger", code::UNKNOWN_MEMBER_ID),
        (-1, "", code::UNKNOWN_MEMBER_ID),
    ];
    for (generation, id, expected) in rows {
        let row = format!("generation {generation}, member {id:?}");
        assert_eq!(
            heartbeat(&mut wire, &group, generation, id),
            expected,
            "heartbeat, {row}"
        );
        let answer = commit(&mut wire, &group, (generation, id), topic, (0, 1));
        assert_eq!(answer, expected, "commit, {row}");
        let mut request = sync_request(&member, &group);
        (request.generation_id, request.member_id) = (generation, text(id));
        assert_eq!(wire.call(5, &request).error_code, expected, "sync, {row}");
    }
    assert_eq!(
        heartbeat(&mut wire, "no such group", 1, id),
        code::UNKNOWN_MEMBER_ID
    );
    assert_eq!(heartbeat(&mut wire, "", 1, id), code::INVALID_GROUP_ID);
    let mut nameless = sync_request(&member, &group);
    nameless.protocol_name = None;
    assert_eq!(
        wire.call(5, &nameless).error_code,
        code::INCONSISTENT_GROUP_PROTOCOL
    );

    // A commit with a generation to an unknown group fails with an error that depends on the version.
    let stray = commit_request("no such group", (3, id), topic, &[(0, 1)]);
    let answers =
        [8, 9].map(|version| wire.call(version, &stray).topics[0].partitions[0].error_code);
    assert_eq!(
        answers,
        [code::ILLEGAL_GENERATION, code::GROUP_ID_NOT_FOUND]
    );

    let unknown = calls::code::UNKNOWN_TOPIC_OR_PARTITION;
    let request = commit_request(&group, (generation, id), topic, &[(7, 1), (0, 1)]);
    let answer = &wire.call(8, &request).topics[0];
    let codes: Vec<_> = answer
        .partitions
        .iter()
        .map(|it| (it.partition_index, it.error_code))
        .collect();
    assert_eq!(
        BTreeSet::from_iter(codes),
        BTreeSet::from([(7, unknown), (0, 0)])
    );
    assert_eq!(
        commit(&mut wire, &group, (generation, id), "no-such-topic", (0, 1)),
        unknown
    );

    let joins = [
        (join_request("", "", topic), code::INVALID_GROUP_ID),
        (
            join_request(&group, "stranger", topic),
            code::UNKNOWN_MEMBER_ID,
        ),
        (
            join_request(&group, "", topic).with_session_timeout_ms(1),
            code::INVALID_SESSION_TIMEOUT,
        ),
        (
            join_request(&group, "", topic).with_protocol_type(text("x")),
            code::INCONSISTENT_GROUP_PROTOCOL,
        ),
        (
            join_request(&group, "", topic).with_protocols(vec![]),
            code::INCONSISTENT_GROUP_PROTOCOL,
        ),
    ];
    for (request, expected) in joins {
        for version in [0, 5, 9] {
            let answer = wire.call(version, &request);
            assert_eq!(answer.error_code, expected, "v{version} {request:?}");
        }
    }
    assert_eq!(delete_group(&mut wire, &group), code::NON_EMPTY_GROUP);
    assert_eq!(
        leave(&mut wire, &group, "stranger"),
        code::UNKNOWN_MEMBER_ID
    );
    assert_eq!(leave(&mut wire, &group, id), 0);
    assert_eq!(delete_group(&mut wire, &group), 0);
    assert_eq!(delete_group(&mut wire, &group), code::GROUP_ID_NOT_FOUND);
    survive_a_kill(broker, topic, &[&group]);
}

#[test]
fn groups_are_listed_and_described() {
    let broker = Broker::start_without_join_delay();
    let mut wire = broker.wire();
    let group = unique_topic("described");
    create_topic(&mut wire, &group, 1);
    let member = sole_member(&mut wire, &group, &group);
    for version in [0, 3, 6] {
        let found = describe(&mut wire, version, &group);
        assert_eq!(found.error_code, 0);
        assert_eq!(found.group_state, text("Stable"));
        assert_eq!(
            (found.protocol_type, found.protocol_data),
            (text("consumer"), text("range"))
        );
        let one = &found.members[0];
        assert_eq!(one.member_id, member.member_id);
        assert_eq!(one.client_id, text("ringmain-tests"));
        assert_eq!(one.client_host, text("/127.0.0.1"));
        assert_eq!(one.member_assignment, member.member_id.as_bytes());
        assert_eq!(one.member_metadata, support::groups::subscription(&group));
        // READ, DELETE, DESCRIBE, DESCRIBE_CONFIGS, ALTER_CONFIGS
        let operations = if version < 3 {
            i32::MIN
        } else {
            0b1101_0100_1000
        };
        assert_eq!(found.authorized_operations, operations, "v{version}");
    }
    let unknown = unique_topic("no-such-group");
    let found = describe(&mut wire, 5, &unknown);
    assert_eq!((found.error_code, found.group_state), (0, text("Dead")));
    let found = describe(&mut wire, 6, &unknown);
    assert_eq!(
        (found.error_code, found.group_state),
        (code::GROUP_ID_NOT_FOUND, text("Dead"))
    );

    let mut listed = |states: &[&str], types: &[&str]| {
        let request = ListGroupsRequest::default()
            .with_states_filter(states.iter().map(|it| text(it)).collect())
            .with_types_filter(types.iter().map(|it| text(it)).collect());
        let response = wire.call(5, &request);
        assert_eq!(response.error_code, 0);
        let mut groups = response.groups.into_iter();
        groups.find(|it| it.group_id == group_id(&group))
    };
    let found = listed(&[], &[]).expect("the group is listed");
    assert_eq!(
        (found.group_state, found.protocol_type),
        (text("Stable"), text("consumer"))
    );
    assert_eq!(found.group_type, text("classic"));
    assert!(listed(&["Stable"], &["classic"]).is_some());
    assert!(listed(&["Empty"], &[]).is_none());
    assert!(listed(&[], &["consumer"]).is_none());
    survive_a_kill(broker, &group, &[&group, &unknown]);
}

/// Responses are the same before and after the broker is killed.
#[test]
#[ignore = "gate, release"]
fn members_and_offsets_survive_a_killed_broker() {
    if lacks_own_process("members_and_offsets_survive_a_killed_broker") {
        return;
    }
    let mut broker = Broker::start_without_join_delay();
    let mut wire = broker.wire();
    let topic = unique_topic("survivor");
    create_topic(&mut wire, &topic, 3);
    let groups: Vec<String> = (0..20).map(|it| format!("{topic}-{it}")).collect();
    let mut members = Vec::new();
    for group in &groups[..3] {
        members.push(sole_member(&mut wire, group, &topic));
    }
    for (group, member) in groups.iter().zip(&members) {
        let member = (member.generation_id, member.member_id.as_str());
        assert_eq!(commit(&mut wire, group, member, &topic, (1, 42)), 0);
    }
    for (offset, group) in (100..).zip(&groups[3..]) {
        assert_eq!(commit(&mut wire, group, (-1, ""), &topic, (2, offset)), 0);
    }
    assert_eq!(delete_group(&mut wire, &groups[19]), 0);
    let before: Vec<_> = groups.iter().map(|it| describe(&mut wire, 5, it)).collect();

    for round in 0..3 {
        match round {
            0 => broker.kill_and_restart(),
            1 => broker.restart(),
            _ => {
                broker.kill();
                broker.set_cores(support::two_cores().split(',').next().unwrap());
                broker.start_again();
            }
        }
        let mut wire = broker.wire();
        find_coordinator(&mut wire, &groups[0]);
        for group in &groups {
            find_coordinator(&mut wire, group);
        }
        for (group, member) in groups.iter().zip(&members) {
            let id = &member.member_id;
            assert_eq!(
                heartbeat(&mut wire, group, member.generation_id, id),
                0,
                "round {round}"
            );
            assert_eq!(sync(&mut wire, member, group).assignment, id.as_bytes());
            assert_eq!(committed(&mut wire, group, &topic, 1), (0, 42));
        }
        for (offset, group) in (100..).zip(&groups[3..19]) {
            assert_eq!(committed(&mut wire, group, &topic, 2), (0, offset));
        }
        assert_eq!(
            committed(&mut wire, &groups[19], &topic, 2),
            (0, -1),
            "deleted"
        );
        let after: Vec<_> = groups.iter().map(|it| describe(&mut wire, 5, it)).collect();
        assert_eq!(after, before, "round {round}");
    }
}

/// Cooperative members (KIP-429) keep using the partitions that they retain during a rebalance.
#[test]
fn a_member_reads_and_commits_while_its_group_waits_for_it() {
    let broker = Broker::start_without_join_delay();
    let (mut wire, mut other) = (broker.wire(), broker.wire());
    let topic = unique_topic("cooperative");
    create_topic(&mut wire, &topic, 1);
    let first = sole_member(&mut wire, &topic, &topic);
    let member = (first.generation_id, first.member_id.as_str());
    let mut request = join_request(&topic, "", &topic);
    request.member_id = other.call(9, &request).member_id;
    let joining = other.send(9, &request);
    eventually("a rebalance", Duration::from_secs(30), || {
        heartbeat(&mut wire, &topic, member.0, member.1) == code::REBALANCE_IN_PROGRESS
    });
    for offset in 0..3 {
        calls::produce_ok(&mut wire, &topic, 0, Batch::of(&["a"]).build());
        let read = calls::fetch_all(&mut wire, &topic, 0, offset);
        assert_eq!(read.len(), 1);
        let place = (0, offset + 1);
        assert_eq!(commit(&mut wire, &topic, member, &topic, place), 0);
    }
    let again = wire.call(9, &join_request(&topic, member.1, &topic));
    let joined = other.receive::<JoinGroupRequest>(9, joining);
    assert_eq!((again.error_code, joined.error_code), (0, 0));
    assert_eq!(committed(&mut wire, &topic, &topic, 0), (0, 3));
}

#[test]
fn the_offsets_topic_is_internal_and_belongs_to_the_coordinators() {
    let broker = Broker::start();
    let mut wire = broker.wire();
    if !broker.is_foreign() {
        let before = describe_topic(&mut wire, OFFSETS_TOPIC);
        assert_eq!(
            before.error_code,
            calls::code::UNKNOWN_TOPIC_OR_PARTITION,
            "made on first use"
        );
    }
    find_coordinator(&mut wire, "any");
    let topic = describe_topic(&mut wire, OFFSETS_TOPIC);
    assert!(topic.is_internal);
    if broker.is_foreign() {
        return;
    }
    assert_eq!(topic.partitions.len(), 50);
    let resource = DescribeConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text(OFFSETS_TOPIC))
        .with_configuration_keys(Some(vec![text("cleanup.policy"), text("segment.bytes")]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let configs = wire.call(4, &request).results.swap_remove(0).configs;
    let values: Vec<_> = configs
        .into_iter()
        .map(|it| it.value.unwrap().to_string())
        .collect();
    assert_eq!(values, ["compact", "104857600"]);

    let refused = produce(&mut wire, OFFSETS_TOPIC, 0, Batch::of(&["stray"]).build());
    assert_eq!(refused.error_code, calls::code::INVALID_TOPIC_EXCEPTION);
    let growth = CreatePartitionsTopic::default()
        .with_name(name(OFFSETS_TOPIC))
        .with_count(60)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default()
        .with_timeout_ms(10_000)
        .with_topics(vec![growth]);
    assert_eq!(
        wire.call(3, &request).results[0].error_code,
        calls::code::INVALID_PARTITIONS
    );
    let partition = DeleteRecordsPartition::default().with_offset(-1);
    let request = DeleteRecordsRequest::default().with_topics(vec![
        DeleteRecordsTopic::default()
            .with_name(name(OFFSETS_TOPIC))
            .with_partitions(vec![partition]),
    ]);
    let refused = &wire.call(2, &request).topics[0].partitions[0];
    assert_eq!(refused.error_code, calls::code::INVALID_TOPIC_EXCEPTION);
    survive_a_kill(broker, "none", &["any"]);
}

#[test]
fn offsets_of_a_deleted_topic_do_not_wait_for_the_next_of_its_name() {
    let broker = Broker::start();
    let mut wire = broker.wire();
    let topic = unique_topic("reborn");
    create_topic(&mut wire, &topic, 1);
    find_coordinator(&mut wire, &topic);
    assert_eq!(commit(&mut wire, &topic, (-1, ""), &topic, (0, 9)), 0);
    let request = DeleteTopicsRequest::default()
        .with_timeout_ms(10_000)
        .with_topic_names(vec![name(&topic)]);
    assert_eq!(wire.call(5, &request).responses[0].error_code, 0);
    eventually("the offset is gone", Duration::from_secs(20), || {
        committed(&mut wire, &topic, &topic, 0) == (0, -1)
    });
    survive_a_kill(broker, &topic, &[&topic]);
}

#[test]
fn all_offsets_of_several_groups_come_at_once() {
    let broker = Broker::start();
    let mut wire = broker.wire();
    let topic = unique_topic("several");
    create_topic(&mut wire, &topic, 2);
    let groups = ["a", "b"].map(|it| format!("{topic}-{it}"));
    for group in &groups {
        find_coordinator(&mut wire, group);
        let request = commit_request(group, (-1, ""), &topic, &[(0, 3), (1, 4)]);
        assert_eq!(wire.call(8, &request).topics[0].partitions[1].error_code, 0);
    }
    let of_group = |group: &String| {
        kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup::default()
            .with_group_id(group_id(group))
            .with_topics(None)
    };
    let request = OffsetFetchRequest::default()
        .with_groups(groups.iter().map(of_group).collect())
        .with_require_stable(true);
    let response = wire.call(9, &request);
    assert_eq!(response.groups.len(), 2);
    for group in &response.groups {
        let partitions = group.topics[0].partitions.iter();
        let mut found: Vec<_> = partitions
            .map(|it| (it.partition_index, it.committed_offset, it.metadata.clone()))
            .collect();
        found.sort_unstable();
        let said = Some(text("said"));
        assert_eq!(found, [(0, 3, said.clone()), (1, 4, said)]);
    }
    survive_a_kill(broker, &topic, &[&groups[0], &groups[1]]);
}

/// After many commits of ten offsets, compaction shrinks the log to about the size of ten offsets.
#[test]
#[ignore = "gate, release"]
fn the_log_of_the_offsets_topic_stays_short() {
    if lacks_own_process("the_log_of_the_offsets_topic_stays_short") {
        return;
    }
    let config = "offsets.topic.num.partitions = 1\noffsets.topic.segment.bytes = 4194304\n\
                  log.segment.delete.delay.ms = 0\n";
    let mut broker = Settings::default().config(config).start();
    let mut wire = broker.wire();
    let topic = unique_topic("long");
    create_topic(&mut wire, &topic, 10);
    find_coordinator(&mut wire, &topic);
    assert_eq!(commit(&mut wire, "still", (-1, ""), &topic, (0, 77)), 0);
    let mut last = 0;
    let mut commit_all = |wire: &mut Wire| {
        last += 1;
        let offsets: Vec<(i32, i64)> = (0..10).map(|partition| (partition, last)).collect();
        let mut request = commit_request(&topic, (-1, ""), &topic, &offsets);
        for partition in &mut request.topics[0].partitions {
            partition.committed_metadata = Some(text(&"m".repeat(4096)));
        }
        assert_eq!(wire.call(8, &request).topics[0].partitions[9].error_code, 0);
        last
    };
    let start =
        |wire: &mut Wire| calls::list_offsets(wire, OFFSETS_TOPIC, 0, calls::EARLIEST).offset;
    let mut written_bytes = 0;
    while start(&mut wire) == 0 {
        commit_all(&mut wire);
        written_bytes += 41_000;
        assert!(written_bytes < 100_000_000, "the log was not rewritten");
    }
    let last = commit_all(&mut wire);
    let size_bytes = || {
        let folder = broker.data_dir().join(format!("{OFFSETS_TOPIC}-0"));
        let files = std::fs::read_dir(folder)
            .unwrap()
            .map(|it| it.unwrap().metadata());
        files.map(|it| it.map_or(0, |it| it.len())).sum::<u64>()
    };
    eventually("old segments are removed", Duration::from_secs(30), || {
        size_bytes() < 12_000_000
    });
    broker.kill_and_restart();
    let mut wire = broker.wire();
    find_coordinator(&mut wire, &topic);
    for partition in 0..10 {
        assert_eq!(committed(&mut wire, &topic, &topic, partition), (0, last));
    }
    assert_eq!(committed(&mut wire, "still", &topic, 0), (0, 77));
}

#[test]
#[ignore = "gate"]
fn the_settings_of_groups_have_their_effect() {
    if lacks_own_process("the_settings_of_groups_have_their_effect") {
        return;
    }
    let config = "group.initial.rebalance.delay.ms = 0\n\
                  group.min.session.timeout.ms = 100\n\
                  group.max.session.timeout.ms = 20000\n\
                  group.max.size = 1\n\
                  offset.metadata.max.bytes = 3\n\
                  offsets.topic.num.partitions = 7\n\
                  offsets.topic.replication.factor = 3\n\
                  offsets.topic.segment.bytes = 1000\n\
                  min.insync.replicas = 2\n\
                  offsets.retention.check.interval.ms = 200\n\
                  ringmain.coordinator.bytes = 1048576\n";
    let broker = Settings::default().config(config).start();
    let mut wire = broker.wire();
    let topic = unique_topic("settings");
    create_topic(&mut wire, &topic, 1);
    find_coordinator(&mut wire, "g");
    assert_eq!(describe_topic(&mut wire, OFFSETS_TOPIC).partitions.len(), 7);

    // No initial delay, and a short session that ends by itself. A slow machine may need several attempts, but
    // with the default delay none would succeed.
    wait_equal(
        "the errors of a join and a sync within 3 s",
        (0, 0, true),
        || {
            let request = join_request("g", "", &topic).with_session_timeout_ms(100);
            let started = Instant::now();
            let member = join(&mut wire, 9, request);
            let is_quick = started.elapsed() < Duration::from_secs(3);
            (
                member.error_code,
                sync(&mut wire, &member, "g").error_code,
                is_quick,
            )
        },
    );
    let refused = join(&mut wire, 9, join_request("g", "", &topic));
    if refused.error_code != 0 {
        assert_eq!(refused.error_code, code::GROUP_MAX_SIZE_REACHED);
    }
    let long = join_request("g", "", &topic).with_session_timeout_ms(20_001);
    assert_eq!(
        wire.call(9, &long).error_code,
        code::INVALID_SESSION_TIMEOUT
    );
    // The group is empty only until the next expiry removes it.
    wait_until("the member's session ends", || {
        let state = describe(&mut wire, 5, "g").group_state;
        [text("Empty"), text("Dead")].contains(&state)
    });

    let metadata = commit(&mut wire, "h", (-1, ""), &topic, (0, 1));
    assert_eq!(metadata, code::OFFSET_METADATA_TOO_LARGE);
    // An offset with a lifetime of its own (versions 2 to 4).
    let mut request = commit_request("h", (-1, ""), &topic, &[(0, 1)]);
    request.topics[0].partitions[0].committed_metadata = None;
    request.retention_time_ms = 500;
    let sent = Instant::now();
    assert_eq!(wire.call(4, &request).topics[0].partitions[0].error_code, 0);
    wait_until("the offset expires", || {
        committed(&mut wire, "h", &topic, 0) == (0, -1)
    });
    assert!(sent.elapsed() >= Duration::from_millis(490));

    request.group_id = group_id("kept");
    request.retention_time_ms = -1;
    assert_eq!(wire.call(4, &request).topics[0].partitions[0].error_code, 0);

    // What does not fit into the coordinators' memory is refused, and only that.
    let mut large = join_request("large", "", &topic);
    large.protocols[0].metadata = vec![0; 1 << 20].into();
    let refused = wire.call(9, &large).error_code;
    assert_eq!(refused, code::COORDINATOR_NOT_AVAILABLE);
    assert_eq!(
        join(&mut wire, 9, join_request("small", "", &topic)).error_code,
        0
    );
    survive_a_kill(broker, &topic, &["kept"]);
}

#[test]
fn a_group_larger_than_a_segment_is_stored() {
    if support::lacks_own_process(&support::skip::current_test()) {
        return;
    }
    let config = "group.initial.rebalance.delay.ms = 0\noffsets.topic.segment.bytes = 1048576\n";
    let mut broker = Settings::default().config(config).start();
    let wire = &mut broker.wire();
    find_coordinator(wire, "g");
    let member = join(wire, 9, join_request("g", "", "t"));
    let mut request = sync_request(&member, "g");
    request.assignments[0].assignment = vec![7; 2 << 20].into();
    assert_eq!(wire.call(5, &request).error_code, 0);

    broker.kill_and_restart();
    let wire = &mut broker.wire();
    wait_equal("the stored assignment", (0, true), || {
        let synced = sync(wire, &member, "g");
        (
            synced.error_code,
            synced.assignment == request.assignments[0].assignment,
        )
    });
}

//! Groups: their members, and the offsets that they commit.

use std::time::Duration;

use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::{
    DeleteGroupsRequest, DescribeGroupsRequest, FindCoordinatorRequest, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, ListGroupsRequest, OffsetCommitRequest,
    OffsetDeleteRequest, OffsetFetchRequest, SyncGroupRequest,
};

use super::support::calls::{create_topic, delete_topic, name, text};
use super::support::eventually;
use super::support::groups::{
    self, commit, commit_request, fetch_request, find_coordinator, group_id, heartbeat_request,
    join, sync_request,
};
use super::table::Table;
use super::tree::only;

pub fn ask(table: &mut Table) {
    let topic = &table.topic("read", 2);
    find_coordinator(&mut table.wire, "first"); // creates the coordinators
    coordinators(table);
    joining(table, topic);
    syncing(table, topic);
    beating(table, topic);
    leaving(table, topic);
    committing(table, topic);
    fetching(table, topic);
    recreated(table);
    forgetting(table, topic);
    describing(table, topic);
    deleting(table, topic);
}

/// Returns the request of a member whose session never times out, however slow the machine is.
fn join_request(group: &str, member: &str, topic: &str) -> JoinGroupRequest {
    const TIMEOUT_MS: i32 = 1_000_000;
    groups::join_request(group, member, topic)
        .with_session_timeout_ms(TIMEOUT_MS)
        .with_rebalance_timeout_ms(TIMEOUT_MS)
}

/// A group with one member that has its assignment.
fn stable(table: &mut Table, group: &str, topic: &str) -> (String, JoinGroupResponse) {
    let group = table.name(group);
    let request = join_request(&group, "", topic);
    let member = join(&mut table.wire, 9, request);
    assert_eq!(member.error_code, 0, "{member:?}");
    let synced = table.wire.call(5, &sync_request(&member, &group));
    assert_eq!(synced.error_code, 0, "{synced:?}");
    (group, member)
}

/// A group without members that has an offset.
fn empty(table: &mut Table, group: &str, topic: &str) -> String {
    let group = table.name(group);
    assert_eq!(commit(&mut table.wire, &group, (-1, ""), topic, (0, 5)), 0);
    group
}

fn coordinators(table: &mut Table) {
    let of = |version: i16, kind: i8, keys: &[&str]| {
        let request = FindCoordinatorRequest::default().with_key_type(kind);
        match version {
            4.. => request.with_coordinator_keys(keys.iter().map(|it| text(it)).collect()),
            _ => request.with_key(text(keys[0])),
        }
    };
    table.ask("of a group", .., |_, version| of(version, 0, &["a-group"]));
    table.ask("of two groups", 4.., |_, version| {
        of(version, 0, &["a-group", "another"])
    });
    table.ask("of a group twice", 4.., |_, version| {
        of(version, 0, &["a-group", "a-group"])
    });
    table.ask("of no group", 4.., |_, version| of(version, 0, &[]));
    table.ask("of an empty name", .., |_, version| of(version, 0, &[""]));
    // Kafka's first response is COORDINATOR_NOT_AVAILABLE.
    let transaction = of(4, 1, &["a-transaction"]);
    eventually("an answer", Duration::from_secs(30), || {
        const COORDINATOR_NOT_AVAILABLE: i16 = 15;
        let response = table.wire.call(4, &transaction);
        response.coordinators[0].error_code != COORDINATOR_NOT_AVAILABLE
    });
    table.ask("of a transaction", 1.., |_, version| {
        of(version, 1, &["a-transaction"])
    });
    table.ask("of a share group", 1.., |_, version| {
        of(version, 2, &["a-group"])
    });
    table.ask("of what does not exist", 1.., |_, version| {
        of(version, 7, &["a-group"])
    });
}

fn joining(table: &mut Table, topic: &str) {
    type Change = fn(&mut JoinGroupRequest);
    let rows: [(&str, i16, Change); 10] = [
        ("a session of 1 ms", 0, |it| it.session_timeout_ms = 1),
        ("a session of -1 ms", 0, |it| it.session_timeout_ms = -1),
        ("a session of days", 0, |it| {
            it.session_timeout_ms = i32::MAX
        }),
        ("no group", 0, |it| it.group_id = group_id("")),
        ("a member that nobody knows", 0, |it| {
            it.member_id = text("nobody")
        }),
        ("no protocols", 0, |it| it.protocols.clear()),
        ("no protocol type", 0, |it| it.protocol_type = text("")),
        ("a protocol without a name", 0, |it| {
            it.protocols[0].name = text("")
        }),
        // Before version 4, Kafka never responds to this.
        ("a protocol twice", 4, |it| {
            let again: JoinGroupRequestProtocol = it.protocols[0].clone();
            it.protocols.push(again);
        }),
        ("a new member", 0, |_| {}),
    ];
    for (row, from, change) in rows {
        table.ask(row, from.., |table, _| {
            let mut request = join_request(&table.name("joined"), "", topic);
            change(&mut request);
            request
        });
    }
    table.ask("a new member with its id", 4.., |table, version| {
        let mut request = join_request(&table.name("joined"), "", topic);
        request.member_id = table.wire.call(version, &request).member_id;
        request
    });
    table.ask("a member again", .., |table, _| {
        let (group, member) = stable(table, "joined-again", topic);
        join_request(&group, &member.member_id, topic)
    });
    table.ask("a static member", 5.., |table, _| {
        let request = join_request(&table.name("static"), "", topic);
        request.with_group_instance_id(Some(text("instance")))
    });
    for instance in ["", ".", "a b", &"x".repeat(250)] {
        let row = format!(
            "an instance id of {} characters: {instance:.3}",
            instance.len()
        );
        table.ask(&row, 5.., |table, _| {
            let request = join_request(&table.name("static"), "", topic);
            request.with_group_instance_id(Some(text(instance)))
        });
    }
    table.ask("another protocol type", .., |table, _| {
        let (group, _) = stable(table, "typed", topic);
        join_request(&group, "", topic).with_protocol_type(text("connect"))
    });
    table.ask("another protocol", .., |table, _| {
        let (group, _) = stable(table, "spoken", topic);
        let mut request = join_request(&group, "", topic);
        request.protocols[0].name = text("other");
        request
    });
}

fn syncing(table: &mut Table, topic: &str) {
    // The names of protocols came with version 5.
    let in_version = |version: i16, request: SyncGroupRequest| match version {
        5.. => request,
        _ => request.with_protocol_type(None).with_protocol_name(None),
    };
    let joined = |table: &mut Table| {
        let group = table.name("synced");
        let request = join_request(&group, "", topic);
        let member = join(&mut table.wire, 9, request);
        sync_request(&member, &group)
    };
    table.ask("the leader", .., |table, version| {
        in_version(version, joined(table))
    });
    type Change = fn(&mut SyncGroupRequest);
    let rows: [(&str, i16, Change); 10] = [
        ("no assignments", 0, |it| it.assignments.clear()),
        ("an assignment for nobody", 0, |it| {
            it.assignments[0].member_id = text("nobody")
        }),
        ("a generation too old", 0, |it| it.generation_id = 0),
        ("a generation too new", 0, |it| it.generation_id = 9),
        ("a member that nobody knows", 0, |it| {
            it.member_id = text("nobody")
        }),
        ("no member", 0, |it| it.member_id = text("")),
        ("no group", 0, |it| it.group_id = group_id("")),
        ("an instance that nobody knows", 3, |it| {
            it.group_instance_id = Some(text("nobody"))
        }),
        ("another protocol", 5, |it| {
            it.protocol_name = Some(text("other"))
        }),
        ("another protocol type", 5, |it| {
            it.protocol_type = Some(text("other"))
        }),
    ];
    for (row, from, change) in rows {
        table.ask(row, from.., |table, version| {
            let mut request = joined(table);
            change(&mut request);
            in_version(version, request)
        });
    }
    table.ask("no protocol", 5.., |table, _| {
        joined(table).with_protocol_name(None)
    });
    table.ask("a group that nobody knows", .., |table, version| {
        let request = joined(table).with_group_id(group_id("nobody"));
        in_version(version, request)
    });
    table.ask("again", .., |table, version| {
        let (group, member) = stable(table, "synced-again", topic);
        in_version(version, sync_request(&member, &group))
    });
}

fn beating(table: &mut Table, topic: &str) {
    let (group, member) = &stable(table, "beating", topic);
    let (generation, member) = (member.generation_id, member.member_id.as_str());
    let rows = [
        ("a member", group.as_str(), generation, member),
        ("a generation too old", group, generation - 1, member),
        ("a generation too new", group, generation + 1, member),
        ("a generation below 0", group, -1, member),
        ("a member that nobody knows", group, generation, "nobody"),
        ("no member", group, generation, ""),
        ("a group that nobody knows", "nobody", generation, member),
        ("no group", "", generation, member),
    ];
    for (row, group, generation, member) in rows {
        table.ask(row, .., |_, _| heartbeat_request(group, generation, member));
    }
    table.ask("an instance that nobody knows", 3.., |_, _| {
        heartbeat_request(group, generation, member).with_group_instance_id(Some(text("nobody")))
    });
}

fn leaving(table: &mut Table, topic: &str) {
    let of = |version: i16, group: &str, members: &[&str]| {
        let request = LeaveGroupRequest::default().with_group_id(group_id(group));
        let mut members = members
            .iter()
            .map(|it| MemberIdentity::default().with_member_id(text(it)));
        match version {
            3.. => request.with_members(members.collect()),
            _ => request.with_member_id(members.next_back().expect("a member").member_id),
        }
    };
    table.ask("the last member", .., |table, version| {
        let (group, member) = stable(table, "left", topic);
        of(version, &group, &[&member.member_id])
    });
    let (group, _) = &stable(table, "stayed", topic);
    table.ask("a member that nobody knows", .., |_, version| {
        of(version, group, &["nobody"])
    });
    table.ask("no member", .., |_, version| of(version, group, &[""]));
    table.ask("no members", 3.., |_, version| of(version, group, &[]));
    table.ask("a group that nobody knows", .., |_, version| {
        of(version, "nobody", &["nobody"])
    });
    table.ask("no group", .., |_, version| of(version, "", &["nobody"]));
    table.ask("a member twice", 3.., |table, version| {
        let (group, member) = stable(table, "left-twice", topic);
        of(version, &group, &[&member.member_id, &member.member_id])
    });
    table.ask("an instance that nobody knows", 3.., |_, version| {
        let mut request = of(version, group, &[""]);
        request.members[0].group_instance_id = Some(text("nobody"));
        request
    });
}

fn committing(table: &mut Table, topic: &str) {
    let outsider = (-1, "");
    let of = |group: &str, member: (i32, &str), topic: &str, offsets: &[(i32, i64)]| {
        commit_request(group, member, topic, offsets).with_retention_time_ms(-1)
    };
    table.ask("without members", .., |table, _| {
        of(&table.name("kept"), outsider, topic, &[(0, 5)])
    });
    let (group, member) = &stable(table, "committed", topic);
    let (generation, member) = (member.generation_id, member.member_id.as_str());
    let rows = [
        ("a member", group.as_str(), (generation, member)),
        ("a generation too old", group, (generation - 1, member)),
        ("a generation too new", group, (generation + 1, member)),
        ("a member that nobody knows", group, (generation, "nobody")),
        ("an outsider beside members", group, outsider),
        ("a group that nobody knows", "nobody", (1, "nobody")),
        ("no group", "", outsider),
    ];
    for (row, group, member) in rows {
        table.ask(row, .., |_, _| of(group, member, topic, &[(0, 5)]));
    }
    let member = (generation, member);
    type Positions<'a> = &'a [(i32, i64)];
    let rows: [(&str, &str, Positions); 6] = [
        ("an unknown topic", "nobody", &[(0, 5)]),
        ("an empty topic", "", &[(0, 5)]),
        (
            "partitions that are not there",
            topic,
            &[(0, 5), (2, 5), (-1, 5)],
        ),
        ("an offset below 0", topic, &[(0, -5)]),
        ("a partition twice", topic, &[(0, 5), (0, 6)]),
        ("no partitions", topic, &[]),
    ];
    for (row, topic, offsets) in rows {
        table.ask(row, .., |_, _| of(group, member, topic, offsets));
    }
    table.ask("no topics", .., |_, _| {
        let mut request = of(group, member, topic, &[]);
        request.topics.clear();
        request
    });
    type Change = fn(&mut OffsetCommitRequest);
    let rows: [(&str, Change); 2] = [
        ("null metadata", |it| {
            it.topics[0].partitions[0].committed_metadata = None
        }),
        ("metadata too long", |it| {
            it.topics[0].partitions[0].committed_metadata = Some(text(&"x".repeat(4097)));
        }),
    ];
    for (row, change) in rows {
        table.ask(row, .., |_, _| {
            let mut request = of(group, member, topic, &[(0, 5)]);
            change(&mut request);
            request
        });
    }
}

fn fetching(table: &mut Table, topic: &str) {
    let group = &empty(table, "fetched", topic);
    table.ask("an offset", .., |_, version| {
        fetch_request(version, group, topic, 0)
    });
    table.ask("none yet", .., |_, version| {
        fetch_request(version, group, topic, 1)
    });
    table.ask("partition 2 of 2", .., |_, version| {
        fetch_request(version, group, topic, 2)
    });
    table.ask("partition -1 of 2", .., |_, version| {
        fetch_request(version, group, topic, -1)
    });
    table.ask("an unknown topic", .., |_, version| {
        fetch_request(version, group, "nobody", 0)
    });
    table.ask("a group that nobody knows", .., |_, version| {
        fetch_request(version, "nobody", topic, 0)
    });
    table.ask("no group", .., |_, version| {
        fetch_request(version, "", topic, 0)
    });
    let of_all = |version: i16, group: &str| {
        let mut request = fetch_request(version, group, topic, 0);
        match version {
            8.. => request.groups[0].topics = None,
            _ => request.topics = None,
        }
        request
    };
    table.ask("all topics", 2.., |_, version| of_all(version, group));
    table.ask(
        "all topics of a group that nobody knows",
        2..,
        |_, version| of_all(version, "nobody"),
    );
    table.ask("no topics", .., |_, version| {
        let mut request = fetch_request(version, group, topic, 0);
        match version {
            8.. => request.groups[0].topics = Some(vec![]),
            _ => request.topics = Some(vec![]),
        }
        request
    });
    table.ask("stable offsets", 7.., |_, version| {
        fetch_request(version, group, topic, 0).with_require_stable(true)
    });
    table.ask("no groups", 8.., |_, _| OffsetFetchRequest::default());
    table.ask("a group twice", 8.., |_, version| {
        let mut request = fetch_request(version, group, topic, 0);
        request.groups.push(request.groups[0].clone());
        request
    });
    table.ask("a member that nobody knows", 9.., |_, version| {
        let mut request = fetch_request(version, group, topic, 0);
        request.groups[0].member_id = Some(text("nobody"));
        request.groups[0].member_epoch = 1;
        request
    });
}

/// The table sends the id of the topic that was deleted.
fn recreated(table: &mut Table) {
    let topic = &table.topic("recreated", 1);
    let group = &empty(table, "late", topic);
    delete_topic(&mut table.wire, topic);
    create_topic(&mut table.wire, topic, 1);
    table.ask("a former topic of this name", 10.., |_, _| {
        commit_request(group, (-1, ""), topic, &[(0, 7)])
    });
    table.ask("a former topic of this name", 9.., |_, version| {
        fetch_request(version, group, topic, 0)
    });
}

fn forgetting(table: &mut Table, topic: &str) {
    let of = |group: &str, topic: &str, partitions: &[i32]| {
        let partitions = partitions.iter();
        let partitions =
            partitions.map(|it| OffsetDeleteRequestPartition::default().with_partition_index(*it));
        let topic = OffsetDeleteRequestTopic::default()
            .with_name(name(topic))
            .with_partitions(partitions.collect());
        OffsetDeleteRequest::default()
            .with_group_id(group_id(group))
            .with_topics(vec![topic])
    };
    table.ask("an offset", .., |table, _| {
        of(&empty(table, "forgotten", topic), topic, &[0])
    });
    let group = &empty(table, "kept", topic);
    table.ask("none there", .., |_, _| of(group, topic, &[1]));
    table.ask("partitions that are not there", .., |_, _| {
        of(group, topic, &[2, -1])
    });
    table.ask("an unknown topic", .., |_, _| of(group, "nobody", &[0]));
    table.ask("a group that nobody knows", .., |_, _| {
        of("nobody", topic, &[0])
    });
    table.ask("no group", .., |_, _| of("", topic, &[0]));
    table.ask("no topics", .., |_, _| {
        OffsetDeleteRequest::default().with_group_id(group_id(group))
    });
    table.ask("a topic that is read", .., |table, _| {
        let (group, _) = stable(table, "reading", topic);
        of(&group, topic, &[0])
    });
}

fn describing(table: &mut Table, topic: &str) {
    let (group, _) = &stable(table, "described", topic);
    let idle = &empty(table, "idle", topic);
    let of = |groups: &[&str]| {
        DescribeGroupsRequest::default().with_groups(groups.iter().map(|it| group_id(it)).collect())
    };
    table.ask("a group", .., |_, _| of(&[group]));
    table.ask("a group without members", .., |_, _| of(&[idle]));
    table.ask("a group that nobody knows", .., |_, _| of(&["nobody"]));
    table.ask("no name", .., |_, _| of(&[""]));
    table.ask("a group twice", .., |_, _| of(&[idle, idle]));
    table.ask("no groups", .., |_, _| of(&[]));
    table.ask("what the client may do", 3.., |_, _| {
        of(&[idle, "nobody"]).with_include_authorized_operations(true)
    });

    let ours = || only(&["described", "idle"]);
    table.ask_seen("all groups", .., ours(), |_, _| {
        ListGroupsRequest::default()
    });
    for state in ["Stable", "Empty", "empty", "stABLE", "Sleeping", ""] {
        table.ask_seen(&format!("in state '{state}'"), 4.., ours(), |_, _| {
            ListGroupsRequest::default().with_states_filter(vec![text(state)])
        });
    }
    for kind in ["classic", "Classic", "consumer", "share", "odd", ""] {
        table.ask_seen(&format!("of type '{kind}'"), 5.., ours(), |_, _| {
            ListGroupsRequest::default().with_types_filter(vec![text(kind)])
        });
    }
}

fn deleting(table: &mut Table, topic: &str) {
    let of = |groups: &[&str]| {
        DeleteGroupsRequest::default()
            .with_groups_names(groups.iter().map(|it| group_id(it)).collect())
    };
    table.ask("a group", .., |table, _| {
        of(&[&empty(table, "doomed", topic)])
    });
    table.ask("a group with members", .., |table, _| {
        of(&[&stable(table, "alive", topic).0])
    });
    table.ask("a group that nobody knows", .., |_, _| of(&["nobody"]));
    table.ask("no name", .., |_, _| of(&[""]));
    table.ask("a group twice", .., |table, _| {
        let group = empty(table, "doomed", topic);
        of(&[&group, &group])
    });
    table.ask("no groups", .., |_, _| of(&[]));
}

use super::*;

#[test]
fn a_first_member_waits_for_others_then_leads_and_assigns() {
    let mut scene = Scene::new();
    let id = "client-00000000-0000-0000-0000-000000000001";
    let (joiner, decision) = scene.send(join("client", "", &["range", "roundrobin"]));
    let expected = Decision {
        records: vec![empty_group(&GROUP.into(), scene.now)],
        timers: vec![session(id, Some(300_000)), group_timer(joining, Some(3000))],
        ..Decision::default()
    };
    assert_eq!(decision, expected);

    let metadata = subscription("read");
    let decision = scene.timeout(joining(GROUP.into()));
    let expected = Decision {
        records: Vec::new(),
        replies: vec![(
            joiner,
            Reply::Join(Ok(Joined {
                member: id.into(),
                generation: 1,
                protocol_type: Some("consumer".into()),
                protocol: Some("range".into()),
                leader: id.into(),
                skip_assignment: false,
                members: vec![JoinedMember {
                    member: id.into(),
                    instance: None,
                    metadata: metadata.clone(),
                }],
            })),
        )],
        timers: vec![
            group_timer(joining, None),
            session(id, Some(10_000)),
            group_timer(syncing, Some(20_000)),
        ],
        ..Decision::default()
    };
    assert_eq!(decision, expected);

    scene.now = TimestampMs(2000);
    let assignment = Bytes::from_static(b"all");
    let request = sync(1, id, vec![(id.into(), assignment.clone())]);
    let (syncer, decision) = scene.send(request);
    let expected = Decision {
        records: vec![Record::Group {
            group: GROUP.into(),
            value: Some(Rc::new(GroupMetadata {
                protocol_type: Some("consumer".into()),
                generation: 1,
                protocol: Some("range".into()),
                leader: Some(id.into()),
                state_since: TimestampMs(2000),
                members: vec![MemberMetadata {
                    id: id.into(),
                    instance: None,
                    client_id: "client".into(),
                    client_host: "/127.0.0.1".into(),
                    rebalance_timeout_ms: 20_000,
                    session_timeout_ms: 10_000,
                    subscription: metadata,
                    assignment: assignment.clone(),
                }],
            })),
        }],
        replies: vec![(
            syncer,
            Reply::Sync(Ok(Assigned {
                protocol_type: Some("consumer".into()),
                protocol: Some("range".into()),
                assignment,
            })),
        )],
        timers: vec![group_timer(syncing, None), session(id, Some(10_000))],
        ..Decision::default()
    };
    assert_eq!(decision, expected);

    let (beating, decision) = scene.send(heartbeat(1, id));
    let expected = Decision {
        records: Vec::new(),
        replies: vec![(beating, Reply::Heartbeat(Ok(())))],
        timers: vec![session(id, Some(10_000))],
        ..Decision::default()
    };
    assert_eq!(decision, expected);
}

#[test]
fn newcomers_prolong_the_first_rebalance_as_far_as_their_time_allows() {
    let mut scene = Scene::new();
    scene.send(join("a", "", &["range"]));
    for (client, after_ms) in [("b", 3000), ("c", 3000), ("d", 3000)] {
        scene.send(join(client, "", &["range"]));
        let decision = scene.timeout(joining(GROUP.into()));
        assert_eq!(
            decision.timers,
            [group_timer(joining, Some(after_ms))],
            "{client}"
        );
    }
    // No member has joined since.
    assert_eq!(
        joined_members(scene.timeout(joining(GROUP.into()))).len(),
        4
    );
}

#[test]
fn a_client_without_id_gets_one_and_comes_again() {
    let mut scene = Scene::new();
    let known_ids = |member: &str, new_id: u128| {
        Request::Join(JoinRequest {
            needs_known_id: true,
            new_id: Uuid::from_u128(new_id),
            ..join_request("client", member, &["range"])
        })
    };
    let id: Text = "client-00000000-0000-0000-0000-000000000007".into();
    let (first, decision) = scene.send(known_ids("", 7));
    let refusal = JoinRefusal {
        error: GroupError::MemberIdRequired,
        member: id.clone(),
    };
    let expected = Decision {
        records: vec![empty_group(&GROUP.into(), scene.now)],
        replies: vec![(first, Reply::Join(Err(refusal)))],
        timers: vec![session(&id, Some(10_000))],
        ..Decision::default()
    };
    assert_eq!(decision, expected);
    scene.send(known_ids(&id, 8));
    let joined = joined_members(scene.timeout(joining(GROUP.into())));
    assert_eq!((joined.len(), &joined[0].member), (1, &id));

    // A pending member id that is never used expires, and the group continues without it.
    scene.sync_all(&joined);
    scene.send(known_ids("", 9));
    let lapsed: Text = "client-00000000-0000-0000-0000-000000000009".into();
    scene.send(Request::Join(JoinRequest {
        protocols: vec![Protocol {
            name: "range".into(),
            metadata: Bytes::new(),
        }],
        ..join_request("client", &id, &[])
    }));
    assert_eq!(scene.state(), Some("PreparingRebalance"));
    let decision = scene.timeout(session_timer(&lapsed));
    assert_eq!(joined_members(decision).len(), 1);
    let refusal = JoinRefusal {
        error: GroupError::UnknownMember,
        member: lapsed.clone(),
    };
    assert_eq!(
        scene.answer(known_ids(&lapsed, 10)),
        Reply::Join(Err(refusal))
    );
}

/// Expired pending member ids leave no state after the next expiry pass.
#[test]
fn a_group_that_never_had_members_expires() {
    let mut scene = Scene::new();
    scene.send(Request::Join(JoinRequest {
        needs_known_id: true,
        ..join_request("client", "", &["range"])
    }));
    assert_eq!(scene.machine.group_count(), 1);
    scene.timeout(session_timer("client-00000000-0000-0000-0000-000000000001"));
    assert_eq!(scene.state(), Some("Empty"));
    scene.handle(Event::ExpireOffsets);
    assert_eq!(scene.machine.group_count(), 0);
    assert_eq!(scene.budget.used_bytes(), 0);
}

#[test]
fn joining_a_stable_group_triggers_a_rebalance() {
    let mut scene = Scene::new();
    let ids = scene.stable(&["a", "b"]);
    scene.send(join("c", "", &["range"]));
    assert_eq!(scene.state(), Some("PreparingRebalance"));
    for id in &ids {
        assert_eq!(
            scene.answer(heartbeat(1, id)),
            Reply::Heartbeat(Err(GroupError::Rebalancing))
        );
    }
    let (_, decision) = scene.send(join("a", &ids[0], &["range"]));
    assert_eq!(decision.replies, []);
    let (_, decision) = scene.send(join("b", &ids[1], &["range"]));
    let joined = joined_members(decision);
    assert_eq!(joined.len(), 3);
    assert!(joined.iter().all(|one| one.generation == 2));
    let told: Vec<usize> = joined.iter().map(|one| one.members.len()).collect();
    assert_eq!(
        told.iter().sum::<usize>(),
        3,
        "only the leader learns of the others"
    );
    // The former generation is over.
    let reply = scene.answer(heartbeat(1, &ids[0]));
    assert_eq!(reply, Reply::Heartbeat(Err(GroupError::IllegalGeneration)));
    scene.sync_all(&joined);
}

#[test]
fn a_member_that_does_not_rejoin_in_time_is_removed() {
    let mut scene = Scene::new();
    let ids = scene.stable(&["a", "b"]);
    let (_, decision) = scene.send(join("a", &ids[0], &["range"]));
    // The leader has triggered a rebalance; the other member has the rebalance timeout to rejoin.
    assert_eq!(
        decision.timers.last(),
        Some(&group_timer(joining, Some(20_000)))
    );
    let joined = joined_members(scene.timeout(joining(GROUP.into())));
    assert_eq!(joined.len(), 1);
    let reply = scene.answer(heartbeat(2, &ids[1]));
    assert_eq!(reply, Reply::Heartbeat(Err(GroupError::UnknownMember)));
}

#[test]
fn a_member_that_does_not_sync_in_time_is_removed() {
    let mut scene = Scene::new();
    scene.send(join("a", "", &["range"]));
    scene.send(join("b", "", &["range"]));
    let joined = scene.first_generation();
    let leader = joined.iter().find(|one| one.leader == one.member).unwrap();
    scene.send(sync(1, &leader.member, Vec::new()));
    assert_eq!(scene.state(), Some("Stable"));
    scene.timeout(syncing(GROUP.into()));
    assert_eq!(scene.state(), Some("PreparingRebalance"));
    let (_, decision) = scene.send(join("a", &leader.member, &["range"]));
    assert_eq!(joined_members(decision).len(), 1);
}

#[test]
fn session_timeout_spares_members_that_await_a_response() {
    let mut scene = Scene::new();
    let ids = scene.stable(&["a", "b"]);
    scene.send(join("a", &ids[0], &["range"]));
    // The member cannot send heartbeats while its request is pending.
    assert_eq!(scene.timeout(session_timer(&ids[0])), Decision::default());
    let joined = joined_members(scene.timeout(session_timer(&ids[1])));
    assert_eq!(joined.len(), 1);
    scene.sync_all(&joined);
    let decision = scene.timeout(session_timer(&ids[0]));
    let Record::Group {
        value: Some(empty), ..
    } = &decision.records[0]
    else {
        panic!("{decision:?}");
    };
    assert_eq!((empty.generation, empty.members.len()), (3, 0));
    assert_eq!(scene.state(), Some("Empty"));
}

#[test]
fn members_leave_by_their_ids() {
    let mut scene = Scene::new();
    let ids = scene.stable(&["a", "b"]);
    let leave = |member: &str| LeavingMember {
        member: member.into(),
        instance: None,
    };
    let request = leave_group(vec![leave(&ids[0]), leave("stranger")]);
    let expected = vec![Ok(()), Err(GroupError::UnknownMember)];
    assert_eq!(scene.answer(request), Reply::Leave(Ok(expected)));
    assert_eq!(scene.state(), Some("PreparingRebalance"));
    let request = leave_group(vec![leave(&ids[1])]);
    assert_eq!(scene.answer(request), Reply::Leave(Ok(vec![Ok(())])));
    assert_eq!(scene.state(), Some("Empty"));
}

#[test]
fn the_protocol_that_all_support_and_most_prefer_is_chosen() {
    let rows: [(&[&[&str]], &str); 4] = [
        (&[&["a", "b"], &["a", "b"]], "a"),
        (&[&["a", "b"], &["b"]], "b"),
        (&[&["a", "b"], &["b", "a"], &["b", "a"]], "b"),
        (&[&["a", "b"], &["b", "a"]], "a"),
    ];
    for (members, expected) in rows {
        let mut scene = Scene::new();
        for (place, protocols) in members.iter().enumerate() {
            scene.send(join(&place.to_string(), "", protocols));
        }
        let joined = scene.first_generation();
        assert_eq!(joined.len(), members.len());
        for one in joined {
            assert_eq!(one.protocol.as_deref(), Some(expected), "{members:?}");
        }
    }
}

#[test]
fn changed_member_metadata_triggers_a_rebalance() {
    let mut scene = Scene::new();
    let ids = scene.stable(&["a", "b"]);
    let (_, decision) = scene.send(join("b", &ids[1], &["range"]));
    assert_eq!(
        joined_members(decision).len(),
        1,
        "the same words: it missed the answer"
    );
    assert_eq!(scene.state(), Some("Stable"));
    scene.send(join("b", &ids[1], &["range", "range"]));
    assert_eq!(scene.state(), Some("Stable"), "the same words, one twice");
    scene.send(join("b", &ids[1], &["range", "roundrobin"]));
    assert_eq!(scene.state(), Some("PreparingRebalance"));
}

#[test]
fn each_refusal_has_its_reason() {
    let mut scene = Scene::new();
    let ids = scene.stable(&["a"]);
    let id = &ids[0];
    let refused = |error, member: &str| {
        Reply::Join(Err(JoinRefusal {
            error,
            member: member.into(),
        }))
    };
    let with = |change: fn(&mut JoinRequest)| {
        let mut request = join_request("x", "", &["range"]);
        change(&mut request);
        Request::Join(request)
    };
    let other_protocol = |protocol: &str| {
        Request::Sync(SyncRequest {
            membership: membership(1, id),
            protocol_type: None,
            protocol: Some(protocol.into()),
            assignments: Vec::new(),
        })
    };
    let long: Text = "x".repeat(40_000).into();
    let rows = [
        (
            with(|it| it.group = "".into()),
            refused(GroupError::InvalidGroupId, ""),
        ),
        (
            with(|it| it.group = " ".into()),
            refused(GroupError::InvalidGroupId, ""),
        ),
        (
            with(|it| it.session_timeout_ms = 5999),
            refused(GroupError::InvalidSessionTimeout, ""),
        ),
        (
            with(|it| it.session_timeout_ms = 1_800_001),
            refused(GroupError::InvalidSessionTimeout, ""),
        ),
        (
            with(|it| it.protocol_type = "connect".into()),
            refused(GroupError::InconsistentProtocol, ""),
        ),
        (
            join("x", "", &["roundrobin"]),
            refused(GroupError::InconsistentProtocol, ""),
        ),
        (
            join("x", "", &[]),
            refused(GroupError::InconsistentProtocol, ""),
        ),
        (
            join("x", "stranger", &["range"]),
            refused(GroupError::UnknownMember, "stranger"),
        ),
        (
            with(|it| (it.group, it.member) = ("none".into(), "stranger".into())),
            refused(GroupError::UnknownMember, "stranger"),
        ),
        (
            with(|it| it.instance = Some("x".repeat(40_000).into())),
            refused(GroupError::TooLong, ""),
        ),
        (
            heartbeat(2, id),
            Reply::Heartbeat(Err(GroupError::IllegalGeneration)),
        ),
        (
            heartbeat(1, "stranger"),
            Reply::Heartbeat(Err(GroupError::UnknownMember)),
        ),
        (
            sync(2, id, Vec::new()),
            Reply::Sync(Err(GroupError::IllegalGeneration)),
        ),
        (
            sync(1, "stranger", Vec::new()),
            Reply::Sync(Err(GroupError::UnknownMember)),
        ),
        (
            other_protocol("roundrobin"),
            Reply::Sync(Err(GroupError::InconsistentProtocol)),
        ),
        (
            Request::Leave {
                group: long,
                members: Vec::new(),
            },
            Reply::Leave(Err(GroupError::InvalidGroupId)),
        ),
        (
            Request::DeleteGroup {
                group: GROUP.into(),
            },
            Reply::DeleteGroup(Err(GroupError::NotEmpty)),
        ),
        (
            Request::Describe {
                group: "none".into(),
            },
            Reply::Describe(Err(GroupError::UnknownGroup)),
        ),
    ];
    for (request, expected) in rows {
        let shown = format!("{request:?}").chars().take(200).collect::<String>();
        assert_eq!(scene.answer(request), expected, "{shown}");
        assert_eq!(scene.state(), Some("Stable"), "{shown}");
    }
}

#[test]
fn a_group_has_group_max_size_members() {
    let mut scene = Scene::new();
    let ids = scene.stable(&["a", "b", "c", "d"]);
    let full = |member: &str| {
        Reply::Join(Err(JoinRefusal {
            error: GroupError::GroupFull,
            member: member.into(),
        }))
    };
    assert_eq!(scene.answer(join("e", "", &["range"])), full(""));
    scene.send(join("a", &ids[0], &["range"]));
    assert_eq!(scene.state(), Some("PreparingRebalance"));
    // During a rebalance, the first four members to join are accepted.
    scene.send(join("e", "", &["range"]));
    scene.send(join("b", &ids[1], &["range"]));
    scene.send(join("c", &ids[2], &["range"]));
    let (last, decision) = scene.send(join("d", &ids[3], &["range"]));
    assert_eq!(decision.replies[0], (last, full("")));
    assert_eq!(joined_members(decision).len(), 4);
}

fn static_join(instance: &str, new_id: u128, protocols: &[&str]) -> Request {
    Request::Join(JoinRequest {
        instance: Some(instance.into()),
        new_id: Uuid::from_u128(new_id),
        needs_known_id: true,
        ..join_request("client", "", protocols)
    })
}

/// KIP-345: a restart within the session timeout causes no rebalance.
#[test]
fn a_returning_static_member_replaces_its_former_id() {
    let mut scene = Scene::new();
    scene.send(static_join("one", 1, &["range"]));
    scene.send(static_join("two", 2, &["range"]));
    let joined = scene.first_generation();
    scene.sync_all(&joined);
    let former = joined
        .iter()
        .find(|one| one.leader == one.member)
        .unwrap()
        .member
        .clone();
    assert!(former.starts_with("one-"), "{former}");

    let (_, decision) = scene.send(static_join("one", 3, &["range"]));
    assert_eq!(decision.records.len(), 1, "the log knows the new id");
    let again = joined_members(decision).remove(0);
    assert_eq!((again.generation, again.skip_assignment), (1, true));
    assert_eq!((again.members.len(), &again.leader), (2, &again.member));
    assert_eq!(scene.state(), Some("Stable"));
    let Reply::Sync(Ok(assigned)) = scene.answer(sync(1, &again.member, Vec::new())) else {
        panic!("no assignment");
    };
    assert_eq!(assigned.assignment, former.as_bytes(), "what it had before");

    let fenced = Membership {
        instance: Some("one".into()),
        ..membership(1, &former)
    };
    let reply = scene.answer(Request::Heartbeat(fenced));
    assert_eq!(reply, Reply::Heartbeat(Err(GroupError::FencedInstance)));

    // An older client would compute a new assignment if it were named the leader.
    let Request::Join(request) = static_join("one", 4, &["range"]) else {
        unreachable!()
    };
    let older = JoinRequest {
        can_skip_assignment: false,
        ..request
    };
    let (_, decision) = scene.send(Request::Join(older));
    let older = joined_members(decision).remove(0);
    assert_eq!(
        (older.skip_assignment, &older.leader),
        (false, &again.member)
    );
    assert_ne!(older.leader, older.member);

    // An absent static member stays in the group until its session expires.
    scene.send(join("x", "", &["range"]));
    let joined = joined_members(scene.timeout(joining(GROUP.into())));
    assert_eq!(joined.len(), 1);
    assert_eq!(joined[0].members.len(), 3);
}

#[test]
fn a_static_member_cannot_grow_the_group_record_past_its_limit() {
    let mut scene = Scene::with_budget(4 * GROUP_RECORD_BYTES_MAX);
    scene.send(static_join("one", 2, &["range"]));
    let joined = scene.first_generation();
    scene.sync_all(&joined);

    let (_, decision) = scene.send(oversized_join());
    assert_eq!(decision.records.len(), 0);
    let again = joined_members(decision).remove(0);
    assert_eq!(
        scene.answer(sync(2, &again.member, Vec::new())),
        Reply::Sync(Err(GroupError::GroupTooLarge))
    );

    let (_, decision) = scene.send(static_join("one", 3, &["range"]));
    scene.sync_all(&joined_members(decision));
}

#[test]
fn an_operator_removes_static_members_by_their_instance_ids() {
    let mut scene = Scene::new();
    scene.send(static_join("one", 1, &["range"]));
    let joined = joined_members(scene.timeout(joining(GROUP.into())));
    scene.sync_all(&joined);
    let leave = |instance: &str| LeavingMember {
        member: "".into(),
        instance: Some(instance.into()),
    };
    let request = leave_group(vec![leave("two"), leave("one")]);
    let expected = vec![Err(GroupError::UnknownMember), Ok(())];
    assert_eq!(scene.answer(request), Reply::Leave(Ok(expected)));
    assert_eq!(scene.state(), Some("Empty"));
}

#[test]
fn members_go_on_after_a_restart_of_the_broker() {
    let mut scene = Scene::new();
    let ids = scene.stable(&["a", "b"]);
    let described = scene.answer(Request::Describe {
        group: GROUP.into(),
    });
    let decision = scene.restart();
    let mut expected = vec![
        session(&ids[0], Some(10_000)),
        session(&ids[1], Some(10_000)),
    ];
    expected.sort_by(|a, b| a.timer.cmp(&b.timer));
    assert_eq!(
        decision,
        Decision {
            timers: expected,
            ..Decision::default()
        }
    );
    assert_eq!(
        scene.answer(Request::Describe {
            group: GROUP.into()
        }),
        described
    );
    assert_eq!(
        scene.answer(heartbeat(1, &ids[0])),
        Reply::Heartbeat(Ok(()))
    );
    let Reply::Sync(Ok(assigned)) = scene.answer(sync(1, &ids[1], Vec::new())) else {
        panic!("no assignment");
    };
    assert_eq!(assigned.assignment, ids[1].as_bytes());
}

#[test]
fn a_retry_completes_the_former_pending_request() {
    let mut scene = Scene::new();
    let ids = scene.stable(&["a", "b"]);
    let (first, decision) = scene.send(join("a", &ids[0], &["range"]));
    assert_eq!(decision.replies, []);
    let (_, decision) = scene.send(join("a", &ids[0], &["range"]));
    let refusal = JoinRefusal {
        error: GroupError::Rebalancing,
        member: ids[0].clone(),
    };
    assert_eq!(decision.replies, [(first, Reply::Join(Err(refusal)))]);
}

#[test]
fn a_group_goes_on_when_others_took_all_memory() {
    let mut scene = Scene::new();
    let ids = scene.stable(&["a"]);
    let mut rest = Charge::new(&scene.budget);
    rest.set((1 << 20) - scene.budget.used_bytes());
    let (_, decision) = scene.send(join("a", &ids[0], &["range"]));
    let joined = joined_members(decision);
    assert_eq!(joined.len(), 1);
    scene.sync_all(&joined);
    assert_eq!(scene.state(), Some("Stable"));
}

#[test]
fn pending_member_ids_count_until_they_expire() {
    let mut scene = Scene::new();
    let before = scene.budget.used_bytes();
    let mut request = join_request("a", "", &["range"]);
    request.needs_known_id = true;
    let mut ids = Vec::new();
    for number in 0..10 {
        request.new_id = Uuid::from_u128(number);
        match scene.answer(Request::Join(request.clone())) {
            Reply::Join(Err(refusal)) => ids.push(refusal.member),
            other => panic!("{other:?}"),
        }
    }
    assert!(scene.budget.used_bytes() > before + 10 * 200);
    for member in ids {
        let group = GROUP.into();
        scene.timeout(Timer::Session { group, member });
    }
    let empty_bytes = Group::OVERHEAD_BYTES + GROUP.len();
    assert_eq!(scene.budget.used_bytes(), before + empty_bytes);
}

#[test]
fn groups_of_refused_joins_stay_within_the_budget() {
    let mut scene = Scene::with_budget(10_000);
    for number in 0..100 {
        scene.send(Request::Join(JoinRequest {
            group: format!("group-{number}").into(),
            ..join_request("a", "", &[])
        }));
    }
    assert!((1..=10_000).contains(&scene.budget.used_bytes()));
}

#[test]
fn beyond_the_memory_budget_new_members_get_a_retriable_error() {
    let mut scene = Scene::new();
    let ids = scene.stable(&["a"]);
    let large = |member: &str| {
        Request::Join(JoinRequest {
            protocols: vec![Protocol {
                name: "range".into(),
                metadata: vec![0; 2 << 20].into(),
            }],
            ..join_request("x", member, &[])
        })
    };
    for member in ["", &ids[0]] {
        let refusal = JoinRefusal {
            error: GroupError::NotAvailable,
            member: member.into(),
        };
        assert_eq!(scene.answer(large(member)), Reply::Join(Err(refusal)));
    }
    let large = sync(1, &ids[0], vec![(ids[0].clone(), vec![0; 2 << 20].into())]);
    assert_eq!(
        scene.answer(large),
        Reply::Sync(Err(GroupError::NotAvailable))
    );
    assert_eq!(
        scene.answer(heartbeat(1, &ids[0])),
        Reply::Heartbeat(Ok(()))
    );
}

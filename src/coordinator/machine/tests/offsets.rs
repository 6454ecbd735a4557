use super::*;
use crate::messages::FetchedTopic;

pub fn to_commit(topic: &str, partition: i32, offset: i64, metadata: &str) -> OffsetToCommit {
    OffsetToCommit {
        topic: topic.into(),
        partition,
        offset,
        leader_epoch: 4,
        metadata: metadata.into(),
    }
}

pub fn commit(generation: i32, member: &str, offsets: Vec<OffsetToCommit>) -> Request {
    Request::CommitOffsets(CommitRequest::plain(
        membership(generation, member),
        offsets,
    ))
}

pub fn fetch(topics: Option<&[(&str, &[i32])]>) -> Request {
    let one = |(topic, partitions): &(&str, &[i32])| TopicPartitions {
        topic: (*topic).into(),
        partitions: partitions.to_vec(),
    };
    Request::FetchOffsets {
        group: GROUP.into(),
        member: None,
        topics: topics.map(|topics| topics.iter().map(one).collect()),
        must_be_stable: false,
    }
}

/// The topic, partition and offset of all committed offsets.
pub fn committed(scene: &mut Scene) -> Vec<(String, i32, i64)> {
    let Reply::FetchOffsets(Ok(topics)) = scene.answer(fetch(None)) else {
        panic!("no offsets");
    };
    let mut all = Vec::new();
    for FetchedTopic { topic, partitions } in topics {
        for (partition, offset) in partitions {
            all.push((
                topic.to_string(),
                partition,
                offset.unwrap().expect("committed").offset.0,
            ));
        }
    }
    all
}

pub fn ok() -> Reply {
    Reply::CommitOffsets(Ok(vec![Ok(())]))
}

#[test]
fn an_offset_is_returned_with_all_its_committed_fields() {
    let mut scene = Scene::new();
    let offsets = vec![
        to_commit("t", 1, 10, "metadata"),
        to_commit("t", 2, 11, "too long!"),
    ];
    let (from, decision) = scene.send(commit(-1, "", offsets));
    let value = CommittedOffset {
        offset: Offset(10),
        leader_epoch: LeaderEpoch(4),
        metadata: "metadata".into(),
        committed_at: TimestampMs(1000),
        expires_at: None,
    };
    let expected = Decision {
        records: vec![Record::Offset {
            group: GROUP.into(),
            topic: "t".into(),
            topic_id: None,
            partition: 1,
            value: Some(value.clone()),
            transaction: None,
        }],
        replies: vec![(
            from,
            Reply::CommitOffsets(Ok(vec![Ok(()), Err(GroupError::MetadataTooLarge)])),
        )],
        timers: Vec::new(),
        ..Decision::default()
    };
    assert_eq!(decision, expected);
    let expected = |topic: &str, partitions: Vec<_>| FetchedTopic {
        topic: topic.into(),
        partitions,
    };
    assert_eq!(
        scene.answer(fetch(Some(&[("t", &[0, 1]), ("u", &[0])]))),
        Reply::FetchOffsets(Ok(vec![
            expected("t", vec![(0, Ok(None)), (1, Ok(Some(value)))]),
            expected("u", vec![(0, Ok(None))]),
        ]))
    );
    scene.restart();
    assert_eq!(committed(&mut scene), [("t".to_owned(), 1, 10)]);
}

#[test]
fn only_members_of_the_generation_commit_to_a_group_with_members() {
    let mut scene = Scene::new();
    let one = || vec![to_commit("read", 0, 1, "")];
    let unknown = Reply::CommitOffsets(Err(GroupError::UnknownGroup));
    assert_eq!(scene.answer(commit(1, "stranger", one())), unknown);
    assert_eq!(scene.answer(commit(-1, "", one())), ok());
    let ids = scene.stable(&["a", "b"]);
    let rows = [
        (commit(1, &ids[0], one()), ok()),
        (
            commit(2, &ids[0], one()),
            Reply::CommitOffsets(Err(GroupError::IllegalGeneration)),
        ),
        (
            commit(-1, "", one()),
            Reply::CommitOffsets(Err(GroupError::UnknownMember)),
        ),
        (
            commit(1, "stranger", one()),
            Reply::CommitOffsets(Err(GroupError::UnknownMember)),
        ),
    ];
    for (request, expected) in rows {
        assert_eq!(scene.answer(request.clone()), expected, "{request:?}");
    }
    // A member may commit while the group prepares a rebalance, but not while it awaits the next assignment.
    scene.send(join("a", &ids[0], &["range"]));
    assert_eq!(scene.answer(commit(1, &ids[1], one())), ok());
    scene.send(join("b", &ids[1], &["range"]));
    assert_eq!(scene.state(), Some("CompletingRebalance"));
    let early = Reply::CommitOffsets(Err(GroupError::Rebalancing));
    assert_eq!(scene.answer(commit(2, &ids[1], one())), early);
}

#[test]
fn a_commit_shows_that_its_member_is_alive() {
    let mut scene = Scene::new();
    let ids = scene.stable(&["a"]);
    let (_, decision) = scene.send(commit(1, &ids[0], vec![to_commit("read", 0, 1, "")]));
    assert_eq!(decision.timers, [session(&ids[0], Some(10_000))]);
}

pub fn delete(topic: &str, partitions: &[i32]) -> Request {
    Request::DeleteOffsets {
        group: GROUP.into(),
        topics: vec![TopicPartitions {
            topic: topic.into(),
            partitions: partitions.to_vec(),
        }],
    }
}

#[test]
fn offsets_are_deleted_but_for_topics_that_members_read() {
    let mut scene = Scene::new();
    let unknown = Reply::DeleteOffsets(Err(GroupError::UnknownGroup));
    assert_eq!(scene.answer(delete("t", &[0])), unknown);
    let offsets = vec![to_commit("other", 0, 1, ""), to_commit("read", 0, 1, "")];
    scene.send(commit(-1, "", offsets));
    scene.stable(&["a"]);
    let (_, decision) = scene.send(delete("other", &[0, 7]));
    assert_eq!(decision.records.len(), 1);
    assert_eq!(
        decision.replies[0].1,
        Reply::DeleteOffsets(Ok(vec![Ok(()), Ok(())]))
    );
    let subscribed = Reply::DeleteOffsets(Ok(vec![Err(GroupError::Subscribed)]));
    assert_eq!(scene.answer(delete("read", &[0])), subscribed);
    assert_eq!(committed(&mut scene), [("read".to_owned(), 0, 1)]);
}

#[test]
fn a_deleted_group_does_not_come_back() {
    let mut scene = Scene::new();
    let ids = scene.stable(&["a"]);
    scene.send(commit(1, &ids[0], vec![to_commit("read", 0, 1, "")]));
    let members = vec![LeavingMember {
        member: ids[0].clone(),
        instance: None,
    }];
    scene.send(leave_group(members));
    assert_eq!(
        scene.answer(Request::DeleteGroup {
            group: GROUP.into()
        }),
        Reply::DeleteGroup(Ok(()))
    );
    assert_eq!(scene.machine.group_count(), 0);
    assert_eq!(scene.budget.used_bytes(), 0);
    scene.restart();
    assert_eq!(scene.machine.group_count(), 0);
    let reply = scene.answer(Request::DeleteGroup {
        group: GROUP.into(),
    });
    assert_eq!(reply, Reply::DeleteGroup(Err(GroupError::UnknownGroup)));
}

#[test]
fn offsets_of_a_deleted_topic_are_gone() {
    let mut scene = Scene::new();
    scene.send(commit(
        -1,
        "",
        vec![to_commit("t", 0, 1, ""), to_commit("u", 0, 1, "")],
    ));
    let decision = scene.handle(Event::TopicsDeleted(vec!["t".into()]));
    assert_eq!(decision.records.len(), 1);
    assert_eq!(committed(&mut scene), [("u".to_owned(), 0, 1)]);
}

#[test]
fn offsets_expire_when_unused_for_the_retention_time() {
    const RETENTION_MS: i64 = 1_000_000;
    // A group that never had members: the last commit counts.
    let mut scene = Scene::new();
    scene.send(commit(-1, "", vec![to_commit("t", 0, 1, "")]));
    scene.now = TimestampMs(1000 + RETENTION_MS - 1);
    scene.send(commit(-1, "", vec![to_commit("t", 1, 1, "")]));
    assert_eq!(scene.handle(Event::ExpireOffsets), Decision::default());
    scene.now.0 += 1;
    scene.handle(Event::ExpireOffsets);
    assert_eq!(committed(&mut scene), [("t".to_owned(), 1, 1)]);

    // With members: offsets of subscribed topics stay, and the others expire by their last commit.
    let mut scene = Scene::new();
    scene.send(commit(
        -1,
        "",
        vec![to_commit("read", 0, 1, ""), to_commit("left", 0, 1, "")],
    ));
    let ids = scene.stable(&["a"]);
    scene.now.0 += 10 * RETENTION_MS;
    scene.handle(Event::ExpireOffsets);
    assert_eq!(committed(&mut scene), [("read".to_owned(), 0, 1)]);
    // Once the group is empty, retention counts from then on. The group is deleted with its offsets.
    let members = vec![LeavingMember {
        member: ids[0].clone(),
        instance: None,
    }];
    scene.send(leave_group(members));
    scene.now.0 += RETENTION_MS - 1;
    scene.restart();
    assert_eq!(scene.handle(Event::ExpireOffsets), Decision::default());
    scene.now.0 += 1;
    assert_eq!(scene.handle(Event::ExpireOffsets).records.len(), 2);
    assert_eq!(scene.machine.group_count(), 0);
}

#[test]
fn offsets_expire_by_the_clusters_retention_time_instead_of_the_nodes() {
    const CLUSTER_MS: i64 = 5_000_000;
    struct OfCluster;
    impl GroupConfigs for OfCluster {
        fn settings(&self, _: &str) -> Option<GroupSettings> {
            None
        }

        fn assignment_interval(&self, _: &str, _: GroupKind) -> Duration {
            Duration::ZERO
        }

        fn offsets_retention_ms(&self) -> Option<i64> {
            Some(CLUSTER_MS)
        }
    }
    let mut scene = Scene::new();
    scene.machine.set_configs(Rc::new(OfCluster));
    scene.send(commit(-1, "", vec![to_commit("t", 0, 1, "")]));
    scene.now.0 += CLUSTER_MS - 1;
    assert_eq!(scene.handle(Event::ExpireOffsets), Decision::default());
    scene.now.0 += 1;
    scene.handle(Event::ExpireOffsets);
    assert_eq!(scene.machine.group_count(), 0);
}

#[test]
fn a_client_may_say_how_long_to_keep_its_offsets() {
    let mut scene = Scene::new();
    scene.send(Request::CommitOffsets(CommitRequest {
        retention_ms: Some(50),
        ..CommitRequest::plain(membership(-1, ""), vec![to_commit("t", 0, 1, "")])
    }));
    scene.restart();
    scene.now.0 += 49;
    assert_eq!(scene.handle(Event::ExpireOffsets), Decision::default());
    scene.now.0 += 1;
    assert_eq!(scene.handle(Event::ExpireOffsets).records.len(), 1);
}

#[test]
fn beyond_the_memory_budget_only_known_offsets_move_on() {
    let mut scene = Scene::new();
    let all: Vec<_> = (0..5000)
        .map(|partition| to_commit("t", partition, 1, ""))
        .collect();
    assert!(matches!(
        scene.answer(commit(-1, "", all)),
        Reply::CommitOffsets(Ok(_))
    ));
    let more: Vec<_> = (5000..8000)
        .map(|partition| to_commit("t", partition, 1, ""))
        .collect();
    let refused = Reply::CommitOffsets(Err(GroupError::NotAvailable));
    assert_eq!(scene.answer(commit(-1, "", more)), refused);
    assert_eq!(
        scene.answer(commit(-1, "", vec![to_commit("t", 0, 2, "")])),
        ok()
    );
}

//! The consumer protocol: individual rules, then members that act randomly.

use std::sync::Arc;

use proptest::prelude::*;

use super::offsets::to_commit;
use super::static_members::{FIRST, Said};
use super::*;
use crate::consumer::{ConsumerRecord, Partitions};
use crate::embedded::{NamedPartitions, decode_assignment, encode_assignment};
use crate::membership::{AnyGroup, Topic};
use crate::messages::{ConsumerHeartbeat, ConsumerHeartbeatResponse, GroupKind};
use ringmain_base::TopicId;
use ringmain_base::testing::sized;

mod costs;

const AWAY: i32 = -2;
const LEAVES: i32 = -1;

/// Topics by name, with their partition counts. A topic's id is derived from its name.
#[derive(Clone, Default)]
pub(super) struct Known {
    version: i64,
    topics: BTreeMap<Text, i32>,
}

impl Known {
    pub fn of(topics: &[(&str, i32)]) -> Self {
        let topics = topics
            .iter()
            .map(|(name, count)| (Text::from(*name), *count));
        Self {
            version: 1,
            topics: topics.collect(),
        }
    }

    pub fn set(&mut self, name: &str, partition_count: i32) {
        self.topics.insert(name.into(), partition_count);
        self.version += 1;
    }
}

impl Topics for Known {
    fn version(&self) -> i64 {
        self.version
    }

    fn find(&self, name: &str) -> Option<Topic> {
        let partition_count = *self.topics.get(name)?;
        Some(Topic {
            id: id_of(name),
            partition_count,
        })
    }

    fn names(&self) -> Box<dyn Iterator<Item = &Text> + '_> {
        Box::new(self.topics.keys())
    }

    fn name_of(&self, id: TopicId) -> Option<Text> {
        self.topics.keys().find(|name| id_of(name) == id).cloned()
    }
}

/// The assignment interval of all groups, in milliseconds.
pub(super) struct Interval(pub u64);

impl GroupConfigs for Interval {
    fn settings(&self, _: &str) -> Option<GroupSettings> {
        None
    }

    fn assignment_interval(&self, _: &str, _: GroupKind) -> Duration {
        Duration::from_millis(self.0)
    }
}

fn id_of(name: &str) -> TopicId {
    let number = name
        .bytes()
        .fold(7, |sum: u128, byte| sum * 257 + u128::from(byte));
    TopicId(Uuid::from_u128(number))
}

fn partitions(topic: &str, partitions: impl IntoIterator<Item = i32>) -> Partitions {
    let partitions = partitions.into_iter();
    partitions
        .map(|partition| (id_of(topic), partition))
        .collect()
}

fn scene(topics: &[(&str, i32)]) -> Scene {
    let mut scene = Scene::new();
    scene.machine.set_topics(Arc::new(Known::of(topics)));
    scene
}

/// A heartbeat without changes.
fn beat(member: &str, epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        membership: membership(epoch, member),
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        rack: None,
        rebalance_timeout_ms: None,
        topics: None,
        pattern: None,
        assignor: None,
        owned: None,
    }
}

/// A full heartbeat, with the subscribed topics and the owned partitions.
fn full(member: &str, epoch: i32, topics: &[&str], owned: &Partitions) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        rebalance_timeout_ms: Some(20_000),
        topics: Some(topics.iter().map(|topic| Text::from(*topic)).collect()),
        owned: Some(owned.clone()),
        ..beat(member, epoch)
    }
}

fn joining_one(member: &str, topics: &[&str]) -> ConsumerHeartbeat {
    full(member, 0, topics, &Partitions::default())
}

fn with_instance(request: ConsumerHeartbeat, instance: &str) -> ConsumerHeartbeat {
    let membership = Membership {
        instance: Some(instance.into()),
        ..request.membership
    };
    ConsumerHeartbeat {
        membership,
        ..request
    }
}

impl Scene {
    fn beat(
        &mut self,
        request: ConsumerHeartbeat,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        match self.answer(Request::ConsumerHeartbeat(Box::new(request))) {
            Reply::ConsumerHeartbeat(outcome) => outcome,
            other => panic!("{other:?}"),
        }
    }

    /// The member's epoch and new assignment.
    fn told(&mut self, request: ConsumerHeartbeat) -> (i32, Option<Partitions>) {
        let beat = self.beat(request).expect("a beat");
        (beat.epoch, beat.assignment)
    }
}

#[test]
fn partitions_go_from_one_member_to_another_only_after_they_were_given_up() {
    let mut scene = scene(&[("t", 4)]);
    let all = partitions("t", 0..4);
    assert_eq!(scene.told(joining_one("a", &["t"])), (2, Some(all.clone())));
    assert_eq!(scene.state(), Some("Stable"));
    // The second member has to wait.
    assert_eq!(
        scene.told(joining_one("b", &["t"])),
        (3, Some(Partitions::default()))
    );
    assert_eq!(scene.state(), Some("Reconciling"));
    let (epoch, kept) = scene.told(beat("a", 2));
    let kept = kept.expect("fewer partitions");
    assert_eq!((epoch, kept.len()), (2, 2));
    // The first member owns all partitions until it confirms the revocation.
    assert_eq!(scene.told(beat("a", 2)), (2, None));
    assert_eq!(scene.told(beat("b", 3)), (3, None));
    let confirmed = ConsumerHeartbeat {
        owned: Some(kept.clone()),
        ..beat("a", 2)
    };
    assert_eq!(scene.told(confirmed), (3, None));
    let rest = all.filter(|topic, it| !kept.contains(topic, it));
    assert_eq!(scene.told(beat("b", 3)), (3, Some(rest)));
    assert_eq!(scene.state(), Some("Stable"));
}

#[test]
fn epochs_fence_members_and_their_commits() {
    let mut scene = scene(&[("t", 2)]);
    scene.told(joining_one("a", &["t"]));
    scene.told(joining_one("b", &["t"]));
    let has = partitions("t", 0..1);
    scene.told(beat("a", 2));
    assert_eq!(
        scene.told(full("a", 2, &["t"], &has)),
        (3, Some(has.clone()))
    );
    // A response may have been lost. A member that sends its previous epoch, and owns no extra partitions, gets a full
    // response again.
    assert_eq!(scene.told(full("a", 2, &["t"], &has)), (3, Some(has)));
    let too_much = full("a", 2, &["t"], &partitions("t", 0..2));
    for (request, error) in [
        (beat("a", 2), GroupError::FencedMemberEpoch),
        (too_much, GroupError::FencedMemberEpoch),
        (beat("a", 4), GroupError::FencedMemberEpoch),
        (beat("c", 2), GroupError::UnknownMember),
        (beat("c", LEAVES), GroupError::UnknownMember),
    ] {
        assert_eq!(scene.beat(request.clone()), Err(error), "{request:?}");
    }
    for (member, epoch, expected) in [
        ("a", 3, Ok(vec![Ok(())])),
        ("a", 2, Ok(vec![Ok(())])),
        ("a", 4, Err(GroupError::StaleMemberEpoch)),
        ("b", 2, Err(GroupError::StaleMemberEpoch)),
        ("c", 3, Err(GroupError::UnknownMember)),
        ("", -1, Err(GroupError::UnknownMember)),
    ] {
        let commit = Request::CommitOffsets(CommitRequest::plain(
            membership(epoch, member),
            vec![OffsetToCommit::plain("t", 0, 1)],
        ));
        assert_eq!(
            scene.answer(commit),
            Reply::CommitOffsets(expected),
            "{member} {epoch}"
        );
    }
}

#[test]
fn an_earlier_epoch_commits_what_the_member_has_had_ever_since() {
    let topics = [("t", 2), ("other", 1)];
    let mut scene = scene(&topics);
    let commits = |scene: &mut Scene, epoch, partitions: &[i32]| {
        let offsets = partitions
            .iter()
            .map(|it| OffsetToCommit::plain("t", *it, 1));
        let commit = CommitRequest::plain(membership(epoch, "a"), offsets.collect());
        match scene.answer(Request::CommitOffsets(commit)) {
            Reply::CommitOffsets(Ok(_)) => true,
            Reply::CommitOffsets(Err(GroupError::StaleMemberEpoch)) => false,
            other => panic!("{other:?}"),
        }
    };
    scene.told(joining_one("a", &["t"]));
    scene.told(joining_one("b", &["other"]));
    assert_eq!(scene.told(beat("a", 2)), (3, None));
    scene.told(joining_one("c", &["t"]));
    let kept = partitions("t", [0]);
    assert_eq!(scene.told(beat("a", 3)), (3, Some(kept.clone())));
    assert!(commits(&mut scene, 2, &[0, 1]), "not given up yet");
    scene.told(full("a", 3, &["t"], &kept));
    assert!(!commits(&mut scene, 3, &[1]), "given up");
    scene.told(beat("c", LEAVES));
    assert_eq!(scene.told(beat("a", 4)), (5, Some(partitions("t", 0..2))));

    // The coordinator that loads a rewritten log sees only the last record of each member.
    type Encode = fn(&GroupCoordinator, &Record) -> (Bytes, Option<Bytes>);
    let reload = |scene: &mut Scene, encode: Encode| {
        let mut loaded = GroupCoordinator::new(Rc::new(settings()), Rc::clone(&scene.budget));
        loaded.set_topics(Arc::new(Known::of(&topics)));
        for record in all_records(&scene.machine) {
            let (key, value) = encode(&scene.machine, &record);
            loaded.load(&key, value.as_deref(), None).unwrap();
        }
        scene.machine = loaded;
    };
    for loads in 0..3 {
        for (epoch, partitions, expected) in [
            (1, vec![0], false),
            (2, vec![0], true),
            (4, vec![1], false),
            (4, vec![0, 1], false),
            (5, vec![0, 1], true),
            (6, vec![0], false),
        ] {
            let is_accepted = commits(&mut scene, epoch, &partitions);
            assert_eq!(
                is_accepted, expected,
                "{epoch} {partitions:?} after {loads} loads"
            );
        }
        reload(&mut scene, GroupCoordinator::encode);
    }
    // Earlier releases stored no assignment epochs.
    reload(&mut scene, |_, record| record.encode());
    assert!(!commits(&mut scene, 4, &[0]));
    assert!(commits(&mut scene, 5, &[0]));
}

/// Sends a member's full heartbeat, and applies the assignment at once.
fn beat_and_obey(machine: &mut GroupCoordinator, client: &mut Client) {
    let request = full(&client.id, client.epoch, &["t"], &client.has);
    let event = Event::Request {
        from: caller(1),
        request: Request::ConsumerHeartbeat(Box::new(request)),
    };
    let decision = machine.decide(TimestampMs(1), machine.age, event, Origin::Client);
    decision
        .records
        .iter()
        .for_each(|record| machine.replay(record));
    let Some((_, Reply::ConsumerHeartbeat(Ok(beat)))) = decision.replies.first() else {
        panic!("{:?}", decision.replies);
    };
    client.epoch = beat.epoch;
    client.has = beat.assignment.clone().expect("it asked for all");
}

#[test]
fn one_more_member_of_a_hundred_has_its_partitions_within_two_heartbeats() {
    const PARTITIONS: i32 = 1000;
    let mut settings = settings();
    settings.consumer.members_max = 101;
    let mut machine = GroupCoordinator::new(Rc::new(settings), MemoryBudget::new(64 << 20));
    machine.set_topics(Arc::new(Known::of(&[("t", PARTITIONS)])));
    let client = |number: usize| Client {
        id: format!("c{number:03}"),
        ..Client::default()
    };
    let mut clients: Vec<Client> = (0..100).map(client).collect();
    for _ in 0..4 {
        for client in &mut clients {
            beat_and_obey(&mut machine, client);
        }
    }
    let before = clients.clone();
    assert!(before.iter().all(|client| client.has.len() == 10));
    let mut newcomer = client(100);
    beat_and_obey(&mut machine, &mut newcomer);
    for _ in 0..2 {
        for client in clients.iter_mut().chain([&mut newcomer]) {
            beat_and_obey(&mut machine, client);
        }
    }
    assert!((9..=10).contains(&newcomer.has.len()));
    let left: usize = clients.iter().map(|client| client.has.len()).sum();
    assert_eq!(left + newcomer.has.len(), PARTITIONS as usize);
    for (client, before) in clients.iter().zip(&before) {
        assert!(client.has.is_subset_of(&before.has), "{}", client.id);
    }
}

#[test]
fn offsets_of_members_in_transactions() {
    let mut scene = scene(&[("t", 1)]);
    scene.told(joining_one("a", &["t"]));
    let offset = || offsets::to_commit("t", 0, 2, "");
    let commit = |scene: &mut Scene, epoch| {
        let request = |verification| {
            let producer = transactions::producer(7);
            transactions::commit_as(membership(epoch, "a"), producer, verification, offset())
        };
        match scene.answer(request(None)) {
            Reply::VerifyTransaction(it) => scene.answer(request(Some(it))),
            reply => reply,
        }
    };
    let refused = commit(&mut scene, 1);
    assert!(
        matches!(refused, Reply::CommitOffsets(Err(_))),
        "{refused:?}"
    );
    assert_eq!(commit(&mut scene, 2), offsets::ok());
    // A member for another topic raises the epoch while the producer still has the former epoch.
    scene.told(joining_one("b", &["other"]));
    assert_eq!(scene.told(beat("a", 2)), (3, None));
    assert_eq!(commit(&mut scene, 2), offsets::ok());
    scene.told(beat("a", LEAVES));
    // Offsets that a transaction may still commit do not expire.
    let expired = |scene: &mut Scene| {
        scene.now.0 += 10_000_000;
        let records = scene.handle(Event::ExpireOffsets).records;
        let mut records = records.iter();
        records.any(|record| matches!(record, Record::Offset { value: None, .. }))
    };
    assert!(!expired(&mut scene));
    scene.end(transactions::producer(7), TransactionResult::Commit);
    assert!(expired(&mut scene));
}

#[test]
fn a_static_member_comes_back_to_its_partitions() {
    let mut scene = scene(&[("t", 2)]);
    scene.told(with_instance(joining_one("a", &["t"]), "one"));
    scene.told(with_instance(joining_one("b", &["t"]), "two"));
    scene.told(beat("a", 2));
    let kept = partitions("t", 0..1);
    scene.told(with_instance(full("a", 2, &["t"], &kept), "one"));
    scene.told(beat("b", 3));
    let again = |id| with_instance(joining_one(id, &["t"]), "one");
    assert_eq!(scene.beat(again("a2")), Err(GroupError::UnreleasedInstance));
    assert_eq!(
        scene.told(with_instance(beat("a", AWAY), "one")),
        (AWAY, None)
    );
    assert_eq!(scene.told(again("a2")), (3, Some(kept)));
    let former = with_instance(beat("a", 3), "one");
    assert_eq!(scene.beat(former), Err(GroupError::FencedInstance));
    assert_eq!(
        scene.told(beat("b", 3)),
        (3, None),
        "nothing changed for others"
    );
}

#[test]
fn a_static_member_comes_back_with_only_its_new_subscription() {
    let mut scene = scene(&[("t", 1), ("u", 1), ("v", 1)]);
    let by_pattern = ConsumerHeartbeat {
        topics: None,
        pattern: Some("v.*".into()),
        ..joining_one("c", &[])
    };
    let runs = [
        (joining_one("a", &["t"]), &["t"][..]),
        (joining_one("b", &["t", "u"]), &["t", "u"]),
        (by_pattern, &["v"]),
        (joining_one("d", &["u"]), &["u"]),
    ];
    for (request, topics) in runs {
        let id = request.membership.member.clone();
        let (_, assigned) = scene.told(with_instance(request, "one"));
        let expected = topics.iter().map(|topic| (id_of(topic), 0)).collect();
        assert_eq!(assigned, Some(expected), "{id}");
        scene.told(with_instance(beat(&id, AWAY), "one"));
    }
}

#[test]
fn a_classic_static_member_of_a_mixed_group_comes_back_with_another_topic_and_assignor() {
    let mut scene = scene(&[("t", 1), ("u", 1), ("v", 1)]);
    scene.told(joining_one("newer", &["t"]));
    let mut run = |said: Said, new_id| {
        let Reply::Join(Ok(joined)) = scene.answer(Request::Join(said.join("one", new_id))) else {
            panic!("{said:?} is refused");
        };
        let Reply::Sync(Ok(assigned)) = scene.answer(Request::Sync(SyncRequest {
            membership: membership(joined.generation, &joined.member),
            protocol_type: None,
            protocol: None,
            assignments: Vec::new(),
        })) else {
            panic!("{said:?} gets no assignment");
        };
        let topics = crate::embedded::assigned_topics(&assigned.assignment);
        (joined.generation, topics.count())
    };
    let first = FIRST.with_topics(&["u"]);
    assert_eq!(run(first, 1), (3, 1));
    assert_eq!(run(Said { run: 2, ..first }, 2), (3, 1));
    let changed = Said {
        assignor: "sticky",
        ..first.with_topics(&["u", "v"])
    };
    assert_eq!(run(changed, 3), (4, 2));
}

#[test]
fn members_that_miss_heartbeats_or_do_not_revoke_are_removed() {
    let mut scene = scene(&[("t", 2)]);
    scene.told(joining_one("a", &["t"]));
    scene.told(joining_one("b", &["t"]));
    let (_, decision) = scene.send(Request::ConsumerHeartbeat(Box::new(beat("a", 2))));
    let revocation = |member: &str| Timer::Step {
        group: GROUP.into(),
        member: member.into(),
    };
    let expected = [
        TimerChange {
            timer: revocation("a"),
            after_ms: Some(20_000),
        },
        session("a", Some(45_000)),
    ];
    assert_eq!(decision.timers, expected);
    scene.timeout(revocation("b"));
    scene.timeout(revocation("a"));
    assert_eq!(scene.beat(beat("a", 2)), Err(GroupError::UnknownMember));
    assert_eq!(scene.told(beat("b", 3)), (4, Some(partitions("t", 0..2))));
    scene.timeout(session_timer("b"));
    assert_eq!(scene.state(), Some("Empty"));
}

#[test]
fn topics_by_name_and_by_pattern_are_followed() {
    let mut scene = scene(&[("logs-a", 1), ("other", 1)]);
    let by_pattern = |pattern: &str| ConsumerHeartbeat {
        pattern: Some(pattern.into()),
        ..joining_one("a", &[])
    };
    let refused = scene.beat(by_pattern("logs-(")).unwrap_err();
    assert_eq!(refused, GroupError::InvalidPattern);
    assert_eq!(
        scene.state(),
        None,
        "a refused member leaves no group behind"
    );
    let (epoch, assigned) = scene.told(by_pattern("logs-.*"));
    assert_eq!((epoch, assigned), (2, Some(partitions("logs-a", [0]))));
    let mut known = Known::of(&[("logs-a", 2), ("logs-b", 1), ("other", 1), ("my-logs-c", 1)]);
    known.version = 2;
    scene.machine.set_topics(Arc::new(known.clone()));
    scene.now.0 += 10_000;
    let mut both = partitions("logs-a", 0..2);
    both.extend(partitions("logs-b", [0]).iter());
    assert_eq!(scene.told(beat("a", 2)), (3, Some(both)));
    // An unrelated topic does not affect the group.
    known.set("other", 5);
    scene.machine.set_topics(Arc::new(known));
    scene.now.0 += 10_000;
    assert_eq!(scene.told(beat("a", 3)), (3, None));
    let none = ConsumerHeartbeat {
        pattern: Some("".into()),
        ..beat("a", 3)
    };
    let (epoch, left) = scene.told(none);
    assert_eq!((epoch, left), (3, Some(Partitions::default())));
}

#[test]
fn a_pattern_yields_each_member_only_what_it_may_describe() {
    use crate::consumer::TopicRights;
    let mut scene = scene(&[("open", 2), ("secret", 2)]);
    let nothing = Partitions::default();
    let is_granted = std::rc::Rc::new(std::cell::Cell::new(true));
    let mut told = |member: &str, epoch, owned: &Partitions, version| {
        let mut known = Known::of(&[("open", 2), ("secret", 2)]);
        known.version = version;
        scene.machine.set_topics(Arc::new(known));
        let (is_trusted, is_granted) = (member == "trusted", is_granted.clone());
        let rights = Some(TopicRights {
            holder: member.into(),
            may_describe: std::rc::Rc::new(move |topic| {
                (topic == "open") != is_trusted && is_granted.get()
            }),
        });
        scene.next_origin = Origin::Member(Subscriber {
            matches: None,
            rights,
        });
        scene.told(ConsumerHeartbeat {
            pattern: Some(".*".into()),
            ..full(member, epoch, &[], owned)
        })
    };
    let (open, secret) = (partitions("open", 0..2), partitions("secret", 0..2));
    assert_eq!(told("plain", 0, &nothing, 1), (2, Some(open.clone())));
    assert_eq!(told("trusted", 0, &nothing, 1), (3, Some(secret)));
    assert_eq!(told("plain", 2, &open, 1), (3, Some(open.clone())));
    is_granted.set(false);
    assert_eq!(told("plain", 3, &open, 2).1, Some(nothing));
}

#[test]
fn a_stored_pattern_outside_of_the_dialect_keeps_its_topics() {
    use crate::consumer::records::Matches;
    let mut scene = scene(&[("logs", 1), ("other", 1)]);
    scene.told(joining_one("a", &[]));
    let pattern = Text::from("(?x) logs");
    let matches = Matches::new([&Text::from("logs")], 0, scene.now);
    let stored = Record::Consumer {
        group: GROUP.into(),
        record: ConsumerRecord::Shared((pattern.clone(), Some(matches.into()))),
    };
    scene.machine.replay(&stored);
    scene.log.push(Logged::Record(stored));
    let subscribing = ConsumerHeartbeat {
        pattern: Some(pattern),
        ..beat("a", 2)
    };
    assert_eq!(scene.told(subscribing), (3, Some(partitions("logs", [0]))));
    let mut known = Known::of(&[("logs", 1), ("other", 2)]);
    known.version = 9;
    scene.machine.set_topics(Arc::new(known));
    assert_eq!(scene.told(beat("a", 3)), (3, None));
}

#[test]
fn what_a_pattern_quotes_is_literal() {
    let rows = [
        (r"\Qa.b\E", "a.b"),
        (r"\Qa.b", "a.b"),
        (r"a\.b", "a.b"),
        (r"\Qa.\E[b]", "a.b"),
        (r"\Q\E\w\w\w", "axb"),
    ];
    for (pattern, expected) in rows {
        let mut scene = scene(&[("a.b", 1), ("axb", 1)]);
        let joining = ConsumerHeartbeat {
            pattern: Some(pattern.into()),
            ..joining_one("a", &[])
        };
        let (_, assigned) = scene.told(joining);
        assert_eq!(assigned, Some(partitions(expected, [0])), "{pattern}");
    }
}

#[test]
fn a_group_without_members_changes_its_kind_and_keeps_its_offsets() {
    let mut scene = scene(&[("read", 1)]);
    let commit = |epoch| {
        Request::CommitOffsets(CommitRequest::plain(
            membership(epoch, ""),
            vec![OffsetToCommit::plain("read", 0, 7)],
        ))
    };
    let kind = |scene: &Scene| scene.machine.list().next().map(|group| group.kind);
    scene.answer(commit(-1));
    assert_eq!(kind(&scene), Some(GroupKind::Classic));
    scene.told(joining_one("a", &["read"]));
    assert_eq!(kind(&scene), Some(GroupKind::Consumer));
    let delete = || Request::DeleteGroup {
        group: GROUP.into(),
    };
    assert_eq!(
        scene.answer(delete()),
        Reply::DeleteGroup(Err(GroupError::NotEmpty))
    );
    scene.told(beat("a", LEAVES));
    let members = scene.stable(&["classic"]);
    assert_eq!((members.len(), kind(&scene)), (1, Some(GroupKind::Classic)));
    let fetch = super::offsets::fetch(None);
    let Reply::FetchOffsets(Ok(offsets)) = scene.answer(fetch) else {
        panic!("no offsets");
    };
    assert_eq!(offsets.len(), 1);
}

/// Two classic members with a partition each; their ids and generation.
fn classic_pair(scene: &mut Scene) -> Vec<Joined> {
    scene.send(join("a", "", &["range"]));
    let b = JoinRequest {
        new_id: Uuid::from_u128(2),
        ..join_request("b", "", &["range"])
    };
    scene.send(Request::Join(b));
    let joined = scene.first_generation();
    let assign = |(one, partition): (&Joined, i32)| {
        let assigned = vec![(Text::from("read"), vec![partition])];
        (one.member.clone(), encode_assignment(0, &assigned))
    };
    let assignments: Vec<_> = joined.iter().zip(0..).map(assign).collect();
    for one in &joined {
        let is_leader = one.leader == one.member;
        let own = match is_leader {
            true => assignments.clone(),
            false => Vec::new(),
        };
        scene.send(sync(one.generation, &one.member, own));
    }
    assert_eq!((joined.len(), scene.state()), (2, Some("Stable")));
    joined
}

/// A classic member sends JoinGroup and SyncGroup.
fn rejoin(scene: &mut Scene, member: &str) -> (i32, NamedPartitions) {
    let Reply::Join(Ok(joined)) = scene.answer(join("x", member, &["range"])) else {
        panic!("{member} does not join");
    };
    let Reply::Sync(Ok(assigned)) = scene.answer(sync(joined.generation, member, Vec::new()))
    else {
        panic!("{member} gets no assignment");
    };
    let assigned = decode_assignment(&assigned.assignment).unwrap();
    (joined.generation, assigned.expect("only partitions"))
}

#[test]
fn a_group_moves_to_the_newer_protocol_and_back_while_its_members_work() {
    let mut scene = scene(&[("read", 3)]);
    let classic = classic_pair(&mut scene);
    let [a, b] = [0, 1].map(|place: usize| classic[place].member.clone());
    let generation = classic[0].generation;
    let rebalancing = Reply::Heartbeat(Err(GroupError::Rebalancing));
    // One partition is free, and the others stay where they are.
    let (epoch, assigned) = scene.told(joining_one("new", &["read"]));
    assert_eq!(
        (epoch, assigned),
        (generation + 1, Some(partitions("read", [2])))
    );
    for (member, partition) in [(&a, 0), (&b, 1)] {
        assert_eq!(
            scene.answer(heartbeat(generation, member)),
            rebalancing,
            "{member}"
        );
        let assigned = vec![(Text::from("read"), vec![partition])];
        assert_eq!(rejoin(&mut scene, member), (epoch, assigned), "{member}");
        assert_eq!(
            scene.answer(heartbeat(epoch, member)),
            Reply::Heartbeat(Ok(()))
        );
    }
    assert_eq!(scene.state(), Some("Stable"));
    let Reply::DescribeConsumers(Ok(described)) = scene.answer(Request::DescribeConsumers {
        group: GROUP.into(),
    }) else {
        panic!("no group");
    };
    let classic_count = described.members.iter().filter(|it| it.is_classic).count();
    assert_eq!((described.members.len(), classic_count), (3, 2));
    // The last consumer protocol member leaves, so the group is downgraded and rebalances.
    scene.told(beat("new", LEAVES));
    assert_eq!(scene.state(), Some("PreparingRebalance"));
    assert_eq!(scene.answer(heartbeat(epoch, &a)), rebalancing);
    let (_, first) = scene.send(join("a", &a, &["range"]));
    let (_, second) = scene.send(join("b", &b, &["range"]));
    assert_eq!(
        joined_members(first).len() + joined_members(second).len(),
        2
    );
}

#[test]
fn a_subscription_too_large_for_one_record_is_refused_in_both_protocols() {
    let mut scene = Scene::with_budget(4 * GROUP_RECORD_BYTES_MAX);
    scene.told(joining_one("new", &["read"]));
    let join = join_of_size(GROUP_RECORD_BYTES_MAX + 1);
    let Reply::Join(Err(refusal)) = scene.answer(join) else {
        panic!("the member has joined");
    };
    assert_eq!(refusal.error, GroupError::GroupTooLarge);

    let names = (0..GROUP_RECORD_BYTES_MAX / 200).map(|it| format!("{it:0200}"));
    let names: Vec<String> = names.collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    assert_eq!(
        scene.beat(joining_one("large", &names)),
        Err(GroupError::GroupTooLarge)
    );
}

#[test]
fn a_group_too_large_for_one_record_is_not_downgraded() {
    let mut scene = Scene::with_budget(4 * GROUP_RECORD_BYTES_MAX);
    scene.told(joining_one("new", &["read"]));
    assert!(matches!(scene.answer(oversized_join()), Reply::Join(Ok(_))));
    scene.told(beat("new", LEAVES));
    assert!(matches!(
        scene.machine.groups[GROUP].kind,
        Kind::Consumer(_)
    ));
}

#[test]
fn members_of_both_protocols_wait_for_the_assignment_interval() {
    let mut scene = scene(&[("read", 1), ("t", 1)]);
    scene.machine.set_configs(Rc::new(Interval(1000)));
    assert_eq!(
        scene.told(joining_one("a", &["t"])),
        (2, Some(partitions("t", [0])))
    );
    scene.now.0 += 999;
    assert_eq!(rejoin(&mut scene, "classic"), (2, Vec::new()));
    assert_eq!(
        scene.answer(heartbeat(2, "classic")),
        Reply::Heartbeat(Ok(()))
    );
    assert_eq!(scene.told(beat("a", 2)), (2, None));
    assert_eq!(scene.state(), Some("Assigning"));
    scene.now.0 += 1;
    let rebalancing = Reply::Heartbeat(Err(GroupError::Rebalancing));
    assert_eq!(scene.answer(heartbeat(2, "classic")), rebalancing);
    assert_eq!(
        rejoin(&mut scene, "classic"),
        (3, vec![("read".into(), vec![0])])
    );
    assert_eq!(scene.told(joining_one("b", &["t"])).0, 3);
    scene.now.0 -= 1500;
    assert_eq!(
        scene.told(beat("b", 3)).0,
        4,
        "after the clock was set back"
    );
}

#[test]
fn a_member_gives_up_what_it_no_longer_reads_before_the_next_assignment() {
    let mut scene = scene(&[("t", 1), ("u", 1)]);
    scene.machine.set_configs(Rc::new(Interval(1000)));
    let both = scene.told(joining_one("a", &["t", "u"])).1.unwrap();
    let (kept, none) = (partitions("t", [0]), Partitions::default());
    assert_eq!(
        scene.told(full("a", 2, &["t"], &both)),
        (2, Some(kept.clone()))
    );
    assert_eq!(
        scene.told(full("a", 2, &[], &kept)),
        (2, Some(none.clone()))
    );
    scene.now.0 += 1000;
    assert_eq!(
        scene.told(full("a", 2, &["t", "u"], &none)),
        (5, Some(both))
    );
}

#[test]
fn a_successor_with_fewer_rights_inherits_nothing_that_it_may_not_describe() {
    let mut scene = scene(&[("secret", 1)]);
    scene.machine.set_configs(Rc::new(Interval(1000)));
    for (id, is_trusted) in [("trusted", true), ("plain", false)] {
        let rights = Some(crate::consumer::TopicRights {
            holder: id.into(),
            may_describe: Rc::new(move |_| is_trusted),
        });
        scene.next_origin = Origin::Member(Subscriber {
            matches: None,
            rights,
        });
        let mut request = with_instance(joining_one(id, &[]), "one");
        request.pattern = Some(".*".into());
        assert_eq!(
            scene.told(request).1.unwrap().len(),
            usize::from(is_trusted)
        );
        scene.told(with_instance(beat(id, AWAY), "one"));
    }
}

#[test]
fn after_a_load_a_member_loses_nothing_for_the_rights_of_another() {
    let topics = [("secret", 1)];
    let mut scene = scene(&topics);
    let told = |scene: &mut Scene, mut request: ConsumerHeartbeat| {
        let holder = request.membership.member.clone();
        let is_trusted = &*holder == "trusted";
        let rights = Some(crate::consumer::TopicRights {
            holder,
            may_describe: Rc::new(move |_| is_trusted),
        });
        scene.next_origin = Origin::Member(Subscriber {
            matches: None,
            rights,
        });
        request.pattern = Some(".*".into());
        scene.told(request)
    };
    assert_eq!(
        told(&mut scene, joining_one("trusted", &[])),
        (2, Some(partitions("secret", [0])))
    );
    told(&mut scene, joining_one("plain", &[]));
    scene.restart();
    scene.machine.set_topics(Arc::new(Known::of(&topics)));
    scene.machine.set_configs(Rc::new(Interval(1000)));
    // This assignment uses the rights of "plain" for both members.
    assert_eq!(told(&mut scene, beat("plain", 3)), (4, None));
    assert_eq!(told(&mut scene, beat("trusted", 2)), (4, None));
    scene.now.0 += 1000;
    assert_eq!(told(&mut scene, beat("trusted", 4)), (5, None));
}

#[test]
fn a_static_member_changes_its_protocol_and_keeps_its_partitions() {
    let mut scene = scene(&[("read", 1)]);
    let join = |new_id, needs_known_id| {
        Request::Join(JoinRequest {
            instance: Some("one".into()),
            new_id: Uuid::from_u128(new_id),
            needs_known_id,
            ..join_request("a", "", &["range"])
        })
    };
    scene.send(join(1, false));
    let joined = scene.first_generation().swap_remove(0);
    let all = vec![(Text::from("read"), vec![0])];
    let assignments = vec![(joined.member.clone(), encode_assignment(0, &all))];
    scene.send(sync(joined.generation, &joined.member, assignments));
    // Another member keeps the group in the consumer protocol, so that the static member can also switch back.
    scene.told(joining_one("other", &["read"]));
    let newer = with_instance(joining_one("newer", &["read"]), "one");
    let (epoch, assigned) = scene.told(newer);
    assert_eq!(assigned, Some(partitions("read", [0])));
    scene.told(with_instance(beat("newer", AWAY), "one"));
    let Reply::Join(Ok(classic)) = scene.answer(join(2, true)) else {
        panic!("the member does not come back");
    };
    assert_eq!(classic.generation, epoch);
    let synced = scene.answer(sync(classic.generation, &classic.member, Vec::new()));
    assert!(matches!(synced, Reply::Sync(Ok(_))), "{synced:?}");
    let Reply::Join(Ok(again)) = scene.answer(join(3, true)) else {
        panic!("it does not come back again");
    };
    let synced = scene.answer(sync(again.generation, &again.member, Vec::new()));
    assert!(matches!(synced, Reply::Sync(Ok(_))), "{synced:?}");
}

#[test]
fn a_group_is_upgraded_at_any_moment_of_a_rebalance() {
    let mut scene = scene(&[("read", 2)]);
    // A pending member has an id and has not joined with it yet.
    let asking = JoinRequest {
        needs_known_id: true,
        ..join_request("a", "", &["range"])
    };
    scene.send(Request::Join(asking));
    scene.told(joining_one("newer", &["read"]));
    scene.told(beat("newer", LEAVES));

    let classic = classic_pair(&mut scene);
    let members = classic.iter().map(|one| &one.member);
    let (leader, others): (Vec<_>, Vec<_>) = members.partition(|id| **id == classic[0].leader);
    for id in leader.into_iter().chain(others) {
        scene.send(join("x", id, &["range"]));
    }
    assert_eq!(scene.state(), Some("CompletingRebalance"));
    let third = JoinRequest {
        new_id: Uuid::from_u128(3),
        ..join_request("c", "", &["range"])
    };
    scene.send(Request::Join(third));
    assert_eq!(scene.state(), Some("PreparingRebalance"));
    // This member id sorts before the others.
    let request = Request::ConsumerHeartbeat(Box::new(joining_one("0newer", &["read"])));
    let (_, decision) = scene.send(request);
    let told = decision.replies.iter().find_map(|(_, reply)| match reply {
        Reply::ConsumerHeartbeat(Ok(beat)) => beat.assignment.clone(),
        _ => None,
    });
    assert_eq!(told, Some(Partitions::default()), "others still have them");
    for one in &classic {
        let session = session(&one.member, Some(10_000));
        assert!(decision.timers.contains(&session), "{:?}", decision.timers);
    }
}

#[test]
fn members_beyond_the_memory_budget_are_rejected_for_any_subscription() {
    let mut scene = scene(&[]);
    scene.budget = MemoryBudget::new(100_000);
    scene.machine = GroupCoordinator::new(Rc::new(settings()), Rc::clone(&scene.budget));
    let mut join = |number: u32| {
        let text: Text = format!("{number:01000}").into();
        let mut request = joining_one(&text, &[]);
        request.membership.group = text.clone();
        request.pattern = Some(text.clone());
        request.client_id = text;
        scene.beat(request).map(|beat| beat.epoch)
    };
    let taken = (0..100).take_while(|number| join(*number) == Ok(2)).count();
    assert!((10..30).contains(&taken), "{taken} members");
    assert_eq!(join(1000), Err(GroupError::NotAvailable));
    assert!(scene.budget.used_bytes() <= 100_000);
}

#[test]
fn groups_that_cannot_move_or_may_not_stay_as_they_are() {
    let refused = Err(GroupError::UnknownGroup);
    // An assignment that only its assignor understands.
    let mut odd = scene(&[("read", 1)]);
    odd.stable(&["a"]);
    assert_eq!(odd.beat(joining_one("new", &["read"])), refused);
    assert_eq!(odd.state(), Some("Stable"));
    let newcomer = joining_one("new", &["read"]);
    let with_bad_pattern = ConsumerHeartbeat {
        pattern: Some("(".into()),
        ..newcomer.clone()
    };
    let rows = [
        (false, 10, newcomer.clone(), GroupError::UnknownGroup),
        (true, 10, with_bad_pattern, GroupError::InvalidPattern),
        (true, 2, newcomer, GroupError::GroupFull),
    ];
    for (upgrades, members_max, joining, expected) in rows {
        let mut settings = settings();
        settings.consumer.upgrades = upgrades;
        settings.consumer.members_max = members_max;
        let mut scene = scene(&[("read", 1)]);
        let budget = Rc::clone(&scene.budget);
        scene.machine = GroupCoordinator::new(Rc::new(settings), budget);
        classic_pair(&mut scene);
        assert_eq!(scene.beat(joining), Err(expected));
        assert_eq!(scene.state(), Some("Stable"));
    }
}

// --- members that act randomly -----------------------------------------------------------------

/// A consumer's own view of its state.
#[derive(Debug, Clone, Default)]
struct Client {
    id: String,
    epoch: i32,
    has: Partitions,
    next_assignment: Option<Partitions>,
    /// The client missed a response or is joining, so it sends a full heartbeat.
    sends_full_request: bool,
    has_obeyed: bool,
}

#[derive(Debug, Clone)]
enum Step {
    Join,
    /// A heartbeat whose response may be lost.
    Beat {
        client: usize,
        is_lost: bool,
    },
    /// The client applies the assignment that it has received.
    Obey {
        client: usize,
    },
    Leave {
        client: usize,
    },
    /// The client is dead, and its session expires.
    Silence {
        client: usize,
    },
    Grow,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let client = 0..8_usize;
    prop_oneof![
        2 => Just(Step::Join),
        9 => (client.clone(), proptest::bool::weighted(0.1))
            .prop_map(|(client, is_lost)| Step::Beat { client, is_lost }),
        6 => client.clone().prop_map(|client| Step::Obey { client }),
        1 => client.clone().prop_map(|client| Step::Leave { client }),
        1 => client.prop_map(|client| Step::Silence { client }),
        1 => Just(Step::Grow),
        1 => Just(Step::Restart),
    ]
}

struct Crowd {
    scene: Scene,
    known: Known,
    clients: Vec<Client>,
    joined: usize,
}

impl Crowd {
    fn beat(&mut self, place: usize, is_lost: bool) {
        let client = &mut self.clients[place];
        let request = if client.sends_full_request {
            full(&client.id, client.epoch, &["t", "u"], &client.has)
        } else {
            let owned = client.has_obeyed.then(|| client.has.clone());
            ConsumerHeartbeat {
                owned,
                ..beat(&client.id, client.epoch)
            }
        };
        let outcome = match self
            .scene
            .answer(Request::ConsumerHeartbeat(Box::new(request)))
        {
            Reply::ConsumerHeartbeat(outcome) => outcome,
            other => panic!("{other:?}"),
        };
        if is_lost {
            client.sends_full_request = true;
            // Kafka's client may still take partitions from an earlier assignment, although its next heartbeat does not
            // report them. It does so in its former epoch, in which it cannot commit.
            client.next_assignment = None;
            return;
        }
        match outcome {
            Ok(beat) => {
                client.epoch = beat.epoch;
                client.sends_full_request = false;
                client.has_obeyed = false;
                client.next_assignment = beat.assignment.or(client.next_assignment.take());
            }
            // The client missed more than one response, so it drops all partitions and rejoins.
            Err(GroupError::FencedMemberEpoch) => {
                *client = Client {
                    id: client.id.clone(),
                    sends_full_request: true,
                    ..Client::default()
                };
            }
            Err(GroupError::GroupFull) => drop(self.clients.remove(place)),
            Err(error) => panic!("{error} for {client:?}"),
        }
    }

    fn obey(&mut self, place: usize) {
        let client = &mut self.clients[place];
        if let Some(assignment) = client.next_assignment.take() {
            client.has = assignment;
            client.has_obeyed = true;
        }
    }

    fn step(&mut self, step: &Step) {
        let count = self.clients.len().max(1);
        let exists = !self.clients.is_empty();
        match step {
            Step::Join => {
                self.joined += 1;
                self.clients.push(Client {
                    id: format!("c{:03}", self.joined),
                    sends_full_request: true,
                    ..Client::default()
                });
                self.beat(self.clients.len() - 1, false);
            }
            Step::Beat { client, is_lost } if exists => self.beat(client % count, *is_lost),
            Step::Obey { client } if exists => self.obey(client % count),
            Step::Leave { client } if exists => {
                let client = self.clients.remove(client % count);
                self.scene
                    .beat(beat(&client.id, LEAVES))
                    .expect("a member leaves");
            }
            Step::Silence { client } if exists => {
                let client = self.clients.remove(client % count);
                self.scene.timeout(session_timer(&client.id));
            }
            Step::Grow => {
                let count = self.known.topics.get("t").map_or(1, |count| count + 1);
                self.known.set("t", count);
                self.scene.machine.set_topics(Arc::new(self.known.clone()));
            }
            Step::Restart => {
                self.scene.restart();
                self.scene.machine.set_topics(Arc::new(self.known.clone()));
            }
            _ => {}
        }
    }

    fn assert_nothing_is_owned_twice(&self) {
        let mut owned = std::collections::BTreeSet::new();
        for client in &self.clients {
            for partition in client.has.iter() {
                assert!(
                    owned.insert(partition),
                    "{partition:?}: {:#?}",
                    self.clients
                );
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sized(100, 1000)))]

    #[test]
    fn no_partition_has_two_owners_and_in_the_end_all_have_one(
        steps in proptest::collection::vec(step(), 1..80),
        interval_ms in prop_oneof![Just(0_u64), 1..20_u64],
    ) {
        let known = Known::of(&[("t", 5), ("u", 2)]);
        let mut scene = Scene::new();
        scene.machine.set_topics(Arc::new(known.clone()));
        let mut crowd = Crowd { scene, known, clients: Vec::new(), joined: 0 };
        for step in &steps {
            crowd.scene.now.0 += 1;
            crowd.scene.machine.set_configs(Rc::new(Interval(interval_ms)));
            crowd.step(step);
            crowd.assert_nothing_is_owned_twice();
        }
        if crowd.clients.is_empty() {
            return Ok(());
        }
        for _ in 0..8 {
            crowd.scene.now.0 += 20;
            for place in 0..crowd.clients.len() {
                crowd.beat(place, false);
                crowd.obey(place);
                crowd.assert_nothing_is_owned_twice();
            }
        }
        prop_assert_eq!(crowd.scene.state(), Some("Stable"));
        let owned: usize = crowd.clients.iter().map(|client| client.has.len()).sum();
        let existing: i32 = crowd.known.topics.values().sum();
        prop_assert_eq!(owned, usize::try_from(existing).unwrap());
    }
}

#[test]
fn offsets_of_a_deleted_topic_do_not_come_back() {
    let mut scene = Scene::new();
    let known = Known::of(&[("t", 1)]);
    let version = known.version();
    scene.machine.set_topics(Arc::new(known));
    // The request's metadata version may be older or newer than the coordinator's.
    for (topic, topics_version, outcome) in [
        ("gone", version - 1, Err(GroupError::UnknownTopic)),
        ("t", version - 1, Ok(())),
        ("new", version + 1, Ok(())),
    ] {
        let commit = Request::CommitOffsets(CommitRequest {
            topics_version,
            ..CommitRequest::plain(membership(-1, ""), vec![to_commit(topic, 0, 1, "")])
        });
        let expected = Reply::CommitOffsets(Ok(vec![outcome]));
        assert_eq!(scene.answer(commit), expected, "{topic}");
    }
}

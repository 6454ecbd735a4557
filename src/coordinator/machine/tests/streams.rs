//! Streams groups: what the request table cannot show, then members that act randomly.

use proptest::prelude::*;

use super::consumers::{Interval, Known};
use super::*;
use crate::streams::layout::Layout;
use crate::streams::messages::{Endpoint, Heartbeat, HeartbeatResponse, StatusCode, TaskOffset};
use crate::streams::topology::{InternalTopic, Subtopology, Topology};
use crate::streams::{Role, Tasks};
use ringmain_base::limits::TOPOLOGY_TASKS_MAX;
use ringmain_base::testing::sized;

fn internal(name: &str) -> InternalTopic {
    InternalTopic {
        name: name.into(),
        ..InternalTopic::default()
    }
}

/// Subtopology 0 repartitions `in` for subtopology 1, which has state.
fn topology() -> Topology {
    let first = Subtopology {
        id: "0".into(),
        sources: vec!["in".into()],
        repartition_sinks: vec!["keyed".into()],
        ..Subtopology::default()
    };
    let second = Subtopology {
        id: "1".into(),
        repartition_sources: vec![internal("keyed")],
        changelogs: vec![internal("state")],
        ..Subtopology::default()
    };
    Topology::new(0, vec![first, second])
}

fn topics(partitions: i32) -> Arc<Known> {
    Arc::new(Known::of(
        &["in", "keyed", "state"].map(|it| (it, partitions)),
    ))
}

fn scene(partitions: i32) -> Scene {
    let mut scene = Scene::new();
    scene.machine.set_topics(topics(partitions));
    scene
}

/// A member's own view. Its process is the first letter of its id.
#[derive(Debug, Clone, Default)]
struct Thread {
    id: String,
    epoch: i32,
    has: Tasks,
    next: Option<Tasks>,
    endpoints_epoch: i32,
}

impl Thread {
    fn named(id: &str) -> Self {
        let id = id.to_owned();
        Self {
            id,
            ..Self::default()
        }
    }

    fn request(&self) -> Heartbeat {
        Heartbeat {
            membership: membership(self.epoch, &self.id),
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            rack: None,
            rebalance_timeout_ms: Some(20_000),
            topology: (self.epoch == 0).then(|| topology().into()),
            owned: Some(self.has.clone()),
            process: Some(self.id[..1].into()),
            endpoint: Some(Endpoint {
                host: self.id[..1].into(),
                port: 40_000,
            }),
            tags: Some(vec![("zone".into(), "a".into())]),
            task_offsets: None,
            task_end_offsets: None,
            requests_shutdown: false,
            endpoints_epoch: self.endpoints_epoch,
        }
    }

    fn beat(&mut self, scene: &mut Scene) -> HeartbeatResponse {
        let response = send(scene, self.request()).expect("a response");
        self.take(&response);
        self.obey();
        response
    }

    fn take(&mut self, response: &HeartbeatResponse) {
        (self.epoch, self.endpoints_epoch) = (response.epoch, response.endpoints_epoch);
        self.next = response.tasks.clone().or(self.next.take());
    }

    fn obey(&mut self) {
        if let Some(next) = self.next.take() {
            self.has = next;
        }
    }

    fn leave(&self, scene: &mut Scene) {
        let request = Self {
            epoch: -1,
            ..self.clone()
        }
        .request();
        send(scene, request).expect("a member leaves");
    }

    fn in_role(&self, role: Role) -> BTreeSet<(Text, i32)> {
        let own = self.has.iter().filter(|it| it.0.role == role);
        own.map(|(key, index)| (key.subtopology, index)).collect()
    }
}

fn send(scene: &mut Scene, request: Heartbeat) -> Result<HeartbeatResponse, GroupError> {
    match scene.answer(Request::StreamsHeartbeat(request.into())) {
        Reply::StreamsHeartbeat(outcome) => outcome.map(|it| *it).map_err(|it| it.0),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_static_member_that_returns_causes_a_rebalance_only_with_other_settings() {
    let mut scene = scene(2);
    let mut run = |id: &str, rack: Option<&str>| {
        let request = |epoch| {
            let mut request = Thread {
                epoch,
                ..Thread::named(id)
            }
            .request();
            request.membership.instance = Some("one".into());
            request.rack = rack.map(Text::from);
            request
        };
        let epoch = send(&mut scene, request(0)).unwrap().epoch;
        send(&mut scene, request(-2)).unwrap();
        epoch
    };
    let first = run("a1", Some("east"));
    assert_eq!(run("a2", Some("east")), first);
    assert_eq!(run("a3", None), first + 1);
}

fn settle(scene: &mut Scene, threads: &mut [Thread]) {
    for _ in 0..5 {
        scene.now.0 += 100;
        threads.iter_mut().for_each(|it| drop(it.beat(scene)));
    }
    assert_eq!(scene.state(), Some("Stable"));
}

fn codes(response: &HeartbeatResponse) -> Vec<StatusCode> {
    response.statuses.iter().map(|it| it.code).collect()
}

#[test]
fn a_standby_takes_over_its_task_without_being_closed() {
    let mut scene = scene(3);
    let mut threads = ["a", "b", "c"].map(Thread::named);
    settle(&mut scene, &mut threads);
    let [a, b, c] = &mut threads;
    let lost = Vec::from_iter(
        c.in_role(Role::Active)
            .into_iter()
            .filter(|it| *it.0 == *"1"),
    );
    assert!(!lost.is_empty());
    c.leave(&mut scene);
    for thread in [a, b] {
        let (active, standby) = (thread.in_role(Role::Active), thread.in_role(Role::Standby));
        thread.beat(&mut scene);
        assert!(
            thread.in_role(Role::Active).is_superset(&active),
            "{thread:?}"
        );
        let all = &thread.in_role(Role::Active) | &thread.in_role(Role::Standby);
        assert!(all.is_superset(&standby), "{thread:?}");
        for task in lost.iter().filter(|it| standby.contains(it)) {
            assert!(thread.in_role(Role::Active).contains(task), "{thread:?}");
        }
    }
    assert_eq!(scene.state(), Some("Stable"));
}

#[test]
fn a_second_process_gets_its_share_even_if_no_thread_has_too_many() {
    let mut scene = scene(1);
    let mut threads = ["a1", "a2", "b1", "b2"].map(Thread::named);
    settle(&mut scene, &mut threads[..2]);
    settle(&mut scene, &mut threads);
    let active = |threads: &[Thread]| {
        threads
            .iter()
            .map(|it| it.in_role(Role::Active).len())
            .sum::<usize>()
    };
    assert_eq!((active(&threads[..2]), active(&threads[2..])), (1, 1));
}

#[test]
fn after_the_initial_delay_a_task_goes_to_the_process_that_has_its_state() {
    let mut settings = settings();
    settings.streams.initial_rebalance_delay_ms = 3_000;
    let mut scene = Scene::new();
    scene.machine = GroupCoordinator::new(settings.into(), Rc::clone(&scene.budget));
    scene.machine.set_topics(topics(2));
    let mut threads = [("a", 1), ("b", 0)].map(|(id, index)| {
        let (mut thread, subtopology) = (Thread::named(id), "1".into());
        let offsets = vec![TaskOffset {
            subtopology,
            index,
            offset: 9,
        }];
        let request = Heartbeat {
            task_offsets: Some(offsets),
            ..thread.request()
        };
        let response = send(&mut scene, request).unwrap();
        assert_eq!(
            (response.epoch, codes(&response)),
            (1, vec![StatusCode::AssignmentDelayed])
        );
        thread.take(&response);
        thread
    });
    scene.timeout(joining(GROUP.into()));
    settle(&mut scene, &mut threads);
    assert!(threads[0].in_role(Role::Active).contains(&("1".into(), 1)));
    assert!(threads[1].in_role(Role::Active).contains(&("1".into(), 0)));
}

#[test]
fn a_group_follows_its_topics_and_gives_up_its_tasks_without_them() {
    let (mut scene, mut known) = (Scene::new(), Known::default());
    let mut thread = Thread::named("a");
    let rows = [
        ("other", 1, Some(StatusCode::MissingSourceTopics), 0),
        ("in", 2, Some(StatusCode::MissingInternalTopics), 2),
        ("keyed", 2, Some(StatusCode::MissingInternalTopics), 1),
        ("state", 2, None, 0),
        ("in", 3, Some(StatusCode::IncorrectlyPartitionedTopics), 0),
        (
            "in",
            1_000_000,
            Some(StatusCode::IncorrectlyPartitionedTopics),
            0,
        ),
    ];
    for (topic, partitions, status, missing) in rows {
        known.set(topic, partitions);
        scene.machine.set_topics(Arc::new(known.clone()));
        let response = thread.beat(&mut scene);
        assert_eq!(
            (codes(&response), response.missing_topics.len()),
            (Vec::from_iter(status), missing)
        );
        assert!(response.missing_topics.iter().all(|it| it.partitions == 2));
        assert_eq!(thread.has.len(), if status.is_none() { 4 } else { 0 });
        assert_eq!(scene.state(), Some(status.map_or("Stable", |_| "NotReady")));
    }
}

#[test]
fn a_refused_join_leaves_nothing_behind() {
    let too_many = i32::try_from(TOPOLOGY_TASKS_MAX / 2 + 1).unwrap();
    for (budget, partitions, expected) in [
        (1 << 30, too_many, GroupError::InvalidTopology),
        (100_000, 10_000, GroupError::NotAvailable),
    ] {
        let mut scene = Scene::with_budget(budget);
        scene.machine.set_topics(topics(partitions));
        assert_eq!(
            send(&mut scene, Thread::named("a").request()),
            Err(expected)
        );
        assert_eq!(
            (scene.state(), scene.budget.used_bytes(), scene.log.len()),
            (None, 0, 0)
        );
    }
}

#[test]
fn tasks_of_topics_that_appear_later_wait_for_memory() {
    let mut scene = Scene::with_budget(100_000);
    let mut thread = Thread::named("a");
    thread.beat(&mut scene);
    scene.machine.set_topics(topics(10_000));
    assert_eq!(
        codes(&thread.beat(&mut scene)),
        [StatusCode::AssignmentDelayed]
    );
    assert!(thread.has.is_empty() && scene.budget.used_bytes() < 100_000);
    scene.budget.resize(1 << 22);
    thread.beat(&mut scene);
    assert_eq!(thread.has.len(), 20_000);
}

#[test]
fn a_member_with_an_older_topology_must_name_all_topics_of_the_group() {
    let mut scene = scene(1);
    let parts = topology().subtopologies().to_vec();
    for (id, epoch, count, expected) in [
        ("a", 1, 2, Ok(false)),
        ("b", 0, 2, Ok(true)),
        ("c", 0, 1, Err(GroupError::InvalidRequest)),
    ] {
        let request = Heartbeat {
            topology: Some(Topology::new(epoch, parts[..count].to_vec()).into()),
            ..Thread::named(id).request()
        };
        let is_stale =
            send(&mut scene, request).map(|it| codes(&it).contains(&StatusCode::StaleTopology));
        assert_eq!(is_stale, expected, "{id}");
    }
}

#[test]
fn a_shutdown_names_only_the_start_of_a_long_id() {
    let mut scene = scene(1);
    let mut thread = Thread::named("a");
    thread.beat(&mut scene);
    for (bytes, expected) in [
        (1 << 20, GroupError::TooLong),
        (32_767, GroupError::UnknownMember),
    ] {
        let request = Heartbeat {
            membership: membership(-1, &"x".repeat(bytes)),
            requests_shutdown: true,
            ..thread.request()
        };
        assert_eq!(send(&mut scene, request), Err(expected));
    }
    let statuses = thread.beat(&mut scene).statuses;
    assert_eq!(statuses[0].code, StatusCode::ShutdownApplication);
    assert!(statuses[0].detail.len() < 400);
}

#[test]
fn a_long_chain_of_repartitions_is_resolved_in_any_order() {
    let part = |number: usize| Subtopology {
        id: number.to_string().into(),
        sources: Vec::from_iter((number == 4_000).then(|| "in".into())),
        repartition_sources: Vec::from_iter(
            (number < 4_000).then(|| internal(&format!("t{}", number + 1))),
        ),
        repartition_sinks: vec![format!("t{number}").into()],
        ..Subtopology::default()
    };
    let topology = Topology::new(0, (0..=4_000).map(part).collect());
    let Ok(Layout::NotReady { missing, .. }) =
        Layout::of(&topology, &|name| (name == "in").then_some(7))
    else {
        panic!("no topics to create");
    };
    assert_eq!(
        missing.iter().filter(|it| it.partitions == 7).count(),
        4_000
    );
}

#[test]
fn a_new_coordinator_sends_the_endpoints_whatever_epoch_a_member_knows() {
    for known_epoch in 0..6 {
        let mut scene = scene(1);
        let mut threads = ["a", "b"].map(Thread::named);
        settle(&mut scene, &mut threads);
        assert_eq!(threads[0].beat(&mut scene).endpoints, None);
        scene.restart();
        scene.machine.set_topics(topics(1));
        threads[0].endpoints_epoch = known_epoch;
        assert_eq!(
            threads[0].beat(&mut scene).endpoints.map(|it| it.len()),
            Some(2)
        );
        assert_eq!(threads[0].beat(&mut scene).endpoints, None);
        threads[1].leave(&mut scene);
        assert_eq!(
            threads[0].beat(&mut scene).endpoints.map(|it| it.len()),
            Some(1)
        );
    }
}

/// Loads what compaction leaves of the log's first `cleaned` records, and all the later ones.
fn compacted(scene: &Scene, cleaned: usize, keeps_tombstones: bool) -> GroupCoordinator {
    let records = scene.log.iter().filter_map(|it| match it {
        Logged::Record(record) => Some(record.encode()),
        Logged::End(..) => None,
    });
    let records = Vec::from_iter(records);
    let mut machine = GroupCoordinator::new(settings().into(), MemoryBudget::new(1 << 20));
    for (at, (key, value)) in records.iter().enumerate() {
        let is_replaced = at < cleaned && records[at + 1..cleaned].iter().any(|it| it.0 == key);
        if !is_replaced && (value.is_some() || keeps_tombstones || at >= cleaned) {
            machine.load(key, value.as_deref(), None).unwrap();
        }
    }
    machine
}

#[test]
fn a_group_changes_its_type_when_empty_and_loads_after_any_compaction() {
    let mut scene = scene(2);
    let commit = CommitRequest::plain(membership(-1, ""), vec![OffsetToCommit::plain("in", 0, 7)]);
    scene.answer(Request::CommitOffsets(commit));
    let mut threads = Vec::new();
    for round in 0..2 {
        threads.iter().for_each(|it: &Thread| it.leave(&mut scene));
        let member = scene.stable(&["classic"]).remove(0);
        assert_eq!(
            send(&mut scene, Thread::named("a").request()),
            Err(GroupError::UnknownGroup)
        );
        let members = vec![LeavingMember {
            member,
            instance: None,
        }];
        scene.answer(Request::Leave {
            group: GROUP.into(),
            members,
        });
        threads = vec![Thread::named(&format!("a{round}")), Thread::named("b")];
        settle(&mut scene, &mut threads);
        threads.remove(0).leave(&mut scene);
        settle(&mut scene, &mut threads);
    }
    let expected = all_records(&scene.machine);
    assert!(
        expected
            .iter()
            .any(|it| matches!(it, Record::Offset { .. }))
    );
    for cleaned in 0..=scene.log.len() {
        for keeps_tombstones in [false, true] {
            assert_eq!(
                all_records(&compacted(&scene, cleaned, keeps_tombstones)),
                expected,
                "{cleaned}"
            );
        }
    }
}

/// Each line of the fixture has a key and a value in hexadecimal. Member `a` has to revoke tasks for member `b`.
#[test]
fn the_records_of_the_first_format_are_loaded() {
    let mut scene = scene(2);
    let [mut a, mut b] = ["a", "b"].map(Thread::named);
    a.beat(&mut scene);
    b.beat(&mut scene);
    a.beat(&mut scene);
    let expected = all_records(&scene.machine);
    let mut loaded = GroupCoordinator::new(settings().into(), MemoryBudget::new(1 << 20));
    for line in include_str!("../../../../tests/fixtures/streams-records.txt").lines() {
        let bytes = |hex: &str| {
            Vec::from_iter(
                (0..hex.len())
                    .step_by(2)
                    .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()),
            )
        };
        let (key, value) = line.split_once(' ').unwrap();
        loaded.load(&bytes(key), Some(&bytes(value)), None).unwrap();
    }
    assert_eq!(all_records(&loaded), expected);
}

#[derive(Debug, Clone)]
enum Step {
    Join(char),
    Beat { is_lost: bool },
    Obey,
    Leave,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        2 => prop::char::range('a', 'c').prop_map(Step::Join),
        9 => prop::bool::weighted(0.1).prop_map(|is_lost| Step::Beat { is_lost }),
        6 => Just(Step::Obey),
        1 => Just(Step::Leave),
        1 => Just(Step::Restart),
    ]
}

fn assert_nothing_is_held_twice(threads: &[Thread]) {
    let (mut active, mut in_process) = (BTreeSet::new(), BTreeSet::new());
    for thread in threads {
        for (key, index) in thread.has.iter() {
            assert!(
                key.role != Role::Active || active.insert((key.clone(), index)),
                "{threads:#?}"
            );
            assert!(
                in_process.insert((&thread.id[..1], key.subtopology, index)),
                "{threads:#?}"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sized(60, 2000)))]

    #[test]
    fn no_task_is_held_twice_and_in_the_end_all_are_balanced(
        steps in prop::collection::vec((step(), any::<prop::sample::Index>()), 1..70),
        partitions in 1..6,
        interval_ms in 0..10_u64,
    ) {
        let (mut scene, mut threads) = (scene(partitions), Vec::<Thread>::new());
        for (number, (step, which)) in steps.iter().enumerate() {
            scene.now.0 += 1;
            scene.machine.set_configs(Rc::new(Interval(interval_ms)));
            let at = (!threads.is_empty()).then(|| which.index(threads.len()));
            match (step, at) {
                (Step::Join(process), _) if threads.len() < 6 => {
                    threads.push(Thread::named(&format!("{process}{number}")));
                    threads.last_mut().unwrap().beat(&mut scene);
                }
                (Step::Beat { is_lost }, Some(at)) => {
                    // As in Kafka's client, a heartbeat reports an assignment only once it is applied.
                    threads[at].obey();
                    match send(&mut scene, threads[at].request()) {
                        Ok(_) if *is_lost => {}
                        Ok(response) => threads[at].take(&response),
                        Err(GroupError::FencedMemberEpoch) => threads[at] = Thread::named(&threads[at].id),
                        Err(error) => panic!("{error}"),
                    }
                }
                (Step::Obey, Some(at)) => threads[at].obey(),
                (Step::Leave, Some(at)) => threads.remove(at).leave(&mut scene),
                (Step::Restart, _) => {
                    scene.restart();
                    scene.machine.set_topics(topics(partitions));
                }
                _ => {}
            }
            assert_nothing_is_held_twice(&threads);
        }
        prop_assume!(!threads.is_empty());
        for thread in &mut threads {
            thread.obey();
            match send(&mut scene, thread.request()) {
                Ok(response) => thread.take(&response),
                Err(_) => *thread = Thread::named(&thread.id),
            }
            thread.obey();
        }
        settle(&mut scene, &mut threads);
        assert_nothing_is_held_twice(&threads);
        let counts = |role| Vec::from_iter(threads.iter().map(|it| it.in_role(role).len()));
        let (active, partitions) = (counts(Role::Active), partitions as usize);
        prop_assert_eq!(active.iter().sum::<usize>(), 2 * partitions);
        prop_assert!(active.iter().max().unwrap() - active.iter().min().unwrap() <= 1);
        let processes = BTreeSet::from_iter(threads.iter().map(|it| &it.id[..1])).len();
        prop_assert_eq!(counts(Role::Standby).iter().sum::<usize>(), partitions * usize::from(processes > 1));
    }
}

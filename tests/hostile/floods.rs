//! Clients that do what is allowed, but thousands of times. `RINGMAIN_FLOOD=10` makes the floods ten
//! times as large.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    self as api, DeleteGroupsRequest, DescribeConfigsRequest, DescribeGroupsRequest,
    JoinGroupRequest,
};
use kafka_protocol::protocol::Request;

use super::support::calls::{create_topic, text};
use super::support::floods::{
    ask, ask_for_member_ids, come_and_go_with_topics, commit_for_many_groups, join_again_and_again,
};
use super::support::groups::{commit, find_coordinator, group_id, join, join_request, sync};
use super::support::skip::lacks_open_files;
use super::support::wire::{Outcome, Wire};
use super::support::{Broker, Settings, eventually, lacks_own_process, unique_topic, wait_until};
use super::{beside_a_good_client, beside_a_good_client_of};

/// No initial rebalance delay, and a small memory budget for groups.
const GROUPS: &str = "group.initial.rebalance.delay.ms = 0\n\
                      ringmain.coordinator.bytes = 1048576\n";

/// Scales a count by `RINGMAIN_FLOOD`.
fn flood(count: usize) -> usize {
    let factor = std::env::var("RINGMAIN_FLOOD").map_or(1, |text| text.parse().expect("a number"));
    count * factor
}

/// Runs the attack while a one-member group repeatedly rebalances, assigns and commits.
fn beside_a_good_group(broker: Broker, attack: impl FnOnce(&Broker)) {
    let topic = unique_topic("group");
    create_topic(&mut broker.wire(), &topic, 1);
    let mut wire = broker.wire();
    find_coordinator(&mut wire, &topic);
    let stop = Arc::new(AtomicBool::new(false));
    let (began, has_begun) = std::sync::mpsc::channel();
    let member = {
        let stop = Arc::clone(&stop);
        thread::spawn(move || {
            let mut id = String::new();
            for round in 0.. {
                let joined = join(&mut wire, 9, join_request(&topic, &id, &topic));
                assert_eq!(joined.error_code, 0, "round {round}");
                id = joined.member_id.to_string();
                let synced = sync(&mut wire, &joined, &topic);
                assert_eq!(synced.error_code, 0, "round {round}");
                let member = (joined.generation_id, &*id);
                let committed = commit(&mut wire, &topic, member, &topic, (0, round));
                assert_eq!(committed, 0, "round {round}");
                let _ = began.send(());
                if stop.load(Ordering::Relaxed) {
                    break;
                }
                thread::sleep(Duration::from_millis(5));
            }
        })
    };
    has_begun.recv().expect("a first generation");
    beside_a_good_client_of(broker, |broker| {
        attack(broker);
        stop.store(true, Ordering::Relaxed);
        member.join().expect("the good member");
    });
}

fn open_files(broker: &Broker) -> usize {
    let files = fs::read_dir(format!("/proc/{}/fd", broker.pid()));
    files.expect("the broker's open files").count()
}

// --- connections -----------------------------------------------------------------------------

#[test]
#[ignore = "gate, release"]
fn five_thousand_idle_connections_are_served_when_they_ask() {
    if lacks_open_files(4096) {
        return;
    }
    let limit = ringmain_io::probe::raise_open_files_limit();
    let room = limit.map_or(usize::MAX, |limit| limit as usize / 2);
    beside_a_good_client(|broker| {
        let mut open: Vec<Wire> = (0..flood(5000).min(room)).map(|_| broker.wire()).collect();
        open.iter_mut().for_each(ask);
        // All are idle for this long.
        thread::sleep(Duration::from_secs(1));
        open.iter_mut().for_each(ask);
        open
    });
}

#[test]
#[ignore = "gate, release"]
fn more_connections_than_files_cost_the_silent_ones_their_place() {
    if lacks_own_process("more_connections_than_files_cost_the_silent_ones_their_place") {
        return;
    }
    if lacks_open_files(4096) {
        return;
    }
    const FILES: usize = 700;
    let limit = format!("--nofile={FILES}:{FILES}");
    let broker = Settings::default().wrapper(&["prlimit", &limit]).start();
    beside_a_good_client_of(broker, |broker| {
        let mut busy = broker.wire();
        let mut open = Vec::new();
        for _ in 0..flood(2 * FILES) {
            let mut wire = broker.wire();
            ask(&mut wire);
            open.push(wire);
            ask(&mut busy);
        }
        assert!(open[0].is_closed_within(Duration::from_secs(10)));
        assert!(open_files(broker) < FILES);
        wait_until("a line in the log", || {
            broker.stderr().contains("too many connections")
        });
    });
}

#[test]
#[ignore = "gate, release"]
fn a_name_that_is_repeated_is_not_described_each_time() {
    fn check<R: Request>(broker: &Broker, version: i16, repeating: impl Fn(usize) -> R) {
        let outcome = |count| {
            let mut wire = broker.wire();
            wire.send(version, &repeating(count));
            wire.outcome()
        };
        let name = std::any::type_name::<R>();
        assert!(matches!(outcome(4), Outcome::Responded(_)), "{name}");
        if !broker.is_foreign() {
            assert_eq!(
                [outcome(5), outcome(50_000)],
                [Outcome::Closed, Outcome::Closed],
                "{name}"
            );
        }
    }
    beside_a_good_client(|broker| {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(4)
            .with_resource_name(text("1"))
            .with_configuration_keys(None);
        check(broker, 4, |n| {
            DescribeConfigsRequest::default().with_resources(vec![resource.clone(); n])
        });
        let groups = |n| vec![group_id("g"); n];
        check(broker, 5, |n| {
            DescribeGroupsRequest::default().with_groups(groups(n))
        });
        check(broker, 0, |n| {
            api::ConsumerGroupDescribeRequest::default().with_group_ids(groups(n))
        });
        check(broker, 1, |n| {
            api::ShareGroupDescribeRequest::default().with_group_ids(groups(n))
        });
        check(broker, 0, |n| {
            api::StreamsGroupDescribeRequest::default().with_group_ids(groups(n))
        });
        let group = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group_id("g"));
        check(broker, 0, |n| {
            api::DescribeShareGroupOffsetsRequest::default().with_groups(vec![group.clone(); n])
        });
        let group = OffsetFetchRequestGroup::default().with_group_id(group_id("g"));
        check(broker, 8, |n| {
            api::OffsetFetchRequest::default().with_groups(vec![group.clone(); n])
        });
        check(broker, 0, |n| {
            api::DescribeTransactionsRequest::default()
                .with_transactional_ids(vec![text("t").into(); n])
        });
        check(broker, 0, |n| {
            let topic = TopicRequest::default().with_name(text("t").into());
            api::DescribeProducersRequest::default()
                .with_topics(vec![topic.with_partition_indexes(vec![0; n])])
        });
    });
}

// --- groups ----------------------------------------------------------------------------------

#[test]
#[ignore = "gate, release"]
fn floods_of_joins_leave_other_groups_alone() {
    let broker = Settings::default().config(GROUPS).start();
    beside_a_good_group(broker, |broker| {
        ask_for_member_ids(broker, flood(3000));
        join_again_and_again(broker, flood(1000));
    });
}

#[test]
#[ignore = "gate, release"]
fn members_that_went_away_while_they_joined_keep_no_connection() {
    if lacks_own_process("members_that_went_away_while_they_joined_keep_no_connection") {
        return;
    }
    let config = "group.initial.rebalance.delay.ms = 600000\n";
    let broker = Settings::default().config(config).start();
    beside_a_good_client_of(broker, |broker| {
        let group = unique_topic("gone");
        find_coordinator(&mut broker.wire(), &group);
        let before = open_files(broker);
        // Version 3 joins without asking for an id first.
        let request = join_request(&group, "", "none").with_rebalance_timeout_ms(1_800_000);
        for _ in 0..flood(1000) {
            broker.wire().send(3, &request);
        }
        eventually("connections are closed", Duration::from_secs(60), || {
            open_files(broker) < before + 100
        });
    });
}

#[test]
fn members_that_never_sync_are_removed() {
    let config = "group.initial.rebalance.delay.ms = 0\n";
    let broker = Settings::default().config(config).start();
    beside_a_good_group(broker, |broker| {
        let group = unique_topic("lazy");
        let request = join_request(&group, "", "none").with_rebalance_timeout_ms(1000);
        let mut members: Vec<(Wire, i32)> = (0..flood(1000))
            .map(|_| {
                let mut wire = broker.wire();
                let id = wire.send(3, &request);
                (wire, id)
            })
            .collect();
        for (wire, id) in &mut members {
            let joined = wire.receive::<JoinGroupRequest>(3, *id);
            assert_eq!(joined.error_code, 0);
        }
        let describe = DescribeGroupsRequest::default().with_groups(vec![group_id(&group)]);
        let mut wire = broker.wire();
        eventually("all members are out", Duration::from_secs(120), || {
            let described = wire.call(5, &describe);
            let group = &described.groups[0];
            &*group.group_state == "Empty" && group.members.is_empty()
        });
    });
}

#[test]
#[ignore = "gate, release"]
fn groups_beyond_the_memory_for_them_are_refused_and_the_others_go_on() {
    if lacks_own_process("groups_beyond_the_memory_for_them_are_refused_and_the_others_go_on") {
        return;
    }
    let broker = Settings::default().config(GROUPS).start();
    beside_a_good_group(broker, |broker| {
        let topic = unique_topic("many");
        create_topic(&mut broker.wire(), &topic, 1);
        let count = flood(5000);
        let taken = commit_for_many_groups(broker, &topic, count);
        assert!(!taken.is_empty() && taken.len() < count, "{}", taken.len());
        let mut wire = broker.wire();
        for groups in taken.chunks(500) {
            let names = groups.iter().map(|group| group_id(group)).collect();
            let request = DeleteGroupsRequest::default().with_groups_names(names);
            let deleted = wire.call(2, &request);
            assert!(deleted.results.iter().all(|one| one.error_code == 0));
        }
        // Memory is available again.
        assert_eq!(commit(&mut wire, &taken[0], (-1, ""), &topic, (0, 1)), 0);
    });
}

// --- topics ----------------------------------------------------------------------------------

#[test]
#[ignore = "gate, release"]
fn thousands_of_topics_come_and_go() {
    beside_a_good_client(|broker| come_and_go_with_topics(broker, flood(2000)));
}

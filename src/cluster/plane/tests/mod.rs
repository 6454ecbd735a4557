use std::collections::BTreeSet;

use super::*;
use crate::control::ReplyTo;
use crate::controller::{DeleteTopicResult, NewTopic, NewTopicResult, TopicSelector};
use network::{Network, address};
use ringmain_base::TopicId;

mod addresses;
mod levels;
mod network;
mod scale;
mod voters;

fn create_topics(topics: Vec<NewTopic>) -> impl FnOnce(ReplyTo<Vec<NewTopicResult>>) -> Request {
    |reply| Request::CreateTopics {
        topics,
        validate_only: false,
        reply,
    }
}

fn create(name: &str) -> impl FnOnce(ReplyTo<Vec<NewTopicResult>>) -> Request {
    create_topics(vec![NewTopic::with_defaults(name)])
}

fn delete(name: &str) -> impl FnOnce(ReplyTo<Vec<DeleteTopicResult>>) -> Request {
    let topic = TopicSelector {
        name: Some(name.into()),
        id: TopicId::ZERO,
    };
    |reply| Request::DeleteTopics(vec![topic], reply)
}

fn is_created(answer: Result<Vec<NewTopicResult>, ControllerError>) -> bool {
    answer.unwrap()[0].result.is_ok()
}

fn leaders(image: &MetadataImage) -> BTreeSet<i32> {
    image
        .topics()
        .flat_map(|it| &it.partitions)
        .map(|it| it.leader.0)
        .collect()
}

/// Node 1 is the controller.
fn with_topic() -> Network {
    let mut network = Network::of_three();
    assert!(is_created(network.call(2, create("t"))));
    assert_eq!(leaders(network.image(3)), [1, 2, 3].into());
    assert_eq!(
        network.node(2).plane.status().quorum.leader,
        Some(NodeId(1))
    );
    network
}

#[test]
fn a_single_node_needs_no_timer_and_never_fences_itself() {
    let mut network = Network::new(1);
    network.start(1);
    network.confirm_publication(1);
    assert!(network.node(1).is_ready);
    assert!(is_created(network.call(1, create("t"))));
    network.start(1);
    network.confirm_publication(1);
    let topic = network.image(1).topic("t").cloned();
    assert_eq!(topic.as_ref().unwrap().partitions[0].leader_epoch.0, 1);
    network.node(1).is_stuck = true;
    assert!(network.node(1).is_ready);
    network.pass_ms(10_000);
    assert_eq!(network.node(1).plane.status().not_ready, None);
    assert_eq!(network.image(1).topic("t").cloned(), topic);
    assert_eq!(network.image(1).election_defaults(), None);
    network.handle(1, Event::ShutDown);
    assert!(network.nodes.is_empty());
}

#[test]
fn a_new_cluster_waits_for_all_voters_and_takes_the_safest_of_their_defaults() {
    let mut network = Network::new(3);
    network.min_in_sync.insert(3, 3);
    network.start(2);
    network.start(1);
    let error = network.call(1, create("t")).unwrap_err();
    assert!(
        error.message.contains("node 3") && !network.node(1).is_ready,
        "{error}"
    );
    network.start(3);
    network.wait_ready();
    assert_eq!(
        network.image(3).election_defaults().unwrap()["min.insync.replicas"],
        "3"
    );
}

#[test]
fn commands_that_race_on_all_nodes_take_effect_once() {
    let mut network = Network::of_three();
    let created = [1, 2, 3].map(|id| network.submit(id, create("t")));
    let mut blocks = Vec::new();
    for _ in 0..600 {
        blocks.extend([1, 2, 3].map(|id| network.submit(id, Request::AllocateProducerIds)));
        network.pass_ms(10);
    }
    network.pass_ms(1000);
    assert_eq!(
        created
            .iter()
            .filter(|it| is_created(it.try_recv().unwrap()))
            .count(),
        1
    );
    let first_ids = blocks.iter().map(|it| match it.try_recv() {
        Ok(Ok(block)) => block.first,
        other => panic!("{other:?}"),
    });
    assert_eq!(first_ids.collect::<BTreeSet<_>>().len(), blocks.len());
}

#[test]
fn a_refusal_on_a_stale_image_is_decided_again() {
    let mut network = with_topic();
    network.nodes.remove(&3);
    network.call(1, delete("t")).unwrap();
    network.start(3);
    assert!(is_created(network.call(3, create("t"))));
}

#[test]
fn slow_shards_delay_the_response_and_see_a_name_freed_before_it_is_reused() {
    let mut network = with_topic();
    network.node(3).is_stuck = true;
    network.node(3).published.clear();
    let answer = network.submit(3, create("other"));
    network.pass_ms(200);
    network.call(1, delete("t")).unwrap();
    assert!(is_created(network.call(2, create("t"))));
    assert!(answer.is_empty());
    network.node(3).is_stuck = false;
    network.pass_ms(100);
    assert!(is_created(answer.try_recv().unwrap()));
    let published = &network.node(3).published;
    assert_eq!(
        Vec::from_iter(published.iter().map(|it| it.topic("t").is_some())),
        [true, false, true]
    );
    assert!(published.is_sorted_by(|a, b| a.version() < b.version()));
}

#[test]
fn a_killed_node_fails_over_before_its_session_expires() {
    for (killed, limit_ms) in [(2, 300), (1, 2000)] {
        let mut network = with_topic();
        network.nodes.remove(&killed);
        let answer = network.submit(3, create("meanwhile"));
        network.within_ms(limit_ms, |it| {
            leaders(it.image(3)) == [3 - killed, 3].into() && !answer.is_empty()
        });
        assert!(is_created(answer.recv().unwrap()));
    }
}

#[test]
fn a_dead_controller_is_replaced_without_an_election_timeout() {
    for (first, second) in [(2, 3), (3, 2)] {
        let mut network = with_topic();
        network.pass_ms(100);
        network.nodes.remove(&1);
        for id in [first, second] {
            network.pass_ms(20);
            network.handle(id, Event::ConnectionRefused(address(1)));
        }
        network.within_ms(200, |it| leaders(it.image(3)) == [2, 3].into());
    }
}

#[test]
fn refusals_that_only_one_voter_gets_start_no_election() {
    for id in [2, 3] {
        let mut network = with_topic();
        let before = network.node(1).plane.status().quorum;
        for _ in 0..200 {
            network.handle(id, Event::ConnectionRefused(address(1)));
            network.pass_ms(10);
        }
        assert_eq!(network.node(1).plane.status().quorum, before);
    }
}

#[test]
fn a_restarted_or_wiped_node_registers_before_its_session_expires() {
    for (id, is_wiped) in [(1, false), (2, false), (2, true)] {
        let mut network = with_topic();
        if is_wiped {
            network.files.remove(&id);
        }
        network.start(id);
        network.wait_ready();
        assert_eq!(leaders(network.image(id)), [3 - id, 3].into());
    }
}

#[test]
fn a_node_with_stuck_shards_is_fenced_until_they_respond() {
    for id in [1, 2] {
        let mut network = with_topic();
        network.node(id).is_stuck = true;
        network.within_ms(4500, |it| !leaders(it.image(id)).contains(&id));
        assert_eq!(
            network.node(id).plane.status().not_ready.as_deref(),
            Some("this broker is fenced")
        );
        network.node(id).is_stuck = false;
        network.within_ms(300, |it| it.image(3).is_active(NodeId(id)));
    }
}

#[test]
fn without_a_quorum_commands_fail_retriably_and_then_at_once() {
    let mut network = with_topic();
    network.nodes.retain(|id, _| *id == 1);
    assert_eq!(
        network.call(1, create("t")).unwrap_err().kind,
        ControllerErrorKind::NotController
    );
    assert!(network.submit(1, create("u")).try_recv().unwrap().is_err());
}

#[test]
fn a_stopping_controller_hands_over_its_partitions_and_the_quorum() {
    let mut network = with_topic();
    network.handle(1, Event::ShutDown);
    network.within_ms(200, |it| it.clean_stops.contains_key(&1));
    assert_eq!(leaders(network.image(2)), [2, 3].into());
    network.within_ms(300, |it| it.image(2).broker(NodeId(1)).unwrap().fenced);
}

#[test]
fn all_nodes_stop_within_seconds_and_lead_again_after_a_start() {
    for gap_ms in [0, 10, 30, 1000] {
        let mut network = with_topic();
        for id in 1..=3 {
            network.pass_ms(gap_ms);
            network.handle(id, Event::ShutDown);
        }
        network.within_ms(3500, |it| it.nodes.is_empty());
        (1..=3).for_each(|id| network.start(id));
        network.wait_ready();
        network.within_ms(100, |it| !leaders(it.image(1)).contains(&-1));
    }
}

#[test]
fn a_shutdown_with_stuck_shards_ends_after_thirty_seconds() {
    let mut network = with_topic();
    network.node(2).is_stuck = true;
    network.handle(2, Event::ShutDown);
    network.pass_ms(29_000);
    assert!(network.nodes.contains_key(&2));
    network.within_ms(1000, |it| !it.nodes.contains_key(&2));
}

#[test]
fn a_displaced_process_ends_instead_of_registering_again() {
    let mut network = with_topic();
    let mut displaced = network.node(2).plane.broker.take().unwrap().lifecycle;
    network.start(2);
    network.wait_ready();
    assert!(
        displaced
            .follow(network.image(1))
            .unwrap_err()
            .starts_with("duplicate node id")
    );
}

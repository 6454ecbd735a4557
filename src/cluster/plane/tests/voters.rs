use super::*;
use crate::quorum::{QuorumDescription, QuorumRequest};
use crate::store::sim::Faults;

type ControlResult = Result<QuorumDescription, ControllerError>;

impl Network {
    fn begin_set_voter(
        &mut self,
        at: i32,
        node: i32,
        is_voter: bool,
    ) -> flume::Receiver<ControlResult> {
        let (reply, answer) = flume::bounded(1);
        let request = QuorumRequest::SetVoter {
            node: NodeId(node),
            is_voter,
        };
        self.handle(at, Event::Request(Request::Quorum(request, reply)));
        answer
    }

    fn set_voter(&mut self, at: i32, node: i32, is_voter: bool) -> ControlResult {
        let answer = self.begin_set_voter(at, node, is_voter);
        self.within_ms(8000, |_| !answer.is_empty());
        answer.recv().unwrap()
    }

    #[track_caller]
    fn assert_refused(&mut self, node: i32, is_voter: bool, reason: &str) {
        let before = self.quorum(1).voters;
        let error = self.set_voter(1, node, is_voter).unwrap_err();
        assert!(error.message.contains(reason), "{error}");
        assert_eq!(self.quorum(1).voters, before);
    }

    fn unregister(&mut self, node: i32) -> Result<(), ControllerError> {
        self.within_ms(4000, |it| !it.image(2).is_active(NodeId(node)));
        let (reply, answer) = flume::bounded(1);
        self.handle(2, Event::Request(Request::Unregister(NodeId(node), reply)));
        self.within_ms(1000, |_| !answer.is_empty());
        answer.recv().unwrap()
    }

    fn start_listing(&mut self, id: i32, listed: &[i32]) {
        self.start_with(id, |it| {
            it.voters = listed
                .iter()
                .map(|id| (NodeId(*id), address(*id)))
                .collect()
        });
    }
}

fn with_nodes(count: i32) -> Network {
    let mut network = Network::of_three();
    (4..=count).for_each(|id| network.start(id));
    network.wait_ready();
    network
}

#[test]
fn all_first_voters_are_replaced_while_the_lists_stay_old() {
    let mut network = with_nodes(6);
    for id in 1..=3 {
        network.set_voter(id + 3, id + 3, true).unwrap();
        assert_ne!(network.set_voter(id, id, false).unwrap().leader, NodeId(id));
    }
    // A new node and a wiped voter find a leader that they do not list.
    network.start(7);
    network.files.remove(&5);
    network.start(5);
    network.within_ms(5000, |it| it.nodes.values().all(|node| node.is_ready));
    assert_eq!(network.quorum(5).voters, [4, 5, 6].map(NodeId));
    network.pass_ms(200);

    // Another cluster takes the listed addresses.
    network.nodes.clear();
    for id in 1..=3 {
        network.files.remove(&id);
        network.start(id);
    }
    network.wait_ready();
    network.start(5);
    network.pass_ms(1000);
    let reason = network.node(5).plane.status().not_ready.unwrap();
    assert!(
        reason.contains("node 4 at node:4 does not answer"),
        "{reason}"
    );
    network.start(6);
    network.within_ms(6000, |it| it.nodes.values().all(|node| node.is_ready));
    network.call(5, Request::AllocateProducerIds).unwrap();
}

#[test]
fn a_list_neither_adds_a_voter_nor_brings_one_back() {
    let mut network = Network::of_three();
    network.set_voter(1, 3, false).unwrap();
    network.files.remove(&3);
    for id in 3..=5 {
        network.start_listing(id, &[1, 2, 3, 4, 5]);
    }
    network.wait_ready();
    network.pass_ms(2000);
    assert_eq!(network.quorum(4).voters, [1, 2].map(NodeId));
}

#[test]
fn changes_that_would_lose_the_quorum_are_refused() {
    let mut network = with_nodes(4);
    network.assert_refused(9, true, "node 9 has not joined");
    network.pause(4);
    network.assert_refused(4, true, "node 4 does not respond");
    network.resume(4);
    network.pause(3);
    network.assert_refused(
        2,
        false,
        "only 1 of 2 voters available (node 3 does not respond)",
    );
    network.assert_refused(1, false, "only 1 of 2 voters");
    network.set_voter(2, 3, false).unwrap();
    network.set_voter(2, 2, false).unwrap();
    network.assert_refused(1, false, "the last voter");

    network.files[&4].set_faults(Faults {
        is_full: true,
        ..Faults::default()
    });
    for name in ["a", "b"] {
        let topic = NewTopic {
            num_partitions: 8000,
            replication_factor: 2,
            ..NewTopic::with_defaults(name)
        };
        assert!(is_created(network.call(1, create_topics(vec![topic]))));
    }
    network.assert_refused(4, true, "entries behind");
}

#[test]
fn a_sole_voter_restarts_without_the_others_but_not_as_a_single_node() {
    let mut network = Network::of_three();
    for id in [1, 3] {
        network.set_voter(2, id, false).unwrap();
    }
    network.nodes.clear();
    let message = network.expect_failure(2, |it| {
        it.start_with(2, |cluster| cluster.controller_listener = None)
    });
    assert!(message.contains("a cluster of several nodes"), "{message}");
    for id in [2, 1] {
        network.start(id);
        network.wait_ready();
    }
    network.set_voter(1, 1, true).unwrap();
    assert_eq!(network.quorum(1).voters, [1, 2].map(NodeId));
}

#[test]
#[ignore = "gate"]
fn a_change_outlasts_the_death_of_the_controller_at_any_step() {
    for (node, is_voter) in [(5, true), (2, false), (3, false)] {
        for delay_ms in (0..160).step_by(ringmain_base::testing::sized(20, 10)) {
            let mut network = with_nodes(5);
            network.set_voter(4, 4, true).unwrap();
            let answer = network.begin_set_voter(5, node, is_voter);
            network.pass_ms(delay_ms);
            network.nodes.remove(&1);
            network.within_ms(8000, |_| !answer.is_empty());
            let (leader, voters) = (
                answer.recv().unwrap().unwrap().leader,
                network.quorum(5).voters,
            );
            assert_eq!(voters.contains(&NodeId(node)), is_voter);
            assert!(voters.contains(&leader));
            network.call(5, Request::AllocateProducerIds).unwrap();
        }
    }
}

#[test]
fn an_unregistered_process_ends_and_a_new_start_registers_again() {
    for (pause_ms, learners) in [(0, 1), (6000, 0)] {
        let mut network = Network::of_three();
        network.pause(3);
        assert!(
            network
                .unregister(3)
                .unwrap_err()
                .message
                .contains("remove-voter 3")
        );
        network.set_voter(2, 3, false).unwrap();
        network.unregister(3).unwrap();
        network.pass_ms(pause_ms);
        assert_eq!(network.quorum(1).learners.len(), learners);
        assert!(
            network
                .expect_failure(3, |it| it.resume(3))
                .contains("was unregistered")
        );
        network.pass_ms(pause_ms);
        network.start(3);
        network.wait_ready();
        network.set_voter(2, 3, true).unwrap();
    }
}

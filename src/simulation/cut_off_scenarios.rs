//! Leaders that lose the quorum, their followers, or both.

use kafka_protocol::error::ResponseError::{NotLeaderOrFollower, RequestTimedOut};

use super::network::Kind;
use super::plan::Cleanup::Never;
use super::requests::{Acks, COMMIT_TIMEOUT_MS, Request, Response};
use super::script::{Script, assert_caught, plan};
use super::wire::Client;
use super::world::{CLIENTS, Stop};
use ringmain_base::{NodeId, Offset};
use ringmain_engine::partition::PartitionError::NotLeader;
use ringmain_engine::partition::flaws::Flaw;
use ringmain_engine::partition::state::Isolation;

/// Longer than a leader takes to notice that it is cut off.
const SILENCE_MS: u64 = 3_000;

impl Script {
    /// Separates these nodes from the others, but not from the clients.
    pub fn cut_off(&self, side: &[i32]) {
        let (inside, outside): (Vec<_>, Vec<_>) =
            self.plan.nodes().partition(|node| side.contains(&node.0));
        let cut = &mut self.network.borrow_mut().cut;
        for kind in [Kind::Control, Kind::Request, Kind::Response] {
            for &one in &inside {
                for &other in &outside {
                    cut.extend([(one, other, kind), (other, one, kind)]);
                }
            }
        }
    }

    fn request_node_1(&self, request: Request) -> Response {
        let (world, key) = (std::rc::Rc::clone(self), self.key);
        self.block_on(
            CLIENTS,
            async move { world.call(NodeId(1), key, request).await },
        )
    }

    #[track_caller]
    fn assert_writes_refused(&self) {
        let end = self.replica(1).log_end();
        for acks in [Acks::Leader, Acks::All] {
            let response = self.request_node_1(Request::Produce(self.record(), acks));
            assert_eq!(response, Err(NotLeaderOrFollower), "a former leader writes");
        }
        assert_eq!(self.replica(1).log_end(), end);
    }
}

#[test]
#[ignore = "gate"]
fn a_leader_in_a_minority_refuses_writes_until_it_knows_its_successor() {
    for (side, leader, isr) in [(&[1][..], 2, &[2, 3][..]), (&[1, 2], 3, &[3])] {
        let script = Script::start(plan(3, 1, Never));
        script.cut_off(side);
        script.run_for(SILENCE_MS);
        script.assert_writes_refused();
        script.wait_for(leader, isr);
        script.delay_images(NodeId(1), true);
        script.heal_network();
        script.run_for(SILENCE_MS);
        script.assert_writes_refused();
        script.finish();
    }
}

#[test]
fn a_write_that_waits_for_followers_fails_when_its_leader_is_cut_off() {
    let script = Script::start(plan(3, 2, Never));
    script.cut_off(&[1]);
    script.run_for(1_000);
    let (mut client, key) = (Client::new(&script), script.key);
    let (request, sent_ms) = (
        Request::Produce(script.record(), Acks::All),
        script.clock.now_ms(),
    );
    client.timeout_ms = 60_000;
    let response = script.block_on(CLIENTS, async move {
        client.request(NodeId(1), key, request).await
    });
    // The batch is stored, and another error would say that it is not.
    assert_eq!(response, Err(RequestTimedOut));
    assert!(script.clock.now_ms() < sent_ms + COMMIT_TIMEOUT_MS as u64);
    assert_eq!(script.replica(1).log_end(), Offset(2));
    script.finish();
}

fn resume_a_replaced_leader() {
    let script = Script::start(plan(3, 2, Never));
    let process = script.process(NodeId(1)).unwrap();
    script.delay_images(NodeId(1), true);
    process.pause();
    script.run_for(SILENCE_MS);
    script.wait_for(2, &[2, 3]);
    process.resume();
    script.assert_writes_refused();
    script.finish();
}

#[test]
fn messages_from_before_a_pause_do_not_let_a_leader_write() {
    resume_a_replaced_leader();
    assert_caught(
        Flaw::OldPingsCount,
        "a former leader writes",
        resume_a_replaced_leader,
    );
}

#[test]
#[ignore = "gate"]
fn a_leader_without_a_quorum_writes_on_if_no_replica_can_have_replaced_it() {
    for (replicas, stop, acks) in [
        (1, Stop::PowerLoss, Acks::All),
        (2, Stop::PowerLoss, Acks::All),
        (3, Stop::Kill, Acks::Leader),
    ] {
        let script = Script::start(plan(replicas, 2, Never));
        (3..=5).for_each(|node| script.stop_node(NodeId(node), stop));
        for _ in 0..20 {
            script.run_for(500);
            let response = script.request_node_1(Request::Produce(script.record(), acks));
            assert!(response.is_ok(), "{replicas} replicas: {response:?}");
        }
        script.finish();
    }
}

#[test]
fn a_last_survivor_serves_reads_and_writes_again_with_its_follower() {
    let script = Script::start(plan(2, 2, Never));
    script.cut_off(&[1]);
    (3..=5).for_each(|node| script.power_off(node));
    script.run_for(SILENCE_MS);
    script.assert_writes_refused();
    assert_eq!(
        script.send_and_wait(Request::Consume(Offset::ZERO)),
        Ok(Offset(1))
    );

    // It must not report a shorter log to a consumer that has read from a later leader.
    let (replica, isolation) = (script.replica(1), Isolation::HighWatermark);
    let epoch = replica.leader_epoch();
    let later = ringmain_base::LeaderEpoch(epoch.0 + 1);
    assert_eq!(replica.end_of_epoch(epoch, later), Err(NotLeader));
    let read = async move {
        replica
            .read_on_leader(Offset(9), epoch, isolation, 1, true.into())
            .await
            .err()
    };
    assert_eq!(script.block_on(NodeId(1), read), Some(NotLeader));

    script.heal_network();
    script.run_for(SILENCE_MS);
    script.commit(script.record());
    script.finish();
}

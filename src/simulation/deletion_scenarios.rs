//! After DeleteRecords has succeeded, no clean election brings the records back.

use kafka_protocol::ResponseError;

use super::plan::Cleanup::Delete;
use super::plan::Plan;
use super::requests::{Request, Response};
use super::script::{Script, plan};
use super::world::World;
use ringmain_base::{NodeId, Offset};

/// All replicas have four committed records.
fn start(plan: Plan) -> Script {
    let script = Script::start(plan);
    for _ in 0..3 {
        script.commit(script.record());
    }
    script.run_until("the replicas converge", || script.has_converged(script.key));
    script
}

fn delete(script: &Script, before: i64) -> Response {
    script.send_and_wait(Request::DeleteRecords(Offset(before)))
}

#[test]
fn a_deletion_succeeds_without_one_replica_but_not_without_an_eligible_one() {
    let script = start(plan(3, 2, Delete));
    script.power_off(3);
    script.wait_for(1, &[1, 2]);
    assert_eq!(delete(&script, 1), Ok(Offset(1)));
    script.power_off(2);
    script.wait_for(1, &[1]);
    assert_eq!(delete(&script, 3), Err(ResponseError::NotEnoughReplicas));
    assert_eq!(script.replica(1).log_start(), Offset(1));
    script.power_off(1);
    script.start_node(NodeId(2));
    script.wait_for(2, &[2]);
    assert_eq!(script.replica(2).log_start(), Offset(1));
    script.finish();
}

#[test]
fn a_deletion_fails_if_the_follower_that_it_waits_for_becomes_eligible() {
    let script = start(Plan {
        replica_lag_ms_max: 1_000,
        ..plan(2, 2, Delete)
    });
    script.hold_responses(1, 2);
    script.append();
    let failed = Err(ResponseError::NotEnoughReplicasAfterAppend);
    assert_eq!(delete(&script, 3), failed);
    // The leader has moved its own log start, which must not make a retry succeed.
    assert_eq!(script.replica(1).log_start(), Offset(3));
    assert_eq!(delete(&script, 3), Err(ResponseError::NotEnoughReplicas));
    script.heal_network();
    script.wait_for(1, &[1, 2]);
    assert_eq!(delete(&script, 3), Ok(Offset(3)));
    script.finish();
}

/// Node 2 misses a deletion and `meanwhile`. It loses power at the moment at which it has joined the ISR again.
fn a_follower_returns(meanwhile: fn(&Script)) {
    let script = start(plan(2, 1, Delete));
    script.power_off(2);
    script.wait_for(1, &[1]);
    assert_eq!(delete(&script, 3), Ok(Offset(3)));
    meanwhile(&script);
    script.start_node(NodeId(2));
    script.step_until("it joins the ISR", || script.isr() == [1, 2]);
    script.power_off(1);
    script.power_off(2);
    script.start_node(NodeId(2));
    script.run_until("its replica is open", || {
        World::replica(&script, NodeId(2), script.key).is_some()
    });
    assert_eq!(script.replica(2).log_start(), Offset(3));
    script.finish();
}

#[test]
fn a_follower_saves_the_log_start_before_it_joins_the_isr() {
    a_follower_returns(|_| {});
}

#[test]
fn a_later_leader_also_requires_the_log_start_of_a_joining_follower() {
    a_follower_returns(|script| {
        let epoch = script.partition(script.key).leader_epoch;
        script.power_off(1);
        script.start_node(NodeId(1));
        script.run_until("a new epoch", || {
            script.partition(script.key).leader_epoch > epoch
        });
        script.wait_for(1, &[1]);
    });
}

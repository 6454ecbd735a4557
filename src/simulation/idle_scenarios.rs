//! Idle replicas get no ticks, and behave as if they did.

use std::collections::BTreeSet;

use super::plan::Cleanup::Never;
use super::plan::{Plan, Topic};
use super::script::{Script, plan};
use ringmain_base::{NodeId, PartitionKey};

const LAG_MS_MAX: u64 = 3_000;

/// Eight partitions that have been idle for longer than a follower may lag.
fn start() -> Script {
    let plan = plan(3, 2, Never);
    let topic = |number| Topic {
        name: format!("t{number}"),
        ..plan.topics[0].clone()
    };
    let topics = (0..8).map(topic).collect();
    let script = Script::start(Plan {
        topics,
        replica_lag_ms_max: LAG_MS_MAX,
        ..plan
    });
    script.run_for(2 * LAG_MS_MAX);
    script
}

/// The partitions that any node visits during `step` and the next two seconds.
fn ticked_by(script: &Script, step: impl FnOnce()) -> BTreeSet<PartitionKey> {
    let take = || {
        let mut keys = BTreeSet::new();
        for broker in script.plan.nodes().filter_map(|it| script.broker(it)) {
            keys.extend(broker.ticked.take());
        }
        keys
    };
    take();
    step();
    script.run_for(2_000);
    take()
}

#[test]
#[ignore = "gate"]
fn only_the_partitions_that_change_are_visited() {
    let script = start();
    assert_eq!(ticked_by(&script, || ()).len(), 0);
    assert_eq!(
        ticked_by(&script, || script.append()),
        BTreeSet::from([script.key])
    );
    let grown = ticked_by(&script, || script.add_partition(NodeId(1)));
    assert_eq!(Vec::from_iter(grown.iter().map(|it| it.partition)), [1]);
    script.finish();
}

#[test]
#[ignore = "gate"]
fn replicas_become_idle_again_while_a_node_is_down() {
    let script = start();
    script.power_off(1);
    script.run_until("the node has left the ISR", || script.isr() == [2, 3]);
    script.run_for(3_000);
    assert_eq!(ticked_by(&script, || ()).len(), 0);
    script.finish();
}

#[test]
fn a_follower_lags_from_the_first_append_after_a_pause() {
    let script = start();
    script.stall_disk(NodeId(3), true);
    let epoch = script.partition(script.key).partition_epoch;
    let ticked = ticked_by(&script, || {
        script.append();
        script.run_for(LAG_MS_MAX / 2);
        assert_eq!(script.partition(script.key).partition_epoch, epoch);
        script.wait_for(1, &[1, 2]);
    });
    assert_eq!(ticked, BTreeSet::from([script.key]));
    script.finish();
}

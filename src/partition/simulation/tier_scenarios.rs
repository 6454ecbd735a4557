//! Tiered storage: random runs with a faulty store, and the orders of events that those reach too seldom.
//!
//! The variables of [`super::seeds`] apply.

use std::rc::Rc;

use super::clients::Load;
use super::faults::Injector;
use super::plan::{Cleanup, Plan};
use super::records::Batch;
use super::script::{Script, assert_caught, plan};
use super::seeds::{outcome_of, run_seeds};
use super::world::{Cluster, World};
use crate::base::NodeId;
use crate::partition::flaws::Flaw;

const SEEDS: u64 = 80;
const FAULTS_MS: u64 = 10_000;

const EXPECTED_EVENTS: &[&str] = &[
    "lost store request",
    "lost store response",
    "late or repeated store request",
    "object deleted",
    "remote read",
    "remote read on a follower",
    "remote search",
    "remote retention",
    "tiered log start",
    "DeleteRecords",
    "follower sent to the tier",
    "transaction aborted",
];

fn run(seed: u64) -> Cluster {
    let mut plan = Plan::random(seed);
    plan.is_tiered = true;
    for topic in plan
        .topics
        .iter_mut()
        .filter(|it| it.cleanup == Cleanup::Compact)
    {
        topic.cleanup = Cleanup::Never;
    }
    let cluster = Cluster::start(plan);
    let load = Load::start(&cluster);
    cluster.clients.spawn(disturb_store(Rc::clone(&cluster)));
    Injector::run(&cluster, FAULTS_MS);
    load.finish();
    cluster.check_convergence();
    cluster.check_tiers_settle();
    cluster
}

async fn disturb_store(world: Rc<World>) {
    let (objects, end_ms) = (&world.objects, world.clock.now_ms() + FAULTS_MS);
    while world.clock.now_ms() < end_ms {
        objects.is_down.set(world.percent(10));
        objects.fault_percent.set(world.pick(&[0, 0, 3, 10]));
        world.clients.sleep(world.below(2_000)).await;
    }
    objects.is_down.set(false);
    objects.fault_percent.set(0);
}

#[test]
fn tiered_seeds_keep_the_invariants() {
    run_seeds("tiered_seeds", SEEDS, EXPECTED_EVENTS, run);
}

#[test]
fn a_deposed_leader_would_delete_live_objects_without_the_stamps() {
    let catches = |seed: &u64| {
        let outcome = Flaw::DeleteUncommittedObjects.during(|| outcome_of(|| drop(run(*seed))));
        outcome.is_err_and(|message| message.contains("a live object is"))
    };
    assert!((0..10 * SEEDS).any(|seed| catches(&seed)));
}

fn start(replicas: i32, allows_unclean_election: bool) -> Script {
    Script::start(Plan {
        is_tiered: true,
        allows_unclean_election,
        ..plan(replicas, 1, Cleanup::Never)
    })
}

impl Script {
    fn write_segments(&self) {
        for _ in 0..20 {
            self.commit(self.record());
        }
    }

    /// Until node 1 has deleted the local copy of all that it has now.
    fn write_into_the_tier(&self) {
        let end = self.replica(1).log_end();
        self.write_segments();
        self.run_until("the records are only remote", || {
            self.replica(1).log_start() > end
        });
    }

    fn finish_tiered(&self) {
        self.finish();
        self.check_tiers_settle();
    }
}

#[test]
fn nothing_local_goes_during_an_outage() {
    fn scenario() {
        let script = start(3, false);
        script.objects.is_down.set(true);
        script.write_segments();
        script.run_for(5_000);
        script.objects.is_down.set(false);
        script.write_into_the_tier();
        script.finish_tiered();
    }
    scenario();
    assert_caught(Flaw::DeleteBeforeUpload, "nobody gave up", scenario);
}

#[test]
fn a_follower_that_begins_at_an_object_knows_the_earlier_producers() {
    fn scenario() {
        let script = start(3, false);
        script.power_off(3);
        script.wait_for(1, &[1, 2]);
        let producer = script.ledger.new_producer();
        script.commit(Batch {
            producer,
            sequence: 0,
            ..script.record()
        });
        script.write_into_the_tier();
        script.start_node(NodeId(3));
        script.finish_tiered();
        assert!(
            script.replica(3).knows_producer(producer.id),
            "it is forgotten"
        );
    }
    scenario();
    assert_caught(Flaw::NoTieredProducers, "it is forgotten", scenario);
}

#[test]
fn an_unclean_leader_begins_again_at_the_tier_end() {
    fn scenario() {
        let script = start(2, true);
        script.power_off(2);
        script.wait_for(1, &[1]);
        script.write_into_the_tier();
        script.power_off(1);
        script.start_node(NodeId(2));
        script.run_until("node 2 leads", || {
            let replica = script
                .broker(NodeId(2))
                .and_then(|it| it.replica(script.key));
            replica.is_some_and(|it| it.is_leader())
        });
        assert!(script.trace.count_of("leader reset to the tier end") > 0);
        script.write_segments();
        script.finish_tiered();
    }
    scenario();
    assert_caught(Flaw::LeadBelowTierEnd, "lacks the tier end", scenario);
}

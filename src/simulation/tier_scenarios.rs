//! Tiered storage: random runs with a faulty object store, and the orders of events that they reach too seldom.
//!
//! The variables of [`super::seeds`] apply.

use std::rc::Rc;

use super::clients::Load;
use super::faults::Injector;
use super::plan::{Cleanup, Plan};
use super::records::Batch;
use super::requests::Request;
use super::script::{Script, assert_caught, plan};
use super::seeds::run_seeds;
use super::world::{Cluster, World};
use ringmain_base::testing::sized;
use ringmain_base::{LeaderEpoch, NodeId, Offset, ProducerId};
use ringmain_engine::partition::flaws::Flaw;
use ringmain_storage::partition_files::LEADER_EPOCH_CHECKPOINT;

pub const FAULTS_MS: u64 = 10_000;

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

pub async fn disturb_store(world: Rc<World>) {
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
#[ignore = "gate"]
fn tiered_seeds_keep_the_invariants() {
    run_seeds("tiered_seeds", sized(2, 80), EXPECTED_EVENTS, run);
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

    /// Writes until node 1 has deleted the local copy of all the records that it has now.
    fn write_into_the_tier(&self) {
        let end = self.replica(1).log_end();
        self.write_segments();
        self.run_until("the records are only remote", || {
            self.replica(1).log_start() > end
        });
    }

    /// What `tier status` reports for node 1.
    fn tier_failure(&self) -> Option<String> {
        self.broker(NodeId(1)).unwrap().tier_metrics.failure()
    }

    /// Starts a fetch of the first record from node 1, and holds back its read of `key` while `meanwhile` runs.
    fn delay_read(&self, key: &str, meanwhile: impl FnOnce()) {
        self.objects.stalls_reads_of.replace(Some(key.to_owned()));
        self.run_until("the read has begun", || {
            self.send_request(NodeId(1), self.key, Request::Consume(Offset::ZERO));
            self.objects.has_stalled_read.take()
        });
        meanwhile();
        self.objects.stalls_reads_of.take();
        self.run_for(500);
    }

    fn finish_tiered(&self) {
        self.finish();
        self.check_tiers_settle();
    }
}

#[test]
#[ignore = "gate"]
fn no_local_segment_is_deleted_during_an_outage() {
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
#[ignore = "gate"]
fn uploads_go_on_when_older_objects_are_denied() {
    // The suffix of the denied keys, and whether the leader loses the manifest that it has in memory.
    for (suffix, restarts) in [(".meta", true), ("manifest", true), ("", false)] {
        let script = start(1, false);
        script.write_into_the_tier();
        script.run_for(5_000);
        let keys = script.objects.contents.borrow().clone().into_keys();
        *script.objects.denied.borrow_mut() = keys.filter(|it| it.ends_with(suffix)).collect();
        if restarts {
            script.power_off(1);
            script.start_node(NodeId(1));
        }
        script.run_for(10_000);
        script.write_into_the_tier();
        assert!(script.trace.count_of("denied read") > 0, "{suffix}");
        script.objects.denied.borrow_mut().clear();
        script.finish_tiered();
    }
}

#[test]
#[ignore = "gate"]
fn a_full_disk_on_any_replica_has_its_open_segment_uploaded_and_deleted() {
    for (replicas, full) in [(1, 1), (3, 1), (3, 3)] {
        let script = start(replicas, false);
        let end = script.commit(script.record());
        script.run_for(3_000);
        assert!(
            script
                .image()
                .tier(script.key)
                .is_some_and(|it| !it.has_records())
        );
        script.fill_disk(NodeId(full), true);
        script.run_until("the full disk has no records", || {
            let replica = script.replica(full);
            replica.log_start() == end && replica.size_bytes() == 0
        });
        script.fill_disk(NodeId(full), false);
        script.finish_tiered();
    }
}

/// Node 3 is off, and the producer's only batch is in the object store.
fn with_a_tiered_producer() -> (Script, ProducerId) {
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
    (script, producer.id)
}

#[test]
#[ignore = "gate"]
fn a_follower_that_begins_at_an_object_knows_the_earlier_producers() {
    fn scenario() {
        let (script, producer) = with_a_tiered_producer();
        script.start_node(NodeId(3));
        script.finish_tiered();
        assert!(
            script.replica(3).knows_producer(producer),
            "it is forgotten"
        );
    }
    scenario();
    assert_caught(Flaw::NoTieredProducers, "it is forgotten", scenario);
}

#[test]
#[ignore = "gate"]
fn later_objects_have_the_producers_of_a_denied_one() {
    let (script, producer) = with_a_tiered_producer();
    script.run_for(5_000);
    let keys = script.objects.contents.borrow().clone().into_keys();
    *script.objects.denied.borrow_mut() = keys.filter(|it| it.ends_with(".meta")).collect();
    script.write_into_the_tier();
    assert!(script.trace.count_of("denied read") > 0);
    script.objects.denied.borrow_mut().clear();
    script.start_node(NodeId(3));
    script.finish_tiered();
    assert!(script.replica(3).knows_producer(producer));
}

#[test]
fn a_follower_that_begins_at_an_object_joins_a_leader_that_lost_its_epochs() {
    let script = start(2, true);
    script.power_off(2);
    script.wait_for(1, &[1]);
    script.write_into_the_tier();
    script.run_for(5_000);
    script.power_off(1);
    let (disk, folder) = script.locate(NodeId(1), script.key);
    disk.damage(&folder.join(LEADER_EPOCH_CHECKPOINT), 0, b"junk")
        .unwrap();
    script.start_node(NodeId(1));
    script.run_for(5_000);
    let leader = script.replica(1);
    assert_eq!(
        leader.epoch_before(leader.log_start()),
        LeaderEpoch::UNKNOWN
    );
    script.start_node(NodeId(2));
    script.finish_tiered();
}

#[test]
#[ignore = "gate"]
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

#[test]
#[ignore = "gate"]
fn a_deposed_leader_deletes_nothing_of_its_successor() {
    fn scenario() {
        let script = start(3, false);
        script.write_into_the_tier();
        script.objects.stalls_listings_of.set(Some(NodeId(1)));
        script.run_until("node 1 looks for garbage", || {
            script.objects.has_stalled_listing.get()
        });
        let manifest = || script.image().tier(script.key).and_then(|it| it.manifest);
        let former = manifest();
        script.cut_off(&[1]);
        script.wait_for(2, &[2, 3]);
        script.write_segments();
        script.run_until("node 2 has uploaded", || manifest() > former);
        script.objects.stalls_listings_of.set(None);
        script.run_for(3_000);
        script.heal_network();
        script.finish_tiered();
    }
    scenario();
    assert_caught(Flaw::DeleteUncommittedObjects, "a live object is", scenario);
}

#[test]
#[ignore = "gate"]
fn uploads_of_another_history_are_neither_taken_over_nor_deleted() {
    fn scenario() {
        let [script, other] = [start(1, false), start(1, false)];
        script.objects.is_down.set(true);
        for (run, count) in [(&script, 80), (&other, 60)] {
            for _ in 0..count {
                run.commit(Batch::plain(vec![(1, Some(count))]));
            }
        }
        other.finish_tiered();
        script.power_off(1);
        let abandoned = other.objects.contents.borrow().clone();
        script.objects.contents.replace(abandoned.clone());
        script.objects.is_down.set(false);
        script.finish();
        script.run_for(5_000);
        assert!(script.trace.count_of("uploads blocked") > 0);
        assert!(*script.objects.contents.borrow() == abandoned);

        // As `tier claim` does.
        let stamp = other.manifest(&other.image(), other.key).unwrap().stamp;
        let key = script.image().tier_place(script.key).claimed_key(stamp);
        script
            .objects
            .contents
            .borrow_mut()
            .insert(key, Default::default());
        script.write_into_the_tier();
        script.finish_tiered();
    }
    scenario();
    assert_caught(
        Flaw::NoBatchComparison,
        "the tier has another record",
        scenario,
    );
}

#[test]
#[ignore = "gate"]
fn a_lost_manifest_is_written_again_as_it_was() {
    let script = start(2, false);
    for (stopped, next) in [(1, 2), (2, 1)] {
        script.power_off(stopped);
        script.wait_for(next, &[next]);
        script.write_segments();
        script.finish();
    }
    for is_in_memory in [true, false] {
        script.run_for(5_000);
        script.finish_tiered();
        let manifest = || script.manifest(&script.image(), script.key).unwrap();
        let lost = manifest();
        assert!(lost.epochs.len() > 1);
        if !is_in_memory {
            (1..=2).for_each(|node| script.power_off(node));
        }
        let key = script
            .image()
            .tier_place(script.key)
            .manifest_key(lost.stamp);
        script.objects.contents.borrow_mut().remove(&key);
        script.heal();
        script.run_until("there is another manifest", || {
            script.image().tier(script.key).unwrap().manifest > Some(lost.stamp)
        });
        let written = manifest();
        assert!(
            written.objects.starts_with(&lost.objects),
            "{written:?}, {lost:?}"
        );
        assert!(
            written.epochs.starts_with(&lost.epochs),
            "{written:?}, {lost:?}"
        );
    }
    script.finish_tiered();
}

#[test]
#[ignore = "gate"]
fn a_late_read_of_a_manifest_that_was_rebuilt_or_replaced_is_no_failure() {
    for is_read_only in [true, false] {
        let script = start(1, false);
        script.write_into_the_tier();
        script.run_for(5_000);
        script.finish_tiered();
        script.stop_cleanly(NodeId(1));
        let (objects, place) = (&script.objects, script.image().tier_place(script.key));
        let committed = || script.image().tier(script.key).unwrap().manifest.unwrap();
        let (lost, key) = (committed(), place.manifest_key(committed()));
        objects.contents.borrow_mut().remove(&key);
        objects.is_read_only.set(is_read_only);
        // The rebuild begins with a listing.
        objects.stalls_listings_of.set(Some(NodeId(1)));
        script.start_node(NodeId(1));
        script.run_until("the loss is reported", || script.tier_failure().is_some());
        script.delay_read(&key, || {
            assert!(script.tier_failure().unwrap().contains(&key));
            objects.stalls_listings_of.set(None);
            script.run_until("the manifest is rebuilt", || {
                script.tier_failure().is_none() && (is_read_only || committed() > lost)
            });
        });
        assert_eq!(script.tier_failure(), None, "read-only: {is_read_only}");
    }
}

#[test]
#[ignore = "gate"]
fn a_missing_object_is_a_failure_only_while_the_log_has_its_offsets() {
    for is_expired in [true, false] {
        let script = Script::start(Plan {
            is_tiered: true,
            ..plan(1, 1, Cleanup::Delete)
        });
        script.write_into_the_tier();
        script.run_for(5_000);
        let (objects, image) = (&script.objects, script.image());
        let first = script.manifest(&image, script.key).unwrap().objects[0];
        let key = image.tier_place(script.key).log_key(&first);
        script.delay_read(&key, || {
            if is_expired {
                (script.send_and_wait(Request::DeleteRecords(first.end))).unwrap();
                script.run_until("the object is deleted", || {
                    !objects.contents.borrow().contains_key(&key)
                });
            } else {
                objects.contents.borrow_mut().remove(&key);
            }
        });
        let expected = (!is_expired).then(|| format!("the object {key} is missing"));
        assert_eq!(script.tier_failure(), expected);
    }
}

//! `link reverse`: the orders of events that its [random runs](super::mirroring::reversing) reach too seldom.

use std::ops::Deref;
use std::path::Path;
use std::rc::Rc;

use super::broker::{DATA_DIR, Replica};
use super::coordinator_scenarios::plan_with_coordinators;
use super::mirroring::reversing::Reversal;
use super::network::{Kind, Link};
use super::plan::{Cleanup, Plan};
use super::records::Batch;
use super::requests::{Acks, Request::Produce};
use super::script::{assert_caught, plan};
use super::transacting::TransactionalProducer;
use super::world::{CLIENTS, Cluster, Stop, World};
use ringmain_base::testing::sized;
use ringmain_base::{NodeId, Offset, PartitionKey};
use ringmain_engine::partition::flaws::Flaw;
use ringmain_engine::partition::mirror::reversal::{self, Unproved};
use ringmain_protocol::marker::TransactionResult::{self, Abort, Commit};
use ringmain_storage::high_watermarks::HIGH_WATERMARKS;

/// From the topic's leader to the transaction coordinator.
const VERIFICATIONS: Link = (NodeId(1), NodeId(4), Kind::Request);
/// The standby does not use it.
const KEY: u64 = 9;

struct OldPrimary {
    cluster: Cluster,
    key: PartitionKey,
    reversal: Reversal,
}

/// A producer, and the number of its transaction.
type Transaction = (TransactionalProducer, u64);

impl Deref for OldPrimary {
    type Target = Rc<World>;

    fn deref(&self) -> &Rc<World> {
        &self.cluster
    }
}

impl OldPrimary {
    /// The topic has three records.
    fn start(plan: Plan) -> Self {
        let cluster = Cluster::start(plan);
        let this = Self {
            key: cluster.data_keys()[0],
            reversal: Reversal::first(&cluster),
            cluster,
        };
        this.run_for(500);
        this.write(3);
        this
    }

    fn run<T: 'static>(&self, step: impl AsyncFnOnce(Reversal) -> T + 'static) -> T {
        let reversal = self.reversal.clone();
        self.block_on(CLIENTS, async move { step(reversal).await })
    }

    /// Returns the offset after the batch.
    fn commit(&self, batch: Batch) -> Offset {
        let (world, key, request) = (Rc::clone(self), self.key, Produce(batch, Acks::All));
        let leader = self.partition(key).leader;
        (self.run(async move |_| world.call(leader, key, request).await)).unwrap()
    }

    fn write(&self, count: u64) -> Offset {
        let batches =
            (0..count).map(|_| Batch::plain(vec![(KEY, Some(16 * self.below(1_000_000)))]));
        batches.fold(Offset::ZERO, |_, it| self.commit(it))
    }

    fn begin(&self, id: &'static str) -> Transaction {
        let world = Rc::clone(self);
        let started = self.run(async move |_| TransactionalProducer::start(&world, id, true).await);
        let producer = started.expect("the coordinator responds");
        let number = producer.begin();
        (producer, number)
    }

    fn write_in(&self, (producer, number): &mut Transaction) -> Offset {
        self.commit(producer.next_batch(self.key, *number))
    }

    /// Leaves time for the marker.
    fn end(&self, (mut producer, number): Transaction, result: TransactionResult) {
        let ended = self.run(async move |_| producer.end(number, result).await);
        ended.expect("the coordinator responds");
        self.run_for(100);
    }

    /// The standby has copied the offsets below `copied`.
    fn fence(&self, copied: Offset) {
        self.run(async |it| while it.fence().await.is_none() {});
        self.reversal.promote_standby(copied);
    }

    fn plan(&self, recopies: bool) -> Result<reversal::Plan, Unproved> {
        (self.run(async move |it| it.plan(recopies).await)).expect("the leader responds")
    }

    fn cut(&self, plan: reversal::Plan) {
        self.run(async move |it| {
            it.keep(&plan).await.expect("the leader responds");
            while it.cut(&plan).await.is_none() {}
        });
    }

    fn reverse(&self, copied: Offset) {
        self.fence(copied);
        self.cut(self.plan(false).unwrap());
    }

    fn promote(&self) {
        self.run(async |it| {
            it.catch_up().await;
            it.promote(0, false).await;
        });
        self.run_for(100);
    }

    fn finish(&self) {
        self.promote();
        self.heal();
        self.reversal.check_nothing_lost();
    }
}

/// The batch has passed the check of its connection, and waits for its coordinator while the fence settles. Its
/// transaction ends after the logs were compared.
fn write_during_the_fence() {
    let old = OldPrimary::start(plan_with_coordinators());
    let mut transaction = old.begin("a");
    let batch = transaction.0.next_batch(old.key, transaction.1);
    old.hold(VERIFICATIONS);
    old.send_request(NodeId(1), old.key, Produce(batch, Acks::All));
    old.run_for(50);
    old.fence(Offset(3));
    let plan = old.plan(false).unwrap();
    assert_eq!(plan.change.cut, None);
    old.release(VERIFICATIONS);
    old.run_for(100);
    old.end(transaction, Abort);
    old.cut(plan);
    old.finish();
}

#[test]
fn a_settled_log_gets_no_batch_and_no_marker() {
    write_during_the_fence();
    assert_caught(
        Flaw::WritesBehindFence,
        "a write passes the fence",
        write_during_the_fence,
    );
    assert_caught(
        Flaw::MarkersBehindFence,
        "a record that its source lacks",
        write_during_the_fence,
    );
}

fn commit_after_the_failover() {
    let old = OldPrimary::start(plan_with_coordinators());
    let mut transaction = old.begin("a");
    let copied = old.write_in(&mut transaction);
    old.end(transaction, Commit);
    old.reverse(copied);
    old.finish();
}

#[test]
fn a_committed_transaction_that_the_failover_has_aborted_is_kept() {
    commit_after_the_failover();
    assert_caught(
        Flaw::OpenTransactionsNotKept,
        "neither in the topic nor kept",
        commit_after_the_failover,
    );
}

/// Only one follower has dropped the shared records in favour of uncopied ones. It is down through the reversal, and has not
/// saved its high watermark.
fn reverse_without_a_compacted_replica() -> OldPrimary {
    let compacts_first = |seed| {
        let old = OldPrimary::start(Plan {
            seed,
            shard_count: Some(1),
            ..plan(3, 2, Cleanup::Compact)
        });
        let has_compacted = |node| {
            let replica = old.replica(NodeId(node), old.key);
            replica.is_some_and(|it| it.log().gaps_below() > Offset::ZERO)
        };
        old.write(30);
        old.step_until("a replica has compacted", || {
            old.trace.count_of("compaction") > 0
        });
        let node = NodeId((2..=3).find(|it| has_compacted(*it))?);
        old.stop_node(node, Stop::Kill);
        old.fence(Offset(3));
        old.run_for(100);
        let is_first = !(1..=3).any(has_compacted);
        is_first.then_some((old, node))
    };
    let (old, node) = (1..).find_map(compacts_first).unwrap();
    let path = Path::new(DATA_DIR).join("core-000").join(HIGH_WATERMARKS);
    let _ = old.disk(node, old.any_dir()).damage(&path, 0, b"junk");
    old.cut(old.plan(false).unwrap());
    old
}

#[test]
#[ignore = "gate"]
fn a_replica_that_has_compacted_beyond_the_cut_is_rebuilt() {
    let old = reverse_without_a_compacted_replica();
    old.finish();
    assert!(old.trace.count_of("rebuild after a cut") > 0);
}

fn miss_two_reversals() {
    let mut old = reverse_without_a_compacted_replica();
    old.promote();
    old.reversal = old.reversal.next();
    let copied = old.commit(Batch::plain(vec![(0, Some(0))]));
    old.reverse(copied);
    old.finish();
}

#[test]
#[ignore = "gate"]
fn a_replica_may_miss_two_reversals() {
    miss_two_reversals();
    assert_caught(
        Flaw::MissedCutIgnored,
        "replicas disagree on a key",
        miss_two_reversals,
    );
}

#[test]
#[ignore = "gate"]
fn a_cut_survives_a_crash_of_its_leader() {
    for count in (1..).step_by(sized(5, 1)) {
        let (old, node) = (OldPrimary::start(plan_with_coordinators()), NodeId(1));
        old.write(3);
        old.fence(Offset(3));
        let plan = old.plan(false).unwrap();
        old.delay_images(node, true);
        old.cut(plan);
        let disk = old.disk(node, old.any_dir());
        disk.crash_at(disk.operations() + count);
        old.delay_images(node, false);
        old.step_until("it has crashed or cut its log", || {
            let is_cut = |it: Replica| it.log_end() == Offset(3) && it.is_leader();
            old.broker(node).is_none() || old.replica(node, old.key).is_some_and(is_cut)
        });
        let has_crashed = old.broker(node).is_none();
        old.heal();
        old.finish();
        if !has_crashed {
            return assert!(count > 1, "the cut needs no disk operation");
        }
    }
}

/// The mirror skips what its source has deleted, and aborts its open transactions in the skipped offsets.
fn delete_one_of_two_aborts() {
    let old = OldPrimary::start(plan_with_coordinators());
    let mut transactions = ["a", "b"].map(|id| old.begin(id));
    let copied = (transactions.iter_mut()).fold(Offset::ZERO, |_, it| old.write_in(it));
    transactions.into_iter().for_each(|it| old.end(it, Commit));
    old.fence(copied);
    old.reversal.delete_at_standby(copied.next());
    old.cut(old.plan(true).unwrap());
    old.finish();
}

#[test]
#[ignore = "gate"]
fn old_records_stay_if_the_standby_has_deleted_a_part_of_its_aborts() {
    delete_one_of_two_aborts();
    assert_caught(
        Flaw::DeletedMarkersIgnored,
        "an acknowledged record cannot be read",
        delete_one_of_two_aborts,
    );
}

/// A transaction spans several objects, and the cut drops the one with its marker. Returns the offset after the marker.
fn fence_after_an_uploaded_commit() -> (OldPrimary, Offset) {
    let old = OldPrimary::start(Plan {
        is_tiered: true,
        tier_cache_bytes: Some(100_000),
        ..plan_with_coordinators()
    });
    let mut transaction = old.begin("a");
    (0..12).for_each(|_| _ = old.write_in(&mut transaction));
    old.end(transaction, Commit);
    let copied = old.history(old.key).committed_end();
    old.write(20);
    old.run_until("the marker is uploaded", || {
        (old.image().tier(old.key)).is_some_and(|it| it.end.offset > copied)
    });
    old.fence(copied);
    // The controller refuses a plan from before the end of a running upload.
    old.run_for(1_000);
    (old, copied)
}

#[test]
#[ignore = "gate"]
fn a_transaction_that_spans_the_lowered_tier_end_is_not_lost() {
    let (old, copied) = fence_after_an_uploaded_commit();
    old.reversal.delete_at_standby(copied);
    old.cut(old.plan(true).unwrap());
    old.finish();
}

/// The replicas' local logs begin at different offsets.
#[test]
#[ignore = "gate"]
fn a_transaction_that_spans_the_lowered_tier_end_does_not_hang_after_a_failover() {
    let (old, _) = fence_after_an_uploaded_commit();
    old.cut(old.plan(false).unwrap());
    old.run(async |it| it.fail_over_at_once().await);
    old.check_convergence();
}

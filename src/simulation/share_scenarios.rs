//! A share-partition whose leaders and coordinators fail, by script and at random. The leases, the stored state and the
//! elections are real; the records are only offsets.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_lite::future::or;

use super::broker::Broker;
use super::clients::Load;
use super::coordinators::{Call, Reply};
use super::faults::Injector;
use super::plan::{Cleanup, Plan};
use super::script::plan;
use super::seeds::run_seeds;
use super::world::{Cluster, Stop, World, partition_in};
use crate::base::{NodeId, Offset};
use crate::config::share::ShareConfig;
use crate::coordinator::share::state::{Fence, StateRequest, StateResponse};
use crate::partition::share::lease::Leased;
use crate::partition::share::window::{Demand, Holder, Span};
use crate::protocol::share::{AcknowledgeType, Acknowledgement};
use crate::replica_manager::coordinators::groups::OFFSETS_TOPIC;

const TOPIC: &str = "t1";
const LOG_END: Offset = Offset(1 << 40);
const LOCKS_MAX: i64 = 20;
const SEEDS: u64 = 10;
const FAULTS_MS: u64 = 10_000;

/// What the members know.
#[derive(Default)]
struct Seen {
    accepted: RefCell<BTreeSet<i64>>,
    confirmed: RefCell<BTreeSet<i64>>,
    is_over: Cell<bool>,
}

impl Broker {
    async fn access_share_state(&self, request: StateRequest) -> Option<StateResponse> {
        let (world, image) = (&self.world, self.image());
        let coordinator = partition_in(&image, world.key_of(OFFSETS_TOPIC))?.leader;
        world.broker(coordinator)?;
        let call = Call::ShareState(world.key_of(TOPIC), request);
        match world
            .call_coordinator((self.node, coordinator), call, true)
            .await?
        {
            Reply::ShareState(response) => Some(response),
            _ => None,
        }
    }

    /// Loads the state, and delivers until it is fenced. It does not look at its leadership again, like a leader whose
    /// metadata is late.
    async fn lead_share_partition(&self, seen: &Seen) -> Option<()> {
        let world = &self.world;
        let fence = Fence {
            leader_epoch: self
                .replica(world.key_of(TOPIC))
                .filter(|it| it.is_leader())?
                .leader_epoch(),
            broker_epoch: self.own_id()?.broker_epoch.0,
            load: world.ledger.next_number(),
        };
        let StateResponse::Loaded(stored) = self
            .access_share_state(StateRequest { fence, write: None })
            .await?
        else {
            return None;
        };
        world.trace.count(self.node, "share-partition loaded");
        let leased = Leased::new(fence, &stored, Offset::ZERO, LOG_END, world.clock.now());
        let (leased, held) = (RefCell::new(leased), RefCell::default());
        let member = |id| self.serve_share_member(Holder(id), &leased, &held, seen);
        or(member(0), member(1)).await;
        None
    }

    /// Each member's acknowledgements have a write of their own, so writes overlap. `held` are the offsets that
    /// members have from this leader.
    async fn serve_share_member(
        &self,
        holder: Holder,
        leased: &RefCell<Leased>,
        held: &RefCell<BTreeSet<i64>>,
        seen: &Seen,
    ) {
        let world = &self.world;
        let config = ShareConfig {
            locks_max: LOCKS_MAX,
            deliveries_max: i16::MAX,
            ..ShareConfig::with(&[])
        };
        let mut unconfirmed = Vec::new();
        while !seen.is_over.get() {
            let offsets =
                seen.acquire(&mut leased.borrow_mut(), holder, world.clock.now(), &config);
            for &offset in &offsets {
                assert!(held.borrow_mut().insert(offset), "{offset} has two holders");
            }
            self.process.sleep(1 + world.below(60)).await;
            let now = world.clock.now();
            for offset in offsets {
                let kind = world.pick(&[
                    AcknowledgeType::Accept,
                    AcknowledgeType::Accept,
                    AcknowledgeType::Release,
                ]);
                let range = Acknowledgement {
                    first: Offset(offset),
                    last: Offset(offset),
                    kind,
                };
                let mut leased = leased.borrow_mut();
                leased
                    .window
                    .acknowledge(holder, &[range], now, &config)
                    .unwrap();
                held.borrow_mut().remove(&offset);
                let serial = leased.request_write();
                if kind == AcknowledgeType::Accept {
                    seen.accepted.borrow_mut().insert(offset);
                    unconfirmed.push((serial, offset));
                }
            }
            let due = leased.borrow_mut().begin_write(now);
            if let Some((write, request)) = due {
                match self.access_share_state(request).await {
                    Some(StateResponse::Written) => leased.borrow_mut().end_write(write),
                    Some(StateResponse::Fenced) => return,
                    _ => {}
                }
            }
            let confirmed =
                unconfirmed.extract_if(.., |(serial, _)| leased.borrow().is_committed(*serial));
            seen.confirmed
                .borrow_mut()
                .extend(confirmed.map(|(_, offset)| offset));
        }
    }
}

impl Seen {
    /// Checks the start offset and what is delivered.
    fn acquire(
        &self,
        leased: &mut Leased,
        holder: Holder,
        now: Duration,
        config: &ShareConfig,
    ) -> Vec<i64> {
        let passed = 0..leased.window.start().0;
        assert_eq!(
            self.accepted.borrow().range(passed.clone()).count(),
            passed.count(),
            "a record was skipped"
        );
        let next = leased.window.next_offset(config);
        let Some(from) = next.filter(|_| leased.may_deliver(now, now)) else {
            return Vec::new();
        };
        let batch = Span {
            offsets: from..from.plus(10),
            is_deliverable: true,
        };
        let demand = Demand {
            has_records: false,
            holder,
            records_max: 4,
            is_exact: true,
        };
        let ranges = leased.window.acquire(from, &[batch], demand, now, config);
        let offsets: Vec<i64> = ranges
            .iter()
            .flat_map(|it| it.first.0..=it.last.0)
            .collect();
        for offset in &offsets {
            assert!(
                !self.confirmed.borrow().contains(offset),
                "{offset} is delivered after its confirmation"
            );
        }
        offsets
    }

    /// Has every broker, also after a restart, serve the share-partition when it leads.
    fn start(world: &Rc<World>) -> Rc<Self> {
        let this = Rc::new(Self::default());
        let (seen, own) = (Rc::clone(&this), Rc::clone(world));
        world.clients.spawn(async move {
            let mut started: Vec<Weak<Broker>> = Vec::new();
            while !seen.is_over.get() {
                for broker in own.plan.nodes().filter_map(|node| own.broker(node)) {
                    if started.iter().any(|it| it.as_ptr() == Rc::as_ptr(&broker)) {
                        continue;
                    }
                    let seen = Rc::clone(&seen);
                    broker.spawn(async move |broker| {
                        while !seen.is_over.get() {
                            broker.lead_share_partition(&seen).await;
                            broker.process.sleep(100).await;
                        }
                    });
                    started.push(Rc::downgrade(&broker));
                }
                own.clients.sleep(100).await;
            }
        });
        this
    }

    /// Runs until the window has passed all records that were accepted so far, and so all before them.
    fn progress(&self, world: &World) {
        let wanted = self.accepted.borrow().last().map_or(0, |it| it + LOCKS_MAX);
        world.run_until("acknowledgements are confirmed", || {
            self.confirmed
                .borrow()
                .last()
                .is_some_and(|it| *it > wanted)
        });
    }
}

fn fail_over(seed: u64) {
    let mut plan = Plan {
        seed,
        ..plan(3, 2, Cleanup::Never)
    };
    plan.topics[0].name = TOPIC.to_owned();
    plan.add_coordinators(|| [4, 5, 3].map(NodeId).into());
    let cluster = Cluster::start(plan);
    let seen = Seen::start(&cluster);
    let progress = || seen.progress(&cluster);
    for _ in 0..4 {
        progress();
        let leader = cluster
            .partition(cluster.key_of(cluster.pick(&[TOPIC, OFFSETS_TOPIC])))
            .leader;
        let stalled = cluster.process(leader).filter(|_| cluster.percent(50));
        match &stalled {
            Some(process) => process.pause(),
            None => cluster.stop_node(leader, Stop::PowerLoss),
        }
        progress();
        stalled.iter().for_each(|it| it.resume());
        cluster.heal();
        cluster.run_for(3_000);
    }
    progress();
}

#[test]
fn no_confirmed_record_comes_back_and_none_is_skipped() {
    (0..4).for_each(fail_over);
}

/// Without unclean elections, which may lose the stored state.
fn run(seed: u64) -> Cluster {
    let mut plan = Plan {
        allows_unclean_election: false,
        ..Plan::random(seed)
    };
    if !plan.has_coordinators() {
        plan.add_coordinators(|| [3, 1, 2].map(NodeId).into());
    }
    let cluster = Cluster::start(plan);
    let (load, seen) = (Load::start(&cluster), Seen::start(&cluster));
    Injector::run(&cluster, FAULTS_MS);
    load.finish();
    seen.progress(&cluster);
    seen.is_over.set(true);
    cluster.check_convergence();
    cluster
}

#[test]
fn share_seeds_keep_the_invariants() {
    run_seeds("share_seeds", SEEDS, &["share-partition loaded"], run);
}

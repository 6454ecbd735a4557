//! A share-partition whose leaders and coordinators crash or stall. The leases, the stored state and the elections are
//! real; the records are only offsets.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};

use super::broker::Broker;
use super::coordinators::{Call, Reply};
use super::plan::{Cleanup, Plan};
use super::script::plan;
use super::world::{Cluster, Stop, partition_in};
use crate::base::{NodeId, Offset};
use crate::config::share::ShareConfig;
use crate::coordinator::share::state::{Fence, StateRequest, StateResponse};
use crate::partition::coordinators::groups::OFFSETS_TOPIC;
use crate::partition::share::lease::Leased;
use crate::partition::share::window::{Demand, Holder, Span};
use crate::protocol::share::{AcknowledgeType, Acknowledgement};

const TOPIC: &str = "t1";
const LOG_END: Offset = Offset(1 << 40);

/// What the members know.
#[derive(Default)]
struct Seen {
    accepted: RefCell<BTreeSet<i64>>,
    confirmed: RefCell<BTreeSet<i64>>,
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
        let (world, holder) = (&self.world, Holder(0));
        let config = ShareConfig {
            locks_max: 20,
            deliveries_max: i16::MAX,
            ..ShareConfig::with(&[])
        };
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
        let mut leased = Leased::new(fence, &stored, Offset::ZERO, LOG_END, world.clock.now());
        let mut unconfirmed = Vec::new();
        loop {
            self.process.sleep(1 + world.below(60)).await;
            let now = world.clock.now();
            let passed = 0..leased.window.start().0;
            assert_eq!(
                seen.accepted.borrow().range(passed.clone()).count(),
                passed.count(),
                "a record was skipped"
            );
            if let Some(from) = leased
                .window
                .next_offset(&config)
                .filter(|_| leased.may_deliver(now, now))
            {
                let batch = Span {
                    offsets: from..from.plus(10),
                    is_deliverable: true,
                };
                let demand = Demand {
                    holder,
                    records_max: 4,
                    is_exact: true,
                };
                let ranges = leased.window.acquire(from, &[batch], demand, now, &config);
                for offset in ranges.iter().flat_map(|it| it.first.0..=it.last.0) {
                    assert!(
                        !seen.confirmed.borrow().contains(&offset),
                        "{offset} is delivered after its confirmation"
                    );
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
                    leased
                        .window
                        .acknowledge(holder, &[range], now, &config)
                        .unwrap();
                    let serial = leased.request_write();
                    if kind == AcknowledgeType::Accept {
                        seen.accepted.borrow_mut().insert(offset);
                        unconfirmed.push((serial, offset));
                    }
                }
            }
            let Some((write, request)) = leased.begin_write(now) else {
                continue;
            };
            match self.access_share_state(request).await {
                Some(StateResponse::Written) => leased.end_write(write),
                Some(StateResponse::Fenced) => return None,
                _ => {}
            }
            let confirmed = unconfirmed.extract_if(.., |(serial, _)| leased.is_committed(*serial));
            seen.confirmed
                .borrow_mut()
                .extend(confirmed.map(|(_, offset)| offset));
        }
    }
}

fn fail_over(seed: u64) {
    let mut plan = Plan {
        seed,
        ..plan(3, 2, Cleanup::Never)
    };
    plan.topics[0].name = TOPIC.to_owned();
    plan.add_coordinators(|| [4, 5, 3].map(NodeId).into());
    let (cluster, seen) = (Cluster::start(plan), Rc::new(Seen::default()));
    let mut started: Vec<Weak<Broker>> = Vec::new();
    let mut progress = || {
        let wanted = seen.confirmed.borrow().len() + 20;
        cluster.run_until("acknowledgements are confirmed", || {
            for broker in cluster.plan.nodes().filter_map(|node| cluster.broker(node)) {
                if !started.iter().any(|it| it.as_ptr() == Rc::as_ptr(&broker)) {
                    let seen = Rc::clone(&seen);
                    broker.spawn(async move |broker| {
                        loop {
                            broker.process.sleep(100).await;
                            broker.lead_share_partition(&seen).await;
                        }
                    });
                    started.push(Rc::downgrade(&broker));
                }
            }
            seen.confirmed.borrow().len() >= wanted
        });
    };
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

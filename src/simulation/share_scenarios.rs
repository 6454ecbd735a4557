//! The members of a share group, while its leaders and coordinators fail and move, by script and at random.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::{Rc, Weak};
use std::time::Duration;

use super::broker::Broker;
use super::clients::Load;
use super::coordinator_scenarios::start;
use super::faults::Injector;
use super::history::History;
use super::network::Kind;
use super::plan::{Cleanup, Plan};
use super::records::{Batch, Content, Record};
use super::requests::{Acks, Request};
use super::script::assert_caught;
use super::seeds::{run_pinned, run_seeds};
use super::world::{CLIENTS, Cluster, Stop, World, partition_in};
use ringmain_base::testing::sized;
use ringmain_base::{NodeId, Offset};
use ringmain_engine::partition::consumers::subscriptions::Subscriber;
use ringmain_engine::partition::flaws::Flaw;
use ringmain_engine::partition::share::sessions::SessionEnd;
use ringmain_engine::partition::share::window::{Demand, Holder};
use ringmain_engine::replica_manager::coordinators::groups::OFFSETS_TOPIC;
use ringmain_engine::replica_manager::share::ShareHost;
use ringmain_engine::replica_manager::share::members::{Acknowledge, Acquire};
use ringmain_protocol::share::AcknowledgeType::{Accept, Release};
use ringmain_protocol::share::Acknowledgement;

const TOPIC: &str = "t1";
const GROUP: &str = "share";
const FAULTS_MS: u64 = 10_000;

/// What the members have observed.
#[derive(Default)]
struct Seen {
    /// The confirmed offsets, with the time of confirmation.
    confirmed: RefCell<BTreeMap<i64, Duration>>,
    has_group: Cell<bool>,
    is_over: Cell<bool>,
}

impl Broker {
    /// Succeeds on the group's coordinator.
    async fn create_share_group(&self) -> Option<()> {
        let (shard, group) = (self.any_shard()?, GROUP.into());
        let created = shard
            .coordinators()
            .coordinate_share(&group, |machine, id, out| {
                machine.reset_share_offsets(id, &[], out)
            });
        created.await.ok().map(drop)
    }

    /// One fetch of a member, and its acknowledgement.
    async fn serve_share_member(&self, holder: Holder, seen: &Seen) -> Option<()> {
        let (world, key) = (&self.world, self.world.key_of(TOPIC));
        self.route(key).await.filter(|it| it.is_leader())?;
        let (asked_at, owner) = (world.clock.now(), self.owner(key));
        let acquire = Acquire {
            group: GROUP.into(),
            demand: Demand {
                has_records: false,
                holder,
                records_max: 4,
                is_exact: world.percent(50),
            },
            bytes_min: None,
            bytes_max: 2_000,
            reserved_bytes: usize::MAX,
            is_held_up: false,
            asked_at,
            session_grown_at: Duration::ZERO,
            session_end: SessionEnd::default(),
        };
        let subscriber = Subscriber::default();
        let (_subscription, notifier) = subscriber.subscribe(0);
        let mut replies = acquire.run(Rc::clone(&owner), vec![(key, notifier)]).await;
        let acquired = replies.pop()?.ok()?;
        if acquired.is_watched {
            // Without a timeout, so that a lost wakeup stops the member.
            subscriber.set_fetching(true);
            subscriber.changed().await;
            return None;
        }
        let lock_time = Duration::from_millis(owner.share_config(&GROUP.into()).lock_ms as u64);
        let mut ranges = Vec::new();
        for offset in acquired.ranges.iter().flat_map(|it| it.first.0..=it.last.0) {
            let confirmed_at = seen.confirmed.borrow().get(&offset).copied();
            assert!(
                confirmed_at.is_none_or(|at| at >= asked_at),
                "{offset} is delivered after its confirmation"
            );
            let former = (self.share_locks.borrow_mut()).insert(offset, asked_at + lock_time);
            assert!(
                former <= Some(world.clock.now()),
                "{offset} has two holders"
            );
            ranges.push(Acknowledgement {
                first: Offset(offset),
                last: Offset(offset),
                kind: world.pick(&[Accept, Accept, Release]),
            });
        }
        ranges.first()?;
        self.process.sleep(1 + world.below(200)).await;
        self.route(key).await?;
        for range in &ranges {
            self.share_locks.borrow_mut().remove(&range.first.0);
        }
        let accepted = ranges.iter().filter(|it| it.kind == Accept);
        let accepted: Vec<_> = accepted.map(|it| it.first.0).collect();
        world.history(key).accepted.extend(&accepted);
        let (acknowledge, successor) = (Acknowledge(GROUP.into(), holder), self.owner(key));
        let mut replies = acknowledge.apply(&*successor, vec![(key, ranges)]).await;
        replies.pop()?.ok()?;
        if !Rc::ptr_eq(&owner, &successor) {
            world.trace.count(self.node, "locks moved to another core");
        }
        (seen.confirmed.borrow_mut()).extend(accepted.iter().map(|it| (*it, world.clock.now())));
        Some(())
    }
}

impl Seen {
    /// Makes every broker, also after a restart, serve the share-partition while it leads.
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
                    for holder in [Holder(0), Holder(1)] {
                        let seen = Rc::clone(&seen);
                        broker.spawn(async move |broker| {
                            while !seen.is_over.get() {
                                broker.serve_share_member(holder, &seen).await;
                                broker.process.sleep(50).await;
                            }
                        });
                    }
                    let seen = Rc::clone(&seen);
                    broker.spawn(async move |broker| {
                        while !seen.has_group.get() {
                            if broker.create_share_group().await.is_some() {
                                seen.has_group.set(true);
                            }
                            broker.process.sleep(50).await;
                        }
                    });
                    started.push(Rc::downgrade(&broker));
                }
                own.clients.sleep(100).await;
            }
        });
        this
    }

    /// Runs until a record beyond the current committed end is confirmed, and all earlier records are accepted.
    fn progress(&self, world: &World) {
        let key = world.key_of(TOPIC);
        let end = world.history(key).committed_end();
        world.run_until("acknowledgements are confirmed", || {
            self.confirmed.borrow().range(end.0..).next().is_some()
        });
        world.run_until("no record is left", || {
            world.has_accepted(Offset::ZERO..end)
        });
    }
}

impl World {
    /// Whether a member has accepted each of these records that is neither deleted nor compacted away.
    pub fn has_accepted(&self, offsets: Range<Offset>) -> bool {
        let history = self.history(self.key_of(TOPIC));
        let offsets = offsets.start.max(history.log_start).0..offsets.end.0;
        let others = offsets.filter(|it| !history.accepted.contains(it));
        others
            .filter_map(|it| history.committed_at(Offset(it)))
            .all(|it| {
                matches!(it.content, Content::Marker(_)) || self.may_be_compacted(&history, it)
            })
    }

    /// Compaction keeps the last value of each key in the part of the log that it has reached.
    fn may_be_compacted(&self, history: &History, record: Record) -> bool {
        if history.cleanup != Cleanup::Compact || record.offset >= history.gaps_below {
            return false;
        }
        let committed = history.committed.iter().map(|(it, _)| it);
        let kept = self.last_values(committed.take_while(|it| it.offset < history.gaps_below));
        let is_obsolete = !kept.values().any(|it| *it == record.offset);
        if is_obsolete {
            self.trace.count(CLIENTS, "compacted before its acceptance");
        }
        is_obsolete
    }
}

fn move_while_members_hold_records() {
    let node = NodeId(1);
    let has_cores = |it: &Cluster| it.broker(node).unwrap().shards().len() > 1;
    let cluster = (0..).map(start).find(has_cores).unwrap();
    let (_load, seen) = (Load::start(&cluster), Seen::start(&cluster));
    while cluster.trace.count_of("locks moved to another core") < 3 {
        let (broker, key) = (cluster.broker(node).unwrap(), cluster.key_of(TOPIC));
        cluster.run_until("a record is locked", || {
            !broker.share_locks.borrow().is_empty()
        });
        cluster.block_on(node, async move { broker.move_replica(key).await });
        seen.progress(&cluster);
        assert_eq!(
            cluster.trace.count_of("share-partition loaded"),
            1,
            "the locks are lost"
        );
        assert!(cluster.clock.now_ms() < 300_000, "no lock is moved");
    }
}

#[test]
fn locks_follow_their_partition_to_another_core() {
    let scenario = move_while_members_hold_records;
    scenario();
    assert_caught(Flaw::MoveWithoutLocks, "the locks are lost", scenario);
}

/// Removes three followers, one after another. Returns how often the leader has loaded the share-partition.
fn remove_followers(skips_images: bool) -> u64 {
    let (cluster, leader) = (start(0), NodeId(1));
    let (key, broker) = (cluster.key_of(TOPIC), cluster.broker(leader).unwrap());
    let (_load, seen) = (Load::start(&cluster), Seen::start(&cluster));
    let reassign = |asked: NodeId, count: i32| {
        let target: Vec<NodeId> = (1..=count).map(NodeId).collect();
        cluster.reassign(asked, key, Some(target.clone()));
        cluster.run_until("the node sees the reassignment's end", || {
            let image = cluster.broker(asked).unwrap().image();
            image.reassignment(key).is_none()
                && partition_in(&image, key).is_some_and(|it| it.replicas == target)
        });
    };
    reassign(leader, 5);
    cluster.run_until("a record is locked", || {
        !broker.share_locks.borrow().is_empty()
    });
    let epoch = cluster.partition(key).leader_epoch;
    cluster.delay_images(leader, skips_images);
    for count in [4, 3, 2] {
        reassign(if skips_images { NodeId(2) } else { leader }, count);
    }
    cluster.run_for(200);
    cluster.delay_images(leader, false);
    seen.progress(&cluster);
    let partition = cluster.partition(key);
    assert_eq!(
        (partition.leader, partition.leader_epoch.0),
        (leader, epoch.0 + 3)
    );
    cluster.trace.count_of("share-partition loaded")
}

#[test]
fn locks_outlast_the_removal_of_one_follower_after_another() {
    assert_eq!(remove_followers(false), 1);
}

/// The leader cannot know that no other node has led meanwhile.
#[test]
fn a_leader_that_skips_an_epoch_loads_the_share_partition_again() {
    assert_eq!(remove_followers(true), 2);
}

/// The leader has records left to deliver. It learns of its successor neither from an image nor from the coordinator.
fn depose_a_leader() {
    let (cluster, node) = (start(0), NodeId(1));
    let (key, broker) = (cluster.key_of(TOPIC), cluster.broker(node).unwrap());
    let seen = Seen::start(&cluster);
    let produce = |count| {
        let (world, batch) = (Rc::clone(&cluster), Batch::plain(vec![(0, Some(0)); count]));
        cluster
            .block_on(CLIENTS, async move {
                world
                    .call_leader(key, Request::Produce(batch, Acks::All))
                    .await
            })
            .unwrap()
    };
    cluster.run_for(2_000);
    let end = [(); 8].map(|()| produce(5))[7];
    cluster.delay_images(node, true);
    cluster.hold((node, NodeId(4), Kind::Request));
    let others = cluster.partition(key).replicas[1..].to_vec();
    cluster.reassign(NodeId(2), key, Some(others));
    cluster.run_until("the successor has delivered all", || {
        seen.confirmed.borrow().contains_key(&(end.0 - 1))
    });
    for _ in 0..80 {
        cluster.run_for(50);
        let seen = Rc::clone(&seen);
        broker.spawn(async move |it| {
            it.serve_share_member(Holder(2), &seen)
                .await
                .unwrap_or_default()
        });
    }
}

#[test]
fn a_deposed_leader_delivers_nothing() {
    depose_a_leader();
    assert_caught(
        Flaw::NoShareLease,
        "after its confirmation",
        depose_a_leader,
    );
}

fn fail_over(seed: u64) {
    let cluster = start(seed);
    let (_load, seen) = (Load::start(&cluster), Seen::start(&cluster));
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
#[ignore = "gate"]
fn no_confirmed_record_comes_back_and_none_is_skipped() {
    (0..sized(1, 4)).for_each(fail_over);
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
    seen.progress(&cluster);
    seen.is_over.set(true);
    load.finish();
    cluster.check_convergence();
    cluster
}

#[test]
fn share_seeds_keep_the_invariants() {
    run_seeds("share_seeds", sized(2, 10), run);
}

#[test]
#[ignore = "gate"]
fn pinned_seeds_reach_every_event() {
    let expected = ["share-partition loaded", "compacted before its acceptance"];
    run_pinned(&[10], &expected, run);
}

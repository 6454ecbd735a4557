//! A cluster link from a scripted source, driven as `links` drives it, under the random faults and in a few scenarios.
//! [`reversing`] turns an ordinary topic into such a mirror.

pub mod eras;
pub mod reversing;
pub mod source;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::broker::Broker;
use super::faults::Injector;
use super::plan::{Cleanup, Plan, Topic};
use super::records::{Batch, Content, Record};
use super::requests::{Acks, Request};
use super::script::assert_caught;
use super::seeds::isolated;
use super::world::{CLIENTS, Cluster, World};
use ringmain_base::seeds::seed_range;
use ringmain_base::testing::sized;
use ringmain_base::{NodeId, TimestampMs, TopicId};
use ringmain_cluster::control;
use ringmain_cluster::controller::links::LinkCommand;
use ringmain_cluster::controller::links::following::{SourceTopic, SourceTopics};
use ringmain_cluster::links::reversal::era_of;
use ringmain_cluster::links::{Mirror, Phase, Stop};
use ringmain_cluster::plane::Event;
use ringmain_engine::partition::flaws::Flaw;
use ringmain_engine::partition::mirror::drain::{Drain, Ends};
use ringmain_engine::partition::mirror::{Cursor, MirrorRules, Refusal};
use ringmain_engine::shard::mirrors::MirrorPort;
use ringmain_protocol::marker::TransactionResult;
use ringmain_storage::log_manager::PartitionKey;
use source::{Source, session};

/// A planned topic of this name is created by a cluster link.
pub const MIRROR: &str = "mirror";
/// The first two write transactions. Clients use the same ids after the promotion.
const PRODUCERS: i64 = 4;

impl Broker {
    /// Each era has its own link, so that a late command has no effect on the next one.
    fn change_link(self: &Rc<Self>, era: i32, command: LinkCommand) {
        let request = control::Request::Link(format!("link-{era}"), command, flume::bounded(1).0);
        self.handle(Event::Request(request));
    }

    pub fn create_mirror(self: &Rc<Self>, replicas: usize) {
        self.change_link(
            0,
            LinkCommand::Create {
                spec: Box::default(),
                source_cluster_id: "source".to_owned(),
            },
        );
        self.change_link(
            0,
            LinkCommand::FollowTopics(SourceTopics {
                cluster_id: "source".to_owned(),
                topics: vec![SourceTopic {
                    name: MIRROR.to_owned(),
                    id: TopicId::ZERO,
                    partitions: 1,
                    replicas,
                    settings: BTreeMap::new(),
                }],
                now: self.world.clock.timestamp(),
            }),
        );
    }
}

#[derive(Clone)]
struct Linked {
    world: Rc<World>,
    key: PartitionKey,
    source: Rc<RefCell<Source>>,
    /// Of the leader epochs in which the link writes.
    era: i32,
}

impl Linked {
    fn new(world: &Rc<World>, key: PartitionKey, era: i32) -> Self {
        Self {
            world: Rc::clone(world),
            key,
            source: Rc::default(),
            era,
        }
    }

    /// The source's log starts inside its second batch.
    fn start(seed: u64) -> (Cluster, Self) {
        let mut plan = Plan::random(seed);
        (
            plan.allows_unclean_election,
            plan.topics_late_ms,
            plan.full_producer_state_percent,
        ) = (false, 0, 0);
        plan.topics = vec![Topic {
            name: MIRROR.to_owned(),
            cleanup: Cleanup::Delete,
            replicas: (1..=3).map(NodeId).collect(),
        }];
        let cluster = Cluster::start(plan);
        let this = Self::new(&cluster, cluster.keys()[0], 0);
        cluster.history(this.key).source = Some(Rc::clone(&this.source));
        {
            let source = &mut this.source.borrow_mut();
            source.write(&cluster, 2);
            source.start = source.end.next();
            (0..PRODUCERS)
                .rev()
                .for_each(|id| source.write(&cluster, id));
        }
        cluster.clients.spawn(this.clone().supervise());
        (cluster, this)
    }

    fn mirror(&self) -> Mirror {
        self.world
            .image()
            .links()
            .mirror(self.key.topic_id)
            .expect("a mirror")
            .clone()
    }

    /// Whether a later reversal has given the topic another source.
    fn is_replaced(&self) -> bool {
        era_of(self.world.partition(self.key).leader_epoch) > self.era + 1
    }

    /// Gives each process its fetcher.
    async fn supervise(self) {
        let mut started = BTreeMap::new();
        while !self.is_replaced() {
            for broker in self
                .world
                .plan
                .nodes()
                .filter_map(|it| self.world.broker(it))
            {
                if started.insert(broker.node, broker.incarnation) != Some(broker.incarnation) {
                    let this = self.clone();
                    broker.spawn(async move |broker| this.copy(broker).await);
                }
            }
            self.world.clients.sleep(50).await;
        }
    }

    async fn copy(&self, broker: Rc<Broker>) {
        let (world, key, mut open) = (&self.world, self.key, None::<(Cursor, u64)>);
        let is_compacted = world.history(key).cleanup == Cleanup::Compact;
        while !self.is_replaced() {
            broker.process.sleep(5 + world.below(40)).await;
            if !broker.is_serving.get() {
                continue;
            }
            let port = MirrorPort(broker.shards_handle().clone());
            if self.mirror().phase == Phase::Sealed
                && let Some(Ok(seal)) = port.seal(vec![key]).await.pop()
            {
                broker.change_link(self.era, LinkCommand::Sealed(vec![(key, seal)]));
            }
            let rules = MirrorRules {
                first_copy: self.mirror().skipping.first_copy_of(self.key.partition),
                kept_below: self.mirror().kept_below(key.partition),
                tombstone_retention_ms: is_compacted.then_some(i64::MAX),
                ..MirrorRules::default()
            };
            let source_epoch = self.source.borrow().leader_epoch;
            let Some((mut cursor, known_epoch)) = open.take() else {
                let position = port.positions(vec![key]).await.pop().and_then(Result::ok);
                let position = position.filter(|it| era_of(it.leader_epoch) == self.era);
                open = position.map(|it| (Cursor::new(it, &rules), source_epoch));
                continue;
            };
            if known_epoch != source_epoch {
                cursor.interrupt();
            }
            let read = self.source.borrow().read(
                cursor.fetch_offset(),
                world.pick(&[1, 400, 3_000]),
                world.clock.timestamp(),
            );
            let step = match read {
                Some(read) => cursor.handle_read(read, &rules, world.clock.timestamp()),
                None => (cursor
                    .handle_out_of_range(self.source.borrow().start, &rules)
                    .map(|()| None))
                .map_err(Refusal::Stop),
            };
            let leader_epoch = cursor.position().leader_epoch;
            if let Some(ends_at) = cursor.first_copy_ends_at(&rules)
                && let Some(Ok((_, high_watermark))) = port.ranges(vec![key]).await.pop()
                && high_watermark >= ends_at
            {
                broker.change_link(self.era, LinkCommand::EndFirstCopy(vec![key]));
            }
            match step {
                Ok(None) => {}
                Ok(Some(append)) => {
                    // The image may change while the batches are on their way to the core.
                    broker.process.sleep(world.pick(&[0, 0, 1, 200])).await;
                    let appended = port.append(vec![(key, append)]).into_recv_async().await;
                    let Some(Ok(log_start)) = appended.unwrap_or_default().pop() else {
                        continue;
                    };
                    cursor.handle_appended(log_start);
                }
                Err(Refusal::Stop(stop)) => {
                    broker.change_link(
                        self.era,
                        LinkCommand::Stopped(vec![(self.key, leader_epoch, stop)]),
                    );
                    continue;
                }
                Err(refusal) => panic!("{refusal}"),
            }
            open = Some((cursor, source_epoch));
        }
    }

    fn command(&self, command: LinkCommand) {
        let node = NodeId(1 + self.world.below(self.world.plan.node_count as u64) as i32);
        let era = self.era;
        (self.world).on_broker(node, 0, move |it| it.change_link(era, command));
    }

    /// Writes at the source for a while, and then promotes or fails over.
    async fn migrate(self, writing_ms: u64, is_failover: bool) {
        let world = &self.world;
        let until_ms = world.clock.now_ms() + writing_ms;
        while world.clock.now_ms() < until_ms {
            world.clients.sleep(world.below(60)).await;
            let (source, id) = (
                &mut self.source.borrow_mut(),
                world.below(PRODUCERS as u64) as i64,
            );
            match world.below(20) {
                0 => source.leader_epoch += 1,
                1 if world.history(self.key).cleanup == Cleanup::Delete => {
                    source.start = source
                        .start
                        .max(world.history(self.key).committed_end().plus(-40))
                }
                2..=5 => source.end_transaction(
                    id,
                    world.pick(&[TransactionResult::Commit, TransactionResult::Abort]),
                ),
                choice => {
                    // Compaction has left a gap.
                    source.end = source.end.plus(i64::from(choice == 6) * 7);
                    source.write(world, id);
                }
            }
        }
        for id in (0..PRODUCERS).filter(|_| !is_failover) {
            self.source
                .borrow_mut()
                .end_transaction(id, TransactionResult::Commit);
        }
        let mut drain = Drain::default();
        while !self.mirror().is_promoted() {
            let leader = world
                .broker(world.partition(self.key).leader)
                .and_then(|it| it.replica(self.key));
            match (
                self.mirror().phase,
                leader.and_then(|it| it.confirmed_high_watermark()),
            ) {
                (Phase::Copying, _) => self.command(LinkCommand::Promote {
                    topics: Vec::new(),
                    is_failover,
                    keeps_local_offsets: false,
                }),
                (Phase::Draining { request, .. }, Some(high_watermark)) => {
                    let end = self.source.borrow().end;
                    let ends = Ends {
                        source_high_watermark: end,
                        source_last_stable: end,
                        high_watermark,
                    };
                    // Faster than real time, so that faults also hit the later steps.
                    let (now, quiet_time) = (10 * world.clock.now(), Duration::from_secs(5));
                    if drain.observe(&[ends], now, quiet_time).is_ok() {
                        let topics = [(self.key.topic_id, 1)].into();
                        self.command(LinkCommand::Drained { request, topics });
                    }
                }
                _ => {}
            }
            world.clients.sleep(100).await;
        }
    }

    fn check_seal(&self, is_failover: bool) {
        let (end, source_end) = (self.mirror().seals[&0].end, self.source.borrow().end);
        assert!(
            is_failover || end == source_end,
            "a promotion has lost offsets {end} to {source_end}"
        );
    }

    fn check_promoted(&self, is_failover: bool) {
        let (world, key) = (&self.world, self.key);
        world.run_until("the mirror is promoted", || self.mirror().is_promoted());
        world.run_until("the replicas converge", || {
            world.are_all_active() && world.has_converged(key)
        });
        self.check_seal(is_failover);
        let source = self.source.borrow();
        for replica in world
            .partition(key)
            .replicas
            .iter()
            .filter_map(|it| world.broker(*it)?.replica(key))
        {
            assert!(
                replica
                    .active_producers()
                    .iter()
                    .all(|it| it.transaction_first_offset.is_none()),
                "a transaction of the source stays open"
            );
            let aborted = replica.aborted_transactions();
            let committed = world.history(key).committed.clone();
            let is_copied = |it: &&Record| {
                committed
                    .get(it.offset.0 as usize)
                    .is_some_and(|(own, _)| own.content == it.content)
            };
            let visible = source
                .records
                .range(replica.log_start()..)
                .map(|(_, it)| it);
            for record in visible
                .filter(is_copied)
                .filter(|it| matches!(it.content, Content::Data { .. }))
            {
                let is_aborted = aborted.iter().any(|it| {
                    it.producer_id == record.producer.id
                        && (it.first_offset..it.last_offset).contains(&record.offset)
                });
                // A failover also aborts transactions whose commit it has not copied.
                let is_expected =
                    is_aborted == source.is_aborted(record) || (is_aborted && is_failover);
                assert!(
                    is_expected,
                    "a transaction's outcome has changed: {record:?}"
                );
            }
        }
        drop(source);
        for id in 0..PRODUCERS {
            let batch = Batch {
                producer: session(id),
                sequence: 0,
                created: Some(world.clock.timestamp()),
                ..Batch::plain(vec![(0, Some(0))])
            };
            let caller = Rc::clone(world);
            world.block_on(CLIENTS, async move {
                for _ in 0..100 {
                    if caller
                        .call_leader(key, Request::Produce(batch.clone(), Acks::All))
                        .await
                        .is_ok()
                    {
                        return;
                    }
                    caller.clients.sleep(100).await;
                }
                panic!("producer {id} is taken for the source's");
            });
        }
        world.check_convergence();
    }
}

#[test]
#[ignore = "gate"]
fn a_mirror_is_a_prefix_of_its_source_through_faults_and_promotion() {
    for seed in seed_range("RINGMAIN_LINK", sized(2, 30)) {
        let outcome = isolated(move || {
            let (cluster, linked) = Linked::start(seed);
            let is_failover = seed % 2 == 1;
            cluster.clients.spawn(
                linked
                    .clone()
                    .migrate(2_000 + cluster.below(4_000), is_failover),
            );
            Injector::run(&cluster, 8_000);
            linked.check_promoted(is_failover);
        });
        assert_eq!(outcome, Ok(()), "seed {seed}");
    }
}

/// The source has two transactions open.
fn fail_over_when_caught_up() {
    let (cluster, linked) = Linked::start(1);
    cluster.run_until("all is copied", || {
        cluster.history(linked.key).committed_end() == linked.source.borrow().end
    });
    cluster.clients.spawn(linked.clone().migrate(0, true));
    linked.check_promoted(true);
    assert_eq!(linked.mirror().seals[&0].aborted_transactions, 2);
}

#[test]
#[ignore = "gate"]
fn nothing_of_the_sources_producers_remains_after_a_failover() {
    fail_over_when_caught_up();
    assert_caught(
        Flaw::SealWithoutAborts,
        "stays open",
        fail_over_when_caught_up,
    );
    assert_caught(
        Flaw::MirroredProducersKept,
        "is taken for the source's",
        fail_over_when_caught_up,
    );
}

fn rewrite_the_sources_last_batch() {
    let (cluster, linked) = Linked::start(1);
    let copied = || cluster.history(linked.key).committed_end();
    cluster.run_until("all is copied", || copied() == linked.source.borrow().end);
    let end = copied();
    {
        let source = &mut linked.source.borrow_mut();
        source.batches.pop_last();
        source.end = source
            .batches
            .last_key_value()
            .expect("more batches")
            .0
            .next();
        source.leader_epoch += 1;
        while source.end != end {
            source.push(Batch::plain(vec![(9, None)]).encode(TimestampMs(1)).into());
        }
        source.write(&cluster, 3);
    }
    cluster.run_for(2_000);
    assert_eq!(copied(), end, "another history is appended");
    assert!(matches!(
        linked.mirror().stops.get(&0),
        Some(Stop::Diverged { .. })
    ));
}

#[test]
fn a_mirror_stops_where_its_source_has_another_history() {
    rewrite_the_sources_last_batch();
    assert_caught(
        Flaw::NoSourceComparison,
        "another history",
        rewrite_the_sources_last_batch,
    );
}

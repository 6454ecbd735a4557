//! A cluster link from a scripted source, driven as `links` drives it, under the random faults and in a few scenarios.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

use super::broker::{Broker, Replica};
use super::faults::Injector;
use super::history::History;
use super::plan::{Cleanup, Plan, Topic};
use super::records::{Batch, Content, NO_PRODUCER, Record, decode};
use super::requests::{Acks, Request};
use super::script::assert_caught;
use super::seeds::isolated;
use super::world::{CLIENTS, Cluster, World};
use ringmain_base::seeds::seed_range;
use ringmain_base::testing::sized;
use ringmain_base::{
    LeaderEpoch, NodeId, Offset, ProducerId, ProducerSession, TimestampMs, TopicId,
};
use ringmain_cluster::control;
use ringmain_cluster::controller::links::LinkCommand;
use ringmain_cluster::controller::links::following::{SourceTopic, SourceTopics};
use ringmain_cluster::links::{Mirror, Phase, Stop};
use ringmain_cluster::plane::Event;
use ringmain_engine::partition::flaws::Flaw;
use ringmain_engine::partition::mirror::drain::{Drain, Ends};
use ringmain_engine::partition::mirror::{Cursor, MirrorRules, Refusal, SourceRead};
use ringmain_engine::shard::mirrors::MirrorPort;
use ringmain_protocol::batch::{Attributes, Compression, assign, write_crc};
use ringmain_protocol::marker::{EndMarker, TransactionResult};
use ringmain_storage::log_manager::PartitionKey;

/// A planned topic of this name is created by a cluster link.
pub const MIRROR: &str = "mirror";
/// The first two write transactions. Clients use the same ids after the promotion.
const PRODUCERS: i64 = 4;

#[derive(Default)]
pub struct Source {
    /// By last offset.
    batches: BTreeMap<Offset, Bytes>,
    records: BTreeMap<Offset, Record>,
    start: Offset,
    end: Offset,
    leader_epoch: u64,
    sequences: BTreeMap<ProducerId, i32>,
    /// The offsets of each open transaction, and of all aborted ones.
    open: BTreeMap<ProducerId, Vec<Offset>>,
    aborted: Vec<Offset>,
}

fn session(id: i64) -> ProducerSession {
    ProducerSession::first(ProducerId(id))
}

impl Source {
    fn push(&mut self, mut bytes: BytesMut) {
        assign(&mut bytes, self.end, LeaderEpoch(77));
        let (records, end) = decode(bytes.clone().freeze());
        self.records
            .extend(records.into_iter().map(|it| (it.offset, it)));
        self.batches.insert(end.plus(-1), bytes.freeze());
        self.end = end;
    }

    fn write(&mut self, world: &World, id: i64) {
        let (producer, count) = (session(id), 2 + world.below(2));
        let sequence = self.sequences.entry(producer.id).or_default();
        let batch = Batch {
            producer,
            sequence: std::mem::replace(sequence, *sequence + count as i32),
            transaction: None,
            created: None,
            compression: Compression::None,
            entries: (0..count)
                .map(|key| (key, Some(world.below(1_000_000))))
                .collect(),
        };
        let mut bytes = BytesMut::from(batch.encode(world.clock.timestamp()));
        if id < 2 {
            bytes[22] |= Attributes::TRANSACTIONAL as u8;
            write_crc(&mut bytes);
            let offsets = (0..count as i64).map(|it| self.end.plus(it));
            self.open.entry(producer.id).or_default().extend(offsets);
        }
        self.push(bytes);
    }

    fn end_transaction(&mut self, id: i64, result: TransactionResult) {
        if let Some(offsets) = self.open.remove(&ProducerId(id)) {
            self.aborted.extend(
                offsets
                    .into_iter()
                    .filter(|_| result == TransactionResult::Abort),
            );
            let marker = EndMarker {
                producer: session(id),
                result,
                coordinator_epoch: 5,
            };
            self.push(marker.encode(TimestampMs(1)));
        }
    }

    /// `None` is OFFSET_OUT_OF_RANGE. The last batch may be cut off.
    fn read(&self, offset: Offset, bytes_max: usize, asked: TimestampMs) -> Option<SourceRead> {
        let mut batches = BytesMut::new();
        for (_, batch) in self.batches.range(offset..) {
            let room = if batches.is_empty() {
                usize::MAX
            } else {
                bytes_max.saturating_sub(batches.len())
            };
            batches.extend_from_slice(&batch[..batch.len().min(room)]);
            if batch.len() > room {
                break;
            }
        }
        (self.start..=self.end)
            .contains(&offset)
            .then_some(SourceRead {
                asked,
                log_start: self.start,
                high_watermark: self.end,
                batches,
            })
    }
}

/// A mirror's log end, and the producers that have an open transaction there.
#[derive(Default)]
pub struct MirrorEnd(Offset, Vec<ProducerId>);

impl MirrorEnd {
    pub fn of(replica: &Replica) -> Self {
        let producers = replica.active_producers().into_iter();
        let open = producers.filter_map(|it| it.transaction_first_offset.map(|_| it.id));
        Self(replica.log_end(), open.collect())
    }
}

impl History {
    /// Records the source's records, so that the audits compare each replica with them, or the markers of a seal.
    pub fn appended_mirrored(&mut self, leader: &Replica, former: MirrorEnd, is_seal: bool) {
        let source = self.source.clone().expect("a mirror");
        let (source, MirrorEnd(from, open)) = (source.borrow(), former);
        for (index, offset) in (from.0..leader.log_end().0).map(Offset).enumerate() {
            let (producer, content) = match source.records.get(&offset) {
                _ if is_seal => (
                    session(open[index].0),
                    Content::Marker(TransactionResult::Abort),
                ),
                Some(record) => (record.producer, record.content),
                None => (NO_PRODUCER, Content::Internal(0)),
            };
            self.appended(
                leader.leader_epoch(),
                offset,
                producer,
                std::iter::once(content),
            );
        }
    }
}

impl Broker {
    fn change_link(self: &Rc<Self>, command: LinkCommand) {
        let request = control::Request::Link("link".to_owned(), command, flume::bounded(1).0);
        self.handle(Event::Request(request));
    }

    pub fn create_mirror(self: &Rc<Self>, replicas: usize) {
        self.change_link(LinkCommand::Create {
            spec: Box::default(),
            source_cluster_id: "source".to_owned(),
        });
        self.change_link(LinkCommand::FollowTopics(SourceTopics {
            cluster_id: "source".to_owned(),
            topics: vec![SourceTopic {
                name: MIRROR.to_owned(),
                id: TopicId::ZERO,
                partitions: 1,
                replicas,
                settings: BTreeMap::new(),
            }],
            now: self.world.clock.timestamp(),
        }));
    }
}

#[derive(Clone)]
struct Linked {
    world: Rc<World>,
    key: PartitionKey,
    source: Rc<RefCell<Source>>,
}

impl Linked {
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
        let this = Self {
            world: Rc::clone(&cluster),
            key: cluster.keys()[0],
            source: Rc::default(),
        };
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

    /// Gives each process its fetcher.
    async fn supervise(self) {
        let mut started = BTreeMap::new();
        loop {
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
        loop {
            broker.process.sleep(5 + world.below(40)).await;
            if !broker.is_serving.get() {
                continue;
            }
            let port = MirrorPort(broker.shards_handle().clone());
            if self.mirror().phase == Phase::Sealed
                && let Some(Ok(seal)) = port.seal(vec![key]).await.pop()
            {
                broker.change_link(LinkCommand::Sealed(vec![(key, seal)]));
            }
            let rules = MirrorRules {
                first_copy: self.mirror().skipping.first_copy_of(self.key.partition),
                ..MirrorRules::default()
            };
            let source_epoch = self.source.borrow().leader_epoch;
            let Some((mut cursor, known_epoch)) = open.take() else {
                let position = port.positions(vec![key]).await.pop().and_then(Result::ok);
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
                broker.change_link(LinkCommand::EndFirstCopy(vec![key]));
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
                    broker.change_link(LinkCommand::Stopped(vec![(self.key, leader_epoch, stop)]));
                    continue;
                }
                Err(refusal) => panic!("{refusal}"),
            }
            open = Some((cursor, source_epoch));
        }
    }

    fn command(&self, command: LinkCommand) {
        let node = NodeId(1 + self.world.below(self.world.plan.node_count as u64) as i32);
        self.world.on_broker(node, 0, |it| it.change_link(command));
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
                1 => {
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

    fn check_promoted(&self, is_failover: bool) {
        let (world, key) = (&self.world, self.key);
        world.run_until("the mirror is promoted", || self.mirror().is_promoted());
        world.run_until("the replicas converge", || {
            world.are_all_active() && world.has_converged(key)
        });
        let source = self.source.borrow();
        let end = self.mirror().seals[&0].end;
        assert!(
            is_failover || end == source.end,
            "a promotion has lost offsets {end} to {}",
            source.end
        );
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
                let is_expected = is_aborted == source.aborted.contains(&record.offset)
                    || (is_aborted && is_failover);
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

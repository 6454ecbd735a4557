//! `link reverse`, driven as its command drives it. The simulated cluster is the old primary, whose clients go on
//! writing. The standby is a [`Source`] that has copied a prefix of its log.
//!
//! **Invariant:** each acknowledged record is in the topic, or among the kept ones.
//!
//! The variables of [`crate::seeds`] apply.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

use super::source::Source;
use super::{Linked, PRODUCERS};
use crate::clients::Load;
use crate::faults::Injector;
use crate::plan::{Cleanup, Plan};
use crate::records::{Content, Record};
use crate::requests::{FETCH_VERSION, fetch_request};
use crate::seeds::run_seeds;
use crate::tier_scenarios::{FAULTS_MS, disturb_store};
use crate::wire::{Client, check};
use crate::world::{CLIENTS, Cluster, World};
use ringmain_base::testing::sized;
use ringmain_base::{NodeId, Offset, PartitionKey, TopicId};
use ringmain_cluster::controller::links::LinkCommand;
use ringmain_cluster::controller::links::reversing::{Fencing, TopicCut};
use ringmain_cluster::links::Phase;
use ringmain_cluster::links::reversal::{era_of, is_copied_in};
use ringmain_engine::partition::mirror::reversal::{self, Logs, Page, Query, Terms, Unproved};
use ringmain_engine::shard::mirrors::MirrorPort;
use ringmain_io::sim::end_process;
use ringmain_protocol::marker::TransactionResult::Abort;

/// The other replicas may need the one that is kept down.
const OUTAGE_MS_MAX: u64 = 12_000;
const REQUEST_TIMEOUT_MS: u64 = 3_000;

const EXPECTED_EVENTS: &[&str] = &[
    "reverse killed",
    "reversal in place",
    "reversal with a cut",
    "reversal with a lowered tier",
    "reversal that copies anew",
    "reversal refused",
    "second reversal",
    "record kept",
    "record of an open transaction kept",
    "replica down through a reversal",
    "consumer follows a truncation",
];

#[test]
#[ignore = "gate"]
fn reversal_seeds_keep_each_acknowledged_record() {
    run_seeds("reversal_seeds", sized(5, 100), EXPECTED_EVENTS, run);
}

fn run(seed: u64) -> Cluster {
    let mut plan = Plan::random(seed);
    (
        plan.allows_unclean_election,
        plan.full_producer_state_percent,
    ) = (false, 0);
    plan.topics.truncate(1);
    plan.add_coordinators(|| (1..=3).map(NodeId).collect());
    plan.is_tiered = seed % 3 == 2 && plan.topics[0].cleanup != Cleanup::Compact;
    // A read in a mirror's gap at the end of an object needs the indexes of two objects at once.
    plan.tier_cache_bytes = Some(100_000);
    let cluster = Cluster::start(plan);
    let (first, is_done) = (Reversal::first(&cluster), Rc::new(Cell::new(false)));
    let load = Load::without_groups(&cluster);
    cluster.clients.spawn(disturb_store(Rc::clone(&cluster)));
    cluster.clients.spawn({
        let (first, is_done, is_repeated) = (first.clone(), is_done.clone(), cluster.percent(40));
        async move {
            first.run_randomly().await;
            if is_repeated {
                first.linked.world.trace.count(CLIENTS, "second reversal");
                first.next().run_randomly().await;
            }
            is_done.set(true);
        }
    });
    Injector::run(&cluster, FAULTS_MS);
    cluster.run_until("the topic is promoted for the last time", || {
        cluster.plan.nodes().for_each(|it| cluster.start_node(it));
        is_done.get()
    });
    cluster.heal();
    load.finish();
    first.check_nothing_lost();
    cluster
}

/// One reversal of the cluster's first topic, up to its next promotion.
#[derive(Clone)]
pub struct Reversal {
    linked: Linked,
    /// Stands for the topics of uncopied records. All reversals share it.
    kept: Rc<RefCell<Vec<Record>>>,
}

impl Reversal {
    /// Must be called before the first write.
    pub fn first(world: &Rc<World>) -> Self {
        let key = world.data_keys()[0];
        world.history(key).prepare_reversal();
        Self {
            linked: Linked::new(world, key, 2),
            kept: Rc::default(),
        }
    }

    pub fn next(&self) -> Self {
        let (world, key) = self.place();
        Self {
            linked: Linked::new(world, key, self.linked.era + 2),
            kept: Rc::clone(&self.kept),
        }
    }

    fn place(&self) -> (&Rc<World>, PartitionKey) {
        (&self.linked.world, self.linked.key)
    }

    async fn run_randomly(&self) {
        let (world, key) = self.place();
        world.clients.sleep(500 + world.below(5_000)).await;
        let absent = (world.percent(30)).then(|| world.pick(&world.partition(key).replicas));
        if let Some(node) = absent {
            let until_ms = world.clock.now_ms() + OUTAGE_MS_MAX;
            world.machine(node).down_until_ms.set(until_ms);
            world.on_broker(node, 0, |_| end_process());
        }
        while !self.is_cut() {
            let life_ms = world.below(world.pick(&[50, 300, 10_000]));
            let ended = world.clients.timeout(life_ms, self.run_command()).await;
            if ended.is_none() {
                world.trace.count(CLIENTS, "reverse killed");
            }
            world.clients.sleep(world.below(200)).await;
        }
        self.catch_up().await;
        if let Some(node) = absent.filter(|it| world.broker(*it).is_none()) {
            world.trace.count(node, "replica down through a reversal");
            // Otherwise it may also miss the promotion, and the next reversal.
            if world.percent(60) {
                world.machine(node).down_until_ms.set(0);
            }
        }
        self.promote(world.below(1_000), world.percent(50)).await;
    }

    /// One run of the command. `None` if it fails.
    async fn run_command(&self) -> Option<()> {
        let (world, key) = self.place();
        self.fence().await?;
        if self.linked.source.borrow().seal.is_none() {
            self.promote_random_standby();
        }
        let plan = match self.plan(false).await? {
            Ok(plan) => plan,
            Err(reason) => {
                assert!(
                    world.history(key).cleanup == Cleanup::Compact
                        || self.linked.source.borrow().start > Offset::ZERO,
                    "a reversal is refused: {reason}"
                );
                world.trace.count(CLIENTS, "reversal refused");
                self.plan(true).await?.expect("any log can be copied anew")
            }
        };
        self.keep(&plan).await?;
        self.cut(&plan).await?;
        for node in world.partition(key).replicas {
            if world.broker(node).is_some() && world.percent(20) {
                let disk = world.disk(node, world.any_dir());
                disk.crash_at(disk.operations() + 1 + world.below(40));
            }
        }
        Some(())
    }

    /// Fences the topic, and waits until that has settled.
    pub async fn fence(&self) -> Option<()> {
        let (world, key) = self.place();
        self.linked.command(LinkCommand::Fence(Box::new(Fencing {
            spec: Default::default(),
            source_cluster_id: "source".to_owned(),
            topics: [(world.topic_name(key), TopicId::ZERO)].into(),
            security: BTreeSet::new(),
            now: world.clock.timestamp(),
        })));
        self.wait_until(|| {
            let image = world.image();
            let mirror = image.links().mirror(key.topic_id);
            mirror.is_some_and(|it| it.phase == Phase::Fenced)
        })
        .await?;
        loop {
            let facts = self.read_page(Query::at(Offset::ZERO)).await?.facts;
            if facts.is_settled {
                let mut history = world.history(key);
                let era = &mut history.at(facts.leader_epoch).era;
                era.settled_in.get_or_insert(facts.leader_epoch);
                return Some(());
            }
            world.clients.sleep(20).await;
        }
    }

    /// The standby was promoted at some time since the last reversal. It may have deleted records since.
    fn promote_random_standby(&self) {
        let (world, key) = self.place();
        let (end, own) = {
            let history = world.history(key);
            let committed = history.committed.iter().rev();
            let own = committed.take_while(|it| !is_copied_in(it.0.epoch, false));
            (history.committed_end(), own.count() as u64)
        };
        let lag = world.below(1 + own.min(world.pick(&[0, 10, 20, 40, 1_000])));
        self.promote_standby(end.plus(-(lag as i64)));
        let source = &mut *self.linked.source.borrow_mut();
        if world.history(key).cleanup != Cleanup::Compact && world.percent(30) {
            let behind = world.below(world.pick(&[5, 20, 100])) as i64;
            source.start = source.era_start().plus(2 - behind).max(Offset::ZERO);
        } else if let Some(seal) = source.seal.as_mut().filter(|_| world.percent(25)) {
            // As a cluster that is still being upgraded stores it.
            (seal.last_crc, seal.aborted_from) = (None, None);
        }
    }

    /// The standby has copied the batches that begin below `end`, and has records of its own after them.
    pub fn promote_standby(&self, end: Offset) {
        let (world, key) = self.place();
        let mut source = Source::promoted_with(world.history(key).batches_below(end));
        (0..PRODUCERS).rev().for_each(|id| source.write(world, id));
        self.linked.source.replace(source);
        world.history(key).era.standby = Some(Rc::clone(&self.linked.source));
    }

    pub fn delete_at_standby(&self, below: Offset) {
        self.linked.source.borrow_mut().start = below;
    }

    pub async fn plan(&self, recopies: bool) -> Option<Result<reversal::Plan, Unproved>> {
        let (world, key) = self.place();
        let terms = Terms {
            seal: self.linked.source.borrow().seal,
            is_compacted: world.history(key).cleanup == Cleanup::Compact,
            have_tombstones_expired: false,
            recopies,
            is_final: true,
        };
        let mut logs = self;
        let planned = reversal::plan(&mut logs, terms).await.ok()?;
        let is_settled = planned.iter().all(|it| it.facts.is_settled);
        is_settled.then_some(planned)
    }

    /// Asks the leader, unless that is still in an earlier reversal.
    async fn read_page(&self, query: Query) -> Option<Page> {
        let (world, key) = self.place();
        let broker = world.broker(world.partition(key).leader);
        let (reply, replies) = flume::bounded(1);
        (broker.filter(|it| it.is_serving.get())?).spawn(async move |broker| {
            let port = MirrorPort(broker.shards_handle().clone());
            drop(reply.send(port.pages(vec![(key, query)]).await));
        });
        let pages = (world.clients).timeout(REQUEST_TIMEOUT_MS, replies.into_recv_async());
        let page = pages.await?.ok()?.pop()?.ok()?;
        let era = era_of(page.facts.leader_epoch);
        (era == era_of(world.partition(key).leader_epoch) && era < self.linked.era).then_some(page)
    }

    pub async fn keep(&self, plan: &reversal::Plan) -> Option<()> {
        let (world, _) = self.place();
        let keep = |record: Record| {
            if plan.keeps(record.offset, record.producer.id) {
                let event = match record.offset < plan.resumes_at() {
                    true => "record of an open transaction kept",
                    false => "record kept",
                };
                world.trace.count(CLIENTS, event);
                self.kept.borrow_mut().push(record);
            }
        };
        self.read_committed(plan.kept_range(), keep).await
    }

    /// Visits the data that a read_committed consumer gets from the leader.
    async fn read_committed(
        &self,
        offsets: Range<Offset>,
        mut visit: impl FnMut(Record),
    ) -> Option<()> {
        let ((world, key), mut next) = (self.place(), offsets.start);
        let (mut client, node) = (Client::new(world), world.partition(key).leader);
        world.broker(node)?;
        while next < offsets.end {
            let request = fetch_request(&[(key, next)]);
            let response = client.call(node, FETCH_VERSION, &request).await.ok()?;
            check(response.error_code).ok()?;
            let partition = &response.responses[0].partitions[0];
            let (records, end) = world.check_fetched((node, key), next, partition).ok()?;
            let mut aborted = partition.aborted_transactions.clone().unwrap_or_default();
            for record in records.into_iter().filter(|it| it.offset < offsets.end) {
                let begun = aborted.iter().position(|it| {
                    it.producer_id.0 == record.producer.id.0 && it.first_offset <= record.offset.0
                });
                match (record.content, begun) {
                    (Content::Data { .. }, None) => visit(record),
                    (Content::Marker(Abort), Some(index)) => _ = aborted.remove(index),
                    _ => {}
                }
            }
            if std::mem::replace(&mut next, end) == end {
                world.clients.sleep(20).await;
            }
        }
        Some(())
    }

    pub async fn cut(&self, plan: &reversal::Plan) -> Option<()> {
        let (world, key) = self.place();
        let cut = TopicCut {
            topic: world.topic_name(key),
            since_ms: None,
            partitions: vec![plan.change],
        };
        (self.linked).command(LinkCommand::Cut(vec![cut], world.clock.timestamp()));
        self.wait_until(|| self.is_cut()).await?;
        let event = match plan.change.cut {
            None => "reversal in place",
            Some(cut) if cut.end == Offset::ZERO => "reversal that copies anew",
            Some(_) if plan.change.tier.is_some() => "reversal with a lowered tier",
            Some(_) => "reversal with a cut",
        };
        world.trace.count(CLIENTS, event);
        Some(())
    }

    fn is_cut(&self) -> bool {
        let (world, key) = self.place();
        era_of(world.partition(key).leader_epoch) >= self.linked.era
    }

    /// Waits for the effect of a command.
    async fn wait_until(&self, is_reached: impl Fn() -> bool) -> Option<()> {
        for _ in 0..250 {
            if is_reached() {
                return Some(());
            }
            self.linked.world.clients.sleep(2).await;
        }
        None
    }

    /// Starts the link, and waits until the mirror has all that the standby had at its promotion. An earlier failover
    /// would leave those records in the standby only.
    pub async fn catch_up(&self) {
        let (world, key) = self.place();
        let (mirror, source) = (self.linked.mirror(), &self.linked.source);
        let cut = mirror.cutover().and_then(|it| it.cuts.get(&key.partition));
        if let Some(cut) = cut {
            let seal = source.borrow().seal.expect("a standby");
            assert!(
                world.history(key).cleanup == Cleanup::Compact
                    || source
                        .borrow()
                        .records
                        .range(cut.shared_end..seal.end)
                        .count()
                        == 0,
                "shared records are taken for uncopied: {cut:?}, {seal:?}"
            );
        }
        world.clients.spawn(self.linked.clone().supervise());
        while world.history(key).committed_end() <= source.borrow().era_start() {
            let stops = self.linked.mirror().stops;
            assert!(stops.is_empty(), "a reversed topic stops: {stops:?}");
            world.clients.sleep(20).await;
        }
    }

    pub async fn promote(&self, writing_ms: u64, is_failover: bool) {
        self.linked.clone().migrate(writing_ms, is_failover).await;
        self.linked.check_seal(is_failover);
    }

    /// The link never copies.
    pub async fn fail_over_at_once(&self) {
        let (world, _) = self.place();
        while self.linked.mirror().phase == Phase::Copying {
            self.linked.command(LinkCommand::Promote {
                topics: Vec::new(),
                is_failover: true,
                keeps_local_offsets: false,
            });
            world.clients.sleep(500).await;
        }
        world.clients.spawn(self.linked.clone().supervise());
        self.promote(0, true).await;
    }

    /// The faults and the load must have ended, and the topic must be promoted.
    pub fn check_nothing_lost(&self) {
        let (world, key) = self.place();
        world.check_convergence();
        if world.plan.is_tiered {
            world.check_tiers_settle();
        }
        let this = self.clone();
        let read = world.block_on(CLIENTS, async move {
            let (world, _) = this.place();
            loop {
                let start = world.history(key).log_start;
                let (end, mut read) = (world.history(key).committed_end(), Vec::new());
                let ended = this.read_committed(start..end, |it| read.push(it)).await;
                if ended.is_some() {
                    return read;
                }
                world.clients.sleep(100).await;
            }
        });
        let history = world.history(key);
        history.check_kept(&self.kept.borrow());
        let (owed, readable) = (history.owed(), history.readable());
        let missing = owed.iter().find(|it| !read.contains(it));
        assert_eq!(missing, None, "an acknowledged record cannot be read");
        let aborted = read.iter().find(|it| !readable.contains(it));
        assert_eq!(aborted, None, "an aborted record is read");
    }
}

impl Logs for &Reversal {
    type Error = ();

    async fn read(&mut self, query: Query) -> Result<(Page, Page), ()> {
        let ours = self.read_page(query).await.ok_or(())?;
        let bytes_max = self.linked.world.pick(&[400, 3_000]);
        Ok((ours, self.linked.source.borrow().page(query, bytes_max)))
    }
}

//! The machines of a cluster, and the loop that runs them and checks the invariants after every event.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tracing::subscriber::DefaultGuard;

use super::balancing::Absences;
use super::broker::{Broker, Replica};
use super::history::History;
use super::ledger::Ledger;
use super::network::Network;
use super::object_store::Objects;
use super::plan::{Cleanup, Plan, pick};
use super::scheduler::{Clock, Process, node_at};
use super::settings::prepare_process;
use super::trace::Trace;
use super::warnings::watch_warnings;
use ringmain_base::NodeId;
use ringmain_base::seeds::seed_range;
use ringmain_cluster::reports::BrokerEpoch;
use ringmain_cluster::store::sim::{Faults, SimFiles};
use ringmain_cluster::{MetadataImage, PartitionImage};
use ringmain_io::sim::{Links, Simulation};
use ringmain_io::sim_disk::{SimDisk, SimRandom};
use ringmain_storage::log_manager::PartitionKey;

/// The address of the clients.
pub const CLIENTS: NodeId = NodeId(0);
/// A cluster without faults does whatever is expected of it within this time.
const WAIT_MS_MAX: u64 = 60_000;

pub struct World {
    pub plan: Plan,
    pub clock: Rc<Clock>,
    pub trace: Trace,
    pub network: RefCell<Network>,
    pub clients: Rc<Process>,
    pub ledger: Ledger,
    pub objects: Objects,
    /// Every image that a node has applied, by version.
    pub images: RefCell<BTreeMap<i64, MetadataImage>>,
    pub histories: RefCell<BTreeMap<PartitionKey, History>>,
    pub last_topic_id: Arc<AtomicU64>,
    pub absences: RefCell<Absences>,
    machines: Vec<Machine>,
    random: RefCell<SimRandom>,
}

/// The state that outlives a broker's process.
pub struct Machine {
    pub disks: RefCell<Vec<SimDisk>>,
    /// The files of the replica map, which have their own faults.
    pub map_files: RefCell<SimFiles>,
    /// Takes effect at startup.
    pub is_second_disk_unmounted: Cell<bool>,
    pub metadata: RefCell<SimFiles>,
    pub clean_stop: Cell<Option<BrokerEpoch>>,
    /// The operator has removed a file, so replicas may be offline and startup may fail.
    pub lacks_file: Cell<bool>,
    /// A salvage has dropped records, so the node's replicas no longer match the history.
    pub is_salvaged: Cell<bool>,
    /// The faults injected since the last stop that make an error expected.
    pub injected_faults: RefCell<BTreeSet<&'static str>>,
    /// The node was restored from a backup. Its older copy stays in the ELR, where it loses to any longer log.
    pub is_restored: Cell<bool>,
    /// A machine with power but no process refuses connections.
    pub has_power: Cell<bool>,
    /// The node does not start before this time.
    pub down_until_ms: Cell<u64>,
    /// Replicas whose records were destroyed since the node last registered, so that the controller cannot know.
    pub destroyed: RefCell<BTreeSet<PartitionKey>>,
    /// The replicas with a bad batch, each until it is rebuilt.
    pub damaged: RefCell<BTreeSet<PartitionKey>>,
    broker: RefCell<Option<Rc<Broker>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    Kill,
    PowerLoss,
}

/// Owns a world, whose tasks and timers refer back to it.
pub struct Cluster {
    world: Rc<World>,
    _warnings: DefaultGuard,
}

impl Cluster {
    /// Forms a cluster of empty nodes and creates the plan's topics.
    pub fn start(plan: Plan) -> Self {
        prepare_process();
        // A shift changes every random choice of a scenario, as a change to the simulated code may.
        let shift = seed_range("RINGMAIN_SHIFT", 1).start;
        let mut random = SimRandom::new(plan.seed ^ (shift << 32));
        let clock = Rc::new(Clock(Simulation::new(random.next_u64())));
        let machines = plan.nodes().map(|_| Machine {
            disks: RefCell::new(
                (0..plan.disk_count)
                    .map(|_| SimDisk::new(random.next_u64()))
                    .collect(),
            ),
            map_files: RefCell::new(SimFiles::new(random.next_u64())),
            is_second_disk_unmounted: Cell::new(false),
            metadata: RefCell::new(SimFiles::new(random.next_u64())),
            clean_stop: Cell::new(None),
            lacks_file: Cell::new(false),
            is_salvaged: Cell::new(false),
            injected_faults: RefCell::default(),
            is_restored: Cell::new(false),
            has_power: Cell::new(true),
            down_until_ms: Cell::new(0),
            destroyed: RefCell::default(),
            damaged: RefCell::default(),
            broker: RefCell::default(),
        });
        let world = Rc::new(World {
            machines: machines.collect(),
            trace: Trace::new(&clock),
            network: RefCell::default(),
            clients: Process::new(&clock, CLIENTS),
            ledger: Ledger::new(plan.allows_unclean_election),
            images: RefCell::new(BTreeMap::from([(-1, MetadataImage::empty(""))])),
            histories: RefCell::default(),
            objects: Objects::default(),
            last_topic_id: Arc::default(),
            absences: RefCell::default(),
            random: RefCell::new(random),
            clock,
            plan,
        });
        let links: Rc<dyn Links> = world.clone();
        world.clock.0.set_links(Rc::downgrade(&links));
        let _warnings = watch_warnings();
        let cluster = Self { world, _warnings };
        cluster
            .trace
            .log(CLIENTS, format_args!("{:?}", cluster.plan));
        cluster
            .plan
            .nodes()
            .for_each(|node| cluster.start_node(node));
        cluster.run_until("the cluster forms", || cluster.are_all_active());
        for topic in &cluster.plan.topics {
            let (leader, late_ms) = (topic.replicas[0], cluster.plan.topics_late_ms);
            cluster.delay_images(leader, true);
            cluster.on_broker(leader, late_ms, |it| it.control.publishing.open());
        }
        cluster.on_broker(NodeId(1), 0, Broker::create_topics);
        cluster.run_until("the topics exist", || {
            cluster.keys().len() == cluster.plan.topics.len()
        });
        cluster
    }
}

impl Deref for Cluster {
    type Target = Rc<World>;

    fn deref(&self) -> &Rc<World> {
        &self.world
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.clock.0.end();
        let brokers = self.machines.iter().filter_map(|it| it.broker.take());
        brokers.for_each(|broker| broker.free());
    }
}

impl World {
    pub fn run_for(&self, duration_ms: u64) {
        self.run_while(duration_ms, || true);
    }

    /// Like [`Self::run_until`], but stops before any further event.
    #[track_caller]
    pub fn step_until(&self, what: &str, mut is_reached: impl FnMut() -> bool) {
        self.run_while(WAIT_MS_MAX, || !is_reached());
        assert!(
            is_reached(),
            "timed out waiting until {what}\n{}",
            self.describe()
        );
    }

    fn run_while(&self, duration_ms: u64, mut continues: impl FnMut() -> bool) {
        let until = self.clock.now() + Duration::from_millis(duration_ms);
        while continues()
            && let Some(process) = self.clock.0.step(until)
        {
            let Some(broker) = self.broker(node_at(process.address)) else {
                continue;
            };
            broker.schedule_flushes();
            broker.check_dirs();
            self.observe(&broker);
            broker.waiting.borrow_mut().check(&broker);
            if process.has_exited() || broker.disks.iter().any(SimDisk::has_crashed) {
                self.stop_node(broker.node, self.any_stop());
            }
        }
    }

    #[track_caller]
    pub fn run_until(&self, what: &str, mut is_reached: impl FnMut() -> bool) {
        let started_ms = self.clock.now_ms();
        while !is_reached() {
            let waited_ms = self.clock.now_ms() - started_ms;
            assert!(
                waited_ms < WAIT_MS_MAX,
                "timed out waiting until {what}\n{}",
                self.describe()
            );
            self.run_for(5 + waited_ms / 20);
        }
    }

    /// Runs the cluster until a task of `node` has ended.
    #[track_caller]
    pub fn block_on<T: 'static>(&self, node: NodeId, task: impl Future<Output = T> + 'static) -> T {
        let output = Rc::new(RefCell::new(None));
        let slot = Rc::clone(&output);
        self.process(node)
            .expect("the node runs")
            .spawn(async move { drop(slot.replace(Some(task.await))) });
        self.run_until("a task ends", || output.borrow().is_some());
        output.take().expect("it has ended")
    }

    /// Does nothing if the node runs, or must stay down.
    pub fn start_node(self: &Rc<Self>, node: NodeId) {
        let may_start = self.clock.now_ms() >= self.machine(node).down_until_ms.get();
        if self.broker(node).is_none() && may_start {
            self.trace.count(node, "start");
            self.machine(node).has_power.set(true);
            self.machine(node)
                .broker
                .replace(Some(Broker::start(self, node)));
        }
    }

    pub fn stop_node(&self, node: NodeId, stop: Stop) {
        let machine = self.machine(node);
        let metadata = machine.metadata.borrow();
        if let Some(broker) = machine.broker.take() {
            match stop {
                Stop::Kill => broker.process.kill(),
                Stop::PowerLoss => broker.process.power_off(),
            }
            broker.free();
        }
        metadata.set_faults(Faults::default());
        machine.injected_faults.take();
        machine.has_power.set(stop == Stop::Kill);
        match stop {
            Stop::Kill => {
                self.trace.count(node, "kill");
                metadata.kill();
            }
            Stop::PowerLoss => {
                self.trace.count(node, "power loss");
                metadata.power_cut();
                machine.map_files.borrow().power_cut();
            }
        }
        for disk in machine.disks.borrow_mut().iter_mut() {
            *disk = match stop {
                Stop::Kill => disk.kill(self.next_seed()),
                Stop::PowerLoss => disk.crash(self.next_seed()),
            };
        }
    }

    /// Returns a random kind of stop that the plan's flush setting guarantees to survive.
    pub fn any_stop(&self) -> Stop {
        if self.plan.flush_messages == 1 && self.percent(60) {
            Stop::PowerLoss
        } else {
            Stop::Kill
        }
    }

    pub fn machine(&self, node: NodeId) -> &Machine {
        &self.machines[node.0 as usize - 1]
    }

    /// Returns `None` if the node is down or unknown.
    pub fn broker(&self, node: NodeId) -> Option<Rc<Broker>> {
        self.machines
            .get(usize::try_from(node.0 - 1).ok()?)?
            .broker
            .borrow()
            .clone()
    }

    pub fn replica(&self, node: NodeId, key: PartitionKey) -> Option<Replica> {
        self.broker(node)?.replica(key)
    }

    pub fn any_node(&self) -> NodeId {
        NodeId(1 + self.below(self.plan.node_count as u64) as i32)
    }

    pub fn process(&self, node: NodeId) -> Option<Rc<Process>> {
        match node {
            CLIENTS => Some(Rc::clone(&self.clients)),
            _ => self.broker(node).map(|broker| Rc::clone(&broker.process)),
        }
    }

    /// Calls `action` in the process that the node has now, if that lives long enough.
    pub fn on_broker(
        &self,
        node: NodeId,
        delay_ms: u64,
        action: impl FnOnce(&Rc<Broker>) + 'static,
    ) {
        if let Some(broker) = self.broker(node) {
            Rc::clone(&broker.process).after(delay_ms, move || action(&broker));
        }
    }

    /// Returns the newest image on any node.
    pub fn image(&self) -> MetadataImage {
        self.images
            .borrow()
            .values()
            .next_back()
            .expect("the empty image at least")
            .clone()
    }

    pub fn keys(&self) -> Vec<PartitionKey> {
        let histories = self.histories.borrow();
        histories
            .keys()
            .copied()
            .filter(|it| self.exists(*it))
            .collect()
    }

    /// Returns the partitions that clients write to.
    pub fn data_keys(&self) -> Vec<PartitionKey> {
        let mut keys = self.keys();
        keys.retain(|key| !self.is_internal(*key));
        keys
    }

    pub fn is_internal(&self, key: PartitionKey) -> bool {
        self.history(key).cleanup == Cleanup::Internal
    }

    pub fn key_of(&self, topic: &str) -> PartitionKey {
        self.image().topic(topic).expect("a planned topic").key(0)
    }

    /// Returns the partition from the newest image that has it.
    pub fn partition(&self, key: PartitionKey) -> PartitionImage {
        partition_in(&self.last_image_with(key), key)
            .unwrap()
            .clone()
    }

    pub fn are_all_active(&self) -> bool {
        let image = self.image();
        self.plan.nodes().all(|node| {
            image.is_active(node)
                && self
                    .broker(node)
                    .is_some_and(|it| it.control.is_ready.get() && !it.is_stopping.get())
        })
    }

    pub fn next_seed(&self) -> u64 {
        self.random.borrow_mut().next_u64()
    }

    pub fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound)
    }

    pub fn percent(&self, chance: u64) -> bool {
        self.random.borrow_mut().percent(chance)
    }

    pub fn pick<T: Copy>(&self, choices: &[T]) -> T {
        pick(&mut self.random.borrow_mut(), choices)
    }
}

pub fn partition_in(image: &MetadataImage, key: PartitionKey) -> Option<&PartitionImage> {
    image.topic_by_id(key.topic_id)?.partition(key.partition)
}

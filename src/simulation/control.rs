//! A broker's control plane, driven as `node` drives it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use super::broker::{Broker, DATA_DIR};
use super::network::Message;
use super::world::World;
use ringmain_base::{NodeId, TopicId};
use ringmain_cluster::control::Request;
use ringmain_cluster::plane::{
    Action, BrokerIdentity, ControlPlane, Event, PlaneSettings, TICK_INTERVAL,
};
use ringmain_cluster::quorum::{Quorum, QuorumRequest, QuorumSettings};
use ringmain_cluster::reports::{BrokerEpoch, Incarnation, QuorumContact};
use ringmain_cluster::store::sim::SimFiles;
use ringmain_cluster::store::{MetadataFiles, SnapshotPolicy};
use ringmain_cluster::{ControllerContext, Defaults};
use ringmain_config::cluster::{ClusterConfig, ControllerListener};
use ringmain_config::{BrokerConfig, Endpoint, Overrides};
use ringmain_io::local::Gate;

const HEARTBEAT_MS: u64 = 300;
pub const SESSION_TIMEOUT: Duration = Duration::from_millis(4 * HEARTBEAT_MS);

pub struct Control {
    plane: RefCell<ControlPlane<SimFiles>>,
    /// Closed while new images are withheld from the replicas.
    pub publishing: Gate,
    pub is_ready: Cell<bool>,
    /// According to the stored metadata.
    pub deleted_topics: BTreeSet<TopicId>,
    observed_version: Cell<i64>,
}

/// A node's port is its id.
pub fn address(node: NodeId) -> Endpoint {
    Endpoint {
        host: String::new(),
        port: node.0 as u16,
    }
}

impl Control {
    pub fn open(world: &World, node: NodeId, incarnation: Incarnation) -> Self {
        static DEFAULTS: LazyLock<ClusterConfig> = LazyLock::new(|| {
            BrokerConfig::load(Overrides::default())
                .unwrap()
                .0
                .cluster
                .clone()
        });
        let (plan, now) = (&world.plan, world.clock.now());
        let cluster = ClusterConfig {
            voters: plan.nodes().map(|node| (node, address(node))).collect(),
            controller_listener: Some(ControllerListener {
                bind: address(node),
                advertised: address(node),
            }),
            heartbeat_interval: Duration::from_millis(HEARTBEAT_MS),
            session_timeout: SESSION_TIMEOUT,
            leader_rebalance_interval: plan.returns_leaders.then_some(Duration::from_secs(1)),
            ..DEFAULTS.clone()
        };
        let files = world.machine(node).metadata.borrow().clone();
        files.create_dir_all(Path::new(DATA_DIR)).unwrap();
        let policy = SnapshotPolicy {
            records_max: world.pick(&[5, 50]),
            log_bytes_max: 4096,
        };
        let settings = QuorumSettings {
            node,
            data_dir: DATA_DIR.into(),
            cluster: cluster.clone(),
            policy,
            seed: world.next_seed(),
        };
        let quorum = Quorum::open(files, settings, now).unwrap();
        let static_entries = [
            ("min.insync.replicas", plan.min_in_sync.to_string()),
            (
                "unclean.leader.election.enable",
                plan.allows_unclean_election.to_string(),
            ),
            (
                "log.flush.interval.messages",
                plan.flush_messages.to_string(),
            ),
        ]
        .map(|(name, value)| (name.to_owned(), value))
        .into();
        let (deleted_topics, last_id) = (quorum.deleted_topics(), Arc::clone(&world.last_topic_id));
        let context = ControllerContext::permissive(Defaults::default(), move || {
            TopicId(uuid::Uuid::from_u64_pair(
                0,
                last_id.fetch_add(1, Relaxed) + 1,
            ))
        });
        let plane = ControlPlane::new(
            quorum,
            PlaneSettings {
                node,
                incarnation,
                cluster,
                static_entries,
            },
            context,
            now,
        );
        Self {
            plane: RefCell::new(plane),
            publishing: Gate::opened(),
            is_ready: Cell::new(false),
            deleted_topics,
            observed_version: Cell::new(0),
        }
    }

    pub fn quorum_contact(&self) -> QuorumContact {
        self.plane.borrow().quorum_contact()
    }

    pub fn not_ready(&self) -> Option<String> {
        self.plane.borrow().status().not_ready
    }
}

impl Broker {
    pub fn start_control(self: &Rc<Self>) {
        self.process.after(0, {
            let this = Rc::clone(self);
            move || this.tick_control()
        });
        if self.control.plane.borrow().identity().is_some() {
            self.start_shards();
        }
    }

    fn tick_control(self: Rc<Self>) {
        self.handle(Event::Tick);
        Rc::clone(&self.process).after(TICK_INTERVAL.as_millis() as u64, move || {
            self.tick_control()
        });
    }

    fn start_shards(self: &Rc<Self>) {
        let (plane, own) = (self.control.plane.borrow(), address(self.node));
        let image = Arc::clone(plane.image());
        self.world.observe_image(self.node, &image);
        let identity = BrokerIdentity::at(
            own,
            plane.identity().unwrap().directory_id.clone(),
            self.world.machine(self.node).clean_stop.take(),
        );
        self.spawn(async move |this| {
            this.recover(&image).await;
            this.handle(Event::ShardsStarted {
                image,
                identity,
                report: this.report(),
            });
            loop {
                this.process.sleep(HEARTBEAT_MS).await;
                this.handle(Event::ShardsAlive(this.report()));
                if this.dirs().has_unplaced()
                    && let Some(lock) = this.publishing_lock.try_acquire(1)
                {
                    this.spawn(async |this| {
                        this.publish(&Arc::new(this.image())).await;
                        drop(lock);
                    });
                }
            }
        });
    }

    pub fn handle(self: &Rc<Self>, event: Event) {
        let world = &self.world;
        let actions = self
            .control
            .plane
            .borrow_mut()
            .handle(world.clock.now(), event);
        let image = Arc::clone(self.control.plane.borrow().image());
        if self.control.observed_version.replace(image.version()) != image.version() {
            world.observe_image(self.node, &image);
        }
        for action in actions {
            match action {
                Action::Send { to, message } => world.send(
                    self.node,
                    NodeId(to.address.port.into()),
                    Message::Control(message),
                ),
                Action::ClusterIdAdopted => self.start_shards(),
                Action::Publish(image) => self.spawn(async move |this| {
                    this.control.publishing.pass().await;
                    if this
                        .world
                        .images
                        .borrow()
                        .range(this.image().version()..image.version())
                        .count()
                        > 1
                    {
                        this.world.trace.count(this.node, "skipped image");
                    }
                    let _lock = this.publishing_lock.acquire(1).await;
                    this.publish(&image).await;
                    this.handle(Event::Published);
                }),
                Action::Ready => self.control.is_ready.set(true),
                Action::MayStop { epoch } => self.spawn(async move |this| this.close(epoch).await),
                Action::Fatal(message) => {
                    assert!(
                        world.machine(self.node).metadata.borrow().has_crashed(),
                        "node {} ends: {message}",
                        self.node
                    );
                    self.process.has_exited.set(true);
                }
            }
        }
    }

    pub fn set_voter(self: &Rc<Self>, node: NodeId, is_voter: bool) {
        let voters = self.control.plane.borrow().status().quorum.voters;
        if voters.contains(&node) == is_voter {
            return;
        }
        let (reply, answer) = flume::bounded(1);
        self.handle(Event::Request(Request::Quorum(
            QuorumRequest::SetVoter { node, is_voter },
            reply,
        )));
        self.spawn(async move |this| {
            while answer.is_empty() {
                this.process.sleep(100).await;
            }
            let event = match answer.recv().unwrap() {
                Ok(_) if is_voter => "voter added",
                Ok(_) => "voter removed",
                Err(_) => "voter change refused",
            };
            this.world.trace.count(node, event);
        });
    }

    pub fn shut_down(self: &Rc<Self>) {
        if self.own_id().is_some() && !self.is_stopping.replace(true) {
            self.handle(Event::ShutDown);
        }
    }

    pub fn record_clean_stop(&self, epoch: Option<BrokerEpoch>) {
        self.world.trace.count(self.node, "controlled shutdown");
        self.world.machine(self.node).clean_stop.set(epoch);
    }
}

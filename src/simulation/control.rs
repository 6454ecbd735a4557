//! A broker's control plane, driven as `node` drives it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::broker::{Broker, DATA_DIR};
use super::network::Message;
use super::scheduler::ip_of;
use super::settings::{HEARTBEAT_MS, LISTENER};
use super::wire::PORT;
use super::world::World;
use ringmain_base::{NodeId, TopicId};
use ringmain_cluster::control::{ControlReceiver, Request};
use ringmain_cluster::plane::{
    Action, BrokerIdentity, ControlPlane, Event, PlaneSettings, TICK_INTERVAL,
};
use ringmain_cluster::quorum::{Quorum, QuorumRequest, QuorumSettings};
use ringmain_cluster::reports::{BrokerEpoch, Incarnation, IsrChange};
use ringmain_cluster::store::sim::SimFiles;
use ringmain_cluster::store::{MetadataFiles, SnapshotPolicy};
use ringmain_cluster::{ControlHandle, ControllerContext, Defaults, control_channel};
use ringmain_config::{BrokerConfig, Endpoint, tier};
use ringmain_engine::shard::SharedQuorumContact;
use ringmain_io::local::Gate;
use ringmain_io::sim::end_process;
use ringmain_protocol::versions::FEATURES;

type Channel<T> = (flume::Sender<T>, flume::Receiver<T>);

pub struct Control {
    plane: RefCell<ControlPlane<SimFiles>>,
    pub handle: ControlHandle,
    requests: ControlReceiver,
    pub isr_changes: Channel<Vec<IsrChange>>,
    pub contact: Arc<SharedQuorumContact>,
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
    pub fn open(world: &World, config: &BrokerConfig, incarnation: Incarnation) -> Self {
        let (node, cluster, now) = (config.node_id, config.cluster.clone(), world.clock.now());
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
        let mut static_entries = config.settings.static_entries.clone();
        if world.plan.is_tiered {
            static_entries.insert(tier::URL.to_owned(), "file:///simulated".to_owned());
        }
        let (deleted_topics, last_id) = (quorum.deleted_topics(), Arc::clone(&world.last_topic_id));
        let context = ControllerContext::permissive(Defaults::default(), move || {
            TopicId(uuid::Uuid::from_u64_pair(
                0,
                last_id.fetch_add(1, Relaxed) + 1,
            ))
        });
        let context = ControllerContext {
            features: FEATURES,
            ..context
        };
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
        let (handle, requests) = control_channel();
        Self {
            plane: RefCell::new(plane),
            handle,
            requests,
            isr_changes: flume::bounded(64),
            contact: Arc::default(),
            publishing: Gate::opened(),
            is_ready: Cell::new(false),
            deleted_topics,
            observed_version: Cell::new(0),
        }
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
            self.join();
        }
        self.spawn(async |this| {
            while let Ok(request) = this.control.requests.requests().recv_async().await {
                while !this.control.plane.borrow().accepts_requests() {
                    this.process.sleep(10).await;
                }
                this.handle(Event::Request(request));
            }
        });
        self.spawn(async |this| {
            while let Ok(changes) = this.control.isr_changes.1.recv_async().await {
                this.world
                    .send(this.node, this.node, Message::IsrChanges(changes));
            }
        });
    }

    fn tick_control(self: Rc<Self>) {
        self.handle(Event::Tick);
        (self.control.contact).set(self.control.plane.borrow().quorum_contact());
        let (now, own) = (self.world.clock.now(), self.world.clock.timestamp());
        let time = self.control.plane.borrow_mut().cluster_time(now, own);
        self.control.contact.clock.set(time);
        Rc::clone(&self.process).after(TICK_INTERVAL.as_millis() as u64, move || {
            self.tick_control()
        });
    }

    /// Starts the shards, and reports on them from then on.
    fn join(self: &Rc<Self>) {
        let plane = self.control.plane.borrow();
        let image = Arc::clone(plane.image());
        self.world.observe_image(self.node, &image);
        let own = Endpoint {
            host: ip_of(self.node).to_string(),
            port: PORT,
        };
        let identity = BrokerIdentity {
            listeners: [(LISTENER.to_owned(), own.clone())].into(),
            rack: self.config.rack.clone(),
            ..BrokerIdentity::at(
                own,
                plane.identity().unwrap().directory_id.clone(),
                self.world.machine(self.node).clean_stop.take(),
            )
        };
        self.spawn(async move |this| {
            this.start_shards(&image).await;
            this.start_balancing();
            let mut started = Some((image, identity));
            while let Some(status) = this.shards_handle().replica_status().await {
                let report = status.report;
                match started.take() {
                    Some((image, identity)) => this.handle(Event::ShardsStarted {
                        image,
                        identity,
                        report,
                    }),
                    None if status.has_stuck_flush => {}
                    None => this.handle(Event::ShardsAlive(report)),
                }
                this.process.sleep(HEARTBEAT_MS).await;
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
        self.security.set_image(image.security());
        self.security
            .set_voter(self.control.plane.borrow().is_voter());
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
                Action::ClusterIdAdopted => self.join(),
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
                    end_process();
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

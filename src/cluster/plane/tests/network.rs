//! Control planes on simulated files, in virtual time. Every message and publication takes one step.

use std::collections::BTreeMap;
use std::time::Instant;

use super::super::*;
use crate::Defaults;
use crate::control::ReplyTo;
use crate::quorum::QuorumSettings;
use crate::store::SnapshotPolicy;
use crate::store::sim::SimFiles;
use ringmain_base::TopicId;
use ringmain_config::cluster::ControllerListener;
use ringmain_config::{BrokerConfig, BrokerSettings};

const STEP: Duration = Duration::from_millis(10);

pub type Pending<T> = flume::Receiver<Result<T, ControllerError>>;

pub struct Node {
    pub plane: ControlPlane<SimFiles>,
    pub is_ready: bool,
    /// Whether its shards neither apply images nor report.
    pub is_stuck: bool,
    pub published: Vec<Arc<MetadataImage>>,
    pub is_publishing: bool,
    pub work: Work,
}

/// What a node's events have cost, in real time.
#[derive(Debug, Default, Clone, Copy)]
pub struct Work {
    pub total: Duration,
    pub longest_event: Duration,
    pub sent_bytes: usize,
    pub largest_message_bytes: usize,
}

#[derive(Default)]
pub struct Network {
    pub nodes: BTreeMap<i32, Node>,
    pub files: BTreeMap<i32, SimFiles>,
    pub clean_stops: BTreeMap<i32, BrokerEpoch>,
    /// Overrides which node listens at an address. By default, node `n` is at `address(n)`.
    pub hosts: BTreeMap<Endpoint, Option<i32>>,
    /// A node's `min.insync.replicas` at its next start, if not 2.
    pub min_in_sync: BTreeMap<i32, i32>,
    /// Counts the messages that found no node, or a wrong one.
    pub undelivered: usize,
    /// Keeps no old images, to save memory.
    pub publishes_at_once: bool,
    /// The fatal error of each process, if a test expects failures.
    failures: Option<BTreeMap<i32, String>>,
    /// Nodes that neither run nor refuse connections.
    paused: BTreeMap<i32, Node>,
    voters: i32,
    pub now: Duration,
    starts: u64,
    messages: Vec<(i32, Destination, Vec<u8>)>,
}

pub fn address(node: i32) -> Endpoint {
    Endpoint {
        host: "node".into(),
        port: node as u16,
    }
}

impl Network {
    pub fn new(voters: i32) -> Self {
        Self {
            voters,
            ..Self::default()
        }
    }

    pub fn of_three() -> Self {
        let mut network = Self::new(3);
        (1..=3).for_each(|id| network.start(id));
        network.wait_ready();
        network
    }

    pub fn start(&mut self, id: i32) {
        self.start_with(id, |_| {});
    }

    pub fn start_with(&mut self, id: i32, configure: impl FnOnce(&mut ClusterConfig)) {
        self.starts += 1;
        let (node, seed) = (NodeId(id), self.starts);
        let mut cluster = BrokerConfig::from_settings(BrokerSettings::default())
            .unwrap()
            .cluster
            .clone();
        if self.voters > 1 {
            cluster.voters = (1..=self.voters)
                .map(|id| (NodeId(id), address(id)))
                .collect();
            cluster.controller_listener = Some(ControllerListener {
                bind: address(id),
                advertised: address(id),
            });
        }
        configure(&mut cluster);
        let files = self
            .files
            .entry(id)
            .or_insert_with(|| SimFiles::new(seed))
            .clone();
        files.create_dir_all("/data".as_ref()).unwrap();
        let settings = QuorumSettings {
            node,
            data_dir: "/data".into(),
            cluster: cluster.clone(),
            policy: SnapshotPolicy::default(),
            seed,
        };
        let quorum = match Quorum::open(files, settings, self.now) {
            Ok(quorum) => quorum,
            Err(error) => return self.fail(id, error.to_string()),
        };
        let mut topics = 0;
        let context = ControllerContext::permissive(
            Defaults {
                num_partitions: 3,
                replication_factor: self.voters as i16,
                ..Defaults::default()
            },
            move || {
                topics += 1;
                TopicId(uuid::Uuid::from_u64_pair(seed, topics))
            },
        );
        let min_in_sync = self.min_in_sync.get(&id).unwrap_or(&2);
        let static_entries = [("min.insync.replicas".into(), min_in_sync.to_string())].into();
        let settings = PlaneSettings {
            node,
            incarnation: Incarnation(seed),
            cluster,
            static_entries,
        };
        let plane = ControlPlane::new(quorum, settings, context, self.now);
        self.nodes.insert(
            id,
            Node {
                plane,
                is_ready: false,
                is_stuck: false,
                published: Vec::new(),
                is_publishing: false,
                work: Work::default(),
            },
        );
        self.start_shards(id);
    }

    fn start_shards(&mut self, id: i32) {
        let plane = &self.nodes[&id].plane;
        let Some(identity) = plane.identity() else {
            return;
        };
        let identity = BrokerIdentity::at(
            address(id),
            identity.directory_id.clone(),
            self.clean_stops.remove(&id),
        );
        let image = Arc::clone(plane.image());
        self.handle(
            id,
            Event::ShardsStarted {
                image,
                identity,
                report: ReplicaReport::default(),
            },
        );
    }

    pub fn node(&mut self, id: i32) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    pub fn image(&self, id: i32) -> &MetadataImage {
        self.nodes[&id].plane.image()
    }

    pub fn handle(&mut self, id: i32, event: Event) {
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };
        let started = Instant::now();
        let actions = node.plane.handle(self.now, event);
        let work = &mut node.work;
        for action in &actions {
            if let Action::Send { to, message } = action {
                let bytes = postcard::to_io(message, Vec::new()).unwrap();
                work.sent_bytes += bytes.len();
                work.largest_message_bytes = work.largest_message_bytes.max(bytes.len());
                self.messages.push((id, to.clone(), bytes));
            }
        }
        work.total += started.elapsed();
        work.longest_event = work.longest_event.max(started.elapsed());
        for action in actions {
            match action {
                Action::Send { .. } => {}
                Action::ClusterIdAdopted => self.start_shards(id),
                Action::Publish(image) => {
                    assert!(!std::mem::replace(&mut self.node(id).is_publishing, true));
                    if self.publishes_at_once {
                        drop(image);
                        self.confirm_publication(id);
                    } else {
                        self.node(id).published.push(image);
                    }
                }
                Action::Ready => self.node(id).is_ready = true,
                Action::MayStop { epoch } => {
                    self.clean_stops.extend(epoch.map(|epoch| (id, epoch)));
                    self.nodes.remove(&id);
                    return;
                }
                Action::Fatal(message) => return self.fail(id, message),
            }
        }
    }

    fn fail(&mut self, id: i32, message: String) {
        let Some(failures) = &mut self.failures else {
            panic!("node {id}: {message}")
        };
        failures.insert(id, message);
        self.nodes.remove(&id);
    }

    /// Runs `action`, and returns the fatal error with which node `id` then stops.
    #[track_caller]
    pub fn expect_failure(&mut self, id: i32, action: impl FnOnce(&mut Self)) -> String {
        self.failures = Some(BTreeMap::new());
        action(self);
        self.within_ms(10_000, |it| !it.nodes.contains_key(&id));
        self.failures.take().unwrap().remove(&id).unwrap()
    }

    pub fn pause(&mut self, id: i32) {
        self.paused.extend(self.nodes.remove_entry(&id));
    }

    pub fn resume(&mut self, id: i32) {
        self.nodes.extend(self.paused.remove_entry(&id));
    }

    pub fn quorum(&self, id: i32) -> QuorumStatus {
        self.nodes[&id].plane.status().quorum
    }

    pub fn confirm_publication(&mut self, id: i32) {
        if std::mem::take(&mut self.node(id).is_publishing) {
            self.handle(id, Event::Published);
        }
    }

    fn deliver(&mut self, from: i32, to: Destination, bytes: &[u8]) {
        let host = self.hosts.get(&to.address).copied();
        let host = host.unwrap_or(Some(to.address.port.into()));
        let Some(id) = host.filter(|id| self.nodes.contains_key(id)) else {
            self.undelivered += 1;
            if host.is_none_or(|id| !self.paused.contains_key(&id)) {
                self.handle(from, Event::ConnectionRefused(to.address));
            }
            return;
        };
        let answered = self.nodes[&id].plane.greeting();
        let sender = self.nodes.get(&from).map(|it| it.plane.greeting());
        match to.check(sender.as_ref().unwrap_or(&answered), &answered) {
            Ok(()) => self.handle(id, Event::Message(postcard::from_bytes(bytes).unwrap())),
            Err(cause) => {
                self.undelivered += 1;
                self.handle(from, Event::Reachability(to, Some(cause)));
            }
        }
    }

    fn step(&mut self) {
        self.now += STEP;
        for (from, to, bytes) in std::mem::take(&mut self.messages) {
            self.deliver(from, to, &bytes);
        }
        for id in Vec::from_iter(self.nodes.keys().copied()) {
            if !self.node(id).is_stuck {
                self.confirm_publication(id);
                self.handle(id, Event::ShardsAlive(ReplicaReport::default()));
            }
            self.handle(id, Event::Tick);
        }
    }

    #[track_caller]
    pub fn within_ms(&mut self, limit_ms: u64, is_done: impl Fn(&Self) -> bool) {
        let deadline = self.now + Duration::from_millis(limit_ms);
        while !is_done(self) {
            assert!(
                self.now < deadline,
                "{:?}",
                Vec::from_iter(self.nodes.values().map(|it| it.plane.status()))
            );
            self.step();
        }
    }

    pub fn pass_ms(&mut self, time_ms: u64) {
        let end = self.now + Duration::from_millis(time_ms);
        self.within_ms(time_ms, |it| it.now >= end);
    }

    #[track_caller]
    pub fn wait_ready(&mut self) {
        self.within_ms(2500, |it| it.nodes.values().all(|node| node.is_ready));
    }

    pub fn submit<T>(
        &mut self,
        id: i32,
        request: impl FnOnce(ReplyTo<T>) -> Request,
    ) -> Pending<T> {
        let (reply, answer) = flume::bounded(1);
        self.handle(id, Event::Request(request(reply)));
        answer
    }

    #[track_caller]
    pub fn call<T>(
        &mut self,
        id: i32,
        request: impl FnOnce(ReplyTo<T>) -> Request,
    ) -> Result<T, ControllerError> {
        let answer = self.submit(id, request);
        self.within_ms(5100, |_| !answer.is_empty());
        answer.recv().unwrap()
    }
}

//! A controller with three brokers and one topic, whose decisions apply at once.

use std::time::Duration;

use super::*;
use crate::controller::active::{Controller, ControllerSettings};
use crate::controller::registration::{BrokerIdentity, RegistrationRequest};
use crate::controller::sessions::Heartbeat;
use crate::reports::{BrokerEpoch, Incarnation, IsrChange, LogEnd, ReplicaReport};
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_config::Endpoint;
use ringmain_config::cluster::InternalTopics;
use ringmain_storage::log_manager::PartitionKey;

pub const KEY: PartitionKey = PartitionKey {
    topic_id: TopicId(Uuid::from_u128(1)),
    partition: 0,
};

pub struct Cluster {
    pub image: MetadataImage,
    pub controller: Controller,
    /// The brokers that send heartbeats.
    pub running: BTreeMap<i32, ReplicaReport>,
    counter: u64,
}

pub fn address(node: i32) -> Endpoint {
    Endpoint {
        host: format!("node-{node}"),
        port: 9093,
    }
}

pub fn new_controller() -> Controller {
    Controller::new(ControllerSettings {
        session_timeout: Some(Duration::from_secs(3)),
        leader_rebalance_interval: Some(Duration::from_secs(300)),
        election_defaults: [("min.insync.replicas".into(), "2".into())].into(),
        internal_topics: InternalTopics {
            offsets_replicas: 3,
            transactions_replicas: 3,
            transactions_min_in_sync: 2,
        },
        features: &[],
        is_dedicated: false,
    })
}

impl Cluster {
    pub fn new(replicas: &[i32]) -> Self {
        let mut cluster = Self {
            image: MetadataImage::empty("cluster"),
            controller: new_controller(),
            running: BTreeMap::new(),
            counter: 0,
        };
        for node in 1..=3 {
            cluster.start(node, |_| {});
        }
        cluster.image.apply(&topic(1, "t", 1, replicas)).unwrap();
        cluster
    }

    /// Brokers 3, 2 and 1 have failed in this order, so 1 and 2 are eligible.
    pub fn leaderless() -> Self {
        let mut cluster = Self::new(&[1, 2, 3]);
        for node in [3, 2, 1] {
            cluster.kill(node);
        }
        cluster.expect(-1, &[], &[1, 2]);
        cluster
    }

    /// Returns the number of decisions. Each image must survive a snapshot.
    pub fn settle(&mut self) -> usize {
        let mut decisions = 0;
        while let Some((entries, _)) = self.controller.decide(&self.image) {
            self.image = self.image.with_entries(&entries).unwrap();
            let json = serde_json::to_vec(&self.image.to_entries()).unwrap();
            let restored = MetadataImage::empty("cluster")
                .with_entries(&serde_json::from_slice::<Vec<_>>(&json).unwrap());
            assert_eq!(
                restored.unwrap().at_version(self.image.version()),
                self.image
            );
            decisions += 1;
            assert!(decisions < 5, "the controller does not settle: {entries:?}");
        }
        decisions
    }

    pub fn epoch(&self, node: i32) -> Option<BrokerEpoch> {
        Some(self.image.registration(NodeId(node))?.epoch)
    }

    /// The request of a process that replaces a crashed one at the same address.
    pub fn request(&mut self, node: i32) -> RegistrationRequest {
        self.counter += 1;
        RegistrationRequest {
            node: NodeId(node),
            incarnation: Incarnation(self.counter),
            identity: BrokerIdentity::at(address(node), format!("directory-{node}"), None),
            controller: Some(address(node)),
            replaces: self.epoch(node),
            metadata_levels: Default::default(),
            probed: self.epoch(node),
            report: ReplicaReport::default(),
            file: None,
        }
    }

    pub fn start(&mut self, node: i32, edit: impl FnOnce(&mut RegistrationRequest)) {
        let mut request = self.request(node);
        edit(&mut request);
        self.running.insert(node, request.report.clone());
        assert_eq!(
            self.controller
                .handle_registration(&self.image, request, true),
            None
        );
        self.settle();
        self.heartbeat(node, |_| {});
    }

    /// Starts a crashed broker that reports where its log ends.
    pub fn start_with_log(&mut self, node: i32, epoch: i32, offset: i64) {
        let reported = self.reported_end(epoch, offset);
        self.start(node, |it| it.report.log_ends.push(reported));
    }

    pub fn reported_end(&self, epoch: i32, offset: i64) -> (PartitionKey, LeaderEpoch, LogEnd) {
        let end = LogEnd {
            epoch: LeaderEpoch(epoch),
            offset: Offset(offset),
        };
        (KEY, self.partition().leader_epoch, end)
    }

    pub fn heartbeat(&mut self, node: i32, edit: impl FnOnce(&mut Heartbeat)) {
        self.counter += 1;
        let mut heartbeat = Heartbeat {
            node: NodeId(node),
            epoch: self.epoch(node).unwrap(),
            sequence: self.counter,
            published_version: self.image.version(),
            wants_shutdown: false,
            report: self.running.get(&node).cloned().unwrap_or_default(),
            file: None,
        };
        edit(&mut heartbeat);
        self.controller.handle_heartbeat(&self.image, heartbeat);
        self.settle();
    }

    pub fn kill(&mut self, node: i32) {
        self.running.remove(&node);
        self.controller
            .handle_connection_refused(&self.image, &address(node));
        assert_eq!(self.settle(), 1);
    }

    pub fn damage(&mut self, node: i32) {
        self.running.get_mut(&node).unwrap().damaged.push(KEY);
        self.heartbeat(node, |_| {});
    }

    pub fn pass_seconds(&mut self, seconds: u64) {
        for _ in 0..2 * seconds {
            self.controller.advance(Duration::from_millis(500));
            self.settle();
            for node in self.running.clone().into_keys() {
                self.heartbeat(node, |_| {});
            }
        }
    }

    pub fn configure(&mut self, name: &str, value: &str) {
        let overrides = [(name.into(), value.into())].into();
        self.image
            .apply(&MetadataRecord::TopicConfigsReplaced {
                id: KEY.topic_id,
                overrides,
            })
            .unwrap();
        self.settle();
    }

    pub fn isr_change(&self, isr: &[i32]) -> IsrChange {
        let partition = self.partition();
        IsrChange {
            key: KEY,
            leader: partition.leader,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: isr
                .iter()
                .map(|node| (NodeId(*node), self.epoch(*node).unwrap()))
                .collect(),
        }
    }

    pub fn send(&mut self, change: IsrChange) -> usize {
        self.controller
            .handle_isr_changes(&self.image, vec![change]);
        self.settle()
    }

    pub fn partition(&self) -> PartitionImage {
        self.image.partition(KEY).unwrap().1.clone()
    }

    #[track_caller]
    pub fn expect(&self, leader: i32, isr: &[i32], elr: &[i32]) {
        let partition = self.partition();
        assert_eq!(
            (
                partition.leader.0,
                partition.isr,
                self.image.eligible_leaders(KEY)
            ),
            (leader, nodes(isr), nodes(elr))
        );
    }
}

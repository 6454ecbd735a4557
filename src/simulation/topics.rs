//! Topics that are created, grown, deleted and created again.

use std::rc::Rc;

use super::broker::Broker;
use super::plan::{Cleanup, Topic};
use super::world::World;
use ringmain_base::{NodeId, PartitionKey, TopicId};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::control::Request;
use ringmain_cluster::controller::{NewTopic, PartitionGrowth, ReplicaAssignment, TopicSelector};
use ringmain_cluster::plane::Event;
use ringmain_config::tier::ENABLE;

/// The other topics never change, so that clients always have one.
pub const CHANGING: &str = "t2";

impl World {
    pub fn topic_name(&self, key: PartitionKey) -> String {
        self.last_image_with(key)
            .partition(key)
            .unwrap()
            .0
            .name
            .to_string()
    }

    pub fn folder(&self, key: PartitionKey) -> String {
        format!("{}-{}", self.topic_name(key), key.partition)
    }

    /// Returns the newest image that has the partition.
    pub fn last_image_with(&self, key: PartitionKey) -> MetadataImage {
        let images = self.images.borrow();
        let found = images.values().rfind(|it| it.partition(key).is_some());
        found.expect("a known partition").clone()
    }

    pub fn exists(&self, key: PartitionKey) -> bool {
        (self.images.borrow().values().next_back()).is_some_and(|it| it.partition(key).is_some())
    }

    /// Nodes may skip the image between the two steps.
    pub fn recreate_topic(&self, via_node: NodeId) {
        let Some(topic) = self.plan.topics.iter().find(|it| it.name == CHANGING) else {
            return;
        };
        self.delete_topic(via_node);
        let topics = [topic.clone()];
        self.on_broker(via_node, self.pick(&[0, 30, 1_000]), move |it| {
            it.create(&topics)
        });
    }

    pub fn delete_topic(&self, via_node: NodeId) {
        let topics = vec![TopicSelector {
            name: Some(CHANGING.to_owned()),
            id: TopicId::ZERO,
        }];
        self.on_broker(via_node, 0, |it| {
            it.submit(Request::DeleteTopics(topics, flume::bounded(1).0))
        });
    }

    pub fn add_partition(&self, via_node: NodeId) {
        let image = self.image();
        let Some(topic) = image.topic(CHANGING).filter(|it| it.partitions.len() < 3) else {
            return;
        };
        let growth = PartitionGrowth {
            name: CHANGING.to_owned(),
            count: topic.partitions.len() as i32 + 1,
            assignments: None,
        };
        let request = Request::CreatePartitions {
            topics: vec![growth],
            validate_only: false,
            reply: flume::bounded(1).0,
        };
        self.on_broker(via_node, 0, |it| it.submit(request));
    }
}

impl Broker {
    pub fn create_topics(self: &Rc<Self>) {
        if let [topic] = &self.world.plan.topics[..]
            && topic.name == super::mirroring::MIRROR
        {
            return self.create_mirror(topic.replicas.len());
        }
        self.create(&self.world.plan.topics);
    }

    fn create(self: &Rc<Self>, topics: &[Topic]) {
        let topics = topics.iter().map(|topic| NewTopic {
            assignments: vec![ReplicaAssignment {
                partition: 0,
                replicas: topic.replicas.clone(),
            }],
            configs: Vec::from_iter(
                (self.world.plan.is_tiered && topic.cleanup != Cleanup::Internal)
                    .then(|| (ENABLE.to_owned(), Some("true".to_owned()))),
            ),
            ..NewTopic::with_defaults(&topic.name)
        });
        self.submit(Request::CreateTopics {
            topics: topics.collect(),
            validate_only: false,
            reply: flume::bounded(1).0,
        });
    }

    fn submit(self: &Rc<Self>, request: Request) {
        self.handle(Event::Request(request));
    }
}

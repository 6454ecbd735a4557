//! Requests that are routed to the right node of a cluster. Functions without a partition argument use partition 0.

use kafka_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use kafka_protocol::messages::describe_topic_partitions_request::TopicRequest;
use kafka_protocol::messages::{
    BrokerId, DescribeTopicPartitionsRequest, MetadataRequest, MetadataResponse,
};

use super::node::Node;
use super::{Cluster, wait_equal, wait_for};
use crate::support::batch::{Batch, Received};
use crate::support::calls::{self, LATEST, PRODUCE_BY_NAME, code};

pub const NO_LEADER: i32 = -1;

pub fn sorted(ids: &[BrokerId]) -> Vec<i32> {
    let mut ids: Vec<i32> = ids.iter().map(|id| id.0).collect();
    ids.sort_unstable();
    ids
}

impl Node {
    pub fn metadata(&self) -> MetadataResponse {
        self.wire()
            .call(12, &MetadataRequest::default().with_topics(None))
    }

    pub fn eligible_leaders(&self, topic: &str) -> Vec<i32> {
        let topics = vec![TopicRequest::default().with_name(calls::name(topic))];
        let response = self.wire().call(
            0,
            &DescribeTopicPartitionsRequest::default().with_topics(topics),
        );
        sorted(
            response.topics[0].partitions[0]
                .eligible_leader_replicas
                .as_deref()
                .unwrap_or_default(),
        )
    }

    /// Sends one record once and returns the error code.
    pub fn produce(&self, topic: &str, acks: i16, timeout_ms: i32, value: &str) -> i16 {
        let request = calls::produce_request(topic, 0, acks, Batch::of(&[value]).build());
        let response = self
            .wire()
            .call(PRODUCE_BY_NAME, &request.with_timeout_ms(timeout_ms));
        response.responses[0].partition_responses[0].error_code
    }
}

impl Cluster {
    /// Creates a topic with one partition, which the first of `replicas` leads.
    pub fn create(&self, topic: &str, replicas: &[i32], configs: &[(&str, &str)]) {
        let mut request = calls::create_topics(topic, -1, configs);
        let ids = replicas.iter().copied().map(BrokerId).collect();
        request.topics[0].replication_factor = -1;
        request.topics[0].assignments =
            vec![CreatableReplicaAssignment::default().with_broker_ids(ids)];
        let response = self[replicas[0]].wire().call(7, &request);
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
        assert_eq!(self.leader(topic).id, replicas[0]);
    }

    /// Waits for a leader that serves the partition.
    #[track_caller]
    pub fn leader(&self, topic: &str) -> &Node {
        wait_for(&format!("a leader of {topic}"), || {
            let mut codes = Vec::new();
            for node in self.brokers_up() {
                match calls::list_offsets(&mut node.wire(), topic, 0, LATEST).error_code {
                    0 => return Ok(node),
                    code => codes.push((node.id, code)),
                }
            }
            Err(codes)
        })
    }

    /// Waits until every node that is up shows this leader and this ISR, in ascending order.
    #[track_caller]
    pub fn wait_state(&self, topic: &str, leader: i32, isr: &[i32]) {
        for node in self.brokers_up() {
            let what = format!("leader and ISR of {topic} on node {}", node.id);
            wait_equal(&what, Some((leader, isr.to_vec())), || {
                let partition = calls::describe_topic(&mut node.wire(), topic)
                    .partitions
                    .pop()?;
                Some((partition.leader_id.0, sorted(&partition.isr_nodes)))
            });
        }
    }

    /// Waits until every broker that is up shows each partition's first replica as its leader.
    pub fn wait_preferred_leaders(&self) {
        wait_equal("partitions without their preferred leader", vec![], || {
            let topics = self.brokers_up().flat_map(|it| it.metadata().topics);
            let partitions = topics.flat_map(|it| it.partitions);
            partitions
                .filter(|it| it.leader_id != it.replica_nodes[0])
                .collect()
        });
    }

    /// Writes with `acks=all` and returns the base offset.
    pub fn append(&self, topic: &str, batch: &Batch) -> i64 {
        calls::produce_ok(&mut self.leader(topic).wire(), topic, 0, batch.build())
    }

    pub fn write(&self, topic: &str, value: &str) -> i64 {
        self.append(topic, &Batch::of(&[value]))
    }

    /// Follows a leader that has just changed, as clients do.
    pub fn offset(&self, topic: &str, time: i64) -> i64 {
        wait_for(&format!("an offset of {topic}"), || {
            let found = calls::list_offsets(&mut self.leader(topic).wire(), topic, 0, time);
            (found.error_code != code::NOT_LEADER_OR_FOLLOWER)
                .then_some(found.offset)
                .ok_or(found)
        })
    }

    /// The batches from the log start to the high watermark.
    pub fn batches(&self, topic: &str) -> Vec<Received> {
        let start = self.offset(topic, calls::EARLIEST);
        calls::fetch_all(&mut self.leader(topic).wire(), topic, 0, start)
    }

    pub fn read(&self, topic: &str) -> Vec<String> {
        self.batches(topic)
            .iter()
            .flat_map(Received::values)
            .collect()
    }
}

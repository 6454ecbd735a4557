//! Reassignments and their throttles.

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, IncrementalAlterConfigsRequest,
    ListPartitionReassignmentsRequest,
};

use super::node::Node;
use super::requests::sorted;
use super::{Cluster, wait_equal, wait_for};
use crate::support::calls;

impl Node {
    /// `None` cancels. Returns the partition's error code.
    pub fn reassign(&self, topic: &str, partition: i32, target: Option<&[i32]>) -> i16 {
        let partition = ReassignablePartition::default()
            .with_partition_index(partition)
            .with_replicas(target.map(|ids| ids.iter().copied().map(BrokerId).collect()));
        let topic = ReassignableTopic::default()
            .with_name(calls::name(topic))
            .with_partitions(vec![partition]);
        let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
        wait_for("a controller", || match self.wire().call(0, &request) {
            response if response.error_code == 0 => {
                Ok(response.responses[0].partitions[0].error_code)
            }
            response => Err(response),
        })
    }

    /// The replicas that each running reassignment adds and removes.
    pub fn reassignments(&self) -> Vec<[Vec<i32>; 2]> {
        let request = ListPartitionReassignmentsRequest::default().with_topics(None);
        let response = wait_for("a controller", || match self.wire().call(0, &request) {
            response if response.error_code == 0 => Ok(response),
            response => Err(response),
        });
        let partitions = response.topics.iter().flat_map(|it| &it.partitions);
        partitions
            .map(|it| [sorted(&it.adding_replicas), sorted(&it.removing_replicas)])
            .collect()
    }

    /// Sets the throttle for all brokers. `None` removes it.
    pub fn set_throttle(&self, setting: &'static str, rate: Option<u64>) {
        let config = AlterableConfig::default()
            .with_name(setting.into())
            .with_config_operation(rate.is_none().into())
            .with_value(rate.map(|it| it.to_string().into()));
        let resource = AlterConfigsResource::default()
            .with_resource_type(4)
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        wait_equal(setting, 0, || {
            self.wire().call(1, &request).responses[0].error_code
        });
    }
}

impl Cluster {
    pub fn replica_count(&self, node: i32) -> usize {
        let topics = self.brokers_up().next().unwrap().metadata().topics;
        let partitions = topics.iter().flat_map(|it| &it.partitions);
        (partitions.filter(|it| it.replica_nodes.contains(&node.into()))).count()
    }

    /// Makes `leader` the preferred leader of a topic whose partition is on nodes 1 to 3, and elects it.
    pub fn elect(&self, topic: &str, leader: i32) {
        self.wait_healthy();
        let replicas = [leader, leader % 3 + 1, (leader + 1) % 3 + 1];
        assert_eq!(self[leader].reassign(topic, 0, Some(&replicas)), 0);
        for node in self.brokers_up() {
            wait_equal("the first replica", leader, || {
                calls::describe_topic(&mut node.wire(), topic).partitions[0].replica_nodes[0].0
            });
        }
        self.run(&format!("cluster elect-leaders --topic {topic}"));
        self.wait_state(topic, leader, &[1, 2, 3]);
        assert_eq!(self.leader(topic).id, leader);
    }

    pub fn wait_reassigned(&self) {
        for node in self.brokers_up() {
            wait_equal("the reassignments", Vec::new(), || node.reassignments());
        }
    }
}

//! Requests that need a right on the cluster.

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{
    AddRaftVoterRequest, AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, BrokerId,
    DescribeClusterRequest, DescribeLogDirsRequest, DescribeQuorumRequest, ElectLeadersRequest,
    ListPartitionReassignmentsRequest, RemoveRaftVoterRequest, UnregisterBrokerRequest,
    UpdateFeaturesRequest,
};

use super::World;
use crate::support::calls::{name, text};
use crate::table::Table;

pub fn ask(table: &mut Table, world: &World) {
    replicas(table, [&world.topics.closed, &world.topics.closed_missing]);
    table.ask("with operations", .., |_, _| {
        DescribeClusterRequest::default().with_include_cluster_authorized_operations(true)
    });
    table.ask("another log", .., |_, _| {
        let topic = TopicData::default()
            .with_topic_name(name("another"))
            .with_partitions(vec![PartitionData::default()]);
        DescribeQuorumRequest::default().with_topics(vec![topic])
    });
    for (row, node, feature) in [
        ("existing", 1, "group.version"),
        ("missing", 9, "no.version"),
    ] {
        table.ask(row, .., |_, _| {
            UnregisterBrokerRequest::default().with_broker_id(BrokerId(node))
        });
        table.ask(row, .., |_, _| {
            AddRaftVoterRequest::default().with_voter_id(node)
        });
        table.ask(row, .., |_, _| {
            RemoveRaftVoterRequest::default().with_voter_id(node)
        });
        table.ask(row, .., |_, _| {
            let update = FeatureUpdateKey::default()
                .with_feature(text(feature))
                .with_max_version_level(1);
            UpdateFeaturesRequest::default().with_feature_updates(vec![update])
        });
    }
}

pub fn elections(topics: [&str; 2]) -> ElectLeadersRequest {
    let topics = topics.map(|it| {
        TopicPartitions::default()
            .with_topic(name(it))
            .with_partitions(vec![0])
    });
    ElectLeadersRequest::default().with_topic_partitions(Some(topics.into()))
}

fn replicas(table: &mut Table, topics: [&str; 2]) {
    table.ask("by name", .., |_, _| elections(topics));
    table.ask("all", .., |_, _| {
        elections(topics).with_topic_partitions(None)
    });
    table.ask("by name", .., |_, _| {
        let topics = topics.map(|it| {
            DescribableLogDirTopic::default()
                .with_topic(name(it))
                .with_partitions(vec![0])
        });
        DescribeLogDirsRequest::default().with_topics(Some(topics.into()))
    });
    table.ask("by name", .., |_, _| {
        let topics = topics.map(|it| {
            AlterReplicaLogDirTopic::default()
                .with_name(name(it))
                .with_partitions(vec![0])
        });
        let dir = AlterReplicaLogDir::default()
            .with_path(text("/another"))
            .with_topics(topics.into());
        AlterReplicaLogDirsRequest::default().with_dirs(vec![dir])
    });
    table.ask("by name", .., |_, _| {
        let partition = ReassignablePartition::default().with_replicas(Some(vec![BrokerId(1)]));
        let topics = topics.map(|it| {
            ReassignableTopic::default()
                .with_name(name(it))
                .with_partitions(vec![partition.clone()])
        });
        AlterPartitionReassignmentsRequest::default().with_topics(topics.into())
    });
    table.ask("by name", .., |_, _| {
        let topics = topics.map(|it| {
            ListPartitionReassignmentsTopics::default()
                .with_name(name(it))
                .with_partition_indexes(vec![0])
        });
        ListPartitionReassignmentsRequest::default().with_topics(Some(topics.into()))
    });
    table.ask("all", .., |_, _| {
        ListPartitionReassignmentsRequest::default().with_topics(None)
    });
}

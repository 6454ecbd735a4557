//! Requests that need a cluster permission: replicas, log directories, features, brokers and the quorum.

use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    AddRaftVoterRequest, AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    AlterReplicaLogDirsRequest, DescribeLogDirsRequest, DescribeQuorumRequest, ElectLeadersRequest,
    ElectLeadersResponse, ListPartitionReassignmentsRequest, RemoveRaftVoterRequest,
    UnregisterBrokerRequest, UnregisterControllerRequest, UpdateFeaturesRequest,
};

use super::{AdminCall, AdminRule, CLUSTER_DENIED, Call, Rule, message};
use crate::broker::admin::{
    elect_leaders, features, log_dirs, quorum, reassignments, unregister_controller,
};
use ringmain_base::NodeId;
use ringmain_security::acl::CLUSTER;
use ringmain_security::acl::Operation::{Alter, AlterConfigs, Describe};
use ringmain_security::acl::ResourceType::Cluster;

/// Builds a response with the authorization error as its top-level code and message.
macro_rules! denied {
    ($response:ty) => {
        <$response>::default()
            .with_error_code(CLUSTER_DENIED.code())
            .with_error_message(message(CLUSTER_DENIED))
    };
}

impl Rule for DescribeLogDirsRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        if !call.context.authorize(Describe, Cluster, CLUSTER) {
            return Self::Response::default().with_error_code(CLUSTER_DENIED.code());
        }
        let mut response = log_dirs::describe_log_dirs(call.broker, self).await;
        if call.version() >= 5 {
            log_dirs::mark_cordoned(call.broker, &mut response);
        }
        response
    }
}

impl Rule for AlterReplicaLogDirsRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        if call.context.authorize(Alter, Cluster, CLUSTER) {
            return log_dirs::alter_replica_log_dirs(call.broker, self);
        }
        let topics = self.dirs.into_iter().flat_map(|it| it.topics).map(|topic| {
            let partitions = topic.partitions.iter().map(|it| {
                AlterReplicaLogDirPartitionResult::default()
                    .with_partition_index(*it)
                    .with_error_code(CLUSTER_DENIED.code())
            });
            AlterReplicaLogDirTopicResult::default()
                .with_partitions(partitions.collect())
                .with_topic_name(topic.name)
        });
        Self::Response::default().with_results(topics.collect())
    }
}

impl AdminRule for ElectLeadersRequest {
    async fn serve(self, call: AdminCall<'_>) -> Self::Response {
        let kind = if self.election_type == 0 {
            "preferred"
        } else {
            "unclean"
        };
        let mut response = match call.context.authorize(Alter, Cluster, CLUSTER) {
            true => elect_leaders::hold_elections(call.broker, self).await,
            false => refuse_elections(self),
        };
        for topic in &response.replica_election_results {
            for elected in topic
                .partition_result
                .iter()
                .filter(|it| it.error_code == 0)
            {
                call.context.audit_change(format_args!(
                    "elected a leader of {}-{} ({kind})",
                    topic.topic.as_str(),
                    elected.partition_id
                ));
            }
        }
        if call.version() == 0 {
            // The field was added in version 1, and cannot be encoded in version 0.
            response.error_code = 0;
        }
        response
    }
}

fn refuse_elections(request: ElectLeadersRequest) -> ElectLeadersResponse {
    let topics = request.topic_partitions.into_iter().flatten().map(|topic| {
        let partitions = topic.partitions.iter();
        let partitions = partitions.map(|it| denied!(PartitionResult).with_partition_id(*it));
        ReplicaElectionResult::default()
            .with_partition_result(partitions.collect())
            .with_topic(topic.topic)
    });
    ElectLeadersResponse::default()
        .with_error_code(CLUSTER_DENIED.code())
        .with_replica_election_results(topics.collect())
}

impl AdminRule for AlterPartitionReassignmentsRequest {
    async fn serve(self, call: AdminCall<'_>) -> Self::Response {
        let context = call.context;
        let throttle = reassignments::throttle_of(&self);
        if !context.authorize(Alter, Cluster, CLUSTER)
            || (throttle.is_some() && !context.authorize(AlterConfigs, Cluster, CLUSTER))
        {
            return refuse_reassignments(self);
        }
        let topics = self.topics.clone();
        let response = reassignments::alter(call.broker, self).await;
        if let Some(throttle) = throttle.filter(|_| !response.responses.is_empty()) {
            let rate = (throttle.0).map_or("off".to_owned(), |it| format!("{it} bytes per second"));
            context.audit_change(format_args!("set the throttle of reassignments to {rate}"));
        }
        for (topic, results) in topics.iter().zip(&response.responses) {
            let partitions = topic.partitions.iter().zip(&results.partitions);
            for (partition, _) in partitions.filter(|(_, result)| result.error_code == 0) {
                let (name, index) = (topic.name.as_str(), partition.partition_index);
                let Some(replicas) = &partition.replicas else {
                    context.audit_change(format_args!("cancelled reassigning {name}-{index}"));
                    continue;
                };
                let nodes: Vec<i32> = replicas.iter().map(|it| it.0).collect();
                context.audit_change(format_args!("reassigned {name}-{index} to {nodes:?}"));
            }
        }
        response
    }
}

fn refuse_reassignments(
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| {
            denied!(ReassignablePartitionResponse).with_partition_index(it.partition_index)
        });
        ReassignableTopicResponse::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
    });
    denied!(AlterPartitionReassignmentsResponse).with_responses(topics.collect())
}

impl AdminRule for ListPartitionReassignmentsRequest {
    async fn serve(self, call: AdminCall<'_>) -> Self::Response {
        if call.context.authorize(Describe, Cluster, CLUSTER) {
            return reassignments::list(call.broker, self).await;
        }
        let topics = self.topics.into_iter().flatten().map(|topic| {
            let partitions = topic.partition_indexes.iter();
            let partitions = partitions
                .map(|it| OngoingPartitionReassignment::default().with_partition_index(*it));
            OngoingTopicReassignment::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        });
        denied!(Self::Response).with_topics(topics.collect())
    }
}

impl AdminRule for UnregisterBrokerRequest {
    async fn serve(self, call: AdminCall<'_>) -> Self::Response {
        let (context, node) = (call.context, self.broker_id.0);
        if !context.authorize(Alter, Cluster, CLUSTER) {
            return denied!(Self::Response);
        }
        let response = reassignments::unregister_broker(call.broker, self).await;
        if response.error_code == 0 {
            context.audit_change(format_args!("unregistered broker {node}"));
        }
        response
    }
}

impl AdminRule for UnregisterControllerRequest {
    async fn serve(self, call: AdminCall<'_>) -> Self::Response {
        let (context, node) = (call.context, NodeId(self.controller_id));
        if !context.authorize(Alter, Cluster, CLUSTER) {
            return denied!(Self::Response);
        }
        let response = unregister_controller::handle(call.broker, node).await;
        if response.error_code == 0 {
            context.audit_change(format_args!("unregistered controller {node}"));
        }
        response
    }
}

impl AdminRule for UpdateFeaturesRequest {
    async fn serve(self, call: AdminCall<'_>) -> Self::Response {
        let context = call.context;
        if !context.authorize(Alter, Cluster, CLUSTER) {
            return denied!(Self::Response);
        }
        let (updates, validate_only) = (self.feature_updates.clone(), self.validate_only);
        let response = features::update_features(call.broker, call.version(), self).await;
        if response.error_code == 0 && !validate_only {
            for update in updates {
                let (name, level) = (update.feature.as_str(), update.max_version_level);
                context.audit_change(format_args!("set feature {name} to level {level}"));
            }
        }
        response
    }
}

impl AdminRule for DescribeQuorumRequest {
    async fn serve(self, call: AdminCall<'_>) -> Self::Response {
        if !call.context.authorize(Describe, Cluster, CLUSTER) {
            return denied!(Self::Response);
        }
        quorum::describe_quorum(call.broker, call.version(), self).await
    }
}

impl AdminRule for AddRaftVoterRequest {
    async fn serve(self, call: AdminCall<'_>) -> Self::Response {
        let (context, node) = (call.context, self.voter_id);
        if !context.authorize(Alter, Cluster, CLUSTER) {
            return denied!(Self::Response);
        }
        let response = quorum::add_voter(call.broker, self).await;
        if response.error_code == 0 {
            context.audit_change(format_args!("added voter {node}"));
        }
        response
    }
}

impl AdminRule for RemoveRaftVoterRequest {
    async fn serve(self, call: AdminCall<'_>) -> Self::Response {
        let (context, node) = (call.context, self.voter_id);
        if !context.authorize(Alter, Cluster, CLUSTER) {
            return denied!(Self::Response);
        }
        let response = quorum::remove_voter(call.broker, self).await;
        if response.error_code == 0 {
            context.audit_change(format_args!("removed voter {node}"));
        }
        response
    }
}

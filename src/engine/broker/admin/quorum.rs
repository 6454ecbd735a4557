//! DescribeQuorum, AddRaftVoter and RemoveRaftVoter. Any node passes them to the quorum's leader, from a client listener
//! or from its controller listener.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use kafka_protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, BrokerId, DescribeClusterRequest,
    DescribeClusterResponse, DescribeQuorumRequest, DescribeQuorumResponse, RemoveRaftVoterRequest,
    RemoveRaftVoterResponse,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::AdminAccess;
use crate::broker::errors::Refusal;
use ringmain_base::{NodeId, TimestampMs, TopicId};
use ringmain_cluster::ControllerErrorKind;
use ringmain_cluster::quorum::{MemberDescription, QuorumDescription, QuorumRequest};
use ringmain_protocol::METADATA_TOPIC;

const CONTROLLER_ENDPOINT_TYPE: i8 = 2;

/// DescribeCluster on the controller listener (KIP-919): the voters, and which of them leads.
pub(crate) async fn describe_controllers(
    access: &AdminAccess,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    let quorum = match request.endpoint_type {
        CONTROLLER_ENDPOINT_TYPE => call_quorum(access, QuorumRequest::Describe).await,
        _ => Err(Refusal::new(
            ResponseError::MismatchedEndpointType,
            "This is a controller listener; use a broker's client listener.",
        )),
    };
    let response = DescribeClusterResponse::default();
    let quorum = match quorum {
        Ok(quorum) => quorum,
        Err(Refusal { code, message }) => {
            return response
                .with_error_code(code.code())
                .with_error_message(Some(message));
        }
    };
    let voters = quorum.members.iter().filter(|it| it.is_voter);
    let voters = voters.filter_map(|voter| {
        let address = voter.address.as_ref()?;
        Some(
            DescribeClusterBroker::default()
                .with_broker_id(BrokerId(voter.node.0))
                .with_host(address.host.clone().into())
                .with_port(address.port.into()),
        )
    });
    response
        .with_endpoint_type(CONTROLLER_ENDPOINT_TYPE)
        .with_cluster_id(access.image().cluster_id().to_string().into())
        .with_controller_id(BrokerId(quorum.leader.0))
        .with_brokers(voters.collect())
}

pub(crate) async fn describe_quorum(
    access: &AdminAccess,
    version: i16,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    let is_metadata_log = matches!(&request.topics[..], [topic]
        if topic.topic_name.as_str() == METADATA_TOPIC && topic.partitions.iter().map(|it| it.partition_index).eq([0]));
    let mut response = DescribeQuorumResponse::default();
    let partition = if is_metadata_log {
        match call_quorum(access, QuorumRequest::Describe).await {
            Ok(quorum) => {
                if version >= 2 {
                    response.nodes = voter_addresses(access, &quorum);
                }
                metadata_partition(&quorum, version)
            }
            Err(Refusal { code, message }) => {
                return response
                    .with_error_code(code.code())
                    .with_error_message(Some(message));
            }
        }
    } else {
        PartitionData::default()
            .with_error_code(ResponseError::UnknownTopicOrPartition.code())
            .with_error_message(Some(format!("Ask for {METADATA_TOPIC}-0 only.").into()))
    };
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .map(|it| partition.clone().with_partition_index(it.partition_index));
        TopicData::default()
            .with_partitions(partitions.collect())
            .with_topic_name(topic.topic_name)
    });
    response.with_topics(topics.collect())
}

/// The request's listeners are ignored, because the node gave its address when it joined.
pub(crate) async fn add_voter(
    access: &AdminAccess,
    request: AddRaftVoterRequest,
) -> AddRaftVoterResponse {
    let response = AddRaftVoterResponse::default();
    match set_voter(
        access,
        request.cluster_id,
        NodeId(request.voter_id),
        request.voter_directory_id,
        true,
    )
    .await
    {
        Ok(()) => response,
        Err(Refusal { code, message }) => response
            .with_error_code(code.code())
            .with_error_message(Some(message)),
    }
}

pub(crate) async fn remove_voter(
    access: &AdminAccess,
    request: RemoveRaftVoterRequest,
) -> RemoveRaftVoterResponse {
    let response = RemoveRaftVoterResponse::default();
    match set_voter(
        access,
        request.cluster_id,
        NodeId(request.voter_id),
        request.voter_directory_id,
        false,
    )
    .await
    {
        Ok(()) => response,
        Err(Refusal { code, message }) => response
            .with_error_code(code.code())
            .with_error_message(Some(message)),
    }
}

/// A directory id of zero matches any directory id of the node.
async fn set_voter(
    access: &AdminAccess,
    cluster_id: Option<StrBytes>,
    node: NodeId,
    directory: Uuid,
    is_voter: bool,
) -> Result<(), Refusal> {
    let image = access.image();
    let own_id = &**image.cluster_id();
    if cluster_id.is_some_and(|it| it.as_str() != own_id) {
        let message = format!("this cluster's id is {own_id}");
        return Err(Refusal::new(ResponseError::InconsistentClusterId, &message));
    }
    if node.0 < 0 {
        return Err(Refusal::invalid("a node id cannot be negative"));
    }
    let quorum = call_quorum(access, QuorumRequest::Describe).await?;
    let member = quorum.members.iter().find(|it| it.node == node);
    match (member.is_some_and(|it| it.is_voter), is_voter) {
        (true, true) => {
            let message = format!("node {node} is already a voter");
            return Err(Refusal::new(ResponseError::DuplicateVoter, &message));
        }
        (false, false) => {
            let message = format!("node {node} is not a voter");
            return Err(Refusal::new(ResponseError::VoterNotFound, &message));
        }
        _ => {}
    }
    if let Some(actual) = member
        .map(directory_id)
        .filter(|it| !directory.is_nil() && *it != directory)
    {
        let code = if is_voter {
            ResponseError::InvalidRequest
        } else {
            ResponseError::VoterNotFound
        };
        let message = format!("the directory id of node {node} is {}", TopicId(actual));
        return Err(Refusal::new(code, &message));
    }
    call_quorum(access, QuorumRequest::SetVoter { node, is_voter })
        .await
        .map(drop)
}

async fn call_quorum(
    access: &AdminAccess,
    request: QuorumRequest,
) -> Result<QuorumDescription, Refusal> {
    access
        .control
        .call_quorum(request)
        .await
        .map_err(|error| match error.kind {
            // A Kafka broker returns this code when it cannot forward a request.
            ControllerErrorKind::NotController => {
                Refusal::new(ResponseError::RequestTimedOut, &error.message)
            }
            _ => error.into(),
        })
}

fn metadata_partition(quorum: &QuorumDescription, version: i16) -> PartitionData {
    let now = TimestampMs::now().0;
    let timestamp =
        |age: Option<Duration>| age.map_or(-1, |it| now.saturating_sub(it.as_millis() as i64));
    let state = |member: &MemberDescription| {
        ReplicaState::default()
            .with_replica_id(BrokerId(member.node.0))
            .with_replica_directory_id(if version >= 2 {
                directory_id(member)
            } else {
                Uuid::nil()
            })
            .with_log_end_offset(member.log_end_offset.map_or(-1, |it| it as i64))
            .with_last_fetch_timestamp(timestamp(member.since_response))
            .with_last_caught_up_timestamp(timestamp(member.since_caught_up))
    };
    let states = |is_voter| {
        quorum
            .members
            .iter()
            .filter(|it| it.is_voter == is_voter)
            .map(state)
            .collect()
    };
    PartitionData::default()
        .with_leader_id(BrokerId(quorum.leader.0))
        .with_leader_epoch(i32::try_from(quorum.term).unwrap_or(i32::MAX))
        .with_high_watermark(quorum.high_watermark as i64)
        .with_current_voters(states(true))
        .with_observers(states(false))
}

fn voter_addresses(access: &AdminAccess, quorum: &QuorumDescription) -> Vec<Node> {
    let name = StrBytes::from(
        access
            .config()
            .controller_listener_name
            .clone()
            .unwrap_or_default(),
    );
    let voters = quorum.members.iter().filter(|it| it.is_voter);
    voters
        .map(|voter| {
            let listeners = voter.address.iter().map(|it| {
                Listener::default()
                    .with_name(name.clone())
                    .with_host(it.host.clone().into())
                    .with_port(it.port)
            });
            Node::default()
                .with_node_id(BrokerId(voter.node.0))
                .with_listeners(listeners.collect())
        })
        .collect()
}

fn directory_id(member: &MemberDescription) -> Uuid {
    let id = member
        .directory_id
        .as_ref()
        .and_then(|it| it.parse::<TopicId>().ok());
    id.map_or(Uuid::nil(), |it| it.0)
}

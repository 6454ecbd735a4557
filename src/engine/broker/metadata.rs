//! Metadata, DescribeCluster and DescribeTopicPartitions.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    BrokerId, DescribeClusterRequest, DescribeClusterResponse, DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse, MetadataRequest, MetadataResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;

use super::Broker;
use super::context::RequestContext;
use super::errors::{ResponseError, text};
use super::view::ClusterView;
use ringmain_base::compact::SortCompact;
use ringmain_base::{NodeId, TopicId};
use ringmain_cluster::controller::validate_topic_name;
use ringmain_cluster::image::NO_LEADER;
use ringmain_cluster::{PartitionImage, TopicImage};
use ringmain_security::acl::CLUSTER;
use ringmain_security::acl::Operation::{Create, Describe};
use ringmain_security::acl::ResourceType::{Cluster, Topic};

/// The bits of operations on a topic that the anonymous principal may do without an authorizer:
/// READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, DESCRIBE_CONFIGS, ALTER_CONFIGS (KIP-430).
const TOPIC_OPERATIONS: i32 =
    1 << 3 | 1 << 4 | 1 << 5 | 1 << 6 | 1 << 7 | 1 << 8 | 1 << 10 | 1 << 11;
/// The bits of operations on the cluster that are allowed without an authorizer: CREATE, ALTER, DESCRIBE,
/// CLUSTER_ACTION, DESCRIBE_CONFIGS, ALTER_CONFIGS, IDEMPOTENT_WRITE.
const CLUSTER_OPERATIONS: i32 = 1 << 5 | 1 << 7 | 1 << 8 | 1 << 9 | 1 << 10 | 1 << 11 | 1 << 12;
/// The value when authorized operations were not requested.
pub(super) const OPERATIONS_OMITTED: i32 = i32::MIN;

pub(super) fn operations_if(is_wanted: bool, operations: i32) -> i32 {
    if is_wanted {
        operations
    } else {
        OPERATIONS_OMITTED
    }
}

pub(crate) async fn handle_metadata(
    broker: &Broker,
    context: &RequestContext,
    version: i16,
    request: MetadataRequest,
) -> MetadataResponse {
    let view = broker.view();
    let wants_operations = request.include_topic_authorized_operations;
    let mut topics: Vec<MetadataResponseTopic> = match wanted_topics(version, request.topics) {
        None => view
            .image
            .topics()
            .filter(|topic| context.allows(Describe, Topic, &topic.name))
            .map(|topic| known_topic(&view, version, topic))
            .collect(),
        Some(wanted) => {
            // Before version 4 the field did not exist and creation was implied.
            let create = version < 4 || request.allow_auto_topic_creation;
            let mut topics = Vec::with_capacity(wanted.len());
            for topic in wanted {
                topics.push(describe_wanted(broker, context, version, topic, create).await);
            }
            topics
        }
    };
    broker.redirect(context, &mut topics);
    for topic in &mut topics {
        topic.topic_authorized_operations = operations_if(wants_operations, TOPIC_OPERATIONS);
    }
    let view = broker.view();
    let cluster_operations = operations_if(
        request.include_cluster_authorized_operations,
        CLUSTER_OPERATIONS,
    );
    // After a restart of the whole cluster, all brokers are fenced for a moment. An empty list makes
    // librdkafka 2.12 forget every address, its bootstrap servers too, and never reconnect.
    let all_are_fenced = view.brokers().all(|node| node.fenced);
    MetadataResponse::default()
        .with_brokers(
            view.brokers()
                .filter(|node| all_are_fenced || !node.fenced)
                .map(|node| {
                    MetadataResponseBroker::default()
                        .with_node_id(BrokerId(node.id.0))
                        .with_host(StrBytes::from_string(node.host.to_string()))
                        .with_port(i32::from(node.port))
                        .with_rack(node.rack.as_deref().map(text))
                })
                .collect(),
        )
        .with_cluster_id(Some(text(view.image.cluster_id())))
        .with_controller_id(BrokerId(view.admin_broker(broker.node_id()).0))
        .with_topics(topics)
        .with_cluster_authorized_operations(cluster_operations)
}

/// The topics that the request names, each once; `None` means all.
fn wanted_topics(
    version: i16,
    topics: Option<Vec<MetadataRequestTopic>>,
) -> Option<Vec<MetadataRequestTopic>> {
    // In version 0 an empty list means all topics; afterwards null does.
    let mut topics = topics.filter(|topics| version > 0 || !topics.is_empty())?;
    let mut seen = BTreeSet::new();
    topics.retain(|topic| {
        // If there is an id, the name is ignored.
        let name = topic.name.clone().filter(|_| topic.topic_id.is_nil());
        seen.insert((name, topic.topic_id))
    });
    Some(topics)
}

async fn describe_wanted(
    broker: &Broker,
    context: &RequestContext,
    version: i16,
    wanted: MetadataRequestTopic,
    create: bool,
) -> MetadataResponseTopic {
    let view = broker.view();
    let id = TopicId(wanted.topic_id);
    let failed = |error: ResponseError, name: Option<TopicName>| {
        MetadataResponseTopic::default()
            .with_error_code(error.code())
            .with_name(name)
            .with_topic_id(id.0)
    };
    if id != TopicId::ZERO {
        // Versions 10 and 11 have the field, but lookup by id is allowed only from version 12.
        if version < 12 {
            return failed(
                ResponseError::InvalidRequest,
                Some(wanted.name.unwrap_or_default()),
            );
        }
        return match view.image.topic_by_id(id) {
            Some(topic) if !context.authorize(Describe, Topic, &topic.name) => {
                failed(ResponseError::TopicAuthorizationFailed, None)
            }
            Some(topic) => known_topic(&broker.view(), version, topic),
            None => failed(ResponseError::UnknownTopicId, None),
        };
    }
    let Some(name) = wanted.name else {
        return failed(ResponseError::InvalidRequest, Some(TopicName::default()));
    };
    if let Err(error) = context.require(Describe, Topic, &name) {
        return failed(error, Some(name));
    }
    if let Some(topic) = view.image.topic(&name) {
        return known_topic(&broker.view(), version, topic);
    }
    let create = create && broker.config().auto_create_topics_enable;
    if create
        && !context.allows(Create, Cluster, CLUSTER)
        && let Err(error) = context.require(Create, Topic, &name)
    {
        let is_internal = is_internal(&name);
        return failed(error, Some(name)).with_is_internal(is_internal);
    }
    if validate_topic_name(&name).is_err() {
        return failed(ResponseError::InvalidTopicException, Some(name));
    }
    if !create {
        return failed(ResponseError::UnknownTopicOrPartition, Some(name));
    }
    let created = super::admin::mutation_quota::auto_create(broker, context, &name).await;
    if created == Ok(true) {
        context.audit_change(format_args!(
            "created topic {} automatically",
            name.as_str()
        ));
    }
    match created {
        Ok(_) => match broker.image().topic(&name) {
            Some(topic) => known_topic(&broker.view(), version, topic),
            None => failed(ResponseError::LeaderNotAvailable, Some(name)),
        },
        Err(error) => failed(error, Some(name)),
    }
}

fn known_topic(view: &ClusterView, version: i16, topic: &Arc<TopicImage>) -> MetadataResponseTopic {
    // Clients of version 0 expect an address for every replica that is listed.
    let is_listed = |id: &NodeId| version > 0 || view.is_live(*id);
    let listed = |nodes: &[NodeId]| {
        nodes
            .iter()
            .filter(|id| is_listed(id))
            .map(|id| BrokerId(id.0))
            .collect()
    };
    let partitions = topic.partitions.iter().zip(0..).map(|(partition, index)| {
        let key = topic.key(index);
        let leader = view.leader(key, partition);
        let error = match leader {
            Err(_) if version < 6 => Some(ResponseError::LeaderNotAvailable),
            Ok(_) if !partition.replicas.iter().all(is_listed) => {
                Some(ResponseError::ReplicaNotAvailable)
            }
            _ => leader.err(),
        };
        MetadataResponsePartition::default()
            .with_error_code(error.map_or(0, |error| error.code()))
            .with_partition_index(index)
            .with_leader_id(BrokerId(leader.unwrap_or(NO_LEADER).0))
            .with_leader_epoch(partition.leader_epoch.0)
            .with_replica_nodes(listed(&partition.replicas))
            .with_isr_nodes(listed(view.isr(key, partition)))
            .with_offline_replicas(broker_ids(&view.offline_replicas(key, partition)))
    });
    MetadataResponseTopic::default()
        .with_name(Some(TopicName(text(&topic.name))))
        .with_topic_id(topic.id.0)
        .with_is_internal(is_internal(&topic.name))
        .with_partitions(partitions.collect())
}

/// Whether the topic is one of Kafka's internal topics.
pub(super) fn is_internal(name: &str) -> bool {
    matches!(
        name,
        "__consumer_offsets" | "__transaction_state" | "__share_group_state"
    )
}

fn broker_ids(nodes: &[NodeId]) -> Vec<BrokerId> {
    nodes.iter().map(|node| BrokerId(node.0)).collect()
}

pub(crate) fn describe_cluster(
    broker: &Broker,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    const ENDPOINT_BROKERS: i8 = 1;
    let response = DescribeClusterResponse::default().with_endpoint_type(ENDPOINT_BROKERS);
    if request.endpoint_type != ENDPOINT_BROKERS {
        // A Kafka broker gives the same response to a request for controllers (KIP-919).
        let (error, message) = if request.endpoint_type == 2 {
            (
                ResponseError::MismatchedEndpointType,
                "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of type CONTROLLER",
            )
        } else {
            (
                ResponseError::UnsupportedEndpointType,
                "Unsupported endpoint type",
            )
        };
        return response
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_static_str(message)))
            .with_cluster_authorized_operations(OPERATIONS_OMITTED);
    }
    let view = broker.view();
    let operations = operations_if(
        request.include_cluster_authorized_operations,
        CLUSTER_OPERATIONS,
    );
    response
        .with_cluster_id(text(view.image.cluster_id()))
        .with_controller_id(BrokerId(view.admin_broker(broker.node_id()).0))
        .with_brokers(
            view.brokers()
                .filter(|node| request.include_fenced_brokers || !node.fenced)
                .map(|node| {
                    DescribeClusterBroker::default()
                        .with_is_fenced(node.fenced)
                        .with_broker_id(BrokerId(node.id.0))
                        .with_host(text(&node.host))
                        .with_port(i32::from(node.port))
                        .with_rack(node.rack.as_deref().map(text))
                })
                .collect(),
        )
        .with_cluster_authorized_operations(operations)
}

pub(crate) fn handle_describe_topic_partitions(
    broker: &Broker,
    context: &RequestContext,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let view = broker.view();
    let mut names: Vec<TopicName> = request.topics.into_iter().map(|topic| topic.name).collect();
    let wants_all = names.is_empty();
    if wants_all {
        names = view
            .image
            .topics()
            .filter(|topic| context.allows(Describe, Topic, &topic.name))
            .map(|topic| TopicName(text(&topic.name)))
            .collect();
    }
    names.sort_compact();
    names.dedup();
    let mut skip_partitions = 0;
    if let Some(cursor) = &request.cursor {
        let is_requested = wants_all || names.contains(&cursor.topic_name);
        if cursor.partition_index < 0 || !is_requested {
            let refused = names.into_iter().map(|name| {
                DescribeTopicPartitionsResponseTopic::default()
                    .with_error_code(ResponseError::InvalidRequest.code())
                    .with_name(Some(name))
            });
            return DescribeTopicPartitionsResponse::default().with_topics(refused.collect());
        }
        names.retain(|name| *name >= cursor.topic_name);
        if names.first() == Some(&cursor.topic_name) {
            skip_partitions = usize::try_from(cursor.partition_index).unwrap_or(0);
        }
    }
    let mut remaining_partitions = usize::try_from(request.response_partition_limit)
        .unwrap_or(0)
        .clamp(1, broker.config().max_request_partition_size_limit);
    let mut response = DescribeTopicPartitionsResponse::default();
    for name in names {
        let skipped = std::mem::take(&mut skip_partitions);
        if !wants_all && let Err(error) = context.require(Describe, Topic, &name) {
            response.topics.push(
                DescribeTopicPartitionsResponseTopic::default()
                    .with_error_code(error.code())
                    .with_name(Some(name)),
            );
            continue;
        }
        if remaining_partitions == 0 {
            response.next_cursor = Some(
                Cursor::default()
                    .with_topic_name(name)
                    .with_partition_index(0),
            );
            break;
        }
        let Some(topic) = view.image.topic(&name) else {
            let error = match validate_topic_name(&name) {
                Ok(()) => ResponseError::UnknownTopicOrPartition,
                Err(_) => ResponseError::InvalidTopicException,
            };
            response.topics.push(
                DescribeTopicPartitionsResponseTopic::default()
                    .with_error_code(error.code())
                    .with_name(Some(name))
                    .with_topic_authorized_operations(TOPIC_OPERATIONS),
            );
            continue;
        };
        let described = described_partitions(&view, topic, skipped, remaining_partitions);
        let next_partition = skipped + described.len();
        remaining_partitions -= described.len();
        let is_cut = next_partition < topic.partitions.len();
        response.topics.push(
            DescribeTopicPartitionsResponseTopic::default()
                .with_name(Some(name.clone()))
                .with_topic_id(topic.id.0)
                .with_is_internal(is_internal(&name))
                .with_partitions(described)
                .with_topic_authorized_operations(TOPIC_OPERATIONS),
        );
        if is_cut {
            response.next_cursor = Some(
                Cursor::default()
                    .with_topic_name(name)
                    .with_partition_index(next_partition as i32),
            );
            break;
        }
    }
    response
}

fn described_partitions(
    view: &ClusterView,
    topic: &TopicImage,
    skip: usize,
    count_max: usize,
) -> Vec<DescribeTopicPartitionsResponsePartition> {
    let describe = |(partition, index): (&PartitionImage, i32)| {
        let key = topic.key(index);
        DescribeTopicPartitionsResponsePartition::default()
            .with_partition_index(index)
            .with_leader_id(BrokerId(view.leader(key, partition).unwrap_or(NO_LEADER).0))
            .with_leader_epoch(partition.leader_epoch.0)
            .with_replica_nodes(broker_ids(&partition.replicas))
            .with_isr_nodes(broker_ids(view.isr(key, partition)))
            .with_offline_replicas(broker_ids(&view.offline_replicas(key, partition)))
            .with_eligible_leader_replicas(Some(broker_ids(&view.eligible_leaders(key, partition))))
            .with_last_known_elr(Some(Vec::new()))
    };
    topic
        .partitions
        .iter()
        .zip(0..)
        .skip(skip)
        .take(count_max)
        .map(describe)
        .collect()
}

//! Metadata, DescribeTopicPartitions and DescribeCluster. The handlers authorize each topic themselves, because the
//! result decides which topics are auto-created and where a page ends.

use kafka_protocol::messages::{
    DescribeClusterRequest, DescribeTopicPartitionsRequest, MetadataRequest, TopicName,
};

use super::{Call, Rule, TOPIC_DENIED};
use crate::broker::context::RequestContext;
use crate::broker::metadata::{self, OPERATIONS_OMITTED};
use ringmain_security::acl::CLUSTER;
use ringmain_security::acl::Operation::Describe;
use ringmain_security::acl::ResourceType::{Cluster, Topic};

impl Rule for MetadataRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let (broker, context) = (call.broker, call.context);
        let _turn = match self.topics {
            None => Some(broker.describing.acquire(1).await),
            Some(_) => None,
        };
        let mut response = metadata::handle_metadata(broker, context, call.version(), self).await;
        for topic in &mut response.topics {
            let operations = &mut topic.topic_authorized_operations;
            restrict_topic(context, topic.name.as_ref(), topic.error_code, operations);
        }
        restrict_cluster(context, &mut response.cluster_authorized_operations);
        response
    }
}

impl Rule for DescribeTopicPartitionsRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let context = call.context;
        let mut response = metadata::handle_describe_topic_partitions(call.broker, context, self);
        for topic in &mut response.topics {
            let operations = &mut topic.topic_authorized_operations;
            restrict_topic(context, topic.name.as_ref(), topic.error_code, operations);
        }
        response
    }
}

impl Rule for DescribeClusterRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let mut response = metadata::describe_cluster(call.broker, self);
        restrict_cluster(call.context, &mut response.cluster_authorized_operations);
        response
    }
}

fn restrict_topic(
    context: &RequestContext,
    name: Option<&TopicName>,
    error_code: i16,
    operations: &mut i32,
) {
    match name {
        Some(name) if error_code != TOPIC_DENIED.code() => {
            context.restrict_operations(Topic, name, operations);
        }
        _ => *operations = OPERATIONS_OMITTED,
    }
}

fn restrict_cluster(context: &RequestContext, operations: &mut i32) {
    if *operations != OPERATIONS_OMITTED && !context.authorize(Describe, Cluster, CLUSTER) {
        *operations = 0;
    }
    context.restrict_operations(Cluster, CLUSTER, operations);
}

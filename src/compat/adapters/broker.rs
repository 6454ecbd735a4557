//! Released items of `broker` that the broker no longer uses.

use std::net::Ipv4Addr;
use std::rc::Rc;

use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse, ApiKey, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, DescribeConfigsRequest, DescribeConfigsResponse,
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, ListConfigResourcesRequest,
    ListConfigResourcesResponse, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse, MetadataRequest, MetadataResponse, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};
use ringmain_base::limits::FETCH_BYTES_OVER_LIMIT;
use ringmain_cluster::ControllerErrorKind;
use ringmain_cluster::controller::reassign;
use ringmain_engine::broker::context::RequestContext;
use ringmain_engine::broker::dispatch::{BrokerOutcome, BrokerStarted};
use ringmain_engine::broker::metadata::{handle_describe_topic_partitions, handle_metadata};
use ringmain_engine::broker::quotas::{check_filter, refuse_describe};
use ringmain_engine::broker::reassignments::{alter_response, wanted};
use ringmain_engine::broker::security_changes::Refusal;
use ringmain_engine::broker::{Broker, configs, features};
use ringmain_engine::net::{ConnectionContext, ConnectionUnsent, Frame};
use ringmain_protocol::fetch::FetchRequest;
use ringmain_protocol::frame::RequestHeader;
use ringmain_security::ANONYMOUS;

pub async fn describe_configs(
    broker: &Broker,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    configs::describe_configs(&broker.admin(), request).await
}

pub async fn alter_configs(broker: &Broker, request: AlterConfigsRequest) -> AlterConfigsResponse {
    configs::alter_configs(&broker.admin(), request).await
}

pub async fn incremental_alter_configs(
    broker: &Broker,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    configs::incremental_alter_configs(&broker.admin(), request).await
}

/// The resources that have settings.
pub fn list_config_resources(
    broker: &Broker,
    version: i16,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    configs::list_config_resources(&broker.admin(), version, request)
}

pub async fn update_features(
    broker: &Broker,
    version: i16,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    features::update_features(&broker.admin(), version, request).await
}

/// Starts a Produce request: when this resolves, every batch is in its owner's log or mailbox.
#[deprecated(note = "use `dispatch`, which passes the caller's principal")]
pub async fn produce(broker: &Broker, header: RequestHeader, frame: Frame) -> BrokerStarted {
    let context = anonymous(broker, ApiKey::Produce);
    ringmain_engine::broker::produce::handle(broker, &context, header, frame, None).await
}

/// Answers with `bytes_max` bytes of records at most, a first batch apart.
#[deprecated(note = "use `dispatch`, which passes the caller's principal")]
pub async fn fetch(
    broker: Rc<Broker>,
    header: RequestHeader,
    request: FetchRequest,
    bytes_max: usize,
) -> BrokerOutcome {
    let caller = anonymous(&broker, ApiKey::Fetch);
    let charge = ConnectionUnsent::new(Rc::clone(broker.shard().unsent())).charge();
    ringmain_engine::broker::fetch::start(
        broker,
        caller,
        header,
        request,
        bytes_max,
        Rc::new(charge),
    )
    .await
}

/// The most records that a request gets, in bytes, a first batch apart; little while the core holds
/// too many unsent replies.
#[deprecated(note = "a fetch reserves its memory when it reads")]
pub fn response_bytes_max(broker: &Broker, request: &FetchRequest, is_core_over: bool) -> usize {
    let limit = match is_core_over {
        true => FETCH_BYTES_OVER_LIMIT,
        false => broker.shard().unsent().full_bytes() / 4,
    };
    let caller = anonymous(broker, ApiKey::Fetch);
    ringmain_engine::broker::fetch::bytes_max(broker, &caller, request.max_bytes).min(limit)
}

#[deprecated(note = "use `dispatch`, which passes the caller's principal")]
pub async fn metadata(broker: &Broker, version: i16, request: MetadataRequest) -> MetadataResponse {
    let context = anonymous(broker, ApiKey::Metadata);
    handle_metadata(broker, &context, version, request).await
}

/// Topics in order of name, cut after a number of partitions; the cursor says where to go on
/// (KIP-966).
#[deprecated(note = "use `dispatch`, which passes the caller's principal")]
pub fn describe_topic_partitions(
    broker: &Broker,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let context = anonymous(broker, ApiKey::DescribeTopicPartitions);
    handle_describe_topic_partitions(broker, &context, request)
}

/// The response of a cluster without quotas.
#[deprecated(note = "ignores quotas; use `dispatch`")]
pub fn describe_client_quotas(
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    match check_filter(&request.components) {
        Ok(()) => DescribeClientQuotasResponse::default().with_entries(Some(Vec::new())),
        Err((code, message)) => refuse_describe(Refusal::new(code, &message)),
    }
}

/// Answers from the image alone, which is enough on a single node. If replicas would have to change, the answer is
/// NOT_CONTROLLER.
#[deprecated(note = "answers as a single node would; use `dispatch`")]
pub fn alter_partition_reassignments(
    broker: &Broker,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let image = broker.image();
    let (drafts, errors) = reassign::decide(&image, &wanted(&image, &request));
    let result = match drafts.entries().is_empty() {
        true => Ok(errors),
        false => {
            Err(ControllerErrorKind::NotController.with("The reassignment needs the controller."))
        }
    };
    alter_response(&image, request, result)
}

/// The answer of a single node, which has nowhere to move a replica.
#[deprecated(note = "answers as a single node would; use `dispatch`")]
pub fn list_partition_reassignments(
    _: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    ListPartitionReassignmentsResponse::default().with_error_message(None)
}

fn anonymous(broker: &Broker, api: ApiKey) -> RequestContext {
    let connection = ConnectionContext {
        peer: (Ipv4Addr::UNSPECIFIED, 0).into(),
        principal: ANONYMOUS.into(),
    };
    RequestContext::new(broker, &connection, api)
}

//! Enforces `controller_mutation_rate` before a change is made (KIP-599), so that ignoring the throttle or reconnecting
//! gains a client nothing.
//!
//! Topics are admitted one by one while the client is within its quota, whatever their size. The rest get
//! THROTTLING_QUOTA_EXCEEDED. As in Kafka, only valid changes are counted or throttled, even with `validate_only`. A
//! dry run on the controller determines which are valid.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::{reassignments, topics};
use crate::broker::Broker;
use crate::broker::context::RequestContext;
use crate::broker::errors::{ResponseError, text};
use crate::broker::throttling::Meter;
use ringmain_base::TopicId;
use ringmain_base::compact::CollectCompact;

const EXCEEDED: ResponseError = ResponseError::ThrottlingQuotaExceeded;

fn message() -> Option<StrBytes> {
    Some("The throttling quota has been exceeded.".into())
}

/// `None` if no mutation quota applies.
fn meter(context: &RequestContext) -> Option<&Meter> {
    context.meter.as_deref().filter(|it| it.has_volume_quota())
}

pub(crate) async fn create_topics(
    broker: &Broker,
    context: &RequestContext,
    mut request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let Some(meter) = meter(context) else {
        return topics::create_topics(broker, request).await;
    };
    let dry_run = request.clone().with_validate_only(true);
    let mut response = topics::create_topics(broker, dry_run).await;
    let mut admitted = BTreeSet::new();
    for topic in response.topics.iter_mut().filter(|it| it.error_code == 0) {
        if meter.admit_mutations(topic.num_partitions.into()) {
            admitted.insert(topic.name.clone());
        } else {
            *topic = CreatableTopicResult::default()
                .with_name(topic.name.clone())
                .with_error_code(EXCEEDED.code())
                .with_error_message(message())
                .with_configs(Some(Vec::new()));
        }
    }
    if !request.validate_only && !admitted.is_empty() {
        request.topics.retain(|it| admitted.contains(&it.name));
        let created = topics::create_topics(broker, request).await.topics;
        replace(&mut response.topics, created, |it| it.name.clone());
    }
    response
}

pub(crate) async fn create_partitions(
    broker: &Broker,
    context: &RequestContext,
    mut request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let Some(meter) = meter(context) else {
        return topics::create_partitions(broker, request).await;
    };
    let dry_run = request.clone().with_validate_only(true);
    let mut response = topics::create_partitions(broker, dry_run).await;
    let counts = request.topics.iter().map(|it| (it.name.clone(), it.count));
    let counts: BTreeMap<TopicName, i32> = counts.collect_compact();
    let mut admitted = BTreeSet::new();
    for topic in response.results.iter_mut().filter(|it| it.error_code == 0) {
        let count = counts.get(&topic.name).map_or(0, |it| i64::from(*it));
        if meter.admit_mutations((count - partition_count(broker, &topic.name)).max(0)) {
            admitted.insert(topic.name.clone());
        } else {
            (topic.error_code, topic.error_message) = (EXCEEDED.code(), message());
        }
    }
    if !request.validate_only && !admitted.is_empty() {
        request.topics.retain(|it| admitted.contains(&it.name));
        let grown = topics::create_partitions(broker, request).await.results;
        replace(&mut response.results, grown, |it| it.name.clone());
    }
    response
}

pub(crate) async fn delete_topics(
    broker: &Broker,
    context: &RequestContext,
    version: i16,
    mut request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let Some(meter) = meter(context).filter(|_| broker.may_delete_topics()) else {
        return topics::delete_topics(broker, version, request).await;
    };
    // A deletion has no dry run, so the image must be current. Without a quorum the deletion fails too.
    let _ = reassignments::catch_up(&broker.admin()).await;
    let image = broker.image();
    let find = |name: Option<&TopicName>, id: Uuid| match (name, id.is_nil()) {
        (Some(name), true) => image.topic(name),
        (None, false) => image.topic_by_id(TopicId(id)),
        _ => None,
    };
    let by_name = |name: &TopicName| find(Some(name), Uuid::nil());
    let named = request.topic_names.iter().filter_map(by_name);
    let selected = request.topics.iter();
    let selected = selected.filter_map(|it| find(it.name.as_ref(), it.topic_id));
    let found: Vec<_> = named.chain(selected).collect();
    // The controller rejects duplicates.
    let repeated = crate::broker::repeated(found.iter().map(|it| it.id));
    let mut refused = BTreeSet::new();
    let mut refusals = Vec::new();
    for topic in found.iter().filter(|it| !repeated.contains(&it.id)) {
        if !meter.admit_mutations(topic.partitions.len() as i64) {
            refused.insert(topic.id);
            refusals.push(
                DeletableTopicResult::default()
                    .with_name(Some(TopicName(text(&topic.name))))
                    .with_topic_id(topic.id.0)
                    .with_error_code(EXCEEDED.code())
                    .with_error_message(message()),
            );
        }
    }
    let is_kept = |name: Option<&TopicName>, id| {
        find(name, id).is_none_or(|topic| !refused.contains(&topic.id))
    };
    let (names, selectors) = (&mut request.topic_names, &mut request.topics);
    names.retain(|it| is_kept(Some(it), Uuid::nil()));
    selectors.retain(|it| is_kept(it.name.as_ref(), it.topic_id));
    let mut response = topics::delete_topics(broker, version, request).await;
    response.responses.extend(refusals);
    response
}

/// [`Broker::auto_create`] for a Metadata request. A client over its quota is told that the topic does not exist, and
/// retries.
pub(crate) async fn auto_create(
    broker: &Broker,
    context: &RequestContext,
    name: &str,
) -> Result<bool, ResponseError> {
    let Some(meter) = meter(context) else {
        return broker.auto_create(name).await;
    };
    let expected = i64::from(broker.config().num_partitions);
    if !meter.admit_mutations(expected) {
        return Err(ResponseError::UnknownTopicOrPartition);
    }
    let created = broker.auto_create(name).await;
    let actual = match created {
        Ok(true) => partition_count(broker, name),
        _ => 0,
    };
    meter.correct_mutations(actual - expected);
    created
}

fn partition_count(broker: &Broker, topic: &str) -> i64 {
    let image = broker.image();
    image
        .topic(topic)
        .map_or(0, |it| it.partitions.len() as i64)
}

/// Replaces the dry run's results with the `actual` results.
fn replace<T>(results: &mut [T], actual: Vec<T>, name_of: impl Fn(&T) -> TopicName) {
    let mut actual: BTreeMap<_, _> = actual
        .into_iter()
        .map(|it| (name_of(&it), it))
        .collect_compact();
    for result in results {
        if let Some(actual) = actual.remove(&name_of(result)) {
            *result = actual;
        }
    }
}

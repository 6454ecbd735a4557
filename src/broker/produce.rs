//! Produce: batches go to their owners at once, the response when they are committed.

use std::rc::Rc;

use super::authorization::records::{may_produce, may_produce_transaction};
use super::context::RequestContext;
use super::dispatch::{BrokerOutcome, BrokerStarted};
use super::errors::{ResponseError, commit_code};
use super::metadata::is_internal;
use super::redirects::Redirects;
use super::{Broker, find_topic, key_of};
use crate::base::{Offset, TimestampMs};
use crate::coordinator::Text;
use crate::io::executor;
use crate::io::local::oneshot;
use crate::net::{Frame, Outcome, Reply, ReplyCharge, Started};
use crate::observability::request_log::Refused;
use crate::observability::request_trace::{AppendTimes, RequestTrace};
use crate::partition::replica::commit::CommitError;
use crate::partition::{PartitionError, Produced};
use crate::protocol::frame::RequestHeader;
use crate::protocol::leader_hints::PRODUCE_HINTS_FROM;
use crate::protocol::produce::{
    ProducePartitionResponse, ProduceRequest, ProduceTopicResponse, TopicRef, encode_with_hints,
};
use crate::protocol::records::{RecordError, RecordsError};
use crate::shard::calls::Replies;
use crate::shard::commits::{Produce, ProduceReply, deadline_after};
use crate::shard::messages::ProduceItem;

#[allow(deprecated)]
pub use super::compat::produce;

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    header: RequestHeader,
    frame: Frame,
    charge: Option<Rc<ReplyCharge>>,
) -> BrokerStarted {
    // The connection yields by bytes read, but a few bytes of a compressed batch can take milliseconds.
    executor::yield_if_needed().await;
    let Frame { bytes, permits } = frame;
    let request = match ProduceRequest::decode(bytes, &header) {
        Ok(request) => request,
        Err(error) => {
            return Started::Done(Outcome::Close(format!(
                "a malformed Produce request: {error}"
            )));
        }
    };
    let is_transaction_allowed = may_produce_transaction(context, &request);
    let wants_reply = request.acks != 0;
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut items = Vec::new();
    let mut refused = Vec::new();
    let image = broker.image();
    for topic in request.topics {
        let known = find_topic(&image, &topic.topic);
        let is_internal = known.is_some_and(|known| is_internal(&known.name));
        let refusal = if !is_transaction_allowed {
            Some(ResponseError::TransactionalIdAuthorizationFailed)
        } else if !may_produce(context, &topic.topic, known.map(|it| &**it)) {
            Some(ResponseError::TopicAuthorizationFailed)
        } else {
            (!(-1..=1).contains(&request.acks)).then_some(ResponseError::InvalidRequiredAcks)
        };
        let as_mirror = known.and_then(|it| super::links::produce_refusal(&image, it.id));
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in topic.partitions {
            let index = partition.index;
            let key = known.and_then(|known| key_of(known, index));
            partitions.push(match (refusal, key) {
                (Some(code), _) => failed(index, code, Vec::new(), None),
                // Only coordinators write there: nobody else's records would be known to them.
                (None, Some(_)) if is_internal => {
                    let message = "clients may not write to an internal topic".to_owned();
                    let code = ResponseError::InvalidTopicException;
                    failed(index, code, Vec::new(), Some(message))
                }
                (None, Some(_)) if as_mirror.is_some() => failed(
                    index,
                    ResponseError::PolicyViolation,
                    Vec::new(),
                    as_mirror.clone(),
                ),
                (None, None) => {
                    if image.brokers().len() > 1 {
                        broker.early_batches.refuse(
                            &topic.topic,
                            index,
                            &partition.records,
                            TimestampMs::now(),
                        );
                    }
                    let code = unknown_code(&topic.topic, known.is_some());
                    failed(index, code, Vec::new(), None)
                }
                (None, Some(key)) => {
                    if let Some(redirection) = &context.redirection
                        && broker.shard.is_cut_off(key)
                    {
                        redirection.borrow_mut().record_refusal(key);
                    }
                    if !broker.early_batches.is_empty() {
                        refused.extend(broker.early_batches.take(
                            &topic.topic,
                            key,
                            &partition.records,
                            TimestampMs::now(),
                        ));
                    }
                    items.push(ProduceItem {
                        key,
                        records: partition.records,
                        produce_version: header.api_version,
                        requires_all: request.acks == -1,
                    });
                    unanswered(index)
                }
            });
        }
        topics.push(ProduceTopicResponse {
            topic: topic.topic,
            partitions,
        });
    }
    if let Some(charge) = &charge {
        let written = items.iter().map(|it| (it.key, it.records.len() as u64));
        broker.count_usage(charge.usage(), written);
    }
    let call = Produce {
        transactional_id: request.transactional_id.map(Text::from),
        deadline: deadline_after(request.timeout_ms),
        refused,
    };
    let replies = broker.shard.fan_out(call, items).await;
    let throttle_ms = context.meter.as_ref().map_or(0, |it| it.throttle_ms());
    let finishing = finish(
        header,
        topics,
        replies,
        wants_reply,
        Redirects::new(broker),
        throttle_ms,
        charge,
    );
    if permits.is_empty() {
        return Started::Pending(Box::pin(finishing));
    }
    // The request's share of the memory is given back when its records are committed, acks=0 or
    // not, and even if the connection has gone by then.
    let (sender, receiver) = oneshot();
    executor::spawn_unboxed(async move {
        let outcome = finishing.await;
        drop(permits);
        // The connection may have gone: then nobody needs the outcome.
        let _ = sender.send(outcome);
    })
    .detach();
    let abandoned = |_| Outcome::Close("the broker is stopping".to_owned());
    Started::Pending(Box::pin(
        async move { receiver.await.unwrap_or_else(abandoned) },
    ))
}

fn unknown_code(topic: &TopicRef, is_topic_known: bool) -> ResponseError {
    match topic {
        TopicRef::Id(_) if !is_topic_known => ResponseError::UnknownTopicId,
        TopicRef::Id(_) | TopicRef::Name(_) => ResponseError::UnknownTopicOrPartition,
    }
}

/// Waits for the commits and writes the response. Those of `topics` that are [`unanswered`] get the answers, in
/// their order.
async fn finish(
    header: RequestHeader,
    mut topics: Vec<ProduceTopicResponse>,
    replies: Replies<ProduceReply>,
    wants_reply: bool,
    redirects: Redirects,
    throttle_ms: i32,
    charge: Option<Rc<ReplyCharge>>,
) -> BrokerOutcome {
    let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    let asked = partitions.filter(|one| one.error_code == 0);
    let replies = replies.await;
    let times = replies.iter().filter_map(|reply| reply.times);
    let last = times.max_by_key(|times| times.ended_ns);
    for (partition, reply) in asked.zip(replies) {
        *partition = answered(header.api_version, partition.index, reply.result);
    }
    if let Some(charge) = charge {
        record(charge.trace(), last, &topics, &redirects);
    }
    if wants_reply {
        let partitions = topics.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|it| (&topic.topic, it.index, it.error_code))
        });
        let hints = (header.api_version >= PRODUCE_HINTS_FROM).then(|| redirects.hints(partitions));
        return Outcome::Reply(Reply::from_bytes(encode_with_hints(
            &header,
            &topics,
            &hints.unwrap_or_default(),
            throttle_ms,
        )));
    }
    // Without a reply the only way to tell of a failure is to close (as Kafka does).
    let failure = topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .find(|one| one.error_code != 0);
    match failure {
        Some(one) => Outcome::Close(format!(
            "a Produce request with acks=0 failed: code {} {}",
            one.error_code,
            one.error_message.as_deref().unwrap_or_default()
        )),
        None => Outcome::Nothing,
    }
}

/// `times` are those of the core that finished last.
fn record(
    trace: &RequestTrace,
    times: Option<AppendTimes>,
    topics: &[ProduceTopicResponse],
    redirects: &Redirects,
) {
    match times {
        Some(times) => trace.appended(times),
        None => trace.ready(),
    }
    for topic in topics {
        for partition in &topic.partitions {
            trace.error_of(partition.error_code, || Refused {
                topic: Some(redirects.topic_name(&topic.topic)),
                partition: Some(partition.index),
                reason: partition.error_message.clone(),
            });
        }
    }
}

/// Of a partition whose owner is asked.
fn unanswered(index: i32) -> ProducePartitionResponse {
    ProducePartitionResponse {
        index,
        error_code: 0,
        base_offset: Offset::UNKNOWN,
        log_append_time: TimestampMs::NONE,
        log_start_offset: Offset::UNKNOWN,
        record_errors: Vec::new(),
        error_message: None,
    }
}

fn answered(
    version: i16,
    index: i32,
    answer: Result<Produced, CommitError>,
) -> ProducePartitionResponse {
    match answer {
        Ok(produced) => ProducePartitionResponse {
            base_offset: produced.base_offset,
            log_append_time: produced.log_append_time,
            log_start_offset: produced.log_start_offset,
            ..unanswered(index)
        },
        Err(error) => {
            let code = match commit_code(&error) {
                ResponseError::TransactionAbortable if version < 11 => {
                    ResponseError::InvalidTxnState
                }
                code => code,
            };
            let message = error.to_string();
            let records = match error {
                CommitError::Partition(PartitionError::Records(RecordsError::Records {
                    records,
                    ..
                })) => records,
                _ => Vec::new(),
            };
            failed(index, code, records, Some(message))
        }
    }
}

fn failed(
    index: i32,
    code: ResponseError,
    record_errors: Vec<RecordError>,
    error_message: Option<String>,
) -> ProducePartitionResponse {
    ProducePartitionResponse {
        error_code: code.code(),
        record_errors,
        error_message,
        ..unanswered(index)
    }
}

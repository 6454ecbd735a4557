//! Produce: batches go to their owners immediately, and the response is sent when they are committed.

use std::ops::Range;
use std::rc::Rc;

use bytes::BytesMut;

use super::authorization::records::{may_produce, may_produce_transaction};
use super::context::RequestContext;
use super::dispatch::{BrokerOutcome, BrokerStarted};
use super::errors::{ResponseError, produce_code};
use super::metadata::is_internal;
use super::redirects::Redirects;
use super::{Broker, find_topic, key_of};
use crate::net::{Frame, Outcome, Reply, ReplyCharge, Started};
use crate::partition::admission::FirstBatch;
use crate::partition::replica::commit::AppendFailure;
use crate::partition::{PartitionError, Produced};
use crate::shard::messages::ProduceItem;
use crate::shard::produce::commits::deadline_after;
use crate::shard::produce::{Produce, Producing, RequestState};
use crate::shard::registry_link::TopicWriter;
use ringmain_base::free_list::{FreeList, capacity_bytes};
use ringmain_base::schema_ids::SCHEMAS_TOPIC;
use ringmain_base::sync::lock;
use ringmain_base::{Offset, TimestampMs, TopicId};
use ringmain_coordinator::Text;
use ringmain_io::executor;
use ringmain_observability::request_log::Refused;
use ringmain_observability::request_trace::{AppendTimes, RequestTrace};
use ringmain_protocol::frame::RequestHeader;
use ringmain_protocol::leader_hints::PRODUCE_HINTS_FROM;
use ringmain_protocol::produce::{
    ProducePartitionResponse, ProduceRequest, ProduceTopicResponse, TopicRef, encode_response,
};
use ringmain_protocol::records::{RecordError, RecordsError};

/// Buffers of earlier requests and responses, for reuse.
#[derive(Default)]
pub(super) struct Buffers {
    requests: FreeList<(ProduceRequest, Vec<Range<usize>>)>,
    responses: FreeList<Vec<ProduceTopicResponse>>,
    encoded: FreeList<BytesMut>,
}

/// What a started request needs for its response.
struct Response {
    header: RequestHeader,
    /// The [`pending_response`] placeholders are filled with the results, in order.
    topics: Vec<ProduceTopicResponse>,
    wants_reply: bool,
    redirects: Redirects,
    throttle_ms: i32,
    charge: Rc<ReplyCharge>,
    buffers: Rc<Buffers>,
}

pub(crate) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    header: RequestHeader,
    frame: Frame,
    charge: Rc<ReplyCharge>,
) -> BrokerStarted {
    // The connection yields by bytes read, but a few bytes of a compressed batch can take milliseconds.
    executor::yield_if_needed().await;
    let buffers = Rc::clone(&broker.produce_buffers);
    let (mut request, mut ranges) = buffers.requests.take();
    if let Err(error) = request.decode_from(frame.bytes, &header, &mut ranges) {
        return Started::Done(Outcome::Close(format!(
            "a malformed Produce request: {error}"
        )));
    }
    let (mut producing, mut topics) = (
        Producing::new(Rc::clone(broker.shard.produce_path())),
        buffers.responses.take(),
    );
    let call = Produce {
        refused: admit(
            broker,
            context,
            &header,
            &mut request,
            &producing,
            &mut topics,
        ),
        transactional_id: request.transactional_id.take().map(Text::from),
        deadline: deadline_after(request.timeout_ms),
    };
    let wants_reply = request.acks != 0;
    let bytes = request
        .topics
        .iter()
        .map(|it| it.topic.heap_bytes() + capacity_bytes(&it.partitions));
    let bytes = bytes.sum::<usize>() + capacity_bytes(&request.topics) + capacity_bytes(&ranges);
    buffers.requests.put((request, ranges), bytes);
    broker.count_usage(
        charge.usage(),
        producing
            .items()
            .iter()
            .map(|it| (it.key, it.records.len() as u64)),
    );
    producing.start(call, frame.permits).await;
    let response = Response {
        header,
        topics,
        wants_reply,
        redirects: Redirects::new(broker),
        throttle_ms: context.meter.as_ref().map_or(0, |it| it.throttle_ms()),
        charge,
        buffers,
    };
    Started::Pending(Box::pin(async move {
        let request = producing.finished().await;
        response.finish(&request)
    }))
}

/// Moves each batch to `producing` or refuses it, and lists all in `topics`. Returns [`Produce::refused`].
fn admit(
    broker: &Broker,
    context: &RequestContext,
    header: &RequestHeader,
    request: &mut ProduceRequest,
    producing: &Producing,
    topics: &mut Vec<ProduceTopicResponse>,
) -> Vec<FirstBatch> {
    let is_transaction_allowed = may_produce_transaction(context, request);
    topics.resize_with(request.topics.len(), || ProduceTopicResponse {
        topic: TopicRef::Id(TopicId::ZERO),
        partitions: Vec::new(),
    });
    let mut refused = Vec::new();
    let image = broker.image();
    for (topic, response) in request.topics.iter_mut().zip(topics) {
        let known = find_topic(&image, &topic.topic);
        let is_internal = known.is_some_and(|known| is_internal(&known.name));
        let refusal = if !is_transaction_allowed {
            Some(ResponseError::TransactionalIdAuthorizationFailed)
        } else if !may_produce(context, &topic.topic, known.map(|it| &**it)) {
            Some(ResponseError::TopicAuthorizationFailed)
        } else {
            (!(-1..=1).contains(&request.acks)).then_some(ResponseError::InvalidRequiredAcks)
        };
        if refusal.is_none() && known.is_some_and(|it| *it.name == *SCHEMAS_TOPIC) {
            note_schemas_writer(broker, context, header);
        }
        let as_mirror = known.and_then(|it| super::admin::links::produce_refusal(&image, it.id));
        response.partitions.reserve_exact(topic.partitions.len());
        for partition in topic.partitions.drain(..) {
            let index = partition.index;
            let key = known.and_then(|known| key_of(known, index));
            response.partitions.push(match (refusal, key) {
                (Some(code), _) => failed(index, code, Vec::new(), None),
                // Only coordinators write to these topics, because they would not see records from any other writer.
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
                        && broker.shard.peers().is_cut_off(key)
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
                    producing.push(ProduceItem {
                        key,
                        records: partition.records,
                        produce_version: header.api_version,
                        requires_all: request.acks == -1,
                    });
                    pending_response(index)
                }
            });
        }
        std::mem::swap(&mut response.topic, &mut topic.topic);
    }
    refused
}

/// Records the client, so that the registry can name it on finding records that the registry did not write.
#[cold]
fn note_schemas_writer(broker: &Broker, context: &RequestContext, header: &RequestHeader) {
    let Some(registry) = broker.shard.produce_path().registry() else {
        return;
    };
    let writer = TopicWriter {
        client_id: header.client_id.as_deref().unwrap_or_default().to_owned(),
        principal: context.caller().principal.to_owned(),
        address: context.caller().address,
    };
    *lock(&registry.last_writer) = Some(writer);
}

fn unknown_code(topic: &TopicRef, is_topic_known: bool) -> ResponseError {
    match topic {
        TopicRef::Id(_) if !is_topic_known => ResponseError::UnknownTopicId,
        TopicRef::Id(_) | TopicRef::Name(_) => ResponseError::UnknownTopicOrPartition,
    }
}

impl Response {
    fn finish(mut self, request: &RequestState) -> BrokerOutcome {
        let partitions = self
            .topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions);
        for (partition, result) in partitions
            .filter(|one| one.error_code == 0)
            .zip(&request.results)
        {
            *partition =
                completed_response(self.header.api_version, partition.index, result.clone());
        }
        record(
            self.charge.trace(),
            request.times,
            &self.topics,
            &self.redirects,
        );
        let (outcome, mut bytes) = (self.outcome(), capacity_bytes(&self.topics));
        for topic in &mut self.topics {
            topic.partitions.clear();
            bytes += topic.topic.heap_bytes() + capacity_bytes(&topic.partitions);
        }
        self.buffers.responses.put(self.topics, bytes);
        outcome
    }

    fn outcome(&self) -> BrokerOutcome {
        let (header, topics, redirects) = (&self.header, &self.topics, &self.redirects);
        if self.wants_reply {
            let partitions = topics.iter().flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|it| (&topic.topic, it.index, it.error_code))
            });
            let hints =
                (header.api_version >= PRODUCE_HINTS_FROM).then(|| redirects.hints(partitions));
            let mut buffer = self.buffers.encoded.take();
            let frame = encode_response(
                header,
                topics,
                &hints.unwrap_or_default(),
                self.throttle_ms,
                &mut buffer,
            );
            let bytes = buffer.capacity();
            self.buffers.encoded.put(buffer, bytes);
            return Outcome::Reply(Reply::from_bytes(frame));
        }
        // Without a response, closing the connection is the only way to report a failure (as in Kafka).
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
}

/// `times` come from the core that finished last.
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

/// Returns the placeholder for a partition whose owner has not replied yet.
fn pending_response(index: i32) -> ProducePartitionResponse {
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

fn completed_response(
    version: i16,
    index: i32,
    answer: Result<Produced, AppendFailure>,
) -> ProducePartitionResponse {
    match answer {
        Ok(produced) => ProducePartitionResponse {
            base_offset: produced.base_offset,
            log_append_time: produced.log_append_time,
            log_start_offset: produced.log_start_offset,
            ..pending_response(index)
        },
        Err(error) => {
            let code = produce_code(&error, version);
            let message = error.to_string();
            let records = match error {
                AppendFailure::NotStored(PartitionError::Records(RecordsError::Records {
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
        ..pending_response(index)
    }
}

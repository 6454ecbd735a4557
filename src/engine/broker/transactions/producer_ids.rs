//! InitProducerId and DescribeProducers, for idempotent producers. Producer ids come from blocks that the controller
//! allocates.

use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, InitProducerIdRequest,
    InitProducerIdResponse,
};

use super::init_producer;
use crate::broker::Broker;
use crate::broker::errors::{ResponseError, controller_code, partition_code, text};
use crate::broker::offsets::call_owners;
use crate::partition::{ActiveProducer, Partition};
use crate::shard::offsets::Inspect;
use ringmain_base::{Offset, ProducerEpoch, ProducerId, ProducerSession};
use ringmain_cluster::controller::producer_ids::is_abandoned;
use ringmain_cluster::controller::validate_topic_name;

pub(crate) async fn init_producer_id(
    broker: &Broker,
    version: i16,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let refuse = |code: ResponseError| {
        InitProducerIdResponse::default()
            .with_error_code(code.code())
            .with_producer_id(ProducerId::NONE.0.into())
            .with_producer_epoch(ProducerEpoch::NONE.0)
    };
    let has_id = request.producer_id.0 != ProducerId::NONE.0;
    let has_epoch = request.producer_epoch != ProducerEpoch::NONE.0;
    if has_id != has_epoch {
        return refuse(ResponseError::InvalidRequest);
    }
    let session = match &request.transactional_id {
        Some(id) => init_producer(broker, version, id, &request).await,
        None => next_id(broker).await.map(|id| ProducerSession {
            id,
            epoch: ProducerEpoch(0),
        }),
    };
    match session {
        Ok(session) => InitProducerIdResponse::default()
            .with_producer_id(session.id.0.into())
            .with_producer_epoch(session.epoch.0),
        Err(code) => refuse(code),
    }
}

pub(crate) async fn next_id(broker: &Broker) -> Result<ProducerId, ResponseError> {
    loop {
        if let Some(id) = broker.producer_ids.borrow_mut().next().map(ProducerId)
            && !is_abandoned(&broker.image(), id)
        {
            return Ok(id);
        }
        // Two requests may each allocate a block. The rest of the first block is then lost, which is harmless because
        // ids are plentiful.
        match broker.control.allocate_producer_ids().await {
            Ok(block) => {
                *broker.producer_ids.borrow_mut() = block.first.0..block.first.0 + block.count;
            }
            // Producers retry this code.
            Err(error) if controller_code(&error) == ResponseError::NotController => {
                return Err(ResponseError::CoordinatorLoadInProgress);
            }
            Err(error) => return Err(controller_code(&error)),
        }
    }
}

pub(crate) async fn describe_producers(
    broker: &Broker,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let mut queries = Vec::new();
    for topic in &request.topics {
        let partitions = topic.partition_indexes.iter();
        queries.extend(partitions.map(|it| broker.key_by_name(&topic.name, *it)));
    }
    let replies = call_owners(broker, Inspect(Partition::active_producers), &queries).await;
    let mut replies = replies.into_iter();
    let topics = request.topics.into_iter().map(|topic| {
        let refusal = validate_topic_name(&topic.name).err();
        let partitions = topic.partition_indexes.iter().zip(&mut replies);
        let partitions = partitions.map(|(partition, reply)| {
            let response = PartitionResponse::default().with_partition_index(*partition);
            match (&refusal, reply) {
                (None, Ok(producers)) => response
                    .with_error_message(None)
                    .with_active_producers(producers.into_iter().map(producer_state).collect()),
                (None, Err(error)) => refused(response, partition_code(&error), &error.to_string()),
                (Some(error), _) => refused(response, controller_code(error), &error.message),
            }
        });
        TopicResponse::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name.clone())
    });
    DescribeProducersResponse::default().with_topics(topics.collect())
}

fn refused(response: PartitionResponse, code: ResponseError, message: &str) -> PartitionResponse {
    response
        .with_error_code(code.code())
        .with_error_message(Some(text(message)))
}

fn producer_state(producer: ActiveProducer) -> ProducerState {
    let transaction_start = producer.transaction_first_offset.unwrap_or(Offset::UNKNOWN);
    ProducerState::default()
        .with_producer_id(producer.id.0.into())
        .with_producer_epoch(producer.epoch.0.into())
        .with_last_sequence(producer.last_sequence)
        .with_last_timestamp(producer.last_timestamp.0)
        .with_coordinator_epoch(producer.coordinator_epoch)
        .with_current_txn_start_offset(transaction_start.0)
}

pub(crate) fn session_of(id: kafka_protocol::messages::ProducerId, epoch: i16) -> ProducerSession {
    ProducerSession {
        id: ProducerId(id.0),
        epoch: ProducerEpoch(epoch),
    }
}

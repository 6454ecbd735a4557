//! InitProducerId with a transactional id, AddPartitionsToTxn, AddOffsetsToTxn, EndTxn, DescribeTransactions and
//! ListTransactions.

pub mod markers;
pub(crate) mod producer_ids;
pub(crate) mod transactional_offsets;

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::describe_transactions_response::{self, TopicData};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, DescribeTransactionsRequest, DescribeTransactionsResponse,
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, ListTransactionsRequest,
    ListTransactionsResponse, TopicName, TransactionalId, list_transactions_response,
};
use kafka_protocol::protocol::StrBytes;

use super::Broker;
use super::errors::{ResponseError, text, transaction_code};
use crate::shard::coordinators::Coordinators;
use crate::shard::coordinators::{OFFSETS_TOPIC, partition_of_group, patterns};
use producer_ids::{next_id, session_of};
use ringmain_base::compact::CollectCompact;
use ringmain_base::{ProducerId, ProducerSession, TimestampMs, TopicPartition};
use ringmain_coordinator::Text;
use ringmain_coordinator::transaction::messages::{
    AddPartitions, DescribedTransaction, EndTransaction, InitProducer, ListedTransaction,
};
use ringmain_coordinator::transaction::records::STATES;
use ringmain_coordinator::transaction::{Reply, Request, TransactionError};
use ringmain_protocol::marker::TransactionResult;
use ringmain_protocol::pattern::Subject;

/// The first versions that know PRODUCER_FENCED: of InitProducerId, and of the other APIs.
const INIT_FENCED_FROM: i16 = 4;
const FENCED_FROM: i16 = 2;

/// From this version, each transaction has its own epoch (KIP-890, part 2).
const END_BUMPS_FROM: i16 = 5;

/// From this version, AddPartitionsToTxn comes from brokers, and batches many transactions.
pub(super) const ADD_MANY_FROM: i16 = 4;

/// Transient states that Kafka knows but never reports.
const TRANSIENT_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// Maps an error to a code that the client's version knows.
fn code(error: TransactionError, knows_fenced: bool) -> ResponseError {
    match transaction_code(error) {
        ResponseError::ProducerFenced if !knows_fenced => ResponseError::InvalidProducerEpoch,
        code => code,
    }
}

/// Calls the coordinator, and retries with a new producer id if the coordinator needs one.
async fn call_coordinator<T>(
    broker: &Broker,
    build: impl Fn(Option<ProducerId>) -> Request,
    open: impl Fn(Reply) -> Option<Result<T, TransactionError>>,
) -> Result<T, TransactionError> {
    let mut new_id = None;
    loop {
        let reply = broker.shard().coordinators().transact(build(new_id)).await;
        match open(reply).unwrap_or(Err(TransactionError::NotAvailable)) {
            Err(TransactionError::NeedsProducerId) if new_id.is_none() => {
                let id = next_id(broker).await;
                new_id = Some(id.map_err(|_| TransactionError::NotAvailable)?);
            }
            outcome => return outcome,
        }
    }
}

/// Makes the client the producer of its transactional id.
pub(crate) async fn init_producer(
    broker: &Broker,
    version: i16,
    transactional_id: &TransactionalId,
    request: &InitProducerIdRequest,
) -> Result<ProducerSession, ResponseError> {
    let expected = session_of(request.producer_id, request.producer_epoch);
    let build = |new_id| {
        Request::InitProducer(InitProducer {
            transactional_id: Text::from(transactional_id.as_str()),
            timeout_ms: request.transaction_timeout_ms,
            expected: (expected.id != ProducerId::NONE).then_some(expected),
            new_id,
        })
    };
    let open = |reply| match reply {
        Reply::InitProducer(outcome) => Some(outcome),
        _ => None,
    };
    let session = call_coordinator(broker, build, open).await;
    session.map_err(|error| code(error, version >= INIT_FENCED_FROM))
}

pub(crate) async fn end_txn(
    broker: &Broker,
    version: i16,
    request: EndTxnRequest,
) -> EndTxnResponse {
    let bumps_epoch = version >= END_BUMPS_FROM;
    let build = |new_id| {
        Request::End(EndTransaction {
            transactional_id: Text::from(request.transactional_id.as_str()),
            producer: session_of(request.producer_id, request.producer_epoch),
            result: match request.committed {
                true => TransactionResult::Commit,
                false => TransactionResult::Abort,
            },
            bumps_epoch,
            new_id,
        })
    };
    let open = |reply| match reply {
        Reply::End(outcome) => Some(outcome),
        _ => None,
    };
    let response = EndTxnResponse::default();
    match call_coordinator(broker, build, open).await {
        Ok(session) if bumps_epoch => response
            .with_producer_id(session.id.0.into())
            .with_producer_epoch(session.epoch.0),
        Ok(_) => response,
        Err(error) => response.with_error_code(code(error, version >= FENCED_FROM).code()),
    }
}

// --- partitions ------------------------------------------------------------------------------

pub(crate) async fn add_partitions_to_txn(
    broker: &Broker,
    version: i16,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let response = AddPartitionsToTxnResponse::default();
    if version < ADD_MANY_FROM {
        let add = AddPartitions {
            transactional_id: Text::from(request.v3_and_below_transactional_id.as_str()),
            producer: session_of(
                request.v3_and_below_producer_id,
                request.v3_and_below_producer_epoch,
            ),
            partitions: partitions(&request.v3_and_below_topics),
            verify_only: false,
        };
        let results = add_partitions(broker, version, add).await;
        return response.with_results_by_topic_v3_and_below(results);
    }
    let mut results = Vec::with_capacity(request.transactions.len());
    for transaction in request.transactions {
        let add = AddPartitions {
            transactional_id: Text::from(transaction.transactional_id.as_str()),
            producer: session_of(transaction.producer_id, transaction.producer_epoch),
            partitions: partitions(&transaction.topics),
            verify_only: transaction.verify_only,
        };
        let topics = add_partitions(broker, version, add).await;
        results.push(
            AddPartitionsToTxnResult::default()
                .with_transactional_id(transaction.transactional_id)
                .with_topic_results(topics),
        );
    }
    response.with_results_by_transaction(results)
}

/// Returns the distinct partitions, in order.
pub(super) fn partitions(topics: &[AddPartitionsToTxnTopic]) -> Vec<TopicPartition> {
    let partitions = topics.iter().flat_map(|topic| {
        let name = Text::from(topic.name.as_str());
        let partitions = topic.partitions.iter();
        partitions.map(move |partition| TopicPartition {
            topic: Text::clone(&name),
            partition: *partition,
        })
    });
    partitions
        .collect_compact::<BTreeSet<_>>()
        .into_iter()
        .collect()
}

/// Adds all partitions or none.
async fn add_partitions(
    broker: &Broker,
    version: i16,
    request: AddPartitions,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let partitions = request.partitions.clone();
    let exists = |it: &TopicPartition| broker.key_by_name(&it.topic, it.partition).is_some();
    let codes: Vec<i16> = if partitions.iter().all(exists) {
        let outcome = broker
            .shard()
            .coordinators()
            .add_partitions(request, Vec::new())
            .await;
        let code = |error| code(error, version >= FENCED_FROM).code();
        match outcome {
            Ok(answers) => answers
                .into_iter()
                .map(|it| it.map_or_else(code, |()| 0))
                .collect(),
            Err(error) => vec![code(error); partitions.len()],
        }
    } else {
        let code = |it| match exists(it) {
            true => ResponseError::OperationNotAttempted.code(),
            false => ResponseError::UnknownTopicOrPartition.code(),
        };
        partitions.iter().map(code).collect()
    };
    topic_results(partitions, codes)
}

pub(super) fn topic_results(
    partitions: Vec<TopicPartition>,
    codes: Vec<i16>,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let results: Vec<(TopicPartition, i16)> = partitions.into_iter().zip(codes).collect();
    let topics = results.chunk_by(|(one, _), (other, _)| one.topic == other.topic);
    let topics = topics.map(|results| {
        let partitions = results.iter().map(|(partition, code)| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(partition.partition)
                .with_partition_error_code(*code)
        });
        let name = results
            .first()
            .map_or("", |(partition, _)| &partition.topic);
        AddPartitionsToTxnTopicResult::default()
            .with_name(TopicName(text(name)))
            .with_results_by_partition(partitions.collect())
    });
    topics.collect()
}

/// Adds the group's `__consumer_offsets` partition to the transaction.
pub(crate) async fn add_offsets_to_txn(
    broker: &Broker,
    version: i16,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    // This request may precede the first FindCoordinator for a group, so the topic may not exist yet.
    let Some(topic) = broker.internal_topic(OFFSETS_TOPIC).await else {
        let error = ResponseError::CoordinatorNotAvailable;
        return AddOffsetsToTxnResponse::default().with_error_code(error.code());
    };
    let partition = TopicPartition {
        topic: OFFSETS_TOPIC.into(),
        partition: partition_of_group(&request.group_id, topic.partitions.len()),
    };
    let add = AddPartitions {
        transactional_id: Text::from(request.transactional_id.as_str()),
        producer: session_of(request.producer_id, request.producer_epoch),
        partitions: vec![partition],
        verify_only: false,
    };
    let error = broker
        .shard()
        .coordinators()
        .add_partitions(add, Vec::new())
        .await
        .err();
    let code = error.map_or(0, |error| code(error, version >= FENCED_FROM).code());
    AddOffsetsToTxnResponse::default().with_error_code(code)
}

// --- views -----------------------------------------------------------------------------------

pub(crate) async fn describe_transactions(
    broker: &Broker,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut states = Vec::with_capacity(request.transactional_ids.len());
    for id in request.transactional_ids {
        let transactional_id = Text::from(id.as_str());
        let describe = Request::Describe { transactional_id };
        let described = match broker.shard().coordinators().transact(describe).await {
            Reply::Describe(outcome) => outcome,
            _ => Err(TransactionError::NotAvailable),
        };
        let state = described.map_or_else(
            |error| {
                describe_transactions_response::TransactionState::default()
                    .with_error_code(transaction_code(error).code())
            },
            described_state,
        );
        states.push(state.with_transactional_id(id));
    }
    DescribeTransactionsResponse::default().with_transaction_states(states)
}

fn described_state(
    transaction: DescribedTransaction,
) -> describe_transactions_response::TransactionState {
    let mut topics: BTreeMap<Text, Vec<i32>> = BTreeMap::new();
    for partition in transaction.partitions {
        let partitions = topics.entry(partition.topic).or_default();
        partitions.push(partition.partition);
    }
    let topics = topics.into_iter().map(|(topic, partitions)| {
        TopicData::default()
            .with_topic(TopicName(text(&topic)))
            .with_partitions(partitions)
    });
    describe_transactions_response::TransactionState::default()
        .with_transaction_state(StrBytes::from_static_str(transaction.state.name()))
        .with_transaction_timeout_ms(transaction.timeout_ms)
        .with_transaction_start_time_ms(transaction.started_at.0)
        .with_producer_id(transaction.producer.id.0.into())
        .with_producer_epoch(transaction.producer.epoch.0)
        .with_topics(topics.collect())
}

pub(crate) async fn list_transactions(
    broker: &Broker,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let response = ListTransactionsResponse::default();
    let listed = broker.shard().mailbox().list_on_all(
        |it: &Coordinators| it.transactions().list(),
        TransactionError::NotAvailable,
    );
    let mut transactions = match listed.await {
        Ok(transactions) => transactions,
        Err(error) => return response.with_error_code(transaction_code(error).code()),
    };
    let now = TimestampMs::now();
    transactions.retain(|transaction| is_wanted(&request, transaction, now));
    let pattern = request.transactional_id_pattern.as_deref();
    if let Some(pattern) = pattern.filter(|it| !it.is_empty()) {
        let matching = patterns::filter(pattern, Subject::AnyString, transactions, |it| {
            &it.transactional_id
        });
        let Ok(matching) = matching.await else {
            return response.with_error_code(ResponseError::InvalidRegularExpression.code());
        };
        transactions = matching;
    }
    let listed = transactions.into_iter().map(|transaction| {
        list_transactions_response::TransactionState::default()
            .with_transactional_id(TransactionalId(text(&transaction.transactional_id)))
            .with_producer_id(transaction.producer_id.0.into())
            .with_transaction_state(StrBytes::from_static_str(transaction.state.name()))
    });
    let states = listed.collect();
    let unknown = request.state_filters.into_iter().filter(|name| {
        let mut known = STATES
            .iter()
            .map(|(.., name)| *name)
            .chain(TRANSIENT_STATES);
        !known.any(|known| known == name.as_str())
    });
    response
        .with_unknown_state_filters(unknown.collect())
        .with_transaction_states(states)
}

fn is_wanted(
    request: &ListTransactionsRequest,
    transaction: &ListedTransaction,
    now: TimestampMs,
) -> bool {
    let (states, producers) = (&request.state_filters, &request.producer_id_filters);
    let has_state = states.is_empty() || states.iter().any(|it| it == transaction.state.name());
    let has_producer =
        producers.is_empty() || producers.iter().any(|it| it.0 == transaction.producer_id.0);
    // As in Kafka, an id that has never begun a transaction counts as infinitely old.
    let lasted_ms = now.0.saturating_sub(transaction.started_at.0);
    let is_old = request.duration_filter < 0 || lasted_ms > request.duration_filter;
    has_state && has_producer && is_old
}

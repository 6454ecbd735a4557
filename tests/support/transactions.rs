//! Transaction requests, and finding their coordinator.
#![allow(dead_code)] // each test binary uses its own part of this module

use std::time::Duration;

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest, EndTxnResponse,
    FindCoordinatorRequest, InitProducerIdRequest, InitProducerIdResponse, TransactionalId,
};

use super::calls::{name, text};
use super::eventually;
use super::wire::Wire;

pub mod code {
    pub const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
    pub const INVALID_REQUEST: i16 = 42;
    pub const INVALID_PRODUCER_EPOCH: i16 = 47;
    pub const INVALID_TXN_STATE: i16 = 48;
    pub const INVALID_PRODUCER_ID_MAPPING: i16 = 49;
    pub const INVALID_TRANSACTION_TIMEOUT: i16 = 50;
    pub const CONCURRENT_TRANSACTIONS: i16 = 51;
    pub const OPERATION_NOT_ATTEMPTED: i16 = 55;
    pub const PRODUCER_FENCED: i16 = 90;
    pub const TRANSACTIONAL_ID_NOT_FOUND: i16 = 105;
    pub const TRANSACTION_ABORTABLE: i16 = 120;
}

/// A producer's id and epoch.
pub type Session = (i64, i16);

pub fn transactional_id(id: &str) -> TransactionalId {
    TransactionalId(text(id))
}

/// Waits until the transactional id's coordinator exists and has loaded.
pub fn find_coordinator(wire: &mut Wire, id: &str) {
    let request = FindCoordinatorRequest::default()
        .with_key_type(1)
        .with_coordinator_keys(vec![text(id)]);
    eventually("a coordinator", Duration::from_secs(30), || {
        wire.call(4, &request).coordinators[0].error_code == 0
    });
    eventually("a loaded coordinator", Duration::from_secs(30), || {
        matches!(
            describe(wire, id).error_code,
            0 | code::TRANSACTIONAL_ID_NOT_FOUND
        )
    });
}

pub fn init_request(id: &str, timeout_ms: i32) -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(Some(transactional_id(id)))
        .with_transaction_timeout_ms(timeout_ms)
}

/// Retries while the previous transaction is still completing.
pub fn init(
    wire: &mut Wire,
    version: i16,
    request: &InitProducerIdRequest,
) -> InitProducerIdResponse {
    let mut response = wire.call(version, request);
    eventually(
        "the end of the transaction before",
        Duration::from_secs(30),
        || {
            if response.error_code == code::CONCURRENT_TRANSACTIONS {
                response = wire.call(version, request);
            }
            response.error_code != code::CONCURRENT_TRANSACTIONS
        },
    );
    response
}

/// Initializes the transactional id's producer.
pub fn producer(wire: &mut Wire, id: &str) -> Session {
    let response = init(wire, 4, &init_request(id, 60_000));
    assert_eq!(response.error_code, 0, "{response:?}");
    (response.producer_id.0, response.producer_epoch)
}

pub fn add_request(
    id: &str,
    session: Session,
    topic: &str,
    partitions: &[i32],
) -> AddPartitionsToTxnRequest {
    let topic = AddPartitionsToTxnTopic::default()
        .with_name(name(topic))
        .with_partitions(partitions.to_vec());
    AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(transactional_id(id))
        .with_v3_and_below_producer_id(session.0.into())
        .with_v3_and_below_producer_epoch(session.1)
        .with_v3_and_below_topics(vec![topic])
}

/// Returns the first error code. Retries while the previous transaction is still completing.
pub fn add(wire: &mut Wire, id: &str, session: Session, topic: &str, partitions: &[i32]) -> i16 {
    let request = add_request(id, session, topic, partitions);
    let mut ask = || {
        let response = wire.call(3, &request);
        let partitions = &response.results_by_topic_v3_and_below[0].results_by_partition;
        partitions[0].partition_error_code
    };
    let mut error_code = ask();
    eventually(
        "the end of the transaction before",
        Duration::from_secs(30),
        || {
            if error_code == code::CONCURRENT_TRANSACTIONS {
                error_code = ask();
            }
            error_code != code::CONCURRENT_TRANSACTIONS
        },
    );
    error_code
}

pub fn end(
    wire: &mut Wire,
    version: i16,
    id: &str,
    session: Session,
    committed: bool,
) -> EndTxnResponse {
    let request = EndTxnRequest::default()
        .with_transactional_id(transactional_id(id))
        .with_producer_id(session.0.into())
        .with_producer_epoch(session.1)
        .with_committed(committed);
    wire.call(version, &request)
}

pub fn describe(wire: &mut Wire, id: &str) -> TransactionState {
    let request =
        DescribeTransactionsRequest::default().with_transactional_ids(vec![transactional_id(id)]);
    wire.call(0, &request).transaction_states.swap_remove(0)
}

pub fn await_state(wire: &mut Wire, id: &str, state: &str) {
    eventually(state, Duration::from_secs(30), || {
        describe(wire, id).transaction_state == text(state)
    });
}

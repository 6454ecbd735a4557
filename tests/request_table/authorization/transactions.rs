//! Producer ids and transactions.

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest,
    InitProducerIdRequest, ListTransactionsRequest, TxnOffsetCommitRequest, WriteTxnMarkersRequest,
};

use super::World;
use crate::support::calls::name;
use crate::support::groups::group_id;
use crate::support::transactions::{add_request, init_request, transactional_id};
use crate::table::Table;

pub fn ask(table: &mut Table, world: &World) {
    let (ids, topics) = (&world.transactions, world.topics.all());
    table.ask("idempotent", .., |_, _| idempotent_producer());
    for (row, id) in &ids.unchangeable()[..2] {
        table.ask(row, .., |_, _| init_request(id, 60_000));
    }
    for (row, id) in ids.unchangeable() {
        table.ask(row, .., |_, _| {
            EndTxnRequest::default().with_transactional_id(transactional_id(id))
        });
        table.ask(row, .., |_, version| add_partitions(version, id, &topics));
        for (which, group) in world.groups.unchangeable() {
            let row = &format!("{row}, for a group that is {which}");
            table.ask(row, .., |_, _| {
                AddOffsetsToTxnRequest::default()
                    .with_transactional_id(transactional_id(id))
                    .with_group_id(group_id(group))
            });
            table.ask(row, .., |_, _| {
                let topics = topics[1..].iter().map(|it| {
                    TxnOffsetCommitRequestTopic::default()
                        .with_name(name(it))
                        .with_partitions(vec![TxnOffsetCommitRequestPartition::default()])
                });
                TxnOffsetCommitRequest::default()
                    .with_transactional_id(transactional_id(id))
                    .with_group_id(group_id(group))
                    .with_topics(topics.collect())
            });
        }
    }
    table.ask("by name", .., |_, _| {
        DescribeTransactionsRequest::default()
            .with_transactional_ids(ids.all().map(transactional_id).into())
    });
    table.ask("all", .., |_, _| ListTransactionsRequest::default());
    table.ask("by name", .., |_, _| markers(&topics));
}

pub fn idempotent_producer() -> InitProducerIdRequest {
    InitProducerIdRequest::default().with_transactional_id(None)
}

pub fn add_partitions(version: i16, id: &str, topics: &[&str]) -> AddPartitionsToTxnRequest {
    let of = |topic| add_request(id, (0, 0), topic, &[0]);
    let topics = topics
        .iter()
        .flat_map(|it| of(it).v3_and_below_topics)
        .collect();
    match version {
        ..4 => of("").with_v3_and_below_topics(topics),
        _ => AddPartitionsToTxnRequest::default().with_transactions(vec![
            AddPartitionsToTxnTransaction::default()
                .with_transactional_id(transactional_id(id))
                .with_topics(topics),
        ]),
    }
}

pub fn markers(topics: &[&str]) -> WriteTxnMarkersRequest {
    let topics = topics.iter().map(|it| {
        WritableTxnMarkerTopic::default()
            .with_name(name(it))
            .with_partition_indexes(vec![0])
    });
    let marker = WritableTxnMarker::default()
        .with_producer_id(7.into())
        .with_topics(topics.collect());
    WriteTxnMarkersRequest::default().with_markers(vec![marker])
}

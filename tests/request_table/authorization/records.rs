//! Producing, fetching and deleting records, and asking for their offsets and producers.

use bytes::Bytes;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::fetch_request::ReplicaState;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    BrokerId, DeleteRecordsRequest, DescribeProducersRequest, FetchRequest,
    OffsetForLeaderEpochRequest, ProduceRequest, TopicName, describe_producers_request,
};

use super::World;
use crate::support::batch::Batch;
use crate::support::calls::{
    FETCH_BY_NAME, LATEST, PRODUCE_BY_NAME, fetch_request, fetch_topic, fetch_topic_by_id,
    list_offsets_request, name, produce_request,
};
use crate::support::transactions::transactional_id;
use crate::table::Table;

pub fn ask(table: &mut Table, world: &World) {
    let topics = &world.topics.all();
    table.ask("as a consumer", .., |table, version| {
        fetch(table, version, topics)
    });
    table.ask("as a replica", .., |table, version| match version {
        ..15 => fetch(table, version, topics).with_replica_id(BrokerId(2)),
        _ => fetch(table, version, topics)
            .with_replica_state(ReplicaState::default().with_replica_id(BrokerId(2))),
    });
    table.ask("as a debugging client", ..15, |table, version| {
        fetch(table, version, &topics[2..]).with_replica_id(BrokerId(-2))
    });
    for (row, replica) in [("as a consumer", -1), ("as a replica", 2)] {
        table.ask(row, .., |_, _| {
            let asked = topics
                .iter()
                .flat_map(|it| list_offsets_request(it, 0, LATEST).topics);
            list_offsets_request("", 0, LATEST)
                .with_replica_id(BrokerId(replica))
                .with_topics(asked.collect())
        });
        table.ask(row, .., |_, version| match version {
            ..3 => ends_of_epochs(topics),
            _ => ends_of_epochs(topics).with_replica_id(BrokerId(replica)),
        });
    }
    table.ask("by name", .., |_, _| {
        let topics = topics.map(|it| {
            describe_producers_request::TopicRequest::default()
                .with_name(name(it))
                .with_partition_indexes(vec![0])
        });
        DescribeProducersRequest::default().with_topics(topics.into())
    });
    table.ask("by name", .., |_, _| {
        let partition = DeleteRecordsPartition::default().with_offset(0);
        let topics = topics.map(|it| {
            DeleteRecordsTopic::default()
                .with_name(name(it))
                .with_partitions(vec![partition.clone()])
        });
        DeleteRecordsRequest::default()
            .with_timeout_ms(10_000)
            .with_topics(topics.into())
    });
    ask_to_produce(table, world);
}

fn ask_to_produce(table: &mut Table, world: &World) {
    let topics = &world.topics.all();
    let plain = &Batch::of(&["b"]).build();
    table.ask("plain batches", .., |table, version| {
        produce(table, version, topics, plain)
    });
    table.ask("without acknowledgement", .., |table, version| {
        produce(table, version, &[&world.topics.closed], plain).with_acks(0)
    });
    table.ask("invalid acks", .., |table, version| {
        produce(table, version, &[&world.topics.closed], plain).with_acks(2)
    });
    let mut batch = Batch::of(&["b"]).producer(7, 0, 0);
    batch.attributes |= 1 << 4;
    let (transactional, ids) = (&batch.build(), &world.transactions);
    for (row, id, batch, topics) in [
        (
            "a transaction without an id",
            None,
            transactional,
            &topics[..],
        ),
        (
            "a closed transaction",
            Some(&ids.closed),
            transactional,
            topics,
        ),
        (
            "an open transaction",
            Some(&ids.open),
            transactional,
            &topics[2..],
        ),
        (
            "plain batches with a closed id",
            Some(&ids.closed),
            plain,
            topics,
        ),
    ] {
        table.ask(row, .., |table, version| {
            produce(table, version, topics, batch)
                .with_transactional_id(id.map(|it| transactional_id(it)))
        });
    }
}

/// Keeps only one of the topics with unknown ids, since those ids are all the same.
fn distinct<'a>(table: &Table, topics: &[&'a str]) -> Vec<&'a str> {
    let mut topics = topics.to_vec();
    topics.sort_by_key(|it| table.id(it));
    topics.dedup_by_key(|it| table.id(it));
    topics
}

fn produce(table: &Table, version: i16, topics: &[&str], batch: &Bytes) -> ProduceRequest {
    let request = |topic| produce_request(topic, 0, -1, batch.clone());
    let data = |topic| request(topic).topic_data.remove(0);
    let by_id = |it| {
        data(it)
            .with_name(TopicName::default())
            .with_topic_id(table.id(it))
    };
    request("").with_topic_data(match version {
        ..=PRODUCE_BY_NAME => topics.iter().map(|it| data(it)).collect(),
        _ => distinct(table, topics).into_iter().map(by_id).collect(),
    })
}

pub fn fetch(table: &Table, version: i16, topics: &[&str]) -> FetchRequest {
    let by_id = |it| fetch_topic_by_id(table.id(it), &[(0, 0)]);
    fetch_request("", 0, 0).with_topics(match version {
        ..=FETCH_BY_NAME => topics.iter().map(|it| fetch_topic(it, &[(0, 0)])).collect(),
        _ => distinct(table, topics).into_iter().map(by_id).collect(),
    })
}

pub fn ends_of_epochs(topics: &[&str]) -> OffsetForLeaderEpochRequest {
    let topics = topics.iter().map(|it| {
        OffsetForLeaderTopic::default()
            .with_topic(name(it))
            .with_partitions(vec![OffsetForLeaderPartition::default()])
    });
    OffsetForLeaderEpochRequest::default().with_topics(topics.collect())
}

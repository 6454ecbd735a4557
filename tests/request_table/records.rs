//! Records: producing, fetching and deleting them, and finding where they are.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::produce_request::PartitionProduceData;
use kafka_protocol::messages::{
    BrokerId, DeleteRecordsRequest, DescribeProducersRequest, FetchRequest, InitProducerIdRequest,
    ListOffsetsRequest, OffsetForLeaderEpochRequest, ProduceRequest, ProducerId, TransactionalId,
};
use uuid::Uuid;

use super::support::batch::{Batch, GZIP};
use super::support::calls::{
    self, FETCH_BY_NAME, PRODUCE_BY_NAME, fetch_request, list_offsets_request, name, produce_ok,
    produce_request, text,
};
use super::table::Table;

/// A fixed timestamp, because it appears in the responses.
const OLD_MS: i64 = 1_700_000_000_000;
const KEPT: &[(&str, &str)] = &[("retention.ms", "-1")];

pub fn ask(table: &mut Table) {
    let topic = &table.topic_with("records", 2, KEPT);
    for values in [&["a", "b"], &["c", "d"], &["e", "f"]] {
        let batch = Batch::of(values).timestamp(OLD_MS);
        produce_ok(&mut table.wire, topic, 0, batch.build());
    }
    fetch(table, topic);
    sessions(table, topic);
    list_offsets(table, topic);
    end_of_epochs(table, topic);
    produce(table);
    delete(table);
    producer_ids(table);
    active_producers(table, topic);
}

fn produce(table: &mut Table) {
    let batch = || Batch::of(&["one", "two"]);
    let good = batch().build();
    // Identifies the topic by name or by id, depending on the version.
    let of =
        |table: &Table, version: i16, topic: &str, partition: i32, acks: i16, records: Bytes| {
            let mut request = produce_request(topic, partition, acks, records);
            if version > PRODUCE_BY_NAME {
                request.topic_data[0].name = name("");
                request.topic_data[0].topic_id = table.id(topic);
            }
            request
        };
    let topic = &table.topic("produced", 1);
    table.ask("to a new topic", .., |table, version| {
        let topic = table.topic("fresh", 1);
        of(table, version, &topic, 0, -1, good.clone())
    });
    for acks in [2, -2] {
        table.ask(&format!("acks {acks}"), .., |table, version| {
            of(table, version, topic, 0, acks, good.clone())
        });
    }
    table.ask("an unknown topic", .., |table, version| {
        of(table, version, "nobody", 0, -1, good.clone())
    });
    for partition in [1, -1] {
        table.ask(
            &format!("partition {partition} of 1"),
            ..,
            |table, version| of(table, version, topic, partition, 1, good.clone()),
        );
    }
    let mut wrong_crc = batch();
    wrong_crc.crc = Some(7);
    let mut old = batch();
    old.magic = 1;
    let mut control = batch();
    control.attributes = 0x20;
    let mut transactional = batch().producer(4000, 0, 0);
    transactional.attributes = 0x10;
    let mut two = BytesMut::from(&good[..]);
    two.extend_from_slice(&good);
    let mut miscounted = batch();
    miscounted.count = Some(3);
    let mut in_the_future = batch();
    in_the_future.base_timestamp_ms = 99_999_999_999_999;
    let rows: [(&str, Bytes); 12] = [
        ("no bytes", Bytes::new()),
        ("a part of a batch", good.slice(..good.len() - 1)),
        ("garbage", Bytes::from_static(&[7; 100])),
        ("a wrong checksum", wrong_crc.build()),
        ("an old format", old.build()),
        ("two batches", two.freeze()),
        ("a control batch", control.build()),
        ("a transaction that did not begin", transactional.build()),
        ("a wrong count", miscounted.build()),
        ("a batch without records", Batch::of(&[]).build()),
        ("a timestamp far in the future", in_the_future.build()),
        ("a sequence below 0", batch().producer(5001, 0, -1).build()),
    ];
    for (row, records) in rows {
        table.ask(row, .., |table, version| {
            of(table, version, topic, 0, -1, records.clone())
        });
    }
    // Not tested: null records, to which Kafka never responds.
    table.ask("no topics", .., |_, _| {
        ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(1000)
    });
    table.ask("no partitions", .., |table, version| {
        let mut request = of(table, version, topic, 0, -1, good.clone());
        request.topic_data[0].partition_data.clear();
        request
    });
    table.ask("a partition twice", .., |table, version| {
        let mut request = of(table, version, topic, 1, -1, good.clone());
        let again: PartitionProduceData = request.topic_data[0].partition_data[0].clone();
        request.topic_data[0].partition_data.push(again);
        request
    });
    table.ask("a transactional id", .., |table, version| {
        let topic = table.topic("fresh", 1);
        let request = of(table, version, &topic, 0, -1, good.clone());
        request.with_transactional_id(Some(TransactionalId(text("a-transaction"))))
    });
    let idempotent = || batch().producer(5000, 0, 7).build();
    table.ask(
        "a sequence that does not begin at 0",
        ..,
        |table, version| {
            let topic = table.topic("fresh", 1);
            of(table, version, &topic, 0, -1, idempotent())
        },
    );
    table.ask("a batch again", .., |table, version| {
        let topic = table.topic("fresh", 1);
        produce_ok(&mut table.wire, &topic, 0, idempotent());
        of(table, version, &topic, 0, -1, idempotent())
    });
    let compacted = &table.topic_with("compacted", 1, &[("cleanup.policy", "compact")]);
    table.ask(
        "no keys in a compacted topic",
        ..=PRODUCE_BY_NAME,
        |_, _| produce_request(compacted, 0, -1, batch().without_keys().build()),
    );
    let small = &table.topic_with("small", 1, &[("max.message.bytes", "100")]);
    table.ask("a batch too large", ..=PRODUCE_BY_NAME, |_, _| {
        produce_request(small, 0, -1, Batch::sized(1, 200).build())
    });
    table.ask("compressed", ..=PRODUCE_BY_NAME, |table, _| {
        let topic = table.topic("fresh", 1);
        produce_request(&topic, 0, -1, batch().compression(GZIP).build())
    });
    table.ask("to an internal topic", ..=PRODUCE_BY_NAME, |_, _| {
        produce_request("__cluster_metadata", 0, -1, good.clone())
    });
}

pub fn fetch_of(
    table: &Table,
    version: i16,
    topic: &str,
    partition: i32,
    offset: i64,
) -> FetchRequest {
    let mut request = fetch_request(topic, partition, offset);
    if version > FETCH_BY_NAME {
        request.topics[0].topic = name("");
        request.topics[0].topic_id = table.id(topic);
    }
    if version >= 15 {
        request.replica_id = BrokerId(-1);
    }
    request
}

fn fetch(table: &mut Table, topic: &str) {
    for offset in [0, 3, 6, 7, -1] {
        table.ask(
            &format!("from offset {offset} of 6"),
            ..,
            |table, version| fetch_of(table, version, topic, 0, offset),
        );
    }
    table.ask("an unknown topic", .., |table, version| {
        fetch_of(table, version, "nobody", 0, 0)
    });
    for partition in [1, 2, -1] {
        table.ask(
            &format!("partition {partition} of 2"),
            ..,
            |table, version| fetch_of(table, version, topic, partition, 0),
        );
    }
    type Change = fn(&mut FetchRequest);
    let rows: [(&str, i16, Change); 14] = [
        ("no topics", 0, |it| it.topics.clear()),
        ("no partitions", 0, |it| it.topics[0].partitions.clear()),
        ("a partition twice", 0, |it| {
            let again = it.topics[0].partitions[0].clone();
            it.topics[0].partitions.push(again);
        }),
        ("0 bytes", 0, |it| it.max_bytes = 0),
        ("-1 bytes", 0, |it| it.max_bytes = -1),
        ("0 bytes of the partition", 0, |it| {
            it.topics[0].partitions[0].partition_max_bytes = 0
        }),
        ("-1 bytes of the partition", 0, |it| {
            it.topics[0].partitions[0].partition_max_bytes = -1
        }),
        ("-1 bytes at least", 0, |it| it.min_bytes = -1),
        ("within -1 ms", 0, |it| it.max_wait_ms = -1),
        ("committed only", 0, |it| it.isolation_level = 1),
        ("an unknown isolation level", 0, |it| it.isolation_level = 7),
        ("an older leader epoch", 9, |it| {
            it.topics[0].partitions[0].current_leader_epoch = -2
        }),
        ("a newer leader epoch", 9, |it| {
            it.topics[0].partitions[0].current_leader_epoch = 9
        }),
        ("a last epoch", 12, |it| {
            it.topics[0].partitions[0].last_fetched_epoch = 0
        }),
    ];
    for (row, from, change) in rows {
        table.ask(row, from.., |table, version| {
            let mut request = fetch_of(table, version, topic, 0, 0);
            change(&mut request);
            request
        });
    }
    table.ask("as a replica", ..15, |table, version| {
        fetch_of(table, version, topic, 0, 0).with_replica_id(BrokerId(5))
    });
    table.ask("a zero id", 13.., |table, version| {
        let mut request = fetch_of(table, version, topic, 0, 0);
        request.topics[0].topic_id = Uuid::nil();
        request
    });
}

fn sessions(table: &mut Table, topic: &str) {
    let in_session = |table: &Table, version, id, epoch| {
        let request = fetch_of(table, version, topic, 0, 0);
        request.with_session_id(id).with_session_epoch(epoch)
    };
    let rows = [
        ("a session begins", 0, 0),
        ("a session begins with an id", 77, 0),
        ("an unknown session", 77, 1),
        ("an unknown session ends", 77, -1),
        ("a session with id 0 goes on", 0, 1),
        ("a session epoch below -1", 0, -2),
    ];
    for (row, id, epoch) in rows {
        table.ask(row, 7.., |table, version| {
            in_session(table, version, id, epoch)
        });
    }
    for (row, epoch) in [
        ("a session goes on", 1),
        ("a session skips an epoch", 2),
        ("a session repeats", 0),
    ] {
        table.ask(row, 7.., |table, version| {
            let first = in_session(table, version, 0, 0);
            let id = table.wire.call(version, &first).session_id;
            let mut next = in_session(table, version, id, epoch);
            next.topics.clear();
            next
        });
    }
}

fn list_offsets(table: &mut Table, topic: &str) {
    let special = [
        ("the end", -1, 0),
        ("the start", -2, 0),
        ("the greatest timestamp", -3, 0),
        ("the local start", -4, 0),
        ("what is tiered", -5, 0),
        ("what awaits its upload", -6, 0),
        ("a special time that does not exist", -7, 0),
        ("a time before all", 0, 0),
        ("a time in between", 1_700_000_000_001, 0),
        ("a time after all", 1_800_000_000_000, 0),
    ];
    for (row, timestamp, from) in special {
        table.ask(row, from.., |_, _| {
            list_offsets_request(topic, 0, timestamp)
        });
    }
    table.ask("an empty partition", .., |_, _| {
        list_offsets_request(topic, 1, -1)
    });
    table.ask("the greatest timestamp of none", .., |_, _| {
        list_offsets_request(topic, 1, -3)
    });
    table.ask("an unknown topic", .., |_, _| {
        list_offsets_request("nobody", 0, -1)
    });
    for partition in [2, -1] {
        table.ask(&format!("partition {partition} of 2"), .., |_, _| {
            list_offsets_request(topic, partition, -1)
        });
    }
    type Change = fn(&mut ListOffsetsRequest);
    let rows: [(&str, i16, Change); 9] = [
        ("no topics", 0, |it| it.topics.clear()),
        ("no partitions", 0, |it| it.topics[0].partitions.clear()),
        ("a partition twice", 0, |it| {
            let again: ListOffsetsPartition = it.topics[0].partitions[0].clone();
            it.topics[0].partitions.push(again);
        }),
        ("committed only", 2, |it| it.isolation_level = 1),
        ("an unknown isolation level", 2, |it| it.isolation_level = 7),
        ("an older leader epoch", 4, |it| {
            it.topics[0].partitions[0].current_leader_epoch = -2
        }),
        ("a newer leader epoch", 4, |it| {
            it.topics[0].partitions[0].current_leader_epoch = 9
        }),
        ("as a replica", 0, |it| it.replica_id = BrokerId(5)),
        ("as a debugger", 0, |it| it.replica_id = BrokerId(-2)),
    ];
    for (row, from, change) in rows {
        table.ask(row, from.., |_, _| {
            let mut request = list_offsets_request(topic, 0, -1);
            change(&mut request);
            request
        });
    }
}

fn end_of_epochs(table: &mut Table, topic: &str) {
    let of = |topic: &str, partition: i32, current: i32, asked: i32| {
        let partition = OffsetForLeaderPartition::default()
            .with_partition(partition)
            .with_current_leader_epoch(current)
            .with_leader_epoch(asked);
        let topic = OffsetForLeaderTopic::default()
            .with_topic(name(topic))
            .with_partitions(vec![partition]);
        OffsetForLeaderEpochRequest::default().with_topics(vec![topic])
    };
    let rows = [
        ("the current epoch", 0, -1, 0),
        ("a later epoch", 0, -1, 5),
        ("an epoch below 0", 0, -1, -1),
        ("a newer current epoch", 0, 7, 0),
        ("an older current epoch", 0, -2, 0),
        ("an empty partition", 1, -1, 0),
        ("partition 2 of 2", 2, -1, 0),
        ("partition -1 of 2", -1, -1, 0),
    ];
    for (row, partition, current, asked) in rows {
        table.ask(row, .., |_, _| of(topic, partition, current, asked));
    }
    table.ask("an unknown topic", .., |_, _| of("nobody", 0, -1, 0));
    table.ask("no topics", .., |_, _| {
        OffsetForLeaderEpochRequest::default()
    });
    table.ask("a partition twice", .., |_, _| {
        let mut request = of(topic, 0, -1, 0);
        let again = request.topics[0].partitions[0].clone();
        request.topics[0].partitions.push(again);
        request
    });
}

fn delete(table: &mut Table) {
    let of = |topic: &str, partitions: &[(i32, i64)]| {
        let partitions = partitions.iter().map(|&(index, offset)| {
            DeleteRecordsPartition::default()
                .with_partition_index(index)
                .with_offset(offset)
        });
        let topic = DeleteRecordsTopic::default()
            .with_name(name(topic))
            .with_partitions(partitions.collect());
        DeleteRecordsRequest::default()
            .with_timeout_ms(10_000)
            .with_topics(vec![topic])
    };
    let filled = |table: &mut Table| {
        let topic = table.topic("shortened", 1);
        produce_ok(
            &mut table.wire,
            &topic,
            0,
            Batch::of(&["a", "b", "c"]).build(),
        );
        topic
    };
    for offset in [2, 3, 4, 0, -1, -2] {
        table.ask(&format!("before {offset} of 3"), .., |table, _| {
            of(&filled(table), &[(0, offset)])
        });
    }
    let topic = &filled(table);
    table.ask("an unknown topic", .., |_, _| of("nobody", &[(0, 0)]));
    table.ask("partitions that are not there", .., |_, _| {
        of(topic, &[(1, 0), (-1, 0)])
    });
    table.ask("a partition twice", .., |_, _| of(topic, &[(0, 1), (0, 1)]));
    table.ask("no partitions", .., |_, _| of(topic, &[]));
    table.ask("no topics", .., |_, _| DeleteRecordsRequest::default());
    table.ask("of an internal topic", .., |table, _| {
        // The offsets topic exists once a group's coordinator has been requested.
        super::support::groups::find_coordinator(&mut table.wire, "a-group");
        of("__consumer_offsets", &[(0, 0)])
    });
}

fn active_producers(table: &mut Table, topic: &str) {
    let of = |topics: &[(&str, &[i32])]| {
        let topics = topics.iter().map(|(topic, partitions)| {
            TopicRequest::default()
                .with_name(name(topic))
                .with_partition_indexes(partitions.to_vec())
        });
        DescribeProducersRequest::default().with_topics(topics.collect())
    };
    let written = &table.topic_with("written", 1, KEPT);
    for (producer, sequence) in [(4100, 0), (4100, 2), (4200, 5)] {
        let batch = Batch::of(&["a", "b"]).timestamp(OLD_MS);
        let batch = batch.producer(producer, 3, sequence);
        produce_ok(&mut table.wire, written, 0, batch.build());
    }
    table.ask("two producers", .., |_, _| of(&[(written, &[0])]));
    table.ask("no producers", .., |_, _| of(&[(topic, &[0, 1])]));
    table.ask("partitions that are not there", .., |_, _| {
        of(&[(written, &[1, -1]), ("nobody", &[0])])
    });
    table.ask("names that no topic can have", .., |_, _| {
        of(&[("a b", &[0]), ("", &[0])])
    });
    table.ask("no partitions", .., |_, _| of(&[(topic, &[])]));
    table.ask("no topics", .., |_, _| of(&[]));
}

fn producer_ids(table: &mut Table) {
    calls::init_producer_id(&mut table.wire, 4); // Kafka's first answer is "not yet"
    let new = || InitProducerIdRequest::default().with_transaction_timeout_ms(60_000);
    table.ask("a new producer", .., |_, _| {
        new().with_transactional_id(None)
    });
    table.ask("a timeout of 0", .., |_, _| {
        new()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(0)
    });
    table.ask("an empty transactional id", .., |_, _| {
        new().with_transactional_id(Some(TransactionalId(text(""))))
    });
    table.ask("an id without an epoch", 3.., |_, _| {
        new()
            .with_transactional_id(None)
            .with_producer_id(ProducerId(7))
    });
    table.ask("an epoch without an id", 3.., |_, _| {
        new().with_transactional_id(None).with_producer_epoch(7)
    });
    table.ask("an id and an epoch", 3.., |_, _| {
        new()
            .with_transactional_id(None)
            .with_producer_id(ProducerId(7))
            .with_producer_epoch(7)
    });
}

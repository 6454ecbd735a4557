//! Fetches that name the epoch of their last record. A single node has only epoch 0; `tests/cluster` has more.

use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};

use super::records::fetch_of;
use super::support::batch::Batch;
use super::support::calls::{name, produce_ok};
use super::table::Table;

pub fn ask(table: &mut Table) {
    // Partition 0 has the offsets 2 to 5, and partition 1 is empty.
    let topic = &table.topic_with("epochs", 2, &[("retention.ms", "-1")]);
    for values in [&["a", "b"], &["c", "d"], &["e", "f"]] {
        let batch = Batch::of(values).timestamp(1_700_000_000_000);
        produce_ok(&mut table.wire, topic, 0, batch.build());
    }
    let deletion = DeleteRecordsTopic::default()
        .with_name(name(topic))
        .with_partitions(vec![DeleteRecordsPartition::default().with_offset(2)]);
    let deletion = DeleteRecordsRequest::default()
        .with_timeout_ms(10_000)
        .with_topics(vec![deletion]);
    assert_eq!(
        table.wire.call(2, &deletion).topics[0].partitions[0].error_code,
        0
    );

    let of = |table: &Table, version, (partition, offset, epoch): (i32, i64, i32)| {
        let mut request = fetch_of(table, version, topic, partition, offset);
        request.topics[0].partitions[0].last_fetched_epoch = epoch;
        request
    };
    let offsets = [(0, 1), (0, 2), (0, 4), (0, 6), (0, 7), (1, 0), (1, 1)];
    for (partition, offset) in offsets {
        for epoch in [-2, 0, 1] {
            let row = format!("offset {offset} of partition {partition} after epoch {epoch}");
            table.ask(&row, 12.., |table, version| {
                of(table, version, (partition, offset, epoch))
            });
        }
    }
    let (at_end, beyond) = ((0, 6, 0), (0, 7, 0));
    table.ask("diverging, committed only", 12.., |table, version| {
        of(table, version, beyond).with_isolation_level(1)
    });
    for min_bytes in [1, 1000] {
        let row = format!("diverging, while waiting for {min_bytes} bytes");
        table.ask(&row, 12.., |table, version| {
            let request = of(table, version, beyond).with_min_bytes(min_bytes);
            request.with_max_wait_ms(600_000)
        });
    }
    table.ask(
        "diverging, with a newer leader epoch",
        12..,
        |table, version| {
            let mut request = of(table, version, beyond);
            request.topics[0].partitions[0].current_leader_epoch = 9;
            request
        },
    );
    for (row, first, next) in [
        ("a session stays at the end", at_end, None),
        ("a session still diverges", beyond, None),
        ("a session diverges by its offset", at_end, Some(beyond)),
        (
            "a session names an unknown epoch",
            (0, 6, -1),
            Some((0, 6, 1)),
        ),
        ("a session has truncated", beyond, Some(at_end)),
    ] {
        table.ask(row, 12.., |table, version| {
            let opening = of(table, version, first).with_session_epoch(0);
            let opened = table.wire.call(version, &opening);
            let mut request = of(table, version, next.unwrap_or(first));
            request.topics.retain(|_| next.is_some());
            request
                .with_session_id(opened.session_id)
                .with_session_epoch(1)
        });
    }
}

use super::*;
use ringmain_base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};
use ringmain_protocol::batch::{Compression, assign};
use ringmain_protocol::builder::BatchBuilder;

const TRANSACTIONAL: i16 = 1 << 4;
const CONTROL: i16 = 1 << 5;

/// A batch of one record.
fn batch(offset: i64, producer: i64, attributes: i16) -> BatchContents {
    let mut builder = BatchBuilder::new(TimestampMs(0))
        .producer(ProducerId(producer), ProducerEpoch(0), 0)
        .attributes(attributes);
    builder.push(TimestampMs(0), None, Some(b"value"), &[]);
    let mut bytes = builder.build(Compression::None).to_vec();
    assign(&mut bytes, Offset(offset), LeaderEpoch(0));
    BatchContents::read(&bytes.into()).unwrap()
}

#[test]
fn records_of_aborted_transactions_are_left_out_up_to_their_marker() {
    // Producer 7 aborts what it wrote at 1 and 3, and commits what it wrote at 6; producer 8
    // aborts what it wrote at 5; producer 9 writes without transactions.
    let log = [
        (0, 7, 0, false),
        (1, 7, TRANSACTIONAL, true),
        (2, 9, 0, false),
        (3, 7, TRANSACTIONAL, true),
        (4, 7, TRANSACTIONAL | CONTROL, true),
        (5, 8, TRANSACTIONAL, true),
        (6, 7, TRANSACTIONAL, false),
        (7, 8, TRANSACTIONAL | CONTROL, true),
        (8, 8, TRANSACTIONAL, false),
    ];
    let mut aborted = AbortedTransactions::new(&[(7, 1), (8, 5)]);
    for (offset, producer, attributes, is_aborted) in log {
        let batch = batch(offset, producer, attributes);
        assert_eq!(aborted.covers(&batch.header), is_aborted, "offset {offset}");
    }
}

#[test]
fn only_records_within_the_range_are_returned() {
    let mut builder = BatchBuilder::new(TimestampMs(0));
    for _ in 0..5 {
        builder.push(TimestampMs(0), None, None, &[]);
    }
    let mut bytes = builder.build(Compression::Zstd).to_vec();
    assign(&mut bytes, Offset(10), LeaderEpoch(0));
    let batch = FetchedBatch {
        partition: 0,
        contents: BatchContents::read(&bytes.into()).unwrap(),
        from: 11,
        end: Some(13),
    };
    let offsets: Vec<i64> = batch.records().map(|it| it.unwrap().offset.0).collect();
    assert_eq!(offsets, [11, 12]);
    assert_eq!(batch.next_offset(), 13);
}

use super::early::EarlyBatches;
use super::truncated::TruncatedBatches;
use super::*;
use crate::partition::producers::{AppendedBatch, ProducerStates};
use ringmain_base::{Offset, TopicId};
use ringmain_protocol::batch::Compression;
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::produce::TopicRef;

const KEY: PartitionKey = PartitionKey {
    topic_id: TopicId::ZERO,
    partition: 0,
};
const START: TimestampMs = TimestampMs(0);

fn encode(id: i64, epoch: i16, sequence: i32) -> bytes::Bytes {
    let mut builder =
        BatchBuilder::new(START).producer(ProducerId(id), ProducerEpoch(epoch), sequence);
    builder.push(START, None, None, &[]);
    builder.build(Compression::None)
}

fn header(id: i64, epoch: i16, sequence: i32) -> BatchHeader {
    BatchHeader::parse(&encode(id, epoch, sequence)).unwrap()
}

fn first(id: usize, epoch: i16, sequence: i32) -> FirstBatch {
    FirstBatch {
        key: KEY,
        producer: ProducerSession {
            id: ProducerId(id as i64),
            epoch: ProducerEpoch(epoch),
        },
        sequence,
    }
}

fn out_of_order(found: i32) -> PartitionError {
    PartitionError::OutOfOrderSequence {
        producer_id: ProducerId(1),
        found,
        last: NO_SEQUENCE,
    }
}

fn with_free_budget() -> Admission {
    let mut admission = Admission::default();
    admission.update(0, 1 << 20, START);
    admission
}

fn send(admission: &mut Admission, id: usize, sequence: i32) -> Result<(), PartitionError> {
    let batch = first(id, 0, sequence);
    let checked = admission.check(batch, false);
    match &checked {
        Ok(()) => admission.admitted(batch),
        Err(error) => admission.refused(batch, error, START),
    }
    checked
}

#[test]
fn a_new_producer_begins_with_its_lowest_refused_batch() {
    use PartitionError::{ForeignProducer, NotLeader};
    // The sequences that were refused in epoch 0 and why; the next batch's epoch and sequence; whether the partition
    // may have failed over; and the result.
    for row in [
        (&[][..], NotLeader, (0, 7), false, Ok(())),
        (&[], NotLeader, (0, 0), true, Ok(())),
        (&[], NotLeader, (0, 7), true, Err(NotLeader)),
        (&[7], NotLeader, (0, 7), true, Ok(())),
        (&[7], NotLeader, (0, 0), true, Ok(())),
        (&[7], NotLeader, (0, 8), true, Err(out_of_order(8))),
        (&[0, 7], NotLeader, (0, 7), false, Err(out_of_order(7))),
        (&[7, 0], NotLeader, (0, 7), false, Err(out_of_order(7))),
        (&[i32::MAX], NotLeader, (0, 0), false, Err(out_of_order(0))),
        (&[0], NotLeader, (1, 7), false, Ok(())),
        (&[0], ForeignProducer, (0, 7), false, Ok(())),
    ] {
        let (refused, error, (epoch, sequence), has_failed_over, expected) = row.clone();
        let mut admission = with_free_budget();
        for &sequence in refused {
            admission.refuse(
                KEY,
                &header(1, 0, sequence),
                |_| false,
                error.clone(),
                START,
            );
        }
        let is_awaited = !refused.is_empty() && error == NotLeader;
        assert_eq!(admission.awaits_retry(KEY), is_awaited, "{row:?}");
        let checked = admission.check(first(1, epoch, sequence), has_failed_over);
        assert_eq!(checked, expected, "{row:?}");
    }
}

#[test]
fn the_batch_behind_a_refused_one_gets_its_error() {
    use PartitionError::{ForeignProducer, NotLeader, Stopping};
    // The error for sequence 5, the time since, the batch that is out of order, and its response.
    for row in [
        (NotLeader, 0, (0, 6), NotLeader),
        (NotLeader, REFUSAL_RETENTION_MS - 1, (0, 6), NotLeader),
        (NotLeader, REFUSAL_RETENTION_MS, (0, 6), out_of_order(6)),
        (Stopping, 0, (0, 6), Stopping),
        (NotLeader, 0, (0, 5), out_of_order(5)),
        (NotLeader, 0, (1, 6), out_of_order(6)),
        (ForeignProducer, 0, (0, 6), out_of_order(6)),
    ] {
        let (error, age_ms, (epoch, sequence), expected) = row.clone();
        let (mut admission, now) = (with_free_budget(), TimestampMs(age_ms));
        let response = admission.refuse(KEY, &header(1, 0, 5), |_| true, error.clone(), START);
        assert_eq!(response, error, "{row:?}");
        assert!(!admission.awaits_retry(KEY), "{row:?}");
        admission.update(1, 1 << 20, now);
        let later = header(1, epoch, sequence);
        let response = admission.refuse(KEY, &later, |_| true, out_of_order(sequence), now);
        assert_eq!(response, expected, "{row:?}");
    }
}

#[test]
fn no_batch_behind_a_refused_one_is_out_of_order_however_many_were_refused() {
    let mut admission = with_free_budget();
    let unremembered = REFUSED_PRODUCERS_PER_CORE_MAX;
    for id in 0..=unremembered {
        admission.refused_early(first(id, 0, 0), START);
    }
    for (id, now_ms, expected) in [
        (0, 0, PartitionError::NotHere),
        (unremembered, 0, Busy::EarlierBatch.into()),
        (unremembered, REFUSAL_RETENTION_MS, out_of_order(1)),
    ] {
        let (later, now) = (header(id as i64, 0, 1), TimestampMs(now_ms));
        admission.update(0, 1 << 20, now);
        let response = admission.refuse(KEY, &later, |_| true, out_of_order(1), now);
        assert_eq!(response, expected, "{id} at {now_ms}");
    }
}

#[test]
fn the_first_early_batch_is_handed_over_once() {
    let topic = |name: &str| TopicRef::Name(name.to_owned());
    // The producer of the early batches 3 and 4; topic, producer, epoch and time of the next batch; and the result.
    for row in [
        (1, "t", 1, 0, 0, Some(3)),
        (1, "t", 1, 0, REFUSAL_RETENTION_MS - 1, Some(3)),
        (1, "t", 1, 0, REFUSAL_RETENTION_MS, None),
        (1, "u", 1, 0, 0, None),
        (1, "t", 2, 0, 0, None),
        (1, "t", 1, 1, 0, None),
        (-1, "t", -1, 0, 0, None),
    ] {
        let (early_id, name, id, epoch, now_ms, expected) = row;
        let early = EarlyBatches::default();
        for sequence in [3, 4] {
            early.refuse(&topic("t"), 0, &encode(early_id, 0, sequence), START);
        }
        let take = || {
            early.take(
                &topic(name),
                KEY,
                &encode(id, epoch, 5),
                TimestampMs(now_ms),
            )
        };
        assert_eq!(take().map(|first| first.sequence), expected, "{row:?}");
        assert!(take().is_none(), "{row:?}");
    }
}

#[test]
fn a_truncated_batch_is_awaited_only_while_its_producer_may_send_it_again() {
    let mut producers = ProducerStates::new();
    for (sequence, offset) in [(3, Offset(10)), (4, Offset(11))] {
        let batch = AppendedBatch::single(ProducerId(1), sequence, offset, START);
        producers.update(batch, START);
    }
    // The first uncommitted offset that is cut; the log start, epoch and time at the next batch; and the result.
    for row in [
        (10, 10, 0, REFUSAL_RETENTION_MS - 1, Some(3)),
        (11, 0, 0, 0, Some(4)),
        (12, 0, 0, 0, None),
        (10, 11, 0, 0, None),
        (10, 0, 1, 0, None),
        (10, 0, 0, REFUSAL_RETENTION_MS, None),
    ] {
        let (from, start, epoch, now_ms, expected) = row;
        let mut truncated = TruncatedBatches::default();
        truncated.note(&producers, Offset(from), START);
        let taken = truncated.take(first(1, epoch, 5), Offset(start), TimestampMs(now_ms));
        assert_eq!(taken.map(|it| it.sequence), expected, "{row:?}");
    }
}

#[test]
fn no_batch_overtakes_a_refused_one_however_many_were_refused() {
    let mut admission = Admission::default();
    let unremembered = REFUSED_PRODUCERS_PER_CORE_MAX;
    for id in 0..=unremembered {
        send(&mut admission, id, 0).unwrap_err();
    }
    assert_eq!(admission.refusals.len(), REFUSED_PRODUCERS_PER_CORE_MAX);
    admission.update(0, 1 << 20, TimestampMs(REFUSAL_RETENTION_MS - 1));
    for id in [unremembered, 0] {
        send(&mut admission, id, 1).unwrap_err();
        send(&mut admission, id, 0).unwrap();
    }
    admission.update(0, 1 << 20, TimestampMs(REFUSAL_RETENTION_MS));
    send(&mut admission, 1, 7).unwrap();
}

#[test]
fn markers_have_bounded_headroom() {
    let mut admission = Admission::default();
    admission.update(8, 8 * PRODUCER_STATE_BYTES, TimestampMs(0));
    send(&mut admission, 1, 0).unwrap_err();
    let admitted = [(); 3].map(|()| admission.admit_marker());
    assert_eq!(admitted, [true, true, false]);
    assert_eq!(admission.take_refused_count(), 1);
}

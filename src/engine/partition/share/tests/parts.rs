//! Leases, sessions, batches and dead letters.

use std::time::Duration;

use bytes::Bytes;

use crate::partition::share::batches::Batches;
use crate::partition::share::dead_letters::{LetterBatch, Letters};
use crate::partition::share::lease::{LEASE, Leased};
use crate::partition::share::sessions::{SessionError, SessionRequest, Sessions};
use crate::partition::share::window::Archiving;
use ringmain_base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs, TopicId};
use ringmain_coordinator::Text;
use ringmain_coordinator::share::state::{Cause, Fence, Snapshot, StoredPartition};
use ringmain_protocol::batch::{self, Attributes, Compression};
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::contents::BatchContents;
use ringmain_protocol::share::AcquiredRange;
use ringmain_storage::AbortedTransaction;
use ringmain_storage::log_manager::PartitionKey;

const FENCE: Fence = Fence {
    leader_epoch: LeaderEpoch(1),
    broker_epoch: 1,
    load: 1,
};
const NOW: Duration = Duration::from_secs(100);

fn loaded(fence: Option<Fence>) -> Leased {
    let stored = StoredPartition {
        fence,
        serial: 0,
        snapshot: Some(Snapshot::at(Offset::ZERO)),
    };
    Leased::new(FENCE, &stored, Offset::ZERO, Offset(9), NOW)
}

#[test]
fn a_leader_delivers_after_its_predecessors_lease_and_within_its_own() {
    let mut leased = loaded(Some(FENCE));
    let later = NOW + 2 * LEASE;
    assert!(!leased.may_deliver(NOW, later));
    let (write, _) = leased.begin_write(NOW).unwrap();
    leased.end_write(write);
    assert!(!leased.may_deliver(NOW, NOW + LEASE));
    assert!(leased.may_deliver(NOW + LEASE, later) && leased.is_clean());
    assert!(!leased.may_deliver(later, later) && !leased.is_clean());
}

#[test]
fn a_request_does_not_wait_behind_a_write_that_is_too_old_for_it() {
    let mut leased = loaded(None);
    leased.begin_write(NOW).unwrap();
    assert!(!leased.may_deliver(NOW + LEASE, NOW + LEASE) && !leased.has_unsent());
    let later = NOW + 2 * LEASE;
    assert!(!leased.may_deliver(later, later) && leased.has_unsent());
    let (write, _) = leased.begin_write(later).unwrap();
    assert!(!leased.may_deliver(later, later) && !leased.has_unsent());
    leased.end_write(write);
    assert!(leased.may_deliver(later, later + 4 * LEASE));
}

/// KAFKA-18084 and KAFKA-19476.
#[test]
fn a_change_during_a_write_or_a_move_is_confirmed_only_by_a_later_write() {
    let mut leased = loaded(None);
    let (first, _) = leased.begin_write(NOW).unwrap();
    let serial = leased.request_write();
    leased.end_write(first);
    assert!(!leased.is_committed(serial));
    let mut moved = leased.hand_over();
    let next_serial = |it: &mut Leased| it.begin_write(NOW).unwrap().1.write.unwrap().0;
    let retries = [(); 3].map(|()| next_serial(&mut leased));
    assert!(retries[0] >= serial && retries.is_sorted() && retries[2] < next_serial(&mut moved));
}

#[test]
fn a_write_that_overtakes_another_confirms_both() {
    let mut leased = loaded(None);
    let (first, _) = leased.begin_write(NOW).unwrap();
    assert!(!leased.has_unsent());
    leased.request_write();
    assert!(leased.has_unsent());
    let (second, _) = leased.begin_write(NOW).unwrap();
    for write in [second, first] {
        leased.end_write(write);
        assert!(leased.is_clean() && !leased.has_unsent());
    }
}

#[test]
fn a_session_follows_its_epochs_and_ends_with_its_last_connection() {
    let (mut sessions, group) = (Sessions::default(), Text::from("g"));
    let key = [PartitionKey {
        topic_id: TopicId::ZERO,
        partition: 0,
    }];
    let send_request = |sessions: &mut Sessions, member: &str, epoch, connection| {
        let request = SessionRequest {
            group: &group,
            member: &member.into(),
            epoch,
            connection,
            added: &key,
            forgotten: &[],
        };
        sessions.handle(&request, 1, NOW).map(|it| it.holder)
    };
    assert_eq!(
        send_request(&mut sessions, "a", 1, 1),
        Err(SessionError::NotFound)
    );
    let holder = send_request(&mut sessions, "a", 0, 1).unwrap();
    assert_eq!(
        send_request(&mut sessions, "a", 2, 1),
        Err(SessionError::InvalidEpoch)
    );
    assert_eq!(
        send_request(&mut sessions, "b", 0, 1),
        Err(SessionError::LimitReached)
    );
    assert_eq!(send_request(&mut sessions, "a", 1, 9), Ok(holder));
    assert_eq!(send_request(&mut sessions, "a", 0, 2), Ok(holder));
    assert!(sessions.disconnect(1).is_empty());
    assert_eq!(sessions.disconnect(2)[0].1.partitions[..], key);
    assert_ne!(send_request(&mut sessions, "a", 0, 3), Ok(holder));
}

#[test]
fn a_session_stops_growing_at_its_limit_and_goes_on() {
    let (mut sessions, id) = (Sessions::default(), Text::from("g"));
    let mut add = |epoch, partitions: std::ops::Range<i32>| {
        let key = |partition| PartitionKey {
            topic_id: TopicId::ZERO,
            partition,
        };
        let request = SessionRequest {
            group: &id,
            member: &id,
            epoch,
            connection: 1,
            added: &partitions.map(key).collect::<Vec<_>>(),
            forgotten: &[],
        };
        sessions
            .handle(&request, 1, NOW)
            .map(|it| it.partitions.len())
    };
    assert_eq!(add(0, 0..20_001), Err(SessionError::LimitReached));
    assert_eq!(add(0, 0..20_000), Ok(20_000));
    assert_eq!(add(1, 20_000..20_001), Err(SessionError::LimitReached));
    assert_eq!(add(1, 0..1), Ok(20_000));
}

/// Two records of a transaction.
fn batch_at(offset: i64, producer: i64, value: &[u8]) -> Vec<u8> {
    let builder =
        BatchBuilder::new(TimestampMs(0)).producer(ProducerId(producer), ProducerEpoch(0), 0);
    let mut builder = builder.attributes(Attributes::TRANSACTIONAL);
    (0..2).for_each(|_| builder.push(TimestampMs(0), Some(b"k"), Some(value), &[]));
    let mut bytes = builder.build(Compression::None).to_vec();
    batch::assign(&mut bytes, Offset(offset), LeaderEpoch(0));
    bytes
}

#[test]
fn aborted_batches_are_neither_deliverable_nor_sent() {
    let log = [
        batch_at(0, 1, b"a"),
        batch_at(2, 2, b"b"),
        batch_at(5, 1, b"c"),
    ];
    let aborted = AbortedTransaction {
        producer_id: ProducerId(1),
        first_offset: Offset(0),
        last_offset: Offset(4),
        last_stable_offset: Offset(2),
    };
    let batches = Batches::parse(log.concat().into(), &[aborted]).unwrap();
    assert!(
        batches
            .spans
            .iter()
            .map(|it| it.is_deliverable)
            .eq([false, true, true])
    );
    let acquired = AcquiredRange {
        first: Offset(3),
        last: Offset(3),
        delivery_count: 1,
    };
    assert_eq!(batches.select(&[acquired]).concat(), log[1]);
}

#[test]
fn a_part_of_a_read_has_whole_batches_within_the_byte_limit() {
    let log = [0, 2, 5].map(|offset| batch_at(offset, 1, b"a"));
    let (size, batches) = (
        log[0].len(),
        Batches::parse(log.concat().into(), &[]).unwrap(),
    );
    for (from, bytes_max, at_least_one, expected) in [
        (1, 2 * size, false, vec![0_i64, 2]),
        (2, 2 * size - 1, false, vec![2]),
        (4, 0, true, vec![5]),
        (4, 0, false, vec![]),
        (7, size, true, vec![]),
    ] {
        let spans = batches.within(Offset(from), bytes_max, at_least_one);
        let firsts: Vec<i64> = spans.iter().map(|it| it.offsets.start.0).collect();
        assert_eq!(firsts, expected, "from {from}, {bytes_max} bytes");
    }
}

#[test]
fn dead_letters_have_kafkas_headers_and_a_copy_if_it_fits() {
    let originals = Bytes::from([batch_at(0, 1, b"small"), batch_at(2, 1, &[0; 2000])].concat());
    let letters = |first| {
        let range = Archiving {
            offsets: Offset(first)..Offset(3),
            cause: Cause::Rejected,
            delivery_count: 2,
        };
        let letters = Letters {
            group: "g".into(),
            topic: "t".into(),
            partition: 4,
            ranges: vec![range],
            originals: originals.clone(),
            is_compacted: false,
        };
        let batch = letters.build(1000, TimestampMs(0));
        let end = batch.offsets.last().unwrap().next();
        (BatchContents::read(&batch.bytes).unwrap(), end.0)
    };
    let (batch, end) = letters(1);
    let letter = batch.records().next().unwrap().unwrap();
    assert_eq!((letter.value, end), (Some(&b"small"[..]), 2));
    let values = letter
        .headers
        .iter()
        .map(|(_, it)| str::from_utf8(it.unwrap()).unwrap());
    assert!(values.eq(["t", "4", "1", "g", "2", "Offset rejected by client."]));
    let (batch, end) = letters(2);
    assert_eq!(
        (batch.records().next().unwrap().unwrap().value, end),
        (None, 3)
    );
}

/// The dead letters for offsets 1 to 3.
fn three_letters(originals: [Vec<u8>; 2]) -> LetterBatch {
    let letters = Letters {
        group: "g".into(),
        topic: "t".into(),
        partition: 0,
        ranges: vec![Archiving {
            offsets: Offset(1)..Offset(4),
            cause: Cause::Rejected,
            delivery_count: 1,
        }],
        originals: originals.concat().into(),
        is_compacted: false,
    };
    letters.build(10_000, TimestampMs(0))
}

/// Each letter's offset, and whether it has a copy.
fn copies(batch: &LetterBatch) -> Vec<(i64, bool)> {
    let contents = BatchContents::read(&batch.bytes).unwrap();
    let mut found = Vec::new();
    for (index, letter) in contents.records().enumerate() {
        let (letter, offset) = (letter.unwrap(), batch.offsets[index].0);
        let (name, value) = letter.headers.iter().nth(2).unwrap();
        assert_eq!(name, b"__dlq.errors.offset");
        assert_eq!(value, Some(offset.to_string().as_bytes()));
        found.push((offset, letter.value.is_some()));
    }
    found
}

#[test]
fn refused_letters_are_halved_and_a_single_one_loses_its_copy() {
    let batch = three_letters([batch_at(0, 1, b"a"), batch_at(2, 1, b"b")]);
    let halves = batch.fallbacks(TimestampMs(0));
    assert_eq!(copies(&halves[0]), [(1, true), (2, true)]);
    assert_eq!(copies(&halves[1]), [(3, true)]);
    let bare = halves[1].fallbacks(TimestampMs(0)).remove(0);
    assert_eq!(copies(&bare), [(3, false)]);
    assert_eq!(bare.uncopied, [Offset(3)]);
    assert!(bare.fallbacks(TimestampMs(0)).is_empty());
}

#[test]
fn a_letter_for_a_compacted_topic_has_a_key_and_is_no_tombstone() {
    let letter = |value: &[u8]| {
        let letters = Letters {
            group: "g".into(),
            topic: "t".into(),
            partition: 4,
            ranges: vec![Archiving {
                offsets: Offset(1)..Offset(2),
                cause: Cause::Rejected,
                delivery_count: 1,
            }],
            originals: batch_at(0, 1, value).into(),
            is_compacted: true,
        };
        letters.build(1000, TimestampMs(0))
    };
    let (copied, too_large) = (letter(b"a"), letter(&[0; 2000]));
    assert!(copied.uncopied.is_empty());
    for bare in [copied.fallbacks(TimestampMs(7)).remove(0), too_large] {
        let contents = BatchContents::read(&bare.bytes).unwrap();
        let record = contents.records().next().unwrap().unwrap();
        assert_eq!(record.key, Some(&b"t:4:1:g"[..]));
        assert_eq!(record.value, Some(&b""[..]));
        assert_eq!(bare.uncopied, [Offset(1)]);
        assert!(bare.fallbacks(TimestampMs(9)).is_empty());
    }
}

#[test]
fn a_damaged_batch_costs_later_letters_no_copy() {
    let mut damaged = batch_at(0, 1, b"a");
    *damaged.last_mut().unwrap() ^= 1;
    let batch = three_letters([damaged, batch_at(2, 1, b"b")]);
    assert_eq!(copies(&batch), [(1, false), (2, true), (3, true)]);
}

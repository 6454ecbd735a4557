//! Compacts one batch, as Kafka's log cleaner does (KIP-534 for tombstones).
//!
//! A batch keeps its first and last offsets and its producer's sequence numbers, however few records remain. Those keep
//! their offsets and timestamps.

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};

use super::batch::{self, BatchHeader, Compression};
use super::builder::{BatchBuilder, put_record};
use super::compression::{DECOMPRESSED_BYTES_MAX, compress_sized};
use super::contents::{BatchContents, ContentsError, RecordContents};
use ringmain_base::limits::BATCH_HEADER_BYTES;
use ringmain_base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};

/// When tombstones and transaction markers expire: `delete.retention.ms` after the compaction that first saw them,
/// which stores that time in the batch as its delete horizon.
#[derive(Debug, Clone, Copy)]
pub struct Markers {
    pub now: TimestampMs,
    pub retention_ms: i64,
}

/// The result of compacting a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remains {
    All,
    /// The rewritten batch.
    Some(Bytes),
    Nothing,
}

/// A batch whose decompressed records reach this many bytes is not compacted. Produce accepts less.
pub const RECORDS_BYTES_MAX: u64 = DECOMPRESSED_BYTES_MAX;

/// Records per call of `wanted`.
pub(crate) const RECORDS_AT_A_TIME: usize = 256;

/// Removes the records that `wanted` rejects, and expired tombstones. `wanted` gets a chunk of records, and returns a
/// flag for each. If no record remains and `is_needed`, the header is retained. The batch's CRC must be valid.
///
/// # Errors
/// The records are unreadable, or exceed [`RECORDS_BYTES_MAX`].
pub fn compact(
    batch: &[u8],
    markers: Markers,
    is_needed: bool,
    wanted: impl FnMut(&[RecordContents<'_>]) -> Vec<bool>,
) -> Result<Remains, ContentsError> {
    let contents = BatchContents::read_without_crc_check(batch, RECORDS_BYTES_MAX)?;
    compact_contents(batch, &contents, Some(markers), is_needed, wanted)
}

/// [`compact`] for a batch that is decompressed already. Without `markers`, no tombstone expires.
pub fn compact_contents(
    batch: &[u8],
    contents: &BatchContents<Cow<'_, [u8]>>,
    markers: Option<Markers>,
    is_needed: bool,
    mut wanted: impl FnMut(&[RecordContents<'_>]) -> Vec<bool>,
) -> Result<Remains, ContentsError> {
    let header = &contents.header;
    let has_horizon = header.attributes.has_delete_horizon();
    let have_tombstones_expired =
        has_horizon && markers.is_some_and(|markers| header.base_timestamp <= markers.now);
    let (mut kept, mut kept_count, mut needs_delete_horizon) = (Vec::new(), 0, false);
    let mut records = contents.records();
    loop {
        let some = records.by_ref().take(RECORDS_AT_A_TIME);
        let some: Vec<_> = some.collect::<Result<_, _>>()?;
        if some.is_empty() {
            break;
        }
        for (record, is_wanted) in some.iter().zip(wanted(&some)) {
            let is_tombstone = record.value.is_none();
            let is_kept = is_wanted && !(is_tombstone && have_tombstones_expired);
            kept.push(is_kept);
            kept_count += i32::from(is_kept);
            needs_delete_horizon |= is_kept && is_tombstone && !has_horizon;
        }
    }
    if kept_count == 0 {
        return Ok(match is_needed {
            true if header.record_count == 0 => Remains::All,
            true => Remains::Some(emptied(batch)),
            false => Remains::Nothing,
        });
    }
    let new_horizon = markers
        .filter(|_| needs_delete_horizon)
        .map(|markers| TimestampMs(markers.now.0.saturating_add(markers.retention_ms)));
    if kept_count == header.record_count && new_horizon.is_none() {
        return Ok(Remains::All);
    }
    let horizon = new_horizon.or(has_horizon.then_some(header.base_timestamp));
    let kept = contents.records().zip(kept).filter(|(_, is_kept)| *is_kept);
    with_records(batch, header, horizon, kept.map(|(record, _)| record)).map(Remains::Some)
}

/// Compacts the marker of a transaction that has no records left in the log. It is removed `delete.retention.ms` after
/// that was first detected, unless `is_needed`.
pub fn compact_marker(
    batch: &[u8],
    markers: Markers,
    is_needed: bool,
) -> Result<Remains, ContentsError> {
    let contents = BatchContents::read_without_crc_check(batch, RECORDS_BYTES_MAX)?;
    let header = &contents.header;
    let is_over = header.attributes.has_delete_horizon() && header.base_timestamp <= markers.now;
    if is_over || header.record_count == 0 {
        return Ok(match is_needed {
            true => Remains::All,
            false => Remains::Nothing,
        });
    }
    if header.attributes.has_delete_horizon() {
        return Ok(Remains::All);
    }
    let horizon = markers.now.0.saturating_add(markers.retention_ms);
    let records = contents.records();
    with_records(batch, header, Some(TimestampMs(horizon)), records).map(Remains::Some)
}

/// Rebuilds the batch with these records and this delete horizon.
fn with_records<'a>(
    batch: &[u8],
    header: &BatchHeader,
    horizon: Option<TimestampMs>,
    kept: impl Iterator<Item = Result<RecordContents<'a>, ContentsError>>,
) -> Result<Bytes, ContentsError> {
    let base_timestamp = horizon.unwrap_or(header.base_timestamp);
    let (mut records, mut record) = (BytesMut::new(), BytesMut::new());
    let (mut max_timestamp, mut count) = (TimestampMs::NONE, 0);
    for one in kept {
        let one = one?;
        let timestamp_delta = one.timestamp.0.wrapping_sub(base_timestamp.0);
        let offset_delta = (one.offset.0 - header.base_offset.0) as i32;
        put_record(
            &mut records,
            &mut record,
            (timestamp_delta, offset_delta),
            (one.key, one.value),
            one.headers.iter(),
        );
        count += 1;
        max_timestamp = max_timestamp.max(one.timestamp);
    }
    let compression = header.attributes.compression().unwrap_or(Compression::None);
    let packed = compress_sized(compression, None, &records[..], Some(records.len() as u64))?;
    let mut head = BytesMut::from(&batch[..BATCH_HEADER_BYTES]);
    batch::set_records(
        &mut head,
        count,
        base_timestamp,
        max_timestamp,
        horizon.is_some(),
    );
    Ok(batch::with_records(&head, compression, &packed).freeze())
}

/// Returns an empty batch without a producer, which covers offsets that compaction has removed.
pub fn gap_filler(base_offset: Offset, last_offset_delta: i32, epoch: LeaderEpoch) -> Bytes {
    filler(base_offset, last_offset_delta, epoch, -1)
}

/// The base sequence of a filler that stands for a missing segment. Only followers get one, and they do not store it.
pub const MISSING_SEQUENCE: i32 = -2;

/// Returns an empty batch without a producer, with the given base sequence.
pub fn filler(
    base_offset: Offset,
    last_offset_delta: i32,
    epoch: LeaderEpoch,
    sequence: i32,
) -> Bytes {
    const LAST_OFFSET_DELTA_AT: usize = 23;
    let builder = BatchBuilder::new(TimestampMs::NONE);
    let builder = builder.producer(ProducerId::NONE, ProducerEpoch::NONE, sequence);
    let mut head = BytesMut::from(builder.build(Compression::None));
    batch::assign(&mut head, base_offset, epoch);
    head[LAST_OFFSET_DELTA_AT..][..4].copy_from_slice(&last_offset_delta.to_be_bytes());
    emptied(&head)
}

/// Returns only the header, with the offsets and the producer's last sequence number but no timestamp.
fn emptied(batch: &[u8]) -> Bytes {
    let mut head = BytesMut::from(&batch[..BATCH_HEADER_BYTES]);
    batch::set_records(&mut head, 0, TimestampMs::NONE, TimestampMs::NONE, false);
    batch::with_records(&head, Compression::None, &[]).freeze()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::builder::BatchBuilder;
    use crate::marker::{EndMarker, TransactionResult};
    use ringmain_base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, ProducerSession};

    const NOW: TimestampMs = TimestampMs(5_000);
    const MARKERS: Markers = Markers {
        now: NOW,
        retention_ms: 100,
    };

    /// Keys a, b, c at offsets 40, 41, 42; b is a tombstone.
    fn batch(compression: Compression) -> Bytes {
        let mut builder =
            BatchBuilder::new(TimestampMs(1000)).producer(ProducerId(9), ProducerEpoch(1), 7);
        builder.push(TimestampMs(1003), Some(b"a"), Some(b"1"), &[("h", None)]);
        builder.push(TimestampMs(1001), Some(b"b"), None, &[]);
        builder.push(TimestampMs(1002), Some(b"c"), Some(b"3"), &[]);
        let mut batch = builder.build(compression).to_vec();
        batch::assign(&mut batch, Offset(40), LeaderEpoch(3));
        batch.into()
    }

    fn without(key: &'static [u8]) -> impl FnMut(&[RecordContents<'_>]) -> Vec<bool> {
        move |records| records.iter().map(|it| it.key != Some(key)).collect()
    }

    fn some(remains: Result<Remains, ContentsError>) -> Bytes {
        match remains {
            Ok(Remains::Some(batch)) => batch,
            other => panic!("{other:?}"),
        }
    }

    type Row = (i64, i64, Vec<u8>, Option<Vec<u8>>);

    fn rows(batch: &Bytes) -> Vec<Row> {
        let contents = BatchContents::read(batch).unwrap();
        let rows = contents.records().map(|record| {
            let record = record.unwrap();
            let value = record.value.map(<[u8]>::to_vec);
            (
                record.offset.0,
                record.timestamp.0,
                record.key.unwrap().to_vec(),
                value,
            )
        });
        rows.collect()
    }

    #[test]
    fn retained_records_keep_their_offsets_and_timestamps_in_each_compression() {
        for compression in Compression::ALL {
            let left = some(compact(&batch(compression), MARKERS, false, without(b"a")));
            let wanted = [
                (41, 1001, b"b".to_vec(), None),
                (42, 1002, b"c".to_vec(), Some(b"3".to_vec())),
            ];
            assert_eq!(rows(&left), wanted, "{compression:?}");
            let header = BatchHeader::parse_checked(&left).unwrap();
            assert_eq!(header.base_offset, Offset(40));
            assert_eq!(header.last_offset(), Offset(42));
            assert_eq!((header.base_sequence, header.last_sequence()), (7, 9));
            assert_eq!(header.max_timestamp, TimestampMs(1002));
            assert_eq!(header.attributes.compression(), Some(compression));
        }
    }

    #[test]
    fn a_timestamp_far_from_the_delete_horizon_is_kept() {
        let mut builder = BatchBuilder::new(NOW);
        builder.push(TimestampMs(i64::MIN), Some(b"a"), None, &[]);
        let batch = builder.build(Compression::None);
        let left = some(compact(&batch, MARKERS, false, without(b"b")));
        assert_eq!(rows(&left), [(0, i64::MIN, b"a".to_vec(), None)]);
    }

    #[test]
    fn a_tombstone_is_removed_at_its_delete_horizon_and_not_before() {
        let all = |records: &[RecordContents<'_>]| vec![true; records.len()];
        let noted = some(compact(&batch(Compression::None), MARKERS, false, all));
        assert_eq!(rows(&noted), rows(&batch(Compression::None)));
        assert_eq!(
            BatchHeader::parse(&noted).unwrap().base_timestamp,
            TimestampMs(5_100)
        );
        for (now, is_there) in [(5_099, true), (5_100, false)] {
            let markers = Markers {
                now: TimestampMs(now),
                ..MARKERS
            };
            match compact(&noted, markers, false, all).unwrap() {
                Remains::All => assert!(is_there, "at {now}"),
                Remains::Some(left) => {
                    assert!(!is_there, "at {now}");
                    let offsets: Vec<i64> = rows(&left).iter().map(|row| row.0).collect();
                    assert_eq!(offsets, [40, 42]);
                }
                Remains::Nothing => panic!("two records have values"),
            }
        }
    }

    #[test]
    fn a_marker_of_an_empty_transaction_expires_like_a_tombstone() {
        let marker = EndMarker {
            producer: ProducerSession {
                id: ProducerId(9),
                epoch: ProducerEpoch(1),
            },
            result: TransactionResult::Abort,
            coordinator_epoch: 3,
        };
        let batch = marker.encode(TimestampMs(1_000)).freeze();
        let noted = some(compact_marker(&batch, MARKERS, false));
        assert_eq!(EndMarker::decode(&noted).unwrap(), Some(marker));
        assert_eq!(
            BatchHeader::parse(&noted).unwrap().max_timestamp,
            TimestampMs(1_000)
        );
        for (now, is_needed, left) in [
            (5_099, false, Remains::All),
            (5_100, false, Remains::Nothing),
            (5_100, true, Remains::All),
        ] {
            let markers = Markers {
                now: TimestampMs(now),
                ..MARKERS
            };
            let remains = compact_marker(&noted, markers, is_needed).unwrap();
            assert_eq!(remains, left, "at {now}");
        }
    }

    #[test]
    fn an_empty_batch_keeps_its_header_if_needed() {
        let nothing = |records: &[RecordContents<'_>]| vec![false; records.len()];
        let batch = batch(Compression::Zstd);
        assert_eq!(
            compact(&batch, MARKERS, false, nothing).unwrap(),
            Remains::Nothing
        );
        let empty = some(compact(&batch, MARKERS, true, nothing));
        let header = BatchHeader::parse_checked(&empty).unwrap();
        assert_eq!((empty.len(), header.record_count), (BATCH_HEADER_BYTES, 0));
        assert_eq!(header.last_offset(), Offset(42));
        assert_eq!(header.last_sequence(), 9);
        // Compacting again changes nothing.
        assert_eq!(
            compact(&empty, MARKERS, true, nothing).unwrap(),
            Remains::All
        );
        assert_eq!(
            compact(&empty, MARKERS, false, nothing).unwrap(),
            Remains::Nothing
        );
    }
}

//! The formats of objects. A manifest and a `.meta` object are a magic, a version and a CRC-32C, and then the struct in
//! postcard's encoding. So a change of their fields needs a new magic.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::keys::{Place, Stamp};
use ringmain_base::compact::{CollectCompact, SortCompact};
use ringmain_base::limits::BATCH_HEADER_BYTES;
use ringmain_base::{LeaderEpoch, Offset, ProducerId};
use ringmain_storage::framing::{frame, unframe};
use ringmain_storage::{AbortedTransaction, BatchFault, BatchView};

const MANIFEST_MAGIC: &[u8; 4] = b"RMTM";
const META_MAGIC: &[u8; 4] = b"RMTI";
/// The bytes of a batch up to the end of its CRC, which covers all others.
const UNCOVERED_BYTES: usize = 21;

/// All objects of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub stamp: Stamp,
    /// The log start when it was written.
    pub start: Offset,
    pub end: Offset,
    /// The leader epoch of the record before `end`.
    pub end_epoch: LeaderEpoch,
    /// Contiguous, from the one that contains `start` up to `end`.
    pub objects: Vec<Object>,
    /// Where each leader epoch begins.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

/// A `.log` object with its `.meta` object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    pub stamp: Stamp,
    pub base: Offset,
    pub end: Offset,
    pub end_epoch: LeaderEpoch,
    pub bytes: u64,
    pub max_timestamp: i64,
    /// What `retention.ms` counts from. Records without a timestamp count from their upload.
    pub aged_from: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    pub stamp: Stamp,
    pub ranges: Vec<BatchRange>,
    /// The producer, first offset and transaction marker offset of each aborted transaction that overlaps the object,
    /// ordered by marker offset.
    pub aborted: Vec<(ProducerId, Offset, Offset)>,
    /// A producer snapshot at the object's end. It has no transactions, since all of them are decided.
    pub producers: Vec<u8>,
}

/// Whole batches: the most that one request reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchRange {
    pub position: u64,
    pub bytes: u64,
    /// The offset after its last record.
    pub end: Offset,
    pub max_timestamp: i64,
    /// The CRC-32C of the header bytes that the batches' own CRCs do not cover, and of those CRCs.
    pub(crate) checksum: u32,
}

fn encode(magic: &[u8; 4], value: &impl Serialize) -> Bytes {
    let body = postcard::to_stdvec(value).expect("plain structs go to memory");
    frame(magic, &body).into()
}

fn decode<T: DeserializeOwned>(magic: &[u8; 4], bytes: &[u8]) -> Result<T, String> {
    postcard::from_bytes(unframe(magic, bytes)?).map_err(|error| error.to_string())
}

fn check_stamp(found: Stamp, expected: Stamp) -> Result<(), String> {
    match found == expected {
        true => Ok(()),
        false => Err(format!("it has the contents of {found}")),
    }
}

impl Manifest {
    pub fn encode(&self) -> Bytes {
        encode(MANIFEST_MAGIC, self)
    }

    pub fn decode(bytes: &[u8], stamp: Stamp) -> Result<Self, String> {
        let it: Self = decode(MANIFEST_MAGIC, bytes)?;
        check_stamp(it.stamp, stamp)?;
        let mut next = it.objects.first().map_or(it.start, |first| first.base);
        let mut is_contiguous = (Offset::ZERO..=it.start).contains(&next) && it.start <= it.end;
        for object in &it.objects {
            is_contiguous &= object.base == next && object.base < object.end;
            next = object.end;
        }
        match is_contiguous && next == it.end {
            true => Ok(it),
            false => Err("its objects are not contiguous".to_owned()),
        }
    }

    /// The objects, starting with the one that contains `offset`.
    pub fn objects_from(&self, offset: Offset) -> &[Object] {
        &self.objects[self.objects.partition_point(|it| it.end <= offset)..]
    }

    pub fn bytes(&self) -> u64 {
        let sizes = self.objects.iter().map(|it| it.bytes);
        sizes.fold(0, u64::saturating_add)
    }

    /// The latest [`Object::aged_from`].
    pub fn aged_from(&self) -> i64 {
        let times = self.objects.iter().map(|it| it.aged_from);
        times.max().unwrap_or(-1)
    }

    /// Its own key and those of its objects.
    pub fn keys(&self, place: &Place) -> BTreeSet<String> {
        let objects = self.objects.iter();
        let objects = objects.flat_map(|it| [place.log_key(it), place.meta_key(it)]);
        objects
            .chain([place.manifest_key(self.stamp)])
            .collect_compact()
    }
}

impl Object {
    /// A placeholder that has only the fields needed to build the object's keys.
    pub fn empty_at(stamp: Stamp, base: Offset) -> Self {
        Self {
            stamp,
            base,
            end: base,
            end_epoch: LeaderEpoch::UNKNOWN,
            bytes: 0,
            max_timestamp: -1,
            aged_from: -1,
        }
    }
}

impl Meta {
    pub fn encode(&self) -> Bytes {
        encode(META_MAGIC, self)
    }

    pub fn decode(bytes: &[u8], stamp: Stamp) -> Result<Self, String> {
        let it: Self = decode(META_MAGIC, bytes)?;
        check_stamp(it.stamp, stamp).map(|()| it)
    }

    /// The position of the first range with a record at or after `offset`.
    pub fn range_at(&self, offset: Offset) -> usize {
        self.ranges.partition_point(|it| it.end <= offset)
    }

    /// The aborted transactions with records at or after `from` and before `until`, ordered by first offset.
    pub fn aborted_within(&self, from: Offset, until: Offset) -> Vec<AbortedTransaction> {
        let first = self.aborted.partition_point(|it| it.2 < from);
        let overlapping = self.aborted[first..].iter().filter(|it| it.1 < until);
        let mut found: Vec<_> = overlapping
            .map(
                |&(producer_id, first_offset, last_offset)| AbortedTransaction {
                    producer_id,
                    first_offset,
                    last_offset,
                    last_stable_offset: Offset::UNKNOWN,
                },
            )
            .collect();
        found.sort_compact_by_key(|it| it.first_offset);
        found
    }

    /// Indexes the next batch of the object, in a new range if the last one would exceed `range_bytes_max`.
    pub fn add(&mut self, batch: &BatchView<'_>, range_bytes_max: u64) {
        let (len, last) = (batch.len() as u64, self.ranges.last().copied());
        if last.is_none_or(|it| it.bytes + len > range_bytes_max) {
            self.ranges.push(BatchRange {
                position: last.map_or(0, |it| it.position + it.bytes),
                bytes: 0,
                end: Offset::ZERO,
                max_timestamp: -1,
                checksum: 0,
            });
        }
        if let Some(range) = self.ranges.last_mut() {
            range.bytes += len;
            range.end = batch.last_offset().next();
            range.max_timestamp = range.max_timestamp.max(batch.max_timestamp().0);
            range.checksum = with_header(range.checksum, batch);
        }
    }
}

/// A batch's base offset, length, leader epoch and CRC.
pub type Fingerprint = [u8; UNCOVERED_BYTES];

pub fn fingerprint(batch: &BatchView<'_>) -> Fingerprint {
    std::array::from_fn(|at| batch.bytes()[at])
}

fn with_header(checksum: u32, batch: &BatchView<'_>) -> u32 {
    crc32c::crc32c_append(checksum, &batch.bytes()[..UNCOVERED_BYTES])
}

impl BatchRange {
    pub fn span(&self) -> std::ops::Range<u64> {
        self.position..self.position.saturating_add(self.bytes)
    }
}

/// The start of a batch in a [`BatchRange`], with the state that a read from there needs. A greater cursor saves more
/// work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor {
    /// The byte position in the object.
    pub position: u64,
    /// The offset after the preceding batches.
    pub offset: Offset,
    /// A shorter read yields no batch; 0 if that is not known.
    pub needed_bytes: u64,
    /// [`BatchRange::checksum`] of the earlier batches.
    checksum: u32,
}

impl Cursor {
    pub fn first(range: &BatchRange, offset: Offset) -> Self {
        Self {
            position: range.position,
            offset,
            needed_bytes: 0,
            checksum: 0,
        }
    }

    /// The end position of a read from this cursor that should include about `bytes` from `offset` on. If all batches
    /// have one size, the read ends after a batch header, which gives the size of the next read.
    pub(crate) fn part_end(&self, range: &BatchRange, offset: Offset, bytes: u64) -> u64 {
        let rest_bytes = range.span().end - self.position;
        let distance = |to: Offset| to.0.abs_diff(self.offset.0) as f64;
        let skipped_bytes = (rest_bytes as f64 * distance(offset) / distance(range.end)) as u64;
        let unit = self.needed_bytes.max(1);
        let bytes = (bytes / unit).max(1) * unit + BATCH_HEADER_BYTES as u64;
        self.position + skipped_bytes.saturating_add(bytes).min(rest_bytes)
    }
}

/// The verified contents of a [`BatchRange`], or of a part of one.
#[derive(Debug)]
pub struct Batches {
    bytes: Bytes,
    start: Cursor,
    /// The offset, the position in `bytes` and the checksum after each batch.
    ends: Vec<(Offset, usize, u32)>,
    end: Cursor,
}

impl Batches {
    pub fn decode(bytes: Bytes, range: &BatchRange) -> Result<Self, String> {
        let start = Cursor::first(range, Offset::ZERO);
        Self::decode_part(bytes, range, start, range.span().end, &[])
    }

    /// Decodes the bytes from `start` to the position `until`. A batch's CRC omits its base offset and leader epoch,
    /// and the range's checksum can be compared only at its end. So before the end, a batch is accepted only if it
    /// continues the offsets, in the epoch that `epochs` gives it. Any other batch requires the rest of the range.
    pub(crate) fn decode_part(
        bytes: Bytes,
        range: &BatchRange,
        start: Cursor,
        until: u64,
        epochs: &[(LeaderEpoch, Offset)],
    ) -> Result<Self, String> {
        let is_partial = until < range.span().end;
        let (mut ends, mut length, mut end) = (Vec::new(), 0, start);
        while length < bytes.len() {
            let batch = match BatchView::whole(&bytes[length..]) {
                Ok(batch) => batch,
                Err(BatchFault::Truncated { missing }) if is_partial => {
                    end.needed_bytes = (bytes.len() - length) as u64 + missing;
                    break;
                }
                Err(fault) => return Err(format!("at byte {}: {fault}", end.position)),
            };
            if is_partial && !continues(&batch, end.offset..range.end, epochs) {
                end.needed_bytes = range.span().end.saturating_sub(end.position);
                break;
            }
            length += batch.len();
            end = Cursor {
                position: start.position.saturating_add(length as u64),
                offset: batch.last_offset().next(),
                needed_bytes: 0,
                checksum: with_header(end.checksum, &batch),
            };
            ends.push((end.offset, length, end.checksum));
        }
        let is_intact = is_partial || (end.checksum, end.offset) == (range.checksum, range.end);
        if !is_intact || bytes.len() as u64 != until - start.position {
            let at = range.position;
            return Err(format!(
                "the batches from byte {at} on are not those that were uploaded"
            ));
        }
        if !is_partial {
            // The end cursor is the beginning of the next range.
            end.checksum = 0;
        }
        ends.shrink_to_fit();
        Ok(Self {
            bytes,
            start,
            ends,
            end,
        })
    }

    /// `offset` must be within the range of these batches.
    pub fn contains(&self, offset: Offset) -> bool {
        (self.start.offset..self.end.offset).contains(&offset)
    }

    pub fn end(&self) -> Cursor {
        self.end
    }

    /// The bytes after the last batch, which are not verified.
    pub(crate) fn remainder(&self) -> &[u8] {
        &self.bytes[self.ends.last().map_or(0, |it| it.1)..]
    }

    /// At the batch that contains `offset`, or at the end.
    pub(crate) fn cursor_at(&self, offset: Offset) -> Cursor {
        let (earlier, later) = self
            .ends
            .split_at(self.ends.partition_point(|it| it.0 <= offset));
        match (earlier.last(), later.first()) {
            (_, None) => self.end,
            (None, _) => self.start,
            (Some(&(offset, length, checksum)), Some(next)) => Cursor {
                position: self.start.position + length as u64,
                offset,
                needed_bytes: (next.1 - length) as u64,
                checksum,
            },
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(&self.ends[..])
    }

    /// Returns whole batches, starting with the one that contains `from`, and the offset after them. They end at or
    /// below `until`, and fit in `bytes_max` unless `at_least_one` allows a larger first batch.
    pub(crate) fn select(
        &self,
        (from, until): (Offset, Offset),
        bytes_max: usize,
        at_least_one: bool,
    ) -> (&[u8], Offset) {
        let first = self.ends.partition_point(|it| it.0 <= from);
        let start = first.checked_sub(1).map_or(0, |it| self.ends[it].1);
        let rest = &self.ends[first..];
        let visible = &rest[..rest.partition_point(|it| it.0 <= until)];
        let fitting = visible.partition_point(|it| it.1 - start <= bytes_max);
        let count = fitting.max(usize::from(at_least_one)).min(visible.len());
        match visible[..count].last() {
            Some(&(end, position, _)) => (&self.bytes[start..position], end),
            None => (&[], from),
        }
    }

    /// Starts with the batch that contains `from`.
    pub fn iter_from(&self, from: Offset) -> impl Iterator<Item = BatchView<'_>> {
        let first = self.ends.partition_point(|it| it.0 <= from);
        (first..self.ends.len()).filter_map(|index| {
            let start = index.checked_sub(1).map_or(0, |it| self.ends[it].1);
            BatchView::header(&self.bytes[start..self.ends[index].1]).ok()
        })
    }
}

/// Whether the batch starts at the start of `offsets`, ends before their end, and has the expected leader epoch.
fn continues(
    batch: &BatchView<'_>,
    offsets: std::ops::Range<Offset>,
    epochs: &[(LeaderEpoch, Offset)],
) -> bool {
    let later = epochs.partition_point(|it| it.1 <= offsets.start);
    let epoch = epochs.get(later.saturating_sub(1)).map(|it| it.0);
    (batch.base_offset(), Some(batch.leader_epoch())) == (offsets.start, epoch)
        && batch.last_offset().next() < offsets.end
}

//! The formats of objects. A manifest and a `.meta` object are a magic, a version and a CRC-32C, and then the struct in
//! postcard's encoding. So a change of their fields needs a new magic.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::keys::{Place, Stamp};
use crate::base::compact::{CollectCompact, SortCompact};
use crate::base::{LeaderEpoch, Offset, ProducerId};
use crate::storage::framing::{frame, unframe};
use crate::storage::{AbortedTransaction, BatchView};

const MANIFEST_MAGIC: &[u8; 4] = b"RMTM";
const META_MAGIC: &[u8; 4] = b"RMTI";
/// The bytes of a batch up to the end of its CRC, which covers all others.
const UNCOVERED_BYTES: usize = 21;

/// All objects of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub stamp: Stamp,
    /// The log start when it was written.
    pub start: Offset,
    pub end: Offset,
    /// Of the record before `end`.
    pub end_epoch: LeaderEpoch,
    /// Contiguous, from the one that contains `start` up to `end`.
    pub objects: Vec<Object>,
    /// Where each leader epoch begins.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

/// A `.log` object with its `.meta` object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Object {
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
pub(crate) struct Meta {
    pub stamp: Stamp,
    pub ranges: Vec<BatchRange>,
    /// Producer, first offset and marker of each aborted transaction that overlaps the object, by marker.
    pub aborted: Vec<(ProducerId, Offset, Offset)>,
    /// A producer snapshot at the object's end. It has no transactions, since all of them are decided.
    pub producers: Vec<u8>,
}

/// Whole batches that are read with one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BatchRange {
    pub position: u64,
    pub bytes: u64,
    /// Behind its last record.
    pub end: Offset,
    pub max_timestamp: i64,
    /// The CRC-32C of what the batches' own ones do not cover, and of those.
    pub checksum: u32,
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

    /// From the one that contains `offset` on.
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
    /// Enough for its keys.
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

    /// Those with records at or after `from` and before `until`, by first offset.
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
pub(crate) type Fingerprint = [u8; UNCOVERED_BYTES];

pub(crate) fn fingerprint(batch: &BatchView<'_>) -> Fingerprint {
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

/// The verified contents of a [`BatchRange`].
#[derive(Debug)]
pub(crate) struct Batches {
    bytes: Bytes,
    /// The offset and the position behind each batch.
    ends: Vec<(Offset, usize)>,
}

impl Batches {
    pub fn decode(bytes: Bytes, range: &BatchRange) -> Result<Self, String> {
        let (mut ends, mut position, mut checksum) = (Vec::new(), 0, 0);
        while position < bytes.len() {
            let batch = BatchView::whole(&bytes[position..]).map_err(|fault| {
                let at = range.position.saturating_add(position as u64);
                format!("at byte {at}: {fault}")
            })?;
            checksum = with_header(checksum, &batch);
            position += batch.len();
            ends.push((batch.last_offset().next(), position));
        }
        let end = ends.last().map(|it| it.0);
        if (checksum, bytes.len() as u64, end) != (range.checksum, range.bytes, Some(range.end)) {
            let at = range.position;
            return Err(format!(
                "the batches from byte {at} on are not those that were uploaded"
            ));
        }
        ends.shrink_to_fit();
        Ok(Self { bytes, ends })
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(&self.ends[..])
    }

    /// Whole batches from the one that contains `from`, with the offset behind them. They end at or below `until`, and
    /// within `bytes_max` unless `at_least_one` asks for a larger first one.
    pub fn select(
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
            Some(&(end, position)) => (&self.bytes[start..position], end),
            None => (&[], from),
        }
    }

    /// From the one that contains `from` on.
    pub fn iter_from(&self, from: Offset) -> impl Iterator<Item = BatchView<'_>> {
        let first = self.ends.partition_point(|it| it.0 <= from);
        (first..self.ends.len()).filter_map(|index| {
            let start = index.checked_sub(1).map_or(0, |it| self.ends[it].1);
            BatchView::header(&self.bytes[start..self.ends[index].1]).ok()
        })
    }
}

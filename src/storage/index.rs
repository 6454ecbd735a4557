//! A segment's sparse indexes, in Kafka's format and by Kafka's rules.
//!
//! ```text
//! .index      i32 last offset of a batch, relative to the segment's base; i32 the batch's position
//! .timeindex  i64 greatest timestamp so far; i32 last offset of its batch, relative
//! ```
//! Big-endian. A batch gets an offset entry if more than `index.interval.bytes` lie between it and the previous entry's
//! batch. The time index gets an entry at the same time if the max timestamp has grown, and a final entry when the
//! segment is rolled or closed. Both indexes are derived data, and are rebuilt from the log if damaged.

use std::ops::Range;

use paged::Counts;
use ringmain_base::{Offset, TimestampMs};

pub(crate) mod paged;
pub(crate) mod search;
#[cfg(test)]
mod tests;

pub const OFFSET_ENTRY_BYTES: usize = 8;
pub const TIME_ENTRY_BYTES: usize = 12;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetEntry {
    /// The batch's last offset, relative to the segment's base offset.
    pub relative: i32,
    /// Where the batch begins in the file, in bytes.
    pub position: i32,
}

impl OffsetEntry {
    pub fn read(&[a, b, c, d, e, f, g, h]: &[u8; OFFSET_ENTRY_BYTES]) -> Self {
        Self {
            relative: i32::from_be_bytes([a, b, c, d]),
            position: i32::from_be_bytes([e, f, g, h]),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeEntry {
    pub timestamp: TimestampMs,
    /// The last offset of the batch with that timestamp, relative to the segment's base offset.
    pub relative: i32,
}

impl TimeEntry {
    pub fn read(&[a, b, c, d, e, f, g, h, i, j, k, l]: &[u8; TIME_ENTRY_BYTES]) -> Self {
        Self {
            timestamp: TimestampMs(i64::from_be_bytes([a, b, c, d, e, f, g, h])),
            relative: i32::from_be_bytes([i, j, k, l]),
        }
    }
}

/// What the indexes need to know of a batch.
#[derive(Debug, Clone, Copy)]
pub struct IndexedBatch {
    pub last_offset: Offset,
    pub position: u64,
    pub len: usize,
    pub max_timestamp: TimestampMs,
}

/// Both indexes of one segment, or consecutive entries of them, in memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentIndex {
    base: Offset,
    offsets: Vec<OffsetEntry>,
    times: Vec<TimeEntry>,
    /// The timestamp of the entry before `times`, which is only in the file.
    stored_time: TimestampMs,
    bytes_since_entry: u64,
    /// The greatest timestamp and the last offset of its batch.
    max_timestamp: Option<(TimestampMs, Offset)>,
    /// The timestamp of the first batch, from which the segment's age is measured.
    first_timestamp: Option<TimestampMs>,
}

impl SegmentIndex {
    pub fn new(base: Offset) -> Self {
        Self {
            base,
            offsets: Vec::new(),
            times: Vec::new(),
            stored_time: TimestampMs::NONE,
            bytes_since_entry: 0,
            max_timestamp: None,
            first_timestamp: None,
        }
    }

    /// Indexes the next batch of the segment.
    pub fn note(&mut self, batch: IndexedBatch, interval_bytes: u64) {
        if batch.position == 0 {
            self.first_timestamp = Some(batch.max_timestamp);
        }
        if self
            .max_timestamp
            .is_none_or(|(greatest, _)| batch.max_timestamp > greatest)
        {
            self.max_timestamp = Some((batch.max_timestamp, batch.last_offset));
        }
        if self.bytes_since_entry > interval_bytes
            && let (Some(relative), Ok(position)) = (
                self.relative(batch.last_offset),
                i32::try_from(batch.position),
            )
        {
            self.offsets.push(OffsetEntry { relative, position });
            self.note_time();
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += batch.len as u64;
    }

    /// Adds the greatest timestamp so far to the time index, as rolling and closing do.
    pub(crate) fn note_time(&mut self) {
        let Some((timestamp, offset)) = self.max_timestamp else {
            return;
        };
        let last = self
            .times
            .last()
            .map_or(self.stored_time, |entry| entry.timestamp);
        if timestamp > last
            && let Some(relative) = self.relative(offset)
        {
            self.times.push(TimeEntry {
                timestamp,
                relative,
            });
        }
    }

    fn relative(&self, offset: Offset) -> Option<i32> {
        i32::try_from(offset.0.checked_sub(self.base.0)?).ok()
    }

    /// Where to start looking for `offset`: the start of a batch at or before it, in bytes.
    pub fn position_at_or_before(&self, offset: Offset) -> u64 {
        let relative = offset.0.saturating_sub(self.base.0);
        let after = self
            .offsets
            .partition_point(|entry| i64::from(entry.relative) <= relative);
        after
            .checked_sub(1)
            .map_or(0, |at| self.offsets[at].position as u64)
    }

    /// The greatest timestamp and the last offset of the batch that holds it.
    pub fn max_timestamp(&self) -> Option<(TimestampMs, Offset)> {
        self.max_timestamp
    }

    pub(crate) fn first_timestamp(&self) -> Option<TimestampMs> {
        self.first_timestamp
    }

    /// Set when a segment is loaded without a scan of its first batch.
    pub(crate) fn set_first_timestamp(&mut self, timestamp: TimestampMs) {
        self.first_timestamp = Some(timestamp);
    }

    pub(crate) fn counts(&self) -> Counts {
        Counts {
            offsets: self.offsets.len(),
            times: self.times.len(),
        }
    }

    /// Memory that the entries take.
    pub(crate) fn entry_bytes(&self) -> usize {
        self.offsets.capacity() * size_of::<OffsetEntry>()
            + self.times.capacity() * size_of::<TimeEntry>()
    }

    /// Whether over half of the offset entries are of batches before `position`.
    pub(crate) fn is_mostly_below(&self, position: u64) -> bool {
        let middle = self.offsets.get(self.offsets.len() / 2);
        middle.is_some_and(|entry| (entry.position as u64) < position)
    }

    /// Whether a scan from the last entry of `earlier` has found that entry again, with no time entry missing before
    /// it.
    pub(crate) fn continues(&self, earlier: &Self) -> bool {
        let last = earlier.offsets.last().map_or(-1, |entry| entry.relative);
        let next_time = self.times.get(earlier.times.len());
        self.offsets.starts_with(&earlier.offsets) && next_time.is_none_or(|it| it.relative > last)
    }

    pub(crate) fn keep_times(&mut self, kept: Range<usize>) {
        self.times.truncate(kept.end);
        self.times.drain(..kept.start);
    }

    /// Removes the entries of batches at or after `position`, which must be the start of a batch. Also forgets the
    /// batches between the last remaining entry and `position`; a scan from [`last_position`](Self::last_position)
    /// restores them.
    pub(crate) fn cut(&mut self, position: u64) {
        self.offsets
            .retain(|entry| (entry.position as u64) < position);
        let last = self.offsets.last().map_or(-1, |entry| entry.relative);
        self.times.retain(|entry| entry.relative <= last);
        self.forget_after_last_entry();
    }

    /// Removes the last entry and restores the state from just before its batch was indexed, so that a scan from that
    /// batch adds the entry again. Returns the batch's position.
    pub(crate) fn rewind_to_last_entry(&mut self, interval_bytes: u64) -> u64 {
        let Some(entry) = self.offsets.pop() else {
            self.times.clear();
            self.max_timestamp = None;
            self.bytes_since_entry = 0;
            return 0;
        };
        // The max timestamp may belong to an earlier batch. So the time entry that was added with this entry stays, and
        // indexing the batch again adds no other.
        self.times.retain(|time| time.relative <= entry.relative);
        self.forget_after_last_entry();
        // Enough for the batch at the position to get its entry again.
        self.bytes_since_entry = interval_bytes + 1;
        entry.position as u64
    }

    fn forget_after_last_entry(&mut self) {
        self.max_timestamp = self
            .times
            .last()
            .map(|entry| (entry.timestamp, self.base.plus(i64::from(entry.relative))));
        self.bytes_since_entry = 0;
    }

    /// The `.index` file's bytes, for batches that begin below `position_end`.
    pub(crate) fn encode_offsets(&self, position_end: u64) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.offsets.len() * OFFSET_ENTRY_BYTES);
        for entry in &self.offsets {
            if entry.position as u64 >= position_end {
                break;
            }
            bytes.extend_from_slice(&entry.relative.to_be_bytes());
            bytes.extend_from_slice(&entry.position.to_be_bytes());
        }
        bytes
    }

    /// The `.timeindex` file's bytes, for batches whose last offset is below `offset_end`.
    pub(crate) fn encode_times(&self, offset_end: Offset) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.times.len() * TIME_ENTRY_BYTES);
        for entry in &self.times {
            if self.base.plus(i64::from(entry.relative)) >= offset_end {
                break;
            }
            bytes.extend_from_slice(&entry.timestamp.0.to_be_bytes());
            bytes.extend_from_slice(&entry.relative.to_be_bytes());
        }
        bytes
    }

    /// Reads both files of a segment of `size_bytes` bytes that ends before `end`.
    ///
    /// # Errors
    /// Returns the reason if the files are not valid indexes of such a segment. The caller must rebuild them.
    pub fn decode(
        base: Offset,
        offsets: &[u8],
        times: &[u8],
        size_bytes: u64,
        end: Offset,
    ) -> Result<Self, String> {
        let mut index = Self::new(base);
        index.offsets = decode_offsets(offsets, size_bytes)?;
        index.times = decode_times(times)?;
        let last_relative = [
            index.offsets.last().map(|entry| entry.relative),
            index.times.last().map(|entry| entry.relative),
        ];
        for relative in last_relative.into_iter().flatten() {
            if base.plus(i64::from(relative)) >= end {
                return Err(format!(
                    "it knows offset {} of a segment that ends before {end}",
                    base.plus(i64::from(relative))
                ));
            }
        }
        index.max_timestamp = index
            .times
            .last()
            .map(|entry| (entry.timestamp, base.plus(i64::from(entry.relative))));
        Ok(index)
    }
}

/// The entries of an `.index` file, which must ascend and lie in a segment of `size_bytes`.
pub fn decode_offsets(bytes: &[u8], size_bytes: u64) -> Result<Vec<OffsetEntry>, String> {
    let (entries, rest) = bytes.as_chunks::<OFFSET_ENTRY_BYTES>();
    if !rest.is_empty() {
        return Err(format!("{} bytes are not a multiple of 8", bytes.len()));
    }
    let mut decoded: Vec<OffsetEntry> = Vec::with_capacity(entries.len());
    for entry in entries.iter().map(OffsetEntry::read) {
        let last = decoded.last().copied().unwrap_or(OffsetEntry {
            relative: -1,
            position: 0,
        });
        if entry.relative <= last.relative
            || entry.position <= last.position
            || entry.position as u64 >= size_bytes
        {
            return Err(format!(
                "entry {} (offset +{}, position {}) does not follow",
                decoded.len(),
                entry.relative,
                entry.position
            ));
        }
        decoded.push(entry);
    }
    Ok(decoded)
}

/// The entries of a `.timeindex` file, which must ascend.
pub fn decode_times(bytes: &[u8]) -> Result<Vec<TimeEntry>, String> {
    let (entries, rest) = bytes.as_chunks::<TIME_ENTRY_BYTES>();
    if !rest.is_empty() {
        return Err(format!("{} bytes are not a multiple of 12", bytes.len()));
    }
    let mut decoded: Vec<TimeEntry> = Vec::with_capacity(entries.len());
    for entry in entries.iter().map(TimeEntry::read) {
        let last = decoded.last().copied().unwrap_or(TimeEntry {
            timestamp: TimestampMs::NONE,
            relative: 0,
        });
        if entry.timestamp <= last.timestamp || entry.relative < last.relative {
            return Err(format!(
                "entry {} (timestamp {}, offset +{}) does not follow",
                decoded.len(),
                entry.timestamp,
                entry.relative
            ));
        }
        decoded.push(entry);
    }
    Ok(decoded)
}

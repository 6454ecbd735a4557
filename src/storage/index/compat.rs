//! Released items that the broker no longer uses.

use super::SegmentIndex;
use ringmain_base::{Offset, TimestampMs};

impl SegmentIndex {
    /// The greatest known start of a batch that is above `after` and at most `at_most`, whose last
    /// offset is below `end`.
    #[deprecated(note = "a `Log` reads its indexes by page")]
    pub fn boundary(&self, after: u64, at_most: u64, end: Offset) -> Option<u64> {
        let relative = end.0.saturating_sub(self.base.0);
        let beyond = self.offsets.partition_point(|entry| {
            entry.position as u64 <= at_most && i64::from(entry.relative) < relative
        });
        let position = self.offsets[beyond.checked_sub(1)?].position as u64;
        (position > after).then_some(position)
    }

    /// An offset behind all batches that begin before `position`, where an entry tells one.
    #[deprecated(note = "a `Log` reads its indexes by page")]
    pub fn end_before(&self, position: u64) -> Option<Offset> {
        let next = self
            .offsets
            .partition_point(|entry| (entry.position as u64) < position);
        let entry = self.offsets.get(next)?;
        Some(self.base.plus(i64::from(entry.relative)))
    }

    /// The offset from which to look for the first batch with a timestamp of at least
    /// `timestamp`: every batch before it is older.
    #[deprecated(note = "a `Log` reads its indexes by page")]
    pub fn offset_before_time(&self, timestamp: TimestampMs) -> Offset {
        let after = self
            .times
            .partition_point(|entry| entry.timestamp < timestamp);
        after.checked_sub(1).map_or(self.base, |at| {
            self.base.plus(i64::from(self.times[at].relative))
        })
    }

    /// Whether either index has reached Kafka's limit for the file.
    #[deprecated(note = "a `Log` reads its indexes by page")]
    pub fn is_full(&self, index_bytes_max: usize) -> bool {
        self.counts().is_full(index_bytes_max)
    }

    /// Memory that it takes, in bytes.
    #[deprecated(note = "a `Log` reads its indexes by page")]
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.entry_bytes()
    }
}

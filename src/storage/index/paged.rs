//! The in-memory part of a segment's indexes: the number of entries in the files, and the newer entries.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::{OFFSET_ENTRY_BYTES, SegmentIndex, TIME_ENTRY_BYTES};
use ringmain_base::{Offset, TimestampMs};

/// Numbers of entries in both indexes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub offsets: usize,
    pub times: usize,
}

impl Counts {
    /// Whether either has reached Kafka's limit for the file.
    pub(super) fn is_full(self, index_bytes_max: usize) -> bool {
        self.offsets >= index_bytes_max / OFFSET_ENTRY_BYTES
            || self.times >= (index_bytes_max / TIME_ENTRY_BYTES).saturating_sub(1)
    }
}

/// What is known of the ends of the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ends {
    Sound,
    /// The time index may have lost its last entries.
    Unconfirmed,
    /// The index cannot be used until it is rebuilt.
    Damaged,
}

#[derive(Debug, Clone)]
pub struct PagedIndex {
    /// The entries after the stored ones. Its first and max timestamps are those of the whole segment.
    pub recent: SegmentIndex,
    /// The number of entries at the start of the files. These entries never change under one `id`.
    pub stored: Counts,
    /// Unique in the process. Identifies the cached pages.
    pub id: u64,
    pub ends: Ends,
}

impl PagedIndex {
    /// Creates an index with all entries in memory.
    pub fn new(whole: SegmentIndex) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Self {
            recent: whole,
            stored: Counts::default(),
            id: NEXT_ID.fetch_add(1, Relaxed),
            ends: Ends::Sound,
        }
    }

    pub fn damaged(base: Offset) -> Self {
        Self {
            ends: Ends::Damaged,
            ..Self::new(SegmentIndex::new(base))
        }
    }

    /// Creates the index of a rolled segment that ends before `end`. `last` must have at least the last time entry.
    pub(crate) fn in_files(last: SegmentIndex, stored: Counts, end: Offset) -> Self {
        let ends = match last.max_timestamp {
            // Zeros would look like the entry of a segment with one record.
            Some((time, offset)) if time.0 > 0 && offset.next() == end => Ends::Sound,
            _ => Ends::Unconfirmed,
        };
        let mut index = Self::new(last);
        index.mark_stored(index.recent.counts());
        Self {
            stored,
            ends,
            ..index
        }
    }

    /// Drops the oldest recent entries, which are now in the files.
    pub(crate) fn mark_stored(&mut self, added: Counts) {
        let recent = &mut self.recent;
        if let Some(last) = recent.times[..added.times].last() {
            recent.stored_time = last.timestamp;
        }
        recent.offsets = recent.offsets[added.offsets..].to_vec();
        recent.times = recent.times[added.times..].to_vec();
        self.stored.offsets += added.offsets;
        self.stored.times += added.times;
    }

    /// Whether either index has reached Kafka's limit for the file.
    pub(crate) fn is_full(&self, index_bytes_max: usize) -> bool {
        let all = Counts {
            offsets: self.stored.offsets + self.recent.offsets.len(),
            times: self.stored.times + self.recent.times.len(),
        };
        all.is_full(index_bytes_max)
    }

    /// All entries, given the stored ones.
    pub(crate) fn into_whole(self, mut stored: SegmentIndex) -> SegmentIndex {
        stored.offsets.extend(&self.recent.offsets);
        stored.times.extend(&self.recent.times);
        SegmentIndex {
            offsets: stored.offsets,
            times: stored.times,
            stored_time: TimestampMs::NONE,
            ..self.recent
        }
    }

    /// Returns the replacement for this index. `scanned` covers the first `scanned_bytes` of a segment of `size_bytes`,
    /// which includes all stored entries.
    pub(crate) fn rebuilt(
        &self,
        mut scanned: SegmentIndex,
        scanned_bytes: u64,
        size_bytes: u64,
    ) -> Self {
        if scanned_bytes < size_bytes {
            let recent = &self.recent;
            scanned.note_time();
            let newest = scanned.max_timestamp.map(|(timestamp, _)| timestamp);
            let (offsets, times) = (recent.offsets.iter(), recent.times.iter());
            (scanned.offsets).extend(offsets.filter(|it| it.position as u64 >= scanned_bytes));
            (scanned.times).extend(times.filter(|it| Some(it.timestamp) > newest));
            let newer = recent.max_timestamp.filter(|it| Some(it.0) > newest);
            scanned.max_timestamp = newer.or(scanned.max_timestamp);
            scanned.first_timestamp = recent.first_timestamp;
            scanned.bytes_since_entry = recent.bytes_since_entry;
        }
        Self::new(scanned)
    }
}

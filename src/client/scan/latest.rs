//! Finds the newest records. A fetch only reads forward, so each partition is read in growing windows from its end.
//!
//! Producers choose the timestamps, so timestamps do not show what was written last. A page therefore has the tail of
//! each partition: a guaranteed number of its last records, plus more if their timestamps rank high enough.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::slice;

use super::page::Rank;
use super::{Cursor, Origin, PARTITIONS_PER_ROUND_MAX, Scan, Scanned, Span, Visitor};
use crate::ClientError;
use ringmain_protocol::contents::RecordContents;

/// The ListOffsets timestamp that finds the record with the highest timestamp (KIP-734).
const MAX_TIMESTAMP: i64 = -3;
/// With more partitions than this, their highest timestamps decide which are read.
const UNRANKED_PARTITIONS_MAX: usize = 32;
/// 1/N of a page is divided equally among the partitions.
const GUARANTEED_PART: usize = 3;
const WINDOW_GROWTH: i64 = 8;
/// A window that a limit interrupts is discarded, so it should be a small part of a scan.
const WINDOW_BYTES_MAX: i64 = 8 << 20;

struct Backward {
    /// The unread part of the window.
    span: Span,
    window_start: i64,
    log_start: i64,
    /// An upper bound on the ranking timestamp of unread records.
    newest_ms: i64,
    /// The ranking timestamps of the window's first and most recently read record.
    window_ms: Option<(i64, i64)>,
    /// The partition's guaranteed slots in the page that finished windows have not used.
    share: usize,
    /// The window's last matches, at most `share`.
    guaranteed: VecDeque<Rank>,
    matches: usize,
}

impl Backward {
    /// The newest record has the lowest rank.
    fn rank(&self, timestamp_ms: i64, offset: i64) -> Rank {
        Rank {
            is_optional: self.share == 0,
            order: (!timestamp_ms, !offset, !self.span.position.partition),
        }
    }

    fn best_unread_rank(&self) -> Rank {
        self.rank(self.newest_ms, self.span.end - 1)
    }

    /// Moves to the window before the one that was read.
    fn step_back(&mut self, limit: usize) {
        let length = (self.span.end - self.window_start).max(1);
        let bytes = std::mem::take(&mut self.span.bytes);
        let bytes_per_offset = i64::try_from(bytes).unwrap_or(i64::MAX) / length;
        let longest = WINDOW_BYTES_MAX
            .checked_div(bytes_per_offset)
            .unwrap_or(i64::MAX);
        let length = length.saturating_mul(WINDOW_GROWTH).min(longest).max(1);
        self.span.end = self.window_start;
        self.window_start = self.span.end.saturating_sub(length).max(self.log_start);
        self.span.position.offset = self.window_start;
        self.span.empty_fetches = 0;
        self.newest_ms = self.window_ms.take().map_or(self.newest_ms, |it| it.0);
        self.share -= std::mem::take(&mut self.guaranteed).len();
        self.span.is_closed = self.span.is_read() || self.matches >= limit;
    }
}

impl Visitor for Backward {
    fn span(&mut self) -> &mut Span {
        &mut self.span
    }

    /// Extends the window to the start of its first batch, so that the batch is not fetched again.
    fn enter_batch(&mut self, base_offset: i64) {
        if base_offset < self.window_start && self.span.position.offset == self.window_start {
            self.window_start = base_offset.max(self.log_start);
            self.span.position.offset = self.window_start;
        }
    }

    fn visit(&mut self, scan: &mut Scan<'_>, record: &RecordContents<'_>) -> bool {
        // The ranking timestamp never decreases with the offset, so a partition's records stay in order and have no
        // gaps.
        let time_ms = record.timestamp.0.min(self.newest_ms);
        let (first_ms, latest_ms) = self.window_ms.unwrap_or((time_ms, time_ms));
        let time_ms = time_ms.max(latest_ms);
        self.window_ms = Some((first_ms, time_ms));
        let rank = self.rank(time_ms, record.offset.0);
        let Some(decodings) = scan.examine(rank, record) else {
            return true;
        };
        self.matches += 1;
        if !rank.is_optional {
            self.guaranteed.push_back(rank);
        }
        if self.guaranteed.len() > self.share
            && let Some(oldest) = self.guaranteed.pop_front()
        {
            scan.page.demote(oldest);
        }
        let partition = self.span.position.partition;
        scan.page.insert(rank, partition, record, decodings);
        true
    }
}

impl Scan<'_> {
    /// Returns the newest matching records, and a cursor for later records.
    pub fn latest(mut self) -> Result<(Scanned, Cursor), ClientError> {
        let ranges = self.ranges();
        let mut cursor = Cursor::new(Origin::End, 0);
        cursor.pin_end();
        cursor.offsets = ranges.iter().map(|it| it.map(|(_, end)| end)).collect();
        let mut pending = self.last_windows(&ranges);
        let mut unlisted = BTreeSet::new();
        while !pending.is_empty() && !self.must_stop() {
            pending.sort_by_key(Backward::best_unread_rank);
            let count = pending.len().min(PARTITIONS_PER_ROUND_MAX);
            self.round(&mut pending[..count])?;
            for visitor in pending.iter_mut().filter(|it| it.span.is_read()) {
                visitor.step_back(self.page.limit());
            }
            pending.retain(|it| {
                let is_crowded_out = !it.span.is_closed && !self.page.admits(it.best_unread_rank());
                if is_crowded_out || it.matches > 0 {
                    unlisted.insert(it.span.position.partition);
                }
                !it.span.is_closed && !is_crowded_out
            });
        }
        // Discard the records of partly read windows, because newer records after them are missing.
        let ends = pending
            .iter()
            .map(|it| (it.span.position.partition, it.span.end));
        let ends: BTreeMap<i32, i64> = ends.collect();
        let mut scanned = self.finish(true, !pending.is_empty());
        scanned
            .records
            .retain(|it| ends.get(&it.partition).is_none_or(|end| it.offset >= *end));
        scanned.records.reverse();
        for record in &scanned.records {
            unlisted.remove(&record.partition);
        }
        scanned.unlisted_partitions = unlisted.len();
        Ok((scanned, cursor))
    }

    /// A window of one offset at the end of each partition that has records.
    fn last_windows(&mut self, ranges: &[Option<(i64, i64)>]) -> Vec<Backward> {
        let filled: Vec<(usize, (i64, i64))> = ranges
            .iter()
            .enumerate()
            .filter_map(|(partition_index, range)| {
                Some((partition_index, range.filter(|(start, end)| start < end)?))
            })
            .collect();
        let mut newest = Vec::new();
        if filled.len() > UNRANKED_PARTITIONS_MAX {
            let found = self
                .survey
                .offsets(slice::from_ref(self.topic), MAX_TIMESTAMP, true);
            let timestamps = found
                .into_values()
                .flatten()
                .map(|(_, it)| it.map_or(-1, |it| it.0));
            newest.extend(timestamps);
        }
        let share = (self.page.limit() / GUARANTEED_PART / filled.len().max(1)).max(1);
        let windows = filled
            .iter()
            .map(|&(partition_index, (start, end))| Backward {
                span: self.span(partition_index, end - 1, end),
                window_start: end - 1,
                log_start: start,
                newest_ms: newest
                    .get(partition_index)
                    .copied()
                    .filter(|it| *it >= 0)
                    .unwrap_or(i64::MAX),
                window_ms: None,
                share,
                guaranteed: VecDeque::new(),
                matches: 0,
            });
        windows.collect()
    }
}

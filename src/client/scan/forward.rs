//! Reads forward from a position in each partition, and merges the partitions by timestamp.

use std::collections::VecDeque;
use std::slice;
use std::time::{Duration, Instant};

use super::page::Rank;
use super::{PARTITIONS_PER_ROUND_MAX, SCAN_TIME_MAX, Scan, Scanned, Span, Visitor};
use crate::ClientError;
use ringmain_base::TimestampMs;
use ringmain_protocol::contents::RecordContents;

/// End offsets are polled, because with long-polling fetches, all would have to return before any could be used.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Where a scan begins in each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Start,
    End,
    Offset(i64),
    /// In milliseconds.
    Time(i64),
}

/// Where a scan continues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor {
    /// Where a partition without an offset begins.
    pub from: Origin,
    /// The next offset of each partition; `None` until its leader has responded.
    pub offsets: Vec<Option<i64>>,
    /// The index in `offsets` that is read first, so that partitions take turns when a limit ends each scan.
    pub first: usize,
}

impl Cursor {
    /// Fixes the origin at the current end, even for a partition whose leader responds only later.
    pub(super) fn pin_end(&mut self) {
        if self.from == Origin::End {
            self.from = Origin::Time(TimestampMs::now().0);
        }
    }

    pub fn new(from: Origin, partitions: usize) -> Self {
        Self {
            from,
            offsets: vec![None; partitions],
            first: 0,
        }
    }
}

struct Forward {
    span: Span,
    /// The highest timestamp so far. Ranking by it keeps a partition's records in the order of their offsets.
    timestamp_ms: i64,
}

impl Visitor for Forward {
    fn span(&mut self) -> &mut Span {
        &mut self.span
    }

    fn visit(&mut self, scan: &mut Scan<'_>, record: &RecordContents<'_>) -> bool {
        self.timestamp_ms = self.timestamp_ms.max(record.timestamp.0);
        let partition = self.span.position.partition;
        let rank = Rank {
            is_optional: true,
            order: (self.timestamp_ms, record.offset.0, partition),
        };
        let is_admitted = scan.page.admits(rank);
        if is_admitted && let Some(decodings) = scan.examine(rank, record) {
            scan.page.insert(rank, partition, record, decodings);
        }
        is_admitted
    }
}

impl Scan<'_> {
    /// Returns the next matching records, and a cursor past the scanned ones. Waits at most `wait` for a record.
    pub fn forward(
        mut self,
        mut cursor: Cursor,
        wait: Duration,
    ) -> Result<(Scanned, Cursor), ClientError> {
        let count = self.topic.partitions.len();
        if cursor.offsets.len() < count {
            // A partition added after the cursor was created is read from offset 0.
            cursor.offsets.resize(count, Some(0));
        }
        let wait_end = Instant::now() + wait;
        loop {
            let (at_end, is_limited) = self.read_to_end(&mut cursor)?;
            let left = wait_end.saturating_duration_since(Instant::now());
            if !at_end || !self.page.is_empty() || self.must_stop() || left.is_zero() {
                return Ok((self.finish(at_end, is_limited), cursor));
            }
            std::thread::sleep(left.min(POLL_INTERVAL));
            self.budget.deadline = Instant::now() + SCAN_TIME_MAX;
        }
    }

    /// Returns whether the end was reached, and whether a limit stopped the scan.
    fn read_to_end(&mut self, cursor: &mut Cursor) -> Result<(bool, bool), ClientError> {
        let mut queue = self.resolve(cursor);
        cursor.pin_end();
        let first = queue.partition_point(|it| it.span.partition_index < cursor.first);
        queue.rotate_left(first);
        let mut finished = Vec::new();
        while !queue.is_empty() && !self.must_stop() {
            let count = queue.len().min(PARTITIONS_PER_ROUND_MAX);
            let mut visitors: Vec<Forward> = queue.drain(..count).collect();
            let served = self.round(&mut visitors)?;
            let mut unserved = Vec::new();
            for (visitor, is_served) in visitors.into_iter().zip(served) {
                if visitor.span.is_closed || visitor.span.is_read() {
                    finished.push(visitor);
                } else if is_served {
                    queue.push_back(visitor);
                } else {
                    unserved.push(visitor);
                }
            }
            // Only a fetch's first partition is sure to get a batch.
            for visitor in unserved.into_iter().rev() {
                queue.push_front(visitor);
            }
        }
        if let Some(next) = queue.front() {
            cursor.first = next.span.partition_index;
        }
        let mut at_end = true;
        for Forward { span, .. } in finished.iter().chain(&queue) {
            let partition = span.position.partition;
            let dropped = self.page.first_dropped(partition);
            let next = dropped.unwrap_or(span.position.offset);
            cursor.offsets[span.partition_index] = Some(next);
            // A failed partition counts as finished: it has not advanced, and would not in another scan.
            let has_failed = span.is_closed && span.bytes == 0;
            at_end &= next >= span.end || has_failed;
        }
        Ok((at_end, !queue.is_empty()))
    }

    /// Sets the offset in `cursor` for each partition that responds, and returns the partitions with records to read.
    fn resolve(&mut self, cursor: &mut Cursor) -> VecDeque<Forward> {
        let ranges = self.ranges();
        let mut at_time = Vec::new();
        let is_unresolved =
            |(range, offset): (&Option<_>, &Option<i64>)| range.is_some() && offset.is_none();
        if let Origin::Time(time) = cursor.from
            && ranges.iter().zip(&cursor.offsets).any(is_unresolved)
        {
            let found = self.survey.offsets(slice::from_ref(self.topic), time, true);
            at_time = self.note_gaps(found);
        }
        let mut queue = VecDeque::new();
        for (partition_index, (range, offset)) in
            ranges.into_iter().zip(&mut cursor.offsets).enumerate()
        {
            let Some((start, end)) = range else {
                continue;
            };
            let wanted = offset.or_else(|| match cursor.from {
                Origin::Start => Some(start),
                Origin::End => Some(end),
                Origin::Offset(offset) => Some(offset.min(end)),
                Origin::Time(_) => {
                    let (_, found) = (*at_time.get(partition_index)?)?;
                    Some(if found < 0 { end } else { found.min(end) })
                }
            });
            // Records before the start were deleted.
            *offset = wanted.map(|it| it.max(start));
            if let Some(next) = offset.filter(|next| *next < end) {
                let span = self.span(partition_index, next, end);
                queue.push_back(Forward {
                    span,
                    timestamp_ms: i64::MIN,
                });
            }
        }
        queue
    }
}

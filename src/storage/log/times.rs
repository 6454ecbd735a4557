//! Looking up offsets by time.

use std::rc::Rc;

use futures_lite::future::yield_now;

use super::Log;
use super::segment::Segment;
use crate::batch_view::BatchView;
use crate::derived::DerivedState;
use crate::error::ReadError;
use crate::index::paged::{Ends, PagedIndex};
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_io::disk::Disk;

/// The read size of a search through a file doubles from the minimum to the maximum.
const READ_BYTES_MIN: u64 = 8 << 10;
const READ_BYTES_MAX: u64 = 256 << 10;

/// The result of a lookup by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimestampedOffset {
    pub timestamp: TimestampMs,
    pub offset: Offset,
    pub leader_epoch: LeaderEpoch,
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// The first record that is not older than `timestamp`, among those from the log start up to `visible_end`.
    /// Large batches are decoded on a worker thread.
    pub async fn search_time(
        &self,
        timestamp: TimestampMs,
        visible_end: Offset,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        let _permit = self.inner.core.time_searches.acquire(1).await;
        self.first_from_time(timestamp, visible_end).await
    }

    async fn first_from_time(
        &self,
        timestamp: TimestampMs,
        visible_end: Offset,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        let log_start = self.log_start_offset();
        let segments = self.segments_below(visible_end);
        let is_older = |segment: &Rc<Segment<D::File>>| {
            let greatest = segment.index.borrow().recent.max_timestamp();
            greatest.is_some_and(|(greatest, _)| greatest < timestamp)
        };
        // If timestamps increase, only the last skipped segment can hide the record because of a shortened time index.
        let passed = segments.iter().take_while(|it| is_older(it)).count();
        self.confirm_last(&segments[..passed]).await;
        for segment in segments.iter().filter(|it| !is_older(it)) {
            let from = self.inner.offset_before_time(segment, timestamp).await;
            if from.is_err() && self.inner.is_replaced(segment).await {
                let again = self.first_from_time(timestamp, visible_end);
                return Box::pin(again).await;
            }
            let from = from?;
            let is_untimed =
                |it: &PagedIndex| it.ends == Ends::Sound && it.recent.max_timestamp().is_none();
            if timestamp.0 >= 0 && is_untimed(&segment.index.borrow()) {
                continue;
            }
            let end = self.segment_end(&segment.base).min(visible_end);
            let find = async |batch: &BatchView<'_>| match batch.max_timestamp() >= timestamp {
                true => self.record_in(batch, timestamp).await,
                false => Ok(None),
            };
            let found = self.find_batch(from.max(log_start), end, find).await?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// The first record with the greatest timestamp (KIP-734), which may not be flushed yet. See [`search_time`](Self::search_time).
    pub async fn search_max_timestamp(&self) -> Result<Option<TimestampedOffset>, ReadError> {
        let _permit = self.inner.core.time_searches.acquire(1).await;
        loop {
            let log_start = self.log_start_offset();
            let found = self.max_timestamp_from(log_start).await;
            if matches!(found, Ok(Some(_))) || self.log_start_offset() == log_start {
                return found;
            }
        }
    }

    async fn max_timestamp_from(
        &self,
        log_start: Offset,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        let segments = self.segments_below(Offset(i64::MAX));
        self.confirm_last(&segments).await;
        let mut greatest: Option<(TimestampMs, Offset)> = None;
        for segment in segments {
            let found = self.inner.max_timestamp_of(&segment).await;
            if self.inner.is_replaced(&segment).await {
                return Box::pin(self.max_timestamp_from(log_start)).await;
            }
            let mut found = found?;
            if let Some((timestamp, last_offset)) = found
                && segment.base < log_start
                && (last_offset < log_start
                    || self.record_at(last_offset, timestamp).await?.is_none())
            {
                // The record that the index points to is deleted, so scan the rest of the segment.
                found = None;
                let end = self.segment_end(&segment.base);
                let note = async |batch: &BatchView<'_>| {
                    let newest = self.newest_undeleted(batch).await?;
                    if newest > found.map(|(known, _)| known) {
                        found = newest.map(|newest| (newest, batch.last_offset()));
                    }
                    Ok(None::<()>)
                };
                self.find_batch(log_start, end, note).await?;
            }
            if let Some((timestamp, offset)) = found
                && greatest.is_none_or(|(known, _)| timestamp > known)
            {
                greatest = Some((timestamp, offset));
            }
        }
        let Some((timestamp, last_offset)) = greatest else {
            return Ok(None);
        };
        self.record_at(last_offset, timestamp).await
    }

    /// Returns the segments with batches that begin below `end`.
    fn segments_below(&self, end: Offset) -> Vec<Rc<Segment<D::File>>> {
        let state = self.inner.state.borrow();
        let below = state.segments.iter().take_while(|it| it.base < end);
        below.filter(|it| it.stored_bytes() > 0).cloned().collect()
    }

    /// Verifies the max timestamp of the last segment, and continues backwards as long as the timestamps turn out
    /// wrong.
    async fn confirm_last(&self, segments: &[Rc<Segment<D::File>>]) {
        for segment in segments.iter().rev() {
            if !self.inner.confirm_max_timestamp(segment).await {
                break;
            }
        }
    }

    /// The greatest timestamp among the records of a batch from the log start on.
    async fn newest_undeleted(
        &self,
        batch: &BatchView<'_>,
    ) -> Result<Option<TimestampMs>, ReadError> {
        if batch.base_offset() >= self.log_start_offset() {
            return Ok(Some(batch.max_timestamp()));
        }
        // Bisects: a record with `newest` exists, and none above `high`.
        let first = self.record_in(batch, TimestampMs::NONE).await?;
        let Some(mut newest) = first.map(|first| first.timestamp.0) else {
            return Ok(None);
        };
        let mut high = batch.max_timestamp().0;
        while newest < high {
            let middle = (newest + 1).midpoint(high);
            match self.record_in(batch, TimestampMs(middle)).await? {
                Some(found) => newest = found.timestamp.0.max(middle),
                None => high = middle - 1,
            }
        }
        Ok(Some(TimestampMs(newest)))
    }

    /// Calls [`record_in`](Self::record_in) on the batch that ends at `last_offset`.
    async fn record_at(
        &self,
        last_offset: Offset,
        timestamp: TimestampMs,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        let find = async |batch: &BatchView<'_>| self.record_in(batch, timestamp).await;
        self.find_batch(last_offset, last_offset.next(), find).await
    }

    /// The first record of a batch, from the log start on, that is not older than `timestamp`.
    async fn record_in(
        &self,
        batch: &BatchView<'_>,
        timestamp: TimestampMs,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        let from = self.log_start_offset();
        let core = &self.inner.core;
        #[cfg(test)]
        if core.has_opaque_records.get() {
            return Ok(Some(TimestampedOffset {
                timestamp: batch.max_timestamp(),
                offset: batch.base_offset(),
                leader_epoch: batch.leader_epoch(),
            }));
        }
        let found = core.with_contents(batch.bytes(), move |_, contents| {
            for record in contents.records() {
                let record = record?;
                if record.timestamp >= timestamp && record.offset >= from {
                    return Ok(Some((record.timestamp, record.offset)));
                }
            }
            Ok(None)
        });
        let found = found
            .await
            .map_err(|error| self.damaged(error.to_string()))?;
        Ok(found.map(|(timestamp, offset)| TimestampedOffset {
            timestamp,
            offset,
            leader_epoch: batch.leader_epoch(),
        }))
    }

    /// Calls `look` with each batch from the one that contains `from` up to `end`, until it returns a result. The
    /// batches come from memory or from the file.
    async fn find_batch<T>(
        &self,
        from: Offset,
        end: Offset,
        mut look: impl AsyncFnMut(&BatchView<'_>) -> Result<Option<T>, ReadError>,
    ) -> Result<Option<T>, ReadError> {
        let mut offset = from;
        let mut bytes_max = 0; // most often the first batch is the one
        while offset < end {
            let outcome = self.read(offset, bytes_max, end, true).await?;
            if outcome.extents.is_empty() {
                break;
            }
            let mut bytes = Vec::new();
            for extent in outcome.extents {
                let read = extent.bytes::<D::File>().await;
                bytes.extend_from_slice(&read.map_err(|source| ReadError::Io {
                    file: self.inner.dir.clone(),
                    source,
                })?);
            }
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                let batch = BatchView::whole(rest).inspect_err(|_| self.suspect(offset));
                let batch = batch.map_err(|fault| self.damaged(fault.to_string()))?;
                let found = look(&batch).await?;
                if found.is_some() {
                    return Ok(found);
                }
                offset = batch.last_offset().next();
                rest = &rest[batch.len()..];
            }
            bytes_max = (2 * bytes_max).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
            // Reads from memory complete without yielding.
            yield_now().await;
        }
        Ok(None)
    }

    fn segment_end(&self, base: &Offset) -> Offset {
        let state = self.inner.state.borrow();
        let after = state
            .segments
            .partition_point(|segment| segment.base <= *base);
        state
            .segments
            .get(after)
            .map_or(state.log_end, |next| next.base)
    }

    fn damaged(&self, reason: String) -> ReadError {
        ReadError::Corrupt {
            file: self.inner.dir.clone(),
            position: 0,
            reason,
        }
    }
}

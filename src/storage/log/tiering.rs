//! The log operations that tiered storage needs, other than reading batches.

use std::borrow::Cow;
use std::rc::Rc;

use super::Log;
use super::segment::Segment;
use crate::derived::DerivedState;
use crate::error::ReadError;
use ringmain_base::{Offset, TimestampMs};
use ringmain_io::disk::Disk;
use ringmain_protocol::contents::{BatchContents, ContentsError};

/// The bytes of a log from an offset on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BytesFrom {
    /// The size of the segments that begin at or after the offset.
    pub at_least: u64,
    /// Excludes the active segment. A segment that begins before the offset counts in proportion to its offsets.
    pub closed: u64,
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// The end of the segment that contains `offset`, unless that is the active one.
    pub fn closed_segment_end(&self, offset: Offset) -> Option<Offset> {
        let segments = &self.inner.state.borrow().segments;
        let next = segments.partition_point(|it| it.base <= offset);
        segments.get(next).map(|it| it.base)
    }

    pub fn bytes_from(&self, offset: Offset) -> BytesFrom {
        let (mut sum, mut end) = (BytesFrom::default(), None::<Offset>);
        for segment in self.inner.state.borrow().segments.iter().rev() {
            let bytes = segment.stored_bytes();
            if segment.base < offset {
                let share =
                    |end: Offset| (end.0 - offset.0) as f64 / (end.0 - segment.base.0) as f64;
                sum.closed += (end.map_or(0.0, share) * bytes as f64) as u64;
                break;
            }
            sum.at_least += bytes;
            sum.closed += end.map_or(0, |_| bytes);
            end = Some(segment.base);
        }
        sum
    }

    /// The greatest timestamp of the segment that contains `offset`.
    pub async fn segment_time(&self, offset: Offset) -> Result<TimestampMs, ReadError> {
        self.inner
            .greatest_timestamp(&self.segment_with(offset))
            .await
    }

    /// Returns when the segment that contains `offset` got its first batch. If that was before the log was opened, uses
    /// the record timestamps, unless they are later than the opening.
    pub fn first_append(&self, offset: Offset) -> TimestampMs {
        let segment = self.segment_with(offset);
        let index = &segment.index.borrow().recent;
        let stamped = index
            .first_timestamp()
            .or(index.max_timestamp().map(|it| it.0));
        let stamped = stamped.filter(|it| (0..segment.created.0).contains(&it.0));
        segment
            .first_append
            .get()
            .or(stamped)
            .unwrap_or(segment.created)
    }

    /// Returns the active segment's base offset and size in bytes.
    pub fn active_segment(&self) -> (Offset, u64) {
        let state = self.inner.state.borrow();
        (state.active().base, state.active().size_bytes.get())
    }

    /// Rolls the active segment if it contains `offset`, and returns whether it did. Does not wait for any write,
    /// because on a full disk the write may need the space that the caller is about to free.
    pub async fn close_segment(&self, offset: Offset, now: TimestampMs) -> bool {
        let _guard = self.inner.maintenance.acquire(1).await;
        let (base, bytes) = self.active_segment();
        let is_active = bytes > 0 && (base..self.log_end_offset()).contains(&offset);
        if !is_active || self.is_truncating() || self.inner.state.borrow().is_closed() {
            return false;
        }
        self.begin_roll(now);
        true
    }

    fn segment_with(&self, offset: Offset) -> Rc<Segment<D::File>> {
        let segments = &self.inner.state.borrow().segments;
        let next = segments.partition_point(|it| it.base <= offset);
        Rc::clone(&segments[next.saturating_sub(1)])
    }

    /// Calls `work` with the records of a batch, whose CRC must be valid. A large batch is handled on a worker thread.
    pub async fn with_records<T: Send + 'static>(
        &self,
        batch: &[u8],
        work: impl FnOnce(&BatchContents<Cow<'_, [u8]>>) -> Result<T, ContentsError> + Send + 'static,
    ) -> Result<T, ContentsError> {
        let core = &self.inner.core;
        core.with_contents(batch, move |_, it| work(it)).await
    }
}

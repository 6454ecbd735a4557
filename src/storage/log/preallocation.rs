//! Extends the active segment's file ahead of the writes, and gives that space back as the disk fills up.
//!
//! A segment with a backlog marker is not preallocated. A segment is trimmed when it is rolled or closed.

use std::io;

use super::segment::Segment;
use super::{BLOCK, Condition, Log, LogInner};
use crate::derived::DerivedState;
use crate::error::is_full;
use ringmain_io::disk::{Disk, DiskFile};

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Asks the writer to free the space after the last batch, if it exceeds `kept_bytes_max`.
    pub(crate) fn limit_preallocation(&self, kept_bytes_max: u64) {
        let inner = &self.inner;
        {
            let mut state = inner.state.borrow_mut();
            let is_in_service = matches!(state.condition, Condition::Open | Condition::Full)
                && !state.drains
                && !inner.is_truncating();
            if !is_in_service || state.active().unused_bytes() <= kept_bytes_max {
                return;
            }
            state.is_trim_wanted = true;
        }
        inner.wake_writer();
    }
}

impl<F: DiskFile> Segment<F> {
    /// Whole blocks of the file that no batch needs, whether written, pending or in the backlog.
    fn unused_bytes(&self) -> u64 {
        let needed_bytes = self.size_bytes.get().next_multiple_of(BLOCK);
        self.allocated_bytes.get().saturating_sub(needed_bytes)
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Extends the file beyond a write up to `end`, so that few writes change its size.
    pub(super) async fn preallocate(
        &self,
        segment: &Segment<D::File>,
        file: &D::File,
        end: u64,
    ) -> io::Result<()> {
        let allocated_bytes = segment.allocated_bytes.get();
        // A log that is closing would only free the space again.
        if end <= allocated_bytes || self.state.borrow().drains {
            return Ok(());
        }
        // The holes for runs must not take disk space.
        if segment.backlog.has_marker() {
            if self.core.preallocation_limit().is_some() {
                self.core.check_space(&self.dir, 0).await;
            }
            return Ok(());
        }
        let step_bytes = {
            let config = &self.state.borrow().config;
            let step = end.min(config.preallocate_bytes_max);
            // A write across the end of an extent takes two operations, which evenly loaded logs would need together.
            let step = (step - step / 128 * (config.jitter % 64)).max(config.preallocate_bytes_min);
            let limit = config.segment_bytes.next_multiple_of(BLOCK);
            step.next_multiple_of(BLOCK).min(limit.saturating_sub(end))
        };
        self.core
            .check_space(&self.dir, end - allocated_bytes)
            .await;
        let step = self.core.claim_preallocation(step_bytes);
        let size_bytes = end + step.bytes;
        match file.preallocate(size_bytes).await {
            Ok(()) => segment.allocated_bytes.set(size_bytes),
            // The allocation may have partly succeeded, which may be enough for the write.
            Err(error) if is_full(&error) => segment.allocated_bytes.set(file.size().await?),
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                /// Small, since a hole reserves nothing: the free space is checked again after it.
                const SPARSE_STEP_BYTES_MAX: u64 = 1 << 20;
                let size_bytes = size_bytes
                    .min(end + SPARSE_STEP_BYTES_MAX)
                    .max(file.size().await?);
                file.truncate(size_bytes).await?;
                segment.allocated_bytes.set(size_bytes);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Only the writer calls this, between two writes. Not flushed: recovery trims the zeros that a power loss brings
    /// back.
    pub(super) async fn trim_if_wanted(&self) -> io::Result<()> {
        if !std::mem::take(&mut self.state.borrow_mut().is_trim_wanted) {
            return Ok(());
        }
        let segment = self.state.borrow().active().clone();
        if segment.unused_bytes() == 0 {
            return Ok(());
        }
        let open = self.open_for_writing(&segment).await?;
        let size_bytes = segment.allocated_bytes.get() - segment.unused_bytes();
        open.file().truncate(size_bytes).await?;
        segment.allocated_bytes.set(size_bytes);
        self.save_last_append(&segment).await;
        Ok(())
    }
}

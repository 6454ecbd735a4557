//! Rebuilds a damaged index from the segment's batches, while the log is in use.

use std::rc::Rc;

use super::IndexError;
use super::saving::Purpose;
use crate::error::is_unreadable;
use crate::index::SegmentIndex;
use crate::log::LogInner;
use crate::log::recovery::indexed;
use crate::log::scan::Found;
use crate::log::segment::Segment;
use crate::names::FileKind;
use crate::{DerivedState, ReadError};
use ringmain_io::disk::{Disk, local_task};
use ringmain_io::local::oneshot;

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Runs `query`. If it finds the index damaged, rebuilds the index and runs `query` again. The argument of `query` is
    /// false if the rebuild failed: a batch may then be at fault, and `query` should rely on the index as little as
    /// possible.
    pub(in crate::log) async fn repairing<T, F: Future<Output = Result<T, IndexError>>>(
        self: &Rc<Self>,
        segment: &Rc<Segment<D::File>>,
        query: impl Fn(bool) -> F,
    ) -> Result<T, ReadError> {
        let id = segment.index_id();
        let repaired = match query(true).await {
            Ok(value) => return Ok(value),
            Err(IndexError::Read(error)) => return Err(error),
            Err(IndexError::Damaged(reason)) => self.repair_index(segment, id, reason).await,
        };
        match query(repaired.is_ok()).await {
            Ok(value) => Ok(value),
            Err(IndexError::Read(error)) => Err(error),
            Err(IndexError::Damaged(reason)) => {
                repaired?;
                Err(self.corrupt(segment, 0, format!("its rebuilt index is wrong: {reason}")))
            }
        }
    }

    /// Resolves when index `id` is replaced. The rebuild continues if the future is dropped.
    pub(super) async fn repair_index(
        self: &Rc<Self>,
        segment: &Rc<Segment<D::File>>,
        id: u64,
        reason: String,
    ) -> Result<(), ReadError> {
        let (log, segment) = (Rc::clone(self), Rc::clone(segment));
        let (sender, repaired) = oneshot();
        (self.core.spawn)(local_task(async move {
            let _ = sender.send(log.rebuild_index(&segment, id, &reason).await);
        }));
        repaired.await.unwrap_or(Err(ReadError::Closed))
    }

    async fn rebuild_index(
        self: &Rc<Self>,
        segment: &Rc<Segment<D::File>>,
        id: u64,
        reason: &str,
    ) -> Result<(), ReadError> {
        let index_permit = segment.index_lock.acquire(1).await;
        if segment.index_id() != id {
            return Ok(());
        }
        if let Some((position, fault)) = segment.bad_batch.get() {
            return Err(self.corrupt(segment, *position, fault));
        }
        let file = self.dir.join(segment.file_name(FileKind::OffsetIndex));
        ringmain_base::log::warn!(file = %file.display(), %reason, "the index cannot be used and is made anew");
        let scanned_bytes = segment.written_bytes.get();
        let scanned = self.scan_for_index(segment, scanned_bytes).await?;
        segment.change_index(&self.core, |index| {
            *index = index.rebuilt(scanned, scanned_bytes, segment.size_bytes.get());
        });
        segment.index_saved_bytes.set(0);
        segment.greatest_timestamp.set(None);
        drop(index_permit);
        if let Err(error) = self.save_index(segment, Purpose::Recovery).await {
            ringmain_base::log::warn!(file = %file.display(), %error, "cannot save a rebuilt index; it stays in memory");
        }
        Ok(())
    }

    async fn scan_for_index(
        &self,
        segment: &Segment<D::File>,
        size_bytes: u64,
    ) -> Result<SegmentIndex, ReadError> {
        let interval_bytes = self.state.borrow().config.index_interval_bytes;
        let end = self.written_end(segment);
        let open = self.open_for_reading(segment).await?;
        let mut scanner = open.walk(size_bytes);
        let mut index = SegmentIndex::new(segment.base);
        let (mut position, mut next) = (0, segment.base);
        let fault = loop {
            self.check_not_pending_deletion(segment)?;
            self.state.borrow().check_open_for_reads()?;
            let found = match scanner.batch_at(position, None).await {
                Err(error) if is_unreadable(&error) => break error.to_string(),
                found => self.map_read_error(segment, found)?,
            };
            match found {
                // The CRC does not cover the base offset.
                Found::Batch(batch) if batch.base_offset() < next || batch.last_offset() >= end => {
                    break format!("base offset {} is out of order", batch.base_offset());
                }
                Found::Batch(batch) => {
                    index.note(indexed(&batch, position), interval_bytes);
                    position += batch.len() as u64;
                    next = batch.last_offset().next();
                }
                Found::End => return Ok(index),
                Found::Bad(fault) => break fault.to_string(),
            }
        };
        let _ = segment.bad_batch.set((position, fault.clone()));
        Err(self.corrupt(segment, position, fault))
    }
}

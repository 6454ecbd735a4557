//! Recovery of the derived state: from the newest good snapshot, and the batches after it.

use std::collections::VecDeque;
use std::rc::Rc;

use super::{Recovery, Start};
use crate::aborted::encode_aborted;
use crate::batch_view::BatchView;
use crate::checkpoint::PartitionCheckpoint;
use crate::derived::DerivedState;
use crate::error::OpenError;
use crate::index::SegmentIndex;
use crate::log::scan::Found;
use crate::log::segment::Segment;
use crate::names::FileKind;
use ringmain_base::Offset;
use ringmain_io::disk::Disk;

impl<D: Disk, S: DerivedState> Recovery<'_, D, S> {
    /// Brings the derived state to the offset where the scan begins.
    pub(super) async fn restore_derived(
        &mut self,
        checkpoint: Option<&PartitionCheckpoint>,
        trusted: &VecDeque<Rc<Segment<D::File>>>,
        first: Option<&Segment<D::File>>,
        first_index: &SegmentIndex,
        start: Start,
    ) -> Result<(), OpenError> {
        let first_base = trusted
            .front()
            .map_or(start.segment_base, |first| first.base);
        // Durable records beyond the scan's start were in the commit log, so they are in the segments by now, or
        // WAL-only.
        let known_end = self.durable_offset.max(start.offset);
        let known_end = self
            .last_base()
            .map_or(known_end, |last| last.max(known_end));
        let from = self
            .restore_snapshot(checkpoint, first_base, known_end)
            .await;
        let from = from.unwrap_or_else(|| {
            self.derived.borrow_mut().clear();
            Offset(i64::MIN)
        });
        self.report.replayed_from = from.max(first_base);
        self.derived_from = from;
        for (nth, segment) in trusted.iter().enumerate() {
            let end = trusted
                .get(nth + 1)
                .map_or(start.segment_base, |next| next.base);
            if segment.is_missing.get() {
                self.require_snapshot_behind(segment.base..end)?;
            } else if end > from {
                let whole = Start {
                    segment_base: segment.base,
                    position: segment.size_bytes.get(),
                    offset: end,
                };
                // The segment before a truncation point may be large, and has just been indexed, so use its index.
                let index = match self.truncation {
                    Some(it) if it.end == end => self.saved_index(segment, whole).await,
                    _ => None,
                };
                let position = index.map_or(0, |index| index.position_at_or_before(from));
                self.replay(segment, position, whole, from).await?;
            }
        }
        if let Some(segment) = first
            && start.offset > from
        {
            let position = first_index.position_at_or_before(from);
            self.replay(segment, position, start, from).await?;
        }
        Ok(())
    }

    /// Restores the newest intact snapshot between `first_base`, where the remaining batches begin, and `end`. Returns
    /// its offset.
    async fn restore_snapshot(
        &mut self,
        checkpoint: Option<&PartitionCheckpoint>,
        first_base: Offset,
        end: Offset,
    ) -> Option<Offset> {
        let embedded = checkpoint.and_then(|checkpoint| checkpoint.snapshot.as_ref());
        if first_base > end {
            return None;
        }
        let within = first_base..=end;
        let mut candidates: Vec<Offset> = self
            .folder
            .snapshots
            .range(within.clone())
            .copied()
            .collect();
        if let Some((offset, bytes)) = embedded
            && within.contains(offset)
            && candidates.last().is_none_or(|newest| offset >= newest)
            && self.derived.borrow_mut().restore(bytes).is_ok()
        {
            return Some(*offset);
        }
        while let Some(offset) = candidates.pop() {
            let Some(bytes) = self.read_rebuildable(offset, FileKind::Snapshot).await else {
                continue;
            };
            let restored = self.derived.borrow_mut().restore(&bytes);
            match restored {
                Ok(()) => return Some(offset),
                Err(reason) => {
                    let path = self.path(offset, FileKind::Snapshot);
                    ringmain_base::log::warn!(file = %path.display(), %reason, "the snapshot is damaged; an older one is tried");
                }
            }
        }
        None
    }

    /// Applies a batch to the derived state, unless the state already reflects it.
    pub(super) fn apply_to_derived(&self, batch: &BatchView<'_>) {
        let mut derived = self.derived.borrow_mut();
        derived.scanned(batch);
        if batch.base_offset() >= self.derived_from {
            derived.replay(batch);
        }
    }

    /// Updates the `.txnindex` files.
    pub(super) async fn repair_transaction_indexes(
        &mut self,
        segments: &VecDeque<Rc<Segment<D::File>>>,
        log_end: Offset,
    ) -> Result<(), OpenError> {
        let mut known = std::mem::take(&mut self.folder.aborted);
        let mut is_repaired = false;
        for (nth, segment) in segments.iter().enumerate() {
            let end = segments.get(nth + 1).map_or(log_end, |next| next.base);
            let aborted = self.derived.borrow().aborted(segment.base, end);
            let bytes = encode_aborted(&aborted);
            let known_bytes = known.get(&segment.base).copied().unwrap_or(0);
            if !bytes.is_empty() {
                known.remove(&segment.base);
            }
            if known_bytes != bytes.len() as u64 && !bytes.is_empty() {
                let path = self.path(segment.base, FileKind::TransactionIndex);
                self.io(self.core.disk.write_file(&path, &bytes).await)?;
                is_repaired = true;
            }
        }
        for base in known.into_keys() {
            let path = self.path(base, FileKind::TransactionIndex);
            self.io(self.core.disk.remove_file(&path).await)?;
            is_repaired = true;
        }
        if is_repaired {
            self.io(self.core.disk.sync_dir(self.dir).await)?;
        }
        Ok(())
    }

    /// Replays the batches between two points of a file, skipping those below `from`.
    async fn replay(
        &mut self,
        segment: &Segment<D::File>,
        start: u64,
        end: Start,
        from: Offset,
    ) -> Result<(), OpenError> {
        let open = self.open_segment(segment).await?;
        let mut scanner = open.walk(end.position);
        let (mut position, mut next) = (start, segment.base);
        loop {
            match self.io(scanner.batch_at(position, None).await)? {
                // The CRC does not cover the base offset, and the derived state relies on its order.
                Found::Batch(batch)
                    if batch.base_offset() < next || batch.last_offset() >= end.offset =>
                {
                    let reason = format!("base offset {} is out of order", batch.base_offset());
                    return Err(self.corrupt(segment.base, position, reason));
                }
                Found::Batch(batch) => {
                    position += batch.len() as u64;
                    next = batch.last_offset().next();
                    if batch.base_offset() >= from {
                        self.derived.borrow_mut().replay(&batch);
                    }
                }
                Found::End => return Ok(()),
                Found::Bad(fault) => return Err(self.corrupt(segment.base, position, fault)),
            }
        }
    }
}

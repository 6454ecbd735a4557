//! Plans a truncation and writes the files that it needs beside the old ones. The log does not change yet.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use bytes::Bytes;

use super::Cut;
use crate::aborted::encode_aborted;
use crate::dropped::{DROPPED_BELOW, encode_dropped_below};
use crate::index::SegmentIndex;
use crate::log::compaction::Output;
use crate::log::recovery::indexed;
use crate::log::scan::Found;
use crate::log::segment::Segment;
use crate::names::{FileKind, file_name, gap_name};
use crate::partition_files::{
    COMPACTION_CHECKPOINT, CompactionMark, LEADER_EPOCH_CHECKPOINT, encode_compaction_mark,
};
use crate::truncation::{COUNT_MAX, STAGED_SUFFIX, Truncation};
use crate::{BatchView, DerivedState, Log, ReadError};
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_io::disk::{Disk, OpenMode};
use ringmain_protocol::compaction::gap_filler;

const COPIED_BYTES_AT_A_TIME: u64 = 256 << 10;

/// The part of a segment below the truncation offset.
struct Kept {
    size_bytes: u64,
    /// The offset after the last retained batch.
    end: Offset,
    index: SegmentIndex,
    /// The truncation offset lies inside a batch with records.
    splits_batch: bool,
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    pub(super) async fn stage(&self, cut: Cut) -> io::Result<Truncation> {
        let count = self.inner.truncations.get() + 1;
        if count > COUNT_MAX {
            return Err(io::Error::other(format!(
                "the log was truncated {COUNT_MAX} times, which is the limit; stop the broker and move the partition's folder away, to copy it from another replica"
            )));
        }
        self.remove_staged().await?;
        // Otherwise recovery would treat the first file as the log start.
        self.inner.find_missing().await?;
        let empty_at = |start| Truncation {
            count,
            log_start: start,
            end: start,
            kept_from: Offset::ZERO,
            snapshots_from: Offset(i64::MAX),
            last_base: Offset::UNKNOWN,
            last_size_bytes: 0,
        };
        match cut {
            Cut::Prefix {
                end,
                epochs,
                keeps_extents,
            } => {
                let mut plan = Truncation {
                    end,
                    ..empty_at(self.log_start_offset())
                };
                self.stage_last_segment(&mut plan, &epochs, keeps_extents)
                    .await?;
                self.stage_snapshot(&mut plan).await?;
                self.stage_marks(plan.end).await?;
                Ok(plan)
            }
            Cut::Gap { until, epochs } => {
                let from = self.log_end_offset();
                let mut plan = Truncation {
                    end: from,
                    snapshots_from: self.dropped_below().min(from),
                    ..empty_at(self.log_start_offset())
                };
                self.stage_last_segment(&mut plan, &[], false).await?;
                plan.end = until;
                let snapshot = self.inner.derived.borrow().encode_snapshot();
                self.stage_file(&file_name(until, FileKind::Snapshot), &snapshot)
                    .await?;
                self.stage_file(&gap_name(&(from..until)), &[]).await?;
                self.stage_file(LEADER_EPOCH_CHECKPOINT, epochs.as_bytes())
                    .await?;
                Ok(plan)
            }
            Cut::Reset {
                start,
                epochs,
                first_batch,
                snapshot,
            } => {
                let mut plan = empty_at(start);
                if let Some(batch) = first_batch {
                    self.stage_first_batch(&mut plan, &batch).await?;
                }
                if let Some(snapshot) = snapshot {
                    plan.snapshots_from = plan.end;
                    self.stage_file(&file_name(plan.end, FileKind::Snapshot), &snapshot)
                        .await?;
                }
                self.stage_file(LEADER_EPOCH_CHECKPOINT, epochs.as_bytes())
                    .await?;
                self.stage_marks(Offset::ZERO).await?;
                Ok(plan)
            }
        }
    }

    pub(super) async fn remove_staged(&self) -> io::Result<()> {
        let disk = &self.inner.core.disk;
        let names = disk.list_dir(self.dir()).await?;
        let staged = names.iter().filter(|name| name.ends_with(STAGED_SUFFIX));
        disk.remove_files(staged.map(|name| self.dir().join(name)).collect())
            .await
    }

    async fn stage_last_segment(
        &self,
        plan: &mut Truncation,
        epochs: &[(LeaderEpoch, Offset)],
        keeps_extents: bool,
    ) -> io::Result<()> {
        let (segment, mut kept) = loop {
            let segment = self
                .inner
                .state
                .borrow()
                .segments
                .iter()
                .rfind(|it| it.base < plan.end)
                .cloned();
            let Some(segment) = segment else {
                return Ok(());
            };
            if segment.is_missing.get() {
                plan.end = segment.base.max(plan.log_start);
                match segment.base > plan.log_start {
                    true => continue,
                    false => return Ok(()),
                }
            }
            let kept = self
                .kept_below(&segment, plan.end)
                .await
                .map_err(io::Error::other)?;
            if !kept.splits_batch || plan.end <= plan.log_start {
                break (segment, kept);
            }
            plan.end = kept.end.max(plan.log_start);
        };
        let epoch = epochs
            .iter()
            .rfind(|(_, start)| *start < plan.end)
            .map_or(LeaderEpoch(0), |(epoch, _)| *epoch);
        // Each segment ends with a batch, so that a segment that has lost its end is detected.
        let filler = match kept.end < plan.end {
            true => gap_filler(plan.end.plus(-1), 0, epoch),
            false => Bytes::new(),
        };
        if let Ok(batch) = BatchView::header(&filler) {
            kept.index.note(
                indexed(&batch, kept.size_bytes),
                self.config().index_interval_bytes,
            );
        }
        if !filler.is_empty() || (keeps_extents && kept.size_bytes < segment.size_bytes.get()) {
            self.stage_copy(&segment, kept.size_bytes, &filler).await?;
        }
        plan.last_base = segment.base;
        plan.last_size_bytes = kept.size_bytes + filler.len() as u64;
        self.stage_index(plan, kept.index).await
    }

    async fn kept_below(
        &self,
        segment: &Rc<Segment<D::File>>,
        end: Offset,
    ) -> Result<Kept, ReadError> {
        let inner = &self.inner;
        let interval_bytes = self.config().index_interval_bytes;
        let mut index = inner.whole_index(segment).await?;
        index.cut(index.position_at_or_before(end.plus(-1)) + 1);
        let mut kept = Kept {
            size_bytes: index.rewind_to_last_entry(interval_bytes),
            end: segment.base,
            index,
            splits_batch: false,
        };
        let open = inner.open_for_reading(segment).await?;
        let mut scanner = open.look(segment.size_bytes.get());
        let base_max = end.max(self.gaps_below());
        while kept.end < end {
            // Verify whole batches, since a damaged header would move the truncation point. The CRC does not cover the
            // base offset.
            match inner.map_read_error(segment, scanner.batch_at(kept.size_bytes, None).await)? {
                Found::Batch(batch) if !(kept.end..=base_max).contains(&batch.base_offset()) => {
                    let reason = format!("base offset {} is out of order", batch.base_offset());
                    return Err(inner.corrupt(segment, kept.size_bytes, reason));
                }
                Found::Batch(batch) if batch.last_offset() < end => {
                    kept.index
                        .note(indexed(&batch, kept.size_bytes), interval_bytes);
                    kept.size_bytes += batch.len() as u64;
                    kept.end = batch.last_offset().next();
                }
                Found::Batch(batch) => {
                    kept.splits_batch = batch.base_offset() < end && batch.records_count() > 0;
                    break;
                }
                Found::End => break,
                Found::Bad(fault) => {
                    return Err(inner.corrupt(segment, kept.size_bytes, fault));
                }
            }
        }
        Ok(kept)
    }

    async fn stage_copy(
        &self,
        segment: &Segment<D::File>,
        size_bytes: u64,
        suffix: &[u8],
    ) -> io::Result<()> {
        let inner = &self.inner;
        self.write_back_replaced(segment.base).await?;
        if !inner.core.has_free_space(self.dir(), size_bytes).await {
            let reason =
                format!("a truncation must copy {size_bytes} bytes of a segment; free some space");
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }
        let source = inner
            .open_for_reading(segment)
            .await
            .map_err(io::Error::other)?;
        let path = self.staged_path(&segment.file_name(FileKind::Log));
        let file = inner.core.disk.open(&path, OpenMode::Create).await?;
        let mut output = Output::new(&file);
        while output.position() < size_bytes {
            let len = (size_bytes - output.position()).min(COPIED_BYTES_AT_A_TIME) as usize;
            let bytes = source.read_at(output.position(), len).await?;
            output
                .put(bytes.get(..len).ok_or(io::ErrorKind::UnexpectedEof)?)
                .await?;
        }
        output.put(suffix).await?;
        output.finish().await.map(drop)
    }

    /// A staged file would inherit the backlog marker of the segment that it replaces, so that must be removed first.
    async fn write_back_replaced(&self, base: Offset) -> io::Result<()> {
        self.inner.write_back_segments(base, base).await?;
        let state = self.inner.state.borrow();
        match state
            .segment(base)
            .is_some_and(|it| it.backlog.has_marker())
        {
            true => Err(io::Error::other("a segment could not be written back")),
            false => Ok(()),
        }
    }

    async fn stage_first_batch(&self, plan: &mut Truncation, bytes: &[u8]) -> io::Result<()> {
        let batch = BatchView::header(bytes).map_err(io::Error::other)?;
        self.write_back_replaced(batch.base_offset()).await?;
        plan.kept_from = batch.base_offset();
        plan.last_base = batch.base_offset();
        plan.last_size_bytes = bytes.len() as u64;
        plan.end = batch.last_offset().next();
        self.stage_file(&file_name(plan.last_base, FileKind::Log), bytes)
            .await?;
        let mut index = SegmentIndex::new(plan.last_base);
        index.note(indexed(&batch, 0), self.config().index_interval_bytes);
        self.stage_index(plan, index).await
    }

    async fn stage_index(&self, plan: &Truncation, mut index: SegmentIndex) -> io::Result<()> {
        let name = |kind| file_name(plan.last_base, kind);
        index.note_time();
        self.stage_file(
            &name(FileKind::OffsetIndex),
            &index.encode_offsets(plan.last_size_bytes),
        )
        .await?;
        self.stage_file(&name(FileKind::TimeIndex), &index.encode_times(plan.end))
            .await?;
        // Recovery would write this file too, but too late to report a full device.
        let aborted = self
            .inner
            .derived
            .borrow()
            .aborted(plan.last_base, plan.end);
        if !aborted.is_empty() {
            self.stage_file(&name(FileKind::TransactionIndex), &encode_aborted(&aborted))
                .await?;
        }
        Ok(())
    }

    /// Keeps the last checkpoint's snapshot, which usually leaves little to replay.
    async fn stage_snapshot(&self, plan: &mut Truncation) -> io::Result<()> {
        // An older snapshot may list an open transaction whose transaction marker is gone.
        plan.snapshots_from = self.dropped_below().min(plan.end);
        let embedded = self.inner.state.borrow().last_checkpoint.snapshot.clone();
        let recovered = self.inner.state.borrow().recovered_snapshot.clone();
        match embedded
            .into_iter()
            .chain(recovered)
            .find(|(offset, _)| (plan.snapshots_from..=plan.end).contains(offset))
        {
            Some((offset, bytes)) => {
                self.stage_file(&file_name(offset, FileKind::Snapshot), &bytes)
                    .await
            }
            None => Ok(()),
        }
    }

    /// Lowers what compaction has recorded to `end`.
    async fn stage_marks(&self, end: Offset) -> io::Result<()> {
        let mark = self.inner.state.borrow().compaction;
        let lowered = CompactionMark {
            gaps_below: mark.gaps_below.min(end),
            dirty_from: mark.dirty_from.min(end),
        };
        if lowered != mark {
            self.stage_file(
                COMPACTION_CHECKPOINT,
                encode_compaction_mark(lowered).as_bytes(),
            )
            .await?;
        }
        if self.dropped_below() > end {
            self.stage_file(DROPPED_BELOW, &encode_dropped_below(end))
                .await?;
        }
        Ok(())
    }

    async fn stage_file(&self, name: &str, contents: &[u8]) -> io::Result<()> {
        self.inner
            .core
            .disk
            .write_file(&self.staged_path(name), contents)
            .await
    }

    fn staged_path(&self, name: &str) -> PathBuf {
        self.dir().join(format!("{name}{STAGED_SUFFIX}"))
    }
}

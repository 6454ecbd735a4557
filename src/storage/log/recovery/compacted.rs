//! Recovery of an interrupted compaction.

use std::collections::{HashSet, VecDeque};
use std::rc::Rc;

use super::{Recovery, Start};
use crate::derived::DerivedState;
use crate::dropped::{DROPPED_BELOW, decode_dropped_below, encode_dropped_below};
use crate::error::OpenError;
use crate::log::scan::Found;
use crate::log::segment::Segment;
use crate::names::FileKind;
use crate::partition_files::{COMPACTION_CHECKPOINT, decode_compaction_mark, replace_file};
use ringmain_base::Offset;
use ringmain_io::disk::Disk;

impl<D: Disk, S: DerivedState> Recovery<'_, D, S> {
    /// Installs a complete replacement file, removes an incomplete one, and reads the offset below which records may be
    /// missing.
    pub(super) async fn finish_compaction(&mut self) -> Result<(), OpenError> {
        let disk = &self.core.disk;
        let finished = self.folder.finish_compaction(disk, self.dir).await;
        self.io(finished)?;
        if !self.folder.has_compaction_checkpoint {
            return Ok(());
        }
        let path = self.dir.join(COMPACTION_CHECKPOINT);
        let text = self.io(disk.read_file(&path).await)?;
        match decode_compaction_mark(&String::from_utf8_lossy(&text)) {
            Ok(mark) => self.compaction = mark,
            Err(error) => {
                // After a clean stop, the file is needed only to know what was already compacted.
                ringmain_base::log::warn!(file = %path.display(), %error, "the log is compacted anew");
            }
        }
        Ok(())
    }

    /// Renames a segment that was restored after compaction had merged its records into the previous segment.
    pub(super) async fn set_superseded_aside(&mut self) -> Result<(), OpenError> {
        let (files, bases) = (self.files(), self.folder.logs.keys().copied());
        let suspects: Vec<_> = bases.filter(|it| files.may_be_superseded(*it)).collect();
        for base in suspects {
            let Some((before, size_bytes)) = self.folder.logs.range(..base).next_back() else {
                continue;
            };
            let segment = self.existing_segment(*before, *size_bytes);
            let open = self.open_segment(&segment).await?;
            let (mut scanner, mut position, mut end) = (open.walk(*size_bytes), 0, *before);
            while let Found::Batch(batch) = self.io(scanner.batch_at(position, None).await)? {
                (position, end) = (position + batch.len() as u64, batch.last_offset().next());
            }
            if self.files().is_superseded(base, end) {
                let (disk, path) = (&self.core.disk, self.path(base, FileKind::Log));
                let aside = path.with_extension("superseded");
                self.io(disk.rename(&path, &aside).await)?;
                self.io(disk.sync_dir(self.dir).await)?;
                self.folder.logs.remove(&base);
                ringmain_base::log::warn!(file = %aside.display(), "compaction has replaced this segment, so it was renamed; remove it");
            }
        }
        Ok(())
    }

    /// Reads `dropped-below`. It is beyond the log end if a crash lost the replicated batches that it was raised for.
    pub(super) async fn dropped_below(&self, log_end: Offset) -> Result<Offset, OpenError> {
        if !self.folder.has_dropped_below {
            return Ok(Offset::ZERO);
        }
        let (disk, path) = (&self.core.disk, self.dir.join(DROPPED_BELOW));
        let offset = match decode_dropped_below(&self.io(disk.read_file(&path).await)?) {
            Ok(offset) if offset <= log_end => return Ok(offset),
            Ok(_) => log_end,
            Err(reason) => {
                ringmain_base::log::warn!(file = %path.display(), %reason, "the file is damaged; assuming that tombstones may be missing from all compacted segments");
                self.compaction.gaps_below
            }
        };
        self.io(replace_file(disk, self.dir, DROPPED_BELOW, &encode_dropped_below(offset)).await)?;
        Ok(offset)
    }

    /// The snapshot may predate the last compaction, and list aborted transactions whose transaction markers are gone.
    pub(super) async fn forget_removed_markers(
        &mut self,
        segments: &VecDeque<Rc<Segment<D::File>>>,
        log_end: Offset,
    ) -> Result<(), OpenError> {
        for (nth, segment) in segments.iter().enumerate() {
            if segment.base >= self.compaction.gaps_below {
                break;
            }
            let end = segments.get(nth + 1).map_or(log_end, |next| next.base);
            let aborted = self.derived.borrow().aborted(segment.base, end);
            if aborted.is_empty() || segment.is_missing.get() {
                continue;
            }
            let whole = Start {
                segment_base: segment.base,
                position: segment.size_bytes.get(),
                offset: end,
            };
            let index = self.saved_index(segment, whole).await;
            let open = self.open_segment(segment).await?;
            let mut scanner = open.look(whole.position);
            let mut gone = HashSet::new();
            for marker in aborted.iter().map(|one| one.last_offset) {
                let from = index
                    .as_ref()
                    .map(|index| index.position_at_or_before(marker));
                let mut position = from.unwrap_or(0);
                while let Found::Batch(batch) = self.io(scanner.header_at(position).await)? {
                    if batch.last_offset() >= marker {
                        if batch.last_offset() > marker {
                            gone.insert(marker);
                        }
                        break;
                    }
                    position += batch.len() as u64;
                }
            }
            self.derived.borrow_mut().forget_aborted(&gone);
        }
        Ok(())
    }

    /// The offset at which the next batch must begin, unless compaction may have removed that batch.
    pub(super) fn due(&self, offset: Option<Offset>) -> Option<Offset> {
        offset.filter(|offset| *offset >= self.compaction.gaps_below)
    }
}

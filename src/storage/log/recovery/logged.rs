//! Applies a log's commit log entries to its segments before they are scanned, or keeps the batches WAL-only.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;

use super::{AppendBatch, Folder, Recovery};
use crate::batch_view::BatchView;
use crate::commit::format::{Entry, EntryKind, HeadersChecksum, Reference};
use crate::commit::spill::{SPILL_FILE, read_entries};
use crate::derived::DerivedState;
use crate::error::OpenError;
use crate::log::wal_only::{WAL_ONLY_BYTES_MAX, WAL_ONLY_CORE_BYTES_MAX};
use crate::names::FileKind;
use ringmain_base::Offset;
use ringmain_base::limits::DISK_BLOCK_BYTES;
use ringmain_io::disk::{Disk, DiskFile, OpenMode};

const BLOCK: u64 = DISK_BLOCK_BYTES as u64;

/// The size of one write to a segment.
const WRITE_BYTES: usize = 1 << 20;

/// Consecutive bytes of a segment.
pub(super) struct Patch {
    segment_base: Offset,
    start: u64,
    bytes: Vec<u8>,
}

impl Patch {
    fn has_untimed(&self) -> bool {
        let mut rest = &self.bytes[..];
        while let Ok(batch) = BatchView::header(rest) {
            if !batch.max_timestamp().tells_age() {
                return true;
            }
            rest = rest.get(batch.len()..).unwrap_or_default();
        }
        false
    }

    /// Overlays bytes that begin within the patch or immediately after it.
    fn overlay(&mut self, position: u64, bytes: &[u8]) -> bool {
        let Some(at) = position.checked_sub(self.start).map(|at| at as usize) else {
            return false;
        };
        if at > self.bytes.len() {
            return false;
        }
        let end = at + bytes.len();
        if end > self.bytes.len() {
            self.bytes.resize(end, 0);
        }
        self.bytes[at..end].copy_from_slice(bytes);
        true
    }
}

/// Prepends the entries that earlier startups spilled to `logged`.
pub(super) async fn with_spilled<D: Disk>(
    disk: &D,
    dir: &Path,
    folder: &Folder,
    logged: Vec<Entry>,
) -> io::Result<Vec<Entry>> {
    if !folder.has_spill_file {
        return Ok(logged);
    }
    let mut entries = read_entries(disk, dir).await?;
    entries.extend(logged);
    Ok(entries)
}

impl<D: Disk, S: DerivedState> Recovery<'_, D, S> {
    /// Call this only when all entries are in flushed segments.
    pub(super) async fn remove_spill_file(&self) -> Result<(), OpenError> {
        if !self.folder.has_spill_file {
            return Ok(());
        }
        let disk = &self.core.disk;
        self.io(disk.remove_file(&self.dir.join(SPILL_FILE)).await)?;
        self.io(disk.sync_dir(self.dir).await)
    }

    /// Applies the entries in order. Everything below `from` is already in flushed segments. Segments that are entirely
    /// below the log start stay deleted.
    pub(super) async fn apply_logged(
        &mut self,
        mut logged: Vec<Entry>,
        mut from: Offset,
        log_start: Offset,
    ) -> Result<(), OpenError> {
        let logged_bases = logged.iter().map(|entry| entry.place.segment_base);
        let bases = self.folder.logs.keys().copied().chain(logged_bases);
        let first_base = bases
            .filter(|base| *base <= log_start)
            .max()
            .unwrap_or(Offset::ZERO);
        let gaps = self.unrestorable(&logged, first_base, from)?;
        logged.retain(|entry| !gaps.contains(&entry.place.segment_base));
        let mut patch: Option<Patch> = None;
        let mut durable_end = Offset::ZERO;
        for entry in logged {
            let place = entry.place;
            if place.segment_base < first_base
                && !self.folder.logs.contains_key(&place.segment_base)
            {
                continue;
            }
            let position = u64::from(place.position);
            match entry.kind {
                EntryKind::Inline(batches) => {
                    let Some(end) = end_offset(&batches) else {
                        let reason = "the commit log holds something that is no batch for there";
                        return Err(self.corrupt(place.segment_base, position, reason));
                    };
                    if end <= from {
                        continue;
                    }
                    durable_end = durable_end.max(end);
                    let goes_on = patch.as_mut().is_some_and(|patch| {
                        patch.segment_base == place.segment_base
                            && patch.overlay(position, &batches)
                    });
                    if !goes_on {
                        let next = Patch {
                            segment_base: place.segment_base,
                            start: position,
                            bytes: batches.to_vec(),
                        };
                        self.put(patch.replace(next)).await?;
                    }
                }
                EntryKind::Reference(reference) => {
                    if reference.end > from {
                        durable_end = durable_end.max(reference.end);
                        self.references.push_back(reference);
                    }
                }
                EntryKind::Truncation { end } => {
                    self.put(patch.take()).await?;
                    self.truncate(place.segment_base, position).await?;
                    self.references.retain(|reference| reference.end <= end);
                    self.durable_offset = self.durable_offset.min(end);
                    durable_end = durable_end.min(end);
                    from = from.min(end);
                }
                // Deletions were filtered out when the commit logs were read.
                EntryKind::Deletion => {}
            }
        }
        match patch {
            Some(patch) if self.may_stay_wal_only(&patch, from) => self.wal_only = Some(patch),
            patch => self.put(patch).await?,
        }
        self.durable_offset = self.durable_offset.max(durable_end);
        Ok(())
    }

    /// A segment without a file is recreated only if the commit log has all of it. Otherwise the original is missing,
    /// and its name must stay free. Returns the base offsets of such segments that are closed, and fails for any other.
    fn unrestorable(
        &self,
        logged: &[Entry],
        first_base: Offset,
        from: Offset,
    ) -> Result<Vec<Offset>, OpenError> {
        let mut gaps = Vec::new();
        let lacks_file = |base| base >= first_base && !self.folder.logs.contains_key(&base);
        if !logged.iter().any(|it| lacks_file(it.place.segment_base)) {
            return Ok(gaps);
        }
        // The positions that entries cover, and the offset at which each ends.
        let mut pieces = BTreeMap::<Offset, BTreeSet<(u64, u64, Offset)>>::new();
        let mut bases: BTreeSet<Offset> = self.folder.logs.keys().copied().collect();
        let mut log_end = self.durable_offset;
        for entry in logged {
            let (base, start) = (entry.place.segment_base, u64::from(entry.place.position));
            match &entry.kind {
                EntryKind::Inline(batches) => {
                    if let Some(end) = end_offset(batches).filter(|end| *end > from) {
                        log_end = log_end.max(end);
                        bases.insert(base);
                        if lacks_file(base) {
                            pieces.entry(base).or_default().insert((
                                start,
                                start + batches.len() as u64,
                                end,
                            ));
                        }
                    }
                }
                EntryKind::Reference(reference) => log_end = log_end.max(reference.end),
                // Only the scan can tell what is left.
                EntryKind::Truncation { .. } => return Ok(gaps),
                EntryKind::Deletion => {}
            }
        }
        for (base, pieces) in pieces {
            let mut covered = (0, base);
            for (start, position, offset) in pieces {
                if start <= covered.0 {
                    covered = covered.max((position, offset));
                }
            }
            if covered.1 >= *bases.range(base..).nth(1).unwrap_or(&log_end) {
                continue;
            }
            if Some(base) > self.last_base() {
                let reason = "the file is missing, and the commit log does not restore it";
                return Err(self.corrupt(base, covered.0, reason));
            }
            gaps.push(base);
        }
        Ok(gaps)
    }

    /// Whether the last logged batches may stay WAL-only. They must be few, and start exactly at the end of the last
    /// file, so that nothing there needs truncating. `flushed` is the offset up to which the checkpoint trusts that
    /// file.
    fn may_stay_wal_only(&self, patch: &Patch, flushed: Offset) -> bool {
        let follows = match self.folder.logs.last_key_value() {
            Some((base, size_bytes)) => patch.segment_base == *base && patch.start == *size_bytes,
            None => (patch.segment_base, patch.start, flushed) == (Offset::ZERO, 0, Offset::ZERO),
        };
        follows
            && patch.bytes.len() <= WAL_ONLY_BYTES_MAX
            // During startup, all unwritten bytes are WAL-only batches.
            && self.core.unwritten_bytes() + patch.bytes.len() <= WAL_ONLY_CORE_BYTES_MAX
            && self.references.is_empty()
            && self.config.flush_messages <= 1
            && !self.folder.has_spill_file
            && !self.fencing.is_folder_behind
            // Without timestamps, retention uses the file's modification time, which must cover these batches.
            && !patch.has_untimed()
    }

    /// Returns the batches of a patch that follows the written data, and applies them to the derived state.
    pub(super) fn replay_wal_only(
        &mut self,
        patch: Patch,
        written_end: Offset,
    ) -> Result<Vec<AppendBatch>, OpenError> {
        let bytes = Bytes::from(patch.bytes);
        let mut batches: Vec<AppendBatch> = Vec::new();
        let (mut at, mut expected) = (0, written_end);
        while at < bytes.len() {
            let position = patch.start + at as u64;
            let corrupt = |reason: String| self.corrupt(patch.segment_base, position, reason);
            let batch =
                BatchView::whole(&bytes[at..]).map_err(|fault| corrupt(fault.to_string()))?;
            if batch.base_offset() != expected {
                let found = batch.base_offset();
                return Err(corrupt(format!(
                    "the log is at {expected} where the commit log goes on at {found}"
                )));
            }
            self.apply_to_derived(&batch);
            batches.push(AppendBatch {
                bytes: bytes.slice(at..at + batch.len()),
                base_offset: batch.base_offset(),
                last_offset: batch.last_offset(),
                max_timestamp: batch.max_timestamp(),
                leader_epoch: batch.leader_epoch(),
            });
            at += batch.len();
            expected = batch.last_offset().next();
        }
        self.report.applied_bytes += bytes.len() as u64;
        Ok(batches)
    }

    /// Writes a patch into its segment, creating the file if it is missing, and flushes it.
    async fn put(&mut self, patch: Option<Patch>) -> Result<(), OpenError> {
        let Some(patch) = patch else { return Ok(()) };
        let disk = &self.core.disk;
        let path = self.path(patch.segment_base, FileKind::Log);
        let known = self.folder.logs.get(&patch.segment_base).copied();
        if known.is_none() {
            self.secure_last_size().await?;
        }
        let file = self.io(disk.open(&path, OpenMode::Create).await)?;
        let size_bytes = known.unwrap_or(0);
        let end = patch.start + patch.bytes.len() as u64;
        let first_block = patch.start - patch.start % BLOCK;
        let end_block = end.next_multiple_of(BLOCK);
        let mut blocks = vec![0; (patch.start - first_block) as usize];
        // Preserve the bytes before the patch in its first block, and after it in its last block.
        if !blocks.is_empty() && size_bytes > first_block {
            let head = self.io(file.read_at(first_block, blocks.len()).await)?;
            blocks[..head.len()].copy_from_slice(&head);
        }
        blocks.extend_from_slice(&patch.bytes);
        let tail_bytes = (end_block - end) as usize;
        if size_bytes > end && tail_bytes > 0 {
            let tail = self.io(file.read_at(end, tail_bytes).await)?;
            blocks.extend_from_slice(&tail);
        }
        blocks.resize((end_block - first_block) as usize, 0);
        let mut position = first_block;
        for piece in blocks.chunks(WRITE_BYTES) {
            let mut buffer = file.allocate(piece.len());
            buffer.copy_from_slice(piece);
            self.io(file.write_at(Rc::new(buffer), position).await)?;
            position += piece.len() as u64;
        }
        self.io(file.sync_data().await)?;
        if known.is_none() {
            self.sync_entries().await?;
        }
        self.folder
            .logs
            .insert(patch.segment_base, size_bytes.max(end_block));
        self.report.applied_bytes += patch.bytes.len() as u64;
        Ok(())
    }

    /// Truncates the log at a position in a segment.
    async fn truncate(&mut self, segment_base: Offset, position: u64) -> Result<(), OpenError> {
        let disk = &self.core.disk;
        let later: Vec<Offset> = self
            .folder
            .logs
            .range(segment_base.next()..)
            .map(|(base, _)| *base)
            .collect();
        for base in later {
            self.io(disk.remove_file(&self.path(base, FileKind::Log)).await)?;
            self.folder.logs.remove(&base);
        }
        if let Some(size_bytes) = self.folder.logs.get_mut(&segment_base)
            && *size_bytes > position
        {
            *size_bytes = position;
            let path = self.path(segment_base, FileKind::Log);
            let file = self.io(disk.open(&path, OpenMode::Existing).await)?;
            self.io(file.truncate(position).await)?;
            self.io(file.sync_data().await)?;
        }
        self.io(disk.sync_dir(self.dir).await)
    }
}

/// Returns the offset after the last of these complete batches.
fn end_offset(batches: &[u8]) -> Option<Offset> {
    let mut rest = batches;
    let mut end = None;
    while !rest.is_empty() {
        let batch = BatchView::header(rest).ok()?;
        end = Some(batch.last_offset().next());
        rest = rest.get(batch.len()..)?;
    }
    end
}

/// Verifies a scanned batch against the commit log's reference to it.
pub(super) fn compare_reference(
    references: &mut VecDeque<Reference>,
    checksum: &mut Option<HeadersChecksum>,
    batch: &BatchView<'_>,
) -> Result<(), String> {
    while references
        .front()
        .is_some_and(|reference| reference.end <= batch.base_offset())
    {
        references.pop_front();
        *checksum = None;
    }
    let Some(reference) = references.front() else {
        return Ok(());
    };
    if reference.from == batch.base_offset() {
        *checksum = Some(HeadersChecksum::default());
    }
    let Some(running) = checksum else {
        return Ok(());
    };
    running.add(batch.bytes());
    if batch.last_offset().next() == reference.end && running.value() != reference.headers_checksum
    {
        return Err(format!(
            "offsets {} to {} are not what was acknowledged",
            reference.from,
            batch.last_offset()
        ));
    }
    Ok(())
}

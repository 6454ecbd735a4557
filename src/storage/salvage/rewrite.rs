//! Changes a replica's folder: stages its new segments, and commits them as a truncation at the log's end.

use std::io;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;

use super::batches::{Piece, Reader, Source};
use super::merge::{Epochs, merge};
use super::transactions::Hole;
use super::{Finding, GIVEN_UP_SEQUENCE, Replica, SEGMENT_OFFSETS_MAX, Salvage, aside_prefix};
use crate::BatchView;
use crate::commit::spill::{SPILL_FILE, append_to_spill_file};
use crate::log::Output;
use crate::log::recovery::folder::Folder;
use crate::log_manager::salvage::INCOMPLETE;
use crate::names::{FileKind, file_name};
use crate::partition_files::{
    LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA, encode_leader_epochs, encode_partition_metadata,
    replace_file,
};
use crate::truncation::{PENDING_TRUNCATION, SET_ASIDE, STAGED_SUFFIX, Truncation, finish_pending};
use ringmain_base::limits::BATCH_HEADER_BYTES;
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_io::disk::{Disk, DiskFile, OpenMode};
use ringmain_protocol::batch::assign;
use ringmain_protocol::compaction::filler;

/// A new segment is larger only if it has a single part, which is from one segment.
const SEGMENT_BYTES: u64 = 1 << 30;
/// The base sequence of an empty batch for offsets that compaction has removed.
const NO_SEQUENCE: i32 = -1;

/// A replica's new contents.
#[derive(Debug, Default)]
pub(super) struct Layout {
    pub sources: Vec<Source>,
    /// Where its first segment begins, which may be below the log start.
    pub from: Offset,
    pub log_start: Offset,
    /// The parts and the holes together cover the offsets from `from` to the end. Both are ascending.
    pub parts: Vec<Piece>,
    pub holes: Vec<Hole>,
    pub kept: Vec<KeptSegment>,
    pub epochs: Epochs,
    /// The names of the files to rename.
    pub replaced: Vec<String>,
    /// The names and contents of new files other than segments.
    pub small_files: Vec<(&'static str, Vec<u8>)>,
    /// The highest truncation count in any file.
    pub truncations: u32,
}

/// A segment whose file stays.
#[derive(Debug)]
pub(super) struct KeptSegment {
    pub offsets: Range<Offset>,
    pub size_bytes: u64,
    /// The segment was written since the checkpoint, or its file has another size.
    pub is_unfinished: bool,
}

/// What a new segment is made of.
enum Item<'a> {
    Part(&'a Piece),
    Marker(Offset, Bytes),
    Empty(Range<Offset>),
}

impl Item<'_> {
    fn offsets(&self) -> Range<Offset> {
        match self {
            Self::Part(part) => part.offsets.clone(),
            Self::Marker(offset, _) => *offset..offset.next(),
            Self::Empty(offsets) => offsets.clone(),
        }
    }
}

impl Layout {
    /// The items of each segment that has to be written.
    fn new_segments(&self) -> Vec<Vec<Item<'_>>> {
        let is_kept = |part: &&Piece| {
            let after = (self.kept).partition_point(|it| it.offsets.end <= part.offsets.start);
            (self.kept.get(after)).is_some_and(|it| it.offsets.contains(&part.offsets.start))
        };
        let mut parts = self.parts.iter().filter(|it| !is_kept(it)).peekable();
        let mut items = Vec::new();
        for hole in &self.holes {
            let is_before = |it: &&Piece| it.offsets.start < hole.offsets.start;
            items.extend(std::iter::from_fn(|| parts.next_if(is_before)).map(Item::Part));
            let mut next = hole.offsets.start;
            for (marker, timestamp) in &hole.markers {
                let mut batch = marker.encode(*timestamp);
                assign(&mut batch, next, self.epoch_at(next));
                items.push(Item::Marker(next, batch.freeze()));
                next = next.next();
            }
            while next < hole.offsets.end {
                let end = hole.offsets.end.min(next.plus(SEGMENT_OFFSETS_MAX));
                items.push(Item::Empty(next..end));
                next = end;
            }
        }
        items.extend(parts.map(Item::Part));
        let (mut segments, mut size_bytes) = (Vec::<Vec<Item<'_>>>::new(), 0);
        for item in items {
            let offsets = item.offsets();
            let bytes = match item {
                Item::Part(part) => part.bytes.end - part.bytes.start,
                Item::Marker(..) | Item::Empty(_) => 0,
            };
            let continues = |segment: &&mut Vec<Item<'_>>| {
                segment[segment.len() - 1].offsets().end == offsets.start
                    && offsets.end.0 - segment[0].offsets().start.0 <= SEGMENT_OFFSETS_MAX
                    && size_bytes + bytes <= SEGMENT_BYTES
            };
            match segments.last_mut().filter(continues) {
                Some(segment) => segment.push(item),
                None => {
                    segments.push(vec![item]);
                    size_bytes = 0;
                }
            }
            size_bytes += bytes;
        }
        segments
    }

    fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        self.epochs.at(offset).unwrap_or(LeaderEpoch(0))
    }

    /// Empty batches for `offsets`, one for each leader epoch.
    fn fillers(&self, mut offsets: Range<Offset>, sequence: i32) -> Vec<u8> {
        let mut bytes = Vec::new();
        while !offsets.is_empty() {
            let (base, end) = (
                offsets.start,
                offsets.end.min(self.epochs.end_at(offsets.start)),
            );
            let delta = (end.0 - base.0 - 1) as i32;
            bytes.extend_from_slice(&filler(base, delta, self.epoch_at(base), sequence));
            offsets.start = end;
        }
        bytes
    }
}

impl<D: Disk> Salvage<D> {
    /// Calls `visit` with the replica's readable batches in order, and changes nothing.
    pub async fn visit(&self, replica: &Replica, mut visit: impl FnMut(&Bytes)) -> io::Result<()> {
        let Ok(survey) = self.survey(replica).await? else {
            return Ok(());
        };
        let (parts, _) = merge(survey.pieces.iter(), survey.log_start..Offset(i64::MAX));
        let layout = Layout {
            sources: survey.sources,
            ..Layout::default()
        };
        for part in &parts {
            let see = async |batch: &Bytes, _| {
                visit(batch);
                Ok(())
            };
            self.visit_part(&layout, part, see).await?;
        }
        Ok(())
    }

    /// Calls `visit` with the batches that lie within the part's offsets.
    pub(super) async fn visit_part(
        &self,
        layout: &Layout,
        part: &Piece,
        mut visit: impl AsyncFnMut(&Bytes, Range<Offset>) -> io::Result<()>,
    ) -> io::Result<()> {
        let source = &layout.sources[part.source];
        let mut reader = Reader::open(&self.disk, &self.evidence.backlog, source).await?;
        let mut position = part.bytes.start;
        while position < part.bytes.end {
            let changed = || io::Error::other("a file has changed since it was examined");
            let bytes = reader.batch_at(position).await?.ok_or_else(changed)?;
            let batch = BatchView::header(&bytes).map_err(io::Error::other)?;
            let offsets = batch.base_offset()..batch.last_offset().next();
            if offsets.end > part.offsets.end {
                break;
            }
            if offsets.start >= part.offsets.start {
                visit(&bytes, offsets).await?;
            }
            position += bytes.len() as u64;
        }
        Ok(())
    }

    pub(super) async fn rewrite(&self, finding: &Finding) -> io::Result<()> {
        let (disk, dir, layout) = (&self.disk, &self.dir_of(&finding.replica), &finding.layout);
        disk.create_dir_all(dir).await?;
        disk.sync_dir(&self.data_dir).await?;
        self.remove_unfinished(dir).await?;
        let staged = self.stage(dir, finding).await;
        if staged.is_err() {
            // The disk may be full.
            let _ = self.remove_unfinished(dir).await;
        }
        let (last_base, last_size_bytes) = staged?;
        // Do what recovery would: truncate after the last batch, and let the indexes be rebuilt.
        for kept in layout.kept.iter().filter(|it| it.is_unfinished) {
            let path = |kind| dir.join(file_name(kept.offsets.start, kind));
            let indexes = [FileKind::OffsetIndex, FileKind::TimeIndex];
            disk.remove_files(indexes.map(path).into()).await?;
            let file = disk.open(&path(FileKind::Log), OpenMode::Existing).await?;
            if file.size().await? != kept.size_bytes {
                file.truncate(kept.size_bytes).await?;
            }
            file.sync_data().await?;
        }
        disk.sync_dir(dir).await?;
        let truncation = Truncation {
            count: layout.truncations + 1,
            log_start: layout.log_start,
            end: finding.end,
            kept_from: layout.from,
            snapshots_from: Offset::ZERO,
            last_base,
            last_size_bytes,
        };
        replace_file(disk, dir, PENDING_TRUNCATION, &truncation.encode()).await?;
        finish_pending(disk, dir).await
    }

    async fn remove_unfinished(&self, dir: &Path) -> io::Result<()> {
        let mut folder = Folder::list(&self.disk, dir).await?;
        folder.finish_compaction(&self.disk, dir).await
    }

    /// Returns the base and the size of the last segment.
    async fn stage(&self, dir: &Path, finding: &Finding) -> io::Result<(Offset, u64)> {
        let (disk, layout) = (&self.disk, &finding.layout);
        let path = |name: &str| dir.join(format!("{name}{STAGED_SUFFIX}"));
        let last = layout
            .kept
            .last()
            .map(|it| (it.offsets.start, it.size_bytes));
        let mut last = last.unwrap_or((Offset::UNKNOWN, 0));
        for items in layout.new_segments() {
            let base = items[0].offsets().start;
            let staged = path(&file_name(base, FileKind::Log));
            last = last.max((base, self.write_segment(&staged, layout, &items).await?));
            // Without timestamps, retention uses the file's modification time. This file must not delay the expiry of
            // later segments. Nor must it expire early, because a group that has committed one of its offsets would be
            // reset.
            let next = layout.kept.iter().find(|it| it.offsets.start > base);
            if let Some(next) = next.filter(|_| items.iter().all(|it| matches!(it, Item::Empty(_))))
            {
                let next = dir.join(file_name(next.offsets.start, FileKind::Log));
                if let Some(time) = disk.modified(&next).await? {
                    disk.set_modified(&staged, time).await?;
                }
            }
        }
        let prefix = aside_prefix(&disk.list_dir(dir).await?, &layout.replaced);
        let list = [&[prefix][..], &layout.replaced].concat().join("\n");
        let epochs = encode_leader_epochs(&layout.epochs.0);
        let files = [
            (SET_ASIDE, list.into()),
            (LEADER_EPOCH_CHECKPOINT, epochs.into()),
        ];
        for (name, contents) in layout.small_files.iter().chain(&files) {
            disk.write_file(&path(name), contents).await?;
        }
        Ok(last)
    }

    /// Returns its size.
    async fn write_segment(
        &self,
        path: &Path,
        layout: &Layout,
        items: &[Item<'_>],
    ) -> io::Result<u64> {
        let file = self.disk.open(path, OpenMode::Create).await?;
        let (mut output, mut next) = (Output::new(&file), items[0].offsets().start);
        for item in items {
            match item {
                Item::Part(part) => {
                    let copy = async |batch: &Bytes, offsets: Range<Offset>| {
                        output
                            .put(&layout.fillers(next..offsets.start, NO_SEQUENCE))
                            .await?;
                        next = offsets.end;
                        let mut header = batch[..BATCH_HEADER_BYTES].to_vec();
                        assign(&mut header, offsets.start, part.epoch);
                        output.put(&header).await?;
                        output.put(&batch[BATCH_HEADER_BYTES..]).await
                    };
                    self.visit_part(layout, part, copy).await?;
                }
                Item::Marker(offset, batch) => {
                    output.put(batch).await?;
                    next = offset.next();
                }
                Item::Empty(_) => {}
            }
            let sequence = match item {
                Item::Empty(_) => GIVEN_UP_SEQUENCE,
                Item::Part(_) | Item::Marker(..) => NO_SEQUENCE,
            };
            let end = item.offsets().end;
            output.put(&layout.fillers(next..end, sequence)).await?;
            next = end;
        }
        output.finish().await
    }

    /// Keeps a replica offline until it is rebuilt, with the entries that a later salvage would need.
    pub(super) async fn defer(&self, finding: &Finding) -> io::Result<()> {
        let (disk, key) = (&self.disk, finding.replica.key);
        let dir = &self.dir_of(&finding.replica);
        disk.create_dir_all(dir).await?;
        disk.sync_dir(&self.data_dir).await?;
        replace_file(disk, dir, INCOMPLETE, &[]).await?;
        if !(disk.list_dir(dir).await?.iter()).any(|it| it == PARTITION_METADATA) {
            let text = encode_partition_metadata(key.topic_id);
            replace_file(disk, dir, PARTITION_METADATA, text.as_bytes()).await?;
        }
        let Some(entries) = (self.evidence.rescued.partitions).get(&(key.topic_id, key.partition))
        else {
            return Ok(());
        };
        if (self.evidence.spill_file_in(dir).await?).is_some_and(|it| !it.is_intact) {
            self.put_aside(&dir.join(SPILL_FILE)).await?;
        }
        append_to_spill_file(disk, dir, entries).await
    }
}

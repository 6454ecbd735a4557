//! The on-disk format of a backlog file.
//!
//! ```text
//! file    groups from byte 0 on; once it is sealed: runs, zeros, spans, u32 length of spans
//! group   as in the commit log, numbered from 1 in each file. An entry is a run, and has its marker's id as the ownership.
//! runs    "RMBR"  u32 version  u32 CRC-32C; for each marker: u64 id  u32 runs;
//!         for each run: u32 position in the segment  u32 length  u32 position in the file
//! spans   "RMBS"  u32 version  u32 CRC-32C  u64 id of the file  u32 position of runs  u32 length of runs;
//!         for each span: u64 marker id  u32 start  u32 end
//! ```
//! Big-endian. Startup reads the spans, and one entry for each backlog marker. Both parts of the table duplicate what
//! the commit groups contain, so a scan rebuilds a missing or damaged table.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use bytes::{Buf, BufMut};

use super::MarkerId;
use crate::commit::format::{EntryKind, EntryPlace, GroupHeader, decode_entries};
use crate::commit::replay::Window;
use crate::framing::{frame, unframe};
use ringmain_base::limits::DISK_BLOCK_BYTES;
use ringmain_io::disk::DiskFile;
use ringmain_protocol::wire::Reader;

const RUNS_MAGIC: &[u8; 4] = b"RMBR";
const SPANS_MAGIC: &[u8; 4] = b"RMBS";

/// A file with this many runs is full, which bounds its table.
pub(crate) const RUNS_MAX: usize = 32 << 10;

/// The size limit of either part of a table. A commit group that starts below [`RUNS_MAX`] adds fewer than `RUNS_MAX`
/// runs.
const PART_BYTES_MAX: u32 = 4 << 20;

/// The size of the first read at a file's end, enough for the spans of 500 partitions.
const END_BYTES: u64 = 8 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Run {
    /// The position in the segment.
    pub position: u32,
    pub len: u32,
    pub(crate) file_position: u32,
}

impl Run {
    pub fn end(&self) -> u32 {
        self.position.saturating_add(self.len)
    }
}

/// Where a file's run table is.
#[derive(Debug)]
pub enum Table {
    /// Until the file is sealed.
    Memory(RunTable),
    Disk {
        position: u32,
        len: u32,
    },
}

impl Table {
    pub(super) fn new() -> Self {
        Self::Memory(RunTable::default())
    }
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct RunTable {
    /// Each list is sorted by position.
    runs: BTreeMap<MarkerId, Vec<Run>>,
    /// Where the last group ends.
    pub(crate) groups_end: u32,
}

/// What startup needs of a file.
pub(super) struct Summary {
    pub spans: Vec<(MarkerId, Range<u32>)>,
    pub table: Table,
}

impl RunTable {
    pub fn add(&mut self, id: MarkerId, run: Run) {
        self.runs.entry(id).or_default().push(run);
    }

    /// Returns the file positions and lengths of a range of a segment, or `None` unless all its runs are in this table.
    pub(super) fn locate(&self, id: MarkerId, range: Range<u32>) -> Option<Vec<(u64, u64)>> {
        let runs = self.runs.get(&id)?;
        let mut runs = runs[runs.partition_point(|run| run.end() <= range.start)..].iter();
        let (mut at, mut places) = (range.start, Vec::new());
        while at < range.end {
            let run = runs.next()?;
            let (skip, end) = (at.checked_sub(run.position)?, run.end().min(range.end));
            let position = u64::from(run.file_position) + u64::from(skip);
            places.push((position, u64::from(end.checked_sub(at)?)));
            at = end;
        }
        Some(places)
    }

    pub(super) fn spans(&self) -> Vec<(MarkerId, Range<u32>)> {
        let mut spans: Vec<(MarkerId, Range<u32>)> = Vec::new();
        for (id, runs) in &self.runs {
            for run in runs {
                match spans.last_mut() {
                    Some((last, span)) if last == id && span.end == run.position => {
                        span.end = run.end();
                    }
                    _ => spans.push((*id, run.position..run.end())),
                }
            }
        }
        spans
    }

    /// Returns the partition and segment of a backlog marker, from the entry of its first run. Returns `None` if that
    /// entry is damaged.
    pub(super) async fn place_of<F: DiskFile>(
        &self,
        file: &F,
        id: MarkerId,
    ) -> io::Result<Option<EntryPlace>> {
        let len = EntryPlace::BEFORE_BATCHES_BYTES;
        let first = self.runs.get(&id).and_then(|runs| runs.first());
        let Some(position) = first.and_then(|it| it.file_position.checked_sub(len as u32)) else {
            return Ok(None);
        };
        let bytes = file.read_at(position.into(), len).await?;
        let place = EntryPlace::decode(&mut Reader::new(&bytes)).ok();
        Ok(place.filter(|it| it.ownership == id.0))
    }

    /// Whether a table begins where the scanned commit groups end, which proves that none was cut off.
    pub(super) async fn was_sealed<F: DiskFile>(&self, file: &F) -> io::Result<bool> {
        let bytes = file
            .read_at(self.groups_end.into(), RUNS_MAGIC.len())
            .await?;
        Ok(bytes[..] == RUNS_MAGIC[..])
    }

    /// Whether anything but a table or unused space follows the scanned groups.
    pub(super) async fn is_torn<F: DiskFile>(&self, file: &F) -> io::Result<bool> {
        let block = file.read_at(self.groups_end.into(), DISK_BLOCK_BYTES);
        let block = block.await?;
        Ok(!block.starts_with(RUNS_MAGIC) && block.iter().any(|byte| *byte != 0))
    }

    /// Returns the blocks that follow the commit groups in a sealed file, and the table's location on disk.
    pub(super) fn encode(&self, file_id: u64) -> (Vec<u8>, Table) {
        let mut body = Vec::new();
        for (id, runs) in &self.runs {
            body.put_u64(id.0);
            body.put_u32(runs.len() as u32);
            for run in runs {
                body.put_u32(run.position);
                body.put_u32(run.len);
                body.put_u32(run.file_position);
            }
        }
        let mut blocks = frame(RUNS_MAGIC, &body);
        let (position, len) = (self.groups_end, blocks.len() as u32);
        body.clear();
        body.put_u64(file_id);
        body.put_u32(position);
        body.put_u32(len);
        for (id, span) in self.spans() {
            body.put_u64(id.0);
            body.put_u32(span.start);
            body.put_u32(span.end);
        }
        let mut end = frame(SPANS_MAGIC, &body);
        end.put_u32(end.len() as u32);
        let size = (blocks.len() + end.len()).next_multiple_of(DISK_BLOCK_BYTES);
        blocks.resize(size - end.len(), 0);
        blocks.append(&mut end);
        (blocks, Table::Disk { position, len })
    }

    /// `None` if the runs are damaged.
    pub(super) async fn read<F: DiskFile>(
        file: &F,
        position: u32,
        len: u32,
    ) -> io::Result<Option<Self>> {
        let len = len.min(PART_BYTES_MAX) as usize;
        let bytes = file.read_at(position.into(), len).await?;
        Ok(Self::decode(&bytes, position))
    }

    fn decode(bytes: &[u8], groups_end: u32) -> Option<Self> {
        let mut body = unframe(RUNS_MAGIC, bytes).ok()?;
        let mut runs = BTreeMap::new();
        while !body.is_empty() {
            let id = MarkerId(body.try_get_u64().ok()?);
            let own = (0..body.try_get_u32().ok()?).map(|_| {
                Some(Run {
                    position: body.try_get_u32().ok()?,
                    len: body.try_get_u32().ok()?,
                    file_position: body.try_get_u32().ok()?,
                })
            });
            runs.insert(id, own.collect::<Option<_>>()?);
        }
        Some(Self { runs, groups_end })
    }

    /// Builds the table from the commit groups. Groups after a gap were never acknowledged, unless a later group says
    /// that they were fsynced. In that case the second result is the position of the damage.
    pub(super) async fn scan<F: DiskFile>(
        file: &F,
        file_id: u64,
    ) -> io::Result<(Self, Option<u64>)> {
        let size_bytes = file.size().await?.min(u32::MAX.into());
        let mut window = Window::new(file);
        let (mut groups, mut position) = (Vec::new(), 0);
        let (mut chain, mut chain_end, mut flushed) = (0, 0, 0);
        while position < size_bytes {
            let group = window.group_at(position).await?.and_then(|bytes| {
                let header = GroupHeader::decode_whole(&bytes).filter(|it| it.log_id == file_id)?;
                Some((decode_entries(&bytes, &header).ok()?, header, bytes))
            });
            let Some((entries, header, bytes)) = group else {
                position += DISK_BLOCK_BYTES as u64;
                continue;
            };
            let runs = entries.into_iter().filter_map(|entry| {
                let EntryKind::Inline(batches) = entry.kind else {
                    return None;
                };
                let at = batches.as_ptr().addr().wrapping_sub(bytes.as_ptr().addr());
                let run = Run {
                    position: entry.place.position,
                    len: batches.len() as u32,
                    file_position: (position as u32).wrapping_add(at as u32),
                };
                (run.len > 0).then_some((MarkerId(entry.place.ownership), run))
            });
            let runs: Vec<_> = runs.collect();
            let end = position + header.padded_len() as u64;
            if position == chain_end && header.sequence == chain + 1 {
                (chain, chain_end) = (header.sequence, end);
            }
            flushed = header.flushed.max(flushed);
            groups.push((header.sequence, end, runs));
            position = end;
        }
        let mut table = Self::default();
        groups.retain(|(sequence, ..)| *sequence <= chain.max(flushed));
        for (_, end, runs) in groups {
            table.groups_end = end as u32;
            runs.into_iter().for_each(|(id, run)| table.add(id, run));
        }
        Ok((table, (flushed > chain).then_some(chain_end)))
    }
}

/// For `tests/fuzz`: decodes the bytes as each part of a table, and uses the result.
#[cfg(fuzzing)]
pub fn check_backlog_table(bytes: &[u8]) {
    Summary::decode(bytes, 0);
    if let Some(table) = RunTable::decode(bytes, 0) {
        for (id, span) in table.spans() {
            table.locate(id, span);
        }
        table.encode(0);
    }
}

impl Summary {
    /// `None` if the file is not sealed, or its end is damaged.
    pub async fn read<F: DiskFile>(
        file: &F,
        file_id: u64,
        size_bytes: u64,
    ) -> io::Result<Option<Self>> {
        let read_end = async |len: u64| {
            let start = size_bytes.saturating_sub(len);
            file.read_at(start, (size_bytes - start) as usize).await
        };
        if size_bytes == 0 {
            return Ok(None);
        }
        let mut end = read_end(END_BYTES).await?;
        let len = end.last_chunk().map(|len| u32::from_be_bytes(*len));
        let Some(len) = len.filter(|len| *len <= PART_BYTES_MAX) else {
            return Ok(None);
        };
        let len = len as usize + size_of::<u32>();
        if len > end.len() {
            end = read_end(len as u64).await?;
        }
        let start = end.len().checked_sub(len);
        let spans = start.map(|start| &end[start..end.len() - size_of::<u32>()]);
        Ok(spans.and_then(|spans| Self::decode(spans, file_id)))
    }

    fn decode(bytes: &[u8], file_id: u64) -> Option<Self> {
        let mut body = unframe(SPANS_MAGIC, bytes).ok()?;
        body.try_get_u64().ok().filter(|id| *id == file_id)?;
        let table = Table::Disk {
            position: body.try_get_u32().ok()?,
            len: body.try_get_u32().ok()?,
        };
        let mut spans = Vec::new();
        while !body.is_empty() {
            let id = MarkerId(body.try_get_u64().ok()?);
            let span = body.try_get_u32().ok()?..body.try_get_u32().ok()?;
            spans.push((id, Some(span).filter(|it| !it.is_empty())?));
        }
        Some(Self { spans, table })
    }
}

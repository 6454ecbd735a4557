//! Finds the intact batches of a file, including those after damage.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;

use bytes::Bytes;

use crate::BatchView;
use crate::backlog::segment::{OpenFile, SegmentBacklog};
use crate::backlog::{CoreBacklog, MarkerId, Span};
use crate::error::is_unreadable;
use ringmain_base::limits::{BATCH_HEADER_BYTES, DISK_BLOCK_BYTES};
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_io::disk::{Disk, DiskFile, OpenMode};
use ringmain_protocol::batch::Attributes;
use ringmain_protocol::marker::MARKER_BYTES;

const WINDOW_BYTES: usize = 1 << 20;
const BLOCK: u64 = DISK_BLOCK_BYTES as u64;

/// Where batches may be.
#[derive(Debug, Clone)]
pub(super) enum Source {
    Memory(Bytes),
    File {
        path: PathBuf,
        size_bytes: u64,
        /// The parts that are in the backlog.
        runs: Option<(MarkerId, Vec<Span>)>,
    },
}

/// Reads a source, and returns zeros for its unreadable parts.
pub(super) struct Reader<F: DiskFile> {
    file: Option<OpenFile<F>>,
    /// The span boundaries. A read never crosses one, because a short read would lose the data that follows.
    edges: Vec<u64>,
    pub size_bytes: u64,
    start: u64,
    window: Bytes,
    has_unreadable: bool,
}

impl<F: DiskFile> Reader<F> {
    pub async fn open<D: Disk<File = F>>(
        disk: &D,
        backlog: &Rc<CoreBacklog<D>>,
        source: &Source,
    ) -> io::Result<Self> {
        let (mut file, mut edges, mut window) = (None, Vec::new(), Bytes::new());
        let size_bytes = match source {
            Source::Memory(bytes) => {
                window = bytes.clone();
                bytes.len() as u64
            }
            Source::File {
                path,
                size_bytes,
                runs,
            } => {
                let mut own = SegmentBacklog::default();
                if let Some((id, spans)) = runs {
                    edges.extend(
                        spans
                            .iter()
                            .flat_map(|it| [it.start, it.end].map(u64::from)),
                    );
                    own = SegmentBacklog::found(*id, spans.clone(), *size_bytes, true);
                }
                let handle = disk.open(path, OpenMode::Existing).await?;
                file = Some(OpenFile::new(handle, Rc::new(own), backlog.clone()));
                *size_bytes
            }
        };
        Ok(Self {
            file,
            edges,
            size_bytes,
            start: 0,
            window,
            has_unreadable: false,
        })
    }

    /// The bytes from `position` on: at least `len`, unless the source ends.
    pub(crate) async fn bytes_at(&mut self, position: u64, len: usize) -> io::Result<Bytes> {
        let position = position.min(self.size_bytes);
        let end_of = |len: usize| self.size_bytes.min(position + len as u64);
        let held = self.start..=self.start + self.window.len() as u64;
        if let Some(file) = &self.file
            && !(held.contains(&position) && held.contains(&end_of(len)))
        {
            let (end, mut bytes) = (end_of(len.max(WINDOW_BYTES)), Vec::new());
            let (mut at, mut by_block_below) = (position, 0);
            while at < end {
                let edge = self.edges.get(self.edges.partition_point(|it| *it <= at));
                let mut until = end.min(at + WINDOW_BYTES as u64);
                until = edge.map_or(until, |edge| until.min(*edge));
                if at < by_block_below {
                    until = until.min((at + 1).next_multiple_of(BLOCK));
                }
                match file.read_at(at, (until - at) as usize).await {
                    Ok(read) => bytes.extend_from_slice(&read),
                    Err(error) if !is_damage(&error) => return Err(error),
                    Err(_) if at >= by_block_below => {
                        by_block_below = until;
                        continue;
                    }
                    Err(_) => self.has_unreadable = true,
                }
                bytes.resize((until - position) as usize, 0);
                at = until;
            }
            (self.start, self.window) = (position, bytes.into());
        }
        Ok(self.window.slice((position - self.start) as usize..))
    }

    /// The batch at `position`, if it is whole and its CRC is right.
    pub(crate) async fn batch_at(&mut self, position: u64) -> io::Result<Option<Bytes>> {
        let header = self.bytes_at(position, BATCH_HEADER_BYTES).await?;
        let len = BatchView::header(&header).map(|it| it.len()).ok();
        let Some(len) = len.filter(|len| position + *len as u64 <= self.size_bytes) else {
            return Ok(None);
        };
        let bytes = self.bytes_at(position, len).await?;
        Ok(BatchView::whole(&bytes).is_ok().then(|| bytes.slice(..len)))
    }

    async fn header_at(&mut self, position: u64) -> io::Result<Option<Header>> {
        let bytes = self.bytes_at(position, BATCH_HEADER_BYTES).await?;
        Ok(BatchView::header(&bytes).ok().map(|it| Header::of(&it)))
    }
}

/// A backlog file that lacks a run listed in its table also counts as damage.
pub(super) fn is_damage(error: &io::Error) -> bool {
    is_unreadable(error) || error.kind() == io::ErrorKind::InvalidData
}

#[derive(Clone, Copy)]
struct Header {
    len: u64,
    base: Offset,
    offset_count: i64,
    record_count: i64,
    epoch: LeaderEpoch,
    is_transactional: bool,
    is_control: bool,
}

impl Header {
    fn of(batch: &BatchView<'_>) -> Self {
        Self {
            len: batch.len() as u64,
            base: batch.base_offset(),
            offset_count: batch.offset_count(),
            record_count: batch.records_count().into(),
            epoch: batch.leader_epoch(),
            is_transactional: Attributes(batch.attributes()).is_transactional(),
            is_control: Attributes(batch.attributes()).is_control(),
        }
    }

    fn end(self) -> Offset {
        self.base.plus(self.offset_count)
    }
}

/// Consecutive intact batches of one leader epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Piece {
    /// Includes the offsets that compaction has removed.
    pub offsets: Range<Offset>,
    pub bytes: Range<u64>,
    pub epoch: LeaderEpoch,
    /// The index into the replica's sources.
    pub source: usize,
}

/// A damaged batch whose header says which offsets it had.
#[derive(Debug, Clone)]
pub(super) struct DamagedBatch {
    pub offsets: Range<Offset>,
    pub may_be_marker: bool,
    /// According to the batch's header.
    pub end_position: u64,
}

/// What is known of a source's batches.
pub(super) struct Expected {
    pub bytes: Range<u64>,
    pub segment_base: Offset,
    /// Whether the bytes are the segment's first.
    pub is_at_base: bool,
    pub next_base: Option<Offset>,
    pub gaps_below: Offset,
    /// A position where a batch should end, and its offset.
    pub mark: Option<(u64, Offset)>,
    /// Where the listed leader epochs begin, ascending. No piece spans one, whatever its batches say.
    pub epoch_starts: Vec<Offset>,
}

#[derive(Debug, Default)]
pub(super) struct Scanned {
    pub pieces: Vec<Piece>,
    pub damaged: Vec<DamagedBatch>,
    /// The length of the source's undamaged prefix.
    pub clean_bytes: u64,
    pub clean_end: Offset,
    /// Whether anything but zeros follows that prefix.
    pub has_rest: bool,
    pub has_mark: bool,
    pub has_transactions: bool,
}

impl Scanned {
    /// Returns the end offset of the intact and damaged batches.
    pub fn end(&self) -> Offset {
        let ends = self.pieces.iter().map(|it| it.offsets.end);
        let damaged = self.damaged.iter().map(|it| it.offsets.end);
        ends.chain(damaged).max().unwrap_or_default()
    }
}

pub(super) async fn scan<F: DiskFile>(
    reader: &mut Reader<F>,
    source: usize,
    expected: &Expected,
) -> io::Result<Scanned> {
    let base = expected.segment_base;
    let mut found = Scanned {
        clean_end: base,
        ..Scanned::default()
    };
    // A segment's offsets fit in 31 bits. Arbitrary bytes rarely pass that check, so few CRCs are computed in vain.
    let highest = base.plus(i32::MAX.into());
    let (mut position, mut next) = (expected.bytes.start, base);
    let (mut is_adjacent, mut is_clean) = (expected.is_at_base, true);
    while position < expected.bytes.end {
        let header = reader.header_at(position).await?;
        let mut intact = None;
        if let Some(header) = header.filter(|it| (next..=highest).contains(&it.base))
            && (header.base == next
                || may_skip(reader, position, header, is_adjacent, expected).await?)
        {
            intact = reader.batch_at(position).await?.map(|_| header);
        }
        let Some(header) = intact else {
            let is_first = position == expected.bytes.start && !expected.is_at_base;
            let damaged = header
                .filter(|it| is_adjacent || (is_first && (next..=highest).contains(&it.base)));
            let damaged = damaged.map(|it| (it, if is_adjacent { next } else { it.base }));
            position = skip_damage(reader, position, damaged, next..highest, &mut found).await?;
            (is_adjacent, is_clean) = (false, false);
            continue;
        };
        let is_compacted = is_adjacent && header.base <= expected.gaps_below;
        let from = if is_compacted { next } else { header.base };
        let end = position + header.len;
        let begins_epoch = expected.epoch_starts.binary_search(&header.base).is_ok();
        match found.pieces.last_mut() {
            Some(last)
                if is_adjacent && from == next && last.epoch == header.epoch && !begins_epoch =>
            {
                (last.offsets.end, last.bytes.end) = (header.end(), end);
            }
            _ => found.pieces.push(Piece {
                offsets: from..header.end(),
                bytes: position..end,
                epoch: header.epoch,
                source,
            }),
        }
        is_clean &= from == next;
        (position, next, is_adjacent) = (end, header.end(), true);
        found.has_transactions |= header.is_transactional;
        found.has_rest |= !is_clean;
        if is_clean {
            (found.clean_bytes, found.clean_end) = (position, next);
            found.has_mark |= expected.mark == Some((position, next));
        }
    }
    found.has_rest |= reader.has_unreadable;
    // The damage may be in a count.
    for damaged in &mut found.damaged {
        let mark = expected.mark.filter(|it| damaged.end_position <= it.0);
        let limit = mark.map(|it| it.1).or(expected.next_base);
        damaged.offsets.end = limit.map_or(damaged.offsets.end, |it| it.min(damaged.offsets.end));
    }
    Ok(found)
}

/// Whether a batch may begin above the expected offset. The CRC does not cover its base offset, so the following data
/// must confirm it.
async fn may_skip<F: DiskFile>(
    reader: &mut Reader<F>,
    position: u64,
    header: Header,
    is_adjacent: bool,
    expected: &Expected,
) -> io::Result<bool> {
    let limit = expected.next_base.map(|it| it.max(expected.gaps_below));
    if limit.is_some_and(|limit| header.end() > limit) {
        return Ok(false);
    }
    if !is_adjacent {
        return Ok(true);
    }
    Ok(match reader.header_at(position + header.len).await? {
        Some(following) => following.base >= header.end(),
        None => limit.is_some(),
    })
}

/// Returns the next position at which a batch with a base offset among `bases` may begin. `damaged` is the header at
/// `position`, with the base offset that it should have.
async fn skip_damage<F: DiskFile>(
    reader: &mut Reader<F>,
    position: u64,
    damaged: Option<(Header, Offset)>,
    bases: Range<Offset>,
    found: &mut Scanned,
) -> io::Result<u64> {
    // Arbitrary bytes would have neither the base offset nor equal counts.
    if let Some((header, base)) = damaged
        && (header.base == base || header.offset_count == header.record_count)
    {
        let counts = [header.offset_count, header.record_count];
        let following = reader.header_at(position + header.len).await?;
        let end = following.map(|it| it.base);
        let end = end.filter(|end| counts.iter().any(|it| *it > 0 && base.plus(*it) == *end));
        found.has_rest = true;
        found.damaged.push(DamagedBatch {
            offsets: base..end.unwrap_or(base.plus(counts[0].max(counts[1]))),
            end_position: position + header.len,
            may_be_marker: header.len == MARKER_BYTES as u64 || header.is_control,
        });
        // Skip the whole batch, so that records that look like batches are not searched.
        if end.is_some() {
            return Ok(position + header.len);
        }
    }
    let mut from = position;
    loop {
        let bytes = reader.bytes_at(from, WINDOW_BYTES).await?;
        let (header, has_data) = find_header(&bytes, usize::from(from == position), &bases);
        found.has_rest |= has_data;
        match header {
            Some(at) => return Ok(from + at as u64),
            None if from + bytes.len() as u64 >= reader.size_bytes => return Ok(reader.size_bytes),
            None => from += (bytes.len() - BATCH_HEADER_BYTES) as u64,
        }
    }
}

/// Returns the first header from `skip` on, and whether there is anything but zeros.
fn find_header(bytes: &[u8], skip: usize, bases: &Range<Offset>) -> (Option<usize>, bool) {
    const ZEROS: [u8; DISK_BLOCK_BYTES] = [0; DISK_BLOCK_BYTES];
    let mut blocks = bytes.chunks(DISK_BLOCK_BYTES);
    let Some(block) = blocks.position(|it| *it != ZEROS[..it.len()]) else {
        return (None, false);
    };
    // A header may begin with zeros.
    let from = (block * DISK_BLOCK_BYTES).saturating_sub(BATCH_HEADER_BYTES);
    let is_header = |at: &usize| {
        BatchView::header(&bytes[*at..]).is_ok_and(|it| bases.contains(&it.base_offset()))
    };
    ((from.max(skip)..bytes.len()).find(is_header), true)
}

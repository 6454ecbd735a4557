//! A segment with runs in the backlog: its backlog marker, its spans, and its file as readers see it.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::ops::{Deref, Range};
use std::rc::Rc;
use std::sync::Arc;

use super::{Backlog, BacklogFile, MarkerId, Span};
use crate::commit::log::LocalResult;
use ringmain_base::Offset;
use ringmain_io::disk::{DiskFile, Extent};
use ringmain_io::local::begin;

/// Small reads need this queue depth to approach a disk's sequential throughput.
const READS_AT_A_TIME: usize = 48;

/// A fetch holds each file open until its response is sent. With more files than a core caches, every partition would
/// reopen them.
const FILES_PER_FETCH_MAX: usize = super::reading::OPEN_FILES_MAX / 2;

pub(crate) fn marker_name(base: Offset, id: MarkerId) -> String {
    format!("{:020}.{:016x}.backlog", base.0, id.0)
}

pub fn parse_marker_name(name: &str) -> Option<(Offset, MarkerId)> {
    let (base, id) = name.strip_suffix(".backlog")?.split_once('.')?;
    let base = Offset(base.parse().ok()?);
    let id = MarkerId(u64::from_str_radix(id, 16).ok()?);
    (name == marker_name(base, id)).then_some((base, id))
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Marker {
    #[default]
    Absent,
    /// The file is being created.
    Creating(MarkerId),
    /// The file is durable, so runs may be logged.
    Present(MarkerId),
    /// The file may still exist. No run is logged, and no other backlog marker is created.
    Removing(MarkerId),
}

impl Marker {
    pub fn id(self) -> Option<MarkerId> {
        match self {
            Self::Absent => None,
            Self::Creating(id) | Self::Present(id) | Self::Removing(id) => Some(id),
        }
    }
}

/// The backlog state of one segment.
#[derive(Debug, Default)]
pub struct SegmentBacklog {
    pub marker: Cell<Marker>,
    /// Disjoint, in the order of position.
    pub spans: RefCell<Vec<Span>>,
    pub(crate) last_block: Cell<Option<super::write_back::LastBlock>>,
    /// The value of the node's deferred bytes at which the segment's index is to be saved.
    pub(crate) index_due_at: Cell<Option<u64>>,
}

impl SegmentBacklog {
    /// Builds the state of a segment found at startup. Only a log's last segment file may be shorter than its runs; in
    /// the others, runs beyond `size_bytes` were truncated.
    pub fn found(id: MarkerId, mut spans: Vec<Span>, size_bytes: u64, is_last: bool) -> Self {
        if !is_last {
            let size_bytes = u32::try_from(size_bytes).unwrap_or(u32::MAX);
            spans.retain_mut(|span| {
                span.end = span.end.min(size_bytes);
                span.start < span.end
            });
        }
        Self {
            marker: Cell::new(Marker::Present(id)),
            spans: RefCell::new(spans),
            ..Self::default()
        }
    }

    pub(crate) fn has_marker(&self) -> bool {
        self.marker.get() != Marker::Absent
    }

    /// Where the last span ends; 0 without one.
    pub fn end(&self) -> u32 {
        self.spans.borrow().last().map_or(0, |last| last.end)
    }

    /// The total length of all spans.
    pub fn bytes(&self) -> u64 {
        let spans = self.spans.borrow();
        spans.iter().map(|it| u64::from(it.end - it.start)).sum()
    }

    pub(crate) fn add_run(&self, node: &Backlog, file: &Arc<BacklogFile>, run: Range<u32>) {
        let mut spans = self.spans.borrow_mut();
        match spans.last_mut() {
            Some(last) if last.end == run.start && Arc::ptr_eq(&last.file, file) => {
                last.end = run.end;
            }
            _ => spans.push(node.new_span(file, run.start, run.end)),
        }
    }

    /// How far a fetch from `position` may go.
    pub(crate) fn fetch_end_max(&self, position: u64) -> u64 {
        let spans = self.spans.borrow();
        let first = spans.partition_point(|span| u64::from(span.end) <= position);
        let mut by_file = spans[first..].chunk_by(|one, next| Arc::ptr_eq(&one.file, &next.file));
        let beyond = by_file.nth(FILES_PER_FETCH_MAX);
        beyond.map_or(u64::MAX, |spans| spans[0].start.into())
    }

    /// How much of a range is in the backlog.
    pub(crate) fn bytes_in(&self, range: &Range<u64>) -> u64 {
        let part = |it: &Span| range.end.min(it.end.into()) - range.start.max(it.start.into());
        self.spans_in(range).iter().map(part).sum()
    }

    pub(crate) fn spans_in(&self, range: &Range<u64>) -> Vec<Span> {
        let spans = self.spans.borrow();
        let first = spans.partition_point(|span| u64::from(span.end) <= range.start);
        let spans = spans[first..].iter();
        spans
            .take_while(|span| u64::from(span.start) < range.end)
            .cloned()
            .collect()
    }
}

/// Consecutive bytes of a segment in one file.
pub struct Piece<F: DiskFile> {
    /// `None` means the segment file itself.
    pub(crate) backlog_file: Option<(Rc<F>, Arc<BacklogFile>)>,
    pub position: u64,
    pub len: u64,
}

impl<F: DiskFile> Piece<F> {
    fn file<'a>(&'a self, own: &'a F) -> &'a F {
        self.backlog_file.as_ref().map_or(own, |it| &it.0)
    }

    fn is_loaded(&self) -> bool {
        (self.backlog_file.as_ref()).is_some_and(|it| it.1.is_loaded((self.position, self.len)))
    }

    fn copy_loaded(&self, into: &mut Vec<u8>) -> bool {
        let place = (self.position, self.len);
        (self.backlog_file.as_ref()).is_some_and(|it| it.1.copy_loaded(place, into))
    }

    pub(crate) fn in_segment(range: Range<u64>) -> Option<Self> {
        (!range.is_empty()).then(|| Self {
            backlog_file: None,
            position: range.start,
            len: range.end - range.start,
        })
    }
}

/// A core's backlog, without the type of its disk.
pub trait FindRuns<F: DiskFile> {
    /// Returns the pieces of a range that `spans` partly cover. The spans may be released as soon as the call returns.
    fn pieces(
        self: Rc<Self>,
        id: MarkerId,
        spans: Vec<Span>,
        range: Range<u64>,
    ) -> LocalResult<Vec<Piece<F>>>;
}

/// The result of a read from one file, or from several.
pub enum ReadBytes<F: DiskFile> {
    Whole(F::Bytes),
    Joined(Vec<u8>),
}

impl<F: DiskFile> ReadBytes<F> {
    pub(crate) fn into_vec(self) -> Vec<u8> {
        match self {
            Self::Whole(bytes) => bytes.to_vec(),
            Self::Joined(bytes) => bytes,
        }
    }
}

impl<F: DiskFile> Deref for ReadBytes<F> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Whole(bytes) => bytes,
            Self::Joined(bytes) => bytes,
        }
    }
}

/// An open segment. Its reads see the runs in the backlog; those of [`file`](Self::file) see holes.
pub struct OpenFile<F: DiskFile> {
    own: F,
    backlog: Rc<SegmentBacklog>,
    runs: Rc<dyn FindRuns<F>>,
    run_reads: Cell<u64>,
}

impl<F: DiskFile> OpenFile<F> {
    pub fn new(own: F, backlog: Rc<SegmentBacklog>, runs: Rc<dyn FindRuns<F>>) -> Self {
        Self {
            own,
            backlog,
            runs,
            run_reads: Cell::new(0),
        }
    }

    /// How many runs [`read_at`](Self::read_at) has visited since the last call.
    pub(crate) fn take_run_reads(&self) -> u64 {
        self.run_reads.take()
    }

    /// The segment's own file, for writes.
    pub fn file(&self) -> &F {
        &self.own
    }

    pub(super) fn backlog(&self) -> &SegmentBacklog {
        &self.backlog
    }

    /// Without a backlog marker, no byte written so far will ever be in a run.
    pub(crate) fn has_marker(&self) -> bool {
        self.backlog.has_marker()
    }

    /// Returns `None` if no part of the range is in the backlog.
    async fn pieces(&self, range: Range<u64>) -> io::Result<Option<Vec<Piece<F>>>> {
        let spans = self.backlog.spans_in(&range);
        match self.backlog.marker.get().id() {
            Some(id) if !spans.is_empty() => {
                let pieces = Rc::clone(&self.runs).pieces(id, spans, range);
                pieces.await.map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Like [`DiskFile::read_at`]. If the segment has a backlog marker, the future must be polled to completion,
    /// because other tasks wait for resources that it holds.
    pub async fn read_at(&self, position: u64, len: usize) -> io::Result<ReadBytes<F>> {
        let range = position..position.saturating_add(len as u64);
        let Some(pieces) = self.pieces(range).await? else {
            let bytes = self.file().read_at(position, len).await?;
            return Ok(ReadBytes::Whole(bytes));
        };
        self.run_reads.update(|it| it + pieces.len() as u64);
        let mut joined = Vec::with_capacity(len);
        let read = async |it: &Piece<F>| {
            it.file(&self.own)
                .read_at(it.position, it.len as usize)
                .await
        };
        let (mut unread, mut reads) = (pieces.iter(), VecDeque::new());
        for piece in &pieces {
            for next in unread.by_ref().take(READS_AT_A_TIME - reads.len()) {
                reads.push_back(match next.is_loaded() {
                    true => None,
                    false => Some(begin(read(next)).await),
                });
            }
            let bytes = match reads.pop_front().flatten() {
                Some(begun) => begun.await?,
                None if piece.copy_loaded(&mut joined) => continue,
                // The piece's block was evicted meanwhile. Drop the later reads, which hold ring permits until they are
                // polled.
                None => {
                    reads.iter_mut().for_each(|it| *it = None);
                    read(piece).await?
                }
            };
            joined.extend_from_slice(&bytes);
            if bytes.len() < piece.len as usize {
                break;
            }
        }
        Ok(ReadBytes::Joined(joined))
    }

    /// Returns the file ranges of a range, or `None` while responses are at their limit of open files.
    pub(crate) async fn extents(
        &self,
        range: Range<u64>,
    ) -> io::Result<Option<Vec<Extent<F::Shared>>>> {
        let pieces = self.pieces(range.clone()).await?;
        let pieces = pieces.unwrap_or_else(|| Piece::in_segment(range).into_iter().collect());
        let extent = |piece: &Piece<F>| {
            piece.file(&self.own).share().map(|file| Extent::File {
                file,
                position: piece.position,
                len: piece.len,
            })
        };
        match pieces.iter().map(extent).collect::<io::Result<_>>() {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Ok(None),
            extents => extents.map(Some),
        }
    }
}

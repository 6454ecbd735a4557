//! Iterates over the batches of a segment file.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use crate::backlog::segment::{OpenFile, ReadBytes};
use crate::batch_view::{BatchFault, BatchView};
use ringmain_base::Offset;
use ringmain_base::limits::{BATCH_HEADER_BYTES, DISK_BLOCK_BYTES};
use ringmain_io::disk::DiskFile;
use ringmain_io::local::{Begun, Gate, begin};
use ringmain_io::scheduler::{Account, IoPermit};

/// What a scanner finds at a position.
pub enum Found<'a> {
    Batch(BatchView<'a>),
    /// The end of the file.
    End,
    /// Bytes that are not a valid batch.
    Bad(BatchFault),
}

enum Source<'a, F: DiskFile> {
    File(&'a F),
    /// A segment including its runs in the backlog.
    Segment(&'a OpenFile<F>),
}

impl<F: DiskFile> OpenFile<F> {
    /// Like [`Scanner::look`].
    pub fn look(&self, size_bytes: u64) -> Scanner<'_, F> {
        let source = Source::Segment(self);
        Scanner {
            source,
            ..Scanner::look(self.file(), size_bytes)
        }
    }

    /// Like [`Scanner::walk`], but runs are not read ahead. A window is not polled until it is needed, and a window
    /// with runs would meanwhile hold many of the ring's permits, which the previous window needs.
    pub fn walk(&self, size_bytes: u64) -> Scanner<'_, F> {
        let mut scanner = Scanner::walk(self.file(), size_bytes);
        scanner.source = Source::Segment(self);
        if self.has_marker() {
            scanner.ahead_max = 0;
        }
        scanner
    }
}

/// Reads a file from its start to `size_bytes`, one window at a time. Unusable after a failed read.
pub struct Scanner<'a, F: DiskFile> {
    source: Source<'a, F>,
    size_bytes: u64,
    window_bytes: usize,
    /// Overrides `window_bytes` for one read.
    first_window_bytes: Option<usize>,
    /// The maximum and current number of windows to read ahead.
    ahead_max: usize,
    ahead: usize,
    /// The scanner reads only while this gate is open.
    gate: Gate,
    account: Account<'a>,
    /// Contiguous windows, and the position of the first.
    windows: VecDeque<ReadBytes<F>>,
    start: u64,
    /// The following windows, which are being read, and the end of the last.
    coming: VecDeque<Begun<'a, io::Result<ReadBytes<F>>>>,
    coming_end: u64,
    /// The last requested range, if it spans several windows.
    joined: Vec<u8>,
}

impl<'a, F: DiskFile> Scanner<'a, F> {
    const LOOK_BYTES: usize = 16 << 10;
    const WALK_BYTES: usize = 256 << 10;
    /// Enough windows that a scan rarely waits for the disk. Readahead through glommio gains nothing, because it
    /// submits only when idle.
    const WALK_AHEAD_MAX: usize = 4;

    /// Creates a scanner for reading a few headers.
    pub fn look(file: &'a F, size_bytes: u64) -> Self {
        Self::new(file, size_bytes, Self::LOOK_BYTES, 0)
    }

    /// Creates a scanner for a sequential scan, with read-ahead.
    pub fn walk(file: &'a F, size_bytes: u64) -> Self {
        Self::new(file, size_bytes, Self::WALK_BYTES, Self::WALK_AHEAD_MAX)
    }

    /// Makes the scanner read only while the gate is open.
    pub fn through(self, gate: Gate) -> Self {
        Self { gate, ..self }
    }

    /// Sends the reads through the I/O scheduler. This disables read-ahead, because a permit would be held until its
    /// window is requested.
    pub(crate) fn scheduled(self, account: Account<'a>) -> Self {
        Self { account, ..self }
    }

    /// Makes the next read, if it is at `position`, fetch only the header.
    pub(crate) fn expect_one_header(&mut self, position: u64) {
        if !(self.start..self.coming_end).contains(&position) {
            self.restart_at(position);
            self.first_window_bytes = Some(BATCH_HEADER_BYTES);
        }
    }

    fn restart_at(&mut self, position: u64) {
        self.windows.clear();
        self.coming.clear();
        (self.start, self.coming_end, self.first_window_bytes) = (position, position, None);
    }

    /// Makes the scanner read one block at a time.
    pub(crate) fn by_block(self) -> Self {
        Self {
            window_bytes: DISK_BLOCK_BYTES,
            ..self
        }
    }

    fn new(file: &'a F, size_bytes: u64, window_bytes: usize, ahead_max: usize) -> Self {
        Self {
            source: Source::File(file),
            size_bytes,
            window_bytes,
            first_window_bytes: None,
            ahead_max,
            ahead: 0,
            gate: Gate::opened(),
            account: Account::unscheduled(),
            windows: VecDeque::new(),
            start: 0,
            coming: VecDeque::new(),
            coming_end: 0,
            joined: Vec::new(),
        }
    }

    /// The header at `position`.
    pub async fn header_at(&mut self, position: u64) -> io::Result<Found<'_>> {
        if position >= self.size_bytes {
            return Ok(Found::End);
        }
        let bytes = self.bytes_at(position, BATCH_HEADER_BYTES).await?;
        Ok(match BatchView::header(bytes) {
            Ok(batch) => Found::Batch(batch),
            Err(fault) => Found::Bad(fault),
        })
    }

    /// Returns the complete batch at `position`, with its checksum verified. `expected` is its base offset, if known.
    pub async fn batch_at(
        &mut self,
        position: u64,
        expected: Option<Offset>,
    ) -> io::Result<Found<'_>> {
        if position >= self.size_bytes {
            return Ok(Found::End);
        }
        let header = self.bytes_at(position, BATCH_HEADER_BYTES).await?;
        let (len, base_offset) = match BatchView::header(header) {
            Ok(header) => (header.len(), header.base_offset()),
            Err(fault) => return Ok(Found::Bad(fault)),
        };
        let left = self.size_bytes - position;
        if len as u64 > left {
            return Ok(Found::Bad(BatchFault::Truncated {
                missing: len as u64 - left,
            }));
        }
        let bytes = self.bytes_at(position, len).await?;
        Ok(match (BatchView::whole(bytes), expected) {
            (Ok(_), Some(expected)) if expected != base_offset => {
                Found::Bad(BatchFault::BaseOffset {
                    expected,
                    found: base_offset,
                })
            }
            (Ok(batch), _) => Found::Batch(batch),
            (Err(fault), _) => Found::Bad(fault),
        })
    }

    /// Whether only zeros follow `position`, checking one window. That indicates preallocated space that was never
    /// written.
    pub async fn is_blank_at(&mut self, position: u64) -> io::Result<bool> {
        let window_bytes = self.window_bytes;
        let bytes = self.bytes_at(position, window_bytes).await?;
        Ok(bytes.iter().all(|byte| *byte == 0))
    }

    /// Up to `len` bytes at `position`; fewer at the end.
    async fn bytes_at(&mut self, position: u64, len: usize) -> io::Result<&[u8]> {
        let end = self.size_bytes.min(position.saturating_add(len as u64));
        self.read_through(position, end).await?;
        let skip = position.saturating_sub(self.start) as usize;
        let mut wanted = skip..skip + end.saturating_sub(position) as usize;
        if let Some(first) = self.windows.front()
            && (wanted.end <= first.len() || self.windows.len() == 1)
        {
            return Ok(part(first, &wanted));
        }
        self.joined.clear();
        for window in &self.windows {
            self.joined.extend_from_slice(part(window, &wanted));
            let behind = |at: usize| at.saturating_sub(window.len());
            wanted = behind(wanted.start)..behind(wanted.end);
        }
        Ok(&self.joined)
    }

    /// Loads the windows that cover `position..end`, as far as the file goes.
    async fn read_through(&mut self, position: u64, end: u64) -> io::Result<()> {
        if !(self.start..=self.coming_end).contains(&position) {
            self.restart_at(position - position % DISK_BLOCK_BYTES as u64);
        }
        loop {
            while let Some(first) = self.windows.front()
                && self.start + first.len() as u64 <= position
            {
                self.start += first.len() as u64;
                self.windows.pop_front();
            }
            while self.coming.len() < self.ahead
                && self.coming_end < self.size_bytes
                && self.gate.is_open()
                && self.account.piece_bytes().is_none()
            {
                self.begin_next(false).await;
            }
            let held_bytes: usize = self.windows.iter().map(|window| window.len()).sum();
            if self.start + held_bytes as u64 >= end {
                return Ok(());
            }
            if self.coming.is_empty() {
                self.gate.pass().await;
                self.begin_next(true).await;
            }
            let Some(window) = self.coming.pop_front() else {
                return Ok(());
            };
            self.windows.push_back(window.await?);
            self.ahead = (self.ahead + 1).min(self.ahead_max);
        }
    }

    /// Begins to read the next window, unless the file has ended.
    async fn begin_next(&mut self, is_needed: bool) {
        let left = self.size_bytes.saturating_sub(self.coming_end);
        let bytes_max = is_needed.then(|| self.account.read_bytes_max()).flatten();
        let window_bytes = self.window_bytes.min(bytes_max.unwrap_or(usize::MAX));
        let to_block_edge = window_bytes - (self.coming_end % DISK_BLOCK_BYTES as u64) as usize;
        let len = left.min(self.first_window_bytes.take().unwrap_or(to_block_edge) as u64) as usize;
        if len == 0 {
            return;
        }
        let io_permit = match is_needed {
            true => self.account.read(len).await,
            false => self.account.bypass(len, false),
        };
        let position = self.coming_end;
        self.coming.push_back(match self.source {
            Source::File(file) => {
                let reading =
                    async move { file.read_at(position, len).await.map(ReadBytes::Whole) };
                begin(IoPermit::during(io_permit, reading)).await
            }
            Source::Segment(open) => {
                begin(IoPermit::during(io_permit, open.read_at(position, len))).await
            }
        });
        self.coming_end += len as u64;
    }
}

/// Returns the part of `range` that `bytes` contains.
fn part<'a>(bytes: &'a [u8], range: &Range<usize>) -> &'a [u8] {
    &bytes[range.start.min(bytes.len())..range.end.min(bytes.len())]
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::batch_view::testing::batch;
    use ringmain_base::TimestampMs;
    use ringmain_io::disk::{Disk, OpenMode};
    use ringmain_io::sim_disk::SimDisk;
    use ringmain_io::sim_executor::SimExecutor;

    /// Uses batches of up to three scan windows.
    #[test]
    fn batches_are_found_wherever_windows_end() {
        let payload_bytes = |nth: i64| (nth * nth * 7919 % (768 << 10)) as usize;
        let batches: Vec<_> = (0..40)
            .map(|nth| batch(Offset(nth), 1, payload_bytes(nth), TimestampMs(0), 1))
            .collect();
        let contents = batches.concat();
        let size_bytes = contents.len() as u64;
        let finished = SimExecutor::new(0).run(async {
            let (disk, path) = (SimDisk::new(1), Path::new("/segment"));
            disk.write_file(path, &contents).await.unwrap();
            let file = disk.open(path, OpenMode::Existing).await.unwrap();
            for mut scanner in [
                Scanner::walk(&file, size_bytes),
                Scanner::look(&file, size_bytes),
            ] {
                // The second round starts by seeking backwards.
                for _ in 0..2 {
                    let mut position = 0;
                    for expected in &batches {
                        match scanner.batch_at(position, None).await.unwrap() {
                            Found::Batch(found) => assert!(found.bytes() == expected),
                            _ => panic!("no batch at {position}"),
                        }
                        position += expected.len() as u64;
                    }
                    let end = scanner.batch_at(position, None).await.unwrap();
                    assert!(matches!(end, Found::End));
                }
            }
            // The file is shorter than the size passed to the scanner.
            let mut scanner = Scanner::walk(&file, 10 * size_bytes);
            let behind = scanner.header_at(size_bytes).await.unwrap();
            assert!(matches!(behind, Found::Bad(BatchFault::Truncated { .. })));
        });
        assert!(finished.is_some());
    }
}

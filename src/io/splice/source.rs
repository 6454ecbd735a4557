//! A file to splice from, whether the kernel reads ahead in it, and what has been verified of it.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use rustix::fs::{Advice, fadvise};

use super::checked::CheckedRanges;
use crate::device::{Descriptor, Device, Kind, Ticket, submit};
use ringmain_base::Offset;
use ringmain_base::sync::lock;

/// How many readers at different positions of one file can be recognized as sequential.
const READERS_MAX: usize = 32;

/// A file's descriptor that reads through the page cache.
#[derive(Debug, Clone)]
pub struct SpliceSource {
    pub(super) descriptor: Arc<Descriptor>,
    /// The end positions of the most recent ranges.
    ends: Arc<Mutex<VecDeque<u64>>>,
    checked: Arc<Mutex<CheckedRanges>>,
}

impl SpliceSource {
    pub(crate) fn new(descriptor: OwnedFd, device: Option<Arc<Device>>) -> Self {
        Self {
            descriptor: Descriptor::new(descriptor, device),
            ends: Arc::default(),
            checked: Arc::default(),
        }
    }

    /// Fills the buffer through the page cache.
    pub async fn read_exact(&self, position: u64, mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        let mut done = 0;
        while done < buffer.len() {
            let (range, at) = (done..buffer.len(), position + done as u64);
            let read = async move |ticket: Ticket| {
                let (files, source) = (ticket.files()?, ticket.with(self.clone()));
                let (count, buffer) = files.read_at(source, buffer, range, at).await;
                Ok((count?, buffer))
            };
            let count;
            (count, buffer) = submit(self.descriptor.device.as_ref(), Kind::Reply, read).await?;
            if count == 0 {
                return Err(super::short_file());
            }
            done += count;
        }
        Ok(buffer)
    }

    /// Records that the whole batches in `bytes`, which end at `next_offset`, have been verified in the page cache.
    pub fn note_checked(&self, bytes: Range<u64>, next_offset: Offset) {
        lock(&self.checked).insert(bytes, next_offset, Instant::now());
    }

    /// If the batch at `position` of a planned range has been verified, returns the position and the offset at which
    /// the verified batches end.
    pub fn checked_end(&self, position: u64) -> Option<(u64, Offset)> {
        lock(&self.checked).end_from(position, Instant::now())
    }

    pub(super) fn revalidate_checks(&self, planned: &Range<u64>) {
        lock(&self.checked).revalidate(self.as_fd(), planned, Instant::now());
    }

    /// Records a range that will be sent. Returns true if it continues an earlier one.
    pub(super) fn note_range(&self, range: Range<u64>) -> bool {
        let mut ends = lock(&self.ends);
        let earlier = ends.iter().position(|end| *end == range.start);
        if let Some(index) = earlier.or((ends.len() == READERS_MAX).then_some(0)) {
            ends.remove(index);
        }
        ends.push_back(range.end);
        earlier.is_some()
    }

    /// Applies to subsequent reads on any core.
    pub(super) fn set_read_ahead(&self, advice: Advice) {
        // Does not block: it only sets flags of the open file.
        let _ = fadvise(self, 0, None, advice);
    }
}

impl AsFd for SpliceSource {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor.as_fd()
    }
}

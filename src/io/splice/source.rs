//! A file to splice from, and whether the kernel reads ahead in it.

use std::collections::VecDeque;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex};

use rustix::fs::{Advice, fadvise};

use crate::device::{Descriptor, Device};
use ringmain_base::sync::lock;

/// How many readers at different positions of one file can be recognized as sequential.
const READERS_MAX: usize = 32;

/// A file's descriptor that reads through the page cache.
#[derive(Debug, Clone)]
pub struct SpliceSource {
    pub(super) descriptor: Arc<Descriptor>,
    /// The end positions of the most recent ranges.
    ends: Arc<Mutex<VecDeque<u64>>>,
}

impl SpliceSource {
    pub(crate) fn new(descriptor: OwnedFd, device: Option<Arc<Device>>) -> Self {
        Self {
            descriptor: Descriptor::new(descriptor, device),
            ends: Arc::default(),
        }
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

//! Batches that a start *carries over*: the commit logs of former runs have them, and no segment has. To write and
//! flush a few bytes for each of thousands of partitions takes seconds; the commit log of this run takes
//! all of them with a few flushes.
//!
//! ```text
//!   former commit logs -> memory, pending -> file of the core -> checkpoint -> commit log of this run
//! ```
//! The file ([`keep_carried`](crate::commit::kept::keep_carried)) is for a start that is interrupted: from the
//! first checkpoint on, the former commit logs count no longer.

use std::io;

use super::member::place;
use super::{AppendBatch, Log};
use crate::commit::CommitMember;
use crate::commit::format::{Entry, EntryKind};
use crate::derived::DerivedState;
use ringmain_io::disk::Disk;

/// What a log carries over at most, in bytes. More is written into its segment: that takes one flush whatever it is.
pub(super) const CARRIED_BYTES_MAX: usize = 64 << 10;

/// The same of all logs of a core, in bytes. They are in memory several times while they are kept.
pub(super) const CARRIED_TOGETHER_BYTES_MAX: usize = 64 << 20;

/// Stands for the commit files of former runs; those of this run begin at 1.
pub(super) const FORMER_FILES: u64 = 0;

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Puts batches at the end of a log that was just opened, whose derived state has them.
    pub(super) fn carry_over(&self, batches: &[AppendBatch]) {
        if batches.is_empty() {
            return;
        }
        let state = &mut *self.inner.state.borrow_mut();
        for batch in batches {
            self.inner.place(state, batch);
        }
        state.advance_durable(state.log_end);
        state.commit.files.push_back((FORMER_FILES, state.log_end));
    }

    /// The batches that the log carried over, until the commit log of this run has them. Who opens logs
    /// keeps them before a checkpoint, and calls [`log_carried_over`](Self::log_carried_over).
    ///
    /// # Errors
    /// They are not in memory, as all that is pending should be.
    pub fn carried_over(&self) -> io::Result<Option<Entry>> {
        let state = self.inner.state.borrow();
        let oldest = state.commit.files.front();
        let is_carried = oldest.is_some_and(|(file, _)| *file == FORMER_FILES);
        let Some(first) = state.first_pending().filter(|_| is_carried) else {
            return Ok(None);
        };
        let segment_base = first.chunk.segment_base;
        let place = place(
            self.inner.logged_identity(),
            first.leader_epoch,
            segment_base,
            first.position,
        );
        let mut bytes = Vec::with_capacity(state.pending_bytes);
        for batch in state.pending() {
            let copied = batch.look(|batch| bytes.extend_from_slice(batch));
            copied.ok_or(io::ErrorKind::InvalidData)?;
        }
        Ok(Some(Entry {
            place,
            kind: EntryKind::Inline(bytes.into()),
        }))
    }

    /// Resolves when the commit log, which must run, has what was carried over, if anything was.
    ///
    /// # Errors
    /// The device failed or is full.
    pub async fn log_carried_over(&self) -> io::Result<()> {
        self.inner.clone().release(FORMER_FILES).await
    }
}

//! WAL-only batches: batches that startup recovers from earlier generations' commit logs but does not write to
//! segments. Writing and flushing a few bytes for each of thousands of partitions takes seconds, whereas the new commit
//! log takes them all with a few flushes.
//!
//! ```text
//!   previous commit logs -> memory, pending -> core's spill file -> checkpoint -> new commit log
//! ```
//! The spill file ([`spill_wal_only`](crate::commit::spill::spill_wal_only)) covers an interrupted startup, because the
//! previous commit logs are ignored once the first checkpoint is written.

use std::io;

use super::member::place;
use super::{AppendBatch, Log};
use crate::commit::CommitMember;
use crate::commit::format::{Entry, EntryKind};
use crate::derived::DerivedState;
use ringmain_io::disk::Disk;

/// The limit on a log's WAL-only batches. More than this is written to the segment, which takes one flush regardless of
/// size.
pub(super) const WAL_ONLY_BYTES_MAX: usize = 64 << 10;

/// The limit for all logs of a core. The batches are in memory several times while they are being spilled.
pub(super) const WAL_ONLY_CORE_BYTES_MAX: usize = 64 << 20;

/// The file number that stands for the commit files of earlier generations. This generation's files start at 1.
pub(super) const FORMER_FILES: u64 = 0;

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Appends WAL-only batches to a log that was just opened. The derived state must already reflect them.
    pub(super) fn append_wal_only(&self, batches: &[AppendBatch]) {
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

    /// Returns the log's WAL-only batches, until the new commit log has them. The code that opens logs must spill them
    /// before a checkpoint, and then call [`log_wal_only_batches`](Self::log_wal_only_batches).
    ///
    /// # Errors
    /// The batches are not in memory, although all pending batches should be.
    pub(crate) fn wal_only_batches(&self) -> io::Result<Option<Entry>> {
        let state = self.inner.state.borrow();
        let oldest = state.commit.files.front();
        let may_stay_wal_only = oldest.is_some_and(|(file, _)| *file == FORMER_FILES);
        let Some(first) = state.first_pending().filter(|_| may_stay_wal_only) else {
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

    /// Resolves when the log's WAL-only batches, if any, are in the commit log, which must be running.
    pub(crate) async fn log_wal_only_batches(&self) -> io::Result<()> {
        self.inner.clone().release(FORMER_FILES).await
    }
}

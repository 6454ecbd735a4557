//! The only code that moves the offsets of an open log, and the invariants that it asserts.
//!
//! **Invariant:** `log start <= durable <= log end`. A follower's truncation replaces the whole state with that of the
//! recovered files.

use super::{LogState, Mark};
use ringmain_base::Offset;
use ringmain_io::disk::DiskFile;

impl<F: DiskFile> LogState<F> {
    /// The log start can pass `flushed` and `written`: records may be deleted while only the commit log has them.
    pub(super) fn assert_offsets(&self) {
        assert!(self.log_start <= self.durable);
        assert!(self.flushed.offset <= self.durable);
        assert!(self.durable <= self.log_end);
        assert!(self.flushed.offset <= self.written.offset);
        assert!(self.written.offset <= self.log_end);
    }

    pub(super) fn advance_log_end(&mut self, end: Offset) {
        assert!(self.log_end <= end);
        self.log_end = end;
    }

    /// Returns whether the durable offset moved.
    pub(super) fn advance_durable(&mut self, end: Offset) -> bool {
        assert!(end <= self.log_end);
        let moves = end > self.durable;
        self.durable = self.durable.max(end);
        moves
    }

    pub(super) fn advance_written(&mut self, mark: Mark) {
        assert!(self.written.offset <= mark.offset);
        self.written = mark;
        self.assert_offsets();
    }

    /// Flushed records are also durable. Returns whether the durable offset moved.
    pub(super) fn advance_flushed(&mut self, mark: Mark) -> bool {
        assert!(self.flushed.offset <= mark.offset);
        self.flushed = mark;
        let moves = self.advance_durable(mark.offset);
        self.assert_offsets();
        moves
    }

    /// Advances at most to the durable offset.
    pub(super) fn advance_log_start(&mut self, start: Offset) {
        self.log_start = self.log_start.max(start.min(self.durable));
        self.assert_offsets();
    }
}

//! Verifies stored batches while they are read, in pieces of any size and on any core.
//!
//! A batch's CRC covers neither its length, its base offset nor its leader epoch. Those are compared with what the log
//! knew when it located the batches.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use crate::batch_view::{BatchFault, BatchView, CRC_START};
use ringmain_base::limits::BATCH_HEADER_BYTES;
use ringmain_base::{LeaderEpoch, Offset, crc};

/// The offsets that consecutive batches of a log can have.
#[derive(Debug, Clone, Copy)]
pub struct OffsetSequence {
    /// The offset after the previous batch. `None` before the first one, which may begin at any offset.
    pub next: Option<Offset>,
    /// Below this offset, compaction may have left gaps between batches.
    pub gaps_below: Offset,
    /// All batches end below this offset.
    pub end: Offset,
}

impl OffsetSequence {
    /// # Errors
    /// The batch does not continue the sequence.
    pub(crate) fn advance(&mut self, batch: &BatchView<'_>) -> Result<(), BatchFault> {
        let found = batch.base_offset();
        let expected = self.next.unwrap_or(found);
        if !(expected..=expected.max(self.gaps_below)).contains(&found)
            || batch.last_offset() >= self.end
        {
            return Err(BatchFault::BaseOffset { expected, found });
        }
        self.next = Some(batch.last_offset().next());
        Ok(())
    }
}

/// Tells a segment's owner that a reader, possibly on another core, has failed to read or verify its batches.
#[derive(Debug, Clone, Default)]
pub struct FailureFlag(Arc<AtomicBool>);

impl FailureFlag {
    pub fn is_set(&self) -> bool {
        self.0.load(Relaxed)
    }
}

/// The verification of a range of whole batches. No byte may reach a consumer before its batch has passed.
#[derive(Debug, Clone)]
pub struct BatchCheck {
    remaining_bytes: u64,
    offsets: OffsetSequence,
    /// The leader epochs with their first offsets, ascending.
    epochs: Vec<(LeaderEpoch, Offset)>,
    failure: FailureFlag,
    current: PartialBatch,
}

/// The batch whose end has not been seen yet.
#[derive(Debug, Clone)]
struct PartialBatch {
    header: [u8; BATCH_HEADER_BYTES],
    seen_bytes: usize,
    /// The size of a header until the header is complete.
    size_bytes: usize,
    checksum: u32,
}

impl PartialBatch {
    const EMPTY: Self = Self {
        header: [0; BATCH_HEADER_BYTES],
        seen_bytes: 0,
        size_bytes: BATCH_HEADER_BYTES,
        checksum: 0,
    };
}

impl BatchCheck {
    pub fn new(
        size_bytes: u64,
        offsets: OffsetSequence,
        epochs: Vec<(LeaderEpoch, Offset)>,
        failure: FailureFlag,
    ) -> Self {
        Self {
            remaining_bytes: size_bytes,
            offsets,
            epochs,
            failure,
            current: PartialBatch::EMPTY,
        }
    }

    /// The bytes of the range that have not been seen.
    pub fn remaining_bytes(&self) -> u64 {
        self.remaining_bytes
    }

    /// The bytes that have been seen of a batch that has not passed yet.
    pub fn pending_bytes(&self) -> u64 {
        self.current.seen_bytes as u64
    }

    /// The bytes that complete the current batch, or its header if that is incomplete.
    pub fn needed_bytes(&self) -> u64 {
        (self.current.size_bytes - self.current.seen_bytes) as u64
    }

    /// The offset after the last batch that has passed.
    pub fn next_offset(&self) -> Option<Offset> {
        self.offsets.next
    }

    /// Takes the range's next bytes.
    ///
    /// # Errors
    /// A batch is damaged. The segment's owner is told.
    pub fn feed(&mut self, mut bytes: &[u8]) -> Result<(), BatchFault> {
        assert!(bytes.len() as u64 <= self.remaining_bytes);
        while !bytes.is_empty() {
            let (own, rest) = bytes.split_at(bytes.len().min(self.needed_bytes() as usize));
            self.take(own).inspect_err(|_| self.fail())?;
            bytes = rest;
        }
        Ok(())
    }

    /// Like [`feed`](Self::feed), for a read of the whole range. It also fails if the read was short.
    pub fn check_all(mut self, bytes: &[u8]) -> Result<(), BatchFault> {
        self.feed(bytes)?;
        if self.remaining_bytes > 0 {
            self.fail();
            let missing = self.remaining_bytes;
            return Err(BatchFault::Truncated { missing });
        }
        Ok(())
    }

    /// Skips whole batches that another check has passed. They end at `next_offset` or below.
    pub fn skip(&mut self, bytes: u64, next_offset: Offset) {
        assert_eq!(self.current.seen_bytes, 0);
        self.remaining_bytes -= bytes;
        self.offsets.next = Some(next_offset);
    }

    /// Tells the segment's owner that the range could not be read.
    pub fn fail(&self) {
        self.failure.0.store(true, Relaxed);
    }

    /// Takes at most [`needed_bytes`](Self::needed_bytes).
    fn take(&mut self, bytes: &[u8]) -> Result<(), BatchFault> {
        let (from, batch) = (self.current.seen_bytes, &mut self.current);
        batch.seen_bytes += bytes.len();
        self.remaining_bytes -= bytes.len() as u64;
        match from < BATCH_HEADER_BYTES {
            true => batch.header[from..batch.seen_bytes].copy_from_slice(bytes),
            false => batch.checksum = crc::crc32c_append(batch.checksum, bytes),
        }
        if batch.seen_bytes == BATCH_HEADER_BYTES {
            batch.size_bytes = BatchView::header(&batch.header)?.len();
            batch.checksum = crc::crc32c(&batch.header[CRC_START..]);
        }
        if batch.seen_bytes == batch.size_bytes {
            let header = BatchView::header(&batch.header)?;
            header.compare_checksum(batch.checksum)?;
            self.offsets.advance(&header)?;
            check_epoch(&self.epochs, &header)?;
            *batch = PartialBatch::EMPTY;
            return Ok(());
        }
        match self.needed_bytes().saturating_sub(self.remaining_bytes) {
            0 => Ok(()),
            missing => Err(BatchFault::Truncated { missing }),
        }
    }
}

/// The empty batches that compaction leaves may have any epoch.
fn check_epoch(epochs: &[(LeaderEpoch, Offset)], batch: &BatchView<'_>) -> Result<(), BatchFault> {
    let found = batch.leader_epoch();
    match epochs.iter().rfind(|it| it.1 <= batch.last_offset()) {
        Some(&(expected, _)) if expected != found && batch.records_count() > 0 => {
            Err(BatchFault::LeaderEpoch { expected, found })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch_view::testing::batch;
    use ringmain_base::TimestampMs;

    /// Three batches with the offsets 10 to 18. The second has only a header.
    fn batches() -> Vec<Vec<u8>> {
        let sizes = [(10, 100), (13, 0), (16, 70)];
        Vec::from(sizes.map(|(base, size)| batch(Offset(base), 3, size, TimestampMs(1), 5)))
    }

    fn check(size_bytes: usize) -> (BatchCheck, FailureFlag) {
        let offsets = OffsetSequence {
            next: Some(Offset(10)),
            gaps_below: Offset::ZERO,
            end: Offset(19),
        };
        let epochs = vec![(LeaderEpoch(2), Offset(0)), (LeaderEpoch(7), Offset(10))];
        let flag = FailureFlag::default();
        let check = BatchCheck::new(size_bytes as u64, offsets, epochs, flag.clone());
        (check, flag)
    }

    #[test]
    fn intact_batches_pass_at_their_last_byte_in_pieces_of_any_size() {
        let bytes = batches().concat();
        for piece_bytes in 1..=bytes.len() {
            let ((mut check, flag), mut fed) = (check(bytes.len()), 0);
            for piece in bytes.chunks(piece_bytes) {
                check.feed(piece).unwrap();
                fed += piece.len() as u64;
                let passed = [0, 161, 222, 353].into_iter().rfind(|it| *it <= fed);
                assert_eq!(Some(fed - check.pending_bytes()), passed);
            }
            assert_eq!(check.remaining_bytes(), 0);
            assert_eq!(check.next_offset(), Some(Offset(19)));
            assert!(!flag.is_set());
        }
    }

    #[test]
    fn a_batch_with_any_flipped_bit_does_not_pass() {
        let intact = batches().concat();
        for (at, bit) in (0..intact.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
            let mut bytes = intact.clone();
            bytes[at] ^= 1 << bit;
            let (mut check, flag) = check(bytes.len());
            let mut passed = 0;
            for (fed, byte) in bytes.iter().enumerate() {
                if check.feed(&[*byte]).is_err() {
                    break;
                }
                passed = fed + 1 - check.pending_bytes() as usize;
            }
            assert!(flag.is_set() && passed <= at, "byte {at}, bit {bit}");
        }
    }

    #[test]
    fn a_range_that_ends_inside_a_batch_fails() {
        let bytes = batches().concat();
        for len in [1, 60, 61, 160, 162, 352] {
            let fault = check(len).0.feed(&bytes[..len]).unwrap_err();
            assert!(matches!(fault, BatchFault::Truncated { .. }), "{len}");
        }
    }
}

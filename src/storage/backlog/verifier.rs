//! Verifies batches while write-back copies them, so that they are read once.

use std::ops::Range;

use crate::{BatchFault, BatchView};
use ringmain_base::Offset;
use ringmain_base::limits::BATCH_HEADER_BYTES;

/// Takes the bytes of consecutive batches in pieces of any size.
pub(crate) struct Verifier {
    /// The positions of the batches that are not verified yet.
    rest: Range<u64>,
    /// The bytes of the first unverified batch seen so far.
    partial: Vec<u8>,
    /// The CRC does not cover a base offset, so each batch must continue the one before.
    next_offset: Option<Offset>,
    /// Compaction may have left offset gaps below this offset.
    gaps_below: Offset,
}

impl Verifier {
    /// `batches` must begin and end on batch boundaries.
    pub fn new(batches: Range<u64>, gaps_below: Offset) -> Self {
        Self {
            rest: batches,
            partial: Vec::new(),
            next_offset: None,
            gaps_below,
        }
    }

    /// The end of the last batch that was verified.
    pub fn position(&self) -> u64 {
        self.rest.start
    }

    /// A lower bound on the bytes still needed to complete the next batch.
    pub fn missing_bytes(&self) -> u64 {
        let len = BatchView::header(&self.partial).map_or(BATCH_HEADER_BYTES, |it| it.len());
        len.saturating_sub(self.partial.len()) as u64
    }

    fn seen_end(&self) -> u64 {
        self.rest.start + self.partial.len() as u64
    }

    /// Ignores bytes that were already fed, or that lie outside the verified range.
    pub fn feed(&mut self, position: u64, piece: &[u8]) -> Result<(), BatchFault> {
        let index = |at: u64| (at.saturating_sub(position) as usize).min(piece.len());
        let mut piece = &piece[index(self.seen_end())..index(self.rest.end)];
        while !self.rest.is_empty() {
            let is_split = !self.partial.is_empty();
            let batch = match BatchView::whole(if is_split { &self.partial } else { piece }) {
                Err(BatchFault::Truncated { missing }) if !piece.is_empty() => {
                    let len = if is_split {
                        missing as usize
                    } else {
                        usize::MAX
                    };
                    let (taken, rest) = piece.split_at(len.min(piece.len()));
                    self.partial.extend_from_slice(taken);
                    piece = rest;
                    continue;
                }
                Err(BatchFault::Truncated { missing })
                    if self.seen_end() + missing <= self.rest.end =>
                {
                    break;
                }
                batch => batch?,
            };
            let found = batch.base_offset();
            if let Some(expected) = self.next_offset
                && !(expected..=expected.max(self.gaps_below)).contains(&found)
            {
                return Err(BatchFault::BaseOffset { expected, found });
            }
            let len = batch.len();
            self.next_offset = Some(batch.last_offset().next());
            self.rest.start += len as u64;
            self.partial.clear();
            if !is_split {
                piece = &piece[len..];
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch_view::testing::batch;
    use ringmain_base::TimestampMs;

    #[test]
    fn a_flipped_bit_stops_verification_before_its_batch_for_any_piece_size() {
        let batches = [0, 1, 2].map(|it| batch(Offset(it), 1, 40, TimestampMs(0), 1));
        let len = batches[0].len();
        let intact = [&[7; 5][..], &batches.concat(), &[7; 5]].concat();
        let verify = |bytes: &[u8], piece_len: usize| {
            let mut verifier = Verifier::new(5..bytes.len() as u64 - 5, Offset::ZERO);
            let mut pieces = (0..).step_by(piece_len).zip(bytes.chunks(piece_len));
            let result = pieces.try_for_each(|(at, piece)| verifier.feed(at, piece));
            (result.is_ok(), verifier.position() as usize - 5)
        };
        for piece_len in [1, 7, 61, len, len + 5, 1000] {
            assert_eq!(verify(&intact, piece_len), (true, 3 * len));
            // No checksum covers the leader epoch.
            for at in (0..12).chain(16..len) {
                let mut bytes = intact.clone();
                bytes[5 + len + at] ^= 1;
                assert_eq!(verify(&bytes, piece_len), (false, len), "{piece_len} {at}");
            }
        }
    }
}

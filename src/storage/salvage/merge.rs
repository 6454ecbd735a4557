//! Decides which source gives each offset of a salvaged log, and the leader epochs that follow from it. No I/O.

use std::collections::BTreeMap;
use std::ops::Range;

use super::batches::Piece;
use ringmain_base::compact::SortCompact;
use ringmain_base::{LeaderEpoch, Offset};

/// Where each leader epoch begins, ascending.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Epochs(pub Vec<(LeaderEpoch, Offset)>);

/// Returns the pieces that cover `offsets`, trimmed so that none overlaps an earlier piece, and the offsets that no
/// piece has. Both are ascending.
pub(super) fn merge<'a>(
    pieces: impl Iterator<Item = &'a Piece>,
    offsets: Range<Offset>,
) -> (Vec<Piece>, Vec<Range<Offset>>) {
    // Maps the end of each hole to its start.
    let mut holes = BTreeMap::new();
    holes.extend((!offsets.is_empty()).then_some((offsets.end, offsets.start)));
    let mut parts = Vec::new();
    for piece in pieces.filter(|it| !it.offsets.is_empty()) {
        let Range { start, end } = piece.offsets;
        while let Some((&hole_end, &hole_start)) = holes.range(start.next()..).next()
            && hole_start < end
        {
            holes.remove(&hole_end);
            holes.extend((hole_start < start).then_some((start, hole_start)));
            holes.extend((end < hole_end).then_some((hole_end, end)));
            parts.push(Piece {
                offsets: start.max(hole_start)..end.min(hole_end),
                ..piece.clone()
            });
        }
    }
    parts.sort_compact_by_key(|it| it.offsets.start);
    let holes = holes.into_iter().map(|(end, start)| start..end);
    (parts, holes.collect())
}

impl Epochs {
    pub fn at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let above = self.0.partition_point(|(_, start)| *start <= offset);
        Some(self.0[above.checked_sub(1)?].0)
    }

    /// Where the epoch of `offset` ends.
    pub fn end_at(&self, offset: Offset) -> Offset {
        let above = self.0.partition_point(|(_, start)| *start <= offset);
        self.0.get(above).map_or(Offset(i64::MAX), |it| it.1)
    }

    /// Trims a piece from another source to the part that belongs to this epoch history. Another replica may have a
    /// tail that was never committed.
    pub fn confine(&self, piece: &mut Piece) {
        let nth = self.0.partition_point(|(epoch, _)| *epoch < piece.epoch);
        let start_of = |nth: usize| self.0.get(nth).map_or(Offset(i64::MAX), |it| it.1);
        let allowed = match self.0.get(nth) {
            None => self.0.last().map_or(Offset::ZERO, |it| it.1)..Offset(i64::MAX),
            // The first entry may have been moved up to the log start.
            Some((epoch, _)) if nth == 0 => {
                Offset::ZERO..start_of(usize::from(*epoch == piece.epoch))
            }
            Some((epoch, start)) if *epoch == piece.epoch => *start..start_of(nth + 1),
            Some(_) => Offset::ZERO..Offset::ZERO,
        };
        piece.offsets = piece.offsets.start.max(allowed.start)..piece.offsets.end.min(allowed.end);
    }

    /// Returns the correct epoch of a piece in a segment, if its own is damaged. `before` and `after` are the epochs of
    /// the adjacent records.
    ///
    /// Neither the epoch field nor the leader epoch checkpoint has a checksum. So the piece must contradict the
    /// checkpoint's entries, and a neighbour must contradict the piece or confirm the entries.
    pub fn correction(
        &self,
        piece: &Piece,
        before: Option<LeaderEpoch>,
        after: Option<LeaderEpoch>,
    ) -> Option<LeaderEpoch> {
        let fits = |epoch: &LeaderEpoch| {
            *epoch >= before.unwrap_or(LeaderEpoch(0)) && after.is_none_or(|it| *epoch <= it)
        };
        let listed = self.at(piece.offsets.end.plus(-1));
        if listed.map_or(piece.epoch == LeaderEpoch::UNKNOWN, |it| it == piece.epoch) {
            return None;
        }
        if fits(&piece.epoch) {
            return listed.filter(|_| before == listed || after == listed);
        }
        before.filter(|_| before == after).or(listed).filter(fits)
    }

    /// Makes the entries cover `offsets`, and agree with the parts that end above `known_below`.
    pub fn update(&mut self, parts: &[Piece], known_below: Offset, offsets: Range<Offset>) {
        for part in parts.iter().filter(|it| it.offsets.end > known_below) {
            let (start, last) = (
                part.offsets.start.max(known_below),
                part.offsets.end.plus(-1),
            );
            if part.epoch.0 < 0
                || [start, last]
                    .iter()
                    .all(|it| self.at(*it) == Some(part.epoch))
            {
                continue;
            }
            self.0.retain(|it| it.1 < start && it.0 <= part.epoch);
            if self.at(start) != Some(part.epoch) {
                self.0.push((part.epoch, start));
            }
        }
        self.0.retain(|(_, start)| *start < offsets.end);
        match self.0.first_mut() {
            Some((_, start)) => *start = offsets.start.min(*start),
            None if offsets.is_empty() => {}
            None => self.0.push((LeaderEpoch(0), offsets.start)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece(source: usize, epoch: i32, offsets: Range<i64>) -> Piece {
        Piece {
            offsets: Offset(offsets.start)..Offset(offsets.end),
            bytes: 0..0,
            epoch: LeaderEpoch(epoch),
            source,
        }
    }

    #[test]
    fn later_pieces_fill_only_what_earlier_ones_leave() {
        let pieces = [piece(0, 0, 2..4), piece(0, 0, 6..7), piece(1, 0, 3..9)];
        let (parts, holes) = merge(pieces.iter(), Offset(0)..Offset(12));
        let expected = [(0, 2..4), (1, 4..6), (0, 6..7), (1, 7..9)];
        assert_eq!(parts, expected.map(|(source, it)| piece(source, 0, it)));
        assert_eq!(holes, [Offset(0)..Offset(2), Offset(9)..Offset(12)]);
    }

    #[test]
    fn an_epoch_is_corrected_only_if_the_entries_and_a_neighbour_are_against_it() {
        let entries = [(2, 10), (5, 20)].map(|(epoch, at)| (LeaderEpoch(epoch), Offset(at)));
        for (offsets, before, epoch, after, expected) in [
            (10..20, None, 9, Some(5), Some(2)),
            (10..20, None, -7, None, Some(2)),
            (20..30, Some(2), 1, None, Some(5)),
            (0..10, Some(1), 9, Some(1), Some(1)),
            (10..20, Some(2), 3, Some(5), Some(2)),
            (20..30, Some(2), 4, Some(5), Some(5)),
            (10..20, Some(2), -1, Some(2), Some(2)),
            // The entries may be the damaged side.
            (10..20, None, 0, Some(0), None),
            (10..20, Some(3), 9, Some(4), None),
            (20..30, Some(2), 6, None, None),
            // Or the neighbour.
            (10..20, Some(1), 2, Some(1), None),
            (0..10, Some(2), -1, Some(2), None),
        ] {
            let piece = piece(0, epoch, offsets);
            let (before, after) = (before.map(LeaderEpoch), after.map(LeaderEpoch));
            let found = Epochs(entries.into()).correction(&piece, before, after);
            assert_eq!(
                found,
                expected.map(LeaderEpoch),
                "{piece:?} {before:?} {after:?}"
            );
        }
    }

    #[test]
    fn a_copy_gives_only_records_of_this_history() {
        let entries = [(2, 10), (5, 20), (7, 30)];
        let epochs = Epochs(
            entries
                .map(|(epoch, at)| (LeaderEpoch(epoch), Offset(at)))
                .into(),
        );
        for (epoch, allowed) in [
            (1, 0..10),
            (2, 0..20),
            (3, 0..0),
            (5, 20..30),
            (7, 30..99),
            (8, 30..99),
        ] {
            let mut copied = piece(0, epoch, 0..99);
            epochs.confine(&mut copied);
            assert_eq!(copied, piece(0, epoch, allowed));
        }
    }
}

//! Infers missing and superseded segments from the file names in a partition's folder, for recovery and `log verify`.

use std::collections::{BTreeMap, BTreeSet};

use super::PartitionCheckpoint;
use ringmain_base::Offset;

/// A folder's files by base offset, as they are after finishing an interrupted compaction.
pub struct SegmentFiles<'a, T> {
    pub logs: &'a BTreeMap<Offset, T>,
    pub offset_indexes: &'a BTreeSet<Offset>,
    pub time_indexes: &'a BTreeSet<Offset>,
    /// Compaction may have merged the segments below this offset.
    pub gaps_below: Offset,
}

impl<T> SegmentFiles<'_, T> {
    pub(crate) fn has_indexes(&self, base: Offset) -> bool {
        self.offset_indexes.contains(&base) && self.time_indexes.contains(&base)
    }

    /// The bases of the indexes without a segment.
    pub(crate) fn orphan_indexes(&self) -> Vec<Offset> {
        let bases = self.offset_indexes.union(self.time_indexes).copied();
        bases.filter(|it| !self.logs.contains_key(it)).collect()
    }

    /// Finds a missing first segment of a log without a checkpoint, which starts at its first file. Segments are
    /// deleted only after a checkpoint, so an earlier segment with recent writes must be missing. If a checkpoint may
    /// have been lost, the segment's index must confirm that.
    pub fn missing_first(
        &self,
        found_all_checkpoints: bool,
        has_recent_writes: impl Fn(Offset) -> bool,
    ) -> Option<Offset> {
        let is_new = found_all_checkpoints && self.gaps_below == Offset::ZERO;
        let start = is_new.then_some(Offset::ZERO);
        let is_missing = |base: &Offset| {
            Some(base) < self.logs.keys().next()
                && (has_recent_writes(*base)
                    || (Some(*base) == start && self.offset_indexes.contains(base)))
        };
        start
            .into_iter()
            .chain(self.orphan_indexes())
            .find(is_missing)
    }

    /// Finds a missing last segment. It may have acknowledged writes whose only trace is its index file.
    pub fn missing_last(&self, checkpoint: Option<&PartitionCheckpoint>) -> Option<Offset> {
        let from = checkpoint.map_or(Offset::ZERO, |it| {
            it.segment_base.max(it.log_start).max(self.gaps_below)
        });
        let mut bases = self.offset_indexes.range(from..).copied();
        bases.find(|base| Some(base) > self.logs.keys().next_back())
    }

    /// Compaction removes the indexes of the segments that it merges.
    pub(crate) fn may_be_superseded(&self, base: Offset) -> bool {
        base < self.gaps_below && !self.has_indexes(base)
    }

    /// Whether the segment was put back after compaction had merged it into the one before, which ends at `end`.
    pub fn is_superseded(&self, base: Offset, end: Offset) -> bool {
        self.may_be_superseded(base)
            && end > base
            && (end == self.gaps_below || self.logs.contains_key(&end))
    }
}

//! Determines which of a partition's records were acknowledged, from its core's checkpoint and the commit logs.

use std::collections::BTreeSet;

use bytes::Bytes;

use ringmain_base::Offset;
use ringmain_base::compact::SortCompact;
use ringmain_client::fetch_response::whole_batches;
use ringmain_protocol::batch::BatchHeader;
use ringmain_storage::checkpoint::PartitionCheckpoint;
use ringmain_storage::commit::format::{Entry, EntryKind};
use ringmain_storage::truncation::Truncation;

#[derive(Debug)]
pub(super) struct DurableState {
    pub checkpoint: Option<PartitionCheckpoint>,
    /// The commit log entries, each with its `ownership` number.
    logged: Vec<(u64, Logged)>,
    /// The base offsets of the segments that the commit logs refer to.
    pub segments: BTreeSet<Offset>,
    /// Whether all checkpoints were readable. If so, a partition without a checkpoint is new, and has not lost one.
    is_whole: bool,
}

/// An entry of a commit log, without its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Logged {
    /// The batches are in the commit log itself.
    Inline {
        from: Offset,
        end: Offset,
    },
    /// The batches were flushed to the segment.
    Flushed {
        end: Offset,
    },
    Cut {
        end: Offset,
    },
}

impl DurableState {
    pub fn none(is_whole: bool) -> Self {
        Self {
            checkpoint: None,
            logged: Vec::new(),
            segments: BTreeSet::new(),
            is_whole,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.logged.is_empty()
    }

    /// Whether the acknowledged offsets are unknown, because the checkpoint may be lost.
    pub fn is_unknown(&self) -> bool {
        self.checkpoint.is_none() && !self.is_whole
    }

    /// Prepends entries, which must precede those already added.
    pub fn log(&mut self, entries: &[Entry]) {
        self.segments
            .extend(entries.iter().map(|it| it.place.segment_base));
        self.logged.splice(
            ..0,
            entries
                .iter()
                .filter_map(|entry| Some((entry.place.ownership, logged_of(entry)?))),
        );
    }

    /// Discards the guarantees from before the truncation.
    pub fn truncated(&mut self, truncation: &Truncation, first_base: Option<Offset>) {
        self.checkpoint = Some(truncation.checkpoint(self.checkpoint.take(), first_base));
        self.logged
            .retain(|(ownership, _)| truncation.precedes(*ownership));
    }

    /// Returns the log start offset.
    pub fn start(&self) -> Offset {
        self.checkpoint
            .as_ref()
            .map_or(Offset::ZERO, |it| it.log_start)
    }

    /// Returns the offset below which records were acknowledged.
    pub fn durable(&self) -> Offset {
        let known = self
            .checkpoint
            .as_ref()
            .map_or(Offset::ZERO, |it| it.durable_offset);
        self.logged
            .iter()
            .fold(known, |durable, (_, entry)| match entry {
                Logged::Inline { end, .. } | Logged::Flushed { end } => durable.max(*end),
                Logged::Cut { end } => *end,
            })
    }

    /// Returns the end of the readable records, given that the segments end at `end` and the commit log may have more.
    pub fn covered(&self, end: Offset) -> Offset {
        let mut logged: Vec<Logged> = self.logged.iter().map(|(_, entry)| *entry).collect();
        // Batches that were logged again to free a commit log file come after newer ones, so sort them.
        for between_cuts in logged.split_mut(|entry| matches!(entry, Logged::Cut { .. })) {
            between_cuts.sort_compact_by_key(|entry| match entry {
                Logged::Inline { from, .. } => *from,
                Logged::Flushed { end } | Logged::Cut { end } => *end,
            });
        }
        logged.iter().fold(end, |covered, entry| match entry {
            Logged::Inline { from, end } if *from <= covered => covered.max(*end),
            Logged::Inline { .. } | Logged::Flushed { .. } => covered,
            Logged::Cut { end } => covered.min(*end),
        })
    }

    /// Describes the records that are lost if the partition has no segment at all.
    pub fn lost_without_segments(&self) -> Option<String> {
        let (start, end) = (self.start(), self.durable());
        let is_lost = self.covered(Offset::ZERO) < end && start < end;
        let announcement = Logged::Flushed { end: Offset::ZERO };
        let had_segments = self.logged.iter().any(|it| it.1 == announcement)
            || self
                .checkpoint
                .as_ref()
                .is_some_and(PartitionCheckpoint::has_segments);
        match is_lost {
            true => Some(format!("{start} to {}", end.plus(-1))),
            false => had_segments.then(|| format!("from {end} on")),
        }
    }
}

fn logged_of(entry: &Entry) -> Option<Logged> {
    match &entry.kind {
        EntryKind::Inline(batches) => {
            let mut ends = batch_ends(batches);
            let (from, first_end) = ends.next()?;
            let end = ends.last().map_or(first_end, |(_, end)| end);
            Some(Logged::Inline { from, end })
        }
        EntryKind::Reference(reference) => Some(Logged::Flushed { end: reference.end }),
        EntryKind::Truncation { end } => Some(Logged::Cut { end: *end }),
        EntryKind::Deletion => None,
    }
}

/// Returns each batch's base offset and the offset after its last record.
fn batch_ends(batches: &Bytes) -> impl Iterator<Item = (Offset, Offset)> {
    whole_batches(batches.clone()).filter_map(|batch| {
        let header = BatchHeader::parse(&batch).ok()?;
        Some((header.base_offset, header.next_offset()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_that_were_logged_again_cover_the_gap_before_later_ones() {
        let inline = |from, end| {
            let (from, end) = (Offset(from), Offset(end));
            (1, Logged::Inline { from, end })
        };
        let promise = DurableState {
            logged: vec![inline(1, 5), inline(5, 13), inline(0, 1), inline(14, 15)],
            ..DurableState::none(true)
        };
        assert_eq!(promise.covered(Offset::ZERO), Offset(13));
    }
}

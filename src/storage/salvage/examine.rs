//! Assesses one replica from its [`Survey`], and plans its new contents.

use std::io;
use std::ops::Range;

use bytes::Bytes;

use super::batches::Piece;
use super::merge::merge;
use super::rewrite::{KeptSegment, Layout};
use super::survey::{SegmentFile, Survey};
use super::transactions::{Hole, MarkerSearch};
use super::{Action, Finding, Peers, Replica, Salvage};
use crate::backlog::segment::parse_marker_name;
use crate::high_watermarks::SavedOffset;
use crate::names::{FileKind, file_name, parse_file_name, parse_gap_name};
use crate::partition_files::{COMPACTION_CHECKPOINT, CompactionMark, encode_compaction_mark};
use crate::truncation::COUNT_MAX;
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_io::disk::Disk;

/// No log has more offsets. Empty batches for this many take 8,192 segments.
const OFFSETS_MAX: i64 = 1 << 44;
/// A client can commit any offset. An offset more than this beyond the log end is not evidence of lost records.
const CONSUMED_AHEAD_MAX: i64 = 1 << 40;

impl<D: Disk> Salvage<D> {
    /// Reads all of the replica, and changes nothing. `None` if nothing is wrong with it.
    pub async fn examine(&self, replica: &Replica) -> io::Result<Option<Finding>> {
        let mut survey = match self.survey(replica).await? {
            Ok(survey) => survey,
            Err(finding) => return Ok(Some(*finding)),
        };
        let high_watermark = self.evidence.high_watermarks.get(&replica.key);
        survey.check_segments();
        survey.correct_epochs(high_watermark, replica.leader_epoch);
        survey.check_end(
            replica,
            high_watermark,
            self.evidence.knows_end(replica.key),
        );
        let is_damaged = !survey.causes.is_empty();
        if !is_damaged && !survey.is_end_uncertain {
            return Ok(None);
        }
        let end = survey.known_end(high_watermark, is_damaged);
        if end > survey.log_start.plus(OFFSETS_MAX) {
            return Err(io::Error::other(format!(
                "the name of a file in {} or its copies says that it ends at offset {end}, which cannot be",
                replica.folder
            )));
        }
        let mut layout = survey.lay_out(end, replica.uploaded_below);
        let lost = layout.holes.iter().map(|it| it.offsets.clone());
        let lost: Vec<_> = lost.filter(|it| !it.is_empty()).collect();
        let is_deferred =
            replica.peers == Peers::MayBeWhole && (survey.is_end_uncertain || !lost.is_empty());
        let mut aborted_transactions = 0;
        let may_lack_markers = layout.holes.iter().any(|it| it.may_have_markers);
        if survey.has_transactions && may_lack_markers && !is_deferred {
            aborted_transactions = self.restore_markers(&survey, &mut layout).await?;
        }
        if let Some(last) = layout.holes.last_mut().filter(|it| it.can_grow) {
            last.offsets.end = last.offsets.end.max(end.plus(replica.skipped_offsets));
        }
        layout.holes.retain(|it| !it.offsets.is_empty());
        let end = layout
            .holes
            .last()
            .map_or(end, |it| end.max(it.offsets.end));
        survey.plan_files(&mut layout, end);
        let action = if is_deferred {
            Action::Defer
        } else if is_damaged || !layout.holes.is_empty() {
            Action::Rewrite
        } else {
            Action::Keep
        };
        if action == Action::Rewrite && layout.truncations >= COUNT_MAX {
            let reason = format!(
                "{} was truncated too often; delete its topic",
                replica.folder
            );
            return Err(io::Error::other(reason));
        }
        Ok(Some(Finding {
            replica: replica.clone(),
            action,
            lost,
            is_end_uncertain: survey.is_end_uncertain,
            aborted_transactions,
            end,
            is_interrupted: survey.is_compacting && action == Action::Rewrite,
            has_bad_file: survey.has_bad_file,
            causes: survey.causes,
            layout,
        }))
    }

    /// Returns the number of transactions that are aborted because their result is unknown.
    async fn restore_markers(&self, survey: &Survey, layout: &mut Layout) -> io::Result<usize> {
        let embedded = survey
            .checkpoint
            .as_ref()
            .and_then(|it| it.snapshot.as_ref());
        let mut newest =
            embedded.and_then(|(end, bytes)| Some((*end, (self.read_snapshot)(bytes)?)));
        for end in survey.folder.snapshots.iter().copied() {
            if newest.as_ref().is_none_or(|it| it.0 < end) {
                let path = survey.dir.join(file_name(end, FileKind::Snapshot));
                let bytes = self.evidence.read_whole(&path).await?;
                let read = bytes.and_then(|it| (self.read_snapshot)(&it));
                newest = read.map(|it| (end, it)).or(newest);
            }
        }
        let (snapshot_end, snapshot) = newest.unwrap_or_default();
        let mut holes = std::mem::take(&mut layout.holes);
        let mut search = MarkerSearch::new(&mut holes, snapshot_end, &snapshot);
        for part in &layout.parts {
            let see = async |batch: &Bytes, _| {
                search.see(batch);
                Ok(())
            };
            self.visit_part(layout, part, see).await?;
        }
        let aborted = search.finish();
        layout.holes = holes;
        Ok(aborted)
    }
}

impl Survey {
    /// Adds the causes for which a startup would not serve all that is readable or acknowledged.
    fn check_segments(&mut self) {
        let mark = self.checkpoint.as_ref().filter(|it| it.position.0 > 0);
        let mark = mark.map(|it| it.segment_base).filter(|base| {
            let is_deleted = self
                .folder
                .logs
                .range(base.next()..)
                .next()
                .is_some_and(|it| *it.0 <= self.log_start);
            *base >= self.compaction.gaps_below && !is_deleted
        });
        // A startup trusts the last file too if the next segment is only in the commit log.
        let closed_below = self.checkpoint.as_ref().map(|it| it.segment_base);
        let closed_below = (closed_below.unwrap_or_default())
            .max(self.compaction.gaps_below)
            .min(self.acknowledged);
        let mut causes = Vec::new();
        for file in &self.segments {
            let (found, name) = (&file.scanned, file_name(file.base, FileKind::Log));
            let known_causes = causes.len();
            let is_short = file.next_base.is_some_and(|next| next != found.clean_end)
                || (file.next_base.is_none() && found.clean_end.max(self.log_start) < closed_below)
                || (mark == Some(file.base) && !found.has_mark)
                || found.clean_bytes < file.runs_end;
            if found.has_rest && (is_short || file.next_base.is_some()) {
                causes.push(format!("{name} is damaged at byte {}", found.clean_bytes));
            } else if is_short {
                causes.push(format!("{name} ends at offset {}", found.clean_end));
            } else if file.next_base.is_some() && file.size_bytes < file.runs_end {
                causes.push(format!("{name} is shortened"));
            }
            self.has_damaged_end |= file.next_base.is_none() && causes.len() > known_causes;
        }
        if let Some(base) = mark.filter(|it| !self.folder.logs.contains_key(it)) {
            causes.push(format!("{} is missing", file_name(base, FileKind::Log)));
            self.has_damaged_end |= self.folder.logs.range(base..).next().is_none();
        }
        let uncopied = (self.pieces.iter()).filter(|it| it.source < self.first_copied_source);
        let (_, lost) = merge(uncopied, self.log_start..self.acknowledged);
        self.has_damaged_end |= lost.last().is_some_and(|it| it.end == self.acknowledged)
            && (self.segments.last()).is_none_or(|it| it.base < self.acknowledged);
        let own = &self.pieces[..self.own_piece_count];
        let (_, holes) = merge(own.iter(), self.log_start..self.acknowledged);
        let (parts, _) = merge(self.pieces.iter(), self.log_start..Offset(i64::MAX));
        let own_sources = own.last().map_or(0, |it| it.source + 1);
        if parts.iter().any(|it| it.source >= own_sources) {
            causes
                .push("some of its records are only in files that a startup does not read".into());
        } else if causes.is_empty() && !holes.is_empty() {
            causes.push("acknowledged records are in no file".into());
        }
        // The first segment's records may all be in the commit log, but startup does not replay into a closed segment.
        let lacks_first = (self.segments.first()).is_none_or(|it| it.base > self.log_start);
        if lacks_first
            && self.log_start < closed_below
            && causes.is_empty()
            && self.causes.is_empty()
        {
            causes.push("its first segment is missing".into());
        }
        let flushed = self.checkpoint.as_ref().map(|it| it.flushed_offset);
        if self.is_end_uncertain && flushed.is_some_and(|it| it < self.log_start) {
            causes.push("a startup needs deleted records that may be lost".into());
        }
        let has_copied = parts.iter().any(|it| it.source >= self.first_copied_source);
        if has_copied && self.folder.has_dropped_below {
            causes.push(
                "the copy may bring back keys whose tombstones compaction has removed".into(),
            );
        }
        causes.retain(|it| !self.causes.contains(it));
        self.causes.extend(causes);
    }

    /// Checks the leader epochs in the segments, as far as those are flushed.
    fn correct_epochs(&mut self, high_watermark: Option<&SavedOffset>, current: LeaderEpoch) {
        let flushed = self.checkpoint.as_ref().map(|it| it.flushed_offset);
        let in_segments = (self.pieces).partition_point(|it| it.source < self.segments.len());
        let pieces = &mut self.pieces[..in_segments];
        // Go forwards and then backwards, since a piece may be decidable only once its neighbour is corrected.
        for nth in (0..in_segments).chain((0..in_segments).rev()) {
            let (piece, end) = (&pieces[nth], pieces[nth].offsets.end);
            let before = nth.checked_sub(1).map(|it| pieces[it].epoch);
            let saved = high_watermark.filter(|it| it.offset >= end);
            let after = (pieces.get(nth + 1).map(|it| it.epoch))
                .or(saved.map(|it| it.epoch_before))
                .or((piece.epoch > current).then_some(current));
            let correction = self.epochs.correction(piece, before, after);
            let Some(epoch) = correction.filter(|_| Some(end) <= flushed) else {
                continue;
            };
            let file = &mut self.segments[piece.source];
            if !std::mem::replace(&mut file.has_wrong_epoch, true) {
                let (name, at) = (file_name(file.base, FileKind::Log), piece.bytes.start);
                (self.causes).push(format!("{name} has a wrong leader epoch at byte {at}"));
            }
            pieces[nth].epoch = epoch;
        }
    }

    /// Decides whether offsets may have been assigned that left no trace in the replica's files.
    fn check_end(
        &mut self,
        replica: &Replica,
        high_watermark: Option<&SavedOffset>,
        is_known: bool,
    ) {
        self.is_end_uncertain |= self.has_damaged_end && !is_known;
        // A leader would send a follower the rest.
        if replica.peers == Peers::MayBeWhole || replica.skipped_offsets == 0 {
            return;
        }
        if self.has_lost_checkpoint {
            self.causes.push("its checkpoint is lost".into());
            self.is_end_uncertain = true;
        }
        let end = self.known_end(high_watermark, !self.causes.is_empty());
        let consumed = replica.consumed_below;
        if end < consumed && consumed <= end.plus(CONSUMED_AHEAD_MAX) {
            (self.causes).push(format!(
                "a group has committed offset {consumed}, beyond its end"
            ));
            (self.acknowledged, self.is_end_uncertain) = (consumed, true);
        }
        // The leader may have been ahead of this copy.
        self.is_end_uncertain |= replica.peers == Peers::GivenUp && !self.causes.is_empty();
        if self.is_end_uncertain {
            self.acknowledged = self.acknowledged.max(replica.uploaded_below);
        }
    }

    /// Returns the highest end offset that any file records.
    fn known_end(&self, high_watermark: Option<&SavedOffset>, is_damaged: bool) -> Offset {
        let pieces = self.pieces.iter().filter(|it| !it.offsets.is_empty());
        let ends = pieces.map(|it| it.offsets.end);
        let mut end = ends.fold(self.acknowledged.max(self.log_start), Offset::max);
        if !is_damaged {
            // What follows the first hole is a torn tail.
            let (_, holes) = merge(self.pieces.iter(), self.log_start..end);
            end = holes.first().map_or(end, |it| it.start);
        } else {
            let folder = &self.folder;
            let named = folder
                .snapshots
                .iter()
                .chain(&folder.offset_indexes)
                .copied();
            let damaged = self.damaged.iter().map(|it| it.offsets.end);
            end = named.chain(damaged).fold(end, Offset::max);
        }
        let saved = high_watermark.filter(|it| {
            self.epochs
                .at(it.offset.plus(-1))
                .is_none_or(|epoch| epoch == it.epoch_before)
        });
        saved.map_or(end, |it| end.max(it.offset))
    }

    fn lay_out(&mut self, end: Offset, uploaded_below: Offset) -> Layout {
        let mut log_start = self.log_start;
        // Empty batches would hide what the object store has.
        let (_, holes) = merge(self.pieces.iter(), log_start..end);
        if let Some(hole) = holes.iter().rfind(|it| it.start < uploaded_below) {
            log_start = hole.end.min(uploaded_below);
        }
        let kept = self.kept_segments(log_start, &holes);
        // The batch with the log start may begin below it.
        let first = kept.first().map(|it| &it.offsets).into_iter();
        let mut first = first.chain(self.pieces.iter().map(|it| &it.offsets));
        let from = first
            .find(|it| it.contains(&log_start))
            .map_or(log_start, |it| it.start);
        let is_kept = |piece: &&Piece| {
            let file = self.segments.get(piece.source);
            file.is_some_and(|file| {
                kept.binary_search_by_key(&file.base, |it| it.offsets.start)
                    .is_ok()
            })
        };
        let pieces = self.pieces.iter().filter(is_kept).chain(&self.pieces);
        let (parts, mut holes) = merge(pieces, from..end);
        if self.is_end_uncertain && holes.last().is_none_or(|it| it.end < end) {
            holes.push(end..end);
        }
        let hole = |offsets: Range<Offset>| {
            let can_grow = self.is_end_uncertain && offsets.end == end;
            let known = self.damaged.iter().find(|it| it.offsets == offsets);
            Hole {
                may_have_markers: can_grow || known.is_none_or(|it| it.may_be_marker),
                can_grow,
                offsets,
                markers: Vec::new(),
            }
        };
        Layout {
            holes: holes.into_iter().map(hole).collect(),
            sources: std::mem::take(&mut self.sources),
            from,
            log_start,
            parts,
            kept,
            truncations: self.truncations,
            ..Layout::default()
        }
    }

    /// Returns the segments that need no change, apart from a tail that startup would truncate too.
    fn kept_segments(&self, log_start: Offset, holes: &[Range<Offset>]) -> Vec<KeptSegment> {
        let finished_below = self.checkpoint.as_ref().map(|it| it.segment_base);
        let mut kept: Vec<KeptSegment> = Vec::new();
        for file in &self.segments {
            let SegmentFile { base, scanned, .. } = file;
            let is_torn = file.next_base.is_none()
                && scanned
                    .pieces
                    .iter()
                    .all(|it| it.bytes.end <= scanned.clean_bytes)
                && scanned.clean_bytes >= file.runs_end
                && holes.iter().all(|it| it.start != scanned.clean_end);
            if scanned.clean_end > log_start.max(*base)
                && kept.last().is_none_or(|it| it.offsets.end <= *base)
                && (!scanned.has_rest || is_torn)
                && !file.has_wrong_epoch
            {
                kept.push(KeptSegment {
                    offsets: *base..scanned.clean_end,
                    size_bytes: scanned.clean_bytes,
                    is_unfinished: Some(*base) >= finished_below
                        || file.size_bytes != scanned.clean_bytes
                        || file.next_base != Some(scanned.clean_end),
                });
            }
        }
        kept
    }

    /// Decides on all files but the new segments.
    fn plan_files(&mut self, layout: &mut Layout, end: Offset) {
        layout.epochs = self.epochs.clone();
        let known_below = self
            .checkpoint
            .as_ref()
            .map_or(Offset::ZERO, |it| it.flushed_offset);
        // A folder from a backup may be older than the checkpoint.
        let known_below = known_below.min(self.epochs.0.last().map_or(Offset::ZERO, |it| it.1));
        (layout.epochs).update(&layout.parts, known_below, layout.from..end);
        layout.small_files = std::mem::take(&mut self.small_files);
        if self.folder.has_compaction_checkpoint {
            let mark = CompactionMark {
                gaps_below: self.compaction.gaps_below.min(end),
                // Records from other sources may include some that compaction had removed.
                dirty_from: Offset::ZERO,
            };
            (layout.small_files).push((COMPACTION_CHECKPOINT, encode_compaction_mark(mark).into()));
        }
        let is_gone = |base| {
            (layout
                .kept
                .binary_search_by_key(&base, |it| it.offsets.start))
            .is_err()
        };
        let is_replaced = |name: &&String| match (parse_file_name(name), parse_marker_name(name)) {
            // The producers are replayed from what is left.
            (Some((offset, FileKind::Snapshot)), _) => !layout.holes.is_empty() || offset > end,
            (Some((base, FileKind::Log)), _) if base == end => {
                self.folder.logs.get(&base) != Some(&0)
            }
            (Some((base, _)), _) | (_, Some((base, _))) => is_gone(base),
            (None, None) => parse_gap_name(name).is_some(),
        };
        layout.replaced = self.names.iter().filter(is_replaced).cloned().collect();
        layout.replaced.append(&mut self.replaced);
    }
}

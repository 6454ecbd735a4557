//! Reads every source that may have records of one replica: its folder, its commit log entries, its runs and its
//! copies.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::batches::{DamagedBatch, Expected, Piece, Reader, Scanned, Source, scan};
use super::merge::Epochs;
use super::rewrite::Layout;
use super::{Action, Finding, Replica, Salvage, unless_absent};
use crate::PartitionCheckpoint;
use crate::backlog::segment::SegmentBacklog;
use crate::backlog::{MarkerId, Span};
use crate::commit::LoggedEntries;
use crate::commit::format::{Entry, EntryKind};
use crate::commit::spill::SPILL_FILE;
use crate::log::recovery::folder::Folder;
use crate::log_manager::salvage::{AFTER_DAMAGE, INCOMPLETE};
use crate::names::{FileKind, file_name};
use crate::partition_files::{
    COMPACTION_CHECKPOINT, CompactionMark, LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA,
    decode_compaction_mark, decode_leader_epochs, decode_partition_metadata,
    encode_partition_metadata,
};
use crate::truncation::{Fencing, TRUNCATION, Truncation, count_of, known_count, untag_checkpoint};
use ringmain_base::{Offset, PartitionKey};
use ringmain_io::disk::Disk;

#[derive(Default)]
pub(super) struct Survey {
    pub dir: PathBuf,
    pub names: Vec<String>,
    /// The listing as it is after finishing an interrupted compaction.
    pub folder: Folder,
    pub is_compacting: bool,
    pub compaction: CompactionMark,
    pub epochs: Epochs,
    /// Where recovery would begin.
    pub checkpoint: Option<PartitionCheckpoint>,
    pub truncations: u32,
    pub log_start: Offset,
    /// Startup requires the records below this offset.
    pub acknowledged: Offset,
    /// The segments that are not entirely below the log start. They are the first sources.
    pub segments: Vec<SegmentFile>,
    pub sources: Vec<Source>,
    /// The sources from this one on are in copies of the folder.
    pub first_copied_source: usize,
    /// Sorted by source, which is the order of preference.
    pub pieces: Vec<Piece>,
    /// How many of the pieces are in sources that startup reads.
    pub own_piece_count: usize,
    pub damaged: Vec<DamagedBatch>,
    pub has_transactions: bool,
    pub causes: Vec<String>,
    /// The last segment is missing or damaged.
    pub has_damaged_end: bool,
    /// Nothing could show that the last segment is missing or shortened.
    pub has_lost_checkpoint: bool,
    pub is_end_uncertain: bool,
    pub has_bad_file: bool,
    /// The small files to set aside, and their replacements.
    pub replaced: Vec<String>,
    pub small_files: Vec<(&'static str, Vec<u8>)>,
}

pub(super) struct SegmentFile {
    pub base: Offset,
    pub next_base: Option<Offset>,
    pub size_bytes: u64,
    /// Where its last run in the backlog ends.
    pub runs_end: u64,
    /// A batch's leader epoch is damaged. Its piece has the right one.
    pub has_wrong_epoch: bool,
    pub scanned: Scanned,
}

impl Survey {
    fn replace(&mut self, name: &str, what: &str) {
        self.causes.push(format!("{name} {what}"));
        self.replaced.push(name.to_owned());
    }

    fn has(&self, name: &str) -> bool {
        self.names.iter().any(|it| it == name)
    }

    /// Confines the pieces from index `first` on to this replica's epoch history.
    fn confine_to_history(&mut self, first: usize) {
        let pieces = self.pieces[first..].iter_mut();
        pieces.for_each(|it| self.epochs.confine(it));
    }
}

impl<D: Disk> Salvage<D> {
    /// The inner error is the finding for a folder that cannot be examined.
    pub(super) async fn survey(
        &self,
        replica: &Replica,
    ) -> io::Result<Result<Survey, Box<Finding>>> {
        let (key, dir) = (replica.key, self.dir_of(replica));
        let names = unless_absent(self.disk.list_dir(&dir).await)?;
        let has_folder = names.is_some();
        let mut survey = Survey {
            folder: unless_absent(Folder::list(&self.disk, &dir).await)?.unwrap_or_default(),
            names: names.unwrap_or_default(),
            is_end_uncertain: self.evidence.may_lack_entries(key),
            dir,
            ..Survey::default()
        };
        survey.has_bad_file = survey.is_end_uncertain;
        let is_own = self.read_small_files(&mut survey, key).await?;
        if !is_own || survey.folder.has_pending_truncation {
            let (action, cause) = match is_own {
                true => (Action::Rewrite, "a truncation or salvage was interrupted"),
                false => (
                    Action::Refuse,
                    "the folder is another topic's; move it away, and repeat this",
                ),
            };
            return Ok(Err(Box::new(Finding {
                replica: replica.clone(),
                action,
                causes: vec![cause.to_owned()],
                lost: Vec::new(),
                is_end_uncertain: is_own,
                aborted_transactions: 0,
                end: Offset::UNKNOWN,
                is_interrupted: is_own,
                has_bad_file: false,
                layout: Layout::default(),
            })));
        }
        let (logged, rescued) = self.read_entries(&mut survey, key).await?;
        self.check_absent_files(&mut survey, key, &logged, has_folder);
        self.scan_segments(&mut survey).await?;
        self.scan_entries(&mut survey, &logged).await?;
        survey.own_piece_count = survey.pieces.len();
        self.scan_entries(&mut survey, &rescued).await?;
        self.scan_loose_runs(&mut survey, key).await?;
        self.scan_torn_entries(&mut survey, key).await?;
        let after_damage = survey.dir.join(AFTER_DAMAGE);
        if survey.has(INCOMPLETE) && survey.has(AFTER_DAMAGE) {
            survey.replaced.push(AFTER_DAMAGE.to_owned());
            self.scan_copy(&mut survey, &after_damage).await?;
        }
        survey.first_copied_source = survey.sources.len();
        for copy in &replica.copies {
            self.scan_copy(&mut survey, copy).await?;
        }
        Ok(Ok(survey))
    }

    async fn read_text(&self, dir: &Path, name: &str) -> io::Result<Option<String>> {
        let bytes = self.evidence.read_whole(&dir.join(name)).await?;
        Ok(bytes.map(|it| String::from_utf8_lossy(&it).into_owned()))
    }

    /// Returns false if the folder is another topic's.
    async fn read_small_files(&self, survey: &mut Survey, key: PartitionKey) -> io::Result<bool> {
        let dir = &survey.dir.clone();
        let metadata = self.read_text(dir, PARTITION_METADATA).await?;
        match metadata.map(|it| decode_partition_metadata(&it)) {
            Some(Ok(id)) if id != key.topic_id => return Ok(false),
            Some(Err(_)) => survey.replace(PARTITION_METADATA, "is damaged"),
            Some(Ok(_)) | None => {}
        }
        let metadata = encode_partition_metadata(key.topic_id);
        survey
            .small_files
            .push((PARTITION_METADATA, metadata.into()));
        let epochs = self.read_text(dir, LEADER_EPOCH_CHECKPOINT).await?;
        let epochs = epochs.and_then(|it| decode_leader_epochs(&it).ok());
        let epochs = epochs.filter(|all| all.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1));
        survey.epochs = Epochs(epochs.unwrap_or_default());
        let mark = self.read_text(dir, COMPACTION_CHECKPOINT).await?;
        match mark.map(|it| decode_compaction_mark(&it)) {
            Some(Ok(mark)) => survey.compaction = mark,
            Some(Err(_)) => {
                survey.replace(COMPACTION_CHECKPOINT, "is damaged");
                let last = survey.folder.logs.keys().next_back();
                survey.compaction.gaps_below = last.copied().unwrap_or_default();
            }
            None => {}
        }
        if survey.has(INCOMPLETE) {
            survey.replace(
                INCOMPLETE,
                "says that a commit log or backlog file was damaged",
            );
            survey.is_end_uncertain = true;
        }
        Ok(true)
    }

    /// Finds the checkpoint that applies. Returns the applicable entries, split into those that startup reads and the
    /// rest.
    async fn read_entries(
        &self,
        survey: &mut Survey,
        key: PartitionKey,
    ) -> io::Result<(Vec<Entry>, Vec<Entry>)> {
        let (evidence, id) = (&self.evidence, (key.topic_id, key.partition));
        let of = |all: &LoggedEntries| all.partitions.get(&id).cloned().unwrap_or_default();
        let (mut logged, mut rescued) = (of(&evidence.logged), of(&evidence.rescued));
        survey.has_bad_file |= !rescued.is_empty();
        match evidence.spill_file_in(&survey.dir).await? {
            Some(kept) if kept.is_intact => {
                survey.replaced.push(SPILL_FILE.to_owned());
                logged.extend(kept.entries);
            }
            Some(kept) => {
                survey.replace(SPILL_FILE, "is damaged");
                survey.is_end_uncertain |= !kept.is_complete;
                rescued.extend(kept.entries);
            }
            None => {}
        }
        let file = evidence.read_whole(&survey.dir.join(TRUNCATION)).await?;
        let truncation = file.as_ref().and_then(|it| Truncation::decode(it).ok());
        if file.is_some() && truncation.is_none() {
            survey.replace(TRUNCATION, "is damaged");
            survey.is_end_uncertain = true;
        }
        let saved = evidence.checkpoints.partitions.get(&id);
        // A salvage leaves an empty segment where it has ended the log.
        let last = survey.folder.logs.last_key_value();
        let is_as_cut = truncation.is_some_and(|it| last == Some((&it.end, &0)));
        survey.has_lost_checkpoint = !evidence.has_all_checkpoints && saved.is_none() && !is_as_cut;
        let all = [&logged[..], &rescued].concat();
        survey.truncations = known_count(saved, &all).max(truncation.map_or(0, |it| it.count));
        let first_base = survey.folder.first_base();
        let mut entries_from = survey.truncations;
        match Fencing::new(truncation, saved.cloned(), &all, first_base) {
            Ok((fencing, checkpoint)) => {
                (entries_from, survey.checkpoint) = (fencing.entries_from, checkpoint)
            }
            Err(_) => {
                survey
                    .causes
                    .push(format!("{TRUNCATION} is missing or old"));
                survey.is_end_uncertain = true;
                let start = saved.map(|it| untag_checkpoint(it.clone()).1.log_start);
                survey.log_start = start.unwrap_or_default();
            }
        }
        for entries in [&mut logged, &mut rescued] {
            entries.retain(|it| count_of(it.place.ownership) >= entries_from);
        }
        let folder = &survey.folder;
        let has_recent_writes = |base: Offset| {
            logged.iter().any(|it| it.place.segment_base == base)
                || folder.markers.iter().any(|it| it.0 == base)
        };
        let files = folder.files(survey.compaction);
        let missing_first = files.missing_first(evidence.has_all_checkpoints, has_recent_writes);
        let first_base = missing_first.into_iter().chain(first_base).min();
        let (start, durable) = match &survey.checkpoint {
            Some(it) => (it.log_start, it.durable_offset),
            None => (
                survey.log_start.max(first_base.unwrap_or_default()),
                Offset::ZERO,
            ),
        };
        let later = folder
            .logs
            .keys()
            .copied()
            .chain(folder.gaps.iter().map(|it| it.end));
        (survey.log_start, survey.acknowledged) = (start, later.fold(durable, Offset::max));
        Ok((logged, rescued))
    }

    /// Checks for missing files that may have held the last records.
    fn check_absent_files(
        &self,
        survey: &mut Survey,
        key: PartitionKey,
        logged: &[Entry],
        has_folder: bool,
    ) {
        let (folder, checkpoint) = (&survey.folder, survey.checkpoint.as_ref());
        let last = folder.logs.keys().next_back().copied();
        let may_end_in_backlog = match has_folder {
            true => folder.markers.iter().any(|it| Some(it.0) >= last),
            false => !logged.is_empty(),
        };
        if may_end_in_backlog && self.evidence.node.may_lack_last_runs(key) {
            (survey.is_end_uncertain, survey.has_bad_file) = (true, true);
        }
        survey.has_bad_file |= !self.evidence.bad_backlog.is_empty() && !folder.markers.is_empty();
        let has_reference = (logged.iter()).any(|it| matches!(it.kind, EntryKind::Reference(_)));
        let had_segments = has_reference || checkpoint.is_some_and(|it| it.has_segments());
        let missing_last = folder.files(survey.compaction).missing_last(checkpoint);
        let cause = match missing_last {
            _ if !has_folder && had_segments => "the folder is missing".to_owned(),
            Some(base) => format!("{} is missing", file_name(base, FileKind::Log)),
            None if has_reference && last.is_none() => "its segments are missing".to_owned(),
            None => return,
        };
        survey.causes.push(cause);
        survey.has_damaged_end = true;
    }

    async fn scan_source(
        &self,
        survey: &mut Survey,
        source: Source,
        expected: &Expected,
    ) -> io::Result<Scanned> {
        let mut reader = Reader::open(&self.disk, &self.evidence.backlog, &source).await?;
        let scanned = scan(&mut reader, survey.sources.len(), expected).await?;
        survey.sources.push(source);
        survey.pieces.extend(scanned.pieces.iter().cloned());
        survey.has_transactions |= scanned.has_transactions;
        Ok(scanned)
    }

    async fn scan_segments(&self, survey: &mut Survey) -> io::Result<()> {
        let mut compacted = Vec::new();
        for (replacement, size_bytes) in std::mem::take(&mut survey.folder.replacements) {
            survey.folder.replace(replacement, size_bytes);
            survey.is_compacting = true;
            compacted.push(replacement);
        }
        let mark = survey.checkpoint.clone();
        for (base, size_bytes, next_base) in with_next_bases(&survey.folder) {
            if next_base.is_some_and(|next| next <= survey.log_start) {
                continue;
            }
            let replacement = compacted.iter().find(|it| it.base == base);
            let name = replacement.map_or(file_name(base, FileKind::Log), |it| it.complete_name());
            let marker = survey.folder.markers.iter().find(|it| it.0 == base);
            let runs = marker.map(|(_, id)| {
                // Only a truncation can have invalidated runs beyond the file's end.
                let is_whole = next_base.is_none() || id.follows(survey.truncations);
                let found =
                    SegmentBacklog::found(*id, self.evidence.node.found(*id), size_bytes, is_whole);
                (*id, found.spans.take())
            });
            let runs_end = runs
                .as_ref()
                .and_then(|it| it.1.last())
                .map_or(0, |it| it.end.into());
            let expected = Expected {
                bytes: 0..size_bytes.max(runs_end),
                segment_base: base,
                is_at_base: true,
                next_base,
                gaps_below: survey.compaction.gaps_below,
                mark: (mark.as_ref().filter(|it| it.segment_base == base))
                    .map(|it| (it.position.0, it.flushed_offset)),
                epoch_starts: survey.epochs.0.iter().map(|it| it.1).collect(),
            };
            let source = Source::File {
                path: survey.dir.join(name),
                size_bytes: expected.bytes.end,
                runs,
            };
            let scanned = self.scan_source(survey, source, &expected).await?;
            survey.damaged.extend(scanned.damaged.iter().cloned());
            if mark.is_none() && !self.evidence.has_all_checkpoints {
                // Without a checkpoint, damage cannot be distinguished from a torn tail.
                survey.acknowledged = survey.acknowledged.max(scanned.end());
            }
            survey.segments.push(SegmentFile {
                base,
                next_base,
                size_bytes,
                runs_end,
                has_wrong_epoch: false,
                scanned,
            });
        }
        Ok(())
    }

    async fn scan_entries(&self, survey: &mut Survey, entries: &[Entry]) -> io::Result<()> {
        for entry in entries {
            let end = match &entry.kind {
                EntryKind::Inline(batches) => {
                    let expected = within(entry.place.segment_base, 0..batches.len() as u64);
                    let source = Source::Memory(batches.clone());
                    let scanned = self.scan_source(survey, source, &expected).await?;
                    let end = scanned.end();
                    // The entry's last batches may be damaged beyond recognition.
                    let intact = scanned.pieces.iter().map(|it| it.bytes.end);
                    let mut ends = intact.chain(scanned.damaged.iter().map(|it| it.end_position));
                    survey.is_end_uncertain |= ends.all(|it| it != expected.bytes.end);
                    survey.damaged.extend(scanned.damaged);
                    end
                }
                EntryKind::Reference(reference) => reference.end,
                // No release writes truncation entries, and a deletion has already removed the entries before it.
                EntryKind::Truncation { .. } | EntryKind::Deletion => continue,
            };
            survey.acknowledged = survey.acknowledged.max(end);
        }
        Ok(())
    }

    /// Torn entries count only as far as another file shows that they were acknowledged.
    async fn scan_torn_entries(&self, survey: &mut Survey, key: PartitionKey) -> io::Result<()> {
        let torn = (self.evidence.torn.partitions).get(&(key.topic_id, key.partition));
        let first = survey.pieces.len();
        for entry in torn.into_iter().flatten() {
            if let EntryKind::Inline(batches) = &entry.kind
                && count_of(entry.place.ownership) >= survey.truncations
            {
                let expected = within(entry.place.segment_base, 0..batches.len() as u64);
                let source = Source::Memory(batches.clone());
                self.scan_source(survey, source, &expected).await?;
            }
        }
        let pieces = survey.pieces[first..].iter_mut();
        pieces.for_each(|it| it.offsets.end = it.offsets.end.min(survey.acknowledged));
        Ok(())
    }

    /// Scans the runs whose backlog marker or segment is missing, and the runs in damaged commit groups.
    async fn scan_loose_runs(&self, survey: &mut Survey, key: PartitionKey) -> io::Result<()> {
        let (node, first) = (&self.evidence.node, survey.pieces.len());
        let (gaps_below, truncations) = (survey.compaction.gaps_below, survey.truncations);
        let is_valid = |base: Offset, id: MarkerId| base >= gaps_below && id.follows(truncations);
        for (base, id) in node.markers_of(key) {
            let is_read = survey.folder.markers.contains(&(base, id))
                && survey.folder.logs.contains_key(&base);
            if is_read || base < gaps_below {
                continue;
            }
            let own = survey.pieces.len();
            for span in node.found(id) {
                let expected = within(base, span.start.into()..span.end.into());
                self.scan_source(
                    survey,
                    only_runs(node.path(&span.file), id, span),
                    &expected,
                )
                .await?;
            }
            if !is_valid(base, id) {
                // Truncated records must not reappear at the end of the log.
                let pieces = survey.pieces[own..].iter_mut();
                pieces.for_each(|it| it.offsets.end = it.offsets.end.min(survey.acknowledged));
            }
        }
        let rescued = self
            .evidence
            .rescued_runs
            .partitions
            .get(&(key.topic_id, key.partition));
        let mut rescued = rescued.cloned().unwrap_or_default();
        rescued.retain(|it| is_valid(it.place.segment_base, MarkerId(it.place.ownership)));
        self.scan_entries(survey, &rescued).await?;
        survey.confine_to_history(first);
        Ok(())
    }

    async fn scan_copy(&self, survey: &mut Survey, dir: &Path) -> io::Result<()> {
        let (first, folder) = (survey.pieces.len(), Folder::list(&self.disk, dir).await?);
        let mark = self.read_text(dir, COMPACTION_CHECKPOINT).await?;
        let mark = mark.and_then(|it| decode_compaction_mark(&it).ok());
        for (base, size_bytes, next_base) in with_next_bases(&folder) {
            let expected = Expected {
                is_at_base: true,
                next_base,
                gaps_below: mark.unwrap_or_default().gaps_below,
                ..within(base, 0..size_bytes)
            };
            let source = Source::File {
                path: dir.join(file_name(base, FileKind::Log)),
                size_bytes,
                runs: None,
            };
            let scanned = self.scan_source(survey, source, &expected).await?;
            let damaged = scanned.damaged.iter().map(|it| it.offsets.end);
            survey.acknowledged = damaged.fold(survey.acknowledged.max(base), Offset::max);
        }
        let named = folder
            .snapshots
            .iter()
            .chain(&folder.offset_indexes)
            .copied();
        let named = named.chain(folder.gaps.iter().map(|it| it.end));
        survey.acknowledged = named.fold(survey.acknowledged, Offset::max);
        survey.confine_to_history(first);
        Ok(())
    }
}

/// Returns a source that reads only the span's runs, and nothing from the segment file at `path`.
fn only_runs(path: PathBuf, id: MarkerId, span: Span) -> Source {
    Source::File {
        path,
        size_bytes: span.end.into(),
        runs: Some((id, vec![span])),
    }
}

/// Returns the expectations for batches from an arbitrary position in a segment.
fn within(segment_base: Offset, bytes: Range<u64>) -> Expected {
    Expected {
        bytes,
        segment_base,
        is_at_base: false,
        next_base: None,
        gaps_below: Offset::ZERO,
        mark: None,
        epoch_starts: Vec::new(),
    }
}

/// The base and size of each segment, and the next one's base.
fn with_next_bases(folder: &Folder) -> Vec<(Offset, u64, Option<Offset>)> {
    let nexts = folder.logs.keys().skip(1).map(|it| Some(*it)).chain([None]);
    let segments = folder.logs.iter().zip(nexts);
    segments
        .map(|((base, size_bytes), next)| (*base, *size_bytes, next))
        .collect()
}

//! Verifies one partition's folder: its segments in order, and the small files next to them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use futures_lite::future::block_on;

use super::Verification;
use super::durable_state::DurableState;
use crate::inspect::backlog::SegmentView;
use crate::inspect::segment::{Epochs, Expected, Gap, Tail, Walked, walk_segment};
use ringmain_base::Offset;
use ringmain_base::text::{counted, printable};
use ringmain_engine::partition::producers::read_snapshot;
use ringmain_storage::aborted::decode_aborted;
use ringmain_storage::dropped::{DROPPED_BELOW, decode_dropped_below};
use ringmain_storage::log_manager::salvage;
use ringmain_storage::names::{FileKind, file_name, parse_file_name};
use ringmain_storage::partition_files::{
    COMPACTION_CHECKPOINT, LEADER_EPOCH_CHECKPOINT, decode_compaction_mark, decode_leader_epochs,
};
use ringmain_storage::segment_files::SegmentFiles;
use ringmain_storage::truncation::{PENDING_TRUNCATION, TRUNCATION, Truncation};
use ringmain_storage::{Replacement, SPILL_FILE, read_spill_file};

impl Verification {
    /// `promise` is `None` if there is no record of what was acknowledged.
    pub(super) fn partition(
        &mut self,
        folder: &Path,
        mut promise: Option<DurableState>,
    ) -> io::Result<()> {
        self.found.partitions += 1;
        let name = folder.file_name().unwrap_or_default();
        self.bar.set_message(printable(&name.to_string_lossy()));
        let pending = folder.join(PENDING_TRUNCATION);
        if pending.exists() {
            if self.truncation(&pending)?.is_some() {
                let what = "a truncation that was interrupted; the next start finishes it, and only then can this partition be verified";
                self.add(&pending, None, what, false);
            }
            return Ok(());
        }
        let mut truncation = None;
        let mut segments: BTreeMap<Offset, PathBuf> = BTreeMap::new();
        let (mut offset_indexes, mut time_indexes) = (BTreeSet::new(), BTreeSet::new());
        let mut replacements = Vec::new();
        let (mut gaps_below, mut listed_epochs) = (Offset::ZERO, Vec::new());
        for entry in std::fs::read_dir(folder)? {
            let path = entry?.path();
            let name = path
                .file_name()
                .and_then(|name| name.to_str())
                .unwrap_or_default();
            match parse_file_name(name) {
                Some((base, FileKind::Log)) => {
                    segments.insert(base, path);
                }
                Some((_, FileKind::Snapshot)) => self.derived_file(&path, |bytes| {
                    let read = read_snapshot(bytes);
                    read.map(drop).map_err(|error| error.to_string())
                })?,
                Some((_, FileKind::TransactionIndex)) => {
                    self.derived_file(&path, |bytes| decode_aborted(bytes).map(drop))?
                }
                Some((base, FileKind::OffsetIndex)) => {
                    offset_indexes.insert(base);
                }
                Some((base, FileKind::TimeIndex)) => {
                    time_indexes.insert(base);
                }
                None if name == LEADER_EPOCH_CHECKPOINT => self.derived_file(&path, |bytes| {
                    let read = decode_leader_epochs(&String::from_utf8_lossy(bytes));
                    listed_epochs = read.map_err(|error| error.to_string())?;
                    Ok(())
                })?,
                None if name == COMPACTION_CHECKPOINT => {
                    let text = std::fs::read(&path)?;
                    match decode_compaction_mark(&String::from_utf8_lossy(&text)) {
                        Ok(mark) => gaps_below = mark.gaps_below,
                        Err(error) => {
                            let what = format!(
                                "{error}: a start after a kill may take the gaps that compaction left for damage. Write three lines into it: 0, the number in the name of the newest .log file, and 0"
                            );
                            self.add(&path, None, what, true);
                        }
                    }
                }
                None if name == TRUNCATION => truncation = self.truncation(&path)?,
                None if name == salvage::INCOMPLETE => {
                    let text = std::fs::read(&path)?;
                    let is_back = |name: &str| {
                        folder.join(name).is_file()
                            || self
                                .backlog
                                .node()
                                .is_some_and(|it| it.has_whole_file(name))
                    };
                    if text.is_empty() || !String::from_utf8_lossy(&text).lines().all(is_back) {
                        self.add(&path, None, salvage::offline_reason(folder), true);
                    } else if self.is_only_marked {
                        let what =
                            "the files that it lists are back; start and stop the broker first";
                        self.add(&path, None, what, true);
                    }
                }
                None if name == DROPPED_BELOW => {
                    self.derived_file(&path, |bytes| decode_dropped_below(bytes).map(drop))?
                }
                None if name == SPILL_FILE => match read_spill_file(std::fs::read(&path)?) {
                    Ok(entries) => {
                        if let Some(promise) = &mut promise {
                            promise.log(&entries);
                        }
                    }
                    Err(reason) => {
                        let what = format!(
                            "{reason}: it has acknowledged records of when the partition was offline, and no start opens the partition with it; restore it from a backup"
                        );
                        self.add(&path, None, what, true);
                    }
                },
                None => replacements.extend(Replacement::complete(name).map(|it| (it, path))),
            }
        }
        for (replacement, path) in replacements {
            let what = "a compaction that was cut short; the next start finishes it";
            self.add(&path, None, what, false);
            segments.retain(|base, _| !replacement.covers(*base));
            offset_indexes.retain(|base| !replacement.covers(*base));
            time_indexes.retain(|base| !replacement.covers(*base));
            segments.insert(replacement.base, path);
        }
        if let (Some(truncation), Some(promise)) = (&truncation, &mut promise) {
            promise.truncated(truncation, segments.keys().next().copied());
        }
        let files = SegmentFiles {
            logs: &segments,
            offset_indexes: &offset_indexes,
            time_indexes: &time_indexes,
            gaps_below,
        };
        // The epoch file is written before each checkpoint. Each epoch that it lists ends where the next one begins.
        let checkpoint = promise.as_ref().and_then(|it| it.checkpoint.as_ref());
        let last_start = listed_epochs.last().map_or(Offset::ZERO, |it| it.1);
        let listed_below = checkpoint.map_or(last_start, |it| it.flushed_offset);
        let epochs = Epochs::new(listed_epochs, listed_below);
        self.segments(folder, &files, promise.as_ref(), epochs)
    }

    fn truncation(&mut self, path: &Path) -> io::Result<Option<Truncation>> {
        let decoded = Truncation::decode(&std::fs::read(path)?);
        if let Err(reason) = &decoded {
            let what = format!(
                "{reason}: no start opens the partition with it; move the folder away, to copy it from another replica"
            );
            self.add(path, None, what, true);
        }
        Ok(decoded.ok())
    }

    fn segments(
        &mut self,
        folder: &Path,
        files: &SegmentFiles<'_, PathBuf>,
        promise: Option<&DurableState>,
        mut epochs: Epochs,
    ) -> io::Result<()> {
        let (segments, gaps_below) = (files.logs, files.gaps_below);
        let checkpoint = promise.and_then(|promise| promise.checkpoint.as_ref());
        // Compaction may since have merged the checkpoint's segment into another.
        let mark = checkpoint.filter(|mark| mark.segment_base >= gaps_below);
        let first = segments.keys().next().copied();
        let last = segments.keys().next_back().copied();
        let mut end = first.unwrap_or(Offset::ZERO);
        let (view, mut is_end_known) = (self.backlog.folder(folder)?, true);
        // Where the log start is known, `Self::end` reports what is missing before the first segment.
        let missing_first = promise.filter(|it| it.is_unknown()).and_then(|it| {
            files.missing_first(false, |base| {
                it.segments.contains(&base) || view.has_marker(base)
            })
        });
        for base in missing_first
            .into_iter()
            .chain(files.missing_last(checkpoint))
        {
            let what = "the file is missing, and its index is there; restore it from a backup";
            self.add(
                &folder.join(file_name(base, FileKind::Log)),
                None,
                what,
                true,
            );
        }
        for (base, path) in segments {
            let is_last = Some(*base) == last;
            if self.is_only_marked && !is_last && !view.has_marker(*base) {
                is_end_known = false;
                continue;
            }
            if is_end_known && files.is_superseded(*base, end) {
                let what = "compaction has replaced this segment; the next start renames it";
                self.add(path, None, what, false);
                continue;
            }
            if std::mem::replace(&mut is_end_known, true) && *base != end && Some(*base) != first {
                let what = match *base > end {
                    true => format!(
                        "it begins at {base}, and what is there before it ends at {end}: a file is missing or cut; restore it from a backup"
                    ),
                    false => format!(
                        "it begins at {base}, and the one before it ends at {end}: one of them is another's; restore both from a backup"
                    ),
                };
                self.add(path, None, what, promise.is_some() || *base < end);
            }
            let bar = self.bar.clone();
            let flushed = mark.filter(|mark| mark.segment_base == *base);
            let expected = Expected {
                base: *base,
                is_last,
                flushed: flushed.map(|mark| (mark.position.0, mark.flushed_offset)),
                covered: &|end| promise.map_or(end, |promise| promise.covered(end)),
                epochs: &mut epochs,
            };
            let (segment, known) = (block_on(view.open(path))?, self.findings.len());
            if let Some(what) = segment.missing_backlog() {
                self.add(path, None, what, true);
            }
            let walk = walk_segment(path, &segment, expected, &mut self.findings, |bytes| {
                bar.inc(bytes)
            });
            let walked = match block_on(walk) {
                // A backlog file lacks a run (a partition's consecutive batches) that its table lists.
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    let what = format!("{error}; restore it from a backup");
                    self.add(path, None, what, true);
                    is_end_known = false;
                    continue;
                }
                walked => walked?,
            };
            if *base >= gaps_below {
                self.gaps(path, &walked, promise.is_some());
            }
            self.found.segments += 1;
            self.found.records += walked.records;
            self.found.bytes += walked.bytes;
            self.found.bytes_in_backlog += segment.bytes_in_backlog();
            self.found.records_in_commit_logs += walked.records_in_commit_logs;
            end = end.max(walked.end);
            let hole = rest(walked.tail).filter(|(position, _)| segment.has_runs_from(*position));
            if let Some((position, _)) = hole {
                let what = format!(
                    "no batch can be read at offset {end}, and the backlog has later ones; restore it from a backup"
                );
                self.add(path, Some(position), what, true);
            } else if is_last {
                self.end(path, walked.tail, first, end, promise);
            } else if let Some((position, reason)) = rest(walked.tail) {
                let what = format!(
                    "{reason}, and more segments follow: its end is lost; restore it from a backup"
                );
                self.add(path, Some(position), what, true);
            }
            self.name_origins(path, &segment, known);
        }
        if segments.is_empty() {
            self.end(folder, Tail::Clean, first, end, promise);
        }
        Ok(())
    }

    /// Appends the bytes' origin in the backlog to the segment's damage findings, from index `from` on.
    fn name_origins(&mut self, path: &Path, segment: &SegmentView, from: usize) {
        let own = self.findings[from..].iter_mut();
        for finding in own.filter(|it| it.is_damage && it.file == path) {
            let position = finding.position.unwrap_or(segment.size_bytes);
            finding.what.push_str(&segment.origin(position));
        }
    }

    fn gaps(&mut self, path: &Path, walked: &Walked, is_damage: bool) {
        let Some(Gap {
            position,
            from,
            until,
        }) = walked.first_gap
        else {
            return;
        };
        let last = until.plus(-1);
        let what = match is_damage {
            true => format!(
                "the records {from} to {last} are not there, and no compaction took them; restore the file from a backup"
            ),
            false => format!(
                "it has {} in its offsets, as compaction leaves them",
                counted(walked.gaps, "gap")
            ),
        };
        self.add(path, Some(position), what, is_damage);
    }

    /// Checks what follows the last valid batch against the acknowledged offsets.
    fn end(
        &mut self,
        file: &Path,
        tail: Tail,
        first: Option<Offset>,
        end: Offset,
        promise: Option<&DurableState>,
    ) {
        let position = rest(tail).map(|(position, _)| position);
        let Some(promise) = promise.filter(|promise| !promise.is_unknown()) else {
            if let Tail::Bad { position, fault } = tail {
                let what = format!(
                    "no batch can be read from offset {end} on: {fault}. After a kill this may be a torn tail, which the broker's next start cuts"
                );
                self.add(file, Some(position), what, true);
            }
            return;
        };
        if let Some(first) = first.filter(|first| *first > promise.start()) {
            let what = format!(
                "records {} to {} are missing before its first segment; restore them from a backup",
                promise.start(),
                first.plus(-1)
            );
            self.add(file, None, what, true);
        }
        let covered = promise.covered(end);
        let more = covered.0.saturating_sub(end.0).max(0) as u64;
        self.found.records_in_commit_logs += more;
        let durable = promise.durable();
        if covered < durable {
            let reason = rest(tail).map_or(String::new(), |(_, reason)| format!(": {reason}"));
            let what = format!(
                "records {covered} to {} were acknowledged and are in no file{reason}; restore it from a backup",
                durable.plus(-1)
            );
            self.add(file, position, what, true);
        } else if let (Tail::Bad { position, .. }, true) = (tail, covered == end) {
            let what = format!(
                "a torn tail behind offset {end}, which was never acknowledged; the next start cuts it"
            );
            self.add(file, Some(position), what, false);
        }
    }

    /// Checks a derived file, which the next start does not need.
    fn derived_file(
        &mut self,
        path: &Path,
        read: impl FnOnce(&[u8]) -> Result<(), String>,
    ) -> io::Result<()> {
        if let Err(reason) = read(&std::fs::read(path)?) {
            let what = format!("{reason}; the next start takes what the records tell instead");
            self.add(path, None, what, false);
        }
        Ok(())
    }
}

/// Returns the position and a description of the bytes after the last valid batch.
fn rest(tail: Tail) -> Option<(u64, String)> {
    match tail {
        Tail::Clean => None,
        Tail::Reserved { position } => Some((position, "only zeros follow".to_owned())),
        Tail::Bad { position, fault } => Some((position, fault.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_base::{FilePosition, LeaderEpoch};
    use ringmain_protocol::compaction::gap_filler;
    use ringmain_storage::PartitionCheckpoint;

    #[test]
    fn a_first_segment_with_recent_writes_is_missed_although_its_checkpoint_is_lost() {
        let dir = tempfile::tempdir().unwrap();
        for (base, kind) in [(0, FileKind::OffsetIndex), (5, FileKind::Log)] {
            std::fs::write(dir.path().join(file_name(Offset(base), kind)), b"").unwrap();
        }
        for (written, is_sound) in [(5, true), (0, false)] {
            let mut promise = DurableState::none(false);
            promise.segments.insert(Offset(written));
            let mut verification = Verification::new(dir.path(), indicatif::ProgressBar::hidden());
            verification.partition(dir.path(), Some(promise)).unwrap();
            assert_eq!(verification.finish().is_sound, is_sound, "{written}");
        }
    }

    #[test]
    fn a_checkpoint_from_before_a_truncation_guarantees_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let write =
            |name: &str, bytes: &[u8]| std::fs::write(dir.path().join(name), bytes).unwrap();
        let is_sound = || {
            let mut promise = DurableState::none(true);
            promise.checkpoint = Some(PartitionCheckpoint {
                log_start: Offset(0),
                durable_offset: Offset(9),
                segment_base: Offset(0),
                position: FilePosition(900),
                flushed_offset: Offset(9),
                snapshot: None,
            });
            let mut verification = Verification::new(dir.path(), indicatif::ProgressBar::hidden());
            verification.partition(dir.path(), Some(promise)).unwrap();
            verification.finish().is_sound
        };
        write(
            &file_name(Offset(0), FileKind::Log),
            &gap_filler(Offset(0), 4, LeaderEpoch(0)),
        );
        write(&file_name(Offset(5), FileKind::Log), &[]);
        assert!(!is_sound());
        let truncation = Truncation {
            count: 1,
            log_start: Offset(0),
            end: Offset(5),
            kept_from: Offset(0),
            snapshots_from: Offset(0),
            last_base: Offset(0),
            last_size_bytes: 61,
        };
        write(TRUNCATION, &truncation.encode());
        assert!(is_sound());
        write(TRUNCATION, b"RMTR");
        assert!(!is_sound());
    }
}

//! Detects missing files of a log, before recovery changes anything that putting them back would need.
//!
//! A suspect segment loses its index, in memory only. Rebuilding the index verifies every batch, so a suspicion alone
//! takes no log offline. The exception is the end of a log after a crash, which cannot be verified.

use std::io;
use std::path::Path;

use super::{Recovery, Start};
use crate::backlog::Backlog;
use crate::backlog::missing::{LogOutline, MissingFile, gaps, has_hole};
use crate::backlog::segment::parse_marker_name;
use crate::checkpoint::PartitionCheckpoint;
use crate::commit::format::{Entry, EntryKind};
use crate::derived::DerivedState;
use crate::error::{OpenError, SALVAGE_ADVICE};
use crate::log_manager::salvage::INCOMPLETE;
use crate::names::FileKind;
use crate::partition_files::replace_file;
use ringmain_base::{Offset, PartitionKey};
use ringmain_io::disk::{Disk, OpenMode};

/// The most missing files that a message names.
const NAMED_FILES_MAX: usize = 3;

impl<D: Disk, S: DerivedState> Recovery<'_, D, S> {
    /// Must be called before the segments get their spans.
    pub(super) async fn check_backlog_files(
        &mut self,
        key: PartitionKey,
        log_start: Offset,
    ) -> Result<(), OpenError> {
        let core = self.core;
        let Some(node) = core.backlog.node() else {
            return Ok(());
        };
        let (last, mut awaited) = (self.last_base(), Vec::new());
        if !self.folder.markers.is_empty() {
            let ends_in_backlog = self.folder.markers.iter().any(|it| Some(it.0) == last);
            for file in node.missing_files() {
                if ends_in_backlog && (file.is_of_crashed_run || node.is_unrecovered(key)) {
                    awaited.push(name_of(&file.path));
                }
                self.missing.push(file.path);
            }
        }
        let outline = LogOutline {
            key,
            dir: self.dir,
            markers: &self.folder.markers,
            truncations: self.fencing.entries_from,
            kept_from: log_start.max(self.compaction.gaps_below),
        };
        let markers = node.missing_markers(&core.disk, outline).await;
        let markers = self.io(markers)?;
        awaited.splice(..0, self.awaited_files(node, &markers).await?);
        for (base, marker) in markers {
            if marker.is_of_crashed_run && Some(base) >= last && base >= self.compaction.gaps_below
            {
                awaited.push(name_of(&marker.path));
            }
            self.suspect(base);
            self.missing.push(marker.path);
        }
        if let Err(error) = self.wait_for_files(&awaited).await {
            // Without its segment, a marker that write-back has removed looks missing too.
            let mut bases = awaited
                .iter()
                .filter_map(|it| Some(parse_marker_name(it)?.0));
            self.refuse_missing(bases.find(|it| !self.folder.logs.contains_key(it)))?;
            return Err(error);
        }
        for (base, id) in self.folder.markers.clone() {
            let Some(end) = node.found(id).last().map(|it| u64::from(it.end)) else {
                continue;
            };
            match self.folder.logs.get(&base).copied() {
                None if base >= log_start && Some(base) < last => self.suspect(base),
                None if base >= log_start => {
                    return Err(self.corrupt(base, 0, "the file is missing"));
                }
                // The segment was either truncated or damaged.
                Some(size_bytes) if size_bytes < end && Some(base) != last => {
                    self.shortened.push(base);
                    self.suspect(base);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Marks the segment with this base offset for verification. If there is none, marks the preceding segment, which
    /// would have to cover that offset.
    pub(super) fn suspect(&mut self, base: Offset) {
        if let Some((base, _)) = self.folder.logs.range(..=base).next_back() {
            self.folder.offset_indexes.remove(base);
        }
    }

    /// Whether the segment may have runs that were not found, because its backlog marker or a backlog file is missing.
    pub(super) fn may_lack_runs(&self, base: Offset) -> bool {
        let mut missing = (self.missing.iter()).filter_map(|it| parse_marker_name(&name_of(it)));
        let has_marker = self.folder.markers.iter().any(|it| it.0 == base);
        missing.any(|it| it.0 == base)
            || (has_marker && !self.backlogs.contains_key(&base))
            || (self.core.backlog.node()).is_some_and(|it| !it.matches_inventory())
    }

    /// Returns the files listed in [`INCOMPLETE`] that are still missing. A marker is not needed once its segment is back
    /// with the bytes of its runs, and so is not among `missing_markers`.
    async fn awaited_files(
        &self,
        node: &Backlog,
        missing_markers: &[(Offset, MissingFile)],
    ) -> Result<Vec<String>, OpenError> {
        if !self.folder.awaits_files {
            return Ok(Vec::new());
        }
        let text = self.io(self.core.disk.read_file(&self.dir.join(INCOMPLETE)).await)?;
        let is_back = |name: &str| match parse_marker_name(name) {
            Some(marker @ (base, id)) => {
                self.folder.markers.contains(&marker)
                    || (self.folder.logs.contains_key(&base)
                        && !node.found(id).is_empty()
                        && !missing_markers.iter().any(|it| it.1.path.ends_with(name)))
            }
            None => node.has_whole_file(name),
        };
        let text = String::from_utf8_lossy(&text);
        let names = text.lines().filter(|name| !is_back(name));
        Ok(names.map(str::to_owned).collect())
    }

    /// Keeps the log offline at this and later startups, unless `names` is empty.
    async fn wait_for_files(&self, names: &[String]) -> Result<(), OpenError> {
        let disk = &self.core.disk;
        let Some(first) = names.first() else {
            if self.folder.awaits_files {
                self.io(disk.remove_file(&self.dir.join(INCOMPLETE)).await)?;
                self.io(disk.sync_dir(self.dir).await)?;
            }
            return Ok(());
        };
        let text = names.join("\n") + "\n";
        self.io(replace_file(disk, self.dir, INCOMPLETE, text.as_bytes()).await)?;
        let base = self.last_base().unwrap_or_default();
        self.io(Err(io::Error::other(format!(
            "{} is damaged: its last acknowledged records may depend on {first:?} of the backlog, which was missing or shortened \
             after a crash. Unless another replica can lead, stop the node and put back the files that `{INCOMPLETE}` in this \
             folder lists, or {SALVAGE_ADVICE}",
            self.path(base, FileKind::Log).display()
        ))))
    }

    /// For a log without a checkpoint: the base of a missing segment before the first file.
    pub(super) fn missing_first(&self, logged: &[Entry]) -> Option<Offset> {
        let has_recent_writes = |base: Offset| {
            logged.iter().any(|it| it.place.segment_base == base)
                || self.folder.markers.iter().any(|it| it.0 == base)
        };
        let found_all = self.core.found_all_checkpoints.get();
        self.files().missing_first(found_all, has_recent_writes)
    }

    /// A reference is only ever logged for a durable segment.
    pub(super) fn check_any_segment(&self, logged: &[Entry]) -> Result<(), OpenError> {
        let mut references = logged
            .iter()
            .filter(|it| matches!(it.kind, EntryKind::Reference(_)));
        let unmet = references.next().filter(|_| self.folder.logs.is_empty());
        self.refuse_missing(unmet.map(|it| it.place.segment_base))
    }

    pub(super) fn refuse_missing(&self, segment: Option<Offset>) -> Result<(), OpenError> {
        segment.map_or(Ok(()), |base| {
            Err(self.corrupt(base, 0, "the file is missing"))
        })
    }

    /// Must be called before runs and commit log entries are applied, which would create or lengthen the segment.
    pub(super) fn check_checkpoint_segment(
        &self,
        checkpoint: Option<&PartitionCheckpoint>,
        log_start: Offset,
    ) -> Result<(), OpenError> {
        let Some((base, position)) = checkpoint.map(|it| (it.segment_base, it.position.0)) else {
            return Ok(());
        };
        let size_bytes = match self.folder.logs.get(&base) {
            _ if position == 0 || base < self.compaction.gaps_below => return Ok(()),
            None if base < log_start || Some(base) < self.last_base() => return Ok(()),
            None => return Err(self.corrupt(base, 0, "the file is missing")),
            Some(size_bytes) => *size_bytes,
        };
        let markers = self.folder.markers.iter().filter(|it| it.0 == base);
        let spans = markers.filter_map(|(_, id)| Some(self.core.backlog.node()?.found(*id)));
        let spans: Vec<_> = spans.flatten().collect();
        let needed = gaps(&spans, position).filter(|it| !it.is_empty()).last();
        match needed.filter(|it| it.end > size_bytes) {
            Some(gap) => {
                let reason = format!(
                    "the file ends there, {} bytes too early",
                    gap.end - size_bytes
                );
                Err(self.corrupt(base, size_bytes, reason))
            }
            None => Ok(()),
        }
    }

    /// Checks the segments before the scan's start for holes that no span fills, and for indexes whose segment is
    /// missing.
    pub(super) async fn suspect_segments(&mut self, start: Start) -> Result<(), OpenError> {
        let is_trusted = !self.fencing.is_folder_behind
            && self
                .core
                .backlog
                .node()
                .is_some_and(Backlog::matches_inventory);
        // A startup without the file `truncation` puts the truncated batches back.
        let regrown = self.truncation.filter(|it| {
            it.last_base >= self.compaction.gaps_below
                && self.folder.logs.get(&it.last_base) > Some(&it.last_size_bytes)
        });
        let mut suspects: Vec<_> = regrown.iter().map(|it| it.last_base).collect();
        for (base, backlog) in self.backlogs.range(..=start.segment_base) {
            let end = match self.folder.logs.get(base) {
                Some(size_bytes) if *base < start.segment_base => *size_bytes,
                _ => start.position,
            };
            let path = self.path(*base, FileKind::Log);
            let file = self.io(self.core.disk.open(&path, OpenMode::Existing).await)?;
            let spans = backlog.spans.borrow().clone();
            if self.io(has_hole(&file, &spans, end, is_trusted).await)? {
                suspects.push(*base);
            }
        }
        for base in self.files().orphan_indexes() {
            suspects.push(base);
            self.missing.push(self.path(base, FileKind::Log));
        }
        suspects.into_iter().for_each(|base| self.suspect(base));
        Ok(())
    }

    /// Returns the ending for a message about damage.
    pub(super) fn missing_files_hint(&self) -> String {
        let named = self.missing.iter().take(NAMED_FILES_MAX);
        let named: Vec<_> = named.map(|it| it.display().to_string()).collect();
        let more = match self.missing.len() - named.len() {
            0 if named.is_empty() => return String::new(),
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        format!(
            ". First stop the node and put back what is missing or shortened: {}{more}",
            named.join(", ")
        )
    }
}

fn name_of(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

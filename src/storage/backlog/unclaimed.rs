//! The runs that startup found and no open log has taken over. They are released only when nothing can need them:
//!
//! | the runs | what happens |
//! |---|---|
//! | are of a partition that is *awaited*: offline, with a gap, or empty in place of a missing folder | kept, and nothing is written |
//! | have a marker in a folder that was put aside | written back at a startup with space to spare, else kept |
//! | have no marker | released |
//!
//! A file with retained runs is *pinned*. Other logs do not write it back, since that would free no space.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::segment::parse_marker_name;
use super::{Backlog, BacklogFile, CoreBacklog, MarkerId, Release, Span};
use crate::core_folders::is_core_only;
use crate::names::is_folder_aside;
use ringmain_base::{Offset, PartitionKey};
use ringmain_io::disk::Disk;

#[derive(Debug, Default)]
pub(super) struct Unclaimed {
    /// In the order of position.
    pub spans: HashMap<MarkerId, Vec<Span>>,
    /// The backlog markers that the runs reference, each with its segment's base offset.
    pub markers: HashMap<PartitionKey, BTreeSet<(Offset, MarkerId)>>,
    /// The backlog markers that are in `markers`, or are being looked up.
    pub identified: HashSet<MarkerId>,
    /// Keyed by file number.
    pub pinned: BTreeMap<u64, Arc<BacklogFile>>,
    awaited: BTreeSet<PartitionKey>,
    /// The folders of the logs that were opened while spans were unclaimed.
    opened: HashSet<PathBuf>,
}

impl Unclaimed {
    pub fn awaited_markers(&self) -> HashSet<MarkerId> {
        let markers = self.awaited.iter().filter_map(|it| self.markers.get(it));
        markers.flatten().map(|(_, id)| *id).collect()
    }

    /// Keeps the spans of the `needed` backlog markers, and returns all other spans.
    fn keep_only(&mut self, needed: &HashSet<MarkerId>) -> Vec<Span> {
        let others = self.spans.extract_if(|id, _| !needed.contains(id));
        let others = others.flat_map(|(_, spans)| spans).collect();
        self.markers.retain(|_, markers| {
            markers.retain(|(_, id)| self.spans.contains_key(id));
            !markers.is_empty()
        });
        let files = self.spans.values().flatten().map(|span| &span.file);
        let pinned = files.map(|it| (it.number, Arc::clone(it))).collect();
        let former = std::mem::replace(&mut self.pinned, pinned);
        for (number, file) in former.iter().chain(&self.pinned) {
            (file.is_pinned).store(self.pinned.contains_key(number), Ordering::Relaxed);
        }
        self.identified = HashSet::new();
        if self.spans.is_empty() {
            self.opened = HashSet::new();
        }
        others
    }
}

impl Backlog {
    /// Returns the spans that startup found for a backlog marker. The backlog owns them until they are claimed.
    pub fn found(&self, id: MarkerId) -> Vec<Span> {
        let spans = &self.state().unclaimed.spans;
        spans.get(&id).cloned().unwrap_or_default()
    }

    pub(crate) fn claim(&self, id: MarkerId) -> Vec<Span> {
        self.state().unclaimed.spans.remove(&id).unwrap_or_default()
    }

    /// Returns the backlog markers that a partition's runs reference, whether or not they exist, each with its
    /// segment's base offset.
    pub fn markers_of(&self, key: PartitionKey) -> Vec<(Offset, MarkerId)> {
        let markers = &self.state().unclaimed.markers;
        markers.get(&key).into_iter().flatten().copied().collect()
    }

    /// Records that the log in this folder has claimed the spans that it needs.
    pub(crate) fn note_opened(&self, dir: &Path) {
        let unclaimed = &mut self.state().unclaimed;
        if !unclaimed.spans.is_empty() {
            unclaimed.opened.insert(dir.to_owned());
        }
    }

    /// Returns whether the value changed.
    pub(crate) fn set_awaited(&self, key: PartitionKey, is_awaited: bool) -> bool {
        let awaited = &mut self.state().unclaimed.awaited;
        match is_awaited {
            true => awaited.insert(key),
            false => awaited.remove(&key),
        }
    }

    pub(crate) fn awaited(&self) -> Vec<PartitionKey> {
        self.state().unclaimed.awaited.iter().copied().collect()
    }

    /// Whether [`CoreBacklog::release_unclaimed`] has anything left to look at.
    pub(crate) fn has_unclaimed(&self) -> bool {
        let state = self.state();
        !state.unclaimed.spans.is_empty() || !state.mismatches.is_empty()
    }
}

/// A folder, and the names and sizes of its files.
type Listing = (PathBuf, Vec<(String, u64)>);

impl<D: Disk> CoreBacklog<D> {
    /// Call this when all cores have opened their logs, and again while any runs remain unclaimed.
    pub async fn release_unclaimed(&self) -> io::Result<()> {
        let Some(node) = self.node() else {
            return Ok(());
        };
        let mut needed = node.state().unclaimed.awaited_markers();
        for (_, files) in self.unopened_folders(node).await? {
            let markers = files.iter().filter_map(|(name, _)| parse_marker_name(name));
            needed.extend(markers.map(|(_, id)| id));
        }
        let unneeded = node.state().unclaimed.keep_only(&needed);
        node.release(unneeded, Release::Expired);
        if node.awaited().is_empty() {
            self.correct_inventory(node).await?;
        }
        Ok(())
    }

    /// Lists the folders that may have backlog markers of unclaimed runs. Fails if a folder was renamed meanwhile.
    pub(super) async fn unopened_folders(&self, node: &Backlog) -> io::Result<Vec<Listing>> {
        let mut folders = Vec::new();
        if node.state().unclaimed.spans.is_empty() {
            return Ok(folders);
        }
        let names = self.unopened_names(node).await?;
        for name in &names {
            let dir = node.data_dir.join(name);
            match self.disk.list_files(&dir).await {
                Err(error) if is_no_folder(&error) => {}
                files => folders.push((dir, files?)),
            }
        }
        match self.unopened_names(node).await?.is_subset(&names) {
            true => Ok(folders),
            false => Err(io::Error::other("a folder was renamed during the listing")),
        }
    }

    async fn unopened_names(&self, node: &Backlog) -> io::Result<BTreeSet<String>> {
        let names = self.disk.list_dir(&node.data_dir).await?.into_iter();
        let opened = &node.state().unclaimed.opened;
        let unopened = names.filter(|name| {
            let dir = node.data_dir.join(name);
            !(opened.contains(&dir)
                || dir == node.dir()
                || name == "lost+found"
                || is_folder_aside(name, "-delete")
                || is_core_only(&dir))
        });
        Ok(unopened.collect())
    }
}

fn is_no_folder(error: &io::Error) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound};
    matches!(error.kind(), NotADirectory | NotFound)
}

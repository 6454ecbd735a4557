//! Finds what is missing from a data directory, according to the backlog and its inventory.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

use futures_lite::future::block_on;

use super::{DurableStates, Verification};
use ringmain_base::{Offset, PartitionIndex, PartitionKey};
use ringmain_cluster::MetadataImage;
use ringmain_io::disk::Disk;
use ringmain_io::read_only_disk::ReadingDisk;
use ringmain_storage::backlog::missing::LogOutline;
use ringmain_storage::backlog::segment::parse_marker_name;
use ringmain_storage::names::{FileKind, file_name};
use ringmain_storage::partition_files::{
    COMPACTION_CHECKPOINT, PARTITION_METADATA, decode_partition_metadata,
};
use ringmain_storage::truncation::{TRUNCATION, Truncation};
use ringmain_storage::{SPILL_FILE, lost};

impl Verification {
    /// Returns the folders in which a segment may lack its backlog marker.
    pub(super) fn missing_from_backlog(
        &mut self,
        dir: &Path,
        folders: &[(PathBuf, String, PartitionIndex)],
        durable_states: &DurableStates,
        image: Option<&MetadataImage>,
    ) -> io::Result<Vec<PathBuf>> {
        let (backlog, mut unmarked) = (self.backlog.clone(), Vec::new());
        let Some(node) = backlog.node() else {
            return Ok(unmarked);
        };
        let spills = block_on(lost::spill_folders(&ReadingDisk, dir))?;
        node.note_unrecovered(spills.iter().map(|(key, _)| *key));
        let (mut present, mut may_lack_last_runs) = (HashMap::new(), false);
        for (folder, topic, partition) in folders {
            let text = std::fs::read_to_string(folder.join(PARTITION_METADATA));
            let written = text.ok().and_then(|it| decode_partition_metadata(&it).ok());
            let Some(topic_id) = written.or_else(|| Some(image?.topic(topic)?.id)) else {
                continue;
            };
            let key = PartitionKey {
                topic_id,
                partition: *partition,
            };
            present.insert(key, folder);
            let names = block_on(ReadingDisk.list_dir(folder))?;
            let markers: Vec<_> = names
                .iter()
                .filter_map(|it| parse_marker_name(it))
                .collect();
            may_lack_last_runs |= !markers.is_empty() && node.may_lack_last_runs(key);
            let is_compacted = names.iter().any(|it| it == COMPACTION_CHECKPOINT);
            let truncation = block_on(Truncation::read(&ReadingDisk, folder, TRUNCATION));
            let promise = durable_states
                .of
                .get(&(topic_id, *partition))
                .filter(|it| !it.is_unknown());
            let kept_from = promise.map_or(Offset(i64::MAX), |it| it.start());
            let outline = LogOutline {
                key,
                dir: folder,
                markers: &markers,
                truncations: truncation.map_or(0, |it| it.count),
                kept_from,
            };
            for (_, marker) in block_on(node.missing_markers(&ReadingDisk, outline))? {
                unmarked.push(folder.clone());
                if marker.is_of_crashed_run && !is_compacted {
                    let what = "this empty file is missing, so the segment lacks its records in the backlog; put it back";
                    self.add(&marker.path, None, what, true);
                }
            }
            for (base, id) in markers {
                let segment = folder.join(file_name(base, FileKind::Log));
                if base >= kept_from && !node.found(id).is_empty() && !segment.exists() {
                    let what = "it is missing, and has records in the backlog; put it back";
                    self.add(&segment, None, what, true);
                }
            }
        }
        // Other files count as damage only if they leave holes, which the segment checks find.
        for file in node.missing_files() {
            let what = "it is missing or shortened, and may be the only copy of acknowledged records; put it back";
            self.add(
                &file.path,
                None,
                what,
                file.is_of_crashed_run || may_lack_last_runs,
            );
        }
        if !self.is_only_marked {
            return Ok(unmarked);
        }
        // Write-back would remove the backlog data of a partition whose folder is missing.
        for &(topic_id, partition) in durable_states.of.keys() {
            let key = PartitionKey {
                topic_id,
                partition,
            };
            let topic = match image.map(|it| it.topic_by_id(topic_id)) {
                Some(Some(topic)) => topic.name.to_string(),
                Some(None) => continue,
                None => topic_id.to_string(),
            };
            let has_runs = !node.markers_of(key).is_empty();
            let is_absent = !present.contains_key(&key) && has_runs;
            let is_spilled = (spills.iter())
                .any(|(it, folder)| *it == key && (has_runs || folder.join(SPILL_FILE).exists()));
            let has_entries = present
                .get(&key)
                .is_some_and(|it| it.join(SPILL_FILE).exists());
            if is_absent || (!has_entries && is_spilled) {
                let what = "it is or was missing, and has records outside its folder. Put it back or delete its topic, then start and stop the broker";
                self.add(&dir.join(format!("{topic}-{partition}")), None, what, true);
            }
        }
        Ok(unmarked)
    }
}

//! Reads whatever is intact in damaged commit logs.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::{BLOCK, LoggedEntries, WINDOW_BYTES, Window};
use crate::checkpoint::{MergedCheckpoint, core_dirs};
use crate::commit::files::file_paths;
use crate::commit::format::{Entry, FileHeader, GroupHeader, decode_entries};
use crate::commit::spill::read_entries;
use crate::lost::spill_folders;
use ringmain_base::{PartitionIndex, TopicId};
use ringmain_io::disk::{Disk, DiskFile, OpenMode};

#[derive(Default)]
pub struct Remains {
    /// The entries up to the first missing group of each commit log.
    pub(crate) before_damage: LoggedEntries,
    pub(crate) after_damage: LoggedEntries,
}

impl Remains {
    pub async fn read<D: Disk>(
        disk: &D,
        data_dir: &Path,
        checkpoints: &MergedCheckpoint,
        is_wanted: impl Fn(TopicId, PartitionIndex) -> bool,
    ) -> io::Result<Self> {
        let Self {
            mut before_damage,
            mut after_damage,
        } = Self::default();
        for (_, dir) in spill_folders(disk, data_dir).await? {
            before_damage.take(read_entries(disk, &dir).await?, &is_wanted);
        }
        for dir in core_dirs(disk, data_dir).await? {
            before_damage.take(read_entries(disk, &dir).await?, &is_wanted);
            let (files, Some(header)) = open_files(disk, &dir).await? else {
                continue;
            };
            before_damage.generation = before_damage.generation.max(header.generation);
            let mut groups = BTreeMap::new();
            for file in &files {
                read_groups(file, header.log_id, &mut groups).await?;
            }
            let mut next = match checkpoints.released_groups.get(&dir) {
                Some((generation, _)) if *generation > header.generation => continue,
                Some((generation, group)) if *generation == header.generation => {
                    group.saturating_add(1)
                }
                _ => groups.keys().next().copied().unwrap_or(1),
            };
            for (sequence, entries) in groups.split_off(&next) {
                if sequence == next {
                    before_damage.take(entries, &is_wanted);
                    next = next.saturating_add(1);
                } else {
                    after_damage.take(entries, &is_wanted);
                }
            }
        }
        before_damage.put_in_order();
        after_damage.put_in_order();
        Ok(Self {
            before_damage,
            after_damage,
        })
    }
}

/// A core's files, and the newest of their headers that can be read.
async fn open_files<D: Disk>(
    disk: &D,
    dir: &Path,
) -> io::Result<(Vec<D::File>, Option<FileHeader>)> {
    let (mut files, mut headers) = (Vec::new(), Vec::new());
    for path in file_paths(dir) {
        let file = match disk.open(&path, OpenMode::Existing).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        if let Ok(block) = file.read_at(0, BLOCK as usize).await {
            headers.extend(FileHeader::decode(&block).ok());
        }
        files.push(file);
    }
    Ok((files, headers.into_iter().max_by_key(|it| it.generation)))
}

async fn read_groups<F: DiskFile>(
    file: &F,
    log_id: u64,
    groups: &mut BTreeMap<u64, Vec<Entry>>,
) -> io::Result<()> {
    let mut window = Window::new(file);
    let (mut position, size_bytes) = (BLOCK, file.size().await?);
    while position < size_bytes {
        let Ok(group) = window.group_at(position).await else {
            position += WINDOW_BYTES as u64;
            continue;
        };
        if let Some(bytes) = group
            && let Some(header) = GroupHeader::decode_whole(&bytes).filter(|it| it.log_id == log_id)
            && let Ok(entries) = decode_entries(&bytes, &header)
        {
            groups.insert(header.sequence, entries);
            position += header.padded_len() as u64;
        } else {
            position += BLOCK;
        }
    }
    Ok(())
}

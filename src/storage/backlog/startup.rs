//! Reads the spans of all backlog files, once for all shards. Each shard starts with its own subset of the files.
//!
//! A full file's spans come from the table at its end, and the other files are scanned. If the files differ from the
//! inventory, recovery also verifies marked segments outside their spans. After a crash, each log scans the runs behind
//! its checkpoint and its saved index. The [blocks](super::blocks) that it reads stay in memory, so that all logs share
//! one pass.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::OnceCell;

use super::table::{RunTable, Summary, Table};
use super::{Backlog, BacklogFile};
use crate::commit::ReplayError;
use crate::error::TORN_TAIL_CAUSES;
use crate::inventory::{self, RequiredFile};
use ringmain_base::{PartitionKey, ShardId};
use ringmain_io::disk::{Disk, DiskFile, OpenMode};
use ringmain_io::local::join_all;

const READ_AT_A_TIME: usize = 16;

/// Its futures are woken from other threads. It modifies no file.
pub struct BacklogReader {
    backlog: Arc<Backlog>,
    files: OnceCell<Result<Vec<Listed>, Arc<ReplayError>>>,
    shares: Vec<OnceCell<Result<(), Arc<ReplayError>>>>,
}

struct Listed {
    file: Arc<BacklogFile>,
    /// The size according to the inventory. Does not apply to a sealed file.
    size_bytes_min: u64,
}

impl BacklogReader {
    pub fn new(data_dir: &Path, shard_count: u16) -> Self {
        Self {
            backlog: Arc::new(Backlog::new(data_dir)),
            files: OnceCell::new(),
            shares: (0..shard_count.max(1)).map(|_| OnceCell::new()).collect(),
        }
    }

    /// Complete once [`read`](Self::read) has returned.
    pub fn backlog(&self) -> Arc<Backlog> {
        Arc::clone(&self.backlog)
    }

    /// `generation` is the greatest of any checkpoint.
    ///
    /// # Errors
    /// Fails if a file cannot be read. After [`ReplayError::Damaged`], the backlog holds everything that is intact.
    pub async fn read<D: Disk>(
        &self,
        disk: &D,
        shard: ShardId,
        generation: u64,
    ) -> Result<(), Arc<ReplayError>> {
        let files = self.files.get_or_init(|| self.list(disk, generation)).await;
        let files = files.as_ref().map_err(Arc::clone)?;
        let (count, mut result) = (self.shares.len(), Ok(()));
        for share in (0..count).map(|nth| (usize::from(shard.0) + nth) % count) {
            let own = files.iter().skip(share).step_by(count).collect();
            let read = self.shares[share].get_or_init(|| self.read_files(disk, own));
            result = worse(result, read.await.clone());
        }
        result
    }

    /// Lists the files in order of number, and records which files of the inventory are missing.
    async fn list<D: Disk>(
        &self,
        disk: &D,
        generation: u64,
    ) -> Result<Vec<Listed>, Arc<ReplayError>> {
        let dir = self.backlog.dir();
        let failed = |source| ReplayError::Io {
            dir: dir.clone(),
            source,
        };
        let names = match disk.list_files(&dir).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            names => names.map_err(failed)?,
        };
        let files = names.into_iter().filter_map(|(name, size_bytes)| {
            let (number, id) = BacklogFile::parse_name(&name)?;
            let file = BacklogFile::found(number, id, size_bytes);
            Some((
                (number, id),
                Listed {
                    file,
                    size_bytes_min: 0,
                },
            ))
        });
        let mut files: BTreeMap<(u64, u64), Listed> = files.collect();
        let entries = inventory::read(disk, &self.backlog.data_dir).await;
        let entries = entries.map_err(failed)?;
        let mut state = self.backlog.state();
        state.mismatches.crashed_generation = inventory::crashed_generation(&entries, generation);
        for entry in entries {
            let RequiredFile::Backlog {
                number,
                id,
                size_bytes,
            } = entry.file
            else {
                continue;
            };
            if let Some(listed) = files.get_mut(&(number, id)) {
                listed.file.list(entry.generation, size_bytes);
                listed.size_bytes_min = size_bytes;
            } else {
                let file = BacklogFile::found(number, id, size_bytes);
                file.list(entry.generation, size_bytes);
                state.last_number = state.last_number.max(number);
                state.mismatches.absent.push(file);
            }
        }
        Ok(files.into_values().collect())
    }

    async fn read_files<D: Disk>(
        &self,
        disk: &D,
        files: Vec<&Listed>,
    ) -> Result<(), Arc<ReplayError>> {
        let mut result = Ok(());
        for some in files.chunks(READ_AT_A_TIME) {
            for read in join_all(some.iter().map(|file| self.read_file(disk, file))).await {
                result = worse(result, read.map_err(Arc::new));
            }
        }
        result
    }

    async fn read_file<D: Disk>(&self, disk: &D, listed: &Listed) -> Result<(), ReplayError> {
        let file = Arc::clone(&listed.file);
        let (path, size_bytes) = (
            self.backlog.path(&file),
            file.size_bytes.load(Ordering::Relaxed),
        );
        let read = async {
            let handle = disk.open(&path, OpenMode::Existing).await?;
            if let Ok(Some(summary)) = Summary::read(&handle, file.id, size_bytes).await {
                self.identify_markers(&handle, file.id, &summary).await?;
                return Ok((summary, None, true));
            }
            // A killed process may have left commit groups that are not fsynced, and they count as durable from now on.
            handle.sync_data().await?;
            let (table, damage) = RunTable::scan(&handle, file.id).await?;
            if damage.is_none() && table.is_torn(&handle).await? {
                ringmain_base::log::warn!(file = %path.display(), position = table.groups_end,
                    "discarding a torn tail of a backlog file: {TORN_TAIL_CAUSES}");
            }
            let is_whole = size_bytes >= listed.size_bytes_min || table.was_sealed(&handle).await?;
            let (spans, table) = (table.spans(), Table::Memory(table));
            let summary = Summary { spans, table };
            self.identify_markers(&handle, file.id, &summary).await?;
            Ok((summary, damage, is_whole))
        };
        let (summary, damage, is_whole) = read.await.map_err(|source| ReplayError::Io {
            dir: path.clone(),
            source,
        })?;
        self.backlog
            .add_found(file, summary, is_whole && damage.is_none());
        damage.map_or(Ok(()), |position| {
            Err(ReplayError::Damaged {
                file: path,
                position,
                reason: "a group is not readable, and a later one says that it was flushed".into(),
            })
        })
    }

    /// Finds the partition of each backlog marker that no other file has identified, since the partition's folder may
    /// be missing.
    async fn identify_markers<F: DiskFile>(
        &self,
        file: &F,
        file_id: u64,
        summary: &Summary,
    ) -> io::Result<()> {
        let mut ids: Vec<_> = summary.spans.iter().map(|(id, _)| *id).collect();
        {
            let identified = &mut self.backlog.state().unclaimed.identified;
            ids.retain(|id| identified.insert(*id));
        }
        let table = match &summary.table {
            _ if ids.is_empty() => return Ok(()),
            Table::Memory(table) => table.clone(),
            Table::Disk { position, len } => match RunTable::read(file, *position, *len).await? {
                Some(table) => table,
                None => RunTable::scan(file, file_id).await?.0,
            },
        };
        for some in ids.chunks(READ_AT_A_TIME) {
            let places = join_all(some.iter().map(|id| table.place_of(file, *id))).await;
            let unclaimed = &mut self.backlog.state().unclaimed;
            for (id, place) in some.iter().zip(places) {
                // An unreadable run affects only its own log.
                let Ok(Some(place)) = place else {
                    unclaimed.identified.remove(id);
                    continue;
                };
                let key = PartitionKey {
                    topic_id: place.topic_id,
                    partition: place.partition,
                };
                unclaimed
                    .markers
                    .entry(key)
                    .or_default()
                    .insert((place.segment_base, *id));
            }
        }
        Ok(())
    }
}

/// Returns the more severe result. Startup may continue after damage, but not after any other error.
fn worse(
    first: Result<(), Arc<ReplayError>>,
    second: Result<(), Arc<ReplayError>>,
) -> Result<(), Arc<ReplayError>> {
    match &first {
        Err(error) if second.is_ok() || !matches!(**error, ReplayError::Damaged { .. }) => first,
        _ => second,
    }
}

impl Backlog {
    fn add_found(&self, file: Arc<BacklogFile>, summary: Summary, is_whole: bool) {
        *file.table() = summary.table;
        let mut state = self.state();
        state.last_number = state.last_number.max(file.number);
        state.bytes += file.size_bytes.load(Ordering::Relaxed);
        state.files += 1;
        state.in_use.insert(file.number);
        if file.entry.get().is_none() && !summary.spans.is_empty() {
            state.mismatches.unlisted.push(Arc::clone(&file));
        }
        for (id, range) in summary.spans {
            let spans = state.unclaimed.spans.entry(id).or_default();
            let at = spans.partition_point(|span| span.start < range.start);
            spans.insert(at, self.new_span(&file, range.start, range.end));
        }
        match is_whole {
            // The first maintenance pass seals the file if needed, and removes it if it has no spans.
            true => state.unsealed.push(file),
            false => state.mismatches.shortened.push(file),
        }
    }
}

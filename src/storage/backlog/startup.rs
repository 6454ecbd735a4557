//! Reads the spans of all backlog files, once for all shards. Each shard begins with a share of the files.

use std::io;
use std::path::Path;
use std::sync::Arc;

use tokio::sync::OnceCell;

use super::table::{RunTable, Summary, Table};
use super::{Backlog, BacklogFile};
use crate::base::ShardId;
use crate::base::compact::SortCompact;
use crate::io::disk::{Disk, DiskFile, OpenMode};
use crate::io::local::join_all;
use crate::storage::commit::ReplayError;

const READ_AT_A_TIME: usize = 16;

/// Its futures are woken by other threads. It changes no file.
pub(crate) struct BacklogReader {
    backlog: Arc<Backlog>,
    files: OnceCell<Result<Vec<Listed>, Arc<ReplayError>>>,
    shares: Vec<OnceCell<Result<(), Arc<ReplayError>>>>,
}

struct Listed {
    number: u64,
    id: u64,
    size_bytes: u64,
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

    /// # Errors
    /// A file cannot be read. After [`ReplayError::Damaged`] the backlog has all that is whole.
    pub async fn read<D: Disk>(&self, disk: &D, shard: ShardId) -> Result<(), Arc<ReplayError>> {
        let files = self.files.get_or_init(|| self.list(disk)).await;
        let files = files.as_ref().map_err(Arc::clone)?;
        let (count, mut result) = (self.shares.len(), Ok(()));
        for share in (0..count).map(|nth| (usize::from(shard.0) + nth) % count) {
            let own = files.iter().skip(share).step_by(count).collect();
            let read = self.shares[share].get_or_init(|| self.read_files(disk, own));
            result = worse(result, read.await.clone());
        }
        result
    }

    async fn list<D: Disk>(&self, disk: &D) -> Result<Vec<Listed>, Arc<ReplayError>> {
        let dir = self.backlog.dir();
        let names = match disk.list_files(&dir).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            names => names.map_err(|source| ReplayError::Io { dir, source })?,
        };
        let files = names.into_iter().filter_map(|(name, size_bytes)| {
            let (number, id) = BacklogFile::parse_name(&name)?;
            Some(Listed {
                number,
                id,
                size_bytes,
            })
        });
        let mut files: Vec<Listed> = files.collect();
        files.sort_compact_by_key(|file| file.number);
        Ok(files)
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
        let file = BacklogFile::new(listed.number, listed.id, listed.size_bytes, Table::new());
        let path = self.backlog.path(&file);
        let read = async {
            let handle = disk.open(&path, OpenMode::Existing).await?;
            if let Ok(Some(summary)) = Summary::read(&handle, file.id, listed.size_bytes).await {
                return Ok((summary, None));
            }
            // A killed process may have left groups that are not fsynced, and they count from now on.
            handle.sync_data().await?;
            let (table, damage) = RunTable::scan(&handle, file.id).await?;
            let (spans, table) = (table.spans(), Table::Memory(table));
            Ok((Summary { spans, table }, damage))
        };
        let (summary, damage) = read.await.map_err(|source| ReplayError::Io {
            dir: path.clone(),
            source,
        })?;
        self.backlog.add_found(file, listed.size_bytes, summary);
        damage.map_or(Ok(()), |position| {
            Err(ReplayError::Damaged {
                file: path,
                position,
                reason: "a group is not readable, and a later one says that it was flushed".into(),
            })
        })
    }
}

/// A startup may go on after damage, but not after any other error.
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
    fn add_found(&self, file: Arc<BacklogFile>, size_bytes: u64, summary: Summary) {
        *file.table() = summary.table;
        let mut state = self.state();
        state.last_number = state.last_number.max(file.number);
        state.bytes += size_bytes;
        state.files += 1;
        state.in_use.insert(file.number);
        for (id, range) in summary.spans {
            let spans = state.found.entry(id).or_default();
            let at = spans.partition_point(|span| span.start < range.start);
            spans.insert(at, self.new_span(&file, range.start, range.end));
        }
        // The first upkeep seals it if need be, and removes it if it has no spans.
        state.unsealed.push(file);
    }
}

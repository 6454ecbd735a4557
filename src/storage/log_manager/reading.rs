//! Reads what the previous process left, once for all shards. The first shard that needs a file reads it and sorts its
//! contents by shard, while the others wait.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::lost::parse_spill_folder;
use ringmain_base::log::warn;
use tokio::sync::OnceCell;

use super::{PartitionKey, Placement, StartupScan, salvage};
use crate::backlog::Backlog;
use crate::backlog::startup::BacklogReader;
use crate::checkpoint::{self, MergedCheckpoint, PartitionCheckpoint};
use crate::commit::ReplayError;
use crate::commit::replay::shared::{ByShard, SharedLogs};
use ringmain_base::{PartitionIndex, ShardId, TopicId};
use ringmain_io::disk::Disk;

/// Shared by the shards of one startup. Its futures are woken by other threads.
pub struct StartupReader {
    data_dir: PathBuf,
    shard_count: u16,
    placement: Placement,
    overview: OnceCell<Result<Overview, String>>,
    backlog: BacklogReader,
}

/// The checkpoints, and the headers of the commit logs.
struct Overview {
    /// The merged checkpoint without its partitions.
    checkpoints: MergedCheckpoint,
    partitions: ByShard<((TopicId, PartitionIndex), PartitionCheckpoint)>,
    logs: Result<SharedLogs, Arc<ReplayError>>,
}

impl StartupReader {
    pub fn new(data_dir: &Path, shard_count: u16, placement: Placement) -> Self {
        Self {
            data_dir: data_dir.to_owned(),
            shard_count,
            placement,
            overview: OnceCell::new(),
            backlog: BacklogReader::new(data_dir, shard_count),
        }
    }

    /// To be attached to each core's storage. Complete once [`read`](Self::read) has returned.
    pub fn backlog(&self) -> Arc<Backlog> {
        self.backlog.backlog()
    }

    /// Returns what all cores left for the shard. Each shard calls this once. If the folder names of this node's
    /// replicas are given, a damaged commit log is [salvaged](salvage).
    ///
    /// # Errors
    /// Returns one line that says what is wrong and what to do.
    pub async fn read<D: Disk>(
        &self,
        disk: &D,
        shard: ShardId,
        replicas: Option<Vec<(PartitionKey, String)>>,
    ) -> Result<StartupScan, String> {
        let overview = self.overview.get_or_init(|| self.read_overview(disk)).await;
        let overview = overview.as_ref().map_err(Clone::clone)?;
        let all = &overview.checkpoints;
        let checkpoints = MergedCheckpoint {
            generation: all.generation,
            partitions: overview.partitions.take(shard).into_iter().collect(),
            released_groups: all.released_groups.clone(),
            foreign_shards: all.foreign_shards.clone(),
            damaged: all.damaged.clone(),
        };
        let shard_of = self.shard_of();
        let backlog = self.backlog.read(disk, shard, all.generation).await;
        if shard == ShardId(0) {
            for file in self.backlog().missing_files() {
                warn!(file = %file.path.display(), "a backlog file is missing or shortened; the partitions that need it stay offline");
            }
        }
        if let Err(error) = &backlog
            && !matches!(**error, ReplayError::Damaged { .. })
        {
            return Err(error.to_string());
        }
        let logged = match &overview.logs {
            Ok(logs) => logs.take(disk, shard, &shard_of).await,
            Err(error) => Err(Arc::clone(error)),
        };
        let error = match logged.and_then(|logged| backlog.map(|()| logged)) {
            Ok(logged) => {
                return Ok(StartupScan {
                    checkpoints,
                    logged,
                });
            }
            Err(error) => error,
        };
        let (Some(mut replicas), Some(damage)) = (replicas, salvage::describe(&error)) else {
            return Err(error.to_string());
        };
        replicas.retain(|(key, _)| shard_of(key.topic_id, key.partition) == Some(shard));
        let salvaged =
            salvage::recover(disk, &self.data_dir, checkpoints, &replicas, &damage).await;
        salvaged.map_err(|error| format!("{damage}, and its records cannot be saved: {error}"))
    }

    async fn read_overview<D: Disk>(&self, disk: &D) -> Result<Overview, String> {
        let checkpoints = checkpoint::read_all(disk, &self.data_dir).await;
        let mut checkpoints = checkpoints.map_err(|error| error.to_string())?;
        for (file, reason) in &checkpoints.damaged {
            warn!(file = %file.display(), reason, "ignoring a damaged checkpoint: its partitions are scanned whole");
        }
        let shard_of = self.shard_of();
        let logs = SharedLogs::open(
            disk,
            &self.data_dir,
            &checkpoints,
            self.shard_count,
            &shard_of,
        )
        .await;
        let names = disk.list_dir(&self.data_dir).await;
        let names = names.map_err(|it| format!("cannot list {}: {it}", self.data_dir.display()))?;
        let spilled = names.iter().filter_map(|it| parse_spill_folder(it));
        self.backlog().note_unrecovered(spilled);
        for shard in (0..=u16::MAX).map(ShardId) {
            let dir = checkpoint::core_dir(&self.data_dir, shard);
            if !names.iter().any(|name| dir.ends_with(name)) {
                break;
            }
            if !checkpoints.released_groups.contains_key(&dir) {
                checkpoints
                    .damaged
                    .push((dir, "it has no checkpoint".to_owned()));
            }
        }
        let partitions = std::mem::take(&mut checkpoints.partitions);
        Ok(Overview {
            checkpoints,
            partitions: ByShard::new(partitions, |((topic_id, partition), _)| {
                shard_of(*topic_id, *partition)
            }),
            logs: logs.map_err(Arc::new),
        })
    }

    fn shard_of(&self) -> impl Fn(TopicId, PartitionIndex) -> Option<ShardId> {
        move |topic_id, partition| Some((self.placement)(topic_id, partition, self.shard_count))
    }
}

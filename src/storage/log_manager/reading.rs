//! Reads what the last run left, once for all shards of a startup. Whichever shard needs a file first reads it and sorts
//! its contents by shard; the others wait for that.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use tokio::sync::OnceCell;
use tracing::{info, warn};

use super::{Found, PartitionKey, Placement, salvage};
use crate::base::{PartitionIndex, ShardId, TopicId};
use crate::io::disk::Disk;
use crate::storage::checkpoint::{self, MergedCheckpoint, PartitionCheckpoint};
use crate::storage::commit::format::Entry;
use crate::storage::commit::replay::survey::{FormerLog, Survey};
use crate::storage::commit::{LoggedEntries, ReplayError};

/// Shared by the shards of one startup. Its futures are woken by other threads.
pub(crate) struct StartupReader {
    data_dir: PathBuf,
    shard_count: u16,
    placement: Placement,
    overview: OnceCell<Result<Overview, String>>,
}

/// The checkpoints, and the headers of the commit logs.
struct Overview {
    /// Without its partitions.
    checkpoints: MergedCheckpoint,
    partitions: ByShard<((TopicId, PartitionIndex), PartitionCheckpoint)>,
    logs: Result<Logs, Unreadable>,
}

struct Logs {
    generation: u64,
    carried: ByShard<Entry>,
    each: Vec<(FormerLog, OnceCell<Replayed>)>,
}

type Replayed = Result<ByShard<Entry>, Unreadable>;

/// A [`ReplayError`] for several shards.
struct Unreadable {
    message: String,
    damage: Option<String>,
}

impl From<ReplayError> for Unreadable {
    fn from(error: ReplayError) -> Self {
        Self {
            message: error.to_string(),
            damage: salvage::describe(&error),
        }
    }
}

/// Each shard takes its part once.
struct ByShard<T>(Mutex<HashMap<ShardId, Vec<T>>>);

impl<T> ByShard<T> {
    fn new(items: impl IntoIterator<Item = T>, shard_of: impl Fn(&T) -> ShardId) -> Self {
        let mut parts: HashMap<ShardId, Vec<T>> = HashMap::new();
        for item in items {
            parts.entry(shard_of(&item)).or_default().push(item);
        }
        Self(Mutex::new(parts))
    }

    fn take(&self, shard: ShardId) -> Vec<T> {
        let mut parts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        parts.remove(&shard).unwrap_or_default()
    }
}

impl StartupReader {
    pub fn new(data_dir: &Path, shard_count: u16, placement: Placement) -> Self {
        Self {
            data_dir: data_dir.to_owned(),
            shard_count,
            placement,
            overview: OnceCell::new(),
        }
    }

    /// What all cores left for the shard, which calls this once. With the folder names of this node's replicas, a
    /// damaged commit log is [salvaged](salvage).
    ///
    /// # Errors
    /// One line that says what is wrong and what to do.
    pub async fn read<D: Disk>(
        &self,
        disk: &D,
        shard: ShardId,
        replicas: Option<Vec<(PartitionKey, String)>>,
    ) -> Result<Found, String> {
        let overview = self.overview.get_or_init(|| self.read_overview(disk)).await;
        let overview = overview.as_ref().map_err(Clone::clone)?;
        let all = &overview.checkpoints;
        let checkpoints = MergedCheckpoint {
            generation: all.generation,
            partitions: overview.partitions.take(shard).into_iter().collect(),
            released_groups: all.released_groups.clone(),
            guests_from: all.guests_from.clone(),
            damaged: all.damaged.clone(),
        };
        let unreadable = match self.read_logs(disk, overview, shard).await {
            Ok(logged) => {
                return Ok(Found {
                    checkpoints,
                    logged,
                });
            }
            Err(unreadable) => unreadable,
        };
        let (Some(mut replicas), Some(damage)) = (replicas, &unreadable.damage) else {
            return Err(unreadable.message.clone());
        };
        replicas.retain(|(key, _)| self.shard_of(key.topic_id, key.partition) == shard);
        let salvaged = salvage::recover(disk, &self.data_dir, checkpoints, &replicas, damage).await;
        salvaged.map_err(|error| format!("{damage}, and its records cannot be saved: {error}"))
    }

    async fn read_overview<D: Disk>(&self, disk: &D) -> Result<Overview, String> {
        let checkpoints = checkpoint::read_all(disk, &self.data_dir).await;
        let mut checkpoints = checkpoints.map_err(|error| error.to_string())?;
        for (file, reason) in &checkpoints.damaged {
            warn!(file = %file.display(), reason, "ignoring a damaged checkpoint: its partitions are scanned whole");
        }
        let survey = Survey::read(disk, &self.data_dir, &checkpoints, self.shard_count).await;
        let logs = survey.map(|survey| Logs {
            generation: survey.generation,
            carried: self.by_shard(survey.carried),
            each: survey
                .logs
                .into_iter()
                .map(|log| (log, OnceCell::new()))
                .collect(),
        });
        let partitions = std::mem::take(&mut checkpoints.partitions);
        Ok(Overview {
            checkpoints,
            partitions: ByShard::new(partitions, |((topic_id, partition), _)| {
                self.shard_of(*topic_id, *partition)
            }),
            logs: logs.map_err(Unreadable::from),
        })
    }

    async fn read_logs<'a, D: Disk>(
        &self,
        disk: &D,
        overview: &'a Overview,
        shard: ShardId,
    ) -> Result<LoggedEntries, &'a Unreadable> {
        let logs = overview.logs.as_ref()?;
        let read_once = async |(log, cell): &'a (FormerLog, OnceCell<_>)| {
            let read = cell.get_or_init(async || {
                let contents = log.read(disk).await?;
                if contents.torn_groups > 0 {
                    info!(
                        groups = contents.torn_groups,
                        "the commit log ends in groups that were never acknowledged"
                    );
                }
                Ok(self.by_shard(contents.entries))
            });
            read.await.as_ref()
        };
        let needed = |(log, _): &&(FormerLog, _)| log.may_hold(shard);
        // Each shard begins with a share of its own, so that the logs are read in parallel.
        let share = logs
            .each
            .iter()
            .skip(shard.0.into())
            .step_by(self.shard_count.into());
        for log in share.filter(needed) {
            let _ = read_once(log).await;
        }
        let mut logged = LoggedEntries {
            generation: logs.generation,
            ..LoggedEntries::default()
        };
        logged.add(logs.carried.take(shard));
        for log in logs.each.iter().filter(needed) {
            logged.add(read_once(log).await?.take(shard));
        }
        logged.put_in_order();
        Ok(logged)
    }

    fn by_shard(&self, entries: Vec<Entry>) -> ByShard<Entry> {
        ByShard::new(entries, |it| {
            self.shard_of(it.place.topic_id, it.place.partition)
        })
    }

    fn shard_of(&self, topic_id: TopicId, partition: PartitionIndex) -> ShardId {
        (self.placement)(topic_id, partition, self.shard_count)
    }
}

//! Reads each commit log once, however many shards need it. The first shard to ask reads it and sorts its entries by
//! shard, while the others wait.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use ringmain_base::log::warn;
use tokio::sync::OnceCell;

use super::survey::{FormerLog, Survey};
use super::{LoggedEntries, ReplayError};
use crate::checkpoint::MergedCheckpoint;
use crate::commit::format::Entry;
use crate::error::TORN_TAIL_CAUSES;
use ringmain_base::{PartitionIndex, ShardId, TopicId};
use ringmain_io::disk::Disk;

/// The commit logs of a data directory. Its futures are woken by other threads.
///
/// Both methods take the same `shard_of`: the shard that gets a partition's entries, or `None` to drop them.
pub(crate) struct SharedLogs {
    generation: u64,
    shard_count: u16,
    spilled: ByShard<Entry>,
    logs: Vec<(FormerLog, OnceCell<Replayed>)>,
}

/// A log's entries and the number of its torn groups.
type Replayed = Result<(ByShard<Entry>, usize), Arc<ReplayError>>;

impl SharedLogs {
    /// Reads the headers and spill files.
    pub async fn open<D: Disk>(
        disk: &D,
        data_dir: &Path,
        checkpoints: &MergedCheckpoint,
        shard_count: u16,
        shard_of: &impl Fn(TopicId, PartitionIndex) -> Option<ShardId>,
    ) -> Result<Self, ReplayError> {
        let survey = Survey::read(disk, data_dir, checkpoints, shard_count).await?;
        let logs = survey.logs.into_iter().map(|log| (log, OnceCell::new()));
        Ok(Self {
            generation: survey.generation,
            shard_count,
            spilled: by_shard(survey.spilled, shard_of),
            logs: logs.collect(),
        })
    }

    /// Returns the entries of a shard. Each shard calls this once.
    pub async fn take<'a, D: Disk>(
        &'a self,
        disk: &D,
        shard: ShardId,
        shard_of: &impl Fn(TopicId, PartitionIndex) -> Option<ShardId>,
    ) -> Result<LoggedEntries, Arc<ReplayError>> {
        let read_once = async |(log, cell): &'a (FormerLog, OnceCell<Replayed>)| {
            let read = cell.get_or_init(async || {
                let contents = log.read(disk).await?;
                if let Some((file, position)) = &contents.torn_at {
                    warn!(
                        file = %file.display(),
                        position,
                        later_groups = contents.torn_groups,
                        "discarding a torn tail of the commit log: {TORN_TAIL_CAUSES}"
                    );
                }
                Ok((by_shard(contents.entries, shard_of), contents.torn_groups))
            });
            read.await.as_ref().map_err(Arc::clone)
        };
        let needed = |(log, _): &&(FormerLog, _)| log.may_hold(shard);
        // Each shard starts with its own subset, so that the commit logs are read in parallel.
        let share = self.logs.iter().skip(shard.0.into());
        for log in share.step_by(self.shard_count.max(1).into()).filter(needed) {
            let _ = read_once(log).await;
        }
        let mut logged = LoggedEntries {
            generation: self.generation,
            ..LoggedEntries::default()
        };
        logged.add(self.spilled.take(shard));
        for log in self.logs.iter().filter(needed) {
            let (entries, torn_groups) = read_once(log).await?;
            logged.add(entries.take(shard));
            logged.torn_groups += torn_groups;
        }
        logged.put_in_order();
        Ok(logged)
    }
}

fn by_shard(
    entries: Vec<Entry>,
    shard_of: &impl Fn(TopicId, PartitionIndex) -> Option<ShardId>,
) -> ByShard<Entry> {
    ByShard::new(entries, |it| {
        shard_of(it.place.topic_id, it.place.partition)
    })
}

/// Each shard takes its part once.
pub(crate) struct ByShard<T>(Mutex<HashMap<ShardId, Vec<T>>>);

impl<T> ByShard<T> {
    pub fn new(
        items: impl IntoIterator<Item = T>,
        shard_of: impl Fn(&T) -> Option<ShardId>,
    ) -> Self {
        let mut parts: HashMap<ShardId, Vec<T>> = HashMap::new();
        for item in items {
            if let Some(shard) = shard_of(&item) {
                parts.entry(shard).or_default().push(item);
            }
        }
        Self(Mutex::new(parts))
    }

    pub fn take(&self, shard: ShardId) -> Vec<T> {
        let mut parts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        parts.remove(&shard).unwrap_or_default()
    }
}

//! Released items that the broker no longer uses.

use bytes::BytesMut;

use super::commit::{CommitError, CommitTarget};
use super::{Partition, Produced};
use crate::partition::PartitionError;
use ringmain_base::{Offset, TimestampMs};
use ringmain_io::disk::Disk;
use ringmain_storage::PartitionCheckpoint;
use ringmain_storage::commit::format::Entry;

impl<D: Disk> Partition<D> {
    /// Validates a batch and puts it at the end of the log, in memory. Nothing is durable yet: see
    /// [`Partition::wait_committed`].
    ///
    /// # Errors
    /// The records are refused, or the log takes nothing now; nothing changed.
    #[deprecated(
        note = "validates on the calling thread and skips admission; use `broker::dispatch`"
    )]
    pub fn produce(
        &self,
        records: BytesMut,
        produce_version: i16,
        now: TimestampMs,
    ) -> Result<Produced, PartitionError> {
        let ingested = self.ingest(produce_version, now).run(records)?;
        let appended = self.append_ingested(ingested, now);
        Ok(appended.map_err(CommitError::from)?)
    }

    /// Resolves when records below `end` are committed, and on stable media here whatever `flush.messages` says.
    ///
    /// # Errors
    /// As [`Partition::wait_committed`].
    #[deprecated(note = "use `wait_committed`")]
    pub async fn wait_flushed(&self, end: Offset) -> Result<(), PartitionError> {
        Ok(self
            .wait_for(self.commit_wait(CommitTarget::SyncedRecords(end), None))
            .await?)
    }

    /// Moves the log's start past what the topic need not keep. What belongs to it is as for
    /// [`Partition::delete_records`]; [`Partition::has_old_segments`] says whether it is due.
    ///
    /// # Errors
    /// A file is damaged, or the device failed or is full.
    #[deprecated(note = "a shard applies retention itself")]
    pub async fn expire_records(&self, now: TimestampMs) -> std::io::Result<()> {
        self.apply_retention(now).await.map(drop)
    }

    /// Flushes, and says from where recovery may begin.
    #[deprecated(note = "a shard calls `Log::checkpoint` for all its logs")]
    pub async fn checkpoint(&self) -> PartitionCheckpoint {
        self.log.checkpoint().await
    }

    /// See [`Log::carried_over`](ringmain_storage::Log::carried_over).
    ///
    /// # Errors
    /// They are not in memory.
    #[deprecated(note = "a shard calls `Log::carried_over` for all its logs")]
    pub fn carried_over(&self) -> std::io::Result<Option<Entry>> {
        self.log.carried_over()
    }

    /// See [`Log::log_carried_over`](ringmain_storage::Log::log_carried_over).
    ///
    /// # Errors
    /// The device failed or is full.
    #[deprecated(note = "a shard calls `Log::log_carried_over` for all its logs")]
    pub async fn log_carried_over(&self) -> std::io::Result<()> {
        self.log.log_carried_over().await
    }

    /// Flushes, trims and ends. The checkpoint returned describes the log's end.
    ///
    /// # Errors
    /// Something could not be written: recovery will find the log as after a crash.
    #[deprecated(note = "a shard calls `Log::close` for all its logs")]
    pub async fn close(&self) -> std::io::Result<PartitionCheckpoint> {
        let _lock = self.lock_edits().await;
        self.resign();
        self.log.close().await
    }

    /// What [`Partition::checkpoint`] last said, without any work.
    #[deprecated(note = "a shard calls `Log::last_checkpoint` for all its logs")]
    pub fn last_checkpoint(&self) -> PartitionCheckpoint {
        self.log.last_checkpoint()
    }

    /// Greater with each run of the process and each move of the partition.
    #[deprecated(note = "use `Log::identity`")]
    pub fn ownership(&self) -> u64 {
        self.log.identity().ownership
    }
}

//! Released items that the broker no longer uses.

use bytes::{Bytes, BytesMut};

use super::commit::CommitTarget;
use super::{Partition, PartitionRead, Produced, SharedFile};
use crate::partition::state::Isolation;
use crate::partition::{ListedOffset, PartitionError, ReplicaError};
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_io::disk::Disk;
use ringmain_protocol::marker::EndMarker;
use ringmain_storage::PartitionCheckpoint;
use ringmain_storage::commit::format::Entry;

impl<D: Disk> Partition<D> {
    /// Resolves when records below `end` are committed: on stable media on all in-sync replicas (or with their
    /// devices, where `flush.messages` relaxes that).
    ///
    /// # Errors
    /// The device is full or failed before, or this replica no longer leads.
    pub async fn wait_committed(&self, end: Offset) -> Result<(), PartitionError> {
        self.wait_for(self.commit_wait(CommitTarget::Records(end), None))
            .await
            .map_err(|error| ReplicaError::from(error).into_released())
    }

    /// Finds committed records from `offset` on: whole batches, of `bytes_max` together at most. A
    /// first batch that is larger is found all the same with `at_least_one` (KIP-74).
    ///
    /// # Errors
    /// A wrong epoch, an offset outside of the log, or the device.
    pub async fn read(
        &self,
        offset: Offset,
        leader_epoch: LeaderEpoch,
        isolation: Isolation,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<PartitionRead<SharedFile<D>>, PartitionError> {
        let read = self.read_on_leader(
            offset,
            leader_epoch,
            isolation,
            bytes_max,
            at_least_one.into(),
        );
        Ok(read.await.map_err(ReplicaError::into_released)?.read)
    }

    /// Reads committed batches from `offset` on into memory; nothing at the end of the log.
    ///
    /// # Errors
    /// An offset outside of the log, or the device.
    pub async fn read_bytes(
        &self,
        offset: Offset,
        bytes_max: usize,
    ) -> Result<Bytes, PartitionError> {
        let read = self.read_into_memory(offset, bytes_max).await;
        read.map_err(ReplicaError::into_released)
    }

    /// Answers ListOffsets.
    ///
    /// # Errors
    /// A wrong epoch, a special timestamp that `version` does not know, or the device.
    pub async fn list_offset(
        &self,
        timestamp: i64,
        version: i16,
        leader_epoch: LeaderEpoch,
        isolation: Isolation,
    ) -> Result<ListedOffset, PartitionError> {
        let found = self.find_offset(timestamp, version, leader_epoch, isolation);
        found.await.map_err(ReplicaError::into_released)
    }

    /// Appends a batch that the broker itself has built, in memory, and returns the offset after it.
    ///
    /// # Errors
    /// The log takes nothing now; nothing changed.
    pub fn append_own(
        &self,
        records: BytesMut,
        now: TimestampMs,
    ) -> Result<Offset, PartitionError> {
        self.append_internal(records, now)
            .map_err(ReplicaError::into_released)
    }

    /// Appends a transaction marker, in memory, and returns the offset after it.
    ///
    /// # Errors
    /// The producer or the coordinator has been replaced, or the log takes nothing now; nothing changed.
    pub fn end_transaction(
        &self,
        marker: &EndMarker,
        now: TimestampMs,
    ) -> Result<Offset, PartitionError> {
        self.place_marker(marker, now)
            .map_err(ReplicaError::into_released)
    }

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
        appended.map_err(ReplicaError::into_released)
    }

    /// Resolves when records below `end` are committed, and on stable media here whatever `flush.messages` says.
    ///
    /// # Errors
    /// As [`Partition::wait_committed`].
    #[deprecated(note = "use `wait_committed`")]
    pub async fn wait_flushed(&self, end: Offset) -> Result<(), PartitionError> {
        self.wait_for(self.commit_wait(CommitTarget::SyncedRecords(end), None))
            .await
            .map_err(|error| ReplicaError::from(error).into_released())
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

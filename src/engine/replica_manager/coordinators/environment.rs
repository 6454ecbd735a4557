//! What coordinators need of the process that runs them. These are trait objects because the public [`super::Kind`]
//! has no parameter for a disk or a runtime.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::groups::OFFSETS_TOPIC;
use crate::partition::replica::commit::{CommitError, CommitTarget};
use crate::partition::{Partition, PartitionError};
use crate::replica_manager::ReplicaManager;
use crate::replica_manager::hooks::ReplicaEvent;
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_io::disk::{Disk, LocalTask};
use ringmain_io::runtime::{Runtime, Task};
use ringmain_protocol::marker::EndMarker;
use ringmain_storage::log_manager::PartitionKey;

pub(crate) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// A [`ReplicaManager`] on any runtime.
pub trait Environment {
    fn now(&self) -> Instant;
    fn timestamp(&self) -> TimestampMs;
    /// For a commit that begins now, by the clock of [`Partition::tick`].
    fn commit_deadline(&self) -> Duration;
    fn spawn(&self, task: LocalTask);
    fn sleep(&self, duration: Duration) -> LocalTask;
    fn yield_if_needed(&self) -> LocalTask;

    fn log(&self, key: PartitionKey) -> Result<Rc<dyn CoordinatorLog>, PartitionError>;
    /// [`Partition::append_own`].
    fn append(&self, key: PartitionKey, batch: Bytes) -> Result<Offset, PartitionError>;
    /// [`Partition::end_transaction`].
    fn append_marker(
        &self,
        key: PartitionKey,
        marker: &EndMarker,
    ) -> Result<Offset, PartitionError>;
    /// Writes a checkpoint, after which the segments below the log start are removed.
    fn save_log_start(&self, key: PartitionKey) -> Boxed<'_, io::Result<()>>;

    /// `group.consumer.assignment.interval.ms`, as it is now.
    fn assignment_interval_ms(&self) -> u64;
    fn load_buffer_bytes(&self, topic: &str) -> usize;
    /// A shorter log is not rewritten.
    fn rewrite_bytes_min(&self) -> u64;
}

impl<R: Runtime> Environment for ReplicaManager<R> {
    fn now(&self) -> Instant {
        R::instant()
    }

    fn timestamp(&self) -> TimestampMs {
        R::timestamp()
    }

    fn commit_deadline(&self) -> Duration {
        R::now() + self.0.hooks.commit_timeout()
    }

    fn spawn(&self, task: LocalTask) {
        R::spawn(task).detach();
    }

    fn sleep(&self, duration: Duration) -> LocalTask {
        Box::pin(R::sleep(duration))
    }

    fn yield_if_needed(&self) -> LocalTask {
        Box::pin(R::yield_if_needed())
    }

    fn log(&self, key: PartitionKey) -> Result<Rc<dyn CoordinatorLog>, PartitionError> {
        // Nobody appends to a partition that moves.
        if self.is_moving(key) {
            return Err(PartitionError::NotLeader);
        }
        Ok(self.get(key)?)
    }

    fn append(&self, key: PartitionKey, batch: Bytes) -> Result<Offset, PartitionError> {
        let replica = self.get(key)?;
        // A shared batch has to be copied, and only the simulation looks at it.
        let observed = cfg!(feature = "testing").then(|| (replica.log_end(), batch.clone()));
        let end = replica.append_own(batch.into(), R::timestamp())?;
        if let Some((base, batch)) = observed {
            self.0
                .hooks
                .observe(key, ReplicaEvent::Appended(base, &batch));
        }
        Ok(end)
    }

    fn append_marker(
        &self,
        key: PartitionKey,
        marker: &EndMarker,
    ) -> Result<Offset, PartitionError> {
        let end = self.get(key)?.end_transaction(marker, R::timestamp())?;
        self.0
            .hooks
            .observe(key, ReplicaEvent::MarkerAppended(marker));
        Ok(end)
    }

    fn save_log_start(&self, key: PartitionKey) -> Boxed<'_, io::Result<()>> {
        self.0.hooks.observe(key, ReplicaEvent::Rewritten);
        Box::pin(async move { self.give_up_segments(&[key]).await })
    }

    fn assignment_interval_ms(&self) -> u64 {
        self.config().consumer_assignment_interval_ms()
    }

    fn load_buffer_bytes(&self, topic: &str) -> usize {
        match topic {
            OFFSETS_TOPIC => self.config().offsets_load_buffer_bytes(),
            _ => self.config().transactions_load_buffer_bytes(),
        }
    }

    fn rewrite_bytes_min(&self) -> u64 {
        self.0.hooks.rewrite_bytes_min()
    }
}

/// A [`Partition`] on any disk.
pub trait CoordinatorLog {
    fn leader_epoch(&self) -> LeaderEpoch;
    fn check_leadership(&self, claimed: LeaderEpoch) -> Result<(), PartitionError>;
    fn check_writable(&self) -> Result<(), PartitionError>;
    fn refuses_appends(&self) -> bool;
    fn is_sole_replica(&self) -> bool;
    /// From the log start to the log end.
    fn offsets(&self) -> Range<Offset>;
    /// In the current leader epoch.
    fn wait(
        &self,
        target: CommitTarget,
        deadline: Option<Duration>,
    ) -> Boxed<'_, Result<(), CommitError>>;
    fn read_bytes(
        &self,
        offset: Offset,
        bytes_max: usize,
    ) -> Boxed<'_, Result<Bytes, PartitionError>>;
    /// Has the log verified, because the batch at `offset` is bad.
    fn suspect(&self, offset: Offset);
    fn delete_records(&self, before: Option<Offset>) -> Result<Offset, PartitionError>;
}

impl<D: Disk> CoordinatorLog for Partition<D> {
    fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch()
    }

    fn check_leadership(&self, claimed: LeaderEpoch) -> Result<(), PartitionError> {
        self.check_leadership(claimed)
    }

    fn check_writable(&self) -> Result<(), PartitionError> {
        self.check_writable()
    }

    fn refuses_appends(&self) -> bool {
        self.refuses_appends()
    }

    fn is_sole_replica(&self) -> bool {
        self.is_sole_replica()
    }

    fn offsets(&self) -> Range<Offset> {
        self.log_start()..self.log_end()
    }

    fn wait(
        &self,
        target: CommitTarget,
        deadline: Option<Duration>,
    ) -> Boxed<'_, Result<(), CommitError>> {
        Box::pin(self.wait_for(self.commit_wait(target, deadline)))
    }

    fn read_bytes(
        &self,
        offset: Offset,
        bytes_max: usize,
    ) -> Boxed<'_, Result<Bytes, PartitionError>> {
        Box::pin(self.read_bytes(offset, bytes_max))
    }

    fn suspect(&self, offset: Offset) {
        self.log().suspect(offset);
    }

    fn delete_records(&self, before: Option<Offset>) -> Result<Offset, PartitionError> {
        self.delete_records(before)
    }
}

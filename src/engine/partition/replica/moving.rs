//! Moves a partition, with all its state, to another core or disk.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;

use super::role::Replication;
use super::role_state::RoleState;
use super::{Partition, PartitionSetup, first_log_config, log_events, truncation_floor};
use crate::partition::LeaderEpochs;
use crate::partition::admission::sequence_gaps::SequenceGaps;
use crate::partition::derived_state::Replayed;
use crate::partition::state::PartitionState;
use ringmain_base::TimestampMs;
use ringmain_io::disk::Disk;
use ringmain_io::local::Permit;
use ringmain_storage::changed::ChangeFlag;
use ringmain_storage::log::copy::{FrozenLog, Seal};
use ringmain_storage::{CoreStorage, Log, LogParts, LogSetup};

/// A partition in transit to another core.
#[derive(Debug)]
pub struct PartitionParts {
    state: PartitionState,
    replayed: Replayed,
    role: RoleState,
    log: LogParts,
    /// The core owns these, and adds them before it sends the parts.
    pub(crate) gaps: SequenceGaps,
}

/// A partition whose copy on another disk is being sealed. Dropping this resumes the partition on its current disk.
pub struct FrozenPartition<'a, D: Disk> {
    partition: &'a Partition<D>,
    log: FrozenLog<D, Replayed>,
    _edits: Permit,
}

impl<D: Disk> FrozenPartition<'_, D> {
    /// Closes the partition here, and returns its parts with the sealed copy as its log.
    pub(crate) fn into_parts(self, seal: Seal<D::File>, now: TimestampMs) -> PartitionParts {
        self.partition.end_with(self.log.into_parts(seal, now))
    }
}

impl<D: Disk> Partition<D> {
    /// See [`Log::lock_segments`].
    pub async fn lock_segments(&self) -> [Permit; 2] {
        self.log.lock_segments().await
    }

    /// Closes the partition here, with all records flushed to its segments. The caller must [hold the
    /// segments](Self::lock_segments) and block appends.
    ///
    /// # Errors
    /// The disk is full or has failed, or a background task is running. The partition is then unchanged, as it is if
    /// the future is dropped.
    pub(crate) async fn take_apart(&self) -> io::Result<PartitionParts> {
        if self.log.is_truncating() {
            // The truncation holds the edit lock and waits for the segments that the caller holds, so waiting would
            // deadlock.
            return Err(io::Error::other("the log is being truncated"));
        }
        let _lock = self.lock_edits().await;
        let log = self.log.take_apart().await?;
        Ok(self.end_with(log))
    }

    /// See [`Log::freeze`]. Also blocks appends of fetched batches and leader epoch changes.
    pub async fn freeze(
        &self,
        segments: [Permit; 2],
    ) -> io::Result<(FrozenPartition<'_, D>, Seal<D::File>)> {
        if self.log.is_truncating() {
            return Err(io::Error::other("the log is being truncated"));
        }
        let edits = self.lock_edits().await;
        let (log, seal) = self.log.freeze(segments).await?;
        let frozen = FrozenPartition {
            partition: self,
            log,
            _edits: edits,
        };
        Ok((frozen, seal))
    }

    fn end_with(&self, log: LogParts) -> PartitionParts {
        let nothing = Replayed::new(LeaderEpochs::new(), TimestampMs(0));
        let role = self.replication.state.take();
        self.replication.has_moved.set(true);
        self.replication.wake_all();
        PartitionParts {
            role,
            state: self.state.borrow().clone(),
            replayed: self.replayed.replace(nothing),
            log,
            gaps: SequenceGaps::default(),
        }
    }

    /// Opens a partition that another core has [taken apart](Self::take_apart), without reading the disk. The on-disk
    /// state in `setup` is ignored.
    pub(crate) fn of_parts(
        core: &Rc<CoreStorage<D>>,
        setup: PartitionSetup,
        parts: PartitionParts,
    ) -> Self {
        let state = Rc::new(RefCell::new(parts.state));
        let replayed = Rc::new(RefCell::new(parts.replayed));
        let changed = ChangeFlag::new(&core.changed, setup.identity.key());
        let replication = Rc::new(Replication::new(parts.role, setup.on_commit, changed));
        let log_setup = LogSetup {
            identity: setup.identity,
            logged: Vec::new(),
            dir: setup.dir,
            config: first_log_config(core, &setup.identity, &setup.config),
            checkpoint: None,
            derived: Rc::clone(&replayed),
            events: log_events(&state, &replication, setup.on_failed),
        };
        let log = Log::of_parts(Rc::clone(core), log_setup, parts.log);
        log.keep_snapshots_from(truncation_floor(&state));
        Self {
            topic_id: setup.identity.topic_id,
            config: RefCell::new(setup.config),
            state,
            replayed,
            log,
            replication,
            cost: Cell::default(),
        }
    }
}

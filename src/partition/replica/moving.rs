//! A partition changes its core, with all that it knows.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;

use super::{Partition, PartitionSetup, first_log_config, log_events};
use crate::base::TimestampMs;
use crate::io::disk::Disk;
use crate::io::local::Permit;
use crate::partition::LeaderEpochs;
use crate::partition::replayed::Replayed;
use crate::partition::state::PartitionState;
use crate::storage::{CoreStorage, Log, LogParts, LogSetup, PartitionCheckpoint};

/// A partition on its way to another core.
#[derive(Debug)]
pub struct PartitionParts {
    state: PartitionState,
    replayed: Replayed,
    log: LogParts,
}

impl PartitionParts {
    /// What a start has to know of it.
    pub fn checkpoint(&self) -> &PartitionCheckpoint {
        &self.log.checkpoint
    }
}

impl<D: Disk> Partition<D> {
    /// See [`Log::keep_segments`].
    pub async fn keep_segments(&self) -> [Permit; 2] {
        self.log.keep_segments().await
    }

    /// Greater with each run of the process and each move of the partition.
    pub fn ownership(&self) -> u64 {
        self.log.identity().ownership
    }

    /// Ends the partition here, with all records flushed in its segments. The caller [keeps the
    /// segments](Self::keep_segments), and lets nobody append.
    ///
    /// # Errors
    /// The device is full or failed, or a background task is at work: the partition is as it was. So it is
    /// where the future is dropped.
    pub async fn take_apart(&self) -> io::Result<PartitionParts> {
        let log = self.log.take_apart().await?;
        let nothing = Replayed::new(LeaderEpochs::new(), TimestampMs(0));
        Ok(PartitionParts {
            state: self.state.borrow().clone(),
            replayed: self.replayed.replace(nothing),
            log,
        })
    }

    /// Opens a partition that another core has [taken apart](Self::take_apart), without a look at the disk.
    /// What the setup says of the disk does not count.
    pub fn of_parts(
        core: &Rc<CoreStorage<D>>,
        setup: PartitionSetup,
        parts: PartitionParts,
    ) -> Self {
        let state = Rc::new(RefCell::new(parts.state));
        let replayed = Rc::new(RefCell::new(parts.replayed));
        let log_setup = LogSetup {
            identity: setup.identity,
            logged: Vec::new(),
            dir: setup.dir,
            config: first_log_config(core, &setup.identity, &setup.config),
            checkpoint: None,
            derived: Rc::clone(&replayed),
            events: log_events(&state, setup.on_commit, setup.on_failed),
        };
        Self {
            topic_id: setup.identity.topic_id,
            config: RefCell::new(setup.config),
            state,
            replayed,
            log: Log::of_parts(Rc::clone(core), log_setup, parts.log),
            cost: Cell::default(),
        }
    }
}

//! Raft's log in memory, as raft-rs reads it. [`super::file`] makes it durable.

use bytes::Bytes;
use raft::prelude::{Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::state::State;

pub(super) struct RaftLog {
    pub state: State,
    pub hard_state: HardState,
    /// Index and term of the entry before the first one here.
    base: (u64, u64),
    entries: Vec<Entry>,
}

impl RaftLog {
    pub fn new(state: State) -> Self {
        let hard_state = HardState {
            term: state.term,
            commit: state.index,
            ..HardState::default()
        };
        Self {
            base: (state.index, state.term),
            state,
            hard_state,
            entries: Vec::new(),
        }
    }

    pub fn last(&self) -> u64 {
        self.base.0 + self.entries.len() as u64
    }

    /// Replaces whatever the log has from the first of `entries` on.
    pub fn append(&mut self, entries: &[Entry]) {
        if let Some(first) = entries.first() {
            self.entries
                .truncate((first.index - self.base.0 - 1) as usize);
            self.entries.extend_from_slice(entries);
        }
    }

    pub fn unapplied(&self) -> &[Entry] {
        &self.entries[self.applied_count()..]
    }

    pub fn applied_count(&self) -> usize {
        (self.state.index - self.base.0) as usize
    }

    /// Drops the applied entries. A member that needs them gets a snapshot.
    pub fn compact(&mut self) {
        self.entries.drain(..self.applied_count());
        self.base = (self.state.index, self.state.term);
    }
}

pub(super) fn snapshot_of(state: &State, encoded: Bytes) -> Snapshot {
    let mut snapshot = Snapshot {
        data: encoded,
        ..Snapshot::default()
    };
    let metadata = snapshot.mut_metadata();
    (metadata.index, metadata.term) = (state.index, state.term);
    metadata.set_conf_state(state.membership.conf_state());
    snapshot
}

impl Storage for RaftLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(
            self.hard_state.clone(),
            self.state.membership.conf_state(),
        ))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        bytes_max: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let from = low
            .checked_sub(self.base.0 + 1)
            .ok_or(StorageError::Compacted)?;
        let range = from as usize..(from + high - low) as usize;
        let mut entries = self
            .entries
            .get(range)
            .ok_or(StorageError::Unavailable)?
            .to_vec();
        raft::util::limit_size(&mut entries, bytes_max.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match index
            .checked_sub(self.base.0)
            .ok_or(StorageError::Compacted)?
        {
            0 => Ok(self.base.1),
            nth => Ok(self
                .entries
                .get(nth as usize - 1)
                .ok_or(StorageError::Unavailable)?
                .term),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, _: u64, to: u64) -> raft::Result<Snapshot> {
        if !self.state.membership.nodes.contains_key(&to) {
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        Ok(snapshot_of(&self.state, self.state.encode().into()))
    }
}

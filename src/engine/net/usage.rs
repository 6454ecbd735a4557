//! What a connection's requests use, as far as a move to another core depends on it.

use std::any::Any;
use std::cell::{Cell, OnceCell, Ref, RefCell};

use ringmain_base::ShardId;
use ringmain_protocol::api_versions::ClientSoftware;

/// The service counts; whoever serves the connection takes the counts.
#[derive(Debug, Default)]
pub struct ConnectionUsage {
    requests: Cell<u32>,
    bytes_by_owner: RefCell<Vec<u64>>,
    /// The ids of the fetch sessions that the connection has used on this core.
    pub fetch_sessions: RefCell<Vec<i32>>,
    /// What the service remembers of the last fetch without a session.
    pub last_fetch: RefCell<Option<Box<dyn Any>>>,
    /// From its last ApiVersions request that named one.
    pub software: RefCell<Option<Box<ClientSoftware>>>,
    /// Set once the connection has opened a share session. Dropping it ends those sessions.
    pub share_sessions: OnceCell<Box<dyn Any>>,
}

impl ConnectionUsage {
    /// Counts one request's bytes of records by the owners of their partitions. One without records does not count.
    pub fn count(&self, partitions: impl Iterator<Item = (ShardId, u64)>) {
        let mut by_owner = self.bytes_by_owner.borrow_mut();
        let mut has_records = false;
        for (owner, bytes) in partitions {
            let owner = usize::from(owner.0);
            if by_owner.len() <= owner {
                by_owner.resize(owner + 1, 0);
            }
            by_owner[owner] = by_owner[owner].saturating_add(bytes);
            has_records |= bytes > 0;
        }
        self.requests
            .update(|count| count.saturating_add(has_records.into()));
    }

    pub fn requests(&self) -> u32 {
        self.requests.get()
    }

    /// The bytes by owner so far. Must not be held across a wait.
    pub fn bytes(&self) -> Ref<'_, Vec<u64>> {
        self.bytes_by_owner.borrow()
    }

    /// The bytes by owner. Counting starts again.
    pub fn take(&self) -> Vec<u64> {
        self.requests.set(0);
        self.bytes_by_owner.take()
    }
}

//! The per-connection statistics and state that matter for moving a connection to another core.

use std::any::Any;
use std::cell::{Cell, OnceCell, Ref, RefCell};

use ringmain_base::ShardId;
use ringmain_protocol::api_versions::ClientSoftware;

/// The service adds to the counts, and the task that serves the connection takes them.
#[derive(Debug, Default)]
pub struct ConnectionUsage {
    requests: Cell<u32>,
    bytes_by_owner: RefCell<Vec<u64>>,
    /// The ids of the fetch sessions that the connection has used on this core.
    pub(crate) fetch_sessions: RefCell<Vec<i32>>,
    /// The service's state from the last sessionless fetch.
    pub(crate) last_fetch: RefCell<Option<Box<dyn Any>>>,
    /// The client software from the last ApiVersions request that named it.
    pub software: RefCell<Option<Box<ClientSoftware>>>,
    /// Set once the connection has opened a share session. Dropping it ends those sessions.
    pub share_sessions: OnceCell<Box<dyn Any>>,
}

impl ConnectionUsage {
    /// Counts one request's record bytes by the owner shards of their partitions. A request without records is not
    /// counted.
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

    /// The bytes per owner so far. Must not be held across an await.
    pub fn bytes(&self) -> Ref<'_, Vec<u64>> {
        self.bytes_by_owner.borrow()
    }

    /// Returns the bytes per owner, and resets the counts.
    pub fn take(&self) -> Vec<u64> {
        self.requests.set(0);
        self.bytes_by_owner.take()
    }
}

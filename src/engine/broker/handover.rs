//! The broker's part in moving a connection to another core: counting its traffic, and handing over its fetch sessions and software name.

use super::Broker;
use super::fetch::fetch_session::{DetachedSessions, NO_SESSION};
use crate::net::connection::ServiceState;
use crate::net::usage::ConnectionUsage;
use crate::shard::messages::PartitionKey;
use ringmain_base::TimestampMs;
use ringmain_protocol::api_versions::ClientSoftware;

struct Detached {
    sessions: DetachedSessions,
    software: Option<Box<ClientSoftware>>,
}

impl Broker {
    /// Counts the record bytes of one request.
    pub(super) fn count_usage(
        &self,
        usage: &ConnectionUsage,
        partitions: impl Iterator<Item = (PartitionKey, u64)>,
    ) {
        if self.shard.shard_count() > 1 {
            usage.count(partitions.map(|(key, bytes)| (self.shard.owner_of(key), bytes)));
        }
    }

    /// Records a session that has to move with the connection.
    pub(super) fn record_fetch_session(&self, usage: &ConnectionUsage, id: i32) {
        let mut ids = usage.fetch_sessions.borrow_mut();
        if id != NO_SESSION && !ids.contains(&id) {
            let cache = self.fetch_sessions.borrow();
            ids.retain(|id| cache.contains(*id));
            ids.push(id);
        }
    }

    /// Returns `None` while this core remembers refused batches, on which the connection's next requests may depend,
    /// and for a connection that has opened a share session.
    pub(super) fn detach_connection(&self, usage: &ConnectionUsage) -> Option<ServiceState> {
        self.early_batches.expire(TimestampMs::now());
        if !self.early_batches.is_empty()
            || self.shard.peers().has_lost_quorum()
            || usage.share_sessions.get().is_some()
        {
            return None;
        }
        let ids = usage.fetch_sessions.take();
        Some(Box::new(Detached {
            sessions: self.fetch_sessions.borrow_mut().detach(&ids),
            software: usage.software.take(),
        }))
    }

    /// Returns false if the cache has no capacity for the connection's fetch sessions.
    pub(super) fn attach_connection(
        &self,
        usage: &ConnectionUsage,
        state: &mut ServiceState,
    ) -> bool {
        let mut cache = self.fetch_sessions.borrow_mut();
        cache.set_cores(self.shard.connection_cores());
        let Some(Detached { sessions, software }) = state.downcast_mut::<Detached>() else {
            return false;
        };
        // Cloned, because the connection takes its state back if this core refuses it.
        usage.software.replace(software.clone());
        let ids = cache.attach(sessions, TimestampMs::now());
        ids.map(|ids| usage.fetch_sessions.replace(ids)).is_some()
    }
}

//! The state that a connection caches from a fetch that got no session id. It is dropped when the connection moves.

use std::cell::Cell;
use std::rc::Rc;

use super::Session;
use crate::net::usage::ConnectionUsage;

/// Limits the sessionless fetch state of one shard. Clones share the limit.
#[derive(Debug, Clone)]
pub(in crate::broker) struct SessionlessCache {
    partitions: Rc<Cell<usize>>,
    partitions_max: usize,
}

struct SessionlessEntry {
    session: Box<Session>,
    _counted: Counted,
}

/// One session's contribution to [`SessionlessCache::partitions`].
struct Counted(Rc<Cell<usize>>, usize);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.update(|total| total - self.1);
    }
}

impl SessionlessCache {
    pub fn new(partitions_max: usize) -> Self {
        Self {
            partitions: Rc::default(),
            partitions_max,
        }
    }

    /// Caches the session on the connection, or drops it if it exceeds the combined limit of `cores` cores.
    pub fn keep(&self, usage: &ConnectionUsage, session: Box<Session>, cores: usize) {
        if self.partitions.get() + session.len() <= self.partitions_max * cores {
            self.partitions.update(|it| it + session.len());
            let _counted = Counted(Rc::clone(&self.partitions), session.len());
            (usage.last_fetch).replace(Some(Box::new(SessionlessEntry { session, _counted })));
        }
    }

    pub fn take(usage: &ConnectionUsage) -> Option<Box<Session>> {
        Some(
            usage
                .last_fetch
                .take()?
                .downcast::<SessionlessEntry>()
                .ok()?
                .session,
        )
    }
}

//! The share sessions of one node. Unlike a fetch session, one may be used from several connections, and so from
//! several cores. It ends with the connection that opened it.
//!
//! They cannot belong to a core, because franz-go acknowledges on a second connection.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::window::Holder;
use crate::partition::consumers::share_member::MemberWatch;
use ringmain_base::limits::{SHARE_SESSION_PARTITIONS_MAX, SHARE_SESSION_SIZE_MAX};
use ringmain_coordinator::Text;
use ringmain_protocol::share::{CLOSES_SESSION, OPENS_SESSION};
use ringmain_storage::log_manager::PartitionKey;

#[derive(Debug, Default)]
pub struct Sessions {
    by_member: HashMap<(Text, Text), Session>,
    partition_count: usize,
    last_id: u64,
}

#[derive(Debug, Clone)]
pub struct Session {
    pub holder: Holder,
    /// The expected epoch of the next request.
    pub epoch: i32,
    /// Sorted.
    pub partitions: Arc<[PartitionKey]>,
    /// When a partition was last added. The group may have been reset before that.
    pub(crate) grown_at: Duration,
    pub end: SessionEnd,
    /// The index of the partition at which the next fetch starts, so that no partition is starved.
    pub rotation: Arc<AtomicUsize>,
    /// The watch for `partitions`. A running fetch takes it out.
    pub watch: Arc<Mutex<Option<MemberWatch>>>,
    connection: u64,
}

/// A flag that is set before a session's locks are released, so that a fetch still in progress acquires no new locks.
#[derive(Debug, Clone, Default)]
pub struct SessionEnd(Arc<AtomicBool>);

impl SessionEnd {
    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    fn set(&self) {
        self.0.store(true, Ordering::Release);
    }
}

pub struct SessionRequest<'a> {
    pub group: &'a Text,
    pub member: &'a Text,
    pub epoch: i32,
    /// Matters only if the request opens a session.
    pub connection: u64,
    pub added: &'a [PartitionKey],
    pub forgotten: &'a [PartitionKey],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    #[error("The share session was not found.")]
    NotFound,
    #[error("The share session epoch is invalid.")]
    InvalidEpoch,
    #[error(
        "The broker has group.share.max.share.sessions sessions, or too many partitions in this one or in all."
    )]
    LimitReached,
}

impl Sessions {
    /// Returns an id that is greater than all earlier ids of this process.
    pub(crate) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Opens, continues or closes a session, and returns it. After an error nothing has changed.
    pub(crate) fn handle(
        &mut self,
        request: &SessionRequest<'_>,
        sessions_max: usize,
        now: Duration,
    ) -> Result<Session, SessionError> {
        let key = (request.group.clone(), request.member.clone());
        let known = self.by_member.get(&key).cloned();
        let former_count = known.as_ref().map_or(0, |it| it.partitions.len());
        let mut session = match (request.epoch, known) {
            (OPENS_SESSION, None) if self.by_member.len() >= sessions_max => {
                return Err(SessionError::LimitReached);
            }
            // A member that replaces its session keeps its locks.
            (OPENS_SESSION, known) => Session {
                end: known.as_ref().map(|it| it.end.clone()).unwrap_or_default(),
                holder: known.map_or_else(|| Holder(self.next_id()), |it| it.holder),
                epoch: OPENS_SESSION,
                // Members begin at different partitions.
                rotation: Arc::new(AtomicUsize::new(self.by_member.len())),
                partitions: Arc::default(),
                watch: Arc::default(),
                grown_at: now,
                connection: request.connection,
            },
            (_, None) => return Err(SessionError::NotFound),
            (CLOSES_SESSION, Some(session)) => {
                self.by_member.remove(&key);
                session.end.set();
                self.partition_count -= former_count;
                return Ok(session);
            }
            (epoch, Some(session)) if epoch == session.epoch => session,
            _ => return Err(SessionError::InvalidEpoch),
        };
        if request.added.len() > SHARE_SESSION_SIZE_MAX {
            return Err(SessionError::LimitReached);
        }
        let grows = (request.added.iter()).any(|it| session.partitions.binary_search(it).is_err());
        if grows || !request.forgotten.is_empty() {
            let mut all: BTreeSet<_> = session.partitions.iter().chain(request.added).collect();
            for key in request.forgotten {
                all.remove(key);
            }
            session.partitions = all.into_iter().copied().collect();
            session.watch = Arc::default();
        }
        let partition_count = self.partition_count - former_count + session.partitions.len();
        if partition_count > SHARE_SESSION_PARTITIONS_MAX
            || session.partitions.len() > SHARE_SESSION_SIZE_MAX
        {
            return Err(SessionError::LimitReached);
        }
        self.partition_count = partition_count;
        session.grown_at = if grows { now } else { session.grown_at };
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        self.by_member.insert(key, session.clone());
        Ok(session)
    }

    /// Ends the sessions that a connection has opened, and returns them with their groups.
    pub(crate) fn disconnect(&mut self, connection: u64) -> Vec<(Text, Session)> {
        let ended = self
            .by_member
            .extract_if(|_, it| it.connection == connection);
        let ended: Vec<_> = ended
            .map(|((group, _), session)| (group, session))
            .collect();
        for (_, session) in &ended {
            session.end.set();
            self.partition_count -= session.partitions.len();
        }
        ended
    }
}

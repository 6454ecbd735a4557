//! Incremental fetch sessions (KIP-227): a consumer lists its partitions once. Later requests carry only changes, and
//! responses include only partitions with records, new offsets or errors.
//!
//! ```text
//! request (session id, epoch)      response
//! (0, 0)   full                    all partitions, and a new session if the cache has capacity
//! (0, -1)  full, no session        all partitions
//! (s, 0)   full, replaces s        as (0, 0)
//! (s, -1)  full, closes s          all partitions
//! (s, e)   incremental             the session's partitions that have updates
//! ```
//!
//! Epochs count 1, 2, … and wrap from 2^31-1 to 1. An incremental request must carry the epoch
//! that its session expects; a repeated one is refused.
//!
//! Each shard has its own cache for the connections that it serves, and its own range of ids. So a client that
//! reconnects to another core finds no session and starts over, instead of finding another client's session. A session
//! moves with its connection, and keeps its id.
//!
//! This module is pure: the time and random numbers are passed in.

use std::collections::HashMap;
use std::sync::Arc;

use ringmain_base::limits::FETCH_SESSION_PARTITIONS_PER_SHARD_MAX;
use ringmain_base::{LeaderEpoch, Offset, PartitionIndex, ShardId, TimestampMs, TopicId};

mod cache;
pub(crate) mod sessionless;
#[cfg(test)]
mod tests;

pub(crate) use cache::Session;

/// The id of "no session".
pub(crate) const NO_SESSION: i32 = 0;
/// Requests a full response and a new session.
pub(crate) const INITIAL_EPOCH: i32 = 0;
/// Requests a full response without a session, and closes the named session.
pub(crate) const FINAL_EPOCH: i32 = -1;

/// From this version on, Fetch names topics by their ids.
pub(crate) const TOPIC_ID_VERSION_MIN: i16 = 13;

/// How long an unused session is safe from being evicted for a new one, and how long a used one
/// is safe from a larger one (Kafka's `FETCH_SESSION_EVICTION_MS`), in milliseconds.
const EVICTION_AGE_MS: i64 = 120_000;

/// The request parameters for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchPartition {
    /// Always set below version 13. From version 13, set if the id is known.
    pub topic: Option<Arc<str>>,
    /// Zero below version 13.
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub fetch_offset: Offset,
    pub max_bytes: i32,
    pub current_leader_epoch: LeaderEpoch,
    /// The follower's own log start; -1 from consumers.
    pub log_start_offset: Offset,
    pub last_fetched_epoch: LeaderEpoch,
}

/// A partition that leaves the session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForgottenPartition {
    pub topic: Option<Arc<str>>,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
}

/// The session-related fields of a Fetch request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchRequestView {
    pub version: i16,
    pub session_id: i32,
    pub session_epoch: i32,
    /// Follower sessions are privileged: a consumer session never evicts a young follower session.
    pub from_follower: bool,
    pub partitions: Vec<FetchPartition>,
    pub forgotten: Vec<ForgottenPartition>,
}

/// An error that fails the whole request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// FETCH_SESSION_ID_NOT_FOUND (70)
    #[error("this fetch session is not known here: it expired, was evicted or closed")]
    IdNotFound,
    /// INVALID_FETCH_SESSION_EPOCH (71)
    #[error("the fetch session expects another epoch: this request is old or repeated")]
    InvalidEpoch,
    /// FETCH_SESSION_TOPIC_ID_ERROR (106)
    #[error("the fetch session names topics by id and the request by name, or the reverse")]
    TopicIdError,
}

/// A request that was accepted, until it is [closed](FetchSessionCache::close).
#[derive(Debug)]
pub(crate) enum OpenFetch {
    Full {
        session: Box<Session>,
        wants_id: bool,
    },
    Incremental {
        session_id: i32,
        /// The epoch that the session expects next, unless another request has arrived since.
        next_epoch: i32,
    },
}

impl OpenFetch {
    /// Whether partitions without updates are omitted from the response.
    pub fn is_incremental(&self) -> bool {
        matches!(self, Self::Incremental { .. })
    }
}

/// The fetch result for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FetchOutcome {
    pub high_watermark: Offset,
    pub log_start_offset: Offset,
    pub has_records: bool,
    pub(crate) has_error: bool,
    /// The consumer is sent to another replica (KIP-392).
    pub(crate) has_preferred_replica: bool,
    /// The follower must truncate (KIP-595).
    pub(crate) has_diverging_epoch: bool,
}

/// A partition within a session: by id or by name, never both.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum PartitionKey {
    Id(TopicId, PartitionIndex),
    Name(Arc<str>, PartitionIndex),
}

impl PartitionKey {
    fn new(
        uses_topic_ids: bool,
        topic: Option<&Arc<str>>,
        topic_id: TopicId,
        partition: PartitionIndex,
    ) -> Self {
        if uses_topic_ids {
            Self::Id(topic_id, partition)
        } else {
            Self::Name(topic.cloned().unwrap_or_default(), partition)
        }
    }

    fn of(uses_topic_ids: bool, request: &FetchPartition) -> Self {
        Self::new(
            uses_topic_ids,
            request.topic.as_ref(),
            request.topic_id,
            request.partition,
        )
    }
}

/// The sessions of a connection that moves to another shard, with their ids.
pub(crate) struct DetachedSessions(Vec<(i32, Session)>);

/// The sessions of one shard.
#[derive(Debug)]
pub struct FetchSessionCache {
    sessions: HashMap<i32, Session>,
    slots: usize,
    partitions: usize,
    partitions_max: usize,
    /// The multiplier for both limits.
    cores: usize,
    ids: std::ops::Range<i32>,
    evictions: u64,
}

impl FetchSessionCache {
    /// Creates the cache of one of `shard_count` shards. It gets an equal part of the broker's `slots`
    /// (`max.incremental.fetch.session.cache.slots`), rounded up.
    pub fn new(slots: usize, shard: ShardId, shard_count: u16) -> Self {
        let shard_count = shard_count.max(1);
        let ids_per_shard = i32::MAX / i32::from(shard_count);
        let first = ids_per_shard.saturating_mul(i32::from(shard.0));
        Self {
            sessions: HashMap::new(),
            slots: slots.div_ceil(usize::from(shard_count)),
            partitions: 0,
            partitions_max: FETCH_SESSION_PARTITIONS_PER_SHARD_MAX,
            cores: 1,
            ids: first.max(1)..first.saturating_add(ids_per_shard),
            evictions: 0,
        }
    }

    pub(crate) fn with_partitions_max(self, partitions_max: usize) -> Self {
        Self {
            partitions_max,
            ..self
        }
    }

    /// A host core also gets the cache capacity of the cores packed onto it.
    pub(crate) fn set_cores(&mut self, cores: usize) {
        self.cores = cores;
    }

    pub(crate) fn contains(&self, id: i32) -> bool {
        self.sessions.contains_key(&id)
    }

    /// Removes and returns the listed sessions that still exist.
    pub(crate) fn detach(&mut self, ids: &[i32]) -> DetachedSessions {
        let sessions = ids.iter().filter_map(|id| Some((*id, self.remove(*id)?)));
        DetachedSessions(sessions.collect())
    }

    /// Inserts all the sessions and returns their ids, or inserts none. Evicts by the same rules as for new sessions.
    pub(crate) fn attach(
        &mut self,
        detached: &mut DetachedSessions,
        now: TimestampMs,
    ) -> Option<Vec<i32>> {
        let sessions = &mut detached.0;
        let size: usize = sessions.iter().map(|(_, session)| session.len()).sum();
        if !self.ensure_capacity(size, now) || sessions.iter().any(|(id, _)| self.contains(*id)) {
            return None;
        }
        for (earlier, (_, session)) in sessions.iter().enumerate() {
            if self.sessions.len() + earlier >= self.slots * self.cores
                && !self.evict_for(session, now)
            {
                return None;
            }
        }
        self.partitions += size;
        let ids = sessions.iter().map(|(id, _)| *id).collect();
        self.sessions.extend(sessions.drain(..));
        Some(ids)
    }

    /// Validates a request. Its session, if any, takes the request's offsets immediately, so the newest request wins
    /// regardless of the response. A full request reuses `kept`, the state that its connection retained from the
    /// previous one.
    pub(crate) fn open(
        &mut self,
        request: FetchRequestView,
        kept: impl FnOnce() -> Option<Box<Session>>,
        now: TimestampMs,
    ) -> Result<OpenFetch, SessionError> {
        let uses_topic_ids = request.version >= TOPIC_ID_VERSION_MIN;
        if ![INITIAL_EPOCH, FINAL_EPOCH].contains(&request.session_epoch)
            && let Some(open) = self.open_incremental(&request, uses_topic_ids, now)?
        {
            return Ok(open);
        }
        self.remove(request.session_id);
        let kept = kept().filter(|it| it.uses_topic_ids == uses_topic_ids);
        let mut session = kept.unwrap_or_else(|| Box::new(Session::new(uses_topic_ids, now)));
        session.privileged = request.from_follower;
        session.replace_all(request.partitions);
        session.shrink();
        let wants_id = request.session_epoch == INITIAL_EPOCH;
        Ok(OpenFetch::Full { session, wants_id })
    }

    /// `None` if the request leaves the session empty, which ends it.
    fn open_incremental(
        &mut self,
        request: &FetchRequestView,
        uses_topic_ids: bool,
        now: TimestampMs,
    ) -> Result<Option<OpenFetch>, SessionError> {
        let session_id = request.session_id;
        let session = self
            .sessions
            .get_mut(&session_id)
            .ok_or(SessionError::IdNotFound)?;
        if session.epoch != request.session_epoch {
            return Err(SessionError::InvalidEpoch);
        }
        if session.uses_topic_ids != uses_topic_ids {
            return Err(SessionError::TopicIdError);
        }

        session.watch.subscriber().interrupt();
        let size_before = session.len();
        for partition in &request.partitions {
            session.put(partition.clone());
        }
        for forgotten in &request.forgotten {
            session.forget(forgotten);
        }
        let size = session.len();
        self.partitions = self.partitions + size - size_before;

        if size == 0 {
            return Ok(None);
        }
        session.last_used = now;
        session.cached_size = size;
        session.epoch = next_epoch(session.epoch);
        session.shrink();
        let next_epoch = session.epoch;
        if size > size_before && !self.ensure_capacity(0, now) {
            self.remove(session_id);
            return Err(SessionError::IdNotFound);
        }
        Ok(Some(OpenFetch::Incremental {
            session_id,
            next_epoch,
        }))
    }

    /// Fails with `InvalidEpoch` when another request has used the session since, and `IdNotFound` when it is gone.
    pub(crate) fn session_of<'a>(
        &'a mut self,
        fetch: &'a mut OpenFetch,
    ) -> Result<&'a mut Session, SessionError> {
        match fetch {
            OpenFetch::Full { session, .. } => Ok(session),
            OpenFetch::Incremental {
                session_id,
                next_epoch,
            } => match self.sessions.get_mut(session_id) {
                Some(session) if session.epoch == *next_epoch => Ok(session),
                Some(_) => Err(SessionError::InvalidEpoch),
                None => Err(SessionError::IdNotFound),
            },
        }
    }

    /// Returns the session id for the response. A full request gets its id here, generated with `random`. If it gets no
    /// id, its session is returned.
    pub(crate) fn close(
        &mut self,
        fetch: OpenFetch,
        now: TimestampMs,
        random: impl FnMut() -> u32,
    ) -> (i32, Option<Box<Session>>) {
        let (mut session, wants_id) = match fetch {
            OpenFetch::Incremental { session_id, .. } => return (session_id, None),
            OpenFetch::Full { session, wants_id } => (session, wants_id),
        };
        let size = session.len();
        let is_admitted = wants_id
            && self.slots > 0
            && self.ensure_capacity(size, now)
            && (self.sessions.len() < self.slots * self.cores || self.evict_for(&session, now));
        let Some(id) = is_admitted.then(|| self.free_id(random)).flatten() else {
            return (NO_SESSION, Some(session));
        };
        (session.created, session.last_used, session.cached_size) = (now, now, size);
        self.partitions += size;
        self.sessions.insert(id, *session);
        (id, None)
    }

    /// Evicts a session for a new one by Kafka's rules. The least recently used session is evicted if it has been
    /// unused for the eviction age. Otherwise the lowest-priority session is evicted if it ranks below the new one:
    /// consumers rank below followers, then fewer partitions below more. Sessions whose lifetime up to their last use
    /// is shorter than the eviction age are protected, but a follower may evict a young consumer.
    fn evict_for(&mut self, new: &Session, now: TimestampMs) -> bool {
        if self.evict_unused(now) {
            return true;
        }
        let least = self
            .sessions
            .iter()
            .filter(|(_, session)| {
                let age_ms = session.last_used.0.saturating_sub(session.created.0);
                age_ms > EVICTION_AGE_MS || (new.privileged && !session.privileged)
            })
            .map(|(id, session)| (session.privileged, session.cached_size, *id))
            .min();
        match least {
            Some(least) if (new.privileged, new.len(), NO_SESSION) >= least => self.evict(least.2),
            _ => false,
        }
    }

    /// Evicts unused sessions until `partitions` more fit, and returns whether they do. Only eviction ends the session
    /// of a killed consumer.
    fn ensure_capacity(&mut self, partitions: usize, now: TimestampMs) -> bool {
        while self.partitions + partitions > self.partitions_max * self.cores {
            if !self.evict_unused(now) {
                return false;
            }
        }
        true
    }

    fn evict_unused(&mut self, now: TimestampMs) -> bool {
        let oldest = self
            .sessions
            .iter()
            .map(|(id, it)| (it.last_used, *id))
            .min();
        oldest.is_some_and(|(used, id)| {
            now.0.saturating_sub(used.0) > EVICTION_AGE_MS && self.evict(id)
        })
    }

    fn evict(&mut self, id: i32) -> bool {
        self.evictions += 1;
        self.remove(id);
        true
    }

    fn remove(&mut self, id: i32) -> Option<Session> {
        let session = self.sessions.remove(&id)?;
        self.partitions -= session.len();
        session.watch.subscriber().interrupt();
        Some(session)
    }

    /// Returns a random unused id from this shard's range.
    fn free_id(&self, mut random: impl FnMut() -> u32) -> Option<i32> {
        let count = u32::try_from(self.ids.end.saturating_sub(self.ids.start)).unwrap_or(0);
        // The range is vastly larger than the cache, so a few attempts suffice.
        (0..64).find_map(|_| {
            let step = i32::try_from(random().checked_rem(count)?).ok()?;
            let id = self.ids.start.checked_add(step)?;
            (!self.sessions.contains_key(&id)).then_some(id)
        })
    }
}

/// Returns the partition limit for a shard's sessions: as many as fit in about a quarter of its response memory.
pub(crate) fn partitions_max(response_bytes: usize) -> usize {
    (response_bytes >> 10).min(FETCH_SESSION_PARTITIONS_PER_SHARD_MAX)
}

/// 0 → 1 → 2 → … → 2^31-1 → 1.
fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

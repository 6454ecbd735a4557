//! Waits until this node has applied everything that was committed when a request arrived. Concurrent requests share a
//! round.
//!
//! "Not found" asks the controller first, because a leader that was just replaced has an old high watermark. Other
//! reads ask only the leader.
//!
//! **Invariant:** a node responds with "not found" only after it has current metadata and has read up to the high
//! watermark.

use std::sync::{Mutex, PoisonError};
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::{Registry, Topic};
use crate::TOPIC;
use ringmain_base::sync::lock;
use ringmain_base::{NodeId, TopicId};
use ringmain_client::Client;
use ringmain_client::error::error_name;
use ringmain_client::topics::LATEST;

/// How long a round retries the request for the topic's high watermark during a leader change.
const QUERY_TIME_MAX: Duration = Duration::from_secs(1);
const QUERY_BACKOFF: Duration = Duration::from_millis(50);
/// How long a round waits for the follower thread to reach the high watermark.
const READING_TIME_MAX: Duration = Duration::from_secs(3);
/// For this long after a failed round, further rounds fail at once.
const FAILURE_CACHE_TIME: Duration = Duration::from_millis(300);

#[derive(Default)]
pub(super) struct Rounds {
    /// Held during a round.
    connection: Mutex<Option<(NodeId, Client)>>,
    last: Mutex<Option<Round>>,
}

struct Round {
    started: Instant,
    ended: Instant,
    result: Result<(), String>,
}

impl Registry {
    /// Catches up with the leader in this node's metadata, which may have been replaced a moment ago.
    pub(super) fn catch_up(&self) -> Result<(), String> {
        self.join(&self.quick_rounds, false)
    }

    /// Refreshes the metadata from the controller first, so that anything absent afterwards is known not to exist.
    pub(super) fn catch_up_linearizable(&self) -> Result<(), String> {
        self.join(&self.linearizable_rounds, true)
    }

    fn join(&self, rounds: &Rounds, syncs_metadata: bool) -> Result<(), String> {
        let arrived = Instant::now();
        // During an outage, only one request at a time probes, and the others fail at once.
        if let Some(Round {
            ended,
            result: Err(reason),
            ..
        }) = &*lock(&rounds.last)
            && (ended.elapsed() < FAILURE_CACHE_TIME || rounds.connection.try_lock().is_err())
        {
            return Err(reason.clone());
        }
        let mut connection = lock(&rounds.connection);
        if let Some(round) = &*lock(&rounds.last)
            && (round.started >= arrived || round.result.is_err() && round.ended >= arrived)
        {
            return round.result.clone();
        }
        let started = Instant::now();
        let result = self
            .end(&mut connection, syncs_metadata)
            .and_then(|it| self.await_position(it));
        *lock(&rounds.last) = Some(Round {
            started,
            ended: Instant::now(),
            result: result.clone(),
        });
        result
    }

    /// With `None`, waits until the follower thread has dropped a deleted topic.
    pub(super) fn await_position(&self, wanted: Option<(TopicId, i64)>) -> Result<(), String> {
        let is_reached = |position: Option<(TopicId, i64)>| match (position, wanted) {
            (Some(position), Some(wanted)) => position.0 == wanted.0 && position.1 >= wanted.1,
            (position, wanted) => position == wanted,
        };
        let progress = lock(&self.progress);
        if !is_reached(progress.position) {
            self.changed.notify_all();
        }
        let waited = self
            .changed
            .wait_timeout_while(progress, READING_TIME_MAX, |it| !is_reached(it.position));
        let (progress, _) = waited.unwrap_or_else(PoisonError::into_inner);
        match is_reached(progress.position) {
            true => Ok(()),
            false => Err((progress.failure.clone())
                .unwrap_or_else(|| format!("this node is still reading `{TOPIC}`"))),
        }
    }

    /// The topic and its high watermark.
    fn end(
        &self,
        connection: &mut Option<(NodeId, Client)>,
        syncs_metadata: bool,
    ) -> Result<Option<(TopicId, i64)>, String> {
        if syncs_metadata || self.host.topic().is_none() {
            self.host.await_current_metadata()?;
        }
        let started = Instant::now();
        while let Some(topic) = self.host.topic() {
            match self.high_watermark(&topic, connection) {
                Ok(end) => return Ok(Some((topic.id, end))),
                Err(reason) if started.elapsed() >= QUERY_TIME_MAX => return Err(reason),
                Err(_) => sleep(QUERY_BACKOFF),
            }
        }
        Ok(None)
    }

    fn high_watermark(
        &self,
        topic: &Topic,
        connection: &mut Option<(NodeId, Client)>,
    ) -> Result<i64, String> {
        let leader = topic.led()?;
        let mut client = match connection.take().filter(|it| it.0 == leader) {
            Some((_, client)) => client,
            None => self.host.connect(leader)?,
        };
        let ends = client.source_offsets(&[(TOPIC, 0)], LATEST, false);
        let end = ends.map_err(|it| it.to_string())?.pop().unwrap_or(Err(-1));
        *connection = Some((leader, client));
        end.map_err(|code| format!("the leader of `{TOPIC}` responds with {}", error_name(code)))
    }
}

//! One consumer thread: fetches its partitions from their leaders, and retries those that fail.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::batch_tracker::SendTime;
use super::fetcher::{FetchShape, Fetcher, Response};
use super::fetching::Cursor;
use super::load::Load;
use super::router::{Connection, Event, Router};
use super::target::Target;
use ringmain_client::{ClientError, TopicInfo};

#[derive(Debug)]
pub struct Receiver {
    router: Router<Fetcher>,
    shape: FetchShape,
    /// Partitions that wait for a route.
    unrouted: Vec<Cursor>,
    /// By partition, from its first error until its next successful fetch.
    retries: BTreeMap<i32, Retry>,
    events: Vec<Event>,
    frame: Vec<u8>,
}

#[derive(Debug)]
struct Retry {
    first_attempt: Option<SendTime>,
    failed_at: Instant,
}

impl Receiver {
    pub fn connect(
        target: &Arc<Target>,
        topic: &TopicInfo,
        cursors: Vec<Cursor>,
        shape: FetchShape,
    ) -> Result<Self, String> {
        let partitions: Vec<i32> = cursors.iter().map(|cursor| cursor.partition).collect();
        let mut receiver = Self {
            router: Router::connect(target, topic, &partitions)?,
            shape,
            unrouted: cursors,
            retries: BTreeMap::new(),
            events: Vec::new(),
            frame: Vec::new(),
        };
        receiver.assign();
        Ok(receiver)
    }

    /// Whether a fetch is outstanding or waits for its retry.
    pub(crate) fn is_busy(&self) -> bool {
        !self.unrouted.is_empty() || self.router.connections().any(Fetcher::is_busy)
    }

    /// Starts a fetch on each idle lane. `counts` is the result of [`Load::next_request`]; if it is `None`, only
    /// retries are sent.
    pub fn send(&mut self, load: &Load, counts: Option<bool>) -> Result<(), String> {
        while let Some(failed_at) = self.oldest_failure()
            && self.router.recover(failed_at)?
        {
            self.assign();
        }
        for broker in 0..self.router.broker_count() {
            let is_retry = |cursor: &Cursor| self.retries.contains_key(&cursor.partition);
            let admit =
                |lane: &[Cursor]| counts.or_else(|| lane.iter().any(is_retry).then_some(true));
            if let Some(fetcher) = self.router.connection(broker)
                && let Err(error) = fetcher.send(&self.shape, admit)
            {
                self.disconnect(broker, &error, load)?;
                // The recursive call starts the recovery. It terminates because each call has one connection fewer.
                return self.send(load, counts);
            }
        }
        Ok(())
    }

    /// Returns the next response in which a partition succeeded, if one arrives. After retries, its `attempt` is the
    /// original one. `on_batch` gets each batch's partition, base offset and arrival time.
    pub(crate) fn receive(
        &mut self,
        load: &Load,
        timeout: Option<Duration>,
        on_batch: impl FnMut(i32, i64, Instant),
    ) -> Result<Option<Response>, String> {
        let Some((broker, readable)) = self.next_event(timeout)? else {
            return Ok(None);
        };
        let Some(fetcher) = self.router.connection(broker) else {
            return Ok(None);
        };
        let mut any_succeeded = false;
        let mut retried = Vec::new();
        let on_success = |partition| {
            any_succeeded = true;
            retried.extend(
                self.retries
                    .remove(&partition)
                    .and_then(|it| it.first_attempt),
            );
        };
        let received = readable
            .and_then(|()| fetcher.receive(&self.shape, &mut self.frame, on_batch, on_success));
        let mut response = match received {
            Ok(response) => response,
            Err(error) => return self.disconnect(broker, &error, load).map(|()| None),
        };
        load.note_throttle(response.fetched.throttle_ms);
        if let Some(refusal) = response.fetched.refusal {
            return Err(format!("cannot read `{}`: {refusal}", self.shape.topic));
        }
        for (cursor, code) in response.failed.drain(..) {
            let what = format!("cannot fetch partition {}", cursor.partition);
            self.router
                .suspend(cursor.partition, &ClientError::refused(what, code, None))?;
            self.retry(cursor, Some(response.attempt), load);
        }
        for first in retried.iter().filter(|first| first.counts) {
            response.attempt.due = response.attempt.due.min(first.due);
        }
        Ok(any_succeeded.then_some(response))
    }

    fn next_event(&mut self, timeout: Option<Duration>) -> Result<Option<Event>, String> {
        if self.events.is_empty() {
            let may_block = timeout.is_none() && self.unrouted.is_empty();
            if may_block && let Some(broker) = self.router.sole_busy_broker() {
                return Ok(Some((broker, Ok(()))));
            }
            self.router.wait(timeout, &mut self.events)?;
        }
        Ok(self.events.pop())
    }

    fn assign(&mut self) {
        for cursor in std::mem::take(&mut self.unrouted) {
            let route = self.router.route(cursor.partition);
            match route.and_then(|broker| self.router.connection(broker)) {
                Some(fetcher) => fetcher.assign(cursor, &self.shape),
                None => self.unrouted.push(cursor),
            }
        }
    }

    fn oldest_failure(&self) -> Option<Instant> {
        let failed_at = |cursor: &Cursor| Some(self.retries.get(&cursor.partition)?.failed_at);
        self.unrouted.iter().filter_map(failed_at).min()
    }

    fn disconnect(
        &mut self,
        broker: usize,
        error: &ClientError,
        load: &Load,
    ) -> Result<(), String> {
        self.events.retain(|(other, _)| *other != broker);
        if let Some(fetcher) = self.router.disconnect(broker, error)? {
            load.add_lost_connection();
            for (cursor, attempt) in fetcher.into_cursors() {
                self.retry(cursor, attempt, load);
            }
        }
        Ok(())
    }

    fn retry(&mut self, cursor: Cursor, attempt: Option<SendTime>, load: &Load) {
        load.add_retries(attempt.is_some().into());
        self.retries.entry(cursor.partition).or_insert(Retry {
            first_attempt: attempt,
            failed_at: Instant::now(),
        });
        self.unrouted.push(cursor);
    }
}

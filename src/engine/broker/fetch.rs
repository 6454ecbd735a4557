//! Fetch: partitions are read on their owner cores, and the response is assembled from extents.
//!
//! ```text
//!   session --> resolution --> due partitions --> reading --> response
//!                                    ^-- a change --- wait --'
//! ```
//! A fetch visits only the *due* partitions: those that have changed or on which the consumer is behind. If it has less
//! than `min_bytes`, it waits without holding records until an owner reports a change or `max_wait_ms` expires.
//!
//! While memory is short, a fetch that waits for `min_bytes` responds early if its connection holds over 32 KiB of
//! other responses.
//!
//! Beyond its records, a fetch reads index pages, batch headers, and partial sectors or pages. That is about 0.6 KiB
//! per partition with 512-byte sectors, 3 KiB if spliced, and a sector per backlog run.

pub mod fetch_session;
mod loads;
mod next_response;
mod part;
mod range_check;
mod reading;
pub(crate) mod replica_selector;
pub(super) mod resolution;
mod response;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_lite::future::or;
use futures_util::FutureExt;

use super::Broker;
use super::authorization::records::Fetcher;
use super::context::RequestContext;
use super::cut_off::refuse_cut_off;
use super::dispatch::BrokerOutcome;
use super::errors::ResponseError;
use crate::net::unsent::RecordMemory;
use crate::net::{Outcome, ReplyCharge};
use crate::partition::consumers::subscriptions::Slot;
use crate::partition::state::Isolation;
use fetch_session::sessionless::SessionlessCache;
use fetch_session::{
    FetchPartition, FetchRequestView, ForgottenPartition, OpenFetch, Session, SessionError,
};
pub(super) use part::Part;
use resolution::Access;
use ringmain_base::limits::FETCH_RESPONSE_BYTES_MAX;
use ringmain_base::{TimestampMs, TopicId};
use ringmain_cluster::MetadataImage;
use ringmain_io::local::Notified;
use ringmain_protocol::fetch::{FetchRequest, ForgottenTopic, TopicRef};
use ringmain_protocol::frame::RequestHeader;

const READ_COMMITTED: i8 = 1;
/// The replica id of tools that compare replicas, such as `kafka-replica-verification`. They are authorized as
/// consumers.
pub(super) const DEBUGGING_REPLICA_ID: i32 = -2;

/// A request in progress.
struct Fetch {
    broker: Rc<Broker>,
    open: OpenFetch,
    access: Access,
    bytes_min: u64,
    bytes_max: usize,
    deadline: Instant,
    /// Ends the fetch's waits before their deadlines.
    interrupted: Notified,
    memory_deadline: Cell<Option<Instant>>,
    /// The memory needed by a first batch that did not fit.
    needed_bytes: usize,
    /// The bytes available in each partition, valid until the partition changes.
    measured: BTreeMap<Slot, u64>,
    /// Failed partitions are not read again while the fetch waits, because a commit does not fix their error.
    failed: BTreeMap<Slot, ResponseError>,
}

/// Returns the limit on record bytes for a request with `max_bytes`. The first batch may exceed it. A fetch gets less
/// while memory is short.
pub(crate) fn bytes_max(broker: &Broker, caller: &RequestContext, max_bytes: i32) -> usize {
    let quota = caller.meter.as_ref().map(|it| it.fetch_bytes_max());
    usize::try_from(max_bytes)
        .unwrap_or(0)
        .min(broker.config().fetch_max_bytes)
        .min(FETCH_RESPONSE_BYTES_MAX)
        .min(quota.unwrap_or(usize::MAX))
}

/// Advances the session and authorizes the caller immediately. The returned future reads, waits and responds.
pub fn start(
    broker: Rc<Broker>,
    caller: RequestContext,
    header: RequestHeader,
    request: FetchRequest,
    bytes_max: usize,
    charge: Rc<ReplyCharge>,
) -> impl Future<Output = BrokerOutcome> {
    let version = header.api_version;
    let begun = Fetch::begin(broker, &caller, version, request, bytes_max, &charge);
    async move {
        let outcome = match begun {
            Ok(fetch) => fetch.run(&caller, &header, &charge).await,
            Err(error) => Err(error),
        };
        outcome.unwrap_or_else(|error| response::refused(&header, error, charge.trace()))
    }
}

impl Fetch {
    fn begin(
        broker: Rc<Broker>,
        caller: &RequestContext,
        version: i16,
        request: FetchRequest,
        bytes_max: usize,
        charge: &ReplyCharge,
    ) -> Result<Self, SessionError> {
        let max_wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
        charge.trace().allow_wait(max_wait);
        let bytes_min = u64::try_from(request.min_bytes).unwrap_or(0);
        let (image, now) = (broker.image(), Instant::now());
        let rack = replica_selector::client_rack(&request, version);
        let is_debugging = request.replica_id == DEBUGGING_REPLICA_ID;
        let needs_leader = rack.is_none() && !is_debugging && image.brokers().len() > 1;
        let access = Access {
            fetcher: Fetcher::of(caller, &request),
            isolation: match request.isolation_level {
                READ_COMMITTED => Isolation::Committed,
                _ => Isolation::HighWatermark,
            },
            is_debugging,
            required_leader: needs_leader.then(|| broker.node_id()),
            nearby: replica_selector::nearby_brokers(&broker, rack.unwrap_or_default()),
            has_quorum: caller.redirection.is_none(),
        };
        let view = session_view(&image, request, version, access.fetcher);
        let mut sessions = broker.fetch_sessions.borrow_mut();
        sessions.set_cores(broker.shard.connection_cores());
        let kept = || SessionlessCache::take(charge.usage());
        let mut open = sessions.open(view, kept, TimestampMs::now())?;
        resolution::resolve(
            sessions.session_of(&mut open)?,
            &image,
            &broker.shard.view().recent_changes(),
            caller,
            &access,
            now,
        );
        drop(sessions);
        Ok(Self {
            broker,
            open,
            access,
            bytes_min: bytes_min.min(bytes_max as u64),
            bytes_max,
            deadline: now + max_wait,
            interrupted: charge.interrupted(),
            memory_deadline: Cell::new(None),
            needed_bytes: 0,
            measured: BTreeMap::new(),
            failed: BTreeMap::new(),
        })
    }

    async fn run(
        mut self,
        caller: &RequestContext,
        header: &RequestHeader,
        charge: &ReplyCharge,
    ) -> Result<BrokerOutcome, SessionError> {
        let (mut parts, mut memory) = self.find_records().await?;
        if let Some(redirection) = &caller.redirection
            && !self.access.is_debugging
        {
            refuse_cut_off(&self.broker, &mut redirection.borrow_mut(), &mut parts);
        }
        if let Some(meter) = &caller.meter
            && !meter.admit_fetched(parts.iter().map(Part::bytes).sum())
        {
            parts.iter_mut().for_each(Part::drop_records);
            memory = None;
        }
        let next = self.next_extents(&parts, charge).await;
        let mut outcome = self.respond(header, parts, charge)?;
        if let Outcome::Reply(reply) = &mut outcome {
            reply.next = next;
        }
        charge.hold_records(memory);
        Ok(outcome)
    }

    /// Reads and waits until there are enough bytes, the client has something to act on, or the deadline passes.
    async fn find_records(&mut self) -> Result<(Vec<Part>, Option<RecordMemory>), SessionError> {
        let mut parts = self.due_parts()?;
        if !self.access.nearby.is_empty() {
            Box::pin(replica_selector::select(
                &self.broker,
                &self.access,
                &mut parts,
            ))
            .await;
        }
        // A consumer that is behind usually has enough bytes, so skip measuring.
        let mut reads_at_once = parts.iter().any(Part::has_more);
        let mut may_extend_wait = true;
        loop {
            if std::mem::take(&mut reads_at_once)
                || self.bytes_min <= 1
                || self.is_over(&parts)?
                || self.measure(&mut parts).await?
                || self.is_over(&parts)?
            {
                let memory = self.read(&mut parts).await?;
                let bytes: u64 = parts.iter().map(Part::bytes).sum();
                let is_loading = parts.iter().filter_map(Part::read).any(|it| it.is_loading);
                // Records of any partition end this wait for the object store.
                if std::mem::take(&mut may_extend_wait) && bytes == 0 && is_loading {
                    let wait = self.broker.config().tier.fetch_wait;
                    self.deadline = self.deadline.max(Instant::now() + wait);
                    self.bytes_min = self.bytes_min.max(1);
                }
                // If the limits left records out, respond now so that the client can fetch the rest immediately.
                let is_cut = (bytes > 0 || memory.is_none()) && parts.iter().any(Part::has_more);
                if bytes >= self.bytes_min || is_cut || self.is_over(&parts)? {
                    return Ok((parts, memory));
                }
                self.remember_sizes(&mut parts);
            }
            if !self.wait().await? && self.measured.is_empty() {
                return Ok((parts, None));
            }
            parts = self.due_parts()?;
        }
    }

    fn is_over(&mut self, parts: &[Part]) -> Result<bool, SessionError> {
        Ok(self.with_session(|it| it.len() == 0)?
            || parts.iter().any(Part::ends_wait)
            || self.interrupted.is_notified()
            || Instant::now() >= self.deadline)
    }

    /// Returns the due partitions in fetch order.
    fn due_parts(&mut self) -> Result<Vec<Part>, SessionError> {
        let mut sessions = self.broker.fetch_sessions.borrow_mut();
        let session = sessions.session_of(&mut self.open)?;
        session.watch.take_changes(|slot| {
            self.measured.remove(&slot);
        });
        let part = |slot| {
            let mut part = Part::of(session, slot, self.access.isolation);
            if let Some(error) = self.failed.get(&slot) {
                part.found = Some(Err(*error));
            }
            part
        };
        let mut parts: Vec<Part> = session.watch.due().map(part).collect();
        parts.sort_unstable_by_key(|it| session.partitions[it.slot].order);
        Ok(parts)
    }

    /// Returns false if the deadline passes first.
    async fn wait(&mut self) -> Result<bool, SessionError> {
        let subscriber = self.with_session(|it| it.watch.subscriber().clone())?;
        let left = self.deadline.saturating_duration_since(Instant::now());
        let key_of = |slot| {
            let mut sessions = self.broker.fetch_sessions.borrow_mut();
            let session = sessions.session_of(&mut self.open).ok()?;
            Some(session.partitions.get(slot)?.target.ok()?.key)
        };
        let shard = &self.broker.shard;
        let changed = async {
            shard
                .wait_for_changes(&subscriber, left, key_of)
                .await
                .is_ok()
        };
        let interrupted = (&mut self.interrupted).map(|()| false);
        Ok(or(changed, interrupted).await)
    }

    /// Fails once the session has ended, or a later request has taken it over.
    fn with_session<T>(&mut self, work: impl FnOnce(&mut Session) -> T) -> Result<T, SessionError> {
        let mut sessions = self.broker.fetch_sessions.borrow_mut();
        sessions.session_of(&mut self.open).map(work)
    }
}

fn session_view(
    image: &MetadataImage,
    request: FetchRequest,
    version: i16,
    fetcher: Fetcher,
) -> FetchRequestView {
    // Names are copied: each partition clones its topic's, and all cores share the reference counts of the image's.
    let naming = |topic: &TopicRef| match topic {
        TopicRef::Name(name) => (Some(Arc::<str>::from(name.as_str())), TopicId::ZERO),
        TopicRef::Id(id) => (image.topic_by_id(*id).map(|it| Arc::from(&*it.name)), *id),
    };
    let mut partitions = Vec::new();
    for topic in request.topics {
        let (name, topic_id) = naming(&topic.topic);
        partitions.extend(
            topic
                .partitions
                .into_iter()
                .map(|partition| FetchPartition {
                    topic: name.clone(),
                    topic_id,
                    partition: partition.partition,
                    fetch_offset: partition.fetch_offset,
                    max_bytes: partition.max_bytes,
                    current_leader_epoch: partition.current_leader_epoch,
                    log_start_offset: partition.log_start_offset,
                    last_fetched_epoch: partition.last_fetched_epoch,
                }),
        );
    }
    let forget = |topic: ForgottenTopic| {
        let (name, topic_id) = naming(&topic.topic);
        topic
            .partitions
            .into_iter()
            .map(move |partition| ForgottenPartition {
                topic: name.clone(),
                topic_id,
                partition,
            })
    };
    FetchRequestView {
        version,
        session_id: request.session_id,
        session_epoch: request.session_epoch,
        from_follower: fetcher == Fetcher::Replica,
        partitions,
        forgotten: request.forgotten.into_iter().flat_map(forget).collect(),
    }
}

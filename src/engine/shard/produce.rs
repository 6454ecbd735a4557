//! A Produce request between the connection's core and the owners of its partitions.
//!
//! ```text
//!   Producing --Part--> owner: append, wait for the commit --Part--> results, and a wakeup of the connection
//! ```
//!
//! A request has no task, and its memory is reused. One task on each core waits for the commits of all parts.

pub(crate) mod appends;
pub(crate) mod commits;
pub mod pending_verifications;
pub(crate) mod schema_checks;

use std::cell::{OnceCell, Ref, RefCell};
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use slab::Slab;

use super::base::Base;
use super::calls::Lane;
use super::coordinators::Coordinators;
use super::mailbox::{Job, Mailbox, Message};
use super::messages::ProduceItem;
use super::metadata_view::MetadataView;
use super::registry_link::RegistryLink;
use super::replication::Peers;
use crate::partition::admission::FirstBatch;
use crate::partition::replica::commit::AppendFailure;
use crate::partition::replica::flush_times::FlushTime;
use crate::partition::{PartitionError, Produced, flaw};
use crate::replica_manager::{ReplicaManager, Store};
use appends::{AppendQueues, Appended, Appending};
use pending_verifications::PendingVerifications;
use ringmain_base::free_list::{FreeList, capacity_bytes};
use ringmain_base::{PartitionKey, ShardId, TimestampMs};
use ringmain_coordinator::Text;
use ringmain_io::executor;
use ringmain_io::future_set::FutureSet;
use ringmain_io::local::Permit;
use ringmain_observability::ShardMetrics;
use ringmain_observability::request_trace::{AppendTimes, now_ns};
use schema_checks::AllowedIds;

pub(crate) type ProduceResult = Result<Produced, AppendFailure>;

/// Returns the result for a batch whose owner has stopped without a reply.
fn unknown_outcome() -> ProduceResult {
    Err(AppendFailure::MayBeStored(PartitionError::Stopping.into()))
}

/// What the batches of a request share.
#[derive(Clone, Default)]
pub struct Produce {
    pub transactional_id: Option<Text>,
    pub deadline: Duration,
    /// Earlier batches of these producers, which were refused because this node did not know their partition yet.
    pub refused: Vec<FirstBatch>,
}

/// One owner's batches of a request. It is sent back with their results.
#[derive(Default)]
struct Part {
    call: Produce,
    /// The caller's core, and the key in its [`Produces::awaited`].
    caller: (u16, usize),
    items: Vec<ProduceItem>,
    /// Each batch's partition, and its index in the request.
    keys: Vec<(PartitionKey, usize)>,
    results: Vec<ProduceResult>,
    /// Set if a batch has reached its log.
    times: Option<AppendTimes>,
}

/// A part whose batches are in their logs or queues.
struct Started {
    part: Box<Part>,
    appending: Appending,
    requires_all: bool,
    at_ns: u64,
}

/// A request on its connection's core.
#[derive(Default)]
pub(crate) struct RequestState {
    items: Vec<ProduceItem>,
    /// By owner, until they are sent.
    parts: Vec<(ShardId, Box<Part>)>,
    awaited_parts: usize,
    /// The frame's memory permits. Held until all batches are committed, even with acks=0 or after the connection has
    /// closed.
    memory: Vec<Permit>,
    waker: Option<Waker>,
    /// In the order of the batches.
    pub results: Vec<ProduceResult>,
    /// From the core that finished last.
    pub times: Option<AppendTimes>,
}

type Request = Rc<RefCell<RequestState>>;

/// The produced batches of one core, from their request to their commit.
pub struct ProducePath {
    /// For tasks that need not keep it alive.
    this: Weak<Self>,
    mailbox: Rc<Mailbox>,
    view: Rc<MetadataView>,
    peers: Rc<Peers>,
    coordinators: Rc<Coordinators>,
    replicas: ReplicaManager,
    metrics: Arc<ShardMetrics>,
    registry: OnceCell<Arc<RegistryLink>>,
    allowed_ids: AllowedIds,
    pending_verifications: PendingVerifications,
    append_queues: AppendQueues,
    produces: Produces,
}

/// The Produce requests of one core, as a caller and as an owner.
#[derive(Default)]
struct Produces {
    /// One for each part, with the permit of its call.
    awaited: RefCell<Slab<(Request, Option<Permit>)>>,
    /// The parts queued for [`await_commits`], and that task's waker.
    started: RefCell<(Vec<Started>, Option<Waker>)>,
    task: OnceCell<executor::Task<()>>,
    spare_requests: FreeList<Request>,
    spare_parts: FreeList<Box<Part>>,
    pub spare_batches: FreeList<Vec<Appended>>,
    pub spare_flush_times: FreeList<FlushTime>,
}

/// A request in progress. Dropping it cancels no append.
pub(crate) struct Producing {
    path: Rc<ProducePath>,
    request: Request,
    /// This core's part, if only the response depends on its commit.
    own: Option<Started>,
}

impl Producing {
    pub fn new(path: Rc<ProducePath>) -> Self {
        Self {
            request: path.produces.spare_requests.take(),
            path,
            own: None,
        }
    }

    pub fn push(&self, item: ProduceItem) {
        self.request.borrow_mut().items.push(item);
    }

    pub fn items(&self) -> Ref<'_, [ProduceItem]> {
        Ref::map(self.request.borrow(), |it| &it.items[..])
    }

    /// Resolves when each batch is in its owner's log or mailbox, so that two requests keep their order in each partition.
    pub async fn start(&mut self, call: Produce, memory: Vec<Permit>) {
        let (path, mailbox) = (&self.path, &self.path.mailbox);
        let _sending = mailbox
            .routes()
            .send(|moving| self.items().iter().any(|it| it.key == moving))
            .await;
        let holds_memory = !memory.is_empty();
        self.split(&call, memory);
        let next = || self.request.borrow_mut().parts.pop();
        while let Some((owner, mut part)) = next() {
            let is_own = owner == path.mailbox.id();
            if is_own && !holds_memory {
                self.own = Some(path.start_part(part));
                continue;
            }
            let permit = match is_own {
                true => None,
                false => Some(mailbox.calls.permit(owner, Lane::Client).await),
            };
            let id = path
                .produces
                .awaited
                .borrow_mut()
                .insert((Rc::clone(&self.request), permit));
            part.caller = (path.mailbox.id().0, id);
            if is_own {
                path.take_part(part);
            } else if mailbox.address(owner).send(Job::Message(part)).is_err() {
                path.take_results(Box::new(Part {
                    caller: (path.mailbox.id().0, id),
                    ..Part::default()
                }));
            }
        }
    }

    fn split(&self, call: &Produce, memory: Vec<Permit>) {
        let (path, request) = (&self.path, &mut *self.request.borrow_mut());
        for (place, item) in request.items.drain(..).enumerate() {
            let owner = path.mailbox.owner_of(item.key);
            let at = request
                .parts
                .iter()
                .position(|it| it.0 == owner)
                .unwrap_or_else(|| {
                    let mut part = path.produces.spare_parts.take();
                    part.call = call.clone();
                    request.parts.push((owner, part));
                    request.parts.len() - 1
                });
            let part = &mut request.parts[at].1;
            part.keys.push((item.key, place));
            part.items.push(item);
            // A placeholder, until the owner's reply replaces it.
            request.results.push(unknown_outcome());
        }
        // This core's part is processed last, so that the other cores work meanwhile.
        if let Some(own) = request
            .parts
            .iter()
            .position(|it| it.0 == path.mailbox.id())
        {
            request.parts.swap(0, own);
        }
        request.awaited_parts = request.parts.len();
        if request.awaited_parts > 0 {
            request.memory = memory;
        }
    }

    /// Resolves when all batches are acknowledged or refused.
    pub async fn finished(&mut self) -> Ref<'_, RequestState> {
        if let Some(own) = self.own.take() {
            let part = own.committed(Rc::clone(&self.path)).await;
            self.path.produces.complete(&self.request, part);
        }
        poll_fn(|context| {
            let mut request = self.request.borrow_mut();
            if request.awaited_parts == 0 {
                return Poll::Ready(());
            }
            request.waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
        self.request.borrow()
    }
}

impl Drop for Producing {
    fn drop(&mut self) {
        let mut request = self.request.borrow_mut();
        request.waker = None;
        if request.awaited_parts == 0 && request.items.is_empty() {
            request.results.clear();
            request.times = None;
            let bytes = size_of::<RequestState>()
                + capacity_bytes(&request.items)
                + capacity_bytes(&request.parts)
                + capacity_bytes(&request.results);
            self.path
                .produces
                .spare_requests
                .put(Rc::clone(&self.request), bytes);
        }
    }
}

impl Produces {
    fn complete(&self, request: &Request, mut part: Box<Part>) {
        let mut request = request.borrow_mut();
        for ((_, place), result) in part.keys.drain(..).zip(part.results.drain(..)) {
            request.results[place] = result;
        }
        request.times = request
            .times
            .into_iter()
            .chain(part.times.take())
            .max_by_key(|it| it.ended_ns);
        let bytes = size_of::<Part>()
            + capacity_bytes(&part.items)
            + capacity_bytes(&part.keys)
            + capacity_bytes(&part.results);
        self.spare_parts.put(part, bytes);
        request.awaited_parts -= 1;
        if request.awaited_parts == 0 {
            request.memory = Vec::new();
            request.waker.take().into_iter().for_each(Waker::wake);
        }
    }
}

/// A call of [`Lane::Client`] or its reply. They are too frequent for the allocations of a general call.
impl Message for Part {
    fn deliver(self: Box<Self>, mailbox: &Mailbox) {
        mailbox.with_part(
            |path: &Rc<ProducePath>| match ShardId(self.caller.0) == mailbox.id() {
                true => path.take_results(self),
                false => path.take_part(self),
            },
        );
    }
}

impl ProducePath {
    pub(super) fn new(base: &Base, peers: &Rc<Peers>, coordinators: &Rc<Coordinators>) -> Rc<Self> {
        let Base {
            mailbox,
            view,
            replicas,
            metrics,
            ..
        } = base.clone();
        Rc::new_cyclic(|this| Self {
            this: this.clone(),
            append_queues: AppendQueues::new(replicas.budgets().queued_batches),
            mailbox,
            view,
            peers: Rc::clone(peers),
            coordinators: Rc::clone(coordinators),
            replicas,
            metrics,
            registry: OnceCell::new(),
            allowed_ids: AllowedIds::default(),
            pending_verifications: PendingVerifications::default(),
            produces: Produces::default(),
        })
    }

    /// `None` on a node that runs no schema registry.
    pub(crate) fn registry(&self) -> Option<&RegistryLink> {
        self.registry.get().map(Arc::as_ref)
    }

    pub(super) fn set_registry(&self, registry: Arc<RegistryLink>) {
        self.registry.get_or_init(|| registry);
    }

    pub(super) fn queues(&self) -> &AppendQueues {
        &self.append_queues
    }

    /// Resolves when no batch for the partition waits for its transaction coordinator.
    pub(super) async fn verifications_ended(&self, key: PartitionKey) {
        while self.pending_verifications.is_expected(key) {
            self.pending_verifications.settled.notified().await;
        }
    }

    /// Resolves when no batch for the partition waits for a worker thread.
    pub(super) async fn validations_ended(&self, key: PartitionKey) {
        while self.append_queues.is_busy(key) {
            self.append_queues.drained.notified().await;
        }
    }

    /// Appends a part's batches, and sends it back when they are committed.
    fn take_part(&self, part: Box<Part>) {
        let (produces, started) = (&self.produces, self.start_part(part));
        produces
            .task
            .get_or_init(|| executor::spawn_local(await_commits(self.this.clone())));
        let (all, waker) = &mut *produces.started.borrow_mut();
        all.push(started);
        waker.take().into_iter().for_each(Waker::wake);
    }

    fn take_results(&self, part: Box<Part>) {
        let awaited = self.produces.awaited.borrow_mut().try_remove(part.caller.1);
        if let Some((request, _permit)) = awaited {
            self.produces.complete(&request, part);
        }
    }

    fn start_part(&self, mut part: Box<Part>) -> Started {
        let at_ns = now_ns();
        for first in std::mem::take(&mut part.call.refused) {
            if self.mailbox.owner_of(first.key) == self.mailbox.id() {
                self.replicas
                    .admission()
                    .refused_early(first, TimestampMs::now());
                self.replicas.reach("early batch");
            }
        }
        let requires_all = part.items.iter().any(|item| item.requires_all);
        let appending = match part.call.transactional_id.take() {
            None => self.append_all(part.items.drain(..).map(Ok)),
            Some(id) => self.append_transactional(id, &mut part.items),
        };
        Started {
            part,
            appending,
            requires_all,
            at_ns,
        }
    }
}

impl Started {
    /// Returns the part with its results.
    async fn committed(self, path: Rc<ProducePath>) -> Box<Part> {
        let (mut part, mut batches) = (
            self.part,
            self.appending.appended().await.unwrap_or_default(),
        );
        for batch in &batches {
            let result = match batch {
                Err(error) => Err(AppendFailure::NotStored(error.clone())),
                Ok(batch) => {
                    let (end, leader_epoch) =
                        (batch.produced.last_offset.next(), batch.leader_epoch);
                    let wait = batch.commit_wait(part.call.deadline);
                    let waited = match self.requires_all && !flaw!(AckBeforeCommit) {
                        true => path.peers.wait_for_commit(&batch.partition, wait).await,
                        false => batch
                            .partition
                            .wait_durable(end, leader_epoch)
                            .await
                            .map_err(Into::into),
                    };
                    (waited.map(|()| batch.produced)).map_err(AppendFailure::MayBeStored)
                }
            };
            part.results.push(result);
        }
        part.results.resize_with(part.keys.len(), unknown_outcome);
        let (has_appended, mut flushed_ns) = (batches.iter().any(Result::is_ok), 0);
        for time in batches.drain(..).filter_map(|it| it.ok()?.flushed_ns) {
            flushed_ns = flushed_ns.max(time.take());
            if Rc::strong_count(&time) == 1 {
                path.produces
                    .spare_flush_times
                    .put(time, size_of::<[u64; 3]>());
            }
        }
        let bytes = capacity_bytes(&batches);
        path.produces.spare_batches.put(batches, bytes);
        let replication_ns =
            (self.requires_all && flushed_ns > 0).then(|| now_ns().saturating_sub(flushed_ns));
        // Delaying the response applies back-pressure: the producer can send no more than its part of the request
        // budget. With several disks, a slow disk delays only the requests that write to it.
        let is_used = |store: &Store| part.keys.iter().any(|it| store.logs.get(it.0).is_some());
        path.replicas.wait_for_capacity(is_used).await;
        part.times = has_appended.then(|| AppendTimes {
            started_ns: self.at_ns,
            ended_ns: now_ns(),
            replication_ns,
        });
        part
    }
}

/// Sends each part back when its batches are committed.
async fn await_commits(path: Weak<ProducePath>) {
    let mut waiting = FutureSet::new();
    poll_fn(|context| {
        let Some(path) = path.upgrade() else {
            return Poll::Ready(());
        };
        {
            let (started, waker) = &mut *path.produces.started.borrow_mut();
            started
                .drain(..)
                .for_each(|it| waiting.push(it.committed(Rc::clone(&path))));
            waker.get_or_insert_with(|| context.waker().clone());
        }
        waiting.poll(context, |part: Box<Part>| match ShardId(part.caller.0) {
            caller if caller == path.mailbox.id() => path.take_results(part),
            // A caller that has stopped needs no reply.
            caller => _ = path.mailbox.address(caller).send(Job::Message(part)),
        });
        Poll::Pending
    })
    .await;
}

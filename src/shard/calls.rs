//! Typed calls between shards: the type of a call fixes its reply.
//!
//! A caller holds one of [`CALLS_IN_FLIGHT_MAX`] permits of the call's [`Lane`] until the reply, which bounds the
//! callee's queue. Each lane has its own, since produces wait for the fetches of followers.

use std::any::Any;
use std::cell::RefCell;
use std::pin::Pin;
use std::rc::{Rc, Weak};

use slab::Slab;

use super::core::Shard;
use super::mailbox::Stopping;
use super::messages::PartitionKey;
use crate::base::ShardId;
use crate::base::limits::CALLS_IN_FLIGHT_MAX;
use crate::io::executor;
use crate::io::local::{OneshotSender, Permit, Semaphore, oneshot};
use crate::io::ring::across_threads;

/// Runs on the shard that it is sent to.
pub(super) type Job = Box<dyn FnOnce(&Rc<Shard>) + Send>;
pub(crate) type Replies<T> = Pin<Box<dyn Future<Output = Vec<T>>>>;

/// A call may wait only for calls of later lanes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Lane {
    Client,
    Marker,
    Commit,
    Read,
    Replication,
}

const LANE_COUNT: usize = Lane::Replication as usize + 1;

/// Work for the owners of some partitions.
pub(crate) trait PartitionCall: Clone + Send + 'static {
    const LANE: Lane;
    type Item: Send + 'static;
    type Reply: Send + 'static;

    fn key(item: &Self::Item) -> PartitionKey;

    /// Does what must happen in the order of the calls. The future yields one reply for each item.
    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply>;

    /// The reply if the owner has stopped.
    fn stopping() -> Self::Reply;
}

struct Waiting {
    reply: OneshotSender<Box<dyn Any + Send>>,
    _permit: Permit,
}

/// One shard's calls, in both directions.
pub(super) struct Calls {
    /// By callee.
    permits: Vec<[Semaphore; LANE_COUNT]>,
    waiting: RefCell<Slab<Waiting>>,
    /// Gone once the shard stops.
    jobs: RefCell<Option<(flume::Receiver<Job>, executor::Task<()>)>>,
}

impl Calls {
    pub fn new(shard_count: u16) -> Self {
        let lanes = |_| std::array::from_fn(|_| Semaphore::new(CALLS_IN_FLIGHT_MAX));
        Self {
            permits: (0..shard_count).map(lanes).collect(),
            waiting: RefCell::default(),
            jobs: RefCell::default(),
        }
    }
}

impl Shard {
    /// Sends the items to their owners. Resolves when all calls are started or queued, so that two requests keep their
    /// order in each partition. The future returned yields the replies in the order of the items.
    pub(crate) async fn fan_out<C: PartitionCall>(
        self: &Rc<Self>,
        call: C,
        items: Vec<C::Item>,
    ) -> Replies<C::Reply> {
        let _sending = self
            .router()
            .routes()
            .send(|moving| items.iter().any(|item| C::key(item) == moving))
            .await;
        let mut owners = items.iter().map(|item| self.owner_of(C::key(item)));
        let Some(first) = owners.next() else {
            return Box::pin(async { Vec::new() });
        };
        if owners.all(|owner| owner == first) {
            return self.call_owner(first, call, items).await;
        }
        let owners: Vec<ShardId> = items
            .iter()
            .map(|item| self.owner_of(C::key(item)))
            .collect();
        let mut groups: Vec<Vec<C::Item>> = (0..self.shard_count()).map(|_| Vec::new()).collect();
        for (item, owner) in items.into_iter().zip(&owners) {
            groups[usize::from(owner.0)].push(item);
        }
        let mut started = Vec::with_capacity(groups.len());
        for (items, owner) in groups.into_iter().zip(0..) {
            started.push(match items.is_empty() {
                true => None,
                false => Some(self.call_owner(ShardId(owner), call.clone(), items).await),
            });
        }
        Box::pin(async move {
            let mut replies = Vec::with_capacity(started.len());
            for call in started {
                replies.push(match call {
                    Some(call) => call.await.into_iter(),
                    None => Vec::new().into_iter(),
                });
            }
            owners
                .iter()
                .map(|owner| {
                    replies[usize::from(owner.0)]
                        .next()
                        .unwrap_or_else(C::stopping)
                })
                .collect()
        })
    }

    /// [`Shard::fan_out`] of one item, to its reply.
    pub(crate) async fn call_one<C: PartitionCall>(
        self: &Rc<Self>,
        call: C,
        item: C::Item,
    ) -> C::Reply {
        self.fan_out(call, vec![item])
            .await
            .await
            .pop()
            .unwrap_or_else(C::stopping)
    }

    async fn call_owner<C: PartitionCall>(
        self: &Rc<Self>,
        owner: ShardId,
        call: C,
        items: Vec<C::Item>,
    ) -> Replies<C::Reply> {
        if owner == self.id() {
            return call.start(self, items);
        }
        let calls = self.calls();
        let permit = calls.permits[usize::from(owner.0)][C::LANE as usize]
            .acquire(1)
            .await;
        let (reply, receiver) = oneshot();
        let id = calls.waiting.borrow_mut().insert(Waiting {
            reply,
            _permit: permit,
        });
        let (caller, count) = (self.id(), items.len());
        let job = move |shard: &Rc<Shard>| {
            let (replies, shard) = (call.start(shard, items), Rc::clone(shard));
            executor::spawn_local(async move {
                let replies = replies.await;
                // A caller that has stopped needs no reply.
                let _ = shard.run_on(caller, move |caller| caller.complete(id, Box::new(replies)));
            })
            .detach();
        };
        if self.run_on(owner, job).is_err() {
            drop(calls.waiting.borrow_mut().remove(id));
        }
        Box::pin(async move {
            match receiver
                .await
                .ok()
                .and_then(|replies| replies.downcast().ok())
            {
                Some(replies) => *replies,
                None => (0..count).map(|_| C::stopping()).collect(),
            }
        })
    }

    fn complete(&self, id: usize, replies: Box<dyn Any + Send>) {
        let waiting = self.calls().waiting.borrow_mut().try_remove(id);
        if let Some(waiting) = waiting {
            // The connection may have gone.
            let _ = waiting.reply.send(replies);
        }
    }

    /// Queues a job. The caller bounds their number.
    pub(super) fn run_on(
        &self,
        shard: ShardId,
        job: impl FnOnce(&Rc<Shard>) + Send + 'static,
    ) -> Result<(), Stopping> {
        self.router().address(shard).send_job(Box::new(job))
    }

    pub(super) fn start_jobs(&self) {
        if let Some(jobs) = self.router().address(self.id()).take_jobs() {
            let task = executor::spawn_local(run_jobs(self.weak(), jobs.clone()));
            *self.calls().jobs.borrow_mut() = Some((jobs, task));
        }
    }

    /// Starts the jobs that are queued, so that a message in the other mailbox does not overtake them.
    pub(super) fn drain_jobs(self: &Rc<Self>) {
        let queued: Vec<Job> = self
            .calls()
            .jobs
            .borrow()
            .iter()
            .flat_map(|(jobs, _)| jobs.drain())
            .collect();
        queued.into_iter().for_each(|job| job(self));
    }

    pub(super) async fn stop_jobs(&self) {
        if let Some((jobs, task)) = self.calls().jobs.take() {
            task.cancel().await;
            jobs.drain().for_each(drop);
        }
    }
}

async fn run_jobs(shard: Weak<Shard>, jobs: flume::Receiver<Job>) {
    while let Ok(job) = across_threads(jobs.recv_async()).await
        && let Some(shard) = shard.upgrade()
    {
        job(&shard);
        executor::yield_if_needed().await;
        while let Ok(job) = jobs.try_recv() {
            job(&shard);
            executor::yield_if_needed().await;
        }
    }
}

//! Calls between shards. A call's type determines its reply type. Calls and replies share one queue per shard.
//!
//! A caller holds one of [`CALLS_IN_FLIGHT_MAX`] permits of the call's [`Lane`] until the reply. That bounds the
//! callee's queue, so a busy callee makes its callers wait, and sending a reply never waits. Each lane has its own
//! permits, so calls that wait for other calls cannot starve them.
//!
//! Types are erased in [`Callee::call`], so that the rest is compiled once.
//!
//! **Invariant:** a call waits only for calls of later lanes, as a produce does for followers, so shards cannot
//! deadlock.

use std::any::Any;
use std::cell::RefCell;
use std::future::ready;
use std::pin::Pin;
use std::rc::Rc;

use slab::Slab;

use super::mailbox::{Job, Mailbox, Stopping, Work};
use super::messages::PartitionKey;
use ringmain_base::ShardId;
use ringmain_base::limits::CALLS_IN_FLIGHT_MAX;
use ringmain_io::executor;
use ringmain_io::local::{Acquire, OneshotReceiver, OneshotSender, Permit, Semaphore, oneshot};

/// The future of a call that has been started or queued.
pub(crate) type Pending<T> = Pin<Box<dyn Future<Output = T>>>;
pub(crate) type Replies<T> = Pending<Vec<T>>;

pub(super) type AnyReply = Box<dyn Any + Send>;

/// A call may wait only for calls of later lanes.
#[derive(Debug, Clone, Copy)]
pub enum Lane {
    Client,
    /// Requests to coordinators and about offsets, which must not queue behind produces.
    Request,
    /// Waits for the object store.
    Tier,
    /// Adds partitions to a transaction, or verifies them, which a produce may wait for.
    Verification,
    Marker,
    Commit,
    Read,
    Replication,
}

const LANE_COUNT: usize = Lane::Replication as usize + 1;

/// Work for the owners of some partitions.
pub(crate) trait PartitionCall: Clone + Send + 'static {
    const LANE: Lane;
    /// The part of the owner's shard that does the work.
    type Receiver: 'static;
    type Item: Send + 'static;
    type Reply: Send + 'static;

    fn key(item: &Self::Item) -> PartitionKey;

    /// Synchronously does the work that must happen in call order. The future yields one reply for each item.
    fn start(self, receiver: &Rc<Self::Receiver>, items: Vec<Self::Item>) -> Replies<Self::Reply>;

    /// The reply if the owner has stopped.
    fn stopping() -> Self::Reply;
}

/// One shard's calls to the others.
pub(super) struct Calls {
    /// By callee.
    permits: Vec<[Semaphore; LANE_COUNT]>,
    /// The permit is held until the reply, even if the caller cancels.
    waiting: RefCell<Slab<(OneshotSender<AnyReply>, Permit)>>,
}

impl Calls {
    pub fn new(shard_count: u16) -> Self {
        let lanes = |_| std::array::from_fn(|_| Semaphore::new(CALLS_IN_FLIGHT_MAX));
        Self {
            permits: (0..shard_count).map(lanes).collect(),
            waiting: RefCell::default(),
        }
    }

    pub fn permit(&self, to: ShardId, lane: Lane) -> Acquire {
        self.permits[usize::from(to.0)][lane as usize].acquire(1)
    }

    /// Returns the id of a new call, and the receiver of its reply.
    pub fn begin(&self, permit: Permit) -> (usize, OneshotReceiver<AnyReply>) {
        let (sender, reply) = oneshot();
        (self.waiting.borrow_mut().insert((sender, permit)), reply)
    }

    /// Completes a call. `reply` is `None` if the callee has stopped.
    pub fn complete(&self, id: usize, reply: Option<AnyReply>) {
        let waiting = self.waiting.borrow_mut().try_remove(id);
        if let Some(((sender, _permit), reply)) = waiting.zip(reply) {
            // The connection may have closed.
            let _ = sender.send(reply);
        }
    }
}

/// A shard that has capacity for one call.
pub(super) struct Callee<'a> {
    caller: &'a Mailbox,
    /// `None` if the caller calls itself.
    remote: Option<(ShardId, Permit)>,
}

impl Callee<'_> {
    /// Runs `start` on a part of the callee, in call order. `stopping` creates the reply if the callee has stopped.
    pub fn call<P: 'static, T: Send + 'static>(
        self,
        start: impl FnOnce(&Rc<P>) -> Pending<T> + Send + 'static,
        stopping: impl FnOnce() -> T + 'static,
    ) -> Pending<T> {
        let Some((to, permit)) = self.remote else {
            let started = self.caller.with_part(start);
            return started.unwrap_or_else(|| Box::pin(ready(stopping())));
        };
        let start = move |mailbox: &Mailbox| erase(mailbox.with_part(start));
        let reply = self.caller.send_call(to, permit, Box::new(start));
        Box::pin(async {
            match reply.await.map(|reply| reply.downcast()) {
                Ok(Ok(reply)) => *reply,
                _ => stopping(),
            }
        })
    }

    fn call_owner<C: PartitionCall>(self, call: C, items: Vec<C::Item>) -> Replies<C::Reply> {
        let count = items.len();
        self.call(
            move |receiver| call.start(receiver, items),
            move || (0..count).map(|_| C::stopping()).collect(),
        )
    }
}

fn erase<T: Send + 'static>(reply: Option<Pending<T>>) -> Pending<AnyReply> {
    Box::pin(async {
        match reply {
            Some(reply) => Box::new(reply.await) as AnyReply,
            None => Box::new(Stopping),
        }
    })
}

/// The replies of a call that does not wait.
pub(super) fn replies_now<T: 'static>(replies: impl Iterator<Item = T>) -> Replies<T> {
    Box::pin(ready(replies.collect()))
}

pub(super) fn all_of<T: 'static>(tasks: Vec<executor::Task<T>>) -> Replies<T> {
    Box::pin(async move {
        let mut replies = Vec::with_capacity(tasks.len());
        for task in tasks {
            replies.push(task.await);
        }
        replies
    })
}

impl Mailbox {
    /// Waits for a permit, unless `to` is this shard.
    pub(super) async fn callee(&self, to: ShardId, lane: Lane) -> Callee<'_> {
        let remote = match to == self.id() {
            true => None,
            false => Some((to, self.calls.permit(to, lane).await)),
        };
        Callee {
            caller: self,
            remote,
        }
    }

    /// Sends the items to their owners. Resolves when all calls are started or queued, so that two requests keep their
    /// order in each partition. The returned future yields the replies in the order of the items.
    pub(crate) async fn fan_out<C: PartitionCall>(
        &self,
        call: C,
        items: Vec<C::Item>,
    ) -> Replies<C::Reply> {
        let names: &dyn Fn(PartitionKey) -> bool =
            &|moving| items.iter().any(|item| C::key(item) == moving);
        let _sending = self.routes().send(names).await;
        let mut owners = items.iter().map(|item| self.owner_of(C::key(item)));
        let Some(first) = owners.next() else {
            return Box::pin(ready(Vec::new()));
        };
        if owners.all(|owner| owner == first) {
            return self.callee(first, C::LANE).await.call_owner(call, items);
        }
        let (owners, groups) = self.split_by_owner(items, C::key);
        let mut started = Vec::with_capacity(groups.len());
        for (items, owner) in groups.into_iter().zip(0..) {
            started.push(if items.is_empty() {
                None
            } else {
                let callee = self.callee(ShardId(owner), C::LANE).await;
                Some(callee.call_owner(call.clone(), items))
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
            merge(&owners, replies, C::stopping)
        })
    }

    /// [`Mailbox::fan_out`] for one item. Awaits the reply.
    pub(crate) async fn call_one<C: PartitionCall>(&self, call: C, item: C::Item) -> C::Reply {
        let mut replies = self.fan_out(call, vec![item]).await.await;
        replies.pop().unwrap_or_else(C::stopping)
    }

    /// [`Mailbox::fan_out`] with [`retry_after_moves`], for items whose order does not matter. Awaits the replies.
    pub(crate) fn call_retrying<T, E, C: PartitionCall<Reply = Result<T, E>>>(
        &self,
        call: C,
        items: impl Fn() -> Vec<C::Item>,
    ) -> impl Future<Output = Vec<C::Reply>> {
        retry_after_moves(self, items, async move |items| {
            self.fan_out(call.clone(), items).await.await
        })
    }

    /// Concatenates the lists of all shards. `stopping` is the error if a shard has stopped.
    pub(crate) async fn list_on_all<P: 'static, T: Send + 'static, E: Copy + Send + 'static>(
        &self,
        list: fn(&P) -> Result<Vec<T>, E>,
        stopping: E,
    ) -> Result<Vec<T>, E> {
        let mut all = Vec::new();
        for shard in 0..self.shard_count() {
            let listed = self.callee(ShardId(shard), Lane::Request).await.call(
                move |part: &Rc<P>| Box::pin(ready(list(part))),
                move || Err(stopping),
            );
            all.extend(listed.await?);
        }
        Ok(all)
    }

    /// Returns the owner of each item, and the items of each shard.
    pub(crate) fn split_by_owner<Item>(
        &self,
        items: Vec<Item>,
        key_of: impl Fn(&Item) -> PartitionKey,
    ) -> (Vec<ShardId>, Vec<Vec<Item>>) {
        let mut owners = Vec::with_capacity(items.len());
        let mut groups: Vec<Vec<Item>> = (0..self.shard_count()).map(|_| Vec::new()).collect();
        for item in items {
            let owner = self.owner_of(key_of(&item));
            owners.push(owner);
            groups[usize::from(owner.0)].push(item);
        }
        (owners, groups)
    }

    fn send_call(
        &self,
        to: ShardId,
        permit: Permit,
        start: Work<Pending<AnyReply>>,
    ) -> OneshotReceiver<AnyReply> {
        let (from, (id, reply)) = (self.id(), self.calls.begin(permit));
        let call = Job::Call { from, id, start };
        if self.address(to).send(call).is_err() {
            self.calls.complete(id, None);
        }
        reply
    }
}

/// Undoes [`Mailbox::split_by_owner`] for the replies of each shard.
pub(crate) fn merge<T>(
    owners: &[ShardId],
    mut replies: Vec<std::vec::IntoIter<T>>,
    missing: fn() -> T,
) -> Vec<T> {
    let reply_of = |owner: &ShardId| replies[usize::from(owner.0)].next().unwrap_or_else(missing);
    owners.iter().map(reply_of).collect()
}

/// Runs the call for all items, and retries those that failed while a partition was moving between cores.
pub(crate) async fn retry_after_moves<Item, Answer, E>(
    mailbox: &Mailbox,
    items: impl Fn() -> Vec<Item>,
    run: impl AsyncFn(Vec<Item>) -> Vec<Result<Answer, E>>,
) -> Vec<Result<Answer, E>> {
    let routes = mailbox.routes();
    let mut holds = routes.holds();
    let mut answers = run(items()).await;
    while routes.holds() != holds && answers.iter().any(Result::is_err) {
        holds = routes.holds();
        let asked = items().into_iter().zip(&answers);
        let failed = asked.filter(|(_, answer)| answer.is_err());
        let again = run(failed.map(|(item, _)| item).collect()).await;
        let places = answers.iter_mut().filter(|answer| answer.is_err());
        for (place, answer) in places.zip(again) {
            *place = answer;
        }
    }
    answers
}

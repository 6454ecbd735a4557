//! A shard's one queue, for [calls](super::calls), their replies, and jobs from other threads. A job names the type of
//! the part that it is for, so the mailbox knows none of them.
//!
//! A coordinator may keep a member waiting for minutes. So calls to it complete immediately and hold no permit, and the
//! reply follows as a notification. Notifications need no bound, because each has one waiting caller.

use std::any::{Any, TypeId};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use super::calls::{AnyReply, Calls, Pending};
use crate::replica_manager::routes::Routes;
use ringmain_base::{PartitionKey, ShardId};
use ringmain_coordinator::{Caller, Reply};
use ringmain_io::executor;
use ringmain_io::local::{OneshotReceiver, OneshotSender, oneshot};
use ringmain_io::ring::across_threads;
use ringmain_observability::ShardMetrics;

/// The callee has stopped, because the process is shutting down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the broker is stopping")]
pub struct Stopping;

pub(super) type Work<T> = Box<dyn FnOnce(&Mailbox) -> T + Send>;

/// A job that is boxed already, and whose sender bounds the number of its kind.
pub(super) trait Message: Send {
    fn deliver(self: Box<Self>, mailbox: &Mailbox);
}

pub(super) enum Job {
    Call {
        from: ShardId,
        id: usize,
        start: Work<Pending<AnyReply>>,
    },
    Reply {
        id: usize,
        reply: AnyReply,
    },
    Message(Box<dyn Message>),
    /// Does not count as a message between cores.
    Run(Work<()>),
}

/// The sender to one shard.
#[derive(Clone)]
pub struct Address {
    jobs: flume::Sender<Job>,
    busy_percent: Arc<AtomicU8>,
}

impl Address {
    pub(super) fn send(&self, job: Job) -> Result<(), Stopping> {
        self.jobs.send(job).map_err(|_| Stopping)
    }

    /// Queues a job without a reply for a part of the shard. The caller bounds their number.
    pub(super) fn run<P: 'static>(
        &self,
        job: impl FnOnce(&Rc<P>) + Send + 'static,
    ) -> Result<(), Stopping> {
        self.send(Job::Run(Box::new(|it| {
            it.with_part(job).unwrap_or_default()
        })))
    }

    /// Returns the percentage of recent time in which the shard had work.
    pub(super) fn busy_percent(&self) -> u8 {
        self.busy_percent.load(Ordering::Relaxed)
    }

    pub(super) fn set_busy_percent(&self, percent: u8) {
        self.busy_percent.store(percent, Ordering::Relaxed);
    }

    /// Returns the number of queued messages, for the metrics.
    pub(crate) fn depth(&self) -> usize {
        self.jobs.len()
    }
}

/// The receiving end of one shard's queue.
pub struct Inbox(flume::Receiver<Job>);

/// Makes the queues of `shard_count` shards.
pub(crate) fn queues(shard_count: usize) -> (Vec<Address>, Vec<Inbox>) {
    let queue = |_| {
        let (jobs, inbox) = flume::unbounded();
        let busy_percent = Arc::default();
        (Address { jobs, busy_percent }, Inbox(inbox))
    };
    (0..shard_count).map(queue).unzip()
}

/// One shard's access to the other shards, and theirs to its parts.
pub struct Mailbox {
    shard: ShardId,
    addresses: Vec<Address>,
    metrics: Arc<ShardMetrics>,
    parts: RefCell<Vec<(TypeId, Weak<dyn Any>)>>,
    /// `None` unless jobs are running.
    inbox: RefCell<Option<(Inbox, executor::Task<()>)>>,
    routes: Rc<Routes>,
    pub(super) calls: Calls,
    /// Each fetch that waits for a change has a clone.
    waiting_fetches: Rc<()>,
    /// The callers that wait for a coordinator's reply. A reply may take a whole rebalance, which is too long for a
    /// call.
    expecting: RefCell<HashMap<u64, OneshotSender<Reply>>>,
    next_caller: Cell<u64>,
}

impl Mailbox {
    pub fn new(shard: ShardId, addresses: Vec<Address>, metrics: Arc<ShardMetrics>) -> Self {
        let shard_count = u16::try_from(addresses.len()).expect("there are at most 65,535 cores");
        Self {
            shard,
            calls: Calls::new(shard_count),
            addresses,
            metrics,
            parts: RefCell::default(),
            inbox: RefCell::default(),
            routes: Rc::new(Routes::new(shard_count)),
            waiting_fetches: Rc::default(),
            expecting: RefCell::default(),
            next_caller: Cell::new(0),
        }
    }

    /// Makes a part the receiver of the jobs for its type.
    pub(super) fn register<P: 'static>(&self, part: &Rc<P>) {
        let part = Rc::downgrade(part);
        self.parts.borrow_mut().push((TypeId::of::<P>(), part));
    }

    /// `None` if the part has been dropped, because the shard has stopped.
    pub(super) fn with_part<P: 'static, T>(&self, work: impl FnOnce(&Rc<P>) -> T) -> Option<T> {
        Some(work(&self.part(TypeId::of::<P>())?.downcast().ok()?))
    }

    fn part(&self, id: TypeId) -> Option<Rc<dyn Any>> {
        self.parts
            .borrow()
            .iter()
            .find(|it| it.0 == id)?
            .1
            .upgrade()
    }

    /// All parts must be registered.
    pub(super) fn start(self: &Rc<Self>, inbox: Inbox) {
        let task = executor::spawn_local(run_jobs(Rc::downgrade(self), inbox.0.clone()));
        self.inbox.replace(Some((inbox, task)));
    }

    /// Drops the queued jobs. Later ones are refused.
    pub(super) async fn stop(&self) {
        if let Some((inbox, task)) = self.inbox.take() {
            task.cancel().await;
            inbox.0.drain().for_each(drop);
        }
    }

    fn run_job(self: &Rc<Self>, job: Job) {
        if !matches!(job, Job::Run(_)) {
            self.metrics.count_cross_core_message();
        }
        match job {
            Job::Call { from, id, start } => {
                let (reply, this) = (start(self), Rc::clone(self));
                executor::spawn_unboxed(async move {
                    let reply = reply.await;
                    // A caller that has stopped needs no reply.
                    let _ = this.address(from).send(Job::Reply { id, reply });
                })
                .detach();
            }
            Job::Reply { id, reply } => self.calls.complete(id, Some(reply)),
            Job::Message(message) => message.deliver(self),
            Job::Run(run) => run(self),
        }
    }

    /// [`Address::run`] from this shard.
    pub(super) fn run_on<P: 'static>(
        &self,
        to: ShardId,
        job: impl FnOnce(&Rc<P>) + Send + 'static,
    ) -> Result<(), Stopping> {
        let from = self.shard;
        self.address(to).send(Job::Run(Box::new(move |mailbox| {
            if mailbox.shard != from {
                mailbox.metrics.count_cross_core_message();
            }
            mailbox.with_part(job);
        })))
    }

    pub fn id(&self) -> ShardId {
        self.shard
    }

    pub fn owner_of(&self, key: PartitionKey) -> ShardId {
        self.routes.owner_of(key)
    }

    pub(crate) fn routes(&self) -> &Rc<Routes> {
        &self.routes
    }

    pub fn shard_count(&self) -> u16 {
        u16::try_from(self.addresses.len()).expect("there are at most 65,535 cores")
    }

    pub fn address(&self, shard: ShardId) -> &Address {
        &self.addresses[usize::from(shard.0)]
    }

    /// Registers a caller, and returns its id and reply receiver.
    pub(crate) fn expect_reply(&self) -> (Caller, OneshotReceiver<Reply>) {
        let (sender, receiver) = oneshot();
        let id = self.next_caller.get();
        self.next_caller.set(id + 1);
        self.expecting.borrow_mut().insert(id, sender);
        let shard = self.shard;
        (Caller { shard, id }, receiver)
    }

    /// Delivers a coordinator's reply to its caller. Each caller gets one reply.
    pub(crate) fn deliver(&self, to: Caller, reply: Reply) {
        if to.shard == self.shard {
            self.fulfil(to.id, reply);
        } else {
            let message = Box::new(CoordinatorReply(to.id, reply));
            // A stopped caller needs no reply.
            let _ = self.address(to.shard).send(Job::Message(message));
        }
    }

    fn fulfil(&self, id: u64, reply: Reply) {
        let sender = self.expecting.borrow_mut().remove(&id);
        if let Some(sender) = sender {
            // The connection may have closed meanwhile.
            let _ = sender.send(reply);
        }
    }

    pub(crate) fn parked_count(&self) -> usize {
        Rc::strong_count(&self.waiting_fetches) - 1
    }

    /// Adds one to [`Self::parked_count`] until the result is dropped.
    pub(super) fn count_as_parked(&self) -> Rc<()> {
        Rc::clone(&self.waiting_fetches)
    }
}

/// For the caller with that id.
struct CoordinatorReply(u64, Reply);

impl Message for CoordinatorReply {
    fn deliver(self: Box<Self>, mailbox: &Mailbox) {
        mailbox.fulfil(self.0, self.1);
    }
}

async fn run_jobs(mailbox: Weak<Mailbox>, jobs: flume::Receiver<Job>) {
    while let Ok(first) = across_threads(jobs.recv_async()).await
        && let Some(mailbox) = mailbox.upgrade()
    {
        for job in std::iter::once(first).chain(jobs.try_iter()) {
            mailbox.run_job(job);
            executor::yield_if_needed().await;
        }
    }
}

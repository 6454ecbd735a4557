//! The channels to a shard: the queue of its [calls](super::calls), control messages ([`Request`]), and
//! notifications ([`CoordinatorReply`]).
//!
//! A coordinator may keep a member waiting for minutes. So calls to it complete immediately and hold no permit, and the
//! reply follows as a notification. Notifications need no bound, because each has one waiting caller.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex};

use super::calls::{Calls, Job};
use super::messages::{CoordinatorReply, Request};
use super::packing::Reading;
use crate::replica_manager::routes::Routes;
use ringmain_base::ShardId;
use ringmain_coordinator::{Caller, Reply};
use ringmain_io::local::{OneshotReceiver, OneshotSender, oneshot};

/// The callee has stopped, because the process is shutting down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the broker is stopping")]
pub struct Stopping;

/// The senders to one shard.
#[derive(Debug, Clone)]
pub struct Address {
    pub(super) requests: flume::Sender<Request>,
    answers: flume::Sender<CoordinatorReply>,
    jobs: flume::Sender<Job>,
    busy_percent: Arc<AtomicU8>,
    /// The load of the last second, while the shard is dormant.
    pub(super) dormant_load: Arc<Mutex<Option<Reading>>>,
}

impl Address {
    /// Control messages (images, stop) come from outside the shards and have their own capacity.
    pub(crate) async fn send_control(&self, request: Request) -> Result<(), Stopping> {
        self.requests
            .send_async(request)
            .await
            .map_err(|_| Stopping)
    }

    pub fn answer(&self, answer: CoordinatorReply) {
        // A stopped caller needs no reply.
        let _ = self.answers.send(answer);
    }

    pub(super) fn send_job(&self, job: Job) -> Result<(), Stopping> {
        self.jobs.send(job).map_err(|_| Stopping)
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
        self.requests.len() + self.answers.len() + self.jobs.len()
    }
}

/// The receiving ends of one shard.
#[derive(Debug)]
pub struct Inbox {
    pub requests: flume::Receiver<Request>,
    pub answers: flume::Receiver<CoordinatorReply>,
    pub(super) jobs: flume::Receiver<Job>,
}

/// Makes the channels of `shard_count` shards.
pub(crate) fn mailboxes(shard_count: usize) -> (Vec<Address>, Vec<Inbox>) {
    const CONTROL_MESSAGES_MAX: usize = 64;
    (0..shard_count)
        .map(|_| {
            let (request_sender, requests) = flume::bounded(CONTROL_MESSAGES_MAX);
            let (answer_sender, answers) = flume::unbounded();
            let (job_sender, jobs) = flume::unbounded();
            (
                Address {
                    requests: request_sender,
                    answers: answer_sender,
                    jobs: job_sender,
                    busy_percent: Arc::default(),
                    dormant_load: Arc::default(),
                },
                Inbox {
                    requests,
                    answers,
                    jobs,
                },
            )
        })
        .unzip()
}

/// One shard's access to the other shards.
pub struct Router {
    shard: ShardId,
    addresses: Vec<Address>,
    routes: Rc<Routes>,
    pub(super) calls: Calls,
    /// Each fetch that waits for a change has a clone.
    waiting_fetches: Rc<()>,
    /// The callers that wait for a coordinator's reply. A reply may take a whole rebalance, which is too long for a
    /// call.
    expecting: RefCell<HashMap<u64, OneshotSender<Reply>>>,
    next_caller: Cell<u64>,
}

impl Router {
    pub fn new(shard: ShardId, addresses: Vec<Address>) -> Self {
        let shard_count = u16::try_from(addresses.len()).expect("there are at most 65,535 cores");
        Self {
            shard,
            calls: Calls::new(shard_count),
            addresses,
            routes: Rc::new(Routes::new(shard_count)),
            waiting_fetches: Rc::default(),
            expecting: RefCell::default(),
            next_caller: Cell::new(0),
        }
    }

    pub fn shard(&self) -> ShardId {
        self.shard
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
            let answer = CoordinatorReply {
                caller_id: to.id,
                reply,
            };
            self.address(to.shard).answer(answer);
        }
    }

    pub(super) fn fulfil(&self, id: u64, reply: Reply) {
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

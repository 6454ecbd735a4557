//! Messages between processes. A healthy link keeps their order; a faulty one loses, delays and repeats them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;

use super::control::address;
use super::coordinators::{Call, Reply};
use super::requests::{Request, Response};
use super::world::{CLIENTS, World};
use ringmain_base::NodeId;
use ringmain_cluster::plane::{self, Event};
use ringmain_cluster::reports::IsrChange;
use ringmain_engine::partition::gap_copy::{GapRequest, GapResponse};
use ringmain_engine::partition::replica::commit::CommitError;
use ringmain_engine::partition::replication::{FetchResponse, Position, ReplicaId};
use ringmain_io::local::{OneshotSender, oneshot};
use ringmain_storage::log_manager::PartitionKey;

/// The time after which a follower notices that its connection is broken.
const DISCONNECT_MS: u64 = 250;
pub const CALL_TIMEOUT_MS: u64 = 700;

#[derive(Debug, Clone)]
pub enum Message {
    Control(plane::Message),
    /// From a node's replicas to its own control plane.
    IsrChanges(Vec<IsrChange>),
    Position {
        key: PartitionKey,
        from: ReplicaId,
        position: Position,
        is_fetch: bool,
    },
    Fetched {
        key: PartitionKey,
        response: FetchResponse,
        batches: Bytes,
    },
    Request {
        id: u64,
        key: PartitionKey,
        request: Request,
    },
    Response {
        id: u64,
        response: Response,
    },
    /// To a coordinator.
    Call {
        id: u64,
        call: Call,
        may_be_late: bool,
    },
    Reply {
        id: u64,
        reply: Reply,
    },
    GapRequest(u64, GapRequest),
    GapResponse(u64, Option<GapResponse>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Control,
    IsrChanges,
    Position,
    Fetched,
    Request,
    Response,
}

/// Sender, receiver and kind of message.
pub type Link = (NodeId, NodeId, Kind);

#[derive(Default)]
pub struct Network {
    /// The chance of each of loss, delay and repetition.
    pub fault_percent: u64,
    pub cut: BTreeSet<Link>,
    /// When the last of the late requests arrives.
    pub last_request_ms: u64,
    held: BTreeMap<Link, Vec<Message>>,
    last_arrival_ms: BTreeMap<Link, u64>,
    calls: BTreeMap<u64, OneshotSender<Message>>,
    call_count: u64,
}

impl Message {
    fn kind(&self) -> Kind {
        match self {
            Self::Control(_) => Kind::Control,
            Self::IsrChanges(_) => Kind::IsrChanges,
            Self::Position { .. } => Kind::Position,
            Self::Fetched { .. } => Kind::Fetched,
            Self::Request { .. } | Self::Call { .. } | Self::GapRequest(..) => Kind::Request,
            Self::Response { .. } | Self::Reply { .. } | Self::GapResponse(..) => Kind::Response,
        }
    }
}

impl World {
    pub fn send(self: &Rc<Self>, from: NodeId, to: NodeId, message: Message) {
        let link = (from, to, message.kind());
        let mut network = self.network.borrow_mut();
        if let Some(held) = network.held.get_mut(&link) {
            return held.push(message);
        }
        if network.cut.contains(&link) {
            return self.disconnect(link, DISCONNECT_MS);
        }
        if self.percent(network.fault_percent) {
            self.trace.count(from, "lost message");
            return self.disconnect(link, DISCONNECT_MS);
        }
        if self.percent(2 * network.fault_percent) {
            let delay_ms = self.below(self.pick(&[30, 300, 3_000]));
            self.deliver(link, delay_ms, message.clone());
            if link.2 == Kind::Request {
                network.last_request_ms =
                    network.last_request_ms.max(self.clock.now_ms() + delay_ms);
            }
            // Only messages of different connections overtake each other.
            self.disconnect(link, delay_ms);
            if self.percent(50) {
                self.trace.count(from, "late message");
                return self.disconnect(link, DISCONNECT_MS);
            }
            self.trace.count(from, "repeated message");
        }
        let now_ms = self.clock.now_ms();
        let arrival_ms = network.last_arrival_ms.entry(link).or_default();
        *arrival_ms = (now_ms + 1 + self.below(4)).max(*arrival_ms);
        self.deliver(link, *arrival_ms - now_ms, message);
    }

    /// Pings a leader from its follower. The ping is lost only if the link is cut or held.
    pub fn ping(&self, from: NodeId, to: NodeId) {
        let (link, network) = ((from, to, Kind::Position), self.network.borrow());
        if !network.cut.contains(&link) && !network.held.contains_key(&link) {
            self.on_broker(to, 1, move |broker| {
                let now = broker.world.clock.now();
                broker.follower_contacts.borrow_mut().record(from, now);
            });
        }
    }

    /// Sends a client's request, whose response is ignored.
    pub fn send_request(self: &Rc<Self>, to: NodeId, key: PartitionKey, request: Request) {
        let id = 0;
        self.send(CLIENTS, to, Message::Request { id, key, request });
    }

    /// Sends a request from a task of `from`, and waits for the response.
    pub async fn call(
        self: &Rc<Self>,
        from: NodeId,
        to: NodeId,
        key: PartitionKey,
        request: Request,
    ) -> Response {
        match self
            .exchange(from, to, |id| Message::Request { id, key, request })
            .await
        {
            Some(Message::Response { response, .. }) => response,
            _ => Err(CommitError::TimedOut),
        }
    }

    /// Sends a message with a new id, and waits for its response.
    pub async fn exchange(
        self: &Rc<Self>,
        from: NodeId,
        to: NodeId,
        request: impl FnOnce(u64) -> Message,
    ) -> Option<Message> {
        let (sender, response) = oneshot();
        let id = {
            let network = &mut *self.network.borrow_mut();
            network.call_count += 1;
            network.calls.insert(network.call_count, sender);
            network.call_count
        };
        self.send(from, to, request(id));
        let process = self.process(from).expect("the caller runs");
        process.timeout(CALL_TIMEOUT_MS, response).await?.ok()
    }

    /// Holds back all messages sent over the link from now on.
    pub fn hold(&self, link: Link) {
        self.network.borrow_mut().held.entry(link).or_default();
    }

    /// Ends [`World::hold`], and returns the messages instead of delivering them.
    pub fn take_held(&self, link: Link) -> Vec<Message> {
        self.disconnect(link, DISCONNECT_MS);
        self.network
            .borrow_mut()
            .held
            .remove(&link)
            .unwrap_or_default()
    }

    pub fn release(self: &Rc<Self>, link: Link) {
        for message in self.take_held(link) {
            self.deliver(link, 0, message);
        }
    }

    pub fn heal_network(self: &Rc<Self>) {
        let held: Vec<Link> = {
            let mut network = self.network.borrow_mut();
            network.fault_percent = 0;
            network.cut.clear();
            network.held.keys().copied().collect()
        };
        held.into_iter().for_each(|link| self.release(link));
    }

    /// Notifies a replication link's follower of a disconnect. Nothing else retries a fetch, so a lost wakeup is
    /// detected.
    pub fn disconnect(&self, (from, to, kind): Link, delay_ms: u64) {
        let (follower, leader) = match kind {
            Kind::Position => (from, to),
            Kind::Fetched => (to, from),
            _ => return,
        };
        self.on_broker(follower, delay_ms, move |broker| {
            broker.disconnected_from(leader)
        });
    }

    pub fn deliver(self: &Rc<Self>, link: Link, delay_ms: u64, message: Message) {
        let (from, to, kind) = link;
        let Some(process) = self.process(to) else {
            if kind == Kind::Control && self.machine(to).has_power.get() {
                self.on_broker(from, delay_ms, move |broker| {
                    broker.handle(Event::ConnectionRefused(address(to)))
                });
            }
            return self.disconnect(link, DISCONNECT_MS);
        };
        let world = Rc::clone(self);
        process.after(delay_ms, move || world.receive(from, to, message));
    }

    fn receive(self: &Rc<Self>, from: NodeId, to: NodeId, message: Message) {
        self.trace.log(to, format_args!("from {from}: {message:?}"));
        let broker = || self.broker(to).expect("the receiver runs");
        match message {
            Message::Control(message) => broker().handle(Event::Message(message)),
            Message::IsrChanges(changes) => broker().handle(Event::IsrChanges(changes)),
            Message::Position {
                key,
                from,
                position,
                is_fetch,
            } => broker().receive_position(key, from, position, is_fetch),
            Message::Fetched {
                key,
                response,
                batches,
            } => broker().receive_fetched(key, from, response, batches),
            Message::Call {
                id,
                call,
                may_be_late,
            } => broker().spawn(async move |broker| {
                let world = &broker.world;
                let is_wanted = || {
                    let calls = &world.network.borrow().calls;
                    may_be_late || calls.get(&id).is_some_and(|it| !it.is_abandoned())
                };
                if let Some(reply) = broker.coordinate(call, is_wanted).await {
                    world.send(to, from, Message::Reply { id, reply });
                }
            }),
            Message::Request { id, key, request } => broker().spawn(async move |broker| {
                let response = broker.serve(key, request).await;
                broker
                    .world
                    .send(to, from, Message::Response { id, response });
            }),
            Message::GapRequest(id, request) => broker().spawn(async move |broker| {
                let response = match broker.route(request.key).await {
                    Some(replica) => replica.serve_gap(request).await,
                    None => None,
                };
                (broker.world).send(to, from, Message::GapResponse(id, response));
            }),
            Message::Response { id, .. }
            | Message::Reply { id, .. }
            | Message::GapResponse(id, _) => {
                if let Some(caller) = self.network.borrow_mut().calls.remove(&id) {
                    // The caller may have timed out.
                    let _ = caller.send(message);
                }
            }
        }
    }
}

//! The faults of the network. Shards and clients use simulated TCP, where a lost or overtaken message means a broken
//! connection. The control plane's messages are delivered here, and may also be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use super::control::address;
use super::scheduler::{ip_of, node_at};
use super::world::{CLIENTS, World};
use ringmain_base::NodeId;
use ringmain_cluster::plane::{self, Event};
use ringmain_cluster::reports::IsrChange;
use ringmain_io::sim::{self, LinkState, Links, Transfer};

#[derive(Debug, Clone)]
pub enum Message {
    Control(plane::Message),
    /// From a node's replicas to its own control plane.
    IsrChanges(Vec<IsrChange>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Control,
    IsrChanges,
    /// The bytes from the side that has opened a connection: a client, a follower or a coordinator.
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
    held: BTreeMap<Link, Vec<Message>>,
    last_arrival_ms: BTreeMap<Link, u64>,
}

impl Links for World {
    fn state(&self, link: sim::Link) -> LinkState {
        let kind = match link.is_from_dialer {
            true => Kind::Request,
            false => Kind::Response,
        };
        let (to, network) = (node_at(link.to), self.network.borrow());
        let link = (node_at(link.from), to, kind);
        if network.held.contains_key(&link) {
            LinkState::Held
        } else if network.cut.contains(&link)
            || (to != CLIENTS && !self.machine(to).has_power.get())
        {
            LinkState::Cut
        } else {
            LinkState::Open
        }
    }

    fn transfer(&self, link: sim::Link) -> Transfer {
        // A request and its response take several transfers.
        let fault_percent = self.network.borrow().fault_percent;
        let (from, late) = (node_at(link.from), || {
            Duration::from_millis(self.lateness_ms())
        });
        if !self.percent(fault_percent) {
            Transfer::Delayed(Duration::from_micros(100 + self.below(2_000)))
        } else if self.percent(50) {
            Transfer::Delayed(late())
        } else if self.percent(50) {
            self.trace.count(from, "bytes after a reset");
            Transfer::Reset(Some(late()))
        } else {
            self.trace.count(from, "connection reset");
            Transfer::Reset(None)
        }
    }
}

impl World {
    fn lateness_ms(&self) -> u64 {
        self.below(self.pick(&[30, 300, 3_000]))
    }

    pub fn send(self: &Rc<Self>, from: NodeId, to: NodeId, message: Message) {
        let link = match message {
            Message::Control(_) => (from, to, Kind::Control),
            Message::IsrChanges(_) => (from, to, Kind::IsrChanges),
        };
        let mut network = self.network.borrow_mut();
        if let Some(held) = network.held.get_mut(&link) {
            return held.push(message);
        }
        if network.cut.contains(&link) {
            return;
        }
        if self.percent(network.fault_percent) {
            return self.trace.count(from, "lost message");
        }
        if self.percent(2 * network.fault_percent) {
            self.deliver(link, self.lateness_ms(), message.clone());
            if self.percent(50) {
                return self.trace.count(from, "late message");
            }
            self.trace.count(from, "repeated message");
        }
        let now_ms = self.clock.now_ms();
        let arrival_ms = network.last_arrival_ms.entry(link).or_default();
        *arrival_ms = (now_ms + 1 + self.below(4)).max(*arrival_ms);
        self.deliver(link, *arrival_ms - now_ms, message);
    }

    /// Holds back everything that is sent over the link.
    pub fn hold(&self, link: Link) {
        self.network.borrow_mut().held.entry(link).or_default();
    }

    /// Whether a message of the control plane waits on the link.
    pub fn has_held_message(&self, link: Link) -> bool {
        let network = self.network.borrow();
        network.held.get(&link).is_some_and(|it| !it.is_empty())
    }

    pub fn release(self: &Rc<Self>, link: Link) {
        let held = self.network.borrow_mut().held.remove(&link);
        for message in held.into_iter().flatten() {
            self.deliver(link, 0, message);
        }
    }

    /// Ends [`World::hold`] on a link of connections, which break and lose what was held.
    pub fn drop_held(&self, link: Link) {
        self.disconnect(link);
        self.network.borrow_mut().held.remove(&link);
    }

    pub fn disconnect(&self, (from, to, kind): Link) {
        self.clock.0.reset_connections(sim::Link {
            from: ip_of(from),
            to: ip_of(to),
            is_from_dialer: kind == Kind::Request,
        });
    }

    pub fn has_bytes_in_flight(&self, from: NodeId) -> bool {
        (self.clock.0).has_bytes_in_flight(|link| node_at(link.from) == from)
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

    fn deliver(self: &Rc<Self>, (from, to, kind): Link, delay_ms: u64, message: Message) {
        if self.broker(to).is_none() && kind == Kind::Control && self.machine(to).has_power.get() {
            self.on_broker(from, delay_ms, move |broker| {
                broker.handle(Event::ConnectionRefused(address(to)))
            });
        }
        self.on_broker(to, delay_ms, move |broker| {
            (broker.world.trace).log(to, format_args!("from {from}: {message:?}"));
            broker.handle(match message {
                Message::Control(message) => Event::Message(message),
                Message::IsrChanges(changes) => Event::IsrChanges(changes),
            });
        });
    }
}

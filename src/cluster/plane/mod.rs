//! One node's control plane: the quorum, the controller, this broker's lifecycle and admin commands.
//!
//! It has no clock, sockets or threads: [`ControlPlane::handle`] takes an event and returns actions. It blocks only
//! on the quorum's files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ringmain_base::log::warn;

use super::addressing::{Destination, Greeting};
use super::balancing::reports::LoadReport;
use super::control::Request;
use super::controller::active::{Controller, ControllerSettings};
use super::controller::elect_leaders::ElectionType;
use super::controller::registration::{BrokerDefaults, RegistrationRequest};
use super::controller::{ControllerContext, ControllerError, ControllerErrorKind, Defaults};
use super::events::Events;
use super::identity::Identity;
use super::image::{CONTROLLER_SETTINGS, ELECTION_SETTINGS, MetadataImage};
use super::quorum::{Outcome, Quorum, QuorumStatus};
use super::reports::{BrokerEpoch, Incarnation, IsrChange, ReplicaReport};
use super::store::MetadataFiles;
use ringmain_base::NodeId;
use ringmain_config::cluster::ClusterConfig;
use ringmain_config::{Endpoint, Entries};

mod clocks;
mod commands;
mod contact;
mod lifecycle;
mod loads;
mod message;
mod publisher;
mod quorum_calls;
mod readiness;
mod shared_reports;
mod shutdown;

pub use super::controller::registration::BrokerIdentity;
use clocks::Clocks;
use commands::Commands;
use contact::Contact;
use lifecycle::Lifecycle;
pub use lifecycle::check_controller_role;
use message::BrokerMessage;
pub use message::Message;
use publisher::Publisher;
use quorum_calls::QuorumCalls;
use readiness::Readiness;
use shared_reports::NodeReport;
use shutdown::Shutdown;

/// How long the controller waits after a decision that the quorum could not store.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(1);

/// The interval of [`Event::Tick`] on a clustered node.
pub const TICK_INTERVAL: Duration = Duration::from_millis(50);

/// This process's identity and settings.
#[derive(Debug, Clone)]
pub struct PlaneSettings {
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub cluster: ClusterConfig,
    /// The settings from the file and the command line.
    pub static_entries: Entries,
}

pub enum Event {
    Tick,
    /// The message itself names its sender and its cluster.
    Message(Message),
    /// An attempt to connect to this controller listener was refused. Timeouts do not count.
    ConnectionRefused(Endpoint),
    /// Why connections to a controller listener now fail, or `None` when they no longer do.
    Reachability(Destination, Option<String>),
    /// Allowed only while [`ControlPlane::accepts_requests`]. The response goes to the request's own channel.
    Request(Request),
    /// Sent once. Nothing is published or registered before it. A dedicated controller also sends it, and the events
    /// below.
    ShardsStarted {
        /// The image that they started with.
        image: Arc<MetadataImage>,
        identity: BrokerIdentity,
        report: ReplicaReport,
    },
    /// Every core has responded and no flush is stuck. A clustered node must send it once per heartbeat interval.
    ShardsAlive(ReplicaReport),
    IsrChanges(Vec<IsrChange>),
    /// For the controller's automatic moves.
    Load(LoadReport),
    /// All shards have the image of the last [`Action::Publish`].
    Published,
    ShutDown,
}

#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "nearly all actions send a message"
)]
pub enum Action {
    /// To a controller listener. The message may be lost.
    Send { to: Destination, message: Message },
    /// An empty node has joined a cluster; its shards can start with [`ControlPlane::image`].
    ClusterIdAdopted,
    /// The next `Publish` comes only after [`Event::Published`].
    Publish(Arc<MetadataImage>),
    /// Returned once, when the broker is unfenced, its shards know that, and all voters have registered.
    Ready,
    /// Returned once, after [`Event::ShutDown`]. The caller must store the epoch after the logs are closed, and remove
    /// it at the next start before they are written.
    MayStop { epoch: Option<BrokerEpoch> },
    /// The process must end with this message.
    Fatal(String),
}

#[derive(Debug, Clone)]
pub struct PlaneStatus {
    pub quorum: QuorumStatus,

    /// Why the node is not ready now. The control plane logs a reason that persists.
    pub not_ready: Option<String>,
}

pub struct ControlPlane<F: MetadataFiles> {
    quorum: Quorum<F>,
    settings: PlaneSettings,
    context: ControllerContext,
    /// From this node's file. The context has the effective defaults.
    own_defaults: Defaults,
    controller: Option<ActiveController>,
    /// `None` until the shards have started.
    broker: Option<LocalBroker>,
    commands: Commands,
    quorum_calls: QuorumCalls,
    readiness: Readiness,
    contact: Contact,
    clocks: Clocks,
    reports: BTreeMap<NodeId, NodeReport>,
    shutdown: Option<Shutdown>,
    /// The listeners that have refused a connection since the shutdown began.
    stopped_peers: BTreeSet<Endpoint>,
    has_identity: bool,
    now: Duration,
    /// How long this node has known no leader of the quorum.
    leaderless_for: Duration,
    has_failed: bool,
    actions: Vec<Action>,
}

struct ActiveController {
    term: u64,
    state: Controller,
    in_flight: Option<Events>,
    loads: BTreeMap<NodeId, loads::ReceivedLoad>,
    backoff_until: Duration,
}

struct LocalBroker {
    lifecycle: Lifecycle,
    publisher: Publisher,
}

impl<F: MetadataFiles> ControlPlane<F> {
    /// The caller must send the first [`Event::Tick`] at once.
    pub fn new(
        quorum: Quorum<F>,
        settings: PlaneSettings,
        context: ControllerContext,
        now: Duration,
    ) -> Self {
        Self {
            has_identity: quorum.identity().is_some(),
            quorum,
            settings,
            own_defaults: context.defaults,
            context,
            controller: None,
            broker: None,
            commands: Commands::default(),
            quorum_calls: QuorumCalls::default(),
            readiness: Readiness::default(),
            contact: Contact::default(),
            clocks: Clocks::default(),
            reports: BTreeMap::new(),
            shutdown: None,
            stopped_peers: BTreeSet::new(),
            now,
            leaderless_for: Duration::ZERO,
            has_failed: false,
            actions: Vec::new(),
        }
    }

    /// The newest applied image. The shards may not have it yet.
    pub fn image(&self) -> &Arc<MetadataImage> {
        self.quorum.image()
    }

    /// `None` until an empty node has joined a cluster.
    pub fn identity(&self) -> Option<&Identity> {
        self.quorum.identity()
    }

    pub fn greeting(&self) -> Greeting {
        self.quorum.greeting()
    }

    /// The controller listeners from which a broker that accepts no connections may take messages, each with the node
    /// that is expected there.
    pub fn controller_addresses(&self) -> BTreeMap<Endpoint, Option<NodeId>> {
        self.quorum.controller_addresses()
    }

    pub fn is_voter(&self) -> bool {
        self.quorum.is_voter()
    }

    /// The brokers that accept no connections, and have opened one for this node's messages; also this node, if it is one.
    pub fn set_dial_only_brokers(&mut self, nodes: BTreeSet<NodeId>) {
        self.quorum.set_dial_only_brokers(nodes);
    }

    /// Like [`Event::Request`], but decided with the next event, so that several requests can share one flush.
    pub fn queue_request(&mut self, request: Request) {
        match request {
            Request::Quorum(request, reply) => self.begin_quorum_call(request, reply),
            Request::ObserveLoad(reply) => drop(reply.try_send(Ok(self.observe()))),
            Request::ElectLeaders {
                kind: ElectionType::Unclean,
                ..
            } if self.settings.cluster.is_clustered() => self.commands.postpone(request, self.now),
            other => self.commands.push(other),
        }
    }

    /// Must be called after the last event.
    pub fn close(&mut self) {
        if !self.has_failed
            && let Err(error) = self.quorum.flush_seal()
        {
            ringmain_base::log::warn!(%error, "cannot seal the metadata");
        }
    }

    pub fn accepts_requests(&self) -> bool {
        self.commands.has_capacity() && self.quorum_calls.has_capacity()
    }

    pub fn status(&self) -> PlaneStatus {
        PlaneStatus {
            quorum: self.quorum.status(),
            not_ready: self.not_ready(),
        }
    }

    /// Does nothing after [`Action::Fatal`].
    pub fn handle(&mut self, now: Duration, event: Event) -> Vec<Action> {
        if !self.has_failed {
            self.advance(now);
            let has_quorum_message = matches!(event, Event::Message(Message::Quorum(_)));
            if let Err(message) = self.handle_event(event).and_then(|()| self.run()) {
                self.has_failed = true;
                self.actions.push(Action::Fatal(message));
            }
            self.renew_contact(has_quorum_message);
        }
        std::mem::take(&mut self.actions)
    }

    fn advance(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(self.now);
        self.now += elapsed;
        self.leaderless_for = match self.quorum.leader_node() {
            Some(_) => Duration::ZERO,
            None => self.leaderless_for + elapsed,
        };
        if let Some(controller) = &mut self.controller {
            controller.state.advance(elapsed);
        }
        self.quorum.tick(self.now);
    }

    /// Whether there has been no leader for longer than an election takes.
    fn has_lost_quorum(&self) -> bool {
        self.quorum.leader_node().is_none()
            && self.leaderless_for >= 4 * self.settings.cluster.election_timeout
    }

    fn handle_event(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Tick if self.commands.has_postponed() => {
                let reports = self.shared_reports();
                (self.commands).resume(self.quorum.image(), &reports, self.now);
            }
            Event::Tick => {}
            Event::Message(message) => self.handle_message(message)?,
            Event::ConnectionRefused(address) => {
                self.quorum.handle_connection_refused(&address);
                self.record_refusal(&address);
                if let Some(controller) = &mut self.controller {
                    controller
                        .state
                        .handle_connection_refused(self.quorum.image(), &address);
                }
                if self.shutdown.is_some() {
                    self.stopped_peers.insert(address);
                }
            }
            Event::Reachability(to, failure) => self.quorum.set_reachability(to, failure),
            Event::Request(request) => self.queue_request(request),
            Event::ShardsStarted {
                image,
                identity,
                report,
            } => {
                self.broker = Some(LocalBroker {
                    lifecycle: Lifecycle::new(&self.settings, identity, report, self.now),
                    publisher: Publisher::new(image),
                });
            }
            Event::ShardsAlive(report) => {
                if let Some(broker) = &mut self.broker {
                    broker.lifecycle.shards_alive(report, self.now);
                }
            }
            Event::IsrChanges(changes) => {
                self.send_to_controller(BrokerMessage::IsrChanges(changes))?
            }
            Event::Load(report) => self.send_load(report)?,
            Event::Published => {
                if let Some(broker) = &mut self.broker {
                    broker.publisher.confirm();
                }
            }
            Event::ShutDown => self.begin_shutdown(),
        }
        Ok(())
    }

    fn handle_message(&mut self, message: Message) -> Result<(), String> {
        match message {
            Message::Quorum(message) => {
                self.record_clock(&message);
                self.quorum
                    .handle_message(message)
                    .map_err(|error| error.to_string())?
            }
            Message::ToController {
                cluster_id,
                message,
            } => {
                if *cluster_id == **self.image().cluster_id() {
                    self.handle_broker_message(message)?;
                }
            }
            Message::RegistrationReply { to, reply } => {
                if let Some(broker) = &mut self.broker {
                    broker.lifecycle.handle_reply(to, reply)?;
                }
            }
        }
        Ok(())
    }

    fn handle_broker_message(&mut self, message: BrokerMessage) -> Result<(), String> {
        if let BrokerMessage::Heartbeat(heartbeat) = &message {
            self.relay_report(heartbeat);
            self.record_report(heartbeat);
        }
        let Some(ActiveController { state, .. }) = &mut self.controller else {
            return Ok(());
        };
        let image = self.quorum.image();
        match message {
            BrokerMessage::Heartbeat(heartbeat) => state.handle_heartbeat(image, heartbeat),
            BrokerMessage::IsrChanges(changes) => state.handle_isr_changes(image, changes),
            BrokerMessage::Defaults(defaults) => state.handle_broker_defaults(defaults),
            BrokerMessage::Load(message) => self.record_load(*message),
            BrokerMessage::Register(request) => return self.handle_registration(*request, true),
            BrokerMessage::RegisterController(request) => {
                return self.handle_registration(*request, false);
            }
        }
        Ok(())
    }

    fn handle_registration(
        &mut self,
        request: RegistrationRequest,
        is_broker: bool,
    ) -> Result<(), String> {
        let (node, incarnation, image) = (request.node, request.incarnation, self.quorum.image());
        let controller = self.controller.as_mut();
        let reply =
            controller.and_then(|it| it.state.handle_registration(image, request, is_broker));
        let Some((to, reply)) = reply else {
            return Ok(());
        };
        let message = Message::RegistrationReply {
            to: incarnation,
            reply,
        };
        let own = self.settings.cluster.controller_listener.as_ref();
        if own.is_some_and(|own| own.advertised == to) {
            return self.handle_message(message);
        }
        let to = Destination::of(node, to);
        self.actions.push(Action::Send { to, message });
        Ok(())
    }

    fn send_to_controller(&mut self, message: BrokerMessage) -> Result<(), String> {
        if self.controller.is_some() {
            return self.handle_broker_message(message);
        }
        let image = self.quorum.image();
        if let Some((node, address)) = self.quorum.leader_node().zip(self.quorum.leader_address()) {
            let to = Destination::of(node, address.clone());
            let message = Message::ToController {
                cluster_id: image.cluster_id().to_string(),
                message,
            };
            self.actions.push(Action::Send { to, message });
        }
        Ok(())
    }

    /// Polls until all components wait for an event. A quorum of one commits within this call.
    fn run(&mut self) -> Result<(), String> {
        loop {
            self.poll_quorum()?;
            if !(self.poll_broker()?
                || self.poll_controller()
                || self.poll_commands()
                || self.poll_quorum_calls()
                || self.poll_shutdown())
            {
                break;
            }
        }
        if let Some(broker) = &mut self.broker {
            self.actions.extend(
                broker
                    .publisher
                    .poll(self.quorum.image())
                    .map(Action::Publish),
            );
        }
        self.poll_readiness();
        Ok(())
    }

    fn poll_quorum(&mut self) -> Result<(), String> {
        for (to, mut message) in self.quorum.poll().map_err(|error| error.to_string())? {
            message.clock = self.clocks.reading(self.now);
            self.actions.push(Action::Send {
                to,
                message: Message::Quorum(message),
            });
        }
        if !self.has_identity && self.identity().is_some() {
            self.has_identity = true;
            self.actions.push(Action::ClusterIdAdopted);
        }
        if let Some(outcome) = self.quorum.take_outcome() {
            self.handle_outcome(outcome)?;
        }
        let term = self.quorum.controller_term();
        if term != self.controller.as_ref().map(|it| it.term) {
            if self.is_decision_in_flight() {
                self.quorum.withdraw();
            }
            self.controller = term.map(|term| ActiveController {
                term,
                state: self.new_controller(),
                in_flight: None,
                loads: BTreeMap::new(),
                backoff_until: Duration::ZERO,
            });
        }
        Ok(())
    }

    fn new_controller(&self) -> Controller {
        let mut controller = Controller::new(self.controller_settings());
        controller.assume_damaged(self.image(), self.shared_reports().damaged);
        for address in self.quorum.closed_listeners() {
            controller.handle_connection_refused(self.image(), address);
        }
        controller
    }

    fn controller_settings(&self) -> ControllerSettings {
        let cluster = &self.settings.cluster;
        ControllerSettings {
            session_timeout: cluster.is_clustered().then_some(cluster.session_timeout),
            leader_rebalance_interval: cluster.leader_rebalance_interval,
            election_defaults: self.election_defaults(),
            internal_topics: cluster.internal_topics,
            features: self.context.features,
            is_dedicated: !cluster.has_broker_role,
        }
    }

    fn election_defaults(&self) -> Entries {
        let entries = ELECTION_SETTINGS.into_iter().chain(CONTROLLER_SETTINGS);
        let entries = entries.filter_map(|name| self.settings.static_entries.get_key_value(name));
        entries
            .map(|(name, text)| (name.clone(), text.clone()))
            .collect()
    }

    fn handle_outcome(&mut self, outcome: Outcome) -> Result<(), String> {
        if let Some(controller) = &mut self.controller
            && let Some(events) = controller.in_flight.take()
        {
            match outcome {
                Outcome::Applied => events.log(),
                Outcome::Conflict | Outcome::Unknown => {}
                Outcome::Refused(error) if !self.settings.cluster.is_clustered() => {
                    return Err(format!("the broker cannot register: {error}"));
                }
                Outcome::Refused(error) => {
                    warn!(%error, "the controller cannot store its decision and will try again");
                    controller.backoff_until = self.now + REFUSAL_BACKOFF;
                }
            }
            return Ok(());
        }
        self.commands.handle_outcome(outcome);
        Ok(())
    }

    /// Like the other `poll_` functions, returns true if it did something that another component must see.
    fn poll_broker(&mut self) -> Result<bool, String> {
        let wants_shutdown = self.shutdown.is_some() && self.hands_over();
        let Some(LocalBroker {
            lifecycle,
            publisher,
        }) = &mut self.broker
        else {
            return Ok(false);
        };
        lifecycle.follow(self.quorum.image())?;
        self.commands.answer(publisher.published());
        // Sends no heartbeat, or the node would be given partitions that it never learns about.
        if self.quorum.is_disk_full() {
            return Ok(false);
        }
        let message = self.quorum.leader_node().and_then(|leader| {
            lifecycle.poll(leader, publisher.published(), wants_shutdown, self.now)
        });
        let Some(message) = message else {
            return Ok(false);
        };
        if let BrokerMessage::Heartbeat(heartbeat) = &message {
            self.share_report(heartbeat);
        }
        let leader = self.quorum.leader_node();
        if self.settings.cluster.has_broker_role
            && leader.is_some_and(|it| self.image().dedicated_controller(it).is_some())
        {
            self.send_to_controller(BrokerMessage::Defaults(BrokerDefaults {
                elections: self.election_defaults(),
                internal_topics: self.settings.cluster.internal_topics,
            }))?;
        }
        self.send_to_controller(message).map(|()| true)
    }

    /// The quorum takes one proposal of this node at a time: the controller's, or a batch of commands.
    fn is_decision_in_flight(&self) -> bool {
        self.controller
            .as_ref()
            .is_some_and(|it| it.in_flight.is_some())
    }

    fn poll_controller(&mut self) -> bool {
        let Some(controller) = &mut self.controller else {
            return false;
        };
        if controller.in_flight.is_some()
            || self.commands.is_in_flight()
            || self.now < controller.backoff_until
        {
            return false;
        }
        let Some((entries, changes)) = controller.state.decide(self.quorum.image()) else {
            return false;
        };
        controller.in_flight = Some(Events::of_decision(self.quorum.image(), &entries, changes));
        self.quorum.propose(&entries);
        true
    }

    fn poll_commands(&mut self) -> bool {
        if !self.commands.is_waiting() {
            return false;
        }
        let is_clustered = self.settings.cluster.is_clustered();
        if is_clustered && (self.has_lost_quorum() || self.commands.has_stalled(self.now)) {
            let reason = self
                .waiting_for_cluster()
                .unwrap_or_else(|| "the change was not confirmed in time".to_owned());
            let error = ControllerErrorKind::NotController.with(format!(
                "The controller is not available ({reason}); try again."
            ));
            self.refuse_commands(&error);
            return false;
        }
        if self.is_decision_in_flight() || self.waiting_for_cluster().is_some() {
            return false;
        }
        let (image, voters) = (self.quorum.image(), self.quorum.status().voters);
        let reports = self.shared_reports();
        self.context.defaults = (self.own_defaults).in_force(image, &self.settings.static_entries);
        let Some(entries) = self
            .commands
            .decide(image, voters, reports, &mut self.context)
        else {
            return false;
        };
        self.quorum.propose(entries);
        true
    }

    fn refuse_commands(&mut self, error: &ControllerError) {
        if self.commands.is_in_flight() {
            self.quorum.withdraw();
        }
        self.commands.refuse_waiting(error);
    }
}

#[cfg(test)]
mod tests;

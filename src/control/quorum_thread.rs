//! The thread that runs the [`ControlPlane`] and its connections. It blocks on the metadata files and on nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;

use super::transport::{self, Controllers, KafkaClient, Outbound, PeerEvent};
use ringmain_base::TimestampMs;
use ringmain_base::compact::CollectCompact;
use ringmain_base::time::monotonic_now;
use ringmain_cluster::control::{ControlReceiver, Request};
use ringmain_cluster::plane::{Action, ControlPlane, Event, Message, TICK_INTERVAL};
use ringmain_cluster::reports::{BrokerEpoch, IsrChange};
use ringmain_cluster::store::RealFiles;
use ringmain_cluster::{ControlHandle, MetadataImage, control_channel};
use ringmain_config::BrokerConfig;
use ringmain_engine::net::handshake_thread::HandshakeThread;
use ringmain_engine::replica_manager::startup::sweep::mark_dropped;
use ringmain_engine::shard::SharedQuorumContact;
use ringmain_io::folders::RealFolders;
use ringmain_observability::logging;
use ringmain_security::image::SecurityImage;
use ringmain_security::node::NodeSecurity;
use ringmain_status::AdminState;
use ringmain_status::cluster::QuorumSummary;

/// The capacity of each channel into the thread. If one is full, senders wait, except that shards resend their ISR
/// changes later.
const QUEUED_EVENTS_MAX: usize = 64;
const SINGLE_NODE_TICK_INTERVAL: Duration = Duration::from_secs(1);
/// The name under which `/readyz` shows the control plane's reason.
const HEALTH_PART: &str = "quorum";

pub struct QuorumThread {
    pub config: Arc<BrokerConfig>,
    pub plane: ControlPlane<RealFiles>,
    /// The origin of the control plane's clock.
    pub origin: Instant,
    pub state: AdminState,
    pub is_clustered: bool,
    pub security: Arc<NodeSecurity>,
}

/// The thread ends when all clones are dropped.
#[derive(Clone)]
pub struct QuorumLink {
    pub control: ControlHandle,
    pub isr_changes: flume::Sender<Vec<IsrChange>>,
    pub contact: Arc<SharedQuorumContact>,
    events: mpsc::Sender<Event>,
    progress: watch::Receiver<Progress>,
}

/// The state that the control plane publishes to the rest of the node.
#[derive(Default)]
pub struct Progress {
    /// The image to start the shards with, and the directory id. `None` until the node belongs to a cluster.
    pub joined: Option<(Arc<MetadataImage>, String)>,
    /// The newest image, until the first is published.
    pub unpublished: Option<Arc<MetadataImage>>,
    /// The newest image to publish, numbered from 1.
    pub publish: Option<(u64, Arc<MetadataImage>)>,
    pub is_ready: bool,
    pub may_stop: Option<Option<BrokerEpoch>>,
}

struct Inputs {
    events: mpsc::Receiver<Event>,
    requests: ControlReceiver,
    isr_changes: flume::Receiver<Vec<IsrChange>>,
    contact: Arc<SharedQuorumContact>,
    listener: Option<TcpListener>,
    handshakes: Option<HandshakeThread>,
    clients: mpsc::Sender<KafkaClient>,
}

impl QuorumLink {
    /// Waits for an image to publish whose number is above `published`, and returns both.
    pub async fn image_after(&self, published: u64) -> (u64, Arc<MetadataImage>) {
        self.wait_for(|it| it.publish.clone().filter(|(number, _)| *number > published))
            .await
    }

    pub async fn send(&self, event: Event) {
        // The thread outlives all `QuorumLink` handles.
        let _ = self.events.send(event).await;
    }

    pub async fn wait_for<T>(&self, select: impl Fn(&Progress) -> Option<T>) -> T {
        let mut progress = self.progress.clone();
        loop {
            if let Some(found) = select(&progress.borrow_and_update()) {
                return found;
            }
            progress
                .changed()
                .await
                .expect("the quorum thread outlives its links");
        }
    }
}

impl QuorumThread {
    pub fn spawn(
        self,
        listener: Option<std::net::TcpListener>,
        clients: mpsc::Sender<KafkaClient>,
    ) -> io::Result<(QuorumLink, JoinHandle<()>)> {
        let runtime = ringmain_io::tasks::runtime()?;
        let listener = listener
            .map(|listener| {
                let _context = runtime.enter();
                listener.set_nonblocking(true)?;
                TcpListener::from_std(listener)
            })
            .transpose()?;
        let (control, requests) = control_channel();
        let (event_sender, events) = mpsc::channel(QUEUED_EVENTS_MAX);
        let (isr_sender, isr_changes) = flume::bounded(QUEUED_EVENTS_MAX);
        let (progress_sender, progress) = watch::channel(Progress {
            joined: self.joined(),
            ..Progress::default()
        });
        let has_tls = self.security.controller().protocol().has_tls();
        let contact = Arc::<SharedQuorumContact>::default();
        let inputs = Inputs {
            events,
            requests,
            isr_changes,
            contact: Arc::clone(&contact),
            listener,
            handshakes: has_tls.then(HandshakeThread::spawn).transpose()?,
            clients,
        };
        let thread = thread::Builder::new()
            .name("quorum".to_owned())
            .spawn(move || {
                runtime.block_on(self.run(inputs, progress_sender));
                // Does not wait for a DNS lookup.
                runtime.shutdown_background();
            })?;
        Ok((
            QuorumLink {
                control,
                isr_changes: isr_sender,
                contact,
                events: event_sender,
                progress,
            },
            thread,
        ))
    }

    async fn run(mut self, mut inputs: Inputs, progress: watch::Sender<Progress>) {
        let (peer_sender, mut peers) = mpsc::channel(QUEUED_EVENTS_MAX);
        let (greeting, own) = watch::channel(self.plane.greeting());
        if let Some(listener) = inputs.listener {
            let state = self.state.clone();
            tokio::spawn(transport::accept(
                listener,
                peer_sender.clone(),
                own.clone(),
                Arc::clone(&self.security),
                inputs.handshakes,
                inputs.clients,
                move || state.count_failed_authentication(),
            ));
        }
        let mut controllers =
            Controllers::new(peer_sender.clone(), own.clone(), Arc::clone(&self.security));
        let mut outbound = Outbound::new(peer_sender, own, Arc::clone(&self.security));
        let mut ticks = tokio::time::interval(if self.is_clustered {
            TICK_INTERVAL
        } else {
            SINGLE_NODE_TICK_INTERVAL
        });
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut event, mut shared) = (Event::Tick, SecurityImage::default());
        loop {
            let is_tick = matches!(event, Event::Tick);
            let actions = self.plane.handle(self.origin.elapsed(), event);
            let newest = self.plane.image().security();
            if !newest.is_clone_of(&shared) {
                self.security.set_image(newest);
                shared = newest.clone();
            }
            self.security.set_voter(self.plane.is_voter());
            let is_dial_only = self.security.is_dial_only();
            controllers.follow(match is_dial_only {
                true => self.plane.controller_addresses(),
                false => BTreeMap::new(),
            });
            for action in actions {
                let controllers = is_dial_only.then_some(&controllers);
                self.perform(action, &mut outbound, controllers, &progress);
            }
            if is_tick {
                greeting.send_replace(self.plane.greeting());
                let mut dial_only = outbound.dial_only_brokers();
                dial_only.extend(is_dial_only.then_some(self.config.node_id));
                self.plane.set_dial_only_brokers(dial_only);
                self.share_contact(&inputs.contact);
                self.report_status();
                progress.send_if_modified(|it| {
                    it.unpublished = it.publish.is_none().then(|| Arc::clone(self.plane.image()));
                    it.unpublished.is_some()
                });
            }
            // Lets the connections send before the next event blocks on a flush.
            tokio::task::yield_now().await;
            event = tokio::select! {
                _ = ticks.tick() => Event::Tick,
                Some(event) = peers.recv() => match event {
                    PeerEvent::Message(message) => Event::Message(message),
                    PeerEvent::Refused(address) => Event::ConnectionRefused(address),
                    PeerEvent::Reachability(to, failure) => Event::Reachability(to, failure),
                    PeerEvent::Reverse(connection) => {
                        outbound.adopt(connection);
                        Event::Tick
                    }
                },
                Ok(changes) = inputs.isr_changes.recv_async() => Event::IsrChanges(changes),
                Ok(request) = inputs.requests.requests().recv_async(), if self.plane.accepts_requests() => {
                    self.batch_requests(request, &inputs.requests)
                }
                event = inputs.events.recv() => match event { Some(event) => event, None => break },
            };
        }
        self.plane.close();
        if progress.borrow().publish.is_some() {
            self.mark_late_deletions();
        }
    }

    /// Marks the topics that were deleted after the shards stopped. A metadata snapshot may hide those deletions from
    /// the next startup.
    fn mark_late_deletions(&self) {
        let (published, newest) = (self.state.image(), self.plane.image());
        let deleted: BTreeSet<_> = published
            .topics_gone_in(newest)
            .map(|it| it.id)
            .collect_compact();
        let Some(dirs) = self.state.log_dirs().filter(|_| !deleted.is_empty()) else {
            return;
        };
        for (_, dir) in dirs.online() {
            if let Err(error) =
                mark_dropped::<RealFolders>(&dir.path, newest, &deleted, self.config.node_id)
            {
                ringmain_base::log::warn!(%error, "cannot remove a deleted topic; the next start removes it or puts it aside");
            }
        }
    }

    /// A single-node quorum commits within each event, so the requests that arrived during the last flush are batched.
    fn batch_requests(&mut self, mut last: Request, waiting: &ControlReceiver) -> Event {
        while self.plane.accepts_requests()
            && let Ok(next) = waiting.requests().try_recv()
        {
            self.plane.queue_request(std::mem::replace(&mut last, next));
        }
        Event::Request(last)
    }

    fn perform(
        &mut self,
        action: Action,
        outbound: &mut Outbound<Message>,
        controllers: Option<&Controllers<Message>>,
        progress: &watch::Sender<Progress>,
    ) {
        match action {
            Action::Send { to, message } => {
                let message = match controllers {
                    Some(controllers) => controllers.route(&to, message),
                    None => Some(message),
                };
                if let Some(message) = message {
                    outbound.send(&to, &message);
                }
            }
            Action::ClusterIdAdopted => progress.send_modify(|it| it.joined = self.joined()),
            Action::Publish(image) => progress.send_modify(|it| {
                it.publish = Some((
                    it.publish.as_ref().map_or(1, |(number, _)| number + 1),
                    image,
                ));
            }),
            Action::Ready => {
                self.report_status();
                progress.send_modify(|it| it.is_ready = true);
            }
            Action::MayStop { epoch } => progress.send_modify(|it| it.may_stop = Some(epoch)),
            Action::Fatal(message) => {
                // A node that may have been replaced must stop serving. The logs recover as after a crash.
                logging::exit(1, &message);
            }
        }
    }

    fn joined(&self) -> Option<(Arc<MetadataImage>, String)> {
        Some((
            Arc::clone(self.plane.image()),
            self.plane.identity()?.directory_id.clone(),
        ))
    }

    /// Converts from the control plane's clock to the shards' clock.
    fn share_contact(&mut self, shared: &SharedQuorumContact) {
        let own = TimestampMs::now();
        (shared.clock).set(self.plane.cluster_time(self.origin.elapsed(), own));
        let (mut contact, now) = (self.plane.quorum_contact(), monotonic_now());
        contact.at = now.saturating_sub(self.origin.elapsed().saturating_sub(contact.at));
        shared.set(contact);
    }

    fn report_status(&self) {
        if !self.is_clustered {
            return;
        }
        let status = self.plane.status();
        match &status.not_ready {
            Some(reason) => {
                // The control plane knows only of the connections that this node has dialed.
                let denial = self.security.recent_peer_denial();
                let reason = match denial.filter(|it| !reason.contains(it.as_str())) {
                    Some(denial) => format!("{reason}; this node refuses another: {denial}"),
                    None => reason.clone(),
                };
                self.state.health().set(HEALTH_PART, &reason)
            }
            None => self.state.health().clear(HEALTH_PART),
        }
        let quorum = status.quorum;
        self.state.set_quorum(QuorumSummary {
            controller: quorum.leader.map(|node| node.0),
            term: quorum.term,
            voters: quorum.voters.iter().map(|node| node.0).collect(),
            learners: quorum.learners.iter().map(|node| node.0).collect(),
        });
    }
}

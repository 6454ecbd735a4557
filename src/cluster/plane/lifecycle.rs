//! The broker's lifecycle: it registers, sends heartbeats while its shards are alive, and requests a controlled
//! shutdown. A dedicated controller does the same without shards.

use std::time::Duration;

use super::PlaneSettings;
use super::message::BrokerMessage;
use crate::controller::registration::{BrokerIdentity, RegistrationReply, RegistrationRequest};
use crate::controller::sessions::Heartbeat;
use crate::controller::{retention_files, tier_stores};
use crate::image::{ELECTION_SETTINGS, MetadataImage};
use crate::reports::{BrokerEpoch, Incarnation, ReplicaReport};
use ringmain_base::NodeId;
use ringmain_config::Endpoint;

/// A newly elected leader drops messages until it is the active controller, so a waiting broker retries at this shorter
/// interval.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Lifecycle {
    /// Its report is kept current, for the heartbeats too.
    request: RegistrationRequest,
    has_broker_role: bool,
    /// The node is a broker without an object store, and has not been active yet.
    starts_without_store: bool,
    /// `None` on a single node, which sends no heartbeats.
    heartbeat_interval: Option<Duration>,
    /// `None` until the image has this process's registration.
    epoch: Option<BrokerEpoch>,
    has_sent_request: bool,
    alive_at: Duration,
    sequence: u64,
    /// When and in which state the last message was sent. If `None`, the next message is sent at once.
    sent: Option<(Duration, ReportedState)>,
}

/// When any of these fields changes, a message is sent to the controller at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ReportedState {
    controller: NodeId,
    registered: Option<BrokerEpoch>,
    wants_shutdown: bool,
    /// The published version, while the broker waits to be unfenced.
    catching_up: Option<i64>,
}

/// Whether the node may run as a dedicated controller, which would never serve its replicas.
pub fn check_controller_role(image: &MetadataImage, node: NodeId) -> Result<(), String> {
    match image.replica_count(node) {
        0 => Ok(()),
        count => Err(format!(
            "`process.roles` is `controller`, but node {node} has replicas ({count}), which a dedicated controller does not \
             serve. Start it with the role `broker` and run `ringmain cluster decommission {node}` first, or give \
             the controller another node.id and an empty directory"
        )),
    }
}

impl Lifecycle {
    pub fn new(
        settings: &PlaneSettings,
        identity: BrokerIdentity,
        report: ReplicaReport,
        now: Duration,
    ) -> Self {
        let cluster = &settings.cluster;
        let mut file = settings.static_entries.clone();
        file.retain(|name, _| ELECTION_SETTINGS.contains(&name.as_str()));
        file.extend(retention_files::report(&settings.static_entries));
        file.extend([tier_stores::report(&settings.static_entries)]);
        Self {
            starts_without_store: cluster.has_broker_role
                && tier_stores::has_store(&file) == Some(false),
            request: RegistrationRequest {
                node: settings.node,
                incarnation: settings.incarnation,
                identity,
                controller: cluster
                    .controller_listener
                    .as_ref()
                    .map(|it| it.advertised.clone()),
                metadata_levels: cluster.metadata_levels,
                replaces: None,
                probed: None,
                report,
                file: Some(file),
            },
            has_broker_role: cluster.has_broker_role,
            heartbeat_interval: cluster.is_clustered().then_some(cluster.heartbeat_interval),
            epoch: None,
            has_sent_request: false,
            alive_at: now,
            sequence: 0,
            sent: None,
        }
    }

    pub fn shards_alive(&mut self, report: ReplicaReport, now: Duration) {
        self.alive_at = now;
        if report != self.request.report {
            self.request.report = report;
            self.sent = None;
        }
    }

    /// An error ends the process.
    pub fn handle_reply(
        &mut self,
        to: Incarnation,
        reply: RegistrationReply,
    ) -> Result<(), String> {
        if to != self.request.incarnation || self.epoch.is_some() {
            return Ok(());
        }
        match reply {
            RegistrationReply::Probe(epoch) if self.request.probed < Some(epoch) => {
                self.request.probed = Some(epoch);
                self.sent = None;
                Ok(())
            }
            RegistrationReply::Probe(_) => Ok(()),
            RegistrationReply::Duplicate { holder } => {
                Err(self.duplicate("is in use by the running node", &holder))
            }
        }
    }

    /// An error ends the process: if it registered again, two processes would keep taking the id from each other.
    pub fn follow(&mut self, image: &MetadataImage) -> Result<(), String> {
        match image.registration(self.request.node) {
            Some(it) if it.incarnation == self.request.incarnation => self.epoch = Some(it.epoch),
            Some(it) if self.epoch.is_some() => {
                return Err(self.duplicate(
                    "was taken over by the node",
                    it.controller.as_ref().unwrap_or(&it.inter_broker),
                ));
            }
            // As in Kafka, a controller that was unregistered while it ran registers again. It has no replicas to lose.
            None if self.epoch.is_some() && !self.has_broker_role => {
                (self.epoch, self.request.replaces) = (None, None);
            }
            None if self.epoch.is_some() => {
                return Err(format!(
                    "node {} was unregistered while this process was unreachable; start it again to rejoin the cluster",
                    self.request.node
                ));
            }
            other => {
                self.request.replaces = other.map(|it| it.epoch);
                if !self.has_broker_role {
                    check_controller_role(image, self.request.node)?;
                }
            }
        }
        // The node has started from stored metadata, which may lack a tiered topic.
        if self.starts_without_store && self.epoch.is_some() {
            tier_stores::check_start_without_store(image)?;
            self.starts_without_store = !self.is_active_in(image);
        }
        Ok(())
    }

    fn duplicate(&self, what: &str, holder: &Endpoint) -> String {
        format!(
            "duplicate node id: node.id {} {what} at {}; give each node its own `node.id` and data directory",
            self.request.node,
            holder.to_string().escape_debug()
        )
    }

    /// Whether `image` has this process as an active broker or controller.
    pub fn is_active_in(&self, image: &MetadataImage) -> bool {
        let node = self.request.node;
        image.is_in_service(node)
            && image
                .registration(node)
                .is_some_and(|it| it.incarnation == self.request.incarnation)
    }

    /// The epoch that a clean stop records. A process that never registered has not written to its logs. A process that
    /// has sent a request may be registered without knowing it, and the former epoch would then make its directory look
    /// like a restored copy.
    pub fn clean_stop_epoch(&self) -> Option<BrokerEpoch> {
        let previous = self.request.identity.previous_epoch;
        self.epoch.or(previous.filter(|_| !self.has_sent_request))
    }

    /// Returns the message to send to the controller now, if any.
    pub fn poll(
        &mut self,
        controller: NodeId,
        published: &MetadataImage,
        wants_shutdown: bool,
        now: Duration,
    ) -> Option<BrokerMessage> {
        let situation = ReportedState {
            controller,
            registered: self.epoch.or(self.request.replaces),
            wants_shutdown,
            catching_up: (!self.is_active_in(published)).then(|| published.version()),
        };
        let interval = match self.heartbeat_interval {
            None if self.epoch.is_some() => return None,
            None => RETRY_INTERVAL,
            Some(interval) if now > self.alive_at + 2 * interval && !wants_shutdown => return None,
            Some(interval) if wants_shutdown || situation.catching_up.is_some() => {
                interval.min(RETRY_INTERVAL)
            }
            Some(interval) => interval,
        };
        if self
            .sent
            .is_some_and(|(at, last_sent)| last_sent == situation && now < at + interval)
        {
            return None;
        }
        self.sent = Some((now, situation));
        let Some(epoch) = self.epoch else {
            self.has_sent_request |= !wants_shutdown;
            let register = match self.has_broker_role {
                true => BrokerMessage::Register,
                false => BrokerMessage::RegisterController,
            };
            return (!wants_shutdown).then(|| register(Box::new(self.request.clone())));
        };
        self.sequence += 1;
        Some(BrokerMessage::Heartbeat(Heartbeat {
            node: self.request.node,
            epoch,
            sequence: self.sequence,
            published_version: published.version(),
            wants_shutdown,
            report: self.request.report.clone(),
            file: self.request.file.clone(),
        }))
    }
}

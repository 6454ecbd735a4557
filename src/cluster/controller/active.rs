//! The active controller: registers, fences and unfences brokers, and elects leaders.
//!
//! One exists for each term in which this node leads the quorum. Its inputs only update its in-memory state.
//! [`Controller::decide`] compares that state with the image, so a decision that was not applied is simply made again.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringmain_base::log::error;

use super::draft::Drafts;
use super::elect_leaders::{self, ElectionType};
use super::failover::{Deadlines, Failover};
use super::registration::{BrokerDefaults, RegistrationReply, RegistrationRequest, Restart};
use super::sessions::{Heartbeat, Session, Sessions};
use super::{features, internal_topics, isr, node_files, retention_files, throttles, tier_stores};
use crate::entries::MetadataEntry;
use crate::image::balancing::REPAIRS_BY_DEFAULT;
use crate::image::{
    BrokerImage, CONTROLLER_SETTINGS, ELECTION_SETTINGS, MetadataImage, Overrides, Registration,
};
use crate::records::MetadataRecord;
use crate::reports::{DamagedReplicas, IsrChange, SharedReports};
use ringmain_base::NodeId;
use ringmain_base::compact::CollectCompact;
use ringmain_config::Endpoint;
use ringmain_config::cluster::InternalTopics;
use ringmain_protocol::versions::FeatureRange;
use ringmain_storage::log_manager::PartitionKey;

/// The maximum number of pending registrations. Further requests are dropped, and their senders retry.
const PENDING_REGISTRATIONS_MAX: usize = 256;
/// After a scan that changed nothing, a scan triggered by heartbeats waits one millisecond per this many partitions.
/// Otherwise a new controller would scan once for each broker's first heartbeat. Fencing never waits.
const PARTITIONS_PER_PAUSE_MS: usize = 500;

#[derive(Debug, Clone)]
pub struct ControllerSettings {
    /// `None` on a single node, whose session never expires.
    pub session_timeout: Option<Duration>,
    pub leader_rebalance_interval: Option<Duration>,
    /// From this node's file. Its [`ELECTION_SETTINGS`] are stored with the second broker, for nodes that report no file.
    pub election_defaults: Overrides,
    pub internal_topics: InternalTopics,
    pub features: &'static [FeatureRange],
    /// Whether this node is a dedicated controller, which uses the [`BrokerDefaults`] that brokers send.
    pub is_dedicated: bool,
}

#[derive(Debug)]
pub struct Controller {
    settings: ControllerSettings,
    /// On a dedicated controller, the defaults that were received last.
    broker_defaults: Option<BrokerDefaults>,
    /// The time since the controller became active, excluding pauses of this process.
    clock: Duration,
    sessions: Sessions,
    /// Ordered by the time of the last request, oldest first.
    pending: Vec<PendingRegistration>,
    isr_changes: BTreeMap<PartitionKey, IsrChange>,
    deadlines: Deadlines,
    /// The nodes that have registered in this term with a restored copy of their directory.
    restored: BTreeSet<NodeId>,
    /// The last image in which no partition needed a failover, and until when that holds without new input.
    settled: Option<(MetadataImage, Duration)>,
    next_scan_at: Duration,
    /// The version of the last image whose stored settings needed no change. New input resets it.
    settings_checked_in: Option<i64>,
    #[cfg(test)]
    pub scans: usize,
    rebalanced_at: Duration,
}

#[derive(Debug)]
struct PendingRegistration {
    request: RegistrationRequest,
    is_broker: bool,
    first_received_at: Duration,
    last_received_at: Duration,
}

/// What to log once a decision is applied.
#[derive(Debug, Default)]
pub struct Changes {
    pub brokers: Vec<(NodeId, String)>,
    pub partitions: Drafts,
}

impl Controller {
    pub fn new(settings: ControllerSettings) -> Self {
        Self {
            settings,
            broker_defaults: None,
            clock: Duration::ZERO,
            sessions: Sessions::new(),
            pending: Vec::new(),
            isr_changes: BTreeMap::new(),
            deadlines: Deadlines::new(),
            restored: BTreeSet::new(),
            settled: None,
            next_scan_at: Duration::ZERO,
            settings_checked_in: None,
            #[cfg(test)]
            scans: 0,
            rebalanced_at: Duration::ZERO,
        }
    }

    /// Advances the clock. A long step means that this process was paused and received no heartbeats, so the step is
    /// capped.
    pub fn advance(&mut self, elapsed: Duration) {
        let Some(timeout) = self.settings.session_timeout else {
            return;
        };
        self.clock += elapsed.min(timeout / 6);
        for session in self.sessions.values_mut() {
            if self.clock > session.renewed_at + timeout
                && session.expire("no heartbeat within the session timeout")
            {
                self.settled = None;
            }
        }
        self.pending
            .retain(|it| self.clock <= it.last_received_at + timeout);
    }

    pub(crate) fn clock(&self) -> Duration {
        self.clock
    }

    /// The time of each node's last heartbeat or registration, or else of this controller's start.
    pub(crate) fn heard_at(&self) -> impl Iterator<Item = (NodeId, Duration)> {
        self.sessions
            .iter()
            .map(|(node, it)| (*node, it.renewed_at))
    }

    /// Seeds a new controller with the known damaged replicas, because its first elections may precede the brokers'
    /// first heartbeats.
    pub(crate) fn assume_damaged(&mut self, image: &MetadataImage, damaged: DamagedReplicas) {
        for (node, key) in damaged {
            if !self.sessions.contains_key(&node) {
                self.open_sessions(image);
            }
            if let Some(session) = self.sessions.get_mut(&node) {
                session.damaged.insert(key);
            }
        }
    }

    pub(crate) fn handle_heartbeat(&mut self, image: &MetadataImage, heartbeat: Heartbeat) {
        self.open_sessions(image);
        let is_fenced = match image.broker(heartbeat.node) {
            Some(broker) => broker.fenced,
            None => !image.is_in_service(heartbeat.node),
        };
        let fenced_in = is_fenced.then(|| image.version());
        if let Some(session) = self.sessions.get_mut(&heartbeat.node)
            && session.renew(heartbeat, fenced_in, self.clock)
        {
            (self.settled, self.settings_checked_in) = (None, None);
        }
    }

    /// Fencing a live broker by mistake costs only a failover: safety rests on epochs.
    pub(crate) fn handle_connection_refused(&mut self, image: &MetadataImage, address: &Endpoint) {
        self.open_sessions(image);
        for (node, session) in &mut self.sessions {
            if image
                .registration(*node)
                .is_some_and(|it| it.controller.as_ref() == Some(address))
                && session.expire("its controller port refuses connections")
            {
                self.settled = None;
            }
        }
    }

    pub(crate) fn handle_isr_changes(&mut self, image: &MetadataImage, changes: Vec<IsrChange>) {
        let current = changes.into_iter().filter(|it| isr::is_current(image, it));
        self.isr_changes.extend(current.map(|it| (it.key, it)));
    }

    pub(crate) fn handle_broker_defaults(&mut self, mut defaults: BrokerDefaults) {
        if self.settings.is_dedicated {
            let elections = &mut defaults.elections;
            elections.retain(|name, _| ELECTION_SETTINGS.contains(&name.as_str()));
            self.broker_defaults = Some(defaults);
        }
    }

    /// Returns a reply, and where to send it, if the node id may still be in use.
    pub(crate) fn handle_registration(
        &mut self,
        image: &MetadataImage,
        request: RegistrationRequest,
        is_broker: bool,
    ) -> Option<(Endpoint, RegistrationReply)> {
        self.open_sessions(image);
        let (node, incarnation) = (request.node, request.incarnation);
        let holder = image.registration(node);
        if node.0 < 0 || holder.is_some_and(|it| it.incarnation == incarnation) {
            return None;
        }
        let earlier = self
            .pending
            .iter()
            .position(|it| (it.request.node, it.request.incarnation) == (node, incarnation));
        let first_received_at = earlier.map_or(self.clock, |index| {
            self.pending.remove(index).first_received_at
        });
        let mut reply = None;
        if let Some(session) = self.sessions.get_mut(&node).filter(|it| it.is_alive()) {
            match holder
                .and_then(|it| it.controller.clone())
                .zip(self.settings.session_timeout)
            {
                Some((holder, timeout)) if request.probed != Some(session.epoch) => {
                    if session.has_heartbeat() && session.renewed_at > first_received_at + timeout {
                        return Some((
                            request.controller?,
                            RegistrationReply::Duplicate { holder },
                        ));
                    }
                    reply = Some((holder, RegistrationReply::Probe(session.epoch)));
                }
                _ => {
                    session.expire("another process has its address");
                    self.settled = None;
                }
            }
        }
        if self.pending.len() < PENDING_REGISTRATIONS_MAX {
            self.pending.push(PendingRegistration {
                request,
                is_broker,
                first_received_at,
                last_received_at: self.clock,
            });
        }
        reply
    }

    /// Each registration starts with a whole session timeout, under a new controller too.
    fn open_sessions(&mut self, image: &MetadataImage) {
        self.sessions
            .retain(|node, _| image.registration(*node).is_some());
        for (node, registration) in image.registrations() {
            let session = self.sessions.get(&node);
            if session.is_none_or(|it| it.epoch != registration.epoch) {
                self.sessions
                    .insert(node, Session::new(registration.epoch, self.clock));
            }
        }
    }

    /// The entries that `image` needs now, to be applied together or not at all.
    pub(crate) fn decide(
        &mut self,
        image: &MetadataImage,
    ) -> Option<(Vec<MetadataEntry>, Changes)> {
        self.open_sessions(image);
        let (mut entries, mut changes) = (Vec::new(), Changes::default());
        let restarts = self.decide_brokers(image, &mut entries, &mut changes);
        let mut decided = applied(Cow::Borrowed(image), &entries)?;
        if !entries.is_empty() || self.settings_checked_in != Some(image.version()) {
            let settings = Vec::from_iter(self.publish_settings(&decided));
            decided = applied(decided, &settings)?;
            entries.extend(settings);
            let ended = throttles::end_finished(&decided);
            decided = applied(decided, &ended)?;
            entries.extend(ended);
            self.settings_checked_in = entries.is_empty().then(|| image.version());
        }
        if !entries.is_empty() {
            (self.settled, self.next_scan_at) = (None, self.clock);
        }
        let image = &*decided;
        let needs_failover = self.is_scan_due(image);
        if needs_failover {
            changes.partitions = self.scan(image, &restarts);
        }
        self.isr_changes
            .retain(|_, change| isr::is_current(image, change));
        for change in self.isr_changes.values() {
            if changes.partitions.is_full() {
                break;
            }
            isr::decide(image, change, &mut changes.partitions);
        }
        entries.extend(changes.partitions.entries());
        if entries.is_empty() && needs_failover {
            (entries, changes.partitions) = internal_topics::grow(image, self.internal_topics());
        }
        if !entries.is_empty() {
            return Some((entries, changes));
        }
        if needs_failover {
            let next = self
                .deadlines
                .values()
                .copied()
                .filter(|it| *it > self.clock)
                .min();
            if self.settled.is_none() && !self.is_single_node() {
                self.next_scan_at = self.clock
                    + Duration::from_millis(
                        (image.partition_count() / PARTITIONS_PER_PAUSE_MS) as u64,
                    );
            }
            self.settled = Some((image.clone(), next.unwrap_or(Duration::MAX)));
        }
        self.rebalance(image)
    }

    fn is_scan_due(&self, image: &MetadataImage) -> bool {
        match &self.settled {
            None => self.clock >= self.next_scan_at,
            Some((settled, until)) => {
                !self.is_single_node()
                    && (settled.version() != image.version() || self.clock >= *until)
            }
        }
    }

    fn scan(&mut self, image: &MetadataImage, restarts: &BTreeMap<NodeId, Restart>) -> Drafts {
        #[cfg(test)]
        {
            self.scans += 1;
        }
        let settled = self.settled.as_ref().filter(|(settled, until)| {
            self.clock < *until && image.has_same_brokers_and_defaults(settled)
        });
        Failover {
            image,
            settled: settled.map(|(image, _)| image),
            sessions: &self.sessions,
            restarts,
            restored: &self.restored,
            deadlines: &mut self.deadlines,
            now: self.clock,
        }
        .decide()
    }

    fn internal_topics(&self) -> InternalTopics {
        match &self.broker_defaults {
            Some(defaults) => defaults.internal_topics,
            None if self.settings.is_dedicated => InternalTopics::default(),
            None => self.settings.internal_topics,
        }
    }

    /// Settings from a broker's file override those from a dedicated controller's file.
    fn election_defaults(&self) -> Overrides {
        let mut defaults = self.settings.election_defaults.clone();
        if let Some(of_broker) = &self.broker_defaults {
            defaults.extend(of_broker.elections.clone());
        }
        defaults
    }

    /// `image` includes this decision's registrations, so a node's file takes effect before the node can lead.
    fn publish_settings(&self, image: &MetadataImage) -> Option<MetadataEntry> {
        let (stored, own) = (image.election_defaults()?, &self.settings.election_defaults);
        let file_of = |node| {
            let registration = image.registration(node)?;
            let mut requests = self.pending.iter().map(|it| &it.request);
            let is_accepted = |it: &&RegistrationRequest| {
                (it.node, it.incarnation) == (node, registration.incarnation)
            };
            if let Some(request) = requests.find(is_accepted) {
                return request.file.clone();
            }
            let reported = self.sessions.get(&node).and_then(|it| it.file.clone());
            reported.or_else(|| node_files::stored_file(stored, node))
        };
        let mut settings = node_files::merge(image, stored, file_of);
        retention_files::merge(image, &mut settings, file_of);
        tier_stores::merge(image, &mut settings, file_of);
        for name in CONTROLLER_SETTINGS {
            match own.get(name) {
                Some(text) => settings.insert(name.to_owned(), text.clone()),
                None => settings.remove(name),
            };
        }
        (settings != *stored).then_some(MetadataEntry::ElectionDefaultsSet(settings))
    }

    fn is_single_node(&self) -> bool {
        self.settings.session_timeout.is_none()
    }

    fn rebalance(&mut self, image: &MetadataImage) -> Option<(Vec<MetadataEntry>, Changes)> {
        if self.clock <= self.rebalanced_at + self.settings.leader_rebalance_interval? {
            return None;
        }
        let damaged: DamagedReplicas = self
            .sessions
            .iter()
            .flat_map(|(node, it)| it.damaged.union(&it.unwritable).map(|key| (*node, *key)))
            .collect_compact();
        let reports = SharedReports {
            damaged,
            ..SharedReports::default()
        };
        let (partitions, _) = elect_leaders::decide(image, ElectionType::Preferred, None, &reports);
        let partitions = partitions.truncated();
        let entries = partitions.entries();
        if entries.is_empty() {
            self.rebalanced_at = self.clock;
            return None;
        }
        Some((
            entries,
            Changes {
                partitions,
                ..Changes::default()
            },
        ))
    }

    fn decide_brokers(
        &mut self,
        image: &MetadataImage,
        entries: &mut Vec<MetadataEntry>,
        changes: &mut Changes,
    ) -> BTreeMap<NodeId, Restart> {
        self.pending.retain(|it| {
            image
                .registration(it.request.node)
                .is_none_or(|holder| holder.incarnation != it.request.incarnation)
        });
        let accepted: BTreeMap<NodeId, &PendingRegistration> = self
            .pending
            .iter()
            .filter(|it| self.may_register(image, &it.request) && self.may_have_role(image, it))
            .map(|it| (it.request.node, it))
            .collect_compact();
        let mut restarts = BTreeMap::new();
        // After a crash of all nodes, removing replicas from an ISR one by one could leave a node that never returns as
        // its last member. So a new controller first learns which nodes are running, and all become eligible together.
        let is_unknown = |(node, it): (&NodeId, &Session)| {
            it.is_alive() && !it.has_heartbeat() && image.is_active(*node)
        };
        if !accepted.is_empty() && !self.is_single_node() && self.sessions.iter().any(is_unknown) {
            return restarts;
        }
        for (
            &node,
            PendingRegistration {
                request, is_broker, ..
            },
        ) in &accepted
        {
            if !is_broker {
                entries.extend(request.accept_as_controller(image));
                changes
                    .brokers
                    .push((node, "controller registered".to_owned()));
                continue;
            }
            let (registered, restart) = request.accept(image, self.is_single_node());
            entries.extend(registered);
            match request.has_older_copy() {
                true => self.restored.insert(node),
                false => self.restored.remove(&node),
            };
            let change = match restart {
                Restart {
                    has_new_directory: true,
                    ..
                } => "broker registered with a new data directory",
                Restart {
                    has_crashed: true, ..
                } => "broker registered after an unclean stop",
                _ => "broker registered",
            };
            if !self.is_single_node() || (restart.has_crashed && request.replaces.is_some()) {
                changes.brokers.push((node, change.to_owned()));
            }
            restarts.insert(node, restart);
        }
        if !restarts.is_empty() {
            entries.extend(
                features::first_levels(image, self.settings.features).map(MetadataEntry::Record),
            );
            let new_brokers = restarts
                .keys()
                .filter(|node| image.broker(**node).is_none())
                .count();
            if image.election_defaults().is_none()
                && (self.settings.is_dedicated || image.brokers().len() + new_brokers > 1)
            {
                let mut defaults = self.election_defaults();
                // An upgraded cluster has stored its first defaults already.
                defaults.insert(REPAIRS_BY_DEFAULT.to_owned(), "true".to_owned());
                entries.push(MetadataEntry::ElectionDefaultsSet(defaults));
            }
        }
        let registrations = image.registrations();
        for (node, registration) in registrations.filter(|(it, _)| !accepted.contains_key(it)) {
            let next = match image.broker(node) {
                Some(broker) => self.next_state(image, broker),
                None => self.next_controller_state(node, registration),
            };
            if let Some((entry, change)) = next {
                entries.push(entry);
                changes.brokers.push((node, change));
            }
        }
        restarts
    }

    fn may_have_role(&self, image: &MetadataImage, pending: &PendingRegistration) -> bool {
        if !pending.is_broker {
            return image.replica_count(pending.request.node) == 0;
        }
        !self.settings.is_dedicated
            || self.broker_defaults.is_some()
            || image.election_defaults().is_some()
    }

    fn next_controller_state(
        &self,
        node: NodeId,
        registration: &Registration,
    ) -> Option<(MetadataEntry, String)> {
        let session = self.sessions.get(&node)?;
        let (is_shutting_down, change) = match session.expiry {
            Some(reason) => (true, format!("controller is down: {reason}")),
            None if session.wants_shutdown => (true, "controller is stopping".to_owned()),
            None if session.has_caught_up() => (false, "controller is up".to_owned()),
            None => return None,
        };
        (is_shutting_down != registration.is_shutting_down).then(|| {
            let registration = Box::new(Registration {
                is_shutting_down,
                ..registration.clone()
            });
            (
                MetadataEntry::RegistrationReplaced { node, registration },
                change,
            )
        })
    }

    fn may_register(&self, image: &MetadataImage, request: &RegistrationRequest) -> bool {
        let session = self.sessions.get(&request.node);
        let is_fenced = image.broker(request.node).is_none_or(|it| it.fenced);
        request.replaces == session.map(|it| it.epoch)
            && request.metadata_levels.contains(image.metadata_level())
            && session.is_none_or(|it| !it.is_alive())
            && (is_fenced || self.is_single_node() || !request.has_new_directory(image))
    }

    fn next_state(
        &self,
        image: &MetadataImage,
        broker: &BrokerImage,
    ) -> Option<(MetadataEntry, String)> {
        let (session, registration) = (
            self.sessions.get(&broker.id)?,
            image.registration(broker.id)?,
        );
        let set_fenced = |fenced| {
            MetadataEntry::Record(MetadataRecord::BrokerRegistered(BrokerImage {
                fenced,
                ..broker.clone()
            }))
        };
        let replace = |registration, change: &str| {
            let entry = MetadataEntry::RegistrationReplaced {
                node: broker.id,
                registration: Box::new(registration),
            };
            Some((entry, change.to_owned()))
        };
        if let Some(reason) = session.expiry {
            (!broker.fenced).then(|| (set_fenced(true), format!("broker fenced: {reason}")))
        } else if registration.is_shutting_down {
            None
        } else if session.wants_shutdown {
            let registration = Registration {
                is_shutting_down: true,
                ..registration.clone()
            };
            replace(registration, "broker is in controlled shutdown")
        } else if session.has_heartbeat() && session.is_disk_full != registration.is_disk_full {
            let registration = Registration {
                is_disk_full: session.is_disk_full,
                ..registration.clone()
            };
            replace(
                registration,
                if session.is_disk_full {
                    "broker has a full disk and hands over its partitions"
                } else {
                    "broker has disk space again"
                },
            )
        } else {
            (broker.fenced && session.has_caught_up())
                .then(|| (set_fenced(false), "broker unfenced".to_owned()))
        }
    }
}

fn applied<'a>(
    image: Cow<'a, MetadataImage>,
    entries: &[MetadataEntry],
) -> Option<Cow<'a, MetadataImage>> {
    if entries.is_empty() {
        return Some(image);
    }
    let next = image.with_entries(entries);
    next.inspect_err(|error| error!(%error, "the controller decided records that do not fit"))
        .ok()
        .map(Cow::Owned)
}

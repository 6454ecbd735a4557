//! The group-specific part of coordinator hosting: delivering replies, and removing the offsets of deleted topics.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::topics::TopicHistory;
use super::{Condition, Coordinators, Decided, Hosted, Kind, events};
use crate::partition::TimeRange;
use crate::replica_manager::ReplicaManager;
use ringmain_base::log::warn;
use ringmain_base::{ProducerSession, TimestampMs};
use ringmain_cluster::MetadataImage;
use ringmain_config::{GroupsConfig, group_overrides};
use ringmain_coordinator::consumer::Assignor;
use ringmain_coordinator::machine::input::Origin;
use ringmain_coordinator::machine::{GroupConfigs, Takeover};
use ringmain_coordinator::messages::{GroupKind, ListedGroup, Membership};
use ringmain_coordinator::records::{Encoded, LinkedKey};
use ringmain_coordinator::streams::StreamsSettings;
use ringmain_coordinator::{
    Caller, ConsumerSettings, Decision, Event, GroupCoordinator, GroupError, GroupSettings,
    MemoryBudget, Record, Reply, Request, Text, Timer,
};
use ringmain_observability::ShardMetrics;
use ringmain_protocol::marker::EndMarker;
use ringmain_storage::log_manager::PartitionKey;

/// The group coordinators' internal topic, named as in Kafka.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The group coordinators of this shard.
pub type GroupCoordinators = Coordinators<Groups>;

/// Sends a reply to its caller.
pub(crate) type Respond = Box<dyn Fn(Caller, Reply)>;

/// Reads the broker's current `assignment.interval.ms` for a kind of group.
type DefaultInterval = Rc<dyn Fn(GroupKind) -> u64>;

/// Reads the current `offsets.retention.minutes`, in milliseconds.
type OffsetsRetention = Rc<dyn Fn() -> i64>;

pub struct Groups {
    assignment_interval_ms: DefaultInterval,
    offsets_retention_ms: OffsetsRetention,
    respond: Respond,
    metrics: Arc<ShardMetrics>,
    settings: Rc<GroupSettings>,
    expiry_interval: Duration,
    budget: Rc<MemoryBudget>,
    /// Topics that were deleted while the offsets partition refused appends or was not loaded. Their offsets must be
    /// removed before any request reads them, because topics with the same names may be created.
    deleted_topics: RefCell<BTreeMap<PartitionKey, Vec<Text>>>,
    history: TopicHistory,
}

impl Groups {
    pub(crate) fn reply(&self, caller: Caller, reply: Reply) {
        (self.respond)(caller, reply);
    }

    fn configs(&self, image: &Arc<MetadataImage>) -> Rc<dyn GroupConfigs> {
        Rc::new(KnownConfigs {
            defaults: Rc::clone(&self.settings),
            image: Arc::clone(image),
            assignment_interval_ms: Rc::clone(&self.assignment_interval_ms),
            offsets_retention_ms: Rc::clone(&self.offsets_retention_ms),
        })
    }
}

/// The group configs of an image, layered over the broker's settings.
struct KnownConfigs {
    defaults: Rc<GroupSettings>,
    image: Arc<MetadataImage>,
    assignment_interval_ms: DefaultInterval,
    offsets_retention_ms: OffsetsRetention,
}

impl GroupConfigs for KnownConfigs {
    fn settings(&self, group: &str) -> Option<GroupSettings> {
        let overrides = Some(self.image.group_overrides(group)).filter(|it| !it.is_empty())?;
        let mut settings = GroupSettings::clone(&self.defaults);
        let (consumer, streams) = (&mut settings.consumer, &mut settings.streams);
        for (name, value) in [
            (
                "consumer.session.timeout.ms",
                &mut consumer.session_timeout_ms,
            ),
            (
                "consumer.heartbeat.interval.ms",
                &mut consumer.heartbeat_interval_ms,
            ),
            (
                "streams.session.timeout.ms",
                &mut streams.session_timeout_ms,
            ),
            (
                "streams.heartbeat.interval.ms",
                &mut streams.heartbeat_interval_ms,
            ),
            (
                "streams.initial.rebalance.delay.ms",
                &mut streams.initial_rebalance_delay_ms,
            ),
            ("streams.num.standby.replicas", &mut streams.standbys),
            (
                "streams.task.offset.interval.ms",
                &mut streams.task_offset_interval_ms,
            ),
        ] {
            *value = group_overrides::integer(overrides, name).unwrap_or(*value);
        }
        let lag = group_overrides::integer(overrides, "streams.acceptable.recovery.lag");
        streams.acceptable_recovery_lag = lag.unwrap_or(streams.acceptable_recovery_lag);
        if let Some(tags) = group_overrides::list(overrides, "streams.rack.aware.assignment.tags") {
            streams.required_tags = tags;
        }
        Some(settings)
    }

    fn assignment_interval(&self, group: &str, kind: GroupKind) -> Duration {
        let name = match kind {
            GroupKind::Streams => "streams.assignment.interval.ms",
            _ => "consumer.assignment.interval.ms",
        };
        let own = group_overrides::integer(self.image.group_overrides(group), name);
        Duration::from_millis(own.unwrap_or_else(|| (self.assignment_interval_ms)(kind)))
    }

    fn offsets_retention_ms(&self) -> Option<i64> {
        Some((self.offsets_retention_ms)())
    }
}

impl Kind for Groups {
    const TOPIC: &'static str = OFFSETS_TOPIC;
    type Machine = GroupCoordinator;
    type Event = Event;
    type Record = Record;
    type Output = (Caller, Reply);
    type Timer = Timer;

    fn new_machine(&self, image: Option<&Arc<MetadataImage>>) -> GroupCoordinator {
        let (settings, budget) = (Rc::clone(&self.settings), Rc::clone(&self.budget));
        let mut machine = GroupCoordinator::new(settings, budget);
        if let Some(image) = image {
            machine.set_topics(self.history.topics(image));
            machine.set_configs(self.configs(image));
        }
        machine
    }

    fn decide(
        machine: &mut GroupCoordinator,
        now: TimestampMs,
        age: Duration,
        event: Event,
    ) -> Decided<Self> {
        decided(machine.decide(now, age, event, Origin::Client))
    }

    fn replay(machine: &mut GroupCoordinator, record: &Record) {
        machine.replay(record);
    }

    fn encode(machine: &GroupCoordinator, record: &Record) -> Encoded {
        machine.encode(record)
    }

    fn load(
        machine: &mut GroupCoordinator,
        key: &[u8],
        value: Option<&[u8]>,
        transaction: Option<ProducerSession>,
    ) -> Result<(), String> {
        let loaded = machine.load(key, value, transaction);
        loaded.map_err(|error| error.to_string())
    }

    fn transaction(record: &Record) -> Option<ProducerSession> {
        record.transaction()
    }

    fn end_transaction(machine: &mut GroupCoordinator, marker: &EndMarker) {
        machine.end_transaction(marker.producer.id, marker.result);
    }

    fn records_after(machine: &GroupCoordinator, id: Option<&Text>) -> Option<(Text, Vec<Record>)> {
        machine.records_after(id)
    }

    fn count(machine: &GroupCoordinator) -> usize {
        machine.group_count()
    }

    fn loaded(host: &Coordinators<Self>, hosted: &Rc<Hosted<Self>>) {
        host.handle(hosted, Event::Loaded);
        host.check_offsets(hosted);
    }

    fn timeout(timer: Timer) -> Event {
        Event::Timeout(timer)
    }

    fn tick_interval(&self) -> Duration {
        self.expiry_interval
    }

    fn tick(machine: &mut Self::Machine, now: TimeRange, age: Duration) -> Decided<Self> {
        <Self as Kind>::decide(machine, now.earliest, age, Event::ExpireOffsets)
    }

    fn catch_up(host: &Coordinators<Self>, hosted: &Rc<Hosted<Self>>) {
        host.check_offsets(hosted);
    }

    fn can_skip_commit((_, reply): &Self::Output) -> bool {
        reply.can_skip_commit()
    }

    fn deliver(host: &Coordinators<Self>, _: &Rc<Hosted<Self>>, (caller, reply): Self::Output) {
        host.kind().reply(caller, reply);
    }

    fn abandon(&self, machine: &mut GroupCoordinator, outputs: Vec<Self::Output>) {
        let refused = outputs.into_iter();
        let refused =
            refused.map(|(to, reply)| (to, reply.into_refusal(GroupError::NotCoordinator)));
        for (caller, reply) in refused.chain(machine.abandon()) {
            self.reply(caller, reply);
        }
    }

    fn note_usage(host: &Coordinators<Self>) {
        let used_bytes = host.kind().budget.used_bytes() as u64;
        host.kind().metrics.set_coordinator_bytes(used_bytes);
    }
}

impl Coordinators<Groups> {
    /// Hosts nothing before [`Coordinators::start`].
    pub fn of_groups(
        replicas: ReplicaManager,
        respond: Respond,
        metrics: Arc<ShardMetrics>,
        config: &GroupsConfig,
        budget: Rc<MemoryBudget>,
    ) -> Self {
        let interval_ms = config.offsets_retention_check_interval_ms;
        let manager = replicas.clone();
        let assignment_interval_ms = move |kind| match kind {
            GroupKind::Streams => manager.config().groups.streams.assignment_interval_ms,
            _ => manager.config().groups.consumer_assignment_interval_ms,
        };
        let manager = replicas.clone();
        let groups = Groups {
            offsets_retention_ms: Rc::new(move || manager.config().groups.offsets_retention_ms),
            assignment_interval_ms: Rc::new(assignment_interval_ms),
            respond,
            metrics,
            settings: Rc::new(settings(config)),
            expiry_interval: Duration::from_millis(interval_ms),
            budget,
            deleted_topics: RefCell::default(),
            history: TopicHistory::default(),
        };
        let pause = Duration::from_millis(config.append_linger_ms);
        Self::of_kind(groups, replicas, pause)
    }

    /// Applies a new image, after its partitions were opened.
    pub fn follow(&self, image: &Arc<MetadataImage>) {
        let Some(former) = self.0.image.borrow().clone() else {
            return;
        };
        let gone = self.kind().history.follow(&former, image);
        // Under another leader, groups may commit offsets for a new topic of the same name.
        let epoch_in =
            |image: &MetadataImage, key| image.partition(key).map(|(_, it)| it.leader_epoch);
        self.kind()
            .deleted_topics
            .borrow_mut()
            .retain(|key, _| epoch_in(&former, *key) == epoch_in(image, *key));
        // This may load a partition immediately, which then records its deleted topics again.
        self.replace_image(image);
        if self.0.hosted.borrow().is_empty() {
            return;
        }
        let (configs, topics) = (
            self.kind().configs(image),
            self.kind().history.topics(image),
        );
        for hosted in self.0.hosted.borrow().values() {
            let mut machine = hosted.machine.borrow_mut();
            machine.set_configs(Rc::clone(&configs));
            machine.set_topics(Arc::clone(&topics));
        }
        if !gone.is_empty() {
            let hosted = self.0.hosted.borrow().clone();
            let mut deleted = self.kind().deleted_topics.borrow_mut();
            deleted.retain(|key, _| hosted.contains_key(key));
            drop(deleted);
            for hosted in hosted.into_values() {
                if hosted.is_active() && !self.refuses_appends(hosted.key()) {
                    self.decide(&hosted, |it, _, _| decided(it.forget_offsets(&gone, &gone)));
                } else {
                    self.note_deleted_topics(&hosted, &gone);
                }
            }
        }
    }

    fn note_deleted_topics(&self, hosted: &Hosted<Groups>, gone: &[Text]) {
        let mut gone = gone.to_vec();
        if hosted.is_active() {
            let machine = hosted.machine.borrow();
            gone.retain(|topic| machine.has_offsets_of(topic));
        }
        if !gone.is_empty() {
            let mut deleted = self.kind().deleted_topics.borrow_mut();
            deleted.entry(hosted.key()).or_default().extend(gone);
        }
    }

    /// Does nothing while the log refuses appends; a later call retries.
    fn forget_deleted_topics(&self, hosted: &Rc<Hosted<Groups>>) {
        let key = hosted.key();
        let deleted = &self.kind().deleted_topics;
        let is_due = hosted.is_active() && deleted.borrow().contains_key(&key);
        if !is_due || self.refuses_appends(key) {
            return;
        }
        let topics = deleted.borrow_mut().remove(&key);
        self.handle(hosted, Event::TopicsDeleted(topics.unwrap_or_default()));
    }

    /// Keeps a member's session alive although its heartbeat cannot be answered.
    fn renew_session(&self, key: PartitionKey, request: &Request) {
        let (membership, timeout_ms): (&Membership, fn(&GroupSettings) -> i32) = match request {
            Request::ConsumerHeartbeat(it) => (&it.membership, |it| it.consumer.session_timeout_ms),
            Request::StreamsHeartbeat(it) => (&it.membership, |it| it.streams.session_timeout_ms),
            _ => return,
        };
        let timer = Timer::Session {
            group: membership.group.clone(),
            member: membership.member.clone(),
        };
        let timer = (key, Some(timer));
        if self.0.timers.borrow().runs(&timer)
            && let Some(hosted) = self.hosted(key)
        {
            let settings = hosted.machine.borrow().settings_of(&membership.group);
            let timeout_ms = u64::try_from(timeout_ms(&settings)).unwrap_or_default();
            self.set_timer(timer, Some(Duration::from_millis(timeout_ms)));
        }
    }

    /// Whether the request can be served while the log refuses appends.
    fn needs_no_log(&self, key: PartitionKey, request: &Request) -> bool {
        match request {
            Request::Heartbeat(_) => true,
            _ => is_read_only(request) && !self.kind().deleted_topics.borrow().contains_key(&key),
        }
    }

    /// Handles a request that needs no further pattern matching.
    pub fn take_resolved(&self, key: PartitionKey, from: Caller, request: Request, origin: Origin) {
        let hosted = self.hosted(key);
        let refusal = match hosted.as_ref().map(|hosted| hosted.condition.get()) {
            None | Some(Condition::Gone) => request.refuse(GroupError::NotCoordinator),
            // As in Kafka, heartbeats succeed during the load, so that members do not rejoin.
            Some(Condition::Loading) => match &request {
                Request::Heartbeat(_) => Reply::Heartbeat(Ok(())),
                _ => request.refuse(GroupError::Loading),
            },
            Some(Condition::Active)
                if !self.needs_no_log(key, &request) && self.refuses_appends(key) =>
            {
                self.renew_session(key, &request);
                request.refuse(GroupError::NotAvailable)
            }
            Some(Condition::Active) => {
                if let Some(hosted) = hosted {
                    self.forget_deleted_topics(&hosted);
                    let event = Event::Request { from, request };
                    self.decide(&hosted, |it, now, age| {
                        decided(it.decide(now, age, event, origin))
                    });
                }
                return;
            }
        };
        self.kind().reply(from, refusal);
    }

    /// Lists the groups of this shard.
    ///
    /// # Errors
    /// Fails if some groups are not loaded yet.
    pub fn list(&self) -> Result<Vec<ListedGroup>, GroupError> {
        if self.is_loading() {
            return Err(GroupError::Loading);
        }
        let groups = |it: &Rc<Hosted<Groups>>| it.machine.borrow().list().collect::<Vec<_>>();
        Ok(self.active().iter().flat_map(groups).collect())
    }

    /// See [`GroupCoordinator::linked_offsets`]. `None` unless the partition is loaded here.
    pub(crate) fn linked_offsets(
        &self,
        key: PartitionKey,
        after: &LinkedKey,
    ) -> Option<Vec<LinkedKey>> {
        let hosted = self.hosted(key).filter(|it| it.is_active())?;
        Some(hosted.machine.borrow().linked_offsets(after))
    }

    /// See [`GroupCoordinator::rewind_offsets`]. Returns false if the partition currently refuses appends.
    pub(crate) fn rewind_offsets(
        &self,
        hosted: &Rc<Hosted<Groups>>,
        topic: &Text,
        takeovers: &[Takeover],
    ) -> bool {
        if !hosted.is_active() || self.refuses_appends(hosted.key()) {
            return false;
        }
        self.forget_deleted_topics(hosted);
        self.decide(hosted, |machine, _, _| {
            let decision = machine.rewind_offsets(topic, takeovers);
            if !decision.records.is_empty() {
                self.0.replicas.reach("offsets rewound");
                warn!(
                    topic = &**topic,
                    offsets = decision.records.len(),
                    "groups had read records that are lost; they go on with the first new one"
                );
            }
            decided(decision)
        });
        true
    }

    /// Returns the topics for which the partition's groups have committed offsets.
    pub(crate) fn committed_topics(&self, hosted: &Hosted<Groups>) -> Vec<Text> {
        hosted.machine.borrow().topics().cloned().collect()
    }

    /// Removes the offsets of topics whose deletion was missed: under another coordinator, just before a crash, or
    /// while the log refused appends. Then stores the topic ids that the remaining offsets lack.
    fn check_offsets(&self, hosted: &Rc<Hosted<Groups>>) {
        let Some(image) = self.0.image.borrow().clone() else {
            return;
        };
        let unknown: Vec<Text> = {
            let machine = hosted.machine.borrow();
            let unknown = machine
                .topics()
                .filter(|topic| image.topic(topic).is_none());
            unknown.cloned().collect()
        };
        self.note_deleted_topics(hosted, &unknown);
        if hosted.machine.borrow().has_stale_offsets() {
            let mut deleted = self.kind().deleted_topics.borrow_mut();
            deleted.entry(hosted.key()).or_default();
        }
        if !self.refuses_appends(hosted.key()) {
            self.forget_deleted_topics(hosted);
            self.decide(hosted, |it, _, age| decided(it.add_topic_ids(age)));
        }
    }
}

/// Logs the rebalances, and returns the rest of the decision.
pub(super) fn decided(decision: Decision) -> Decided<Groups> {
    (decision.rebalances.into_iter()).for_each(events::log_rebalance);
    let timers = decision.timers.into_iter();
    let timers = timers.map(|it| (it.timer, it.after_ms.map(Duration::from_millis)));
    Decided {
        records: decision.records,
        outputs: decision.replies,
        timers: timers.collect(),
    }
}

/// Whether the request writes nothing to the log.
fn is_read_only(request: &Request) -> bool {
    matches!(
        request,
        Request::Heartbeat(_)
            | Request::FetchOffsets { .. }
            | Request::Describe { .. }
            | Request::DescribeConsumers { .. }
            | Request::DescribeStreams { .. }
    )
}

fn settings(config: &GroupsConfig) -> GroupSettings {
    GroupSettings {
        initial_rebalance_delay_ms: config.initial_rebalance_delay_ms,
        members_max: config.members_max,
        session_timeout_ms_min: config.session_timeout_ms_min,
        session_timeout_ms_max: config.session_timeout_ms_max,
        offset_metadata_units_max: config.offset_metadata_bytes_max,
        offsets_retention_ms: config.offsets_retention_ms,
        consumer: ConsumerSettings {
            session_timeout_ms: config.consumer_session_timeout_ms,
            heartbeat_interval_ms: config.consumer_heartbeat_interval_ms,
            members_max: config.consumer_members_max,
            upgrades: config.consumer_migration.upgrades(),
            downgrades: config.consumer_migration.downgrades(),
            assignors: {
                let names = config.consumer_assignors.iter();
                names.filter_map(|name| Assignor::named(name)).collect()
            },
        },
        streams: StreamsSettings {
            session_timeout_ms: config.streams.session_timeout_ms,
            heartbeat_interval_ms: config.streams.heartbeat_interval_ms,
            members_max: config.streams.members_max,
            initial_rebalance_delay_ms: config.streams.initial_rebalance_delay_ms,
            standbys: config.streams.standbys,
            required_tags: config.streams.required_tags.clone(),
            task_offset_interval_ms: config.streams.task_offset_interval_ms,
            acceptable_recovery_lag: config.streams.acceptable_recovery_lag,
        },
    }
}

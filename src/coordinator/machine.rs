//! All groups of one partition of `__consumer_offsets`: events in, decisions out.

mod committing;
mod consumers;
pub mod input;
mod kinds;
mod migrating;
mod progress;
mod rewinding;
mod shares;
mod stored;
mod streams;
mod timers;
mod topic_ids;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::consumer::{Assignor, ConsumerGroup};
use super::group::members::protocols_bytes;
use super::group::{ClassicGroup, EventContext};
use super::membership::topics::NoTopics;
use super::membership::{EpochGroup, Topics};
use super::memory::{Charge, MemoryBudget};
use super::messages::{
    Caller, Decision, Event, GroupKind, JoinRequest, ListedGroup, Reply, Request, SyncRequest,
};
use super::offsets::Offsets;
use super::records::{GroupMetadata, Record};
use super::streams::{StreamsGroup, StreamsProtocol, StreamsSettings};
use super::{GroupError, Text};
use input::{Origin, Subscriber};
use kinds::{HasKind, Kind};
use ringmain_base::TimestampMs;
use ringmain_base::limits::{GROUP_RECORD_BYTES_MAX, GROUP_TEXT_BYTES_MAX, MEMBERS_PER_GROUP_MAX};
use transactions::Transactions;

pub use progress::GroupProgress;
pub use rewinding::Takeover;

/// The group settings, each documented with its Kafka name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupSettings {
    /// `group.initial.rebalance.delay.ms`
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`
    pub members_max: usize,
    /// `group.min.session.timeout.ms`, `group.max.session.timeout.ms`
    pub session_timeout_ms_min: i32,
    pub session_timeout_ms_max: i32,
    /// `offset.metadata.max.bytes`, which counts UTF-16 units, as in Kafka
    pub offset_metadata_units_max: usize,
    /// `offsets.retention.minutes`
    pub offsets_retention_ms: i64,
    pub consumer: ConsumerSettings,
    pub streams: StreamsSettings,
}

/// The settings of the consumer protocol: `group.consumer.…`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerSettings {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    /// `max.size`
    pub members_max: usize,
    /// `migration.policy`: whether groups with members may change their type.
    pub upgrades: bool,
    pub downgrades: bool,
    /// The default one first.
    pub assignors: Vec<Assignor>,
}

/// The dynamic configs of each group.
pub trait GroupConfigs {
    /// `None` for a group without configs of its own.
    fn settings(&self, group: &str) -> Option<GroupSettings>;
    /// The `assignment.interval.ms` of that kind of group, or the broker's default for it.
    fn assignment_interval(&self, group: &str, kind: GroupKind) -> Duration;
    /// The cluster's `offsets.retention.minutes`, which replaces the one in the coordinator's settings.
    fn offsets_retention_ms(&self) -> Option<i64> {
        None
    }
}

/// The state machine. Its stored state changes only in [`GroupCoordinator::replay`].
pub struct GroupCoordinator {
    settings: Rc<GroupSettings>,
    configs: Option<Rc<dyn GroupConfigs>>,
    budget: Rc<MemoryBudget>,
    topics: Arc<dyn Topics>,
    groups: BTreeMap<Text, Group>,
    /// The groups that have offsets of each topic.
    groups_by_topic: BTreeMap<Text, BTreeSet<Text>>,
    transactions: Transactions,
    /// The coordinator's age at the last decision, whose records are replayed at this age.
    age: Duration,
}

/// One group: its stored state, and the in-memory state of its members.
struct Group {
    stored: Option<Rc<GroupMetadata>>,
    offsets: Offsets,
    classic: ClassicGroup,
    /// The coordinator's age when the classic group entered its state.
    state_changed_at: Duration,
    kind: Kind,
    charge: Charge,
}

impl Group {
    const OVERHEAD_BYTES: usize = 500;

    fn new(budget: &Rc<MemoryBudget>, now: TimestampMs) -> Self {
        Self {
            stored: None,
            offsets: Offsets::default(),
            classic: ClassicGroup::new(now),
            state_changed_at: Duration::ZERO,
            kind: Kind::Classic,
            charge: Charge::new(budget),
        }
    }

    /// Whether the group has no stored state and no clients.
    fn has_no_state(&self) -> bool {
        let is_stored = self.stored.is_some() || !self.kind.is_classic();
        !is_stored && self.offsets.is_empty() && self.classic.has_no_members()
    }

    /// Returns the record that keeps a group in existence if it is stored only through its offsets, and the `deleted`
    /// offsets are its last.
    fn record_to_keep(&self, id: &Text, deleted: usize) -> Option<Record> {
        let is_stored = self.stored.is_some() || !self.kind.is_classic();
        let is_emptied = deleted > 0 && self.offsets.iter().nth(deleted).is_none();
        (!is_stored && is_emptied).then(|| empty_group(id, self.classic.state_since()))
    }

    fn recharge(&mut self, id: &Text) {
        let bytes = Self::OVERHEAD_BYTES
            + id.len()
            + self.offsets.bytes()
            + self.classic.bytes()
            + self.kind.bytes();
        self.charge.set(bytes);
    }
}

impl GroupCoordinator {
    /// Creates an empty coordinator. The caller must replay the partition's records, and then send [`Event::Loaded`].
    pub fn new(settings: Rc<GroupSettings>, budget: Rc<MemoryBudget>) -> Self {
        Self {
            settings,
            configs: None,
            budget,
            topics: Arc::new(NoTopics),
            groups: BTreeMap::new(),
            groups_by_topic: BTreeMap::new(),
            transactions: Transactions::default(),
            age: Duration::ZERO,
        }
    }

    /// Replaces the topics. Groups check them at their next heartbeats.
    pub fn set_topics(&mut self, topics: Arc<dyn Topics>) {
        self.topics = topics;
    }

    /// Replaces the group configs. They apply to a member from its next heartbeat.
    pub fn set_configs(&mut self, configs: Rc<dyn GroupConfigs>) {
        self.configs = Some(configs);
    }

    pub fn settings_of(&self, group: &str) -> Rc<GroupSettings> {
        let own = self.configs.as_ref().and_then(|it| it.settings(group));
        own.map_or_else(|| Rc::clone(&self.settings), Rc::new)
    }

    fn assignment_interval(&self, group: &str, kind: GroupKind) -> Duration {
        let configs = self.configs.as_ref();
        configs.map_or(Duration::ZERO, |it| it.assignment_interval(group, kind))
    }

    fn offsets_retention_ms(&self) -> i64 {
        let in_force = (self.configs.as_ref()).and_then(|it| it.offsets_retention_ms());
        in_force.unwrap_or(self.settings.offsets_retention_ms)
    }

    pub fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// Applies a record that was just decided or is being loaded.
    pub fn replay(&mut self, record: &Record) {
        let (id, time) = match record {
            Record::Offset { group, value, .. } => {
                (group, value.as_ref().map(|value| value.committed_at))
            }
            Record::Group { group, value } => {
                (group, value.as_ref().map(|value| value.state_since))
            }
            Record::Consumer { group, .. }
            | Record::Streams { group, .. }
            | Record::Share { group, .. } => (group, Some(TimestampMs::NONE)),
        };
        let known = self.groups.get(id);
        let stays_indexed = match (record, known) {
            (Record::Offset { topic, value, .. }, Some(group)) => {
                value.is_some() && group.offsets.has_topic(topic)
            }
            _ => false,
        };
        if known.is_none() {
            // A tombstone for an unknown group has no effect.
            let Some(time) = time else { return };
            self.groups
                .insert(id.clone(), Group::new(&self.budget, time));
        }
        if let Some(producer) = record.transaction()
            && let Some((id, _)) = self.groups.get_key_value(id)
        {
            self.transactions.began(producer, id);
        }
        let age = self.age;
        self.on_group(id, |group| match record {
            Record::Offset {
                topic,
                topic_id,
                partition,
                value,
                transaction,
                ..
            } => match value.clone() {
                Some(offset) => {
                    let key = (topic, *partition);
                    group
                        .offsets
                        .replay(key, *topic_id, offset, *transaction, age);
                }
                None => group.offsets.remove(topic, *partition),
            },
            Record::Group { value, .. } => {
                group.stored = value.clone();
                if value.is_none() && group.classic.has_no_members() {
                    group.classic = ClassicGroup::new(group.classic.state_since());
                }
            }
            Record::Consumer { record, .. } => group.kind.replay(record),
            Record::Streams { record, .. } => group.kind.replay(record),
            Record::Share { record, .. } => group.kind.replay_share(record),
        });
        if let Record::Offset { topic, .. } = record
            && !stays_indexed
        {
            self.index_offsets(id, topic);
        }
    }

    /// Runs `act` on an existing group, and drops the group if it has no state afterwards.
    fn on_group<T>(&mut self, id: &Text, act: impl FnOnce(&mut Group) -> T) -> Option<T> {
        let group = self.groups.get_mut(id)?;
        let outcome = act(group);
        group.recharge(id);
        if group.has_no_state() {
            self.groups.remove(id);
            self.transactions.forget_group(id);
        }
        Some(outcome)
    }

    /// Handles an event. The caller must replay the decision's records before the next event. `age` is the monotonic
    /// time since the load began.
    pub fn decide(
        &mut self,
        now: TimestampMs,
        age: Duration,
        event: Event,
        origin: Origin,
    ) -> Decision {
        self.age = age;
        let mut out = Decision::default();
        match event {
            Event::Request { from, request } => {
                if let Err(error) =
                    check_group_id(&request).and_then(|()| self.check_group_type(&request))
                {
                    out.replies.push((from, request.refuse(error)));
                } else {
                    self.handle_request(now, from, request, origin, &mut out);
                }
            }
            Event::Timeout(timer) => self.timeout(now, &timer, &mut out),
            Event::Loaded => self.loaded(now, &mut out),
            Event::TopicsDeleted(topics) => out = self.forget_offsets(self.topics(), &topics),
            Event::ExpireOffsets => {
                self.expire(now, &mut out);
                self.forget_deleted_share_topics(&mut out);
            }
        }
        out
    }

    /// Runs an action on a group's classic state.
    fn context<T>(
        &mut self,
        now: TimestampMs,
        id: &Text,
        out: &mut Decision,
        act: impl FnOnce(&mut ClassicGroup, &mut EventContext<'_>) -> T,
    ) -> Option<T> {
        let (settings, age) = (Rc::clone(&self.settings), self.age);
        let (outcome, rebalance) = self.on_group(id, |group| {
            let mut context = EventContext {
                now,
                settings: &settings,
                group: id.clone(),
                is_stored: group.stored.is_some(),
                decision: out,
            };
            let before = (group.classic.state(), group.classic.state_since());
            let outcome = act(&mut group.classic, &mut context);
            if before != (group.classic.state(), group.classic.state_since()) {
                group.state_changed_at = age;
            }
            (outcome, group.classic.take_rebalance())
        })?;
        out.rebalances.extend(rebalance);
        Some(outcome)
    }

    fn group_of<P: HasKind>(&self, id: &str) -> Option<&EpochGroup<P>> {
        P::of(&self.groups.get(id)?.kind)
    }

    /// Runs an action on a consumer group, which may then become a classic group.
    fn with_consumer_group<T>(
        &mut self,
        now: TimestampMs,
        id: &Text,
        out: &mut Decision,
        act: impl FnOnce(&mut ConsumerGroup, &mut EventContext<'_>, &dyn Topics) -> T,
    ) -> Option<T> {
        let outcome = self.with_group(now, id, out, act);
        self.downgrade_if_due(now, id, out);
        outcome
    }

    /// Runs an action on a group, if it has that protocol.
    fn with_group<P: HasKind, T>(
        &mut self,
        now: TimestampMs,
        id: &Text,
        out: &mut Decision,
        act: impl FnOnce(&mut EpochGroup<P>, &mut EventContext<'_>, &dyn Topics) -> T,
    ) -> Option<T> {
        let settings = self.settings_of(id);
        let topics = Arc::clone(&self.topics);
        let outcome = self.on_group(id, |group| {
            let mut context = EventContext {
                now,
                settings: &settings,
                group: id.clone(),
                is_stored: true,
                decision: out,
            };
            let group = P::of_mut(&mut group.kind)?;
            let outcome = act(group, &mut context, &*topics);
            Some((outcome, group.take_rebalance()))
        });
        let (outcome, rebalance) = outcome.flatten().unzip();
        out.rebalances.extend(rebalance.flatten());
        outcome
    }

    fn handle_request(
        &mut self,
        now: TimestampMs,
        from: Caller,
        request: Request,
        origin: Origin,
        out: &mut Decision,
    ) {
        let reply = match request {
            Request::Join(request) => return self.join(now, from, &request, out),
            Request::Sync(request) => return self.sync(now, from, request, out),
            Request::Heartbeat(membership) if self.has_consumers(&membership.group) => {
                let id = &membership.group;
                let interval = self.assignment_interval(id, GroupKind::Consumer);
                let outcome = self.with_consumer_group(now, id, out, |group, context, _| {
                    group.handle_classic_heartbeat(context, &membership, interval)
                });
                Reply::Heartbeat(outcome.unwrap_or(Err(GroupError::UnknownMember)))
            }
            Request::Heartbeat(membership) => {
                let id = membership.group.clone();
                let outcome = self.context(now, &id, out, |group, context| {
                    group.heartbeat(context, &membership)
                });
                Reply::Heartbeat(outcome.unwrap_or(Err(GroupError::UnknownMember)))
            }
            Request::ConsumerHeartbeat(heartbeat) => {
                let sender = match origin {
                    Origin::Member(it) => it,
                    Origin::Client | Origin::Link => Subscriber::default(),
                };
                Reply::ConsumerHeartbeat(self.consumer_heartbeat(now, &heartbeat, sender, out))
            }
            Request::StreamsHeartbeat(heartbeat) => {
                Reply::StreamsHeartbeat(self.streams_heartbeat(now, &heartbeat, out).map(Box::new))
            }
            Request::Leave { group, members } if self.has_consumers(&group) => {
                let results = self.with_consumer_group(now, &group, out, |group, context, _| {
                    group.classic_leave(context, &members)
                });
                Reply::Leave(Ok(results.unwrap_or_default()))
            }
            Request::Leave { group, members } => {
                let results = self.context(now, &group, out, |group, context| {
                    group.leave(context, &members)
                });
                let unknown = || vec![Err(GroupError::UnknownMember); members.len()];
                Reply::Leave(Ok(results.unwrap_or_else(unknown)))
            }
            Request::CommitOffsets(request) => match self.verify(from, request.transaction) {
                Some(verification) => Reply::VerifyTransaction(verification),
                None => Reply::CommitOffsets(self.commit(now, &request, &origin, out)),
            },
            Request::FetchOffsets {
                group,
                member,
                topics,
                must_be_stable,
            } => {
                let group = self.groups.get(&group);
                let checked = match (group.and_then(|it| it.kind.epoch_group()), member) {
                    (Some(group), Some((id, epoch))) => group.check_member(&id, epoch),
                    _ => Ok(()),
                };
                let none = Offsets::default();
                let offsets = group.map_or(&none, |group| &group.offsets);
                let fetched = checked.map(|()| offsets.fetch(topics, must_be_stable));
                Reply::FetchOffsets(fetched)
            }
            Request::DeleteOffsets { group, topics } => {
                Reply::DeleteOffsets(self.delete_offsets(&group, &topics, out))
            }
            Request::Describe { group } => {
                let group = self.groups.get(&group);
                let group = group.filter(|group| group.kind.is_classic());
                let described = group.map(|group| group.classic.describe());
                Reply::Describe(described.ok_or(GroupError::UnknownGroup))
            }
            Request::DescribeConsumers { group } => {
                let consumer = self.consumer(&group);
                let described = consumer.map(|group| group.describe(&self.settings.consumer));
                Reply::DescribeConsumers(described.ok_or(GroupError::UnknownGroup))
            }
            Request::DescribeStreams { group } => {
                let described = self.group_of(&group).map(StreamsGroup::describe);
                Reply::DescribeStreams(described.ok_or(GroupError::UnknownGroup))
            }
            Request::DeleteGroup { group } if self.share_group(&group).is_ok() => {
                Reply::DeleteGroup(self.delete_share_group(&group, out))
            }
            Request::DeleteGroup { group } => Reply::DeleteGroup(self.delete(now, &group, out)),
        };
        out.replies.push((from, reply));
    }

    // --- members -----------------------------------------------------------------------------

    fn join(&mut self, now: TimestampMs, from: Caller, request: &JoinRequest, out: &mut Decision) {
        let id = &request.group;
        if let Err(error) = self.check_join(request) {
            let refusal = Request::Join(request.clone()).refuse(error);
            out.replies.push((from, refusal));
            return;
        }
        if self.has_consumers(id) {
            let interval = self.assignment_interval(id, GroupKind::Consumer);
            let act =
                |group: &mut ConsumerGroup, context: &mut EventContext<'_>, topics: &dyn Topics| {
                    group.handle_join(context, topics, request, interval)
                };
            if let Some(outcome) = self.with_consumer_group(now, id, out, act) {
                out.replies.push((from, Reply::Join(outcome)));
            }
            return;
        }
        self.become_classic(id, out);
        // The group exists from its first join on, also if no member ever gets an assignment.
        if self.groups.get(id).is_none_or(|it| it.stored.is_none()) {
            self.store(out, empty_group(id, now));
        }
        self.context(now, id, out, |group, context| {
            group.join(context, from, request)
        });
    }

    fn check_join(&self, request: &JoinRequest) -> Result<(), GroupError> {
        let settings = &self.settings;
        let allowed = settings.session_timeout_ms_min..=settings.session_timeout_ms_max;
        if !allowed.contains(&request.session_timeout_ms) {
            return Err(GroupError::InvalidSessionTimeout);
        }
        let protocols = request.protocols.iter().map(|protocol| &protocol.name);
        let mut texts = protocols
            .chain(&request.instance)
            .chain([&request.client_id, &request.protocol_type]);
        if texts.any(|text| text.len() > GROUP_TEXT_BYTES_MAX) {
            return Err(GroupError::TooLong);
        }
        let streams = self.group_of::<StreamsProtocol>(&request.group);
        if streams.is_some_and(|it| !it.members.is_empty()) {
            return Err(GroupError::InconsistentProtocol);
        }
        let group = self.groups.get(&request.group);
        if group.is_none() && !request.member.is_empty() {
            return Err(GroupError::UnknownMember);
        }
        let group_bytes = Group::OVERHEAD_BYTES + request.group.len();
        if group.is_none() && !self.budget.has_capacity(group_bytes) {
            return Err(GroupError::NotAvailable);
        }
        let classic = group.map(|group| &group.classic);
        let is_full = |group: &ClassicGroup| {
            group.member_count_with_pending() >= MEMBERS_PER_GROUP_MAX
                && !group.knows(&request.member)
        };
        if classic.is_some_and(is_full) {
            return Err(GroupError::GroupFull);
        }
        let member = classic.and_then(|group| group.members().get(&request.member));
        let consumer = self.consumer(&request.group);
        let known_bytes = member.map_or(0, |member| member.bytes())
            + consumer.map_or(0, |group| group.member_bytes(&request.member));
        self.check_member_size(protocols_bytes(&request.protocols), known_bytes)
    }

    /// Checks that a member may grow from `known_bytes` to `bytes`, within the record size limit and the memory budget.
    fn check_member_size(&self, bytes: usize, known_bytes: usize) -> Result<(), GroupError> {
        if bytes > GROUP_RECORD_BYTES_MAX {
            return Err(GroupError::GroupTooLarge);
        }
        if !self.budget.has_capacity(bytes.saturating_sub(known_bytes)) {
            return Err(GroupError::NotAvailable);
        }
        Ok(())
    }

    fn sync(&mut self, now: TimestampMs, from: Caller, request: SyncRequest, out: &mut Decision) {
        let id = request.membership.group.clone();
        if self.has_consumers(&id) {
            let interval = self.assignment_interval(&id, GroupKind::Consumer);
            let outcome = self.with_consumer_group(now, &id, out, |group, context, topics| {
                group.handle_sync(context, topics, &request, interval)
            });
            let outcome = outcome.unwrap_or(Err(GroupError::UnknownMember));
            out.replies.push((from, Reply::Sync(outcome)));
            return;
        }
        let refusal = match self.groups.get(&id) {
            None => GroupError::UnknownMember,
            Some(group)
                if !self
                    .budget
                    .has_capacity(growth(group, &request.assignments)) =>
            {
                GroupError::NotAvailable
            }
            Some(_) => {
                self.context(now, &id, out, |group, context| {
                    group.sync(context, from, request)
                });
                return;
            }
        };
        out.replies.push((from, Reply::Sync(Err(refusal))));
    }

    /// Fails all pending requests, because the partition is unloaded or reloaded.
    pub fn abandon(&mut self) -> Vec<(Caller, Reply)> {
        self.groups_by_topic.clear();
        let groups = std::mem::take(&mut self.groups).into_values();
        groups
            .flat_map(|mut group| group.classic.abandon(GroupError::NotCoordinator))
            .collect()
    }

    // --- views -------------------------------------------------------------------------------

    /// Lists all groups except share groups.
    pub fn list(&self) -> impl Iterator<Item = ListedGroup> {
        let groups = self
            .groups
            .iter()
            .filter(|(_, group)| group.kind.share().is_none());
        groups.map(|(id, group)| match group.kind.epoch_group() {
            Some(group) => ListedGroup {
                group: id.clone(),
                kind: group.kind(),
                protocol_type: group.kind().name().into(),
                state: group.state(),
            },
            None => ListedGroup {
                group: id.clone(),
                kind: GroupKind::Classic,
                protocol_type: group.classic.protocol_type().cloned().unwrap_or_default(),
                state: group.classic.state().name(),
            },
        })
    }

    /// Topics that have committed offsets.
    pub fn topics(&self) -> impl Iterator<Item = &Text> {
        self.groups_by_topic.keys()
    }

    /// Returns the id and records of the next group after `id` (the first group for `None`). Together, all groups'
    /// records are equivalent to the whole log.
    pub fn records_after(&self, id: Option<&Text>) -> Option<(Text, Vec<Record>)> {
        let from = id.map_or(Bound::Unbounded, |id| Bound::Excluded(id.clone()));
        let (id, group) = self.groups.range((from, Bound::Unbounded)).next()?;
        let stored = group.stored.iter().map(|stored| Record::Group {
            group: id.clone(),
            value: Some(Rc::clone(stored)),
        });
        let members = group
            .kind
            .epoch_group()
            .into_iter()
            .flat_map(|it| it.records(id));
        let offsets = group
            .offsets
            .iter()
            .flat_map(|(topic, partition, committed, pending)| {
                let committed = committed.map(|value| (value, None));
                let pending = pending.iter().map(|it| (&it.offset, Some(it.producer)));
                let all = committed.into_iter().chain(pending);
                all.map(move |(value, transaction)| Record::Offset {
                    group: id.clone(),
                    topic: topic.clone(),
                    topic_id: group.offsets.topic_id(topic, partition),
                    partition,
                    value: Some(value.clone()),
                    transaction,
                })
            });
        let share = group.kind.share().into_iter().flat_map(|it| it.records());
        let share = share.map(|record| Record::Share {
            group: id.clone(),
            record,
        });
        let records = stored.chain(members).chain(offsets).chain(share);
        Some((id.clone(), records.collect()))
    }
}

/// The record of a classic group that has had no generation.
fn empty_group(id: &Text, since: TimestampMs) -> Record {
    Record::Group {
        group: id.clone(),
        value: Some(Rc::new(ClassicGroup::new(since).metadata())),
    }
}

/// The additional memory that these assignments need over those that they replace.
fn growth(group: &Group, assignments: &[(Text, Bytes)]) -> usize {
    let members = group.classic.members();
    let growth = assignments.iter().map(|(id, assignment)| {
        let known = members.get(id).map_or(0, |it| it.assignment().len());
        assignment.len().saturating_sub(known)
    });
    growth.sum()
}

/// Membership needs a non-empty group id. As in Kafka, offsets may be committed with an empty one.
fn check_group_id(request: &Request) -> Result<(), GroupError> {
    let id = request.group();
    let may_be_empty = match request {
        Request::Join(_)
        | Request::Sync(_)
        | Request::Heartbeat(_)
        | Request::ConsumerHeartbeat(_)
        | Request::StreamsHeartbeat(_)
        | Request::DescribeConsumers { .. }
        | Request::DescribeStreams { .. }
        | Request::Leave { .. }
        | Request::DeleteOffsets { .. } => false,
        Request::CommitOffsets(_)
        | Request::FetchOffsets { .. }
        | Request::Describe { .. }
        | Request::DeleteGroup { .. } => true,
    };
    let is_named = !id.trim().is_empty();
    match id.len() <= GROUP_TEXT_BYTES_MAX && (is_named || may_be_empty) {
        true => Ok(()),
        false => Err(GroupError::InvalidGroupId),
    }
}

#[cfg(test)]
mod tests;

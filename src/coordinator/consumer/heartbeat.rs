//! Heartbeats: a member joins, changes what it subscribes to, takes steps towards its target, leaves.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::assignors::{Assignor, Subscriber, assign};
use super::reconcile::{Current, Phase};
use super::records::{ConsumerRecord, GroupEpoch, Subscription};
use super::state::{ConsumerGroup, Member, forgotten};
use super::{Partitions, Topics};
use crate::coordinator::group::Turn;
use crate::coordinator::messages::{ConsumerBeat, ConsumerHeartbeat, Membership};
use crate::coordinator::notices::{Rebalance, RebalanceReason};
use crate::coordinator::{ConsumerSettings, GroupError, Text};
use crate::protocol::pattern::{Pattern, Subject};

/// Epochs with a meaning of their own.
const JOINS: i32 = 0;
const LEAVES: i32 = -1;
/// A static member that will be back within its session.
const IS_AWAY: i32 = -2;

/// What a member says, and what is known of it.
pub(super) struct Update<'a> {
    pub id: &'a Text,
    /// Its former id, which is another one where a static member comes back; none where it is new.
    pub former: Option<Text>,
    pub known: Member,
    pub subscription: Subscription,
    /// The partitions that it has, if it says so.
    pub owned: Option<&'a Partitions>,
}

impl ConsumerGroup {
    pub fn heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        topics: &dyn Topics,
        request: &ConsumerHeartbeat,
    ) -> Result<ConsumerBeat, GroupError> {
        let membership = &request.membership;
        if matches!(membership.generation, LEAVES | IS_AWAY) {
            return self.leave(turn, topics, membership);
        }
        let former = self.find(membership, request.owned.as_ref())?;
        if former.is_none() && self.members.len() >= turn.settings.consumer.members_max {
            return Err(GroupError::GroupFull);
        }
        let joins = membership.generation == JOINS;
        let id = &membership.member;
        let known = former.as_ref().and_then(|former| self.members.get(former));
        let mut known = known.cloned().unwrap_or_default();
        if joins {
            // Who joins has nothing, whatever it had before.
            known.current = Rc::default();
        }
        let subscription = request.applied_to(&known.subscription);
        self.resolve_patterns(turn.now, topics, request)?;
        let current = Rc::clone(&known.current);
        let update = Update {
            id,
            former,
            known,
            subscription,
            owned: request.owned.as_ref(),
        };
        let next = self.update(turn, topics, update);
        turn.expect_member(id, turn.settings.consumer.session_timeout_ms);
        let missed_an_answer = membership.generation != current.epoch;
        let is_told =
            joins || request.is_full() || missed_an_answer || next.assigned != current.assigned;
        Ok(ConsumerBeat {
            member: id.clone(),
            epoch: next.epoch,
            interval_ms: turn.settings.consumer.heartbeat_interval_ms,
            assignment: is_told.then(|| next.assigned.clone()),
        })
    }

    /// Takes over what a member says, and takes it a step further. Refuses nothing.
    pub(super) fn update(
        &mut self,
        turn: &mut Turn<'_>,
        topics: &dyn Topics,
        update: Update<'_>,
    ) -> Rc<Current> {
        let Update {
            id,
            former,
            known,
            subscription,
            owned,
        } = update;
        let reason = match former {
            None => RebalanceReason::MemberJoined,
            Some(_) => RebalanceReason::SubscriptionChanged,
        };
        if let Some(former) = former.filter(|former| former != id) {
            self.succeed(turn, &former, &known, id);
        }
        let has_changed = self.epoch.epoch == 0
            || subscription.topics != known.subscription.topics
            || wanted(&subscription) != wanted(&known.subscription);
        if subscription != *known.subscription || !self.members.contains_key(id) {
            let subscription = Some(Rc::new(subscription));
            self.store(turn, ConsumerRecord::Subscription(id.clone(), subscription));
        }
        self.follow_topics(turn, topics, has_changed.then_some((reason, id)));
        if self.epoch.epoch > self.target_epoch {
            self.choose_targets(turn, topics);
        }
        self.reconcile(turn, id, &known.current, owned)
    }

    /// The member that a request speaks for; none where it is new.
    fn find(
        &self,
        membership: &Membership,
        owned: Option<&Partitions>,
    ) -> Result<Option<Text>, GroupError> {
        let id = &membership.member;
        let found = match &membership.instance {
            Some(instance) => self.instances.get(instance),
            None => Some(id),
        };
        let found = found.and_then(|found| self.members.get_key_value(found));
        let epoch = membership.generation;
        match found {
            None if epoch == JOINS => Ok(None),
            None => Err(GroupError::UnknownMember),
            Some((known, member)) if epoch == JOINS => {
                // A member of the classic protocol says nothing when it goes.
                let is_away =
                    member.current.epoch == IS_AWAY || member.subscription.classic.is_some();
                match known == id || is_away {
                    true => Ok(Some(known.clone())),
                    false => Err(GroupError::UnreleasedInstance),
                }
            }
            Some((known, _)) if known != id => Err(GroupError::FencedInstance),
            Some((known, member)) => {
                let current = &member.current;
                let missed_an_answer = epoch == current.previous_epoch
                    && owned.is_some_and(|owned| owned.is_subset_of(&current.assigned));
                match epoch == current.epoch || (epoch < current.epoch && missed_an_answer) {
                    true => Ok(Some(known.clone())),
                    false => Err(GroupError::FencedMemberEpoch),
                }
            }
        }
    }

    /// A static member came back under a new id, and has what the former one had and was to have.
    fn succeed(&mut self, turn: &mut Turn<'_>, former: &Text, known: &Member, id: &Text) {
        for record in forgotten(former) {
            self.store(turn, record);
        }
        turn.forget_member(former);
        turn.end_step(former);
        let subscription = Some(Rc::clone(&known.subscription));
        self.store(turn, ConsumerRecord::Subscription(id.clone(), subscription));
        let target = Some(Rc::clone(&known.target));
        self.store(turn, ConsumerRecord::Target(id.clone(), target));
        let current = Some(Rc::clone(&known.current));
        self.store(turn, ConsumerRecord::Current(id.clone(), current));
    }

    fn reconcile(
        &mut self,
        turn: &mut Turn<'_>,
        id: &Text,
        current: &Rc<Current>,
        owned: Option<&Partitions>,
    ) -> Rc<Current> {
        let target = self.members.get(id).map(|member| Rc::clone(&member.target));
        let target = target.unwrap_or_default();
        let is_free = |topic, partition| self.is_free_for(id, topic, partition);
        let next = current.next(self.target_epoch, &target, owned, is_free);
        if next == **current {
            return Rc::clone(current);
        }
        let next = Rc::new(next);
        self.store(
            turn,
            ConsumerRecord::Current(id.clone(), Some(Rc::clone(&next))),
        );
        if next.phase == Phase::Revoking {
            let member = self.members.get(id);
            let timeout_ms = member.map_or(0, |it| it.subscription.rebalance_timeout_ms);
            turn.expect_step(id, timeout_ms);
        } else if current.phase == Phase::Revoking {
            turn.end_step(id);
        }
        next
    }

    // --- leaving -----------------------------------------------------------------------------

    fn leave(
        &mut self,
        turn: &mut Turn<'_>,
        topics: &dyn Topics,
        membership: &Membership,
    ) -> Result<ConsumerBeat, GroupError> {
        let id = &membership.member;
        let found = match &membership.instance {
            Some(instance) => self.instances.get(instance),
            None => Some(id),
        };
        let found = found.and_then(|found| self.members.get_key_value(found));
        let (known, member) = found.ok_or(GroupError::UnknownMember)?;
        if known != id {
            return Err(GroupError::FencedInstance);
        }
        if membership.generation == IS_AWAY {
            let current = Current {
                epoch: IS_AWAY,
                revoking: Partitions::default(),
                ..Current::clone(&member.current)
            };
            self.store(
                turn,
                ConsumerRecord::Current(id.clone(), Some(current.into())),
            );
            turn.end_step(id);
        } else {
            self.remove_for(
                turn,
                topics,
                std::slice::from_ref(id),
                RebalanceReason::MemberLeft,
            );
        }
        Ok(ConsumerBeat {
            member: id.clone(),
            epoch: membership.generation,
            interval_ms: 0,
            assignment: None,
        })
    }

    /// Puts members out of the group. The next heartbeat of another one shares out what they had.
    pub(crate) fn remove_for(
        &mut self,
        turn: &mut Turn<'_>,
        topics: &dyn Topics,
        ids: &[Text],
        reason: RebalanceReason,
    ) {
        for id in ids {
            for record in forgotten(id) {
                self.store(turn, record);
            }
            turn.forget_member(id);
            turn.end_step(id);
            self.called.remove(id);
        }
        self.forget_patterns(turn);
        self.next_epoch(turn, topics, reason, ids.first());
    }

    /// A member was silent for too long.
    pub fn session_timeout(&mut self, turn: &mut Turn<'_>, topics: &dyn Topics, id: &Text) {
        if self.members.contains_key(id) {
            self.remove_for(
                turn,
                topics,
                std::slice::from_ref(id),
                RebalanceReason::SessionTimeout,
            );
        }
    }

    /// A member did not do in time what a rebalance asks of it.
    pub fn step_timeout(&mut self, turn: &mut Turn<'_>, topics: &dyn Topics, id: &Text) {
        let is_late = |member: &Member| {
            member.subscription.classic.is_some() || member.current.phase == Phase::Revoking
        };
        if self.members.get(id).is_some_and(is_late) {
            self.remove_for(
                turn,
                topics,
                std::slice::from_ref(id),
                RebalanceReason::RebalanceTimeout,
            );
        }
    }

    /// Sets the timers of a group that was just loaded.
    pub fn loaded(&self, turn: &mut Turn<'_>) {
        for (id, member) in &self.members {
            let classic = member.subscription.classic.as_ref();
            let timeout_ms = turn.settings.consumer.session_timeout_ms;
            turn.expect_member(id, classic.map_or(timeout_ms, |it| it.session_timeout_ms));
            if member.current.phase == Phase::Revoking {
                turn.expect_step(id, member.subscription.rebalance_timeout_ms);
            }
        }
    }

    // --- topics and targets ------------------------------------------------------------------

    /// Begins a new epoch where members subscribe to something else, or topics are not as they were.
    fn follow_topics(
        &mut self,
        turn: &mut Turn<'_>,
        topics: &dyn Topics,
        change: Option<(RebalanceReason, &Text)>,
    ) {
        if change.is_none() && self.topics_version == Some(topics.version()) {
            return;
        }
        self.forget_patterns(turn);
        let has_new_matches = self.store_matches(turn);
        if let Some((reason, member)) = change {
            self.next_epoch(turn, topics, reason, Some(member));
        } else if has_new_matches || self.topics_hash(topics) != self.epoch.topics_hash {
            self.next_epoch(turn, topics, RebalanceReason::TopicsChanged, None);
        }
        self.topics_version = Some(topics.version());
    }

    fn next_epoch(
        &mut self,
        turn: &mut Turn<'_>,
        topics: &dyn Topics,
        reason: RebalanceReason,
        member: Option<&Text>,
    ) {
        let epoch = GroupEpoch {
            epoch: self.epoch.epoch.saturating_add(1),
            topics_hash: self.topics_hash(topics),
        };
        self.store(turn, ConsumerRecord::Epoch(Some(epoch)));
        self.unreported = Some(Box::new(Rebalance {
            group: turn.group.clone(),
            protocol: "consumer",
            generation: self.epoch.epoch,
            members: self.members.len(),
            reason,
            member: member.cloned(),
        }));
    }

    pub(crate) fn take_rebalance(&mut self) -> Option<Rebalance> {
        self.unreported.take().map(|it| *it)
    }

    /// FNV-1a of all that matters of the topics that members subscribe to.
    fn topics_hash(&self, topics: &dyn Topics) -> i64 {
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        let mut add = |bytes: &[u8]| {
            for byte in bytes {
                hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
            }
        };
        let subscribed = self.subscribed_topics();
        for name in &subscribed {
            if let Some(topic) = topics.find(name) {
                add(topic.id.0.as_bytes());
                add(&topic.partition_count.to_be_bytes());
            }
        }
        if self.rights.is_restricting() {
            // Topics that some members may have and others not.
            for (id, member) in &self.members {
                for name in self.matches_of(&member.subscription) {
                    if subscribed.contains(&**name) && !self.rights.allows(id, name) {
                        add(id.as_bytes());
                        add(name.as_bytes());
                    }
                }
            }
        }
        hash.cast_signed()
    }

    /// Forgets the patterns that nobody subscribes to any more.
    fn forget_patterns(&mut self, turn: &mut Turn<'_>) {
        let is_wanted = |pattern: &Text| {
            let mut members = self.members.values();
            members.any(|member| wanted(&member.subscription) == Some(pattern))
        };
        let patterns = self.patterns.keys().filter(|pattern| !is_wanted(pattern));
        for pattern in patterns.cloned().collect::<Vec<_>>() {
            self.store(turn, ConsumerRecord::Pattern(pattern, None));
        }
    }

    /// Has the assignor say what each member is to have in the present epoch.
    fn choose_targets(&mut self, turn: &mut Turn<'_>, topics: &dyn Topics) {
        let mut places = BTreeMap::new();
        let mut found = Vec::new();
        for name in self.subscribed_topics() {
            if let Some(topic) = topics.find(name) {
                places.insert(name.to_owned(), found.len());
                found.push(topic);
            }
        }
        let subscribers = self.members.iter().map(|(id, member)| {
            let topics = self.topics_of(id, &member.subscription);
            let topics: BTreeSet<usize> = topics
                .filter_map(|name| places.get(&**name).copied())
                .collect();
            Subscriber {
                id,
                instance: member.subscription.instance.as_ref(),
                topics: topics.into_iter().collect(),
                former: &member.target,
            }
        });
        let subscribers: Vec<Subscriber> = subscribers.collect();
        let targets = assign(self.assignor(&turn.settings.consumer), &found, &subscribers);
        let changed = subscribers.iter().zip(targets);
        let changed = changed.filter(|(subscriber, target)| subscriber.former != target);
        let changed: Vec<_> = changed
            .map(|(subscriber, target)| (subscriber.id.clone(), target))
            .collect();
        for (id, target) in changed {
            self.store(turn, ConsumerRecord::Target(id, Some(target.into())));
        }
        self.store(turn, ConsumerRecord::TargetEpoch(Some(self.epoch.epoch)));
    }

    /// The one that most members ask for, or the first of the settings.
    pub(super) fn assignor(&self, settings: &ConsumerSettings) -> Assignor {
        let votes = |assignor: &Assignor| {
            let members = self.members.values();
            let asked = members.filter_map(|member| member.subscription.assignor.as_deref());
            asked.filter(|name| *name == assignor.name()).count()
        };
        let most = settings
            .assignors
            .iter()
            .rev()
            .max_by_key(|assignor| votes(assignor));
        most.copied().unwrap_or(Assignor::Uniform)
    }
}

/// The pattern that a member subscribes to; an empty one is none.
pub(super) fn wanted(subscription: &Subscription) -> Option<&Text> {
    let pattern = subscription.pattern.as_ref();
    pattern.filter(|pattern| !pattern.is_empty())
}

impl ConsumerHeartbeat {
    /// Whether a pattern that it brings is one.
    pub fn check_pattern(&self) -> Result<(), GroupError> {
        match self.pattern.as_deref() {
            None | Some("") => Ok(()),
            Some(pattern) => Pattern::compile(pattern, Subject::TopicName)
                .map(drop)
                .map_err(|_| GroupError::InvalidPattern),
        }
    }

    /// Whether it says all that there is to say: the member wants to hear all, too.
    fn is_full(&self) -> bool {
        let subscribes = self.topics.is_some() || self.pattern.is_some();
        self.rebalance_timeout_ms.is_some() && subscribes && self.owned.is_some()
    }

    /// What the member says of itself now; what it leaves out is as it was.
    fn applied_to(&self, known: &Subscription) -> Subscription {
        let or_known =
            |said: &Option<Text>, known: &Option<Text>| said.as_ref().or(known.as_ref()).cloned();
        Subscription {
            instance: or_known(&self.membership.instance, &known.instance),
            rack: or_known(&self.rack, &known.rack),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            topics: self.topics.as_ref().unwrap_or(&known.topics).clone(),
            pattern: or_known(&self.pattern, &known.pattern),
            rebalance_timeout_ms: self
                .rebalance_timeout_ms
                .unwrap_or(known.rebalance_timeout_ms),
            assignor: or_known(&self.assignor, &known.assignor),
            classic: None,
        }
    }
}

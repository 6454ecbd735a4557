//! ConsumerGroupHeartbeat: a member joins, changes its subscription, reconciles towards its target, or leaves.

use std::rc::Rc;
use std::time::Duration;

use super::reconcile::{Current, Phase};
use super::records::{ConsumerRecord, Subscription};
use super::state::{ConsumerGroup, Member, member_tombstones};
use super::{Partitions, Topics};
use crate::group::EventContext;
use crate::messages::{ConsumerHeartbeat, ConsumerHeartbeatResponse, Membership};
use crate::notices::RebalanceReason;
use crate::{GroupError, Text};
use ringmain_protocol::pattern::{Pattern, Subject};

/// Member epochs with a special meaning.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// A static member that leaves temporarily, and will return within its session timeout.
const STATIC_LEAVE_EPOCH: i32 = -2;

/// A member's request, and its stored state.
pub(super) struct Update<'a> {
    pub id: &'a Text,
    /// The member's previous id, which differs from `id` if a static member returns. `None` for a new member.
    pub former: Option<Text>,
    pub known: Member,
    pub subscription: Subscription,
    /// The owned partitions, if the request reports them.
    pub owned: Option<&'a Partitions>,
}

impl ConsumerGroup {
    pub(crate) fn handle_heartbeat(
        &mut self,
        context: &mut EventContext<'_>,
        topics: &dyn Topics,
        request: &ConsumerHeartbeat,
        assignment_interval: Duration,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        let membership = &request.membership;
        if matches!(membership.generation, LEAVE_EPOCH | STATIC_LEAVE_EPOCH) {
            return self.leave(context, membership);
        }
        let former = self.find(membership, request.owned.as_ref())?;
        if former.is_none() && self.members.len() >= context.settings.consumer.members_max {
            return Err(GroupError::GroupFull);
        }
        let joins = membership.generation == JOIN_EPOCH;
        let id = &membership.member;
        let known = former.as_ref().and_then(|former| self.members.get(former));
        let mut known = known.cloned().unwrap_or_default();
        if joins {
            // A joining member owns no partitions, whatever it had before.
            known.current = Rc::default();
        }
        let subscription = request.applied_to(&known.subscription);
        self.resolve_patterns(context.now, topics, request)?;
        let current = Rc::clone(&known.current);
        let update = Update {
            id,
            former,
            known,
            subscription,
            owned: request.owned.as_ref(),
        };
        let next = self.update(context, topics, update, assignment_interval);
        context.set_session_timer(id, context.settings.consumer.session_timeout_ms);
        let missed_response = membership.generation != current.epoch;
        let includes_assignment =
            joins || request.is_full() || missed_response || next.assigned != current.assigned;
        Ok(ConsumerHeartbeatResponse {
            member: id.clone(),
            epoch: next.epoch,
            interval_ms: context.settings.consumer.heartbeat_interval_ms,
            assignment: includes_assignment.then(|| next.assigned.clone()),
        })
    }

    /// Stores the member's subscription, and advances its reconciliation by one step. Cannot fail.
    pub(super) fn update(
        &mut self,
        context: &mut EventContext<'_>,
        topics: &dyn Topics,
        update: Update<'_>,
        assignment_interval: Duration,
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
            self.replace_static_member(context, &former, &known, id);
        }
        let has_changed = self.epoch.epoch == 0
            || subscription.topics != known.subscription.topics
            || wanted(&subscription) != wanted(&known.subscription);
        let former_assignor = self.assignor(&context.settings.consumer);
        if subscription != *known.subscription || !self.members.contains_key(id) {
            let subscription = Some(Rc::new(subscription));
            self.store(
                context,
                ConsumerRecord::Subscription(id.clone(), subscription),
            );
        }
        let has_new_assignor = self.assignor(&context.settings.consumer) != former_assignor;
        let reason = has_changed
            .then_some(reason)
            .or(has_new_assignor.then_some(RebalanceReason::AssignorChanged));
        self.follow_topics(context, topics, reason.map(|it| (it, id)));
        if self.is_assignment_due(context.now, assignment_interval) {
            self.choose_targets(context, topics);
        }
        self.reconcile(context, topics, id, &known.current, owned)
    }

    /// Finds the member that sent the request. Returns `None` for a new member.
    fn find(
        &self,
        membership: &Membership,
        owned: Option<&Partitions>,
    ) -> Result<Option<Text>, GroupError> {
        let id = &membership.member;
        let epoch = membership.generation;
        match self.named_member(membership) {
            None if epoch == JOIN_EPOCH => Ok(None),
            None => Err(GroupError::UnknownMember),
            Some((known, member)) if epoch == JOIN_EPOCH => {
                // A static member of the classic protocol sends no request when it leaves.
                let is_away = member.current.epoch == STATIC_LEAVE_EPOCH
                    || member.subscription.classic.is_some();
                match known == id || is_away {
                    true => Ok(Some(known.clone())),
                    false => Err(GroupError::UnreleasedInstance),
                }
            }
            Some((known, _)) if known != id => Err(GroupError::FencedInstance),
            Some((known, member)) => {
                let current = &member.current;
                let missed_response = epoch == current.previous_epoch
                    && owned.is_some_and(|owned| owned.is_subset_of(&current.assigned));
                match epoch == current.epoch || (epoch < current.epoch && missed_response) {
                    true => Ok(Some(known.clone())),
                    false => Err(GroupError::FencedMemberEpoch),
                }
            }
        }
    }

    /// The member that has the request's instance id, or its member id if the request has none.
    fn named_member(&self, membership: &Membership) -> Option<(&Text, &Member)> {
        let id = match &membership.instance {
            Some(instance) => self.instances.get(instance)?,
            None => &membership.member,
        };
        self.members.get_key_value(id)
    }

    /// Transfers the current and target assignments of a static member that has returned under a new id.
    fn replace_static_member(
        &mut self,
        context: &mut EventContext<'_>,
        former: &Text,
        known: &Member,
        id: &Text,
    ) {
        self.compare_rights(former, |rights, topic| rights.allows(id, topic));
        for record in member_tombstones(former) {
            self.store(context, record);
        }
        context.cancel_session_timer(former);
        context.cancel_step_timer(former);
        let subscription = Some(Rc::clone(&known.subscription));
        self.store(
            context,
            ConsumerRecord::Subscription(id.clone(), subscription),
        );
        let target = Some(Rc::clone(&known.target));
        self.store(context, ConsumerRecord::Target(id.clone(), target));
        let current = Some(Rc::clone(&known.current));
        self.store(context, ConsumerRecord::Current(id.clone(), current));
    }

    fn reconcile(
        &mut self,
        context: &mut EventContext<'_>,
        topics: &dyn Topics,
        id: &Text,
        current: &Rc<Current>,
        owned: Option<&Partitions>,
    ) -> Rc<Current> {
        let target = self.valid_target(topics, id);
        let is_free = |topic, partition| self.is_free_for(id, topic, partition);
        let next = current.next(self.target_epoch, &target, owned, is_free);
        if next == **current {
            return Rc::clone(current);
        }
        let next = Rc::new(next);
        self.store(
            context,
            ConsumerRecord::Current(id.clone(), Some(Rc::clone(&next))),
        );
        if next.phase == Phase::Revoking {
            let member = self.members.get(id);
            let timeout_ms = member.map_or(0, |it| it.subscription.rebalance_timeout_ms);
            context.set_step_timer(id, timeout_ms);
        } else if current.phase == Phase::Revoking {
            context.cancel_step_timer(id);
        }
        next
    }

    // --- leaving -----------------------------------------------------------------------------

    fn leave(
        &mut self,
        context: &mut EventContext<'_>,
        membership: &Membership,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        let id = &membership.member;
        let found = self.named_member(membership);
        let (known, member) = found.ok_or(GroupError::UnknownMember)?;
        if known != id {
            return Err(GroupError::FencedInstance);
        }
        if membership.generation == STATIC_LEAVE_EPOCH {
            let current = Current {
                epoch: STATIC_LEAVE_EPOCH,
                revoking: Partitions::default(),
                ..Current::clone(&member.current)
            };
            self.store(
                context,
                ConsumerRecord::Current(id.clone(), Some(current.into())),
            );
            context.cancel_step_timer(id);
        } else {
            self.remove_for(
                context,
                std::slice::from_ref(id),
                RebalanceReason::MemberLeft,
            );
        }
        Ok(ConsumerHeartbeatResponse {
            member: id.clone(),
            epoch: membership.generation,
            interval_ms: 0,
            assignment: None,
        })
    }

    /// Removes members from the group. Another member's next heartbeat reassigns their partitions.
    pub(crate) fn remove_for(
        &mut self,
        context: &mut EventContext<'_>,
        ids: &[Text],
        reason: RebalanceReason,
    ) {
        for id in ids {
            for record in member_tombstones(id) {
                self.store(context, record);
            }
            context.cancel_session_timer(id);
            context.cancel_step_timer(id);
            self.rejoin_requested.remove(id);
        }
        self.forget_patterns(context);
        self.next_epoch(context, reason, ids.first());
    }

    /// Handles the expiry of a member's session.
    pub(crate) fn session_timeout(&mut self, context: &mut EventContext<'_>, id: &Text) {
        if self.members.contains_key(id) {
            self.remove_for(
                context,
                std::slice::from_ref(id),
                RebalanceReason::SessionTimeout,
            );
        }
    }

    /// Handles a member that did not complete its rebalance step within the rebalance timeout.
    pub(crate) fn step_timeout(&mut self, context: &mut EventContext<'_>, id: &Text) {
        let is_late = |member: &Member| {
            member.subscription.classic.is_some() || member.current.phase == Phase::Revoking
        };
        if self.members.get(id).is_some_and(is_late) {
            self.remove_for(
                context,
                std::slice::from_ref(id),
                RebalanceReason::RebalanceTimeout,
            );
        }
    }

    /// Sets the timers of a group that was just loaded.
    pub(crate) fn loaded(&self, context: &mut EventContext<'_>) {
        for (id, member) in &self.members {
            let classic = member.subscription.classic.as_ref();
            let timeout_ms = context.settings.consumer.session_timeout_ms;
            context.set_session_timer(id, classic.map_or(timeout_ms, |it| it.session_timeout_ms));
            if member.current.phase == Phase::Revoking {
                context.set_step_timer(id, member.subscription.rebalance_timeout_ms);
            }
        }
    }
}

/// The pattern that a member subscribes to. An empty pattern counts as none.
pub(super) fn wanted(subscription: &Subscription) -> Option<&Text> {
    let pattern = subscription.pattern.as_ref();
    pattern.filter(|pattern| !pattern.is_empty())
}

impl ConsumerHeartbeat {
    /// Checks that the request's pattern, if any, is a valid regular expression.
    pub(crate) fn check_pattern(&self) -> Result<(), GroupError> {
        match self.pattern.as_deref() {
            None | Some("") => Ok(()),
            Some(pattern) => Pattern::compile(pattern, Subject::TopicName)
                .map(drop)
                .map_err(|_| GroupError::InvalidPattern),
        }
    }

    /// Whether this is a full request, which gets a full response.
    fn is_full(&self) -> bool {
        let subscribes = self.topics.is_some() || self.pattern.is_some();
        self.rebalance_timeout_ms.is_some() && subscribes && self.owned.is_some()
    }

    /// Returns the subscription after this request. Omitted fields are unchanged.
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

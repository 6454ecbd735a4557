//! ConsumerGroupHeartbeat: a member joins, changes its subscription, reconciles towards its target, or leaves.

use std::rc::Rc;
use std::time::Duration;

use super::records::Subscription;
use super::{ConsumerGroup, ConsumerProtocol, Partitions};
use crate::group::EventContext;
use crate::membership::Topics;
use crate::membership::heartbeat::Sender;
use crate::membership::reconcile::Current;
use crate::messages::{ConsumerHeartbeat, ConsumerHeartbeatResponse};
use crate::notices::RebalanceReason;
use crate::{GroupError, Text};
use ringmain_base::TopicId;
use ringmain_protocol::pattern::{Pattern, Subject};

/// What a member's request says.
pub(super) struct Update<'a> {
    pub sender: Sender<'a, ConsumerProtocol>,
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
        let (membership, owned) = (&request.membership, request.owned.as_ref());
        let id = &membership.member;
        if membership.leaves() {
            return self
                .leave(context, membership)
                .map(|()| ConsumerHeartbeatResponse {
                    member: id.clone(),
                    epoch: membership.generation,
                    interval_ms: 0,
                    assignment: None,
                });
        }
        let sender = self.identify(context.settings, membership, owned)?;
        self.resolve_patterns(context.now, topics, request)?;
        let current = Rc::clone(&sender.known.current);
        let subscription = match sender.is_restarted() {
            true => request.applied_to(&Subscription::default()),
            false => request.applied_to(&sender.known.metadata),
        };
        let update = Update {
            subscription,
            sender,
            owned,
        };
        let next = self.update(context, topics, update, assignment_interval);
        context.set_session_timer(id, context.settings.consumer.session_timeout_ms);
        let missed_response = membership.generation != current.epoch;
        let includes_assignment = membership.joins()
            || request.is_full()
            || missed_response
            || next.assigned != current.assigned;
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
        Update {
            sender,
            subscription,
            owned,
        }: Update<'_>,
        assignment_interval: Duration,
    ) -> Rc<Current<TopicId>> {
        let (id, known) = (sender.id, &sender.known.metadata);
        let reason = match sender.former {
            None => RebalanceReason::MemberJoined,
            Some(_) => RebalanceReason::SubscriptionChanged,
        };
        if let Some(former) = sender.former.as_ref().filter(|former| *former != id) {
            self.compare_rights(former, |rights, topic| rights.allows(id, topic));
        }
        let has_changed = self.epoch.epoch == 0
            || subscription.topics != known.topics
            || wanted(&subscription) != wanted(known);
        let former_assignor = self.assignor(&context.settings.consumer);
        self.store_member(context, &sender, subscription);
        let has_new_assignor = self.assignor(&context.settings.consumer) != former_assignor;
        let reason = has_changed
            .then_some(reason)
            .or(has_new_assignor.then_some(RebalanceReason::AssignorChanged));
        self.follow_topics(context, topics, reason.map(|it| (it, id)));
        if self.is_assignment_due(context.now, assignment_interval) {
            self.choose_targets(context, topics);
        }
        let target = self.valid_target(topics, id);
        self.reconcile(context, &sender, &target, owned, |_, _, _| true)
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

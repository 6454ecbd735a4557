//! JoinGroup: a new member, a rejoining member, or a static member that replaces its former id.

use super::classic::{ClassicGroup, State};
use super::members::Member;
use super::{EventContext, classic};
use crate::embedded::EmbeddedSubscription;
use crate::messages::{Caller, JoinRequest, Joined, Membership, Reply};
use crate::notices::RebalanceReason;
use crate::{GroupError, Text};
use ringmain_base::limits::MEMBER_ID_PREFIX_BYTES_MAX;

impl JoinRequest {
    /// The id that a new member gets.
    pub(crate) fn fresh_id(&self) -> Text {
        let prefix = self.instance.as_ref().unwrap_or(&self.client_id);
        let prefix = &prefix[..prefix.floor_char_boundary(MEMBER_ID_PREFIX_BYTES_MAX)];
        format!("{prefix}-{}", self.new_id).into()
    }
}

impl ClassicGroup {
    pub fn join(&mut self, context: &mut EventContext<'_>, from: Caller, request: &JoinRequest) {
        if !self.has_capacity_for(context, &request.member) {
            context.refuse_join(from, GroupError::GroupFull, &Text::default());
            if self.knows(&request.member) {
                self.remove(context, &request.member);
                self.maybe_complete_join(context);
            }
        } else if !self.supports(request) {
            context.refuse_join(from, GroupError::InconsistentProtocol, &request.member);
        } else if request.member.is_empty() {
            self.join_new(context, from, request);
        } else if self.expected.contains(&request.member) && request.instance.is_none() {
            self.add(context, from, request, request.member.clone());
        } else {
            self.join_again(context, from, request);
        }
    }

    /// Enforces `group.max.size`. During a rebalance, the first members to rejoin are accepted.
    fn has_capacity_for(&self, context: &EventContext<'_>, id: &str) -> bool {
        let members_max = context.settings.members_max;
        let member = self.members.get(id);
        match self.state {
            State::Empty => true,
            State::PreparingRebalance => {
                member.is_some_and(Member::is_joining) || self.members.joining_count() < members_max
            }
            State::CompletingRebalance | State::Stable => {
                member.is_some() || self.members.len() < members_max
            }
        }
    }

    fn supports(&self, request: &JoinRequest) -> bool {
        if self.state == State::Empty {
            return !request.protocol_type.is_empty() && !request.protocols.is_empty();
        }
        // A static member that returns need not share a protocol with its former self.
        let instance = (request.instance.as_ref()).filter(|_| request.member.is_empty());
        let replaced = instance.and_then(|instance| self.members.of_instance(instance));
        self.protocol_type.as_ref() == Some(&request.protocol_type)
            && self.members.support_any(&request.protocols, replaced)
    }

    fn join_new(&mut self, context: &mut EventContext<'_>, from: Caller, request: &JoinRequest) {
        let id = request.fresh_id();
        let former = request.instance.as_ref();
        let former = former.and_then(|instance| self.members.of_instance(instance));
        if let Some(former) = former.cloned() {
            self.replace(context, from, request, &former, id);
        } else if request.instance.is_none() && request.needs_known_id {
            // A client that gives up waiting would return as yet another member. So it gets its id first (KIP-394).
            self.expected.insert(id.clone());
            context.set_session_timer(&id, request.session_timeout_ms);
            context.refuse_join(from, GroupError::MemberIdRequired, &id);
        } else {
            self.add(context, from, request, id);
        }
    }

    fn add(
        &mut self,
        context: &mut EventContext<'_>,
        from: Caller,
        request: &JoinRequest,
        id: Text,
    ) {
        if self.members.is_empty() {
            self.protocol_type = Some(request.protocol_type.clone());
        }
        self.expected.remove(&id);
        self.members.insert(Member::new(id.clone(), request));
        self.members.park_join(&id, from);
        if self.leader.is_none() {
            self.leader = Some(id.clone());
        }
        if let Some(first) = &mut self.first_rebalance {
            first.has_new_members = true;
        }
        context.set_session_timer(&id, classic::NEW_MEMBER_TIMEOUT_MS);
        self.rebalance(context, RebalanceReason::MemberJoined, &id);
    }

    fn join_again(&mut self, context: &mut EventContext<'_>, from: Caller, request: &JoinRequest) {
        let id = &request.member;
        let membership = Membership {
            group: context.group.clone(),
            generation: self.generation,
            member: id.clone(),
            instance: request.instance.clone(),
        };
        if let Err(error) = self.check_member(&membership) {
            context.refuse_join(from, error, id);
            return;
        }
        let member = self.members.get(id);
        let has_same_protocols = member.is_some_and(|it| it.has_same_protocols(&request.protocols));
        let is_leader = self.leader.as_ref() == Some(id);
        let missed_response = match self.state {
            State::Empty | State::PreparingRebalance => false,
            State::CompletingRebalance => has_same_protocols,
            // A leader that rejoins wants to compute a new assignment.
            State::Stable => has_same_protocols && !is_leader,
        };
        if missed_response {
            let joined = self.joined(id);
            context.reply(from, Reply::Join(Ok(joined)));
            return;
        }
        self.members.update(id, request);
        self.park_join(context, id, from);
        let reason = match has_same_protocols {
            true => RebalanceReason::LeaderRejoined,
            false => RebalanceReason::SubscriptionChanged,
        };
        self.rebalance(context, reason, id);
    }

    /// Holds the request. An earlier pending request of the same member gets a response now, because the client has
    /// retried.
    fn park_join(&mut self, context: &mut EventContext<'_>, id: &Text, from: Caller) {
        if let Some(former) = self.members.park_join(id, from) {
            context.refuse_join(former, GroupError::Rebalancing, id);
        }
    }

    /// Replaces a static member that has returned without its member id, and gives it a new one (KIP-345).
    fn replace(
        &mut self,
        context: &mut EventContext<'_>,
        from: Caller,
        request: &JoinRequest,
        former: &Text,
        id: Text,
    ) {
        let Some(mut member) = self.members.get(former).cloned() else {
            return self.add(context, from, request, id);
        };
        if let Some(caller) = self.members.take_joining(former) {
            context.refuse_join(caller, GroupError::FencedInstance, former);
        }
        if let Some(caller) = self.members.take_syncing(former) {
            context.reply(caller, Reply::Sync(Err(GroupError::FencedInstance)));
        }
        context.cancel_session_timer(former);
        self.members.remove(former);
        member.replace_id(id.clone());
        let has_new_subscription = self.changes_subscription(&member, request);
        self.members.insert(member);
        let former_leader = self.leader.clone().unwrap_or_default();
        let is_leader = former_leader == *former;
        if is_leader {
            self.leader = Some(id.clone());
        }
        if self.unsynced.remove(former) {
            self.unsynced.insert(id.clone());
        }
        if self.state == State::Stable && has_new_subscription {
            // Stores the new id with the former subscription. If the coordinator changes during the rebalance, the member
            // is then not fenced, and its next join begins the rebalance again.
            context.store(self.metadata());
        }
        self.members.update(&id, request);
        self.renew_session(context, &id);
        if self.state == State::Stable
            && !has_new_subscription
            && self.members.choose_protocol() == self.protocol
            && self.fits_in_record()
        {
            // No rebalance is needed, but the new id must be stored.
            context.store(self.metadata());
            let joined = self.joined(&id);
            let joined = match request.can_skip_assignment {
                true => Joined {
                    skip_assignment: is_leader,
                    ..joined
                },
                // An older client would compute a new assignment if it were named the leader, so the response names the
                // former leader.
                false => Joined {
                    leader: former_leader,
                    members: Vec::new(),
                    ..joined
                },
            };
            context.reply(from, Reply::Join(Ok(joined)));
            return;
        }
        self.park_join(context, &id, from);
        let reason = match has_new_subscription {
            true => RebalanceReason::SubscriptionChanged,
            false => RebalanceReason::StaticMemberReplaced,
        };
        self.rebalance(context, reason, &id);
    }

    /// Whether a consumer's request differs from `member` in its topics or its rack. The metadata of other protocol types
    /// is opaque, and may change at each restart.
    fn changes_subscription(&self, member: &Member, request: &JoinRequest) -> bool {
        let Some(protocol) = self.protocol.as_ref().filter(|_| self.is_of_consumers()) else {
            return false;
        };
        let decode = |metadata: &[u8]| EmbeddedSubscription::decode(metadata).ok();
        let former = member.said(protocol).and_then(|it| decode(it));
        let new = request.protocols.iter().find(|it| it.name == *protocol);
        let new = new.and_then(|it| decode(&it.metadata));
        former
            .zip(new)
            .is_some_and(|(former, new)| !former.asks_for_same(&new))
    }
}

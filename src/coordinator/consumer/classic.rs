//! Members of a consumer group that still use the classic protocol during a migration. The coordinator assigns their
//! partitions too.
//!
//! Each such member rebalances on its own: a heartbeat response tells it to rejoin when it has partitions to revoke or
//! to receive, and the SyncGroup response has its current assignment.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use super::heartbeat::Update;
use super::records::{ClassicMember, Subscription};
use super::{ConsumerGroup, ConsumerProtocol, Partitions, named};
use crate::embedded::{
    EmbeddedSubscription, NamedPartitions, decode_assignment, encode_assignment,
};
use crate::group::views::CONSUMER;
use crate::group::{EventContext, members};
use crate::membership::heartbeat::Sender;
use crate::membership::reconcile::Phase;
use crate::membership::{self, Topics};
use crate::messages::{
    Assigned, JoinRefusal, JoinRequest, Joined, LeavingMember, Membership, Protocol, SyncRequest,
};
use crate::notices::RebalanceReason;
use crate::records::{GroupMetadata, MemberMetadata};
use crate::{GroupError, Text};
use ringmain_base::TimestampMs;

type Member = membership::Member<ConsumerProtocol>;

impl ConsumerGroup {
    pub(crate) fn handle_join(
        &mut self,
        context: &mut EventContext<'_>,
        topics: &dyn Topics,
        request: &JoinRequest,
        assignment_interval: Duration,
    ) -> Result<Joined, JoinRefusal> {
        let refuse = |error, member: &Text| {
            let member = member.clone();
            Err(JoinRefusal { error, member })
        };
        let is_new = request.member.is_empty();
        let id = match is_new {
            true => request.fresh_id(),
            false => request.member.clone(),
        };
        let former = match request.instance.as_ref().map(|it| self.instances.get(it)) {
            None => self.members.contains_key(&id).then(|| id.clone()),
            Some(Some(known)) if is_new || *known == id => Some(known.clone()),
            Some(Some(_)) => return refuse(GroupError::FencedInstance, &request.member),
            Some(None) if is_new => None,
            Some(None) => return refuse(GroupError::UnknownMember, &request.member),
        };
        if former.is_none() && self.members.len() >= context.settings.consumer.members_max {
            return refuse(GroupError::GroupFull, &request.member);
        }
        if !self.supports(request, former.as_ref()) {
            return refuse(GroupError::InconsistentProtocol, &request.member);
        }
        if is_new && request.instance.is_none() && request.needs_known_id {
            return refuse(GroupError::MemberIdRequired, &id);
        }
        let said = request.protocols.first();
        let Some(said) = said.and_then(|it| EmbeddedSubscription::decode(&it.metadata).ok()) else {
            return refuse(GroupError::InconsistentProtocol, &request.member);
        };
        let known = former.as_ref().and_then(|former| self.members.get(former));
        let owned = with_ids(topics, &said.owned);
        let names: BTreeSet<Text> = said.topics.into_iter().collect();
        let update = Update {
            sender: Sender {
                id: &id,
                known: known.cloned().unwrap_or_default(),
                former,
            },
            subscription: Subscription {
                instance: request.instance.clone(),
                rack: said.rack,
                client_id: request.client_id.clone(),
                client_host: request.client_host.clone(),
                topics: names.into_iter().collect(),
                pattern: None,
                rebalance_timeout_ms: request.rebalance_timeout_ms,
                assignor: None,
                classic: Some(ClassicMember {
                    session_timeout_ms: request.session_timeout_ms,
                    protocols: request.protocols.clone(),
                }),
            },
            owned: Some(&owned),
        };
        let current = self.update(context, topics, update, assignment_interval);
        self.state.rejoin_requested.remove(&id);
        context.set_session_timer(&id, request.session_timeout_ms);
        // The member must send SyncGroup next.
        context.set_step_timer(&id, request.rebalance_timeout_ms);
        Ok(Joined {
            member: id,
            generation: current.epoch,
            protocol_type: Some(CONSUMER.into()),
            protocol: request.protocols.first().map(|it| it.name.clone()),
            // There is no group leader.
            leader: Text::default(),
            skip_assignment: false,
            members: Vec::new(),
        })
    }

    /// Whether a member's protocols have one in common with those of the other classic members. `former` is the id
    /// under which the group knows the member.
    fn supports(&self, request: &JoinRequest, former: Option<&Text>) -> bool {
        let known = former.and_then(|id| self.members.get(id));
        let known = known.and_then(|it| it.metadata.classic.as_ref());
        let is_common = |protocol: &Protocol| {
            let supporters = self
                .state
                .census
                .protocols
                .get(&protocol.name)
                .copied()
                .unwrap_or(0);
            let learns_it = known.is_some_and(|it| !it.supports(&protocol.name));
            supporters + usize::from(learns_it) == self.state.census.classic_members
        };
        *request.protocol_type == *CONSUMER && request.protocols.iter().any(is_common)
    }

    pub(crate) fn handle_sync(
        &mut self,
        context: &mut EventContext<'_>,
        topics: &dyn Topics,
        request: &SyncRequest,
        assignment_interval: Duration,
    ) -> Result<Assigned, GroupError> {
        let id = &request.membership.member;
        let (member, classic) = self.classic_member(&request.membership)?;
        // Checked first, because the request may name the protocol that was chosen before the group changed its type.
        let is_behind = self.is_behind(member, context.now, assignment_interval);
        if is_behind && member.current.phase != Phase::Revoking {
            self.request_rejoin(context, id);
            return Err(GroupError::Rebalancing);
        }
        let protocol = classic.protocols.first();
        let contradicts_type = |said: &Text| **said != *CONSUMER;
        let contradicts = |said: &Text| protocol.is_none_or(|it| it.name != *said);
        if request.protocol_type.as_ref().is_some_and(contradicts_type)
            || request.protocol.as_ref().is_some_and(contradicts)
        {
            return Err(GroupError::InconsistentProtocol);
        }
        let assigned = named(topics, &member.current.assigned);
        let assignment = encode_assignment(classic.version(), &assigned);
        let session_timeout_ms = classic.session_timeout_ms;
        context.cancel_step_timer(id);
        context.set_session_timer(id, session_timeout_ms);
        Ok(Assigned {
            protocol_type: request.protocol_type.clone(),
            protocol: request.protocol.clone(),
            assignment,
        })
    }

    pub(crate) fn handle_classic_heartbeat(
        &mut self,
        context: &mut EventContext<'_>,
        membership: &Membership,
        assignment_interval: Duration,
    ) -> Result<(), GroupError> {
        let id = &membership.member;
        let (member, classic) = self.classic_member(membership)?;
        context.set_session_timer(id, classic.session_timeout_ms);
        let has_to_join = self.is_behind(member, context.now, assignment_interval)
            || match member.current.phase {
                Phase::Stable => false,
                Phase::Revoking => true,
                Phase::Waiting => {
                    let mut target = member.target.iter();
                    target.all(|(topic, partition)| self.is_free_for(id, &topic, partition))
                }
            };
        if has_to_join {
            self.request_rejoin(context, id);
            return Err(GroupError::Rebalancing);
        }
        Ok(())
    }

    /// Whether a rejoin would give the member a newer target. If it were told to rejoin earlier, it would rejoin in a
    /// loop.
    fn is_behind(&self, member: &Member, now: TimestampMs, assignment_interval: Duration) -> bool {
        self.target_epoch > member.current.epoch || self.is_assignment_due(now, assignment_interval)
    }

    /// Returns the member if it uses the classic protocol and the request has its current epoch.
    fn classic_member(
        &self,
        membership: &Membership,
    ) -> Result<(&Member, &ClassicMember), GroupError> {
        let id = &membership.member;
        if let Some(instance) = &membership.instance {
            let known = self.instances.get(instance);
            if known.ok_or(GroupError::UnknownMember)? != id {
                return Err(GroupError::FencedInstance);
            }
        }
        let member = self.members.get(id).ok_or(GroupError::UnknownMember)?;
        let classic = member.metadata.classic.as_ref();
        let classic = classic.ok_or(GroupError::UnknownMember)?;
        match membership.generation == member.current.epoch {
            true => Ok((member, classic)),
            false => Err(GroupError::IllegalGeneration),
        }
    }

    /// Starts the rebalance timeout of a member that must rejoin. Repeated calls do not restart it.
    fn request_rejoin(&mut self, context: &mut EventContext<'_>, id: &Text) {
        let timeout_ms = self
            .members
            .get(id)
            .map_or(0, |member| member.metadata.rebalance_timeout_ms);
        if self.state.rejoin_requested.insert(id.clone()) {
            context.set_step_timer(id, timeout_ms);
        }
    }

    /// Returns one result for each leaving member.
    pub(crate) fn classic_leave(
        &mut self,
        context: &mut EventContext<'_>,
        leaving: &[LeavingMember],
    ) -> Vec<Result<(), GroupError>> {
        let find = |one: &LeavingMember| match &one.instance {
            None => {
                let known = self.members.get_key_value(&one.member);
                known.map(|(id, _)| id).ok_or(GroupError::UnknownMember)
            }
            Some(instance) => {
                let known = self.instances.get(instance);
                let known = known.ok_or(GroupError::UnknownMember)?;
                // An operator names static members by their instance id only.
                match one.member.is_empty() || *known == one.member {
                    true => Ok(known),
                    false => Err(GroupError::FencedInstance),
                }
            }
        };
        let found: Vec<_> = leaving.iter().map(|one| find(one).cloned()).collect();
        let ids: BTreeSet<Text> = found.iter().flatten().cloned().collect();
        if !ids.is_empty() {
            self.remove_for(context, &Vec::from_iter(ids), RebalanceReason::MemberLeft);
        }
        found.into_iter().map(|found| found.map(drop)).collect()
    }

    /// Converts the group to a classic group. Returns `None` while any member uses the consumer protocol.
    pub(crate) fn as_classic(
        &self,
        now: TimestampMs,
        topics: &dyn Topics,
    ) -> Option<GroupMetadata> {
        if self.state.census.classic_members < self.members.len() {
            return None;
        }
        let first = self.members.values().next()?;
        let protocols = &first.metadata.classic.as_ref()?.protocols;
        let members = self.members.values();
        let members = members.map(|member| member.metadata.classic.as_ref());
        let members: Vec<&ClassicMember> = members.collect::<Option<_>>()?;
        let is_common = |it: &&Protocol| members.iter().all(|member| member.supports(&it.name));
        let protocol = &protocols.iter().find(is_common)?.name;
        let members = self.members.iter().zip(members);
        let members = members.map(|((id, member), classic)| MemberMetadata {
            id: id.clone(),
            instance: member.metadata.instance.clone(),
            client_id: member.metadata.client_id.clone(),
            client_host: member.metadata.client_host.clone(),
            rebalance_timeout_ms: member.metadata.rebalance_timeout_ms,
            session_timeout_ms: classic.session_timeout_ms,
            subscription: classic.said(protocol),
            assignment: encode_assignment(classic.version(), &named(topics, &member.target)),
        });
        Some(GroupMetadata {
            protocol_type: Some(CONSUMER.into()),
            // The members' epoch, with which they may still commit. The group epoch is higher once a member has left.
            generation: self.target_epoch,
            protocol: Some(protocol.clone()),
            leader: None,
            state_since: now,
            members: members.collect(),
        })
    }
}

impl ClassicMember {
    fn supports(&self, protocol: &Text) -> bool {
        self.protocols.iter().any(|it| it.name == *protocol)
    }

    fn said(&self, protocol: &Text) -> Bytes {
        let said = self.protocols.iter().find(|it| it.name == *protocol);
        said.map(|it| it.metadata.clone()).unwrap_or_default()
    }

    /// The version in which the member's assignments are encoded.
    fn version(&self) -> i16 {
        let said = self.protocols.first();
        let said = said.and_then(|it| EmbeddedSubscription::decode(&it.metadata).ok());
        said.map_or(0, |said| said.version)
    }
}

/// Replaces topic names with ids, omitting topics that do not exist.
pub(crate) fn with_ids(topics: &dyn Topics, partitions: &NamedPartitions) -> Partitions {
    let found = partitions.iter().filter_map(|(name, partitions)| {
        let topic = topics.find(name)?;
        Some(partitions.iter().map(move |it| (topic.id, *it)))
    });
    found.flatten().collect()
}

/// Converts a classic group's member to a consumer group's member, whose target is its current assignment.
pub(crate) fn member_of_classic(
    topics: &dyn Topics,
    member: &members::Member,
    protocol: Option<&Text>,
) -> Option<(Subscription, Rc<Partitions>)> {
    let protocols = member.protocols();
    let said = protocol.and_then(|protocol| member.said(protocol));
    let said = said.or_else(|| protocols.first().map(|it| &it.metadata))?;
    let said = EmbeddedSubscription::decode(said).ok()?;
    let assigned = decode_assignment(member.assignment()).ok()??;
    let assigned = with_ids(topics, &assigned);
    let names: BTreeSet<Text> = said.topics.into_iter().collect();
    let subscription = Subscription {
        instance: member.instance.clone(),
        rack: said.rack,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topics: names.into_iter().collect(),
        pattern: None,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        assignor: None,
        classic: Some(ClassicMember {
            session_timeout_ms: member.session_timeout_ms,
            protocols: protocols.to_vec(),
        }),
    };
    Some((subscription, Rc::new(assigned)))
}

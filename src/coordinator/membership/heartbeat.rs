//! The steps of a heartbeat: a member is identified, updated and reconciled, or leaves.

use std::rc::Rc;

use super::reconcile::{Current, Phase};
use super::{Assignment, EpochGroup, GroupProtocol, GroupRecord, Member, MemberMetadata};
use crate::group::EventContext;
use crate::messages::Membership;
use crate::notices::RebalanceReason;
use crate::{GroupError, GroupSettings, Text};
use ringmain_base::PartitionIndex;
use ringmain_base::limits::MEMBERS_PER_GROUP_MAX;

/// Member epochs with a special meaning.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// A static member that leaves temporarily, and will return within its session timeout.
const STATIC_LEAVE_EPOCH: i32 = -2;

impl Membership {
    pub fn joins(&self) -> bool {
        self.generation == JOIN_EPOCH
    }

    pub fn leaves(&self) -> bool {
        matches!(self.generation, LEAVE_EPOCH | STATIC_LEAVE_EPOCH)
    }
}

/// The sender of a request, and its stored state.
pub(crate) struct Sender<'a, P: GroupProtocol> {
    pub id: &'a Text,
    /// The member's previous id, which differs from `id` if a static member returns. `None` for a new member.
    pub former: Option<Text>,
    pub known: Member<P>,
}

impl<P: GroupProtocol> Sender<'_, P> {
    /// Whether the sender is a static member that returns under a new id. Its request is complete, so a field that it
    /// omits, such as a pattern, must not be inherited from the former process.
    pub(crate) fn is_restarted(&self) -> bool {
        self.former.as_ref().is_some_and(|former| former != self.id)
    }
}

impl<P: GroupProtocol> EpochGroup<P> {
    /// Finds the member that sent a heartbeat, and checks its epoch. Changes nothing.
    pub(crate) fn identify<'a>(
        &self,
        settings: &GroupSettings,
        membership: &'a Membership,
        owned: Option<&Assignment<P::Key>>,
    ) -> Result<Sender<'a, P>, GroupError> {
        let (id, epoch) = (&membership.member, membership.generation);
        let found = self.named_member(membership);
        match found {
            None if !membership.joins() => return Err(GroupError::UnknownMember),
            None if self.members.len() >= P::members_max(settings).min(MEMBERS_PER_GROUP_MAX) => {
                return Err(GroupError::GroupFull);
            }
            None => {}
            Some((known, member)) if membership.joins() => {
                // A static member of the classic protocol sends no request when it leaves.
                let is_away = member.current.epoch == STATIC_LEAVE_EPOCH || member.is_classic();
                if known != id && !is_away {
                    return Err(GroupError::UnreleasedInstance);
                }
            }
            Some((known, _)) if known != id => return Err(GroupError::FencedInstance),
            Some((_, Member { current, .. })) => {
                let missed_response = epoch == current.previous_epoch
                    && owned.is_some_and(|owned| owned.is_subset_of(&current.assigned));
                if epoch != current.epoch && !(epoch < current.epoch && missed_response) {
                    return Err(GroupError::FencedMemberEpoch);
                }
            }
        }
        let mut known = found.map(|it| it.1.clone()).unwrap_or_default();
        if membership.joins() {
            // A joining member owns no partitions, whatever it had before.
            known.current = Rc::default();
        }
        let former = found.map(|it| it.0.clone());
        Ok(Sender { id, former, known })
    }

    /// The member that has the request's instance id, or its member id if the request has none.
    fn named_member(&self, membership: &Membership) -> Option<(&Text, &Member<P>)> {
        let id = match &membership.instance {
            Some(instance) => self.instances.get(instance)?,
            None => &membership.member,
        };
        self.members.get_key_value(id)
    }

    /// Stores what the sender has said. A static member that has returned under a new id keeps its assignments.
    pub(crate) fn store_member(
        &mut self,
        context: &mut EventContext<'_>,
        Sender { id, former, known }: &Sender<'_, P>,
        metadata: P::Metadata,
    ) {
        if let Some(former) = former.as_ref().filter(|former| former != id) {
            self.delete_member(context, former);
            for record in known.records(id) {
                self.store(context, record);
            }
        }
        if metadata != *known.metadata || !self.members.contains_key(*id) {
            self.store(
                context,
                GroupRecord::Member(Text::clone(id), Some(metadata.into())),
            );
        }
    }

    /// Advances the sender by one step towards `target`. `is_allowed` can withhold what no other member owns.
    pub(crate) fn reconcile(
        &mut self,
        context: &mut EventContext<'_>,
        Sender { id, known, .. }: &Sender<'_, P>,
        target: &Assignment<P::Key>,
        owned: Option<&Assignment<P::Key>>,
        is_allowed: impl Fn(&Self, &P::Key, PartitionIndex) -> bool,
    ) -> Rc<Current<P::Key>> {
        let is_free =
            |key: &P::Key, index| self.is_free_for(id, key, index) && is_allowed(self, key, index);
        let Some(next) = (known.current).next(self.current_target_epoch(), target, owned, is_free)
        else {
            return Rc::clone(&known.current);
        };
        let next = Rc::new(next);
        self.store(
            context,
            GroupRecord::Current(Text::clone(id), Some(Rc::clone(&next))),
        );
        if next.phase == Phase::Revoking {
            let member = self.members.get(*id);
            context.set_step_timer(
                id,
                member.map_or(0, |it| it.metadata.rebalance_timeout_ms()),
            );
        } else if known.current.phase == Phase::Revoking {
            context.cancel_step_timer(id);
        }
        next
    }

    pub(crate) fn leave(
        &mut self,
        context: &mut EventContext<'_>,
        membership: &Membership,
    ) -> Result<(), GroupError> {
        let id = &membership.member;
        let found = self.named_member(membership);
        let (known, member) = found.ok_or(GroupError::UnknownMember)?;
        if known != id {
            return Err(GroupError::FencedInstance);
        }
        if membership.generation == STATIC_LEAVE_EPOCH {
            let current = Current {
                epoch: STATIC_LEAVE_EPOCH,
                revoking: Assignment::default(),
                ..Current::clone(&member.current)
            };
            self.store(
                context,
                GroupRecord::Current(id.clone(), Some(current.into())),
            );
            context.cancel_step_timer(id);
        } else {
            self.remove_for(
                context,
                std::slice::from_ref(id),
                RebalanceReason::MemberLeft,
            );
        }
        Ok(())
    }

    fn delete_member(&mut self, context: &mut EventContext<'_>, id: &Text) {
        for record in Member::tombstones(id) {
            self.store(context, record);
        }
        context.cancel_session_timer(id);
        context.cancel_step_timer(id);
    }

    /// Removes members from the group. Another member's next heartbeat reassigns their partitions.
    pub(crate) fn remove_for(
        &mut self,
        context: &mut EventContext<'_>,
        ids: &[Text],
        reason: RebalanceReason,
    ) {
        ids.iter().for_each(|id| self.delete_member(context, id));
        P::members_removed(self, context, ids);
        self.next_epoch(context, reason, ids.first());
        if self.members.is_empty() {
            self.store_targets(context, Vec::new());
        }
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
        let is_late = |it: &Member<P>| it.is_classic() || it.current.phase == Phase::Revoking;
        if self.members.get(id).is_some_and(is_late) {
            self.remove_for(
                context,
                std::slice::from_ref(id),
                RebalanceReason::RebalanceTimeout,
            );
        }
    }

    /// Sets the timers of a group that was just loaded.
    pub(crate) fn start_timers(&self, context: &mut EventContext<'_>) {
        for (
            id,
            Member {
                metadata, current, ..
            },
        ) in &self.members
        {
            let timeout_ms = metadata.classic_session_timeout_ms();
            context.set_session_timer(
                id,
                timeout_ms.unwrap_or(P::session_timeout_ms(context.settings)),
            );
            if current.phase == Phase::Revoking {
                context.set_step_timer(id, metadata.rebalance_timeout_ms());
            }
        }
    }
}

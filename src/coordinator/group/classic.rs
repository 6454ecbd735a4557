//! One classic group: generations, assignments, timeouts. The rules, down to the error for each state, are those of
//! Kafka's classic groups.

use std::collections::BTreeSet;

use super::EventContext;
use super::members::{Member, Members, PendingMembers};
use crate::messages::{Caller, Joined, JoinedMember, LeavingMember, Membership, Reply};
use crate::notices::{Rebalance, RebalanceReason};
use crate::records::GroupMetadata;
use crate::{GroupError, Text};
use ringmain_base::TimestampMs;
use ringmain_base::limits::GROUP_RECORD_BYTES_MAX;

/// How long a member that does not know its id yet is kept while it waits for its first generation (Kafka's
/// `group.coordinator.new.member.join.timeout.ms`). Without its id, a client that gives up cannot leave the group.
pub(super) const NEW_MEMBER_TIMEOUT_MS: i32 = 5 * 60 * 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
}

impl State {
    /// As Kafka's tools print it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

/// The first rebalance of a group is delayed (`group.initial.rebalance.delay.ms`) for as long as new members keep
/// joining.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FirstRebalance {
    pub delay_ms: i32,
    /// The maximum by which the delay may still be extended.
    pub remaining_ms: i32,
    pub has_new_members: bool,
}

#[derive(Debug)]
pub(crate) struct ClassicGroup {
    pub(super) state: State,
    pub(super) generation: i32,
    pub(super) protocol_type: Option<Text>,
    pub(super) protocol: Option<Text>,
    pub(super) leader: Option<Text>,
    pub(super) members: Members,
    pub(super) expected: PendingMembers,
    /// Members of the generation that have not sent SyncGroup.
    pub(super) unsynced: BTreeSet<Text>,
    pub(super) first_rebalance: Option<FirstRebalance>,
    pub(super) state_since: TimestampMs,
    unreported: Option<Box<Rebalance>>,
}

impl ClassicGroup {
    /// A group without members.
    pub fn new(now: TimestampMs) -> Self {
        Self {
            state: State::Empty,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: Members::default(),
            expected: PendingMembers::default(),
            unsynced: BTreeSet::new(),
            first_rebalance: None,
            state_since: now,
            unreported: None,
        }
    }

    /// Builds the group from its record.
    pub fn stored(stored: &GroupMetadata) -> Self {
        let protocol = stored.protocol.clone().unwrap_or_default();
        let mut group = Self::new(stored.state_since);
        for member in &stored.members {
            group.members.insert(Member::stored(member, &protocol));
        }
        if !group.members.is_empty() {
            group.state = State::Stable;
        }
        group.generation = stored.generation;
        group.protocol_type = stored.protocol_type.clone();
        group.protocol = stored.protocol.clone();
        group.leader = stored.leader.clone();
        group
    }

    pub fn state(&self) -> State {
        self.state
    }

    pub fn state_since(&self) -> TimestampMs {
        self.state_since
    }

    pub fn generation(&self) -> i32 {
        self.generation
    }

    /// The assignment protocol of the current generation.
    pub fn protocol(&self) -> Option<&Text> {
        self.protocol.as_ref()
    }

    pub fn protocol_type(&self) -> Option<&Text> {
        self.protocol_type.as_ref()
    }

    pub fn members(&self) -> &Members {
        &self.members
    }

    pub fn bytes(&self) -> usize {
        self.members.bytes() + self.expected.bytes()
    }

    pub(crate) fn fits_in_record(&self) -> bool {
        self.members.bytes() <= GROUP_RECORD_BYTES_MAX
    }

    /// The number of members and pending members.
    pub fn member_count_with_pending(&self) -> usize {
        self.members.len() + self.expected.len()
    }

    /// Whether the id belongs to a member or a pending member.
    pub fn knows(&self, id: &str) -> bool {
        self.members.contains(id) || self.expected.contains(id)
    }

    /// Whether the group has neither members nor pending members.
    pub fn has_no_members(&self) -> bool {
        self.members.is_empty() && self.expected.is_empty() && self.state == State::Empty
    }

    pub(super) fn enter(&mut self, state: State, now: TimestampMs) {
        self.state = state;
        self.state_since = now;
    }

    /// Sets the session timers of a group that was just loaded.
    pub fn loaded(&mut self, context: &mut EventContext<'_>) {
        for member in self.members.iter() {
            context.set_session_timer(&member.id, member.session_timeout_ms);
        }
        // A group without a leader was downgraded from the consumer protocol, and still needs an assignment.
        let has_no_leader = self.leader.is_none() && !self.members.is_empty();
        if has_no_leader || self.members.len() > context.settings.members_max {
            self.note_rebalance(context, RebalanceReason::CoordinatorLoaded, None);
            self.prepare_rebalance(context);
        }
    }

    // --- rebalances --------------------------------------------------------------------------

    /// Records why a rebalance is about to begin. Within one event, the first reason is kept.
    pub(crate) fn note_rebalance(
        &mut self,
        context: &EventContext<'_>,
        reason: RebalanceReason,
        member: Option<&Text>,
    ) {
        if self.unreported.is_none() {
            self.unreported = Some(Box::new(Rebalance {
                group: context.group.clone(),
                protocol: "classic",
                generation: self.generation.checked_add(1).unwrap_or(1),
                members: self.members.len(),
                reason,
                member: member.cloned(),
            }));
        }
    }

    pub(crate) fn take_rebalance(&mut self) -> Option<Rebalance> {
        self.unreported.take().map(|it| *it)
    }

    /// Starts a rebalance, in which all members must rejoin.
    pub fn prepare_rebalance(&mut self, context: &mut EventContext<'_>) {
        if self.state == State::CompletingRebalance {
            self.respond_to_syncs(context, Err(GroupError::Rebalancing));
        }
        if !std::mem::take(&mut self.unsynced).is_empty() {
            context.cancel_sync_timer();
        }
        let is_first = self.state == State::Empty;
        self.enter(State::PreparingRebalance, context.now);
        if is_first {
            let delay_ms = context.settings.initial_rebalance_delay_ms;
            let timeout_ms = self.members.rebalance_timeout_ms();
            self.first_rebalance = Some(FirstRebalance {
                delay_ms,
                remaining_ms: timeout_ms.saturating_sub(delay_ms).max(0),
                has_new_members: false,
            });
            context.set_join_timer(delay_ms);
        } else if self.has_all_joined() {
            self.complete_join(context);
        } else {
            context.set_join_timer(self.members.rebalance_timeout_ms());
        }
    }

    fn has_all_joined(&self) -> bool {
        self.members.len() == self.members.joining_count() && self.expected.is_empty()
    }

    /// Completes the join phase if the last awaited member has joined or left.
    pub(super) fn maybe_complete_join(&mut self, context: &mut EventContext<'_>) {
        let is_waiting = self.state == State::PreparingRebalance && self.first_rebalance.is_none();
        if is_waiting && self.has_all_joined() {
            self.complete_join(context);
        }
    }

    /// Starts or advances a rebalance after a member has joined, changed or left.
    pub(super) fn rebalance(
        &mut self,
        context: &mut EventContext<'_>,
        reason: RebalanceReason,
        member: &Text,
    ) {
        match self.state {
            State::PreparingRebalance => self.maybe_complete_join(context),
            State::Empty | State::CompletingRebalance | State::Stable => {
                self.note_rebalance(context, reason, Some(member));
                self.prepare_rebalance(context);
            }
        }
    }

    /// Handles the timeout of the join phase.
    pub fn join_timeout(&mut self, context: &mut EventContext<'_>) {
        if self.state != State::PreparingRebalance {
            return;
        }
        if let Some(first) = &mut self.first_rebalance
            && first.has_new_members
            && first.remaining_ms > 0
        {
            let delay_ms = first
                .remaining_ms
                .min(context.settings.initial_rebalance_delay_ms);
            *first = FirstRebalance {
                delay_ms,
                remaining_ms: first.remaining_ms.saturating_sub(first.delay_ms).max(0),
                has_new_members: false,
            };
            context.set_join_timer(delay_ms);
            return;
        }
        self.complete_join(context);
    }

    /// Starts a generation with the members that have joined. Absent static members stay in the group.
    fn complete_join(&mut self, context: &mut EventContext<'_>) {
        context.cancel_join_timer();
        self.first_rebalance = None;
        let is_gone = |member: &&Member| !member.is_joining() && member.instance.is_none();
        let gone: Vec<Text> = self
            .members
            .iter()
            .filter(is_gone)
            .map(|it| it.id.clone())
            .collect();
        for id in gone {
            self.remove(context, &id);
        }
        if self.members.is_empty() {
            self.become_empty(context);
        } else if self.elect_leader() {
            self.begin_generation(context);
        } else {
            // Only static members remain, and none has rejoined. Waits until they do or their sessions expire.
            context.set_join_timer(self.members.rebalance_timeout_ms());
        }
    }

    /// Keeps the leader if it has rejoined. Returns false if no member has.
    fn elect_leader(&mut self) -> bool {
        let leader = self.leader.as_ref().and_then(|id| self.members.get(id));
        if leader.is_some_and(Member::is_joining) {
            return true;
        }
        let joined = self.members.iter().find(|member| member.is_joining());
        let Some(joined) = joined else { return false };
        self.leader = Some(joined.id.clone());
        true
    }

    fn next_generation(&mut self) {
        // Zero and below mean "none" to clients.
        self.generation = self.generation.checked_add(1).unwrap_or(1);
    }

    fn become_empty(&mut self, context: &mut EventContext<'_>) {
        self.next_generation();
        self.protocol = None;
        self.leader = None;
        self.unsynced.clear();
        self.enter(State::Empty, context.now);
        // A group without a stored record cannot reappear after a load, so it needs none now.
        if context.is_stored {
            context.store(self.metadata());
        }
    }

    fn begin_generation(&mut self, context: &mut EventContext<'_>) {
        self.next_generation();
        self.protocol = self.members.choose_protocol();
        self.enter(State::CompletingRebalance, context.now);
        self.unsynced = self.members.ids().into_iter().collect();
        for id in self.members.ids() {
            if let Some(caller) = self.members.take_joining(&id) {
                context.reply(caller, Reply::Join(Ok(self.joined(&id))));
            }
            self.members.clear_is_new(&id);
            self.renew_session(context, &id);
        }
        context.set_sync_timer(self.members.rebalance_timeout_ms());
    }

    /// Builds a member's JoinGroup response for the current generation.
    pub(super) fn joined(&self, id: &Text) -> Joined {
        let is_leader = self.leader.as_ref() == Some(id);
        let members = self
            .members
            .iter()
            .filter(|_| is_leader)
            .map(|member| JoinedMember {
                member: member.id.clone(),
                instance: member.instance.clone(),
                metadata: member.metadata(self.protocol.as_ref()),
            });
        Joined {
            member: id.clone(),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            skip_assignment: false,
            members: members.collect(),
        }
    }

    pub fn renew_session(&self, context: &mut EventContext<'_>, id: &Text) {
        if let Some(member) = self.members.get(id) {
            context.set_session_timer(id, member.session_timeout_ms);
        }
    }

    // --- heartbeats and leaving --------------------------------------------------------------

    pub fn heartbeat(
        &mut self,
        context: &mut EventContext<'_>,
        membership: &Membership,
    ) -> Result<(), GroupError> {
        self.check_member(membership)?;
        self.check_generation(membership)?;
        self.renew_session(context, &membership.member);
        match self.state {
            State::Empty => Err(GroupError::UnknownMember),
            State::PreparingRebalance => Err(GroupError::Rebalancing),
            State::CompletingRebalance | State::Stable => Ok(()),
        }
    }

    /// Checks that the member exists, and that no other member has its instance id.
    pub(super) fn check_member(&self, membership: &Membership) -> Result<(), GroupError> {
        if let Some(instance) = &membership.instance {
            match self.members.of_instance(instance) {
                None => return Err(GroupError::UnknownMember),
                Some(id) if *id != membership.member => return Err(GroupError::FencedInstance),
                Some(_) => {}
            }
        }
        match self.members.contains(&membership.member) {
            true => Ok(()),
            false => Err(GroupError::UnknownMember),
        }
    }

    pub(super) fn check_generation(&self, membership: &Membership) -> Result<(), GroupError> {
        match membership.generation == self.generation {
            true => Ok(()),
            false => Err(GroupError::IllegalGeneration),
        }
    }

    /// Returns one result for each leaving member.
    pub fn leave(
        &mut self,
        context: &mut EventContext<'_>,
        leaving: &[LeavingMember],
    ) -> Vec<Result<(), GroupError>> {
        let results: Vec<_> = leaving
            .iter()
            .map(|one| self.leave_one(context, one))
            .collect();
        let left = leaving.iter().zip(&results).find(|(_, it)| it.is_ok());
        if let Some((first, _)) = left.filter(|_| self.state != State::Empty) {
            let instance = first.instance.as_ref().filter(|_| first.member.is_empty());
            let name = instance.unwrap_or(&first.member);
            self.rebalance(context, RebalanceReason::MemberLeft, name);
        }
        results
    }

    fn leave_one(
        &mut self,
        context: &mut EventContext<'_>,
        leaving: &LeavingMember,
    ) -> Result<(), GroupError> {
        // An operator names static members by their instance id only.
        let id = if leaving.member.is_empty() {
            let instance = leaving
                .instance
                .as_deref()
                .ok_or(GroupError::UnknownMember)?;
            let id = self.members.of_instance(instance);
            id.cloned().ok_or(GroupError::UnknownMember)?
        } else if self.expected.remove(&leaving.member) {
            context.cancel_session_timer(&leaving.member);
            return Ok(());
        } else {
            let membership = Membership {
                group: context.group.clone(),
                generation: self.generation,
                member: leaving.member.clone(),
                instance: leaving.instance.clone(),
            };
            self.check_member(&membership)?;
            membership.member
        };
        self.remove(context, &id);
        Ok(())
    }

    /// Handles the expiry of a member's session.
    pub fn session_timeout(&mut self, context: &mut EventContext<'_>, id: &Text) {
        if self.expected.remove(id) {
            self.maybe_complete_join(context);
            return;
        }
        let Some(member) = self.members.get(id) else {
            return;
        };
        // A member that waits for a response cannot send heartbeats. A new member is removed anyway: it does not know
        // its id yet, so a client that gave up waiting returns as another member.
        let is_waiting = member.is_joining() || member.syncing.is_some();
        if is_waiting && !member.is_new {
            return;
        }
        self.remove(context, id);
        self.rebalance(context, RebalanceReason::SessionTimeout, id);
    }

    /// Removes a member, and fails its pending requests.
    pub(super) fn remove(&mut self, context: &mut EventContext<'_>, id: &Text) {
        context.cancel_session_timer(id);
        self.expected.remove(id);
        self.note_sync(context, id);
        if let Some(caller) = self.members.take_joining(id) {
            context.refuse_join(caller, GroupError::UnknownMember, &Text::default());
        }
        if let Some(caller) = self.members.take_syncing(id) {
            context.reply(caller, Reply::Sync(Err(GroupError::UnknownMember)));
        }
        self.members.remove(id);
        if self.leader.as_ref() == Some(id) {
            self.leader = self.members.iter().next().map(|member| member.id.clone());
        }
    }

    /// Drops the pending member ids, because the group is deleted.
    pub fn forget_expected(&mut self, context: &mut EventContext<'_>) {
        for id in self.expected.take() {
            context.cancel_session_timer(&id);
        }
    }

    // --- offsets and descriptions ------------------------------------------------------------

    /// Checks whether a member, or a client without group management, may commit now.
    pub fn check_commit(&self, membership: &Membership) -> Result<(), GroupError> {
        if self.state == State::Empty && membership.generation < 0 {
            return Ok(());
        }
        if membership.claims_nothing() {
            return Err(GroupError::UnknownMember);
        }
        self.check_member(membership)?;
        self.check_generation(membership)?;
        match self.state {
            State::CompletingRebalance => Err(GroupError::Rebalancing),
            State::Empty | State::PreparingRebalance | State::Stable => Ok(()),
        }
    }

    /// Like [`Self::check_commit`], for a transactional commit. Old producers send no member id, and a transaction that
    /// began before a rebalance may still commit its offsets.
    pub fn check_transactional_commit(&self, membership: &Membership) -> Result<(), GroupError> {
        if membership.claims_nothing() || (self.state == State::Empty && membership.generation < 0)
        {
            return Ok(());
        }
        self.check_member(membership)?;
        self.check_generation(membership)
    }

    /// Fails all pending requests, because the group has moved to another coordinator, is reloaded, or has changed its
    /// type.
    pub fn abandon(&mut self, error: GroupError) -> Vec<(Caller, Reply)> {
        let mut replies = Vec::new();
        for id in self.members.ids() {
            if let Some(caller) = self.members.take_joining(&id) {
                let refusal = Reply::Join(Ok(self.joined(&id)));
                replies.push((caller, refusal.into_refusal(error)));
            }
            if let Some(caller) = self.members.take_syncing(&id) {
                replies.push((caller, Reply::Sync(Err(error))));
            }
        }
        replies
    }
}

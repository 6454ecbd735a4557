//! SyncGroup: the leader sends the assignment, and each member receives its part.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::EventContext;
use super::classic::{ClassicGroup, State};
use crate::messages::{Assigned, Caller, Reply, SyncRequest};
use crate::notices::RebalanceReason;
use crate::{GroupError, Text};

impl ClassicGroup {
    pub fn sync(&mut self, context: &mut EventContext<'_>, from: Caller, request: SyncRequest) {
        let outcome = self.check_sync(&request);
        let id = request.membership.member;
        match (outcome, self.state) {
            (Err(error), _) => context.reply(from, Reply::Sync(Err(error))),
            (Ok(()), State::Empty) => {
                context.reply(from, Reply::Sync(Err(GroupError::UnknownMember)));
            }
            (Ok(()), State::PreparingRebalance) => {
                context.reply(from, Reply::Sync(Err(GroupError::Rebalancing)));
            }
            (Ok(()), State::CompletingRebalance) => {
                self.note_sync(context, &id);
                if let Some(former) = self.members.park_sync(&id, from) {
                    context.reply(former, Reply::Sync(Err(GroupError::Rebalancing)));
                }
                if self.leader.as_ref() == Some(&id) {
                    self.assign(context, request.assignments);
                }
            }
            (Ok(()), State::Stable) => {
                self.note_sync(context, &id);
                let assigned = self.assigned(&id);
                context.reply(from, Reply::Sync(Ok(assigned)));
            }
        }
    }

    fn check_sync(&self, request: &SyncRequest) -> Result<(), GroupError> {
        self.check_member(&request.membership)?;
        self.check_generation(&request.membership)?;
        let contradicts = |said: &Option<Text>, known: &Option<Text>| match (said, known) {
            (Some(said), Some(known)) => said != known,
            _ => false,
        };
        if contradicts(&request.protocol_type, &self.protocol_type)
            || contradicts(&request.protocol, &self.protocol)
        {
            return Err(GroupError::InconsistentProtocol);
        }
        Ok(())
    }

    pub(super) fn note_sync(&mut self, context: &mut EventContext<'_>, id: &str) {
        if self.unsynced.remove(id) && self.unsynced.is_empty() {
            context.cancel_sync_timer();
        }
    }

    /// Stores the leader's assignment, and responds to all waiting members.
    fn assign(&mut self, context: &mut EventContext<'_>, assignments: Vec<(Text, Bytes)>) {
        let mut assignments: BTreeMap<Text, Bytes> = assignments.into_iter().collect();
        for id in self.members.ids() {
            let assignment = assignments.remove(&id).unwrap_or_default();
            self.members.assign(&id, assignment);
        }
        if !self.fits_in_record() {
            for id in self.members.ids() {
                self.members.assign(&id, Bytes::new());
            }
            self.respond_to_syncs(context, Err(GroupError::GroupTooLarge));
            self.note_rebalance(context, RebalanceReason::AssignmentTooLarge, None);
            self.prepare_rebalance(context);
            return;
        }
        self.enter(State::Stable, context.now);
        context.store(self.metadata());
        self.respond_to_syncs(context, Ok(()));
    }

    fn assigned(&self, id: &str) -> Assigned {
        let member = self.members.get(id);
        Assigned {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            assignment: member.map(|it| it.assignment().clone()).unwrap_or_default(),
        }
    }

    pub(super) fn respond_to_syncs(
        &mut self,
        context: &mut EventContext<'_>,
        outcome: Result<(), GroupError>,
    ) {
        for id in self.members.ids() {
            if let Some(caller) = self.members.take_syncing(&id) {
                let reply = outcome.map(|()| self.assigned(&id));
                context.reply(caller, Reply::Sync(reply));
                self.renew_session(context, &id);
            }
        }
    }

    /// Removes the members that have not sent SyncGroup in time.
    pub fn sync_timeout(&mut self, context: &mut EventContext<'_>) {
        let is_due = matches!(self.state, State::CompletingRebalance | State::Stable);
        if !is_due || self.unsynced.is_empty() {
            return;
        }
        let late = std::mem::take(&mut self.unsynced);
        for id in &late {
            self.remove(context, id);
        }
        self.note_rebalance(context, RebalanceReason::RebalanceTimeout, late.first());
        self.prepare_rebalance(context);
    }
}

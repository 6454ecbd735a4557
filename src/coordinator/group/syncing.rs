//! SyncGroup: the leader sends the assignment, and each member receives its part.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Turn;
use super::classic::{ClassicGroup, State};
use crate::messages::{Assigned, Caller, Reply, SyncRequest};
use crate::notices::RebalanceReason;
use crate::{GroupError, Text};

impl ClassicGroup {
    pub fn sync(&mut self, turn: &mut Turn<'_>, from: Caller, request: SyncRequest) {
        let outcome = self.check_sync(&request);
        let id = request.membership.member;
        match (outcome, self.state) {
            (Err(error), _) => turn.reply(from, Reply::Sync(Err(error))),
            (Ok(()), State::Empty) => {
                turn.reply(from, Reply::Sync(Err(GroupError::UnknownMember)));
            }
            (Ok(()), State::PreparingRebalance) => {
                turn.reply(from, Reply::Sync(Err(GroupError::Rebalancing)));
            }
            (Ok(()), State::CompletingRebalance) => {
                self.note_sync(turn, &id);
                if let Some(former) = self.members.park_sync(&id, from) {
                    turn.reply(former, Reply::Sync(Err(GroupError::Rebalancing)));
                }
                if self.leader.as_ref() == Some(&id) {
                    self.assign(turn, request.assignments);
                }
            }
            (Ok(()), State::Stable) => {
                self.note_sync(turn, &id);
                let assigned = self.assigned(&id);
                turn.reply(from, Reply::Sync(Ok(assigned)));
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

    pub(super) fn note_sync(&mut self, turn: &mut Turn<'_>, id: &str) {
        if self.unsynced.remove(id) && self.unsynced.is_empty() {
            turn.end_syncs();
        }
    }

    /// Stores the leader's assignment, and responds to all waiting members.
    fn assign(&mut self, turn: &mut Turn<'_>, assignments: Vec<(Text, Bytes)>) {
        let mut assignments: BTreeMap<Text, Bytes> = assignments.into_iter().collect();
        for id in self.members.ids() {
            let assignment = assignments.remove(&id).unwrap_or_default();
            self.members.assign(&id, assignment);
        }
        if !self.fits_in_record() {
            for id in self.members.ids() {
                self.members.assign(&id, Bytes::new());
            }
            self.answer_syncs(turn, Err(GroupError::GroupTooLarge));
            self.note_rebalance(turn, RebalanceReason::AssignmentTooLarge, None);
            self.prepare_rebalance(turn);
            return;
        }
        self.enter(State::Stable, turn.now);
        turn.store(self.metadata());
        self.answer_syncs(turn, Ok(()));
    }

    fn assigned(&self, id: &str) -> Assigned {
        let member = self.members.get(id);
        Assigned {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            assignment: member.map(|it| it.assignment().clone()).unwrap_or_default(),
        }
    }

    pub(super) fn answer_syncs(&mut self, turn: &mut Turn<'_>, outcome: Result<(), GroupError>) {
        for id in self.members.ids() {
            if let Some(caller) = self.members.take_syncing(&id) {
                let reply = outcome.map(|()| self.assigned(&id));
                turn.reply(caller, Reply::Sync(reply));
                self.renew_session(turn, &id);
            }
        }
    }

    /// Removes the members that have not sent SyncGroup in time.
    pub fn sync_timeout(&mut self, turn: &mut Turn<'_>) {
        let is_due = matches!(self.state, State::CompletingRebalance | State::Stable);
        if !is_due || self.unsynced.is_empty() {
            return;
        }
        let late = std::mem::take(&mut self.unsynced);
        for id in &late {
            self.remove(turn, id);
        }
        self.note_rebalance(turn, RebalanceReason::RebalanceTimeout, late.first());
        self.prepare_rebalance(turn);
    }
}

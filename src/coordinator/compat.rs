//! Released items that Ringmain no longer uses, and auto traits that public types had in release
//! 0.1.0 and that their private fields no longer give them.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

use super::consumer::ConsumerGroup;
use super::consumer::Topics;
use super::group::Turn;
use super::messages::{
    Assigned, ConsumerBeat, ConsumerHeartbeat, JoinRefusal, JoinRequest, Joined, Membership,
    SyncRequest,
};
use super::notices::RebalanceReason;
use super::{GroupError, Text};

impl UnwindSafe for ConsumerGroup {}
impl RefUnwindSafe for ConsumerGroup {}

impl ConsumerGroup {
    /// Without an assignment interval.
    #[deprecated(note = "send the coordinator the request")]
    pub fn heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        topics: &dyn Topics,
        request: &ConsumerHeartbeat,
    ) -> Result<ConsumerBeat, GroupError> {
        self.handle_heartbeat(turn, topics, request, Duration::ZERO)
    }

    /// Without an assignment interval.
    #[deprecated(note = "send the coordinator the request")]
    pub fn join(
        &mut self,
        turn: &mut Turn<'_>,
        topics: &dyn Topics,
        request: &JoinRequest,
    ) -> Result<Joined, JoinRefusal> {
        self.handle_join(turn, topics, request, Duration::ZERO)
    }

    /// Without an assignment interval.
    #[deprecated(note = "send the coordinator the request")]
    pub fn sync(
        &mut self,
        turn: &mut Turn<'_>,
        topics: &dyn Topics,
        request: &SyncRequest,
    ) -> Result<Assigned, GroupError> {
        self.handle_sync(turn, topics, request, Duration::ZERO)
    }

    /// Without an assignment interval.
    #[deprecated(note = "send the coordinator the request")]
    pub fn classic_heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        membership: &Membership,
    ) -> Result<(), GroupError> {
        self.handle_classic_heartbeat(turn, membership, Duration::ZERO)
    }

    /// Puts members out of the group. The next heartbeat of another one shares out what they had.
    #[deprecated(note = "send the coordinator a LeaveGroup")]
    pub fn remove_members(&mut self, turn: &mut Turn<'_>, _: &dyn Topics, ids: &[Text]) {
        self.remove_for(turn, ids, RebalanceReason::MemberLeft);
    }
}

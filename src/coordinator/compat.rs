//! Released items that Ringmain no longer uses, and auto traits that public types had in release
//! 0.1.0 and that their private fields no longer give them.

use std::panic::{RefUnwindSafe, UnwindSafe};

use super::Text;
use super::consumer::ConsumerGroup;
use super::consumer::Topics;
use super::group::Turn;
use super::notices::RebalanceReason;

impl UnwindSafe for ConsumerGroup {}
impl RefUnwindSafe for ConsumerGroup {}

impl ConsumerGroup {
    /// Puts members out of the group. The next heartbeat of another one shares out what they had.
    #[deprecated(note = "send the coordinator a LeaveGroup")]
    pub fn remove_members(&mut self, turn: &mut Turn<'_>, topics: &dyn Topics, ids: &[Text]) {
        self.remove_for(turn, topics, ids, RebalanceReason::MemberLeft);
    }
}

//! The released entry point of the machine.

use std::time::Duration;

use super::{Decision, Event, TimestampMs, TransactionCoordinator};

impl TransactionCoordinator {
    /// Decides what an event leads to. The decision's records have to be replayed before the next event.
    pub fn handle(&mut self, now: TimestampMs, event: Event) -> Decision {
        self.decide(now, self.age, event).decision
    }

    /// For the released `Kind`, which passes the age separately from the event.
    #[doc(hidden)]
    pub fn age_mut(&mut self) -> &mut Duration {
        &mut self.age
    }
}

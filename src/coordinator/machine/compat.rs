//! The released way into the machine.

use std::time::Duration;

use super::GroupCoordinator;
use super::input::Origin;
use crate::messages::{Decision, Event};
use crate::share::records::Encoded;
use ringmain_base::TimestampMs;

/// Share records that [`GroupCoordinator::handle`] could not return. In a broker there are none.
#[derive(Default)]
pub(super) struct Unreturned(Vec<Encoded>);

impl GroupCoordinator {
    /// Decides what an event leads to. The decision's records have to be replayed before the next event.
    pub fn handle(&mut self, now: TimestampMs, event: Event) -> Decision {
        let effects = self.decide(now, self.age, event, Origin::Client);
        self.unreturned.0.extend(effects.share_records);
        effects.decision
    }

    #[doc(hidden)]
    pub fn take_unreturned(&mut self) -> Vec<Encoded> {
        std::mem::take(&mut self.unreturned.0)
    }

    /// For the released `Kind`, which passes the age separately from the event.
    #[doc(hidden)]
    pub fn age_mut(&mut self) -> &mut Duration {
        &mut self.age
    }
}

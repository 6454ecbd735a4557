//! Passes requests to share groups, which the group coordinator hosts.

use std::rc::Rc;

use super::groups::{GroupCoordinators, decided};
use super::{Condition, Hosted};
use crate::replica_manager::coordinators::groups::Groups;
use ringmain_coordinator::share::messages::Outcome;
use ringmain_coordinator::{Decision, GroupCoordinator, GroupError, Text};
use ringmain_io::local::OneshotReceiver;
use ringmain_storage::log_manager::PartitionKey;

impl GroupCoordinators {
    /// Runs `decide` on the machine immediately. The future resolves when this and all earlier decisions are committed.
    /// The write does not linger, because members fetch their next records only after it.
    pub fn decide_share<T, F>(
        &self,
        key: PartitionKey,
        may_write: bool,
        decide: F,
    ) -> impl Future<Output = Outcome<T>> + use<T, F>
    where
        F: FnOnce(&mut GroupCoordinator, &mut Decision) -> Outcome<T>,
    {
        let (mut decide, mut outcome) = (Some(decide), Err(GroupError::NotAvailable));
        let started = self.start_share_decision(key, may_write, &mut |machine, decision| {
            if let Some(decide) = decide.take() {
                outcome = decide(machine, decision);
            }
        });
        async move {
            if let Some(committed) = started? {
                committed.await.map_err(|_| GroupError::NotCoordinator)?;
            }
            outcome
        }
    }

    /// Returns the commit to wait for. This is not generic, so that the writers that it starts are compiled here, and
    /// not by the crate `admin`.
    fn start_share_decision(
        &self,
        key: PartitionKey,
        may_write: bool,
        decide: &mut dyn FnMut(&mut GroupCoordinator, &mut Decision),
    ) -> Outcome<Option<OneshotReceiver<()>>> {
        let (hosted, mut committed) = (self.share_host(key, may_write)?, None);
        self.decide(&hosted, |machine, _, _| {
            let mut decision = Decision::default();
            decide(machine, &mut decision);
            let has_records = !decision.records.is_empty();
            hosted.is_urgent.update(|it| it || has_records);
            // Register before the write can begin, or this would also wait for the following write.
            if has_records || hosted.is_writing.get() {
                committed = Some(hosted.outbox.borrow_mut().mark());
            }
            decided(decision)
        });
        Ok(committed)
    }

    fn share_host(&self, key: PartitionKey, may_write: bool) -> Outcome<Rc<Hosted<Groups>>> {
        let hosted = self.hosted(key).ok_or(GroupError::NotCoordinator)?;
        match hosted.condition.get() {
            Condition::Gone => Err(GroupError::NotCoordinator),
            Condition::Loading => Err(GroupError::Loading),
            Condition::Active if may_write && self.refuses_appends(key) => {
                Err(GroupError::NotAvailable)
            }
            Condition::Active => Ok(hosted),
        }
    }

    /// The ids and states of this shard's share groups.
    pub(crate) fn list_shares(&self) -> Outcome<Vec<(Text, &'static str)>> {
        if self.is_loading() {
            return Err(GroupError::Loading);
        }
        let mut listed = Vec::new();
        for hosted in self.active() {
            let machine = hosted.machine.borrow();
            listed.extend(
                machine
                    .share_groups()
                    .map(|(id, it)| (id.clone(), it.state())),
            );
        }
        Ok(listed)
    }
}

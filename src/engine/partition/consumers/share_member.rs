//! Tracks which partitions a share group member must read. Between fetches, the member stays in the wait queues of its
//! other partitions.
//!
//! New records notify one member that is fetching. If that member does not acquire them, it passes the notification on.
//!
//! **Invariant:** no member sleeps while records are available, unless another member is about to read them or a
//! notification is in flight.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::subscriptions::{Notifier, Slot, Subscriber};
use super::watch_set::WatchSet;
use ringmain_security::acl::Caller;

/// A slot is an index into the session's partitions.
#[derive(Debug)]
pub struct MemberWatch {
    set: WatchSet,
    partition_count: usize,
    /// The image version, principal and address for which all partitions were last authorized.
    checked_for: Option<(i64, Box<str>, IpAddr)>,
    /// Partitions that have notified this member, and possibly no other, of their records.
    notified: BTreeSet<Slot>,
    refused: BTreeSet<Slot>,
}

impl MemberWatch {
    pub fn new(partition_count: usize) -> Self {
        let mut set = WatchSet::default();
        (0..partition_count).for_each(|slot| set.reset(slot));
        Self {
            set,
            partition_count,
            checked_for: None,
            notified: BTreeSet::new(),
            refused: BTreeSet::new(),
        }
    }

    pub(crate) fn subscriber(&self) -> &Subscriber {
        self.set.subscriber()
    }

    pub(crate) fn begin_fetch(&mut self) {
        self.set.take_changes(drop);
        self.subscriber().set_fetching(true);
    }

    /// Excludes the partitions that `is_allowed` refuses under the metadata of `image_version`. Unchanged partitions
    /// are rechecked only if the image version or the caller has changed. Returns false if no partition is left.
    pub fn check(
        &mut self,
        image_version: i64,
        caller: Caller<'_>,
        mut is_allowed: impl FnMut(Slot) -> bool,
    ) -> bool {
        let checked = self.checked_for.as_ref().map(|it| (it.0, &*it.1, it.2));
        let is_refused = |slot: &Slot| !is_allowed(*slot);
        self.refused = if checked == Some((image_version, caller.principal, caller.address)) {
            self.set.due().filter(is_refused).collect()
        } else {
            self.checked_for = Some((image_version, caller.principal.into(), caller.address));
            (0..self.partition_count).filter(is_refused).collect()
        };
        // Leave the refused partitions' queues, where this member would take notifications from other members. It may
        // have just received one.
        for slot in &self.refused {
            if self.set.is_subscribed(*slot) {
                self.notified.insert(*slot);
            }
            self.set.reset(*slot);
        }
        self.refused.len() < self.partition_count
    }

    /// Like [`Self::end_fetch`], but only for the partitions that [`Self::check`] has refused.
    pub(crate) fn take_refused(&mut self) -> BTreeSet<Slot> {
        self.notified
            .extract_if(.., |it| self.refused.contains(it))
            .collect()
    }

    pub(crate) fn make_due(&mut self, slot: Slot) {
        self.set.make_due(slot);
    }

    /// Returns the partitions to read, starting at `first` and wrapping around.
    pub fn due(&mut self, first: Slot) -> Vec<Slot> {
        self.take_changes();
        let mut due: Vec<Slot> = self.set.due().collect();
        due.retain(|slot| !self.refused.contains(slot));
        let before = due.partition_point(|slot| *slot < first);
        due.rotate_left(before);
        due
    }

    pub(crate) fn begin_call(&mut self, slot: Slot) -> Notifier {
        self.set.begin_read(slot)
    }

    /// If `is_quiet`, the owner has queued this member. Otherwise, if it returned records, it has woken the next
    /// member.
    pub(crate) fn end_call(&mut self, slot: Slot, is_quiet: bool, has_records: bool) {
        if is_quiet {
            self.set.settle(slot);
        }
        if is_quiet || has_records {
            self.notified.remove(&slot);
        }
    }

    /// Returns the partitions whose owners must wake their next member.
    pub(crate) fn end_fetch(&mut self) -> BTreeSet<Slot> {
        self.subscriber().set_fetching(false);
        self.take_changes();
        std::mem::take(&mut self.notified)
    }

    /// Marks the partitions that have notified the member as needing a read. The next wait then sees only later
    /// notifications.
    pub(crate) fn take_changes(&mut self) {
        self.set.take_changes(|slot| {
            self.notified.insert(slot);
        });
    }
}

#[cfg(test)]
mod tests;

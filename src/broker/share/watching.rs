//! The partitions that a share fetch has to ask. A member stays in the queues of the others between its fetches.
//!
//! New records notify one member that is fetching. If that one does not take them, it passes the notification on.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use crate::base::sync::lock;
use crate::coordinator::Text;
use crate::io::executor::{self, TimedOut};
use crate::partition::consumers::subscriptions::{Notifier, Slot};
use crate::partition::share::sessions::{Session, SessionWatch};
use crate::security::acl::Caller;
use crate::shard::Shard;
use crate::shard::messages::PartitionKey;
use crate::shard::share::calls::{Acquired, PassOn};

/// A slot is an index into the session's partitions.
pub(super) struct Watching<'a> {
    shard: &'a Rc<Shard>,
    group: &'a Text,
    session: &'a Session,
    /// `None` only while this is dropped.
    watch: Option<SessionWatch>,
    /// Partitions that may have notified no other member of their records.
    notified: BTreeSet<Slot>,
    refused: BTreeSet<Slot>,
}

impl<'a> Watching<'a> {
    pub fn begin(shard: &'a Rc<Shard>, group: &'a Text, session: &'a Session) -> Self {
        let kept = lock(&session.watch).take();
        let mut watch = kept.unwrap_or_else(|| {
            let mut watch = SessionWatch::default();
            (0..session.partitions.len()).for_each(|slot| watch.set.reset(slot));
            watch
        });
        watch.set.take_changes(drop);
        watch.set.subscriber().set_fetching(true);
        Self {
            shard,
            group,
            session,
            watch: Some(watch),
            notified: BTreeSet::new(),
            refused: BTreeSet::new(),
        }
    }

    /// Leaves out the partitions that `is_allowed` refuses, by the metadata of `image_version`. Quiet ones are checked
    /// only if that or the caller has changed. False if none is left.
    pub fn check(
        &mut self,
        image_version: i64,
        caller: Caller<'_>,
        mut is_allowed: impl FnMut(PartitionKey) -> bool,
    ) -> bool {
        let keys = &self.session.partitions;
        let watch = self.watch();
        let checked = watch.checked_for.as_ref().map(|it| (it.0, &*it.1, it.2));
        let is_refused = |slot: &Slot| !is_allowed(keys[*slot]);
        let refused: BTreeSet<Slot> =
            if checked == Some((image_version, caller.principal, caller.address)) {
                watch.set.due().filter(is_refused).collect()
            } else {
                watch.checked_for = Some((image_version, caller.principal.into(), caller.address));
                (0..keys.len()).filter(is_refused).collect()
            };
        refused.iter().for_each(|slot| watch.set.make_due(*slot));
        self.refused = refused;
        self.refused.len() < keys.len()
    }

    pub fn make_due(&mut self, key: PartitionKey) {
        if let Ok(slot) = self.session.partitions.binary_search(&key) {
            self.watch().set.make_due(slot);
        }
    }

    /// The partitions to ask, from `first` on and around.
    pub fn due(&mut self, first: Slot) -> Vec<Slot> {
        self.take_changes();
        let mut due: Vec<Slot> = self.watch().set.due().collect();
        due.retain(|slot| !self.refused.contains(slot));
        let before = due.partition_point(|slot| *slot < first);
        due.rotate_left(before);
        due
    }

    pub fn begin_call(&mut self, slot: Slot) -> (PartitionKey, Notifier) {
        let notifier = self.watch().set.begin_read(slot);
        (self.session.partitions[slot], notifier)
    }

    pub fn end_call(&mut self, slot: Slot, acquired: &Acquired) {
        if acquired.is_quiet {
            self.watch().set.settle(slot);
        }
        if acquired.is_quiet || !acquired.ranges.is_empty() {
            self.notified.remove(&slot);
        }
    }

    pub async fn wait(&mut self, timeout: Duration) -> Result<(), TimedOut> {
        let (shard, keys) = (self.shard, &self.session.partitions);
        let subscriber = self.watch().set.subscriber();
        (shard.wait_for_changes(subscriber, timeout, |slot| Some(keys[slot]))).await
    }

    fn take_changes(&mut self) {
        if let Some(watch) = &mut self.watch {
            watch.set.take_changes(|slot| {
                self.notified.insert(slot);
            });
        }
    }

    fn watch(&mut self) -> &mut SessionWatch {
        self.watch.as_mut().expect("it is there until the drop")
    }
}

impl Drop for Watching<'_> {
    fn drop(&mut self) {
        self.watch().set.subscriber().set_fetching(false);
        self.take_changes();
        *lock(&self.session.watch) = self.watch.take();
        if !self.notified.is_empty() {
            let keys = self.notified.iter().map(|it| self.session.partitions[*it]);
            let (shard, keys) = (Rc::clone(self.shard), keys.collect());
            let call = PassOn(self.group.clone());
            executor::spawn_local(async move { drop(shard.fan_out(call, keys).await) }).detach();
        }
    }
}

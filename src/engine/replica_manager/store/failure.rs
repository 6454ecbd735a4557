//! Handles a shard's log stores on disks that stall or fail, while the node has other disks.
//!
//! A failed log store drops its partitions. From then on, the replica-to-directory map determines which are offline, as
//! it does for a directory that had failed at startup.

use std::rc::Rc;

use futures_lite::future::or;

use crate::partition::{PartitionError, StorageError};
use crate::replica_manager::hooks::ReplicaEvent;
use crate::replica_manager::{ReplicaManager, Store};
use ringmain_base::PartitionKey;
use ringmain_io::executor;
use ringmain_placement::log_dirs::failure::or_disk_change;

impl Store {
    /// True even before the shard has handled the failure.
    pub(crate) fn has_failed(&self) -> bool {
        let device = self.device.as_ref();
        device.is_some_and(|it| it.failure().is_some())
    }

    /// Passes on the result of a startup step. With several directories, an error fails this directory instead.
    pub(crate) fn or_fail<E: ToString>(&self, result: Result<(), E>) -> Result<(), E> {
        match (result, self.device.as_ref()) {
            (Err(error), Some(device)) => {
                device.fail(&error.to_string());
                Ok(())
            }
            (result, _) => result,
        }
    }

    /// Returns the callback that a log invokes when a write or a flush has failed.
    pub(crate) fn on_failed(&self) -> Box<dyn Fn(&str)> {
        match self.device.clone() {
            None => Box::new(end_process),
            Some(device) => Box::new(move |reason| {
                device.fail(reason);
            }),
        }
    }
}

impl ReplicaManager {
    /// Runs until it is dropped. `on_offline` is called when partitions have gone offline.
    pub async fn watch_disks(&self, on_offline: impl Fn()) {
        while self.0.dirs.has_map() {
            let devices = self.stores().iter().filter_map(|it| it.device.as_ref());
            let changed = or_disk_change(self.0.stores.changed.notified(), devices);
            for store in self.stores() {
                let device = store.device.as_ref();
                let is_stalled = device.is_some_and(|it| it.is_stalled());
                store.logs.set_stalled(is_stalled);
                match is_stalled {
                    true => store.stalled.open(),
                    false => store.stalled.close(),
                }
            }
            if self.close_failed_stores() {
                self.find_failed_replicas();
                self.0.disk_moves_changed.notify_all();
                on_offline();
            }
            changed.await;
        }
    }

    /// Must be called when a log store has gained a replica, because its disk may have failed meanwhile.
    pub(crate) fn recheck_failure(&self, store: &Store) {
        if store.has_failed() {
            self.0.stores.changed.notify_all();
        }
    }

    /// Drops the partitions of failed log stores. Returns true if there was anything to drop.
    pub(crate) fn close_failed_stores(&self) -> bool {
        let mut is_news = false;
        for store in self.stores() {
            let Some(reason) = store.device.as_ref().and_then(|it| it.failure()) else {
                continue;
            };
            store.failed.open();
            if !store.logs.has_failed() {
                is_news = true;
                (store.logs.keys().into_iter())
                    .for_each(|key| self.observe(key, ReplicaEvent::Changing));
            }
            for (key, folder) in store.repairs.fail(reason) {
                if !self.0.failed.borrow().contains(key) {
                    self.0.metrics.partition_not_offline(&folder);
                }
                is_news = true;
            }
        }
        is_news
    }

    /// Must be called after each image and each failure.
    pub(crate) fn find_failed_replicas(&self) {
        let (dirs, replica) = (&self.0.dirs, (self.config().node_id, self.0.shard));
        (self.0.failed.borrow_mut()).update(
            dirs,
            &self.0.applied.image(),
            replica,
            &self.0.metrics,
        );
    }

    /// Abandons `work` if the partition's disk is stalled, because other partitions share the request or the
    /// connection.
    pub(crate) async fn unless_stalled<T>(
        &self,
        key: PartitionKey,
        work: impl Future<Output = T>,
    ) -> Result<T, PartitionError> {
        let stalled = async {
            let store = self.0.dirs.has_map().then(|| self.store_with(key));
            match store.flatten() {
                Some(store) => store.stalled.pass().await,
                None => std::future::pending().await,
            }
            Err(StorageError::Stalled.into())
        };
        or(stalled, async { Ok(work.await) }).await
    }

    /// Runs shutdown work. A disk that stays stalled meanwhile is marked failed without waiting for its usual timeout.
    pub(crate) async fn failing_stalled_disks<T>(&self, work: impl Future<Output = T>) -> T {
        let devices = self.stores().iter().filter_map(|it| it.device.as_ref());
        let devices: Vec<_> = devices.collect();
        let Some(stall_time) = devices.first().map(|it| it.stall_time()) else {
            return work.await;
        };
        let failing = async {
            let mut was_stalled = vec![false; devices.len()];
            loop {
                executor::sleep(stall_time).await;
                for (device, was_stalled) in devices.iter().zip(&mut was_stalled) {
                    if std::mem::replace(was_stalled, device.is_stalled()) && *was_stalled {
                        device.fail("it did not respond, and the shutdown had to wait for it");
                    }
                }
            }
        };
        or(work, failing).await
    }

    /// Runs `work` for each log store, including those added later, until that log store fails. Never resolves.
    pub(crate) async fn run_on_each_store<F>(&self, work: impl Fn(Self, Rc<Store>) -> F)
    where
        F: Future<Output = ()> + 'static,
    {
        let mut running: Vec<(Rc<Store>, _)> = Vec::new();
        loop {
            let added = self.0.stores.changed.notified();
            for store in self.stores() {
                if !running.iter().any(|(known, _)| Rc::ptr_eq(known, store)) {
                    let (failed, work) =
                        (store.failed.clone(), work(self.clone(), Rc::clone(store)));
                    let task = executor::spawn_local(async move { or(failed.pass(), work).await });
                    running.push((Rc::clone(store), task));
                }
            }
            added.await;
        }
    }
}

/// Exits the process immediately after a failed write or flush. The device's contents are unknown, so nothing more may
/// be acknowledged, and recovery at the next startup decides.
fn end_process(reason: &str) {
    ringmain_base::log::error!(
        reason,
        "a write or flush failed; the broker ends so that recovery can decide what is on the disk"
    );
    let message = format!(
        "a write or flush to the data directory failed ({reason}); check the disk, then start the broker again"
    );
    executor::exit(&message);
}

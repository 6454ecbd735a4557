//! A shard's stores on disks that stall or fail, while the node has others.
//!
//! A failed store gives up its partitions. From then on the map of replicas says which are offline, as it does for a
//! directory that had failed at startup.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::or;

use super::{Partitions, Store};
use crate::cluster::log_dirs::DirIndex;
use crate::cluster::log_dirs::failure::name_of;
use crate::io::executor;
use crate::partition::PartitionError;
use crate::shard::messages::PartitionKey;

/// Any thread may find a disk stalled or failed. Its operations fail at once; its stores follow within this time.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);

/// The replicas in failed directories for which a shard responds, with their names.
pub(super) type FailedReplicas = BTreeMap<PartitionKey, (DirIndex, String)>;

impl Store {
    /// Also true before the shard has acted on it.
    pub fn has_failed(&self) -> bool {
        let device = self.disk().device();
        device.is_some_and(|it| it.failure().is_some())
    }

    /// The result of a step of startup. An error fails one of several directories instead.
    pub(super) fn or_fail<E: ToString>(&self, result: Result<(), E>) -> Result<(), E> {
        match (result, self.disk().device()) {
            (Err(error), Some(device)) => {
                device.fail(&error.to_string());
                Ok(())
            }
            (result, _) => result,
        }
    }

    /// What a log calls when a write or a flush has failed.
    pub(super) fn on_failed(&self) -> Box<dyn Fn(&str)> {
        match self.disk().device().cloned() {
            None => Box::new(crate::shard::end_process),
            Some(device) => Box::new(move |reason| {
                device.fail(reason);
            }),
        }
    }
}

impl Partitions {
    /// Runs until it is dropped. `on_offline` is called when partitions have gone offline.
    pub(in crate::shard) async fn watch_disks(&self, on_offline: impl Fn()) {
        while self.0.dirs.has_map() {
            executor::sleep(WATCH_INTERVAL).await;
            for store in self.stores() {
                let device = store.disk().device();
                let is_stalled = device.is_some_and(|it| it.is_stalled());
                store.logs.set_stalled(is_stalled);
                match is_stalled {
                    true => store.stalled.open(),
                    false => store.stalled.close(),
                }
            }
            if self.give_up_failed_stores() {
                self.find_failed_replicas();
                on_offline();
            }
        }
    }

    /// True if there was anything to give up.
    pub(super) fn give_up_failed_stores(&self) -> bool {
        let mut is_news = false;
        for store in self.stores() {
            let Some(reason) = store.disk().device().and_then(|it| it.failure()) else {
                continue;
            };
            is_news |= !store.logs.has_failed();
            store.failed.open();
            for (key, folder) in store.repairs.fail(reason) {
                if !self.0.failed.borrow().contains_key(&key) {
                    self.0.metrics.partition_not_offline(&folder);
                }
                is_news = true;
            }
        }
        is_news
    }

    /// Due after each image and each failure.
    pub(super) fn find_failed_replicas(&self) {
        let (dirs, metrics) = (&self.0.dirs, &self.0.metrics);
        let (mut former, mut failed) = (self.0.failed.take(), FailedReplicas::new());
        for (index, reason) in
            (dirs.iter()).filter_map(|(at, dir)| Some((at, dir.offline_reason()?)))
        {
            let (homes, image) = (dirs.homes(), self.image());
            for key in homes.replicas_in(index, &image, self.config().node_id) {
                if homes.home_of(key) == self.0.router.shard() {
                    let known = former.remove(&key).map(|(_, name)| name);
                    let name = known.unwrap_or_else(|| {
                        let name = name_of(&image, key);
                        metrics.partition_offline(&name, &reason);
                        name
                    });
                    failed.insert(key, (index, name));
                }
            }
        }
        for (_, name) in former.values() {
            metrics.partition_not_offline(name);
        }
        self.0.failed.replace(failed);
    }

    /// Gives up on `work` for a partition whose disk is stalled, because other partitions share the request or the
    /// connection.
    pub(in crate::shard) async fn unless_stalled<T>(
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
            let reason = "its disk does not respond at present";
            Err(PartitionError::Storage(reason.to_owned()))
        };
        or(stalled, async { Ok(work.await) }).await
    }

    /// For the shutdown. A disk that stays stalled meanwhile fails before its timeout.
    pub(in crate::shard) async fn failing_stalled_disks<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> T {
        let devices = self.stores().iter().filter_map(|it| it.disk().device());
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

    /// Runs `work` for each store until that fails, also for one that is added later. Never resolves.
    pub(in crate::shard) async fn keep_each_store<F>(&self, work: impl Fn(Self, Rc<Store>) -> F)
    where
        F: Future<Output = ()> + 'static,
    {
        let mut running: Vec<(Rc<Store>, executor::Task<()>)> = Vec::new();
        loop {
            let added = self.0.store_added.notified();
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

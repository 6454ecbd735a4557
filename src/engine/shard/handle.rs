//! Requests from other threads to the shards.
//!
//! An `async fn` is compiled in its caller's crate, with all that it reaches. So jobs that run the engine's tasks are
//! sent by plain functions.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::StreamExt;

use super::core::Shard;
use super::mailbox::Address;
use super::messages::ShardCosts;
use super::packing::DormantLoad;
use super::replication::status::ReplicaStatus;
use super::runtime::{Lifecycle, Step};
use crate::replica_manager::core::Core;
use crate::replica_manager::core_moves::{Handover, MAINTENANCE_TIMEOUT, Owners, move_to_cores};
use ringmain_base::compact::SortCompact;
use ringmain_base::{ShardId, placement};
use ringmain_cluster::MetadataImage;
use ringmain_io::executor;
use ringmain_placement::log_dirs::{DirIndex, LogDirs};
use ringmain_storage::log_manager::StartupReader;

/// Reaches all shards from another thread.
#[derive(Clone)]
pub struct ShardsHandle {
    pub(super) addresses: Vec<Address>,
    pub(super) dormant_loads: Vec<DormantLoad>,
}

impl ShardsHandle {
    pub(super) fn shard_count(&self) -> u16 {
        self.addresses.len() as u16
    }

    /// Sends a new image to all shards. Resolves when all have applied it. Must follow [`Self::start`].
    pub async fn publish(&self, image: Arc<MetadataImage>) {
        let (opened, opening) = flume::bounded(1);
        let (waiting, others) = flume::bounded(1);
        let applied = self.send_image(&image, opened, &others);
        let _ = opening.recv_async().await;
        drop(waiting);
        let _ = applied.recv_async().await;
    }

    /// The channel closes when all shards have applied it, or have stopped.
    #[inline(never)]
    fn send_image(
        &self,
        image: &Arc<MetadataImage>,
        opened: flume::Sender<()>,
        others: &flume::Receiver<()>,
    ) -> flume::Receiver<()> {
        let (image, others) = (Arc::clone(image), others.clone());
        self.spawn_on_all(|shard| {
            Box::pin(async move { shard.follow_image(image, opened, others).await })
        })
    }

    /// Makes all shards accept connections. Resolves when they do, or with false if a shard has stopped.
    pub async fn start(&self) -> bool {
        let step = |step: fn(flume::Sender<()>) -> Step| {
            self.query_all(move |it: &Rc<Lifecycle>, done| it.take(step(done)))
        };
        step(Step::Save).await.is_some() && step(Step::Start).await.is_some()
    }

    /// Returns the responses of all shards in any order, or `None` if one has stopped.
    async fn query_all<P: 'static, T: Send + 'static>(
        &self,
        query: impl FnOnce(&Rc<P>, flume::Sender<T>) + Copy + Send + 'static,
    ) -> Option<Vec<T>> {
        let (sender, responses) = flume::bounded(self.addresses.len());
        for address in &self.addresses {
            let sender = sender.clone();
            let _ = address.run(move |part| query(part, sender));
        }
        drop(sender);
        let responses: Vec<T> = responses.into_stream().collect().await;
        Some(responses).filter(|it| it.len() == self.addresses.len())
    }

    /// Moves a set of one shard's partitions. No move may be in progress when the shards are stopped.
    pub async fn move_partitions(
        &self,
        from: ShardId,
        moves: Owners,
        awaits_maintenance: bool,
    ) -> Option<Handover> {
        let maintenance_timeout = if awaits_maintenance {
            MAINTENANCE_TIMEOUT
        } else {
            Duration::ZERO
        };
        let handover = self.start_moves(from, moves, maintenance_timeout);
        handover.recv_async().await.ok()
    }

    #[inline(never)]
    fn start_moves(
        &self,
        from: ShardId,
        moves: Owners,
        maintenance_timeout: Duration,
    ) -> flume::Receiver<Handover> {
        self.spawn_on(from, move |shard| {
            Box::pin(async move {
                let _lock = shard.replicas().image_lock().acquire(1).await;
                move_to_cores(&*shard, moves, maintenance_timeout).await
            })
        })
    }

    /// Returns the partitions' costs since the last call, by shard.
    pub async fn take_costs(&self) -> Vec<ShardCosts> {
        let costs = self.query_all(|it: &Rc<Shard>, sender| drop(sender.try_send(it.take_costs())));
        let mut found = costs.await.unwrap_or_default();
        found.sort_compact_by_key(|costs| costs.shard);
        found
    }

    /// Resolves when every core has responded, which shows that none is stuck. Returns `None` if the shards are
    /// stopping.
    pub async fn replica_status(&self) -> Option<ReplicaStatus> {
        let report = |it: &Rc<Shard>, sender: flume::Sender<_>| {
            drop(sender.try_send(ReplicaStatus::of(it.replicas())))
        };
        let mut status = ReplicaStatus::default();
        for other in self.query_all(report).await? {
            status.merge(other);
        }
        Some(status)
    }

    /// Resolves when the shards of a directory that replaces a forgotten one have started their log stores in it.
    pub async fn add_stores(&self, dirs: Arc<LogDirs>, dir: DirIndex) {
        let _ = self.start_stores(&dirs, dir).recv_async().await;
    }

    /// The channel closes when all have started.
    #[inline(never)]
    fn start_stores(&self, dirs: &Arc<LogDirs>, dir: DirIndex) -> flume::Receiver<()> {
        let (path, count) = (&dirs.get(dir).path, dirs.get(dir).shard_count());
        let reader = Arc::new(StartupReader::new(path, count, placement::shard_of));
        let dirs = Arc::clone(dirs);
        self.spawn_on_all(move |shard| {
            // The map no longer has the directory's replicas, so this removes the routes of those that had moved
            // between cores.
            shard.mailbox().routes().follow_dirs(&dirs);
            Box::pin(async move { shard.replicas().add_store(dir, reader).await })
        })
    }

    /// The channel closes when the task has ended on each shard, or the shard has stopped.
    fn spawn_on_all(
        &self,
        task: impl FnOnce(Rc<Shard>) -> super::calls::Pending<()> + Clone + Send + 'static,
    ) -> flume::Receiver<()> {
        let (running, ended) = flume::bounded::<()>(0);
        for shard in (0..self.shard_count()).map(ShardId) {
            let (task, running) = (task.clone(), running.clone());
            self.spawn_on(shard, |shard| {
                let task = task(shard);
                Box::pin(async move {
                    task.await;
                    drop(running);
                })
            });
        }
        ended
    }

    /// Runs a task on the first shard. The caller bounds their number. There is no result if the shard stops.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        task: impl FnOnce(Rc<Shard>) -> super::calls::Pending<T> + Send + 'static,
    ) -> flume::Receiver<T> {
        self.spawn_on(ShardId(0), task)
    }

    pub fn spawn_on<T: Send + 'static>(
        &self,
        shard: ShardId,
        task: impl FnOnce(Rc<Shard>) -> super::calls::Pending<T> + Send + 'static,
    ) -> flume::Receiver<T> {
        let (sender, result) = flume::bounded(1);
        let start = move |shard: &Rc<Shard>| {
            let task = task(Rc::clone(shard));
            executor::spawn_local(async move { drop(sender.try_send(task.await)) }).detach();
        };
        if let Some(address) = self.addresses.get(usize::from(shard.0)) {
            let _ = address.run(start);
        }
        result
    }

    /// Asks all shards to flush and stop.
    pub fn stop(&self) {
        for address in &self.addresses {
            let _ = address.run(|it: &Rc<Lifecycle>| it.take(Step::Stop));
        }
    }
}

//! Requests from other threads to the shards.
//!
//! An `async fn` is compiled in its caller's crate, with all that it reaches. So jobs that run the engine's tasks are
//! sent by plain functions.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::StreamExt;

use super::calls::Job;
use super::core::Shard;
use super::mailbox::Address;
use super::messages::{Request, ShardCosts};
use super::replication::status::ReplicaStatus;
use crate::replica_manager::core_moves::{Handover, MAINTENANCE_TIMEOUT, Owners, move_to_cores};
use ringmain_base::compact::SortCompact;
use ringmain_base::{ShardId, placement};
use ringmain_cluster::MetadataImage;
use ringmain_io::executor;
use ringmain_placement::log_dirs::{DirIndex, LogDirs};
use ringmain_storage::log_manager::StartupReader;

/// Reaches all shards from another thread.
#[derive(Clone)]
pub struct ShardsHandle(pub(super) Vec<Address>);

impl ShardsHandle {
    pub(super) fn shard_count(&self) -> u16 {
        self.0.len() as u16
    }

    /// Sends a new image to all shards. Resolves when all have applied it.
    pub async fn publish(&self, image: Arc<MetadataImage>) {
        let (applied, acks) = flume::bounded(self.0.len());
        let (opened, opening) = flume::bounded(1);
        let (waiting, others) = flume::bounded(1);
        for address in &self.0 {
            let request = Request::Image {
                image: Arc::clone(&image),
                opened: opened.clone(),
                others: others.clone(),
                applied: applied.clone(),
            };
            // A stopped shard needs no image.
            let _ = address.send_control(request).await;
        }
        drop((opened, applied));
        let _ = opening.recv_async().await;
        drop(waiting);
        while acks.recv_async().await.is_ok() {}
    }

    /// Makes all shards accept connections. Resolves when they do, or with false if a shard has stopped.
    pub async fn start(&self) -> bool {
        let save = |saved| Request::Save { saved };
        let start = |started| Request::Start { started };
        self.request_all(save).await.len() == self.0.len()
            && self.request_all(start).await.len() == self.0.len()
    }

    /// Sends a request to all shards. Returns the responses of those that have not stopped.
    async fn request_all<T: 'static>(
        &self,
        request: impl Fn(flume::Sender<T>) -> Request,
    ) -> Vec<T> {
        let (answers, acks) = flume::bounded(self.0.len());
        for address in &self.0 {
            let _ = address.send_control(request(answers.clone())).await;
        }
        drop(answers);
        acks.into_stream().collect().await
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
        let mut found = self.request_all(|costs| Request::Costs { costs }).await;
        found.sort_compact_by_key(|costs| costs.shard);
        found
    }

    /// Resolves when every core has responded, which shows that none is stuck. Returns `None` if the shards are
    /// stopping.
    pub async fn replica_status(&self) -> Option<ReplicaStatus> {
        let (sender, answers) = flume::bounded(self.0.len());
        for address in &self.0 {
            let sender = sender.clone();
            let report = move |shard: &Rc<Shard>| drop(sender.try_send(ReplicaStatus::of(shard)));
            address.send_job(Job::Run(Box::new(report))).ok()?;
        }
        drop(sender);
        let mut status = ReplicaStatus::default();
        for _ in &self.0 {
            status.merge(answers.recv_async().await.ok()?);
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
        let (running, ended) = flume::bounded::<()>(0);
        for address in &self.0 {
            let (dirs, reader, running) = (Arc::clone(dirs), Arc::clone(&reader), running.clone());
            let add = move |shard: &Rc<Shard>| {
                // The map no longer has the directory's replicas, so this removes the routes of those that had moved
                // between cores.
                shard.router().routes().follow_dirs(&dirs);
                let partitions = shard.replicas().clone();
                executor::spawn_local(async move {
                    partitions.add_store(dir, reader).await;
                    drop(running);
                })
                .detach();
            };
            let _ = address.send_job(Job::Run(Box::new(add)));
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
        if let Some(address) = self.0.get(usize::from(shard.0)) {
            let _ = address.send_job(Job::Run(Box::new(start)));
        }
        result
    }

    /// Asks all shards to flush and stop.
    pub async fn stop(&self) {
        for address in &self.0 {
            let _ = address.send_control(Request::Stop).await;
        }
    }
}

//! The background tasks of a core's replicas, and their shutdown.

pub mod compaction;
pub(crate) mod high_watermarks;
pub(crate) mod offsets_file;
pub(crate) mod producers;
pub(crate) mod repair;
pub(crate) mod replication;
pub(crate) mod retention;
pub(crate) mod scrubbing;
pub(crate) mod tiered;

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::{or, zip};
use ringmain_base::log::info;

use super::core::Core;
use super::dir_moves::run_disk_moves;
use super::hooks::ReplicaEvent;
use super::metadata::catching_up::run_catch_up;
use super::{ReplicaManager, store};
use compaction::{DiskShare, run_compaction};
use retention::run_retention;
use ringmain_base::TimestampMs;
use ringmain_config::BrokerConfig;
use ringmain_io::executor;
use ringmain_io::executor::Task;
use ringmain_io::local::Permit;
use ringmain_observability::CommitLogUsage;

/// The interval at which shutdown retries the commit log while it waits for an image update to finish.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const REGISTRATION_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl ReplicaManager {
    /// Must be called once the commit logs have started. `config` is the startup config.
    pub fn start_maintenance(
        &self,
        core: &Rc<impl Core>,
        config: &Arc<BrokerConfig>,
        compaction: Arc<DiskShare>,
    ) -> Vec<Task<()>> {
        let this = self.clone();
        let mut tasks = vec![
            executor::spawn_local(self.clone().run_maintenance(Arc::clone(config))),
            executor::spawn_local(run_catch_up(Rc::clone(core))),
            executor::spawn_local(
                async move { this.run_on_each_store(Self::run_space_monitor).await },
            ),
            executor::spawn_local(run_retention(self.clone())),
        ];
        if self.0.dirs.has_map() {
            tasks.push(executor::spawn_local(run_disk_moves(Rc::clone(core))));
        }
        let (this, shard_count) = (self.clone(), self.0.dirs.shard_count().into());
        tasks.push(executor::spawn_local(async move {
            // Until this process has registered, its image may have a cleanup policy that the cluster has given up.
            // Retention needs no such wait, because only a leader applies it.
            while this.own_id().is_none() {
                executor::sleep(REGISTRATION_POLL_INTERVAL).await;
            }
            run_compaction(this, shard_count, compaction).await;
        }));
        tasks
    }

    /// Runs the background work until the task is dropped.
    pub(crate) async fn run_maintenance(self, config: Arc<BrokerConfig>) {
        let expiry_interval_ms = config.producer_id_expiration_check_interval_ms;
        let interval_ms = config.checkpoint_interval_ms;
        let stores =
            self.run_on_each_store(|this, store| this.run_store_maintenance(store, interval_ms));
        let shared = async {
            let mut since_expiry_ms = 0;
            loop {
                executor::tick(Duration::from_millis(store::TICK_MS)).await;
                since_expiry_ms += store::TICK_MS;
                self.tick_shared(TimestampMs::now());
                if since_expiry_ms >= expiry_interval_ms {
                    since_expiry_ms = 0;
                    self.expire_producers();
                }
            }
        };
        zip(stores, shared).await;
    }

    /// The periodic work that belongs to no log store.
    pub(crate) fn tick_shared(&self, now: TimestampMs) {
        let metrics = &self.0.metrics;
        ringmain_io::blocks::trim_read_pool();
        self.check_producer_budget(now);
        let mut usage = CommitLogUsage::default();
        for commit_log in self
            .stores()
            .iter()
            .filter_map(|it| it.storage.commit_log())
        {
            let counters = commit_log.counters();
            usage.groups += counters.groups.get();
            usage.entries += counters.entries.get();
            usage.bytes += counters.bytes.get();
            usage.write_time += counters.write_time.get();
            usage.used_bytes += commit_log.used_bytes();
        }
        metrics.set_commit_log(usage);
    }

    pub(crate) fn expire_producers(&self) {
        let (now, expiration_ms) = (self.time_range(), self.config().producer_id_expiration_ms);
        let expired: usize = self
            .online()
            .iter()
            .map(|(_, partition)| partition.expire_producers(now, expiration_ms))
            .sum();
        if expired > 0 {
            info!(expired, "forgot silent producers");
        }
    }

    /// Retries commit log work that failed on a full device. The maintenance task also does this each second.
    pub(crate) fn retry_commit_log(&self) {
        for commit_log in self
            .stores()
            .iter()
            .filter_map(|it| it.storage.commit_log())
        {
            commit_log.retry();
        }
    }

    /// Waits for the replica changes in progress. No other change begins while the returned permit is held.
    pub async fn settle(&self) -> Permit {
        // A deletion may be waiting for the commit log, which may be waiting for disk space.
        let retries = async {
            loop {
                self.retry_commit_log();
                executor::sleep(RETRY_PAUSE).await;
            }
        };
        let settled = async {
            let lock = self.0.applied.lock().acquire(1).await;
            self.finish_late_changes().await;
            lock
        };
        or(settled, retries).await
    }

    /// Closes all partitions and writes the last checkpoint. True if every log was flushed and closed.
    pub async fn close_all(&self) -> io::Result<bool> {
        let closed = self.for_each_store(|this, store, _| async move {
            for (key, _) in store.logs.online() {
                this.observe(key, ReplicaEvent::Closing);
            }
            // After a failed startup, the core's folder and its partitions may be missing.
            if store.storage.commit_log().is_some() {
                this.save_high_watermarks(&store).await;
                this.save_producer_expiry(&store).await;
                this.save_scrub_positions(&store).await;
            }
            store.logs.close().await
        });
        let mut closed = closed.await.into_iter();
        closed.try_fold(true, |is_clean, unclosed| {
            Ok(unclosed?.is_empty() && is_clean)
        })
    }
}

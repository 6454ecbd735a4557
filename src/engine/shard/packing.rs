//! A shard's part in [packing](ringmain_placement::packing): it measures its load, and as a host core gets its packed
//! cores' budgets.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::ShardsHandle;
use super::core::Shard;
use crate::replica_manager::DiskUse;
use crate::replica_manager::budgets::Lending;
use ringmain_base::ShardId;
use ringmain_base::limits::DISK_THREADS_PER_EXECUTOR_MIN;
use ringmain_base::sync::lock;
use ringmain_io::{executor, workers};
use ringmain_placement::packing::{Load, LogLoad, Probe};

/// The longest that a former host core retains its packed cores' connection budgets. Equals the clients' request
/// timeout.
const OVERDUE_TIME_MAX: Duration = Duration::from_secs(30);

/// The cores whose partitions run on other cores.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hosting {
    /// The host core of each packed core, to which its connections belong.
    pub hosts: BTreeMap<ShardId, ShardId>,
    /// The number of packed cores of each host core, including former ones whose partitions have yet to leave.
    pub packed_counts: BTreeMap<ShardId, usize>,
    /// For each packed core in `hosts`, the percentage of its partitions that have left.
    pub moved_percent: BTreeMap<ShardId, usize>,
}

/// A shard's load of the last second, while it is dormant.
pub(super) type DormantLoad = Arc<Mutex<Option<Reading>>>;

/// A sample of a core's load counters.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    at: Instant,
    /// Since the core's start, including its worker threads.
    cpu_time: Duration,
    /// How long the core has waited for a CPU. A dormant core skips that system call.
    delay: Option<Duration>,
    memory: f64,
    /// The time of the last count, and the bytes written since the core's start.
    written: Option<(Instant, u64)>,
    tail_cache_bytes: usize,
    disk: DiskUse,
    /// From the executor's accounting, which includes blocking calls but is up to half a second old.
    runnable: f64,
    wait: Duration,
}

impl Reading {
    /// Whether the core writes to a volume whose limit is known.
    pub fn has_limited_disk(&self) -> bool {
        self.disk.is_limited
    }

    pub fn since(&self, former: &Self) -> Probe {
        let elapsed = (self.at - former.at).max(Duration::from_millis(1));
        let written = self
            .written
            .zip(former.written)
            .filter(|(new, old)| new.0 > old.0);
        let written = written.map_or(0.0, |(new, old)| {
            let caches = new.1.saturating_sub(old.1) as f64 / self.tail_cache_bytes.max(1) as f64;
            caches / (new.0 - old.0).as_secs_f64()
        });
        let (disk, before, seconds) = (self.disk, former.disk, elapsed.as_secs_f64());
        let fsyncs = (disk.direct_fsync_time).saturating_sub(before.direct_fsync_time);
        let delay = (self.delay.zip(former.delay))
            .map_or(Duration::ZERO, |(new, old)| new.saturating_sub(old));
        // A core that waits for a CPU sees its fsyncs complete late, and mistakes that for a disk overload.
        let is_held_back = (disk.is_overloaded && delay < elapsed / 4)
            || disk.log_full_time > before.log_full_time;
        // More cores would only divide a volume's limit among more commit groups.
        let is_held_back = is_held_back && !disk.is_limited;
        let load = Load {
            cpu: self
                .cpu_time
                .saturating_sub(former.cpu_time)
                .div_duration_f64(elapsed),
            memory: self.memory.max(written),
            disk: (fsyncs.div_duration_f64(elapsed) / DISK_THREADS_PER_EXECUTOR_MIN as f64)
                .max(f64::from(is_held_back)),
            log: LogLoad {
                partitions: disk.log_members as f64,
                recyclings: (disk.recyclings - before.recyclings).max(0.0) / seconds,
                commits: disk.commits.saturating_sub(before.commits) as f64 / seconds,
                widths: disk.widths.saturating_sub(before.widths) as f64 / seconds,
                cores: 1.0,
                recyclings_per_commit: disk.recyclings_per_commit,
            },
        };
        Probe {
            load,
            runnable: self
                .runnable
                .max(load.cpu + delay.div_duration_f64(elapsed)),
            wait: self.wait,
            delay: delay.div_duration_f64(elapsed),
            neighbours: 0.0,
        }
    }
}

impl Shard {
    fn reading(&self, asked_at: Instant) -> Reading {
        // The two caches stay full once they have filled, and refuse nothing.
        let budgets = self
            .memory_use()
            .into_iter()
            .filter(|it| !["tail_cache", "index_cache"].contains(&it.class));
        let shares = budgets.filter_map(|it| Some(it.bytes as f64 / it.limit_bytes?.max(1) as f64));
        let snapshot = self.metrics().snapshots().latest();
        let bytes = snapshot.traffic.in_bytes + snapshot.traffic.replication_in_bytes;
        let mut disk = self.replicas().stores().disk_use();
        disk.log_members = disk.log_members.min(snapshot.partitions.count());
        Reading {
            at: Instant::now(),
            cpu_time: executor::thread_cpu_time() + workers::occupied_time(),
            delay: (!executor::is_dormant()).then(executor::thread_delay),
            memory: shares.fold(0.0, f64::max),
            written: snapshot.taken_at.map(|at| (at, bytes)),
            tail_cache_bytes: self.replicas().core_budgets().own().tail_cache,
            disk,
            runnable: f64::from(self.mailbox().address(self.id()).busy_percent()) / 100.0,
            wait: asked_at.elapsed(),
        }
    }

    /// Must be called once a second.
    pub(super) fn publish_dormant_load(&self, load: &DormantLoad) {
        let reading = executor::is_dormant().then(|| self.reading(Instant::now()));
        *lock(load) = reading;
    }

    fn follow_hosting(&self, hosting: Hosting) {
        let (replicas, id) = (self.replicas(), self.id());
        let with_partitions = hosting.packed_counts.get(&id).copied().unwrap_or(0);
        let packed_cores = || hosting.hosts.iter().filter(|it| *it.1 == id).map(|it| it.0);
        let moved_percent = |it: &ShardId| hosting.moved_percent.get(it).copied().unwrap_or(0);
        let former = replicas.budgets();
        replicas.core_budgets().set_lending(Lending {
            is_packed: hosting.hosts.contains_key(&id),
            packed_cores: packed_cores().count(),
            moved_percent: moved_percent(&id) + packed_cores().map(moved_percent).sum::<usize>(),
            with_partitions,
            with_connections: with_partitions
                .max(replicas.core_budgets().lending().with_connections),
        });
        self.resize_budgets();
        self.view().set_hosts(hosting.hosts);
        // The task runs immediately, up to the evictions. A spread does not wait for those.
        let replicas = replicas.clone();
        executor::spawn_local(async move { replicas.follow_budgets(former).await }).detach();
    }

    /// Must be called once a second. The connections of a formerly packed core leave only between two requests.
    pub(super) fn return_connection_budgets(&self) {
        let mut lending = self.replicas().core_budgets().lending();
        let since = self.overdue_since.take();
        if lending.with_connections == lending.with_partitions {
            return;
        }
        let (own, cores) = (
            self.replicas().core_budgets().own(),
            1 + lending.with_partitions,
        );
        let are_needed = self.clients().request_budget().used_bytes() / cores > own.requests / 2
            || self.clients().unsent().held_bytes() / cores > own.responses / 2;
        let since = since.unwrap_or_else(Instant::now);
        if are_needed && since.elapsed() < OVERDUE_TIME_MAX {
            return self.overdue_since.set(Some(since));
        }
        lending.with_connections = lending.with_partitions;
        self.replicas().core_budgets().set_lending(lending);
        self.resize_budgets();
    }
}

impl ShardsHandle {
    /// Empty if the shards are stopping.
    pub async fn read_load(&self, shards: &[ShardId]) -> Vec<Reading> {
        let mut asked = Vec::new();
        for shard in shards {
            let at = Instant::now();
            asked.push(self.spawn_on(*shard, move |it| Box::pin(ready(it.reading(at)))));
        }
        let mut readings = Vec::new();
        for reading in asked {
            let Ok(reading) = reading.recv_async().await else {
                return Vec::new();
            };
            readings.push(reading);
        }
        readings
    }

    /// Reads the load of all shards, without waking the dormant ones.
    pub async fn read_all_loads(&self) -> Vec<Reading> {
        let known: Vec<_> = self.dormant_loads.iter().map(|it| *lock(it)).collect();
        let active = (0..).map(ShardId).zip(&known).filter(|it| it.1.is_none());
        let active: Vec<_> = active.map(|it| it.0).collect();
        let mut asked = self.read_load(&active).await.into_iter();
        let all: Option<_> = known
            .into_iter()
            .map(|it| it.or_else(|| asked.next()))
            .collect();
        all.unwrap_or_default()
    }

    pub async fn publish_hosting(&self, hosting: &Hosting) {
        let mut updates = Vec::new();
        for shard in 0..self.shard_count() {
            let hosting = hosting.clone();
            updates.push(self.spawn_on(ShardId(shard), |it| {
                Box::pin(async move { it.follow_hosting(hosting) })
            }));
        }
        for done in updates {
            // A stopped shard needs no update.
            let _ = done.recv_async().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_sees_a_burst_before_the_executor_has_accounted_for_it() {
        let (start, ms) = (Instant::now(), Duration::from_millis);
        let reading = |at, cpu_time, delay: Option<u64>| Reading {
            at: start + ms(at),
            cpu_time: ms(cpu_time),
            delay: delay.map(ms),
            memory: 0.0,
            written: None,
            tail_cache_bytes: 0,
            disk: DiskUse::default(),
            runnable: 0.1,
            wait: Duration::ZERO,
        };
        let percent =
            |former| (100.0 * reading(100, 550, Some(930)).since(&former).runnable).round() as u32;
        assert_eq!(percent(reading(0, 500, Some(900))), 80);
        assert_eq!(percent(reading(0, 500, None)), 50);
    }
}

//! A shard's part in [packing](ringmain_cluster::packing): it measures its load, and gets its guests' budgets.

use std::collections::BTreeMap;
use std::future::ready;
use std::time::{Duration, Instant};

use super::ShardsHandle;
use super::core::Shard;
use ringmain_base::ShardId;
use ringmain_base::sync::lock;
use ringmain_cluster::packing::{Load, Probe};
use ringmain_io::{executor, workers};

/// The cores whose partitions run on others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hosting {
    /// By guest: where its connections belong.
    pub hosts: BTreeMap<ShardId, ShardId>,
    /// By host, including the guests whose partitions have yet to leave.
    pub guest_counts: BTreeMap<ShardId, usize>,
}

/// A core at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    at: Instant,
    /// Since its start, with its worker threads.
    cpu_time: Duration,
    /// How long it has waited for a CPU. A dormant core saves that system call.
    delay: Option<Duration>,
    memory: f64,
    /// When it was last counted, and how many tail caches the writes since its start would fill.
    written: Option<(Instant, f64)>,
    /// From the executor's account: it includes blocking calls, but is up to half a second old.
    runnable: f64,
    wait: Duration,
}

impl Reading {
    pub fn since(&self, former: &Self) -> Probe {
        let elapsed = (self.at - former.at).max(Duration::from_millis(1));
        let written = self
            .written
            .zip(former.written)
            .filter(|(new, old)| new.0 > old.0);
        let written = written.map_or(0.0, |(new, old)| {
            (new.1 - old.1) / (new.0 - old.0).as_secs_f64()
        });
        let load = Load {
            cpu: self
                .cpu_time
                .saturating_sub(former.cpu_time)
                .div_duration_f64(elapsed),
            memory: self.memory.max(written),
        };
        let delay = (self.delay.zip(former.delay))
            .map_or(Duration::ZERO, |(new, old)| new.saturating_sub(old));
        Probe {
            load,
            runnable: self
                .runnable
                .max(load.cpu + delay.div_duration_f64(elapsed)),
            wait: self.wait,
        }
    }
}

impl Shard {
    fn reading(&self, asked_at: Instant) -> Reading {
        // These two stay full once they have filled, and refuse nothing.
        let budgets = self
            .memory_use()
            .into_iter()
            .filter(|it| !["tail_cache", "index_cache"].contains(&it.class));
        let shares = budgets.filter_map(|it| Some(it.bytes as f64 / it.limit_bytes?.max(1) as f64));
        let snapshot = self.metrics().snapshots().latest();
        let bytes = snapshot.traffic.in_bytes + snapshot.traffic.replication_in_bytes;
        let cache_bytes = self.replicas().core_config().tail_cache_bytes.max(1);
        Reading {
            at: Instant::now(),
            cpu_time: executor::thread_cpu_time() + workers::occupied_time(),
            delay: (!executor::is_dormant()).then(executor::thread_delay),
            memory: shares.fold(0.0, f64::max),
            written: snapshot
                .taken_at
                .map(|at| (at, bytes as f64 / cache_bytes as f64)),
            runnable: f64::from(self.router().address(self.id()).busy_percent()) / 100.0,
            wait: asked_at.elapsed(),
        }
    }

    /// Due once a second.
    pub(super) fn publish_dormant_load(&self) {
        let reading = executor::is_dormant().then(|| self.reading(Instant::now()));
        *lock(&self.router().address(self.id()).dormant_load) = reading;
    }

    fn follow_hosting(&self, hosting: Hosting) {
        self.replicas()
            .set_hosted_cores(1 + hosting.guest_counts.get(&self.id()).unwrap_or(&0));
        self.resize_budgets();
        self.set_hosts(hosting.hosts);
    }
}

impl ShardsHandle {
    /// Empty if the shards are stopping.
    #[doc(hidden)]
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

    /// The same for all shards, without waking the dormant ones.
    #[doc(hidden)]
    pub async fn read_all_loads(&self) -> Vec<Reading> {
        let known: Vec<_> = self.0.iter().map(|it| *lock(&it.dormant_load)).collect();
        let active = (0..).map(ShardId).zip(&known).filter(|it| it.1.is_none());
        let active: Vec<_> = active.map(|it| it.0).collect();
        let mut asked = self.read_load(&active).await.into_iter();
        let all: Option<_> = known
            .into_iter()
            .map(|it| it.or_else(|| asked.next()))
            .collect();
        all.unwrap_or_default()
    }

    #[doc(hidden)]
    pub async fn publish_hosting(&self, hosting: &Hosting) {
        let mut told = Vec::new();
        for shard in 0..self.shard_count() {
            let hosting = hosting.clone();
            told.push(self.spawn_on(ShardId(shard), |it| {
                Box::pin(async move { it.follow_hosting(hosting) })
            }));
        }
        for done in told {
            // A shard that is gone has nothing to act on.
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
            runnable: 0.1,
            wait: Duration::ZERO,
        };
        let percent =
            |former| (100.0 * reading(100, 550, Some(930)).since(&former).runnable).round() as u32;
        assert_eq!(percent(reading(0, 500, Some(900))), 80);
        assert_eq!(percent(reading(0, 500, None)), 50);
    }
}

//! Reads the shards' counters once a second. It never waits for a shard or the disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::responses::total_lag;
use super::series::{CoreSample, CoreShares, Rates, TrafficSample};
use super::{RECENT_SAMPLES, SAMPLE_MS, hardware, volume};
use crate::AdminState;
use ringmain_base::TimestampMs;
use ringmain_config::BrokerConfig;
use ringmain_io::tasks::Task;
use ringmain_observability::ShardActivity;
use ringmain_observability::histogram::HistogramSnapshot;
use ringmain_observability::snapshot::{DiskWrites, ShardSnapshot};
use ringmain_observability::traffic::Traffic;
use ringmain_placement::log_dirs::absolute;

/// A tick this early still counts for the coming second.
const EARLY_MS: i64 = 100;

/// Runs until it is dropped.
pub fn sample(state: AdminState, config: Arc<BrokerConfig>) -> Task {
    Box::pin(run_sampler(state, config))
}

async fn run_sampler(state: AdminState, config: Arc<BrokerConfig>) {
    let data_dir = absolute(&config.data_dir);
    state.history().samples().data_dir = data_dir.to_string_lossy().into_owned();
    let sampling = async {
        let mut sampler = Sampler::default();
        loop {
            let now = TimestampMs::now().0;
            let wait_ms = second_of(now) + SAMPLE_MS - now;
            sleep(Duration::from_millis(wait_ms.unsigned_abs())).await;
            sampler.tick(&state, TimestampMs::now().0);
        }
    };
    tokio::join!(sampling, hardware::follow(&state, &config));
}

fn second_of(time_ms: i64) -> i64 {
    (time_ms + EARLY_MS).div_euclid(SAMPLE_MS) * SAMPLE_MS
}

#[derive(Default)]
pub(super) struct Sampler {
    cores: Vec<CoreCounters>,
    produce_latency: HistogramSnapshot,
    ticks: usize,
}

impl Sampler {
    pub fn tick(&mut self, state: &AdminState, now_ms: i64) {
        let metrics = state.metrics();
        let shards = metrics.shards();
        let snapshots: Vec<Arc<ShardSnapshot>> =
            shards.iter().map(|it| it.snapshots().latest()).collect();
        if snapshots.iter().all(|it| it.taken_at.is_none()) {
            return;
        }
        self.cores.resize_with(shards.len(), CoreCounters::default);
        let cores: Box<[CoreSample]> = (self.cores.iter_mut().zip(shards).zip(&snapshots))
            .map(|((core, shard), snapshot)| core.advance(shard.activity(), snapshot))
            .collect();
        let mut latency = HistogramSnapshot::default();
        for shard in shards {
            latency += shard.produce_latency();
        }
        let before = std::mem::replace(&mut self.produce_latency, latency);
        let traffic = TrafficSample {
            in_bytes: cores.iter().map(|it| it.rates.in_bytes).sum(),
            out_bytes: cores.iter().map(|it| it.rates.out_bytes).sum(),
            in_records: cores.iter().map(|it| it.rates.in_records).sum(),
            produce_latency: std::array::from_fn(|bucket| {
                let count = latency.buckets[bucket].saturating_sub(before.buckets[bucket]);
                u32::try_from(count).unwrap_or(u32::MAX)
            }),
        };

        let mut samples = state.history().samples();
        // The first tick only sets the counters' base.
        if self.ticks > 0 {
            let began_ms = second_of(now_ms) - SAMPLE_MS;
            samples.traffic.push(began_ms, traffic);
            samples.cores.push(began_ms, cores);
            let mut dir_writes = BTreeMap::new();
            for (dir, rate) in self.cores.iter().flat_map(|it| &it.dir_rates) {
                *dir_writes.entry(*dir).or_default() += rate;
            }
            samples.dir_writes.push(began_ms, dir_writes);
            let dir_io = snapshots.iter().flat_map(|shard| {
                let schedulers = shard.schedulers.iter();
                schedulers
                    .filter_map(|it| Some((it.dir_index, (shard.taken_at?, it.classes.clone()))))
            });
            samples.dir_io.push(began_ms, dir_io.collect());
            samples.volumes.push(began_ms, volume::sample(&snapshots));
        }
        if self.ticks.is_multiple_of(RECENT_SAMPLES) {
            let image = state.image();
            let scan = samples
                .hot
                .scan(&snapshots, |topic| image.topic_by_id(topic).is_some());
            samples.topics.record(second_of(now_ms), scan);
            let coordinators = metrics.group_lags();
            let groups = coordinators.iter().flat_map(|groups| groups.iter());
            let lags = groups
                .clone()
                .filter_map(|it| Some((&*it.group, total_lag(it)?)));
            samples.lag.record(now_ms, lags);
            if state.security().is_some_and(|it| it.authorizer().is_some()) {
                let lags = groups.flat_map(|group| {
                    let known = group.topics.iter().filter(|it| it.is_known);
                    known.map(|it| (&*group.group, &it.topic, it.records))
                });
                samples.lag.record_by_topic(now_ms, lags);
            }
            metrics
                .node()
                .set_history_bytes(samples.memory_bytes() as u64);
        }
        self.ticks += 1;
    }
}

/// A core's counters at the last tick.
#[derive(Default)]
pub(super) struct CoreCounters {
    activity: Option<ShardActivity>,
    snapshot: Option<(Instant, Traffic, DiskWrites)>,
    /// The last rates. Snapshots have their own timer, so if a tick finds the same snapshot again, it repeats these
    /// once.
    repeat: Option<(Rates, Option<f32>)>,
    /// The last time fractions, repeated in the same way, because a dormant core reports its time only once a second.
    repeat_time: Option<CoreShares>,
    /// Bytes written to each directory, and their rate in the last sample.
    dir_bytes: Vec<(u16, u64)>,
    dir_rates: Vec<(u16, f32)>,
}

impl CoreCounters {
    pub fn advance(&mut self, now: ShardActivity, snapshot: &ShardSnapshot) -> CoreSample {
        let before = self.activity.replace(now).unwrap_or(now);
        let spent =
            |read: fn(&ShardActivity) -> u64| read(&now).saturating_sub(read(&before)) as f32;
        let busy = spent(|it| it.busy_ns);
        let idle = spent(|it| it.polling_ns) + spent(|it| it.parked_ns);
        let total = busy + idle + spent(|it| it.delayed_ns);
        let fresh = self.rates(snapshot);
        let repeated = std::mem::replace(&mut self.repeat, fresh);
        if fresh.or(repeated).is_none() {
            self.dir_rates.clear();
        }
        let (rates, flush_seconds) = fresh.or(repeated).unwrap_or_default();
        let time = (total > 0.0).then(|| CoreShares {
            busy: busy / total,
            idle: idle / total,
        });
        CoreSample {
            time: time.or(std::mem::replace(&mut self.repeat_time, time)),
            flush_seconds,
            has_stalled: now.stalls > before.stalls,
            rates,
        }
    }

    /// Returns the rates and the mean flush time, or `None` without a new snapshot.
    fn rates(&mut self, snapshot: &ShardSnapshot) -> Option<(Rates, Option<f32>)> {
        let (at, now, writes) = (snapshot.taken_at?, snapshot.traffic, snapshot.disk_writes);
        let dirs_before =
            std::mem::replace(&mut self.dir_bytes, snapshot.written_bytes_by_dir.clone());
        let (before_at, before, before_writes) = self.snapshot.replace((at, now, writes))?;
        let seconds = Some((at - before_at).as_secs_f32()).filter(|it| *it > 0.0)?;
        let rate = |now: u64, before: u64| now.saturating_sub(before) as f32 / seconds;
        let dir_rates = self.dir_bytes.iter().filter_map(|(dir, bytes)| {
            let (_, before) = dirs_before.iter().find(|it| it.0 == *dir)?;
            Some((*dir, rate(*bytes, *before)))
        });
        self.dir_rates = dir_rates.collect();
        let rates = Rates {
            in_bytes: rate(now.in_bytes, before.in_bytes),
            out_bytes: rate(now.out_bytes, before.out_bytes),
            in_records: rate(now.in_records, before.in_records),
            replication_in_bytes: rate(now.replication_in_bytes, before.replication_in_bytes),
            replication_out_bytes: rate(now.replication_out_bytes, before.replication_out_bytes),
            disk_bytes: rate(writes.bytes, before_writes.bytes),
        };
        let flushes = writes.flushes.saturating_sub(before_writes.flushes);
        let flush_time = writes.flush_time.saturating_sub(before_writes.flush_time);
        let flush_seconds = (flushes > 0).then(|| flush_time.as_secs_f32() / flushes as f32);
        Some((rates, flush_seconds))
    }
}

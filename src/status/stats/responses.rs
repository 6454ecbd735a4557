//! Answers a [`Query`] from this node's history. Only sums over topics are filtered by ACLs here; the console filters names.

use std::cmp::Reverse;
use std::time::Instant;

use super::lag::TopicFilter;
use super::query::{
    ClientStats, CoreStats, DiskStats, GroupTotals, NodeCores, NodeOverview, NodeStats, Query,
    QueryResponse, Symptoms, TrafficStep,
};
use super::series::{CoreSample, Rates, TrafficSample};
use super::{RECENT_SAMPLES, SAMPLE_MS, Samples};
use crate::disk_problems::DiskProblem;
use crate::missing_records::MissingRecords;
use crate::remote_problems::RemoteProblem;
use crate::status::VERSION;
use crate::{AdminState, OfflinePartition, ShardStatus, placement};
use ringmain_base::TimestampMs;
use ringmain_base::compact::SortCompact;
use ringmain_engine::net::console_link::User;
use ringmain_observability::histogram::{BOUNDS_NS, BUCKETS};
use ringmain_observability::process::resident_bytes;
use ringmain_observability::snapshot::GroupLag;
use ringmain_security::acl::{Caller, Operation, ResourceType};

const OFFLINE_LISTED_MAX: usize = 20;
const GROWING_LISTED_MAX: usize = 20;
/// A core is saturated if its mean idle fraction over the last `SATURATED_SAMPLES` samples is below this.
const SATURATED_IDLE_SHARE: f32 = 0.1;
const SATURATED_SAMPLES: usize = 30;

pub fn answer(state: &AdminState, query: &Query) -> QueryResponse {
    match query {
        Query::Overview {
            from_ms,
            step_ms,
            viewer,
        } => {
            let filter = viewer.as_ref().map(|it| topic_filter(state, it));
            let filter = filter.as_ref().map(|it| it as TopicFilter<'_>);
            QueryResponse::Overview(Box::new(overview(state, *from_ms, *step_ms, filter)))
        }
        Query::Cores { topic } => QueryResponse::Cores(Box::new(cores(state, topic.as_deref()))),
        Query::GroupLag { group } => group_lag(state, group, None),
        Query::VisibleGroupLag { group, viewer } => {
            group_lag(state, group, Some(&topic_filter(state, viewer)))
        }
        Query::TopicTraffic { topic } => {
            let id = state.image().topic(topic).map(|it| it.id);
            let points = id.map(|id| state.history().samples().topics.points(id));
            QueryResponse::TopicTraffic(points.unwrap_or_default())
        }
        Query::GroupTotals { topic, viewer } => {
            let may_see = viewer.as_ref().map(|it| topic_filter(state, it));
            let counts = |name: &str| {
                topic.as_deref().is_none_or(|it| it == name)
                    && may_see.as_ref().is_none_or(|it| it(name))
            };
            let lags = state.metrics().group_lags();
            let groups = lags.iter().flat_map(|it| it.iter());
            QueryResponse::GroupTotals(
                groups
                    .map(|it| (it.group.to_string(), group_totals(it, &counts)))
                    .collect(),
            )
        }
        Query::Clients => QueryResponse::Clients(clients(state)),
    }
}

fn clients(state: &AdminState) -> Vec<ClientStats> {
    let now = Instant::now();
    let instances = state.metrics().node().clients().instances(now).snapshot();
    let clients = instances.iter().map(|instance| {
        let client = &*instance.client;
        ClientStats {
            instance_id: client.instance_id.clone(),
            client_id: client.client_id.clone(),
            principal: client.principal.clone(),
            address: client.address.ip().to_canonical().to_string(),
            software_name: client.software_name.clone(),
            software_version: client.software_version.clone(),
            idle_seconds: now.duration_since(instance.seen_at).as_secs_f64(),
            is_closed: instance.is_terminating,
            latency: instance.pushed.latency,
        }
    });
    clients.collect()
}

fn group_totals(group: &GroupLag, counts: TopicFilter<'_>) -> GroupTotals {
    let topics = group.topics.iter().chain(&group.uncommitted);
    let topics: Vec<_> = topics.filter(|it| counts(&it.topic)).collect();
    GroupTotals {
        members: group.members,
        topics: topics.len(),
        lag: topics.iter().try_fold(0_i64, |sum, it| {
            (it.stale_partitions == 0).then_some(sum.saturating_add_unsigned(it.records))
        }),
    }
}

/// If the node does not have the current ACLs, the filter rejects all topics.
fn topic_filter<'a>(state: &'a AdminState, viewer: &'a User) -> impl Fn(&str) -> bool + 'a {
    let security = state.security().filter(|it| it.is_current());
    let rules = security.and_then(|it| Some((it.authorizer()?, it.image().acls)));
    move |topic: &str| {
        let caller = Caller {
            principal: &viewer.principal,
            address: viewer.address,
        };
        rules.as_ref().is_some_and(|(authorizer, acls)| {
            authorizer.allows(
                acls,
                caller,
                Operation::Describe,
                ResourceType::Topic,
                topic,
            )
        })
    }
}

fn group_lag(state: &AdminState, group: &str, filter: Option<TopicFilter<'_>>) -> QueryResponse {
    let samples = state.history().samples();
    QueryResponse::GroupLag(samples.lag.points(group, filter, TimestampMs::now().0))
}

pub fn latency_bounds_seconds() -> [f64; BUCKETS - 1] {
    BOUNDS_NS.map(|it| it as f64 / 1e9)
}

/// `None` for a group without committed offsets, or if no leader has reported its partitions' end offsets.
pub(super) fn total_lag(group: &GroupLag) -> Option<u64> {
    let topics = group.topics.iter().filter(|it| it.is_known);
    topics.map(|it| it.records).reduce(u64::saturating_add)
}

fn overview(
    state: &AdminState,
    from_ms: i64,
    step_ms: i64,
    filter: Option<TopicFilter<'_>>,
) -> NodeOverview {
    let cores = ShardStatus::all(state);
    let resident_bytes = resident_bytes().unwrap_or(0);
    let disk = state.metrics().node().disk_space();
    let samples = state.history().samples();
    let times = samples
        .cores
        .latest(RECENT_SAMPLES)
        .flat_map(|it| it.iter());
    let summary = NodeStats {
        version: VERSION.to_owned(),
        io_backend: state.metrics().node().io_backend().map(str::to_owned),
        uptime_seconds: state.metrics().uptime().as_secs(),
        cores: cores.len(),
        load: mean(times.filter_map(|core| core.time).map(|it| it.busy)),
        connections: cores.iter().map(|it| it.connections).sum(),
        in_bytes_per_second: samples.node_rate(|it| it.in_bytes),
        out_bytes_per_second: samples.node_rate(|it| it.out_bytes),
        disk_free_bytes: disk.map(|it| it.free_bytes),
        disk_total_bytes: disk.map(|it| it.total_bytes),
        resident_bytes,
    };
    NodeOverview {
        summary,
        latency_bounds_seconds: latency_bounds_seconds().to_vec(),
        traffic: samples.traffic_steps(from_ms, step_ms),
        hot_topics: samples.hot.topics.clone(),
        symptoms: symptoms(state, &cores, &samples, filter),
    }
}

fn symptoms(
    state: &AdminState,
    cores: &[ShardStatus],
    samples: &Samples,
    filter: Option<TopicFilter<'_>>,
) -> Symptoms {
    let shards = state.metrics().shards();
    let coordinators = state.metrics().group_lags();
    let groups = coordinators.iter().flat_map(|groups| groups.iter());
    let mut growing: Vec<_> = groups
        .filter_map(|it| samples.lag.growth(&it.group, filter))
        .collect();
    growing.sort_compact_by_key(|it| Reverse(it.to));
    growing.truncate(GROWING_LISTED_MAX);
    let cores = || cores.iter().enumerate();
    let offline = OfflinePartition::all(state);
    let config = state.config();
    Symptoms {
        offline_partition_count: offline.len(),
        offline_partitions: (offline.into_iter().take(OFFLINE_LISTED_MAX))
            .map(|it| (it.partition, it.reason))
            .collect(),
        missing_records: (MissingRecords::all(state).into_iter())
            .take(OFFLINE_LISTED_MAX)
            .collect(),
        damaged_replicas: shards.iter().map(|it| it.damaged_replicas()).sum(),
        waiting_rebuilds: (shards.iter().flat_map(|it| it.waiting_rebuilds()))
            .take(OFFLINE_LISTED_MAX)
            .collect(),
        is_disk_full: shards.iter().any(|it| it.is_disk_full()),
        ignores_zookeeper: config.as_ref().is_some_and(|it| it.ignores_zookeeper),
        is_flush_relaxed: config.is_some_and(|it| it.is_flush_relaxed),
        disk_problems: DiskProblem::all(state),
        remote_problems: RemoteProblem::all(state),
        schema_registry: state.schema_registry(),
        saturated_cores: cores()
            .filter(|(shard, _)| samples.is_saturated(*shard))
            .map(|(_, it)| it.core)
            .collect(),
        stalled_cores: cores()
            .filter(|(shard, _)| samples.of_core(*shard).any(|it| it.has_stalled))
            .map(|(_, it)| (it.core, it.last_stall.clone().unwrap_or_default()))
            .collect(),
        oldest_transaction_ms: (shards.iter().map(|it| it.oldest_transaction_ms()).max())
            .unwrap_or(0),
        growing_lag: growing,
        not_ready: state.health().reasons().into_values().collect(),
    }
}

fn cores(state: &AdminState, topic: Option<&str>) -> NodeCores {
    state.history().limits_wanted.notify_one();
    let shards = ShardStatus::all(state);
    let config = state.config();
    let (pools, warnings) = placement::pools(state, topic);
    let mut topics = placement::topics_by_shard(state, topic).into_iter();
    let samples = state.history().samples();
    let cores = shards.iter().enumerate().map(|(shard, status)| {
        let all = || samples.of_core(shard);
        let recent = || all().rev().take(RECENT_SAMPLES);
        CoreStats {
            core: status.core,
            partitions: status.partitions,
            connections: status.connections,
            in_bytes_per_second: mean(recent().map(|it| it.rates.in_bytes)),
            out_bytes_per_second: mean(recent().map(|it| it.rates.out_bytes)),
            load: all().map(|it| it.time.map(|time| time.busy)).collect(),
            flush_seconds: all().map(|it| it.flush_seconds).collect(),
            hottest: (samples.hot.partitions.get(shard).cloned()).unwrap_or_default(),
            settings: (config.as_ref())
                .map_or_else(Vec::new, |it| it.effective_settings(status.core)),
            pool: placement::pool_of(&pools, status.core),
            topics: topics.next().unwrap_or_default(),
            counters: serde_json::to_value(status).unwrap_or_default(),
        }
    });
    let received = samples.node_rate(|it| it.in_bytes + it.replication_in_bytes);
    let sent = samples.node_rate(|it| it.out_bytes + it.replication_out_bytes);
    let dirs = state.log_dirs();
    let disks = dirs.iter().flat_map(|it| it.iter()).map(|(index, dir)| {
        let (path, recent) = (
            dir.absolute_path(),
            samples.dir_writes.latest(RECENT_SAMPLES),
        );
        let io: Vec<_> = samples.dir_io.latest(RECENT_SAMPLES).collect();
        DiskStats {
            background: super::io_classes::rates(io.iter().filter_map(|it| it.get(&index.0))),
            path: path.to_string_lossy().into_owned(),
            is_offline: dir.failure().is_some(),
            bytes_per_second: mean(recent.map(|it| it.get(&index.0).copied().unwrap_or(0.0))),
            limit: samples.hardware.disk(&path),
            volume: super::volume::stats(&samples.volumes, index.0)
                .filter(|_| dir.failure().is_none()),
        }
    });
    let online: Vec<_> = match &dirs {
        Some(dirs) => dirs.online().map(|(_, it)| it.absolute_path()).collect(),
        None => vec![samples.data_dir.clone().into()],
    };
    NodeCores {
        time_ms: samples.cores.iter().map(|(at, _)| *at).collect(),
        cores: cores.collect(),
        disk_bytes_per_second: samples.node_rate(|it| it.disk_bytes),
        network_bytes_per_second: received.max(sent),
        limits: samples.hardware.limits(&online),
        disks: disks.collect(),
        data_dir: samples.data_dir.clone(),
        version: VERSION.to_owned(),
        uptime_s: state.metrics().uptime().as_secs(),
        pools,
        cores_in_use: state.cores_in_use(),
        warnings,
        moves: state.last_moves(),
    }
}

impl Samples {
    /// Oldest first.
    fn of_core(&self, shard: usize) -> impl DoubleEndedIterator<Item = &CoreSample> {
        self.cores.iter().filter_map(move |(_, it)| it.get(shard))
    }

    fn node_rate(&self, read: fn(&Rates) -> f32) -> f64 {
        let recent = self.cores.latest(RECENT_SAMPLES);
        mean(recent.map(|cores| cores.iter().map(|it| read(&it.rates)).sum()))
    }

    pub(super) fn is_saturated(&self, shard: usize) -> bool {
        let recent = || self.of_core(shard).rev().take(SATURATED_SAMPLES);
        // A core that does not report is not idle.
        let idle = recent().map(|it| it.time.map_or(0.0, |time| time.idle));
        recent().count() == SATURATED_SAMPLES && mean(idle) < f64::from(SATURATED_IDLE_SHARE)
    }

    pub(super) fn traffic_steps(&self, from_ms: i64, step_ms: i64) -> Vec<TrafficStep> {
        let step_ms = step_ms.max(SAMPLE_MS);
        let start = |at: i64| at - at.rem_euclid(step_ms);
        let samples: Vec<_> = self.traffic.iter().filter(|it| it.0 >= from_ms).collect();
        let steps = samples.chunk_by(|a, b| start(a.0) == start(b.0));
        steps
            .map(|step| {
                let rate =
                    |read: fn(&TrafficSample) -> f32| mean(step.iter().map(|it| read(&it.1)));
                let count = |bucket: usize| -> u64 {
                    let counts = step.iter().map(|it| it.1.produce_latency[bucket]);
                    counts.map(u64::from).sum()
                };
                let mut produce_latency: Vec<u64> = (0..BUCKETS).map(count).collect();
                while produce_latency.pop_if(|count| *count == 0).is_some() {}
                TrafficStep {
                    time_ms: start(step[0].0),
                    in_bytes_per_second: rate(|it| it.in_bytes),
                    out_bytes_per_second: rate(|it| it.out_bytes),
                    in_records_per_second: rate(|it| it.in_records),
                    produce_latency,
                }
            })
            .collect()
    }
}

/// Returns 0 if there are no values.
fn mean(values: impl Iterator<Item = f32>) -> f64 {
    let (sum, count) = values.fold((0.0, 0_u32), |(sum, count), value| {
        (sum + f64::from(value), count + 1)
    });
    sum / f64::from(count.max(1))
}

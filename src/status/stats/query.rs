//! Statistics queries and responses between nodes, as JSON. A response may come from another version, so lists can have
//! any length.

use serde::{Deserialize, Serialize};

use super::limits::{Limit, Limits};
use crate::MovedPartition;
use crate::disk_problems::DiskProblem;
use crate::missing_records::MissingRecords;
use crate::placement::{CoresInUse, PoolStatus, TopicOnCore};
use crate::remote_problems::RemoteProblem;
use ringmain_config::per_core::EffectiveSetting;
use ringmain_engine::net::console_link::User;
use ringmain_observability::client_metrics::latency::Latency;
use ringmain_observability::schema_registry::RegistryStatus;
use ringmain_placement::pools::warnings::Warning;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "query", rename_all = "snake_case")]
pub enum Query {
    /// The node's state, and its traffic since `from_ms` in steps that begin at multiples of `step_ms`.
    Overview {
        from_ms: i64,
        step_ms: i64,
        /// Lag counts only in the topics that this user may describe.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        viewer: Option<User>,
    },
    Cores {
        /// Partitions and warnings are listed only for this topic.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        topic: Option<String>,
    },
    GroupLag {
        group: String,
    },
    /// The lag in the topics that the user may describe.
    VisibleGroupLag {
        group: String,
        viewer: User,
    },
    TopicTraffic {
        topic: String,
    },
    /// The totals of the groups that the node coordinates.
    GroupTotals {
        /// Only this topic counts.
        topic: Option<String>,
        /// Only the topics that this user may describe count.
        viewer: Option<User>,
    },
    /// 0.3.0 refuses it.
    Clients,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueryResponse {
    Overview(Box<NodeOverview>),
    Cores(Box<NodeCores>),
    GroupLag(Vec<LagPoint>),
    TopicTraffic(Vec<TopicPoint>),
    GroupTotals(Vec<(String, GroupTotals)>),
    Clients(Vec<ClientStats>),
}

/// A client that has sent this node a telemetry request (KIP-714).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientStats {
    pub instance_id: String,
    pub client_id: String,
    pub principal: String,
    pub address: String,
    pub software_name: String,
    pub software_version: String,
    /// The time since the client's last telemetry request.
    pub idle_seconds: f64,
    pub is_closed: bool,
    pub latency: Option<Latency>,
}

/// A group at its coordinator's last measurement.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupTotals {
    pub members: usize,
    /// The number of topics in which the group has an assignment or an offset.
    pub topics: usize,
    /// `None` if a partition's leader did not respond.
    pub lag: Option<i64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeOverview {
    pub summary: NodeStats,
    /// The upper bounds of all but the last of [`TrafficStep::produce_latency`].
    pub latency_bounds_seconds: Vec<f64>,
    pub traffic: Vec<TrafficStep>,
    pub hot_topics: Vec<HotTopic>,
    pub symptoms: Symptoms,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStats {
    pub version: String,
    pub io_backend: Option<String>,
    pub uptime_seconds: u64,
    pub cores: usize,
    pub load: f64,
    pub connections: u64,
    pub in_bytes_per_second: f64,
    pub out_bytes_per_second: f64,
    pub disk_free_bytes: Option<u64>,
    pub disk_total_bytes: Option<u64>,
    pub resident_bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrafficStep {
    pub time_ms: i64,
    pub in_bytes_per_second: f64,
    pub out_bytes_per_second: f64,
    pub in_records_per_second: f64,
    /// Requests in each bucket, not cumulative, without trailing zeros.
    pub produce_latency: Vec<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HotTopic {
    pub topic: String,
    pub in_bytes_per_second: f64,
    pub out_bytes_per_second: f64,
}

/// Problems that only the node itself can detect.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Symptoms {
    pub not_ready: Vec<String>,
    pub offline_partition_count: usize,
    /// The first few, as `topic-0` and the reason.
    pub offline_partitions: Vec<(String, String)>,
    /// The first few.
    pub missing_records: Vec<MissingRecords>,
    pub damaged_replicas: u64,
    /// The first few rebuilds that wait for disk space, as `topic-0` and the bytes that it lacks.
    pub waiting_rebuilds: Vec<(String, u64)>,
    pub is_disk_full: bool,
    /// Whether topics acknowledge before fsync by default.
    pub is_flush_relaxed: bool,
    pub ignores_zookeeper: bool,
    pub disk_problems: Vec<DiskProblem>,
    pub remote_problems: Vec<RemoteProblem>,
    pub schema_registry: Option<RegistryStatus>,
    pub saturated_cores: Vec<usize>,
    /// The cores that stalled in the last two minutes, each with its last stall.
    pub stalled_cores: Vec<(usize, String)>,
    pub oldest_transaction_ms: u64,
    pub growing_lag: Vec<GrowingLag>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GrowingLag {
    pub group: String,
    pub from: u64,
    pub to: u64,
    pub seconds: u64,
    /// Whether it counts only the topics that the query's viewer may describe. If not, the console of 0.3.0 or 0.4.0
    /// hides it from a restricted user.
    pub(crate) is_filtered: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeCores {
    pub time_ms: Vec<i64>,
    pub cores: Vec<CoreStats>,
    pub disk_bytes_per_second: f64,
    /// In the busier direction.
    pub network_bytes_per_second: f64,
    pub limits: Limits,
    pub data_dir: String,
    pub version: String,
    pub uptime_s: u64,
    pub pools: Vec<PoolStatus>,
    pub cores_in_use: Option<CoresInUse>,
    pub warnings: Vec<Warning>,
    pub moves: Vec<MovedPartition>,
    /// In the order of `log.dirs`. Empty until the node has joined.
    pub disks: Vec<DiskStats>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskStats {
    pub path: String,
    pub is_offline: bool,
    pub bytes_per_second: f64,
    pub limit: Option<Limit>,
    pub background: Vec<super::io_classes::IoClassStats>,
    /// `None` from an earlier release, and for a directory that is offline.
    pub volume: Option<super::volume::VolumeStats>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CoreStats {
    pub core: usize,
    pub partitions: usize,
    pub connections: u64,
    pub in_bytes_per_second: f64,
    pub out_bytes_per_second: f64,
    /// One for each of [`NodeCores::time_ms`].
    pub load: Vec<Option<f32>>,
    pub flush_seconds: Vec<Option<f32>>,
    pub hottest: Vec<HotPartition>,
    /// The settings that can differ between cores.
    pub settings: Vec<EffectiveSetting>,
    pub pool: Option<String>,
    pub topics: Vec<TopicOnCore>,
    /// The core's entry in `/v1/status`.
    pub counters: serde_json::Value,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HotPartition {
    pub topic: String,
    pub partition: i32,
    pub in_bytes_per_second: f64,
    pub out_bytes_per_second: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LagPoint {
    pub time_ms: i64,
    pub lag: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct TopicPoint {
    pub time_ms: i64,
    /// Bytes in, bytes out and records in, per second. `None` if too many other topics were busier.
    pub rates: Option<[f32; 3]>,
}

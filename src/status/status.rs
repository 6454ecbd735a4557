//! The response of `GET /v1/status`, which the node writes and the commands read.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::can_stop::StopCheck;
use super::cluster::{BrokerRow, ClusterStatus};
use super::disk_problems::DiskProblem;
use super::disks::{self, DiskStatus};
use super::missing_records::MissingRecords;
use super::placement::{self, CoresInUse, PoolStatus};
use super::remote_problems::RemoteProblem;
use super::state::{AdminState, MovedPartition};
use super::status_filter;
use ringmain_base::compact::SortCompact;
use ringmain_cluster::MetadataImage;
use ringmain_observability::ShardActivity;
use ringmain_observability::audience::Audience;
use ringmain_observability::schema_registry::RegistryStatus;

pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The commands also read the responses of the last two releases, so a new field needs a default. For a restricted
/// caller, `status_filter` replaces strings, so the key of a new enum must be public there.
#[derive(Debug, Serialize, Deserialize)]
pub struct Status {
    pub node_id: i32,
    pub cluster_id: String,
    pub version: String,
    pub uptime_s: u64,
    is_ready: bool,
    /// The reasons why the node is not ready, by component.
    not_ready: BTreeMap<String, String>,
    /// The cores of the shards, in order of the shards.
    pub cores: Vec<usize>,
    /// In the same order.
    pub shards: Vec<ShardStatus>,
    pub topic_count: usize,
    pub partition_count: usize,
    /// Counts the metadata's changes.
    metadata_version: i64,
    pub offline_partitions: Vec<OfflinePartition>,
    /// The last partitions that changed their core, newest first.
    pub moves: Vec<MovedPartition>,
    pub is_dedicated_controller: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    io_backend: Option<String>,
    /// On a dedicated controller, which serves no Metadata request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub brokers: Option<Vec<BrokerRow>>,
    pub disk_problems: Vec<DiskProblem>,
    pub remote_problems: Vec<RemoteProblem>,
    /// 0.3.0 does not send it.
    #[serde(default)]
    pub missing_records: Vec<MissingRecords>,
    pub disks: Vec<DiskStatus>,
    /// Absent on a single node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterStatus>,
    /// Only if the request asks for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_checks: Option<Vec<StopCheck>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pools: Vec<PoolStatus>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub placement_warnings: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cores_in_use: Option<CoresInUse>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_registry: Option<RegistryStatus>,
    /// `status_filter` adds it to the response for a restricted caller.
    #[serde(default, skip_serializing)]
    pub has_hidden_text: bool,
}

/// One core.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ShardStatus {
    pub core: usize,
    pub partitions: usize,
    pub connections: u64,
    /// The last task that stalled the core, and for how long.
    pub last_stall: Option<String>,
    /// Totals since startup.
    #[serde(flatten)]
    pub activity: ShardActivity,
}

/// A partition that cannot be served.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OfflinePartition {
    /// `topic-0`
    pub partition: String,
    pub shard: u16,
    /// Names the file, the position and the remedy.
    pub reason: String,
}

/// While a node is down, this lists each of its partitions, which takes too long for the main thread.
pub fn status_json(
    state: &AdminState,
    stop_checks: Option<Vec<StopCheck>>,
    audience: &Audience,
) -> serde_json::Result<Vec<u8>> {
    let status = Status::of(state, stop_checks);
    if audience.sees_cluster && audience.topics.is_all() {
        return serde_json::to_vec(&status);
    }
    let whole = serde_json::to_value(status)?;
    serde_json::to_vec(&status_filter::apply(whole, audience))
}

impl Status {
    fn of(state: &AdminState, stop_checks: Option<Vec<StopCheck>>) -> Self {
        let (image, metrics) = (state.image(), state.metrics());
        let shards = ShardStatus::all(state);
        let not_ready = state.health().reasons();
        let is_dedicated_controller = !state.has_broker_role();
        let (pools, warnings) = placement::pools(state, None);
        Self {
            node_id: state.node_id().0,
            cluster_id: image.cluster_id().to_string(),
            version: VERSION.to_owned(),
            uptime_s: metrics.uptime().as_secs(),
            is_ready: not_ready.is_empty(),
            not_ready,
            cores: shards.iter().map(|shard| shard.core).collect(),
            shards,
            topic_count: image.topic_count(),
            partition_count: image.partition_count(),
            metadata_version: image.version(),
            offline_partitions: OfflinePartition::all(state),
            moves: state.last_moves(),
            is_dedicated_controller,
            io_backend: metrics.node().io_backend().map(str::to_owned),
            brokers: is_dedicated_controller.then(|| BrokerRow::all(&image)),
            disk_problems: DiskProblem::all(state),
            remote_problems: RemoteProblem::all(state),
            missing_records: MissingRecords::all(state),
            disks: disks::list(state),
            cluster: state.cluster(),
            stop_checks,
            pools,
            placement_warnings: warnings.into_iter().map(|it| it.text).collect(),
            cores_in_use: state.cores_in_use(),
            schema_registry: state.schema_registry(),
            has_hidden_text: false,
        }
    }
}

impl ShardStatus {
    /// In order of the shards.
    pub(super) fn all(state: &AdminState) -> Vec<Self> {
        let shards = state.metrics().shards();
        shards
            .iter()
            .zip(partition_counts(state, &state.image(), shards.len()))
            .map(|(shard, partitions)| Self {
                core: shard.core(),
                partitions,
                connections: shard.open_connections(),
                last_stall: shard.last_stall(),
                activity: shard.activity(),
            })
            .collect()
    }
}

impl OfflinePartition {
    /// In order of their names.
    pub(super) fn all(state: &AdminState) -> Vec<Self> {
        let (image, shards) = (state.image(), state.metrics().shards());
        let mut all: Vec<Self> = shards
            .iter()
            .flat_map(|shard| {
                let of_shard = shard.offline_partitions().into_iter();
                of_shard.map(|(partition, reason)| Self {
                    partition,
                    shard: shard.shard(),
                    reason,
                })
            })
            // Skip partitions of topics that have since been deleted.
            .filter(|offline| exists(&image, &offline.partition))
            .collect();
        all.sort_compact_by(|a, b| a.partition.cmp(&b.partition));
        all
    }
}

/// How many partitions each shard owns.
fn partition_counts(state: &AdminState, image: &MetadataImage, shard_count: usize) -> Vec<usize> {
    let mut counts = vec![0; shard_count];
    if counts.is_empty() {
        return counts;
    }
    for topic in image.topics() {
        for (key, partition) in topic.keys().zip(&topic.partitions) {
            if !partition.replicas.contains(&state.node_id()) {
                continue;
            }
            let owner = state.owner_of(key);
            if let Some(count) = counts.get_mut(usize::from(owner.0)) {
                *count += 1;
            }
        }
    }
    counts
}

/// Whether the image has a partition of this printed name.
fn exists(image: &MetadataImage, partition: &str) -> bool {
    let Some((topic, index)) = partition.rsplit_once('-') else {
        return false;
    };
    let index = index.parse().ok();
    image
        .topic(topic)
        .zip(index)
        .is_some_and(|(topic, index)| topic.partition(index).is_some())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The keys that 0.3.0 sends.
    fn response_of_0_3_0() -> Value {
        let shard = ShardStatus::default();
        json!({
            "node_id": 1, "cluster_id": "c", "version": "0.3.0", "uptime_s": 5, "is_ready": true, "not_ready": {},
            "cores": [0], "shards": [shard], "topic_count": 1, "partition_count": 1, "metadata_version": 2,
            "offline_partitions": [{"partition": "t-0", "shard": 0, "reason": "damaged"}],
            "moves": [], "is_dedicated_controller": false, "io_backend": "io_uring",
            "disk_problems": [{"node_id": 1, "path": "/d", "state": "full", "id": "d", "reason": null}],
            "remote_problems": [{"kind": "link_stalled", "summary": "Link l does not copy everything"}],
            "disks": [{
                "path": "/d", "id": "d", "holds_metadata": true, "is_cordoned": false, "is_full": true,
                "failure": null, "replica_count": 1, "failed_moves": [{"partition": "t-0", "reason": "full"}],
                "total_bytes": 9, "free_bytes": 0,
            }],
            "cluster": {
                "quorum": {"controller": 1, "term": 1, "voters": [1], "learners": []},
                "brokers": [{"id": 1, "address": "a:1", "state": "active"}], "dedicated_controllers": [],
                "under_replicated_partitions": [], "under_min_isr_partitions": [], "leaderless_partitions": ["t-0"],
                "single_copy_topics": ["t"], "cordoned_brokers": [], "reassigning_partitions": [],
                "own_replicas_out_of_sync": [], "replica_lag": [],
            },
        })
    }

    #[test]
    fn a_response_of_0_3_0_is_read_and_gains_only_the_newer_keys() {
        let mut response = response_of_0_3_0();
        let status = Status::deserialize(&response).unwrap();
        assert!(!status.has_hidden_text);
        response["missing_records"] = json!([]);
        response["disks"][0]["volume"] = Value::Null;
        response["disks"][0]["reserved_bytes"] = json!(0);
        response["disks"][0]["append_reserve_bytes"] = json!(0);
        response["disks"][0]["released_bytes"] = json!(0);
        response["disks"][0]["device"] = Value::Null;
        response["disks"][0]["boot_id"] = Value::Null;
        response["cluster"]["balancing"] = Value::Null;
        response["cluster"]["no_spare_replica_topics"] = json!([]);
        response["cluster"]["short_internal_topics"] = json!([]);
        response["cluster"]["differing_settings"] = json!([]);
        assert_eq!(json!(status), response);
    }

    #[test]
    fn the_response_for_a_restricted_caller_is_read() {
        let reduced = status_filter::apply(response_of_0_3_0(), &Audience::UNPRIVILEGED);
        let status = Status::deserialize(&reduced).unwrap();
        assert!(status.has_hidden_text);
        assert_eq!(
            status.offline_partitions[0].reason,
            ringmain_config::secrets::HIDDEN
        );
    }
}

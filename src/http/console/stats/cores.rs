//! `GET /v1/cores`.

use serde::{Deserialize, Serialize};

use super::{CLUSTER, require_cluster, unexpected_response};
use crate::console::{ApiError, Json, Session};
use ringmain_security::acl::{Operation, ResourceType};
use ringmain_status::MovedPartition;
use ringmain_status::placement::{CoresInUse, PoolStatus};
use ringmain_status::stats::io_classes::IoClassStats;
use ringmain_status::stats::limits::{self, Resource, Source};
use ringmain_status::stats::query::{CoreStats, NodeCores};
use ringmain_status::stats::volume::VolumeStats;
use ringmain_status::stats::{CORE_SAMPLES, HOTTEST_PER_CORE, Query, QueryResponse, shell_word};

/// Per node. Without a limit, padding each core's series could multiply the size of a response.
const CORES_MAX: usize = 1024;
const DISKS_MAX: usize = 1024;

#[derive(Serialize)]
pub(super) struct Cores {
    nodes: Vec<Node>,
}

#[derive(Default, Serialize)]
struct Node {
    id: i32,
    error: Option<String>,
    time_ms: Vec<i64>,
    cores: Vec<CoreStats>,
    /// All disks together.
    disk: Option<Limit>,
    disks: Vec<Disk>,
    network: Option<Limit>,
    version: Option<String>,
    uptime_s: u64,
    pools: Vec<PoolStatus>,
    cores_in_use: Option<CoresInUse>,
    warnings: Vec<String>,
    moves: Vec<MovedPartition>,
    /// Whether all the node's client traffic is over loopback.
    is_loopback: bool,
}

#[derive(Serialize)]
struct Disk {
    path: String,
    is_offline: bool,
    background: Vec<IoClassStats>,
    volume: Option<VolumeStats>,
    #[serde(flatten)]
    limit: Limit,
}

#[derive(Serialize)]
struct Limit {
    used_bytes_per_second: f64,
    limit_bytes_per_second: Option<f64>,
    measured_at_ms: Option<i64>,
    source: Option<Source>,
    command: String,
}

#[derive(Deserialize)]
pub(super) struct Parameters {
    topic: Option<String>,
}

pub(super) async fn get(
    session: Session,
    super::Query(Parameters { topic }): super::Query<Parameters>,
) -> Result<Json<Cores>, ApiError> {
    require_cluster(&session)?;
    let answers = session.query_nodes(Query::Cores { topic }).await;
    let may_see = |topic: &str| session.may(Operation::Describe, ResourceType::Topic, topic);
    let may_see_settings = session.may(Operation::DescribeConfigs, ResourceType::Cluster, CLUSTER);
    let nodes = answers.into_iter().map(|(id, answer)| match answer {
        Ok(QueryResponse::Cores(mut node)) => {
            for core in node.cores.iter_mut().filter(|_| !may_see_settings) {
                core.settings.clear();
            }
            Node::new(id.0, *node, may_see)
        }
        other => Node {
            id: id.0,
            error: Some(other.err().unwrap_or_else(unexpected_response)),
            ..Node::default()
        },
    });
    let nodes = nodes.collect();
    Ok(Json(Cores { nodes }))
}

impl Node {
    fn new(id: i32, mut node: NodeCores, may_see: impl Fn(&str) -> bool) -> Self {
        node.time_ms.truncate(CORE_SAMPLES);
        node.cores.truncate(CORES_MAX);
        for core in &mut node.cores {
            core.load.resize(node.time_ms.len(), None);
            core.flush_seconds.resize(node.time_ms.len(), None);
            core.hottest.truncate(HOTTEST_PER_CORE);
            core.hottest.retain(|it| may_see(&it.topic));
            core.topics.retain(|it| may_see(&it.topic));
        }
        node.warnings
            .retain(|it| it.topics.iter().all(|topic| may_see(topic)));
        node.moves.retain(|it| {
            it.partition
                .rsplit_once('-')
                .is_some_and(|it| may_see(it.0))
        });
        let limit = |resource: Resource, used, measured: Option<limits::Limit>| Limit {
            used_bytes_per_second: used,
            limit_bytes_per_second: measured.map(|it| it.bytes_per_second),
            measured_at_ms: measured.and_then(|it| it.measured_at_ms),
            source: measured.and_then(|it| it.source),
            command: resource.command(&node.data_dir),
        };
        let disks = node.disks.iter().take(DISKS_MAX).map(|it| Disk {
            path: it.path.clone(),
            is_offline: it.is_offline,
            background: it.background.clone(),
            volume: it.volume.clone(),
            limit: Limit {
                command: Resource::Disk.command(&it.path),
                ..limit(Resource::Disk, it.bytes_per_second, it.limit)
            },
        });
        let disks: Vec<Disk> = disks.collect();
        let mut disk = limit(Resource::Disk, node.disk_bytes_per_second, node.limits.disk);
        let mut online = disks.iter().filter(|it| !it.is_offline);
        if let Some(first) = online.next() {
            disk.command.clone_from(&first.limit.command);
            for other in online {
                disk.command += &format!(" --data-dir {}", shell_word(&other.path));
            }
        }
        let network = limit(
            Resource::Network,
            node.network_bytes_per_second,
            node.limits.network,
        );
        Self {
            id,
            error: None,
            time_ms: node.time_ms,
            cores: node.cores,
            disk: Some(disk),
            disks,
            network: Some(network),
            is_loopback: node.limits.is_loopback,
            version: Some(node.version),
            uptime_s: node.uptime_s,
            pools: node.pools,
            cores_in_use: node.cores_in_use,
            warnings: node.warnings.into_iter().map(|it| it.text).collect(),
            moves: node.moves,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn series_fit_the_times_and_hidden_topics_are_dropped() {
        let hottest = json!([{"topic": "secret"}, {"topic": "open"}]);
        let core = json!({"load": [0.5], "flush_seconds": [1, 2, 3], "hottest": hottest, "topics": hottest});
        let warnings =
            json!([{"text": "a", "topics": ["secret"]}, {"text": "b", "topics": ["open"]}]);
        let answer = serde_json::from_value(
            json!({"time_ms": [1, 2], "cores": [core], "warnings": warnings}),
        )
        .unwrap();
        let node = Node::new(1, answer, |topic| topic == "open");
        let core = &node.cores[0];
        assert_eq!(node.warnings, ["b"]);
        assert!(core.topics.iter().map(|it| &it.topic).eq(["open"]));
        assert_eq!(core.load, [Some(0.5), None]);
        assert_eq!(core.flush_seconds, [Some(1.0), Some(2.0)]);
        assert_eq!(core.hottest.len(), 1);
        assert_eq!(core.hottest[0].topic, "open");
    }
}

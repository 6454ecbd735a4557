//! `GET /v1/cores`.

use serde::Serialize;

use super::{CLUSTER, require_cluster, wrong_answer};
use crate::admin::stats::limits::{self, Resource};
use crate::admin::stats::query::{CoreStats, NodeCores};
use crate::admin::stats::{Answer, CORE_SAMPLES, HOTTEST_PER_CORE, Query};
use crate::console::{ApiError, Json, Session};
use crate::security::acl::{Operation, ResourceType};

/// Of one node. Padding the series of any number of cores would multiply the size of a response.
const CORES_MAX: usize = 1024;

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
    disk: Option<Limit>,
    network: Option<Limit>,
}

#[derive(Serialize)]
struct Limit {
    used_bytes_per_second: f64,
    limit_bytes_per_second: Option<f64>,
    measured_at_ms: Option<i64>,
    command: String,
}

pub(super) async fn get(session: Session) -> Result<Json<Cores>, ApiError> {
    require_cluster(&session)?;
    let answers = session.ask_nodes(Query::Cores).await;
    let may_see = |topic: &str| session.may(Operation::Describe, ResourceType::Topic, topic);
    let may_see_settings = session.may(Operation::DescribeConfigs, ResourceType::Cluster, CLUSTER);
    let nodes = answers.into_iter().map(|(id, answer)| match answer {
        Ok(Answer::Cores(mut node)) => {
            for core in node.cores.iter_mut().filter(|_| !may_see_settings) {
                core.settings.clear();
            }
            Node::new(id.0, node, may_see)
        }
        other => Node {
            id: id.0,
            error: Some(other.err().unwrap_or_else(wrong_answer)),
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
        }
        let limit = |resource: Resource, used, measured: Option<limits::Limit>| Limit {
            used_bytes_per_second: used,
            limit_bytes_per_second: measured.map(|it| it.bytes_per_second),
            measured_at_ms: measured.and_then(|it| it.measured_at_ms),
            command: resource.command(&node.data_dir),
        };
        let disk = limit(Resource::Disk, node.disk_bytes_per_second, node.limits.disk);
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
            network: Some(network),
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
        let core = json!({"load": [0.5], "flush_seconds": [1, 2, 3], "hottest": hottest});
        let answer = serde_json::from_value(json!({"time_ms": [1, 2], "cores": [core]})).unwrap();
        let core = &Node::new(1, answer, |topic| topic == "open").cores[0];
        assert_eq!(core.load, [Some(0.5), None]);
        assert_eq!(core.flush_seconds, [Some(1.0), Some(2.0)]);
        assert_eq!(core.hottest.len(), 1);
        assert_eq!(core.hottest[0].topic, "open");
    }
}

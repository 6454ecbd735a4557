//! `GET /v1/overview`.

use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};

use super::history::{History, Steps};
use super::missing::Coverage;
use super::{problems, require_cluster, unexpected_response};
use crate::console::{ApiError, Json, Query, Session};
use ringmain_base::TimestampMs;
use ringmain_base::compact::{CollectCompact, SortCompact};
use ringmain_cluster::MetadataImage;
use ringmain_config::flush::{self, RelaxedFlush};
use ringmain_io::tasks::spawn_blocking;
use ringmain_security::acl::{Operation, ResourceType};
use ringmain_status::cluster::{BrokerState, ClusterStatus, leaders_and_replicas};
use ringmain_status::problems::{Problem, Severity};
use ringmain_status::stats::query::{HotTopic, NodeOverview, NodeStats};
use ringmain_status::stats::{self, QueryResponse, TRAFFIC_SAMPLES, latency_bounds_seconds};

const WINDOW_SECONDS_DEFAULT: u32 = 900;
const HOT_TOPICS: usize = 10;

/// Each node's response or error.
pub(super) type Reports = BTreeMap<i32, Result<Box<NodeOverview>, String>>;

#[derive(Deserialize)]
pub(super) struct Parameters {
    window_seconds: Option<u32>,
    /// Restricts the history and the busiest topics to this node.
    node: Option<i32>,
}

#[derive(Serialize)]
pub(super) struct Overview {
    cluster_id: String,
    health: &'static str,
    topics: usize,
    partitions: usize,
    nodes: Vec<NodeSummary>,
    dedicated_controllers: Vec<ControllerSummary>,
    problems: Vec<Problem>,
    /// Conditions that the operator should know about, but may have chosen. They do not affect `health`.
    notices: Vec<String>,
    history: History,
    hot_topics: Vec<HotTopic>,
}

#[derive(Serialize)]
struct ControllerSummary {
    id: i32,
    address: String,
    state: BrokerState,
    /// `None` without an active controller, since only the active controller can record that a node is down.
    is_up: Option<bool>,
    is_controller: bool,
}

#[derive(Serialize)]
struct NodeSummary {
    id: i32,
    address: String,
    rack: Option<String>,
    /// The state that the controller last recorded. Without a quorum, a dead node stays active.
    state: BrokerState,
    /// Whether it has responded, and is not fenced.
    is_up: bool,
    is_controller: bool,
    leaders: usize,
    replicas: usize,
    error: Option<String>,
    stats: Option<NodeStats>,
}

pub(super) async fn get(
    session: Session,
    Query(parameters): Query<Parameters>,
) -> Result<Json<Overview>, ApiError> {
    require_cluster(&session)?;
    let window = parameters.window_seconds.unwrap_or(WINDOW_SECONDS_DEFAULT);
    if !(1..=TRAFFIC_SAMPLES).contains(&(window as usize)) {
        return Err(ApiError::bad_request(format!(
            "window_seconds must be from 1 to {TRAFFIC_SAMPLES}; Prometheus keeps a longer history"
        )));
    }
    let steps = Steps::of_window(window, TimestampMs::now().0);
    let viewer = session.restricted_viewer();
    let query = stats::Query::Overview {
        from_ms: steps.from_ms,
        step_ms: steps.step_ms,
        viewer,
    };
    let answers = session.query_nodes(query).await.into_iter();
    let reports: Reports = answers
        .map(|(id, answer)| match answer {
            Ok(QueryResponse::Overview(report)) => (id.0, Ok(report)),
            other => (id.0, Err(other.err().unwrap_or_else(unexpected_response))),
        })
        .collect_compact();
    let summary = spawn_blocking(move || summarize(&session, reports, steps, parameters.node));
    summary.await.map(Json).map_err(ApiError::unavailable)
}

/// This visits every partition, which takes too long for the main thread.
fn summarize(session: &Session, mut reports: Reports, steps: Steps, node: Option<i32>) -> Overview {
    let image = session.state().image();
    let cluster = ClusterStatus::of(session.state(), &image);
    for broker in &cluster.brokers {
        let late = || Err("it has just joined; try again".to_owned());
        reports.entry(broker.id).or_insert_with(late);
    }
    let may_see = |resource, name: &str| session.may(Operation::Describe, resource, name);
    let problems = problems::find(&image, &cluster, &reports, &may_see);
    let wanted = || (reports.iter()).filter(|(id, _)| node.is_none_or(|it| it == **id));
    let answered = || wanted().filter_map(|(_, it)| it.as_deref().ok());
    let mut coverage = Coverage::new(steps);
    for (id, report) in wanted() {
        let traffic = report.iter().flat_map(|it| &it.traffic);
        coverage.add(*id, traffic.map(|it| it.time_ms));
    }
    let mut history = History::merge(steps, &latency_bounds_seconds(), answered());
    history.missing = coverage.missing_from_sum();
    Overview {
        cluster_id: image.cluster_id().to_string(),
        health: match problems.iter().map(|it| it.severity).min() {
            Some(Severity::Critical) => "critical",
            Some(Severity::Warning) => "degraded",
            None => "healthy",
        },
        topics: image.topic_count(),
        partitions: image.partition_count(),
        nodes: nodes(&image, &cluster, &reports),
        dedicated_controllers: controllers(&cluster),
        problems,
        notices: (relaxed_flush(&image, &reports, |it| may_see(ResourceType::Topic, it)).notices())
            .into_iter()
            .chain(problems::read_only_notice(&reports))
            .collect(),
        history,
        hot_topics: hot_topics(answered(), |topic| {
            image.topic(topic).is_some() && may_see(ResourceType::Topic, topic)
        }),
    }
}

fn controllers(cluster: &ClusterStatus) -> Vec<ControllerSummary> {
    let summaries = cluster
        .dedicated_controllers
        .iter()
        .map(|it| ControllerSummary {
            id: it.id,
            address: it.address.clone(),
            state: it.state,
            is_up: (cluster.quorum.controller).map(|_| it.state != BrokerState::Fenced),
            is_controller: cluster.quorum.controller == Some(it.id),
        });
    summaries.collect()
}

fn relaxed_flush(
    image: &MetadataImage,
    reports: &Reports,
    is_shown: impl Fn(&str) -> bool,
) -> RelaxedFlush {
    let brokers = reports
        .iter()
        .filter(|(_, report)| report.as_ref().is_ok_and(|it| it.symptoms.is_flush_relaxed));
    let topics = image.topics().filter(|topic| {
        let own = topic.overrides.get(flush::TOPIC_KEY);
        own.is_some_and(|it| flush::is_relaxed(it)) && is_shown(&topic.name)
    });
    RelaxedFlush {
        brokers: brokers.map(|(id, _)| *id).collect(),
        topics: topics.map(|it| it.name.to_string()).collect(),
    }
}

fn nodes(image: &MetadataImage, cluster: &ClusterStatus, reports: &Reports) -> Vec<NodeSummary> {
    let counts = leaders_and_replicas(image);
    let brokers = image.brokers().zip(&cluster.brokers);
    let summaries = brokers.map(|(broker, status)| {
        let (leaders, replicas) = counts.get(&broker.id).copied().unwrap_or_default();
        let report = reports.get(&status.id);
        NodeSummary {
            id: status.id,
            address: status.address.clone(),
            rack: broker.rack.clone(),
            state: status.state,
            is_up: status.state != BrokerState::Fenced && matches!(report, Some(Ok(_))),
            is_controller: cluster.quorum.controller == Some(status.id),
            leaders,
            replicas,
            error: report.and_then(|it| it.as_ref().err().cloned()),
            stats: report.and_then(|it| Some(it.as_ref().ok()?.summary.clone())),
        }
    });
    summaries.collect()
}

fn hot_topics<'a>(
    nodes: impl Iterator<Item = &'a NodeOverview>,
    is_shown: impl Fn(&str) -> bool,
) -> Vec<HotTopic> {
    let mut sums: HashMap<&str, (f64, f64)> = HashMap::new();
    for topic in nodes.flat_map(|node| &node.hot_topics) {
        if is_shown(&topic.topic) {
            let sum = sums.entry(&topic.topic).or_default();
            sum.0 += topic.in_bytes_per_second;
            sum.1 += topic.out_bytes_per_second;
        }
    }
    let mut sums: Vec<_> = sums.into_iter().collect();
    sums.sort_compact_by(|(a_name, a), (b_name, b)| {
        (b.0 + b.1).total_cmp(&(a.0 + a.1)).then(a_name.cmp(b_name))
    });
    let hottest = sums.into_iter().take(HOT_TOPICS);
    hottest
        .map(|(topic, (received, sent))| HotTopic {
            topic: topic.to_owned(),
            in_bytes_per_second: received,
            out_bytes_per_second: sent,
        })
        .collect()
}

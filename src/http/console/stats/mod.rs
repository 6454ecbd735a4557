//! The overview, the cores, a topic's throughput and a group's lag over time, merged from what the nodes have sampled.
//!
//! [`overview`] and [`cores`] build the pages, [`history`] merges series, [`missing`] finds the nodes that they lack, and
//! [`problems`] says what is wrong. A node that does not respond is reported and left out, so none of this needs a quorum.

mod cores;
mod history;
mod missing;
mod overview;
mod problems;

use axum::Router;
use axum::routing::get;
use serde::Deserialize;

use super::{ApiError, Console, Json, Path, Query, Session};
use history::{LagHistory, Steps, TopicHistory};
use missing::Coverage;
use ringmain_base::TimestampMs;
use ringmain_security::acl::{CLUSTER, Operation, ResourceType};
use ringmain_status::stats::{self, QueryResponse};

pub(super) fn routes() -> Router<Console> {
    Router::new()
        .route("/v1/overview", get(overview::get))
        .route("/v1/cores", get(cores::get))
        .route("/v1/group/lag", get(group_lag))
        .route("/v1/topics/{name}/throughput", get(topic_throughput))
}

#[derive(Deserialize)]
struct GroupParameters {
    id: String,
}

/// Asks every node, since the group may have had other coordinators.
async fn group_lag(
    session: Session,
    Query(GroupParameters { id }): Query<GroupParameters>,
) -> Result<Json<LagHistory>, ApiError> {
    session.require(Operation::Describe, ResourceType::Group, &id)?;
    let query = match session.restricted_viewer() {
        Some(viewer) => stats::Query::VisibleGroupLag { group: id, viewer },
        None => stats::Query::GroupLag { group: id },
    };
    let answers = session.query_nodes(query).await;
    let series = answers.into_iter().filter_map(|(_, answer)| match answer {
        Ok(QueryResponse::GroupLag(points)) => Some(points),
        _ => None,
    });
    let now_ms = TimestampMs::now().0;
    let mut history = LagHistory::merge(series, now_ms);
    let coverage = uptimes(&session, Steps::of_lag(now_ms), now_ms).await;
    history.missing = coverage.missing_from_holes(history.known_times());
    Ok(Json(history))
}

/// A node has no lag samples for times when it was not the coordinator, so only its uptime shows which samples were
/// lost.
async fn uptimes(session: &Session, steps: Steps, now_ms: i64) -> Coverage {
    let query = stats::Query::Overview {
        from_ms: now_ms,
        step_ms: steps.step_ms,
        viewer: None,
    };
    let mut coverage = Coverage::new(steps);
    for (node, answer) in session.query_nodes(query).await {
        let started_ms = match answer {
            Ok(QueryResponse::Overview(it)) => {
                Some(now_ms.saturating_sub_unsigned(it.summary.uptime_seconds.saturating_mul(1000)))
            }
            _ => None,
        };
        coverage.add_since(node.0, started_ms);
    }
    coverage
}

/// Asks every node, since the partitions may have had other leaders.
async fn topic_throughput(
    session: Session,
    Path(topic): Path<String>,
) -> Result<Json<TopicHistory>, ApiError> {
    session.require(Operation::Describe, ResourceType::Topic, &topic)?;
    if session.state().image().topic(&topic).is_none() {
        return Err(ApiError::not_found(
            "there is no such topic; the list of topics shows what there is",
        ));
    }
    let now_ms = TimestampMs::now().0;
    let mut coverage = Coverage::new(Steps::of_topic(now_ms));
    let (mut points, mut errors) = (Vec::new(), Vec::new());
    for (node, answer) in session
        .query_nodes(stats::Query::TopicTraffic { topic })
        .await
    {
        let more = match answer {
            Ok(QueryResponse::TopicTraffic(more)) => more,
            other => {
                let reason = other.err().unwrap_or_else(unexpected_response);
                errors.push(format!("the traffic of node {node} is missing: {reason}"));
                Vec::new()
            }
        };
        coverage.add(node.0, more.iter().map(|it| it.time_ms));
        points.extend(more);
    }
    let mut history = TopicHistory::merge(points, now_ms);
    history.missing = coverage.missing_from_sum();
    history.errors = errors;
    Ok(Json(history))
}

fn require_cluster(session: &Session) -> Result<(), ApiError> {
    session.require(Operation::Describe, ResourceType::Cluster, CLUSTER)
}

pub(super) fn unexpected_response() -> String {
    "it answered another question; upgrade all nodes to the same version".to_owned()
}

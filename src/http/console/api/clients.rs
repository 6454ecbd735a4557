//! Lists the clients that have sent any node a telemetry request (KIP-714).

use serde::Serialize;

use super::paging::{ListQuery, Page, matcher};
use super::sorting::{Field, Key};
use crate::console::stats::unexpected_response;
use crate::console::{ApiError, Json, Query, Session};
use ringmain_base::compact::SortCompact;
use ringmain_security::acl::{CLUSTER, Operation, ResourceType};
use ringmain_status::stats::query::ClientStats;
use ringmain_status::stats::{self, QueryResponse};

const FIELDS: &[Field<Client>] = &[
    ("client_id", |it| Key::Text(&it.stats.client_id)),
    ("principal", |it| Key::Text(&it.stats.principal)),
    ("address", |it| Key::Text(&it.stats.address)),
    ("software_name", |it| Key::Text(&it.stats.software_name)),
    ("software_version", |it| {
        Key::Text(&it.stats.software_version)
    }),
    ("latency", |it| {
        it.stats
            .latency
            .map_or(Key::Unknown, |it| Key::Number(it.mean_seconds))
    }),
    ("idle_seconds", |it| Key::Number(it.stats.idle_seconds)),
];

#[derive(Debug, Serialize)]
pub(super) struct Clients {
    #[serde(flatten)]
    page: Page<Client>,
    has_subscription: bool,
    errors: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Client {
    /// The node that the client pushes its metrics to.
    node: i32,
    #[serde(flatten)]
    stats: ClientStats,
}

pub(super) async fn list(
    session: Session,
    Query(query): Query<ListQuery>,
) -> Result<Json<Clients>, ApiError> {
    session.require(Operation::Describe, ResourceType::Cluster, CLUSTER)?;
    let (window, order) = (query.window()?, query.order("client_id", FIELDS)?);
    let (mut clients, mut errors) = (Vec::new(), Vec::new());
    for (node, answer) in session.query_nodes(stats::Query::Clients).await {
        match answer {
            Ok(QueryResponse::Clients(more)) => {
                clients.extend(more.into_iter().map(|stats| Client {
                    node: node.0,
                    stats,
                }));
            }
            other => {
                let reason = other.err().unwrap_or_else(unexpected_response);
                errors.push(format!("the clients of node {node} are missing: {reason}"));
            }
        }
    }
    // A client that has switched nodes is listed by both for a while.
    clients.sort_compact_by(|Client { stats: a, .. }, Client { stats: b, .. }| {
        let identity = (&a.instance_id, &a.principal).cmp(&(&b.instance_id, &b.principal));
        identity.then(a.idle_seconds.total_cmp(&b.idle_seconds))
    });
    clients.dedup_by(|Client { stats: a, .. }, Client { stats: b, .. }| {
        a.instance_id == b.instance_id && a.principal == b.principal
    });
    let matches = matcher(&query.search);
    clients.retain(|Client { stats: it, .. }| {
        let texts = [
            &it.client_id,
            &it.instance_id,
            &it.principal,
            &it.address,
            &it.software_name,
            &it.software_version,
        ];
        texts.into_iter().any(|text| matches(text))
    });
    order.sort(&mut clients);
    Ok(Json(Clients {
        page: window.cut(clients),
        has_subscription: !session.state().image().client_subscriptions().is_empty(),
        errors,
    }))
}

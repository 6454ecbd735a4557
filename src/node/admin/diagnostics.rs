//! `/v1/events` and `/v1/host`, for `ringmain debug bundle`. They are no routes of the console, because dedicated
//! controllers and nodes that wait to start serve them too.

use std::sync::OnceLock;
use std::time::Duration;

use axum::Json;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::Value;
use tokio::sync::Semaphore;

use super::guard::is_local;
use super::{ApiError, Peer, check_origin, known_hosts};
use ringmain_observability::logging::recent;
use ringmain_services::admin::AdminState;
use ringmain_services::tasks::spawn_blocking;

pub(super) const EVENTS_PATH: &str = "/v1/events";
pub(super) const HOST_PATH: &str = "/v1/host";

const HOST_WAIT_MAX: Duration = Duration::from_secs(5);

static HOST_REPORT: OnceLock<Box<dyn Fn() -> Value + Send + Sync>> = OnceLock::new();

/// Sets what `/v1/host` calls. It may block.
pub fn set_host_report(report: impl Fn() -> Value + Send + Sync + 'static) {
    HOST_REPORT.get_or_init(|| Box::new(report));
}

pub(super) async fn events(
    State(state): State<AdminState>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    admit(&state, &peer, EVENTS_PATH, &headers)?;
    Ok(([(header::CONTENT_TYPE, "application/json")], recent::json()).into_response())
}

pub(super) async fn host(
    State(state): State<AdminState>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    // A hung disk holds one thread, however often the node is asked.
    static CHECKING: Semaphore = Semaphore::const_new(1);
    admit(&state, &peer, HOST_PATH, &headers)?;
    let report = HOST_REPORT.get();
    let report = report.ok_or_else(|| ApiError::not_found("this process has no host checks"))?;
    let checked = tokio::time::timeout(HOST_WAIT_MAX, async {
        let permit = CHECKING.acquire().await;
        let check = move || {
            let _permit = permit;
            report()
        };
        spawn_blocking(check).await
    });
    match checked.await {
        Ok(Ok(report)) => Ok(Json(report)),
        _ => Err(ApiError::unavailable(
            "the host checks did not finish in time; check whether a data directory's disk hangs",
        )),
    }
}

/// On a secured server, the guard has authorized the caller. These routes show settings, so unlike `/metrics` they are
/// not open to other hosts, or to other sites in a local browser, on a node that has access rules.
fn admit(state: &AdminState, peer: &Peer, path: &str, headers: &HeaderMap) -> Result<(), ApiError> {
    let is_unguarded = state.security().is_some_and(|it| {
        let authenticates = it.authenticates_clients() || it.controller().authenticates();
        it.admin().is_none() && (authenticates || it.authorizer().is_some())
    });
    if !is_unguarded {
        return Ok(());
    }
    if !is_local(peer.address.ip().to_canonical(), headers) {
        let message = "this node has authentication or ACLs, so its events and host checks are only for callers on \
                       its own host; ask there, or set `ringmain.admin.security.listener`";
        return Err(ApiError::new(StatusCode::FORBIDDEN, "restricted", message));
    }
    let hosts = state.config().map(|config| {
        let listeners = config.client_listeners().into_iter();
        let advertised: Vec<_> = listeners.filter_map(|it| it.advertised).collect();
        known_hosts(&config, &advertised)
    });
    check_origin(&hosts.unwrap_or_default(), &Method::GET, path, headers)
}

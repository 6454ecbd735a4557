//! The admin HTTP server and its routes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, RawQuery, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router, middleware};
use tokio::sync::{Semaphore, watch};

use super::guard::{self, Guard};
use super::listener::{HttpListener, Peer, serve_with_slot};
use super::login::{self, VIA};
use super::origin::check_own_host;
use super::{diagnostics, listings, negotiate, stop_permit};
use ringmain_config::secrets::HIDDEN;
use ringmain_io::tasks::spawn_blocking;
use ringmain_observability::audience::Audience;
use ringmain_observability::registry;
use ringmain_security::listener::ListenerSecurity;
use ringmain_security::node::without_principals;
use ringmain_status::{AdminState, can_stop, disk_problems, schema_registry, status_json};

/// How long in-flight responses may take after shutdown begins. Connections are then closed, so that an idle keep-alive
/// connection cannot delay the broker's exit.
const STOP_MS_MAX: u64 = 1000;

/// The admin interface cannot run.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error("the admin interface cannot use its socket: {0}; choose another address with --admin")]
    Socket(io::Error),
    #[error("the admin interface stopped: {0}")]
    Stopped(io::Error),
}

/// Serves until the runtime ends. The additional routes in `more` must check access themselves. A failure is only
/// logged, and the broker continues without the server.
pub async fn serve(listener: std::net::TcpListener, state: AdminState, more: Router) {
    if let Err(error) = serve_until(listener, state, more, std::future::pending()).await {
        ringmain_base::log::error!(%error, "no admin interface");
    }
}

/// Serves until `shutdown` resolves, then gives in-flight requests up to one second to finish.
/// A client's failure ends only its connection.
pub async fn serve_until(
    listener: std::net::TcpListener,
    state: AdminState,
    more: Router,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<(), AdminError> {
    listener.set_nonblocking(true).map_err(AdminError::Socket)?;
    let listener = tokio::net::TcpListener::from_std(listener).map_err(AdminError::Socket)?;
    let (stopping, mut stops) = watch::channel(());
    let shutdown = async move {
        shutdown.await;
        drop(stopping);
    };
    let node = state.security().cloned().unwrap_or_default();
    let security = node.admin().cloned();
    let security = security.unwrap_or_else(|| Arc::new(ListenerSecurity::plaintext()));
    let negotiation = middleware::from_fn_with_state(login::listener(&node).cloned(), negotiate);
    let memory = Arc::clone(state.http_memory());
    let reserve = middleware::from_fn_with_state(state.clone(), listings::reserve);
    let routes = router(Guard { state, node })
        .merge(more.layer(middleware::from_fn(guard::require_tls)))
        .layer(reserve)
        .layer(negotiation)
        .layer(middleware::from_fn(serve_with_slot))
        .into_make_service_with_connect_info::<Peer>();
    let served = async {
        axum::serve(
            HttpListener::new(listener, security, VIA, memory)?.with_optional_tls(),
            routes,
        )
        .with_graceful_shutdown(shutdown)
        .await
    };
    let cut_off = async {
        // Nothing is ever sent: this resolves when `stopping` is dropped.
        let _ = stops.changed().await;
        tokio::time::sleep(Duration::from_millis(STOP_MS_MAX)).await;
    };
    tokio::select! {
        result = served => result.map_err(AdminError::Stopped),
        () = cut_off => Ok(()),
    }
}

fn router(guard: Guard) -> Router {
    let state = guard.state.clone();
    let reserve =
        post(stop_permit::reserve).layer(DefaultBodyLimit::max(stop_permit::BODY_BYTES_MAX));
    Router::new()
        .route(guard::METRICS_PATH, get(metrics))
        .route("/v1/status", get(status))
        .route(diagnostics::EVENTS_PATH, get(diagnostics::events))
        .route(diagnostics::HOST_PATH, get(diagnostics::host))
        .route(stop_permit::PATH, reserve)
        .route_layer(middleware::from_fn_with_state(guard, guard::guard))
        // Probes need neither a log-in nor TLS.
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(readiness))
        .with_state(state)
}

async fn readiness(State(state): State<AdminState>, headers: HeaderMap) -> Response {
    let reasons = state.health().reasons();
    if reasons.is_empty() {
        return "ready\n".into_response();
    }
    // A reason may name hosts, files and settings.
    let is_own_host = check_own_host(&state, &headers).is_ok();
    let lines: String = reasons
        .iter()
        .map(|(part, reason)| match is_own_host {
            true => format!("{part}: {}\n", without_principals(reason)),
            false => format!("{part}: {HIDDEN}\n"),
        })
        .collect();
    (StatusCode::SERVICE_UNAVAILABLE, lines).into_response()
}

async fn metrics(
    State(state): State<AdminState>,
    Extension(audience): Extension<Audience>,
) -> Response {
    // Rendering a large cluster's metrics would block the thread that reports the node's liveness for too long.
    static RENDERING: Semaphore = Semaphore::const_new(2);
    let permit = RENDERING.acquire().await;
    let rendered = spawn_blocking(move || {
        let _permit = permit;
        let mut text = state.metrics().render(&audience);
        if let Some(cluster) = state.cluster() {
            cluster.append_metrics(&mut text);
        }
        disk_problems::append_metrics(&state, &mut text);
        schema_registry::append_metrics(&state, &mut text);
        text
    });
    match rendered.await {
        Ok(text) => ([(header::CONTENT_TYPE, registry::CONTENT_TYPE)], text).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

async fn status(
    State(state): State<AdminState>,
    Extension(audience): Extension<Audience>,
    RawQuery(query): RawQuery,
) -> Response {
    // Only on request: the checks cost a round of the quorum, and wait for hung nodes.
    let stop_checks = match query.as_deref() {
        Some("stop_checks" | "stop_checks=true") => {
            Some(can_stop::check(&state, &audience.topics).await)
        }
        _ => None,
    };
    match spawn_blocking(move || status_json(&state, stop_checks, &audience)).await {
        Ok(Ok(json)) => ([(header::CONTENT_TYPE, "application/json")], json).into_response(),
        _ => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

#[cfg(test)]
mod tests;

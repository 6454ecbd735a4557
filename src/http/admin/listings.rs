//! Reserves memory for the requests that list the node's or the cluster's state.

use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio::sync::oneshot;

use super::ApiError;
use ringmain_io::tasks::spawn;
use ringmain_status::AdminState;
use ringmain_status::http_memory::Use;

const BASE_BYTES: usize = 256 << 10;
const PARTITION_BYTES: usize = 1 << 10;

pub(super) async fn reserve(
    State(state): State<AdminState>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    // A request for records takes its own lease, and may hold it while it waits for records.
    let is_listing = path == "/metrics" || path.starts_with("/v1/") && !path.ends_with("/records");
    if !is_listing || ![Method::GET, Method::HEAD].contains(request.method()) {
        return next.run(request).await;
    }
    let bytes = BASE_BYTES + PARTITION_BYTES * state.image().partition_count();
    let lease = match state.http_memory().admit(Use::Listing, bytes).await {
        Ok(lease) => lease,
        Err(shortage) => return ApiError::from(shortage).into_response(),
    };
    // A handler's thread keeps running after the client disconnects, so the lease must outlive the connection too.
    let (responded, response) = oneshot::channel();
    spawn(async move { drop(responded.send((next.run(request).await, lease))) });
    match response.await {
        Ok((response, _lease)) => response,
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

//! `/v1/events` and `/v1/host`, for `ringmain debug bundle`. They are not console routes, because dedicated controllers
//! and nodes that are waiting to start serve them too.

use std::sync::OnceLock;
use std::time::Duration;

use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use serde_json::Value;
use tokio::sync::Semaphore;

use super::ApiError;
use ringmain_io::tasks::spawn_blocking;
use ringmain_observability::audience::Audience;
use ringmain_observability::logging::recent;

pub(super) const EVENTS_PATH: &str = "/v1/events";
pub(super) const HOST_PATH: &str = "/v1/host";

const HOST_WAIT_MAX: Duration = Duration::from_secs(5);

static HOST_REPORT: OnceLock<Box<dyn Fn() -> Value + Send + Sync>> = OnceLock::new();

/// Sets the function that produces the response of `/v1/host`. The function may block.
pub fn set_host_report(report: impl Fn() -> Value + Send + Sync + 'static) {
    HOST_REPORT.get_or_init(|| Box::new(report));
}

pub(super) async fn events(Extension(audience): Extension<Audience>) -> Result<Response, ApiError> {
    let json = spawn_blocking(move || recent::json(&audience)).await;
    let json = json.map_err(ApiError::unavailable)?;
    Ok(([(header::CONTENT_TYPE, "application/json")], json).into_response())
}

pub(super) async fn host() -> Result<Json<Value>, ApiError> {
    // One check at a time, so that a hung disk blocks only one thread however many requests arrive.
    static CHECKING: Semaphore = Semaphore::const_new(1);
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

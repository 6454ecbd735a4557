//! Middleware for all console requests. It keeps other web sites from using a visitor's browser against the console.

use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio::time::timeout;

use super::{ApiError, Console};
use crate::admin::check_origin;

/// Enough for a record of the default `max.message.bytes` in base64.
pub(super) const BODY_BYTES_MAX: usize = 2 << 20;
const REQUEST_TIME_MAX: Duration = Duration::from_secs(60);

const RESPONSE_HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(super) async fn filter(
    State(console): State<Console>,
    request: Request,
    next: Next,
) -> Response {
    let (method, path) = (request.method(), request.uri().path());
    let mut response = match check(&console.hosts, method, path, request.headers()) {
        Ok(()) => timeout(REQUEST_TIME_MAX, next.run(request))
            .await
            .unwrap_or_else(|_| timed_out().into_response()),
        Err(error) => error.into_response(),
    };
    for (name, value) in RESPONSE_HEADERS {
        response
            .headers_mut()
            .entry(HeaderName::from_static(name))
            .or_insert(HeaderValue::from_static(value));
    }
    response
}

fn timed_out() -> ApiError {
    let message = format!(
        "the request has not finished in {REQUEST_TIME_MAX:?}; a change may still take effect, so look before you repeat it"
    );
    ApiError::new(StatusCode::GATEWAY_TIMEOUT, "timeout", message)
}

fn check(
    hosts: &[String],
    method: &Method,
    path: &str,
    headers: &HeaderMap,
) -> Result<(), ApiError> {
    check_origin(hosts, method, path, headers)?;
    let text = |name: &str| Some(headers.get(name)?.to_str().unwrap_or("?"));
    // A browser sends JSON, or DELETE, to another origin only after a preflight, which is refused above.
    let media_type = text("content-type").and_then(|it| it.split(';').next());
    if [Method::POST, Method::PUT, Method::PATCH].contains(method)
        && !media_type.is_some_and(|it| it.trim().eq_ignore_ascii_case("application/json"))
    {
        let (status, message) = (
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "send the header `Content-Type: application/json`",
        );
        return Err(ApiError::new(status, "not_json", message));
    }
    let length = headers.get(header::CONTENT_LENGTH);
    match length.and_then(|it| it.to_str().ok()?.parse::<usize>().ok()) {
        Some(length) if length > BODY_BYTES_MAX => Err(super::extract::too_large()),
        _ => Ok(()),
    }
}

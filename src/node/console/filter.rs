//! What every request to the console passes: it keeps other web sites from using a visitor's browser against it.

use std::net::IpAddr;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio::time::timeout;

use super::{ApiError, Console};
use ringmain_config::{BrokerConfig, Endpoint};
use ringmain_security::audit::shorten;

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

/// The names that `Host` may have, beside addresses.
pub(crate) fn known_hosts(config: &BrokerConfig, advertised: &[Endpoint]) -> Vec<String> {
    let mut hosts = config.console().allowed_hosts;
    hosts.push("localhost".to_owned());
    let own = advertised.iter().chain([&config.admin]);
    hosts.extend(own.map(|it| it.host.clone()).filter(|it| !it.is_empty()));
    hosts
}

pub(crate) fn check(
    hosts: &[String],
    method: &Method,
    path: &str,
    headers: &HeaderMap,
) -> Result<(), ApiError> {
    let text = |name: &str| Some(headers.get(name)?.to_str().unwrap_or("?"));
    let host = text("host").unwrap_or_default();
    if !is_known_host(hosts, host) {
        let message = format!(
            "the console does not answer to the host `{}`; use an address, or add the name to `ringmain.console.allowed.hosts`",
            shorten(host)
        );
        return Err(ApiError::new(StatusCode::FORBIDDEN, "bad_host", message));
    }
    // Other sites may link to the page.
    let is_link =
        method == Method::GET && path == "/" && text("sec-fetch-mode") == Some("navigate");
    let is_own_site = matches!(text("sec-fetch-site"), None | Some("same-origin" | "none"));
    // The scheme is not compared: a proxy may have ended TLS.
    let is_own_origin = text("origin").is_none_or(|origin| {
        let authority = origin.split_once("://").map(|it| it.1);
        authority.is_some_and(|it| it.eq_ignore_ascii_case(host))
    });
    if !(is_link || is_own_site && is_own_origin) {
        let message = "the request comes from another site; open the console itself, and let a proxy pass `Host` on unchanged";
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "cross_origin",
            message,
        ));
    }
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

/// DNS rebinding needs a name that the other site controls, so any address is fine.
fn is_known_host(hosts: &[String], authority: &str) -> bool {
    let name = match authority.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => authority,
    };
    let bracketed = name.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    bracketed.unwrap_or(name).parse::<IpAddr>().is_ok()
        || hosts.iter().any(|it| it.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_an_address_or_exactly_a_known_name() {
        let hosts = ["kafka.example".to_owned()];
        for host in [
            "10.0.0.1",
            "10.0.0.1:80",
            "[::1]",
            "[::1]:80",
            "Kafka.Example:9644",
        ] {
            assert!(is_known_host(&hosts, host), "{host}");
        }
        for host in [
            "",
            "127.0.0.1.other.example",
            "a.kafka.example",
            "kafka.example.other.example",
            "kafka.example:80@other.example",
        ] {
            assert!(!is_known_host(&hosts, host), "{host}");
        }
    }
}

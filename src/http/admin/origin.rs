//! Keeps other web sites from using a visitor's browser against this server.

use std::net::IpAddr;

use axum::http::{HeaderMap, Method, StatusCode};

use super::ApiError;
use ringmain_config::{BrokerConfig, Endpoint};
use ringmain_security::NON_BROWSER_HEADER;
use ringmain_security::audit::shorten;
use ringmain_status::AdminState;

/// Returns the host names that the `Host` header may have. IP addresses are always allowed.
pub fn known_hosts(config: &BrokerConfig, advertised: &[Endpoint]) -> Vec<String> {
    let mut hosts = config.console.allowed_hosts.clone();
    hosts.push("localhost".to_owned());
    let registry = config.schema_registry.listen.clone();
    let own = advertised.iter().chain([&config.admin]).chain(&registry);
    hosts.extend(own.map(|it| it.host.clone()).filter(|it| !it.is_empty()));
    hosts
}

/// [`known_hosts`] for the node's own routes, which dedicated controllers and nodes that wait to start serve too.
pub(super) fn own_hosts(state: &AdminState) -> Vec<String> {
    let (config, image) = (state.static_config(), state.image());
    let listeners = config.client_listeners.iter();
    let mut own = Vec::from_iter(listeners.map(|it| it.advertised_at(0)));
    let voters = config.cluster.voters.iter();
    own.extend(
        voters
            .filter(|it| it.0 == config.node_id)
            .map(|it| it.1.clone()),
    );
    if let Some(registration) = image.registration(config.node_id) {
        own.extend(registration.listeners.values().cloned());
        own.extend(registration.controller.clone());
    }
    known_hosts(config, &own)
}

/// Fails if a page could have sent the request after DNS rebinding. A page can neither omit `Host` nor send
/// [`NON_BROWSER_HEADER`].
pub(super) fn check_own_host(state: &AdminState, headers: &HeaderMap) -> Result<(), ApiError> {
    if headers.contains_key("host") && !headers.contains_key(NON_BROWSER_HEADER) {
        check_host(&own_hosts(state), "node", headers).map_err(bad_host)?;
    }
    Ok(())
}

fn bad_host(message: String) -> ApiError {
    ApiError::new(StatusCode::FORBIDDEN, "bad_host", message)
}

pub(crate) fn check_origin(
    hosts: &[String],
    method: &Method,
    path: &str,
    headers: &HeaderMap,
) -> Result<(), ApiError> {
    let text = |name: &str| Some(headers.get(name)?.to_str().unwrap_or("?"));
    let host = check_host(hosts, "console", headers).map_err(bad_host)?;
    // Other sites may link to the page.
    let is_link =
        method == Method::GET && path == "/" && text("sec-fetch-mode") == Some("navigate");
    let is_own_site = matches!(text("sec-fetch-site"), None | Some("same-origin" | "none"));
    // The scheme is not compared, because a proxy may have terminated TLS.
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
    Ok(())
}

/// Returns the `Host` header. `server` names the server in the error.
pub(crate) fn check_host<'a>(
    hosts: &[String],
    server: &str,
    headers: &'a HeaderMap,
) -> Result<&'a str, String> {
    let host = headers
        .get("host")
        .map_or("", |it| it.to_str().unwrap_or("?"));
    match is_known_host(hosts, host) {
        true => Ok(host),
        false => Err(format!(
            "the {server} does not answer to the host `{}`; use an address, or add the name to `ringmain.console.allowed.hosts`",
            shorten(host)
        )),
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

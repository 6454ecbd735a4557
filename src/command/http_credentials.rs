//! Decides whether the cluster's SASL credentials may be sent to an HTTP server. HTTP Basic sends the password itself,
//! even for SCRAM.

use super::client_config::CommandConfigArgs;
use ringmain_client::ConnectOptions;
use ringmain_client::plaintext::PLAINTEXT_CREDENTIALS;
use ringmain_config::endpoint::is_loopback;
use ringmain_security::sasl::Mechanism;

/// Applies to a server that the user has named. Plain HTTP needs the user's consent, unless the configuration has no
/// TLS and either no secret is sent or the server is on this host.
pub(super) fn may_travel_to(url: &str, config: &CommandConfigArgs) -> bool {
    let connector = config.connector(ConnectOptions::default());
    url.starts_with("https:")
        || connector.allows_plaintext_secrets
        || (!connector.has_tls() && (is_ticket(config) || is_loopback(&host_of(url))))
}

/// A Kerberos ticket holds no password, and only the service that it was issued for accepts it.
pub(super) fn is_ticket(config: &CommandConfigArgs) -> bool {
    let connector = config.connector(ConnectOptions::default());
    (connector.sasl()).is_some_and(|it| it.mechanism() == Mechanism::Gssapi)
}

/// Returns the advice to show if [`may_travel_to`] is false.
pub(super) fn withheld_advice() -> String {
    format!(
        "credentials are not sent over plain HTTP to another host, or from a configuration with TLS; use https://, or accept that with {PLAINTEXT_CREDENTIALS}=true in --command-config"
    )
}

/// Empty if `url` is malformed, which the request reports.
pub(super) fn host_of(url: &str) -> String {
    let uri = url.parse::<ureq::http::Uri>().unwrap_or_default();
    let host = uri.host().unwrap_or_default();
    host.trim_matches(['[', ']']).to_owned()
}

//! Identifies the caller, and decides whether it may describe, read records and make changes. ACLs apply in addition.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};

use super::{ApiError, Console};
use crate::admin::login::{self, Credentials, PAGE_HEADER, VIA, log_in};
use crate::admin::{Negotiation, Peer, is_local};
use ringmain_security::ANONYMOUS;
use ringmain_security::listener::ListenerSecurity;
use ringmain_security::node::{ADMIN_LISTENER, NodeSecurity};
use ringmain_security::sasl::Login;

/// A caller as identified by its connection, before any log-in.
pub(super) struct Visitor {
    pub address: IpAddr,
    pub admission: Admission,
    negotiation: Negotiation,
}

pub(super) enum Admission {
    /// The broker has no authentication, and the caller has full access.
    Open,
    /// The caller may only describe, as `User:ANONYMOUS`. Holds the reason.
    DescribeOnly(String),
    /// The caller is authenticated by its certificate. Holds the principal.
    Certified(Arc<str>),
    /// The caller must log in as a user of this listener.
    LogIn(Arc<ListenerSecurity>),
    /// A log-in is required but not possible. Holds the reason.
    Refused(String),
}

impl FromRequestParts<Console> for Visitor {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, console: &Console) -> Result<Self, ApiError> {
        let Some(ConnectInfo(peer)) = parts.extensions.get::<ConnectInfo<Peer>>() else {
            return Err(ApiError::forbidden("the caller's address is unknown"));
        };
        let security = &console.security;
        let has_rules = security.authenticates_clients() || security.authorizer().is_some();
        if has_rules && !security.is_current() {
            let message = "the node does not have the current users and ACLs yet; /readyz says what it waits for";
            return Err(ApiError::unavailable(message));
        }
        let address = peer.address.ip().to_canonical();
        let is_local = is_local(address, &parts.headers);
        let admission = match has_rules {
            true => with_authentication(security, &peer.principal, is_local),
            false if is_local || console.allows_remote => Admission::Open,
            false => Admission::DescribeOnly(
                "without authentication, records and changes are only for callers on the node's own host; use an \
                 SSH tunnel, set up authentication, or set `ringmain.console.allow.remote=true`"
                    .to_owned(),
            ),
        };
        Ok(Self {
            address,
            admission,
            negotiation: Negotiation::of(parts),
        })
    }
}

/// A browser that once answered the prompt of `/metrics` adds that password to the page's requests, also after a log-out.
fn explicit_credentials(headers: &HeaderMap) -> Option<Credentials> {
    Credentials::of_headers(headers).filter(|it| {
        !matches!(it, Credentials::Password { .. }) || !headers.contains_key(PAGE_HEADER)
    })
}

fn with_authentication(security: &NodeSecurity, certified: &Arc<str>, is_local: bool) -> Admission {
    if &**certified != ANONYMOUS {
        return Admission::Certified(Arc::clone(certified));
    }
    let advice = format!("set `{ADMIN_LISTENER}` to a listener");
    match login::listener(security) {
        Some(listener) if login::is_accepted(security, is_local) => {
            Admission::LogIn(Arc::clone(listener))
        }
        Some(_) => Admission::Refused(format!(
            "the console needs a log-in, and takes no password over plain HTTP from another host; {advice} with TLS, or use an SSH tunnel"
        )),
        None if security.authenticates_clients() => Admission::Refused(format!(
            "the console needs a client certificate; {advice} that requires one"
        )),
        None => Admission::DescribeOnly(format!(
            "with an authorizer, records and changes need a log-in; {advice} with SASL or client certificates"
        )),
    }
}

impl Visitor {
    /// Returns the principal that a certificate, `Authorization` or a cookie authenticates. Wrong credentials are an
    /// error.
    pub async fn principal(
        &self,
        console: &Console,
        headers: &HeaderMap,
    ) -> Result<Option<Arc<str>>, ApiError> {
        Ok(match &self.admission {
            Admission::Certified(principal) => Some(Arc::clone(principal)),
            Admission::LogIn(listener) => match explicit_credentials(headers) {
                Some(credentials) => {
                    let login = self.log_in(console, listener, credentials).await?;
                    Some(login.principal.into())
                }
                None => console.logged_in(headers, listener),
            },
            Admission::Open | Admission::DescribeOnly(_) | Admission::Refused(_) => None,
        })
    }

    pub async fn log_in(
        &self,
        console: &Console,
        listener: &ListenerSecurity,
        credentials: Credentials,
    ) -> Result<Login, ApiError> {
        let message = match credentials {
            Credentials::Password { .. } => "the user name or the password is wrong",
            Credentials::Token { .. } => "the token is refused; the node's audit log says why",
            Credentials::Ticket(_) => "the ticket is refused; the node's audit log says why",
        };
        log_in(
            &console.state,
            listener,
            VIA,
            self.address,
            credentials,
            &self.negotiation,
        )
        .await
        .ok_or_else(|| ApiError::new(StatusCode::UNAUTHORIZED, "login_failed", message))
    }

    /// Returns why the caller may not read records or make changes, if so.
    pub fn restriction(&self, is_logged_in: bool) -> Option<ApiError> {
        match &self.admission {
            Admission::LogIn(_) if !is_logged_in => Some(login::required()),
            Admission::DescribeOnly(reason) | Admission::Refused(reason) => {
                Some(ApiError::new(StatusCode::FORBIDDEN, "restricted", reason))
            }
            Admission::Open | Admission::Certified(_) | Admission::LogIn(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_direct_loopback_caller_is_local() {
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        let mut headers = HeaderMap::new();
        assert!(is_local(address("::1"), &headers));
        assert!(!is_local(address("192.0.2.1"), &headers));
        headers.insert("x-forwarded-for", "127.0.0.1".parse().unwrap());
        assert!(!is_local(address("127.0.0.1"), &headers));
    }

    #[test]
    fn an_authorizer_without_a_way_to_log_in_leaves_descriptions_only() {
        let security = NodeSecurity::without_super_users();
        let admission = with_authentication(&security, &ANONYMOUS.into(), true);
        assert!(matches!(admission, Admission::DescribeOnly(it) if it.contains(ADMIN_LISTENER)));
    }
}

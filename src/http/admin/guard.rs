//! Access control for the node's own routes, including which names a caller may see.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::listener::Peer;
use super::login::{self, Credentials, VIA, log_in};
use super::negotiation::Negotiation;
use super::origin::{check_own_host, own_hosts};
use super::{ApiError, audience, check_origin, diagnostics, stop_permit};
use ringmain_observability::audience::Audience;
use ringmain_security::acl::{Caller, Operation};
use ringmain_security::listener::ListenerSecurity;
use ringmain_security::node::{ADMIN_LISTENER, NodeSecurity};
use ringmain_security::{ANONYMOUS, admin_token};
use ringmain_status::AdminState;

pub(super) const METRICS_PATH: &str = "/metrics";

const PROXY_HEADERS: [&str; 6] = [
    "forwarded",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-real-ip",
    "via",
];

#[derive(Clone)]
pub(super) struct Guard {
    pub state: AdminState,
    pub node: Arc<NodeSecurity>,
}

/// Lets a request through with its [`Audience`] as an extension, or refuses it.
pub(super) async fn guard(
    State(guard): State<Guard>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let (mut head, body) = request.into_parts();
    match guard.admit(&peer, &head).await {
        Ok(audience) => {
            head.extensions.insert(audience);
            next.run(Request::from_parts(head, body)).await
        }
        Err(error) if error.status == StatusCode::UNAUTHORIZED => {
            let challenge = "Basic realm=\"Ringmain\", charset=\"UTF-8\"";
            ([(header::WWW_AUTHENTICATE, challenge)], error).into_response()
        }
        Err(error) => error.into_response(),
    }
}

/// Middleware for the console's routes, which never accept the admin token.
pub(super) async fn require_tls(
    ConnectInfo(peer): ConnectInfo<Peer>,
    request: Request,
    next: Next,
) -> Response {
    match peer.has_skipped_tls {
        true => needs_tls().into_response(),
        false => next.run(request).await,
    }
}

impl Guard {
    async fn admit(&self, peer: &Peer, head: &Parts) -> Result<Audience, ApiError> {
        let node = &self.node;
        let token = head.headers.get(admin_token::HEADER);
        if token.is_some_and(|it| node.admin_token().matches(it.as_bytes())) {
            return Ok(Audience::OWNER);
        }
        if peer.has_skipped_tls {
            return Err(needs_tls());
        }
        match check_own_host(&self.state, &head.headers) {
            Ok(()) => self.authorize(peer, head).await,
            // A scrape under any name keeps the alerts working, which need only the totals.
            Err(_) if head.uri.path() == METRICS_PATH => {
                self.authorize(peer, head).await?;
                Ok(Audience::UNPRIVILEGED)
            }
            Err(error) => Err(error),
        }
    }

    async fn authorize(&self, peer: &Peer, head: &Parts) -> Result<Audience, ApiError> {
        let node = &self.node;
        let operation = match head.uri.path() {
            stop_permit::PATH => Operation::Alter,
            diagnostics::EVENTS_PATH | diagnostics::HOST_PATH => Operation::DescribeConfigs,
            _ => Operation::Describe,
        };
        let has_totals_for_all =
            operation == Operation::Describe && !node.admin().is_some_and(|it| it.authenticates());
        if self.has_rules() && !node.is_current() {
            let message = "the node does not have the current users and ACLs yet; see /readyz";
            return (has_totals_for_all.then_some(Audience::UNPRIVILEGED))
                .ok_or_else(|| ApiError::unavailable(message));
        }
        let address = peer.address.ip().to_canonical();
        let is_local = is_local(address, &head.headers);
        let principal = match self.logged_in(peer, head, is_local).await {
            Some(principal) => principal,
            None if !self.requires_authentication() => {
                self.admit_anonymous(operation, is_local, head)?;
                ANONYMOUS.into()
            }
            None if has_totals_for_all => return Ok(Audience::UNPRIVILEGED),
            None => return Err(self.needs_login(is_local)),
        };
        let caller = Caller {
            principal: &principal,
            address,
        };
        if !has_totals_for_all && !node.authorize_on_cluster(caller, VIA, operation) {
            let message = format!("this needs the permission {operation:?} on the cluster");
            return Err(ApiError::forbidden(message));
        }
        Ok(audience::of(node, principal, address))
    }

    fn has_rules(&self) -> bool {
        self.requires_authentication() || self.node.authorizer().is_some()
    }

    /// Whether an unauthenticated caller has no principal. Otherwise it is `User:ANONYMOUS`, like every client. On a
    /// dedicated controller, that principal's rights are meant for the other nodes.
    fn requires_authentication(&self) -> bool {
        let node = &self.node;
        match self.state.has_broker_role() {
            true => node.authenticates_clients(),
            false => node.controller().authenticates() || node.authorizer().is_some(),
        }
    }

    fn login_listener(&self, is_local: bool) -> Option<&Arc<ListenerSecurity>> {
        login::listener(&self.node).filter(|_| login::is_accepted(&self.node, is_local))
    }

    /// Wrong credentials are treated as absent, because the CLI also sends credentials that are meant for another
    /// listener.
    async fn logged_in(&self, peer: &Peer, head: &Parts, is_local: bool) -> Option<Arc<str>> {
        if &*peer.principal != ANONYMOUS {
            return Some(Arc::clone(&peer.principal));
        }
        let listener = self.login_listener(is_local)?;
        let credentials = Credentials::of_headers(&head.headers)?;
        let (address, negotiation) = (peer.address.ip().to_canonical(), Negotiation::of(head));
        let login = log_in(
            &self.state,
            listener,
            VIA,
            address,
            credentials,
            &negotiation,
        );
        Some(login.await?.principal.into())
    }

    /// Unless the operator has configured an admin listener, only local callers may request the stop permit. If the
    /// node has any access rules, the same applies to events and host checks, which reveal settings.
    fn admit_anonymous(
        &self,
        operation: Operation,
        is_local: bool,
        head: &Parts,
    ) -> Result<(), ApiError> {
        let node = &self.node;
        let is_restricted = match operation {
            Operation::Alter => true,
            Operation::DescribeConfigs => self.has_rules() || node.controller().authenticates(),
            _ => false,
        };
        if !is_restricted || node.admin().is_some() {
            return Ok(());
        }
        if !is_local {
            return Err(restricted(format!(
                "this is only for callers on the node's own host; run the command there with --admin 127.0.0.1:PORT, \
                 or set `{ADMIN_LISTENER}`"
            )));
        }
        // The stop permit's route rejects all browsers itself.
        if operation == Operation::Alter {
            return Ok(());
        }
        let hosts = own_hosts(&self.state);
        check_origin(&hosts, &Method::GET, head.uri.path(), &head.headers)
    }

    fn needs_login(&self, is_local: bool) -> ApiError {
        match self.login_listener(is_local) {
            Some(_) => login::required(),
            None => restricted(format!(
                "this needs a log-in, which the node does not take on this connection; run the command on its host as \
                 its user, with {}=DATA_DIR/{}, or set `{ADMIN_LISTENER}` to a listener that authenticates",
                admin_token::VARIABLE,
                admin_token::FILE_NAME
            )),
        }
    }
}

pub(crate) fn is_local(address: IpAddr, headers: &HeaderMap) -> bool {
    address.is_loopback() && !PROXY_HEADERS.iter().any(|it| headers.contains_key(*it))
}

fn restricted(message: String) -> ApiError {
    ApiError::new(StatusCode::FORBIDDEN, "restricted", message)
}

fn needs_tls() -> ApiError {
    ApiError::bad_request("this server has TLS; use https://")
}

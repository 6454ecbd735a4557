//! Who gets the routes of a secured admin HTTP server, and who counts as local.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::listener::Peer;
use super::login::{Credentials, VIA, log_in};
use super::{ApiError, diagnostics, stop_permit};
use ringmain_security::acl::{Caller, Operation};
use ringmain_security::listener::ListenerSecurity;
use ringmain_security::node::NodeSecurity;
use ringmain_services::admin::AdminState;

const PROXY_HEADERS: [&str; 6] = [
    "forwarded",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-real-ip",
    "via",
];

/// What [`guard`] needs.
#[derive(Clone)]
pub(super) struct Guard {
    pub state: AdminState,
    pub node: Arc<NodeSecurity>,
    pub listener: Arc<ListenerSecurity>,
}

/// Lets a request through if its caller has the route's permission on the cluster.
pub(super) async fn guard(
    State(guard): State<Guard>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    request: Request,
    next: Next,
) -> Response {
    if !guard.node.is_current() {
        let text = "the node does not have the current users and ACLs yet; see /readyz\n";
        return (StatusCode::SERVICE_UNAVAILABLE, text).into_response();
    }
    let address = peer.address.ip().to_canonical();
    let mut principal = peer.principal;
    if guard.listener.protocol().has_sasl() {
        let Some(credentials) = Credentials::of_headers(request.headers()) else {
            return unauthorized();
        };
        match log_in(&guard.state, &guard.listener, VIA, address, credentials).await {
            Some(login) => principal = login.principal.into(),
            None => return unauthorized(),
        }
    }
    let caller = Caller {
        principal: &principal,
        address,
    };
    let (operation, name) = match request.uri().path() {
        stop_permit::PATH => (Operation::Alter, "Alter"),
        diagnostics::EVENTS_PATH | diagnostics::HOST_PATH => {
            (Operation::DescribeConfigs, "DescribeConfigs")
        }
        _ => (Operation::Describe, "Describe"),
    };
    if !guard.node.authorize_on_cluster(caller, VIA, operation) {
        let message = format!("this needs the permission {name} on the cluster");
        return match operation {
            Operation::Describe => (StatusCode::FORBIDDEN, message + "\n").into_response(),
            _ => ApiError::forbidden(message).into_response(),
        };
    }
    next.run(request).await
}

pub(crate) fn is_local(address: IpAddr, headers: &HeaderMap) -> bool {
    address.is_loopback() && !PROXY_HEADERS.iter().any(|it| headers.contains_key(*it))
}

fn unauthorized() -> Response {
    let challenge = [(
        header::WWW_AUTHENTICATE,
        "Basic realm=\"Ringmain\", charset=\"UTF-8\"",
    )];
    let text = "log in with a user's password (Basic), an OAuth token (Bearer) or a Kerberos ticket (Negotiate)\n";
    (StatusCode::UNAUTHORIZED, challenge, text).into_response()
}

//! Log-in and authorization for admin HTTP, with the users of a client listener.

use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::secured::Peer;
use super::state::AdminState;
use crate::security::acl::{Caller, Operation};
use crate::security::audit;
use crate::security::listener::ListenerSecurity;
use crate::security::node::NodeSecurity;
use crate::security::sasl::{Login, LoginError, SaslServer};

pub(super) const VIA: &str = "admin HTTP";

/// What [`guard`] needs.
#[derive(Clone)]
pub(super) struct Guard {
    state: AdminState,
    node: Arc<NodeSecurity>,
    listener: Arc<ListenerSecurity>,
    /// Hashing a password takes milliseconds, so guesses may keep one thread busy and no more.
    hashing: Arc<Semaphore>,
}

impl Guard {
    pub fn new(
        state: AdminState,
        node: Arc<NodeSecurity>,
        listener: Arc<ListenerSecurity>,
    ) -> Self {
        let hashing = Arc::new(Semaphore::new(1));
        Self {
            state,
            node,
            listener,
            hashing,
        }
    }

    async fn log_in(
        &self,
        sasl: Arc<SaslServer>,
        authorization: String,
    ) -> Option<Result<Login, LoginError>> {
        let permit = Arc::clone(&self.hashing).acquire_owned().await.ok()?;
        let check = move || {
            let _permit = permit;
            let (scheme, value) = authorization.split_once(' ')?;
            if scheme.eq_ignore_ascii_case("Bearer") {
                return Some(sasl.check_token(value.trim()));
            }
            let encoded = scheme
                .eq_ignore_ascii_case("Basic")
                .then_some(value.trim())?;
            let pair = String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?;
            let (user, password) = pair.split_once(':')?;
            Some(sasl.check_password(user, password))
        };
        tokio::task::spawn_blocking(check).await.ok()?
    }
}

/// Lets a request through if its caller may describe the cluster.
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
    let (loaded, address) = (guard.listener.current(), peer.address.ip().to_canonical());
    let mut principal = peer.principal;
    if let Some(sasl) = loaded.sasl.clone() {
        let authorization = request.headers().get(header::AUTHORIZATION);
        let Some(authorization) = authorization
            .and_then(|it| it.to_str().ok())
            .map(str::to_owned)
        else {
            return unauthorized();
        };
        match guard.log_in(sasl, authorization).await {
            Some(Ok(login)) => principal = login.principal.into(),
            Some(Err(error)) => {
                audit::login_failed(address, VIA, "HTTP", error.user.as_deref(), &error.reason);
                guard.state.count_failed_authentication();
                sleep(loaded.failure_delay).await;
                return unauthorized();
            }
            None => return unauthorized(),
        }
    }
    let caller = Caller {
        principal: &principal,
        address,
    };
    if !guard
        .node
        .authorize_on_cluster(caller, VIA, Operation::Describe)
    {
        return (
            StatusCode::FORBIDDEN,
            "this needs the permission Describe on the cluster\n",
        )
            .into_response();
    }
    next.run(request).await
}

fn unauthorized() -> Response {
    let challenge = [(
        header::WWW_AUTHENTICATE,
        "Basic realm=\"Ringmain\", charset=\"UTF-8\"",
    )];
    let text = "log in with a user's password (Basic) or an OAuth token (Bearer)\n";
    (StatusCode::UNAUTHORIZED, challenge, text).into_response()
}

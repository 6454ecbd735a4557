//! The web console and its `/v1` API, on the admin address of every node.
//!
//! Handlers act as Kafka clients of the cluster with the caller's principal, so the brokers apply ACLs and quotas as
//! they do for any client.
//!
//! Reading order: [`filter`] (Host, Origin, headers), [`access`] (who is calling), [`login`] and [`cookies`],
//! [`session`] (what handlers can do for the caller), [`registry`] (schemas), then the handlers in [`api`] and
//! [`stats`]. [`assets`] serves the page, whose source is in `web`.

mod access;
mod api;
mod assets;
mod cookies;
mod error;
mod extract;
mod filter;
mod login;
mod registry;
mod session;
mod stats;

use std::sync::Arc;

use axum::extract::DefaultBodyLimit;
use axum::http::StatusCode;
use axum::routing::any;
use axum::{Router, middleware};

use crate::admin::{ApiError, known_hosts};
use crate::nodes::Nodes;
use cookies::Logins;
use extract::{Json, Path, Query};
pub use registry::Registry;
use ringmain_config::{BrokerConfig, Endpoint};
use ringmain_security::node::NodeSecurity;
use ringmain_status::AdminState;
use session::{Need, Session};

/// Clones share their state.
#[derive(Clone)]
pub struct Console {
    state: AdminState,
    security: Arc<NodeSecurity>,
    allows_remote: bool,
    /// The host names that the `Host` header may have. IP addresses are always allowed.
    hosts: Arc<[String]>,
    logins: Arc<Logins>,
    nodes: Arc<Nodes>,
    registry: Option<Registry>,
}

/// Returns the routes for a dedicated controller, which has neither client listeners for log-ins nor credentials for
/// brokers.
pub fn routes_without_broker() -> Router {
    const MESSAGE: &str = "This node is a dedicated controller, and serves only /healthz, /readyz, /metrics, /v1/status, /v1/events and /v1/host. \
                           The console and its API are on the admin address of every broker.";
    Router::new()
        .route("/", axum::routing::get(async || MESSAGE))
        .route("/v1/{*path}", any(async || ApiError::not_found(MESSAGE)))
}

impl Console {
    /// `advertised` has the address of each client listener.
    pub fn new(
        state: AdminState,
        security: Arc<NodeSecurity>,
        config: &BrokerConfig,
        advertised: &[Endpoint],
        nodes: Arc<Nodes>,
        registry: Option<Registry>,
    ) -> Self {
        let settings = config.console.clone();
        Self {
            state,
            security,
            allows_remote: settings.allow_remote,
            hosts: known_hosts(config, advertised).into(),
            logins: Arc::default(),
            nodes,
            registry,
        }
    }

    pub fn routes(self) -> Router {
        let no_route = async || ApiError::not_found("the API has no such path; see docs/api.md");
        let no_method = async || {
            let message = "this path does not take that method; see docs/api.md";
            ApiError::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "method_not_allowed",
                message,
            )
        };
        Router::new()
            .merge(assets::routes())
            .merge(login::routes())
            .merge(api::routes())
            .merge(stats::routes())
            .method_not_allowed_fallback(no_method)
            .route("/v1/{*unknown}", any(no_route))
            .route_layer(DefaultBodyLimit::max(filter::BODY_BYTES_MAX))
            .route_layer(middleware::from_fn_with_state(self.clone(), filter::filter))
            .with_state(self)
    }
}

//! `/v1/session`: reports the log-in method, and handles log-in and log-out.

use axum::Router;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, header};
use axum::response::IntoResponse;
use axum::routing::get;
use serde::Serialize;

use super::access::{Admission, Visitor};
use super::{ApiError, Console, Json};
use crate::admin::login::Credentials;
use ringmain_security::sasl::{MAX_TOKEN_BYTES, Mechanism};

#[derive(Serialize)]
struct SessionBody {
    node_id: i32,
    version: &'static str,
    login: &'static str,
    principal: Option<String>,
    restricted: Option<String>,
}

pub(super) fn routes() -> Router<Console> {
    // Unauthenticated callers can send this body, so it has a lower limit.
    let limit = DefaultBodyLimit::max(2 * MAX_TOKEN_BYTES);
    let methods = get(show).post(log_in).delete(log_out).layer(limit);
    Router::new().route("/v1/session", methods)
}

async fn show(
    State(console): State<Console>,
    visitor: Visitor,
    headers: HeaderMap,
) -> Result<Json<SessionBody>, ApiError> {
    let principal = visitor.principal(&console, &headers).await?;
    Ok(body(&console, &visitor, principal.as_deref()))
}

async fn log_in(
    State(console): State<Console>,
    visitor: Visitor,
    headers: HeaderMap,
    Json(credentials): Json<Credentials>,
) -> Result<impl IntoResponse, ApiError> {
    let Admission::LogIn(listener) = &visitor.admission else {
        let needless = || ApiError::bad_request("this node needs no password or token from you");
        return Err(visitor.restriction(false).unwrap_or_else(needless));
    };
    let basis = match &credentials {
        Credentials::Password { user, .. } => console.basis(listener, Some(user)),
        Credentials::Token { .. } | Credentials::Ticket(_) => console.basis(listener, None),
    };
    let login = visitor.log_in(&console, listener, credentials).await?;
    console.forget(&headers);
    let cookie = [(header::SET_COOKIE, console.remember(&login, basis))];
    Ok((cookie, body(&console, &visitor, Some(&login.principal))))
}

async fn log_out(
    State(console): State<Console>,
    visitor: Visitor,
    headers: HeaderMap,
) -> impl IntoResponse {
    let cookie = [(header::SET_COOKIE, console.forget(&headers))];
    let principal = match &visitor.admission {
        Admission::Certified(principal) => Some(&**principal),
        _ => None,
    };
    (cookie, body(&console, &visitor, principal))
}

fn body(console: &Console, visitor: &Visitor, principal: Option<&str>) -> Json<SessionBody> {
    let login = match &visitor.admission {
        Admission::Certified(_) => "certificate",
        Admission::LogIn(listener) => {
            let sasl = listener.current().sasl.clone();
            match &sasl.map(|it| it.mechanisms()).unwrap_or_default()[..] {
                [Mechanism::Gssapi] => "kerberos",
                [Mechanism::OAuthBearer]
                | [Mechanism::OAuthBearer, Mechanism::Gssapi]
                | [Mechanism::Gssapi, Mechanism::OAuthBearer] => "token",
                all if all.contains(&Mechanism::OAuthBearer) => "password_or_token",
                _ => "password",
            }
        }
        Admission::Open | Admission::DescribeOnly(_) | Admission::Refused(_) => "none",
    };
    let restriction = visitor.restriction(principal.is_some());
    Json(SessionBody {
        node_id: console.nodes.own_id().0,
        version: env!("CARGO_PKG_VERSION"),
        login,
        principal: principal.map(str::to_owned),
        restricted: restriction.map(|it| it.message),
    })
}

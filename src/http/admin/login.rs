//! Checks an HTTP caller's password, token or ticket against the users of a client listener.

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::{ApiError, Negotiation};
use ringmain_io::tasks::spawn_blocking;
use ringmain_security::audit;
use ringmain_security::listener::ListenerSecurity;
use ringmain_security::node::NodeSecurity;
use ringmain_security::sasl::Login;
use ringmain_status::AdminState;

pub(crate) const VIA: &str = "admin HTTP";
/// The console's page sends this header with each request.
pub(crate) const PAGE_HEADER: &str = "x-ringmain-page";

/// Hashing a password takes milliseconds, so password guessing is limited to one thread.
static HASHING: Semaphore = Semaphore::const_new(1);

#[derive(Deserialize)]
#[serde(untagged, expecting = "send `user` and `password`, or `token`")]
pub(crate) enum Credentials {
    Password {
        user: String,
        password: String,
    },
    Token {
        token: String,
    },
    /// A Kerberos ticket.
    #[serde(skip)]
    Ticket(Vec<u8>),
}

impl Credentials {
    /// From `Authorization: Basic`, `Bearer` or `Negotiate`.
    pub fn of_headers(headers: &HeaderMap) -> Option<Self> {
        let authorization = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
        let (scheme, value) = authorization.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("Bearer") {
            let token = value.trim().to_owned();
            return Some(Self::Token { token });
        }
        if scheme.eq_ignore_ascii_case("Negotiate") {
            return STANDARD.decode(value.trim()).ok().map(Self::Ticket);
        }
        let encoded = scheme
            .eq_ignore_ascii_case("Basic")
            .then_some(value.trim())?;
        let pair = String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?;
        let (user, password) = pair.split_once(':')?;
        Some(Self::Password {
            user: user.to_owned(),
            password: password.to_owned(),
        })
    }
}

/// Returns the listener whose users can log in to admin HTTP.
pub(crate) fn listener(node: &NodeSecurity) -> Option<&Arc<ListenerSecurity>> {
    let named = node.admin().filter(|it| it.protocol().has_sasl());
    named.or_else(|| node.sasl_listener())
}

/// Accepts credentials over an unencrypted network only if the operator has configured a listener that does so too.
pub(crate) fn is_accepted(node: &NodeSecurity, is_local: bool) -> bool {
    let protocol = node.admin().map(|it| it.protocol());
    is_local || protocol.is_some_and(|it| it.has_tls() || it.has_sasl())
}

pub(crate) fn required() -> ApiError {
    ApiError::new(
        StatusCode::UNAUTHORIZED,
        "login_required",
        "log in with a user's password (Basic), an OAuth token (Bearer) or a Kerberos ticket (Negotiate)",
    )
}

/// A failed log-in is audited, counted and delayed.
pub(crate) async fn log_in(
    state: &AdminState,
    listener: &ListenerSecurity,
    via: &str,
    address: IpAddr,
    credentials: Credentials,
    negotiation: &Negotiation,
) -> Option<Login> {
    let loaded = listener.current();
    let sasl = loaded.sasl.clone()?;
    let permit = HASHING.acquire().await.ok()?;
    let negotiation = negotiation.clone();
    let checked = spawn_blocking(move || {
        let _permit = permit;
        match &credentials {
            Credentials::Password { user, password } => sasl.check_password(user, password),
            Credentials::Token { token } => sasl.check_token(token),
            Credentials::Ticket(token) => sasl.check_ticket(token).map(|(login, reply)| {
                negotiation.reply(reply);
                login
            }),
        }
    });
    match checked.await.ok()? {
        Ok(login) => Some(login),
        Err(error) => {
            audit::login_failed(address, via, "HTTP", error.user.as_deref(), &error.reason);
            state.count_failed_authentication();
            sleep(loaded.failure_delay).await;
            None
        }
    }
}

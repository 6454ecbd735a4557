//! The server's side of HTTP Negotiate (RFC 4559): its challenge in a 401, and its token after a log-in.

use std::sync::{Arc, OnceLock};

use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::login::PAGE_HEADER;
use ringmain_security::listener::ListenerSecurity;
use ringmain_security::sasl::Mechanism;

/// Per-request state that passes the server's token from the log-in to the response.
#[derive(Clone, Default)]
pub(crate) struct Negotiation(Arc<OnceLock<Vec<u8>>>);

impl Negotiation {
    pub fn of(head: &Parts) -> Self {
        head.extensions.get().cloned().unwrap_or_default()
    }

    pub(super) fn reply(&self, token: Vec<u8>) {
        if !token.is_empty() {
            self.0.get_or_init(|| token);
        }
    }
}

/// A layer for a server whose callers log in as users of `listener`.
pub(crate) async fn negotiate(
    State(listener): State<Option<Arc<ListenerSecurity>>>,
    mut request: Request,
    next: Next,
) -> Response {
    // A browser could answer the challenge with a dialog of its own.
    let is_from_page = request.headers().contains_key(PAGE_HEADER);
    let negotiation = Negotiation::default();
    request.extensions_mut().insert(negotiation.clone());
    let mut response = next.run(request).await;
    let has_kerberos = || {
        let sasl = listener.and_then(|it| it.current().sasl.clone());
        sasl.is_some_and(|it| it.mechanisms().contains(&Mechanism::Gssapi))
    };
    let value = match negotiation.0.get() {
        Some(token) => format!("Negotiate {}", STANDARD.encode(token)),
        None if response.status() == StatusCode::UNAUTHORIZED
            && !is_from_page
            && has_kerberos() =>
        {
            "Negotiate".to_owned()
        }
        None => return response,
    };
    if let Ok(value) = HeaderValue::try_from(value) {
        response
            .headers_mut()
            .append(header::WWW_AUTHENTICATE, value);
    }
    response
}

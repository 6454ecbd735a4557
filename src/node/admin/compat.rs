//! Released items that the broker no longer uses.

use axum::Router;

use super::{AdminState, serve_with};

/// [`serve_until`](super::serve_until) the runtime ends. A failure is logged: the broker works on without it.
#[deprecated(note = "use `serve_until`")]
pub async fn serve(listener: std::net::TcpListener, state: AdminState) {
    serve_with(listener, state, Router::new()).await;
}

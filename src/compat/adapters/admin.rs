//! Released items of `admin` that the broker no longer uses.

use ringmain_node::admin::serve_with;
use ringmain_services::admin::AdminState;

/// [`serve_until`](crate::admin::serve_until) the runtime ends. A failure is logged: the broker works on without it.
#[deprecated(note = "use `serve_until`")]
pub async fn serve(listener: std::net::TcpListener, state: AdminState) {
    serve_with(listener, state, Default::default()).await;
}

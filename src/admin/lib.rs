//! The entry points of Kafka's admin requests.
//!
//! Their handlers are `async` functions of `engine`, and such code is compiled by the crate that awaits it. Here they get
//! a lower optimisation level than the data path, which saves much of the release build's time and memory.

use bytes::Bytes;
use futures_lite::future::block_on;

use ringmain_cluster::ControlHandle;
use ringmain_engine::broker::admin::ControllerNode;
use ringmain_engine::broker::admin::controller_listener::ControllerRequest;
use ringmain_engine::broker::{AdminRequest, AdminResponse};

/// Serves a request of a client listener, on its shard.
#[inline(never)] // So that the handlers are compiled here, and not by the caller.
pub fn serve_on_shard(request: AdminRequest<'_>) -> AdminResponse<'_> {
    Box::pin(request.serve())
}

/// Blocks until the response is ready. An error is the reason to close the connection.
#[inline(never)]
pub fn serve_on_controller_listener(
    request: &ControllerRequest,
    control: ControlHandle,
    node: ControllerNode,
) -> Result<Bytes, String> {
    block_on(request.respond(control, node))
}

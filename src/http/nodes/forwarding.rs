//! Forwards a schema registry request to another node's registry.

use std::time::Duration;

use super::{Nodes, handshake};
use ringmain_base::NodeId;
use ringmain_engine::net::console_link::Purpose;
use ringmain_registry::service::ForwardError;

/// The response timeout for a live node, which bounds its own retries.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(20);

impl Nodes {
    pub(crate) fn forward(&self, node: NodeId, request: &str) -> Result<String, ForwardError> {
        let mut stream = match self
            .registry_streams
            .take(&node)
            .filter(|it| !it.has_input())
        {
            Some(stream) => stream,
            None => self
                .connect(node, Purpose::Registry)
                .map_err(ForwardError::NotSent)?,
        };
        let failed = |error| ForwardError::NoResponse(self.failed(node, &error));
        handshake::send(&mut stream, &request).map_err(failed)?;
        self.await_response(node, &stream, RESPONSE_TIME_MAX)
            .map_err(ForwardError::NoResponse)?;
        let response: Result<String, String> = handshake::receive(&mut stream).map_err(failed)?;
        self.registry_streams.put(node, stream);
        response
            .map_err(|it| ForwardError::NotSent(format!("node {node} cannot be asked: {it:.500}")))
    }
}

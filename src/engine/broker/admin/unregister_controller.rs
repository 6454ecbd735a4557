//! UnregisterController. It has no `ApiKey`, and so no `Rule`: it does its own authorization and auditing.

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;

use super::AdminAccess;
use crate::broker::context::RequestContext;
use crate::broker::errors::{ResponseError, controller_code};
use ringmain_base::NodeId;
use ringmain_cluster::quorum::QuorumRequest;
use ringmain_cluster::{ControllerError, ControllerErrorKind};
use ringmain_protocol::frame::RequestHeader;
use ringmain_protocol::unregister_controller::{
    CONTROLLER_ID_NOT_REGISTERED, NAME, VERSION, decode_request, encode_response,
};
use ringmain_security::acl::{CLUSTER, Operation::Alter, ResourceType::Cluster};
use ringmain_security::audit;

pub(crate) use ringmain_protocol::unregister_controller::API_KEY;

/// The API key that stands in for it in the request's context.
pub(crate) const SIMILAR_API: ApiKey = ApiKey::UnregisterBroker;

/// An error is the reason to close the connection.
pub(crate) async fn handle(
    broker: &AdminAccess,
    context: &RequestContext,
    header: &RequestHeader,
    frame: &[u8],
) -> Result<Bytes, String> {
    if header.api_version != VERSION {
        let version = header.api_version;
        return Err(format!(
            "version {version} of {NAME} is not served: {VERSION} is"
        ));
    }
    let node = decode_request(frame.get(header.body_start..).unwrap_or_default())
        .map(NodeId)
        .map_err(|error| format!("a malformed {NAME} request: {error}"))?;
    if !context.allows(Alter, Cluster, CLUSTER) {
        audit::denied(context.caller(), NAME, Alter, Cluster, CLUSTER);
        let code = ResponseError::ClusterAuthorizationFailed.code();
        return Ok(encode_response(
            header,
            code,
            Some("Cluster authorization failed."),
        ));
    }
    let Err(error) = unregister(broker, node).await else {
        audit::changed(
            context.caller(),
            NAME,
            format_args!("unregistered controller {node}"),
        );
        return Ok(encode_response(header, 0, None));
    };
    let code = match error.kind {
        ControllerErrorKind::BrokerIdNotRegistered => CONTROLLER_ID_NOT_REGISTERED,
        // A Kafka broker returns this code when it cannot forward a request.
        ControllerErrorKind::NotController => ResponseError::RequestTimedOut.code(),
        _ => controller_code(&error).code(),
    };
    Ok(encode_response(header, code, Some(&error.message)))
}

async fn unregister(broker: &AdminAccess, node: NodeId) -> Result<(), ControllerError> {
    if broker
        .control
        .call_quorum(QuorumRequest::Describe)
        .await?
        .leader
        == node
    {
        return Err(ControllerErrorKind::InvalidRequest
            .with("Controller cannot unregister itself while it is active."));
    }
    broker.control.unregister_controller(node).await
}

//! Passes the requests of `ringmain link` to the node's cluster links, and prevents clients from changing mirrors.

use std::net::IpAddr;

use bytes::Bytes;

use crate::broker::Broker;
use crate::broker::errors::ResponseError;
use crate::net::{ConnectionContext, Frame};
use ringmain_base::TopicId;
use ringmain_base::limits::LINK_REQUEST_BYTES_MAX;
use ringmain_cluster::MetadataImage;
use ringmain_cluster::links::Phase;
use ringmain_io::ring::across_threads;
use ringmain_protocol::frame::{RequestHeader, ResponseFrame};
use ringmain_protocol::link::{LINK_API_VERSION, LinkError};
use ringmain_security::acl::{CLUSTER, Caller, Operation, ResourceType};
use ringmain_security::audit;

/// The request's name in the audit log.
pub const LINK_API_NAME: &str = "Link";

/// A request from a caller that may at least describe links.
pub struct LinkCall {
    pub body: Vec<u8>,
    pub principal: String,
    pub address: IpAddr,
    pub may_alter: bool,
    /// Has capacity for the single response body.
    pub reply: flume::Sender<Vec<u8>>,
}

pub(crate) async fn handle(
    broker: &Broker,
    connection: &ConnectionContext,
    header: &RequestHeader,
    frame: Frame,
) -> Bytes {
    let body = frame.bytes.get(header.body_start..).unwrap_or_default();
    let sent = send(broker, connection, header.api_version, body);
    drop(frame);
    let body = match sent {
        Ok(reply) => across_threads(reply.recv_async()).await.map_err(|_| busy()),
        Err(error) => Err(error),
    };
    let mut response = ResponseFrame::start(header);
    (response.buffer).extend_from_slice(&body.unwrap_or_else(LinkError::into_body));
    response.finish()
}

fn send(
    broker: &Broker,
    connection: &ConnectionContext,
    version: i16,
    body: &[u8],
) -> Result<flume::Receiver<Vec<u8>>, LinkError> {
    let caller = Caller {
        principal: &connection.principal,
        address: connection.peer.ip(),
    };
    let rules = broker.rules();
    let may = |operation| {
        (rules.as_ref())
            .is_none_or(|it| it.allows(caller, operation, ResourceType::Cluster, CLUSTER))
    };
    let may_alter = may(Operation::Alter);
    if !may_alter && !may(Operation::DescribeConfigs) {
        let operation = Operation::DescribeConfigs;
        audit::denied(
            caller,
            LINK_API_NAME,
            operation,
            ResourceType::Cluster,
            CLUSTER,
        );
        let message =
            "links need DescribeConfigs on the cluster for their status, and Alter for all else";
        return Err(LinkError::new(
            ResponseError::ClusterAuthorizationFailed,
            message,
        ));
    }
    if version != LINK_API_VERSION {
        let message = "this node does not know the request; use the command of its release";
        return Err(LinkError::new(ResponseError::UnsupportedVersion, message));
    }
    if body.len() > LINK_REQUEST_BYTES_MAX {
        let message = format!(
            "the request has more than {LINK_REQUEST_BYTES_MAX} bytes; use smaller key and trust stores"
        );
        return Err(LinkError::new(ResponseError::InvalidRequest, message));
    }
    let (reply, response) = flume::bounded(1);
    let call = LinkCall {
        body: body.to_vec(),
        principal: caller.principal.to_owned(),
        address: caller.address,
        may_alter,
        reply,
    };
    broker.link_calls.try_send(call).map_err(|_| busy())?;
    Ok(response)
}

fn busy() -> LinkError {
    let message = "the node is stopping, or has too many requests about links; try again";
    LinkError::new(ResponseError::RequestTimedOut, message)
}

/// Returns the reason if producers are refused with a non-retriable error. During promotion, the partition returns a
/// retriable error instead.
pub(crate) fn produce_refusal(image: &MetadataImage, topic: TopicId) -> Option<String> {
    let mirror = image.links().mirror(topic)?;
    let link = mirror
        .link
        .as_deref()
        .filter(|_| matches!(mirror.phase, Phase::Fenced | Phase::Copying))?;
    Some(format!(
        "the topic is a read-only mirror until `ringmain link promote {link}`"
    ))
}

pub(crate) fn is_mirror(image: &MetadataImage, topic: &str) -> bool {
    (image.topic(topic)).is_some_and(|it| image.links().unpromoted(it.id).is_some())
}

/// A fenced topic still accepts them, because its open transactions must end.
pub(crate) fn refuses_markers(image: &MetadataImage, topic: &str) -> bool {
    let mirror = (image.topic(topic)).and_then(|it| image.links().unpromoted(it.id));
    mirror.is_some_and(|it| it.phase != Phase::Fenced)
}

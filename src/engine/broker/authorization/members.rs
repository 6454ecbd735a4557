//! Group membership, in the classic and consumer protocols.

use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, SyncGroupRequest, SyncGroupResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::{Call, GROUP_DENIED, Rule, TOPIC_DENIED, message};
use crate::broker::context::RequestContext;
use crate::broker::errors::ResponseError;
use crate::broker::groups::{consumers, members};
use ringmain_security::acl::Operation::{Describe, Read};
use ringmain_security::acl::ResourceType::{Group, Topic};

pub(crate) fn refuse_join(
    context: &RequestContext,
    version: i16,
    request: &JoinGroupRequest,
) -> Option<JoinGroupResponse> {
    let error = context.require(Read, Group, &request.group_id).err()?;
    Some(
        JoinGroupResponse::default()
            .with_error_code(error.code())
            .with_generation_id(-1)
            .with_protocol_name((version < 7).then(StrBytes::default)),
    )
}

pub(crate) fn refuse_sync(
    context: &RequestContext,
    version: i16,
    request: &SyncGroupRequest,
) -> Option<SyncGroupResponse> {
    let denial = context.require(Read, Group, &request.group_id).err()?;
    let is_incomplete = request.protocol_type.is_none() || request.protocol_name.is_none();
    let error = match version >= 5 && is_incomplete {
        true => ResponseError::InconsistentGroupProtocol,
        false => denial,
    };
    Some(SyncGroupResponse::default().with_error_code(error.code()))
}

impl Rule for HeartbeatRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        if !call.context.authorize(Read, Group, &self.group_id) {
            return Self::Response::default().with_error_code(GROUP_DENIED.code());
        }
        members::heartbeat(call.broker, self).await
    }
}

impl Rule for LeaveGroupRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        if !call.context.authorize(Read, Group, &self.group_id) {
            return Self::Response::default().with_error_code(GROUP_DENIED.code());
        }
        members::leave_group(call.broker, call.version(), self).await
    }
}

/// Topics that match a pattern are checked by the coordinator, whenever it assigns them.
impl Rule for ConsumerGroupHeartbeatRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let (broker, context) = (call.broker, call.context);
        let mut topics = self.subscribed_topic_names.iter().flatten();
        let error = if !consumers::is_served(broker) {
            return consumers::heartbeat_not_served();
        } else if !context.authorize(Read, Group, &self.group_id) {
            GROUP_DENIED
        } else if !topics.all(|topic| context.authorize(Describe, Topic, topic)) {
            TOPIC_DENIED
        } else {
            return consumers::consumer_group_heartbeat(broker, call.connection, call.header, self)
                .await;
        };
        Self::Response::default()
            .with_error_code(error.code())
            .with_error_message(message(error))
    }
}

//! JoinGroup, SyncGroup, Heartbeat and LeaveGroup: the classic group protocol.

use bytes::Bytes;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::broker::Broker;
use crate::broker::errors::{ResponseError, group_code, text};
use crate::net::ConnectionContext;
use ringmain_coordinator::messages::{
    JoinRequest, Joined, LeavingMember, Membership, Protocol, SyncRequest,
};
use ringmain_coordinator::{GroupError, Reply, Request, Text};
use ringmain_protocol::frame::RequestHeader;

/// Copies the name, so that it does not keep the request's frame in memory.
pub(crate) fn owned(name: &StrBytes) -> Text {
    Text::from(name.as_str())
}

fn owned_bytes(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

pub(crate) fn nullable(name: Option<&Text>) -> Option<StrBytes> {
    name.map(|name| text(name))
}

/// Formats the address as Java prints one without a host name.
pub(crate) fn client_host(context: &ConnectionContext) -> Text {
    format!("/{}", context.peer.ip()).into()
}

/// Converts a JoinGroup request to the coordinator's type.
pub(crate) fn join_request(
    context: &ConnectionContext,
    header: &RequestHeader,
    request: &JoinGroupRequest,
) -> Request {
    let version = header.api_version;
    let protocols = request.protocols.iter().map(|protocol| Protocol {
        name: owned(&protocol.name),
        metadata: owned_bytes(&protocol.metadata),
    });
    Request::Join(JoinRequest {
        group: owned(&request.group_id),
        member: owned(&request.member_id),
        instance: request.group_instance_id.as_ref().map(owned),
        client_id: header.client_id.as_deref().unwrap_or_default().into(),
        client_host: client_host(context),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: match version {
            0 => request.session_timeout_ms,
            _ => request.rebalance_timeout_ms,
        },
        protocol_type: owned(&request.protocol_type),
        protocols: protocols.collect(),
        new_id: Uuid::new_v4(),
        needs_known_id: version >= 4,
        can_skip_assignment: version >= 9,
    })
}

/// Resolves when the request has been sent to the coordinator. The returned future resolves with the response.
pub(crate) async fn join_group(
    broker: &Broker,
    version: i16,
    request: Request,
) -> impl Future<Output = JoinGroupResponse> + use<> {
    let reply = broker.shard().coordinators().coordinate(request).await;
    async move { join_response(version, reply.await) }
}

fn join_response(version: i16, reply: Reply) -> JoinGroupResponse {
    let response = match reply {
        Reply::Join(Ok(joined)) => joined_response(joined),
        Reply::Join(Err(refusal)) => JoinGroupResponse::default()
            .with_error_code(group_code(refusal.error).code())
            .with_generation_id(-1)
            .with_member_id(text(&refusal.member)),
        _ => JoinGroupResponse::default()
            .with_error_code(ResponseError::UnknownServerError.code())
            .with_generation_id(-1),
    };
    // From version 7, an absent name is null instead of empty.
    let protocol_name = response.protocol_name.clone();
    let protocol_name = protocol_name.filter(|name| version < 7 || !name.is_empty());
    response.with_protocol_name(match version {
        ..7 => Some(protocol_name.unwrap_or_default()),
        _ => protocol_name,
    })
}

fn joined_response(joined: Joined) -> JoinGroupResponse {
    let members = joined.members.into_iter().map(|member| {
        JoinGroupResponseMember::default()
            .with_member_id(text(&member.member))
            .with_group_instance_id(nullable(member.instance.as_ref()))
            .with_metadata(member.metadata)
    });
    JoinGroupResponse::default()
        .with_generation_id(joined.generation)
        .with_protocol_type(nullable(joined.protocol_type.as_ref()))
        .with_protocol_name(nullable(joined.protocol.as_ref()))
        .with_leader(text(&joined.leader))
        .with_skip_assignment(joined.skip_assignment)
        .with_member_id(text(&joined.member))
        .with_members(members.collect())
}

pub(crate) fn sync_request(request: &SyncGroupRequest) -> Request {
    let assignments = request.assignments.iter();
    let assignments = assignments.map(|it| (owned(&it.member_id), owned_bytes(&it.assignment)));
    Request::Sync(SyncRequest {
        membership: Membership {
            group: owned(&request.group_id),
            generation: request.generation_id,
            member: owned(&request.member_id),
            instance: request.group_instance_id.as_ref().map(owned),
        },
        protocol_type: request.protocol_type.as_ref().map(owned),
        protocol: request.protocol_name.as_ref().map(owned),
        assignments: assignments.collect(),
    })
}

/// Resolves when the request has been sent to the coordinator. The returned future resolves with the response.
pub(crate) async fn sync_group(
    broker: &Broker,
    version: i16,
    request: Request,
) -> impl Future<Output = SyncGroupResponse> + use<> {
    let is_incomplete = |request: &Request| matches!(request, Request::Sync(sync) if sync.protocol_type.is_none() || sync.protocol.is_none());
    // The names are mandatory from version 5 on.
    let reply = match version >= 5 && is_incomplete(&request) {
        true => None,
        false => Some(broker.shard().coordinators().coordinate(request).await),
    };
    async move {
        match reply {
            Some(reply) => sync_response(reply.await),
            None => sync_response(Reply::Sync(Err(GroupError::InconsistentProtocol))),
        }
    }
}

fn sync_response(reply: Reply) -> SyncGroupResponse {
    let outcome = match reply {
        Reply::Sync(outcome) => outcome.map_err(group_code),
        _ => Err(ResponseError::UnknownServerError),
    };
    match outcome {
        Ok(assigned) => SyncGroupResponse::default()
            .with_protocol_type(nullable(assigned.protocol_type.as_ref()))
            .with_protocol_name(nullable(assigned.protocol.as_ref()))
            .with_assignment(assigned.assignment),
        Err(error) => SyncGroupResponse::default().with_error_code(error.code()),
    }
}

pub(crate) async fn heartbeat(broker: &Broker, request: HeartbeatRequest) -> HeartbeatResponse {
    let request = Request::Heartbeat(Membership {
        group: owned(&request.group_id),
        generation: request.generation_id,
        member: owned(&request.member_id),
        instance: request.group_instance_id.as_ref().map(owned),
    });
    let code = match broker
        .shard()
        .coordinators()
        .coordinate(request)
        .await
        .await
    {
        Reply::Heartbeat(Ok(())) => 0,
        Reply::Heartbeat(Err(error)) => group_code(error).code(),
        _ => ResponseError::UnknownServerError.code(),
    };
    HeartbeatResponse::default().with_error_code(code)
}

pub(crate) async fn leave_group(
    broker: &Broker,
    version: i16,
    request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    let members: Vec<LeavingMember> = if version >= 3 {
        let named = request.members.iter().map(|member| LeavingMember {
            member: owned(&member.member_id),
            instance: member.group_instance_id.as_ref().map(owned),
        });
        named.collect()
    } else {
        vec![LeavingMember {
            member: owned(&request.member_id),
            instance: None,
        }]
    };
    let leaving = Request::Leave {
        group: owned(&request.group_id),
        members: members.clone(),
    };
    let answers = match broker
        .shard()
        .coordinators()
        .coordinate(leaving)
        .await
        .await
    {
        Reply::Leave(Ok(answers)) => answers,
        Reply::Leave(Err(error)) => {
            return LeaveGroupResponse::default().with_error_code(group_code(error).code());
        }
        _ => {
            let error = ResponseError::UnknownServerError;
            return LeaveGroupResponse::default().with_error_code(error.code());
        }
    };
    let code =
        |answer: &Result<(), GroupError>| answer.map_or_else(|it| group_code(it).code(), |()| 0);
    if version < 3 {
        // These versions have a single member, whose error is the top-level error.
        let error_code = answers.first().map_or(0, code);
        return LeaveGroupResponse::default().with_error_code(error_code);
    }
    let members = members.iter().zip(&answers).map(|(member, answer)| {
        MemberResponse::default()
            .with_member_id(text(&member.member))
            .with_group_instance_id(nullable(member.instance.as_ref()))
            .with_error_code(code(answer))
    });
    LeaveGroupResponse::default().with_members(members.collect())
}

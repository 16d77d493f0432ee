//! JoinGroup: adds a member to the group's next generation.

use bytes::Bytes;

use ottla_coordinator_runtime::groups::{GroupError, JoinGroup, JoinRequest, Joined, Protocol};
use ottla_monitor::MemberEvent;
use ottla_wire::{
    ErrorCode, StrBytes,
    messages::{JoinGroupRequest, JoinGroupResponse, join_group_response::JoinGroupResponseMember},
};

use super::{denied::Deny, non_empty};
use crate::{context::RequestContext, translate::error_code};

pub(super) async fn handle(cx: &RequestContext, request: JoinGroupRequest) -> JoinGroupResponse {
    let version = cx.version();
    let member_id = request.member_id.clone();
    let protocols = request.protocols.iter().map(|protocol| Protocol {
        name: protocol.name.to_string(),
        // Copy the metadata so that the group does not keep the request buffer alive.
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    });
    let join = JoinRequest {
        group_id: request.group_id.to_string(),
        member_id: non_empty(&request.member_id),
        group_instance_id: request.group_instance_id.as_deref().map(str::to_owned),
        client_id: cx.client_id().to_owned(),
        client_host: cx.client_host(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: (version >= 1).then_some(request.rebalance_timeout_ms),
        protocol_type: request.protocol_type.to_string(),
        protocols: protocols.collect(),
        member_id_required: version >= 4,
        skip_assignment_supported: version >= 9,
    };
    cx.record_group(&request.group_id);
    let timeout_ms = join.rebalance_timeout_ms.unwrap_or(0);
    match cx
        .groups()
        .call_as(&cx.peer.tenant, JoinGroup::new(join))
        .await
    {
        Ok(joined) => {
            let event = MemberEvent::Joined {
                instance_id: request.group_instance_id.as_deref(),
                rebalance_timeout_ms: timeout_ms.try_into().unwrap_or(0),
                is_classic: true,
            };
            cx.record_member(&request.group_id, &joined.member_id, event);
            accepted(version, joined)
        }
        Err(error) => rejected(version, member_id, &error),
    }
}

fn accepted(version: i16, joined: Joined) -> JoinGroupResponse {
    let members = joined.members.into_iter().map(|member| {
        let instance = member.group_instance_id.filter(|_| version >= 5);
        JoinGroupResponseMember::default()
            .with_member_id(member.member_id.into())
            .with_group_instance_id(instance.map(Into::into))
            .with_metadata(member.metadata)
    });
    let response = JoinGroupResponse::default()
        .with_generation_id(joined.generation.0)
        .with_protocol_name(Some(joined.protocol.into()))
        .with_leader(joined.leader.into())
        .with_member_id(joined.member_id.into())
        .with_members(members.collect());
    let response = if version >= 7 {
        response.with_protocol_type(Some(joined.protocol_type.into()))
    } else {
        response
    };
    if version >= 9 {
        response.with_skip_assignment(joined.skip_assignment)
    } else {
        response
    }
}

fn rejected(version: i16, member_id: StrBytes, error: &GroupError) -> JoinGroupResponse {
    let member_id = match error {
        GroupError::MemberIdRequired { member_id } => member_id.clone().into(),
        _ => member_id,
    };
    failed(version, member_id, error_code::group(error))
}

fn failed(version: i16, member_id: StrBytes, code: ErrorCode) -> JoinGroupResponse {
    JoinGroupResponse::default()
        .with_error_code(code.code())
        .with_generation_id(-1)
        // The protocol name is nullable only from JoinGroup v7.
        .with_protocol_name((version < 7).then(StrBytes::new))
        .with_member_id(member_id)
}

impl Deny for JoinGroupRequest {
    fn deny(self, version: i16, code: ErrorCode) -> JoinGroupResponse {
        failed(version, StrBytes::new(), code)
    }
}

//! LeaveGroup: removes members from a group.

use ottla_coordinator_runtime::groups::{LeaveRequest, LeavingMember};
use ottla_monitor::MemberEvent;
use ottla_wire::{
    ErrorCode,
    messages::{
        LeaveGroupRequest, LeaveGroupResponse, leave_group_request::MemberIdentity,
        leave_group_response::MemberResponse,
    },
};

use super::non_empty;
use crate::{context::RequestContext, translate::error_code};

pub(super) async fn handle(cx: &RequestContext, request: LeaveGroupRequest) -> LeaveGroupResponse {
    let members = if cx.version() >= 3 {
        request.members
    } else {
        vec![MemberIdentity::default().with_member_id(request.member_id)]
    };
    let leave = LeaveRequest {
        group_id: request.group_id.to_string(),
        members: members.iter().map(leaving).collect(),
    };
    let response = LeaveGroupResponse::default();
    let results = match cx.groups().call(leave).await {
        Ok(results) => results,
        Err(error) => return response.with_error_code(error_code::group(&error).code()),
    };
    // Only an admin client removes several members at once.
    if let [member] = &members[..] {
        let is_poll_timeout = member
            .reason
            .as_deref()
            .is_some_and(|reason| reason.contains("poll timeout"));
        let event = MemberEvent::Left { is_poll_timeout };
        cx.record_member(&request.group_id, &member.member_id, event);
    }
    let mut codes = results
        .into_iter()
        .map(|result| result.map_or_else(|error| error_code::group(&error), |()| ErrorCode::None));
    if cx.version() < 3 {
        let code = codes.next().unwrap_or(ErrorCode::UnknownMemberId);
        return response.with_error_code(code.code());
    }
    let rows = members.into_iter().zip(codes).map(|(member, code)| {
        MemberResponse::default()
            .with_member_id(member.member_id)
            .with_group_instance_id(member.group_instance_id)
            .with_error_code(code.code())
    });
    response.with_members(rows.collect())
}

fn leaving(member: &MemberIdentity) -> LeavingMember {
    LeavingMember {
        member_id: non_empty(&member.member_id),
        group_instance_id: member.group_instance_id.as_ref().map(ToString::to_string),
    }
}

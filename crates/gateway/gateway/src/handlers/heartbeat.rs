//! Heartbeat: keeps a group member's session alive.

use ottla_coordinator_runtime::groups::{GenerationId, HeartbeatRequest as GroupHeartbeat};
use ottla_monitor::MemberEvent;
use ottla_wire::{
    ErrorCode,
    messages::{HeartbeatRequest, HeartbeatResponse},
};

use crate::{context::RequestContext, translate::error_code};

pub(super) async fn handle(cx: &RequestContext, request: HeartbeatRequest) -> HeartbeatResponse {
    let heartbeat = GroupHeartbeat {
        group_id: request.group_id.to_string(),
        generation: (request.generation_id >= 0).then_some(GenerationId(request.generation_id)),
        member_id: request.member_id.to_string(),
        group_instance_id: request.group_instance_id.map(|id| id.to_string()),
    };
    let result = cx.groups().call(heartbeat).await;
    let event = MemberEvent::Heartbeat(result.as_ref().err());
    cx.record_member(&request.group_id, &request.member_id, event);
    let code = result.map_or_else(|error| error_code::group(&error), |()| ErrorCode::None);
    HeartbeatResponse::default().with_error_code(code.code())
}

//! SyncGroup: accepts the group leader's assignments and returns each member's own assignment.

use bytes::Bytes;

use ottla_coordinator_runtime::groups::{GenerationId, GroupError, SyncRequest};
use ottla_wire::messages::{SyncGroupRequest, SyncGroupResponse};

use crate::{context::RequestContext, translate::error_code};

pub(super) async fn handle(cx: &RequestContext, request: SyncGroupRequest) -> SyncGroupResponse {
    let names_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    if cx.version() >= 5 && !names_protocol {
        let code = error_code::group(&GroupError::InconsistentGroupProtocol);
        return SyncGroupResponse::default().with_error_code(code.code());
    }
    let assignments = request.assignments.iter().map(|assignment| {
        // Copy the assignment so that the group does not keep the request buffer alive.
        let bytes = Bytes::copy_from_slice(&assignment.assignment);
        (assignment.member_id.to_string(), bytes)
    });
    let sync = SyncRequest {
        group_id: request.group_id.to_string(),
        generation: (request.generation_id >= 0).then_some(GenerationId(request.generation_id)),
        member_id: request.member_id.to_string(),
        group_instance_id: request.group_instance_id.map(|id| id.to_string()),
        protocol_type: request.protocol_type.map(|text| text.to_string()),
        protocol: request.protocol_name.map(|text| text.to_string()),
        assignments: assignments.collect(),
    };
    let response = SyncGroupResponse::default();
    match cx.groups().call_as(&cx.peer.tenant, sync).await {
        Ok(synced) => {
            let response = response.with_assignment(synced.assignment);
            if cx.version() >= 5 {
                response
                    .with_protocol_type(synced.protocol_type.map(Into::into))
                    .with_protocol_name(synced.protocol.map(Into::into))
            } else {
                response
            }
        }
        Err(error) => response.with_error_code(error_code::group(&error).code()),
    }
}

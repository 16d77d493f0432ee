//! Leaves the group.

use tokio::time::Instant;

use ottla_wire::{
    ErrorCode,
    messages::{
        GroupId, LeaveGroupRequest, LeaveGroupResponse, leave_group_request::MemberIdentity,
    },
};

use crate::{
    cluster::ConnectionKind,
    error::code,
    group::{Committer, Coordinator},
    leaders::text,
};

/// Sends LeaveGroup, so that the group rebalances without waiting for the session timeout. Static
/// members do not leave (KIP-345).
pub(super) async fn leave(coordinator: &Coordinator, member: &Committer, deadline: Instant) {
    if member.member_id.is_empty() || member.instance_id.is_some() {
        return;
    }
    let build = |version: i16| {
        let mut request = LeaveGroupRequest::default();
        request.group_id = GroupId(text(coordinator.key()));
        if version >= 3 {
            let identity = MemberIdentity::default().with_member_id(text(&member.member_id));
            request.members = vec![identity];
        } else {
            request.member_id = text(&member.member_id);
        }
        request
    };
    let error_of = |response: &LeaveGroupResponse| code(response.error_code);
    let left = coordinator
        .call(ConnectionKind::Control, deadline, build, error_of)
        .await;
    match left {
        Ok(_) | Err(crate::group::GroupError::Rejected(ErrorCode::UnknownMemberId)) => {}
        Err(error) => {
            tracing::debug!(group = coordinator.key(), %error, "did not leave the group")
        }
    }
}

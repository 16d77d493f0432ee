//! DeleteGroups: deletes empty groups and their committed offsets.

use ottla_access::Resource;
use ottla_coordinator_runtime::groups::DeleteGroup;
use ottla_events::Subject;
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, denial, error_code},
};
use ottla_wire::{
    ErrorCode,
    messages::{
        DeleteGroupsRequest, DeleteGroupsResponse, delete_groups_response::DeletableGroupResult,
    },
};

use crate::audit::audit;

pub(crate) async fn handle(
    cx: &RequestContext,
    mut request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let denied = cx.take_denied(&mut request.groups_names, |id| Resource::group(id));
    let audit = Vec::from_iter(request.groups_names.iter().map(|id| {
        audit(cx, format!("delete group {}", id.0)).about(Subject::Group(id.to_string()))
    }));
    let names = request
        .groups_names
        .iter()
        .map(|id| DeleteGroup(id.to_string()))
        .collect();
    let deleted = cx.groups().call_all(names).await;
    let errors = deleted.into_iter().zip(audit).map(|(result, audit)| {
        let error = result
            .err()
            .map(|error| Rejection::new(error_code::group(&error), error));
        audit.finish(error.as_ref().map(|rejection| rejection.code));
        error
    });
    let denied = denied
        .into_iter()
        .map(|id| (id, Some(denial(ErrorCode::GroupAuthorizationFailed))));
    let results = request.groups_names.into_iter().zip(errors).chain(denied);
    let rows = results.map(|(group_id, error)| {
        let (code, message) = error.map(Rejection::into_parts).unzip();
        DeletableGroupResult::default()
            .with_group_id(group_id)
            .with_error_code(code.map_or(0, ErrorCode::code))
            .with_error_message(message.map(Into::into))
    });
    DeleteGroupsResponse::default().with_results(rows.collect())
}

//! DeleteAcls: deletes the ACLs that filters select, and returns them (KIP-140).

use ottla_access::{Acl, AclFilter};
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, denial},
};
use ottla_metadata::{Command, Outcome};
use ottla_wire::{
    ErrorCode,
    messages::{
        DeleteAclsRequest, DeleteAclsResponse,
        delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl},
    },
};

use super::parse_filter;
use crate::{
    audit::audit,
    controller_call::{Call, execute, merge_results},
    denied::Deny,
};

pub(crate) async fn handle(cx: &RequestContext, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let checked = Vec::from_iter(
        request
            .filters
            .iter()
            .map(|filter| parse_filter(cx, filter)),
    );
    let filters: Vec<AclFilter> = checked.iter().flatten().cloned().collect();
    let call = Call {
        items: filters.len(),
        deadline: cx.default_deadline(),
        validate_only: false,
        command: Command::DeleteAcls(filters),
    };
    let deleted = execute(cx, call, |outcome| match outcome {
        Outcome::DeletedAcls(deleted) => Ok(deleted.into_iter().map(Ok).collect()),
        other => Err(other),
    })
    .await;
    for acl in deleted.iter().flatten().flatten() {
        audit(cx, format!("delete ACL {acl}")).finish(None);
    }
    let rows = merge_results(checked, deleted).map(|result| match result {
        Ok((_, acls)) => DeleteAclsFilterResult::default()
            .with_error_message(None)
            .with_matching_acls(acls.into_iter().map(row).collect()),
        Err(rejection) => failed(rejection),
    });
    DeleteAclsResponse::default().with_filter_results(rows.collect())
}

fn row(acl: Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.resource_type.code())
        .with_resource_name(acl.resource_name.into())
        .with_pattern_type(acl.pattern_type.code())
        .with_principal(acl.principal.into())
        .with_host(acl.host.into())
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code())
}

fn failed(Rejection { code, message }: Rejection) -> DeleteAclsFilterResult {
    DeleteAclsFilterResult::default()
        .with_error_code(code.code())
        .with_error_message(Some(message.into()))
}

impl Deny for DeleteAclsRequest {
    fn deny(self, _: i16, code: ErrorCode) -> DeleteAclsResponse {
        DeleteAclsResponse::default()
            .with_filter_results(vec![failed(denial(code)); self.filters.len()])
    }
}

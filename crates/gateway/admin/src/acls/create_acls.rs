//! CreateAcls: adds ACLs to the cluster metadata (KIP-140).

use ottla_access::{Acl, Operation, PatternType, Permission, ResourceType};
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, denial, error_code},
};
use ottla_metadata::{Command, Outcome};
use ottla_wire::{
    ErrorCode,
    messages::{
        CreateAclsRequest, CreateAclsResponse, create_acls_request::AclCreation,
        create_acls_response::AclCreationResult,
    },
};

use super::{concrete, require_authorizer};
use crate::{
    controller_call::{Call, execute, merge_results},
    denied::Deny,
};

pub(crate) async fn handle(cx: &RequestContext, request: CreateAclsRequest) -> CreateAclsResponse {
    let checked = Vec::from_iter(request.creations.iter().map(|creation| parse(cx, creation)));
    let acls: Vec<Acl> = checked.iter().flatten().cloned().collect();
    let call = Call {
        items: acls.len(),
        deadline: cx.default_deadline(),
        validate_only: false,
        command: Command::CreateAcls(acls),
    };
    let created = execute(cx, call, |outcome| match outcome {
        Outcome::CreatedAcls(results) => Ok(results),
        other => Err(other),
    })
    .await;
    let rows =
        merge_results(checked, created).map(|result| result.err().map(failed).unwrap_or_default());
    CreateAclsResponse::default().with_results(rows.collect())
}

fn parse(cx: &RequestContext, creation: &AclCreation) -> Result<Acl, Rejection> {
    require_authorizer(cx)?;
    if ResourceType::from_code(creation.resource_type) == Some(ResourceType::Cluster) {
        cx.authorize_delegation().map_err(denial)?;
    }
    let acl = Acl {
        resource_type: concrete(
            "resource type",
            creation.resource_type,
            ResourceType::from_code,
        )?,
        resource_name: creation.resource_name.to_string(),
        pattern_type: concrete(
            "pattern type",
            creation.resource_pattern_type,
            PatternType::from_code,
        )?,
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
        operation: concrete("operation", creation.operation, Operation::from_code)?,
        permission: concrete(
            "permission type",
            creation.permission_type,
            Permission::from_code,
        )?,
    };
    let invalid = |error| Rejection::new(error_code::acl(error), error);
    acl.check_host().map_err(invalid)?;
    Ok(acl)
}

fn failed(Rejection { code, message }: Rejection) -> AclCreationResult {
    AclCreationResult::default()
        .with_error_code(code.code())
        .with_error_message(Some(message.into()))
}

impl Deny for CreateAclsRequest {
    fn deny(self, _: i16, code: ErrorCode) -> CreateAclsResponse {
        CreateAclsResponse::default().with_results(vec![failed(denial(code)); self.creations.len()])
    }
}

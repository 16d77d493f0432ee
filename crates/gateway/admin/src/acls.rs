//! The ACL APIs, and the request parsing that they share.

pub(crate) mod create_acls;
pub(crate) mod delete_acls;
pub(crate) mod describe_acls;

use ottla_access::{AclFilter, Operation, PatternFilter, PatternType, Permission, ResourceType};
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, reject},
};
use ottla_wire::{ErrorCode, messages::delete_acls_request::DeleteAclsFilter};

/// The wire code that matches every value in a filter.
const ANY: i8 = 1;
/// The pattern type code that selects all patterns covering a name.
const MATCH: i8 = 2;

/// Rejects ACL requests without an authorizer. MirrorMaker 2 skips its ACL sync on this error code.
pub(crate) fn require_authorizer(cx: &RequestContext) -> Result<(), Rejection> {
    match cx.config().server.authorizer {
        Some(_) => Ok(()),
        None => reject(ErrorCode::SecurityDisabled, "No Authorizer is configured."),
    }
}

/// Converts a wire code that must name one concrete value.
pub(crate) fn concrete<T>(
    field: &str,
    code: i8,
    from_code: fn(i8) -> Option<T>,
) -> Result<T, Rejection> {
    from_code(code)
        .ok_or_else(|| Rejection::new(ErrorCode::InvalidRequest, format!("invalid {field} {code}")))
}

fn optional<T>(
    field: &str,
    code: i8,
    from_code: fn(i8) -> Option<T>,
) -> Result<Option<T>, Rejection> {
    (code != ANY)
        .then(|| concrete(field, code, from_code))
        .transpose()
}

pub(crate) fn parse_filter(
    cx: &RequestContext,
    filter: &DeleteAclsFilter,
) -> Result<AclFilter, Rejection> {
    require_authorizer(cx)?;
    Ok(AclFilter {
        resource_type: optional(
            "resource type",
            filter.resource_type_filter,
            ResourceType::from_code,
        )?,
        resource_name: filter.resource_name_filter.as_deref().map(str::to_owned),
        pattern: match filter.pattern_type_filter {
            ANY => PatternFilter::Any,
            MATCH => PatternFilter::Match,
            code => PatternFilter::Exact(concrete("pattern type", code, PatternType::from_code)?),
        },
        principal: filter.principal_filter.as_deref().map(str::to_owned),
        host: filter.host_filter.as_deref().map(str::to_owned),
        operation: optional("operation", filter.operation, Operation::from_code)?,
        permission: optional(
            "permission type",
            filter.permission_type,
            Permission::from_code,
        )?,
    })
}

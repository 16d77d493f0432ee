//! DescribeAcls: lists the ACLs that a filter selects, grouped by resource pattern (KIP-140).

use ottla_access::Acl;
use ottla_gateway::{RequestContext, translate::Rejection};
use ottla_wire::messages::{
    DescribeAclsRequest, DescribeAclsResponse,
    delete_acls_request::DeleteAclsFilter,
    describe_acls_response::{AclDescription, DescribeAclsResource},
};

use super::parse_filter;

pub(crate) async fn handle(
    cx: &RequestContext,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(request.resource_type_filter)
        .with_resource_name_filter(request.resource_name_filter)
        .with_pattern_type_filter(request.pattern_type_filter)
        .with_principal_filter(request.principal_filter)
        .with_host_filter(request.host_filter)
        .with_operation(request.operation)
        .with_permission_type(request.permission_type);
    let response = DescribeAclsResponse::default();
    let filter = match parse_filter(cx, &filter) {
        Ok(filter) => filter,
        Err(Rejection { code, message }) => {
            return response
                .with_error_code(code.code())
                .with_error_message(Some(message.into()));
        }
    };
    let image = cx.image();
    let acls = Vec::from_iter(image.acls.select(&filter));
    let patterns = acls.chunk_by(|a, b| {
        (a.resource_type, a.pattern_type, &a.resource_name)
            == (b.resource_type, b.pattern_type, &b.resource_name)
    });
    response.with_resources(patterns.filter_map(resource).collect())
}

fn resource(acls: &[&Acl]) -> Option<DescribeAclsResource> {
    let first = acls.first()?;
    let rows = acls.iter().map(|acl| {
        AclDescription::default()
            .with_principal(acl.principal.clone().into())
            .with_host(acl.host.clone().into())
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    });
    let resource = DescribeAclsResource::default()
        .with_resource_type(first.resource_type.code())
        .with_resource_name(first.resource_name.clone().into())
        .with_pattern_type(first.pattern_type.code());
    Some(resource.with_acls(rows.collect()))
}

//! Admin calls for ACLs (KIP-140).

use ottla_access::{Acl, Operation, PatternType, Permission, ResourceType};
use ottla_wire::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, create_acls_request::AclCreation,
    delete_acls_request::DeleteAclsFilter,
};

use super::{
    Admin, AdminError, BrokerError, check_item,
    route::{RetryPolicy, check_response, first_transient, missing_in_response},
};
use crate::leaders::text;

/// The code that matches every value of an enum in an ACL filter.
const ANY: i8 = 1;

impl Admin {
    /// Returns all ACLs.
    ///
    /// # Errors
    /// The request failed, or the cluster has no authorizer.
    pub async fn acls(&self) -> Result<Vec<Acl>, AdminError> {
        let build = |_| {
            DescribeAclsRequest::default()
                .with_resource_type_filter(ANY)
                .with_resource_name_filter(None)
                .with_pattern_type_filter(ANY)
                .with_principal_filter(None)
                .with_host_filter(None)
                .with_operation(ANY)
                .with_permission_type(ANY)
        };
        let response = self
            .send_to_any(RetryPolicy::Always, build, |response| {
                first_transient([response.error_code])
            })
            .await?;
        check_response(response.error_code, response.error_message.as_ref())?;
        let acls = response.resources.iter().flat_map(|resource| {
            resource.acls.iter().map(|acl| {
                Some(Acl {
                    resource_type: ResourceType::from_code(resource.resource_type)?,
                    resource_name: resource.resource_name.to_string(),
                    pattern_type: PatternType::from_code(resource.pattern_type)?,
                    principal: acl.principal.to_string(),
                    host: acl.host.to_string(),
                    operation: Operation::from_code(acl.operation)?,
                    permission: Permission::from_code(acl.permission_type)?,
                })
            })
        });
        acls.collect::<Option<_>>()
            .ok_or_else(|| missing_in_response("known codes for every ACL"))
    }

    /// Creates ACLs and returns one result for each. Creating an existing ACL succeeds.
    ///
    /// # Errors
    /// The request failed.
    pub async fn create_acls(
        &self,
        acls: &[Acl],
    ) -> Result<Vec<Result<(), BrokerError>>, AdminError> {
        let creation = |acl: &Acl| {
            AclCreation::default()
                .with_resource_type(acl.resource_type.code())
                .with_resource_name(text(&acl.resource_name))
                .with_resource_pattern_type(acl.pattern_type.code())
                .with_principal(text(&acl.principal))
                .with_host(text(&acl.host))
                .with_operation(acl.operation.code())
                .with_permission_type(acl.permission.code())
        };
        let build =
            |_| CreateAclsRequest::default().with_creations(acls.iter().map(creation).collect());
        let response = self
            .send_to_any(RetryPolicy::Always, build, |response| {
                first_transient(response.results.iter().map(|result| result.error_code))
            })
            .await?;
        if response.results.len() != acls.len() {
            return Err(missing_in_response("every ACL"));
        }
        Ok(response
            .results
            .iter()
            .map(|result| check_item(result.error_code, result.error_message.as_ref()))
            .collect())
    }

    /// Deletes exactly these ACLs and returns for each whether it existed.
    ///
    /// # Errors
    /// The request failed.
    pub async fn delete_acls(
        &self,
        acls: &[Acl],
    ) -> Result<Vec<Result<bool, BrokerError>>, AdminError> {
        let filter = |acl: &Acl| {
            DeleteAclsFilter::default()
                .with_resource_type_filter(acl.resource_type.code())
                .with_resource_name_filter(Some(text(&acl.resource_name)))
                .with_pattern_type_filter(acl.pattern_type.code())
                .with_principal_filter(Some(text(&acl.principal)))
                .with_host_filter(Some(text(&acl.host)))
                .with_operation(acl.operation.code())
                .with_permission_type(acl.permission.code())
        };
        let build =
            |_| DeleteAclsRequest::default().with_filters(acls.iter().map(filter).collect());
        let response = self
            .send_to_any(RetryPolicy::IfNotSent, build, |response| {
                first_transient(
                    response
                        .filter_results
                        .iter()
                        .map(|result| result.error_code),
                )
            })
            .await?;
        if response.filter_results.len() != acls.len() {
            return Err(missing_in_response("every ACL"));
        }
        let results = response.filter_results.iter().map(|result| {
            check_item(result.error_code, result.error_message.as_ref())?;
            for acl in &result.matching_acls {
                check_item(acl.error_code, acl.error_message.as_ref())?;
            }
            Ok(!result.matching_acls.is_empty())
        });
        Ok(results.collect())
    }
}

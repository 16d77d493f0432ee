//! DeleteAcls (KIP-140): every filter gets SECURITY_DISABLED, as in Kafka without an authorizer.

use ottla_wire::{
    ErrorCode,
    messages::{
        DeleteAclsRequest, DeleteAclsResponse, delete_acls_response::DeleteAclsFilterResult,
    },
};

use super::{CountErrors, count};
use crate::context::RequestContext;

pub(super) async fn handle(_: &RequestContext, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let result = DeleteAclsFilterResult::default()
        .with_error_code(ErrorCode::SecurityDisabled.code())
        .with_error_message(Some("No Authorizer is configured.".into()));
    DeleteAclsResponse::default().with_filter_results(vec![result; request.filters.len()])
}

impl CountErrors for DeleteAclsResponse {
    fn count_errors(&self) -> usize {
        count(self.filter_results.iter().map(|result| result.error_code))
    }
}

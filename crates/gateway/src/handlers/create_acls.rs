//! CreateAcls (KIP-140): every creation gets SECURITY_DISABLED, as in Kafka without an authorizer.

use ottla_wire::{
    ErrorCode,
    messages::{CreateAclsRequest, CreateAclsResponse, create_acls_response::AclCreationResult},
};

use super::{CountErrors, count};
use crate::context::RequestContext;

pub(super) async fn handle(_: &RequestContext, request: CreateAclsRequest) -> CreateAclsResponse {
    let result = AclCreationResult::default()
        .with_error_code(ErrorCode::SecurityDisabled.code())
        .with_error_message(Some("No Authorizer is configured.".into()));
    CreateAclsResponse::default().with_results(vec![result; request.creations.len()])
}

impl CountErrors for CreateAclsResponse {
    fn count_errors(&self) -> usize {
        count(self.results.iter().map(|result| result.error_code))
    }
}

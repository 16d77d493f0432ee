//! DescribeAcls (KIP-140): SECURITY_DISABLED, as in Kafka without an authorizer.
//!
//! MirrorMaker 2 skips its ACL sync on this error code, and reports any other as a failure.

use ottla_wire::{
    ErrorCode,
    messages::{DescribeAclsRequest, DescribeAclsResponse},
};

use super::{CountErrors, count};
use crate::context::RequestContext;

pub(super) async fn handle(_: &RequestContext, _: DescribeAclsRequest) -> DescribeAclsResponse {
    DescribeAclsResponse::default()
        .with_error_code(ErrorCode::SecurityDisabled.code())
        .with_error_message(Some("No Authorizer is configured on the broker".into()))
}

impl CountErrors for DescribeAclsResponse {
    fn count_errors(&self) -> usize {
        count([self.error_code])
    }
}

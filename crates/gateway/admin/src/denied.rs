//! Responses to requests that are denied as a whole. An API that repeats the error for each item
//! implements [`Deny`] in its own module.

use ottla_gateway::translate::DENIED;
use ottla_wire::{ErrorCode, Request, messages};

/// A request whose route requires a permission before the handler runs.
pub(crate) trait Deny: Request {
    fn deny(self, version: i16, code: ErrorCode) -> Self::Response;
}

macro_rules! top_level_error {
    ($($request:ident $($with_message:ident)?,)*) => {
        $(impl Deny for messages::$request {
            fn deny(self, _: i16, code: ErrorCode) -> Self::Response {
                <Self::Response>::default()
                    .with_error_code(code.code())
                    $(.$with_message(Some(DENIED.into())))?
            }
        })*
    };
}

top_level_error! {
    AddRaftVoterRequest with_error_message,
    AlterPartitionReassignmentsRequest with_error_message,
    AlterShareGroupOffsetsRequest with_error_message,
    DeleteShareGroupOffsetsRequest with_error_message,
    DescribeAclsRequest with_error_message,
    DescribeClientQuotasRequest with_error_message,
    DescribeLogDirsRequest,
    DescribeQuorumRequest,
    DescribeUserScramCredentialsRequest with_error_message,
    ListConfigResourcesRequest,
    ListPartitionReassignmentsRequest with_error_message,
    OffsetDeleteRequest,
    RemoveRaftVoterRequest with_error_message,
    StreamsGroupTopologyDescriptionUpdateRequest with_error_message,
    UnregisterBrokerRequest with_error_message,
    UnregisterControllerRequest with_error_message,
    UpdateFeaturesRequest with_error_message,
}

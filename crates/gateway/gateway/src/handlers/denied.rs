//! Responses to requests that are denied as a whole. An API that repeats the error for each item
//! implements [`Deny`] in its own module.

use ottla_wire::{ErrorCode, Request, messages};

use crate::translate::DENIED;

/// A request whose route requires a permission before the handler runs.
pub(super) trait Deny: Request {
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
    AddOffsetsToTxnRequest,
    ConsumerGroupHeartbeatRequest with_error_message,
    EndTxnRequest,
    HeartbeatRequest,
    LeaveGroupRequest,
    ShareGroupHeartbeatRequest with_error_message,
    StreamsGroupHeartbeatRequest with_error_message,
    SyncGroupRequest,
}

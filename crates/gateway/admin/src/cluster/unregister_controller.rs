//! UnregisterController: declares that a former voter will not return (KIP-1312).

use ottla_gateway::{RequestContext, translate::Rejection};
use ottla_metadata::{Command, QuorumCommand};
use ottla_types::BrokerId;
use ottla_wire::{
    ErrorCode,
    messages::{UnregisterControllerRequest, UnregisterControllerResponse},
};

use crate::controller_call::{done, execute_one};

pub(crate) async fn handle(
    cx: &RequestContext,
    request: UnregisterControllerRequest,
) -> UnregisterControllerResponse {
    let command = Command::Quorum(QuorumCommand::Unregister(BrokerId(request.controller_id)));
    let executed = execute_one(cx, command, cx.default_deadline(), done).await;
    let (code, message) = executed.err().map(Rejection::into_parts).unzip();
    UnregisterControllerResponse::default()
        .with_error_code(code.map_or(0, ErrorCode::code))
        .with_error_message(message.map(Into::into))
}

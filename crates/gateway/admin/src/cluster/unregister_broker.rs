//! UnregisterBroker: removes a decommissioned broker from the cluster metadata.

use ottla_gateway::{RequestContext, translate::Rejection};
use ottla_metadata::Command;
use ottla_types::BrokerId;
use ottla_wire::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

use crate::controller_call::{done, execute_one};

/// The controller timeout for UnregisterBroker, whose request has no timeout field.
const TIMEOUT_MS: i32 = 30_000;

pub(crate) async fn handle(
    cx: &RequestContext,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let deadline = cx.controller_deadline(TIMEOUT_MS);
    let command = Command::UnregisterBroker {
        broker_id: BrokerId(request.broker_id.0),
    };
    let executed = execute_one(cx, command, deadline, done);
    let Err(Rejection { code, message }) = executed.await else {
        return UnregisterBrokerResponse::default();
    };
    UnregisterBrokerResponse::default()
        .with_error_code(code.code())
        .with_error_message(Some(message.into()))
}

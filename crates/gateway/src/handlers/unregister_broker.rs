//! UnregisterBroker: removes a decommissioned broker from the cluster metadata.

use ottla_metadata::{Command, Outcome};
use ottla_types::BrokerId;
use ottla_wire::{
    ErrorCode,
    messages::{UnregisterBrokerRequest, UnregisterBrokerResponse},
};

use super::{CountErrors, count};
use crate::{context::RequestContext, error_code};

/// The controller timeout for UnregisterBroker, whose request has no timeout field.
const TIMEOUT_MS: i32 = 30_000;

pub(super) async fn handle(
    cx: &RequestContext,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let deadline = cx.controller_deadline(TIMEOUT_MS);
    let command = Command::UnregisterBroker {
        broker_id: BrokerId(request.broker_id.0),
    };
    let (code, message) = match cx.broker().execute(command, deadline).await {
        Ok((at, Outcome::Done)) => {
            cx.broker().wait_for_image(at, deadline).await;
            return UnregisterBrokerResponse::default();
        }
        Ok((_, Outcome::Refused(error))) => (error_code::command(&error), error.to_string()),
        Ok((_, other)) => {
            tracing::error!(?other, "outcome of another command");
            (ErrorCode::UnknownServerError, String::new())
        }
        Err(error) => (error_code::controller(&error), error.to_string()),
    };
    UnregisterBrokerResponse::default()
        .with_error_code(code.code())
        .with_error_message(Some(message.into()))
}

impl CountErrors for UnregisterBrokerResponse {
    fn count_errors(&self) -> usize {
        count([self.error_code])
    }
}

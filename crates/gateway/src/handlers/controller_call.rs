//! Helpers for admin APIs that send the valid items of a request to the controller as one command
//! and return one result per item.

use std::collections::BTreeSet;

use tokio::time::Instant;

use ottla_metadata::{Command, CommandError, Outcome};
use ottla_wire::ErrorCode;

use crate::{context::RequestContext, error_code};

/// The error code and message for one rejected item of an admin request.
pub(super) type Refusal = (ErrorCode, String);

/// Returns an `Err` with the given Kafka error code and message.
pub(super) fn refuse<T>(code: ErrorCode, message: impl Into<String>) -> Result<T, Refusal> {
    Err((code, message.into()))
}

/// Returns the keys that occur more than once.
pub(super) fn named_twice<K: Ord + Clone>(keys: impl Iterator<Item = K>) -> BTreeSet<K> {
    let mut seen = BTreeSet::new();
    keys.filter(|key| !seen.insert(key.clone())).collect()
}

/// A controller command with its item count and deadline.
pub(super) struct Call {
    pub(super) command: Command,
    pub(super) items: usize,
    pub(super) deadline: Instant,
    /// Whether the command is a dry run that changes no metadata.
    pub(super) validate_only: bool,
}

/// Executes a controller command and returns one result per item, in order. Waits for this broker's
/// metadata to include the change.
pub(super) async fn execute<T: Clone>(
    cx: &RequestContext,
    call: Call,
    results: impl FnOnce(Outcome) -> Result<Vec<Result<T, CommandError>>, Outcome>,
) -> Vec<Result<T, Refusal>> {
    if call.items == 0 {
        return Vec::new();
    }
    match execute_one(cx, call.command, call.deadline, call.validate_only, results).await {
        Ok(results) => results.into_iter().map(item_result).collect(),
        Err(refusal) => vec![Err(refusal); call.items],
    }
}

/// Executes a controller command and waits for this broker's metadata to include the change.
/// `extract` returns the outcome's payload, or the outcome itself if it has the wrong type.
pub(super) async fn execute_one<T>(
    cx: &RequestContext,
    command: Command,
    deadline: Instant,
    validate_only: bool,
    extract: impl FnOnce(Outcome) -> Result<T, Outcome>,
) -> Result<T, Refusal> {
    let executed = cx.broker().execute(command, deadline).await;
    let (index, outcome) =
        executed.map_err(|error| (error_code::controller(&error), error.to_string()))?;
    match extract(outcome) {
        Ok(payload) => {
            if !validate_only {
                cx.broker().wait_for_image(index, deadline).await;
            }
            Ok(payload)
        }
        Err(Outcome::Refused(error)) => item_result(Err(error)),
        Err(outcome) => {
            tracing::error!(?outcome, "unexpected outcome type from the controller");
            refuse(ErrorCode::UnknownServerError, "")
        }
    }
}

/// Converts the controller's error for one item to a Kafka error code and message.
pub(super) fn item_result<T>(result: Result<T, CommandError>) -> Result<T, Refusal> {
    result.map_err(|error| (error_code::command(&error), error.to_string()))
}

/// Merges local validation errors with the controller's results for the valid items, in request
/// order.
pub(super) fn answers<T, U>(
    checked: Vec<Result<T, Refusal>>,
    tried: Vec<Result<U, Refusal>>,
) -> impl Iterator<Item = Result<(T, U), Refusal>> {
    let mut tried = tried.into_iter();
    checked.into_iter().map(move |checked| {
        let item = checked?;
        let answer = tried.next().unwrap_or_else(missing_result);
        answer.map(|answer| (item, answer))
    })
}

/// Returns the error for an item that the controller's outcome omits.
pub(super) fn missing_result<T>() -> Result<T, Refusal> {
    refuse(ErrorCode::UnknownServerError, "missing controller result")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_come_to_those_that_were_tried_in_order() {
        let refused = || refuse(ErrorCode::InvalidRequest, "no");
        let checked = vec![Ok("a"), refused(), Ok("b"), Ok("c")];
        let tried = vec![Ok(1), refuse(ErrorCode::PolicyViolation, "policy")];
        let codes = answers(checked, tried).map(|answer| answer.map_err(|(code, _)| code));
        assert_eq!(
            codes.collect::<Vec<_>>(),
            [
                Ok(("a", 1)),
                Err(ErrorCode::InvalidRequest),
                Err(ErrorCode::PolicyViolation),
                Err(ErrorCode::UnknownServerError),
            ]
        );
        let twice = named_twice(["a", "b", "a", "a"].into_iter());
        assert_eq!(twice.into_iter().collect::<Vec<_>>(), ["a"]);
    }
}

//! Helpers for admin APIs that send the valid items of a request to the controller as one command
//! and return one result per item.

use tokio::time::Instant;

use ottla_gateway::{
    RequestContext,
    translate::{Rejection, error_code, reject},
};
use ottla_metadata::{Command, CommandError, Outcome};
use ottla_wire::ErrorCode;

use crate::{
    audit::{AuditedChange, audit},
    change_summary,
};

pub(crate) struct Call {
    pub(crate) command: Command,
    pub(crate) items: usize,
    pub(crate) deadline: Instant,
    pub(crate) validate_only: bool,
}

/// Executes a controller command and returns one result per item, in order. Waits for this broker's
/// metadata to include the change.
pub(crate) async fn execute<T: Clone>(
    cx: &RequestContext,
    call: Call,
    results: impl FnOnce(Outcome) -> Result<Vec<Result<T, CommandError>>, Outcome>,
) -> Vec<Result<T, Rejection>> {
    if call.items == 0 {
        return Vec::new();
    }
    let entries = if call.validate_only {
        Vec::new()
    } else {
        audit_items(cx, &call.command)
    };
    let results = match submit(cx, call.command, call.deadline, call.validate_only, results).await {
        Ok(results) => results.into_iter().map(item_result).collect(),
        Err(rejection) => vec![Err(rejection); call.items],
    };
    for (entry, result) in entries.into_iter().zip(&results) {
        entry.finish(result.as_ref().err().map(|rejection| rejection.code));
    }
    results
}

/// Executes a controller command and waits for this broker's metadata to include the change.
/// `extract` returns the outcome's payload, or the outcome itself if it has the wrong type.
pub(crate) async fn execute_one<T>(
    cx: &RequestContext,
    command: Command,
    deadline: Instant,
    extract: impl FnOnce(Outcome) -> Result<T, Outcome>,
) -> Result<T, Rejection> {
    let entries = audit_items(cx, &command);
    let result = submit(cx, command, deadline, false, extract).await;
    for entry in entries {
        entry.finish(result.as_ref().err().map(|rejection| rejection.code));
    }
    result
}

/// The `extract` argument of [`execute_one`] for a command that returns no payload.
pub(crate) fn done(outcome: Outcome) -> Result<(), Outcome> {
    match outcome {
        Outcome::Done => Ok(()),
        other => Err(other),
    }
}

fn audit_items(cx: &RequestContext, command: &Command) -> Vec<AuditedChange> {
    let image = cx.image();
    let changes = change_summary::describe(command, &image);
    let mut subjects = change_summary::subjects(command, &image).into_iter();
    changes
        .into_iter()
        .map(|change| audit(cx, change).about(subjects.next().unwrap_or_default()))
        .collect()
}

async fn submit<T>(
    cx: &RequestContext,
    command: Command,
    deadline: Instant,
    validate_only: bool,
    extract: impl FnOnce(Outcome) -> Result<T, Outcome>,
) -> Result<T, Rejection> {
    let executed = cx.execute(command, deadline).await;
    let (index, outcome) =
        executed.map_err(|error| Rejection::new(error_code::controller(&error), error))?;
    match extract(outcome) {
        Ok(payload) => {
            if !validate_only {
                cx.image_until(|image| image.index >= index, deadline).await;
            }
            Ok(payload)
        }
        Err(Outcome::Refused(error)) => item_result(Err(error)),
        Err(outcome) => {
            tracing::error!(?outcome, "unexpected outcome type from the controller");
            reject(ErrorCode::UnknownServerError, "")
        }
    }
}

/// Converts the controller's error for one item to a Kafka error code and message.
pub(crate) fn item_result<T>(result: Result<T, CommandError>) -> Result<T, Rejection> {
    result.map_err(|error| Rejection::new(error_code::command(&error), error))
}

/// Merges local validation errors with the controller's results for the valid items, in request
/// order.
pub(crate) fn merge_results<T, U>(
    checked: Vec<Result<T, Rejection>>,
    submitted: Vec<Result<U, Rejection>>,
) -> impl Iterator<Item = Result<(T, U), Rejection>> {
    let mut submitted = submitted.into_iter();
    checked.into_iter().map(move |checked| {
        let item = checked?;
        let result = submitted.next().unwrap_or_else(missing_result);
        result.map(|result| (item, result))
    })
}

/// Returns the error for an item that the controller's outcome omits.
pub(crate) fn missing_result<T>() -> Result<T, Rejection> {
    reject(ErrorCode::UnknownServerError, "missing controller result")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_merged_in_request_order() {
        let rejected = || reject(ErrorCode::InvalidRequest, "no");
        let checked = vec![Ok("a"), rejected(), Ok("b"), Ok("c")];
        let submitted = vec![Ok(1), reject(ErrorCode::PolicyViolation, "policy")];
        let codes = merge_results(checked, submitted)
            .map(|result| result.map_err(|rejection| rejection.code));
        assert_eq!(
            codes.collect::<Vec<_>>(),
            [
                Ok(("a", 1)),
                Err(ErrorCode::InvalidRequest),
                Err(ErrorCode::PolicyViolation),
                Err(ErrorCode::UnknownServerError),
            ]
        );
        let duplicates =
            ottla_gateway::translate::find_duplicates(["a", "b", "a", "a"].into_iter());
        assert_eq!(duplicates.into_iter().collect::<Vec<_>>(), ["a"]);
    }
}

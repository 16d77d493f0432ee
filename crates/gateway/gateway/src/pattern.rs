//! Matches names against a client's regular expression, in bounded time and memory.

use std::time::Duration;

use tokio::time::Instant;

use ottla_wire::ErrorCode;

use crate::{context::RequestContext, translate::pattern::compile};

const MATCH_TIME_MAX: Duration = Duration::from_secs(5);

/// Returns the items whose whole name matches an RE2 pattern.
///
/// `items` must yield only what the client may see, because the time that a match takes reveals
/// information about the name.
///
/// # Errors
/// Returns INVALID_REGULAR_EXPRESSION if the pattern is malformed or exceeds a limit on its size or
/// its matching time, and UNKNOWN_SERVER_ERROR if the blocking task panics or is cancelled.
pub async fn matching<T: Send + 'static>(
    cx: &RequestContext,
    pattern: String,
    items: impl IntoIterator<Item = T> + Send + 'static,
    name: fn(&T) -> &str,
) -> Result<Vec<T>, ErrorCode> {
    let permit = cx.shared.budgets.patterns.acquire(&cx.peer.tenant, 1).await;
    // The client controls the cost of the pattern, so keep it off the async workers.
    let job = move || {
        let _permit = permit;
        let deadline = Instant::now() + MATCH_TIME_MAX;
        let regex = compile(&pattern)?;
        let in_time = items.into_iter().take_while(|_| Instant::now() < deadline);
        let matched = in_time.filter(|item| regex.is_match(name(item))).collect();
        (Instant::now() < deadline).then_some(matched)
    };
    cx.shared
        .tasks
        .spawn_blocking_on(job, ottla_budget::background())
        .await
        .map_err(|_| ErrorCode::UnknownServerError)?
        .ok_or(ErrorCode::InvalidRegularExpression)
}

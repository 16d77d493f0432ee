//! Matches names against a client's regular expression, in bounded time and memory.

use std::time::Duration;

use regex::{Regex, RegexBuilder};
use tokio::time::Instant;

use ottla_wire::ErrorCode;

use crate::context::RequestContext;

/// Maximum length of a pattern, which bounds the memory for parsing it.
const PATTERN_BYTES_MAX: usize = 4_096;
const COMPILED_BYTES_MAX: usize = 4 << 20;
const MATCH_TIME_MAX: Duration = Duration::from_secs(5);

/// Returns the items whose whole name matches an RE2 pattern, or INVALID_REGULAR_EXPRESSION if the
/// pattern is malformed or exceeds a limit.
///
/// `items` must yield only what the client may see: the time that a match takes reveals the name.
pub async fn matching<T: Send + 'static>(
    cx: &RequestContext,
    pattern: String,
    items: impl IntoIterator<Item = T> + Send + 'static,
    name: fn(&T) -> &str,
) -> Result<Vec<T>, ErrorCode> {
    let permit = cx.shared.budgets.patterns.acquire(&cx.peer.tenant, 1).await;
    // The client controls the cost of the pattern, so keep it off the async workers.
    let matched = cx.shared.tasks.spawn_blocking(move || {
        let _permit = permit;
        let deadline = Instant::now() + MATCH_TIME_MAX;
        let regex = compile(&pattern)?;
        let in_time = items.into_iter().take_while(|_| Instant::now() < deadline);
        let matched = in_time.filter(|item| regex.is_match(name(item))).collect();
        (Instant::now() < deadline).then_some(matched)
    });
    matched
        .await
        .map_err(|_| ErrorCode::UnknownServerError)?
        .ok_or(ErrorCode::InvalidRegularExpression)
}

fn compile(pattern: &str) -> Option<Regex> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return None;
    }
    let pattern = expand_quotes(pattern);
    let build = |text: &str| {
        RegexBuilder::new(text)
            .size_limit(COMPILED_BYTES_MAX)
            .build()
            .ok()
    };
    // Check the pattern alone first, because the added group could balance stray parentheses.
    build(&pattern)?;
    build(&format!("^(?:{pattern})$"))
}

/// Rewrites `\Q…\E`, which Java's `Pattern.quote` produces and the `regex` crate lacks.
fn expand_quotes(pattern: &str) -> String {
    let (mut expanded, mut chars) = (String::new(), pattern.chars());
    loop {
        if let Some(quoted) = chars.as_str().strip_prefix(r"\Q") {
            let (literal, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            expanded.push_str(&regex::escape(literal));
            chars = rest.chars();
            continue;
        }
        match chars.next() {
            None => return expanded,
            Some('\\') => expanded.extend(['\\'].into_iter().chain(chars.next())),
            Some(other) => expanded.push(other),
        }
    }
}

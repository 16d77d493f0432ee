//! The wall clock, which record timestamps and chart axes refer to.

use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the time in Unix milliseconds.
pub(crate) fn wall_ms() -> i64 {
    #[allow(clippy::disallowed_methods, reason = "this is the crate's clock")]
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH);
    i64::try_from(elapsed.unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}

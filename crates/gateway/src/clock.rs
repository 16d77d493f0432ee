//! The gateway's only access to the wall clock, used mainly to validate record timestamps.

use std::time::{SystemTime, UNIX_EPOCH};

use ottla_types::WallClockMs;

/// Returns the current time in milliseconds since the Unix epoch.
#[allow(
    clippy::disallowed_methods,
    reason = "the gateway reads the wall clock only here"
)]
pub(crate) fn wall_clock() -> WallClockMs {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    WallClockMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

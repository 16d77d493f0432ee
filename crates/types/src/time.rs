//! Timestamp types. State machines receive the time as an input instead of reading a clock.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Milliseconds on a monotonic clock with an arbitrary origin, used for deadlines and lag.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct MonotonicMs(pub u64);

impl MonotonicMs {
    /// Returns the instant `ms` milliseconds later.
    #[must_use]
    pub const fn plus_ms(self, ms: u64) -> MonotonicMs {
        MonotonicMs(self.0.saturating_add(ms))
    }

    /// Returns the milliseconds elapsed since `earlier`, saturating at zero.
    #[must_use]
    pub const fn ms_since(self, earlier: MonotonicMs) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Milliseconds since the Unix epoch. Used only for record timestamps and retention, never for
/// safety or liveness (P-22).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct WallClockMs(pub i64);

impl fmt::Display for WallClockMs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

//! Timestamp types. State machines receive the time as an input instead of reading a clock.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The largest difference between two nodes' clocks that counts as agreement (guarantee
/// `no-early-expiry`).
pub const CLOCK_TOLERANCE_MS: u64 = 30_000;

/// Returns how long after its start a node waits before it expires state that is kept for
/// `retention_ms`, such as committed offsets. The wait lets clients return after a long outage.
pub fn restart_grace_ms(retention_ms: u64) -> u64 {
    (retention_ms / 4).min(30 * 60_000)
}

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
    pub const fn ms_since(self, earlier: MonotonicMs) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Milliseconds since the Unix epoch. Used only for record timestamps and retention, never for
/// safety or liveness (guarantee `no-early-expiry`).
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

/// The range in which the true time lies, according to the clocks of the cluster (guarantee
/// `no-early-expiry`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeBounds {
    /// A lower bound of the true time, or zero if none is known. Expiry is checked against it.
    pub earliest: WallClockMs,
    /// An upper bound of the true time. A retention period that starts now is counted from it.
    pub latest: WallClockMs,
}

impl From<WallClockMs> for TimeBounds {
    fn from(time: WallClockMs) -> TimeBounds {
        TimeBounds {
            earliest: time,
            latest: time,
        }
    }
}

/// The time on one node, corrected by the clocks of the other nodes (guarantee `no-early-expiry`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterTime {
    /// The time for new timestamps: the node's wall clock, unless the other nodes' clocks disagree.
    pub timestamp: WallClockMs,
    /// The lower and upper bounds of the true time, which decide when data may be deleted.
    pub bounds: TimeBounds,
    /// How far the node's wall clock is ahead of the cluster's; negative if it is behind.
    pub skew_ms: i64,
}

impl ClusterTime {
    /// Returns by how many milliseconds the clock used for expiry is behind the one for timestamps.
    pub fn expiry_lag_ms(&self) -> u64 {
        u64::try_from(self.timestamp.0.saturating_sub(self.bounds.earliest.0)).unwrap_or(0)
    }
}

/// A node's clocks at one instant, as reported in a heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockReading {
    /// The wall clock.
    pub wall: WallClockMs,
    /// The wall clock without the forward jumps that no other node has confirmed (guarantee
    /// `no-early-expiry`).
    pub steady: WallClockMs,
}

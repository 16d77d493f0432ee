//! The time axis of a run.

use std::time::Duration;

use tokio::time::Instant;

/// Milliseconds since the run began.
pub(crate) type RunMs = u64;

/// Measures the time since the run began, so that faults and requests have comparable times.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock(Instant);

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock(Instant::now())
    }

    pub(crate) fn elapsed(self) -> Duration {
        self.0.elapsed()
    }

    pub(crate) fn now(self) -> RunMs {
        u64::try_from(self.0.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

/// Formats milliseconds as, for example, "2.5 s".
pub fn seconds(millis: u64) -> String {
    format!("{:.1} s", millis as f64 / 1e3)
}

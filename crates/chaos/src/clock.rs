//! The time axis of a run.

use std::time::Duration;

use tokio::time::Instant;

/// Milliseconds since the run began.
pub type RunMs = u64;

/// Gives faults and requests one time axis.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Instant);

impl Clock {
    pub fn start() -> Clock {
        Clock(Instant::now())
    }

    pub fn elapsed(self) -> Duration {
        self.0.elapsed()
    }

    pub fn now(self) -> RunMs {
        u64::try_from(self.0.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

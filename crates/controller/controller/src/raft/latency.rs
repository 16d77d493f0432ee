//! Extends the quorum's timeouts while disk syncs or commits are slow.
//!
//! openraft neither sends nor acknowledges heartbeats while it waits for the store. With fixed
//! timeouts, every slow commit would therefore look like a lost leader and a lost majority. Only
//! liveness depends on these timeouts (guarantee `durable-metadata`).

use std::time::Duration;

use parking_lot::Mutex;

/// The sync or commit latency up to which the quorum's timeouts need no extension.
const COVERED: Duration = Duration::from_millis(50);
const EXTENSION_MAX: Duration = Duration::from_millis(2_500);
/// The timeout extension is this many times the excess latency, so that it covers as many
/// consecutive slow operations.
const OPERATIONS: u32 = 4;

/// The durations of the last two operations of one kind.
#[derive(Default)]
pub(super) struct Latency(Mutex<[Duration; 2]>);

impl Latency {
    pub(super) fn record(&self, elapsed: Duration) {
        let mut samples = self.0.lock();
        *samples = [samples[1], elapsed];
    }

    /// Returns the timeout extension, which is zero unless both operations were slow. A single
    /// stall must not delay a later failover.
    pub(super) fn extension(&self) -> Duration {
        let [older, newer] = *self.0.lock();
        (older.min(newer).saturating_sub(COVERED) * OPERATIONS).min(EXTENSION_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sustained_latency_extends_timeouts() {
        let latency = Latency::default();
        let extensions = [40, 40, 9_000, 9_000, 500, 5].map(|ms| {
            latency.record(Duration::from_millis(ms));
            latency.extension().as_millis()
        });
        assert_eq!(extensions, [0, 0, 0, 2_500, 1_800, 0]);
    }
}

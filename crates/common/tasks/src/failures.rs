//! Decides when a failing, retried operation deserves a warning in the log. Reads no clock.

/// A failure that comes this long after the previous one starts a new series of failures.
const GAP_MS: u64 = 10_000;
/// How long an operation must keep failing before the first warning. This is longer than a
/// failover, during which failed calls are normal.
const FIRST_WARNING_MS: u64 = 5_000;
const WARNING_INTERVAL_MS: u64 = 60_000;

/// The recent failures of one operation that is retried. Times are milliseconds of a monotonic
/// clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct RepeatedFailure {
    last_ms: Option<u64>,
    next_warning_ms: u64,
}

impl RepeatedFailure {
    /// Records a failure. Returns whether to warn of it: after five seconds of failures, and then
    /// once a minute.
    #[must_use]
    pub fn on_failure(&mut self, now_ms: u64) -> bool {
        if !self.is_ongoing(now_ms) {
            self.next_warning_ms = now_ms + FIRST_WARNING_MS;
        }
        self.last_ms = Some(now_ms);
        let is_due = now_ms >= self.next_warning_ms;
        if is_due {
            self.next_warning_ms = now_ms + WARNING_INTERVAL_MS;
        }
        is_due
    }

    /// Returns whether the operation has failed within the last ten seconds.
    pub fn is_ongoing(&self, now_ms: u64) -> bool {
        self.last_ms
            .is_some_and(|last_ms| now_ms <= last_ms + GAP_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_that_persists_causes_a_warning() {
        let mut failure = RepeatedFailure::default();
        let seconds = (0..3).chain(20..100);
        let warned = seconds.filter(|second| failure.on_failure(second * 1_000));
        assert_eq!(Vec::from_iter(warned), [25, 85]);
    }
}

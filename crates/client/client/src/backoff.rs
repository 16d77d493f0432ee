//! Capped exponential backoff with jitter.

use std::time::Duration;

/// Computes retry delays from the number of consecutive failures.
#[derive(Clone, Debug)]
pub(crate) struct Backoff {
    first: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    pub(crate) const fn new(first: Duration, max: Duration) -> Backoff {
        Backoff {
            first,
            max,
            failures: 0,
        }
    }

    /// Records a failure and returns the delay before the next attempt.
    pub(crate) fn next(&mut self) -> Duration {
        let doubled = self.first.saturating_mul(1 << self.failures.min(16));
        self.failures = self.failures.saturating_add(1);
        // Jitter to 80-100% of the delay, so that it never exceeds the configured maximum.
        doubled
            .min(self.max)
            .mul_f64(0.8 + 0.2 * rand::random::<f64>())
    }

    /// Returns whether the last attempt failed.
    pub(crate) const fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// Resets the delay after a success.
    pub(crate) const fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_the_maximum_and_resets() {
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(100));
        let pauses: Vec<u128> = (0..5).map(|_| backoff.next().as_millis()).collect();
        for (pause, (low, high)) in
            pauses
                .iter()
                .zip([(15, 20), (31, 40), (63, 80), (79, 100), (79, 100)])
        {
            assert!((low..=high).contains(pause), "{pauses:?}");
        }
        backoff.reset();
        assert!(backoff.next() <= Duration::from_millis(20));
    }
}

//! A timeout that grows while calls are slow or time out, and shrinks again. Reads no clock.

use std::time::Duration;

/// The timeout aims to be this many times the duration of recent calls.
const MARGIN: u32 = 3;
/// After a fast call, the timeout shrinks by its distance from the target, divided by this number.
const SHRINK_DIVISOR: u32 = 4;

/// The timeout of a repeated call to one peer.
///
/// One call at most doubles the timeout, so a single stall barely delays detecting a later failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdaptiveTimeout {
    min: Duration,
    max: Duration,
    current: Duration,
}

impl AdaptiveTimeout {
    /// Starts at `min`, and never exceeds the greater of `min` and `max`.
    pub fn new(min: Duration, max: Duration) -> AdaptiveTimeout {
        AdaptiveTimeout {
            min,
            max: max.max(min),
            current: min,
        }
    }

    /// Returns the timeout of the next call.
    pub const fn get(&self) -> Duration {
        self.current
    }

    /// Returns by how much the timeout has grown.
    pub fn extension(&self) -> Duration {
        self.current.saturating_sub(self.min)
    }

    /// Records a call that was abandoned at its timeout.
    pub fn on_timeout(&mut self) {
        self.current = self.current.saturating_mul(2).min(self.max);
    }

    /// Records a call that was answered after `elapsed`.
    pub fn on_response(&mut self, elapsed: Duration) {
        let wanted = elapsed.saturating_mul(MARGIN).clamp(self.min, self.max);
        let excess = self.current.saturating_sub(wanted);
        self.current = if excess < self.min / SHRINK_DIVISOR {
            wanted.min(self.current.saturating_mul(2))
        } else {
            self.current - excess / SHRINK_DIVISOR
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeout() -> AdaptiveTimeout {
        AdaptiveTimeout::new(Duration::from_millis(100), Duration::from_millis(1_000))
    }

    fn after<const N: usize>(timeout: &mut AdaptiveTimeout, calls_ms: [u64; N]) -> [u128; N] {
        calls_ms.map(|ms| {
            timeout.on_response(Duration::from_millis(ms));
            timeout.get().as_millis()
        })
    }

    #[test]
    fn each_timed_out_call_doubles_the_timeout_up_to_the_maximum() {
        let mut timeout = timeout();
        let grown = [(); 5].map(|()| {
            timeout.on_timeout();
            timeout.get().as_millis()
        });
        assert_eq!(grown, [200, 400, 800, 1_000, 1_000]);
    }

    #[test]
    fn the_timeout_grows_with_slow_responses_and_returns_to_the_minimum() {
        let mut timeout = timeout();
        assert_eq!(after(&mut timeout, [30, 200, 200]), [100, 200, 400]);
        assert_eq!(after(&mut timeout, [200, 200, 1]), [600, 600, 475]);
        after(&mut timeout, [1; 11]);
        assert_eq!(timeout.extension(), Duration::ZERO);
    }

    #[test]
    fn one_very_slow_response_at_most_doubles_the_timeout() {
        assert_eq!(after(&mut timeout(), [60_000, 1]), [200, 175]);
    }
}

//! Retry delays that grow with the number of consecutive failures. Reads no clock and no
//! randomness.

use std::time::Duration;

/// Computes retry delays from the number of consecutive failures.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    growth: Growth,
    failures: u32,
}

#[derive(Clone, Copy, Debug)]
enum Growth {
    Exponential,
    Linear,
}

impl Backoff {
    /// Starts at `first`, and doubles with each failure up to `max`.
    pub const fn new(first: Duration, max: Duration) -> Backoff {
        Backoff {
            first,
            max,
            growth: Growth::Exponential,
            failures: 0,
        }
    }

    /// Starts at `step`, and adds it with each failure up to `max`.
    pub const fn linear(step: Duration, max: Duration) -> Backoff {
        Backoff {
            growth: Growth::Linear,
            ..Backoff::new(step, max)
        }
    }

    /// Returns the current delay, which has grown once for each recorded failure.
    pub fn delay(&self) -> Duration {
        let factor = match self.growth {
            Growth::Exponential => 1 << self.failures.min(16),
            Growth::Linear => self.failures.saturating_add(1),
        };
        self.first.saturating_mul(factor).min(self.max)
    }

    /// Records a failure.
    pub const fn grow(&mut self) {
        self.failures = self.failures.saturating_add(1);
    }

    /// Returns the current delay, and then records a failure.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay();
        self.grow();
        delay
    }

    /// Like [`Backoff::next_delay`] with jitter: `random`, from 0 to 1, scales the delay to between
    /// 80 and 100 %. So the result never exceeds the maximum delay.
    pub fn next_jittered(&mut self, random: f64) -> Duration {
        self.next_delay().mul_f64(0.8 + 0.2 * random)
    }

    /// Returns the number of failures since the last success.
    pub const fn failures(&self) -> u32 {
        self.failures
    }

    /// Records a success.
    pub const fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Duration = Duration::from_millis(20);
    const MAX: Duration = Duration::from_millis(100);

    fn delays_ms(backoff: &mut Backoff) -> [u128; 6] {
        std::array::from_fn(|_| backoff.next_delay().as_millis())
    }

    #[test]
    fn delay_doubles_up_to_the_maximum_and_resets() {
        let mut backoff = Backoff::new(FIRST, MAX);
        assert_eq!(delays_ms(&mut backoff), [20, 40, 80, 100, 100, 100]);
        backoff.reset();
        assert_eq!(backoff.delay(), FIRST);
    }

    #[test]
    fn linear_delay_grows_by_its_step() {
        let mut backoff = Backoff::linear(FIRST, MAX);
        assert_eq!(delays_ms(&mut backoff), [20, 40, 60, 80, 100, 100]);
    }

    #[test]
    fn jitter_only_shortens_the_delay() {
        let mut backoff = Backoff::new(MAX, MAX);
        assert_eq!(backoff.next_jittered(0.0), Duration::from_millis(80));
        assert_eq!(backoff.next_jittered(1.0), MAX);
    }
}

//! How large a partition's next batch may be.
//!
//! A batch that may have been written cannot be split, so one that is too large for a slow link or
//! a quota would time out for ever. The limit therefore grows only with acknowledgements.

use std::time::Duration;

/// The limit aims at acknowledgements within this time, far below the request timeout.
const LATENCY_TARGET: Duration = Duration::from_secs(1);
/// A quick acknowledgement says little about much larger batches: links allow short bursts.
const GROWTH_MAX: usize = 8;

#[derive(Clone, Copy, Debug)]
pub(super) struct BatchLimit {
    /// The size at which a batch stops accepting records, and below which the limit never falls.
    min: usize,
    max: usize,
    bytes: usize,
}

impl BatchLimit {
    pub(super) const fn new(min: usize, max: usize) -> BatchLimit {
        BatchLimit {
            min,
            max,
            bytes: min,
        }
    }

    pub(super) const fn min(self) -> usize {
        self.min
    }

    pub(super) const fn bytes(self) -> usize {
        self.bytes
    }

    /// Adapts to the acknowledgement of a batch of `size_bytes`, which took `latency`.
    pub(super) fn on_acknowledged(&mut self, size_bytes: usize, latency: Duration) {
        let in_time = size_bytes as u128 * LATENCY_TARGET.as_micros() / latency.as_micros().max(1);
        let in_time = usize::try_from(in_time).unwrap_or(usize::MAX);
        let grown = in_time.min(size_bytes.saturating_mul(GROWTH_MAX));
        self.bytes = grown.clamp(self.min, self.max);
    }

    /// Stays below half of a batch that a broker has refused, from now on.
    pub(super) fn on_refused(&mut self, size_bytes: usize) {
        self.max = (size_bytes / 2).clamp(self.min, self.max);
        self.bytes = self.bytes.min(self.max);
    }

    /// Starts again at the minimum, after a throttle or a failed attempt.
    pub(super) const fn reset(&mut self) {
        self.bytes = self.min;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUICK: Duration = Duration::from_millis(20);

    #[test]
    fn quick_acknowledgements_raise_the_limit_step_by_step() {
        let mut limit = BatchLimit::new(16_000, 1_000_000);
        let steps = [(); 3].map(|()| {
            limit.on_acknowledged(limit.bytes(), QUICK);
            limit.bytes()
        });
        assert_eq!(steps, [128_000, 1_000_000, 1_000_000]);
        limit.on_acknowledged(1_000_000, Duration::from_secs(10));
        assert_eq!(limit.bytes(), 100_000);
        limit.on_acknowledged(100, QUICK);
        assert_eq!(limit.bytes(), 16_000);
    }

    #[test]
    fn a_refused_size_is_never_tried_again() {
        let mut limit = BatchLimit::new(16_000, 1_000_000);
        limit.on_refused(128_000);
        limit.on_refused(900_000);
        limit.on_acknowledged(64_000, QUICK);
        assert_eq!(limit.bytes(), 64_000);
    }
}

//! Detects a move that would never end. Pure.

use ottla_types::MonotonicMs;

/// How long a move may go on without getting closer to its end than it has been before.
const STUCK_MS: u64 = 300_000;
/// After this long without a step, the move was waiting for its turn, its disks or the throttle.
const PAUSED_MS: u64 = 30_000;

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The fewest bytes that the copy has lacked, and when it first did.
    closest: Option<(u64, MonotonicMs)>,
    stepped_at: MonotonicMs,
}

impl Progress {
    pub(super) fn on_step(&mut self, now: MonotonicMs, missing_bytes: u64) {
        let was_paused = now.ms_since(self.stepped_at) >= PAUSED_MS;
        if was_paused || self.closest.is_none_or(|(bytes, _)| missing_bytes < bytes) {
            self.closest = Some((missing_bytes, now));
        }
        self.stepped_at = now;
    }

    pub(super) fn is_stuck(&self) -> bool {
        self.closest
            .is_some_and(|(_, at)| self.stepped_at.ms_since(at) >= STUCK_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_is_stuck_after_five_minutes_of_steps_that_bring_it_no_closer() {
        let stuck_at = |paused: std::ops::Range<u64>, missing: fn(u64) -> u64| {
            let mut progress = Progress::default();
            (0..1_000).filter(|s| !paused.contains(s)).find(|s| {
                progress.on_step(MonotonicMs(s * 1_000), missing(*s));
                progress.is_stuck()
            })
        };
        assert_eq!(stuck_at(0..0, |s| 1_000 - s), None);
        assert_eq!(stuck_at(0..0, |s| 100_u64.saturating_sub(s)), Some(400));
        assert_eq!(stuck_at(0..0, |s| s + s % 2 * 5), Some(300));
        assert_eq!(stuck_at(100..500, |s| s), Some(800));
    }
}

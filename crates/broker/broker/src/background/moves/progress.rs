//! Detects a move between disks that would never finish. This module does no I/O.

use ottla_types::MonotonicMs;

/// A move is stuck if the number of bytes left to copy reaches no new minimum for this long.
const STUCK_MS: u64 = 300_000;
/// A gap this long between two copy steps means that the move was paused by other moves, a stalled
/// disk or the throttle. The timer for a stuck move then starts again.
const PAUSED_MS: u64 = 30_000;

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The smallest number of bytes left to copy so far, and when that minimum was reached.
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
    fn a_move_is_stuck_if_its_remaining_bytes_do_not_shrink_for_five_minutes() {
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

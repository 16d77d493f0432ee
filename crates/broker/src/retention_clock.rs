//! The clock for time-based retention, which prevents a wall clock jump from deleting records early
//! (P-22).

use ottla_types::{MonotonicMs, WallClockMs};

/// Difference between wall clock and monotonic clock that is reported as a jump: 10 minutes.
const JUMP_MS: i64 = 600_000;

/// A wall clock that never advances faster than the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetentionClock {
    started: MonotonicMs,
    wall_at_start: WallClockMs,
    /// Whether the two clocks differed by more than `JUMP_MS` at the last check.
    diverged: bool,
}

impl RetentionClock {
    /// Creates a retention clock that trusts the current wall clock time.
    pub(crate) fn new(now: MonotonicMs, wall: WallClockMs) -> RetentionClock {
        RetentionClock {
            started: now,
            wall_at_start: wall,
            diverged: false,
        }
    }

    /// Returns the earlier of the wall clock and the startup time plus monotonic uptime. A forward
    /// correction of the wall clock therefore delays retention until the next restart.
    pub(crate) fn time(&self, now: MonotonicMs, wall: WallClockMs) -> WallClockMs {
        wall.min(self.expected_wall(now))
    }

    /// Returns whether the wall clock has jumped since the last call. Reports each jump once.
    pub(crate) fn has_jumped(&mut self, now: MonotonicMs, wall: WallClockMs) -> bool {
        let diverged = wall.0.abs_diff(self.expected_wall(now).0) > JUMP_MS.unsigned_abs();
        let before = std::mem::replace(&mut self.diverged, diverged);
        diverged && !before
    }

    fn expected_wall(&self, now: MonotonicMs) -> WallClockMs {
        let uptime_ms = i64::try_from(now.ms_since(self.started)).unwrap_or(i64::MAX);
        WallClockMs(self.wall_at_start.0.saturating_add(uptime_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    #[test]
    fn p22_a_jump_expires_nothing_early() {
        let at = |hours: i64| MonotonicMs(1_000 + (hours * HOUR).unsigned_abs());
        let wall = |hours: i64| WallClockMs(1_700_000_000_000 + hours * HOUR);
        let mut clock = RetentionClock::new(at(0), wall(0));
        assert_eq!(clock.time(at(5), wall(5)), wall(5));
        assert!(!clock.has_jumped(at(5), wall(5)));
        // A jump of two days forward is ignored and reported once.
        assert_eq!(clock.time(at(6), wall(54)), wall(6));
        assert!(clock.has_jumped(at(6), wall(54)));
        assert!(!clock.has_jumped(at(7), wall(55)));
        // The wall clock is corrected, then jumps backward.
        assert!(!clock.has_jumped(at(8), wall(8)));
        assert_eq!(clock.time(at(9), wall(3)), wall(3));
        assert!(clock.has_jumped(at(9), wall(3)));
    }
}

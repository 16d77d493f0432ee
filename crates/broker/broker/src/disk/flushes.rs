//! Lock-free tracking of flushes in flight, used to detect a stalled disk (guarantee
//! `slow-nodes-demoted`).

use std::sync::atomic::{AtomicU64, Ordering};

use ottla_types::MonotonicMs;

const IDLE: u64 = 0;

/// Start times of the flushes in flight.
pub(crate) struct Flushes {
    started_ms: Box<[AtomicU64]>,
}

impl Flushes {
    /// Creates a tracker with a fixed number of slots. Further concurrent flushes are not tracked.
    pub(crate) fn new(slots: usize) -> Flushes {
        Flushes {
            started_ms: (0..slots).map(|_| AtomicU64::new(IDLE)).collect(),
        }
    }

    /// Runs `flush` and tracks it while it is in flight.
    pub(crate) fn during<T>(&self, now: MonotonicMs, flush: impl FnOnce() -> T) -> T {
        let slot = self.begin(now);
        let result = flush();
        self.end(slot);
        result
    }

    /// Records the start of a flush. Returns its tracking slot, or `None` if all are in use.
    pub(crate) fn begin(&self, now: MonotonicMs) -> Option<usize> {
        self.started_ms.iter().position(|slot| {
            slot.compare_exchange(IDLE, now.0.max(1), Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
        })
    }

    /// Records that a flush has made progress, so that its age counts from `now`.
    pub(crate) fn renew(&self, slot: Option<usize>, now: MonotonicMs) {
        if let Some(slot) = slot {
            self.started_ms[slot].store(now.0.max(1), Ordering::Relaxed);
        }
    }

    pub(crate) fn end(&self, slot: Option<usize>) {
        if let Some(slot) = slot {
            self.started_ms[slot].store(IDLE, Ordering::Relaxed);
        }
    }

    /// Returns the age of the oldest flush in flight, or zero if there is none.
    pub(crate) fn longest_ms(&self, now: MonotonicMs) -> u64 {
        let started = self
            .started_ms
            .iter()
            .map(|slot| slot.load(Ordering::Relaxed));
        let oldest = started.filter(|started| *started != IDLE).min();
        oldest.map_or(0, |started| now.ms_since(MonotonicMs(started)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flushes_in_flight_are_tracked() {
        let flushes = Flushes::new(2);
        let at = MonotonicMs;
        assert_eq!(flushes.longest_ms(at(9_000)), 0);
        flushes.during(at(1_000), || {
            assert_eq!(flushes.longest_ms(at(1_500)), 500);
            flushes.during(at(1_400), || {
                assert_eq!(flushes.longest_ms(at(1_500)), 500);
                // With all tracking slots in use, a flush still runs.
                assert_eq!(flushes.during(at(1_450), || 7), 7);
            });
        });
        assert_eq!(flushes.longest_ms(at(9_000)), 0);
    }
}

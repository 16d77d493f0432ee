//! Lock-free tracking of flushes in flight, used to detect a stalled disk (P-24).

use std::sync::atomic::{AtomicU64, Ordering};

use ottla_types::MonotonicMs;

const IDLE: u64 = 0;

/// Start times of the flushes in flight.
pub(crate) struct Flushes {
    begun_ms: Box<[AtomicU64]>,
}

impl Flushes {
    /// Creates a tracker with a fixed number of slots. Further concurrent flushes are not tracked.
    pub(crate) fn new(at_once: usize) -> Flushes {
        Flushes {
            begun_ms: (0..at_once).map(|_| AtomicU64::new(IDLE)).collect(),
        }
    }

    /// Runs `flush` and tracks it while it is in flight.
    pub(crate) fn during<T>(&self, now: MonotonicMs, flush: impl FnOnce() -> T) -> T {
        let begun = now.0.max(1);
        let free = self.begun_ms.iter().find(|slot| {
            slot.compare_exchange(IDLE, begun, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
        });
        // Release the slot even on a panic, which would otherwise look like a permanent stall.
        let _freed = free.map(Freed);
        flush()
    }

    /// Returns the age of the oldest flush in flight, or zero if there is none.
    pub(crate) fn longest_ms(&self, now: MonotonicMs) -> u64 {
        let begun = self
            .begun_ms
            .iter()
            .map(|slot| slot.load(Ordering::Relaxed));
        let oldest = begun.filter(|begun| *begun != IDLE).min();
        oldest.map_or(0, |begun| now.ms_since(MonotonicMs(begun)))
    }
}

/// Releases a flush tracking slot on drop.
struct Freed<'a>(&'a AtomicU64);

impl Drop for Freed<'_> {
    fn drop(&mut self) {
        self.0.store(IDLE, Ordering::Relaxed);
    }
}

//! Lock-free tracking of flushes in flight, used to detect a stalled disk (P-24).

use std::sync::atomic::{AtomicU64, Ordering};

use ottla_types::MonotonicMs;

const IDLE: u64 = 0;

/// The flushes under way, by when they began.
pub(crate) struct Flushes {
    begun_ms: Box<[AtomicU64]>,
}

impl Flushes {
    /// For at most so many at once; what is beyond is not seen.
    pub(crate) fn new(at_once: usize) -> Flushes {
        Flushes {
            begun_ms: (0..at_once).map(|_| AtomicU64::new(IDLE)).collect(),
        }
    }

    /// Runs a flush that is seen while it lasts.
    pub(crate) fn during<T>(&self, now: MonotonicMs, flush: impl FnOnce() -> T) -> T {
        let begun = now.0.max(1);
        let free = self.begun_ms.iter().find(|slot| {
            slot.compare_exchange(IDLE, begun, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
        });
        // Freed also where the flush panics: a stall that never ends would be seen.
        let _freed = free.map(Freed);
        flush()
    }

    /// How long the oldest has been under way; zero if there is none.
    pub(crate) fn longest_ms(&self, now: MonotonicMs) -> u64 {
        let begun = self
            .begun_ms
            .iter()
            .map(|slot| slot.load(Ordering::Relaxed));
        let oldest = begun.filter(|begun| *begun != IDLE).min();
        oldest.map_or(0, |begun| now.ms_since(MonotonicMs(begun)))
    }
}

/// Frees the place when it is dropped.
struct Freed<'a>(&'a AtomicU64);

impl Drop for Freed<'_> {
    fn drop(&mut self) {
        self.0.store(IDLE, Ordering::Relaxed);
    }
}

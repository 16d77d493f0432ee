//! Decides when a journal sync may begin while earlier syncs are in flight
//! (docs/internals/storage.md#overlapping-syncs).
//!
//! A network volume completes several concurrent syncs as fast as one, so an append that has just
//! missed a sync need not wait for it to end. A device that runs syncs one after another only gets
//! slower with overlapping syncs. When that is measured, overlapping is paused.

use ottla_types::MonotonicMs;

/// Maximum number of journal syncs in flight per disk. They begin at even intervals.
pub(crate) const SYNCS_MAX: usize = 5;
/// Syncs faster than this never overlap, because waiting for one costs less than waking another
/// thread.
const SYNC_MICROS_MIN: u64 = 2_000;
/// Maximum number of syncs that run one at a time before overlapping is tried again.
const PAUSE_MAX: u32 = 1_024;

/// The syncs of one disk.
#[derive(Clone, Default)]
pub(super) struct Overlap {
    in_flight: usize,
    last_begun: MonotonicMs,
    /// The durations of the last two syncs that began with no other in flight, the latest first.
    alone_micros: [u64; 2],
    /// How many more syncs must run one at a time before overlapping is tried again.
    pause: u32,
    /// The number of syncs for which overlapping was last paused. It doubles after a slow
    /// overlapping sync, and shrinks after a fast one.
    backoff: u32,
}

impl Overlap {
    /// Returns the time from which the next sync may begin, or `None` if one must end first.
    pub(super) fn next_begin(&self) -> Option<MonotonicMs> {
        if self.is_idle() {
            return Some(self.last_begun);
        }
        let micros = self.usual_micros();
        let interval_ms = (micros / SYNCS_MAX as u64).div_ceil(1_000);
        (self.in_flight < SYNCS_MAX && self.pause == 0 && micros >= SYNC_MICROS_MIN)
            .then(|| self.last_begun.plus_ms(interval_ms))
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight == 0
    }

    /// Records the begin of a sync, and returns whether another is in flight.
    pub(super) fn begin(&mut self, now: MonotonicMs) -> bool {
        self.last_begun = now;
        self.in_flight += 1;
        self.in_flight > 1
    }

    /// Records the end of a sync. `overlapped` is what [`Overlap::begin`] returned.
    pub(super) fn end(&mut self, overlapped: bool, micros: u64) {
        self.in_flight -= 1;
        if !overlapped {
            self.alone_micros = [micros, self.alone_micros[0]];
            self.pause = self.pause.saturating_sub(1);
        } else if micros <= self.usual_micros() * 3 / 2 {
            self.backoff = self.backoff * 7 / 8;
        } else if self.pause == 0 {
            self.backoff = (self.backoff * 2).clamp(2, PAUSE_MAX);
            self.pause = self.backoff;
        }
    }

    /// Returns the typical duration of a sync without overlap: the shorter of the last two, so that
    /// one outlier is ignored.
    fn usual_micros(&self) -> u64 {
        self.alone_micros[0].min(self.alone_micros[1])
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Returns the mean milliseconds until an append is durable, with one append per millisecond.
    /// `end_of` models the device: from a sync's start time and the previous sync's end time, it
    /// computes the sync's end time.
    fn mean_wait_ms(end_of: impl Fn(u64, u64) -> u64) -> u64 {
        const APPENDS: u64 = 100_000;
        let mut overlap = Overlap::default();
        let mut syncs = VecDeque::new();
        let mut oldest = 0;
        let mut last_end = 0;
        let mut waited = 0;
        for now in 0..APPENDS {
            while let Some(&(begun, end, overlapped)) = syncs.front()
                && end <= now
            {
                overlap.end(overlapped, (end - begun) * 1_000);
                syncs.pop_front();
            }
            if overlap.next_begin().is_some_and(|at| at.0 <= now) {
                last_end = end_of(now, last_end);
                syncs.push_back((now, last_end, overlap.begin(MonotonicMs(now))));
                waited += (oldest..=now).map(|at| last_end - at).sum::<u64>();
                oldest = now + 1;
            }
        }
        waited / APPENDS
    }

    #[test]
    fn syncs_overlap_only_where_that_shortens_the_wait() {
        // One sync at a time would give 59 ms.
        assert!(mean_wait_ms(|now, _| now + 40) <= 44);
        assert!(mean_wait_ms(|now, busy_until| now.max(busy_until) + 40) <= 62);
    }
}

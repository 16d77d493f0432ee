//! The clock, measurement window and progress of a benchmark run.
//!
//! Times are nanoseconds since the start of the run.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use tokio::time::Instant;

const INTERVALS: u64 = 100;
/// Minimum length of a timeline interval. Shorter intervals would only show batching noise.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The state that the clients of one run share: its clock, its measurement window and its counters.
/// Another thread can use it to watch the progress or to stop the run early.
#[derive(Debug)]
pub struct Run {
    began: Instant,
    window_start_ns: u64,
    end_ns: AtomicU64,
    interval_ns: u64,
    written_bytes_max: u64,
    is_written: AtomicBool,
    records: AtomicU64,
    bytes: AtomicU64,
}

impl Run {
    pub(crate) fn new(warm_up: Duration, duration: Duration, written_bytes_max: u64) -> Run {
        let interval = Duration::from_nanos(nanos(duration) / INTERVALS);
        Run {
            began: Instant::now(),
            window_start_ns: nanos(warm_up),
            end_ns: AtomicU64::new(nanos(warm_up.saturating_add(duration))),
            interval_ns: nanos(interval.max(INTERVAL_MIN)),
            written_bytes_max,
            is_written: AtomicBool::new(false),
            records: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
        }
    }

    /// Ends the run now, keeping the measurements so far.
    pub fn stop(&self) {
        self.end_ns.fetch_min(self.now_ns(), Ordering::Relaxed);
    }

    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Returns the number of records sent or consumed so far, including the warm-up.
    pub fn records(&self) -> u64 {
        self.records.load(Ordering::Relaxed)
    }

    pub(crate) fn now_ns(&self) -> u64 {
        self.at_ns(Instant::now())
    }

    pub(crate) fn at_ns(&self, at: Instant) -> u64 {
        nanos(at.saturating_duration_since(self.began))
    }

    pub(crate) fn instant(&self, at_ns: u64) -> Instant {
        self.began + Duration::from_nanos(at_ns)
    }

    pub(crate) fn end_ns(&self) -> u64 {
        self.end_ns.load(Ordering::Relaxed)
    }

    pub(crate) fn interval_ns(&self) -> u64 {
        self.interval_ns
    }

    pub(crate) fn window_start_ns(&self) -> u64 {
        self.window_start_ns
    }

    /// Returns the length of the measurement window.
    pub(crate) fn window_ns(&self) -> u64 {
        self.end_ns().saturating_sub(self.window_start_ns)
    }

    /// Returns `at_ns` relative to the start of the measurement window, or `None` if it is outside
    /// the window.
    pub(crate) fn offset_in_window(&self, at_ns: u64) -> Option<u64> {
        let since = at_ns.checked_sub(self.window_start_ns)?;
        (at_ns < self.end_ns()).then_some(since)
    }

    pub(crate) fn add_read(&self, records: u64) {
        self.records.fetch_add(records, Ordering::Relaxed);
    }

    /// Counts produced records, and stops the run when the byte limit is reached.
    pub(crate) fn add_written(&self, records: u64, bytes: u64) {
        self.records.fetch_add(records, Ordering::Relaxed);
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if before.saturating_add(bytes) >= self.written_bytes_max {
            self.stop();
        }
    }

    pub(crate) fn end_writing(&self) {
        self.is_written.store(true, Ordering::Release);
    }

    pub(crate) fn is_written(&self) -> bool {
        self.is_written.load(Ordering::Acquire)
    }
}

pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_measurement_window_excludes_the_warm_up_and_the_end_time() {
        let run = Run::new(Duration::from_nanos(10), Duration::from_nanos(90), u64::MAX);
        let counted = [9, 10, 99, 100].map(|at| run.offset_in_window(at));
        assert_eq!(counted, [None, Some(0), Some(89), None]);
        assert_eq!(run.window_ns(), 90);
    }

    #[tokio::test]
    async fn a_run_ends_early_at_its_limit_of_written_bytes() {
        let run = Run::new(Duration::ZERO, Duration::from_secs(60), 1000);
        run.add_written(1, 999);
        assert_eq!(run.end_ns(), 60_000_000_000);
        run.add_written(1, 1);
        assert!(run.end_ns() <= run.now_ns());
    }
}

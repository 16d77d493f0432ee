//! Limits the bytes that are in flight towards a disk (docs/internals/storage.md#slow-work).
//!
//! The page cache takes writes much faster than a disk. Without a limit, each flush of an
//! overloaded disk would be larger than the one before, and hold up all other syncs for seconds.

/// How long the bytes of one window should take to become durable.
const TARGET_MS: u64 = 250;
/// By default a window grows to at most this multiple of its minimum size. The cap is needed
/// because a cloud disk can drop from its burst rate to its base rate at any moment.
const GROWTH_MAX: usize = 16;
/// A slow flush counts as evidence of high latency only if it had at most this multiple of the
/// minimum window in flight. With more bytes, low bandwidth may be the cause.
const FEW_BYTES_FACTOR: usize = 4;
/// The number of slow flushes at the minimum window after which the latency target is raised. The
/// first few may only be slow because they queued behind the writes of a larger window.
const SLOW_AT_MIN_MAX: u64 = 4;
/// A flush faster than this does not show the disk's bandwidth, because the previous flush may
/// already have written its bytes.
const MEASURABLE_MS: u64 = 10;

/// A congestion window: it grows while it is used and the disk keeps up, and shrinks otherwise.
pub struct Window {
    bytes: usize,
    bytes_min: usize,
    bytes_max: usize,
    /// The time in which one window should become durable. It exceeds [`TARGET_MS`] if even the
    /// minimum window takes longer. The delay is then the latency of the disk or the network, and
    /// shrinking the window would only lower the throughput.
    target_ms: u64,
    /// The number of slow measurements at the minimum window since the last fast one.
    slow_at_min: u64,
}

impl Window {
    pub fn new(bytes_min: usize) -> Window {
        Window {
            bytes: 2 * bytes_min,
            bytes_min,
            bytes_max: GROWTH_MAX * bytes_min,
            target_ms: TARGET_MS,
            slow_at_min: 0,
        }
    }

    /// Returns this window with a maximum size of `bytes_max`.
    pub fn up_to(self, bytes_max: usize) -> Window {
        Window {
            bytes: self.bytes.min(bytes_max),
            bytes_min: self.bytes_min.min(bytes_max),
            bytes_max,
            ..self
        }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adjusts the window to a measurement: `in_flight` bytes were not durable yet, and the oldest
    /// of them took `took_ms` to become durable.
    pub fn on_durable(&mut self, in_flight: usize, took_ms: u64) {
        if took_ms < MEASURABLE_MS {
            let used = in_flight.min(self.bytes);
            self.bytes = (used + used.div_ceil(8)).clamp(self.bytes, self.bytes_max);
            return;
        }
        self.adjust_target(in_flight, took_ms);
        let in_time = |bytes: usize| {
            let scaled = bytes as u64 * self.target_ms / took_ms.max(self.target_ms / 2);
            usize::try_from(scaled).unwrap_or(usize::MAX)
        };
        let bytes = match took_ms > self.target_ms {
            true => in_time(self.bytes),
            false => in_time(in_flight.min(self.bytes)).max(self.bytes),
        };
        self.bytes = bytes.clamp(self.bytes_min, self.bytes_max);
    }

    /// Halves the window because a flush had to queue for the disk. The duration of such a flush is
    /// not measured, since it says nothing about the disk's latency.
    pub fn on_congestion(&mut self) {
        self.bytes = (self.bytes / 2).max(self.bytes_min);
    }

    fn adjust_target(&mut self, in_flight: usize, took_ms: u64) {
        if took_ms <= TARGET_MS {
            self.target_ms = TARGET_MS;
            self.slow_at_min = 0;
            return;
        }
        self.target_ms = self.target_ms.min(2 * took_ms);
        if self.bytes == self.bytes_min && in_flight <= FEW_BYTES_FACTOR * self.bytes_min {
            self.slow_at_min += 1;
        }
        if self.slow_at_min == SLOW_AT_MIN_MAX {
            self.target_ms = 2 * took_ms;
            self.slow_at_min = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the window after it has always been full, on a disk with this latency and bandwidth.
    fn settle(window: &mut Window, latency_ms: u64, bytes_per_ms: u64) -> usize {
        for _ in 0..40 {
            window.on_durable(
                window.bytes,
                latency_ms + window.bytes as u64 / bytes_per_ms,
            );
        }
        window.bytes
    }

    #[test]
    fn the_window_adapts_to_the_disks_bandwidth_but_does_not_shrink_for_its_latency() {
        let mut window = Window::new(1_000);
        window.on_durable(10, 1);
        assert_eq!(window.bytes, 2_000, "an unused window does not grow");
        assert_eq!(settle(&mut window, 0, 1_000), 16_000);
        assert_eq!(settle(&mut window, 0, 20), 5_000);
        assert_eq!(settle(&mut window, 300, 1_000), 16_000);
        window.on_durable(1_000, 0);
        window.on_durable(16_000, 316);
        assert_eq!(
            window.bytes, 16_000,
            "a flush with nothing to write changes nothing"
        );
        assert_eq!(settle(&mut window, 0, 1), 2_000);
    }

    #[test]
    fn queueing_after_a_burst_is_not_mistaken_for_disk_latency() {
        let mut window = Window::new(1_000);
        for in_flight in (4_000..16_000).step_by(1_000) {
            window.on_durable(in_flight, in_flight as u64 / 5);
        }
        assert_eq!(settle(&mut window, 0, 5), 1_250);
    }
}

//! Measures how much work this broker does, so that the controller can tell load from a fault
//! (docs/internals/storage.md#slow-work).

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering},
    thread::ThreadId,
    time::Duration,
};

use rustix::time::{ClockId, clock_gettime};

use ottla_metadata::detector::{DiskLoad, NodeLoad, Reading, Work};
use ottla_types::MonotonicMs;

use crate::{
    disk::{Class, Disk, PROBE_INTERVAL_MS},
    handle::Shared,
    runtime::clock::Clock,
};

/// The number of samples over which a rate is averaged. It matches the number of slow probes that
/// lead to a demotion, so that load from before a fault cannot explain the slowness.
const WINDOW_SAMPLES: usize = 7;
const WINDOW_MS: u64 = WINDOW_SAMPLES as u64 * PROBE_INTERVAL_MS;
/// A disk has a backlog if work waited for it in this many samples of a window.
const BACKLOG_SAMPLES_MIN: usize = 5;

pub(crate) async fn watch_load(shared: Arc<Shared>) {
    let mut disks = Vec::from_iter(shared.disks().iter().map(|_| DiskRates::default()));
    let mut network = Rate::default();
    let mut network_baseline = Baseline::default();
    let session = Duration::from_millis(shared.config.server.cluster.broker_session_timeout_ms);
    let mut cpu = CpuRates::default();
    loop {
        let now = shared.clock.now();
        let settings = shared.image.load().detector_settings(session);
        let holds_batches = shared.held_batches.usage().used > 0;
        for (rates, disk) in disks.iter_mut().zip(shared.disks().iter()) {
            let is_fast =
                settings.is_some_and(|all| disk.reading(now).typical_ms() < all.disks.floor_ms);
            rates.note_backlog(
                holds_batches
                    || disk.scheduler.has_backlog(Class::LargeFlush)
                    || disk.scheduler.has_backlog(Class::Read),
            );
            *disk.load.lock() = rates.sample(now, disk, is_fast);
        }
        let metrics = &shared.metrics;
        let traffic = metrics.bytes_in.get()
            + metrics.bytes_out.get()
            + metrics.replication_bytes_in.get()
            + metrics.replication_bytes_out.get();
        let is_fast =
            |ping: Reading| settings.is_some_and(|all| ping.typical_ms() < all.links.floor_ms);
        let are_fast = shared
            .gauges
            .links
            .lock()
            .values()
            .all(|link| is_fast(link.read(now)));
        let mut load = NodeLoad {
            network_bytes: network_baseline.sample(network.sample(now, traffic), are_fast),
            ..NodeLoad::default()
        };
        // Measure CPU use only in production, because simulated brokers share one thread.
        if matches!(shared.clock, Clock::System(_)) {
            load.cpu_ms_per_s = cpu.sample_process(now);
            load.runnable_ms_per_s = cpu.sample_thread(now).unwrap_or(0);
        }
        *shared.gauges.load.lock() = load;
        shared
            .clock
            .tick(Duration::from_millis(PROBE_INTERVAL_MS))
            .await;
    }
}

/// The recent values of a running total, oldest first.
#[derive(Default)]
struct Rate(VecDeque<(MonotonicMs, u64)>);

impl Rate {
    /// Returns the growth per second.
    fn sample(&mut self, now: MonotonicMs, total: u64) -> u64 {
        self.0.push_back((now, total));
        while self
            .0
            .get(1)
            .is_some_and(|(at, _)| now.ms_since(*at) >= WINDOW_MS)
        {
            self.0.pop_front();
        }
        let (since, before) = self.0[0];
        total.saturating_sub(before) * 1_000 / now.ms_since(since).max(1)
    }
}

/// Tracks [`Work::baseline_per_s`]: the rate of work that the broker sustained while its probes
/// were still fast.
#[derive(Default)]
struct Baseline {
    /// The latest rates since the probes were last slow.
    while_fast: VecDeque<u64>,
    per_s: u64,
}

impl Baseline {
    fn sample(&mut self, per_s: u64, is_fast: bool) -> Work {
        self.while_fast.push_front(per_s);
        self.while_fast
            .truncate(if is_fast { WINDOW_SAMPLES } else { 0 });
        if self.while_fast.len() == WINDOW_SAMPLES {
            self.per_s = self.while_fast.iter().copied().fold(per_s, u64::min);
        }
        let baseline_per_s = self.per_s;
        Work {
            per_s,
            baseline_per_s,
        }
    }
}

#[derive(Default)]
struct DiskRates {
    /// Bytes read, plus the appended bytes that acknowledgements wait for, counted when they are
    /// durable.
    flushed: Rate,
    /// Bytes read, plus the bytes of large flushes that write in steps, counted after each step.
    written_back: Rate,
    /// Bytes read, plus all appended bytes, counted when they reach the page cache. This includes
    /// writes that the kernel flushes on its own.
    requested: Rate,
    operations: Rate,
    journaled: Rate,
    bytes_baseline: Baseline,
    operations_baseline: Baseline,
    written_back_bytes: u64,
    /// Whether work waited for the disk, in the latest samples.
    backlogs: VecDeque<bool>,
}

impl DiskRates {
    fn note_backlog(&mut self, has_backlog: bool) {
        self.backlogs.push_front(has_backlog);
        self.backlogs.truncate(WINDOW_SAMPLES);
    }

    fn sample(&mut self, now: MonotonicMs, disk: &Disk, is_fast: bool) -> DiskLoad {
        let counts = disk.log_dir.io_counts();
        if counts.written_back_bytes > self.written_back_bytes {
            self.written_back_bytes = counts.written_back_bytes;
            disk.scheduler.on_progress(now);
        }
        let read = disk.read_bytes.get();
        // Take the larger of the two rates, not their sum, because a flush in steps counts in both.
        let flushed = self.flushed.sample(now, read + disk.flushed_bytes.get());
        let written_back = self
            .written_back
            .sample(now, read + counts.written_back_bytes);
        let transferred = flushed.max(written_back);
        let requested = self
            .requested
            .sample(now, read + disk.space.appended_bytes());
        let mut bytes = self.bytes_baseline.sample(transferred, is_fast);
        bytes.per_s = transferred.max(requested);
        // If the load grows slowly, the disk saturates at about the baseline rate and only its
        // backlog grows. Halve the baseline then, so that the controller sees overload instead of a
        // fault.
        if self.backlogs.iter().filter(|waited| **waited).count() >= BACKLOG_SAMPLES_MIN {
            bytes.baseline_per_s /= 2;
        }
        let journaled = disk.log_dir.journal_stats().written_bytes;
        disk.journal_bytes_per_s
            .store(self.journaled.sample(now, journaled), Ordering::Relaxed);
        let operations = self.operations.sample(now, counts.operations);
        DiskLoad {
            bytes,
            operations: self.operations_baseline.sample(operations, is_fast),
        }
    }
}

#[derive(Default)]
struct CpuRates {
    process: Rate,
    /// The network threads that this task has run on.
    threads: Vec<(ThreadId, Rate)>,
}

impl CpuRates {
    fn sample_process(&mut self, now: MonotonicMs) -> u64 {
        let used = clock_gettime(ClockId::ProcessCPUTime);
        let used_ms = used.tv_sec * 1_000 + used.tv_nsec / 1_000_000;
        self.process.sample(now, used_ms.unsigned_abs())
    }

    /// The first two fields of `schedstat` are the nanoseconds on a CPU and in its queue (Linux,
    /// `Documentation/scheduler/sched-stats.rst`). A stopped process gains neither.
    fn sample_thread(&mut self, now: MonotonicMs) -> Option<u64> {
        let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
        let fields = text.split(' ').take(2).map(str::parse::<u64>);
        let runnable_ns = fields.sum::<Result<u64, _>>().ok()?;
        let own = std::thread::current().id();
        if self.threads.iter().all(|(id, _)| *id != own) {
            self.threads.push((own, Rate::default()));
        }
        let (_, rate) = self.threads.iter_mut().find(|(id, _)| *id == own)?;
        Some(rate.sample(now, runnable_ns / 1_000_000))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_baseline_is_the_rate_from_before_the_probes_became_slow() {
        let mut baseline = Baseline::default();
        // The probes need a few samples to show that the rate of 90 is too much.
        for per_s in [50; 7].into_iter().chain([10; 7]).chain([90; 4]) {
            baseline.sample(per_s, true);
        }
        for is_fast in [false, true, true].repeat(10) {
            assert_eq!(baseline.sample(90, is_fast).baseline_per_s, 10);
        }
    }

    #[test]
    fn a_rate_forgets_a_burst_after_its_window() {
        let mut rate = Rate::default();
        assert_eq!(rate.sample(MonotonicMs(0), 50), 0);
        let later = Vec::from_iter((1..=8).map(|at| rate.sample(MonotonicMs(at * 400), 2_850)));
        assert_eq!([later[0], later[6], later[7]], [7_000, 1_000, 0]);
    }
}

//! Limits the large flushes that run on a disk at once, so that a small sync finds only a short
//! queue at the device (guarantee `tenant-fairness`). Also tracks their progress, to distinguish a
//! busy disk from a stalled one (guarantee `slow-nodes-demoted`).

use std::sync::Arc;

use parking_lot::Mutex;

use ottla_budget::Tenant;
use ottla_types::{MonotonicMs, TopicId};

use crate::runtime::{
    clock::Clock,
    fair_queue::FairQueue,
    window::Window,
    worker_pool::{Job, WorkerPool},
};

/// How much of an operation's wait can be attributed to queueing behind large flushes. Any longer
/// wait counts towards a stall.
const QUEUED_MS_MAX: u64 = 10_000;
/// The maximum size of a disk's flush window, as a multiple of its minimum size.
const GROWTH_MAX: usize = 64;

pub(crate) struct LargeFlushes {
    pool: Arc<WorkerPool>,
    /// The size from which a flush is large.
    bytes_min: usize,
    state: Mutex<State>,
}

struct State {
    queue: FairQueue<Flush>,
    running_bytes: usize,
    /// Limits the total size of the large flushes that run at once.
    window: Window,
    last_progress: MonotonicMs,
}

impl State {
    fn is_oversized(&self, bytes: usize) -> bool {
        bytes > 2 * self.window.bytes()
    }
}

struct Flush {
    topic_id: TopicId,
    bytes: usize,
    job: Job,
}

impl LargeFlushes {
    /// `log_window_min` is the smallest window of one log, in bytes.
    pub(crate) fn new(pool: Arc<WorkerPool>, log_window_min: usize) -> LargeFlushes {
        LargeFlushes {
            pool,
            bytes_min: log_window_min / 2,
            state: Mutex::new(State {
                queue: FairQueue::default(),
                running_bytes: 0,
                window: Window::new(log_window_min).up_to(GROWTH_MAX * log_window_min),
                last_progress: MonotonicMs(0),
            }),
        }
    }

    /// Runs a flush of `bytes` on the pool. A large flush first waits until it fits into the disk's
    /// window. `job` must call its argument after each sync, to report progress.
    pub(crate) fn submit(
        self: &Arc<Self>,
        clock: &Clock,
        tenant: Option<&Tenant>,
        topic_id: TopicId,
        bytes: usize,
        job: impl FnOnce(&dyn Fn()) + Send + 'static,
    ) {
        if bytes < self.bytes_min {
            return self.pool.submit_for(tenant, || job(&|| {}));
        }
        let this = Arc::downgrade(self);
        let job_clock = clock.clone();
        let on_sync = move || {
            if let Some(this) = this.upgrade() {
                this.on_progress(job_clock.now());
            }
        };
        let job = Box::new(move || job(&on_sync));
        // Share the disk among a tenant's topics too, because one administrator may have created
        // the topics of all applications.
        let flush = Flush {
            topic_id,
            bytes,
            job,
        };
        self.state
            .lock()
            .queue
            .push_grouped(tenant, flush, |flush| flush.topic_id);
        self.admit(clock);
    }

    /// Returns whether a flush is so far beyond the window that it must write in steps, as for a
    /// huge batch.
    pub(crate) fn is_oversized(&self, bytes: usize) -> bool {
        bytes >= self.bytes_min && self.state.lock().is_oversized(bytes)
    }

    /// Returns whether a flush of `bytes` would have to queue behind other large flushes.
    pub(crate) fn is_congested_for(&self, bytes: usize) -> bool {
        bytes >= self.bytes_min && self.has_backlog()
    }

    /// Returns whether any large flush is queued.
    pub(crate) fn has_backlog(&self) -> bool {
        self.state.lock().queue.has_waiting()
    }

    /// Records that a large flush or a sync in steps has made progress.
    pub(crate) fn on_progress(&self, now: MonotonicMs) {
        self.state.lock().last_progress = now;
    }

    /// Returns how much of an operation's `waiting_ms` counts towards a stall. Time during which
    /// large flushes made progress does not count, up to [`QUEUED_MS_MAX`].
    pub(crate) fn unexplained_ms(&self, waiting_ms: u64, now: MonotonicMs) -> u64 {
        let quiet_ms = now.ms_since(self.state.lock().last_progress);
        quiet_ms.clamp(waiting_ms.saturating_sub(QUEUED_MS_MAX), waiting_ms)
    }

    fn admit(self: &Arc<Self>, clock: &Clock) {
        loop {
            let mut state = self.state.lock();
            // Even if the window is full, each tenant may run one flush.
            let is_full = state.running_bytes >= state.window.bytes();
            state.queue.running_max = if is_full { 1 } else { usize::MAX };
            let Some((tenant, Flush { bytes, job, .. })) = state.queue.begin() else {
                return;
            };
            let in_flight = state.running_bytes + bytes;
            // An oversized flush writes one step at a time. Charge only one step, so that other
            // flushes can run beside it.
            let charged = if state.is_oversized(bytes) {
                4 * self.bytes_min
            } else {
                bytes
            };
            state.running_bytes += charged;
            drop(state);
            let this = Arc::downgrade(self);
            let clock = clock.clone();
            let began = clock.now();
            self.pool.submit_for(tenant.clone().as_ref(), move || {
                job();
                let Some(this) = this.upgrade() else { return };
                let now = clock.now();
                let mut state = this.state.lock();
                state.queue.end(tenant.as_ref());
                state.running_bytes -= charged;
                state.window.on_durable(in_flight, now.ms_since(began));
                state.last_progress = now;
                drop(state);
                this.admit(&clock);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::WallClockMs;

    use super::*;
    use crate::runtime::clock::DrivenClock;

    fn clock() -> Clock {
        let clock = Arc::new(DrivenClock::default());
        clock.set(MonotonicMs(60_000), WallClockMs(0));
        Clock::Driven(clock)
    }

    fn topic(number: u128) -> TopicId {
        TopicId::new(uuid::Uuid::from_u128(number)).unwrap()
    }

    /// Returns a queue of large flushes whose window starts at 800 bytes.
    fn flushes() -> Arc<LargeFlushes> {
        Arc::new(LargeFlushes::new(Arc::new(WorkerPool::manual()), 400))
    }

    #[test]
    fn small_flushes_and_other_tenants_overtake_a_backlog_of_large_flushes() {
        let flushes = flushes();
        let (ran, order) = std::sync::mpsc::channel();
        let sizes = [("greedy", 800); 3]
            .into_iter()
            .chain([("modest", 500), ("small", 10)]);
        for (name, bytes) in sizes {
            let ran = ran.clone();
            flushes.submit(
                &clock(),
                Some(&Tenant::named(name)),
                topic(1),
                bytes,
                move |_| ran.send(name).unwrap(),
            );
        }
        let take_all = || Vec::from_iter(std::iter::from_fn(|| flushes.pool.take()));
        for expected in [&["greedy", "modest", "small"][..], &["greedy", "greedy"]] {
            take_all().into_iter().for_each(|job| job());
            assert_eq!(Vec::from_iter(order.try_iter()), expected);
        }
    }

    #[test]
    fn the_large_flushes_of_one_tenants_topics_take_turns() {
        let flushes = flushes();
        let (ran, order) = std::sync::mpsc::channel();
        for number in [1, 1, 1, 1, 1, 2, 2, 3] {
            let ran = ran.clone();
            flushes.submit(&clock(), None, topic(number), 800, move |_| {
                ran.send(number).unwrap()
            });
        }
        while let Some(job) = flushes.pool.take() {
            job();
        }
        assert_eq!(Vec::from_iter(order.try_iter()), [1, 1, 2, 3, 1, 2, 1, 1]);
    }

    #[test]
    fn each_sync_within_a_large_flush_counts_as_disk_progress() {
        for (bytes, expected) in [(10, 3_000), (500, 200)] {
            let flushes = flushes();
            let running = Arc::clone(&flushes);
            flushes.submit(&clock(), None, topic(1), bytes, move |on_sync| {
                on_sync();
                assert_eq!(running.unexplained_ms(3_000, MonotonicMs(60_200)), expected);
            });
            flushes.pool.take().unwrap()();
        }
    }

    #[test]
    fn a_wait_behind_progressing_large_flushes_is_no_stall_for_up_to_ten_seconds() {
        let flushes = flushes();
        for (bytes, expected) in [(10, [0, 3_000, 13_000]), (500, [0, 200, 3_000])] {
            flushes.submit(&clock(), None, topic(1), bytes, |_| {});
            flushes.pool.take().unwrap()();
            let unexplained = |ms| flushes.unexplained_ms(ms, MonotonicMs(60_200));
            assert_eq!([0, 3_000, 13_000].map(unexplained), expected);
        }
    }
}

//! Decides when each blocking job of one disk begins, and on which threads
//! (docs/internals/storage.md#disk-scheduler).
//!
//! A job names its [`Class`], and the table in `classes.rs` gives the rest. It first waits for its
//! class's limit (`admission.rs`), and then for a thread, which tenants share equally (guarantee
//! `tenant-fairness`). The simulator runs the same table, and takes the place of the threads.
//!
//! # Invariants
//! * Submitting never blocks.
//! * No thread serves two disks, so a disk that hangs delays no other (guarantee
//!   `disk-failure-isolation`).

mod admission;
mod classes;
mod time_share;

use std::{io, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::sync::Notify;

use ottla_ledger::Tenant;
use ottla_types::{MonotonicMs, TopicId};

use crate::{
    config::BrokerConfig,
    runtime::{
        clock::Clock,
        worker_pool::{Executor, Job, WorkerPool},
    },
};
use admission::{Admission, Permit, Waiting};
pub(crate) use classes::Class;
use classes::{Limit, Threads};
use time_share::TimeShare;

pub(crate) struct Scheduler {
    clock: Clock,
    /// One pool for each of [`Threads::ALL`].
    pools: Vec<WorkerPool>,
    admission: Mutex<Admission>,
    time_share: TimeShare,
    /// Notified when jobs wait for the end of a pause.
    has_paused: Notify,
    /// The size from which a flush is large. The others together fit into the smallest window.
    large_bytes_min: usize,
}

impl Scheduler {
    /// Starts the disk's threads. Poll [`Scheduler::end_pauses`] too.
    pub(crate) fn start(
        executor: Executor,
        clock: Clock,
        config: &BrokerConfig,
    ) -> io::Result<Arc<Scheduler>> {
        let sizes = config.server.threads;
        let pool = |threads: Threads| {
            let pool = executor.start(threads.name(), threads.count(&sizes))?;
            Ok(pool.with_threads_per_tenant(threads.per_tenant(&sizes)))
        };
        let pools = Threads::ALL.into_iter().map(pool);
        Ok(Arc::new(Scheduler {
            clock,
            pools: pools.collect::<io::Result<_>>()?,
            admission: Mutex::new(Admission::new(sizes, config.flush_window_bytes_min)),
            time_share: TimeShare::default(),
            has_paused: Notify::new(),
            large_bytes_min: config.flush_window_bytes_min / sizes.flush_threads.max(2),
        }))
    }

    /// Queues a job, or drops it if the scheduler is closed. `tenant` is `None` for the broker's own work.
    pub(crate) fn submit(
        self: &Arc<Self>,
        class: Class,
        tenant: Option<&Tenant>,
        job: impl FnOnce() + Send + 'static,
    ) {
        let waiting = Waiting {
            job: Box::new(job),
            topic_id: None,
            bytes: 0,
        };
        self.enqueue(class, tenant, waiting);
    }

    /// Runs a job and returns its result, as [`WorkerPool::run_for`] does.
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        class: Class,
        tenant: Option<&Tenant>,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (job, result) = self.pool(class).with_result(tenant, job);
        self.submit(class, tenant, job);
        result.await
    }

    /// Lets the threads of `class` help a job that is running, as [`WorkerPool::map`] does.
    pub(crate) fn map<T: Send + 'static, R: Send + 'static>(
        &self,
        class: Class,
        tenant: Option<&Tenant>,
        items: Vec<T>,
        work: impl Fn(T) -> R + Send + Sync + 'static,
    ) -> Vec<R> {
        self.pool(class).map(tenant, items, work)
    }

    /// Queues a flush of `bytes`, in the class for that size. `job` must call its argument after each
    /// sync, to report progress.
    pub(crate) fn submit_flush(
        self: &Arc<Self>,
        tenant: Option<&Tenant>,
        topic_id: TopicId,
        bytes: usize,
        job: impl FnOnce(&dyn Fn()) + Send + 'static,
    ) {
        if bytes < self.large_bytes_min {
            return self.submit(Class::Flush, tenant, || job(&|| {}));
        }
        let this = Arc::downgrade(self);
        let on_sync = move || {
            if let Some(this) = this.upgrade() {
                this.on_progress(this.clock.now());
            }
        };
        let waiting = Waiting {
            job: Box::new(move || job(&on_sync)),
            topic_id: Some(topic_id),
            bytes,
        };
        self.enqueue(Class::LargeFlush, tenant, waiting);
    }

    /// Returns whether a flush of `bytes` must write in steps, as for a huge batch.
    pub(crate) fn is_oversized(&self, bytes: usize) -> bool {
        bytes >= self.large_bytes_min && self.admission.lock().is_oversized(bytes)
    }

    /// Returns whether a flush of `bytes` would have to queue behind other large flushes.
    pub(crate) fn is_congested_for(&self, bytes: usize) -> bool {
        bytes >= self.large_bytes_min && self.has_backlog(Class::LargeFlush)
    }

    /// Returns whether jobs wait for the limit of `class` or, if it has none, for its threads.
    pub(crate) fn has_backlog(&self, class: Class) -> bool {
        match class.rule().limit {
            Limit::None => self.pool(class).has_backlog(),
            limit => self.admission.lock().has_waiting(limit),
        }
    }

    /// Records that a large flush or a sync in steps has made progress.
    pub(crate) fn on_progress(&self, now: MonotonicMs) {
        self.admission.lock().on_progress(now);
    }

    /// Returns how much of an operation's `waiting_ms` large flushes do not explain (guarantee
    /// `slow-nodes-demoted`).
    pub(crate) fn unexplained_ms(&self, waiting_ms: u64, now: MonotonicMs) -> u64 {
        self.admission.lock().unexplained_ms(waiting_ms, now)
    }

    /// Records a sync that acknowledgements wait for, at `micros` of [`Clock::micros`].
    pub(crate) fn on_awaited_sync(&self, micros: u64) {
        self.time_share.on_awaited_sync(micros);
    }

    /// Returns whether acknowledgements have recently waited for this disk.
    pub(crate) fn is_awaited(&self) -> bool {
        self.time_share.is_limited(self.clock.micros())
    }

    /// Runs `step` on this thread, charges it to the time share, and sleeps for the pause that it has
    /// caused. This is for compaction, whose threads belong to no disk.
    pub(crate) fn within_time_share<T>(&self, step: impl FnOnce() -> T) -> T {
        let begun = self.clock.micros();
        let result = step();
        let now = self.clock.micros();
        // In the simulator the step takes no time.
        if now > begun {
            self.time_share.charge(begun, now);
            std::thread::park_timeout(self.time_share.pause(now));
        }
        result
    }

    /// Admits the jobs that have waited for the time share. Never returns.
    pub(crate) async fn end_pauses(self: Arc<Self>) {
        loop {
            self.has_paused.notified().await;
            while let Some(pause) = self.admit() {
                self.clock.sleep(pause).await;
            }
        }
    }

    /// Takes a job for which a thread would be free, and says whether it syncs. Only for
    /// [`Executor::Manual`].
    pub(crate) fn take_any(&self) -> Option<(Job, bool)> {
        let mut pools = self.pools.iter().zip(Threads::ALL);
        pools.find_map(|(pool, threads)| Some((pool.take()?, threads.syncs())))
    }

    /// Takes the next job of the threads of `class`.
    #[cfg(test)]
    pub(crate) fn take(&self, class: Class) -> Option<Job> {
        self.pool(class).take()
    }

    /// From now on, runs each admitted job on the thread that submits it.
    pub(crate) fn run_inline(&self) {
        self.pools.iter().for_each(WorkerPool::run_inline);
    }

    /// Drops the jobs that wait for a thread.
    pub(crate) fn abandon(&self) {
        self.pools.iter().for_each(WorkerPool::abandon);
    }

    /// Runs the jobs that wait for a thread, and joins the threads. No other job runs afterwards.
    pub(crate) fn close(&self) {
        self.pools.iter().for_each(WorkerPool::close);
    }

    fn pool(&self, class: Class) -> &WorkerPool {
        &self.pools[class.rule().threads as usize]
    }

    fn enqueue(self: &Arc<Self>, class: Class, tenant: Option<&Tenant>, waiting: Waiting) {
        if class.rule().limit == Limit::None {
            return self.pool(class).submit_boxed(tenant, waiting.job);
        }
        self.admission.lock().push(class, tenant, waiting);
        self.admit_or_pause();
    }

    fn admit_or_pause(self: &Arc<Self>) {
        if self.admit().is_some() {
            self.has_paused.notify_one();
        }
    }

    /// Hands all jobs that may begin to their threads. Returns the rest of the pause, if others wait
    /// for its end.
    fn admit(self: &Arc<Self>) -> Option<Duration> {
        loop {
            let begun = self.clock.micros();
            let pause = self.time_share.pause(begun);
            let is_paused = !pause.is_zero();
            let mut admission = self.admission.lock();
            let Some((permit, job)) = admission.admit(self.clock.now(), is_paused) else {
                return (is_paused && admission.has_waiting(Limit::TimeShare)).then_some(pause);
            };
            drop(admission);
            let this = Arc::downgrade(self);
            let tenant = permit.tenant.clone();
            self.pool(permit.class)
                .submit_for(tenant.as_ref(), move || {
                    job();
                    if let Some(this) = this.upgrade() {
                        this.end(&permit, begun);
                    }
                });
        }
    }

    fn end(self: &Arc<Self>, permit: &Permit, begun: u64) {
        if permit.class.rule().limit == Limit::TimeShare {
            self.time_share.charge(begun, self.clock.micros());
        }
        self.admission.lock().end(permit, self.clock.now());
        self.admit_or_pause();
    }
}

#[cfg(test)]
mod tests;

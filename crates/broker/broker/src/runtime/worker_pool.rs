//! Thread pools for blocking disk work such as fsync and file reads.
//!
//! The job queue is unbounded and submitting never blocks, because submitters limit themselves: one
//! flush per log, one read per follower session and one job per fetch. Tenants share the threads
//! equally.
//!
//! A panic in a job started with [`WorkerPool::run`] is caught and returned as `None`, so that data
//! which crashes a reader cannot take down one broker after another (guarantee
//! `malformed-input-rejected`). A panic in any other job aborts the process, because no caller
//! would notice the unfinished work.

use std::{
    panic::resume_unwind,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread::JoinHandle,
};

use parking_lot::{Condvar, Mutex, MutexGuard};

use ottla_ledger::Tenant;
use ottla_tasks::catch_panic;

use crate::runtime::fair_queue::FairQueue;

/// Blocking work for a thread of a worker pool.
pub type Job = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct Queue {
    jobs: FairQueue<Job>,
    closed: bool,
    /// Whether jobs run inline on the submitting thread.
    inline: bool,
}

#[derive(Default)]
struct Inner {
    queue: Mutex<Queue>,
    wake: Condvar,
}

pub(crate) struct WorkerPool {
    inner: Arc<Inner>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// For a pool without threads: how many of its jobs may be taken and not yet run.
    manual_jobs_max: Option<usize>,
}

/// Who runs the jobs of a pool.
#[derive(Clone, Copy)]
pub(crate) enum Executor {
    Threads,
    /// The simulator or a test, through [`WorkerPool::take`].
    Manual,
}

impl Executor {
    pub(crate) fn start(self, name: &str, threads: usize) -> std::io::Result<WorkerPool> {
        match self {
            Executor::Threads => WorkerPool::start(name, threads),
            Executor::Manual => {
                let mut pool = WorkerPool::manual();
                pool.manual_jobs_max = Some(threads);
                Ok(pool)
            }
        }
    }
}

impl WorkerPool {
    pub(crate) fn start(name: &str, threads: usize) -> std::io::Result<WorkerPool> {
        WorkerPool::start_with(name, threads, || {})
    }

    /// Starts `threads + 1` threads, of which one tenant may use `threads`. A tenant with slow jobs
    /// thus cannot occupy the whole pool.
    pub(crate) fn start_with_spare(name: &str, threads: usize) -> std::io::Result<WorkerPool> {
        Ok(WorkerPool::start(name, threads + 1)?.with_threads_per_tenant(threads))
    }

    /// Limits how many threads the jobs of one tenant may occupy.
    pub(crate) fn with_threads_per_tenant(self, threads: usize) -> WorkerPool {
        self.inner.queue.lock().jobs.running_max = threads.max(1);
        self
    }

    /// Starts a pool whose threads have a lower CPU priority than request threads.
    pub(crate) fn start_in_background(name: &str, threads: usize) -> std::io::Result<WorkerPool> {
        WorkerPool::start_with(name, threads, lower_priority)
    }

    /// Adds background threads until there are `count`. A manual or closed pool gets none.
    pub(crate) fn grow_in_background(&self, name: &str, count: usize) -> std::io::Result<()> {
        let mut threads = self.threads.lock();
        while (1..count).contains(&threads.len()) {
            let thread = self.inner.spawn(name, threads.len(), lower_priority)?;
            threads.push(thread);
        }
        Ok(())
    }

    fn start_with(name: &str, threads: usize, setup: fn()) -> std::io::Result<WorkerPool> {
        let inner = Arc::new(Inner::default());
        let mut started = Vec::new();
        for number in 0..threads.max(1) {
            started.push(inner.spawn(name, number, setup)?);
        }
        Ok(WorkerPool {
            inner,
            threads: Mutex::new(started),
            manual_jobs_max: None,
        })
    }

    /// Creates a pool without threads. The caller runs its jobs through [`WorkerPool::take`].
    pub(crate) fn manual() -> WorkerPool {
        WorkerPool {
            inner: Arc::new(Inner::default()),
            threads: Mutex::new(Vec::new()),
            manual_jobs_max: Some(usize::MAX),
        }
    }

    /// Removes and returns the next job, if a thread would be free for it.
    pub(crate) fn take(&self) -> Option<Job> {
        let jobs = &mut self.inner.queue.lock().jobs;
        if jobs.running() >= self.manual_jobs_max? {
            return None;
        }
        let (tenant, job) = jobs.begin()?;
        let inner = Arc::clone(&self.inner);
        Some(Box::new(move || {
            job();
            inner.queue.lock().jobs.end(tenant.as_ref());
        }))
    }

    /// Returns whether a job waits for a thread.
    pub(crate) fn has_backlog(&self) -> bool {
        self.inner.queue.lock().jobs.has_waiting()
    }

    pub(crate) fn run_inline(&self) {
        self.inner.queue.lock().inline = true;
    }

    /// Queues a job that belongs to no tenant, or drops it if the pool is closed.
    pub(crate) fn submit(&self, job: impl FnOnce() + Send + 'static) {
        self.inner.submit(None, Box::new(job));
    }

    /// Like [`WorkerPool::submit`], but the job counts against the fair share of `tenant`.
    pub(crate) fn submit_for(&self, tenant: Option<&Tenant>, job: impl FnOnce() + Send + 'static) {
        self.inner.submit(tenant, Box::new(job));
    }

    /// Like [`WorkerPool::submit_for`], without another allocation.
    pub(crate) fn submit_boxed(&self, tenant: Option<&Tenant>, job: Job) {
        self.inner.submit(tenant, job);
    }

    /// Calls `work` for all items in parallel, as `for_each` does, and returns the results in
    /// order.
    pub(crate) fn map<T: Send + 'static, R: Send + 'static>(
        &self,
        tenant: Option<&Tenant>,
        items: Vec<T>,
        work: impl Fn(T) -> R + Send + Sync + 'static,
    ) -> Vec<R> {
        let items = Vec::from_iter(items.into_iter().map(|item| Mutex::new(Some(item))));
        let results = Arc::<[_]>::from_iter(items.iter().map(|_| Mutex::new(None)));
        let slots = Arc::clone(&results);
        self.for_each(tenant, items.len(), move |at| {
            *slots[at].lock() = items[at].lock().take().map(&work);
        });
        Vec::from_iter(results.iter().filter_map(|result| result.lock().take()))
    }

    /// Runs `work` for each index in `0..count` on the calling thread and the pool in parallel, and
    /// waits for all. Pool threads yield to other queued jobs after each item.
    fn for_each(
        &self,
        tenant: Option<&Tenant>,
        count: usize,
        work: impl Fn(usize) + Send + Sync + 'static,
    ) {
        let helpers = self.threads.lock().len().min(count.saturating_sub(1));
        let shared = Arc::new(ForEach {
            tenant: tenant.cloned(),
            work,
            count,
            next: AtomicUsize::new(0),
            remaining: Mutex::new(count),
            done: Condvar::new(),
        });
        for _ in 0..helpers {
            self.inner.submit_helper(&shared);
        }
        while shared.run_next() {}
        let mut remaining = shared.remaining.lock();
        while *remaining > 0 {
            shared.done.wait(&mut remaining);
        }
    }

    /// Runs a job and returns its result, or `None` if the pool is closed or the job panicked.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        self.run_for(None, job).await
    }

    /// Like [`WorkerPool::run`], but the job counts against the fair share of `tenant`. If this
    /// future is dropped before a tenant's job has begun, the job and its memory are dropped too.
    pub(crate) async fn run_for<T: Send + 'static>(
        &self,
        tenant: Option<&Tenant>,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (job, result) = self.with_result(tenant, job);
        self.submit_for(tenant, job);
        result.await
    }

    /// Returns what [`WorkerPool::run_for`] submits, and what it awaits.
    pub(crate) fn with_result<T: Send + 'static, J: FnOnce() -> T + Send + 'static>(
        &self,
        tenant: Option<&Tenant>,
        job: J,
    ) -> (
        impl FnOnce() + Send + use<T, J>,
        impl Future<Output = Option<T>> + use<T, J>,
    ) {
        let (send, receive) = tokio::sync::oneshot::channel();
        // The simulator reports every panic as a failure.
        let catches_panics = self.manual_jobs_max.is_none();
        let job = Arc::new(Mutex::new(Some(job)));
        let queued = Arc::downgrade(&job);
        let kept_for_broker = tenant.is_none().then(|| Arc::clone(&job));
        let run = move || {
            let wanted = kept_for_broker.or_else(|| queued.upgrade());
            let Some(job) = wanted.and_then(|job| job.lock().take()) else {
                return;
            };
            // Unwind-safe: the job's own state is dropped, and shared state is immutable or behind
            // non-poisoning locks.
            match catch_panic(job) {
                Ok(result) => drop(send.send(result)),
                Err(panic) if !catches_panics => resume_unwind(panic),
                Err(_) => {}
            }
        };
        let result = async move {
            let _wanted = job;
            receive.await.ok()
        };
        (run, result)
    }

    /// Runs the remaining queued jobs and joins the threads.
    pub(crate) fn close(&self) {
        self.inner.queue.lock().closed = true;
        self.inner.wake.notify_all();
        // Take the threads out of the lock before joining them, because a running job may need the
        // lock.
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            let _ = thread.join();
        }
    }

    /// Drops the queued jobs.
    pub(crate) fn abandon(&self) {
        let jobs = self.inner.queue.lock().jobs.take_waiting();
        // A job's destructor may submit another, so the lock is released first.
        drop(jobs);
    }
}

impl Drop for WorkerPool {
    fn drop(&mut self) {
        self.inner.queue.lock().closed = true;
        self.inner.wake.notify_all();
    }
}

/// State of one [`WorkerPool::for_each`] call, shared by the threads that work on it.
struct ForEach<W> {
    tenant: Option<Tenant>,
    work: W,
    count: usize,
    next: AtomicUsize,
    remaining: Mutex<usize>,
    done: Condvar,
}

impl<W: Fn(usize)> ForEach<W> {
    /// Runs the next work item. Returns `false` if none is left.
    fn run_next(&self) -> bool {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        if number >= self.count {
            return false;
        }
        (self.work)(number);
        let mut remaining = self.remaining.lock();
        *remaining -= 1;
        if *remaining == 0 {
            self.done.notify_one();
        }
        true
    }
}

/// On Linux the nice value belongs to the calling thread. Failure only costs latency.
fn lower_priority() {
    let _ = rustix::process::nice(10);
}

impl Inner {
    fn spawn(
        self: &Arc<Self>,
        name: &str,
        number: usize,
        setup: fn(),
    ) -> std::io::Result<JoinHandle<()>> {
        let inner = Arc::clone(self);
        let builder = std::thread::Builder::new().name(format!("{name}-{number}"));
        builder.spawn(move || {
            setup();
            inner.run();
        })
    }

    fn submit(&self, tenant: Option<&Tenant>, job: Job) {
        let mut queue = self.queue.lock();
        if queue.inline && !queue.closed {
            drop(queue);
            job();
        } else if !queue.closed {
            queue.jobs.push(tenant, job);
            drop(queue);
            self.wake.notify_one();
        }
    }

    /// Queues a job that runs one work item and then requeues itself, so that other jobs are not
    /// starved.
    fn submit_helper<W: Fn(usize) + Send + Sync + 'static>(
        self: &Arc<Self>,
        shared: &Arc<ForEach<W>>,
    ) {
        let inner = Arc::clone(self);
        let shared = Arc::clone(shared);
        let tenant = shared.tenant.clone();
        let help = move || {
            if shared.run_next() {
                inner.submit_helper(&shared);
            }
        };
        self.submit(tenant.as_ref(), Box::new(help));
    }

    fn run(&self) {
        let mut queue = self.queue.lock();
        loop {
            match queue.jobs.begin() {
                Some((tenant, job)) => {
                    MutexGuard::unlocked(&mut queue, job);
                    queue.jobs.end(tenant.as_ref());
                }
                None if queue.closed => return,
                None => self.wake.wait(&mut queue),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_tasks::panics_are_caught;

    use super::*;

    #[tokio::test]
    async fn run_returns_results_until_the_pool_is_closed() {
        let pool = WorkerPool::start("test", 2).unwrap();
        assert_eq!(pool.run(|| 40 + 2).await, Some(42));
        pool.close();
        assert_eq!(pool.run(|| 1).await, None);
    }

    #[test]
    fn a_manual_or_closed_pool_gets_no_new_threads() {
        let size_after = |pool: &WorkerPool, count| {
            pool.grow_in_background("test", count).unwrap();
            pool.threads.lock().len()
        };
        let pool = WorkerPool::start_in_background("test", 1).unwrap();
        assert_eq!([3, 2].map(|count| size_after(&pool, count)), [3, 3]);
        pool.close();
        assert_eq!(size_after(&pool, 3), 0);
        assert_eq!(size_after(&WorkerPool::manual(), 3), 0);
    }

    #[test]
    fn for_each_runs_every_item_once_even_without_free_threads() {
        let busy = WorkerPool::start("test", 1).unwrap();
        let (release, held) = std::sync::mpsc::channel::<()>();
        busy.submit(move || held.recv().unwrap());
        let idle = WorkerPool::start("test", 3).unwrap();
        for pool in [&WorkerPool::manual(), &busy, &idle] {
            for count in [0, 1, 100] {
                let done = Arc::new(Mutex::new(Vec::new()));
                let all = Arc::clone(&done);
                pool.for_each(None, count, move |number| all.lock().push(number));
                let mut done = std::mem::take(&mut *done.lock());
                done.sort_unstable();
                assert_eq!(done, (0..count).collect::<Vec<_>>());
            }
        }
        release.send(()).unwrap();
    }

    #[tokio::test]
    async fn a_panicking_job_returns_none_and_its_thread_survives() {
        let pool = WorkerPool::start("test", 1).unwrap();
        let panicked: Option<u32> = pool
            .run(|| {
                assert!(panics_are_caught());
                panic!("unexpected input")
            })
            .await;
        assert_eq!(panicked, None);
        assert_eq!(pool.run(panics_are_caught).await, Some(true));
        let (send, receive) = std::sync::mpsc::channel();
        pool.submit(move || send.send(panics_are_caught()).unwrap());
        assert!(!receive.recv().unwrap(), "submit does not catch panics");
        pool.close();
    }
}

//! Threads for work that waits for the disk: fsync in one pool, file reads in another.
//!
//! Each pool is a queue and its threads. Submitters are bounded by what they are: a log has one
//! flush in flight, a replica session one read, a fetch one job; so the queue needs no limit of
//! its own and nobody ever waits for room in it.
//!
//! A job whose answer somebody awaits may panic: whoever awaits it gets nothing, and the thread
//! lives on. Bytes that make a reader panic must not take one broker after another. Any
//! other job's panic is the process's end, because what it leaves undone nobody would see.

use std::{
    cell::Cell,
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread::JoinHandle,
};

use parking_lot::{Condvar, Mutex};

/// Something to do.
pub(crate) type Job = Box<dyn FnOnce() + Send>;

thread_local! {
    static CAUGHT: Cell<bool> = const { Cell::new(false) };
}

/// Whether a panic on this thread is caught just now and answered as an error.
#[must_use]
pub fn panics_are_caught() -> bool {
    CAUGHT.get()
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    closed: bool,
    /// Jobs are done by whoever submits them.
    at_once: bool,
}

#[derive(Default)]
struct Inner {
    queue: Mutex<Queue>,
    wake: Condvar,
}

/// A queue of jobs and the threads that run them.
pub(crate) struct WorkerPool {
    inner: Arc<Inner>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl WorkerPool {
    pub(crate) fn start(name: &str, threads: usize) -> std::io::Result<WorkerPool> {
        WorkerPool::start_with(name, threads, || {})
    }

    /// A pool whose threads yield the CPU to those that serve requests.
    pub(crate) fn start_in_background(name: &str, threads: usize) -> std::io::Result<WorkerPool> {
        // On Linux the nice value belongs to the calling thread. Failure only costs latency.
        WorkerPool::start_with(name, threads, || {
            let _ = rustix::process::nice(10);
        })
    }

    fn start_with(name: &str, threads: usize, setup: fn()) -> std::io::Result<WorkerPool> {
        let inner = Arc::new(Inner::default());
        let mut started = Vec::new();
        for number in 0..threads.max(1) {
            let inner = Arc::clone(&inner);
            let builder = std::thread::Builder::new().name(format!("{name}-{number}"));
            started.push(builder.spawn(move || {
                setup();
                inner.run();
            })?);
        }
        Ok(WorkerPool {
            inner,
            threads: Mutex::new(started),
        })
    }

    /// A pool without threads: somebody takes the jobs out, one by one, and does them.
    pub(crate) fn by_hand() -> WorkerPool {
        WorkerPool {
            inner: Arc::new(Inner::default()),
            threads: Mutex::new(Vec::new()),
        }
    }

    /// Takes the job that has waited longest.
    pub(crate) fn take(&self) -> Option<Job> {
        self.inner.queue.lock().jobs.pop_front()
    }

    /// From now on a job is done where it is submitted.
    pub(crate) fn do_at_once(&self) {
        self.inner.queue.lock().at_once = true;
    }

    /// Runs the job on some thread; after `close` it is dropped.
    pub(crate) fn submit(&self, job: impl FnOnce() + Send + 'static) {
        self.inner.submit(job);
    }

    /// Does `work` for each of `0..count` and waits for all: on this thread, and on those of the pool
    /// that have time, which look after each piece whether somebody else wants something. For work that
    /// waits for the disk, which answers many at once.
    pub(crate) fn for_each(&self, count: usize, work: impl Fn(usize) + Send + Sync + 'static) {
        let helpers = self.threads.lock().len().min(count.saturating_sub(1));
        let shared = Arc::new(Shared {
            work,
            count,
            next: AtomicUsize::new(0),
            left: Mutex::new(count),
            done: Condvar::new(),
        });
        for _ in 0..helpers {
            self.inner.help(&shared);
        }
        while shared.do_one() {}
        let mut left = shared.left.lock();
        while *left > 0 {
            shared.done.wait(&mut left);
        }
    }

    /// Runs the job and gives its result; `None` if the pool is closed, or the job panicked.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (send, receive) = tokio::sync::oneshot::channel();
        self.submit(move || {
            CAUGHT.set(true);
            // What the job was given is dropped with it, and what it shares is behind locks that
            // are not poisoned, or immutable.
            let result = catch_unwind(AssertUnwindSafe(job));
            CAUGHT.set(false);
            if let Ok(result) = result {
                let _ = send.send(result);
            }
        });
        receive.await.ok()
    }

    /// Finishes what is queued and ends the threads.
    pub(crate) fn close(&self) {
        self.inner.queue.lock().closed = true;
        self.inner.wake.notify_all();
        for thread in std::mem::take(&mut *self.threads.lock()) {
            let _ = thread.join();
        }
    }
}

impl Drop for WorkerPool {
    fn drop(&mut self) {
        self.inner.queue.lock().closed = true;
        self.inner.wake.notify_all();
    }
}

/// Work that several threads share.
struct Shared<W> {
    work: W,
    count: usize,
    next: AtomicUsize,
    left: Mutex<usize>,
    done: Condvar,
}

impl<W: Fn(usize)> Shared<W> {
    /// False if there was none left to do.
    fn do_one(&self) -> bool {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        if number >= self.count {
            return false;
        }
        (self.work)(number);
        let mut left = self.left.lock();
        *left -= 1;
        if *left == 0 {
            self.done.notify_one();
        }
        true
    }
}

impl Inner {
    fn submit(&self, job: impl FnOnce() + Send + 'static) {
        let mut queue = self.queue.lock();
        if queue.at_once && !queue.closed {
            drop(queue);
            job();
        } else if !queue.closed {
            queue.jobs.push_back(Box::new(job));
            drop(queue);
            self.wake.notify_one();
        }
    }

    /// Does a piece of shared work at a time, each behind what others have asked for meanwhile.
    fn help<W: Fn(usize) + Send + Sync + 'static>(self: &Arc<Self>, shared: &Arc<Shared<W>>) {
        let (inner, shared) = (Arc::clone(self), Arc::clone(shared));
        self.submit(move || {
            if shared.do_one() {
                inner.help(&shared);
            }
        });
    }

    fn run(&self) {
        loop {
            let mut queue = self.queue.lock();
            let job = loop {
                if let Some(job) = queue.jobs.pop_front() {
                    break job;
                }
                if queue.closed {
                    return;
                }
                self.wake.wait(&mut queue);
            };
            drop(queue);
            job();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn results_come_back_and_closing_drops_later_jobs() {
        let pool = WorkerPool::start("test", 2).unwrap();
        assert_eq!(pool.run(|| 40 + 2).await, Some(42));
        pool.close();
        assert_eq!(pool.run(|| 1).await, None);
    }

    #[test]
    fn shared_work_is_done_once_and_with_or_without_help() {
        let busy = WorkerPool::start("test", 1).unwrap();
        let (release, held) = std::sync::mpsc::channel::<()>();
        busy.submit(move || held.recv().unwrap());
        let idle = WorkerPool::start("test", 3).unwrap();
        for pool in [&WorkerPool::by_hand(), &busy, &idle] {
            for count in [0, 1, 100] {
                let done = Arc::new(Mutex::new(Vec::new()));
                let all = Arc::clone(&done);
                pool.for_each(count, move |number| all.lock().push(number));
                let mut done = std::mem::take(&mut *done.lock());
                done.sort_unstable();
                assert_eq!(done, (0..count).collect::<Vec<_>>());
            }
        }
        release.send(()).unwrap();
    }

    #[tokio::test]
    async fn x2_a_job_that_panics_is_answered_and_its_thread_lives_on() {
        let pool = WorkerPool::start("test", 1).unwrap();
        let panicked: Option<u32> = pool
            .run(|| {
                assert!(panics_are_caught());
                panic!("bytes that nobody thought of")
            })
            .await;
        assert_eq!(panicked, None);
        assert_eq!(pool.run(panics_are_caught).await, Some(true));
        let (send, receive) = std::sync::mpsc::channel();
        pool.submit(move || send.send(panics_are_caught()).unwrap());
        assert!(!receive.recv().unwrap(), "nobody awaits this one");
        pool.close();
    }
}

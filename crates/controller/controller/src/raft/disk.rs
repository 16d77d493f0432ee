//! The thread that owns the controller's store, and the handle to it.
//!
//! Jobs run in submission order, so votes, appends and truncations are never reordered (guarantee
//! `durable-metadata`). The thread is separate from the partition flush threads.

use std::{path::Path, sync::Arc, thread};

use tokio::sync::{mpsc, oneshot};

use ottla_types::BrokerId;

use super::latency::Latency;
use super::layout::Identity;
use super::store::{Store, StoreError};

/// The capacity of the job queue. It is never reached: openraft has at most one write in flight,
/// and one read per replication stream.
const JOBS_MAX: usize = 256;

enum Job {
    Run(Box<dyn FnOnce(&mut Store) + Send>),
    Close(oneshot::Sender<()>),
}

/// A handle to the store's thread. Dropping the last one joins the thread, because RocksDB must be
/// closed before the process runs its exit handlers.
#[derive(Clone)]
pub(crate) struct Disk {
    thread: Arc<StoreThread>,
    identity: Identity,
    pub(super) sync_latency: Arc<Latency>,
    /// An artificial delay of each synced raft write.
    #[cfg(test)]
    pub(super) sync_delay: Arc<parking_lot::Mutex<std::time::Duration>>,
}

struct StoreThread {
    // Declared first so that it is dropped before the join: the thread exits when the sender is
    // gone.
    jobs: mpsc::Sender<Job>,
    _joined: Joined,
}

struct Joined(Option<thread::JoinHandle<()>>);

impl Drop for Joined {
    fn drop(&mut self) {
        if let Some(thread) = self.0.take()
            && thread.thread().id() != thread::current().id()
        {
            // Ignore a panic of the store's thread. Pending jobs have already failed as closed.
            let _ = thread.join();
        }
    }
}

impl Disk {
    /// Opens the store on a new thread.
    pub(crate) async fn open(path: &Path, node_id: BrokerId) -> Result<Disk, StoreError> {
        let (jobs, receiver) = mpsc::channel(JOBS_MAX);
        let (opened, wait) = oneshot::channel();
        let path = path.to_owned();
        let directory = |reason: String| StoreError::Directory {
            path: path.display().to_string(),
            reason,
        };
        let store_path = path.clone();
        let run = move || {
            let store = Store::open(&store_path, node_id);
            let identity = store.as_ref().map(Store::identity).map_err(Clone::clone);
            if opened.send(identity).is_ok()
                && let Ok(store) = store
            {
                serve(store, receiver);
            }
        };
        let spawned = thread::Builder::new()
            .name("ottla-raft-disk".to_owned())
            .spawn(run);
        let thread = spawned.map_err(|error| directory(error.to_string()))?;
        // Built before the wait, so that a cancelled or failed call also joins the thread.
        let thread = Arc::new(StoreThread {
            jobs,
            _joined: Joined(Some(thread)),
        });
        let identity = wait.await.map_err(|_| StoreError::Closed)??;
        Ok(Disk {
            thread,
            identity,
            sync_latency: Arc::default(),
            #[cfg(test)]
            sync_delay: Arc::default(),
        })
    }

    pub(crate) fn identity(&self) -> Identity {
        self.identity
    }

    /// Runs `job` on the store's thread. A queued job runs even if this future is dropped.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (response, wait) = oneshot::channel();
        let job = Job::Run(Box::new(move |store| {
            // The caller may have stopped waiting for the result.
            let _ = response.send(job(store));
        }));
        let queued = self.thread.jobs.send(job).await;
        queued.map_err(|_| StoreError::Closed)?;
        wait.await.map_err(|_| StoreError::Closed)?
    }

    /// Runs a write that syncs the store, and records its latency.
    pub(super) async fn run_synced(
        &self,
        write: impl FnOnce(&mut Store) -> Result<(), StoreError> + Send + 'static,
    ) -> Result<(), StoreError> {
        let started = tokio::time::Instant::now();
        #[cfg(test)]
        let delay = *self.sync_delay.lock();
        #[cfg(test)]
        let write = move |store: &mut Store| {
            thread::sleep(delay);
            write(store)
        };
        self.run(write).await?;
        self.sync_latency.record(started.elapsed());
        Ok(())
    }

    /// Closes the store and waits until its files are released.
    pub(crate) async fn close(&self) {
        let (closed, wait) = oneshot::channel();
        if self.thread.jobs.send(Job::Close(closed)).await.is_ok() {
            // An error means that the thread has already exited.
            let _ = wait.await;
        }
    }
}

fn serve(mut store: Store, mut jobs: mpsc::Receiver<Job>) {
    while let Some(job) = jobs.blocking_recv() {
        match job {
            Job::Run(run) => run(&mut store),
            Job::Close(closed) => {
                drop(store);
                drop(jobs);
                let _ = closed.send(());
                return;
            }
        }
    }
}

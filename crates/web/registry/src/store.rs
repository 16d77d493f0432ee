//! The registry's handle: snapshots for reading, and conditional appends for writing.

mod reader;
mod topic;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout},
};

use ottla_client::{ClientConfig, TopicId};
use ottla_ledger::{Tenant, Usage};
use ottla_tasks::Task;

use crate::{
    cache::Cache,
    error::{Code, Result},
    host::Host,
    limits::{Capacities, Limits},
    record::Record,
    snapshot::Snapshot,
};
use reader::Reader;
use topic::{TIMEOUT, Topic};

/// [`Registry::refresh_if_due`] refreshes the state when it is this old, and waits up to
/// `REFRESH_WAIT` for the refresh.
const REFRESH_AFTER: Duration = Duration::from_secs(1);
const REFRESH_WAIT: Duration = Duration::from_millis(100);
const WAITERS_MAX: usize = 1024;

/// A node's schema registry; cheap to clone. It opens no connection until its topic exists and
/// somebody reads it.
#[derive(Clone)]
pub struct Registry(Arc<Shared>);

struct Shared {
    /// The client for appends. It has its own connections, so that reads do not queue behind an
    /// append.
    writer: Topic,
    reader: Arc<Reader>,
    waiters: mpsc::Sender<oneshot::Sender<Result<()>>>,
    refresh_due: Mutex<Instant>,
    cache: Arc<Mutex<Cache>>,
    limits: Limits,
    successes: AtomicU64,
    failures: AtomicU64,
    conflicts: AtomicU64,
}

/// Encoded records to append, with the topic id and end offset of the state from which they were
/// computed.
pub(crate) struct Write {
    topic_id: Option<TopicId>,
    position: i64,
    records: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    owner: Tenant,
}

impl Write {
    pub(crate) fn new(
        Snapshot { state, .. }: &Snapshot,
        records: &[Record],
        owner: Tenant,
    ) -> Write {
        Write {
            topic_id: state.topic_id,
            position: state.position,
            records: state.encode(records),
            owner,
        }
    }
}

/// Statistics of one node. The gauges describe the state as of the node's last request.
#[derive(Debug, Default)]
pub struct RegistryMetrics {
    /// The number of subjects, including soft-deleted subjects.
    pub subjects: usize,
    /// The number of versions of all subjects, including soft-deleted versions.
    pub versions: usize,
    /// Records of the topic that were malformed or gave an id to a second schema.
    pub skipped_records: u64,
    /// Whether writes are refused because another registry wrote the last record.
    pub foreign_writer: bool,
    pub successes: u64,
    pub failures: u64,
    /// The writes that had to be computed again because another node wrote first.
    pub conflicts: u64,
}

impl Registry {
    /// Creates a registry on `topic`, with limits that follow the node's memory. The caller must
    /// run the returned task for as long as the registry is used.
    pub fn new(topic: &str, client: ClientConfig, host: Arc<dyn Host>) -> (Registry, Task) {
        let capacities = Capacities::of(ottla_budget::memory_limit());
        let read = Topic::new(topic, client.clone(), Arc::clone(&host));
        let reader = Arc::new(Reader::new(read, capacities.stored));
        let (waiters, waiting) = mpsc::channel(WAITERS_MAX);
        let shared = Shared {
            writer: Topic::new(topic, client, host),
            reader: Arc::clone(&reader),
            waiters,
            refresh_due: Mutex::new(Instant::now()),
            cache: Arc::new(Mutex::new(Cache::new(capacities.cached))),
            limits: Limits::new(capacities),
            successes: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            conflicts: AtomicU64::new(0),
        };
        // If the reader task panics and is restarted, it keeps the queue of waiters. The callers
        // whose read panicked get an error.
        let waiting = Arc::new(tokio::sync::Mutex::new(waiting));
        let task = Task::restarted("schema_reader", move || {
            let reader = Arc::clone(&reader);
            let waiting = Arc::clone(&waiting);
            async move { reader.run(&mut *waiting.lock().await).await }
        });
        (Registry(Arc::new(shared)), task)
    }

    /// Returns a snapshot with every write that completed before this call, on any node.
    ///
    /// # Errors
    /// The topic could not be read to its end within 10 seconds.
    pub async fn snapshot(&self) -> Result<Snapshot> {
        self.refresh().await.map(|()| self.cached())
    }

    /// Brings [`Registry::cached`] up to date.
    ///
    /// # Errors
    /// The topic could not be read to its end within 10 seconds.
    pub async fn refresh(&self) -> Result<()> {
        let (waiter, done) = oneshot::channel();
        let refresh = async {
            self.0.waiters.send(waiter).await.ok()?;
            done.await.ok()
        };
        let result = timeout(TIMEOUT, refresh).await.ok().flatten();
        result.ok_or_else(|| {
            Code::Timeout.with("The schema registry's topic is unavailable or still loading.")
        })?
    }

    /// Refreshes [`Registry::cached`] if it is more than a second old, but waits only briefly. If
    /// the cached state then lacks a schema, call [`Registry::refresh`].
    pub async fn refresh_if_due(&self) {
        let now = Instant::now();
        if now >= *self.0.refresh_due.lock() {
            let _ = timeout(REFRESH_WAIT, self.refresh()).await;
            // Advance the due time only after the refresh, so that concurrent callers wait for the
            // refresh too.
            *self.0.refresh_due.lock() = now + REFRESH_AFTER;
        }
    }

    /// Returns this node's statistics, without reading the topic.
    pub fn metrics(&self) -> RegistryMetrics {
        let state = self.0.reader.state();
        RegistryMetrics {
            subjects: state.subjects.len(),
            versions: state.version_count,
            skipped_records: state.skipped_records,
            foreign_writer: state.foreign_offset.is_some(),
            successes: self.0.successes.load(Relaxed),
            failures: self.0.failures.load(Relaxed),
            conflicts: self.0.conflicts.load(Relaxed),
        }
    }

    /// Returns the use of each limited resource, without reading the topic.
    pub fn budgets(&self) -> Vec<Usage> {
        let stored = self.0.reader.state().charges.usage();
        let mut all = vec![stored, self.0.cache.lock().usage()];
        all.extend(self.0.limits.usage());
        all
    }

    /// Returns the state as of the last refresh. Call this after waiting for a thread, not before:
    /// otherwise each waiting request could keep another copy of the indexes alive.
    pub fn cached(&self) -> Snapshot {
        Snapshot {
            state: self.0.reader.state(),
            cache: Arc::clone(&self.0.cache),
        }
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.0.limits
    }

    pub(crate) fn cluster_id(&self) -> Option<String> {
        self.0.writer.host.cluster_id()
    }

    pub(crate) fn count_request(&self, succeeded: bool) {
        let counter = if succeeded {
            &self.0.successes
        } else {
            &self.0.failures
        };
        counter.fetch_add(1, Relaxed);
    }

    /// Appends the records, and returns `true`. Returns `false` without writing if the state has
    /// changed since the records were computed. After an error the outcome is unknown.
    pub(crate) async fn commit(&self, write: Write) -> Result<bool> {
        let Some(topic_id) = write.topic_id else {
            return self.0.writer.create().await.map(|()| false);
        };
        let committed = self
            .0
            .writer
            .append(topic_id, write.position, &write.records, &write.owner)
            .await?;
        self.0.conflicts.fetch_add(u64::from(!committed), Relaxed);
        *self.0.refresh_due.lock() = Instant::now();
        Ok(committed)
    }
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Registry").finish_non_exhaustive()
    }
}

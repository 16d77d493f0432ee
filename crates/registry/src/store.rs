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

use ottla_client::ClientConfig;

use crate::{
    error::{Code, Result},
    host::Host,
    record::Record,
    snapshot::{Parsed, Snapshot},
};
use reader::Reader;
use topic::{TIMEOUT, Topic};

/// Age at which [`Registry::recent`] refreshes the state, and how long it waits for that.
const REFRESH_AFTER: Duration = Duration::from_secs(1);
const REFRESH_WAIT: Duration = Duration::from_millis(100);
const WAITERS_MAX: usize = 1024;

/// A node's schema registry; cheap to clone. It opens no connection until its topic exists and
/// somebody reads it.
#[derive(Clone)]
pub struct Registry(Arc<Shared>);

struct Shared {
    /// Has its own connections, so that reads do not queue behind an append.
    writer: Topic,
    reader: Arc<Reader>,
    waiters: mpsc::Sender<oneshot::Sender<Result<()>>>,
    refresh_due: Mutex<Instant>,
    parsed: Arc<Mutex<Parsed>>,
    successes: AtomicU64,
    failures: AtomicU64,
    conflicts: AtomicU64,
}

/// Statistics of one node. The gauges describe the state as of the node's last request.
#[derive(Debug, Default)]
pub struct RegistryMetrics {
    /// Subjects, including soft-deleted ones.
    pub subjects: usize,
    /// Versions of all subjects, including soft-deleted ones.
    pub versions: usize,
    /// Records of the topic that were malformed or gave an id to a second schema.
    pub skipped_records: u64,
    /// Whether writes are refused because another registry wrote the last record.
    pub foreign_writer: bool,
    /// REST requests that succeeded.
    pub successes: u64,
    /// REST requests that failed.
    pub failures: u64,
    /// Writes that were decided again because another node wrote first.
    pub conflicts: u64,
}

impl Registry {
    /// Creates a registry on `topic`, and the task that the caller must run for as long as it is used.
    pub fn new(
        topic: &str,
        client: ClientConfig,
        host: Arc<dyn Host>,
    ) -> (Registry, impl Future<Output = ()> + Send + use<>) {
        let reader = Arc::new(Reader::new(Topic::new(
            topic,
            client.clone(),
            Arc::clone(&host),
        )));
        let (waiters, waiting) = mpsc::channel(WAITERS_MAX);
        let shared = Shared {
            writer: Topic::new(topic, client, host),
            reader: Arc::clone(&reader),
            waiters,
            refresh_due: Mutex::new(Instant::now()),
            parsed: Arc::default(),
            successes: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            conflicts: AtomicU64::new(0),
        };
        (Registry(Arc::new(shared)), reader.run(waiting))
    }

    /// Returns a snapshot with every write that completed before this call, on any node.
    ///
    /// # Errors
    /// The topic could not be read to its end within 10 seconds.
    pub async fn snapshot(&self) -> Result<Snapshot> {
        let (waiter, done) = oneshot::channel();
        let refresh = async {
            self.0.waiters.send(waiter).await.ok()?;
            done.await.ok()
        };
        let result = timeout(TIMEOUT, refresh).await.ok().flatten();
        result.ok_or_else(|| {
            Code::Timeout.with("The schema registry's topic is unavailable or still loading.")
        })??;
        Ok(self.cached())
    }

    /// Returns a snapshot that is about a second old at most, or any older while the topic is
    /// unavailable. If it lacks a schema, try [`Registry::snapshot`].
    pub async fn recent(&self) -> Snapshot {
        let now = Instant::now();
        if now >= *self.0.refresh_due.lock() {
            let _ = timeout(REFRESH_WAIT, self.snapshot()).await;
            // Set last, so that concurrent callers wait for the refresh too.
            *self.0.refresh_due.lock() = now + REFRESH_AFTER;
        }
        self.cached()
    }

    /// Returns this node's statistics, without reading the topic.
    #[must_use]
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

    fn cached(&self) -> Snapshot {
        Snapshot {
            state: self.0.reader.state(),
            parsed: Arc::clone(&self.0.parsed),
        }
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

    /// Commits records that were decided on `snapshot`. Returns false, without writing, if the
    /// snapshot is outdated. After an error the outcome is unknown.
    pub(crate) async fn commit(&self, snapshot: Snapshot, records: &[Record]) -> Result<bool> {
        let (topic_id, position, records) = (
            snapshot.state.topic_id,
            snapshot.state.position,
            snapshot.state.encode(records),
        );
        drop(snapshot);
        let Some(topic_id) = topic_id else {
            return self.0.writer.create().await.map(|()| false);
        };
        let committed = self.0.writer.append(topic_id, position, &records).await?;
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

//! Builds a broker's components, shards and background tasks without running any of them.
//!
//! Production (`lifecycle.rs`) runs them on threads and tokio. The simulator (`driven.rs`) steps the
//! same shards and polls the same futures. To add a background loop to both, list it in
//! [`Parts::background_tasks`].

mod shutdown;
mod startup;

use std::sync::{Arc, atomic::AtomicU8};

use arc_swap::ArcSwap;
use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::Semaphore};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use ottla_storage::{LogDir, LogDirError, OpenedDir};

use crate::{
    api::BrokerState,
    cleaner::Cleaner,
    clock::Clock,
    config::BrokerConfig,
    disk::Disk,
    env::{Env, Peers},
    handle::{BrokerHandle, Shared},
    journal,
    link_host::new_link,
    mailbox::{Mailbox, Router},
    maintenance,
    recovery::Recovered,
    replica_fetcher::Fetchers,
    replica_stream::FollowerStreams,
    retained,
    scrub_status::Scrubbing,
    scrubber,
    settings::Settings,
    shard::Shard,
    stall,
    worker_pool::WorkerPool,
};

/// An error that prevents a broker from starting.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The log directory cannot be opened or locked.
    #[error("log directory")]
    LogDir(#[from] LogDirError),
    /// The log directory belongs to another cluster (S-10).
    #[error("the log directory belongs to cluster {found:?}, but `cluster.id` is {expected:?}")]
    ClusterId {
        /// The configured cluster id.
        expected: String,
        /// The cluster id stored in the log directory.
        found: String,
    },
    /// A thread could not be spawned.
    #[error("start threads")]
    Io(#[from] std::io::Error),
}

/// The clock and executors of a broker: the only inputs that differ in the simulator.
pub(crate) struct Platform {
    pub(crate) clock: Clock,
    pub(crate) flush_pool: Arc<WorkerPool>,
    pub(crate) io_pool: Arc<WorkerPool>,
    pub(crate) cleaner_pool: Arc<WorkerPool>,
    /// The runtime for connections to leaders; `None` if the simulator provides the network.
    pub(crate) runtime: Option<Handle>,
}

/// The components of one broker. They keep the log directory locked, unlike a [`BrokerHandle`].
pub(crate) struct Parts {
    pub(crate) shared: Arc<Shared>,
    pub(crate) disk: Arc<Disk>,
    pub(crate) peers: Peers,
    /// The state of the log directory when it was opened.
    pub(crate) opened: OpenedDir,
    /// Cancels the background tasks and replica streams.
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

impl Parts {
    /// Opens the log directory and connects the broker's components. Blocks on disk I/O.
    pub(crate) fn open(
        mut config: BrokerConfig,
        platform: Platform,
    ) -> Result<Arc<Parts>, StartError> {
        let (log_dir, opened) = open_log_dir(&mut config)?;
        let config = Arc::new(config);
        let settings = Arc::new(ArcSwap::from_pointee(Settings::new(&config)));
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let mailbox = || Mailbox::new(config.admission_bytes_max, config.admission_entries_max);
        let mailboxes = (0..config.shard_count()).map(|_| Arc::new(mailbox()));
        let router = Arc::new(Router::new(mailboxes.collect()));
        let link = new_link(
            &config,
            &settings,
            &platform.clock,
            &router,
            &log_dir,
            &platform.io_pool,
        );
        let fetchers = Fetchers::new(
            config.broker_id,
            link.clone(),
            Arc::clone(&router),
            platform.runtime,
            tasks.clone(),
            stop.clone(),
        );
        let streams = Arc::new(FollowerStreams::new(
            config.broker_id,
            Arc::clone(&router),
            config.server.replication.replication_window_bytes,
            config.catch_up_window_bytes,
            link.metadata().clone(),
            tasks.clone(),
            stop.clone(),
        ));
        let disk = Arc::new(Disk::new(
            log_dir,
            platform.flush_pool,
            platform.io_pool,
            Arc::clone(&router),
            config.server.threads.flush_threads + config.shard_count(),
        ));
        let cleaner = Cleaner::new(
            platform.cleaner_pool,
            Arc::clone(&router),
            settings.load().cleaner,
        );
        let shared = Arc::new(Shared {
            clock: platform.clock,
            metrics: Arc::default(),
            image: link.metadata().clone(),
            state: AtomicU8::new(BrokerState::Starting as u8),
            registry: Arc::default(),
            io_pool: Arc::clone(&disk.io_pool),
            cleaner: Arc::new(cleaner),
            lookup_permits: Arc::new(Semaphore::new(
                (config.server.threads.io_threads / 2).max(1),
            )),
            fetchers: Arc::downgrade(&fetchers),
            log_dir: Arc::downgrade(&disk.log_dir),
            producer_ids: tokio::sync::Mutex::default(),
            space: Arc::clone(&disk.space),
            space_bytes: Mutex::new(None),
            scrubbing: Scrubbing::default(),
            config,
            settings,
            router,
            link,
        });
        let peers = Peers {
            fetchers,
            streams,
            throttle: Arc::default(),
        };
        Ok(Arc::new(Parts {
            shared,
            disk,
            peers,
            opened,
            stop,
            tasks,
        }))
    }

    pub(crate) fn handle(&self) -> BrokerHandle {
        BrokerHandle {
            shared: Arc::clone(&self.shared),
        }
    }

    /// Creates the shards. `first_subscription` must exceed every replication subscription id of
    /// earlier incarnations, so that their delayed frames are ignored.
    pub(crate) fn shards(&self, first_subscription: u64) -> Vec<Shard> {
        let shared = &self.shared;
        let count = shared.router.all().len();
        let shard = |number| {
            let env = Env {
                config: Arc::clone(&shared.config),
                clock: shared.clock.clone(),
                metrics: Arc::clone(&shared.metrics),
                mailbox: Arc::clone(shared.router.mailbox(number)),
                disk: Arc::clone(&self.disk),
                cleaner: Arc::clone(&shared.cleaner),
                peers: self.peers.clone(),
                link: shared.link.clone(),
            };
            let registry = Arc::clone(&shared.registry);
            Shard::new(
                number,
                count,
                env,
                registry,
                shared.settings.load_full(),
                first_subscription,
            )
        };
        (0..count).map(shard).collect()
    }

    /// Returns the broker's named background tasks. `recovery` yields the result of
    /// [`Parts::recover`], or `None` if recovery was abandoned.
    ///
    /// A task is dropped at shutdown. To stay deterministic in the simulator, it must take timers
    /// from [`Clock`], run blocking work on a [`WorkerPool`] and use only `biased` selects.
    pub(crate) fn background_tasks(
        self: &Arc<Self>,
        recovery: BoxFuture<'static, Option<Recovered>>,
    ) -> Vec<(&'static str, BoxFuture<'static, ()>)> {
        let (shared, disk) = (|| Arc::clone(&self.shared), || Arc::clone(&self.disk));
        let failure_watch = maintenance::report_failure(shared(), disk(), self.opened.directory_id);
        let (recovered, is_recovered) = tokio::sync::oneshot::channel();
        let recovery = recovery.inspect(move |result| {
            let _ = recovered.send(result.is_some());
        });
        let journal = journal::maintain(disk(), self.shared.clock.clone(), is_recovered);
        vec![
            ("startup", Arc::clone(self).start_up(recovery).boxed()),
            ("maintenance", maintenance::run(shared(), disk()).boxed()),
            ("disk failure watch", failure_watch.boxed()),
            ("journal maintenance", journal.boxed()),
            ("stall watch", stall::run(shared(), disk()).boxed()),
            ("deleted topics", retained::run(shared(), disk()).boxed()),
            ("scrubber", scrubber::run(shared()).boxed()),
        ]
    }
}

/// Opens the log directory and checks its cluster id, or adopts that id if none is configured.
fn open_log_dir(config: &mut BrokerConfig) -> Result<(Arc<LogDir>, OpenedDir), StartError> {
    let files = Arc::clone(&config.files);
    let (mut log_dir, opened) = LogDir::open(&config.log_dir, config.broker_id, files)?;
    log_dir.enable_journal(config.journal);
    if let Some(found) = opened.cluster_id.clone() {
        let expected = config
            .server
            .cluster_id
            .get_or_insert(found.clone())
            .clone();
        if expected != found {
            return Err(StartError::ClusterId { expected, found });
        }
    }
    Ok((Arc::new(log_dir), opened))
}

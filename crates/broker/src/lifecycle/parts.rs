//! A broker put together: its threads, tasks and what they share.

use std::{
    sync::{Arc, atomic::AtomicU8},
    thread::JoinHandle,
    time::Duration,
};

use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::{net::TcpStream, sync::Semaphore};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::error;

use ottla_link::Link;
use ottla_metadata::Image;
use ottla_rpc::stream::{HTTP2_FRAME_BYTES_MAX, ReplicateService};
use ottla_storage::{LogDir, OpenedDir};

use crate::{
    api::BrokerState,
    cleaner::Cleaner,
    clock::Clock,
    config::BrokerConfig,
    disk::Disk,
    env::{Env, Peers},
    handle::Shared,
    link_host::new_link,
    mailbox::{Input, Mailbox, Router},
    maintenance::Maintenance,
    metrics::BrokerMetrics,
    replica_fetcher::{Fetchers, HTTP2_WINDOW_BYTES},
    replica_stream::{FOLLOWER_MESSAGE_BYTES_MAX, FollowerStreams, ReplicationService},
    scrubber::{Scrubber, Scrubbing},
    shard::Shard,
    stall::StallWatch,
    view::PartitionRegistry,
    vital::vital,
    worker_pool::WorkerPool,
};

use super::{
    StartError,
    joining::{Joining, registration},
    state_number,
};

/// What a broker is made of, while it is put together.
pub(super) struct Parts {
    pub(super) shared: Arc<Shared>,
    pub(super) log_dir: Arc<LogDir>,
    pub(super) clock: Clock,
    pub(super) router: Arc<Router>,
    pub(super) link: Link,
    pub(super) fetchers: Arc<Fetchers>,
    pub(super) streams: Arc<FollowerStreams>,
    pub(super) disk: Arc<Disk>,
    pub(super) stop: CancellationToken,
    pub(super) stop_link: CancellationToken,
    pub(super) tasks: TaskTracker,
}

impl Parts {
    pub(super) fn new(
        config: Arc<BrokerConfig>,
        log_dir: LogDir,
        clock: Clock,
        shutdown: &CancellationToken,
    ) -> Result<Parts, StartError> {
        // The caller's token does not cut a shutdown short: stopping has an order of its own.
        let (stop, stop_link) = (CancellationToken::new(), CancellationToken::new());
        let _ = shutdown;
        let tasks = TaskTracker::new();
        let metrics = Arc::new(BrokerMetrics::default());
        let mailboxes = (0..config.shard_count()).map(|_| {
            Arc::new(Mailbox::new(
                config.admission_bytes_max,
                config.admission_entries_max,
            ))
        });
        let router = Arc::new(Router::new(mailboxes.collect()));
        let io_pool = Arc::new(WorkerPool::start("io", config.io_threads)?);
        let log_dir = Arc::new(log_dir);
        let link = new_link(&config, &router, &log_dir, &io_pool);
        link.start(stop_link.clone())?;
        let fetchers = Fetchers::new(
            config.broker_id,
            link.clone(),
            Arc::clone(&router),
            Some(tokio::runtime::Handle::current()),
            tasks.clone(),
            stop.clone(),
        );
        let streams = Arc::new(FollowerStreams::new(
            config.broker_id,
            Arc::clone(&router),
            config.live_window_bytes,
            config.catch_up_window_bytes,
            link.metadata().clone(),
            tasks.clone(),
            stop.clone(),
        ));
        let lookup_turns = Arc::new(Semaphore::new((config.io_threads / 2).max(1)));
        let flush_pool = Arc::new(WorkerPool::start("flush", config.flush_threads)?);
        let disk = Arc::new(Disk::new(
            Arc::clone(&log_dir),
            flush_pool,
            Arc::clone(&io_pool),
            Arc::clone(&router),
            config.flush_threads,
        ));
        let cleaner_threads = (config.cleaner_settings)(&Image::default()).threads;
        let cleaner_pool = Arc::new(WorkerPool::start_in_background("cleaner", cleaner_threads)?);
        let cleaner = Arc::new(Cleaner::new(cleaner_pool, Arc::clone(&router)));
        let shared = Arc::new(Shared {
            config,
            metrics,
            image: link.metadata().clone(),
            state: AtomicU8::new(state_number(BrokerState::Starting)),
            registry: Arc::new(PartitionRegistry::default()),
            router: Arc::clone(&router),
            io_pool,
            cleaner,
            lookup_turns,
            link: link.clone(),
            fetchers: Arc::downgrade(&fetchers),
            log_dir: Arc::downgrade(&log_dir),
            producer_ids: tokio::sync::Mutex::default(),
            space: Arc::clone(&disk.space),
            space_bytes: Mutex::new(None),
            scrubbing: Scrubbing::default(),
        });
        Ok(Parts {
            shared,
            log_dir,
            clock,
            router,
            link,
            fetchers,
            streams,
            disk,
            stop,
            stop_link,
            tasks,
        })
    }

    pub(super) fn start_shards(&self) -> std::io::Result<Vec<JoinHandle<()>>> {
        let count = self.router.all().len();
        // Above every subscription of an earlier life of this process, whose frames may be late.
        let first_subscription = self.clock.wall().0.unsigned_abs() << 20;
        let mut threads = Vec::with_capacity(count);

        for number in 0..count {
            let env = Env {
                config: Arc::clone(&self.shared.config),
                clock: self.clock.clone(),
                metrics: Arc::clone(&self.shared.metrics),
                mailbox: Arc::clone(self.router.mailbox(number)),
                disk: Arc::clone(&self.disk),
                cleaner: Arc::clone(&self.shared.cleaner),
                peers: Peers {
                    fetchers: Arc::clone(&self.fetchers),
                    streams: Arc::clone(&self.streams),
                },
                link: self.link.clone(),
            };
            let shard = Shard::new(
                number,
                count,
                env,
                Arc::clone(&self.shared.registry),
                first_subscription,
            );
            let thread = std::thread::Builder::new().name(format!("shard-{number}"));
            threads.push(thread.spawn(move || shard.run())?);
        }
        Ok(threads)
    }

    pub(super) fn serve_replication(
        &self,
        followers: impl Stream<Item = TcpStream> + Send + 'static,
    ) {
        let service = ReplicationService {
            streams: Arc::clone(&self.streams),
        };
        let service = ReplicateService::new(service, FOLLOWER_MESSAGE_BYTES_MAX);
        // The listener closes before the broker stops; open replica streams must outlive it.
        let incoming = followers
            .map(|stream| std::io::Result::Ok(ottla_rpc::Connection::from(stream)))
            .chain(futures::stream::pending());
        let stop = self.stop.clone();
        let server = tonic::transport::Server::builder()
            .initial_stream_window_size(HTTP2_WINDOW_BYTES)
            .initial_connection_window_size(HTTP2_WINDOW_BYTES)
            .max_frame_size(HTTP2_FRAME_BYTES_MAX)
            .http2_keepalive_interval(Some(Duration::from_secs(2)))
            .http2_keepalive_timeout(Some(Duration::from_secs(2)))
            .add_service(service);
        self.tasks.spawn(async move {
            let serving = server.serve_with_incoming(incoming);
            tokio::select! {
                () = stop.cancelled() => {}
                outcome = serving => {
                    if let Err(error) = outcome {
                        error!(%error, "replication listener");
                    }
                }
            }
        });
    }

    pub(super) fn start_tasks(&self, opened: &OpenedDir) {
        self.link
            .register(registration(&self.shared.config, opened));
        let joining = Joining {
            shared: Arc::clone(&self.shared),
            log_dir: Arc::clone(&self.log_dir),
            clock: self.clock.clone(),
            stop: self.stop.clone(),
        };
        self.spawn(async move { joining.run().await });
        let maintenance = Maintenance {
            shared: Arc::clone(&self.shared),
            log_dir: Arc::clone(&self.log_dir),
            space: Arc::clone(&self.disk.space),
            trash: Arc::clone(&self.disk.trash),
            clock: self.clock.clone(),
            directory_failed: Arc::clone(&self.disk.failed),
            shutdown: self.stop.clone(),
        };
        self.tasks.spawn(vital("maintenance", maintenance.run()));
        let scrubber = Scrubber {
            shared: Arc::clone(&self.shared),
            clock: self.clock.clone(),
            shutdown: self.stop.clone(),
        };
        self.tasks.spawn(vital("scrubber", scrubber.run()));
        let watch = StallWatch {
            flushes: Arc::clone(&self.disk.flushes),
            space: Arc::clone(&self.disk.space),
            link: self.link.clone(),
            router: Arc::clone(&self.router),
            clock: self.clock.clone(),
            shutdown: self.stop.clone(),
        };
        self.tasks.spawn(vital("stall watch", watch.run()));
        let (failed, router) = (Arc::clone(&self.disk.failed), Arc::clone(&self.router));
        let (link, directory_id) = (self.link.clone(), opened.directory_id);
        self.spawn(async move {
            failed.notified().await;
            error!(%directory_id, "log directory failed");
            link.report_offline_directory(directory_id);
            router.post_all(|| Input::DirectoryFailed);
        });
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = vital("start", task) => {}
            }
        });
    }
}

//! A broker without threads, sockets and timers: whoever drives it decides what happens next.
//!
//! It is the same code that [`crate::Broker`] runs: the shards' turns, their partitions, admission,
//! replica streams with their frames and credit, proposals to the controller, the log
//! directory.
//! Only the carrying is left out: jobs for the disk wait to be taken and done, messages to other
//! nodes wait to be taken and brought, and the clock stands still until it is set. The simulator
//! drives brokers so; nothing here knows of it.
//!
//! # Invariant
//! Equal calls in equal order give equal answers.

mod clients;
mod handle;
mod regular;
mod snapshot;
mod streams;

use std::sync::Arc;

use tokio::sync::oneshot;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use uuid::Uuid;

use ottla_link::{Link, MetadataCache};
use ottla_metadata::{Image, Registration};
use ottla_storage::{LogDir, LogDirError, OpenedDir, PartitionMarks};
use ottla_types::{BrokerEpoch, MonotonicMs};

use crate::{
    cleaner::Cleaner,
    clock::Clock,
    config::BrokerConfig,
    disk::Disk,
    env::{Env, Peers},
    lifecycle::joining,
    link_host::new_link,
    mailbox::{Input, Mailbox, Router},
    maintenance::Floors,
    metrics::BrokerMetrics,
    recovery,
    replica_fetcher::Fetchers,
    replica_stream::FollowerStreams,
    shard::Shard,
    stall::Judge,
    view::{PartitionHandle, PartitionRegistry},
    worker_pool::{Job, WorkerPool},
};

pub use crate::clock::DrivenClock;
pub use clients::{PendingConfirmation, PendingDeletion, PendingProduce};
pub use handle::DrivenHandle;
pub use regular::DiskState;
pub use snapshot::ReplicaSnapshot;
pub use streams::{DrivenCall, DrivenLane, DrivenUplink, ToSend};

/// Work that waits for the disk.
pub struct DiskJob(Job);

impl DiskJob {
    /// Does it.
    pub fn run(self) {
        (self.0)();
    }
}

/// A broker that is driven.
pub struct DrivenBroker {
    config: Arc<BrokerConfig>,
    clock: Clock,
    opened: OpenedDir,
    shards: Vec<Shard>,
    router: Arc<Router>,
    registry: Arc<PartitionRegistry>,
    image: MetadataCache,
    link: Link,
    fetchers: Arc<Fetchers>,
    streams: Arc<FollowerStreams>,
    disk: Arc<Disk>,
    metrics: Arc<BrokerMetrics>,
    regular: regular::Regular,
}

impl DrivenBroker {
    /// Opens the log directory and puts a broker around it, which is not registered yet.
    ///
    /// `first_subscription` must be above every subscription of an earlier life.
    ///
    /// # Errors
    /// The directory cannot be opened.
    pub fn open(
        config: BrokerConfig,
        clock: Arc<DrivenClock>,
        first_subscription: u64,
    ) -> Result<DrivenBroker, LogDirError> {
        let (log_dir, opened) =
            LogDir::open(&config.log_dir, config.broker_id, Arc::clone(&config.files))?;
        let (config, log_dir) = (Arc::new(config), Arc::new(log_dir));
        let clock = Clock::Driven(clock);
        let mailbox = || Mailbox::new(config.admission_bytes_max, config.admission_entries_max);
        let mailboxes = (0..config.shard_count()).map(|_| Arc::new(mailbox()));
        let router = Arc::new(Router::new(mailboxes.collect()));
        let io_pool = Arc::new(WorkerPool::manual());
        let link = new_link(&config, &router, &log_dir, &io_pool);
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let fetchers = Fetchers::new(
            config.broker_id,
            link.clone(),
            Arc::clone(&router),
            None,
            tasks.clone(),
            stop.clone(),
        );
        let streams = Arc::new(FollowerStreams::new(
            config.broker_id,
            Arc::clone(&router),
            config.live_window_bytes,
            config.catch_up_window_bytes,
            link.metadata().clone(),
            tasks,
            stop,
        ));
        let metrics = Arc::new(BrokerMetrics::default());
        let registry = Arc::new(PartitionRegistry::default());
        let mut broker = DrivenBroker {
            image: link.metadata().clone(),
            link,
            shards: Vec::new(),
            registry,
            disk: Arc::new(Disk::new(
                log_dir,
                Arc::new(WorkerPool::manual()),
                io_pool,
                Arc::clone(&router),
                1,
            )),
            metrics,
            regular: regular::Regular {
                floors: Floors::default(),
                judge: Judge::default(),
                next_checkpoint: clock.now(),
                written: Vec::new(),
                failure_told: false,
            },
            config,
            clock,
            opened,
            router,
            fetchers,
            streams,
        };
        broker.make_shards(first_subscription);
        Ok(broker)
    }

    fn make_shards(&mut self, first_subscription: u64) {
        let cleaner = Arc::new(Cleaner::new(
            Arc::clone(&self.disk.io_pool),
            Arc::clone(&self.router),
        ));
        let count = self.router.all().len();
        for number in 0..count {
            let env = Env {
                config: Arc::clone(&self.config),
                clock: self.clock.clone(),
                metrics: Arc::clone(&self.metrics),
                mailbox: Arc::clone(self.router.mailbox(number)),
                disk: Arc::clone(&self.disk),
                cleaner: Arc::clone(&cleaner),
                peers: Peers {
                    fetchers: Arc::clone(&self.fetchers),
                    streams: Arc::clone(&self.streams),
                },
                link: self.link.clone(),
            };
            self.shards.push(Shard::new(
                number,
                count,
                env,
                Arc::clone(&self.registry),
                first_subscription,
            ));
        }
    }

    /// How the directory was found.
    #[must_use]
    pub fn opened(&self) -> &OpenedDir {
        &self.opened
    }

    /// Recovers every log and gives it to its shard, as a start does before metadata counts; says
    /// how many are damaged below what was durable.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn recover(&self) -> Result<usize, LogDirError> {
        // Stopped already, so that a log that lacks room is not waited for.
        let stop = CancellationToken::new();
        stop.cancel();
        let recovered = recovery::recover(
            &self.config,
            &self.disk.log_dir,
            &self.router,
            &self.clock,
            &stop,
        )?;
        self.link.reregister_with_damage(&recovered.damaged);
        self.link.open_feed();
        Ok(recovered.damaged.len())
    }

    /// Wants to be registered; the incarnation must be a fresh one.
    pub fn want_registration(&self, incarnation: Uuid) {
        let registration = Registration {
            incarnation,
            ..joining::registration(&self.config, &self.opened)
        };
        self.link.register(registration);
    }

    /// What is to be registered, while there is no registration.
    #[must_use]
    pub fn unregistered(&self) -> Option<Registration> {
        let mut request = self.link.pending_registration()?;
        request.offline_directories = self.offline_directories();
        Some(request)
    }

    /// The controller has taken a registration.
    pub fn registered(&self, incarnation: Uuid, broker_epoch: BrokerEpoch) {
        let recorded = self.disk.log_dir.record_registration(broker_epoch);
        self.link.on_registered(
            incarnation,
            broker_epoch,
            recorded.map_err(|error| error.to_string()),
        );
    }

    /// Returns the controller link, whose messages the driver carries.
    #[must_use]
    pub fn link(&self) -> &Link {
        &self.link
    }

    /// Metadata as far as it has come.
    #[must_use]
    pub fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// How many shards there are.
    #[must_use]
    pub fn shard_count(&self) -> usize {
        self.shards.len()
    }

    /// When a shard wants a turn; at once if something has arrived.
    #[must_use]
    pub fn next_turn(&self, shard: usize) -> MonotonicMs {
        if self.router.mailbox(shard).is_empty() {
            self.shards[shard].next_tick()
        } else {
            self.clock.now()
        }
    }

    /// One turn of a shard, with all that has arrived.
    pub fn turn(&mut self, shard: usize) {
        let batch = self.router.mailbox(shard).take();
        // Nobody here posts the inputs that end a shard.
        let _ = self.shards[shard].step(batch);
    }

    /// A flush that waits to be done.
    #[must_use]
    pub fn take_flush(&self) -> Option<DiskJob> {
        self.disk.flush_pool.take().map(DiskJob)
    }

    /// Other work that waits for the disk.
    #[must_use]
    pub fn take_io(&self) -> Option<DiskJob> {
        self.disk.io_pool.take().map(DiskJob)
    }

    /// Every replica here, as published.
    #[must_use]
    pub fn replicas(&self) -> Vec<ReplicaSnapshot> {
        let all = self.registry.all();
        let mut replicas: Vec<ReplicaSnapshot> = all
            .values()
            .map(|handle| {
                let view = handle.view.load();
                ReplicaSnapshot {
                    id: handle.id,
                    identity: Arc::<PartitionHandle>::downgrade(handle),
                    leads: view.role == crate::ReplicaRole::Leader,
                    failed: view.failed,
                    leader_epoch: view.leader_epoch,
                    log_start_offset: view.log_start_offset,
                    high_watermark: view.high_watermark,
                    log_end_offset: view.log_end_offset,
                    flushed_offset: view.flushed_offset,
                    epochs: Arc::clone(&view.epochs),
                    isr: Arc::clone(&view.isr),
                    partition_epoch: view.partition_epoch,
                    reader: view.reader.clone(),
                }
            })
            .collect();
        replicas.sort_by_key(|replica| replica.id);
        replicas
    }

    /// Ends cleanly: answers everybody, flushes and closes the logs, writes the marker.
    ///
    /// # Errors
    /// A log could not be closed, or the directory not be written: then there is no marker.
    pub fn stop(mut self) -> Result<(), LogDirError> {
        self.disk.flush_pool.run_inline();
        self.disk.io_pool.run_inline();
        let mut marks: Vec<PartitionMarks> = Vec::new();
        for (number, shard) in std::mem::take(&mut self.shards).into_iter().enumerate() {
            let (done, mut closed) = oneshot::channel();
            let mailbox = Arc::clone(self.router.mailbox(number));
            mailbox.post(Input::Close { done });
            let mut shard = shard;
            if let Some(end) = shard.step(mailbox.take()) {
                shard.end(end);
            }
            marks.extend(closed.try_recv().unwrap_or_default());
        }
        self.disk.log_dir.write_checkpoints(&marks)?;
        match self.link.broker_epoch() {
            Some(epoch) if !self.disk.log_dir.failed() => {
                self.disk.log_dir.mark_clean_shutdown(Some(epoch))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The counters.
    #[must_use]
    pub fn metrics(&self) -> Arc<BrokerMetrics> {
        Arc::clone(&self.metrics)
    }

    fn offline_directories(&self) -> Vec<Uuid> {
        if self.disk.log_dir.failed() {
            vec![self.opened.directory_id]
        } else {
            Vec::new()
        }
    }
}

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

use std::sync::{Arc, atomic::AtomicI64};

use arc_swap::ArcSwap;
use tokio::sync::oneshot;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use uuid::Uuid;

use ottla_metadata::{Command, Image, Outcome, Record, Registration};
use ottla_replication::IsrProposal;
use ottla_storage::{LogDir, LogDirError, OpenedDir, PartitionMarks};
use ottla_types::{BrokerEpoch, MonotonicMs, PartitionId};

use crate::{
    cleaner::Cleaner,
    clock::Clock,
    config::BrokerConfig,
    disk::Disk,
    env::{Env, Peers},
    feed::MetadataFeed,
    isr_proposer::{self, IsrProposer},
    lifecycle::joining,
    mailbox::{Changed, Input, Mailbox, Router},
    maintenance::Floors,
    metadata_link::own_registration::OwnRegistration,
    metrics::BrokerMetrics,
    recovery,
    replica_fetcher::Fetchers,
    replica_stream::FollowerStreams,
    shard::Shard,
    stall::Judge,
    view::{PartitionHandle, PartitionRegistry},
    worker_pool::{Job, WorkerPool},
};

pub use crate::{clock::DrivenClock, metadata_link::repeated::Repeated};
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

/// ISR proposals on their way to the controller.
pub struct Proposals(Vec<(PartitionId, IsrProposal)>);

/// A broker that is driven.
pub struct DrivenBroker {
    config: Arc<BrokerConfig>,
    clock: Clock,
    opened: OpenedDir,
    shards: Vec<Shard>,
    router: Arc<Router>,
    registry: Arc<PartitionRegistry>,
    image: Arc<ArcSwap<Image>>,
    registration: Arc<OwnRegistration>,
    feed: MetadataFeed,
    fetchers: Arc<Fetchers>,
    streams: Arc<FollowerStreams>,
    proposer: Arc<IsrProposer>,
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
        let image = Arc::new(ArcSwap::from_pointee(Image::default()));
        let broker_epoch = Arc::new(AtomicI64::new(-1));
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let fetchers = Fetchers::new(
            config.broker_id,
            Arc::clone(&broker_epoch),
            Arc::clone(&image),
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
            Arc::clone(&image),
            tasks,
            stop,
        ));
        let (io_pool, metrics) = (
            Arc::new(WorkerPool::by_hand()),
            Arc::new(BrokerMetrics::default()),
        );
        let registry = Arc::new(PartitionRegistry::default());
        let mut broker = DrivenBroker {
            feed: MetadataFeed::new(
                Arc::clone(&image),
                Arc::clone(&broker_epoch),
                Arc::clone(&router),
            ),
            registration: Arc::new(OwnRegistration::new(broker_epoch)),
            shards: Vec::new(),
            registry,
            proposer: Arc::new(IsrProposer::default()),
            disk: Arc::new(Disk::new(
                log_dir,
                Arc::new(WorkerPool::by_hand()),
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
            image,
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
            let registration = Arc::clone(&self.registration);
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
                proposer: Arc::clone(&self.proposer),
                report_damage: Box::new(move |damaged| registration.report_damage(damaged)),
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
        if !recovered.damaged.is_empty() {
            self.registration.report_damage(&recovered.damaged);
        }
        self.feed.open();
        Ok(recovered.damaged.len())
    }

    /// Wants to be registered; the incarnation must be a fresh one.
    pub fn want_registration(&self, incarnation: Uuid) {
        let registration = Registration {
            incarnation,
            ..joining::registration(&self.config, &self.opened)
        };
        self.registration.replace(registration);
    }

    /// What is to be registered, while there is no registration.
    #[must_use]
    pub fn unregistered(&self) -> Option<Registration> {
        if self.registration.epoch().is_some() {
            return None;
        }
        let mut wanted = self.registration.wanted()?;
        wanted.offline_directories = self.offline_directories();
        wanted.formation_id = self.registration.formation(&self.image());
        Some(wanted)
    }

    /// The controller has taken a registration.
    pub fn registered(&self, incarnation: Uuid, broker_epoch: BrokerEpoch) {
        let recorded = self.disk.log_dir.record_registration(broker_epoch);
        if self.registration.taken(incarnation, broker_epoch, recorded) {
            self.feed.feed(Changed::default());
        }
    }

    /// The controller has refused a registration because it does not replace the present one.
    pub fn registration_replaces(&self, incarnation: Uuid, present: BrokerEpoch) {
        self.registration.replaces(incarnation, present);
    }

    /// The controller knows a newer registration than this one.
    pub fn registration_is_stale(&self, broker_epoch: BrokerEpoch) {
        self.registration.end(broker_epoch);
    }

    /// The registration, while there is one, with the incarnation that it was given to.
    #[must_use]
    pub fn registration(&self) -> Option<(BrokerEpoch, Uuid)> {
        self.registration.current()
    }

    /// Metadata as far as it has come.
    #[must_use]
    pub fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// Whether shards have had the metadata that goes with the registration.
    #[must_use]
    pub fn is_fed(&self) -> bool {
        self.feed.is_fed()
    }

    /// Folds what was decided at `index`.
    pub fn fold(&self, index: u64, records: &[Record]) {
        let current = self.image.load_full();
        if index <= current.index {
            return;
        }
        let mut changed = Changed::default();
        for record in records {
            changed.note(record);
        }
        let mut image = Image::clone(&current);
        image.fold(index, records);
        self.image.store(Arc::new(image));
        self.feed.feed(changed);
    }

    /// Takes a whole image, as after having been away for long.
    pub fn replace_image(&self, image: &Image) {
        if image.index < self.image.load().index {
            return;
        }
        self.image.store(Arc::new(image.clone()));
        self.feed.feed(Changed {
            all: true,
            ..Changed::default()
        });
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

    /// ISR proposals to take to the controller, under the registration of this moment.
    #[must_use]
    pub fn take_proposals(&self) -> Option<(Option<Command>, Proposals)> {
        let batch = self.proposer.take();
        if batch.is_empty() {
            return None;
        }
        let id = self.config.broker_id;
        let epoch = self.registration.epoch();
        let command = epoch.map(|epoch| isr_proposer::command(id, epoch, &batch));
        Some((command, Proposals(batch)))
    }

    /// What the controller decided, once the image includes it; `None` if nobody knows.
    pub fn answer_proposals(&self, proposals: Proposals, decided: Option<Outcome>) {
        isr_proposer::answer(&self.router, proposals.0, decided);
    }

    /// Reports of logs, damaged or long, to take to the controller.
    #[must_use]
    pub fn take_log_reports(&self) -> Option<Command> {
        let epoch = self.registration.epoch()?;
        let (id, proposer) = (self.config.broker_id, &self.proposer);
        let damage = proposer.damage.take(id, epoch);
        damage.or_else(|| proposer.logs.take(id, epoch))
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
        self.disk.flush_pool.do_at_once();
        self.disk.io_pool.do_at_once();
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
        match self.registration.epoch() {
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

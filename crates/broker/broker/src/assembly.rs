//! Builds a broker's components, shards and background tasks without running any of them.
//!
//! Production (`production.rs`) runs them on threads and tokio. The simulator (`driven.rs`) steps
//! the same shards and polls the same futures. To add a background loop to both, list it in
//! [`Parts::background_tasks`].

pub(crate) mod controller_host;
mod log_dirs;
pub(crate) mod recovery;
mod shutdown;
mod startup;
mod used_counters;

use std::sync::{Arc, atomic::AtomicU8};

use arc_swap::ArcSwap;
use futures::{FutureExt as _, future::BoxFuture};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use ottla_budget::Budget;
use ottla_storage::{LogDir, LogDirError, OpenedDir};
use ottla_tasks::{Task, TaskGroup};
use ottla_types::{PartitionId, SubscriptionId};

use crate::{
    api::BrokerState,
    assembly::{controller_host::new_controller_client, recovery::Recovered},
    background::{disk_faults, maintenance, moves, probes, rollbacks, scrubber, soft_deleted},
    config::{BrokerConfig, settings::Settings},
    disk::{Disk, Disks, Scheduler, cleaner::Cleaner, journal},
    handle::{BrokerHandle, Shared, bypass::Bypass, gauges::Gauges},
    mailbox::{Mailbox, Router},
    published::scrub_status::Scrubbing,
    replication::{replica_fetcher::Fetchers, replica_stream::FollowerStreams},
    runtime::{
        clock::Clock,
        lookup_threads::LookupThreads,
        worker_pool::{Executor, WorkerPool},
    },
    shard::{Peers, Shard, ShardEnv, Siblings},
};

/// Why a broker could not open its log directories or start its threads.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("log directory")]
    LogDir(#[from] LogDirError),
    /// The log directory belongs to another cluster (guarantee `unique-node-identity`).
    #[error("the log directory belongs to cluster {found:?}, but `cluster.id` is {expected:?}")]
    ClusterId { expected: String, found: String },
    #[error("{} is a copy of {}: both have the same directory.id", .0.display(), .1.display())]
    SameId(std::path::PathBuf, std::path::PathBuf),
    /// A thread could not be spawned.
    #[error("start threads")]
    Io(#[from] std::io::Error),
}

/// The clock and executors of a broker: the only inputs that differ in the simulator.
pub(crate) struct Platform {
    pub(crate) clock: Clock,
    /// Who runs the jobs of the disks.
    pub(crate) executor: Executor,
    pub(crate) io_pool: Arc<WorkerPool>,
    pub(crate) cache_pool: Arc<WorkerPool>,
    pub(crate) cleaner_pool: Arc<WorkerPool>,
    /// The runtime for connections to leaders; `None` if the simulator provides the network.
    pub(crate) runtime: Option<Handle>,
}

/// The components of one broker. They keep the log directories locked, unlike a [`BrokerHandle`].
pub(crate) struct Parts {
    pub(crate) shared: Arc<Shared>,
    pub(crate) disks: Arc<Disks>,
    /// The target disk, topic name and id of each move that an earlier process began.
    unfinished_moves: Vec<(usize, String, PartitionId)>,
    pub(crate) peers: Peers,
    /// The background tasks and replica streams.
    pub(crate) tasks: TaskGroup,
}

/// Combines each opened log directory with its scheduler.
fn new_disks(
    config: &BrokerConfig,
    log_dirs: Vec<(LogDir, OpenedDir)>,
    platform: &Platform,
    router: &Arc<Router>,
) -> std::io::Result<Disks> {
    // The operations that can be in flight on a disk, and are tracked to detect a stall: one per
    // flush thread, the overlapping journal syncs, and one probe for each shard.
    let flush_slots =
        config.server.threads.flush_threads + crate::disk::SYNCS_MAX + config.shard_count();
    let mut disks = Vec::new();
    for (number, (log_dir, opened)) in log_dirs.into_iter().enumerate() {
        let scheduler = Scheduler::start(platform.executor, platform.clock.clone(), config)?;
        let router = Arc::clone(router);
        let disk = Disk::new(
            number,
            log_dir,
            opened,
            scheduler,
            router,
            flush_slots,
            config,
        );
        disks.push(Arc::new(disk));
    }
    Ok(disks)
}

impl Drop for Parts {
    /// Drops the jobs that a crash in the simulator has left, which may keep their disk alive.
    fn drop(&mut self) {
        self.disks.iter().for_each(|disk| disk.scheduler.abandon());
    }
}

impl Parts {
    /// Opens the log directories and connects the broker's components. Blocks on disk I/O.
    pub(crate) fn open(
        mut config: BrokerConfig,
        platform: Platform,
    ) -> Result<Arc<Parts>, StartError> {
        let log_dirs = log_dirs::open_all(&mut config)?;
        let config = Arc::new(config);
        let settings = Arc::new(ArcSwap::from_pointee(Settings::new(&config)));
        let tasks = TaskGroup::new(&config.supervisor, CancellationToken::new());
        let mailbox = || Mailbox::new(config.admission_bytes_max, config.admission_entries_max);
        let router = Arc::new(Router::new(config.shard_count(), log_dirs.len(), &mailbox));
        let disks = Arc::new(new_disks(&config, log_dirs, &platform, &router)?);
        let unfinished_moves = log_dirs::prepare(&disks);
        let gauges = Arc::new(Gauges::new(config.shard_count()));
        let controller_client = new_controller_client(
            &config,
            &settings,
            &platform.clock,
            &router,
            &disks,
            &gauges,
        );
        let fetchers = Fetchers::new(
            config.broker_id,
            controller_client.clone(),
            Arc::clone(&router),
            platform.runtime,
            tasks.clone(),
        );
        let streams = Arc::new(FollowerStreams::new(
            Arc::clone(&config),
            Arc::clone(&router),
            controller_client.metadata().clone(),
            tasks.tracker().clone(),
            tasks.token().clone(),
        ));
        let cleaner = Cleaner::new(
            platform.cleaner_pool,
            Arc::clone(&router),
            settings.load().cleaner,
        );
        let bypass = Arc::new(Bypass {
            broker_id: config.broker_id,
            clock: platform.clock.clone(),
            image: controller_client.metadata().clone(),
            disks: Arc::downgrade(&disks),
            router: Arc::clone(&router),
        });
        let shared = Arc::new(Shared {
            bypass,
            clock: platform.clock,
            metrics: Arc::default(),
            image: controller_client.metadata().clone(),
            state: AtomicU8::new(BrokerState::Starting as u8),
            registry: Arc::default(),
            replica_errors: Arc::default(),
            io_pool: platform.io_pool,
            cache_pool: platform.cache_pool,
            held_batches: Budget::new("held_batch_bytes", config.admission_bytes_max),
            cleaner: Arc::new(cleaner),
            lookups: LookupThreads::new(config.server.threads.io_threads),
            fetchers: Arc::downgrade(&fetchers),
            disks: Arc::downgrade(&disks),
            disk_choice: Arc::default(),
            disk_changed: Default::default(),
            disk_reports: Default::default(),
            unopened_logs: Arc::default(),
            start_error: Default::default(),
            producer_ids: tokio::sync::Mutex::default(),
            scrubbing: Scrubbing::default(),
            gauges,
            config,
            settings,
            router,
            controller_client,
        });
        let peers = Peers {
            fetchers,
            streams,
            throttle: Arc::default(),
        };
        Ok(Arc::new(Parts {
            shared,
            disks,
            unfinished_moves,
            peers,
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
    pub(crate) fn shards(&self, first_subscription: SubscriptionId) -> Vec<Shard> {
        let shared = &self.shared;
        let shard = |number, siblings, member| {
            let server = &shared.config.server;
            let env = ShardEnv {
                disks: Arc::clone(&self.disks),
                for_replicas: ottla_partition::Config {
                    broker_id: shared.config.broker_id,
                    replica_lag_time_max_ms: server.replication.replica_lag_time_max_ms,
                    log_retention_check_interval_ms: server.storage.log_retention_check_interval_ms,
                    flush_window_bytes_min: shared.config.flush_window_bytes_min,
                    is_rack_aware: server.replication.is_rack_aware,
                },
                outgoing: Default::default(),
                config: Arc::clone(&shared.config),
                clock: shared.clock.clone(),
                metrics: Arc::clone(&shared.metrics),
                mailbox: Arc::clone(shared.router.mailbox(number)),
                cleaner: Arc::clone(&shared.cleaner),
                cache_pool: Arc::clone(&shared.cache_pool),
                held_batches: shared.held_batches.clone(),
                disk_choice: Arc::clone(&shared.disk_choice),
                peers: self.peers.clone(),
                controller_client: shared.controller_client.clone(),
                role_log: Default::default(),
                replica_errors: Arc::clone(&shared.replica_errors),
                unopened_logs: Arc::clone(&shared.unopened_logs),
            };
            let registry = Arc::clone(&shared.registry);
            let disks = Arc::clone(&self.disks);
            let settings = shared.settings.load_full();
            Shard::new(number, siblings, member, env, disks, registry, settings)
        };
        let groups = shared.router.groups();
        let mut shards = Vec::new();
        for (number, group) in groups.iter().enumerate() {
            let siblings =
                Siblings::new(number, groups.len(), Arc::clone(group), first_subscription);
            let siblings = Arc::new(siblings);
            for member in group.members() {
                shards.push(shard(shards.len(), Arc::clone(&siblings), member));
            }
        }
        shards
    }

    /// Returns the broker's background tasks. `recovery` yields the result of
    /// [`Parts::recover`], or `None` if recovery was abandoned.
    ///
    /// A task is dropped at shutdown. To stay deterministic in the simulator, it must take timers
    /// from [`Clock`], run blocking work on a [`Scheduler`] or a [`WorkerPool`], and use only `biased` selects.
    pub(crate) fn background_tasks(
        self: &Arc<Self>,
        recovery: BoxFuture<'static, Option<Recovered>>,
    ) -> Vec<Task> {
        let shared = || Arc::clone(&self.shared);
        let (recovered, is_recovered) = tokio::sync::watch::channel(false);
        let recovery = recovery.inspect(move |result| {
            let _ = recovered.send(result.is_some());
        });
        let startup = Arc::clone(self).start_up(recovery);
        let mut tasks = vec![Task::vital_until_done("startup", startup)];
        // Most of a disk's tasks return when the disk fails, so their end is not an error.
        for disk in self.disks.iter() {
            let disk = || Arc::clone(disk);
            let clock = self.shared.clock.clone();
            let failure_watch = disk_faults::watch_failure(shared(), disk());
            let journal = journal::maintain(disk(), clock, is_recovered.clone());
            tasks.extend([
                Task::vital_until_done("maintenance", maintenance::run(shared(), disk())),
                Task::vital_until_done("writeback", journal::write_back(disk())),
                Task::vital_until_done("trash", maintenance::empty_trash(shared(), disk())),
                Task::vital_until_done(
                    "high_watermarks",
                    maintenance::save_high_watermarks(shared(), disk()),
                ),
                Task::vital("disk_scheduler", Arc::clone(&disk().scheduler).end_pauses()),
                Task::vital("purge", maintenance::purge(disk())),
                Task::vital_until_done("disk_failure_watch", failure_watch),
                Task::vital_until_done("disk_probe", probes::watch_disk(shared(), disk())),
                Task::vital_until_done("journal_maintenance", journal),
            ]);
        }
        let disks = || Arc::clone(&self.disks);
        for (number, group) in self.shared.router.groups().iter().enumerate() {
            for member in group.members() {
                let probe = probes::watch_shard(shared(), number, member);
                tasks.push(Task::vital("shard_probe", probe));
            }
        }
        tasks.push(Task::vital("load_meter", probes::watch_load(shared())));
        let pings = probes::watch_links(shared(), Arc::clone(&self.peers.fetchers));
        tasks.push(Task::vital("peer_pings", pings));
        for disk in self.disks.iter() {
            let soft_deleted = soft_deleted::run(shared(), Arc::clone(disk));
            tasks.push(Task::vital_until_done("deleted_topics", soft_deleted));
            let history = rollbacks::save_history(shared(), Arc::clone(disk));
            tasks.push(Task::vital_until_done("seen_history", history));
        }
        let report = rollbacks::report(shared());
        tasks.push(Task::vital_until_done("rollback_report", report));
        let broker = crate::handle::BrokerHandle { shared: shared() };
        tasks.push(Task::vital(
            "stray_expiry",
            crate::background::strays::expire(broker),
        ));
        tasks.push(Task::vital("scrubber", scrubber::run(shared())));
        let disk_faults = disk_faults::run(shared(), disks());
        tasks.push(Task::vital_until_done("disk_faults", disk_faults));
        if self.disks.len() > 1 || !self.unfinished_moves.is_empty() {
            let moves = moves::run(shared(), disks(), self.unfinished_moves.clone());
            tasks.push(Task::vital("moves", moves));
        }
        tasks
    }
}

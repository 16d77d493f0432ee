//! A simulated machine: its disks, its clocks and its broker.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
};

use futures::future::BoxFuture;
use tokio::time::Instant;

use ottla_broker::{
    BrokerConfig, LogConfig, LogDirConfig, StartError,
    driven::{DiskJob, DrivenBroker, DrivenClock, ReplicaSnapshot},
};
use ottla_bucket::{Bucket, testing::MemoryStore};
use ottla_controller_client::{RequestId, Subject};
use ottla_coordinator::{Coordinator, StateTopic, transaction::TxnCoordinator};
use ottla_metadata::{HAS_BUCKET, Image, InternalTopicSpec, sessions::Beat};
use ottla_storage::PRODUCER_BYTES;
use ottla_types::{BrokerId, MonotonicMs, PartitionId, WallClockMs};

use crate::{
    commands::Commands,
    coordinator::DrivenCoordinator,
    disks::{Disk, JournalVolume},
    mix::Feature,
    params::{HUNG, MS, Micros, Params, true_time},
    state::{
        bucket::{Client, SimRemote},
        clients::PendingRequest,
        faults::{CorruptBatch, CorruptIndexEntry},
        mirrors::SimMirrors,
        transactions::SimShares,
    },
};

/// Transport state of a broker's controller client.
#[derive(Default)]
pub(crate) struct ControllerConnection {
    /// The in-flight registration: request token, incarnation id and send time.
    pub(crate) registering: Option<(u64, uuid::Uuid, Micros)>,
    pub(crate) not_before: Micros,
    /// Controller term of the last accepted heartbeat.
    pub(crate) term: u64,
    pub(crate) last_beat: Micros,
    /// When the last heartbeat of the open stream was accepted.
    pub(crate) accepted_at: Option<Micros>,
    /// Contents of the last heartbeat sent.
    pub(crate) last_status: Option<Beat>,
    pub(crate) commands: Commands,
    /// The outbox requests that await a response, with their tokens.
    pub(crate) outbox: BTreeMap<Subject, (u64, RequestId)>,
    pub(crate) metadata_scheduled: bool,
}

/// A simulated machine that runs one broker.
pub(crate) struct Node {
    pub(crate) id: BrokerId,
    pub(crate) disks: Vec<Disk>,
    pub(crate) journal_volume: Option<JournalVolume>,
    /// Changes the broker's configuration at each start.
    pub(crate) configure: fn(&mut BrokerConfig),
    /// Number of times the broker process has started.
    pub(crate) incarnation: u32,
    pub(crate) broker: Option<DrivenBroker>,
    /// The group coordinator, while the broker runs in a simulation with groups.
    pub(crate) groups: Option<DrivenCoordinator<Coordinator>>,
    /// The transaction coordinator, while the broker runs in a simulation with transactions.
    pub(crate) transactions: Option<DrivenCoordinator<TxnCoordinator>>,
    /// The share partitions, while the broker runs in a simulation with a share group.
    pub(crate) shares: Option<SimShares>,
    /// The uploads and backups, while the broker runs in a simulation with a bucket.
    pub(crate) remote: Option<SimRemote>,
    /// The mirrors, while the broker runs in a simulation with several clusters.
    pub(crate) mirrors: Option<SimMirrors>,
    pub(crate) clock: Arc<DrivenClock>,
    started: Micros,
    /// Drift of the node's monotonic clock, in parts per million.
    drift: i64,
    pub(crate) wall_offset_ms: i64,
    /// Whether the wall clock stays wrong across restarts. At most one node has such a clock.
    pub(crate) keeps_wrong_clock: bool,
    /// Whether the process is paused, as by SIGSTOP.
    pub(crate) paused: bool,
    /// Scheduled steps of each shard: one for its timers, one for new input.
    pub(crate) step_at: Vec<[Option<Micros>; 2]>,
    pub(crate) pump_at: Option<Micros>,
    /// The disk jobs in progress, each with the time at which it began.
    pub(crate) jobs: BTreeMap<u64, (DiskJob, Micros)>,
    /// How much longer than usual a sync of each disk takes.
    pub(crate) sync_delays: Vec<Micros>,
    /// Whether the next sync never returns.
    pub(crate) hangs_next_sync: bool,
    /// The shard that is stuck in a call, until that returns or the process ends.
    pub(crate) blocked_shard: Option<usize>,
    /// When the controller in this process last handed over its role.
    pub(crate) resigned_at: Option<std::time::Instant>,
    pub(crate) controller_client: ControllerConnection,
    /// Connection ids of this node's replica streams to leaders, by leader and stream number.
    pub(crate) calls: BTreeMap<(usize, u32), u64>,
    /// Connection ids of all replica streams to or from this node.
    pub(crate) streams: BTreeSet<u64>,
    pub(crate) call_not_before: BTreeMap<(usize, u32), Micros>,
    pub(crate) requests: Vec<PendingRequest>,
    /// Whether a restart is scheduled.
    pub(crate) starting: bool,
    /// The controlled shutdown in progress, after which the broker stops.
    pub(crate) hand_over: Option<BoxFuture<'static, ()>>,
    /// Whether the machine is powered off, so connections time out instead of being refused.
    pub(crate) powered_off: bool,
    /// Whether the node lost data to a disk fault and has not fully caught up since.
    pub(crate) degraded: bool,
    /// Batches corrupted by fault injection.
    pub(crate) corrupt: Vec<CorruptBatch>,
    /// Partitions with injected corruption at or since the last clean recovery. A power failure
    /// during quarantine can bring the corrupt segments back.
    pub(crate) had_corruption: BTreeSet<PartitionId>,
    /// The entries of offset indexes that faults have changed, repaired or not.
    pub(crate) corrupt_index_entries: Vec<CorruptIndexEntry>,
    /// Whether a fault has ever changed a `cleaner-marks` file.
    pub(crate) has_lost_cleaner_marks: bool,
    /// The partition whose files were removed, until the node is repaired.
    pub(crate) lost_files: Option<PartitionId>,
    /// Whether the log directories were restored without the journal volume, until the node is repaired.
    /// The replay of the newer journal can leave gaps in any log.
    pub(crate) has_newer_journal: bool,
    pub(crate) recovered: bool,
    /// Whether the last crash fell between two steps, so the checker knows the exact earlier state
    /// of the logs.
    pub(crate) exact_recovery: bool,
}

impl Node {
    pub(crate) fn new(id: i32, disks: Vec<Disk>, drift: i64) -> Node {
        Node {
            id: BrokerId(id),
            sync_delays: vec![0; disks.len()],
            disks,
            journal_volume: None,
            configure: |_| {},
            incarnation: 0,
            broker: None,
            groups: None,
            transactions: None,
            shares: None,
            remote: None,
            mirrors: None,
            clock: Arc::new(DrivenClock::default()),
            started: 0,
            drift,
            wall_offset_ms: 0,
            keeps_wrong_clock: false,
            paused: false,
            step_at: Vec::new(),
            pump_at: None,
            jobs: BTreeMap::new(),
            blocked_shard: None,
            hangs_next_sync: false,
            resigned_at: None,
            controller_client: ControllerConnection::default(),
            calls: BTreeMap::new(),
            streams: BTreeSet::new(),
            call_not_before: BTreeMap::new(),
            requests: Vec::new(),
            starting: false,
            hand_over: None,
            powered_off: false,
            degraded: false,
            corrupt: Vec::new(),
            had_corruption: BTreeSet::new(),
            corrupt_index_entries: Vec::new(),
            has_lost_cleaner_marks: false,
            lost_files: None,
            has_newer_journal: false,
            recovered: false,
            exact_recovery: true,
        }
    }

    /// Sets the node's clocks from the simulation time, applying drift and the wall clock offset.
    pub(crate) fn set_clock(&self, now: Micros) {
        let ran = i64::try_from(now.saturating_sub(self.started)).unwrap_or(0);
        let ran_ms =
            (ran + ran / 1_000_000 * self.drift + ran % 1_000_000 * self.drift / 1_000_000) / 1_000;
        let monotonic = MonotonicMs(1_000 + ran_ms.unsigned_abs());
        let wall = WallClockMs(true_time(now).0 + self.wall_offset_ms);
        self.clock.set(monotonic, wall);
    }

    /// Converts a time on the node's monotonic clock to simulation time.
    pub(crate) fn when(&self, at: MonotonicMs, now: Micros) -> Micros {
        let ms = at.ms_since(self.clock.now());
        let micros = i64::try_from(ms.saturating_mul(1_000)).unwrap_or(i64::MAX / 4);
        let stretched = micros - micros / 1_000_000 * self.drift;
        now + stretched.unsigned_abs()
    }

    /// Starts the broker process. Fails if a directory cannot be opened.
    pub(crate) fn start(
        &mut self,
        now: Micros,
        params: &Params,
        store: &MemoryStore,
    ) -> Result<(), StartError> {
        self.incarnation += 1;
        self.started = now;
        self.powered_off = false;
        if params.expiring && !self.keeps_wrong_clock {
            // Only a minority of the nodes may start with a wrong clock (guarantee
            // `no-early-expiry`).
            self.wall_offset_ms = 0;
        }
        self.set_clock(now);
        self.controller_client = ControllerConnection::default();
        self.jobs.clear();
        self.blocked_shard = None;
        self.resigned_at = None;
        self.calls.clear();
        self.call_not_before.clear();
        self.requests.clear();
        self.recovered = false;
        // Release any file handles and locks left by a failed start.
        self.all_disks_mut().for_each(Disk::release);
        self.pump_at = None;
        let mut config = config(self.id, &self.disks, params);
        let volume = self
            .journal_volume
            .as_ref()
            .filter(|volume| volume.is_configured);
        config.journal_dir = volume.map(|volume| directory(&volume.disk));
        (self.configure)(&mut config);
        let (client, work) = Client::new(store.clone());
        let open = |bytes| Bucket::new(Arc::new(client.clone()), bytes);
        let bucket = params.bucket.map(|bucket| open(bucket.cache_bytes));
        config.remote_reader = bucket.clone().map(ottla_remote::reader);
        let remote = bucket.map(|bucket| (bucket, config.server.clone()));
        let server = Arc::new(config.server.clone());
        let broker = DrivenBroker::open(config, Arc::clone(&self.clock), self.incarnation)?;
        for disk in &mut self.disks {
            // Opening a log directory ignores a failed sync of its parent directory, which may be
            // on another disk.
            disk.calls_before_detection
                .set(Some(disk.files.calls_after_failure()).filter(|calls| *calls > 0));
        }
        self.step_at = vec![[None; 2]; broker.shard_count()];
        self.controller_client.commands = Commands::attach(broker.controller_client());
        self.groups = params.groups.as_ref().map(|groups| {
            let clock = Arc::clone(&self.clock);
            let disks = self.disks.clone();
            DrivenCoordinator::new(broker.handle(), clock, disks, groups.config())
        });
        self.transactions = params.transactions.map(|transactions| {
            let clock = Arc::clone(&self.clock);
            let disks = self.disks.clone();
            DrivenCoordinator::new(broker.handle(), clock, disks, transactions.config())
        });
        let groups = self.groups.as_ref().filter(|_| params.has_share_group());
        self.shares =
            groups.map(|groups| SimShares::new(broker.handle(), groups.runtime.topic().clone()));
        self.remote =
            remote.and_then(|remote| SimRemote::start(broker.handle(), remote, (client, work)));
        let coordinators = self
            .groups
            .as_mut()
            .zip(self.transactions.as_mut())
            .filter(|_| params.mix.has_recovery());
        self.mirrors = coordinators.map(|(groups, transactions)| {
            SimMirrors::start(
                broker.handle(),
                server,
                groups.handle(),
                transactions.handle(),
                self.incarnation,
            )
        });
        self.broker = Some(broker);
        Ok(())
    }

    /// Returns the disks of the log directories, and the journal volume.
    pub(crate) fn all_disks_mut(&mut self) -> impl Iterator<Item = &mut Disk> {
        let volume = self.journal_volume.as_mut().map(|volume| &mut volume.disk);
        self.disks.iter_mut().chain(volume)
    }

    /// Returns whether the power has failed during a file operation. The machine then sends no more
    /// messages.
    pub(crate) fn is_off(&self) -> bool {
        self.disks.iter().any(|disk| disk.files.is_off())
    }

    pub(crate) fn has_failing_disk(&self) -> bool {
        let mut faults = self.disks.iter().map(|disk| &disk.faults);
        faults.any(|faults| faults.fail_syncs || faults.forbidden.is_some())
    }

    /// Lists the files of all disks.
    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        self.disks.iter().flat_map(Disk::paths).collect()
    }

    /// Returns the disk and the directory with a partition's segments.
    pub(crate) fn find_log(&self, topic: &str, id: PartitionId) -> Option<(&Disk, PathBuf)> {
        self.disks.iter().find_map(|disk| {
            let dir = disk.path.join(format!("{topic}-{}", id.partition));
            let metadata =
                String::from_utf8(disk.files.content(&dir.join("partition.metadata"))?).ok()?;
            metadata
                .contains(&id.topic_id.to_string())
                .then_some((disk, dir))
        })
    }

    /// Notes that a fault has changed the byte `at` of this file.
    pub(crate) fn on_file_damaged(&mut self, path: &Path, at: usize) {
        let changed = CorruptIndexEntry::find(&self.disks, path, at);
        self.corrupt_index_entries.extend(changed);
        self.has_lost_cleaner_marks |= path.ends_with("cleaner-marks");
    }

    /// Returns whether a replica counts as corrupt in a compacted segment whose index still has an entry
    /// that a fault has changed. Next to a gap, the broker cannot tell which of the two files is wrong
    /// (docs/internals/storage.md#second-sources).
    pub(crate) fn is_misled_by_index(&self, topic: &str, replica: &ReplicaSnapshot) -> bool {
        replica.reader.as_ref().is_some_and(|reader| {
            reader.damage().is_some_and(|damage| {
                let partition = replica.id.partition;
                let index = format!("{topic}-{partition}/{:020}.index", damage.segment.get());
                let mut entries = self.corrupt_index_entries.iter();
                damage.offset < reader.cleaner_marks().touched
                    && entries.any(|entry| entry.is_in(&self.disks, Path::new(&index)))
            })
        })
    }

    /// Returns the request deadline that is `timeout` from now on the node's clock.
    pub(crate) fn deadline(&self, timeout: Micros) -> Instant {
        self.clock
            .instant_at(self.clock.now().plus_ms(timeout / MS))
    }

    /// Returns the transaction coordinator, unless a backup round has paused it.
    pub(crate) fn running_transactions(
        &mut self,
    ) -> Option<&mut DrivenCoordinator<TxnCoordinator>> {
        let pause = self
            .remote
            .as_ref()
            .and_then(|remote| remote.pause.as_ref());
        let is_paused = pause
            .is_some_and(|(until, guard)| guard.strong_count() > 0 && self.deadline(0) < *until);
        self.transactions.as_mut().filter(|_| !is_paused)
    }

    /// Takes the next disk job that the broker or a coordinator has queued.
    pub(crate) fn take_job(&mut self) -> Option<DiskJob> {
        self.broker.as_ref()?.take_job().or_else(|| {
            let of_groups = self
                .groups
                .as_mut()
                .and_then(|groups| groups.jobs.pop_front());
            let run = of_groups.or_else(|| self.transactions.as_mut()?.jobs.pop_front())?;
            Some(DiskJob { run, syncs: None })
        })
    }

    /// Returns for how long faults delay a disk job. A job other than a flush is delayed only if
    /// all disks hang.
    pub(crate) fn delay_of(&self, job: &DiskJob) -> Micros {
        let is_synced = |disk: &Disk| job.syncs.as_ref() == Some(&disk.path);
        match self.disks.iter().position(is_synced) {
            Some(disk) => self.sync_delays[disk],
            None if self.sync_delays.iter().all(|delay| *delay == HUNG) => HUNG,
            None => 0,
        }
    }
}

fn directory(disk: &Disk) -> LogDirConfig {
    LogDirConfig {
        path: disk.path.clone(),
        files: Arc::new(disk.files.clone()),
    }
}

fn config(id: BrokerId, disks: &[Disk], params: &Params) -> BrokerConfig {
    let mut overrides = params
        .bucket
        .map_or_else(Vec::new, |bucket| bucket.configs());
    if let Some(compaction) = params.compaction.filter(|_| params.has_bucket()) {
        // Compaction of a remote log ignores `config.cleaner`, so its buffer size is set
        // separately.
        let bytes = compaction.cleaner.dedupe_buffer_bytes;
        overrides.push(format!("log.cleaner.dedupe.buffer.size={bytes}"));
    }
    let overrides = Vec::from_iter(overrides.iter().map(String::as_str));
    let mut config = BrokerConfig::for_tests(id, disks[0].path.clone(), &overrides);
    if params.mix.has(Feature::MinIsrInFile) {
        config
            .declared_configs
            .insert("min.insync.replicas".to_owned(), params.min_isr.to_string());
    }
    if params.bucket.is_some() {
        config
            .declared_configs
            .insert(HAS_BUCKET.to_owned(), true.to_string());
    }
    if let Some(bucket) = params.bucket.filter(|bucket| bucket.backup_ms > 0) {
        config.declared_configs.insert(
            ottla_config::BACKUP_RETENTION_MS.to_owned(),
            bucket.backup_retention_ms.to_string(),
        );
    }
    if params.mix.has_recovery() {
        let spec = |topic: StateTopic| InternalTopicSpec {
            name: topic.name().to_owned(),
            single_partition: false,
            replication_factor: None,
        };
        config.internal_topics = [StateTopic::Offsets, StateTopic::Transactions]
            .map(spec)
            .into();
    }
    config.replication_address = format!("broker-{id}");
    config.log_dirs = disks.iter().map(directory).collect();
    if params.mix.has(Feature::ProducerMemory) {
        config.server.storage.state_bytes_max = 3 * params.producers_max * PRODUCER_BYTES;
    }
    config.server.threads.shards = params.shards;
    config.server.storage.num_recovery_threads_per_data_dir = 1;
    // Small enough that runs reuse, erase, overflow and bypass the journal.
    config.journal = ottla_storage::JournalConfig {
        file_bytes: 64 << 10,
        files_max: 6,
        entry_bytes_max: 6_000,
        in_place_bytes_min: 300,
        writeback_bytes: 10_000,
        retention_ms: 8_000,
    };
    config.server.replication.replica_lag_time_max_ms = params.lag_ms_max;
    config
        .server
        .storage
        .replica_high_watermark_checkpoint_interval_ms = params.checkpoint_ms;
    config.server.storage.log_retention_check_interval_ms =
        params.bucket.map_or(700, |bucket| bucket.maintenance_ms);
    config.server.replication.replication_window_bytes = params.window_bytes;
    config.flush_window_bytes_min = params.window_bytes / 32;
    config.catch_up_window_bytes = params.window_bytes;
    config.server.storage.produce_free_bytes_min = 40_000;
    config.server.storage.replication_free_bytes_min = 20_000;
    config.server.storage.scrub_period_ms = params.scrub_every / MS;
    // A small buffer makes batches span several scrub reads.
    config.scrub_buffer_bytes = 3_000;

    config.cleaner = params.compaction.map(|compaction| compaction.cleaner);
    tune_logs(&mut config, params);
    config
}

fn tune_logs(config: &mut BrokerConfig, params: &Params) {
    let mut settings = LogConfig {
        retention_bytes: params.retention_bytes,
        segment_bytes: params
            .bucket
            .map_or(params.segment_bytes, |bucket| bucket.segment_bytes),
        index_interval_bytes: 512,
        flush_messages: if params.page { u64::MAX } else { 1 },
        flush_ms: if params.page { 3_000 } else { u64::MAX },
        preallocate: false,
        file_delete_delay_ms: 500,
        retention_ms: params.expiring.then_some(3_600_000),
        ..LogConfig::default()
    };
    if params.mix.has(Feature::ProducerLimit) {
        settings.producer_ids_max = params.producers_max;
    }
    let compaction = params.compaction;
    let compacts_all = !params.mix.has_recovery();
    config.tune_log = Some(Arc::new(move |_, _, log| {
        let compaction = compaction.filter(|_| compacts_all || log.compaction.is_some());
        *log = LogConfig {
            cleanup_delete: log.cleanup_delete,
            ..settings.clone()
        };
        if let Some(compaction) = compaction {
            compaction.apply(log);
        }
    }));
}

impl Node {
    /// Returns whether a replica has detected that some of its files were removed. The checks then
    /// skip its log.
    pub(crate) fn is_missing_records(&self, replica: &ReplicaSnapshot) -> bool {
        let damage = || replica.reader.as_ref()?.damage();
        (self.has_newer_journal || self.lost_files == Some(replica.id)) && damage().is_some()
    }

    /// Returns whether removed records have not been replicated again.
    pub(crate) fn has_missing_records(&self) -> bool {
        let may_have = self.has_newer_journal || self.lost_files.is_some();
        let Some(broker) = self.broker.as_ref().filter(|_| may_have) else {
            return false;
        };
        let replicas = broker.replicas();
        replicas
            .iter()
            .any(|replica| self.is_missing_records(replica))
    }
}

/// Returns the node of the leader that `image` names.
pub(crate) fn leading_node(nodes: &[Node], image: &Image, id: PartitionId) -> Option<usize> {
    let leader = image.partition(id)?.leader()?;
    nodes.iter().position(|node| node.id == leader)
}

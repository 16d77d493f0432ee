//! Broker settings as plain values, which the `server` crate reads from the configuration.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use ottla_metadata::{Endpoint, Image, InternalTopicSpec};
use ottla_storage::{Files, JournalConfig, LogConfig, OsFiles};
use ottla_types::{BrokerId, FlushMode};

/// The effective settings of one topic, with dynamic configs overriding static ones.
///
/// `min.insync.replicas` is read from the metadata image instead, so that brokers and controllers
/// agree on it.
#[derive(Clone, Debug)]
pub struct TopicSettings {
    /// Segment, retention, flush and compaction settings.
    pub log: LogConfig,
    /// Whether writes are acknowledged after fsync (`Ack`, for the default `flush.messages=1`) or
    /// before.
    pub flush_mode: FlushMode,
}

impl Default for TopicSettings {
    fn default() -> TopicSettings {
        TopicSettings {
            log: LogConfig::default(),
            flush_mode: FlushMode::Ack,
        }
    }
}

/// Resolves a topic's settings from its name and the image's dynamic configs.
pub type TopicSettingsOf = Arc<dyn Fn(&Image, &str) -> TopicSettings + Send + Sync>;

/// The broker-wide `log.cleaner.*` settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanerSettings {
    /// Number of concurrent compaction passes, which share the memory and I/O limits. 0 disables
    /// compaction.
    pub threads: usize,
    /// Interval between checks for logs that need compaction.
    pub backoff_ms: u64,
    /// Total memory for the cleaner's key-to-offset maps.
    pub dedupe_buffer_bytes: usize,
    /// Size of the cleaner's read buffer.
    pub io_buffer_bytes: usize,
    /// Limit on the cleaner's reads plus writes per second; `None` is unlimited.
    pub io_bytes_per_second_max: Option<u64>,
}

impl Default for CleanerSettings {
    fn default() -> CleanerSettings {
        CleanerSettings {
            threads: 1,
            backoff_ms: 15_000,
            dedupe_buffer_bytes: 128 << 20,
            io_buffer_bytes: 512 << 10,
            io_bytes_per_second_max: None,
        }
    }
}

/// Resolves the cleaner's settings from the image's dynamic configs.
pub type CleanerSettingsOf = Arc<dyn Fn(&Image) -> CleanerSettings + Send + Sync>;

#[derive(Clone)]
pub struct BrokerConfig {
    /// `node.id`.
    pub broker_id: BrokerId,
    /// `cluster.id`, if configured; learned from the quorum otherwise.
    pub cluster_id: Option<String>,
    pub log_dir: PathBuf,
    /// The file system of the log directory. Tests use an in-memory one.
    pub files: Arc<dyn Files>,
    /// Node id and `host:port` of every configured controller; bootstrap servers have no id.
    pub controllers: Vec<(Option<BrokerId>, String)>,
    /// The security protocols and credentials for connections to other nodes.
    pub connectors: ottla_link::Connectors,
    /// Advertised addresses of the Kafka listeners.
    pub endpoints: Vec<Endpoint>,
    /// Advertised `host:port` of the replication service.
    pub replication_address: String,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// Settings of a topic, dynamic configs included.
    pub topic_settings: TopicSettingsOf,
    /// The topics that hold the state of coordinators and of the schema registry (P-38).
    pub internal_topics: Vec<InternalTopicSpec>,
    /// The static defaults that delete records, by broker key, for the other brokers to see (P-35).
    pub deletion_defaults: BTreeMap<String, String>,
    /// Settings of the log cleaner, dynamic configs included.
    pub cleaner_settings: CleanerSettingsOf,
    /// Settings of the log directory's write-ahead journal.
    pub journal: JournalConfig,
    /// Number of shards, which own the partitions. 0 selects [`default_threads`].
    pub shards: usize,
    /// Number of threads that run fsync.
    pub flush_threads: usize,
    /// `num.io.threads`: threads that read files.
    pub io_threads: usize,
    /// `num.recovery.threads.per.data.dir`.
    pub recovery_threads: usize,
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: u64,
    /// `broker.session.timeout.ms`.
    pub session_timeout_ms: u64,
    /// `replica.lag.time.max.ms`.
    pub replica_lag_time_ms_max: u64,
    /// `replica.high.watermark.checkpoint.interval.ms`.
    pub high_watermark_checkpoint_interval_ms: u64,
    /// `log.flush.offset.checkpoint.interval.ms`.
    pub recovery_point_checkpoint_interval_ms: u64,
    /// `log.retention.check.interval.ms`.
    pub retention_check_interval_ms: u64,
    /// `ottla.state.bytes.max`: the memory for the producer state of all partitions.
    pub producer_bytes_max: usize,
    /// Timeout for handing over leaderships in a controlled shutdown.
    pub controlled_shutdown_ms_max: u64,
    /// Maximum bytes of produce batches queued per shard.
    pub admission_bytes_max: usize,
    /// Maximum number of produce batches queued per shard.
    pub admission_entries_max: usize,
    /// Flow-control window of the stream that carries new appends to a follower.
    pub live_window_bytes: usize,
    /// Flow-control window of the stream on which a lagging follower catches up.
    pub catch_up_window_bytes: usize,
    /// Free disk space below which produce requests are rejected (P-23).
    pub produce_free_bytes_min: u64,
    /// Free disk space below which this broker stops replicating from leaders.
    pub replication_free_bytes_min: u64,
    /// Period within which the scrubber verifies the checksums of all logs. 0 scrubs only on
    /// request.
    pub scrub_period_ms: u64,
    /// Maximum read rate of the scrubber.
    pub scrub_bytes_per_second_max: u64,
    /// Size of the scrubber's read buffer.
    pub scrub_buffer_bytes: usize,
}

impl BrokerConfig {
    /// Creates a configuration with default limits.
    #[must_use]
    pub fn new(
        broker_id: BrokerId,
        log_dir: PathBuf,
        controllers: Vec<(Option<BrokerId>, String)>,
        replication_address: String,
    ) -> BrokerConfig {
        BrokerConfig {
            broker_id,
            cluster_id: None,
            log_dir,
            files: Arc::new(OsFiles),
            controllers,
            connectors: ottla_link::Connectors::default(),
            endpoints: Vec::new(),
            replication_address,
            rack: None,
            topic_settings: Arc::new(|_, _| TopicSettings::default()),
            internal_topics: Vec::new(),
            deletion_defaults: BTreeMap::new(),
            cleaner_settings: Arc::new(|_| CleanerSettings::default()),
            journal: JournalConfig::with_size(256 << 20),
            shards: 0,
            flush_threads: 16,
            io_threads: 8,
            recovery_threads: 2,
            heartbeat_interval_ms: 500,
            session_timeout_ms: 2_000,
            replica_lag_time_ms_max: 10_000,
            high_watermark_checkpoint_interval_ms: 5_000,
            recovery_point_checkpoint_interval_ms: 60_000,
            retention_check_interval_ms: 300_000,
            producer_bytes_max: 1 << 30,
            controlled_shutdown_ms_max: 30_000,
            admission_bytes_max: 64 << 20,
            admission_entries_max: 16_384,
            live_window_bytes: 32 << 20,
            catch_up_window_bytes: 8 << 20,
            produce_free_bytes_min: 64 << 20,
            replication_free_bytes_min: 32 << 20,
            scrub_period_ms: 7 * 86_400_000,
            scrub_bytes_per_second_max: 16 << 20,
            scrub_buffer_bytes: 1 << 20,
        }
    }

    /// Returns the number of shards, applying the default if `shards` is 0.
    #[must_use]
    pub fn shard_count(&self) -> usize {
        if self.shards > 0 {
            return self.shards;
        }
        default_threads()
    }
}

/// Returns the default number of shard threads, and of network threads: half the cores, from 1 to
/// 4. More than one thread per core makes small requests about 20% more expensive.
#[must_use]
pub fn default_threads() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (cores / 2).clamp(1, 4)
}

//! The configuration of a broker: the node's config, plus values that are known only at startup.

pub(crate) mod authorizers;
pub(crate) mod cluster_configs;
pub(crate) mod retention_hold;
pub(crate) mod settings;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use ottla_config::{CleanerConfig, ServerConfig, Sources};
use ottla_metadata::{Endpoint, InternalTopicSpec};
use ottla_storage::{Files, JournalConfig, LogConfig, OsFiles};
use ottla_types::BrokerId;

/// Maximum bytes of produce requests queued per shard when `queued.max.request.bytes` is unlimited.
const ADMISSION_BYTES_WITHOUT_BUDGET: usize = 1 << 30;
/// The least request memory that the gateway charges for one partition of a produce request.
const ENTRY_BYTES_MIN: usize = 160;
const ADMISSION_ENTRIES_MIN: usize = 16_384;

/// Changes the log settings of a topic, given its name and its own configs. The name is empty for
/// the settings that all topics without configs share.
pub type TuneLog =
    Arc<dyn Fn(&str, Option<&BTreeMap<String, String>>, &mut LogConfig) + Send + Sync>;

/// One entry of `log.dirs`, or `ottla.journal.dir`.
#[derive(Clone)]
pub struct LogDirConfig {
    pub path: PathBuf,
    /// The file system of the directory. Tests use an in-memory one.
    pub files: Arc<dyn Files>,
}

/// Everything that a broker is started with: the server's configuration, the services that it
/// shares with the rest of the process, and limits that have no config key.
#[derive(Clone)]
pub struct BrokerConfig {
    pub server: ServerConfig,
    pub(crate) broker_id: BrokerId,
    /// The log directories; at least one.
    pub log_dirs: Vec<LogDirConfig>,
    /// The directory of the journal files, if they are not in the log directories.
    pub journal_dir: Option<LogDirConfig>,
    /// Configured directories that cannot be used, and were taken out of `log_dirs`.
    pub unusable_dirs: Vec<PathBuf>,
    /// The index at which the metadata continued without changes that this broker had seen. Startup
    /// sets it before any replica gets metadata.
    pub(crate) fork_index: std::sync::OnceLock<u64>,
    /// A log with more segments than this is not moved to another disk, because its shard is
    /// blocked while the switch reopens them.
    pub moved_segments_max: usize,
    /// Node id and `host:port` of every configured controller; bootstrap servers have no id.
    pub controllers: Vec<(Option<BrokerId>, String)>,
    /// The security protocols and credentials for connections to other nodes.
    pub connectors: ottla_controller_client::Connectors,
    pub events: ottla_events::Events,
    pub supervisor: ottla_tasks::Supervisor,
    /// Reads the bucket that `server.remote` configures.
    pub remote_reader: Option<Arc<dyn crate::api::remote::RemoteReader>>,
    /// Advertised addresses of the Kafka listeners.
    pub endpoints: Vec<Endpoint>,
    /// Advertised `host:port` of the replication service.
    pub replication_address: String,
    /// The topics that hold the state of coordinators and of the schema registry (guarantee
    /// `no-unrequested-deletion`).
    pub internal_topics: Vec<InternalTopicSpec>,
    /// The static defaults that affect durability or deletion, for the other nodes to see
    /// (guarantee `described-config-is-enforced`).
    pub declared_configs: BTreeMap<String, String>,
    pub journal: JournalConfig,
    /// Maximum bytes of produce batches queued per shard.
    pub(crate) admission_bytes_max: usize,
    /// Maximum number of produce batches queued per shard.
    pub admission_entries_max: usize,
    /// Flow-control window of the stream on which a lagging follower catches up.
    pub catch_up_window_bytes: usize,
    /// The minimum flush window: the bytes that a log may have waiting for fsync, however slow its
    /// disk is.
    pub flush_window_bytes_min: usize,
    pub scrub_buffer_bytes: usize,
    /// For tests, which need smaller segments than the configs allow.
    pub tune_log: Option<TuneLog>,
    /// For tests: replaces the `log.cleaner.*` configs.
    pub cleaner: Option<CleanerConfig>,
}

impl BrokerConfig {
    /// Creates a configuration without any addresses.
    pub fn new(server: ServerConfig) -> BrokerConfig {
        // The gateway stops reading sockets at `queued.max.request.bytes`. One shard must be able
        // to queue that much, or it would reject the produce requests of all tenants before
        // back-pressure reaches the one that fills it.
        let queued_bytes = server.network.queued_max_request_bytes;
        let admission_bytes_max = queued_bytes.unwrap_or(ADMISSION_BYTES_WITHOUT_BUDGET);
        let log_dir = |path: &PathBuf| LogDirConfig {
            path: path.clone(),
            files: Arc::new(OsFiles),
        };
        BrokerConfig {
            broker_id: server.node_id,
            log_dirs: server.log_dirs.iter().map(log_dir).collect(),
            journal_dir: server.journal_dir.as_ref().map(log_dir),
            unusable_dirs: Vec::new(),
            fork_index: std::sync::OnceLock::new(),
            moved_segments_max: 4_000,
            controllers: Vec::new(),
            connectors: ottla_controller_client::Connectors::default(),
            events: ottla_events::Events::default(),
            supervisor: ottla_tasks::Supervisor::default(),
            remote_reader: None,
            endpoints: Vec::new(),
            replication_address: String::new(),
            internal_topics: Vec::new(),
            declared_configs: crate::config::cluster_configs::declared_configs(&server),
            journal: JournalConfig::with_size(server.storage.journal_bytes),
            admission_bytes_max,
            admission_entries_max: (admission_bytes_max / ENTRY_BYTES_MIN)
                .max(ADMISSION_ENTRIES_MIN),
            catch_up_window_bytes: 8 << 20,
            flush_window_bytes_min: 512 << 10,
            scrub_buffer_bytes: 1 << 20,
            tune_log: None,
            cleaner: None,
            server,
        }
    }

    /// Creates the default configuration with `key=value` overrides. The broker declares no
    /// defaults to the cluster.
    ///
    /// # Panics
    /// An override is invalid.
    pub fn for_tests(node_id: BrokerId, log_dir: PathBuf, overrides: &[&str]) -> BrokerConfig {
        let sources = Sources {
            overrides: overrides.iter().map(ToString::to_string).collect(),
            hostname: "localhost".to_owned(),
            ..Sources::default()
        };
        let mut server = ServerConfig::load(&sources)
            .expect("valid overrides")
            .config;
        server.log_dirs = vec![log_dir.clone()];
        server.node_id = node_id;
        server.log_dir = log_dir;
        BrokerConfig {
            declared_configs: BTreeMap::new(),
            ..BrokerConfig::new(server)
        }
    }

    pub fn shard_count(&self) -> usize {
        match self.server.threads.shards {
            // With more, a request for many partitions would wake many threads.
            0 => std::thread::available_parallelism()
                .map_or(1, |cores| cores.get() / 2)
                .clamp(1, 4),
            shards => shards,
        }
    }
}

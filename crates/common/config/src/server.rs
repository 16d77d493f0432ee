//! The typed node configuration, with one field per implemented key.
//!
//! Fields are named after their keys and grouped by subsystem. Durations are in milliseconds unless
//! the name says otherwise. "No limit" is `None`, never -1.

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

use ottla_access::Authorizer;
use ottla_types::{BrokerId, Levels};

use crate::{
    access::QuotaConfig,
    declared_topics::DeclaredTopic,
    layers::Layers,
    listeners::Listeners,
    metrics::MetricsConfig,
    quorum::{QuorumConfig, ZooKeeperConfig},
    roles::Roles,
    statics::StaticConfig,
    text::split_list,
};

/// The validated static configuration of a node, with defaults applied.
#[derive(Clone, Debug, PartialEq)]
pub struct ServerConfig {
    /// `process.roles`.
    pub roles: Roles,
    /// `node.id`.
    pub node_id: BrokerId,
    /// `cluster.id`, if configured.
    pub cluster_id: Option<String>,
    /// `broker.rack`.
    pub broker_rack: Option<String>,
    /// `log.dirs`: at least one.
    pub log_dirs: Vec<PathBuf>,
    /// The first of `log_dirs`. It also holds the node's files that belong to no partition.
    pub log_dir: PathBuf,
    /// `ottla.journal.dir`.
    pub journal_dir: Option<PathBuf>,
    /// `metadata.log.dir`, or `log_dir`.
    pub metadata_log_dir: PathBuf,
    pub quorum: QuorumConfig,
    /// Set if the node is a single node with a configuration for ZooKeeper mode.
    pub zookeeper: Option<ZooKeeperConfig>,
    pub listeners: Listeners,
    /// Settings for the controller quorum, broker sessions and leader elections.
    pub cluster: ClusterConfig,
    pub network: NetworkConfig,
    pub console: ConsoleConfig,
    pub topics: TopicCreationConfig,
    /// The authorizer, or `None` if `authorizer.class.name` is unset and everything is allowed.
    pub authorizer: Option<Authorizer>,
    /// `ottla.authorizer.optional`.
    pub is_authorizer_optional: bool,
    pub quotas: QuotaConfig,
    pub metrics: MetricsConfig,
    pub groups: GroupConfig,
    pub transactions: TransactionConfig,
    pub storage: StorageConfig,
    pub replication: ReplicationConfig,
    pub threads: ThreadConfig,
    /// The memory by which the node sizes its limits, if it is known.
    pub memory_bytes: Option<u64>,
    /// The settings for tiered storage, backups and restores; `None` if no bucket is configured.
    pub remote: Option<crate::remote::RemoteConfig>,
    pub(crate) statics: StaticConfig,
}

/// Settings for the controller quorum, broker sessions and leader elections.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterConfig {
    /// `auto.leader.rebalance.enable`.
    pub auto_leader_rebalance_enable: bool,
    /// `leader.imbalance.check.interval.seconds`, in milliseconds.
    pub leader_imbalance_check_interval_ms: u64,
    /// `broker.heartbeat.interval.ms`.
    pub broker_heartbeat_interval_ms: u64,
    /// `broker.session.timeout.ms`.
    pub broker_session_timeout_ms: u64,
    /// `ottla.broker.fencing.grace.ms`.
    pub broker_fencing_grace_ms: u64,
    /// `controlled.shutdown.enable`.
    pub controlled_shutdown_enable: bool,
    /// `ottla.controller.heartbeat.interval.ms`.
    pub controller_heartbeat_interval_ms: u64,
    /// `ottla.controller.election.timeout.ms`.
    pub controller_election_timeout_ms: u64,
    /// `ottla.controller.snapshot.entries`.
    pub controller_snapshot_entries: u64,
    /// `ottla.shutdown.timeout.ms`.
    pub shutdown_timeout_ms: u64,
    /// The feature levels of `ottla.version` that this node supports.
    /// `ottla.unstable.levels.enable` adds the next, unreleased level.
    pub supported_levels: Levels,
}

/// Whether the web console is served, and what anonymous requests may do.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsoleConfig {
    /// `ottla.console.enable`.
    pub enable: bool,
    /// `ottla.console.anonymous.full.access`.
    pub anonymous_full_access: bool,
    /// `ottla.console.allowed.hosts`.
    pub allowed_hosts: Vec<String>,
}

/// Socket options, and limits on connections and requests.
#[derive(Clone, Debug, PartialEq)]
pub struct NetworkConfig {
    /// `socket.request.max.bytes`.
    pub socket_request_max_bytes: usize,
    /// `socket.send.buffer.bytes`; `None` uses the OS default.
    pub socket_send_buffer_bytes: Option<usize>,
    /// `socket.receive.buffer.bytes`; `None` uses the OS default.
    pub socket_receive_buffer_bytes: Option<usize>,
    /// `socket.listen.backlog.size`.
    pub socket_listen_backlog_size: i32,
    /// `connections.max.idle.ms`; `None` is no limit.
    pub connections_max_idle_ms: Option<u64>,
    pub connection_limits: ConnectionLimits,
    /// `queued.max.request.bytes`; `None` is no limit.
    pub queued_max_request_bytes: Option<usize>,
    /// `ottla.connection.requests.max`.
    pub connection_requests_max: usize,
    /// `ottla.peer.connections.max`.
    pub peer_connections_max: usize,
    /// `ottla.http.metrics.public`, if it is set.
    pub http_metrics_public: Option<bool>,
    /// `fetch.max.bytes`.
    pub fetch_max_bytes: usize,
    /// `max.incremental.fetch.session.cache.slots`.
    pub max_incremental_fetch_session_cache_slots: usize,
    /// `max.request.partition.size.limit`.
    pub max_request_partition_size_limit: usize,
    /// `request.timeout.ms`.
    pub request_timeout_ms: u64,
}

/// Limits on the number of connections, and on the rate at which they are accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// `max.connections`.
    pub max_connections: usize,
    /// `max.connections.per.ip`.
    pub max_connections_per_ip: usize,
    /// `max.connections.per.ip.overrides`.
    pub max_connections_per_ip_overrides: BTreeMap<IpAddr, usize>,
    /// `max.connection.creation.rate`, in connections per second.
    pub max_connection_creation_rate: usize,
}

/// Limits on the client connections of one listener, in addition to [`ConnectionLimits`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListenerLimits {
    /// `listener.name.<name>.max.connections`.
    pub max_connections: usize,
    /// `listener.name.<name>.max.connection.creation.rate`, in connections per second.
    pub max_connection_creation_rate: usize,
}

/// Whether topics may be created automatically or deleted, and the defaults for new topics.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicCreationConfig {
    /// `auto.create.topics.enable`.
    pub auto_create_topics_enable: bool,
    /// `delete.topic.enable`.
    pub delete_topic_enable: bool,
    /// `num.partitions`.
    pub num_partitions: i32,
    /// `default.replication.factor`; `None` is 3, as soon as there are that many brokers.
    pub default_replication_factor: Option<i16>,
    /// `ottla.create.topics`.
    pub declared: Vec<DeclaredTopic>,
}

/// The settings of the group coordinator and of `__consumer_offsets`.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupConfig {
    /// `group.initial.rebalance.delay.ms`.
    pub group_initial_rebalance_delay_ms: u64,
    /// `group.min.session.timeout.ms`.
    pub group_min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`.
    pub group_max_session_timeout_ms: i32,
    /// `group.max.size`.
    pub group_max_size: usize,
    /// `group.consumer.max.size`.
    pub consumer_max_size: usize,
    /// `group.consumer.assignors`, separated by commas.
    pub consumer_assignors: String,
    /// `group.consumer.migration.policy`, in lower case.
    pub consumer_migration_policy: String,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_max_bytes: usize,
    /// `offsets.commit.timeout.ms`.
    pub offsets_commit_timeout_ms: u64,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: u64,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval_ms: u64,
    /// `offsets.topic.num.partitions`.
    pub offsets_topic_num_partitions: i32,
    /// `offsets.topic.replication.factor`; `None` is min(3, registered brokers).
    pub offsets_topic_replication_factor: Option<i16>,
    /// `offsets.topic.segment.bytes`.
    pub offsets_topic_segment_bytes: u32,
}

/// The settings of the transaction coordinator and of `__transaction_state`.
#[derive(Clone, Debug, PartialEq)]
pub struct TransactionConfig {
    /// `transaction.max.timeout.ms`.
    pub max_timeout_ms: i32,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub abort_interval_ms: u64,
    /// `transactional.id.expiration.ms`.
    pub id_expiration_ms: u64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub remove_expired_interval_ms: u64,
    /// `transaction.state.log.num.partitions`.
    pub state_log_num_partitions: i32,
    /// `transaction.state.log.replication.factor`; `None` is min(3, registered brokers).
    pub state_log_replication_factor: Option<i16>,
    /// `transaction.state.log.min.isr`.
    pub state_log_min_isr: i32,
    /// `transaction.state.log.segment.bytes`.
    pub state_log_segment_bytes: u64,
}

/// The broker-wide settings of log directories: free space, background checks, recovery and state
/// limits.
#[derive(Clone, Debug, PartialEq)]
pub struct StorageConfig {
    /// `log.retention.check.interval.ms`.
    pub log_retention_check_interval_ms: u64,
    /// `ottla.produce.free.bytes.min`.
    pub produce_free_bytes_min: u64,
    /// `ottla.replication.free.bytes.min`.
    pub replication_free_bytes_min: u64,
    /// Whether neither `ottla.produce.free.bytes.min` nor `ottla.replication.free.bytes.min` is
    /// set. Their defaults are then scaled down on a small volume.
    pub has_default_reserves: bool,
    /// `ottla.log.dirs.imbalance.percent.max`.
    pub imbalance_percent_max: u64,
    /// `ottla.scrub.period.ms`.
    pub scrub_period_ms: u64,
    /// `ottla.scrub.bytes.per.second.max`.
    pub scrub_bytes_per_second_max: u64,
    /// `replica.high.watermark.checkpoint.interval.ms`.
    pub replica_high_watermark_checkpoint_interval_ms: u64,
    /// `num.recovery.threads.per.data.dir`.
    pub num_recovery_threads_per_data_dir: usize,
    /// `ottla.journal.bytes`.
    pub journal_bytes: usize,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: u64,
    /// `ottla.state.bytes.max`.
    pub state_bytes_max: usize,
}

/// The settings with which a leader serves and monitors its followers, and selects replicas for
/// consumers.
#[derive(Clone, Debug, PartialEq)]
pub struct ReplicationConfig {
    /// `replica.lag.time.max.ms`.
    pub replica_lag_time_max_ms: u64,
    /// `ottla.replication.window.bytes`.
    pub replication_window_bytes: usize,
    /// Whether `replica.selector.class` makes leaders redirect consumers to their rack (KIP-392).
    pub is_rack_aware: bool,
}

/// Thread pool sizes. Zero derives the size from the number of cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ThreadConfig {
    /// `ottla.shards`.
    pub shards: usize,
    /// `ottla.data.threads`.
    pub data_threads: usize,
    /// `ottla.control.threads`.
    pub control_threads: usize,
    /// `ottla.flush.threads`.
    pub flush_threads: usize,
    /// `ottla.io.threads`.
    pub io_threads: usize,
}

impl ServerConfig {
    pub fn statics(&self) -> &StaticConfig {
        &self.statics
    }

    /// Returns the effective connection limits, taking dynamic configs into account.
    pub fn connection_limits<'a>(
        &'a self,
        dynamic_broker: impl Into<Option<&'a BTreeMap<String, String>>>,
        cluster_default: impl Into<Option<&'a BTreeMap<String, String>>>,
    ) -> ConnectionLimits {
        let layers = self.layers(dynamic_broker.into(), cluster_default.into());
        ConnectionLimits::read(|key| layers.value(key).unwrap_or_default())
    }

    /// Returns the effective limits of one listener. An unset limit is `usize::MAX`.
    pub fn listener_limits(
        &self,
        listener: &str,
        dynamic_broker: Option<&BTreeMap<String, String>>,
        cluster_default: Option<&BTreeMap<String, String>>,
    ) -> ListenerLimits {
        let layers = self.layers(dynamic_broker, cluster_default);
        let listener = listener.to_ascii_lowercase();
        let number = |key| {
            let value = layers.value(&format!("listener.name.{listener}.{key}"));
            value
                .and_then(|value| value.trim().parse().ok())
                .unwrap_or(usize::MAX)
        };
        ListenerLimits {
            max_connections: number("max.connections"),
            max_connection_creation_rate: number("max.connection.creation.rate"),
        }
    }

    /// Returns the effective `producer.id.expiration.ms`, taking dynamic configs into account.
    pub fn producer_id_expiration_ms<'a>(
        &'a self,
        dynamic_broker: impl Into<Option<&'a BTreeMap<String, String>>>,
        cluster_default: impl Into<Option<&'a BTreeMap<String, String>>>,
    ) -> u64 {
        let layers = self.layers(dynamic_broker.into(), cluster_default.into());
        let value = layers.value("producer.id.expiration.ms");
        value
            .and_then(|value| value.trim().parse().ok())
            .unwrap_or(self.storage.producer_id_expiration_ms)
    }

    /// Returns the effective `ottla.restore.retention.hold`.
    pub fn holds_retention(
        &self,
        dynamic_broker: Option<&BTreeMap<String, String>>,
        cluster_default: Option<&BTreeMap<String, String>>,
    ) -> bool {
        let layers = self.layers(dynamic_broker, cluster_default);
        !layers
            .value(crate::remote::RETENTION_HOLD)
            .is_some_and(|value| value.trim().eq_ignore_ascii_case("false"))
    }

    pub(crate) fn layers<'a>(
        &'a self,
        broker: Option<&'a BTreeMap<String, String>>,
        cluster: Option<&'a BTreeMap<String, String>>,
    ) -> Layers<'a> {
        Layers {
            broker,
            cluster,
            statics: &self.statics,
        }
    }
}

impl ConnectionLimits {
    pub(crate) fn read(value: impl Fn(&str) -> String) -> ConnectionLimits {
        let number = |key| value(key).parse().unwrap_or(usize::MAX);
        ConnectionLimits {
            max_connections: number("max.connections"),
            max_connections_per_ip: number("max.connections.per.ip"),
            max_connections_per_ip_overrides: parse_overrides_per_ip(&value(
                "max.connections.per.ip.overrides",
            ))
            .unwrap_or_default(),
            max_connection_creation_rate: number("max.connection.creation.rate"),
        }
    }
}

/// An item of `max.connections.per.ip.overrides` that cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error("{item:?} is not address:count")]
pub(crate) struct MalformedOverride {
    item: String,
}

/// Parses `max.connections.per.ip.overrides`, a comma-separated list of `address:count`.
pub(crate) fn parse_overrides_per_ip(
    text: &str,
) -> Result<BTreeMap<IpAddr, usize>, MalformedOverride> {
    split_list(text)
        .map(|item| {
            let error = || MalformedOverride {
                item: item.to_owned(),
            };
            let (address, count) = item.rsplit_once(':').ok_or_else(error)?;
            let address = address
                .trim_matches(['[', ']'])
                .parse()
                .map_err(|_| error())?;
            Ok((address, count.trim().parse().map_err(|_| error())?))
        })
        .collect()
}

#[cfg(test)]
#[path = "server_tests.rs"]
pub(crate) mod tests;

//! Builds the typed node configuration from validated settings, and checks constraints between
//! keys.

use std::{collections::BTreeSet, path::PathBuf};

use ottla_types::{BrokerId, Levels};

use crate::{
    access::{self, QuotaConfig},
    declared_topics,
    dynamic::CORDONED_LOG_DIRS,
    error::{ConfigError, ConfigErrors},
    listeners::Listeners,
    metrics::{MetricsConfig, NamePattern},
    quorum::QuorumConfig,
    remote::RemoteConfig,
    roles::Roles,
    server::{
        ClusterConfig, ConnectionLimits, ConsoleConfig, GroupConfig, NetworkConfig,
        ReplicationConfig, ServerConfig, StorageConfig, ThreadConfig, TopicCreationConfig,
        TransactionConfig, parse_overrides_per_ip,
    },
    statics::StaticConfig,
    text::{parse_bool, split_list},
};

impl ServerConfig {
    pub(crate) fn build(
        statics: StaticConfig,
        hostname: &str,
        single_node: bool,
    ) -> Result<ServerConfig, ConfigErrors> {
        let values = Values(&statics);
        let roles = values.roles()?;
        let node_id = values.node_id()?;
        let quorum = if single_node {
            QuorumConfig::SingleNode
        } else {
            QuorumConfig::read(&statics, roles, node_id)?
        };
        let log_dirs = values.log_dirs()?;
        let log_dir = log_dirs[0].clone();
        values.check_pairs()?;
        crate::group::check_defaults(&statics)?;
        values.check_overrides_per_ip()?;
        let listeners = Listeners::resolve(&statics, roles, hostname)?;
        let declared = declared_topics::read(&statics, &quorum)?;
        Ok(ServerConfig {
            roles,
            node_id,
            cluster_id: values.cluster_id()?,
            broker_rack: values.text("broker.rack"),
            metadata_log_dir: values
                .text("metadata.log.dir")
                .map_or_else(|| log_dir.clone(), PathBuf::from),
            journal_dir: values.text("ottla.journal.dir").map(PathBuf::from),
            log_dir,
            log_dirs,
            quorum,
            zookeeper: None,
            listeners,
            cluster: values.cluster(),
            network: values.network(),
            console: values.console(),
            metrics: values.metrics()?,
            remote: RemoteConfig::read(&statics)?,
            authorizer: access::authorizer(&statics)?,
            quotas: QuotaConfig::read(|key| values.number(key)),
            topics: TopicCreationConfig {
                auto_create_topics_enable: values.flag("auto.create.topics.enable"),
                delete_topic_enable: values.flag("delete.topic.enable"),
                num_partitions: values.number("num.partitions"),
                default_replication_factor: values.optional("default.replication.factor"),
                declared,
            },
            groups: values.groups(),
            transactions: values.transactions(),
            storage: StorageConfig {
                log_retention_check_interval_ms: values.number("log.retention.check.interval.ms"),
                produce_free_bytes_min: values.number("ottla.produce.free.bytes.min"),
                replication_free_bytes_min: values.number("ottla.replication.free.bytes.min"),
                has_default_reserves: statics.explicit("ottla.produce.free.bytes.min").is_none()
                    && statics
                        .explicit("ottla.replication.free.bytes.min")
                        .is_none(),
                imbalance_percent_max: values.number("ottla.log.dirs.imbalance.percent.max"),
                scrub_period_ms: values.number("ottla.scrub.period.ms"),
                scrub_bytes_per_second_max: values.number("ottla.scrub.bytes.per.second.max"),
                replica_high_watermark_checkpoint_interval_ms: values
                    .number("replica.high.watermark.checkpoint.interval.ms"),
                journal_bytes: values.number("ottla.journal.bytes"),
                num_recovery_threads_per_data_dir: values
                    .number("num.recovery.threads.per.data.dir"),
                producer_id_expiration_ms: values.number("producer.id.expiration.ms"),
                state_bytes_max: values.number("ottla.state.bytes.max"),
            },
            replication: ReplicationConfig {
                replica_lag_time_max_ms: values.number("replica.lag.time.max.ms"),
                replication_window_bytes: values.number("ottla.replication.window.bytes"),
                is_rack_aware: values.is_rack_aware()?,
            },
            threads: ThreadConfig {
                shards: values.number("ottla.shards"),
                data_threads: values.number("ottla.data.threads"),
                control_threads: values.number("ottla.control.threads"),
                flush_threads: values.number("ottla.flush.threads"),
                io_threads: values.number("ottla.io.threads"),
            },
            is_authorizer_optional: values.flag("ottla.authorizer.optional"),
            memory_bytes: None,
            statics,
        })
    }
}

/// Typed accessors for validated static settings.
pub(crate) struct Values<'a>(pub(crate) &'a StaticConfig);

impl Values<'_> {
    pub(crate) fn text(&self, key: &str) -> Option<String> {
        self.0
            .value(key)
            .filter(|value| !value.is_empty())
            .map(str::to_owned)
    }

    pub(crate) fn flag(&self, key: &str) -> bool {
        parse_bool(self.0.value(key).unwrap_or_default()).unwrap_or_default()
    }

    /// Parses a numeric setting. Panics unless the key's range in the table fits into `T`.
    pub(crate) fn number<T: std::str::FromStr>(&self, key: &str) -> T {
        let parsed = self.0.value(key).and_then(|value| value.parse().ok());
        parsed.expect("the value was checked against the key's range when it was loaded")
    }

    /// Parses a limit into an unsigned type, returning `None` for -1 (unlimited).
    pub(crate) fn limit<T: std::str::FromStr>(&self, key: &str) -> Option<T> {
        self.0.value(key)?.parse().ok()
    }

    /// Parses a numeric setting, returning `None` if it is left at its automatic default.
    pub(crate) fn optional<T: std::str::FromStr>(&self, key: &str) -> Option<T> {
        self.0.value(key)?.parse().ok()
    }

    fn is_rack_aware(&self) -> Result<bool, ConfigError> {
        const KEY: &str = "replica.selector.class";
        const RACK_AWARE: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
        match self.0.non_empty(KEY) {
            None => Ok(false),
            Some(RACK_AWARE) => Ok(true),
            Some(_) => {
                let reason = "Java classes cannot be loaded; only the selector by rack is built in";
                Err(self.0.error(KEY, reason).accepted(RACK_AWARE))
            }
        }
    }

    pub(crate) fn roles(&self) -> Result<Roles, ConfigError> {
        const KEY: &str = "process.roles";
        let text = self.text(KEY).unwrap_or_default();
        let roles: Vec<&str> = split_list(&text).collect();
        let distinct: BTreeSet<&&str> = roles.iter().collect();
        if roles.is_empty() || distinct.len() < roles.len() {
            let error = self.0.error(KEY, "must list each role of this node once");
            return Err(error.accepted("broker, controller, or both"));
        }
        Ok(Roles {
            broker: roles.contains(&"broker"),
            controller: roles.contains(&"controller"),
        })
    }

    pub(crate) fn node_id(&self) -> Result<BrokerId, ConfigError> {
        let node_id: Option<i32> = self.limit("node.id");
        let broker_id: Option<i32> = self.limit("broker.id").filter(|id| *id >= 0);
        match (node_id, broker_id) {
            (Some(node), Some(broker)) if node != broker => Err(self
                .0
                .error("broker.id", format!("differs from node.id={node}"))),
            (Some(id), _) | (None, Some(id)) => Ok(BrokerId(id)),
            (None, None) => {
                let error = self.0.error("node.id", "must be set");
                Err(error.accepted("a non-negative integer, unique in the cluster"))
            }
        }
    }

    pub(crate) fn cluster_id(&self) -> Result<Option<String>, ConfigError> {
        const KEY: &str = "cluster.id";
        let legal =
            |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '+' | '/' | '=');
        match self.text(KEY) {
            Some(id) if id.len() > 64 || !id.chars().all(legal) => {
                let error = self.0.error(KEY, "not a cluster id");
                Err(error.accepted("up to 64 letters, digits and - . _ + / ="))
            }
            id => Ok(id),
        }
    }

    /// Returns at least one directory.
    pub(crate) fn log_dirs(&self) -> Result<Vec<PathBuf>, ConfigError> {
        let key = if self.text("log.dirs").is_some() {
            "log.dirs"
        } else {
            "log.dir"
        };
        let text = self.text(key).unwrap_or_default();
        let directories: Vec<PathBuf> = split_list(&text).map(PathBuf::from).collect();
        if directories.is_empty() {
            return Err(self.0.error(key, "must name a directory"));
        }
        let cordoned = self.text(CORDONED_LOG_DIRS).unwrap_or_default();
        let is_known = |entry: &str| directories.contains(&PathBuf::from(entry));
        if cordoned.trim() != "*" && !split_list(&cordoned).all(is_known) {
            let reason = "must be * or a list of entries of log.dirs";
            return Err(self.0.error(CORDONED_LOG_DIRS, reason));
        }
        Ok(directories)
    }

    pub(crate) fn check_pairs(&self) -> Result<(), ConfigError> {
        // Each entry `(a, b, factor)` requires `a * factor <= b`.
        let pairs = [
            (
                "group.consumer.heartbeat.interval.ms",
                "group.consumer.session.timeout.ms",
                1,
            ),
            (
                "group.share.heartbeat.interval.ms",
                "group.share.session.timeout.ms",
                1,
            ),
            (
                "group.streams.heartbeat.interval.ms",
                "group.streams.session.timeout.ms",
                1,
            ),
            (
                "broker.heartbeat.interval.ms",
                "broker.session.timeout.ms",
                2,
            ),
            (
                "group.min.session.timeout.ms",
                "group.max.session.timeout.ms",
                1,
            ),
            (
                "ottla.controller.heartbeat.interval.ms",
                "ottla.controller.election.timeout.ms",
                2,
            ),
            (
                "ottla.replication.free.bytes.min",
                "ottla.produce.free.bytes.min",
                1,
            ),
        ];
        for (smaller, larger, factor) in pairs {
            let a: u64 = self.number(smaller);
            let b: u64 = self.number(larger);
            if a.saturating_mul(factor) > b {
                let relation = if factor == 1 {
                    "more than"
                } else {
                    "more than half of"
                };
                return Err(self
                    .0
                    .error(smaller, format!("{a} is {relation} {larger}={b}")));
            }
        }
        Ok(())
    }

    pub(crate) fn check_overrides_per_ip(&self) -> Result<(), ConfigError> {
        const KEY: &str = "max.connections.per.ip.overrides";
        let text = self.text(KEY).unwrap_or_default();
        parse_overrides_per_ip(&text)
            .map(|_| ())
            .map_err(|reason| self.0.error(KEY, reason))
    }

    pub(crate) fn cluster(&self) -> ClusterConfig {
        let seconds: u64 = self.number("leader.imbalance.check.interval.seconds");
        ClusterConfig {
            auto_leader_rebalance_enable: self.flag("auto.leader.rebalance.enable"),
            leader_imbalance_check_interval_ms: seconds.saturating_mul(1000),
            broker_heartbeat_interval_ms: self.number("broker.heartbeat.interval.ms"),
            broker_session_timeout_ms: self.number("broker.session.timeout.ms"),
            broker_fencing_grace_ms: self.number("ottla.broker.fencing.grace.ms"),
            controlled_shutdown_enable: self.flag("controlled.shutdown.enable"),
            controller_heartbeat_interval_ms: self.number("ottla.controller.heartbeat.interval.ms"),
            controller_election_timeout_ms: self.number("ottla.controller.election.timeout.ms"),
            controller_snapshot_entries: self.number("ottla.controller.snapshot.entries"),
            shutdown_timeout_ms: self.number("ottla.shutdown.timeout.ms"),
            supported_levels: if self.flag("ottla.unstable.levels.enable") {
                Levels::UNSTABLE
            } else {
                Levels::STABLE
            },
        }
    }

    fn console(&self) -> ConsoleConfig {
        let hosts = self.text("ottla.console.allowed.hosts").unwrap_or_default();
        ConsoleConfig {
            enable: self.flag("ottla.console.enable"),
            anonymous_full_access: self.flag("ottla.console.anonymous.full.access"),
            allowed_hosts: split_list(&hosts).map(str::to_owned).collect(),
        }
    }

    fn metrics(&self) -> Result<MetricsConfig, ConfigError> {
        Ok(MetricsConfig {
            exclude_topics: NamePattern::read(self.0, "ottla.metrics.exclude.topics")?,
            exclude_groups: NamePattern::read(self.0, "ottla.metrics.exclude.groups")?,
            partitions_enable: self.flag("ottla.metrics.partitions.enable"),
            sample_interval_ms: self.number("ottla.metrics.sample.interval.ms"),
            series_max: self.number("ottla.metrics.series.max"),
        })
    }

    pub(crate) fn network(&self) -> NetworkConfig {
        NetworkConfig {
            socket_request_max_bytes: self.number("socket.request.max.bytes"),
            socket_send_buffer_bytes: self.limit("socket.send.buffer.bytes"),
            socket_receive_buffer_bytes: self.limit("socket.receive.buffer.bytes"),
            socket_listen_backlog_size: self.number("socket.listen.backlog.size"),
            connections_max_idle_ms: self.limit("connections.max.idle.ms"),
            connection_limits: ConnectionLimits::read(|key| self.text(key).unwrap_or_default()),
            queued_max_request_bytes: self.limit("queued.max.request.bytes"),
            connection_requests_max: self.number("ottla.connection.requests.max"),
            peer_connections_max: self.number("ottla.peer.connections.max"),
            http_metrics_public: self
                .0
                .value("ottla.http.metrics.public")
                .and_then(parse_bool),
            fetch_max_bytes: self.number("fetch.max.bytes"),
            max_incremental_fetch_session_cache_slots: self
                .number("max.incremental.fetch.session.cache.slots"),
            max_request_partition_size_limit: self.number("max.request.partition.size.limit"),
            request_timeout_ms: self.number("request.timeout.ms"),
        }
    }

    fn transactions(&self) -> TransactionConfig {
        TransactionConfig {
            max_timeout_ms: self.number("transaction.max.timeout.ms"),
            abort_interval_ms: self
                .number("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
            id_expiration_ms: self.number("transactional.id.expiration.ms"),
            remove_expired_interval_ms: self
                .number("transaction.remove.expired.transaction.cleanup.interval.ms"),
            state_log_num_partitions: self.number("transaction.state.log.num.partitions"),
            state_log_replication_factor: self.optional("transaction.state.log.replication.factor"),
            state_log_min_isr: self.number("transaction.state.log.min.isr"),
            state_log_segment_bytes: self.number("transaction.state.log.segment.bytes"),
        }
    }

    pub(crate) fn groups(&self) -> GroupConfig {
        let minutes: u64 = self.number("offsets.retention.minutes");
        GroupConfig {
            group_initial_rebalance_delay_ms: self.number("group.initial.rebalance.delay.ms"),
            group_min_session_timeout_ms: self.number("group.min.session.timeout.ms"),
            group_max_session_timeout_ms: self.number("group.max.session.timeout.ms"),
            group_max_size: self.number("group.max.size"),
            consumer_max_size: self.number("group.consumer.max.size"),
            consumer_assignors: self.text("group.consumer.assignors").unwrap_or_default(),
            consumer_migration_policy: self
                .text("group.consumer.migration.policy")
                .unwrap_or_default()
                .to_lowercase(),
            offset_metadata_max_bytes: self.number("offset.metadata.max.bytes"),
            offsets_commit_timeout_ms: self.number("offsets.commit.timeout.ms"),
            offsets_retention_ms: minutes.saturating_mul(60_000),
            offsets_retention_check_interval_ms: self.number("offsets.retention.check.interval.ms"),
            offsets_topic_num_partitions: self.number("offsets.topic.num.partitions"),
            offsets_topic_replication_factor: self.optional("offsets.topic.replication.factor"),
            offsets_topic_segment_bytes: self.number("offsets.topic.segment.bytes"),
        }
    }
}

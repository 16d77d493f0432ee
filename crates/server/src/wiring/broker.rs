//! Builds the broker and coordinator configurations from the node's configuration.

use std::{collections::BTreeMap, sync::Arc};

use ottla_broker::{
    BrokerConfig, CleanerSettings, CleanerSettingsOf, TopicSettings, TopicSettingsOf,
};
use ottla_config::{
    CleanerConfig, QuorumConfig, ServerConfig, TimestampType, TopicConfig, address,
};
use ottla_coordinator_runtime::{
    groups::{Assignor, ConsumerRules, GroupsConfig, OFFSETS_TOPIC},
    transactions::{TRANSACTIONS_TOPIC, TransactionsConfig, TxnRules},
};
use ottla_metadata::{ConfigResource, Endpoint, InternalTopicSpec, SecurityProtocol};
use ottla_records::TimestampType as RecordTimestampType;
use ottla_storage::{CompactionConfig, LogConfig};
use ottla_types::BrokerId;

use crate::{exit::ExitReason, listen::BoundListeners};

/// Maximum bytes of produce requests queued per shard when `queued.max.request.bytes` is unlimited.
const ADMISSION_BYTES_WITHOUT_BUDGET: usize = 1 << 30;
/// The least request memory that the gateway charges for one partition of a produce request.
const ENTRY_BYTES_MIN: usize = 160;

/// Builds the broker configuration, using the advertised addresses of the bound listeners.
pub(crate) fn broker_config(
    server: &Arc<ServerConfig>,
    bound: &BoundListeners,
) -> Result<BrokerConfig, ExitReason> {
    let Some((host, port)) = bound.inter_broker_address(server) else {
        return Err(ExitReason::Start(
            "a broker needs an inter-broker listener".to_owned(),
        ));
    };
    let mut config = BrokerConfig::new(
        server.node_id,
        server.log_dir.clone(),
        controllers(server),
        address(host, *port),
    );
    config.cluster_id.clone_from(&server.cluster_id);
    config.endpoints = endpoints(bound);
    config.rack.clone_from(&server.broker_rack);
    config.topic_settings = topic_settings(server);
    config.internal_topics = internal_topics(server);
    config.deletion_defaults = deletion_defaults(server);
    config.cleaner_settings = cleaner_settings(server);
    config.journal = ottla_storage::JournalConfig::with_size(server.storage.journal_bytes);
    config.shards = server.threads.shards;
    config.flush_threads = server.threads.flush_threads;
    config.io_threads = server.threads.io_threads;
    config.recovery_threads = server.storage.num_recovery_threads_per_data_dir;
    config.heartbeat_interval_ms = server.cluster.broker_heartbeat_interval_ms;
    config.session_timeout_ms = server.cluster.broker_session_timeout_ms;
    config.replica_lag_time_ms_max = server.replication.replica_lag_time_max_ms;
    config.high_watermark_checkpoint_interval_ms =
        server.storage.replica_high_watermark_checkpoint_interval_ms;
    config.recovery_point_checkpoint_interval_ms =
        server.storage.log_flush_offset_checkpoint_interval_ms;
    config.retention_check_interval_ms = server.storage.log_retention_check_interval_ms;
    config.producer_bytes_max = server.storage.state_bytes_max;
    config.controlled_shutdown_ms_max = server.cluster.shutdown_timeout_ms;
    // The gateway stops reading sockets at `queued.max.request.bytes`. One shard must be able to
    // queue that much, or it would reject the produce requests of all tenants before back-pressure
    // reaches the one that fills it.
    config.admission_bytes_max = server
        .network
        .queued_max_request_bytes
        .unwrap_or(ADMISSION_BYTES_WITHOUT_BUDGET);
    config.admission_entries_max =
        (config.admission_bytes_max / ENTRY_BYTES_MIN).max(config.admission_entries_max);
    config.live_window_bytes = server.replication.replication_window_bytes;
    config.produce_free_bytes_min = server.storage.produce_free_bytes_min;
    config.replication_free_bytes_min = server.storage.replication_free_bytes_min;
    config.scrub_period_ms = server.storage.scrub_period_ms;
    config.scrub_bytes_per_second_max = server.storage.scrub_bytes_per_second_max;
    Ok(config)
}

fn internal_topics(server: &ServerConfig) -> Vec<InternalTopicSpec> {
    let spec = |name: &str, single_partition, replication_factor| InternalTopicSpec {
        name: name.to_owned(),
        single_partition,
        replication_factor,
    };
    let offsets_factor = server.groups.offsets_topic_replication_factor;
    let mut specs = vec![
        spec(OFFSETS_TOPIC, false, offsets_factor),
        spec(
            TRANSACTIONS_TOPIC,
            false,
            server.transactions.state_log_replication_factor,
        ),
    ];
    let registry = server.statics().value("ottla.schema.registry.topic");
    specs.extend(registry.map(|name| spec(name, true, offsets_factor)));
    specs
}

fn controllers(server: &ServerConfig) -> Vec<(Option<BrokerId>, String)> {
    if let QuorumConfig::BootstrapServers(servers) = &server.quorum {
        return servers
            .iter()
            .map(|(host, port)| (None, address(host, *port)))
            .collect();
    }
    let voters = server.quorum.voters().iter();
    voters
        .map(|voter| (Some(voter.id), address(&voter.host, voter.port)))
        .collect()
}

fn endpoints(bound: &BoundListeners) -> Vec<Endpoint> {
    let advertised = bound.clients.iter().filter_map(|listener| {
        let (host, port) = listener.advertised.clone()?;
        let security = match (listener.protocol.uses_sasl(), listener.protocol.uses_tls()) {
            (false, false) => SecurityProtocol::Plaintext,
            (false, true) => SecurityProtocol::Ssl,
            (true, false) => SecurityProtocol::SaslPlaintext,
            (true, true) => SecurityProtocol::SaslSsl,
        };
        let listener = listener.name.clone();
        Some(Endpoint {
            listener,
            host,
            port,
            security,
        })
    });
    advertised.collect()
}

fn deletion_defaults(server: &ServerConfig) -> BTreeMap<String, String> {
    let config = TopicConfig::resolve(None, None, None, server);
    let limit = |limit: Option<u64>| limit.map_or("-1".to_owned(), |limit| limit.to_string());
    let policy = server.statics().value("log.cleanup.policy");
    let defaults = [
        ("log.cleanup.policy", policy.unwrap_or_default().to_owned()),
        ("log.retention.bytes", limit(config.retention_bytes)),
        ("log.retention.ms", limit(config.retention_ms)),
    ];
    defaults.map(|(key, value)| (key.to_owned(), value)).into()
}

/// Relaxes `config` until it deletes no record that `other` keeps.
fn keep_more(config: &mut TopicConfig, other: &TopicConfig) {
    let larger = |a: Option<u64>, b: Option<u64>| Some(a?.max(b?));
    config.retention_bytes = larger(config.retention_bytes, other.retention_bytes);
    config.retention_ms = larger(config.retention_ms, other.retention_ms);
    config.cleanup_policy.delete &= other.cleanup_policy.delete;
    config.cleanup_policy.compact &= other.cleanup_policy.compact;
}

/// Returns a function that resolves a topic's effective settings from a metadata image.
fn topic_settings(server: &Arc<ServerConfig>) -> TopicSettingsOf {
    let server = Arc::clone(server);
    let node_id: BrokerId = server.node_id;
    let own_defaults = deletion_defaults(&server);
    Arc::new(move |image, topic| {
        let broker_configs = image.configs_of(&ConfigResource::Broker(node_id));
        let cluster_configs = image.configs_of(&ConfigResource::ClusterDefault);
        let topic_configs = image.topic_configs(topic);
        let resolve = |defaults: Option<&BTreeMap<String, String>>| {
            TopicConfig::resolve(topic_configs.as_deref(), broker_configs, defaults, &server)
        };
        let mut config = resolve(cluster_configs);
        // Followers delete what their leader deletes, so one broker's file must not decide (P-35).
        for (id, theirs) in image.broker_files() {
            if id != node_id && *theirs != own_defaults {
                let mut defaults = theirs.clone();
                defaults.extend(cluster_configs.cloned().unwrap_or_default());
                keep_more(&mut config, &resolve(Some(&defaults)));
            }
        }
        let producer_id_expiration_ms =
            server.producer_id_expiration_ms(broker_configs, cluster_configs);
        TopicSettings {
            log: log_config(&config, producer_id_expiration_ms),
            flush_mode: config.flush_mode(),
        }
    })
}

fn cleaner_settings(server: &Arc<ServerConfig>) -> CleanerSettingsOf {
    let server = Arc::clone(server);
    Arc::new(move |image| {
        let broker_configs = image.configs_of(&ConfigResource::Broker(server.node_id));
        let cluster_configs = image.configs_of(&ConfigResource::ClusterDefault);
        let config = CleanerConfig::resolve(broker_configs, cluster_configs, &server);
        CleanerSettings {
            threads: config.threads,
            backoff_ms: config.backoff_ms,
            dedupe_buffer_bytes: config.dedupe_buffer_bytes,
            io_buffer_bytes: config.io_buffer_bytes,
            io_bytes_per_second_max: config.io_bytes_per_second_max,
        }
    })
}

fn log_config(topic: &TopicConfig, producer_id_expiration_ms: u64) -> LogConfig {
    LogConfig {
        segment_bytes: topic.segment_bytes.into(),
        segment_ms: topic.segment_ms,
        segment_jitter_ms: topic.segment_jitter_ms,
        index_interval_bytes: topic.index_interval_bytes,
        segment_index_bytes: topic.segment_index_bytes,
        cleanup_delete: topic.cleanup_policy.delete,
        compaction: topic.cleanup_policy.compact.then_some(CompactionConfig {
            min_dirty_ratio: topic.min_cleanable_dirty_ratio,
            min_lag_ms: topic.min_compaction_lag_ms,
            max_lag_ms: topic.max_compaction_lag_ms,
            delete_retention_ms: topic.delete_retention_ms,
        }),
        retention_ms: topic.retention_ms,
        retention_bytes: topic.retention_bytes,
        flush_messages: topic.flush_messages,
        flush_ms: topic.flush_ms,
        max_message_bytes: topic.max_message_bytes,
        timestamp_type: match topic.message_timestamp_type {
            TimestampType::CreateTime => RecordTimestampType::CreateTime,
            TimestampType::LogAppendTime => RecordTimestampType::LogAppendTime,
        },
        producer_id_expiration_ms,
        preallocate: topic.preallocate,
        file_delete_delay_ms: topic.file_delete_delay_ms,
        ..LogConfig::default()
    }
}

pub(crate) fn groups_config(server: &ServerConfig) -> GroupsConfig {
    let groups = &server.groups;
    let topic_defaults = TopicConfig::resolve(None, None, None, server);
    let migrates = |direction| {
        [direction, "bidirectional"].contains(&groups.consumer_migration_policy.as_str())
    };
    GroupsConfig {
        session_timeout_min_ms: groups.group_min_session_timeout_ms,
        session_timeout_max_ms: groups.group_max_session_timeout_ms,
        initial_rebalance_delay_ms: groups.group_initial_rebalance_delay_ms,
        group_size_max: groups.group_max_size,
        consumer: ConsumerRules {
            assignor: Assignor::parse_list(&groups.consumer_assignors)
                .next()
                .unwrap_or_default(),
            size_max: groups.consumer_max_size,
            upgrade: migrates("upgrade"),
            downgrade: migrates("downgrade"),
        },
        offset_metadata_bytes_max: groups.offset_metadata_max_bytes,
        offsets_retention_ms: groups.offsets_retention_ms,
        offsets_retention_check_interval_ms: groups.offsets_retention_check_interval_ms,
        offsets_commit_timeout_ms: groups.offsets_commit_timeout_ms,
        offsets_topic_partitions: groups.offsets_topic_num_partitions,
        offsets_topic_replication_factor: groups.offsets_topic_replication_factor,
        brokers_expected: controllers(server).len().min(3),
        offsets_topic_segment_bytes: groups.offsets_topic_segment_bytes.into(),
        offsets_batch_bytes_max: usize::try_from(topic_defaults.max_message_bytes)
            .unwrap_or(usize::MAX),
        state_bytes_max: server.storage.state_bytes_max,
        ..GroupsConfig::default()
    }
}

pub(crate) fn transactions_config(server: &ServerConfig) -> TransactionsConfig {
    let (transactions, groups) = (&server.transactions, groups_config(server));
    TransactionsConfig {
        rules: TxnRules {
            timeout_ms_max: transactions.max_timeout_ms,
            id_expiration_ms: transactions.id_expiration_ms,
            batch_bytes_max: groups.offsets_batch_bytes_max,
        },
        expiry_interval_ms: transactions.remove_expired_interval_ms,
        partitions: transactions.state_log_num_partitions,
        replication_factor: transactions.state_log_replication_factor,
        min_isr: transactions.state_log_min_isr,
        segment_bytes: transactions.state_log_segment_bytes,
        brokers_expected: groups.brokers_expected,
        state_bytes_max: server.storage.state_bytes_max,
        ..TransactionsConfig::default()
    }
}

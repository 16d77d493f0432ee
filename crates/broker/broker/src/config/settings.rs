//! Resolves the topics' effective configs from a metadata image, and caches them for all shards and
//! request handlers.
//!
//! These values also depend on this broker's static config, so the controllers cannot use them. The
//! settings that the controllers enforce (`min.insync.replicas`, unclean elections, the protection
//! of internal topics) are resolved from the image alone.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, OnceLock},
};

use ottla_config as config;
use ottla_config::{CleanerConfig, TopicConfig};
use ottla_metadata::{Changed, ConfigResource, Image, RemoteLog};
use ottla_mutants::{Mutant, active};
use ottla_partition::LogSettings;
use ottla_records::{Codec, Compression, ProduceRules, TimestampType};
use ottla_storage::{CompactionConfig, LogConfig};
use ottla_types::{FlushMode, WallClockMs};

use crate::config::{BrokerConfig, cluster_configs::ClusterConfigs, retention_hold};

type Configs = BTreeMap<String, String>;
type Lazy = Arc<OnceLock<Arc<TopicSettings>>>;

/// The effective settings of one topic on this broker.
#[derive(Clone, Debug)]
pub struct TopicSettings {
    pub config: TopicConfig,
    /// The settings that the storage layer needs.
    pub log: LogConfig,
    pub(crate) for_replicas: Arc<LogSettings>,
    /// Whether retention is on hold; see [`crate::BrokerHandle::retention_hold`].
    is_retention_held: bool,
    /// Whether the topic is compacted if its `cleanup.policy` says so.
    pub may_compact: bool,
    /// Whether this broker may write to a bucket.
    pub(crate) has_bucket: bool,
    /// Whether leaders upload the records, for tiering or for the backup.
    pub is_uploaded: bool,
    /// Whether records are deleted locally according to `local.retention.*` once they are uploaded.
    pub(crate) is_tiered: bool,
}

impl TopicSettings {
    /// Resolves a topic's settings without a cache; see [`crate::BrokerHandle::topic_settings`].
    pub fn resolve(broker: &BrokerConfig, image: &Image, topic: &str) -> TopicSettings {
        let overrides = image.topic_configs(topic);
        let server = &broker.server;
        let (own, cluster) = dynamic_defaults(broker, image);
        let config = ClusterConfigs::new(image, server).topic(overrides.as_deref());
        let mut log = log_config(&config, server.producer_id_expiration_ms(own, cluster));

        if let Some(tune) = &broker.tune_log {
            tune(topic, overrides.as_deref(), &mut log);
        }
        let is_retention_held = retention_hold::of(broker, image).is_some();
        log.cleanup_delete &= !is_retention_held || active(Mutant::RetentionNotHeld);
        let remote = server
            .remote
            .as_ref()
            .filter(|remote| remote.is_writable && !image.only_reads_bucket());
        // Internal topics are never tiered, because coordinators read them only from the local log.
        let is_tiered = remote.is_some()
            && config.remote_storage_enable
            && !config.remote_log_copy_disable
            && !image.internal_topics.contains_key(topic);
        TopicSettings {
            is_retention_held,
            // Internal topics are compacted even during a hold: their readers need only the latest
            // values, and must load the whole log.
            may_compact: !is_retention_held || image.internal_topics.contains_key(topic),
            has_bucket: remote.is_some(),
            is_uploaded: is_tiered
                || remote.is_some_and(|remote| remote.backup_interval_ms.is_some()),
            is_tiered,
            for_replicas: Arc::new(LogSettings {
                flush_mode: FlushMode::of_flush_messages(log.flush_messages),
                log: log.clone(),
            }),
            config,
            log,
        }
    }

    /// Returns whether the tiered records in `log` are to be deleted, because tiering was turned
    /// off with `remote.log.delete.on.disable=true`.
    pub fn drops_history(&self, log: &RemoteLog) -> bool {
        let topic = &self.config;
        let is_disabled = !topic.remote_storage_enable && topic.remote_log_delete_on_disable;
        log.is_tiered && is_disabled && !self.is_retention_held
    }

    /// Returns the checks for a batch that a client produces at `now`.
    #[inline]
    pub fn produce_rules(&self, now: WallClockMs, zstd_allowed: bool) -> ProduceRules {
        // Kafka uses `i64::MAX` to mean that the timestamp difference is unlimited.
        let limit = |ms: u64| (ms < i64::MAX.unsigned_abs()).then_some(ms);
        ProduceRules {
            max_message_bytes: ottla_storage::BATCH_BYTES_MAX
                .min(self.config.max_message_bytes as usize),
            max_decompressed_message_bytes: self.config.max_decompressed_message_bytes as usize,
            timestamp_type: self.log.timestamp_type,
            timestamp_before_max_ms: limit(self.config.message_timestamp_before_max_ms),
            timestamp_after_max_ms: limit(self.config.message_timestamp_after_max_ms),
            now,
            zstd_allowed,
            compacted: self.config.cleanup_policy.compact,
            allow_control: false,
        }
    }

    /// Returns the codec and level in which batches are stored.
    #[inline]
    pub fn compression(&self) -> Compression {
        let (codec, level) = match self.config.compression_type {
            config::Compression::Producer => return Compression::Producer,
            config::Compression::Uncompressed => (Codec::None, None),
            config::Compression::Gzip => (Codec::Gzip, self.config.compression_gzip_level),
            config::Compression::Snappy => (Codec::Snappy, None),
            // The LZ4 encoder does not support compression levels.
            config::Compression::Lz4 => (Codec::Lz4, None),
            config::Compression::Zstd => (Codec::Zstd, Some(self.config.compression_zstd_level)),
        };
        Compression::Topic { codec, level }
    }
}

/// A metadata image with the settings that follow from it.
#[derive(Clone)]
pub(crate) struct Settings {
    broker: Arc<BrokerConfig>,
    pub(crate) image: Arc<Image>,
    pub(crate) cleaner: CleanerConfig,
    /// Shared by all topics without configs of their own.
    pub(crate) defaults: Arc<TopicSettings>,
    /// The settings of the topics that have configs of their own, by name. Each entry is resolved
    /// by its first reader, so that the thread that applies images stays fast however many topics
    /// change.
    configured: Arc<HashMap<Arc<str>, Lazy>>,
}

impl Settings {
    /// Returns the static settings, which apply until the first image arrives.
    pub(crate) fn new(broker: &Arc<BrokerConfig>) -> Settings {
        let image = Arc::<Image>::default();
        Settings {
            broker: Arc::clone(broker),
            cleaner: broker
                .cleaner
                .unwrap_or_else(|| CleanerConfig::resolve(None, None, &broker.server)),
            defaults: Arc::new(TopicSettings::resolve(broker, &image, "")),
            configured: Arc::default(),
            image,
        }
    }

    pub(crate) fn of(&self, topic: &str) -> &Arc<TopicSettings> {
        let resolve = || Arc::new(TopicSettings::resolve(&self.broker, &self.image, topic));
        let configured = self.configured.get(topic);
        configured.map_or(&self.defaults, |cell| cell.get_or_init(resolve))
    }

    /// Returns the names of the topics that do not use [`Settings::defaults`].
    pub(crate) fn configured(&self) -> impl Iterator<Item = &str> {
        self.configured.keys().map(Arc::as_ref)
    }

    /// Returns the topics whose configs differ from those in `before`, or `None` if something has
    /// changed that any topic may depend on.
    pub(crate) fn changed_topics<'a>(&'a self, before: &'a Settings) -> Option<Vec<&'a str>> {
        changed_topics(&before.image, &self.image)
    }

    /// Returns the settings for the next metadata image. Reuses the cached settings of unaffected
    /// topics.
    ///
    /// Sets `changed.configs` if any setting may differ. Other metadata than configs can cause that
    /// too, such as a new internal topic.
    pub(crate) fn next(&self, image: Arc<Image>, changed: &mut Changed) -> Self {
        let broker = &self.broker;
        let topics = changed_topics(&self.image, &image);
        if topics.as_ref().is_some_and(Vec::is_empty) {
            return Settings {
                image: Arc::clone(&image),
                ..self.clone()
            };
        }
        changed.configs = true;
        warn_of_invalid_values(&self.image, &image);
        let (own, cluster) = dynamic_defaults(broker, &image);
        let (defaults, mut configured, stale) = match topics {
            Some(topics) => (
                Arc::clone(&self.defaults),
                (*self.configured).clone(),
                topics,
            ),
            None => {
                warn_of_conflicts(broker, &self.image, &image);
                let topics = image
                    .all_configs()
                    .filter_map(|(resource, _)| match resource {
                        ConfigResource::Topic(name) => Some(name),
                        _ => None,
                    });
                let topics = topics.chain(image.internal_topics.keys());
                let defaults = Arc::new(TopicSettings::resolve(broker, &image, ""));
                (
                    defaults,
                    HashMap::new(),
                    topics.map(String::as_str).collect(),
                )
            }
        };
        for name in stale {
            match image.topic_configs(name) {
                Some(_) => configured.insert(Arc::from(name), Arc::default()),
                None => configured.remove(name),
            };
        }
        let cleaner = || CleanerConfig::resolve(own, cluster, &broker.server);
        Settings {
            broker: Arc::clone(broker),
            cleaner: broker.cleaner.unwrap_or_else(cleaner),
            defaults,
            configured: Arc::new(configured),
            image: Arc::clone(&image),
        }
    }
}

/// Returns the topics whose configs differ between two images, or `None` if any topic may be
/// affected. It must compare everything that [`TopicSettings::resolve`] reads from an image.
fn changed_topics<'a>(a: &'a Image, b: &'a Image) -> Option<Vec<&'a str>> {
    // The formation differs for the first image, before which `BrokerConfig::fork_index` is set.
    if a.formation() != b.formation()
        || a.last_rollback() != b.last_rollback()
        || a.internal_topics != b.internal_topics
        || a.only_reads_bucket() != b.only_reads_bucket()
        || !a.broker_files().eq(b.broker_files())
    {
        return None;
    }
    let mut topics = Vec::new();
    for resource in b.changed_configs(a) {
        match resource {
            ConfigResource::Topic(name) => topics.push(name.as_str()),
            ConfigResource::Group(_) | ConfigResource::ClientMetrics(_) => {}
            _ => return None,
        }
    }
    Some(topics)
}

/// Logs a warning for each of this broker's static configs that is newly overridden by a
/// cluster-wide value or by another node's safer value (guarantee `described-config-is-enforced`).
fn warn_of_conflicts(broker: &BrokerConfig, before: &Image, image: &Image) {
    // Report nothing until the image has this process's static config. A conflict with the config
    // of the previous process may no longer exist.
    let conflicts =
        |image: &Image| match image.configs_of(&ConfigResource::BrokerFile(broker.broker_id)) {
            Some(file) if *file == broker.declared_configs => {
                ClusterConfigs::new(image, &broker.server).conflicts()
            }
            _ => Vec::new(),
        };
    let known = conflicts(before);
    for conflict in conflicts(image)
        .iter()
        .filter(|conflict| !known.contains(conflict))
    {
        tracing::warn!(
            key = conflict.key,
            enforced = conflict.enforced,
            "this broker's config is overruled by the cluster's value or by another node's safer one"
        );
    }
}

/// Logs each newly stored value that this binary cannot parse, such as one of a later release.
fn warn_of_invalid_values(before: &Image, image: &Image) {
    for resource in image.changed_configs(before) {
        let key_of = match resource {
            ConfigResource::Group(_) | ConfigResource::ClientMetrics(_) => continue,
            ConfigResource::Topic(_) => config::topic_key,
            _ => config::dynamic_key,
        };
        let known = before.configs_of(resource);
        for (name, value) in image.configs_of(resource).into_iter().flatten() {
            // Skip long values, such as lists of throttled replicas. They are slow to validate, and
            // the configs that protect against data loss all have short values.
            if value.len() <= 256
                && known.and_then(|known| known.get(name)) != Some(value)
                && key_of(name).is_some_and(|key| !key.is_well_formed(value.trim()))
            {
                tracing::warn!(
                    ?resource,
                    key = name,
                    "cannot parse a stored config; using a value that loses no records"
                );
            }
        }
    }
}

/// Returns the dynamic configs of this broker, and those of all brokers.
fn dynamic_defaults<'a>(
    broker: &BrokerConfig,
    image: &'a Image,
) -> (Option<&'a Configs>, Option<&'a Configs>) {
    let own = image.configs_of(&ConfigResource::Broker(broker.broker_id));
    (own, image.configs_of(&ConfigResource::ClusterDefault))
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
            config::TimestampType::CreateTime => TimestampType::CreateTime,
            config::TimestampType::LogAppendTime => TimestampType::LogAppendTime,
        },
        producer_id_expiration_ms,
        preallocate: topic.preallocate,
        file_delete_delay_ms: topic.file_delete_delay_ms,
        ..LogConfig::default()
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::{BrokerRecord, INTERNAL_TOPIC_PROTECTION, InternalTopic, Record};
    use ottla_types::{BrokerEpoch, BrokerId, Levels, TopicId};
    use uuid::Uuid;

    use super::*;

    fn set(resource: ConfigResource, key: &str, value: &str) -> Record {
        Record::Config {
            resource,
            key: key.to_owned(),
            value: Some(value.to_owned()),
        }
    }

    fn after(settings: &Settings, record: Record) -> Settings {
        step(settings, record).0
    }

    fn step(settings: &Settings, record: Record) -> (Settings, Changed) {
        let mut image = Image::clone(&settings.image);
        image.apply(&record);
        let mut changed = Changed::by(&[record]);
        (settings.next(Arc::new(image), &mut changed), changed)
    }

    #[test]
    fn cached_settings_equal_resolved_ones_after_any_changes() {
        let broker = Arc::new(BrokerConfig::for_tests(
            BrokerId(1),
            "/data".into(),
            &["log.retention.ms=2000"],
        ));
        let broker_id = BrokerId(2);
        let topic_id = TopicId::new(Uuid::from_u128(9)).unwrap();
        let topic = || ConfigResource::Topic("a".to_owned());
        let records = [
            Record::Broker(BrokerRecord {
                broker_id,
                epoch: BrokerEpoch::ZERO,
                incarnation: Uuid::nil(),
                directory_ids: Vec::new(),
                endpoints: Vec::new(),
                replication_address: String::new(),
                rack: None,
                supported_levels: Levels::STABLE,
                fenced: false,
                in_controlled_shutdown: false,
                offline_directories: Vec::new(),
                no_space: false,
                demotions: Vec::new(),
                flags: Default::default(),
                former_directory_ids: Vec::new(),
                default_flush_mode: FlushMode::Fsync,
                directory_epoch: Default::default(),
            }),
            Record::RemoveBroker { broker_id },
            set(
                ConfigResource::BrokerFile(broker_id),
                "log.retention.ms",
                "-1",
            ),
            set(
                ConfigResource::Broker(BrokerId(1)),
                "log.retention.bytes",
                "3",
            ),
            set(ConfigResource::ClusterDefault, "log.retention.ms", "4"),
            Record::Topic {
                topic_id,
                name: "a".to_owned(),
                owner: String::new(),
            },
            Record::RemoveTopic { topic_id },
            Record::Rollback(ottla_metadata::Rollback {
                cause: ottla_metadata::RollbackCause::Clone,
                index: 1,
            }),
            set(topic(), "retention.ms", "5"),
            set(topic(), INTERNAL_TOPIC_PROTECTION, "false"),
            Record::InternalTopic {
                name: "a".to_owned(),
                topic: InternalTopic::default(),
            },
        ];
        let cached =
            |settings: &Settings| ["a", "b"].map(|name| format!("{:?}", settings.of(name)));
        let mut pending = vec![(Settings::new(&broker), Vec::new())];
        while let Some((before, path)) = pending.pop() {
            for (number, record) in records.iter().enumerate() {
                let (next, changed) = step(&before, record.clone());
                let path = [&path[..], &[number]].concat();
                let resolve = |name| TopicSettings::resolve(&broker, &next.image, name);
                let resolved = ["a", "b"].map(|name| format!("{:?}", resolve(name)));
                assert_eq!(cached(&next), resolved, "{path:?}");
                assert!(
                    changed.configs || resolved == cached(&before),
                    "the shards are not notified: {path:?}"
                );
                if let Some(topics) = next.changed_topics(&before) {
                    for ((name, new), old) in ["a", "b"].iter().zip(&resolved).zip(cached(&before))
                    {
                        assert!(topics.contains(name) || *new == old, "{name}: {path:?}");
                    }
                }
                if path.len() < 3 {
                    pending.push((next, path));
                }
            }
        }
    }

    #[test]
    fn a_topic_is_resolved_again_only_if_its_configs_or_the_defaults_change() {
        let broker = Arc::new(BrokerConfig::for_tests(BrokerId(1), "/data".into(), &[]));
        let topic = |name: &str| ConfigResource::Topic(name.to_owned());
        let first = Settings::new(&broker);
        let first = after(&first, set(topic("a"), "retention.ms", "5"));
        let second = after(&first, set(topic("b"), "flush.messages", "10"));
        assert!(second.configured.values().all(|cell| cell.get().is_none()));
        assert!(Arc::ptr_eq(first.of("a"), second.of("a")));
        assert!(Arc::ptr_eq(first.of("c"), second.of("d")));
        assert_eq!(second.of("b").for_replicas.flush_mode, FlushMode::PageCache);
        assert_eq!(second.changed_topics(&first), Some(vec!["b"]));

        let default = set(ConfigResource::ClusterDefault, "log.retention.ms", "7");
        let third = after(&second, default);
        let retention = ["a", "b", "c"].map(|name| third.of(name).log.retention_ms);
        assert_eq!(retention, [5, 7, 7].map(Some));
    }

    #[test]
    fn an_internal_topic_without_configs_has_no_retention() {
        let broker = Arc::new(BrokerConfig::for_tests(BrokerId(1), "/data".into(), &[]));
        let declared = Record::InternalTopic {
            name: "state".to_owned(),
            topic: InternalTopic::default(),
        };
        let settings = after(&Settings::new(&broker), declared);
        assert!(!settings.of("state").log.cleanup_delete);
        assert!(settings.of("other").log.cleanup_delete);
    }

    #[test]
    fn a_stored_retention_that_cannot_be_parsed_deletes_nothing() {
        let broker = Arc::new(BrokerConfig::for_tests(BrokerId(1), "/data".into(), &[]));
        let stored = set(ConfigResource::Topic("a".to_owned()), "retention.ms", "1y");
        let settings = after(&Settings::new(&broker), stored);
        assert_eq!(settings.of("a").log.retention_ms, None);
        assert!(settings.of("b").log.retention_ms.is_some());
    }
}

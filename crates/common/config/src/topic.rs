//! The typed, effective configuration of a topic.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{BrokerId, FlushMode, PartitionIndex};

use crate::{
    key::ConfigKey,
    layers::Layers,
    server::ServerConfig,
    tables::topic_key,
    text::{parse_bool, split_list},
};

/// The parsed `cleanup.policy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupPolicy {
    pub delete: bool,
    pub compact: bool,
}

/// `compression.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    Producer,
    Uncompressed,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// `message.timestamp.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    CreateTime,
    LogAppendTime,
}

/// The replicas that a replication throttle applies to (KIP-73).
/// The list is parsed only when a throttle rate is set, because a client can make it very long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ThrottledReplicas(String);

impl ThrottledReplicas {
    /// Parses the list, and returns a test for whether it contains a replica.
    pub fn matcher(&self) -> impl Fn(PartitionIndex, BrokerId) -> bool + use<> {
        let pair = |item: &str| {
            let (partition, broker) = item.split_once(':')?;
            let partition = PartitionIndex(partition.parse().ok()?);
            Some((partition, BrokerId(broker.parse().ok()?)))
        };
        let is_all = self.0 == "*";
        let listed: BTreeSet<_> = split_list(&self.0).filter_map(pair).collect();
        move |partition, broker| is_all || listed.contains(&(partition, broker))
    }
}

/// How the subject of a key or value is derived, as in Confluent's serializers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    Topic,
    /// The full name of the record type.
    Record,
    /// `TOPIC-` followed by the full name of the record type.
    TopicRecord,
}

/// How the broker checks the keys or the values of produced records against the schema registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaValidation {
    /// Selects the subject under which the schema must be registered.
    pub strategy: SubjectStrategy,
    /// Whether the data is checked too, and not only its schema id.
    pub payload: bool,
}

/// The effective configuration of a topic. It lacks `min.insync.replicas` and
/// `unclean.leader.election.enable`, which only the metadata decides.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicConfig {
    /// `cleanup.policy`.
    pub cleanup_policy: CleanupPolicy,
    /// `compression.gzip.level`; `None` uses the codec's default.
    pub compression_gzip_level: Option<i32>,
    /// `compression.type`.
    pub compression_type: Compression,
    /// `compression.zstd.level`.
    pub compression_zstd_level: i32,
    /// `delete.retention.ms`.
    pub delete_retention_ms: u64,
    /// `errors.deadletterqueue.group.enable`.
    pub accepts_dead_letters: bool,
    /// `file.delete.delay.ms`.
    pub file_delete_delay_ms: u64,
    /// `flush.messages`; 1 means fsync before acknowledging.
    pub flush_messages: u64,
    /// `flush.ms`.
    pub flush_ms: u64,
    /// `index.interval.bytes`.
    pub index_interval_bytes: u32,
    /// `max.compaction.lag.ms`; `None` is no limit.
    pub max_compaction_lag_ms: Option<u64>,
    /// `max.decompressed.message.bytes`.
    pub max_decompressed_message_bytes: u32,
    /// `max.message.bytes`.
    pub max_message_bytes: u32,
    /// `message.timestamp.after.max.ms`.
    pub message_timestamp_after_max_ms: u64,
    /// `message.timestamp.before.max.ms`.
    pub message_timestamp_before_max_ms: u64,
    /// `message.timestamp.type`.
    pub message_timestamp_type: TimestampType,
    /// `min.cleanable.dirty.ratio`.
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`.
    pub min_compaction_lag_ms: u64,
    /// `preallocate`.
    pub preallocate: bool,
    /// `remote.storage.enable`.
    pub remote_storage_enable: bool,
    /// `remote.log.copy.disable`.
    pub remote_log_copy_disable: bool,
    /// `remote.log.delete.on.disable`.
    pub remote_log_delete_on_disable: bool,
    /// `local.retention.bytes`, with -2 resolved; `None` is no limit.
    pub local_retention_bytes: Option<u64>,
    /// `local.retention.ms`, with -2 resolved; `None` is no limit.
    pub local_retention_ms: Option<u64>,
    /// `retention.bytes`; `None` is no limit.
    pub retention_bytes: Option<u64>,
    /// `retention.ms`; `None` is no limit.
    pub retention_ms: Option<u64>,
    /// `segment.bytes`.
    pub segment_bytes: u32,
    /// `segment.index.bytes`.
    pub segment_index_bytes: u32,
    /// `segment.jitter.ms`.
    pub segment_jitter_ms: u64,
    /// `segment.ms`.
    pub segment_ms: u64,
    pub leader_throttled_replicas: Option<ThrottledReplicas>,
    pub follower_throttled_replicas: Option<ThrottledReplicas>,
    pub key_validation: Option<SchemaValidation>,
    pub value_validation: Option<SchemaValidation>,
}

impl TopicConfig {
    /// Resolves each key in order of precedence: topic, dynamic broker, cluster-wide, static,
    /// default.
    pub fn resolve<'a>(
        topic: impl Into<Option<&'a BTreeMap<String, String>>>,
        dynamic_broker: impl Into<Option<&'a BTreeMap<String, String>>>,
        cluster_default: impl Into<Option<&'a BTreeMap<String, String>>>,
        server: &'a ServerConfig,
    ) -> TopicConfig {
        let layers = server.layers(dynamic_broker.into(), cluster_default.into());
        let values = Values {
            topic: topic.into(),
            layers,
        };
        TopicConfig {
            cleanup_policy: values.cleanup_policy(),
            compression_gzip_level: Some(values.level("compression.gzip.level"))
                .filter(|level| *level != -1),
            compression_type: values.compression(),
            compression_zstd_level: values.level("compression.zstd.level"),
            delete_retention_ms: values.long("delete.retention.ms"),
            accepts_dead_letters: values.flag("errors.deadletterqueue.group.enable"),
            file_delete_delay_ms: values.long("file.delete.delay.ms"),
            flush_messages: values.long("flush.messages"),
            flush_ms: values.long("flush.ms"),
            index_interval_bytes: values.int("index.interval.bytes"),
            max_compaction_lag_ms: values
                .limit("max.compaction.lag.ms")
                .filter(|ms| *ms < i64::MAX.unsigned_abs()),
            max_decompressed_message_bytes: values.int("max.decompressed.message.bytes"),
            max_message_bytes: values.int("max.message.bytes"),
            message_timestamp_after_max_ms: values.long("message.timestamp.after.max.ms"),
            message_timestamp_before_max_ms: values.long("message.timestamp.before.max.ms"),
            message_timestamp_type: if values.text("message.timestamp.type") == "LogAppendTime" {
                TimestampType::LogAppendTime
            } else {
                TimestampType::CreateTime
            },
            min_cleanable_dirty_ratio: values
                .text("min.cleanable.dirty.ratio")
                .parse()
                .unwrap_or_default(),
            min_compaction_lag_ms: values.long("min.compaction.lag.ms"),
            preallocate: values.flag("preallocate"),
            remote_storage_enable: values.flag("remote.storage.enable"),
            remote_log_copy_disable: values.flag("remote.log.copy.disable"),
            remote_log_delete_on_disable: values.flag("remote.log.delete.on.disable"),
            local_retention_bytes: values.local_limit("retention.bytes"),
            local_retention_ms: values.local_limit("retention.ms"),
            retention_bytes: values.limit("retention.bytes"),
            retention_ms: values.limit("retention.ms"),
            segment_bytes: values.int("segment.bytes"),
            segment_index_bytes: values.int("segment.index.bytes"),
            segment_jitter_ms: values.long("segment.jitter.ms"),
            segment_ms: values.long("segment.ms"),
            leader_throttled_replicas: values.replicas("leader.replication.throttled.replicas"),
            follower_throttled_replicas: values.replicas("follower.replication.throttled.replicas"),
            key_validation: values.validation("key"),
            value_validation: values.validation("value"),
        }
    }

    /// Returns for how many milliseconds a deleted topic can be undeleted: `file.delete.delay.ms`,
    /// capped by `retention.ms` or `max.compaction.lag.ms` if the cleanup policy uses them.
    pub fn undelete_window_ms(&self) -> u64 {
        let policy = self.cleanup_policy;
        let retention_ms = self.retention_ms.filter(|_| policy.delete);
        let lag_ms = self.max_compaction_lag_ms.filter(|_| policy.compact);
        let deadlines = retention_ms.into_iter().chain(lag_ms);
        deadlines.fold(self.file_delete_delay_ms, u64::min)
    }

    pub fn validates_schemas(&self) -> bool {
        self.key_validation.is_some() || self.value_validation.is_some()
    }

    /// Returns whether replicas acknowledge records after fsync or after writing to the page cache.
    pub fn flush_mode(&self) -> FlushMode {
        FlushMode::of_flush_messages(self.flush_messages)
    }
}

struct Values<'a> {
    topic: Option<&'a BTreeMap<String, String>>,
    layers: Layers<'a>,
}

impl Values<'_> {
    /// Returns the effective value of a topic key, which always parses.
    fn find(&self, name: &str) -> Option<String> {
        let key = topic_key(name)?;
        let own = self.topic.and_then(|topic| topic.get(name));
        own.and_then(|value| key.effective(value))
            .or_else(|| self.layers.topic_default(key, None))
    }

    fn text(&self, name: &str) -> String {
        self.find(name).unwrap_or_default()
    }

    fn long(&self, name: &str) -> u64 {
        self.limit(name).unwrap_or_default()
    }

    fn int(&self, name: &str) -> u32 {
        self.text(name).parse().unwrap_or_default()
    }

    fn level(&self, name: &str) -> i32 {
        self.text(name).parse().unwrap_or_default()
    }

    /// Parses a limit, returning `None` for -1 (unlimited).
    fn limit(&self, name: &str) -> Option<u64> {
        self.text(name).parse().ok()
    }

    fn local_limit(&self, total: &str) -> Option<u64> {
        match self.text(&format!("local.{total}")).as_str() {
            "-2" => self.limit(total),
            own => own.parse().ok(),
        }
    }

    fn flag(&self, name: &str) -> bool {
        parse_bool(&self.text(name)).unwrap_or_default()
    }

    fn validation(&self, part: &str) -> Option<SchemaValidation> {
        self.topic?; // These keys have no broker default.
        let payload = self.flag(&format!("ottla.{part}.payload.validation"));
        if !payload && !self.flag(&format!("confluent.{part}.schema.validation")) {
            return None;
        }
        let class = self.text(&format!("confluent.{part}.subject.name.strategy"));
        let strategy = match class.rsplit('.').next() {
            Some("RecordNameStrategy") => SubjectStrategy::Record,
            Some("TopicRecordNameStrategy") => SubjectStrategy::TopicRecord,
            _ => SubjectStrategy::Topic,
        };
        Some(SchemaValidation { strategy, payload })
    }

    fn cleanup_policy(&self) -> CleanupPolicy {
        let text = self.text("cleanup.policy");
        let has = |policy| split_list(&text).any(|item| item == policy);
        CleanupPolicy {
            delete: has("delete"),
            compact: has("compact"),
        }
    }

    fn compression(&self) -> Compression {
        match self.text("compression.type").as_str() {
            "uncompressed" => Compression::Uncompressed,
            "gzip" => Compression::Gzip,
            "snappy" => Compression::Snappy,
            "lz4" => Compression::Lz4,
            "zstd" => Compression::Zstd,
            _ => Compression::Producer,
        }
    }

    fn replicas(&self, name: &str) -> Option<ThrottledReplicas> {
        let text = self.topic?.get(name)?.trim(); // These keys have no broker default.
        (!text.is_empty()).then(|| ThrottledReplicas(text.to_owned()))
    }
}

impl ConfigKey {
    /// Returns whether a value has the key's type and range, even if it enables an unavailable
    /// feature.
    pub fn is_well_formed(&self, value: &str) -> bool {
        self.check_form(value).is_ok()
    }

    /// Returns the value to use for a stored topic config, or `None` to use the broker's default.
    ///
    /// Another release may have stored a value that this release cannot parse. For retention,
    /// compaction and flush keys, the default could then lose records, so the safest value is used.
    pub(crate) fn effective(&self, stored: &str) -> Option<String> {
        let stored = stored.trim();
        Some(match self.name {
            _ if self.is_well_formed(stored) => stored.to_owned(),
            "cleanup.policy" => String::new(),
            "retention.bytes" | "retention.ms" => "-1".to_owned(),
            "delete.retention.ms" | "max.compaction.lag.ms" | "min.compaction.lag.ms" => {
                i64::MAX.to_string()
            }
            "flush.messages" => "1".to_owned(),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::tests::server_with;

    fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn unset_keys_use_ottla_defaults() {
        let server = server_with("");
        let topic = TopicConfig::resolve(None, None, None, &server);
        assert_eq!(topic.flush_mode(), FlushMode::Fsync);
        assert_eq!(topic.retention_ms, Some(604_800_000));
        assert_eq!(topic.retention_bytes, None);
        assert_eq!(topic.segment_bytes, 1 << 30);
        assert_eq!(topic.segment_ms, 604_800_000);
        assert_eq!(topic.flush_ms, i64::MAX.unsigned_abs());
        assert_eq!(topic.compression_type, Compression::Producer);
        assert_eq!(topic.compression_gzip_level, None);
        assert_eq!(topic.compression_zstd_level, 3);
        assert_eq!(
            topic.cleanup_policy,
            CleanupPolicy {
                delete: true,
                compact: false
            }
        );
        assert_eq!(topic.leader_throttled_replicas, None);
    }

    #[test]
    fn the_most_specific_level_wins_and_hours_become_milliseconds() {
        let server = server_with("log.retention.hours=2\n");
        let topic = map(&[("retention.ms", "-1")]);
        let broker = map(&[("log.retention.ms", "5")]);
        let cluster = map(&[("log.retention.ms", "6"), ("message.max.bytes", "77")]);
        let retention = |t: &BTreeMap<_, _>, b: &BTreeMap<_, _>, c: &BTreeMap<_, _>| {
            TopicConfig::resolve(t, b, c, &server).retention_ms
        };
        let none = BTreeMap::new();
        assert_eq!(retention(&none, &none, &none), Some(7_200_000));
        assert_eq!(retention(&none, &none, &cluster), Some(6));
        assert_eq!(retention(&none, &broker, &cluster), Some(5));
        assert_eq!(retention(&topic, &broker, &cluster), None);
        let resolved = TopicConfig::resolve(None, None, &cluster, &server);
        assert_eq!(resolved.max_message_bytes, 77);
    }

    #[test]
    fn flush_messages_above_one_acknowledges_without_fsync() {
        let server = server_with("");
        let topic = map(&[("flush.messages", "9223372036854775807")]);
        let topic = TopicConfig::resolve(&topic, None, None, &server);
        assert_eq!(topic.flush_mode(), FlushMode::PageCache);
    }

    #[test]
    fn cleanup_policy_compact_is_parsed_as_compaction() {
        let server = server_with("");
        let topic = map(&[("cleanup.policy", "compact")]);
        let topic = TopicConfig::resolve(&topic, None, None, &server);
        assert_eq!(
            topic.cleanup_policy,
            CleanupPolicy {
                delete: false,
                compact: true
            }
        );
    }

    #[test]
    fn an_invalid_stored_value_falls_back_to_the_next_level() {
        let server = server_with("");
        let cluster = map(&[("log.segment.bytes", "3")]);
        let topic = map(&[("segment.bytes", "x")]);
        let resolved = TopicConfig::resolve(&topic, None, &cluster, &server);
        assert_eq!(resolved.segment_bytes, 1 << 30);
    }

    #[test]
    fn an_invalid_stored_retention_or_flush_config_falls_back_to_the_safest_value() {
        let server = server_with(
            "log.retention.bytes=1\nlog.cleaner.max.compaction.lag.ms=1\n\
             log.flush.interval.messages=9\n",
        );
        let never = i64::MAX.to_string();
        for (name, invalid, safe) in [
            ("cleanup.policy", "compact,tier", ""),
            ("retention.ms", "30d", "-1"),
            ("retention.bytes", "1T", "-1"),
            ("delete.retention.ms", "-1", &never),
            ("min.compaction.lag.ms", "1h", &never),
            ("max.compaction.lag.ms", "1h", &never),
            ("flush.messages", "quorum", "1"),
        ] {
            let expected = TopicConfig::resolve(&map(&[(name, safe)]), None, None, &server);
            assert_ne!(expected, TopicConfig::resolve(None, None, None, &server));
            let topic = map(&[(name, invalid)]);
            let default = map(&[(topic_key(name).unwrap().synonyms[0], invalid)]);
            for resolved in [
                TopicConfig::resolve(&topic, None, None, &server),
                TopicConfig::resolve(None, &default, None, &server),
                TopicConfig::resolve(None, None, &default, &server),
            ] {
                assert_eq!(resolved, expected, "{name}");
            }
        }
    }
}

//! Per-topic validation rules for produced batches, cached until the metadata image changes.

use std::{collections::HashMap, sync::Arc};

use parking_lot::RwLock;

use ottla_config::{
    Compression as ConfiguredCompression, SchemaValidation, ServerConfig,
    TimestampType as ConfiguredType, TopicConfig,
};
use ottla_metadata::{Image, TopicImage};
use ottla_records::{Codec, Compression, ProduceRules, TimestampType};
use ottla_translate::config_layers::topic_config;
use ottla_types::{BrokerId, TopicId, WallClockMs};

/// The topic configs that apply when a produced batch is validated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TopicRules {
    max_message_bytes: usize,
    timestamp_type: TimestampType,
    timestamp_before_max_ms: Option<u64>,
    timestamp_after_max_ms: Option<u64>,
    compacted: bool,
    /// The topic's `compression.type` and compression level.
    pub(crate) compression: Compression,
    pub(crate) key_validation: Option<SchemaValidation>,
    pub(crate) value_validation: Option<SchemaValidation>,
}

impl TopicRules {
    /// Returns the validation rules for a batch received at `now` in the given Produce version.
    pub(crate) fn at(&self, now: WallClockMs, version: i16) -> ProduceRules {
        ProduceRules {
            max_message_bytes: self.max_message_bytes,
            timestamp_type: self.timestamp_type,
            timestamp_before_max_ms: self.timestamp_before_max_ms,
            timestamp_after_max_ms: self.timestamp_after_max_ms,
            now,
            zstd_allowed: version >= 7,
            compacted: self.compacted,
            allow_control: false,
        }
    }

    pub(crate) fn validates_schemas(&self) -> bool {
        self.key_validation.is_some() || self.value_validation.is_some()
    }

    fn resolve(image: &Image, broker_id: BrokerId, server: &ServerConfig, topic: &str) -> Self {
        let config = topic_config(image, broker_id, server, topic);
        // Kafka uses `i64::MAX` to mean that the timestamp difference is unlimited.
        let limit = |ms: u64| (ms < i64::MAX.unsigned_abs()).then_some(ms);
        TopicRules {
            max_message_bytes: usize::try_from(config.max_message_bytes).unwrap_or(usize::MAX),
            timestamp_type: match config.message_timestamp_type {
                ConfiguredType::CreateTime => TimestampType::CreateTime,
                ConfiguredType::LogAppendTime => TimestampType::LogAppendTime,
            },
            timestamp_before_max_ms: limit(config.message_timestamp_before_max_ms),
            timestamp_after_max_ms: limit(config.message_timestamp_after_max_ms),
            compacted: config.cleanup_policy.compact,
            compression: compression(&config),
            key_validation: config.key_validation,
            value_validation: config.value_validation,
        }
    }
}

fn compression(config: &TopicConfig) -> Compression {
    let (codec, level) = match config.compression_type {
        ConfiguredCompression::Producer => return Compression::Producer,
        ConfiguredCompression::Uncompressed => (Codec::None, None),
        ConfiguredCompression::Gzip => (Codec::Gzip, config.compression_gzip_level),
        ConfiguredCompression::Snappy => (Codec::Snappy, None),
        // The LZ4 encoder does not support compression levels.
        ConfiguredCompression::Lz4 => (Codec::Lz4, None),
        ConfiguredCompression::Zstd => (Codec::Zstd, Some(config.compression_zstd_level)),
    };
    Compression::Topic { codec, level }
}

#[cfg(test)]
impl TopicRules {
    /// Returns rules that only limit the batch size.
    pub(crate) fn with_max_bytes(max_message_bytes: usize) -> TopicRules {
        TopicRules {
            max_message_bytes,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: None,
            timestamp_after_max_ms: None,
            compacted: false,
            compression: Compression::Producer,
            key_validation: None,
            value_validation: None,
        }
    }

    pub(crate) fn compacted(self) -> TopicRules {
        TopicRules {
            compacted: true,
            ..self
        }
    }
}

/// A cache of each topic's validation rules for the latest metadata image.
#[derive(Debug, Default)]
pub(crate) struct TopicRulesCache {
    cached: RwLock<Cached>,
}

#[derive(Debug, Default)]
struct Cached {
    index: u64,
    rules: HashMap<TopicId, Arc<TopicRules>>,
}

impl TopicRulesCache {
    /// Returns a topic's validation rules, resolving them from `image` on a cache miss.
    pub(crate) fn get(
        &self,
        image: &Image,
        broker_id: BrokerId,
        server: &ServerConfig,
        topic: &TopicImage,
    ) -> Arc<TopicRules> {
        {
            let cached = self.cached.read();
            if cached.index == image.index
                && let Some(rules) = cached.rules.get(&topic.topic_id)
            {
                return Arc::clone(rules);
            }
        }
        let rules = Arc::new(TopicRules::resolve(image, broker_id, server, &topic.name));
        let mut cached = self.cached.write();
        if cached.index < image.index {
            cached.index = image.index;
            cached.rules.clear();
        }
        if cached.index == image.index {
            cached.rules.insert(topic.topic_id, Arc::clone(&rules));
        }
        rules
    }
}

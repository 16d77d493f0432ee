//! Definitions, loading and validation of all config keys.
//!
//! Ottla uses Kafka's key names. Each key is one row of a table in `keys/` (broker, topic, group),
//! with its type, default, Kafka's default if different, constraint, update mode, effect and
//! documentation. `docs/reference/configuration.md` is generated from these rows.
//!
//! The `effect` column has three values:
//! * `used`: the key works as documented.
//! * `default`: the key enables an unavailable feature, so other values are rejected.
//! * `none`: the key tunes something that Ottla lacks, so it is validated, ignored and listed in a
//!   startup warning.
//!
//! A dynamic change takes effect immediately, is ignored with a warning, or is rejected
//! ([`Update`]).
//!
//! There is no global configuration. [`ServerConfig`] is built once and passed down, so several
//! nodes can run in one process.
//!
//! # Invariants
//! * Every [`ServerConfig`] is valid: its values were checked individually and in combination.
//! * No missing setting opens a node to more clients (guarantee `access-control`).
//! * No unknown key is ignored silently, and an unknown `ottla.*` or security key is an error.

mod access;
mod alter;
mod cleaner;
mod copied;
mod declared_topics;
mod describe;
mod docs;
mod dynamic;
mod env;
mod error;
mod group;
mod images;
mod implied;
mod key;
mod layers;
mod listeners;
mod load;
mod metrics;
mod offset_reset;
mod properties;
mod protocols;
mod providers;
mod quorum;
mod remote;
mod requested;
mod roles;
mod safety;
mod security;
mod server;
mod sources;
mod statics;
mod subscription;
mod tables;
mod text;
mod tiering;
mod topic;
mod unknown;
mod valid;
mod values;
mod voters;
mod zookeeper;

pub use access::QuotaConfig;
pub use alter::{
    AlterBrokerError, BrokerScope, check_broker_config, check_broker_config_removal,
    check_topic_config, check_topic_configs,
};
pub use cleaner::CleanerConfig;
pub use copied::{is_copied, is_durability_key, is_less_durable};
pub use declared_topics::{CREATE_TOPICS, DeclaredTopic, DeclaredTopicError};
pub use describe::{
    ClusterFacts, ConfigEntry, describe_broker, describe_cluster_default, describe_topic,
};
pub use docs::configuration_markdown;
pub use dynamic::{CORDONED_LOG_DIRS, INHERITED_KEYS, Update};
pub use error::{ConfigError, ConfigErrors};
pub use group::{
    DEAD_LETTER_CREATION, DEAD_LETTER_PAIRS, DEAD_LETTER_PREFIX, DEAD_LETTER_TOPIC, GroupSettings,
    check_group_config,
};
pub use images::IMAGE_CONFIG_FILES;
pub use key::{ConfigKey, DefaultValue, Dynamic, Effect, Importance, Kind};
pub use layers::{ConfigSource, ConfigSynonym};
pub use listeners::{Listener, Listeners, address};
pub use load::Loaded;
pub use metrics::{MetricsConfig, NamePattern};
pub use offset_reset::OffsetReset;
pub use properties::{Property, parse_properties, read_properties_file};
pub use providers::{ClientPropertiesError, ProviderError, client_properties};
pub use quorum::{QuorumConfig, ZooKeeperConfig};
pub use remote::{Accepts, BACKUP_RETENTION_MS, RETENTION_HOLD, RemoteConfig, RestoreConfig};
pub use requested::RequestedUse;
pub use roles::Roles;
pub use safety::SafetyKey;
pub use server::{
    ClusterConfig, ConnectionLimits, ConsoleConfig, GroupConfig, ListenerLimits, NetworkConfig,
    ReplicationConfig, ServerConfig, StorageConfig, ThreadConfig, TopicCreationConfig,
    TransactionConfig,
};
pub use sources::{ConfigFile, Site, Sources};
pub use statics::{Origin, Setting, StaticConfig};
pub use subscription::{
    SELECTORS, Subscription, SubscriptionError, check_subscription_config, describe_subscription,
    is_subscription_list,
};
pub use tables::{
    broker_key, broker_keys, dynamic_key, group_key, group_keys, topic_key, topic_keys,
};
pub use tiering::REMOTE_STORAGE_ENABLE;
pub use topic::{
    CleanupPolicy, Compression, SchemaValidation, SubjectStrategy, ThrottledReplicas,
    TimestampType, TopicConfig,
};
pub use voters::{Voter, parse_voters};

//! Every configuration key, its default, unit and check.
//!
//! The operator's keys are Kafka's. They stand once, as rows of `keys/broker.tsv` and
//! `keys/topic.tsv`: type, default, Kafka's default where ours differs, what is accepted, whether
//! it can change at run time, what it does here, and one sentence of documentation.
//! `docs/reference/configuration.md` is generated from the same rows.
//!
//! What a key does is its row's `effect`. `used`: what its documentation says. `default`: what it
//! would turn on cannot be had, so any other value is refused, for a setting that silently does
//! nothing is worse than none. `none`: it only tunes what does not exist here, so it is checked,
//! accepted, and named in one line of the log where it is set. A change at run time that would not
//! act is refused ([`check_broker_config`]), whatever the effect.
//!
//! Nothing is read globally: [`ServerConfig`] is built once from file, environment and overrides
//! and passed down, so that several nodes can run in one process.
//!
//! # Invariants
//! * A [`ServerConfig`] that exists is valid: every value was checked, alone and against others.
//! * No unknown key is ignored silently, and a misspelt `ottla.*` or security key is an error.

mod alter;
mod cleaner;
mod describe;
mod docs;
mod env;
mod error;
mod implied;
mod key;
mod layers;
mod listeners;
mod load;
mod properties;
mod quorum;
mod roles;
mod server;
mod statics;
mod tables;
mod text;
mod topic;
mod unknown;
mod valid;
mod values;
mod voters;
mod zookeeper;

pub use alter::{
    AlterBrokerError, BrokerScope, check_broker_config, check_broker_config_removal,
    check_topic_config, check_topic_configs,
};
pub use cleaner::CleanerConfig;
pub use describe::{
    ClusterFacts, ConfigEntry, describe_broker, describe_cluster_default, describe_topic, list_base,
};
pub use docs::configuration_markdown;
pub use error::{ConfigError, ConfigErrors};
pub use key::{ConfigKey, DefaultValue, Dynamic, Effect, Importance, Kind};
pub use layers::{ConfigSource, ConfigSynonym};
pub use listeners::{Listener, Listeners, address};
pub use load::{ConfigFile, Loaded, Sources};
pub use properties::{Property, parse_properties};
pub use quorum::QuorumConfig;
pub use roles::Roles;
pub use server::{
    ClusterConfig, ConnectionLimits, GroupConfig, NetworkConfig, ReplicationConfig, ServerConfig,
    StorageConfig, ThreadConfig, TopicCreationConfig,
};
pub use statics::{Origin, Setting, StaticConfig};
pub use tables::{broker_key, broker_keys, topic_key, topic_keys};
pub use topic::{CleanupPolicy, Compression, MinInsyncReplicas, TimestampType, TopicConfig};
pub use voters::{Voter, parse_voters};

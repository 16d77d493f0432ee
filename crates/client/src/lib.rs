//! The Kafka client: a producer, a consumer and an admin.
//!
//! It knows nothing of the server: the same code speaks to Ottla and to Apache Kafka.
//!
//! | to | see | run |
//! |---|---|---|
//! | write, with retries that neither double nor reorder | [`Producer`] | `--example produce` |
//! | compress (gzip, snappy, lz4, zstd) | [`ProducerConfig::compression`] | `--example produce` |
//! | know a key's partition beforehand, as Kafka's Java client chooses it | [`partition_for_key`] | |
//! | read as a member of a group | [`Consumer::subscribe`] | `--example consume` |
//! | read partitions of one's own choice, from a time on | [`Consumer::assign`], [`Consumer::seek`] | `--example assign` |
//! | find offsets by time | [`Consumer::list_offsets`] | `--example assign` |
//! | commit offsets and read them back | [`Consumer::commit_offsets`], [`Consumer::committed`] | `--example assign` |
//! | create topics, change configs, look at groups | [`Admin`] | `--example admin` |
//!
//! Records without a key go to one partition until it has a batch's worth, then to another
//! (KIP-794).
//!
//! # Invariants
//! * An error says whether the write may have happened; a lost answer is never taken for a no.
//! * Failures of brokers cost time and nothing else: what is retriable is retried, with metadata
//!   from any broker that answers, until the caller's deadline.
//! * Everything is bounded: memory for records, requests in flight, waits.

mod admin;
mod backoff;
mod clock;
mod cluster;
mod config;
mod connection;
mod consumer;
mod error;
mod group;
mod leaders;
mod metadata;
mod offsets;
mod producer;

pub use admin::{
    Admin, AdminError, AlterConfig, ApiRange, BrokerVersions, ClusterDescription, ConfigChange,
    ConfigEntry, ConfigResource, ConfigSynonym, ElectionType, FeatureRange, FeatureUpdate,
    FinalizedFeature, GroupDescription, GroupListing, GroupMember, LogDir, LogDirReplica,
    MemberToRemove, NewTopic, PartitionDescription, ProducerState, QuorumDescription,
    QuorumReplica, Reassignment, Refusal, ReplicaLog, UpgradeType,
};
pub use cluster::TopicError;
pub use config::ClientConfig;
pub use consumer::{
    Assignor, Consumer, ConsumerConfig, ConsumerError, ConsumerRecord, OffsetReset, Polled,
    RebalanceEvent,
};
pub use error::RequestError;
pub use group::{CommittedOffset, GroupError};
pub use leaders::PartitionError;
pub use metadata::{Metadata, Node, Partition, Topic, TopicPartition};
pub use offsets::{IsolationLevel, ListedOffset, OffsetSpec};
pub use ottla_records::Codec;
pub use ottla_types::{BrokerId, TopicId};
pub use ottla_wire::{ErrorCode, strays::StrayPartition};
pub use producer::{
    Acks, ConfigError, Delivery, DeliveryError, Producer, ProducerConfig, ProducerRecord,
    RecordMetadata, SendError, partition_for_key,
};

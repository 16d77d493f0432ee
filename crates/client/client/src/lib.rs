//! A Kafka producer, consumer and admin client.
//!
//! The crate depends on no server code and works with both Ottla and Apache Kafka.
//!
//! | Task | API | Example |
//! |---|---|---|
//! | produce without duplicates or reordering | [`Producer`] | `--example produce` |
//! | compress (gzip, snappy, lz4, zstd) | [`ProducerConfig::compression`] | `--example produce` |
//! | compute a key's partition like the Java client | [`partition_for_key`] | |
//! | consume in a group | [`Consumer::subscribe`] | `--example consume` |
//! | consume specific partitions and offsets | [`Consumer::assign`], [`Consumer::seek`] | `--example assign` |
//! | find offsets by timestamp | [`Consumer::list_offsets`] | `--example assign` |
//! | commit and fetch offsets | [`Consumer::commit_offsets`], [`Consumer::committed`] | `--example assign` |
//! | write records and offsets atomically | [`TransactionalProducer`] | `--example copy` |
//! | manage topics, configs and groups | [`Admin`] | `--example admin` |
//! | check the cluster's health | [`Admin::health`] | |
//! | connect with TLS or SASL | [`ClientConfig::security`] | |
//!
//! Records without a key use sticky partitioning (KIP-794).
//!
//! # Invariants
//! * Errors report whether the write may have happened. A lost response never counts as a definite
//!   failure.
//! * Retriable errors are retried with fresh metadata until the caller's deadline.
//! * Record memory, in-flight requests and waits are all bounded.

#![warn(missing_docs)]

mod admin;
mod clock;
mod cluster;
mod config;
mod connection;
mod consumer;
mod error;
mod group;
mod health;
mod leaders;
mod metadata;
mod offsets;
mod producer;

pub use admin::{
    Admin, AdminError, AlterConfig, ApiRange, BalancerScope, BlockingTransaction, BrokerError,
    BrokerVersions, ClusterDescription, ConfigChange, ConfigEntry, ConfigResource, ConfigSynonym,
    ConnectedClients, ElectionType, EventFilter, EventHistory, FeatureRange, FeatureUpdate,
    FetchLimits, FetchedBatches, FetchedLog, FinalizedFeature, GroupDescription, GroupListing,
    GroupMember, GroupResults, LogDir, LogDirReplica, LogPosition, MemberToRemove, NewTopic,
    PartitionDescription, PlannedReset, ProducerState, QuorumDescription, QuorumReplica,
    QuotaEntity, Reassignment, ReplicaLog, ResetTarget, ShareOffset, TransactionDescription,
    TransactionListing, UpgradeType, VoterEndpoint, explain_risk, limit_events, summarize_events,
};
pub use cluster::TopicError;
pub use config::{ClientConfig, LocalBroker};
pub use consumer::{
    Assignor, Consumer, ConsumerConfig, ConsumerError, ConsumerRecord, OffsetReset, Polled,
    RebalanceEvent, decode_assignment,
};
pub use error::RequestError;
pub use group::{CommittedOffset, GroupError, GroupOffsets};
pub use health::{
    Degradation, Health, Link, LinkKind, NodeStatus, PartitionHealth, PartitionStatus, Problem,
    RetentionHold, UncheckedLogin,
};
pub use leaders::PartitionError;
pub use metadata::{Metadata, Node, Partition, Topic, TopicPartition};
pub use offsets::{IsolationLevel, ListedOffset, OffsetSpec};
pub use ottla_access::{Acl, Operation, PatternType, Permission, ResourceType};
pub use ottla_records::{Codec, TimestampType};
pub use ottla_security::{ClientSecurity, HttpRequest, Properties};
pub use ottla_types::{
    BrokerCondition, BrokerId, Cause, DegradationKind, EventKind, GroupState, GroupStatus,
    GroupType, LinkState, MirrorAction, MirrorStage, MoveState, PromotionMode, Reported,
    ScramMechanism, Severity, TopicId, TxnState,
};
pub use ottla_wire::{
    Api, ErrorCode,
    forwarding::Identity,
    messages::{
        AlterMirrorRequest as MirrorRequest, DescribeBalancerResponse as BalancerStatus,
        DescribeScrubResponse as ScrubStatus, alter_mirror_request::SourceProperty,
        describe_balancer_response::BalancedPartition, describe_clients_response::DescribedClient,
        describe_events_response::ClusterEvent, describe_mirrors_response::DescribedMirror,
        describe_scrub_response::DamagedReplica, diagnose_groups_response::DiagnosedGroup,
        list_deleted_topics_response::DeletedTopic, list_strays_response::StrayPartition,
        restore_topic_response::RestoredOffset,
        streams_group_describe_response::TopologyDescriptionNode as TopologyNode,
    },
};
pub use producer::{
    Acks, BatchSize, ConfigError, Delivery, DeliveryError, Producer, ProducerConfig,
    ProducerRecord, RecordMetadata, ReplayError, ReplayRequest, Replayer, SendError,
    TransactionCause, TransactionConfig, TransactionError, TransactionVersion,
    TransactionalProducer, partition_for_key,
};

//! The cluster metadata as a pure state machine: brokers, topics, elections and fencing.
//!
//! Controllers apply [`Command`]s to a [`ClusterState`]. Each yields an [`Outcome`] for the sender
//! and a list of [`Record`]s, which brokers apply to their [`Image`]. This crate reads no clock and
//! generates no random numbers; both come with its inputs.
//!
//! # Invariants
//! * The same commands in the same order produce the same state on every node (guarantee
//!   `consistent-metadata`).
//! * Replaying the records of every command reproduces the controller's image.
//! * [`Image::violations`] and [`violations_between`] always return an empty list.
//!
//! Start at [`ClusterState::apply`]. A partition's state and rules are in `partition.rs`.

mod apply;
pub mod balancer;
mod broker;
mod catch_up;
mod changed;
pub mod clock;
mod cloned;
pub mod codec;
mod command;
mod config_resource;
mod decision;
mod degradation;
mod demotion;
pub mod detector;
mod disk_fault;
mod elections;
mod error;
mod history;
mod image;
mod internal;
mod invariants;
mod level;
mod log_comparison;
mod mirror;
mod partition;
mod queries;
mod quorum;
mod record;
mod remote;
mod rollback;
mod scram;
pub mod sessions;
mod settings;
mod soft_deleted;
mod static_config;
#[cfg(test)]
mod tests;
mod tombstones;

pub use apply::group_configs::GROUP_CONFIG_OWNER;
pub use apply::memory_limits::{Growth, NODE_MEMORY};
pub use apply::remote::HAS_BUCKET;
pub use apply::{Applied, ClusterState, PARTITIONS_PER_REQUEST_MAX, PRODUCER_ID_BLOCK};
pub use broker::{BrokerRecord, DirectoryEpoch, Endpoint, Registration, SecurityProtocol};
pub use catch_up::{Backlog, CatchUp};
pub use changed::Changed;
pub use cloned::{CloneCut, CloneReport, Cloned};
pub use codec::{COMMAND_BYTES_MAX, CodecError};
pub use command::{
    AlterConfigOp, AlterPartition, BalanceCommand, Command, ConfigAlteration, CreatePartitions,
    CreateTopic, CreatedTopic, DeleteTopic, ElectLeaders, ElectionKind, ImportTarget, LogReport,
    MirrorChange, MirrorCommand, Outcome, PlannedMove, Reassignment, RemoteCommand, Restoration,
    SourceTopic, StraySource, TopicRef,
};
pub use config_resource::ConfigResource;
pub use degradation::{Degradation, Saturation};
pub use demotion::Demotion;
pub use disk_fault::{DiskFault, ReplicaCondition, ReportedReplicas};
pub use error::{AlterPartitionError, CommandError};
pub use history::{History, Position};
pub use image::{Image, TopicImage};
pub use internal::{INTERNAL_TOPIC_PROTECTION, InternalTopicSpec};
pub use invariants::violations_between;
pub use log_comparison::{ComparedLog, Comparison, LogComparison, MissedOutage};
pub use mirror::{
    Bounds, CopiedAccess, Gap, MIRROR_TOPIC_PREFIX, Mirror, MirrorCut, MirrorOptions, MirrorState,
    MirroredTopic, Promotion, Setting, SettingValue, Settings,
};
pub use ottla_types::{BrokerFlag, PromotionMode};
pub use partition::{
    AbsentLog, Inherited, InvalidPartition, KnownCommits, LogEnd, MISSED_CHANGES_MAX, Members,
    PartitionRecord, ReportedLog, StoredPartition,
};
pub use quorum::{ControllerAddress, QuorumCommand, QuorumRecord, Recovery};
pub use record::{InternalTopic, QuotaAlteration, Record, SoftDeletedTopic};
pub use remote::{ObjectId, PointId, RemoteLog, RestoreSource, Restored};
pub use rollback::{Rollback, RollbackCause, SeenHistory};
pub use scram::ScramChange;
pub use soft_deleted::{DeleteDelay, Deletion, IntactLogs, MissedMarker};
pub use tombstones::Tombstones;

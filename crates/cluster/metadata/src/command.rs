//! Controller commands and their outcomes.
//!
//! A command is validated when it is applied, against the committed state. Non-deterministic
//! inputs, such as new ids and seeds, are part of the command.

mod balance;
mod imports;
mod mirror;
mod remote;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_access::{Acl, AclFilter};
use ottla_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, Level, Offset, PartitionEpoch, PartitionId, PartitionIndex,
    ProducerId, TopicId,
};

use crate::{
    AlterPartitionError, CommandError, ConfigResource, DeleteDelay, Deletion, IntactLogs,
    InternalTopicSpec, KnownCommits, LogEnd, MissedMarker, PartitionRecord, QuotaAlteration,
    Registration,
};
pub use balance::{BalanceCommand, PlannedMove};
pub use imports::{ImportTarget, StraySource};
pub use mirror::{MirrorChange, MirrorCommand, SourceTopic};
pub use remote::{RemoteCommand, Restoration};

/// A request to change the cluster's metadata. It is replicated in the Raft log, and every
/// controller applies it with the same [`Outcome`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Command {
    /// Changes nothing. An image that includes a barrier includes every change committed before the
    /// barrier was sent.
    Barrier,
    /// Changes SCRAM credentials (KIP-554).
    AlterScram {
        /// The user names, each with its change.
        changes: Vec<(String, crate::ScramChange)>,
        /// A random key from which fake salts for unknown users are derived. It is used only if the
        /// cluster has no such key yet.
        decoy_key: ottla_types::SecretBytes,
    },
    /// Sets the cluster id and the feature levels of a newly formed quorum. Does nothing on an
    /// existing cluster with the same id.
    Bootstrap {
        cluster_id: String,
        features: BTreeMap<String, i16>,
        /// A random id for this quorum; see [`crate::Image::formation_id`].
        formation_id: Uuid,
    },
    /// Finalizes feature levels, all or none (KIP-584). The gateway has already validated Kafka's
    /// features, and the active controller has asked the other controllers for their levels.
    UpdateFeatures {
        levels: BTreeMap<String, i16>,
        validate_only: bool,
    },
    /// Raises a cluster whose level no longer runs to `level`, and fences the brokers that do not
    /// support it. Every controller has answered that it does (docs/internals/metadata.md#old-releases).
    Migrate {
        level: Level,
    },
    /// Records that a controller became active (guarantee `safe-quorum-recovery`). Also skips
    /// producer ids, in case this metadata is from a backup and later ids were already issued
    /// (guarantee `ids-never-reused`).
    Activate {
        /// A random id for this activation.
        id: Uuid,
    },
    /// Registers a broker, replacing its previous incarnation if there is one (guarantee
    /// `unique-node-identity`).
    RegisterBroker(Registration),
    /// Fences a broker whose heartbeat stream broke or timed out, and elects new leaders.
    FenceBroker {
        broker_id: BrokerId,
        /// The broker epoch to fence. The command does nothing if that epoch is not current.
        broker_epoch: BrokerEpoch,
    },
    /// Unfences a broker that has caught up with the metadata log and is ready to serve.
    UnfenceBroker {
        broker_id: BrokerId,
        /// The broker's epoch. The command is rejected if it is stale.
        broker_epoch: BrokerEpoch,
    },
    /// Moves the leaderships off a stopping broker and removes it from every ISR that has other
    /// members.
    BeginControlledShutdown {
        broker_id: BrokerId,
        /// The broker's epoch. The command is rejected if it is stale.
        broker_epoch: BrokerEpoch,
    },
    /// Marks a broker's log directories as failed. The broker loses its leaderships and leaves the
    /// ISR and ELR until it registers again with healthy directories (guarantee
    /// `disk-failure-isolation`).
    FailDirectories {
        broker_id: BrokerId,
        /// The broker's epoch. The command is rejected if it is stale.
        broker_epoch: BrokerEpoch,
        directories: Vec<Uuid>,
    },
    /// Records whether a broker's disk is full, and moves leaderships to brokers with free space
    /// (guarantee `full-disk-tolerance`).
    ReportSpace {
        broker_id: BrokerId,
        /// The broker's epoch. The command is rejected if it is stale.
        broker_epoch: BrokerEpoch,
        /// Whether the broker's disk is full or stalled.
        no_space: bool,
    },
    /// Replaces the demotions of a broker and its disks, and moves its leaderships to healthier
    /// replicas (guarantee `slow-nodes-demoted`).
    SetDemotions {
        broker_id: BrokerId,
        /// The broker's epoch. The command is rejected if it is stale.
        broker_epoch: BrokerEpoch,
        demotions: Vec<crate::Demotion>,
    },
    /// Reports a broker's log ends for leaderless partitions with an empty ISR and ELR, so that the
    /// longest log can be elected (guarantee `leader-completeness`).
    ReportLogs {
        broker_id: BrokerId,
        /// The broker's epoch. The command is rejected if it is stale.
        broker_epoch: BrokerEpoch,
        /// The log ends. Reports that no election needs are ignored.
        logs: Vec<LogReport>,
    },
    /// From a follower, reports that its log is longer than the leader's. From that leader, reports
    /// the final log, which decides the log comparison (guarantee `safe-truncation`).
    CompareLogs {
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        reports: Vec<crate::Comparison>,
    },
    /// Reports replicas that a running broker found damaged. Leadership moves away, and the broker
    /// copies the data from the new leader (guarantee `corruption-detected`).
    ReportDamage {
        broker_id: BrokerId,
        /// The broker's epoch. The command is rejected if it is stale.
        broker_epoch: BrokerEpoch,
        partitions: Vec<PartitionId>,
    },
    /// Reports replicas whose disk has failed, filled up or come back, on a broker that has or had
    /// several log directories (docs/internals/storage.md#several-disks).
    ReportReplicas {
        broker_id: BrokerId,
        /// The broker's epoch. The command is rejected if it is stale.
        broker_epoch: BrokerEpoch,
        condition: crate::ReplicaCondition,
        replicas: crate::ReportedReplicas,
    },
    /// A follower holds committed records that its cleanly elected leader lacks (guarantee
    /// `safe-truncation`).
    ReportStaleLeaders {
        /// The node id of the reporting follower.
        broker_id: BrokerId,
        /// The broker's epoch. The command is rejected if it is stale.
        broker_epoch: BrokerEpoch,
        /// The partitions, each with the epoch of the leader that lacks the records.
        partitions: Vec<(PartitionId, LeaderEpoch)>,
    },
    /// Removes the registration of a fenced broker, or decommissions it if it holds replicas.
    UnregisterBroker {
        broker_id: BrokerId,
    },
    /// Creates topics. Each topic succeeds or fails independently.
    CreateTopics {
        topics: Vec<CreateTopic>,
        /// Whether to validate the request without applying it.
        validate_only: bool,
    },
    /// Deletes topics. Each topic succeeds or fails independently.
    DeleteTopics {
        topics: Vec<DeleteTopic>,
    },
    /// Brings back a deleted topic that has not been purged, with the logs that brokers checked.
    UndeleteTopic(Deletion, Vec<IntactLogs>),
    /// Lets brokers remove the logs of deleted topics. Deletions that were undone are ignored.
    PurgeTopics(Vec<Deletion>),
    /// Stores the markers of transactions that ended while these partitions were soft-deleted.
    RecordMissedMarkers(Vec<(PartitionId, MissedMarker)>),
    /// Declares the internal topics in a starting broker's configuration (guarantee
    /// `no-unrequested-deletion`).
    DeclareInternalTopics(BrokerId, Vec<InternalTopicSpec>),
    /// Adds partitions to topics. Each topic succeeds or fails independently.
    CreatePartitions {
        topics: Vec<CreatePartitions>,
        /// Whether to validate the request without applying it.
        validate_only: bool,
    },
    /// Creates a topic or adds partitions, with stray directories as their initial logs. The
    /// outcome is that of [`Command::CreateTopics`] or [`Command::CreatePartitions`].
    ImportStrays {
        target: ImportTarget,
        /// The stray directory to import for each new partition. Unlisted partitions start empty.
        sources: BTreeMap<PartitionIndex, StraySource>,
    },
    /// Changes dynamic configs, atomically per resource.
    AlterConfigs {
        /// The changes per resource. The gateway has already validated keys and values.
        alterations: Vec<ConfigAlteration>,
        /// Whether to validate the request without applying it.
        validate_only: bool,
    },
    /// Applies ISR changes proposed by a partition leader (KIP-497).
    AlterPartition {
        /// The node id of the proposing leader.
        broker_id: BrokerId,
        /// The broker's epoch. The command is rejected if it is stale.
        broker_epoch: BrokerEpoch,
        /// The ISR changes. Each succeeds or fails independently.
        partitions: Vec<AlterPartition>,
    },
    Quorum(crate::QuorumCommand),
    Balance(BalanceCommand),
    Remote(RemoteCommand),
    Mirror(MirrorCommand),
    /// Reports that the metadata lacks changes which a broker has seen, so that retention and
    /// compaction are put on hold (guarantee `no-unrequested-deletion`).
    ReportRollback {
        /// The index at which the metadata continued without those changes.
        fork_index: u64,
    },
    ReportClone(crate::CloneReport),
    /// Creates ACLs. Each succeeds or fails independently.
    CreateAcls(Vec<Acl>),
    /// Deletes the ACLs that any of the filters selects.
    DeleteAcls(Vec<AclFilter>),
    /// Changes client quotas. The gateway has already validated entities and values.
    AlterQuotas(Vec<QuotaAlteration>),
    ElectLeaders {
        request: ElectLeaders,
    },
    /// Starts or cancels partition reassignments (KIP-455). Each succeeds or fails independently.
    AlterPartitionReassignments {
        reassignments: Vec<Reassignment>,
        allow_replication_factor_change: bool,
    },
    /// Advances producer ids and leader epochs past those found in a starting broker's logs. Needed
    /// after the controllers were restored from a backup (guarantee `ids-never-reused`).
    AdvanceCounters {
        /// The highest producer id in use.
        producer_id: Option<ProducerId>,
        /// The last leader epoch of each log that is ahead of the metadata.
        leader_epochs: Vec<(PartitionId, LeaderEpoch)>,
    },
    /// Allocates a block of 1000 producer ids (guarantee `ids-never-reused`).
    AllocateProducerIds {
        broker_id: BrokerId,
        /// The broker's epoch. The command is rejected if it is stale.
        broker_epoch: BrokerEpoch,
    },
}

impl Command {
    /// Returns whether applying the command depends on the set of live brokers. For such a command,
    /// a newly active controller must first wait for the brokers to connect.
    pub fn needs_live_brokers(&self) -> bool {
        !matches!(
            self,
            Command::Barrier
                | Command::Bootstrap { .. }
                | Command::UpdateFeatures { .. }
                | Command::Migrate { .. }
                | Command::Activate { .. }
                | Command::UnregisterBroker { .. }
                | Command::Quorum(_)
                | Command::Remote(RemoteCommand::Commit { .. } | RemoteCommand::Trim(_))
                | Command::CreateAcls(_)
                | Command::DeleteAcls(_)
                | Command::AlterQuotas(_)
                | Command::DeleteTopics { .. }
                | Command::PurgeTopics(_)
                | Command::RecordMissedMarkers(_)
                | Command::DeclareInternalTopics(..)
                | Command::AlterConfigs { .. }
                | Command::AdvanceCounters { .. }
                | Command::ReportRollback { .. }
                | Command::ReportClone(_)
                | Command::AlterScram { .. }
                | Command::AllocateProducerIds { .. }
        )
    }
}

/// One topic to create, with either a partition count or a manual replica assignment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateTopic {
    pub name: String,
    /// A new random topic id, generated by the sender.
    pub topic_id: TopicId,
    /// Number of partitions; `None` with `assignments`. Broker defaults are already filled in.
    pub partitions: Option<i32>,
    /// The replication factor; `None` means 3, as soon as the cluster has that many brokers.
    pub replication_factor: Option<i16>,
    /// The manual replica assignment by partition; empty for automatic placement.
    pub assignments: BTreeMap<i32, Vec<BrokerId>>,
    /// Topic configs, checked by the gateway.
    pub configs: BTreeMap<String, String>,
    /// A random seed that selects the first broker for automatic placement.
    pub seed: u64,
    /// The tenant that is charged for the topic; empty if a node created it.
    pub owner: String,
}

/// A topic as a request identifies it: by name, or by topic id (KIP-516).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicRef {
    Name(String),
    Id(TopicId),
}

/// One topic to delete, and for how long it stays soft-deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeleteTopic {
    pub topic: TopicRef,
    /// How long the topic can be undeleted; `None` purges it at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<DeleteDelay>,
}

/// An increase of one topic's partition count (KIP-195).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreatePartitions {
    pub name: String,
    /// The new total number of partitions.
    pub count: i32,
    /// The replicas of each new partition, in order; empty for automatic placement.
    pub assignments: Vec<Vec<BrokerId>>,
    /// A random seed that selects the first broker for automatic placement.
    pub seed: u64,
}

/// An incremental operation on one config key (KIP-339).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum AlterConfigOp {
    Set(String),
    Delete,
    Append {
        /// The list to start from if the key has no dynamic value.
        base: String,
        /// The comma-separated list elements.
        value: String,
    },
    Subtract {
        /// The list to start from if the key has no dynamic value.
        base: String,
        /// The comma-separated list elements.
        value: String,
    },
}

/// The changes to one resource's dynamic configs, which are applied together or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConfigAlteration {
    pub resource: ConfigResource,
    /// The config keys and their operations, in request order.
    pub ops: Vec<(String, AlterConfigOp)>,
}

/// A leader's proposal of a new ISR for one partition (KIP-497).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AlterPartition {
    pub id: PartitionId,
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the leader last saw. The change applies only if it is still current
    /// (guarantee `isr-completeness`).
    pub partition_epoch: PartitionEpoch,
    /// The new ISR, with the broker epoch in which the leader saw each member in sync (KIP-903).
    pub isr: Vec<(BrokerId, Option<BrokerEpoch>)>,
    /// Whether an uncleanly elected leader has finished recovery (KIP-704).
    pub recovered: bool,
}

/// The end of one replica's log, from which the controller elects the longest log when the ISR and
/// ELR are empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogReport {
    pub id: PartitionId,
    /// The leader epoch of the log's last record; `None` for an empty log.
    pub last_epoch: Option<LeaderEpoch>,
    pub log_end_offset: Offset,
    /// The ends, as reported by other replicas, of the logs that are a prefix of this log
    /// (guarantee `leader-completeness`).
    pub contains: BTreeSet<LogEnd>,
    /// The log start offset, from level 2 on, unless it is zero or older records are in the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_start_offset: Option<Offset>,
    /// What the replica knows to be committed. `None` below feature level 2, or if the log has
    /// never had a record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commits: Option<KnownCommits>,
}

/// The type of a requested leader election (KIP-460).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ElectionKind {
    /// Elects the first assigned replica, if it is in the ISR.
    Preferred,
    /// Elects any live replica of a leaderless partition, accepting data loss.
    Unclean,
}

/// A request for preferred or unclean leader elections (KIP-460).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ElectLeaders {
    pub kind: ElectionKind,
    /// The partitions by topic name; `None` for all.
    pub partitions: Option<Vec<(String, PartitionIndex)>>,
}

/// A request to move one partition to other replicas, or to cancel its move (KIP-455).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reassignment {
    pub topic: String,
    pub partition: PartitionIndex,
    /// The target replicas; `None` cancels the reassignment in progress.
    pub replicas: Option<Vec<BrokerId>>,
}

/// The id and size of a new topic, as the CreateTopics response reports them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreatedTopic {
    pub topic_id: TopicId,
    pub partitions: i32,
    /// Replication factor of the first partition.
    pub replication_factor: i16,
}

/// The controller's response to a [`Command`]. `Refused` rejects the whole command; a command with
/// independent items has a result for each.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Outcome {
    Done,
    Refused(CommandError),
    Registered {
        broker_epoch: BrokerEpoch,
    },
    ShutdownPending {
        leaderships: usize,
    },
    /// One creation result per topic, in request order.
    CreatedTopics(Vec<Result<CreatedTopic, CommandError>>),
    /// One result per topic, with the name and id of the deleted topic.
    DeletedTopics(Vec<Result<(String, TopicId), CommandError>>),
    /// One result per topic, in request order.
    CreatedPartitions(Vec<Result<(), CommandError>>),
    /// One result per config resource, in request order.
    AlteredConfigs(Vec<Result<(), CommandError>>),
    /// One result per ISR proposal, in request order, with the partition's new state.
    AlteredPartitions(Vec<(PartitionId, Result<PartitionRecord, AlterPartitionError>)>),
    /// One result per SCRAM change, in request order.
    AlteredScram(Vec<Result<(), CommandError>>),
    /// One result per ACL, in request order.
    CreatedAcls(Vec<Result<(), CommandError>>),
    /// The deleted ACLs of each filter, in request order.
    DeletedAcls(Vec<Vec<Acl>>),
    Elections(Vec<(String, PartitionIndex, Result<(), CommandError>)>),
    /// One result per reassignment, in request order.
    Reassigned(Vec<Result<(), CommandError>>),
    /// The broker may assign the producer ids `first..first + count`.
    ProducerIds {
        /// The first producer id of the block.
        first: ProducerId,
        count: i32,
    },
}

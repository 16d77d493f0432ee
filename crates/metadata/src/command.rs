//! What is asked of the controller, and what it answers.
//!
//! Validation happens when a command is applied, against exact state; whatever is not
//! deterministic (fresh ids, the brokers with a live stream, a seed) travels inside the command.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_types::{
    BrokerEpoch, BrokerId, FlushMode, LeaderEpoch, Offset, PartitionEpoch, PartitionId,
    PartitionIndex, ProducerId, TopicId,
};

use crate::{
    AlterPartitionError, CommandError, ConfigResource, DirectoryEpoch, Endpoint, ImportTarget,
    PartitionRecord, StraySource,
};

/// A request to change the cluster. `live` is always the set of brokers that have a live stream
/// to the active controller when it proposes the command; it is filled in there.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Changes nothing. An image that includes a barrier includes every change committed before the
    /// barrier was sent.
    Barrier,
    /// First command of a new quorum: fixes the cluster's id and the feature levels.
    Bootstrap {
        /// The cluster's id.
        cluster_id: String,
        /// Finalized feature levels.
        features: BTreeMap<String, i16>,
        /// Drawn by the proposer: see [`crate::Image::formation_id`].
        #[serde(default)]
        formation_id: Uuid,
    },
    /// Register a broker, or supersede its earlier incarnation (C-8).
    RegisterBroker(Registration),
    /// A broker's stream broke or fell silent, or it asked to be fenced.
    FenceBroker {
        /// The broker.
        broker_id: BrokerId,
        /// Its registration; an older or newer one makes this a no-op.
        broker_epoch: BrokerEpoch,
        /// Brokers with a live stream.
        live: BTreeSet<BrokerId>,
    },
    /// A registered broker has caught up with metadata and is ready to serve.
    UnfenceBroker {
        /// The broker.
        broker_id: BrokerId,
        /// Its registration.
        broker_epoch: BrokerEpoch,
        /// Brokers with a live stream.
        live: BTreeSet<BrokerId>,
    },
    /// A broker wants to stop: move its leaderships, take it out of every ISR it can leave.
    BeginControlledShutdown {
        /// The broker.
        broker_id: BrokerId,
        /// Its registration.
        broker_epoch: BrokerEpoch,
        /// Brokers with a live stream.
        live: BTreeSet<BrokerId>,
    },
    /// Log directories of a broker failed: it loses every leadership and leaves ISR and ELR, until
    /// it registers anew with all of them healthy (P-25).
    FailDirectories {
        /// The broker.
        broker_id: BrokerId,
        /// Its registration; of another one this is a no-op.
        broker_epoch: BrokerEpoch,
        /// The directories.
        directories: Vec<Uuid>,
        /// Brokers with a live stream.
        live: BTreeSet<BrokerId>,
    },
    /// A broker's disk is full, or has room again: who has room leads (P-23).
    ReportSpace {
        /// The broker.
        broker_id: BrokerId,
        /// Its registration; of another one this is a no-op.
        broker_epoch: BrokerEpoch,
        /// Whether it has no room, or its disk has stalled.
        no_space: bool,
        /// Brokers with a live stream.
        live: BTreeSet<BrokerId>,
    },
    /// How long a broker's logs are, of partitions in mode `page` that nobody can lead and of
    /// which it is among the last known members.
    ReportLogs {
        /// The broker.
        broker_id: BrokerId,
        /// Its registration.
        broker_epoch: BrokerEpoch,
        /// The logs; one that is not asked for is passed over.
        logs: Vec<LogReport>,
        /// Brokers with a live stream.
        live: BTreeSet<BrokerId>,
    },
    /// Replicas that a running broker found damaged: others lead, and it makes them anew (P-28).
    ReportDamage {
        /// The broker.
        broker_id: BrokerId,
        /// Its registration.
        broker_epoch: BrokerEpoch,
        /// The partitions.
        partitions: Vec<PartitionId>,
        /// Brokers with a live stream.
        live: BTreeSet<BrokerId>,
    },
    /// A follower holds committed records that its cleanly elected leader lacks.
    ReportStaleLeaders {
        /// The follower.
        broker_id: BrokerId,
        /// Its registration.
        broker_epoch: BrokerEpoch,
        /// The partitions, each with the epoch of the leader that lacks the records.
        partitions: Vec<(PartitionId, LeaderEpoch)>,
        /// Brokers with a live stream.
        live: BTreeSet<BrokerId>,
    },
    /// Forget a broker that is fenced.
    UnregisterBroker {
        /// The broker.
        broker_id: BrokerId,
    },
    /// Create topics; each succeeds or fails alone.
    CreateTopics {
        /// The topics.
        topics: Vec<CreateTopic>,
        /// Check only.
        validate_only: bool,
        /// Brokers with a live stream.
        live: BTreeSet<BrokerId>,
    },
    /// Delete topics; each succeeds or fails alone.
    DeleteTopics {
        /// The topics.
        topics: Vec<DeleteTopic>,
    },
    /// Add partitions to topics; each succeeds or fails alone.
    CreatePartitions {
        /// The topics.
        topics: Vec<CreatePartitions>,
        /// Check only.
        validate_only: bool,
        /// Brokers with a live stream.
        live: BTreeSet<BrokerId>,
    },
    /// Create a topic or add partitions, with stray directories as their initial logs. The outcome
    /// is that of [`Command::CreateTopics`] or [`Command::CreatePartitions`].
    ImportStrays {
        /// What to create.
        target: ImportTarget,
        /// The stray of each new partition; the others start empty.
        sources: BTreeMap<PartitionIndex, StraySource>,
        /// Brokers with a live stream.
        live: BTreeSet<BrokerId>,
    },
    /// Change dynamic configs; nothing of one resource is applied if one of its keys fails.
    AlterConfigs {
        /// The changes. Values have been checked against the table of configs by the gateway.
        alterations: Vec<ConfigAlteration>,
        /// Check only.
        validate_only: bool,
    },
    /// ISR changes proposed by the leader of the partitions (KIP-497).
    AlterPartition {
        /// The leader that proposes.
        broker_id: BrokerId,
        /// Its registration.
        broker_epoch: BrokerEpoch,
        /// The changes; each succeeds or fails alone.
        partitions: Vec<AlterPartition>,
        /// Brokers with a live stream.
        live: BTreeSet<BrokerId>,
    },
    /// Elect preferred leaders, or leaders of partitions that have none.
    ElectLeaders {
        /// What to elect.
        request: ElectLeaders,
        /// Brokers with a live stream.
        live: BTreeSet<BrokerId>,
    },
    /// Move partitions to other brokers, or cancel moves (KIP-455); each succeeds or fails alone.
    AlterPartitionReassignments {
        /// The moves.
        reassignments: Vec<Reassignment>,
        /// Whether a partition may get more or fewer replicas than it has.
        allow_replication_factor_change: bool,
        /// Brokers with a live stream.
        live: BTreeSet<BrokerId>,
    },
    /// A starting broker's logs use producer ids or leader epochs that the controllers have not handed
    /// out, because they were restored from a backup: continue above them (C-6, C-11).
    AdvanceCounters {
        /// The highest producer id in use.
        producer_id: Option<ProducerId>,
        /// The last leader epoch of each log that is ahead of its partition's.
        leader_epochs: Vec<(PartitionId, LeaderEpoch)>,
    },
    /// Hand out a block of 1000 producer ids (C-11).
    AllocateProducerIds {
        /// Who asks.
        broker_id: BrokerId,
        /// Its registration.
        broker_epoch: BrokerEpoch,
    },
}

/// A broker's registration request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// `node.id`.
    pub broker_id: BrokerId,
    /// Must be the cluster's, where the broker already knows one.
    pub cluster_id: Option<String>,
    /// The formation of controllers that assigned what its log directories hold, if any did.
    #[serde(default)]
    pub formation_id: Option<Uuid>,
    /// Drawn anew at each start of the process.
    pub incarnation: Uuid,
    /// What it takes the place of: a late one, of a life that is over, replaces nothing (C-8).
    #[serde(default)]
    pub replaces: Option<BrokerEpoch>,
    /// Ids of its log directories.
    pub directory_ids: Vec<Uuid>,
    /// Advertised Kafka listeners.
    pub endpoints: Vec<Endpoint>,
    /// `host:port` of its replication service.
    pub replication_address: String,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// All that counted may have been lost since its last life: a directory that is new.
    pub unclean: bool,
    /// Replicas that lack something that had been durable, or whose log cannot be opened.
    #[serde(default)]
    pub damaged: BTreeSet<PartitionId>,
    /// Set where the machine may have lost power since the broker's last life: what topics in mode
    /// `page` had not flushed may be gone, those in mode `ack` have lost nothing. Carries the mode
    /// of a topic whose configs name none.
    #[serde(default)]
    pub power_cut: Option<FlushMode>,
    /// The mode of a topic whose configs name none.
    #[serde(default)]
    pub default_flush_mode: FlushMode,
    /// The last registration that its log directory recorded.
    #[serde(default)]
    pub directory_epoch: DirectoryEpoch,
    /// Those of its log directories that have failed in this life of the process.
    #[serde(default)]
    pub offline_directories: Vec<Uuid>,
    /// Brokers with a live stream.
    pub live: BTreeSet<BrokerId>,
}

/// A topic to create.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTopic {
    /// Its name.
    pub name: String,
    /// A fresh id, drawn by the proposer.
    pub topic_id: TopicId,
    /// Number of partitions; `None` with `assignments`. Broker defaults are already filled in.
    pub partitions: Option<i32>,
    /// Replication factor; `None` means min(3, registered brokers), decided when applied.
    pub replication_factor: Option<i16>,
    /// Manual placement, by partition; empty for ours.
    pub assignments: BTreeMap<i32, Vec<BrokerId>>,
    /// Topic configs, checked by the gateway.
    pub configs: BTreeMap<String, String>,
    /// Varies the placement's starting point.
    pub seed: u64,
}

/// A topic by name or by id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicRef {
    /// By name.
    Name(String),
    /// By id.
    Id(TopicId),
}

/// A topic to delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTopic {
    /// Which.
    pub topic: TopicRef,
}

/// Partitions to add.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatePartitions {
    /// The topic.
    pub name: String,
    /// The new total.
    pub count: i32,
    /// Placement of the new partitions in order; empty for ours.
    pub assignments: Vec<Vec<BrokerId>>,
    /// Varies the placement's starting point.
    pub seed: u64,
}

/// One change of one key (KIP-339).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlterConfigOp {
    /// Set the value.
    Set(String),
    /// Remove the key.
    Delete,
    /// Add to a list: the value the key has when it has no dynamic one, and the elements to add.
    Append {
        /// The list's value where no dynamic one is set.
        base: String,
        /// Elements, comma separated.
        value: String,
    },
    /// Remove from a list.
    Subtract {
        /// The list's value where no dynamic one is set.
        base: String,
        /// Elements, comma separated.
        value: String,
    },
}

/// Changes of one resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigAlteration {
    /// The resource.
    pub resource: ConfigResource,
    /// The changes, in order.
    pub ops: Vec<(String, AlterConfigOp)>,
}

/// One proposed ISR.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterPartition {
    /// The partition.
    pub id: PartitionId,
    /// The proposer's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch on which the change builds: compare and set.
    pub partition_epoch: PartitionEpoch,
    /// The new ISR with the registration under which each member was seen (KIP-903).
    pub isr: Vec<(BrokerId, Option<BrokerEpoch>)>,
    /// The unclean leader's log is recovered.
    pub recovered: bool,
}

/// How far a broker's log of one partition reaches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogReport {
    /// The partition.
    pub id: PartitionId,
    /// The leader epoch of its last record; `None` for an empty log.
    pub last_epoch: Option<LeaderEpoch>,
    /// The offset that its next record would get.
    pub log_end_offset: Offset,
}

/// What kind of leader to elect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ElectionKind {
    /// The first replica of the assignment, if in the ISR.
    Preferred,
    /// Any live replica, for a partition without a leader.
    Unclean,
}

/// An election request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectLeaders {
    /// Which kind.
    pub kind: ElectionKind,
    /// The partitions by topic name; `None` for all.
    pub partitions: Option<Vec<(String, PartitionIndex)>>,
}

/// Where one partition is to go.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reassignment {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionIndex,
    /// Its replicas when the move is over; `None` to cancel the one under way.
    pub replicas: Option<Vec<BrokerId>>,
}

/// A topic as it was created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedTopic {
    /// Its id.
    pub topic_id: TopicId,
    /// Number of partitions.
    pub partitions: i32,
    /// Replication factor of the first partition.
    pub replication_factor: i16,
}

/// What applying a command answered.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    /// Done, nothing to say.
    Done,
    /// The whole command was refused.
    Refused(CommandError),
    /// The broker is registered under this epoch.
    Registered {
        /// The new epoch.
        broker_epoch: BrokerEpoch,
    },
    /// The broker still leads this many partitions that cannot be moved.
    ShutdownPending {
        /// Remaining leaderships.
        leaderships: usize,
    },
    /// One answer per topic, in the order of the request.
    CreatedTopics(Vec<Result<CreatedTopic, CommandError>>),
    /// One answer per topic: name and id of what was deleted.
    DeletedTopics(Vec<Result<(String, TopicId), CommandError>>),
    /// One answer per topic.
    CreatedPartitions(Vec<Result<(), CommandError>>),
    /// One answer per resource.
    AlteredConfigs(Vec<Result<(), CommandError>>),
    /// One answer per partition: its record now.
    AlteredPartitions(Vec<(PartitionId, Result<PartitionRecord, AlterPartitionError>)>),
    /// One answer per partition.
    Elections(Vec<(String, PartitionIndex, Result<(), CommandError>)>),
    /// One answer per move.
    Reassigned(Vec<Result<(), CommandError>>),
    /// The broker may use `first..first + count`.
    ProducerIds {
        /// First id.
        first: ProducerId,
        /// How many.
        count: i32,
    },
}

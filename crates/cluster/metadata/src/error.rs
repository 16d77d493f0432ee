//! The errors with which the controller rejects commands or their items.

use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, Level, PartitionEpoch, UnsupportedLevel};
use serde::{Deserialize, Serialize};

/// The reason why an ISR change was rejected (KIP-497, KIP-903).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(deny_unknown_fields)]
pub enum AlterPartitionError {
    #[error("unknown partition")]
    UnknownPartition,
    #[error("leader epoch is now {current}")]
    FencedLeaderEpoch { current: LeaderEpoch },
    /// The proposal builds on an old partition epoch.
    #[error("partition epoch is now {current}")]
    InvalidUpdateVersion { current: PartitionEpoch },
    /// The proposer knows a newer epoch than this controller.
    #[error("this controller is behind")]
    ControllerBehind,
    #[error("invalid isr: {0}")]
    Invalid(String),
    /// A proposed ISR member is fenced, is shutting down, or has a different broker epoch.
    #[error("broker {0} may not join the isr")]
    IneligibleReplica(BrokerId),
}

/// Why a command, or one of its items, was rejected. The rejected command or item has had no
/// effect, except with `OutcomeUnknown`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(deny_unknown_fields)]
pub enum CommandError {
    #[error("the broker epoch is stale")]
    StaleBrokerEpoch,
    #[error("the user has no credential for this mechanism")]
    UnknownCredential,
    #[error("broker {0} is not registered")]
    BrokerNotRegistered(BrokerId),
    /// A process with other log directories or another address is registered under this broker id
    /// and has not been fenced yet (guarantee `unique-node-identity`).
    #[error("broker {0} is registered by another process that has not been fenced yet")]
    DuplicateBroker(BrokerId),
    /// The process that is registered under this broker id is sending heartbeats (guarantee
    /// `unique-node-identity`).
    #[error(
        "broker {broker_id} is already running at {address}: stop that process first, or give this \
         node its own node.id and an empty log directory"
    )]
    BrokerIsRunning {
        broker_id: BrokerId,
        /// The running broker's epoch.
        broker_epoch: BrokerEpoch,
        /// The running broker's inter-broker address.
        address: String,
    },
    /// The registration does not name the current broker epoch as the one it replaces. A live
    /// sender retries with that epoch (guarantee `unique-node-identity`).
    #[error("the present registration is {present}")]
    RegisteredSince { present: BrokerEpoch },
    #[error(
        "the cluster id is {expected:?}, but this node's cluster.id or data directory names another"
    )]
    InconsistentClusterId {
        /// The controller's cluster id.
        expected: String,
    },
    /// The quorum lost all its metadata and was formed again after this broker joined (guarantee
    /// `unique-node-identity`).
    #[error(
        "the controller quorum was recreated and has no metadata for the partitions in this broker's log \
         directory, which is left unchanged: restore the metadata directory of a controller, or \
         move the log directory away and start with an empty one"
    )]
    ForgottenByControllers,
    /// The broker has registered with a quorum created by `ottla quorum recover`, and this
    /// controller's metadata does not descend from that recovery (guarantee
    /// `safe-quorum-recovery`).
    #[error(
        "this broker has joined a quorum made by `ottla quorum recover`, and these controllers have \
         metadata from before that recovery or from another one: stop them and start the recovered \
         controller, or, to stay with these, start this broker with an empty log directory"
    )]
    OtherRecovery,
    #[error(transparent)]
    UnsupportedLevel(UnsupportedLevel),
    #[error("this needs ottla.version {0}: upgrade every node, then run `ottla cluster upgrade`")]
    LevelNotFinalized(Level),
    #[error("{0}")]
    InvalidUpdateVersion(String),
    #[error("node {0} is already a voter")]
    DuplicateVoter(BrokerId),
    /// The node to remove is not a voter, has another directory id, or is the only voter.
    #[error("{0}")]
    VoterNotFound(String),
    /// The controller to add does not respond.
    #[error("{0}")]
    VoterUnreachable(String),
    #[error("topic {0:?} already exists")]
    TopicAlreadyExists(String),
    /// The topic name is invalid, or collides with another in metric names.
    #[error("{0}")]
    InvalidTopic(String),
    #[error("{0}")]
    InvalidPartitions(String),
    #[error("{0}")]
    InvalidReplicationFactor(String),
    #[error("{0}")]
    InvalidReplicaAssignment(String),
    #[error("{0}")]
    InvalidConfig(String),
    #[error("{0}")]
    InvalidRequest(String),
    #[error("{0}")]
    PolicyViolation(String),
    #[error("unknown topic or partition")]
    UnknownTopicOrPartition,
    #[error("unknown topic id")]
    UnknownTopicId,
    /// The partition already has a leader that satisfies the election request.
    #[error("the election is not needed")]
    ElectionNotNeeded,
    /// The preferred replica is not alive and in sync.
    #[error("the preferred leader is not available")]
    PreferredLeaderNotAvailable,
    #[error("no reassignment is in progress")]
    NoReassignmentInProgress,
    /// No live replica may lead.
    #[error("no eligible leader is available")]
    EligibleLeadersNotAvailable,
    /// An earlier attempt of a retried command may have been applied. Only a broker's retry logic
    /// produces this error, never the controller.
    #[error("the request may or may not have been applied")]
    OutcomeUnknown,
    #[error("controller {0} is not registered")]
    ControllerNotRegistered(BrokerId),
}

//! Maps domain errors to Kafka error codes.
//!
//! The matches are exhaustive, so a new error variant does not compile until it has a code. A write
//! that may still succeed must never get a code that means definite failure (guarantee
//! `rejected-means-not-written`).
//!
//! Handlers need not know which codes an API version lacks, because every response passes through
//! [`for_api`].

use ottla_access::{AclError, QuotaError, ResourceType};
use ottla_broker::{
    ControllerError, DeleteRecordsError, DescribeProducersError, FetchError, LeaderHint,
    ListOffsetsError, MoveError, NotServed, ProduceError, StrayError,
};
use ottla_config::{AlterBrokerError, ConfigError, SubscriptionError};
use ottla_coordinator_runtime::{
    groups::{GroupError, streams::TopologyError},
    share::ShareError,
    transactions::TxnError,
};
use ottla_metadata::{CommandError, Image};
use ottla_monitor::ErrorKind;
use ottla_records::InvalidBatch;
use ottla_remote::RemoteError;
use ottla_types::{PartitionId, TopicNameError};
use ottla_wire::{Api, ErrorCode};

use crate::{
    fetch_session::SessionError, schema_source::RegistryUnavailable, telemetry::TelemetryError,
    translate::dead_letters::DeadLetterTopicError,
};

/// Replaces a code that the clients of this API version do not know, or would mishandle.
#[rustfmt::skip]
pub fn for_api(api: Api, version: i16, code: ErrorCode) -> ErrorCode {
    use {Api::*, ErrorCode::*};
    match (api, version, code) {
        (Fetch, ..=5, KafkaStorageError) => NotLeaderOrFollower,
        (ListOffsets, ..=4, OffsetNotAvailable) => LeaderNotAvailable,
        (Metadata, ..=5, ListenerNotFound) => LeaderNotAvailable,
        (OffsetCommit, ..=8, GroupIdNotFound) => IllegalGeneration,
        // Consumers treat most OffsetFetch and SyncGroup errors as fatal. The replacement codes
        // make them retry or rejoin.
        (OffsetFetch, _, CoordinatorNotAvailable) => NotCoordinator,
        (SyncGroup, _, CoordinatorLoadInProgress) => RebalanceInProgress,
        (DeleteTopics, ..=2, TopicDeletionDisabled) => InvalidRequest,
        (Produce | TxnOffsetCommit, _, ProducerFenced) => InvalidProducerEpoch,
        (InitProducerId, ..=3, ProducerFenced) => InvalidProducerEpoch,
        (AddPartitionsToTxn | AddOffsetsToTxn | EndTxn, ..=1, ProducerFenced) => InvalidProducerEpoch,
        (Produce, ..=10, TransactionAbortable) => InvalidTxnState,
        (TxnOffsetCommit, ..=3, TransactionAbortable) => InvalidTxnState,
        (TxnOffsetCommit, ..=5, GroupIdNotFound | StaleMemberEpoch) => IllegalGeneration,
        (TxnOffsetCommit, ..=1, CoordinatorLoadInProgress) => CoordinatorNotAvailable,
        _ => code,
    }
}

/// Returns the Kafka error code for a failed produce.
pub fn produce(error: &ProduceError) -> ErrorCode {
    match error {
        ProduceError::NotServed(error) => not_served(*error),
        // As in Kafka, NOT_LEADER_OR_FOLLOWER triggers a metadata refresh and leaves the write's
        // outcome unknown.
        ProduceError::OutcomeUnknown | ProduceError::ShuttingDown => ErrorCode::NotLeaderOrFollower,
        ProduceError::DeletedAfterAppend => ErrorCode::UnknownTopicOrPartition,
        // Nothing was written. NOT_ENOUGH_REPLICAS makes the client retry without a metadata
        // refresh.
        ProduceError::NotEnoughReplicas { .. }
        | ProduceError::Throttled
        | ProduceError::EarlierBatchRejected => ErrorCode::NotEnoughReplicas,
        ProduceError::NotEnoughReplicasAfterAppend => ErrorCode::NotEnoughReplicasAfterAppend,
        ProduceError::TimedOut => ErrorCode::RequestTimedOut,
        ProduceError::OutOfOrderSequence => ErrorCode::OutOfOrderSequenceNumber,
        ProduceError::ProducerForgotten => ErrorCode::UnknownProducerId,
        ProduceError::InvalidProducerEpoch => ErrorCode::InvalidProducerEpoch,
        ProduceError::CoordinatorFenced => ErrorCode::TransactionCoordinatorFenced,
        ProduceError::InvalidTxnState => ErrorCode::InvalidTxnState,
        ProduceError::NoSpace | ProduceError::Storage => ErrorCode::KafkaStorageError,
        ProduceError::ReadOnly => ErrorCode::PolicyViolation,
        ProduceError::UnexpectedOffset => ErrorCode::OffsetOutOfRange,
        ProduceError::BatchTooLargeForSegment => ErrorCode::RecordListTooLarge,
        ProduceError::Corrupt => ErrorCode::CorruptMessage,
    }
}

/// Like [`produce`], but returns NOT_LEADER_OR_FOLLOWER for a partition that exists in the metadata
/// and has no replica on this broker.
pub fn produce_in(image: &Image, id: PartitionId, error: &ProduceError) -> ErrorCode {
    match error {
        ProduceError::NotServed(NotServed::UnknownPartition) if image.partition(id).is_some() => {
            ErrorCode::NotLeaderOrFollower
        }
        error => produce(error),
    }
}

pub fn produce_hint(error: &ProduceError) -> LeaderHint {
    let ProduceError::NotServed(error) = error else {
        return None;
    };
    error.leader()
}

fn not_served(error: NotServed) -> ErrorCode {
    match error {
        NotServed::NotLeader(_) => ErrorCode::NotLeaderOrFollower,
        NotServed::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
        NotServed::FencedLeaderEpoch(_) => ErrorCode::FencedLeaderEpoch,
        NotServed::UnknownLeaderEpoch => ErrorCode::UnknownLeaderEpoch,
    }
}

/// Returns the Kafka error code for a batch that failed validation.
pub fn invalid_batch(error: &InvalidBatch) -> ErrorCode {
    match error {
        InvalidBatch::Corrupt(_) => ErrorCode::CorruptMessage,
        InvalidBatch::UnsupportedCompression => ErrorCode::UnsupportedCompressionType,
        InvalidBatch::TooLarge { .. } => ErrorCode::MessageTooLarge,
        // The request's decompression budget ran out. Nothing was written, so the client can retry.
        InvalidBatch::BudgetExceeded => ErrorCode::NotEnoughReplicas,
        InvalidBatch::Undecodable(_)
        | InvalidBatch::Invalid(_)
        | InvalidBatch::InvalidRecords { .. } => ErrorCode::InvalidRecord,
        InvalidBatch::InvalidTimestamp { .. } => ErrorCode::InvalidTimestamp,
    }
}

/// Returns the Kafka error code for a failed fetch.
pub fn fetch(error: &FetchError) -> ErrorCode {
    match error {
        FetchError::NotServed(error) => not_served(*error),
        FetchError::ShuttingDown => ErrorCode::NotLeaderOrFollower,
        FetchError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        FetchError::Storage => ErrorCode::KafkaStorageError,
        FetchError::Lost => ErrorCode::CorruptMessage,
    }
}

pub fn fetch_hint(error: &FetchError) -> LeaderHint {
    let FetchError::NotServed(error) = error else {
        return None;
    };
    error.leader()
}

/// Returns the Kafka error code for a failed offset lookup.
pub fn list_offsets(error: &ListOffsetsError) -> ErrorCode {
    match error {
        ListOffsetsError::NotServed(error) => not_served(*error),
        ListOffsetsError::OffsetNotAvailable => ErrorCode::OffsetNotAvailable,
        ListOffsetsError::Storage => ErrorCode::KafkaStorageError,
    }
}

/// Returns the Kafka error code for a failed DeleteRecords partition.
pub fn delete_records(error: &DeleteRecordsError) -> ErrorCode {
    match error {
        DeleteRecordsError::NotServed(error) => not_served(*error),
        DeleteRecordsError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        DeleteRecordsError::ReadOnly => ErrorCode::PolicyViolation,
        DeleteRecordsError::TimedOut => ErrorCode::RequestTimedOut,
        DeleteRecordsError::Storage => ErrorCode::KafkaStorageError,
    }
}

/// Returns the Kafka error code for a failed DescribeProducers partition.
pub fn describe_producers(error: &DescribeProducersError) -> ErrorCode {
    match error {
        DescribeProducersError::NotServed(error) => not_served(*error),
        DescribeProducersError::Storage => ErrorCode::KafkaStorageError,
    }
}

/// Returns the Kafka error code for a failed operation on stray partitions.
pub fn stray(error: &StrayError) -> ErrorCode {
    match error {
        StrayError::Storage(_) => ErrorCode::KafkaStorageError,
        StrayError::Importing(_) => ErrorCode::InvalidRequest,
        StrayError::ShuttingDown => ErrorCode::BrokerNotAvailable,
    }
}

/// Returns the Kafka error code for a rejected AlterReplicaLogDirs partition.
pub fn move_replica(error: MoveError) -> ErrorCode {
    match error {
        MoveError::UnknownDirectory => ErrorCode::LogDirNotFound,
        MoveError::Storage => ErrorCode::KafkaStorageError,
        MoveError::Cordoned => ErrorCode::InvalidReplicaAssignment,
        MoveError::NoReplica => ErrorCode::ReplicaNotAvailable,
        MoveError::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
    }
}

/// Returns the Kafka error code for a failed call to the controller.
pub fn controller(error: &ControllerError) -> ErrorCode {
    match error {
        // Every node forwards to the active controller, so NOT_CONTROLLER would not help.
        ControllerError::Unavailable(_) | ControllerError::TimedOut => ErrorCode::RequestTimedOut,
        ControllerError::NotPermitted => ErrorCode::ClusterAuthorizationFailed,
        ControllerError::TooLarge => ErrorCode::PolicyViolation,
    }
}

/// Returns the Kafka error code for denied access to a type of resource.
pub fn denied(kind: ResourceType) -> ErrorCode {
    match kind {
        ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
        ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
        ResourceType::Cluster => ErrorCode::ClusterAuthorizationFailed,
        ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        ResourceType::DelegationToken | ResourceType::User => {
            ErrorCode::DelegationTokenAuthorizationFailed
        }
    }
}

/// Returns the Kafka error code for a fetch session error.
pub fn session(error: SessionError) -> ErrorCode {
    match error {
        SessionError::NotFound => ErrorCode::FetchSessionIdNotFound,
        SessionError::InvalidEpoch => ErrorCode::InvalidFetchSessionEpoch,
        SessionError::TopicIds => ErrorCode::FetchSessionTopicIdError,
    }
}

/// Returns the Kafka error code for a command that the controller rejected.
pub fn command(error: &CommandError) -> ErrorCode {
    match error {
        CommandError::StaleBrokerEpoch => ErrorCode::StaleBrokerEpoch,
        CommandError::BrokerNotRegistered(_) => ErrorCode::BrokerIdNotRegistered,
        CommandError::DuplicateBroker(_)
        | CommandError::BrokerIsRunning { .. }
        | CommandError::RegisteredSince { .. } => ErrorCode::DuplicateBrokerRegistration,
        CommandError::InconsistentClusterId { .. }
        | CommandError::ForgottenByControllers
        | CommandError::OtherRecovery => ErrorCode::InconsistentClusterId,
        CommandError::ControllerNotRegistered(_) => ErrorCode::ControllerIdNotRegistered,
        CommandError::DuplicateVoter(_) => ErrorCode::DuplicateVoter,
        CommandError::VoterNotFound(_) => ErrorCode::VoterNotFound,
        CommandError::VoterUnreachable(_) => ErrorCode::RequestTimedOut,
        CommandError::UnknownCredential => ErrorCode::ResourceNotFound,
        CommandError::TopicAlreadyExists(_) => ErrorCode::TopicAlreadyExists,
        CommandError::InvalidTopic(_) => ErrorCode::InvalidTopicException,
        CommandError::InvalidPartitions(_) => ErrorCode::InvalidPartitions,
        CommandError::InvalidReplicationFactor(_) => ErrorCode::InvalidReplicationFactor,
        CommandError::InvalidReplicaAssignment(_) => ErrorCode::InvalidReplicaAssignment,
        CommandError::InvalidConfig(_) => ErrorCode::InvalidConfig,
        CommandError::InvalidRequest(_) => ErrorCode::InvalidRequest,
        CommandError::PolicyViolation(_) => ErrorCode::PolicyViolation,
        CommandError::UnknownTopicOrPartition => ErrorCode::UnknownTopicOrPartition,
        CommandError::UnknownTopicId => ErrorCode::UnknownTopicId,
        CommandError::UnsupportedLevel(_) | CommandError::LevelNotFinalized(_) => {
            ErrorCode::UnsupportedVersion
        }
        CommandError::InvalidUpdateVersion(_) => ErrorCode::InvalidUpdateVersion,
        CommandError::OutcomeUnknown => ErrorCode::RequestTimedOut,
        CommandError::ElectionNotNeeded => ErrorCode::ElectionNotNeeded,
        CommandError::NoReassignmentInProgress => ErrorCode::NoReassignmentInProgress,
        CommandError::PreferredLeaderNotAvailable => ErrorCode::PreferredLeaderNotAvailable,
        CommandError::EligibleLeadersNotAvailable => ErrorCode::EligibleLeadersNotAvailable,
    }
}

/// Returns the Kafka error code for a failed restore of a topic.
pub fn remote(error: &RemoteError) -> ErrorCode {
    match error {
        RemoteError::Command(error) => command(error),
        RemoteError::Refused(_) | RemoteError::Member { .. } => ErrorCode::InvalidRequest,
        RemoteError::Interrupted(_)
        | RemoteError::Controller(_)
        | RemoteError::Change(_)
        | RemoteError::Stopping => ErrorCode::RequestTimedOut,
        RemoteError::Bucket(_) | RemoteError::Local(_) => ErrorCode::KafkaStorageError,
    }
}

/// Returns the Kafka error code for an illegal topic name.
pub fn topic_name(_: TopicNameError) -> ErrorCode {
    ErrorCode::InvalidTopicException
}

/// Returns the Kafka error code for a malformed ACL.
pub fn acl(_: AclError) -> ErrorCode {
    ErrorCode::InvalidRequest
}

/// Returns the Kafka error code for an invalid client quota.
pub fn quota(_: QuotaError) -> ErrorCode {
    ErrorCode::InvalidRequest
}

/// Returns the Kafka error code for a rejected topic or group config.
pub fn config(_: &ConfigError) -> ErrorCode {
    ErrorCode::InvalidConfig
}

/// Returns the Kafka error code for a group config that names an unusable dead-letter topic.
pub fn dead_letter_topic(_: &DeadLetterTopicError) -> ErrorCode {
    ErrorCode::InvalidConfig
}

/// Returns the Kafka error code for an invalid topology of a streams group.
pub fn topology(_: TopologyError) -> ErrorCode {
    ErrorCode::StreamsInvalidTopology
}

/// Returns the Produce error code for a batch that cannot be validated against its schemas now.
pub fn registry(_: &RegistryUnavailable) -> ErrorCode {
    // Producers retry this code, and know that nothing was written.
    ErrorCode::NotEnoughReplicas
}

/// Returns the Kafka error code for a rejected dynamic broker config.
pub fn alter_broker(error: &AlterBrokerError) -> ErrorCode {
    match error {
        AlterBrokerError::InvalidRequest(_) => ErrorCode::InvalidRequest,
        AlterBrokerError::InvalidConfig(_) => ErrorCode::InvalidConfig,
    }
}

/// Returns the Kafka error code for a rejected config of a client metrics subscription.
pub fn alter_subscription(error: &SubscriptionError) -> ErrorCode {
    match error {
        SubscriptionError::InvalidRequest(_) => ErrorCode::InvalidRequest,
        SubscriptionError::InvalidConfig(_) => ErrorCode::InvalidConfig,
    }
}

/// Returns the Kafka error code for a rejected telemetry request (KIP-714).
pub fn telemetry(error: TelemetryError) -> ErrorCode {
    match error {
        TelemetryError::TooEarly => ErrorCode::ThrottlingQuotaExceeded,
        TelemetryError::InvalidInstance => ErrorCode::InvalidRequest,
        TelemetryError::UnknownSubscription => ErrorCode::UnknownSubscriptionId,
        TelemetryError::UnsupportedCompression => ErrorCode::UnsupportedCompressionType,
        TelemetryError::TooLarge => ErrorCode::TelemetryTooLarge,
        TelemetryError::Malformed => ErrorCode::InvalidRecord,
    }
}

/// Returns the Kafka error code for a failed ShareFetch or ShareAcknowledge.
pub fn share(error: ShareError) -> ErrorCode {
    match error {
        ShareError::InvalidRequest(_) => ErrorCode::InvalidRequest,
        ShareError::InvalidRecordState(_) => ErrorCode::InvalidRecordState,
        ShareError::SessionNotFound => ErrorCode::ShareSessionNotFound,
        ShareError::InvalidSessionEpoch => ErrorCode::InvalidShareSessionEpoch,
        ShareError::SessionLimitReached => ErrorCode::ShareSessionLimitReached,
        ShareError::Fenced => ErrorCode::NotLeaderOrFollower,
        ShareError::TimedOut => ErrorCode::RequestTimedOut,
    }
}

/// Returns the Kafka error code for a group coordinator error.
pub fn group(error: &GroupError) -> ErrorCode {
    match error {
        GroupError::CoordinatorNotAvailable => ErrorCode::CoordinatorNotAvailable,
        GroupError::CoordinatorLoadInProgress => ErrorCode::CoordinatorLoadInProgress,
        GroupError::NotCoordinator => ErrorCode::NotCoordinator,
        GroupError::InvalidGroupId => ErrorCode::InvalidGroupId,
        GroupError::UnknownMemberId => ErrorCode::UnknownMemberId,
        GroupError::IllegalGeneration => ErrorCode::IllegalGeneration,
        GroupError::RebalanceInProgress => ErrorCode::RebalanceInProgress,
        GroupError::FencedInstanceId => ErrorCode::FencedInstanceId,
        GroupError::InconsistentGroupProtocol => ErrorCode::InconsistentGroupProtocol,
        GroupError::InvalidSessionTimeout => ErrorCode::InvalidSessionTimeout,
        GroupError::GroupMaxSizeReached => ErrorCode::GroupMaxSizeReached,
        GroupError::OverLimit(_) => ErrorCode::PolicyViolation,
        GroupError::MemberIdRequired { .. } => ErrorCode::MemberIdRequired,
        GroupError::GroupIdNotFound | GroupError::NotUpgradable => ErrorCode::GroupIdNotFound,
        GroupError::FencedMemberEpoch => ErrorCode::FencedMemberEpoch,
        GroupError::StaleMemberEpoch => ErrorCode::StaleMemberEpoch,
        GroupError::UnreleasedInstanceId => ErrorCode::UnreleasedInstanceId,
        GroupError::UnsupportedVersion => ErrorCode::UnsupportedVersion,
        GroupError::StalePattern(_) => ErrorCode::CoordinatorLoadInProgress,
        GroupError::InvalidRequest(_) => ErrorCode::InvalidRequest,
        GroupError::DescriptionTooLarge => ErrorCode::StreamsTopologyDescriptionUpdateFailed,
        GroupError::NonEmptyGroup => ErrorCode::NonEmptyGroup,
        GroupError::GroupSubscribedToTopic => ErrorCode::GroupSubscribedToTopic,
        GroupError::OffsetMetadataTooLarge => ErrorCode::OffsetMetadataTooLarge,
        GroupError::UnknownTopicOrPartition => ErrorCode::UnknownTopicOrPartition,
        GroupError::RecordTooLarge => ErrorCode::UnknownServerError,
        GroupError::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        GroupError::TransactionEnded => ErrorCode::InvalidTxnState,
    }
}

/// Returns the Kafka error code for a transaction coordinator error.
pub fn transaction(error: TxnError) -> ErrorCode {
    match error {
        TxnError::Coordinator(error) => group(&error.into()),
        TxnError::Concurrent => ErrorCode::ConcurrentTransactions,
        // The coordinator's metadata lags. Clients retry this code in every transaction API.
        TxnError::UnknownPartition => ErrorCode::CoordinatorLoadInProgress,
        TxnError::InvalidTransactionalId => ErrorCode::InvalidRequest,
        TxnError::InvalidTimeout => ErrorCode::InvalidTransactionTimeout,
        TxnError::InvalidProducerIdMapping => ErrorCode::InvalidProducerIdMapping,
        TxnError::ProducerFenced => ErrorCode::ProducerFenced,
        TxnError::InvalidState => ErrorCode::InvalidTxnState,
        TxnError::Abortable => ErrorCode::TransactionAbortable,
        TxnError::OverLimit => ErrorCode::PolicyViolation,
        TxnError::NotFound => ErrorCode::TransactionalIdNotFound,
    }
}

/// Returns the Produce error code for a batch that failed its transaction verification (KIP-890).
pub fn verification(error: TxnError, version: i16) -> ErrorCode {
    match error {
        TxnError::Concurrent if version >= 12 => ErrorCode::ConcurrentTransactions,
        // Producers do not expect coordinator errors. They retry this code on the same broker.
        error if error.is_retriable() => ErrorCode::NotEnoughReplicas,
        error => transaction(error),
    }
}

/// Returns the TxnOffsetCommit error code for a failed transaction verification.
pub fn offsets_verification(error: TxnError) -> ErrorCode {
    match error {
        // Clients retry this code without looking for another group coordinator.
        error if error.is_retriable() => ErrorCode::CoordinatorLoadInProgress,
        error => transaction(error),
    }
}

/// Returns what an error means for its client, or `None` if it is not recorded: clients meet it in
/// every rebalance, failover or version negotiation, and handle it themselves. A denial is recorded
/// where it is decided, with its operation and resource.
pub(crate) fn recorded_kind(api: Api, code: ErrorCode) -> Option<ErrorKind> {
    use ErrorCode as Code;
    let is_join = matches!(
        api,
        Api::JoinGroup
            | Api::ConsumerGroupHeartbeat
            | Api::ShareGroupHeartbeat
            | Api::StreamsGroupHeartbeat
    );
    Some(match code {
        _ if api == Api::ApiVersions => return None,
        Code::None
        | Code::NotLeaderOrFollower
        | Code::LeaderNotAvailable
        | Code::ReplicaNotAvailable
        | Code::FencedLeaderEpoch
        | Code::UnknownLeaderEpoch
        | Code::OffsetNotAvailable
        | Code::NotCoordinator
        | Code::CoordinatorNotAvailable
        | Code::CoordinatorLoadInProgress
        | Code::MemberIdRequired
        | Code::RebalanceInProgress
        | Code::StaleMemberEpoch
        | Code::ConcurrentTransactions
        | Code::FetchSessionIdNotFound
        | Code::InvalidFetchSessionEpoch
        | Code::ShareSessionNotFound
        | Code::InvalidShareSessionEpoch
        | Code::UnknownSubscriptionId
        | Code::TopicAuthorizationFailed
        | Code::GroupAuthorizationFailed
        | Code::ClusterAuthorizationFailed
        | Code::TransactionalIdAuthorizationFailed => return None,
        // Admin clients find out a group's type by trying one API after the other.
        Code::GroupIdNotFound if !is_join && api != Api::OffsetCommit => return None,
        Code::UnknownTopicOrPartition | Code::InvalidTopicException if api == Api::Metadata => {
            ErrorKind::MissingTopic
        }
        Code::InconsistentGroupProtocol
        | Code::InvalidSessionTimeout
        | Code::GroupMaxSizeReached
        | Code::UnsupportedAssignor
        | Code::InvalidRegularExpression
        | Code::GroupIdNotFound
        | Code::InvalidRequest
        | Code::UnsupportedVersion
            if is_join =>
        {
            ErrorKind::JoinRefused
        }
        Code::UnstableOffsetCommit => ErrorKind::UnstableOffsets,
        Code::InvalidRecordState => ErrorKind::LockExpired,
        Code::CorruptMessage | Code::KafkaStorageError | Code::UnknownServerError
            if matches!(api, Api::Fetch | Api::ShareFetch) =>
        {
            ErrorKind::FetchRefused
        }
        _ => ErrorKind::Other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A produce that may have been written must get a code that clients treat as an unknown
    /// outcome.
    #[test]
    fn an_unknown_outcome_is_never_reported_as_a_rejection() {
        let unknown = [
            (ProduceError::OutcomeUnknown, ErrorCode::NotLeaderOrFollower),
            (ProduceError::TimedOut, ErrorCode::RequestTimedOut),
            (ProduceError::Storage, ErrorCode::KafkaStorageError),
            (
                ProduceError::NotEnoughReplicasAfterAppend,
                ErrorCode::NotEnoughReplicasAfterAppend,
            ),
        ];
        for (error, code) in unknown {
            assert_eq!(produce(&error), code, "{error}");
        }
    }

    #[test]
    fn an_error_code_is_replaced_only_for_the_apis_and_versions_that_lack_it() {
        use {Api::*, ErrorCode::*};
        for (api, version, code, expected) in [
            (SyncGroup, 5, CoordinatorLoadInProgress, RebalanceInProgress),
            (SyncGroup, 5, NotCoordinator, NotCoordinator),
            (
                JoinGroup,
                5,
                CoordinatorLoadInProgress,
                CoordinatorLoadInProgress,
            ),
            (OffsetFetch, 9, CoordinatorNotAvailable, NotCoordinator),
            (
                OffsetFetch,
                9,
                CoordinatorLoadInProgress,
                CoordinatorLoadInProgress,
            ),
            (Metadata, 5, ListenerNotFound, LeaderNotAvailable),
            (Metadata, 6, ListenerNotFound, ListenerNotFound),
            (EndTxn, 1, ProducerFenced, InvalidProducerEpoch),
            (EndTxn, 2, ProducerFenced, ProducerFenced),
        ] {
            assert_eq!(for_api(api, version, code), expected, "{api:?} {version}");
        }
    }
}

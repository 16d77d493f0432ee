//! The only place where a domain error becomes a Kafka error code.
//!
//! No `_` arm: a new error does not compile until someone has decided what clients are told.
//! Whether the write may still happen decides which code is honest (P-6, P-7).

use ottla_broker::{
    ControllerError, DeleteRecordsError, DescribeProducersError, FetchError, LeaderHint,
    ListOffsetsError, NotServed, ProduceError,
};
use ottla_config::AlterBrokerError;
use ottla_coordinator_runtime::groups::GroupError;
use ottla_metadata::CommandError;
use ottla_records::InvalidBatch;
use ottla_wire::ErrorCode;

use crate::fetch_session::SessionError;

/// A produce that was not acknowledged.
pub(crate) fn produce(error: &ProduceError) -> ErrorCode {
    match error {
        ProduceError::NotServed(error) => not_served(*error),
        // As Kafka: the client refreshes its metadata for this code, and checkers count it "maybe".
        ProduceError::OutcomeUnknown | ProduceError::ShuttingDown => ErrorCode::NotLeaderOrFollower,
        ProduceError::DeletedAfterAppend => ErrorCode::UnknownTopicOrPartition,
        // All mean "nothing was written, come again", without a refresh of metadata.
        ProduceError::NotEnoughReplicas { .. }
        | ProduceError::Throttled
        | ProduceError::EarlierBatchRejected => ErrorCode::NotEnoughReplicas,
        ProduceError::NotEnoughReplicasAfterAppend => ErrorCode::NotEnoughReplicasAfterAppend,
        ProduceError::TimedOut => ErrorCode::RequestTimedOut,
        ProduceError::OutOfOrderSequence => ErrorCode::OutOfOrderSequenceNumber,
        ProduceError::InvalidProducerEpoch => ErrorCode::InvalidProducerEpoch,
        ProduceError::InvalidTxnState => ErrorCode::InvalidTxnState,
        ProduceError::NoSpace | ProduceError::Storage => ErrorCode::KafkaStorageError,
        ProduceError::BatchTooLargeForSegment => ErrorCode::RecordListTooLarge,
        ProduceError::Corrupt => ErrorCode::CorruptMessage,
    }
}

/// Returns the leader hint of a produce error, if it has one.
pub(crate) fn produce_hint(error: &ProduceError) -> LeaderHint {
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

/// A batch that was refused before it came near a log.
pub(crate) fn invalid_batch(error: &InvalidBatch) -> ErrorCode {
    match error {
        InvalidBatch::Corrupt(_) => ErrorCode::CorruptMessage,
        InvalidBatch::UnsupportedCompression => ErrorCode::UnsupportedCompressionType,
        InvalidBatch::TooLarge { .. } => ErrorCode::MessageTooLarge,
        // As for what was throttled: nothing was written, come again.
        InvalidBatch::BudgetExceeded => ErrorCode::NotEnoughReplicas,
        InvalidBatch::Undecodable(_)
        | InvalidBatch::Invalid(_)
        | InvalidBatch::InvalidRecords { .. } => ErrorCode::InvalidRecord,
        InvalidBatch::InvalidTimestamp { .. } => ErrorCode::InvalidTimestamp,
    }
}

/// A partition that could not be read. Up to version 5 clients do not know the storage error.
pub(crate) fn fetch(error: &FetchError, version: i16) -> ErrorCode {
    match error {
        FetchError::NotServed(error) => not_served(*error),
        FetchError::ShuttingDown => ErrorCode::NotLeaderOrFollower,
        FetchError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        FetchError::Storage if version <= 5 => ErrorCode::NotLeaderOrFollower,
        FetchError::Storage => ErrorCode::KafkaStorageError,
        FetchError::Lost => ErrorCode::CorruptMessage,
    }
}

/// Returns the leader hint of a fetch error, if it has one.
pub(crate) fn fetch_hint(error: &FetchError) -> LeaderHint {
    let FetchError::NotServed(error) = error else {
        return None;
    };
    error.leader()
}

/// Offsets that could not be listed. Up to version 4 clients do not know OFFSET_NOT_AVAILABLE.
pub(crate) fn list_offsets(error: &ListOffsetsError, version: i16) -> ErrorCode {
    match error {
        ListOffsetsError::NotServed(error) => not_served(*error),
        ListOffsetsError::OffsetNotAvailable if version < 5 => ErrorCode::LeaderNotAvailable,
        ListOffsetsError::OffsetNotAvailable => ErrorCode::OffsetNotAvailable,
        ListOffsetsError::Storage => ErrorCode::KafkaStorageError,
    }
}

/// Records that were not deleted, or not everywhere.
pub(crate) fn delete_records(error: &DeleteRecordsError) -> ErrorCode {
    match error {
        DeleteRecordsError::NotServed(error) => not_served(*error),
        DeleteRecordsError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        DeleteRecordsError::TimedOut => ErrorCode::RequestTimedOut,
        DeleteRecordsError::Storage => ErrorCode::KafkaStorageError,
    }
}

/// Producers that could not be told.
pub(crate) fn describe_producers(error: &DescribeProducersError) -> ErrorCode {
    match error {
        DescribeProducersError::NotServed(error) => not_served(*error),
        DescribeProducersError::Storage => ErrorCode::KafkaStorageError,
    }
}

/// A request that the controller did not answer in time.
pub(crate) fn controller(error: &ControllerError) -> ErrorCode {
    match error {
        // Clients of a broker retry this one; they are never told of controllers.
        ControllerError::Unavailable(_) | ControllerError::TimedOut => ErrorCode::RequestTimedOut,
        ControllerError::TooLarge => ErrorCode::PolicyViolation,
    }
}

/// A fetch session that cannot be used.
pub(crate) fn session(error: SessionError) -> ErrorCode {
    match error {
        SessionError::NotFound => ErrorCode::FetchSessionIdNotFound,
        SessionError::InvalidEpoch => ErrorCode::InvalidFetchSessionEpoch,
        SessionError::TopicIds => ErrorCode::FetchSessionTopicIdError,
    }
}

/// What the controller refused.
pub(crate) fn command(error: &CommandError) -> ErrorCode {
    match error {
        CommandError::StaleBrokerEpoch => ErrorCode::StaleBrokerEpoch,
        CommandError::BrokerNotRegistered(_) => ErrorCode::BrokerIdNotRegistered,
        CommandError::DuplicateBroker(_) | CommandError::RegisteredSince { .. } => {
            ErrorCode::DuplicateBrokerRegistration
        }
        CommandError::InconsistentClusterId { .. } | CommandError::ForgottenByControllers => {
            ErrorCode::InconsistentClusterId
        }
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
        CommandError::OutcomeUnknown => ErrorCode::RequestTimedOut,
        CommandError::ElectionNotNeeded => ErrorCode::ElectionNotNeeded,
        CommandError::NoReassignmentInProgress => ErrorCode::NoReassignmentInProgress,
        CommandError::PreferredLeaderNotAvailable => ErrorCode::PreferredLeaderNotAvailable,
        CommandError::EligibleLeadersNotAvailable => ErrorCode::EligibleLeadersNotAvailable,
    }
}

/// A dynamic broker config that was refused.
pub(crate) fn alter_broker(error: &AlterBrokerError) -> ErrorCode {
    match error {
        AlterBrokerError::InvalidRequest(_) => ErrorCode::InvalidRequest,
        AlterBrokerError::InvalidConfig(_) => ErrorCode::InvalidConfig,
    }
}

/// What a group coordinator refused.
pub(crate) fn group(error: &GroupError) -> ErrorCode {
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
        GroupError::MemberIdRequired { .. } => ErrorCode::MemberIdRequired,
        GroupError::GroupIdNotFound => ErrorCode::GroupIdNotFound,
        GroupError::NonEmptyGroup => ErrorCode::NonEmptyGroup,
        GroupError::GroupSubscribedToTopic => ErrorCode::GroupSubscribedToTopic,
        GroupError::OffsetMetadataTooLarge => ErrorCode::OffsetMetadataTooLarge,
        GroupError::UnknownTopicOrPartition => ErrorCode::UnknownTopicOrPartition,
        GroupError::RecordTooLarge => ErrorCode::UnknownServerError,
    }
}

/// What a group coordinator refused a member that asks for its assignment. Clients do not expect to
/// hear there that it is being loaded, and give up: as with Kafka they join again, where they do.
pub(crate) fn sync_group(error: &GroupError) -> ErrorCode {
    if *error == GroupError::CoordinatorLoadInProgress {
        ErrorCode::RebalanceInProgress
    } else {
        group(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clients take these codes for "perhaps", and must not take one of them for "no".
    #[test]
    fn p7_an_unknown_outcome_is_never_told_as_a_refusal() {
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
    fn a_member_that_syncs_while_its_coordinator_is_loaded_joins_again() {
        let loading = GroupError::CoordinatorLoadInProgress;
        assert_eq!(sync_group(&loading), ErrorCode::RebalanceInProgress);
        assert_eq!(group(&loading), ErrorCode::CoordinatorLoadInProgress);
        let moved = GroupError::NotCoordinator;
        assert_eq!(sync_group(&moved), ErrorCode::NotCoordinator);
    }
}

//! The errors of the group APIs.

use ottla_ledger::Exhausted;

use crate::effect::CoordinatorError;

/// An error of any group API.
///
/// A request that fails with `CoordinatorNotAvailable` or `NotCoordinator` may still take effect if
/// its record was already appended. Retrying it is safe.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// The offsets partition has no leader yet, or the record was not replicated in time.
    #[error("the coordinator is not available")]
    CoordinatorNotAvailable,
    /// The coordinator has just moved and has not yet applied its whole log (guarantee
    /// `committed-offsets-survive`).
    #[error("the coordinator is loading the group")]
    CoordinatorLoadInProgress,
    /// Another broker coordinates this group.
    #[error("this broker does not coordinate the group")]
    NotCoordinator,
    #[error("the group id is empty")]
    InvalidGroupId,
    #[error("unknown member id")]
    UnknownMemberId,
    /// The request's generation id is not the group's current one (guarantee
    /// `one-owner-per-partition`).
    #[error("not the current generation")]
    IllegalGeneration,
    /// The group is rebalancing, and the member must rejoin.
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    /// Another member took over this `group.instance.id` (KIP-345).
    #[error("the group instance id is held by another member")]
    FencedInstanceId,
    /// The member's protocol type differs from the group's, or they have no protocol in common.
    #[error("inconsistent group protocol")]
    InconsistentGroupProtocol,
    /// The session timeout is outside `group.min.session.timeout.ms` to
    /// `group.max.session.timeout.ms`.
    #[error("the session timeout is out of bounds")]
    InvalidSessionTimeout,
    /// The group has reached `group.max.size`, or its metadata record has no space for the member.
    #[error("the group is full")]
    GroupMaxSizeReached,
    /// The tenant that owns the group has used its share of the coordinator's memory. Nothing was
    /// added.
    #[error(transparent)]
    OverLimit(#[from] Exhausted),
    /// The client must rejoin with the assigned member id (KIP-394).
    #[error("join again as member {member_id:?}")]
    MemberIdRequired { member_id: String },
    /// A heartbeat has the wrong member epoch. The member must give up its partitions or tasks and
    /// rejoin.
    #[error("the member epoch is fenced")]
    FencedMemberEpoch,
    /// An offset commit or fetch has the wrong member epoch. The member retries with its new epoch.
    #[error("the member epoch is stale")]
    StaleMemberEpoch,
    /// The member that has this `group.instance.id` has not left.
    #[error("the group instance id is still in use")]
    UnreleasedInstanceId,
    #[error("the request version is too old for this group")]
    UnsupportedVersion,
    /// The caller must resolve this regular expression again and repeat the heartbeat with it.
    #[error("the subscribed pattern must be resolved again")]
    StalePattern(String),
    #[error("{0}")]
    InvalidRequest(&'static str),
    /// The group does not exist, or has a type that the request does not apply to.
    #[error("no such group, or it uses another protocol")]
    GroupIdNotFound,
    #[error(
        "the classic group cannot be upgraded to the consumer protocol: its assignor puts data of \
         its own into assignments, or a subscription is malformed"
    )]
    NotUpgradable,
    #[error("the topology description is larger than 4 MiB")]
    DescriptionTooLarge,
    /// The operation requires a group without members.
    #[error("the group is not empty")]
    NonEmptyGroup,
    /// The offset cannot be deleted because a member subscribes to its topic.
    #[error("the group is subscribed to the topic")]
    GroupSubscribedToTopic,
    /// The commit's metadata string exceeds `offset.metadata.max.bytes`.
    #[error("the offset's metadata is too large")]
    OffsetMetadataTooLarge,
    #[error("unknown topic or partition")]
    UnknownTopicOrPartition,
    #[error("the record is too large")]
    RecordTooLarge,
    /// A transactional write has an older producer epoch than the partition has seen.
    #[error("the producer epoch is fenced")]
    ProducerFenced,
    /// A transaction ended between the verification of its write and the append (KIP-890).
    #[error("the transaction has ended")]
    TransactionEnded,
}

impl From<CoordinatorError> for GroupError {
    fn from(error: CoordinatorError) -> GroupError {
        match error {
            CoordinatorError::NotAvailable => GroupError::CoordinatorNotAvailable,
            CoordinatorError::LoadInProgress => GroupError::CoordinatorLoadInProgress,
            CoordinatorError::NotCoordinator => GroupError::NotCoordinator,
            CoordinatorError::RecordTooLarge => GroupError::RecordTooLarge,
            CoordinatorError::ProducerFenced => GroupError::ProducerFenced,
            CoordinatorError::TransactionEnded => GroupError::TransactionEnded,
        }
    }
}

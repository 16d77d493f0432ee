//! The records, rebalance events and errors that a consumer returns.

use bytes::Bytes;

use ottla_records::TimestampType;
use ottla_wire::ErrorCode;

use crate::{
    error::RequestError, group::GroupError, leaders::PartitionError, metadata::TopicPartition,
};

/// A consumed record. It shares the memory of its fetch response or its decompressed batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// The record's topic and partition.
    pub partition: TopicPartition,
    /// The record's offset.
    pub offset: i64,
    /// The record's timestamp in milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// Whether the producer or the broker set the timestamp.
    pub timestamp_type: TimestampType,
    /// Epoch of the leader that appended the record.
    pub leader_epoch: Option<i32>,
    /// The record key, or `None` if null.
    pub key: Option<Bytes>,
    /// The record value, or `None` if null.
    pub value: Option<Bytes>,
    /// The record headers, in order.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// The result of one poll.
#[derive(Debug, Default)]
pub struct Polled {
    /// Records, in order within each partition.
    pub records: Vec<ConsumerRecord>,
    /// Assignment changes. [`RebalanceEvent::Revoked`] takes effect at the next poll, and the
    /// partitions' offsets can be committed until then.
    pub events: Vec<RebalanceEvent>,
}

impl Polled {
    /// Returns whether the poll returned neither records nor events.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.events.is_empty()
    }
}

/// A change to this member's partition assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RebalanceEvent {
    /// These partitions were added to the assignment.
    Assigned(Vec<TopicPartition>),
    /// These partitions will be released at the next poll.
    Revoked(Vec<TopicPartition>),
    /// These partitions were lost with the membership. Other members may already own them, and
    /// commits fail.
    Lost(Vec<TopicPartition>),
}

/// An error from a consumer operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConsumerError {
    /// The partition has no committed offset, and the reset policy is `None`.
    #[error("no committed offset and no reset policy for {0}")]
    NoOffset(TopicPartition),
    /// The fetch offset is out of range, and the reset policy is `None`.
    #[error("offset {offset} of {partition} is out of range")]
    OutOfRange {
        /// The affected partition.
        partition: TopicPartition,
        /// The requested offset.
        offset: i64,
    },
    /// The log was truncated below the consumer's position (KIP-320), and the reset policy is
    /// `None`.
    #[error("{partition} was truncated at {end_offset}, below the position {offset}")]
    Truncated {
        /// The affected partition.
        partition: TopicPartition,
        /// The consumer's position.
        offset: i64,
        /// The offset at which the leader's log diverges from the consumed records.
        end_offset: i64,
    },
    /// A fetch returned a non-retriable error for the partition.
    #[error("{partition}: {code}")]
    Rejected {
        /// The affected partition.
        partition: TopicPartition,
        /// The broker's error code.
        code: ErrorCode,
    },
    /// A fetched batch is corrupt.
    #[error("{partition}: {reason}")]
    Corrupt {
        /// The affected partition.
        partition: TopicPartition,
        /// The batch's offset and the decoding error.
        reason: String,
    },
    /// An offset lookup failed.
    #[error("{partition}: {error}")]
    Partition {
        /// The affected partition.
        partition: TopicPartition,
        /// The cause of the failure.
        error: PartitionError,
    },
    /// A request to the group coordinator failed.
    #[error("group: {0}")]
    Group(#[from] GroupError),
    /// The offsets of a partition were not committed.
    #[error("commit of {partition}: {code}")]
    Commit {
        /// The affected partition.
        partition: TopicPartition,
        /// The coordinator's error code.
        code: ErrorCode,
    },
    /// The consumer is not a current group member, so it cannot commit offsets.
    #[error("no longer a member of the group")]
    NotAMember,
    /// The call is invalid for the consumer's configuration or assignment.
    #[error("{0}")]
    InvalidUse(&'static str),
    /// A request failed with a non-retriable error.
    #[error(transparent)]
    Request(#[from] RequestError),
}

impl ConsumerError {
    /// Returns the partition that the error applies to, if any.
    pub(super) fn partition(&self) -> Option<&TopicPartition> {
        match self {
            ConsumerError::NoOffset(partition)
            | ConsumerError::OutOfRange { partition, .. }
            | ConsumerError::Truncated { partition, .. }
            | ConsumerError::Rejected { partition, .. }
            | ConsumerError::Corrupt { partition, .. }
            | ConsumerError::Partition { partition, .. }
            | ConsumerError::Commit { partition, .. } => Some(partition),
            ConsumerError::Group(_)
            | ConsumerError::NotAMember
            | ConsumerError::InvalidUse(_)
            | ConsumerError::Request(_) => None,
        }
    }
}

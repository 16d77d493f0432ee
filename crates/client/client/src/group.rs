//! Coordinator requests, shared by the consumer, the transactional producer and the admin client.

mod commit;
mod coordinator;
mod many;

pub use commit::{CommittedOffset, GroupOffsets};
pub(crate) use commit::{Committer, FetchOffsets, commit, committed};
pub(crate) use coordinator::Coordinator;
pub(crate) use many::{GroupQuery, query_coordinators};

use ottla_wire::ErrorCode;

use crate::error::RequestError;

/// A failed request to a group or transaction coordinator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// The coordinator returned an error code.
    #[error("{0}")]
    Rejected(ErrorCode),
    /// The deadline passed. The request may have been processed.
    #[error("timed out waiting for the coordinator{}", .0.as_deref().map(|e| format!(", last: {e}")).unwrap_or_default())]
    TimedOut(Option<String>),
    /// The request received no usable response.
    #[error(transparent)]
    Request(RequestError),
}

impl GroupError {
    /// Returns whether another attempt may succeed.
    fn is_retriable(&self) -> bool {
        match self {
            GroupError::Rejected(code) => code.is_retriable(),
            GroupError::TimedOut(_) | GroupError::Request(RequestError::NotSentInTime) => true,
            GroupError::Request(error) => error.is_retriable(),
        }
    }
}

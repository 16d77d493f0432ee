//! Transaction errors, classified by how the application recovers from them (KIP-1050).

use ottla_wire::ErrorCode;

use crate::{
    group::GroupError,
    producer::{
        config::ConfigError,
        record::{DeliveryError, SendError},
    },
};

/// The failure of a transactional producer call.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TransactionError {
    /// The transaction cannot commit. Abort it, then begin a new one.
    #[error("the transaction cannot commit: {0}")]
    Abortable(TransactionCause),
    /// The producer is unusable, usually because it was fenced. Close it.
    #[error("the transactional producer cannot continue: {0}")]
    Fatal(TransactionCause),
    /// The outcome is unknown. Repeat the same call. Holds the last retriable error, if any.
    #[error("timed out waiting for the transaction coordinator{}", .0.as_deref().map(|e| format!(", last: {e}")).unwrap_or_default())]
    TimedOut(Option<String>),
    /// The configuration is invalid, or the producer's state does not allow the call.
    #[error("{0}")]
    InvalidUse(&'static str),
}

/// The underlying cause of an abortable or fatal [`TransactionError`].
#[derive(Clone, Debug, thiserror::Error)]
pub enum TransactionCause {
    /// A record could not be queued.
    #[error(transparent)]
    Send(#[from] SendError),
    /// A record was not acknowledged.
    #[error(transparent)]
    Delivery(#[from] DeliveryError),
    /// A request to the transaction coordinator or group coordinator failed.
    #[error(transparent)]
    Coordinator(#[from] GroupError),
    /// An earlier call in the transaction failed or was cancelled.
    #[error("an earlier call failed or was cancelled")]
    EarlierCall,
}

impl TransactionCause {
    /// Returns the broker's error code, if a broker rejected a request.
    pub const fn code(&self) -> Option<ErrorCode> {
        match self {
            TransactionCause::Delivery(DeliveryError::Rejected { code, .. })
            | TransactionCause::Coordinator(GroupError::Rejected(code)) => Some(*code),
            _ => None,
        }
    }
}

impl TransactionError {
    /// Classifies a failure to add records or offsets. INVALID_PRODUCER_EPOCH is abortable, because
    /// only the coordinator can tell a timed-out transaction from a fenced producer (KIP-588).
    pub(super) fn from_write(cause: impl Into<TransactionCause>) -> TransactionError {
        let cause = cause.into();
        match cause.code() {
            Some(
                ErrorCode::ProducerFenced
                | ErrorCode::InvalidProducerIdMapping
                | ErrorCode::TransactionalIdAuthorizationFailed
                | ErrorCode::ClusterAuthorizationFailed,
            ) => TransactionError::Fatal(cause),
            _ => TransactionError::Abortable(cause),
        }
    }

    /// Classifies a failure of InitProducerId or EndTxn.
    pub(super) fn from_coordinator(error: GroupError) -> TransactionError {
        match error {
            GroupError::TimedOut(last) => TransactionError::TimedOut(last),
            GroupError::Rejected(ErrorCode::TransactionAbortable) => {
                TransactionError::Abortable(error.into())
            }
            GroupError::Rejected(_) | GroupError::Request(_) => {
                TransactionError::Fatal(error.into())
            }
        }
    }
}

impl From<SendError> for TransactionError {
    fn from(error: SendError) -> TransactionError {
        TransactionError::Abortable(error.into())
    }
}

impl From<ConfigError> for TransactionError {
    fn from(error: ConfigError) -> TransactionError {
        TransactionError::InvalidUse(error.0)
    }
}

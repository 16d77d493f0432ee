//! Request errors, and whether the broker may have processed a failed request.

use ottla_types::BrokerId;
use ottla_wire::{ClientCodecError, ErrorCode};

/// A request to a broker received no usable response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// No connection could be made; nothing was sent.
    #[error("connect to {address}: {reason}")]
    Connect {
        /// The broker's address.
        address: String,
        /// The cause of the connection failure.
        reason: String,
    },
    /// A certificate or the SASL login was rejected; nothing was sent.
    #[error("authentication with {address} failed: {reason}")]
    Authentication {
        /// The broker's address.
        address: String,
        /// The reason for the rejection.
        reason: String,
    },
    /// The broker is not in the cluster's metadata; nothing was sent.
    #[error("broker {0} is down or does not exist")]
    UnknownBroker(BrokerId),
    /// The deadline passed before the request was sent.
    #[error("the deadline passed before the request was sent")]
    NotSentInTime,
    /// The connection closed while the request was in flight. It may have been processed.
    #[error("connection to {address} lost: {reason}")]
    Disconnected {
        /// The broker's address.
        address: String,
        /// The reason the connection closed.
        reason: String,
    },
    /// The response did not arrive in time. The request may have been processed.
    #[error("request to {address} timed out")]
    TimedOut {
        /// The broker's address.
        address: String,
    },
    /// The broker and this client share no version of the API; nothing was sent.
    #[error("{api} is not served by {address} in any version that this client supports")]
    UnsupportedVersion {
        /// The name of the API.
        api: &'static str,
        /// The broker's address.
        address: String,
    },
    /// The API belongs to Ottla's admin service, and the broker has none; nothing was sent.
    #[error("{api} needs Ottla, and the broker at {address} is another kind")]
    NotOttla {
        /// The name of the API.
        api: &'static str,
        /// The broker's address.
        address: String,
    },
    /// The request cannot be encoded (nothing was sent), or the response cannot be decoded.
    #[error(transparent)]
    Codec(#[from] ClientCodecError),
    /// The client is closed; nothing was sent.
    #[error("the client is closed")]
    Closed,
}

impl RequestError {
    /// Returns the error for a response that omits a requested item.
    pub(crate) fn missing(name: &str) -> RequestError {
        let reason = format!("the response does not include {name}");
        RequestError::Codec(ClientCodecError::Decode(reason))
    }

    /// Returns whether the broker may have processed the request.
    pub const fn may_have_happened(&self) -> bool {
        match self {
            RequestError::Disconnected { .. } | RequestError::TimedOut { .. } => true,
            RequestError::Codec(codec) => matches!(codec, ClientCodecError::Decode(_)),
            RequestError::Connect { .. }
            | RequestError::UnknownBroker(_)
            | RequestError::NotSentInTime
            | RequestError::Authentication { .. }
            | RequestError::UnsupportedVersion { .. }
            | RequestError::NotOttla { .. }
            | RequestError::Closed => false,
        }
    }

    /// Returns whether a retry, possibly on another broker, may succeed.
    pub const fn is_retriable(&self) -> bool {
        match self {
            RequestError::Connect { .. }
            | RequestError::UnknownBroker(_)
            | RequestError::Disconnected { .. }
            | RequestError::TimedOut { .. } => true,
            RequestError::NotSentInTime
            | RequestError::Authentication { .. }
            | RequestError::UnsupportedVersion { .. }
            | RequestError::NotOttla { .. }
            | RequestError::Codec(_)
            | RequestError::Closed => false,
        }
    }
}

/// Converts a numeric error code. Unknown codes become `UnknownServerError`.
pub(crate) fn code(number: i16) -> ErrorCode {
    ErrorCode::from_code(number).unwrap_or(ErrorCode::UnknownServerError)
}

/// Converts a numeric error code to a `Result`.
pub(crate) fn check(number: i16) -> Result<(), ErrorCode> {
    match code(number) {
        ErrorCode::None => Ok(()),
        error => Err(error),
    }
}

/// Returns whether the error calls for a metadata refresh.
pub(crate) const fn is_stale_metadata(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::NotLeaderOrFollower
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::ReplicaNotAvailable
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::KafkaStorageError
            | ErrorCode::ListenerNotFound
            | ErrorCode::NetworkException
            | ErrorCode::OffsetNotAvailable
    )
}

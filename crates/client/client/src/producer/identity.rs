//! Obtains a producer id from any broker before the first batch is sent.

use tokio::time::Instant;

use ottla_types::{Backoff, ProducerEpoch, ProducerId};
use ottla_wire::{ErrorCode, messages::InitProducerIdRequest};

use super::{batch::Identity, record::DeliveryError};
use crate::{
    cluster::Cluster,
    error::{RequestError, code},
};

/// A non-retriable InitProducerId failure.
pub(super) enum IdentityError {
    Rejected(ErrorCode),
    Request(RequestError),
}

impl IdentityError {
    /// Converts to a delivery error for records that were not sent because there is no producer id.
    pub(super) fn into_delivery_error(self) -> DeliveryError {
        match self {
            IdentityError::Rejected(code) => DeliveryError::Rejected {
                code,
                message: Some("no producer id".to_owned()),
                may_have_happened: false,
            },
            IdentityError::Request(RequestError::Closed) => DeliveryError::Closed {
                may_have_happened: false,
            },
            IdentityError::Request(error) => DeliveryError::Unsupported(error.to_string()),
        }
    }
}

/// Retries InitProducerId until it succeeds or fails permanently. Queued records still expire at
/// their delivery timeout.
pub(super) async fn init_producer_id(cluster: &Cluster) -> Result<Identity, IdentityError> {
    let config = cluster.config();
    let mut backoff = Backoff::new(config.retry_backoff, config.retry_backoff_max);
    loop {
        let deadline = Instant::now() + cluster.config().request_timeout;
        let build = |version: i16| {
            // The generated default is an empty transactional id, but idempotence alone requires
            // null.
            let mut request = InitProducerIdRequest::default().with_transactional_id(None);
            request.transaction_timeout_ms = i32::MAX;
            if version >= 3 {
                request.producer_id = (-1).into();
                request.producer_epoch = -1;
            }
            request
        };
        match cluster.call_any(deadline, build).await {
            Ok(response) => match code(response.error_code) {
                ErrorCode::None => {
                    return Ok(Identity {
                        id: ProducerId(response.producer_id.0),
                        epoch: ProducerEpoch::saturating(response.producer_epoch),
                    });
                }
                error if error.is_retriable() => {
                    tracing::debug!(%error, "no producer id yet");
                }
                error => return Err(IdentityError::Rejected(error)),
            },
            Err(error) if error.is_retriable() || matches!(error, RequestError::NotSentInTime) => {
                tracing::debug!(%error, "producer id request failed");
            }
            Err(error) => return Err(IdentityError::Request(error)),
        }
        tokio::time::sleep(backoff.next_jittered(rand::random())).await;
    }
}

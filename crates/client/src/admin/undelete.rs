//! Deleted topics, through Ottla's protocol extension ([`ottla_wire::undelete`]).

use futures::future::join_all;
use ottla_wire::{
    ErrorCode,
    messages::CreateTopicsRequest,
    undelete::{CheckedLogs, DeletedTopic, DeletionId, Request, Response, decode, encode},
};

use super::{Admin, AdminError, BrokerError, route::RetryPolicy};

impl Admin {
    /// Lists the deleted topics that have not been purged.
    ///
    /// # Errors
    /// The request failed, or the broker is not an Ottla broker.
    pub async fn list_deleted_topics(&self) -> Result<Vec<DeletedTopic>, AdminError> {
        let build = |_| self.carrier(&Request::List);
        let response = self
            .send_to_any(RetryPolicy::Always, build, |_| ErrorCode::None)
            .await?;
        result_of(decode(&response.unknown_tagged_fields))
    }

    /// Brings back a deleted topic with its id, records, configs and committed offsets.
    ///
    /// # Errors
    /// The name is taken, the topic was purged, or no running broker has a complete log of some
    /// partition. Nothing is undeleted then.
    pub async fn undelete_topic(&self, id: DeletionId) -> Result<(), AdminError> {
        let metadata = self.describe_topics(Some(&[])).await?;
        let checks = metadata.brokers.keys().map(|&broker| async move {
            let response = self
                .send_to_broker(broker, |_| self.carrier(&Request::Check(id)))
                .await?;
            result_of::<CheckedLogs>(decode(&response.unknown_tagged_fields))
        });
        // The controller reports a failed check if the undelete needs that broker.
        let logs = join_all(checks).await.into_iter().flatten().collect();
        self.change_deleted_topic(&Request::Undelete(id, logs))
            .await
    }

    /// Ends a deleted topic's delay, so that the brokers remove its files.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn purge_topic(&self, id: DeletionId) -> Result<(), AdminError> {
        self.change_deleted_topic(&Request::Purge(id)).await
    }

    async fn change_deleted_topic(&self, request: &Request) -> Result<(), AdminError> {
        let build = |_| self.carrier(request);
        let response = self
            .send_to_any(RetryPolicy::IfNotSent, build, |_| ErrorCode::None)
            .await?;
        result_of(decode(&response.unknown_tagged_fields))
    }

    fn carrier(&self, request: &Request) -> CreateTopicsRequest {
        CreateTopicsRequest::default()
            .with_timeout_ms(self.timeout_ms())
            .with_unknown_tagged_fields(encode(request))
    }
}

fn result_of<T>(field: Option<Result<Response<T>, String>>) -> Result<T, AdminError> {
    let (code, message) = match field {
        Some(Ok(Ok(value))) => return Ok(value),
        Some(Ok(Err((code, message)))) => (
            ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError),
            message,
        ),
        Some(Err(reason)) => (ErrorCode::UnknownServerError, reason),
        None => (
            ErrorCode::UnsupportedVersion,
            "only Ottla brokers keep deleted topics".to_owned(),
        ),
    };
    let message = Some(message);
    Err(BrokerError { code, message }.into())
}

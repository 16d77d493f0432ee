//! Routing and retries for admin requests.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use ottla_types::{Backoff, BrokerId};
use ottla_wire::{ErrorCode, Request};

use super::{Admin, AdminError, BrokerError};
use crate::{cluster::ConnectionKind, error::RequestError};

/// A broker that is absent from the metadata for this long is treated as gone rather than
/// restarting.
const GONE_AFTER: Duration = Duration::from_secs(1);

/// Whether a request may be resent after its response was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RetryPolicy {
    /// The request is read-only or idempotent, so it can always be retried.
    Always,
    /// Retry only if the broker cannot have processed the request.
    IfNotSent,
}

impl Admin {
    /// Tries each broker in turn until one responds. `error_of` extracts the response's top-level
    /// error.
    pub(super) async fn send_to_any<R: Request>(
        &self,
        retry: RetryPolicy,
        build: impl Fn(i16) -> R,
        error_of: impl Fn(&R::Response) -> ErrorCode,
    ) -> Result<R::Response, AdminError> {
        let deadline = self.deadline();
        let config = self.cluster.config();
        let mut backoff = Backoff::new(config.retry_backoff, config.retry_backoff_max);
        if let Some(broker) = self.pinned {
            return Ok(self
                .cluster
                .call(broker, ConnectionKind::Group, deadline, &build)
                .await?);
        }
        let mut last = None;
        loop {
            for broker in self.brokers(deadline).await? {
                let result = self
                    .cluster
                    .call(broker, ConnectionKind::Control, deadline, &build)
                    .await;
                match result {
                    Ok(response) => match error_of(&response) {
                        ErrorCode::None => return Ok(response),
                        code if is_transient(code) => last = Some(code.to_string()),
                        code => {
                            return Err(AdminError::Rejected(BrokerError {
                                code,
                                message: None,
                            }));
                        }
                    },
                    Err(error) => {
                        let may_retry = retry == RetryPolicy::Always || !error.may_have_happened();
                        if !may_retry || !error.is_retriable() {
                            return Err(error.into());
                        }
                        last = Some(error.to_string());
                    }
                }
            }
            let pause = Instant::now() + backoff.next_jittered(rand::random());
            if pause >= deadline {
                return Err(AdminError::TimedOut(last));
            }
            sleep_until(pause).await;
            // A failed metadata refresh is retried in the next iteration, until the deadline.
            if let Err(error) = self.cluster.refresh(deadline).await {
                last = Some(error.to_string());
            }
        }
    }

    /// Sends a request to one broker, retrying until it responds or leaves the cluster. If it
    /// leaves, returns the error of an attempt that may have been processed, or else
    /// [`RequestError::UnknownBroker`].
    pub(super) async fn send_to_broker<R: Request>(
        &self,
        broker: BrokerId,
        build: impl Fn(i16) -> R,
    ) -> Result<R::Response, AdminError> {
        let deadline = self.deadline();
        let config = self.cluster.config();
        let mut backoff = Backoff::new(config.retry_backoff, config.retry_backoff_max);
        if self.pinned.is_some() {
            return Ok(self
                .cluster
                .call(broker, ConnectionKind::Group, deadline, &build)
                .await?);
        }
        self.brokers(deadline).await?;
        let mut last_known = Instant::now();
        let mut lost = None;
        loop {
            match self
                .cluster
                .call(broker, ConnectionKind::Control, deadline, &build)
                .await
            {
                Ok(response) => return Ok(response),
                Err(error) if !error.is_retriable() => return Err(error.into()),
                Err(error) => {
                    let pause = Instant::now() + backoff.next_jittered(rand::random());
                    if pause >= deadline {
                        return Err(AdminError::TimedOut(Some(error.to_string())));
                    }
                    sleep_until(pause).await;
                    if error.may_have_happened() {
                        lost = Some(error);
                    }
                    // The broker may have moved to another address.
                    match self.cluster.refresh(deadline).await {
                        Ok(()) if self.cluster.metadata().brokers.contains_key(&broker) => {
                            last_known = Instant::now();
                        }
                        Ok(()) if last_known.elapsed() >= GONE_AFTER => {
                            let unknown = RequestError::UnknownBroker(broker);
                            return Err(lost.unwrap_or(unknown).into());
                        }
                        Ok(()) => {}
                        Err(error) => tracing::debug!(%error, "metadata refresh failed"),
                    }
                }
            }
        }
    }

    /// Like [`Admin::send_to_broker`], for a request such as ListGroups that reads all coordinators
    /// on the broker. Also retries while the response has a retriable top-level error, for example
    /// while a coordinator is loading. `error_of` extracts that error code.
    pub(super) async fn send_to_coordinators<R: Request>(
        &self,
        broker: BrokerId,
        build: impl Fn(i16) -> R,
        error_of: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, AdminError> {
        let deadline = self.deadline();
        loop {
            let response = self.send_to_broker(broker, &build).await?;
            let number = error_of(&response);
            if !crate::error::code(number).is_retriable() || Instant::now() >= deadline {
                return check_response(number, None).map(|()| response);
            }
            sleep(self.cluster.config().retry_backoff_max).await;
        }
    }

    /// Returns all known brokers, with the advertised controller first.
    pub(super) async fn brokers(&self, deadline: Instant) -> Result<Vec<BrokerId>, AdminError> {
        let mut last = None;
        loop {
            let metadata = self.cluster.metadata();
            let mut brokers: Vec<BrokerId> = metadata.brokers.keys().copied().collect();
            if !brokers.is_empty() {
                brokers.sort_by_key(|broker| metadata.controller != Some(*broker));
                return Ok(brokers);
            }
            match self.cluster.refresh(deadline).await {
                Ok(()) => {}
                Err(RequestError::NotSentInTime) => return Err(AdminError::TimedOut(last)),
                Err(error) if !error.is_retriable() => return Err(error.into()),
                // Report the previous attempt's error, because the last attempt only hit the
                // deadline.
                Err(error) if Instant::now() >= deadline => {
                    return Err(AdminError::TimedOut(last.or(Some(error.to_string()))));
                }
                Err(error) => last = Some(error.to_string()),
            }
        }
    }
}

/// Returns whether the error means that the request was not applied and may succeed later or on
/// another broker.
const fn is_transient(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotController
            | ErrorCode::BrokerNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NetworkException
    )
}

/// Returns the first transient error among a response's items. Such an error means that no item was
/// applied.
pub(super) fn first_transient(numbers: impl IntoIterator<Item = i16>) -> ErrorCode {
    let mut codes = numbers.into_iter().map(crate::error::code);
    codes
        .find(|code| is_transient(*code))
        .unwrap_or(ErrorCode::None)
}

impl From<crate::group::GroupError> for AdminError {
    fn from(error: crate::group::GroupError) -> AdminError {
        match error {
            crate::group::GroupError::Rejected(code) => AdminError::Rejected(BrokerError {
                code,
                message: None,
            }),
            crate::group::GroupError::TimedOut(last) => AdminError::TimedOut(last),
            crate::group::GroupError::Request(error) => AdminError::Request(error),
        }
    }
}

impl From<crate::leaders::PartitionError> for AdminError {
    fn from(error: crate::leaders::PartitionError) -> AdminError {
        match error {
            crate::leaders::PartitionError::Rejected(code) => AdminError::Rejected(BrokerError {
                code,
                message: None,
            }),
            crate::leaders::PartitionError::TimedOut(last) => AdminError::TimedOut(last),
            crate::leaders::PartitionError::Request(error) => AdminError::Request(error),
        }
    }
}

/// Converts a response's top-level error code and message to a `Result`.
pub(super) fn check_response(
    number: i16,
    message: Option<&ottla_wire::StrBytes>,
) -> Result<(), AdminError> {
    Ok(super::check_item(number, message)?)
}

/// Returns the error for a response that omits a requested item.
pub(super) fn missing_in_response(name: &str) -> AdminError {
    RequestError::missing(name).into()
}

//! Sends a request to a specific broker or to any available broker.

use std::time::Duration;

use rand::seq::SliceRandom;
use tokio::{sync::mpsc, time::Instant};

use ottla_types::BrokerId;
use ottla_wire::Request;

use super::{Cluster, ConnectionKind};
use crate::{error::RequestError, metadata::Node};

/// Timeout for one attempt of a request that any broker can serve.
const ATTEMPT_MAX: Duration = Duration::from_secs(5);

impl Cluster {
    /// Sends one request to a broker without retrying. `build` receives the negotiated API version.
    pub(crate) async fn call<R: Request>(
        &self,
        broker: BrokerId,
        kind: ConnectionKind,
        deadline: Instant,
        build: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, RequestError> {
        self.call_capped(broker, kind, i16::MAX, deadline, build)
            .await
    }

    /// Like [`Cluster::call`], with an API version of at most `cap`.
    pub(crate) async fn call_capped<R: Request>(
        &self,
        broker: BrokerId,
        kind: ConnectionKind,
        cap: i16,
        deadline: Instant,
        build: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, RequestError> {
        let connection = self.connect(broker, kind, deadline).await?;
        let version = connection.version_of::<R>(cap)?;
        let request = build(version);
        let response_deadline = deadline.min(Instant::now() + self.config().request_timeout);
        connection.call(version, &request, response_deadline).await
    }

    /// Like [`Cluster::call`], but waits until `deadline` even if that exceeds the request timeout.
    pub(crate) async fn call_long<R: Request>(
        &self,
        broker: BrokerId,
        kind: ConnectionKind,
        deadline: Instant,
        build: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, RequestError> {
        let connection = self.connect(broker, kind, deadline).await?;
        let version = connection.version_of::<R>(i16::MAX)?;
        let request = build(version);
        connection.call(version, &request, deadline).await
    }

    /// Sends a hedged request: whenever a broker fails or is slow, the next one is tried too, and
    /// the first response wins. The request must be safe to process twice.
    pub(crate) async fn call_any<R>(
        &self,
        deadline: Instant,
        build: impl Fn(i16) -> R + Clone + Send + Sync + 'static,
    ) -> Result<R::Response, RequestError>
    where
        R: Request + Send + Sync + 'static,
        R::Response: Send + 'static,
    {
        let candidates = self.candidates();
        let (results, mut receiver) = mpsc::channel(candidates.len().max(1));
        let mut candidates = candidates.into_iter();
        let mut in_flight = 0usize;
        let mut last_error = RequestError::NotSentInTime;
        let hedge_after = self.config().metadata_hedge_after;
        loop {
            if let Some(address) = candidates.next() {
                let cluster = self.clone();
                let build = build.clone();
                let results = results.clone();
                let attempt_by = deadline.min(Instant::now() + ATTEMPT_MAX);
                in_flight += 1;
                // Spawn each attempt, so that an abandoned attempt still times out and closes its
                // connection.
                self.tasks().spawn(async move {
                    let result = cluster.call_at(&address, attempt_by, build).await;
                    let _ = results.send(result).await;
                });
            } else if in_flight == 0 {
                return Err(last_error);
            }
            let hedge_at = if candidates.len() == 0 {
                deadline
            } else {
                deadline.min(Instant::now() + hedge_after)
            };
            tokio::select! {
                biased;
                () = self.shutdown().cancelled() => return Err(RequestError::Closed),
                received = receiver.recv() => {
                    in_flight -= 1;
                    match received {
                        Some(Ok(response)) => return Ok(response),
                        // Keep an authentication error, which helps the user more than later
                        // errors.
                        Some(Err(_)) if matches!(last_error, RequestError::Authentication { .. }) => {}
                        Some(Err(error)) => last_error = error,
                        None => return Err(RequestError::Closed),
                    }
                }
                () = tokio::time::sleep_until(hedge_at) => {
                    if hedge_at >= deadline {
                        return Err(last_error);
                    }
                }
            }
        }
    }

    async fn call_at<R: Request>(
        &self,
        address: &str,
        deadline: Instant,
        build: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, RequestError> {
        let connection = self
            .connect_to(address, ConnectionKind::Control, deadline)
            .await?;
        let version = connection.version_of::<R>(i16::MAX)?;
        let request = build(version);
        connection.call(version, &request, deadline).await
    }

    /// Returns the addresses to try, in order: healthy brokers, brokers that recently failed, then
    /// bootstrap servers.
    fn candidates(&self) -> Vec<String> {
        let metadata = self.metadata();
        let mut known: Vec<String> = metadata.brokers.values().map(Node::address).collect();
        known.shuffle(&mut rand::rng());
        known.sort_by_key(|address| self.is_failing(address, ConnectionKind::Control));
        let mut bootstrap = self.config().bootstrap.clone();
        bootstrap.shuffle(&mut rand::rng());
        bootstrap.retain(|address| !known.contains(address));
        bootstrap.sort_by_key(|address| self.is_failing(address, ConnectionKind::Control));
        known.extend(bootstrap);
        known
    }
}

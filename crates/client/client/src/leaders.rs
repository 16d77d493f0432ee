//! Sends per-partition requests to all their leaders concurrently, retrying after leader changes.

use std::collections::BTreeMap;

use futures::future::join_all;
use tokio::time::{Instant, sleep_until};

use ottla_types::{Backoff, BrokerId};
use ottla_wire::{ErrorCode, Request};

use crate::{
    cluster::{Cluster, ConnectionKind},
    error::RequestError,
    metadata::TopicPartition,
};

/// The failure of a request for one partition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PartitionError {
    /// The leader returned a non-retriable error code.
    #[error("{0}")]
    Rejected(ErrorCode),
    /// The deadline passed. Holds the last retriable error, if any.
    #[error("timed out waiting for the leader{}", .0.as_deref().map(|e| format!(", last: {e}")).unwrap_or_default())]
    TimedOut(Option<String>),
    /// The request failed with a non-retriable client-side error.
    #[error(transparent)]
    Request(RequestError),
}

/// The request parameters for one partition.
#[derive(Clone, Debug)]
pub(crate) struct PartitionQuery<Q> {
    pub(crate) partition: TopicPartition,
    pub(crate) requested: Q,
    /// The partition's current leader epoch, if known.
    pub(crate) leader_epoch: Option<i32>,
}

/// How often a query is tried, and its deadline.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Attempts {
    Until(Instant),
    /// A retriable error is returned as [`PartitionError::TimedOut`], so it delays no other result.
    Once(Instant),
}

impl From<Instant> for Attempts {
    fn from(deadline: Instant) -> Attempts {
        Attempts::Until(deadline)
    }
}

/// Queries each partition's leader. `build` creates one leader's request, and `read` splits a
/// response into per-partition results.
pub(crate) async fn query_leaders<Q, R, T>(
    cluster: &Cluster,
    queries: BTreeMap<TopicPartition, Q>,
    attempts: impl Into<Attempts>,
    build: impl Fn(&[PartitionQuery<Q>], i16) -> R,
    read: impl Fn(R::Response) -> Vec<(TopicPartition, Result<T, ErrorCode>)>,
) -> BTreeMap<TopicPartition, Result<T, PartitionError>>
where
    Q: Clone,
    R: Request,
{
    query_leaders_capped(cluster, queries, i16::MAX, attempts, build, read).await
}

/// Like [`query_leaders`], with an API version of at most `cap`.
pub(crate) async fn query_leaders_capped<Q, R, T>(
    cluster: &Cluster,
    queries: BTreeMap<TopicPartition, Q>,
    cap: i16,
    attempts: impl Into<Attempts>,
    build: impl Fn(&[PartitionQuery<Q>], i16) -> R,
    read: impl Fn(R::Response) -> Vec<(TopicPartition, Result<T, ErrorCode>)>,
) -> BTreeMap<TopicPartition, Result<T, PartitionError>>
where
    Q: Clone,
    R: Request,
{
    let config = cluster.config();
    let mut backoff = Backoff::new(config.retry_backoff, config.retry_backoff_max);
    let mut pending = queries;
    let mut results = BTreeMap::new();
    let mut last: BTreeMap<TopicPartition, String> = BTreeMap::new();
    let attempts = attempts.into();
    let (Attempts::Until(deadline) | Attempts::Once(deadline)) = attempts;
    let topics = pending.keys().map(|partition| partition.topic.clone());
    if let Err(error) = cluster.look_up(topics.collect(), deadline).await {
        tracing::debug!(%error, "metadata request failed");
    }
    loop {
        let calls = by_leader(cluster, &pending)
            .into_iter()
            .map(|(leader, queries)| {
                let build = &build;
                async move {
                    let request = |version| build(&queries, version);
                    let result = cluster
                        .call_capped(leader, ConnectionKind::Control, cap, deadline, request)
                        .await;
                    (queries, result)
                }
            });
        for (queries, result) in join_all(calls).await {
            match result {
                Ok(response) => {
                    for (partition, result) in read(response) {
                        match result {
                            Ok(value) => {
                                pending.remove(&partition);
                                results.insert(partition, Ok(value));
                            }
                            Err(code) if code.is_retriable() => {
                                last.insert(partition, code.to_string());
                            }
                            Err(code) => {
                                pending.remove(&partition);
                                results.insert(partition, Err(PartitionError::Rejected(code)));
                            }
                        }
                    }
                }
                Err(error) => {
                    for query in queries {
                        let partition = query.partition;
                        last.insert(partition.clone(), error.to_string());
                        if !error.is_retriable() && !matches!(error, RequestError::NotSentInTime) {
                            pending.remove(&partition);
                            results.insert(partition, Err(PartitionError::Request(error.clone())));
                        }
                    }
                }
            }
        }
        let is_last = matches!(attempts, Attempts::Once(_)) || Instant::now() >= deadline;
        if pending.is_empty() || is_last || cluster.shutdown().is_cancelled() {
            break;
        }
        sleep_until(deadline.min(Instant::now() + backoff.next_jittered(rand::random()))).await;
        // A failed metadata refresh is retried in the next iteration, until the deadline.
        if let Err(error) = cluster.refresh(deadline).await {
            tracing::debug!(%error, "metadata refresh failed");
        }
    }
    for partition in pending.into_keys() {
        let last_error = last.remove(&partition);
        results.insert(partition, Err(PartitionError::TimedOut(last_error)));
    }
    results
}

fn by_leader<Q: Clone>(
    cluster: &Cluster,
    pending: &BTreeMap<TopicPartition, Q>,
) -> BTreeMap<BrokerId, Vec<PartitionQuery<Q>>> {
    let metadata = cluster.metadata();
    let mut by_leader: BTreeMap<BrokerId, Vec<PartitionQuery<Q>>> = BTreeMap::new();
    for (partition, requested) in pending {
        let Some(leader) = metadata.leader(partition) else {
            continue;
        };
        let known = metadata.partition(partition);
        by_leader.entry(leader).or_default().push(PartitionQuery {
            partition: partition.clone(),
            requested: requested.clone(),
            leader_epoch: known.and_then(|known| known.leader_epoch),
        });
    }
    by_leader
}

/// Groups per-partition items by topic, as Kafka requests nest them.
pub(crate) fn by_topic<T>(
    items: impl IntoIterator<Item = (TopicPartition, T)>,
) -> BTreeMap<std::sync::Arc<str>, Vec<(i32, T)>> {
    let mut topics: BTreeMap<std::sync::Arc<str>, Vec<(i32, T)>> = BTreeMap::new();
    for (partition, item) in items {
        topics
            .entry(partition.topic)
            .or_default()
            .push((partition.partition, item));
    }
    topics
}

/// Converts a topic name to its protocol type.
pub(crate) fn wire_name(name: &str) -> ottla_wire::messages::TopicName {
    ottla_wire::messages::TopicName(text(name))
}

/// Converts a string to its protocol type.
pub(crate) fn text(text: &str) -> ottla_wire::StrBytes {
    ottla_wire::StrBytes::from_string(text.to_owned())
}

//! Refreshes the cluster metadata, periodically and on demand.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

use futures::{FutureExt as _, future::BoxFuture};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use ottla_types::Backoff;
use ottla_wire::{
    ErrorCode, StrBytes,
    messages::{MetadataRequest, TopicName, metadata_request::MetadataRequestTopic},
};

use super::Cluster;
use crate::{
    error::RequestError,
    metadata::{Metadata, Topic},
};

/// The topics to include in metadata requests.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wanted {
    pub(crate) all: bool,
    pub(crate) topics: BTreeSet<Arc<str>>,
    pub(crate) create_missing: bool,
    /// Topics whose metadata a task is waiting for, with one entry per waiter.
    awaited: Vec<Arc<str>>,
}

/// A guard that keeps a topic in metadata requests while a task waits for it.
struct Awaited<'a> {
    cluster: &'a Cluster,
    name: Arc<str>,
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        self.cluster.want(|wanted| {
            if let Some(index) = wanted.awaited.iter().position(|name| *name == self.name) {
                wanted.awaited.swap_remove(index);
            }
        });
    }
}

/// Backoff state of the metadata refresh. Its lock allows one refresh at a time.
pub(super) struct Refreshing {
    backoff: Backoff,
    not_before: Option<Instant>,
}

impl Refreshing {
    pub(super) fn new(backoff: Backoff) -> Refreshing {
        Refreshing {
            backoff,
            not_before: None,
        }
    }
}

impl Cluster {
    /// Modifies the set of topics in future metadata requests.
    pub(crate) fn want(&self, change: impl FnOnce(&mut Wanted)) {
        change(&mut self.inner.wanted.lock());
    }

    /// Limits future metadata requests to `in_use` and the topics that tasks are waiting for.
    pub(crate) fn keep_topics(&self, in_use: BTreeSet<Arc<str>>) {
        self.want(|wanted| {
            wanted.topics = in_use;
            wanted.topics.extend(wanted.awaited.iter().cloned());
        });
    }

    fn await_topic(&self, name: &str) -> Awaited<'_> {
        let name: Arc<str> = name.into();
        self.want(|wanted| {
            wanted.topics.insert(Arc::clone(&name));
            wanted.awaited.push(Arc::clone(&name));
        });
        Awaited {
            cluster: self,
            name,
        }
    }

    /// Triggers a background metadata refresh.
    pub(crate) fn request_refresh(&self) {
        self.inner.refresh_wanted.notify_one();
    }

    /// Refreshes the metadata, trying each broker once. If a refresh is already running, waits for
    /// it and returns `Ok` whatever its outcome.
    pub(crate) fn refresh(&self, deadline: Instant) -> BoxFuture<'_, Result<(), RequestError>> {
        Box::pin(async move {
            let seen = self.inner.refreshes.load(Ordering::Acquire);
            let mut refreshing = timeout_at(deadline, self.inner.refreshing.lock())
                .await
                .map_err(|_| RequestError::NotSentInTime)?;
            if self.inner.refreshes.load(Ordering::Acquire) != seen {
                return Ok(());
            }
            if let Some(not_before) = refreshing.not_before {
                sleep_until(not_before.min(deadline)).await;
            }
            let wanted = self.inner.wanted.lock().clone();
            let result = self.fetch(wanted, deadline).await;
            if let Ok(true) = result {
                refreshing.backoff.reset();
            }
            refreshing.not_before =
                Some(Instant::now() + refreshing.backoff.next_jittered(rand::random()));
            self.inner.refreshes.fetch_add(1, Ordering::AcqRel);
            result.map(|_| ())
        })
    }

    /// Tracks `topics`, and at once fetches the metadata of those that have none.
    pub(crate) async fn look_up(
        &self,
        mut topics: BTreeSet<Arc<str>>,
        deadline: Instant,
    ) -> Result<(), RequestError> {
        self.want(|wanted| wanted.topics.extend(topics.iter().cloned()));
        let known = self.metadata();
        topics.retain(|name| known.topic(name).is_none());
        if topics.is_empty() {
            return Ok(());
        }
        let missing = Wanted {
            topics,
            create_missing: self.inner.wanted.lock().create_missing,
            ..Wanted::default()
        };
        self.fetch(missing, deadline).boxed().await.map(drop)
    }

    /// Fetches the metadata of some or all of the tracked topics, and returns whether it changed.
    async fn fetch(&self, wanted: Wanted, deadline: Instant) -> Result<bool, RequestError> {
        let all = wanted.all;
        let build = move |version: i16| request(&wanted, version);
        let response = self.call_any(deadline, build).await?;
        if response.error_code != 0 {
            return Err(RequestError::Connect {
                address: "any broker".to_owned(),
                reason: crate::error::code(response.error_code).to_string(),
            });
        }
        let changed = self.inner.metadata.send_if_modified(|metadata| {
            // This is read last, so that a topic which another task has just looked up is kept.
            let wanted = self.inner.wanted.lock();
            let mut updated = metadata.updated(&response, all);
            // Drop topics that are no longer requested, or their entries would stay stale forever.
            updated
                .topics
                .retain(|name, _| wanted.all || wanted.topics.contains(name));
            let changed = !is_same(metadata, &updated);
            *metadata = Arc::new(updated);
            changed
        });
        Ok(changed)
    }

    /// Refreshes the metadata with backoff until it includes the topic.
    ///
    /// # Errors
    /// The topic has a non-retriable error, or the deadline passed.
    pub(crate) async fn topic(
        &self,
        name: &str,
        deadline: Instant,
    ) -> Result<Arc<Metadata>, TopicError> {
        let mut last = None;
        let mut awaited = None;
        loop {
            let metadata = self.metadata();
            if metadata
                .topic(name)
                .is_some_and(|topic| !topic.partitions.is_empty())
            {
                return Ok(metadata);
            }
            match metadata.topics.get(name).and_then(|topic| topic.error) {
                Some(error) if !error.is_retriable() => {
                    // Refresh for the next caller, because the error may be fixed, for example by a
                    // new ACL.
                    self.request_refresh();
                    return Err(TopicError::Rejected(error));
                }
                Some(error) => last = Some(error),
                None => {}
            }
            if self.inner.shutdown.is_cancelled() {
                return Err(TopicError::Unreachable(RequestError::Closed));
            }
            if Instant::now() >= deadline {
                return Err(TopicError::TimedOut(last));
            }
            let fetched = if awaited.is_none() {
                awaited = Some(self.await_topic(name));
                self.look_up(BTreeSet::from([name.into()]), deadline).await
            } else {
                self.refresh(deadline).await
            };
            if let Err(error) = fetched
                && !error.is_retriable()
                && !matches!(error, RequestError::NotSentInTime)
            {
                return Err(TopicError::Unreachable(error));
            }
        }
    }
}

/// A failure to get a topic's metadata.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TopicError {
    /// The broker returned a non-retriable error for the topic.
    #[error("{0}")]
    Rejected(ErrorCode),
    /// The topic did not appear in the metadata before the deadline.
    #[error("timed out waiting for topic metadata, last error: {0:?}")]
    TimedOut(Option<ErrorCode>),
    /// The metadata request could not be sent to any broker.
    #[error(transparent)]
    Unreachable(RequestError),
}

fn request(wanted: &Wanted, version: i16) -> MetadataRequest {
    let mut request = MetadataRequest::default();
    request.topics = if wanted.all {
        None
    } else {
        let topics = wanted.topics.iter().map(|name| {
            let name = StrBytes::from_string(name.to_string());
            MetadataRequestTopic::default().with_name(Some(TopicName(name)))
        });
        Some(topics.collect())
    };
    if version >= 4 {
        request.allow_auto_topic_creation = wanted.create_missing;
    }
    request
}

fn is_same(a: &Metadata, b: &Metadata) -> bool {
    let same_topic =
        |a: &Topic, b: &Topic| a.id == b.id && a.error == b.error && a.partitions == b.partitions;
    a.brokers == b.brokers
        && a.topics.len() == b.topics.len()
        && a.topics
            .iter()
            .zip(&b.topics)
            .all(|((a, left), (b, right))| a == b && same_topic(left, right))
}

/// Refreshes the metadata on request and after `metadata_max_age`.
pub(super) async fn refresh_loop(cluster: Cluster) {
    let max_age = cluster.config().metadata_max_age;
    loop {
        let wanted = timeout(max_age, cluster.inner.refresh_wanted.notified()).await;
        loop {
            let deadline = Instant::now() + cluster.config().request_timeout;
            match cluster.refresh(deadline).await {
                Ok(()) | Err(RequestError::Closed) => break,
                Err(error) => {
                    tracing::debug!(%error, on_demand = wanted.is_ok(), "metadata refresh failed");
                }
            }
        }
    }
}

//! Discovers and caches a group or transaction coordinator, and sends requests to it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use ottla_types::{Backoff, BrokerId};
use ottla_wire::{
    ErrorCode, Request,
    messages::{FindCoordinatorRequest, FindCoordinatorResponse},
};

use super::GroupError;
use crate::{
    cluster::{Cluster, ConnectionKind},
    error::{RequestError, code},
    leaders::text,
    metadata::Node,
};

const KEY_TYPE_GROUP: i8 = 0;
const KEY_TYPE_TRANSACTION: i8 = 1;

/// A handle to the coordinator of one group or transactional id; cheap to clone.
#[derive(Clone)]
pub(crate) struct Coordinator {
    cluster: Cluster,
    key: Arc<str>,
    key_type: i8,
    version_max: i16,
    known: Arc<Mutex<Option<BrokerId>>>,
}

impl Coordinator {
    pub(crate) fn new(cluster: Cluster, group: &str) -> Coordinator {
        Coordinator {
            cluster,
            key: group.into(),
            key_type: KEY_TYPE_GROUP,
            version_max: i16::MAX,
            known: Arc::default(),
        }
    }

    pub(crate) fn for_transaction(cluster: Cluster, transactional_id: &str) -> Coordinator {
        Coordinator {
            key_type: KEY_TYPE_TRANSACTION,
            ..Coordinator::new(cluster, transactional_id)
        }
    }

    /// Returns a handle whose requests use an API version of at most `version_max`.
    pub(crate) fn capped(&self, version_max: i16) -> Coordinator {
        Coordinator {
            version_max,
            ..self.clone()
        }
    }

    /// Returns the group id or transactional id.
    pub(crate) fn key(&self) -> &str {
        &self.key
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Clears the cached coordinator, so that the next request rediscovers it.
    pub(crate) fn forget(&self) {
        *self.known.lock() = None;
    }

    /// Sends one request to the coordinator without retrying, discovering it first if necessary.
    pub(crate) async fn call_once<R: Request>(
        &self,
        kind: ConnectionKind,
        deadline: Instant,
        build: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, GroupError> {
        let broker = self.find(deadline).await?;
        let result = self
            .cluster
            .call_capped(broker, kind, self.version_max, deadline, build)
            .await;
        result.map_err(|error| {
            self.forget();
            GroupError::Request(error)
        })
    }

    /// Sends a JoinGroup or SyncGroup request, which may wait until `deadline`, beyond the request
    /// timeout. Aborts if the coordinator moves, because the old coordinator may never respond.
    pub(crate) async fn call_join<R: Request>(
        &self,
        deadline: Instant,
        build: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, GroupError> {
        let broker = self.find(deadline).await?;
        let address = self
            .cluster
            .metadata()
            .brokers
            .get(&broker)
            .map(Node::address);
        let call = self
            .cluster
            .call_long(broker, ConnectionKind::Group, deadline, build);
        let result = tokio::select! {
            biased;
            result = call => result,
            () = self.replaced(broker, deadline) => {
                let reason = "the group coordinator changed";
                let address = address.unwrap_or_default();
                self.cluster.disconnect(&address, ConnectionKind::Group, reason);
                let reason = reason.to_owned();
                Err(RequestError::Disconnected { address, reason })
            }
        };
        result.map_err(|error| {
            self.forget();
            GroupError::Request(error)
        })
    }

    /// Polls FindCoordinator until it returns a broker other than `broker`.
    async fn replaced(&self, broker: BrokerId, deadline: Instant) {
        loop {
            tokio::time::sleep(self.cluster.config().stall_probe_after).await;
            match self.discover(deadline).await {
                Ok(node) if node.id != broker => return,
                Ok(_) => {}
                Err(error) => {
                    let group = self.key();
                    tracing::debug!(group, ?error, "coordinator lookup failed");
                }
            }
        }
    }

    /// Sends a request with retries until `deadline`. `error_of` extracts the response's top-level
    /// error.
    pub(crate) async fn call<R: Request>(
        &self,
        kind: ConnectionKind,
        deadline: Instant,
        build: impl Fn(i16) -> R,
        error_of: impl Fn(&R::Response) -> ErrorCode,
    ) -> Result<R::Response, GroupError> {
        let config = self.cluster.config();
        let mut backoff = Backoff::new(config.retry_backoff, config.retry_backoff_max);
        loop {
            // Limit each attempt, so that an unresponsive coordinator cannot use up the whole
            // deadline.
            let attempt_by = deadline.min(Instant::now() + ATTEMPT_MAX);
            let last = match self.call_once(kind, attempt_by, &build).await {
                Ok(response) => match error_of(&response) {
                    ErrorCode::None => return Ok(response),
                    error if error.is_retriable() => {
                        if needs_rediscovery(error) {
                            self.forget();
                        }
                        error.to_string()
                    }
                    error => return Err(GroupError::Rejected(error)),
                },
                Err(GroupError::TimedOut(last)) => {
                    last.unwrap_or_else(|| RequestError::NotSentInTime.to_string())
                }
                Err(error) if error.is_retriable() => error.to_string(),
                Err(error) => return Err(error),
            };
            let pause = Instant::now() + backoff.next_jittered(rand::random());
            if pause >= deadline || self.cluster.shutdown().is_cancelled() {
                return Err(GroupError::TimedOut(Some(last)));
            }
            sleep_until(pause).await;
        }
    }

    /// Returns the cached coordinator, or retries FindCoordinator until `deadline`.
    pub(crate) async fn find(&self, deadline: Instant) -> Result<BrokerId, GroupError> {
        let known = *self.known.lock();
        if let Some(broker) = known
            && self.cluster.metadata().brokers.contains_key(&broker)
        {
            return Ok(broker);
        }
        let config = self.cluster.config();
        let mut backoff = Backoff::new(config.retry_backoff, config.retry_backoff_max);
        loop {
            let last = match self.discover(deadline).await {
                Ok(node) => {
                    let id = node.id;
                    self.cluster.learn_node(node);
                    *self.known.lock() = Some(id);
                    return Ok(id);
                }
                Err(GroupError::Rejected(error)) if error.is_retriable() => error.to_string(),
                Err(GroupError::Request(error)) if error.is_retriable() => error.to_string(),
                Err(GroupError::Request(RequestError::NotSentInTime)) => {
                    return Err(GroupError::TimedOut(None));
                }
                Err(error) => return Err(error),
            };
            let pause = Instant::now() + backoff.next_jittered(rand::random());
            if pause >= deadline {
                return Err(GroupError::TimedOut(Some(last)));
            }
            sleep_until(pause).await;
        }
    }

    /// Sends FindCoordinator to any available broker.
    async fn discover(&self, deadline: Instant) -> Result<Node, GroupError> {
        let response =
            find_coordinators(&self.cluster, &[&self.key], self.key_type, deadline).await?;
        coordinator_node(&response, 0).map_err(GroupError::Rejected)
    }
}

/// Returns the coordinator of each group, in their order, after one attempt.
pub(super) async fn discover_groups(
    cluster: &Cluster,
    groups: &[&str],
    deadline: Instant,
) -> Vec<Result<BrokerId, GroupError>> {
    let mut found = Vec::new();
    while let rest @ [_, ..] = &groups[found.len()..] {
        let response = match find_coordinators(cluster, rest, KEY_TYPE_GROUP, deadline).await {
            Ok(response) => response,
            Err(error) => {
                found.resize(groups.len(), Err(error));
                break;
            }
        };
        let rows = response.coordinators.iter().enumerate();
        let indexes = BTreeMap::from_iter(rows.map(|(index, row)| (row.key.as_str(), index)));
        // Before version 4, the response is for the first group only.
        let answered = if indexes.is_empty() { &rest[..1] } else { rest };
        found.extend(answered.iter().map(|group| {
            let index = indexes
                .get(group)
                .copied()
                .or(indexes.is_empty().then_some(0));
            let index = index.ok_or_else(|| GroupError::Request(RequestError::missing(group)))?;
            let node = coordinator_node(&response, index).map_err(GroupError::Rejected)?;
            let id = node.id;
            cluster.learn_node(node);
            Ok(id)
        }));
    }
    found
}

/// Sends FindCoordinator to any available broker. Before version 4, it names only the first key.
async fn find_coordinators(
    cluster: &Cluster,
    keys: &[&str],
    key_type: i8,
    deadline: Instant,
) -> Result<FindCoordinatorResponse, GroupError> {
    let keys = Vec::from_iter(keys.iter().map(|key| text(key)));
    let build = move |version: i16| {
        let mut request = FindCoordinatorRequest::default().with_key_type(key_type);
        if version >= 4 {
            request.coordinator_keys.clone_from(&keys);
        } else {
            request.key = keys.first().cloned().unwrap_or_default();
        }
        request
    };
    let response = cluster.call_any(deadline, build).await;
    response.map_err(GroupError::Request)
}

/// Timeout for one attempt of a coordinator request other than JoinGroup and SyncGroup.
pub(super) const ATTEMPT_MAX: Duration = Duration::from_secs(5);

/// Returns whether the error means that the coordinator must be rediscovered.
pub(crate) const fn needs_rediscovery(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable
    )
}

fn coordinator_node(response: &FindCoordinatorResponse, index: usize) -> Result<Node, ErrorCode> {
    let node = |id: i32, host: &str, port: i32| Node {
        id: BrokerId(id),
        host: host.to_owned(),
        port,
        rack: None,
    };
    if let Some(row) = response.coordinators.get(index) {
        return match code(row.error_code) {
            ErrorCode::None => Ok(node(row.node_id.0, &row.host, row.port)),
            error => Err(error),
        };
    }
    match code(response.error_code) {
        ErrorCode::None => Ok(node(response.node_id.0, &response.host, response.port)),
        error => Err(error),
    }
}

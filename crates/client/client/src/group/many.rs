//! Sends a request about many groups to all their coordinators, retrying after coordinator changes.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, future::join_all, stream};
use tokio::time::{Instant, sleep_until};

use ottla_types::{Backoff, BrokerId};
use ottla_wire::{ErrorCode, Request};

use super::{
    GroupError,
    coordinator::{ATTEMPT_MAX, discover_groups},
};
use crate::{
    cluster::{Cluster, ConnectionKind},
    error::RequestError,
};

const GROUPS_PER_REQUEST: usize = 250;
/// How many requests are in flight to one coordinator.
const REQUESTS_MAX: usize = 4;

/// A result for each group, by its id.
pub(crate) type ByGroup<T> = BTreeMap<String, Result<T, GroupError>>;

/// A request that can name several groups.
pub(crate) trait GroupQuery: Sync {
    type Request: Request;
    type Output: Send;
    /// The first version that can name more than one group.
    const SEVERAL_SINCE: i16 = 0;

    fn build(&self, groups: &[&str], version: i16) -> Self::Request;

    /// Splits the response to a request for `groups` into the result of each.
    fn read(
        response: <Self::Request as Request>::Response,
        groups: &[&str],
    ) -> Vec<(String, Result<Self::Output, ErrorCode>)>;
}

/// Returns a result for each of `groups`, retrying until `deadline`.
pub(crate) async fn query_coordinators<Q: GroupQuery>(
    cluster: &Cluster,
    groups: &[&str],
    query: &Q,
    deadline: Instant,
) -> ByGroup<Q::Output> {
    let config = cluster.config();
    let mut backoff = Backoff::new(config.retry_backoff, config.retry_backoff_max);
    let mut pending = Vec::from_iter(BTreeSet::from_iter(groups.iter().copied()));
    let mut results = ByGroup::new();
    loop {
        results.extend(attempt(cluster, &pending, query, deadline).await);
        pending.retain(|group| match results.get_mut(*group) {
            Some(Err(error)) if error.is_retriable() => {
                *error = GroupError::TimedOut(Some(error.to_string()));
                true
            }
            _ => false,
        });
        let pause = Instant::now() + backoff.next_jittered(rand::random());
        if pending.is_empty() || pause >= deadline || cluster.shutdown().is_cancelled() {
            return results;
        }
        sleep_until(pause).await;
    }
}

async fn attempt<Q: GroupQuery>(
    cluster: &Cluster,
    groups: &[&str],
    query: &Q,
    deadline: Instant,
) -> ByGroup<Q::Output> {
    let mut results = ByGroup::new();
    let mut by_broker = BTreeMap::<BrokerId, Vec<&str>>::new();
    for groups in groups.chunks(GROUPS_PER_REQUEST) {
        let found = discover_groups(cluster, groups, deadline).await;
        for (group, found) in groups.iter().zip(found) {
            match found {
                Ok(broker) => by_broker.entry(broker).or_default().push(group),
                Err(error) => drop(results.insert((*group).to_owned(), Err(error))),
            }
        }
    }
    let mut calls = Vec::new();
    for (broker, groups) in &by_broker {
        calls.push(ask(cluster, *broker, groups, query, deadline));
    }
    results.extend(join_all(calls).await.into_iter().flatten());
    results
}

/// Asks one broker about the groups that it coordinates.
async fn ask<Q: GroupQuery>(
    cluster: &Cluster,
    broker: BrokerId,
    groups: &[&str],
    query: &Q,
    deadline: Instant,
) -> ByGroup<Q::Output> {
    let attempt_by = || deadline.min(Instant::now() + ATTEMPT_MAX);
    let connected = cluster.connect(broker, ConnectionKind::Control, attempt_by());
    let negotiated = connected.await.and_then(|connection| {
        let version = connection.version_of::<Q::Request>(i16::MAX)?;
        Ok((connection, version))
    });
    let (connection, version) = match &negotiated {
        Ok((connection, version)) => (connection, *version),
        Err(error) => return failed(groups, error),
    };
    let size = if version < Q::SEVERAL_SINCE {
        1
    } else {
        GROUPS_PER_REQUEST
    };
    let mut calls = Vec::new();
    for groups in groups.chunks(size) {
        calls.push(async move {
            let request = query.build(groups, version);
            let response = match connection.call(version, &request, attempt_by()).await {
                Ok(response) => response,
                Err(error) => return failed(groups, &error),
            };
            let mut results = failed(groups, &RequestError::missing("the group"));
            let read = Q::read(response, groups).into_iter();
            results.extend(read.map(|(id, result)| (id, result.map_err(GroupError::Rejected))));
            results
        });
    }
    let results = stream::iter(calls).buffer_unordered(REQUESTS_MAX);
    results.concat().await
}

fn failed<T>(groups: &[&str], error: &RequestError) -> ByGroup<T> {
    let result = |group: &&str| ((*group).to_owned(), Err(GroupError::Request(error.clone())));
    groups.iter().map(result).collect()
}

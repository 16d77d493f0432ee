//! The handle through which request handlers reach a broker's share sessions and share partitions.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use futures::{FutureExt, future::join_all};
use parking_lot::Mutex;

use ottla_broker::BrokerHandle;
use ottla_budget::Budget;
use ottla_coordinator::share::{
    ConnectionId, SessionUpdate, SessionView, ShareError, ShareSessions,
};
use ottla_ledger::{Tenant, Usage};
use ottla_types::{BrokerId, Offset, PartitionId};

use super::{
    dead_letter,
    exchange::{Exchange, PartitionOutcome, ShareRequest},
    group::{Group, TICK},
    host::{Env, PeerReply, PeerRequest, ShareConfigOf, ShareHost},
    metrics::ShareMetrics,
};
use crate::config::TopicSpec;

type Groups = Arc<Mutex<BTreeMap<String, Arc<Group>>>>;

/// A cloneable handle to the share groups of one broker. Background tasks run only for the groups
/// that are in use.
#[derive(Clone)]
pub struct ShareHandle {
    env: Arc<Env>,
    sessions: Arc<Mutex<ShareSessions>>,
    groups: Groups,
}

impl ShareHandle {
    /// Creates a handle that runs on `host` and finds group coordinators through `offsets_topic`.
    pub fn new(
        broker: BrokerHandle,
        host: Arc<dyn ShareHost>,
        offsets_topic: TopicSpec,
        sessions_max: usize,
        config_of: ShareConfigOf,
    ) -> ShareHandle {
        ShareHandle {
            env: Arc::new(Env {
                broker,
                host,
                offsets_topic,
                config_of,
                counters: Mutex::default(),
                dead_letter_reads: Budget::new("dead_letter_reads", 1),
            }),
            sessions: Arc::new(Mutex::new(ShareSessions::new(sessions_max))),
            groups: Groups::default(),
        }
    }

    /// Opens, continues or closes a session. Pass the result to [`ShareHandle::exchange`].
    ///
    /// # Errors
    /// Fails if the session does not exist, expects another epoch, or does not fit into the session
    /// cache. The session is then unchanged.
    pub fn update_session(
        &self,
        update: &SessionUpdate,
        is_fetch: bool,
    ) -> Result<SessionView, ShareError> {
        self.sessions.lock().update(update, is_fetch)
    }

    /// Applies a request's acknowledgements, acquires records, and waits until the coordinator has
    /// confirmed both. `interrupt` ends the wait for records early.
    ///
    /// Returns the lock duration in milliseconds and the partitions that have something to report.
    /// If the future is dropped, the acknowledgements still take effect and the locks remain.
    pub async fn exchange(
        &self,
        group_id: &str,
        request: ShareRequest,
        interrupt: impl Future<Output = ()>,
    ) -> (u64, BTreeMap<PartitionId, PartitionOutcome>) {
        let group = self.group(group_id, &request.tenant);
        (
            group.config().rules.lock_duration_ms,
            Exchange::run(&group, request, interrupt).await,
        )
    }

    /// Closes the sessions of a connection and releases their locks.
    pub fn disconnect(&self, connection: ConnectionId) {
        let closed = self.sessions.lock().disconnect(connection);
        for (group_id, session) in closed {
            let group = self.groups.lock().get(&group_id).cloned();
            if let Some(group) = group {
                group.change(|leader| leader.release(session));
            }
        }
    }

    /// Returns the log start offset and high watermark of each partition whose leader responds.
    pub async fn log_bounds(&self, ids: Vec<PartitionId>) -> BTreeMap<PartitionId, Range<Offset>> {
        let image = self.env.broker.image();
        let mut by_leader: BTreeMap<Option<BrokerId>, Vec<PartitionId>> = BTreeMap::new();
        for id in ids {
            by_leader
                .entry(image.partition(id).and_then(|record| record.leader()))
                .or_default()
                .push(id);
        }
        let calls = by_leader
            .into_iter()
            .map(|(leader, ids)| self.env.call(move |_| leader, PeerRequest::Bounds(ids)));
        let bounds = join_all(calls)
            .await
            .into_iter()
            .flat_map(|reply| match reply {
                Some(PeerReply::Bounds(bounds)) => bounds,
                _ => Vec::new(),
            });
        bounds.collect()
    }

    /// Returns the usage of `share_sessions`, `share_session_bytes` and `dead_letter_reads`.
    pub fn usage(&self) -> [Usage; 3] {
        let [sessions, session_bytes] = self.sessions.lock().usage();
        [sessions, session_bytes, self.env.dead_letter_reads.usage()]
    }

    pub fn metrics(&self) -> ShareMetrics {
        let (sessions, session_partitions) = self.sessions.lock().counts();
        let counters = *self.env.counters.lock();
        let mut metrics = ShareMetrics {
            counters,
            sessions,
            session_partitions,
            ..ShareMetrics::default()
        };
        let groups: Vec<_> = self.groups.lock().values().cloned().collect();
        for group in groups {
            for (_, partition) in group.leader.lock().partitions() {
                metrics.locked += partition.locked();
                for letters in partition.dead_letters() {
                    metrics.dead_letters_pending +=
                        letters.offsets.end.since(letters.offsets.start);
                }
            }
        }
        metrics
    }

    fn group(&self, id: &str, tenant: &Tenant) -> Arc<Group> {
        let mut groups = self.groups.lock();
        if let Some(group) = groups.get(id) {
            return Arc::clone(group);
        }
        let group = Arc::new(Group::new(Arc::clone(&self.env), id, tenant.clone()));
        groups.insert(id.to_owned(), Arc::clone(&group));
        self.env
            .host
            .spawn(run(Arc::clone(&self.groups), Arc::clone(&group)).boxed());
        group
    }
}

/// Runs a group's background work until it has neither partitions nor requests.
async fn run(groups: Groups, group: Arc<Group>) {
    let timers = async {
        loop {
            group.env.broker.clock().sleep(TICK).await;
            group.on_time();
            let mut groups = groups.lock();
            // The map and this task hold one reference each, so 2 means that no request has one.
            if Arc::strong_count(&group) == 2 && group.leader.lock().is_empty() {
                return drop(groups.remove(&group.id));
            }
        }
    };
    tokio::select! {
        biased;
        () = timers => {}
        () = dead_letter::run(&group) => {}
        () = group.sync() => {}
    }
}

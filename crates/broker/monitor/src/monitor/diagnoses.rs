//! Gathers the evidence for the diagnosis of groups from all brokers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;

use ottla_budget::background;
use ottla_ledger::Ledger;
use ottla_metadata::Image;
use ottla_stats::Diagnosis;
use ottla_types::MonotonicMs;

use super::Monitor;
use crate::{
    activity::{Connection, MemberSession},
    clock::wall_ms,
    diagnosis::{Clients, Evidence, Group, History, Surroundings, diagnose, unconsumed},
    groups::{self, Scanned},
    protocol::{
        Backlog, Position, Query,
        connections::{self, ClientFilter},
    },
};

/// How long to wait for a broker's connections. There may be two rounds.
const CLIENTS_TIMEOUT: Duration = Duration::from_millis(750);
/// For this long after a member has joined, its fetches are looked at even if the group keeps up.
const NEW_MEMBER_MS: u64 = 600_000;
/// Maximum number of partitions with a history, shared among the groups' owners. Each takes up to
/// 500 bytes.
const TRACKED_MAX: usize = 50_000;
/// A history restarts after a gap of this many sampling intervals, as when the broker was paused.
const GAP_INTERVALS: u32 = 3;
const GAP_MIN: Duration = Duration::from_secs(30);

/// The connections of some groups' clients on all brokers.
pub(super) struct Observed {
    now: MonotonicMs,
    connections: Vec<Connection>,
    /// The groups about whose clients every live broker has reported.
    complete: BTreeSet<String>,
}

impl Monitor {
    /// Explains why no group with this id exists, if a client is trying to join it.
    pub async fn diagnose_absent(
        &self,
        group_ids: BTreeSet<String>,
    ) -> BTreeMap<String, Diagnosis> {
        let filter = ClientFilter {
            groups: group_ids.clone(),
            clients: BTreeSet::new(),
        };
        let now = self.state.activity.now();
        let (connections, is_complete) = self.gather_connections(filter, Arc::default()).await;
        let image = self.broker.image();
        // As in a measurement, the lock allows one job at a time.
        let lock = Arc::clone(&self.state.histories).lock_owned().await;
        let job = background().spawn_blocking(move || {
            let _lock = lock;
            let surroundings = Surroundings {
                clients: &Clients::new(&connections),
                is_complete,
                topic_exists: &|name| image.topic(name).is_some(),
            };
            let mut history = History::default();
            history.update(now, &[], &[]);
            let diagnosed = group_ids.into_iter().filter_map(|id| {
                let diagnosis = diagnose(&Evidence::new(&id, None, &[], &history, surroundings))?;
                Some((id, diagnosis))
            });
            diagnosed.collect()
        });
        job.await.unwrap_or_default()
    }

    /// Returns, by group, the topics whose offsets its most recent member has looked up.
    pub(super) fn former_topics(&self) -> BTreeMap<String, Vec<Arc<str>>> {
        let mut lookups = self.state.activity.select(|connection| {
            let session = connection
                .sessions
                .last()
                .filter(|session| !session.member_id.is_empty())?;
            let lookup = connection
                .offset_lookup
                .as_ref()
                .filter(|lookup| !lookup.found_any)?;
            Some((
                session.began_at,
                session.group_id.clone(),
                lookup.topics.clone(),
            ))
        });
        lookups.sort_by_key(|(began_at, ..)| *began_at);
        lookups
            .into_iter()
            .map(|(_, id, topics)| (id, topics))
            .collect()
    }

    /// Gathers the connections of the groups' clients. A periodic measurement leaves out the fetches
    /// of the groups that are evidently healthy.
    pub(super) async fn observe_groups(
        &self,
        groups: &BTreeMap<String, Group>,
        is_periodic: bool,
    ) -> Observed {
        let now = self.state.activity.now();
        let sessions = self.state.activity.select(|connection| {
            let sessions = connection.sessions.iter();
            let sessions = sessions.filter(|session| groups.contains_key(&session.group_id));
            let sessions = sessions.map(|session| {
                (
                    session.group_id.clone(),
                    is_notable(now, connection, session),
                )
            });
            let sessions = Vec::from_iter(sessions);
            (!sessions.is_empty()).then(|| (connection.client.clone(), sessions))
        });
        let notable = sessions.iter().flat_map(|(_, sessions)| sessions);
        let notable = BTreeSet::from_iter(notable.filter(|(_, is)| *is).map(|(id, _)| id));
        let mut complete = BTreeSet::new();
        let mut filter = ClientFilter::default();
        {
            let histories = self.state.histories.lock().await;
            for (id, group) in groups {
                let keeps_up = histories.get(id).is_some_and(History::keeps_up);
                if group.members().is_empty() {
                    filter.groups.insert(id.clone());
                } else if is_periodic && keeps_up && !notable.contains(id) {
                    continue;
                }
                complete.insert(id.clone());
            }
        }
        for (client, sessions) in &sessions {
            if sessions.iter().any(|(id, _)| complete.contains(id)) {
                filter.add(client);
            }
        }
        let local_groups = Arc::new(groups.keys().cloned().collect());
        let (connections, is_complete) = self.gather_connections(filter, local_groups).await;
        complete.retain(|_| is_complete);
        Observed {
            now,
            connections,
            complete,
        }
    }

    /// Returns the matching connections of all live brokers, and whether all of them have responded.
    /// A client that has named one of the groups is included with all its connections. So are this
    /// broker's connections that have named one of `local_groups`.
    async fn gather_connections(
        &self,
        mut filter: ClientFilter,
        local_groups: Arc<BTreeSet<String>>,
    ) -> (Vec<Connection>, bool) {
        let first = self
            .query_connections(&filter, Arc::clone(&local_groups))
            .await;
        let mut has_grown = false;
        for connection in &first.0 {
            if connection
                .group
                .only()
                .is_some_and(|id| filter.groups.contains(id))
            {
                has_grown |= filter.add(&connection.client);
            }
        }
        if has_grown {
            return self
                .query_connections(&filter, Arc::clone(&local_groups))
                .await;
        }
        first
    }

    async fn query_connections(
        &self,
        filter: &ClientFilter,
        local_groups: Arc<BTreeSet<String>>,
    ) -> (Vec<Connection>, bool) {
        let activity = &self.state.activity;
        let local_filter = filter.clone();
        let local = activity.select_in_background(move |connection| {
            let sessions = connection.sessions.iter();
            let ids = sessions.map(|session| session.group_id.as_str());
            let is_local = ids
                .chain(connection.group.only())
                .any(|id| local_groups.contains(id));
            (is_local || local_filter.matches(connection)).then(|| connection.clone())
        });
        let image = self.broker.image();
        let others = image.live_brokers().map(|broker| broker.broker_id);
        let others = others
            .filter(|id| *id != self.broker.broker_id() && *filter != ClientFilter::default());
        let queries = others.map(|id| async move {
            let report = self
                .query(id, Query::Clients(filter.clone()), CLIENTS_TIMEOUT)
                .await?;
            connections::decode(report.connections?, activity.now()).ok()
        });
        let (local, mut reports) = tokio::join!(local, join_all(Vec::from_iter(queries)));
        reports.insert(0, local);
        let is_complete = reports.iter().all(Option::is_some);
        (
            reports.into_iter().flatten().flatten().collect(),
            is_complete,
        )
    }
}

impl Observed {
    /// Adds the measurement to the groups' histories, and sets their diagnoses and what they show
    /// about partitions without a committed offset. `interval` is the time between periodic measurements.
    pub(super) fn diagnose(
        &self,
        scanned: &mut Scanned,
        image: &Image,
        backlogs: &BTreeMap<Position, Backlog>,
        histories: &mut BTreeMap<String, History>,
        interval: Duration,
    ) {
        let clients = Clients::new(&self.connections);
        let gap = (interval * GAP_INTERVALS).max(GAP_MIN);
        let mut tracked = Ledger::new("tracked_partitions", TRACKED_MAX);
        for ((id, lag), group) in scanned.lags.iter_mut().zip(scanned.states.values()) {
            let partitions = groups::diagnosed_partitions(lag, group, image, backlogs);
            let is_current = |history: &History| {
                Duration::from_millis(self.now.ms_since(history.updated_at)) < gap
            };
            let mut history = histories.remove(id).filter(is_current).unwrap_or_default();
            history.update(self.now, &partitions, group.members());
            let surroundings = Surroundings {
                clients: &clients,
                is_complete: self.complete.contains(id),
                topic_exists: &|name| image.topic(name).is_some(),
            };
            let evidence = Evidence::new(id, Some(group), &partitions, &history, surroundings);
            lag.diagnosis = diagnose(&evidence).unwrap_or_default();
            let has_sessions = evidence.has_sessions();
            let findings = unconsumed(&evidence).into_iter().map(|(partition, found)| {
                let seconds = found.seconds(partition, self.now, wall_ms());
                groups::set_uncommitted_seconds(lag, partition, seconds);
                (partition.id, found)
            });
            for (id, found) in Vec::from_iter(findings) {
                history.set_unconsumed(id, found);
            }
            if has_sessions && tracked.admits(&group.owner, history.len()) {
                tracked.charge(&group.owner, history.len());
                histories.insert(id.clone(), history);
            }
        }
    }
}

/// Returns whether a member's fetches matter even if its group has no lag: it may have skipped records
/// when it started.
fn is_notable(now: MonotonicMs, connection: &Connection, session: &MemberSession) -> bool {
    let began_without_offsets = connection
        .offset_lookup
        .as_ref()
        .is_some_and(|lookup| !lookup.found_any);
    now.ms_since(session.began_at) < NEW_MEMBER_MS
        || (began_without_offsets && session.commits.is_none_or(|commits| commits.changes == 1))
}

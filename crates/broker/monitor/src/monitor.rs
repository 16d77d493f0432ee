//! One broker's monitor: its samples, and its responses to queries.

mod cluster;
mod diagnoses;
mod sampler;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};
use parking_lot::Mutex;
use tokio::{runtime::Handle, time::timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use ottla_broker::BrokerHandle;
use ottla_budget::background;
use ottla_coordinator_runtime::{
    PeerStreams, ServeEncoded,
    groups::{GroupError, GroupsHandle},
};
use ottla_metadata::Image;
use ottla_rpc::{monitor::Connections, peer::call::Body};
use ottla_stats::{GroupLag, Rates, TopicStats};
use ottla_types::{BrokerId, Offset, PartitionId};

use crate::{
    activity::ActivityLog,
    clock::wall_ms,
    diagnosis::History,
    groups::{self, Groups},
    positions::Positions,
    protocol::{Backlog, Offsets, Position, Query, QueryError, Report, connections},
    traffic::{Meter, Throughput},
};

/// How long a coordinator waits for a partition leader.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long to wait for a broker, which may itself wait for partition leaders.
const GATHER_TIMEOUT: Duration = Duration::from_secs(2);

/// A cloneable handle to a broker's statistics. [`Monitor::run`] keeps them current.
#[derive(Clone)]
pub struct Monitor {
    broker: BrokerHandle,
    coordinator: GroupsHandle,
    peers: Arc<PeerStreams>,
    runtime: Handle,
    /// The time between periodic measurements.
    interval: Duration,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    positions: Positions,
    activity: Arc<ActivityLog>,
    groups: Mutex<Groups>,
    histories: Arc<tokio::sync::Mutex<BTreeMap<String, History>>>,
    topics: Mutex<BTreeMap<Arc<str>, Meter>>,
    throughput: Mutex<Throughput>,
}

impl Monitor {
    /// Creates a monitor that serves other brokers on `runtime`, away from client traffic, and that
    /// samples topics and groups every `interval`.
    pub fn new(
        broker: BrokerHandle,
        coordinator: GroupsHandle,
        runtime: Handle,
        interval: Duration,
    ) -> Monitor {
        Monitor {
            peers: Arc::new(PeerStreams::new(broker.clone())),
            broker,
            coordinator,
            runtime,
            interval,
            state: Arc::default(),
        }
    }

    /// Returns the log in which the gateway must record what its clients do.
    pub fn activity(&self) -> Arc<ActivityLog> {
        Arc::clone(&self.state.activity)
    }

    /// Returns the function that serves the queries of other brokers.
    pub fn server(&self) -> ServeEncoded {
        let monitor = self.clone();
        Arc::new(move |query| {
            let task = monitor.runtime.spawn(monitor.clone().serve(query));
            let task = AbortOnDropHandle::new(task);
            task.map(|report| report.ok().flatten()).boxed()
        })
    }

    /// Responds to another broker's query. It times out when the caller does, because the stream
    /// between brokers cannot cancel a single call.
    async fn serve(self, query: Bytes) -> Option<Bytes> {
        let own = self.broker.broker_id();
        let query = Query::decode(query).ok()?;
        Some(self.query(own, query, GATHER_TIMEOUT).await?.encode())
    }

    /// Returns the current watermarks of the partitions that this broker leads, and the last sample
    /// of the groups that it coordinates, without history.
    pub fn local_offsets(&self) -> Offsets {
        Offsets {
            watermarks: self.watermarks().into_iter().collect(),
            groups: self.sampled_groups(true).into_iter().collect(),
        }
    }

    /// Returns the traffic of each topic on this broker, averaged over about 15 minutes.
    pub fn average_rates(&self) -> BTreeMap<Arc<str>, Rates> {
        let meters = self.state.topics.lock();
        meters
            .iter()
            .map(|(name, meter)| (Arc::clone(name), meter.average))
            .collect()
    }

    /// Queries a broker, which may be this one. The future is boxed because a response to one query
    /// may need another.
    fn query(
        &self,
        peer: BrokerId,
        query: Query,
        limit: Duration,
    ) -> BoxFuture<'_, Option<Report>> {
        let report = async move {
            if peer == self.broker.broker_id() {
                return self.respond(query).await;
            }
            let reply = self
                .peers
                .call_encoded(peer, Body::Statistics(query.encode()));
            Report::decode(reply.await.ok_or("the call failed")?)
        };
        async move {
            let error: QueryError = match timeout(limit, report).await {
                Ok(Ok(report)) => return Some(report),
                Ok(Err(error)) => error,
                Err(elapsed) => elapsed.into(),
            };
            debug!(%peer, %error, "statistics query failed");
            None
        }
        .boxed()
    }

    async fn respond(&self, query: Query) -> Result<Report, QueryError> {
        let state = &self.state;
        let mut report = Report::default();
        match query {
            Query::Backlogs(positions) => {
                report.backlogs = state.positions.backlogs(&self.broker, &positions).await;
            }
            Query::Throughput(after_ms) => {
                report.throughput = state
                    .throughput
                    .lock()
                    .after(self.broker.broker_id(), after_ms);
            }
            Query::Topics(names) => report.topics = self.local_topics(names),
            Query::Groups => report.groups = self.sampled_groups(false),
            Query::GroupDetails(ids) => {
                let mut measured = self.measure(Some(ids.iter().cloned().collect())).await?;
                let mut sampled = state.groups.lock();
                for id in &ids {
                    if !measured.contains_key(id) {
                        sampled.remove(id);
                    }
                }
                for (id, group) in &mut measured {
                    let earlier = sampled.get(id).map(|group| group.history.clone());
                    groups::extend_history(group, earlier.unwrap_or_default(), wall_ms());
                }
                report.groups = measured.into_iter().collect();
            }
            Query::Offsets => {
                report.watermarks = self.watermarks();
                report.groups = self.sampled_groups(true);
            }
            Query::Clients(filter) => {
                let selected = state.activity.select_in_background(move |connection| {
                    filter
                        .matches(connection)
                        .then(|| connections::encode(connection))
                });
                report.connections = selected.await.map(|connections| Connections {
                    connections,
                    now: state.activity.now().0,
                });
            }
        }
        Ok(report)
    }

    /// Measures and diagnoses the local groups in `ids`, or all. High watermarks are read after the
    /// committed offsets, so lag is never understated.
    async fn measure(&self, ids: Option<BTreeSet<String>>) -> Result<Groups, GroupError> {
        let image = self.broker.image();
        let is_periodic = ids.is_none();
        let former_topics = self.former_topics();
        let scan =
            groups::read_committed(&self.coordinator, Arc::clone(&image), ids, former_topics);
        let mut scanned = scan.await?;
        let (backlogs, observed) = tokio::join!(
            self.backlogs(&scanned.lags, &image),
            self.observe_groups(&scanned.states, is_periodic)
        );
        groups::set_lag(&mut scanned.lags, &image, &backlogs, wall_ms());
        // Clients choose the size of the evidence. The lock limits this to one job at a time.
        let mut histories = Arc::clone(&self.state.histories).lock_owned().await;
        let interval = self.interval;
        let job = background().spawn_blocking(move || {
            observed.diagnose(&mut scanned, &image, &backlogs, &mut histories, interval);
            if is_periodic {
                histories.retain(|id, _| scanned.lags.contains_key(id));
            }
            scanned.lags
        });
        job.await.map_err(|_| GroupError::CoordinatorNotAvailable)
    }

    /// Asks the leaders for the backlog behind each committed offset.
    async fn backlogs(&self, groups: &Groups, image: &Image) -> BTreeMap<Position, Backlog> {
        let by_leader = groups::positions_by_leader(groups, image);
        let mut queries = Vec::new();
        for (leader, positions) in &by_leader {
            let query = Query::Backlogs(positions.iter().copied().collect());
            queries.push(self.query(*leader, query, LEADER_TIMEOUT));
        }
        let backlogs = join_all(queries)
            .await
            .into_iter()
            .zip(by_leader.into_values())
            .flat_map(|(report, positions)| {
                positions
                    .into_iter()
                    .zip(report.unwrap_or_default().backlogs)
            })
            .filter_map(|(position, backlog)| Some((position, backlog?)));
        backlogs.collect()
    }

    fn watermarks(&self) -> Vec<(PartitionId, (Offset, Offset))> {
        let replicas = self.broker.all_replica_gauges().into_iter();
        let led = replicas.filter(|replica| replica.is_leader);
        led.map(|replica| {
            (
                replica.id,
                (replica.log_start_offset, replica.high_watermark),
            )
        })
        .collect()
    }

    /// Copies the last sample of each group that this broker still coordinates, without history.
    fn sampled_groups(&self, with_partitions: bool) -> Vec<(String, GroupLag)> {
        let image = self.broker.image();
        let sampled = self.state.groups.lock();
        let local = sampled.iter().filter(|(id, _)| {
            let partition = self.coordinator.topic().partition_for(&image, id);
            partition.is_some_and(|(_, record)| record.leader() == Some(self.broker.broker_id()))
        });
        let copy = |group: &GroupLag| GroupLag {
            kind: group.kind.clone(),
            state: group.state.clone(),
            topics: group.topics.clone(),
            partitions: if with_partitions {
                group.partitions.clone()
            } else {
                Vec::new()
            },
            history: Vec::new(),
            diagnosis: group.diagnosis.clone(),
            ..*group
        };
        local.map(|(id, group)| (id.clone(), copy(group))).collect()
    }

    fn local_topics(&self, names: Option<Vec<String>>) -> Vec<(String, TopicStats)> {
        let image = self.broker.image();
        let names = names.unwrap_or_else(|| image.topic_ids.keys().cloned().collect());
        let stats = |name: String| {
            let topic = image.topic(&name)?;
            let meter = self.state.topics.lock().get(name.as_str()).copied();
            let mut stats = TopicStats {
                rates: meter.unwrap_or_default().rates,
                ..TopicStats::default()
            };
            let replicas = topic.partitions.keys().filter_map(|&partition| {
                self.broker.replica_gauges(PartitionId {
                    topic_id: topic.topic_id,
                    partition,
                })
            });
            for replica in replicas.filter(|replica| replica.is_leader) {
                stats.records += replica
                    .high_watermark
                    .since(replica.log_start_offset)
                    .unsigned_abs();
                stats.size_bytes += replica.size_bytes;
            }
            Some((name, stats))
        };
        names.into_iter().filter_map(stats).collect()
    }
}

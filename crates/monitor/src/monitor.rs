//! One broker's monitor: its samples, and its responses to queries.

mod cluster;
mod sampler;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};
use parking_lot::Mutex;
use tokio::{runtime::Handle, time::timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status, service::Routes};
use tracing::debug;

use ottla_broker::BrokerHandle;
use ottla_coordinator_runtime::groups::{GroupError, GroupsHandle};
use ottla_rpc::monitor::{
    Payload,
    monitor_server::{self, MonitorServer},
};
use ottla_stats::{GroupLag, TopicStats};
use ottla_types::{BrokerId, PartitionId};

use crate::{
    clock::wall_ms,
    groups::{self, Groups},
    peers::{MESSAGE_BYTES_MAX, Peers, QueryError},
    positions::Positions,
    protocol::{GroupRow, Offsets, Query, Report},
    traffic::{Meter, Throughput},
};

/// How long a coordinator waits for a partition leader.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A cloneable handle to a broker's statistics. [`Monitor::run`] keeps them current.
#[derive(Clone)]
pub struct Monitor {
    broker: BrokerHandle,
    coordinator: GroupsHandle,
    runtime: Handle,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    peers: Peers,
    positions: Positions,
    groups: Mutex<Groups>,
    topics: Mutex<BTreeMap<Arc<str>, Meter>>,
    throughput: Mutex<Throughput>,
}

impl Monitor {
    /// Creates a monitor that serves other brokers on `runtime`, away from client traffic.
    #[must_use]
    pub fn new(broker: BrokerHandle, coordinator: GroupsHandle, runtime: Handle) -> Monitor {
        Monitor {
            broker,
            coordinator,
            runtime,
            state: Arc::default(),
        }
    }

    /// Adds the monitor's gRPC service to those of the inter-broker listener.
    #[must_use]
    pub fn add_to(&self, routes: Routes) -> Routes {
        routes.add_service(
            MonitorServer::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX),
        )
    }

    /// Returns the current watermarks of the partitions that this broker leads, and the last sample
    /// of the groups that it coordinates, without history.
    #[must_use]
    pub fn local_offsets(&self) -> Offsets {
        let watermarks = self
            .broker
            .all_replica_gauges()
            .into_iter()
            .filter(|replica| replica.is_leader)
            .map(|replica| {
                (
                    replica.id,
                    (replica.log_start_offset, replica.high_watermark),
                )
            });
        let copy = |id: &str, group: &GroupLag| {
            let group = GroupLag {
                kind: group.kind.clone(),
                state: group.state.clone(),
                topics: group.topics.clone(),
                partitions: group.partitions.clone(),
                history: Vec::new(),
                ..*group
            };
            (id.to_owned(), group)
        };
        Offsets {
            watermarks: watermarks.collect(),
            groups: self.sampled_groups(copy).into_iter().collect(),
        }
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
                self.respond(query).await
            } else {
                self.state.peers.query(&self.broker, peer, &query).await
            }
        };
        async move {
            let error: QueryError = match timeout(limit, report).await {
                Ok(Ok(report)) => return Some(report),
                Ok(Err(error)) => error,
                Err(elapsed) => elapsed.into(),
            };
            debug!(%peer, %error, "statistics query failed");
            self.state.peers.disconnect(peer);
            None
        }
        .boxed()
    }

    async fn respond(&self, query: Query) -> Result<Report, QueryError> {
        let (state, mut report) = (&self.state, Report::default());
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
            Query::Groups => report.groups = self.sampled_groups(GroupRow::new),
            Query::GroupDetails(ids) => {
                report.offsets.groups = self.measure(Some(ids.iter().cloned().collect())).await?;
                let mut sampled = state.groups.lock();
                for id in &ids {
                    if !report.offsets.groups.contains_key(id) {
                        sampled.remove(id);
                    }
                }
                for (id, group) in &mut report.offsets.groups {
                    let earlier = sampled.get(id).map(|group| group.history.clone());
                    groups::extend_history(group, earlier.unwrap_or_default(), wall_ms());
                }
            }
            Query::Offsets => report.offsets = self.local_offsets(),
        }
        Ok(report)
    }

    /// Measures the local groups in `ids`, or all. High watermarks are read after the committed
    /// offsets, so lag is never understated.
    async fn measure(&self, ids: Option<BTreeSet<String>>) -> Result<Groups, GroupError> {
        let image = self.broker.image();
        let mut groups = groups::read_committed(&self.coordinator, Arc::clone(&image), ids).await?;
        let by_leader = groups::positions_by_leader(&groups, &image);
        let mut queries = Vec::new();
        for (leader, positions) in &by_leader {
            let query = Query::Backlogs(positions.iter().copied().collect());
            queries.push(self.query(*leader, query, LEADER_TIMEOUT));
        }
        let backlogs = (join_all(queries)
            .await
            .into_iter()
            .zip(by_leader.into_values()))
        .flat_map(|(report, positions)| {
            positions
                .into_iter()
                .zip(report.unwrap_or_default().backlogs)
        })
        .filter_map(|(position, backlog)| Some((position, backlog?)));
        groups::set_lag(&mut groups, &image, &backlogs.collect(), wall_ms());
        Ok(groups)
    }

    /// Copies from the last sample of each group that this broker still coordinates.
    fn sampled_groups<T>(&self, copy: impl Fn(&str, &GroupLag) -> T) -> Vec<T> {
        let (image, sampled) = (self.broker.image(), self.state.groups.lock());
        let local = sampled.iter().filter(|(id, _)| {
            let partition = self.coordinator.topic().partition_for(&image, id);
            partition.is_some_and(|(_, record)| record.leader == Some(self.broker.broker_id()))
        });
        local.map(|(id, group)| copy(id, group)).collect()
    }

    fn local_topics(&self, names: Option<Vec<String>>) -> BTreeMap<String, TopicStats> {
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

#[tonic::async_trait]
impl monitor_server::Monitor for Monitor {
    async fn query(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let monitor = self.clone();
        let task = AbortOnDropHandle::new(self.runtime.spawn(async move {
            let query = ottla_metadata::decode(&request.get_ref().body)?;
            Ok::<_, QueryError>(ottla_metadata::encode(&monitor.respond(query).await?))
        }));
        match task.await.unwrap_or_else(|error| Err(error.into())) {
            Ok(body) => Ok(Response::new(Payload { body: body.into() })),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }
}

//! The gRPC service that brokers call.
//!
//! An inactive controller responds with a hint to the active one. A request with the wrong cluster
//! id is rejected first (guarantee `unique-node-identity`).

mod execute;
mod growth;
mod session;
mod subscribe;

use std::{
    collections::BTreeSet,
    pin::Pin,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use futures::Stream;
use tokio::{sync::Semaphore, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{Request, Response, Status, Streaming};

use ottla_metadata::{CommandError, balancer};
use ottla_rpc::{
    controller::{
        BalancerReply, BalancerRequest, CheckLoginsRequest, DescribeQuorumReply,
        DescribeQuorumRequest, ExecuteReply, ExecuteRequest, Heartbeat, HeartbeatReply, LeaderHint,
        LoginReport, MetadataUpdate, QuorumReplica, SubscribeRequest, balancer_reply,
        controller_server,
    },
    convert,
};
use ottla_types::BrokerId;

use crate::{
    balancer::BalancerHub,
    cluster::Cluster,
    formation::Formation,
    leadership::{Active, ActiveWatch},
    peers::Peers,
    raft::{Quorum, ReplicaKey, Role},
    sessions::SessionHub,
};

/// The maximum number of proposals in flight. Further requests get a retriable error.
const PROPOSALS_MAX: usize = 256;
/// How long a request waits for a newly elected raft leader to become active.
const ACTIVATION_WAIT: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(crate) struct ControllerService {
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) sessions: Arc<SessionHub>,
    pub(crate) balancer: Arc<BalancerHub>,
    pub(crate) active: ActiveWatch,
    pub(crate) formation: Arc<Formation>,
    /// One permit, held from the validation of a voter or level change until it is committed.
    pub(crate) voter_request: Arc<Semaphore>,
    pub(crate) permits: Arc<Semaphore>,
    pub(crate) pending_growth: Arc<growth::PendingGrowth>,
    pub(crate) tasks: TaskTracker,
    pub(crate) shutdown: CancellationToken,
    pub(crate) rejections: Arc<AtomicU64>,
}

pub(crate) fn proposal_permits() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(PROPOSALS_MAX))
}

impl ControllerService {
    fn check_cluster(&self, cluster_id: &str) -> Result<(), Status> {
        if self.peers.same_cluster(cluster_id) {
            return Ok(());
        }
        self.rejections
            .fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        Err(crate::raft::other_cluster(&self.peers.cluster_id()))
    }

    /// Rejects a broker whose image came from a different quorum, because this log's records do not
    /// apply to it.
    fn check_formation(&self, formation_id: &[u8]) -> Result<(), Status> {
        if formation_id.is_empty() {
            return Ok(());
        }
        let theirs = convert::uuid(formation_id, "formation_id")
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        if self.cluster.read(|image, _| image.formation()) == Some(theirs) {
            return Ok(());
        }
        self.rejections
            .fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let reason = CommandError::ForgottenByControllers.to_string();
        Err(Status::failed_precondition(reason))
    }

    /// Returns the current activation if this controller is active, waiting briefly if it has just
    /// been elected.
    async fn active(&self) -> Option<Arc<Active>> {
        if let Some(active) = self.active.borrow().clone() {
            return Some(active);
        }
        if self.quorum.state().role != Role::Leader {
            return None;
        }
        let mut active = self.active.clone();
        let begun = active.wait_for(Option::is_some);
        let begun = tokio::time::timeout(ACTIVATION_WAIT, begun).await;
        begun.ok()?.ok()?.clone()
    }

    fn hint(&self) -> LeaderHint {
        let leader = self.quorum.state().leader.map(|leader| leader.node_id);
        let leader = leader.filter(|leader| *leader != self.quorum.me().node_id);
        self.hint_of(leader)
    }

    fn hint_of(&self, leader: Option<BrokerId>) -> LeaderHint {
        LeaderHint {
            node_id: leader.map_or(-1, BrokerId::get),
            address: leader
                .and_then(|id| self.peers.address(id))
                .map(|address| address.to_string())
                .unwrap_or_default(),
        }
    }

    fn replica(&self, key: ReplicaKey) -> QuorumReplica {
        let state = self.quorum.state();
        let me = self.quorum.me();
        let (end, ago) = if key == me {
            (state.last_log.map(|id| id.index), Some(0))
        } else {
            let ago = self
                .peers
                .last_response(key)
                .map(|at| at.elapsed().as_millis());
            (state.matched.get(&key).copied().flatten(), ago)
        };
        let address = self.peers.address(key.node_id).unwrap_or_default();
        let report = self
            .peers
            .links
            .lock()
            .report_of(key.node_id, Instant::now());
        QuorumReplica {
            has_broker: report.as_ref().is_some_and(|report| report.has_broker),
            links: report.map(|report| report.links.into()),
            host: address.host,
            port: address.port.into(),
            node_id: key.node_id.get(),
            directory_id: convert::uuid_bytes(key.directory_id),
            log_end_index: end.and_then(|end| i64::try_from(end).ok()).unwrap_or(-1),
            last_answer_ms_ago: ago.and_then(|ago| i64::try_from(ago).ok()).unwrap_or(-1),
        }
    }

    /// Returns the connected brokers that are not among `members`, as observers.
    fn broker_observers(&self, members: &BTreeSet<ReplicaKey>) -> Vec<QuorumReplica> {
        let brokers = self.cluster.read(|image, _| image.brokers.clone());
        let brokers = brokers.values().filter_map(|broker| {
            let id = broker.broker_id;
            let (index, age) = self.sessions.progress(id)?;
            let directory_id = broker.directory_ids.first().copied().unwrap_or_default();
            let is_member = members.iter().any(|key| key.node_id == id);
            (!is_member).then(|| QuorumReplica {
                node_id: id.get(),
                directory_id: convert::uuid_bytes(directory_id),
                log_end_index: i64::try_from(index).unwrap_or(-1),
                last_answer_ms_ago: i64::try_from(age.as_millis()).unwrap_or(-1),
                ..QuorumReplica::default()
            })
        });
        brokers.collect()
    }
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl controller_server::Controller for ControllerService {
    async fn execute(
        &self,
        request: Request<ExecuteRequest>,
    ) -> Result<Response<ExecuteReply>, Status> {
        let request = request.into_inner();
        let result = self.propose(&request.cluster_id, &request.command).await?;
        Ok(Response::new(ExecuteReply {
            result: Some(result),
        }))
    }

    type SessionStream = ResponseStream<HeartbeatReply>;

    async fn session(
        &self,
        request: Request<Streaming<Heartbeat>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        Ok(Response::new(self.open_session(request.into_inner())))
    }

    type SubscribeStream = ResponseStream<MetadataUpdate>;

    async fn subscribe(
        &self,
        request: Request<SubscribeRequest>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let request = request.into_inner();
        self.check_cluster(&request.cluster_id)?;
        let Some(active) = self.active().await else {
            let hint = self.hint();
            let text = format!("not active; {} is, at {:?}", hint.node_id, hint.address);
            return Err(Status::failed_precondition(text));
        };
        self.check_formation(&request.formation_id)?;
        self.check_history(&active, &request).await?;
        Ok(Response::new(
            self.open_subscription(active, request.from_index),
        ))
    }

    async fn balancer(
        &self,
        request: Request<BalancerRequest>,
    ) -> Result<Response<BalancerReply>, Status> {
        let request = request.into_inner();
        self.check_cluster(&request.cluster_id)?;
        let request = balancer::Request::try_from(request.call.unwrap_or_default())
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let result = match self.active().await {
            Some(_) => self
                .balancer
                .call(request)
                .await
                .map(|status| balancer_reply::Result::Status(status.into())),
            None => Some(balancer_reply::Result::NotActive(self.hint())),
        };
        Ok(Response::new(BalancerReply { result }))
    }

    async fn check_logins(
        &self,
        request: Request<CheckLoginsRequest>,
    ) -> Result<Response<LoginReport>, Status> {
        self.check_cluster(&request.get_ref().cluster_id)?;
        let voters = self.quorum.state().all_voters();
        Ok(Response::new(self.peers.check_logins(&voters).await))
    }

    async fn describe_quorum(
        &self,
        request: Request<DescribeQuorumRequest>,
    ) -> Result<Response<DescribeQuorumReply>, Status> {
        self.check_cluster(&request.into_inner().cluster_id)?;
        let is_active = self.active().await.is_some();
        let state = self.quorum.state();
        // Do not name this controller as leader unless it is active: Raft still calls it leader
        // after it has lost its majority.
        let leader = state
            .leader
            .filter(|leader| is_active || *leader != self.quorum.me());
        let members = &(&state.all_voters() | &state.learners) | &state.settled_voters;
        let learners = members.difference(&state.settled_voters);
        let mut observers: Vec<_> = learners.map(|key| self.replica(*key)).collect();
        observers.extend(self.broker_observers(&members));
        let (cluster_id, formation_id) = self
            .cluster
            .read(|image, _| (image.cluster_id.clone(), image.formation_id));
        Ok(Response::new(DescribeQuorumReply {
            cluster_id: cluster_id.unwrap_or_default(),
            finalized_level: self.cluster.level.get().0.into(),
            formation_id: convert::uuid_bytes(formation_id),
            node_id: self.quorum.me().node_id.get(),
            leader_id: leader.map_or(-1, |leader| leader.node_id.get()),
            term: state.term,
            committed_index: state.applied.unwrap_or(0),
            voters: state
                .settled_voters
                .iter()
                .map(|key| self.replica(*key))
                .collect(),
            observers,
        }))
    }
}

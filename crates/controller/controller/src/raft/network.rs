//! openraft's calls to other controllers, over gRPC.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::{Serialize, de::DeserializeOwned};
use tonic::{Response, Status, transport::Channel};

use ottla_rpc::raft::{RaftMessage, raft_client::RaftClient};

use super::freshness::Report;
use super::message::{AppendEntriesResponse, VoteMessage, decode_body, split_snapshot};
use super::shared::Shared;
use super::types::{Address, ReplicaKey, Snapshot, TypeConfig, Vote};
use crate::{call_stream::CallStream, config::Voter, peers::Peers};

/// Pause after a call that could not be delivered.
const BACKOFF: Duration = Duration::from_millis(100);

type CallError = RPCError<TypeConfig>;

#[derive(Clone)]
pub(super) struct Network {
    pub(super) peers: Arc<Peers>,
    pub(super) shared: Arc<Shared>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = RaftConnection;

    async fn new_client(&mut self, target: ReplicaKey, node: &Address) -> RaftConnection {
        // Prefer the configured address, which may be newer than the one in the stored membership.
        let configured = self.peers.voters().get(&target.node_id).map(Voter::address);
        let client = self.peers.client_at(configured.as_ref().unwrap_or(node));
        RaftConnection {
            peers: self.peers.clone(),
            shared: self.shared.clone(),
            target,
            client,
            heartbeats: CallStream::default(),
        }
    }
}

/// A connection to one raft peer. Messages name its directory id, so a node with a replaced disk
/// rejects them.
pub(super) struct RaftConnection {
    peers: Arc<Peers>,
    shared: Arc<Shared>,
    target: ReplicaKey,
    client: Option<RaftClient<Channel>>,
    heartbeats: CallStream<RaftMessage, RaftMessage>,
}

impl RaftConnection {
    fn client(&self) -> Result<RaftClient<Channel>, Unreachable<TypeConfig>> {
        let missing = || Unreachable::from_string(format!("no address for {}", self.target));
        self.client.clone().ok_or_else(missing)
    }

    fn message(&self, body: &impl Serialize) -> RaftMessage {
        let message = self
            .peers
            .envelope(self.target, ottla_metadata::codec::encode(body));
        let mut traffic = self.shared.traffic.lock();
        traffic.requests += 1;
        traffic.request_bytes += message.body.len() as u64;
        message
    }

    /// Awaits and decodes a response. openraft leaves deadlines to the transport.
    async fn response<T: DeserializeOwned>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<Response<RaftMessage>, Status>>,
    ) -> Result<T, CallError> {
        let reply = tokio::time::timeout(limit, call)
            .await
            .map_err(|elapsed| NetworkError::new(&elapsed))?
            .map_err(|status| Unreachable::new(&status))?;
        self.peers.record_response(self.target);
        let mut traffic = self.shared.traffic.lock();
        traffic.responses += 1;
        traffic.response_bytes += reply.get_ref().body.len() as u64;
        Ok(decode_body(&reply.into_inner().body).map_err(|status| NetworkError::new(&status))?)
    }

    /// Accepts a vote response only if the voter's report does not show this candidate's log to be
    /// stale (guarantee `durable-metadata`).
    fn count_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
        report: Report,
        response: VoteResponse<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, Unreachable<TypeConfig>> {
        self.shared.on_report(self.target, report);
        let allowed = self
            .shared
            .freshness
            .lock()
            .check_candidate(request.last_log_id);
        allowed.map_err(|reason| Unreachable::new(&reason))?;
        Ok(response)
    }
}

impl RaftNetworkV2<TypeConfig> for RaftConnection {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, CallError> {
        let acknowledged = self.shared.acknowledged.lock().get(self.target, rpc.vote);
        let mut client = self.client()?;
        let message = self.message(&rpc);
        let response = if rpc.entries.is_empty() {
            let mut heartbeats = std::mem::take(&mut self.heartbeats);
            let call = heartbeats.call(message, |requests| client.heartbeats(requests));
            let response = self.response(option.hard_ttl(), call).await?;
            self.heartbeats = heartbeats;
            response
        } else {
            let call = client.append_entries(message);
            self.response(option.hard_ttl(), call).await?
        };
        Ok(match (response, rpc.prev_log_id) {
            (AppendEntriesResponse::Success, previous) => {
                let last = rpc.entries.last().map(|entry| entry.log_id).or(previous);
                let mut acknowledged = self.shared.acknowledged.lock();
                acknowledged.record(self.target, rpc.vote, last);
                Ok(last)
            }
            (AppendEntriesResponse::Conflict, Some(log_id)) if Some(log_id) > acknowledged => {
                Err(AppendError::Conflict { log_id, hint: None })
            }
            (AppendEntriesResponse::Conflict, _) => {
                // This term's replication progress counts entries that the follower no longer has.
                // Ending the term is always safe, and the next leader starts without that progress.
                tracing::error!(
                    follower = %self.target,
                    acknowledged = acknowledged.map(|id| id.index),
                    "a controller lost entries that it had acknowledged; starting a new term"
                );
                self.shared.log_reversions.fetch_add(1, Ordering::Relaxed);
                let next = Vote::new(rpc.vote.leader_id.term + 1, self.target);
                Err(AppendError::HigherVote(next))
            }
            (AppendEntriesResponse::HigherVote(vote), _) => Err(AppendError::HigherVote(vote)),
        })
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let last = snapshot.meta.last_log_id;
        let messages: Vec<RaftMessage> = split_snapshot(vote, snapshot)
            .into_iter()
            .map(|body| self.peers.envelope(self.target, body))
            .collect();
        let count = u32::try_from(messages.len()).unwrap_or(u32::MAX);
        let limit = option.hard_ttl().saturating_mul(count); // The timeout is per chunk.
        let mut client = self.client()?;
        let call = client.install_snapshot(futures::stream::iter(messages));
        let response: SnapshotResponse<TypeConfig> = tokio::select! {
            closed = cancel => return Err(closed.into()),
            response = self.response(limit, call) => {
                response.map_err(|error| Unreachable::new(&error))?
            }
        };
        if response.vote <= vote {
            self.shared
                .acknowledged
                .lock()
                .record(self.target, vote, last);
        }
        Ok(response)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, CallError> {
        let mut client = self.client()?;
        let call = client.pre_vote(self.message(&(self.shared.report(), VoteMessage::from(&rpc))));
        let (report, response) = self.response(option.hard_ttl(), call).await?;
        Ok(self.count_vote(&rpc, report, response)?)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, CallError> {
        let mut client = self.client()?;
        let call = client.vote(self.message(&(self.shared.report(), VoteMessage::from(&rpc))));
        let (report, response) = self.response(option.hard_ttl(), call).await?;
        Ok(self.count_vote(&rpc, report, response)?)
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, CallError> {
        let mut client = self.client()?;
        let call = client.transfer_leader(self.message(&rpc));
        self.response(option.hard_ttl(), call).await
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}

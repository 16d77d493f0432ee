//! Handles raft requests from other controllers.
//!
//! # Invariants
//! * A message from another cluster, or addressed to another directory id, has no effect (guarantee
//!   `unique-node-identity`).
//! * A message that fails the checks in [`super::guards`] has no effect.
//! * A message from a quorum that a recovery has separated from this quorum has no effect
//!   (guarantee `safe-quorum-recovery`).
//! * This node never follows a leader whose log contradicts its own committed entries (guarantee
//!   `durable-metadata`).

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream::FuturesUnordered};
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use ottla_rpc::{
    convert,
    raft::{IdentifyReply, IdentifyRequest, PingReply, PingRequest, RaftMessage, raft_server},
};
use ottla_types::{BrokerId, TopicId};

use super::freshness::Report;
use super::guards::{check_log, check_sender, same_history};
use super::message::{
    AppendEntriesResponse, SnapshotHeader, VoteMessage, collect_snapshot, decode_body, next_part,
};
use super::quorum::Quorum;
use super::quorum_state::Role;
use super::types::{Address, LogId, ReplicaKey, Snapshot, TypeConfig, Vote};
use crate::{
    call_stream::{self, Responses},
    config::Voter,
    contact::Contact,
    peers::Peers,
    relation::Relation,
};

/// The timeout for calling back a peer at its configured address, to detect a copied store. The
/// peer's own timeout is twice as long.
const CALL_BACK_LIMIT: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub(crate) struct RaftService {
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) contact: Arc<Contact>,
    /// The value of `metadata.log.dir`.
    pub(crate) data_dir: PathBuf,
    /// A leader is considered deposed if no majority has acknowledged it for this long.
    pub(crate) quorum_limit: Duration,
    pub(crate) snapshot_timeout: Duration,
    /// Cancelled when this controller begins to stop and must not accept a leadership transfer.
    pub(crate) resigning: CancellationToken,
    pub(crate) shutdown: CancellationToken,
}

impl RaftService {
    /// Validates a message's cluster id, recipient and level, and returns its sender.
    async fn open(&self, message: &RaftMessage) -> Result<ReplicaKey, Status> {
        if !self.peers.same_cluster(&message.cluster_id) {
            return Err(other_cluster(&self.peers.cluster_id()));
        }
        let to = ReplicaKey::parse(message.to_node_id, &message.to_directory_id)?;
        if to != self.quorum.me() {
            let me = self.quorum.me();
            return Err(Status::not_found(format!("this is {me}, not {to}")));
        }
        let from = ReplicaKey::parse(message.from_node_id, &message.from_directory_id)?;
        if from == to {
            return Err(Status::invalid_argument(
                "the sender has this controller's identity",
            ));
        }
        if !message.lineage.is_empty() && !self.accept_lineage(&message.lineage).await {
            return Err(Status::failed_precondition("this is another quorum"));
        }
        self.quorum
            .check_level(convert::level(message.finalized_level))?;
        Ok(from)
    }

    /// Returns whether `lineage` is that of this controller's quorum.
    ///
    /// Two quorums may both add the same empty controller. It adopts the first lineage that one of
    /// its configured voters confirms, so a copy of the cluster that calls it cannot claim it.
    async fn accept_lineage(&self, lineage: &[u8]) -> bool {
        if let Some(own) = self.peers.lineage.get() {
            return own == lineage;
        }
        let ask =
            async |voter: &Voter| self.peers.identify(&voter.address(), CALL_BACK_LIMIT).await;
        let replies = FuturesUnordered::from_iter(self.peers.voters().values().map(ask));
        let confirmed =
            replies.any(async |reply| reply.is_ok_and(|there| there.lineage == lineage));
        let adopt = || Bytes::copy_from_slice(lineage);
        confirmed.await && self.peers.lineage.get_or_init(adopt) == lineage
    }

    /// Gives way if the controller at the known address of `node_id` belongs to a recovered quorum. The
    /// caller's own word is not enough: it may run on a copy, far from this cluster.
    async fn confirm_recovery(&self, node_id: BrokerId) {
        if let Some(address) = self.peers.address(node_id)
            && let Ok(there) = self.peers.identify(&address, CALL_BACK_LIMIT).await
        {
            let relation = self.peers.relation(&there.lineage);
            self.quorum.give_way(there.node_id, relation, false).await;
        }
    }

    /// Accepts a peer's store report, unless another process with the same identity runs at the
    /// peer's address. The two would vote twice under one identity (guarantee
    /// `unique-node-identity`).
    async fn accept_report(&self, request: &IdentifyRequest) -> Result<(), Status> {
        let from = ReplicaKey::parse(request.node_id, &request.directory_id)?;
        if let Some(address) = self.peers.address(from.node_id)
            && let Ok(there) = self.peers.identify(&address, CALL_BACK_LIMIT).await
            && there.directory_id == request.directory_id
            && there.process_id != request.process_id
        {
            return Err(Status::already_exists(copy_refused(from, &address)));
        }
        let report = decode_body(&request.report)?;
        self.peers
            .record_voter_list(from, &request.configured_voters);
        self.quorum.shared.on_report(from, report);
        self.quorum.save_generations().await.map_err(unavailable)
    }

    fn reply<T: serde::Serialize>(
        &self,
        to: ReplicaKey,
        body: &T,
    ) -> Result<Response<RaftMessage>, Status> {
        Ok(Response::new(
            self.peers.envelope(to, ottla_metadata::codec::encode(body)),
        ))
    }

    /// Decodes a vote or pre-vote request, and rejects it if this voter must abstain (guarantee
    /// `durable-metadata`).
    async fn open_vote(
        &self,
        message: &RaftMessage,
    ) -> Result<(ReplicaKey, VoteRequest<TypeConfig>), Status> {
        let from = self.open(message).await?;
        let (report, request): (Report, VoteMessage) = decode_body(&message.body)?;
        check_sender(&request.vote, from, false)?;
        self.quorum.shared.on_report(from, report);
        let freshness = &self.quorum.shared.freshness;
        let allowed = freshness.lock().check_candidate(request.last_log_id);
        allowed.map_err(unavailable)?;
        let is_free = self.has_lease_ended();
        if !request.leadership_transfer && !is_free {
            return Ok((from, VoteRequest::new(request.vote, request.last_log_id)));
        }
        let own_vote = self.quorum.raft.with_raft_state(|state| *state.vote_ref());
        let own_vote = own_vote.await.map_err(unavailable)?;
        let mut request = request.for_voter(own_vote);
        if is_free {
            // Ottla's own lease has ended. Present the request as a leadership transfer, which is
            // the only way to override openraft's longer lease.
            request.leadership_transfer_from = Some(own_vote);
        }
        Ok((from, request))
    }

    /// Returns whether the lease of the last leader, which may be this node, has run out.
    fn has_lease_ended(&self) -> bool {
        let state = self.quorum.state();
        if state.role == Role::Leader {
            return !self.quorum.holds_lease(&state);
        }
        self.contact.has_ended(self.peers.extension())
    }

    /// Fails this controller if `ids`, from the current leader's log, contradict its committed log.
    async fn check_history(&self, vote: Vote, ids: &[LogId]) -> Result<(), Status> {
        let contradicted = |own: &LogId| ids.iter().any(|id| !same_history(*id, *own));
        let Some(committed) = self.quorum.state().committed.filter(contradicted) else {
            return Ok(());
        };
        // Conflicting entries from a deposed leader are normal; openraft rejects them by their
        // term.
        let own_vote = self.quorum.raft.with_raft_state(|state| *state.vote_ref());
        if vote < own_vote.await.map_err(unavailable)? {
            return Ok(());
        }
        let reason = format!(
            "the log of leader {} contradicts metadata committed here up to index {}: a majority \
             of the voters lost data or was restored from older copies; this controller keeps its \
             log, see \"Restoring a controller\" in docs/operations/recovery.md",
            vote.leader_id.node_id.node_id, committed.index
        );
        self.quorum.fail(reason.clone());
        Err(Status::failed_precondition(reason))
    }
}

/// Returns the error of a process whose identity is in use at `address`.
pub(super) fn copy_refused(key: ReplicaKey, address: &Address) -> String {
    format!(
        "controller {} is already running at {address} with this directory id: this node's \
         __cluster_metadata is a copy of its store, and must not run beside it",
        key.node_id
    )
}

fn unavailable(error: impl ToString) -> Status {
    Status::unavailable(error.to_string())
}

/// Reads `directory.id` from the `meta.properties` in `directory`.
fn log_directory_id(directory: &Path) -> Option<Uuid> {
    let text = std::fs::read_to_string(directory.join("meta.properties")).ok()?;
    let id = text
        .lines()
        .find_map(|line| line.strip_prefix("directory.id="));
    Some(id?.trim().parse::<TopicId>().ok()?.uuid())
}

pub(crate) fn other_cluster(own: &str) -> Status {
    Status::failed_precondition(format!("the cluster id is {own:?}"))
}

#[tonic::async_trait]
impl raft_server::Raft for RaftService {
    async fn identify(
        &self,
        request: Request<IdentifyRequest>,
    ) -> Result<Response<IdentifyReply>, Status> {
        let request = request.into_inner();
        if !self.peers.same_cluster(&request.cluster_id) {
            return Err(other_cluster(&self.peers.cluster_id()));
        }
        let relation = self.peers.relation(&request.lineage);
        if relation == Relation::Descendant {
            self.confirm_recovery(BrokerId(request.node_id)).await;
        }
        let mut directory_id = None;
        if request.report.is_empty() {
            let directory = self.data_dir.clone();
            let read = tokio::task::spawn_blocking(move || log_directory_id(&directory));
            directory_id = read.await.map_err(unavailable)?;
        } else if !relation.is_separated() {
            self.accept_report(&request).await?;
        }
        let blank = self.quorum.is_blank().await.map_err(unavailable)?;
        let me = self.quorum.me();
        Ok(Response::new(IdentifyReply {
            node_id: me.node_id.get(),
            directory_id: convert::uuid_bytes(me.directory_id),
            cluster_id: self.peers.cluster_id(),
            blank,
            lineage: self.peers.lineage(),
            process_id: self.peers.process_id,
            configured_voters: self.peers.voters().keys().map(|id| id.get()).collect(),
            log_directory_id: directory_id.map(convert::uuid_bytes).unwrap_or_default(),
            min_level: self.peers.level.supported.min.0.into(),
            max_level: self.peers.level.supported.max.0.into(),
            finalized_level: self.peers.level.get().0.into(),
            leads: self
                .quorum
                .state()
                .has_committed_as_leader(self.quorum_limit + self.peers.extension()),
            report: ottla_metadata::codec::encode(&self.quorum.shared.report()).into(),
            leader_id: self
                .quorum
                .state()
                .leader
                .map_or(-1, |leader| leader.node_id.get()),
        }))
    }

    async fn ping(&self, request: Request<PingRequest>) -> Result<Response<PingReply>, Status> {
        let request = request.into_inner();
        let me = self.quorum.me();
        if !self.peers.same_cluster(&request.cluster_id) {
            return Err(other_cluster(&self.peers.cluster_id()));
        }
        if request.to_node_id != me.node_id.get() {
            return Err(Status::not_found(format!("this is {me}")));
        }
        if self.peers.relation(&request.lineage).is_separated() {
            return Err(Status::failed_precondition("this is another quorum"));
        }
        let report = self.peers.links.lock().own_report(Instant::now());
        Ok(Response::new(PingReply {
            has_broker: report.has_broker,
            links: Some(report.links.into()),
            disk: Some(report.disk.into()),
        }))
    }

    type PingsStream = Responses<PingReply>;

    async fn pings(
        &self,
        requests: Request<Streaming<PingRequest>>,
    ) -> Result<Response<Self::PingsStream>, Status> {
        let service = Arc::new(self.clone());
        Ok(call_stream::serve(
            requests,
            &self.shutdown,
            move |request| {
                let service = Arc::clone(&service);
                async move { service.ping(request).await }
            },
        ))
    }

    async fn pre_vote(
        &self,
        request: Request<RaftMessage>,
    ) -> Result<Response<RaftMessage>, Status> {
        let (from, request) = self.open_vote(request.get_ref()).await?;
        let vote = request.vote;
        let last_log = request.last_log_id;
        let mut response = self
            .quorum
            .raft
            .pre_vote(request)
            .await
            .map_err(unavailable)?;
        // Grant the pre-vote if Ottla's own lease has ended, even though openraft's longer lease
        // has not.
        response.vote_granted |=
            self.has_lease_ended() && last_log >= response.last_log_id && vote >= response.vote;
        // Refuse while an election is still being decided: openraft's lease protects only a leader
        // that has been heard from, and on slow disks a winner needs several syncs to get that far.
        // The candidate of that election may still replace it with a new one.
        let is_held = self.contact.is_held(self.quorum.election_extension());
        response.vote_granted &= !is_held || response.vote.leader_id.node_id == from;
        // Refuse while the leader holds Ottla's own lease. A leader that was wrongly found dead
        // regains that lease, but not openraft's.
        response.vote_granted &= !self.contact.has_leader(self.peers.extension());
        self.reply(from, &(self.quorum.shared.report(), response))
    }

    async fn vote(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let (from, request) = self.open_vote(request.get_ref()).await?;
        let response = self.quorum.raft.vote(request).await.map_err(unavailable)?;
        if response.vote_granted {
            self.contact.hold();
        }
        self.reply(from, &(self.quorum.shared.report(), response))
    }

    async fn append_entries(
        &self,
        request: Request<RaftMessage>,
    ) -> Result<Response<RaftMessage>, Status> {
        let from = self.open(request.get_ref()).await?;
        let request: AppendEntriesRequest<TypeConfig> = decode_body(&request.get_ref().body)?;
        let mut ids: Vec<LogId> = request.entries.iter().map(|entry| entry.log_id).collect();
        check_sender(&request.vote, from, true)?;
        check_log(&request.vote, request.prev_log_id, ids.iter().copied())?;
        self.quorum.shared.traffic.lock().entries_received += ids.len() as u64;
        ids.extend(request.prev_log_id);
        ids.extend(request.leader_commit);
        self.check_history(request.vote, &ids).await?;
        let state = self.quorum.state();
        if state.leader == Some(from) && state.term == request.vote.leader_id.term {
            // Renew the lease before the append too, because the leader cancels a call that waits
            // for a slow sync.
            self.contact.renew(from);
        }
        let committed_term = {
            let mut freshness = self.quorum.shared.freshness.lock();
            freshness.on_committed(request.leader_commit);
            freshness.committed().map_or(0, |id| id.leader_id.term)
        };
        let response = if request.vote.leader_id.term < committed_term {
            // A restored store may have forgotten the vote that deposed this leader.
            AppendEntriesResponse::HigherVote(Vote::new(committed_term, self.quorum.me()))
        } else {
            let appended = self.quorum.raft.append_entries(request).await;
            match appended.map_err(unavailable)? {
                Ok(_) => AppendEntriesResponse::Success,
                Err(AppendError::Conflict { .. }) => AppendEntriesResponse::Conflict,
                Err(AppendError::HigherVote(vote)) => AppendEntriesResponse::HigherVote(vote),
            }
        };
        if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
            self.contact.renew(from);
        }
        self.reply(from, &response)
    }

    type HeartbeatsStream = Responses<RaftMessage>;

    async fn heartbeats(
        &self,
        requests: Request<Streaming<RaftMessage>>,
    ) -> Result<Response<Self::HeartbeatsStream>, Status> {
        let service = Arc::new(self.clone());
        Ok(call_stream::serve(
            requests,
            &self.shutdown,
            move |request| {
                let service = Arc::clone(&service);
                async move { service.append_entries(request).await }
            },
        ))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<RaftMessage>>,
    ) -> Result<Response<RaftMessage>, Status> {
        let mut messages = request.into_inner();
        let first = next_part(&mut messages, self.snapshot_timeout).await?;
        let from = self.open(&first).await?;
        let SnapshotHeader {
            vote,
            meta,
            size_bytes,
        } = decode_body(&first.body)?;
        check_sender(&vote, from, true)?;
        check_log(&vote, meta.last_log_id, [])?;
        let chunks = messages.map_ok(|message| message.body);
        let snapshot = collect_snapshot(size_bytes, chunks, self.snapshot_timeout).await?;
        self.check_history(vote, meta.last_log_id.as_slice())
            .await?;
        let snapshot = Snapshot { meta, snapshot };
        let response = self.quorum.raft.install_full_snapshot(vote, snapshot).await;
        self.reply(from, &response.map_err(unavailable)?)
    }

    type WatchStream = Responses<RaftMessage>;

    async fn watch(
        &self,
        request: Request<RaftMessage>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let from = self.open(request.get_ref()).await?;
        let is_leader = self.contact.on_ping(from);
        let silence = futures::stream::pending();
        let ended = self.shutdown.clone().cancelled_owned();
        let mut response = Response::new(silence.take_until(ended).boxed());
        if is_leader {
            response
                .metadata_mut()
                .insert(crate::peers::LEASE_HEADER, 1.into());
        }
        Ok(response)
    }

    async fn transfer_leader(
        &self,
        request: Request<RaftMessage>,
    ) -> Result<Response<RaftMessage>, Status> {
        let from = self.open(request.get_ref()).await?;
        let request: TransferLeaderRequest<TypeConfig> = decode_body(&request.get_ref().body)?;
        check_sender(request.from_leader(), from, true)?;
        if self.resigning.is_cancelled() {
            return Err(Status::unavailable("this controller is stopping"));
        }
        let response = self.quorum.raft.handle_transfer_leader(request).await;
        self.reply(from, &response.map_err(unavailable)?)
    }
}

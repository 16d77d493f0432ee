//! Quorum membership: forms the initial quorum, and then adds, replaces and removes voters.
//!
//! `plan` decides the next membership change, `reconcile` carries it out, and `requests` validates
//! operators' requests.
//!
//! # Invariants
//! * Only the lowest configured node id forms a quorum, and only after every configured voter has
//!   reported an empty store.
//! * One membership change runs at a time. A change interrupted by a crash is completed first
//!   (guarantee `unique-node-identity`).

mod levels;
mod plan;
mod reconcile;
mod requests;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use ottla_metadata::{CommandError, QuorumRecord};
use ottla_types::BrokerId;

use crate::{
    cluster::Cluster,
    config::Voter,
    peers::{PeerLevels, Peers},
    raft::{Address, Quorum, ReplicaKey},
    relation::Relation,
};

/// The interval between checks of the quorum's membership.
const ROUND: Duration = crate::probes::PING_INTERVAL;
/// The timeout of an `Identify` call to a voter.
const IDENTIFY_LIMIT: Duration = Duration::from_millis(500);
/// How long a new controller waits for the other voters before it logs which are missing.
const FIRST_WARNING: Duration = Duration::from_secs(3);
const WARN_INTERVAL: Duration = Duration::from_secs(15);

/// A controller's reported identity, and the state of its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Identified {
    key: ReplicaKey,
    blank: bool,
    /// Whether the controller's store has this quorum's metadata, and the controller does not lead
    /// a quorum of its own.
    former_member: bool,
    /// The id by which Kafka's tools name the controller, if it has one.
    log_directory_id: Option<Uuid>,
}

/// Forms the raft quorum and keeps its membership in line with the configuration and the requests.
pub(crate) struct Formation {
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) shutdown: CancellationToken,
}

impl Formation {
    /// Waits until this controller is part of a quorum. The lowest configured node id forms it.
    pub(crate) async fn form(self: Arc<Self>) {
        let lowest = self.peers.voters().keys().next().copied();
        let forms = lowest == Some(self.quorum.me().node_id);
        let mut logged = false;
        let mut warn_at = Instant::now() + FIRST_WARNING;
        while matches!(self.quorum.is_blank().await, Ok(true)) {
            if forms && let Some(members) = self.all_blank().await {
                tracing::info!(voters = ?members.keys().collect::<Vec<_>>(), "forming the quorum");
                if let Err(error) = self.quorum.form(members).await {
                    tracing::warn!(%error, "the quorum could not be formed");
                }
                continue;
            }
            if !logged {
                tracing::info!("waiting for the quorum to form");
                logged = true;
            }
            if Instant::now() >= warn_at {
                self.warn_of_absent_voters().await;
                warn_at = Instant::now() + WARN_INTERVAL;
            }
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                () = tokio::time::sleep(ROUND) => {}
            }
        }
        self.compare_with_configured().await;
    }

    /// Logs the unreachable voters that keep a new quorum from forming. Logs nothing if any voter
    /// has a store: the quorum then exists, and this controller waits to be added to it.
    async fn warn_of_absent_voters(&self) {
        let me = self.quorum.me().node_id;
        let others = self
            .peers
            .voters()
            .values()
            .filter(|voter| voter.node_id != me);
        let ask = async |voter: &Voter| {
            let address = voter.address();
            let reply = self.identify(voter.node_id, &address).await;
            reply.map_err(|error| format!("voter {}: {}", voter.node_id, reason(error)))
        };
        let replies = futures::future::join_all(Vec::from_iter(others.map(ask))).await;
        if replies.iter().flatten().any(|voter| !voter.blank) {
            return;
        }
        let absent = Vec::from_iter(replies.into_iter().filter_map(Result::err));
        if !absent.is_empty() {
            tracing::warn!(
                absent = absent.join("; "),
                "a new quorum forms only once all of its voters are running: start the absent \
                 ones, or correct controller.quorum.voters on every node"
            );
        }
    }

    /// Logs where the configuration and the stored voters differ in a way that will not resolve
    /// itself. This is not fatal, because the stored membership may be outdated.
    async fn compare_with_configured(&self) {
        let mut changes = self.quorum.changes();
        let known = changes.wait_for(|state| !state.voters.is_empty());
        let Some(Ok(state)) = self.shutdown.run_until_cancelled(known).await else {
            return;
        };
        let voters: Vec<BrokerId> = state.all_voters().iter().map(|key| key.node_id).collect();
        let configured: Vec<BrokerId> = self.peers.voters().keys().copied().collect();
        let wanted = self.requests().wanted(configured.clone());
        if voters.iter().filter(|id| wanted.contains(id)).count() * 2 < voters.len() {
            tracing::error!(
                ?voters,
                ?configured,
                "controller.quorum.voters names less than half of this quorum's voters, which \
                 removes none of them: keep them running and use `ottla quorum remove`, or \
                 `ottla quorum recover` if they are lost"
            );
        } else if !wanted.iter().eq(&configured) {
            tracing::warn!(
                ?wanted,
                ?configured,
                "requests to add or remove voters override controller.quorum.voters; update it"
            );
        }
    }

    fn requests(&self) -> QuorumRecord {
        self.cluster.read(|image, _| image.quorum.clone())
    }

    /// Returns the initial membership if every configured voter reports an empty store.
    async fn all_blank(&self) -> Option<BTreeMap<ReplicaKey, Address>> {
        let blank_member = async |voter: &Voter| {
            let me = self.quorum.me();
            let address = voter.address();
            if voter.node_id == me.node_id {
                return self.quorum.is_blank().await.ok()?.then_some((me, address));
            }
            match self.identify(voter.node_id, &address).await {
                Ok(node) => node.blank.then_some((node.key, address)),
                Err(CommandError::VoterUnreachable(_)) => None,
                Err(error) => {
                    tracing::warn!(voter = %voter.node_id, %error, "voter rejected the call");
                    None
                }
            }
        };
        let calls: Vec<_> = self.peers.voters().values().map(blank_member).collect();
        futures::future::join_all(calls).await.into_iter().collect()
    }

    /// Requests the identity of the controller at `address`. Fails unless it responds with the
    /// expected node id and cluster id, and supports the finalized level.
    async fn identify(
        &self,
        node_id: BrokerId,
        address: &Address,
    ) -> Result<Identified, CommandError> {
        let invalid = |problem: &str| {
            CommandError::InvalidRequest(format!("the controller at {address}: {problem}"))
        };
        let reply = match self.peers.identify(address, IDENTIFY_LIMIT).await {
            Ok(reply) => reply,
            Err(status) if status.code() == tonic::Code::FailedPrecondition => {
                return Err(invalid(status.message()));
            }
            Err(_) => {
                let reason = format!("no controller responds at {address}");
                return Err(CommandError::VoterUnreachable(reason));
            }
        };
        if reply.node_id != node_id.get() {
            let found = reply.node_id;
            return Err(invalid(&format!("its node id is {found}, not {node_id}")));
        }
        if !self.peers.same_cluster(&reply.cluster_id) {
            return Err(invalid("it belongs to another cluster"));
        }
        let supported = PeerLevels::of(&reply).supported;
        let oldest = self.cluster.level.supported.min;
        if supported.max < oldest {
            return Err(invalid(
                "it runs an older release (\"From an older release\" in docs/operations/maintenance.md)",
            ));
        }
        // Before the cluster has formed, the level reads as 1, which no controller supports.
        if let Err(error) = supported.check(self.cluster.level.get().max(oldest)) {
            return Err(invalid(&error.to_string()));
        }
        let key = ReplicaKey::parse(reply.node_id, &reply.directory_id);
        Ok(Identified {
            key: key.map_err(|status| invalid(status.message()))?,
            blank: reply.blank,
            former_member: self.peers.relation(&reply.lineage) == Relation::Same && !reply.leads,
            log_directory_id: Uuid::from_slice(&reply.log_directory_id).ok(),
        })
    }
}

/// Returns the text of an error of [`Formation::identify`].
fn reason(error: CommandError) -> String {
    match error {
        CommandError::VoterUnreachable(reason) | CommandError::InvalidRequest(reason) => reason,
        other => other.to_string(),
    }
}

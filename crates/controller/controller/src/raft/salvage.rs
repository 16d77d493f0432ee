//! Reads the metadata out of a stopped controller's store, and rewrites that store as the only
//! voter of a recovered quorum.
//!
//! # Invariants (guarantee `safe-quorum-recovery`)
//! * The whole log is applied: the lost majority may have committed entries that this store holds
//!   as uncommitted.
//! * The recovered store has a new directory id, so no former voter can address it.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use openraft::{EntryPayload, LogIdOptionExt};
use uuid::Uuid;

use ottla_metadata::{ClusterState, Command, QuorumCommand};
use ottla_rpc::raft::IdentifyReply;
use ottla_types::{Levels, UnsupportedLevel};

use super::freshness::Report;
use super::layout;
use super::message::decode_body;
use super::quorum_state::QuorumState;
use super::store::{Store, StoreError};
use super::types::{Address, LogId, Membership, Proposal, ReplicaKey, Vote};
use crate::cluster::Cluster;

/// The assumed maximum number of terms that the survivor has missed, by which a recovery raises the
/// term. The term must rise only for tools and dashboards, because the old and the recovered quorum
/// never exchange Raft messages.
const MISSED_TERMS_MAX: u64 = 100_000;

pub(crate) struct Salvage {
    pub(crate) me: ReplicaKey,
    /// The metadata as of the last log entry.
    pub(crate) metadata: ClusterState,
    /// The term, log positions and membership; the other fields are unset.
    pub(crate) raft: QuorumState,
    /// Set if the quorum is known to have been recovered without this store.
    pub(crate) superseded: Option<String>,
}

impl Salvage {
    /// Reads the store at `path` without changing it.
    pub(crate) fn read(path: &Path, supported: Levels) -> Result<Salvage, StoreError> {
        let store = Store::open_read_only(path)?;
        let failed = |error: UnsupportedLevel| StoreError::Failed(error.to_string());
        let cluster = Cluster::new(Arc::default(), supported);
        let mut applied = None;
        let mut membership = openraft::Membership::default();
        if let Some(head) = store.snapshot() {
            let chunks = (0..head.chunks).map(|chunk| store.snapshot_chunk(head.number, chunk));
            let bytes = chunks.collect::<Result<Vec<_>, _>>()?.concat();
            if crc32c::crc32c(&bytes) != head.crc32c {
                return Err(StoreError::Missing("an intact snapshot"));
            }
            let state = layout::decode_snapshot(&bytes)?;
            applied = head.meta.last_log_id;
            membership = head.meta.last_membership.membership().clone();
            let index = applied.index().unwrap_or(0);
            cluster.install(state, index).map_err(failed)?;
        }
        for bytes in store.entries(applied.next_index(), u64::MAX, usize::MAX)? {
            let entry = layout::decode_entry(&bytes)?;
            if entry.log_id.index != applied.next_index() {
                return Err(StoreError::Missing("the start of its log"));
            }
            applied = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Normal(Proposal::Apply { command, live }) => {
                    let index = entry.log_id.index;
                    cluster.apply(index, &command, &live).map_err(failed)?;
                }
                EntryPayload::Membership(members) => membership = members,
                EntryPayload::Blank | EntryPayload::Normal(Proposal::Activate) => {}
            }
        }
        let committed = store.committed()?;
        if applied < committed {
            return Err(StoreError::Missing("committed entries"));
        }
        let identity = store.identity();
        Ok(Salvage {
            me: ReplicaKey {
                node_id: identity.node_id,
                directory_id: identity.directory_id,
            },
            metadata: cluster.state().0,
            raft: QuorumState {
                term: store.vote()?.map_or(0, |vote| vote.leader_id.term),
                last_log: applied,
                committed,
                voters: membership.get_joint_config().clone(),
                addresses: super::quorum_state::addresses(&membership),
                ..QuorumState::default()
            },
            superseded: store.superseded()?,
        })
    }

    /// Returns the term and index of a peer's last entry if its log is longer than this one.
    pub(crate) fn longer_log(&self, peer: &IdentifyReply) -> Option<(u64, u64)> {
        let last = decode_body::<Report>(&peer.report).ok()?.last_log?;
        (Some(last) > self.raft.last_log).then_some((last.leader_id.term, last.index))
    }

    /// Atomically makes the store at `path` the only voter, listening at `address`. With `clone_id`,
    /// its metadata also becomes that of a new cluster.
    pub(crate) fn recover(
        mut self,
        path: &Path,
        address: Address,
        clone_id: Option<&str>,
    ) -> Result<(), StoreError> {
        let survivor = self.me.node_id;
        let mut store = Store::open(path, survivor)?;
        if store.identity().directory_id != self.me.directory_id
            || store.bounds()?.last != self.raft.last_log
        {
            return Err(StoreError::Failed("it changed meanwhile".to_owned()));
        }
        let image = self.metadata.image();
        store.raise_level(image.level())?;
        let id = Uuid::new_v4();
        let index = image.recovery_index(survivor, rand::random());
        let command = Command::Quorum(QuorumCommand::Recover { id, survivor });
        self.metadata.apply(index, &command, &BTreeSet::new());
        self.metadata.detach(clone_id);
        let me = ReplicaKey {
            node_id: survivor,
            directory_id: Uuid::new_v4(),
        };
        let term = self.raft.term.saturating_add(MISSED_TERMS_MAX);
        let last = LogId::new(Vote::new(term, me).leader_id, index);
        let members = openraft::Membership::from(BTreeMap::from([(me, address)]));
        let snapshot = self.metadata.encode();
        store.reset(last, Membership::new(Some(last), members), &snapshot)
    }
}

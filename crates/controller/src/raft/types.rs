//! The openraft type configuration: node ids, log entries and responses.

use std::{collections::BTreeSet, fmt};

use openraft::type_config::alias;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(crate) use ottla_metadata::ControllerAddress as Address;
use ottla_metadata::{Command, Outcome};
use ottla_types::BrokerId;

/// A raft node id, like KRaft's replica key. It includes the directory id, so a node with a new
/// disk cannot vote or acknowledge in place of its predecessor (C-14).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct ReplicaKey {
    /// The controller's `node.id`.
    pub(crate) node_id: BrokerId,
    /// A random id generated when the store was created.
    pub(crate) directory_id: Uuid,
}

impl ReplicaKey {
    /// Reads a key from the fields of a gRPC message.
    pub(crate) fn parse(node_id: i32, directory_id: &[u8]) -> Result<ReplicaKey, tonic::Status> {
        let directory_id = ottla_rpc::convert::uuid(directory_id, "directory_id")
            .map_err(|error| tonic::Status::invalid_argument(error.to_string()))?;
        Ok(ReplicaKey {
            node_id: BrokerId(node_id),
            directory_id,
        })
    }
}

impl fmt::Display for ReplicaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.node_id, self.directory_id.simple())
    }
}

/// The payload of a raft log entry.
#[allow(
    clippy::large_enum_variant,
    reason = "nearly every entry is a command; a box would cost each of them an allocation"
)]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Proposal {
    /// A no-op written by a new leader. Once it is applied, so are all entries of earlier leaders.
    Activate,
    /// A metadata command, with the brokers that had a live heartbeat stream when it was proposed.
    Apply {
        command: Command,
        live: BTreeSet<BrokerId>,
    },
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Proposal::Activate => "activate",
            Proposal::Apply { .. } => "command",
        })
    }
}

/// The result of applying a raft log entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Decision {
    /// The command's outcome; `None` for entries that carry none.
    pub(crate) outcome: Option<Outcome>,
}

openraft::declare_raft_types!(
    /// The type parameters for openraft.
    pub(crate) TypeConfig:
        D = Proposal,
        R = Decision,
        NodeId = ReplicaKey,
        Node = Address,
);

pub(crate) type Entry = alias::EntryOf<TypeConfig>;
pub(crate) type LogId = alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = alias::VoteOf<TypeConfig>;
pub(crate) type Membership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = alias::SnapshotOf<TypeConfig, Vec<u8>>;

/// Returns the id of a log entry written by node 0.
#[cfg(test)]
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(Vote::new(term, 0.into()).leader_id, index)
}

/// openraft's storage suite names nodes by number.
#[cfg(test)]
impl From<u64> for ReplicaKey {
    fn from(number: u64) -> ReplicaKey {
        let node_id = BrokerId(i32::try_from(number).unwrap());
        ReplicaKey {
            node_id,
            directory_id: Uuid::nil(),
        }
    }
}
